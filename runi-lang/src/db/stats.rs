//! Counts how often queries run. Tests use them to show that an edit re-runs only what it must.

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueryCounts {
    /// Files that were parsed and lowered.
    pub parsed: usize,
    /// Summaries that were computed.
    pub summarised: usize,
    /// Files that were checked.
    pub checked: usize,
}

impl QueryCounts {
    /// The difference to `earlier`.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            parsed: self.parsed - earlier.parsed,
            summarised: self.summarised - earlier.summarised,
            checked: self.checked - earlier.checked,
        }
    }
}
