//! Narrows type and subquery errors in a `select` down to the smallest failing expression.
//!
//! The planner stops at the first error, and often reports no span. So each expression is planned
//! on its own, with the `from` of its `select`. This only happens after the planner has rejected
//! the whole query.

use crate::functions::registry::FunctionCatalog;
use crate::messages::{KnownNames, convert, needs_span};
use crate::parser::text::SqlText;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{
    self, Cte, GroupByExpr, JoinConstraint, JoinOperator, OrderByKind, SelectItem, SetExpr,
    Spanned, TableFactor, TableWithJoins, Visit, Visitor,
};
use runi_io::types::type_name;
use runi_model::sql::{SqlError, SqlErrorKind};
use runi_model::text::quoted;
use std::cell::Cell;
use std::ops::ControlFlow;

/// The search stops after this number of planned parts.
const PROBES_MAX: usize = 512;

/// Plans a query and coerces its types.
pub(crate) type PlanQuery<'a> = dyn Fn(ast::Query) -> Result<LogicalPlan> + 'a;

/// Returns the errors that were found by planning each part alone. May be empty.
pub(crate) fn diagnose_query(
    query: &ast::Query,
    text: &SqlText<'_>,
    functions: &FunctionCatalog,
    plan: &PlanQuery<'_>,
) -> Vec<SqlError> {
    let mut diagnosis = QueryDiagnosis {
        text,
        functions,
        plan,
        probes: Cell::new(0),
        errors: Vec::new(),
    };
    diagnosis.check_query(query, &[]);
    diagnosis.errors
}

/// A message that names the types of the operands or arguments, for operators and function calls.
pub(crate) fn type_message(
    ast: &ast::Expr,
    type_of: &dyn Fn(&ast::Expr) -> Option<String>,
) -> Option<String> {
    match ast {
        ast::Expr::BinaryOp { left, op, right } => Some(format!(
            "`{}` cannot be applied to {} and {}",
            op.to_string().to_lowercase(),
            type_of(left)?,
            type_of(right)?
        )),
        ast::Expr::Function(function) => {
            let ast::FunctionArguments::List(list) = &function.args else {
                return None;
            };
            let types = list.args.iter().map(|arg| match arg {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => type_of(expr),
                _ => None,
            });
            let types: Option<Vec<String>> = types.collect();
            if let (Some(step), Some([rows, parameters @ ..])) = (
                function.name.to_string().strip_prefix('_'),
                types.as_deref(),
            ) {
                let columns = rows
                    .strip_prefix("list<struct<")
                    .and_then(|rows| rows.strip_suffix(">>"))
                    .unwrap_or(rows);
                return Some(format!(
                    "the step `{step}` cannot be called with the columns ({columns}) and ({})",
                    parameters.join(", ")
                ));
            }
            Some(format!(
                "`{}` cannot be called with ({})",
                function.name.to_string().to_lowercase(),
                types?.join(", ")
            ))
        }
        _ => None,
    }
}

/// For a function call: how to call the function correctly.
pub(crate) fn type_help(ast: &ast::Expr, functions: &FunctionCatalog) -> Option<String> {
    let ast::Expr::Function(function) = ast else {
        return None;
    };
    let usage = functions.usage(&function.name.to_string().to_lowercase())?;
    Some(format!(
        "call it as `{usage}`, and convert arguments with `cast(… as type)` if necessary"
    ))
}

/// What the parts of one `select` can read.
struct SelectScope<'f> {
    ctes: &'f [Cte],
    /// The `select` reduced to its `from`, with `true` as the condition of every join.
    select: ast::Select,
}

struct QueryDiagnosis<'a> {
    text: &'a SqlText<'a>,
    functions: &'a FunctionCatalog,
    plan: &'a PlanQuery<'a>,
    probes: Cell<usize>,
    errors: Vec<SqlError>,
}

impl QueryDiagnosis<'_> {
    fn check_query(&mut self, query: &ast::Query, outer: &[Cte]) {
        let mut ctes = outer.to_vec();
        let start = self.errors.len();
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.check_query(&cte.query, &ctes);
            if self.errors.len() > start {
                return;
            }
            ctes.push(cte.clone());
        }

        self.check_body(&query.body, &ctes);
        if self.errors.len() > start {
            return;
        }

        if let Some(ast::OrderBy {
            kind: OrderByKind::Expressions(order),
            ..
        }) = &query.order_by
            && order
                .iter()
                .any(|order| number_literal(&order.expr).is_some())
            && let Ok(plan) = self.probe(query_of(query.body.as_ref().clone(), &ctes))
        {
            self.check_positions(
                "order by",
                order.iter().map(|order| &order.expr),
                &column_names(&plan),
            );
        }
    }

    /// Reports numbers in `order by` or `group by` for which there is no output column.
    fn check_positions<'e>(
        &mut self,
        clause: &str,
        order: impl Iterator<Item = &'e ast::Expr>,
        columns: &[String],
    ) {
        for (expr, number) in order.filter_map(|expr| Some((expr, number_literal(expr)?))) {
            if number
                .parse()
                .is_ok_and(|at: usize| (1..=columns.len()).contains(&at))
            {
                continue;
            }
            self.errors.push(SqlError {
                kind: SqlErrorKind::Other,
                message: format!(
                    "there is no output column {number}: the `select` has {}",
                    count_columns(columns)
                ),
                range: self.text.known_range(expr.span()),
                help: Some(format!(
                    "a number in `{clause}` is the position of an output column, \
                     from 1; write the column's name instead"
                )),
            });
        }
    }

    fn check_body(&mut self, body: &SetExpr, ctes: &[Cte]) {
        match body {
            SetExpr::Select(select) => self.check_select(select, ctes),
            SetExpr::Query(query) => self.check_query(query, ctes),
            SetExpr::SetOperation {
                left, op, right, ..
            } => {
                let start = self.errors.len();
                self.check_body(left, ctes);
                self.check_body(right, ctes);
                if self.errors.len() == start {
                    self.check_column_counts(left, &op.to_string().to_lowercase(), right, ctes);
                }
            }
            _ => {}
        }
    }

    /// Reports a set operation whose sides have different numbers of columns.
    fn check_column_counts(&mut self, left: &SetExpr, op: &str, right: &SetExpr, ctes: &[Cte]) {
        let plan = |body: &SetExpr| self.probe(query_of(body.clone(), ctes)).ok();
        let (Some(left_plan), Some(right_plan)) = (plan(left), plan(right)) else {
            return;
        };
        if left_plan.schema().fields().len() == right_plan.schema().fields().len() {
            return;
        }
        self.errors.push(SqlError {
            kind: SqlErrorKind::Other,
            message: format!(
                "this side of the `{op}` has {}, but the side before it has {}",
                count_columns(&column_names(&right_plan)),
                count_columns(&column_names(&left_plan))
            ),
            range: self.text.known_range(right.span()),
            help: Some(format!(
                "select the same columns on both sides of the `{op}`, in the same order"
            )),
        });
    }

    fn check_select(&mut self, select: &ast::Select, ctes: &[Cte]) {
        let start = self.errors.len();
        for table in &select.from {
            self.check_tables(table, ctes);
        }
        if self.errors.len() > start {
            return;
        }

        let scope = SelectScope {
            ctes,
            select: without_clauses(select),
        };
        // If the `from` itself has an error, planning fails for every part.
        if self.type_of(&scope, &literal_true()).is_err() {
            return;
        }

        for item in &select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                self.check_expr(&scope, expr);
            }
        }

        let mut conditions: Vec<(&str, &ast::Expr)> = Vec::new();
        let joins = select.from.iter().flat_map(|table| &table.joins);
        conditions.extend(
            joins
                .filter_map(|join| join_condition(&join.join_operator))
                .map(|condition| ("on", condition)),
        );
        conditions.extend(
            select
                .selection
                .as_ref()
                .map(|condition| ("where", condition)),
        );
        conditions.extend(
            select
                .having
                .as_ref()
                .map(|condition| ("having", condition)),
        );

        for (clause, condition) in conditions {
            self.check_expr(&scope, condition);
            self.check_boolean(&scope, clause, condition);
        }

        if let GroupByExpr::Expressions(groups, _) = &select.group_by {
            for group in groups
                .iter()
                .filter(|group| !matches!(group, ast::Expr::Value(_)))
            {
                self.check_expr(&scope, group);
            }
            if self.errors.len() == start
                && groups.iter().any(|group| number_literal(group).is_some())
            {
                let columns: Option<Vec<_>> = select
                    .projection
                    .iter()
                    .map(|item| self.output_names(&scope, item))
                    .collect();
                if let Some(columns) = columns {
                    self.check_positions("group by", groups.iter(), &columns.concat());
                }
            }
        }
    }

    /// The names of the output columns of one item in a `select`.
    fn output_names(&self, scope: &SelectScope<'_>, item: &SelectItem) -> Option<Vec<String>> {
        Some(match item {
            SelectItem::ExprWithAlias { alias, .. } => vec![alias.value.clone()],
            SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(parts)) => {
                vec![parts.last()?.value.clone()]
            }
            SelectItem::UnnamedExpr(expr) => vec![expr.to_string()],
            several => {
                let select = ast::Select {
                    projection: vec![several.clone()],
                    ..scope.select.clone()
                };
                column_names(
                    &self
                        .probe(query_of(SetExpr::Select(Box::new(select)), scope.ctes))
                        .ok()?,
                )
            }
        })
    }

    fn check_tables(&mut self, table: &TableWithJoins, ctes: &[Cte]) {
        for factor in
            std::iter::once(&table.relation).chain(table.joins.iter().map(|join| &join.relation))
        {
            match factor {
                TableFactor::Derived { subquery, .. } => self.check_query(subquery, ctes),
                TableFactor::NestedJoin {
                    table_with_joins, ..
                } => self.check_tables(table_with_joins, ctes),
                _ => {}
            }
        }
    }

    /// Reports a condition that is not boolean.
    fn check_boolean(&mut self, scope: &SelectScope<'_>, clause: &str, condition: &ast::Expr) {
        let Ok(ty) = self.type_of(scope, condition) else {
            return;
        };
        if matches!(ty, ArrowType::Boolean | ArrowType::Null) {
            return;
        }
        self.errors.push(SqlError {
            kind: SqlErrorKind::Type,
            message: format!(
                "the condition of `{clause}` must be `boolean`, but this is `{}`",
                type_name(&ty)
            ),
            range: self.text.known_range(condition.span()),
            help: Some("write a comparison, such as `… is not null` or `… > 0`".to_owned()),
        });
    }

    fn check_expr(&mut self, scope: &SelectScope<'_>, expr: &ast::Expr) {
        if self.type_of(scope, expr).is_err() {
            let mut visitor = PartVisitor {
                diagnosis: self,
                scope,
                queries: 0,
                starts: Vec::new(),
            };
            let _ = expr.visit(&mut visitor);
        }
    }

    /// A query that selects only this expression.
    fn plan_column(&self, scope: &SelectScope<'_>, expr: &ast::Expr) -> Result<LogicalPlan> {
        let mut select = scope.select.clone();
        select.projection = vec![SelectItem::UnnamedExpr(expr.clone())];
        self.probe(query_of(SetExpr::Select(Box::new(select)), scope.ctes))
    }

    fn type_of(&self, scope: &SelectScope<'_>, expr: &ast::Expr) -> Result<ArrowType> {
        let plan = self.plan_column(scope, expr)?;
        plan.schema()
            .fields()
            .first()
            .map(|field| field.data_type().clone())
            .ok_or_else(too_many_parts)
    }

    fn probe(&self, query: ast::Query) -> Result<LogicalPlan> {
        self.probes.set(self.probes.get() + 1);
        if self.probes.get() > PROBES_MAX {
            return Err(too_many_parts());
        }
        (self.plan)(query)
    }

    /// Reports the errors of an expression whose parts have no errors.
    fn report_type_errors(
        &mut self,
        scope: &SelectScope<'_>,
        expr: &ast::Expr,
        error: &DataFusionError,
    ) {
        let range = self.text.known_range(expr.span());
        for found in convert(error, self.text, KnownNames::default()) {
            // Name errors already have a span. Besides, an expression that is planned alone cannot
            // see all names.
            if !needs_span(&found) {
                continue;
            }
            if found.kind == SqlErrorKind::NotAllowed {
                self.errors.push(SqlError {
                    range: range.clone(),
                    ..found
                });
                continue;
            }

            let type_of =
                |part: &ast::Expr| self.type_of(scope, part).ok().map(|ty| type_name(&ty));
            let message = type_message(expr, &type_of).unwrap_or(found.message);
            let help = type_help(expr, self.functions).or(found.help);
            let error = SqlError {
                kind: SqlErrorKind::Type,
                message,
                range: range.clone().or(found.range),
                help,
            };
            if !self.errors.contains(&error) {
                self.errors.push(error);
            }
        }
    }
}

/// Checks an expression bottom up. Subqueries are checked as queries, not as parts.
struct PartVisitor<'p, 'a, 'f> {
    diagnosis: &'p mut QueryDiagnosis<'a>,
    scope: &'p SelectScope<'f>,
    queries: usize,
    /// For each enclosing expression, the number of errors before it.
    starts: Vec<usize>,
}

impl Visitor for PartVisitor<'_, '_, '_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        if self.queries == 0 {
            self.diagnosis.check_query(query, self.scope.ctes);
        }
        self.queries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.queries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        // The parts of a lambda cannot be planned alone either.
        self.queries += usize::from(matches!(expr, ast::Expr::Lambda(_)));
        if self.queries == 0 {
            self.starts.push(self.diagnosis.errors.len());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        if matches!(expr, ast::Expr::Lambda(_)) {
            self.queries -= 1;
            return ControlFlow::Continue(());
        }
        if self.queries > 0
            || self
                .starts
                .pop()
                .is_some_and(|start| start < self.diagnosis.errors.len())
        {
            return ControlFlow::Continue(());
        }
        if let Err(error) = self.diagnosis.type_of(self.scope, expr) {
            self.diagnosis.report_type_errors(self.scope, expr, &error);
        }
        ControlFlow::Continue(())
    }
}

fn column_names(plan: &LogicalPlan) -> Vec<String> {
    plan.schema()
        .fields()
        .iter()
        .map(|field| field.name().clone())
        .collect()
}

/// Formats a column list, such as ``2 columns (`a`, `b`)``.
fn count_columns(names: &[String]) -> String {
    let count = if names.len() == 1 {
        "1 column".to_owned()
    } else {
        format!("{} columns", names.len())
    };
    format!("{count} ({})", quoted(names.iter()))
}

/// The text of a number literal.
fn number_literal(expr: &ast::Expr) -> Option<&str> {
    match expr {
        ast::Expr::Value(ast::ValueWithSpan {
            value: ast::Value::Number(number, _),
            ..
        }) => Some(number),
        _ => None,
    }
}

fn too_many_parts() -> DataFusionError {
    DataFusionError::ResourcesExhausted("too many parts".to_owned())
}

fn literal_true() -> ast::Expr {
    ast::Expr::value(ast::Value::Boolean(true))
}

/// A query that consists of `body`, with `ctes` as its `with` clause.
fn query_of(body: SetExpr, ctes: &[Cte]) -> ast::Query {
    let with = ast::With {
        with_token: ast::helpers::attached_token::AttachedToken::empty(),
        recursive: false,
        cte_tables: ctes.to_vec(),
    };
    ast::Query {
        with: (!ctes.is_empty()).then_some(with),
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}

/// Reduces a `select` to its `from` and its named windows, and sets the condition of every join to
/// `true`.
fn without_clauses(select: &ast::Select) -> ast::Select {
    let mut select = select.clone();
    for join in select.from.iter_mut().flat_map(|table| &mut table.joins) {
        if join_condition(&join.join_operator).is_some() {
            join.join_operator = JoinOperator::Inner(JoinConstraint::On(literal_true()));
        }
    }
    select.distinct = None;
    select.selection = None;
    select.group_by = GroupByExpr::Expressions(Vec::new(), Vec::new());
    select.having = None;
    select.qualify = None;
    select
}

/// The condition after `on`.
fn join_condition(join: &JoinOperator) -> Option<&ast::Expr> {
    let constraint = match join {
        JoinOperator::Join(constraint)
        | JoinOperator::Inner(constraint)
        | JoinOperator::Left(constraint)
        | JoinOperator::LeftOuter(constraint)
        | JoinOperator::Right(constraint)
        | JoinOperator::RightOuter(constraint)
        | JoinOperator::FullOuter(constraint)
        | JoinOperator::Semi(constraint)
        | JoinOperator::LeftSemi(constraint)
        | JoinOperator::RightSemi(constraint)
        | JoinOperator::Anti(constraint)
        | JoinOperator::LeftAnti(constraint)
        | JoinOperator::RightAnti(constraint) => constraint,
        _ => return None,
    };
    match constraint {
        JoinConstraint::On(condition) => Some(condition),
        _ => None,
    }
}
