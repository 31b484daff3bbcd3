//! Names in a sort expression, which [refer to input columns](https://www.postgresql.org/docs/current/queries-order.html)
//! before output columns. The planner prefers the output column.

use super::Resolver;
use super::scope::{Scope, quoted};
use crate::parser::common_columns::{is_bare_name, table_name};
use crate::parser::template::Rewritten;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, SelectItem, TableWithJoins, visit_expressions,
    visit_expressions_mut,
};
use std::ops::ControlFlow;

impl Resolver<'_, '_> {
    /// Qualifies the input columns in a resolved sort key that an output column would hide.
    pub(super) fn qualify_hidden_inputs(
        &self,
        key: &mut Expr,
        items: &[SelectItem],
        from: &[TableWithJoins],
        columns: &[String],
    ) -> Rewritten<()> {
        let Some(scope) = self.scopes.last() else {
            return Ok(());
        };
        let is_hidden = |name: &Ident| {
            scope.columns().any(|column| *column == name.value)
                && items.iter().any(|item| redefines(item, name, scope))
        };
        let reads_hidden = visit_expressions(&*key, |expr| match expr {
            Expr::Identifier(name) if is_hidden(name) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        });
        if is_bare_name(key) || reads_hidden.is_continue() {
            return Ok(());
        }

        // With `distinct`, a key has to be an output column.
        for item in items {
            if let SelectItem::ExprWithAlias { expr, alias } = item
                && *expr == *key
                && !scope.common.contains(&alias.value)
                && columns.iter().filter(|it| **it == alias.value).count() == 1
            {
                *key = Expr::Identifier(alias.clone());
                return Ok(());
            }
        }

        let has_only_columns = !has_other_names(key);
        let unclear = visit_expressions_mut(key, |expr| {
            let name = match &*expr {
                Expr::Identifier(name) if is_hidden(name) => name.clone(),
                _ => return ControlFlow::Continue(()),
            };
            let relations = scope.relations.iter();
            let owners: Vec<_> = relations
                .filter(|it| it.columns.contains(&name.value))
                .collect();

            match owners.as_slice() {
                [owner] if has_only_columns && !owner.name.is_empty() => {
                    *expr = Expr::CompoundIdentifier(vec![quoted(&owner.name), name]);
                }
                // `merge_common_columns` replaces it.
                _ if has_only_columns
                    && scope.common.contains(&name.value)
                    && joins_two_named_tables(from) => {}
                _ => return ControlFlow::Break(name),
            }
            ControlFlow::Continue(())
        });

        let ControlFlow::Break(name) = unclear else {
            return Ok(());
        };
        let message = format!(
            "`{}` is ambiguous, because an input column and an output column have this name",
            name.value
        );
        let help = "qualify it with its table, or give the output column another alias";
        self.expander.reject(name.span, message, help)
    }
}

/// Whether an item gives the name to something other than an input column of that name.
fn redefines(item: &SelectItem, name: &Ident, scope: &Scope) -> bool {
    let is_input = |expr: &Expr| match expr {
        Expr::Identifier(column) => column.value == name.value,
        Expr::CompoundIdentifier(parts) => matches!(parts.as_slice(), [table, column]
            if column.value == name.value && scope.relations.iter().any(|it| it.name == table.value)),
        _ => false,
    };

    match item {
        SelectItem::ExprWithAlias { expr, alias } => alias.value == name.value && !is_input(expr),
        SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) => {
            let mut replaced = options.opt_replace.iter().flat_map(|it| &it.items);
            replaced.any(|it| it.column_name.value == name.value)
        }
        _ => false,
    }
}

/// Whether an identifier in the key may be a field, a lambda parameter or a column of a subquery.
fn has_other_names(key: &Expr) -> bool {
    let found = visit_expressions(key, |expr| match expr {
        Expr::CompoundFieldAccess { .. }
        | Expr::Lambda(_)
        | Expr::BinaryOp {
            op: BinaryOperator::Arrow,
            ..
        }
        | Expr::Subquery(_)
        | Expr::InSubquery { .. }
        | Expr::Exists { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

fn joins_two_named_tables(from: &[TableWithJoins]) -> bool {
    let [tables] = from else {
        return false;
    };
    table_name(&tables.relation).is_some()
        && matches!(tables.joins.as_slice(), [join] if table_name(&join.relation).is_some())
}
