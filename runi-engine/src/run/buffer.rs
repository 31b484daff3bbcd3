//! Buffers rows until the whole input has been read, spilling to a spool file if necessary.
//!
//! A spooled row keeps its position but loses its source record, so the quarantine shows its current
//! values instead. Its rules are evaluated again when it is read back.

use super::spool::SpoolWriter;
use crate::error::EngineError;
use crate::rules::RuleVerdicts;
use crate::rules::keys::BatchPosition;
use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt64Array};
use arrow::datatypes::{DataType, Field, Schema, UInt64Type};
use arrow::error::ArrowError;
use runi_io::batches::MemoryFootprint;
use runi_io::rows::{RawCell, RawRecords, RowBatch, SourceChunk};
use runi_model::lock;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The limit for rows in memory, in bytes.
const IN_MEMORY: usize = 128 << 20;

/// A waiting batch.
pub(crate) struct BufferedBatch {
    pub(crate) position: BatchPosition,
    pub(crate) rows: RowBatch,
    /// The violated rules of each row. `None` after a spool.
    pub(crate) verdicts: Option<RuleVerdicts>,
}

/// Collects the waiting batches of a stage from several threads.
///
/// Once the memory is full, each thread spools its own batches, without holding the lock.
pub(crate) struct RowBuffer {
    max_bytes: usize,
    rows: Mutex<BufferedRows>,
}

/// The contents of a [`RowBuffer`].
#[derive(Default)]
pub(crate) struct BufferedRows {
    memory: Vec<BufferedBatch>,
    used: MemoryFootprint,
    spool: Option<Arc<SpoolWriter>>,
    spooled: Vec<SpooledBatch>,
}

/// A batch in the spool, where its last column has the record number of each row.
struct SpooledBatch {
    position: BatchPosition,
    /// Its index in the spool.
    index: usize,
    /// The names of the source and of the file, if the rows have an origin.
    origin: Option<(Arc<str>, Arc<str>)>,
}

/// What remains of the source records of a spooled batch.
#[derive(Debug)]
struct RecordNumbers(UInt64Array);

impl RawRecords for RecordNumbers {
    fn has_cells(&self) -> bool {
        false
    }

    fn cells(&self, _: usize) -> Vec<RawCell> {
        Vec::new()
    }

    fn number(&self, row: usize) -> u64 {
        self.0.value(row)
    }

    fn line(&self, _: usize) -> Option<u64> {
        None
    }
}

fn with_record_numbers(rows: &RowBatch) -> Result<RecordBatch, ArrowError> {
    let origin = rows.origin.as_ref();
    let number = |row| origin.map_or(0, |it| it.chunk.raw.number(it.record(row)));
    let numbers: ArrayRef = Arc::new(UInt64Array::from_iter_values((0..rows.len()).map(number)));

    let mut fields = rows.batch.schema_ref().fields().to_vec();
    fields.push(Arc::new(Field::new("$record", DataType::UInt64, false)));
    let columns = rows.batch.columns().iter().cloned().chain([numbers]);
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns.collect())
}

impl SpooledBatch {
    /// The inverse of [`with_record_numbers`].
    fn restore(self, mut batch: RecordBatch) -> RowBatch {
        let numbers = batch.remove_column(batch.num_columns() - 1);
        let Some((source, file)) = self.origin else {
            return RowBatch {
                batch,
                origin: None,
            };
        };

        let raw = Box::new(RecordNumbers(numbers.as_primitive::<UInt64Type>().clone()));
        RowBatch::from_chunk(batch, SourceChunk { source, file, raw })
    }
}

impl Default for RowBuffer {
    fn default() -> Self {
        Self {
            max_bytes: IN_MEMORY,
            rows: Mutex::default(),
        }
    }
}

impl RowBuffer {
    /// Adds a batch. Without `spool_dir`, all rows stay in memory.
    pub(crate) fn push(
        &self,
        buffered: BufferedBatch,
        spool_dir: Option<&Path>,
    ) -> Result<(), EngineError> {
        let buffers = buffered.rows.buffers();

        let mut rows = lock(&self.rows);
        if let Some(dir) = spool_dir.filter(|_| rows.used.bytes() > self.max_bytes) {
            drop(rows);
            return self.spool(&buffered, dir);
        }

        rows.used.add(&buffers);
        rows.memory.push(buffered);
        Ok(())
    }

    fn spool(&self, buffered: &BufferedBatch, dir: &Path) -> Result<(), EngineError> {
        if buffered.rows.is_empty() {
            return Ok(());
        }

        let batch = &with_record_numbers(&buffered.rows)
            .map_err(EngineError::context("cannot write a spool file"))?;
        let existing = lock(&self.rows).spool.clone();
        let spool = match existing {
            Some(spool) => spool,
            None => {
                // If several threads get here, all of them use the first file.
                let created = Arc::new(SpoolWriter::create(dir, &batch.schema())?);
                Arc::clone(lock(&self.rows).spool.get_or_insert(created))
            }
        };

        let chunk = buffered.rows.origin.as_ref().map(|origin| &origin.chunk);
        let spooled = SpooledBatch {
            position: buffered.position,
            index: spool.append(batch)?,
            origin: chunk.map(|it| (Arc::clone(&it.source), Arc::clone(&it.file))),
        };
        lock(&self.rows).spooled.push(spooled);
        Ok(())
    }

    /// Removes all batches. Call it after the last one was added.
    pub(crate) fn take(&self) -> BufferedRows {
        std::mem::take(&mut *lock(&self.rows))
    }
}

impl BufferedRows {
    /// The batches in memory, in any order.
    pub(crate) fn in_memory(&mut self) -> &mut [BufferedBatch] {
        &mut self.memory
    }

    /// Passes all batches to `take`, sorted by position.
    pub(crate) fn drain(
        self,
        take: &mut dyn FnMut(BufferedBatch) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut spooled = self.spooled;
        spooled.sort_unstable_by_key(|it| (it.position, it.index));

        let mut memory = self.memory;
        memory.sort_by_key(|buffered| buffered.position);
        let mut memory = memory.into_iter().peekable();

        if let Some(spool) = self.spool {
            let spool = spool.finish();
            // Positions are unique. In a tie, the spooled batch would come first, although it was
            // added later.
            for spooled in spooled {
                let position = spooled.position;
                while let Some(buffered) = memory.next_if(|buffered| buffered.position < position) {
                    take(buffered)?;
                }
                let batch = spool
                    .batch(spooled.index)
                    .map_err(EngineError::context("cannot read a spool file"))?;
                take(BufferedBatch {
                    position,
                    rows: spooled.restore(batch),
                    verdicts: None,
                })?;
            }
        }

        memory.try_for_each(take)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::Int64Array;
    use arrow::datatypes::Int64Type;

    /// The ten numbers from `10 * seq`. Each is the record with that number.
    fn numbers(seq: i64) -> BufferedBatch {
        let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(10 * seq..10 * seq + 10));
        let chunk = SourceChunk {
            source: "numbers".into(),
            file: "numbers.csv".into(),
            raw: Box::new(RecordNumbers((10 * seq as u64..).take(10).collect())),
        };
        BufferedBatch {
            position: BatchPosition::new(seq as u64, 0),
            rows: RowBatch::from_chunk(RecordBatch::try_from_iter([("id", ids)]).unwrap(), chunk),
            verdicts: None,
        }
    }

    #[test]
    fn batches_that_threads_spool_concurrently_return_in_order_with_their_positions() {
        let buffer = RowBuffer {
            max_bytes: 1000,
            rows: Mutex::default(),
        };
        let dir = std::env::temp_dir();

        std::thread::scope(|scope| {
            for thread in 0..4 {
                let (buffer, dir) = (&buffer, dir.as_path());
                scope.spawn(move || {
                    for round in (0..50).rev() {
                        buffer.push(numbers(4 * round + thread), Some(dir)).unwrap();
                    }
                });
            }
        });

        let rows = buffer.take();
        assert!((1..20).contains(&rows.memory.len()));

        let mut found: Vec<i64> = Vec::new();
        rows.drain(&mut |buffered| {
            let ids = buffered.rows.batch.column(0).as_primitive::<Int64Type>();
            found.extend_from_slice(ids.values());

            let origin = buffered.rows.origin.unwrap();
            assert_eq!(buffered.rows.batch.num_columns(), 1);
            assert_eq!(&*origin.chunk.file, "numbers.csv");
            assert_eq!(origin.chunk.raw.number(9), ids.value(9) as u64);
            Ok(())
        })
        .unwrap();
        assert_eq!(found, Vec::from_iter(0..2000_i64));
    }
}
