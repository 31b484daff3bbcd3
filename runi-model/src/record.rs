//! The record of a run.

mod distribution;
mod progress;
mod totals;

pub use distribution::{DistributionRecord, ExecutorRecord, JobStageRecord, TaskSummary};
pub use progress::{RunProgress, StageSpan};

use crate::contract::OnFail;
use crate::document::DocumentVersion;
use crate::ir::SinkLineage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunStatus {
    /// Every output was committed or was already up to date.
    Succeeded,
    /// Only the quarantine was committed, or an output had a write conflict.
    Failed,
    /// The run was stopped by a signal. Nothing was committed.
    Interrupted,
}

impl std::fmt::Display for RunStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
        })
    }
}

/// Why a run did not write an output that it had prepared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "reason")]
pub enum NotWritten {
    /// An earlier run with the same inputs and scenario has already added these rows.
    Unchanged,
    /// Another writer changed the target during the commit, or it no longer accepts the rows.
    Conflict {
        /// A phrase that continues the sentence after the path.
        message: String,
    },
    /// The staged rows were deleted before they were committed.
    Deleted,
}

impl NotWritten {
    /// The reason as a phrase that continues the sentence after the path. `None` if nothing is
    /// wrong.
    #[must_use]
    pub fn message(&self) -> Option<&str> {
        match self {
            Self::Unchanged => None,
            Self::Conflict { message } => Some(message),
            Self::Deleted => {
                Some("was not written: its rows are gone, because they were deleted or moved")
            }
        }
    }
}

/// An output that a run prepared, but did not write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnwrittenRecord {
    /// The name of the sink.
    pub name: String,
    pub path: String,
    #[serde(flatten)]
    pub reason: NotWritten,
}

/// Identifies what a run processed. Two runs with the same batch produce the same rows, possibly in
/// a different order, unless it [is volatile](BatchRecord::is_volatile).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchRecord {
    /// The digest of the run's inputs. The output of another scenario is represented by the batch
    /// in the state of its dataset, so that an upstream retry does not change it.
    pub inputs: String,
    /// What `inputs` would be if no input had a state.
    #[serde(default)]
    pub contents: String,
    /// The digest of the compiled scenario and of the upstream scenarios that wrote its inputs.
    pub scenario: String,
}

impl BatchRecord {
    /// Begins the scenario digest of a volatile batch.
    const VOLATILE: &str = "volatile:";

    /// Marks the batch of a scenario that reads the clock, is random, or uses a process plugin.
    #[must_use]
    pub fn into_volatile(self) -> Self {
        Self {
            scenario: format!("{}{}", Self::VOLATILE, self.scenario),
            ..self
        }
    }

    /// Whether another run with the same inputs may produce other rows.
    #[must_use]
    pub fn is_volatile(&self) -> bool {
        self.scenario.starts_with(Self::VOLATILE)
    }
}

/// What the outputs of a run depend on, apart from its code. They can only be promoted to an
/// environment in which all of it is the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionKey {
    /// A fingerprint of each source that has a version, by its name.
    pub sources: BTreeMap<String, String>,
    /// A fingerprint of the mask and encryption keys, of `@quality` and `@assert`, and of whether the
    /// quarantine has raw values.
    pub settings: String,
}

/// The result of running one scenario.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The format version. It is absent in the oldest records.
    #[serde(default)]
    pub version: DocumentVersion<1>,
    /// A UUIDv7, which sorts by time.
    pub run_id: String,
    /// The version of the engine.
    pub engine: String,
    pub feature: String,
    pub scenario: String,
    pub slug: String,
    /// See [`Pipeline::part_of`](crate::ir::Pipeline::part_of).
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub part_of: Option<String>,
    pub environment: String,
    /// The hour, day or month that it processed, such as `2026-01-05`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub interval: Option<String>,
    pub status: RunStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<RunError>,
    /// RFC 3339, UTC.
    pub started_at: String,
    /// RFC 3339, UTC.
    pub finished_at: String,
    pub duration_ms: u64,
    /// The row counts of each stage.
    pub stages: Vec<StageRecord>,
    /// When each stage was active. A stage that never started is absent.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub timeline: Vec<StageSpan>,
    /// What the executors have done. `None` for a local run.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub distribution: Option<DistributionRecord>,
    /// Differences between sources and their contracts.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub drift: Vec<DriftRecord>,
    /// The results of thresholds, assertions and freshness checks.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub verdicts: Vec<VerdictRecord>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub alerts: Vec<AlertRecord>,
    /// Hashes of the contracts by name.
    pub contracts: BTreeMap<String, String>,
    pub lineage: Vec<SinkLineage>,
    pub inputs: Vec<FileRecord>,
    /// A fingerprint of each input before the run read it, by a name such as `source orders`. It
    /// only serves to explain why the outputs have become stale.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub input_versions: BTreeMap<String, String>,
    /// `None` if the outputs cannot be promoted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub promotion_key: Option<PromotionKey>,
    /// The checkpoint of each source with `since=COLUMN`, keyed by `source.column`: the greatest
    /// value that any run has read, apart from times in the future. Empty if there is none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub checkpoints: BTreeMap<String, String>,
    /// The stream's state after this batch. `None` for batch runs and failed batches.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub stream: Option<StreamRecord>,
    /// What the run processed. `None` if a source cannot identify its input, or if the run failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<BatchRecord>,
    /// The committed outputs.
    pub outputs: Vec<FileRecord>,
    /// What each committed output did to its target, by sink name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub changes: BTreeMap<String, RowChanges>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unwritten: Vec<UnwrittenRecord>,
    /// Differences from the stored state that the run resolved by itself, as whole sentences.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notices: Vec<String>,
    /// The rules that were not evaluated because the validation record of a dataset proves them, by
    /// source.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub skipped_rules: BTreeMap<String, Vec<String>>,
    /// Whether the incremental sinks had no rows of this scenario, as after a full refresh.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub is_first_load: bool,
    /// Whether the run was part of a `--full-refresh`.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub is_full_refresh: bool,
    /// The digest of the artifact that ran, such as `sha256:3f2a…`. `None` for a run from a working
    /// copy.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub artifact: Option<String>,
    /// For a promotion, the run in another environment whose outputs it has published. That can be a
    /// promotion too.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub promoted: Option<String>,
    /// The quarantined records that the run has read instead of a source, in this order. Empty
    /// unless it is a replay.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub replayed: Vec<ReplayedRecord>,
    /// When recovery completed this run's interrupted commit and wrote this record, in RFC 3339,
    /// UTC. `None` if the run finished by itself.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub completed_at: Option<String>,
}

/// The effect of a commit on its target. A row is updated if a new row has its key. All other
/// replaced rows, such as those of an overwrite, count as deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChanges {
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

impl RowChanges {
    /// Whether the target had rows, at most `stored` of them, and each was updated or deleted.
    #[must_use]
    pub fn replace_all(self, stored: u64) -> bool {
        stored > 0 && self.updated.saturating_add(self.deleted) >= stored
    }
}

/// The state of a stream after a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRecord {
    /// The total number of committed batches.
    pub batches: u64,
    /// The total number of records read.
    pub read: u64,
    /// How many of these were late.
    pub late: u64,
    /// The number of rows buffered for windows or joins.
    pub held: u64,
    /// The unread log records and directory files. For a CDC stream, the unread WAL bytes.
    pub lag: u64,
    /// The WAL bytes that the server retained when the batch began. Only set for CDC streams.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub retained_bytes: Option<u64>,
    /// The watermark in Unix milliseconds. `None` before the first event, and without a window.
    pub watermark_ms: Option<i64>,
    /// The sinks with at-least-once delivery, which can receive duplicates after a failure.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub at_least_once: Vec<String>,
}

/// A record that `runi replay` has taken from the quarantine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedRecord {
    /// As `runi replay` lists it.
    pub id: String,
    /// The run that has read it from its source.
    pub run_id: String,
    pub file: String,
    /// The number of the record in the file, from 1.
    pub row: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunError {
    pub code: String,
    pub message: String,
}

/// A selected scenario that did not start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotRun {
    pub scenario: String,
    pub slug: String,
    /// The hour, day or month that it would have processed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub interval: Option<String>,
    #[serde(flatten)]
    pub reason: NotRunReason,
}

/// Why a scenario did not start. `after` is the slug of the scenario that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "reason")]
pub enum NotRunReason {
    /// It reads the output of the failed scenario, directly or through others.
    UpstreamFailed { after: String },
    /// It is independent of the failed scenario, but no scenario starts after a failure.
    Stopped { after: String },
    /// A signal stopped the command before the scenario started.
    Interrupted,
}

/// Determines how the row counts of a stage must add up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StageKind {
    /// Reads and checks a source.
    Source,
    Rows,
    /// A set-level step, which consumes rows and returns others.
    Query,
    /// Conditions for the output of a set-level step, or checks of `Then` lines.
    Then,
    /// The contract of a step.
    Contract,
    /// The contract and masks of a sink.
    Sink,
}

/// The row counts of one stage of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StageRecord {
    pub name: String,
    pub kind: StageKind,
    /// Input rows.
    #[serde(rename = "in")]
    pub rows_in: u64,
    /// Rows passed to the next stage.
    pub passed: u64,
    pub quarantined: u64,
    /// Rows removed by each clause.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub filtered: Vec<ClauseCount>,
    /// Rows consumed by a set-level step.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub consumed: u64,
    /// Rows that were skipped because of metadata, such as Parquet statistics, and never decoded.
    /// The pruned rows of a source are proven to be valid.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub pruned: u64,
    /// Rows that a stream buffers for a later batch.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub held: u64,
    /// How often each rule was broken, including warnings.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub rules: Vec<RuleCount>,
    /// CPU time of this stage over all workers; 0 when it cannot be measured separately.
    pub busy_ms: u64,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClauseCount {
    pub clause: String,
    pub rows: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleCount {
    pub rule: String,
    pub title: String,
    pub on_fail: OnFail,
    pub rows: u64,
}

/// A difference between a source and its contract.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriftRecord {
    pub source: String,
    pub message: String,
}

/// The result of a threshold, an assertion or a freshness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictRecord {
    /// `quality`, `assert` or `freshness`.
    pub kind: String,
    pub title: String,
    pub holds: bool,
    pub observed: String,
}

/// The JSON payload of an alert. It must not contain row values.
#[derive(Debug, Clone, Serialize)]
pub struct AlertPayload<'a> {
    pub run_id: &'a str,
    pub scenario: &'a str,
    pub environment: &'a str,
    pub on: &'a str,
    pub at: &'a str,
    pub messages: &'a [String],
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertRecord {
    /// The event that triggered it.
    pub on: String,
    /// A file, or an address without its query string.
    pub target: String,
    /// The reason why it could not be delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// An input or output file, or a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    /// The name of the source or sink.
    pub name: String,
    pub path: String,
    pub bytes: u64,
    /// `blake3:` and 64 hex digits. An input that was not hashed has `version:` instead: its digest
    /// then changes with the content, but also when the file is touched or copied. Empty for the
    /// sum of several files in a [shortened](RunRecord::SHORTENED) record.
    pub digest: String,
    /// The number of rows or records.
    pub rows: u64,
}

impl RunRecord {
    /// The thresholds and assertions that failed. Freshness is only reported and does not count.
    pub fn failed_checks(&self) -> impl Iterator<Item = &VerdictRecord> {
        self.verdicts
            .iter()
            .filter(|verdict| !verdict.holds && verdict.kind != "freshness")
    }

    /// Whether there are [failed checks](Self::failed_checks).
    #[must_use]
    pub fn has_failed_checks(&self) -> bool {
        self.failed_checks().next().is_some()
    }

    /// Rows that all sources read.
    #[must_use]
    pub fn rows_read(&self) -> u64 {
        self.stages
            .iter()
            .filter(|stage| stage.kind == StageKind::Source)
            .map(|stage| stage.rows_in)
            .sum()
    }

    /// Rows that any stage quarantined.
    #[must_use]
    pub fn rows_quarantined(&self) -> u64 {
        self.stages.iter().map(|stage| stage.quarantined).sum()
    }

    /// Rows of all committed outputs except the quarantine.
    #[must_use]
    pub fn rows_published(&self) -> u64 {
        // Only the sinks of valid rows have lineage.
        let is_data = |name: &str| self.lineage.iter().any(|lineage| lineage.sink == name);
        let outputs = self.outputs.iter().filter(|output| is_data(&output.name));
        outputs.fold(0, |sum, output| sum.saturating_add(output.rows))
    }

    /// Rows of all committed outputs, the quarantine among them.
    #[must_use]
    pub fn rows_written(&self) -> u64 {
        self.outputs.iter().map(|output| output.rows).sum()
    }
}

impl StreamRecord {
    /// The watermark in RFC 3339, UTC.
    #[must_use]
    pub fn watermark(&self) -> Option<String> {
        Some(
            chrono::DateTime::from_timestamp_millis(self.watermark_ms?)?
                .to_rfc3339_opts(chrono::SecondsFormat::AutoSi, true),
        )
    }
}

impl StageRecord {
    /// The rows removed by all clauses.
    #[must_use]
    pub fn filtered_rows(&self) -> u64 {
        self.filtered.iter().map(|clause| clause.rows).sum()
    }

    /// The passed rows, and for a source also the pruned ones. Unlike [`Self::passed`], the count of
    /// a source does not depend on how its files are laid out.
    #[must_use]
    pub fn valid_rows(&self) -> u64 {
        match self.kind {
            StageKind::Source => self.passed + self.pruned,
            _ => self.passed,
        }
    }

    /// Whether each input row was counted exactly once.
    #[must_use]
    pub fn adds_up(&self) -> bool {
        let decoded = match self.kind {
            StageKind::Query => self.consumed,
            _ => self.passed + self.quarantined + self.filtered_rows() + self.held,
        };
        decoded + self.pruned == self.rows_in
    }
}
