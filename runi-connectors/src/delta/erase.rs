//! Permanently erases rows from the current version, from the files of earlier versions, and from
//! the statistics in the log.

use super::checkpoint::create_full;
use super::checksum::SearchedRows;
use super::commit::{CommitPurpose, DeltaChange};
use super::data_file::{NewFile, file_id};
use super::file_statistics::FileStatistics;
use super::log::{actions, wrapped};
use super::maintenance::ExistingTable;
use super::old_files::{ListedFile, OldFile, RowSubset, list};
use super::parts::{parts_metadata, parts_without};
use super::references::is_canonical;
use super::replace::write_rows;
use super::state::{forget_value_ranges, state_of};
use super::{mapping, vacuum};
use crate::common::partition::PartitionValues;
use crate::common::staging::StagingArea;
use crate::object::ObjectStores;
use arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch, StringArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{FieldRef, Schema};
use chrono::{DateTime, Utc};
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError};
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_formats::parquet::MappingMode;
use runi_io::connector::{ErasureFilter, ErasureMatches};
use runi_io::dataset::{DatasetState, LOAD_COLUMN};
use runi_io::path::remote_address;
use runi_io::{StorageError, hive};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use uuid::Uuid;

const LOG: &str = "_delta_log/";

/// A file with rows of the data subject.
struct MatchedFile {
    file: OldFile,
    /// The matching rows, including those masked by a deletion vector.
    rows: BooleanBuffer,
    is_current: bool,
    /// Whether its partition values identify the subject.
    identifies_subject: bool,
}

impl ExistingTable {
    /// As [`ExistingTable::open`], but `None` if there is no table.
    pub(crate) fn find(
        stores: &ObjectStores,
        root: &Path,
        table: &Path,
        interrupt: Arc<AtomicBool>,
    ) -> Result<Option<Self>, StorageError> {
        if remote_address(table).is_some() {
            return Self::try_open(stores, root, table, interrupt);
        }

        let has_log = table
            .join(LOG)
            .try_exists()
            .map_err(StorageError::io("read", table))?;
        has_log
            .then(|| Self::open(stores, root, table, interrupt))
            .transpose()
    }

    pub(crate) fn search(
        &self,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        Ok(self.hits(&self.table.wait(self.load())?, filter)?.1)
    }

    /// See [`Eraser::oldest_data_file`](runi_io::connector::Eraser::oldest_data_file).
    pub(crate) fn oldest_data_file(&self) -> Result<Option<DateTime<Utc>>, StorageError> {
        let table = self.table.wait(self.load())?;
        let stored = self.table.wait(objects(&table))?;

        let files = stored
            .iter()
            .filter(|it| is_data_file(it.location.as_ref()));
        Ok(files.map(creation_time).min())
    }

    /// Erases the matching rows. Every step can be repeated after a crash, because old files are
    /// deleted last. `check` is called before any file is replaced.
    pub(crate) fn erase(
        &self,
        filter: &mut dyn ErasureFilter,

        check: &dyn Fn() -> Result<(), StorageError>,
    ) -> Result<ErasureMatches, StorageError> {
        let mut staging = self.output_lock()?;
        let table = self.table.wait(self.load())?;
        let (hits, found) = self.hits(&table, filter)?;
        if !hits.is_empty() {
            let state = table.snapshot().map_err(|error| self.table.failed(error))?;
            let writable = self.table.check(state.snapshot().table_configuration());
            writable.map_err(|error| StorageError::sink(&self.table.sink, error.to_string()))?;
            check()?;
        }
        let name = |hit: &MatchedFile| hit.file.name.clone();
        let purge = || self.table.wait(self.purge(hits.iter().map(name).collect()));
        if !hits.iter().any(|hit| hit.is_current) {
            return purge().map(|()| found);
        }

        let mut change = DeltaChange::new(&self.table, CommitPurpose::Erase);
        for hit in hits.iter().filter(|hit| hit.is_current) {
            let rest = self.rewrite_remaining_rows(&table, hit, &mut staging)?;
            change.files.extend(rest);
            change.removed.insert(name(hit), hit.file.vector.clone());
        }

        let (_, stored) = self.table.wait(self.table.load_with_state())?;
        let state = table.snapshot().map_err(|error| self.table.failed(error))?;
        let searched = SearchedRows::default();
        change.update_checksum(Some(state), &stored, &state.schema(), &searched, None)?;
        self.commit(change, staging, purge).map(|()| found)
    }

    /// Searches all data files in the directory, whichever version they belong to.
    fn hits(
        &self,
        table: &DeltaTable,
        filter: &mut dyn ErasureFilter,
    ) -> Result<(Vec<MatchedFile>, ErasureMatches), StorageError> {
        let state = table.snapshot().map_err(|error| self.table.failed(error))?;
        let mut files = list(state);
        // Such a file may belong to another table, or look like a file of an old version.
        if !files.iter().all(|file| is_canonical(&file.name)) {
            let why = "the Delta log has absolute or unnormalized file paths, so rows cannot be \
                       erased safely; copy the rows to a new table";
            return Err(StorageError::sink(&self.table.sink, why));
        }

        let current: BTreeSet<String> = files.iter().map(|file| file.name.clone()).collect();
        let stored = self.table.wait(objects(table))?;
        self.check_searchable(&stored, filter)?;

        let stored = stored
            .into_iter()
            .map(|object| (object.location.to_string(), object.size));
        let old = stored.filter(|(name, _)| is_data_file(name) && !current.contains(name));
        files.extend(old.map(|(name, bytes)| ListedFile {
            values: hive::values(&name).collect(),
            name,
            bytes,
            rows: None,
            vector: None,
        }));
        let columns = state.snapshot().arrow_schema();
        let mut hits = Vec::new();
        let mut found = ErasureMatches::default();
        for file in self.table.old_files(files)? {
            let of_partition = columns
                .fields()
                .iter()
                .filter(|field| file.partition.has(field.name()));
            let (own, mut whole) = (file.schema(), file.clone());
            self.check_dropped_columns(&own)?;
            let fields: Vec<FieldRef> = own
                .fields()
                .iter()
                .chain(of_partition)
                .filter(|field| field.name() != LOAD_COLUMN)
                .filter(|field| filter.needs(field.name()) || filter.suspects(field.name()))
                .cloned()
                .collect();
            if fields.is_empty() {
                continue;
            }
            let failed = |error: runi_formats::encode::EncodeError| {
                error.at(&self.table.sink, &self.table.path)
            };
            let is_current = current.contains(&file.name);
            let mut rows = BooleanBufferBuilder::new(file.stored_rows());
            whole.deleted = Arc::default();
            for batch in whole
                .rows(RowSubset::Remaining, Arc::new(Schema::new(fields)))
                .map_err(failed)?
            {
                let row_matches = filter.match_rows(&batch.map_err(failed)?)?;
                let range = rows.len()..rows.len() + row_matches.own.len();
                let visible = if is_current {
                    file.deleted.kept(range)
                } else {
                    BooleanBuffer::new_unset(range.len())
                };
                let count = |rows: BooleanBuffer| rows.count_set_bits() as u64;
                found.rows += count(&row_matches.own & &visible);
                found.old_rows += count(&row_matches.own & &!&visible);
                found.shared_rows += count(&row_matches.shared & &visible);
                found.has_old_shared_rows |= count(&row_matches.shared & &!&visible) > 0;
                rows.append_buffer(&row_matches.own);
            }
            let rows = rows.finish();
            if rows.count_set_bits() > 0 {
                let identifies_subject = identifies_subject(&file.partition, &columns, filter)?;
                found.is_in_paths |= identifies_subject;
                hits.push(MatchedFile {
                    file,
                    rows,
                    is_current,
                    identifies_subject,
                });
            }
        }
        // The log also has the partitions of files that are gone.
        if state
            .metadata()
            .partition_columns()
            .iter()
            .any(|name| filter.needs(name))
        {
            for directory in self.table.wait(directories_in_log(table))? {
                let partition = PartitionValues(hive::values(&directory).collect());
                found.is_in_paths |= identifies_subject(&partition, &columns, filter)?;
            }
        }
        Ok((hits, found))
    }

    /// Rejects a table that can have values of the subject where the search does not look.
    fn check_searchable(
        &self,
        stored: &[ObjectMeta],
        filter: &dyn ErasureFilter,
    ) -> Result<(), StorageError> {
        let table = &self.table;
        let is_change_file =
            |object: &ObjectMeta| object.location.as_ref().starts_with("_change_data/");
        let is_mapped = table.mapping.mode != MappingMode::None;

        let why = if stored.iter().any(is_change_file) {
            "the table has change files in `_change_data`, from which rows cannot be erased; disable \
             its change data feed, and vacuum it"
        } else if is_mapped && table.partitioned_by.iter().any(|name| filter.needs(name)) {
            "a partition column identifies the subject, but with column mapping, the files of earlier \
             versions do not tell their partition; copy the rows to a new table"
        } else {
            return Ok(());
        };
        Err(StorageError::sink(&table.sink, why))
    }

    /// A dropped column has no logical name, so the filter cannot tell whether it identifies the subject.
    fn check_dropped_columns(&self, file: &Schema) -> Result<(), StorageError> {
        let mut names = file.fields().iter().map(|field| field.name());
        if !names.any(|name| self.table.mapping.is_dropped(name)) {
            return Ok(());
        }

        let why = "a data file still has a dropped column, which cannot be searched; rewrite the \
                   files, as `REORG TABLE … APPLY (PURGE)` does in Spark, and vacuum the table";
        Err(StorageError::sink(&self.table.sink, why))
    }

    /// Rewrites the remaining rows of a file. The new file records their loads even if it is
    /// empty, so that a run can still replace them.
    fn rewrite_remaining_rows(
        &self,
        table: &DeltaTable,
        hit: &MatchedFile,
        staging: &mut StagingArea,
    ) -> Result<Option<NewFile>, StorageError> {
        let erased = &hit.rows & &hit.file.deleted.kept(0..hit.rows.len());
        let parts = parts_without(&hit.file, &erased);
        let file = hit.file.clone().with_found(erased);
        let rows = file.count(RowSubset::Remaining) as u64;
        if rows == 0 && hit.identifies_subject {
            return Ok(None);
        }

        let schema = table
            .snapshot()
            .map_err(|error| self.table.failed(error))?
            .snapshot()
            .arrow_schema();
        let (staged, output) = staging.create()?;
        let bytes = write_rows(
            &[&file],
            &schema,
            &self.table.mapping,
            &parts_metadata(&parts)?,
            output,
        )
        .map_err(|error| error.at(&self.table.sink, &self.table.path))?;
        Ok(Some(NewFile::new(
            (Uuid::now_v7(), 0),
            file.partition,
            rows,
            bytes,
            staged,
        )))
    }

    /// Deletes the `files` of a vacuum, and purges them if the log has sensitive values of theirs.
    pub(super) async fn delete_outdated(&self, files: Vec<String>) -> DeltaResult<()> {
        let table = self.load().await?;
        let files: BTreeSet<String> = files.into_iter().collect();
        if has_sensitive_bounds(&table, &files).await? {
            return self.purge(files).await;
        }
        vacuum::delete(&table, files.into_iter().collect()).await
    }

    /// Deletes files that are not in the current version. The log holds each file's minimum and
    /// maximum values, so the statistics of all deleted files are scrubbed too.
    async fn purge(&self, files: BTreeSet<String>) -> DeltaResult<()> {
        let table = self.load().await?;
        let current: BTreeSet<String> = list(table.snapshot()?)
            .into_iter()
            .map(|file| file.name)
            .collect();
        if !current.is_disjoint(&files) {
            return Err(DeltaTableError::generic(
                "another writer has changed the table in the meantime; try again",
            ));
        }

        if !files.is_empty() {
            forget_value_ranges(&table.log_store()).await?;
        }

        let stored: BTreeSet<String> = objects(&table)
            .await?
            .iter()
            .map(|object| object.location.to_string())
            .collect();
        let is_gone = |name: &String| {
            !current.contains(name) && (files.contains(name) || !stored.contains(name))
        };
        let log = || {
            stored
                .iter()
                .filter_map(|path| Some((path, path.strip_prefix(LOG)?.split_once('.')?)))
        };

        let (mut has_scrubbed, mut last_removal) = (false, 0);
        for version in log()
            .filter(|(_, (_, kind))| *kind == "json")
            .filter_map(|(_, (version, _))| version.parse().ok())
        {
            let Some(entry) = table.log_store().read_commit_entry(version).await? else {
                continue;
            };
            let all = actions(&entry, version)?;
            if all
                .iter()
                .filter_map(|action| action.get("remove"))
                .any(|file| name_of(file).is_ok_and(|name| is_gone(&name)))
            {
                last_removal = version;
            }
            has_scrubbed |= self
                .scrub_statistics(&table, version, all, &is_gone)
                .await?;
        }

        let checkpoints_before = |end: u64| -> Vec<String> {
            let is_earlier =
                |version: &str| version.parse::<u64>().is_ok_and(|version| version < end);
            log()
                .filter(|(_, (version, kind))| {
                    kind.starts_with("checkpoint.") && is_earlier(version)
                })
                .map(|(path, _)| path.clone())
                .collect()
        };
        let earlier = checkpoints_before(table.snapshot()?.version());
        // A checkpoint can hold values that no entry has any more: the entry may have expired, or
        // an interrupted erasure may have scrubbed it.
        if !earlier.is_empty()
            && (has_scrubbed || !files.is_empty() || !checkpoints_before(last_removal).is_empty())
        {
            create_full(
                &table.log_store(),
                table.snapshot()?.version(),
                &self.table.path,
            )?;
            vacuum::delete(&table, earlier).await?;
        }

        vacuum::delete(&table, files.iter().cloned().collect()).await?;
        if remote_address(&self.table.path).is_none() {
            for partition in files
                .iter()
                .flat_map(|file| runi_model::glob::parents(file).rev())
            {
                // This intentionally fails for a directory that is not empty.
                drop(std::fs::remove_dir(self.table.path.join(partition)));
            }
        }
        Ok(())
    }

    /// Reduces the statistics of deleted files to their row count. Returns whether the entry
    /// changed.
    async fn scrub_statistics(
        &self,
        table: &DeltaTable,
        version: u64,
        mut all: Vec<Value>,
        is_gone: &(dyn Fn(&String) -> bool + Sync),
    ) -> DeltaResult<bool> {
        let mut has_changed = false;
        for file in all
            .iter_mut()
            .filter_map(Value::as_object_mut)
            .flat_map(|action| action.values_mut())
        {
            let Some(stats) = file
                .get("stats")
                .and_then(Value::as_str)
                .and_then(|text| serde_json::from_str::<Value>(text).ok())
            else {
                continue;
            };
            let name = name_of(file)?;
            let count = json!({ "numRecords": stats.get("numRecords") });
            if let Some(text) = file
                .get_mut("stats")
                .filter(|_| stats != count && is_gone(&name))
            {
                (*text, has_changed) = (count.to_string().into(), true);
            }
        }

        if !has_changed {
            return Ok(false);
        }

        let name = format!("{LOG}{version:020}.json");
        let text = all
            .iter()
            .map(Value::to_string)
            .collect::<Vec<_>>()
            .join("\n");
        if remote_address(&self.table.path).is_some() {
            table
                .log_store()
                .object_store(None)
                .put(&name.as_str().into(), text.into())
                .await?;
        } else {
            // delta-rs would not sync the file. Keep its modification time, which other readers use
            // as the version's timestamp.
            let path = self.table.path.join(name);
            let written = path.metadata().and_then(|before| {
                runi_state::write_file(&path, text.as_bytes())?;
                std::fs::File::options()
                    .append(true)
                    .open(&path)?
                    .set_modified(before.modified()?)
            });
            written.map_err(wrapped)?;
        }
        Ok(true)
    }
}

/// Whether the statistics of one of the `files` have a value of a column that is sensitive, or was
/// before its mask. They do if the file was written before the column got its label.
async fn has_sensitive_bounds(table: &DeltaTable, files: &BTreeSet<String>) -> DeltaResult<bool> {
    let state = state_of(table).await?.state;
    let mapping = mapping::of_table(table.snapshot()?.snapshot().table_configuration());
    let sensitive: Vec<&str> = state
        .iter()
        .flat_map(DatasetState::sensitive_columns)
        .map(|name| mapping.physical_name(name))
        .collect();
    if sensitive.is_empty() || files.is_empty() {
        return Ok(false);
    }

    for version in (0..=table.snapshot()?.version()).rev() {
        let Some(entry) = table.log_store().read_commit_entry(version).await? else {
            break;
        };

        for action in actions(&entry, version)? {
            let Some(file) = action.get("add").filter(|file| file.is_object()) else {
                continue;
            };
            let statistics = FileStatistics::new(file.get("stats").and_then(Value::as_str));
            let has_bounds = sensitive.iter().any(|name| statistics.has_bounds(name));
            if has_bounds && files.contains(&name_of(file)?) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The decoded path of the file that an action adds or removes.
fn name_of(file: &Value) -> serde_json::Result<String> {
    Ok(serde_json::from_value::<deltalake_core::kernel::Remove>(
        json!({ "path": file.get("path"), "dataChange": true }),
    )?
    .path)
}

async fn objects(table: &DeltaTable) -> DeltaResult<Vec<ObjectMeta>> {
    Ok(table
        .log_store()
        .object_store(None)
        .list(None)
        .try_collect()
        .await?)
}

/// Prefers the time in the name of a file, because a copy of the table resets modification times.
fn creation_time(file: &ObjectMeta) -> DateTime<Utc> {
    let named = || {
        let (seconds, nanos) = file_id(file.location.as_ref())?.get_timestamp()?.to_unix();
        DateTime::from_timestamp(seconds.try_into().ok()?, nanos)
    };
    named().unwrap_or(file.last_modified)
}

fn is_data_file(name: &str) -> bool {
    name.ends_with(".parquet")
        && name
            .split('/')
            .all(|part| !part.starts_with(['.', '_']) || part.contains('='))
}

/// The partition directories that the log mentions, each with a trailing `/`.
async fn directories_in_log(table: &DeltaTable) -> DeltaResult<BTreeSet<String>> {
    let mut directories = BTreeSet::new();
    for object in objects(table).await? {
        let Some(version) = object
            .location
            .as_ref()
            .strip_prefix(LOG)
            .and_then(|name| name.strip_suffix(".json")?.parse().ok())
        else {
            continue;
        };

        let all = actions(
            &table
                .log_store()
                .read_commit_entry(version)
                .await?
                .unwrap_or_default(),
            version,
        )?;
        let names = all
            .iter()
            .filter_map(|action| name_of(action.get("add").or(action.get("remove"))?).ok());
        directories.extend(names.filter_map(|name| Some(format!("{}/", name.rsplit_once('/')?.0))));
    }

    Ok(directories)
}

fn identifies_subject(
    partition: &PartitionValues,
    table: &Schema,
    filter: &mut dyn ErasureFilter,
) -> Result<bool, StorageError> {
    // Values are compared in the table's types, because writers spell them differently. A directory
    // of an earlier schema may not fit these types.
    let columns = partition.0.iter().map(|(name, value)| {
        let field = table.fields().find(name);
        let typed = field.and_then(|(_, field)| partition.column(field, 1)?.ok());
        let text = || Arc::new(StringArray::from(vec![value.as_deref()])) as ArrayRef;
        let typed = typed.filter(|column| column.null_count() == 0);
        (name, typed.unwrap_or_else(text))
    });

    // A table without partitions has no such batch.
    RecordBatch::try_from_iter(columns).map_or(Ok(false), |batch| {
        Ok(filter.match_rows(&batch)?.own.count_set_bits() > 0)
    })
}
