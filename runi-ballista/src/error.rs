//! The errors of drivers and executors.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a job, a driver or an executor failed.
#[derive(Debug, thiserror::Error)]
pub enum DistributedError {
    /// The [`TaskFailure::details`](crate::TaskFailure::details) of a task that retries have not
    /// helped.
    #[error("a task failed")]
    Task(Vec<u8>),

    #[error("only {joined} of {expected} executors joined within {} s", waited.as_secs())]
    TooFewExecutors {
        joined: usize,
        expected: usize,
        waited: Duration,
    },

    /// `reason` is why the last one was lost.
    #[error(
        "all executors were lost, the last one because {reason}, and none joined within {} s",
        waited.as_secs()
    )]
    ExecutorsLost { waited: Duration, reason: String },

    /// See [`Driver::stop_waiting`](crate::Driver::stop_waiting).
    #[error("too few executors are left: {0}")]
    NoReplacement(String),

    /// A job failed for a reason outside of its tasks, such as a stall.
    #[error("a job failed {attempts} times, most recently because {reason}")]
    JobFailed { attempts: usize, reason: String },

    #[error("cannot join the driver at `{address}`: {reason}")]
    Join { address: String, reason: JoinError },

    #[error("lost the connection to the driver: {0}")]
    DriverLost(String),

    #[error("this executor has left the run, because {0}")]
    Unhealthy(ExecutorFault),

    #[error("the join token is too easy to guess: it needs at least {0} random hexadecimal digits")]
    WeakToken(usize),

    #[error("interrupted")]
    Interrupted,

    #[error("cannot {action}: {source}")]
    Io {
        action: &'static str,
        source: io::Error,
    },

    /// An error of a library that only a bug can cause.
    #[error("cannot {action}: {reason}")]
    Internal {
        action: &'static str,
        reason: String,
    },
}

/// Why an executor cannot join its driver.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{}", root_cause(.0))]
    Unreachable(tonic::transport::Error),

    #[error("it has another join token")]
    OtherToken,

    #[error("it runs {driver}, but this executor runs {executor}")]
    OtherBuild { driver: String, executor: String },

    /// The driver's explanation of why this executor cannot work for it.
    #[error("it has rejected this executor, because {0}")]
    Rejected(String),

    /// The call has failed for another reason.
    #[error("{}", .0.message())]
    Failed(Box<tonic::Status>),

    #[error("it has closed the connection")]
    Closed,
}

/// Why an executor cannot run any task, although other executors may.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorFault {
    #[error("it cannot write to its work directory `{}`: {source}", path.display())]
    WorkDirectory { path: PathBuf, source: io::Error },

    #[error("it cannot start a thread: {0}")]
    Thread(io::Error),

    #[error("the threads for its tasks are not running")]
    NoWorkers,
}

impl DistributedError {
    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, source }
    }

    pub(crate) fn internal<E: ToString>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |error| Self::Internal {
            action,
            reason: error.to_string(),
        }
    }
}

/// The innermost cause of a transport error. The outer ones only say "transport error".
pub(crate) fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}
