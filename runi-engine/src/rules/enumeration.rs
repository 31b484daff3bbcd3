//! Validates `enum(…)` values, including those nested in lists, structs and maps.

use super::text::failing;
use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, AsArray, BooleanBufferBuilder};
use arrow::buffer::{BooleanBuffer, OffsetBuffer};
use runi_io::batches::without_nulls;
use runi_model::types::DataType;
use rustc_hash::FxHashSet;

/// The strings that a type allows.
pub(super) enum AllowedValues {
    Strings(FxHashSet<String>),
    /// For the items of a list.
    Items(Box<Self>),
    /// For the fields of a struct, by index.
    Parts(Vec<(usize, Self)>),
    /// For the keys (0) and values (1) of a map.
    Entries(Vec<(usize, Self)>),
}

impl AllowedValues {
    /// Collects the allowed values. Returns `None` if the type contains no `enum(…)`.
    pub(super) fn for_type(ty: &DataType) -> Option<Self> {
        let parts = |types: &mut dyn Iterator<Item = &DataType>| {
            let parts: Vec<_> = types
                .enumerate()
                .filter_map(|(at, ty)| Some((at, Self::for_type(ty)?)))
                .collect();
            (!parts.is_empty()).then_some(parts)
        };
        match ty {
            DataType::Enum(values) => Some(Self::Strings(values.iter().cloned().collect())),
            DataType::List(item) => Some(Self::Items(Box::new(Self::for_type(item)?))),
            DataType::Struct(fields) => {
                parts(&mut fields.iter().map(|(_, ty)| ty)).map(Self::Parts)
            }
            DataType::Map(key, value) => {
                parts(&mut [&**key, &**value].into_iter()).map(Self::Entries)
            }
            _ => None,
        }
    }

    /// The rows with a value that is not allowed.
    pub(super) fn violations(&self, values: &ArrayRef) -> Result<BooleanBuffer, EngineError> {
        match self {
            Self::Strings(strings) => failing(values, |text| strings.contains(text)),
            Self::Items(items) => {
                let list = values.as_list::<i32>();
                let (start, length) = item_range(list.offsets());
                Ok(rows_of(
                    values,
                    list.offsets(),
                    &items.violations(&list.values().slice(start, length))?,
                ))
            }
            Self::Parts(parts) => Ok(without_nulls(
                any(parts, values.as_struct().columns(), values.len())?,
                values,
            )),
            Self::Entries(parts) => {
                let map = values.as_map();
                let (start, length) = item_range(map.offsets());
                Ok(rows_of(
                    values,
                    map.offsets(),
                    &any(parts, map.entries().slice(start, length).columns(), length)?,
                ))
            }
        }
    }
}

/// The rows in which any child column has a value that is not allowed.
fn any(
    parts: &[(usize, AllowedValues)],
    columns: &[ArrayRef],
    rows: usize,
) -> Result<BooleanBuffer, EngineError> {
    let mut found = BooleanBuffer::new_unset(rows);
    for (at, allowed) in parts {
        if let Some(column) = columns.get(*at) {
            found = &found | &allowed.violations(column)?;
        }
    }
    Ok(found)
}

/// The offset and length of the referenced items. A sliced list array still holds the items of all
/// rows.
fn item_range(offsets: &OffsetBuffer<i32>) -> (usize, usize) {
    let start = offsets.first().copied().unwrap_or(0);
    let end = offsets.last().copied().unwrap_or(0);
    (start as usize, (end - start) as usize)
}

/// The rows that contain one of `items`, which is indexed from the first offset.
fn rows_of(rows: &ArrayRef, offsets: &OffsetBuffer<i32>, items: &BooleanBuffer) -> BooleanBuffer {
    let mut found = BooleanBufferBuilder::new(rows.len());
    let (first, _) = item_range(offsets);
    for (row, range) in offsets.windows(2).enumerate() {
        let has_item = matches!(range, [start, end] if (*start..*end).any(|item| items.value(item as usize - first)));
        found.append(has_item && rows.is_valid(row));
    }
    found.finish()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use arrow::datatypes::{Field, Schema};
    use runi_io::types::to_arrow;
    use std::sync::Arc;

    #[test]
    fn nested_strings_are_checked() {
        let color = DataType::Enum(vec!["red".to_owned(), "blue".to_owned()]);
        let part = DataType::Struct(vec![
            ("n".to_owned(), DataType::Int64),
            ("c".to_owned(), color.clone()),
        ]);
        let map = DataType::Map(
            Box::new(DataType::String),
            Box::new(DataType::List(Box::new(part))),
        );

        let json = r#"{"a": {"x": [{"c": "red"}, {"c": null}]}}
            {"a": {"x": [], "y": [{"n": 1, "c": "green"}]}}
            {"a": null}
            {"a": {"x": null}}"#;
        let schema = Arc::new(Schema::new(vec![Field::new("a", to_arrow(&map), true)]));
        let batch = arrow::json::ReaderBuilder::new(schema)
            .build(json.as_bytes())
            .unwrap()
            .next()
            .unwrap()
            .unwrap();

        let rows = |array: &ArrayRef| {
            AllowedValues::for_type(&map)
                .unwrap()
                .violations(array)
                .unwrap()
                .iter()
                .collect::<Vec<_>>()
        };
        assert_eq!(rows(batch.column(0)), [false, true, false, false]);
        assert_eq!(rows(&batch.column(0).slice(1, 2)), [true, false]);
        assert!(AllowedValues::for_type(&DataType::List(Box::new(DataType::String))).is_none());
    }
}
