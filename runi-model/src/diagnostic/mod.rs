//! Diagnostics as plain values: a code, spans, help and fixes. Nothing here prints.
//!
//! A check builds a diagnostic with a function of [`crate::diagnostics`], a query returns it in a
//! list, and the outermost caller resolves its spans and passes it to a renderer. A span in
//! *another* file names an item instead of an offset ([`SpanTarget::Item`]), so that moving a line
//! in that file does not re-run the check.

pub mod render;
mod span;

pub use span::{DiagnosticSpan, ItemPath, SpanTarget};
pub use text_size::{TextRange, TextSize};

use serde::{Deserialize, Serialize};

/// A diagnostic code. Codes are never reused or renumbered. The modules of [`crate::diagnostics`]
/// declare them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiagnosticCode {
    /// `E` or `W` and four digits.
    pub id: &'static str,
    /// In kebab case.
    pub name: &'static str,
    pub severity: Severity,
    /// The page that `runi explain` prints (`docs/errors/<id>.md`).
    pub page: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The command fails with exit code 1.
    Error,
    /// Does not change the exit code, unless warnings are denied.
    Warning,
    /// Information, such as a property that a check could not prove.
    Note,
}

impl Severity {
    /// `error`, `warning` or `note`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// Whether a [`Fix`] can be applied automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Applicability {
    /// Does not change the meaning; `runi fix` applies it.
    Safe,
    /// May change the meaning; only `runi fix --unsafe` applies it.
    Unsafe,
    /// Never applied.
    DisplayOnly,
}

/// One replacement in one file.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileEdit {
    /// Workspace-relative path with `/`.
    pub path: String,
    /// The bytes that are replaced.
    #[serde(with = "span::range")]
    pub range: TextRange,
    /// The replacement.
    pub text: String,
}

/// A suggested change, which `runi fix` applies depending on its [`Applicability`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fix {
    /// An imperative phrase, such as "write `trade_id`".
    pub title: String,
    pub applicability: Applicability,
    /// Applied all together or not at all.
    pub edits: Vec<FileEdit>,
}

/// A secondary span with a short explanation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiagnosticLabel {
    pub span: DiagnosticSpan,
    pub message: String,
}

/// A problem in user input, with its source span and suggested fixes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Diagnostic {
    /// Such as `E0101`.
    pub code: String,
    pub severity: Severity,
    /// One line in lower case, without a full stop.
    pub message: String,
    pub span: DiagnosticSpan,
    /// A short phrase under the primary span; may be empty.
    pub label: String,
    pub labels: Vec<DiagnosticLabel>,
    /// Additional facts, each in lower case without a full stop.
    pub notes: Vec<String>,
    /// The next thing to do.
    pub help: Option<String>,
    /// The best fix comes first.
    pub fixes: Vec<Fix>,
}

/// The maximum length of a message in bytes. Only a very long name in the input can exceed it.
const MAX_TEXT_LEN: usize = 2_000;

/// Truncates a long message in the middle.
fn shorten(text: String) -> String {
    if text.len() <= MAX_TEXT_LEN {
        return text;
    }
    let head = text.floor_char_boundary(MAX_TEXT_LEN / 2);
    let tail = text.ceil_char_boundary(text.len() - MAX_TEXT_LEN / 4);
    format!(
        "{} […] {}",
        text.get(..head).unwrap_or_default(),
        text.get(tail..).unwrap_or_default()
    )
}

impl Diagnostic {
    #[must_use]
    pub fn new(code: &DiagnosticCode, span: DiagnosticSpan, message: impl Into<String>) -> Self {
        Self {
            code: code.id.to_owned(),
            severity: code.severity,
            message: shorten(message.into()),
            span,
            label: String::new(),
            labels: Vec::new(),
            notes: Vec::new(),
            help: None,
            fixes: Vec::new(),
        }
    }

    /// Sets the phrase under the primary span.
    #[must_use]
    pub fn with_label(mut self, label: impl Into<String>) -> Self {
        self.label = shorten(label.into());
        self
    }

    #[must_use]
    pub fn with_secondary(mut self, span: DiagnosticSpan, message: impl Into<String>) -> Self {
        self.labels.push(DiagnosticLabel {
            span,
            message: shorten(message.into()),
        });
        self
    }

    #[must_use]
    pub fn with_note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(shorten(note.into()));
        self
    }

    #[must_use]
    pub fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(shorten(help.into()));
        self
    }

    /// Adds a fix with one edit, in the file of the primary span.
    #[must_use]
    pub fn with_fix(
        mut self,
        applicability: Applicability,
        title: impl Into<String>,
        range: TextRange,
        text: impl Into<String>,
    ) -> Self {
        let path = self.span.path.clone();
        self.fixes.push(Fix {
            title: title.into(),
            applicability,
            edits: vec![FileEdit {
                path,
                range,
                text: text.into(),
            }],
        });
        self
    }

    /// Adds a fix that replaces the text at the primary span. If this span has no range, there is
    /// nothing to replace and no fix.
    #[must_use]
    pub fn with_replacement(self, applicability: Applicability, text: impl Into<String>) -> Self {
        let Some(range) = self.span.text_range() else {
            return self;
        };
        let text = text.into();
        self.with_fix(applicability, format!("write `{text}`"), range, text)
    }

    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}
