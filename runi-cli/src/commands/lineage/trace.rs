//! `runi lineage --row`: traces rows back to their sources.

use super::{LineageArgs, LineageFormat};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::indent;
use crate::shell::Shell;
use crate::workspace;
use runi_model::text::quoted;
use runi_repl::{ReplCatalog, ReplError, TraceError, TracedRows, render, trace_rows};
use serde_json::{Value, json};

/// The maximum number of rows from each dataset.
const MAX_ROWS: usize = 5;

const REPEAT_ROW: &str = "repeat `--row` for each column, as in `--row a=1 --row b=2`";

pub(super) fn exec(
    args: &LineageArgs,
    format: DataFormat,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let [dataset] = args.scenarios.as_slice() else {
        return Err(CommandError::usage("`--row` needs exactly one dataset"));
    };
    if matches!(args.format, LineageFormat::Dot | LineageFormat::Mermaid) {
        return Err(CommandError::usage("`--row` prints text or JSON"));
    }

    let (workspace, pipelines) = workspace::select_pipelines(global, &[], format, shell)?;
    let options = workspace::run_options(global, &workspace, &workspace::root(global)?, &pipelines);
    let catalog = ReplCatalog::of_workspace(&workspace, pipelines, options);
    let has_pairs = args.row.iter().any(|(_, value)| has_more_pairs(value));
    let trace = trace_rows(catalog, dataset, &args.row, MAX_ROWS).map_err(|error| match error {
        TraceError::Name(error) => CommandError {
            exit: Exit::Usage,
            ..to_error(error)
        },
        TraceError::Lookup(error) if has_pairs => to_error(error).hint(REPEAT_ROW),
        TraceError::Lookup(error) => to_error(error),
    })?;
    let traced = trace.steps;

    match format {
        DataFormat::Json => shell.print_json(&traced.iter().map(to_json).collect::<Vec<_>>())?,
        DataFormat::Human => shell.print(&traced.iter().map(to_text).collect::<String>()),
    }
    if let Some(start) = traced.first().filter(|it| it.rows.table.rows.is_empty()) {
        if has_pairs {
            shell.help(REPEAT_ROW);
        }
        if let Some(quarantine) = &start.quarantine {
            shell.help(&format!(
                "the row may be in the quarantine `{quarantine}`; `runi replay {}` lists its records",
                start.scenario
            ));
        }
        return Ok(Exit::Problems);
    }

    let mut exit = Exit::Ok;
    for (location, error) in trace.unreadable {
        let error = to_error(error).hint(format!("`{location}` is missing from the trace"));
        exit = error.exit;
        shell.error(&error);
    }

    if !workspace.manifest().record_lineage {
        shell.help(
            "set `records = true` under `[lineage]` in `Runi.toml`, and each row that is written from \
             then on stores its run and its position in the source",
        );
    }
    Ok(exit)
}

/// Whether a value looks like the rest of `a=1,b=2`.
fn has_more_pairs(value: &str) -> bool {
    let mut parts = value.split([',', ';', '&', ' ']).skip(1);
    parts.any(|part| part.contains('='))
}

fn to_error(error: ReplError) -> CommandError {
    CommandError {
        code: error.code,
        hints: Vec::from_iter(error.help),
        ..CommandError::new(error.category.into(), error.message)
    }
}

fn to_json(step: &TracedRows) -> Value {
    json!({
        "depth": step.depth,
        "location": step.location,
        "scenario": step.scenario,
        "key": step.key,
        "is_partial_key": step.is_partial_key,
        "may_not_have_contributed": step.depth > 0,
        "rows": serde_json::from_str::<Value>(&step.rows.table.to_json()).unwrap_or_default(),
        "has_more": step.rows.has_more,
        "untraced": step.untraced,
        "quarantine": step.quarantine,
    })
}

fn to_text(step: &TracedRows) -> String {
    let TracedRows {
        location,
        scenario,
        rows,
        ..
    } = step;
    let arrow = if step.depth == 0 { "" } else { "← " };
    let mut lines = vec![format!(
        "{arrow}{location} (written by {scenario}), by {}",
        step.key.join(", ")
    )];
    if step.depth > 0 && !rows.table.rows.is_empty() {
        lines.push("    upstream rows with this key; they may not have contributed\n".to_owned());
    }

    let width = rows
        .table
        .columns
        .iter()
        .map(|name| name.chars().count())
        .max()
        .unwrap_or(0);
    for row in &rows.table.rows {
        for (name, value) in rows.table.columns.iter().zip(row) {
            let value = render::harmless(value.as_deref().unwrap_or("null"));
            lines.push(format!("    {name:width$}  {value}"));
        }
        lines.push(String::new());
    }

    if rows.table.rows.is_empty() {
        lines.push("    no row has this key\n".to_owned());
    }
    if step.is_partial_key {
        lines.push(
            "    only a part of the key exists here, so some rows may be unrelated\n".to_owned(),
        );
    }
    if rows.has_more {
        lines.push(format!("    more than {MAX_ROWS} rows have this key\n"));
    }
    if !step.untraced.is_empty() {
        lines.push(format!(
            "    the trace does not continue to {}, because the key is not an unchanged copy from there\n",
            quoted(&step.untraced)
        ));
    }
    indent(&(lines.join("\n") + "\n"), 2 * step.depth)
}
