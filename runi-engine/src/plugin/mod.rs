//! Exchanges rows with plugins. `runi-plugin` runs their code.
//!
//! ```text
//! rows        Arrow IPC for a plugin, and the checks of what it returns
//! calls       the plugins of one run, and their first failure
//! function    functions and steps, as functions of DataFusion
//! source      rows from a plugin as a source, and formats that are read
//! connector   connectors, which read pages and get batches
//! ```
//!
//! `sink/plugin.rs` writes formats, and `sql/parser/plugin_steps.rs` turns the use of a step into a call.

mod calls;
mod connector;
pub(crate) mod function;
pub(crate) mod rows;
pub(crate) mod source;

pub(crate) use calls::PluginCalls;
pub use connector::Plugins;

use runi_model::ir::PluginType;

/// The options of a source or a sink, and those that Runi adds.
pub(crate) fn options(
    used: &PluginType,
    more: impl IntoIterator<Item = (String, String)>,
) -> Vec<(String, String)> {
    used.options.clone().into_iter().chain(more).collect()
}
