//! PostgreSQL's [array literals](https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO) and
//! `array(select …)`.

use super::calls::call_with;
use super::corrections::written_name;
use super::template::{Expander, Rewritten, string, string_of, take};
use crate::functions::list_casts::split_list;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Ident, OrderByKind, Query, SelectItem, SetExpr, Spanned,
    TableFactor, Value,
};
use datafusion::sql::sqlparser::tokenizer::Span;

/// Rewrites `'{1,2}'::int[]`, `x = any ('{1,2}')` and `x <> all ('{1,2}')`. `None` for other expressions.
pub(super) fn expand_list_literal(expr: &mut Expr) -> Option<Expr> {
    let negated = matches!(expr, Expr::AllOp { .. });
    match expr {
        Expr::Cast {
            expr: text,
            data_type: DataType::Array(_),
            ..
        } => {
            **text = call_with("make_array", text.span(), literal_items(text)?);
            Some(take(expr))
        }
        Expr::AnyOp {
            left,
            compare_op: BinaryOperator::Eq,
            right,
            ..
        }
        | Expr::AllOp {
            left,
            compare_op: BinaryOperator::NotEq,
            right,
        } => Some(Expr::InList {
            list: literal_items(right).filter(|items| !items.is_empty())?,
            expr: Box::new(take(left)),
            negated,
        }),
        _ => None,
    }
}

/// The items of a literal such as `'{a,"b c",null}'` or `'[1, 2]'`. `None` if it is invalid or nested.
pub(super) fn literal_items(literal: &Expr) -> Option<Vec<Expr>> {
    let items = split_list(string_of(literal)?)?.into_iter();
    let to_expr =
        |item: Option<String>| item.map_or_else(|| Expr::value(Value::Null), |it| string(&it));
    Some(items.map(to_expr).collect())
}

/// Rewrites `array(select …)` as an aggregate. The sort keys become columns, because a subquery has no order.
pub(super) fn collect_subquery(
    query: &Query,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let mut rows = query.clone();
    let keys = match rows.order_by.as_ref().map(|order| &order.kind) {
        Some(OrderByKind::Expressions(keys)) => keys.clone(),
        _ => Vec::new(),
    };

    let mut columns = vec!["c0".to_owned()];
    let mut order = Vec::new();
    for key in keys {
        let mut column = "c0".to_owned();
        if let SetExpr::Select(select) = &mut *rows.body
            && !select
                .projection
                .first()
                .is_some_and(|it| selects(it, &key.expr))
        {
            if select.distinct.is_some() {
                let message = "with `distinct`, `array(…)` can be sorted only by its column";
                return expander.reject(span, message, "use `array_agg(… order by …)`");
            }
            column = format!("c{}", columns.len());
            select.projection.push(SelectItem::ExprWithAlias {
                expr: expander.duplicate(&key.expr)?,
                alias: Ident::new(format!("key\u{1f}{column}")),
            });
            columns.push(column.clone());
        }
        order.push(format!("{column}{}", key.options));
    }

    let order = match order.as_slice() {
        [] => String::new(),
        keys => format!("order by {}", keys.join(", ")),
    };
    let template = format!(
        "select coalesce(array_agg(c0 {order}), []) from (select 1) as items({})",
        columns.join(", ")
    );
    let mut list = expander.query(&template, span, &[])?;
    if let SetExpr::Select(select) = &mut *list.body
        && let Some(from) = select.from.first_mut()
        && let TableFactor::Derived { subquery, .. } = &mut from.relation
    {
        **subquery = rows;
    }
    Ok(Expr::Subquery(list))
}

/// Whether a sort key refers to the only item of a select list.
fn selects(item: &SelectItem, key: &Expr) -> bool {
    let is_named = matches!(key, Expr::Identifier(name) if written_name(item).is_some_and(|it| it.value == name.value));
    let is_repeated = matches!(item, SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } if expr == key);
    is_named || is_repeated || matches!(key, Expr::Value(_))
}
