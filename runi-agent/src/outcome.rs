//! Classifies how a run ended. The exit code is not enough: an OOM kill looks like any other
//! SIGKILL.

use crate::cgroups::SliceCgroups;
use crate::slice::{NOT_ISOLATED, SIGNALLED};
use runi_api::v1::run::State;
use runi_api::v1::{InspectionFindings, IntervalRange, JobOutput, QuarantinedRow, SliceUsage};
use runi_model::diagnostics::kafka::BROKERS_UNREACHABLE;
use runi_model::diagnostics::run::{OUT_OF_MEMORY, SLICE_LOST};
use runi_model::record::RunRecord;
use runi_model::slice_report::InspectionReport;
use runi_model::text::rewrite_commands;
use runi_telemetry::EndCause;
use serde::Deserialize;
use serde_json::Value;
use std::process::ExitStatus;
use std::time::Duration;

/// The maximum size of a record that the cluster stores, in bytes.
pub(crate) const MAX_RECORD: usize = 1 << 20;
/// The maximum number of stale intervals in one report. A later run reports the others.
const MAX_STALE_INTERVALS: usize = 20_000;
/// The maximum number of ranges of loaded intervals in one report.
const MAX_LOADED_RANGES: usize = 1000;
/// The exit code for errors in the workspace or its data.
const PROBLEMS: i32 = 1;
/// The exit code after a graceful shutdown on a signal.
const INTERRUPTED: i32 = 130;

/// The outcome of one attempt.
#[derive(Default)]
pub(crate) struct AttemptOutcome {
    pub state: State,
    pub reason: String,
    pub cause: EndCause,
    /// The full run record, even if it is too large to send to the cluster.
    pub reported: Option<RunRecord>,
    pub duration: Duration,
    /// The resource usage of the main slice.
    pub usage: Option<SliceUsage>,
    /// See [`RunRecord::to_bounded_json`]. Empty if there is none.
    pub record: String,
    pub examples: Vec<QuarantinedRow>,
    /// The completed intervals that have to be reloaded, oldest first.
    pub stale_intervals: Vec<String>,
    /// The intervals that the outputs contain, oldest first.
    pub loaded_intervals: Vec<IntervalRange>,
    /// Set only for jobs.
    pub output: Option<JobOutput>,
    /// Set only for inspections.
    pub findings: Option<InspectionFindings>,
    /// Whether the run failed because a step's slice exited.
    pub has_lost_step: bool,
    /// Whether the slice never started, for a reason that another agent may not have.
    pub is_agent_fault: bool,
}

impl AttemptOutcome {
    pub(crate) fn failed(reason: String) -> Self {
        Self {
            state: State::Failed,
            reason,
            cause: EndCause::Error,
            ..Self::default()
        }
    }

    /// Classifies an exited slice. `output` is its standard output, and `memory` its limit in
    /// bytes.
    pub(crate) fn from_exit(
        status: ExitStatus,
        output: &str,
        last_error: &str,
        was_cancelled: bool,
        groups: &SliceCgroups,
        memory: u64,
    ) -> Self {
        let output: Value = serde_json::from_str(output).unwrap_or_default();
        let record = output
            .pointer("/runs")
            .and_then(Value::as_array)
            .and_then(|runs| runs.last());
        let reported = record.and_then(|record| RunRecord::deserialize(record).ok());

        let (state, (cause, reason)) = match exit_code(status) {
            0 => (State::Succeeded, (EndCause::Success, String::new())),
            _ if groups.ran_out_of_memory() => (
                State::Failed,
                (
                    EndCause::Memory,
                    format!("out of memory: exceeded the limit of {} MiB", memory >> 20),
                ),
            ),
            _ if was_cancelled => (
                State::Cancelled,
                (EndCause::Cancelled, "cancelled".to_owned()),
            ),
            code => (
                State::Failed,
                failure(code, record, reported.as_ref(), last_error, groups),
            ),
        };

        let has_lost_step = state == State::Failed
            && record.is_some_and(|record| record["error"]["code"] == SLICE_LOST.id);
        let record = reported
            .as_ref()
            .and_then(|record| record.to_bounded_json(MAX_RECORD))
            .unwrap_or_default();
        Self {
            state,
            cause,
            reported,
            record,
            examples: examples(&output),
            stale_intervals: stale_intervals(&output),
            loaded_intervals: loaded_intervals(&output),
            findings: findings(&output),
            has_lost_step,
            is_agent_fault: state == State::Failed && exit_code(status) == i32::from(NOT_ISOLATED),
            ..Self::failed(reason)
        }
    }

    /// Adds a hint for slices with a host allowlist. They resolve no other names, and a Kafka client
    /// connects to every advertised broker, not only to the bootstrap server.
    pub(crate) fn without_network(mut self) -> Self {
        if self
            .reported
            .as_ref()
            .and_then(|record| record.error.as_ref())
            .is_some_and(|error| error.code == BROKERS_UNREACHABLE.id)
        {
            self.reason.push_str(
                "; the herd's `network` in `[isolation]` must list the advertised address of \
                 each broker",
            );
        } else if self.reason.contains("failure in name resolution") {
            self.reason.push_str(
                "; in a cluster, this fails until the herd's `network` in `[isolation]` lists the \
                 host",
            );
        }
        self
    }
}

/// Extracts the sample of quarantined rows from a run's report.
fn examples(output: &Value) -> Vec<QuarantinedRow> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let example = |row: &Value| QuarantinedRow {
        stage: text(&row["stage"]),
        errors: row["errors"]
            .as_array()
            .into_iter()
            .flatten()
            .map(text)
            .collect(),
        row: row["row"].as_u64().unwrap_or_default(),
        record: text(&row["record"]),
    };
    output["quarantined"]
        .as_array()
        .into_iter()
        .flatten()
        .map(example)
        .collect()
}

fn findings(output: &Value) -> Option<InspectionFindings> {
    let report = InspectionReport::deserialize(output.get("inspection")?).ok()?;
    Some(InspectionFindings {
        is_missing: report.is_missing,
        has_intervals: output["loaded_intervals"].is_array(),
        modification: report.modification.unwrap_or_default(),
    })
}

fn stale_intervals(output: &Value) -> Vec<String> {
    output["stale_intervals"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .take(MAX_STALE_INTERVALS)
        .map(str::to_owned)
        .collect()
}

/// The cluster takes each interval that a report omits for deleted. So if there are too many ranges,
/// the oldest are joined, and a later run reports their gaps.
fn loaded_intervals(output: &Value) -> Vec<IntervalRange> {
    let range = |range: &Value| {
        Some(IntervalRange {
            first: range["first"].as_str()?.to_owned(),
            last: range["last"].as_str()?.to_owned(),
        })
    };

    let reported = output["loaded_intervals"].as_array().into_iter().flatten();
    let mut ranges: Vec<IntervalRange> = reported.filter_map(range).collect();

    let excess = ranges.len().saturating_sub(MAX_LOADED_RANGES);
    let oldest = ranges.drain(..excess).next();
    if let Some((oldest, joined)) = oldest.zip(ranges.first_mut()) {
        joined.first = oldest.first;
    }
    ranges
}

/// Normalizes the exit code, regardless of which process in the slice received a signal.
fn exit_code(status: ExitStatus) -> i32 {
    #[cfg(unix)]
    if let Some(signal) = std::os::unix::process::ExitStatusExt::signal(&status) {
        return SIGNALLED + signal;
    }
    status.code().unwrap_or(-1)
}

fn failure(
    code: i32,
    record: Option<&Value>,
    reported: Option<&RunRecord>,
    last_error: &str,
    groups: &SliceCgroups,
) -> (EndCause, String) {
    if code == INTERRUPTED {
        return (
            EndCause::Signal,
            "interrupted by a signal on its node (SIGTERM, SIGINT or SIGHUP)".to_owned(),
        );
    }
    if code > SIGNALLED {
        return (
            EndCause::Signal,
            format!("killed by signal {}", signal_name(code - SIGNALLED)),
        );
    }

    // A run can survive a failed thread spawn and later fail on its data, which takes precedence.
    if let Some(limit) = groups.ran_out_of_threads().filter(|_| code != PROBLEMS) {
        return (
            EndCause::Threads,
            format!("out of threads: exceeded the limit of {limit}, or the node's own limit"),
        );
    }
    if code == i32::from(NOT_ISOLATED) {
        return (
            EndCause::Error,
            format!("cannot create the sandbox: {last_error}"),
        );
    }

    let reason = match record
        .and_then(recorded_failure)
        .unwrap_or_else(|| last_error.to_owned())
    {
        error if error.is_empty() => format!("exited with code {code}"),
        error if error.contains("Network is unreachable") => {
            format!(
                "{error}; the herd has no network access, which `network` in `[isolation]` can \
                 grant"
            )
        }
        error => error,
    };

    // A command can fail after its run has succeeded.
    (
        reported
            .map(EndCause::of)
            .filter(|cause| *cause != EndCause::Success)
            .unwrap_or(EndCause::Error),
        reason,
    )
}

/// In a cluster, the arguments of `runi run` belong to `runi runs trigger`. A command that names no
/// scenario applies to `slug`.
fn as_trigger(command: &str, slug: &str, environment: &str) -> String {
    match command.strip_prefix("runi run ") {
        Some(flags) if flags.starts_with("--") => {
            format!("runi runs trigger {slug} {flags} --env {environment}")
        }
        Some(arguments) if arguments.starts_with(&format!("{slug} --")) => {
            format!("runi runs trigger {arguments} --env {environment}")
        }
        _ => command.to_owned(),
    }
}

/// The run's error, such as a timeout, or else its first failed check.
fn recorded_failure(record: &Value) -> Option<String> {
    if let Some(error) = record.pointer("/error/message").and_then(Value::as_str) {
        let slug = record["slug"].as_str().unwrap_or_default();
        let environment = record["environment"].as_str().unwrap_or_default();
        let error = rewrite_commands(error, |command| as_trigger(command, slug, environment));

        let lack = error
            .split_once("; increase `--memory`")
            .filter(|_| record["error"]["code"] == OUT_OF_MEMORY.id);
        return Some(lack.map_or_else(
            || error.clone(),
            |(lack, _)| format!("{lack}; request more with `@resources(memory=…)`"),
        ));
    }

    let failed = record
        .pointer("/verdicts")?
        .as_array()?
        .iter()
        .find(|verdict| verdict["holds"] == false)?;
    Some(format!(
        "the check “{}” does not hold: {}",
        failed["title"].as_str()?,
        failed["observed"].as_str()?
    ))
}

/// A signal's name, such as `SIGKILL`, or its number if it has none.
fn signal_name(signal: i32) -> String {
    #[cfg(target_os = "linux")]
    if let Some(name) = signal_hook::low_level::signal_name(signal) {
        return name.to_owned();
    }
    signal.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::interval::Interval;
    use serde_json::json;

    #[test]
    fn a_long_report_omits_no_loaded_interval() {
        let first: Interval = "2020-01-01".parse().unwrap();
        let days: Vec<String> = std::iter::successors(Some(first), |day| Some(day.next().next()))
            .take(MAX_LOADED_RANGES + 2)
            .map(|day| day.to_string())
            .collect();
        let ranges: Vec<Value> = days
            .iter()
            .map(|day| json!({"first": day, "last": day}))
            .collect();

        let reported = loaded_intervals(&json!({"loaded_intervals": ranges}));
        assert_eq!(reported.len(), MAX_LOADED_RANGES);
        assert_eq!(reported[0].first, days[0]);
        assert_eq!(reported[0].last, days[2]);
        assert_eq!(reported[1].first, days[3]);
    }
}
