//! The state directory of the local node, and the client side of joining a cluster.
//!
//! A node generates its own keys, and receives a certificate when it joins. A server also receives
//! the keyring, encrypted to its key. So the join token is needed only once.

use super::error::NodeError;
use super::leave::is_leaving;
use super::node_key::{KeyProtection, NodeKey};
use crate::auth::encryption::Recipients;
use crate::auth::keyring::Keyring;
use crate::store::format::{self, FORMAT};
use crate::store::tls::NodeIdentity;
use runi_api::v1::nodes_client::NodesClient;
use runi_api::v1::{Certificate, JoinRequest, JoinResponse};
use runi_api::{JoinToken, is_leader_unavailable, secure_channel};
use runi_http::RetryPolicy;
use runi_model::document::DocumentVersion;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::{Code, Status};

/// The subdirectory that holds a server's replica.
pub(crate) const STORE_DIRECTORY: &str = "barn";

/// Retries a join while the servers elect a leader. Each attempt tries every server.
const JOIN_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1)).max_attempts(5);
/// How long a server may take to respond.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The file that stores the [`LocalNode`].
pub(crate) const FILE: &str = "node.json";
/// The node's certificate chain.
pub(crate) const CERTIFICATE_FILE: &str = "node.pem";
/// The certificate of the current CA.
pub(crate) const CA_FILE: &str = "ca.pem";
/// The encrypted keyring with which a server first started. Later ones are in its replica.
pub(crate) const KEYRING_FILE: &str = "keyring.age";

/// The persistent identity of the local node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LocalNode {
    /// The format version of all files in the state directory.
    #[serde(default)]
    pub version: DocumentVersion<FORMAT>,
    pub name: String,
    /// The hash of the last join token that the node has used.
    pub join_token: String,
    /// The Raft id. `None` for agent-only nodes.
    pub raft_id: Option<u64>,
    /// The last known server addresses.
    pub addresses: Vec<String>,
    /// Whether this node bootstrapped or restored the cluster.
    pub is_bootstrap_node: bool,
    /// Whether the node has started at least once.
    pub has_started: bool,
}

impl LocalNode {
    /// The bootstrap node of a new cluster.
    pub(crate) fn bootstrap(name: &str, raft_id: u64) -> Self {
        Self {
            version: DocumentVersion,
            name: name.to_owned(),
            join_token: String::new(),
            raft_id: Some(raft_id),
            addresses: Vec::new(),
            is_bootstrap_node: true,
            has_started: false,
        }
    }

    /// Reads the node file. `None` if the directory has none.
    pub(crate) fn read(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
            Ok(bytes) => {
                format::check_json(&bytes, &format!("`{}`", directory.display()))?;
                serde_json::from_slice(&bytes).map(Some).map_err(|error| {
                    io::Error::other(format!("`{}` is damaged: {error}", path.display()))
                })
            }
        }
    }

    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        runi_state::write_file(&directory.join(FILE), &serde_json::to_vec_pretty(self)?)
    }
}

/// Joins a cluster and stores the node's credentials. `own` is this node's address, which is
/// skipped because nothing listens there yet.
pub(crate) async fn request_join(
    join_token: &JoinToken,
    directory: &Path,
    name: &str,
    as_server: bool,
    own: Option<&str>,
    protection: &KeyProtection,
) -> Result<(LocalNode, NodeKey), NodeError> {
    super::leave::reset_after_leaving(directory)?;
    let key = NodeKey::open_or_create(directory, protection).await?;
    let request = JoinRequest {
        secret: join_token.secret.clone(),
        name: name.to_owned(),
        server: as_server,
        public_key: key.public.as_bytes().to_vec().into(),
        recipient: key.recipient(),
    };
    let mut reason = "the join token has no addresses of other nodes".to_owned();
    let others: Vec<&String> = join_token
        .addresses
        .iter()
        .filter(|address| Some(address.as_str()) != own)
        .collect();

    let mut backoff = JOIN_RETRY.backoff();
    loop {
        let mut is_electing = false;
        for address in &others {
            let channel =
                secure_channel(address, &join_token.ca_certificate).map_err(io::Error::other)?;
            let mut client = NodesClient::new(channel);
            let status =
                match tokio::time::timeout(RESPONSE_TIMEOUT, client.join(request.clone())).await {
                    Ok(Ok(response)) => {
                        let node = accept(response.into_inner(), join_token, directory, name)?;
                        return Ok((node, key));
                    }
                    Ok(Err(status)) => status,
                    Err(_) => Status::unavailable("the request timed out"),
                };

            reason = format!("`{address}`: {}", status.message());
            // The other servers would return the same error.
            match status.code() {
                Code::Unavailable | Code::Unknown => {}
                Code::PermissionDenied => return Err(NodeError::JoinDenied(reason)),
                _ => return Err(NodeError::JoinFailed(reason)),
            }
            is_electing = is_leader_unavailable(&status);
        }

        let Some(delay) = backoff.next().filter(|_| is_electing) else {
            return Err(NodeError::JoinUnanswered(reason));
        };
        tokio::time::sleep(delay).await;
    }
}

fn token_hash(join_token: &JoinToken) -> String {
    crate::auth::tokens::token_hash(&join_token.secret)
}

fn accept(
    response: JoinResponse,
    join_token: &JoinToken,
    directory: &Path,
    name: &str,
) -> io::Result<LocalNode> {
    store_certificate(directory, &response.certificate.unwrap_or_default())?;
    if let Some(server) = &response.server {
        runi_state::write_file(&directory.join(KEYRING_FILE), &server.keyring)?;
    }

    let node = LocalNode {
        version: DocumentVersion,
        name: name.to_owned(),
        join_token: token_hash(join_token),
        raft_id: response.server.map(|server| server.id),
        addresses: response.addresses,
        is_bootstrap_node: false,
        has_started: false,
    };
    node.write(directory)?;
    super::leave::clear_marker(directory)?;
    Ok(node)
}

/// Stores the keyring with which the bootstrap node of a new or restored cluster starts.
pub(crate) fn store_keyring(directory: &Path, keyring: &Keyring, key: &NodeKey) -> io::Result<()> {
    let own = Recipients::parse([key.recipient()]).map_err(io::Error::other)?;
    runi_state::write_file(&directory.join(KEYRING_FILE), &keyring.encrypt(&own)?)
}

/// Stores a node's certificate, and the CA that it trusts from now on.
///
/// # Errors
/// When the directory cannot be written.
pub fn store_certificate(directory: &Path, certificate: &Certificate) -> io::Result<()> {
    let write =
        |file: &str, text: &str| runi_state::write_file(&directory.join(file), text.as_bytes());
    write(CERTIFICATE_FILE, &certificate.chain)?;
    write(CA_FILE, &certificate.ca_certificate)
}

/// Stores the addresses of the servers for the next start of this node.
///
/// # Errors
/// When the directory cannot be written.
pub fn store_server_addresses(directory: &Path, addresses: &[String]) -> io::Result<()> {
    match LocalNode::read(directory)? {
        Some(node) if node.addresses != addresses => LocalNode {
            addresses: addresses.to_vec(),
            ..node
        }
        .write(directory),
        _ => Ok(()),
    }
}

/// Loads the mTLS identity of a node from its stored certificate.
pub(crate) fn stored_identity(
    directory: &Path,
    node: &LocalNode,
    key: &NodeKey,
) -> io::Result<NodeIdentity> {
    let read = |file: &str| std::fs::read_to_string(directory.join(file));
    let certificate = Certificate {
        chain: read(CERTIFICATE_FILE)?,
        ca_certificate: read(CA_FILE)?,
    };
    NodeIdentity::new(&node.name, &key.tls, certificate)
}

/// Joins a cluster without starting the node, so that its first start needs no join token. A server
/// enters the Raft group when it starts.
///
/// # Errors
/// When the directory is in use, or the join token is not accepted.
pub async fn join(
    directory: &Path,
    name: &str,
    join_token: &JoinToken,
    as_server: bool,
    protection: &KeyProtection,
) -> Result<(), NodeError> {
    if LocalNode::read(directory)?.is_some()
        || (directory.join(STORE_DIRECTORY).exists() && !is_leaving(directory))
    {
        return Err(NodeError::AlreadyJoined(directory.to_owned()));
    }
    request_join(join_token, directory, name, as_server, None, protection)
        .await
        .map(drop)
}

/// Returns the mTLS identity of an agent-only node and the server addresses. The first call joins
/// the cluster with the join token.
///
/// # Errors
/// When it cannot join, or when the directory cannot be used.
pub async fn join_as_agent(
    directory: &Path,
    name: &str,
    join_token: Option<&JoinToken>,
    protection: &KeyProtection,
) -> Result<(NodeIdentity, Vec<String>), NodeError> {
    let (mut node, key) = match (LocalNode::read(directory)?, join_token) {
        (Some(node), _) if node.raft_id.is_some() => return Err(NodeError::NotAnAgent),
        (Some(node), _) => (node, NodeKey::open(directory, protection).await?),
        (None, Some(token)) => {
            request_join(token, directory, name, false, None, protection).await?
        }
        (None, None) => return Err(NodeError::JoinTokenRequired),
    };

    // A restored cluster can have new addresses and another CA. The CA comes from a server that
    // accepts the token, because the one in the token may have been rotated since.
    if let Some(token) = join_token.filter(|token| token_hash(token) != node.join_token) {
        match request_join(token, directory, &node.name, false, None, protection).await {
            Ok((rejoined, _)) => node = rejoined,
            // A service keeps its token long after it has expired, or its addresses have changed.
            Err(error @ NodeError::JoinDenied(_)) => {
                tracing::warn!(%error, "ignoring the join token")
            }
            Err(error @ NodeError::JoinUnanswered(_)) if is_reachable(directory, &node).await? => {
                tracing::warn!(%error, "ignoring the join token");
            }
            Err(error) => return Err(error),
        }
    }
    Ok((stored_identity(directory, &node, &key)?, node.addresses))
}

/// Whether a server at a stored address has a certificate from the stored CA.
async fn is_reachable(directory: &Path, node: &LocalNode) -> io::Result<bool> {
    let ca_certificate = std::fs::read_to_string(directory.join(CA_FILE))?;

    for address in &node.addresses {
        let channel = secure_channel(address, &ca_certificate).map_err(io::Error::other)?;
        let mut client = NodesClient::new(channel);
        let probe = tokio::time::timeout(RESPONSE_TIMEOUT, client.join(JoinRequest::default()));
        if let Ok(Err(status)) = probe.await
            && (status.code() == Code::PermissionDenied || is_leader_unavailable(&status))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates the directory of the replicated store inside a state directory.
pub(crate) fn store_directory(directory: &Path) -> io::Result<PathBuf> {
    let state = directory.join(STORE_DIRECTORY);
    // The parent directory may be world-readable.
    runi_state::create_private_directory(&state)?;
    Ok(state)
}
