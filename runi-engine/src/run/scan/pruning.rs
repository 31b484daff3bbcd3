//! Finds the row groups and pages that cannot contain a row which satisfies some predicates.
//!
//! DataFusion's [`PruningPredicate`] does the reasoning. It gets only the statistics and the casts
//! for which its answer is right.

use crate::steps::{Predicate, map_columns};
use arrow::array::{ArrayRef, BooleanArray, BooleanBufferBuilder, UInt64Array};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Column as ColumnName, ScalarValue};
use datafusion::physical_expr::expressions::{
    CastExpr, Column, IsNotNullExpr, IsNullExpr, TryCastExpr,
};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{conjunction, split_conjunction};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_optimizer::pruning::{
    PruningPredicate, PruningPredicateBuilder, PruningStatistics,
};
use runi_formats::parquet::{ParquetCatalog, ParquetSplit, Reliance, ZoneMap};
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Smaller row groups are not worth a request for the page index.
const MIN_PAGED_ROWS: usize = 8192;

#[derive(Debug)]
pub(crate) struct ZonePruner {
    catalog: Arc<ParquetCatalog>,
    conditions: Vec<Predicate>,
    /// For all conditions together. `None` if they cannot rule out anything.
    row_groups: Option<Arc<PruningPredicate>>,
    /// One for each condition, to find those that have ruled out a row group.
    single_conditions: OnceLock<Vec<Option<Arc<PruningPredicate>>>>,
    /// Columns have different page boundaries, so each has a predicate of its own.
    pages: OnceLock<Vec<(usize, Arc<PruningPredicate>)>>,
}

impl ZonePruner {
    /// The `predicates` refer to the fields of the source by index.
    pub(crate) fn new(catalog: &Arc<ParquetCatalog>, predicates: &[Predicate]) -> Self {
        let schema = catalog.schema();
        let named = |column: &Column| {
            let field = schema.fields().get(column.index())?;
            Some(Column::new(field.name(), column.index()))
        };
        let conditions: Vec<Predicate> = (predicates.iter().flat_map(split_conjunction))
            .filter_map(|condition| map_columns(condition, named))
            // `random()` would be evaluated once for a whole zone.
            .filter(|condition| !is_volatile(condition))
            .filter(|condition| has_only_safe_casts(condition, schema))
            .collect();

        Self {
            row_groups: pruning_predicate(catalog, conditions.clone()),
            single_conditions: OnceLock::new(),
            pages: OnceLock::new(),
            catalog: Arc::clone(catalog),
            conditions,
        }
    }

    /// For each of these `splits` of the catalog, whether it may have a matching row. The run then
    /// relies on the statistics that have ruled out the others.
    pub(crate) fn row_groups(&self, splits: Range<usize>) -> Vec<bool> {
        let matches = self.evaluate(self.row_groups.as_deref(), splits.clone());
        if !matches.contains(&false) {
            return matches;
        }

        let predicates = self.single_conditions.get_or_init(|| {
            let build = |it: &Predicate| pruning_predicate(&self.catalog, vec![Arc::clone(it)]);
            self.conditions.iter().map(build).collect()
        });
        for (condition, predicate) in self.conditions.iter().zip(predicates) {
            let own_matches = self.evaluate(predicate.as_deref(), splits.clone());
            if own_matches.contains(&false) {
                self.rely_on(condition);
            }
        }
        matches
    }

    /// Whether no row can match. A caller that uses the answer must record what it relies on.
    pub(crate) fn rules_out_all_rows(&self) -> bool {
        let splits = 0..self.catalog.splits().len();
        let matches = self.evaluate(self.row_groups.as_deref(), splits);
        !matches.contains(&true)
    }

    fn rely_on(&self, condition: &Predicate) {
        let reliance = if condition.is::<IsNullExpr>() || condition.is::<IsNotNullExpr>() {
            Reliance::NullCounts
        } else {
            Reliance::Pruning
        };
        for column in collect_columns(condition) {
            self.catalog.rely_on(column.index(), reliance);
        }
    }

    fn evaluate(&self, predicate: Option<&PruningPredicate>, splits: Range<usize>) -> Vec<bool> {
        let zones = Zones {
            schema: self.catalog.schema(),
            of_field: &|field| self.catalog.row_groups(field),
            rows: (self
                .catalog
                .splits()
                .get(splits.clone())
                .into_iter()
                .flatten())
            .map(|split| split.stored_rows() as u64)
            .collect(),
            first: splits.start,
        };

        let pruned = predicate.and_then(|predicate| predicate.prune(&zones).ok());
        pruned.unwrap_or_else(|| vec![true; splits.len()])
    }

    /// The mask of the pages of `split` that may have a matching row. `None` means all of them.
    pub(crate) fn pages(&self, split: &ParquetSplit) -> Option<BooleanBuffer> {
        if self.row_groups.is_none() || split.stored_rows() < MIN_PAGED_ROWS {
            return None;
        }

        let of_field = |(field, predicate): &(usize, Arc<PruningPredicate>)| {
            let pages = self.catalog.pages(split, *field)?;
            let zones = Zones {
                schema: self.catalog.schema(),
                of_field: &|_| Some(&pages),
                rows: pages.rows.values().to_vec(),
                first: 0,
            };
            let matches = predicate.prune(&zones).ok()?;
            if !matches.contains(&false) {
                return None;
            }
            self.catalog.rely_on(*field, Reliance::Pruning);

            let mut mask = BooleanBufferBuilder::new(split.stored_rows());
            for (rows, may_match) in zones.rows.iter().zip(matches) {
                mask.append_n(*rows as usize, may_match);
            }
            Some(mask.finish())
        };

        let predicates = self.pages.get_or_init(|| self.page_predicates());
        let masks = predicates.iter().filter_map(of_field);
        masks.reduce(|left, right| &left & &right)
    }

    fn page_predicates(&self) -> Vec<(usize, Arc<PruningPredicate>)> {
        let mut by_field: BTreeMap<usize, Vec<Predicate>> = BTreeMap::new();
        for condition in &self.conditions {
            if let [column] = Vec::from_iter(collect_columns(condition)).as_slice() {
                let conditions = by_field.entry(column.index()).or_default();
                conditions.push(Arc::clone(condition));
            }
        }

        let build =
            |(field, conditions)| Some((field, pruning_predicate(&self.catalog, conditions)?));
        by_field.into_iter().filter_map(build).collect()
    }
}

fn pruning_predicate(
    catalog: &ParquetCatalog,
    conditions: Vec<Predicate>,
) -> Option<Arc<PruningPredicate>> {
    if conditions.is_empty() {
        return None;
    }
    PruningPredicateBuilder::new()
        .with_file_schema(Arc::clone(catalog.schema()))
        .build(conjunction(conditions))
}

/// DataFusion casts the bounds instead of the values, also for casts that change their order, such
/// as from a timestamp to its time of day. It also moves casts to the constants, which is wrong if
/// that rounds a timestamp, or keeps the digits that the cast of a decimal drops.
fn has_only_safe_casts(condition: &Predicate, schema: &Schema) -> bool {
    let is_safe = |cast: &CastExpr| match (cast.expr().data_type(schema), cast.cast_type()) {
        (Ok(DataType::Timestamp(from, from_zone)), DataType::Timestamp(to, to_zone)) => {
            from >= *to && from_zone == *to_zone
        }
        (Ok(DataType::Decimal128(_, from)), DataType::Decimal128(_, to)) => from <= *to,
        (Ok(DataType::Decimal128(..)), to) => to.is_floating(),
        (Ok(DataType::Date32), DataType::Timestamp(_, zone)) => zone.is_none(),
        (Ok(DataType::Timestamp(_, zone)), DataType::Date32) => zone.is_none(),
        (Ok(from), to) => {
            from.is_numeric() && to.is_numeric() || from.is_string() && to.is_string()
        }
        (Err(_), _) => false,
    };

    let has_other = condition.exists(|part| {
        let cast = part.downcast_ref::<CastExpr>();
        Ok(part.is::<TryCastExpr>() || cast.is_some_and(|cast| !is_safe(cast)))
    });
    matches!(has_other, Ok(false))
}

/// Consecutive zones of some zone maps.
struct Zones<'a> {
    schema: &'a Schema,
    of_field: &'a dyn Fn(usize) -> Option<&'a ZoneMap>,
    /// The number of rows in each zone.
    rows: Vec<u64>,
    /// The index of the first zone in the maps.
    first: usize,
}

impl Zones<'_> {
    fn values(&self, column: &ColumnName, get: fn(&ZoneMap) -> ArrayRef) -> Option<ArrayRef> {
        let map = (self.of_field)(self.schema.index_of(&column.name).ok()?)?;
        Some(get(map).slice(self.first, self.rows.len()))
    }
}

impl PruningStatistics for Zones<'_> {
    fn min_values(&self, column: &ColumnName) -> Option<ArrayRef> {
        self.values(column, |map| Arc::clone(&map.min))
    }

    fn max_values(&self, column: &ColumnName) -> Option<ArrayRef> {
        self.values(column, |map| Arc::clone(&map.max))
    }

    fn num_containers(&self) -> usize {
        self.rows.len()
    }

    fn null_counts(&self, column: &ColumnName) -> Option<ArrayRef> {
        self.values(column, |map| Arc::new(map.nulls.clone()))
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        Some(Arc::new(UInt64Array::from(self.rows.clone())))
    }

    fn contained(&self, _: &ColumnName, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}
