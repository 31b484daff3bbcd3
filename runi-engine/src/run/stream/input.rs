//! Reads and rereads the records of a log or a directory.

use super::state::OffsetRanges;
use crate::error::EngineError;
use arrow::array::UInt32Array;
use arrow::buffer::BooleanBuffer;
use runi_formats::open_files;
use runi_io::rows::{CellFailures, RowBatch, RowOrigins};
use runi_io::secret::FileKey;
use runi_io::source::{
    DataFile, DecodedBatch, LogConnection, OpenSource, PartitionOffsets, ReadOptions, SourcePiece,
    SourceSpec,
};
use runi_model::ir::{ContractBinding, DataLocation};
use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// Held records that are further apart than this are read with separate requests.
const GAP: u64 = 10_000;

pub(super) struct StreamInput {
    pub(super) slug: String,
    pub(super) name: String,
    pub(super) location: DataLocation,
    pub(super) binding: Arc<ContractBinding>,
    pub(super) root: PathBuf,
    pub(super) key: Option<FileKey>,
    /// The log connection. `None` for a file source.
    pub(super) log: Option<Arc<dyn LogConnection>>,
}

/// A sequence of records, each with its own offset.
#[derive(Debug, Clone)]
pub(super) enum InputPartition {
    Partition(i32),
    /// The offset of a record is its number.
    File(DataFile),
}

impl InputPartition {
    pub(super) fn name(&self) -> String {
        match self {
            Self::Partition(partition) => partition.to_string(),
            Self::File(file) => file.name.to_string(),
        }
    }
}

impl StreamInput {
    pub(super) fn spec(&self) -> SourceSpec<'_> {
        SourceSpec {
            key: self.key.as_ref(),
            skips_dangling_links: true,
            ..SourceSpec::of(
                &self.name,
                &self.location,
                Some(&self.binding.contract),
                &self.root,
            )
        }
    }

    pub(super) fn read_log(&self, offsets: &PartitionOffsets) -> Result<InputBatches, EngineError> {
        let log = self
            .log
            .as_ref()
            .ok_or_else(|| EngineError::bug("cannot read a stream", "it has no log"))?;
        Ok(InputBatches {
            source: log.read(&self.spec(), offsets, &ReadOptions::default())?,
            piece: None,
        })
    }

    pub(super) fn read_files(&self, files: Vec<DataFile>) -> Result<InputBatches, EngineError> {
        Ok(InputBatches {
            source: open_files(&self.spec(), files, &ReadOptions::default())?,
            piece: None,
        })
    }

    /// The error for lost records. `what` describes them as a complete clause.
    pub(super) fn gone(&self, what: String) -> EngineError {
        EngineError::RecordsGone {
            slug: self.slug.clone(),
            source_name: self.name.clone(),
            what,
        }
    }
}

/// The batches of a source, one after the other.
pub(super) struct InputBatches {
    pub(super) source: OpenSource,
    piece: Option<Box<dyn SourcePiece>>,
}

impl InputBatches {
    pub(super) fn next_batch(&mut self) -> Result<Option<DecodedBatch>, EngineError> {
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

pub(super) fn origins(rows: &RowBatch) -> Result<&RowOrigins, EngineError> {
    rows.origin
        .as_ref()
        .ok_or_else(|| EngineError::bug("cannot read a stream", "its rows have no origin"))
}

/// The offset of each row.
pub(super) fn offsets(rows: &RowBatch) -> Result<Vec<u64>, EngineError> {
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

/// Selects rows by index, together with their conversion failures.
pub(super) fn take(
    rows: &RowBatch,
    failures: &[CellFailures],
    indices: Vec<u32>,
) -> Result<DecodedBatch, EngineError> {
    let records = indices.len() as u64;
    if indices.len() == rows.len() {
        return Ok(DecodedBatch {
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
        .map_err(EngineError::context("cannot release rows"))?;
    Ok(DecodedBatch {
        rows,
        failures,
        malformed: Vec::new(),
        records,
    })
}

/// Rereads the buffered records of a partition after a restart.
pub(super) struct HeldRecordReader {
    input: Arc<StreamInput>,
    part: InputPartition,
    wanted: OffsetRanges,
    /// The offset ranges that remain to be read.
    spans: VecDeque<Range<u64>>,
    open: Option<InputBatches>,
    missing: u64,
}

impl HeldRecordReader {
    /// Creates a reader for the `wanted` offsets. Offsets outside of `available` are not requested.
    pub(super) fn new(
        input: &Arc<StreamInput>,
        part: InputPartition,
        wanted: OffsetRanges,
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
                    if matches!(part, InputPartition::File(_))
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

    pub(super) fn next_batch(&mut self) -> Result<Option<DecodedBatch>, EngineError> {
        loop {
            let Some(open) = &mut self.open else {
                let Some(span) = self.spans.pop_front() else {
                    return Ok(None);
                };
                self.open = Some(match &self.part {
                    InputPartition::Partition(partition) => self
                        .input
                        .read_log(&PartitionOffsets::from([(*partition, span)]))?,
                    InputPartition::File(file) => self.input.read_files(vec![file.clone()])?,
                });
                continue;
            };

            let Some(DecodedBatch { rows, failures, .. }) = open.next_batch()? else {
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

    /// Describes the records that were not found, if any. Call this after the last batch.
    pub(super) fn missing(&self) -> Option<String> {
        let origin = if let InputPartition::File(file) = &self.part {
            format!("`{}`", file.name)
        } else {
            format!("partition {}", self.part.name())
        };
        (self.missing > 0).then(|| {
            format!(
                "{origin} has lost {} of the records that wait for their windows",
                self.missing
            )
        })
    }
}
