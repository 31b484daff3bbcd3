//! `runi ls`: lists datasets and their status.

use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::intervals::print_notice;
use crate::render::status::interval_range;
use crate::render::text::{number, plural, table};
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use runi_engine::run::RunOptions;
use runi_engine::runner::{BackfillNotice, Runner, RunnerRequest, ScenarioPlan};
use runi_engine::status::{DatasetSummary, IntervalSpan, ScenarioState, Status};
use runi_model::ir::Pipeline;
use serde::Serialize;

#[derive(Debug, Args)]
#[command(after_help = "\
Accepts the same selectors as `runi run`. A dataset is fresh, stale, missing or failed. With \
`@interval`, this is the status of the first interval that needs a run.

Examples:
  runi ls
  runi ls +clean-orders --format json")]
pub(crate) struct LsArgs {
    /// Scenarios whose datasets to list (default: all)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// One sink of one scenario.
#[derive(Debug, Serialize)]
struct ListedDataset {
    #[serde(flatten)]
    summary: DatasetSummary,
    /// The slug of the scenario.
    writer: String,
    status: &'static str,
    reason: Option<String>,
    intervals: Vec<IntervalSpan>,
}

pub(super) fn exec(
    args: &LsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let selectors = args.exclusions.apply(&args.scenarios);
    let (workspace, pipelines) =
        workspace::select_pipelines(global, &selectors, args.format, shell)?;
    let root = workspace::root(global)?;
    let options = workspace::run_options(global, &workspace, &root, &pipelines);
    let request = RunnerRequest {
        now: comparison::now(),
        ..RunnerRequest::default()
    };
    let plans = Runner::new(&pipelines, &options, &request)?.preview();

    // One unreachable database must not hide the other datasets.
    let mut exit = Exit::Ok;
    let mut datasets = Vec::new();
    for (pipeline, plan) in &plans {
        match list(pipeline, plan, &options) {
            Ok(listed) => datasets.extend(listed),
            Err(error) => {
                exit = error.exit;
                let hint = format!("the datasets of `{}` are not listed", pipeline.slug);
                shell.error(&error.hint(hint));
            }
        }
    }

    if args.format == DataFormat::Json {
        shell.print_json(&datasets)?;
        return Ok(exit);
    }

    shell.print(&to_text(&datasets));
    for (pipeline, plan) in &plans {
        let is_new =
            |notice: &&BackfillNotice| !matches!(notice, BackfillNotice::UnreadableState(_));
        for notice in plan.notices.iter().filter(is_new) {
            print_notice(pipeline, notice, global, shell);
        }
    }
    Ok(exit)
}

fn list(
    pipeline: &Pipeline,
    plan: &ScenarioPlan,
    options: &RunOptions,
) -> Result<Vec<ListedDataset>, CommandError> {
    let state = ScenarioState::load(pipeline, options)?;
    let intervals = state.spans();

    let first_due = plan.due().next();
    let (interval, status) = match first_due {
        Some(run) => (run.interval, run.status.clone()),
        None => plan
            .held
            .first_key_value()
            .map(|(interval, status)| (*interval, status.clone()))
            .unzip(),
    };
    let status = status.unwrap_or(Status::Fresh);
    let reason = match (interval, status.reason()) {
        (Some(interval), Some(reason)) => Some(format!("{interval}: {reason}")),
        (_, reason) => reason,
    };

    let listed = state.datasets()?.into_iter().map(|summary| ListedDataset {
        summary,
        writer: pipeline.slug.clone(),
        status: status.as_str(),
        reason: reason.clone(),
        intervals: intervals.clone(),
    });
    Ok(listed.collect())
}

fn to_text(datasets: &[ListedDataset]) -> String {
    let row = |dataset: &ListedDataset| {
        let summary = &dataset.summary;
        let older_code = summary
            .has_rows_of_older_code
            .then_some("has rows of older code");
        let notes: Vec<&str> = dataset
            .reason
            .as_deref()
            .into_iter()
            .chain(older_code)
            .collect();

        vec![
            summary.name.clone(),
            summary.location.clone(),
            dataset.writer.clone(),
            dataset.status.to_owned(),
            summary.rows.map(number).unwrap_or_default(),
            describe_intervals(&dataset.intervals),
            notes.join("; "),
        ]
    };

    let header = [
        "dataset",
        "location",
        "writer",
        "status",
        "rows",
        "intervals",
        "notes",
    ];
    let rows: Vec<Vec<String>> = datasets.iter().map(row).collect();
    table(&header, &[false, false, false, false, true], &rows)
}

/// Such as `2026-01-01 to 2026-01-31, 2 gaps`.
fn describe_intervals(spans: &[IntervalSpan]) -> String {
    let (Some(first), Some(last)) = (spans.first(), spans.last()) else {
        return String::new();
    };

    let range = interval_range(first.first, last.last);
    match spans.iter().filter(|span| span.code.is_none()).count() {
        0 => range,
        gaps => format!("{range}, {}", plural(gaps as u64, "gap")),
    }
}
