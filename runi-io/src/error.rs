//! Storage errors, with stable codes.

use crate::cause::{library_message, system_cause};
use runi_model::diagnostics::{names, run, shapes};
use runi_model::error::MissingFeature;
use runi_model::ir::{DataLocation, DatabaseSystem, POSTGRES, scheme};
use runi_model::text::quoted;
use runi_plugin::PluginError;
use runi_state::StateError;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// Classifies an error by who has to act, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorCategory {
    /// The data or the workspace is wrong: exit code 1.
    Data,
    /// Something outside of the workspace is wrong, such as a missing file, a full disk or another
    /// run: exit code 4.
    Environment,
    /// Another writer changed an output while the run was committing it: exit code 5.
    Conflict,
    /// A signal stopped the run: exit code 130.
    Interrupted,
}

/// The error of a library, or a plain message.
pub type BoxedError = Box<dyn std::error::Error>;

/// A failure to read, write or commit data.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("cannot {action} `{}`: {source}", path.display())]
    Io {
        /// A verb: `read`, `write`, `create`, `rename`, `lock` …
        action: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },

    #[error("source `{source_name}`: {}; {}", missing(pattern), nearest.as_ref().map_or_else(
        || "correct the name, or first run the scenario that writes it".to_owned(),
        |name| format!("did you mean `{name}`?"),
    ))]
    NoInput {
        source_name: String,
        pattern: String,
        /// An existing file with a similar name.
        nearest: Option<String>,
    },

    #[error("no connector supports the address `{path}`; use a local path")]
    NoConnector { path: String },

    #[error(
        "the environment does not define the connection `{connection}`, or defines it for \
         another database; correct `[env.NAME.connections]` in `Runi.toml`, or choose the \
         environment with `--env`"
    )]
    NoConnection { connection: String },

    /// A plugin call failed. `reading` holds the source name and its file or URL.
    #[error(
        "{}{error}",
        reading
            .as_ref()
            .map(|(source, file)| format!("source `{source}`: cannot read `{file}`: "))
            .unwrap_or_default()
    )]
    Plugin {
        reading: Option<(String, String)>,
        error: Box<PluginError>,
    },

    /// A file cannot be read in the format of its source.
    #[error("source `{source_name}`: `{file}` {message}")]
    BadInput {
        source_name: String,
        file: String,
        /// A phrase that continues the sentence after the file name.
        message: String,
    },

    /// Like [`StorageError::BadInput`], for a workbook or a JSON document, with a specific code.
    #[error("source `{source_name}`: `{file}` {message}")]
    BadShape {
        code: &'static str,
        source_name: String,
        file: String,
        message: String,
    },

    #[error(
        "sink `{sink}`: column `{column}` has a character that its encoding does not have; write \
         `encoding=\"utf-8-sig\"`, or replace it"
    )]
    NotEncodable { sink: String, column: String },

    /// A file was modified during the run, so its rows may come from different versions of it.
    #[error(
        "source `{source_name}`: `{file}` was changed while it was read, so nothing was \
         published; run again when the file is complete"
    )]
    Changed { source_name: String, file: String },

    /// The columns of a source differ from its contract in a way that `@drift` does not allow.
    #[error(
        "source `{source_name}`: the columns do not match contract `{contract}`: {details}; \
         correct the file or the contract"
    )]
    Drift {
        source_name: String,
        contract: String,
        details: String,
    },

    #[error("secret `{reference}`: {message}")]
    Secret {
        /// `secret://…`.
        reference: String,
        message: String,
    },

    #[error("`{}` is being written by another run, or by another sink of this one through a \
         link; wait until it ends, or write to another path", path.display())]
    Busy { path: PathBuf },

    /// Another run has advanced the checkpoint of a sink. A retry continues from the new one.
    #[error(
        "cannot write to sink `{sink}`: another run has written to it since this one started; run \
         again to continue from there"
    )]
    ConcurrentRun { sink: String },

    /// The commit of an earlier run cannot be completed.
    #[error(
        "an earlier run has not published {} yet: {}: {}; solve this problem and run again; \
         keep `{}`, because its unpublished rows can be lost without it",
        quoted(&.0.missing), .0.code, .0.message, .0.journal.display()
    )]
    Unfinished(UnfinishedCommit),

    /// A commit journal that is not trusted would write to a location that no sink of this
    /// workspace may write to.
    #[error("the commit journal `{}` would {step}, but {reason}, so nothing was done; delete it \
         and run again", path.display())]
    Untrusted {
        path: PathBuf,
        /// A phrase that continues the sentence after "would".
        step: String,
        /// Why the journal is not trusted, as a phrase that continues the sentence after "but".
        reason: String,
    },

    /// A run finished, but the run log could not be written.
    #[error("{done}, but {what} cannot be written: {error}; {next}")]
    NotLogged {
        /// What succeeded despite the error, as a main clause.
        done: &'static str,
        /// Such as "the run log".
        what: &'static str,
        /// What the log is missing, or when it will be updated.
        next: &'static str,
        error: Box<StorageError>,
    },

    /// An error occurred after the commit decision. Recovery commits the remaining outputs.
    #[error(
        "the outputs {} are not published yet: {error}; solve this problem and run again: the \
         next run publishes them first",
        quoted(paths)
    )]
    Incomplete {
        paths: Vec<String>,
        error: Box<StorageError>,
    },

    /// Some outputs were not committed, because another writer changed their targets.
    #[error(
        "{reasons}; all other outputs are published; run `runi run {run_args}` to write all of them \
         again"
    )]
    Conflict {
        reasons: String,
        /// The arguments that repeat the run.
        run_args: String,
    },

    #[error("interrupted; nothing was published")]
    Interrupted,

    /// The target of a sink does not accept its rows, or cannot be used in its current state.
    #[error("cannot write to sink `{sink}`: {message}")]
    SinkRejected { sink: String, message: String },

    /// Like [`StorageError::Io`], where a library failed or there is no path.
    #[error("{context}: {message}")]
    System {
        /// The operation that failed, such as "cannot start a thread".
        context: String,
        message: String,
    },

    /// A DataFusion, Arrow, Parquet or Delta error without a dedicated variant, or a bug.
    #[error("{context}: {message}")]
    Other {
        /// The operation that failed, such as "cannot read a spool file".
        context: String,
        message: String,
    },

    /// An error with a code of its own: one that is specific to a connector, or one that a callback
    /// from a higher layer returned.
    #[error("{message}")]
    External {
        code: &'static str,
        category: ErrorCategory,
        message: String,
    },
}

/// Maps a "not found" error to `Ok(None)`.
pub fn if_found<T>(result: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn missing(pattern: &str) -> String {
    if scheme(pattern) == Some(runi_model::ir::KAFKA) {
        return format!("the topic `{pattern}` does not exist");
    }
    if scheme(pattern)
        .is_some_and(|scheme| scheme == POSTGRES || DatabaseSystem::of_scheme(scheme).is_some())
    {
        format!("the table `{pattern}` does not exist")
    } else {
        format!("no file matches `{pattern}`")
    }
}

/// The cause of a [`StorageError::Io`] when a database snapshot cannot see the rows of a table.
#[derive(Debug, thiserror::Error)]
#[error(
    "the table was truncated, rewritten or replaced after the run took its snapshot; run again"
)]
pub struct StaleSnapshot;

impl From<StaleSnapshot> for std::io::Error {
    fn from(error: StaleSnapshot) -> Self {
        Self::other(error)
    }
}

impl StorageError {
    /// Whether the read may succeed in a new snapshot.
    pub fn is_stale_snapshot(&self) -> bool {
        let Self::Io { source, .. } = self else {
            return false;
        };
        source
            .get_ref()
            .is_some_and(|cause| cause.is::<StaleSnapshot>())
    }

    /// Names the scenarios that write a missing input. Any other error stays the same.
    #[must_use]
    pub fn with_writers<'a>(self, slugs: impl IntoIterator<Item = &'a str>) -> Self {
        let writers: std::collections::BTreeSet<&str> = slugs.into_iter().collect();
        match &self {
            Self::NoInput {
                source_name,
                pattern,
                ..
            } if !writers.is_empty() => Self::External {
                code: self.code(),
                category: self.category(),
                message: format!(
                    "source `{source_name}`: {}; first run {}, whose output it reads",
                    missing(pattern),
                    runi_model::text::quoted(&writers)
                ),
            },
            _ => self,
        }
    }

    /// The stable code, which `runi explain` explains.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoConnector { .. } | Self::NoConnection { .. } => {
                names::CONNECTOR_NOT_AVAILABLE.id
            }
            Self::Plugin { error, .. } => error.code(),
            Self::Io { .. } | Self::System { .. } => run::IO_FAILED.id,
            Self::External { code, .. } => code,
            Self::NoInput { .. } => run::NO_INPUT.id,
            Self::BadInput { .. } => run::BAD_INPUT.id,
            Self::BadShape { code, .. } => code,
            Self::NotEncodable { .. } => shapes::NOT_ENCODABLE.id,
            Self::Drift { .. } => run::DRIFTED.id,
            Self::Secret { .. } => run::SECRET_NOT_FOUND.id,
            Self::Busy { .. } | Self::ConcurrentRun { .. } => run::OUTPUT_BUSY.id,
            Self::Interrupted => run::INTERRUPTED.id,
            Self::Other { .. } => run::ENGINE_FAILED.id,
            Self::Unfinished(_) => run::UNFINISHED_COMMIT.id,
            Self::Changed { .. } => run::SOURCE_CHANGED.id,
            Self::Untrusted { .. } => run::UNTRUSTED_JOURNAL.id,
            Self::Incomplete { .. } => run::INCOMPLETE_COMMIT.id,
            Self::Conflict { .. } => run::OUTPUT_CONFLICT.id,
            Self::NotLogged { .. } => run::NOT_LOGGED.id,
            Self::SinkRejected { .. } => run::SINK_REJECTED.id,
        }
    }

    #[must_use]
    pub fn category(&self) -> ErrorCategory {
        match self {
            Self::Io { .. }
            | Self::System { .. }
            | Self::NoConnector { .. }
            | Self::NoConnection { .. }
            | Self::NoInput { .. }
            | Self::Changed { .. }
            | Self::Secret { .. }
            | Self::Busy { .. }
            | Self::ConcurrentRun { .. }
            | Self::Untrusted { .. }
            | Self::NotLogged { .. }
            | Self::Incomplete { .. }
            | Self::Unfinished(_) => ErrorCategory::Environment,
            Self::External { category, .. } => *category,
            Self::Plugin { error, .. } if error.is_environmental() => ErrorCategory::Environment,
            Self::Conflict { .. } => ErrorCategory::Conflict,
            Self::Interrupted => ErrorCategory::Interrupted,
            _ => ErrorCategory::Data,
        }
    }

    /// A [`StorageError::External`] caused by the environment, such as an unreachable server.
    #[must_use]
    pub fn environment(code: &'static str, message: String) -> Self {
        Self::External {
            code,
            category: ErrorCategory::Environment,
            message,
        }
    }

    /// No connector supports this location, or this operation on it.
    #[must_use]
    pub fn no_connector(location: &DataLocation) -> Self {
        Self::NoConnector {
            path: location.path.clone(),
        }
    }

    /// For `map_err`: adds the action and the path to an I/O error.
    pub fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }

    /// For `map_err`: adds the failed operation to the error of a library. The result is
    /// [`StorageError::System`] if that error has a [`system_cause`], so do not convert it to text
    /// first.
    pub fn context<E: Into<BoxedError>>(context: impl Into<String>) -> impl FnOnce(E) -> Self {
        let context = context.into();
        move |error| {
            let error: BoxedError = error.into();
            let message = library_message(&*error);
            match system_cause(&*error) {
                Some(_) => Self::System { context, message },
                None => Self::Other { context, message },
            }
        }
    }

    /// An error that can only be caused by a bug in the engine.
    pub fn bug(context: &str, reason: impl fmt::Display) -> Self {
        Self::Other {
            context: context.to_owned(),
            message: format!("{reason}; this is a bug in Runi, please report it"),
        }
    }

    /// The location of a sink, such as a table, does not accept its rows.
    pub fn sink(name: &str, message: impl Into<String>) -> Self {
        Self::SinkRejected {
            sink: name.to_owned(),
            message: message.into(),
        }
    }
}

/// A path in `.runi` that cannot be used.
impl From<StateError> for StorageError {
    fn from(StateError { path, source }: StateError) -> Self {
        Self::Io {
            action: "use",
            path,
            source,
        }
    }
}

impl From<MissingFeature> for StorageError {
    fn from(error: MissingFeature) -> Self {
        Self::environment(error.code(), error.to_string())
    }
}

impl From<PluginError> for StorageError {
    fn from(error: PluginError) -> Self {
        Self::Plugin {
            reading: None,
            error: Box::new(error),
        }
    }
}

/// The help text for transient errors.
pub const RETRY_HINT: &str = "run again later, or let `@retry(times=3, backoff=1m)` do so";

/// A commit that cannot be completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedCommit {
    /// The commit journal.
    pub journal: PathBuf,
    /// All outputs of the run.
    pub outputs: Vec<String>,
    /// The outputs that are not committed yet.
    pub missing: Vec<String>,
    /// The code of the error that prevents the commit.
    pub code: &'static str,
    pub message: String,
}
