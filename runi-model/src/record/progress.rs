//! Snapshots of a run that has not ended.

use super::{RunRecord, StageRecord};
use serde::{Deserialize, Serialize};

/// The period from the start of a stage's first work to the end of its last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageSpan {
    /// A [`StageRecord::name`].
    pub stage: String,
    /// Since the start of the run.
    pub start_ms: u64,
    pub duration_ms: u64,
}

/// The counters of an active run. They are for display only: rows that are in flight make the
/// counts of a stage differ from its input, and none of the rows is committed yet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunProgress {
    pub elapsed_ms: u64,
    /// The records that all sources have read, also on executors.
    pub rows_read: u64,
    pub bytes_read: u64,
    /// The size of all sources. 0 if it is unknown.
    pub bytes_total: u64,
    /// The completed and the submitted tasks of a distributed run.
    pub tasks: Option<(u64, u64)>,
    pub stages: Vec<StageRecord>,
    pub timeline: Vec<StageSpan>,
}

impl RunProgress {
    /// The progress of a stream, from the running total of its batches.
    #[must_use]
    pub fn of_stream(total: RunRecord) -> Self {
        let sum = |numbers: &mut dyn Iterator<Item = u64>| numbers.fold(0, u64::saturating_add);
        let sources = total.stages.iter();
        let sources = sources.filter(|stage| stage.kind == super::StageKind::Source);

        Self {
            elapsed_ms: total.duration_ms,
            rows_read: sum(&mut sources.map(|stage| stage.rows_in)),
            bytes_read: sum(&mut total.inputs.iter().map(|input| input.bytes)),
            stages: total.stages,
            ..Self::default()
        }
    }
}
