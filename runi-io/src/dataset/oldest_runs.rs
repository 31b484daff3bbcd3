//! The age of the rows in an environment's outputs.
//!
//! An erasure only changes the outputs of one environment. Rows that another one has read before it
//! survive there in copies and incremental tables, however recently those were written.

use super::DatasetState;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// How old some rows are, compared with erasures.
///
/// The default is an unknown age, which precedes every erasure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowAge {
    /// When the oldest run started that the rows derive from.
    started_at: Option<DateTime<Utc>>,
    /// The datasets of other environments that the runs have read, by their IDs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reads: BTreeMap<Uuid, FirstRead>,
}

/// The first read of another environment's dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FirstRead {
    /// Whose output it is. `None` if no sink of the workspace has exactly its path.
    environment: Option<String>,
    /// Its [`DatasetState::erased_at`] at that time, which orders the read and an erasure without
    /// comparing two clocks.
    erased_at: Option<DateTime<Utc>>,
}

impl RowAge {
    /// The age of the rows of a run.
    #[must_use]
    pub fn of_run(started_at: DateTime<Utc>) -> Self {
        Self {
            started_at: Some(started_at),
            reads: BTreeMap::new(),
        }
    }

    /// The age of rows that are about to be read from a `dataset`, which may be an output of another
    /// `environment`.
    #[must_use]
    pub fn of_read(dataset: &DatasetState, environment: Option<&str>) -> Self {
        let read = FirstRead {
            environment: environment.map(str::to_owned),
            erased_at: dataset.erased_at,
        };
        Self {
            started_at: Some(Utc::now()),
            reads: BTreeMap::from([(dataset.id, read)]),
        }
    }

    /// The time of the last of the `erasures` whose rows these may include.
    #[must_use]
    pub fn missed_erasure(&self, erasures: &KnownErasures) -> Option<DateTime<Utc>> {
        let times = erasures.datasets.values().chain([&erasures.logged]);
        let after_run = times.copied().filter(|at| *at >= self.started_at);
        let after_read = self.reads.iter().filter_map(|(dataset, read)| {
            let erased_at = *erasures.datasets.get(dataset)?;
            (erased_at > read.erased_at).then_some(erased_at)
        });
        after_run.chain(after_read).max().flatten()
    }

    /// The environments of the datasets that were read, but whose erasures are not known.
    pub fn unchecked_environments<'a>(
        &'a self,
        erasures: &'a KnownErasures,
    ) -> impl Iterator<Item = &'a str> {
        self.reads
            .iter()
            .filter(|(dataset, _)| !erasures.datasets.contains_key(dataset))
            .filter_map(|(_, read)| read.environment.as_deref())
    }

    /// Keeps the older of each pair of times. `None` is the oldest.
    fn merge(&mut self, other: &Self) {
        self.started_at = self.started_at.min(other.started_at);
        for (dataset, read) in &other.reads {
            let first = self.reads.entry(*dataset).or_insert_with(|| read.clone());
            first.erased_at = first.erased_at.min(read.erased_at);
            first.environment = first.environment.take().or(read.environment.clone());
        }
    }
}

/// The last erasures that can be found. Each time is from the clock of the machine that ran it.
#[derive(Debug, Clone, Default)]
pub struct KnownErasures {
    /// The last entry of this machine's erasure log.
    pub logged: Option<DateTime<Utc>>,
    /// The [`DatasetState::erased_at`] of each dataset, by its ID.
    pub datasets: BTreeMap<Uuid, Option<DateTime<Utc>>>,
}

/// The age of some rows in each environment with its own `outputs` that they have passed through.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldestRuns(BTreeMap<String, RowAge>);

impl OldestRuns {
    /// Stands for the environments without `outputs`, which share the declared locations.
    pub const DECLARED: &str = "(declared)";

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that some rows have this `age` in `environment`.
    pub fn add(&mut self, environment: &str, age: &RowAge) {
        self.0
            .entry(environment.to_owned())
            .and_modify(|oldest| oldest.merge(age))
            .or_insert_with(|| age.clone());
    }

    /// Records that some rows in `environment` have an unknown age, and so may predate any erasure.
    pub fn add_unknown(&mut self, environment: &str) {
        self.add(environment, &RowAge::default());
    }

    /// The runs of rows that are stored in `environment`. If none of them is from there, the age of
    /// the rows is unknown.
    #[must_use]
    pub fn stored_in(mut self, environment: &str) -> Self {
        self.0.entry(environment.to_owned()).or_default();
        self
    }

    /// Records that some rows derive from `other` rows.
    pub fn merge(&mut self, other: &Self) {
        for (environment, age) in other.iter() {
            self.add(environment, age);
        }
    }

    /// Each environment with the age of its oldest rows.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &RowAge)> {
        self.0.iter().map(|(name, age)| (name.as_str(), age))
    }
}
