//! Splits a line into tokens and pipeline stages. Expressions are parsed by the compiler.

use crate::error::ReplError;
use crate::session::{is_sql, named};
use runi_lang::syntax::text::begins_comment;
use runi_model::sql::lexer::{Lexeme, next_lexeme};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Word,
    /// A double-quoted identifier.
    Name,
    /// A single-quoted string.
    Text,
    Number,
    Symbol,
    /// An unterminated quote.
    Open,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Token<'l> {
    pub kind: Kind,
    pub text: &'l str,
    /// The byte offset in the line.
    pub at: usize,
}

impl Token<'_> {
    /// Whether the token is this symbol or keyword, ignoring case.
    pub(crate) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub(crate) fn touches(&self, next: &Self) -> bool {
        self.at + self.text.len() == next.at
    }

    /// The name of a column or a table, without quotes.
    pub(crate) fn name(&self) -> Option<String> {
        match self.kind {
            Kind::Word => Some(self.text.to_owned()),
            Kind::Name => Some(self.text.get(1..self.text.len() - 1)?.replace("\"\"", "\"")),
            _ => None,
        }
    }

    /// 1 if it opens a bracket, and -1 if it closes one.
    fn depth(&self) -> isize {
        isize::from(matches!(self.text, "(" | "[" | "{"))
            - isize::from(matches!(self.text, ")" | "]" | "}"))
    }
}

pub(crate) fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Tokenizes any input, dropping comments.
pub(crate) fn lex(line: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut rest) = (Vec::new(), line.trim_start());
    while let Some((lexeme, text, _)) = next_lexeme(rest) {
        let (kind, length) = match lexeme {
            Lexeme::Trivia => (None, text.len()),
            // Unlike SQL, the shell has `#` comments, and `$` never starts a name.
            Lexeme::Symbol if begins_comment(rest) => (None, rest.find('\n').unwrap_or(rest.len())),
            Lexeme::Word if text.starts_with('$') => (Some(Kind::Symbol), 1),
            Lexeme::Word => (Some(Kind::Word), text.len()),
            Lexeme::Quoted if text.starts_with('"') => (Some(Kind::Name), text.len()),
            Lexeme::Quoted => (Some(Kind::Text), text.len()),
            Lexeme::Unterminated => (Some(Kind::Open), text.len()),
            Lexeme::Number => (Some(Kind::Number), text.len()),
            Lexeme::Symbol => (Some(Kind::Symbol), text.len()),
        };

        let (text, after) = rest.split_at(length);
        tokens.extend(kind.map(|kind| Token {
            kind,
            text,
            at: line.len() - rest.len(),
        }));
        rest = after.trim_start();
    }
    tokens
}

/// Tokenizes a line and validates its quotes and brackets. Tokens contain no line breaks, so they
/// cannot inject tags into the scenario.
pub(crate) fn checked(line: &str) -> Result<Vec<Token<'_>>, ReplError> {
    let mut tokens = lex(line);
    tokens.pop_if(|last| last.is(";"));

    let mut open = Vec::new();
    for token in &tokens {
        if token.kind == Kind::Open {
            return Err(ReplError::new("this quote is not closed").at(token.text));
        }
        if token.text.contains(char::is_control) {
            return Err(ReplError::new("the line contains a control character")
                .help("in a string, write `chr(10)` for a line break"));
        }
        match token.depth() {
            1 => open.push(token.text),
            -1 if !matches!(
                (open.pop(), token.text),
                (Some("("), ")") | (Some("["), "]") | (Some("{"), "}")
            ) =>
            {
                return Err(ReplError::new(format!(
                    "this `{}` has no opening bracket",
                    token.text
                ))
                .at(token.text));
            }
            _ => {}
        }
    }

    match open.pop() {
        Some(bracket) => Err(ReplError::new(format!("a `{bracket}` is not closed"))),
        None => Ok(tokens),
    }
}

/// Whether typed input is ready to run. As in `psql`, a SQL statement needs a `;`, for which an empty
/// line can stand. Other input is incomplete if a bracket is open, or if it ends with `|` or a comma.
#[must_use]
pub fn is_complete(text: &str) -> bool {
    let has_empty_line = text.trim_end_matches([' ', '\t']).ends_with('\n');
    match statement_end(text) {
        StatementEnd::Reached => true,
        StatementEnd::Possible | StatementEnd::Missing if has_empty_line => true,
        StatementEnd::Possible | StatementEnd::Missing => false,
    }
}

/// Whether the `next` line of a script belongs to the statement `text`. There, SQL needs no `;`: it
/// ends before a line that is not indented and does not begin with a clause.
#[must_use]
pub fn continues_with(text: &str, next: &str) -> bool {
    match statement_end(text) {
        StatementEnd::Reached => false,
        StatementEnd::Missing => true,
        StatementEnd::Possible => {
            let tokens = lex(next);
            let is_clause = |first: &Token<'_>| {
                CLAUSES.iter().any(|word| first.is(word)) || matches!(first.text, ";" | ",")
            };
            let is_comment = tokens.is_empty() && !next.trim().is_empty();
            is_comment
                || tokens
                    .first()
                    .is_some_and(|first| is_clause(first) || next.starts_with([' ', '\t']))
        }
    }
}

/// The words that can only continue a SQL statement.
const CLAUSES: [&str; 21] = [
    "and",
    "cross",
    "except",
    "fetch",
    "from",
    "full",
    "group",
    "having",
    "inner",
    "intersect",
    "join",
    "left",
    "limit",
    "offset",
    "on",
    "or",
    "order",
    "qualify",
    "right",
    "union",
    "where",
];

enum StatementEnd {
    Reached,
    /// The SQL may or may not go on.
    Possible,
    Missing,
}

fn statement_end(text: &str) -> StatementEnd {
    let tokens = lex(text);
    let Some(last) = tokens
        .last()
        .filter(|last| last.kind != Kind::Open && !last.is(";"))
    else {
        return StatementEnd::Reached;
    };
    if last.is("|") || last.is(",") || tokens.iter().map(Token::depth).sum::<isize>() > 0 {
        return StatementEnd::Missing;
    }

    let (_, query) = named(&tokens);
    if !is_sql(query) || find(query, "|").next().is_some() {
        return StatementEnd::Reached;
    }

    let needs_query = ["union", "intersect", "except"]
        .iter()
        .flat_map(|operator| find(query, operator))
        .count()
        >= find(query, "select").count();
    if needs_query {
        StatementEnd::Missing
    } else {
        StatementEnd::Possible
    }
}

/// The indexes of a symbol or keyword outside brackets.
pub(crate) fn find<'a>(tokens: &'a [Token<'_>], text: &'a str) -> impl Iterator<Item = usize> + 'a {
    let mut depth = 0;
    tokens.iter().enumerate().filter_map(move |(at, token)| {
        depth += token.depth();
        (depth == 0 && token.is(text)).then_some(at)
    })
}

/// The parts between the separators that are outside of brackets.
pub(crate) fn split<'a, 'l>(tokens: &'a [Token<'l>], separator: &str) -> Vec<&'a [Token<'l>]> {
    let mut start = 0;
    let ends = find(tokens, separator).chain([tokens.len()]);
    ends.map(|end| {
        tokens
            .get(std::mem::replace(&mut start, end + 1)..end)
            .unwrap_or_default()
    })
    .collect()
}

/// Joins tokens into one line. `write` may return a replacement for the token at an index, and the
/// number of tokens that it replaces.
pub(crate) fn join(
    tokens: &[Token<'_>],
    mut write: impl FnMut(usize) -> Result<Option<(String, usize)>, ReplError>,
) -> Result<String, ReplError> {
    let (mut text, mut at) = (String::new(), 0);
    while let Some(token) = tokens.get(at) {
        if at
            .checked_sub(1)
            .and_then(|before| tokens.get(before))
            .is_some_and(|before| !before.touches(token))
        {
            text.push(' ');
        }
        let (part, count) = write(at)?.unwrap_or_else(|| (token.text.to_owned(), 1));
        text.push_str(&part);
        at += count;
    }
    Ok(text)
}
