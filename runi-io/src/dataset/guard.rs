//! The guard that every delete passes: a run may delete only what its write mode gives it.

use super::{DatasetSpec, LoadId, LoadSeries, Resolution, StateConflict};
use runi_model::record::RowChanges;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The options of a sink that relax the guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletePolicy {
    /// Whether a run may remove every row: `allow_empty=true`.
    pub allows_empty: bool,
    /// Whether an interval may replace rows of other intervals or writers: `allow_overlap=true`.
    pub allows_overlap: bool,
    /// Whether an interval keeps its rows after a possible purge even with `allows_empty`. The
    /// readers of a materialized step could not tell the purge from a correction.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protects_intervals: bool,
}

impl DeletePolicy {
    /// For a quarantine or a single file, which is often empty on purpose.
    pub const UNRESTRICTED: Self = Self {
        allows_empty: true,
        allows_overlap: true,
        protects_intervals: false,
    };
}

/// What a commit does to its target, as measured by the connector before the commit decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetChanges {
    pub rows: RowChanges,
    /// Whether the target had rows, and has none afterwards.
    pub is_emptied: bool,
    /// The loads that lose rows. Only needed if [`DatasetSpec::tags_interval_rows`].
    pub replaced_loads: BTreeSet<LoadId>,
    /// The series of the interval IDs in a table before the commit. Only needed if
    /// [`StateUpdate::needs_series`](super::StateUpdate::needs_series).
    pub series: BTreeSet<LoadSeries>,
    /// A table whose rows a foreign key would delete or change as well.
    pub cascades_to: Option<String>,
    /// See [`DatasetState::witness`](super::DatasetState::witness).
    pub witness: Option<Arc<str>>,
}

impl TargetChanges {
    /// `has_same_code` is whether the writer's previous load had the code of this one, including
    /// that of its upstream scenarios.
    pub(super) fn check(
        &self,
        spec: &DatasetSpec,
        has_same_code: bool,
        is_all_quarantined: bool,
    ) -> Result<(), StateConflict> {
        if let Some(table) = &self.cascades_to {
            return Err(StateConflict::Cascade {
                table: table.clone(),
            });
        }

        // This also protects a single file and a table with retractions, which may otherwise be emptied.
        // A full refresh consents to replacing the rows, not to losing them to a broken input.
        if self.is_emptied && is_all_quarantined {
            return Err(StateConflict::AllQuarantined);
        }
        if spec.resolution == Resolution::FullRefresh {
            return Ok(());
        }

        // The source has named each key that is retracted. But after an edit, a wrong filter may have
        // dropped them all, and an interval also deletes its own rows if its source is empty.
        let is_retracted = spec.mode.delete().is_some()
            && spec.mode.is_incremental()
            && !spec.tags_interval_rows()
            && has_same_code;
        let is_requested =
            spec.deletes.allows_empty || spec.mode.requested_delete().is_some() || is_retracted;
        if self.is_emptied && !is_requested {
            return Err(StateConflict::WouldEmpty {
                rows: self.rows.deleted,
            });
        }

        let has_overlap = self.replaced_loads.iter().any(|load| *load != spec.load);
        if has_overlap && spec.tags_interval_rows() && !spec.deletes.allows_overlap {
            return Err(StateConflict::IntervalsOverlap);
        }

        Ok(())
    }
}
