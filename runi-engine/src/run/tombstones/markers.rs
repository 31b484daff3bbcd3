//! Marker rows for `mode=history`, as [`WriteMode::History`](runi_model::ir::WriteMode::History)
//! defines them.

use crate::error::EngineError;
use crate::run::context::RunContext;
use crate::run::since::{Position, position_scale};
use arrow::array::{
    Array, ArrayRef, BooleanArray, Int64Array, RecordBatch, UInt64Array, new_null_array,
};
use arrow::compute::{cast, filter_record_batch, is_null, take_record_batch};
use arrow::datatypes::{DataType, SchemaRef};
use arrow::error::ArrowError;
use runi_io::StorageError;
use runi_io::connector::{contract_of, read_all};
use runi_io::rows::DELETED;
use runi_io::sink::{BoxedStagedOutput, SinkWriter};
use runi_io::source::SourceSpec;
use runi_model::contract::OnFail;
use runi_model::ir::{SinkNode, VALID_FROM, VALID_TO};
use std::sync::Arc;

const CONTEXT: &str = "cannot mark the versions of a history";

/// Clears the [`VALID_TO`] of a scenario's rows, so that none of them is taken for a marker.
#[derive(Debug)]
pub(super) struct HistoryWriter(pub(super) Box<dyn SinkWriter>);

impl SinkWriter for HistoryWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let rows = map_columns(batch, |name, column| match name {
            VALID_TO => Ok(new_null_array(column.data_type(), column.len())),
            _ => Ok(Arc::clone(column)),
        });
        self.0.write(&rows.map_err(StorageError::context(CONTEXT))?)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        self.0.finish()
    }
}

/// Markers that confirm the stored state of the keys of some `rows` of `batch`, each at its time.
pub(super) fn confirmations(
    batch: &RecordBatch,
    rows: Vec<u64>,
    times: &[Position],
) -> Result<RecordBatch, StorageError> {
    let mark = |name: &str, column: &ArrayRef| -> Result<ArrayRef, ArrowError> {
        match name {
            VALID_FROM | VALID_TO => time_column(times, column.data_type()),
            DELETED => Ok(Arc::new(BooleanArray::from(vec![false; times.len()]))),
            _ => Ok(Arc::clone(column)),
        }
    };

    take_record_batch(batch, &UInt64Array::from(rows))
        .and_then(|rows| map_columns(&rows, mark))
        .map_err(StorageError::context(CONTEXT))
}

/// Writes markers that end all open versions in the table of `sink` at `time`, in microseconds. A
/// CDC snapshot then continues those whose rows still exist.
pub(super) fn end_open_versions(
    sink: &SinkNode,
    schema: &SchemaRef,
    time: i64,
    context: &RunContext,
    output: &mut dyn SinkWriter,
) -> Result<(), EngineError> {
    let mut contract = contract_of(&sink.name, schema);
    contract
        .fields
        .retain(|field| field.name == VALID_TO || sink.mode.key().contains(&field.name));
    contract.drift.retyped = OnFail::Warn;

    let location = context.connectors.written(&sink.location);
    let spec = SourceSpec::of(&sink.name, &location, Some(&contract), &context.root);
    read_all::<EngineError>(&context.connectors, &spec, &mut |decoded| {
        context.should_stop()?;
        if !decoded.malformed.is_empty() || !decoded.failures.is_empty() {
            let why = "its stored keys do not have the types of the contract; undo the change";
            return Err(EngineError::sink(&sink.name, why));
        }

        let markers = endings(&decoded.rows.batch, schema, Position::from(time) * 1000);
        Ok(output.write(&markers.map_err(StorageError::context(CONTEXT))?)?)
    })?;
    Ok(())
}

/// Markers with the columns of `schema` that end the open versions among `stored` at `time`.
fn endings(
    stored: &RecordBatch,
    schema: &SchemaRef,
    time: Position,
) -> Result<RecordBatch, ArrowError> {
    let ends = stored.column(stored.schema_ref().index_of(VALID_TO)?);
    let open = filter_record_batch(stored, &is_null(ends)?)?;
    let rows = open.num_rows();

    let mut columns = Vec::new();
    for field in schema.fields() {
        let column = match (field.name().as_str(), open.column_by_name(field.name())) {
            (VALID_FROM | VALID_TO, _) => time_column(&vec![time; rows], field.data_type())?,
            (_, Some(key)) => Arc::clone(key),
            (_, None) => new_null_array(field.data_type(), rows),
        };
        columns.push((field.name().as_str(), column));
    }
    columns.push((DELETED, Arc::new(BooleanArray::from(vec![true; rows]))));
    RecordBatch::try_from_iter(columns)
}

/// The dates or timestamps at these positions.
fn time_column(times: &[Position], ty: &DataType) -> Result<ArrayRef, ArrowError> {
    let scale = position_scale(ty);
    let numbers = times.iter().map(|time| time.div_euclid(scale) as i64);
    cast(&Int64Array::from_iter_values(numbers), ty)
}

fn map_columns(
    batch: &RecordBatch,
    map: impl Fn(&str, &ArrayRef) -> Result<ArrayRef, ArrowError>,
) -> Result<RecordBatch, ArrowError> {
    let mut columns = Vec::new();
    for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        columns.push((field.name(), map(field.name(), column)?));
    }
    RecordBatch::try_from_iter(columns)
}
