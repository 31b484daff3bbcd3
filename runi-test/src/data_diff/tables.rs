//! Compares the rows of two stored tables, in any order.
//!
//! A first pass hashes each row, and cancels equal hashes. Only if some remain, a second pass
//! collects their rows, for `matching`. It is repeated for each partition of the keys if they do not
//! fit into memory, so a comparison needs 8 bytes for each row and 32 for each differing one. A table
//! that fits into memory is read only once.

use super::columns::SharedColumn;
use super::matching::RowMatcher;
use super::scan::{ColumnValues, TableScan, compact, failed, into_inner, lock};
use crate::golden::key_of;
use crate::view::sensitive_outputs;
use ahash::{HashMap, HashSet, RandomState};
use arrow::array::{ArrayRef, BooleanArray, new_empty_array};
use arrow::compute::concat;
use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_lang::workspace::Workspace;
use runi_model::data_diff::{RetypedColumn, TableDiff};
use runi_model::ir::{DataLocation, Pipeline, SinkNode};
use runi_model::schema::{Column, Schema};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of columns in an inferred key.
const MAX_KEY_COLUMNS: usize = 4;
/// How many copies of the differing rows exist while they are sorted and matched.
const COPIES: u64 = 4;

/// A table that a connector can read.
#[derive(Debug, Clone)]
pub struct StoredTable {
    pub location: DataLocation,
    pub schema: Schema,
    /// The columns that are compared under another name, with that name.
    pub renames: BTreeMap<String, String>,
}

impl StoredTable {
    /// The output of a sink.
    pub(super) fn of_sink(sink: &SinkNode) -> Self {
        let columns = sink.columns.iter().map(|column| Column {
            name: column.name.clone(),
            ty: column.ty.clone(),
            nullable: true,
        });

        Self {
            location: sink.location.clone(),
            schema: Schema {
                columns: columns.collect(),
            },
            renames: BTreeMap::new(),
        }
    }

    /// The columns under the names by which they are compared.
    pub(super) fn renamed_schema(&self) -> Schema {
        let mut schema = self.schema.clone();
        for column in &mut schema.columns {
            if let Some(name) = self.renames.get(&column.name) {
                column.name.clone_from(name);
            }
        }
        schema
    }
}

/// The settings of [`compare_tables`].
#[derive(Debug, Clone, Default)]
pub(super) struct TableComparison {
    /// The columns that identify a row. If it is empty, or a table lacks one of them, the shortest
    /// run of leading columns that is unique in both tables is used.
    pub(super) key: Vec<String>,
    /// The columns whose values are `***` in samples.
    pub(super) hidden: BTreeSet<String>,
    /// The columns that are not compared.
    pub(super) ignored: BTreeSet<String>,
    /// The number of samples for each kind of difference.
    pub(super) samples: usize,
    /// The columns whose floats have a tolerance. `None` means all, as for the tables of another tool.
    pub(super) tolerant: Option<BTreeSet<String>>,
}

impl TableComparison {
    /// Uses the key of a sink of `pipeline`, and hides its sensitive columns.
    ///
    /// # Errors
    /// If the labels of its stored rows cannot be read.
    pub(super) fn add_sink(
        &mut self,
        workspace: &Workspace,
        pipeline: &Pipeline,
        sink: &SinkNode,
        options: &RunOptions,
    ) -> Result<(), EngineError> {
        self.hidden
            .extend(sensitive_outputs(workspace, pipeline, sink, options)?);
        self.key = key_of(sink);
        Ok(())
    }
}

/// Compares two tables in the columns that they share. A table that is `None` has no rows.
///
/// Numbers and times are compared by value, whatever their types. In the tolerant columns, two
/// floats have a relative tolerance of 1e-9, or 1e-6 for a `float32`.
///
/// # Errors
/// If a table cannot be read, has a value that does not fit its schema, or the comparison is
/// interrupted.
pub(super) fn compare_tables(
    before: Option<&StoredTable>,
    after: Option<&StoredTable>,
    comparison: &TableComparison,
    options: &RunOptions,
) -> Result<TableDiff, EngineError> {
    let (Some(old), Some(new)) = (before.or(after), after.or(before)) else {
        return Ok(TableDiff::default());
    };
    let (old, new) = (&old.renamed_schema(), &new.renamed_schema());
    let only_in = |one: &Schema, other: &Schema| {
        let names = one.names().filter(|name| other.get(name).is_none());
        names.map(str::to_owned).collect()
    };

    let shared = new.columns.iter().filter_map(|column| {
        let earlier = old.get(&column.name)?;
        let tolerant = comparison.tolerant.as_ref();
        Some(SharedColumn::new(
            &column.name,
            &earlier.ty,
            &column.ty,
            tolerant.is_some_and(|names| !names.contains(&column.name)),
        ))
    });
    let (ignored, columns): (Vec<_>, Vec<_>) =
        shared.partition(|column| comparison.ignored.contains(&column.name));

    let retyped = new.columns.iter().filter_map(|column| {
        let earlier = old.get(&column.name).filter(|it| it.ty != column.ty)?;
        Some(RetypedColumn {
            name: column.name.clone(),
            before: earlier.ty.clone(),
            after: column.ty.clone(),
        })
    });
    let mut diff = TableDiff {
        added_columns: only_in(new, old),
        removed_columns: only_in(old, new),
        retyped_columns: retyped.collect(),
        ignored_columns: ignored.into_iter().map(|column| column.name).collect(),
        ..TableDiff::default()
    };

    let hasher = RandomState::new();
    let scans = [before, after].map(|table| TableScan {
        table,
        columns: &columns,
        hasher: &hasher,
        options,
        cache: None,
    });
    compare_rows(scans, comparison, &mut diff)?;
    Ok(diff)
}

/// The rows of one table that the other lacks, as their hashes and the number of copies.
type Surplus = HashMap<u64, AtomicU64>;

fn copies(surplus: &Surplus) -> u64 {
    surplus.values().map(|copies| copies.load(Relaxed)).sum()
}

fn compare_rows(
    [mut before, mut after]: [TableScan<'_>; 2],
    comparison: &TableComparison,
    diff: &mut TableDiff,
) -> Result<(), EngineError> {
    let ((old, old_bytes), (new, new_bytes)) = (before.load()?, after.load()?);
    (diff.rows_before, diff.rows_after) = (old.len() as u64, new.len() as u64);

    let (removed, added) = rayon::join(|| surplus(&old, &new), || surplus(&new, &old));
    drop((old, new));
    if removed.is_empty() && added.is_empty() {
        return Ok(());
    }

    let columns = after.columns;
    let position = |name: &String| columns.iter().position(|it| it.name == *name);
    let declared: Option<Vec<usize>> = comparison.key.iter().map(position).collect();
    let mut key = declared.unwrap_or_default();
    if key.is_empty() && !removed.is_empty() && !added.is_empty() {
        key = infer_key(&before, &after)?;
        diff.is_key_inferred = !key.is_empty();
    }
    let mut matcher = RowMatcher::new(columns, key, comparison);

    let differing = copies(&removed) + copies(&added);
    let row_bytes = (old_bytes + new_bytes) as u64 / (diff.rows_before + diff.rows_after);
    // Half of the memory may hold the tables. The strings of one partition must also fit into a single
    // Arrow array.
    let memory = (after.options.memory_limit / 2).clamp(1, 1 << 31) as u64;
    let partitions = (differing * row_bytes * COPIES).div_ceil(memory).max(1);

    for partition in 0..partitions {
        let old = collect(&before, &removed, matcher.group(), (partition, partitions))?;
        let new = collect(&after, &added, matcher.group(), (partition, partitions))?;
        matcher.add(&old, &new).map_err(failed)?;
    }

    // Otherwise these rows would silently count as equal.
    for (scan, surplus) in [(&before, &removed), (&after, &added)] {
        if let Some(table) = scan.table.filter(|_| copies(surplus) > 0) {
            return Err(EngineError::Other {
                context: format!("cannot compare `{}`", table.location.path),
                message: "its rows differ between two reads, as in a view that calls `now()` or \
                          `random()`"
                    .to_owned(),
            });
        }
    }

    matcher.finish(diff);
    Ok(())
}

/// The shortest run of leading columns, without floats, that is unique in both tables. Tables
/// usually start with their ID, and aggregates with their groups.
fn infer_key(before: &TableScan<'_>, after: &TableScan<'_>) -> Result<Vec<usize>, EngineError> {
    let exact = after.columns.iter().enumerate();
    let exact = exact.filter(|(_, column)| column.tolerance.is_none());
    let limit = MAX_KEY_COLUMNS.min(after.columns.len().saturating_sub(1));

    let mut key = Vec::new();
    for (position, _) in exact.take(limit) {
        key.push(position);
        if is_unique(before, &key)? && is_unique(after, &key)? {
            return Ok(key);
        }
    }
    Ok(Vec::new())
}

fn is_unique(scan: &TableScan<'_>, key: &[usize]) -> Result<bool, EngineError> {
    let seen = Mutex::new(HashSet::default());
    let flow = scan.for_each(&|batch| {
        let hashes = batch.values.hashes(key.iter().copied(), scan.hasher)?;
        let mut seen = lock(&seen);
        Ok(match hashes.into_iter().all(|hash| seen.insert(hash)) {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        })
    })?;
    Ok(flow.is_continue())
}

/// Takes those rows out of `surplus` whose values in the columns `group` belong to one of `count`
/// partitions.
fn collect(
    scan: &TableScan<'_>,
    surplus: &Surplus,
    group: &[usize],
    (partition, count): (u64, u64),
) -> Result<ColumnValues, EngineError> {
    let take = |hash: &u64| {
        let copies = surplus.get(hash);
        copies.is_some_and(|it| {
            it.fetch_update(Relaxed, Relaxed, |n| n.checked_sub(1))
                .is_ok()
        })
    };

    let parts = Mutex::new(Vec::new());
    if !surplus.is_empty() {
        let _ = scan.for_each(&|batch| {
            let group = group.iter().copied().filter(|_| count > 1);
            let groups = batch.values.hashes(group, scan.hasher)?;
            let taken = std::iter::zip(&batch.hashes, groups)
                .map(|(row, group)| group % count == partition && take(row));

            let part = batch
                .values
                .filter(&BooleanArray::new(taken.collect(), None))?;
            lock(&parts).push(part);
            Ok(ControlFlow::Continue(()))
        })?;
    }

    let parts = into_inner(parts);
    let join = |(position, column): (usize, &SharedColumn)| {
        let empty = new_empty_array(&column.ty);
        let arrays = parts.iter().filter_map(|part| part.columns.get(position));
        let arrays: Vec<_> = arrays.chain([&empty]).map(AsRef::as_ref).collect();
        // Otherwise, slicing a cell would clone one buffer handle for each batch of the table.
        concat(&arrays).map(compact)
    };
    let columns: Result<Vec<ArrayRef>, _> = scan.columns.iter().enumerate().map(join).collect();
    Ok(ColumnValues {
        columns: columns.map_err(failed)?,
        rows: parts.iter().map(|part| part.rows).sum(),
    })
}

/// The hashes that are more often in `own` than in `other`. Both must be sorted.
fn surplus(own: &[u64], other: &[u64]) -> Surplus {
    let mut others = other.chunk_by(u64::eq).peekable();
    let mut surplus = Surplus::default();

    for copies in own.chunk_by(u64::eq) {
        while others.next_if(|it| it.first() < copies.first()).is_some() {}
        let matched = others.next_if(|it| it.first() == copies.first());
        let more = copies.len().saturating_sub(matched.map_or(0, <[u64]>::len));

        if let Some(hash) = copies.first().filter(|_| more > 0) {
            surplus.insert(*hash, AtomicU64::new(more as u64));
        }
    }
    surplus
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_connectors::file_connectors;
    use runi_model::types::DataType;
    use runi_model::types::TimeUnit;

    /// Compares two CSV texts with the columns `id`, `name` and `value`. `types` are those of `value`.
    fn compare(rows: [&str; 2], types: [DataType; 2], key: &[&str], memory: usize) -> TableDiff {
        let directory = tempfile::tempdir().unwrap();
        let table = |side: usize| {
            let path = format!("{side}.csv");
            std::fs::write(
                directory.path().join(&path),
                format!("id,name,value\n{}", rows[side]),
            )
            .unwrap();

            let column = |name: &str, ty| Column {
                name: name.to_owned(),
                ty,
                nullable: true,
            };
            let columns = vec![
                column("id", DataType::Int64),
                column("name", DataType::String),
                column("value", types[side].clone()),
            ];
            StoredTable {
                location: DataLocation::from_path(path).unwrap(),
                schema: Schema { columns },
                renames: BTreeMap::new(),
            }
        };

        let comparison = TableComparison {
            key: key.iter().map(ToString::to_string).collect(),
            ..TableComparison::default()
        };
        let options = RunOptions {
            memory_limit: memory,
            ..RunOptions::new(directory.path(), "test", file_connectors())
        };
        compare_tables(Some(&table(0)), Some(&table(1)), &comparison, &options).unwrap()
    }

    fn counts(diff: &TableDiff) -> [u64; 3] {
        [diff.added_rows, diff.removed_rows, diff.changed_rows]
    }

    const FLOATS: [DataType; 2] = [DataType::Float64, DataType::Float64];

    #[test]
    fn counts_equal_those_of_two_maps_whatever_the_memory() {
        for seed in 0..20 {
            let hasher = RandomState::with_seeds(1, 2, 3, 4);
            let table = |side: u64| -> BTreeMap<u64, u64> {
                let values = (0..60).map(|id| (id, hasher.hash_one((seed, side, id)) % 4));
                values.filter(|(_, value)| *value > 0).collect()
            };
            let (old, new) = (table(0), table(1));
            let csv = |table: &BTreeMap<u64, u64>| -> String {
                table
                    .iter()
                    .rev()
                    .map(|(id, value)| format!("{id},,{value}\n"))
                    .collect()
            };

            let added = new.keys().filter(|id| !old.contains_key(id)).count();
            let removed = old.keys().filter(|id| !new.contains_key(id)).count();
            let changed = old
                .iter()
                .filter(|(id, value)| new.get(id).is_some_and(|it| it != *value));
            let expected = [added, removed, changed.count()].map(|count| count as u64);

            for (key, memory) in [(&["id"][..], 1 << 20), (&["id"], 4000), (&[], 4000)] {
                let diff = compare([&csv(&old), &csv(&new)], FLOATS, key, memory);
                assert_eq!(counts(&diff), expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn rows_without_a_key_are_a_multiset() {
        let rows = [
            "1,a,1\n1,a,1\n1,a,1\n1,a,0.3\n2,b,5\n",
            "1,a,0.30000000000000004\n1,a,1\n2,b,6\n",
        ];

        for memory in [1 << 20, 200] {
            let diff = compare(rows, FLOATS, &[], memory);
            assert_eq!((counts(&diff), diff.key.len()), ([1, 3, 0], 0));
            assert_eq!(diff.approximate_rows, 1);
        }
    }

    #[test]
    fn a_float_equals_an_integer_or_a_decimal_only_if_it_keeps_all_digits() {
        let integer = DataType::Int64;
        let decimal = DataType::Decimal {
            precision: 30,
            scale: 3,
        };

        for (ty, exact, float, changed) in [
            (&integer, "9007199254740993", "9007199254740992", 1),
            (&integer, "9223372036854775807", "9223372036854775808", 1),
            (&integer, "1152921504606846976", "1152921504606846976", 0),
            (&integer, "0", "-0.0", 0),
            (&integer, "0", "NaN", 1),
            (&integer, "", "", 0),
            (&decimal, "100.000", "100", 0),
            (&decimal, "-0.250", "-0.25", 0),
            (&decimal, "0.100", "0.1", 0),
            (&decimal, "1000000000000000.001", "1000000000000000.001", 1),
        ] {
            let rows = [format!("1,a,{exact}\n"), format!("1,a,{float}\n")];
            let types = [ty.clone(), DataType::Float64];
            let diff = compare([&rows[0], &rows[1]], types, &["id"], 1 << 20);
            assert_eq!(counts(&diff), [0, 0, changed], "{exact} {float}");
            assert_eq!(diff.approximate_rows, 0);
        }
    }

    #[test]
    fn values_are_compared_across_types() {
        let decimal = DataType::Decimal {
            precision: 30,
            scale: 2,
        };
        let time = |unit| DataType::Timestamp { unit, zone: None };
        for (before, after, types, changed) in [
            (
                "9007199254740993",
                "9007199254740993.00",
                [DataType::Int64, decimal.clone()],
                0,
            ),
            (
                "9007199254740993",
                "9007199254740992.00",
                [DataType::Int64, decimal],
                1,
            ),
            ("0.1", "0.1", [DataType::Float32, DataType::Float64], 0),
            ("1000000.00", "1000000.01", FLOATS, 1),
            ("NaN", "NaN", FLOATS, 0),
            ("0", "", FLOATS, 1),
            ("ff", "ff", [DataType::String, DataType::Binary], 1),
            (
                "2026-01-05T10:00:00.000000001",
                "2026-01-05T10:00:00",
                [time(TimeUnit::Nanosecond), time(TimeUnit::Microsecond)],
                1,
            ),
        ] {
            let rows = [format!("1,a,{before}\n"), format!("1,a,{after}\n")];
            let diff = compare([&rows[0], &rows[1]], types, &["id"], 1 << 20);
            assert_eq!(counts(&diff), [0, 0, changed], "{before} {after}");
        }
    }
}
