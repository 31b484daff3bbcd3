//! Parses the keywords in a `runi:"…"` struct tag or a directive comment.

use crate::import::code::KeywordValue;
use std::ops::Range;

/// Splits `a, b=c, d(e, f), g='h, i'` into its items, each with its range.
pub(super) fn parse_keywords(text: &str) -> Vec<(String, KeywordValue, Range<usize>)> {
    let mut found = Vec::new();
    let (mut start, mut depth, mut quote) = (0, 0_usize, None);
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth = depth.saturating_sub(1),
            (None, ',') if depth == 0 => {
                found.extend(parse_keyword(text, start..at));
                start = at + 1;
            }
            _ => {}
        }
    }
    found.extend(parse_keyword(text, start..text.len()));
    found
}

/// Parses one item: `a`, `b=c` or `d(e, f)`. Returns `None` if it is empty.
fn parse_keyword(text: &str, range: Range<usize>) -> Option<(String, KeywordValue, Range<usize>)> {
    let raw = text.get(range.clone())?;
    let item = raw.trim();
    if item.is_empty() {
        return None;
    }

    let start = range.start + raw.len() - raw.trim_start().len();
    let word = item
        .find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap_or(item.len());
    let (word, rest) = item.split_at(if word == 0 { item.len() } else { word });
    let rest = rest.trim_start();

    let value = match rest.chars().next() {
        None => KeywordValue::None,
        Some('=') => {
            KeywordValue::Text(unquoted(rest.get(1..).unwrap_or_default().trim()).to_owned())
        }
        Some('(') => KeywordValue::Args(
            rest.strip_suffix(')')
                .unwrap_or(rest)
                .get(1..)
                .unwrap_or_default()
                .to_owned(),
        ),
        Some(_) => KeywordValue::Text(rest.to_owned()),
    };

    Some((word.to_owned(), value, start..start + item.len()))
}

fn unquoted(text: &str) -> &str {
    let inner = |quote: char| {
        text.strip_prefix(quote)
            .and_then(|rest| rest.strip_suffix(quote))
    };
    inner('\'').or_else(|| inner('"')).unwrap_or(text)
}
