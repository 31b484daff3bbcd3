//! The write path: what a sink is asked to write, and its side of the two-phase commit.
//!
//! Start with [`TransactionalSink`]. [`crate::commit`] is the coordinator.

mod batch;
pub(crate) mod journaled;
mod query;
mod transactional;

pub use batch::{
    BatchConflict, BatchDecision, BatchIdentity, CheckpointChange, LastBatch, NO_CHECKPOINT,
    NewCheckpoint, TableState,
};
pub use journaled::{DynSink, PreparedCommit, journaled};
pub use query::{QueryPartition, QueryTable, SinkQuery, SinkQueryEngine};
pub use transactional::{
    BoxedStagedOutput, CommitOutcome, CommittedOutput, LocalEffect, SinkWriter, StagedOutput,
    TransactionalSink,
};

use crate::commit::OutputLocks;
use crate::error::StorageError;
use crate::secret::FileKey;
use arrow::datatypes::SchemaRef;
use runi_model::ir::{DataLocation, SinkNode, WriteMode};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The key in the metadata of an output for the version of its contract.
pub const CONTRACT: &str = "runi:contract";

#[derive(Debug, Clone)]
pub struct SinkSpec<'a> {
    /// The name of the sink, for messages.
    pub name: &'a str,
    pub location: &'a DataLocation,
    /// What happens to the existing rows. Only tables can keep some of them. If the mode has a
    /// condition to delete rows, the batches have one more column at the end, which is true for
    /// these rows.
    pub mode: &'a WriteMode,
    /// The earlier names of columns, each with the new one.
    pub renamed: Vec<(String, String)>,
    /// Whether the columns that [`WriteMode::key`] returns identify a row, also among those of
    /// other runs.
    pub key_is_unique: bool,
    /// The columns that divide a Delta table or a directory of files into partitions.
    pub partition: &'a [String],
    /// Whether a Delta table starts to mark removed rows, if it does not do so already.
    pub deletion_vectors: bool,
    /// How long a Delta table keeps its earlier versions from now on.
    pub time_travel: Option<runi_model::scalar::Duration>,
    /// Whether to add rows even if an earlier run has added the same rows.
    pub again: bool,
    /// The workspace. Relative paths start here and must not leave it.
    pub root: &'a Path,
    /// The columns of all batches. Only the representation of their types may differ, for example
    /// views or dictionaries.
    pub schema: SchemaRef,
    /// The run, for the log of a Delta table. Files do not contain it, because the same rows must
    /// result in the same bytes.
    pub run_id: &'a str,
    /// The key-value metadata of Parquet and Arrow files, in this order.
    pub metadata: Vec<(String, String)>,
    /// The key that encrypts the file. [`Connectors::write`] sets it.
    pub key: Option<FileKey>,
    /// Set by a signal. A sink that works for a long time stops then with
    /// [`StorageError::Interrupted`].
    pub interrupt: Arc<AtomicBool>,
    /// The outputs that this run may write at the same time as others.
    pub output_locks: OutputLocks,
    /// Required for `mode=history` in storage that cannot run SQL.
    pub query_engine: Option<Arc<dyn SinkQueryEngine>>,
}

impl<'a> SinkSpec<'a> {
    /// Refuses a new column of a database table if readers of the contract need values in its
    /// earlier rows. `has` is whether a column exists.
    pub fn check_new_columns(&self, has: impl Fn(&str) -> bool) -> Result<(), StorageError> {
        if !self.mode.keeps_rows() || self.metadata.iter().all(|(key, _)| key != CONTRACT) {
            return Ok(());
        }

        let stored = self
            .schema
            .fields()
            .iter()
            .rev()
            .skip(usize::from(self.mode.delete().is_some()));
        for field in stored.filter(|field| !has(field.name())) {
            let name = field.name();
            let why = match self
                .renamed
                .iter()
                .find(|(from, to)| to == name && has(from))
            {
                Some((from, _)) => {
                    format!(
                        "`{from}` is now `{name}`, but the table has the old name; rename its \
                         column with `alter table`"
                    )
                }
                None if field.is_nullable() => continue,
                None => format!(
                    "`{name}` must not be null, but the rows in the table do not have it; add \
                     the column with values, or remove `@required`"
                ),
            };
            return Err(StorageError::sink(self.name, why));
        }

        Ok(())
    }

    /// Sets [`SinkSpec::query_engine`].
    #[must_use]
    pub fn with_query_engine(self, engine: Arc<dyn SinkQueryEngine>) -> Self {
        Self {
            query_engine: Some(engine),
            ..self
        }
    }

    /// A sink of a scenario, with the columns that it writes.
    pub fn of(
        sink: &'a SinkNode,
        schema: SchemaRef,
        root: &'a Path,
        run_id: &'a str,
        interrupt: &Arc<AtomicBool>,
    ) -> Self {
        let contracts = || sink.contract.iter().map(|binding| &binding.contract);
        let renamed = contracts().flat_map(|contract| &contract.renamed);

        Self {
            name: &sink.name,
            location: &sink.location,
            mode: &sink.mode,
            renamed: renamed
                .map(|renamed| (renamed.from.clone(), renamed.to.clone()))
                .collect(),
            key_is_unique: contracts().any(|contract| {
                contract
                    .keys
                    .iter()
                    .any(|key| key.columns == sink.mode.key())
            }),
            partition: &sink.partition,
            deletion_vectors: sink.deletion_vectors,
            time_travel: sink.time_travel,
            again: false,
            root,
            schema,
            run_id,
            metadata: sink
                .contract
                .iter()
                .map(|binding| (CONTRACT.to_owned(), binding.id()))
                .collect(),
            key: None,
            interrupt: Arc::clone(interrupt),
            output_locks: OutputLocks::default(),
            query_engine: None,
        }
    }
}
