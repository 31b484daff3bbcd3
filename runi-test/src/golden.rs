//! `@golden`: runs a scenario on files and compares its output with a file.

use crate::capture::{Captured, Inputs};
use crate::case::{Case, Expected};
use crate::diff::{Scope, compare};
use crate::report::Outcome;
use crate::table::{Table, TableError};
use arrow::array::RecordBatch;
use runi_model::ir::{Compression, Csv, Format, GoldenNode, Location, NodeKind, Pipeline};
use std::path::Path;
use std::sync::Arc;

pub(crate) fn case(pipeline: &Pipeline, golden: &GoldenNode, root: &Path) -> Result<Case, String> {
    let mut inputs = Inputs::in_workspace(root);
    for (view, path) in &golden.inputs {
        let declared = pipeline.nodes.iter().find(|node| node.name == *view).and_then(|node| match &node.kind {
            NodeKind::Source(source) => Some(&source.location),
            NodeKind::Rows(_) | NodeKind::Query(_) => None,
        });
        inputs.locations.insert(view.clone(), location(path, declared)?);
    }
    Ok(Case { pipeline: pipeline.clone(), inputs, expected: Expected::Golden(golden.clone()) })
}

/// Compares an output with its golden. With `update`, overwrites the golden if it differs.
pub(crate) fn judge(golden: &GoldenNode, captured: &Captured, root: &Path, update: bool) -> Result<Outcome, String> {
    let (schema, batches) = captured.sinks.get(&golden.sink).ok_or_else(|| format!("unknown sink `{}`", golden.sink))?;
    let is_quarantine = captured.quarantines.contains(&golden.sink);
    // The id of the run in the quarantine is always different.
    let columns: Vec<usize> = (0..schema.fields().len()).filter(|at| !is_quarantine || schema.field(*at).name() != "run_id").collect();
    let schema = Arc::new(schema.project(&columns).map_err(|error| error.to_string())?);
    let batches: Vec<RecordBatch> =
        batches.iter().map(|batch| batch.project(&columns)).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let overwrite = || {
        let actual = Table::from_batches(&schema, &batches)?;
        actual.write(root, &golden.output).map(|()| Outcome::Updated).map_err(|error| error.to_string())
    };
    let mut expected = match Table::read(root, &golden.output) {
        Ok(expected) => expected,
        Err(TableError::Missing { .. } | TableError::Content { .. }) if update => return overwrite(),
        Err(error) => return Err(error.to_string()),
    };
    if expected.columns.is_empty() {
        // A JSON file without rows has no column names.
        expected.columns = schema.fields().iter().map(|field| field.name().clone()).collect();
    }
    let diff = compare(&expected, &schema, &batches, Scope::All)?;
    if diff.is_empty() {
        return Ok(Outcome::Passed);
    }
    if update {
        return overwrite();
    }
    let quarantined = if diff.lacks_rows() && !is_quarantine { captured.quarantined() } else { Vec::new() };
    Ok(Outcome::Failed { differences: vec![(golden.sink.clone(), diff)], quarantined })
}

/// How the input of a golden is read: by its extension. CSV files are read with the settings of the source if it is CSV too.
fn location(path: &str, declared: Option<&Location>) -> Result<Location, String> {
    let mut found = Location::from_path(path)
        .ok_or_else(|| format!("`{path}`: the input of a golden must be a .csv, .tsv, .jsonl, .parquet or .arrow file"))?;
    if let (Format::Csv(csv), Some(Location { format: Format::Csv(declared), .. })) = (&mut found.format, declared) {
        *csv = Csv { compression: Compression::Auto, ..declared.clone() };
    }
    Ok(found)
}
