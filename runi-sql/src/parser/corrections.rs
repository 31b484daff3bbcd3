//! Corrects parsed SQL that DataFusion would reject, or interpret differently from the SQL
//! standard.

use super::calls::expand_call;
use super::misread;
use super::operators::expand_operator;
use super::outer_columns::tables;
use super::repeated_names::number_repeated_columns;
use super::standard_forms::to_standard_form;
use super::template::{Expander, Rewritten, take};
use crate::rewrite::operators::TIME_ZONE_OPERATOR;
use datafusion::sql::sqlparser::ast::{
    self, SelectItem, Spanned, TimezoneInfo, Value, VisitMut, VisitorMut, visit_expressions_mut,
};
use runi_model::sql::SqlError;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Corrects a parsed expression or query, and expands its macros.
pub(super) fn apply_standard<T: VisitMut>(
    parsed: &mut T,
    expander: &mut Expander<'_>,
) -> Result<(), Vec<SqlError>> {
    let mut errors = Vec::new();
    let _ = visit_expressions_mut(parsed, |expr| {
        errors.extend(standardize(expr, expander).err().map(|error| *error));
        ControlFlow::<()>::Continue(())
    });

    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors)
    }
}

/// Corrects one node, whose parts must already be corrected.
///
/// In standard SQL, the literal `timestamp '2026-01-05T10:00:00Z'` has a time zone. DataFusion
/// ignores it, so a comparison with a column in another time zone would be wrong. This function
/// adds the zone to the type.
///
/// `… at time zone '…'` becomes an operator that Runi plans, because DataFusion would convert it to
/// nanoseconds, which end in the year 2262.
pub(super) fn standardize(expr: &mut ast::Expr, expander: &mut Expander<'_>) -> Rewritten<()> {
    let replacement = match expr {
        ast::Expr::TypedString(typed) => {
            if let ast::DataType::Timestamp(
                _,
                zone @ (TimezoneInfo::None | TimezoneInfo::WithoutTimeZone),
            ) = &mut typed.data_type
                && let Value::SingleQuotedString(written) = &typed.value.value
                && has_zone(written)
            {
                *zone = TimezoneInfo::WithTimeZone;
            }
            None
        }
        ast::Expr::AtTimeZone {
            timestamp,
            time_zone,
        } => Some(ast::Expr::Nested(Box::new(ast::Expr::BinaryOp {
            left: Box::new(take(timestamp)),
            op: ast::BinaryOperator::Custom(TIME_ZONE_OPERATOR.to_owned()),
            right: Box::new(take(time_zone)),
        }))),
        ast::Expr::Function(function) => expand_call(function, expander)?,
        _ => expand_operator(expr, expander)?,
    };

    match replacement {
        Some(replacement) => *expr = replacement,
        None => {
            misread::correct(expr, expander.text)?;
            to_standard_form(expr);
        }
    }
    Ok(())
}

/// Builds a function call.
pub(crate) fn call(name: ast::Ident, args: impl IntoIterator<Item = ast::Expr>) -> ast::Expr {
    let unnamed = |arg| ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(arg));
    let args = ast::FunctionArgumentList {
        duplicate_treatment: None,
        args: args.into_iter().map(unnamed).collect(),
        clauses: Vec::new(),
    };
    ast::Expr::Function(ast::Function {
        name: ast::ObjectName::from(vec![name]),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(args),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// Whether the text has a time zone after the time: `Z`, `+02:00` or a name.
fn has_zone(written: &str) -> bool {
    let Some((_, time)) = written.split_once(':') else {
        return false;
    };
    time.contains(|c: char| c == '+' || c == '-' || c.is_alphabetic())
}

/// Corrects the names of columns in `order by` and in unions.
///
/// - If `order by` repeats the expression of an output column with an alias, replaces the
///   expression by the number of the column. Otherwise the planner would add a second column, and
///   reject its name.
/// - Names the fields of structs.
/// - Removes repeated expressions from `order by`. They change nothing, but DataFusion panics.
/// - Gives columns with the same name or without a name in the later parts of a union different
///   names. Only those of the first part matter.
/// - Gives columns with the same name in a select list different names (see
///   [`repeated_names`](super::repeated_names)).
pub(crate) fn correct_names(query: &mut ast::Query) {
    let _ = VisitMut::visit(query, &mut NameCorrector);
}

struct NameCorrector;

impl VisitorMut for NameCorrector {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if let ast::Expr::Function(function) = expr {
            move_order_into_window(function);
            if let ast::FunctionArguments::List(list) = &mut function.args {
                for clause in &mut list.clauses {
                    if let ast::FunctionArgumentClause::OrderBy(order) = clause {
                        remove_repeated(order);
                    }
                }
            }
            if let Some(ast::WindowType::WindowSpec(window)) = &mut function.over {
                remove_repeated(&mut window.order_by);
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        name_fields(select);
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        name_parts(&mut query.body, true);
        if let Some(select) = first_select(&mut query.body) {
            number_repeated_columns(select);
        }

        if let Some(ast::OrderBy {
            kind: ast::OrderByKind::Expressions(order),
            ..
        }) = &mut query.order_by
        {
            remove_repeated(order);
        }

        if let ast::SetExpr::Select(select) = query.body.as_mut()
            && let Some(ast::OrderBy {
                kind: ast::OrderByKind::Expressions(order),
                ..
            }) = &mut query.order_by
        {
            name_fields(select);
            let is_repeated = |order: &&mut ast::OrderByExpr| match order.expr {
                ast::Expr::Function(_) => select.distinct.is_none(),
                ast::Expr::CompoundIdentifier(_) => select.distinct.is_some(),
                _ => false,
            };
            for order in order.iter_mut().filter(is_repeated) {
                if let Some(number) = output_column(select, &order.expr) {
                    let value = Value::Number(number.to_string(), false);
                    order.expr = ast::Expr::Value(ast::ValueWithSpan {
                        value,
                        span: order.expr.span(),
                    });
                }
            }
        }

        ControlFlow::Continue(())
    }
}

/// Rewrites `array_agg(a order by b) over (partition by c)`, whose frame is the whole partition.
fn move_order_into_window(function: &mut ast::Function) {
    if let Some(ast::WindowType::WindowSpec(window)) = &mut function.over
        && window.order_by.is_empty()
        && window.window_frame.is_none()
        && let ast::FunctionArguments::List(list) = &mut function.args
        && list.duplicate_treatment.is_none()
        && let [ast::FunctionArgumentClause::OrderBy(order)] = list.clauses.as_mut_slice()
    {
        window.order_by = std::mem::take(order);
        window.window_frame = Some(ast::WindowFrame {
            units: ast::WindowFrameUnits::Rows,
            start_bound: ast::WindowFrameBound::Preceding(None),
            end_bound: Some(ast::WindowFrameBound::Following(None)),
        });
        list.clauses.clear();
    }
}

/// Names the column of `select place.city` as the field, and not as DataFusion does.
fn name_fields(select: &mut ast::Select) {
    let tables = tables(select);
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr @ ast::Expr::CompoundIdentifier(_)) = item
            && let ast::Expr::CompoundIdentifier(parts) = &*expr
            && let (Some(first), Some(last)) = (parts.first(), parts.last())
            && (parts.len() > 2 || !tables.contains(&first.value))
        {
            *item = SelectItem::ExprWithAlias {
                alias: last.clone(),
                expr: expr.clone(),
            };
        }
    }
}

/// The part of a union that names its columns.
fn first_select(body: &mut ast::SetExpr) -> Option<&mut ast::Select> {
    match body {
        ast::SetExpr::Select(select) => Some(select),
        ast::SetExpr::SetOperation { left, .. } => first_select(left),
        _ => None,
    }
}

pub(super) fn remove_repeated(order: &mut Vec<ast::OrderByExpr>) {
    let all = std::mem::take(order);
    for by in all {
        if order.iter().all(|earlier| earlier.expr != by.expr) {
            order.push(by);
        }
    }
}

/// Makes the names of the columns in each part of a union unique, except in the first one.
fn name_parts(body: &mut ast::SetExpr, is_first: bool) {
    match body {
        ast::SetExpr::SetOperation { left, right, .. } => {
            name_parts(left, is_first);
            name_parts(right, false);
        }
        ast::SetExpr::Select(select) if !is_first => {
            let mut seen = BTreeSet::new();
            for (number, item) in select.projection.iter_mut().enumerate() {
                // DataFusion gives a column without a name that of the first part, which another
                // column may have.
                let is_repeated =
                    written_name(item).is_none_or(|name| !seen.insert(name.value.clone()));
                if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } =
                    &*item
                    && is_repeated
                {
                    let alias = ast::Ident::with_quote('"', format!("column {}", number + 1));
                    *item = SelectItem::ExprWithAlias {
                        expr: expr.clone(),
                        alias,
                    };
                }
            }
        }
        _ => {}
    }
}

/// The name of an output column, if the query has it as a word.
pub(crate) fn written_name(item: &SelectItem) -> Option<&ast::Ident> {
    match item {
        SelectItem::ExprWithAlias { alias, .. }
        | SelectItem::UnnamedExpr(ast::Expr::Identifier(alias)) => Some(alias),
        SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(parts)) => parts.last(),
        _ => None,
    }
}

/// The number of the first output column with an alias that has this definition, from 1.
fn output_column(select: &ast::Select, definition: &ast::Expr) -> Option<usize> {
    // The numbers of the columns after a `*` are unknown.
    let mut columns = select.projection.iter().take_while(|item| {
        matches!(
            item,
            SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. }
        )
    });
    let index = columns.position(
        |item| matches!(item, SelectItem::ExprWithAlias { expr, .. } if expr == definition),
    )?;
    Some(index + 1)
}

#[cfg(test)]
mod tests {
    use super::has_zone;

    #[test]
    fn time_zones_are_detected() {
        for zoned in [
            "2026-01-05T10:00:00Z",
            "2026-01-05 10:00:00+02",
            "2026-01-05T10:00:00.5-02:30",
            "2026-01-05 10:00:00 Europe/Paris",
        ] {
            assert!(has_zone(zoned), "{zoned}");
        }
        for local in [
            "2026-01-05",
            "2026-01-05T10:00:00",
            "2026-01-05 10:00:00.25",
            "",
        ] {
            assert!(!has_zone(local), "{local}");
        }
    }
}
