//! Previews rows by running a pipeline up to one of its steps, or by reading one of its outputs.

use crate::capture::{CaptureError, INVALID};
use crate::labels::sensitive_columns;
use crate::limits::read_output;
use crate::pipelines;
use crate::table::TestTable;
use arrow::error::ArrowError;
use arrow::ipc::reader::FileReader;
use arrow::ipc::writer::FileWriter;
use runi_engine::EngineError;
use runi_engine::labels::stored_columns;
use runi_engine::run::{RunOptions, run};
use runi_io::StorageError;
use runi_lang::workspace::Workspace;
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::ir::{
    DataLocation, NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, SinkNode, StorageFormat,
};
use runi_model::sql::{SqlBindings, quote_name};
use runi_model::types::DataType;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use tempfile::TempDir;

/// The placeholder for sensitive cells.
pub(crate) const HIDDEN: &str = "***";
/// The label of pipelines built by [`reader_of`]. It is not a valid scenario label.
const READS_OUTPUT: &str = "reads an output";

/// Returns at most `limit` rows of a source or a step. Sensitive columns contain `***`. Nothing is
/// published or recorded.
///
/// # Errors
/// The run fails, or the rows are too large.
pub fn rows(
    pipeline: &Pipeline,
    node: &PipelineNode,
    limit: usize,
    options: &RunOptions,
) -> Result<TestTable, CaptureError> {
    let (_directory, path) = write(pipeline, node, Some(limit), options)?;
    let (schema, batches) = read_output(&path)?;
    TestTable::from_batches(&schema, &batches)
        .map_err(|message| EngineError::context("cannot show the rows")(message).into())
}

/// Like [`rows`], but writes an Arrow IPC file of any size. The file is uncompressed, so that
/// readers can memory-map it.
///
/// # Errors
///
/// If the run fails, or `out` cannot be written.
pub fn write_arrow(
    pipeline: &Pipeline,
    node: &PipelineNode,
    limit: Option<usize>,
    options: &RunOptions,
    out: impl Write,
) -> Result<(), EngineError> {
    let (directory, path) = write(pipeline, node, limit, options)?;
    let file = File::open(&path).map_err(EngineError::io("read", &path))?;
    // The copy may block on its reader. Unlink the file first, so that no rows stay on disk if the
    // process is killed.
    drop(directory);

    let copy = || {
        let reader = FileReader::try_new(file, None)?;
        let mut writer = FileWriter::try_new(out, &reader.schema())?;
        for batch in reader {
            // Omit the footer, so that readers detect the truncation.
            if options.interrupt.load(Relaxed) {
                return Ok(false);
            }
            writer.write(&batch?)?;
        }
        writer.finish().map(|()| true)
    };

    match copy() {
        Ok(true) => Ok(()),
        Ok(false) => Err(EngineError::Interrupted),
        // The reader has stopped reading.
        Err(ArrowError::IoError(_, error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            Ok(())
        }
        Err(ArrowError::IoError(_, error)) => {
            Err(EngineError::io("write", "standard output")(error))
        }
        Err(error) => Err(EngineError::context("cannot show the rows")(error)),
    }
}

/// The columns of a sink's output whose values must not be shown.
///
/// Masked columns count as sensitive, because the output may predate the mask. So do columns that
/// another scenario labels, because a sink can name any file, such as a source with personal data.
pub(crate) fn sensitive_outputs(
    workspace: &Workspace,
    pipeline: &Pipeline,
    sink: &SinkNode,
    options: &RunOptions,
) -> Result<Vec<String>, EngineError> {
    let input = pipeline.nodes.get(sink.input.index());
    let mut sensitive = input.map(|node| node.sensitive.clone()).unwrap_or_default();

    let contracts = sink.contract.iter();
    sensitive.extend(contracts.flat_map(|binding| binding.contract.sensitive_fields()));
    let masked = sink.columns.iter().filter(|column| column.mask.is_some());
    sensitive.extend(masked.map(|column| column.name.clone()));

    let contract = output_contract(sink);
    sensitive.extend(sensitive_columns(
        workspace,
        &sink.location,
        Some(&contract),
        options,
    )?);
    Ok(sensitive)
}

fn output_contract(sink: &SinkNode) -> Contract {
    let columns = sink.columns.iter();
    let fields = columns.map(|column| Field::new(&column.name, column.ty.clone()));

    // A row that does not fit must not be left out silently.
    Contract {
        fields: fields.collect(),
        on_fail: OnFail::Fail,
        ..Contract::new(&sink.name)
    }
}

/// A pipeline whose only node reads the output of a sink of `pipeline`. Columns with labels or masks
/// are sensitive.
///
/// # Errors
/// If the labels of the stored rows cannot be read.
pub fn reader_of(
    workspace: &Workspace,
    pipeline: &Pipeline,
    sink: &SinkNode,
    options: &RunOptions,
) -> Result<Pipeline, EngineError> {
    let mut contract = output_contract(sink);
    let sensitive = sensitive_outputs(workspace, pipeline, sink, options)?;

    // The stored rows may predate a column of the sink.
    let stored = stored_columns(&sink.dataset_location(), options)?;
    if !stored.is_empty() {
        let is_stored = |field: &Field| stored.iter().any(|column| column.name == field.name);
        contract.fields.retain(is_stored);
    }

    // Labels stop source errors from quoting the header, which may be a data row.
    for field in contract
        .fields
        .iter_mut()
        .filter(|field| sensitive.contains(&field.name))
    {
        field.sensitivity.pii = Some("other".to_owned());
    }

    let nodes = vec![PipelineNode {
        sensitive,
        ..pipelines::source(
            &sink.name,
            sink.location.clone(),
            contract,
            sink.origin.clone(),
        )
    }];
    let labels = vec![READS_OUTPUT.to_owned()];
    Ok(Pipeline {
        nodes,
        labels,
        ..Pipeline::new(
            pipeline.scenario.clone(),
            pipeline.origin.clone(),
            pipeline.environment.clone(),
        )
    })
}

/// Writes the rows to an Arrow file in a temporary directory.
fn write(
    pipeline: &Pipeline,
    node: &PipelineNode,
    limit: Option<usize>,
    options: &RunOptions,
) -> Result<(TempDir, PathBuf), EngineError> {
    let dir = tempfile::tempdir().map_err(EngineError::io("create", std::env::temp_dir()))?;
    let file = pipelines::location(dir.path(), "rows.arrow", StorageFormat::Arrow);
    // The nodes are in topological order.
    let nodes = pipeline
        .nodes
        .iter()
        .take(node.id.index() + 1)
        .cloned()
        .collect();
    let mut shown = masked(pipeline, nodes, node, limit, file.clone());

    // Without a sink for them, invalid rows would stay in the workspace's default quarantine.
    let invalid = pipelines::location(dir.path(), "invalid.arrow", StorageFormat::Arrow);
    shown.sinks.push(pipelines::quarantine(INVALID, invalid));

    // One worker keeps the rows in their order.
    let workers = if limit.is_some() {
        options.workers
    } else {
        Some(1)
    };
    let outcome = run(
        &shown,
        &RunOptions {
            recorded: false,
            workers,
            ..options.clone()
        },
    );

    if let Some(error) = outcome.error {
        return Err(error);
    }

    // A source quarantines malformed records under every policy.
    if let NodeKind::Source(source) = &node.kind
        && pipeline.labels.iter().any(|label| label == READS_OUTPUT)
        && outcome
            .record
            .stages
            .iter()
            .any(|stage| stage.quarantined > 0)
    {
        let message =
            "has malformed records, so something else has written it; run the scenario again"
                .to_owned();
        return Err(EngineError::Storage(StorageError::BadInput {
            source_name: node.name.clone(),
            file: source.location.path.clone(),
            message,
        }));
    }

    Ok((dir, file.path.into()))
}

/// A pipeline that runs `nodes`, and writes at most `limit` rows of one of them to `location`.
/// Sensitive columns contain `***`.
#[must_use]
pub fn masked(
    pipeline: &Pipeline,
    mut nodes: Vec<PipelineNode>,
    node: &PipelineNode,
    limit: Option<usize>,
    location: DataLocation,
) -> Pipeline {
    let is_hidden = |name: &str| node.sensitive.iter().any(|sensitive| sensitive == name);
    let column = |name: &str| {
        let quoted = quote_name(name);
        if is_hidden(name) {
            format!("'{HIDDEN}' as {quoted}")
        } else {
            quoted
        }
    };
    let columns: Vec<String> = node.schema.names().map(column).collect();

    let mut schema = node.schema.clone();
    schema
        .columns
        .iter_mut()
        .filter(|column| is_hidden(&column.name))
        .for_each(|column| column.ty = DataType::String);
    let written = pipelines::sink_columns(&schema);

    let last = NodeId(u32::try_from(nodes.len()).unwrap_or(u32::MAX));
    let limit = limit
        .map(|limit| format!(" limit {limit}"))
        .unwrap_or_default();
    let query = QueryNode {
        sql: format!("select {} from shown{limit}", columns.join(", ")),
        uses: None,
        bindings: SqlBindings::new(),
        views: vec![("shown".to_owned(), node.id)],
        then: Vec::new(),
        on_fail: OnFail::Fail,
        min_group: None,
    };
    nodes.push(PipelineNode {
        id: last,
        name: "shown".to_owned(),
        schema,
        kind: NodeKind::Query(query),
        contract: None,
        ..node.clone()
    });

    // The run compares the labels of these datasets with those of its sources.
    let upstream_paths = pipeline.sources().flat_map(|(source, _)| {
        let paths = pipeline.dataset_paths(source.id).into_iter();
        paths.map(move |path| (source.id, path))
    });

    let sink = pipelines::sink("rows", last, location, written);
    Pipeline {
        nodes,
        sinks: vec![sink],
        variables: pipeline.variables.clone(),
        upstream_paths: upstream_paths.collect(),
        upstream_sinks: pipeline.upstream_sinks.clone(),
        ..Pipeline::new(
            pipeline.scenario.clone(),
            pipeline.origin.clone(),
            pipeline.environment.clone(),
        )
    }
}
