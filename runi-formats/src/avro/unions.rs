//! Decodes unions: `["null", T]` as a nullable `T`, and a union of several types as JSON.
//!
//! `arrow-avro` has a shortcut for nullable types that takes every branch index but one for a value,
//! so it returns wrong rows for a damaged block. Its decoder for other unions checks the index.
//! [`disable_shortcut`] makes it use that decoder for all unions, and [`flatten`] converts the result.

use super::limits::check_nulls;
use crate::uuids::{uuid_strings, with_converted_children};
use arrow::array::{
    Array, ArrayRef, AsArray, Int32Array, RecordBatch, StringArray, StructArray, UnionArray,
    new_null_array,
};
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef, UnionFields};
use arrow::error::ArrowError;
use runi_io::canonical::json_value;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Spells each `"null"` in a union of the schema `ty` as `{"type": "null"}`. That is the same type,
/// but the shortcut does not recognize it.
pub(super) fn disable_shortcut(ty: &mut Value) {
    match ty {
        // The branches of a union, or the fields of a record.
        Value::Array(parts) => {
            for part in parts {
                if part.as_str() == Some("null") {
                    *part = json!({ "type": "null" });
                } else {
                    disable_shortcut(part);
                }
            }
        }
        Value::Object(attributes) => {
            for (name, value) in attributes {
                if matches!(name.as_str(), "type" | "fields" | "items" | "values") {
                    disable_shortcut(value);
                }
            }
        }
        _ => {}
    }
}

/// Replaces the unions at any depth.
pub(super) fn flatten(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let rows: ArrayRef = Arc::new(StructArray::from(batch));
    Ok(with_converted_children(rows, flatten_column)?
        .as_struct()
        .into())
}

fn flatten_column(field: &Field, values: ArrayRef) -> Result<(FieldRef, ArrayRef), ArrowError> {
    let DataType::Union(branches, _) = field.data_type() else {
        let values = with_converted_children(values, flatten_column)?;
        let field = field.clone().with_data_type(values.data_type().clone());
        return Ok((Arc::new(field), values));
    };

    let union = values.as_union();
    let mut typed = branches.iter().filter(|(_, it)| !it.data_type().is_null());
    let (flat, values) = match (typed.next(), typed.next()) {
        (Some((id, branch)), None) => {
            let (branch, values) = flatten_column(branch, Arc::clone(union.child(id)))?;
            (Field::clone(&branch), spread(union, id, &values)?)
        }
        _ => {
            let text = Field::new("", DataType::Utf8, true);
            (runi_io::json::marked(&text), json_texts(union, branches)?)
        }
    };

    let is_nullable = field.is_nullable();
    let flat = flat.with_name(field.name()).with_nullable(is_nullable);
    Ok((Arc::new(flat), values))
}

/// Moves the `values` of the branch `id` to their rows. The other rows are null.
fn spread(union: &UnionArray, id: i8, values: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    if values.len() == union.len() {
        return Ok(Arc::clone(values));
    }

    check_nulls(values.data_type(), union.len().saturating_sub(values.len()))?;
    if values.is_empty() {
        return Ok(new_null_array(values.data_type(), union.len()));
    }

    let offset = |row: usize| (union.type_id(row) == id).then(|| union.value_offset(row) as i32);
    let offsets: Int32Array = (0..union.len()).map(offset).collect();
    take(values, &offsets, None)
}

/// The JSON text of each value, without the name of its branch.
fn json_texts(union: &UnionArray, branches: &UnionFields) -> Result<ArrayRef, ArrowError> {
    let mut typed = BTreeMap::new();
    for (id, branch) in branches.iter().filter(|(_, it)| !it.data_type().is_null()) {
        let (branch, values) = flatten_column(branch, Arc::clone(union.child(id)))?;
        let (branch, values) = uuid_strings(&branch, values)?;

        // A union inside of this one is JSON already, and must not become a string.
        let restored = runi_io::json::restored(&branch);
        let (values, _) = runi_io::json::convert(&values, restored.data_type())?;
        typed.insert(id, values);
    }

    let text = |row: usize| {
        let values = typed.get(&union.type_id(row))?;
        let value = json_value(values, union.value_offset(row));
        Some(value.map(|value| value.to_string()))
    };
    let texts: Result<StringArray, _> = (0..union.len()).map(|row| text(row).transpose()).collect();
    let texts = texts.map_err(|error| ArrowError::CastError(error.to_string()))?;
    Ok(Arc::new(texts))
}
