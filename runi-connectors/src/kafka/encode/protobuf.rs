//! Writes rows as Protobuf messages. The number of a field is the position of its column.

use super::{UnsupportedColumn, items, map_value, number, unsupported};
use arrow::array::{Array, AsArray, StructArray};
use arrow::datatypes::{DataType, Field, Fields, Float32Type, Float64Type};
use prost_reflect::prost::encoding::{WireType, double, encode_key, encode_varint, float, int64};
use runi_io::calendar;
use runi_io::display::value_to_string;

const TIMESTAMP: &str = "google.protobuf.Timestamp";

/// A value that Protobuf cannot represent. No message includes the value itself.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnsupportedValue {
    #[error(
        "an item is null, which Protobuf cannot hold; remove it in a step, or write `format=avro`"
    )]
    NullItem,
    #[error("a value is out of range")]
    OutOfRange,
    #[error("column `{name}`: {reason}")]
    InColumn { name: String, reason: Box<Self> },
}

pub(super) fn schema(fields: &Fields) -> Result<String, UnsupportedColumn> {
    let row = message("Row", fields, "")?;
    let import = if row.contains(TIMESTAMP) {
        "import \"google/protobuf/timestamp.proto\";\n"
    } else {
        ""
    };
    Ok(format!(
        "syntax = \"proto3\";\npackage runi;\n{import}\n{row}"
    ))
}

fn message(name: &str, fields: &Fields, indent: &str) -> Result<String, UnsupportedColumn> {
    let (mut lines, mut nested) = (String::new(), String::new());
    for (field, tag) in fields.iter().zip(1..) {
        let mut name_of = |item: &Field| match item.data_type() {
            DataType::Struct(parts) => {
                let name = format!("{}_message", field.name());
                nested += &message(&name, parts, &format!("{indent}  "))?;
                Ok(name)
            }
            other => scalar(other)
                .map(str::to_owned)
                .ok_or_else(|| unsupported(field)),
        };

        let ty = match field.data_type() {
            DataType::List(item) => format!("repeated {}", name_of(item)?),
            DataType::Map(entries, _) => format!(
                "map<string, {}>",
                name_of(map_value(entries).ok_or_else(|| unsupported(field))?)?
            ),
            _ => format!("optional {}", name_of(field)?),
        };
        lines += &format!("{indent}  {ty} {} = {tag};\n", field.name());
    }

    Ok(format!(
        "{indent}message {name} {{\n{lines}{nested}{indent}}}\n"
    ))
}

fn scalar(ty: &DataType) -> Option<&'static str> {
    Some(match ty {
        DataType::Boolean => "bool",
        DataType::Int8 | DataType::Int16 | DataType::Int32 => "int32",
        DataType::Int64 => "int64",
        DataType::UInt8 | DataType::UInt16 | DataType::UInt32 => "uint32",
        DataType::UInt64 => "uint64",
        DataType::Float32 => "float",
        DataType::Float64 => "double",
        DataType::Binary => "bytes",
        DataType::Timestamp(..) => TIMESTAMP,
        DataType::Utf8
        | DataType::Decimal128(..)
        | DataType::Date32
        | DataType::Time64(_)
        | DataType::Null => "string",
        _ => return None,
    })
}

/// Adds a row, after the index of its message in the schema.
pub(super) fn write(
    rows: &StructArray,
    row: usize,
    to: &mut Vec<u8>,
) -> Result<(), UnsupportedValue> {
    to.push(0);
    write_fields(rows, row, to)
}

fn write_fields(parts: &StructArray, row: usize, to: &mut Vec<u8>) -> Result<(), UnsupportedValue> {
    for ((field, column), tag) in parts.fields().iter().zip(parts.columns()).zip(1..) {
        if column.is_valid(row) && *field.data_type() != DataType::Null {
            write_value(tag, column, row, to).map_err(|reason| UnsupportedValue::InColumn {
                name: field.name().clone(),
                reason: Box::new(reason),
            })?;
        }
    }
    Ok(())
}

/// [`schema`] has accepted the type.
fn write_value(
    tag: u32,
    array: &dyn Array,
    row: usize,
    to: &mut Vec<u8>,
) -> Result<(), UnsupportedValue> {
    if array.is_null(row) {
        return Err(UnsupportedValue::NullItem);
    }

    let mut inner = Vec::new();
    match (array.data_type(), number(array, row)) {
        // Negative numbers and those above `i64::MAX` have the same bits as `int64`.
        (ty, Some(number)) if ty.is_integer() => int64::encode(tag, &(number as i64), to),
        (DataType::Timestamp(unit, _), Some(number)) => {
            let per_second = i128::from(calendar::per_second(*unit));
            int64::encode(1, &(number.div_euclid(per_second) as i64), &mut inner);
            int64::encode(
                2,
                &((number.rem_euclid(per_second) * 1_000_000_000 / per_second) as i64),
                &mut inner,
            );
            delimited(tag, &inner, to);
        }
        (DataType::Boolean, _) => int64::encode(tag, &array.as_boolean().value(row).into(), to),
        (DataType::Float32, _) => {
            float::encode(tag, &array.as_primitive::<Float32Type>().value(row), to)
        }
        (DataType::Float64, _) => {
            double::encode(tag, &array.as_primitive::<Float64Type>().value(row), to)
        }
        (DataType::Utf8, _) => delimited(tag, array.as_string::<i32>().value(row).as_bytes(), to),
        (DataType::Binary, _) => delimited(tag, array.as_binary::<i32>().value(row), to),
        (DataType::Struct(_), _) => {
            write_fields(array.as_struct(), row, &mut inner)?;
            delimited(tag, &inner, to);
        }
        (DataType::List(_), _) => {
            let list = array.as_list::<i32>();
            items(list.value_offsets(), row)
                .try_for_each(|at| write_value(tag, list.values(), at, to))?;
        }
        (DataType::Map(..), _) => {
            let map = array.as_map();
            for at in items(map.value_offsets(), row) {
                inner.clear();
                write_value(1, map.keys(), at, &mut inner)?;
                write_value(2, map.values(), at, &mut inner)?;
                delimited(tag, &inner, to);
            }
        }
        // The library's error would contain the value.
        _ => delimited(
            tag,
            value_to_string(array, row)
                .map_err(|_| UnsupportedValue::OutOfRange)?
                .as_bytes(),
            to,
        ),
    }

    Ok(())
}

fn delimited(tag: u32, bytes: &[u8], to: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, to);
    encode_varint(bytes.len() as u64, to);
    to.extend_from_slice(bytes);
}
