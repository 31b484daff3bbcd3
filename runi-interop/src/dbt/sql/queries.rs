//! Traverses a query and tracks the tables and columns in scope.

use super::expressions::{RewriteScope, bare, raw};
use super::layout::is_plain;
use super::{TranslationNote, columns, too_large};
use crate::dbt::DbtDialect;
use crate::dbt::jinja::RELATIONS;
use runi_model::schema::Schema;
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinConstraint, JoinOperator, ObjectName, OrderByKind, Query, Select,
    SelectItem, SetExpr, TableAlias, TableFactor, TableWithJoins, Visit, Visitor,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

pub(super) struct QueryTranslator<'t> {
    pub(super) dialect: DbtDialect,
    relations: &'t BTreeMap<String, Schema>,
    /// The names of all `with` queries, which would hide a source of the same name.
    taken: BTreeSet<String>,
    /// The `with` queries that are visible, the innermost last. Their columns are unknown if they
    /// have errors.
    visible: Vec<(String, Option<Schema>)>,
    pub(super) inputs: BTreeMap<String, String>,
    pub(super) remarks: Vec<TranslationNote>,
    /// The number of expression types looked up in the engine so far.
    pub(super) type_lookups: usize,
}

/// The maximum expression depth. The parser does not limit chains such as `a + b + c`.
const MAX_DEPTH: usize = 500;

/// Finds the names of all `with` queries, and stops at an expression that is too deep.
struct CteNameCollector(BTreeSet<String>, usize);

impl Visitor for CteNameCollector {
    type Break = ();

    fn pre_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.1 += 1;
        if self.1 > MAX_DEPTH {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.1 -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.0.extend(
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
        relations: &'t BTreeMap<String, Schema>,
        query: &Query,
    ) -> Result<Self, TranslationNote> {
        let mut names = CteNameCollector(BTreeSet::new(), 0);
        if query.visit(&mut names).is_break() {
            return Err(too_large());
        }
        Ok(Self {
            dialect,
            relations,
            taken: names.0,
            visible: Vec::new(),
            inputs: BTreeMap::new(),
            remarks: Vec::new(),
            type_lookups: 0,
        })
    }

    pub(super) fn views(&self) -> Vec<(String, Schema)> {
        let inputs = self
            .inputs
            .iter()
            .map(|(id, view)| (view, self.relations.get(id)));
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
        if query.with.as_ref().is_some_and(|with| with.recursive) {
            return Err(TranslationNote::new(
                "recursive",
                "Runi's SQL does not have `with recursive`",
            ));
        }

        for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            cte.materialized = None;
            let schema = self.table_query(&mut cte.query)?;
            self.visible.push((
                cte.alias.name.value.clone(),
                renamed(schema, Some(&cte.alias)),
            ));
        }

        let scope = self.body(&mut query.body)?;
        if let Some(order) = &mut query.order_by {
            self.rewrite(order, &scope)?;
            if let OrderByKind::Expressions(keys) = &mut order.kind {
                self.set_null_order(keys);
            }
        }
        self.rewrite(&mut query.limit_clause, &RewriteScope::default())?;

        self.visible.truncate(outer);
        Ok(())
    }

    fn table_query(&mut self, query: &mut Query) -> Result<Option<Schema>, TranslationNote> {
        self.query(query)?;
        Ok(columns(&query.to_string(), &self.views()).ok())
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

        for item in &mut select.projection {
            let before = match item {
                SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(name.clone()),
                _ => None,
            };
            self.rewrite(item, &scope)?;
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
            other => {
                let text = other.to_string().to_lowercase();
                let start = text
                    .split('(')
                    .next()
                    .unwrap_or_default()
                    .replace(&format!("{RELATIONS}."), "");
                return Err(TranslationNote::new(
                    &start,
                    format!("Runi's SQL cannot read from `{start}(…)`"),
                ));
            }
        };

        match schema {
            Some(schema) => scope.tables.push((name, schema)),
            None => scope.is_incomplete = true,
        }
        Ok(())
    }

    /// Replaces what `ref` has printed with the name of a source of the scenario.
    fn named_table(
        &mut self,
        name: &mut ObjectName,
        alias: &mut Option<TableAlias>,
    ) -> Result<(String, Option<Schema>), TranslationNote> {
        let parts: Vec<String> = name
            .0
            .iter()
            .filter_map(|part| part.as_ident())
            .map(|part| part.value.clone())
            .collect();
        if let [own] = parts.as_slice()
            && let Some(found) = self.visible.iter().rfind(|(name, _)| name == own)
        {
            return Ok(found.clone());
        }

        let id = match parts.as_slice() {
            [schema, id] if schema == RELATIONS => id,
            _ => {
                return Err(TranslationNote::new(
                    name.to_string(),
                    format!("it reads the table `{name}` directly; name it with `source` or `ref`"),
                ));
            }
        };
        let schema = self
            .relations
            .get(id)
            .ok_or_else(|| TranslationNote::new("this", "it reads its own table"))?;

        let mut view = id.clone();
        while !is_plain(&view)
            || self.taken.contains(&view)
            || view != *id && self.relations.contains_key(&view)
        {
            view.insert_str(0, "ref_");
        }
        // Columns can be qualified with the name of the table.
        if view != *id && alias.is_none() && !self.taken.contains(id) {
            *alias = Some(TableAlias {
                explicit: true,
                name: Ident::with_quote('"', id),
                columns: Vec::new(),
                at: None,
            });
        }

        *name = ObjectName::from(vec![Ident::new(&view)]);
        self.inputs.insert(id.clone(), view.clone());
        Ok((view, Some(schema.clone())))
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
