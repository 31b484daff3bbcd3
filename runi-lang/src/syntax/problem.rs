//! Diagnostics of the parser, which does not know the file's path.

use runi_model::diagnostic::{Diagnostic, TextRange};

/// A diagnostic without a path; [`SyntaxProblem::into_diagnostic`] adds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntaxProblem(Diagnostic);

impl SyntaxProblem {
    pub(crate) fn new(diagnostic: Diagnostic) -> Self {
        Self(diagnostic)
    }

    /// The stable code, such as `E0006`.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.0.code
    }

    /// One line, lower case, no full stop.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// An empty range at 0 for a problem of the whole text.
    #[must_use]
    pub fn range(&self) -> TextRange {
        self.0.span.text_range().unwrap_or_default()
    }

    /// The problem as a diagnostic of the file at `path`.
    #[must_use]
    pub fn into_diagnostic(mut self, path: &str) -> Diagnostic {
        path.clone_into(&mut self.0.span.path);
        for edit in self.0.fixes.iter_mut().flat_map(|fix| &mut fix.edits) {
            path.clone_into(&mut edit.path);
        }
        for label in &mut self.0.labels {
            path.clone_into(&mut label.span.path);
        }
        self.0
    }
}
