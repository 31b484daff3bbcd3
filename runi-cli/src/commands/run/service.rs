//! `runi run --follow` in a slice: reports the stream's progress to the agent. It exits on failure,
//! and the cluster restarts it.

use crate::error::Exit;
use crate::render::run::batch_line;
use crate::shell::{Shell, StatusTone};
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, RunOutcome, follow_watched};
use runi_io::StorageError;
use runi_model::ir::Pipeline;
use runi_model::record::{RunStatus, StreamRecord};
use runi_model::slice_report::StreamReport;
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The minimum interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum interval between log lines for batches, since the log is replicated to all servers.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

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
        // Another run holds the table's lock, so the batch is retried.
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
    // A run that is stopped before its first progress update does not count as a success.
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
            ..
        } = outcome;
        log_error
            .iter()
            .chain(&error)
            .for_each(|error| _ = shell.error(&error.into()));

        if record.status == RunStatus::Failed {
            self.failure = Some(error.map_or(Exit::Problems, |error| error.category().into()));
        } else if self
            .logged
            .is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL)
        {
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
            Some(total) => total.add_batch(record),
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
                .is_none_or(|printed| printed.elapsed() >= REPORT_INTERVAL)
        {
            self.print(shell);
        }
    }

    fn print(&mut self, shell: &Shell) {
        // The stream also makes progress between batches.
        if let Some((total, stream)) = self
            .report
            .runs
            .first_mut()
            .zip(self.report.stream.as_ref())
        {
            total.stream = Some(stream.clone());
        }
        if let Ok(line) = serde_json::to_string(&self.report) {
            shell.print_file(&format!("{line}\n"));
        }
        (self.has_changed, self.printed) = (false, Some(Instant::now()));
    }
}
