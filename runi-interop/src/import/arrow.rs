//! Imports the schemas of Arrow, Avro and Parquet files, including their metadata `runi:*`.
//!
//! See the [Arrow columnar format](https://arrow.apache.org/docs/format/Columnar.html).

use crate::error::ImportError;
use crate::import::ImportFormat;
use crate::loss::ConversionLoss;
use crate::parts;
use crate::text;
use arrow::datatypes::{DataType as ArrowType, Field as ArrowField, Schema};
use arrow::ipc::reader::{FileReader, StreamReader};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::ConvertedType;
use parquet::schema::types::SchemaDescriptor;
use runi_formats::avro::AvroHeader;
use runi_formats::parquet::{int96, logical_schema};
use runi_formats::typed::{guarded, with_variants_as_json};
use runi_io::StorageError;
use runi_io::json;
use runi_io::types::{from_arrow, to_arrow};
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read as _, Seek as _};
use std::path::Path;

/// Parts that are plain text in the metadata. All others are JSON.
pub(crate) const TEXT_PARTS: &[&str] = &[
    "type",
    "pii",
    "classification",
    "unit",
    "default",
    "description",
    "doc",
    "version",
    "name",
    "retention",
];

/// Imports the schema of a file. The contract's name is empty if the metadata does not contain one.
pub(super) fn read_schema(
    format: ImportFormat,
    path: &Path,
) -> Result<(Contract, Vec<ConversionLoss>), ImportError> {
    let mut file = File::open(path).map_err(StorageError::io("read", path))?;
    let name = path.to_string_lossy();
    let schema = if format == ImportFormat::Parquet {
        let load = || ArrowReaderMetadata::load(&file, ArrowReaderOptions::new());
        guarded("sample", &name, || {
            Ok(load().and_then(int96::in_microseconds))
        })?
        .map(|footer| with_json_marks(&logical_schema(&footer, None), footer.parquet_schema()))
        .map_err(|error| ImportError::unreadable("parquet", error.to_string(), None))?
    } else if format == ImportFormat::AvroData {
        let header = guarded("sample", &name, || Ok(AvroHeader::read(&file)))?;
        let unreadable = |error| ImportError::unreadable("avro", format!("the file {error}"), None);
        Schema::clone(header.map_err(unreadable)?.schema())
    } else {
        // The stream format does not begin with the magic bytes.
        let mut magic = [0_u8; 6];
        let is_file_format = file.read_exact(&mut magic).is_ok() && &magic == b"ARROW1";
        if magic.starts_with(b"FEA1") {
            let message =
                "Feather version 1 is not supported; save the file as version 2 (Arrow IPC)";
            return Err(ImportError::unreadable("arrow", message, None));
        }
        file.rewind().map_err(StorageError::io("read", path))?;
        let invalid = |error: arrow::error::ArrowError| {
            ImportError::unreadable("arrow", error.to_string(), None)
        };
        let file = BufReader::new(file);
        let read = guarded("sample", &name, || {
            Ok(match is_file_format {
                true => FileReader::try_new(file, None).map(|reader| reader.schema()),
                false => StreamReader::try_new(file, None).map(|reader| reader.schema()),
            })
        });
        read?.map_err(invalid)?.as_ref().clone()
    };

    let fields = schema
        .fields()
        .iter()
        .map(|field| with_variants_as_json(field));
    let fields: Vec<ArrowField> = fields.collect();
    Ok(from_schema(&Schema::new_with_metadata(
        fields,
        schema.metadata,
    )))
}

/// Marks the columns that have the logical type JSON, which the Parquet reader treats as plain
/// strings.
fn with_json_marks(schema: &Schema, parquet: &SchemaDescriptor) -> Schema {
    let fields = schema
        .fields()
        .iter()
        .zip(parquet.root_schema().get_fields())
        .map(|(field, column)| {
            if column.get_basic_info().converted_type() == ConvertedType::JSON {
                json::marked(field)
            } else {
                field.as_ref().clone()
            }
        });
    Schema::new_with_metadata(fields.collect::<Vec<_>>(), schema.metadata().clone())
}

/// Imports a schema, and returns the losses too. The contract's name is empty if the metadata does
/// not contain one.
#[must_use]
pub fn from_schema(schema: &Schema) -> (Contract, Vec<ConversionLoss>) {
    let mut losses = Vec::new();
    let mut contract = Contract::new("");
    for field in schema.fields() {
        if supported_type(from_arrow(field.data_type())).is_some() {
            contract
                .fields
                .push(convert_field(&json::restored(field), &mut losses));
        } else {
            // No contract type can read this column. It can be left out, since a source may have
            // more columns than its contract.
            losses.push(ConversionLoss::new(
                field.name(),
                format!(
                    "the type `{}` is not supported; the field is left out",
                    field.data_type()
                ),
            ));
        }
    }

    for (key, text) in BTreeMap::from_iter(schema.metadata()) {
        match key.strip_prefix("runi:") {
            Some("name") => contract.name.clone_from(text),
            Some(part)
                if parse_metadata(part, text).is_some_and(|value| {
                    parts::set_contract(&mut contract, &parts::single(part, &value)).is_ok()
                }) => {}
            _ => losses.push(ConversionLoss::new(
                "",
                format!("the metadata `{key}` is dropped"),
            )),
        }
    }

    (contract, losses)
}

fn parse_metadata(key: &str, text: &str) -> Option<Value> {
    if TEXT_PARTS.contains(&key) {
        Some(Value::String(text.to_owned()))
    } else {
        serde_json::from_str(text).ok()
    }
}

fn convert_field(field: &ArrowField, losses: &mut Vec<ConversionLoss>) -> Field {
    let mut out = field_without_metadata(field, losses);
    let at = field.name();
    for (key, text) in BTreeMap::from_iter(field.metadata()) {
        match key.strip_prefix("runi:") {
            Some("type") => {
                match runi_lang::lower::parse_type(text)
                    .filter(|ty| supported_type(from_arrow(&to_arrow(ty))) == Some(out.ty.clone()))
                {
                    Some(ty) => out.ty = ty,
                    None => losses.push(ConversionLoss::new(
                        at,
                        "`runi:type` contradicts the schema and is ignored",
                    )),
                }
            }
            Some(part)
                if parse_metadata(part, text).is_some_and(|value| {
                    parts::set_field(&mut out, &parts::single(part, &value)).is_ok()
                }) => {}
            None if matches!(key.as_str(), "description" | "comment")
                && out.description.is_empty() =>
            {
                out.description = text::one_line(text)
            }
            _ => losses.push(ConversionLoss::new(
                at,
                format!("the metadata `{key}` is dropped"),
            )),
        }
    }

    out
}

pub(crate) fn field_without_metadata(
    field: &ArrowField,
    losses: &mut Vec<ConversionLoss>,
) -> Field {
    let at = field.name();
    let ty = supported_type(from_arrow(field.data_type())).unwrap_or_else(|| {
        losses.push(ConversionLoss::new(
            at,
            format!(
                "the type `{}` is not supported; it is read as `string`",
                field.data_type()
            ),
        ));
        DataType::String
    });

    match field.data_type() {
        ArrowType::FixedSizeBinary(size) => losses.push(ConversionLoss::new(
            at,
            format!("the fixed size of {size} bytes is dropped"),
        )),
        ArrowType::FixedSizeList(_, size) => losses.push(ConversionLoss::new(
            at,
            format!("the fixed size of {size} items is dropped"),
        )),
        ArrowType::Float16 => losses.push(ConversionLoss::new(
            at,
            "the type `Float16` is read as `float32`",
        )),
        ArrowType::Null => losses.push(ConversionLoss::new(
            at,
            "the type `Null` is read as `string`",
        )),
        ArrowType::Date64 => losses.push(ConversionLoss::new(
            at,
            "the type `Date64` is read as `date`",
        )),
        ArrowType::Time32(_) | ArrowType::Time64(arrow::datatypes::TimeUnit::Nanosecond) => {
            losses.push(ConversionLoss::new(at, "the time is read in microseconds"));
        }
        _ => {}
    }

    let mut out = Field::new(field.name(), ty);
    if !field.is_nullable() {
        out.rules.required = Some(None);
    }
    out
}

/// Converts a type to one that contracts support; `None` if there is none.
fn supported_type(ty: Option<DataType>) -> Option<DataType> {
    Some(match ty? {
        // A column of nulls can be read as any type.
        DataType::Null => DataType::String,
        DataType::Interval | DataType::Unknown => return None,
        DataType::Decimal { precision, scale } if scale < 0 || scale.unsigned_abs() > precision => {
            return None;
        }
        DataType::List(item) => DataType::List(Box::new(supported_type(Some(*item))?)),
        DataType::Map(key, value) => DataType::Map(
            Box::new(supported_type(Some(*key))?),
            Box::new(supported_type(Some(*value))?),
        ),
        DataType::Struct(parts) if parts.is_empty() => return None,
        DataType::Struct(parts) => DataType::Struct(
            parts
                .into_iter()
                .map(|(name, ty)| Some((name, supported_type(Some(ty))?)))
                .collect::<Option<_>>()?,
        ),
        other => other,
    })
}
