//! Expands DuckDB's [star expressions](https://duckdb.org/docs/stable/sql/expressions/star) that the planner
//! lacks: `columns(…)` and `* rename`.

use super::scope::{Scope, quoted, respell};
use super::{Resolver, single_ident, wildcard};
use crate::parser::row_comparisons::balanced;
use crate::parser::template::{Rewritten, string_of};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Query,
    RenameSelectItem, Select, SelectItem, SelectItemQualifiedWildcardKind, Spanned, VisitMut,
    VisitorMut, WildcardAdditionalOptions,
};
use regex::Regex;
use std::ops::ControlFlow;

impl Resolver<'_, '_> {
    /// The tables of the `select` must be in the innermost scope.
    pub(super) fn expand_stars(&mut self, select: &mut Select) -> Rewritten<()> {
        for mut item in std::mem::take(&mut select.projection) {
            let expanded = match &mut item {
                SelectItem::UnnamedExpr(expr) => self.for_each_column(expr)?.map(named),
                SelectItem::ExprWithAlias { expr, alias } => {
                    let copies = self.for_each_column(expr)?;
                    let rename =
                        |(name, expr): (String, Expr)| (alias.value.replace("\\0", &name), expr);
                    copies.map(|copies| named(copies.into_iter().map(rename).collect()))
                }
                SelectItem::Wildcard(options) => self.rename(None, options)?,
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(table),
                    options,
                ) => self.rename(single_ident(table), options)?,
                _ => None,
            };
            select
                .projection
                .extend(expanded.unwrap_or_else(|| vec![item]));
        }

        if let Some(condition) = &mut select.selection
            && let Some(copies) = self.for_each_column(condition)?
        {
            let conditions = copies.into_iter().map(|(_, it)| Expr::Nested(Box::new(it)));
            select.selection = balanced(conditions.collect(), &BinaryOperator::And);
        }
        Ok(())
    }

    /// A copy of the expression for each column that its `columns(…)` selects. `None` if it has no such call.
    fn for_each_column(&mut self, expr: &mut Expr) -> Rewritten<Option<Vec<(String, Expr)>>> {
        let mut calls = Vec::new();
        visit_column_calls(expr, |call| calls.push(call.clone()));
        let (Some(Expr::Function(call)), Some(scope)) = (calls.first(), self.scopes.last()) else {
            return Ok(None);
        };

        let is_only_call = calls.iter().all(|other| Some(other) == calls.first());
        let Some(names) = selected_columns(call, scope).filter(|it| is_only_call && !it.is_empty())
        else {
            let message = "`columns(…)` must select a column, and the same ones in one expression";
            let help = "pass `*`, `* exclude (…)`, a regular expression or a list of names";
            return self.expander.reject(call.name.span(), message, help);
        };

        let mut copies = Vec::new();
        for name in names {
            let mut copy = self.expander.duplicate(expr)?;
            visit_column_calls(&mut copy, |call| *call = Expr::Identifier(quoted(&name)));
            copies.push((name, copy));
        }
        Ok(Some(copies))
    }

    /// The items of a `*` with `rename`.
    fn rename(
        &self,
        mut table: Option<&mut Ident>,
        options: &mut WildcardAdditionalOptions,
    ) -> Rewritten<Option<Vec<SelectItem>>> {
        let (Some(renames), Some(scope)) = (options.opt_rename.take(), self.scopes.last()) else {
            return Ok(None);
        };
        let mut renames = match renames {
            RenameSelectItem::Single(rename) => vec![rename],
            RenameSelectItem::Multiple(renames) => renames,
        };

        let columns = wildcard(scope, table.as_deref_mut(), options);
        for rename in &mut renames {
            if !respell(&mut rename.ident, columns.iter()) {
                let message = format!("`*` has no column `{}` to rename", rename.ident.value);
                return self
                    .expander
                    .reject(rename.ident.span, message, "check its spelling");
            }
        }

        let item = |name: &String| {
            let mut replaced = options.opt_replace.iter().flat_map(|it| &it.items);
            let value = match (replaced.find(|it| it.column_name.value == *name), &table) {
                (Some(replacement), _) => replacement.expr.clone(),
                (None, Some(table)) => {
                    Expr::CompoundIdentifier(vec![(**table).clone(), quoted(name)])
                }
                (None, None) => Expr::Identifier(quoted(name)),
            };
            let renamed = renames.iter().find(|it| it.ident.value == *name);
            (renamed.map_or(name, |it| &it.alias.value).clone(), value)
        };
        Ok(Some(named(columns.iter().map(item).collect())))
    }
}

fn named(columns: Vec<(String, Expr)>) -> Vec<SelectItem> {
    let item = |(name, expr): (String, Expr)| SelectItem::ExprWithAlias {
        expr,
        alias: quoted(&name),
    };
    columns.into_iter().map(item).collect()
}

/// `None` if the argument is not supported, or names an unknown column.
fn selected_columns(call: &Function, scope: &Scope) -> Option<Vec<String>> {
    let FunctionArguments::List(list) = &call.args else {
        return None;
    };
    let [FunctionArg::Unnamed(argument)] = list.args.as_slice() else {
        return None;
    };

    let mut columns = scope.merged_columns();
    match argument {
        FunctionArgExpr::Wildcard => {}
        FunctionArgExpr::WildcardWithOptions(options)
            if options.opt_replace.is_none() && options.opt_rename.is_none() =>
        {
            columns = wildcard(scope, None, &mut options.clone());
        }
        FunctionArgExpr::Expr(Expr::Array(names)) => {
            let mut wanted = Vec::new();
            for name in &names.elem {
                let mut name = Ident::new(string_of(name)?);
                respell(&mut name, columns.iter()).then(|| wanted.push(name.value))?;
            }
            columns.retain(|column| wanted.contains(column));
        }
        FunctionArgExpr::Expr(pattern) => {
            let pattern = Regex::new(string_of(pattern)?).ok()?;
            columns.retain(|column| pattern.is_match(column));
        }
        _ => return None,
    }
    Some(columns)
}

/// Visits the calls of `columns` outside of subqueries, which have their own tables.
fn visit_column_calls(expr: &mut Expr, visit: impl FnMut(&mut Expr)) {
    struct CallVisitor<F> {
        visit: F,
        subqueries: usize,
    }

    impl<F: FnMut(&mut Expr)> VisitorMut for CallVisitor<F> {
        type Break = ();

        fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
            self.subqueries += 1;
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
            self.subqueries -= 1;
            ControlFlow::Continue(())
        }

        fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            if let (0, Expr::Function(call)) = (self.subqueries, &*expr)
                && call.name.to_string().eq_ignore_ascii_case("columns")
            {
                (self.visit)(expr);
            }
            ControlFlow::Continue(())
        }
    }

    let subqueries = 0;
    let _ = expr.visit(&mut CallVisitor { visit, subqueries });
}
