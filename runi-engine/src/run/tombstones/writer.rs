//! Checks the rows of a load against the tombstones, and commits the new ones with them.

use super::expired::ExpiredChanges;
use super::markers::confirmations;
use super::restatement::RestatementCheck;
use super::set::{Capacity, Tombstones};
use super::table::HistoryTable;
use super::{SharedTombstones, reads_current_versions};
use crate::error::EngineError;
use crate::mask::EncryptionKey;
use crate::run::context::RunContext;
use crate::run::ordered_feeds::{can_reinsert, is_feed_replica};
use crate::run::retraction::has_retractions;
use crate::run::row_metadata::data_columns;
use crate::run::since::{NULL, Position, hash_columns, positions};
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Float64Type, SchemaRef};
use runi_io::StorageError;
use runi_io::dataset::{Fingerprint, Resolution, StateConflict, StoredTombstones, TombstoneChange};
use runi_io::rows::DELETED;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, PreparedCommit, SinkWriter, StagedOutput,
};
use runi_model::ir::{Pipeline, SinkNode, WriteMode};
use runi_model::lock;
use runi_model::record::RowChanges;
use runi_model::types::DataType as ColumnType;
use std::fmt;

/// How many deletes a table remembers. Each takes about 20 bytes of its state.
const CAPACITY: usize = 100_000;

/// A stream rewrites the state several times a second, so it remembers fewer.
const STREAM_CAPACITY: usize = 20_000;

/// How many retractions a table remembers if its ordering column is a time.
const RETRACTION_CAPACITY: usize = 500_000;

/// A local time is less than a day ahead of UTC. In nanoseconds.
const MAX_ZONE_OFFSET: Position = 86_400 * 1_000_000_000;

const CONTEXT: &str = "cannot compare rows with the tombstones";

pub(super) struct TombstoneWriter {
    output: Box<dyn SinkWriter>,
    shared: SharedTombstones,
    found: Option<Fingerprint>,
    stored: Tombstones,
    /// The stored tombstones, and those of the rows so far.
    next: Tombstones,
    /// Whether the stored tombstones were made for other columns or another key, and are dropped.
    is_reset: bool,
    conflict: Option<StateConflict>,
    accepts_conflicts: bool,
    /// Whether the retractions of an upsert become tombstones.
    remembers_retractions: bool,
    /// See [`is_feed_replica`]. Its tombstones only guard against rows from elsewhere, as in a replay.
    is_feed_replica: bool,
    /// See [`can_reinsert`].
    can_reinsert: bool,
    /// Whether a tombstone has suppressed a row that is not a delete.
    has_dropped_rows: bool,
    /// The position after which an ordering value is in the future, or else the greatest one.
    present: Position,
    /// Set for a history.
    expired: Option<ExpiredChanges>,
    restatement: RestatementCheck,
    /// The sum of the hashes of a history's rows, without the markers that this writer adds.
    row_hash_sum: u64,
    capacity: Capacity,
    /// Set if a key or an ordering value is sensitive.
    encryption: Option<EncryptionKey>,
    /// Whether the stored tombstones date from before their columns became sensitive.
    needs_encrypting: bool,
}

impl fmt::Debug for TombstoneWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TombstoneWriter")
            .field("output", &self.output)
            .finish_non_exhaustive()
    }
}

impl TombstoneWriter {
    pub(super) fn new(
        pipeline: &Pipeline,
        sink: &SinkNode,
        schema: &SchemaRef,
        context: &RunContext,
        shared: SharedTombstones,
        output: Box<dyn SinkWriter>,
    ) -> Self {
        let mask_key = context.mask_keys.hashes.as_ref();
        let key = mask_key.map(|key| EncryptionKey::new(key.row_hash_key().as_slice()));
        let found = lock(&shared).clone();
        let decoded = match &found {
            Some(found) => Tombstones::decode(found, key.as_ref()),
            None => Some(Tombstones::default()),
        };

        let may_have_deletes = decoded.as_ref().is_none_or(Tombstones::has_deletes);
        let (mut stored, is_reset) = match decoded {
            Some(stored) if stored.is_empty() || current_columns(&stored, sink).is_some() => {
                (stored, false)
            }
            Some(stored) => (stored.without_keys(), true),
            None => (Tombstones::default(), true),
        };
        // The hash of a key depends on the order of its columns, so the stored order is kept.
        stored.columns = current_columns(&stored, sink)
            .unwrap_or_else(|| sink.mode.tombstone_columns().map(str::to_owned).collect());
        stored.has_float_order = has_float_order(sink);

        let now = Position::from(context.evaluation.clock.0.timestamp_micros()) * 1000;
        let is_history = matches!(sink.mode, WriteMode::History { .. });
        let encryption = key.filter(|_| sink.has_sensitive_tombstones());

        let key_length = stored.columns.len().saturating_sub(1);
        let key_columns: Vec<String> = stored.columns.iter().take(key_length).cloned().collect();
        let table = |ignored: &[String]| {
            HistoryTable::new(sink, schema, key_columns.clone(), ignored, context)
        };

        Self {
            output,
            shared,
            found: found.as_ref().map(StoredTombstones::fingerprint),
            next: stored.clone(),
            stored,
            is_reset,
            conflict: (is_reset && may_have_deletes).then_some(StateConflict::TombstonesUnusable),
            accepts_conflicts: sink.allow_late || context.resolution == Resolution::Adopt,
            // A retraction only guards against older versions that arrive later. If there can be
            // none, its tombstone would merely hide a version whose ordering value was corrected.
            remembers_retractions: !reads_current_versions(pipeline),
            is_feed_replica: is_feed_replica(pipeline, sink, context),
            can_reinsert: can_reinsert(pipeline, sink, context),
            has_dropped_rows: false,
            present: if has_time_order(sink) {
                now + MAX_ZONE_OFFSET
            } else {
                Position::MAX
            },
            expired: is_history.then(|| ExpiredChanges::new(table(&[]))),
            restatement: if is_history {
                RestatementCheck::new(pipeline, sink, table, context)
            } else {
                RestatementCheck::default()
            },
            row_hash_sum: 0,
            capacity: capacity(sink, context),
            needs_encrypting: encryption.is_some()
                && found.as_ref().is_some_and(Tombstones::is_plain),
            encryption,
        }
    }

    fn changes(&self, batch: &RecordBatch) -> Result<Vec<RowChange>, EngineError> {
        let names = self.stored.columns.iter();
        let indexes: Vec<usize> = names
            .map(|name| batch.schema_ref().index_of(name))
            .collect::<Result<_, _>>()
            .map_err(EngineError::context(CONTEXT))?;
        let Some((order, key)) = indexes.split_last() else {
            return Err(EngineError::bug(CONTEXT, "the sink has no ordering column"));
        };

        let deleted = deleted_column(batch);
        let rows = hash_columns(batch, key, None)?
            .into_iter()
            .zip(order_positions(batch.column(*order))?);
        let changes = rows.enumerate().map(|(row, (key, position))| RowChange {
            key,
            position,
            is_delete: deleted.is_some_and(|deleted| deleted.is_valid(row) && deleted.value(row)),
        });
        Ok(changes.collect())
    }

    /// Drops the rows that are older than a delete of their key.
    fn upsert(&mut self, batch: &RecordBatch, changes: &[RowChange]) -> Result<(), StorageError> {
        let are_retractions = has_retractions(batch);
        let mut is_kept = Vec::with_capacity(changes.len());
        for change in changes {
            let is_current = self.is_feed_replica || self.check_upsert(change);
            is_kept.push(is_current);
            self.has_dropped_rows |= !is_current && !change.is_delete;

            if self.is_feed_replica {
                self.next.remove_retraction(change.key);
                self.next.remove_delete(change.key);
            }

            let is_remembered = self.remembers_retractions || !are_retractions;
            if change.position == NULL || !is_current || !is_remembered {
                continue;
            }

            // The row or its tombstone now stands in the way of older versions.
            self.next.remove_retraction(change.key);
            if are_retractions {
                self.next.add_retraction(change.key, change.position);
            } else if change.is_delete {
                self.next.add_latest_delete(change.key, change.position);
            }
        }

        let rows = filter_record_batch(batch, &BooleanArray::from(is_kept))
            .map_err(StorageError::context(CONTEXT))?;
        self.output.write(&rows)
    }

    /// Whether no delete or retraction supersedes `change`. Records a conflict if that is in doubt.
    fn check_upsert(&mut self, change: &RowChange) -> bool {
        // As in the table, null is older than any value.
        let position = match change.position {
            NULL => Position::MIN,
            position => position,
        };
        if self.stored.next_change(change.key, position).is_some() {
            return false;
        }

        let retraction = self.stored.retraction(change.key);
        if let Some(retraction) = retraction.filter(|newer| *newer > position) {
            if retraction <= self.present || change.is_delete {
                return false;
            }
            // The row may just as well correct that date, which would hide its key for years.
            self.conflict.get_or_insert(StateConflict::FutureRetraction);
        }

        if !change.is_delete && self.stored.is_expired(position) {
            self.conflict = Some(StateConflict::TombstonesExpired);
        }
        true
    }

    /// Limits the effect of each late row to the time before the next change of its key.
    fn add_history(
        &mut self,
        batch: &RecordBatch,
        changes: &[RowChange],
    ) -> Result<(), StorageError> {
        let columns = data_columns(batch.schema_ref());
        let hashes = hash_columns(batch, &columns, None).map_err(StorageError::context(CONTEXT))?;
        self.row_hash_sum = hashes
            .into_iter()
            .fold(self.row_hash_sum, u64::wrapping_add);

        let (mut late_rows, mut times) = (Vec::new(), Vec::new());
        for (row, change) in changes.iter().enumerate() {
            if let Some(time) = self.stored.next_change(change.key, change.position) {
                late_rows.push(row as u64);
                times.push(time);
            }

            if change.position != NULL {
                self.next
                    .add_event(change.key, change.position, change.is_delete);
            }
        }
        if let Some(expired) = self.expired.as_mut().filter(|_| !self.accepts_conflicts) {
            expired.add(batch, changes, &self.stored)?;
        }
        self.restatement.add(batch, changes, &self.stored)?;

        self.output.write(batch)?;
        if late_rows.is_empty() {
            return Ok(());
        }
        self.output.write(&confirmations(batch, late_rows, &times)?)
    }
}

impl SinkWriter for TombstoneWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let has_deletes = deleted_column(batch).is_some_and(|deleted| deleted.true_count() > 0);
        if self.expired.is_none() && !has_deletes && self.stored.is_empty() {
            return self.output.write(batch);
        }

        let changes = self
            .changes(batch)
            .map_err(StorageError::context(CONTEXT))?;
        if self.expired.is_some() {
            self.add_history(batch, &changes)?;
        } else {
            self.upsert(batch, &changes)?;
        }

        // Expiring takes linear time, so do it rarely.
        if self.next.is_oversized(self.capacity) {
            self.next.expire(self.capacity);
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        let restatement = std::mem::take(&mut self.restatement).finish(&mut self.next)?;

        self.next.expire(self.capacity);
        let next = if self.is_reset || self.needs_encrypting || self.next != self.stored {
            Some(self.next.encode(self.encryption.as_ref())?)
        } else {
            None
        };

        let mut original_rows = None;
        if let Some(expired) = self.expired.take() {
            original_rows = Some(Fingerprint::of([self.row_hash_sum.to_be_bytes()]));
            if expired.are_in_doubt(&self.stored)? {
                self.conflict = Some(StateConflict::TombstonesExpired);
            }
        }

        // Nothing accepts a missing row, so this takes precedence over conflicts that a load resolves.
        let lacks_rows = self.can_reinsert && self.has_dropped_rows;
        let fatal = restatement.or(lacks_rows.then_some(StateConflict::ReinsertIgnored));

        let Self {
            output,
            shared,
            found,
            conflict,
            accepts_conflicts,
            ..
        } = *self;
        Ok(Box::new(TombstoneOutput {
            output: output.finish()?,
            shared,
            change: TombstoneChange {
                found,
                next,
                conflict: fatal.or(conflict.filter(|_| !accepts_conflicts)),
                original_rows,
            },
        }))
    }
}

/// One row of a load.
pub(super) struct RowChange {
    /// The hash of its key.
    pub(super) key: u64,
    pub(super) position: Position,
    pub(super) is_delete: bool,
}

#[derive(Debug)]
struct TombstoneOutput {
    output: BoxedStagedOutput,
    shared: SharedTombstones,
    change: TombstoneChange,
}

impl StagedOutput for TombstoneOutput {
    fn summary(&self) -> OutputSummary {
        self.output.summary()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<PreparedCommit, StorageError> {
        let prepared = self.output.prepare(&BatchIdentity {
            tombstones: Some(self.change.clone()),
            ..batch.clone()
        })?;

        // If the commit fails, a stream starts over from the stored state.
        if let Some(next) = &self.change.next {
            *lock(&self.shared) = Some(next.clone());
        }
        Ok(prepared)
    }

    fn changes(&self) -> RowChanges {
        self.output.changes()
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.output.verify()
    }

    fn keep(&mut self, is_needed: bool) {
        self.output.keep(is_needed);
    }
}

/// The current names of the columns of the `stored` tombstones. `None` unless they are the key of
/// `sink`, in any order, followed by its ordering column.
fn current_columns(stored: &Tombstones, sink: &SinkNode) -> Option<Vec<String>> {
    let renamed = sink
        .contract
        .iter()
        .flat_map(|binding| &binding.contract.renamed);
    let current_name = |name: &String| {
        let renamed = renamed.clone().find(|renamed| renamed.from == *name);
        renamed.map_or_else(|| name.clone(), |renamed| renamed.to.clone())
    };
    let names: Vec<String> = stored.columns.iter().map(current_name).collect();

    let planned: Vec<&str> = sink.mode.tombstone_columns().collect();
    let is_same = names.len() == planned.len()
        && names.last().map(String::as_str) == planned.last().copied()
        && planned.iter().all(|it| names.iter().any(|name| name == it))
        && stored.has_float_order == has_float_order(sink);
    is_same.then_some(names)
}

fn capacity(sink: &SinkNode, context: &RunContext) -> Capacity {
    let deletes = match context.stream {
        Some(_) => STREAM_CAPACITY,
        None => CAPACITY,
    };

    // A number may count the versions of each row. Every new row would then be older than an expired
    // retraction.
    let retractions = match (sink.allow_late, has_time_order(sink)) {
        (true, _) => deletes,
        (false, true) => RETRACTION_CAPACITY,
        (false, false) => usize::MAX,
    };
    Capacity {
        deletes,
        retractions,
    }
}

fn has_time_order(sink: &SinkNode) -> bool {
    sink.columns.iter().any(|column| {
        Some(&column.name) == sink.mode.order()
            && matches!(column.ty, ColumnType::Date | ColumnType::Timestamp { .. })
    })
}

fn has_float_order(sink: &SinkNode) -> bool {
    sink.columns.iter().any(|column| {
        Some(&column.name) == sink.mode.order() && column.ty.is_numeric() && !column.ty.is_integer()
    })
}

fn deleted_column(batch: &RecordBatch) -> Option<&BooleanArray> {
    batch.column_by_name(DELETED)?.as_boolean_opt()
}

/// Maps the values of an ordering column to positions with the same order.
fn order_positions(column: &ArrayRef) -> Result<Vec<Position>, EngineError> {
    if !column.data_type().is_floating() {
        return positions(column);
    }

    // Apart from the sign, the bits of a float are in the order of its magnitude.
    let position = |value: f64| {
        let magnitude = Position::from(value.abs().to_bits());
        if value < 0.0 { -magnitude } else { magnitude }
    };
    let floats = cast(column, &DataType::Float64).map_err(EngineError::context(CONTEXT))?;
    let values = floats.as_primitive::<Float64Type>().iter();
    Ok(values.map(|value| value.map_or(NULL, position)).collect())
}
