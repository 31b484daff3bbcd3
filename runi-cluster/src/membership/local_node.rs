//! The state directory of the local node, and the client side of joining a cluster.
//!
//! A joining node receives a certificate; a server also receives the CA key and the root key. Both
//! are stored in the state directory, so the join token is needed only once.

use super::error::NodeError;
use super::leave::is_leaving;
use crate::store::format::{self, FORMAT};
use crate::store::tls::{CertificateAuthority, NodeIdentity};
use runi_api::v1::nodes_client::NodesClient;
use runi_api::v1::{Certificate, JoinRequest, JoinResponse, ServerKeys};
use runi_api::{JoinToken, is_leader_unavailable, secure_channel};
use runi_http::RetryPolicy;
use runi_model::document::DocumentVersion;
use runi_state::create_private_file;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::{Code, Status};
use uuid::Uuid;

/// The subdirectory that holds a server's replica.
pub(crate) const STORE_DIRECTORY: &str = "barn";

/// Retries a join while the servers elect a leader. Each attempt tries every server.
const JOIN_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1)).max_attempts(5);
/// How long a server may take to respond.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The file that stores the [`LocalNode`].
pub(crate) const FILE: &str = "node.json";
/// The certificate and private key of an agent-only node.
pub(crate) const AGENT_FILE: &str = "node.pem";
/// The file that holds the join nonce until the join completes.
const ATTEMPT_FILE: &str = "joining";

/// The persistent identity of the local node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LocalNode {
    /// The format version of all files in the state directory.
    #[serde(default)]
    pub version: DocumentVersion<FORMAT>,
    pub name: String,
    /// Distinguishes this node from earlier nodes with the same name.
    pub serial: String,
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
            serial: Uuid::new_v4().to_string(),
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
) -> Result<LocalNode, NodeError> {
    let request = JoinRequest {
        secret: join_token.secret.clone(),
        name: name.to_owned(),
        server: as_server,
        attempt: join_nonce(directory)?,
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
                        return Ok(accept(response.into_inner(), join_token, directory, name)?);
                    }
                    Ok(Err(status)) => status,
                    Err(_) => Status::unavailable("the request timed out"),
                };

            reason = format!("`{address}`: {}", status.message());
            // The other servers would return the same error.
            if !matches!(status.code(), Code::Unavailable | Code::Unknown) {
                return Err(NodeError::JoinFailed(reason));
            }
            is_electing = is_leader_unavailable(&status);
        }

        let Some(delay) = backoff.next().filter(|_| is_electing) else {
            return Err(NodeError::JoinFailed(reason));
        };
        tokio::time::sleep(delay).await;
    }
}

/// A nonce that makes joining idempotent. The join token and the name cannot identify a retry,
/// because other agents know both.
fn join_nonce(directory: &Path) -> io::Result<String> {
    let path = directory.join(ATTEMPT_FILE);
    if !path.exists() {
        std::fs::create_dir_all(directory)?;
        create_private_file(directory, &path, Uuid::new_v4().to_string().as_bytes())?;
    }
    std::fs::read_to_string(path)
}

fn accept(
    response: JoinResponse,
    join_token: &JoinToken,
    directory: &Path,
    name: &str,
) -> io::Result<LocalNode> {
    let JoinResponse {
        certificate,
        key,
        addresses,
        server,
        serial,
    } = response;

    crate::membership::leave::reset_after_leaving(directory)?;
    let write =
        |file: &str, bytes: &[u8]| create_private_file(directory, &directory.join(file), bytes);
    match &server {
        Some(ServerKeys {
            ca_key,
            secrets_key,
            ..
        }) => {
            CertificateAuthority {
                certificate: join_token.ca_certificate.clone(),
                key: ca_key.clone(),
            }
            .write(directory)?;
            write(crate::auth::vault::FILE, secrets_key)?;
        }
        None => {
            runi_state::write_file(
                &directory.join("ca.pem"),
                join_token.ca_certificate.as_bytes(),
            )?;
            store_certificate(directory, &Certificate { certificate, key })?;
        }
    }

    let raft_id = server.map(|server| server.id);
    let node = LocalNode {
        version: DocumentVersion,
        name: name.to_owned(),
        serial,
        raft_id,
        addresses,
        is_bootstrap_node: false,
        has_started: false,
    };
    node.write(directory)?;

    // A leftover nonce is harmless.
    let _ = std::fs::remove_file(directory.join(ATTEMPT_FILE));
    Ok(node)
}

/// Atomically replaces the certificate of an agent-only node.
///
/// # Errors
/// When the directory cannot be written.
pub fn store_certificate(directory: &Path, certificate: &Certificate) -> io::Result<()> {
    // The key and the certificate share one file, so that they are replaced together.
    let path = directory.join(AGENT_FILE);
    let text = format!("{}{}", certificate.certificate, certificate.key);
    let temporary = directory.join("node.new");
    let _ = std::fs::remove_file(&temporary);
    create_private_file(directory, &temporary, text.as_bytes())?;
    std::fs::rename(&temporary, &path)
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

/// Loads the mTLS identity of an agent-only node.
pub(crate) fn agent_identity(directory: &Path, node: &LocalNode) -> io::Result<NodeIdentity> {
    let read = |file: &str| std::fs::read_to_string(directory.join(file));
    let own = read(AGENT_FILE)?;
    // PEM parsers skip other sections, so the same text serves as certificate and key.
    Ok(NodeIdentity::new(
        &node.name,
        &read("ca.pem")?,
        own.clone(),
        own,
    ))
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
) -> Result<(), NodeError> {
    if LocalNode::read(directory)?.is_some()
        || (directory.join(STORE_DIRECTORY).exists() && !is_leaving(directory))
    {
        return Err(NodeError::AlreadyJoined(directory.to_owned()));
    }
    request_join(join_token, directory, name, as_server, None)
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
) -> Result<(NodeIdentity, Vec<String>), NodeError> {
    let node = match (LocalNode::read(directory)?, join_token) {
        // All servers may have new addresses.
        (Some(node), Some(join_token)) => LocalNode {
            addresses: join_token.addresses.clone(),
            ..node
        },
        (Some(node), None) => node,
        (None, Some(join_token)) => request_join(join_token, directory, name, false, None).await?,
        (None, None) => {
            return Err(NodeError::JoinTokenRequired);
        }
    };
    if node.raft_id.is_some() {
        return Err(NodeError::NotAnAgent);
    }
    Ok((agent_identity(directory, &node)?, node.addresses))
}

/// Creates the directory of the replicated store inside a state directory.
pub(crate) fn store_directory(directory: &Path) -> io::Result<PathBuf> {
    let state = directory.join(STORE_DIRECTORY);
    // The parent directory may be world-readable.
    runi_state::create_private_directory(&state)?;
    Ok(state)
}
