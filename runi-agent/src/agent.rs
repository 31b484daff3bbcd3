//! Offers a machine to the cluster, and does what the cluster orders.

use crate::limits::Limits;
use crate::places::DataDirectory;
use crate::{leftovers, run};
use runi_api::MAX_MESSAGE;
use runi_api::v1::agents_client::AgentsClient;
use runi_api::v1::{
    self as api, Attempt, AttendRequest, Certificate, RenewRequest, Resources, order,
};
use runi_http::RetryPolicy;
use runi_model::lock;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

#[derive(Debug, Clone)]
pub struct Options {
    pub name: String,
    /// The program that runs slices: this one.
    pub program: PathBuf,
    /// The directory for its own files.
    pub directory: PathBuf,
    /// The directories with the data that scenarios can use.
    pub data: Vec<DataDirectory>,
    pub labels: BTreeMap<String, String>,
    /// It gets only runs of herds that tolerate all of these.
    pub taints: Vec<String>,
    pub capacity: Resources,
    /// Creates what checks the SQL of scenarios.
    pub engine: fn() -> Arc<dyn SqlEngine>,
}

/// How an agent reaches the servers of its cluster.
#[tonic::async_trait]
pub trait Connections: Send + Sync {
    /// A connection with the certificate of this machine. The first call opens it.
    ///
    /// # Errors
    /// When the address cannot be used.
    fn connect(&self, address: &str) -> Result<Channel, String>;

    /// Stores the addresses for the next start.
    fn remember(&self, addresses: &[String]);

    /// Uses another certificate from now on. `false` if this machine makes its own.
    fn renew(&self, certificate: &Certificate) -> bool;
}

/// How long an agent uses a certificate.
const RENEWAL: Duration = Duration::from_secs(24 * 3600);

const RECONNECT: RetryPolicy =
    RetryPolicy::exponential(Duration::from_millis(100)).max_delay(Duration::from_secs(5));

/// Whether a call can succeed if it is repeated, perhaps with another member.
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

/// The agent of a machine.
pub struct Agent {
    pub(crate) options: Options,
    pub(crate) members: Box<dyn Connections>,
    /// The connections to the members. Any of them passes calls on to the leader. The first one has answered last.
    channels: Mutex<VecDeque<(String, Channel)>>,
    pub(crate) limits: Limits,
    /// The runs that are not reported as ended, and how to cancel them.
    active: Mutex<HashMap<(String, u32), watch::Sender<bool>>>,
}

impl Agent {
    /// `addresses` are those of the members that are known.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub fn new(
        options: Options,
        members: Box<dyn Connections>,
        addresses: &[String],
    ) -> std::io::Result<Arc<Self>> {
        std::fs::create_dir_all(options.directory.join("root"))?;
        std::fs::create_dir_all(options.directory.join("artifacts"))?;
        // After a kill, the sockets of runs are still there.
        for file in std::fs::read_dir(&options.directory)?
            .flatten()
            .filter(|file| !file.path().is_dir())
        {
            std::fs::remove_file(file.path())?;
        }
        let agent = Self {
            options,
            members,
            channels: Mutex::default(),
            limits: Limits::detect(),
            active: Mutex::default(),
        };
        leftovers::remove(&agent.options.directory.join("artifacts"), &agent.limits)?;
        agent.connect(addresses);
        Ok(Arc::new(agent))
    }

    /// Keeps the connections to known members, and adds those to new ones.
    fn connect(&self, addresses: &[String]) {
        let mut channels = lock(&self.channels);
        channels.retain(|(address, _)| addresses.contains(address));
        for address in addresses {
            if !channels.iter().any(|(known, _)| known == address) {
                match self.members.connect(address) {
                    Ok(channel) => channels.push_back((address.clone(), channel)),
                    Err(error) => {
                        tracing::warn!(error, "a member of the cluster cannot be reached")
                    }
                }
            }
        }
    }

    /// Makes a call. If the member cannot answer, the next call goes to another one.
    pub(crate) async fn call<T>(
        &self,
        call: impl AsyncFnOnce(&mut AgentsClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let first = lock(&self.channels).front().cloned();
        let (address, channel) =
            first.ok_or_else(|| Status::unavailable("the cluster has no members"))?;
        let mut client = AgentsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let answer = call(&mut client).await;
        if answer.as_ref().is_err_and(is_transient) {
            let mut channels = lock(&self.channels);
            // Another call may have moved it already.
            if channels.front().is_some_and(|(first, _)| *first == address) {
                channels.rotate_left(1);
            }
        }
        answer.map(Response::into_inner)
    }

    /// Which limits the system does not enforce, and why.
    #[must_use]
    pub fn unenforced(&self) -> &[String] {
        &self.limits.unenforced
    }

    /// Serves the cluster until the cluster removes this machine, and returns its answer. Runs go on while the cluster cannot be reached.
    pub async fn serve(self: Arc<Self>) -> Status {
        let mut backoff = RECONNECT.backoff();
        let mut renewed: Option<Instant> = None;
        loop {
            if renewed.is_none_or(|renewed| renewed.elapsed() > RENEWAL)
                && let Ok(certificate) = self
                    .call(async |client| client.renew(RenewRequest {}).await)
                    .await
            {
                renewed = Some(Instant::now());
                if self.members.renew(&certificate) {
                    let addresses: Vec<String> = lock(&self.channels)
                        .drain(..)
                        .map(|(address, _)| address)
                        .collect();
                    self.connect(&addresses);
                }
            }
            match self.attend().await {
                Ok(()) => backoff = RECONNECT.backoff(),
                Err(error) if error.code() == Code::PermissionDenied => return error,
                Err(error) => tracing::debug!(%error, "the cluster cannot be reached"),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn attend(self: &Arc<Self>) -> Result<(), Status> {
        let active = lock(&self.active)
            .keys()
            .map(|(run, number)| Attempt {
                run: run.clone(),
                number: *number,
            })
            .collect();
        let request = AttendRequest {
            directories: crate::job::directory_ids(&self.options.data),
            name: self.options.name.clone(),
            capacity: Some(self.options.capacity),
            unenforced: self.limits.unenforced.clone(),
            active,
            address: String::new(),
            labels: self.options.labels.clone().into_iter().collect(),
            taints: self.options.taints.clone(),
            herds: self
                .options
                .data
                .iter()
                .map(|data| data.herd.clone().unwrap_or_else(|| "*".to_owned()))
                .collect(),
        };
        let mut orders = self
            .call(async |client| client.attend(request).await)
            .await?;
        let end = tokio::time::Instant::now() + RENEWAL;
        // The connection ends after a day, and the next one has a new certificate.
        while let Ok(order) = tokio::time::timeout_at(end, orders.message()).await {
            // The cluster was there until now, so the next attempt must not wait as long as the last one.
            let order = order.inspect_err(
                |error| tracing::debug!(%error, "the connection to the cluster has ended"),
            );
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
                    if let Some(cancel) = lock(&self.active).get(&(run, number)) {
                        cancel.send_replace(true);
                    }
                }
                Some(order::Order::Members(api::Members { addresses }))
                    if !addresses.is_empty() =>
                {
                    self.connect(&addresses);
                    self.members.remember(&addresses);
                }
                Some(order::Order::Members(_)) | None => {}
            }
        }
        Ok(())
    }

    /// Cancels all runs, and waits until they have ended. The cluster will run them again.
    pub async fn stop(&self) {
        for cancel in lock(&self.active).values() {
            cancel.send_replace(true);
        }
        for _ in 0..100 {
            if lock(&self.active).is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
