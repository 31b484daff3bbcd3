//! Why a shuffle cannot be read. None of the messages has row values.

use crate::control;
use ballista_core::error::BallistaError;
use ballista_core::serde::scheduler::PartitionLocation;
use datafusion::common::DataFusionError;
use std::io;
use std::sync::Arc;

/// Why an input cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ShuffleError {
    #[error("a shuffle file of `{}` cannot be read: {reason}", file.executor_meta.id)]
    Unreadable {
        file: Box<PartitionLocation>,
        reason: FileError,
    },

    #[error("the scheduler has lost track of a shuffle file")]
    Missing,

    #[error("a retried task returned different rows than its first attempt")]
    Inconsistent,
}

/// Why one file cannot be read. The messages of Ballista are left out, because they are `Debug`
/// output.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum FileError {
    #[error("`{}` cannot be reached ({})", .0.address, .0.cause)]
    Unreachable(control::Unreachable),

    #[error("{0}")]
    Io(Arc<io::Error>),

    #[error("its executor cannot open it")]
    Unavailable,

    #[error("it is incomplete, or its transfer was interrupted")]
    Incomplete,

    #[error("it was modified")]
    Modified,
}

impl ShuffleError {
    /// The executor whose port is at fault, if any.
    pub(crate) fn unreachable(&self) -> Option<&control::Unreachable> {
        match self {
            Self::Unreadable {
                reason: FileError::Unreachable(peer),
                ..
            } => Some(peer),
            _ => None,
        }
    }
}

impl From<ShuffleError> for DataFusionError {
    /// Ballista repeats the producer of an unreadable file. After other errors, it fails the job.
    fn from(error: ShuffleError) -> Self {
        let message = error.to_string();
        let ShuffleError::Unreadable { file, .. } = error else {
            return Self::Execution(message);
        };

        let (executor, id) = (file.executor_meta.id, file.partition_id);
        BallistaError::FetchFailed(executor, id.stage_id, id.partition_id, message)
            .into_datafusion()
    }
}
