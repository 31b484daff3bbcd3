//! Converts values to JSON.

use crate::batches::batch_of;
use crate::error::StorageError;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringViewBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Float32Type, Float64Type, Schema};
use serde_json::{Map, Number, Value};
use std::sync::Arc;

/// Converts one value. Booleans, integers and finite floats keep their type. Lists, structs and
/// maps become arrays and objects. All other values are strings, so that decimals keep all digits.
pub fn json_value(array: &ArrayRef, row: usize) -> Result<Value, StorageError> {
    if array
        .logical_nulls()
        .is_some_and(|nulls| nulls.is_null(row))
    {
        return Ok(Value::Null);
    }

    let text = || -> Result<Value, StorageError> {
        Ok(super::text(array, row)?.map_or(Value::Null, Value::String))
    };
    Ok(match array.data_type() {
        DataType::Null => Value::Null,
        DataType::Boolean => Value::Bool(array.as_boolean().value(row)),
        DataType::Float32 => float(f64::from(array.as_primitive::<Float32Type>().value(row)))
            .map_or_else(text, Ok)?,
        DataType::Float64 => {
            float(array.as_primitive::<Float64Type>().value(row)).map_or_else(text, Ok)?
        }
        ty if ty.is_integer() => match text()? {
            Value::String(digits) => digits
                .parse::<Number>()
                .map_or(Value::String(digits), Value::Number),
            other => other,
        },
        DataType::List(_) => list(&array.as_list::<i32>().value(row))?,
        DataType::LargeList(_) => list(&array.as_list::<i64>().value(row))?,
        DataType::FixedSizeList(_, _) => list(&array.as_fixed_size_list().value(row))?,
        DataType::ListView(item) => {
            let plain = DataType::List(Arc::new(Field::clone(item)));
            json_value(
                &cast(&array.slice(row, 1), &plain)
                    .map_err(StorageError::context("cannot write a list as JSON"))?,
                0,
            )?
        }
        // A value that would lose digits or keys is a string, like a decimal.
        ty if crate::json::is_json(ty) => {
            let texts = crate::json::texts(&array.slice(row, 1))
                .map_err(StorageError::context("cannot write a value as JSON"))?;
            let text = texts.value(0);
            let is_same =
                |value: &Value| serde_json::to_string(value).is_ok_and(|written| written == text);
            serde_json::from_str(text)
                .ok()
                .filter(is_same)
                .unwrap_or_else(|| text.into())
        }
        DataType::Struct(_) => {
            let parts = array.as_struct();
            let mut object = Map::new();
            for (field, column) in parts.fields().iter().zip(parts.columns()) {
                object.insert(field.name().clone(), json_value(column, row)?);
            }
            Value::Object(object)
        }
        DataType::Map(_, _) => {
            let entries = array.as_map().value(row);
            let mut object = Map::new();
            if let [keys, values] = entries.columns() {
                for entry in 0..entries.len() {
                    object.insert(
                        super::text(keys, entry)?.unwrap_or_default(),
                        json_value(values, entry)?,
                    );
                }
            }
            Value::Object(object)
        }
        _ => text()?,
    })
}

fn float(value: f64) -> Option<Value> {
    Number::from_f64(value).map(Value::Number)
}

fn list(items: &ArrayRef) -> Result<Value, StorageError> {
    (0..items.len())
        .map(|item| json_value(items, item))
        .collect::<Result<Vec<_>, _>>()
        .map(Value::Array)
}

/// Replaces list, struct and map columns by JSON text, for formats without such columns. Null stays
/// null.
///
/// # Errors
/// When a value cannot be written as JSON.
pub fn flatten(batch: &RecordBatch) -> Result<RecordBatch, StorageError> {
    let mut fields = Vec::with_capacity(batch.num_columns());
    let mut columns = Vec::with_capacity(batch.num_columns());
    for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        if field.data_type().is_nested() {
            fields.push(Arc::new(Field::new(
                field.name(),
                DataType::Utf8View,
                field.is_nullable(),
            )));
            columns.push(json_column(column)?);
        } else {
            fields.push(Arc::clone(field));
            columns.push(Arc::clone(column));
        }
    }
    batch_of(Arc::new(Schema::new(fields)), columns, batch.num_rows())
        .map_err(StorageError::context("cannot flatten rows"))
}

fn json_column(column: &ArrayRef) -> Result<ArrayRef, StorageError> {
    let mut out = StringViewBuilder::with_capacity(column.len());
    for row in 0..column.len() {
        match json_value(column, row)? {
            Value::Null => out.append_null(),
            value => out.append_value(value.to_string()),
        }
    }
    Ok(Arc::new(out.finish()))
}
