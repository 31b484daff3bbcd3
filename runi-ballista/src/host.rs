//! What an executor needs from the engine that embeds it.
//!
//! A *run* is a sequence of *jobs*, each of which executes one plan. The driver describes both in
//! documents, whose format is up to the engine. All methods may block.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use datafusion::common::DataFusionError;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::ExecutionPlan;
use runi_io::sealed::RunKey;
use std::io;
use std::sync::Arc;

/// Prepares the runs of a driver on an executor.
pub trait RunHost: Send + Sync + 'static {
    /// Called with the document of [`Driver::start_run`](crate::Driver::start_run), before the first
    /// task of that run.
    ///
    /// # Errors
    /// If this machine cannot take part. The next task tries again.
    fn open_run(&self, document: &[u8], key: &RunKey) -> Result<Arc<dyn HostedRun>, TaskFailure>;
}

/// A run on an executor.
pub trait HostedRun: Send + Sync {
    /// Called with the document of [`DriverRun::execute`](crate::DriverRun::execute), before the
    /// first task of that job.
    ///
    /// # Errors
    /// As [`RunHost::open_run`].
    fn open_job(self: Arc<Self>, document: &[u8]) -> Result<Arc<dyn HostedJob>, TaskFailure>;

    /// The number of source records that this executor has read, for progress reports.
    fn records(&self) -> u64;

    /// The engine's own counters, for [`RunActivity::counters`](crate::RunActivity::counters). They
    /// are sent with each heartbeat, so they must be small and must not contain row values.
    fn counters(&self) -> Vec<u8>;

    /// Called when the run has ended, to stop the work that its jobs share. It must not block.
    fn cancel(&self);
}

/// A job on an executor.
pub trait HostedJob: Send + Sync {
    /// Creates the same plan as the driver, with new operators, for one task.
    ///
    /// # Errors
    /// If planning fails.
    fn plan(self: Arc<Self>) -> Result<TaskPlan, TaskFailure>;

    /// Describes an error of the plan's operators for the driver.
    fn failure(&self, error: &DataFusionError) -> TaskFailure;

    /// Called when the job has ended, failed or was dropped. The streams of its remaining tasks are
    /// dropped, but only the host can stop their blocking functions. It must not block.
    fn cancel(&self);
}

/// The whole plan of a job, of which a task executes one partition of one fragment.
pub struct TaskPlan {
    pub plan: Arc<dyn ExecutionPlan>,
    pub context: Arc<TaskContext>,
}

/// Why a task failed.
#[derive(Debug, Clone)]
pub struct TaskFailure {
    /// Reaches the driver as [`DistributedError::Task`](crate::DistributedError::Task).
    pub details: Vec<u8>,
    /// Whether another attempt may succeed.
    pub is_transient: bool,
}

/// Precedes an encrypted failure in an error message.
const PREFIX: &str = "runi-task-failure:";

/// Precedes the encoded text of any other failure.
const REASON_PREFIX: &str = "runi-task-reason:";

const ASSOCIATED_DATA: &[u8] = b"task failure";

impl TaskFailure {
    /// Ballista passes errors on as text, and logs them. It only retries a task after an I/O error.
    pub(crate) fn seal(self, key: &RunKey) -> DataFusionError {
        let message = match key.seal(self.details, ASSOCIATED_DATA) {
            Ok(sealed) => format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(sealed)),
            Err(error) => return error.into(),
        };

        if self.is_transient {
            io::Error::other(message).into()
        } else {
            DataFusionError::Execution(message)
        }
    }

    /// The details of a sealed failure that the `message` of a job quotes.
    pub(crate) fn find(message: &str, key: &RunKey) -> Option<Vec<u8>> {
        key.open(decode(message, PREFIX)?, ASSOCIATED_DATA).ok()
    }
}

/// Encodes the message of a failure that is not the host's, for [`find_reason`]. Ballista reports
/// errors in their `Debug` format, which is not fit for users.
pub(crate) fn encode_reason(error: DataFusionError) -> DataFusionError {
    match error {
        DataFusionError::Execution(reason) if !reason.starts_with(PREFIX) => {
            let encoded = URL_SAFE_NO_PAD.encode(reason);
            DataFusionError::Execution(format!("{REASON_PREFIX}{encoded}"))
        }
        error => error,
    }
}

/// The result of [`encode_reason`] that the `message` of a job quotes.
pub(crate) fn find_reason(message: &str) -> Option<String> {
    String::from_utf8(decode(message, REASON_PREFIX)?).ok()
}

/// The Base64 data that follows `prefix`.
fn decode(message: &str, prefix: &str) -> Option<Vec<u8>> {
    let (_, rest) = message.split_once(prefix)?;
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let encoded = rest.split(|c| !is_base64(c)).next()?;
    URL_SAFE_NO_PAD.decode(encoded).ok()
}
