//! Reads struct tags: `json:"price,omitempty" validate:"gt=0" pii:"email"`.
//!
//! See the [struct tag convention](https://pkg.go.dev/reflect#StructTag).

use super::{keywords, validate};
use crate::import::code::{
    self, AnnotationKind, CodeAnnotation, KeywordValue, SourceType, StructMember,
};
use runi_lang::syntax::write;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::interop::{FOREIGN_VALUE, foreign_value};

/// Keys of struct tags that are also keywords of [`code::field_keyword`].
const KEYWORDS: [&str; 10] = [
    "pii",
    "access",
    "enum",
    "desc",
    "description",
    "unit",
    "class",
    "classification",
    "default",
    "format",
];

struct StructTag {
    key: String,
    value: String,
    /// The range of the value.
    range: TextRange,
    /// The offset of the value; `None` if the literal contains escapes.
    start: Option<usize>,
}

/// Reads a tag into a member. Returns `false` if the field is left out.
pub(super) fn read(
    path: &str,
    literal: &str,
    start: usize,
    member: &mut StructMember,
    problems: &mut Vec<Diagnostic>,
) -> bool {
    let pairs = match parse_pairs(literal, start) {
        Ok(pairs) => pairs,
        Err(range) => {
            let message = "invalid struct tag: write pairs `key:\"value\"`, separated by spaces";
            problems.push(Diagnostic::new(
                &FOREIGN_VALUE,
                DiagnosticSpan::range(path, range),
                message,
            ));
            return true;
        }
    };

    if !read_column_name(&pairs, member) {
        return false;
    }

    for pair in &pairs {
        if pair.key == "runi" && !read_runi_keywords(pair, member) {
            return false;
        }
        match pair.key.as_str() {
            "mask" => {
                let args: Option<Vec<String>> = pair
                    .value
                    .split(',')
                    .map(|arg| mask_argument(arg.trim()))
                    .collect();
                annotate(
                    member,
                    pair,
                    AnnotationKind::Tag(format!("@mask({})", args.unwrap_or_default().join(", "))),
                );
            }
            "validate" | "binding" => {
                validate::read(path, &pair.value, pair.range, pair.start, member, problems)
            }
            "pii" if pair.value == "false" => {}
            key if KEYWORDS.contains(&key) && pair.value.trim().is_empty() => {
                let what = format!("value for `{key}`");
                problems.push(foreign_value(
                    DiagnosticSpan::range(path, pair.range),
                    &what,
                    "",
                    "the value is empty",
                    &[],
                ));
            }
            key if KEYWORDS.contains(&key) => {
                let meaning = code::field_keyword(
                    &member.column,
                    key,
                    &KeywordValue::Text(pair.value.clone()),
                );
                annotate(member, pair, meaning);
            }
            _ => {}
        }
    }

    // A pointer to a pointer is still one optional value.
    if let SourceType::Optional(inner) = &member.source_type
        && matches!(**inner, SourceType::Optional(_))
    {
        member.source_type = (**inner).clone();
    }
    true
}

/// Reads the name of the column. JSON takes precedence, then CSV and databases. Returns `false` if
/// JSON leaves the field out.
fn read_column_name(pairs: &[StructTag], member: &mut StructMember) -> bool {
    for key in ["json", "csv", "db"] {
        let Some(pair) = pairs.iter().find(|pair| pair.key == key) else {
            continue;
        };
        let (name, options) = pair.value.split_once(',').unwrap_or((&pair.value, ""));
        if pair.value == "-" && key == "json" {
            return false;
        }
        if !name.is_empty() && (name != "-" || key == "json") && !member.renamed {
            name.clone_into(&mut member.column);
            member.renamed = true;
            // An embedded struct with a name is an ordinary field.
            member.flatten = false;
        }

        if key != "json" {
            continue;
        }
        for option in options.split(',') {
            match option {
                "omitempty" | "omitzero" => member.optional = true,
                "inline" => member.flatten = true,
                "string" => {
                    let loss = "the option `string` is dropped: contracts do not define how JSON \
                         is written";
                    annotate(member, pair, AnnotationKind::Loss(loss.to_owned()));
                }
                _ => {}
            }
        }
    }

    true
}

/// Reads `runi:"…"`. Returns `false` if it leaves the field out.
fn read_runi_keywords(pair: &StructTag, member: &mut StructMember) -> bool {
    for (word, value, at) in keywords::parse_keywords(&pair.value) {
        match (word.as_str(), &value) {
            ("-" | "skip", KeywordValue::None) => return false,
            ("name", KeywordValue::Text(name)) => {
                name.clone_into(&mut member.column);
                member.renamed = true;
            }
            _ => {
                let range = pair.start.map_or(pair.range, |start| {
                    code::range(start + at.start, start + at.end)
                });
                let meaning = code::field_keyword(&member.column, &word, &value);
                member.annotations.push(CodeAnnotation { meaning, range });
            }
        }
    }
    true
}

fn annotate(member: &mut StructMember, pair: &StructTag, meaning: AnnotationKind) {
    member.annotations.push(CodeAnnotation {
        meaning,
        range: pair.range,
    });
}

/// `keep=4`, `hash`.
fn mask_argument(arg: &str) -> Option<String> {
    match arg.split_once(['=', ':']) {
        Some((name, value)) => Some(format!(
            "{}={}",
            name.trim(),
            write::argument(value.trim())?
        )),
        None => write::argument(arg),
    }
}

/// Parses a tag in the same way as `reflect.StructTag`.
fn parse_pairs(literal: &str, start: usize) -> Result<Vec<StructTag>, TextRange> {
    let whole = code::range(start, start + literal.len());
    let text = string_value(literal).ok_or(whole)?;
    let exact = literal.starts_with('`');

    let mut found = Vec::new();
    let mut at = 0;
    loop {
        at += text
            .get(at..)
            .map_or(0, |rest| rest.len() - rest.trim_start().len());
        let rest = text.get(at..).unwrap_or_default();
        if rest.is_empty() {
            return Ok(found);
        }

        let here = if exact {
            code::range(start + 1 + at, start + 1 + text.len())
        } else {
            whole
        };
        let colon = rest
            .find([':', '"', ' '])
            .filter(|at| rest.get(*at..).is_some_and(|rest| rest.starts_with(":\"")))
            .ok_or(here)?;
        let key = rest.get(..colon).unwrap_or_default();
        let quoted = rest.get(colon + 1..).unwrap_or_default();
        let end = closing_quote(quoted).ok_or(here)?;
        let quoted = quoted.get(..=end).unwrap_or_default();
        let value = string_value(quoted).ok_or(here)?;

        let first = start + 1 + at + colon + 2;
        let range = if exact {
            code::range(first, first + quoted.len() - 2)
        } else {
            whole
        };
        let plain = exact && !quoted.contains('\\');
        found.push(StructTag {
            key: key.to_owned(),
            value,
            range,
            start: plain.then_some(first),
        });

        at += colon + 1 + end + 1;
    }
}

/// The offset of the quote that closes the one at the start.
fn closing_quote(quoted: &str) -> Option<usize> {
    let mut escaped = false;
    for (at, byte) in quoted.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return Some(at),
            _ => {}
        }
    }
    None
}

pub(super) fn string_value(literal: &str) -> Option<String> {
    if let Some(raw) = literal.strip_prefix('`') {
        return raw.strip_suffix('`').map(|raw| raw.replace('\r', ""));
    }

    let inner = literal.strip_prefix('"')?.strip_suffix('"')?;
    let mut out = Vec::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }

        let digits = |chars: &mut std::str::Chars<'_>, count: usize| {
            let digits: String = chars.by_ref().take(count).collect();
            (digits.len() == count)
                .then(|| u32::from_str_radix(&digits, 16).ok())
                .flatten()
        };
        let c = match chars.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            c @ ('\\' | '"' | '\'') => c,
            'x' => {
                out.push(u8::try_from(digits(&mut chars, 2)?).ok()?);
                continue;
            }
            'u' => char::from_u32(digits(&mut chars, 4)?)?,
            'U' => char::from_u32(digits(&mut chars, 8)?)?,
            first @ '0'..='7' => {
                let octal: String = std::iter::once(first)
                    .chain(chars.by_ref().take(2))
                    .collect();
                out.push(u8::from_str_radix(&octal, 8).ok()?);
                continue;
            }
            _ => return None,
        };
        out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }

    String::from_utf8(out).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_literals_are_read_as_in_go() {
        for (literal, expected) in [
            ("`a\"b`", Some("a\"b")),
            (r#""a\"b\\c""#, Some("a\"b\\c")),
            (
                r#""\x41\102\u00e9\U0001F600\n""#,
                Some("AB\u{e9}\u{1f600}\n"),
            ),
            (r#""\xff""#, None),
            (r#""\u12""#, None),
            (r#""\q""#, None),
            ("\"open", None),
            ("", None),
        ] {
            assert_eq!(string_value(literal).as_deref(), expected, "{literal}");
        }
    }

    #[test]
    fn pairs_have_the_range_of_their_value() {
        let literal = "`json:\"a,omitempty\"  pii:\"email\" odd_key:\"x \\\"y\\\"\"`";
        let found = parse_pairs(literal, 100).unwrap();
        let shown: Vec<(&str, &str)> = found
            .iter()
            .map(|pair| (pair.key.as_str(), pair.value.as_str()))
            .collect();

        assert_eq!(
            shown,
            [
                ("json", "a,omitempty"),
                ("pii", "email"),
                ("odd_key", "x \"y\"")
            ]
        );

        let at = |pair: &StructTag| {
            literal
                .get(usize::from(pair.range.start()) - 100..usize::from(pair.range.end()) - 100)
                .unwrap()
        };
        assert_eq!(
            found.iter().map(at).collect::<Vec<_>>(),
            ["a,omitempty", "email", "x \\\"y\\\""]
        );

        for broken in [
            "`json`",
            "`json:`",
            "`json:\"a`",
            "`json: \"a\"`",
            "`json:\"a\" x`",
        ] {
            assert!(parse_pairs(broken, 0).is_err(), "{broken}");
        }
    }
}
