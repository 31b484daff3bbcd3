//! Parses SQL, binds its parameters, and writes it in the form that DataFusion reads correctly.

mod binding;
mod calls;
pub(crate) mod cast_names;
mod chaining;
mod common_columns;
pub(crate) mod corrections;
mod date_formats;
mod date_parts;
pub(crate) mod dialect;
mod formats;
mod keywords;
mod lambdas;
mod lists;
mod macros;
mod misread;
mod named_windows;
pub(crate) mod nesting;
mod operators;
pub(crate) mod outer_columns;
mod plugin_steps;
pub(crate) mod repeated_names;
pub(crate) mod resolve;
mod row_comparisons;
pub(crate) mod sort_keys;
mod standard_forms;
mod template;
pub(crate) mod text;
