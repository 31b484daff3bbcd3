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
    /// A dataset with at most this ID already existed during that load. IDs begin with their time.
    #[serde(rename = "commit")]
    horizon: Uuid,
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

    /// Records the load with the ID `commit`, which follows the `previous` one.
    pub(super) fn record(&self, commit: Uuid, previous: Option<&StepRecord>) -> StepRecord {
        let ids = self.ids.keys().chain(self.ids.values().flatten());
        let datasets: BTreeSet<Uuid> = ids.copied().collect();

        // As in a Lamport clock, the horizon never moves back, and it passes each step that the
        // writer stops using, even if that step's node has a clock that is ahead of this one.
        let horizon = previous.map_or(commit, |previous| {
            let dropped = previous.datasets.difference(&datasets).copied();
            dropped.fold(commit.max(previous.horizon), Ord::max)
        });
        StepRecord { horizon, datasets }
    }

    /// Whether one of the datasets already existed during the `latest` load, which has not used it.
    pub(super) fn were_bypassed_by(&self, latest: &StepRecord) -> bool {
        let is_unused = |id: &Uuid| !latest.datasets.contains(id);
        let was_bypassed = |id: &Uuid| is_unused(id) && *id <= latest.horizon;

        // A step that was in use has itself checked the steps before it.
        self.ids
            .iter()
            .filter(|(id, _)| is_unused(id))
            .any(|(id, earlier)| was_bypassed(id) || earlier.iter().any(was_bypassed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ID of a commit on a node whose clock shows `time`.
    fn at(time: u128) -> Uuid {
        Uuid::from_u128(time)
    }

    fn step(id: Uuid) -> StepDatasets {
        StepDatasets {
            ids: BTreeMap::from([(id, BTreeSet::new())]),
        }
    }

    #[test]
    fn a_bypass_is_detected_if_the_clock_of_the_step_is_ahead() {
        let (ahead, no_step) = (step(at(100)), StepDatasets::default());
        let through_step = ahead.record(at(1), None);
        assert!(!ahead.were_bypassed_by(&through_step));

        let direct = no_step.record(at(2), Some(&through_step));
        assert!(ahead.were_bypassed_by(&direct));

        let direct_again = no_step.record(at(3), Some(&direct));
        assert!(ahead.were_bypassed_by(&direct_again));
        assert!(!step(at(101)).were_bypassed_by(&direct_again));
    }
}
