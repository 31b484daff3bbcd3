//! Converts Avro to JSON.
//!
//! `apache-avro` parses the schemas. Its decoder trusts a message too much: it reads a missing
//! value as null, and has no limit for the depth.

use super::{MAX_VALUE, PoisonMessage, WriterSchemaError, text};
use crate::kafka::registry::RegisteredSchema;
use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, Names, ResolvedSchema, UuidSchema};
use runi_formats::typed::guarded;
use serde_json::Value;

/// How deeply values may be nested.
const MAX_DEPTH: u32 = 100;

/// The maximum bytes of JSON per byte of a message. A list can declare billions of zero-size items.
const MAX_GROWTH: usize = 1024;

/// The parser recurses into each level of a schema, and into its references.
const STACK_PER_SCHEMA: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct AvroDecoder {
    schema: Schema,
    names: Names,
}

impl AvroDecoder {
    pub(super) fn new(registered: &RegisteredSchema) -> Result<Self, WriterSchemaError> {
        let parse = || {
            Ok(stacker::grow(
                (1 + registered.references.len()) * STACK_PER_SCHEMA,
                || Self::parse(registered),
            ))
        };
        guarded("", "", parse).unwrap_or(Err(WriterSchemaError::ParserPanicked))
    }

    fn parse(registered: &RegisteredSchema) -> Result<Self, WriterSchemaError> {
        let references: Vec<String> = registered
            .references
            .iter()
            .map(|(_, text)| for_writers(text))
            .collect::<Result<_, _>>()?;
        let (schema, others) =
            Schema::parse_str_with_list(&for_writers(&registered.text)?, references)?;
        let resolved = ResolvedSchema::new_with_schemata(others.iter().chain([&schema]).collect())?;
        let names = resolved
            .get_names()
            .iter()
            .map(|(name, schema)| (name.clone(), (*schema).clone()))
            .collect();
        Ok(Self { schema, names })
    }

    pub(super) fn to_json(&self, body: &[u8], out: &mut Vec<u8>) -> Result<(), PoisonMessage> {
        // Fields of the type `null` need no bytes, so even an empty message gets some room.
        let limit = out.len() + (body.len() + 64).saturating_mul(MAX_GROWTH).min(MAX_VALUE);
        let mut input = AvroInput {
            rest: body,
            names: &self.names,
            limit,
            out,
        };
        input.value(&self.schema, 0)?;
        if !input.rest.is_empty() {
            return Err(AvroError::TrailingBytes.into());
        }
        Ok(())
    }
}

/// Strips defaults and aliases, which do not affect decoding. Registries accept invalid ones, but
/// the parser does not.
fn for_writers(text: &str) -> Result<String, WriterSchemaError> {
    fn remove(value: &mut Value) {
        match value {
            Value::Object(entries) => {
                entries.retain(|name, _| !matches!(name.as_str(), "default" | "aliases"));
                entries.values_mut().for_each(remove);
            }
            Value::Array(items) => items.iter_mut().for_each(remove),
            _ => {}
        }
    }
    let mut schema: Value = serde_json::from_str(text)?;
    remove(&mut schema);
    Ok(schema.to_string())
}

/// Why the bytes of a message do not match its schema.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum AvroError {
    #[error("it ends too early")]
    Truncated,
    #[error("bytes are left over")]
    TrailingBytes,
    #[error("a number is too long")]
    VarintTooLong,
    #[error("a length or an index is negative")]
    NegativeLength,
    #[error("a string is not UTF-8")]
    NotUtf8,
    #[error("it is nested too deeply, or is too large as JSON")]
    LimitExceeded,
    #[error("a type is not defined")]
    UndefinedType,
    #[error("a union has no such branch")]
    UnknownBranch,
    #[error("a boolean is neither 0 nor 1")]
    InvalidBoolean,
    #[error("an enum has no such symbol")]
    UnknownSymbol,
}

type AvroResult<T> = Result<T, AvroError>;

struct AvroInput<'a> {
    rest: &'a [u8],
    names: &'a Names,
    out: &'a mut Vec<u8>,
    /// The most bytes of `out`.
    limit: usize,
}

impl<'a> AvroInput<'a> {
    fn take(&mut self, length: usize) -> AvroResult<&'a [u8]> {
        self.rest.split_off(..length).ok_or(AvroError::Truncated)
    }

    fn array<const N: usize>(&mut self) -> AvroResult<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| AvroError::Truncated)
    }

    fn long(&mut self) -> AvroResult<i64> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            zigzag |= u64::from(byte & 127) << shift;
            if byte < 128 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(AvroError::VarintTooLong)
    }

    fn index(&mut self) -> AvroResult<usize> {
        usize::try_from(self.long()?).map_err(|_| AvroError::NegativeLength)
    }

    fn bytes(&mut self) -> AvroResult<&'a [u8]> {
        let length = self.index()?;
        self.take(length)
    }

    fn string(&mut self) -> AvroResult<&'a str> {
        str::from_utf8(self.bytes()?).map_err(|_| AvroError::NotUtf8)
    }

    /// The items of a list or a map come in blocks.
    fn blocks(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> AvroResult<()>,
    ) -> AvroResult<()> {
        self.out.push(open);
        loop {
            let count = self.long()?;
            if count == 0 {
                self.out.push(close);
                return Ok(());
            }
            if count < 0 {
                // The size of the block.
                self.long()?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| item(self))?;
        }
    }

    fn value(&mut self, schema: &'a Schema, depth: u32) -> AvroResult<()> {
        if depth > MAX_DEPTH || self.out.len() > self.limit {
            return Err(AvroError::LimitExceeded);
        }

        match schema {
            Schema::Ref { name } => {
                self.value(self.names.get(name).ok_or(AvroError::UndefinedType)?, depth)
            }
            Schema::Union(union) => {
                let branch = union
                    .variants()
                    .get(self.index()?)
                    .ok_or(AvroError::UnknownBranch)?;
                self.value(branch, depth)
            }
            Schema::Array(list) => self.blocks(*b"[]", |input| {
                text::comma(input.out);
                input.value(&list.items, depth + 1)
            }),
            Schema::Map(map) => self.blocks(*b"{}", |input| {
                text::key(input.string()?, input.out);
                input.value(&map.types, depth + 1)
            }),
            Schema::Record(record) => {
                self.out.push(b'{');
                for field in &record.fields {
                    text::key(&field.name, self.out);
                    self.value(&field.schema, depth + 1)?;
                }
                self.out.push(b'}');
                Ok(())
            }
            scalar => self.scalar(scalar),
        }
    }

    fn scalar(&mut self, schema: &Schema) -> AvroResult<()> {
        match schema {
            Schema::Boolean => match self.array::<1>()? {
                [byte @ (0 | 1)] => text::plain(byte == 1, self.out),
                _ => return Err(AvroError::InvalidBoolean),
            },
            Schema::Int | Schema::Long => text::plain(self.long()?, self.out),
            Schema::Float => text::float(f32::from_le_bytes(self.array()?), self.out),
            Schema::Double => text::float(f64::from_le_bytes(self.array()?), self.out),
            Schema::String | Schema::Uuid(UuidSchema::String) => {
                text::string(self.string()?, self.out)
            }
            Schema::Bytes | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => {
                text::hex(self.bytes()?, self.out)
            }
            Schema::Fixed(fixed) | Schema::Duration(fixed) => {
                text::hex(self.take(fixed.size)?, self.out)
            }
            Schema::Uuid(UuidSchema::Fixed(_)) => {
                text::string(&uuid::Uuid::from_bytes(self.array()?).to_string(), self.out)
            }
            Schema::Enum(symbols) => text::string(
                symbols
                    .symbols
                    .get(self.index()?)
                    .ok_or(AvroError::UnknownSymbol)?,
                self.out,
            ),
            Schema::Decimal(decimal) => {
                let unscaled = if let InnerDecimalSchema::Fixed(fixed) = &decimal.inner {
                    self.take(fixed.size)?
                } else {
                    self.bytes()?
                };
                text::decimal(unscaled, decimal.scale as i64, self.out);
            }
            Schema::Date => text::date(self.long()?, self.out),
            Schema::TimeMillis => text::time(self.long()?, 1000, self.out),
            Schema::TimeMicros => text::time(self.long()?, 1_000_000, self.out),
            Schema::TimestampMillis => {
                text::timestamp(self.long()?, 1000, text::Zone::Utc, self.out)
            }
            Schema::TimestampMicros => {
                text::timestamp(self.long()?, 1_000_000, text::Zone::Utc, self.out)
            }
            Schema::TimestampNanos => {
                text::timestamp(self.long()?, 1_000_000_000, text::Zone::Utc, self.out)
            }
            Schema::LocalTimestampMillis => {
                text::timestamp(self.long()?, 1000, text::Zone::Local, self.out)
            }
            Schema::LocalTimestampMicros => {
                text::timestamp(self.long()?, 1_000_000, text::Zone::Local, self.out)
            }
            Schema::LocalTimestampNanos => {
                text::timestamp(self.long()?, 1_000_000_000, text::Zone::Local, self.out)
            }
            // `value` has read all but the first of these.
            Schema::Null
            | Schema::Ref { .. }
            | Schema::Union(_)
            | Schema::Array(_)
            | Schema::Map(_)
            | Schema::Record(_) => {
                self.out.extend(text::NULL);
            }
        }
        Ok(())
    }
}
