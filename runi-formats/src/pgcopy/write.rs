//! Writes rows in the binary format of PostgreSQL's `copy`, which the server reads in half the time
//! of CSV.

use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Float32Array, Float64Array, Int16Array,
    Int32Array, Int64Array, StringViewArray,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, FieldRef, Float32Type, Float64Type};
use arrow::error::ArrowError;
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder};
use memchr::memchr;
use runi_io::display::check_range;
use std::fmt::Debug;
use std::io::Write as _;
use std::sync::Arc;

/// A value that PostgreSQL cannot store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum CopyValueError {
    #[error(
        "a string has a zero byte, which PostgreSQL cannot store; remove it in a step, or \
         quarantine such rows with a rule"
    )]
    ZeroByte,
    #[error("PostgreSQL has no time that early")]
    TooEarly,
}

/// The size at which the buffer is written to the output.
const CHUNK: usize = 256 * 1024;

/// The signature, followed by empty flags and an empty header extension.
const HEADER: &[u8; 19] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

/// A field count of -1 ends the data.
const TRAILER: [u8; 2] = (-1_i16).to_be_bytes();

/// A length of -1 means null.
const NULL: [u8; 4] = (-1_i32).to_be_bytes();

/// Dates and times count from 2000-01-01. This is that day, in days since 1970.
const EPOCH: i32 = 10_957;

/// Microseconds per day.
const DAY: i64 = 86_400_000_000;

pub(crate) struct RowEncoder {
    output: HashingOutput,
    fields: Vec<FieldRef>,
    buffer: Vec<u8>,
}

impl RowEncoder {
    /// The fields are those of [`postgres_fields`](crate::encode::columns::postgres_fields).
    pub(crate) fn new(output: HashingOutput, fields: &[FieldRef]) -> Self {
        let mut buffer = Vec::with_capacity(CHUNK * 2);
        buffer.extend_from_slice(HEADER);
        Self {
            output,
            fields: fields.to_vec(),
            buffer,
        }
    }

    fn flush(&mut self) -> Result<(), EncodeError> {
        self.output.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

/// Writes NaN and infinity in nested values as strings, as `to_jsonb` does.
#[derive(Debug)]
struct JsonbEncoders;

impl EncoderFactory for JsonbEncoders {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        column: &'a dyn Array,
        options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder: Box<dyn Encoder + 'a> = match column.data_type() {
            DataType::Float32 => Box::new(JsonbFloats::<f32>(
                column.as_primitive::<Float32Type>().values(),
            )),
            DataType::Float64 => Box::new(JsonbFloats::<f64>(
                column.as_primitive::<Float64Type>().values(),
            )),
            _ => return runi_io::json::encoders().make_default_encoder(field, column, options),
        };
        Ok(Some(NullableEncoder::new(encoder, column.nulls().cloned())))
    }
}

struct JsonbFloats<'a, T>(&'a [T]);

impl<T: Copy + Debug + Into<f64>> Encoder for JsonbFloats<'_, T> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let value = self.0[row];
        let wide: f64 = value.into();

        // Writing to memory cannot fail.
        let _ = if wide.is_finite() {
            write!(out, "{value:?}")
        } else if wide.is_nan() {
            out.write_all(b"\"NaN\"")
        } else if wide > 0.0 {
            out.write_all(b"\"Infinity\"")
        } else {
            out.write_all(b"\"-Infinity\"")
        };
    }
}

impl FileEncoder for RowEncoder {
    fn accepts_views(&self) -> bool {
        true
    }

    fn write(&mut self, columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError> {
        let json = runi_io::json::encoder_options().with_encoder_factory(Arc::new(JsonbEncoders));
        let fields = self.fields.clone();
        let count = i16::try_from(fields.len())
            .map_err(|_| EncodeError::Unsupported("PostgreSQL has fewer columns".to_owned()))?;
        let mut values = fields
            .iter()
            .zip(&columns)
            .map(|(field, column)| CopyValues::new(field, column, &json))
            .collect::<Result<Vec<_>, _>>()?;
        let nulls: Vec<_> = columns
            .iter()
            .map(|column| column.logical_nulls())
            .collect();

        for row in 0..rows {
            self.buffer.extend_from_slice(&count.to_be_bytes());
            for ((values, nulls), field) in values.iter_mut().zip(&nulls).zip(&fields) {
                if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                    self.buffer.extend_from_slice(&NULL);
                } else if let Err(why) = values.write(row, &mut self.buffer) {
                    return Err(EncodeError::Unsupported(format!(
                        "column `{}`: {why}",
                        field.name()
                    )));
                }
            }
            if self.buffer.len() >= CHUNK {
                self.flush()?;
            }
        }

        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        self.buffer.extend_from_slice(&TRAILER);
        self.flush()?;
        Ok(self.output.finish()?)
    }
}

/// The values of a column.
enum CopyValues<'a> {
    Boolean(&'a BooleanArray),
    Int16(&'a Int16Array),
    Int32(&'a Int32Array),
    /// Also times of day, in microseconds.
    Int64(Int64Array),
    Float32(&'a Float32Array),
    Float64(&'a Float64Array),
    Numeric {
        values: &'a [i128],
        scale: i32,
    },
    Text(StringViewArray),
    Bytes(BinaryArray),
    Date(Int32Array),
    /// In microseconds since 1970.
    Timestamp(Int64Array),
    Json(NullableEncoder<'a>),
}

impl<'a> CopyValues<'a> {
    fn new(
        field: &'a FieldRef,
        column: &'a ArrayRef,
        json: &'a EncoderOptions,
    ) -> Result<Self, EncodeError> {
        Ok(match column.data_type() {
            DataType::Boolean => Self::Boolean(column.as_boolean()),
            DataType::Int16 => Self::Int16(column.as_primitive()),
            DataType::Int32 => Self::Int32(column.as_primitive()),
            DataType::Int64 | DataType::Time64(_) => {
                Self::Int64(cast(column, &DataType::Int64)?.as_primitive().clone())
            }
            DataType::Float32 => Self::Float32(column.as_primitive()),
            DataType::Float64 => Self::Float64(column.as_primitive()),
            DataType::Decimal128(_, scale) => Self::Numeric {
                values: column.as_primitive::<Decimal128Type>().values(),
                scale: (*scale).into(),
            },
            DataType::Utf8 | DataType::Utf8View => {
                Self::Text(cast(column, &DataType::Utf8View)?.as_string_view().clone())
            }
            DataType::Binary | DataType::BinaryView => {
                Self::Bytes(cast(column, &DataType::Binary)?.as_binary().clone())
            }
            DataType::Date32 => Self::Date(cast(column, &DataType::Int32)?.as_primitive().clone()),
            DataType::Timestamp(..) => {
                Self::Timestamp(cast(column, &DataType::Int64)?.as_primitive().clone())
            }
            ty if ty.is_nested() => {
                check_range(Some(field.name().as_str()), column)?;
                Self::Json(make_encoder(field, column.as_ref(), json)?)
            }
            other => {
                return Err(EncodeError::Unsupported(format!(
                    "PostgreSQL has no type for {other}"
                )));
            }
        })
    }

    /// Adds the length and the bytes of a value, which must not be null.
    fn write(&mut self, row: usize, to: &mut Vec<u8>) -> Result<(), CopyValueError> {
        match self {
            Self::Boolean(values) => sized(to, [u8::from(values.value(row))]),
            Self::Int16(values) => sized(to, values.value(row).to_be_bytes()),
            Self::Int32(values) => sized(to, values.value(row).to_be_bytes()),
            Self::Int64(values) => sized(to, values.value(row).to_be_bytes()),
            Self::Float32(values) => sized(to, values.value(row).to_be_bytes()),
            Self::Float64(values) => sized(to, values.value(row).to_be_bytes()),
            Self::Numeric { values, scale } => {
                numeric(values.get(row).copied().unwrap_or_default(), *scale, to)
            }
            Self::Text(values) => {
                let text = values.value(row).as_bytes();
                if memchr(0, text).is_some() {
                    return Err(CopyValueError::ZeroByte);
                }
                bytes(to, text);
            }
            Self::Bytes(values) => bytes(to, values.value(row)),
            // The smallest number means infinity.
            Self::Date(values) => {
                sized(
                    to,
                    values
                        .value(row)
                        .checked_sub(EPOCH)
                        .filter(|days| *days > i32::MIN)
                        .ok_or(CopyValueError::TooEarly)?
                        .to_be_bytes(),
                );
            }
            Self::Timestamp(values) => {
                let micros = values
                    .value(row)
                    .checked_sub(i64::from(EPOCH) * DAY)
                    .filter(|micros| *micros > i64::MIN);
                sized(to, micros.ok_or(CopyValueError::TooEarly)?.to_be_bytes());
            }
            Self::Json(values) => {
                let start = to.len();
                // The length follows later. The 1 is the version of the format.
                to.extend_from_slice(&[0, 0, 0, 0, 1]);
                values.encode(row, to);
                let length = (to.len() - start - 4) as u32;
                to.iter_mut()
                    .skip(start)
                    .zip(length.to_be_bytes())
                    .for_each(|(to, byte)| *to = byte);
            }
        }

        Ok(())
    }
}

#[inline]
fn sized<const N: usize>(to: &mut Vec<u8>, value: [u8; N]) {
    to.extend_from_slice(&(N as u32).to_be_bytes());
    to.extend_from_slice(&value);
}

fn bytes(to: &mut Vec<u8>, value: &[u8]) {
    to.extend_from_slice(&(value.len() as u32).to_be_bytes());
    to.extend_from_slice(value);
}

/// Adds a decimal number. Its digits have the base 10,000, and the point is between two of them.
fn numeric(value: i128, scale: i32, to: &mut Vec<u8>) {
    let mut rest = value.unsigned_abs();
    // From the last digit to the first. 38 decimal digits need at most 11.
    let mut digits = [0_u16; 11];
    let mut count = 0;
    let mut push = |digit: u128| {
        digits
            .iter_mut()
            .skip(count)
            .take(1)
            .for_each(|slot| *slot = digit as u16);
        count += 1;
    };

    let partial = scale.rem_euclid(4).unsigned_abs();
    if partial > 0 {
        push(rest % 10_u128.pow(partial) * 10_u128.pow(4 - partial));
        rest /= 10_u128.pow(partial);
    }
    while rest > u64::MAX.into() {
        push(rest % 10_000);
        rest /= 10_000;
    }

    let mut rest = rest as u64;
    while rest > 0 {
        push((rest % 10_000).into());
        rest /= 10_000;
    }

    let weight = count as i32 - 1 - (scale + 3).div_euclid(4);
    to.extend_from_slice(&(8 + 2 * count as u32).to_be_bytes());
    for part in [
        count as i32,
        weight,
        if value < 0 { 0x4000 } else { 0 },
        scale.max(0),
    ] {
        to.extend_from_slice(&(part as i16).to_be_bytes());
    }
    digits
        .iter()
        .take(count)
        .rev()
        .for_each(|digit| to.extend_from_slice(&digit.to_be_bytes()));
}
