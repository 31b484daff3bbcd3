//! Finds columns that are equal because of a condition. Each of them reveals the values of the
//! other.

use super::PlanLineage;
use super::column::{LineageScopes, PlanColumn};
use super::limits::enclosed;
use super::operators::reads_columns;
use crate::functions::bounded::CONCAT;
use crate::functions::checked::CHECKED;
use crate::functions::durations::TO_INTERVAL;
use crate::functions::interval_length::INTERVAL_LENGTH;
use crate::functions::local_time::AT_TIME_ZONE;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use runi_model::sql::Influence;
use std::collections::BTreeSet;

/// Functions that combine columns without comparing them. Any other function may reveal whether
/// they are equal, or whether one contains another.
const COMBINING: &[&str] = &[
    "btrim",
    "ceil",
    "character_length",
    "coalesce",
    "concat",
    "concat_ws",
    "date_bin",
    "date_part",
    "date_trunc",
    "floor",
    "greatest",
    "initcap",
    "least",
    "left",
    "lower",
    "lpad",
    "ltrim",
    "make_array",
    "make_date",
    "named_struct",
    "nvl",
    "octet_length",
    "right",
    "rint",
    "round",
    "rpad",
    "rtrim",
    "struct",
    "substr",
    "trunc",
    "upper",
    AT_TIME_ZONE,
    CHECKED,
    CONCAT,
    INTERVAL_LENGTH,
    TO_INTERVAL,
];

/// Two sides that a condition compares for equality.
pub(crate) enum Equality<'e> {
    Exprs(&'e Expr, &'e Expr),
    /// An expression, and the columns of a subquery.
    Subquery(&'e Expr, Vec<PlanColumn>),
    /// An outer column, and the value that a correlated subquery compares it with.
    Correlated(Column, PlanColumn),
}

impl PlanLineage {
    /// The equalities that hold where a condition is true.
    pub(crate) fn equalities<'e>(
        &mut self,
        condition: &'e Expr,
        scopes: LineageScopes<'_>,
    ) -> Vec<Equality<'e>> {
        let mut found = Vec::new();
        self.find_equalities(condition, Some(true), scopes, &mut found);
        found.extend(
            enclosed(condition, scopes)
                .into_iter()
                .map(|(left, right)| Equality::Exprs(left, right)),
        );
        found
    }

    /// The equalities that an aggregate can reveal, as in `bool_or(a = b)`. A condition on the
    /// aggregate may select the groups in which they hold.
    pub(crate) fn equalities_in_aggregates<'e>(
        &mut self,
        aggregates: &'e [Expr],
        scopes: LineageScopes<'_>,
    ) -> Vec<Equality<'e>> {
        let mut found = Vec::new();
        for aggregate in aggregates {
            self.find_equalities(aggregate, None, scopes, &mut found);
        }
        found
    }

    /// The equalities that hold where a selected subquery has a value.
    pub(crate) fn equalities_of_subqueries<'e>(
        &mut self,
        selected: &'e [Expr],
        scopes: LineageScopes<'_>,
    ) -> Vec<Equality<'e>> {
        let mut found = Vec::new();
        for expr in selected {
            // The closure never returns an error.
            let _ = expr.apply(|part| {
                if let Expr::ScalarSubquery(subquery) = part {
                    let equals = self.subquery(subquery, scopes).equals;
                    found.extend(
                        equals
                            .into_iter()
                            .map(|(column, other)| Equality::Correlated(column, other)),
                    );
                }
                Ok(TreeNodeRecursion::Continue)
            });
        }
        found
    }

    /// Finds the equalities in an expression that is true or false, or either of them if `is` is
    /// `None`.
    fn find_equalities<'e>(
        &mut self,
        expr: &'e Expr,
        is: Option<bool>,
        scopes: LineageScopes<'_>,
        found: &mut Vec<Equality<'e>>,
    ) {
        let may_be = |wanted: bool| is.is_none_or(|is| is == wanted);
        // In `a - b = 0`, both columns are on one side.
        let compare = |left: &'e Expr, right: &'e Expr| {
            let whole = [(left, right), (right, left)]
                .into_iter()
                .filter(|(_, other)| !other.any_column_refs());
            std::iter::once(Equality::Exprs(left, right))
                .chain(whole.map(|(side, _)| Equality::Exprs(side, side)))
        };
        let correlated = |pairs: Vec<_>| {
            pairs
                .into_iter()
                .map(|(column, other)| Equality::Correlated(column, other))
        };

        let mut inner = None;
        match expr {
            Expr::Not(part) => return self.find_equalities(part, is.map(|is| !is), scopes, found),
            Expr::Alias(alias) => return self.find_equalities(&alias.expr, is, scopes, found),
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::And | Operator::Or => inner = is,
                Operator::Eq | Operator::IsNotDistinctFrom if may_be(true) => {
                    found.extend(compare(left, right))
                }
                Operator::NotEq | Operator::IsDistinctFrom if may_be(false) => {
                    found.extend(compare(left, right))
                }
                Operator::BitwiseXor | Operator::AtArrow | Operator::ArrowAt => {
                    found.push(Equality::Exprs(left, right))
                }
                Operator::RegexMatch | Operator::RegexIMatch if may_be(true) => {
                    found.push(Equality::Exprs(left, right))
                }
                Operator::RegexNotMatch | Operator::RegexNotIMatch if may_be(false) => {
                    found.push(Equality::Exprs(left, right))
                }
                Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq => {
                    found.extend(
                        mixed_column_equalities(left, false)
                            .into_iter()
                            .chain(mixed_column_equalities(right, false)),
                    );
                }
                _ => {}
            },
            Expr::Between(between) => found.extend(mixed_column_equalities(&between.expr, true)),
            Expr::Like(like) if may_be(!like.negated) => {
                found.push(Equality::Exprs(&like.expr, &like.pattern))
            }
            Expr::Case(case) => {
                let whens = case.when_then_expr.iter().map(|(when, _)| when.as_ref());
                found.extend(
                    case.expr.iter().flat_map(|expr| {
                        whens.clone().map(move |when| Equality::Exprs(expr, when))
                    }),
                );
            }
            Expr::InList(within) if may_be(!within.negated) => {
                found.extend(
                    within
                        .list
                        .iter()
                        .flat_map(|item| compare(&within.expr, item)),
                );
            }
            Expr::ScalarFunction(function)
                if !COMBINING.contains(&function.name()) && reads_several(expr) =>
            {
                found.push(Equality::Exprs(expr, expr));
            }
            Expr::HigherOrderFunction(_) if reads_several(expr) => {
                found.push(Equality::Exprs(expr, expr))
            }
            Expr::InSubquery(within) if may_be(!within.negated) => {
                let traced = self.subquery(&within.subquery, scopes);
                found.push(Equality::Subquery(&within.expr, traced.columns));
                found.extend(correlated(traced.equals));
            }
            Expr::SetComparison(comparison) if comparison.op == Operator::Eq => {
                found.push(Equality::Subquery(
                    &comparison.expr,
                    self.subquery(&comparison.subquery, scopes).columns,
                ));
            }
            // A non-null result reveals that an equal value exists.
            Expr::ScalarSubquery(subquery) => {
                found.extend(correlated(self.subquery(subquery, scopes).equals));
            }
            Expr::Exists(exists) if may_be(!exists.negated) => {
                found.extend(correlated(self.subquery(&exists.subquery, scopes).equals));
            }
            _ => {}
        }

        // The closure never returns an error.
        let _ = expr.apply_children(|part| {
            self.find_equalities(part, inner, scopes, found);
            Ok(TreeNodeRecursion::Continue)
        });
    }

    /// Records for both sides of each equality that their columns have the values of the other
    /// side.
    pub(crate) fn equate(
        &mut self,
        equalities: Vec<Equality<'_>>,
        inputs: &mut [(&DFSchema, &mut Vec<PlanColumn>)],
    ) {
        for equality in equalities {
            match equality {
                Equality::Exprs(left, right) => {
                    let [left_side, right_side] = [left, right].map(|side| self.side(side, inputs));
                    self.record(left, &right_side, inputs);
                    self.record(right, &left_side, inputs);
                    self.record_outer(&left_side, &right_side, inputs);
                }
                Equality::Subquery(expr, columns) => {
                    let mut other = PlanColumn::default();
                    columns
                        .iter()
                        .for_each(|column| other.add(column, Influence::Transformation));
                    self.record(expr, &other, inputs);
                    let side = self.side(expr, inputs);
                    self.record_outer(&side, &other, inputs);
                }
                Equality::Correlated(column, other) => {
                    self.record(&Expr::Column(column), &other, inputs)
                }
            }
        }
    }

    fn side(&mut self, expr: &Expr, inputs: &[(&DFSchema, &mut Vec<PlanColumn>)]) -> PlanColumn {
        let scopes: Vec<(&DFSchema, &[PlanColumn])> = inputs
            .iter()
            .map(|(schema, columns)| (*schema, columns.as_slice()))
            .collect();
        self.lineage_of(expr, &scopes, Influence::Transformation)
    }

    /// Records that the outer columns from which either side is computed equal the other side.
    fn record_outer(
        &mut self,
        left: &PlanColumn,
        right: &PlanColumn,
        inputs: &mut [(&DFSchema, &mut Vec<PlanColumn>)],
    ) {
        for (side, other) in [(left, right), (right, left)] {
            for column in &side.outer {
                self.record(&Expr::Column(column.clone()), other, inputs);
            }
        }
    }

    /// Records that the columns of `expr`, and their copies, equal `other`. Outer columns are
    /// deferred until the outer query is traced.
    fn record(
        &mut self,
        expr: &Expr,
        other: &PlanColumn,
        inputs: &mut [(&DFSchema, &mut Vec<PlanColumn>)],
    ) {
        // The closure never returns an error.
        let _ = expr.apply(|part| {
            if let Expr::Column(column) | Expr::OuterReferenceColumn(_, column) = part {
                let find = |(at, (schema, _)): (usize, &(&DFSchema, _))| {
                    Some((at, schema.maybe_index_of_column(column)?))
                };
                let position = inputs
                    .iter()
                    .enumerate()
                    .filter(|_| matches!(part, Expr::Column(_)))
                    .find_map(find);
                let own =
                    position.and_then(|(input, index)| inputs.get(input)?.1.get(index).cloned());

                match own {
                    Some(own) => {
                        for (input, (_, columns)) in inputs.iter_mut().enumerate() {
                            let copies = columns.iter_mut().enumerate();
                            let copies = copies.filter(|(index, column)| {
                                position == Some((input, *index)) || column.shares_values(&own)
                            });
                            copies.for_each(|(_, column)| column.equate(other));
                        }
                    }
                    None => self.outer_equals.push((column.clone(), other.clone())),
                }
            }

            Ok(TreeNodeRecursion::Continue)
        });
    }
}

/// Finds subexpressions that combine columns such that a bound can reveal equality, as in `(a - b)
/// * (a - b) < 1`. One bound on `a / b` only reveals which is larger, but two can enclose 1.
fn mixed_column_equalities(value: &Expr, has_two_limits: bool) -> Vec<Equality<'_>> {
    use Operator::{BitwiseAnd, BitwiseOr, Divide, Modulo, Multiply};
    let mut found = Vec::new();
    // The closure never returns an error.
    let _ = value.apply(|part| {
        let is_mixed = match part {
            Expr::BinaryExpr(BinaryExpr {
                op: op @ (Multiply | Divide | Modulo | BitwiseAnd | BitwiseOr),
                left,
                right,
            }) => (*op != Divide || has_two_limits) && reads_columns(left) && reads_columns(right),
            Expr::ScalarFunction(function) => matches!(function.name(), "greatest" | "least"),
            _ => false,
        };

        if is_mixed && reads_several(part) {
            found.push(Equality::Exprs(part, part));
        }
        Ok(TreeNodeRecursion::Continue)
    });

    found
}

/// Whether an expression reads more than one column. A subquery can read any number.
fn reads_several(expr: &Expr) -> bool {
    let mut read = BTreeSet::new();
    let mut subqueries = 0;
    // The closure never returns an error.
    let _ = expr.apply(|part| {
        if let Expr::Column(column) | Expr::OuterReferenceColumn(_, column) = part {
            read.insert(column);
        }
        subqueries += usize::from(matches!(part, Expr::ScalarSubquery(_)));
        Ok(TreeNodeRecursion::Continue)
    });
    read.len() + subqueries > 1
}
