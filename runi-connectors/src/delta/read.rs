//! Reads Delta tables. The log of a table lists its Parquet files, which are then read like all
//! Parquet files.

use super::cache::TableCache;
use super::change_feed::{ChangedFile, ChangedRows, changed_files, looks_up_appends, net_changes};
use super::deletion_vector::{ReadError, read_vector};
use super::error::{HistoryGap, UnavailableVersion};
use super::file_statistics::FileStatistics;
use super::log::{earlier_version, io_error, wrapped};
use super::references::path_in_table;
use super::state::state_of;
use super::{mapping, protocol, time_travel};
use crate::common::confined::confined_file;
use crate::object::{ObjectStores, table_file};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use deltalake_core::kernel::{Action, DeletionVectorDescriptor, LogicalFileView};
use deltalake_core::{DeltaTable, DeltaTableError};
use object_store::ObjectStoreExt;
use runi_formats::parquet::{
    ColumnMapping, DeletedRows, MappingMode, ParquetFile, ParquetReader, VersionedTableName,
    read_table_footers,
};
use runi_formats::typed::{BatchLayout, InputDigest, SourceFields};
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_io::digests::TablePartition;
use runi_io::path::is_directory;
use runi_io::payload::Payload;
use runi_io::runtime::block_on;
use runi_io::source::local::{check_inside, display_path, no_input, resolve};
use runi_io::source::{
    DataFile, OpenSource, ReadOptions, SourceIdentity, SourceReader, SourceSnapshot, SourceSpec,
    SourceStatus, drift,
};
use runi_model::ir::{TimeTravel, scheme};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The version of a table that a source reads.
struct DeltaLogSnapshot {
    /// The ID that the table got when it was created.
    id: String,
    version: u64,
    schema: SchemaRef,
    /// The files of this version, sorted by path.
    files: Vec<ActiveFile>,
    mapping: ColumnMapping,
    /// Why the log cannot tell which rows are new. `None` if it can, or if all rows are wanted.
    history_gap: Option<HistoryGap>,
    /// The changes of a change data feed since the checkpoint. If there are any, they replace `files`.
    changes: Vec<ChangedFile>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ActiveFile {
    path: String,
    bytes: u64,
    /// By the logical names of the columns.
    pub(super) partition: HashMap<String, Option<String>>,
    /// The file's statistics as JSON. Only loaded if there are predicates.
    #[serde(skip)]
    statistics: Option<String>,
    pub(super) vector: Option<DeletionVectorDescriptor>,
    /// The only rows to read, for a change data feed.
    pub(super) changed_rows: Option<ChangedRows>,
}

/// Opens the files of a source's table.
pub(super) struct TableFiles<'a> {
    stores: &'a ObjectStores,
    pub(super) spec: &'a SourceSpec<'a>,
    root: &'a Path,
    pub(super) display_name: &'a str,
    pub(super) mapping: &'a ColumnMapping,
}

impl TableFiles<'_> {
    pub(super) fn open(&self, file: &ActiveFile) -> Result<DataFile, StorageError> {
        self.open_path(&file.path, file.bytes)
    }

    fn open_path(&self, path: &str, bytes: u64) -> Result<DataFile, StorageError> {
        data_file(
            self.stores,
            self.spec,
            self.root,
            self.display_name,
            path,
            bytes,
        )
    }

    /// The rows to skip in a file that has this many.
    pub(super) fn deleted_rows(
        &self,
        file: &ActiveFile,
        rows: i64,
    ) -> Result<DeletedRows, StorageError> {
        if let Some(changed) = &file.changed_rows {
            return Ok(DeletedRows(changed.complement(rows.unsigned_abs())));
        }
        let Some(vector) = &file.vector else {
            return Ok(DeletedRows::default());
        };

        read_vector(vector, rows, |path, bytes| self.open_path(path, bytes)).map_err(|error| {
            match error {
                ReadError::Invalid(why) => self.spec.bad_input(
                    &format!("{}/{}", self.display_name, file.path),
                    format!("has a deletion vector that {why}"),
                ),
                ReadError::Engine(error) => error,
            }
        })
    }

    pub(super) fn history_gap(&self, gap: &HistoryGap) -> StorageError {
        history_gap(self.spec, self.display_name, gap)
    }
}

fn history_gap(spec: &SourceSpec<'_>, table: &str, gap: &HistoryGap) -> StorageError {
    let mut precautions = Vec::new();
    // A cursor cannot see deletes.
    if spec.location.shape.deleted.is_none() {
        precautions.push("switch to a cursor such as `since=updated_at` before that reload");
    }
    match gap {
        HistoryGap::RowsChanged(_) => {
            precautions.push("merge from the table's `delta.enableChangeDataFeed`");
        }
        HistoryGap::Expired(_) => precautions.push(
            "raise the table's `delta.logRetentionDuration` (`time_travel=` if a Runi sink writes it)",
        ),
        _ => {}
    }

    let mut message = format!(
        "{gap}, so its new rows cannot be told apart; reload everything with `--full-refresh`"
    );
    if !precautions.is_empty() {
        message.push_str("; to avoid this in the future, ");
        message.push_str(&precautions.join(", or "));
    }
    spec.bad_input(table, message)
}

struct DeltaSourceTable {
    /// The path for messages.
    display_name: String,
    root: PathBuf,
    log: DeltaLogSnapshot,
}

/// What the driver has selected from the log. Executors get it with the snapshot and do not read
/// the log, whose version may no longer list a new file that has been compacted.
#[derive(Serialize, Deserialize)]
struct LogSelection {
    /// The path in the location of the source.
    location: String,
    id: String,
    version: u64,
    /// An IPC stream without batches, in hexadecimal.
    schema: String,
    mapping: ColumnMapping,
    files: Vec<ActiveFile>,
}

/// Opens the version of a table that its location or [`SourceSpec::snapshot`] selects.
///
/// # Errors
/// Fails if the table is missing or damaged, or if the contract does not allow its drift.
pub(super) fn open(
    stores: &ObjectStores,
    cache: &TableCache,
    spec: &SourceSpec<'_>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let DeltaSourceTable {
        display_name,
        root,
        mut log,
    } = match spec.snapshot {
        Some(snapshot) => table_of_snapshot(spec, snapshot)?,
        None => table(stores, cache, spec)?,
    };

    // A newer version is an input even without rows. The checkpoint must pass it before it expires.
    let checkpoint = spec.read_before.and_then(|it| it.version(spec.name));
    let has_new_version = checkpoint.is_some_and(|(since, _)| since < log.version);
    let is_unchanged = log.files.is_empty() && log.changes.is_empty() && !has_new_version;
    if let Some(contract) = spec.contract
        && spec.read_before.is_some()
        && is_unchanged
    {
        return Ok(OpenSource::empty(contract));
    }

    let columns = with_deleted_field(spec, &display_name, &log.schema)?;
    let (fields, drift) = SourceFields::new(spec, &display_name, &columns)?;
    let drift = drift::check(spec, drift)?;

    let table = TableFiles {
        stores,
        spec,
        root: &root,
        display_name: &display_name,
        mapping: &log.mapping,
    };
    if !log.changes.is_empty() {
        log.files = net_changes(&table, &fields, &log.schema, &log.changes)?;
    }

    let verifies_statistics = spec.demand.is_some_and(|demand| demand.verifies_statistics);

    let mut needed = Vec::new();
    for active in log.files {
        if !spec.needs(&active.partition) {
            continue;
        }

        let mut is_needed = active.may_be_in_scope(spec, &fields, &log.schema, &log.mapping);
        if !is_needed && verifies_statistics {
            let file = table.open(&active)?;
            is_needed = active.has_rows_in_scope(spec, &fields, &log.mapping, file, options)?;
        }
        if is_needed {
            needed.push(active);
        }
    }

    let files = needed
        .iter()
        .enumerate()
        .map(|(index, active)| verify_snapshot_file(spec, index, table.open(active)))
        .map(|opened| opened.map(|file| InputDigest::prepare(spec, file)))
        .collect::<Result<Vec<_>, _>>()?;
    let footers = read_table_footers(spec, &files, &log.mapping)
        .map_err(|error| spec.attribute_to_change(error, &files))?;

    let selection = LogSelection {
        location: spec.location.path.clone(),
        id: log.id,
        version: log.version,
        schema: encode_schema(&log.schema)?,
        mapping: log.mapping.clone(),
        files: needed,
    };
    let details = Payload::encode(&selection)?;
    let partitions = selection.files.iter().map(ActiveFile::table_partition);
    let partitions = partitions.collect();

    let mut parts = Vec::new();
    for ((active, file), metadata) in selection.files.into_iter().zip(files).zip(footers) {
        let layout = BatchLayout::new(&fields, metadata.schema(), &active.constants(spec))?;
        let deleted =
            table.deleted_rows(&active, metadata.metadata().file_metadata().num_rows())?;
        parts.push(ParquetFile {
            deleted,
            ..ParquetFile::new(spec, file, metadata, layout)
        });
    }

    let reader = ParquetReader::new(
        parts,
        options.rows_for(&fields.schema),
        Some(VersionedTableName {
            display_name,
            version: log.version,
            partitions,
            details,
        }),
    );
    Ok(OpenSource {
        schema: fields.schema,
        drift,
        rows: Some(reader.rows),
        reader: Box::new(reader),
    })
}

/// Adds the field of `deleted=` to the columns of a table, in the position that it has in the contract.
fn with_deleted_field(
    spec: &SourceSpec<'_>,
    display_name: &str,
    schema: &Schema,
) -> Result<Schema, StorageError> {
    let Some((name, contract)) = spec.location.shape.deleted.as_ref().zip(spec.contract) else {
        return Ok(schema.clone());
    };
    if schema.fields().find(name).is_some() {
        let message = format!("already has a column `{name}`; name another field in `deleted=`");
        return Err(spec.bad_input(display_name, message));
    }

    let later = contract
        .fields
        .iter()
        .skip_while(|field| field.name != *name);
    let next = later
        .filter_map(|field| schema.index_of(&field.name).ok())
        .min();
    let mut fields = schema.fields().to_vec();
    let field = Field::new(name, DataType::Boolean, false);
    fields.insert(next.unwrap_or(fields.len()), Arc::new(field));
    Ok(Schema::new(fields))
}

/// The table as the driver has found it.
fn table_of_snapshot(
    spec: &SourceSpec<'_>,
    snapshot: &SourceSnapshot,
) -> Result<DeltaSourceTable, StorageError> {
    let details = snapshot.details.as_ref();
    let selection = details.map(Payload::decode::<LogSelection>).transpose()?;

    // With redirected outputs, a run tries two locations. Only one is that of the driver's table.
    let selection = selection
        .filter(|selection| selection.location == spec.location.path)
        .ok_or_else(|| no_input(spec))?;

    let root = table_root(spec)?;
    Ok(DeltaSourceTable {
        display_name: display_path(spec.root, &root),
        root,
        log: DeltaLogSnapshot {
            id: selection.id,
            version: selection.version,
            schema: decode_schema(&selection.schema)?,
            files: selection.files,
            mapping: selection.mapping,
            history_gap: None,
            changes: Vec::new(),
        },
    })
}

/// On an executor, checks that the data file with this `index` is the driver's.
fn verify_snapshot_file(
    spec: &SourceSpec<'_>,
    index: usize,
    opened: Result<DataFile, StorageError>,
) -> Result<DataFile, StorageError> {
    let Some(expected) = spec.snapshot.and_then(|snapshot| snapshot.files.get(index)) else {
        return opened;
    };

    let found = match opened {
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => None,
        opened => Some(opened?),
    };
    expected.verify(spec.name, found)
}

fn encode_schema(schema: &Schema) -> Result<String, StorageError> {
    StreamWriter::try_new(Vec::<u8>::new(), schema)
        .and_then(StreamWriter::into_inner)
        .map(hex::encode)
        .map_err(|error| StorageError::bug("cannot serialize a schema", error))
}

fn decode_schema(text: &str) -> Result<SchemaRef, StorageError> {
    const READING: &str = "cannot read the driver's schema";

    let bytes = hex::decode(text).map_err(|error| StorageError::bug(READING, error))?;
    let stream = StreamReader::try_new(bytes.as_slice(), None)
        .map_err(|error| StorageError::bug(READING, error))?;
    Ok(stream.schema())
}

/// Identifies a table by its ID, which survives a move.
///
/// # Errors
/// As [`open`], except for drift.
pub(super) fn status(
    stores: &ObjectStores,
    cache: &TableCache,
    spec: &SourceSpec<'_>,
) -> Result<SourceStatus, StorageError> {
    let identity = SourceIdentity {
        server: None,
        table: table(stores, cache, spec)?.log.id,
    };
    Ok(SourceStatus {
        identity: Some(identity),
        ..SourceStatus::default()
    })
}

/// The data files of the table. `None` if some of their rows are deleted, or their columns have other
/// names.
///
/// # Errors
/// As [`open`], except for drift.
pub(super) fn list_files(
    stores: &ObjectStores,
    cache: &TableCache,
    spec: &SourceSpec<'_>,
) -> Result<Option<Vec<DataFile>>, StorageError> {
    let DeltaSourceTable {
        display_name,
        root,
        log,
    } = table(stores, cache, spec)?;
    if log.mapping.mode != MappingMode::None || !log.changes.is_empty() {
        return Ok(None);
    }

    let file = |active: &ActiveFile| {
        active
            .vector
            .is_none()
            .then(|| {
                data_file(
                    stores,
                    spec,
                    &root,
                    &display_name,
                    &active.path,
                    active.bytes,
                )
            })
            .transpose()
    };
    log.files.iter().map(file).collect()
}

/// Finds the table, and reads its log.
fn table(
    stores: &ObjectStores,
    cache: &TableCache,
    spec: &SourceSpec<'_>,
) -> Result<DeltaSourceTable, StorageError> {
    let root = table_root(spec)?;
    let display_name = display_path(spec.root, &root);
    let bad = |message: String| spec.bad_input(&display_name, message);

    let log = match block_on(
        "cannot access a Delta table",
        read_log(stores, cache, &root, spec),
    )? {
        Ok(Some(log)) => log,
        Ok(None) if runi_io::path::remote_address(&root).is_some() => return Err(no_input(spec)),
        Ok(None) => {
            return Err(bad(
                "cannot be read as a Delta table: its log is empty".to_owned()
            ));
        }
        Err(DeltaTableError::GenericError { source }) if source.is::<UnavailableVersion>() => {
            return Err(bad(source.to_string()));
        }
        Err(error) => {
            let damaged = || {
                bad(format!(
                    "cannot be read as a Delta table: {}",
                    super::log::message(&error)
                ))
            };
            return Err(
                io_error(&error).map_or_else(damaged, StorageError::io("read", &display_name))
            );
        }
    };

    if let Some(gap) = &log.history_gap {
        return Err(history_gap(spec, &display_name, gap));
    }
    Ok(DeltaSourceTable {
        display_name,
        root,
        log,
    })
}

/// The address or the directory of a table.
fn table_root(spec: &SourceSpec<'_>) -> Result<PathBuf, StorageError> {
    match scheme(&spec.location.path) {
        Some(_) => Ok(PathBuf::from(&spec.location.path)),
        None => local_table(spec),
    }
}

/// The directory of a table, without links.
fn local_table(spec: &SourceSpec<'_>) -> Result<PathBuf, StorageError> {
    let root = resolve(spec)?;
    if !is_directory(&root)? {
        return Err(no_input(spec));
    }
    check_inside(spec, &root)?;
    if !is_directory(&root.join("_delta_log"))? {
        // The first load creates the directory for its staged files before it creates the table.
        if has_only_hidden_entries(&root).map_err(StorageError::io("read", &root))? {
            return Err(no_input(spec));
        }

        let display_name = display_path(spec.root, &root);
        return Err(spec.bad_input(
            &display_name,
            "is not a Delta table: it has no `_delta_log`",
        ));
    }
    root.canonicalize().map_err(StorageError::io("read", &root))
}

fn has_only_hidden_entries(directory: &Path) -> std::io::Result<bool> {
    for entry in std::fs::read_dir(directory)? {
        if !entry?.file_name().as_encoded_bytes().starts_with(b".") {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A file of the log. It must be a regular file inside the directory of the table.
fn data_file(
    stores: &ObjectStores,
    spec: &SourceSpec<'_>,
    root: &Path,
    display_name: &str,
    path: &str,
    bytes: u64,
) -> Result<DataFile, StorageError> {
    let Some(relative) = path_in_table(root, path) else {
        return Err(spec.bad_input(
            display_name,
            format!("refers to the file `{path}`, which is outside of the table"),
        ));
    };
    match runi_io::path::remote_address(root) {
        Some(address) => table_file(stores, address, &relative, bytes),
        None => {
            let rejected = |why: String| {
                spec.bad_input(display_name, format!("refers to an invalid file: {why}"))
            };
            let file =
                confined_file(root, &relative).map_err(|error| error.into_storage(rejected))?;
            runi_io::source::local::data_file(spec, file)
        }
    }
}

impl ActiveFile {
    fn table_partition(&self) -> TablePartition {
        self.partition.clone().into_iter().collect()
    }

    /// The values that all rows of the file share.
    fn constants(&self, spec: &SourceSpec<'_>) -> HashMap<String, Option<String>> {
        let is_deleted = self.changed_rows.as_ref().is_some_and(|it| it.are_deleted);
        let field = spec.location.shape.deleted.clone();

        let mut constants = self.partition.clone();
        constants.extend(field.map(|name| (name, Some(is_deleted.to_string()))));
        constants
    }

    pub(super) fn new(
        path: String,
        bytes: i64,
        partition: HashMap<String, Option<String>>,
        statistics: Option<String>,
        vector: Option<DeletionVectorDescriptor>,
    ) -> Self {
        // The protocol treats an empty string as null.
        let partition = partition
            .into_iter()
            .map(|(name, value)| (name, value.filter(|value| !value.is_empty())))
            .collect();
        Self {
            path,
            bytes: u64::try_from(bytes).unwrap_or(0),
            partition,
            statistics,
            vector,
            changed_rows: None,
        }
    }

    /// Replaces the physical names of the partition columns.
    fn rename_partition(&mut self, columns: &[String], mapping: &ColumnMapping) {
        let mut stored = std::mem::take(&mut self.partition);
        for name in columns {
            let value = stored.remove(mapping.physical_name(name));
            self.partition.insert(name.clone(), value.flatten());
        }
    }

    /// Reads the `file` to find out what its statistics should tell.
    fn has_rows_in_scope(
        &self,
        spec: &SourceSpec<'_>,
        fields: &SourceFields,
        mapping: &ColumnMapping,
        file: DataFile,
        options: &ReadOptions,
    ) -> Result<bool, StorageError> {
        let Some(metadata) = read_table_footers(spec, std::slice::from_ref(&file), mapping)?.pop()
        else {
            return Ok(true);
        };
        let layout = BatchLayout::new(fields, metadata.schema(), &self.partition)?;
        let parts = vec![ParquetFile::new(spec, file, metadata, layout)];
        let reader = ParquetReader::new(parts, options.rows_for(&fields.schema), None);

        while let Some(mut piece) = reader.next()? {
            while let Some(decoded) = piece.next_batch()? {
                let mut predicates = spec.pruning_predicates();
                if predicates.all(|predicate| predicate.accepts_any(&decoded.rows.batch)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether the statistics allow a row in the scope. `table` has the columns of the table.
    fn may_be_in_scope(
        &self,
        spec: &SourceSpec<'_>,
        fields: &SourceFields,
        table: &Schema,
        mapping: &ColumnMapping,
    ) -> bool {
        let statistics = FileStatistics::new(self.statistics.as_deref());
        spec.pruning_predicates().all(|comparison| {
            let index = fields.schema.index_of(&comparison.column).ok();
            let name = index.and_then(|index| fields.columns.get(index)?.as_deref());
            let column = name.and_then(|name| table.field_with_name(name).ok());
            column.is_none_or(|column| {
                statistics.allow(
                    comparison,
                    mapping.physical_name(column.name()),
                    column.data_type(),
                )
            })
        })
    }
}

/// The files added after version `since`, which was read by a run that finished at `ended`.
async fn new_files(
    table: &DeltaTable,
    since: u64,
    ended: SystemTime,
) -> Result<Result<Vec<ActiveFile>, HistoryGap>, DeltaTableError> {
    let newest = table.snapshot()?.version();
    if newest < since {
        return Ok(Err(HistoryGap::Rewound { newest, since }));
    }

    let mut files = Vec::new();
    let mut has_new_metadata = false;
    for version in since..=newest {
        let Some(entry) = table.log_store().read_commit_entry(version).await? else {
            if version == since {
                continue;
            }
            return Ok(Err(HistoryGap::Expired(version)));
        };

        for action in parse_entry(&entry, version)? {
            match action {
                Action::CommitInfo(info) if version == since => {
                    let written_at = info
                        .timestamp
                        .and_then(|at| u64::try_from(at).ok())
                        .map(Duration::from_millis);
                    if written_at.is_some_and(|at| SystemTime::UNIX_EPOCH + at > ended) {
                        return Ok(Err(HistoryGap::Recreated));
                    }
                }
                _ if version == since => {}
                Action::Metadata(_) => has_new_metadata = true,
                Action::Remove(file) if file.data_change => {
                    return Ok(Err(HistoryGap::RowsChanged(version)));
                }
                Action::Remove(file)
                    if files.iter().any(|new: &ActiveFile| new.path == file.path) =>
                {
                    let found = table
                        .log_store()
                        .object_store(None)
                        .head(&object_store::path::Path::parse(&file.path)?)
                        .await;
                    if matches!(found, Err(object_store::Error::NotFound { .. })) {
                        return Ok(Err(HistoryGap::Vacuumed(version)));
                    }
                }
                // Compacted files have no new rows.
                Action::Add(file) if file.data_change => {
                    files.push(ActiveFile::new(
                        file.path,
                        file.size,
                        file.partition_values,
                        file.stats,
                        file.deletion_vector,
                    ));
                }
                _ => {}
            }
        }
    }

    // With column mapping, a commit can replace all values of a column without touching a file.
    let config = table.snapshot()?.snapshot().table_configuration();
    if has_new_metadata && mapping::mode(config) != MappingMode::None {
        let Some(earlier) = earlier_version(table, since).await? else {
            return Ok(Err(HistoryGap::Expired(since)));
        };
        if has_remapped_columns(&earlier, table)? {
            return Ok(Err(HistoryGap::ColumnReplaced(since)));
        }
    }

    Ok(Ok(files))
}

/// Hides the column in which a sink stores the load of each row.
fn without_load_column(schema: &Schema) -> SchemaRef {
    let mut fields = schema.fields().to_vec();
    fields.retain(|field| field.name() != LOAD_COLUMN);
    Arc::new(Schema::new(fields))
}

/// Runs only check the labels of the latest version, so sensitive tables have no time travel.
async fn selected_version(
    latest: &DeltaTable,
    as_of: TimeTravel,
) -> Result<DeltaTable, DeltaTableError> {
    let selected = time_travel::load(latest, as_of).await?;
    let selected = selected.ok_or_else(|| wrapped(UnavailableVersion::NotInLog))?;

    for version in [latest, &selected] {
        let state = state_of(version).await?.state;
        if state.is_some_and(|state| state.sensitive_columns().next().is_some()) {
            return Err(wrapped(UnavailableVersion::Sensitive));
        }
    }
    Ok(selected)
}

/// Whether the rows of an `earlier` version have labels that the latest one lacks.
async fn has_lost_labels(
    earlier: &DeltaTable,
    latest: &DeltaTable,
) -> Result<bool, DeltaTableError> {
    let Some(earlier) = state_of(earlier).await?.state else {
        return Ok(false);
    };

    Ok(match state_of(latest).await?.state {
        Some(latest) => earlier.layout.has_more_labels(&latest.layout),
        None => earlier.layout.labeled_columns().next().is_some(),
    })
}

/// Whether the column mapping of the latest version would miss values in the files of an `earlier`
/// one. They would be read as null, so earlier rows change, and a delete could lose its key.
fn has_remapped_columns(
    earlier: &DeltaTable,
    latest: &DeltaTable,
) -> Result<bool, DeltaTableError> {
    let (earlier, latest) = (earlier.snapshot()?, latest.snapshot()?);
    let before = mapping::of_table(earlier.snapshot().table_configuration());
    let after = mapping::of_table(latest.snapshot().table_configuration());

    let is_replaced = mapping::has_replaced_field(&before.columns, &after.columns);

    // With a mapping, a file only keeps the values of the latest partition columns.
    let old_partitions = earlier.metadata().partition_columns().iter();
    let new_partitions = latest.metadata().partition_columns().iter();
    let old_names = old_partitions.map(|name| before.physical_name(name));
    let new_names = new_partitions.map(|name| after.physical_name(name));
    let is_repartitioned = after.mode != MappingMode::None && old_names.ne(new_names);

    Ok(is_replaced || is_repartitioned)
}

/// The changes in the versions after `since`.
async fn changes_after(
    table: &DeltaTable,
    since: u64,
    has_sinks_ahead: bool,
) -> Result<Result<Vec<ChangedFile>, HistoryGap>, DeltaTableError> {
    let state = table.snapshot()?;
    let is_partitioned = !state.metadata().partition_columns().is_empty();

    let mut changes = Vec::new();
    for version in since + 1..=state.version() {
        let Some(entry) = table.log_store().read_commit_entry(version).await? else {
            return Ok(Err(HistoryGap::Expired(version)));
        };
        match changed_files(parse_entry(&entry, version)?, version, is_partitioned) {
            Ok(files) => changes.extend(files),
            Err(gap) => return Ok(Err(gap)),
        }
    }

    // A deleted row has the values of version `since`, or its last ones if a sink is ahead. The run
    // reads them with the labels and the column mapping of the latest version.
    let mut origins = BTreeSet::from([since]);
    if has_sinks_ahead {
        origins.extend(changes.iter().filter_map(ChangedFile::removes_from));
    }
    for version in origins {
        let Some(earlier) = earlier_version(table, version).await? else {
            return Ok(Err(HistoryGap::Expired(version)));
        };
        if has_lost_labels(&earlier, table).await? {
            return Ok(Err(HistoryGap::Relabeled(version)));
        }
        if has_remapped_columns(&earlier, table)? {
            return Ok(Err(HistoryGap::Remapped(version)));
        }
    }
    Ok(Ok(changes))
}

pub(super) fn parse_entry(entry: &[u8], version: u64) -> Result<Vec<Action>, DeltaTableError> {
    let actions = serde_json::Deserializer::from_slice(entry).into_iter();
    actions.collect::<Result<_, _>>().map_err(|error| {
        DeltaTableError::generic(format!("cannot read version {version}: {error}"))
    })
}

/// The newest version of a table. A run has usually loaded it already, to read its state.
async fn load_newest(
    stores: &ObjectStores,
    cache: &TableCache,
    root: &Path,
    spec: &SourceSpec<'_>,
) -> Result<Option<DeltaTable>, DeltaTableError> {
    // The cache does not notice that earlier versions have expired.
    if spec.read_before.is_some() || spec.location.shape.as_of.is_some() {
        return super::log::load(stores, root).await;
    }

    match cache.load(stores, root).await? {
        Some(found) => Ok(Some(found.table().await?.clone())),
        None => Ok(None),
    }
}

/// Goes back to the version that the run has first opened, if there has been a commit since.
async fn pinned_version(
    table: DeltaTable,
    spec: &SourceSpec<'_>,
) -> Result<DeltaTable, DeltaTableError> {
    let state = table.snapshot()?;
    let pinned = spec.pinned_version(state.metadata().id(), state.version());
    let pinned = pinned.map_err(wrapped)?;
    if pinned == state.version() {
        return Ok(table);
    }

    let earlier = earlier_version(&table, pinned).await?;
    earlier.ok_or_else(|| wrapped(UnavailableVersion::NotInLog))
}

/// Reads the log of a table, and returns `None` if there is none. After a checkpoint, the log only has
/// the later changes.
async fn read_log(
    stores: &ObjectStores,
    cache: &TableCache,
    root: &Path,
    spec: &SourceSpec<'_>,
) -> Result<Option<DeltaLogSnapshot>, DeltaTableError> {
    let Some(table) = load_newest(stores, cache, root, spec).await? else {
        return Ok(None);
    };
    let table = match spec.location.shape.as_of {
        Some(as_of) => selected_version(&table, as_of).await?,
        None => table,
    };
    let table = pinned_version(table, spec).await?;

    let state = table.snapshot()?;
    let config = state.snapshot().table_configuration();
    let reads_changes =
        protocol::has_change_feed(config) && spec.read_before.is_some_and(|it| it.only_merges);
    let has_sinks_ahead = spec.read_before.is_some_and(|it| it.sinks_ahead > 0);
    if let Some(read_before) = spec.read_before {
        read_before.set_feed(spec.name, reads_changes);
    }

    let (mut new, mut changes, mut history_gap) = (None, Vec::new(), None);
    if let Some((since, ended)) = spec.read_before.and_then(|it| it.version(spec.name)) {
        match new_files(&table, since, ended).await? {
            Ok(files) if reads_changes && looks_up_appends(spec) => {
                let added = |file| ChangedFile::added(file, state.version());
                (new, changes) = (Some(Vec::new()), files.into_iter().map(added).collect());
            }
            Ok(files) => new = Some(files),
            Err(HistoryGap::RowsChanged(_)) if reads_changes => {
                match changes_after(&table, since, has_sinks_ahead).await? {
                    Ok(files) => (new, changes) = (Some(Vec::new()), files),
                    Err(gap) => history_gap = Some(gap),
                }
            }
            Err(gap) => history_gap = Some(gap),
        }
    }

    let with_statistics = !spec.scope().is_empty();
    let all = || -> Vec<ActiveFile> {
        let files = state.log_data();
        let file = |file: LogicalFileView| {
            let statistics = if with_statistics { file.stats() } else { None };
            let active = ActiveFile::new(
                file.path().into_owned(),
                file.size(),
                file.partition_values_map(),
                statistics,
                file.deletion_vector_descriptor(),
            );
            (file.modification_time(), active)
        };

        // Of two rows that a feed delivers with the same key and ordering value, the later one wins.
        let mut files: Vec<(i64, ActiveFile)> = files.iter().map(file).collect();
        files.sort_by(|(a_time, a), (b_time, b)| (a_time, &a.path).cmp(&(b_time, &b.path)));
        files.into_iter().map(|(_, file)| file).collect()
    };
    if !changes.is_empty() {
        let current = all().into_iter();
        changes.extend(current.map(|file| ChangedFile::current(file, state.version())));
    }
    let mut files: Vec<ActiveFile> = new.unwrap_or_else(all);
    if !reads_changes {
        files.sort_by(|a, b| a.path.cmp(&b.path));
    }

    let mapping = mapping::of_table(config);
    if mapping.mode != MappingMode::None {
        for file in files
            .iter_mut()
            .chain(changes.iter_mut().map(|it| &mut it.file))
        {
            file.rename_partition(state.metadata().partition_columns(), &mapping);
        }
    }

    Ok(Some(DeltaLogSnapshot {
        id: state.metadata().id().to_owned(),
        version: state.version(),
        schema: without_load_column(&state.snapshot().arrow_schema()),
        files,
        mapping,
        history_gap,
        changes,
    }))
}
