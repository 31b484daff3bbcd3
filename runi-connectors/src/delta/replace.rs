//! The delete half of a load: files with replaced rows get a deletion vector, or are rewritten
//! without those rows.

use super::DeltaSinkTable;
use super::checksum::{HashedColumns, SearchedRows};
use super::commit::RemovedFiles;
use super::data_file::NewFile;
use super::file_statistics::FileStatistics;
use super::nested::FieldPath;
use super::old_files::{ListedFile, OldFile, RowSubset, list, removed};
use super::vectors::DeletionVectors;
use crate::common::new_keys::{KeySet, NewKeys, RankedKeySet};
use crate::common::staging::FileFactory;
use arrow::array::Int64Array;
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use deltalake_core::kernel::StructType;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use deltalake_core::table::state::DeltaTableState;
use rayon::prelude::*;
use runi_formats::encode::{EncodeError, FileEncoder, HashingOutput};
use runi_formats::parquet::{ColumnMapping, ParquetEncoder};
use runi_io::StorageError;
use runi_io::dataset::{LOAD_COLUMN, LoadId};
use runi_io::source::{ColumnComparison, Comparator};
use runi_model::ir::Compression;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// Small files are merged up to this size in bytes.
pub(super) const SMALL: u64 = 2 << 20;

/// The files that lose rows, and what happens to their other rows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ReplacedFiles {
    pub(super) removed: RemovedFiles,
    /// Those of them that this process has searched row by row.
    #[serde(skip)]
    pub(super) old: Vec<OldFile>,
    pub(super) vectors: DeletionVectors,
    /// The other rows of the files without a new vector.
    pub(super) rest: Vec<NewFile>,
    /// The number of rows that the files lose.
    pub(super) rows: u64,
    /// How many of them have a successor with the same unique key.
    pub(super) updated: u64,
    /// The load IDs of the lost rows, with [`SearchPlan::lists_loads`].
    pub(super) loads: BTreeSet<LoadId>,
    /// The checksum of the lost rows, with [`SearchPlan::hashed`] and without any vectors.
    pub(super) searched: SearchedRows,
}

impl ReplacedFiles {
    /// Adds the result for other files.
    pub(super) fn extend(&mut self, other: Self) {
        self.removed.extend(other.removed);
        self.old.extend(other.old);
        self.vectors.extend(other.vectors);
        self.rest.extend(other.rest);
        self.rows += other.rows;
        self.updated += other.updated;
        self.loads.extend(other.loads);
        self.searched.extend(other.searched);
    }
}

/// How to find and remove the stored rows that a load replaces. It applies to any group of files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SearchPlan {
    /// The columns of the table before the commit.
    pub(super) columns: StructType,
    /// See [`DeltaSinkTable::protected_fields`].
    pub(super) protected: Vec<FieldPath>,
    pub(super) allows_vectors: bool,
    /// `None` unless a key identifies a row.
    pub(super) updates: Option<UpdateCount>,
    pub(super) lists_loads: bool,
    pub(super) hashed: Option<HashedColumns>,
}

/// How to count the new rows that update a stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum UpdateCount {
    /// Each matched key is one update. This needs all files in one group, because another tool may
    /// have written several rows with one key, and a load without deletes.
    MatchedKeys,
    /// The matched keys are looked up in the new files.
    NewRows,
}

/// A stored file that may have rows to replace.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Candidate {
    pub(super) file: ListedFile,
    /// The ID of the replaced interval, if the statistics of the file allow rows with it.
    interval: Option<LoadId>,
}

/// The new keys that a search has found in the table.
pub(super) struct FoundKeys {
    /// Those of replaced rows, with [`UpdateCount::NewRows`].
    pub(super) matched: KeySet,
    /// Those of rows that are kept, because they are newer than their replacement.
    pub(super) newer: KeySet,
}

impl FoundKeys {
    /// `directory` is for spill files.
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            matched: KeySet::new(directory),
            newer: KeySet::new(directory),
        }
    }
}

/// What [`FoundKeys`] mean for some new files.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Revision {
    /// The number of their rows that update a stored one.
    pub(super) updated: u64,
    /// The files with outdated rows, by name, and the files with their other rows, if there are any.
    pub(super) rewritten: BTreeMap<String, Option<NewFile>>,
}

/// The files that may have rows of an `interval`, or all files if the load `has_keys`.
pub(super) fn candidates(
    state: &DeltaTableState,
    interval: Option<LoadId>,
    has_keys: bool,
) -> Vec<Candidate> {
    let tagged = interval.map_or_else(HashSet::new, |load| files_of_load(state, load));
    if !has_keys && tagged.is_empty() {
        return Vec::new();
    }

    let candidate = |file: ListedFile| {
        let interval = interval.filter(|_| tagged.contains(&file.name));
        (has_keys || interval.is_some()).then_some(Candidate { file, interval })
    };
    list(state).into_iter().filter_map(candidate).collect()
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

    /// Removes the rows of their interval from the `candidates`, and those with the `keys`. Adds the
    /// keys that the new files must be [revised](Self::revise) for to `found`.
    pub(super) fn remove_matches(
        &self,
        plan: &SearchPlan,
        candidates: Vec<Candidate>,
        keys: Option<&mut NewKeys>,
        found: &mut FoundKeys,
        staging: &mut dyn FileFactory,
    ) -> Result<ReplacedFiles, StorageError> {
        let (listed, intervals): (Vec<ListedFile>, Vec<Option<LoadId>>) = candidates
            .into_iter()
            .map(|candidate| (candidate.file, candidate.interval))
            .unzip();
        let mut files = self.old_files(listed)?;
        files
            .par_iter_mut()
            .zip(intervals)
            .try_for_each(|(file, interval)| {
                self.check_interrupt()?;
                interval.map_or(Ok(()), |load| file.search_load(&self.sink, load))
            })?;

        let mut replaced = ReplacedFiles::default();
        if let Some(keys) = keys {
            replaced.updated = self.search_keys(&mut files, keys, plan.updates, found)?;
        }
        files.retain(|file| file.count(RowSubset::Matched) > 0);
        self.check_removed_rows(&files, &plan.protected)?;

        if plan.allows_vectors {
            replaced.vectors = self.vectors(&files, staging)?;
        }
        let schema: Schema = (&plan.columns)
            .try_into_arrow()
            .map_err(StorageError::context("cannot read the columns of a table"))?;
        let rewritten = files.iter().filter(|file| !replaced.vectors.has(file));
        replaced.rest = self.write_rest(rewritten, &Arc::new(schema), &[], staging)?;

        if let Some(hashed) = &plan.hashed
            && replaced.vectors.files.is_empty()
        {
            replaced.searched = SearchedRows::hash(&self.sink, hashed, &files)?;
        }
        for file in &files {
            if plan.lists_loads {
                replaced.loads.extend(file.matched_loads(&self.sink)?);
            }
            replaced
                .removed
                .insert(file.name.clone(), file.vector.clone());
        }

        replaced.rows = matched_rows(&files);
        replaced.old = files;
        Ok(replaced)
    }

    /// Marks the rows of `files` that have these keys. Returns the number of updates, if they are
    /// counted as [`UpdateCount::MatchedKeys`].
    fn search_keys(
        &self,
        files: &mut [OldFile],
        keys: &mut NewKeys,
        updates: Option<UpdateCount>,
        found: &mut FoundKeys,
    ) -> Result<u64, StorageError> {
        let mut updated = 0;
        while let Some(wanted) = keys.set.next_keys()? {
            let keys = &*keys;
            let search = |file: &mut OldFile| -> Result<Vec<u128>, StorageError> {
                self.check_interrupt()?;
                let mut matched = Vec::new();
                let collected = updates.is_some().then_some(&mut matched);
                file.search(&self.sink, keys, &wanted, collected)?;
                Ok(matched)
            };
            let matched: Vec<Vec<u128>> =
                files.par_iter_mut().map(search).collect::<Result<_, _>>()?;

            let mut newer = RankedKeySet::default();
            for file in files.iter_mut() {
                newer.extend(std::mem::take(&mut file.newer));
            }

            let matched = matched.into_iter().flatten();
            if updates == Some(UpdateCount::MatchedKeys) {
                let mut matched: Vec<u128> = matched.collect();
                matched.retain(|key| !newer.contains_key(key));
                matched.sort_unstable();
                matched.dedup();
                updated += matched.len() as u64;
            } else {
                found.matched.extend(matched.map(|key| (key, u64::MAX)))?;
            }
            found.newer.extend(newer)?;
        }
        Ok(updated)
    }

    /// Rewrites the `new` files without the rows for which the table has a newer one, and counts the
    /// remaining rows that have a matched key.
    pub(super) fn revise(
        &self,
        new: &[NewFile],
        keys: &NewKeys,
        mut found: FoundKeys,
        staging: &mut dyn FileFactory,
    ) -> Result<Revision, StorageError> {
        let mut revision = Revision::default();
        if found.matched.is_empty() && found.newer.is_empty() {
            return Ok(revision);
        }

        let mark = |files: &mut [OldFile], set: &mut KeySet| -> Result<(), StorageError> {
            while let Some(wanted) = set.next_keys()? {
                files.par_iter_mut().try_for_each(|file| {
                    self.check_interrupt()?;
                    file.search(&self.sink, keys, &wanted, None)
                })?;
            }
            Ok(())
        };
        let opened = new.par_iter().map(|file| OldFile::staged(self, file));
        let mut files = opened.collect::<Result<Vec<_>, StorageError>>()?;
        mark(&mut files, &mut found.newer)?;

        for (file, staged) in new.iter().zip(&files) {
            if staged.count(RowSubset::Matched) == 0 {
                continue;
            }
            let mut rest = self.write_rest([staged], &staged.schema(), &[], staging)?;
            let rest = rest.pop().map(|rest| NewFile {
                id: file.id,
                part: file.part,
                ..rest
            });
            revision.rewritten.insert(file.name(), rest);
        }

        let outdated = matched_rows(&files);
        mark(&mut files, &mut found.matched)?;
        revision.updated = matched_rows(&files) - outdated;
        Ok(revision)
    }

    /// Rewrites the unmatched rows of `files`, with this schema and metadata.
    pub(super) fn write_rest<'a>(
        &self,
        files: impl IntoIterator<Item = &'a OldFile>,
        schema: &SchemaRef,
        metadata: &[(String, String)],
        staging: &mut dyn FileFactory,
    ) -> Result<Vec<NewFile>, StorageError> {
        let groups = groups(files);
        let staged = groups
            .iter()
            .map(|_| staging.create().map(|(path, _)| path))
            .collect::<Result<Vec<_>, _>>()?;

        let write = |(group, staged): (&Vec<&OldFile>, PathBuf)| {
            self.check_interrupt()?;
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
            let bytes = write_rows(group, schema, &self.mapping, metadata, output)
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
    mapping: &ColumnMapping,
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
        mapping,
        Compression::Auto,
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
