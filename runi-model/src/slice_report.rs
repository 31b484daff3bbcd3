//! The JSON reports that a slice prints for its agent.

use crate::record::{RunRecord, StreamRecord};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Begins each line with a [`RunProgress`](crate::record::RunProgress), which a batch run prints
/// before its report.
pub const PROGRESS_PREFIX: &str = "progress ";

/// What `runi job` prints.
#[derive(Default, Serialize, Deserialize)]
pub struct JobReport {
    /// What the command would have printed without a cluster.
    pub stdout: String,
    pub stderr: String,
    pub exit_code: u8,
    /// The text of the file that it would have written.
    pub exported: Option<String>,
    /// A summary for the audit log, without row values.
    pub outcome: String,
    /// The runs of a replay.
    pub runs: Vec<RunRecord>,
}

/// What `runi job --inspect` prints as `inspection`, next to the `loaded_intervals`.
#[derive(Serialize, Deserialize)]
pub struct InspectionReport {
    /// Whether an output of a scenario without intervals does not exist.
    pub is_missing: bool,
    /// Which output another tool has modified, as a clause.
    pub modification: Option<String>,
}

/// The progress of a stream, printed as one JSON line per change. Each line supersedes the previous
/// one.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct StreamReport {
    /// The aggregate of all batches so far, if any. This field and the next have the same form as
    /// in a batch run's output.
    pub runs: Vec<RunRecord>,
    pub quarantined: Vec<Value>,
    /// The stream's state. `None` until it starts consuming its sources.
    pub stream: Option<StreamRecord>,
    /// Whether the lag has been zero at least once.
    pub caught_up: bool,
}
