//! Cost-based join ordering.
//!
//! DataFusion joins tables in the order of the `from` clause. This pass finds each [`region`] of
//! joins that commute, [`estimate`]s the sizes of its inputs and the [`cardinality`] of their
//! combinations, and does a [`search`] for the cheapest order. It also chooses the build side of
//! every join. Estimates only affect speed, never results.

mod cardinality;
mod estimate;
mod region;
mod search;
mod selectivity;
#[cfg(test)]
mod tests;

use self::cardinality::{JoinGraph, estimate_join};
use self::estimate::{Estimate, scan_statistics};
use self::region::Region;
use self::search::{JoinTree, choose_order};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Filter, Join, LogicalPlan, Projection};
use std::sync::Arc;

/// The bytes that a hash table needs for each row, in addition to its columns.
const HASH_ENTRY_BYTES: usize = 32;
/// The assumed size in bytes of a string or a nested value.
const VARIABLE_WIDTH_BYTES: usize = 32;

/// A plan in which every join has its build side on the left.
pub(super) struct OrderedPlan {
    pub(super) plan: LogicalPlan,
    /// The estimated size of the largest hash table.
    pub(super) largest_build_bytes: f64,
}

/// Reorders the joins of an optimized plan, and keeps its schema. Returns `None` if it has no
/// joins, or if one of its tables has no row count.
pub(super) fn reorder_joins(plan: &LogicalPlan) -> Result<Option<OrderedPlan>> {
    let has_join = contains(plan, |node| matches!(node, LogicalPlan::Join(_)))?;
    let lacks_row_count = |node: &LogicalPlan| match node {
        LogicalPlan::TableScan(scan) => scan_statistics(scan).is_none(),
        _ => false,
    };
    if !has_join || contains(plan, lacks_row_count)? {
        return Ok(None);
    }

    let mut orderer = JoinOrderer::default();
    let plan = orderer.order_query(plan.clone())?;
    Ok(Some(OrderedPlan {
        plan,
        largest_build_bytes: orderer.largest_build_bytes,
    }))
}

fn contains(plan: &LogicalPlan, is_match: impl Fn(&LogicalPlan) -> bool) -> Result<bool> {
    let end = plan.apply_with_subqueries(|node| {
        Ok(if is_match(node) {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    })?;
    Ok(end == TreeNodeRecursion::Stop)
}

#[derive(Default)]
struct JoinOrderer {
    largest_build_bytes: f64,
}

impl JoinOrderer {
    /// Orders the joins of a plan and of the subqueries in its expressions.
    fn order_query(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let plan = plan.transform_down(|node| {
            node.map_subqueries(|subquery| self.order_query(subquery).map(Transformed::yes))
        })?;
        Ok(self.order(plan.data)?.0)
    }

    fn order(&mut self, plan: LogicalPlan) -> Result<(LogicalPlan, Estimate)> {
        if let Some(region) = Region::at(&plan) {
            return self.order_region(region);
        }

        let mut inputs = Vec::new();
        let plan = plan.map_children(|input| {
            let (input, estimate) = self.order(input)?;
            inputs.push(estimate);
            Ok(Transformed::yes(input))
        })?;

        match (plan.data, inputs.as_slice()) {
            (LogicalPlan::Join(join), [left, right]) => {
                let estimate = estimate_join(&join, left, right);
                let schema = Arc::clone(&join.schema);
                let mut plan = self.choose_build_side(join, left.rows, right.rows)?;
                if plan.schema().columns() != schema.columns() {
                    let restored = Projection::new_from_schema(Arc::new(plan), schema);
                    plan = LogicalPlan::Projection(restored);
                }
                Ok((plan, estimate))
            }
            (plan, inputs) => {
                let estimate = Estimate::of(&plan, inputs);
                Ok((plan, estimate))
            }
        }
    }

    fn order_region(&mut self, mut region: Region) -> Result<(LogicalPlan, Estimate)> {
        let mut estimates = Vec::new();
        for relation in &mut region.relations {
            let (plan, estimate) = self.order(relation.as_ref().clone())?;
            *relation = Arc::new(plan);
            estimates.push(estimate);
        }

        // A join uses the first available key of a class. Its dynamic filter saves the most if
        // that key belongs to the largest relation.
        for class in &mut region.classes {
            class.sort_by(|a, b| {
                let (a, b) = (&estimates[a.relation], &estimates[b.relation]);
                b.rows.total_cmp(&a.rows)
            });
        }

        let graph = JoinGraph::new(&region, &estimates);
        let tree = choose_order(&graph, region.written.clone());
        let mut joined = self.build(&tree, &mut region, &graph)?;
        let estimate = graph
            .estimate_output(&region, &estimates, joined.schema())
            .project(&region.output, joined.schema());

        if let Some(residual) = conjunction(region.residual) {
            joined = Arc::new(LogicalPlan::Filter(Filter::try_new(residual, joined)?));
        }
        let output = Projection::try_new_with_schema(region.output, joined, region.schema)?;
        Ok((LogicalPlan::Projection(output), estimate))
    }

    fn build(
        &mut self,
        tree: &JoinTree,
        region: &mut Region,
        graph: &JoinGraph,
    ) -> Result<Arc<LogicalPlan>> {
        let (mut left, mut right) = match tree {
            JoinTree::Relation(index) => return Ok(Arc::clone(&region.relations[*index])),
            JoinTree::Join(left, right) => (left, right),
        };
        if region.semi_join(left.relations()).is_some() {
            std::mem::swap(&mut left, &mut right);
        }

        let (left_set, right_set) = (left.relations(), right.relations());
        let left = self.build(left, region, graph)?;
        let left = region.drop_unused_columns(left, left_set)?;
        let right = self.build(right, region, graph)?;
        let right = region.drop_unused_columns(right, right_set)?;

        let join = region.join(left, left_set, right, right_set)?;
        self.choose_build_side(join, graph.rows(left_set), graph.rows(right_set))
            .map(Arc::new)
    }

    /// Puts the smaller input on the left, which can change the order of the columns.
    fn choose_build_side(
        &mut self,
        join: Join,
        left_rows: f64,
        right_rows: f64,
    ) -> Result<LogicalPlan> {
        let left_bytes = left_rows * row_bytes(join.left.schema());
        let right_bytes = right_rows * row_bytes(join.right.schema());
        if left_bytes <= right_bytes || !can_swap(&join) {
            self.largest_build_bytes = self.largest_build_bytes.max(left_bytes);
            return Ok(LogicalPlan::Join(join));
        }

        self.largest_build_bytes = self.largest_build_bytes.max(right_bytes);
        let on = join.on.into_iter().map(|(left, right)| (right, left));
        Join::try_new(
            join.right,
            join.left,
            on.collect(),
            join.filter,
            join.join_type.swap(),
            join.join_constraint,
            join.null_equality,
            join.null_aware,
        )
        .map(LogicalPlan::Join)
    }
}

fn can_swap(join: &Join) -> bool {
    // A name that both inputs have refers to the left one.
    let is_ambiguous = |column: &Column| {
        join.left.schema().has_column(column) && join.right.schema().has_column(column)
    };
    let mut columns = join.filter.iter().flat_map(Expr::column_refs);

    // DataFusion implements `not in` only as a left anti join.
    !join.null_aware && !columns.any(is_ambiguous)
}

/// The size of a row in a hash table.
fn row_bytes(schema: &DFSchema) -> f64 {
    let widths = schema.fields().iter().map(|field| {
        let width = field.data_type().primitive_width();
        width.unwrap_or(VARIABLE_WIDTH_BYTES)
    });
    (HASH_ENTRY_BYTES + widths.sum::<usize>()) as f64
}
