//! The identity of a batch: what a run has read, and how it has processed it.

use runi_model::ir::WriteMode;
use runi_model::record::BatchRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ID for a table without a checkpoint.
pub const NO_CHECKPOINT: i64 = 0;

/// Tells a sink that adds rows whether it has added them already.
///
/// Only the last batch of a writer is compared. So inputs A, then B, then A again are three
/// batches.
#[derive(Debug, Clone, Default)]
pub struct BatchIdentity {
    /// The project, the environment, the scenario and its interval.
    pub writer_id: String,
    /// Whether the writer has only one batch, because it is that of an interval. Other inputs then
    /// replace its rows.
    pub is_only: bool,
    /// Whether the rows of an interval are replaced even if nothing has changed. For a run that
    /// reads itself, whether it is written.
    pub is_forced: bool,
    /// Whether the run reads what a sink held before. Then its rows complement those of the last
    /// run, and do not replace them.
    pub reads_itself: bool,
    /// `None` if this is unknown, or if the run has failed and only publishes its quarantine. Such
    /// rows are always added.
    pub identity: Option<BatchRecord>,
    /// `None` unless the run has succeeded, and a source has `since=`.
    pub checkpoint: Option<CheckpointChange>,
    /// For each sink that finds earlier rows by a hash or a token, a positive number that tells its
    /// mask key from others.
    pub mask_keys: BTreeMap<String, i64>,
}

/// How a batch moves the checkpoint of its scenario, which tells what has been read.
#[derive(Debug, Clone)]
pub struct CheckpointChange {
    /// The ID of the checkpoint at which the run has started.
    pub start: i64,
    /// The IDs that the tables had then, by the names of their sinks.
    pub found: BTreeMap<String, i64>,
    /// The sinks that get all rows, because the run has read everything again.
    pub refilled: BTreeSet<String>,
    /// Whether nothing is new, and no sink has got a row.
    pub is_idle: bool,
    /// Whether the next batch may follow within a second.
    pub is_stream: bool,
    /// `None` if the run has read the same as the one before.
    pub next: Option<NewCheckpoint>,
}

/// A checkpoint that a table stores in the same commit as the rows.
/// [`Connector::checkpoint`](crate::connector::Connector::checkpoint) returns its bytes later.
#[derive(Debug, Clone)]
pub struct NewCheckpoint {
    /// A positive number.
    pub id: i64,
    pub bytes: Arc<[u8]>,
}

/// What a table has of the last batch of a sink.
#[derive(Debug, Clone, Copy)]
pub struct LastBatch {
    pub has_same_inputs: bool,
    pub has_same_scenario: bool,
}

/// What a sink finds in its table.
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
    /// Replaces the rows of the last batch, although the sink adds rows.
    ReplaceLast,
    /// The table has them already.
    Skip,
}

impl BatchIdentity {
    /// Names the rows with this `digest` for a receiver that may get them twice. With `again`, they
    /// are meant to be new ones.
    pub fn delivery(&self, sink: &str, again: bool, run_id: &str, digest: &str) -> String {
        // A run that is tried again has another ID, so the ID only counts if nothing tells that the
        // batch is the same.
        let origin = self
            .identity
            .as_ref()
            .filter(|_| !again)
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
    /// When the sink could not find these rows.
    pub fn check_mask_key(&self, sink: &str, stored: Option<i64>) -> Result<(), BatchConflict> {
        match (self.mask_keys.get(sink), stored) {
            (Some(own), Some(stored)) if stored > 0 && stored != *own => {
                Err(BatchConflict::MaskKeyChanged)
            }
            _ => Ok(()),
        }
    }

    /// Compares the batch with the last one that a table seems to have got under another name,
    /// which had these `inputs`. This is not certain enough to replace rows, or to leave them out.
    /// `checkpoint` is the ID that the table has.
    ///
    /// # Errors
    /// When rows could be doubled.
    pub fn check_inherited(
        &self,
        sink: &str,
        inputs: Option<String>,
        checkpoint: Option<i64>,
    ) -> Result<(), BatchConflict> {
        let is_same = self
            .identity
            .as_ref()
            .is_some_and(|own| self.is_only || Some(&own.inputs) == inputs.as_ref());
        let is_repeated = if self.checkpoint.is_some() {
            checkpoint.is_none()
        } else {
            is_same
        };

        if is_repeated {
            return Err(BatchConflict::RenamedTable {
                sink: sink.to_owned(),
                has_intervals: self.is_only,
            });
        }
        Ok(())
    }

    /// Compares the batch with the last one of the same sink, if the table has one. `again` is
    /// whether to write rows that the table has.
    ///
    /// # Errors
    /// When rows would be doubled or missing.
    pub fn decide(
        &self,
        sink: &str,
        mode: &WriteMode,
        again: bool,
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
            if *is_idle && mode.keeps_rows() && mode.delete().is_none() {
                // Readers expect a new field of the contract, also on a day without rows. Another
                // run may have added it just now.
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
                && !again
                && last.is_some_and(|last| !last.has_same_inputs)
            {
                return Err(BatchConflict::MissingCheckpoint);
            }
        }

        let is_needed = self.is_forced || self.new_checkpoint().is_some();
        let is_same = |last: LastBatch| {
            self.identity.is_some() && last.has_same_inputs && last.has_same_scenario && !is_needed
        };
        // Its rows are computed from those of the last run, so they would count the same inputs
        // twice.
        if self.reads_itself && !again && last.is_some_and(is_same) {
            return Ok(BatchDecision::Skip);
        }

        let is_compared = self.identity.is_some()
            && mode.keeps_rows()
            && !(self.reads_itself && is_append)
            && (!again || self.is_only);
        Ok(
            match last.filter(|last| is_compared && (last.has_same_inputs || self.is_only)) {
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
        "another run has written to the table since this one started; run again to go on from \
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

    #[error("the table seems to have received these rows under another name; {}rename it back, \
         or, if the sources still have all of its rows, empty it for a full refresh. \
         `--rerun={sink}` adds the rows in any case", if *has_intervals { "choose later intervals with `--start`, " } else { "" })]
    RenamedTable { sink: String, has_intervals: bool },
}
