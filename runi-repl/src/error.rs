//! The error type of the shell.

use runi_engine::EngineError;
use runi_io::ErrorCategory;
use runi_lang::workspace::OpenError;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::nearest;

/// An error from evaluating a line. It never contains cell values.
#[derive(Debug, Clone)]
pub struct ReplError {
    /// The compiler or engine error code.
    pub code: Option<String>,
    pub message: String,
    pub help: Option<String>,
    /// The offending text, which may occur in the line.
    pub culprit: Option<String>,
    pub category: ErrorCategory,
}

impl ReplError {
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            code: None,
            message: message.into(),
            help: None,
            culprit: None,
            category: ErrorCategory::Data,
        }
    }

    pub(crate) fn help(self, help: impl Into<String>) -> Self {
        Self {
            help: Some(help.into()),
            ..self
        }
    }

    pub(crate) fn at(self, culprit: &str) -> Self {
        Self {
            culprit: Some(culprit.to_owned()),
            ..self
        }
    }

    /// An error for an unknown name. `otherwise` is the help if no name in `known` is similar.
    pub(crate) fn unknown<'k>(
        kind: &str,
        name: &str,
        known: impl IntoIterator<Item = &'k str>,
        otherwise: &str,
    ) -> Self {
        let help = nearest(name, known).map_or_else(
            || otherwise.to_owned(),
            |similar| format!("did you mean `{similar}`?"),
        );
        Self::new(format!("unknown {kind} `{name}`"))
            .at(name)
            .help(help)
    }

    /// Converts a compiler diagnostic. `text` is the content of its file.
    pub(crate) fn from_diagnostic(diagnostic: &Diagnostic, text: &str) -> Self {
        let culprit = diagnostic
            .span
            .text_range()
            .and_then(|range| text.get(usize::from(range.start())..usize::from(range.end())));
        Self {
            code: Some(diagnostic.code.clone()),
            help: diagnostic
                .help
                .clone()
                .or_else(|| diagnostic.fixes.first().map(|fix| fix.title.clone())),
            culprit: culprit.map(str::to_owned),
            ..Self::new(&diagnostic.message)
        }
    }

    pub(crate) fn stopped() -> Self {
        Self {
            category: ErrorCategory::Interrupted,
            ..Self::new("the query was stopped")
        }
    }
}

impl From<EngineError> for ReplError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Interrupted => Self::stopped(),
            error => Self {
                code: Some(error.code().to_owned()),
                category: error.category(),
                ..Self::new(error.to_string())
            },
        }
    }
}

impl From<OpenError> for ReplError {
    fn from(error: OpenError) -> Self {
        Self {
            category: ErrorCategory::Environment,
            ..Self::new(error.to_string())
        }
    }
}
