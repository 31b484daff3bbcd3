//! Finds duplicate keys with two shuffles, in which only identities and positions travel.
//!
//! The first one brings the entries with the same identity together. The second one brings the
//! positions of the duplicates to one task for each task that has read their rows, which stages them.
//! The next pass over the same rows then marks them, with their original records at hand.

use super::job::Work;
use super::outputs::Channel;
use super::segments::{self, Segment};
use super::task::Task;
use crate::error::EngineError;
use crate::rules::keys::{BatchPosition, DuplicateCounts, DuplicateKeys, KeyCollector};
use crate::run::connect::missing;
use crate::run::contract_stage::KeyId;
use arrow::array::{ArrayRef, AsArray, ListBuilder, RecordBatch, UInt64Array, UInt64Builder};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, UInt64Type};
use runi_io::keys::BatchEntries;
use runi_io::staging::SharedStaging;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, LazyLock};

/// The column by which both shuffles partition their rows.
pub(super) const GROUP: &str = "group";

/// The maximum number of positions in one row.
const POSITIONS_PER_ROW: usize = 1 << 12;

const CONTEXT: &str = "cannot check a key";

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let number = |name| Field::new(name, DataType::UInt64, false);
    let words = DataType::new_list(DataType::UInt64, true);
    Arc::new(Schema::new(vec![
        number(GROUP),
        number("stage"),
        number("bit"),
        number("kind"),
        Field::new("words", words, false),
    ]))
});

pub(super) fn schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

/// The meaning of [`KeyRow::words`].
const ENTRIES: u64 = 0;
const REJECTED: u64 = 1;
const SUPERSEDED: u64 = 2;
/// The two fields of [`DuplicateCounts`].
const COUNTS: u64 = 3;

struct KeyRow<'a> {
    /// The partition of the identities of [`ENTRIES`], or the task that has read the positions.
    group: usize,
    key: KeyId,
    kind: u64,
    words: &'a [u64],
}

fn encode<'a>(rows: impl Iterator<Item = KeyRow<'a>>) -> Result<RecordBatch, EngineError> {
    let mut numbers: [Vec<u64>; 4] = Default::default();
    let mut words = ListBuilder::new(UInt64Builder::new());
    for row in rows {
        let values = [
            row.group as u64,
            row.key.stage as u64,
            row.key.bit as u64,
            row.kind,
        ];
        for (column, value) in numbers.iter_mut().zip(values) {
            column.push(value);
        }
        words.values().append_slice(row.words);
        words.append(true);
    }

    let numbers = numbers.map(|column| Arc::new(UInt64Array::from(column)) as ArrayRef);
    let columns = numbers
        .into_iter()
        .chain([Arc::new(words.finish()) as ArrayRef]);
    RecordBatch::try_new(schema(), columns.collect()).map_err(EngineError::context(CONTEXT))
}

/// `batch` must have [`schema`].
fn decode(batch: &RecordBatch) -> impl Iterator<Item = KeyRow<'_>> {
    let number = |column: usize, row| batch.column(column).as_primitive::<UInt64Type>().value(row);
    let lists = batch.column(4).as_list::<i32>();
    let words = lists.values().as_primitive::<UInt64Type>().values();

    let bounds = lists.value_offsets().windows(2).enumerate();
    bounds.map(move |(row, bounds)| KeyRow {
        group: number(0, row) as usize,
        key: KeyId {
            stage: number(1, row) as usize,
            bit: number(2, row) as usize,
        },
        kind: number(3, row),
        words: &words[bounds[0] as usize..bounds[1] as usize],
    })
}

/// The rows of the first shuffle.
pub(super) fn entry_rows(keys: &[(KeyId, BatchEntries)]) -> Result<RecordBatch, EngineError> {
    encode(keys.iter().flat_map(|(key, entries)| {
        entries.partitions().map(|(group, words)| KeyRow {
            group,
            key: *key,
            kind: ENTRIES,
            words,
        })
    }))
}

/// Receives entries, and sends the positions and the number of their duplicates.
pub(super) fn find_duplicates(task: &mut Task<'_>) -> Result<(), EngineError> {
    let Work::FindDuplicates { tree, .. } = task.work else {
        return Err(missing("a tree"));
    };
    let stages = task.replica.execution.stages(*tree)?;

    let mut collectors: BTreeMap<KeyId, KeyCollector> = BTreeMap::new();
    while let Some(batch) = task.receive()? {
        for row in decode(&batch) {
            let collector = match collectors.entry(row.key) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let mut contracts = stages.contracts();
                    let collector = contracts.find_map(|it| it.empty_collector(row.key));
                    entry.insert(collector.ok_or_else(|| missing("a key"))?)
                }
            };
            collector.add_words(row.group, row.words)?;
        }
    }

    for (key, collector) in collectors {
        send_duplicates(task, key, &collector.finish()?)?;
    }
    Ok(())
}

fn send_duplicates(task: &Task<'_>, key: KeyId, found: &DuplicateKeys) -> Result<(), EngineError> {
    let counts = KeyRow {
        group: 0,
        key,
        kind: COUNTS,
        words: &[
            found.counts.keys as u64,
            found.counts.keys_in_several_files as u64,
        ],
    };
    task.send(encode([counts].into_iter())?)?;

    let task_of = |position: &u64| BatchPosition::chunk_of(*position) as usize;
    for (kind, positions) in [(REJECTED, &found.rejected), (SUPERSEDED, &found.superseded)] {
        let by_task = positions.chunk_by(|one, other| task_of(one) == task_of(other));
        for words in by_task.flat_map(|positions| positions.chunks(POSITIONS_PER_ROW)) {
            let row = KeyRow {
                group: words.first().map_or(0, task_of),
                key,
                kind,
                words,
            };
            task.send(encode([row].into_iter())?)?;
        }
    }
    Ok(())
}

/// Stages the positions by task, and reports the counts.
pub(super) fn stage_duplicates(task: &mut Task<'_>) -> Result<(), EngineError> {
    while let Some(batch) = task.receive()? {
        for row in decode(&batch) {
            if let (COUNTS, &[keys, keys_in_several_files]) = (row.kind, row.words) {
                let counts = DuplicateCounts {
                    keys: keys as usize,
                    keys_in_several_files: keys_in_several_files as usize,
                };
                task.duplicates.push((row.key, counts));
            } else {
                let channel = Channel::Duplicates(row.group);
                task.outputs.stage(channel, &encode([row].into_iter())?)?;
            }
        }
    }
    task.send_receipt()
}

/// The results of the searches in a tree so far.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct KnownDuplicates {
    /// Has every key that was searched.
    pub(super) counts: Vec<(KeyId, DuplicateCounts)>,
    /// By the task that reads their rows.
    pub(super) positions: BTreeMap<usize, Vec<Segment>>,
}

impl KnownDuplicates {
    pub(super) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// The duplicates among the rows of one task.
    pub(super) fn load(
        &self,
        task: usize,
        staging: &SharedStaging,
    ) -> Result<BTreeMap<KeyId, DuplicateKeys>, EngineError> {
        let empty = |(key, counts): &(KeyId, _)| (*key, DuplicateKeys::with_counts(*counts));
        let mut found: BTreeMap<_, _> = self.counts.iter().map(empty).collect();

        let staged = self.positions.get(&task).map_or(&[][..], Vec::as_slice);
        for batch in segments::read(staging, staged) {
            for row in decode(&batch?) {
                let found = found.get_mut(&row.key).ok_or_else(|| missing("a key"))?;
                match row.kind {
                    REJECTED => found.rejected.extend(row.words),
                    SUPERSEDED => found.superseded.extend(row.words),
                    _ => return Err(missing("the kind of a duplicate")),
                }
            }
        }

        found.values_mut().for_each(DuplicateKeys::sort);
        Ok(found)
    }
}
