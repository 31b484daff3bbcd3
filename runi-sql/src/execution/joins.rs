//! Joins that exceed the memory limit.
//!
//! * `HashJoinExec` cannot spill to disk, so [`spill_large_joins`] replaces it if its hash table
//!   will probably be too large.
//! * `NestedLoopJoinExec` loads its left input. If this input does not fit into memory, the join
//!   reads it again in parts. Its result is then exact only for inner joins, and for unmatched rows
//!   of the left side if the right side has one partition. [`load_unmatched`] and [`guard_loops`]
//!   prepare large joins for that, and let the others fail instead of returning wrong rows.

use super::compact_inputs::compact_inputs;
use super::lazy_columns::PushSafeProjections;
use super::loaded_input::LoadedInput;
use super::node_rule::{RewrittenNode, node_rule};
use super::offsets::keep_sorts;
use super::unsorted_input::hide_constants;
use super::wrapped::WrapperExec;
use arrow::compute::SortOptions;
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::JoinType;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::{
    ExecutionPlan, ExecutionPlanProperties, replace_children_if_necessary,
};
use std::sync::Arc;

/// DataFusion's physical optimizer rules, extended with Runi's. `memory` is the limit in bytes.
pub(crate) fn physical_rules(
    memory: Option<usize>,
) -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    let mut rules = PhysicalOptimizer::new().rules;
    // This rule moves conditions below joins, where they could fail. `guarded_joins` has already
    // moved the others.
    rules.retain(|rule| rule.name() != "FilterPushdown");
    for rule in rules
        .iter_mut()
        .filter(|rule| rule.name() == "ProjectionPushdown")
    {
        *rule = Arc::new(PushSafeProjections::default());
    }

    // The first rule marks the order of the result, in the same way.
    rules.insert(1, node_rule("keep_sorts", keep_sorts));
    rules.insert(1, node_rule("hide_constants", hide_constants));

    if let Some(memory) = memory {
        let after = |name: &str| {
            rules
                .iter()
                .position(|rule| rule.name() == name)
                .map_or(0, |at| at + 1)
        };
        // This rule chooses the left side of each join, and the later one the partitions.
        let (sides, partitions) = (after("join_selection"), after("EnsureRequirements"));
        rules.insert(
            partitions,
            node_rule("guard_loops", move |plan| guard_loops(plan, memory / 4)),
        );
        rules.insert(
            sides,
            node_rule("load_unmatched", move |plan| {
                load_unmatched(plan, memory / 4)
            }),
        );
        rules.insert(
            sides,
            node_rule("spill_large_joins", move |plan| {
                spill_large_joins(plan, memory / 4)
            }),
        );
    }

    rules.push(node_rule("compact_inputs", compact_inputs));
    rules
}

/// Replaces hash joins by sort-merge joins, which are slower, but spill to disk.
/// `hashed` is the maximum size of the left input of a hash join, in bytes.
fn spill_large_joins(plan: Arc<dyn ExecutionPlan>, hashed: usize) -> Result<RewrittenNode> {
    let Some(join) = plan.downcast_ref::<HashJoinExec>() else {
        return Ok(Transformed::no(plan));
    };
    // Only the hash join respects null in `not in`.
    if join.null_aware || join.projection.is_some() || !is_larger(join.left(), hashed)? {
        return Ok(Transformed::no(plan));
    }
    let order = vec![SortOptions::default(); join.on().len()];
    let (left, right) = (Arc::clone(join.left()), Arc::clone(join.right()));
    let on = join.on().to_vec();
    let filter = join.filter().cloned();
    Ok(Transformed::yes(Arc::new(SortMergeJoinExec::try_new(
        left,
        right,
        on,
        filter,
        *join.join_type(),
        order,
        join.null_equality,
    )?)))
}

/// Swaps the inputs of a large join that returns unmatched rows of its right side.
/// `loaded` is the maximum size of the left input of other joins, in bytes.
fn load_unmatched(plan: Arc<dyn ExecutionPlan>, loaded: usize) -> Result<RewrittenNode> {
    match plan.downcast_ref::<NestedLoopJoinExec>() {
        Some(join)
            if matches!(
                join.join_type(),
                JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark
            ) && is_larger(join.left(), loaded)? =>
        {
            Ok(Transformed::yes(join.swap_inputs()?))
        }
        _ => Ok(Transformed::no(plan)),
    }
}

/// Decides whether a nested loop join may rescan its left input. It runs once all partitioning is
/// known. `loaded` is as in [`load_unmatched`].
fn guard_loops(plan: Arc<dyn ExecutionPlan>, loaded: usize) -> Result<RewrittenNode> {
    let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() else {
        return Ok(Transformed::no(plan));
    };
    let (left, mut right) = (Arc::clone(join.left()), Arc::clone(join.right()));
    let can_repeat = match join.join_type() {
        JoinType::Inner => !has_one_row(&left)?,
        JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => {
            is_larger(&left, loaded)?
        }
        _ => false,
    };
    if can_repeat
        && *join.join_type() != JoinType::Inner
        && right.output_partitioning().partition_count() > 1
    {
        right = Arc::new(CoalescePartitionsExec::new(right));
    }
    let left = WrapperExec::wrap(left, LoadedInput::new(can_repeat));
    Ok(Transformed::yes(replace_children_if_necessary(
        plan,
        vec![left, right],
    )?))
}

/// Whether an input will probably have more than `most` bytes.
fn is_larger(plan: &Arc<dyn ExecutionPlan>, most: usize) -> Result<bool> {
    let statistics = StatisticsContext::new().compute(plan.as_ref(), &StatisticsArgs::new())?;
    Ok(statistics.total_byte_size.get_value() > Some(&most))
}

fn has_one_row(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    let rows = StatisticsContext::new()
        .compute(plan.as_ref(), &StatisticsArgs::new())?
        .num_rows;
    Ok(rows.is_exact() == Some(true) && rows.get_value() <= Some(&1))
}
