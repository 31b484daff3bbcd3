//! Retracts the earlier results of the windows that a batch rewrites.
//!
//! `mode=replace` handles each window that has a new row. Every other window gets a tombstone row,
//! as with `delete=`, so all table types retract rows in the same commit.

use super::clock::{WindowGrid, times};
use super::updates::WindowRanges;
use arrow::array::{
    ArrayRef, BooleanArray, RecordBatch, TimestampMicrosecondArray, new_null_array,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, SchemaRef};
use arrow::error::ArrowError;
use runi_io::StorageError;
use runi_io::rows::DELETED;
use runi_io::sink::{BoxedStagedOutput, SinkWriter};
use runi_model::ir::{Pipeline, SinkNode};
use rustc_hash::FxHashSet;
use std::sync::Arc;

const BATCH_ROWS: usize = 8192;

/// The windows of a batch.
pub(crate) struct ReplacedWindows {
    pub(super) windows: WindowRanges,
    pub(super) grid: WindowGrid,
    /// See [`WindowUpdates::by_end`](runi_model::ir::WindowUpdates::by_end).
    pub(super) by_end: Vec<String>,
}

impl ReplacedWindows {
    /// Configures the sinks to accept tombstone rows.
    pub(super) fn prepare(&self, pipeline: &mut Pipeline) {
        for sink in &mut pipeline.sinks {
            sink.mode.accept_tombstones();
            // The only window with a result may lose it.
            sink.allow_empty |= !sink.mode.key().is_empty();
        }
    }

    /// Wraps the writer of `sink`, whose rows have `schema`, so that it emits the tombstones.
    pub(crate) fn wrap(
        &self,
        sink: &SinkNode,
        schema: &SchemaRef,
        output: Box<dyn SinkWriter>,
    ) -> Box<dyn SinkWriter> {
        let [column] = sink.mode.key() else {
            return output;
        };
        let edge = if self.by_end.contains(&sink.name) {
            WindowGrid::end
        } else {
            WindowGrid::start
        };
        let empty = self
            .windows
            .numbers()
            .map(|window| edge(self.grid, window))
            .collect();

        Box::new(WindowReplacingWriter {
            output,
            schema: Arc::clone(schema),
            column: column.clone(),
            empty,
        })
    }
}

#[derive(Debug)]
struct WindowReplacingWriter {
    output: Box<dyn SinkWriter>,
    schema: SchemaRef,
    /// The column with an edge of the window.
    column: String,
    /// The edges of the windows that have no row yet, in microseconds.
    empty: FxHashSet<i64>,
}

impl WindowReplacingWriter {
    fn deletions(&self, edges: &[i64]) -> Result<RecordBatch, ArrowError> {
        let column = |field: &FieldRef| match field.data_type() {
            ty @ DataType::Timestamp(_, zone) if *field.name() == self.column => Ok((
                field.name().clone(),
                cast(
                    &TimestampMicrosecondArray::from(edges.to_vec())
                        .with_timezone_opt(zone.clone()),
                    ty,
                )?,
            )),
            ty => Ok((field.name().clone(), new_null_array(ty, edges.len()))),
        };
        let mut columns = self
            .schema
            .fields()
            .iter()
            .map(column)
            .collect::<Result<Vec<(String, ArrayRef)>, ArrowError>>()?;
        columns.push((
            DELETED.to_owned(),
            Arc::new(BooleanArray::from(vec![true; edges.len()])),
        ));
        RecordBatch::try_from_iter(columns)
    }
}

impl SinkWriter for WindowReplacingWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        times(batch, &self.column)?
            .0
            .iter()
            .for_each(|edge| _ = self.empty.remove(edge));
        self.output.write(batch)
    }

    fn finish(mut self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        let mut edges: Vec<i64> = self.empty.drain().collect();
        edges.sort_unstable();
        for edges in edges.chunks(BATCH_ROWS) {
            let batch = self
                .deletions(edges)
                .map_err(StorageError::context("cannot remove the rows of a window"))?;
            self.output.write(&batch)?;
        }
        self.output.finish()
    }
}
