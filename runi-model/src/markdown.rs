//! Escapes untrusted text for Markdown.
//!
//! See the [GitHub Flavored Markdown specification](https://github.github.com/gfm/).

/// Any text as a code span on one line, also inside a table. Mentions and links have no effect in
/// it.
#[must_use]
pub fn code(content: &str) -> String {
    let flat: String = content
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    let flat = flat.replace('|', "\\|");
    let longest = flat
        .split(|c| c != '`')
        .map(str::len)
        .max()
        .unwrap_or_default();
    let fence = "`".repeat(longest + 1);
    let pad = if flat.starts_with('`') || flat.ends_with('`') || flat.trim().is_empty() {
        " "
    } else {
        ""
    };
    format!("{fence}{pad}{flat}{pad}{fence}")
}

/// Prose on one line. Code spans are kept, and all other Markdown and HTML is escaped.
#[must_use]
pub fn text(content: &str) -> String {
    let mut out = String::with_capacity(content.len());
    let closed = content.matches('`').count().is_multiple_of(2);
    for (index, part) in content.split('`').enumerate() {
        if index % 2 == 1 && closed {
            out.push_str(&code(part));
            continue;
        }

        if index > 0 && !closed {
            out.push_str("\\`");
        }
        for c in part.chars() {
            match c {
                '<' => out.push_str("&lt;"),
                '>' => out.push_str("&gt;"),
                '&' => out.push_str("&amp;"),
                // The entity prevents mentions, and unlike a zero-width joiner it is visible in the
                // source.
                '@' => out.push_str("&#64;"),
                '#' => out.push_str("&#35;"),
                '|' | '*' | '_' | '[' | ']' | '\\' | '~' | '!' => {
                    out.push('\\');
                    out.push(c);
                }
                c if c.is_control() => out.push(' '),
                c => out.push(c),
            }
        }
    }

    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_in_prose_is_escaped() {
        assert_eq!(
            text("ask @org/team <img src=x> a|b #1"),
            "ask &#64;org/team &lt;img src=x&gt; a\\|b &#35;1"
        );
        assert_eq!(text("`a|b` is\nnew"), "`a\\|b` is new");
        assert_eq!(text("a lone ` quote"), "a lone \\` quote");
        assert_eq!(code("a`b"), "``a`b``");
        assert_eq!(code("``"), "``` `` ```");
    }
}
