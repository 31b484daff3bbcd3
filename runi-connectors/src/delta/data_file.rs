//! The data files of a table, as its log describes them.

use super::log::actions;
use super::statistics::{ColumnStatistics, encode_statistics, statistics};
use crate::common::partition::PartitionValues;
use arrow::array::AsArray;
use arrow::compute::cast;
use arrow::datatypes::DataType;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{Add, DeletionVectorDescriptor, LogicalFileView, Remove};
use deltalake_core::table::state::DeltaTableState;
use runi_formats::parquet::ColumnMapping;
use runi_io::dataset::LoadId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use uuid::Uuid;

/// A data file that a commit adds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct NewFile {
    /// The same for all files that a sink writes at once.
    pub(super) id: Uuid,
    /// The index of this file among them.
    pub(super) part: usize,
    pub(super) partition: PartitionValues,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    /// The path of the file before the commit. It is a URL if the file was shared through an object
    /// store in a distributed run.
    pub(super) staged: PathBuf,
    pub(super) statistics: Vec<ColumnStatistics>,
}

impl NewFile {
    /// Describes a complete file.
    pub(super) fn new(
        (id, part): (Uuid, usize),
        partition: PartitionValues,
        rows: u64,
        bytes: u64,
        staged: PathBuf,
    ) -> Self {
        let statistics = statistics(&staged);
        Self {
            id,
            part,
            partition,
            rows,
            bytes,
            staged,
            statistics,
        }
    }

    pub(super) fn name(&self) -> String {
        format!(
            "{}{FILE_START}{:05}-{}{FILE_END}",
            self.partition.directory(),
            self.part,
            self.id
        )
    }

    /// The `add` action, without any value of the `sensitive` columns in its statistics. These are
    /// physical names.
    pub(super) fn action(&self, mapping: &ColumnMapping, sensitive: &BTreeSet<String>) -> Add {
        let values = self.partition.0.iter();
        let values =
            values.map(|(name, value)| (mapping.physical_name(name).to_owned(), value.clone()));

        Add {
            path: self.name(),
            partition_values: values.collect(),
            size: i64::try_from(self.bytes).unwrap_or(i64::MAX),
            modification_time: chrono::Utc::now().timestamp_millis(),
            data_change: true,
            stats: Some(encode_statistics(&self.statistics, self.rows, sensitive)),
            tags: None,
            deletion_vector: None,
            base_row_id: None,
            default_row_commit_version: None,
            clustering_provider: None,
        }
    }
}

/// The number of a file's `stored` rows that its deletion vector leaves.
pub(super) fn live_rows(stored: u64, vector: Option<&DeletionVectorDescriptor>) -> u64 {
    stored.saturating_sub(vector.map_or(0, |vector| vector.cardinality.unsigned_abs()))
}

/// The `add` action that re-adds a file from the log.
pub(super) fn add_action(file: &LogicalFileView) -> Add {
    Add {
        path: file.path().into_owned(),
        partition_values: file.partition_values_map(),
        size: file.size(),
        modification_time: file.modification_time(),
        data_change: true,
        stats: file.stats(),
        deletion_vector: file.deletion_vector_descriptor(),
        ..Add::default()
    }
}

/// Rewrites the paths of `remove` actions to match their original `add` actions. delta-rs escapes
/// different characters than some writers, and readers compare paths as strings, so they would not
/// see the file as removed.
pub(super) fn with_original_paths(entry: Vec<u8>, state: &DeltaTableState) -> DeltaResult<Vec<u8>> {
    let mut actions = actions(&entry, state.version() + 1)?;
    let mut paths: Vec<&mut Value> = actions
        .iter_mut()
        .filter_map(|action| action.pointer_mut("/remove/path"))
        .collect();
    if paths.is_empty() {
        return Ok(entry);
    }

    let decode = |path: &Value| {
        serde_json::from_value::<Remove>(json!({"path": path, "dataChange": true}))
            .map(|file| file.path)
    };
    let mut originals: HashMap<String, Vec<Value>> = HashMap::new();
    for files in state.add_actions_batches(false)? {
        let Some(column) = files.column_by_name("path") else {
            continue;
        };
        for path in cast(column, &DataType::Utf8)?
            .as_string::<i32>()
            .iter()
            .flatten()
            .map(Value::from)
        {
            originals.entry(decode(&path)?).or_default().push(path);
        }
    }

    for path in &mut paths {
        if let Some(original) = originals.get_mut(&decode(path)?).and_then(Vec::pop) {
            **path = original;
        }
    }

    Ok(actions
        .iter()
        .map(Value::to_string)
        .collect::<Vec<_>>()
        .join("\n")
        .into_bytes())
}

const FILE_START: &str = "part-";
const FILE_END: &str = "-c000.snappy.parquet";

/// The variant of a UUID, in its lower half. The other 62 bits are free.
const UUID_VARIANT: u64 = 1 << 63;

/// A new file ID that sorts by time, and from which [`load_of`] recovers `load`.
pub(super) fn id_for_load(load: LoadId) -> Uuid {
    let (time, _) = Uuid::now_v7().as_u64_pair();
    Uuid::from_u64_pair(time, UUID_VARIANT | load.0.cast_unsigned())
}

/// The ID that sorts `steps` places after the version 7 UUID `id`, and belongs to the same load.
///
/// IDs from the clock could collide, because [`id_for_load`] keeps only their first half.
pub(super) fn later_id(id: Uuid, steps: u64) -> Uuid {
    // The first half has 48 bits of time, 4 bits of version, and 12 bits of a counter.
    let (upper, lower) = id.as_u64_pair();
    let ticks = (((upper >> 16) << 12) | (upper & 0xfff)) + steps;
    let upper = ((ticks >> 12) << 16) | (upper & 0xf000) | (ticks & 0xfff);
    Uuid::from_u64_pair(upper, lower)
}

/// The load that has written a file. For an ID that is not from [`id_for_load`], this is a random
/// number, which matches no load.
pub(super) fn load_of(path: &str) -> Option<LoadId> {
    let (_, lower) = file_id(path)?.as_u64_pair();
    Some(LoadId((lower & !UUID_VARIANT).cast_signed()))
}

/// The ID in the name of a data file of this writer.
pub(super) fn file_id(path: &str) -> Option<Uuid> {
    let name = path
        .rsplit('/')
        .next()?
        .strip_prefix(FILE_START)?
        .strip_suffix(FILE_END)?;
    name.split_once('-')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_ids_ascend_and_keep_their_version_and_load() {
        let load = LoadId::random();
        let first = id_for_load(load);
        assert_eq!(later_id(first, 0), first);

        let ids: Vec<Uuid> = (0..10_000).map(|steps| later_id(first, steps)).collect();
        assert!(ids.is_sorted_by(|a, b| a < b));
        for id in ids {
            assert_eq!(id.get_version_num(), 7);
            let name = format!("{FILE_START}00000-{id}{FILE_END}");
            assert_eq!(load_of(&name), Some(load));
        }
    }
}
