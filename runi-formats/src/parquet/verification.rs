//! Compares decoded columns with the statistics that a run relies on.
//!
//! A column that is not decoded is not verified, so this cannot find all wrong statistics.

use super::split::ParquetSplit;
use super::zone_maps::{has_bounds, has_ordered_bounds, null_count};
use crate::typed::guarded;
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, Scalar};
use arrow::compute::kernels::cmp::{gt, lt};
use arrow::error::ArrowError;
use runi_io::StorageError;
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The statistics of a field that are verified when it is decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reliance {
    NullCounts,
    /// The null counts, and that no minimum is above its maximum. The bounds that matter are those
    /// of the pruned rows, which are not decoded.
    Pruning,
    /// The bounds and the null counts. This takes two comparisons for each value.
    Bounds,
}

/// The fields of a source whose statistics a run relies on, by index.
#[derive(Debug, Default)]
pub(super) struct ReliedFields(Mutex<BTreeMap<usize, Reliance>>);

impl ReliedFields {
    pub(super) fn add(&self, field: usize, reliance: Reliance) {
        let mut fields = lock(&self.0);
        let known = fields.entry(field).or_insert(reliance);
        *known = reliance.max(*known);
    }

    pub(super) fn select(&self, is_wanted: impl Fn(usize) -> bool) -> Vec<(usize, Reliance)> {
        let fields = lock(&self.0);
        let wanted = fields.iter().filter(|(field, _)| is_wanted(**field));
        wanted.map(|(field, level)| (*field, *level)).collect()
    }
}

/// Verifies one column chunk while it is decoded, completely or in part.
pub(super) struct ChunkVerifier {
    /// The index of the column in the decoded batches.
    position: usize,
    name: String,
    /// What the null count claims. Any other count proves and prunes nothing, and so may be wrong.
    has_no_nulls: bool,
    has_only_nulls: bool,
    /// The minimum and the maximum. Either can be null.
    bounds: Option<(Scalar<ArrayRef>, Scalar<ArrayRef>)>,
}

impl ChunkVerifier {
    /// The verifiers for a reader of the top-level columns `roots`, which are ascending.
    pub(super) fn for_columns(split: &ParquetSplit, roots: &[usize]) -> Vec<Self> {
        let is_read = |field: usize| {
            let root = split.file.typed.layout.root_of(field);
            root.is_some_and(|root| roots.binary_search(&root).is_ok())
        };

        let fields = split.relied.select(is_read).into_iter();
        fields
            .filter_map(|(field, reliance)| Self::new(split, roots, field, reliance))
            .collect()
    }

    fn new(
        split: &ParquetSplit,
        roots: &[usize],
        field: usize,
        reliance: Reliance,
    ) -> Option<Self> {
        let root = split.file.typed.layout.root_of(field)?;
        let position = roots.binary_search(&root).ok()?;
        let stored = split.file.metadata.schema().fields().get(root)?;
        if stored.data_type().is_nested() {
            return None;
        }

        let chunk = *split.chunks_of_field(field).first()?;
        let rows = split.stored_rows() as u64;
        let nulls = null_count(chunk, rows).filter(|_| stored.is_nullable());

        let read_bounds = || {
            let converter = split.file.converter(field)?;
            let min = converter.row_group_mins([split.metadata()]).ok()?;
            let max = converter.row_group_maxes([split.metadata()]).ok()?;
            Some((Scalar::new(min), Scalar::new(max)))
        };
        let is_ordered = has_bounds(stored.data_type()) && has_ordered_bounds(chunk);
        let bounds = if reliance == Reliance::Bounds && is_ordered {
            guarded("", "", || Ok(read_bounds())).ok().flatten()
        } else {
            None
        };

        Some(Self {
            position,
            name: stored.name().clone(),
            has_no_nulls: nulls == Some(0),
            has_only_nulls: nulls == Some(rows),
            bounds,
        })
    }

    /// Verifies the next `batch` of `split`.
    pub(super) fn verify(
        &self,
        split: &ParquetSplit,
        batch: &RecordBatch,
    ) -> Result<(), StorageError> {
        let column = batch.columns().get(self.position);
        let column = column.ok_or_else(|| split.damaged())?;

        let nulls = column.logical_null_count();
        if self.has_no_nulls && nulls > 0 || self.has_only_nulls && nulls < column.len() {
            return Err(split.wrong_statistics(&self.name));
        }

        let has_any =
            |rows: Result<BooleanArray, ArrowError>| rows.is_ok_and(|rows| rows.true_count() > 0);
        if let Some((min, max)) = &self.bounds
            && (has_any(lt(column, min)) || has_any(gt(column, max)))
        {
            return Err(split.wrong_statistics(&self.name));
        }
        Ok(())
    }
}
