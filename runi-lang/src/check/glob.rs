//! Parts of glob patterns.

/// The limit when `{a,b}` in a pattern is expanded.
const MAX_ALTERNATIVES: usize = 64;

/// Expands `{a,b}` to one pattern per alternative.
pub(super) fn alternatives(pattern: &str) -> Vec<String> {
    let mut unexpanded = vec![pattern.to_owned()];
    let mut expanded = Vec::new();
    while let Some(pattern) = unexpanded.pop() {
        match split_at_braces(&pattern) {
            Some((before, choices, after))
                if unexpanded.len() + expanded.len() < MAX_ALTERNATIVES =>
            {
                unexpanded.extend(
                    choices
                        .iter()
                        .map(|choice| format!("{before}{choice}{after}")),
                );
            }
            _ => expanded.push(pattern),
        }
    }
    expanded
}

/// Splits a pattern at its first pair of braces: the text before, the alternatives, the text after.
fn split_at_braces(pattern: &str) -> Option<(&str, Vec<&str>, &str)> {
    let open = pattern.find('{')?;
    let (mut depth, mut start, mut choices) = (0, open + 1, Vec::new());
    for (at, c) in pattern.char_indices().skip_while(|(at, _)| *at < open) {
        match c {
            '{' => depth += 1,
            ',' if depth == 1 => {
                choices.push(pattern.get(start..at)?);
                start = at + 1;
            }
            '}' => {
                depth -= 1;
                if depth == 0 {
                    choices.push(pattern.get(start..at)?);
                    return Some((pattern.get(..open)?, choices, pattern.get(at + 1..)?));
                }
            }
            _ => {}
        }
    }
    None
}

/// The text with which every path below a directory begins. `.` is the root of the workspace.
pub(super) fn directory_prefix(dir: &str) -> String {
    if dir == "." {
        String::new()
    } else {
        format!("{}/", dir.trim_end_matches('/'))
    }
}
