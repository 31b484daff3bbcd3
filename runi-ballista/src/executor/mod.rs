//! An executor: joins a driver, runs the tasks that Ballista assigns to it, and serves their shuffle
//! files until the driver has finished.

mod documents;
mod health_check;
pub(crate) mod task;

use crate::control::control_client::ControlClient;
use crate::control::{self, DriverMessage, ExecutorMessage, driver_message, executor_message};
use crate::credentials::{Authority, Credentials, DRIVER, EXECUTOR, JoinToken};
use crate::error::{DistributedError, ExecutorFault, JoinError, root_cause};
use crate::host::RunHost;
use crate::plan::stage::StageCodec;
use crate::shuffle::fetch::Peers;
use crate::transport::{
    BackgroundRuntime, EXECUTOR_HEADER, MAX_MESSAGE_BYTES, ballista_config, listen, secure,
};
use arrow_flight::flight_service_server::FlightServiceServer;
use ballista_core::BALLISTA_PROTOCOL_VERSION;
use ballista_core::serde::protobuf::scheduler_grpc_client::SchedulerGrpcClient;
use ballista_core::serde::protobuf::{
    ExecutorRegistration, ExecutorResource, ExecutorSpecification, executor_resource,
};
use ballista_core::serde::{BallistaCodec, BallistaLogicalExtensionCodec};
use ballista_executor::execution_loop::poll_loop;
use ballista_executor::executor::Executor;
use ballista_executor::flight_service::BallistaFlightService;
use ballista_executor::health::ExecutorHealth;
use ballista_executor::metrics::LoggingMetricsCollector;
use datafusion::execution::runtime_env::RuntimeEnv;
use documents::Documents;
use runi_io::sealed::RunKey;
use runi_model::lock;
use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};
use task::StageEngine;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Server};
use tonic::{Code, Request, Status, Streaming};
use zeroize::Zeroizing;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// How long the driver may be silent before the executor gives up.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(30);

const JOIN_RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long an executor that leaves waits for the driver to receive the reason.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

const PORT_CLOSED: &str = "the shuffle port was closed";

/// How to join a driver.
#[derive(Debug)]
pub struct ExecutorOptions {
    /// `HOST:PORT` of the driver.
    pub driver: String,
    pub token: JoinToken,
    /// Must equal [`DriverOptions::build`](crate::DriverOptions::build).
    pub build: String,
    /// The port for shuffle files.
    pub listener: TcpListener,
    /// The host and the port at which the driver and other executors reach `listener`. The default
    /// is the address that the driver sees, with the port of `listener`.
    pub advertised: Option<(String, u16)>,
    /// The number of tasks to run at the same time.
    pub slots: usize,
    /// The memory of each task in bytes, which the driver considers when it plans.
    pub task_memory: usize,
    /// An existing directory for shuffle and spill files. The caller removes it afterwards.
    pub work_directory: PathBuf,
    /// How long to keep trying if the driver does not listen yet.
    pub join_timeout: Duration,
    /// Set this to leave the driver.
    pub interrupt: Arc<AtomicBool>,
}

/// Works for a driver until it has finished. This blocks, and must not be called inside a runtime.
///
/// After an error, the executor's files and results are lost. To replace it, call this again.
///
/// # Errors
/// If the driver cannot be reached, rejects the executor or is lost, if this machine cannot run
/// tasks, and [`DistributedError::Interrupted`].
pub fn serve(options: ExecutorOptions, host: Arc<dyn RunHost>) -> Result<(), DistributedError> {
    let network = BackgroundRuntime::start("executor-network", options.slots.div_ceil(4))?;
    let tasks = BackgroundRuntime::start("executor-task", options.slots)?;
    let interrupt = Arc::clone(&options.interrupt);

    network.handle().block_on(async {
        tokio::select! {
            result = join_and_work(options, host, tasks.handle().clone()) => result,
            () = interrupted(&interrupt) => Err(DistributedError::Interrupted),
        }
    })
}

async fn interrupted(interrupt: &AtomicBool) {
    while !interrupt.load(Relaxed) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// What the tasks of an executor share.
pub(crate) struct ExecutorState {
    name: String,
    slots: usize,
    key: RunKey,
    work_directory: String,
    documents: Documents,
    peers: Arc<Peers>,
    to_driver: mpsc::UnboundedSender<ExecutorMessage>,
    faults: mpsc::UnboundedSender<ExecutorFault>,
    running_tasks: Mutex<Vec<control::TaskId>>,
    /// Makes Ballista's loop call the scheduler without waiting for its timer.
    poll_now: Arc<Notify>,
    /// Ballista's own threads have too little stack.
    task_runtime: Handle,
}

impl ExecutorState {
    /// A closed channel means that the driver is lost, which the main loop reports.
    fn send(&self, kind: executor_message::Kind) {
        let _ = self.to_driver.send(ExecutorMessage { kind: Some(kind) });
    }

    /// Ends the main loop, unless it has ended already.
    fn leave(&self, fault: ExecutorFault) {
        let _ = self.faults.send(fault);
    }
}

/// An accepted call of `Join`.
struct Membership {
    channel: Channel,
    welcome: control::Welcome,
    to_driver: mpsc::UnboundedSender<ExecutorMessage>,
    from_driver: Streaming<DriverMessage>,
}

async fn join_and_work(
    options: ExecutorOptions,
    host: Arc<dyn RunHost>,
    task_runtime: Handle,
) -> Result<(), DistributedError> {
    let Membership {
        channel,
        welcome,
        to_driver,
        mut from_driver,
    } = join(&options).await?;

    let registration = registration(&options, &welcome)?;
    let credentials = Credentials {
        authority: welcome.authority,
        certificate: welcome.certificate,
        private_key: Zeroizing::new(welcome.private_key),
    };
    let key = RunKey::from_bytes(&Zeroizing::new(welcome.run_key));
    let key = key.ok_or_else(|| DistributedError::internal("join")("the key is invalid"))?;
    let timeout = Duration::from_millis(welcome.timeout_ms);
    let peers = Peers::new(credentials.client(EXECUTOR), timeout, Handle::current());
    let name = NameHeader::new(&welcome.executor)?;

    let (faults, mut found_faults) = mpsc::unbounded_channel();
    let state = Arc::new(ExecutorState {
        name: welcome.executor,
        slots: options.slots.max(1),
        work_directory: options.work_directory.to_string_lossy().into_owned(),
        documents: Documents::new(channel.clone(), host, key.clone()),
        key,
        peers: Arc::new(peers),
        to_driver,
        faults,
        running_tasks: Mutex::default(),
        poll_now: Arc::default(),
        task_runtime,
    });
    let _cancel = CancelRuns(&state.documents);

    let files = BallistaFlightService::new(state.work_directory.clone());
    let files = FlightServiceServer::new(files).max_encoding_message_size(MAX_MESSAGE_BYTES);
    let files = InterceptedService::new(files, RecipientCheck(name.0.clone()));
    let incoming = listen(options.listener, &credentials)?;
    let router = Server::builder().add_service(files);
    let mut serving = std::pin::pin!(router.serve_with_incoming(incoming));

    tokio::select! {
        admitted = wait_for_admission(&mut from_driver, &options.driver) => admitted?,
        _ = &mut serving => return Err(DistributedError::DriverLost(PORT_CLOSED.to_owned())),
    }
    tracing::info!(executor = state.name, "joined the driver");

    let mut following = std::pin::pin!(follow_driver(&state, from_driver));
    let failure = tokio::select! {
        result = &mut following => return result,
        () = send_heartbeats(&state) => "the heartbeats have ended".to_owned(),
        reason = poll_for_tasks(&state, registration, channel, name) => reason,
        _ = &mut serving => PORT_CLOSED.to_owned(),
        Some(fault) = found_faults.recv() => {
            state.send(executor_message::Kind::Leaving(fault.to_string()));
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, &mut following).await;
            return Err(DistributedError::Unhealthy(fault));
        }
    };

    // Calls also fail when the driver exits normally, and its last message may still be under way.
    let last_message = tokio::time::timeout(Duration::from_millis(500), following).await;
    last_message.unwrap_or(Err(DistributedError::DriverLost(failure)))
}

/// Stops the tasks when the executor leaves, for whatever reason.
struct CancelRuns<'a>(&'a Documents);

impl Drop for CancelRuns<'_> {
    fn drop(&mut self) {
        self.0.release_all();
    }
}

async fn join(options: &ExecutorOptions) -> Result<Membership, DistributedError> {
    let failed = |reason: JoinError| DistributedError::Join {
        address: options.driver.clone(),
        reason,
    };
    let credentials = Authority::of_token(&options.token)?.issue(EXECUTOR)?;
    let channel = connect(options, credentials.client(DRIVER)).await;
    let channel = channel.map_err(failed)?;

    let (to_driver, messages) = mpsc::unbounded_channel();
    let fault = health_check::check(&options.work_directory).err();
    let hello = executor_message::Kind::Hello(control::Hello {
        build: options.build.clone(),
        slots: slot_count(options),
        task_memory: options.task_memory as u64,
        process_id: std::process::id(),
        shuffle_host: options.advertised.as_ref().map(|(host, _)| host.clone()),
        shuffle_port: shuffle_port(options)?.into(),
        fault: fault.map(|fault| fault.to_string()),
    });
    let _ = to_driver.send(ExecutorMessage { kind: Some(hello) });

    let rejected = |status: Status| {
        failed(match status.code() {
            Code::FailedPrecondition => JoinError::OtherBuild {
                driver: status.message().to_owned(),
                executor: options.build.clone(),
            },
            _ => join_error(status),
        })
    };
    let mut client = ControlClient::new(channel.clone());
    let response = client.join(UnboundedReceiverStream::new(messages)).await;
    let mut from_driver = response.map_err(rejected)?.into_inner();
    let first = from_driver.message().await.map_err(rejected)?;

    match first.and_then(|message| message.kind) {
        Some(driver_message::Kind::Welcome(welcome)) => Ok(Membership {
            channel,
            welcome,
            to_driver,
            from_driver,
        }),
        _ => Err(failed(JoinError::Closed)),
    }
}

/// Retries until the driver listens, or the join timeout has passed.
async fn connect(options: &ExecutorOptions, tls: ClientTlsConfig) -> Result<Channel, JoinError> {
    let endpoint = Endpoint::from_shared(format!("https://{}", options.driver))
        .and_then(|endpoint| secure(endpoint, tls, DRIVER_TIMEOUT))
        .map_err(JoinError::Unreachable)?;

    let started = Instant::now();
    loop {
        match endpoint.connect().await {
            Ok(channel) => return Ok(channel),
            Err(error) if is_invalid_certificate(&error) => return Err(JoinError::OtherToken),
            Err(error) if started.elapsed() >= options.join_timeout => {
                return Err(JoinError::Unreachable(error));
            }
            Err(_) => {}
        }
        tokio::time::sleep(JOIN_RETRY_DELAY).await;
    }
}

fn is_invalid_certificate(error: &tonic::transport::Error) -> bool {
    // An `io::Error` does not report the error that it wraps as its source.
    let cause = root_cause(error).downcast_ref::<io::Error>();
    let tls = cause.and_then(|cause| cause.get_ref()?.downcast_ref::<rustls::Error>());
    matches!(tls, Some(rustls::Error::InvalidCertificate(_)))
}

/// The driver admits an executor once it has reached its shuffle port.
async fn wait_for_admission(
    messages: &mut Streaming<DriverMessage>,
    driver: &str,
) -> Result<(), DistributedError> {
    let reason = match messages.message().await {
        Ok(Some(DriverMessage {
            kind: Some(driver_message::Kind::Admitted(_)),
        })) => return Ok(()),
        Ok(_) => JoinError::Closed,
        Err(status) => join_error(status),
    };

    Err(DistributedError::Join {
        address: driver.to_owned(),
        reason,
    })
}

fn join_error(status: Status) -> JoinError {
    match status.code() {
        Code::Aborted => JoinError::Rejected(status.message().to_owned()),
        _ => JoinError::Failed(Box::new(status)),
    }
}

fn slot_count(options: &ExecutorOptions) -> u32 {
    u32::try_from(options.slots.max(1)).unwrap_or(u32::MAX)
}

/// The port at which the others reach this executor.
fn shuffle_port(options: &ExecutorOptions) -> Result<u16, DistributedError> {
    if let Some((_, port)) = &options.advertised {
        return Ok(*port);
    }

    let bound = options.listener.local_addr();
    Ok(bound.map_err(DistributedError::io("listen"))?.port())
}

/// Ballista's own function would read `/proc`, which a slice does not have.
fn registration(
    options: &ExecutorOptions,
    welcome: &control::Welcome,
) -> Result<ExecutorRegistration, DistributedError> {
    let port = shuffle_port(options)?;
    let slots = ExecutorResource {
        resource: Some(executor_resource::Resource::Vcores(slot_count(options))),
    };
    Ok(ExecutorRegistration {
        id: welcome.executor.clone(),
        host: Some(welcome.shuffle_host.clone()),
        port: port.into(),
        grpc_port: port.into(),
        specification: Some(ExecutorSpecification {
            resources: vec![slots],
        }),
        os_info: Some(Default::default()),
        ballista_protocol_version: BALLISTA_PROTOCOL_VERSION,
    })
}

async fn follow_driver(
    state: &ExecutorState,
    mut messages: Streaming<DriverMessage>,
) -> Result<(), DistributedError> {
    let lost = |status: Status| {
        DistributedError::DriverLost(match status.code() {
            Code::Aborted => status.message().to_owned(),
            _ => "it has exited or cannot be reached".to_owned(),
        })
    };

    while let Some(message) = messages.message().await.map_err(lost)? {
        match message.kind {
            Some(driver_message::Kind::WorkAvailable(_)) => state.poll_now.notify_one(),
            Some(driver_message::Kind::Released(document)) => state.documents.release(document.id),
            Some(driver_message::Kind::Finished(_)) => return Ok(()),
            Some(driver_message::Kind::Welcome(_) | driver_message::Kind::Admitted(_)) | None => {}
        }
    }
    Err(lost(Status::unavailable("")))
}

async fn send_heartbeats(state: &ExecutorState) {
    loop {
        state.send(heartbeat(state));
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

fn heartbeat(state: &ExecutorState) -> executor_message::Kind {
    let cpu_time = cpu_time::ProcessTime::try_now().map(|time| time.as_duration());
    executor_message::Kind::Heartbeat(control::Heartbeat {
        running_tasks: lock(&state.running_tasks).clone(),
        cpu_us: micros(cpu_time.unwrap_or_default()),
        records: state.documents.map_runs(|run| run.records()),
        counters: state.documents.map_runs(|run| run.counters()),
    })
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Runs Ballista's loop until a call to the scheduler fails, and returns why it has ended.
///
/// Ballista drops the task results and assignments of a failed call, so that their job would never
/// end. Once this executor is gone, the scheduler repeats them elsewhere.
async fn poll_for_tasks(
    state: &Arc<ExecutorState>,
    registration: ExecutorRegistration,
    channel: Channel,
    name: NameHeader,
) -> String {
    let runtime = Arc::new(RuntimeEnv::default());
    let executor = Executor::new(
        registration,
        &state.work_directory,
        Arc::new(move |_| Ok(Arc::clone(&runtime))),
        Arc::new(ballista_config),
        Arc::default(),
        Arc::new(LoggingMetricsCollector::default()),
        state.slots,
        Arc::new(StageEngine::new(Arc::clone(state))),
    );
    let scheduler = SchedulerGrpcClient::with_interceptor(channel, name)
        .max_decoding_message_size(MAX_MESSAGE_BYTES);
    let codec: BallistaCodec = BallistaCodec::new(
        Arc::new(BallistaLogicalExtensionCodec::default()),
        Arc::new(StageCodec::default()),
    );

    let health = ExecutorHealth::new();
    health.mark_heartbeat_ok();
    let mut polling = Box::pin(poll_loop(
        scheduler,
        Arc::new(executor),
        codec,
        Some(Arc::clone(&state.poll_now)),
        None,
        health.clone(),
    ));

    // The loop sleeps after a failed call, so this sees each one.
    std::future::poll_fn(|context| match polling.as_mut().poll(context) {
        Poll::Pending if health.is_ready() => Poll::Pending,
        Poll::Ready(Err(error)) => Poll::Ready(error.to_string()),
        _ => Poll::Ready("a call to its scheduler failed".to_owned()),
    })
    .await
}

/// Refuses calls that are meant for another executor, which advertises the address of this one.
#[derive(Clone)]
struct RecipientCheck(AsciiMetadataValue);

impl Interceptor for RecipientCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let expected = request.metadata().get(EXECUTOR_HEADER);
        if expected.is_some_and(|name| *name != self.0) {
            return Err(Status::not_found("another executor listens there"));
        }
        Ok(request)
    }
}

/// Names the executor in its calls, so that the scheduler can refuse one that was declared lost.
struct NameHeader(AsciiMetadataValue);

impl NameHeader {
    fn new(executor: &str) -> Result<Self, DistributedError> {
        let value = executor
            .parse()
            .map_err(DistributedError::internal("join"))?;
        Ok(Self(value))
    }
}

impl Interceptor for NameHeader {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request
            .metadata_mut()
            .insert(EXECUTOR_HEADER, self.0.clone());
        Ok(request)
    }
}
