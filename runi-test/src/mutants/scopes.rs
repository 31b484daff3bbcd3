//! Resolves the tables in scope for each `select` of a query: the step's views, CTEs and
//! subqueries.

use super::clause::schemas;
use super::facts::{RowFacts, SqlTyper};
use super::select::{QueryViews, SelectAnalysis};
use super::tokens::{TokenRange, TokenizedSql};
use runi_model::schema::{Column, Schema};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct QueryScopes {
    /// The views in scope, keyed by the index of the `select` token.
    pub(super) views: BTreeMap<usize, QueryViews>,
    /// The subqueries in `from`, by their `(`.
    pub(super) subqueries: BTreeMap<usize, RowFacts>,
    /// The names of the CTEs.
    pub(super) defined: BTreeSet<String>,
}

impl QueryScopes {
    pub(super) fn new(typer: SqlTyper<'_>, tokens: &TokenizedSql<'_>, views: &QueryViews) -> Self {
        let mut scopes = Self::default();
        scopes.enter(typer, tokens, &(0..tokens.len()), views);
        scopes
    }

    fn enter(
        &mut self,
        typer: SqlTyper<'_>,
        tokens: &TokenizedSql<'_>,
        level: &TokenRange,
        outer: &QueryViews,
    ) {
        let mut views = std::borrow::Cow::Borrowed(outer);
        let mut is_defining = tokens.key(level.start) == "with";
        let is_recursive = is_defining && tokens.key(level.start + 1) == "recursive";
        if is_recursive {
            views.to_mut().clear();
        }

        let mut at = level.start;
        while at < level.end {
            if tokens.key(at) == "select" {
                is_defining = false;
                self.views.insert(at, views.to_vec());
            }
            let Some(inside) = tokens.inside(at) else {
                at += 1;
                continue;
            };

            self.enter(typer, tokens, &inside, &views);
            if is_defining && matches!(tokens.before(at), "as" | "materialized") && !is_recursive {
                let start = tokens.start(at, |at| matches!(tokens.key(at), "," | "with"));
                let name = tokens.name(start).unwrap_or_default();
                // `t(a, b) as` renames columns.
                let facts = self
                    .result(typer, tokens, &inside, &views)
                    .filter(|_| start + 2 == at);
                views
                    .to_mut()
                    .retain(|(known, _)| !known.eq_ignore_ascii_case(name));
                views
                    .to_mut()
                    .extend(facts.map(|facts| (name.to_owned(), facts)));
                self.defined.insert(name.to_owned());
            } else if matches!(tokens.before(at), "from" | "join" | ",")
                && matches!(tokens.key(at + 1), "select" | "with")
            {
                let facts = self.result(typer, tokens, &inside, &views);
                self.subqueries.extend(facts.map(|facts| (at, facts)));
            }

            at = inside.end + 1;
        }
    }

    /// Whether any `select` reads a table that cannot be analyzed, such as one with a column alias
    /// list.
    pub(super) fn has_unknown_tables(&self, tokens: &TokenizedSql<'_>) -> bool {
        let is_known = |select: SelectAnalysis<'_, '_>| {
            select
                .tables()
                .iter()
                .all(|table| select.view(table).is_some())
        };
        !self
            .views
            .keys()
            .all(|at| SelectAnalysis::around(tokens, self, at + 1).is_some_and(is_known))
    }

    /// The facts of the rows of a query. `None` if it has a type error, or reads an outer query.
    pub(super) fn result(
        &self,
        typer: SqlTyper<'_>,
        tokens: &TokenizedSql<'_>,
        query: &TokenRange,
        views: &QueryViews,
    ) -> Option<RowFacts> {
        let schema = schema(typer, tokens.text(query), views)?;
        Some(
            match SelectAnalysis::parts(tokens, self, query.start).as_deref() {
                Some([only]) => only.result(typer, schema),
                _ => RowFacts::new(schema),
            },
        )
    }
}

/// The columns of a query. `None` if it has a type error.
pub(super) fn schema(typer: SqlTyper<'_>, sql: &str, views: &QueryViews) -> Option<Schema> {
    let typed = typer
        .engine
        .query(sql, &schemas(views), typer.bindings)
        .ok()?;
    let columns = typed.columns.into_iter().map(|column| Column {
        name: column.name,
        ty: column.ty,
        nullable: column.nullable,
    });
    let schema = Schema {
        columns: columns.collect(),
    };
    let has_duplicates = schema
        .names()
        .enumerate()
        .any(|(at, name)| schema.names().take(at).any(|earlier| earlier == name));
    (!has_duplicates).then_some(schema)
}
