//! Parses SQL, binds its parameters, and writes it in the form that DataFusion reads correctly.

pub(super) mod binding;
pub(super) mod cast_names;
pub(super) mod common_columns;
pub(super) mod corrections;
pub(super) mod dialect;
pub(super) mod misread;
pub(super) mod named_windows;
pub(super) mod nesting;
pub(super) mod outer_columns;
mod plugin_steps;
pub(super) mod repeated_names;
pub(super) mod standard_forms;
pub(super) mod text;
