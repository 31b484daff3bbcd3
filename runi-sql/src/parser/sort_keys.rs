//! Sort keys that DataFusion cannot compute next to the selected columns.
//!
//! - For `select a as id from t order by t.id`, it also selects `t.id`, and then rejects a schema
//!   with both `id` and `t.id`.
//! - It does not select the columns that a subquery in `order by` reads.
//! - It does not pass a column that is not selected through `unnest`.

use super::corrections::written_name;
use crate::functions::registry::UNNEST;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    ExceptSelectItem, Expr, GroupByExpr, Ident, OrderByKind, Query, Select, SelectFlavor,
    SelectItem, SetExpr, TableFactor, TableWithJoins, VisitMut, VisitorMut,
    WildcardAdditionalOptions, visit_expressions,
};
use std::ops::ControlFlow;

/// Rewrites each such query to `select * except (key) from (select …, t.id as key …) order by key`.
/// `None` if there is none.
pub(crate) fn with_selected_sort_keys(query: &Query) -> Option<Query> {
    select_keys_where(query, needs_column)
}

/// Like [`with_selected_sort_keys`], for the queries with `unnest`. DataFusion plans them without an
/// error, but cannot run the plan.
pub(crate) fn with_unnested_sort_keys(query: &Query) -> Option<Query> {
    select_keys_where(query, |key, select| {
        !is_output(key, select) && has_unnest(select)
    })
}

/// Whether a sort key of a `select` makes the rewrite necessary.
type KeyFilter = fn(&Expr, &Select) -> bool;

fn select_keys_where(query: &Query, filter: KeyFilter) -> Option<Query> {
    let mut query = query.clone();
    let mut selector = SortKeySelector {
        filter,
        changed: false,
    };
    let _ = VisitMut::visit(&mut query, &mut selector);
    selector.changed.then_some(query)
}

struct SortKeySelector {
    filter: KeyFilter,
    changed: bool,
}

impl VisitorMut for SortKeySelector {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let Some(rewritten) = select_sort_keys(query, self.filter) {
            *query = rewritten;
            self.changed = true;
        }
        ControlFlow::Continue(())
    }
}

fn select_sort_keys(query: &Query, filter: KeyFilter) -> Option<Query> {
    let SetExpr::Select(select) = query.body.as_ref() else {
        return None;
    };
    // More columns would change these rows.
    if select.distinct.is_some() || matches!(select.group_by, GroupByExpr::All(_)) {
        return None;
    }

    let mut order_by = query.order_by.clone()?;
    let OrderByKind::Expressions(order) = &mut order_by.kind else {
        return None;
    };
    if !order.iter().any(|by| filter(&by.expr, select)) {
        return None;
    }

    let mut inner = select.clone();
    let mut keys = Vec::new();
    for by in order.iter_mut().filter(|by| !is_output(&by.expr, select)) {
        // Among the selected columns, such a name would mean a column of a table.
        let reads_alias =
            |part: &Expr| matches!(part, Expr::Identifier(name) if is_alias(name, select));
        if has_part(&by.expr, reads_alias) {
            return None;
        }

        let alias = Ident::with_quote('"', format!("sort key {}", keys.len() + 1));
        let expr = std::mem::replace(&mut by.expr, Expr::Identifier(alias.clone()));
        keys.push(alias.clone());
        inner
            .projection
            .push(SelectItem::ExprWithAlias { expr, alias });
    }

    let (first, others) = keys.split_first()?;
    let hidden = ExceptSelectItem {
        first_element: first.clone(),
        additional_elements: others.to_vec(),
    };
    Some(Query {
        body: Box::new(SetExpr::Select(Box::new(select_except(hidden, inner)))),
        order_by: Some(order_by),
        ..query.clone()
    })
}

fn needs_column(key: &Expr, select: &Select) -> bool {
    has_part(key, |part| match part {
        Expr::CompoundIdentifier(names) => names.last().is_some_and(|name| is_alias(name, select)),
        Expr::Subquery(_)
        | Expr::Exists { .. }
        | Expr::InSubquery { .. }
        | Expr::AnyOp { .. }
        | Expr::AllOp { .. } => true,
        _ => false,
    })
}

fn has_unnest(select: &Select) -> bool {
    let is_unnest = |part: &Expr| matches!(part, Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case(UNNEST));
    select.projection.iter().any(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
            has_part(expr, is_unnest)
        }
        _ => false,
    })
}

/// Whether a sort key is the number or the name of a selected column.
fn is_output(key: &Expr, select: &Select) -> bool {
    let mut names = select.projection.iter().filter_map(written_name);
    match key {
        Expr::Value(_) => true,
        Expr::Identifier(key) => names.any(|name| name.value == key.value),
        _ => false,
    }
}

fn is_alias(name: &Ident, select: &Select) -> bool {
    select.projection.iter().any(
        |item| matches!(item, SelectItem::ExprWithAlias { alias, .. } if alias.value == name.value),
    )
}

fn has_part(expr: &Expr, is_wanted: impl Fn(&Expr) -> bool) -> bool {
    visit_expressions(expr, |part| {
        if is_wanted(part) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
    .is_break()
}

/// `select * except (hidden) from (rows)`.
fn select_except(hidden: ExceptSelectItem, rows: Box<Select>) -> Select {
    let subquery = Query {
        with: None,
        body: Box::new(SetExpr::Select(rows)),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    };
    let relation = TableFactor::Derived {
        lateral: false,
        subquery: Box::new(subquery),
        alias: None,
        sample: None,
    };

    Select {
        select_token: AttachedToken::empty(),
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection: vec![SelectItem::Wildcard(WildcardAdditionalOptions {
            opt_except: Some(hidden),
            ..WildcardAdditionalOptions::default()
        })],
        exclude: None,
        into: None,
        from: vec![TableWithJoins {
            relation,
            joins: Vec::new(),
        }],
        lateral_views: Vec::new(),
        prewhere: None,
        selection: None,
        connect_by: Vec::new(),
        group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    }
}
