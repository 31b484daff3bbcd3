//! Registers the local node with the cluster and executes the leader's orders.

use crate::cgroups::CgroupHierarchy;
use crate::executors::{AssignedExecutors, WORK_DIRECTORY};
use crate::health::NodeHealth;
use crate::peers::PeerRouter;
use crate::{leftovers, run};
use runi_api::AgentClient;
use runi_api::v1::{
    self as api, Attempt, Certificate, RegisterRequest, RenewRequest, Resources, order,
};
use runi_http::RetryPolicy;
use runi_model::data_directory::DataDirectory;
use runi_model::lock;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::{Code, Response, Status};

#[derive(Debug, Clone)]
pub struct AgentOptions {
    pub name: String,
    /// The `runi` executable that is started for each slice.
    pub program: PathBuf,
    /// The directories with the ADBC drivers that the operator has installed.
    pub driver_directories: Vec<PathBuf>,
    /// The agent's working directory.
    pub directory: PathBuf,
    /// The data directories that scenarios can use.
    pub data: Vec<DataDirectory>,
    pub labels: BTreeMap<String, String>,
    /// Only herds that tolerate all of these taints are scheduled here.
    pub taints: Vec<String>,
    pub capacity: Resources,
    /// The `host:port` at which other agents reach the listener of [`Agent::accept_peers`].
    pub executor_address: Option<String>,
    /// Creates the SQL engine that type-checks scenarios.
    pub engine: fn() -> Arc<dyn SqlEngine>,
    /// Gets the logs of runs.
    pub telemetry: Arc<runi_telemetry::Telemetry>,
}

/// How an agent reaches the servers of its cluster.
#[tonic::async_trait]
pub trait ServerConnector: Send + Sync {
    /// Creates a lazily connected client that authenticates as this node.
    ///
    /// # Errors
    /// When the address cannot be used.
    fn connect(&self, address: &str) -> Result<AgentClient, runi_api::ConnectError>;

    /// Stores the addresses for the next start.
    fn store_addresses(&self, addresses: &[String]);

    /// Whether the node's certificate is from this CA (PEM).
    fn has_ca(&self, ca_certificate: &str) -> bool;

    /// Switches to a new certificate and its CA. Servers issue their own, and ignore it.
    fn renew(&self, certificate: Certificate);
}

/// The certificate renewal interval.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// How often the agent checks its own health.
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);
/// How long a health check may take. A dead network file system blocks forever.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// About ten seconds of attempts to connect, which is longer than an election.
const FAILURES_BEFORE_WARNING: u64 = 8;

const RECONNECT: RetryPolicy =
    RetryPolicy::exponential(Duration::from_millis(100)).max_delay(Duration::from_secs(5));

/// Whether a retry could succeed, possibly on another server.
pub(crate) fn is_transient(status: &Status) -> bool {
    use Code::{
        AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied,
        Unauthenticated, Unimplemented,
    };
    !matches!(
        status.code(),
        AlreadyExists
            | FailedPrecondition
            | InvalidArgument
            | NotFound
            | PermissionDenied
            | Unauthenticated
            | Unimplemented
    )
}

/// Executes the runs that the leader assigns to the local node.
pub struct Agent {
    pub(crate) options: AgentOptions,
    pub(crate) connector: Box<dyn ServerConnector>,
    /// One channel per server, starting with the last one that responded. Any server forwards to
    /// the leader.
    channels: Mutex<VecDeque<(String, AgentClient)>>,
    pub(crate) limits: CgroupHierarchy,
    /// Cancellation handles for the attempts whose results have not been reported yet.
    active: Mutex<HashMap<(String, u32), watch::Sender<bool>>>,
    health: watch::Sender<NodeHealth>,
    executors: AssignedExecutors,
    pub(crate) peers: Arc<PeerRouter>,
}

impl Agent {
    /// Creates an agent that connects to the servers at `addresses`.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub fn new(
        options: AgentOptions,
        connector: Box<dyn ServerConnector>,
        addresses: &[String],
    ) -> std::io::Result<Arc<Self>> {
        std::fs::create_dir_all(options.directory.join("root"))?;
        std::fs::create_dir_all(options.directory.join("artifacts"))?;
        // A killed agent leaves the sockets of its runs behind.
        for file in std::fs::read_dir(&options.directory)?
            .flatten()
            .filter(|file| !file.path().is_dir())
        {
            std::fs::remove_file(file.path())?;
        }

        // It also leaves the files of its executors, some of which may still be exiting.
        let _ = std::fs::remove_dir_all(options.directory.join(WORK_DIRECTORY));

        let agent = Self {
            peers: Arc::new(PeerRouter::new(options.name.clone())),
            health: watch::Sender::new(NodeHealth::check(&options)),
            options,
            connector,
            channels: Mutex::default(),
            limits: CgroupHierarchy::detect(),
            active: Mutex::default(),
            executors: AssignedExecutors::default(),
        };
        leftovers::remove(&agent.options.directory.join("artifacts"), &agent.limits)?;
        agent.connect(addresses);
        Ok(Arc::new(agent))
    }

    /// Accepts connections from other agents to the drivers and executors on this node. Call it
    /// inside a runtime.
    ///
    /// # Errors
    /// When the listener cannot be used.
    pub fn accept_peers(&self, listener: std::net::TcpListener) -> std::io::Result<()> {
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        tokio::spawn(Arc::clone(&self.peers).listen(listener));
        Ok(())
    }

    /// Updates the channels to match `addresses`, reusing existing ones.
    fn connect(&self, addresses: &[String]) {
        let mut channels = lock(&self.channels);
        channels.retain(|(address, _)| addresses.contains(address));
        for address in addresses {
            if !channels.iter().any(|(known, _)| known == address) {
                match self.connector.connect(address) {
                    Ok(channel) => channels.push_back((address.clone(), channel)),
                    Err(error) => {
                        tracing::warn!(%error, "cannot connect to a cluster server")
                    }
                }
            }
        }
    }

    /// Makes an RPC. After a transient error, the next call fails over to another server.
    pub(crate) async fn call<T>(
        &self,
        call: impl AsyncFnOnce(&mut AgentClient) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let first = lock(&self.channels).front().cloned();
        let (address, mut client) =
            first.ok_or_else(|| Status::unavailable("the cluster has no servers"))?;
        let response = call(&mut client).await;
        if response.as_ref().is_err_and(is_transient) {
            let mut channels = lock(&self.channels);
            // A concurrent call may already have failed over.
            if channels.front().is_some_and(|(first, _)| *first == address) {
                channels.rotate_left(1);
            }
        }
        response.map(Response::into_inner)
    }

    /// The limits that the host cannot enforce, with reasons.
    #[must_use]
    pub fn unenforced(&self) -> &[String] {
        &self.limits.unenforced
    }

    /// Executes orders until the node is removed from the cluster, and returns the final rejection.
    /// Runs continue while the cluster is unreachable.
    pub async fn serve(self: Arc<Self>) -> Status {
        tokio::select! {
            rejection = self.stay_registered() => rejection,
            never = self.monitor_health() => match never {},
        }
    }

    async fn monitor_health(self: &Arc<Self>) -> Infallible {
        loop {
            tokio::time::sleep(HEALTH_INTERVAL).await;
            let agent = Arc::clone(self);
            let mut check = tokio::task::spawn_blocking(move || NodeHealth::check(&agent.options));

            let checked = match tokio::time::timeout(HEALTH_TIMEOUT, &mut check).await {
                Ok(checked) => checked,
                Err(_) => {
                    self.health.send_modify(|health| {
                        "its file system does not respond".clone_into(&mut health.problem);
                    });
                    check.await
                }
            };

            if let Ok(health) = checked
                && health != *self.health.borrow()
            {
                self.health.send_replace(health);
            }
        }
    }

    async fn stay_registered(self: &Arc<Self>) -> Status {
        let mut backoff = RECONNECT.backoff();
        let mut renewed: Option<Instant> = None;
        let mut failures = 0_u64;

        loop {
            if renewed.is_none_or(|renewed| renewed.elapsed() > RENEWAL_INTERVAL)
                && self.renew_certificate().await.is_ok()
            {
                renewed = Some(Instant::now());
            }

            match self.register().await {
                Ok(()) => (backoff, failures) = (RECONNECT.backoff(), 0),
                Err(error) if error.code() == Code::PermissionDenied => return error,
                Err(error) => {
                    failures += 1;
                    if failures == FAILURES_BEFORE_WARNING {
                        let cause = runi_model::error::with_causes(&error);
                        tracing::warn!(target: "runi::waiting", "cannot reach the cluster: {cause}");
                    }
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Later calls use new connections, while open streams continue.
    async fn renew_certificate(&self) -> Result<(), Status> {
        let certificate = self
            .call(async |client| client.renew(RenewRequest {}).await)
            .await?;
        self.connector.renew(certificate);

        for (address, client) in lock(&self.channels).iter_mut() {
            if let Ok(renewed) = self.connector.connect(address) {
                *client = renewed;
            }
        }
        Ok(())
    }

    async fn register(self: &Arc<Self>) -> Result<(), Status> {
        let active = lock(&self.active)
            .keys()
            .map(|(run, number)| Attempt {
                run: run.clone(),
                number: *number,
            })
            .collect();
        let mut health = self.health.subscribe();
        let NodeHealth { problem, data } = health.borrow_and_update().clone();
        if !problem.is_empty() {
            tracing::warn!(target: "runi::waiting", "this node takes no runs: {problem}");
        }

        let herd = |directory: &api::DataDirectory| match directory.herd.as_str() {
            "" => "*".to_owned(),
            herd => herd.to_owned(),
        };
        let request = RegisterRequest {
            herds: data.iter().map(herd).collect(),
            data,
            problem,
            name: self.options.name.clone(),
            capacity: Some(self.options.capacity),
            unenforced: self.limits.unenforced.clone(),
            active,
            address: self.options.executor_address.clone().unwrap_or_default(),
            labels: self.options.labels.clone().into_iter().collect(),
            taints: self.options.taints.clone(),
            can_inspect: true,
        };

        let mut orders = self
            .call(async |client| client.register(request).await)
            .await?;
        let end = tokio::time::Instant::now() + RENEWAL_INTERVAL;
        loop {
            let order = tokio::select! {
                biased;
                order = orders.message() => order,
                _ = health.changed() => break,
                // Reconnect daily, to pick up the renewed certificate.
                () = tokio::time::sleep_until(end) => break,
            };
            // The connection was healthy until now, so reset the backoff.
            let order = order
                .inspect_err(|error| tracing::debug!(%error, "lost the connection to the cluster"));
            let Ok(Some(order)) = order else { break };

            match order.order {
                Some(order::Order::Start(start)) => {
                    let run = start.run.clone().unwrap_or_default();
                    let (cancel, cancelled) = watch::channel(false);
                    let key = (run.id.clone(), run.attempt);
                    lock(&self.active).insert(key.clone(), cancel);

                    let agent = Arc::clone(self);
                    tokio::spawn(async move {
                        run::run(&agent, start, cancelled).await;
                        lock(&agent.active).remove(&key);
                    });
                }
                Some(order::Order::Cancel(Attempt { run, number })) => {
                    self.executors.stop_attempt(&run, number);
                    if let Some(cancel) = lock(&self.active).get(&(run, number)) {
                        cancel.send_replace(true);
                    }
                }
                Some(order::Order::Distributed(runs)) => {
                    self.peers.update(self, &runs);
                    self.executors.update(self, &runs);
                }
                Some(order::Order::Servers(servers)) if !servers.addresses.is_empty() => {
                    self.connect(&servers.addresses);
                    self.connector.store_addresses(&servers.addresses);
                    if !self.connector.has_ca(&servers.ca_certificate) {
                        self.renew_certificate().await?;
                    }
                }
                Some(order::Order::Servers(_)) | None => {}
            }
        }
        Ok(())
    }

    /// Cancels all runs and executors, and waits briefly for them to end. The cluster reschedules them.
    pub async fn stop(&self) {
        for cancel in lock(&self.active).values() {
            cancel.send_replace(true);
        }
        self.executors.stop_all();

        for _ in 0..100 {
            if lock(&self.active).is_empty() && self.executors.have_ended() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
