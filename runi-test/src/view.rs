//! Runs a pipeline up to one of its steps, to see the rows.

use crate::capture::CaptureError;
use crate::limits::read_output;
use crate::table::Table;
use runi_engine::error::EngineError;
use runi_engine::run::{RunOptions, run};
use runi_model::contract::OnFail;
use runi_model::ir::{Format, Location, Node, NodeId, NodeKind, Origin, Pipeline, QueryNode, Route, SinkColumn, SinkNode, WriteMode};
use runi_model::schema::Column;
use runi_model::sql::{Bindings, quote_name};
use runi_model::types::DataType;
use std::path::Path;

/// What sensitive cells look like.
const HIDDEN: &str = "***";

/// Returns at most `limit` rows of a source or a step. Sensitive columns contain `***`. Nothing is published or recorded.
///
/// # Errors
/// The run fails, or the rows are too large.
pub fn rows(pipeline: &Pipeline, node: &Node, limit: usize, options: &RunOptions) -> Result<Table, CaptureError> {
    let dir = tempfile::tempdir().map_err(EngineError::io("create", std::env::temp_dir()))?;
    let path = dir.path().join("rows.arrow").to_string_lossy().replace('\\', "/");
    // The nodes are in topological order.
    let nodes = pipeline.nodes.iter().take(node.id.index() + 1).cloned().collect();
    let shown = masked(pipeline, nodes, node, limit, Location::new(path.clone(), Format::Arrow));
    if let Some(error) = run(&shown, &RunOptions { recorded: false, ..options.clone() }).error {
        return Err(error.into());
    }
    let (schema, batches) = read_output(Path::new(&path))?;
    Table::from_batches(&schema, &batches)
        .map_err(|message| EngineError::Engine { context: "cannot show the rows".to_owned(), message }.into())
}

/// A pipeline that runs `nodes`, and writes at most `limit` rows of one of them to `location`. Sensitive columns contain `***`.
#[must_use]
pub fn masked(pipeline: &Pipeline, mut nodes: Vec<Node>, node: &Node, limit: usize, location: Location) -> Pipeline {
    let is_hidden = |name: &str| node.sensitive.iter().any(|sensitive| sensitive == name);
    let column = |name: &str| {
        let quoted = quote_name(name);
        if is_hidden(name) { format!("'{HIDDEN}' as {quoted}") } else { quoted }
    };
    let columns: Vec<String> = node.schema.names().map(column).collect();
    let mut schema = node.schema.clone();
    schema.columns.iter_mut().filter(|column| is_hidden(&column.name)).for_each(|column| column.ty = DataType::String);
    let written = |Column { name, ty, .. }| SinkColumn { name, ty, nullable: true, mask: None, category: None };
    let written: Vec<SinkColumn> = schema.columns.iter().cloned().map(written).collect();
    let last = NodeId(u32::try_from(nodes.len()).unwrap_or(u32::MAX));
    let query = QueryNode {
        sql: format!("select {} from shown limit {limit}", columns.join(", ")),
        uses: None,
        bindings: Bindings::new(),
        views: vec![("shown".to_owned(), node.id)],
        then: Vec::new(),
        on_fail: OnFail::Fail,
        min_group: None,
    };
    nodes.push(Node { id: last, name: "shown".to_owned(), schema, kind: NodeKind::Query(query), contract: None, ..node.clone() });
    let sink = SinkNode {
        name: "rows".to_owned(),
        input: last,
        route: Route::All,
        location,
        mode: WriteMode::OVERWRITE,
        partition: Vec::new(),
        deletion_vectors: false,
        time_travel: None,
        metadata: false,
        contract: None,
        columns: written,
        origin: Origin::default(),
    };
    Pipeline {
        nodes,
        sinks: vec![sink],
        variables: pipeline.variables.clone(),
        ..Pipeline::new(pipeline.scenario.clone(), pipeline.origin.clone(), pipeline.environment.clone())
    }
}
