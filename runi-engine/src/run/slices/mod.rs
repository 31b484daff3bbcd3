//! Steps that another process computes, so that they have limits of their own.
//!
//! That process is a function from rows to rows. The run still reads all sources, counts all rows
//! and writes all outputs, so the process needs no data, no network and no secret. Each connection
//! begins with a [`SliceTask`](wire::SliceTask), and the process forgets it at its end. See
//! `docs/adr/0049-a-step-in-a-slice-is-a-function.md`.

mod query;
mod rows;
mod wire;

pub(super) use query::RemoteQuery;
pub(super) use rows::RemoteRows;

use crate::error::EngineError;
use arrow::array::RecordBatch;
use runi_sql::plugin::PluginCalls;
use runi_sql::{EvaluationContext, SizeLimits};
use serde::de::DeserializeOwned;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};
use wire::{RemoteStepError, SliceTask, SliceWork};

/// A connection between a run and the process of a step.
#[cfg(unix)]
pub type SliceConnection = std::os::unix::net::UnixStream;
/// A connection between a run and the process of a step.
#[cfg(not(unix))]
pub type SliceConnection = std::net::TcpStream;

/// The process that computes a step.
#[derive(Clone)]
pub struct StepSlice {
    /// Opens a connection whose other end is passed to [`serve_step`].
    pub connect: Arc<dyn Fn() -> io::Result<SliceConnection> + Send + Sync>,
    /// The memory in bytes that joins, sorts and aggregates can use there before they spill to
    /// disk.
    pub memory_limit: usize,
    /// The number of threads that compute a `select` there. `None` means as many as the run has.
    pub workers: Option<usize>,
}

impl fmt::Debug for StepSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepSlice")
            .field("memory_limit", &self.memory_limit)
            .field("workers", &self.workers)
            .finish_non_exhaustive()
    }
}

/// How a run talks to the slice of a step.
#[derive(Debug, Clone)]
pub(crate) struct RemoteStep {
    pub(crate) step: String,
    pub(crate) slice: StepSlice,
    pub(crate) evaluation: EvaluationContext,
}

impl RemoteStep {
    /// `inputs` has a batch without rows for each input.
    fn start(
        &self,
        mut work: SliceWork,
        inputs: &[RecordBatch],
    ) -> Result<SliceConnection, EngineError> {
        let (now, sizes) = (
            self.evaluation.clock.0,
            SizeLimits::in_config(&self.evaluation.options),
        );
        let clock = (now.timestamp(), now.timestamp_subsec_nanos());
        let (plugins, reveals) = (
            work.plugins(),
            PluginCalls::in_config(&self.evaluation.options).is_some_and(|calls| calls.reveals),
        );
        let task = SliceTask {
            step: self.step.clone(),
            clock,
            sizes,
            memory_limit: self.slice.memory_limit,
            work,
            plugins,
            reveals,
        };
        let connection = (self.slice.connect)().map_err(|error| self.lost(error))?;
        wire::send(&connection, &task, inputs).map_err(|error| self.lost(error))?;
        Ok(connection)
    }

    fn answer<T: DeserializeOwned>(
        &self,
        connection: &SliceConnection,
    ) -> Result<(T, Vec<RecordBatch>), EngineError> {
        let (answer, batches) = wire::receive::<Result<T, RemoteStepError>>(connection)
            .map_err(|error| self.lost(error))?;
        Ok((
            answer.map_err(|failure| failure.into_error(&self.step))?,
            batches,
        ))
    }

    fn lost(&self, source: io::Error) -> EngineError {
        EngineError::SliceLost {
            stage: self.step.clone(),
            source,
        }
    }

    fn misunderstood(&self) -> EngineError {
        EngineError::bug(
            &format!("cannot use the result of step `{}`", self.step),
            "its slice has sent other rows than expected",
        )
    }
}

/// Computes a step for the run at the other end, until it closes the connection. The run gets all
/// errors. What does not fit into memory is written to encrypted files in `directory`.
pub fn serve_step(connection: &SliceConnection, directory: &Path) {
    let serve = || {
        let (mut task, inputs) = wire::receive::<SliceTask>(connection).map_err(run_is_gone)?;
        let evaluation = task.evaluation();
        match &task.work {
            SliceWork::Rows(node) => rows::serve(connection, node, &inputs, evaluation),
            SliceWork::Query(work) => {
                query::serve(connection, &task, work, &inputs, &evaluation, directory)
            }
        }
    };
    if let Err(error) = serve() {
        // If this fails, the run does not wait for an answer any more.
        let _ = wire::send(connection, &Err::<(), _>(RemoteStepError::of(error)), &[]);
    }
    let _ = connection.shutdown(std::net::Shutdown::Both);
}

fn run_is_gone(error: io::Error) -> EngineError {
    EngineError::context("cannot exchange rows with the run")(error)
}
