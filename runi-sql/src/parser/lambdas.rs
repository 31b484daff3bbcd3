//! [Lambdas and list comprehensions](https://duckdb.org/docs/stable/sql/functions/lambda) with one parameter.
//!
//! sqlparser would read every `name -> …` as a lambda, but that is also the operator for JSON.

use super::calls::call_with;
use super::keywords::{BLANK, is, make_plain, without_whitespace};
use crate::functions::library::macros::alias_target;
use datafusion::sql::sqlparser::ast::{
    Expr, Ident, LambdaFunction, LambdaFunctionParameter, LambdaSyntax, OneOrManyWithParens,
};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

/// The functions that take a list and a lambda, without the prefix `array_` or `list_`.
const HIGHER_ORDER: [&str; 4] = ["any_match", "filter", "first", "transform"];

/// The token between the parameter and the body. The tokenizer never returns it.
pub(super) fn lambda_arrow() -> Token {
    Token::CustomBinaryOperator("lambda".to_owned())
}

/// Puts a [`lambda_arrow`] into `lambda x: …`, and into `x -> …` where a lambda is expected.
pub(super) fn mark_lambdas(tokens: &mut [TokenWithSpan]) {
    let mut tokens = without_whitespace(tokens);
    // For each open bracket, whether it has the arguments of a higher-order function.
    let mut open: Vec<bool> = Vec::new();

    for index in 0..tokens.len() {
        let before = |distance| Some(&tokens.get(index.checked_sub(distance)?)?.token);
        let expects_lambda = match before(0) {
            Some(Token::LParen) => {
                let is_call = before(1).is_some_and(is_higher_order);
                open.push(is_call);
                is_call && before(2) == Some(&Token::Period)
            }
            Some(Token::LBracket | Token::LBrace) => {
                open.push(false);
                false
            }
            Some(Token::RParen | Token::RBracket | Token::RBrace) => {
                open.pop();
                false
            }
            Some(Token::Comma) => open.last() == Some(&true),
            _ => false,
        };

        match tokens.get_mut(index + 1..).filter(|_| expects_lambda) {
            Some([keyword, name, colon, ..])
                if is(keyword, Keyword::LAMBDA) && colon.token == Token::Colon =>
            {
                (keyword.token, colon.token) = (BLANK, lambda_arrow());
                make_plain(name);
            }
            Some([name, arrow, ..]) if arrow.token == Token::Arrow => {
                arrow.token = lambda_arrow();
                make_plain(name);
            }
            _ => {}
        }
    }
}

fn is_higher_order(token: &Token) -> bool {
    let Token::Word(word) = token else {
        return false;
    };
    let written = word.value.to_lowercase();
    let name = alias_target(&written).unwrap_or(&written);
    let short = name.strip_prefix("array_").or(name.strip_prefix("list_"));
    HIGHER_ORDER.contains(&short.unwrap_or("")) || name == "any_match"
}

/// Parses what follows the parameter and the arrow.
pub(super) fn parse_body(parser: &mut Parser<'_>, parameter: Ident) -> Result<Expr, ParserError> {
    Ok(lambda(parameter, parser.parse_expr()?))
}

fn lambda(mut name: Ident, body: Expr) -> Expr {
    // Otherwise the planner would change its case.
    name.quote_style = Some('"');
    let data_type = None;
    Expr::Lambda(LambdaFunction {
        params: OneOrManyWithParens::One(LambdaFunctionParameter { name, data_type }),
        body: Box::new(body),
        syntax: LambdaSyntax::LambdaKeyword,
    })
}

/// Whether the next token is a `[` whose first item is followed by `for`.
pub(super) fn begins_comprehension(parser: &Parser<'_>) -> bool {
    let mut depth = 0_usize;
    for token in (parser.index()..).map(|index| parser.token_at(index)) {
        match token.token {
            Token::LParen | Token::LBracket | Token::LBrace => depth += 1,
            Token::RParen | Token::RBracket | Token::RBrace if depth > 1 => depth -= 1,
            Token::RParen | Token::RBracket | Token::RBrace | Token::EOF => break,
            Token::Comma if depth == 1 => break,
            _ if depth == 1 && is(token, Keyword::FOR) => return true,
            _ => {}
        }
    }
    false
}

/// Parses `[value for name in list if condition]`.
pub(super) fn parse_comprehension(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let span = parser.expect_token(&Token::LBracket)?.span;
    let value = parser.parse_expr()?;
    parser.expect_keyword(Keyword::FOR)?;
    let name = parser.parse_identifier()?;
    parser.expect_keyword(Keyword::IN)?;

    let mut list = parser.parse_expr()?;
    if parser.parse_keyword(Keyword::IF) {
        let condition = parse_body(parser, name.clone())?;
        list = call_with("list_filter", span, [list, condition]);
    }
    parser.expect_token(&Token::RBracket)?;
    Ok(call_with(
        "list_transform",
        span,
        [list, lambda(name, value)],
    ))
}
