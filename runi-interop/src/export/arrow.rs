//! Exports contracts as Arrow schemas.
//!
//! Types and nullability use Arrow's own means. Everything else is stored in metadata `runi:*` of
//! the field or the schema, which Parquet files keep too. [`crate::import::arrow`] reads it back.
//!
//! See the [Arrow columnar format](https://arrow.apache.org/docs/format/Columnar.html).

use super::ExportedText;
use crate::import::arrow::{TEXT_PARTS, field_without_metadata};
use crate::parts::{self, ContractParts};
use arrow::datatypes::{
    DataType as ArrowType, Field as ArrowField, IntervalUnit, Schema, TimeUnit,
};
use runi_io::types::to_arrow;
use runi_model::contract::Contract;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};

/// Writes the schema in the JSON format that Arrow's implementations exchange in their integration
/// tests.
pub(super) fn export(contract: &Contract) -> ExportedText {
    let schema = schema(contract);
    let fields: Vec<Value> = schema
        .fields()
        .iter()
        .map(|field| field_json(field))
        .collect();
    let mut json = json!({ "schema": { "fields": fields } });
    if !schema.metadata().is_empty() {
        json["schema"]["metadata"] = metadata_json(schema.metadata());
    }
    ExportedText::json(&json, Vec::new())
}

/// The Arrow schema of a contract. The metadata holds what Arrow's types cannot express.
#[must_use]
pub fn schema(contract: &Contract) -> Schema {
    let metadata = |parts: ContractParts| -> HashMap<String, String> {
        parts
            .into_iter()
            .map(|(key, value)| (format!("runi:{key}"), metadata_text(&key, &value)))
            .collect()
    };

    let fields: Vec<ArrowField> = contract
        .fields
        .iter()
        .map(|field| {
            let bare = runi_io::json::stored(&ArrowField::new(
                &field.name,
                without_views(to_arrow(&field.ty)),
                !field.is_required(),
            ));
            let reimported =
                field_without_metadata(&runi_io::json::restored(&bare), &mut Vec::new());
            let mut all = metadata(parts::missing_field_parts(Some(&reimported), field));
            all.extend(bare.metadata().clone());
            bare.with_metadata(all)
        })
        .collect();

    Schema::new_with_metadata(
        fields,
        metadata(parts::missing_contract_parts(&Contract::new(""), contract)),
    )
}

/// Replaces the view types that the engine uses, since many readers do not support them yet.
fn without_views(ty: ArrowType) -> ArrowType {
    let inner = |field: &ArrowField| {
        field
            .clone()
            .with_data_type(without_views(field.data_type().clone()))
    };
    match ty {
        ArrowType::Utf8View => ArrowType::Utf8,
        ArrowType::BinaryView => ArrowType::Binary,
        ArrowType::List(item) => ArrowType::List(inner(&item).into()),
        ArrowType::Struct(fields) => {
            ArrowType::Struct(fields.iter().map(|field| inner(field)).collect())
        }
        ArrowType::Map(entries, sorted) => ArrowType::Map(inner(&entries).into(), sorted),
        other => other,
    }
}

fn metadata_text(key: &str, value: &Value) -> String {
    match value {
        Value::String(text) if TEXT_PARTS.contains(&key) => text.clone(),
        value => value.to_string(),
    }
}

fn metadata_json(metadata: &HashMap<String, String>) -> Value {
    BTreeMap::from_iter(metadata)
        .into_iter()
        .map(|(key, value)| json!({ "key": key, "value": value }))
        .collect()
}

fn field_json(field: &ArrowField) -> Value {
    let children: Vec<Value> = match field.data_type() {
        ArrowType::List(item) | ArrowType::Map(item, _) => vec![field_json(item)],
        ArrowType::Struct(fields) => fields.iter().map(|field| field_json(field)).collect(),
        _ => Vec::new(),
    };
    let mut json = json!({
        "name": field.name(),
        "nullable": field.is_nullable(),
        "type": type_json(field.data_type()),
        "children": children,
    });
    if !field.metadata().is_empty() {
        json["metadata"] = metadata_json(field.metadata());
    }
    json
}

fn type_json(ty: &ArrowType) -> Value {
    let int =
        |bits: u8, signed: bool| json!({ "name": "int", "bitWidth": bits, "isSigned": signed });
    let unit = |unit: &TimeUnit| match unit {
        TimeUnit::Second => "SECOND",
        TimeUnit::Millisecond => "MILLISECOND",
        TimeUnit::Microsecond => "MICROSECOND",
        TimeUnit::Nanosecond => "NANOSECOND",
    };

    match ty {
        ArrowType::Boolean => json!({ "name": "bool" }),
        ArrowType::Int8 => int(8, true),
        ArrowType::Int16 => int(16, true),
        ArrowType::Int32 => int(32, true),
        ArrowType::Int64 => int(64, true),
        ArrowType::UInt8 => int(8, false),
        ArrowType::UInt16 => int(16, false),
        ArrowType::UInt32 => int(32, false),
        ArrowType::UInt64 => int(64, false),
        ArrowType::Float32 => json!({ "name": "floatingpoint", "precision": "SINGLE" }),
        ArrowType::Float64 => json!({ "name": "floatingpoint", "precision": "DOUBLE" }),
        ArrowType::Decimal128(precision, scale) => {
            json!({ "name": "decimal", "precision": precision, "scale": scale, "bitWidth": 128 })
        }
        ArrowType::Utf8 => json!({ "name": "utf8" }),
        ArrowType::Binary => json!({ "name": "binary" }),
        ArrowType::Date32 => json!({ "name": "date", "unit": "DAY" }),
        ArrowType::Time64(u) => json!({ "name": "time", "unit": unit(u), "bitWidth": 64 }),
        ArrowType::Timestamp(u, zone) => match zone {
            Some(zone) => {
                json!({ "name": "timestamp", "unit": unit(u), "timezone": zone.as_ref() })
            }
            None => json!({ "name": "timestamp", "unit": unit(u) }),
        },
        ArrowType::Interval(IntervalUnit::MonthDayNano) => {
            json!({ "name": "interval", "unit": "MONTH_DAY_NANO" })
        }
        ArrowType::List(_) => json!({ "name": "list" }),
        ArrowType::Struct(_) => json!({ "name": "struct" }),
        ArrowType::Map(_, sorted) => json!({ "name": "map", "keysSorted": sorted }),
        ArrowType::Null => json!({ "name": "null" }),
        // `to_arrow` returns only the types above.
        other => json!({ "name": other.to_string() }),
    }
}
