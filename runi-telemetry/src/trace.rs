//! The spans of a run. They are built after it ends, because a sandboxed slice cannot reach a
//! receiver.
//!
//! ```text
//! run SCENARIO
//!   ├─ wait            for other runs and for an agent; its events are the decisions of the scheduler
//!   └─ attempt
//!        ├─ slice [STEP]
//!        ├─ stage NAME
//!        ├─ job NAME[, stage N]    in a distributed run
//!        └─ executor-N
//! ```

use crate::Attributes;
use crate::distribution;
use crate::run::{AttemptTelemetry, EndCause, RunTelemetry};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

/// A remote parent span, from a
/// [`traceparent`](https://www.w3.org/TR/trace-context/#traceparent-header) header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    trace: u128,
    span: u64,
    flags: u8,
}

impl TraceParent {
    /// Whether the caller samples this trace.
    pub(crate) fn is_sampled(self) -> bool {
        self.flags & 1 == 1
    }
}

/// A string that cannot be parsed as a [`TraceParent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a value such as `00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01`")]
pub struct InvalidTraceParent;

impl FromStr for TraceParent {
    type Err = InvalidTraceParent;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let mut parts = text.split('-');
            let mut number = |digits: usize| {
                let part = parts.next().filter(|part| {
                    part.len() == digits
                        && part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
                })?;
                u128::from_str_radix(part, 16).ok()
            };
            let (version, trace, span, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);

            // Later versions may have more parts.
            let is_valid = version != 0xff
                && trace != 0
                && span != 0
                && (version != 0 || parts.next().is_none());
            is_valid.then_some(Self {
                trace,
                span: span as u64,
                flags: flags as u8,
            })
        };

        read().ok_or(InvalidTraceParent)
    }
}

impl std::fmt::Display for TraceParent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "00-{:032x}-{:016x}-{:02x}",
            self.trace, self.span, self.flags
        )
    }
}

impl RunTelemetry {
    /// The parent's trace ID, or else the run ID, so that either leads to the other.
    pub(crate) fn trace_id(&self) -> u128 {
        self.parent.map_or(self.id.as_u128(), |parent| parent.trace)
    }

    /// A deterministic span ID, so that logs on any server can refer to a span before it ends. An
    /// empty `part` is the root span.
    pub(crate) fn span_id(&self, part: &str) -> u64 {
        let hash = blake3::Hasher::new()
            .update(self.id.as_bytes())
            .update(part.as_bytes())
            .finalize();
        hash.as_bytes()
            .first_chunk()
            .map_or(1, |bytes| u64::from_be_bytes(*bytes).max(1))
    }
}

pub(crate) struct RunSpan {
    pub id: u64,
    pub parent: Option<u64>,
    pub name: String,
    pub start: SystemTime,
    pub end: SystemTime,
    pub attributes: Attributes,
    pub events: Vec<(SystemTime, String)>,
    /// The error message, if the span failed.
    pub error: Option<String>,
}

pub(crate) fn stage_part(stage: &str) -> String {
    format!("stage {stage}")
}

pub(crate) fn spans(run: &RunTelemetry, cause: EndCause, ended: SystemTime) -> Vec<RunSpan> {
    let common = run.attributes();
    let span = |part: &str,
                parent: &str,
                name: &str,
                (start, end): (SystemTime, SystemTime),
                own: Attributes| RunSpan {
        id: run.span_id(part),
        parent: Some(run.span_id(parent)),
        name: name.trim_end().to_owned(),
        start,
        // A clock can jump.
        end: end.max(start),
        attributes: [common.clone(), own].concat(),
        events: Vec::new(),
        error: None,
    };
    let error = |cause: EndCause| cause.is_failure().then(|| run.describe_outcome(cause));

    let whole = span(
        "",
        "",
        &format!("run {}", run.scenario.name),
        (run.created, ended),
        run.result(cause),
    );
    let mut spans = vec![RunSpan {
        parent: run.parent.map(|parent| parent.span),
        error: error(cause),
        ..whole
    }];

    let started = run.attempts.first().map_or(ended, |first| first.started);
    if started > run.created {
        spans.push(RunSpan {
            events: run.decisions.clone(),
            ..span("wait", "", "wait", (run.created, started), Vec::new())
        });
    }

    for (at, attempt) in run.attempts.iter().enumerate() {
        let part = format!("attempt {at}");
        let time = (attempt.started, attempt.ended());
        let own = [
            attempt.attributes(),
            vec![("runi.attempt", (at + 1).into())],
        ]
        .concat();
        spans.push(RunSpan {
            error: error(attempt.cause),
            ..span(&part, "", "attempt", time, own)
        });

        for slice in &attempt.slices {
            let name = format!("slice {}", slice.step);
            let own = vec![
                ("runi.cpu_ms", slice.cpu_ms.into()),
                ("runi.throttled_ms", slice.throttled_ms.into()),
                ("runi.peak_memory", slice.peak_memory.into()),
            ];
            spans.push(span(&format!("{part} {name}"), &part, &name, time, own));
        }

        if at + 1 == run.attempts.len() {
            let period = engine_period(attempt, run.work.duration_ms);
            for stage in &run.work.stages {
                let name = stage_part(&stage.name);
                let time = stage.active.map_or(period, |active| within(period, active));
                spans.push(span(&name, &part, &name, time, stage.attributes()));
            }

            let distributed = run.work.distribution.iter();
            for tasks in distributed.flat_map(|it| distribution::spans(it, period)) {
                let name = &tasks.name;
                spans.push(span(name, &part, name, tasks.period, tasks.attributes));
            }
        }
    }

    spans
}

/// The part of `period` that has this offset and this duration in milliseconds.
pub(crate) fn within(
    (start, end): (SystemTime, SystemTime),
    (offset_ms, duration_ms): (u64, u64),
) -> (SystemTime, SystemTime) {
    let after = |ms| {
        start
            .checked_add(Duration::from_millis(ms))
            .map_or(end, |time| time.min(end))
    };
    (
        after(offset_ms),
        after(offset_ms.saturating_add(duration_ms)),
    )
}

/// The period in which the engine ran.
fn engine_period(attempt: &AttemptTelemetry, milliseconds: u64) -> (SystemTime, SystemTime) {
    let start = attempt
        .ended()
        .checked_sub(Duration::from_millis(milliseconds));
    (
        start.map_or(attempt.started, |start| start.max(attempt.started)),
        attempt.ended(),
    )
}
