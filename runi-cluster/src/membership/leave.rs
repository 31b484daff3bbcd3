//! Removes the local node from its cluster. The node authenticates with mTLS, so no account is
//! needed.

use super::error::NodeError;
use super::local_node::{self, LocalNode, RESPONSE_TIMEOUT, STORE_DIRECTORY};
use super::node_key::{self, KeyProtection, NodeKey};
use crate::store::tls::NodeIdentity;
use runi_api::v1::LeaveRequest;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// Marks a node that was told to leave. Otherwise its empty directory would bootstrap a new
/// cluster.
const LEAVE_MARKER: &str = "leaving";
/// The content of the marker once the cluster has confirmed the removal.
const REMOVED: &str = "removed";
/// The file that each process locks while it uses the directory.
const LOCK: &str = "lock";
/// How long to retry while the cluster is unreachable.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Whether the node was told to leave after it last joined.
#[must_use]
pub fn is_leaving(directory: &Path) -> bool {
    directory.join(LEAVE_MARKER).exists()
}

/// Whether [`leave`] has removed the node from its cluster, so that its process must stop.
#[must_use]
pub fn has_left(directory: &Path) -> bool {
    std::fs::read_to_string(directory.join(LEAVE_MARKER)).is_ok_and(|state| state == REMOVED)
}

fn lock_file(directory: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(directory.join(LOCK))
}

/// Takes a shared lock that keeps [`leave`] from deleting the directory's files until it is
/// dropped.
///
/// # Errors
/// When the directory cannot be used.
pub fn lock_state_directory(directory: &Path) -> io::Result<File> {
    let file = lock_file(directory)?;
    file.lock_shared()?;
    Ok(file)
}

/// Drains the local node, removes it from the cluster, and deletes its keys and its replica.
/// Returns the node name. `waiting` is called whenever the number of remaining runs changes.
///
/// # Errors
/// When the cluster does not respond or needs this server, or when the directory cannot be used.
pub async fn leave(
    directory: &Path,
    protection: &KeyProtection,
    waiting: impl FnMut(u64),
) -> Result<String, NodeError> {
    let node =
        LocalNode::read(directory)?.ok_or_else(|| NodeError::NotJoined(directory.to_owned()))?;
    let (key, _) = NodeKey::read(directory, protection).await?;
    let identity = local_node::stored_identity(directory, &node, &key)?;
    File::create(directory.join(LEAVE_MARKER))?.sync_all()?;
    request_removal(&identity, directory, waiting).await?;

    // A removed server gets no more Raft messages, so the cluster may never tell its process.
    std::fs::write(directory.join(LEAVE_MARKER), REMOVED)?;
    let lock = lock_file(directory)?;
    tokio::task::block_in_place(|| lock.lock())?;
    delete_cluster_files(directory)?;
    Ok(node.name)
}

/// Sends leave requests to the servers in rotation until the node is removed.
async fn request_removal(
    identity: &NodeIdentity,
    directory: &Path,
    mut waiting: impl FnMut(u64),
) -> Result<(), NodeError> {
    let (mut last_response, mut reported_runs, mut failures) = (Instant::now(), 0, 0);
    loop {
        // The servers may change while the runs continue.
        let addresses = LocalNode::read(directory)?
            .map(|node| node.addresses)
            .unwrap_or_default();
        let response = match addresses.get(failures % addresses.len().max(1)) {
            Some(address) => send_leave(identity, address).await,
            None => Err(Status::unavailable("this node has no server addresses")),
        };

        match response {
            Ok(0) => return Ok(()),
            Ok(runs) => {
                last_response = Instant::now();
                if std::mem::replace(&mut reported_runs, runs) != runs {
                    waiting(runs);
                }
            }
            // The node was already removed. Only the leader returns this code.
            Err(status) if status.code() == Code::PermissionDenied => return Ok(()),
            Err(status) if status.code() == Code::FailedPrecondition => {
                std::fs::remove_file(directory.join(LEAVE_MARKER))?;
                return Err(NodeError::LeaveRejected(status));
            }
            Err(status) if last_response.elapsed() > LEAVE_TIMEOUT => {
                return Err(NodeError::LeaveTimedOut(status));
            }
            Err(_) => failures += 1,
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn send_leave(identity: &NodeIdentity, address: &str) -> Result<u64, Status> {
    let mut client = identity
        .agent_client(address)
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.leave(LeaveRequest {})).await;
    Ok(response
        .map_err(|_| Status::unavailable(format!("`{address}` did not respond")))??
        .into_inner()
        .runs)
}

/// Deletes the files that came from the cluster, and nothing else.
fn delete_cluster_files(directory: &Path) -> io::Result<()> {
    // Delete the node file first: without it, the remaining files are never used.
    for name in [
        local_node::FILE,
        node_key::FILE,
        local_node::KEYRING_FILE,
        local_node::CERTIFICATE_FILE,
        local_node::CA_FILE,
        STORE_DIRECTORY,
    ] {
        let path = directory.join(name);
        match if path.is_dir() {
            std::fs::remove_dir_all(path)
        } else {
            std::fs::remove_file(path)
        } {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Finishes an interrupted cleanup, before a node that has left joins again with new keys.
pub(crate) fn reset_after_leaving(directory: &Path) -> io::Result<()> {
    if has_left(directory) {
        delete_cluster_files(directory)?;
        // A retry of the join needs the same new keys.
        std::fs::write(directory.join(LEAVE_MARKER), "")?;
    }
    Ok(())
}

/// Lets a node that has left start again, after another cluster has accepted it.
pub(crate) fn clear_marker(directory: &Path) -> io::Result<()> {
    if is_leaving(directory) {
        std::fs::remove_file(directory.join(LEAVE_MARKER))?;
    }
    Ok(())
}

/// Locks the directory of a node that must not be running. `None` if a process uses it.
pub(crate) fn lock_stopped(directory: &Path) -> io::Result<Option<File>> {
    let file = lock_file(directory)?;
    Ok(file.try_lock().is_ok().then_some(file))
}
