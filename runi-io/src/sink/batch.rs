//! The identity of a batch: what a run has read, and how it has processed it.

use crate::dataset::{
    BatchEvidence, DatasetSpec, Fingerprint, InputFingerprint, RowTimes, StoredCheckpoint,
    TombstoneChange, UnorderedRows, ValidationRecord, ValueRanges,
};
use runi_model::record::BatchRecord;
use std::collections::{BTreeMap, BTreeSet};

/// The ID for a table without a checkpoint.
pub const NO_CHECKPOINT: i64 = 0;

/// Identifies a batch, so that its sinks can commit it idempotently.
/// [`StoredDataset::plan`](crate::dataset::StoredDataset::plan) compares it with the previous one.
#[derive(Debug, Clone, Default)]
pub struct BatchIdentity {
    /// Whether the user has passed `--force`, which also accepts the loss of rows.
    pub is_forced: bool,
    /// Whether to replace the rows of the same batch, even if nothing has changed. Unlike
    /// [`BatchIdentity::is_forced`], this lifts no guard.
    pub rewrites: bool,
    /// Whether the run reads a sink's previous output. Its rows then add to the last run's rows
    /// instead of replacing them.
    pub reads_itself: bool,
    /// Whether the rows belong to no batch, as those of a replay, of an erasure, or of the
    /// quarantine of a run that stopped early. They are always written, and complete no interval.
    pub is_ad_hoc: bool,
    /// Whether the sinks of valid rows get none, because the batch has none or the run has failed.
    /// If some of these sinks append, only those count.
    pub lacks_valid_rows: bool,
    /// The names of the sinks that the batch must not leave empty, because a stage before them has
    /// quarantined its rows and passed none.
    pub all_quarantined: BTreeSet<String>,
    /// The digests of the batch. `None` if a source does not report what it has read.
    pub identity: Option<BatchRecord>,
    /// Identifies the bytes of the inputs, without their paths or any variable. `None` if unknown.
    pub input_bytes: Option<Fingerprint>,
    /// Whether the digest of an input describes its version instead of its content.
    pub has_unhashed_inputs: bool,
    /// Identifies `input_versions` and the variables, so that a batch can be compared with one whose
    /// inputs were not hashed. `None` if that is not enough to identify it.
    pub versioned_inputs: Option<Fingerprint>,
    /// Identifies the inputs and the variables, but each Delta table and partitioned directory by
    /// its [origin](crate::dataset::DatasetState::origin) instead of its bytes. `None` if none of them
    /// has one, and for an interval or an increment.
    pub input_origins: Option<Fingerprint>,
    /// Shows whether a batch is new if its inputs, or those of an upstream load, were not hashed.
    /// `None` for an interval or an increment.
    pub evidence: Option<BatchEvidence>,
    /// Whether an upstream dataset may have been rebuilt, and so have another origin for the same
    /// snapshot. Never set if an input is an increment, whose rows can repeat.
    pub has_rebuilt_inputs: bool,
    /// The versions that the inputs had before the run read them. `None` if an input has no version
    /// or the scenario is volatile, so that its outputs are never fresh.
    pub input_versions: Option<InputFingerprint>,
    /// How the checkpoint advances. `None` unless the run succeeded and has an incremental source.
    pub checkpoint: Option<CheckpointChange>,
    /// The rules that the rows of each output satisfy, by sink name.
    pub validations: BTreeMap<String, ValidationRecord>,
    /// Unlike the other fields, this belongs to one output. `None` if it ignores tombstones.
    pub tombstones: Option<TombstoneChange>,
    /// This also belongs to one output. `None` if its rows may have any time.
    pub times: Option<RowTimes>,
    /// This also belongs to one output. Only set for a snapshot whose readers must recognize the
    /// same rows in other bytes.
    pub unordered_rows: Option<UnorderedRows>,
    /// This also belongs to one output.
    pub ranges: ValueRanges,
}

/// How a batch advances the checkpoint of its scenario.
#[derive(Debug, Clone)]
pub struct CheckpointChange {
    /// The ID of the checkpoint at which the run has started.
    pub start: i64,
    /// The checkpoint ID of each table when the run started, by sink name.
    pub found: BTreeMap<String, i64>,
    /// Whether the run has ignored the checkpoints, and read its sources from the start.
    pub reads_all: bool,
    /// Whether the batch has everything that the sources hold, including their deletes. Unlike
    /// [`CheckpointChange::reads_all`], this also holds if the sources no longer fit the checkpoint.
    pub has_all_changes: bool,
    /// Whether there was no new input, and no sink received a row.
    pub is_idle: bool,
    /// Whether the next batch may follow within a second.
    pub is_stream: bool,
    /// The checkpoint to commit. `None` if it has not changed.
    pub next: Option<StoredCheckpoint>,
}

impl BatchIdentity {
    /// Whether a sink writes the batch even if it already has it.
    #[must_use]
    pub fn is_never_skipped(&self) -> bool {
        self.is_forced || self.rewrites
    }

    /// An idempotency key for the rows with this `digest`, for a receiver that may get duplicates.
    /// It differs between writers and intervals, and a forced run gets a new one.
    #[must_use]
    pub fn idempotency_key(
        &self,
        dataset: &DatasetSpec,
        sink: &str,
        run_id: &str,
        digest: &str,
    ) -> String {
        // A retry has a new run ID, so use that only if the batch has no identity.
        let origin = self
            .identity
            .as_ref()
            .filter(|_| !self.is_never_skipped())
            .map_or(run_id, |identity| &identity.inputs);
        let interval = dataset.interval.map(|interval| interval.to_string());
        let interval = interval.as_deref().unwrap_or_default();

        let parts = [dataset.writer.as_str(), interval, sink, origin, digest];
        blake3::hash(parts.join("\0").as_bytes())
            .to_hex()
            .chars()
            .take(32)
            .collect()
    }

    /// The checkpoint that each table has to store.
    #[must_use]
    pub fn new_checkpoint(&self) -> Option<&StoredCheckpoint> {
        self.checkpoint.as_ref()?.next.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::ir::WriteMode;

    #[test]
    fn intervals_with_the_same_rows_have_different_idempotency_keys() {
        let key = |interval: &str| {
            let dataset = DatasetSpec {
                interval: interval.parse().ok(),
                ..DatasetSpec::anonymous(WriteMode::Append)
            };
            BatchIdentity::default().idempotency_key(&dataset, "out", "run", "digest")
        };

        assert_eq!(key("2026-01-01"), key("2026-01-01"));
        assert_ne!(key("2026-01-01"), key("2026-01-02"));
    }
}
