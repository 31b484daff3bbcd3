//! Expands DuckDB's [star expressions](https://duckdb.org/docs/stable/sql/expressions/star) that the planner
//! lacks: `columns(…)`, `* rename`, and `* exclude` or `* replace` over a join with `using`. With
//! grouping sets, it also expands a plain `*`, because each of its columns can be a key.

use super::grouping_sets::has_grouping_sets;
use super::scope::{Scope, quoted, respell};
use super::{Resolver, single_ident, wildcard};
use crate::parser::row_comparisons::balanced;
use crate::parser::template::{Rewritten, string_of};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, ExcludeSelectItem, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, Query, RenameSelectItem, Select, SelectItem,
    SelectItemQualifiedWildcardKind, Spanned, VisitMut, VisitorMut, WildcardAdditionalOptions,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use regex::Regex;
use std::ops::ControlFlow;

impl Resolver<'_, '_> {
    /// The tables of the `select` must be in the innermost scope.
    pub(super) fn expand_stars(&mut self, select: &mut Select) -> Rewritten<()> {
        let expands_all = has_grouping_sets(&select.group_by);

        for mut item in std::mem::take(&mut select.projection) {
            let expanded = match &mut item {
                SelectItem::UnnamedExpr(expr) => self.for_each_column(expr)?.map(named),
                SelectItem::ExprWithAlias { expr, alias } => {
                    let copies = self.for_each_column(expr)?;
                    let rename =
                        |(name, expr): (String, Expr)| (alias.value.replace("\\0", &name), expr);
                    copies.map(|copies| named(copies.into_iter().map(rename).collect()))
                }
                SelectItem::Wildcard(options) => self.star_items(None, options, expands_all)?,
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(table),
                    options,
                ) => {
                    let table = single_ident(table);
                    let expands_all = expands_all && table.is_some();
                    self.star_items(table, options, expands_all)?
                }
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

        self.reject_unmerged_column(scope, &names, call.name.span())?;

        let mut copies = Vec::new();
        for name in names {
            let mut copy = self.expander.duplicate(expr)?;
            visit_column_calls(&mut copy, |call| *call = Expr::Identifier(quoted(&name)));
            copies.push((name, copy));
        }
        Ok(Some(copies))
    }

    /// Rejects a star that selects both a column of `using` and another column of that name,
    /// because the name would refer to the common column both times.
    fn reject_unmerged_column(
        &self,
        scope: &Scope,
        columns: &[String],
        span: Span,
    ) -> Rewritten<()> {
        let is_repeated = |name: &&String| columns.iter().filter(|it| *it == *name).count() > 1;
        let Some(name) = scope.common.iter().find(is_repeated) else {
            return Ok(());
        };

        let message =
            format!("`{name}` is ambiguous, because a table outside of `using` also has it");
        let help = "list the columns, and qualify them with their tables";
        self.expander.reject(span, message, help)
    }

    /// The items of a `*` that the planner cannot expand or, with `expands_all`, of any whose columns
    /// are known. `None` for any other.
    fn star_items(
        &self,
        mut table: Option<&mut Ident>,
        options: &mut WildcardAdditionalOptions,
        expands_all: bool,
    ) -> Rewritten<Option<Vec<SelectItem>>> {
        let Some(scope) = self.scopes.last() else {
            return Ok(None);
        };
        let is_plain = options.opt_rename.is_none() && options.opt_replace.is_none();
        let mut renames = match options.opt_rename.take() {
            Some(RenameSelectItem::Single(rename)) => vec![rename],
            Some(RenameSelectItem::Multiple(renames)) => renames,
            None if table.is_none() && modifies_using_join(scope, options) => Vec::new(),
            None if expands_all && has_known_columns(scope, table.as_deref(), options) => {
                Vec::new()
            }
            None => return Ok(None),
        };

        let columns = wildcard(scope, table.as_deref_mut(), options);
        self.reject_unmerged_column(scope, &columns, options.wildcard_token.0.span)?;

        for rename in &mut renames {
            if !respell(&mut rename.ident, columns.iter()) {
                let message = format!("`*` has no column `{}` to rename", rename.ident.value);
                return self
                    .expander
                    .reject(rename.ident.span, message, "check its spelling");
            }
        }

        let item = |(at, name): (usize, &String)| {
            let mut replaced = options.opt_replace.iter().flat_map(|it| &it.items);
            let value = match (replaced.find(|it| it.column_name.value == *name), &table) {
                (Some(replacement), _) => replacement.expr.clone(),
                (None, Some(table)) => {
                    Expr::CompoundIdentifier(vec![(**table).clone(), quoted(name)])
                }
                (None, None) => {
                    let repetition = columns.iter().take(at).filter(|it| *it == name).count();
                    column_reference(scope, name, repetition)
                }
            };
            let renamed = renames.iter().find(|it| it.ident.value == *name);
            (renamed.map_or(name, |it| &it.alias.value).clone(), value)
        };
        let items = columns.iter().enumerate().map(item);

        // Without an alias, a column keeps its table, which a sort key such as `grouping(id)` needs.
        if is_plain && expands_all {
            let unnamed = items.map(|(_, value)| SelectItem::UnnamedExpr(value));
            return Ok(Some(unnamed.collect()));
        }
        Ok(Some(named(items.collect())))
    }
}

/// Whether a `*` excludes or replaces columns of a join with `using`. The planner would then return
/// a common column once for each table.
fn modifies_using_join(scope: &Scope, options: &WildcardAdditionalOptions) -> bool {
    !scope.common.is_empty()
        && !modified_columns(options).is_empty()
        && has_known_columns(scope, None, options)
}

/// Whether all columns that a `*` selects or modifies have a known name. An unknown name is left for
/// the planner to report.
fn has_known_columns(
    scope: &Scope,
    table: Option<&Ident>,
    options: &WildcardAdditionalOptions,
) -> bool {
    let columns: Vec<&String> = match table {
        Some(table) => {
            let relation = scope.relation(&mut table.clone());
            relation.into_iter().flat_map(|it| &it.columns).collect()
        }
        None => scope.columns().collect(),
    };
    let is_column = |name: Option<Ident>| {
        name.is_some_and(|mut name| respell(&mut name, columns.iter().copied()))
    };

    options.opt_ilike.is_none()
        && !columns.is_empty()
        && !columns.iter().any(|name| name.is_empty())
        && modified_columns(options).into_iter().all(is_column)
}

/// The columns that a `*` excludes or replaces. `None` stands for a qualified name.
fn modified_columns(options: &WildcardAdditionalOptions) -> Vec<Option<Ident>> {
    let mut excluded = match options.opt_exclude.clone() {
        Some(ExcludeSelectItem::Single(name)) => vec![name],
        Some(ExcludeSelectItem::Multiple(names)) => names,
        None => Vec::new(),
    };
    let excepted = options.opt_except.iter().flat_map(|except| {
        std::iter::once(&except.first_element).chain(&except.additional_elements)
    });
    let replaced = options.opt_replace.iter().flat_map(|it| &it.items);

    let mut names: Vec<Option<Ident>> = excluded
        .iter_mut()
        .map(|name| single_ident(name).cloned())
        .collect();
    names.extend(excepted.cloned().map(Some));
    names.extend(replaced.map(|it| Some(it.column_name.clone())));
    names
}

/// Refers to a column of `*`, which has `repetition` earlier columns of the same name.
fn column_reference(scope: &Scope, name: &str, repetition: usize) -> Expr {
    let has_name = |columns: &[String]| columns.iter().any(|column| column == name);
    let mut owners = scope.relations.iter().filter(|it| has_name(&it.columns));
    let is_ambiguous = owners.clone().count() > 1 && !has_name(&scope.common);

    match owners.nth(repetition) {
        Some(owner) if is_ambiguous && !owner.name.is_empty() => {
            Expr::CompoundIdentifier(vec![quoted(&owner.name), quoted(name)])
        }
        _ => Expr::Identifier(quoted(name)),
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
