//! Compacts the batches that operators buffer in memory.
//!
//! Joins, sorts and aggregates return many batches that share the same string buffers. DataFusion's
//! buffering operators count these once per batch, and would soon hit the memory limit.

use super::node_rule::RewrittenNode;
use super::wrapped::{ExecOverride, WrapperExec};
use crate::compact::compact;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec,
};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};
use futures::StreamExt;
use std::sync::Arc;

/// Compacts the inputs of operators that collect or queue batches. It runs when the plan is
/// complete.
pub(super) fn compact_inputs(plan: Arc<dyn ExecutionPlan>) -> Result<RewrittenNode> {
    let collects = is_join(&plan)
        || plan.is::<SortExec>()
        || plan.is::<SortPreservingMergeExec>()
        || plan.is::<RepartitionExec>();
    if !collects {
        return Ok(Transformed::no(plan));
    }
    let inputs = plan.children().into_iter().map(|input| {
        let is_shared = input.exists(|plan| {
            Ok(is_join(plan) || plan.is::<SortExec>() || plan.is::<AggregateExec>())
        })?;
        Ok(if is_shared {
            WrapperExec::wrap(Arc::clone(input), CompactInput)
        } else {
            Arc::clone(input)
        })
    });
    let inputs = inputs.collect::<Result<_>>()?;
    Ok(Transformed::yes(replace_children_if_necessary(
        plan, inputs,
    )?))
}

fn is_join(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<HashJoinExec>()
        || plan.is::<SortMergeJoinExec>()
        || plan.is::<NestedLoopJoinExec>()
        || plan.is::<CrossJoinExec>()
}

#[derive(Debug, Clone)]
struct CompactInput;

impl ExecOverride for CompactInput {
    const NAME: &'static str = "CompactInput";

    fn execute(
        &self,
        input: &Arc<dyn ExecutionPlan>,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let batches = input
            .execute(partition, context)?
            .map(|batch| compact(batch?).map_err(DataFusionError::from));
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            input.schema(),
            batches,
        )))
    }
}
