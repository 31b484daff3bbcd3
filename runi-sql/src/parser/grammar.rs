//! The grammar of Runi's SQL, for tools that translate the SQL of DuckDB or PostgreSQL.

use super::dialect::RuniDialect;
use super::keywords::{add_implicit_selects, add_implicit_wheres, rewrite_keywords};
use super::lambdas::mark_lambdas;
use super::text::{plain_functions, plain_name};
use datafusion::sql::sqlparser::dialect::Dialect;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

/// The custom operator of `x between symmetric a and b`. Its right operand is the tuple `(a, b)`.
pub const BETWEEN_SYMMETRIC: &str = "between symmetric";

/// The dialect for the tokenizer and the parser. Use a new one for each text.
#[must_use]
pub fn dialect() -> impl Dialect {
    RuniDialect::default()
}

/// Rewrites the token sequences that the parser does not know. An as-of join becomes a join with the
/// flag `global`.
pub fn prepare_tokens(tokens: &mut Vec<TokenWithSpan>) {
    for token in tokens.iter_mut() {
        plain_name(token);
        match &mut token.token {
            Token::Number(number, _) => number.retain(|digit| digit != '_'),
            Token::Placeholder(operator) if operator == "?" => token.token = Token::Question,
            _ => {}
        }
    }

    plain_functions(tokens);
    rewrite_keywords(tokens);
    mark_lambdas(tokens);
    add_implicit_selects(tokens);
    add_implicit_wheres(tokens);
}

/// Corrects a printed tree, in which an as-of join has the keyword `GLOBAL`. Names must not be in upper
/// case without quotes.
#[must_use]
pub fn restore_asof_joins(printed: &str) -> String {
    const MARKER: &str = "GLOBAL";
    if !printed.contains(MARKER) {
        return printed.to_owned();
    }
    let Ok(tokens) = Tokenizer::new(&dialect(), printed)
        .with_unescape(false)
        .tokenize()
    else {
        return printed.to_owned();
    };

    let restore = |token: Token| match token.to_string() {
        text if text == MARKER => "ASOF".to_owned(),
        text => text,
    };
    tokens.into_iter().map(restore).collect()
}
