//! Suggests how to change a subquery so that it returns one row.

use crate::parser::corrections::call;
use crate::parser::text::SqlText;
use datafusion::sql::sqlparser::ast::{self, GroupByExpr, SelectItem, SetExpr, Spanned};

/// Suggests a fix for a scalar subquery. `works` tests whether a candidate expression can run, so
/// that only valid fixes are suggested.
pub(crate) fn scalar_subquery_help(
    subquery: &ast::Expr,
    text: &SqlText<'_>,
    works: &dyn Fn(&ast::Expr) -> bool,
) -> Option<String> {
    let ast::Expr::Subquery(query) = subquery else {
        return None;
    };
    let SetExpr::Select(select) = query.body.as_ref() else {
        return None;
    };
    let [SelectItem::UnnamedExpr(item) | SelectItem::ExprWithAlias { expr: item, .. }] =
        select.projection.as_slice()
    else {
        return None;
    };

    let is_grouped =
        !matches!(&select.group_by, GroupByExpr::Expressions(groups, _) if groups.is_empty());
    let works_with = |item: ast::Expr| {
        let group_by = GroupByExpr::Expressions(Vec::new(), Vec::new());
        let select = ast::Select {
            projection: vec![SelectItem::UnnamedExpr(item)],
            group_by,
            ..select.as_ref().clone()
        };
        let query = ast::Query {
            body: Box::new(SetExpr::Select(Box::new(select))),
            ..query.as_ref().clone()
        };
        works(&ast::Expr::Subquery(Box::new(query)))
    };

    if is_grouped && works_with(item.clone()) {
        return Some("remove the `group by` of the subquery, or use a join".to_owned());
    }

    let written = text
        .known_range(item.span())
        .map_or_else(|| item.to_string(), |range| text.slice(&range).to_owned());
    let also = if is_grouped {
        " without the `group by`"
    } else {
        ""
    };
    works_with(call(ast::Ident::new("max"), [item.clone()])).then(|| {
        format!(
            "select one value, such as `max({written})` instead of `{written}`{also}, or use a \
             join"
        )
    })
}
