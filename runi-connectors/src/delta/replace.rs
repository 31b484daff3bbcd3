//! The delete half of an upsert: files with matching keys get a deletion vector, or are rewritten
//! without those rows.

use super::DeltaSinkTable;
use super::data_file::NewFile;
use super::old_files::{OldFile, RowSubset};
use super::vectors::DeletionVectors;
use crate::common::new_keys::{NewKeys, WantedKeys};
use crate::common::staging::StagingArea;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use deltalake_core::table::state::DeltaTableState;
use rayon::prelude::*;
use runi_formats::encode::{EncodeError, FileEncoder, HashingOutput};
use runi_formats::parquet::ParquetEncoder;
use runi_io::{StorageError, temp};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

/// Small files are merged up to this size in bytes.
const SMALL: u64 = 2 << 20;

/// The files that lose rows, and what happens to their other rows.
#[derive(Debug, Default)]
pub(super) struct ReplacedFiles {
    pub(super) old: Vec<OldFile>,
    pub(super) vectors: DeletionVectors,
    /// The other rows of the files without a new vector.
    pub(super) rest: Vec<NewFile>,
}

impl DeltaSinkTable {
    /// Removes the rows with these keys, and drops rows from `new` if the table has a newer
    /// version.
    pub(super) fn replace(
        &self,
        state: &DeltaTableState,
        keys: &mut NewKeys,
        new: &mut Vec<NewFile>,
        staging: &mut StagingArea,
    ) -> Result<ReplacedFiles, StorageError> {
        let (files, newer) = self.files_with(state, keys)?;

        let schema = state.snapshot().arrow_schema();
        if !newer.is_empty() {
            let newer = WantedKeys::new(newer);
            for file in std::mem::take(new) {
                let mut staged = OldFile::staged(&self.sink, &file)?;
                staged.search(&self.sink, keys, &newer)?;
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
        }

        let vectors = self.vectors(state, &files, staging)?;
        let rest = self.write_rest(
            files.iter().filter(|file| !vectors.has(file)),
            &schema,
            &[],
            staging,
        )?;
        Ok(ReplacedFiles {
            old: files,
            vectors,
            rest,
        })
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
