//! Exports contracts as Avro schemas.
//!
//! Each contract becomes a record. Everything that Avro cannot express is stored in attributes
//! `runi:*`, which other readers ignore and [`crate::import::avro`] reads back.
//!
//! See the [Avro specification](https://avro.apache.org/docs/1.12.0/specification/).

use super::ExportedText;
use crate::import::avro::field_without_attributes;
use crate::loss::ConversionLoss;
use crate::names::{self, UniqueNames};
use crate::parts;
use crate::sql;
use runi_model::contract::{Contract, Field, RenamedField};
use runi_model::types::{DataType, TimeUnit};
use serde_json::{Map, Value, json};

/// Writes the schema of a contract.
pub(super) fn export(contract: &Contract) -> ExportedText {
    let mut writer = AvroWriter::default();
    let schema = Value::Object(writer.contract(contract));
    ExportedText::json(&schema, writer.losses)
}

/// The type that an import returns for the schema of `ty`, without `runi:*` attributes.
pub(crate) fn reimported_type(ty: &DataType) -> DataType {
    let field = json!({ "name": "x", "type": AvroWriter::default().schema(ty, "x") });
    field
        .as_object()
        .and_then(field_without_attributes)
        .map_or(DataType::String, |field| field.ty)
}

#[derive(Default)]
struct AvroWriter {
    /// The names of all records and enums.
    names: UniqueNames,
    losses: Vec<ConversionLoss>,
}

impl AvroWriter {
    fn contract(&mut self, contract: &Contract) -> Map<String, Value> {
        let name = self.names.unique(names::ascii_name(&contract.name));
        let mut record = Map::new();
        record.insert("type".to_owned(), "record".into());
        record.insert("name".to_owned(), name.clone().into());
        if !contract.doc.is_empty() {
            record.insert("doc".to_owned(), contract.doc.clone().into());
        }

        // The contract that an import returns without `runi:*` attributes. Everything else becomes
        // such an attribute.
        let mut reimported = Contract::new(names::contract_name(&name));
        reimported.doc = crate::text::prose(&contract.doc);

        let mut columns = UniqueNames::default();
        let mut fields = Vec::new();
        for field in &contract.fields {
            let column = columns.unique(names::ascii_name(&field.name));
            let at = format!("{}.{}", contract.name, field.name);
            if column != field.name {
                self.losses.push(ConversionLoss::new(
                    &at,
                    format!("the name becomes `{column}` in Avro"),
                ));
            }

            let old_names = contract
                .renamed
                .iter()
                .filter(|renamed| renamed.to == field.name)
                .map(|renamed| renamed.from.as_str());
            let aliases: Vec<&str> = old_names
                .filter(|name| names::is_ascii_name(name))
                .collect();
            reimported
                .renamed
                .extend(aliases.iter().map(|from| RenamedField {
                    from: (*from).to_owned(),
                    to: column.clone(),
                    until: None,
                }));

            let type_name = format!("{name}_{column}");
            fields.push(Value::Object(
                self.field(field, &at, &column, &type_name, &aliases),
            ));
        }

        record.insert("fields".to_owned(), Value::Array(fields));
        for (key, value) in parts::missing_contract_parts(&reimported, contract) {
            record.insert(format!("runi:{key}"), value);
        }
        record
    }

    fn field(
        &mut self,
        field: &Field,
        at: &str,
        column: &str,
        type_name: &str,
        aliases: &[&str],
    ) -> Map<String, Value> {
        let mut ty = self.schema(&field.ty, type_name);
        // Readers reject a default that is not a UUID.
        let is_uuid = field
            .rules
            .format
            .as_ref()
            .is_some_and(|(format, _)| format == "uuid");
        if is_uuid && field.ty == DataType::String && field.default.is_none() {
            ty = json!({ "type": "string", "logicalType": "uuid" });
        }

        let default = field
            .default
            .as_deref()
            .and_then(|sql| default_json(sql, &field.ty));
        if let (Some(sql), None) = (&field.default, &default) {
            let message = format!(
                "Avro cannot express the default `{sql}`; it is written to `runi:default`, which \
                 other readers ignore"
            );
            self.losses.push(ConversionLoss::new(at, message));
        }

        let mut object = Map::new();
        object.insert("name".to_owned(), column.into());
        let nullable = !field.is_required();
        // A default belongs to the first branch of a union.
        let ty = match (nullable, &default) {
            (false, _) => ty,
            (true, None) => json!(["null", ty]),
            (true, Some(_)) => json!([ty, "null"]),
        };
        object.insert("type".to_owned(), ty);
        if let Some(default) = default.or(nullable.then_some(Value::Null)) {
            object.insert("default".to_owned(), default);
        }
        if !field.description.is_empty() {
            object.insert("doc".to_owned(), field.description.clone().into());
        }
        if !aliases.is_empty() {
            object.insert("aliases".to_owned(), json!(aliases));
        }

        for (key, value) in
            parts::missing_field_parts(field_without_attributes(&object).as_ref(), field)
        {
            object.insert(format!("runi:{key}"), value);
        }
        object
    }

    /// The schema of a type. Records and enums get the given name.
    fn schema(&mut self, ty: &DataType, name: &str) -> Value {
        let logical = |base: &str, logical: &str| json!({ "type": base, "logicalType": logical });

        match ty {
            DataType::Boolean => "boolean".into(),
            DataType::Int8
            | DataType::Int16
            | DataType::Int32
            | DataType::UInt8
            | DataType::UInt16 => "int".into(),
            DataType::Int64 | DataType::UInt32 => "long".into(),
            // Avro has no unsigned integers, but all of them fit into 20 digits.
            DataType::UInt64 => {
                json!({ "type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 0 })
            }
            DataType::Float32 => "float".into(),
            DataType::Float64 => "double".into(),
            DataType::Decimal { precision, scale } => {
                json!({ "type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale })
            }
            DataType::String
            | DataType::Json
            | DataType::Interval
            | DataType::Null
            | DataType::Unknown => "string".into(),
            DataType::Binary => "bytes".into(),
            DataType::Date => logical("int", "date"),
            DataType::Time => logical("long", "time-micros"),
            DataType::Timestamp { unit, zone } => {
                let unit = match unit {
                    TimeUnit::Second | TimeUnit::Millisecond => "millis",
                    TimeUnit::Microsecond => "micros",
                    TimeUnit::Nanosecond => "nanos",
                };
                let local = if zone.is_some() { "" } else { "local-" };
                logical("long", &format!("{local}timestamp-{unit}"))
            }
            DataType::Enum(values) if values.iter().all(|value| names::is_ascii_name(value)) => {
                json!({ "type": "enum", "name": self.names.unique(name.to_owned()), "symbols": values })
            }
            DataType::Enum(_) => "string".into(),
            DataType::List(item) => {
                json!({ "type": "array", "items": ["null", self.schema(item, &format!("{name}_item"))] })
            }
            DataType::Struct(parts) => {
                let name = self.names.unique(name.to_owned());
                self.record(parts.iter().map(|(part, ty)| (part.as_str(), ty)), &name)
            }
            DataType::Map(key, value) if **key == DataType::String => {
                json!({ "type": "map", "values": ["null", self.schema(value, &format!("{name}_value"))] })
            }
            DataType::Map(key, value) => {
                let name = self.names.unique(format!("{name}_entry"));
                let entry = self.record(
                    [("key", key.as_ref()), ("value", value.as_ref())].into_iter(),
                    &name,
                );
                json!({ "type": "array", "items": entry })
            }
        }
    }

    fn record<'t>(
        &mut self,
        parts: impl Iterator<Item = (&'t str, &'t DataType)>,
        name: &str,
    ) -> Value {
        let mut columns = UniqueNames::default();
        let mut fields = Vec::new();
        for (part, ty) in parts {
            let column = columns.unique(names::ascii_name(part));
            let ty = self.schema(ty, &format!("{name}_{column}"));
            fields.push(json!({ "name": column, "type": ["null", ty], "default": null }));
        }
        json!({ "type": "record", "name": name, "fields": fields })
    }
}

/// A default as JSON; `None` if Avro cannot express it.
fn default_json(sql: &str, ty: &DataType) -> Option<Value> {
    match ty {
        DataType::Boolean => sql.trim().parse::<bool>().ok().map(Value::Bool),
        // Its schema is a decimal in bytes.
        DataType::UInt64 => None,
        ty if ty.is_integer() => {
            let (min, max) = ty.integer_bounds()?;
            let value: i128 = sql
                .trim()
                .parse()
                .ok()
                .filter(|value| (min..=max).contains(value))?;
            i64::try_from(value).ok().map(Value::from)
        }
        DataType::Float32 | DataType::Float64 => sql
            .trim()
            .parse::<f64>()
            .ok()
            .filter(|v| v.is_finite())
            .map(Value::from),
        DataType::String => sql::unquote(sql).map(Value::String),
        // Items are unions that start with `null`, and a default must match the first type of a
        // union. So only empty lists and maps are possible.
        DataType::List(_) => {
            sql::unquote(sql).and_then(|json| (json.trim() == "[]").then(|| json!([])))
        }
        DataType::Map(key, _) if **key == DataType::String => {
            sql::unquote(sql).and_then(|json| (json.trim() == "{}").then(|| json!({})))
        }
        DataType::Enum(values) => sql::unquote(sql)
            .filter(|v| values.contains(v) && values.iter().all(|v| names::is_ascii_name(v)))
            .map(Value::String),
        _ => None,
    }
}
