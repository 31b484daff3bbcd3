//! Properties that hold for every input, shared by tests and fuzz targets.
//!
//! Each returns the violation as an error, so that the caller decides how to fail.

use super::{FileKind, MAX_PROBLEMS, decode, fmt, parse};
use crate::ast::ItemSpans;
use crate::lower::{FileItems, read_model};
use rowan::TextRange;

/// An invariant of the parser or formatter that an input violates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxInvariantError {
    #[error("the tree of {text:?} contains {tree:?}")]
    NotLossless { text: String, tree: String },
    #[error("{count} problems")]
    TooManyProblems { count: usize },
    #[error("{code} is outside the text")]
    OutsideText { code: String },
    #[error("{code} points at {range:?}")]
    InvalidRange { code: String, range: TextRange },
    #[error("not stable:\n{once}\n--- then ---\n{twice}")]
    NotIdempotent { once: String, twice: String },
    #[error("the meaning changed:\n{before}\n--- then ---\n{after}")]
    MeaningChanged { before: String, after: String },
}

/// The tree contains the whole text, and the number of problems is bounded.
///
/// # Errors
/// When the property does not hold.
pub fn lossless(text: &str, kind: FileKind) -> Result<(), SyntaxInvariantError> {
    let parsed = parse(text, kind);
    if parsed.syntax().text() != text {
        return Err(SyntaxInvariantError::NotLossless {
            text: text.to_owned(),
            tree: parsed.syntax().text().to_string(),
        });
    }
    if parsed.problems.len() > MAX_PROBLEMS + 1 {
        return Err(SyntaxInvariantError::TooManyProblems {
            count: parsed.problems.len(),
        });
    }
    match parsed
        .problems
        .iter()
        .find(|problem| usize::from(problem.range().end()) > text.len())
    {
        Some(problem) => Err(SyntaxInvariantError::OutsideText {
            code: problem.code().to_owned(),
        }),
        None => Ok(()),
    }
}

/// Lowering does not panic, and every range in its diagnostics is inside the text, on character
/// boundaries.
///
/// # Errors
/// When the property does not hold.
pub fn lowers(text: &str, kind: FileKind) -> Result<(), SyntaxInvariantError> {
    let is_valid = |range: &TextRange| {
        text.get(usize::from(range.start())..usize::from(range.end()))
            .is_some()
    };

    for diagnostic in read_model("file", kind, text).diagnostics {
        let edits = diagnostic
            .fixes
            .iter()
            .flat_map(|fix| &fix.edits)
            .map(|edit| edit.range);
        if let Some(range) = diagnostic
            .span
            .text_range()
            .into_iter()
            .chain(edits)
            .find(|range| !is_valid(range))
        {
            return Err(SyntaxInvariantError::InvalidRange {
                code: diagnostic.code.clone(),
                range,
            });
        }
    }

    Ok(())
}

/// Formatting is idempotent and keeps the meaning of the file.
///
/// # Errors
/// When the property does not hold.
pub fn formats(text: &str, kind: FileKind) -> Result<(), SyntaxInvariantError> {
    let once = fmt::format(text, kind);
    let twice = fmt::format(&once, kind);
    if once != twice {
        return Err(SyntaxInvariantError::NotIdempotent { once, twice });
    }
    let (before, after) = (meaning(text, kind), meaning(&once, kind));
    if before != after {
        return Err(SyntaxInvariantError::MeaningChanged { before, after });
    }
    Ok(())
}

/// All properties, for the bytes of a file.
///
/// # Errors
/// When the property does not hold.
pub fn bytes(bytes: &[u8]) -> Result<(), SyntaxInvariantError> {
    let (text, _) = decode(bytes);
    for kind in [FileKind::Contract, FileKind::Feature] {
        lossless(&text, kind)?;
        lowers(&text, kind)?;
        formats(&text, kind)?;
    }
    Ok(())
}

/// The contents of a file as debug text, without offsets and layout.
fn meaning(text: &str, kind: FileKind) -> String {
    let mut model = read_model("file", kind, text);
    let mut codes: Vec<String> = model
        .diagnostics
        .into_iter()
        .map(|diagnostic| diagnostic.code)
        .collect();
    codes.sort_unstable();
    match &mut model.items {
        FileItems::Contracts(file) => file.spans = ItemSpans::default(),
        FileItems::Feature(file) => std::sync::Arc::make_mut(file).spans = ItemSpans::default(),
    }
    without_layout(&format!("{:?} {codes:?}", model.items))
}

/// Removes ranges such as `12..34`, and collapses whitespace and escaped line ends.
fn without_layout(debug: &str) -> String {
    let mut out = String::with_capacity(debug.len());
    let mut rest = debug;
    while let Some(at) = rest.find("range: ") {
        let (before, after) = rest.split_at(at + "range: ".len());
        out.push_str(before);
        rest = after.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    }
    out.push_str(rest);
    out.replace("\\r", " ")
        .replace("\\n", " ")
        .replace("\\t", " ")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}
