//! The connector side of the two-phase commit.

use super::SinkSpec;
use super::batch::BatchIdentity;
use super::journaled::PreparedCommit;
use super::parts::{PartMessage, PartWriter, TaskResources};
use crate::error::StorageError;
use crate::payload::Payload;
use arrow::array::RecordBatch;
use runi_model::record::{NotWritten, RowChanges};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

/// Writes the locations of a connector, as a participant in a
/// [two-phase commit](https://doi.org/10.1007/3-540-08755-9_9).
///
/// ```text
/// begin ─► Sink::write … ─► Sink::finish ─► StagedOutput::prepare ─► (journal) ─► commit
/// ```
///
/// Before the journal is written, dropping the writer or the staged output aborts the transaction.
/// Afterwards it can only roll forward, possibly in another process.
pub trait TransactionalSink: Debug + Send + Sync {
    /// Everything that [`TransactionalSink::commit`] needs. It is stored in the commit journal, so
    /// it must not contain secrets.
    type Prepared: Serialize + DeserializeOwned + 'static;

    /// Starts a transaction. Readers see no change until it commits.
    ///
    /// # Errors
    /// When the location cannot be written, or another run is writing to it.
    fn begin(
        &self,
        spec: &SinkSpec<'_>,
    ) -> Result<Box<dyn SinkWriter<Self::Prepared>>, StorageError>;

    /// Starts a part on an executor. `plan` comes from [`SinkWriter::plan_parts`]. `spec` has no
    /// dataset state, and its `root` may not exist on this machine.
    ///
    /// # Errors
    /// When this machine cannot write to the location.
    fn begin_part(
        &self,
        _spec: &SinkSpec<'_>,
        _plan: &Payload,
        _resources: TaskResources<'_>,
    ) -> Result<Box<dyn PartWriter>, StorageError> {
        Err(not_distributed())
    }

    /// Runs a task of [`SinkExecutors::run`](super::SinkExecutors::run) on an executor. Like a
    /// part, it may run several times, and must not change anything that readers see.
    ///
    /// # Errors
    /// As [`TransactionalSink::begin_part`].
    fn run_task(
        &self,
        _spec: &SinkSpec<'_>,
        _task: &Payload,
        _resources: TaskResources<'_>,
    ) -> Result<Payload, StorageError> {
        Err(not_distributed())
    }

    /// Phase two: makes the outputs of one run visible, and returns one result per output, in
    /// order.
    ///
    /// This must be idempotent, because recovery repeats it after an error or a crash. It must not
    /// overwrite what another writer has committed since phase one; return
    /// [`CommitOutcome::conflict`] then.
    fn commit(&self, prepared: Vec<Self::Prepared>) -> Vec<Result<CommitOutcome, StorageError>>;

    /// Updates absolute paths after the workspace was moved between the two phases.
    ///
    /// # Errors
    /// When the moved files cannot be inspected.
    fn relocate(
        &self,
        _prepared: &mut Self::Prepared,
        _from: &Path,
        _to: &Path,
    ) -> Result<(), StorageError> {
        Ok(())
    }

    /// Declares every local path that the commit creates, renames or deletes. An unsigned journal
    /// is only recovered if these are inside the workspace, and never if this returns `None`.
    fn local_effects(&self, _prepared: &Self::Prepared) -> Option<Vec<LocalEffect>> {
        None
    }
}

/// An open transaction that accepts rows. Dropping it discards them.
pub trait SinkWriter<P = PreparedCommit>: Debug + Send {
    /// Adds rows. After an error, the writer must not be used again.
    ///
    /// # Errors
    /// When the rows cannot be stored, or do not match the schema of the sink.
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError>;

    /// Prepares for executors to write the rows. `None` if all rows must pass through
    /// [`SinkWriter::write`]. It is called at most once, before any rows.
    ///
    /// # Errors
    /// When the place for the parts cannot be created.
    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        Ok(None)
    }

    /// Has the same effect as writing the rows of a part. Calls of this method and of
    /// [`SinkWriter::write`] may alternate, and their order is that of the rows.
    ///
    /// # Errors
    /// As [`SinkWriter::write`].
    fn add_part(&mut self, _part: &PartMessage) -> Result<(), StorageError> {
        Err(not_distributed())
    }

    /// Flushes the rows to durable storage, where no reader sees them yet.
    ///
    /// # Errors
    /// As [`SinkWriter::write`].
    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<P>, StorageError>;
}

fn not_distributed() -> StorageError {
    StorageError::bug(
        "cannot write an output",
        "its connector does not use executors",
    )
}

/// A boxed [`StagedOutput`].
pub type BoxedStagedOutput<P = PreparedCommit> = Box<dyn StagedOutput<P>>;

/// A complete but uncommitted output. Dropping it discards it, unless it is kept for a journal.
pub trait StagedOutput<P = PreparedCommit>: Debug + Send {
    fn summary(&self) -> OutputSummary;

    /// Phase one: checks everything that could make the commit fail, such as permissions and
    /// constraints.
    ///
    /// # Errors
    /// When the output cannot be committed. The run then commits none of its outputs.
    fn prepare(&mut self, batch: &BatchIdentity) -> Result<P, StorageError>;

    /// Checks that the files of other processes are still those that they have reported. It is
    /// called once all outputs are prepared, right before the commit decision, and to explain a
    /// failure of [`StagedOutput::prepare`]. A wrapper must forward it.
    ///
    /// # Errors
    /// As [`StagedOutput::prepare`].
    fn verify(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// The effect of the commit on the target. Only valid after [`StagedOutput::prepare`].
    fn changes(&self) -> RowChanges {
        RowChanges {
            inserted: self.summary().rows,
            ..RowChanges::default()
        }
    }

    /// Sets whether a journal refers to the output. If so, the staged rows must outlive this value,
    /// because another process may commit them.
    ///
    /// Call `keep(true)` before [`TransactionalSink::commit`]. Otherwise dropping this value aborts
    /// the transaction, which may delete files that the commit refers to.
    fn keep(&mut self, is_needed: bool);
}

/// What a commit changes on the local disk. All paths are absolute.
#[derive(Debug, Clone)]
pub struct LocalEffect {
    /// The file or directory of the output.
    pub target: PathBuf,
    /// The partition files below `target` that are replaced or deleted.
    pub partition_files: Vec<PathBuf>,
    /// The files below `target` that a table gains, or loses again if the commit is rejected.
    pub table_files: Vec<PathBuf>,
    /// The staged files that are moved into place.
    pub staged: Vec<PathBuf>,
}

/// Describes a staged output for the run log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputSummary {
    /// The resolved path of the file or table directory, or the URL of a remote target.
    pub path: PathBuf,
    /// The number of bytes that this run has written.
    pub bytes: u64,
    /// `blake3:` and the hash of these bytes.
    pub digest: String,
    /// The number of rows that this run has written.
    pub rows: u64,
}

/// The result of committing one output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommitOutcome {
    Committed,
    NotWritten(NotWritten),
}

impl CommitOutcome {
    /// A write conflict. `message` continues the sentence after the path, such as "was changed …".
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::NotWritten(NotWritten::Conflict {
            message: message.into(),
        })
    }
}
