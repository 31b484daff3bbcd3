//! Errors from starting, joining, leaving and restoring a node.

use crate::store::BarnError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why the local node cannot start, join, leave or be restored.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The listen address is taken or cannot be bound.
    #[error("cannot listen at `{address}`: {source}; `--listen` names another address")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },

    /// A loopback address was advertised to servers on other hosts.
    #[error("other nodes cannot reach `{0}`; use `--listen 0.0.0.0:7411 --address HOST`")]
    UnreachableAddress(String),

    #[error("the node with `{}` has left its cluster; `--join TOKEN` joins one again, and an \
         empty directory bootstraps a new one", .0.display())]
    HasLeft(PathBuf),

    #[error("`{}` belongs to a cluster already; use `runi cluster leave` first, or another \
         `--state`", .0.display())]
    AlreadyJoined(PathBuf),

    #[error("`{}` belongs to no cluster; `--state` names another directory", .0.display())]
    NotJoined(PathBuf),

    #[error("this node has not joined a cluster yet; use `--join TOKEN`")]
    JoinTokenRequired,

    #[error("this node only runs scenarios; use `runi cluster agent`")]
    NotAServer,

    #[error("this node stores the state of the cluster; use `runi up`")]
    NotAnAgent,

    /// Files are missing or corrupt. A server that forgot votes or log entries would break Raft's
    /// safety guarantees, so it must not start.
    #[error(
        "`{}` cannot be used: {reason}; if other servers are there, use `runi cluster remove`, \
         and join again with an empty directory; otherwise restore a backup",
        directory.display()
    )]
    CorruptState { directory: PathBuf, reason: String },

    /// No server accepted the join token. Holds the last response.
    #[error("cannot join the cluster: {0}")]
    JoinFailed(String),

    /// The cluster would lose its quorum without this server.
    #[error("cannot leave the cluster: {}", .0.message())]
    LeaveRejected(tonic::Status),

    #[error("cannot leave the cluster: {}; try again when `runi cluster status` shows that it \
         works", .0.message())]
    LeaveTimedOut(tonic::Status),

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
