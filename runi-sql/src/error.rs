//! Errors that occur while SQL is planned or executed.

use crate::FailureSite;
use runi_io::{BoxedError, ErrorCategory, StorageError, system_cause};
use runi_model::diagnostics::run::{ENGINE_FAILED, IO_FAILED, OUT_OF_MEMORY, QUERY_FAILED};
use runi_plugin::PluginError;

/// A failure to plan or run SQL. Messages never quote the values of rows.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// A `select` failed on the data.
    #[error(
        "step `{stage}` failed: {message}{}",
        site.as_ref().map(ToString::to_string).unwrap_or_default()
    )]
    Query {
        stage: String,
        message: String,
        /// `None` if no single call, cast or operator has failed.
        site: Option<Box<FailureSite>>,
    },

    #[error(
        "step `{stage}` needs more memory than this run may use: {details}; increase `--memory`, \
         or reduce `--jobs` or `--workers`{}",
        aggregate_hint(.details)
    )]
    OutOfMemory {
        stage: String,
        /// The operator that needs the memory, and how much is left.
        details: String,
    },

    #[error(transparent)]
    Plugin(Box<PluginError>),

    /// The operating system or a service failed, for example because a disk has no space to spill.
    #[error("{context}: {message}")]
    System { context: String, message: String },

    /// A DataFusion or Arrow error without a more specific variant, or a bug.
    #[error("{context}: {message}")]
    Other {
        /// The operation that failed, such as "cannot evaluate an assertion".
        context: String,
        message: String,
    },
}

impl QueryError {
    /// The stable code, which `runi explain` describes.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Query { .. } => QUERY_FAILED.id,
            Self::OutOfMemory { .. } => OUT_OF_MEMORY.id,
            Self::System { .. } => IO_FAILED.id,
            Self::Other { .. } => ENGINE_FAILED.id,
            Self::Plugin(error) => error.code(),
        }
    }

    /// Who has to act, which determines the exit code.
    #[must_use]
    pub fn category(&self) -> ErrorCategory {
        match self {
            Self::OutOfMemory { .. } | Self::System { .. } => ErrorCategory::Environment,
            Self::Plugin(error) if error.is_environmental() => ErrorCategory::Environment,
            Self::Plugin(_) | Self::Query { .. } | Self::Other { .. } => ErrorCategory::Data,
        }
    }

    /// Like [`StorageError::context`].
    pub fn context<E: Into<BoxedError>>(context: impl Into<String>) -> impl FnOnce(E) -> Self {
        let context = context.into();
        move |error| {
            let error: BoxedError = error.into();
            let message = error.to_string();
            match system_cause(&*error) {
                Some(_) => Self::System { context, message },
                None => Self::Other { context, message },
            }
        }
    }
}

/// What else helps if an aggregate lacks memory. The pool's message starts with the operator's name.
fn aggregate_hint(details: &str) -> &'static str {
    if details.to_ascii_lowercase().contains("aggregate") {
        ". `median`, `percentile_cont`, `array_agg`, `string_agg` and distinct aggregates in windows \
         keep all values of a group in memory; use smaller groups, `approx_median`, \
         `approx_percentile_cont` or `approx_distinct`"
    } else {
        ""
    }
}

impl From<PluginError> for QueryError {
    fn from(error: PluginError) -> Self {
        Self::Plugin(Box::new(error))
    }
}

impl From<QueryError> for StorageError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Other { context, message } => Self::Other { context, message },
            QueryError::System { context, message } => Self::System { context, message },
            QueryError::Plugin(error) => (*error).into(),
            error => Self::External {
                code: error.code(),
                category: error.category(),
                message: error.to_string(),
            },
        }
    }
}
