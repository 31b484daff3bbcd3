//! Normal forms of expressions and `select`s. SQL with equal forms is semantically equivalent.
//!
//! The planner has already resolved names and coerced types. This module removes further
//! differences:
//!
//! - `not` moves inwards, all comparisons point the same way, and `between` becomes two
//!   comparisons.
//! - The operands of `=`, `<>`, `+`, `*`, `and`, `or` and `in (…)` are sorted.
//! - Redundant casts are removed, and constants are folded as in a run.
//! - `a > 0` becomes `a >= 1` if `a` is an integer.
//! - Aliases and the names of CTEs and subqueries disappear, because each column is replaced by its
//!   definition.
//!
//! `and` and `or` short-circuit from left to right, so a fallible operand (`a / b > 1`) keeps its
//! position, and only the operands in between are sorted.
//!
//! Unsupported expressions have no normal form.
//!
//! ```text
//! and_or   chains of `and` and `or`
//! limits   the limits in a condition, to compare how strict conditions are
//! value    constants
//! plan     whole `select`s
//! ```

mod and_or;
mod limits;
mod plan;
mod value;

pub(crate) use plan::{canonical_query, canonical_rows};

use crate::engine::DataFusionEngine;
use crate::parser::text::SqlText;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::{AggregateFunctionParams, Case, InList, Sort, WindowFunction};
use datafusion::logical_expr::{
    Between, BinaryExpr, Expr, ExprSchemable, Like, Operator, Subquery, Volatility,
    WindowFunctionDefinition,
};
use plan::PlanForm;
use runi_model::sql::CanonicalSql;
use std::collections::{BTreeMap, BTreeSet};
use value::{literal, ty};

/// The maximum length of a form in bytes. Inlining can double the length with every level of a
/// query.
const FORM_MAX: usize = 256 * 1024;

/// Writes expressions over one schema in their normal form.
pub(crate) struct FormWriter<'a> {
    pub(crate) engine: &'a DataFusionEngine,
    pub(crate) schema: &'a DFSchema,
    /// The form of each column of the schema.
    pub(crate) columns: &'a [String],
    /// Whether to sort all parts of a condition, even those that can fail.
    pub(crate) unordered: bool,
}

/// The normal form of a row expression; `None` if it has none. `called` maps column names of the
/// schema to other names for the form.
pub(crate) fn canonical_expr(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    schema: &DFSchema,
    called: &BTreeMap<String, String>,
) -> Option<CanonicalSql> {
    let ast = text.parse_expr().ok()?;
    let expr = crate::check::expr::plan_expr(engine, ast, schema).ok()?;

    let columns: Vec<String> = schema
        .fields()
        .iter()
        .map(|field| quoted(called.get(field.name()).unwrap_or(field.name())))
        .collect();
    // Columns with the same name would be indistinguishable.
    if columns.iter().collect::<BTreeSet<_>>().len() != columns.len() {
        return None;
    }

    let ordered = FormWriter {
        engine,
        schema,
        columns: &columns,
        unordered: false,
    };
    let unordered = FormWriter {
        unordered: true,
        ..ordered
    };

    Some(CanonicalSql {
        form: ordered.write(&expr)?,
        unordered: unordered.write(&expr)?,
        conjuncts: unordered.conjuncts(&expr)?,
    })
}

/// Quotes and escapes a name or a string.
pub(crate) fn quoted(text: &str) -> String {
    format!("{text:?}")
}

/// Sorts forms whose order does not matter, and removes duplicates.
fn sorted(mut forms: Vec<String>) -> Vec<String> {
    forms.sort_unstable();
    forms.dedup();
    forms
}

/// Returns `(name argument …)`, or `None` if that is too long.
pub(crate) fn call(name: &str, arguments: &[String]) -> Option<String> {
    let len: usize = name.len()
        + 2
        + arguments
            .iter()
            .map(|argument| argument.len() + 1)
            .sum::<usize>();
    (len <= FORM_MAX).then(|| {
        let mut out = String::with_capacity(len);
        out.push('(');
        out.push_str(name);
        for argument in arguments {
            out.push(' ');
            out.push_str(argument);
        }
        out.push(')');
        out
    })
}

impl FormWriter<'_> {
    pub(crate) fn write(&self, expr: &Expr) -> Option<String> {
        if let Some(folded) = self.constant(expr) {
            return literal(&folded);
        }

        match expr {
            Expr::Alias(alias) => self.write(&alias.expr),
            Expr::Column(column) => self
                .columns
                .get(self.schema.maybe_index_of_column(column)?)
                .cloned(),
            Expr::Literal(value, _) => literal(value),
            Expr::BinaryExpr(binary) => self.binary(binary, false),
            Expr::Not(inner) => self.negated(inner),
            Expr::Between(between) => self.between_form(between),
            Expr::IsNull(inner) | Expr::IsUnknown(inner) => call("is-null", &[self.write(inner)?]),
            Expr::IsNotNull(inner) | Expr::IsNotUnknown(inner) => {
                call("is-not-null", &[self.write(inner)?])
            }
            Expr::IsTrue(inner) => call("is-true", &[self.write(inner)?]),
            Expr::IsFalse(inner) => call("is-false", &[self.write(inner)?]),
            Expr::IsNotTrue(inner) => call("is-not-true", &[self.write(inner)?]),
            Expr::IsNotFalse(inner) => call("is-not-false", &[self.write(inner)?]),
            Expr::Negative(inner) => call("negative", &[self.write(inner)?]),
            Expr::Like(like) => self.like("like", like, false),
            Expr::SimilarTo(like) => self.like("similar", like, false),
            Expr::Case(case) => self.case_form(expr, case),
            Expr::Cast(cast) => self.cast("cast", &cast.expr, cast.field.data_type()),
            Expr::TryCast(cast) => self.cast("try-cast", &cast.expr, cast.field.data_type()),
            Expr::ScalarFunction(function)
                if function.func.signature().volatility != Volatility::Volatile =>
            {
                call(
                    &format!("call {}", quoted(function.func.name())),
                    &self.all(&function.args)?,
                )
            }
            Expr::InList(list) => self.in_list(list, list.negated),
            Expr::AggregateFunction(function)
                if function.func.signature().volatility != Volatility::Volatile =>
            {
                let AggregateFunctionParams {
                    args,
                    distinct,
                    filter,
                    order_by,
                    null_treatment,
                } = &function.params;
                let parts = [
                    call("args", &self.all(args)?)?,
                    distinct.to_string(),
                    call("filter", &self.all(filter.as_deref())?)?,
                    call("order", &self.sorts(order_by)?)?,
                    format!("{null_treatment:?}"),
                ];
                call(
                    &format!("aggregate {}", quoted(function.func.name())),
                    &parts,
                )
            }
            Expr::WindowFunction(window) => self.window_form(window),
            Expr::ScalarSubquery(subquery) => call("scalar", &[self.subquery(subquery)?]),
            Expr::Exists(exists) => call(
                if exists.negated {
                    "not-exists"
                } else {
                    "exists"
                },
                &[self.subquery(&exists.subquery)?],
            ),
            Expr::InSubquery(within) => {
                let tag = if within.negated {
                    "not-in-rows"
                } else {
                    "in-rows"
                };
                call(
                    tag,
                    &[self.write(&within.expr)?, self.subquery(&within.subquery)?],
                )
            }
            _ => None,
        }
    }

    fn between_form(&self, between: &Between) -> Option<String> {
        let (low, high) = self.bounds(between, between.negated);
        // `between` always evaluates both limits, but `and` may skip the second one. This matters
        // if a limit can fail.
        if self.can_fail(&between.low) || self.can_fail(&between.high) {
            let tag = if between.negated {
                "not-between"
            } else {
                "between"
            };
            return call(
                tag,
                &self.all([between.expr.as_ref(), &between.low, &between.high])?,
            );
        }
        self.chain(
            if between.negated {
                Operator::Or
            } else {
                Operator::And
            },
            vec![(&low, false), (&high, false)],
        )
    }

    fn case_form(&self, expr: &Expr, case: &Case) -> Option<String> {
        let mut parts = Vec::new();
        match &case.expr {
            Some(operand) => parts.push(call("of", &[self.write(operand)?])?),
            None => parts.push("(of)".to_owned()),
        }
        for (when, then) in &case.when_then_expr {
            parts.push(call("when", &[self.write(when)?, self.write(then)?])?);
        }
        if let Some(otherwise) = &case.else_expr
            && !self
                .constant(otherwise)
                .is_some_and(|value| value.is_null())
        {
            parts.push(call("else", &[self.write(otherwise)?])?);
        }
        // The type of a `case` depends on all branches, and a `null` has no type, so the form must
        // contain the type.
        call(
            "case",
            &[parts, vec![ty(&expr.get_type(self.schema).ok()?)]].concat(),
        )
    }

    fn window_form(&self, window: &WindowFunction) -> Option<String> {
        let name = match &window.fun {
            WindowFunctionDefinition::AggregateUDF(function) => function.name().to_owned(),
            WindowFunctionDefinition::WindowUDF(function) => function.name().to_owned(),
        };
        let params = &window.params;
        let parts = [
            call("args", &self.all(&params.args)?)?,
            params.distinct.to_string(),
            call("filter", &self.all(params.filter.as_deref())?)?,
            call("partition", &sorted(self.all(&params.partition_by)?))?,
            call("order", &self.sorts(&params.order_by)?)?,
            quoted(&params.window_frame.to_string()),
            format!("{:?}", params.null_treatment),
        ];
        call(&format!("window {}", quoted(&name)), &parts)
    }

    pub(crate) fn all<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Option<Vec<String>> {
        exprs.into_iter().map(|expr| self.write(expr)).collect()
    }

    pub(crate) fn sorts(&self, sorts: &[Sort]) -> Option<Vec<String>> {
        sorts
            .iter()
            .map(|sort| {
                call(
                    "by",
                    &[
                        self.write(&sort.expr)?,
                        sort.asc.to_string(),
                        sort.nulls_first.to_string(),
                    ],
                )
            })
            .collect()
    }

    /// The form of a subquery; `None` if it reads columns of the outer query.
    fn subquery(&self, subquery: &Subquery) -> Option<String> {
        if !subquery.outer_ref_columns.is_empty() {
            return None;
        }
        PlanForm::new(self.engine, &subquery.subquery, self.unordered)?.whole()
    }

    /// The form of `not expr`. `not null` is null, so `not` can move inwards.
    fn negated(&self, expr: &Expr) -> Option<String> {
        match expr {
            Expr::Alias(alias) => self.negated(&alias.expr),
            Expr::Not(inner) => self.write(inner),
            Expr::BinaryExpr(binary) => self.binary(binary, true),
            Expr::IsNull(inner) | Expr::IsUnknown(inner) => {
                call("is-not-null", &[self.write(inner)?])
            }
            Expr::IsNotNull(inner) | Expr::IsNotUnknown(inner) => {
                call("is-null", &[self.write(inner)?])
            }
            Expr::IsTrue(inner) => call("is-not-true", &[self.write(inner)?]),
            Expr::IsNotTrue(inner) => call("is-true", &[self.write(inner)?]),
            Expr::IsFalse(inner) => call("is-not-false", &[self.write(inner)?]),
            Expr::IsNotFalse(inner) => call("is-false", &[self.write(inner)?]),
            Expr::Like(like) => self.like("like", like, true),
            Expr::SimilarTo(like) => self.like("similar", like, true),
            Expr::InList(list) => self.in_list(list, !list.negated),
            Expr::Between(between) => self.write(&Expr::Between(Between {
                negated: !between.negated,
                ..between.clone()
            })),
            other => call("not", &[self.write(other)?]),
        }
    }

    /// A cast to the type that the value already has is removed.
    fn cast(&self, name: &str, value: &Expr, to: &ArrowType) -> Option<String> {
        if value.get_type(self.schema).ok()? == *to {
            return self.write(value);
        }
        call(name, &[self.write(value)?, ty(to)])
    }

    fn like(&self, name: &str, like: &Like, negate: bool) -> Option<String> {
        let parts = [
            self.write(&like.expr)?,
            self.write(&like.pattern)?,
            (like.negated != negate).to_string(),
            format!("{:?}", like.escape_char),
            like.case_insensitive.to_string(),
        ];
        call(name, &parts)
    }

    fn in_list(&self, list: &InList, negated: bool) -> Option<String> {
        let mut values = self.all(&list.list)?;
        // `in` stops at the first equal value, so the order matters if a value can fail.
        if self.unordered || !list.list.iter().any(|value| self.can_fail(value)) {
            values = sorted(values);
        }
        values.insert(0, self.write(&list.expr)?);
        call(if negated { "not-in" } else { "in" }, &values)
    }

    fn binary(&self, binary: &BinaryExpr, negate: bool) -> Option<String> {
        let BinaryExpr { left, op, right } = binary;
        match op {
            Operator::And | Operator::Or => {
                let op = if negate { dual(*op) } else { *op };
                self.chain(op, vec![(left.as_ref(), negate), (right.as_ref(), negate)])
            }
            _ if negate => match opposite(*op) {
                Some(op) => self.binary(
                    &BinaryExpr {
                        left: left.clone(),
                        op,
                        right: right.clone(),
                    },
                    false,
                ),
                None => call("not", &[self.binary(binary, false)?]),
            },
            _ => {
                let narrowed = self.without_widening(left, *op, right);
                let (left, right) = narrowed
                    .as_ref()
                    .map_or((&**left, &**right), |(left, right)| (left, right));

                let (mut op, mut left, mut right) =
                    match self.with_reachable_limit(left, *op, right) {
                        Some((op, left, right)) => (op, self.write(&left)?, self.write(&right)?),
                        None => (*op, self.write(left)?, self.write(right)?),
                    };

                if matches!(op, Operator::Gt | Operator::GtEq) {
                    op = if op == Operator::Gt {
                        Operator::Lt
                    } else {
                        Operator::LtEq
                    };
                    std::mem::swap(&mut left, &mut right);
                }
                if commutes(op) && right < left {
                    std::mem::swap(&mut left, &mut right);
                }

                call(&op.to_string(), &[left, right])
            }
        }
    }

    /// Whether an expression can fail for some rows.
    pub(crate) fn can_fail(&self, expr: &Expr) -> bool {
        crate::rewrite::guarded::can_fail(expr, self.schema)
    }
}

fn dual(op: Operator) -> Operator {
    if op == Operator::And {
        Operator::Or
    } else {
        Operator::And
    }
}

/// The comparison that is true if `op` is false, and null if `op` is null.
fn opposite(op: Operator) -> Option<Operator> {
    Some(match op {
        Operator::Eq => Operator::NotEq,
        Operator::NotEq => Operator::Eq,
        Operator::Lt => Operator::GtEq,
        Operator::LtEq => Operator::Gt,
        Operator::Gt => Operator::LtEq,
        Operator::GtEq => Operator::Lt,
        Operator::IsDistinctFrom => Operator::IsNotDistinctFrom,
        Operator::IsNotDistinctFrom => Operator::IsDistinctFrom,
        _ => return None,
    })
}

fn commutes(op: Operator) -> bool {
    matches!(
        op,
        Operator::Eq
            | Operator::NotEq
            | Operator::Plus
            | Operator::Multiply
            | Operator::IsDistinctFrom
            | Operator::IsNotDistinctFrom
            | Operator::BitwiseAnd
            | Operator::BitwiseOr
            | Operator::BitwiseXor
    )
}
