//! Resolves the names in a query, and rewrites the syntax that depends on them.
//!
//! DataFusion's planner compares names exactly, so each reference gets the spelling of its definition.
//! The rewrites produce plain SQL, so lineage, the privacy proof and the emitters need no rules for them.
//! A name that cannot be resolved is left for the planner to report.

mod asof;
mod expressions;
mod fetch;
mod grouping_sets;
mod pivot;
mod row_membership;
mod scope;
mod select_list;
mod set_returning;
mod sort_keys;
mod stars;
mod tables;

pub(crate) use scope::Relation;
pub(super) use tables::constraint_of;

use super::corrections::written_name;
use super::template::{Expander, Rewritten, take};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{
    Cte, Distinct, ExcludeSelectItem, Expr, GroupByExpr, Ident, ObjectName, ObjectNamePart,
    OrderByExpr, OrderByKind, Query, Select, SelectFlavor, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, SetOperator, SetQuantifier, Spanned, Value,
    WildcardAdditionalOptions, With,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use expressions::Aliases;
use grouping_sets::{flatten_tuples, input_columns};
use scope::{Scope, respell};
use std::collections::HashMap;

/// Plans a query that is built from parts of the current one. `None` if it is invalid.
pub(crate) type PlanProbe<'a> = &'a dyn Fn(Query) -> Option<LogicalPlan>;

/// Resolves the names of a query that can read `views`.
pub(super) fn resolve_names(
    query: &mut Query,
    views: &[Relation],
    plan: PlanProbe<'_>,
    expander: &mut Expander<'_>,
) -> Rewritten<()> {
    let mut resolver = Resolver {
        expander,
        views,
        plan,
        ctes: Vec::new(),
        scopes: Vec::new(),
        schemas: HashMap::new(),
        generated_names: 0,
        incomparable_key: None,
    };
    resolver.query(query)?;
    resolver.reject_incomparable_keys(query)
}

/// A `with` query.
struct CommonTable {
    relation: Relation,
    /// Its name for the planner, which rejects one that hides another.
    unique_name: String,
    /// `None` while its own recursive term is resolved.
    definition: Option<Cte>,
    is_recursive: bool,
}

struct Resolver<'r, 't> {
    expander: &'r mut Expander<'t>,
    views: &'r [Relation],
    plan: PlanProbe<'r>,
    /// Innermost last, like `scopes`.
    ctes: Vec<CommonTable>,
    scopes: Vec<Scope>,
    /// The schema with which each table was qualified. Both are in lower case.
    schemas: HashMap<String, String>,
    generated_names: usize,
    /// A key of grouping sets that could not be planned for a comparison with another one.
    incomparable_key: Option<Span>,
}

impl Resolver<'_, '_> {
    /// A name that no query contains.
    fn generate_name(&mut self, purpose: &str) -> String {
        self.generated_names += 1;
        format!("{purpose}\u{1f}{}", self.generated_names)
    }

    /// Returns the names of its columns.
    fn query(&mut self, query: &mut Query) -> Rewritten<Vec<String>> {
        let outer_ctes = self.ctes.len();
        if let Some(with) = &mut query.with {
            self.with(with)?;
        }

        let order = match query.order_by.as_mut().map(|order| &mut order.kind) {
            Some(OrderByKind::Expressions(keys)) => keys.as_mut_slice(),
            _ => &mut [],
        };
        let columns = self.set_expr(&mut query.body, order)?;

        // The planner accepts `order by all` only for plain columns.
        if let Some(order) = &mut query.order_by
            && let OrderByKind::All(options) = order.kind
        {
            let key = |position: usize| OrderByExpr {
                expr: Expr::value(Value::Number(position.to_string(), false)),
                options,
                with_fill: None,
            };
            order.kind = OrderByKind::Expressions((1..=columns.len()).map(key).collect());
        }

        self.rewrite_fetch(query)?;
        self.ctes.truncate(outer_ctes);
        Ok(columns)
    }

    fn with(&mut self, with: &mut With) -> Rewritten<()> {
        let first = self.ctes.len();
        let is_recursive = |cte: &Cte| match &*cte.query.body {
            SetExpr::SetOperation { right, .. } => tables::reads(right, &cte.alias.name),
            _ => false,
        };
        with.recursive &= with.cte_tables.iter().any(is_recursive);

        for cte in &mut with.cte_tables {
            if with.recursive && is_recursive(cte) {
                self.recursive_cte(cte)?;
                continue;
            }

            let columns = self.query(&mut cte.query)?;
            tables::complete_alias(Some(&mut cte.alias), &columns);
            let relation = Relation::unnamed(columns).aliased(Some(&cte.alias));
            let mut outer = self.ctes.iter().take(first);
            if outer.any(|it| it.relation.name == relation.name) {
                cte.alias.name.value = self.generate_name(&relation.name);
            }

            // The planner would drop the `order by` and `limit` of a union.
            if with.recursive {
                let parenthesized = self
                    .expander
                    .query("(select 1)", cte.alias.name.span, &[])?;
                let query = std::mem::replace(&mut cte.query, parenthesized);
                *cte.query.body = SetExpr::Query(query);
            }

            self.ctes.push(CommonTable {
                relation,
                unique_name: cte.alias.name.value.clone(),
                definition: Some(cte.clone()),
                is_recursive: false,
            });
        }
        Ok(())
    }

    fn recursive_cte(&mut self, cte: &mut Cte) -> Rewritten<()> {
        let query = &mut *cte.query;
        let has_clauses = query.with.is_some()
            || query.order_by.is_some()
            || query.limit_clause.is_some()
            || query.fetch.is_some();
        let (
            SetExpr::SetOperation {
                left,
                op: SetOperator::Union,
                set_quantifier: SetQuantifier::All | SetQuantifier::Distinct | SetQuantifier::None,
                right,
            },
            false,
        ) = (&mut *query.body, has_clauses)
        else {
            let message =
                "a recursive query must be a `union`, without `with`, `order by` or `limit`";
            let help = "move these clauses to the query that reads it";
            return self.expander.reject(cte.alias.name.span, message, help);
        };

        let relation = Relation::unnamed(self.set_expr(left, &mut [])?).aliased(Some(&cte.alias));
        self.widen_decimal_literals(left)?;

        // Its work table must not be mistaken for a view of the same name.
        cte.alias.name.value = self.generate_name(&relation.name);
        self.ctes.push(CommonTable {
            relation,
            unique_name: cte.alias.name.value.clone(),
            definition: None,
            is_recursive: true,
        });
        self.set_expr(right, &mut [])?;

        if let Some(own) = self.ctes.last_mut() {
            own.definition = Some(cte.clone());
        }
        Ok(())
    }

    /// The first term decides the types, and that of `0.0` has no room for a running total.
    fn widen_decimal_literals(&mut self, seed: &mut SetExpr) -> Rewritten<()> {
        let SetExpr::Select(select) = seed else {
            return Ok(());
        };

        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. } =
                item
                && let Expr::Value(literal) = &*value
                && matches!(&literal.value, Value::Number(number, _) if number.contains('.'))
            {
                let template = "cast($x as decimal(38, 16))";
                *value = self
                    .expander
                    .expr(template, literal.span, &[("x", value)])?;
            }
        }
        Ok(())
    }

    fn set_expr(
        &mut self,
        body: &mut SetExpr,
        order: &mut [OrderByExpr],
    ) -> Rewritten<Vec<String>> {
        let columns = match body {
            SetExpr::Select(select) => return self.select(select, order),
            SetExpr::Query(query) => self.query(query)?,
            SetExpr::SetOperation {
                left,
                right,
                set_quantifier,
                ..
            } => {
                use SetQuantifier::{AllByName, ByName, DistinctByName};
                let mut columns = self.set_expr(left, &mut [])?;
                let mut others = self.set_expr(right, &mut [])?;
                if matches!(set_quantifier, ByName | AllByName | DistinctByName) {
                    others.retain(|name| !columns.contains(name));
                    let has_twin =
                        |name: &&String| columns.iter().any(|it| it.eq_ignore_ascii_case(name));
                    if let Some(name) = others.iter().find(has_twin) {
                        let message = format!("the parts of this union spell `{name}` differently");
                        let help = "give the column the same alias in all parts";
                        return self.expander.reject(right.span(), message, help);
                    }
                    columns.append(&mut others);
                }
                columns
            }
            SetExpr::Values(values) => {
                self.expressions(values, Aliases::None)?;
                let width = values.rows.first().map_or(0, |row| row.len());
                (1..=width).map(|at| format!("column{at}")).collect()
            }
            _ => Vec::new(),
        };

        for key in order {
            self.expressions(&mut key.expr, Aliases::Names(&columns))?;
        }
        Ok(columns)
    }

    fn select(&mut self, select: &mut Select, order: &mut [OrderByExpr]) -> Rewritten<Vec<String>> {
        self.scopes.push(Scope::default());
        for tables in &mut select.from {
            self.joined_tables(tables)?;
        }

        // `from t` means `select * from t`, also after `union`.
        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.projection = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        }
        select.flavor = SelectFlavor::Standard;

        flatten_tuples(&mut select.group_by);
        self.expand_stars(select)?;
        if let Some(scope) = self.scopes.last() {
            select_list::add_implicit_names(select, order, scope);
        }

        let mut columns = Vec::new();
        let mut aliases = Vec::new();
        let mut grouping_keys = self.grouping_keys(&select.group_by, &select.from)?;
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                self.unnest_sets(expr)?;
            }

            let names = self.select_item(item, &aliases)?;
            if let Some(keys) = &mut grouping_keys {
                self.separate_grouping_key(keys, item, &names)?;
            }
            columns.extend(names);

            if let SelectItem::ExprWithAlias { expr, alias } = item {
                aliases.push((alias.value.clone(), &*expr));
            }
        }

        if let Some(condition) = &mut select.selection {
            self.condition(condition, Aliases::Values(&aliases))?;
        }
        self.expressions(&mut select.named_window, Aliases::Values(&aliases))?;

        // The planner knows the output columns in the remaining clauses.
        let names = Aliases::Names(&columns);
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            let is_empty = |key: &mut Expr| matches!(key, Expr::Tuple(parts) if parts.is_empty());
            if keys.extract_if(.., is_empty).count() > 0 {
                // There is one group, even without an aggregate.
                let having = select
                    .having
                    .take()
                    .unwrap_or(Expr::value(Value::Boolean(true)));
                let (template, span) = ("count(*) >= 0 and $having", having.span());
                select.having = Some(self.expander.expr(template, span, &[("having", &having)])?);
            }
            self.expressions(keys, names)?;
            for key in keys {
                self.expand_grouping_sets(key, &select.projection)?;
                self.enumerate_grouping_sets(key)?;
                self.number_constant_group(key, &select.projection, &columns);
            }
        }
        self.expressions(&mut select.having, names)?;
        self.expressions(&mut select.qualify, names)?;

        let mut keys: Vec<&mut Expr> = order.iter_mut().map(|key| &mut key.expr).collect();
        if let Some(Distinct::On(on)) = &mut select.distinct {
            keys.extend(on);
        }
        for key in keys {
            // A bare name refers to an output column before an input column.
            let is_output = match key {
                Expr::Identifier(name) => respell(name, columns.iter()),
                _ => false,
            };
            match key {
                Expr::Identifier(name) if is_output => {
                    self.reject_ambiguous_key(name, &select.projection, &columns)?
                }
                _ => self.expressions(key, names)?,
            }
            self.qualify_hidden_inputs(key, &select.projection, &select.from, &columns)?;
        }

        // The planner takes these positions for constants, too.
        if let Some(Distinct::On(on)) = &mut select.distinct {
            for key in on {
                self.expand_position(key, &select.projection)?;
            }
        }

        if let Some(scope) = self.scopes.pop() {
            tables::qualify_repeated_using(&mut select.from, &scope);
        }
        Ok(columns)
    }

    /// Rejects a sort key that names several output columns with different values.
    fn reject_ambiguous_key(
        &self,
        name: &Ident,
        items: &[SelectItem],
        columns: &[String],
    ) -> Rewritten<()> {
        let count = columns.iter().filter(|it| **it == name.value).count();
        let is_input_column = |item: &&SelectItem| matches!(item, SelectItem::UnnamedExpr(Expr::Identifier(it)) if it.value == name.value);
        if count == 1 || items.iter().filter(is_input_column).count() == count {
            return Ok(());
        }

        let message = format!(
            "`{}` is ambiguous, because several output columns have this name",
            name.value
        );
        self.expander.reject(
            name.span,
            message,
            "give the columns different aliases, or sort by a position",
        )
    }

    /// Replaces the alias of a constant by its position. The planner would take a number for one.
    fn number_constant_group(&self, key: &mut Expr, items: &[SelectItem], columns: &[String]) {
        let Expr::Identifier(name) = &*key else {
            return;
        };
        let mut inputs = self.scopes.last().into_iter().flat_map(Scope::columns);
        let is_constant = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { expr, alias } => {
                alias.value == name.value && input_columns(expr, self.scopes.last()).is_empty()
            }
            _ => false,
        };

        if items.iter().any(is_constant)
            && !inputs.any(|column| *column == name.value)
            && let Some(index) = columns.iter().position(|column| *column == name.value)
        {
            *key = Expr::Value(Value::Number((index + 1).to_string(), false).with_span(name.span));
        }
    }

    /// Replaces the positions in `rollup`, `cube` and `grouping sets`, which the planner takes for constants.
    fn expand_grouping_sets(&mut self, key: &mut Expr, items: &[SelectItem]) -> Rewritten<()> {
        let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = key else {
            return Ok(());
        };

        let mut keys = sets.iter_mut().flatten();
        keys.try_for_each(|key| self.expand_position(key, items))
    }

    /// Replaces a position in the select list with its expression.
    fn expand_position(&mut self, key: &mut Expr, items: &[SelectItem]) -> Rewritten<()> {
        let Expr::Value(literal) = &*key else {
            return Ok(());
        };
        let Ok(position) = literal.to_string().parse::<usize>() else {
            return Ok(());
        };

        // The positions after a `*` are unknown.
        let mut values = items.iter().map_while(|item| match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
            _ => None,
        });
        let Some(value) = position.checked_sub(1).and_then(|it| values.nth(it)) else {
            let message = format!("the select list has no expression at position {position}");
            return self
                .expander
                .reject(literal.span, message, "use the column's name");
        };
        *key = self.expander.duplicate(value)?;
        Ok(())
    }

    /// Returns the names of the columns that an item selects.
    fn select_item(
        &mut self,
        item: &mut SelectItem,
        earlier: &[(String, &Expr)],
    ) -> Rewritten<Vec<String>> {
        let (qualifier, options) = match item {
            SelectItem::Wildcard(options) => (None, options),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) => (single_ident(name), options),
            _ => {
                let bare_name = match item {
                    SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(name.clone()),
                    _ => None,
                };
                self.expressions(item, Aliases::Values(earlier))?;

                // A name that stands for an expression also names the column.
                if let (Some(alias), SelectItem::UnnamedExpr(expr)) = (bare_name, &mut *item)
                    && !matches!(expr, Expr::Identifier(_))
                {
                    let expr = take(expr);
                    *item = SelectItem::ExprWithAlias { expr, alias };
                }
                let name = written_name(item).map(|name| name.value.clone());
                return Ok(vec![name.unwrap_or_default()]);
            }
        };

        self.expressions(&mut options.opt_replace, Aliases::None)?;
        let scope = self.scopes.last();
        Ok(scope.map_or_else(Vec::new, |scope| wildcard(scope, qualifier, options)))
    }
}

/// The columns of `*` or `qualifier.*`.
fn wildcard(
    scope: &Scope,
    qualifier: Option<&mut Ident>,
    options: &mut WildcardAdditionalOptions,
) -> Vec<String> {
    let relation = qualifier.map(|name| scope.relation(name));
    let mut columns: Vec<String> = match relation {
        Some(relation) => relation.map(|it| it.columns.clone()).unwrap_or_default(),
        None => scope.merged_columns(),
    };

    let replaced = options.opt_replace.iter_mut().flat_map(|it| &mut it.items);
    for item in replaced {
        respell(&mut item.column_name, columns.iter());
    }

    let mut excluded = match options.opt_exclude.take() {
        Some(ExcludeSelectItem::Single(name)) => vec![name],
        Some(ExcludeSelectItem::Multiple(names)) => names,
        None => Vec::new(),
    };
    let excepted = options.opt_except.iter_mut().flat_map(|except| {
        std::iter::once(&mut except.first_element).chain(&mut except.additional_elements)
    });
    for name in excluded.iter_mut().filter_map(single_ident).chain(excepted) {
        respell(name, columns.iter());
        columns.retain(|column| *column != name.value);
    }

    let is_selected = |owner: &str| relation.flatten().is_none_or(|it| it.name == owner);
    let hidden = scope.hidden.iter().filter(|(owner, _)| is_selected(owner));
    excluded.extend(hidden.map(|(_, name)| ObjectName::from(vec![name.clone()])));
    options.opt_exclude = (!excluded.is_empty()).then_some(ExcludeSelectItem::Multiple(excluded));
    columns
}

fn single_ident(name: &mut ObjectName) -> Option<&mut Ident> {
    match name.0.as_mut_slice() {
        [ObjectNamePart::Identifier(ident)] => Some(ident),
        _ => None,
    }
}
