//! What the scenarios of a workspace write.

use crate::support::engine;
use runi_connectors::file_connectors;
use runi_engine::run::RunOptions;
use runi_engine::runner::{Runner, RunnerRequest};
use runi_io::secret::SecretOrigin;
use runi_lang::workspace::Workspace;
use runi_model::ir::{DataLocation, Pipeline, RowRoute, SinkNode, StorageFormat};
use runi_model::record::RunStatus;
use std::collections::BTreeMap;
use std::path::Path;

/// The outputs of a scenario by path. `None` if the run failed.
pub(crate) type Outputs = Option<BTreeMap<String, Output>>;

#[derive(Debug, PartialEq)]
pub(crate) struct Output {
    columns: Vec<String>,
    /// Sorted, because their order may change freely.
    lines: Vec<String>,
    rows: Vec<BTreeMap<String, String>>,
}

impl Output {
    /// Sorted rows with only these columns.
    fn with_columns(&self, columns: &[String]) -> Vec<Vec<Option<&String>>> {
        let mut rows: Vec<_> = self
            .rows
            .iter()
            .map(|row| {
                columns
                    .iter()
                    .map(|column| row.get(column))
                    .collect::<Vec<_>>()
            })
            .collect();
        rows.sort();
        rows
    }

    /// Whether consumers of the old output get the same rows. They may get more columns.
    fn is_same(&self, new: &Self) -> bool {
        let has_more_columns = self.columns != new.columns
            && self
                .columns
                .iter()
                .all(|column| new.columns.contains(column));
        self == new
            || (has_more_columns
                && self.with_columns(&self.columns) == new.with_columns(&self.columns))
    }
}

/// Runs all scenarios in an environment. The error is the first problem of a version that does not
/// compile.
pub(crate) fn run(root: &Path, environment: &str) -> Result<BTreeMap<String, Outputs>, String> {
    let mut workspace = Workspace::open(root, Some(environment)).unwrap();
    let report = workspace.check(engine).unwrap();
    if let Some(error) = report
        .diagnostics
        .iter()
        .find(|problem| problem.is_error() && problem.code != "E0608")
    {
        return Err(format!(
            "{} {}: {}",
            error.code, error.span.path, error.message
        ));
    }
    let pipelines = workspace.pipelines(&*engine(), &[]).unwrap();
    let mut options = RunOptions::new(root, "test", file_connectors());
    options.workers = Some(1);
    options.recorded = false;
    options.secrets = pipelines
        .iter()
        .flat_map(Pipeline::secrets)
        .map(|key| (key.clone(), SecretOrigin::Test))
        .collect();
    let request = RunnerRequest {
        keep_going: true,
        ..RunnerRequest::default()
    };
    let runner = Runner::new(&pipelines, &options, &request).unwrap();
    let summary = runner.run(&mut |_| {});
    let succeeded = |pipeline: &Pipeline| {
        summary.runs.iter().any(|run| {
            run.record.slug == pipeline.slug && run.record.status == RunStatus::Succeeded
        })
    };
    let outputs = |pipeline: &Pipeline| {
        succeeded(pipeline).then(|| {
            pipeline
                .sinks
                .iter()
                .map(|sink| (sink.location.path.clone(), output(root, sink)))
                .collect()
        })
    };
    Ok(pipelines
        .iter()
        .map(|pipeline| (pipeline.scenario.clone(), outputs(pipeline)))
        .collect())
}

fn output(root: &Path, sink: &SinkNode) -> Output {
    let text = std::fs::read_to_string(root.join(&sink.location.path)).unwrap_or_default();
    // The other columns of the quarantine name steps, titles and the run, which may change freely.
    let record =
        |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap()["record"].to_string();
    let is_quarantine = sink.route == RowRoute::Invalid;
    let mut lines: Vec<String> = text
        .lines()
        .map(|line| {
            if is_quarantine {
                record(line)
            } else {
                line.to_owned()
            }
        })
        .collect();
    lines.sort();
    let columns: Vec<String> = sink
        .columns
        .iter()
        .map(|column| column.name.clone())
        .collect();
    let rows = if is_quarantine {
        Vec::new()
    } else {
        rows(&text, &columns, &sink.location)
    };
    Output {
        columns,
        lines,
        rows,
    }
}

fn rows(text: &str, columns: &[String], location: &DataLocation) -> Vec<BTreeMap<String, String>> {
    let StorageFormat::Csv(options) = &location.format else {
        let object =
            |line: &str| serde_json::from_str::<BTreeMap<String, serde_json::Value>>(line).unwrap();
        return text
            .lines()
            .map(|line| {
                object(line)
                    .into_iter()
                    .map(|(name, value)| (name, value.to_string()))
                    .collect()
            })
            .collect();
    };
    let mut reader = csv::ReaderBuilder::new();
    reader
        .delimiter(options.delimiter)
        .quote(options.quote.unwrap())
        .has_headers(options.header);
    let records = reader
        .from_reader(text.as_bytes())
        .into_records()
        .map(Result::unwrap);
    records
        .map(|record| {
            columns
                .iter()
                .cloned()
                .zip(record.iter().map(str::to_owned))
                .collect()
        })
        .collect()
}

/// Describes how the results of a scenario differ. `None` if they are the same, or if only new
/// outputs were added.
pub(crate) fn difference(old: &Outputs, new: &Outputs) -> Option<String> {
    match (old, new) {
        (None, None) => None,
        (Some(_), None) => Some("the new version fails".to_owned()),
        (None, Some(_)) => Some("the old version fails".to_owned()),
        (Some(old), Some(new)) => {
            let (path, output) = old
                .iter()
                .find(|(path, output)| !new.get(*path).is_some_and(|new| output.is_same(new)))?;
            Some(format!(
                "{path}:\n{:#?}\n{:#?}",
                output.lines,
                new.get(path).map(|output| &output.lines)
            ))
        }
    }
}
