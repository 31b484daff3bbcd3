//! Restricts filter pushdown, so that a fallible condition only sees the rows that pass the joins
//! and the other conditions: `from a join b on a.id = b.id where 10 / b.x > 1` never fails on an
//! unmatched row of `b`.
//!
//! DataFusion pushes conditions below joins, and copies conditions on a key to the other side. It
//! may only do so for infallible conditions. Join keys are still computed for every row, because a
//! join without them would compare all pairs.

use super::guarded::can_fail;
use super::match_all::ReplaceMatchAll;
use super::null_safe_joins::ExtractEqualKeys;
use super::repeated_windows::RepeatedWindows;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Filter, JoinType, LogicalPlan, Operator, binary_expr, lit,
};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use std::sync::Arc;

/// DataFusion's rules for logical plans, with [`PushDownSafeFilter`], [`ExtractEqualKeys`],
/// [`RepeatedWindows`] and [`ReplaceMatchAll`].
pub(crate) fn logical_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let mut rules = Optimizer::new().rules;
    let replacements: [Arc<dyn OptimizerRule + Send + Sync>; 2] = [
        Arc::new(PushDownSafeFilter::default()),
        Arc::new(ExtractEqualKeys::default()),
    ];
    for safe in replacements {
        if let Some(rule) = rules.iter_mut().find(|rule| rule.name() == safe.name()) {
            *rule = safe;
        }
    }

    let simplified = rules
        .iter()
        .position(|rule| rule.name() == "common_sub_expression_eliminate")
        .unwrap_or(rules.len());
    rules.insert(simplified, Arc::new(RepeatedWindows));

    for index in (0..rules.len()).rev() {
        if rules[index].name() == "simplify_expressions" {
            rules.insert(index, Arc::new(ReplaceMatchAll));
        }
    }
    rules
}

/// Keeps conditions that can fail above the plans that remove rows.
#[derive(Debug, Default)]
struct PushDownSafeFilter {
    inner: PushDownFilter,
}

impl OptimizerRule for PushDownSafeFilter {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.inner.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        normalize_comparisons(plan)?.transform_data(|plan| self.push_down(plan, config))
    }
}

impl PushDownSafeFilter {
    fn push_down(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        if !matches!(
            below_filters(&plan),
            LogicalPlan::Join(_) | LogicalPlan::Unnest(_)
        ) {
            return self.inner.rewrite(plan, config);
        }

        let (conditions, mut input) = split_filters(plan);
        let (mut fallible, safe): (Vec<_>, Vec<_>) = conditions
            .into_iter()
            .partition(|condition| can_fail(condition, input.schema()));

        let (mut on, mut is_moved) = (Vec::new(), false);
        if let LogicalPlan::Join(join) = &mut input {
            let schema = merge_schema(&[&join.left, &join.right]);
            let conditions = join
                .filter
                .take()
                .map(split_conjunction_owned)
                .unwrap_or_default();
            let (fallible_on, safe_on): (Vec<_>, Vec<_>) = conditions
                .into_iter()
                .partition(|condition| can_fail(condition, &schema));
            join.filter = conjunction(safe_on);
            on = fallible_on;

            // A join without keys can only read its input in parts if it has a condition itself.
            if join.join_type == JoinType::Inner {
                let moved = fallible
                    .extract_if(.., |condition| !has_subquery(condition))
                    .collect::<Vec<_>>();
                is_moved = !moved.is_empty();
                on.extend(moved);
            }
        }

        let pushed = self.inner.rewrite(with_filter(safe, input), config)?;
        let (mut conditions, mut input) = split_filters(pushed.data);
        if let LogicalPlan::Join(join) = &mut input {
            join.filter = conjunction(join.filter.take().into_iter().chain(on));
        }
        conditions.extend(fallible);

        Ok(Transformed::new_transformed(
            with_filter(conditions, input),
            pushed.transformed || is_moved,
        ))
    }
}

/// Puts the column first in each comparison with a literal, in all filters on top of a plan, and
/// replaces a comparison with null by null.
///
/// DataFusion's rule assumes this form when it merges the conditions on a column, but breaks it itself
/// when it pushes `a = b` below `select 1 as b`. It would then take `a = 1 and 1 = a` for a
/// contradiction, and drop `a > null` beside `a > 0`.
fn normalize_comparisons(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Filter(filter) = plan else {
        return Ok(Transformed::no(plan));
    };

    let plan = LogicalPlan::Filter(filter).map_children(normalize_comparisons)?;
    plan.transform_data(|plan| plan.map_expressions(normalize_conjuncts))
}

fn normalize_conjuncts(condition: Expr) -> Result<Transformed<Expr>> {
    use Operator::{And, Eq, Gt, GtEq, Lt, LtEq};

    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = &condition else {
        return Ok(Transformed::no(condition));
    };
    let (column, op, value) = match (&**left, *op, &**right) {
        (_, And, _) => return condition.map_children(normalize_conjuncts),
        (Expr::Column(column), op @ (Eq | Gt | GtEq | Lt | LtEq), Expr::Literal(value, _)) => {
            (column, op, value)
        }
        (Expr::Literal(value, _), op @ (Eq | Gt | GtEq | Lt | LtEq), Expr::Column(column)) => {
            (column, op.swap().unwrap_or(op), value)
        }
        _ => return Ok(Transformed::no(condition)),
    };

    let normalized = if value.is_null() {
        lit(ScalarValue::Boolean(None))
    } else {
        binary_expr(Expr::Column(column.clone()), op, lit(value.clone()))
    };
    let is_changed = normalized != condition;
    Ok(Transformed::new_transformed(normalized, is_changed))
}

fn below_filters(plan: &LogicalPlan) -> &LogicalPlan {
    if let LogicalPlan::Filter(filter) = plan {
        below_filters(&filter.input)
    } else {
        plan
    }
}

/// The conditions of all filters on top of a plan, and the plan below them.
fn split_filters(mut plan: LogicalPlan) -> (Vec<Expr>, LogicalPlan) {
    let mut conditions = Vec::new();
    while let LogicalPlan::Filter(filter) = plan {
        conditions.splice(..0, split_conjunction_owned(filter.predicate));
        plan = Arc::unwrap_or_clone(filter.input);
    }
    (conditions, plan)
}

fn with_filter(conditions: Vec<Expr>, input: LogicalPlan) -> LogicalPlan {
    match conjunction(conditions) {
        Some(condition) => LogicalPlan::Filter(Filter::new(condition, Arc::new(input))),
        None => input,
    }
}

/// Whether a condition has a subquery. Such a condition cannot belong to a join.
pub(crate) fn has_subquery(condition: &Expr) -> bool {
    let is_subquery = |expr: &Expr| {
        matches!(
            expr,
            Expr::ScalarSubquery(_)
                | Expr::Exists(_)
                | Expr::InSubquery(_)
                | Expr::SetComparison(_)
        ) || matches!(expr, Expr::OuterReferenceColumn(..))
    };
    condition
        .exists(|expr| Ok(is_subquery(expr)))
        .unwrap_or(true)
}
