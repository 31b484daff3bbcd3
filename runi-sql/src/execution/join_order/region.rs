//! Finds joins that can run in any order, and creates the joins of another order.
//!
//! A region consists of inner, semi and anti equijoins. Every other operator is one of its
//! relations. So is a join with a key or a condition that can fail or is volatile, because these
//! must see the same rows in every order. Only the topmost join may have such conditions: they are
//! evaluated after all joins, as before.

use super::search::{JoinTree, RelationSet, singleton};
use crate::analysis::properties::ExprProperties;
use crate::rewrite::guarded_joins::has_subquery;
use datafusion::common::{Column, DFSchema, DFSchemaRef, NullEquality, Result};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{
    Expr, ExprSchemable, Join, JoinConstraint, JoinType, LogicalPlan, Projection,
};
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::HashMap;
use std::sync::Arc;

/// Adjacent joins, and the projection above them.
pub(super) struct Region {
    pub(super) relations: Vec<Arc<LogicalPlan>>,
    pub(super) written: JoinTree,
    /// The equivalence classes of the keys of the inner joins.
    pub(super) classes: Vec<Vec<JoinKey>>,
    /// The other conditions of the inner joins. [`Region::join`] removes those that it applies.
    pub(super) conditions: Vec<Condition>,
    pub(super) semi_joins: Vec<SemiJoin>,
    /// The conditions that must be evaluated last, in this order.
    pub(super) residual: Vec<Expr>,
    pub(super) output: Vec<Expr>,
    pub(super) schema: DFSchemaRef,
    /// The relation of each column, and its index in that relation.
    pub(super) owners: FxHashMap<Column, (usize, usize)>,
}

/// One side of an equality. It reads one column.
#[derive(PartialEq)]
pub(super) struct JoinKey {
    pub(super) expr: Expr,
    pub(super) relation: usize,
    /// The index of the column in its relation.
    pub(super) column: usize,
}

pub(super) struct Condition {
    pub(super) expr: Expr,
    pub(super) relations: RelationSet,
}

/// A semi or anti join. Like a filter, it can run as soon as its columns are available.
pub(super) struct SemiJoin {
    /// The relation that is searched for matches.
    pub(super) relation: usize,
    /// The other relations that the keys and the filter read.
    pub(super) requires: RelationSet,
    /// In each pair, the second key belongs to `relation`.
    pub(super) on: Vec<(JoinKey, JoinKey)>,
    pub(super) filter: Option<Expr>,
    /// `LeftSemi` or `LeftAnti`.
    pub(super) join_type: JoinType,
}

impl Region {
    /// The region whose root is `plan`, if this is a join or a projection of a join.
    pub(super) fn at(plan: &LogicalPlan) -> Option<Self> {
        let (root, output) = match plan {
            LogicalPlan::Join(join) => (join, join.schema.iter().map(Expr::from).collect()),
            LogicalPlan::Projection(projection) => {
                (as_join(&projection.input)?, projection.expr.clone())
            }
            _ => return None,
        };
        let residual = residual_conditions(root);
        if !commutes(root) || (root.join_type != JoinType::Inner && !residual.is_empty()) {
            return None;
        }

        let mut flat = FlatJoins::default();
        let written = flat.add_join(root);
        let mut region = Self {
            owners: column_owners(&flat.relations)?,
            relations: flat.relations,
            written,
            classes: Vec::new(),
            conditions: Vec::new(),
            semi_joins: Vec::new(),
            residual,
            output,
            schema: Arc::clone(plan.schema()),
        };

        for join in flat.inner_joins {
            region.add_inner_join(join)?;
        }
        for (join, relation) in flat.semi_joins {
            region.add_semi_join(join, relation)?;
        }
        for expr in region.output.iter().chain(&region.residual) {
            region.relations_of(expr)?;
        }
        Some(region)
    }

    fn add_inner_join(&mut self, join: &Join) -> Option<()> {
        for (left, right) in &join.on {
            let mut class = self.take_class(self.key(left)?);
            let right = self.key(right)?;
            if !class.contains(&right) {
                class.extend(self.take_class(right));
            }
            self.classes.push(class);
        }

        let schema = &join.schema;
        for expr in join.filter.iter().flat_map(split_conjunction) {
            if is_movable(expr, schema) {
                let relations = self.relations_of(expr)?;
                self.conditions.push(Condition {
                    expr: expr.clone(),
                    relations,
                });
            }
        }
        Some(())
    }

    /// Removes and returns the class of a key, or creates one.
    fn take_class(&mut self, key: JoinKey) -> Vec<JoinKey> {
        match self.classes.iter().position(|class| class.contains(&key)) {
            Some(index) => self.classes.remove(index),
            None => vec![key],
        }
    }

    fn add_semi_join(&mut self, join: &Join, relation: usize) -> Option<()> {
        let is_swapped = matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti);
        let mut on = Vec::new();
        let mut requires = match &join.filter {
            Some(filter) => self.relations_of(filter)? & !singleton(relation),
            None => 0,
        };
        for (left, right) in &join.on {
            let (kept, searched) = if is_swapped {
                (self.key(right)?, self.key(left)?)
            } else {
                (self.key(left)?, self.key(right)?)
            };
            requires |= singleton(kept.relation);
            on.push((kept, searched));
        }

        self.semi_joins.push(SemiJoin {
            relation,
            requires,
            on,
            filter: join.filter.clone(),
            join_type: if is_swapped {
                join.join_type.swap()
            } else {
                join.join_type
            },
        });
        Some(())
    }

    fn key(&self, expr: &Expr) -> Option<JoinKey> {
        let &(relation, column) = self.owners.get(expr.column_refs().into_iter().next()?)?;
        Some(JoinKey {
            expr: expr.clone(),
            relation,
            column,
        })
    }

    /// The relations that an expression reads. `None` if it does not use the exact name of a
    /// column, because the name could then refer to another column after a move.
    fn relations_of(&self, expr: &Expr) -> Option<RelationSet> {
        let mut relations = 0;
        for column in expr.column_refs() {
            relations |= singleton(self.owners.get(column)?.0);
        }
        Some(relations)
    }

    /// The semi or anti join that searches exactly these relations.
    pub(super) fn semi_join(&self, relations: RelationSet) -> Option<&SemiJoin> {
        self.semi_joins
            .iter()
            .find(|join| singleton(join.relation) == relations)
    }

    /// Joins two plans with all keys and conditions that are available. The relation that a semi
    /// join searches must be on the right.
    pub(super) fn join(
        &mut self,
        left: Arc<LogicalPlan>,
        left_set: RelationSet,
        right: Arc<LogicalPlan>,
        right_set: RelationSet,
    ) -> Result<Join> {
        let (on, filter, join_type) = if let Some(join) = self.semi_join(right_set) {
            let on = join.on.iter();
            let on = on.map(|(kept, searched)| (kept.expr.clone(), searched.expr.clone()));
            (on.collect(), join.filter.clone(), join.join_type)
        } else {
            let on = self.keys_between(left_set, right_set);
            let missing = !(left_set | right_set);
            let available = self
                .conditions
                .extract_if(.., |condition| condition.relations & missing == 0);
            let filter = conjunction(available.map(|condition| condition.expr));
            (on, filter, JoinType::Inner)
        };

        Join::try_new(
            left,
            right,
            on,
            filter,
            join_type,
            JoinConstraint::On,
            NullEquality::NullEqualsNothing,
            false,
        )
    }

    /// Pairs of keys that make all keys of a class equal, for each class that both sides have.
    fn keys_between(&self, left: RelationSet, right: RelationSet) -> Vec<(Expr, Expr)> {
        let mut on = Vec::new();
        for class in &self.classes {
            let (left, right) = (distinct_keys(class, left), distinct_keys(class, right));
            let (Some(&first_left), Some(&first_right)) = (left.first(), right.first()) else {
                continue;
            };
            for &key in &left {
                on.push((key.clone(), first_right.clone()));
            }
            for &key in &right[1..] {
                on.push((first_left.clone(), key.clone()));
            }
        }
        on
    }

    /// Projects the join of `joined` to the columns that later joins or the output read.
    pub(super) fn drop_unused_columns(
        &self,
        plan: Arc<LogicalPlan>,
        joined: RelationSet,
    ) -> Result<Arc<LogicalPlan>> {
        // The optimizer has already pruned the columns of each relation.
        if joined.is_power_of_two() {
            return Ok(plan);
        }

        let mut later: Vec<&Expr> = self.output.iter().chain(&self.residual).collect();
        later.extend(self.conditions.iter().map(|condition| &condition.expr));
        for class in &self.classes {
            if relations_of_class(class) & !joined != 0 {
                later.extend(distinct_keys(class, joined));
            }
        }
        for join in &self.semi_joins {
            if singleton(join.relation) & joined == 0 {
                later.extend(join.on.iter().map(|(kept, _)| &kept.expr));
                later.extend(&join.filter);
            }
        }

        let used: FxHashSet<&Column> = later.into_iter().flat_map(Expr::column_refs).collect();
        let mut columns = plan.schema().columns();
        columns.retain(|column| used.contains(column));
        if columns.len() == plan.schema().fields().len() {
            return Ok(plan);
        }

        let columns = columns.into_iter().map(Expr::Column).collect();
        let projection = Projection::try_new(columns, plan)?;
        Ok(Arc::new(LogicalPlan::Projection(projection)))
    }
}

pub(super) fn relations_of_class(class: &[JoinKey]) -> RelationSet {
    class
        .iter()
        .fold(0, |relations, key| relations | singleton(key.relation))
}

/// The keys of a class that can have different values in the join of `joined`. Once two of its
/// relations are joined, all of their keys are equal, and the first one represents them.
fn distinct_keys(class: &[JoinKey], joined: RelationSet) -> Vec<&Expr> {
    let are_equal = (relations_of_class(class) & joined).count_ones() > 1;
    class
        .iter()
        .filter(|key| singleton(key.relation) & joined != 0)
        .map(|key| &key.expr)
        .take(if are_equal { 1 } else { class.len() })
        .collect()
}

#[derive(Default)]
struct FlatJoins<'a> {
    relations: Vec<Arc<LogicalPlan>>,
    inner_joins: Vec<&'a Join>,
    /// Each semi or anti join, with the relation that it searches.
    semi_joins: Vec<(&'a Join, usize)>,
}

impl<'a> FlatJoins<'a> {
    fn add_join(&mut self, join: &'a Join) -> JoinTree {
        let (kept, searched) = match join.join_type {
            JoinType::LeftSemi | JoinType::LeftAnti => (&join.left, &join.right),
            JoinType::RightSemi | JoinType::RightAnti => (&join.right, &join.left),
            _ => {
                let (left, right) = (self.add_input(&join.left), self.add_input(&join.right));
                self.inner_joins.push(join);
                return JoinTree::join(left, right);
            }
        };

        let kept = self.add_input(kept);
        self.semi_joins.push((join, self.relations.len()));
        JoinTree::join(kept, self.add_relation(searched))
    }

    fn add_input(&mut self, plan: &'a Arc<LogicalPlan>) -> JoinTree {
        match as_join(plan) {
            Some(join) if commutes(join) && residual_conditions(join).is_empty() => {
                self.add_join(join)
            }
            _ => self.add_relation(plan),
        }
    }

    fn add_relation(&mut self, plan: &Arc<LogicalPlan>) -> JoinTree {
        self.relations.push(Arc::clone(plan));
        JoinTree::Relation(self.relations.len() - 1)
    }
}

/// The join below any projections that only select columns.
fn as_join(plan: &LogicalPlan) -> Option<&Join> {
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(_));
    match plan {
        LogicalPlan::Join(join) => Some(join),
        LogicalPlan::Projection(projection) if projection.expr.iter().all(is_column) => {
            as_join(&projection.input)
        }
        _ => None,
    }
}

/// Whether the type and the keys of a join allow it to move.
fn commutes(join: &Join) -> bool {
    use JoinType::{Inner, LeftAnti, LeftSemi, RightAnti, RightSemi};

    let key_type = |key: &Expr, input: &LogicalPlan| {
        let schema: &DFSchema = input.schema();
        let is_simple = key.column_refs().len() == 1 && is_movable(key, schema);
        key.get_type(schema).ok().filter(|_| is_simple)
    };
    // Equality is only transitive within one type.
    let has_simple_keys = |(left, right): &(Expr, Expr)| {
        let left = key_type(left, &join.left);
        left.is_some() && left == key_type(right, &join.right)
    };

    matches!(
        join.join_type,
        Inner | LeftSemi | RightSemi | LeftAnti | RightAnti
    ) && !join.null_aware
        && join.null_equality == NullEquality::NullEqualsNothing
        && !join.on.is_empty()
        && join.on.iter().all(has_simple_keys)
}

fn residual_conditions(join: &Join) -> Vec<Expr> {
    let Some(filter) = &join.filter else {
        return Vec::new();
    };
    let schema = merge_schema(&[join.left.as_ref(), join.right.as_ref()]);
    split_conjunction(filter)
        .into_iter()
        .filter(|condition| !is_movable(condition, &schema))
        .cloned()
        .collect()
}

/// Whether an expression may be evaluated for other rows than in the written order.
fn is_movable(expr: &Expr, schema: &DFSchema) -> bool {
    let mut properties = ExprProperties::default();
    properties.add(expr, schema);
    properties.fallible.is_none() && !properties.volatile && !has_subquery(expr)
}

/// `None` if there are too many relations, or if their column names would be ambiguous in one
/// schema. In the written order, projections and semi joins may keep such columns apart.
fn column_owners(relations: &[Arc<LogicalPlan>]) -> Option<FxHashMap<Column, (usize, usize)>> {
    if relations.len() > RelationSet::BITS as usize {
        return None;
    }

    let mut fields = Vec::new();
    let mut owners = FxHashMap::default();
    for (relation, plan) in relations.iter().enumerate() {
        for (index, (qualifier, field)) in plan.schema().iter().enumerate() {
            let column = Column::new(qualifier.cloned(), field.name());
            owners.insert(column, (relation, index));
            fields.push((qualifier.cloned(), Arc::clone(field)));
        }
    }

    DFSchema::new_with_metadata(fields, HashMap::new()).ok()?;
    Some(owners)
}
