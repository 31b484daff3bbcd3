//! Checkpoints for incremental scenarios (`since=`), which record what has been read so far.
//!
//! Each output table stores the checkpoint in the same commit as its rows, so any node can resume
//! from it. If a node fails between the commits of two tables, one table is a batch ahead; the next
//! run then resumes before that batch and replaces it. A table can also be behind because it is new
//! or was restored, and the input may have changed since. A run therefore only replaces rows that
//! it has actually reread.

use super::RunOptions;
use super::identity::{input_path, writer_id};
use super::since::{CountBuckets, CursorCounts, cursor_name};
use super::stream::StreamState;
use crate::error::EngineError;
use chrono::{DateTime, Utc};
use runi_io::StorageError;
use runi_io::connector::StateTarget;
use runi_io::redaction::SourcePrivacy;
use runi_io::sink::{CheckpointChange, NO_CHECKPOINT, NewCheckpoint};
use runi_io::source::{ReadBefore, ReadInputs, ReadStamp};
use runi_model::diagnostics::quoted_list;
use runi_model::document::DocumentVersion;
use runi_model::ir::{Pipeline, RowRoute, SinkNode, SourceNode, WriteMode};
use runi_model::record::{BatchRecord, FileRecord, RunRecord};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};

/// The maximum decompressed size, which guards against corrupt or malicious checkpoints. It is
/// enough for about five million files.
const MAX_BYTES: u64 = 1 << 30;

/// The checkpoint that a table stores with each batch.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RunCheckpoint {
    version: DocumentVersion<1>,
    pub(super) id: i64,
    /// The ID of the checkpoint that the batch resumed from.
    from: i64,
    /// The number of earlier batches. Streams keep this count in their state instead.
    #[serde(default)]
    number: u64,
    /// See [`BatchRecord::inputs`].
    inputs: Option<String>,
    before: ReadInputs,
    added: ReadInputs,
    /// The files that the batch scanned for `since=COLUMN`.
    searched: BTreeSet<String>,
    /// See [`CursorCounts::new`], by cursor name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    buckets: BTreeMap<String, CountBuckets>,
    /// The state of a stream before the batch, and after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stream: Option<(StreamState, StreamState)>,
    /// The earlier checkpoints that the stream still has to delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) recent: Vec<i64>,
}

impl RunCheckpoint {
    /// Builds the checkpoint for a stream batch that resumed from the checkpoint `from`.
    pub(super) fn for_stream(
        from: i64,
        before: StreamState,
        after: StreamState,
        recent: Vec<i64>,
    ) -> Result<NewCheckpoint, EngineError> {
        Self {
            id: new_id(),
            from,
            stream: Some((before, after)),
            recent,
            ..Self::default()
        }
        .to_new()
    }

    fn to_new(&self) -> Result<NewCheckpoint, EngineError> {
        Ok(NewCheckpoint {
            id: self.id,
            bytes: self
                .encode()
                .map_err(EngineError::context("cannot store what the run has read"))?
                .into(),
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let mut text = Vec::new();
        zstd::Decoder::new(bytes)?
            .take(MAX_BYTES)
            .read_to_end(&mut text)?;
        Ok(serde_json::from_slice(&text)?)
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        zstd::bulk::compress(&serde_json::to_vec(self)?, 1)
    }
}

/// What to do with a batch that only some outputs have committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartialBatch {
    /// Resume before the batch, and replace it.
    Redo,
    /// Resume after the batch, which leaves a gap in the other outputs.
    Skip,
}

/// The checkpoint that a run resumes from.
#[derive(Debug)]
pub(crate) struct ResumePoint {
    pub(crate) read: ReadBefore,
    id: i64,
    /// See [`RunCheckpoint::number`], for the next batch.
    number: u64,
    /// The input digest of the previous batch, unless a table is ahead of it.
    inputs: Option<String>,
    /// The checkpoint of each table, by the name of its sink. Empty with `--rerun`.
    found: BTreeMap<String, i64>,
    /// See [`RunCheckpoint::searched`], for the batch before this checkpoint.
    searched: BTreeSet<String>,
    ahead: Vec<AheadTable>,
    reads_all: bool,
    accepts_gaps: bool,
}

/// A table that is one batch ahead of the others.
#[derive(Debug)]
struct AheadTable {
    sink: String,
    /// Whether the run removes valid rows of this batch.
    loses_rows: bool,
    batch: RunCheckpoint,
}

/// A sink, and the checkpoint in its table.
pub(super) type CheckpointedSink<'a> = (&'a SinkNode, RunCheckpoint);

impl ResumePoint {
    /// Reads the checkpoints of the scenario's tables. Returns `None` if no source is incremental.
    ///
    /// # Errors
    ///
    /// If a table cannot be read, or no run can bring all tables to the same checkpoint.
    pub(super) fn find(
        pipeline: &Pipeline,
        options: &RunOptions,
        partial: PartialBatch,
    ) -> Result<Option<Self>, EngineError> {
        if !options.recorded
            || !pipeline
                .sources()
                .any(|(_, source)| source.reads_only_new())
        {
            return Ok(None);
        }

        let reads_all = options.rerun.mode_for(pipeline).ignores_checkpoints();
        let tables = pipeline
            .sinks
            .iter()
            .filter(|sink| sink.location.format.is_table() && !reads_all);
        let mut tables = tables
            .map(|sink| Ok((sink, load_checkpoint(pipeline, sink, options)?)))
            .collect::<Result<Vec<CheckpointedSink<'_>>, EngineError>>()?;

        // A table's state before its last batch is gone, so a scenario that reads its own output
        // cannot rewind.
        let can_rewind =
            partial == PartialBatch::Redo && !pipeline.sources().any(|(_, source)| source.previous);
        let accepts_gaps = options.stream.accepts_gaps;
        let (id, found) = common_checkpoint(&mut tables, can_rewind, accepts_gaps)?;
        if !accepts_gaps
            && tables
                .iter()
                .any(|(_, checkpoint)| checkpoint.stream.is_some())
        {
            return Err(EngineError::StateNotKept {
                slug: pipeline.slug.clone(),
                why: "the scenario is no longer a stream".to_owned(),
            });
        }

        let mut read = ReadInputs::default();
        let mut inputs = None;
        let mut searched = BTreeSet::new();
        let mut ahead = Vec::new();
        let number = tables
            .iter()
            .map(|(_, checkpoint)| {
                checkpoint
                    .number
                    .saturating_add(u64::from(checkpoint.id == id))
            })
            .max()
            .unwrap_or_default();
        for (sink, mut batch) in tables {
            read = std::mem::take(&mut batch.before);
            if batch.id == id {
                read.extend(batch.added);
                (inputs, searched) = (batch.inputs, batch.searched);
            } else {
                ahead.push(AheadTable {
                    sink: sink.name.clone(),
                    loses_rows: sink.mode == WriteMode::Append && sink.route != RowRoute::Invalid,
                    batch,
                });
            }
        }

        ahead.sort_by_key(|ahead| !ahead.loses_rows);
        let replaced = ahead
            .iter()
            .filter(|ahead| ahead.loses_rows)
            .flat_map(|ahead| ahead.batch.added.files.clone())
            .collect();
        let read = ReadBefore::new(read, replaced, SourcePrivacy::new(pipeline), &options.root);
        let inputs = inputs.filter(|_| ahead.is_empty());

        Ok(Some(Self {
            read,
            id,
            number,
            inputs,
            found,
            searched,
            ahead,
            reads_all,
            accepts_gaps,
        }))
    }

    /// The `since=COLUMN` cursor that the run resumes from, and the cursor of the batch it
    /// replaces.
    pub(super) fn cursors(&self, name: &str) -> [Option<String>; 2] {
        [
            Some(&self.read.read),
            self.ahead.first().map(|ahead| &ahead.batch.added),
        ]
        .map(|read| read?.values.get(name).cloned())
    }

    /// See [`gap`].
    pub(super) fn gap(&self, pipeline: &Pipeline) -> Option<String> {
        gap(pipeline, &self.found)
    }

    /// Whether an earlier run has committed a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        self.id != NO_CHECKPOINT
    }

    /// Computes the checkpoint update for a successful run. `has_rows` is whether any sink received
    /// a row.
    ///
    /// # Errors
    ///
    /// If the run would replace a batch without having reread all of its inputs.
    pub(super) fn change(
        &self,
        pipeline: &Pipeline,
        record: &RunRecord,
        counts: &BTreeMap<String, CursorCounts>,
        batch: Option<&BatchRecord>,
        started: DateTime<Utc>,
        has_rows: bool,
    ) -> Result<CheckpointChange, EngineError> {
        let added = self.added(pipeline, record, started);
        let by_column = |input: &&FileRecord| {
            source(pipeline, &input.name).is_some_and(|source| source.since.is_some())
        };
        let name = |input: &FileRecord| {
            if input_path(pipeline, input) == input.path {
                self.read.name(input)
            } else {
                input_path(pipeline, input).to_owned()
            }
        };
        let searched: BTreeSet<String> = record.inputs.iter().filter(by_column).map(name).collect();

        let slug = &pipeline.slug;
        if let Some((ahead, missing)) = self
            .ahead
            .iter()
            .find_map(|ahead| Some((ahead, self.missing(ahead, &added, &searched, counts)?)))
        {
            let what = format!(
                "{missing} are gone, but they belong to a batch that `{}` has and other tables \
                 lack",
                ahead.sink
            );
            let source_name = pipeline
                .sources()
                .find(|(_, source)| source.reads_only_new())
                .map(|(node, _)| node.name.clone());
            return Err(EngineError::RecordsGone {
                slug: slug.clone(),
                source_name: source_name.unwrap_or_default(),
                what,
            });
        }

        if let Some(input) = record
            .inputs
            .iter()
            .find(|input| self.is_other_table(pipeline, input))
        {
            let message = format!(
                "is a different table from the one that earlier runs read, so their checkpoint \
                 would skip its older rows; delete the tables of the scenario to reload them, or \
                 continue from this checkpoint: `runi run {slug} --accept-gaps`"
            );
            return Err(EngineError::Storage(StorageError::BadInput {
                source_name: input.name.clone(),
                file: name(input),
                message,
            }));
        }

        let inputs = batch.map(|batch| batch.inputs.clone());
        // Without a new checkpoint, the next run would meet the same gap.
        let is_settled = self.ahead.is_empty() && self.has_checkpoint() && !self.accepts_gaps;
        let has_nothing_new = added.files.is_empty() && added.values.is_empty() && is_settled;
        let is_idle = has_nothing_new && !has_rows;
        let is_same = is_idle || has_nothing_new && inputs.is_some() && inputs == self.inputs;

        let next = if is_same {
            None
        } else {
            let before = self.read.confirmed_at(milliseconds(started));
            let buckets = counts
                .iter()
                .map(|(name, counts)| (name.clone(), counts.new))
                .collect();
            Some(
                RunCheckpoint {
                    id: new_id(),
                    from: self.id,
                    number: self.number,
                    inputs,
                    before,
                    added,
                    searched,
                    buckets,
                    ..RunCheckpoint::default()
                }
                .to_new()?,
            )
        };

        let refilled = pipeline
            .sinks
            .iter()
            .filter(|sink| self.reads_all && sink.route != RowRoute::Invalid)
            .map(|sink| sink.name.clone())
            .collect();
        Ok(CheckpointChange {
            start: self.id,
            found: self.found.clone(),
            refilled,
            is_idle,
            is_stream: false,
            next,
        })
    }

    /// Describes rows that a table has from its last batch, but that this run has not read again.
    fn missing(
        &self,
        ahead: &AheadTable,
        added: &ReadInputs,
        searched: &BTreeSet<String>,
        counts: &BTreeMap<String, CursorCounts>,
    ) -> Option<String> {
        let AheadTable {
            loses_rows, batch, ..
        } = ahead;
        let mut files = batch
            .added
            .files
            .keys()
            .filter(|name| !added.files.contains_key(*name) || self.read.has_lost_rows(name));
        if let Some(name) = files.next().or(batch.searched.difference(searched).next()) {
            return Some(format!("the rows from `{name}`"));
        }

        let has_fewer = |name: &String| {
            let repeated = counts
                .get(name)
                .map(|counts| counts.repeated)
                .unwrap_or_default();
            batch
                .buckets
                .get(name)
                .into_iter()
                .flatten()
                .zip(repeated)
                .any(|(before, now)| now < *before)
        };

        let (name, value) = batch.added.values.iter().find(|(name, _)| {
            !added.values.contains_key(*name) || *loses_rows && has_fewer(name)
        })?;
        Some(format!("rows with `{name}` up to {value}"))
    }

    /// Whether the `since=COLUMN` cursor came from a different table. The host is ignored: a
    /// database may move, and nodes may know it by different names.
    fn is_other_table(&self, pipeline: &Pipeline, input: &FileRecord) -> bool {
        let Some(SourceNode {
            since: Some(since),
            location,
            ..
        }) = source(pipeline, &input.name)
        else {
            return false;
        };
        let has_server = location.format.is_database() && location.format.connection().is_some();
        // The scheme and the server are the first three parts of `postgres://host/database/table`.
        let server = if has_server { 3 } else { 0 };
        let is_same = |earlier: &String| {
            earlier
                .split('/')
                .skip(server)
                .eq(input_path(pipeline, input).split('/').skip(server))
        };

        let has_cursor = self
            .read
            .read
            .values
            .contains_key(&cursor_name(&input.name, since))
            && !self.searched.is_empty();
        location.format.is_table()
            && has_cursor
            && !self.accepts_gaps
            && !self.searched.iter().any(is_same)
    }

    /// What a run has read for the first time.
    fn added(&self, pipeline: &Pipeline, record: &RunRecord, started: DateTime<Utc>) -> ReadInputs {
        let mut added = ReadInputs {
            values: record.checkpoints.clone(),
            ..ReadInputs::default()
        };
        added
            .values
            .retain(|name, value| self.read.read.values.get(name) != Some(value));

        for input in record
            .inputs
            .iter()
            .filter(|input| source(pipeline, &input.name).is_some_and(|source| source.only_new))
        {
            let path = input_path(pipeline, input);
            match input
                .path
                .strip_prefix(path)
                .and_then(|version| version.strip_prefix('@')?.parse().ok())
            {
                Some(version) => added.files.insert(
                    path.to_owned(),
                    ReadStamp::Table {
                        version,
                        at: milliseconds(Utc::now()),
                    },
                ),
                None => {
                    let seen = ReadStamp::File {
                        bytes: input.bytes,
                        digest: input.digest.clone(),
                        at: milliseconds(started),
                    };
                    added.files.insert(self.read.name(input), seen)
                }
            };
        }
        added
    }
}

fn source<'a>(pipeline: &'a Pipeline, name: &str) -> Option<&'a SourceNode> {
    pipeline
        .sources()
        .find(|(node, _)| node.name == name)
        .map(|(_, source)| source)
}

/// Finds the checkpoint from which all tables can resume, and each table's current checkpoint ID.
/// Removes the tables that are ignored. If there is no common checkpoint and `accepts_gaps` is set,
/// the table with the most batches wins.
pub(super) fn common_checkpoint(
    tables: &mut Vec<CheckpointedSink<'_>>,
    can_rewind: bool,
    accepts_gaps: bool,
) -> Result<(i64, BTreeMap<String, i64>), EngineError> {
    // A quarantine may have been added later, deleted, or skipped by a restore. It then only
    // receives future rows.
    if latest_common_id(tables, can_rewind).is_none()
        && tables
            .iter()
            .any(|(sink, _)| sink.route != RowRoute::Invalid)
    {
        tables.retain(|(sink, _)| sink.route != RowRoute::Invalid);
    }

    if accepts_gaps && latest_common_id(tables, can_rewind).is_none() {
        let furthest = tables
            .iter()
            .max_by_key(progress)
            .map(|(_, checkpoint)| checkpoint.id);
        tables.retain(|(_, checkpoint)| Some(checkpoint.id) == furthest);
    }

    let id = latest_common_id(tables, can_rewind).ok_or_else(|| diverged_error(tables))?;
    // Without a checkpoint, a quarantine may still have the rows of failed runs.
    let counts = |(sink, checkpoint): &&CheckpointedSink<'_>| {
        sink.route != RowRoute::Invalid || checkpoint.id != NO_CHECKPOINT
    };
    let found = tables
        .iter()
        .filter(counts)
        .map(|(sink, checkpoint)| (sink.name.clone(), checkpoint.id))
        .collect();
    Ok((id, found))
}

fn new_id() -> i64 {
    // The lower half of a UUID has 62 random bits.
    (uuid::Uuid::now_v7().as_u64_pair().1 << 2 >> 1) as i64 | 1
}

/// The newest checkpoint that every table either has, or started its last batch from.
fn latest_common_id(tables: &[CheckpointedSink<'_>], can_rewind: bool) -> Option<i64> {
    let first = tables
        .first()
        .map_or(NO_CHECKPOINT, |(_, checkpoint)| checkpoint.id);
    if tables.iter().all(|(_, checkpoint)| checkpoint.id == first) {
        return Some(first);
    }
    let starts = || {
        tables
            .iter()
            .map(|(_, checkpoint)| checkpoint)
            .filter(|checkpoint| checkpoint.id != NO_CHECKPOINT)
            .map(|checkpoint| checkpoint.from)
    };
    let has = |checkpoint: &RunCheckpoint, id: i64| {
        checkpoint.id == id || checkpoint.id != NO_CHECKPOINT && checkpoint.from == id
    };
    starts().find(|id| can_rewind && tables.iter().all(|(_, checkpoint)| has(checkpoint, *id)))
}

/// Loads the checkpoint from a sink's table.
pub(super) fn load_checkpoint(
    pipeline: &Pipeline,
    sink: &SinkNode,
    options: &RunOptions,
) -> Result<RunCheckpoint, EngineError> {
    let location = options.connectors.written(&sink.location);
    let target = StateTarget {
        root: &options.root,
        location: &location,
        writer_id: &writer_id(&options.project, pipeline),
    };
    let Some(store) = options.connectors.get(&location)?.checkpoints() else {
        return Ok(RunCheckpoint::default());
    };
    let Some(bytes) = store.checkpoint(&target, &sink.name)? else {
        return Ok(RunCheckpoint::default());
    };
    RunCheckpoint::decode(&bytes).map_err(|error| {
        let why = format!(
            "the checkpoint in its table cannot be read: {error}; delete the \
             tables of the scenario for a full refresh"
        );
        EngineError::sink(&sink.name, why)
    })
}

/// Describes the outputs that resume with missing rows. `found` comes from [`common_checkpoint`].
pub(super) fn gap(pipeline: &Pipeline, found: &BTreeMap<String, i64>) -> Option<String> {
    let has_cursor = |sink: &&SinkNode| {
        sink.route != RowRoute::Invalid && (sink.location.format.is_table() || sink.adds_files())
    };
    let lacking: Vec<String> = pipeline
        .sinks
        .iter()
        .filter(has_cursor)
        .map(|sink| sink.name.clone())
        .filter(|name| !found.contains_key(name))
        .collect();
    (!found.is_empty() && !lacking.is_empty()).then(|| {
        format!(
            "rows that other outputs have are left out of {}",
            quoted_list(&lacking)
        )
    })
}

/// Orders tables by their number of batches.
fn progress((_, checkpoint): &&CheckpointedSink<'_>) -> (bool, u64) {
    (
        checkpoint.id != NO_CHECKPOINT,
        checkpoint
            .stream
            .as_ref()
            .map_or(checkpoint.number, |(_, after)| after.batches),
    )
}

/// The error for tables whose checkpoints have diverged.
fn diverged_error(tables: &[CheckpointedSink<'_>]) -> EngineError {
    let (Some((behind, checkpoint)), Some((ahead, _))) = (
        tables.iter().min_by_key(progress),
        tables.iter().max_by_key(progress),
    ) else {
        return EngineError::bug("cannot find the checkpoint", "there are no tables");
    };
    let state = if checkpoint.id == NO_CHECKPOINT {
        "is new"
    } else {
        "has other batches"
    };
    let why = format!(
        "its table {state}, but earlier runs have read rows for `{}` that would be left out; \
         restore the tables to the same run, or delete them for a full refresh. If no table has \
         `mode=append`, `--rerun` reads everything without that. `--accept-gaps` continues \
         without these rows",
        ahead.name
    );
    EngineError::sink(&behind.name, why)
}

fn milliseconds(time: DateTime<Utc>) -> u64 {
    u64::try_from(time.timestamp_millis()).unwrap_or(0)
}
