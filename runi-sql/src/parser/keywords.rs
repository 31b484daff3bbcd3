//! Rewrites the token sequences that sqlparser reads only in another dialect, or not at all.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

const BLANK: Token = Token::Whitespace(Whitespace::Space);

/// - `**` becomes `^`.
/// - The trailing comma in `(values (1), (2),)` is removed.
/// - `[not] materialized` is only a hint, and is removed.
/// - `asof join` becomes `global join`, which the parser records in a flag that has no other use here.
pub(super) fn rewrite_keywords(tokens: &mut [TokenWithSpan]) {
    let mut significant: Vec<&mut TokenWithSpan> = tokens
        .iter_mut()
        .filter(|token| !matches!(token.token, Token::Whitespace(_)))
        .collect();

    for start in 0..significant.len() {
        match significant.get_mut(start..).unwrap_or_default() {
            [first, second, ..]
                if first.token == Token::Mul
                    && second.token == Token::Mul
                    && first.span.end == second.span.start =>
            {
                (first.token, second.token) = (Token::Caret, BLANK);
            }
            [row, comma, close, ..]
                if row.token == Token::RParen
                    && comma.token == Token::Comma
                    && close.token == Token::RParen =>
            {
                comma.token = BLANK;
            }
            [first, hint, open, ..]
                if is(first, Keyword::AS)
                    && is(hint, Keyword::MATERIALIZED)
                    && open.token == Token::LParen =>
            {
                hint.token = BLANK;
            }
            [first, not, hint, ..]
                if is(first, Keyword::AS)
                    && is(not, Keyword::NOT)
                    && is(hint, Keyword::MATERIALIZED) =>
            {
                (not.token, hint.token) = (BLANK, BLANK);
            }
            [first, next, ..]
                if [Keyword::JOIN, Keyword::LEFT, Keyword::INNER]
                    .iter()
                    .any(|keyword| is(next, *keyword)) =>
            {
                if is(first, Keyword::ASOF) {
                    first.token = Token::make_keyword("GLOBAL");
                } else if let Token::Word(word) = &mut first.token
                    && word.keyword == Keyword::GLOBAL
                {
                    word.keyword = Keyword::NoKeyword;
                }
            }
            _ => {}
        }
    }
}

fn is(token: &TokenWithSpan, keyword: Keyword) -> bool {
    matches!(&token.token, Token::Word(word) if word.keyword == keyword)
}
