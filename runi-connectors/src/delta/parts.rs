//! Finds the rows of a load without an interval, even inside a compacted file.
//!
//! The name of an appended file contains its [`LoadId`]. A compacted file therefore records which
//! of its rows came from which load.

use super::DeltaSinkTable;
use super::data_file::load_of;
use super::old_files::{ListedFile, OldFile, RowSubset, list};
use super::replace::ReplacedFiles;
use super::state::state_of;
use crate::common::staging::StagingArea;
use arrow::buffer::BooleanBuffer;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable};
use parquet::file::metadata::FileMetaData;
use runi_io::StorageError;
use runi_io::dataset::{LoadId, WriterState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The key in the metadata of a Parquet file.
const KEY: &str = "runi.parts";

/// Consecutive rows of a compacted file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CompactedPart {
    /// `None` if the rows cannot be replaced.
    load: Option<LoadId>,
    rows: usize,
    /// The number of further rows that the load had written, and that were erased since.
    erased: usize,
}

/// The parts of a file in row order, excluding deleted rows. A file that was never compacted has
/// one part.
pub(super) fn parts(file: &OldFile) -> Vec<CompactedPart> {
    parts_without(file, &BooleanBuffer::new_unset(file.stored_rows()))
}

/// As [`parts`], also without the `erased` rows. These have no newer versions, so their parts can
/// still be replaced.
pub(super) fn parts_without(file: &OldFile, erased: &BooleanBuffer) -> Vec<CompactedPart> {
    let whole = CompactedPart {
        load: load_of(&file.name),
        rows: file.stored_rows(),
        erased: 0,
    };
    let stored = recorded_parts(file.metadata()).unwrap_or_else(|| vec![whole]);

    let mut start = 0;
    let remaining = stored.into_iter().map(|part| {
        let deleted = file.deleted.count_in(start..start + part.rows);
        let erased = erased.slice(start, part.rows).count_set_bits();
        start += part.rows;
        CompactedPart {
            // Newer versions of deleted rows may be in other files.
            load: part.load.filter(|_| deleted == 0),
            rows: part.rows - deleted - erased,
            erased: part.erased.saturating_add(erased),
        }
    });
    remaining.collect()
}

/// The loads that a run can still replace: the last one of each writer.
pub(super) async fn last_loads(table: &DeltaTable) -> DeltaResult<BTreeSet<LoadId>> {
    let Some(state) = state_of(table).await?.state else {
        return Ok(BTreeSet::new());
    };

    let writers = state.writers.values();
    Ok(writers.flat_map(WriterState::replaceable_loads).collect())
}

/// Merges the adjacent parts that belong to none of the `last` loads.
pub(super) fn join_final(parts: &mut Vec<CompactedPart>, last: &BTreeSet<LoadId>) {
    for part in parts.iter_mut() {
        part.load = part.load.filter(|load| last.contains(load));
    }

    parts.dedup_by(|next, part| {
        let are_final = part.load.is_none() && next.load.is_none();
        if are_final {
            part.rows += next.rows;
        }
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
        .try_fold(0_usize, |sum, part| sum.checked_add(part.rows))?;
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

impl DeltaSinkTable {
    /// Removes a load that has appended this number of `rows`, and rewrites the compacted files
    /// that contain some of them. Returns `None` unless it finds them all.
    pub(super) fn remove_load(
        &self,
        state: &DeltaTableState,
        load: LoadId,
        rows: u64,
        staging: &mut StagingArea,
    ) -> Result<Option<ReplacedFiles>, StorageError> {
        let is_whole =
            |file: &ListedFile| load_of(&file.name) == Some(load) && file.vector.is_none();
        let (whole, others): (Vec<_>, Vec<_>) = list(state).into_iter().partition(is_whole);
        let mut removal = self.remove_files(whole)?;
        if removal.rows == rows {
            return Ok(Some(removal));
        }

        let mut erased = 0_u64;
        for file in self.old_files(others)? {
            let Some(stored) = recorded_parts(file.metadata()) else {
                continue;
            };
            let current = parts(&file);
            let (own, rest): (Vec<CompactedPart>, Vec<CompactedPart>) =
                current.iter().partition(|part| part.load == Some(load));
            if own.is_empty() {
                continue;
            }

            let found: BooleanBuffer = current
                .iter()
                .zip(stored)
                .flat_map(|(part, stored)| {
                    std::iter::repeat_n(part.load == Some(load), stored.rows)
                })
                .collect();
            let file = file.with_found(found);
            let schema = state.snapshot().arrow_schema();
            let rewritten = self.write_rest([&file], &schema, &parts_metadata(&rest)?, staging)?;

            for part in own {
                erased = erased.saturating_add(part.erased as u64);
            }
            removal.rows += file.count(RowSubset::Matched) as u64;
            removal.rest.extend(rewritten);
            removal
                .removed
                .insert(file.name.clone(), file.vector.clone());
            removal.old.push(file);
        }

        Ok((removal.rows.saturating_add(erased) == rows).then_some(removal))
    }
}
