//! Compares the rows of two stored tables, in any order.
//!
//! A first pass hashes each row, and cancels equal hashes. Only if some remain, a second pass
//! collects their rows, for `matching`. It is repeated for each partition of the keys if they do not
//! fit into memory, so a comparison needs 8 bytes for each row and 32 for each differing one.

use super::columns::SharedColumn;
use super::matching::RowMatcher;
use crate::golden::key_of;
use crate::view::sensitive_outputs;
use arrow::array::{ArrayRef, BooleanArray};
use arrow::compute::{concat, filter};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_io::source::{ReadOptions, SourceSpec};
use runi_lang::workspace::Workspace;
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail};
use runi_model::data_diff::TableDiff;
use runi_model::ir::{DataLocation, Pipeline, SinkNode};
use runi_model::schema::{Column, Schema};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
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
    fn renamed_schema(&self) -> Schema {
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
/// Numbers and times are compared by value, whatever their types, and floats with a relative
/// tolerance of 1e-9, or 1e-6 for a `float32`.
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
        Some(SharedColumn::new(&column.name, &earlier.ty, &column.ty))
    });
    let (ignored, columns): (Vec<_>, Vec<_>) =
        shared.partition(|column| comparison.ignored.contains(&column.name));

    let pair = TablePair {
        tables: [before, after],
        columns: &columns,
        hasher: RandomState::new(),
        options,
    };
    let mut diff = TableDiff {
        added_columns: only_in(new, old),
        removed_columns: only_in(old, new),
        ignored_columns: ignored.into_iter().map(|column| column.name).collect(),
        ..TableDiff::default()
    };
    pair.compare_rows(comparison, &mut diff)?;
    Ok(diff)
}

/// The rows of one table that the other lacks, as their hashes and the number of copies.
type Surplus = HashMap<u64, u64>;

/// The values of the shared columns in some rows.
pub(super) struct ColumnValues {
    pub(super) columns: Vec<ArrayRef>,
    pub(super) rows: usize,
}

impl ColumnValues {
    /// Encodes the columns at `positions`, so that rows can be hashed and sorted as bytes.
    pub(super) fn encode(&self, positions: &[usize]) -> Result<Rows, ArrowError> {
        // Without any column, there would be no rows.
        let constant: ArrayRef = Arc::new(BooleanArray::new_null(self.rows));
        let chosen = positions.iter().filter_map(|it| self.columns.get(*it));
        let columns: Vec<ArrayRef> = chosen.cloned().chain([constant]).collect();

        let fields = columns
            .iter()
            .map(|it| SortField::new(it.data_type().clone()));
        RowConverter::new(fields.collect())?.convert_columns(&columns)
    }
}

struct TablePair<'a> {
    /// The old and the new table.
    tables: [Option<&'a StoredTable>; 2],
    columns: &'a [SharedColumn],
    hasher: RandomState,
    options: &'a RunOptions,
}

impl TablePair<'_> {
    fn compare_rows(
        &self,
        comparison: &TableComparison,
        diff: &mut TableDiff,
    ) -> Result<(), EngineError> {
        let [before, after] = self.tables;
        let all: Vec<usize> = (0..self.columns.len()).collect();
        let ((old, old_bytes), (new, new_bytes)) = (
            self.sorted_hashes(before, &all)?,
            self.sorted_hashes(after, &all)?,
        );
        (diff.rows_before, diff.rows_after) = (old.len() as u64, new.len() as u64);

        let (mut removed, mut added) = (surplus(&old, &new), surplus(&new, &old));
        drop((old, new));
        if removed.is_empty() && added.is_empty() {
            return Ok(());
        }

        let mut key = self.positions(&comparison.key).unwrap_or_default();
        if key.is_empty() && !removed.is_empty() && !added.is_empty() {
            key = self.infer_key()?;
            diff.is_key_inferred = !key.is_empty();
        }
        let mut matcher = RowMatcher::new(self.columns, key, comparison);

        let differing: u64 = removed.values().chain(added.values()).sum();
        let row_bytes = (old_bytes + new_bytes) / (diff.rows_before + diff.rows_after);
        // The strings of one partition must also fit into a single Arrow array.
        let memory = self.options.memory_limit.clamp(1, 1 << 31) as u64;
        let partitions = (differing * row_bytes * COPIES).div_ceil(memory).max(1);

        for partition in 0..partitions {
            let is_wanted = |group: u64| group % partitions == partition;
            let old = self.collect(before, &mut removed, matcher.group(), is_wanted)?;
            let new = self.collect(after, &mut added, matcher.group(), is_wanted)?;
            matcher.add(&old, &new).map_err(failed)?;
        }

        // Otherwise these rows would silently count as equal.
        for (table, surplus) in [(before, &removed), (after, &added)] {
            if let Some(table) = table.filter(|_| surplus.values().any(|copies| *copies > 0)) {
                return Err(EngineError::Other {
                    context: format!("cannot compare `{}`", table.location.path),
                    message: "its rows differ between two reads, as in a view that calls `now()` \
                              or `random()`"
                        .to_owned(),
                });
            }
        }

        matcher.finish(diff);
        Ok(())
    }

    fn positions(&self, names: &[String]) -> Option<Vec<usize>> {
        let position = |name: &String| self.columns.iter().position(|it| it.name == *name);
        names.iter().map(position).collect()
    }

    /// The hashes of the columns at `positions` in all rows, and the size of these in bytes.
    fn sorted_hashes(
        &self,
        table: Option<&StoredTable>,
        positions: &[usize],
    ) -> Result<(Vec<u64>, u64), EngineError> {
        let (mut hashes, mut bytes) = (Vec::new(), 0);
        let last = positions.iter().max().map_or(0, |last| last + 1);

        self.scan(table, last, |values| {
            let rows = values.encode(positions)?;
            bytes += rows.size() as u64;
            hashes.extend(rows.iter().map(|row| self.hasher.hash_one(row.as_ref())));
            Ok(())
        })?;
        hashes.sort_unstable();
        Ok((hashes, bytes))
    }

    /// The shortest run of leading columns, without floats, that is unique in both tables. Tables
    /// usually start with their ID, and aggregates with their groups.
    fn infer_key(&self) -> Result<Vec<usize>, EngineError> {
        let exact = self.columns.iter().enumerate();
        let exact = exact.filter(|(_, column)| column.tolerance.is_none());
        let limit = MAX_KEY_COLUMNS.min(self.columns.len().saturating_sub(1));

        let mut key = Vec::new();
        'candidates: for (position, _) in exact.take(limit) {
            key.push(position);
            for table in self.tables {
                let (hashes, _) = self.sorted_hashes(table, &key)?;
                if hashes.chunk_by(u64::eq).any(|copies| copies.len() > 1) {
                    continue 'candidates;
                }
            }
            return Ok(key);
        }
        Ok(Vec::new())
    }

    /// Takes those rows out of `surplus` for which the hash of the columns `group` is wanted.
    fn collect(
        &self,
        table: Option<&StoredTable>,
        surplus: &mut Surplus,
        group: &[usize],
        is_wanted: impl Fn(u64) -> bool,
    ) -> Result<ColumnValues, EngineError> {
        let all: Vec<usize> = (0..self.columns.len()).collect();
        let empty = |column: &SharedColumn| vec![arrow::array::new_empty_array(&column.ty)];
        let mut parts: Vec<Vec<ArrayRef>> = self.columns.iter().map(empty).collect();
        let mut rows = 0;

        self.scan(table.filter(|_| !surplus.is_empty()), all.len(), |values| {
            let (whole, groups) = (values.encode(&all)?, values.encode(group)?);
            let mut take = |row: &[u8], group: &[u8]| {
                let copies = surplus.get_mut(&self.hasher.hash_one(row));
                let copies = copies.filter(|it| **it > 0 && is_wanted(self.hasher.hash_one(group)));
                copies.map(|copies| *copies -= 1).is_some()
            };
            let taken: BooleanArray = std::iter::zip(&whole, &groups)
                .map(|(row, group)| Some(take(row.as_ref(), group.as_ref())))
                .collect();

            rows += taken.true_count();
            for (parts, column) in parts.iter_mut().zip(&values.columns) {
                parts.push(filter(column, &taken)?);
            }
            Ok(())
        })?;

        let join =
            |parts: Vec<ArrayRef>| concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        let columns = parts.into_iter().map(join).collect::<Result<_, _>>();
        Ok(ColumnValues {
            columns: columns.map_err(failed)?,
            rows,
        })
    }

    /// Calls `each` with the first `count` shared columns of each batch.
    fn scan(
        &self,
        table: Option<&StoredTable>,
        count: usize,
        mut each: impl FnMut(ColumnValues) -> Result<(), ArrowError>,
    ) -> Result<(), EngineError> {
        let Some(table) = table else {
            return Ok(());
        };
        let names = runi_io::types::to_arrow_schema(&table.renamed_schema());
        let contract = reading_contract(&table.schema);
        let spec = SourceSpec {
            hashes_content: false,
            interrupt: &self.options.interrupt,
            ..SourceSpec::of(
                "output",
                &table.location,
                Some(&contract),
                &self.options.root,
            )
        };
        let source = self
            .options
            .connectors
            .read(&spec, &ReadOptions::default())?;

        while let Some(mut piece) = source.reader.next()? {
            while let Some(decoded) = piece.next_batch()? {
                if self.options.interrupt.load(Relaxed) {
                    return Err(EngineError::Interrupted);
                }
                if !decoded.failures.is_empty() || !decoded.malformed.is_empty() {
                    let problem = "has values that do not fit the types of its columns";
                    return Err(spec.bad_input(&table.location.path, problem).into());
                }

                let batch = &decoded.rows.batch;
                let columns = self
                    .columns
                    .iter()
                    .take(count)
                    .map(|it| it.values(batch.column(names.index_of(&it.name)?)));
                let values = ColumnValues {
                    columns: columns.collect::<Result<_, _>>().map_err(failed)?,
                    rows: batch.num_rows(),
                };
                each(values).map_err(failed)?;
            }
        }
        Ok(())
    }
}

fn reading_contract(schema: &Schema) -> Contract {
    let field = |column: &Column| {
        let mut field = Field::new(&column.name, column.ty.clone());
        // Labels stop the errors of a source from quoting its content.
        field.sensitivity.pii = Some("other".to_owned());
        field
    };

    Contract {
        fields: schema.columns.iter().map(field).collect(),
        drift: DriftPolicy {
            retyped: OnFail::Warn,
            ..DriftPolicy::default()
        },
        ..Contract::new("Output")
    }
}

/// The hashes that are more often in `own` than in `other`. Both must be sorted.
fn surplus(own: &[u64], other: &[u64]) -> Surplus {
    let mut others = other.chunk_by(u64::eq).peekable();
    let mut surplus = Surplus::new();

    for copies in own.chunk_by(u64::eq) {
        while others.next_if(|it| it.first() < copies.first()).is_some() {}
        let matched = others.next_if(|it| it.first() == copies.first());
        let more = copies.len().saturating_sub(matched.map_or(0, <[u64]>::len));

        if let Some(hash) = copies.first().filter(|_| more > 0) {
            surplus.insert(*hash, more as u64);
        }
    }
    surplus
}

/// Arrow's own message may quote a value.
fn failed(_: ArrowError) -> EngineError {
    EngineError::context("cannot compare the rows")(
        "a value does not fit the type of the other table",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_connectors::file_connectors;
    use runi_model::types::DataType;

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
            let hasher = std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::default();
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

        let diff = compare(rows, FLOATS, &[], 1 << 20);

        assert_eq!((counts(&diff), diff.key.len()), ([1, 3, 0], 0));
    }

    #[test]
    fn values_are_compared_across_types() {
        let decimal = DataType::Decimal {
            precision: 30,
            scale: 2,
        };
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
        ] {
            let rows = [format!("1,a,{before}\n"), format!("1,a,{after}\n")];
            let diff = compare([&rows[0], &rows[1]], types, &["id"], 1 << 20);
            assert_eq!(counts(&diff), [0, 0, changed], "{before} {after}");
        }
    }
}
