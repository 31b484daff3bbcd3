//! The write path: what a sink is asked to write, and its side of the two-phase commit.
//!
//! Start with [`TransactionalSink`]. [`crate::commit`] is the coordinator.

mod batch;
pub(crate) mod journaled;
mod parts;
mod query;
mod transactional;

pub use batch::{BatchIdentity, CheckpointChange, NO_CHECKPOINT};
pub use journaled::{DynSink, PreparedCommit, journaled};
pub use parts::{PartMessage, PartWriter, SinkExecutors, TaskResources};
pub use query::{QueryPartition, QueryTable, SinkQuery, SinkQueryEngine};
pub use transactional::{
    BoxedStagedOutput, CommitOutcome, LocalEffect, OutputSummary, SinkWriter, StagedOutput,
    TransactionalSink,
};

use crate::commit::OutputLocks;
use crate::dataset::DatasetSpec;
use crate::error::StorageError;
use crate::secret::FileKey;
use arrow::datatypes::SchemaRef;
use runi_model::ir::{DataLocation, SinkNode, WriteMode};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The key in the metadata of an output for the version of its contract.
pub const CONTRACT: &str = "runi:contract";

/// What a [`TransactionalSink`] is asked to write.
#[derive(Debug, Clone)]
pub struct SinkSpec<'a> {
    /// The name of the sink, for messages.
    pub name: &'a str,
    pub location: &'a DataLocation,
    /// What happens to the existing rows. Only tables can keep some of them. If the mode has a
    /// condition to delete rows, the batches have one more column at the end, which is true for
    /// these rows.
    pub mode: &'a WriteMode,
    /// Renamed columns, as `(old, new)` pairs.
    pub renamed: Vec<(String, String)>,
    /// Whether the columns of [`WriteMode::key`] identify a row, even across runs.
    pub key_is_unique: bool,
    /// The partition columns of a Delta table or a directory of files.
    pub partition: &'a [String],
    /// Whether only the workspace asks for the metadata columns, and the sink has no `metadata=`.
    pub inherits_metadata: bool,
    /// Whether to enable deletion vectors on a Delta table.
    pub deletion_vectors: bool,
    /// The retention period to set for the old versions of a Delta table.
    pub time_travel: Option<runi_model::scalar::Duration>,
    /// What the load records in the state of the dataset. Its `mode` must equal [`Self::mode`].
    pub dataset: DatasetSpec,
    /// The path of the dataset, if it differs from that of [`Self::location`] because each interval
    /// has its own file or table. It contains `${start}` or `${end}`.
    pub path_template: Option<String>,
    /// The workspace. Relative paths start here and must not leave it.
    pub root: &'a Path,
    /// The columns of all batches. Only the representation of their types may differ, for example
    /// views or dictionaries.
    pub schema: SchemaRef,
    /// The run ID, for the Delta log. Files omit it, because the same rows must give the same
    /// bytes.
    pub run_id: &'a str,
    /// The key-value metadata of Parquet and Arrow files, in this order.
    pub metadata: Vec<(String, String)>,
    /// The encryption key. [`Connectors::write`](crate::connector::Connectors::write) sets it.
    pub key: Option<FileKey>,
    /// Set by a signal. A long-running sink then stops with [`StorageError::Interrupted`].
    pub interrupt: Arc<AtomicBool>,
    /// The output locks that this run shares with concurrent runs.
    pub output_locks: OutputLocks,
    /// Required for `mode=history` in storage that cannot run SQL.
    pub query_engine: Option<Arc<dyn SinkQueryEngine>>,
    /// Set on the driver of a distributed run.
    pub executors: Option<Arc<dyn SinkExecutors>>,
}

impl<'a> SinkSpec<'a> {
    /// Checks that the new columns can be added to a database table. `has` tests whether the table
    /// has a column.
    ///
    /// # Errors
    /// When a column is renamed or required, so that existing rows would violate the contract.
    pub fn check_new_columns(&self, has: impl Fn(&str) -> bool) -> Result<(), StorageError> {
        if !self.mode.is_incremental() || self.metadata.iter().all(|(key, _)| key != CONTRACT) {
            return Ok(());
        }

        let stored = self.schema.fields().iter().rev();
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

    /// The location that has the state; see [`StateTarget`](crate::connector::StateTarget).
    #[must_use]
    pub fn dataset_location(&self) -> DataLocation {
        self.location.with_template(self.path_template.as_deref())
    }

    /// Sets [`SinkSpec::query_engine`].
    #[must_use]
    pub fn with_query_engine(self, engine: Arc<dyn SinkQueryEngine>) -> Self {
        Self {
            query_engine: Some(engine),
            ..self
        }
    }

    /// The spec for a sink of a scenario that writes `schema`.
    pub fn of(
        sink: &'a SinkNode,
        schema: SchemaRef,
        root: &'a Path,
        run_id: &'a str,
        interrupt: &Arc<AtomicBool>,
    ) -> Self {
        let renamed = sink
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.renamed);

        Self {
            name: &sink.name,
            location: &sink.location,
            mode: &sink.mode,
            renamed: renamed
                .map(|renamed| (renamed.from.clone(), renamed.to.clone()))
                .collect(),
            key_is_unique: sink.has_unique_key(),
            partition: &sink.partition,
            inherits_metadata: sink.inherits_metadata,
            deletion_vectors: sink.deletion_vectors,
            time_travel: sink.time_travel,
            dataset: DatasetSpec::anonymous(sink.mode.clone()),
            path_template: sink.path_template.clone(),
            root,
            schema,
            run_id,
            metadata: sink
                .contract
                .iter()
                .filter(|_| !sink.has_inferred_contract)
                .map(|binding| (CONTRACT.to_owned(), binding.id()))
                .collect(),
            key: None,
            interrupt: Arc::clone(interrupt),
            output_locks: OutputLocks::default(),
            query_engine: None,
            executors: None,
        }
    }
}
