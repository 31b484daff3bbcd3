//! Compares a contract with its exported form, imported again. Each difference is a loss: this is
//! for formats that cannot store extra attributes.

use crate::loss::ConversionLoss;
use crate::parts::{self, ContractParts};
use runi_model::contract::{Contract, Field};
use serde_json::Value;

/// Returns one loss for each difference between a contract and its exported form.
pub(crate) fn losses(
    format: &str,
    original: &Contract,
    reimported: &Contract,
) -> Vec<ConversionLoss> {
    let mut losses = Vec::new();
    compare(
        format,
        &original.name,
        &contract(original),
        &contract(reimported),
        &mut losses,
    );

    let same = original.fields.len() == reimported.fields.len();
    for (i, field) in original.fields.iter().enumerate() {
        let at = format!("{}.{}", original.name, field.name);
        // A format may write a field under another name, but keeps the order.
        let actual = if same {
            reimported.fields.get(i)
        } else {
            reimported.field(&field.name)
        };
        match actual {
            Some(actual) => compare(
                format,
                &at,
                &self::field(field),
                &self::field(actual),
                &mut losses,
            ),
            None => losses.push(ConversionLoss::new(
                at,
                format!("the field is missing in the {format} output"),
            )),
        }
    }

    losses
}

/// The parts of a field, including its name, which a format may change.
fn field(field: &Field) -> ContractParts {
    named(&field.name, parts::field_parts(field))
}

/// The parts of a contract, including its name. Defaults are left out, since every contract has
/// them.
fn contract(contract: &Contract) -> ContractParts {
    let defaults = parts::contract_parts(&Contract::new(""));
    let mut parts = parts::contract_parts(contract);
    parts.retain(|part, value| defaults.get(part) != Some(value));
    named(&contract.name, parts)
}

fn named(name: &str, parts: ContractParts) -> ContractParts {
    std::iter::once(("name".to_owned(), Value::from(name)))
        .chain(parts)
        .collect()
}

/// Identifies a list item, both to match it and to name it in messages.
fn identity(item: &Value) -> String {
    match item {
        Value::String(text) => text.clone(),
        item => ["title", "columns", "column", "from", "rule"]
            .iter()
            .find_map(|key| item.get(*key))
            .map_or_else(
                || item.to_string(),
                |value| match value {
                    Value::String(text) => text.clone(),
                    Value::Array(words) => words
                        .iter()
                        .filter_map(Value::as_str)
                        .collect::<Vec<_>>()
                        .join(", "),
                    value => value.to_string(),
                },
            ),
    }
}

/// Compares two lists item by item.
fn items(
    format: &str,
    at: &str,
    what: &str,
    original: &[Value],
    reimported: &[Value],
    losses: &mut Vec<ConversionLoss>,
) {
    let before = losses.len();
    for item in original.iter().filter(|item| !reimported.contains(item)) {
        let name = identity(item);
        let how = if reimported.iter().any(|other| identity(other) == name) {
            "changes"
        } else {
            "cannot express"
        };
        losses.push(ConversionLoss::new(
            at,
            format!("{format} {how} {what} (`{name}`)"),
        ));
    }

    for item in reimported.iter().filter(|item| {
        !original
            .iter()
            .any(|other| identity(other) == identity(item))
    }) {
        losses.push(ConversionLoss::new(
            at,
            format!("{format} adds {what} (`{}`)", identity(item)),
        ));
    }

    if losses.len() == before {
        losses.push(ConversionLoss::new(
            at,
            format!("{format} changes the order of {what}"),
        ));
    }
}

fn compare(
    format: &str,
    at: &str,
    original: &ContractParts,
    reimported: &ContractParts,
    losses: &mut Vec<ConversionLoss>,
) {
    for (key, value) in original {
        let what = tag(key);
        let message = match reimported.get(key) {
            Some(actual) if actual == value => continue,
            Some(Value::Array(actual)) if value.is_array() => {
                items(
                    format,
                    at,
                    &what,
                    value.as_array().map_or(&[], Vec::as_slice),
                    actual,
                    losses,
                );
                continue;
            }
            Some(actual) if key == "name" => format!(
                "the name becomes `{}` in {format}",
                actual.as_str().unwrap_or_default()
            ),
            Some(actual) if key == "type" => format!(
                "{format} has no type `{}`; it is read back as `{}`",
                type_name(value),
                type_name(actual)
            ),
            Some(actual) => format!("{format} changes {what} from `{value}` to `{actual}`"),
            None => format!("{format} cannot express {what}"),
        };
        losses.push(ConversionLoss::new(at, message));
    }

    for key in reimported.keys().filter(|key| !original.contains_key(*key)) {
        losses.push(ConversionLoss::new(
            at,
            format!("{format} adds {}", tag(key)),
        ));
    }
}

fn type_name(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Names a part in messages, as the contract writes it.
fn tag(key: &str) -> String {
    match key {
        "doc" => "the docstring".to_owned(),
        "description" => "the description".to_owned(),
        "type" => "the type".to_owned(),
        "name" => "the name".to_owned(),
        "enumeration" => "`@enum_policy`".to_owned(),
        "nested" => "the tags of nested fields".to_owned(),
        "conversion" => "`@type`".to_owned(),
        "keys" => "`@key` or `@unique`".to_owned(),
        "rules" => "`@rule`".to_owned(),
        "renamed" => "`@renamed_from`".to_owned(),
        "accepted" => "`@accept`".to_owned(),
        other => format!("`@{other}`"),
    }
}
