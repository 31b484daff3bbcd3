//! Errors from starting, joining, leaving and restoring a node.

use super::node_key::NodeKeyError;
use crate::auth::encryption::InvalidRecipient;
use crate::store::BarnError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why the local node cannot start, join, leave or be restored.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The listen address is taken or cannot be bound.
    #[error("cannot listen on `{address}`: {source}; use `--listen` to choose another address")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },

    /// A loopback address was advertised to servers on other hosts.
    #[error("other nodes cannot reach `{0}`; use `--listen 0.0.0.0:7411 --address HOST`")]
    UnreachableAddress(String),

    #[error("the node in `{}` has left its cluster; use `--join TOKEN` to join one, or an empty \
         directory to bootstrap a new one", .0.display())]
    HasLeft(PathBuf),

    #[error("`{}` already belongs to a cluster; use `runi cluster leave` first, or another `--state`", .0.display())]
    AlreadyJoined(PathBuf),

    #[error("`{}` does not belong to a cluster; use `--state` to choose another directory", .0.display())]
    NotJoined(PathBuf),

    #[error(
        "the restore into `{}` did not finish; repeat `runi cluster restore`, or delete the directory",
        .0.display()
    )]
    UnfinishedRestore(PathBuf),

    #[error("this node has not joined a cluster yet; use `--join TOKEN`")]
    JoinTokenRequired,

    #[error("this node is an agent; use `runi cluster agent`")]
    NotAServer,

    #[error("this node is a server; use `runi up`")]
    NotAnAgent,

    /// Files are missing or corrupt. A server that forgot votes or log entries would break Raft's
    /// safety guarantees, so it must not start.
    #[error(
        "`{}` cannot be used: {reason}; if other servers are running, use `runi cluster remove`, \
         and join again with an empty directory; otherwise restore a backup",
        directory.display()
    )]
    CorruptState { directory: PathBuf, reason: String },

    /// A server rejected the join token itself. Holds its response.
    #[error("cannot join the cluster: {0}")]
    JoinDenied(String),

    /// A server rejected the request for another reason. Holds its response.
    #[error("cannot join the cluster: {0}")]
    JoinFailed(String),

    /// No server of the join token could process the request. Holds the last error.
    #[error("cannot join the cluster: {0}")]
    JoinUnanswered(String),

    /// The cluster would lose its quorum without this server.
    #[error("cannot leave the cluster: {}", .0.message())]
    LeaveRejected(tonic::Status),

    #[error("cannot leave the cluster: {}; try again when `runi cluster status` shows that it is \
         healthy", .0.message())]
    LeaveTimedOut(tonic::Status),

    #[error(transparent)]
    Key(#[from] NodeKeyError),

    /// The files of `--tls-cert` and `--tls-key` cannot be used.
    #[error("cannot use the certificate `{}`: {source}", path.display())]
    Certificate { path: PathBuf, source: io::Error },

    #[error("`--backup-recipient`: {0}")]
    BackupRecipient(#[from] InvalidRecipient),

    /// The backup or the target directory cannot be used.
    #[error(transparent)]
    Restore(io::Error),

    /// The leader rejected a request from this node.
    #[error("{}", .0.message())]
    Rejected(#[from] tonic::Status),

    #[error(transparent)]
    Store(#[from] BarnError),
}

impl NodeError {
    /// The error code for `runi explain`, if there is one.
    #[must_use]
    pub fn code(&self) -> Option<&'static str> {
        match self {
            Self::Store(error) => error.code(),
            _ => None,
        }
    }
}

impl From<io::Error> for NodeError {
    fn from(error: io::Error) -> Self {
        Self::Store(error.into())
    }
}
