//! One source with `since=`: checks that its checkpoint still fits it, and builds the next one.
//!
//! If it does not fit, a scenario that only upserts reads the source again. One that appends fails,
//! unless the user accepts a gap.

use super::compare::Findings;
use super::cursor::{
    CursorCheckpoint, CursorMode, CursorOutcome, CursorSettings, CursorTracker, Rewind,
};
use super::filter::{NewRowFilter, OldRecords, OldRows};
use super::hasher::SourceColumns;
use super::position::{CursorType, MILLISECOND, Position, START};
use super::sample::RowSample;
use super::upstream::UpstreamWrites;
use super::window::MAX_LISTED;
use super::{ReadInputs, Redelivery, SinkKinds};
use crate::error::EngineError;
use crate::mask::MaskKey;
use crate::run::RunOptions;
use crate::run::context::RunContext;
use crate::run::datasets::Datasets;
use crate::run::identity::hash;
use arrow::array::RecordBatch;
use chrono::{DateTime, Utc};
use runi_io::StorageError;
use runi_io::dataset::{Fingerprint, WritePosition};
use runi_io::source::{
    ColumnComparison, Comparator, CursorColumn, ReadBefore, ReadOptions, SourceDemand,
    SourceIdentity, SourceSpec, SourceStatus, TableVersion, contract_schema,
};
use runi_model::ir::{IncrementalCursor, Pipeline, PipelineNode, SourceNode, StorageFormat};
use runi_model::record::RunRecord;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const OTHER_TABLE: &str = "is not the table that earlier runs have read";
const OTHER_DELTA_TABLE: &str = "is not the table that earlier runs have read (or has a new ID, as \
     after a delta-rs merge with `merge_schema=True`)";
const OTHER_CURSOR: &str = "was read by earlier runs with another `since=`, name or cursor type";
pub(in crate::run) const OTHER_PARTS: &str =
    "is not what earlier runs have read, because `@materialize` was added, moved or removed";
const REWOUND: &str = "has lost or replaced the newest rows that earlier runs have read, as after \
     a restore or a truncate";
const FUTURE_MARK: &str = "has a low-water mark in the future, because the clock was ahead in an \
     earlier run or is behind now";

/// What a checkpoint stores for one source, apart from its files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SourceCheckpoint {
    /// Increases with each change.
    revision: u64,
    identity: Option<SourceIdentity>,
    /// Identifies the files of a cursor, which have no `identity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    location: Option<Fingerprint>,
    /// See [`SourceStatus::generation`].
    generation: Option<String>,
    /// Only for a Delta table with `since=last`.
    pub(crate) version: Option<TableVersion>,
    cursor: Option<CursorCheckpoint>,
    /// How far a cursor has followed each dataset that Runi writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    upstream: Vec<WritePosition>,
    /// See [`SourceNode::is_materialized_step`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::run) is_materialized_step: bool,
}

impl SourceCheckpoint {
    /// Whether it may cover rows that are not in the version of a Delta table that `current` has.
    pub(in crate::run) fn has_rows_outside(&self, current: Option<&Self>) -> bool {
        let Some(read) = self.version else {
            return self.cursor.is_some();
        };

        !current.is_some_and(|current| {
            let both = self.identity.as_ref().zip(current.identity.as_ref());
            both.is_some_and(|(then, now)| then.matches(now))
                && current.version.map(|now| now.version) == Some(read.version)
        })
    }

    /// Whether it provably covers the Delta table of `current`, and no later version of it.
    pub(in crate::run) fn precedes(&self, current: &Self) -> bool {
        let version = |checkpoint: &Self| checkpoint.version.map(|read| read.version);
        let both = self.identity.as_ref().zip(current.identity.as_ref());
        both.is_some_and(|(then, now)| then.matches(now)) && version(self) <= version(current)
    }

    /// Whether it was made with the `since=` of `source`.
    fn has_cursor_of(&self, source: &SourceNode) -> bool {
        match (&self.cursor, &source.since) {
            (Some(cursor), Some(since)) => {
                cursor_type(source).is_some_and(|ty| cursor.is_for(&since.column, &ty))
            }
            (cursor, since) => cursor.is_none() && since.is_none(),
        }
    }
}

/// What all incremental sources of a run have in common.
pub(in crate::run) struct SourceSettings<'a> {
    pub(in crate::run) pipeline: &'a Pipeline,
    pub(in crate::run) options: &'a RunOptions,
    pub(in crate::run) datasets: &'a Datasets,
    pub(in crate::run) mask_key: Option<&'a MaskKey>,
    pub(in crate::run) started: DateTime<Utc>,
    /// The checkpoints of the sources. `None` in the first run.
    pub(in crate::run) stored: Option<&'a BTreeMap<String, SourceCheckpoint>>,
    /// The batches that the run must deliver again in full, each with the name of its sink.
    pub(in crate::run) replaced: Vec<(&'a str, &'a ReadInputs)>,
    /// What earlier attempts of the run have asked for, by source.
    pub(in crate::run) redeliveries: &'a BTreeMap<String, Redelivery>,
}

impl SourceSettings<'_> {
    fn now(&self) -> Position {
        Position::from(self.started.timestamp_millis()) * MILLISECOND
    }

    /// The checkpoint of a source. It survives a rename if the source has the same table, or the
    /// same files and cursor.
    fn find(
        &self,
        name: &str,
        source: &SourceNode,
        identity: Option<&SourceIdentity>,
    ) -> Option<&SourceCheckpoint> {
        self.stored?.get(name).or_else(|| {
            self.orphans().find(|orphan| {
                let both = orphan.identity.as_ref().zip(identity);
                let has_same_files =
                    orphan.location.is_some() && orphan.location == cursor_location(source);

                both.is_some_and(|(stored, current)| stored.matches(current))
                    || has_same_files && orphan.has_cursor_of(source)
            })
        })
    }

    /// The checkpoints of sources that the scenario no longer has.
    fn orphans(&self) -> impl Iterator<Item = &SourceCheckpoint> {
        let stored = self.stored.into_iter().flatten();
        stored
            .filter(|(name, _)| self.pipeline.sources().all(|(node, _)| node.name != **name))
            .map(|(_, checkpoint)| checkpoint)
    }

    /// With a `range`, the horizon only has to hold for these rows.
    fn status(
        &self,
        name: &str,
        source: &SourceNode,
        range: Option<&ColumnComparison>,
    ) -> Result<SourceStatus, EngineError> {
        if !source.location.format.is_table() {
            return Ok(SourceStatus::default());
        }

        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let demand = SourceDemand::within(range.cloned());
        let spec = SourceSpec {
            demand: Some(&demand),
            interrupt: &self.options.interrupt,
            ..SourceSpec::of(name, &source.location, contract, &self.options.root)
        };
        let cursor = source.since.as_ref().map(|since| CursorColumn {
            name: &since.column,
            is_integer: cursor_type(source) == Some(CursorType::Integer),
        });

        match self.options.connectors.status(&spec, cursor) {
            // Reading the source reports this.
            Err(StorageError::NoInput { .. }) => Ok(SourceStatus::default()),
            status => Ok(status?),
        }
    }

    /// Why the checkpoint does not fit the source, as a phrase that continues "the source …".
    fn mismatch(
        &self,
        source: &SourceNode,
        stored: Option<&SourceCheckpoint>,
        status: &SourceStatus,
    ) -> Option<&'static str> {
        let Some(stored) = stored else {
            // The tables have the rows of this source, which have reached them through another.
            if self.stored.is_some() && source.is_materialized_step
                || self.orphans().any(|orphan| orphan.is_materialized_step)
            {
                return Some(OTHER_PARTS);
            }

            // A new source with `since=last` is harmless, because files are known by their paths.
            let may_be_renamed = source.since.is_some() && self.stored.is_some()
                || self.orphans().any(|orphan| orphan.cursor.is_some());
            return may_be_renamed.then_some(OTHER_CURSOR);
        };

        if !stored.has_cursor_of(source) {
            return Some(OTHER_CURSOR);
        }

        let (now, horizon) = (self.now(), status.horizon.as_ref());
        let clock = horizon.map_or(now, |horizon| horizon.value.max(now));
        let cursor = stored.cursor.as_ref();
        if cursor.is_some_and(|cursor| cursor.is_ahead_of(clock)) {
            return Some(FUTURE_MARK);
        }

        let (stored, current) = stored.identity.as_ref().zip(status.identity.as_ref())?;
        (!stored.matches(current)).then_some(match source.location.format {
            StorageFormat::Delta => OTHER_DELTA_TABLE,
            _ => OTHER_TABLE,
        })
    }
}

/// Where a run starts to read a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    Checkpoint,
    Beginning,
    /// After the rows that the source has now.
    End,
}

pub(in crate::run) struct IncrementalSource {
    name: String,
    slug: String,
    source: SourceNode,
    sinks: SinkKinds,
    status: SourceStatus,
    /// The checkpoint that the tables have, even if it does not fit.
    pub(in crate::run) stored: Option<SourceCheckpoint>,
    /// Why it does not fit.
    mismatch: Option<&'static str>,
    start: Start,
    cursor: Option<Arc<CursorTracker>>,
    upstream: UpstreamWrites,
    /// The sink of each batch that the cursor expects to be repeated.
    repeated: Vec<String>,
}

impl IncrementalSource {
    /// Asks the source for its status. Call it before any source is opened.
    ///
    /// # Errors
    /// If the checkpoint does not fit the source, and its rows would be appended twice or skipped.
    pub(in crate::run) fn new(
        node: &PipelineNode,
        source: &SourceNode,
        settings: &SourceSettings<'_>,
    ) -> Result<Self, EngineError> {
        let range = settings
            .find(&node.name, source, None)
            .filter(|_| !settings.options.stream.accepts_gaps)
            .and_then(|stored| stored.cursor.as_ref()?.rows_from_mark());
        let mut status = settings.status(&node.name, source, range.as_ref())?;

        let stored = settings.find(&node.name, source, status.identity.as_ref());
        let is_rewound = settings.redeliveries.get(&node.name) == Some(&Redelivery::All);
        let mismatch = settings
            .mismatch(source, stored, &status)
            .or(is_rewound.then_some(REWOUND));
        if mismatch.is_some() && range.is_some() {
            status = settings.status(&node.name, source, None)?;
        }

        let mut incremental = Self {
            name: node.name.clone(),
            slug: settings.pipeline.slug.clone(),
            source: source.clone(),
            sinks: SinkKinds::of(settings.pipeline),
            status,
            stored: stored.cloned(),
            mismatch,
            start: Start::Checkpoint,
            cursor: None,
            upstream: UpstreamWrites::default(),
            repeated: Vec::new(),
        };
        incremental.start = match mismatch {
            None => Start::Checkpoint,
            Some(_) if !incremental.sinks.appends => Start::Beginning,
            Some(why) if !settings.options.stream.accepts_gaps => {
                return Err(incremental.replaced_error(why));
            }
            // The mark may still be meaningful, as for a copy of the table.
            Some(OTHER_TABLE | OTHER_DELTA_TABLE) if source.since.is_some() => Start::Checkpoint,
            Some(_) => Start::End,
        };

        incremental.check_replaced_batches(settings)?;
        if let Some(since) = &source.since {
            incremental.track_cursor(node, since, settings)?;
        }
        Ok(incremental)
    }

    /// Fails if a batch to be replaced has come from another table, or from a cursor that is gone.
    fn check_replaced_batches(&self, settings: &SourceSettings<'_>) -> Result<(), EngineError> {
        for (sink, batch) in &settings.replaced {
            let Some(batch) = batch.sources.get(&self.name) else {
                continue;
            };

            let both = batch.identity.as_ref().zip(self.status.identity.as_ref());
            let is_other_table = both.is_some_and(|(then, now)| !then.matches(now));
            if is_other_table || batch.cursor.is_some() != self.source.since.is_some() {
                return Err(self.gone_error(sink));
            }
        }
        Ok(())
    }

    fn track_cursor(
        &mut self,
        node: &PipelineNode,
        since: &IncrementalCursor,
        settings: &SourceSettings<'_>,
    ) -> Result<(), EngineError> {
        let (Some(binding), Some(ty)) = (&self.source.contract, cursor_type(&self.source)) else {
            let why = format!("the source has no suitable `{}`", since.column);
            return Err(EngineError::bug("cannot find the new rows", why));
        };

        let states = settings.datasets.source_states(&node.name);
        let followed = self.resumed().map(|stored| stored.upstream.as_slice());
        self.upstream =
            UpstreamWrites::since(followed.unwrap_or_default(), states, &since.column, &ty);

        let mode = match self.start {
            Start::End => CursorMode::SkipAll,
            _ if self.sinks.appends && settings.options.stream.accepts_gaps => CursorMode::Rebase,
            _ if settings.redeliveries.contains_key(&self.name) => CursorMode::Redeliver,
            _ => CursorMode::Resume,
        };
        let schema = contract_schema(&binding.contract);
        let cursor = CursorSettings {
            since,
            ty,
            columns: SourceColumns {
                schema: &schema,
                contract: &binding.contract,
                sensitive: &node.sensitive,
                file_time: self.source.location.shape.file_modified.as_ref(),
                key: settings.mask_key.map(MaskKey::row_hash_key),
            },
            status: &self.status,
            sinks: self.sinks,
            mode,
            stored: self.resumed().and_then(|stored| stored.cursor.as_ref()),
            lowest_written: self.upstream.lowest,
            now: settings.now(),
            is_table: self.source.location.format.is_table(),
        };
        let mut tracker = CursorTracker::new(&cursor)?;

        let mut repeated = Vec::new();
        for (sink, batch) in &settings.replaced {
            let batch = batch.sources.get(&self.name);
            let Some(batch) = batch.and_then(|batch| batch.cursor.as_ref()) else {
                continue;
            };
            if !tracker.expect_repeated(batch, &cursor.columns) {
                return Err(self.gone_error(sink));
            }
            repeated.push((*sink).to_owned());
        }

        (self.cursor, self.repeated) = (Some(Arc::new(tracker)), repeated);
        Ok(())
    }

    /// The checkpoint that the run continues.
    pub(in crate::run) fn resumed(&self) -> Option<&SourceCheckpoint> {
        self.stored
            .as_ref()
            .filter(|_| self.start == Start::Checkpoint)
    }

    /// Whether the run drops the checkpoint, and reads all rows. Files with `since=last` never do,
    /// because the run still skips those that it knows.
    pub(in crate::run) fn starts_over(&self) -> bool {
        let reads_files = self.source.only_new && !self.source.location.format.is_table();
        self.start == Start::Beginning && !reads_files
    }

    /// Whether the run may deliver rows that earlier runs have delivered.
    pub(in crate::run) fn redelivers(&self) -> bool {
        let mode = self.cursor.as_ref().map(|cursor| cursor.mode);
        self.starts_over() || mode == Some(CursorMode::Redeliver)
    }

    /// The revision of the checkpoint, or the table version in it, if the same input has other new
    /// rows for another one.
    pub(in crate::run) fn revision(&self) -> Option<u64> {
        let revision = self.stored.as_ref().map(|stored| stored.revision);
        match self.mismatch {
            Some(_) => Some(revision.unwrap_or_default()),
            None if self.cursor.is_some() => revision,
            // Consecutive commits to a table can add files with the very same bytes.
            None => Some(self.resumed()?.version?.version),
        }
    }

    /// The predicate to push down into the source.
    pub(in crate::run) fn pushdown(&self) -> Option<ColumnComparison> {
        self.cursor.as_ref()?.pushdown()
    }

    /// The stage that drops old rows, unless all rows are new. Call it after the source was opened.
    pub(in crate::run) fn filter(&self, read: &ReadBefore) -> Option<NewRowFilter> {
        Some(match &self.cursor {
            Some(cursor) => NewRowFilter::new(&self.name, OldRows::Cursor(Arc::clone(cursor))),
            None => NewRowFilter::with_old_records(&self.name, &self.old_records(read)?),
        })
    }

    /// `None` if the source needs no filter.
    pub(in crate::run) fn old_records(&self, read: &ReadBefore) -> Option<OldRecords> {
        if self.cursor.is_some() || self.start == Start::End {
            return Some(OldRecords::All);
        }

        let files = read.old_records(&self.name);
        (!files.is_empty()).then_some(OldRecords::First(files))
    }

    /// Returns the next checkpoint, unless the stored one is still right. `version` is that of the
    /// Delta table that `since=last` has read.
    ///
    /// # Errors
    /// If the run may have skipped or repeated rows. [`EngineError::RowsUnrecognized`] asks for
    /// another attempt.
    pub(in crate::run) fn finish(
        &self,
        context: &RunContext,
        version: Option<TableVersion>,
        record: &mut RunRecord,
    ) -> Result<Option<SourceCheckpoint>, EngineError> {
        let mut cursor = None;
        let mut is_changed = self.mismatch.is_some() || self.stored.is_none() || version.is_some();
        if let Some(tracker) = &self.cursor {
            let mut outcome = tracker.finish();
            let verified = self.verify(tracker, &mut outcome, context, record);
            // Another attempt delivers more rows, which may complete the batch.
            let is_retried = matches!(verified, Err(EngineError::RowsUnrecognized { .. }));
            if let Some(sink) = outcome.incomplete.and_then(|at| self.repeated.get(at))
                && !is_retried
            {
                return Err(self.gone_error(sink));
            }
            verified?;
            record.notices.extend(self.rewind_notice(tracker));

            let name = format!("{}.{}", self.name, tracker.column);
            let maximum = outcome.checkpoint.maximum_text();
            record.checkpoints.insert(name, maximum);
            is_changed |= outcome.is_changed;
            cursor = Some(outcome.checkpoint);
        }

        if let Some(why) = self.mismatch {
            let result = if self.start == Start::Beginning {
                "it is read from the start"
            } else {
                "some of its rows may have been skipped"
            };
            let notice = format!("source `{}` {why}, so {result}", self.name);
            record.notices.push(notice);
        }

        let stored = self.stored.as_ref();
        Ok(is_changed.then(|| SourceCheckpoint {
            revision: stored.map_or(1, |stored| stored.revision.saturating_add(1)),
            identity: self.status.identity.clone(),
            location: cursor_location(&self.source),
            generation: self.status.generation.clone(),
            version,
            cursor,
            upstream: self.upstream.positions.clone(),
            is_materialized_step: self.source.is_materialized_step,
        }))
    }

    /// Says why rows below the mark were delivered.
    fn rewind_notice(&self, tracker: &CursorTracker) -> Option<String> {
        let from = match tracker.rewind? {
            Rewind::Redeliver(START) => "the start".to_owned(),
            Rewind::Redeliver(lowest) => tracker.ty.text(lowest),
            Rewind::Verify | Rewind::Rehash => return None,
        };
        Some(format!(
            "source `{}` may have new or changed rows with an earlier `{}`, so it is read again \
             from {from}",
            self.name, tracker.column
        ))
    }

    /// Checks that the checkpoint has told new rows from old ones correctly.
    fn verify(
        &self,
        tracker: &CursorTracker,
        outcome: &mut CursorOutcome,
        context: &RunContext,
        record: &mut RunRecord,
    ) -> Result<(), EngineError> {
        let findings = outcome.findings;
        let Some(findings) = findings.filter(|_| tracker.mode != CursorMode::Rebase) else {
            return Ok(());
        };
        let column = &tracker.column;

        if self.is_rewound(tracker, outcome, &findings, context)?
            || self.has_reverted_row(tracker, outcome, context)?
        {
            return Err(self.retry_or(Redelivery::All, self.replaced_error(REWOUND)));
        }
        if outcome.has_other_older_rows {
            return Err(self.ambiguous_error(format!(
                "its rows with `{column}` below {} have changed since earlier runs read them, and \
                 an append cannot tell which of them are new; `mode=merge` follows such changes",
                tracker.ty.text(tracker.floor)
            )));
        }
        if !findings.has_same_summaries && tracker.mode == CursorMode::Resume {
            let what = format!(
                "more rows have a recent or no `{column}` than the {MAX_LISTED} that a checkpoint \
                 can list, and some of them have changed; name a finer cursor, declare its time \
                 zone, or shorten `lookback=`"
            );
            return Err(self.retry_or(Redelivery::Window, self.ambiguous_error(what)));
        }

        // With a key, such a row is a new version, unless the key can no longer be compared.
        let may_be_duplicate = !tracker.has_key || !findings.compares_identities;
        if let Some(position) = findings.ambiguous
            && self.sinks.appends
            && may_be_duplicate
        {
            return Err(self.ambiguous_error(format!(
                "a row whose `{column}` is {} may be new, or a changed one that was appended \
                 before; to tell these apart, the contract of the source needs a stable `@key`",
                tracker.ty.text(position)
            )));
        }

        if let Some(position) = findings.returned
            && self.sinks.appends
            && !tracker.tracks_versions()
        {
            return Err(self.ambiguous_error(format!(
                "a row whose `{column}` is {} was appended before, and is back after other rows \
                 that may have replaced it in a merge; give the contract of the source a `@key` \
                 without `{column}`",
                tracker.ty.text(position)
            )));
        }

        if findings.changed > 0 && self.sinks.appends {
            record.notices.push(format!(
                "source `{}` has changed {} of the appended rows, but not their `{column}`, so \
                 they are not added again",
                self.name, findings.changed
            ));
        }
        Ok(())
    }

    /// Whether the source has gone back, so that new rows can have old cursor values. A deleted or
    /// updated newest row alone is no sign of this.
    fn is_rewound(
        &self,
        tracker: &CursorTracker,
        outcome: &mut CursorOutcome,
        findings: &Findings,
        context: &RunContext,
    ) -> Result<bool, EngineError> {
        // A restarted sequence gives known keys to new rows, which an append would leave out.
        let is_integer = tracker.ty == CursorType::Integer;
        let reuses_keys = is_integer && findings.changed > 0 && self.sinks.appends;
        if reuses_keys && (findings.has_lost_track || outcome.has_shrunk) {
            return Ok(true);
        }
        if !findings.has_lost_track || tracker.floor == START {
            return Ok(false);
        }

        let reuses_values = is_integer && (findings.changed > 0 || findings.ambiguous.is_some());
        let is_below_mark = outcome
            .range
            .is_none_or(|(_, highest)| highest < tracker.floor);
        let generation = self.resumed().and_then(|stored| stored.generation.as_ref());
        let is_same_generation = generation == self.status.generation.as_ref();
        // A digest has no keys, so its rows may have moved below the mark.
        let may_be_reverted = findings.lost_summarized_rows > 0 && !self.sinks.appends;
        if !is_below_mark && !reuses_values && !may_be_reverted && is_same_generation {
            return self.is_refilled(tracker, outcome, context);
        }

        // An integer may be used again. Without a key, an undone update would look like a delete.
        let may_be_deleted = !is_integer
            && is_same_generation
            && tracker.has_key
            && findings.compares_identities
            && findings.lost_summarized_rows == 0
            && tracker.rewind.is_none();
        if may_be_deleted && self.is_intact_up_to_mark(tracker, context)? {
            return Ok(false);
        }

        // A queue that was drained has no row that the mark could hide.
        let has_read_older_row = outcome
            .range
            .is_some_and(|(lowest, _)| lowest < tracker.floor);
        if has_read_older_row {
            return Ok(true);
        }

        let older = tracker.predicate(Comparator::LessOrEqual, tracker.floor);
        self.find_row(tracker, context, older.as_ref(), |position, _| {
            position < tracker.floor
        })
    }

    /// Whether the newest row that the mark has passed is still the last one below it. If so, a
    /// restore can only have affected the rows that the checkpoint lists.
    fn is_intact_up_to_mark(
        &self,
        tracker: &CursorTracker,
        context: &RunContext,
    ) -> Result<bool, EngineError> {
        let Some(newest) = tracker.sample.newest_below(tracker.floor) else {
            return Ok(false);
        };

        let mut has_newest = false;
        let from_newest = tracker.predicate(Comparator::GreaterOrEqual, newest);
        let is_unknown = |position: Position, identity: u64| {
            has_newest |= position == newest && tracker.sample.contains(position, identity);
            newest < position && position < tracker.floor
        };
        let has_unknown_row = self.find_row(tracker, context, from_newest.as_ref(), is_unknown)?;
        Ok(has_newest && !has_unknown_row)
    }

    /// Whether a row has moved below the mark. This proves a restore even if other rows have stayed
    /// in place. It takes a scan, but only if a recent key seems to be deleted.
    fn has_reverted_row(
        &self,
        tracker: &CursorTracker,
        outcome: &CursorOutcome,
        context: &RunContext,
    ) -> Result<bool, EngineError> {
        // A run with a rewind already accounts for the rows below the mark.
        if outcome.missing_keys.is_empty() || tracker.floor == START || tracker.rewind.is_some() {
            return Ok(false);
        }

        let older = tracker.predicate(Comparator::LessOrEqual, tracker.floor);
        self.find_batch(context, older.as_ref(), |batch| {
            tracker.has_older_row(batch, &outcome.missing_keys)
        })
    }

    /// Whether the source has rows below the mark, but none of the sampled ones.
    fn is_refilled(
        &self,
        tracker: &CursorTracker,
        outcome: &mut CursorOutcome,
        context: &RunContext,
    ) -> Result<bool, EngineError> {
        let is_sampled = |position, identity| tracker.sample.contains(position, identity);

        // If the newest rows are updated before each run, this lookup saves a scan each time.
        if let Some(median) = tracker.sample.median() {
            let at_median = tracker.predicate(Comparator::Equal, median);
            if self.find_row(tracker, context, at_median.as_ref(), is_sampled)? {
                return Ok(false);
            }
        }

        // A new sample lets the next lookup succeed.
        let (mut current, mut has_sampled_row) = (RowSample::default(), false);
        let older = tracker.predicate(Comparator::LessOrEqual, tracker.floor);
        self.find_row(tracker, context, older.as_ref(), |position, identity| {
            if position < tracker.floor {
                current.add(position, identity);
                has_sampled_row |= is_sampled(position, identity);
            }
            false
        })?;

        let is_refilled = !current.is_empty() && !has_sampled_row;
        outcome.checkpoint.resample(tracker.floor, current);
        Ok(is_refilled)
    }

    /// Reads the source again, until `matches` accepts the position and the identity of a row. It may
    /// also get rows that do not satisfy `predicate`.
    fn find_row(
        &self,
        tracker: &CursorTracker,
        context: &RunContext,
        predicate: Option<&ColumnComparison>,
        mut matches: impl FnMut(Position, u64) -> bool,
    ) -> Result<bool, EngineError> {
        self.find_batch(context, predicate, |batch| {
            let mut rows = tracker.identify(batch)?.into_iter();
            Ok(rows.any(|(position, identity)| matches(position, identity)))
        })
    }

    fn find_batch(
        &self,
        context: &RunContext,
        predicate: Option<&ColumnComparison>,
        mut matches: impl FnMut(&RecordBatch) -> Result<bool, EngineError>,
    ) -> Result<bool, EngineError> {
        let source = &self.source;
        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let demand = SourceDemand::within(predicate.cloned());
        let spec = SourceSpec {
            demand: Some(&demand),
            interrupt: &context.interrupt,
            ..SourceSpec::of(&self.name, &source.location, contract, &context.root)
        };

        let opened = context.connectors.read(&spec, &ReadOptions::default())?;
        while let Some(mut piece) = opened.reader.next()? {
            while let Some(decoded) = piece.next_batch()? {
                if matches(&decoded.rows.batch)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Asks for another attempt if that is harmless, and otherwise returns `error`.
    fn retry_or(&self, redelivery: Redelivery, error: EngineError) -> EngineError {
        if self.sinks.appends {
            return error;
        }

        EngineError::RowsUnrecognized {
            source_name: self.name.clone(),
            redelivery,
        }
    }

    fn replaced_error(&self, why: &'static str) -> EngineError {
        EngineError::SourceReplaced {
            slug: self.slug.clone(),
            source_name: self.name.clone(),
            why,
        }
    }

    fn ambiguous_error(&self, what: String) -> EngineError {
        EngineError::RowsAmbiguous {
            slug: self.slug.clone(),
            source_name: self.name.clone(),
            what,
        }
    }

    fn gone_error(&self, sink: &str) -> EngineError {
        EngineError::RecordsGone {
            slug: self.slug.clone(),
            source_name: self.name.clone(),
            what: format!(
                "some rows are gone or have changed, but they belong to a batch that `{sink}` has \
                 and other tables lack"
            ),
        }
    }
}

/// The value for [`SourceCheckpoint::location`].
fn cursor_location(source: &SourceNode) -> Option<Fingerprint> {
    let reads_files = source.since.is_some() && !source.location.format.is_table();
    reads_files.then(|| Fingerprint::of([hash(&source.location)]))
}

fn cursor_type(source: &SourceNode) -> Option<CursorType> {
    let schema = contract_schema(&source.contract.as_ref()?.contract);
    let (_, field) = schema.column_with_name(&source.since.as_ref()?.column)?;
    CursorType::of(field.data_type())
}
