//! Follows the values of source columns through the steps of a scenario.
//!
//! - `flow` traces each column, with the help of `joins`. An erasure uses it to find identifiers.
//! - `origins` finds the external fields behind each output column, which a run records in its state.
//! - `schemes` finds the keys and masks of the hashes that a run copies from its sources.

mod flow;
mod joins;
mod origins;
mod schemes;

pub(crate) use flow::{
    ColumnId, RunFlows, SourceColumns, ValueFlow, ValueFlows, quarantined_columns, trace,
};
pub(crate) use origins::{ColumnOrigins, Derivation, Origin, SinkOrigins, is_personal};
pub use schemes::ColumnSchemes;
pub(crate) use schemes::InheritedSchemes;
