//! Structured log records for a run.

use crate::Attributes;
use crate::run::{AttemptTelemetry, EndCause, RunTelemetry};
use crate::trace::stage_part;
use std::time::SystemTime;

/// A log level. The discriminants are OpenTelemetry severity numbers.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogSeverity {
    Info = 9,
    Warn = 13,
    Error = 17,
}

impl LogSeverity {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
        }
    }
}

pub(crate) struct RunLogRecord {
    pub time: SystemTime,
    pub level: LogSeverity,
    pub message: String,
    pub attributes: Attributes,
    /// The trace id and span id.
    pub span: Option<(u128, u64)>,
}

impl RunLogRecord {
    pub(crate) fn of(
        run: &RunTelemetry,
        time: SystemTime,
        level: LogSeverity,
        message: impl Into<String>,
    ) -> Self {
        Self {
            time,
            level,
            message: message.into(),
            attributes: run.attributes(),
            span: Some((run.trace_id(), run.span_id(""))),
        }
    }

    fn with(mut self, attributes: Attributes) -> Self {
        self.attributes.extend(attributes);
        self
    }
}

/// A record for each line of a run's console output.
pub(crate) fn printed(run: &RunTelemetry, text: &str, time: SystemTime) -> Vec<RunLogRecord> {
    let record = |line: &str| {
        let level = match line.trim_start() {
            start if start.starts_with("error") => LogSeverity::Error,
            start if start.starts_with("warning") => LogSeverity::Warn,
            _ => LogSeverity::Info,
        };
        RunLogRecord::of(run, time, level, line).with(vec![("log.iostream", "stderr".into())])
    };
    text.lines()
        .filter(|line| !line.trim().is_empty())
        .map(record)
        .collect()
}

pub(crate) fn retried(run: &RunTelemetry, time: SystemTime) -> RunLogRecord {
    let record = RunLogRecord::of(
        run,
        time,
        LogSeverity::Warn,
        "an attempt has ended early; the run will start again",
    );
    record.with(
        run.attempts
            .last()
            .map(AttemptTelemetry::attributes)
            .unwrap_or_default(),
    )
}

pub(crate) fn ended(run: &RunTelemetry, cause: EndCause, time: SystemTime) -> Vec<RunLogRecord> {
    let mut records = Vec::new();
    for stage in &run.work.stages {
        let level = if stage.quarantined > 0 {
            LogSeverity::Warn
        } else {
            LogSeverity::Info
        };
        let message = format!(
            "the stage `{}` has passed {} rows and quarantined {}",
            stage.name, stage.passed, stage.quarantined
        );
        let span = Some((run.trace_id(), run.span_id(&stage_part(&stage.name))));
        records.push(RunLogRecord {
            span,
            ..RunLogRecord::of(run, time, level, message).with(stage.attributes())
        });
    }

    for check in run.work.checks.iter().filter(|check| !check.holds) {
        let level = if check.only_warns() {
            LogSeverity::Warn
        } else {
            LogSeverity::Error
        };
        let record = RunLogRecord::of(
            run,
            time,
            level,
            format!("a check does not hold: {}", check.title),
        );
        records.push(record.with(vec![("runi.check", check.kind.as_str().into())]));
    }

    let level = match cause {
        EndCause::Success => LogSeverity::Info,
        EndCause::Cancelled | EndCause::Skipped => LogSeverity::Warn,
        _ => LogSeverity::Error,
    };
    records.push(
        RunLogRecord::of(run, time, level, run.describe_outcome(cause)).with(run.result(cause)),
    );
    records
}
