//! Rewrites `in (select …)`, `any`, `all` and `exists` to follow SQL's three-valued logic.
//!
//! DataFusion executes them as joins, which only know whether a row was found. That is wrong under
//! negation: `x not in (…)` is null if the list contains a null, and so is `x <> all (…)`. Each
//! condition is therefore decomposed into parts for which a join is exact.
//!
//! DataFusion has no such joins for projections, so those count the matching rows instead.

use super::correlated::has_one_row;
use super::correlated::pull_up::{SubqueryUse, can_pull_up};
use super::correlated::scopes::{has_correlated_subquery, outer_columns};
use crate::messages::{CORRELATED, USE_JOIN, rejected};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, ExprSchema, Result};
use datafusion::functions_aggregate::count::count_all;
use datafusion::functions_aggregate::expr_fn::{max, min};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::{conjunction, disjunction};
use datafusion::logical_expr::{
    BinaryExpr, Case, Distinct, Expr, ExprSchemable, FetchType, Filter, LogicalPlan,
    LogicalPlanBuilder, Operator, Projection, Subquery, lit, not,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use std::sync::Arc;

/// Rewrites the conditions and selected columns that contain a sub-query. Runs after type coercion.
pub(super) fn rewrite_memberships(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|plan| match plan {
        LogicalPlan::Filter(filter) if has_subquery(&filter.predicate) => {
            let schema = Arc::clone(filter.input.schema());
            let predicate = ConditionRewriter {
                schema: &schema,
                counts: false,
            }
            .has_value(filter.predicate, true, true)?;
            Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(
                predicate,
                filter.input,
            )?)))
        }
        LogicalPlan::Projection(projection) if projection.expr.iter().any(has_subquery) => {
            let schema = Arc::clone(projection.input.schema());
            let names = NamePreserver::new_for_projection();
            let columns = projection.expr.into_iter().map(|expr| {
                let name = names.save(&expr);
                Ok(name.restore(
                    ConditionRewriter {
                        schema: &schema,
                        counts: true,
                    }
                    .with_null(expr)?,
                ))
            });
            let columns = columns.collect::<Result<_>>()?;
            Ok(Transformed::yes(LogicalPlan::Projection(
                Projection::try_new(columns, projection.input)?,
            )))
        }
        other => Ok(Transformed::no(other)),
    })?;

    Ok(plan.data)
}

fn has_subquery(expr: &Expr) -> bool {
    expr.exists(|expr| {
        Ok(matches!(
            expr,
            Expr::InSubquery(_) | Expr::SetComparison(_) | Expr::Exists(_)
        ))
    })
    .unwrap_or(true)
}

/// Rewrites conditions over the rows of a schema.
struct ConditionRewriter<'a> {
    schema: &'a DFSchema,
    /// Whether to count rows instead of asking whether they exist.
    counts: bool,
}

impl ConditionRewriter<'_> {
    /// A condition that is true exactly if `expr` has this value. `is_conjunct` means that the whole
    /// filter is a chain of `and` with it.
    fn has_value(&self, expr: Expr, value: bool, is_conjunct: bool) -> Result<Expr> {
        if !has_subquery(&expr) {
            return Ok(if value { expr } else { not(expr) });
        }

        match expr {
            Expr::Not(inner) => self.has_value(*inner, !value, is_conjunct),
            Expr::IsTrue(inner) if value => self.has_value(*inner, true, is_conjunct),
            Expr::IsFalse(inner) if value => self.has_value(*inner, false, is_conjunct),
            Expr::BinaryExpr(BinaryExpr {
                left,
                op: op @ (Operator::And | Operator::Or),
                right,
            }) => {
                // `and` is false if one side is false.
                let op = if (op == Operator::And) == value {
                    Operator::And
                } else {
                    Operator::Or
                };
                let is_conjunct = is_conjunct && op == Operator::And;
                Ok(binary(
                    self.has_value(*left, value, is_conjunct)?,
                    op,
                    self.has_value(*right, value, is_conjunct)?,
                ))
            }
            Expr::Exists(Exists { subquery, negated })
                if is_correlated(&subquery)? && has_one_row(&subquery.subquery) =>
            {
                Ok(lit(negated != value))
            }
            Expr::Exists(Exists { subquery, negated }) => {
                let subquery = without_irrelevant_operators(subquery, SubqueryUse::Exists)?;
                self.exists(&subquery, None, negated != value)
            }
            Expr::InSubquery(InSubquery {
                expr,
                subquery,
                negated,
            }) => self.any(*expr, Operator::Eq, subquery, negated != value, is_conjunct),
            Expr::SetComparison(SetComparison {
                expr,
                subquery,
                op,
                quantifier,
            }) => match (quantifier, op.negate()) {
                (SetQuantifier::Any, _) => self.any(*expr, op, subquery, value, is_conjunct),
                // `x < all (…)` is the opposite of `x >= any (…)`.
                (SetQuantifier::All, Some(op)) => {
                    self.any(*expr, op, subquery, !value, is_conjunct)
                }
                (SetQuantifier::All, None) => rejected(
                    format!("`{op}` cannot be used with `all`"),
                    "write `not exists (…)` with the opposite condition",
                ),
            },
            other => {
                let other = other
                    .map_children(|part| Ok(Transformed::yes(self.with_null(part)?)))?
                    .data;
                Ok(if value { other } else { not(other) })
            }
        }
    }

    /// Rewrites an expression that is not a condition itself, so that null must be distinguished
    /// from false.
    fn with_null(&self, expr: Expr) -> Result<Expr> {
        match &expr {
            Expr::InSubquery(InSubquery {
                expr: x, subquery, ..
            })
            | Expr::SetComparison(SetComparison {
                expr: x, subquery, ..
            }) if !x.nullable(self.schema)?
                && !subquery.subquery.schema().field(0).is_nullable() =>
            {
                self.has_value(expr, true, false)
            }
            Expr::InSubquery(_) | Expr::SetComparison(_) => {
                let is = |value| -> Result<_> {
                    Ok((
                        Box::new(self.has_value(expr.clone(), value, false)?),
                        Box::new(lit(value)),
                    ))
                };
                Ok(Expr::Case(Case::new(
                    None,
                    vec![is(true)?, is(false)?],
                    None,
                )))
            }
            Expr::Exists(_) => self.has_value(expr, true, false),
            _ => Ok(expr
                .map_children(|part| Ok(Transformed::yes(self.with_null(part)?)))?
                .data),
        }
    }

    /// Whether `x op any (subquery)` has this value.
    fn any(
        &self,
        x: Expr,
        op: Operator,
        subquery: Subquery,
        value: bool,
        is_conjunct: bool,
    ) -> Result<Expr> {
        let x = self.with_null(x)?;
        let subquery = without_irrelevant_operators(subquery, SubqueryUse::Member)?;
        let subquery = with_named_cast(subquery)?;
        let correlated = is_correlated(&subquery)?;
        if correlated && has_one_row(&subquery.subquery) {
            let comparison = binary(x, op, Expr::ScalarSubquery(subquery));
            return Ok(if value { comparison } else { not(comparison) });
        }

        // In these cases, DataFusion has a join that is exact.
        if op == Operator::Eq
            && !self.counts
            && (value || is_conjunct && !correlated && !self.is_constant(&x))
            && !has_subquery(&x)
            && !has_correlated_subquery(&x)?
            && (!correlated || can_pull_up(&subquery.subquery, SubqueryUse::Member, self.schema)?)
        {
            return Ok(Expr::InSubquery(InSubquery {
                expr: Box::new(x),
                subquery,
                negated: !value,
            }));
        }

        if self.counts && !correlated && op != Operator::Eq {
            return self.any_extreme(&x, op, &subquery, value);
        }

        let subquery = renamed(subquery)?;
        let item = Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0)));
        let comparison = binary(self.outer(x.clone())?, op, item.clone());
        if value {
            return self.exists(&subquery, Some(comparison), true);
        }
        if op != Operator::Eq {
            return self.exists(
                &subquery,
                Some(Expr::IsNotFalse(Box::new(comparison))),
                false,
            );
        }

        // Three joins with equal keys are much faster than one without.
        let mut parts = vec![self.exists(&subquery, Some(comparison), false)?];
        if item.nullable(subquery.subquery.schema())? {
            parts.push(self.exists(&subquery, Some(item.is_null()), false)?);
        }
        if x.nullable(self.schema)? {
            parts.push(binary(
                x.is_not_null(),
                Operator::Or,
                self.exists(&subquery, None, false)?,
            ));
        }
        Ok(conjunction(parts).unwrap_or_else(|| lit(true)))
    }

    /// Whether `x` has the same value in all rows. DataFusion's join for `x not in (…)` then has no
    /// key, and overlooks nulls in the list.
    fn is_constant(&self, x: &Expr) -> bool {
        let context = SimplifyContext::builder()
            .with_schema(Arc::new(self.schema.clone()))
            .build();
        let simple = ExprSimplifier::new(context).simplify(x.clone());
        !x.contains_outer() && simple.is_ok_and(|simple| simple.column_refs().is_empty())
    }

    /// [`ConditionRewriter::any`] for an inequality. The least and the greatest item decide, so the
    /// subquery needs no column of the outer query.
    fn any_extreme(
        &self,
        x: &Expr,
        op: Operator,
        subquery: &Subquery,
        value: bool,
    ) -> Result<Expr> {
        let item = || Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0)));
        let extremes = match op {
            Operator::Lt | Operator::LtEq => vec![max(item())],
            Operator::Gt | Operator::GtEq => vec![min(item())],
            _ => vec![min(item()), max(item())],
        };

        let comparisons = extremes.into_iter().map(|extreme| {
            let plan = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery))
                .aggregate(Vec::<Expr>::new(), [extreme])?
                .build()?;
            let extreme = Subquery {
                subquery: Arc::new(plan),
                ..subquery.clone()
            };
            Ok(binary(x.clone(), op, Expr::ScalarSubquery(extreme)))
        });
        let any =
            disjunction(comparisons.collect::<Result<Vec<_>>>()?).unwrap_or_else(|| lit(false));

        if value {
            return Ok(any);
        }
        // All comparisons are false, and not null.
        let none = binary(not(any), Operator::Or, self.exists(subquery, None, false)?);
        Ok(binary(
            none,
            Operator::And,
            self.exists(subquery, Some(item().is_null()), false)?,
        ))
    }

    /// Whether the subquery has a row that satisfies the condition, or has none if `value` is
    /// false.
    fn exists(&self, subquery: &Subquery, condition: Option<Expr>, value: bool) -> Result<Expr> {
        let mut plan = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery));
        if let Some(condition) = condition {
            plan = plan.filter(condition)?;
        }
        if self.counts {
            plan = plan.aggregate(Vec::<Expr>::new(), vec![count_all()])?;
        } else if outer_columns(plan.plan())?.is_empty() {
            // The join has no condition, so it would pair all rows of both sides.
            plan = plan.limit(0, Some(1))?;
        }

        let plan = Arc::new(plan.build()?);
        let subquery = Subquery {
            outer_ref_columns: plan.all_out_ref_exprs(),
            subquery: plan,
            spans: subquery.spans.clone(),
        };

        Ok(if self.counts {
            binary(
                Expr::ScalarSubquery(subquery),
                if value { Operator::Gt } else { Operator::Eq },
                lit(0_i64),
            )
        } else {
            Expr::Exists(Exists {
                subquery,
                negated: !value,
            })
        })
    }

    /// The expression as a subquery sees it.
    fn outer(&self, expr: Expr) -> Result<Expr> {
        let expr = expr.transform_up(|expr| match expr {
            Expr::Column(column) => {
                let field = Arc::clone(self.schema.field_from_column(&column)?);
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
            }
            other => Ok(Transformed::no(other)),
        })?;
        Ok(expr.data)
    }
}

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
}

fn is_correlated(subquery: &Subquery) -> Result<bool> {
    Ok(!outer_columns(&subquery.subquery)?.is_empty())
}

/// Removes the outermost operators of a correlated subquery that do not change the answer, so that
/// it may become a plain semi-join.
fn without_irrelevant_operators(mut subquery: Subquery, usage: SubqueryUse) -> Result<Subquery> {
    if !is_correlated(&subquery)? {
        return Ok(subquery);
    }

    loop {
        let input = match &*subquery.subquery {
            LogicalPlan::Distinct(Distinct::All(input)) => input,
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => &sort.input,
            LogicalPlan::Limit(limit)
                if usage == SubqueryUse::Exists
                    && limit.skip.is_none()
                    && matches!(limit.get_fetch_type()?, FetchType::Literal(Some(1..))) =>
            {
                &limit.input
            }
            _ => break,
        };
        subquery.subquery = Arc::clone(input);
    }

    subquery.outer_ref_columns = subquery.subquery.all_out_ref_exprs();
    Ok(subquery)
}

/// Gives the column of a subquery another name if it is a cast. DataFusion also selects the columns
/// of its conditions, and `cast(a as int)` has the same name as `a`.
fn with_named_cast(subquery: Subquery) -> Result<Subquery> {
    let LogicalPlan::Projection(Projection { expr, input, .. }) = &*subquery.subquery else {
        return Ok(subquery);
    };
    let [cast @ Expr::Cast(_)] = expr.as_slice() else {
        return Ok(subquery);
    };
    let plan = Projection::try_new(vec![cast.clone().alias("member")], Arc::clone(input))?;
    Ok(Subquery {
        subquery: Arc::new(LogicalPlan::Projection(plan)),
        ..subquery
    })
}

/// Gives the column of a subquery another name, because its table may also be in the outer query.
fn renamed(subquery: Subquery) -> Result<Subquery> {
    let column =
        Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0))).alias("member");
    let mut plan = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery)).project([column])?;
    if !is_correlated(&subquery)? {
        plan = plan.alias("members")?;
    }
    Ok(Subquery {
        subquery: Arc::new(plan.build()?),
        ..subquery
    })
}

/// Explains why a subquery condition that survived optimization cannot run, and what to write
/// instead.
pub(crate) fn unsupported_membership(
    expr: &Expr,
    plan: &LogicalPlan,
) -> Option<(&'static str, &'static str)> {
    let (Expr::Exists(Exists { subquery, .. })
    | Expr::InSubquery(InSubquery { subquery, .. })
    | Expr::SetComparison(SetComparison { subquery, .. })) = expr
    else {
        return None;
    };
    let is_allowed_here = matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Projection(_));

    Some(
        if is_allowed_here && !subquery.outer_ref_columns.is_empty() {
            (CORRELATED, USE_JOIN)
        } else {
            (
                "`exists` and `in (select …)` are allowed only in `where`, in `having` and among the \
             selected columns",
                "select it as a column in a subquery, and use this column in the outer `select`",
            )
        },
    )
}
