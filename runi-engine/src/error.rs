//! The errors of a run, with stable codes.

use crate::mask::DecryptError;
use crate::run::Redelivery;
use runi_ballista::{DistributedError, JoinError};
use runi_io::sealed::SpillError;
use runi_io::{BoxedError, ErrorCategory, StorageError};
use runi_model::diagnostics::{run, streams, workspace};
use runi_model::text::quoted;
use runi_plugin::PluginError;
use runi_sql::QueryError;
use runi_state::StateError;
use std::fmt;
use std::path::PathBuf;

/// Why a run failed.
///
/// Interrupts, plugin failures and unclassified errors occur in every layer. The conversions from
/// lower layers normalize them, so that callers match one variant for each.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error(transparent)]
    Storage(StorageError),

    #[error(transparent)]
    Sql(QueryError),

    /// A row violated a rule with the policy `fail`.
    #[error("stage `{stage}`: {message}")]
    RuleFailed { stage: String, message: String },

    /// The scenario's own query produced several rows for a key of a sink.
    #[error(
        "stage `{stage}`: the key ({key}) has duplicates for {count} of its values, probably \
         because of {cause}; nothing was published. Correct the step or the key, or let the \
         contract choose a row: `@key({key}, duplicates=keep_last)`"
    )]
    DuplicateKeys {
        stage: String,
        /// The columns, separated by commas.
        key: String,
        count: usize,
        /// What may have produced them, as a noun phrase.
        cause: String,
    },

    /// A key repeats in a run over several new files, and no version of it can be chosen.
    #[error(
        "stage `{stage}`: the key ({key}) repeats for {count} of its values in a run over several \
         files, whose rows separate runs may have accepted; nothing was published. Let the \
         contract choose a row with `@key({key}, duplicates=keep_last)`, or reject all of them \
         with `@key({key}, on_fail=quarantine)`"
    )]
    KeyInSeveralFiles {
        stage: String,
        /// The columns, separated by commas.
        key: String,
        count: usize,
    },

    #[error(
        "the slice of step `{stage}` exited before the run finished, so nothing was published; \
         `runi runs why` names the cause"
    )]
    SliceLost {
        stage: String,
        source: std::io::Error,
    },

    #[error("{}; {}", .0, distribution_hint(.0))]
    Distributed(DistributedError),

    /// An executor cannot open something that the driver could.
    #[error(
        "an executor cannot open {what} as the driver sees it ({reason}); give all executors \
         the same paths and credentials as the driver, or use an object store"
    )]
    NotShared { what: String, reason: String },

    /// Row accounting failed. This is always an engine bug, never a data problem.
    #[error(
        "stage `{stage}`: the row counts do not add up: {message}; nothing was published; this \
         is a bug in Runi, please report it"
    )]
    RowsLost { stage: String, message: String },

    /// An encrypted value that cannot be decrypted.
    #[error("`{file}`, record {record}: the value of `{field}` {why}")]
    Unreadable {
        file: String,
        /// Counted from 1.
        record: u64,
        field: String,
        why: DecryptError,
    },

    #[error(
        "the scenarios {} read each other's output in a cycle; change one of them to read other \
         data",
        quoted(.0)
    )]
    Cycle(Vec<String>),

    #[error(
        "source `{source_name}`: {what}; restore the records, or continue without them: \
         `runi run {slug} --accept-gaps`"
    )]
    RecordsGone {
        slug: String,
        source_name: String,
        /// Describes the missing records, as a complete clause.
        what: String,
    },

    #[error(
        "the state of the stream cannot be kept, because {why}; reload its outputs with \
         `runi run {slug} --full-refresh`, or continue even though rows may be missing or repeated: \
         `runi run {slug} --accept-gaps`"
    )]
    StateNotKept { slug: String, why: String },

    #[error(
        "source `{source_name}` {why}, so its checkpoint could skip or repeat rows; keep the \
         loaded rows and continue, even though some may be missing, with `runi run {slug} \
         --accept-gaps`, or delete them and reload everything with `runi run {slug} --full-refresh`"
    )]
    SourceReplaced {
        slug: String,
        source_name: String,
        /// A phrase that continues "the source …".
        why: &'static str,
    },

    #[error(
        "source `{source_name}`: {what}. Reload everything with `runi run {slug} --full-refresh`, \
         or continue even though rows may be missing or repeated: `runi run {slug} --accept-gaps`"
    )]
    RowsAmbiguous {
        slug: String,
        source_name: String,
        /// Describes the rows, as a complete clause.
        what: String,
    },

    #[error(
        "source `{source_name}`: {what}, so nothing was read. Give the field this label, or \
         {remedy}"
    )]
    StoredLabelLost {
        source_name: String,
        /// Describes the column and the field, as a complete clause.
        what: String,
        /// How the writer can take the label off the rows, as an imperative.
        remedy: String,
    },

    #[error("cannot mask the rows of `{path}`: {why}")]
    NotMaskable {
        path: String,
        /// A complete clause, followed by the next step.
        why: String,
    },

    /// Ends an attempt of a scenario that appends nothing. The run then starts again.
    #[error("source `{source_name}`: its checkpoint cannot tell which rows are new")]
    RowsUnrecognized {
        source_name: String,
        redelivery: Redelivery,
    },

    /// Ends an attempt that has skipped rules. The run then starts again.
    #[error("source `{source_name}`: its validation record does not cover its files")]
    ValidationVoid { source_name: String },

    #[error(
        "source `{source_name}` holds more than {limit} rows for open windows; increase \
         `--memory`, or use a shorter window, watermark or lateness"
    )]
    TooManyHeld { source_name: String, limit: usize },

    #[error(
        "source `{source_name}` needs more than {} MiB of temporary files for the rows of open \
         windows; increase `--memory`, or use a shorter window, watermark or lateness",
        .limit >> 20
    )]
    HeldFilesFull { source_name: String, limit: u64 },

    #[error("the run took longer than `@timeout({after})`; nothing was published")]
    TimedOut { after: runi_model::scalar::Duration },

    #[error("interrupted; nothing was published")]
    Interrupted,

    /// A DataFusion, Arrow, Parquet or Delta error without a more specific variant, or a bug.
    #[error("{context}: {message}")]
    Other {
        /// The operation that failed, such as "cannot read a spool file".
        context: String,
        message: String,
    },
}

impl EngineError {
    /// The stable code, which `runi explain` describes.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Storage(error) => error.code(),
            Self::Sql(error) => error.code(),
            Self::RuleFailed { .. } => run::RULE_FAILED.id,
            Self::DuplicateKeys { .. } | Self::KeyInSeveralFiles { .. } => run::DUPLICATE_KEYS.id,
            Self::SliceLost { .. } => run::SLICE_LOST.id,
            Self::Distributed(DistributedError::JobFailed { .. }) => run::DISTRIBUTED_JOB_FAILED.id,
            Self::Distributed(_) => run::EXECUTORS_UNAVAILABLE.id,
            Self::NotShared { .. } => run::STORAGE_NOT_SHARED.id,
            Self::RowsLost { .. } => run::ROWS_LOST.id,
            Self::Unreadable { .. } => run::NOT_DECRYPTED.id,
            Self::Cycle(_) => workspace::SCENARIO_CYCLE.id,
            Self::RecordsGone { .. } => streams::RECORDS_GONE.id,
            Self::StateNotKept { .. } => streams::CHECKPOINT_MISMATCH.id,
            Self::SourceReplaced { .. } => run::SOURCE_REPLACED.id,
            Self::RowsAmbiguous { .. } | Self::RowsUnrecognized { .. } => run::ROWS_AMBIGUOUS.id,
            Self::StoredLabelLost { .. } => run::STORED_LABEL_LOST.id,
            Self::NotMaskable { .. } => run::NOT_MASKABLE.id,
            Self::TooManyHeld { .. } => streams::TOO_MANY_HELD.id,
            Self::HeldFilesFull { .. } => streams::HELD_FILES_FULL.id,
            Self::TimedOut { .. } => run::TIMED_OUT.id,
            Self::Interrupted => run::INTERRUPTED.id,
            Self::ValidationVoid { .. } | Self::Other { .. } => run::ENGINE_FAILED.id,
        }
    }

    /// Who has to act, which determines the exit code.
    #[must_use]
    pub fn category(&self) -> ErrorCategory {
        match self {
            Self::Storage(error) => error.category(),
            Self::Sql(error) => error.category(),
            Self::TimedOut { .. }
            | Self::SliceLost { .. }
            | Self::Distributed(_)
            | Self::NotShared { .. } => ErrorCategory::Environment,
            Self::Interrupted => ErrorCategory::Interrupted,
            _ => ErrorCategory::Data,
        }
    }

    /// Whether a retry would fail in the same way, because the data, the workspace or the binary
    /// has to change first.
    pub(crate) fn is_permanent(&self) -> bool {
        self.category() == ErrorCategory::Data || self.code() == run::MISSING_FEATURE.id
    }

    /// Like [`StorageError::io`].
    pub fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let convert = StorageError::io(action, path);
        move |source| convert(source).into()
    }

    /// Like [`StorageError::context`].
    pub fn context<E: Into<BoxedError>>(context: impl Into<String>) -> impl FnOnce(E) -> Self {
        let convert = StorageError::context(context);
        move |error| convert(error).into()
    }

    pub(crate) fn bug(context: &str, reason: impl fmt::Display) -> Self {
        StorageError::bug(context, reason).into()
    }

    pub(crate) fn sink(name: &str, message: impl Into<String>) -> Self {
        StorageError::sink(name, message).into()
    }
}

impl From<StorageError> for EngineError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Interrupted => Self::Interrupted,
            StorageError::Other { context, message } => Self::Other { context, message },
            error => Self::Storage(error),
        }
    }
}

impl From<QueryError> for EngineError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Plugin(error) => (*error).into(),
            QueryError::System { context, message } => {
                Self::Storage(StorageError::System { context, message })
            }
            QueryError::Other { context, message } => Self::Other { context, message },
            error => Self::Sql(error),
        }
    }
}

impl From<DistributedError> for EngineError {
    fn from(error: DistributedError) -> Self {
        match error {
            DistributedError::Interrupted => Self::Interrupted,
            DistributedError::Internal { action, reason } => {
                Self::bug(&format!("cannot {action}"), reason)
            }
            error => Self::Distributed(error),
        }
    }
}

fn distribution_hint(error: &DistributedError) -> &'static str {
    match error {
        DistributedError::TooFewExecutors { .. } | DistributedError::ExecutorsLost { .. } => {
            "nothing was published; check the logs of the executors, and that they can reach the driver"
        }
        DistributedError::JobFailed { .. } | DistributedError::Task(_) => {
            "nothing was published; check that the executors have enough memory and disk space, and \
             can reach each other"
        }
        DistributedError::NoReplacement(_) => {
            "nothing was published; if the executors ran out of memory, lower `--memory`"
        }
        DistributedError::Join { reason, .. } => match reason {
            JoinError::OtherToken => "give the driver and its executors the same token",
            JoinError::OtherBuild { .. } => "use the same binary for both",
            JoinError::Rejected(_) => "start it again once that is fixed",
            _ => "check the address, and that the driver is running",
        },
        DistributedError::DriverLost(_) => "start the executor again if the run continues",
        DistributedError::Unhealthy(_) => {
            "check its `--work-dir` and the resource limits of this machine, and start it again"
        }
        DistributedError::WeakToken(_) => "create one with `openssl rand -hex 32`",
        _ => "check the resource limits of this machine",
    }
}

impl From<StateError> for EngineError {
    fn from(error: StateError) -> Self {
        Self::Storage(error.into())
    }
}

impl From<SpillError> for EngineError {
    fn from(error: SpillError) -> Self {
        Self::Storage(error.into())
    }
}

impl From<PluginError> for EngineError {
    fn from(error: PluginError) -> Self {
        Self::Storage(error.into())
    }
}

/// For the storage traits and callbacks that the engine implements.
impl From<EngineError> for StorageError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Storage(error) => error,
            EngineError::Interrupted => Self::Interrupted,
            EngineError::Other { context, message } => Self::Other { context, message },
            error => Self::External {
                code: error.code(),
                category: error.category(),
                message: error.to_string(),
            },
        }
    }
}
