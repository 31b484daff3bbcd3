//! Prints the events of `runi run`: one line for each scenario or interval, its problems, and a
//! total.

use super::{RunArgs, not_run_reason, print_errors};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::intervals::print_notice;
use crate::live::{LiveReporter, LiveTarget};
use crate::progress::ProgressThread;
use crate::render::distribution;
use crate::render::profile::profile_table;
use crate::render::run::{problems, run_line, to_text};
use crate::render::status::{fresh_line, run_name};
use crate::render::text::{elapsed, indent, number};
use crate::shell::{Shell, StatusTone, status_line};
use crate::telemetry::TelemetryExporter;
use runi_catalog::local::ActiveRun;
use runi_engine::run::{InputProgress, RunOutcome};
use runi_engine::runner::{RunnerEvent, RunnerSummary};
use runi_engine::status::Status;
use runi_model::diagnostics::run::RULE_FAILED;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::{NotRunReason, RunRecord, RunStatus, StageKind};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How many scenarios that were not run are listed. The others are counted.
const NOT_RUN_SHOWN: usize = 5;

pub(super) struct RunReporter<'a> {
    args: &'a RunArgs,
    global: &'a GlobalArgs,
    shell: &'a Shell,
    /// It is dropped before `exports`, which then writes the final metrics.
    live: LiveReporter,
    /// The interval of each scenario's current run, by slug.
    intervals: BTreeMap<String, Option<Interval>>,
    exports: TelemetryExporter<'a>,
    /// Whether stdout gets the report for people.
    is_shown: bool,
    started: Instant,
    /// The current attempts, oldest first. Only the oldest one has a progress bar.
    running: Vec<(String, Arc<InputProgress>, Instant)>,
    progress_bar: Option<ProgressThread>,
    not_run: usize,
}

impl<'a> RunReporter<'a> {
    pub(super) fn new(
        exports: TelemetryExporter<'a>,
        root: &Path,
        args: &'a RunArgs,
        global: &'a GlobalArgs,
        shell: &'a Shell,
    ) -> Self {
        let target = match global.slice {
            Some(_) => LiveTarget::Agent,
            None => LiveTarget::Workspace {
                root: root.to_owned(),
                metrics: exports.metrics_file.clone(),
            },
        };

        Self {
            live: LiveReporter::new(target),
            intervals: BTreeMap::new(),
            args,
            global,
            shell,
            exports,
            is_shown: args.format != DataFormat::Json && !global.quiet,
            started: Instant::now(),
            running: Vec::new(),
            progress_bar: None,
            not_run: 0,
        }
    }

    pub(super) fn report(&mut self, event: RunnerEvent<'_>) {
        // Lines would end up behind the bar.
        self.progress_bar = None;

        match event {
            RunnerEvent::Fresh(fresh) => self.print(&fresh_line(&fresh.slug, &fresh.intervals)),
            RunnerEvent::Notice { pipeline, notice } => {
                print_notice(pipeline, notice, self.shell);
            }
            RunnerEvent::Due { pipeline, run } => {
                self.intervals.insert(pipeline.slug.clone(), run.interval);
                let reason = run.status.as_ref().and_then(Status::reason);
                if let Some(reason) = reason.filter(|_| self.global.verbose > 0) {
                    let text = format!("{}: {reason}", run_name(&pipeline.slug, run.interval));
                    self.print(&status_line(StatusTone::Note, "Running", &text));
                }
            }
            RunnerEvent::Started { pipeline, progress } => {
                self.exports.started(pipeline, progress);
                let run = ActiveRun {
                    run_id: progress.run_id().unwrap_or_default().to_string(),
                    slug: pipeline.slug.clone(),
                    environment: pipeline.environment.clone(),
                    interval: self.intervals.get(&pipeline.slug).copied().flatten(),
                    ..ActiveRun::default()
                };
                self.live.started(run, progress);

                let attempt = (pipeline.slug.clone(), Arc::clone(progress), Instant::now());
                self.running.push(attempt);
            }
            RunnerEvent::Finished {
                pipeline,
                outcome,
                retry_in,
            } => self.finished(pipeline, outcome, retry_in),
            RunnerEvent::NotRun(scenario) => {
                self.not_run += 1;
                if self.not_run <= NOT_RUN_SHOWN {
                    self.shell
                        .status(StatusTone::Warn, "Skipped", &not_run_reason(scenario));
                }
            }
        }

        self.progress_bar = self.running.first().map(|(slug, progress, started)| {
            ProgressThread::start(self.shell, slug, progress, *started)
        });
    }

    fn finished(&mut self, pipeline: &Pipeline, outcome: &RunOutcome, retry_in: Option<Duration>) {
        let record = &outcome.record;
        self.running.retain(|(slug, ..)| *slug != pipeline.slug);
        self.live.finished(&pipeline.slug);
        self.exports.finished(record, retry_in.is_some());
        if super::print_conflict_retry(outcome, retry_in, self.shell) {
            return;
        }

        if self.global.verbose > 0 {
            self.print(&to_text(record));
            self.print(&run_line(pipeline, record));
        } else {
            self.print(&run_line(pipeline, record));
            if let Some(executors) = &record.distribution {
                self.print(&indent(&distribution::summary(executors), 13));
            }
            self.print(&problems(record));
        }

        if self.is_shown && record.status == RunStatus::Succeeded {
            warn_about_rejected_sources(pipeline, record, self.shell);
        }
        if self.args.profile {
            self.print_profile(outcome);
        }
        if self.global.quiet {
            print_failed_checks(record, self.shell);
        }
        print_errors(outcome, self.global, self.shell);
        if let Some(wait) = retry_in {
            super::print_retry(&pipeline.slug, wait, self.shell);
        }
    }

    /// Prints the profile even with `--quiet`, because it was asked for.
    fn print_profile(&self, outcome: &RunOutcome) {
        let Some(profile) = &outcome.profile else {
            let name = run_name(&outcome.record.slug, outcome.record.interval.as_ref());
            self.shell.note(&format!(
                "`{name}` has no profile, because it ended before it executed its plan"
            ));
            return;
        };

        if self.args.format == DataFormat::Json {
            return;
        }
        self.shell.print(&profile_table(profile));

        // The verbose report already has these tables.
        if let Some(executors) = &outcome.record.distribution
            && !(self.is_shown && self.global.verbose > 0)
        {
            self.shell.print(&(distribution::tables(executors) + "\n"));
        }
    }

    /// Prints the total, and flushes the telemetry.
    pub(super) fn finish(self, summary: &RunnerSummary) {
        if self.not_run > NOT_RUN_SHOWN {
            let text = format!("{} more", self.not_run - NOT_RUN_SHOWN);
            self.shell.status(StatusTone::Warn, "Skipped", &text);
        }

        let tone = match summary.category() {
            None => StatusTone::Good,
            Some(_) => StatusTone::Bad,
        };
        let text = format!("{} in {}", totals(summary), elapsed(self.started));
        self.print(&status_line(tone, "Finished", &text));

        let consequence = match (self.args.profile, self.args.no_pushdown) {
            (true, true) => Some("they have no profile, and their rows were not checked again"),
            (true, false) => Some("they have no profile"),
            (false, true) => Some("their rows were not checked again"),
            (false, false) => None,
        };
        if let Some(consequence) = consequence.filter(|_| !summary.fresh.is_empty()) {
            let note = format!("fresh scenarios and intervals did not run, so {consequence}");
            self.shell.note(&note);
            self.shell.help("`--force` runs them anyway");
        }

        let mut not_run = summary.not_run.iter();
        if not_run.any(|scenario| matches!(scenario.reason, NotRunReason::Stopped { .. })) {
            self.shell
                .help("`--keep-going` runs scenarios that do not depend on a failed one");
        }
    }

    fn print(&self, text: &str) {
        if self.is_shown {
            self.shell.print(&self.shell.complete_commands(text));
        }
    }
}

/// Prints the failed thresholds and assertions as errors. Otherwise, only the report has them.
fn print_failed_checks(record: &RunRecord, shell: &Shell) {
    let name = run_name(&record.slug, record.interval.as_ref());
    for check in record.failed_checks() {
        let message = format!(
            "`{name}` failed a check, so nothing was published: {} ({})",
            check.title, check.observed
        );
        shell.error(&CommandError {
            code: Some(RULE_FAILED.id.to_owned()),
            ..CommandError::new(Exit::Problems, message)
        });
    }
}

/// Counts runs by their outcome, such as `3 ran, 197 fresh`. Each interval counts as one.
fn totals(summary: &RunnerSummary) -> String {
    let runs = |status: RunStatus| {
        let runs = summary.runs.iter();
        runs.filter(|run| run.record.status == status).count()
    };
    let fresh = summary
        .fresh
        .iter()
        .map(|fresh| fresh.intervals.len().max(1));

    let mut text = format!("{} ran", number(runs(RunStatus::Succeeded) as u64));
    for (count, word) in [
        (fresh.sum::<usize>(), "fresh"),
        (runs(RunStatus::Failed), "failed"),
        (runs(RunStatus::Interrupted), "interrupted"),
        (summary.not_run.len(), "skipped"),
    ] {
        if count > 0 {
            text += &format!(", {} {word}", number(count as u64));
        }
    }
    text
}

/// A source without any valid row is more likely misconfigured than dirty. An incremental one has
/// still advanced its checkpoint, so fixing it does not load these rows.
fn warn_about_rejected_sources(pipeline: &Pipeline, record: &RunRecord, shell: &Shell) {
    let slug = &pipeline.slug;
    let sources = record
        .stages
        .iter()
        .filter(|it| it.kind == StageKind::Source);

    for source in sources.filter(|it| it.rows_in > 1 && it.quarantined == it.rows_in) {
        shell.warn(&format!(
            "all {} rows of `{}` were quarantined; `runi replay {slug}` shows why",
            number(source.rows_in),
            source.name
        ));
        if pipeline.stream.is_none() && pipeline.has_checkpoints() {
            shell.help(&format!(
                "the next run does not read them again; after fixing the contract, load them with \
                 `runi replay {slug} --unchanged`; if their records could not be parsed, see \
                 `runi run {slug} --full-refresh`"
            ));
        }
    }
}
