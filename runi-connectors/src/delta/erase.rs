//! Removes rows for good: from the newest version, from the files of earlier ones, and from the
//! statistics in the log.

use super::checkpoint::create_full;
use super::commit::{CommitPurpose, DeltaChange};
use super::data_file::NewFile;
use super::log::{actions, load};
use super::maintenance::ExistingTable;
use super::old_files::{ListedFile, OldFile, list};
use super::parts::{note, parts_without};
use super::references::is_canonical;
use super::replace::write_rows;
use super::{ACCESS, vacuum};
use crate::common::staging::StagingArea;
use arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch, StringArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{FieldRef, Schema};
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError};
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_io::connector::{ErasureFilter, ErasureMatches};
use runi_io::path::remote_address;
use runi_io::runtime::block_on;
use runi_io::{StorageError, hive};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use uuid::Uuid;

const LOG: &str = "_delta_log/";

/// A file with rows of the person.
struct MatchedFile {
    file: OldFile,
    /// Also those that a deletion vector hides.
    rows: BooleanBuffer,
    is_current: bool,
    /// Whether its partition is that of the person.
    is_named: bool,
}

impl ExistingTable {
    /// As [`ExistingTable::open`], but `None` if there is no table.
    pub(crate) fn find(
        root: &Path,
        table: &Path,
        interrupt: Arc<AtomicBool>,
    ) -> Result<Option<Self>, StorageError> {
        let is_missing = match remote_address(table) {
            Some(_) => matches!(block_on(ACCESS, load(table))?, Ok(None)),
            None => !table
                .join(LOG)
                .try_exists()
                .map_err(StorageError::io("read", table))?,
        };
        if is_missing {
            Ok(None)
        } else {
            Self::open(root, table, interrupt).map(Some)
        }
    }

    pub(crate) fn search(
        &self,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        Ok(self.hits(&self.table.wait(self.load())?, filter)?.1)
    }

    /// Each step can be repeated after a kill, because the old files go last. `check` is called
    /// before any of them is replaced.
    pub(crate) fn erase(
        &self,
        filter: &mut dyn ErasureFilter,

        check: &dyn Fn() -> Result<(), StorageError>,
    ) -> Result<ErasureMatches, StorageError> {
        let mut staging = self.output_lock()?;
        let table = self.table.wait(self.load())?;
        let (hits, found) = self.hits(&table, filter)?;
        if !hits.is_empty() {
            check()?;
        }
        let names = |only_current: bool| -> BTreeSet<String> {
            hits.iter()
                .filter(|hit| hit.is_current || !only_current)
                .map(|hit| hit.file.name.clone())
                .collect()
        };
        let purge = || self.table.wait(self.purge(names(false)));
        if names(true).is_empty() {
            return purge().map(|()| found);
        }
        let mut files = Vec::new();
        for hit in hits.iter().filter(|hit| hit.is_current) {
            files.extend(self.other_rows(&table, hit, &mut staging)?);
        }
        self.commit(
            DeltaChange::maintenance(&self.table, CommitPurpose::Erase, files, names(true)),
            staging,
            purge,
        )
        .map(|()| found)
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
        let stored = self
            .table
            .wait(objects(table))?
            .into_iter()
            .map(|object| (object.location.to_string(), object.size));
        let old = stored.filter(|(name, _)| is_data_file(name) && !current.contains(name));
        files.extend(old.map(|(name, bytes)| ListedFile {
            values: hive::values(&name).collect(),
            name,
            bytes,
            vector: None,
        }));
        let (columns, mut hits, mut found) = (
            state.snapshot().arrow_schema(),
            Vec::new(),
            ErasureMatches::default(),
        );
        for file in self.table.old_files(files)? {
            let of_partition = columns
                .fields()
                .iter()
                .filter(|field| file.partition.has(field.name()));
            let (own, mut whole) = (file.schema(), file.clone());
            let fields: Vec<FieldRef> = own
                .fields()
                .iter()
                .chain(of_partition)
                .filter(|field| filter.needs(field.name()) || filter.suspects(field.name()))
                .cloned()
                .collect();
            if fields.is_empty() {
                continue;
            }
            let failed = |error: runi_formats::encode::EncodeError| {
                error.at(&self.table.sink, &self.table.path)
            };
            let (is_current, mut rows) = (
                current.contains(&file.name),
                BooleanBufferBuilder::new(file.stored_rows()),
            );
            whole.deleted = Arc::default();
            for batch in whole
                .rows(false, Arc::new(Schema::new(fields)))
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
                rows.append_buffer(&row_matches.own);
            }
            let rows = rows.finish();
            if rows.count_set_bits() > 0 {
                let is_named = is_named(file.partition.0.iter().cloned(), filter)?;
                found.is_in_paths |= is_named;
                hits.push(MatchedFile {
                    file,
                    rows,
                    is_current,
                    is_named,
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
                found.is_in_paths |= is_named(hive::values(&directory), filter)?;
            }
        }
        Ok((hits, found))
    }

    /// Writes the other rows of a file. The new file tells which commits they come from, even if
    /// none is left, so a day can still run again.
    fn other_rows(
        &self,
        table: &DeltaTable,
        hit: &MatchedFile,
        staging: &mut StagingArea,
    ) -> Result<Option<NewFile>, StorageError> {
        let erased = &hit.rows & &hit.file.deleted.kept(0..hit.rows.len());
        let (parts, file) = (
            parts_without(&hit.file, &erased),
            hit.file.clone().with_found(erased),
        );
        let rows = file.count(false) as u64;
        if rows == 0 && hit.is_named {
            return Ok(None);
        }

        let schema = table
            .snapshot()
            .map_err(|error| self.table.failed(error))?
            .snapshot()
            .arrow_schema();
        let (staged, output) = staging.create()?;
        let bytes = write_rows(&[&file], &schema, &note(&parts)?, output)
            .map_err(|error| error.at(&self.table.sink, &self.table.path))?;
        Ok(Some(NewFile::new(
            (Uuid::now_v7(), 0),
            file.partition,
            rows,
            bytes,
            staged,
        )))
    }

    /// Deletes files that the newest version does not have. The log has the lowest and the highest
    /// values of each, so it forgets those of all files that are gone.
    async fn purge(&self, files: BTreeSet<String>) -> DeltaResult<()> {
        let table = self.load().await?;
        let current: BTreeSet<String> = list(table.snapshot()?)
            .into_iter()
            .map(|file| file.name)
            .collect();
        if !current.is_disjoint(&files) {
            return Err(DeltaTableError::generic(
                "somebody else has changed the table in the meantime; try again",
            ));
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

        let (mut has_forgotten, mut last_removal) = (false, 0);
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
            has_forgotten |= self.forget(&table, version, all, &is_gone).await?;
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
        // A checkpoint can have values that no entry has any more: the entry may have expired, or a
        // killed erasure may have changed it.
        if !earlier.is_empty()
            && (has_forgotten || !files.is_empty() || !checkpoints_before(last_removal).is_empty())
        {
            create_full(&table, &self.table.path).await?;
            vacuum::delete(&table, earlier).await?;
        }

        vacuum::delete(&table, files.iter().cloned().collect()).await?;
        if remote_address(&self.table.path).is_none() {
            for partition in files
                .iter()
                .flat_map(|file| runi_model::glob::parents(file).rev())
            {
                // This fails for a directory that has other files, which is wanted.
                drop(std::fs::remove_dir(self.table.path.join(partition)));
            }
        }
        Ok(())
    }

    /// Leaves only the number of rows in the statistics of files that are gone. Returns whether the
    /// entry has changed.
    async fn forget(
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
            let (name, count) = (
                name_of(file)?,
                json!({ "numRecords": stats.get("numRecords") }),
            );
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

        let (name, text) = (
            format!("{LOG}{version:020}.json"),
            all.iter()
                .map(Value::to_string)
                .collect::<Vec<_>>()
                .join("\n"),
        );
        if remote_address(&self.table.path).is_some() {
            table
                .log_store()
                .object_store(None)
                .put(&name.as_str().into(), text.into())
                .await?;
        } else {
            // The library would not sync the file. Other readers take the time of a version from
            // it.
            let path = self.table.path.join(name);
            let written = path.metadata().and_then(|before| {
                runi_state::write_file(&path, text.as_bytes())?;
                std::fs::File::options()
                    .append(true)
                    .open(&path)?
                    .set_modified(before.modified()?)
            });
            written.map_err(|error| DeltaTableError::generic(error.to_string()))?;
        }
        Ok(true)
    }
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

fn is_data_file(name: &str) -> bool {
    name.ends_with(".parquet")
        && name
            .split('/')
            .all(|part| !part.starts_with(['.', '_']) || part.contains('='))
}

/// Each has a `/` at its end.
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

fn is_named(
    partition: impl Iterator<Item = (String, Option<String>)>,
    filter: &mut dyn ErasureFilter,
) -> Result<bool, StorageError> {
    let columns =
        partition.map(|(name, value)| (name, Arc::new(StringArray::from(vec![value])) as ArrayRef));
    // A table without partitions has no such batch.
    RecordBatch::try_from_iter(columns).map_or(Ok(false), |batch| {
        Ok(filter.match_rows(&batch)?.own.count_set_bits() > 0)
    })
}
