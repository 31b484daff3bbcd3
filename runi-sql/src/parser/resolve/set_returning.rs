//! Rewrites PostgreSQL's [set-returning functions](https://www.postgresql.org/docs/current/functions-srf.html)
//! as `unnest` of lists.

use super::Resolver;
use crate::parser::calls::{call_with, plain_arguments};
use crate::parser::template::{Rewritten, string_of};
use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType, Expr, Function, Spanned};
use datafusion::sql::sqlparser::tokenizer::Span;

const AS_TEXTS: &str = "list_transform(json_values($json), lambda $each: $each ->> '$')";
const KEYS_OR_INDEXES: &str = "case when json_type($json) = 'ARRAY' \
    then cast(range(json_array_length($json)) as text[]) else json_keys($json) end";

/// How a function computes its columns.
enum Definition {
    /// The items of the list that this function returns for the same arguments.
    Items(&'static str),
    /// For each column, its name and the SQL of its list, over the only argument.
    Json(&'static [(&'static str, &'static str)]),
    Subscripts,
}

/// `name` must be in lower case.
fn definition(name: &str) -> Option<Definition> {
    Some(match name.replace("jsonb_", "json_").as_str() {
        "generate_series" => Definition::Items("generate_series"),
        "range" => Definition::Items("range"),
        "generate_subscripts" => Definition::Subscripts,
        "regexp_matches" => Definition::Items("regexp_match_list"),
        "regexp_split_to_table" => Definition::Items("regexp_split_to_array"),
        "string_to_table" => Definition::Items("string_to_array"),
        "json_object_keys" => Definition::Items("json_keys"),
        "json_array_elements" => Definition::Json(&[("value", "json_array_elements($json)")]),
        "json_array_elements_text" => Definition::Json(&[(
            "value",
            "list_transform(json_array_elements($json), lambda $each: $each ->> '$')",
        )]),
        "json_each" => {
            Definition::Json(&[("key", KEYS_OR_INDEXES), ("value", "json_values($json)")])
        }
        "json_each_text" => Definition::Json(&[("key", KEYS_OR_INDEXES), ("value", AS_TEXTS)]),
        _ => return None,
    })
}

/// The columns of a call.
pub(super) struct ReturnedSet {
    pub(super) lists: Vec<Expr>,
    /// Empty if the only column is named after the function or its alias.
    pub(super) names: Vec<&'static str>,
}

impl Resolver<'_, '_> {
    /// `None` unless `name` returns a set for these arguments.
    pub(super) fn returned_set(
        &mut self,
        name: &str,
        args: &[&Expr],
        span: Span,
    ) -> Rewritten<Option<ReturnedSet>> {
        let copies = || args.iter().copied().cloned();
        let (lists, names) = match (definition(name), args) {
            (Some(Definition::Items(function)), _) => {
                (vec![call_with(function, span, copies())], Vec::new())
            }
            (Some(Definition::Json(columns)), [json]) => {
                let lists = columns.iter();
                let lists = lists.map(|(_, sql)| self.expander.expr(sql, span, &[("json", json)]));
                let names = columns.iter().map(|(name, _)| *name);
                (lists.collect::<Rewritten<_>>()?, names.collect())
            }
            (Some(Definition::Json(_)), [_, _]) if name.ends_with("_elements") => {
                (vec![call_with(name, span, copies())], vec!["value"])
            }
            (Some(Definition::Subscripts), [list, dimension]) => {
                let template =
                    "generate_series(1, cast(array_length($list, $dimension) as bigint))";
                let args = [("list", *list), ("dimension", *dimension)];
                (vec![self.expander.expr(template, span, &args)?], Vec::new())
            }
            _ => return Ok(None),
        };
        Ok(Some(ReturnedSet { lists, names }))
    }

    /// Makes a call return rows if a column of a select list is computed from its values. As an argument,
    /// `generate_series` is a list, as in DuckDB, and so is `json_array_elements`.
    pub(super) fn unnest_sets(&mut self, expr: &mut Expr) -> Rewritten<()> {
        use BinaryOperator::{Arrow, Divide, LongArrow, Minus, Modulo, Multiply, Plus};

        match expr {
            Expr::Function(call) if !is_scalar_in_duckdb(call) => self.unnest_call(expr),
            Expr::CompoundFieldAccess { root, .. } => match &mut **root {
                Expr::Nested(call) if is_named(call, "regexp_matches") => self.unnest_call(call),
                _ => Ok(()),
            },
            Expr::Cast {
                data_type: DataType::Array(_),
                ..
            } => Ok(()),
            Expr::Cast { expr, .. } | Expr::Nested(expr) => self.unnest_sets(expr),
            Expr::BinaryOp {
                left,
                op: Plus | Minus | Multiply | Divide | Modulo | Arrow | LongArrow,
                right,
            } => {
                self.unnest_sets(left)?;
                self.unnest_sets(right)
            }
            _ => Ok(()),
        }
    }

    fn unnest_call(&mut self, expr: &mut Expr) -> Rewritten<()> {
        let Expr::Function(call) = &*expr else {
            return Ok(());
        };
        let (name, span) = (call.name.to_string().to_lowercase(), call.name.span());
        let args = plain_arguments(call).unwrap_or_default();

        if let Some(set) = self.returned_set(&name, &args, span)? {
            if set.lists.len() > 1 {
                let message = format!("`{name}` returns several columns");
                return self.expander.reject(span, message, "call it in `from`");
            }
            *expr = call_with("unnest", span, set.lists);
        }
        Ok(())
    }
}

fn is_named(expr: &Expr, name: &str) -> bool {
    matches!(expr, Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case(name))
}

/// DuckDB's `range` returns a list. Its `regexp_matches` returns a boolean, and has no flag `g`.
fn is_scalar_in_duckdb(call: &Function) -> bool {
    let flags = || string_of(plain_arguments(call)?.get(2)?);
    match call.name.to_string().to_lowercase().as_str() {
        "range" => true,
        "regexp_matches" => !flags().is_some_and(|flags| flags.contains('g')),
        _ => false,
    }
}
