//! `runi lineage`: shows where output columns come from, or what uses a column.

mod trace;

use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs, values};
use crate::error::{CommandError, Exit};
use crate::render::lineage;
use crate::shell::Shell;
use crate::workspace;
use clap::{Args, ValueEnum};
use runi_diff::impact::ImpactIndex;
use runi_model::diagnostics::nearest;
use runi_model::ir::Pipeline;
use serde_json::{Value, json};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi lineage
  runi lineage clean-orders --column amount
  runi lineage --impact Order.amount
  runi lineage out/orders.parquet --row order_id=1001
  runi lineage --format dot | dot -Tsvg > lineage.svg")]
pub(crate) struct LineageArgs {
    /// Scenarios to show (default: all); with --row, one dataset
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Show only this output column
    #[arg(long, value_name = "NAME")]
    pub column: Option<String>,
    /// Show everything downstream of a column, optionally qualified by contract, source or sink, as
    /// in Order.amount
    #[arg(long, value_name = "COLUMN", conflicts_with_all = ["column", "scenarios", "exclude"])]
    pub impact: Option<String>,
    /// Trace the rows with this key back to their sources; repeat it for a composite key
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = values::key_value, requires = "scenarios", conflicts_with_all = ["column", "impact", "exclude"])]
    pub row: Vec<(String, String)>,
    /// Output format
    #[arg(long, value_enum, default_value_t = LineageFormat::Human, value_name = "FORMAT")]
    pub format: LineageFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LineageFormat {
    Human,
    Json,
    Dot,
    Mermaid,
}

pub(super) fn exec(
    args: &LineageArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let error_format = match args.format {
        LineageFormat::Json => DataFormat::Json,
        _ => DataFormat::Human,
    };
    if !args.row.is_empty() {
        return trace::exec(args, error_format, global, shell);
    }

    let selectors = args.exclusions.apply(&args.scenarios);
    let (_, mut pipelines) = workspace::select_pipelines(global, &selectors, error_format, shell)?;
    if let Some(name) = &args.impact {
        return impact(name, &pipelines, args.format, shell);
    }

    if let Some(name) = &args.column {
        let sinks = pipelines
            .iter_mut()
            .flat_map(|pipeline| &mut pipeline.lineage);
        let mut written: Vec<String> = Vec::new();
        for sink in sinks {
            written.extend(sink.columns.iter().map(|column| column.column.clone()));
            sink.columns.retain(|column| column.column == *name);
        }
        if !written.contains(name) {
            let error = CommandError::usage(format!("no sink writes a column `{name}`"));
            return Err(error.suggest(nearest(name, &written), "`runi lineage` lists all columns"));
        }
    }

    match args.format {
        LineageFormat::Human => shell.print(&lineage::to_text(&pipelines)),
        LineageFormat::Dot => shell.print(&lineage::to_dot(&pipelines)),
        LineageFormat::Mermaid => shell.print(&lineage::to_mermaid(&pipelines)),
        LineageFormat::Json => {
            let scenarios: Vec<Value> = pipelines
                .iter()
                .map(|pipeline| json!({ "scenario": pipeline.slug, "sinks": pipeline.lineage }))
                .collect();
            shell.print_json(&scenarios)?;
        }
    }
    Ok(Exit::Ok)
}

fn impact(
    name: &str,
    pipelines: &[Pipeline],
    format: LineageFormat,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let engine = workspace::engine();
    let index = ImpactIndex::new("", pipelines, &*engine);
    // A column name can contain a dot too.
    let qualified = || {
        name.split_once('.')
            .and_then(|(of, column)| index.uses_of(Some(of), column))
    };
    let hits = index
        .uses_of(None, name)
        .or_else(qualified)
        .ok_or_else(|| unknown_column(name, pipelines))?;

    match format {
        LineageFormat::Json => shell.print_json(&hits)?,
        LineageFormat::Human if hits.is_empty() => {
            shell.note(&format!("no scenario of this workspace uses `{name}`"))
        }
        LineageFormat::Human => shell.print(&lineage::impact(&hits)),
        LineageFormat::Dot | LineageFormat::Mermaid => {
            return Err(CommandError::usage("`--impact` prints text or JSON")
                .hint("`runi dashboard` draws the lineage of each column"));
        }
    }
    Ok(Exit::Ok)
}

fn unknown_column(name: &str, pipelines: &[Pipeline]) -> CommandError {
    let catalog = runi_catalog::Catalog::new("", "", None, pipelines);
    let mut known = Vec::new();
    for dataset in &catalog.datasets {
        let of = dataset
            .contract()
            .filter(|_| name.contains('.'))
            .map_or_else(String::new, |contract| format!("{}.", contract.name));
        known.extend(
            dataset
                .columns
                .iter()
                .map(|column| format!("{of}{}", column.name)),
        );
    }
    let near = nearest(name, known.iter().map(String::as_str));
    CommandError::usage(format!("no source or sink has a column `{name}`"))
        .suggest(near, "`runi lineage` lists the columns")
}
