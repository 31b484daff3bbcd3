//! Estimates the number of rows of joins.
//!
//! As in [Ebergen, 2022], an equality divides the product of the input sizes by the total domain
//! of its keys, and keys without distinct counts are assumed to be foreign keys of the smallest
//! table. This module also uses the ranges of keys, and limits the domain of composite keys.
//!
//! [Ebergen, 2022]: https://blobs.duckdb.org/papers/tom-ebergen-msc-thesis-join-order-optimization-with-almost-no-statistics.pdf

use super::estimate::{ColumnEstimate, Estimate, ValueRange};
use super::region::{JoinKey, Region, relations_of_class};
use super::search::{RelationSet, members, singleton};
use super::selectivity::join_selectivity;
use datafusion::common::{DFSchema, Dependency};
use datafusion::logical_expr::{Expr, Join, JoinType};

/// Keeps costs finite.
const MAX_ROWS: f64 = 1e100;
/// The range of a key is ignored if fewer of its values occur, since it may come from an outlier.
const MIN_KEY_DENSITY: f64 = 0.1;
/// The assumed fraction of rows without a match in an outer join, and the minimum in an anti join.
const UNMATCHED_FRACTION: f64 = 0.5;

/// The values of a join key, and the number of rows that have them.
#[derive(Clone, Copy)]
struct KeyValues {
    column: ColumnEstimate,
    rows: f64,
}

impl KeyValues {
    fn new(key: &Expr, input: &Estimate, schema: &DFSchema) -> Self {
        Self {
            column: input.values(key, schema),
            rows: input.rows,
        }
    }

    fn distinct(&self) -> f64 {
        self.column.domain.min(self.rows)
    }

    fn dense_range(&self) -> Option<ValueRange> {
        let range = self.column.range?;
        (self.column.domain >= MIN_KEY_DENSITY * range.count()?).then_some(range)
    }
}

/// The values that equal keys can have in common.
struct Domain {
    size: f64,
    range: Option<ValueRange>,
}

impl Domain {
    fn of(keys: &[KeyValues]) -> Self {
        let ranges = keys.iter().filter_map(|key| key.column.range);
        let mut domain = Self {
            size: 1.0,
            range: ranges.reduce(ValueRange::intersect),
        };

        let counted = keys.iter().filter(|key| key.column.is_counted);
        let largest_count = counted.map(|key| domain.values(key)).reduce(f64::max);
        let smallest_bound = keys.iter().map(|key| domain.values(key)).reduce(f64::min);
        domain.size = largest_count.or(smallest_bound).unwrap_or(1.0);
        domain
    }

    /// The number of possible values of a key within the common range.
    fn values(&self, key: &KeyValues) -> f64 {
        let ranges = key.dense_range().zip(self.range);
        let fraction = ranges.map_or(1.0, |(own, common)| own.fraction_in(common));
        (key.column.domain * fraction).max(1.0)
    }

    /// The fraction of the rows of a key within the common range. Filters are assumed to prefer
    /// this range: a query selects the part of a calendar for which there are facts.
    fn share(&self, key: &KeyValues) -> f64 {
        (self.values(key) / key.distinct()).min(1.0)
    }
}

/// The domain of a composite key whose parts have these domains. Their product would assume that
/// all combinations occur, but a table with `rows` rows has no more combinations than that.
fn composite_domain(sizes: &[f64], rows: f64) -> f64 {
    let largest = sizes.iter().copied().fold(1.0, f64::max);
    sizes.iter().product::<f64>().min(rows).max(largest)
}

/// The fraction of rows that a semi or anti join keeps. The second key of a pair is searched.
fn semi_selectivity(keys: &[[KeyValues; 2]], filter: Option<&Expr>, is_anti: bool) -> f64 {
    let fractions = keys.iter().map(|pair| {
        let (domain, [kept, searched]) = (Domain::of(pair), pair);
        let found = searched.distinct() / domain.size.max(domain.values(searched));
        domain.share(kept) * found.min(1.0)
    });
    let matched = fractions.fold(1.0, f64::min) * filter.map_or(1.0, join_selectivity);

    if is_anti {
        (1.0 - matched).max(UNMATCHED_FRACTION)
    } else {
        matched
    }
}

/// Estimates a join that is not part of a region.
pub(super) fn estimate_join(join: &Join, left: &Estimate, right: &Estimate) -> Estimate {
    use JoinType::{
        Full, Inner, Left, LeftAnti, LeftMark, LeftSemi, Right, RightAnti, RightMark, RightSemi,
    };

    let keys = join.on.iter().map(|(left_key, right_key)| {
        [
            KeyValues::new(left_key, left, join.left.schema()),
            KeyValues::new(right_key, right, join.right.schema()),
        ]
    });
    let mut keys: Vec<_> = keys.collect();
    let filter = join.filter.as_ref();

    let mut estimate = match join.join_type {
        Inner | Left | Right | Full => estimate_pairs(join, &keys, left, right),
        LeftSemi | LeftAnti | LeftMark => left.clone(),
        RightSemi | RightAnti | RightMark => {
            for pair in &mut keys {
                pair.reverse();
            }
            right.clone()
        }
    };
    estimate.rows *= match join.join_type {
        LeftSemi | RightSemi => semi_selectivity(&keys, filter, false),
        LeftAnti | RightAnti => semi_selectivity(&keys, filter, true),
        _ => 1.0,
    };

    estimate.rows = estimate.rows.clamp(1.0, MAX_ROWS);
    estimate.unfiltered_rows = estimate.unfiltered_rows.max(estimate.rows);
    estimate.add_unknown_columns(&join.schema);
    estimate
}

/// Estimates an inner or an outer join.
fn estimate_pairs(
    join: &Join,
    keys: &[[KeyValues; 2]],
    left: &Estimate,
    right: &Estimate,
) -> Estimate {
    let mut rows = left.rows * right.rows * join.filter.as_ref().map_or(1.0, join_selectivity);
    let mut sizes = Vec::new();
    for pair in keys {
        let domain = Domain::of(pair);
        rows *= domain.share(&pair[0]) * domain.share(&pair[1]);
        sizes.push(domain.size);
    }
    rows /= composite_domain(&sizes, left.unfiltered_rows.min(right.unfiltered_rows));

    let keeps_left = matches!(join.join_type, JoinType::Left | JoinType::Full);
    let keeps_right = matches!(join.join_type, JoinType::Right | JoinType::Full);
    let mut columns = Vec::new();
    for (input, is_kept, gets_nulls) in [
        (left, keeps_left, keeps_right),
        (right, keeps_right, keeps_left),
    ] {
        if is_kept {
            rows = rows.max(input.rows);
        }
        for mut column in input.columns.iter().copied() {
            if gets_nulls {
                column.null_fraction = column.null_fraction.max(UNMATCHED_FRACTION);
            }
            columns.push(column);
        }
    }

    Estimate {
        rows,
        unfiltered_rows: left.unfiltered_rows.max(right.unfiltered_rows),
        columns,
    }
}

/// Says which parts of a region can be joined, and estimates the rows of any part. Factors are
/// natural logarithms, because the product of a hundred row counts would overflow.
pub(super) struct JoinGraph {
    nodes: Vec<Node>,
    classes: Vec<KeyClass>,
    /// The relations and the factor of each condition.
    conditions: Vec<(RelationSet, f64)>,
}

struct Node {
    rows: f64,
    /// Its contribution to a join: its rows, or the selectivity of the semi join that searches it.
    factor: f64,
    /// The relations with which it shares a class of keys.
    neighbors: RelationSet,
    /// The relations that the semi join needs which searches it.
    requires: Option<RelationSet>,
    /// Its composite keys with earlier relations, the largest correction first.
    composite_keys: Vec<CompositeKey>,
}

struct KeyClass {
    relations: RelationSet,
    size: f64,
    /// The relation of each key, and the factor of its [`Domain::share`].
    shares: Vec<(RelationSet, f64)>,
}

struct CompositeKey {
    partner: RelationSet,
    classes: Vec<usize>,
    /// The factor that replaces the product of the domains by the [`composite_domain`].
    correction: f64,
}

impl JoinGraph {
    pub(super) fn new(region: &Region, estimates: &[Estimate]) -> Self {
        let values = |key: &JoinKey| {
            let schema = region.relations[key.relation].schema();
            KeyValues::new(&key.expr, &estimates[key.relation], schema)
        };

        let mut classes = Vec::new();
        for class in &region.classes {
            let keys: Vec<_> = class.iter().map(values).collect();
            let domain = Domain::of(&keys);
            let shares = class.iter().zip(&keys);
            let shares = shares.map(|(key, own)| (singleton(key.relation), domain.share(own).ln()));
            classes.push(KeyClass {
                relations: relations_of_class(class),
                size: domain.size,
                shares: shares.collect(),
            });
        }

        let mut nodes = Vec::new();
        for (relation, estimate) in estimates.iter().enumerate() {
            let sets = classes.iter().map(|class| class.relations);
            let own_sets = sets.filter(|set| set & singleton(relation) != 0);
            nodes.push(Node {
                rows: estimate.rows,
                factor: estimate.rows.ln(),
                neighbors: own_sets.fold(0, |all, set| all | set),
                requires: None,
                composite_keys: composite_keys(relation, region, estimates, &classes),
            });
        }

        for join in &region.semi_joins {
            let keys = join.on.iter().map(|(a, b)| [values(a), values(b)]);
            let keys: Vec<_> = keys.collect();
            let is_anti = join.join_type == JoinType::LeftAnti;
            let node = &mut nodes[join.relation];
            node.factor = semi_selectivity(&keys, join.filter.as_ref(), is_anti).ln();
            node.requires = Some(join.requires);
        }

        let conditions = region
            .conditions
            .iter()
            .map(|condition| (condition.relations, join_selectivity(&condition.expr).ln()))
            .collect();
        Self {
            nodes,
            classes,
            conditions,
        }
    }

    pub(super) fn relation_count(&self) -> usize {
        self.nodes.len()
    }

    /// Whether two disjoint parts can be the inputs of an equijoin.
    pub(super) fn can_join(&self, left: RelationSet, right: RelationSet) -> bool {
        let filters = |searched: RelationSet, kept: RelationSet| {
            let node = &self.nodes[searched.trailing_zeros() as usize];
            searched.is_power_of_two() && node.requires.is_some_and(|set| set & !kept == 0)
        };

        members(right).any(|relation| self.nodes[relation].neighbors & left != 0)
            || filters(left, right)
            || filters(right, left)
    }

    /// The rows of the join of these relations. It is the same for every order.
    pub(super) fn rows(&self, set: RelationSet) -> f64 {
        if set.is_power_of_two() {
            return self.nodes[set.trailing_zeros() as usize].rows;
        }

        let mut total = 0.0;
        for node in members(set).map(|relation| &self.nodes[relation]) {
            total += node.factor + node.correction(set);
        }
        for class in &self.classes {
            if (class.relations & set).count_ones() > 1 {
                let size = class.size.ln();
                let keys = class.shares.iter().filter(|(owner, _)| owner & set != 0);
                total += size + keys.map(|(_, share)| share - size).sum::<f64>();
            }
        }
        for &(relations, factor) in &self.conditions {
            if relations & !set == 0 {
                total += factor;
            }
        }
        f64::exp(total).clamp(1.0, MAX_ROWS)
    }

    /// Estimates the join of all relations, which has the columns of `schema`.
    pub(super) fn estimate_output(
        &self,
        region: &Region,
        estimates: &[Estimate],
        schema: &DFSchema,
    ) -> Estimate {
        let residual: f64 = region.residual.iter().map(join_selectivity).product();
        let rows = (self.rows(region.written.relations()) * residual).max(1.0);
        let unfiltered = estimates.iter().map(|estimate| estimate.unfiltered_rows);

        let columns = schema.columns().into_iter().map(|column| {
            let owner = region.owners.get(&column);
            owner.map_or(ColumnEstimate::unknown(rows), |&(relation, index)| {
                estimates[relation].columns[index]
            })
        });
        Estimate {
            rows,
            unfiltered_rows: unfiltered.fold(rows, f64::max),
            columns: columns.collect(),
        }
    }
}

impl Node {
    /// The factor for its composite keys within `set`. Each class is corrected only once, even if
    /// several relations have the same composite key.
    fn correction(&self, set: RelationSet) -> f64 {
        let mut corrected: Vec<usize> = Vec::new();
        let mut total = 0.0;
        for key in &self.composite_keys {
            let is_new = |class: &usize| !corrected.contains(class);
            if key.partner & set != 0 && key.classes.iter().all(is_new) {
                corrected.extend(&key.classes);
                total += key.correction;
            }
        }
        total
    }
}

/// Finds the earlier relations with which `relation` shares several classes.
fn composite_keys(
    relation: usize,
    region: &Region,
    estimates: &[Estimate],
    classes: &[KeyClass],
) -> Vec<CompositeKey> {
    let mut keys = Vec::new();
    for partner in 0..relation {
        let both = singleton(relation) | singleton(partner);
        let shared: Vec<usize> = (0..classes.len())
            .filter(|&class| classes[class].relations & both == both)
            .collect();
        if shared.len() < 2 {
            continue;
        }

        // The referenced table has all combinations. Without a primary key, it is the smaller one.
        let rows = |side: usize| estimates[side].unfiltered_rows;
        let referenced_rows = [relation, partner]
            .into_iter()
            .filter(|&side| is_unique(side, &shared, region))
            .map(rows)
            .fold(rows(relation).min(rows(partner)), f64::max);

        let sizes: Vec<f64> = shared.iter().map(|&class| classes[class].size).collect();
        let independent: f64 = sizes.iter().map(|size| size.ln()).sum();
        keys.push(CompositeKey {
            partner: singleton(partner),
            classes: shared,
            correction: independent - composite_domain(&sizes, referenced_rows).ln(),
        });
    }

    keys.sort_by(|a, b| b.correction.total_cmp(&a.correction));
    keys
}

/// Whether the keys of a relation in these classes include a primary key or all grouping columns.
fn is_unique(relation: usize, classes: &[usize], region: &Region) -> bool {
    let is_key = |column: &usize| {
        let mut keys = classes.iter().flat_map(|&class| &region.classes[class]);
        keys.any(|key| key.relation == relation && key.column == *column)
    };

    let schema = region.relations[relation].schema();
    schema.functional_dependencies().iter().any(|dependency| {
        dependency.mode == Dependency::Single && dependency.source_indices.iter().all(is_key)
    })
}
