//! The implicit names of the columns in a select list.

use super::scope::{Scope, quoted};
use crate::parser::corrections::written_name;
use crate::parser::template::take;
use datafusion::sql::sqlparser::ast::{Expr, OrderByExpr, Select, SelectItem, Spanned};

/// Names each column without an alias after its function, or after the column that it casts, as
/// [PostgreSQL does](https://www.postgresql.org/docs/current/sql-select.html#SQL-SELECT-LIST).
///
/// A column stays unnamed if another one has that name, or if the name would hide an input column
/// from an expression in a later clause.
pub(super) fn add_implicit_names(select: &mut Select, order: &[OrderByExpr], scope: &Scope) {
    let names: Vec<Option<String>> = select.projection.iter().map(name_of).collect();
    let has_wildcard = select.projection.iter().any(|item| {
        matches!(
            item,
            SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
        )
    });
    let is_plain = |key: &OrderByExpr| matches!(key.expr, Expr::Identifier(_) | Expr::Value(_));
    let reads_inputs = has_wildcard
        || select.having.is_some()
        || select.qualify.is_some()
        || !order.iter().all(is_plain);

    for (item, name) in select.projection.iter_mut().zip(&names) {
        let (SelectItem::UnnamedExpr(expr), Some(name)) = (&mut *item, name) else {
            continue;
        };
        if matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)) {
            continue;
        }

        let is_same = |other: &&String| other.eq_ignore_ascii_case(name);
        let input = scope.columns().find(is_same);
        if names.iter().flatten().filter(is_same).count() == 1 && !(input.is_some() && reads_inputs)
        {
            let mut alias = quoted(input.unwrap_or(name));
            alias.span = expr.span();
            let expr = take(expr);
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

fn name_of(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::UnnamedExpr(expr) => implicit_name(expr),
        _ => written_name(item).map(|name| name.value.clone()),
    }
}

fn implicit_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(name.value.clone()),
        Expr::CompoundIdentifier(parts) => parts.last().map(|name| name.value.clone()),
        Expr::Function(call) => Some(call.name.to_string().to_lowercase()),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => implicit_name(expr),
        _ => None,
    }
}
