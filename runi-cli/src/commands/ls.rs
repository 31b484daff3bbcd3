//! `runi ls`: lists datasets and their status.

use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::intervals::print_notice;
use crate::render::text::{number, plural, table};
use crate::shell::Shell;
use crate::status::{FollowedLog, InspectedWorkspace};
use crate::workspace;
use clap::{Args, ValueEnum};
use runi_catalog::{Health, RatedCatalog};
use runi_engine::run::RunOptions;
use runi_engine::runner::{BackfillNotice, Runner, RunnerRequest, ScenarioPlan};
use runi_engine::status::{DatasetSummary, IntervalSpan, ScenarioState, Status};
use runi_lang::workspace::MissingRequirements;
use runi_model::ir::Pipeline;
use runi_model::text::interval_range;
use runi_telemetry::metrics::Metrics;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Args)]
#[command(after_help = "\
Accepts the same selectors as `runi run`. A dataset is fresh, stale, missing or failed. With \
`@interval`, this is the status of the first interval that needs a run. Its health also \
considers failed and missing intervals, upstream datasets, freshness and quality, as on the \
dashboard.

Examples:
  runi ls
  runi ls +clean-orders --format json
  runi ls --format prometheus")]
pub(crate) struct LsArgs {
    /// Scenarios whose datasets to list (default: all)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = LsFormat::Human, value_name = "FORMAT")]
    pub format: LsFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LsFormat {
    Human,
    Json,
    Prometheus,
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
    health: DatasetHealth,
}

#[derive(Debug, Default, Serialize)]
struct DatasetHealth {
    status: &'static str,
    reason: Option<String>,
    /// The location of the upstream dataset where the problem starts.
    root_cause: Option<String>,
    /// Whether the reason says more than that of the dataset's own status.
    #[serde(skip)]
    is_informative: bool,
}

pub(super) fn exec(
    args: &LsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let selectors = args.exclusions.apply(&args.scenarios);
    let error_format = match args.format {
        LsFormat::Json => DataFormat::Json,
        LsFormat::Human | LsFormat::Prometheus => DataFormat::Human,
    };
    let (workspace, pipelines) =
        workspace::select_pipelines(global, &selectors, error_format, shell)?;
    let root = workspace::root(global)?;
    let options = workspace::run_options(global, &workspace, &root, &pipelines);
    let request = RunnerRequest {
        now: comparison::now(),
        ..RunnerRequest::default()
    };
    let plans = Runner::new(&pipelines, &options, &request)?.preview();

    let inspected = if selectors.is_empty() {
        InspectedWorkspace::of_plans(&workspace, &pipelines, &plans, &options)
    } else {
        with_upstream(&pipelines, global)?
    };
    let log = FollowedLog::open(&root, &workspace.environment().name)?;
    let rated = inspected.rate(&log);
    if args.format == LsFormat::Prometheus {
        shell.print(&to_metrics(&rated, &pipelines).to_string());
        return Ok(Exit::Ok);
    }

    // One unreachable database must not hide the other datasets.
    let mut exit = Exit::Ok;
    let mut datasets = Vec::new();
    for (pipeline, plan) in &plans {
        match list(pipeline, plan, &options) {
            Ok(listed) => datasets.extend(listed),
            Err(error) => {
                exit = error.exit;
                datasets.extend(list_unreadable(pipeline, &options, &error));
                let hint = format!("the datasets of `{}` cannot be read", pipeline.slug);
                shell.error(&error.hint(hint));
            }
        }
    }

    let mut health = health_by_sink(&rated);
    for dataset in &mut datasets {
        let sink = (dataset.writer.clone(), dataset.summary.name.clone());
        dataset.health = health.remove(&sink).unwrap_or_default();
    }

    if args.format == LsFormat::Json {
        shell.print_json(&datasets)?;
        return Ok(exit);
    }

    shell.print(&to_text(&datasets));
    for (pipeline, plan) in &plans {
        let is_new =
            |notice: &&BackfillNotice| !matches!(notice, BackfillNotice::UnreadableState(_));
        for notice in plan.notices.iter().filter(is_new) {
            print_notice(pipeline, notice, shell);
        }
    }
    Ok(exit)
}

/// Inspects the selected scenarios and those upstream, where a root cause may be.
fn with_upstream(
    selected: &[Pipeline],
    global: &GlobalArgs,
) -> Result<InspectedWorkspace, CommandError> {
    let selectors: Vec<String> = selected.iter().map(|it| format!("+{}", it.slug)).collect();
    let (workspace, report) = workspace::check(global)?;
    let runnable = workspace.runnable(
        &*workspace::engine(),
        &report,
        &selectors,
        MissingRequirements::Allow,
    )?;

    let pipelines = &runnable.pipelines;
    let options = workspace::run_options(global, &workspace, &workspace::root(global)?, pipelines);
    InspectedWorkspace::read(&workspace, pipelines, &options)
}

fn to_metrics(rated: &RatedCatalog, selected: &[Pipeline]) -> Metrics {
    let selected: BTreeSet<&String> = selected.iter().map(|it| &it.slug).collect();
    let mut metrics = Metrics::default();

    for row in rated.rows() {
        if row.dataset.scenarios().any(|slug| selected.contains(slug)) {
            row.add_metrics(&|_, _, _| true, &mut metrics);
        }
    }
    metrics
}

/// The health of each output, by the slug of its scenario and the name of its sink.
fn health_by_sink(rated: &RatedCatalog) -> BTreeMap<(String, String), DatasetHealth> {
    let sinks = rated
        .rows()
        .flat_map(|row| row.dataset.writers.iter().map(move |writer| (row, writer)));
    let entries = sinks.map(|(row, writer)| {
        let root_cause = row.root_cause().map(|root| root.dataset.location.clone());
        let has_anomaly = row.outcome.last.iter().any(|run| !run.anomalies.is_empty());

        let health = DatasetHealth {
            status: row.status.health.as_str(),
            reason: Some(row.reason(&|_, _, _| true)).filter(|reason| !reason.is_empty()),
            is_informative: !writer.is_quarantine
                && (root_cause.is_some() || has_anomaly || row.status.health <= Health::Missing),
            root_cause,
        };
        ((writer.scenario.clone(), writer.sink.clone()), health)
    });
    entries.collect()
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
        health: DatasetHealth::default(),
    });
    Ok(listed.collect())
}

/// The datasets of a scenario whose state cannot be read, with only what its code says about them.
fn list_unreadable(
    pipeline: &Pipeline,
    options: &RunOptions,
    error: &CommandError,
) -> Vec<ListedDataset> {
    let listed = pipeline.sinks.iter().map(|sink| ListedDataset {
        summary: DatasetSummary {
            name: sink.name.clone(),
            location: options.connectors.written(&sink.location).path,
            rows: None,
            has_rows_of_older_code: false,
            other_writers: Vec::new(),
        },
        writer: pipeline.slug.clone(),
        status: "failed",
        reason: error.message.lines().next().map(str::to_owned),
        intervals: Vec::new(),
        health: DatasetHealth::default(),
    });
    listed.collect()
}

fn to_text(datasets: &[ListedDataset]) -> String {
    let row = |dataset: &ListedDataset| {
        let summary = &dataset.summary;
        let older_code = summary
            .has_rows_of_older_code
            .then_some("has rows of older code");
        let health = &dataset.health;
        let reason = match &health.reason {
            Some(reason) if health.is_informative || dataset.reason.is_none() => {
                reason.lines().next()
            }
            _ => dataset.reason.as_deref(),
        };
        let notes: Vec<&str> = reason.into_iter().chain(older_code).collect();

        vec![
            summary.name.clone(),
            summary.location.clone(),
            dataset.writer.clone(),
            dataset.status.to_owned(),
            health.status.to_owned(),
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
        "health",
        "rows",
        "intervals",
        "notes",
    ];
    let rows: Vec<Vec<String>> = datasets.iter().map(row).collect();
    table(&header, &[false, false, false, false, false, true], &rows)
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
