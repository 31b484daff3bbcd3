//! Quoted text, comments and docstrings.

/// Removes the quotes and resolves `\"`, `\\` and doubled quotes. Text without quotes stays
/// unchanged.
#[must_use]
pub fn unquote(text: &str) -> String {
    let Some(quote) = text.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        return text.to_owned();
    };
    let inner = text.get(1..).unwrap_or_default();
    let inner = inner.strip_suffix(quote).unwrap_or(inner);
    if !inner.contains('\\') && !inner.contains(quote) {
        return inner.to_owned();
    }
    let mut out = String::with_capacity(inner.len());
    let mut chars = inner.chars().peekable();
    while let Some(c) = chars.next() {
        let is_escaped = |next: &char| {
            c == quote && *next == quote || quote == '"' && c == '\\' && matches!(next, '"' | '\\')
        };
        out.push(chars.next_if(is_escaped).unwrap_or(c));
    }
    out
}

/// Whether a line begins with a `#` that is not one of PostgreSQL's JSON operators before a path, as
/// in `#>> '{items,0}'`. As a comment, an operator would silently drop the rest of its expression.
#[must_use]
pub(crate) fn is_comment_line(text: &str) -> bool {
    let is_path = |operand: &str| {
        let operand = operand.trim_start_matches(' ');
        let start = operand.get(.."array[".len()).unwrap_or_default();
        operand.starts_with('\'') || start.eq_ignore_ascii_case("array[")
    };
    let mut operands = ["#>>", "#>", "#-"]
        .into_iter()
        .filter_map(|it| text.strip_prefix(it));

    text.starts_with('#') && !operands.any(is_path)
}

/// Whether a comment begins here within code, where the path of `#>` can be any expression.
#[must_use]
pub fn begins_comment(text: &str) -> bool {
    is_comment_line(text) && !text.starts_with("#>")
}

/// Removes the comment and the whitespace at the end of a line.
#[must_use]
pub fn without_comment(line: &str) -> &str {
    let is_comment = |at: usize| {
        line.get(..at)
            .is_some_and(|before| before.ends_with(char::is_whitespace))
    };
    let end = line
        .match_indices('#')
        .map(|(at, _)| at)
        .find(|at| is_comment(*at))
        .unwrap_or(line.len());
    line.get(..end).unwrap_or_default().trim_end()
}

/// Puts a string in double quotes; [`unquote`] is the inverse.
#[must_use]
pub fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// The text of a docstring without its quotes, blank first and last lines, and common indentation.
#[must_use]
pub fn dedent(docstring: &str) -> String {
    let inner = docstring.strip_prefix("\"\"\"").unwrap_or(docstring);
    let inner = inner.strip_suffix("\"\"\"").unwrap_or(inner);
    let mut lines = inner.lines();
    let first = lines.next().unwrap_or_default().trim();
    let rest: Vec<&str> = lines.collect();
    let common = common_indentation(&rest);
    let mut out = vec![first];
    out.extend(rest.iter().map(|line| {
        line.get(common..)
            .unwrap_or_else(|| line.trim_start())
            .trim_end()
    }));
    without_blank_ends(&out).join("\n")
}

/// The smallest indentation of the lines that are not blank, in bytes.
pub(super) fn common_indentation(lines: &[&str]) -> usize {
    let indentation = |line: &&str| line.len() - line.trim_start().len();
    lines
        .iter()
        .filter(|line| !line.trim().is_empty())
        .map(indentation)
        .min()
        .unwrap_or(0)
}

/// The lines without the empty ones at the beginning and the end.
pub(super) fn without_blank_ends<'l, 't>(lines: &'l [&'t str]) -> &'l [&'t str] {
    let start = lines
        .iter()
        .position(|line| !line.is_empty())
        .unwrap_or(lines.len());
    let end = lines
        .iter()
        .rposition(|line| !line.is_empty())
        .map_or(start, |last| last + 1);
    lines.get(start..end).unwrap_or_default()
}
