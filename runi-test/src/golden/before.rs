//! `before=`: runs a sink against a temporary table with initial rows.
//!
//! The table is always a Delta table, regardless of the sink's type, so the engine applies the
//! write mode as in a real run.

use super::GoldenProblem;
use crate::capture::CaptureError;
use crate::diff::compare;
use crate::error::TestError;
use crate::limits::{read_output, run_limited};
use crate::pipelines::{self, location};
use crate::table::{TableError, TestTable};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use runi_connectors::file_connectors;
use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_io::types::to_arrow_schema;
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::diagnostics::goldens::BAD_BEFORE;
use runi_model::ir::{DataLocation, NodeId, NodeKind, Pipeline, SinkNode, StorageFormat};
use runi_model::schema::{Column, Schema};
use std::path::Path;

const HELP: &str = "write the rows of `before=` as the table stores them";

/// The contents of a sink's table before the run.
#[derive(Debug)]
pub(crate) struct InitialRows {
    /// The sink as declared by the scenario.
    pub(crate) sink: SinkNode,
    /// The rows, with the sink's columns.
    rows: TestTable,
}

fn schema(sink: &SinkNode) -> Schema {
    let columns = sink.columns.iter().map(|column| Column {
        name: column.name.clone(),
        ty: column.ty.clone(),
        nullable: column.nullable,
    });
    Schema {
        columns: columns.collect(),
    }
}

impl InitialRows {
    /// Wraps `rows`, which must have the sink's columns.
    pub(crate) fn new(sink: &SinkNode, rows: TestTable) -> Self {
        Self {
            sink: sink.clone(),
            rows,
        }
    }

    /// Reads and validates the initial rows.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or its rows are not valid for the table.
    pub(crate) fn read(root: &Path, path: &str, sink: &SinkNode) -> Result<Self, TestError> {
        let reject = |line: Option<usize>, message: String| {
            TestError::InvalidInitialRows(GoldenProblem::new(
                &BAD_BEFORE,
                path,
                line,
                message,
                HELP,
            ))
        };
        let arrow_schema = to_arrow_schema(&schema(sink));
        let (table, lines) =
            TestTable::read(root, path, &arrow_schema).map_err(|error| match error {
                TableError::Content { line, message } => reject(line, message),
                other => reject(None, other.to_string()),
            })?;
        let line = |row: usize| lines.get(row).copied();

        let diff = compare(&table, &arrow_schema, &[])?;
        if let Some(name) = diff.missing_columns.first() {
            return Err(reject(
                super::line_of_column(&table, &lines, path, name),
                format!("`{}` has no column `{name}`", sink.name),
            ));
        }
        if let Some(cell) = diff.unreadable.first() {
            return Err(reject(line(cell.row - 1), cell.to_string()));
        }

        let rows = table.select(sink.columns.iter().map(|column| &column.name));
        for (at, row) in rows.rows.iter().enumerate() {
            if let Some((column, _)) = sink
                .columns
                .iter()
                .zip(row)
                .find(|(column, cell)| !column.nullable && cell.is_none())
            {
                return Err(reject(
                    line(at),
                    format!("`{}` has no value, but the table requires one", column.name),
                ));
            }
        }

        // Duplicate keys are valid in append-only tables and in tables that upsert on other
        // columns.
        let by = sink.mode.key();
        let key = super::key_of(sink);
        if !by.is_empty()
            && by.iter().all(|name| key.contains(name))
            && let Some((at, cells)) = super::repeated_key(&rows, &arrow_schema, &key)?
        {
            return Err(reject(
                line(at),
                format!("an earlier row also has the key {cells}"),
            ));
        }

        Ok(Self::new(sink, rows))
    }

    /// Writes the rows to `directory`, and points the sink and the `previous` sources of `pipeline`
    /// at them.
    pub(crate) fn prepare(
        &self,
        pipeline: &mut Pipeline,
        previous: &[NodeId],
        directory: &Path,
    ) -> Result<(), CaptureError> {
        let file = location(directory, "before.csv", TestTable::input_format());
        std::fs::write(&file.path, self.rows.to_input())
            .map_err(EngineError::io("write", Path::new(&file.path)))?;

        for node in pipeline
            .nodes
            .iter_mut()
            .filter(|node| previous.contains(&node.id))
        {
            if let NodeKind::Source(source) = &mut node.kind {
                source.location = file.clone();
            }
        }

        if let Some(sink) = pipeline
            .sinks
            .iter_mut()
            .find(|sink| sink.name == self.sink.name && self.sink.mode.is_incremental())
        {
            sink.location = location(directory, "table", StorageFormat::Delta);
            sink.mode = self.sink.mode.clone();
            sink.deletion_vectors = false;
            self.copy(file, sink.location.clone(), directory)?;
        }
        Ok(())
    }

    /// All rows of the table after the run.
    pub(crate) fn rows_after(
        &self,
        table: &DataLocation,
        directory: &Path,
    ) -> Result<(SchemaRef, Vec<RecordBatch>), CaptureError> {
        let file = location(directory, "after.arrow", StorageFormat::Arrow);
        self.copy(table.clone(), file.clone(), directory)?;
        read_output(Path::new(&file.path))
    }

    /// Copies rows with the sink's columns. They are already masked, so the contract's rules do not
    /// apply.
    fn copy(
        &self,
        from: DataLocation,
        to: DataLocation,
        directory: &Path,
    ) -> Result<(), CaptureError> {
        let fields = self
            .sink
            .columns
            .iter()
            .map(|column| Field::new(column.name.clone(), column.ty.clone()))
            .collect();
        let contract = Contract {
            fields,
            on_fail: OnFail::Fail,
            ..Contract::new("Before")
        };

        let origin = self.sink.origin.clone();
        let source = pipelines::source("before", from, contract, origin.clone());
        let mut sink = SinkNode {
            origin: origin.clone(),
            ..pipelines::sink(&self.sink.name, source.id, to, self.sink.columns.clone())
        };
        sink.columns
            .iter_mut()
            .for_each(|column| (column.mask, column.category) = (None, None));
        let pipeline = Pipeline {
            nodes: vec![source],
            sinks: vec![sink],
            ..Pipeline::new("before", origin, "")
        };

        let options = RunOptions {
            workers: Some(1),
            recorded: false,
            ..RunOptions::new(directory, "test", file_connectors())
        };
        run_limited(&pipeline, &options, directory).map(|_| ())
    }
}
