//! Building blocks that several connectors use.

pub(crate) mod assembly;
pub(crate) mod confined;
pub(crate) mod connections;
pub(crate) mod data_files;
pub(crate) mod horizon;
pub(crate) mod narrow_read;
pub(crate) mod new_keys;
pub(crate) mod partition;
pub(crate) mod partitioned;
pub(crate) mod parts;
pub(crate) mod staged;
pub(crate) mod staging;
pub(crate) mod state_file;
pub(crate) mod table_load;
pub(crate) mod tls;
pub(crate) mod transaction;
pub(crate) mod versions;

/// Whether a destructive operation is performed, or only reports what it would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeMode {
    Preview,
    Apply,
}
