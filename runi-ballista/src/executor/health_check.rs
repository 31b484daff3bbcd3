//! Takes an executor out of a run if its machine makes tasks fail.
//!
//! Such an executor is always the first to ask for work, so it would use up the attempts of each
//! task. Only its own disk and threads count. Rows and shared storage fail on all executors alike,
//! so their errors go to the driver.

use super::ExecutorState;
use crate::error::ExecutorFault;
use crate::transport::STACK_BYTES;
use ballista_core::serde::protobuf::ShuffleWritePartition;
use ballista_executor::execution_engine::QueryStageExecutor;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::TaskContext;
use datafusion::physical_plan::metrics::MetricsSet;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// One block, so that the file system cannot keep the file in its inode.
const PROBE_BYTES: usize = 4096;

/// Checks that this process can write to its work directory, and can start a thread.
pub(super) fn check(directory: &Path) -> Result<(), ExecutorFault> {
    write_probe(directory).map_err(|source| ExecutorFault::WorkDirectory {
        path: directory.to_owned(),
        source,
    })?;

    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let _ = thread.spawn(|| ()).map_err(ExecutorFault::Thread)?.join();
    Ok(())
}

fn write_probe(directory: &Path) -> io::Result<()> {
    let path = directory.join(format!("probe-{}", uuid::Uuid::new_v4()));
    let mut file = File::create(&path)?;
    let written = file.write_all(&[0; PROBE_BYTES]);
    let written = written.and_then(|()| file.sync_data());

    drop(file);
    written.and(fs::remove_file(path))
}

/// The system error of Ballista's shuffle writer, if that has caused `error`. The task's own errors
/// are encoded, so they never match.
///
/// The writer converts some errors to their `Debug` format, which is thus the only one that all have.
fn writer_error(error: &DataFusionError) -> Option<io::Error> {
    let text = format!("{error:?}");
    let (_, rest) = text.split_once("Os { code: ")?;
    let (code, _) = rest.split_once(',')?;
    let error = io::Error::from_raw_os_error(code.parse().ok()?);

    // The files of a job that has ended are removed while its last tasks still run.
    (error.kind() != io::ErrorKind::NotFound).then_some(error)
}

/// A task of Ballista that makes its executor leave instead of failing, if that is at fault.
pub(super) struct CheckedTask {
    task: Arc<dyn QueryStageExecutor>,
    state: Arc<ExecutorState>,
    has_started: AtomicBool,
}

impl CheckedTask {
    pub(super) fn new(task: Arc<dyn QueryStageExecutor>, state: Arc<ExecutorState>) -> Self {
        Self {
            task,
            state,
            has_started: AtomicBool::new(false),
        }
    }

    fn fault(&self, error: &DataFusionError) -> Option<ExecutorFault> {
        // Once the executor has left, its directory is being removed.
        if self.state.faults.is_closed() {
            return None;
        }

        // A disk that is too small for a shuffle file may still have room for the probe.
        let directory = Path::new(&self.state.work_directory);
        match writer_error(error) {
            Some(source) => Some(ExecutorFault::WorkDirectory {
                path: directory.to_owned(),
                source,
            }),
            None => check(directory).err(),
        }
    }
}

#[async_trait::async_trait]
impl QueryStageExecutor for CheckedTask {
    async fn execute_query_stage(
        &self,
        task_id: usize,
        context: Arc<TaskContext>,
    ) -> Result<Vec<ShuffleWritePartition>> {
        self.has_started.store(true, Relaxed);
        let result = self.task.execute_query_stage(task_id, context).await;
        let Some(fault) = result.as_ref().err().and_then(|error| self.fault(error)) else {
            return result;
        };

        // A failure would count against the task. Without a result, it is repeated like any other
        // task of a lost executor.
        self.state.leave(fault);
        std::future::pending().await
    }

    fn collect_plan_metrics(&self) -> Vec<MetricsSet> {
        self.task.collect_plan_metrics()
    }
}

impl Drop for CheckedTask {
    /// Ballista drops its tasks silently if it could not start its threads.
    fn drop(&mut self) {
        if !self.has_started.load(Relaxed) {
            self.state.leave(ExecutorFault::NoWorkers);
        }
    }
}

impl fmt::Debug for CheckedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.task, f)
    }
}

impl fmt::Display for CheckedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.task, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::error::ArrowError;
    use ballista_core::error::BallistaError;

    #[test]
    fn a_full_disk_is_recognized_in_each_form_that_the_writer_uses() {
        let full = || io::Error::from_raw_os_error(28);
        let forms: [DataFusionError; 3] = [
            full().into(),
            BallistaError::from(ArrowError::from(full())).into_datafusion(),
            DataFusionError::Execution(format!("{:?}", BallistaError::from(full()))),
        ];

        for error in forms {
            let found = writer_error(&error).and_then(|found| found.raw_os_error());
            assert_eq!(found, Some(28), "{error}");
        }
        assert!(writer_error(&io::Error::from_raw_os_error(2).into()).is_none());
        assert!(writer_error(&io::Error::other(full().to_string()).into()).is_none());
    }
}
