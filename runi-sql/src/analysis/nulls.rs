//! Null analysis: whether an expression can be null, and which columns cannot be null because of a
//! condition.
//!
//! DataFusion assumes that most functions can return null, and does not consider conditions.
//! Contracts need more precise results: `lower(x)` is not null if `x` is required.
//!
//! Columns are indices into the schema of the [`NullabilityScope`]. In case of doubt, the result is
//! "can be null".

use crate::functions::json;
use crate::functions::registry::{null_from_any_argument, null_only_from_arguments};
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Case, Expr, ExprSchemable, Operator};
use std::collections::BTreeSet;

/// Indices of columns.
pub(crate) type ColumnSet = BTreeSet<usize>;

/// The input columns of an expression.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NullabilityScope<'a> {
    pub(crate) schema: &'a DFSchema,
    /// Whether each column of the schema can be null.
    pub(crate) nullable: &'a [bool],
}

impl NullabilityScope<'_> {
    /// Whether the expression can be null in rows where the `known` columns are not null.
    pub(crate) fn nullable(&self, expr: &Expr, known: &ColumnSet) -> bool {
        match expr {
            Expr::Alias(alias) => self.nullable(&alias.expr, known),
            Expr::Column(column) => match self.index(column) {
                Some(index) => {
                    !known.contains(&index) && self.nullable.get(index).copied().unwrap_or(true)
                }
                None => true,
            },
            Expr::Literal(value, _) => value.is_null(),
            Expr::BinaryExpr(binary) => match binary.op {
                Operator::IsDistinctFrom | Operator::IsNotDistinctFrom => false,
                _ => self.nullable(&binary.left, known) || self.nullable(&binary.right, known),
            },
            Expr::Like(like) | Expr::SimilarTo(like) => {
                self.nullable(&like.expr, known) || self.nullable(&like.pattern, known)
            }
            Expr::Not(inner) | Expr::Negative(inner) => self.nullable(inner, known),
            Expr::Cast(cast) => self.nullable(&cast.expr, known),
            Expr::IsNull(_)
            | Expr::IsNotNull(_)
            | Expr::IsTrue(_)
            | Expr::IsFalse(_)
            | Expr::IsUnknown(_)
            | Expr::IsNotTrue(_)
            | Expr::IsNotFalse(_)
            | Expr::IsNotUnknown(_)
            | Expr::Exists(_) => false,
            Expr::Between(between) => [&between.expr, &between.low, &between.high]
                .into_iter()
                .any(|part| self.nullable(part, known)),
            Expr::InList(list) => {
                self.nullable(&list.expr, known)
                    || list.list.iter().any(|item| self.nullable(item, known))
            }
            Expr::Case(case) => self.case_nullable(case, known),
            Expr::ScalarFunction(function) => self
                .function_nullable(function, known)
                .unwrap_or_else(|| expr.nullable(self.schema).unwrap_or(true)),
            Expr::AggregateFunction(_) | Expr::WindowFunction(_) => {
                expr.nullable(self.schema).unwrap_or(true)
            }
            _ => true,
        }
    }

    fn case_nullable(&self, case: &Case, known: &ColumnSet) -> bool {
        let Some(otherwise) = &case.else_expr else {
            return true;
        };
        let mut known = known.clone();
        // `case true when …` has conditions too.
        let has_conditions = case.expr.as_ref().is_none_or(|value| {
            matches!(&**value, Expr::Literal(ScalarValue::Boolean(Some(true)), _))
        });
        for (when, then) in &case.when_then_expr {
            let mut here = known.clone();
            if has_conditions {
                here.extend(self.not_null_when(when, true));
            }
            if self.nullable(then, &here) {
                return true;
            }
            if has_conditions {
                known.extend(self.null_implies(when, true));
            }
        }
        self.nullable(otherwise, &known)
    }

    fn function_nullable(&self, function: &ScalarFunction, known: &ColumnSet) -> Option<bool> {
        let mut args = function.args.iter();
        match function.name() {
            "coalesce" | "greatest" | "least" | "nvl" => {
                Some(args.all(|arg| self.nullable(arg, known)))
            }
            "concat" | "now" | "current_date" | "current_time" | "random" | "uuid" => Some(false),
            // It skips the null values after its separator.
            "concat_ws" => Some(args.next().is_none_or(|it| self.nullable(it, known))),
            name if null_only_from_arguments(name) => {
                Some(args.any(|arg| self.nullable(arg, known)))
            }
            _ if json::JsonOperation::of(&function.func)
                .is_some_and(|json| json.is_total(function.args.len())) =>
            {
                Some(args.any(|arg| self.nullable(arg, known)))
            }
            _ => None,
        }
    }

    /// The columns that are not null in rows where the expression has this value.
    pub(crate) fn not_null_when(&self, expr: &Expr, value: bool) -> ColumnSet {
        match expr {
            Expr::Alias(alias) => self.not_null_when(&alias.expr, value),
            Expr::BinaryExpr(binary) if matches!(binary.op, Operator::And | Operator::Or) => {
                let left = self.not_null_when(&binary.left, value);
                let right = self.not_null_when(&binary.right, value);
                // `and` is true if both sides are true, and false if one side is false.
                if (binary.op == Operator::And) == value {
                    &left | &right
                } else {
                    &left & &right
                }
            }
            Expr::BinaryExpr(binary) if binary.op == Operator::IsNotDistinctFrom && value => {
                if is_not_null_literal(&binary.right) {
                    self.null_if_null(&binary.left)
                } else if is_not_null_literal(&binary.left) {
                    self.null_if_null(&binary.right)
                } else {
                    ColumnSet::new()
                }
            }
            Expr::Not(inner) => self.not_null_when(inner, !value),
            Expr::IsNotNull(inner) | Expr::IsNotUnknown(inner) if value => self.null_if_null(inner),
            Expr::IsNull(inner) | Expr::IsUnknown(inner) if !value => self.null_if_null(inner),
            Expr::IsTrue(inner) if value => self.not_null_when(inner, true),
            Expr::IsNotTrue(inner) if !value => self.not_null_when(inner, true),
            Expr::IsFalse(inner) if value => self.not_null_when(inner, false),
            Expr::IsNotFalse(inner) if !value => self.not_null_when(inner, false),
            Expr::Between(between) => {
                let bounds = &self.null_if_null(&between.low) | &self.null_if_null(&between.high);
                // If one limit is null, the other one can still make `between` false, but not true.
                if value != between.negated {
                    &self.null_if_null(&between.expr) | &bounds
                } else {
                    self.null_if_null(&between.expr)
                }
            }
            other => &self.null_if_null(other) | &self.null_implies(other, !value),
        }
    }

    /// The columns that make the expression null if they are null.
    fn null_if_null(&self, expr: &Expr) -> ColumnSet {
        match expr {
            Expr::Alias(alias) => self.null_if_null(&alias.expr),
            Expr::Column(column) => self.index(column).into_iter().collect(),
            Expr::BinaryExpr(binary) => match binary.op {
                Operator::And | Operator::Or => {
                    &self.null_if_null(&binary.left) & &self.null_if_null(&binary.right)
                }
                Operator::IsDistinctFrom | Operator::IsNotDistinctFrom => ColumnSet::new(),
                _ => &self.null_if_null(&binary.left) | &self.null_if_null(&binary.right),
            },
            Expr::Like(like) | Expr::SimilarTo(like) => {
                &self.null_if_null(&like.expr) | &self.null_if_null(&like.pattern)
            }
            Expr::Not(inner) | Expr::Negative(inner) => self.null_if_null(inner),
            Expr::Cast(cast) => self.null_if_null(&cast.expr),
            Expr::TryCast(cast) => self.null_if_null(&cast.expr),
            Expr::Between(between) => self.null_if_null(&between.expr),
            Expr::InList(list) => self.null_if_null(&list.expr),
            Expr::ScalarFunction(function) if null_from_any_argument(&function.func) => function
                .args
                .iter()
                .flat_map(|arg| self.null_if_null(arg))
                .collect(),
            _ => ColumnSet::new(),
        }
    }

    /// The columns whose null gives the expression this value, instead of null.
    pub(crate) fn null_implies(&self, expr: &Expr, value: bool) -> ColumnSet {
        match expr {
            Expr::Alias(alias) => self.null_implies(&alias.expr, value),
            Expr::BinaryExpr(binary) => match binary.op {
                Operator::And | Operator::Or => {
                    let left = self.null_implies(&binary.left, value);
                    let right = self.null_implies(&binary.right, value);
                    // One false side makes `and` false, and one true side makes `or` true.
                    if (binary.op == Operator::And) != value {
                        &left | &right
                    } else {
                        &left & &right
                    }
                }
                Operator::IsNotDistinctFrom if !value && is_not_null_literal(&binary.right) => {
                    self.null_if_null(&binary.left)
                }
                Operator::IsDistinctFrom if value && is_not_null_literal(&binary.right) => {
                    self.null_if_null(&binary.left)
                }
                _ => ColumnSet::new(),
            },
            Expr::Not(inner) => self.null_implies(inner, !value),
            Expr::IsNotNull(inner) | Expr::IsNotUnknown(inner) if !value => {
                self.null_if_null(inner)
            }
            Expr::IsNull(inner) | Expr::IsUnknown(inner) if value => self.null_if_null(inner),
            Expr::IsTrue(inner) if !value => {
                &self.null_if_null(inner) | &self.null_implies(inner, false)
            }
            Expr::IsNotTrue(inner) if value => {
                &self.null_if_null(inner) | &self.null_implies(inner, false)
            }
            Expr::IsFalse(inner) if !value => {
                &self.null_if_null(inner) | &self.null_implies(inner, true)
            }
            Expr::IsNotFalse(inner) if value => {
                &self.null_if_null(inner) | &self.null_implies(inner, true)
            }
            // `coalesce(x > 1, false)` replaces null by the default.
            Expr::ScalarFunction(function) if function.name() == "coalesce" => {
                match function.args.as_slice() {
                    [inner, Expr::Literal(ScalarValue::Boolean(Some(default)), _)]
                        if *default == value =>
                    {
                        &self.null_if_null(inner) | &self.null_implies(inner, value)
                    }
                    _ => ColumnSet::new(),
                }
            }
            _ => ColumnSet::new(),
        }
    }

    fn index(&self, column: &Column) -> Option<usize> {
        self.schema.maybe_index_of_column(column)
    }
}

pub(crate) fn is_not_null_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(value, _) => !value.is_null(),
        Expr::Cast(cast) => is_not_null_literal(&cast.expr),
        _ => false,
    }
}
