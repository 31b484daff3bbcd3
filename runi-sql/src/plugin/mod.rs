//! Calls plugin functions and steps from SQL. `runi-plugin` runs their code.

mod calls;
pub(crate) mod function;

pub use calls::PluginCalls;
