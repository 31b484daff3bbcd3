//! The materialized steps from which a writer loads incrementally.
//!
//! Such a step keeps rows that it does not compare with its source again, which may be archived.
//! That is only safe while each load of the sinks passes through the step. Once one has bypassed it,
//! the sinks may have corrections that the step lacks, and its dataset must not be read again.

use super::DatasetState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The materialized steps that a run reads.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StepDatasets {
    /// The [`DatasetState::id`] of each, with those of the steps before it.
    ids: BTreeMap<Uuid, BTreeSet<Uuid>>,
}

/// The materialized steps through which the latest load of a writer has passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StepRecord {
    commit: Uuid,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    datasets: BTreeSet<Uuid>,
}

impl StepDatasets {
    /// Adds the dataset of a step.
    pub fn add(&mut self, state: &DatasetState) {
        let records = state.writers.values().filter_map(|it| it.steps.as_ref());
        let earlier = records.flat_map(|record| &record.datasets);
        self.ids.insert(state.id, earlier.copied().collect());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(super) fn record(&self, commit: Uuid) -> StepRecord {
        let ids = self.ids.keys().chain(self.ids.values().flatten());

        StepRecord {
            commit,
            datasets: ids.copied().collect(),
        }
    }

    /// Whether one of the datasets already existed during the `latest` load, which has not used it.
    pub(super) fn were_bypassed_by(&self, latest: &StepRecord) -> bool {
        let is_unused = |id: &Uuid| !latest.datasets.contains(id);
        // The ID of a dataset is that of its first commit, which begins with its time.
        let was_bypassed = |id: &Uuid| is_unused(id) && *id < latest.commit;

        // A step that was in use has itself checked the steps before it.
        self.ids
            .iter()
            .filter(|(id, _)| is_unused(id))
            .any(|(id, earlier)| was_bypassed(id) || earlier.iter().any(was_bypassed))
    }
}
