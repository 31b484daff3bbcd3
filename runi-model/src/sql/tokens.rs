//! Token-level comparison of SQL.
//!
//! The comparison ignores layout, comments, the case of function names, `!=` for `<>`, and
//! enclosing parentheses. It needs no engine and is tried first; if it finds a difference,
//! [`super::CanonicalSql`] decides.
//!
//! A word such as `Limit` may be a keyword or the name of a column, and only the parser knows which.
//! So the case of keywords is ignored only by [`same_syntax`].

use super::SqlEngine;
use super::lexer::{Lexeme, next_lexeme};
use std::borrow::Cow;

#[derive(Debug, Clone, Copy)]
struct Token<'t> {
    kind: Lexeme,
    /// As written, with its quotes.
    text: &'t str,
}

impl<'t> Token<'t> {
    /// Ignores the case.
    fn is_word(self, words: &[&str]) -> bool {
        self.kind == Lexeme::Word
            && words
                .iter()
                .any(|word| self.text.eq_ignore_ascii_case(word))
    }

    fn is_symbol(self, symbols: &[&str]) -> bool {
        self.kind == Lexeme::Symbol && symbols.contains(&self.text)
    }

    /// The identifier that a word or a double-quoted token denotes.
    fn name(self) -> Option<Cow<'t, str>> {
        match self.kind {
            Lexeme::Word => Some(Cow::Borrowed(self.text)),
            Lexeme::Quoted => Some(Cow::Owned(
                self.text
                    .strip_prefix('"')?
                    .strip_suffix('"')?
                    .replace("\"\"", "\""),
            )),
            _ => None,
        }
    }
}

/// Normalizes SQL at the token level. Equal forms mean the same SQL.
#[must_use]
pub fn token_form(sql: &str) -> String {
    // In prefixed strings such as `E'…'`, a backslash may escape a quote, so such SQL is not
    // normalized.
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
        } else if is_function_name(*token, tokens.get(at + 1), is_query) {
            out.push_str(&token.text.to_lowercase());
        } else {
            out.push_str(token.text);
        }
    }

    out
}

/// Whether two SQL strings differ only in layout and comments.
#[must_use]
pub fn same_tokens(a: &str, b: &str) -> bool {
    a == b || token_form(a) == token_form(b)
}

/// Whether two expressions or queries differ only in layout, comments and the case of keywords.
#[must_use]
pub fn same_syntax(engine: &dyn SqlEngine, a: &str, b: &str) -> bool {
    if same_tokens(a, b) {
        return true;
    }
    if !token_form(a).eq_ignore_ascii_case(&token_form(b)) {
        return false;
    }

    let printed = engine.reprint(a).zip(engine.reprint(b));
    printed.is_some_and(|(a, b)| same_tokens(&a, &b))
}

/// Replaces each identifier for which `replacement` returns a string, except function names and
/// parts of qualified names. Returns `None` if the SQL cannot be tokenized.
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

/// Whether a token is the name of a function, whose case has no meaning.
fn is_function_name(token: Token<'_>, next: Option<&Token<'_>>, is_query: bool) -> bool {
    // In a query, a name before a parenthesis may be a table with a list of columns.
    let is_function = !is_query && next.is_some_and(|next| next.is_symbol(&["("]));
    is_function && token.kind == Lexeme::Word && !token.text.starts_with('$')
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
    while let Some((kind, text, tail)) = next_lexeme(rest) {
        if follows_word && text.starts_with('\'') {
            return None;
        }
        if kind != Lexeme::Trivia {
            tokens.push(Token { kind, text });
        }
        follows_word = kind == Lexeme::Word;
        rest = tail;
    }
    Some(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_and_comments_are_ignored() {
        for (a, b) in [
            ("a>1 and b is null", "a > 1 and b  is null"),
            ("a -- why\n > 1", "a > 1"),
            ("a /* x /* y */ z */ > 1", "a>1"),
            ("((a > 1))", "a > 1"),
            ("a != 1", "a <> 1"),
            ("LOWER(x)", "lower( x )"),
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
            ("a as Offset", "a as offset"),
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
