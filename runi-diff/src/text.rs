//! Phrases that many messages share.

use std::fmt::Display;

/// The maximum length of a quoted string in a message, in characters.
const LONGEST: usize = 80;

/// The maximum number of names that a message lists.
const MAX_NAMES: usize = 8;

/// The value in backticks, or `unset`.
pub(crate) fn code_or_unset(value: Option<impl Display>) -> String {
    value.map_or_else(|| "unset".to_owned(), |value| format!("`{value}`"))
}

/// Truncates a long line with `…`.
pub(crate) fn shortened(line: String) -> String {
    if line.chars().count() <= LONGEST {
        return line;
    }
    line.chars().take(LONGEST - 1).chain(['…']).collect()
}

/// Names as prose: `a`, `b` and `c`. A long list ends with "and 13 more".
pub(crate) fn listed<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    let mut names: Vec<String> = names
        .into_iter()
        .map(|name| format!("`{}`", name.as_ref()))
        .collect();
    if names.len() > MAX_NAMES {
        let more = names.split_off(MAX_NAMES - 1).len();
        names.push(format!("{more} more"));
    }
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => "none".to_owned(),
    }
}

/// The key of a tag in the compiler's `Spans`, which numbers repeated tags: `@accept`, `@accept#2`.
/// `index` starts at 0.
pub(crate) fn tag_key(tag: &str, index: usize) -> String {
    if index == 0 {
        tag.to_owned()
    } else {
        format!("{tag}#{}", index + 1)
    }
}

/// The name of a sink or step without the suffix that the compiler adds to duplicate names, such as
/// `#2`.
pub(crate) fn base_name(name: &str) -> &str {
    name.split_once('#').map_or(name, |(name, _)| name)
}

/// Whether `path` is a part, or is inside it: `trades` and `trades.price` are parts of `trades`.
pub(crate) fn is_part_of(path: &str, part: &str) -> bool {
    path.strip_prefix(part)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}
