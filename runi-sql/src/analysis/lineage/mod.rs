//! Finds the source columns of each output column, and the columns that determine which rows are in
//! the output.
//!
//! The plan must be analyzed but not optimized, because the optimizer can remove parts of it. This
//! module also finds out which columns can be null, because DataFusion is less precise (see
//! [`super::nulls`]). If a plan node is not supported, its columns are marked as opaque.

mod column;
mod equality;
mod limits;
mod operators;
mod recursion;
mod trace;

pub(crate) use column::PlanColumn;
pub(crate) use operators::null_with;

use super::nulls::{ColumnSet, NullabilityScope};
use super::properties::ExprProperties;
use column::{
    LineageScopes, SourceColumns, mark_column_not_null, mark_not_null, merge, nullability,
};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema, JoinType};
use datafusion::logical_expr::utils::{grouping_set_to_exprlist, merge_schema};
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, Join, LogicalPlan, TableScan, Unnest, Values,
};
use equality::Equality;
use recursion::work_table_column;
use runi_model::sql::{Dependence, Influence, MaskSet};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use trace::TracedSubquery;

/// The lineage of a whole plan.
#[derive(Debug, Default)]
pub(crate) struct PlanLineage {
    /// The columns that determine which rows are in the output, and in which order.
    pub(crate) row_influences: SourceColumns,
    pub(crate) views: BTreeSet<String>,
    pub(crate) properties: ExprProperties,
    /// The reason if `row_influences` may be incomplete.
    pub(crate) opaque_rows: Option<String>,
    /// The schemas and columns that a subquery can read from outer queries.
    outer: Vec<(DFSchema, Vec<PlanColumn>)>,
    /// Columns of outer queries that a condition compares for equality, with the other side.
    outer_equals: Vec<(Column, PlanColumn)>,
    /// The parameters of the enclosing lambdas, innermost last, each with the lineage of its list.
    lambda_parameters: Vec<(String, PlanColumn)>,
    /// The names under which recursive queries read their own rows.
    work_tables: BTreeSet<String>,
    /// The subqueries that are traced already, by the address of their plan.
    subqueries: FxHashMap<usize, TracedSubquery>,
}

impl PlanLineage {
    /// Returns the columns of a plan.
    pub(crate) fn trace_plan(&mut self, plan: &LogicalPlan) -> Vec<PlanColumn> {
        self.add_properties(plan);

        match plan {
            LogicalPlan::TableScan(scan) => self.trace_scan(scan),
            LogicalPlan::SubqueryAlias(alias) => self.trace_plan(&alias.input),
            LogicalPlan::Subquery(subquery) => self.trace_plan(&subquery.subquery),
            LogicalPlan::Repartition(repartition) => self.trace_plan(&repartition.input),
            LogicalPlan::Projection(projection) => {
                let mut input = self.trace_plan(&projection.input);
                let schema = projection.input.schema();
                let equalities =
                    self.equalities_of_subqueries(&projection.expr, &[(schema, &input)]);
                self.equate(equalities, &mut [(schema, &mut input)]);
                self.columns(&projection.expr, schema, &input)
            }
            LogicalPlan::Filter(filter) => {
                let mut input = self.trace_plan(&filter.input);
                let schema = filter.input.schema();
                self.choose_rows(&filter.predicate, &[(schema, &input)]);
                let equalities = self.equalities(&filter.predicate, &[(schema, &input)]);
                self.equate(equalities, &mut [(schema, &mut input)]);

                let nullable = nullability(&input);
                let not_null = NullabilityScope {
                    schema,
                    nullable: &nullable,
                }
                .not_null_when(&filter.predicate, true);
                mark_not_null(&mut input, &not_null);
                input
            }
            LogicalPlan::Sort(sort) => {
                let input = self.trace_plan(&sort.input);
                for by in &sort.expr {
                    self.choose_rows(&by.expr, &[(sort.input.schema(), &input)]);
                }
                input
            }
            LogicalPlan::Limit(limit) => self.trace_plan(&limit.input),
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate),
            LogicalPlan::Window(window) => {
                let mut columns = self.trace_plan(&window.input);
                let equalities = self.equalities_in_aggregates(
                    &window.window_expr,
                    &[(window.input.schema(), &columns)],
                );
                self.equate(equalities, &mut [(window.input.schema(), &mut columns)]);
                columns.extend(self.columns(&window.window_expr, window.input.schema(), &columns));
                columns
            }
            LogicalPlan::Union(union) => self.trace_union(&Vec::from_iter(&union.inputs)),
            LogicalPlan::RecursiveQuery(query) => self.trace_recursion(query),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let columns = self.trace_plan(input);
                self.add_row_influences(&columns);
                columns
            }
            LogicalPlan::Distinct(Distinct::On(on)) => {
                let input = self.trace_plan(&on.input);
                let scopes: LineageScopes<'_> = &[(on.input.schema(), &input)];
                for expr in &on.on_expr {
                    self.choose_rows(expr, scopes);
                }
                for by in on.sort_expr.iter().flatten() {
                    self.choose_rows(&by.expr, scopes);
                }
                self.columns(&on.select_expr, on.input.schema(), &input)
            }
            LogicalPlan::Values(values) => self.trace_values(values),
            LogicalPlan::EmptyRelation(empty) => {
                vec![PlanColumn::default(); empty.schema.fields().len()]
            }
            LogicalPlan::Unnest(unnest) => self.trace_unnest(unnest),
            other => {
                for input in other.inputs() {
                    self.trace_plan(input);
                }
                let reason = format!(
                    "`{}` is not traced",
                    other
                        .display()
                        .to_string()
                        .split_whitespace()
                        .next()
                        .unwrap_or("this part")
                );
                vec![PlanColumn::opaque(&reason); other.schema().fields().len()]
            }
        }
    }

    fn trace_scan(&mut self, scan: &TableScan) -> Vec<PlanColumn> {
        let name = scan.table_name.table();
        let fields = scan.projected_schema.fields().iter();
        if self.work_tables.contains(name) {
            return fields.map(|field| work_table_column(name, field)).collect();
        }

        self.views.insert(name.to_owned());
        fields
            .map(|field| PlanColumn::of_view(name, field))
            .collect()
    }

    fn trace_union(&mut self, parts: &[&Arc<LogicalPlan>]) -> Vec<PlanColumn> {
        let inputs: Vec<Vec<PlanColumn>> =
            parts.iter().map(|input| self.trace_plan(input)).collect();
        let has_constants = |at: usize| {
            inputs
                .iter()
                .any(|input| input.get(at).is_some_and(|column| column.from.is_empty()))
        };
        let width = inputs.first().map_or(0, Vec::len);

        let column = |at: usize| {
            let mut all = PlanColumn::default();
            let how = if has_constants(at) {
                Dependence::new(Influence::Identity, MaskSet::BESIDE_CONSTANTS)
            } else {
                Dependence::IDENTITY
            };
            for column in inputs.iter().filter_map(|input| input.get(at)) {
                all.add(column, how);
                all.nullable |= column.nullable;
            }
            all
        };

        (0..width).map(column).collect()
    }

    fn trace_values(&mut self, values: &Values) -> Vec<PlanColumn> {
        let schema = DFSchema::empty();
        let scope = NullabilityScope {
            schema: &schema,
            nullable: &[],
        };

        let nullable = |index: usize| {
            values.values.iter().any(|row| {
                row.get(index)
                    .is_none_or(|value| scope.nullable(value, &ColumnSet::new()))
            })
        };

        let column = |index: usize| {
            let mut column = PlanColumn {
                nullable: nullable(index),
                ..PlanColumn::default()
            };
            // A lateral `values` can read columns of the outer query.
            for value in values.values.iter().filter_map(|row| row.get(index)) {
                self.trace_expr(value, &[], Dependence::IDENTITY, &mut column);
            }
            column
        };
        (0..values.schema.fields().len()).map(column).collect()
    }

    fn trace_unnest(&mut self, unnest: &Unnest) -> Vec<PlanColumn> {
        let input = self.trace_plan(&unnest.input);
        let lists: ColumnSet = unnest
            .exec_columns
            .iter()
            .filter_map(|column| unnest.input.schema().maybe_index_of_column(column))
            .collect();

        let how = Dependence::new(Influence::Transformation, MaskSet::CONTAINED);
        let column = |index: &usize| {
            // The other columns only repeat their values.
            let repeated = input.get(*index).filter(|_| !lists.contains(index));
            let mut column = PlanColumn {
                nullable: repeated.is_none_or(|column| column.nullable),
                ..PlanColumn::default()
            };
            match input.get(*index) {
                Some(list) => column.add(list, how),
                None => column.opaque = Some("`unnest` is not traced".to_owned()),
            }
            column
        };
        let columns: Vec<PlanColumn> = unnest.dependency_indices.iter().map(column).collect();
        self.add_row_influences(lists.iter().filter_map(|index| input.get(*index)));
        columns
    }

    /// Collects the properties of the expressions in this node.
    fn add_properties(&mut self, plan: &LogicalPlan) {
        let schema = merge_schema(&plan.inputs());
        // The closure never returns an error.
        let _ = plan.apply_expressions(|expr| {
            self.properties.add(expr, &schema);
            Ok(TreeNodeRecursion::Continue)
        });
    }

    fn columns(
        &mut self,
        exprs: &[Expr],
        schema: &DFSchema,
        input: &[PlanColumn],
    ) -> Vec<PlanColumn> {
        let nullable = nullability(input);
        let scope = NullabilityScope {
            schema,
            nullable: &nullable,
        };
        exprs
            .iter()
            .map(|expr| {
                let lineage = self.lineage_of(expr, &[(schema, input)], Influence::Identity);
                PlanColumn {
                    nullable: scope.nullable(expr, &ColumnSet::new()),
                    ..lineage
                }
            })
            .collect()
    }

    /// Records that the value of `expr` determines the rows: the rule of
    /// [`runi_model::sql::OperatorKind::Choice`].
    fn choose_rows(&mut self, expr: &Expr, scopes: LineageScopes<'_>) {
        let column = self.lineage_of(expr, scopes, Influence::Transformation);
        self.add_row_influences([&column]);
        self.opaque_rows = self.opaque_rows.take().or(column.opaque);
    }

    /// Records that the values of these columns determine the rows.
    fn add_row_influences<'c>(&mut self, columns: impl IntoIterator<Item = &'c PlanColumn>) {
        for column in columns {
            merge(&mut self.row_influences, column.from.clone());
        }
    }

    fn join(&mut self, join: &Join) -> Vec<PlanColumn> {
        let (left_schema, right_schema) = (join.left.schema(), join.right.schema());
        let mut left = self.trace_plan(&join.left);

        // A lateral right side can read columns of the left side.
        self.outer
            .push((left_schema.as_ref().clone(), left.clone()));
        let equals_before = std::mem::take(&mut self.outer_equals);
        let mut right = self.trace_plan(&join.right);
        let equals = std::mem::replace(&mut self.outer_equals, equals_before);
        self.outer.pop();

        let lateral = equals
            .into_iter()
            .map(|(column, other)| Equality::Correlated(column, other))
            .collect();
        self.equate(lateral, &mut [(left_schema, &mut left)]);

        let mut deciding = PlanColumn::default();
        let scopes: LineageScopes<'_> = &[(left_schema, &left), (right_schema, &right)];
        let exprs = join.on.iter().flat_map(|(l, r)| [l, r]).chain(&join.filter);
        for expr in exprs {
            self.trace_expr(
                expr,
                scopes,
                Influence::Transformation.into(),
                &mut deciding,
            );
        }
        self.add_row_influences([&deciding]);
        self.opaque_rows = self.opaque_rows.take().or_else(|| deciding.opaque.clone());

        let mut equalities: Vec<Equality<'_>> =
            join.on.iter().map(|(l, r)| Equality::Exprs(l, r)).collect();
        if let Some(filter) = &join.filter {
            equalities
                .extend(self.equalities(filter, &[(left_schema, &left), (right_schema, &right)]));
        }
        if !matches!(
            join.join_type,
            JoinType::LeftAnti | JoinType::RightAnti | JoinType::LeftMark | JoinType::RightMark
        ) {
            self.equate(
                equalities,
                &mut [(left_schema, &mut left), (right_schema, &mut right)],
            );
        }

        if join.join_type == JoinType::Inner {
            // Null is not equal to anything, so the join removes rows with a null key.
            for (l, r) in &join.on {
                mark_column_not_null(l, left_schema, &mut left);
                mark_column_not_null(r, right_schema, &mut right);
            }
        }

        if matches!(join.join_type, JoinType::Left | JoinType::Full) {
            right.iter_mut().for_each(|column| column.nullable = true);
        }
        if matches!(join.join_type, JoinType::Right | JoinType::Full) {
            left.iter_mut().for_each(|column| column.nullable = true);
        }

        let mark = PlanColumn {
            nullable: false,
            ..deciding
        };
        match join.join_type {
            JoinType::LeftSemi | JoinType::LeftAnti => left,
            JoinType::RightSemi | JoinType::RightAnti => right,
            JoinType::LeftMark => left.into_iter().chain([mark]).collect(),
            JoinType::RightMark => right.into_iter().chain([mark]).collect(),
            _ => left.into_iter().chain(right).collect(),
        }
    }

    fn aggregate(&mut self, aggregate: &Aggregate) -> Vec<PlanColumn> {
        let mut input = self.trace_plan(&aggregate.input);
        let schema = aggregate.input.schema();
        let equalities = self.equalities_in_aggregates(&aggregate.aggr_expr, &[(schema, &input)]);
        self.equate(equalities, &mut [(schema, &mut input)]);

        let sets = matches!(aggregate.group_expr.as_slice(), [Expr::GroupingSet(_)]);
        let groups: Vec<Expr> = match grouping_set_to_exprlist(&aggregate.group_expr) {
            Ok(groups) => groups.into_iter().cloned().collect(),
            Err(_) => {
                return vec![
                    PlanColumn::opaque("grouping sets are not traced");
                    aggregate.schema.fields().len()
                ];
            }
        };

        let mut columns = self.columns(&groups, schema, &input);
        self.add_row_influences(&columns);
        if sets {
            columns.iter_mut().for_each(|column| column.nullable = true);
            columns.push(PlanColumn::default());
        }

        let mut aggregates = self.columns(&aggregate.aggr_expr, schema, &input);
        if !groups.is_empty() && !sets {
            let nullable = nullability(&input);
            let scope = NullabilityScope {
                schema,
                nullable: &nullable,
            };
            for (column, expr) in aggregates.iter_mut().zip(&aggregate.aggr_expr) {
                column.nullable &= aggregate_nullable(expr, &scope);
            }
        }

        columns.append(&mut aggregates);
        columns
    }
}

/// Whether an aggregate can be null. A group is never empty.
fn aggregate_nullable(expr: &Expr, scope: &NullabilityScope<'_>) -> bool {
    match expr {
        Expr::Alias(alias) => aggregate_nullable(&alias.expr, scope),
        Expr::AggregateFunction(function)
            if matches!(
                function.func.name(),
                "sum" | "fsum" | "min" | "max" | "avg" | "favg" | "bool_and" | "bool_or"
            ) =>
        {
            function.params.filter.is_some()
                || function
                    .params
                    .args
                    .iter()
                    .any(|arg| scope.nullable(arg, &ColumnSet::new()))
        }
        _ => true,
    }
}
