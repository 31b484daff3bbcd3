//! The delete half of a load: files with replaced rows get a deletion vector, or are rewritten
//! without those rows.

use super::DeltaSinkTable;
use super::commit::RemovedFiles;
use super::data_file::NewFile;
use super::file_statistics::FileStatistics;
use super::old_files::{ListedFile, OldFile, RowSubset, list, removed};
use super::vectors::DeletionVectors;
use crate::common::new_keys::{NewKeys, RankedKeySet, WantedKeys};
use crate::common::staging::StagingArea;
use arrow::array::Int64Array;
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use deltalake_core::table::state::DeltaTableState;
use rayon::prelude::*;
use runi_formats::encode::{EncodeError, FileEncoder, HashingOutput};
use runi_formats::parquet::ParquetEncoder;
use runi_io::dataset::{LOAD_COLUMN, LoadId};
use runi_io::source::{ColumnComparison, Comparator};
use runi_io::{StorageError, temp};
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

/// Small files are merged up to this size in bytes.
const SMALL: u64 = 2 << 20;

/// The files that lose rows, and what happens to their other rows.
#[derive(Debug, Default)]
pub(super) struct ReplacedFiles {
    pub(super) removed: RemovedFiles,
    /// Those of them that were searched row by row.
    pub(super) old: Vec<OldFile>,
    pub(super) vectors: DeletionVectors,
    /// The other rows of the files without a new vector.
    pub(super) rest: Vec<NewFile>,
    /// The number of rows that the files lose.
    pub(super) rows: u64,
    /// How many of them have a successor with the same unique key.
    pub(super) updated: u64,
}

impl DeltaSinkTable {
    pub(super) fn remove_all(
        &self,
        state: &DeltaTableState,
    ) -> Result<ReplacedFiles, StorageError> {
        self.remove_files(list(state))
    }

    /// Removes whole files.
    pub(super) fn remove_files(
        &self,
        files: Vec<ListedFile>,
    ) -> Result<ReplacedFiles, StorageError> {
        Ok(ReplacedFiles {
            removed: removed(&files),
            rows: self.count_rows(files)?,
            ..ReplacedFiles::default()
        })
    }

    /// Removes the rows of an `interval`, and those with the `keys`. Drops rows from `new` if the
    /// table has a newer version.
    pub(super) fn replace(
        &self,
        state: &DeltaTableState,
        interval: Option<LoadId>,
        keys: Option<&mut NewKeys>,
        new: &mut Vec<NewFile>,
        staging: &mut StagingArea,
    ) -> Result<ReplacedFiles, StorageError> {
        let tagged = interval.map_or_else(HashSet::new, |load| files_of_load(state, load));
        if keys.is_none() && tagged.is_empty() {
            return Ok(ReplacedFiles::default());
        }

        let mut listed = list(state);
        listed.retain(|file| keys.is_some() || tagged.contains(&file.name));
        let mut files = self.old_files(listed)?;
        if let Some(load) = interval {
            files
                .par_iter_mut()
                .filter(|file| tagged.contains(&file.name))
                .try_for_each(|file| file.search_load(&self.sink, load))?;
        }

        let mut updated = 0;
        if let Some(keys) = keys {
            let mut newer = RankedKeySet::default();
            updated = self.search_keys(&mut files, keys, new, &mut newer)?;
            if !newer.is_empty() {
                self.drop_outdated(new, keys, &WantedKeys::new(newer), staging)?;
            }
        }
        files.retain(|file| file.count(RowSubset::Matched) > 0);

        let vectors = self.vectors(state, &files, staging)?;
        let rest = self.write_rest(
            files.iter().filter(|file| !vectors.has(file)),
            &state.snapshot().arrow_schema(),
            &[],
            staging,
        )?;
        Ok(ReplacedFiles {
            removed: files
                .iter()
                .map(|file| (file.name.clone(), file.vector.clone()))
                .collect(),
            rows: matched_rows(&files),
            old: files,
            vectors,
            rest,
            updated,
        })
    }

    /// Marks the rows of `files` that have these keys, and collects the keys for which the table
    /// has a `newer` row. Returns the number of rows in `new` that update one.
    fn search_keys(
        &self,
        files: &mut [OldFile],
        keys: &mut NewKeys,
        new: &[NewFile],
        newer: &mut RankedKeySet,
    ) -> Result<u64, StorageError> {
        // A key may belong to a delete, and then it is missing from the staged files.
        let has_deletes = self.counts_updates && self.mode.delete().is_some();
        let mut staged = Vec::new();
        for file in new.iter().filter(|_| has_deletes) {
            staged.push(OldFile::staged(&self.sink, file)?);
        }

        let mut updated = 0;
        while let Some(wanted) = keys.next_keys()? {
            let keys = &*keys;
            let search = |file: &mut OldFile| -> Result<Vec<u128>, StorageError> {
                let mut matched = Vec::new();
                let collected = self.counts_updates.then_some(&mut matched);
                file.search(&self.sink, keys, &wanted, collected)?;
                Ok(matched)
            };
            let matched: Vec<Vec<u128>> =
                files.par_iter_mut().map(search).collect::<Result<_, _>>()?;
            for file in files.iter_mut() {
                newer.extend(std::mem::take(&mut file.newer));
            }

            // Another tool may have written several rows with one key.
            let mut matched: Vec<u128> = matched.into_iter().flatten().collect();
            matched.retain(|key| !newer.contains_key(key));
            matched.sort_unstable();
            matched.dedup();
            if !has_deletes {
                updated += matched.len() as u64;
                continue;
            }

            let matched = WantedKeys::new(matched.into_iter().map(|key| (key, u64::MAX)).collect());
            for file in &mut staged {
                file.search(&self.sink, keys, &matched, None)?;
            }
        }

        Ok(updated + matched_rows(&staged))
    }

    /// Rewrites the staged files without the rows for which the table has a `newer` one.
    fn drop_outdated(
        &self,
        new: &mut Vec<NewFile>,
        keys: &NewKeys,
        newer: &WantedKeys,
        staging: &mut StagingArea,
    ) -> Result<(), StorageError> {
        for file in std::mem::take(new) {
            let mut staged = OldFile::staged(&self.sink, &file)?;
            staged.search(&self.sink, keys, newer, None)?;
            if staged.count(RowSubset::Matched) == 0 {
                new.push(file);
                continue;
            }

            let rest = self.write_rest([&staged], &staged.schema(), &[], staging)?;
            new.extend(rest.into_iter().map(|rest| NewFile {
                id: file.id,
                part: file.part,
                ..rest
            }));
            temp::remove(&file.staged)?;
        }
        Ok(())
    }

    /// Rewrites the unmatched rows of `files`, with this schema and metadata.
    pub(super) fn write_rest<'a>(
        &self,
        files: impl IntoIterator<Item = &'a OldFile>,
        schema: &SchemaRef,
        metadata: &[(String, String)],
        staging: &mut StagingArea,
    ) -> Result<Vec<NewFile>, StorageError> {
        let groups = groups(files);
        let staged = groups
            .iter()
            .map(|_| staging.create().map(|(path, _)| path))
            .collect::<Result<Vec<_>, _>>()?;

        let write = |(group, staged): (&Vec<&OldFile>, PathBuf)| {
            let rows = group
                .iter()
                .map(|file| file.count(RowSubset::Remaining) as u64)
                .sum();
            let Some(first) = group.first() else {
                return Ok(None);
            };
            // A large table has more files than a process can have open.
            let output = File::options()
                .write(true)
                .open(&staged)
                .map_err(StorageError::io("write", &self.path))?;
            let bytes = write_rows(group, schema, metadata, output)
                .map_err(|error| error.at(&self.sink, first.file.path()))?;
            Ok(Some(NewFile::new(
                (Uuid::now_v7(), 0),
                first.partition.clone(),
                rows,
                bytes,
                staged,
            )))
        };

        let new = groups
            .par_iter()
            .zip(staged)
            .map(write)
            .collect::<Result<Vec<_>, StorageError>>()?;
        Ok(new.into_iter().flatten().collect())
    }
}

fn matched_rows(files: &[OldFile]) -> u64 {
    let counts = files.iter().map(|file| file.count(RowSubset::Matched));
    counts.sum::<usize>() as u64
}

/// The names of the files whose statistics allow rows with this load ID.
fn files_of_load(state: &DeltaTableState, load: LoadId) -> HashSet<String> {
    let mut names = HashSet::new();
    if state.schema().field(LOAD_COLUMN).is_none() {
        return names;
    }

    let comparison = ColumnComparison {
        column: LOAD_COLUMN.to_owned(),
        operator: Comparator::Equal,
        value: Arc::new(Int64Array::from(vec![load.0])),
        or_null: false,
    };
    for file in state.log_data().iter() {
        let statistics = FileStatistics::new(file.stats().as_deref());
        if statistics.allow(&comparison, LOAD_COLUMN, &DataType::Int64) {
            names.insert(file.path().into_owned());
        }
    }
    names
}

/// Groups the files that keep some rows. Small files of a partition are merged, or each upsert
/// would permanently add a file.
fn groups<'a>(files: impl IntoIterator<Item = &'a OldFile>) -> Vec<Vec<&'a OldFile>> {
    let mut groups: Vec<Vec<&OldFile>> = Vec::new();
    // The group that still has room, and its size.
    let mut open = BTreeMap::new();
    for file in files
        .into_iter()
        .filter(|file| file.count(RowSubset::Remaining) > 0)
    {
        let (at, bytes) = open.entry(&file.partition.0).or_insert((groups.len(), 0));
        if *bytes + file.file.bytes > SMALL {
            (*at, *bytes) = (groups.len(), 0);
        }
        *bytes += file.file.bytes;
        match groups.get_mut(*at) {
            Some(group) => group.push(file),
            None => groups.push(vec![file]),
        }
    }
    groups
}

/// Writes the unmatched rows of files from one partition. Returns the number of bytes.
pub(super) fn write_rows(
    files: &[&OldFile],
    schema: &SchemaRef,
    metadata: &[(String, String)],
    output: File,
) -> Result<u64, EncodeError> {
    let is_stored = |field: &&FieldRef| {
        !files
            .first()
            .is_some_and(|file| file.partition.has(field.name()))
    };
    let fields: Vec<FieldRef> = schema.fields().iter().filter(is_stored).cloned().collect();
    let mut encoder = Box::new(ParquetEncoder::new(
        HashingOutput::new(output),
        &fields,
        metadata,
        None,
    )?);
    encoder.learn_from(files.first().map_or(&[], |file| file.first_columns()))?;

    let schema = Arc::new(Schema::new(fields));
    for file in files {
        for batch in file.rows(RowSubset::Remaining, Arc::clone(&schema))? {
            let batch = batch?;
            encoder.write(batch.columns().to_vec(), batch.num_rows())?;
        }
    }
    Ok(encoder.finish()?.bytes)
}
