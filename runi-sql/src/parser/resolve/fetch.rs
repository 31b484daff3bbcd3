//! Rewrites [`fetch first`](https://www.postgresql.org/docs/current/sql-select.html#SQL-LIMIT). The check
//! rejects the forms that remain.

use super::Resolver;
use crate::functions::registry::UNNEST;
use crate::parser::corrections::written_name;
use crate::parser::template::Rewritten;
use datafusion::sql::sqlparser::ast::{
    Expr, Function, LimitClause, OrderByKind, Query, Select, SelectItem, SetExpr, Spanned, Value,
    Visit, WindowType, visit_expressions,
};
use std::ops::ControlFlow;

impl Resolver<'_, '_> {
    /// The names in the query must already be resolved.
    pub(super) fn rewrite_fetch(&mut self, query: &mut Query) -> Rewritten<()> {
        let Some(fetch) = query.fetch.clone().filter(|it| !it.percent) else {
            return Ok(());
        };
        let one = || Expr::value(Value::Number("1".to_owned(), false));
        let count = fetch.quantity.unwrap_or_else(one);

        match (&mut query.limit_clause, fetch.with_ties) {
            (None, true) => return self.keep_ties(query, &count),
            (
                Some(LimitClause::LimitOffset {
                    limit: limit @ None,
                    ..
                }),
                false,
            ) => *limit = Some(count),
            (clause @ None, false) => {
                *clause = Some(LimitClause::LimitOffset {
                    limit: Some(count),
                    offset: None,
                    limit_by: Vec::new(),
                });
            }
            _ => return Ok(()),
        }
        query.fetch = None;
        Ok(())
    }

    /// `with ties` keeps the rows whose rank is at most `count`.
    fn keep_ties(&mut self, query: &mut Query, count: &Expr) -> Rewritten<()> {
        let order = query.order_by.as_ref().map(|order| &order.kind);
        let (SetExpr::Select(select), Some(OrderByKind::Expressions(keys))) =
            (&mut *query.body, order)
        else {
            return Ok(());
        };
        if changes_after_ranking(select) || !matches!(count, Expr::Value(_)) {
            return Ok(());
        }

        let mut keys = keys.clone();
        for key in &mut keys {
            let value = sorted_value(&key.expr, select);
            let Some(value) = value.filter(|it| !has_call(*it, |call| call.over.is_some())) else {
                return Ok(());
            };
            key.expr = self.expander.duplicate(value)?;
        }

        let mut rank = self.expander.expr("rank() over ()", count.span(), &[])?;
        if let Expr::Function(call) = &mut rank
            && let Some(WindowType::WindowSpec(window)) = &mut call.over
        {
            window.order_by = keys;
        }
        let args = [("rank", &rank), ("count", count)];
        select.qualify = Some(self.expander.expr("$rank <= $count", count.span(), &args)?);
        query.fetch = None;
        Ok(())
    }
}

/// Whether the rows or the values of a `select` change after its window functions are computed.
fn changes_after_ranking(select: &Select) -> bool {
    let replaces = |item: &SelectItem| match item {
        SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) => {
            options.opt_replace.is_some()
        }
        _ => false,
    };
    let is_unnest = |call: &Function| call.name.to_string().eq_ignore_ascii_case(UNNEST);

    select.distinct.is_some()
        || select.qualify.is_some()
        || select.projection.iter().any(replaces)
        || has_call(&select.projection, is_unnest)
}

fn has_call(node: &impl Visit, matches: impl Fn(&Function) -> bool) -> bool {
    let search = visit_expressions(node, |part| match part {
        Expr::Function(call) if matches(call) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    search.is_break()
}

/// What a key of `order by` sorts by. `None` if that is unclear.
fn sorted_value<'q>(key: &'q Expr, select: &'q Select) -> Option<&'q Expr> {
    let value = |item: &'q SelectItem| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    };
    let mut items = select.projection.iter();

    match key {
        Expr::Value(position) => {
            let index = position.to_string().parse::<usize>().ok()?.checked_sub(1)?;
            items.map_while(value).nth(index)
        }
        Expr::Identifier(name) => {
            let is_named =
                |item: &&SelectItem| written_name(item).is_some_and(|it| it.value == name.value);
            items.find(is_named).map_or(Some(key), value)
        }
        Expr::Nested(_) => None,
        _ => Some(key),
    }
}
