//! The errors of this crate, and their exit codes.

use crate::Exit;
use runi_engine::runner::{BackfillError, RunnerSummary};
use runi_io::{ErrorCategory, StorageError};
use runi_lang::select::SelectError;
use runi_lang::workspace::OpenError;
use runi_model::diagnostic::Diagnostic;

/// Why a project could not be compiled, or a job did not succeed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// There is no such workspace, environment or variable.
    #[error(transparent)]
    Open(#[from] OpenError),

    /// A selector matches nothing, or the scenarios form a cycle.
    #[error(transparent)]
    Select(#[from] SelectError),

    /// The selected scenarios have errors, or lack a source file or a secret.
    #[error("the workspace has errors:\n{}", rendered.trim_end())]
    Compile {
        diagnostics: Vec<Diagnostic>,
        /// One line for each diagnostic, with its location and code.
        rendered: String,
    },

    /// The requested intervals are invalid.
    #[error(transparent)]
    Backfill(#[from] BackfillError),

    /// [`Job::follow`](crate::Job::follow) was called for a job without streams.
    #[error("no selected scenario is a stream")]
    NoStream,

    /// The commit of a killed run could not be recovered.
    #[error(transparent)]
    Recovery(#[from] StorageError),

    /// A killed run could not publish these outputs. If another writer had changed one of them,
    /// nothing else has run. The error is reported only once.
    #[error(
        "a killed run could not publish `{}`; review the output, and run again",
        paths.join("`, `")
    )]
    UnpublishedOutputs { paths: Vec<String> },

    /// A run failed or was interrupted. The callback has received its outcome.
    #[error("a scenario did not succeed")]
    Failed {
        category: ErrorCategory,
        /// All runs of the job, including those that succeeded. Empty after following streams.
        summary: Box<RunnerSummary>,
    },

    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

impl Error {
    /// The exit code that `runi run` has for this error: 1 for problems in the workspace or the data,
    /// 2 for usage, 4 for the environment, 5 for a write conflict and 130 for an interrupt.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        let exit = match self {
            Self::Open(error) => Exit::from(error),
            Self::Select(error) => Exit::from(error),
            Self::Compile { diagnostics, .. } => Exit::for_errors(diagnostics),
            Self::Backfill(BackfillError::Engine(error)) => Exit::from(error.category()),
            Self::Backfill(_) | Self::NoStream => Exit::Usage,
            Self::Recovery(error) => Exit::from(error.category()),
            Self::UnpublishedOutputs { .. } => Exit::Conflict,
            Self::Failed { category, .. } => Exit::from(*category),
            Self::Thread(_) => Exit::Environment,
        };
        exit as u8
    }
}
