//! Writes batches to files and Delta tables, and publishes all outputs of a run.
//!
//! ```text
//! open      claims the output and creates a staged file, which no reader sees
//! write     encodes batches and computes the digest
//! finish    syncs the file to the disk
//! publish   decides to publish all outputs of the run, and then makes them visible
//! ```
//!
//! The previous output stays unchanged until `publish`. [`sweep`] removes the files of runs that were killed before their decision, and
//! [`recover`] completes the publish of those that were killed after it.
//!
//! The same rows always result in the same bytes, regardless of the size of the batches.

mod arrow_ipc;
mod batch;
mod block;
mod cell_text;
mod charset;
mod claim;
mod column_settings;
pub(crate) mod columns;
mod csv;
mod data_files;
mod delta;
mod encode;
mod file;
mod journal;
mod json;
mod local;
pub(crate) mod messages;
mod new_keys;
mod offsets;
mod output;
mod parquet;
mod partition;
mod partitioned;
mod path;
mod plugin;
mod postgres;
mod publish;
#[cfg(unix)]
mod rights;
mod staging;
mod temp;
mod versions;
mod writer;

use crate::connector::{Connectors, FileKey, Sink};
use crate::error::EngineError;
use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use file::FileStep;
use local::LocalStep;
use runi_model::ir::{Format, Location, SinkNode, WriteMode};
use staging::Staging;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub use batch::{Batch, NO_POSITION, NewPosition, PositionChange};
pub(crate) use batch::{Decision, LastBatch, TableState};
pub use claim::Claims;
pub(crate) use delta::{Compaction, check_restores, forget_position, stored_position};
pub use delta::{ExistingTable, TableChange, TableVersion, Task};
pub(crate) use journal::is_publishing;
pub use journal::{PublishJournal, Recovered, Unfinished, recover};
pub(crate) use local::{publish as publish_local, publish_table};
pub(crate) use partitioned::{
    PartitionStore, add_partition_files, directory_digest, ending_of_all, overtaken,
};
pub(crate) use path::{create_empty, output_file};
pub use publish::{Ending, Outcome, Published, Running, Staged, StagedOutput, publish};
pub(crate) use temp::TempDirectory;
pub(crate) use temp::sweep_below;
pub(crate) use versions::versions_query;
pub use writer::FormatWriter;

/// The key in the metadata of an output for the version of its contract.
const CONTRACT: &str = "runi:contract";

#[derive(Debug, Clone)]
pub struct SinkSpec<'a> {
    /// The name of the sink, for messages.
    pub name: &'a str,
    pub location: &'a Location,
    /// What happens to the existing rows. Only tables can keep some of them. If the mode has a condition to delete rows, the batches have
    /// one more column at the end, which is true for these rows.
    pub mode: &'a WriteMode,
    /// The earlier names of columns, each with the new one.
    pub renamed: Vec<(String, String)>,
    /// Whether the columns that [`WriteMode::key`] returns identify a row, also among those of other runs.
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
    /// The columns of all batches. Only the representation of their types may differ, for example views or dictionaries.
    pub schema: SchemaRef,
    /// The run, for the log of a Delta table. Files do not contain it, because the same rows must result in the same bytes.
    pub run_id: &'a str,
    /// The key-value metadata of Parquet and Arrow files, in this order.
    pub metadata: Vec<(String, String)>,
    /// The key that encrypts the file. [`Connectors::write`] sets it.
    pub key: Option<FileKey>,
    /// Set by a signal. A sink that works for a long time stops then with [`EngineError::Interrupted`].
    pub interrupt: Arc<AtomicBool>,
    /// The outputs that this run may write at the same time as others.
    pub claims: Claims,
}

impl<'a> SinkSpec<'a> {
    /// Refuses a new column of a database table if readers of the contract need values in its earlier rows. `has` is whether a column exists.
    pub(crate) fn check_new_columns(&self, has: impl Fn(&str) -> bool) -> Result<(), EngineError> {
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
                        "`{from}` is now `{name}`, but the table has the old name; rename its column with `alter table`"
                    )
                }
                None if field.is_nullable() => continue,
                None => format!(
                    "`{name}` must not be null, but the rows in the table do not have it; add the column with values, or remove `@required`"
                ),
            };
            return Err(EngineError::sink(self.name, why));
        }
        Ok(())
    }

    /// A sink of a scenario, with the columns that it writes.
    pub(crate) fn of(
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
            claims: Claims::default(),
        }
    }
}

/// A file that is written. Dropping it removes it.
#[derive(Debug)]
struct OpenFile {
    writer: FormatWriter,
    /// Whether the last column of a batch tells which rows are left out, because they only remove others.
    drops_deleted: bool,
    staged: PathBuf,
    staging: Staging,
}

#[derive(Debug)]
struct StagedFile {
    published: Published,
    staged: PathBuf,
    staging: Staging,
}

/// The result of [`sweep`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SweepReport {
    /// Publishes of other runs.
    pub publishes: Recovered,
    /// The number of removed temporary files.
    pub files: usize,
}

/// Recovers from killed runs: completes their publishes and removes their temporary files.
///
/// # Errors
/// As [`recover`].
pub fn sweep(root: &Path, connectors: &Connectors) -> Result<SweepReport, EngineError> {
    let publishes = recover(root, connectors)?;
    Ok(SweepReport {
        publishes,
        files: temp::sweep(root)?,
    })
}

/// Claims an output on the local disk and creates a staged file.
///
/// # Errors
/// [`EngineError::Busy`] when another run or sink writes to the same output, [`EngineError::Io`] when the path cannot be written, and
/// [`EngineError::Engine`] when the format does not support the columns.
pub(crate) fn open(spec: &SinkSpec<'_>) -> Result<Box<dyn Sink>, EngineError> {
    let (format, path) = (&spec.location.format, &spec.location.path);
    let is_table = *format == Format::Delta;
    if !is_table && !spec.partition.is_empty() {
        let target = path::table_directory(spec.root, path)?;
        let staging = Staging::of(spec, &target, &target)?;
        return partitioned::open(
            spec,
            &target,
            Box::new(partitioned::Directory(target.clone())),
            staging,
        );
    }
    if spec.mode.keeps_rows() && !is_table {
        let message = format!(
            "only a Delta table can keep its rows; a {} file is always replaced",
            format.name()
        );
        return Err(EngineError::sink(spec.name, message));
    }
    if is_table {
        let target = path::table_directory(spec.root, path)?;
        let staging = Staging::of(spec, &target, &target)?;
        return delta::open(spec, &target, staging);
    }
    let target = path::output_file(spec.root, path)?;
    let mut staging = Staging::of(spec, &target, target.parent().unwrap_or(&target))?;
    let (staged, file) = staging.create()?;
    let writer = FormatWriter::new(spec, &target, file)?;
    Ok(Box::new(OpenFile {
        writer,
        drops_deleted: spec.mode.delete().is_some(),
        staged,
        staging,
    }))
}

/// Claims a table in an object store.
///
/// # Errors
/// As [`open`].
pub(crate) fn open_remote_table(spec: &SinkSpec<'_>) -> Result<Box<dyn Sink>, EngineError> {
    let target = Path::new(&spec.location.path);
    delta::open(spec, target, remote_staging(spec, target)?)
}

/// Claims a directory with partitions in an object store.
///
/// # Errors
/// As [`open`].
pub(crate) fn open_remote_partitions(
    spec: &SinkSpec<'_>,
    store: Box<dyn PartitionStore>,
) -> Result<Box<dyn Sink>, EngineError> {
    let target = Path::new(&spec.location.path);
    partitioned::open(spec, target, store, remote_staging(spec, target)?)
}

/// The files for an object store are staged in the workspace.
fn remote_staging(spec: &SinkSpec<'_>, target: &Path) -> Result<Staging, EngineError> {
    let place = spec
        .root
        .canonicalize()
        .map_err(EngineError::io("read", spec.root))?;
    Staging::of(spec, target, &place)
}

impl Sink for OpenFile {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        if self.drops_deleted {
            self.writer.write(&new_keys::without_deleted(batch)?)
        } else {
            self.writer.write(batch)
        }
    }

    fn finish(self: Box<Self>) -> Result<Staged, EngineError> {
        let Self {
            writer,
            staged,
            staging,
            ..
        } = *self;
        Ok(Box::new(StagedFile {
            published: writer.finish()?,
            staged,
            staging,
        }))
    }
}

impl StagedOutput for StagedFile {
    fn published(&self) -> Published {
        self.published.clone()
    }

    fn prepare(&mut self, _: &Batch) -> Result<serde_json::Value, EngineError> {
        self.staging.prepare()?;
        LocalStep::File(FileStep::new(&self.staged, &self.published.path)?).to_json()
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}

fn schema_of(fields: &[FieldRef], metadata: &[(String, String)]) -> SchemaRef {
    Arc::new(Schema::new_with_metadata(
        fields.to_vec(),
        metadata.iter().cloned().collect(),
    ))
}
