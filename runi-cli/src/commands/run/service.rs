//! `runi run --follow` in a slice: tells the agent what the stream has done so far. A failure ends
//! it, because the cluster starts it again.

use crate::error::Exit;
use crate::render::run::batch_line;
use crate::shell::{Shell, StatusTone};
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, RunOutcome, follow_watched};
use runi_io::StorageError;
use runi_model::ir::Pipeline;
use runi_model::record::{FileRecord, RunRecord, RunStatus, StageRecord, StreamRecord};
use runi_model::slice_report::StreamReport;
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The shortest time between two reports.
const REPORTS: Duration = Duration::from_millis(500);
/// The shortest time between two batches in the log, which all members store.
const LOGS: Duration = Duration::from_secs(600);

#[derive(Default)]
struct StreamReporter {
    report: StreamReport,
    has_changed: bool,
    printed: Option<Instant>,
    logged: Option<Instant>,
    failure: Option<Exit>,
}

pub(super) fn exec(pipeline: &Pipeline, options: &RunOptions, shell: &Shell) -> Exit {
    shell.status(
        StatusTone::Note,
        "Following",
        &format!("`{}`", pipeline.slug),
    );

    let progress = RefCell::new(StreamReporter::default());
    let mut on_batch = |outcome: RunOutcome, _: Option<Duration>| {
        // Another run writes to the same table at this moment.
        if matches!(
            outcome.error,
            Some(EngineError::Storage(StorageError::Busy { .. }))
        ) {
            return;
        }
        let mut progress = progress.borrow_mut();
        progress.add(outcome, shell);
        options
            .interrupt
            .fetch_or(progress.failure.is_some(), Relaxed);
    };

    follow_watched(pipeline, options, &mut on_batch, &mut |stream| {
        progress.borrow_mut().watch(stream, shell)
    });

    let mut progress = progress.into_inner();
    progress.print(shell);
    // A run that is stopped before its first step has not shown that the scenario works.
    progress
        .failure
        .unwrap_or(if progress.report.stream.is_some() {
            Exit::Ok
        } else {
            Exit::Interrupted
        })
}

impl StreamReporter {
    fn add(&mut self, outcome: RunOutcome, shell: &Shell) {
        let RunOutcome {
            record,
            error,
            log_error,
            quarantined,
        } = outcome;
        log_error
            .iter()
            .chain(&error)
            .for_each(|error| _ = shell.error(&error.into()));

        if record.status == RunStatus::Failed {
            self.failure = Some(error.map_or(Exit::Problems, |error| error.category().into()));
        } else if self.logged.is_none_or(|logged| logged.elapsed() >= LOGS) {
            self.logged = Some(Instant::now());
            shell.message(batch_line(&record).trim_end());
        }

        if !quarantined.is_empty() {
            self.report.quarantined = quarantined
                .iter()
                .filter_map(|example| serde_json::to_value(example).ok())
                .collect();
        }

        match self.report.runs.first_mut() {
            Some(sum) => add_batch(sum, record),
            None => self.report.runs.push(record),
        }
        self.has_changed = true;
    }

    fn watch(&mut self, stream: StreamRecord, shell: &Shell) {
        self.report.caught_up |= stream.lag == 0;
        if self.report.stream.as_ref() != Some(&stream) {
            (self.report.stream, self.has_changed) = (Some(stream), true);
        }
        if self.has_changed
            && self
                .printed
                .is_none_or(|printed| printed.elapsed() >= REPORTS)
        {
            self.print(shell);
        }
    }

    fn print(&mut self, shell: &Shell) {
        // The stream also moves between its batches.
        if let Some((sum, stream)) = self
            .report
            .runs
            .first_mut()
            .zip(self.report.stream.as_ref())
        {
            sum.stream = Some(stream.clone());
        }
        if let Ok(line) = serde_json::to_string(&self.report) {
            shell.print_file(&format!("{line}\n"));
        }
        (self.has_changed, self.printed) = (false, Some(Instant::now()));
    }
}

/// The sum has one file for each source and sink, so it does not grow. A batch that has failed has
/// published nothing, so its rows do not count.
fn add_batch(sum: &mut RunRecord, batch: RunRecord) {
    (sum.status, sum.error, sum.finished_at) = (batch.status, batch.error, batch.finished_at);
    sum.duration_ms += batch.duration_ms;
    if !batch.verdicts.is_empty() {
        sum.verdicts = batch.verdicts;
    }
    if !batch.drift.is_empty() {
        sum.drift = batch.drift;
    }

    let lost = batch
        .alerts
        .into_iter()
        .filter(|alert| alert.error.is_some())
        .collect();
    merge(
        &mut sum.alerts,
        lost,
        |a, b| a.on == b.on && a.target == b.target,
        |known, alert| *known = alert,
    );

    if batch.status != RunStatus::Succeeded {
        return;
    }

    (sum.positions, sum.batch) = (batch.positions, batch.batch);
    merge(
        &mut sum.stages,
        batch.stages,
        |a, b| a.name == b.name,
        add_stage,
    );

    for (files, more) in [
        (&mut sum.inputs, batch.inputs),
        (&mut sum.outputs, batch.outputs),
    ] {
        let add = |sum: &mut FileRecord, file: FileRecord| {
            *sum = FileRecord {
                bytes: sum.bytes + file.bytes,
                rows: sum.rows + file.rows,
                ..file
            }
        };
        let all: Vec<FileRecord> = files.drain(..).chain(more).collect();
        merge(files, all, |a, b| a.name == b.name, add);
    }
}

fn add_stage(sum: &mut StageRecord, stage: StageRecord) {
    // The rows that were held enter the stage again.
    sum.rows_in += stage.rows_in.saturating_sub(sum.held);
    sum.held = stage.held;
    sum.passed += stage.passed;
    sum.quarantined += stage.quarantined;
    sum.consumed += stage.consumed;
    sum.busy_ms += stage.busy_ms;
    merge(
        &mut sum.filtered,
        stage.filtered,
        |a, b| a.clause == b.clause,
        |sum, clause| sum.rows += clause.rows,
    );
    merge(
        &mut sum.rules,
        stage.rules,
        |a, b| a.rule == b.rule,
        |sum, rule| sum.rows += rule.rows,
    );
}

fn merge<T>(
    sums: &mut Vec<T>,
    items: Vec<T>,
    is_same: impl Fn(&T, &T) -> bool,
    add: impl Fn(&mut T, T),
) {
    for item in items {
        match sums.iter_mut().find(|sum| is_same(sum, &item)) {
            Some(sum) => add(sum, item),
            None => sums.push(item),
        }
    }
}
