//! `runi show`: prints the rows of a source, a step or an output.

use super::run::enforce_shutdown_timeout;
use crate::cli::{DataFormat, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::interrupt::interrupt_flag;
use crate::render::text::{data_table, plural};
use crate::shell::Shell;
use crate::workspace;
use clap::{Args, ValueEnum};
use runi_engine::run::RunOptions;
use runi_engine::runner::{BackfillError, IntervalRange};
use runi_lang::workspace::Workspace;
use runi_model::diagnostics::nearest;
use runi_model::interval::Interval;
use runi_model::ir::{Pipeline, RowRoute};
use runi_test::capture::CaptureError;
use runi_test::view;
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(after_help = "\
Sensitive values are shown as ***. Nothing is written.

Examples:
  runi show AddSize
  runi show clean-orders.orders --limit 5 --format json
  runi show sizes --output --all --format arrow > sizes.arrow")]
pub(crate) struct ShowArgs {
    /// Name of a source, a step or a dataset; write SCENARIO.STEP if several scenarios have it
    #[arg(value_name = "STEP")]
    pub step: String,
    /// Read a sink's output, even if a source or a step has the same name
    #[arg(long)]
    pub output: bool,
    /// Print all rows
    #[arg(long, conflicts_with = "limit")]
    pub all: bool,
    /// Maximum number of rows
    #[arg(long, value_name = "N", default_value = "20")]
    pub limit: u32,
    /// Interval for a scenario with `@interval`, such as 2026-01-05 (default: the last complete
    /// one)
    #[arg(long, value_name = "TIME")]
    pub start: Option<Interval>,
    /// Output format
    #[arg(long, value_enum, default_value_t = RowFormat::Human, value_name = "FORMAT")]
    pub format: RowFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RowFormat {
    Human,
    Json,
    /// An Arrow IPC file, of any size
    Arrow,
}

pub(super) fn exec(
    args: &ShowArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let error_format = match args.format {
        RowFormat::Json => DataFormat::Json,
        _ => DataFormat::Human,
    };
    let (scenario, step) = args
        .step
        .rsplit_once('.')
        .map_or((None, args.step.as_str()), |(scenario, step)| {
            (Some(scenario), step)
        });
    let selectors: Vec<String> = scenario.map(str::to_owned).into_iter().collect();
    let (workspace, mut pipelines) =
        workspace::select_pipelines(global, &selectors, error_format, shell)?;
    let is_output = args.output || names_dataset(&pipelines, step);
    if !is_output {
        pipelines = workspace.uncut(&*workspace::engine(), pipelines);
    }
    let (pipeline, at) = find(&pipelines, step, is_output)?;

    let interval = IntervalRange {
        start: args.start,
        end: args.start,
    };
    let intervals = pipeline
        .interval
        .map(|unit| interval.intervals(unit, pipeline.zone(), comparison::now()))
        .transpose()?;
    if intervals.is_none() && args.start.is_some() {
        return Err(BackfillError::NoIntervals.into());
    }
    let during = intervals.and_then(|intervals| Some(pipeline.during(*intervals.first()?)));
    let pipeline = during.as_ref().unwrap_or(pipeline);
    if let Some(interval) = pipeline.during.as_ref().filter(|_| args.start.is_none()) {
        shell.note(&format!(
            "the interval is {interval}; `--start` chooses another one"
        ));
    }

    let mut options = workspace::run_options(global, &workspace, &workspace::root(global)?, &[]);
    let reader = is_output
        .then(|| output_reader(&workspace, pipeline, at, step, &options))
        .transpose()?;
    let (pipeline, at) = reader.as_ref().map_or((pipeline, at), |reader| (reader, 0));
    let Some(node) = pipeline.nodes.get(at) else {
        return Ok(Exit::Usage);
    };

    let limit = (!args.all).then_some(args.limit as usize);
    // Handle signals, so that the temporary file with the rows is removed.
    options.interrupt = interrupt_flag();
    enforce_shutdown_timeout(Arc::clone(&options.interrupt));

    if args.format == RowFormat::Arrow {
        view::write_arrow(pipeline, node, limit, &options, shell.binary_stdout()?)?;
        return Ok(Exit::Ok);
    }

    // Text output reaches its size limit long before `u32::MAX` rows.
    let rows = view::rows(pipeline, node, limit.unwrap_or(u32::MAX as usize), &options).map_err(
        |error| match &error {
            CaptureError::Run { source } => CommandError::from(source),
            _ => CommandError::problems(error.to_string())
                .hint("use a smaller `--limit`, or `--format arrow`"),
        },
    )?;
    if args.format == RowFormat::Json {
        shell.print(&rows.to_json());
        return Ok(Exit::Ok);
    }

    let header: Vec<&str> = rows.columns.iter().map(String::as_str).collect();
    // A line break would end the row.
    let text = |cell: &Option<String>| {
        cell.as_deref()
            .unwrap_or_default()
            .replace(['\n', '\r'], "⏎")
    };
    let is_number: Vec<bool> = node
        .schema
        .columns
        .iter()
        .map(|column| column.ty.is_numeric())
        .collect();
    let cells: Vec<Vec<String>> = rows
        .rows
        .iter()
        .map(|row| row.iter().map(text).collect())
        .collect();

    shell.print(&data_table(&header, &is_number, &cells));
    if Some(rows.rows.len()) == limit {
        shell.note(&format!(
            "the output ends after {}; `--limit` shows more",
            plural(cells.len() as u64, "row")
        ));
    }
    Ok(Exit::Ok)
}

/// Whether `name` is that of a sink, and does not identify a source or a step. Each reader of a
/// dataset has a source with its name.
fn names_dataset(pipelines: &[Pipeline], name: &str) -> bool {
    let mut sinks = pipelines.iter().flat_map(|pipeline| &pipeline.sinks);
    let with_step = pipelines
        .iter()
        .filter(|pipeline| pipeline.nodes.iter().any(|node| node.name == name));

    sinks.any(|sink| sink.name == name) && with_step.count() != 1
}

/// Finds the scenario with a source or step called `step`, or a sink if `is_output` is set, and its
/// index in the pipeline.
fn find<'p>(
    pipelines: &'p [Pipeline],
    step: &str,
    is_output: bool,
) -> Result<(&'p Pipeline, usize), CommandError> {
    let names = |pipeline: &'p Pipeline| -> Vec<&'p str> {
        if is_output {
            pipeline.sinks.iter().map(|sink| &*sink.name).collect()
        } else {
            pipeline.nodes.iter().map(|node| &*node.name).collect()
        }
    };

    let found: Vec<_> = pipelines
        .iter()
        .filter_map(|pipeline| {
            Some((
                pipeline,
                names(pipeline).iter().position(|name| *name == step)?,
            ))
        })
        .collect();

    match found.as_slice() {
        [found] => Ok(*found),
        [] => {
            let (one, all) = if is_output {
                ("a sink", "sinks")
            } else {
                ("a source or a step", "steps")
            };
            let error = CommandError::usage(format!("no scenario has {one} `{step}`"));
            Err(error.suggest(
                nearest(step, pipelines.iter().flat_map(names)),
                format!("`runi compile --emit plan` lists all {all}"),
            ))
        }
        several => {
            let names: Vec<String> = several
                .iter()
                .map(|(pipeline, _)| format!("`{}.{step}`", pipeline.slug))
                .collect();
            Err(
                CommandError::usage(format!("{} scenarios have `{step}`", several.len()))
                    .hint(format!("write {}", names.join(" or "))),
            )
        }
    }
}

/// A pipeline that reads back the output of the sink `step`, at index `at`.
fn output_reader(
    workspace: &Workspace,
    pipeline: &Pipeline,
    at: usize,
    step: &str,
    options: &RunOptions,
) -> Result<Pipeline, CommandError> {
    match pipeline.sinks.get(at) {
        // A herd may allow a quarantine without masks.
        Some(sink) if sink.route == RowRoute::Invalid => {
            let error = CommandError::usage(format!(
                "`{step}` is a quarantine, which can have sensitive values"
            ));
            Err(error.hint(format!(
                "`runi replay {0}` lists its records; `runi repl --select {0}` opens it without \
                 these values, and `:tables` has its name",
                pipeline.slug
            )))
        }
        Some(sink) if sink.location.format.is_log() => {
            let error = CommandError::usage(format!("`{step}` is a topic, which is unbounded"));
            Err(error.hint(format!(
                "`runi show {}.{}` computes its rows",
                pipeline.slug,
                pipeline.node_name(sink.input)
            )))
        }
        Some(sink) => Ok(view::reader_of(workspace, pipeline, sink, options)?),
        None => Err(CommandError::usage(format!("`{step}` is not a sink"))),
    }
}
