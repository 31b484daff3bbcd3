//! Locates a nested field in the text of a type, so that a report can point at the changed part of
//! a long line.

use std::ops::Range;

/// The byte range of a nested field, or of the closest parent that exists. `path` has the names
/// below the column.
pub(crate) fn find_nested_field(ty: &str, path: &[&str]) -> Option<Range<usize>> {
    (1..=path.len())
        .rev()
        .find_map(|length| find_path(ty, 0, path.get(..length)?))
}

/// As [`find_nested_field`], but for exactly this path. `text` starts at `offset` in the whole
/// type.
fn find_path(text: &str, offset: usize, path: &[&str]) -> Option<Range<usize>> {
    let (first, rest) = path.split_first()?;
    let open = text.find('<')?;
    let close = text.rfind('>')?;
    let start = offset + open + 1;
    let inner = text.get(open + 1..close)?;
    let pieces = split_at_commas(inner);

    match text.get(..open)?.trim() {
        "list" => find_path(inner, start, path),
        "map" => {
            let (at, value) = pieces.into_iter().nth(1).filter(|_| *first == "value")?;
            if rest.is_empty() {
                Some(trimmed(value, start + at))
            } else {
                find_path(value, start + at, rest)
            }
        }
        "struct" => pieces.into_iter().find_map(|(at, piece)| {
            let colon = position_outside_brackets(piece, ':')?;
            let name = runi_lang::syntax::text::unquote(piece.get(..colon)?.trim());
            if name != **first {
                return None;
            }
            if rest.is_empty() {
                Some(trimmed(piece, start + at))
            } else {
                find_path(piece.get(colon + 1..)?, start + at + colon + 1, rest)
            }
        }),
        _ => None,
    }
}

/// The range of a piece without surrounding whitespace.
fn trimmed(piece: &str, offset: usize) -> Range<usize> {
    let start = offset + piece.len() - piece.trim_start().len();
    start..start + piece.trim().len()
}

/// Splits at top-level commas. Each piece has its offset.
fn split_at_commas(text: &str) -> Vec<(usize, &str)> {
    let (mut pieces, mut start) = (Vec::new(), 0);
    while let Some(rest) = text.get(start..) {
        let end = position_outside_brackets(rest, ',').unwrap_or(rest.len());
        pieces.extend(rest.get(..end).map(|piece| (start, piece)));
        start += end + 1;
    }
    pieces
}

/// The position of the first `wanted` outside brackets and quotes.
fn position_outside_brackets(text: &str, wanted: char) -> Option<usize> {
    let (mut depth, mut quoted, mut escaped) = (0_usize, false, false);
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            _ if quoted => {}
            '<' | '(' => depth += 1,
            '>' | ')' => depth = depth.saturating_sub(1),
            _ if depth == 0 && c == wanted => return Some(at),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_fields_are_found_at_any_depth() {
        let ty = "list<struct<id: string, \"odd, name\": enum(a, \"b>\"), meta : map<string, struct<value: int64, at: date>>>>";
        let at = |path: &[&str]| {
            find_nested_field(ty, path)
                .and_then(|range| ty.get(range))
                .unwrap_or_default()
        };

        assert_eq!(at(&["id"]), "id: string");
        assert_eq!(at(&["odd, name"]), "\"odd, name\": enum(a, \"b>\")");
        assert_eq!(at(&["meta", "value"]), "struct<value: int64, at: date>");
        assert_eq!(at(&["meta", "value", "at"]), "at: date");
        assert_eq!(
            at(&["meta", "value", "gone"]),
            "struct<value: int64, at: date>",
            "the closest parent that exists"
        );

        for none in [&["gone"][..], &[]] {
            assert_eq!(find_nested_field(ty, none), None);
        }
        for broken in [
            "",
            "<",
            "struct<",
            "struct<a>",
            "struct<:>",
            "list<>",
            "map<string>",
            ">struct<",
        ] {
            assert_eq!(find_nested_field(broken, &["a", "value"]), None, "{broken}");
        }
    }
}
