//! A run, its attempts, and why they ended.

use crate::Attributes;
use crate::trace::TraceParent;
use crate::work::WorkSummary;
use runi_model::diagnostics::{self, run::OUT_OF_MEMORY, run::TIMED_OUT};
use runi_model::record::{RunRecord, RunStatus};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// Identifies a deployed scenario. Its fields become metric labels.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScenarioLabels {
    pub herd: String,
    pub workspace: String,
    pub environment: String,
    pub name: String,
}

impl ScenarioLabels {
    /// The name and the value of each metric label.
    #[must_use]
    pub fn labels(&self) -> [(&'static str, &str); 4] {
        [
            ("herd", &self.herd),
            ("workspace", &self.workspace),
            ("environment", &self.environment),
            ("scenario", &self.name),
        ]
    }
}

/// Everything that is exported about a run.
#[derive(Debug, Clone)]
pub struct RunTelemetry {
    pub id: Uuid,
    pub scenario: ScenarioLabels,
    /// When the run was requested.
    pub created: SystemTime,
    /// The caller's span.
    pub parent: Option<TraceParent>,
    /// The scheduler's decisions, with their times.
    pub decisions: Vec<(SystemTime, String)>,
    /// Finished attempts, oldest first.
    pub attempts: Vec<AttemptTelemetry>,
    /// What the last attempt did. Empty if it was not reported.
    pub work: WorkSummary,
}

/// One finished attempt of a run.
#[derive(Debug, Clone)]
pub struct AttemptTelemetry {
    /// Empty without a cluster.
    pub agent: String,
    pub started: SystemTime,
    pub duration: Duration,
    pub cause: EndCause,
    /// Empty if resource usage was not measured.
    pub slices: Vec<SliceTelemetry>,
}

/// The resource usage of one process. Values that the system does not report are 0.
#[derive(Debug, Clone, Default)]
pub struct SliceTelemetry {
    /// Empty for the process of the run itself.
    pub step: String,
    pub cpu_ms: u64,
    /// Time spent throttled by the CPU limit.
    pub throttled_ms: u64,
    /// In bytes.
    pub peak_memory: u64,
}

/// Why a run or an attempt ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EndCause {
    Success,
    /// A quality threshold or an assertion failed.
    Check,
    #[default]
    Error,
    Memory,
    Threads,
    Timeout,
    Signal,
    Cancelled,
    /// The agent never reported a result.
    Lost,
    /// The run never started, for example because an upstream run failed.
    Skipped,
}

impl EndCause {
    pub(crate) const ATTEMPT_CAUSES: [Self; 9] = [
        Self::Success,
        Self::Check,
        Self::Error,
        Self::Memory,
        Self::Threads,
        Self::Timeout,
        Self::Signal,
        Self::Cancelled,
        Self::Lost,
    ];

    /// Parses [`Self::as_str`] for an attempt. Unknown names become [`Self::Error`].
    #[must_use]
    pub fn named(word: &str) -> Self {
        Self::ATTEMPT_CAUSES
            .into_iter()
            .find(|cause| cause.as_str() == word)
            .unwrap_or(Self::Error)
    }

    /// Classifies a finished run by its record.
    #[must_use]
    pub fn of(record: &RunRecord) -> Self {
        match (
            record.status,
            record.error.as_ref().map(|error| error.code.as_str()),
        ) {
            (RunStatus::Succeeded, _) => Self::Success,
            (RunStatus::Interrupted, _) => Self::Cancelled,
            (RunStatus::Failed, Some(code)) if code == TIMED_OUT.id => Self::Timeout,
            (RunStatus::Failed, Some(code)) if code == OUT_OF_MEMORY.id => Self::Memory,
            (RunStatus::Failed, None) if record.has_failed_checks() => Self::Check,
            (RunStatus::Failed, _) => Self::Error,
        }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.name_and_description().0
    }

    /// The final run state for this cause.
    pub(crate) fn state(self) -> &'static str {
        match self {
            Self::Success => "succeeded",
            Self::Cancelled => "cancelled",
            Self::Skipped => "skipped",
            _ => "failed",
        }
    }

    pub(crate) fn is_failure(self) -> bool {
        self.state() == "failed"
    }

    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::Success => ("success", "the run has succeeded"),
            Self::Check => ("check", "the run has failed a check"),
            Self::Error => ("error", "the run has failed with an error"),
            Self::Memory => ("memory", "the run needs more memory than it may use"),
            Self::Threads => ("threads", "the run needs more threads than it may use"),
            Self::Timeout => ("timeout", "the run took longer than its `@timeout`"),
            Self::Signal => ("signal", "a signal has ended the run"),
            Self::Cancelled => ("cancelled", "the run was cancelled"),
            Self::Lost => ("lost", "the run has lost its agent"),
            Self::Skipped => ("skipped", "the run was skipped"),
        }
    }
}

impl RunTelemetry {
    /// Describes the outcome. It has only the error code, because an error message can contain row
    /// values.
    pub(crate) fn describe_outcome(&self, cause: EndCause) -> String {
        let sentence = cause.name_and_description().1;
        let failed = self.work.checks.iter().find(|check| check.fails_run());
        match (diagnostics::find(&self.work.error), failed) {
            (Some(code), _) if cause == EndCause::Error => {
                format!("{sentence}: {} ({})", code.id, code.name)
            }
            (_, Some(check)) if cause == EndCause::Check => format!("{sentence}: {}", check.title),
            _ => sentence.to_owned(),
        }
    }

    /// The attributes shared by all spans and log records of the run.
    pub(crate) fn attributes(&self) -> Attributes {
        let ScenarioLabels {
            herd,
            workspace,
            environment,
            name,
        } = &self.scenario;
        let texts = [
            ("runi.run.id", &self.id.to_string()),
            ("runi.herd", herd),
            ("runi.domain", &self.work.domain),
            ("runi.workspace", workspace),
            ("runi.environment", environment),
            ("runi.scenario", name),
            ("runi.interval", &self.work.interval),
            ("runi.record.id", &self.work.record),
        ];
        texts
            .into_iter()
            .filter(|(_, text)| !text.is_empty())
            .map(|(name, text)| (name, text.as_str().into()))
            .collect()
    }

    /// The attributes that describe the outcome.
    pub(crate) fn result(&self, cause: EndCause) -> Attributes {
        let mut result = vec![
            ("runi.state", cause.state().into()),
            ("runi.cause", cause.as_str().into()),
            ("runi.bytes.read", self.work.bytes_read().into()),
            ("runi.bytes.written", self.work.bytes_written().into()),
        ];
        if cause.is_failure() {
            result.push((
                "error.type",
                diagnostics::find(&self.work.error)
                    .map_or(cause.as_str(), |code| code.id)
                    .into(),
            ));
        }
        result
    }
}

impl AttemptTelemetry {
    pub(crate) fn ended(&self) -> SystemTime {
        self.started
            .checked_add(self.duration)
            .unwrap_or(self.started)
    }

    pub(crate) fn attributes(&self) -> Attributes {
        let agent = Some(("runi.agent", Value::from(self.agent.as_str())))
            .filter(|_| !self.agent.is_empty());
        agent
            .into_iter()
            .chain([("runi.cause", self.cause.as_str().into())])
            .collect()
    }
}

/// The CPU time of a process and its reaped children, in milliseconds. Linux only.
#[must_use]
pub fn process_cpu(process: u32) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The command name can contain any character. Fields 14 to 17 are the times, in hundredths of a
    // second.
    let times = text.rsplit_once(')')?.1.split_whitespace().skip(11).take(4);
    times
        .map(|ticks| Some(ticks.parse::<u64>().ok()? * 10))
        .sum()
}
