//! Traverses a query and tracks the tables and columns in scope.

use super::expressions::{RewriteScope, bare, raw};
use super::layout::is_plain;
use super::{Relations, TranslationNote, infer_columns, name_parts, too_large};
use crate::dbt::DbtDialect;
use runi_model::schema::Schema;
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinConstraint, JoinOperator, ObjectName, OrderByKind, Query, Select,
    SelectFlavor, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, Visit, Visitor, WildcardAdditionalOptions,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

pub(super) struct QueryTranslator<'t> {
    pub(super) dialect: DbtDialect,
    relations: &'t Relations,
    /// The names of all `with` queries, which would hide a source of the same name.
    taken: BTreeSet<String>,
    /// The table names that qualify columns.
    qualifiers: BTreeSet<String>,
    /// The `with` queries that are visible, the innermost last. Their columns are unknown if they
    /// have errors.
    visible: Vec<(String, Option<Schema>)>,
    pub(super) inputs: BTreeMap<usize, String>,
    pub(super) remarks: Vec<TranslationNote>,
    /// The number of expression types looked up in the engine so far.
    pub(super) type_lookups: usize,
}

/// The maximum expression depth. The parser does not limit chains such as `a + b + c`.
const MAX_DEPTH: usize = 500;

/// Finds the names that a source must not conflict with, and stops at an expression that is too deep.
#[derive(Default)]
struct NameCollector {
    ctes: BTreeSet<String>,
    qualifiers: BTreeSet<String>,
    depth: usize,
}

impl Visitor for NameCollector {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::CompoundIdentifier(parts) = expr {
            let qualifiers = parts.iter().rev().skip(1);
            self.qualifiers
                .extend(qualifiers.map(|part| part.value.clone()));
        }

        self.depth += 1;
        if self.depth > MAX_DEPTH {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        for item in &select.projection {
            if let SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                _,
            ) = item
            {
                self.qualifiers.extend(name_parts(name));
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.ctes.extend(
            query
                .with
                .iter()
                .flat_map(|with| &with.cte_tables)
                .map(|cte| cte.alias.name.value.clone()),
        );
        ControlFlow::Continue(())
    }
}

impl<'t> QueryTranslator<'t> {
    pub(super) fn new(
        dialect: DbtDialect,
        relations: &'t Relations,
        query: &Query,
    ) -> Result<Self, TranslationNote> {
        let mut names = NameCollector::default();
        if query.visit(&mut names).is_break() {
            return Err(too_large());
        }
        Ok(Self {
            dialect,
            relations,
            taken: names.ctes,
            qualifiers: names.qualifiers,
            visible: Vec::new(),
            inputs: BTreeMap::new(),
            remarks: Vec::new(),
            type_lookups: 0,
        })
    }

    pub(super) fn views(&self) -> Vec<(String, Schema)> {
        let inputs = self.relations.values().filter_map(|relation| {
            Some((self.inputs.get(&relation.index)?, Some(&relation.schema)))
        });
        let all: BTreeMap<_, _> = inputs
            .chain(
                self.visible
                    .iter()
                    .map(|(name, schema)| (name, schema.as_ref())),
            )
            .collect();
        all.into_iter()
            .filter_map(|(name, schema)| Some((name.clone(), schema?.clone())))
            .collect()
    }

    pub(super) fn query(&mut self, query: &mut Query) -> Result<(), TranslationNote> {
        let outer = self.visible.len();
        let is_recursive = query.with.as_ref().is_some_and(|with| with.recursive);

        for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            cte.materialized = None;
            let schema = match is_recursive {
                true => self.recursive_query(&mut cte.query, &cte.alias)?,
                false => self.table_query(&mut cte.query)?,
            };
            self.visible.push((
                cte.alias.name.value.clone(),
                renamed(schema, Some(&cte.alias)),
            ));
        }

        let scope = self.body(&mut query.body)?;
        if let Some(order) = &mut query.order_by {
            self.rewrite(order, &scope)?;
            match &mut order.kind {
                OrderByKind::Expressions(keys) => self.set_null_order(keys),
                OrderByKind::All(options) => self.set_null_order_of(options),
            }
        }
        self.rewrite(&mut query.limit_clause, &RewriteScope::default())?;

        self.visible.truncate(outer);
        Ok(())
    }

    fn table_query(&mut self, query: &mut Query) -> Result<Option<Schema>, TranslationNote> {
        self.query(query)?;
        Ok(infer_columns(&query.to_string(), &self.views()))
    }

    /// Translates a `with` query that may read itself, with the columns of its first branch.
    fn recursive_query(
        &mut self,
        query: &mut Query,
        alias: &TableAlias,
    ) -> Result<Option<Schema>, TranslationNote> {
        let SetExpr::SetOperation { left, .. } = &*query.body else {
            return self.table_query(query);
        };

        let mut anchor = Query {
            body: left.clone(),
            order_by: None,
            ..query.clone()
        };
        let schema = renamed(self.table_query(&mut anchor)?, Some(alias));

        self.visible.push((alias.name.value.clone(), schema));
        let schema = self.table_query(query);
        self.visible.pop();
        schema
    }

    fn body(&mut self, body: &mut SetExpr) -> Result<RewriteScope, TranslationNote> {
        match body {
            SetExpr::Select(select) => return self.select(select),
            SetExpr::Query(query) => self.query(query)?,
            SetExpr::SetOperation { left, right, .. } => {
                self.body(left)?;
                self.body(right)?;
            }
            SetExpr::Values(values) => self.rewrite(values, &RewriteScope::default())?,
            _ => return Err(TranslationNote::new("", "it is not a `select`")),
        }
        Ok(RewriteScope::default())
    }

    fn select(&mut self, select: &mut Select) -> Result<RewriteScope, TranslationNote> {
        let mut scope = RewriteScope::default();
        for tables in &mut select.from {
            self.tables(tables, &mut scope)?;
        }

        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.projection = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        }
        select.flavor = SelectFlavor::Standard;
        if self.dialect == DbtDialect::DuckDb {
            number_repeated_columns(&mut select.projection, &scope);
        }

        for item in &mut select.projection {
            if let SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                _,
            ) = item
                && self.relations.contains_key(&name_parts(name))
            {
                name.0.drain(..name.0.len() - 1);
            }

            let before = match item {
                SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(name.clone()),
                _ => None,
            };
            self.rewrite(item, &scope)?;
            if let SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. } =
                item
                && self.dialect == DbtDialect::DuckDb
                && matches!(value, Expr::Function(it) if it.name.to_string() == "generate_series")
            {
                // It is a list in DuckDB, and in Runi only as an argument.
                *value = raw(format!("coalesce({value})"));
            }
            match (&mut *item, before) {
                (SelectItem::ExprWithAlias { expr, alias }, _) => {
                    scope.aliases.push((alias.value.clone(), expr.clone()));
                    if matches!(expr, Expr::Value(_)) {
                        *expr = raw(bare(expr));
                    }
                }
                (SelectItem::UnnamedExpr(expr), Some(alias))
                    if !matches!(expr, Expr::Identifier(_)) =>
                {
                    *item = SelectItem::ExprWithAlias {
                        expr: expr.clone(),
                        alias,
                    };
                }
                _ => {}
            }
        }

        self.rewrite(&mut select.selection, &scope)?;
        // Runi resolves aliases in the remaining clauses itself.
        let aliases = std::mem::take(&mut scope.aliases);
        self.rewrite(&mut select.distinct, &scope)?;
        self.rewrite(&mut select.group_by, &scope)?;
        self.rewrite(&mut select.having, &scope)?;
        self.rewrite(&mut select.qualify, &scope)?;
        self.rewrite(&mut select.named_window, &scope)?;
        for window in &mut select.named_window {
            if let sqlparser::ast::NamedWindowExpr::WindowSpec(window) = &mut window.1 {
                self.set_null_order(&mut window.order_by);
            }
        }

        // If a column and an alias have the same name, only BigQuery groups by the alias.
        if let (DbtDialect::BigQuery, GroupByExpr::Expressions(keys, _)) =
            (self.dialect, &mut select.group_by)
        {
            for key in keys {
                if let Some((_, expr)) = aliases.iter().find(
                    |(alias, _)| matches!(key, Expr::Identifier(name) if name.value == *alias),
                ) {
                    *key = expr.clone();
                }
            }
        }

        Ok(scope)
    }

    fn tables(
        &mut self,
        tables: &mut TableWithJoins,
        scope: &mut RewriteScope,
    ) -> Result<(), TranslationNote> {
        self.table(&mut tables.relation, scope)?;
        for join in &mut tables.joins {
            self.table(&mut join.relation, scope)?;
            self.rewrite(&mut join.join_operator, scope)?;
            use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
            if let Join(on) | Inner(on) | Left(on) | LeftOuter(on) | Right(on) | RightOuter(on)
            | FullOuter(on) = &join.join_operator
                && let (JoinConstraint::Using(shared), Some((_, schema))) =
                    (on, scope.tables.last_mut())
            {
                // Otherwise, these names would be ambiguous in type lookups.
                schema
                    .columns
                    .retain(|column| !shared.iter().any(|name| name.to_string() == column.name));
            }
        }
        Ok(())
    }

    fn table(
        &mut self,
        table: &mut TableFactor,
        scope: &mut RewriteScope,
    ) -> Result<(), TranslationNote> {
        let (name, schema) = match table {
            TableFactor::Table {
                name,
                alias,
                args: None,
                sample: None,
                version: None,
                ..
            } => {
                let (own, schema) = self.named_table(name, alias)?;
                (
                    alias.as_ref().map_or(own, |alias| alias.name.value.clone()),
                    renamed(schema, alias.as_ref()),
                )
            }
            TableFactor::Derived {
                subquery,
                alias,
                sample: None,
                ..
            } => {
                let name = alias.as_ref().map_or_else(
                    || format!("table {}", scope.tables.len()),
                    |alias| alias.name.value.clone(),
                );
                (name, renamed(self.table_query(subquery)?, alias.as_ref()))
            }
            TableFactor::NestedJoin {
                table_with_joins,
                alias: None,
            } => return self.tables(table_with_joins, scope),
            TableFactor::Pivot { table: input, .. } | TableFactor::Unpivot { table: input, .. } => {
                let mut input_scope = RewriteScope::default();
                self.table(input, &mut input_scope)?;
                if let TableFactor::Pivot {
                    aggregate_functions,
                    ..
                } = table
                {
                    self.rewrite(aggregate_functions, &input_scope)?;
                }
                self.generated_table(table, scope)
            }
            _ => {
                if self.dialect == DbtDialect::DuckDb {
                    name_series_column(table);
                }
                self.rewrite(table, scope)?;
                self.generated_table(table, scope)
            }
        };

        match schema {
            Some(schema) => scope.tables.push((name, schema)),
            None => scope.is_incomplete = true,
        }
        Ok(())
    }

    /// The name and the columns of a translated table function, `pivot` or `unpivot`.
    fn generated_table(
        &self,
        table: &TableFactor,
        scope: &RewriteScope,
    ) -> (String, Option<Schema>) {
        let alias = match table {
            TableFactor::Table { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::UNNEST { alias, .. }
            | TableFactor::Pivot { alias, .. }
            | TableFactor::Unpivot { alias, .. } => alias.as_ref(),
            _ => None,
        };
        let name = alias.map_or_else(
            || format!("table {}", scope.tables.len()),
            |alias| alias.name.value.clone(),
        );

        (
            name,
            infer_columns(&format!("select * from {table}"), &self.views()),
        )
    }

    /// Replaces the name of a table in the warehouse with that of a source of the scenario.
    fn named_table(
        &mut self,
        name: &mut ObjectName,
        alias: &mut Option<TableAlias>,
    ) -> Result<(String, Option<Schema>), TranslationNote> {
        let parts = name_parts(name);
        if let [own] = parts.as_slice()
            && let Some(found) = self.visible.iter().rfind(|(name, _)| name == own)
        {
            return Ok(found.clone());
        }

        let table = parts.last().cloned().unwrap_or_default();
        let relation = self.relations.get(&parts).ok_or_else(|| {
            let name = parts.join(".");
            let reason =
                format!("the table `{name}` is not in the project; declare it as a source");
            TranslationNote::new(&table, reason)
        })?;

        let is_other_id = |view: &String| {
            *view != relation.id && self.relations.values().any(|other| other.id == *view)
        };
        let mut view = relation.id.clone();
        while !is_plain(&view) || self.taken.contains(&view) || is_other_id(&view) {
            view.insert_str(0, "ref_");
        }

        if view != table && alias.is_none() && self.qualifiers.contains(&table) {
            *alias = Some(TableAlias {
                explicit: true,
                name: match is_plain(&table) {
                    true => Ident::new(table),
                    false => Ident::with_quote('"', table),
                },
                columns: Vec::new(),
                at: None,
            });
        }

        *name = ObjectName::from(vec![Ident::new(&view)]);
        self.inputs.insert(relation.index, view.clone());
        Ok((view, Some(relation.schema.clone())))
    }

    /// Removes the database and the schema from the name of a column, as in `shop.main.orders.id`.
    pub(super) fn unqualify(&self, column: &mut Vec<Ident>) {
        let Some((_, table)) = column.split_last() else {
            return;
        };

        let table: Vec<String> = table.iter().map(|part| part.value.clone()).collect();
        if self.relations.contains_key(&table) {
            column.drain(..table.len() - 1);
        }
    }
}

/// In DuckDB, the column of `range(3) as t` is called `range`, and not `t`.
fn name_series_column(table: &mut TableFactor) {
    if let TableFactor::Table {
        name,
        alias: Some(alias),
        args: Some(_),
        ..
    } = table
        && alias.columns.is_empty()
        && let function @ ("generate_series" | "range") = name.to_string().as_str()
    {
        alias.columns.push(TableAliasColumnDef::from_name(function));
    }
}

/// In `select *, a + 1 as a`, DuckDB calls the second column `a_1`.
fn number_repeated_columns(items: &mut [SelectItem], scope: &RewriteScope) {
    let mut names = BTreeSet::new();
    for item in items {
        let name = match item {
            SelectItem::Wildcard(options) if options.opt_exclude.is_none() => {
                let columns = scope.tables.iter().flat_map(|(_, schema)| schema.names());
                names.extend(columns.map(str::to_owned));
                continue;
            }
            SelectItem::ExprWithAlias { alias: name, .. }
            | SelectItem::UnnamedExpr(Expr::Identifier(name)) => name.clone(),
            _ => continue,
        };

        let mut alias = name.clone();
        for number in 1.. {
            if names.insert(alias.value.clone()) {
                break;
            }
            alias.value = format!("{}_{number}", name.value);
        }
        if let SelectItem::ExprWithAlias { expr, .. } | SelectItem::UnnamedExpr(expr) = item
            && alias != name
        {
            let expr = expr.clone();
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

/// Applies the names in `as t(a, b)`.
fn renamed(mut schema: Option<Schema>, alias: Option<&TableAlias>) -> Option<Schema> {
    let columns = schema.iter_mut().flat_map(|schema| &mut schema.columns);
    for (column, name) in columns.zip(alias.iter().flat_map(|alias| &alias.columns)) {
        column.name.clone_from(&name.name.value);
    }
    schema
}
