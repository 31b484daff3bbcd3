//! The driver: hosts Ballista's scheduler, admits executors, and supervises jobs.
//!
//! Its state is only in memory. If it is lost, its executors exit and the run starts again.

mod activity;
mod job;
mod roster;
mod service;

pub use activity::{ExecutorInfo, RunActivity, StageInfo, TaskAttempt};

use crate::control::control_server::ControlServer;
use crate::control::{self, driver_message};
use crate::credentials::{Authority, DRIVER, EXECUTOR, JoinToken};
use crate::error::DistributedError;
use crate::plan::Plan;
use crate::plan::stage::StageCodec;
use crate::shuffle::fetch::Peers;
use crate::transport::{
    BackgroundRuntime, EXECUTOR_HEADER, MAX_MESSAGE_BYTES, ballista_config, listen,
};
use arrow::array::RecordBatch;
use ballista_core::config::TaskSchedulingPolicy;
use ballista_core::serde::protobuf::scheduler_grpc_server::SchedulerGrpcServer;
use ballista_scheduler::cluster::BallistaCluster;
use ballista_scheduler::config::SchedulerConfig;
use ballista_scheduler::scheduler_process::create_scheduler;
use ballista_scheduler::scheduler_server::SchedulerServer;
use datafusion::common::runtime::JoinSet;
use datafusion_proto::protobuf::{LogicalPlanNode, PhysicalPlanNode};
use roster::Roster;
use runi_io::sealed::RunKey;
use runi_model::lock;
use service::ControlService;
use std::collections::HashMap;
use std::fmt;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::{Request, Status};
use zeroize::Zeroizing;

type Scheduler = SchedulerServer<LogicalPlanNode, PhysicalPlanNode>;

/// How long executors have to acknowledge the end of the work.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How a driver accepts executors.
#[derive(Debug)]
pub struct DriverOptions {
    pub listener: TcpListener,
    pub token: JoinToken,
    /// Identifies the program. Executors with another one are rejected, because they may plan or
    /// compute differently.
    pub build: String,
    /// How long an executor may be silent before its tasks are repeated elsewhere.
    pub heartbeat_timeout: Duration,
    /// How long to wait for the first executors, and for a replacement if all are lost.
    pub join_timeout: Duration,
    pub observer: Option<Box<dyn JoinObserver>>,
}

/// Is notified of each executor that a driver admits.
pub trait JoinObserver: fmt::Debug + Send + Sync {
    /// `members` is the current number of executors, including this one.
    fn joined(&self, executor: &ExecutorInfo, members: usize);
}

/// Accepts executors, and runs jobs on them. Dropping it makes them exit.
pub struct Driver {
    state: Arc<DriverState>,
    runtime: BackgroundRuntime,
}

struct DriverState {
    scheduler: Scheduler,
    roster: Arc<Roster>,
    key: RunKey,
    shuffle_authority: Authority,
    peers: Arc<Peers>,
    build: String,
    heartbeat_timeout: Duration,
    join_timeout: Duration,
    observer: Option<Box<dyn JoinObserver>>,
    /// The reason of [`Driver::stop_waiting`].
    no_replacement: OnceLock<String>,
    documents: Mutex<HashMap<u64, Arc<Zeroizing<Vec<u8>>>>>,
    next_document: AtomicU64,
    /// Jobs share this lock. One that is suspected of crashing executors holds it exclusively.
    isolation: tokio::sync::RwLock<()>,
    runtime: Handle,
}

impl Driver {
    /// Starts to accept executors.
    ///
    /// # Errors
    /// If threads cannot be started, or the listener cannot be used.
    pub fn start(options: DriverOptions) -> Result<Self, DistributedError> {
        let runtime = BackgroundRuntime::start("driver", 2)?;
        let started = futures::executor::block_on(runtime.handle().spawn(start(options)));
        let state = started.map_err(DistributedError::internal("start the scheduler"))??;
        Ok(Self { state, runtime })
    }

    /// The key that executors get when they join.
    #[must_use]
    pub fn key(&self) -> &RunKey {
        &self.state.key
    }

    /// The executors that are members now.
    #[must_use]
    pub fn executors(&self) -> Vec<ExecutorInfo> {
        self.state.roster.members()
    }

    /// Blocks until `expected` executors have joined, and returns the members. A machine whose
    /// executors cannot work counts as one of them, but there is at least one member.
    ///
    /// # Errors
    /// After [`DriverOptions::join_timeout`], or once `interrupt` is set.
    pub fn wait_for_executors(
        &self,
        expected: usize,
        interrupt: &AtomicBool,
    ) -> Result<Vec<ExecutorInfo>, DistributedError> {
        let started = Instant::now();
        let mut next_report = WAIT_REPORT_INTERVAL;
        loop {
            let members = self.executors();
            let rejected = self.state.roster.rejected_hosts();
            let needed = expected.saturating_sub(rejected).max(1);
            if members.len() >= needed {
                return Ok(members);
            }
            if interrupt.load(Relaxed) {
                return Err(DistributedError::Interrupted);
            }
            if let Some(reason) = self.state.no_replacement.get() {
                return Err(DistributedError::NoReplacement(reason.clone()));
            }
            if started.elapsed() > self.state.join_timeout {
                return Err(DistributedError::TooFewExecutors {
                    joined: members.len(),
                    expected,
                    waited: self.state.join_timeout,
                });
            }

            if started.elapsed() >= next_report {
                let joined = members.len();
                tracing::warn!("still waiting for executors: {joined} of {expected} have joined");
                next_report += WAIT_REPORT_INTERVAL;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Starts a run. Executors pass `document` to [`RunHost::open_run`](crate::RunHost::open_run).
    #[must_use]
    pub fn start_run(&self, document: Vec<u8>) -> DriverRun {
        let document = self.state.publish(document);
        self.state.roster.open_run(document.id);
        DriverRun { document }
    }

    /// Declares that missing executors will not join. Whatever would wait for them fails at once,
    /// with this `reason`.
    pub fn stop_waiting(&self, reason: String) {
        self.state.no_replacement.get_or_init(|| reason);
    }

    /// Makes all executors exit, and waits briefly until they have left.
    pub fn dismiss(&self) {
        let roster = &self.state.roster;
        roster.finish();

        // Without the message, an executor would report that it has lost its driver.
        let started = Instant::now();
        while !roster.members().is_empty() && started.elapsed() < SHUTDOWN_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.dismiss();
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver")
            .field("runtime", &self.runtime)
            .finish_non_exhaustive()
    }
}

async fn start(options: DriverOptions) -> Result<Arc<DriverState>, DistributedError> {
    let roster = Arc::new(Roster::default());
    let config = scheduler_config(&options, Arc::clone(&roster));
    let failed = || DistributedError::internal("start the scheduler");
    let cluster = BallistaCluster::new_from_config(&config).await;
    let scheduler = create_scheduler(cluster.map_err(failed())?, Arc::new(config)).await;
    let scheduler: Scheduler = scheduler.map_err(failed())?;

    let shuffle_authority = Authority::random()?;
    let tls = shuffle_authority.issue(DRIVER)?.client(EXECUTOR);
    let peers = Peers::new(tls, options.heartbeat_timeout, Handle::current());
    let state = Arc::new(DriverState {
        scheduler: scheduler.clone(),
        roster: Arc::clone(&roster),
        key: RunKey::random().map_err(DistributedError::io("create a key"))?,
        shuffle_authority,
        peers: Arc::new(peers),
        build: options.build,
        heartbeat_timeout: options.heartbeat_timeout,
        join_timeout: options.join_timeout,
        observer: options.observer,
        no_replacement: OnceLock::new(),
        documents: Mutex::default(),
        next_document: AtomicU64::new(0),
        isolation: Default::default(),
        runtime: Handle::current(),
    });

    // Ballista would welcome back an executor whose tasks it has already given to others.
    let only_members = move |request: Request<()>| {
        let name = request.metadata().get(EXECUTOR_HEADER);
        match name.and_then(|name| name.to_str().ok()) {
            Some(name) if roster.is_member(name) => Ok(request),
            _ => Err(Status::permission_denied("the executor is not a member")),
        }
    };
    let scheduler =
        SchedulerGrpcServer::new(scheduler).max_decoding_message_size(MAX_MESSAGE_BYTES);

    let credentials = Authority::of_token(&options.token)?.issue(DRIVER)?;
    let incoming = listen(options.listener, &credentials)?;
    let router = Server::builder()
        .add_service(ControlServer::new(ControlService(Arc::clone(&state))))
        .add_service(InterceptedService::new(scheduler, only_members));
    tokio::spawn(router.serve_with_incoming(incoming));
    Ok(state)
}

fn scheduler_config(options: &DriverOptions, roster: Arc<Roster>) -> SchedulerConfig {
    // The roster notices lost executors and waits for new ones, so these are only a backstop. A busy
    // executor calls the scheduler every five seconds.
    let executor_timeout_seconds = options.heartbeat_timeout.as_secs() + 10;
    let no_executors_grace_period_seconds = options.join_timeout.as_secs() + 60;

    SchedulerConfig {
        // In push mode, each executor would open a port that cannot have TLS.
        scheduling_policy: TaskSchedulingPolicy::PullStaged,
        executor_timeout_seconds,
        expire_dead_executor_interval_seconds: 1,
        no_executors_grace_period_seconds,
        // One lost executor can cost an attempt for each input of a stage.
        stage_max_failures: 8,
        finished_job_data_clean_up_interval_seconds: 60,
        finished_job_state_clean_up_interval_seconds: 60,
        override_physical_codec: Some(Arc::new(StageCodec::default())),
        override_config_producer: Some(Arc::new(ballista_config)),
        on_work_available: Some(Arc::new(move |_| roster.announce_work())),
        ..SchedulerConfig::default()
    }
}

/// A document that executors can fetch until this is dropped.
struct Published {
    id: u64,
    state: Arc<DriverState>,
}

impl DriverState {
    fn publish(self: &Arc<Self>, content: Vec<u8>) -> Published {
        let id = self.next_document.fetch_add(1, Relaxed);
        lock(&self.documents).insert(id, Arc::new(Zeroizing::new(content)));
        Published {
            id,
            state: Arc::clone(self),
        }
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        lock(&self.state.documents).remove(&self.id);
        self.state.roster.close(self.id);

        let document = control::DocumentId { id: self.id };
        let released = driver_message::Kind::Released(document);
        self.state.roster.broadcast(&released);
    }
}

/// A run on the driver. Dropping it cancels its tasks.
pub struct DriverRun {
    document: Published,
}

impl DriverRun {
    /// Executes `plan` on the executors, and returns the rows of its partitions, in order. Each
    /// partition contributes the rows of exactly one attempt.
    ///
    /// Executors must arrive at the same plan for `document`; see [`HostedRun`](crate::HostedRun).
    /// `name` describes the job in the [`RunActivity`]. The future works with any runtime, and
    /// dropping it cancels the job.
    ///
    /// # Errors
    /// If a task fails, all executors are lost, or the job keeps failing for another reason.
    pub async fn execute(
        &self,
        name: &str,
        document: Vec<u8>,
        plan: Plan,
    ) -> Result<Vec<RecordBatch>, DistributedError> {
        let state = &self.document.state;
        let job = job::Job {
            state: Arc::clone(state),
            name: name.to_owned(),
            run: self.document.id,
            document: state.publish(document),
        };

        let mut running = JoinSet::new();
        running.spawn_on(job.execute(plan), &state.runtime);
        match running.join_next().await {
            Some(Ok(result)) => result,
            _ => Err(DistributedError::internal("run a job")("it was aborted")),
        }
    }

    /// What the executors have done for this run so far.
    #[must_use]
    pub fn activity(&self) -> RunActivity {
        self.with_activity(RunActivity::clone)
    }

    /// Like [`Self::activity`], without a copy. `read` must be quick.
    pub fn with_activity<T>(&self, read: impl FnOnce(&RunActivity) -> T) -> T {
        let roster = &self.document.state.roster;
        roster.with_run(self.document.id, |activity| read(activity))
    }
}
