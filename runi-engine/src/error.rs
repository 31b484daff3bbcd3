//! The errors of a run, with stable codes.

use crate::mask::Unreadable;
use crate::sink::Unfinished;
use runi_model::ir::{POSTGRES, System, scheme};
use runi_model::text::quoted;
use runi_plugin::PluginError;
use runi_state::StateError;
use std::fmt;
use std::path::PathBuf;

/// Who has to act. It determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// The data or the workspace is wrong: exit code 1.
    Data,
    /// Something outside of the workspace is wrong, such as a missing file, a full disk or another run: exit code 4.
    Environment,
    /// Somebody else has changed an output while the run published it: exit code 5.
    Rival,
    /// A signal stopped the run: exit code 130.
    Interrupted,
}

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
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
        "the environment does not define the connection `{connection}`, or defines it for another database; correct \
         `[env.NAME.connections]` in `Runi.toml`, or choose the environment with `--env`"
    )]
    NoConnection { connection: String },
    /// Brokers or their schema registry cannot be used.
    #[error("{message}")]
    Kafka { code: &'static str, message: String },
    #[error(
        "`{path}` needs the program `duckdb`, which is not in `PATH`; install it with `pip install duckdb-cli`, and run outside of a cluster"
    )]
    NoDuckDb { path: String },
    /// `reading` has the name of a source, and its file or address.
    #[error("{}{error}", reading.as_ref().map(|(source, file)| format!("source `{source}`: cannot read `{file}`: ")).unwrap_or_default())]
    Plugin {
        reading: Option<(String, String)>,
        error: Box<PluginError>,
    },
    /// A server does not send the changes of a table.
    #[error("{message}")]
    Follow { code: &'static str, message: String },
    /// A file cannot be read in the format of its source.
    #[error("source `{source_name}`: `{file}` {message}")]
    BadInput {
        source_name: String,
        file: String,
        /// A phrase that continues the sentence after the file name.
        message: String,
    },
    /// As [`EngineError::BadInput`], for a workbook or a JSON document. Their problems have codes of their own.
    #[error("source `{source_name}`: `{file}` {message}")]
    BadShape {
        code: &'static str,
        source_name: String,
        file: String,
        message: String,
    },
    #[error(
        "sink `{sink}`: column `{column}` has a character that its encoding does not have; write `encoding=\"utf-8-sig\"`, or replace it"
    )]
    NotEncodable { sink: String, column: String },
    /// A file was modified during the run, so its rows may come from different versions of it.
    #[error(
        "source `{source_name}`: `{file}` was changed while it was read, so nothing was published; run again when the file is complete"
    )]
    Changed { source_name: String, file: String },
    /// The columns of a source differ from its contract in a way that `@drift` does not allow.
    #[error(
        "source `{source_name}`: the columns do not match contract `{contract}`: {details}; correct the file or the contract"
    )]
    Drift {
        source_name: String,
        contract: String,
        details: String,
    },
    /// A row violated a rule with the policy `fail`.
    #[error("stage `{stage}`: {message}")]
    RuleFailed { stage: String, message: String },
    /// A `select` failed on the data.
    #[error("step `{stage}` failed: {message}")]
    Query { stage: String, message: String },
    #[error(
        "step `{stage}` needs more memory than this run may use: {details}; increase `--memory`, or reduce the number of parallel workers \
         with `--workers`"
    )]
    OutOfMemory {
        stage: String,
        /// The operator that needs the memory, and how much is left.
        details: String,
    },
    #[error(
        "the slice of step `{stage}` has ended before the run, so nothing was published; `runi runs why` names the cause"
    )]
    SliceLost {
        stage: String,
        source: std::io::Error,
    },
    /// A bug in the engine, never a problem of the data.
    #[error(
        "stage `{stage}`: the row counts do not add up: {message}; nothing was published; this is a bug in Runi, please report it"
    )]
    RowsLost { stage: String, message: String },
    /// An encrypted value that cannot be decrypted.
    #[error("`{file}`, record {record}: the value of `{field}` {why}")]
    Unreadable {
        file: String,
        /// Counted from 1.
        record: u64,
        field: String,
        why: Unreadable,
    },
    #[error("secret `{reference}`: {message}")]
    Secret {
        /// `secret://…`.
        reference: String,
        message: String,
    },
    #[error("`{}` is being written by another run, or by another sink of this one through a link; wait until it ends, or write to another path", path.display())]
    Busy { path: PathBuf },
    /// The publish of an earlier run cannot be completed.
    #[error(
        "an earlier run has not published {} yet: {}: {}; solve this problem and run again, or delete `{}` to keep the outputs as they are now",
        quoted(&.0.missing), .0.code, .0.message, .0.journal.display()
    )]
    Unfinished(Unfinished),
    /// A publish journal that is not trusted would write to a place that no sink of this workspace may write to.
    #[error("the publish journal `{}` would {step}, but {reason}, so nothing was done; delete it and run again", path.display())]
    Untrusted {
        path: PathBuf,
        /// A phrase that continues the sentence after "would".
        step: String,
        /// Why the journal is not trusted, as a phrase that continues the sentence after "but".
        reason: String,
    },
    /// A run has ended, but the run log could not be written.
    #[error("{done}, but {what} cannot be written: {error}; {next}")]
    NotLogged {
        /// What has been done in spite of the error, as a main clause.
        done: &'static str,
        /// Such as "the run log".
        what: &'static str,
        /// What the log lacks, or when it gets it.
        next: &'static str,
        error: Box<EngineError>,
    },
    /// The run has decided to publish, but an error came after that.
    #[error(
        "the outputs {} are not published yet: {error}; solve this problem and run again: the next run publishes them first",
        quoted(paths)
    )]
    Incomplete {
        paths: Vec<String>,
        error: Box<EngineError>,
    },
    /// Somebody else has changed the targets of outputs.
    #[error(
        "{reasons}; all other outputs are published; run `runi run {again}` to write all of them again"
    )]
    Refused {
        reasons: String,
        /// The arguments that repeat the run.
        again: String,
    },
    #[error(
        "the scenarios {} read each other's output in a cycle; change one of them to read other data",
        quoted(.0)
    )]
    Cycle(Vec<String>),
    #[error(
        "source `{source_name}`: {what}; put the records back, or go on without them: `runi run {slug} --accept-gaps`"
    )]
    RecordsGone {
        slug: String,
        source_name: String,
        /// A main clause.
        what: String,
    },
    #[error(
        "the state of the stream cannot be kept, because {why}; delete its outputs to start anew, or go on although rows may be missing or \
         repeated: `runi run {slug} --accept-gaps`"
    )]
    StateNotKept { slug: String, why: String },
    #[error(
        "source `{source_name}` holds more than {limit} rows for open windows; increase `--memory`, or use a shorter window, watermark \
         or lateness"
    )]
    TooManyHeld { source_name: String, limit: usize },
    #[error(
        "source `{source_name}` needs more than {} MiB of temporary files for the rows of open windows; increase `--memory`, or use a \
         shorter window, watermark or lateness",
        .limit >> 20
    )]
    HeldFilesFull { source_name: String, limit: u64 },
    #[error("interrupted; nothing was published")]
    Interrupted,
    #[error("the run took longer than `@timeout({after})`; nothing was published")]
    TimedOut { after: runi_model::scalar::Duration },
    /// An error of DataFusion, Arrow, Parquet or Delta that has no variant of its own, or a bug.
    #[error("{context}: {message}")]
    Engine {
        /// The operation that failed, such as "cannot read a spool file".
        context: String,
        message: String,
    },
}

/// `None` instead of the error for a file or an object that does not exist.
pub(crate) fn if_found<T>(result: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn missing(pattern: &str) -> String {
    if scheme(pattern) == Some(runi_model::ir::KAFKA) {
        return format!("the topic `{pattern}` does not exist");
    }
    if scheme(pattern).is_some_and(|scheme| scheme == POSTGRES || System::parse(scheme).is_some()) {
        format!("the table `{pattern}` does not exist")
    } else {
        format!("no file matches `{pattern}`")
    }
}

/// The cause of an [`EngineError::Io`] when a database snapshot cannot see the rows of a table.
#[derive(Debug, thiserror::Error)]
#[error(
    "the table was truncated, rewritten or replaced after the run took its snapshot; run again"
)]
pub(crate) struct StaleSnapshot;

impl From<StaleSnapshot> for std::io::Error {
    fn from(error: StaleSnapshot) -> Self {
        Self::other(error)
    }
}

impl EngineError {
    /// Whether the read may succeed in a new snapshot.
    pub(crate) fn is_stale_snapshot(&self) -> bool {
        let Self::Io { source, .. } = self else {
            return false;
        };
        source
            .get_ref()
            .is_some_and(|cause| cause.is::<StaleSnapshot>())
    }

    /// The stable code, which `runi explain` explains.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoConnector { .. } | Self::NoConnection { .. } => "E0111",
            Self::Kafka { code, .. } => code,
            Self::NoDuckDb { .. } => "E2001",
            Self::Plugin { error, .. } => error.code(),
            Self::Io { .. } => "E0801",
            Self::Follow { code, .. } => code,
            Self::NoInput { .. } => "E0802",
            Self::BadInput { .. } => "E0803",
            Self::BadShape { code, .. } => code,
            Self::NotEncodable { .. } => "E2105",
            Self::Drift { .. } => "E0804",
            Self::RuleFailed { .. } => "E0805",
            Self::Query { .. } => "E0806",
            Self::RowsLost { .. } => "E0807",
            Self::Secret { .. } => "E0808",
            Self::Busy { .. } => "E0809",
            Self::Interrupted => "E0810",
            Self::TimedOut { .. } => "E0819",
            Self::OutOfMemory { .. } => "E0820",
            Self::SliceLost { .. } => "E0821",
            Self::Engine { .. } => "E0811",
            Self::Unfinished(_) => "E0812",
            Self::Changed { .. } => "E0813",
            Self::Untrusted { .. } => "E0814",
            Self::Incomplete { .. } => "E0815",
            Self::Refused { .. } => "E0816",
            Self::NotLogged { .. } => "E0817",
            Self::Unreadable { .. } => "E0818",
            Self::RecordsGone { .. } => "E1801",
            Self::StateNotKept { .. } => "E1802",
            Self::TooManyHeld { .. } => "E1803",
            Self::HeldFilesFull { .. } => "E1804",
            // The compiler reports the same problem when it checks a whole workspace.
            Self::Cycle(_) => "E0613",
        }
    }

    #[must_use]
    pub fn blame(&self) -> Blame {
        match self {
            Self::Io { .. }
            | Self::NoConnector { .. }
            | Self::NoConnection { .. }
            | Self::Kafka { .. }
            | Self::NoDuckDb { .. }
            | Self::NoInput { .. }
            | Self::Changed { .. }
            | Self::Secret { .. }
            | Self::Busy { .. }
            | Self::Untrusted { .. }
            | Self::NotLogged { .. }
            | Self::Incomplete { .. }
            | Self::TimedOut { .. }
            | Self::OutOfMemory { .. }
            | Self::SliceLost { .. }
            | Self::Unfinished(_) => Blame::Environment,
            // Waiting does not bring a slot back.
            Self::Follow { code, .. }
                if *code != runi_model::diagnostics::changes::SLOT_LOST.id =>
            {
                Blame::Environment
            }
            Self::Plugin { error, .. } if error.is_environmental() => Blame::Environment,
            Self::Refused { .. } => Blame::Rival,
            Self::Interrupted => Blame::Interrupted,
            // Libraries put an error of the system into their own, as in "too many open files (os error 24)".
            Self::Engine { message, .. }
            | Self::BadInput { message, .. }
            | Self::Query { message, .. }
                if message.contains("(os error ") =>
            {
                Blame::Environment
            }
            _ => Blame::Data,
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

    /// For `map_err`: adds the failed operation to the error of a library.
    pub fn engine<E: std::fmt::Display>(context: impl Into<String>) -> impl FnOnce(E) -> Self {
        let context = context.into();
        move |error| Self::Engine {
            context,
            message: error.to_string(),
        }
    }

    /// An error that can only be caused by a bug in the engine.
    pub(crate) fn bug(context: &str, reason: impl fmt::Display) -> Self {
        Self::Engine {
            context: context.to_owned(),
            message: format!("{reason}; this is a bug in Runi, please report it"),
        }
    }

    /// The place of a sink, such as a table, does not accept its rows.
    pub fn sink(name: &str, message: impl Into<String>) -> Self {
        Self::Engine {
            context: format!("cannot write to sink `{name}`"),
            message: message.into(),
        }
    }
}

/// A path in `.runi` that cannot be used.
impl From<StateError> for EngineError {
    fn from(StateError { path, source }: StateError) -> Self {
        Self::Io {
            action: "use",
            path,
            source,
        }
    }
}

impl From<PluginError> for EngineError {
    fn from(error: PluginError) -> Self {
        Self::Plugin {
            reading: None,
            error: Box::new(error),
        }
    }
}
