//! Tracks the original files inside a compacted file.
//!
//! A run can replace the rows that an earlier run appended, because their file names contain the
//! commit ID. A compacted file therefore records which of its rows came from which commit.

use super::DeltaSinkTable;
use super::data_file::{NewFile, file_id};
use super::idempotency::{LastCommits, PreviousCommit};
use super::old_files::{ListedFile, OldFile, list};
use crate::common::staging::StagingArea;
use arrow::buffer::BooleanBuffer;
use deltalake_core::table::state::DeltaTableState;
use parquet::file::metadata::FileMetaData;
use runi_io::StorageError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The key in the metadata of a Parquet file.
const KEY: &str = "runi.parts";

/// The rows of one earlier file: its ID, if a sink has written it, and the number of its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CompactedPart(Option<Uuid>, usize);

impl CompactedPart {
    fn is_of(self, commit: PreviousCommit) -> bool {
        self.0.is_some_and(|id| commit.has_file(id))
    }
}

/// The parts of a file in row order, excluding deleted rows. A file that was never compacted has
/// one part.
pub(super) fn parts(file: &OldFile) -> Vec<CompactedPart> {
    parts_without(file, &BooleanBuffer::new_unset(file.stored_rows()))
}

/// As [`parts`], also without the `erased` rows. These have no newer versions, so their parts can
/// still be replaced.
pub(super) fn parts_without(file: &OldFile, erased: &BooleanBuffer) -> Vec<CompactedPart> {
    let stored = recorded_parts(file.metadata())
        .unwrap_or_else(|| vec![CompactedPart(file_id(&file.name), file.stored_rows())]);
    let mut start = 0;
    let remaining = stored.into_iter().map(|CompactedPart(id, rows)| {
        let deleted = file.deleted.count_in(start..start + rows);
        let erased = erased.slice(start, rows).count_set_bits();
        start += rows;
        // A part that has lost rows cannot be replaced, because newer versions of these rows may be
        // in other files.
        CompactedPart(id.filter(|_| deleted == 0), rows - deleted - erased)
    });
    remaining.collect()
}

/// Merges adjacent parts that can no longer be replaced, because their commit is not their sink's
/// last.
pub(super) fn join_final(parts: &mut Vec<CompactedPart>, last: &LastCommits) {
    parts
        .iter_mut()
        .for_each(|part| part.0 = part.0.filter(|id| last.have_file(*id)));
    parts.dedup_by(|next, part| {
        let are_final = part.0.is_none() && next.0.is_none();
        part.1 += if are_final { next.1 } else { 0 };
        are_final
    });
}

/// The parts that the file itself lists. `None` if they do not cover its rows.
fn recorded_parts(file: &FileMetaData) -> Option<Vec<CompactedPart>> {
    let pairs = file.key_value_metadata()?;
    let text = pairs.iter().find(|pair| pair.key == KEY)?.value.as_ref()?;
    let parts: Vec<CompactedPart> = serde_json::from_str(text).ok()?;
    let rows = parts
        .iter()
        .try_fold(0_usize, |sum, part| sum.checked_add(part.1))?;
    (i64::try_from(rows) == Ok(file.num_rows())).then_some(parts)
}

/// The entry for the metadata of a file with these parts.
pub(super) fn parts_metadata(
    parts: &[CompactedPart],
) -> Result<Vec<(String, String)>, StorageError> {
    let text =
        serde_json::to_string(parts).map_err(StorageError::context("cannot describe a file"))?;
    Ok(vec![(KEY.to_owned(), text)])
}

/// The compacted files that contain rows of an earlier commit.
#[derive(Debug, Default)]
pub(super) struct ReducedFiles {
    pub(super) names: BTreeSet<String>,
    /// The number of their parts that belong to the commit.
    pub(super) parts: usize,
    /// New files with their other rows.
    pub(super) rest: Vec<NewFile>,
}

impl DeltaSinkTable {
    /// Finds the rows of an earlier commit in compacted files, and rewrites those files without
    /// them.
    pub(super) fn without_parts(
        &self,
        state: &DeltaTableState,
        commit: PreviousCommit,
        staging: &mut StagingArea,
    ) -> Result<ReducedFiles, StorageError> {
        let is_own = |file: &ListedFile| file_id(&file.name).is_some_and(|id| commit.has_file(id));
        let (own, others): (Vec<_>, Vec<_>) = list(state).into_iter().partition(is_own);
        if own.len() >= commit.files {
            return Ok(ReducedFiles::default());
        }

        let search = |file: OldFile| {
            let stored = recorded_parts(file.metadata())?;
            let parts = parts(&file);
            let count = parts.iter().filter(|part| part.is_of(commit)).count();
            let found = parts
                .iter()
                .zip(stored)
                .flat_map(|(part, stored)| std::iter::repeat_n(part.is_of(commit), stored.1));
            let found: BooleanBuffer = found.collect();
            (count > 0).then(|| (file.with_found(found), parts, count))
        };
        let found = self.old_files(others)?.into_iter().filter_map(search);

        let mut reduced = ReducedFiles::default();
        for (file, mut parts, count) in found {
            parts.retain(|part| !part.is_of(commit));
            let rest = self.write_rest(
                [&file],
                &state.snapshot().arrow_schema(),
                &parts_metadata(&parts)?,
                staging,
            )?;
            reduced.rest.extend(rest);
            reduced.parts += count;
            reduced.names.insert(file.name);
        }
        Ok(reduced)
    }
}
