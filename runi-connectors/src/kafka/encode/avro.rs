//! Writes rows as Avro records.

use super::{UnsupportedColumn, items, map_value, number, unsupported};
use arrow::array::{Array, AsArray};
use arrow::datatypes::{DataType, Field, Fields, Float32Type, Float64Type, TimeUnit};
use prost_reflect::prost::encoding::encode_varint;
use serde_json::{Value, json};

pub(super) fn schema(fields: &Fields) -> Result<String, UnsupportedColumn> {
    record("Row", "runi", fields).map(|schema| schema.to_string())
}

/// A nested record has the name of its field, so new columns change no name.
fn record(name: &str, namespace: &str, fields: &Fields) -> Result<Value, UnsupportedColumn> {
    let inner = format!("{namespace}.{}", name.to_ascii_lowercase());
    let describe = |field: &Field| {
        let ty = nullable(field, field.name(), &inner)?;
        // With a default, readers of this version can read earlier ones without the field.
        Ok(if field.is_nullable() {
            json!({ "name": field.name(), "type": ty, "default": null })
        } else {
            json!({ "name": field.name(), "type": ty })
        })
    };
    let fields = fields
        .iter()
        .map(|field| describe(field))
        .collect::<Result<Vec<_>, UnsupportedColumn>>()?;
    Ok(json!({ "type": "record", "name": name, "namespace": namespace, "fields": fields }))
}

fn is_union(field: &Field) -> bool {
    field.is_nullable() && *field.data_type() != DataType::Null
}

fn nullable(field: &Field, name: &str, namespace: &str) -> Result<Value, UnsupportedColumn> {
    let logical = |ty: &str, logical: &str| json!({ "type": ty, "logicalType": logical });
    let decimal = |precision: u8, scale: i8| {
        json!({
            "type": "bytes",
            "logicalType": "decimal",
            "precision": precision,
            "scale": scale,
        })
    };

    let ty = match field.data_type() {
        DataType::Null => json!("null"),
        DataType::Boolean => json!("boolean"),
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::UInt8 | DataType::UInt16 => {
            json!("int")
        }
        DataType::Int64 | DataType::UInt32 => json!("long"),
        DataType::UInt64 => decimal(20, 0),
        DataType::Decimal128(precision, scale @ 0..) => decimal(*precision, *scale),
        DataType::Float32 => json!("float"),
        DataType::Float64 => json!("double"),
        DataType::Utf8 => json!("string"),
        DataType::Binary => json!("bytes"),
        DataType::Date32 => logical("int", "date"),
        DataType::Time64(TimeUnit::Microsecond) => logical("long", "time-micros"),
        DataType::Timestamp(unit, zone) => {
            let unit = match unit {
                TimeUnit::Second | TimeUnit::Millisecond => "millis",
                TimeUnit::Microsecond => "micros",
                TimeUnit::Nanosecond => "nanos",
            };
            logical(
                "long",
                &format!(
                    "{}timestamp-{unit}",
                    if zone.is_some() { "" } else { "local-" }
                ),
            )
        }
        DataType::List(item) => {
            json!({ "type": "array", "items": nullable(item, name, namespace)? })
        }
        DataType::Map(entries, _) => {
            let value = map_value(entries).ok_or_else(|| unsupported(field))?;
            json!({ "type": "map", "values": nullable(value, name, namespace)? })
        }
        DataType::Struct(fields) => record(&format!("{name}_record"), namespace, fields)?,
        _ => return Err(unsupported(field)),
    };

    Ok(if is_union(field) {
        json!(["null", ty])
    } else {
        ty
    })
}

/// Adds a value that is not null. [`schema`] has accepted its type.
pub(super) fn write(array: &dyn Array, row: usize, to: &mut Vec<u8>) {
    match (array.data_type(), number(array, row)) {
        (DataType::UInt64 | DataType::Decimal128(..), Some(unscaled)) => {
            let sign_bits = if unscaled < 0 {
                unscaled.leading_ones()
            } else {
                unscaled.leading_zeros()
            };
            bytes(
                unscaled
                    .to_be_bytes()
                    .get((sign_bits as usize - 1) / 8..)
                    .unwrap_or_default(),
                to,
            );
        }
        (DataType::Timestamp(TimeUnit::Second, _), Some(seconds)) => {
            long((seconds as i64).saturating_mul(1000), to)
        }
        (_, Some(number)) => long(number as i64, to),
        (DataType::Boolean, _) => to.push(array.as_boolean().value(row).into()),
        (DataType::Float32, _) => {
            to.extend(array.as_primitive::<Float32Type>().value(row).to_le_bytes())
        }
        (DataType::Float64, _) => {
            to.extend(array.as_primitive::<Float64Type>().value(row).to_le_bytes())
        }
        (DataType::Utf8, _) => bytes(array.as_string::<i32>().value(row).as_bytes(), to),
        (DataType::Binary, _) => bytes(array.as_binary::<i32>().value(row), to),
        (DataType::Struct(fields), _) => {
            fields
                .iter()
                .zip(array.as_struct().columns())
                .for_each(|(field, column)| write_field(field, column, row, to));
        }
        (DataType::List(item), _) => {
            let list = array.as_list::<i32>();
            block(items(list.value_offsets(), row), to, |at, to| {
                write_field(item, list.values(), at, to)
            });
        }
        (DataType::Map(entries, _), _) => {
            let map = array.as_map();
            block(items(map.value_offsets(), row), to, |at, to| {
                write(map.keys(), at, to);
                map_value(entries)
                    .into_iter()
                    .for_each(|value| write_field(value, map.values(), at, to));
            });
        }
        _ => {}
    }
}

fn write_field(field: &Field, array: &dyn Array, row: usize, to: &mut Vec<u8>) {
    if is_union(field) {
        long(array.is_valid(row).into(), to);
    }
    if array.is_valid(row) {
        write(array, row, to);
    }
}

fn block(items: std::ops::Range<usize>, to: &mut Vec<u8>, item: impl Fn(usize, &mut Vec<u8>)) {
    if !items.is_empty() {
        long(items.len() as i64, to);
        items.for_each(|at| item(at, to));
    }
    long(0, to);
}

/// Writes a zigzag varint, like Protobuf's `sint64`.
fn long(value: i64, to: &mut Vec<u8>) {
    encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), to);
}

fn bytes(value: &[u8], to: &mut Vec<u8>) {
    long(value.len() as i64, to);
    to.extend_from_slice(value);
}
