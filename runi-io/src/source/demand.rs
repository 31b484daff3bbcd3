//! The part of a source that a scenario uses.

use super::ColumnComparison;
use std::collections::BTreeSet;

/// The rows and columns that can affect the outputs of a scenario, apart from the contract of the
/// source itself.
///
/// Unlike [`SourceSpec::needed`](super::SourceSpec::needed), it must not change the quarantine. So a
/// connector may skip only what it can prove to satisfy the contract.
#[derive(Debug, Clone, Default)]
pub struct SourceDemand {
    /// The fields that no step or output reads. The connector may return nulls for them.
    pub unused_fields: BTreeSet<String>,
    /// Whether a later stage can quarantine a row, and then needs all of its original values.
    pub needs_whole_records: bool,
    /// Predicates that every row that affects an output satisfies.
    pub predicates: Vec<ColumnComparison>,
}
