//! Reads the [change data feed](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#change-data-files)
//! of a range of versions as net changes.
//!
//! Each commit adds and removes rows: in its change files if it has any, and otherwise as whole data
//! files. Equal rows cancel out, so the order of the commits does not matter.

use super::error::HistoryGap;
use super::read::{ActiveFile, TableFiles};
use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::compute::{can_cast_types, cast, take};
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use arrow::row::{OwnedRow, RowConverter, SortField};
use deltalake_core::kernel::Action;
use rayon::prelude::*;
use roaring::RoaringTreemap;
use runi_formats::parquet::{ColumnMapping, ParquetFile, ParquetReader, read_table_footers};
use runi_formats::typed::{BatchLayout, SourceFields};
use runi_io::source::{OrderedSinks, RankingFields, ReadOptions, SourceReader, SourceSpec};
use runi_io::types::{canonical_layout, from_arrow, type_name, widens};
use runi_io::{StorageError, canonical};
use runi_model::contract::{Contract, DuplicatePolicy, OnFail, UniqueKey};
use runi_model::text::quoted;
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

    /// A file that was appended in this `version` or before.
    pub(super) fn added(file: ActiveFile, version: u64) -> Self {
        Self {
            file,
            kind: FileChange::Added,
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
    /// Whether the contract rejects the row for a null in that key.
    lacks_key: bool,
    file: usize,
    row: u64,
    is_added: bool,
}

fn ordered_sinks<'a>(spec: &SourceSpec<'a>) -> Option<&'a OrderedSinks> {
    spec.read_before?.ordered_sinks.get(spec.name)
}

/// The key of the source's contract, if it passes on only the last row of each value.
fn keep_last_key<'a>(spec: &SourceSpec<'a>) -> Option<&'a UniqueKey> {
    let contract = spec.contract?;
    contract.primary_key().filter(|key| {
        key.duplicates == DuplicatePolicy::KeepLast
            && key.on_fail.unwrap_or(contract.on_fail) != OnFail::Warn
    })
}

/// Whether an appended row must come with the other rows of its key. A replica does not compare it
/// with the stored row, so the contracts have to choose between them, as they do in a full run.
pub(super) fn looks_up_appends(spec: &SourceSpec<'_>) -> bool {
    let last_row_wins = keep_last_key(spec).is_some_and(|key| key.order.is_none());
    let has_replica = spec.location.shape.deleted.is_some()
        || ordered_sinks(spec).is_some_and(|sinks| sinks.has_replica);

    has_replica && !last_row_wins
}

/// The files with the net changes. A file with added and deleted rows appears twice.
///
/// # Errors
/// When a file is missing or damaged, a changed key has several rows without an order, rows were
/// deleted and the source has no `deleted=`, or a sink would need other rows to apply a change.
pub(super) fn net_changes(
    table: &TableFiles<'_>,
    fields: &SourceFields,
    schema: &Schema,
    changed: &[ChangedFile],
) -> Result<Vec<ActiveFile>, StorageError> {
    let spec = table.spec;
    let hasher = RowHasher::new(table, fields, schema)?;

    let changes = sorted_changes(&hasher, changed)?;
    let mut net = cancel_equal_rows(&changes);

    // A row without a key has reached no sink, and is not a version of any other row.
    let mut keyless = net.clone();
    keyless.retain(|change| change.lacks_key && change.is_added);
    net.retain(|change| !change.lacks_key);

    // The removed rows that a sink may have.
    let mut superseded: Vec<&RowChange> = net.iter().copied().filter(|it| !it.is_added).collect();

    // A sink that is ahead may have a row that cancels out, so each key that has lost a row gets its
    // current state. A delete needs the last values, or `order=` would ignore it in that sink.
    if spec.read_before.is_some_and(|it| it.sinks_ahead > 0) {
        let removed = changes.iter().filter(|it| !it.is_added && !it.lacks_key);
        let mut removed: Vec<&RowChange> = removed.collect();
        superseded.clone_from(&removed);
        removed.sort_unstable_by_key(|change| (change.key, Reverse(change.file), change.row));
        removed.dedup_by_key(|change| change.key);

        net.retain(|change| change.is_added);
        net.extend(removed);
    }

    // A table may keep several versions of a key. If one of them is removed, the other one counts.
    let removed = net.iter().filter(|change| !change.is_added);
    let removed_keys: HashSet<u128> = removed.map(|change| change.key).collect();
    let mut appended = net.clone();
    let needs_lookup = looks_up_appends(spec);
    appended.retain(|change| needs_lookup && !removed_keys.contains(&change.key));

    let mut keys = removed_keys.clone();
    keys.extend(appended.iter().map(|change| change.key));
    let current = hasher.current_rows(changed, &keys)?;
    let (survivors, candidates): (Vec<&RowChange>, Vec<&RowChange>) = current
        .iter()
        .partition(|row| removed_keys.contains(&row.key));
    if hasher.version_order().is_none() {
        check_unique(table, &survivors)?;
    }
    if candidates.len() > appended.len() {
        check_accepts_versions(table)?;
    }

    net.retain(|change| !(change.is_added && keys.contains(&change.key)));
    net.extend(survivors.iter().copied());
    net.extend(without_outranked(&hasher, changed, candidates, &appended)?);

    // A merge replaces the old version of an updated row by itself.
    let added = net.iter().filter(|change| change.is_added);
    let added_keys: HashSet<u128> = added.map(|change| change.key).collect();
    net.retain(|change| change.is_added || !added_keys.contains(&change.key));

    check_deletes(table, changed, &net)?;
    if let Some(ranking) = ordered_sinks(spec).and_then(|sinks| sinks.ranking.as_ref()) {
        check_ranking(&hasher, changed, ranking, &superseded, &survivors)?;
    }

    let (mut net, deletes): (Vec<&RowChange>, Vec<&RowChange>) =
        net.into_iter().partition(|change| change.is_added);
    net.extend(latest_deletes(&hasher, changed, deletes)?);
    net.extend(keyless);

    net.sort_unstable_by_key(|change| (change.file, change.is_added, change.row));
    let groups = net.chunk_by(|a, b| (a.file, a.is_added) == (b.file, b.is_added));
    Ok(groups
        .filter_map(|rows| selected_rows(changed, rows))
        .collect())
}

/// The rows that the commits have added and removed. Equal rows are adjacent, the removed ones first.
fn sorted_changes(
    hasher: &RowHasher<'_>,
    changed: &[ChangedFile],
) -> Result<Vec<RowChange>, StorageError> {
    let table = hasher.table;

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
    Ok(changes)
}

/// Drops each pair of an added and a removed row with equal values from the [`sorted_changes`].
fn cancel_equal_rows(changes: &[RowChange]) -> Vec<&RowChange> {
    let mut net: Vec<&RowChange> = Vec::new();
    for equal in changes.chunk_by(|a, b| a.values == b.values) {
        let (removed, added) = equal.split_at(equal.partition_point(|it| !it.is_added));
        net.extend(added.iter().skip(removed.len()));
        net.extend(removed.iter().skip(added.len()));
    }
    net
}

/// Fails if a `net` change is a delete that the scenario would ignore.
fn check_deletes(
    table: &TableFiles<'_>,
    changed: &[ChangedFile],
    net: &[&RowChange],
) -> Result<(), StorageError> {
    let spec = table.spec;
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
    Ok(())
}

/// Fails if the contract rejects an appended row together with an earlier row of its key. A replica
/// would keep the earlier row, which a full run rejects.
fn check_accepts_versions(table: &TableFiles<'_>) -> Result<(), StorageError> {
    let rejects_all = table.spec.contract.is_some_and(|contract| {
        contract.primary_key().is_some_and(|key| {
            key.duplicates == DuplicatePolicy::RejectAll
                && key.on_fail.unwrap_or(contract.on_fail) != OnFail::Warn
        })
    });
    if !rejects_all {
        return Ok(());
    }

    Err(table.spec.bad_input(
        table.display_name,
        "has a new row with the key of an earlier one, so its contract rejects both, but a sink \
         may already have the earlier one; remove the duplicate, or let the contract of the source \
         choose a row with `duplicates=keep_last` in its `@key`",
    ))
}

fn check_unique(table: &TableFiles<'_>, rows: &[&RowChange]) -> Result<(), StorageError> {
    let mut seen = HashSet::new();
    if rows.iter().all(|row| seen.insert(row.key)) {
        return Ok(());
    }

    Err(table.spec.bad_input(
        table.display_name,
        "has several rows with a key whose rows have changed, so the latest one is unknown; \
         remove the duplicates, or reload with `--full-refresh`",
    ))
}

/// Keeps only the latest of the deleted versions of each key. The others would be duplicates of it,
/// which the contract rejects.
fn latest_deletes<'r>(
    hasher: &RowHasher<'_>,
    changed: &[ChangedFile],
    deletes: Vec<&'r RowChange>,
) -> Result<Vec<&'r RowChange>, StorageError> {
    let keys: HashSet<u128> = deletes.iter().map(|row| row.key).collect();
    let has_versions = keys.len() < deletes.len();
    let Some(order) = hasher.version_order().filter(|_| has_versions) else {
        return Ok(deletes);
    };

    // The sort is stable, so the later of two equal values comes first after the reversal.
    let mut values = hasher.ordering_values(changed, &deletes, order)?;
    values.sort_by(|(a, a_value), (b, b_value)| (a.key, a_value).cmp(&(b.key, b_value)));
    values.reverse();
    values.dedup_by_key(|(row, _)| row.key);
    Ok(values.into_iter().map(|(row, _)| row).collect())
}

/// Drops the `candidates` that lose to each `appended` row of their key, whichever of these is valid.
/// The contract would quarantine them again whenever their key gets a new version.
fn without_outranked<'r>(
    hasher: &RowHasher<'_>,
    changed: &[ChangedFile],
    candidates: Vec<&'r RowChange>,
    appended: &[&RowChange],
) -> Result<Vec<&'r RowChange>, StorageError> {
    let has_older_rows = candidates.len() > appended.len();
    let Some(order) = hasher.version_order().filter(|_| has_older_rows) else {
        return Ok(candidates);
    };

    let mut lowest: HashMap<u128, OwnedRow> = HashMap::new();
    for (change, value) in hasher.ordering_values(changed, appended, order)? {
        if lowest.get(&change.key).is_none_or(|known| value < *known) {
            lowest.insert(change.key, value);
        }
    }

    let mut values = hasher.ordering_values(changed, &candidates, order)?;
    values.retain(|(row, value)| lowest.get(&row.key).is_none_or(|lowest| value >= lowest));
    Ok(values.into_iter().map(|(row, _)| row).collect())
}

/// Fails unless each `superseded` row has `replacements`, which all compete for the same key of a
/// sink and rank at least as high. Otherwise, the next best row may win, which the sink lacks.
fn check_ranking(
    hasher: &RowHasher<'_>,
    changed: &[ChangedFile],
    ranking: &RankingFields,
    superseded: &[&RowChange],
    replacements: &[&RowChange],
) -> Result<(), StorageError> {
    let advice = if ranking.other_writers.is_empty() {
        "reload with `--full-refresh`, which also deletes the rows of any other writer. If each \
         key of the sink has only one source row, also remove `duplicates=` and `order=` from the \
         `@key` of the source and of the sink; otherwise, replicate the table, and compute the \
         sink from the whole replica"
            .to_owned()
    } else {
        format!(
            "the table of the sink also has rows of {}. If each key has only one writer and one \
             source row, remove `duplicates=` and `order=` from the `@key` of the source and of \
             the sink. If such a scenario was removed from the workspace, confirm that with \
             `--adopt`. Otherwise, reload all writers: `--full-refresh` also deletes the rows of \
             the others",
            quoted(&ranking.other_writers)
        )
    };
    let reject = |change: String| {
        hasher.table.spec.bad_input(
            hasher.table.display_name,
            format!(
                "has {change}, but several rows may compete for a key of a sink with `order=`, so \
                 the new winner is unknown; {advice}"
            ),
        )
    };

    let replaced: HashSet<u128> = replacements.iter().map(|row| row.key).collect();
    if superseded.iter().any(|row| !replaced.contains(&row.key)) {
        return Err(reject("a deleted row".to_owned()));
    }

    for name in &ranking.fixed {
        let before = hasher.value_hashes(changed, superseded, name)?;
        let after = hasher.value_hashes(changed, replacements, name)?;
        if any_update(&before, &after, |old, new| new != old) {
            return Err(reject(format!("a row whose `{name}` has changed")));
        }
    }

    for name in &ranking.rising {
        let before = hasher.ordering_values(changed, superseded, name)?;
        let after = hasher.ordering_values(changed, replacements, name)?;
        if any_update(&before, &after, |old, new| new < old) {
            return Err(reject(format!("a row whose `{name}` has decreased")));
        }
    }
    Ok(())
}

/// Whether `test` is true for a value `before` and a value `after` that has the same key.
fn any_update<T>(
    before: &[(&RowChange, T)],
    after: &[(&RowChange, T)],
    test: impl Fn(&T, &T) -> bool,
) -> bool {
    let mut by_key: HashMap<u128, Vec<&T>> = HashMap::new();
    for (row, new) in after {
        by_key.entry(row.key).or_default().push(new);
    }

    before.iter().any(|(row, old)| {
        let mut values = by_key.get(&row.key).into_iter().flatten().copied();
        values.any(|new| test(old, new))
    })
}

/// Whether the contract rejects each row that has a null in the field with this `name`.
fn rejects_null(contract: &Contract, name: &str) -> bool {
    let mut fields = contract.fields.iter();
    fields
        .find(|field| field.name == name && field.default.is_none())
        .and_then(|field| contract.null_policy(field))
        .is_some_and(|on_fail| on_fail != OnFail::Warn)
}

/// Fails if different values of a key `column` may be equal in its `field`, as "1" and "01" are in an
/// integer. Rows are matched by their stored keys, but sinks merge on the converted ones.
fn check_key_type(
    table: &TableFiles<'_>,
    column: &Field,
    field: &Field,
) -> Result<(), StorageError> {
    let (from, to) = (column.data_type(), field.data_type());
    let is_bytes = |ty: &DataType| {
        let layout = canonical_layout(ty);
        matches!(layout, DataType::Utf8View | DataType::BinaryView)
    };

    // The reader casts a number or a time back, and rejects it if it has changed.
    let is_verified = from.is_primitive() && to.is_primitive() && can_cast_types(to, from);
    let is_spelled_out = is_bytes(to) && (from.is_primitive() || is_bytes(from));
    let types = from_arrow(from).zip(from_arrow(to));
    if is_verified || is_spelled_out || types.is_some_and(|(from, to)| widens(&from, &to)) {
        return Ok(());
    }

    let (name, stored, declared) = (column.name(), type_name(from), type_name(to));
    Err(table.spec.bad_input(
        table.display_name,
        format!(
            "has the key column `{name}` as {stored}, whose different values may be equal as \
             {declared}, so its changed rows cannot be matched; declare the field as {stored} in \
             the contract of the source, and reload with `--full-refresh`"
        ),
    ))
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
    fields: &'a SourceFields,
    schema: &'a Schema,
    /// The columns that the source reads, with the types of the table.
    columns: SourceFields,
    /// The positions of the contract's key among them.
    key: Vec<usize>,
    /// Those of the positions in which the contract rejects a null.
    required_key: Vec<usize>,
    key_columns: SourceFields,
}

impl<'a> RowHasher<'a> {
    fn new(
        table: &'a TableFiles<'a>,
        fields: &'a SourceFields,
        schema: &'a Schema,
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

        let contract = table.spec.contract;
        let (mut columns, mut key, mut required_key) = (Vec::new(), Vec::new(), Vec::new());
        for (field, name) in fields.schema.fields().iter().zip(&fields.columns) {
            if let Some((_, column)) = name.as_ref().and_then(|name| schema.fields().find(name)) {
                if key_fields.contains(&field.name()) {
                    check_key_type(table, column, field)?;

                    let is_required = contract.is_some_and(|it| rejects_null(it, field.name()));
                    key.push(columns.len());
                    required_key.extend(is_required.then_some(columns.len()));
                }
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
            fields,
            schema,
            key,
            required_key,
        })
    }

    /// The field by which the contract chooses among the rows of a key, if the table has it.
    fn version_order(&self) -> Option<&'a str> {
        let order = keep_last_key(self.table.spec)?.order.as_deref();
        order.filter(|name| self.column(name).is_some())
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
            let lacks_key = (0..batch.num_rows()).map(|row| {
                let mut required = self.required_key.iter();
                required.any(|column| batch.column(*column).is_null(row))
            });
            hashes.extend(values.into_iter().zip(keys).zip(lacks_key));
            Ok(())
        })?;

        let deleted = self
            .table
            .deleted_rows(&changed.file, hashes.len() as i64)?;
        for (row, ((values, key), lacks_key)) in hashes.into_iter().enumerate() {
            if !deleted.contains(row) {
                let direction = directions.get(row).copied();
                changes.push(RowChange {
                    values,
                    key,
                    lacks_key,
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
                lacks_key: false,
                file: index,
                row: row as u64,
                is_added: true,
            });
            Ok(rows.collect())
        };

        let current = files.par_iter().enumerate();
        let current = current.filter(|(_, it)| it.kind == FileChange::Current && !keys.is_empty());
        let found: Result<Vec<Vec<RowChange>>, StorageError> = current.map(rows_of).collect();
        Ok(found?.into_iter().flatten().collect())
    }

    /// The field of the contract with this name and its column of the table, if the source reads it.
    fn column(&self, name: &str) -> Option<(&Field, &Field)> {
        let fields = self.fields.schema.fields().iter();
        let (field, column) = fields
            .zip(&self.fields.columns)
            .find(|(field, _)| field.name() == name)?;
        let (_, column) = self.schema.fields().find(column.as_ref()?)?;
        Some((field.as_ref(), column.as_ref()))
    }

    /// The values of a field, which compare as in a sink: with the type of the contract, and with
    /// null as the lowest. Empty if the table has no such column.
    fn ordering_values<'r>(
        &self,
        files: &[ChangedFile],
        rows: &[&'r RowChange],
        name: &str,
    ) -> Result<Vec<(&'r RowChange, OwnedRow)>, StorageError> {
        let Some((field, column)) = self.column(name) else {
            return Ok(Vec::new());
        };

        let incomparable = |_: ArrowError| {
            let message = format!("has values of `{name}` that cannot be compared");
            self.table.spec.bad_input(self.table.display_name, message)
        };
        let sort_field = SortField::new(field.data_type().clone());
        let converter = RowConverter::new(vec![sort_field]).map_err(incomparable)?;

        self.values(files, rows, column, |values| {
            let typed = cast(values, field.data_type()).map_err(incomparable)?;
            let converted = converter.convert_columns(&[typed]).map_err(incomparable)?;
            Ok(converted.iter().map(|value| value.owned()).collect())
        })
    }

    /// The hashes of the values of a field. Empty if the table has no such column.
    fn value_hashes<'r>(
        &self,
        files: &[ChangedFile],
        rows: &[&'r RowChange],
        name: &str,
    ) -> Result<Vec<(&'r RowChange, u128)>, StorageError> {
        let Some((_, column)) = self.column(name) else {
            return Ok(Vec::new());
        };
        self.values(files, rows, column, |values| {
            hash_rows(std::iter::once(values))
        })
    }

    /// Reads one `column` of the `rows`, and pairs each row with its converted value.
    fn values<'r, T>(
        &self,
        files: &[ChangedFile],
        rows: &[&'r RowChange],
        column: &Field,
        convert: impl Fn(&ArrayRef) -> Result<Vec<T>, StorageError>,
    ) -> Result<Vec<(&'r RowChange, T)>, StorageError> {
        let fields = untyped_fields(self.table, &Schema::new(vec![column.clone()]))?;
        let mut rows = rows.to_vec();
        rows.sort_unstable_by_key(|change| (change.file, change.row));

        let mut found = Vec::new();
        for of_file in rows.chunk_by(|a, b| a.file == b.file) {
            let Some(changed) = of_file.first().and_then(|it| files.get(it.file)) else {
                continue;
            };

            let (mut pending, mut start) = (of_file, 0_u64);
            self.scan(&changed.file, &fields, self.table.mapping, |batch| {
                let end = start + batch.num_rows() as u64;
                let (selected, later) =
                    pending.split_at(pending.partition_point(|it| it.row < end));

                let indices =
                    UInt64Array::from_iter_values(selected.iter().map(|it| it.row - start));
                let values = take(batch.column(0), &indices, None)
                    .map_err(StorageError::context("cannot read the changed rows"))?;
                found.extend(selected.iter().copied().zip(convert(&values)?));

                (pending, start) = (later, end);
                Ok(())
            })?;
        }
        Ok(found)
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
