//! Finds misplaced aggregates and window functions, and invalid limits. This runs before planning,
//! while spans are available.

use crate::functions::registry::FunctionCatalog;
use crate::messages::not_allowed;
use crate::parser::text::SqlText;
use datafusion::sql::sqlparser::ast::{
    self, GroupByExpr, JoinConstraint, JoinOperator, LimitClause, SelectItem, Spanned,
    UnaryOperator, Visit, Visitor,
};
use runi_model::sql::{SqlError, SqlErrorKind};
use std::ops::{ControlFlow, Range};

/// Reports aggregates and window functions in the wrong clause of a `select`. Its subqueries are
/// checked separately.
pub(crate) fn misused_calls(
    select: &ast::Select,
    text: &SqlText<'_>,
    functions: &FunctionCatalog,
) -> Vec<SqlError> {
    let mut errors = Vec::new();
    let calls = |expr: &ast::Expr| {
        let mut visitor = AggregateVisitor {
            text,
            functions,
            queries: 0,
            aggregates: 0,
            calls: Vec::new(),
        };
        let _ = expr.visit(&mut visitor);
        visitor.calls
    };

    let mut reject = |expr: &ast::Expr, clause: &str, help: &str| {
        for call in calls(expr) {
            let (kind, help) = match call.kind {
                CallKind::Aggregate | CallKind::NestedAggregate => ("aggregate", help),
                CallKind::Window => (
                    "window function",
                    "compute it in a subquery, and use its column in the outer `select`",
                ),
            };
            errors.push(not_allowed(
                format!("the {kind} `{}` is not allowed in `{clause}`", call.name),
                call.range,
                help,
            ));
        }
    };

    for join in select.from.iter().flat_map(|table| &table.joins) {
        if let JoinOperator::Join(constraint)
        | JoinOperator::Inner(constraint)
        | JoinOperator::Left(constraint) = &join.join_operator
            && let JoinConstraint::On(condition) = constraint
        {
            reject(
                condition,
                "on",
                "aggregate in a subquery, and join its result",
            );
        }
    }

    if let Some(condition) = &select.selection {
        reject(
            condition,
            "where",
            "move the condition to `having`, which filters groups",
        );
    }

    if let GroupByExpr::Expressions(groups, _) = &select.group_by {
        for group in groups {
            reject(
                group,
                "group by",
                "aggregate in a subquery, and group its result",
            );
        }
    }

    let items = select.projection.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    });
    for call in items
        .chain(&select.having)
        .flat_map(calls)
        .filter(|call| call.kind == CallKind::NestedAggregate)
    {
        let message = format!("`{}` is not allowed inside another aggregate", call.name);
        errors.push(not_allowed(
            message,
            call.range,
            "use the inner aggregate in a subquery, and the other one in the outer `select`",
        ));
    }

    errors
}

/// Reports literals after `limit` or `offset` that are not a number of rows.
pub(crate) fn misused_limits(query: &ast::Query, text: &SqlText<'_>) -> Vec<SqlError> {
    let (limit, offset) = match &query.limit_clause {
        Some(LimitClause::LimitOffset { limit, offset, .. }) => {
            (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
        }
        Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
        None => (None, None),
    };

    let clauses = [("limit", limit), ("offset", offset)];
    let wrong = clauses
        .into_iter()
        .filter_map(|(clause, expr)| Some((clause, expr.filter(|expr| !may_count_rows(expr))?)));

    let error = |(clause, expr): (&str, &ast::Expr)| SqlError {
        kind: SqlErrorKind::Type,
        message: format!(
            "`{clause}` needs a number of rows, not `{}`",
            expr.to_string().to_lowercase()
        ),
        range: text
            .known_range(expr.span())
            .map(|range| text.with_minus(range)),
        help: Some(format!(
            "write a non-negative integer, such as `{clause} 10`"
        )),
    };
    wrong.map(error).collect()
}

/// Whether an expression can be a number of rows. The planner checks computed expressions.
fn may_count_rows(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => may_count_rows(inner),
        ast::Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => !matches!(expr.as_ref(), ast::Expr::Value(_)),
        ast::Expr::Value(value) => match &value.value {
            ast::Value::Null => true,
            ast::Value::Number(text, _) | ast::Value::SingleQuotedString(text) => {
                text.trim().parse::<u64>().is_ok()
            }
            _ => false,
        },
        _ => true,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallKind {
    Aggregate,
    /// An aggregate inside another one.
    NestedAggregate,
    Window,
}

struct FoundCall {
    name: String,
    range: Option<Range<usize>>,
    kind: CallKind,
}

/// Collects the aggregates and window functions of an expression.
struct AggregateVisitor<'a> {
    text: &'a SqlText<'a>,
    functions: &'a FunctionCatalog,
    queries: usize,
    /// The number of enclosing aggregates.
    aggregates: usize,
    calls: Vec<FoundCall>,
}

impl AggregateVisitor<'_> {
    fn kind(&self, function: &ast::Function) -> Option<CallKind> {
        if function.over.is_some() {
            return Some(CallKind::Window);
        }
        let aggregate = self
            .functions
            .aggregate
            .contains_key(&function.name.to_string().to_lowercase());
        aggregate.then_some(if self.aggregates > 0 {
            CallKind::NestedAggregate
        } else {
            CallKind::Aggregate
        })
    }
}

impl Visitor for AggregateVisitor<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.queries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.queries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        if let ast::Expr::Function(function) = expr
            && self.queries == 0
            && let Some(kind) = self.kind(function)
        {
            self.calls.push(FoundCall {
                name: function.name.to_string().to_lowercase(),
                range: self.text.known_range(expr.span()),
                kind,
            });
            self.aggregates += usize::from(kind != CallKind::Window);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        if let ast::Expr::Function(function) = expr
            && self.queries == 0
            && self
                .kind(function)
                .is_some_and(|kind| kind != CallKind::Window)
        {
            self.aggregates = self.aggregates.saturating_sub(1);
        }
        ControlFlow::Continue(())
    }
}
