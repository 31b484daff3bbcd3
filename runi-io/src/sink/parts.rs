//! Lets the executors of a distributed run write one output in parallel.
//!
//! ```text
//! driver      TransactionalSink::begin, SinkWriter::plan_parts
//! executors   TransactionalSink::begin_part, PartWriter::write …, PartWriter::finish
//! driver      SinkWriter::add_part …, SinkWriter::finish, and then the usual two-phase commit
//! ```
//!
//! A task may run several times, even concurrently. So each attempt writes under names of its own,
//! and only the parts that the driver adds are committed. The driver removes all others.
//!
//! The description of a part identifies its content, and whoever uses the part checks it. For parts
//! that are committed unread, [`StagedOutput::verify`](super::StagedOutput::verify) does so.

use crate::error::StorageError;
use crate::payload::Payload;
use crate::staging::SharedStaging;
use arrow::array::RecordBatch;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;

/// Describes how to write parts, or a part that was written.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartMessage {
    pub connector: Payload,
    /// One entry for each writer that wraps that of the connector, by its name.
    pub wrappers: BTreeMap<String, Payload>,
}

impl PartMessage {
    /// The message of a connector.
    ///
    /// # Errors
    /// As [`Payload::encode`].
    pub fn new(connector: &impl Serialize) -> Result<Self, StorageError> {
        Ok(Self {
            connector: Payload::encode(connector)?,
            wrappers: BTreeMap::new(),
        })
    }

    /// Adds the entry of a wrapper.
    ///
    /// # Errors
    /// As [`Payload::encode`].
    pub fn with_wrapper(
        mut self,
        name: &str,
        entry: &impl Serialize,
    ) -> Result<Self, StorageError> {
        self.wrappers
            .insert(name.to_owned(), Payload::encode(entry)?);
        Ok(self)
    }

    /// # Errors
    /// If the wrapper has no entry of this type.
    pub fn wrapper<T: DeserializeOwned>(&self, name: &str) -> Result<T, StorageError> {
        let missing = || StorageError::bug("cannot add a part", format!("it lacks `{name}`"));
        self.wrappers.get(name).ok_or_else(missing)?.decode()
    }
}

/// Writes the rows of one task attempt.
pub trait PartWriter: Send {
    /// As [`SinkWriter::write`](super::SinkWriter::write).
    ///
    /// # Errors
    /// When the rows cannot be stored.
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError>;

    /// Makes the part durable, and describes it for
    /// [`SinkWriter::add_part`](super::SinkWriter::add_part).
    ///
    /// # Errors
    /// As [`PartWriter::write`].
    fn finish(self: Box<Self>) -> Result<Payload, StorageError>;
}

/// What a sink can use on an executor.
#[derive(Debug, Clone, Copy)]
pub struct TaskResources<'a> {
    /// A directory on the executor's own disk, which is removed when the executor exits.
    pub work_directory: &'a Path,
    pub staging: &'a SharedStaging,
}

/// The executors of a run, for the work that a sink has left once it has all rows.
pub trait SinkExecutors: Debug + Send + Sync {
    /// Calls [`TransactionalSink::run_task`](super::TransactionalSink::run_task) for each task, and
    /// returns one result for each, in order. It blocks until all have finished.
    ///
    /// # Errors
    /// The error of a task, or when the executors are lost or the run is interrupted.
    fn run(&self, tasks: Vec<Payload>) -> Result<Vec<Payload>, StorageError>;

    /// The number of tasks that can run at the same time.
    fn slots(&self) -> usize;

    fn staging(&self) -> &SharedStaging;
}
