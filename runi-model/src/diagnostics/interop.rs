//! Errors while importing other formats and exporting to them.

use super::suggest::{alternatives, did_you_mean, nearest};
use crate::diagnostic::{Applicability, Diagnostic, DiagnosticSpan};

codes! {
    /// A file that is invalid in its own format.
    FOREIGN_UNREADABLE = "E1001", "foreign-unreadable", Error;
    /// A file that is too large, or nested too deeply, to be imported.
    FOREIGN_TOO_LARGE = "E1002", "foreign-too-large", Error;
    /// A tag or an attribute with a value that contracts do not support.
    FOREIGN_VALUE = "E1003", "foreign-value", Error;
    /// The requested type does not exist in the source, or cannot become a contract.
    FOREIGN_TYPE = "E1004", "foreign-type", Error;
    /// A recursive type.
    ENDLESS_TYPE = "E1005", "endless-type", Error;
    /// A name or text that the syntax of contract files cannot express.
    UNWRITABLE = "E1006", "unwritable", Error;
    /// A dbt manifest that is missing, invalid, not compiled, or of an unknown version or adapter.
    DBT_MANIFEST = "E1007", "dbt-manifest", Error;
}

/// An invalid part of a document; `message` names the part.
#[must_use]
pub fn foreign_part(span: DiagnosticSpan, message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(&FOREIGN_UNREADABLE, span, message)
}

/// Builds [`FOREIGN_VALUE`]. `what` is the kind of value, such as `classification`; `known` are all
/// valid values, or empty when there are too many to list.
#[must_use]
pub fn foreign_value(
    span: DiagnosticSpan,
    what: &str,
    value: &str,
    why: &str,
    known: &[&str],
) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &FOREIGN_VALUE,
        span,
        format!("`{value}` is not a valid {what}"),
    )
    .with_label(why);
    match nearest(value, known.iter().copied()) {
        Some(similar) => did_you_mean(diagnostic, similar, Applicability::Unsafe),
        None if known.is_empty() => diagnostic,
        None => diagnostic.with_help(format!("use {}", alternatives(known))),
    }
}

/// A problem that the contract parser found in a tag, moved to the location of the tag in the
/// source file.
#[must_use]
pub fn foreign_tag(span: DiagnosticSpan, problem: &Diagnostic) -> Diagnostic {
    let mut diagnostic = Diagnostic::new(&FOREIGN_VALUE, span, problem.message.clone());
    diagnostic.help.clone_from(&problem.help);
    diagnostic.notes.clone_from(&problem.notes);
    diagnostic
}

/// Builds [`FOREIGN_TYPE`]. `known` are the types that `--type` accepts for this source.
#[must_use]
pub fn foreign_type(span: DiagnosticSpan, name: &str, known: &[&str]) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &FOREIGN_TYPE,
        span,
        format!("the source has no type `{name}` that can become a contract"),
    );
    match nearest(name, known.iter().copied()) {
        Some(similar) => diagnostic.with_help(format!("did you mean `{similar}`?")),
        None if known.is_empty() => {
            diagnostic.with_help("no type of this source can become a contract")
        }
        None => diagnostic.with_help(format!("use {}", alternatives(known))),
    }
}

/// Builds [`ENDLESS_TYPE`]. `path` are the fields that lead from the type back to itself.
#[must_use]
pub fn endless_type(span: DiagnosticSpan, name: &str, path: &[String]) -> Diagnostic {
    Diagnostic::new(&ENDLESS_TYPE, span, format!("`{name}` contains itself"))
        .with_label(format!("through `{}`", path.join(".")))
        .with_help(
            "skip this field (`json:\"-\"` in Go, `#[runi(skip)]` in Rust), or give it a \
             type that is not recursive",
        )
}

/// Builds [`UNWRITABLE`]. `at` is the part of the contract, `why` a clause without a full stop.
#[must_use]
pub fn unwritable(span: DiagnosticSpan, at: &str, why: &str) -> Diagnostic {
    Diagnostic::new(
        &UNWRITABLE,
        span,
        format!("`{at}` cannot be written in a contract"),
    )
    .with_note(why)
}
