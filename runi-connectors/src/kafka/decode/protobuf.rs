//! Converts Protobuf to JSON, with the types that `runi contract gen` chooses for it.

use super::{MAX_VALUE, PoisonMessage, WriterSchemaError, text};
use crate::kafka::registry::RegisteredSchema;
use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};
use protox::file::{File, FileResolver, GoogleFileResolver};
use std::collections::HashMap;

/// Files that registries provide, so that schemas can import them without a reference. The
/// well-known types come with the compiler.
pub(crate) const BUILT_IN: [(&str, &str); 5] = [
    (
        "confluent/meta.proto",
        r#"syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        concat!(
            r#"syntax = "proto3"; package confluent.type; "#,
            "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"
        ),
    ),
    (
        "google/type/date.proto",
        r#"syntax = "proto3"; package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"#,
    ),
    (
        "google/type/money.proto",
        concat!(
            r#"syntax = "proto3"; package google.type; "#,
            "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"
        ),
    ),
    (
        "google/type/timeofday.proto",
        r#"syntax = "proto3"; package google.type;
        message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"#,
    ),
];

/// The messages of these files have a standard form in JSON. That of `Any` is left out, because it
/// unpacks its bytes at any depth.
const STANDARD: [&str; 3] = [
    "google/protobuf/duration.proto",
    "google/protobuf/field_mask.proto",
    "google/protobuf/struct.proto",
];

/// The name of the schema itself among its imports.
const MAIN: &str = "runi-registered.proto";

/// The parser recurses into each level of a schema. Comments can hide the depth, so reserve this
/// much stack per bracket.
const STACK_PER_BRACKET: usize = 32 << 10;

/// The most opening brackets of a schema and its imports.
const MAX_BRACKETS: usize = 8192;

struct ProtoFiles(HashMap<String, String>);

impl FileResolver for ProtoFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let built_in = || {
            BUILT_IN
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, text)| *text)
        };
        GoogleFileResolver::new()
            .open_file(name)
            .or_else(|missing| {
                File::from_source(
                    name,
                    self.0
                        .get(name)
                        .map(String::as_str)
                        .or_else(built_in)
                        .ok_or(missing)?,
                )
            })
    }
}

pub(super) fn compile(schema: &RegisteredSchema) -> Result<FileDescriptor, WriterSchemaError> {
    let files = ProtoFiles(
        schema
            .references
            .iter()
            .cloned()
            .chain([(MAIN.to_owned(), schema.text.clone())])
            .collect(),
    );

    let brackets: usize = files
        .0
        .values()
        .map(|text| text.matches(['{', '<', '[']).count())
        .sum();
    if brackets > MAX_BRACKETS {
        return Err(WriterSchemaError::TooLarge);
    }

    stacker::grow((2 << 20) + brackets * STACK_PER_BRACKET, || {
        let mut compiler = protox::Compiler::with_file_resolver(files);
        compiler.open_file(MAIN)?;
        compiler
            .descriptor_pool()
            .get_file_by_name(MAIN)
            .ok_or(WriterSchemaError::Empty)
    })
}

/// See [`WriterSchema::moved_field`](super::WriterSchema::moved_field). A field that only has a new
/// name has not moved.
pub(super) fn moved_field(old: &MessageDescriptor, new: &MessageDescriptor) -> Option<String> {
    old.fields().find_map(
        |field| match (new.get_field_by_name(field.name()), field.kind()) {
            (Some(same), _) if same.number() != field.number() => Some(field.name().to_owned()),
            (Some(same), Kind::Message(inner)) if inner.parent_message().as_ref() == Some(old) => {
                moved_field(&inner, same.kind().as_message()?)
            }
            _ => None,
        },
    )
}

pub(super) fn to_json(
    file: &FileDescriptor,
    mut body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), PoisonMessage> {
    let descriptor = find_message(file, &mut body).ok_or(PoisonMessage::UnknownMessageType)?;
    let decoded = DynamicMessage::decode(descriptor, body)?;
    let limit = out.len() + MAX_VALUE;
    message(&decoded, out, limit);
    if out.len() > limit {
        Err(PoisonMessage::TooLarge)
    } else {
        Ok(())
    }
}

/// The bytes start with the indexes that lead to the message through its file. Without any, it is
/// the first one.
fn find_message(file: &FileDescriptor, body: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut index = || {
        decode_varint(body)
            .ok()
            .filter(|zigzag| zigzag % 2 == 0)
            .and_then(|zigzag| usize::try_from(zigzag / 2).ok())
    };
    let count = index()?;
    let mut found = file.messages().nth(if count == 0 { 0 } else { index()? })?;
    for _ in 1..count {
        let child = found.child_messages().nth(index()?)?;
        found = child;
    }
    Some(found)
}

/// Stops early when `out` has more than `limit` bytes.
fn message(decoded: &DynamicMessage, out: &mut Vec<u8>, limit: usize) {
    let descriptor = decoded.descriptor();
    let number = |field: u32| {
        let found = decoded.get_field_by_number(field);
        found
            .and_then(|found| found.as_i64().or_else(|| found.as_i32().map(i64::from)))
            .unwrap_or_default()
    };

    match descriptor.full_name() {
        _ if out.len() > limit => {}
        "google.protobuf.Timestamp" => text::instant(
            number(1),
            u32::try_from(number(2)).unwrap_or(u32::MAX),
            text::Zone::Utc,
            out,
        ),
        "google.type.Date" => text::plain(
            format_args!("\"{:04}-{:02}-{:02}\"", number(1), number(2), number(3)),
            out,
        ),
        "google.type.TimeOfDay" => text::plain(
            format_args!(
                "\"{:02}:{:02}:{:02}.{:09}\"",
                number(1),
                number(2),
                number(3),
                number(4)
            ),
            out,
        ),
        "confluent.type.Decimal" => {
            let unscaled = decoded.get_field_by_number(1);
            text::decimal(
                unscaled
                    .as_deref()
                    .and_then(Value::as_bytes)
                    .map_or(&[][..], |bytes| bytes),
                number(3),
                out,
            );
        }
        _ if descriptor.parent_file().name() == "google/protobuf/wrappers.proto" => {
            descriptor
                .fields()
                .take(1)
                .for_each(|field| value(&decoded.get_field(&field), &field.kind(), out, limit));
        }
        _ => {
            if let Some(json) = STANDARD
                .contains(&descriptor.parent_file().name())
                .then(|| serde_json::to_vec(decoded).ok())
                .flatten()
            {
                return out.extend(json);
            }
            out.push(b'{');
            for field in descriptor.fields() {
                text::key(field.name(), out);
                if field.supports_presence() && !decoded.has_field(&field) {
                    out.extend(text::NULL);
                } else {
                    value(&decoded.get_field(&field), &field.kind(), out, limit);
                }
            }
            out.push(b'}');
        }
    }
}

fn value(decoded: &Value, kind: &Kind, out: &mut Vec<u8>, limit: usize) {
    match decoded {
        _ if out.len() > limit => {}
        Value::Bool(boolean) => text::plain(boolean, out),
        Value::I32(number) => text::plain(number, out),
        Value::I64(number) => text::plain(number, out),
        Value::U32(number) => text::plain(number, out),
        Value::U64(number) => text::plain(number, out),
        Value::F32(number) => text::float(*number, out),
        Value::F64(number) => text::float(*number, out),
        Value::String(string) => text::string(string, out),
        Value::Bytes(bytes) => text::hex(bytes, out),
        Value::EnumNumber(number) => match kind
            .as_enum()
            .and_then(|symbols| Some((symbols.get_value(*number)?, symbols.values().len())))
        {
            Some((symbol, 2..)) if *number == 0 && symbol.name().ends_with("_UNSPECIFIED") => {
                out.extend(text::NULL)
            }
            Some((symbol, _)) => text::string(symbol.name(), out),
            None => text::plain(number, out),
        },
        Value::Message(inner) => message(inner, out, limit),
        Value::List(items) => {
            out.push(b'[');
            for item in items {
                text::comma(out);
                value(item, kind, out, limit);
            }
            out.push(b']');
        }
        Value::Map(entries) => {
            let kind = kind
                .as_message()
                .map_or(Kind::String, |entry| entry.map_entry_value_field().kind());
            // The same message must always result in the same row.
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            out.push(b'{');
            for (key, item) in entries {
                let name = match key {
                    MapKey::String(name) => name.clone(),
                    MapKey::Bool(key) => key.to_string(),
                    MapKey::I32(key) => key.to_string(),
                    MapKey::I64(key) => key.to_string(),
                    MapKey::U32(key) => key.to_string(),
                    MapKey::U64(key) => key.to_string(),
                };
                text::key(&name, out);
                value(item, &kind, out, limit);
            }
            out.push(b'}');
        }
    }
}
