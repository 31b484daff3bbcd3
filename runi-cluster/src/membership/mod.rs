//! Cluster membership: the node registry, join tokens, leaving, and backup and restore.

pub(crate) mod backup;
pub(crate) mod error;
pub(crate) mod leave;
pub(crate) mod local_node;
pub(crate) mod registry;
pub(crate) mod removal;
