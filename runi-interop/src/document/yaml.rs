//! Parses YAML with line numbers. The budgets of `serde-saphyr` limit aliases and nesting, so that
//! no document can exhaust the memory or the stack.
//!
//! See the [YAML specification](https://yaml.org/spec/1.2.2/).

use super::{DocumentNode, DocumentValue, MAX_DEPTH, ObjectEntries};
use crate::error::ImportError;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;
use std::fmt;

/// The stack size of the parser thread, in bytes. Each level of nesting uses a large frame.
const STACK_BYTES: usize = 64 * 1024 * 1024;

pub(super) fn read(format: &'static str, text: &str) -> Result<DocumentNode, ImportError> {
    std::thread::scope(|scope| {
        let reader = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, || parse(format, text));
        let done = reader.map_err(|error| {
            ImportError::unreadable(
                format,
                format!("cannot start a thread for the parser: {error}"),
                None,
            )
        })?;
        done.join().unwrap_or_else(|_| {
            Err(ImportError::unreadable(
                format,
                "the YAML parser failed",
                None,
            ))
        })
    })
}

fn parse(format: &'static str, text: &str) -> Result<DocumentNode, ImportError> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_depth: MAX_DEPTH,
            flow_nesting_limit: MAX_DEPTH,
            max_documents: 1,
            max_aliases: 10_000,
            max_inclusion_depth: 0,
        },
        // `y` and `no` are strings in YAML 1.2.
        strict_booleans: true,
        with_snippet: false,
    };

    serde_saphyr::from_str_with_options::<Spanned<RawYaml>>(text, options)
        .map(|root| node(root, text))
        .map_err(|error| {
            let line = error
                .location()
                .and_then(|location| u32::try_from(location.line()).ok())
                .filter(|line| *line > 0);
            let message = error.to_string();
            ImportError::unreadable(
                format,
                message
                    .lines()
                    .next()
                    .unwrap_or_default()
                    .trim_end_matches('.'),
                line,
            )
        })
}

/// A value as the parser returns it.
enum RawYaml {
    Scalar(DocumentValue),
    List(Vec<Spanned<RawYaml>>),
    Map(Vec<(String, Spanned<RawYaml>)>),
}

fn node(raw: Spanned<RawYaml>, text: &str) -> DocumentNode {
    let line = u32::try_from(raw.referenced.line()).unwrap_or(0);
    let span = raw.defined.span();
    let kind = match raw.value {
        RawYaml::Scalar(DocumentValue::Number(number)) => {
            DocumentValue::Number(written(span, text).unwrap_or(number))
        }
        RawYaml::Scalar(kind) => kind,
        RawYaml::List(items) => {
            DocumentValue::List(items.into_iter().map(|item| node(item, text)).collect())
        }
        RawYaml::Map(items) => DocumentValue::Map(ObjectEntries::new(
            items
                .into_iter()
                .map(|(key, value)| (key, node(value, text)))
                .collect(),
        )),
    };
    DocumentNode { line, kind }
}

/// The digits of a number as written in the text; `None` if they are not a valid JSON number.
fn written(span: serde_saphyr::Span, text: &str) -> Option<String> {
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let len = usize::try_from(span.byte_len()?).ok()?;
    let digits = text.get(start..start.checked_add(len)?)?.trim();
    serde_json::from_str::<serde_json::Number>(digits)
        .is_ok()
        .then(|| digits.to_owned())
}

impl<'de> Deserialize<'de> for RawYaml {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = RawYaml;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Null))
    }

    fn visit_none<E>(self) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Null))
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<RawYaml, D::Error> {
        RawYaml::deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Bool(value)))
    }

    fn visit_i64<E>(self, value: i64) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Number(value.to_string())))
    }

    fn visit_u64<E>(self, value: u64) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Number(value.to_string())))
    }

    fn visit_i128<E>(self, value: i128) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Number(value.to_string())))
    }

    fn visit_u128<E>(self, value: u128) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Number(value.to_string())))
    }

    fn visit_f64<E>(self, value: f64) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(
            serde_json::Number::from_f64(value).map_or_else(
                || DocumentValue::Text(value.to_string()),
                |n| DocumentValue::Number(n.to_string()),
            ),
        ))
    }

    fn visit_str<E>(self, value: &str) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Text(value.to_owned())))
    }

    fn visit_string<E>(self, value: String) -> Result<RawYaml, E> {
        Ok(RawYaml::Scalar(DocumentValue::Text(value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<RawYaml, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(RawYaml::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawYaml, A::Error> {
        let mut items = Vec::new();
        while let Some(entry) = map.next_entry()? {
            items.push(entry);
        }
        Ok(RawYaml::Map(items))
    }
}
