//! Reads the quality checks and relationships of ODCS.

use super::document::SharedProperties;
use super::{extension_parts, reference};
use crate::document::{DocumentNode, DocumentReader, TrackedObject};
use crate::import::key;
use crate::{pattern, text};
use runi_model::contract::{Contract, ContractRule, Field, ForeignKey, OnFail};
use runi_model::types::DataType;
use serde_json::Value;

/// Reads a quality check of a dataset.
pub(super) fn quality(
    reader: &mut DocumentReader,
    quality: &mut TrackedObject<'_>,
    contract: &mut Contract,
) {
    let columns = arguments(quality, "properties");
    let known = !columns.is_empty()
        && columns
            .iter()
            .all(|column| contract.field(column).is_some());
    if metric(quality) == "duplicateValues" && allows_no_invalid_rows(quality) && known {
        contract.keys.push(key(columns, false));
        return;
    }

    let own = extension_parts(reader, quality);
    let Some(sql) = own.get("rule").and_then(Value::as_str) else {
        drop_quality(reader, quality);
        return;
    };
    let title = quality
        .text(reader, "name")
        .unwrap_or_else(|| sql.to_owned());
    contract.rules.push(ContractRule {
        title: text::one_line(&title),
        sql: sql.to_owned(),
        on_fail: policy(own.get("on_fail")),
    });
}

fn policy(value: Option<&Value>) -> Option<OnFail> {
    serde_json::from_value(value?.clone()).ok()
}

/// Reads a quality check of a property.
pub(super) fn field_quality(
    reader: &mut DocumentReader,
    quality: &mut TrackedObject<'_>,
    field: &mut Field,
) {
    let values = arguments(quality, "validValues");
    let ours = quality
        .node("arguments")
        .and_then(|arguments| arguments.get("pattern"))
        .and_then(DocumentNode::text)
        .and_then(pattern::from_ecma);

    match metric(quality).as_str() {
        _ if !allows_no_invalid_rows(quality) => drop_quality(reader, quality),
        "nullValues" => field.rules.required = field.rules.required.or(Some(None)),
        "duplicateValues" => {
            field.rules.unique = field
                .rules
                .unique
                .take()
                .or_else(|| Some(key(vec![field.name.clone()], false)))
        }
        "invalidValues" if !values.is_empty() && field.ty == DataType::String => {
            field.ty = DataType::Enum(values)
        }
        "invalidValues"
            if ours.is_some() && field.ty.is_textual() && field.rules.matches.is_none() =>
        {
            field.rules.matches = ours.map(|ours| (ours, None));
        }
        _ => drop_quality(reader, quality),
    }
}

fn metric(quality: &mut TrackedObject<'_>) -> String {
    let metric = quality
        .node("metric")
        .or_else(|| quality.node("rule"))
        .and_then(DocumentNode::text)
        .unwrap_or_default();
    // ODCS 3.0 has other names for the same metrics.
    match metric {
        "duplicateCount" | "unique" => "duplicateValues".to_owned(),
        "nullCheck" | "nullCount" => "nullValues".to_owned(),
        "validValues" => "invalidValues".to_owned(),
        other => other.to_owned(),
    }
}

fn allows_no_invalid_rows(quality: &mut TrackedObject<'_>) -> bool {
    quality
        .node("mustBe")
        .and_then(DocumentNode::scalar)
        .is_some_and(|count| count == "0" || count == "0.0")
}

fn arguments(quality: &mut TrackedObject<'_>, name: &str) -> Vec<String> {
    let Some(arguments) = quality.node("arguments") else {
        return Vec::new();
    };
    arguments
        .get(name)
        .and_then(DocumentNode::list)
        .unwrap_or_default()
        .iter()
        .filter_map(DocumentNode::scalar)
        .collect()
}

fn drop_quality(reader: &mut DocumentReader, quality: &mut TrackedObject<'_>) {
    let kind = quality
        .text(reader, "type")
        .unwrap_or_else(|| "library".to_owned());
    let metric = metric(quality);
    let name = quality
        .text(reader, "name")
        .or_else(|| quality.text(reader, "description"))
        .or((!metric.is_empty()).then(|| metric.clone()));
    let name = name
        .map(|name| format!(" \"{}\"", text::one_line(&name)))
        .unwrap_or_default();

    let why = match (kind.as_str(), metric.as_str()) {
        ("text", _) => "text cannot be checked",
        ("sql", _) => "queries over the whole table belong in a feature (`@assert`)",
        ("custom", _) => "it is written for another engine",
        (_, "rowCount") => "row counts belong in a feature (`@quality`, `@assert`)",
        _ => "contracts have no such rule",
    };
    reader.add_loss(
        &quality.at,
        quality.node,
        format!("the quality check{name} is dropped: {why}"),
    );
}

/// Reads a relationship that starts at a column of this contract.
pub(super) fn relationship(
    reader: &mut DocumentReader,
    relationship: &mut TrackedObject<'_>,
    from: Option<String>,
    contract: &mut Contract,
    shared: &SharedProperties,
) {
    let resolve = |path: &str| {
        shared
            .ids
            .get(path.trim_start_matches('/'))
            .cloned()
            .unwrap_or_else(|| path.to_owned())
    };
    let to = relationship
        .node("to")
        .and_then(DocumentNode::scalar)
        .map(|to| resolve(&to));
    // Either `dataset.column` or only a column, whose name can also contain dots.
    let column = from
        .map(|from| resolve(&from))
        .map(|from| match contract.field(&from) {
            Some(_) => from,
            None => from.rsplit('.').next().unwrap_or_default().to_owned(),
        });

    let plain = |to: &String| to.matches('.').count() == 1 && !to.contains(['/', '#']);
    let found = match (
        column.filter(|column| contract.field(column).is_some()),
        to.filter(plain),
    ) {
        (Some(column), Some(to)) => reference(&column, &to),
        _ => None,
    };

    let on_fail = policy(extension_parts(reader, relationship).get("on_fail"));
    match found {
        Some(reference) => {
            let reference = ForeignKey {
                on_fail,
                ..reference
            };
            // A dataset and its property can declare the same relationship.
            if !contract.references.contains(&reference) {
                contract.references.push(reference);
            }
        }
        None => {
            let why = "contracts support only references from one column to another, by name";
            reader.add_loss(
                &relationship.at,
                relationship.node,
                format!("the relationship is dropped: {why}"),
            );
        }
    }
}

/// Drops references that the compiler would reject. References that Runi exported itself are kept.
pub(super) fn references(
    reader: &mut DocumentReader,
    schema: &DocumentNode,
    contracts: &mut [Contract],
    verbatim: &[bool],
) {
    let all: Vec<Contract> = contracts.to_vec();
    for (contract, own) in contracts.iter_mut().zip(verbatim) {
        if *own {
            continue;
        }
        let name = contract.name.clone();
        let fields = contract.fields.clone();
        contract.references.retain(|reference| {
            let here = fields
                .iter()
                .find(|field| field.name == reference.column)
                .map(|field| &field.ty);
            let target = all
                .iter()
                .find(|contract| contract.name == reference.contract);
            let there = target
                .and_then(|target| target.field(&reference.target))
                .map(|field| &field.ty);

            let why = match (here, there) {
                (Some(here), Some(there)) if here == there => return true,
                (Some(here), Some(there)) => format!("the types `{here}` and `{there}` differ"),
                _ => "the document has no such column".to_owned(),
            };
            let to = format!("{}.{}", reference.contract, reference.target);
            reader.add_loss(
                &name,
                schema,
                format!(
                    "the reference from `{}` to `{to}` is dropped: {why}",
                    reference.column
                ),
            );
            false
        });
    }
}
