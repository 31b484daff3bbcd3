//! Desugars a plugin step such as `from forecast(sales, 7)` into plain SQL: the view's rows are
//! aggregated into one list, passed to a function, and unnested again. Lineage, the privacy proof
//! and memory limits therefore need no special rules.

use super::dialect::RuniDialect;
use crate::messages::not_allowed;
use crate::plugin::function::sql_name;
use datafusion::sql::sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};
use datafusion::sql::sqlparser::tokenizer::{Span, Token, TokenWithSpan, Tokenizer};
use runi_model::ir::{PluginFunction, PluginReturn, TypedNames};
use runi_model::sql::{SqlBindings, SqlError};
use std::ops::Range;

/// The column with a whole row.
const ROW: &str = "\"row of a step\"";

/// Expands all plugin step calls in `tokens`. `range` converts a span to a byte range.
pub(super) fn expand(
    tokens: &mut Vec<TokenWithSpan>,
    bindings: &SqlBindings,
    range: impl Fn(Span) -> Range<usize>,
) -> Result<(), Box<SqlError>> {
    for step in bindings
        .iter()
        .filter_map(|(_, binding)| binding.function())
    {
        let PluginReturn::Rows { needs, columns } = &step.gives else {
            continue;
        };
        tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));

        let is_call = |pair: &[TokenWithSpan]| match pair {
            [
                TokenWithSpan {
                    token: Token::Word(word),
                    ..
                },
                next,
            ] => word.value.eq_ignore_ascii_case(&step.name) && next.token == Token::LParen,
            _ => false,
        };

        // A column with the same name is never followed by `(`, so each replacement leaves one call
        // less.
        while let Some(start) = tokens.windows(2).position(is_call) {
            let (before, call) = tokens.split_at(start);
            let Some((length, replacement)) =
                replacement(step, needs, columns, call).filter(|_| expects_table(before))
            else {
                let message = format!("`{}` is a step, which makes rows from a view", step.name);
                let span = call.first().map(|name| range(name.span));
                return Err(Box::new(not_allowed(
                    message,
                    span,
                    format!("write `select * from {}`", step.usage()),
                )));
            };
            tokens.splice(start..start + length, replacement);
        }
    }

    Ok(())
}

/// Whether a table comes after these tokens.
fn expects_table(before: &[TokenWithSpan]) -> bool {
    use Keyword::{BY, FROM, HAVING, JOIN, SELECT, WHERE, WITH};
    let keyword = |token: &TokenWithSpan| {
        if let Token::Word(word) = &token.token {
            word.keyword
        } else {
            Keyword::NoKeyword
        }
    };
    let mut depth = 0;
    let clause = before.iter().rev().find(|token| {
        depth += i32::from(token.token == Token::RParen) - i32::from(token.token == Token::LParen);
        depth < 0
            || depth == 0 && [BY, FROM, HAVING, JOIN, SELECT, WHERE, WITH].contains(&keyword(token))
    });
    let starts_tables = |token: &TokenWithSpan| matches!(keyword(token), FROM | JOIN);
    before.last().is_some_and(|last| {
        starts_tables(last) || last.token == Token::Comma && clause.is_some_and(starts_tables)
    })
}

/// The number of tokens of the call at the start, and what replaces them. `None` if its first
/// argument is not a name.
fn replacement(
    step: &PluginFunction,
    needs: &TypedNames,
    columns: &TypedNames,
    call: &[TokenWithSpan],
) -> Option<(usize, Vec<TokenWithSpan>)> {
    let [
        name,
        _,
        view @ TokenWithSpan {
            token: Token::Word(_),
            ..
        },
        rest @ ..,
    ] = call
    else {
        return None;
    };

    let mut depth = 0;
    let end = rest.iter().position(|token| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth < 0
    })?;
    let parameters = rest.get(..end).filter(|parameters| {
        parameters
            .first()
            .is_none_or(|first| first.token == Token::Comma)
    })?;

    let text = |name: &str| format!("'{}'", name.replace('\'', "''"));
    let word = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let columns: Vec<String> = columns
        .iter()
        .map(|(name, _)| format!("get_field({ROW}, {}) as {}", text(name), word(name)))
        .collect();
    let needs: Vec<String> = needs
        .iter()
        .map(|(name, _)| format!("{}, {}", text(name), word(name)))
        .collect();

    let tokens = |sql: String| {
        let tokens = Tokenizer::new(&RuniDialect::default(), &sql)
            .tokenize()
            .ok()?
            .into_iter();
        Some(
            tokens
                .filter(|token| !matches!(token, Token::Whitespace(_)))
                .map(|token| TokenWithSpan::new(token, name.span))
                .collect::<Vec<_>>(),
        )
    };

    let columns = columns.join(", ");
    let needs = needs.join(", ");
    let function = sql_name(step);
    let has_alias = rest.get(end + 1).is_some_and(|next| {
        matches!(
            &next.token,
            Token::Word(next) if !RESERVED_FOR_TABLE_ALIAS.contains(&next.keyword)
        )
    });
    let parts = [
        tokens(format!(
            "(select {columns} from (select unnest({function}(array_agg(named_struct({needs}))"
        ))?,
        parameters.to_vec(),
        tokens(format!(")) as {ROW} from"))?,
        vec![view.clone()],
        tokens(if has_alias {
            "))".to_owned()
        } else {
            format!(")) as {}", word(&step.name))
        })?,
    ];
    Some((end + 4, parts.concat()))
}
