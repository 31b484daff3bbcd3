//! Computes the [metadata columns](MetadataColumn) of a sink.

use super::context::RunContext;
use crate::error::EngineError;
use arrow::array::{ArrayRef, Int64Array};
use arrow::datatypes::Schema;
use datafusion::common::ScalarValue;
use runi_io::redaction::SourcePrivacy;
use runi_io::rows::RowBatch;
use runi_model::ir::{MetadataColumn, Pipeline, SinkNode};
use std::sync::Arc;

pub(crate) struct RowMetadata {
    columns: Vec<(MetadataColumn, MetadataValue)>,
    privacy: Arc<SourcePrivacy>,
}

enum MetadataValue {
    Constant(ScalarValue),
    Source,
    SourceRow,
}

impl RowMetadata {
    pub(super) fn new(pipeline: &Pipeline, sink: &SinkNode, context: &RunContext) -> Self {
        let text = |text: Option<String>| MetadataValue::Constant(ScalarValue::Utf8View(text));
        let binding = sink.contract.as_deref();
        let version = binding.and_then(|binding| binding.contract.version);
        let started_at = context.evaluation.clock.0.timestamp_micros();

        let value = |column| match column {
            MetadataColumn::Run => text(Some(context.run_id.clone())),
            MetadataColumn::Contract => text(binding.map(|binding| binding.id())),
            MetadataColumn::LoadedAt => MetadataValue::Constant(ScalarValue::TimestampMicrosecond(
                Some(started_at),
                Some("UTC".into()),
            )),
            MetadataColumn::Stage => text(Some(pipeline.node_name(sink.input).to_owned())),
            MetadataColumn::ContractVersion => text(version.map(|version| version.to_string())),
            MetadataColumn::Source => MetadataValue::Source,
            MetadataColumn::SourceRow => MetadataValue::SourceRow,
        };

        Self {
            columns: sink.metadata_columns().map(|it| (it, value(it))).collect(),
            privacy: Arc::clone(&context.privacy),
        }
    }

    /// The name of each column, and its values for `rows`.
    pub(super) fn columns(
        &self,
        rows: &RowBatch,
    ) -> impl Iterator<Item = Result<(&'static str, ArrayRef), EngineError>> {
        let columns = self.columns.iter();
        columns.map(|(column, value)| Ok((column.name(), self.evaluate(value, rows)?)))
    }

    fn evaluate(&self, value: &MetadataValue, rows: &RowBatch) -> Result<ArrayRef, EngineError> {
        let repeat = |value: &ScalarValue| {
            let values = value.to_array_of_size(rows.len());
            values.map_err(EngineError::context("cannot add metadata"))
        };

        match (value, &rows.origin) {
            (MetadataValue::Constant(value), _) => repeat(value),
            (MetadataValue::Source, origin) => {
                let chunk = origin.as_ref().map(|origin| &origin.chunk);
                let path = chunk.map(|it| self.privacy.shown_path(&it.source, &it.file).into());
                repeat(&ScalarValue::Utf8View(path))
            }
            (MetadataValue::SourceRow, None) => repeat(&ScalarValue::Int64(None)),
            (MetadataValue::SourceRow, Some(origin)) => {
                let number = |row| i64::try_from(origin.chunk.raw.number(origin.record(row))).ok();
                Ok(Arc::new(Int64Array::from_iter((0..rows.len()).map(number))))
            }
        }
    }
}

/// The indexes of the columns that make up a row. Metadata columns differ in every run, so they must
/// not count when rows are compared.
pub(super) fn data_columns(schema: &Schema) -> Vec<usize> {
    let fields = schema.fields().iter().enumerate();
    let data = fields.filter(|(_, field)| !MetadataColumn::is_reserved(field.name()));
    data.map(|(index, _)| index).collect()
}
