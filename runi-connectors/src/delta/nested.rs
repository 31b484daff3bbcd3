//! Finds nested fields and their values. A path names only struct fields, so it passes through
//! lists and maps.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::{filter, is_not_null};
use arrow::error::ArrowError;
use deltalake_core::kernel::{DataType, StructField};
use std::sync::Arc;

/// The name of a column, followed by those of nested fields.
pub(super) type FieldPath = Vec<String>;

/// The fields of the outermost structs in a type.
pub(super) fn nested_fields(ty: &DataType) -> Vec<&StructField> {
    match ty {
        DataType::Struct(fields) => fields.fields().collect(),
        DataType::Array(list) => nested_fields(list.element_type()),
        DataType::Map(map) => [map.key_type(), map.value_type()]
            .map(nested_fields)
            .concat(),
        DataType::Primitive(_) | DataType::Variant(_) => Vec::new(),
    }
}

/// The non-null values of a field in some `rows`. The parts of a null are not values.
pub(super) fn values_at(rows: &RecordBatch, path: &[String]) -> Result<Vec<ArrayRef>, ArrowError> {
    let Some((name, rest)) = path.split_first() else {
        return Ok(Vec::new());
    };

    match rows.column_by_name(name) {
        Some(column) => values_below(column, rest),
        None => Ok(Vec::new()),
    }
}

fn values_below(values: &ArrayRef, path: &[String]) -> Result<Vec<ArrayRef>, ArrowError> {
    let values = without_nulls(values)?;
    let Some((name, rest)) = path.split_first() else {
        return Ok(vec![values]);
    };

    if let Some(structs) = values.as_struct_opt() {
        match structs.column_by_name(name) {
            Some(field) => values_below(field, rest),
            None => Ok(Vec::new()),
        }
    } else if let Some(lists) = values.as_list_opt::<i32>() {
        values_below(lists.values(), path)
    } else if let Some(maps) = values.as_map_opt() {
        let mut found = values_below(maps.keys(), path)?;
        found.extend(values_below(maps.values(), path)?);
        Ok(found)
    } else {
        Ok(Vec::new())
    }
}

pub(super) fn without_nulls(values: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    if values.logical_null_count() == 0 {
        return Ok(Arc::clone(values));
    }
    filter(values, &is_not_null(values)?)
}
