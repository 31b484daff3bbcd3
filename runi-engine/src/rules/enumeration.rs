//! Checks that texts are among those of an `enum(…)`, also inside of lists, structs and maps.

use super::text::failing;
use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, AsArray, BooleanBufferBuilder};
use arrow::buffer::{BooleanBuffer, OffsetBuffer};
use runi_io::batches::without_nulls;
use runi_model::types::DataType;
use rustc_hash::FxHashSet;

/// The allowed texts in the values of a type.
pub(super) enum AllowedValues {
    Texts(FxHashSet<String>),
    /// Of the items of a list.
    Items(Box<Self>),
    /// Of the parts of a struct, by their positions.
    Parts(Vec<(usize, Self)>),
    /// Of the keys (0) and values (1) of a map.
    Entries(Vec<(usize, Self)>),
}

impl AllowedValues {
    /// `None` if the type has no `enum(…)`.
    pub(super) fn of(ty: &DataType) -> Option<Self> {
        let parts = |types: &mut dyn Iterator<Item = &DataType>| {
            let parts: Vec<_> = types
                .enumerate()
                .filter_map(|(at, ty)| Some((at, Self::of(ty)?)))
                .collect();
            (!parts.is_empty()).then_some(parts)
        };
        match ty {
            DataType::Enum(values) => Some(Self::Texts(values.iter().cloned().collect())),
            DataType::List(item) => Some(Self::Items(Box::new(Self::of(item)?))),
            DataType::Struct(fields) => {
                parts(&mut fields.iter().map(|(_, ty)| ty)).map(Self::Parts)
            }
            DataType::Map(key, value) => {
                parts(&mut [&**key, &**value].into_iter()).map(Self::Entries)
            }
            _ => None,
        }
    }

    /// The rows with another text.
    pub(super) fn violations(&self, values: &ArrayRef) -> Result<BooleanBuffer, EngineError> {
        match self {
            Self::Texts(texts) => failing(values, |text| texts.contains(text)),
            Self::Items(items) => {
                let list = values.as_list::<i32>();
                let (start, length) = used(list.offsets());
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
                let (start, length) = used(map.offsets());
                Ok(rows_of(
                    values,
                    map.offsets(),
                    &any(parts, map.entries().slice(start, length).columns(), length)?,
                ))
            }
        }
    }
}

/// The rows in which a part has another text.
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

/// The position of the first item, and the number of items. A part of a batch still has the items
/// of all rows.
fn used(offsets: &OffsetBuffer<i32>) -> (usize, usize) {
    let (start, end) = (
        offsets.first().copied().unwrap_or(0),
        offsets.last().copied().unwrap_or(0),
    );
    (start as usize, (end - start) as usize)
}

/// The rows with one of these items. The first item is the first one that the offsets use.
fn rows_of(rows: &ArrayRef, offsets: &OffsetBuffer<i32>, items: &BooleanBuffer) -> BooleanBuffer {
    let mut found = BooleanBufferBuilder::new(rows.len());
    let (first, _) = used(offsets);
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
    fn nested_texts_are_checked() {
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
            AllowedValues::of(&map)
                .unwrap()
                .violations(array)
                .unwrap()
                .iter()
                .collect::<Vec<_>>()
        };
        assert_eq!(rows(batch.column(0)), [false, true, false, false]);
        assert_eq!(rows(&batch.column(0).slice(1, 2)), [true, false]);
        assert!(AllowedValues::of(&DataType::List(Box::new(DataType::String))).is_none());
    }
}
