//! Exports contracts as JSON Schema (draft 2020-12), one document for each contract.
//!
//! The document is first written without extensions and read back. Every part of the contract that
//! did not round-trip is then added as an `x-runi-…` keyword, which validators ignore, so the
//! export is lossless.
//!
//! See the [JSON Schema specification](https://json-schema.org/specification).

use super::ExportedText;
use crate::import::json_schema::{PREFIX, import_exported};
use crate::parts::{self, ContractParts};
use crate::{ConversionLoss, pattern};
use runi_model::contract::{Contract, Field, OnFail, ValueRange};
use runi_model::types::DataType;
use serde_json::{Map, Value, json};

const DRAFT: &str = "https://json-schema.org/draft/2020-12/schema";

pub(super) fn export(contract: &Contract) -> ExportedText {
    ExportedText::json(&document(contract), unchecked_parts(contract))
}

/// Reports the parts of the contract that validators do not check, although the document contains
/// them.
fn unchecked_parts(contract: &Contract) -> Vec<ConversionLoss> {
    let mut losses = Vec::new();
    for rule in &contract.rules {
        let message = format!(
            "validators do not check the rule \"{}\": JSON Schema cannot express it",
            rule.title
        );
        losses.push(ConversionLoss::new(&contract.name, message));
    }

    for key in &contract.keys {
        let message = format!(
            "validators do not check that ({}) is unique: a schema describes one row",
            key.columns.join(", ")
        );
        losses.push(ConversionLoss::new(&contract.name, message));
    }

    for field in &contract.fields {
        let mut add_loss = |message: String| {
            losses.push(ConversionLoss::new(
                format!("{}.{}", contract.name, field.name),
                message,
            ))
        };
        if let Some((ours, _)) = field
            .rules
            .matches
            .as_ref()
            .filter(|(ours, _)| pattern::to_ecma(ours).is_none())
        {
            add_loss(format!(
                "validators do not check the pattern `{ours}`: ECMA-262 has no equivalent"
            ));
        }
        if !field.rules.nested.is_empty() {
            add_loss("validators do not check the rules of its nested fields".to_owned());
        }

        if field.rules.unique.is_some() {
            add_loss(
                "validators do not check that values are unique: a schema describes one row"
                    .to_owned(),
            );
        }
        if field.rules.range.is_some() && !field.ty.is_numeric() {
            add_loss(
                "validators do not check the range: JSON Schema supports ranges only for numbers"
                    .to_owned(),
            );
        }
        if matches!(field.ty, DataType::Decimal { .. }) {
            add_loss(
                "validators do not check the digits of the decimal: they accept any number"
                    .to_owned(),
            );
        }
    }

    losses
}

/// Builds the document in two passes: the second adds the parts that did not round-trip in the
/// first.
fn document(contract: &Contract) -> Value {
    let standard = document_with(contract, &[], Map::new());
    let reimported = import_exported(&standard)
        .into_iter()
        .next()
        .unwrap_or_else(|| Contract::new(""));
    let missing = |field: &Field| parts::missing_field_parts(reimported.field(&field.name), field);
    let extensions = parts::missing_contract_parts(&reimported, contract);
    document_with(
        contract,
        &contract
            .fields
            .iter()
            .map(missing)
            .collect::<Vec<ContractParts>>(),
        extensions,
    )
}

/// Builds the document with these keywords `x-runi-…` of the fields and the contract.
fn document_with(
    contract: &Contract,
    extensions_of_fields: &[ContractParts],
    extensions: ContractParts,
) -> Value {
    let mut schema = json!({"$schema": DRAFT, "title": contract.name});
    if !contract.doc.is_empty() {
        schema["description"] = json!(contract.doc);
    }
    if contract.deprecated.is_some() {
        schema["deprecated"] = json!(true);
    }
    schema["type"] = json!("object");

    // `@key` rejects null, too.
    let is_required = |field: &Field| {
        field.is_required()
            || contract
                .keys
                .iter()
                .any(|key| key.primary && key.columns.contains(&field.name))
    };
    let properties = contract.fields.iter().enumerate();
    let properties: Map<String, Value> = properties
        .map(|(i, field)| {
            (
                field.name.clone(),
                Value::Object(property(
                    field,
                    is_required(field),
                    extensions_of_fields.get(i),
                )),
            )
        })
        .collect();
    schema["properties"] = Value::Object(properties);

    let required: Vec<&str> = contract
        .fields
        .iter()
        .filter(|field| is_required(field))
        .map(|field| field.name.as_str())
        .collect();
    if !required.is_empty() {
        schema["required"] = json!(required);
    }

    if contract.drift.extra == OnFail::Fail {
        schema["additionalProperties"] = json!(false);
    }
    for (keyword, value) in keywords(extensions) {
        schema[keyword] = value;
    }
    schema
}

fn property(
    field: &Field,
    is_required: bool,
    extensions: Option<&ContractParts>,
) -> Map<String, Value> {
    let mut schema = data_type(&field.ty, !is_required);
    if !field.description.is_empty() {
        schema.insert("description".to_owned(), json!(field.description));
    }
    schema.extend(text_keywords(field));
    let mut set =
        |key: &str, value: Option<Value>| schema.extend(value.map(|value| (key.to_owned(), value)));

    if let Some(ValueRange {
        min,
        max,
        exclusive,
        ..
    }) = field.rules.range.as_ref().filter(|_| field.ty.is_numeric())
    {
        let number = |text: &Option<String>| {
            text.as_ref()
                .and_then(|text| serde_json::from_str::<serde_json::Number>(text).ok())
                .map(Value::Number)
        };
        let (low, high) = if *exclusive {
            ("exclusiveMinimum", "exclusiveMaximum")
        } else {
            ("minimum", "maximum")
        };
        set(low, number(min));
        set(high, number(max));
    }

    set(
        "default",
        field
            .default
            .as_deref()
            .and_then(|sql| default_json(sql, &field.ty)),
    );
    if field.deprecated.is_some() {
        set("deprecated", Some(json!(true)));
    }

    schema.extend(keywords(extensions.cloned().unwrap_or_default()));
    schema
}

/// The keywords for the length, the pattern and the format of a string. ODCS has the same ones.
pub(super) fn text_keywords(field: &Field) -> Map<String, Value> {
    let mut keywords = Map::new();
    let mut set = |key: &str, value: Option<Value>| {
        keywords.extend(value.map(|value| (key.to_owned(), value)))
    };

    if field.ty.is_textual() {
        let count = |text: &Option<String>| {
            text.as_ref()
                .and_then(|text| text.parse::<u64>().ok())
                .map(Value::from)
        };
        if let Some(ValueRange {
            min,
            max,
            exclusive: false,
            ..
        }) = &field.rules.length
        {
            set("minLength", count(min));
            set("maxLength", count(max));
        }
        set(
            "pattern",
            field
                .rules
                .matches
                .as_ref()
                .and_then(|(ours, _)| pattern::to_ecma(ours))
                .map(Value::String),
        );
        set(
            "format",
            field.rules.format.as_ref().map(|(format, _)| json!(format)),
        );
    }

    keywords
}

/// The schema of a type. If it is nullable, its `type` includes `null`.
fn data_type(ty: &DataType, nullable: bool) -> Map<String, Value> {
    let mut schema = Map::new();
    let mut set = |key: &str, value: Value| schema.insert(key.to_owned(), value);
    if *ty == DataType::Json {
        set(
            "type",
            ["object", "array", "string", "number", "boolean"]
                .into_iter()
                .chain(nullable.then_some("null"))
                .collect(),
        );
        return schema;
    }

    let kind = match ty {
        DataType::Boolean => "boolean",
        ty if ty.is_integer() => "integer",
        ty if ty.is_numeric() => "number",
        DataType::List(_) => "array",
        DataType::Struct(_) | DataType::Map(..) => "object",
        _ => "string",
    };
    set(
        "type",
        if nullable {
            json!([kind, "null"])
        } else {
            json!(kind)
        },
    );

    if let Some((min, max)) = ty.integer_bounds() {
        set("format", json!(ty.to_string()));
        // Readers assume 64 bits anyway.
        if !matches!(ty, DataType::Int64) {
            set(
                "minimum",
                i64::try_from(min).map_or(Value::Null, Value::from),
            );
            set(
                "maximum",
                u64::try_from(max).map_or(Value::Null, Value::from),
            );
        }
    }

    match ty {
        DataType::Float32 => set("format", json!("float")),
        DataType::Decimal { .. } => set("format", json!("decimal")),
        DataType::Binary => set("contentEncoding", json!("base64")),
        DataType::Date => set("format", json!("date")),
        DataType::Timestamp { zone: Some(_), .. } => set("format", json!("date-time")),
        DataType::Enum(values) => {
            let null = nullable.then_some(Value::Null);
            set(
                "enum",
                values
                    .iter()
                    .map(|value| json!(value))
                    .chain(null)
                    .collect(),
            )
        }
        DataType::List(item) => set("items", Value::Object(data_type(item, true))),
        DataType::Map(_, value) => set(
            "additionalProperties",
            Value::Object(data_type(value, true)),
        ),
        DataType::Struct(parts) => set(
            "properties",
            Value::Object(
                parts
                    .iter()
                    .map(|(name, ty)| (name.clone(), Value::Object(data_type(ty, true))))
                    .collect(),
            ),
        ),
        _ => None,
    };

    schema
}

/// A default as JSON; `None` unless it is a literal.
fn default_json(sql: &str, ty: &DataType) -> Option<Value> {
    let quoted = sql
        .strip_prefix('\'')
        .and_then(|rest| rest.strip_suffix('\''))
        .map(|text| text.replace("''", "'"));
    match (quoted, ty) {
        (Some(text), ty) if ty.is_textual() || *ty == DataType::Date => Some(json!(text)),
        (
            Some(text),
            DataType::List(_) | DataType::Struct(_) | DataType::Map(..) | DataType::Json,
        ) => serde_json::from_str(&text).ok(),
        (None, DataType::Boolean) => sql.parse::<bool>().ok().map(Value::Bool),
        (None, ty) if ty.is_numeric() => serde_json::from_str::<serde_json::Number>(sql)
            .ok()
            .map(Value::Number),
        _ => None,
    }
}

/// The keywords `x-runi-…` for parts that JSON Schema cannot express.
fn keywords(parts: ContractParts) -> impl Iterator<Item = (String, Value)> {
    parts
        .into_iter()
        .map(|(part, value)| (format!("{PREFIX}{}", part.replace('_', "-")), value))
}
