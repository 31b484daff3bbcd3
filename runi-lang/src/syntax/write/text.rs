//! Writes names, values, docstrings and types.

use super::UnwritablePart;
use crate::syntax::text::{common_indentation, quote, without_blank_ends};
use runi_model::types::DataType;

/// The maximum nesting depth of types. It is lower than the parser's limit.
const MAX_DEPTH: usize = 100;

/// Converts foreign text into text that a docstring can contain: `\n` as line end, no whitespace at
/// the end of lines, no blank first or last line, and `'''` in place of `"""`.
#[must_use]
pub fn prose(text: &str) -> String {
    let text = text
        .replace("\r\n", "\n")
        .replace(['\r', '\0'], "\n")
        .replace("\"\"\"", "'''");
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    let lines = without_blank_ends(&lines);
    let common = common_indentation(lines);
    lines
        .iter()
        .map(|line| line.get(common..).unwrap_or_else(|| line.trim_start()))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Puts a description on one line: runs of whitespace become one space.
#[must_use]
pub fn words(text: &str) -> String {
    text.split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Quotes a string. `None` when it contains a line end or a zero byte, for which there is no
/// escape.
#[must_use]
pub fn text(text: &str) -> Option<String> {
    (!text.contains(['\n', '\r', '\0'])).then(|| quote(text))
}

/// The value of an argument, quoted if it contains special characters. `None` as for [`text`].
#[must_use]
pub fn argument(argument: &str) -> Option<String> {
    argument_with(argument, &[])
}

/// `allowed` are further characters that need no quotes.
fn argument_with(argument: &str, allowed: &[char]) -> Option<String> {
    let is_plain =
        |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.') || allowed.contains(&c);
    let needs_quotes =
        argument.is_empty() || !argument.chars().all(is_plain) || argument.contains("--");
    if needs_quotes {
        text(argument)
    } else {
        Some(argument.to_owned())
    }
}

/// The name of a field, quoted unless it is one word that is not narration.
pub(super) fn name(at: &str, text: &str) -> Result<String, UnwritablePart> {
    let is_narration = matches!(text, "Given" | "When" | "Then" | "And" | "But");
    if is_ident(text) && !is_narration {
        Ok(text.to_owned())
    } else {
        quoted(at, text)
    }
}

/// Whether a string has only letters, digits and `_`, and does not begin with a digit.
pub(super) fn is_ident(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// The value of an argument, quoted if it contains special characters. `at` is the part that an
/// error names.
pub(super) fn value(at: &str, text: &str) -> Result<String, UnwritablePart> {
    value_with(at, text, &[])
}

/// As [`value`]; `allowed` are further characters that need no quotes.
pub(super) fn value_with(
    at: &str,
    value: &str,
    allowed: &[char],
) -> Result<String, UnwritablePart> {
    argument_with(value, allowed).ok_or_else(|| unquotable(at, value))
}

pub(super) fn quoted(at: &str, value: &str) -> Result<String, UnwritablePart> {
    text(value).ok_or_else(|| unquotable(at, value))
}

fn unquotable(at: &str, value: &str) -> UnwritablePart {
    UnwritablePart::new(
        at,
        format!("{value:?} contains a line break or a zero byte"),
    )
}

/// A docstring for a line that is indented by two spaces.
pub(super) fn docstring(at: &str, doc: &str) -> Result<String, UnwritablePart> {
    if doc.contains("\"\"\"") {
        return Err(UnwritablePart::new(at, "the docstring contains `\"\"\"`"));
    }
    if doc.contains(['\r', '\0']) {
        return Err(UnwritablePart::new(
            at,
            "the docstring contains a carriage return or a zero byte",
        ));
    }

    let is_indented = |line: &str| line.starts_with(char::is_whitespace);
    let (first, rest) = doc.split_once('\n').unwrap_or((doc, ""));
    // The parser removes the common indentation of all lines but the first, so such a text begins
    // on a line of its own.
    let is_rest_indented = !rest.trim_matches('\n').is_empty()
        && rest
            .lines()
            .all(|line| line.is_empty() || is_indented(line));
    let own_line = is_indented(first) || is_rest_indented;

    let mut out = String::from("\"\"\"");
    for (n, line) in doc.split('\n').enumerate() {
        if n > 0 || own_line {
            out.push('\n');
            out.push_str(if line.is_empty() { "" } else { "  " });
        }
        out.push_str(line);
    }

    // A quote at the end would close the docstring too early.
    let close = if own_line || doc.ends_with('"') {
        "\n  \"\"\""
    } else {
        "\"\"\""
    };
    Ok(out + close)
}

/// A type whose values and names are quoted where necessary.
pub(super) fn data_type(at: &str, ty: &DataType) -> Result<String, UnwritablePart> {
    nested(at, ty, 0)
}

fn nested(at: &str, ty: &DataType, depth: usize) -> Result<String, UnwritablePart> {
    if depth > MAX_DEPTH {
        return Err(UnwritablePart::new(at, "the type nests too deeply"));
    }

    Ok(match ty {
        DataType::Decimal { precision, scale }
            if !(1..=38).contains(precision) || *scale < 0 || *scale > *precision as i8 =>
        {
            return Err(UnwritablePart::new(
                at,
                format!("`{ty}` needs a precision from 1 to 38, and a scale up to the precision"),
            ));
        }
        DataType::Timestamp {
            unit,
            zone: Some(zone),
        } => {
            let zone = value_with(at, zone, &['/', '+', ':'])?;
            DataType::Timestamp {
                unit: *unit,
                zone: Some(zone),
            }
            .to_string()
        }
        DataType::Enum(values) if values.is_empty() => {
            return Err(UnwritablePart::new(at, "an enum needs at least one value"));
        }
        DataType::Enum(values) => {
            let values: Result<Vec<String>, UnwritablePart> =
                values.iter().map(|text| value(at, text)).collect();
            format!("enum({})", values?.join(", "))
        }
        DataType::List(item) => format!("list<{}>", nested(at, item, depth + 1)?),
        DataType::Map(key, item) => format!(
            "map<{}, {}>",
            nested(at, key, depth + 1)?,
            nested(at, item, depth + 1)?
        ),
        DataType::Struct(parts) if parts.is_empty() => {
            return Err(UnwritablePart::new(at, "a struct needs at least one field"));
        }
        DataType::Struct(parts) => {
            let part = |(part, ty): &(String, DataType)| {
                // The name of a struct's field never begins a line, so narration words need no
                // quotes here.
                let part = if is_ident(part) {
                    part.clone()
                } else {
                    quoted(at, part)?
                };
                Ok(format!("{part}: {}", nested(at, ty, depth + 1)?))
            };
            let parts: Result<Vec<String>, UnwritablePart> = parts.iter().map(part).collect();
            format!("struct<{}>", parts?.join(", "))
        }
        DataType::Interval | DataType::Null | DataType::Unknown => {
            return Err(UnwritablePart::new(
                at,
                format!("a field cannot have the type `{ty}`"),
            ));
        }
        _ => ty.to_string(),
    })
}
