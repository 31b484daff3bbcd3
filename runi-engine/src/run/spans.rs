//! The tracing spans of a run: one for the run, which contains one for each source, stage and sink.
//!
//! Many workers push rows through all stages, so a stage has no separate time on a thread. Its span
//! starts when the stage is compiled, and gets the row counts when its meter is dropped. There are
//! no spans for batches or rows.

use runi_model::record::{RunRecord, StageKind, StageRecord};
use tracing::field::{Empty, display};
use tracing::{Span, info_span};

pub(crate) fn run(record: &RunRecord) -> Span {
    info_span!(
        "run",
        run_id = record.run_id,
        scenario = record.slug,
        status = Empty,
        rows_in = Empty,
        written = Empty,
        quarantined = Empty,
        filtered = Empty
    )
}

pub(crate) fn record_outcome(span: &Span, record: &RunRecord) {
    span.record("status", display(record.status));
    span.record("rows_in", record.rows_read());
    span.record("written", record.rows_written());
    span.record("quarantined", record.rows_quarantined());
    span.record(
        "filtered",
        record
            .stages
            .iter()
            .map(StageRecord::filtered_rows)
            .sum::<u64>(),
    );
}

/// Creates the span of a source, a sink or another stage inside the current span.
pub(crate) fn stage(name: &str, kind: StageKind) -> Span {
    let name = name.strip_prefix("sink:").unwrap_or(name);
    // The name of a span must be a constant.
    macro_rules! counting {
        ($span:literal) => {
            info_span!(
                $span,
                name,
                rows_in = Empty,
                passed = Empty,
                quarantined = Empty,
                filtered = Empty,
                pruned = Empty,
                bytes = Empty,
                busy_ms = Empty
            )
        };
    }

    match kind {
        StageKind::Source => counting!("source"),
        StageKind::Sink => counting!("sink"),
        StageKind::Rows | StageKind::Query | StageKind::Then | StageKind::Contract => {
            counting!("stage")
        }
    }
}

pub(crate) fn record_counts(span: &Span, stage: &StageRecord) {
    span.record("rows_in", stage.rows_in);
    span.record("passed", stage.passed);
    span.record("quarantined", stage.quarantined);
    span.record("filtered", stage.filtered_rows());
    if stage.pruned > 0 {
        span.record("pruned", stage.pruned);
    }
    span.record("busy_ms", stage.busy_ms);
}

/// Sets the number of bytes that a source has read or a sink has written.
pub(crate) fn record_bytes(span: &Span, bytes: u64) {
    span.record("bytes", bytes);
}
