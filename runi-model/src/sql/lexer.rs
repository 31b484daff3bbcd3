//! A SQL lexer that accepts any input, including half-typed lines.

/// The lexical class of a piece of SQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lexeme {
    /// Whitespace or a comment.
    Trivia,
    /// A keyword, an unquoted identifier or a `$parameter`.
    Word,
    /// A string literal or a quoted identifier, with its quotes.
    Quoted,
    /// An opening quote without a closing one, up to the end of the input.
    Unterminated,
    Number,
    /// An operator or punctuation.
    Symbol,
}

/// Splits off the first lexeme: its class, its text and the remaining input. `None` at the end.
#[must_use]
pub fn next_lexeme(sql: &str) -> Option<(Lexeme, &str, &str)> {
    let first = sql.chars().next()?;
    let (kind, len) = match first {
        _ if first.is_whitespace() => (Lexeme::Trivia, first.len_utf8()),
        _ if sql.starts_with("--") => (Lexeme::Trivia, sql.find('\n').unwrap_or(sql.len())),
        _ if sql.starts_with("/*") => (Lexeme::Trivia, comment_len(sql)),
        '\'' | '"' => match quoted_len(sql, first) {
            Some(len) => (Lexeme::Quoted, len),
            None => (Lexeme::Unterminated, sql.len()),
        },
        '$' | '_' => (Lexeme::Word, word_len(sql)),
        _ if first.is_alphabetic() => (Lexeme::Word, word_len(sql)),
        '0'..='9' => (Lexeme::Number, number_len(sql)),
        _ => (Lexeme::Symbol, symbol_len(sql)),
    };

    let (text, rest) = sql.split_at_checked(len)?;
    Some((kind, text, rest))
}

/// The length of a word or parameter in bytes.
fn word_len(rest: &str) -> usize {
    rest.char_indices()
        .skip(1)
        .find(|(_, c)| !(c.is_alphanumeric() || *c == '_'))
        .map_or(rest.len(), |(at, _)| at)
}

fn number_len(rest: &str) -> usize {
    rest.find(|c: char| !(c.is_ascii_alphanumeric() || c == '.' || c == '_'))
        .unwrap_or(rest.len())
}

/// The length of a quoted token in bytes. A doubled quote is an escape.
fn quoted_len(rest: &str, quote: char) -> Option<usize> {
    let mut chars = rest.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        if c == quote && chars.next_if(|(_, next)| *next == quote).is_none() {
            return Some(at + 1);
        }
    }
    None
}

/// The length of a block comment in bytes. Comments may be nested.
fn comment_len(rest: &str) -> usize {
    let (mut depth, mut at) = (0_usize, 0_usize);
    while let Some(tail) = rest.get(at..).filter(|tail| !tail.is_empty()) {
        if tail.starts_with("/*") {
            depth += 1;
            at += 2;
        } else if tail.starts_with("*/") {
            depth -= 1;
            at += 2;
            if depth == 0 {
                return at;
            }
        } else {
            at += tail.chars().next().map_or(1, char::len_utf8);
        }
    }
    rest.len()
}

/// The length of an operator in bytes. Longer operators are tried first, so that `< >` differs from
/// `<>`.
fn symbol_len(rest: &str) -> usize {
    const LONG: &[&str] = &[
        "->>", "!~*", "<=>", "<>", "!=", "<=", ">=", "==", "||", "::", "->", "@>", "<@", "!~",
        "~*", "&&", "<<", ">>", "=>",
    ];
    match LONG.iter().find(|long| rest.starts_with(**long)) {
        Some(long) => long.len(),
        None => rest.chars().next().map_or(1, char::len_utf8),
    }
}
