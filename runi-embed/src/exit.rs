//! The exit codes of the CLI and of generated programs.

use runi_io::ErrorCategory;
use runi_lang::select::SelectError;
use runi_lang::workspace::OpenError;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::workspace::UNREADABLE_FILE;
use std::process::ExitCode;

/// The result of a command, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Ok = 0,
    /// Problems in the workspace or its data.
    Problems = 1,
    /// Invalid arguments.
    Usage = 2,
    /// Differences, such as unformatted files or a broken log.
    Differences = 3,
    /// A problem with the host or an external system, such as a file that cannot be written.
    Environment = 4,
    /// An output was not committed because of a concurrent write.
    Conflict = 5,
    /// Stopped by a signal.
    Interrupted = 130,
}

impl Exit {
    /// Converts a process exit code. Unknown codes map to [`Self::Environment`].
    #[must_use]
    pub fn from_code(code: u32) -> Self {
        let known = [
            Self::Ok,
            Self::Problems,
            Self::Usage,
            Self::Differences,
            Self::Conflict,
            Self::Interrupted,
        ];
        known
            .into_iter()
            .find(|exit| *exit as u32 == code)
            .unwrap_or(Self::Environment)
    }

    /// The exit code for compile errors. An unreadable file takes precedence, because it may have
    /// caused the other errors.
    #[must_use]
    pub fn for_errors(errors: &[Diagnostic]) -> Self {
        if errors.iter().any(|error| error.code == UNREADABLE_FILE.id) {
            Self::Environment
        } else {
            Self::Problems
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

impl From<ErrorCategory> for Exit {
    fn from(category: ErrorCategory) -> Self {
        match category {
            ErrorCategory::Data => Self::Problems,
            ErrorCategory::Environment => Self::Environment,
            ErrorCategory::Conflict => Self::Conflict,
            ErrorCategory::Interrupted => Self::Interrupted,
        }
    }
}

impl From<&OpenError> for Exit {
    fn from(error: &OpenError) -> Self {
        match error {
            OpenError::Io { .. } | OpenError::List { .. } => Self::Environment,
            _ => Self::Usage,
        }
    }
}

impl From<&SelectError> for Exit {
    fn from(error: &SelectError) -> Self {
        match error {
            SelectError::Cycle(_) => Self::Problems,
            _ => Self::Usage,
        }
    }
}
