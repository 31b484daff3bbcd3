//! `runi runs`: lists or verifies the log of runs.

mod cancel;
mod logs;
mod pause;
mod ps;
pub(super) mod trigger;
mod why;

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::intervals;
use crate::render;
use crate::render::text::{duration, number, plural, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::{Args, Subcommand};
use pause::PauseAction;
use runi_api::json;
use runi_api::v1::ListRunsRequest;
use runi_engine::status::{IntervalSpan, ScenarioState};
use runi_io::run_log::{LogContents, RunLog};
use runi_lang::workspace::{DEFAULT_ENVIRONMENT, MissingRequirements};
use runi_model::diagnostics::nearest;
use runi_model::interval::{Interval, IntervalUnit, gaps};
use runi_model::name::slug;
use runi_model::record::{RunRecord, RunStatus};
use runi_model::text::{interval_range, quoted};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi runs
  runi runs clean-orders --last 5 --format json
  runi runs --intervals
  runi runs --cluster
  runi runs --verify")]
pub(crate) struct RunsArgs {
    #[command(subcommand)]
    pub command: Option<RunsCommand>,
    /// Scenario name or run ID prefix (default: all runs); put it after `--` if it is also a
    /// subcommand
    #[arg(value_name = "SCENARIO")]
    pub scenario: Option<String>,
    /// Number of runs to list, newest first
    #[arg(long, value_name = "N", default_value = "20")]
    pub last: NonZeroUsize,
    /// Verify the hash chain of the log; exit with 3 if it is broken
    #[arg(long)]
    pub verify: bool,
    /// List completed and missing intervals, and the code version that produced them
    #[arg(long, conflicts_with_all = ["verify", "cluster"])]
    pub intervals: bool,
    /// List cluster runs instead of local runs
    #[arg(long, conflicts_with = "verify")]
    pub cluster: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RunsCommand {
    /// List deployed scenarios or their schedules
    Ps(ps::PsArgs),
    /// Print the log of a cluster run
    Logs(logs::LogsArgs),
    /// Explain the scheduling decisions for a cluster run
    Why(why::WhyArgs),
    /// Trigger or backfill deployed scenarios
    Trigger(trigger::TriggerArgs),
    /// Cancel a cluster run
    Cancel(cancel::CancelArgs),
    /// Pause schedules and streams
    #[command(after_help = "\
Scheduled runs that have already started continue, and `runi runs trigger` still works.

Examples:
  runi runs pause clean-orders
  runi runs pause --env prod")]
    Pause(pause::PauseArgs),
    /// Resume paused schedules and streams
    #[command(after_help = "\
Missed runs are caught up, as far as `catch_up` allows.

Examples:
  runi runs resume clean-orders")]
    Resume(pause::PauseArgs),
}

impl RunsCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Ps(args) => ps::exec(args, global, shell),
            Self::Logs(args) => logs::exec(args, global, shell),
            Self::Why(args) => why::exec(args, global, shell),
            Self::Trigger(args) => trigger::exec(args, global, shell),
            Self::Cancel(args) => cancel::exec(args, global, shell),
            Self::Pause(args) => pause::exec(args, PauseAction::Pause, global, shell),
            Self::Resume(args) => pause::exec(args, PauseAction::Resume, global, shell),
        }
    }
}

/// Tells a misspelled name from a scenario that has not run yet.
fn require_scenario(name: &str, global: &GlobalArgs) -> Result<(), CommandError> {
    // The directory in which an artifact ran has a log, but no workspace.
    let Ok((workspace, report)) = workspace::check(global) else {
        return Ok(());
    };

    workspace.runnable(
        &*workspace::engine(),
        &report,
        &[name.to_owned()],
        MissingRequirements::Allow,
    )?;
    Ok(())
}

pub(super) fn exec(
    args: &RunsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if let Some(command) = &args.command {
        return command.exec(global, shell);
    }

    if args.cluster {
        return list_cluster(args, global, shell);
    }
    if args.intervals {
        return list_intervals(args, global, shell);
    }
    let log = RunLog::at(&workspace::root(global)?);
    if args.verify {
        return verify(&log, shell);
    }

    let mut selection = RunSelection {
        environment: global.env.as_deref(),
        name: args.scenario.as_deref(),
        ..RunSelection::default()
    };
    let LogContents {
        mut records,
        unreadable,
    } = log.read_last(args.last.get(), |record| selection.add(record))?;
    if unreadable > 0 {
        let lines = plural(unreadable as u64, "line");
        shell.warn(&format!(
            "cannot read {lines} of `.runi/runs/log.jsonl`; `runi runs --verify` lists them"
        ));
    }
    if let Some(wanted) = &args.scenario {
        let known = &selection.known_slugs;
        // In JSON, an empty list is a valid result for a scenario that exists.
        if records.is_empty() && !known.is_empty() && args.format == DataFormat::Human {
            let error = CommandError::usage(format!("the log has no run of `{wanted}`"));
            return Err(error.suggest(
                nearest(wanted, known),
                format!("the log has runs of {}", quoted(known)),
            ));
        }
        if records.is_empty() && !known.contains(wanted) {
            require_scenario(wanted, global)?;
        }
    }
    if args.format == DataFormat::Human && selection.has_gaps() {
        match spans(&[], global) {
            Ok(mut spans) => {
                spans.retain(|span| selection.selected_slugs.contains(&span.scenario));
                print_gaps(&spans, shell);
            }
            Err(error) => shell.warn(&format!(
                "cannot tell whether intervals are missing: {}",
                error.message
            )),
        }
    }
    records.reverse();
    match args.format {
        DataFormat::Json => shell.print_json(&records)?,
        DataFormat::Human if records.is_empty() => {
            shell.note("the log has no runs; `--cluster` lists cluster runs")
        }
        DataFormat::Human => {
            shell.print(&list(&records));
            if let [record] = records.as_slice()
                && let Some(executors) = &record.distribution
            {
                let summary = render::distribution::summary(executors);
                let tables = render::distribution::tables(executors);
                shell.print(&format!("\n{summary}\n{tables}"));
            }
        }
    }
    Ok(Exit::Ok)
}

fn list_cluster(args: &RunsArgs, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let page_size = u32::try_from(args.last.get()).unwrap_or(u32::MAX);
    let mut request = ListRunsRequest {
        scenario: args.scenario.clone().unwrap_or_default(),
        page_size,
        ..ListRunsRequest::default()
    };

    let cluster = ClusterSession::connect()?;
    let mut runs = Vec::new();
    loop {
        let page = cluster.call(async |client| client.list_runs(request.clone()).await)?;
        runs.extend(page.runs.into_iter().filter(|run| {
            global
                .env
                .as_ref()
                .is_none_or(|wanted| *wanted == run.environment)
        }));
        if runs.len() >= args.last.get() || page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }

    runs.truncate(args.last.get());
    match args.format {
        DataFormat::Json => shell.print_json(&json::list(&runs))?,
        DataFormat::Human if runs.is_empty() => shell.note("the cluster has no such runs"),
        DataFormat::Human => shell.print(&render::cluster::runs(&runs)),
    }
    Ok(Exit::Ok)
}

fn verify(log: &RunLog, shell: &Shell) -> Result<Exit, CommandError> {
    let problems = log.verify()?;
    if problems.is_empty() {
        shell.status(StatusTone::Good, "Verified", "the hash chain of the log");
        return Ok(Exit::Ok);
    }
    for problem in &problems {
        shell.print(&format!("log.jsonl:{}: {}", problem.line, problem.message));
    }
    Ok(Exit::Differences)
}

/// The status of a run, with notes such as `(replay)`.
fn status(record: &RunRecord) -> String {
    let replay = (!record.replayed.is_empty()).then_some("replay");
    let later = record.completed_at.is_some().then_some("completed later");
    let notes = [replay, later, render::run::undelivered_alert(record)]
        .into_iter()
        .flatten();
    notes.fold(record.status.to_string(), |status, note| {
        format!("{status} ({note})")
    })
}

/// Selects runs while the log is read, and remembers what the hints need to know about all of them.
#[derive(Default)]
struct RunSelection<'a> {
    environment: Option<&'a str>,
    /// A scenario, or the start of a run ID.
    name: Option<&'a str>,
    known_slugs: BTreeSet<String>,
    selected_slugs: BTreeSet<String>,
    completed: BTreeMap<(String, IntervalUnit), BTreeSet<Interval>>,
}

impl RunSelection<'_> {
    /// Returns whether the run is selected.
    fn add(&mut self, record: &RunRecord) -> bool {
        if self.environment.is_some_and(|it| it != record.environment) {
            return false;
        }
        self.known_slugs.insert(record.slug.clone());

        let is_named = |name: &str| {
            record.slug == name
                || record.scenario == name
                || record.part_of.as_ref().is_some_and(|it| *it == slug(name))
                || record.run_id.starts_with(name)
        };
        if !self.name.is_none_or(is_named) {
            return false;
        }
        self.selected_slugs.insert(record.slug.clone());

        let interval = record.interval.as_ref();
        if let Some(interval) = interval.and_then(|it| it.parse::<Interval>().ok())
            && record.status == RunStatus::Succeeded
            && record.environment == self.environment.unwrap_or(DEFAULT_ENVIRONMENT)
        {
            let scenario = (record.slug.clone(), interval.unit);
            self.completed.entry(scenario).or_default().insert(interval);
        }
        true
    }

    /// Whether the log has gaps between the intervals of a scenario. Another host may have processed
    /// them.
    fn has_gaps(&self) -> bool {
        self.completed.values().any(|it| !gaps(it).is_empty())
    }
}

/// Reads the completed intervals from the outputs of the selected scenarios.
fn spans(selectors: &[String], global: &GlobalArgs) -> Result<Vec<IntervalSpan>, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    if report.has_errors() {
        return Err(CommandError::problems(
            "the workspace has errors, so its outputs are not known",
        )
        .hint("`runi check` shows them"));
    }
    let pipelines = workspace.pipelines(&*workspace::engine(), selectors)?;
    let options = workspace::run_options(global, &workspace, &workspace::root(global)?, &pipelines);

    let mut spans = Vec::new();
    for pipeline in pipelines
        .iter()
        .filter(|pipeline| pipeline.interval.is_some())
    {
        spans.extend(ScenarioState::load(pipeline, &options)?.spans());
    }
    Ok(spans)
}

fn print_gaps(spans: &[IntervalSpan], shell: &Shell) {
    for spans in spans.chunk_by(|one, other| one.scenario == other.scenario) {
        let missing = spans.iter().filter(|span| span.code.is_none());
        let gaps: Vec<_> = missing.map(|span| (span.first, span.last)).collect();
        if let Some(span) = spans.first() {
            intervals::print_gaps(&span.scenario, &gaps, shell);
        }
    }
}

fn list_intervals(
    args: &RunsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let spans = spans(args.scenario.as_slice(), global)?;
    let row = |span: &IntervalSpan| {
        let state = match (&span.code, span.is_current) {
            (None, _) => "missing",
            (Some(_), true) => "done",
            (Some(_), false) => "done with other code",
        };
        vec![
            span.scenario.clone(),
            interval_range(span.first, span.last),
            state.to_owned(),
            span.code.clone().unwrap_or_default(),
        ]
    };

    match args.format {
        DataFormat::Json => shell.print_json(&spans)?,
        DataFormat::Human if spans.is_empty() => shell.note("no output has an interval yet"),
        DataFormat::Human => {
            shell.print(&table(
                &["scenario", "intervals", "state", "code"],
                &[false; 4],
                &spans.iter().map(row).collect::<Vec<_>>(),
            ));
            print_gaps(&spans, shell);
        }
    }
    Ok(Exit::Ok)
}

fn list(records: &[RunRecord]) -> String {
    let rows: Vec<Vec<String>> = records
        .iter()
        .map(|record| {
            vec![
                record.run_id.clone(),
                record.started_at.clone(),
                record
                    .interval
                    .iter()
                    .fold(record.slug.clone(), |slug, interval| {
                        format!("{slug} {interval}")
                    }),
                status(record),
                number(record.rows_read()),
                number(record.rows_quarantined()),
                number(record.rows_written()),
                duration(record.duration_ms),
            ]
        })
        .collect();

    table(
        &[
            "run",
            "started",
            "scenario",
            "state",
            "read",
            "quarantined",
            "written",
            "took",
        ],
        &[false, false, false, false, true, true, true, true],
        &rows,
    )
}
