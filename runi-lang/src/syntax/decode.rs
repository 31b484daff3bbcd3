//! Decodes source files.

use super::problem::SyntaxProblem;
use rowan::{TextRange, TextSize};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::syntax as codes;
use std::borrow::Cow;

/// Larger files are rejected: the tree of a file takes a hundred times its size.
pub const MAX_BYTES: usize = 8 * 1024 * 1024;

/// Decodes a file as UTF-8. A file that is UTF-16, contains zero bytes or is too large gives an
/// empty text. Single invalid bytes become `�`, so that the rest is still checked.
#[must_use]
pub fn decode(bytes: &[u8]) -> (Cow<'_, str>, Option<SyntaxProblem>) {
    let reject = |diagnostic| (Cow::Borrowed(""), Some(SyntaxProblem::new(diagnostic)));
    if bytes.len() > MAX_BYTES {
        return reject(codes::file_too_large(DiagnosticSpan::file(""), bytes.len()));
    }
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return reject(codes::binary_file(DiagnosticSpan::file(""), "it is UTF-16"));
    }
    if bytes.contains(&0) {
        return reject(codes::binary_file(
            DiagnosticSpan::file(""),
            "it contains zero bytes",
        ));
    }

    match std::str::from_utf8(bytes) {
        Ok(text) => (Cow::Borrowed(text), None),
        Err(error) => {
            // Everything before the invalid byte is valid, so the offset is the same in the
            // repaired text.
            let at = u32::try_from(error.valid_up_to()).unwrap_or(u32::MAX);
            let range = TextRange::at(TextSize::new(at), TextSize::of('\u{fffd}'));
            let problem = SyntaxProblem::new(codes::not_utf8(DiagnosticSpan::range("", range), at));
            (String::from_utf8_lossy(bytes), Some(problem))
        }
    }
}
