//! Collects the types of nested JSON values. The time is linear in the size of the values, and the
//! memory is limited.

use crate::import::MAX_DEPTH;
use runi_model::types::DataType;
use serde_json::Value;
use std::collections::HashMap;

/// An object with more different keys is a map.
const MAX_NAMES: usize = 200;

/// Whether a key is data, such as an email address or a number, and not a name.
fn is_value(key: &str) -> bool {
    key.contains('@') || key.starts_with(|first: char| first.is_ascii_digit() || first == '+')
}

/// The types of all values at one position in nested JSON.
#[derive(Debug, Default)]
pub(super) struct JsonShape {
    texts: bool,
    booleans: bool,
    numbers: NumberStatistics,
    items: Option<Box<JsonShape>>,
    parts: Option<Box<ObjectFields>>,
}

#[derive(Debug, Default, Clone, Copy)]
struct NumberStatistics {
    /// Whether there is any number.
    found: bool,
    negative: bool,
    /// Whether an integer is too large for `int64`.
    large: bool,
    fractions: bool,
}

/// The keys of objects, in order of appearance.
#[derive(Debug, Default)]
struct ObjectFields {
    positions: HashMap<String, usize>,
    shapes: Vec<(String, JsonShape)>,
}

impl JsonShape {
    /// Adds a value. `keys` is the number of further keys that can be stored. Others are ignored.
    pub(super) fn add(&mut self, value: &Value, keys: &mut usize) {
        self.add_at(value, keys, 0);
    }

    fn add_at(&mut self, value: &Value, keys: &mut usize, depth: usize) {
        match value {
            Value::Null => {}
            Value::Bool(_) => self.booleans = true,
            Value::String(_) => self.texts = true,
            Value::Number(number) => {
                self.numbers.found = true;
                self.numbers.negative |= number.as_i64().is_some_and(|number| number < 0);
                self.numbers.large |= number.is_u64() && !number.is_i64();
                self.numbers.fractions |= !number.is_i64() && !number.is_u64();
            }
            _ if depth >= MAX_DEPTH => self.texts = true,
            Value::Array(items) => {
                let shape = self.items.get_or_insert_default();
                items
                    .iter()
                    .for_each(|item| shape.add_at(item, keys, depth + 1));
            }
            Value::Object(object) => {
                let parts = self.parts.get_or_insert_default();
                for (key, value) in object {
                    if let Some(part) = parts.part(key, keys) {
                        part.add_at(value, keys, depth + 1);
                    }
                }
            }
        }
    }

    /// The type that can hold all values. It is `json` if they have different types.
    pub(super) fn data_type(&self) -> DataType {
        let NumberStatistics {
            found,
            negative,
            large,
            fractions,
        } = self.numbers;

        let number = found.then_some(match (fractions, large, negative) {
            (true, _, _) => DataType::Float64,
            (_, true, true) => DataType::Decimal {
                precision: 20,
                scale: 0,
            },
            (_, true, false) => DataType::UInt64,
            _ => DataType::Int64,
        });
        let list = self
            .items
            .as_ref()
            .map(|items| DataType::List(Box::new(items.data_type())));
        let object = self
            .parts
            .as_ref()
            .map(|parts| match parts.shapes.as_slice() {
                // An object that was always empty becomes a map, which can hold any keys.
                [] => DataType::Map(Box::new(DataType::String), Box::new(DataType::String)),
                // As a struct, the keys would leak data values into the contract.
                shapes
                    if shapes.len() > MAX_NAMES
                        || shapes.iter().any(|(name, _)| is_value(name)) =>
                {
                    let first = shapes.first().map(|(_, shape)| shape.data_type());
                    let same = first.filter(|first| {
                        shapes.iter().all(|(_, shape)| shape.data_type() == *first)
                    });
                    DataType::Map(
                        Box::new(DataType::String),
                        Box::new(same.unwrap_or(DataType::Json)),
                    )
                }
                shapes => DataType::Struct(
                    shapes
                        .iter()
                        .map(|(name, shape)| (name.clone(), shape.data_type()))
                        .collect(),
                ),
            });

        let text = self.texts.then_some(DataType::String);
        let boolean = self.booleans.then_some(DataType::Boolean);
        let mut types = [text, boolean, number, list, object].into_iter().flatten();
        match (types.next(), types.next()) {
            (Some(only), None) => only,
            (None, _) => DataType::String,
            _ => DataType::Json,
        }
    }
}

impl ObjectFields {
    fn part(&mut self, key: &str, keys: &mut usize) -> Option<&mut JsonShape> {
        let position = match self.positions.get(key) {
            Some(position) => *position,
            None => {
                *keys = keys.checked_sub(1)?;
                self.positions.insert(key.to_owned(), self.shapes.len());
                self.shapes.push((key.to_owned(), JsonShape::default()));
                self.shapes.len() - 1
            }
        };
        self.shapes.get_mut(position).map(|(_, shape)| shape)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_values_make_a_map() {
        for (json, expected) in [
            (
                r#"{"visits": 1, "name": "x"}"#,
                "struct<visits: int64, name: string>",
            ),
            (
                r#"{"ada@example.com": 1, "ben@example.com": 2}"#,
                "map<string, int64>",
            ),
            (r#"{"2024": 1, "total": "x"}"#, "map<string, json>"),
        ] {
            let mut shape = JsonShape::default();
            shape.add(&serde_json::from_str(json).unwrap(), &mut 100);
            assert_eq!(shape.data_type().to_string(), expected);
        }
    }
}
