//! Cluster membership: the node registry, join tokens, leaving, key rotation, and backup and restore.

pub(crate) mod backup;
pub(crate) mod error;
pub(crate) mod leave;
pub(crate) mod local_node;
pub(crate) mod node_key;
pub(crate) mod registry;
pub(crate) mod removal;
pub(crate) mod restore;
pub(crate) mod rotation;
