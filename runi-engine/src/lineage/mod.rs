//! Follows the values of source columns through the steps of a scenario.
//!
//! - `flow` traces each column, with the help of `joins`. An erasure uses it to find identifiers.
//! - `schemes` finds the keys and masks of the hashes that a run copies from its sources.

mod flow;
mod joins;
mod schemes;

pub(crate) use flow::{ColumnId, ValueFlow, ValueFlows, quarantined_columns, trace};
pub use schemes::ColumnSchemes;
pub(crate) use schemes::InheritedSchemes;
