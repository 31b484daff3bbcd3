//! The rows that a gate has released, as the source of a run.

use super::input::{Again, Input, Part};
use super::state::Ranges;
use crate::error::EngineError;
use crate::lock;
use crate::source::{Decoded, InputFile, OpenSource, Piece, SourceReader, contract_schema};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

pub(super) enum Released {
    Rows(Decoded),
    /// Rows that are not in the memory.
    Again(Part, Ranges),
}

/// The size that a row is assumed to have, in bytes. It decides how many workers a batch gets.
const ROW_BYTES: u64 = 64;

/// `read` is what the stream has read since its last batch.
pub(super) fn open(input: &Arc<Input>, released: Vec<Released>, read: Vec<InputFile>) -> OpenSource {
    let count = |released: &Released| match released {
        Released::Rows(decoded) => decoded.records,
        Released::Again(_, ranges) => ranges.count(),
    };
    let rows: u64 = released.iter().map(count).sum();
    let pieces = (0..).zip(released).map(|(seq, released)| match released {
        Released::Rows(decoded) => ReleasedPiece { seq, rows: Some(decoded), again: None },
        Released::Again(part, ranges) => ReleasedPiece { seq, rows: None, again: Some(Again::new(input, part, ranges, 0..u64::MAX)) },
    });
    let reader = Box::new(Reader { pieces: Mutex::new(pieces.collect()), read, bytes: rows.saturating_mul(ROW_BYTES) });
    OpenSource { schema: contract_schema(&input.binding.contract), drift: Vec::new(), rows: Some(rows), reader }
}

struct Reader {
    pieces: Mutex<VecDeque<ReleasedPiece>>,
    read: Vec<InputFile>,
    bytes: u64,
}

struct ReleasedPiece {
    seq: u64,
    rows: Option<Decoded>,
    again: Option<Again>,
}

impl SourceReader for Reader {
    fn next(&self) -> Result<Option<Box<dyn Piece>>, EngineError> {
        Ok(lock(&self.pieces).pop_front().map(|piece| Box::new(piece) as Box<dyn Piece>))
    }

    fn finish(&self) -> Result<Vec<InputFile>, EngineError> {
        Ok(self.read.clone())
    }

    fn check_unchanged(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn position(&self) -> (u64, u64) {
        (0, self.bytes)
    }
}

impl Piece for ReleasedPiece {
    fn seq(&self) -> u64 {
        self.seq
    }

    fn next_batch(&mut self) -> Result<Option<Decoded>, EngineError> {
        let Some(again) = &mut self.again else { return Ok(self.rows.take()) };
        again.next_batch()?.map_or_else(|| again.check_complete().map(|()| None), |decoded| Ok(Some(decoded)))
    }
}
