//! Buffers the rows of a source until their windows are complete.
//!
//! The buffer indexes each row by offset and event time. The rows themselves are in memory, or
//! spilled to temporary files. After a crash, they are reread from their source.

use super::clock::{UNTIMED, WindowGrid, micros};
use super::input::{InputPartition, take};
use super::release::ReleasedRows;
use super::spill::{SpilledBatch, StreamSpill};
use super::state::OffsetRanges;
use crate::error::EngineError;
use crate::run::RunOptions;
use arrow::array::{ArrayRef, RecordBatch};
use arrow::buffer::Buffer;
use arrow::row::{RowConverter, SortField};
use runi_io::batches::MemoryFootprint;
use runi_io::rows::{CellFailures, RowBatch};
use runi_model::ir::WindowKind;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Range;
use std::path::Path;

/// The temporary files of a stream may be this many times as large as its memory.
const DISK_PER_MEMORY: u64 = 32;

#[derive(Debug, Clone, Copy)]
pub(super) struct BufferLimits {
    /// The maximum number of buffered rows per source.
    pub(super) rows: usize,
    /// The maximum number of records that a source reads per step.
    pub(super) step: usize,
    cache_bytes: usize,
    disk_bytes: u64,
}

impl BufferLimits {
    pub(super) fn new(options: &RunOptions, sources: usize) -> Self {
        let memory = options.memory_limit / sources.max(1);
        let rows = memory / 64;
        Self {
            rows,
            step: options.stream.batch_records.min(rows / 4).max(1),
            cache_bytes: options.stream.cache_bytes.min(memory / 4),
            disk_bytes: (memory as u64).saturating_mul(DISK_PER_MEMORY),
        }
    }
}

/// A row that waits.
#[derive(Debug, Clone, Copy)]
pub(super) struct BufferedRow {
    pub(super) offset: u64,
    pub(super) time: i64,
    /// See [`session_keys`].
    pub(super) key: u32,
    /// Its index in the batch of its chunk.
    pub(super) row: u32,
}

struct BufferedChunk {
    part: InputPartition,
    entries: Vec<BufferedRow>,
    earliest: i64,
    /// No entry is later.
    latest: i64,
    /// See [`WindowBuffer::new_times`].
    is_new: bool,
    storage: ChunkStorage,
}

enum ChunkStorage {
    Memory {
        rows: RowBatch,
        failures: Vec<CellFailures>,
        buffers: Vec<Buffer>,
    },
    Disk(SpilledBatch),
}

/// Selects the buffered rows for a batch.
pub(super) enum BatchCut {
    /// The rows before `fed`. Those before `done` are also evicted.
    Before { fed: i64, done: i64 },
    /// For each key, the last time of its complete sessions.
    Sessions(FxHashMap<u32, i64>),
    /// The rows in these time ranges. None are evicted.
    Within(Vec<Range<i64>>),
}

impl BatchCut {
    /// Only the rows without a time.
    pub(super) const NOTHING: Self = Self::Before {
        fed: UNTIMED + 1,
        done: UNTIMED + 1,
    };

    fn feeds(&self, entry: &BufferedRow) -> bool {
        match self {
            Self::Before { fed, .. } => entry.time < *fed,
            Self::Sessions(last) => entry.time <= last.get(&entry.key).copied().unwrap_or(UNTIMED),
            Self::Within(spans) => spans.iter().any(|span| span.contains(&entry.time)),
        }
    }

    fn ends(&self, entry: &BufferedRow) -> bool {
        match self {
            Self::Before { done, .. } => entry.time < *done,
            Self::Sessions(_) => self.feeds(entry),
            Self::Within(_) => false,
        }
    }

    fn touches(&self, chunk: &BufferedChunk) -> bool {
        match self {
            Self::Before { fed, .. } => chunk.earliest < *fed,
            Self::Within(spans)
                if spans
                    .iter()
                    .all(|span| chunk.latest < span.start || span.end <= chunk.earliest) =>
            {
                false
            }
            Self::Sessions(_) | Self::Within(_) => {
                chunk.entries.iter().any(|entry| self.feeds(entry))
            }
        }
    }
}

pub(super) struct WindowBuffer {
    /// The chunks of each part are in the order of their offsets.
    chunks: Vec<BufferedChunk>,
    len: usize,
    memory: MemoryFootprint,
    spill: StreamSpill,
    pub(super) limits: BufferLimits,
}

impl WindowBuffer {
    pub(super) fn new(limits: BufferLimits, root: &Path) -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
            memory: MemoryFootprint::default(),
            spill: StreamSpill::new(root, limits.disk_bytes),
            limits,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_nearly_full(&self) -> bool {
        self.len > self.limits.rows / 2 || self.spill.bytes() > self.limits.disk_bytes / 2
    }

    pub(super) fn hold(
        &mut self,
        part: InputPartition,
        entries: Vec<BufferedRow>,
        rows: RowBatch,
        failures: Vec<CellFailures>,
    ) -> Result<(), EngineError> {
        let times = || entries.iter().map(|entry| entry.time);
        let Some((earliest, latest)) = times().min().zip(times().max()) else {
            return Ok(());
        };

        // Rows without a time leave with the next batch, so the disk would not help them.
        let storage = if self.memory.bytes() < self.limits.cache_bytes || latest == UNTIMED {
            let buffers = rows.buffers();
            self.memory.add(&buffers);
            ChunkStorage::Memory {
                rows,
                failures,
                buffers,
            }
        } else {
            ChunkStorage::Disk(self.spill.write(&rows, &failures)?)
        };

        self.len += entries.len();
        self.chunks.push(BufferedChunk {
            part,
            entries,
            earliest,
            latest,
            is_new: true,
            storage,
        });
        Ok(())
    }

    /// The event times of the rows buffered since the last call.
    pub(super) fn new_times(&mut self) -> impl Iterator<Item = i64> {
        let chunks = self
            .chunks
            .iter_mut()
            .filter_map(|chunk| std::mem::take(&mut chunk.is_new).then_some(&chunk.entries));
        chunks
            .flatten()
            .map(|entry| entry.time)
            .filter(|time| *time != UNTIMED)
    }

    fn timed(&self) -> impl Iterator<Item = &BufferedRow> {
        self.chunks
            .iter()
            .flat_map(|chunk| &chunk.entries)
            .filter(|entry| entry.time != UNTIMED)
    }

    pub(super) fn latest(&self) -> Option<i64> {
        self.timed().map(|entry| entry.time).max()
    }

    /// The rows for all windows that end at `closed` or before. `from` and `to` are those of a
    /// join.
    pub(super) fn cut(&self, closed: i64, kind: &WindowKind, (from, to): (i64, i64)) -> BatchCut {
        match kind {
            WindowKind::Fixed {
                length,
                every,
                zone,
            } => {
                let grid = WindowGrid::new(*length, *every, *zone);
                let first_open = grid.start(grid.ended_by(closed).saturating_add(1));
                BatchCut::Before {
                    fed: closed.saturating_add(to).max(UNTIMED + 1),
                    done: first_open.saturating_add(from).max(UNTIMED + 1),
                }
            }
            WindowKind::Session { gap, .. } => {
                let mut events: Vec<(u32, i64)> = self
                    .timed()
                    .filter(|entry| entry.time < closed)
                    .map(|entry| (entry.key, entry.time))
                    .collect();
                events.sort_unstable();

                // Times are rounded, so rows that are exactly one gap apart wait together.
                let sessions = events.chunk_by(|(key, time), (next_key, next)| {
                    key == next_key && *next <= time.saturating_add(micros(*gap))
                });
                let complete = sessions
                    .filter_map(<[_]>::last)
                    .filter(|(_, last)| last.saturating_add(micros(*gap)) < closed);
                BatchCut::Sessions(complete.copied().collect())
            }
        }
    }

    pub(super) fn is_due(&self, cut: &BatchCut) -> bool {
        self.chunks.iter().any(|chunk| cut.touches(chunk))
    }

    /// Returns the rows of a batch in the order of the source, and forgets those that no later
    /// batch needs.
    pub(super) fn release(&mut self, cut: &BatchCut) -> Result<Vec<ReleasedRows>, EngineError> {
        let mut parts: BTreeMap<String, Vec<ReleasedRows>> = BTreeMap::new();
        for chunk in self.chunks.iter_mut().filter(|chunk| cut.touches(chunk)) {
            let fed = chunk
                .entries
                .iter()
                .filter(|entry| cut.feeds(entry))
                .map(|entry| entry.row)
                .collect();
            parts
                .entry(chunk.part.name())
                .or_default()
                .push(match &chunk.storage {
                    ChunkStorage::Memory { rows, failures, .. } => {
                        ReleasedRows::Rows(take(rows, failures, fed)?)
                    }
                    ChunkStorage::Disk(spilled) => ReleasedRows::Spilled(spilled.clone(), fed),
                });

            self.len -= chunk.entries.len();
            chunk.entries.retain(|entry| !cut.ends(entry));
            chunk.entries.shrink_to_fit();
            self.len += chunk.entries.len();
            chunk.earliest = chunk
                .entries
                .iter()
                .map(|entry| entry.time)
                .min()
                .unwrap_or(i64::MAX);
        }

        for chunk in self.chunks.extract_if(.., |chunk| chunk.entries.is_empty()) {
            if let ChunkStorage::Memory { buffers, .. } = &chunk.storage {
                self.memory.remove(buffers);
            }
        }
        Ok(parts.into_values().flatten().collect())
    }

    /// The records that wait, by the names of their parts.
    pub(super) fn held(&self) -> BTreeMap<String, OffsetRanges> {
        let mut held: BTreeMap<String, OffsetRanges> = BTreeMap::new();
        for chunk in &self.chunks {
            let ranges = held.entry(chunk.part.name()).or_default();
            chunk
                .entries
                .iter()
                .for_each(|entry| ranges.push(entry.offset));
        }
        held
    }
}

/// A hash of the columns `by` of each row. Empty if all rows share their sessions. Rows with the
/// same hash only wait for each other, and the plan still finds their own sessions. So floats,
/// whose equal values can have different bits, are left out.
pub(super) fn session_keys(batch: &RecordBatch, by: &[String]) -> Result<Vec<u32>, EngineError> {
    let columns = by.iter().filter_map(|name| batch.column_by_name(name));
    let columns: Vec<ArrayRef> = columns
        .filter(|column| !column.data_type().is_floating())
        .cloned()
        .collect();
    if columns.is_empty() {
        return Ok(Vec::new());
    }
    let converter = RowConverter::new(
        columns
            .iter()
            .map(|column| SortField::new(column.data_type().clone()))
            .collect(),
    );
    let rows = converter
        .and_then(|converter| converter.convert_columns(&columns))
        .map_err(EngineError::context("cannot find sessions"))?;
    Ok(rows
        .iter()
        .map(|row| FxBuildHasher.hash_one(row.data()) as u32)
        .collect())
}
