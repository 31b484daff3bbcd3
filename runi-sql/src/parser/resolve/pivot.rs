//! `pivot` and `unpivot`, in the syntax of the SQL standard and with DuckDB's column names.

use super::Resolver;
use super::expressions::Aliases;
use super::scope::{Relation, Scope};
use super::tables::{derived, replace_source};
use crate::engine::DataFusionEngine;
use crate::parser::calls::call_with;
use crate::parser::macros::add_filter;
use crate::parser::template::{Rewritten, string, string_of};
use datafusion::sql::sqlparser::ast::{
    Expr, ExprWithAlias, NullInclusion, PivotValueSource, Query, Spanned, TableAlias, TableFactor,
    Visit, VisitMut, visit_expressions, visit_expressions_mut,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use runi_model::sql::quote_name;
use std::ops::ControlFlow;

impl Resolver<'_, '_> {
    /// Replaces `pivot` by an aggregation with one filtered aggregate per value.
    pub(super) fn pivot(&mut self, factor: &mut TableFactor) -> Rewritten<Relation> {
        let span = factor.span();
        let TableFactor::Pivot {
            table,
            aggregate_functions: aggregates,
            value_column: keys,
            value_source: PivotValueSource::List(values),
            default_on_null: None,
            alias,
        } = factor
        else {
            let help = "write `pivot (sum(amount) for year in (2025, 2026))`";
            let message = "`pivot` needs a list of values, because they become its columns";
            return self.expander.reject(span, message, help);
        };

        let mut used: Vec<Expr> = aggregates.iter().map(|it| it.expr.clone()).collect();
        used.extend(keys.iter().cloned());
        let groups = self.remaining_columns(table, &mut used, span)?;
        let has_subquery = visit_expressions(&used, |part| match part {
            Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        });
        if has_subquery.is_break() {
            let help = "compute it as a column of the input";
            return self
                .expander
                .reject(span, "`pivot` cannot contain a subquery", help);
        }
        let (calls, [key]) = used.split_at(aggregates.len()) else {
            let help = "concatenate the columns in a subquery";
            return self
                .expander
                .reject(span, "`pivot` takes one column after `for`", help);
        };

        let mut columns = groups.clone();
        let mut cells = Vec::new();
        for value in values.iter() {
            let template = "$key is not distinct from $value";
            let args = [("key", key), ("value", &value.expr)];
            let condition = self.expander.expr(template, span, &args)?;

            for (aggregate, call) in aggregates.iter().zip(calls) {
                let mut cell = self.expander.duplicate(call)?;
                filter_aggregates(&mut cell, &condition);
                cells.push(cell);

                columns.push(match (&aggregate.alias, calls.len()) {
                    (None, 1) => label(value),
                    _ => format!("{}_{}", label(value), label(aggregate)),
                });
            }
        }

        let group_by = match groups.as_slice() {
            [] => String::new(),
            _ => format!("group by {}", column_list(&groups)),
        };
        let mut query = self.select_from(&groups, &columns, &cells, &group_by, span)?;
        replace_source(&mut query, (**table).clone());

        let alias = alias.take();
        Ok(self.replace_factor(factor, query, columns, alias.as_ref()))
    }

    /// Replaces `unpivot` by an `unnest` of the names and the values, which reads its input only once.
    pub(super) fn unpivot(&mut self, factor: &mut TableFactor) -> Rewritten<Relation> {
        let span = factor.span();
        let TableFactor::Unpivot {
            table,
            value: Expr::Identifier(value),
            name,
            columns: unpivoted,
            null_inclusion,
            alias,
        } = factor
        else {
            let help = "write `unpivot (amount for month in (jan, feb))`";
            return self
                .expander
                .reject(span, "`unpivot` takes one value column", help);
        };

        let mut values: Vec<Expr> = unpivoted.iter().map(|it| it.expr.clone()).collect();
        let kept = self.remaining_columns(table, &mut values, span)?;
        for (column, resolved) in unpivoted.iter_mut().zip(&values) {
            column.expr.clone_from(resolved);
        }

        let names = unpivoted.iter().map(|column| string(label(column)));
        let cells = [
            call_with("make_array", span, names),
            call_with("make_array", span, values),
        ]
        .map(|list| call_with("unnest", span, [list]));
        let columns = [kept.clone(), vec![name.value.clone(), value.value.clone()]].concat();
        let mut query = self.select_from(&kept, &columns, &cells, "", span)?;
        replace_source(&mut query, (**table).clone());

        if *null_inclusion != Some(NullInclusion::IncludeNulls) {
            let value = quote_name(&value.value);
            let template = format!("select * from _ where {value} is not null");
            let rows = derived(query, &self.generate_name("unpivot"), &[]);
            query = self.expander.query(&template, span, &[])?;
            replace_source(&mut query, rows);
        }

        let alias = alias.take();
        Ok(self.replace_factor(factor, query, columns, alias.as_ref()))
    }

    /// Resolves a table and expressions over it. Returns the columns that these do not read.
    fn remaining_columns(
        &mut self,
        table: &mut TableFactor,
        used: &mut (impl Visit + VisitMut),
        span: Span,
    ) -> Rewritten<Vec<String>> {
        self.scopes.push(Scope::default());
        self.table(table)?;
        self.expressions(used, Aliases::None)?;
        let mut columns = self.remove_relations(0);
        self.scopes.pop();

        if columns.iter().any(String::is_empty) {
            let message = "each column of the input needs a name";
            return self
                .expander
                .reject(span, message, "add an alias with `as`");
        }

        let _ = visit_expressions(used, |expr| {
            let name = match expr {
                Expr::Identifier(name) => Some(name),
                Expr::CompoundIdentifier(parts) => parts.last(),
                _ => None,
            };
            columns.retain(|column| name.is_none_or(|name| *column != name.value));
            ControlFlow::<()>::Continue(())
        });
        Ok(columns)
    }

    /// Selects the columns `kept`, and then the `cells`. `columns` has the names of both.
    fn select_from(
        &mut self,
        kept: &[String],
        columns: &[String],
        cells: &[Expr],
        clauses: &str,
        span: Span,
    ) -> Rewritten<Box<Query>> {
        let parameters: Vec<String> = (0..cells.len()).map(|at| format!("v{at}")).collect();
        let names = columns.iter().skip(kept.len());
        let computed = parameters.iter().zip(names);

        let items: Vec<String> = kept
            .iter()
            .map(|name| quote_name(name))
            .chain(computed.map(|(cell, name)| format!("${cell} as {}", quote_name(name))))
            .collect();
        let template = format!("select {} from _ {clauses}", items.join(", "));
        let args: Vec<_> = parameters.iter().map(String::as_str).zip(cells).collect();
        self.expander.query(&template, span, &args)
    }

    fn replace_factor(
        &mut self,
        factor: &mut TableFactor,
        query: Box<Query>,
        columns: Vec<String>,
        alias: Option<&TableAlias>,
    ) -> Relation {
        let name = self.generate_name("pivot");
        let relation = Relation { name, columns }.aliased(alias);
        *factor = derived(query, &relation.name, &relation.columns);
        relation
    }
}

/// Restricts all aggregates in an expression, as the one in `coalesce(sum(amount), 0)`.
fn filter_aggregates(expr: &mut Expr, condition: &Expr) {
    let functions = &DataFusionEngine::shared().functions;
    let _ = visit_expressions_mut(expr, |part| {
        if let Expr::Function(call) = part
            && functions.is_aggregate(&call.name.to_string().to_lowercase())
        {
            add_filter(call, condition.clone());
        }
        ControlFlow::<()>::Continue(())
    });
}

/// The name that an item gives to a column or a row.
fn label(item: &ExprWithAlias) -> String {
    match (&item.alias, &item.expr) {
        (Some(name), _) | (None, Expr::Identifier(name)) => name.value.clone(),
        (None, value) => string_of(value).map_or_else(|| value.to_string(), str::to_owned),
    }
}

fn column_list(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| quote_name(name)).collect();
    quoted.join(", ")
}
