//! The JSON reports that a slice prints for its agent.

use crate::record::{RunRecord, StreamRecord};
use serde::{Deserialize, Serialize};
use serde_json::Value;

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

/// The progress of a stream, printed as one JSON line per change. Each line supersedes the previous
/// one.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct StreamReport {
    /// The sum of its batches, if there was one. This field and the next have the form that other
    /// runs print.
    pub runs: Vec<RunRecord>,
    pub quarantined: Vec<Value>,
    /// `None` until it follows its sources.
    pub stream: Option<StreamRecord>,
    /// Whether it has had no lag at some time.
    pub caught_up: bool,
}
