//! Hive-style partition directories, such as `day=2026-01-05`.

use std::fmt::Write;

/// The partition value that stands for null.
pub const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// The escaped directory name for a partition value. It never contains `/`.
pub fn directory(column: &str, value: Option<&str>) -> String {
    format!("{}={}", escape(column), escape(value.unwrap_or(NULL)))
}

/// The partition columns and values in the path of a file, outermost first. A value that is not
/// UTF-8 stays escaped.
pub fn values(path: &str) -> impl Iterator<Item = (String, Option<String>)> {
    escaped_values(path).map(|(column, value)| (column, value.map(unescape)))
}

/// Like [`values`], for binary columns.
pub fn binary_values(path: &str) -> impl Iterator<Item = (String, Option<Vec<u8>>)> {
    let decode = |value| percent_encoding::percent_decode_str(value).collect();
    escaped_values(path).map(move |(column, value)| (column, value.map(decode)))
}

fn escaped_values(path: &str) -> impl Iterator<Item = (String, Option<&str>)> {
    let directories = path
        .rsplit_once('/')
        .map_or("", |(directories, _)| directories);
    let named = directories
        .split('/')
        .filter_map(|directory| directory.split_once('='));
    named.map(|(column, value)| (unescape(column), (value != NULL).then_some(value)))
}

/// Percent-encodes every character that is special in a file system or a URL, as Hive does.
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
