//! Errors in spreadsheets, encodings and other file options.

use crate::diagnostic::{Diagnostic, DiagnosticSpan};

codes! {
    /// The arguments of a source name fields that its contract does not have.
    SHAPE_FIELDS = "E0250", "shape-fields", Error;
    NO_SHEET = "E2101", "no-sheet", Error;
    /// A JSON document is invalid, or has no records at its root.
    BAD_DOCUMENT = "E2102", "bad-document", Error;
    PROTECTED_WORKBOOK = "E2103", "protected-workbook", Error;
    WORKBOOK_TOO_LARGE = "E2104", "workbook-too-large", Error;
    /// A character cannot be represented in the sink's encoding.
    NOT_ENCODABLE = "E2105", "not-encodable", Error;
    /// An HTTP API has pages that its source cannot reach, or that never end.
    UNREAD_PAGE = "E2106", "unread-page", Error;
}

#[must_use]
pub fn shape_fields(span: DiagnosticSpan, message: String, help: String) -> Diagnostic {
    Diagnostic::new(&SHAPE_FIELDS, span, message).with_help(help)
}
