//! The rows that a window buffer has released, as the source of a run.

use super::input::StreamInput;
use super::spill::SpilledBatch;
use runi_io::StorageError;
use runi_io::source::{
    DecodedBatch, InputFile, OpenSource, SourcePiece, SourceReader, contract_schema,
};
use runi_model::lock;
use std::collections::VecDeque;
use std::sync::Mutex;

pub(super) enum ReleasedRows {
    Rows(DecodedBatch),
    /// The rows at these indices of a spilled batch, which the receiving worker reads from disk.
    Spilled(SpilledBatch, Vec<u32>),
}

/// The size that a row is assumed to have, in bytes. It decides how many workers a batch gets.
const ROW_BYTES: u64 = 64;

/// Serves `released` as a source. `read` lists the inputs read since the last batch.
pub(super) fn open(
    input: &StreamInput,
    released: Vec<ReleasedRows>,
    read: Vec<InputFile>,
) -> OpenSource {
    let count = |released: &ReleasedRows| match released {
        ReleasedRows::Rows(decoded) => decoded.records,
        ReleasedRows::Spilled(_, rows) => rows.len() as u64,
    };
    let rows: u64 = released.iter().map(count).sum();
    let pieces = (0..).zip(released).map(|(seq, released)| ReleasedPiece {
        seq,
        rows: Some(released),
    });
    let reader = Box::new(ReleasedRowsReader {
        pieces: Mutex::new(pieces.collect()),
        read,
        bytes: rows.saturating_mul(ROW_BYTES),
    });
    OpenSource {
        schema: contract_schema(&input.binding.contract),
        drift: Vec::new(),
        rows: Some(rows),
        reader,
    }
}

struct ReleasedRowsReader {
    pieces: Mutex<VecDeque<ReleasedPiece>>,
    read: Vec<InputFile>,
    bytes: u64,
}

struct ReleasedPiece {
    seq: u64,
    rows: Option<ReleasedRows>,
}

impl SourceReader for ReleasedRowsReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        Ok(lock(&self.pieces)
            .pop_front()
            .map(|piece| Box::new(piece) as Box<dyn SourcePiece>))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        Ok(self.read.clone())
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn progress(&self) -> (u64, u64) {
        (0, self.bytes)
    }
}

impl SourcePiece for ReleasedPiece {
    fn seq(&self) -> u64 {
        self.seq
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        match self.rows.take() {
            Some(ReleasedRows::Rows(decoded)) => Ok(Some(decoded)),
            Some(ReleasedRows::Spilled(batch, rows)) => Ok(batch.take(rows).map(Some)?),
            None => Ok(None),
        }
    }
}
