//! Writes rows as the messages of a topic, to a file from which they are produced later.
//!
//! The file has the key and the value of each message, each after its length. The values lack the
//! ID of their schema, which is known only when the run commits.

mod avro;
mod protobuf;

use super::decode::DELETED;
use arrow::array::{Array, ArrayRef, AsArray, StructArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Field, FieldRef, Fields, Int8Type, Int16Type, Int32Type,
    Int64Type, SchemaRef, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type,
    UInt32Type, UInt64Type,
};
use arrow::json::writer::make_encoder;
use runi_formats::encode::columns::plain_fields;
use runi_formats::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput, text_columns};
use runi_model::ir::{MessageFormat, TopicOptions};
use std::io::{self, Read, Write as _};
use std::sync::Arc;

/// The maximum size of a key and a value in bytes. With headers, this stays below the brokers'
/// default limit.
const MAX_MESSAGE: usize = 1_000_000;

/// The length that stands for a null key, or for the value of a tombstone.
const NULL: u32 = u32::MAX;

/// The text of the schema for a registry. `None` for JSON.
///
/// # Errors
/// When the format has no type for a column.
pub(crate) fn schema(
    format: MessageFormat,
    columns: &SchemaRef,
) -> Result<Option<String>, UnsupportedColumn> {
    let fields = Fields::from(plain_fields(columns));
    match format {
        MessageFormat::Json => Ok(None),
        MessageFormat::Avro => avro::schema(&fields).map(Some),
        MessageFormat::Protobuf => protobuf::schema(&fields).map(Some),
    }
}

/// Adds the next key or value of a file to `to`. Returns whether it is not null.
pub(crate) fn read_part(file: &mut impl Read, to: &mut Vec<u8>) -> io::Result<bool> {
    let mut length = [0; 4];
    file.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length != NULL && file.take(length.into()).read_to_end(to)? < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(length != NULL)
}

pub(crate) struct MessageEncoder {
    output: HashingOutput,
    fields: Fields,
    topic: TopicOptions,
}

impl MessageEncoder {
    pub(crate) fn new(output: HashingOutput, fields: &[FieldRef], topic: &TopicOptions) -> Self {
        Self {
            output,
            fields: fields.into(),
            topic: topic.clone(),
        }
    }
}

impl FileEncoder for MessageEncoder {
    fn write(&mut self, mut columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError> {
        let format = self.topic.format;
        let keys = self
            .topic
            .key
            .as_ref()
            .and_then(|key| columns.get(self.fields.find(key)?.0));
        let keys = keys.map(|keys| {
            if keys.data_type().is_integer() {
                cast(keys, &DataType::Utf8)
            } else {
                Ok(Arc::clone(keys))
            }
        });
        let keys = keys
            .map(|keys| cast(&keys?, &DataType::Binary))
            .transpose()?;

        let deleted = self
            .fields
            .find(DELETED)
            .and_then(|(at, _)| columns.get(at)?.as_boolean_opt().cloned());

        if format == MessageFormat::Json {
            columns = text_columns(&self.fields, columns)?;
        }
        let all = StructArray::try_new_with_length(self.fields.clone(), columns, None, rows)?;
        let field = Arc::new(Field::new("", all.data_type().clone(), false));
        let options = runi_io::json::encoder_options();
        let mut json = (format == MessageFormat::Json)
            .then(|| make_encoder(&field, &all, &options))
            .transpose()?;

        let (mut buffer, mut value) = (Vec::new(), Vec::new());
        for row in 0..rows {
            value.clear();
            let key = keys
                .as_ref()
                .filter(|keys| keys.is_valid(row))
                .map(|keys| keys.as_binary::<i32>().value(row));
            // Without a key, a tombstone would not tell what is deleted.
            let is_tombstone = key.is_some()
                && deleted
                    .as_ref()
                    .is_some_and(|deleted| deleted.is_valid(row) && deleted.value(row));

            match &mut json {
                _ if is_tombstone => {}
                Some(json) => json.encode(row, &mut value),
                None if format == MessageFormat::Avro => avro::write(&all, row, &mut value),
                None => protobuf::write(&all, row, &mut value)
                    .map_err(|error| EncodeError::Unsupported(error.to_string()))?,
            }
            if key.map_or(0, <[u8]>::len) + value.len() > MAX_MESSAGE {
                let why = "a row has more than 1 MB, which brokers reject; shorten it in a step, \
                     or quarantine such rows with a rule";
                return Err(EncodeError::Unsupported(why.to_owned()));
            }

            for part in [key, (!is_tombstone).then_some(value.as_slice())] {
                buffer.extend(part.map_or(NULL, |part| part.len() as u32).to_le_bytes());
                buffer.extend_from_slice(part.unwrap_or_default());
            }
        }

        Ok(self.output.write_all(&buffer)?)
    }

    fn finish(self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        Ok(self.output.finish()?)
    }
}

/// The number that stores an integer, a decimal or a time. `None` for other types.
fn number(array: &dyn Array, row: usize) -> Option<i128> {
    Some(match array.data_type() {
        DataType::Int8 => array.as_primitive::<Int8Type>().value(row).into(),
        DataType::Int16 => array.as_primitive::<Int16Type>().value(row).into(),
        DataType::Int32 => array.as_primitive::<Int32Type>().value(row).into(),
        DataType::Int64 => array.as_primitive::<Int64Type>().value(row).into(),
        DataType::UInt8 => array.as_primitive::<UInt8Type>().value(row).into(),
        DataType::UInt16 => array.as_primitive::<UInt16Type>().value(row).into(),
        DataType::UInt32 => array.as_primitive::<UInt32Type>().value(row).into(),
        DataType::UInt64 => array.as_primitive::<UInt64Type>().value(row).into(),
        DataType::Decimal128(..) => array.as_primitive::<Decimal128Type>().value(row),
        DataType::Date32 => array.as_primitive::<Date32Type>().value(row).into(),
        DataType::Time64(TimeUnit::Microsecond) => array
            .as_primitive::<Time64MicrosecondType>()
            .value(row)
            .into(),
        DataType::Timestamp(TimeUnit::Second, _) => array
            .as_primitive::<TimestampSecondType>()
            .value(row)
            .into(),
        DataType::Timestamp(TimeUnit::Millisecond, _) => array
            .as_primitive::<TimestampMillisecondType>()
            .value(row)
            .into(),
        DataType::Timestamp(TimeUnit::Microsecond, _) => array
            .as_primitive::<TimestampMicrosecondType>()
            .value(row)
            .into(),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => array
            .as_primitive::<TimestampNanosecondType>()
            .value(row)
            .into(),
        _ => return None,
    })
}

/// The positions of the items of a list or a map.
fn items(offsets: &[i32], row: usize) -> std::ops::Range<usize> {
    let at = |row: usize| offsets.get(row).map_or(0, |offset| *offset as usize);
    at(row)..at(row + 1)
}

/// The value field of a map. `None` unless its keys are strings.
fn map_value(entries: &Field) -> Option<&FieldRef> {
    let DataType::Struct(parts) = entries.data_type() else {
        return None;
    };
    if let [key, value] = parts.as_ref() {
        (*key.data_type() == DataType::Utf8).then_some(value)
    } else {
        None
    }
}

/// A column whose type the message format cannot represent.
#[derive(Debug, thiserror::Error)]
#[error("column `{name}`: the format has no type for {data_type}")]
pub(crate) struct UnsupportedColumn {
    name: String,
    data_type: DataType,
}

fn unsupported(field: &Field) -> UnsupportedColumn {
    UnsupportedColumn {
        name: field.name().clone(),
        data_type: field.data_type().clone(),
    }
}
