//! The position of a scenario with `since=`: what it has read so far.
//!
//! Each table of the scenario stores the position in the same commit as the rows, so any machine can go on from there. If a machine is lost
//! between the commits of two tables, one of them is a batch ahead. The next run then starts before this batch, and replaces it.
//! A table also lacks a batch if it is new or restored, and the input may have changed since. So a run only replaces what it has read again.

use super::RunOptions;
use super::identity::{place, series};
use super::since::{Buckets, Counts, position_name};
use super::stream::State;
use crate::error::EngineError;
use chrono::{DateTime, Utc};
use runi_io::StorageError;
use runi_io::connector::Target;
use runi_io::redaction::SourcePrivacy;
use runi_io::sink::{NO_POSITION, NewPosition, PositionChange};
use runi_io::source::{Read, ReadBefore, Seen};
use runi_model::diagnostics::quoted_list;
use runi_model::document::DocumentVersion;
use runi_model::ir::{Pipeline, Route, SinkNode, SourceNode, WriteMode};
use runi_model::record::{BatchRecord, FileRecord, RunRecord};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};

/// A larger position is damaged, or an attack. This is enough for about five million files.
const MAX_BYTES: u64 = 1 << 30;

/// What a table stores with a batch.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    version: DocumentVersion<1>,
    pub(super) id: i64,
    /// The position at which the batch has started.
    from: i64,
    /// How many batches came before this one. A stream counts them in its state.
    #[serde(default)]
    number: u64,
    /// See [`BatchRecord::inputs`].
    inputs: Option<String>,
    before: Read,
    added: Read,
    /// The files in which the batch has searched for rows with `since=COLUMN`.
    searched: BTreeSet<String>,
    /// See [`Counts::new`], by the name of the position.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    buckets: BTreeMap<String, Buckets>,
    /// The state of a stream before the batch, and after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stream: Option<(State, State)>,
    /// The earlier positions that the stream still has to delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) recent: Vec<i64>,
}

impl Position {
    /// The position after a batch of a stream that has started at the position `from`.
    pub(super) fn of_stream(
        from: i64,
        before: State,
        after: State,
        recent: Vec<i64>,
    ) -> Result<NewPosition, EngineError> {
        Self {
            id: new_id(),
            from,
            stream: Some((before, after)),
            recent,
            ..Self::default()
        }
        .to_new()
    }

    fn to_new(&self) -> Result<NewPosition, EngineError> {
        Ok(NewPosition {
            id: self.id,
            bytes: self
                .encode()
                .map_err(EngineError::engine("cannot store what the run has read"))?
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

/// Where a run starts.
#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) read: ReadBefore,
    id: i64,
    /// See [`Position::number`], for the next batch.
    number: u64,
    /// What the batch before this position has read, if it is the last one of all tables.
    inputs: Option<String>,
    /// The position of each table, by the name of its sink. Empty with `--rerun`.
    found: BTreeMap<String, i64>,
    /// See [`Position::searched`], for the batch before this position.
    searched: BTreeSet<String>,
    ahead: Vec<Ahead>,
    reads_all: bool,
    accepts_gaps: bool,
}

/// A table that has a batch which others lack.
#[derive(Debug)]
struct Ahead {
    sink: String,
    /// Whether the run removes valid rows of this batch.
    loses_rows: bool,
    batch: Position,
}

/// A sink, and the position in its table.
pub(super) type Table<'a> = (&'a SinkNode, Position);

impl Start {
    /// Asks the tables of the scenario. `None` if its sources always read everything. With `repeats`, the run can repeat a batch that only some
    /// tables have.
    ///
    /// # Errors
    /// When a table cannot be read, or no run can bring all tables to the same position.
    pub(super) fn find(
        pipeline: &Pipeline,
        options: &RunOptions,
        repeats: bool,
    ) -> Result<Option<Self>, EngineError> {
        if !options.recorded
            || !pipeline
                .sources()
                .any(|(_, source)| source.reads_only_new())
        {
            return Ok(None);
        }

        let tables = pipeline
            .sinks
            .iter()
            .filter(|sink| sink.location.format.is_table() && !options.rerun.ignores_checkpoints());
        let mut tables = tables
            .map(|sink| Ok((sink, stored(pipeline, sink, options)?)))
            .collect::<Result<Vec<Table<'_>>, EngineError>>()?;

        // What a table held before its last batch is gone, so a scenario that reads it cannot go back.
        let can_go_back = repeats && !pipeline.sources().any(|(_, source)| source.previous);
        let accepts_gaps = options.stream.accepts_gaps;
        let (id, found) = agree(&mut tables, can_go_back, accepts_gaps)?;
        if !accepts_gaps && tables.iter().any(|(_, position)| position.stream.is_some()) {
            return Err(EngineError::StateNotKept {
                slug: pipeline.slug.clone(),
                why: "the scenario is no longer a stream".to_owned(),
            });
        }

        let (mut read, mut inputs, mut searched, mut ahead) =
            (Read::default(), None, BTreeSet::new(), Vec::new());
        let number = tables
            .iter()
            .map(|(_, position)| position.number.saturating_add(u64::from(position.id == id)))
            .max()
            .unwrap_or_default();
        for (sink, mut batch) in tables {
            read = std::mem::take(&mut batch.before);
            if batch.id == id {
                read.extend(batch.added);
                (inputs, searched) = (batch.inputs, batch.searched);
            } else {
                ahead.push(Ahead {
                    sink: sink.name.clone(),
                    loses_rows: sink.mode == WriteMode::Append && sink.route != Route::Invalid,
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
            reads_all: options.rerun.ignores_checkpoints(),
            accepts_gaps,
        }))
    }

    /// The value of `since=COLUMN` at which the run starts, and that of the batch which it replaces.
    pub(super) fn positions(&self, name: &str) -> [Option<String>; 2] {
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

    /// Whether earlier runs have read something.
    pub(super) fn is_later(&self) -> bool {
        self.id != NO_POSITION
    }

    /// How the position changes with a successful run that has `started` then. `has_rows` is whether any of its sinks has got a row.
    ///
    /// # Errors
    /// When the run would replace a batch, but has not read all of its inputs again.
    pub(super) fn change(
        &self,
        pipeline: &Pipeline,
        record: &RunRecord,
        counts: &BTreeMap<String, Counts>,
        batch: Option<&BatchRecord>,
        started: DateTime<Utc>,
        has_rows: bool,
    ) -> Result<PositionChange, EngineError> {
        let added = self.added(pipeline, record, started);
        let by_column = |input: &&FileRecord| {
            source(pipeline, &input.name).is_some_and(|source| source.since.is_some())
        };
        let name = |input: &FileRecord| {
            if place(pipeline, input) == input.path {
                self.read.name(input)
            } else {
                place(pipeline, input).to_owned()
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
                "{missing} are gone, but they belong to a batch that `{}` has and other tables lack",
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
                "is a different table from the one that earlier runs read, so their checkpoint would skip its older rows; delete the tables of the scenario to \
                 reload them, or continue from this checkpoint: `runi run {slug} --accept-gaps`"
            );
            return Err(EngineError::Storage(StorageError::BadInput {
                source_name: input.name.clone(),
                file: name(input),
                message,
            }));
        }

        let inputs = batch.map(|batch| batch.inputs.clone());
        // Without a new position, the next run would meet the same gap.
        let is_settled = self.ahead.is_empty() && self.is_later() && !self.accepts_gaps;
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
                Position {
                    id: new_id(),
                    from: self.id,
                    number: self.number,
                    inputs,
                    before,
                    added,
                    searched,
                    buckets,
                    ..Position::default()
                }
                .to_new()?,
            )
        };

        let refilled = pipeline
            .sinks
            .iter()
            .filter(|sink| self.reads_all && sink.route != Route::Invalid)
            .map(|sink| sink.name.clone())
            .collect();
        Ok(PositionChange {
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
        ahead: &Ahead,
        added: &Read,
        searched: &BTreeSet<String>,
        counts: &BTreeMap<String, Counts>,
    ) -> Option<String> {
        let Ahead {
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

    /// Whether `since=COLUMN` has got its position from a table with another path. A database may move to another server, and machines may
    /// know its server by different names.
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
                .eq(place(pipeline, input).split('/').skip(server))
        };

        let has_position = self
            .read
            .read
            .values
            .contains_key(&position_name(&input.name, since))
            && !self.searched.is_empty();
        location.format.is_table()
            && has_position
            && !self.accepts_gaps
            && !self.searched.iter().any(is_same)
    }

    /// What a run has read for the first time.
    fn added(&self, pipeline: &Pipeline, record: &RunRecord, started: DateTime<Utc>) -> Read {
        let mut added = Read {
            values: record.positions.clone(),
            ..Read::default()
        };
        added
            .values
            .retain(|name, value| self.read.read.values.get(name) != Some(value));

        for input in record
            .inputs
            .iter()
            .filter(|input| source(pipeline, &input.name).is_some_and(|source| source.only_new))
        {
            let path = place(pipeline, input);
            match input
                .path
                .strip_prefix(path)
                .and_then(|version| version.strip_prefix('@')?.parse().ok())
            {
                Some(version) => added.files.insert(
                    path.to_owned(),
                    Seen::Table {
                        version,
                        at: milliseconds(Utc::now()),
                    },
                ),
                None => {
                    let seen = Seen::File {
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

/// Finds the position from which all tables can go on, and the ID that each of them has. Leaves out the tables that do not count.
/// If the tables have no common position and `accepts_gaps` is set, it returns that of the table with the most batches.
pub(super) fn agree(
    tables: &mut Vec<Table<'_>>,
    can_go_back: bool,
    accepts_gaps: bool,
) -> Result<(i64, BTreeMap<String, i64>), EngineError> {
    // A quarantine may have been added later, deleted, or left as it was by a restore. Then it just gets the rows from now on.
    if common(tables, can_go_back).is_none()
        && tables.iter().any(|(sink, _)| sink.route != Route::Invalid)
    {
        tables.retain(|(sink, _)| sink.route != Route::Invalid);
    }

    if accepts_gaps && common(tables, can_go_back).is_none() {
        let furthest = tables
            .iter()
            .max_by_key(progress)
            .map(|(_, position)| position.id);
        tables.retain(|(_, position)| Some(position.id) == furthest);
    }

    let id = common(tables, can_go_back).ok_or_else(|| differing(tables))?;
    // Without a position, a quarantine may still have the rows of failed runs.
    let counts =
        |(sink, position): &&Table<'_>| sink.route != Route::Invalid || position.id != NO_POSITION;
    let found = tables
        .iter()
        .filter(counts)
        .map(|(sink, position)| (sink.name.clone(), position.id))
        .collect();
    Ok((id, found))
}

fn new_id() -> i64 {
    // The lower half of a UUID has 62 random bits.
    (uuid::Uuid::now_v7().as_u64_pair().1 << 2 >> 1) as i64 | 1
}

/// The ID of the newest position that each table has, or at which its last batch has started.
fn common(tables: &[Table<'_>], can_go_back: bool) -> Option<i64> {
    let first = tables
        .first()
        .map_or(NO_POSITION, |(_, position)| position.id);
    if tables.iter().all(|(_, position)| position.id == first) {
        return Some(first);
    }
    let starts = || {
        tables
            .iter()
            .map(|(_, position)| position)
            .filter(|position| position.id != NO_POSITION)
            .map(|position| position.from)
    };
    let has = |position: &Position, id: i64| {
        position.id == id || position.id != NO_POSITION && position.from == id
    };
    starts().find(|id| can_go_back && tables.iter().all(|(_, position)| has(position, *id)))
}

/// The position that the table of a sink has.
pub(super) fn stored(
    pipeline: &Pipeline,
    sink: &SinkNode,
    options: &RunOptions,
) -> Result<Position, EngineError> {
    let location = options.connectors.written(&sink.location);
    let target = Target {
        root: &options.root,
        location: &location,
        series: &series(&options.project, pipeline),
    };
    let Some(store) = options.connectors.get(&location)?.checkpoints() else {
        return Ok(Position::default());
    };
    let Some(bytes) = store.checkpoint(&target, &sink.name)? else {
        return Ok(Position::default());
    };
    Position::decode(&bytes).map_err(|error| {
        let why = format!("the checkpoint in its table cannot be read: {error}; delete the tables of the scenario for a full refresh");
        EngineError::sink(&sink.name, why)
    })
}

/// Names the outputs that go on although they lack rows. `found` is the result of [`agree`].
pub(super) fn gap(pipeline: &Pipeline, found: &BTreeMap<String, i64>) -> Option<String> {
    let has_position = |sink: &&SinkNode| {
        sink.route != Route::Invalid && (sink.location.format.is_table() || sink.adds_files())
    };
    let lacking: Vec<String> = pipeline
        .sinks
        .iter()
        .filter(has_position)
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
fn progress((_, position): &&Table<'_>) -> (bool, u64) {
    (
        position.id != NO_POSITION,
        position
            .stream
            .as_ref()
            .map_or(position.number, |(_, after)| after.batches),
    )
}

/// The error for tables that have got different batches.
fn differing(tables: &[Table<'_>]) -> EngineError {
    let (Some((behind, position)), Some((ahead, _))) = (
        tables.iter().min_by_key(progress),
        tables.iter().max_by_key(progress),
    ) else {
        return EngineError::bug("cannot find the checkpoint", "there are no tables");
    };
    let state = if position.id == NO_POSITION {
        "is new"
    } else {
        "has other batches"
    };
    let why = format!(
        "its table {state}, but earlier runs have read rows for `{}` that would be left out; restore the tables to the same run, or delete them \
         for a full refresh. If no table has `mode=append`, `--rerun` reads everything without that. `--accept-gaps` continues without these rows",
        ahead.name
    );
    EngineError::sink(&behind.name, why)
}

fn milliseconds(time: DateTime<Utc>) -> u64 {
    u64::try_from(time.timestamp_millis()).unwrap_or(0)
}
