//! The age of the rows in an environment's outputs.
//!
//! An erasure only changes the outputs of one environment. Rows that another one has read before it survive there in
//! copies and incremental tables, however recently those were written.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Precedes every erasure.
const UNKNOWN_START: &str = "1970-01-01T00:00:00Z";

/// For each environment with its own `outputs` that rows have passed through, when the oldest run
/// started that they derive from there. Times are in RFC 3339, UTC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldestRuns(BTreeMap<String, String>);

impl OldestRuns {
    /// Stands for the environments without `outputs`, which share the declared locations.
    pub const DECLARED: &str = "(declared)";

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that some rows derive from a run in `environment`.
    pub fn add(&mut self, environment: &str, started_at: &str) {
        let oldest = self.0.get(environment);
        if oldest.is_none_or(|oldest| started_at < oldest.as_str()) {
            self.0.insert(environment.to_owned(), started_at.to_owned());
        }
    }

    /// Records that some rows in `environment` have an unknown age, and so may predate any erasure.
    pub fn add_unknown(&mut self, environment: &str) {
        self.add(environment, UNKNOWN_START);
    }

    /// The runs of rows that are stored in `environment`. If none of them is from there, the age of
    /// the rows is unknown.
    #[must_use]
    pub fn stored_in(mut self, environment: &str) -> Self {
        if !self.0.contains_key(environment) {
            self.add_unknown(environment);
        }
        self
    }

    /// Records that some rows derive from `other` rows.
    pub fn merge(&mut self, other: &Self) {
        for (environment, started_at) in other.iter() {
            self.add(environment, started_at);
        }
    }

    /// Each environment with the start of its oldest run.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, at)| (name.as_str(), at.as_str()))
    }
}
