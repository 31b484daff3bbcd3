//! Converts UUIDs to strings, as contracts declare them. The Avro and Parquet libraries and ADBC
//! drivers return their 16 bytes.

use arrow::array::{
    Array, ArrayRef, AsArray, FixedSizeBinaryArray, RecordBatch, StringArray, StructArray,
    make_array,
};
use arrow::datatypes::{DataType, Field, FieldRef};
use arrow::error::ArrowError;
use std::sync::Arc;
use uuid::Uuid;

/// Converts the columns that are annotated as UUIDs, at any depth.
///
/// # Errors
/// When an array is malformed.
pub fn with_uuid_strings(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let rows: ArrayRef = Arc::new(StructArray::from(batch));
    let field = Field::new("", rows.data_type().clone(), false);
    let (_, rows) = uuid_strings(&field, rows)?;
    Ok(rows.as_struct().into())
}

/// The field and the values after the conversion. Only a JSON field keeps its annotations.
pub(crate) fn uuid_strings(
    field: &Field,
    values: ArrayRef,
) -> Result<(FieldRef, ArrayRef), ArrowError> {
    let logical_type = field.metadata().get("logicalType").map(String::as_str);
    let is_uuid = logical_type == Some("uuid") || field.extension_type_name() == Some("arrow.uuid");

    let values: ArrayRef = match values.data_type().clone() {
        DataType::FixedSizeBinary(16) if is_uuid => {
            Arc::new(uuid_texts(values.as_fixed_size_binary()))
        }
        _ => with_converted_children(values, uuid_strings)?,
    };

    let mut converted = field.clone().with_data_type(values.data_type().clone());
    if field.extension_type_name() != Some("arrow.json") {
        converted.metadata_mut().clear();
    }
    Ok((Arc::new(converted), values))
}

/// Each UUID in lower case, with hyphens.
pub(crate) fn uuid_texts(uuids: &FixedSizeBinaryArray) -> StringArray {
    let text = |bytes: &[u8]| Some(Uuid::from_slice(bytes).ok()?.to_string());
    uuids.iter().map(|uuid| uuid.and_then(text)).collect()
}

/// Returns the new field and the new values of a column.
type Conversion = fn(&Field, ArrayRef) -> Result<(FieldRef, ArrayRef), ArrowError>;

/// Converts the children of a struct, a list or a map. Other values stay as they are.
pub(crate) fn with_converted_children(
    values: ArrayRef,
    convert: Conversion,
) -> Result<ArrayRef, ArrowError> {
    match values.data_type().clone() {
        DataType::Struct(fields) => with_children(&values, &fields, convert, |fields| {
            Some(DataType::Struct(fields.into()))
        }),
        DataType::List(item) => with_children(&values, &[item], convert, |mut item| {
            item.pop().map(DataType::List)
        }),
        DataType::Map(entries, sorted) => {
            with_children(&values, &[entries], convert, |mut entries| {
                Some(DataType::Map(entries.pop()?, sorted))
            })
        }
        _ => Ok(values),
    }
}

fn with_children(
    values: &ArrayRef,
    fields: &[FieldRef],
    convert: Conversion,
    parent_type: impl FnOnce(Vec<FieldRef>) -> Option<DataType>,
) -> Result<ArrayRef, ArrowError> {
    let data = values.to_data();
    let (mut converted, mut children) = (Vec::new(), Vec::new());
    for (field, child) in fields.iter().zip(data.child_data()) {
        let (field, child) = convert(field, make_array(child.clone()))?;
        converted.push(field);
        children.push(child.to_data());
    }

    let ty = parent_type(converted).unwrap_or_else(|| data.data_type().clone());
    let data = data.into_builder().data_type(ty).child_data(children);
    Ok(make_array(data.build()?))
}
