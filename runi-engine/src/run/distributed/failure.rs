//! Carries the error of a task to the driver, with its code.

use super::task::TaskReceipt;
use crate::error::EngineError;
use crate::run::redact;
use datafusion::common::DataFusionError;
use runi_ballista::TaskFailure;
use runi_io::redaction::SourcePrivacy;
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics;
use runi_model::diagnostics::run::{ENGINE_FAILED, IO_FAILED, STORAGE_NOT_SHARED};
use runi_sql::QuerySession;
use serde::{Deserialize, Serialize};

/// An [`EngineError`] that can pass through DataFusion's operators, and between processes.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
#[error("{message}")]
pub(in crate::run) struct FailureReport {
    code: String,
    category: ErrorCategory,
    message: String,
    /// `None` if the error has not come from a pass over the rows of a tree.
    pub(super) partial_work: Option<PartialWork>,
}

/// How the driver gets the counts and the quarantined rows of a task that has failed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum PartialWork {
    /// The input of the task with this number can be read again.
    Repeatable { task: usize },
    /// The rows came from a `select`, so the task reports what it has done so far.
    Reported(Box<TaskReceipt>),
}

impl FailureReport {
    /// Redacts `error`, which is not possible once it is only text.
    pub(super) fn new(error: EngineError, privacy: &SourcePrivacy) -> Self {
        Self::of_redacted(&redact::error(error, privacy))
    }

    pub(in crate::run) fn of_redacted(error: &EngineError) -> Self {
        Self {
            code: error.code().to_owned(),
            category: error.category(),
            message: error.to_string(),
            partial_work: None,
        }
    }

    /// Whether another attempt may succeed. An outage looks like storage that is not shared, and an
    /// interrupted task belongs to an executor that is shutting down.
    pub(super) fn is_transient(&self) -> bool {
        self.code == IO_FAILED.id
            || self.code == STORAGE_NOT_SHARED.id
            || self.category == ErrorCategory::Interrupted
    }

    /// The report that has caused `error`, if any.
    pub(super) fn find(error: &DataFusionError) -> Option<&Self> {
        match error.find_root() {
            DataFusionError::External(cause) => cause.downcast_ref(),
            _ => None,
        }
    }

    /// The inverse of the conversion to a [`TaskFailure`].
    pub(super) fn decode(details: &[u8]) -> Result<Self, EngineError> {
        serde_json::from_slice(details)
            .map_err(|_| EngineError::bug("cannot complete the run", "a task failed unexpectedly"))
    }
}

impl From<FailureReport> for DataFusionError {
    fn from(report: FailureReport) -> Self {
        Self::External(Box::new(report))
    }
}

impl From<FailureReport> for TaskFailure {
    fn from(report: FailureReport) -> Self {
        Self {
            is_transient: report.is_transient(),
            details: serde_json::to_vec(&report).unwrap_or_default(),
        }
    }
}

impl From<FailureReport> for EngineError {
    fn from(report: FailureReport) -> Self {
        if report.category == ErrorCategory::Interrupted {
            return Self::Interrupted;
        }

        Self::Storage(StorageError::External {
            code: diagnostics::find(&report.code).map_or(ENGINE_FAILED.id, |code| code.id),
            category: report.category,
            message: report.message,
        })
    }
}

/// Converts an error of the operators of the `select` with this name.
pub(in crate::run) fn query_failure(stage: &str, error: &DataFusionError) -> EngineError {
    match FailureReport::find(error) {
        Some(report) => report.clone().into(),
        None => QuerySession::failure(stage, error).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_to_open_shared_storage_is_retried() {
        let is_retried =
            |error: EngineError| TaskFailure::from(FailureReport::of_redacted(&error)).is_transient;

        assert!(is_retried(EngineError::NotShared {
            what: "the staging area".to_owned(),
            reason: "input/output error".to_owned(),
        }));
        assert!(!is_retried(EngineError::bug("cannot plan", "it is a test")));
    }
}
