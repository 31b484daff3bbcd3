//! Converts names, types and descriptions to contract syntax.

use crate::names::capitalized;
use runi_lang::syntax::text::quote;
pub(crate) use runi_lang::syntax::write::{prose, words as one_line};
use runi_model::types::DataType;

/// A type in contract syntax, with quotes where they are needed.
pub(crate) fn data_type(ty: &DataType) -> String {
    match ty {
        DataType::Enum(values) => {
            let values: Vec<String> = values.iter().map(|value| quoted(value)).collect();
            format!("enum({})", values.join(", "))
        }
        DataType::List(item) => format!("list<{}>", data_type(item)),
        DataType::Map(key, value) => format!("map<{}, {}>", data_type(key), data_type(value)),
        DataType::Struct(parts) => {
            let parts: Vec<String> = parts
                .iter()
                .map(|(name, ty)| format!("{}: {}", quoted(name), data_type(ty)))
                .collect();
            format!("struct<{}>", parts.join(", "))
        }
        other => other.to_string(),
    }
}

/// Quotes a word if it needs quotes.
fn quoted(word: &str) -> String {
    if is_name(word) {
        word.to_owned()
    } else {
        quote(word)
    }
}

/// Whether a word is a valid name without quotes.
pub(crate) fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && word.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// Converts a comment to a docstring. The indentation of the first line is ignored, since it
/// follows the comment's opening characters.
pub(crate) fn comment(text: &str) -> String {
    let text = text.trim();
    let blanks = |line: &str| line.len() - line.trim_start().len();
    let indent = text
        .lines()
        .skip(1)
        .filter(|line| !line.trim().is_empty())
        .map(blanks)
        .min()
        .unwrap_or(0);
    let mut lines = text.lines();
    let first = lines.next().unwrap_or_default().to_owned();
    prose(&lines.fold(first, |all, line| {
        all + "\n" + line.get(indent..).unwrap_or_else(|| line.trim_start())
    }))
}

/// Converts a string to a column name, which must fit on one line.
pub(crate) fn field_name(text: &str) -> String {
    if text.contains(['\n', '\r', '\0']) {
        one_line(text)
    } else {
        text.to_owned()
    }
}

/// Converts the foreign name of a dataset to a contract name: `order-lines` becomes `OrderLines`
/// with `camel`, otherwise `order_lines`.
pub(crate) fn contract_name(text: &str, camel: bool) -> String {
    if is_name(text) && (!camel || text.starts_with(|c: char| c.is_uppercase())) {
        return text.to_owned();
    }
    let words: Vec<&str> = text
        .split(|c: char| !c.is_ascii_alphanumeric() && (camel || c != '_'))
        .filter(|word| !word.is_empty())
        .collect();
    let name = if camel {
        words.into_iter().map(capitalized).collect()
    } else {
        words.join("_")
    };
    match name.chars().next() {
        None => "Imported".to_owned(),
        Some(first) if first.is_ascii_digit() => format!("_{name}"),
        Some(_) => name,
    }
}
