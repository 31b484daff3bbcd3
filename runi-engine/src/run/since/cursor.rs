//! Finds the new rows of a source with `since=COLUMN`, and builds its next checkpoint.

use super::compare::{Comparison, Findings, Precision, Recognition, Repetition, Supersession};
use super::hasher::{HashBasis, HashKey, RowHash, RowHasher, SourceColumns, hash_bytes};
use super::mark::{MarkRule, PendingMark};
use super::position::{CursorType, NULL, Position, START, positions};
use super::sample::RowSample;
use super::window::{RowFingerprint, RowState, StoredWindow, WindowBuilder};
use super::{SinkKinds, scatter};
use crate::error::EngineError;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use runi_io::rows::MalformedRecord;
use runi_io::source::{ColumnComparison, Comparator, SourceStatus};
use runi_model::ir::IncrementalCursor;
use runi_model::lock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Mutex;

const CONTEXT: &str = "cannot find the new rows";

/// What a checkpoint stores for `since=COLUMN`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CursorCheckpoint {
    column: String,
    ty: CursorType,
    /// The greatest value of a valid row that was not in the future. [`START`] if there was none.
    maximum: Position,
    pending: Option<PendingMark>,
    basis: HashBasis,
    window: StoredWindow,
}

impl CursorCheckpoint {
    /// Whether the positions mean the same for this column.
    pub(super) fn is_for(&self, column: &str, ty: &CursorType) -> bool {
        self.column == column && self.ty.is_compatible(ty)
    }

    /// Whether the mark is in the future at the instant `now`, and so would hide new rows.
    pub(super) fn is_ahead_of(&self, now: Position) -> bool {
        let pending = self.pending.as_ref().map_or(START, |pending| pending.mark);
        self.window.mark.max(pending) > self.ty.latest_reading(now)
    }

    /// The predicate for the rows that the mark has not passed. `None` for all rows.
    pub(super) fn rows_from_mark(&self) -> Option<ColumnComparison> {
        Some(ColumnComparison {
            column: self.column.clone(),
            operator: Comparator::GreaterOrEqual,
            value: self.ty.constant(self.window.mark)?,
            or_null: false,
        })
    }

    /// Replaces the sampled rows below `mark` with those that the source has now.
    pub(super) fn resample(&mut self, mark: Position, current: RowSample) {
        self.window.sample.replace_below(mark, current);
    }

    /// See [`RunRecord::checkpoints`](runi_model::record::RunRecord::checkpoints).
    pub(super) fn maximum_text(&self) -> String {
        if self.maximum == START {
            return String::new();
        }
        self.ty.text(self.maximum)
    }
}

/// How a run uses the checkpoint of a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CursorMode {
    Resume,
    /// Delivers the remembered rows again, which upserts tolerate.
    Redeliver,
    /// `--accept-gaps`: reads all rows, and continues from the state that the source has now.
    Rebase,
    /// Like [`CursorMode::Rebase`], but without a checkpoint, so that no row counts as new.
    SkipAll,
}

/// Why a run reads rows below the mark of a dataset that Runi writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewind {
    /// Rows were written at or above this position, so all rows from there are delivered again.
    Redeliver(Position),
    /// Rows may have been written below the mark, but a sink appends. The run checks that the rows
    /// there are those that it has delivered before.
    Verify,
    /// The hashes have another basis, so the digest of the rows below the mark is computed again.
    Rehash,
}

impl Rewind {
    fn choose(settings: &CursorSettings<'_>, mark: Position, has_same_basis: bool) -> Option<Self> {
        let lowest = settings.lowest_written.filter(|_| mark > START)?;
        match (settings.sinks.appends, lowest < mark) {
            (false, true) => Some(Self::Redeliver(lowest)),
            (true, true) => Some(Self::Verify),
            (true, false) if !has_same_basis => Some(Self::Rehash),
            (_, false) => None,
        }
    }
}

/// The inputs of [`CursorTracker::new`].
pub(super) struct CursorSettings<'a> {
    pub(super) since: &'a IncrementalCursor,
    pub(super) ty: CursorType,
    pub(super) columns: SourceColumns<'a>,
    pub(super) status: &'a SourceStatus,
    pub(super) sinks: SinkKinds,
    pub(super) mode: CursorMode,
    pub(super) stored: Option<&'a CursorCheckpoint>,
    /// See [`UpstreamWrites::lowest`](super::upstream::UpstreamWrites::lowest).
    pub(super) lowest_written: Option<Position>,
    /// The start of the run.
    pub(super) now: Position,
    pub(super) is_table: bool,
}

/// Decides for each row of a source whether it is new. All workers share it.
pub(super) struct CursorTracker {
    pub(super) column: String,
    pub(super) ty: CursorType,
    pub(super) mode: CursorMode,
    /// The mark of the checkpoint.
    pub(super) floor: Position,
    pub(super) rewind: Option<Rewind>,
    /// Whether the source has a key, so that a changed row is not mistaken for a new one.
    pub(super) has_key: bool,
    /// The older rows that the checkpoint knows.
    pub(super) sample: RowSample,
    /// Whether the checkpoint has the hashes that this run stores.
    has_same_basis: bool,
    supersession: Supersession,
    is_table: bool,
    basis: HashBasis,
    /// The first one is for `basis`.
    hashers: Vec<RowHasher>,
    /// For malformed records.
    key: Option<HashKey>,
    rule: MarkRule,
    progress: Mutex<Progress>,
}

struct Progress {
    /// Each comparison comes with the index of its hasher.
    comparison: Option<(Comparison, usize)>,
    repetitions: Vec<(Repetition, usize)>,
    window: WindowBuilder,
    stored_maximum: Position,
    /// As [`CursorCheckpoint::maximum`], for the rows of this run.
    maximum: Position,
    has_new_rows: bool,
    /// The lowest and the highest position of all rows with a value.
    range: Option<(Position, Position)>,
}

impl Progress {
    /// `continued` is the checkpoint whose mark applies.
    fn new(
        comparison: Option<(Comparison, usize)>,
        continued: Option<&CursorCheckpoint>,
        sample: RowSample,
        rewind: Option<Rewind>,
    ) -> Self {
        let window = match (continued.map(|stored| &stored.window), rewind) {
            (None, _) => WindowBuilder::new(START, sample),
            (Some(stored), Some(Rewind::Verify | Rewind::Rehash)) => {
                WindowBuilder::new(stored.mark, RowSample::default())
            }
            (Some(stored), _) => WindowBuilder::new(stored.mark, sample).with_passed(stored.passed),
        };

        Self {
            comparison,
            repetitions: Vec::new(),
            window,
            stored_maximum: continued.map_or(START, |stored| stored.maximum),
            maximum: START,
            has_new_rows: false,
            range: None,
        }
    }
}

/// What a run has found in a source.
pub(super) struct CursorOutcome {
    pub(super) checkpoint: CursorCheckpoint,
    /// Whether the checkpoint has to be committed.
    pub(super) is_changed: bool,
    /// `None` without an earlier checkpoint.
    pub(super) findings: Option<Findings>,
    /// Whether the source has lost its greatest value.
    pub(super) has_shrunk: bool,
    /// The keys that are no longer at or above the mark, for [`CursorTracker::has_older_row`].
    pub(super) missing_keys: BTreeSet<u64>,
    /// Whether [`Rewind::Verify`] has found other rows below the mark.
    pub(super) has_other_older_rows: bool,
    pub(super) range: Option<(Position, Position)>,
    /// The index of a replaced batch with rows that the run has not delivered again.
    pub(super) incomplete: Option<usize>,
}

impl CursorTracker {
    pub(super) fn new(settings: &CursorSettings<'_>) -> Result<Self, EngineError> {
        let CursorSettings { since, columns, .. } = settings;
        let (stored, sinks) = (settings.stored, settings.sinks);
        if columns.key.is_none() && !columns.sensitive.is_empty() {
            return Err(EngineError::bug(CONTEXT, "the mask key is missing"));
        }

        // An upsert needs each change of a row, whereas an append must not get a row twice. If the
        // key includes the cursor, a change is not a new version in either case.
        let key = source_key(settings);
        let identifying =
            key.filter(|key| sinks.appends && (!sinks.upserts || key.contains(&since.column)));
        let basis = columns.basis(&since.column, identifying);
        let (basis, supersession) = match key {
            _ if !sinks.upserts => (basis, Supersession::Never),
            Some(key) if !sinks.appends && !key.contains(&since.column) => {
                (basis.with_version_key(key), Supersession::Always)
            }
            _ if !sinks.appends => (basis, Supersession::Always),
            Some(key) if identifying.is_none() => {
                (basis.with_version_key(key), Supersession::SameKey)
            }
            _ => (basis, Supersession::SamePosition),
        };
        let hasher = columns.hasher(&basis);
        let hasher = hasher.ok_or_else(|| EngineError::bug(CONTEXT, "a column is missing"))?;
        let mut hashers = vec![hasher];

        let comparison = stored.map(|stored| {
            let (precision, index) = match columns.hasher(&stored.basis) {
                Some(hasher) if hasher.hashes_content() => {
                    (Precision::Content, register(&mut hashers, hasher))
                }
                Some(hasher) => (Precision::Identity, register(&mut hashers, hasher)),
                None => (Precision::Position, 0),
            };
            let key_hash = hashers[index].key_hash;
            let key_hash = key_hash.filter(|_| precision != Precision::Position);
            (
                Comparison::new(stored.window.clone(), precision, key_hash),
                index,
            )
        });

        let has_same_basis = stored.is_some_and(|stored| stored.basis == basis);
        let continued = stored.filter(|_| settings.mode != CursorMode::Rebase);
        let floor = continued.map_or(START, |stored| stored.window.mark);
        let rewind = Rewind::choose(settings, floor, has_same_basis);
        // The stored hashes would not show a change in a new column. And an older row must not
        // replace a known one, so a rewind delivers both.
        let redelivers = !sinks.appends && (!has_same_basis || rewind.is_some());
        let mode = match settings.mode {
            CursorMode::Resume if redelivers => CursorMode::Redeliver,
            mode => mode,
        };
        let horizon = settings.status.horizon.clone();
        let pending = continued.and_then(|stored| stored.pending.clone());
        let sample = match continued {
            Some(stored) if has_same_basis => stored.window.sample.clone(),
            Some(stored) => stored.window.sample.without_hashes(),
            None => RowSample::default(),
        };

        Ok(Self {
            column: since.column.clone(),
            ty: settings.ty.clone(),
            mode,
            floor,
            rewind,
            has_key: key.is_some(),
            sample: sample.clone(),
            has_same_basis,
            supersession,
            is_table: settings.is_table,
            basis,
            hashers,
            key: columns.key.clone(),
            rule: MarkRule::new(&settings.ty, since.lookback, settings.now, horizon, pending),
            progress: Mutex::new(Progress::new(comparison, continued, sample, rewind)),
        })
    }

    /// Registers a batch that the run replaces. Returns `false` if its rows cannot be recognized.
    pub(super) fn expect_repeated(
        &mut self,
        batch: &CursorCheckpoint,
        columns: &SourceColumns<'_>,
    ) -> bool {
        let hasher = columns.hasher(&batch.basis);
        let Some(hasher) = hasher.filter(|_| batch.is_for(&self.column, &self.ty)) else {
            return false;
        };

        // An upsert only needs the current version of each row.
        let is_upsert = self.supersession == Supersession::Always;
        let key_hash = hasher.key_hash.filter(|_| is_upsert);
        let index = register(&mut self.hashers, hasher);
        let repetition = Repetition::new(batch.window.clone(), key_hash);
        lock(&self.progress).repetitions.push((repetition, index));
        true
    }

    /// Whether a key relates the versions of a row, each of which is appended.
    pub(super) fn tracks_versions(&self) -> bool {
        self.supersession == Supersession::SameKey
    }

    /// The predicate that all rows of interest satisfy.
    pub(super) fn pushdown(&self) -> Option<ColumnComparison> {
        Some(ColumnComparison {
            or_null: true,
            ..self.predicate(Comparator::GreaterOrEqual, self.lowest_read())?
        })
    }

    /// Rows below this position are not looked at.
    fn lowest_read(&self) -> Position {
        match self.rewind {
            None => self.floor,
            Some(Rewind::Redeliver(lowest)) => lowest,
            Some(Rewind::Verify | Rewind::Rehash) => START,
        }
    }

    /// Compares the cursor with the value at or just below `position`.
    pub(super) fn predicate(
        &self,
        operator: Comparator,
        position: Position,
    ) -> Option<ColumnComparison> {
        Some(ColumnComparison {
            column: self.column.clone(),
            operator,
            value: self.ty.constant(position)?,
            or_null: false,
        })
    }

    /// The position and the [`RowHash::identity`] of each row.
    pub(super) fn identify(
        &self,
        batch: &RecordBatch,
    ) -> Result<Vec<(Position, u64)>, EngineError> {
        let hashes = self.hashers[0].hash(batch)?;
        let identities = hashes.into_iter().map(|hash| hash.identity);
        Ok(self.positions(batch)?.into_iter().zip(identities).collect())
    }

    /// Whether a row below the mark has one of these `keys`, as the checkpoint hashes them.
    pub(super) fn has_older_row(
        &self,
        batch: &RecordBatch,
        keys: &BTreeSet<u64>,
    ) -> Result<bool, EngineError> {
        let Some((_, hasher)) = lock(&self.progress).comparison else {
            return Ok(false);
        };

        let hashes = self.hashers[hasher].hash_keys(batch)?;
        let mut rows = self.positions(batch)?.into_iter().zip(hashes);
        Ok(rows.any(|(position, key)| position < self.floor && keys.contains(&key)))
    }

    fn positions(&self, batch: &RecordBatch) -> Result<Vec<Position>, EngineError> {
        let column = batch.column_by_name(&self.column);
        positions(column.ok_or_else(|| EngineError::bug(CONTEXT, "the cursor is missing"))?)
    }

    /// Returns which rows are new. Each row of the source must be passed exactly once.
    pub(super) fn select(
        &self,
        batch: &RecordBatch,
        is_valid: bool,
    ) -> Result<BooleanBuffer, EngineError> {
        let positions = self.positions(batch)?;
        let lowest_read = self.lowest_read();
        let in_window: BooleanBuffer = positions
            .iter()
            .map(|position| *position >= lowest_read)
            .collect();
        let rows = filter_record_batch(batch, &BooleanArray::new(in_window.clone(), None))
            .map_err(EngineError::context(CONTEXT))?;
        let hashes = self
            .hashers
            .iter()
            .map(|hasher| hasher.hash(&rows))
            .collect::<Result<Vec<_>, _>>()?;

        let mut progress = lock(&self.progress);
        for &position in positions.iter().filter(|position| **position != NULL) {
            let (lowest, highest) = progress.range.unwrap_or((position, position));
            progress.range = Some((lowest.min(position), highest.max(position)));
        }

        let is_new = in_window.set_indices().enumerate().map(|(index, row)| {
            let hash = |hasher: usize| hashes[hasher][index];
            self.observe(&mut progress, positions[row], is_valid, hash)
        });
        Ok(scatter(&in_window, is_new))
    }

    /// Whether a malformed record is new. It counts as an invalid row without a value.
    pub(super) fn select_malformed(&self, record: &MalformedRecord) -> bool {
        let hash = RowHash {
            identity: hash_bytes(record.raw.as_bytes(), self.key.as_ref()),
            content: 0,
        };
        self.observe(&mut lock(&self.progress), NULL, false, |_| hash)
    }

    /// Remembers a row, and returns whether it is new. `hash` takes the index of a hasher.
    fn observe(
        &self,
        progress: &mut Progress,
        position: Position,
        is_valid: bool,
        hash: impl Fn(usize) -> RowHash,
    ) -> bool {
        let fingerprint = |hasher: usize, state: RowState| RowFingerprint {
            position,
            is_valid,
            hash: hash(hasher),
            state,
        };
        let recognition = match &mut progress.comparison {
            Some((comparison, hasher)) => {
                comparison.observe(&fingerprint(*hasher, RowState::Known))
            }
            None => Recognition::New,
        };

        let is_new = match (recognition, self.mode) {
            (Recognition::New, mode) => mode != CursorMode::SkipAll,
            (Recognition::Summarized | Recognition::Older, CursorMode::Redeliver) => true,
            (Recognition::Listed, CursorMode::Redeliver) => is_valid,
            _ => false,
        };
        progress.has_new_rows |= is_new;

        if is_valid && position <= self.rule.latest {
            progress.maximum = progress.maximum.max(position);
        }
        // The checkpoint may already account for such a row.
        if position < self.floor && self.mode == CursorMode::Redeliver {
            return is_new;
        }

        if is_new && is_valid {
            for (repetition, hasher) in &mut progress.repetitions {
                repetition.observe(&fingerprint(*hasher, RowState::New));
            }
        }

        let state = if is_new {
            RowState::New
        } else {
            RowState::Known
        };
        progress.window.add(fingerprint(0, state));
        if progress.window.is_full() {
            self.advance(progress);
        }
        is_new
    }

    /// Raises the mark as far as the rows so far allow, and returns the greatest value.
    fn advance(&self, progress: &mut Progress) -> Position {
        let maximum = progress.maximum.max(progress.stored_maximum);
        let target = self.rule.target(maximum, &mut progress.window);
        progress.window.advance(target);
        maximum
    }

    /// Call it once, after the last row.
    pub(super) fn finish(&self) -> CursorOutcome {
        let progress = &mut *lock(&self.progress);
        let is_continued = self.has_same_basis && self.mode != CursorMode::Rebase;
        if let Some((comparison, _)) = progress.comparison.as_ref().filter(|_| is_continued) {
            // No mark ever passes a null, and rows of a table often get their value later.
            comparison
                .gone_rows(self.supersession, progress.has_new_rows)
                .filter(|row| !(self.is_table && row.position == NULL))
                .for_each(|row| progress.window.add(row));
        }

        let maximum = self.advance(progress);
        let pending = self.rule.next_pending(maximum, &mut progress.window);
        let comparison = progress.comparison.as_ref();
        CursorOutcome {
            checkpoint: CursorCheckpoint {
                column: self.column.clone(),
                ty: self.ty.clone(),
                maximum,
                pending,
                basis: self.basis.clone(),
                window: progress.window.finish(),
            },
            is_changed: progress.has_new_rows
                || !is_continued
                || self.mode != CursorMode::Resume
                || self.rewind.is_some(),
            has_other_older_rows: self.rewind == Some(Rewind::Verify)
                && comparison.is_some_and(|(comparison, _)| comparison.has_other_older_rows()),
            findings: comparison.map(|(comparison, _)| comparison.findings()),
            has_shrunk: progress.maximum < progress.stored_maximum,
            missing_keys: comparison
                .map(|(comparison, _)| comparison.missing_keys.clone())
                .unwrap_or_default(),
            range: progress.range,
            incomplete: progress
                .repetitions
                .iter()
                .position(|(repetition, _)| !repetition.is_complete()),
        }
    }
}

/// The `@key` of the contract, or else the primary key of the table, if the contract has its
/// columns.
fn source_key<'a>(settings: &CursorSettings<'a>) -> Option<&'a [String]> {
    let (contract, status) = (settings.columns.contract, settings.status);
    let of_table = status.primary_key.as_slice();
    let is_read =
        !of_table.is_empty() && of_table.iter().all(|name| contract.field(name).is_some());

    let of_contract = contract.keys.iter().find(|key| key.primary);
    of_contract
        .map(|key| key.columns.as_slice())
        .or(is_read.then_some(of_table))
}

/// Returns the index of `hasher`, which is added unless an equal one is there.
fn register(hashers: &mut Vec<RowHasher>, hasher: RowHasher) -> usize {
    if let Some(index) = hashers.iter().position(|known| *known == hasher) {
        return index;
    }

    hashers.push(hasher);
    hashers.len() - 1
}
