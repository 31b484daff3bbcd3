//! Change data capture (CDC) from PostgreSQL: unsupported scenarios and server misconfiguration.

use crate::diagnostic::{Diagnostic, DiagnosticSpan};

codes! {
    /// A step, contract or sink that would make a CDC stream's output diverge from its source
    /// table.
    UNSUPPORTED_IN_CDC = "E0260", "cannot-follow-table", Error;
    NO_DECODING = "E2201", "no-logical-decoding", Error;
    NO_PRIVILEGE = "E2202", "changes-denied", Error;
    NOT_PUBLISHED = "E2203", "table-not-published", Error;
    NO_OLD_ROWS = "E2204", "replica-identity", Error;
    SLOT_LOST = "E2205", "slot-lost", Error;
    SLOT_IN_USE = "E2206", "slot-in-use", Error;
    SLOT_GROWS = "W2207", "slot-keeps-wal", Warning;
}

#[must_use]
pub fn unsupported_in_cdc(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&UNSUPPORTED_IN_CDC, span, message)
        .with_note(
            "after each batch, a CDC stream's output must have the rows that one run over \
             the whole table would write",
        )
        .with_help(help)
}
