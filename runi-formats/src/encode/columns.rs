//! Converts columns to types that other tools can read. Many do not support string views,
//! dictionaries or unsigned integers.

use super::EncodeError;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use runi_io::{json, library_message};
use runi_model::ir::StorageFormat;
use std::sync::Arc;

/// A column that Delta tables cannot store.
#[derive(Debug, thiserror::Error)]
#[error("column `{column}`: {reason}")]
pub struct DeltaColumnError {
    column: String,
    reason: DeltaTypeError,
}

/// A type that Delta tables cannot store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum DeltaTypeError {
    #[error("Delta tables do not support nanoseconds; use microseconds")]
    Nanoseconds,
    #[error("Delta tables have no type for a time of day")]
    TimeOfDay,
}

/// Returns the replacement of a type. `None` keeps the type.
type MapType = fn(&DataType) -> Result<Option<DataType>, DeltaTypeError>;

/// The fields for CSV and JSON, without views and dictionaries.
pub fn plain_fields(schema: &SchemaRef) -> Vec<FieldRef> {
    map_fields(schema, |ty| Ok(plain(ty)))
}

pub(crate) fn arrow_fields(schema: &SchemaRef) -> Vec<FieldRef> {
    plain_fields(schema)
        .iter()
        .map(|field| Arc::new(json::stored(field)))
        .collect()
}

pub(crate) fn parquet_fields(schema: &SchemaRef) -> Vec<FieldRef> {
    map_fields(schema, |ty| Ok(parquet_type(ty)))
        .iter()
        .map(|field| Arc::new(json::stored(field)))
        .collect()
}

/// Parquet has no times in seconds.
fn parquet_type(ty: &DataType) -> Option<DataType> {
    match ty {
        DataType::Timestamp(TimeUnit::Second, zone) => {
            Some(DataType::Timestamp(TimeUnit::Millisecond, zone.clone()))
        }
        DataType::Time32(TimeUnit::Second) => Some(DataType::Time32(TimeUnit::Millisecond)),
        DataType::Date64 => Some(DataType::Date32),
        other => plain(other),
    }
}

/// The type that a sink writes instead of `ty`, if its format lacks this one. `None` for lists,
/// structs and maps.
pub(crate) fn substitute(format: &StorageFormat, ty: &DataType) -> Option<DataType> {
    match format {
        StorageFormat::Parquet { .. } => parquet_type(ty),
        StorageFormat::Delta => delta_type(ty).ok().flatten(),
        _ => None,
    }
}

pub fn delta_fields(schema: &SchemaRef) -> Result<Vec<FieldRef>, DeltaColumnError> {
    schema
        .fields()
        .iter()
        .map(|field| {
            map_field(field, delta_type).map_err(|reason| DeltaColumnError {
                column: field.name().clone(),
                reason,
            })
        })
        .collect()
}

/// Delta has no unsigned integers and no times of day, and all of its timestamps are in
/// microseconds.
fn delta_type(ty: &DataType) -> Result<Option<DataType>, DeltaTypeError> {
    match ty {
        DataType::UInt8 => Ok(Some(DataType::Int16)),
        DataType::UInt16 => Ok(Some(DataType::Int32)),
        DataType::UInt32 => Ok(Some(DataType::Int64)),
        DataType::UInt64 => Ok(Some(DataType::Decimal128(20, 0))),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => Err(DeltaTypeError::Nanoseconds),
        DataType::Timestamp(_, zone) => Ok(Some(DataType::Timestamp(
            TimeUnit::Microsecond,
            zone.as_ref().map(|_| "UTC".into()),
        ))),
        DataType::Time32(_) | DataType::Time64(_) => Err(DeltaTypeError::TimeOfDay),
        DataType::Date64 => Ok(Some(DataType::Date32)),
        DataType::LargeUtf8 => Ok(Some(DataType::Utf8)),
        ty if json::is_json(ty) => Ok(Some(DataType::Utf8)),
        DataType::LargeBinary | DataType::FixedSizeBinary(_) => Ok(Some(DataType::Binary)),
        DataType::Float16 => Ok(Some(DataType::Float32)),
        other => Ok(plain(other)),
    }
}

/// PostgreSQL has no unsigned integers, and all of its times are in microseconds.
pub(crate) fn postgres_fields(schema: &SchemaRef) -> Vec<FieldRef> {
    let field = |field: &FieldRef| {
        let ty = match field.data_type() {
            DataType::Int8 | DataType::UInt8 => DataType::Int16,
            DataType::UInt16 => DataType::Int32,
            DataType::UInt32 => DataType::Int64,
            DataType::UInt64 => DataType::Decimal128(20, 0),
            DataType::Float16 => DataType::Float32,
            DataType::LargeUtf8 | DataType::Dictionary(..) => DataType::Utf8,
            DataType::LargeBinary | DataType::FixedSizeBinary(_) => DataType::Binary,
            DataType::Date64 => DataType::Date32,
            DataType::Time32(_) | DataType::Time64(_) => DataType::Time64(TimeUnit::Microsecond),
            DataType::Timestamp(_, zone) => {
                DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            // Lists, structs and maps are JSON.
            _ => return map_field(field, |ty| Ok(plain(ty))).unwrap_or_else(|_| Arc::clone(field)),
        };
        Arc::new(Field::new(field.name(), ty, field.is_nullable()))
    };
    schema.fields().iter().map(field).collect()
}

fn plain(ty: &DataType) -> Option<DataType> {
    match ty {
        DataType::Utf8View => Some(DataType::Utf8),
        DataType::BinaryView => Some(DataType::Binary),
        DataType::Dictionary(_, value) => {
            Some(plain(value).unwrap_or_else(|| value.as_ref().clone()))
        }
        _ => None,
    }
}

fn map_fields(schema: &SchemaRef, map: MapType) -> Vec<FieldRef> {
    schema
        .fields()
        .iter()
        .map(|field| map_field(field, map).unwrap_or_else(|_| Arc::clone(field)))
        .collect()
}

/// Replaces all types in a field, and removes its metadata, which describes internal types.
fn map_field(field: &FieldRef, map: MapType) -> Result<FieldRef, DeltaTypeError> {
    Ok(Arc::new(Field::new(
        field.name(),
        map_type(field.data_type(), map)?,
        field.is_nullable(),
    )))
}

fn map_type(ty: &DataType, map: MapType) -> Result<DataType, DeltaTypeError> {
    Ok(match ty {
        DataType::List(item) | DataType::ListView(item) => DataType::List(map_field(item, map)?),
        DataType::LargeList(item) | DataType::LargeListView(item) => {
            DataType::LargeList(map_field(item, map)?)
        }
        DataType::FixedSizeList(item, length) => {
            DataType::FixedSizeList(map_field(item, map)?, *length)
        }
        DataType::Struct(parts) if !json::is_json(ty) => DataType::Struct(
            parts
                .iter()
                .map(|part| map_field(part, map))
                .collect::<Result<Fields, _>>()?,
        ),
        DataType::Map(entries, sorted) => DataType::Map(map_field(entries, map)?, *sorted),
        leaf => map(leaf)?.unwrap_or_else(|| leaf.clone()),
    })
}

/// Casts the columns of a batch to the types of the fields.
pub fn conform(
    fields: &[FieldRef],
    batch: &RecordBatch,
    views: bool,
) -> Result<Vec<ArrayRef>, EncodeError> {
    if batch.num_columns() != fields.len() {
        return Err(EncodeError::Unsupported(format!(
            "a batch has {} columns, but the sink has {}",
            batch.num_columns(),
            fields.len()
        )));
    }
    fields
        .iter()
        .zip(batch.columns())
        .map(|(field, column)| conform_column(field, column, views))
        .collect()
}

fn conform_column(
    field: &FieldRef,
    column: &ArrayRef,
    views: bool,
) -> Result<ArrayRef, EncodeError> {
    if !field.is_nullable() && column.logical_null_count() > 0 {
        return Err(EncodeError::Unsupported(format!(
            "column `{}` must not be null, but a row has no value",
            field.name()
        )));
    }

    let (wanted, found) = (field.data_type(), column.data_type());
    let unchanged = found == wanted
        || (views
            && matches!(
                (wanted, found),
                (DataType::Utf8, DataType::Utf8View) | (DataType::Binary, DataType::BinaryView)
            ));
    if unchanged {
        return Ok(Arc::clone(column));
    }

    // With `safe`, an invalid cast would silently return null.
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    let converted = match json::has_json(found) {
        true => json::convert(column, wanted).map(|(column, _)| column),
        false => cast_with_options(column, wanted, &options),
    };
    converted.map_err(|error| {
        let why = library_message(&error);
        EncodeError::Unsupported(format!("column `{}`: {why}", field.name()))
    })
}

pub fn schema_of(fields: &[FieldRef], metadata: &[(String, String)]) -> SchemaRef {
    Arc::new(Schema::new_with_metadata(
        fields.to_vec(),
        metadata.iter().cloned().collect(),
    ))
}
