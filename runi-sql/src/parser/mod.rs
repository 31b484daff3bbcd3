//! Parses SQL, binds its parameters, and writes it in the form that DataFusion reads correctly.

mod binding;
pub(crate) mod cast_names;
mod common_columns;
pub(crate) mod corrections;
pub(crate) mod dialect;
mod misread;
mod named_windows;
pub(crate) mod nesting;
pub(crate) mod outer_columns;
mod plugin_steps;
pub(crate) mod repeated_names;
pub(crate) mod sort_keys;
mod standard_forms;
pub(crate) mod text;
