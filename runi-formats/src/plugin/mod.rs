//! File formats that plugins implement, and the rows that Runi exchanges with a plugin.

pub(crate) mod read;
pub mod rows;
pub(crate) mod write;

pub use read::{PluginPages, check_reads, plugin_options};
