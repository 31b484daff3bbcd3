//! Reads the [change data feed](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#change-data-files)
//! of a range of versions as net changes.
//!
//! Each commit adds and removes rows: in its change files if it has any, and otherwise as whole data
//! files. Equal rows cancel out, so a key has at most one added row, and the order does not matter.

use super::error::HistoryGap;
use super::read::{ActiveFile, TableFiles};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use arrow::row::{OwnedRow, RowConverter, SortField};
use deltalake_core::kernel::Action;
use rayon::prelude::*;
use roaring::RoaringTreemap;
use runi_formats::parquet::{ColumnMapping, ParquetFile, ParquetReader, read_table_footers};
use runi_formats::typed::{BatchLayout, SourceFields};
use runi_io::source::{ReadOptions, SourceReader, SourceSpec};
use runi_io::{StorageError, canonical};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

const CHANGE_TYPE: &str = "_change_type";

/// A file whose rows a commit has added or removed, or a file of the latest version.
pub(super) struct ChangedFile {
    pub(super) file: ActiveFile,
    kind: FileChange,
    version: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileChange {
    Added,
    Removed,
    /// Each row has a [`CHANGE_TYPE`].
    ChangeData,
    /// The latest version has its rows.
    Current,
}

impl ChangedFile {
    pub(super) fn current(file: ActiveFile, version: u64) -> Self {
        Self {
            file,
            kind: FileChange::Current,
            version,
        }
    }

    /// The version whose rows this file may remove.
    pub(super) fn removes_from(&self) -> Option<u64> {
        match self.kind {
            FileChange::Removed | FileChange::ChangeData => self.version.checked_sub(1),
            FileChange::Added | FileChange::Current => None,
        }
    }
}

/// The rows of a file that are net changes.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ChangedRows {
    /// Their indices in the file.
    ranges: Vec<Range<u64>>,
    pub(super) are_deleted: bool,
}

impl ChangedRows {
    /// The indices of the other rows of a file with this many.
    pub(super) fn complement(&self, rows: u64) -> RoaringTreemap {
        let mut others = RoaringTreemap::new();
        others.insert_range(0..rows);
        for range in &self.ranges {
            others.remove_range(range.clone());
        }
        others
    }
}

/// The files that describe the changes of one commit.
///
/// # Errors
/// When a `remove` action lacks the optional fields that are needed to read its file.
pub(super) fn changed_files(
    actions: Vec<Action>,
    version: u64,
    is_partitioned: bool,
) -> Result<Vec<ChangedFile>, HistoryGap> {
    let has_change_data = actions.iter().any(|it| matches!(it, Action::Cdc(_)));

    let mut files = Vec::new();
    for action in actions {
        let (kind, file) = match action {
            Action::Cdc(it) => {
                let file = ActiveFile::new(it.path, it.size, it.partition_values, None, None);
                (FileChange::ChangeData, file)
            }
            Action::Add(it) if it.data_change && !has_change_data => {
                let vector = it.deletion_vector;
                let file = ActiveFile::new(it.path, it.size, it.partition_values, None, vector);
                (FileChange::Added, file)
            }
            Action::Remove(it) if it.data_change && !has_change_data => {
                let partition = it.partition_values.or((!is_partitioned).then(HashMap::new));
                let (size, partition) = it
                    .size
                    .zip(partition)
                    .ok_or(HistoryGap::RowsChanged(version))?;
                let file = ActiveFile::new(it.path, size, partition, None, it.deletion_vector);
                (FileChange::Removed, file)
            }
            _ => continue,
        };
        files.push(ChangedFile {
            file,
            kind,
            version,
        });
    }
    Ok(files)
}

/// One added or removed row.
struct RowChange {
    /// The hash of the columns that the source reads.
    values: u128,
    /// The hash of those in the contract's key.
    key: u128,
    file: usize,
    row: u64,
    is_added: bool,
}

/// The files with the net changes. A file with added and deleted rows appears twice.
///
/// # Errors
/// When a file is missing or damaged, a changed key has several rows or a lower ordering value, or
/// rows were deleted and the source has no `deleted=`.
pub(super) fn net_changes(
    table: &TableFiles<'_>,
    fields: &SourceFields,
    schema: &Schema,
    changed: &[ChangedFile],
) -> Result<Vec<ActiveFile>, StorageError> {
    let spec = table.spec;
    let hasher = RowHasher::new(table, fields, schema)?;

    let mut changes = Vec::new();
    let history = changed.iter().enumerate();
    for (index, file) in history.filter(|(_, it)| it.kind != FileChange::Current) {
        hasher
            .hash_file(index, file, &mut changes)
            .map_err(|error| match error {
                StorageError::Io { source, .. } if source.kind() == ErrorKind::NotFound => {
                    table.history_gap(&HistoryGap::ChangesVacuumed(file.version))
                }
                error => error,
            })?;
    }

    changes
        .sort_unstable_by_key(|change| (change.values, change.is_added, change.file, change.row));
    let mut net: Vec<&RowChange> = Vec::new();
    for equal in changes.chunk_by(|a, b| a.values == b.values) {
        let (removed, added) = equal.split_at(equal.partition_point(|it| !it.is_added));
        net.extend(added.iter().skip(removed.len()));
        net.extend(removed.iter().skip(added.len()));
    }

    // The removed rows that a sink may have.
    let mut superseded: Vec<&RowChange> = net.iter().copied().filter(|it| !it.is_added).collect();

    // A sink that is ahead may have a row that cancels out, so each key that has lost a row gets its
    // current state. A delete needs the last values, or `order=` would ignore it in that sink.
    if spec.read_before.is_some_and(|it| it.sinks_ahead > 0) {
        let mut removed: Vec<&RowChange> = changes.iter().filter(|it| !it.is_added).collect();
        superseded.clone_from(&removed);
        removed.sort_unstable_by_key(|change| (change.key, Reverse(change.file), change.row));
        removed.dedup_by_key(|change| change.key);

        net.retain(|change| change.is_added);
        net.extend(removed);
    }

    // A table may keep several versions of a key. If one of them is removed, the other one counts.
    let removed = net.iter().filter(|change| !change.is_added);
    let removed_keys: HashSet<u128> = removed.map(|change| change.key).collect();
    let survivors = hasher.current_rows(changed, &removed_keys)?;
    net.retain(|change| !(change.is_added && removed_keys.contains(&change.key)));
    net.extend(&survivors);

    // A merge replaces the old version of an updated row by itself.
    let added = net.iter().filter(|change| change.is_added);
    let added_keys: HashSet<u128> = added.map(|change| change.key).collect();
    net.retain(|change| change.is_added || !added_keys.contains(&change.key));

    let applies_deletes = spec.read_before.is_some_and(|it| it.applies_deletes);
    if !(applies_deletes && spec.location.shape.deleted.is_some())
        && let Some(deleted) = net.iter().find(|change| !change.is_added)
    {
        let version = changed.get(deleted.file).map_or(0, |file| file.version);
        return Err(spec.bad_input(
            table.display_name,
            format!(
                "has deleted rows in version {version}; to apply them, add a boolean field such as \
                 `gone` to the contract of the source, `deleted=gone` to the source, and \
                 `delete=\"gone\"` to each sink, which must have `mode=merge` or `mode=history`"
            ),
        ));
    }

    let mut replacements = net.clone();
    replacements.retain(|change| removed_keys.contains(&change.key));
    check_order(&hasher, fields, schema, changed, &superseded, &replacements)?;

    net.sort_unstable_by_key(|change| (change.file, change.is_added, change.row));
    let groups = net.chunk_by(|a, b| (a.file, a.is_added) == (b.file, b.is_added));
    Ok(groups
        .filter_map(|rows| selected_rows(changed, rows))
        .collect())
}

/// Fails if a sink with `order=` would take one of the `replacements` for a late row, and keep the
/// `superseded` row of its key, which the table no longer has.
fn check_order(
    hasher: &RowHasher<'_>,
    fields: &SourceFields,
    schema: &Schema,
    changed: &[ChangedFile],
    superseded: &[&RowChange],
    replacements: &[&RowChange],
) -> Result<(), StorageError> {
    let spec = hasher.table.spec;
    let Some(read_before) = spec.read_before else {
        return Ok(());
    };

    for (field, name) in fields.schema.fields().iter().zip(&fields.columns) {
        let mut ordering = read_before.ordering_fields.iter();
        let is_ordering = ordering.any(|it| it.view == spec.name && it.column == *field.name());
        let column = name.as_ref().and_then(|name| schema.fields().find(name));
        let Some((_, column)) = column.filter(|_| is_ordering) else {
            continue;
        };

        let column = untyped_fields(hasher.table, &Schema::new(vec![Arc::clone(column)]))?;
        let before = hasher.highest_values(changed, superseded, &column, field)?;
        let after = hasher.highest_values(changed, replacements, &column, field)?;

        let mut values = after.iter();
        if values.any(|(key, new)| before.get(key).is_some_and(|old| new < old)) {
            return Err(spec.bad_input(
                hasher.table.display_name,
                format!(
                    "has a row whose `{}` has decreased, so a sink that orders by it would keep \
                     the old row; reload with `--full-refresh`. If the table has one row for each \
                     key, also remove `duplicates=` and `order=` from the `@key` of the source and \
                     of the sink",
                    field.name()
                ),
            ));
        }
    }
    Ok(())
}

/// `rows` are sorted, and have the same file and direction.
fn selected_rows(changed: &[ChangedFile], rows: &[&RowChange]) -> Option<ActiveFile> {
    let first = rows.first()?;
    let runs = rows.chunk_by(|a, b| a.row + 1 == b.row);
    let ranges = runs.filter_map(|run| Some(run.first()?.row..run.last()?.row + 1));

    let mut file = changed.get(first.file)?.file.clone();
    file.vector = None;
    file.changed_rows = Some(ChangedRows {
        ranges: ranges.collect(),
        are_deleted: !first.is_added,
    });
    Some(file)
}

struct RowHasher<'a> {
    table: &'a TableFiles<'a>,
    /// The columns that the source reads, with the types of the table.
    columns: SourceFields,
    /// The positions of the contract's key among them.
    key: Vec<usize>,
    key_columns: SourceFields,
}

impl<'a> RowHasher<'a> {
    fn new(
        table: &'a TableFiles<'a>,
        fields: &SourceFields,
        schema: &Schema,
    ) -> Result<Self, StorageError> {
        let keys = table
            .spec
            .contract
            .iter()
            .flat_map(|contract| &contract.keys);
        let key_fields: Vec<&String> = keys
            .filter(|it| it.primary)
            .flat_map(|it| &it.columns)
            .collect();

        let (mut columns, mut key) = (Vec::new(), Vec::new());
        for (field, name) in fields.schema.fields().iter().zip(&fields.columns) {
            if let Some((_, column)) = name.as_ref().and_then(|name| schema.fields().find(name)) {
                key.extend(key_fields.contains(&field.name()).then_some(columns.len()));
                columns.push(Arc::clone(column));
            }
        }
        if key.is_empty() || key.len() < key_fields.len() {
            return Err(table.spec.bad_input(
                table.display_name,
                "has changed rows, which only a key can match with their earlier versions; add \
                 `@key` with columns of the table to the contract of the source",
            ));
        }

        let key_columns: Vec<_> = key
            .iter()
            .filter_map(|it| columns.get(*it))
            .cloned()
            .collect();
        Ok(Self {
            key_columns: untyped_fields(table, &Schema::new(key_columns))?,
            columns: untyped_fields(table, &Schema::new(columns))?,
            table,
            key,
        })
    }

    fn hash_file(
        &self,
        index: usize,
        changed: &ChangedFile,
        changes: &mut Vec<RowChange>,
    ) -> Result<(), StorageError> {
        let directions = match changed.kind {
            FileChange::ChangeData => self.directions(&changed.file)?,
            _ => Vec::new(),
        };

        let mut hashes = Vec::new();
        self.scan(&changed.file, &self.columns, self.table.mapping, |batch| {
            let key = self.key.iter().map(|column| batch.column(*column));
            let (values, keys) = (hash_rows(batch.columns().iter())?, hash_rows(key)?);
            hashes.extend(values.into_iter().zip(keys));
            Ok(())
        })?;

        let deleted = self
            .table
            .deleted_rows(&changed.file, hashes.len() as i64)?;
        for (row, (values, key)) in hashes.into_iter().enumerate() {
            if !deleted.contains(row) {
                let direction = directions.get(row).copied();
                changes.push(RowChange {
                    values,
                    key,
                    file: index,
                    row: row as u64,
                    is_added: direction.unwrap_or(changed.kind == FileChange::Added),
                });
            }
        }
        Ok(())
    }

    /// The rows of the latest version that have one of these keys. Only the key columns are read.
    fn current_rows(
        &self,
        files: &[ChangedFile],
        keys: &HashSet<u128>,
    ) -> Result<Vec<RowChange>, StorageError> {
        let rows_of = |(index, current): (usize, &ChangedFile)| {
            let mut hashes = Vec::new();
            self.scan(
                &current.file,
                &self.key_columns,
                self.table.mapping,
                |batch| {
                    hashes.extend(hash_rows(batch.columns().iter())?);
                    Ok(())
                },
            )?;

            let deleted = self
                .table
                .deleted_rows(&current.file, hashes.len() as i64)?;
            let rows = hashes.into_iter().enumerate();
            let rows = rows.filter(|(row, key)| keys.contains(key) && !deleted.contains(*row));
            let rows = rows.map(|(row, key)| RowChange {
                values: key,
                key,
                file: index,
                row: row as u64,
                is_added: true,
            });
            Ok(rows.collect())
        };

        let current = files.par_iter().enumerate();
        let current = current.filter(|(_, it)| it.kind == FileChange::Current && !keys.is_empty());
        let found: Result<Vec<Vec<RowChange>>, StorageError> = current.map(rows_of).collect();
        let rows: Vec<RowChange> = found?.into_iter().flatten().collect();

        let mut seen = HashSet::new();
        if !rows.iter().all(|row| seen.insert(row.key)) {
            return Err(self.table.spec.bad_input(
                self.table.display_name,
                "has several rows with a key whose rows have changed, so the latest one is unknown; \
                 remove the duplicates, or reload with `--full-refresh`",
            ));
        }
        Ok(rows)
    }

    /// For each key of `rows`, the highest value of a single `column`. Values compare as in a sink:
    /// with the type of the contract's `field`, and with null as the lowest.
    fn highest_values(
        &self,
        files: &[ChangedFile],
        rows: &[&RowChange],
        column: &SourceFields,
        field: &Field,
    ) -> Result<HashMap<u128, OwnedRow>, StorageError> {
        let incomparable = |_: ArrowError| {
            let message = format!("has values of `{}` that cannot be compared", field.name());
            self.table.spec.bad_input(self.table.display_name, message)
        };
        let sort_field = SortField::new(field.data_type().clone());
        let converter = RowConverter::new(vec![sort_field]).map_err(incomparable)?;

        let mut rows = rows.to_vec();
        rows.sort_unstable_by_key(|change| (change.file, change.row));

        let mut highest: HashMap<u128, OwnedRow> = HashMap::new();
        for of_file in rows.chunk_by(|a, b| a.file == b.file) {
            let Some(changed) = of_file.first().and_then(|it| files.get(it.file)) else {
                continue;
            };

            let mut pending = of_file.iter().peekable();
            let mut position = 0_u64;
            self.scan(&changed.file, column, self.table.mapping, |batch| {
                let typed = cast(batch.column(0), field.data_type()).map_err(incomparable)?;
                let values = converter.convert_columns(&[typed]).map_err(incomparable)?;

                for value in &values {
                    if let Some(change) = pending.next_if(|it| it.row == position)
                        && highest.get(&change.key).is_none_or(|it| it.row() < value)
                    {
                        highest.insert(change.key, value.owned());
                    }
                    position += 1;
                }
                Ok(())
            })?;
        }
        Ok(highest)
    }

    /// For each row of a change file, whether it was added.
    fn directions(&self, file: &ActiveFile) -> Result<Vec<bool>, StorageError> {
        let schema = Schema::new(vec![Field::new(CHANGE_TYPE, DataType::Utf8, true)]);
        let fields = untyped_fields(self.table, &schema)?;

        let mut directions = Vec::new();
        self.scan(file, &fields, &ColumnMapping::default(), |batch| {
            canonical::visit(batch.column(0), &mut |change_type| {
                directions.push(match change_type {
                    Some(b"insert" | b"update_postimage") => Some(true),
                    Some(b"delete" | b"update_preimage") => Some(false),
                    _ => None,
                });
            })
        })?;

        let directions: Option<Vec<bool>> = directions.into_iter().collect();
        directions.ok_or_else(|| {
            let message = format!("has a change file with an invalid `{CHANGE_TYPE}`");
            self.table.spec.bad_input(self.table.display_name, message)
        })
    }

    /// Calls `each` with all rows of a file, in order.
    fn scan(
        &self,
        active: &ActiveFile,
        fields: &SourceFields,
        mapping: &ColumnMapping,
        mut each: impl FnMut(&RecordBatch) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let spec = &unfiltered(self.table.spec);
        let file = self.table.open(active)?;

        for metadata in read_table_footers(spec, std::slice::from_ref(&file), mapping)? {
            let layout = BatchLayout::new(fields, metadata.schema(), &active.partition)?;
            let parts = vec![ParquetFile::new(spec, file.clone(), metadata, layout)];
            let rows = ReadOptions::default().rows_for(&fields.schema);
            let reader = ParquetReader::new(parts, rows, None);

            while let Some(mut piece) = reader.next()? {
                while let Some(decoded) = piece.next_batch()? {
                    each(&decoded.rows.batch)?;
                }
            }
        }
        Ok(())
    }
}

fn unfiltered<'a>(spec: &SourceSpec<'a>) -> SourceSpec<'a> {
    SourceSpec {
        contract: None,
        demand: None,
        hashes_content: false,
        ..*spec
    }
}

/// Reads columns with their own types. A cast to those of the contract could make values equal.
fn untyped_fields(table: &TableFiles<'_>, schema: &Schema) -> Result<SourceFields, StorageError> {
    Ok(SourceFields::new(&unfiltered(table.spec), table.display_name, schema)?.0)
}

fn hash_rows<'c>(columns: impl Iterator<Item = &'c ArrayRef>) -> Result<Vec<u128>, StorageError> {
    let mut rows: Vec<Vec<u8>> = Vec::new();
    for column in columns {
        rows.resize_with(column.len(), Vec::new);
        let mut rows = rows.iter_mut();

        canonical::visit(column, &mut |cell| {
            if let Some(row) = rows.next() {
                row.extend(
                    cell.map_or(u64::MAX, |text| text.len() as u64)
                        .to_le_bytes(),
                );
                row.extend_from_slice(cell.unwrap_or_default());
            }
        })?;
    }

    let hash = |row: &Vec<u8>| {
        let digest = blake3::hash(row);
        u128::from_le_bytes(digest.as_bytes().first_chunk().copied().unwrap_or_default())
    };
    Ok(rows.iter().map(hash).collect())
}
