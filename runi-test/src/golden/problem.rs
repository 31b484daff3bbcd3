//! Problems with the files of a golden.

use runi_model::diagnostic::DiagnosticCode;
use serde::Serialize;
use std::fmt;

/// A golden file that is missing, malformed or has the wrong schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GoldenProblem {
    pub code: &'static str,
    /// The file, relative to the workspace.
    pub file: String,
    /// The line in the file, from 1.
    pub line: Option<usize>,
    pub message: String,
    pub help: &'static str,
}

impl GoldenProblem {
    pub(crate) fn new(
        code: &DiagnosticCode,
        file: &str,
        line: Option<usize>,
        message: impl Into<String>,
        help: &'static str,
    ) -> Self {
        Self {
            code: code.id,
            file: file.to_owned(),
            line,
            message: message.into(),
            help,
        }
    }

    /// The location as `path` or `path:line`.
    #[must_use]
    pub fn location(&self) -> String {
        self.line
            .map_or_else(|| self.file.clone(), |line| format!("{}:{line}", self.file))
    }
}

/// Formats the problem on one line.
impl fmt::Display for GoldenProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: `{}`: {}; {}",
            self.code,
            self.location(),
            self.message,
            self.help
        )
    }
}
