//! YAML and JSON documents as trees with line numbers.
//!
//! ODCS and JSON Schema are read key by key from this tree instead of being deserialized into
//! types. So all errors of a document are reported, not only the first one, and keys that no reader
//! asked for can be reported as losses.

mod json;
mod read;
mod yaml;

pub(crate) use read::{DocumentReader, TrackedObject};

use crate::error::ImportError;
use serde_json::{Map, Value};
use std::collections::HashMap;

/// The maximum size of a document, in bytes.
pub(crate) const MAX_BYTES: usize = 16 * 1024 * 1024;

const MAX_DEPTH: usize = 128;

/// The maximum number of values in a document. Values need much more memory than their text.
const MAX_NODES: usize = 1_000_000;

/// Objects with at least this many keys have an index.
const MIN_INDEXED_KEYS: usize = 16;

/// A value and the 1-based line on which it starts. The line is 0 if the value was not parsed from
/// text.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DocumentNode {
    pub(crate) line: u32,
    pub(crate) kind: DocumentValue,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum DocumentValue {
    Null,
    Bool(bool),
    /// The number as written, so that `1.10` stays `1.10`.
    Number(String),
    Text(String),
    List(Vec<DocumentNode>),
    Map(ObjectEntries),
}

/// The entries of an object, in the order of the text.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ObjectEntries {
    items: Vec<(String, DocumentNode)>,
    /// Empty for small objects, where a linear search is fast enough.
    index: HashMap<String, usize>,
}

impl ObjectEntries {
    pub(crate) fn new(items: Vec<(String, DocumentNode)>) -> Self {
        let indexed = items
            .iter()
            .enumerate()
            .filter(|_| items.len() >= MIN_INDEXED_KEYS);
        let index = indexed.map(|(i, (key, _))| (key.clone(), i)).collect();
        Self { items, index }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&DocumentNode> {
        if self.items.len() >= MIN_INDEXED_KEYS {
            return self
                .index
                .get(key)
                .and_then(|i| self.items.get(*i))
                .map(|(_, node)| node);
        }
        self.items
            .iter()
            .find(|(known, _)| known == key)
            .map(|(_, node)| node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &DocumentNode)> {
        self.items.iter().map(|(key, node)| (key.as_str(), node))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }
}

impl DocumentNode {
    /// Parses YAML. `format` is the name of the format in error messages, such as `ODCS`.
    pub(crate) fn yaml(format: &'static str, text: &str) -> Result<Self, ImportError> {
        check_size(format, text)?;
        yaml::read(format, text)
    }

    pub(crate) fn json(format: &'static str, text: &str) -> Result<Self, ImportError> {
        check_size(format, text)?;
        json::read(format, text)
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.kind {
            DocumentValue::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The value as a non-negative integer. JSON Schema counts `5.0` as one.
    pub(crate) fn count(&self) -> Option<u64> {
        let DocumentValue::Number(text) = &self.kind else {
            return None;
        };
        text.strip_suffix(".0").unwrap_or(text).parse().ok()
    }

    pub(crate) fn entries(&self) -> Option<&ObjectEntries> {
        match &self.kind {
            DocumentValue::Map(entries) => Some(entries),
            _ => None,
        }
    }

    pub(crate) fn list(&self) -> Option<&[Self]> {
        match &self.kind {
            DocumentValue::List(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.entries()?.get(key)
    }

    pub(crate) fn is_null(&self) -> bool {
        self.kind == DocumentValue::Null
    }

    /// The type of the value, for messages.
    pub(crate) fn describe(&self) -> &'static str {
        match &self.kind {
            DocumentValue::Null => "null",
            DocumentValue::Bool(_) => "a boolean",
            DocumentValue::Number(_) => "a number",
            DocumentValue::Text(_) => "a string",
            DocumentValue::List(_) => "a list",
            DocumentValue::Map(_) => "an object",
        }
    }

    /// A scalar as text; `None` for null, lists and objects.
    pub(crate) fn scalar(&self) -> Option<String> {
        match &self.kind {
            DocumentValue::Bool(value) => Some(value.to_string()),
            DocumentValue::Number(text) | DocumentValue::Text(text) => Some(text.clone()),
            DocumentValue::Null | DocumentValue::List(_) | DocumentValue::Map(_) => None,
        }
    }

    /// Converts to JSON, without line numbers.
    pub(crate) fn to_value(&self) -> Value {
        match &self.kind {
            DocumentValue::Null => Value::Null,
            DocumentValue::Bool(value) => Value::Bool(*value),
            DocumentValue::Number(text) => {
                serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.clone()))
            }
            DocumentValue::Text(text) => Value::String(text.clone()),
            DocumentValue::List(items) => Value::Array(items.iter().map(Self::to_value).collect()),
            DocumentValue::Map(entries) => Value::Object(
                entries
                    .iter()
                    .map(|(key, node)| (key.to_owned(), node.to_value()))
                    .collect::<Map<_, _>>(),
            ),
        }
    }
}

impl From<&Value> for DocumentNode {
    fn from(value: &Value) -> Self {
        let kind = match value {
            Value::Null => DocumentValue::Null,
            Value::Bool(value) => DocumentValue::Bool(*value),
            Value::Number(number) => DocumentValue::Number(number.to_string()),
            Value::String(text) => DocumentValue::Text(text.clone()),
            Value::Array(items) => DocumentValue::List(items.iter().map(Self::from).collect()),
            Value::Object(map) => DocumentValue::Map(ObjectEntries::new(
                map.iter()
                    .map(|(key, value)| (key.clone(), Self::from(value)))
                    .collect(),
            )),
        };
        Self { line: 0, kind }
    }
}

fn check_size(format: &'static str, text: &str) -> Result<(), ImportError> {
    if text.len() > MAX_BYTES {
        let message = format!(
            "the document has {} bytes, but the limit is {MAX_BYTES}",
            text.len()
        );
        return Err(ImportError::too_large(format, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            any::<i64>().prop_map(Value::from),
            (-1e12..1e12_f64).prop_map(Value::from),
            any::<String>().prop_map(Value::String),
            "[ -~]{0,12}".prop_map(Value::String),
        ];
        leaf.prop_recursive(4, 32, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::Array),
                prop::collection::btree_map("[ -~]{0,8}", inner, 0..5)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn json_is_parsed_like_serde(value in value(), pretty in any::<bool>()) {
            let text = if pretty {
                serde_json::to_string_pretty(&value).unwrap()
            } else {
                serde_json::to_string(&value).unwrap()
            };
            prop_assert_eq!(DocumentNode::json("JSON", &text).unwrap().to_value(), value);
        }

        #[test]
        fn invalid_json_is_rejected(text in r#"[\[\]{}",:0-9eE+\-. tfn\\u]{0,12}"#) {
            let is_valid = serde_json::from_str::<Value>(&text).is_ok();
            prop_assert_eq!(DocumentNode::json("JSON", &text).is_ok(), is_valid, "{}", text);
        }

        #[test]
        fn yaml_survives_a_round_trip(value in value()) {
            let text = serde_saphyr::to_string(&value).unwrap();
            let read = DocumentNode::yaml("YAML", &text).map(|node| node.to_value());
            prop_assert_eq!(read.ok(), Some(value), "{}", text);
        }

        #[test]
        fn random_text_never_panics(text in any::<String>()) {
            let _ = DocumentNode::yaml("YAML", &text);
            let _ = DocumentNode::json("JSON", &text);
        }
    }

    #[test]
    fn nodes_have_lines_and_numbers_keep_their_digits() {
        let yaml = DocumentNode::yaml("YAML", "a: 1.10\nb:\n  - x\n  - {c: 007}\n").unwrap();
        assert_eq!(
            yaml.get("a").unwrap().kind,
            DocumentValue::Number("1.10".to_owned())
        );
        let items = yaml.get("b").unwrap().list().unwrap();
        assert_eq!((items[0].line, items[1].line), (3, 4));
        let json = DocumentNode::json("JSON", "{\n \"a\": 1.10,\n\t\"b\": [\n\"x\"]}").unwrap();
        assert_eq!(
            json.get("a").unwrap().kind,
            DocumentValue::Number("1.10".to_owned())
        );
        assert_eq!(json.get("b").unwrap().list().unwrap()[0].line, 4);
    }

    #[test]
    fn hostile_documents_are_rejected_with_a_line() {
        let bomb = format!(
            "a: &a [x,x,x,x,x,x,x,x,x]\n{}",
            (b'b'..=b'z')
                .map(|c| {
                    let (c, p) = (char::from(c), char::from(c - 1));
                    format!("{c}: &{c} [*{p},*{p},*{p},*{p},*{p},*{p},*{p},*{p},*{p}]\n")
                })
                .collect::<String>()
        );
        let deep = "[".repeat(100_000);
        let deep_yaml = (0..5_000)
            .map(|i| format!("{}a:\n", " ".repeat(i)))
            .collect::<String>();

        for text in [
            bomb.as_str(),
            "a: b: c",
            "a: [1, 2",
            deep.as_str(),
            deep_yaml.as_str(),
        ] {
            let error = DocumentNode::yaml("YAML", text).unwrap_err();
            assert!(matches!(error.code(), "E1001" | "E1002"), "{error}");
        }

        for text in [
            "",
            "{",
            "{\"a\" 1}",
            "[1,]",
            "{\"a\": 1, \"a\": 2}",
            "\"\u{1}\"",
            deep.as_str(),
            "01",
            "nul",
            "[1] 2",
        ] {
            let error = DocumentNode::json("JSON", text).unwrap_err();
            assert!(matches!(error.code(), "E1001" | "E1002"), "{error}");
        }

        let many = format!("[{}1]", "1,".repeat(MAX_NODES));
        for text in [" ".repeat(MAX_BYTES + 1), many] {
            assert_eq!(
                DocumentNode::json("JSON", &text).unwrap_err().code(),
                "E1002"
            );
        }
    }
}
