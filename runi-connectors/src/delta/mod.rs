//! Reads, writes and maintains Delta tables, following the
//! [Delta transaction log protocol](https://github.com/delta-io/delta/blob/master/PROTOCOL.md).

mod cache;
mod change_feed;
mod checkpoint;
mod checksum;
mod commit;
mod compact;
pub(crate) mod connector;
mod constraints;
pub(crate) mod content;
mod data_file;
mod deletion_vector;
mod erase;
mod error;
mod expire;
mod file_statistics;
mod history;
mod isolation;
mod kept_columns;
mod log;
mod maintenance;
mod mapping;
mod merge;
mod nested;
mod old_files;
mod ownership;
mod parts;
mod plan;
mod protocol;
mod read;
mod references;
mod replace;
mod restore;
mod rewrite;
mod row_writer;
mod schema;
mod series;
mod sink;
mod spark_sql;
mod state;
mod statistics;
mod step;
mod storage;
mod string_length;
mod tasks;
mod time_travel;
mod vacuum;
mod vectors;
mod widen;

pub use maintenance::{ExistingTable, MaintenanceTask, TableChange, TableVersion};

use crate::object::ObjectStores;
use arrow::datatypes::FieldRef;
use buoyant_kernel::table_configuration::TableConfiguration;
use cache::{TableCache, TableSnapshot};
use deltalake_core::kernel::StructType;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoKernel;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTableError};
use error::IncompatibleTable;
use log::{io_error, message};
use runi_formats::encode::columns::schema_of;
use runi_formats::parquet::ColumnMapping;
use runi_io::dataset::{Resolution, StoredDataset};
use runi_io::rows::DELETED;
use runi_io::runtime::block_on;
use runi_io::sink::{SinkExecutors, SinkQueryEngine, SinkSpec};
use runi_io::{StorageError, library_message};
use runi_model::ir::WriteMode;
use runi_model::scalar::Duration;
use schema::SchemaEvolution;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use widen::check_types;

/// The context of errors that are unrelated to the rows.
const ACCESS: &str = "cannot access a Delta table";

/// A table that a sink writes to. Its columns are compared with the table before any rows are
/// written.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeltaSinkTable {
    /// The name of the sink.
    sink: String,
    path: PathBuf,
    /// The journal must not contain credentials, so phase two sets this again.
    #[serde(skip)]
    stores: ObjectStores,
    #[serde(skip)]
    cache: TableCache,
    /// The [seed](runi_io::dataset::WriterState::seed) of the scenario, which survives its renames.
    /// Phase one of a load sets it.
    #[serde(default)]
    writer: Option<String>,
    mode: WriteMode,
    /// Whether existing rows survive the commit. If not, it also replaces the schema.
    keeps_rows: bool,
    /// Whether the key of the write mode identifies a row, so that a match counts as an update.
    #[serde(skip)]
    counts_updates: bool,
    /// The columns that an upsert does not write. Updated rows keep their values.
    #[serde(skip)]
    kept_columns: Vec<String>,
    partitioned_by: Vec<String>,
    /// The columns in which the sink writes sensitive values.
    labeled_columns: Vec<String>,
    /// Whether the commit enables deletion vectors.
    deletion_vectors: bool,
    /// The retention period that the commit sets for old versions.
    time_travel: Option<Duration>,
    #[serde(skip)]
    query_engine: Option<Arc<dyn SinkQueryEngine>>,
    /// They read and write the data files. Only set on the driver of a distributed run.
    #[serde(skip)]
    executors: Option<Arc<dyn SinkExecutors>>,
    /// Stops phase one between two data files. Phase two cannot be interrupted.
    #[serde(skip)]
    interrupt: Arc<AtomicBool>,
    /// The columns of the sink, with their physical names if the table has column mapping.
    schema: StructType,
    #[serde(default)]
    mapping: ColumnMapping,
    /// Custom metadata for the `commitInfo` action.
    notes: HashMap<String, serde_json::Value>,
}

impl DeltaSinkTable {
    fn check_interrupt(&self) -> Result<(), StorageError> {
        if self.interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }
        Ok(())
    }

    /// Compares the columns with an existing table.
    fn open(
        stores: &ObjectStores,
        cache: &TableCache,
        spec: &SinkSpec<'_>,
        target: &Path,
        fields: &[FieldRef],
    ) -> Result<Self, StorageError> {
        let rejected = |message: String| StorageError::sink(spec.name, message);
        let schema: StructType =
            schema_of(fields, &[])
                .as_ref()
                .try_into_kernel()
                .map_err(|error| {
                    let why = library_message(&error);
                    rejected(format!(
                        "a Delta table does not support these columns: {why}"
                    ))
                })?;
        if target.to_str().is_none() {
            return Err(rejected(
                "the path of a Delta table must be UTF-8".to_owned(),
            ));
        }

        let mut notes: HashMap<_, _> = spec
            .metadata
            .iter()
            .map(|(key, value)| (key.clone(), value.clone().into()))
            .collect();
        notes.insert(commit::RUN_ID.to_owned(), spec.run_id.into());

        // A repeated append replaces the table of its interval. Phase one checks the final choice.
        let appends_own_table = spec.path_template.is_some() && *spec.mode == WriteMode::Append;
        let is_replaced = appends_own_table || spec.dataset.resolution == Resolution::FullRefresh;
        let is_upsert = matches!(spec.mode, WriteMode::Replace { .. });
        let mut table = Self {
            sink: spec.name.to_owned(),
            path: target.to_owned(),
            stores: stores.clone(),
            cache: cache.clone(),
            writer: None,
            mode: spec.mode.clone(),
            keeps_rows: spec.mode.is_incremental() && !is_replaced,
            counts_updates: is_upsert && spec.key_is_unique,
            kept_columns: Vec::new(),
            partitioned_by: spec.partition.to_vec(),
            labeled_columns: spec.dataset.layout.labeled_columns().cloned().collect(),
            deletion_vectors: spec.deletion_vectors,
            time_travel: spec.time_travel,
            query_engine: spec.query_engine.clone(),
            executors: None,
            interrupt: Arc::clone(&spec.interrupt),
            schema,
            mapping: ColumnMapping::default(),
            notes,
        };

        let find = || table.wait(cache.load(stores, &table.path));
        let found = match find()? {
            Some(found) => found,
            None => match storage::storage(stores, target).check_empty() {
                Ok(()) => return Ok(table),
                // Another writer may have created the table just now.
                Err(error) => find()?.ok_or(error)?,
            },
        };

        let config = found.config();
        table.schema =
            mapping::assign(&table.schema, config).map_err(|error| table.failed(error))?;
        table.mapping = table.mapping_for(config);

        let incompatible = |error: IncompatibleTable| rejected(error.to_string());
        if table.keeps_rows {
            check_names(spec, &found.lazy.schema()).map_err(incompatible)?;
            check_types(spec, fields, &found.lazy.arrow_schema()).map_err(incompatible)?;
        }
        table.check(config).map_err(incompatible)?;
        table.constraints(Some(config)).map_err(incompatible)?;

        let updates_rows = table.mode.is_incremental() && table.mode != WriteMode::Append;
        if updates_rows && protocol::has_change_feed(config) {
            return Err(incompatible(IncompatibleTable::ChangeFeed));
        }

        ownership::check_metadata_columns(spec, &found).map_err(incompatible)?;
        table.kept_columns = table.columns_to_keep(config).map_err(incompatible)?;
        Ok(table)
    }

    /// The column mapping with which the load reads and writes this version of the table.
    fn mapping_for(&self, config: &TableConfiguration) -> ColumnMapping {
        let mut current = mapping::of_load(&self.schema, config);
        if matches!(self.mode, WriteMode::History { .. }) {
            current.columns.push(mapping::staged_only(DELETED));
        }
        current
    }

    /// The newest version of the table, and its state.
    async fn load_with_state(&self) -> DeltaResult<(Option<Arc<TableSnapshot>>, StoredDataset)> {
        self.cache.load_with_state(&self.stores, &self.path).await
    }

    /// Lists the files of a version, which takes time for each of them.
    fn files_of<'a>(
        &self,
        found: Option<&'a TableSnapshot>,
    ) -> Result<Option<&'a DeltaTableState>, StorageError> {
        found.map(|found| self.wait(found.files())).transpose()
    }

    /// Fails if the rows cannot be written to the table.
    fn check(&self, config: &TableConfiguration) -> Result<(), IncompatibleTable> {
        protocol::check_supported(config.protocol())?;
        if !mapping::is_current(&self.schema, self.mapping.mode, config) {
            return Err(IncompatibleTable::ChangedMapping);
        }

        if self.keeps_rows {
            schema::check_spelling(&self.schema, &config.logical_schema())?;
        }
        self.check_partitions(config.metadata().partition_columns())?;
        self.new_schema(config).map(|_| ())
    }

    fn check_partitions(&self, table: &[String]) -> Result<(), IncompatibleTable> {
        if self.partitioned_by == table {
            return Ok(());
        }

        let columns = table.to_vec();
        let mut omitted = columns.clone();
        omitted.retain(|name| !self.schema.contains(name));

        Err(if columns.is_empty() {
            IncompatibleTable::NotPartitioned
        } else if omitted.is_empty() {
            IncompatibleTable::OtherPartitions { columns }
        } else {
            IncompatibleTable::OmittedPartitions { columns, omitted }
        })
    }

    /// The columns of the table after a commit.
    fn schema_after(
        &self,
        config: Option<&TableConfiguration>,
    ) -> Result<StructType, IncompatibleTable> {
        let Some(config) = config else {
            return Ok(self.schema.clone());
        };
        Ok(self
            .new_schema(config)?
            .unwrap_or_else(|| config.logical_schema().as_ref().clone()))
    }

    /// The columns of the table after a commit, if they change.
    fn new_schema(
        &self,
        config: &TableConfiguration,
    ) -> Result<Option<StructType>, IncompatibleTable> {
        let evolution = SchemaEvolution {
            keeps_rows: self.keeps_rows,
            has_contract: self.notes.contains_key(runi_io::sink::CONTRACT),
            is_managed: schema::is_managed(config),
        };
        schema::changed(&self.schema, &config.logical_schema(), evolution)
    }

    /// Blocks on a delta-rs operation.
    fn wait<T: Send>(
        &self,
        work: impl Future<Output = DeltaResult<T>> + Send,
    ) -> Result<T, StorageError> {
        block_on(ACCESS, work)?.map_err(|error| self.failed(error))
    }

    /// Reports operating system and object store errors, such as a full disk, as I/O errors.
    fn failed(&self, error: DeltaTableError) -> StorageError {
        match io_error(&error) {
            Some(source) => StorageError::Io {
                action: "write",
                path: self.path.clone(),
                source,
            },
            None => StorageError::sink(&self.sink, message(&error)),
        }
    }
}

/// Rejects a table that has a column under the old name of a field, because its rows would have
/// null in the new column.
fn check_names(spec: &SinkSpec<'_>, table: &StructType) -> Result<(), IncompatibleTable> {
    let is_old =
        |(from, to): &&(String, String)| table.field(from).is_some() && table.field(to).is_none();
    let Some((from, to)) = spec.renamed.iter().find(is_old) else {
        return Ok(());
    };
    Err(IncompatibleTable::RenamedColumn {
        from: from.clone(),
        to: to.clone(),
    })
}
