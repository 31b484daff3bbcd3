//! Combines small files of a table, and leaves out their deleted rows.

use super::Table;
use super::data_file::NewFile;
use super::old_files::{ListedFile, OldFile, list};
use super::parts::{note, parts};
use super::replace::write_rows;
use crate::error::EngineError;
use crate::sink::staging::Staging;
use arrow::datatypes::Schema;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use deltalake_core::table::config::TablePropertiesExt;
use deltalake_core::table::state::DeltaTableState;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Groups of files that fit into one file of the size that the table wants. The files of a group are in the same partition.
pub(super) fn groups(state: &DeltaTableState) -> Vec<Vec<ListedFile>> {
    let limit = state.table_config().target_file_size().get();
    let mut partitions: BTreeMap<Vec<(String, Option<String>)>, Vec<ListedFile>> = BTreeMap::new();
    for file in list(state) {
        let mut key: Vec<_> = file.values.clone().into_iter().collect();
        key.sort_unstable();
        partitions.entry(key).or_default().push(file);
    }
    let mut groups = Vec::new();
    for mut files in partitions.into_values() {
        // The names of files that were written later are greater.
        files.sort_by(|a, b| a.name.cmp(&b.name));
        let (mut group, mut bytes) = (Vec::new(), 0);
        for file in files {
            if bytes + file.bytes > limit {
                groups.push(std::mem::take(&mut group));
                bytes = 0;
            }
            bytes += file.bytes;
            group.push(file);
        }
        groups.push(group);
    }
    groups.retain(|group| group.len() > 1 || group.iter().any(|file| file.vector.is_some()));
    groups
}

/// As [`groups`], without the old files that are larger than all later ones of their group together.
pub(super) fn newest_groups(state: &DeltaTableState) -> Vec<Vec<ListedFile>> {
    let newest = |group: Vec<ListedFile>| {
        let mut later: u64 = group.iter().map(|file| file.bytes).sum();
        let is_large = |file: &ListedFile| {
            later -= file.bytes;
            file.bytes > later
        };
        group.into_iter().skip_while(is_large).collect::<Vec<_>>()
    };
    groups(state).into_iter().map(newest).filter(|group| !group.is_empty()).collect()
}

impl Table {
    /// Writes the rows of a group to one file, with the columns of this table.
    pub(super) fn combine(&self, group: &[ListedFile], staging: &mut Staging) -> Result<NewFile, EngineError> {
        let files = self.old_files(group.to_vec())?;
        let parts: Vec<_> = files.iter().flat_map(parts).collect();
        let rows = files.iter().map(|file| file.count(false) as u64).sum();
        let partition = files.first().map(|file| file.partition.clone()).unwrap_or_default();
        let (staged, output) = staging.create()?;
        let files: Vec<&OldFile> = files.iter().collect();
        let schema: Schema = (&self.schema).try_into_arrow().map_err(EngineError::engine("cannot read the columns of a table"))?;
        let bytes = write_rows(&files, &Arc::new(schema), &note(&parts)?, output).map_err(|error| error.at(&self.sink, &self.path))?;
        Ok(NewFile::new((Uuid::now_v7(), 0), partition, rows, bytes, staged))
    }
}
