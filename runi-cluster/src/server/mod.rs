//! The server process: wires the layers together and serves gRPC, REST, metrics and the dashboard.

mod access;
mod api;
mod bootstrap;
mod cluster;
mod dashboard;
mod evidence;
mod gitops;
mod limits;
mod metrics;
mod rest;
mod transport;

use crate::auth::audit;
use crate::auth::run_tokens::ISSUER;
use crate::auth::vault::{self, Vault};
use crate::deploy::sandbox::SliceLauncher;
use crate::membership::error::NodeError;
use crate::membership::leave::is_leaving;
use crate::membership::local_node::{LocalNode, STORE_DIRECTORY, request_join, store_directory};
use crate::membership::registry::{NODES, NodeRecord};
use crate::scheduling::autoscaler::AutoscalerConfig;
use crate::scheduling::schedules;
use crate::store::table::{Key, Plain};
use crate::store::tls::{CertificateAuthority, NodeIdentity, NodeRole};
use crate::store::{Barn, BarnError, Transaction};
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

/// Detects a corrupt root key or CA key on the disk of a server.
const KEY_FINGERPRINT: Key<String, Plain> = Key::new("keys");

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

        let (mut node, raft_id) = load_or_join(options, &address).await?;
        let bootstraps = node.is_bootstrap_node && !node.has_started;
        let ca = Arc::new(CertificateAuthority::open(directory, bootstraps)?);
        let vault = Vault::open(directory, bootstraps)?;
        let certify = certificate_source(Arc::clone(&ca), &node, &address);
        let identity = Arc::new(certify()?);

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
        let fingerprint = vault.fingerprint(&ca.key);
        if KEY_FINGERPRINT
            .value(&barn)?
            .is_some_and(|known| known != fingerprint)
        {
            let reason = format!("`{}` or `ca.key` is damaged", vault::FILE);
            return Err(corrupt_state(directory, &reason));
        }

        // Only a cluster that is restored from a backup starts with an issuer.
        let is_new = bootstraps && ISSUER.row(&barn)?.is_none();
        if bootstraps && !is_new {
            barn.compact().await?;
        }

        let cluster = Cluster::new(barn.clone(), identity, ca, vault, &address, options)?;
        let limits = RequestLimits::new(options.max_calls);
        tokio::spawn(transport::serve(listener, cluster.clone(), limits, certify));
        tokio::spawn(barn.clone().monitor_disks());
        tokio::spawn(barn.clone().expire_leases());

        if bootstraps {
            write_initial_state(&barn, &node, &address, fingerprint, is_new).await?;
        }
        barn.announce(&cluster.identity, &address, &node.addresses)
            .await?;
        if !node.has_started {
            // The node is part of the cluster only now. If it is killed earlier, it starts over.
            node.has_started = true;
            node.addresses = barn.servers().addresses.into_values().collect();
            node.write(directory)?;
        }

        cluster.spawn_control_loops(options.autoscaler.clone());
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

/// Reads the local node and its Raft id. On the first start, joins or bootstraps a cluster.
async fn load_or_join(
    options: &ServerOptions,
    address: &str,
) -> Result<(LocalNode, u64), NodeError> {
    let directory = options.directory.as_path();
    let node = match (LocalNode::read(directory)?, &options.join) {
        (Some(node), _) => node,
        (None, Some(join_token)) => {
            check_reachable(address, &join_token.addresses)?;
            request_join(join_token, directory, &options.name, true, Some(address)).await?
        }
        (None, None) if is_leaving(directory) => {
            return Err(NodeError::HasLeft(directory.to_owned()));
        }
        (None, None) if directory.join(STORE_DIRECTORY).exists() => {
            return Err(corrupt_state(directory, "`node.json` is missing"));
        }
        (None, None) => LocalNode::bootstrap(&options.name, 1),
    };

    // Later starts must not write, so that they work on a full disk.
    if !node.has_started {
        node.write(directory)?;
    }

    let raft_id = node.raft_id.ok_or(NodeError::NotAServer)?;
    if !node.has_started && !node.is_bootstrap_node {
        check_reachable(address, &node.addresses)?;
    }
    Ok((node, raft_id))
}

/// Returns a function that issues a fresh certificate for this server.
fn certificate_source(
    ca: Arc<CertificateAuthority>,
    node: &LocalNode,
    address: &str,
) -> impl Fn() -> io::Result<NodeIdentity> + use<> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let hosts = [
        host.trim_matches(['[', ']']),
        "localhost",
        "127.0.0.1",
        "::1",
    ]
    .map(str::to_owned);
    let (name, serial) = (node.name.clone(), node.serial.clone());

    move || ca.issue(&name, &serial, NodeRole::Server, &hosts)
}

/// Registers the bootstrap node of a new or restored cluster.
async fn write_initial_state(
    barn: &Barn,
    node: &LocalNode,
    address: &str,
    fingerprint: String,
    is_new: bool,
) -> Result<(), BarnError> {
    barn.wait_for_leader(STARTUP_TIMEOUT).await?;
    if !is_new {
        schedules::resume_after_restore(barn).await?;
    }

    let record = NodeRecord {
        raft_id: node.raft_id,
        serial: node.serial.clone(),
        ..NodeRecord::default()
    };
    let transaction = Transaction::default()
        .try_put(&NODES.key(&node.name), &record)?
        .put(&KEY_FINGERPRINT, &fingerprint)
        .put(&ISSUER, &format!("https://{address}"));

    let transaction = audit::record(transaction, &node.name, "bootstrapped the cluster")?;
    barn.commit(transaction).await.map(drop)
}
