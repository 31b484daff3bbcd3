//! Quotes identifiers, strings and comments. They come from an untrusted workspace, and could
//! otherwise inject SQL or client commands.
//!
//! No result contains a line break, so none can start a line with a command such as `\!` or
//! `.shell`.

/// PostgreSQL silently truncates longer identifiers.
const NAME_BYTES: usize = 63;

pub(crate) fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces unprintable characters with spaces, for comments and messages.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(is_unprintable, " ")
}

/// Quotes an identifier.
pub(crate) fn name(name: &str) -> String {
    format!("\"{}\"", catalog_name(name).replace('"', "\"\""))
}

/// An identifier as the database stores it. One that is too long or has control characters gets a
/// hash suffix, so that distinct names stay distinct.
pub(crate) fn catalog_name(name: &str) -> String {
    let mut shown = one_line(name);
    if shown != name || shown.len() > NAME_BYTES || shown.is_empty() {
        let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        while shown.len() > NAME_BYTES - 9 {
            shown.pop();
        }
        shown = format!("{shown}~{hash:08x}");
    }
    shown
}

pub(crate) fn text(text: &str) -> String {
    let mut quoted = String::from("'");
    for character in text.chars() {
        match character {
            '\'' => quoted.push_str("''"),
            _ if is_unprintable(character) => {
                quoted.push_str(&format!("' || chr({}) || '", u32::from(character)))
            }
            _ => quoted.push(character),
        }
    }
    if text.contains(is_unprintable) {
        format!("({quoted}')")
    } else {
        format!("{quoted}'")
    }
}

pub(crate) fn names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

pub(crate) fn texts<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().map(text).collect::<Vec<_>>().join(", ")
}

/// Indents SQL that this crate has written. Its line breaks are never inside quotes.
pub(crate) fn indented(sql: &str) -> String {
    format!("  {}", sql.replace('\n', "\n  "))
}

/// `select` with a line for each item.
pub(crate) fn select(items: &[String], from: &str) -> String {
    format!("select\n{}\nfrom {from}", indented(&items.join(",\n")))
}

/// The item of a `select` that gives `sql` this name.
pub(crate) fn item(sql: &str, column: &str) -> String {
    let column = name(column);
    if sql == column {
        column
    } else {
        format!("{sql} as {column}")
    }
}
