//! The server process: wires the layers together and serves gRPC, REST, metrics and the dashboard.

mod access;
mod api;
mod bootstrap;
mod certificates;
mod cluster;
mod dashboard;
mod evidence;
mod gitops;
mod limits;
mod live;
mod metrics;
mod rest;
mod transport;

pub use certificates::CertificateFiles;

use crate::auth::audit;
use crate::auth::encryption::Recipients;
use crate::auth::keyring::Keyring;
use crate::auth::run_tokens::ISSUER;
use crate::auth::vault::{Vault, write_keyring};
use crate::deploy::deployment::DEPLOYMENTS;
use crate::deploy::drift;
use crate::deploy::sandbox::SliceLauncher;
use crate::membership::backup::BackupSchedule;
use crate::membership::error::NodeError;
use crate::membership::leave::is_leaving;
use crate::membership::local_node::{
    KEYRING_FILE, LocalNode, STORE_DIRECTORY, request_join, store_directory, store_keyring,
};
use crate::membership::node_key::{KeyProtection, NodeKey};
use crate::membership::registry::{NEXT_RAFT_ID, NODES, NodeRecord};
use crate::membership::restore::is_restoring;
use crate::scheduling::autoscaler::AutoscalerConfig;
use crate::scheduling::gc::RetentionPolicy;
use crate::scheduling::schedules;
use crate::store::tls::NodeIdentity;
use crate::store::{Barn, BarnError, Transaction};
use certificates::{CertificateSubject, ServerCertificates};
use cluster::Cluster;
use limits::RequestLimits;
use runi_api::JoinToken;
use runi_model::sql::SqlEngine;
use runi_telemetry::Telemetry;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// How long a server waits for a leader when it starts.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// The directory for the cluster's state. Only its owner may read it.
    pub directory: PathBuf,
    /// The node name. Used only on the first start.
    pub name: String,
    pub listen: SocketAddr,
    /// The advertised host, with an optional port. Defaults to `listen`.
    pub address: Option<String>,
    /// The join token for the first start. Without one, the node bootstraps a new cluster.
    pub join: Option<JoinToken>,
    pub key_protection: KeyProtection,
    /// A certificate for clients other than Runi's own. Without one, they get the server's.
    pub certificate: Option<CertificateFiles>,
    /// The `https://` URL of a proxy or load balancer, for the credentials of users.
    pub public_url: Option<String>,
    pub backups: Option<BackupSchedule>,
    /// Applies while this server is the leader.
    pub retention: RetentionPolicy,
    /// The time between inspections of a scenario's outputs, while this server is the leader. `None`
    /// turns them off.
    pub inspection_interval: Option<std::time::Duration>,
    /// The OIDC issuer URL for workload identity tokens. Defaults to the address of the bootstrap
    /// node.
    pub issuer: Option<String>,
    /// Additional host names for the dashboard, such as that of a reverse proxy.
    pub dashboard_hosts: Vec<String>,
    /// The rate limit per account, in requests per second.
    pub max_calls: NonZeroU32,
    /// `None` disables autoscaling.
    pub autoscaler: Option<AutoscalerConfig>,
    /// Creates the SQL engine that type-checks scenarios.
    pub engine: fn() -> Arc<dyn SqlEngine>,
    /// Receives run events while this server is the leader.
    pub telemetry: Arc<Telemetry>,
}

impl ServerOptions {
    /// The advertised `host:port`.
    fn address(&self, bound: SocketAddr) -> String {
        match &self.address {
            Some(address)
                if address
                    .rsplit_once(':')
                    .is_some_and(|(_, port)| port.parse::<u16>().is_ok()) =>
            {
                address.clone()
            }
            Some(host) => format!("{host}:{}", bound.port()),
            None => bound.to_string(),
        }
    }
}

/// A running server.
pub struct ClusterServer {
    cluster: Cluster,
    node: LocalNode,
    address: String,
    bound: SocketAddr,
    is_new: bool,
}

impl ClusterServer {
    /// Opens or creates the replica and starts serving. Requires a multi-threaded Tokio runtime.
    ///
    /// # Errors
    /// When the directory or the port cannot be used, when the join token is not accepted, or when
    /// there is no leader.
    pub async fn start(options: &ServerOptions) -> Result<Self, NodeError> {
        let directory = options.directory.as_path();
        let listener =
            TcpListener::bind(options.listen)
                .await
                .map_err(|source| NodeError::Listen {
                    address: options.listen,
                    source,
                })?;
        let bound = listener.local_addr()?;
        let address = options.address(bound);

        let backups = options.backups.clone().map(|schedule| {
            Recipients::parse(&schedule.recipients).map(|recipients| (schedule, recipients))
        });
        let backups = backups.transpose()?;

        let (mut node, key) = load_or_join(options, &address).await?;
        let raft_id = node.raft_id.ok_or(NodeError::NotAServer)?;
        let bootstraps = node.is_bootstrap_node && !node.has_started;
        let keyring = std::fs::read(directory.join(KEYRING_FILE))
            .and_then(|encrypted| Keyring::decrypt(&encrypted, &key.identity))
            .map_err(|_| corrupt_state(directory, &format!("`{KEYRING_FILE}` is damaged")))?;

        let addresses = [&address].into_iter().chain(&options.public_url);
        let subject = CertificateSubject::new(&node.name, &key.public, addresses);
        let certificate = subject.certify(&keyring.ca)?;
        let identity = Arc::new(NodeIdentity::new(&node.name, &key.tls, certificate)?);

        let barn = Barn::open(
            &store_directory(directory)?,
            Arc::clone(&identity),
            raft_id,
            bootstraps.then_some(address.as_str()),
            node.has_started,
        )
        .await;
        let barn = barn.map_err(|error| match error {
            BarnError::Storage(error) if error.kind() == io::ErrorKind::InvalidData => {
                corrupt_state(directory, &error.to_string())
            }
            error => error.into(),
        })?;

        // Only a cluster that is restored from a backup starts with an issuer.
        let is_new = bootstraps && ISSUER.row(&barn)?.is_none();
        if bootstraps && !is_new {
            barn.compact().await?;
        }

        let vault = Vault::new(barn.clone(), key.identity.clone(), keyring);
        let cluster = Cluster::new(barn.clone(), identity, vault, &address, options);
        let files = options.certificate.clone();
        let certificates =
            ServerCertificates::new(cluster.clone(), directory.to_owned(), subject, files)?;
        let certificates = Arc::new(certificates);
        let limits = RequestLimits::new(options.max_calls);

        tokio::spawn(Arc::clone(&certificates).keep_current());
        tokio::spawn(transport::serve(
            listener,
            cluster.clone(),
            limits,
            certificates,
        ));
        tokio::spawn(barn.clone().monitor_disks());
        tokio::spawn(barn.clone().expire_leases());

        if bootstraps {
            write_initial_state(&cluster, &node, &key, &address, is_new).await?;
        }
        barn.announce(&address, &node.addresses, node.has_started)
            .await?;
        if !node.has_started {
            // The node is part of the cluster only now. If it is killed earlier, it starts over.
            node.has_started = true;
            node.addresses = barn.servers().addresses.into_values().collect();
            node.write(directory)?;
        }

        cluster.spawn_control_loops(options.autoscaler.clone());
        if let Some((schedule, recipients)) = backups {
            let registry = cluster.membership.clone();
            tokio::spawn(registry.back_up_regularly(node.name.clone(), schedule, recipients));
        }
        Ok(Self {
            cluster,
            node,
            address,
            bound,
            is_new,
        })
    }

    /// Lets the server compile uploads and build GitOps commits, both in slices. `directory` is
    /// emptied and used for their inputs.
    pub fn enable_deployments(&self, directory: PathBuf, launcher: SliceLauncher) {
        self.cluster.artifacts.sandbox.enable(directory, launcher);
        tokio::spawn(gitops::run(self.cluster.clone()));
    }

    /// The advertised `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The `host:port` for clients on the same host.
    #[must_use]
    pub fn local_address(&self) -> String {
        let ip = if self.bound.ip().is_unspecified() {
            std::net::Ipv4Addr::LOCALHOST.into()
        } else {
            self.bound.ip()
        };
        SocketAddr::new(ip, self.bound.port()).to_string()
    }

    /// The server addresses for this node's agent. They include the other servers, because only
    /// they can notify the agent of this node's removal.
    #[must_use]
    pub fn servers(&self) -> Vec<String> {
        let others = self
            .cluster
            .barn
            .servers()
            .addresses
            .into_values()
            .filter(|address| *address != self.address);
        std::iter::once(self.local_address())
            .chain(others)
            .collect()
    }

    /// The name of this node in the cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.node.name
    }

    /// This node's identity, for its agent.
    #[must_use]
    pub fn identity(&self) -> Arc<NodeIdentity> {
        Arc::clone(&self.cluster.identity)
    }

    /// Whether a CA certificate (PEM) is this cluster's, now or before a rotation.
    #[must_use]
    pub fn has_had_ca(&self, ca_certificate: &str) -> bool {
        let audience = runi_api::audience(ca_certificate);
        let keyring = self.cluster.vault.keyring();
        keyring.is_ok_and(|keyring| keyring.audiences().contains(&audience.as_str()))
    }

    /// Waits until this server has applied all that the cluster has committed.
    ///
    /// # Errors
    /// When the cluster has no leader.
    pub async fn catch_up(&self) -> Result<(), NodeError> {
        self.cluster.barn.wait_for_leader(STARTUP_TIMEOUT).await?;
        Ok(self.cluster.barn.catch_up().await?)
    }

    /// Whether this is the bootstrap node of a new or restored cluster.
    #[must_use]
    pub fn is_bootstrap_node(&self) -> bool {
        self.node.is_bootstrap_node
    }

    /// Whether this start bootstrapped a new cluster.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Watches whether this server's disk is full, in which case it rejects writes.
    #[must_use]
    pub fn is_full(&self) -> watch::Receiver<bool> {
        self.cluster.barn.is_full()
    }

    /// Waits for a fatal error, such as a disk failure, and returns its message. Acknowledged
    /// writes are durable.
    pub async fn failure(&self) -> String {
        self.cluster.barn.failure().await
    }

    /// Transfers leadership and shuts the replica down.
    pub async fn stop(&self) {
        self.cluster.barn.transfer_leadership().await;
        self.cluster.barn.close().await;
    }
}

/// Rejects a loopback address that the other servers could not reach.
fn check_reachable(address: &str, servers: &[String]) -> Result<(), NodeError> {
    let is_local = |address: &str| {
        address.starts_with("127.")
            || address.starts_with("localhost")
            || address.starts_with("[::1]")
    };
    if is_local(address) && !servers.iter().any(|server| is_local(server)) {
        return Err(NodeError::UnreachableAddress(address.to_owned()));
    }
    Ok(())
}

fn corrupt_state(directory: &Path, reason: &str) -> NodeError {
    NodeError::CorruptState {
        directory: directory.to_owned(),
        reason: reason.to_owned(),
    }
}

/// Reads the local node and its keys. On the first start, joins or bootstraps a cluster.
async fn load_or_join(
    options: &ServerOptions,
    address: &str,
) -> Result<(LocalNode, NodeKey), NodeError> {
    let (directory, protection) = (options.directory.as_path(), &options.key_protection);

    if is_restoring(directory) {
        return Err(NodeError::UnfinishedRestore(directory.to_owned()));
    }

    match (LocalNode::read(directory)?, &options.join) {
        (Some(node), _) if node.raft_id.is_none() => Err(NodeError::NotAServer),
        (Some(node), _) => {
            if !node.has_started && !node.is_bootstrap_node {
                check_reachable(address, &node.addresses)?;
            }
            Ok((node, NodeKey::open(directory, protection).await?))
        }
        (None, Some(token)) => {
            check_reachable(address, &token.addresses)?;
            request_join(
                token,
                directory,
                &options.name,
                true,
                Some(address),
                protection,
            )
            .await
        }
        (None, None) if is_leaving(directory) => Err(NodeError::HasLeft(directory.to_owned())),
        (None, None) if directory.join(STORE_DIRECTORY).exists() => {
            Err(corrupt_state(directory, "`node.json` is missing"))
        }
        (None, None) => {
            let key = NodeKey::open_or_create(directory, protection).await?;
            store_keyring(directory, &Keyring::generate()?, &key)?;
            let node = LocalNode::bootstrap(&options.name, 1);
            node.write(directory)?;
            Ok((node, key))
        }
    }
}

/// Registers the bootstrap node of a new or restored cluster, and stores its keyring.
async fn write_initial_state(
    cluster: &Cluster,
    node: &LocalNode,
    key: &NodeKey,
    address: &str,
    is_new: bool,
) -> Result<(), NodeError> {
    let barn = &cluster.barn;
    barn.wait_for_leader(STARTUP_TIMEOUT).await?;
    // An interrupted first start may have written these already.
    barn.catch_up().await?;
    if !is_new {
        schedules::resume_after_restore(barn).await?;

        // A later release may have written the outputs.
        for deployment in DEPLOYMENTS.values(barn)? {
            let drifted = drift::mark_unknown(barn, Transaction::default(), &deployment, None)?;
            barn.commit(drifted).await?;
        }
    }

    let record = NodeRecord {
        raft_id: node.raft_id,
        public_key: key.public.clone(),
        recipient: key.recipient(),
        ..NodeRecord::default()
    };
    let transaction = Transaction::default()
        .try_put(&NODES.key(&node.name), &record)?
        .try_put(&NEXT_RAFT_ID, &(barn.servers().own + 1))?
        .put(&ISSUER, &format!("https://{address}"));

    let (keyring, revision) = cluster.vault.keyring_with_revision()?;
    let own = Recipients::parse([key.recipient()])?;
    let transaction = write_keyring(transaction, &keyring, revision, &own)?;
    let action = if is_new {
        "bootstrapped the cluster"
    } else {
        "restored the cluster from a backup or a surviving server"
    };
    let transaction = audit::record(transaction, &node.name, action)?;
    barn.commit(transaction).await?;
    Ok(())
}
