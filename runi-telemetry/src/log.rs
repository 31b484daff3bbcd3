//! The log records of a run. They are not what the run prints, because that can have values of rows.

use crate::Attributes;
use crate::run::{Attempt, Cause, Run};
use crate::trace::stage_part;
use std::time::SystemTime;

/// The numbers are those of OpenTelemetry.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Level {
    Info = 9,
    Warn = 13,
    Error = 17,
}

impl Level {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
        }
    }
}

pub(crate) struct Record {
    pub time: SystemTime,
    pub level: Level,
    pub message: String,
    pub attributes: Attributes,
    /// The ids of its trace and its span.
    pub span: Option<(u128, u64)>,
}

impl Record {
    pub(crate) fn of(
        run: &Run,
        time: SystemTime,
        level: Level,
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

pub(crate) fn repeated(run: &Run, time: SystemTime) -> Record {
    let record = Record::of(
        run,
        time,
        Level::Warn,
        "an attempt has ended early; the run will start again",
    );
    record.with(
        run.attempts
            .last()
            .map(Attempt::attributes)
            .unwrap_or_default(),
    )
}

pub(crate) fn ended(run: &Run, cause: Cause, time: SystemTime) -> Vec<Record> {
    let mut records = Vec::new();
    for stage in &run.work.stages {
        let level = if stage.quarantined > 0 {
            Level::Warn
        } else {
            Level::Info
        };
        let message = format!(
            "the stage `{}` has passed {} rows and quarantined {}",
            stage.name, stage.passed, stage.quarantined
        );
        let span = Some((run.trace_id(), run.span_id(&stage_part(&stage.name))));
        records.push(Record {
            span,
            ..Record::of(run, time, level, message).with(stage.attributes())
        });
    }
    for check in run.work.checks.iter().filter(|check| !check.holds) {
        let level = if check.only_warns() {
            Level::Warn
        } else {
            Level::Error
        };
        let record = Record::of(
            run,
            time,
            level,
            format!("a check does not hold: {}", check.title),
        );
        records.push(record.with(vec![("runi.check", check.kind.as_str().into())]));
    }
    let level = match cause {
        Cause::Success => Level::Info,
        Cause::Cancelled | Cause::Skipped => Level::Warn,
        _ => Level::Error,
    };
    records.push(Record::of(run, time, level, run.sentence(cause)).with(run.result(cause)));
    records
}
