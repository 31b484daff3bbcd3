//! Exports contracts as documents of the Open Data Contract Standard (ODCS) 3.2, in YAML, one for
//! each contract.
//!
//! The document is first written with the standard's own properties and read back. Every part of
//! the contract that did not round-trip is then added as a `runi.…` custom property, so the export
//! is lossless and not redundant.
//!
//! See the [ODCS specification](https://bitol-io.github.io/open-data-contract-standard/).

use super::ExportedText;
use super::json_schema::text_keywords;
use crate::ExportError;
use crate::import::odcs::{NUMBER_FORMATS, PREFIX, import_exported, logical};
use crate::parts::{self, ContractParts};
use crate::text;
use runi_model::contract::{
    Contract, ContractRule, Field, ForeignKey, Freshness, OnFail, ValueRange,
};
use runi_model::scalar::Duration;
use runi_model::types::DataType;
use serde_json::{Map, Value, json};

const API_VERSION: &str = "v3.2.0";

pub(super) fn export(contract: &Contract) -> Result<ExportedText, ExportError> {
    let text = serde_saphyr::to_string(&document(contract)).map_err(|error| ExportError {
        format: "ODCS",
        message: format!("`{}` cannot be written: {error}", contract.name),
    })?;
    Ok(ExportedText {
        text,
        losses: Vec::new(),
    })
}

/// Builds the document in two passes: the second adds the parts that did not round-trip in the
/// first.
fn document(contract: &Contract) -> Value {
    let standard = document_with(contract, &[], Map::new());
    let reimported = import_exported(&standard)
        .into_iter()
        .next()
        .unwrap_or_else(|| Contract::new(&contract.name));
    let missing = |field: &Field| parts::missing_field_parts(reimported.field(&field.name), field);
    let mut custom = parts::missing_contract_parts(&reimported, contract);
    // ODCS requires a version. `runi.without` records that the contract has none.
    if contract.version.is_none() {
        custom.insert(parts::WITHOUT.to_owned(), json!(["version"]));
    }
    document_with(
        contract,
        &contract
            .fields
            .iter()
            .map(missing)
            .collect::<Vec<ContractParts>>(),
        custom,
    )
}

/// Builds the document with these custom properties of the fields and the contract.
fn document_with(
    contract: &Contract,
    custom_of_fields: &[ContractParts],
    custom: ContractParts,
) -> Value {
    let mut dataset = json!({"name": contract.name, "logicalType": "object"});
    if !contract.doc.is_empty() {
        dataset["description"] = json!(contract.doc);
    }
    if contract.deprecated.is_some() {
        dataset["deprecated"] = json!(true);
    }
    let properties = contract
        .fields
        .iter()
        .enumerate()
        .map(|(i, field)| property(contract, field, custom_of_fields.get(i)));
    dataset["properties"] = properties.collect();
    let quality = quality(contract);
    if !quality.is_empty() {
        dataset["quality"] = Value::Array(quality);
    }
    add_custom_properties(&mut dataset, custom);

    let mut document = json!({
        "apiVersion": API_VERSION,
        "kind": "DataContract",
        "id": contract.name,
        "name": contract.name,
        "version": contract.version.map_or_else(|| "0.0.0".to_owned(), |version| version.to_string()),
        "status": "active",
    });
    if let Some(owner) = &contract.owner {
        document["team"] = json!({"name": owner.name});
        if let Some(contact) = &owner.contact {
            document["support"] = json!([{"channel": contact}]);
        }
    }
    document["schema"] = json!([dataset]);
    let levels = service_levels(contract);
    if !levels.is_empty() {
        document["slaProperties"] = Value::Array(levels);
    }
    document
}

fn service_levels(contract: &Contract) -> Vec<Value> {
    let level = |property: &str, duration: Duration| {
        let text = duration.to_string();
        let (value, unit) = text.split_at(
            text.find(|c: char| !c.is_ascii_digit())
                .unwrap_or(text.len()),
        );
        json!({"property": property, "value": serde_json::from_str::<Value>(value).unwrap_or_default(), "unit": unit})
    };

    let mut levels = Vec::new();
    if let Some(Freshness { within, column }) = &contract.freshness
        && contract
            .field(column)
            .is_some_and(|field| matches!(field.ty, DataType::Timestamp { .. }))
    {
        let mut latency = level("latency", *within);
        latency["element"] = json!(format!("{}.{column}", contract.name));
        levels.push(latency);
    }

    levels.extend(
        contract
            .retention
            .map(|retention| level("retention", retention)),
    );
    levels
}

fn property(contract: &Contract, field: &Field, custom: Option<&ContractParts>) -> Value {
    let mut property = json!({"name": field.name});
    let primary = contract.keys.iter().find(|key| key.primary);
    if let Some(position) =
        primary.and_then(|key| key.columns.iter().position(|column| *column == field.name))
    {
        property["primaryKey"] = json!(true);
        property["primaryKeyPosition"] = json!(position + 1);
    }

    property["logicalType"] = json!(logical(&field.ty));
    property["physicalType"] = json!(text::data_type(&field.ty));
    if !field.description.is_empty() {
        property["description"] = json!(field.description);
    }
    if field.is_required() {
        property["required"] = json!(true);
    }
    if field.rules.unique.is_some() {
        property["unique"] = json!(true);
    }
    if let Some(level) = &field.sensitivity.classification {
        property["classification"] = json!(level);
    }
    if field.deprecated.is_some() {
        property["deprecated"] = json!(true);
    }

    let options = options(field);
    if !options.is_empty() {
        property["logicalTypeOptions"] = Value::Object(options);
    }
    if let DataType::Enum(values) = &field.ty {
        property["enum"] = values.iter().map(|value| json!({"value": value})).collect();
    }
    add_nested_type(&mut property, &field.ty);

    let relationships: Vec<Value> = contract
        .references
        .iter()
        .filter(|reference| reference.column == field.name)
        .filter_map(relationship)
        .collect();
    if !relationships.is_empty() {
        property["relationships"] = Value::Array(relationships);
    }

    add_custom_properties(&mut property, custom.cloned().unwrap_or_default());
    property
}

/// Adds the ODCS properties that describe a nested type: `items`, `properties` or `map`.
fn add_nested_type(property: &mut Value, ty: &DataType) {
    let describe = |mut part: Value, ty: &DataType| {
        part["logicalType"] = json!(logical(ty));
        part["physicalType"] = json!(text::data_type(ty));
        add_nested_type(&mut part, ty);
        part
    };
    match ty {
        DataType::List(item) => property["items"] = describe(json!({}), item),
        DataType::Struct(parts) => {
            property["properties"] = parts
                .iter()
                .map(|(name, ty)| describe(json!({"name": name}), ty))
                .collect();
        }
        DataType::Map(key, value) => {
            property["map"] =
                json!({"key": describe(json!({}), key), "value": describe(json!({}), value)});
        }
        _ => {}
    }
}

fn options(field: &Field) -> Map<String, Value> {
    let mut options = text_keywords(field);
    let mut set = |key: &str, value: Option<Value>| {
        options.extend(value.map(|value| (key.to_owned(), value)))
    };
    let number = |text: &String| {
        serde_json::from_str::<serde_json::Number>(text)
            .ok()
            .map(Value::Number)
    };

    if let Some(ValueRange {
        min,
        max,
        exclusive,
        ..
    }) = &field.rules.range
    {
        let (low, high) = if *exclusive {
            ("exclusiveMinimum", "exclusiveMaximum")
        } else {
            ("minimum", "maximum")
        };
        let bound = |text: &Option<String>| match &field.ty {
            ty if ty.is_numeric() => text.as_ref().and_then(number),
            DataType::Date | DataType::Time | DataType::Timestamp { .. } => {
                text.clone().map(Value::String)
            }
            _ => None,
        };
        set(low, bound(min));
        set(high, bound(max));
    }

    set(
        "format",
        NUMBER_FORMATS
            .into_iter()
            .find(|(_, ty)| *ty == field.ty)
            .map(|(format, _)| json!(format)),
    );
    if let DataType::Timestamp { zone, .. } = &field.ty {
        set("timezone", Some(json!(zone.is_some())));
        set(
            "defaultTimezone",
            zone.as_ref()
                .filter(|zone| *zone != "UTC")
                .map(|zone| json!(zone)),
        );
    }

    options
}

/// A reference in the short notation `dataset.column`; `None` if its names do not fit the notation.
fn relationship(reference: &ForeignKey) -> Option<Value> {
    let to = format!("{}.{}", reference.contract, reference.target);
    if !to.is_ascii() || !text::is_name(&to.replacen('.', "_", 1)) {
        return None;
    }
    let mut relationship = json!({"type": "foreignKey", "to": to});
    add_custom_properties(&mut relationship, policy(reference.on_fail));
    Some(relationship)
}

/// Rules and keys over several columns, as checks that count invalid rows and must return 0.
fn quality(contract: &Contract) -> Vec<Value> {
    let known = |columns: &[String]| {
        !columns.is_empty()
            && columns
                .iter()
                .all(|column| contract.field(column).is_some())
    };
    let unique = contract
        .keys
        .iter()
        .filter(|key| !key.primary && known(&key.columns))
        .map(|key| {
            json!({
                "type": "library",
                "metric": "duplicateValues",
                "arguments": {"properties": key.columns},
                "mustBe": 0,
                "dimension": "uniqueness",
            })
        });
    let rule = |rule: &ContractRule| {
        let query = format!(
            "SELECT COUNT(*) FROM {} WHERE NOT ({})",
            contract.name, rule.sql
        );
        let mut quality = json!({"type": "sql", "name": rule.title, "query": query, "mustBe": 0});
        let mut custom = parts::single("rule", &json!(rule.sql));
        custom.extend(policy(rule.on_fail));
        add_custom_properties(&mut quality, custom);
        quality
    };
    unique.chain(contract.rules.iter().map(rule)).collect()
}

fn policy(on_fail: Option<OnFail>) -> ContractParts {
    on_fail
        .map(|policy| ("on_fail".to_owned(), json!(policy)))
        .into_iter()
        .collect()
}

fn add_custom_properties(object: &mut Value, custom: ContractParts) {
    if !custom.is_empty() {
        let properties = custom
            .into_iter()
            .map(|(part, value)| json!({"property": format!("{PREFIX}{part}"), "value": value}));
        object["customProperties"] = properties.collect();
    }
}
