//! Errors of imports and exports.

use runi_io::StorageError;
use runi_model::diagnostic::{Diagnostic, DiagnosticCode};
use runi_model::diagnostics::interop;
use runi_model::error::MissingFeature;

/// An import that failed as a whole. Parts that a contract cannot express are a
/// [`crate::ConversionLoss`] instead.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The input is not valid in its format.
    #[error("{format}{}: {message}", line.map(|line| format!(", line {line}")).unwrap_or_default())]
    Unreadable {
        /// The name of the format in messages: `Avro`, `Protobuf`, `SQL`.
        format: &'static str,
        message: String,
        /// The 1-based line number, if known.
        line: Option<u32>,
    },
    /// The input is valid, but contains nothing that can become a contract.
    #[error("{format}: {message}")]
    Nothing {
        format: &'static str,
        message: String,
    },
    /// The input exceeds a limit, such as size or nesting.
    #[error("{format}: {message}")]
    TooLarge {
        format: &'static str,
        message: String,
    },
    /// Errors with spans in the source. Never empty.
    #[error("{}", diagnostics.first().map_or("the source cannot be read", |first| first.message.as_str()))]
    Source {
        /// The errors, in source order. Their path is
        /// [`ImportInput::name`](crate::import::ImportInput::name).
        diagnostics: Vec<Diagnostic>,
    },
    /// A file that dbt writes is missing, invalid or incomplete.
    #[error("`{}` {problem}", path.display())]
    DbtArtifact {
        path: std::path::PathBuf,
        problem: String,
    },
    /// A dbt project was compiled for a warehouse whose SQL dialect is unknown.
    #[error("the manifest was compiled for the adapter `{adapter}`, whose SQL dialect is unknown")]
    DbtAdapter { adapter: String },
    /// A sample could not be read.
    #[error(transparent)]
    Sample(#[from] StorageError),
    /// This build has no importer for the format.
    #[error(transparent)]
    MissingFeature(#[from] MissingFeature),
}

impl ImportError {
    /// Creates an [`ImportError::Unreadable`].
    pub fn unreadable(format: &'static str, message: impl Into<String>, line: Option<u32>) -> Self {
        Self::Unreadable {
            format,
            message: message.into(),
            line,
        }
    }

    /// Creates an [`ImportError::Nothing`].
    pub fn nothing(format: &'static str, message: impl Into<String>) -> Self {
        Self::Nothing {
            format,
            message: message.into(),
        }
    }

    /// Creates an [`ImportError::TooLarge`].
    pub fn too_large(format: &'static str, message: impl Into<String>) -> Self {
        Self::TooLarge {
            format,
            message: message.into(),
        }
    }

    /// The code for `runi explain`.
    #[must_use]
    pub fn code(&self) -> &str {
        let code: &DiagnosticCode = match self {
            Self::Unreadable { .. } | Self::Nothing { .. } => &interop::FOREIGN_UNREADABLE,
            Self::DbtArtifact { .. } | Self::DbtAdapter { .. } => &interop::DBT_MANIFEST,
            Self::TooLarge { .. } => &interop::FOREIGN_TOO_LARGE,
            Self::Source { diagnostics } => {
                return diagnostics
                    .first()
                    .map_or(interop::FOREIGN_UNREADABLE.id, |first| &first.code);
            }
            Self::MissingFeature(error) => return error.code(),
            Self::Sample(error) => return error.code(),
        };
        code.id
    }
}

/// An export that failed as a whole. Parts that the format cannot express are a
/// [`crate::ConversionLoss`] instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{format}: {message}")]
pub struct ExportError {
    pub format: &'static str,
    pub message: String,
}
