//! Converts scalar types, and reads the values of `enum` and `const`.

use super::files::SchemaRef;
use super::merged::{MergedSchema, join};
use super::types::{SchemaPosition, SchemaReader};
use crate::document::{DocumentNode, DocumentValue};
use runi_model::types::{DataType, TimeUnit};
use std::collections::BTreeSet;

impl<'f> SchemaReader<'_, 'f> {
    /// The values that `enum` and `const` allow.
    pub(super) fn values(
        &mut self,
        merged: &mut MergedSchema<'f>,
        path: &str,
    ) -> Option<Vec<&'f DocumentNode>> {
        let mut allowed: Option<Vec<&DocumentNode>> = None;
        let mut narrow = |here: Vec<&'f DocumentNode>| {
            allowed = Some(match allowed.take() {
                None => here,
                Some(known) => known
                    .into_iter()
                    .filter(|node| here.iter().any(|other| other.kind == node.kind))
                    .collect(),
            });
        };

        for at in merged.read_all("const") {
            narrow(vec![at.node]);
        }
        for at in merged.read_all("enum") {
            match at.node.list() {
                Some(items) => narrow(items.iter().collect()),
                None => self
                    .reader
                    .wrong_type(&join(path, "enum"), at.node, "a list"),
            }
        }

        allowed
    }

    pub(super) fn enumeration(
        &mut self,
        merged: &mut MergedSchema<'f>,
        values: &[&'f DocumentNode],
        at: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        let values: Vec<&DocumentNode> = values
            .iter()
            .copied()
            .filter(|node| !node.is_null())
            .collect();
        let texts: Vec<&str> = values.iter().filter_map(|node| node.text()).collect();
        if !texts.is_empty() && texts.len() == values.len() {
            if texts.iter().any(|text| text.contains(['\n', '\r', '\0'])) {
                self.add_loss(
                    at,
                    position.path,
                    "an enum value contains a line break; the values \
                     are read as `string` and not checked",
                );
                return DataType::String;
            }
            let mut seen = BTreeSet::new();
            return DataType::Enum(
                texts
                    .into_iter()
                    .filter(|text| seen.insert(*text))
                    .map(str::to_owned)
                    .collect(),
            );
        }

        let numbers: Vec<String> = values
            .iter()
            .filter_map(|node| {
                if let DocumentValue::Number(text) = &node.kind {
                    Some(text.clone())
                } else {
                    None
                }
            })
            .collect();
        if !numbers.is_empty() && numbers.len() == values.len() {
            merged.one_of = Some(numbers.clone());
            let whole = numbers.iter().all(|text| text.parse::<i64>().is_ok());
            return if whole {
                integer(merged)
            } else {
                number(merged)
            };
        }

        if !values.is_empty()
            && values
                .iter()
                .all(|node| matches!(node.kind, DocumentValue::Bool(_)))
        {
            merged.one_of = (values.len() == 1)
                .then(|| values.iter().filter_map(|node| node.scalar()).collect());
            return DataType::Boolean;
        }

        self.add_loss(
            at,
            position.path,
            "the enum values have different types; they are read as `string` and not checked",
        );
        DataType::String
    }

    pub(super) fn string(&mut self, merged: &mut MergedSchema<'f>) -> DataType {
        let encoding = merged.peek("contentEncoding").and_then(|at| at.node.text());
        if encoding.is_some_and(|encoding| encoding.eq_ignore_ascii_case("base64")) {
            merged.read_first("contentEncoding");
            return DataType::Binary;
        }
        let ty = match merged.peek("format").and_then(|at| at.node.text()) {
            Some("date") => DataType::Date,
            Some("date-time") => DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: Some("UTC".to_owned()),
            },
            Some("time") => DataType::Time,
            Some("binary" | "byte") => DataType::Binary,
            _ => return DataType::String,
        };
        merged.read_first("format");
        ty
    }
}

/// The integer type for a merged schema, by its `format`. Bounds that are the same as those of the
/// type are dropped.
pub(super) fn integer(merged: &mut MergedSchema<'_>) -> DataType {
    let bound =
        |merged: &MergedSchema<'_>, key: &str| match merged.peek(key).map(|at| &at.node.kind) {
            Some(DocumentValue::Number(text)) => text.parse::<i128>().ok(),
            _ => None,
        };

    let named = match merged.peek("format").and_then(|at| at.node.text()) {
        Some("int8") => Some(DataType::Int8),
        Some("int16") => Some(DataType::Int16),
        Some("int32") => Some(DataType::Int32),
        Some("int64") => Some(DataType::Int64),
        Some("uint8") => Some(DataType::UInt8),
        Some("uint16") => Some(DataType::UInt16),
        Some("uint32") => Some(DataType::UInt32),
        Some("uint64") => Some(DataType::UInt64),
        _ => None,
    };
    if named.is_some() {
        merged.read_first("format");
    }

    let wide = bound(merged, "maximum").is_some_and(|max| max > i128::from(i64::MAX))
        && bound(merged, "minimum").is_some_and(|min| min >= 0);
    let ty = named.unwrap_or(if wide {
        DataType::UInt64
    } else {
        DataType::Int64
    });

    if let Some((min, max)) = ty.integer_bounds() {
        for (key, limit) in [("minimum", min), ("maximum", max)] {
            if bound(merged, key) == Some(limit) {
                merged.read_first(key);
            }
        }
    }
    ty
}

/// The number type for a merged schema, by its `format`. If `multipleOf` is 0.1, 0.01, …, the type
/// is a decimal.
pub(super) fn number(merged: &mut MergedSchema<'_>) -> DataType {
    let ty = match merged.peek("format").and_then(|at| at.node.text()) {
        Some("float") => Some(DataType::Float32),
        Some("double") => Some(DataType::Float64),
        Some("decimal") => Some(DataType::Decimal {
            precision: 38,
            scale: 10,
        }),
        _ => None,
    };
    if let Some(ty) = ty {
        merged.read_first("format");
        return ty;
    }

    let step = match merged.peek("multipleOf").map(|at| &at.node.kind) {
        Some(DocumentValue::Number(text)) => text.clone(),
        _ => return DataType::Float64,
    };
    let digits = step
        .strip_prefix("0.")
        .filter(|rest| rest.ends_with('1') && rest.trim_start_matches('0') == "1")
        .map(str::len);

    match digits
        .and_then(|digits| i8::try_from(digits).ok())
        .filter(|digits| *digits <= 18)
    {
        Some(scale) => {
            merged.read_first("multipleOf");
            DataType::Decimal {
                precision: 38,
                scale,
            }
        }
        None => DataType::Float64,
    }
}
