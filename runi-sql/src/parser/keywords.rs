//! Rewrites the token sequences that sqlparser reads only in another dialect, or not at all.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

pub(super) const BLANK: Token = Token::Whitespace(Whitespace::Space);

/// - `table t` becomes `from t`.
/// - `**` becomes `^`, and the two characters of `?&` and `?|` become one token.
/// - The trailing comma in `(values (1), (2),)` is removed.
/// - `[not] materialized` is only a hint, and is removed.
/// - `member`, and a method such as `.trim()`, become ordinary names.
/// - `trim(leading from x)` loses its `from`.
/// - `asof join` becomes `global join`, which the parser records in a flag that has no other use here.
pub(super) fn rewrite_keywords(tokens: &mut [TokenWithSpan]) {
    let mut significant = without_whitespace(tokens);

    for start in 0..significant.len() {
        match significant.get_mut(start..).unwrap_or_default() {
            [first, second, ..]
                if first.token == Token::Mul
                    && second.token == Token::Mul
                    && first.span.end == second.span.start =>
            {
                (first.token, second.token) = (Token::Caret, BLANK);
            }
            [first, ..] if start == 0 && is(first, Keyword::TABLE) => {
                first.token = Token::make_keyword("FROM");
            }
            [first, second, ..]
                if first.token == Token::Question && first.span.end == second.span.start =>
            {
                match second.token {
                    Token::Ampersand => (first.token, second.token) = (Token::QuestionAnd, BLANK),
                    Token::Pipe => (first.token, second.token) = (Token::QuestionPipe, BLANK),
                    _ => {}
                }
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
            [period, method, open, ..]
                if period.token == Token::Period && open.token == Token::LParen =>
            {
                make_plain(method);
            }
            [first, next, ..] if is(first, Keyword::MEMBER) && !is(next, Keyword::OF) => {
                make_plain(first);
            }
            [trim, open, side, from, ..]
                if is(trim, Keyword::TRIM)
                    && open.token == Token::LParen
                    && is(from, Keyword::FROM)
                    && [Keyword::BOTH, Keyword::LEADING, Keyword::TRAILING]
                        .iter()
                        .any(|keyword| is(side, *keyword)) =>
            {
                from.token = BLANK;
            }
            [first, next, ..]
                if [Keyword::JOIN, Keyword::LEFT, Keyword::INNER]
                    .iter()
                    .any(|keyword| is(next, *keyword)) =>
            {
                if is(first, Keyword::ASOF) {
                    first.token = Token::make_keyword("GLOBAL");
                } else if is(first, Keyword::GLOBAL) {
                    make_plain(first);
                }
            }
            _ => {}
        }
    }
}

/// Inserts the `where` that DuckDB lets one omit in `count(*) filter (paid)`.
pub(super) fn add_implicit_wheres(tokens: &mut Vec<TokenWithSpan>) {
    let significant = tokens.iter().enumerate();
    let significant: Vec<_> = significant
        .filter(|(_, it)| !matches!(it.token, Token::Whitespace(_)))
        .collect();

    let missing = significant.windows(4).filter_map(|window| match window {
        [(_, close), (_, filter), (_, open), (position, first)]
            if close.token == Token::RParen
                && is(filter, Keyword::FILTER)
                && open.token == Token::LParen
                && !is(first, Keyword::WHERE) =>
        {
            Some((*position, open.span))
        }
        _ => None,
    });
    for (position, span) in missing.rev().collect::<Vec<_>>() {
        tokens.insert(
            position,
            TokenWithSpan::new(Token::make_keyword("WHERE"), span),
        );
    }
}

/// Inserts `select *` into each query that has only a `from`. The parser would accept no clause after it.
pub(super) fn add_implicit_selects(tokens: &mut Vec<TokenWithSpan>) {
    /// The query in one pair of parentheses.
    #[derive(Clone, Copy)]
    enum Level {
        /// Nothing has been read, or only a `with` clause.
        Start {
            has_with: bool,
        },
        /// The index of a leading `from` for which no `select` has been found.
        From(usize),
        Other,
    }

    let mut levels = vec![Level::Start { has_with: false }];
    let mut positions = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let Some(level) = levels.last_mut() else {
            break;
        };
        let is_set_operator = [Keyword::UNION, Keyword::INTERSECT, Keyword::EXCEPT]
            .iter()
            .any(|keyword| is(token, *keyword));

        match (&token.token, *level) {
            (Token::Whitespace(_), _) => {}
            (Token::LParen, _) => {
                if matches!(level, Level::Start { has_with: false }) {
                    *level = Level::Other;
                }
                levels.push(Level::Start { has_with: false });
            }
            (Token::RParen, closed) => {
                if let Level::From(position) = closed {
                    positions.push(position);
                }
                levels.pop();
            }
            (_, Level::From(position)) if is_set_operator => {
                positions.push(position);
                *level = Level::Other;
            }
            _ if is(token, Keyword::SELECT) => *level = Level::Other,
            (_, Level::Start { .. }) if is(token, Keyword::FROM) => *level = Level::From(index),
            (_, Level::Start { has_with: false }) => {
                *level = match is(token, Keyword::WITH) {
                    true => Level::Start { has_with: true },
                    false => Level::Other,
                };
            }
            _ => {}
        }
    }
    if let Some(Level::From(position)) = levels.first() {
        positions.push(*position);
    }

    positions.sort_unstable();
    for position in positions.into_iter().rev() {
        if let Some(span) = tokens.get(position).map(|from| from.span) {
            let select = [Token::make_keyword("SELECT"), Token::Mul];
            tokens.splice(
                position..position,
                select.map(|it| TokenWithSpan::new(it, span)),
            );
        }
    }
}

pub(super) fn without_whitespace(tokens: &mut [TokenWithSpan]) -> Vec<&mut TokenWithSpan> {
    let tokens = tokens.iter_mut();
    tokens
        .filter(|token| !matches!(token.token, Token::Whitespace(_)))
        .collect()
}

pub(super) fn make_plain(token: &mut TokenWithSpan) {
    if let Token::Word(word) = &mut token.token {
        word.keyword = Keyword::NoKeyword;
    }
}

pub(super) fn is(token: &TokenWithSpan, keyword: Keyword) -> bool {
    matches!(&token.token, Token::Word(word) if word.keyword == keyword)
}
