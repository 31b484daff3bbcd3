//! Random Parquet files.

use super::write_parquet;
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use parquet::file::properties::EnabledStatistics;
use std::sync::Arc;

/// A [SplitMix64](https://prng.di.unimi.it/splitmix64.c) generator.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    pub(super) fn one_in(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// The columns of a source, apart from `shard`.
pub(super) struct Table {
    pub(super) ids: Vec<Option<i64>>,
    parents: Vec<Option<i64>>,
    pub(super) amounts: Vec<Option<i64>>,
    ratios: Vec<Option<f64>>,
    kinds: Vec<Option<&'static str>>,
}

impl Table {
    /// The IDs are unique, parents are below 20, amounts below 100, and ratios below 2.
    pub(super) fn new(random: &mut Random, rows: usize) -> Self {
        let mut ids: Vec<_> = (0..rows as i64).map(Some).collect();
        if random.one_in(6) {
            for row in 0..rows {
                ids.swap(row, random.below(rows));
            }
        }

        let ratio = |value: Option<i64>| Some(value? as f64 / 4.0);
        let kind = |value: Option<i64>| Some(["a", "b", "c"][value? as usize]);
        Self {
            ids,
            parents: column(random, rows, 20),
            amounts: column(random, rows, 100),
            ratios: column(random, rows, 8).into_iter().map(ratio).collect(),
            kinds: column(random, rows, 3).into_iter().map(kind).collect(),
        }
    }

    /// Adds a few values that violate rules.
    pub(super) fn spoil(&mut self, random: &mut Random) {
        let rows = self.ids.len();
        for _ in 0..=random.below(8) {
            let row = random.below(rows);
            match random.below(8) {
                0 => self.ids[row] = None,
                1 | 2 => self.ids[row] = self.ids[random.below(rows)],
                3 => self.parents[row] = random.pick(&[None, Some(77)]),
                4 | 5 => self.amounts[row] = random.pick(&[None, Some(-5), Some(1 << 40)]),
                6 => self.ratios[row] = Some(f64::NAN),
                _ => self.kinds[row] = random.pick(&[None, Some("other")]),
            }
        }
    }

    /// All rows, with a `shard` column.
    pub(super) fn batch(&self) -> RecordBatch {
        let rows = self.ids.len();
        let notes = (0..rows).map(|row| format!("the note of row {row:05}"));
        let shards = (0..rows).map(|row| (3 * row / rows) as i64);

        let columns: [(&str, ArrayRef); 7] = [
            ("id", Arc::new(Int64Array::from(self.ids.clone()))),
            ("parent", Arc::new(Int64Array::from(self.parents.clone()))),
            ("amount", Arc::new(Int64Array::from(self.amounts.clone()))),
            ("ratio", Arc::new(Float64Array::from(self.ratios.clone()))),
            ("kind", Arc::new(StringArray::from(self.kinds.clone()))),
            ("note", Arc::new(StringArray::from_iter_values(notes))),
            ("shard", Arc::new(Int64Array::from_iter_values(shards))),
        ];
        RecordBatch::try_from_iter_with_nullable(columns.map(|(name, it)| (name, it, true)))
            .unwrap()
    }

    /// Up to three files, each with its relative path and settings of its own.
    pub(super) fn files(&self, random: &mut Random) -> Vec<(String, Vec<u8>)> {
        let (all, rows) = (self.batch(), self.ids.len());
        let is_partitioned = random.one_in(3);

        // Only large row groups are pruned by page, so a large table has one in its first file.
        let is_large = rows > 8192;
        let ends = match random.below(3) {
            0 => vec![rows],
            _ if is_large => vec![8500, rows],
            _ => vec![rows / 3, rows / 2, rows],
        };

        let (mut files, mut start) = (Vec::new(), 0);
        for (shard, end) in ends.into_iter().enumerate() {
            let mut batch = all.slice(start, end - start);
            start = end;
            if random.one_in(3) {
                batch = narrowed(&batch);
            }

            let path = if is_partitioned {
                batch.remove_column(6);
                format!("shard={shard}/part.parquet")
            } else {
                format!("part-{shard}.parquet")
            };
            let group_rows = if is_large { rows } else { 4 + random.below(20) };
            let statistics = match random.below(8) {
                0 => EnabledStatistics::None,
                1 => EnabledStatistics::Chunk,
                _ => EnabledStatistics::Page,
            };
            files.push((path, write_parquet(&batch, group_rows, statistics)));
        }
        files
    }
}

/// Values below `limit` that ascend, descend or have no order, sometimes with a run of nulls.
fn column(random: &mut Random, rows: usize, limit: usize) -> Vec<Option<i64>> {
    let order = random.below(5);
    let first_null = random.below(rows);
    let null_count = if random.one_in(4) { rows / 5 } else { 0 };

    let value = |row: usize| {
        let value = match order {
            0 => random.below(limit),
            1 => (rows - 1 - row) * limit / rows,
            _ => row * limit / rows,
        };
        let is_null = (first_null..first_null + null_count).contains(&row);
        (!is_null).then_some(value as i64)
    };
    (0..rows).map(value).collect()
}

/// Stores some columns in narrower types, and without nulls as required columns.
fn narrowed(batch: &RecordBatch) -> RecordBatch {
    let fields = batch.schema_ref().fields().iter();
    let columns = fields.zip(batch.columns()).map(|(field, values)| {
        let ty = match field.name().as_str() {
            "id" => DataType::Int32,
            "parent" => DataType::UInt8,
            "ratio" => DataType::Float32,
            _ => field.data_type().clone(),
        };
        (field.name(), cast(values, &ty).unwrap())
    });
    RecordBatch::try_from_iter(columns).unwrap()
}
