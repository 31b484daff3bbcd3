//! Converts regular expressions between ECMA-262 (JSON Schema, ODCS), where a pattern can match
//! anywhere, and Runi, where it must match the whole value.

/// Converts a pattern from ECMA-262. Returns `None` if it is invalid or not supported, like
/// look-around and backreferences.
pub(crate) fn from_ecma(pattern: &str) -> Option<String> {
    let body =
        whole(pattern).map_or_else(|| format!(r"[\s\S]*?(?:{pattern})[\s\S]*"), str::to_owned);
    let ours = ascii_classes(&body);
    // The engine compiles the pattern in the same way.
    runi_model::pattern::compile(&ours).is_ok().then_some(ours)
}

/// Converts a pattern to ECMA-262. Returns `None` if ECMA-262 does not support it or interprets it
/// differently.
pub(crate) fn to_ecma(pattern: &str) -> Option<String> {
    let foreign = [
        "(?", r"\A", r"\z", r"\p", r"\P", r"\d", r"\w", r"\D", r"\W", r"\b", r"\B", r"\x", r"\u",
        r"\U", r"\a", r"\<", r"\>", "&&", "--", "~~", "[[",
    ];
    let plain = pattern.replace("(?:", "(");
    (!foreign.iter().any(|part| plain.contains(part))).then(|| format!("^(?:{pattern})$"))
}

/// The body of a pattern that is anchored at both ends.
fn whole(pattern: &str) -> Option<&str> {
    let body = pattern.strip_prefix('^')?.strip_suffix('$')?;
    if body.ends_with('\\') && !body.ends_with("\\\\") {
        return None;
    }
    if let Some(inner) = body
        .strip_prefix("(?:")
        .and_then(|rest| rest.strip_suffix(')'))
        && is_one_group(inner)
    {
        return Some(inner);
    }
    // In `^a|b$`, each anchor belongs to only one alternative.
    (!has_bare_alternative(body)).then_some(body)
}

/// Whether the parentheses in `inner` are balanced, so that the ones around it belong together.
fn is_one_group(inner: &str) -> bool {
    special_characters(inner).try_fold(0, |_, (_, depth)| (depth >= 0).then_some(depth)) == Some(0)
}

fn has_bare_alternative(body: &str) -> bool {
    special_characters(body).any(|(c, depth)| c == '|' && depth == 0)
}

/// The characters that are neither escaped nor in a character class, each with the number of groups
/// that are open after it.
fn special_characters(pattern: &str) -> impl Iterator<Item = (char, i64)> {
    let (mut escaped, mut class, mut depth) = (false, false, 0);
    pattern.chars().filter_map(move |c| {
        let special = !escaped && !class;
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '[' => class = true,
            ']' => class = false,
            '(' if special => depth += 1,
            ')' if special => depth -= 1,
            _ => {}
        }
        special.then_some((c, depth))
    })
}

/// Adapts character classes. In ECMA-262, `\d` and `\w` match only ASCII, but here they match
/// Unicode. A `[` inside a class is an ordinary character in ECMA-262, but here it opens a nested
/// class.
fn ascii_classes(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut class = false;
    let mut chars = pattern.chars();

    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('d') => out.push_str("[0-9]"),
                Some('D') => out.push_str("[^0-9]"),
                Some('w') => out.push_str("[A-Za-z0-9_]"),
                Some('W') => out.push_str("[^A-Za-z0-9_]"),
                Some('/') => out.push('/'),
                Some(other) => {
                    out.push('\\');
                    out.push(other);
                }
                None => out.push('\\'),
            },
            '[' if class => out.push_str("\\["),
            '[' => {
                class = true;
                out.push('[');
            }
            ']' => {
                class = false;
                out.push(']');
            }
            '&' | '~' if class => {
                out.push('\\');
                out.push(c);
            }
            other => out.push(other),
        }
    }

    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchors_decide_whether_a_pattern_is_searched() {
        assert_eq!(from_ecma("^[A-Z]{3}$").as_deref(), Some("[A-Z]{3}"));
        assert_eq!(from_ecma(r"^\d+$").as_deref(), Some("[0-9]+"));
        assert_eq!(
            from_ecma("^a|b$").as_deref(),
            Some(r"[\s\S]*?(?:^a|b$)[\s\S]*")
        );
        assert_eq!(from_ecma("^(?:a|b)$").as_deref(), Some("a|b"));
        assert_eq!(
            from_ecma("^(?:a)|(?:b)$").as_deref(),
            Some(r"[\s\S]*?(?:^(?:a)|(?:b)$)[\s\S]*")
        );
        assert_eq!(from_ecma("x").as_deref(), Some(r"[\s\S]*?(?:x)[\s\S]*"));
        assert_eq!(from_ecma("^[[a]+$").as_deref(), Some(r"[\[a]+"));
        assert_eq!(from_ecma("^(?=a)b$"), None);
        assert_eq!(from_ecma("^(a$"), None);
    }

    #[test]
    fn exported_patterns_are_imported_unchanged() {
        for pattern in ["[A-Z.]{1,8}", "a|b", "(a)|(b)", r"\.x\\", "[^a-z]+", ""] {
            let ecma = to_ecma(pattern).unwrap();
            assert_eq!(from_ecma(&ecma).as_deref(), Some(pattern));
        }
        assert_eq!(to_ecma(r"\d+"), None);
        assert_eq!(to_ecma("(?i)a"), None);
    }
}
