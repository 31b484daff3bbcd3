//! Derives the facts available to the expressions of a `select`, and the facts about its result.

use super::clause::without_qualifier;
use super::facts::{RowFacts, SqlTyper};
use super::keys::FromColumn;
use super::select::SelectAnalysis;
use super::tokens::{TokenRange, TokenizedSql};
use super::values::ValueSign;
use runi_model::schema::{Column, Schema};
use runi_model::types::DataType;

/// One view of a `select`, extended with a column for each aggregate.
#[derive(Clone, Default)]
pub(super) struct AggregatedView<'t> {
    pub(super) facts: RowFacts,
    alias: &'t str,
    /// The text of each aggregate. The matching column is named after its index.
    aggregates: Vec<&'t str>,
}

impl AggregatedView<'_> {
    pub(super) fn new(facts: RowFacts) -> Self {
        Self {
            facts,
            ..Self::default()
        }
    }

    /// Rewrites an expression of the `select` in terms of the columns of `facts`.
    pub(super) fn local(&self, sql: &str) -> String {
        let tokens = TokenizedSql::new(sql);
        let mut text = sql.to_owned();
        for call in aggregates(&tokens, &(0..tokens.len())).iter().rev() {
            if let Some(number) = self
                .aggregates
                .iter()
                .position(|known| *known == tokens.text(call))
            {
                text.replace_range(tokens.bytes(call), &format!("\"#{number}\""));
            }
        }
        without_qualifier(&text, self.alias)
    }

    pub(super) fn assuming(self, typer: SqlTyper<'_>, sql: &str) -> Self {
        let sql = self.local(sql);
        Self {
            facts: self.facts.assuming(typer, &sql),
            ..self
        }
    }

    /// The conjuncts that can be assumed in place of the one at `own`. That conjunct may guard a
    /// later one against an error, as `x > 0` guards `1 / x`, so later conjuncts count only up to
    /// the first fallible one.
    pub(super) fn others<'p>(
        &self,
        typer: SqlTyper<'_>,
        parts: &'p [String],
        own: usize,
    ) -> Vec<&'p str> {
        let later = parts
            .iter()
            .skip(own + 1)
            .take_while(|part| !self.facts.can_fail(typer, &self.local(part)));
        parts
            .iter()
            .take(own)
            .chain(later)
            .map(String::as_str)
            .collect()
    }

    /// The rows for which a condition is not true.
    pub(super) fn without(self, typer: SqlTyper<'_>, sql: &str) -> Self {
        let sql = self.local(sql);
        let tokens = TokenizedSql::new(&sql);
        let parts = tokens.conjuncts(&(0..tokens.len()));
        let open: Vec<&str> = parts
            .iter()
            .map(|part| tokens.text(part))
            .filter(|part| !self.facts.always(typer, part))
            .collect();
        let sql = format!("not ({})", open.join(" and "));
        Self {
            facts: self.facts.assuming_not_false(typer, &sql),
            ..self
        }
    }
}

/// The calls of aggregates that see all rows of a group, outside subqueries.
fn aggregates(tokens: &TokenizedSql<'_>, area: &TokenRange) -> Vec<TokenRange> {
    let (mut calls, mut at) = (Vec::new(), area.start);
    while at < area.end {
        let is_named = matches!(tokens.key(at), "count" | "sum" | "avg" | "min" | "max")
            && tokens.key(at + 1) == "(";
        let arguments = tokens
            .inside(at + 1)
            .filter(|inside| is_named && !tokens.is_modifier(inside.end + 1));
        calls.extend(arguments.iter().map(|inside| at..inside.end + 1));
        let skipped = arguments.or_else(|| {
            tokens
                .inside(at)
                .filter(|_| matches!(tokens.key(at + 1), "select" | "with"))
        });
        at = skipped.map_or(at, |inside| inside.end) + 1;
    }
    calls
}

impl<'s, 't> SelectAnalysis<'s, 't> {
    /// The rows that the expression at a token sees, once for each view.
    pub(super) fn rows(&self, typer: SqlTyper<'_>, at: usize) -> Vec<AggregatedView<'t>> {
        let mut views = self.views_at(at);
        // The condition of a left join sees its right side before the join adds nulls.
        let own = self
            .tables()
            .into_iter()
            .find(|table| table.contains(&at) && self.is_outer(table));
        views.extend(own.and_then(|table| self.view(&table)));

        let rows = views.into_iter().map(|(alias, facts)| AggregatedView {
            facts: facts.clone(),
            alias,
            aggregates: Vec::new(),
        });
        if (self.from.start..=self.filter.end).contains(&at) {
            return rows.collect();
        }

        let mut rows: Vec<AggregatedView<'t>> = rows
            .map(|rows| rows.assuming(typer, self.tokens.text(&self.filter)))
            .collect();

        let calls = aggregates(self.tokens, &self.whole);
        let known: Vec<RowFacts> = calls
            .iter()
            .enumerate()
            .filter_map(|(number, call)| self.aggregate(typer, &rows, call, format!("#{number}")))
            .collect();
        if rows.is_empty() {
            rows.push(AggregatedView::default());
        }
        for rows in &mut rows {
            rows.aggregates = calls.iter().map(|call| self.tokens.text(call)).collect();
            for aggregate in &known {
                rows.facts
                    .schema
                    .columns
                    .extend(aggregate.schema.columns.clone());
                rows.facts.extend(aggregate.clone());
            }
        }

        rows
    }

    /// The facts of one column with the value of an aggregate.
    fn aggregate(
        &self,
        typer: SqlTyper<'_>,
        rows: &[AggregatedView<'t>],
        call: &TokenRange,
        name: String,
    ) -> Option<RowFacts> {
        let tokens = self.tokens;
        let function = tokens.key(call.start);
        let start = call.start + 2;
        let argument =
            tokens.text(&(start + usize::from(tokens.key(start) == "distinct")..call.end - 1));
        let found = rows
            .iter()
            .find_map(|rows| Some((rows, rows.facts.typed(typer, &rows.local(argument))?)));
        // Each group has a row.
        let has_value = self.is_grouped()
            && (argument == "*" || found.as_ref().is_some_and(|(_, typed)| !typed.nullable));

        let column = |ty, nullable| {
            RowFacts::new(Schema {
                columns: vec![Column {
                    name: name.clone(),
                    ty,
                    nullable,
                }],
            })
        };

        if function == "count" {
            let sign = if has_value {
                ValueSign::Positive
            } else {
                ValueSign::NotNegative
            };
            return Some(column(DataType::Int64, false).with_sign(typer, &name, Some(sign)));
        }

        let (rows, typed) = found?;
        let argument = rows.local(argument);
        let sign = rows.facts.sign(typer, &argument);
        Some(match function {
            "sum" | "avg" => {
                // The result has more digits than the argument.
                let table = Schema {
                    columns: vec![Column {
                        name: "x".to_owned(),
                        ty: typed.ty,
                        nullable: true,
                    }],
                };
                let query = typer.engine.query(
                    &format!("select {function}(x) as x from t"),
                    &[("t".to_owned(), table)],
                    typer.bindings,
                );
                let sign = if function == "sum" {
                    sign
                } else {
                    sign.min(Some(ValueSign::NotNegative))
                };
                column(query.ok()?.columns.into_iter().next()?.ty, !has_value)
                    .with_sign(typer, &name, sign)
            }
            _ => {
                let mut facts = column(typed.ty, !has_value).with_sign(typer, &name, sign);
                if self.is_grouped() {
                    facts.extend(rows.facts.renamed(typer, &[(argument, name)]));
                }
                facts
            }
        })
    }

    /// The name of an output column that is not a `*`.
    pub(super) fn name(&self, item: &TokenRange) -> Option<&'t str> {
        if self.tokens.key(item.end) == "as" {
            self.tokens.name(item.end + 1)
        } else {
            Some(self.tokens.column(item)?.1)
        }
    }

    /// The table columns that are passed through to the output, with their output names.
    fn passed(&self) -> Vec<(FromColumn<'s>, String)> {
        let mut passed = Vec::new();
        for item in &self.items {
            passed.extend(self.origin(item).zip(self.name(item).map(str::to_owned)));
            for (at, table) in self
                .tables()
                .iter()
                .enumerate()
                .filter(|(_, table)| self.is_star(item) && !self.is_outer(table))
            {
                let view = self.view(table).filter(|(alias, _)| {
                    self.tokens
                        .name(item.start)
                        .is_none_or(|view| view == *alias)
                });
                let columns = view
                    .into_iter()
                    .filter(|_| !self.has_right_join())
                    .flat_map(|(_, facts)| &facts.schema.columns);
                passed.extend(columns.map(|column| ((at, column), column.name.clone())));
            }
        }
        passed
    }

    /// The facts of its result, which has this schema.
    pub(super) fn result(&self, typer: SqlTyper<'_>, schema: Schema) -> RowFacts {
        let tokens = self.tokens;
        let mut result = RowFacts::new(schema.clone());
        let mut rows = self.rows(typer, self.whole.start);
        let having = tokens.end(self.whole.start, |at| {
            at >= self.whole.end || tokens.key(at) == "having"
        });
        if tokens.key(having) == "having" && !self.sees_output(having) {
            let condition = tokens.text(&tokens.after(having));
            rows = rows
                .into_iter()
                .map(|rows| rows.assuming(typer, condition))
                .collect();
        }

        let mut passed = self.passed();
        passed.retain(|((_, old), name)| {
            schema
                .get(name)
                .is_some_and(|new| new.ty == old.ty || new.ty.is_textual())
        });

        let mut keys: Vec<Vec<String>> = Vec::new();
        for (at, table) in self
            .tables()
            .iter()
            .enumerate()
            .filter(|(_, table)| !self.is_outer(table))
        {
            let Some((alias, view)) = self.view(table) else {
                continue;
            };
            let own = || passed.iter().filter(|((table, _), _)| *table == at);
            if let Some(rows) = rows.iter().find(|rows| rows.alias == alias) {
                result.extend(
                    rows.facts.renamed(
                        typer,
                        &own()
                            .map(|((_, column), name)| (column.name.clone(), name.clone()))
                            .collect::<Vec<_>>(),
                    ),
                );
            }

            let mut candidates = view.keys.clone();
            candidates.extend(
                rows.iter()
                    .filter(|rows| rows.alias == alias)
                    .flat_map(|rows| rows.facts.keys.clone()),
            );
            for key in candidates {
                let found: Option<Vec<_>> = key
                    .iter()
                    .map(|part| own().find(|((_, column), _)| column.name == *part))
                    .collect();
                let Some((origins, names)): Option<(Vec<_>, _)> =
                    found.map(|found| found.into_iter().cloned().unzip())
                else {
                    continue;
                };
                // `where` can make a key, but only that of its own view.
                if self.only_view().is_some() || self.is_unique(origins) {
                    keys.push(names);
                }
            }
        }

        for (item, name) in self
            .items
            .iter()
            .filter(|item| tokens.column(item).is_none())
            .filter_map(|item| Some((item, self.name(item)?)))
        {
            if let Some(rows) = rows.iter().find(|rows| {
                rows.facts
                    .typed(typer, &rows.local(tokens.text(item)))
                    .is_some()
            }) {
                result =
                    result.with_computed(typer, name, &rows.facts, &rows.local(tokens.text(item)));
            }
            result.numbers.extend(
                self.partition(item, &passed)
                    .map(|columns| (name.to_owned(), columns)),
            );
        }

        keys.extend(self.clause_keys(&schema, &passed));
        keys.retain(|key| {
            key.iter()
                .all(|name| schema.get(name).is_some_and(|column| !column.nullable))
        });
        RowFacts { keys, ..result }
    }

    /// The keys that `qualify`, `group by` and `distinct` give the result.
    fn clause_keys(
        &self,
        schema: &Schema,
        passed: &[(FromColumn<'s>, String)],
    ) -> Vec<Vec<String>> {
        let tokens = self.tokens;
        let mut keys = Vec::new();
        let qualify = tokens.end(self.whole.start, |at| {
            at >= self.whole.end || tokens.key(at) == "qualify"
        });
        if tokens.key(qualify) == "qualify" && !self.sees_output(qualify) {
            let parts = tokens.conjuncts(&tokens.after(qualify));
            let first = parts
                .iter()
                .filter(|part| part.len() > 2 && tokens.is_one(part.end - 2));
            keys.extend(
                first.filter_map(|part| self.partition(&(part.start..part.end - 2), passed)),
            );
        }

        let all = self
            .is_distinct
            .then(|| (0..schema.columns.len()).collect());
        for positions in self
            .group_columns()
            .filter(|_| self.items.len() == schema.columns.len())
            .into_iter()
            .chain(all)
        {
            keys.extend(
                positions
                    .iter()
                    .map(|at| Some(schema.columns.get(*at)?.name.clone()))
                    .collect::<Option<Vec<_>>>(),
            );
        }

        keys
    }

    /// For `row_number() over (partition by …)`, the output columns of the partition.
    fn partition(
        &self,
        call: &TokenRange,
        passed: &[(FromColumn<'s>, String)],
    ) -> Option<Vec<String>> {
        let tokens = self.tokens;
        let is_numbering = [0, 3, 5].map(|ahead| tokens.key(call.start + ahead))
            == ["row_number", "over", "partition"];
        let window = tokens
            .inside(call.start + 4)
            .filter(|window| is_numbering && window.end + 1 == call.end && !self.unnests())?;

        let name = |span: &TokenRange| {
            let origin = self.origin(span)?;
            passed
                .iter()
                .find(|(own, _)| *own == origin)
                .map(|(_, name)| name.clone())
        };

        tokens
            .split(
                &(window.start + 2..tokens.end(window.start, |at| tokens.key(at) == "order")),
                &[","],
            )
            .iter()
            .map(name)
            .collect()
    }

    /// Whether the output column at this token is read only where `is_allowed` returns true. All
    /// readers of a subquery are in its enclosing query.
    pub(super) fn is_only_read(&self, at: usize, is_allowed: impl Fn(usize) -> bool) -> bool {
        let tokens = self.tokens;
        let Some((open, item)) = tokens
            .parent(self.whole.start)
            .zip(self.items.iter().find(|item| item.contains(&at)))
        else {
            return false;
        };
        let Some((name, query)) = self.name(item).zip(tokens.inside(open)) else {
            return false;
        };

        let is_named = tokens.before(open) == "as" && tokens.name(open.saturating_sub(2)).is_some();
        let is_table = is_named
            || Self::around(tokens, self.scopes, open)
                .is_some_and(|outer| outer.tables().iter().any(|table| table.start == open));
        let by_position = |group: &TokenRange| self.origin(group).is_none() && group.len() == 1;
        let shapes_rows = self.is_distinct || self.unnests() || self.groups.iter().any(by_position);

        let may_read = |other: usize| {
            let is_own = self.whole.contains(&other);
            let is_star = tokens.key(other) == "*"
                && tokens.before(other) != "("
                && !tokens.follows_operand(other);
            let is_ordinal =
                tokens.key(other) == "order" && is_own && tokens.parent(other) == Some(open);
            let is_name = !(item.start..item.end + 2).contains(&other)
                && tokens
                    .name(other)
                    .is_some_and(|other| other.eq_ignore_ascii_case(name));
            (is_star && (other >= query.end || (other < query.start && !is_named)))
                || is_ordinal
                || matches!(tokens.key(other), "natural" | "recursive")
                || (is_name && !is_allowed(other))
        };

        is_table
            && !self.scopes.has_unknown_tables(tokens)
            && self.whole.end == query.end
            && self.whole.start <= query.start + 2
            && !shapes_rows
            && !(0..tokens.len()).any(may_read)
    }
}
