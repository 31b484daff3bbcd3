//! The operators of a plan that several executors can share.
//!
//! A join, a `group by` and a window bring together only rows with equal keys. If each executor gets all rows of some keys, their results
//! together are the result of the operator. Nothing has to be merged, so this holds for each function and each condition.

use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};

/// The keys of each input, if executors can share the operator. Some of the keys are enough: rows that are equal in all are also equal in these.
pub(crate) fn keys(plan: &LogicalPlan) -> Result<Option<Vec<Vec<Expr>>>> {
    // Each candidate has an expression for each input.
    let candidates: Vec<Vec<&Expr>> = match plan {
        // One null on the right side of `not in` changes the result for all keys.
        LogicalPlan::Join(join) if !join.null_aware => join
            .on
            .iter()
            .map(|(left, right)| vec![left, right])
            .collect(),
        // A total is over all keys.
        LogicalPlan::Aggregate(aggregate)
            if !aggregate
                .group_expr
                .iter()
                .any(|key| matches!(key, Expr::GroupingSet(_))) =>
        {
            aggregate.group_expr.iter().map(|key| vec![key]).collect()
        }
        LogicalPlan::Window(window) => {
            let is_common = |key: &&Expr| {
                window
                    .window_expr
                    .iter()
                    .all(|function| partition_by(function).contains(key))
            };
            window
                .window_expr
                .first()
                .into_iter()
                .flat_map(partition_by)
                .filter(is_common)
                .map(|key| vec![key])
                .collect()
        }
        _ => return Ok(None),
    };
    // A sub-query reads views, which an executor does not have.
    if plan.apply_subqueries(|_| Ok(TreeNodeRecursion::Stop))? == TreeNodeRecursion::Stop {
        return Ok(None);
    }
    let inputs = plan.inputs();
    let mut keys = vec![Vec::new(); inputs.len()];
    for candidate in candidates {
        let types = candidate
            .iter()
            .zip(&inputs)
            .map(|(key, input)| key.get_type(input.schema()))
            .collect::<Result<Vec<_>>>()?;
        // The run and the executor both compute a key, and must get the same value.
        if types
            .iter()
            .all(|ty| is_exact(ty) && Some(ty) == types.first())
            && !candidate.iter().any(|key| key.is_volatile())
        {
            keys.iter_mut()
                .zip(candidate)
                .for_each(|(keys, key)| keys.push(key.clone()));
        }
    }
    Ok(keys.iter().all(|keys| !keys.is_empty()).then_some(keys))
}

fn partition_by(function: &Expr) -> &[Expr] {
    match function {
        Expr::Alias(alias) => partition_by(&alias.expr),
        Expr::WindowFunction(function) => &function.params.partition_by,
        _ => &[],
    }
}

/// Whether equal values have equal bytes. That is not so for `0.0` and `-0.0`, or for a day and 24 hours.
fn is_exact(ty: &DataType) -> bool {
    use DataType::{
        Binary, BinaryView, Boolean, Date32, FixedSizeBinary, Time32, Time64, Timestamp,
    };
    ty.is_integer()
        || ty.is_decimal()
        || ty.is_string()
        || matches!(
            ty,
            Boolean
                | Binary
                | BinaryView
                | FixedSizeBinary(_)
                | Date32
                | Time32(_)
                | Time64(_)
                | Timestamp(..)
        )
}
