//! Scenarios that cannot run as streams, and streams that cannot continue.

use crate::diagnostic::{Diagnostic, DiagnosticSpan};

codes! {
    /// A step or a key that needs rows of several batches.
    UNBOUNDED_STEP = "E0220", "unbounded-step", Error;
    /// A sink that would lose or repeat rows with each batch.
    SINK_OF_STREAM = "E0221", "sink-of-stream", Error;
    /// A tag or argument that is only valid in batch scenarios.
    NOT_IN_STREAM = "E0222", "not-in-stream", Error;
    /// A log or a directory has lost records that a stream needs.
    RECORDS_GONE = "E1801", "records-gone", Error;
    /// A stream's checkpoint no longer matches its scenario.
    CHECKPOINT_MISMATCH = "E1802", "state-not-kept", Error;
    TOO_MANY_HELD = "E1803", "too-many-held", Error;
    /// The spill files of a stream's window buffer have reached their size limit.
    HELD_FILES_FULL = "E1804", "held-files-full", Error;
}

const BATCHES: &str =
    "a stream runs as many small batches, which together must give the rows of one batch";

#[must_use]
pub fn unbounded_step(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&UNBOUNDED_STEP, span, message)
        .with_note(BATCHES)
        .with_help(help)
}

#[must_use]
pub fn sink_of_stream(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&SINK_OF_STREAM, span, message)
        .with_note(BATCHES)
        .with_help(help)
}

#[must_use]
pub fn not_in_stream(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&NOT_IN_STREAM, span, message).with_help(help)
}
