//! Reads the records of a log or of files, for the first time or again.

use super::state::Ranges;
use crate::error::EngineError;
use arrow::array::UInt32Array;
use arrow::buffer::BooleanBuffer;
use runi_formats::open_files;
use runi_io::rows::{CellFailures, Origins, Rows};
use runi_io::secret::FileKey;
use runi_io::source::{
    DataFile, Decoded, Log, Offsets, OpenSource, Piece, ReadOptions, SourceSpec,
};
use runi_model::ir::{ContractBinding, Location};
use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// Held records that are further apart than this are read with separate requests.
const GAP: u64 = 10_000;

pub(super) struct Input {
    pub(super) slug: String,
    pub(super) name: String,
    pub(super) location: Location,
    pub(super) binding: Arc<ContractBinding>,
    pub(super) root: PathBuf,
    pub(super) key: Option<FileKey>,
    /// `None` for files.
    pub(super) log: Option<Arc<dyn Log>>,
}

/// A sequence of records, each with its own offset.
#[derive(Debug, Clone)]
pub(super) enum Part {
    Partition(i32),
    /// The offset of a record is its number.
    File(DataFile),
}

impl Part {
    pub(super) fn name(&self) -> String {
        match self {
            Self::Partition(partition) => partition.to_string(),
            Self::File(file) => file.name.to_string(),
        }
    }
}

impl Input {
    pub(super) fn spec(&self) -> SourceSpec<'_> {
        SourceSpec {
            key: self.key.as_ref(),
            ..SourceSpec::of(
                &self.name,
                &self.location,
                Some(&self.binding.contract),
                &self.root,
            )
        }
    }

    pub(super) fn read_log(&self, offsets: &Offsets) -> Result<Batches, EngineError> {
        let log = self
            .log
            .as_ref()
            .ok_or_else(|| EngineError::bug("cannot read a stream", "it has no log"))?;
        Ok(Batches {
            source: log.read(&self.spec(), offsets, &ReadOptions::default())?,
            piece: None,
        })
    }

    pub(super) fn read_files(&self, files: Vec<DataFile>) -> Result<Batches, EngineError> {
        Ok(Batches {
            source: open_files(&self.spec(), files, &ReadOptions::default())?,
            piece: None,
        })
    }

    /// `what` is a main clause.
    pub(super) fn gone(&self, what: String) -> EngineError {
        EngineError::RecordsGone {
            slug: self.slug.clone(),
            source_name: self.name.clone(),
            what,
        }
    }
}

/// The batches of a source, one after the other.
pub(super) struct Batches {
    pub(super) source: OpenSource,
    piece: Option<Box<dyn Piece>>,
}

impl Batches {
    pub(super) fn next_batch(&mut self) -> Result<Option<Decoded>, EngineError> {
        loop {
            if let Some(decoded) = self
                .piece
                .as_mut()
                .map(|piece| piece.next_batch())
                .transpose()?
                .flatten()
            {
                return Ok(Some(decoded));
            }
            self.piece = self.source.reader.next()?;
            if self.piece.is_none() {
                return Ok(None);
            }
        }
    }
}

pub(super) fn origins(rows: &Rows) -> Result<&Origins, EngineError> {
    rows.origin
        .as_ref()
        .ok_or_else(|| EngineError::bug("cannot read a stream", "its rows have no origin"))
}

/// The offset of each row.
pub(super) fn offsets(rows: &Rows) -> Result<Vec<u64>, EngineError> {
    let origins = origins(rows)?;
    let offset = |record: usize| {
        origins
            .chunk
            .raw
            .offset(record)
            .map_or_else(|| origins.chunk.raw.number(record), |(_, offset)| offset)
    };
    Ok((0..rows.len())
        .map(|row| offset(origins.record(row)))
        .collect())
}

/// Some of these rows, with their cells that could not be converted.
pub(super) fn take(
    rows: &Rows,
    failures: &[CellFailures],
    indices: Vec<u32>,
) -> Result<Decoded, EngineError> {
    let records = indices.len() as u64;
    if indices.len() == rows.len() {
        return Ok(Decoded {
            rows: rows.clone(),
            failures: failures.to_vec(),
            malformed: Vec::new(),
            records,
        });
    }

    let of = |failed: &CellFailures| {
        indices
            .iter()
            .map(|row| failed.rows.value(*row as usize))
            .collect::<BooleanBuffer>()
    };
    let failures = failures
        .iter()
        .map(|failed| CellFailures {
            column: failed.column,
            rows: of(failed),
        })
        .collect();

    let rows = rows
        .take(&UInt32Array::from(indices))
        .map_err(EngineError::engine("cannot release rows"))?;
    Ok(Decoded {
        rows,
        failures,
        malformed: Vec::new(),
        records,
    })
}

/// Reads the held records of a part again, after a start.
pub(super) struct Again {
    input: Arc<Input>,
    part: Part,
    wanted: Ranges,
    /// What is still to be opened.
    spans: VecDeque<Range<u64>>,
    open: Option<Batches>,
    missing: u64,
}

impl Again {
    /// A log is not asked for offsets that are not `available`.
    pub(super) fn new(
        input: &Arc<Input>,
        part: Part,
        wanted: Ranges,
        available: Range<u64>,
    ) -> Self {
        let mut spans: VecDeque<Range<u64>> = VecDeque::new();
        for span in wanted
            .0
            .iter()
            .map(|(start, end)| *start.max(&available.start)..*end.min(&available.end))
            .filter(|span| !span.is_empty())
        {
            match spans.back_mut() {
                Some(last)
                    if matches!(part, Part::File(_))
                        || span.start.saturating_sub(last.end) < GAP =>
                {
                    last.end = span.end
                }
                _ => spans.push_back(span),
            }
        }

        Self {
            input: Arc::clone(input),
            part,
            missing: wanted.count(),
            wanted,
            spans,
            open: None,
        }
    }

    pub(super) fn next_batch(&mut self) -> Result<Option<Decoded>, EngineError> {
        loop {
            let Some(open) = &mut self.open else {
                let Some(span) = self.spans.pop_front() else {
                    return Ok(None);
                };
                self.open = Some(match &self.part {
                    Part::Partition(partition) => {
                        self.input.read_log(&Offsets::from([(*partition, span)]))?
                    }
                    Part::File(file) => self.input.read_files(vec![file.clone()])?,
                });
                continue;
            };

            let Some(Decoded { rows, failures, .. }) = open.next_batch()? else {
                open.source.reader.check_unchanged()?;
                self.open = None;
                continue;
            };
            if rows.is_empty() {
                continue;
            }

            let wanted: Vec<u32> = (0..)
                .zip(offsets(&rows)?)
                .filter(|(_, offset)| self.wanted.contains(*offset))
                .map(|(row, _)| row)
                .collect();
            if !wanted.is_empty() {
                self.missing = self.missing.saturating_sub(wanted.len() as u64);
                return take(&rows, &failures, wanted).map(Some);
            }
        }
    }

    /// After the last batch, a main clause if some records were not found.
    pub(super) fn missing(&self) -> Option<String> {
        let place = if let Part::File(file) = &self.part {
            format!("`{}`", file.name)
        } else {
            format!("partition {}", self.part.name())
        };
        (self.missing > 0).then(|| {
            format!(
                "{place} has lost {} of the records that wait for their windows",
                self.missing
            )
        })
    }
}
