//! Splits contracts and fields into named parts, so that a format can store the parts that it
//! cannot express.
//!
//! The parts have the same names as in the JSON of the model: `required`, `range`, `pii`, `unit`,
//! `keys`, `references` … An export first writes what the format can express, and reads that back.
//! It then adds each part that did not round-trip, so nothing is lost or written twice. Formats
//! without extension attributes report them as losses instead (see [`crate::compare`]).

use crate::text;
use runi_model::contract::{Contract, Field};
use serde_json::{Map, Value};

pub(crate) type ContractParts = Map<String, Value>;

/// The parts of a field that its JSON groups below these keys.
const GROUPS: [(&str, &[&str]); 2] = [
    (
        "rules",
        &[
            "required",
            "unique",
            "range",
            "length",
            "matches",
            "format",
            "enumeration",
            "conversion",
            "nested",
        ],
    ),
    ("sensitivity", &["pii", "access", "classification", "mask"]),
];

/// The parts of a contract, in the order in which they are written.
#[rustfmt::skip]
const CONTRACT_PARTS: &[&str] = &[
    "doc", "version", "owner", "classification", "compliance", "compatibility", "keys", "rules",
    "references", "freshness", "on_fail", "drift", "renamed", "reserved", "accepted", "retention",
    "deprecated",
];

/// Lists the parts that are missing in the contract, although the format implies them.
pub(crate) const WITHOUT: &str = "without";

/// All parts of a contract, except for its name and fields.
pub(crate) fn contract_parts(contract: &Contract) -> ContractParts {
    let mut all = object(serde_json::to_value(Contract {
        fields: Vec::new(),
        ..contract.clone()
    }));
    CONTRACT_PARTS
        .iter()
        .filter_map(|part| Some(((*part).to_owned(), all.shift_remove(*part)?)))
        .collect()
}

/// All parts of a field, except for its name.
pub(crate) fn field_parts(field: &Field) -> ContractParts {
    let mut parts = object(serde_json::to_value(field));
    parts.shift_remove("name");
    parts.insert("type".to_owned(), Value::String(text::data_type(&field.ty)));
    for (group, _) in GROUPS {
        let below = object(Ok(parts.shift_remove(group).unwrap_or_default()));
        parts.extend(below);
    }
    parts
}

/// The parts of `field` that did not round-trip to `reimported`, possibly including its name.
pub(crate) fn missing_field_parts(reimported: Option<&Field>, field: &Field) -> ContractParts {
    let native = reimported.map(field_parts).unwrap_or_default();
    named(
        reimported.map(|reimported| &*reimported.name),
        &field.name,
        missing(&native, &field_parts(field)),
    )
}

/// The parts of `contract` that did not round-trip to `reimported`, possibly including its name.
pub(crate) fn missing_contract_parts(reimported: &Contract, contract: &Contract) -> ContractParts {
    named(
        Some(&reimported.name),
        &contract.name,
        missing(&contract_parts(reimported), &contract_parts(contract)),
    )
}

fn named(reimported: Option<&str>, name: &str, mut parts: ContractParts) -> ContractParts {
    if reimported.is_some_and(|reimported| reimported != name) {
        parts.insert("name".to_owned(), Value::from(name));
    }
    parts
}

/// The parts that must be added to `native` to get `wanted`.
fn missing(native: &ContractParts, wanted: &ContractParts) -> ContractParts {
    let beyond = wanted
        .iter()
        .filter(|(part, value)| native.get(*part) != Some(*value));
    let mut missing: ContractParts = beyond
        .map(|(part, value)| (part.clone(), value.clone()))
        .collect();
    let without: Vec<Value> = native
        .keys()
        .filter(|part| !wanted.contains_key(*part))
        .map(|part| Value::String(part.clone()))
        .collect();
    if !without.is_empty() {
        missing.insert(WITHOUT.to_owned(), Value::Array(without));
    }
    missing
}

pub(crate) fn single(part: &str, value: &Value) -> ContractParts {
    ContractParts::from_iter([(part.to_owned(), value.clone())])
}

/// A part that cannot be set on a contract or a field.
#[derive(Debug, thiserror::Error)]
#[error("`{part}`: {reason}")]
pub(crate) struct InvalidPart {
    pub(crate) part: String,
    pub(crate) reason: String,
}

impl InvalidPart {
    fn new(part: &str, reason: impl Into<String>) -> Self {
        Self {
            part: part.to_owned(),
            reason: reason.into(),
        }
    }
}

/// Sets parts of a contract, except for its name and fields.
///
/// # Errors
/// A part is unknown or has an invalid value.
pub(crate) fn set_contract(
    contract: &mut Contract,
    parts: &ContractParts,
) -> Result<(), InvalidPart> {
    let mut all = object(serde_json::to_value(&*contract));
    for (part, value) in parts {
        if part == WITHOUT {
            for name in names(value).filter(|name| CONTRACT_PARTS.contains(name)) {
                all.shift_remove(name);
            }
        } else if CONTRACT_PARTS.contains(&part.as_str()) {
            all.insert(part.clone(), value.clone());
            serde_json::from_value::<Contract>(Value::Object(all.clone()))
                .map_err(|error| InvalidPart::new(part, error.to_string()))?;
        } else {
            return Err(InvalidPart::new(part, "contracts have no such property"));
        }
    }
    *contract = serde_json::from_value(Value::Object(all))
        .map_err(|error| InvalidPart::new(WITHOUT, error.to_string()))?;
    Ok(())
}

/// Sets parts of a field, except for its name.
///
/// # Errors
/// A part is unknown or has an invalid value.
pub(crate) fn set_field(field: &mut Field, parts: &ContractParts) -> Result<(), InvalidPart> {
    for (part, value) in parts {
        let mut all = object(serde_json::to_value(&*field));
        let group = |part: &str| {
            GROUPS
                .iter()
                .find(|(_, parts)| parts.contains(&part))
                .map(|(group, _)| *group)
        };

        match (part.as_str(), group(part)) {
            ("type", _) => {
                let written = value
                    .as_str()
                    .ok_or_else(|| InvalidPart::new(part, "a type must be a string"))?;
                field.ty = runi_lang::lower::parse_type(written).ok_or_else(|| {
                    InvalidPart::new(part, format!("`{written}` is not a valid type"))
                })?;
                continue;
            }
            (WITHOUT, _) => {
                for name in names(value) {
                    if let Some(group) = group(name)
                        .and_then(|group| all.get_mut(group))
                        .and_then(Value::as_object_mut)
                    {
                        group.shift_remove(name);
                    } else if !matches!(name, "name" | "type") {
                        all.shift_remove(name);
                    }
                }
            }
            ("unit" | "default" | "deprecated" | "description", _) => {
                all.insert(part.clone(), value.clone());
            }
            (_, Some(group)) => {
                if let Some(group) = all.get_mut(group).and_then(Value::as_object_mut) {
                    group.insert(part.clone(), value.clone());
                }
            }
            _ => return Err(InvalidPart::new(part, "fields have no such property")),
        }

        *field = serde_json::from_value(Value::Object(all))
            .map_err(|error| InvalidPart::new(part, error.to_string()))?;
    }
    Ok(())
}

fn names(value: &Value) -> impl Iterator<Item = &str> {
    value
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

fn object(value: Result<Value, serde_json::Error>) -> ContractParts {
    match value {
        Ok(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_lang::lower;
    use runi_lang::syntax::{FileKind, parse};
    use runi_model::types::DataType;

    /// A contract with every part that contracts and fields can have.
    const FULL: &str = r#"
Contract: Full
  """What it is."""
  @version(1.2.3)
  @owner(shop, contact="shop@example.com")
  @classification(restricted)
  @compliance(GDPR)
  @compatibility(consumer, history=transitive)
  @on_fail(warn)
  @drift(extra=fail)
  @freshness(15m, on=at)
  @retention(30d)
  @deprecated(until=2030-01-01)

  id  string  @required @unique @range(min=a, max=b) @length(min=1) @matches("[a-z]+") @format(uuid) @type(on_fail=warn) @pii(name) @access(sales) @classification(restricted) @mask(hash) @unit(x) @default(a) @deprecated(until=2030-01-01) "Which."
  state  enum(a, b)  @enum_policy(on_fail=fail)
  at  timestamp(UTC)
  tags  list<string>
  tags[]  @required

  @key(id)
  @rule "one": id <> 'x'
  @references(id, Other.id)
  @renamed_from(old, to=id, until=2030-01-01)
  @reserved(gone)
  @accept(F001, on=id, until=2030-01-01, because="it must", by="@me")
"#;

    #[test]
    fn all_parts_are_supported() {
        let (file, problems) = lower::contracts("", &parse(FULL, FileKind::Contract));
        assert_eq!(problems, vec![]);
        let contract = file.contracts.first().unwrap();
        let mut written = object(serde_json::to_value(contract));
        let fields = written.shift_remove("fields").unwrap();
        written.shift_remove("name");
        let mut keys: Vec<&str> = written.keys().map(String::as_str).collect();
        let mut known = CONTRACT_PARTS.to_vec();
        keys.sort_unstable();
        known.sort_unstable();
        assert_eq!(
            keys, known,
            "every part of a contract that is written can be set"
        );

        for (group, parts) in GROUPS {
            let all = fields
                .as_array()
                .unwrap()
                .iter()
                .flat_map(|field| field[group].as_object().unwrap().keys());
            let mut keys: Vec<&str> = all.map(String::as_str).collect();
            let mut known = parts.to_vec();
            keys.sort_unstable();
            known.sort_unstable();
            assert_eq!(keys, known, "every part of a field's {group} is known");
        }
    }

    #[test]
    fn missing_parts_can_be_set() {
        let (file, _) = lower::contracts("", &parse(FULL, FileKind::Contract));
        let wanted = file.contracts.first().unwrap();

        let mut made = Contract::new("Made");
        let beyond = missing_contract_parts(&made, wanted);
        assert_eq!(beyond.get("name"), Some(&Value::from("Full")));
        let parts = beyond
            .into_iter()
            .filter(|(part, _)| part != "name")
            .collect();
        set_contract(&mut made, &parts).unwrap();

        for field in &wanted.fields {
            let mut bare = Field::new(&field.name, DataType::Boolean);
            let beyond = missing_field_parts(Some(&bare), field);
            set_field(&mut bare, &beyond).unwrap();
            made.fields.push(bare);
        }

        assert_eq!(
            made,
            Contract {
                name: "Made".to_owned(),
                ..wanted.clone()
            }
        );
        assert_eq!(
            set_field(
                &mut Field::new("f", DataType::String),
                &single("rang", &Value::Null)
            )
            .unwrap_err()
            .part,
            "rang"
        );
    }
}
