//! The part of a source that a scenario uses.

use super::ColumnComparison;
use std::collections::BTreeSet;

/// Everything that a scenario pushes down into a source.
///
/// Within the [scope](Self::scope), a connector may skip only the rows and columns that it can prove
/// to satisfy the contract, because the quarantine must not change.
#[derive(Debug, Clone, Default)]
pub struct SourceDemand {
    /// Predicates for the rows that the run is about, such as those of its interval. A connector may
    /// skip other rows unchecked, as long as this does not change which rows are duplicates.
    pub scope: Vec<ColumnComparison>,
    /// Whether a connector has to read the rows that its statistics place outside of the scope, in
    /// case these are wrong.
    pub verifies_statistics: bool,
    /// The fields that no step or output reads. The connector may return nulls for them.
    pub unused_fields: BTreeSet<String>,
    /// Whether a later stage can quarantine a row, and then needs all of its original values.
    pub needs_whole_records: bool,
    /// Further predicates that every row that affects an output satisfies.
    pub predicates: Vec<ColumnComparison>,
}

impl SourceDemand {
    /// All rows and columns within `scope`.
    pub fn within(scope: impl IntoIterator<Item = ColumnComparison>) -> Self {
        Self {
            scope: scope.into_iter().collect(),
            ..Self::default()
        }
    }
}
