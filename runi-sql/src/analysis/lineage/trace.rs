//! Finds the columns that an expression reads, also in subqueries and from outer queries.

use super::PlanLineage;
use super::column::{LineageScopes, PlanColumn, SourceColumns, compose, find_column, merge};
use super::operators::{
    aggregate, compared_with_blank, contained_arguments, makes_blank_null, masks_after,
    masks_after_aggregate, may_contain_arguments, null_with, operator, reads_other_rows,
    without_wrappers,
};
use crate::analysis::nulls::is_not_null_literal;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Column;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::{
    AggregateFunction, Case, Lambda, ScalarFunction, WindowFunction,
};
use datafusion::logical_expr::{Expr, ExprSchemable, Subquery, WindowFunctionDefinition};
use runi_model::sql::{Dependence, Influence, MaskSet, OperatorKind};
use std::sync::Arc;

/// What is known about a traced subquery.
#[derive(Debug, Clone, Default)]
pub(super) struct TracedSubquery {
    pub(super) columns: Vec<PlanColumn>,
    /// The columns that determine its rows.
    pub(super) rows: SourceColumns,
    /// Columns of outer queries that a condition of the subquery compares for equality, with the
    /// other side.
    pub(super) equals: Vec<(Column, PlanColumn)>,
}

/// An operator, and the masks that still hide its parts in the result.
type MaskingRule = (OperatorKind, MaskSet);

impl PlanLineage {
    /// The columns that `expr` reads. The result does not say whether `expr` can be null.
    pub(crate) fn lineage_of(
        &mut self,
        expr: &Expr,
        scopes: LineageScopes<'_>,
        how: impl Into<Dependence>,
    ) -> PlanColumn {
        let mut lineage = PlanColumn::default();
        self.trace_expr(expr, scopes, how.into(), &mut lineage);
        lineage
    }

    /// Applies the rule of an operator to a part that it reads. `masks` still hide the part in the
    /// result, and `into` depends on the result as `how` says.
    fn read(
        &mut self,
        (operator, masks): MaskingRule,
        part: &Expr,
        scopes: LineageScopes<'_>,
        how: Dependence,
        into: &mut PlanColumn,
    ) {
        let (cell, rows) = operator.rule();
        if let Some(influence) = cell {
            self.trace_expr(
                part,
                scopes,
                Dependence::new(influence, masks).then(how),
                into,
            );
        }
        if rows {
            self.choose_rows(part, scopes);
        }
    }

    /// Adds the columns that `expr` reads to `into`.
    #[expect(
        clippy::too_many_lines,
        reason = "one match arm per kind of expression"
    )]
    pub(super) fn trace_expr(
        &mut self,
        expr: &Expr,
        scopes: LineageScopes<'_>,
        how: Dependence,
        into: &mut PlanColumn,
    ) {
        match expr {
            Expr::Alias(alias) => self.trace_expr(&alias.expr, scopes, how, into),
            Expr::Column(column) => add_read(find_column(column, scopes), &column.name, how, into),
            Expr::OuterReferenceColumn(_, column) => {
                let outer = self
                    .outer
                    .iter()
                    .rev()
                    .find_map(|(schema, columns)| find_column(column, &[(schema, columns)]));
                add_read(outer, &column.name, how, into);
                into.outer.insert(column.clone());
            }
            Expr::Case(case) => self.trace_case(expr, case, scopes, how, into),
            Expr::AggregateFunction(function) => self.trace_aggregate(function, scopes, how, into),
            Expr::WindowFunction(function) => self.trace_window(function, scopes, how, into),
            Expr::ScalarSubquery(subquery) => {
                for column in self.subquery(subquery, scopes).columns {
                    into.add(
                        &column,
                        Dependence::new(Influence::Transformation, MaskSet::ALL).then(how),
                    );
                }
            }
            Expr::Exists(exists) => {
                let rows = self.subquery(&exists.subquery, scopes).rows;
                merge(
                    &mut into.from,
                    compose(&rows, Dependence::from(Influence::Conditional).then(how)),
                );
            }
            Expr::InSubquery(within) => {
                self.read(
                    (OperatorKind::Condition, MaskSet::NONE),
                    &within.expr,
                    scopes,
                    how,
                    into,
                );
                self.trace_membership(&within.subquery, scopes, how, into);
            }
            Expr::SetComparison(comparison) => {
                self.read(
                    (OperatorKind::Condition, MaskSet::NONE),
                    &comparison.expr,
                    scopes,
                    how,
                    into,
                );
                self.trace_membership(&comparison.subquery, scopes, how, into);
            }
            // The parts of a struct are always there, whereas the value of a map decides which keys
            // it has.
            Expr::ScalarFunction(function)
                if !is_struct_field(function, scopes)
                    && let Some(contained) = contained_arguments(function.name()) =>
            {
                for (at, argument) in function.args.iter().enumerate() {
                    let masks = contained_if(contained.contains(&at));
                    self.read(
                        (OperatorKind::Condition, masks),
                        argument,
                        scopes,
                        how,
                        into,
                    );
                }
            }
            Expr::HigherOrderFunction(function)
                if let [list, Expr::Lambda(lambda)] = function.args.as_slice() =>
            {
                let result = self.higher_order_lineage(function.name(), list, lambda, scopes);
                into.add(&result, how);
            }
            Expr::LambdaVariable(variable) => {
                let mut innermost_first = self.lambda_parameters.iter().rev();
                if let Some((_, items)) = innermost_first.find(|(name, _)| *name == variable.name) {
                    into.add(items, how);
                }
            }
            // Casting a date or a string to a number exposes digits that are finer than the
            // coarsest generalization of the original type.
            Expr::Cast(cast) if !is_same_kind(&cast.expr, cast.field.data_type(), scopes) => {
                let masks = MaskSet::KEYED
                    .or(MaskSet::PARTIAL)
                    .or(MaskSet::VALUE)
                    .or(MaskSet::ALONE)
                    .or(MaskSet::EVERY)
                    .or(MaskSet::SAME_LETTERS)
                    .or(MaskSet::OWN_CASE);
                self.read(
                    (OperatorKind::Computation, masks_after(expr).and(masks)),
                    &cast.expr,
                    scopes,
                    how,
                    into,
                );
            }
            // Whether a string is empty is as public as whether it is null.
            Expr::BinaryExpr(_) | Expr::InList(_) if let Some(text) = compared_with_blank(expr) => {
                self.read(
                    (OperatorKind::Presence, MaskSet::NONE),
                    text,
                    scopes,
                    Dependence::BLANK.then(how),
                    into,
                );
            }
            // So is whether a float is NaN, unless the float is computed, because then NaN can
            // depend on the value.
            Expr::ScalarFunction(function)
                if function.name() == "isnan"
                    && function
                        .args
                        .first()
                        .is_some_and(|of| is_unchanged(of, scopes)) =>
            {
                function.args.iter().for_each(|of| {
                    self.read(
                        (OperatorKind::Presence, MaskSet::NONE),
                        of,
                        scopes,
                        Dependence::BLANK.then(how),
                        into,
                    )
                });
            }
            other => {
                let how = if makes_blank_null(other) {
                    Dependence::BLANK.then(how)
                } else {
                    how
                };
                let contained = contained_if(may_contain_arguments(other));
                let rule = (operator(other), masks_after(other).or(contained));
                // The closure never returns an error.
                let _ = other.apply_children(|part| {
                    self.read(rule, part, scopes, how, into);
                    Ok(TreeNodeRecursion::Continue)
                });
            }
        }
    }

    /// The lineage of a function that applies a lambda to the items of a list.
    fn higher_order_lineage(
        &mut self,
        function: &str,
        list: &Expr,
        lambda: &Lambda,
        scopes: LineageScopes<'_>,
    ) -> PlanColumn {
        let condition =
            |is_contained| Dependence::new(Influence::Conditional, contained_if(is_contained));
        let returns_items = !matches!(function, "array_any_match" | "array_transform");
        let returns_body = !matches!(function, "array_any_match" | "array_filter" | "array_first");

        let items = self.lineage_of(list, scopes, Influence::Identity);
        let mut result = PlanColumn::default();
        result.add(&items, condition(returns_items));

        let outer_parameters = self.lambda_parameters.len();
        for name in &lambda.params {
            self.lambda_parameters.push((name.clone(), items.clone()));
        }
        self.trace_expr(&lambda.body, scopes, condition(returns_body), &mut result);
        self.lambda_parameters.truncate(outer_parameters);

        result
    }

    fn trace_case(
        &mut self,
        expr: &Expr,
        case: &Case,
        scopes: LineageScopes<'_>,
        how: Dependence,
        into: &mut PlanColumn,
    ) {
        // If all results are null in the same rows, the conditions do not decide where there is a
        // value.
        let decided_by = null_with(expr);
        let condition = if decided_by.is_some() {
            OperatorKind::Computation
        } else {
            OperatorKind::Condition
        };

        // If all results are values of one column, conditions on the same column say nothing more
        // about it.
        let says_more = |part: &&Expr| {
            let Some(Expr::Column(column)) = decided_by else {
                return true;
            };
            part.column_refs().into_iter().any(|read| read != column) || reads_other_rows(part)
        };
        let conditions = case
            .when_then_expr
            .iter()
            .map(|(when, _)| when.as_ref())
            .chain(case.expr.as_deref());
        conditions
            .filter(says_more)
            .for_each(|part| self.read((condition, MaskSet::NONE), part, scopes, how, into));

        let results = case
            .when_then_expr
            .iter()
            .map(|(_, then)| then)
            .chain(&case.else_expr);
        let has_constants = results.clone().any(|part| is_not_null_literal(part));
        let masks = if has_constants {
            MaskSet::BESIDE_CONSTANTS
        } else {
            MaskSet::SOME
        };
        results.for_each(|part| self.read((OperatorKind::Branch, masks), part, scopes, how, into));
    }

    fn trace_aggregate(
        &mut self,
        function: &AggregateFunction,
        scopes: LineageScopes<'_>,
        how: Dependence,
        into: &mut PlanColumn,
    ) {
        let params = &function.params;
        let name = function.func.name();
        for arg in &params.args {
            self.read(
                (aggregate(name), masks_after_aggregate(name)),
                arg,
                scopes,
                how,
                into,
            );
            if params.distinct {
                self.choose_rows(arg, scopes);
            }
        }

        for part in params
            .filter
            .as_deref()
            .into_iter()
            .chain(params.order_by.iter().map(|by| &by.expr))
        {
            self.read((OperatorKind::Key, MaskSet::NONE), part, scopes, how, into);
        }
    }

    fn trace_window(
        &mut self,
        function: &WindowFunction,
        scopes: LineageScopes<'_>,
        how: Dependence,
        into: &mut PlanColumn,
    ) {
        let argument = match &function.fun {
            WindowFunctionDefinition::AggregateUDF(udf) => {
                (aggregate(udf.name()), masks_after_aggregate(udf.name()))
            }
            WindowFunctionDefinition::WindowUDF(udf) => {
                (aggregate(udf.name()), masks_after_aggregate(udf.name()))
            }
        };

        let params = &function.params;
        for (at, arg) in params.args.iter().enumerate() {
            // The second argument selects the row, such as the offset of `lag`.
            self.read(
                if at == 1 {
                    (OperatorKind::Condition, MaskSet::NONE)
                } else {
                    argument
                },
                arg,
                scopes,
                how,
                into,
            );
            if params.distinct {
                self.choose_rows(arg, scopes);
            }
        }

        params.filter.iter().for_each(|part| {
            self.read((OperatorKind::Key, MaskSet::NONE), part, scopes, how, into)
        });
        for key in params
            .partition_by
            .iter()
            .chain(params.order_by.iter().map(|by| &by.expr))
        {
            self.read((OperatorKind::Key, MaskSet::NONE), key, scopes, how, into);
        }
    }

    fn trace_membership(
        &mut self,
        subquery: &Subquery,
        scopes: LineageScopes<'_>,
        how: Dependence,
        into: &mut PlanColumn,
    ) {
        let traced = self.subquery(subquery, scopes);
        for column in traced.columns {
            into.add(&column, Dependence::from(Influence::Conditional).then(how));
        }
        merge(
            &mut into.from,
            compose(
                &traced.rows,
                Dependence::from(Influence::Conditional).then(how),
            ),
        );
    }

    /// Traces a subquery. Its rows also count as an influence on the rows of the whole query.
    pub(super) fn subquery(
        &mut self,
        subquery: &Subquery,
        scopes: LineageScopes<'_>,
    ) -> TracedSubquery {
        // A condition is read for its value and for its equalities. Without this, the work would
        // double with each level of nesting.
        let key = Arc::as_ptr(&subquery.subquery) as usize;
        if let Some(traced) = self.subqueries.get(&key) {
            return traced.clone();
        }

        let depth = self.outer.len();
        self.outer.extend(
            scopes
                .iter()
                .map(|(schema, columns)| ((*schema).clone(), columns.to_vec())),
        );

        let rows_before = std::mem::take(&mut self.row_influences);
        let equals_before = std::mem::take(&mut self.outer_equals);
        let columns = self.trace_plan(&subquery.subquery);
        let rows = std::mem::replace(&mut self.row_influences, rows_before);
        let equals = std::mem::replace(&mut self.outer_equals, equals_before);
        merge(&mut self.row_influences, rows.clone());
        self.outer.truncate(depth);

        let traced = TracedSubquery {
            columns,
            rows,
            equals,
        };
        self.subqueries.insert(key, traced.clone());
        traced
    }
}

/// Whether a cast keeps numbers as numbers, and dates and times as such.
fn is_same_kind(from: &Expr, to: &DataType, scopes: LineageScopes<'_>) -> bool {
    let is_time = |ty: &DataType| matches!(ty, DataType::Date32 | DataType::Timestamp(..));
    let from = scopes
        .iter()
        .find_map(|(schema, _)| from.get_type(*schema).ok());
    from.is_some_and(|from| from.is_numeric() && to.is_numeric() || is_time(&from) && is_time(to))
}

/// Whether the expression is an unmodified source column.
fn is_unchanged(expr: &Expr, scopes: LineageScopes<'_>) -> bool {
    let Expr::Column(column) = without_wrappers(expr) else {
        return false;
    };
    find_column(column, scopes)
        .is_some_and(|column| column.from.values().all(|how| how.masks.has(MaskSet::HASH)))
}

fn is_struct_field(function: &ScalarFunction, scopes: LineageScopes<'_>) -> bool {
    let parent = function.args.first();
    function.name() == "get_field" && parent.is_some_and(|parent| is_struct(parent, scopes))
}

fn is_struct(expr: &Expr, scopes: LineageScopes<'_>) -> bool {
    scopes
        .iter()
        .any(|(schema, _)| matches!(expr.get_type(*schema), Ok(DataType::Struct(_))))
}

fn contained_if(is_contained: bool) -> MaskSet {
    if is_contained {
        MaskSet::CONTAINED
    } else {
        MaskSet::NONE
    }
}

fn add_read(found: Option<&PlanColumn>, name: &str, how: Dependence, into: &mut PlanColumn) {
    match found {
        Some(found) => into.add(found, how),
        None => into.opaque = Some(format!("`{name}` is not traced")),
    }
}
