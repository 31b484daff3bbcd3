//! Directories such as `day=2026-01-05`, which have a column and its value in their name. Hive and
//! Spark write them, too.

use std::fmt::Write;

/// What all tools write for null.
pub const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// The name of a directory. It has no `/`, whatever the value is.
pub fn directory(column: &str, value: Option<&str>) -> String {
    format!("{}={}", escape(column), escape(value.unwrap_or(NULL)))
}

/// The columns in the directories of a file, from the outside in, each with its value.
pub fn values(path: &str) -> impl Iterator<Item = (String, Option<String>)> {
    let directories = path
        .rsplit_once('/')
        .map_or("", |(directories, _)| directories);
    let named = directories
        .split('/')
        .filter_map(|directory| directory.split_once('='));
    named.map(|(column, value)| (unescape(column), (value != NULL).then(|| unescape(value))))
}

/// Hive's rule: all characters that a file system or a URL could understand otherwise become `%`
/// and their code.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'-' | b'_' | b'.' | b' ' | b'+' | b',' | b'@' => escaped.push(char::from(byte)),
            _ if byte.is_ascii_alphanumeric() => escaped.push(char::from(byte)),
            // Writing into a string cannot fail.
            _ => drop(write!(escaped, "%{byte:02X}")),
        }
    }
    escaped
}

/// Decodes escapes such as `%2F`. Malformed escapes are kept as they are.
fn unescape(text: &str) -> String {
    percent_encoding::percent_decode_str(text)
        .decode_utf8()
        .map_or_else(|_| text.to_owned(), String::from)
}
