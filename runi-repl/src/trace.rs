//! Traces rows back through the datasets of a workspace, by their key.
//!
//! Each step is a query of a session, so privacy labels apply as they do in the shell.

use crate::catalog::{CatalogTable, ReplCatalog};
use crate::error::ReplError;
use crate::join_keys::equal_source_columns;
use crate::rows::PreviewRows;
use crate::session::{ReplOutput, ReplSession};
use runi_model::diagnostics::nearest;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{MetadataColumn, Pipeline, RowRoute, SinkNode};
use runi_model::sql::{Influence, quote_name};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;

/// Pairs of a column and the text of its value.
type RowKey = Vec<(String, String)>;

/// The rows of one dataset that have the key. Upstream rows may not have contributed to the rows
/// where the trace starts, because a filter or a later load can come between them.
#[derive(Debug)]
pub struct TracedRows {
    /// The distance from the dataset where the trace starts.
    pub depth: usize,
    pub location: String,
    /// The slug of the scenario that writes the dataset.
    pub scenario: String,
    /// The names that the key's columns have here.
    pub key: Vec<String>,
    /// Whether some columns of the original key could not be followed, so that the rows may include
    /// unrelated ones.
    pub is_partial_key: bool,
    /// With the metadata columns that the rows have. Sensitive values are masked.
    pub rows: PreviewRows,
    /// The locations of the upstream datasets in which the key cannot be followed, because it is
    /// computed or comes from elsewhere.
    pub untraced: Vec<String>,
    /// The location of the scenario's quarantine, if it has one.
    pub quarantine: Option<String>,
}

/// Why [`trace_rows`] cannot start.
#[derive(Debug)]
pub enum TraceError {
    /// The dataset or a column of the key is unknown or ambiguous.
    Name(ReplError),
    /// The dataset cannot be searched for the key.
    Lookup(ReplError),
}

/// The result of [`trace_rows`].
#[derive(Debug, Default)]
pub struct RowTrace {
    /// Depth first, starting with the dataset that was asked for.
    pub steps: Vec<TracedRows>,
    /// The locations of the upstream datasets that cannot be read, with their errors.
    pub unreadable: Vec<(String, ReplError)>,
}

/// A sink of valid rows, and the table that reads its output.
#[derive(Clone, Copy)]
struct TracedSink<'c> {
    pipeline: &'c Pipeline,
    sink: &'c SinkNode,
    table: &'c str,
}

/// Finds the rows with `key` in `dataset`, which is a location or the name of a sink or a scenario.
/// Then it follows the key upstream as long as its columns are copied unchanged or joined by
/// equality, depth first. Each dataset yields at most `limit` rows.
///
/// # Errors
/// If the dataset or a column of the key is unknown, or that dataset cannot be read.
pub fn trace_rows(
    catalog: ReplCatalog,
    dataset: &str,
    key: &[(String, String)],
    limit: usize,
) -> Result<RowTrace, TraceError> {
    let session = ReplSession::new(catalog, limit, false);
    let sinks = sinks(&session.chain.catalog);
    let start = find(&sinks, dataset).map_err(TraceError::Name)?;
    check_columns(start.sink, key).map_err(TraceError::Name)?;
    let key_columns = key.len();
    let mut pending = vec![(start, key.to_vec(), 0)];

    let (mut trace, mut seen) = (RowTrace::default(), BTreeSet::new());
    while let Some((at, key, depth)) = pending.pop() {
        if !seen.insert((at.table, key.clone())) {
            continue;
        }

        let rows = match select(&session, at, &key) {
            Err(error) if depth > 0 => {
                trace
                    .unreadable
                    .push((at.sink.location.path.clone(), error));
                continue;
            }
            rows => rows.map_err(TraceError::Lookup)?,
        };
        if depth == 0 && rows.table.rows.is_empty() {
            check_clear_values(at.sink, &key).map_err(TraceError::Lookup)?;
        }

        let mut untraced = Vec::new();
        // Without a row, there is nothing to explain.
        for (view, upstream) in upstream_of(&sinks, at).filter(|_| !rows.table.rows.is_empty()) {
            match key_in_source(at, view, &key) {
                Some(key) => pending.push((upstream, key, depth + 1)),
                None => untraced.push(upstream.sink.location.path.clone()),
            }
        }

        let mut written = at.pipeline.sinks.iter();
        let quarantine = written.find(|sink| sink.route == RowRoute::Invalid);
        trace.steps.push(TracedRows {
            depth,
            location: at.sink.location.path.clone(),
            scenario: at.pipeline.slug.clone(),
            is_partial_key: key.len() < key_columns,
            key: key.into_iter().map(|(column, _)| column).collect(),
            rows,
            untraced,
            quarantine: quarantine.map(|sink| sink.location.path.clone()),
        });
    }
    Ok(trace)
}

fn sinks(catalog: &ReplCatalog) -> Vec<TracedSink<'_>> {
    let sink_of = |table: &CatalogTable| {
        let slug = &catalog.pipelines.get(table.pipeline)?.slug;
        // The scenarios come before the readers of their outputs.
        let pipeline = catalog.pipelines.iter().find(|it| it.slug == *slug)?;
        let sink = pipeline.sinks.get(table.sink?)?;
        (table.kind == "output" && sink.route != RowRoute::Invalid).then_some((pipeline, sink))
    };

    let tables = catalog.tables.iter();
    let found = tables.filter_map(|(name, table)| Some((name, sink_of(table)?)));
    found
        .map(|(table, (pipeline, sink))| TracedSink {
            pipeline,
            sink,
            table,
        })
        .collect()
}

fn find<'c>(sinks: &[TracedSink<'c>], name: &str) -> Result<TracedSink<'c>, ReplError> {
    let names = |it: &TracedSink<'c>| [&it.sink.location.path, &it.sink.name, &it.pipeline.slug];
    let is_named = |it: &&TracedSink<'c>| names(it).iter().any(|own| *own == name);

    match sinks.iter().filter(is_named).collect::<Vec<_>>().as_slice() {
        [one] => Ok(**one),
        [] => {
            let near = nearest(name, sinks.iter().flat_map(names).map(String::as_str));
            let help = near.map_or_else(
                || "`runi ls` lists the datasets".to_owned(),
                |near| format!("did you mean `{near}`?"),
            );
            Err(ReplError::new(format!("there is no dataset `{name}`")).help(help))
        }
        [first, ..] => Err(
            ReplError::new(format!("`{name}` names several datasets")).help(format!(
                "use a location, such as `{}`",
                first.sink.location.path
            )),
        ),
    }
}

fn check_columns(sink: &SinkNode, key: &[(String, String)]) -> Result<(), ReplError> {
    let names = || sink.columns.iter().map(|column| column.name.as_str());
    let is_known = |name: &str| names().any(|own| own == name) || MetadataColumn::is_reserved(name);
    let Some((unknown, _)) = key.iter().find(|(name, _)| !is_known(name)) else {
        return Ok(());
    };

    let error = ReplError::new(format!(
        "`{}` has no column `{unknown}`",
        sink.location.path
    ));
    Err(match nearest(unknown, names()) {
        Some(near) => error.help(format!("did you mean `{near}`?")),
        None => error,
    })
}

/// Fails if `key` is compared with masked values, so that finding no row proves nothing.
fn check_clear_values(sink: &SinkNode, key: &RowKey) -> Result<(), ReplError> {
    let is_masked = |name: &str| {
        let mut columns = sink.columns.iter();
        columns.any(|it| it.name == name && it.mask.is_some())
    };

    match key.iter().find(|(name, _)| is_masked(name)) {
        Some((name, _)) => Err(ReplError::new(format!(
            "`{name}` is masked, so a row cannot be found by its clear value"
        ))
        .help("use another key, or `runi privacy erase` without `--yes` to find a person's rows")),
        None => Ok(()),
    }
}

fn select(
    session: &ReplSession,
    at: TracedSink<'_>,
    key: &RowKey,
) -> Result<PreviewRows, ReplError> {
    let conditions: Vec<String> = key
        .iter()
        .map(|(column, value)| format!("{} = '{}'", quote_name(column), value.replace('\'', "''")))
        .collect();
    let sql = format!(
        "select * from {} where {}",
        quote_name(at.table),
        conditions.join(" and ")
    );

    match session
        .clone()
        .run_query(&sql, &AtomicBool::new(false))?
        .output
    {
        ReplOutput::Rows(rows) | ReplOutput::Record(rows) => Ok(rows),
        _ => Err(ReplError::new(format!(
            "`{}` cannot be queried",
            at.sink.location.path
        ))),
    }
}

/// The sinks whose outputs the scenario of `at` reads, each with the name of the source.
fn upstream_of<'c>(
    sinks: &[TracedSink<'c>],
    at: TracedSink<'c>,
) -> impl Iterator<Item = (&'c str, TracedSink<'c>)> {
    let sources = at.pipeline.sources().filter(|(_, source)| !source.previous);
    sources.flat_map(move |(node, source)| {
        let read = (
            source.location.path.as_str(),
            source.location.format.record_format(),
        );
        let written = sinks.iter().map(|TracedSink { sink, .. }| {
            let files = sink.location.partition_files(&sink.partition);
            (
                None,
                files
                    .into_iter()
                    .chain([sink.location.path.clone()])
                    .collect(),
            )
        });

        let graph = ScenarioGraph::new(written.chain([(Some(read), Vec::new())]));
        let writers = graph
            .upstream(sinks.len())
            .iter()
            .filter_map(|index| sinks.get(*index));
        writers
            .map(|writer| (node.name.as_str(), *writer))
            .collect::<Vec<_>>()
    })
}

/// The columns of `key` that are unmasked copies of columns of the source `view`, or are joined
/// with them, under their names there. `None` if there are none.
fn key_in_source(at: TracedSink<'_>, view: &str, key: &RowKey) -> Option<RowKey> {
    let lineage = at
        .pipeline
        .lineage
        .iter()
        .find(|it| it.sink == at.sink.name)?;
    let origin = |(name, value): &(String, String)| {
        let column = lineage
            .columns
            .iter()
            .find(|it| it.column == *name && it.mask.is_none())?;
        let mut origins = column.from.iter();
        let copied = origins.find(|(from, how)| from.view == view && *how == Influence::Identity);

        let from = copied.map(|(from, _)| from.clone()).or_else(|| {
            let equal = equal_source_columns(at.pipeline, at.sink.input, name);
            equal.into_iter().find(|from| from.view == view)
        })?;
        Some((from.column, value.clone()))
    };

    Some(key.iter().filter_map(origin).collect::<RowKey>()).filter(|key| !key.is_empty())
}
