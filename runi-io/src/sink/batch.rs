//! The identity of a batch: what a run has read, and how it has processed it.

use crate::error::StorageError;
use runi_model::ir::WriteMode;
use runi_model::record::BatchRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ID for a table without a checkpoint.
pub const NO_CHECKPOINT: i64 = 0;

/// Identifies a batch, so that an appending sink can commit it idempotently.
///
/// Only the last batch of a writer is compared. So inputs A, then B, then A again are three
/// batches.
#[derive(Debug, Clone, Default)]
pub struct BatchIdentity {
    /// The project, the environment, the scenario and its interval.
    pub writer_id: String,
    /// Whether the writer has a single batch, as an interval does. A run with different inputs then
    /// replaces its rows.
    pub is_interval: bool,
    /// Whether to replace the rows of an interval, or to write a run that reads its own output,
    /// even if nothing has changed.
    pub is_forced: bool,
    /// Whether the run reads a sink's previous output. Its rows then add to the last run's rows
    /// instead of replacing them.
    pub reads_itself: bool,
    /// The digests of the batch. `None` if they are unknown, or if the run failed and only
    /// commits its quarantine. Such rows are always appended.
    pub identity: Option<BatchRecord>,
    /// How the checkpoint advances. `None` unless the run succeeded and a source has `since=`.
    pub checkpoint: Option<CheckpointChange>,
    /// A positive fingerprint of the mask key, for each sink that matches existing rows by a hash
    /// or a token.
    pub mask_keys: BTreeMap<String, i64>,
}

/// How a batch advances the checkpoint of its scenario.
#[derive(Debug, Clone)]
pub struct CheckpointChange {
    /// The ID of the checkpoint at which the run has started.
    pub start: i64,
    /// The checkpoint ID of each table when the run started, by sink name.
    pub found: BTreeMap<String, i64>,
    /// The sinks that receive all rows, because the run reread its sources from the start.
    pub refilled: BTreeSet<String>,
    /// Whether there was no new input, and no sink received a row.
    pub is_idle: bool,
    /// Whether the next batch may follow within a second.
    pub is_stream: bool,
    /// The checkpoint to commit. `None` if it has not changed.
    pub next: Option<NewCheckpoint>,
}

/// A checkpoint that a table commits atomically with its rows.
/// [`CheckpointStore::checkpoint`](crate::connector::CheckpointStore::checkpoint) returns its bytes
/// later.
#[derive(Debug, Clone)]
pub struct NewCheckpoint {
    /// A positive number.
    pub id: i64,
    pub bytes: Arc<[u8]>,
}

/// How the last batch that a sink committed compares with the current one.
#[derive(Debug, Clone, Copy)]
pub struct LastBatch {
    pub has_same_inputs: bool,
    pub has_same_scenario: bool,
}

/// The state of a sink's table before the commit.
#[derive(Debug, Clone, Copy)]
pub struct TableState {
    pub last: Option<LastBatch>,
    /// The ID of its checkpoint.
    pub checkpoint: i64,
    pub has_rows: bool,
    /// Whether the sink has a column that the table does not have yet.
    pub lacks_columns: bool,
}

/// What a sink does with its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchDecision {
    Write,
    /// Replaces the rows of the last batch, even though the sink appends.
    ReplaceLast,
    /// The table already contains the rows.
    Skip,
}

impl BatchIdentity {
    /// An idempotency key for the rows with this `digest`, for a receiver that may get duplicates.
    /// A `rerun` gets a new key.
    pub fn idempotency_key(&self, sink: &str, rerun: bool, run_id: &str, digest: &str) -> String {
        // A retry has a new run ID, so use that only if the batch has no identity.
        let origin = self
            .identity
            .as_ref()
            .filter(|_| !rerun)
            .map_or(run_id, |identity| &identity.inputs);
        blake3::hash(
            [&self.writer_id, sink, origin, digest]
                .join("\0")
                .as_bytes(),
        )
        .to_hex()
        .chars()
        .take(32)
        .collect()
    }

    /// The checkpoint that each table has to store.
    #[must_use]
    pub fn new_checkpoint(&self) -> Option<&NewCheckpoint> {
        self.checkpoint.as_ref()?.next.as_ref()
    }

    /// Compares the mask key of a sink with that of the rows in its table.
    ///
    /// # Errors
    /// When the keys differ, so that the sink would match no existing row.
    pub fn check_mask_key(&self, sink: &str, stored: Option<i64>) -> Result<(), BatchConflict> {
        match (self.mask_keys.get(sink), stored) {
            (Some(own), Some(stored)) if stored > 0 && stored != *own => {
                Err(BatchConflict::MaskKeyChanged)
            }
            _ => Ok(()),
        }
    }

    /// Compares the batch with the last one that the table appears to have received under another
    /// name, whose inputs were `inputs`. Such a match is too uncertain to replace or skip rows.
    /// `checkpoint` is the table's checkpoint ID.
    ///
    /// # Errors
    /// When rows could be duplicated.
    pub fn check_inherited(
        &self,
        sink: &str,
        inputs: Option<String>,
        checkpoint: Option<i64>,
    ) -> Result<(), BatchConflict> {
        let is_same = self
            .identity
            .as_ref()
            .is_some_and(|own| self.is_interval || Some(&own.inputs) == inputs.as_ref());
        let is_repeated = if self.checkpoint.is_some() {
            checkpoint.is_none()
        } else {
            is_same
        };

        if is_repeated {
            return Err(BatchConflict::RenamedTable {
                sink: sink.to_owned(),
                has_intervals: self.is_interval,
            });
        }
        Ok(())
    }

    /// Decides what to do with the batch by comparing it with the sink's last one. `rerun` forces a
    /// write of rows that the table already has.
    ///
    /// # Errors
    /// When rows would be duplicated or lost.
    pub fn decide(
        &self,
        sink: &str,
        mode: &WriteMode,
        rerun: bool,
        table: TableState,
    ) -> Result<BatchDecision, BatchConflict> {
        let TableState {
            last,
            checkpoint,
            has_rows,
            lacks_columns,
        } = table;
        let is_append = *mode == WriteMode::Append;

        if let Some(CheckpointChange {
            refilled,
            is_idle,
            found,
            ..
        }) = &self.checkpoint
        {
            if *is_idle && mode.is_incremental() && mode.delete().is_none() {
                // Readers expect a new contract field even on a day without rows. Another run may
                // have just added it.
                return Ok(if lacks_columns && found.get(sink) == Some(&checkpoint) {
                    BatchDecision::Write
                } else {
                    BatchDecision::Skip
                });
            }
            if is_append && has_rows && checkpoint != NO_CHECKPOINT && refilled.contains(sink) {
                return Err(BatchConflict::RerunWouldDuplicate);
            }
        }

        if let Some(CheckpointChange { start, found, .. }) = &self.checkpoint
            && let Some(found) = found.get(sink)
        {
            if *found != checkpoint {
                return Err(BatchConflict::ConcurrentRun);
            }
            if checkpoint != NO_CHECKPOINT && checkpoint != *start {
                return Ok(if is_append && last.is_some() {
                    BatchDecision::ReplaceLast
                } else {
                    BatchDecision::Write
                });
            }
            if *start == NO_CHECKPOINT
                && is_append
                && !rerun
                && last.is_some_and(|last| !last.has_same_inputs)
            {
                return Err(BatchConflict::MissingCheckpoint);
            }
        }

        let is_needed = self.is_forced || self.new_checkpoint().is_some();
        let is_same = |last: LastBatch| {
            self.identity.is_some() && last.has_same_inputs && last.has_same_scenario && !is_needed
        };
        // The rows derive from the last run's output, so writing them would count the same inputs
        // twice.
        if self.reads_itself && !rerun && last.is_some_and(is_same) {
            return Ok(BatchDecision::Skip);
        }

        let is_compared = self.identity.is_some()
            && mode.is_incremental()
            && !(self.reads_itself && is_append)
            && (!rerun || self.is_interval);
        Ok(
            match last.filter(|last| is_compared && (last.has_same_inputs || self.is_interval)) {
                Some(last) if is_same(last) => BatchDecision::Skip,
                Some(_) if is_append => BatchDecision::ReplaceLast,
                _ => BatchDecision::Write,
            },
        )
    }
}

/// Why writing a batch would duplicate or lose rows. Each message ends with the next step.
#[derive(Debug, thiserror::Error)]
pub enum BatchConflict {
    #[error(
        "the keys of its table were hashed with another `mask_key`, so no row would be replaced. \
         A generated key exists only in one `.runi`; name the earlier key in \
         `[env.NAME.secrets]`, or delete the table and load it again"
    )]
    MaskKeyChanged,

    #[error(
        "`--rerun` reads everything, so the table would get its rows a second time; run without \
         `--rerun`, or remove the rows first"
    )]
    RerunWouldDuplicate,

    #[error(
        "another run has written to the table since this one started; run again to continue from \
         there"
    )]
    ConcurrentRun,

    #[error(
        "the table has rows of earlier runs without `since=`, so it does not know what they have \
         read; run once with the same inputs as the last of them, or with `--rerun` to add all \
         rows; if a database has restored only this table, also restore the checkpoints that \
         Runi keeps there"
    )]
    MissingCheckpoint,

    #[error(
        "the table seems to have received these rows under another name; {}rename it back, or, if \
         the sources still have all of its rows, empty it for a full refresh. `--rerun={sink}` \
         adds the rows in any case",
        if *has_intervals { "choose later intervals with `--start`, " } else { "" }
    )]
    RenamedTable { sink: String, has_intervals: bool },
}

impl BatchConflict {
    /// The error of the run. Only a concurrent run is transient.
    #[must_use]
    pub fn into_error(self, sink: &str) -> StorageError {
        match self {
            Self::ConcurrentRun => StorageError::ConcurrentRun {
                sink: sink.to_owned(),
            },
            conflict => StorageError::sink(sink, conflict.to_string()),
        }
    }
}
