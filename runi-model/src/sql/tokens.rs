//! Compares SQL texts by their tokens.
//!
//! The comparison ignores layout, comments, the case of reserved words, `!=` for `<>`, and parentheses around the whole text. It needs no
//! engine and is tried first; if it finds a difference, the texts are compared by [`super::Canonical`].

use std::borrow::Cow;

/// Reserved words of SQL. A column with such a name needs quotes, so their case can be ignored.
#[rustfmt::skip]
pub(super) const RESERVED: &[&str] = &[
    "all", "and", "as", "asc", "between", "by", "case", "cast", "cross", "desc", "distinct", "else", "end", "except", "exists", "false",
    "from", "full", "group", "having", "ilike", "in", "inner", "intersect", "is", "join", "like", "limit", "natural", "not", "null",
    "nulls", "offset", "on", "or", "order", "outer", "over", "partition", "select", "then", "true", "try_cast", "union", "using", "when",
    "where", "with",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TokenKind {
    /// A word without quotes, or a parameter.
    Word,
    /// Text in single or double quotes.
    Quoted,
    Number,
    Symbol,
}

#[derive(Debug, Clone, Copy)]
struct Token<'t> {
    kind: TokenKind,
    /// As written, with its quotes.
    text: &'t str,
}

impl<'t> Token<'t> {
    /// Ignores the case.
    fn is_word(self, words: &[&str]) -> bool {
        self.kind == TokenKind::Word
            && words
                .iter()
                .any(|word| self.text.eq_ignore_ascii_case(word))
    }

    fn is_symbol(self, symbols: &[&str]) -> bool {
        self.kind == TokenKind::Symbol && symbols.contains(&self.text)
    }

    /// The name that a word or a text in double quotes stands for.
    fn name(self) -> Option<Cow<'t, str>> {
        match self.kind {
            TokenKind::Word => Some(Cow::Borrowed(self.text)),
            TokenKind::Quoted => Some(Cow::Owned(
                self.text
                    .strip_prefix('"')?
                    .strip_suffix('"')?
                    .replace("\"\"", "\""),
            )),
            TokenKind::Number | TokenKind::Symbol => None,
        }
    }
}

/// Texts with equal token forms are the same SQL.
#[must_use]
pub fn token_form(sql: &str) -> String {
    // In strings with a prefix, such as `E'…'`, a backslash may escape a quote. Such texts stay unchanged.
    let Some(tokens) = tokens(sql) else {
        return format!("\u{1e}{sql}");
    };
    let is_query = tokens.iter().any(|token| token.is_word(&["from"]));
    let mut tokens = tokens.as_slice();
    while let Some(inner) = without_parentheses(tokens) {
        tokens = inner;
    }
    let mut out = String::with_capacity(sql.len());
    for (at, token) in tokens.iter().enumerate() {
        // The separator does not occur in tokens, so that `a b` differs from `ab`.
        if at > 0 {
            out.push('\u{1f}');
        }
        if token.is_symbol(&["!="]) {
            out.push_str("<>");
        } else if ignores_case(*token, tokens.get(at + 1), is_query) {
            out.push_str(&token.text.to_lowercase());
        } else {
            out.push_str(token.text);
        }
    }
    out
}

/// Whether two texts differ only in layout, comments and the case of keywords.
#[must_use]
pub fn same_tokens(a: &str, b: &str) -> bool {
    a == b || token_form(a) == token_form(b)
}

/// Replaces each name for which `replacement` returns a text, unless the name is called or part of a qualified name. `None` when the text
/// cannot be split into tokens.
pub fn replace_names(
    sql: &str,
    replacement: impl Fn(&str) -> Option<&'static str>,
) -> Option<String> {
    let tokens = tokens(sql)?;
    let mut out = Vec::with_capacity(tokens.len());
    let mut follows_dot = false;
    for (at, token) in tokens.iter().enumerate() {
        let is_called_or_qualifier = tokens
            .get(at + 1)
            .is_some_and(|next| next.is_symbol(&["(", "."]));
        let name = if follows_dot || is_called_or_qualifier {
            None
        } else {
            token.name()
        };
        out.push(
            name.and_then(|name| replacement(&name))
                .unwrap_or(token.text),
        );
        follows_dot = token.is_symbol(&["."]);
    }
    Some(out.join(" "))
}

/// Whether the case of a token has no meaning, as in keywords and names of functions.
fn ignores_case(token: Token<'_>, next: Option<&Token<'_>>, is_query: bool) -> bool {
    if token.is_word(RESERVED) {
        return true;
    }
    // These words are reserved only before certain others.
    if token.is_word(&["left", "right"])
        && next.is_some_and(|next| next.is_word(&["join", "outer", "semi", "anti"]))
    {
        return true;
    }
    // In a query, a name before a parenthesis may be a table with a list of columns.
    let is_function = !is_query && next.is_some_and(|next| next.is_symbol(&["("]));
    is_function && token.kind == TokenKind::Word && !token.text.starts_with('$')
}

/// The tokens between a pair of parentheses around the whole text.
fn without_parentheses<'a, 't>(tokens: &'a [Token<'t>]) -> Option<&'a [Token<'t>]> {
    let [first, inner @ .., last] = tokens else {
        return None;
    };
    if !first.is_symbol(&["("]) || !last.is_symbol(&[")"]) || inner.is_empty() {
        return None;
    }
    let mut depth = 0_i64;
    for token in inner {
        if token.is_symbol(&["("]) {
            depth += 1;
        } else if token.is_symbol(&[")"]) {
            depth -= 1;
        }
        if depth < 0 {
            return None;
        }
    }
    (depth == 0).then_some(inner)
}

/// `None` when a string has a prefix.
fn tokens(sql: &str) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    let mut rest = sql;
    let mut follows_word = false;
    while let Some(first) = rest.chars().next() {
        let (kind, len) = match first {
            _ if first.is_whitespace() => (None, first.len_utf8()),
            _ if rest.starts_with("--") => (None, rest.find('\n').unwrap_or(rest.len())),
            _ if rest.starts_with("/*") => (None, comment_len(rest)),
            '\'' if follows_word => return None,
            '\'' | '"' => (Some(TokenKind::Quoted), quoted_len(rest, first)),
            '$' | '_' => (Some(TokenKind::Word), word_len(rest)),
            _ if first.is_alphabetic() => (Some(TokenKind::Word), word_len(rest)),
            '0'..='9' => (Some(TokenKind::Number), number_len(rest)),
            _ => (Some(TokenKind::Symbol), symbol_len(rest)),
        };
        let (text, tail) = rest.split_at_checked(len)?;
        tokens.extend(kind.map(|kind| Token { kind, text }));
        follows_word = kind == Some(TokenKind::Word);
        rest = tail;
    }
    Some(tokens)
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

/// The length of a quoted text in bytes. Doubled quotes are part of the text.
fn quoted_len(rest: &str, quote: char) -> usize {
    let mut chars = rest.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        if c == quote && chars.next_if(|(_, next)| *next == quote).is_none() {
            return at + 1;
        }
    }
    rest.len()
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

/// The length of an operator in bytes. Longer operators are tried first, so that `< >` differs from `<>`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_comments_and_the_case_of_keywords_are_ignored() {
        for (a, b) in [
            ("a>1 AND b is NULL", "a > 1 and b IS null"),
            ("a -- why\n > 1", "a > 1"),
            ("a /* x /* y */ z */ > 1", "a>1"),
            ("((a > 1))", "a > 1"),
            ("a != 1", "a <> 1"),
            ("LOWER(x)", "lower( x )"),
            ("a LEFT JOIN b", "a left join b"),
        ] {
            assert_eq!(token_form(a), token_form(b), "{a}");
        }
    }

    #[test]
    fn other_differences_are_not_ignored() {
        for (a, b) in [
            ("a > 1", "A > 1"),
            ("'AND'", "'and'"),
            ("\"A\"", "\"a\""),
            ("(a) > (1)", "a) > (1"),
            ("'a''b'", "'a' 'b'"),
            ("a b", "ab"),
            ("1 2", "12"),
            ("$Rate", "$rate"),
            ("left", "LEFT"),
            ("a < > b", "a <> b"),
            ("E'\\' AND'", "E'\\' and'"),
            ("select a from T (a), t", "select a from t (a), t"),
            ("(a or b) and (c or d)", "a or b) and (c or d"),
        ] {
            assert_ne!(token_form(a), token_form(b), "{a}");
        }
    }

    #[test]
    fn invalid_sql_does_not_panic() {
        for text in [
            "",
            "'",
            "\"é",
            "/*",
            "/* /* */",
            "((",
            "))",
            "é ∑ 1.2.3e",
            "--",
            "$",
        ] {
            let _ = token_form(text);
        }
        assert_eq!(token_form("()"), "(\u{1f})");
    }
}
