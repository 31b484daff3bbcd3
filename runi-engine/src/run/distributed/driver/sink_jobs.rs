//! Lets a sink run tasks on the executors, for example to assemble a file from its parts.

use super::DistributedRun;
use crate::run::distributed::job::{JobSpec, SharedInputs, Work};
use crate::run::distributed::outputs::SinkSlot;
use runi_io::StorageError;
use runi_io::payload::Payload;
use runi_io::sink::SinkExecutors;
use runi_io::staging::SharedStaging;
use std::fmt;
use std::sync::Arc;

impl DistributedRun {
    /// The executors for the sink in `slot`, which has this `name`.
    pub(in crate::run) fn for_sink(
        self: &Arc<Self>,
        slot: SinkSlot,
        name: &str,
    ) -> Arc<dyn SinkExecutors> {
        Arc::new(SinkJobs {
            run: Arc::clone(self),
            slot,
            name: format!("sink:{name}"),
        })
    }
}

/// Runs the tasks of one sink.
struct SinkJobs {
    run: Arc<DistributedRun>,
    slot: SinkSlot,
    name: String,
}

impl SinkExecutors for SinkJobs {
    fn run(&self, tasks: Vec<Payload>) -> Result<Vec<Payload>, StorageError> {
        if tasks.is_empty() {
            return Ok(Vec::new());
        }

        let (run, name, slot) = (Arc::clone(&self.run), self.name.clone(), self.slot);
        let job = JobSpec {
            work: Work::SinkTasks { slot, tasks },
            inputs: SharedInputs::default(),
        };

        // The data sinks of a failed run are finished too, but only to be dropped.
        if run.should_stop(&job.work)? {
            return Err(StorageError::Interrupted);
        }
        let result = runi_io::runtime::wait(async move { run.execute(&name, &job, None).await });
        let result = result.map_err(StorageError::context("cannot run a job"))?;

        let receipts = result.map_err(|failure| failure.error)?;
        Ok(receipts.into_iter().flat_map(|it| it.reports).collect())
    }

    fn slots(&self) -> usize {
        self.run.placement.layout.slots
    }

    fn staging(&self) -> &SharedStaging {
        &self.run.placement.staging
    }
}

impl fmt::Debug for SinkJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SinkJobs").field(&self.name).finish()
    }
}
