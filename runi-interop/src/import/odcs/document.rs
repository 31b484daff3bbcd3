//! Reads an ODCS document: its kind, version, team, descriptions and service levels.

use super::{FORMAT, PREFIX, check, dataset, extension_parts};
use crate::document::{DocumentNode, DocumentReader, TrackedObject};
use crate::error::ImportError;
use crate::text;
use runi_model::contract::{Contract, ContractOwner, Freshness};
use runi_model::scalar::{Duration, SemanticVersion};
use runi_model::types::DataType;
use std::collections::HashMap;

/// The properties of the document that apply to all of its contracts.
#[derive(Default)]
pub(super) struct SharedProperties {
    pub(super) version: Option<SemanticVersion>,
    pub(super) owner: Option<ContractOwner>,
    pub(super) prose: Vec<String>,
    /// Maps paths of ids to names of columns, for references by id.
    pub(super) ids: HashMap<String, String>,
}

pub(super) fn read(
    reader: &mut DocumentReader,
    root: &DocumentNode,
) -> Result<Vec<Contract>, ImportError> {
    let Some(mut document) = reader.object("", root) else {
        return Ok(Vec::new());
    };
    kind(reader, &mut document)?;
    let Some(schema) = document.node("schema") else {
        return Err(ImportError::unreadable(
            FORMAT,
            "`schema` is missing, so there is nothing to import",
            None,
        ));
    };

    let shared = SharedProperties {
        version: version(reader, &mut document),
        owner: owner(reader, &mut document),
        prose: description(reader, &mut document),
        ids: ids(schema),
    };
    identity(reader, &mut document, schema);

    let mut contracts: Vec<Contract> = Vec::new();
    let mut verbatim: Vec<bool> = Vec::new();
    for object in document.objects(reader, "schema") {
        let (at, node) = (object.at.clone(), object.node);
        let Some((contract, own)) = dataset(reader, object, &shared) else {
            continue;
        };
        if contracts.iter().any(|known| known.name == contract.name) {
            reader.invalid(
                &at,
                node,
                &format!("duplicate dataset name `{}`", contract.name),
            );
            continue;
        }
        contracts.push(contract);
        verbatim.push(own);
    }

    let default_element = document.text(reader, "slaDefaultElement");
    for mut property in document.objects(reader, "slaProperties") {
        service_level(
            reader,
            &mut property,
            default_element.as_deref(),
            &mut contracts,
        );
    }

    check::references(reader, schema, &mut contracts, &verbatim);
    if let Some(part) = extension_parts(reader, &mut document).keys().next() {
        reader.add_loss(
            &format!("customProperties.{PREFIX}{part}"),
            root,
            "the property is ignored: it belongs to a dataset, not to the document",
        );
    }
    for (key, node) in document.unread() {
        reader.add_loss(key, node, loss(key));
    }
    Ok(contracts)
}

fn loss(key: &str) -> String {
    match key {
        "servers" => {
            "`servers` is dropped: sources, sinks and environments define where data is stored"
                .to_owned()
        }
        "roles" => "`roles` is dropped: each field (`@access`) and the herd define who has access"
            .to_owned(),
        "contractCreatedTs" => {
            "`contractCreatedTs` is dropped: git knows when a contract was created".to_owned()
        }
        _ => format!("contracts cannot express `{key}`; it is dropped"),
    }
}

/// Checks that the kind and version of the document are supported.
fn kind(reader: &mut DocumentReader, document: &mut TrackedObject<'_>) -> Result<(), ImportError> {
    let reject = |node: Option<&DocumentNode>, message: String| {
        let line = node.map(|node| node.line).filter(|line| *line > 0);
        Err(ImportError::unreadable(FORMAT, message, line))
    };

    if let Some(kind) = document
        .node("kind")
        .filter(|kind| kind.text() != Some("DataContract"))
    {
        let found = kind.scalar().unwrap_or_else(|| kind.describe().to_owned());
        return reject(
            Some(kind),
            format!("`kind` must be `DataContract`, not `{found}`"),
        );
    }
    if document.has("dataContractSpecification") {
        let message = "this is a Data Contract Specification, the predecessor of ODCS; convert \
             it with `datacontract export`";
        return reject(None, message.to_owned());
    }

    let Some(node) = document.node("apiVersion") else {
        return reject(
            None,
            "`apiVersion` is missing, so this is not an ODCS document".to_owned(),
        );
    };
    let written = node.scalar().unwrap_or_default();
    let Some(minor) = written
        .strip_prefix('v')
        .unwrap_or(&written)
        .strip_prefix("3.")
    else {
        return reject(
            Some(node),
            format!("`apiVersion` is `{written}`, but only versions 3.0 to 3.2 are supported"),
        );
    };

    if !matches!(minor.split('.').next(), Some("0" | "1" | "2")) {
        reader.add_loss(
            "apiVersion",
            node,
            format!("version `{written}` is unknown; it is read as 3.2"),
        );
    }
    Ok(())
}

/// Reports the name, id and status of the document as losses, unless its only dataset has the same
/// name.
fn identity(reader: &mut DocumentReader, document: &mut TrackedObject<'_>, schema: &DocumentNode) {
    let (name, id) = (document.node("name"), document.node("id"));
    let items = schema.list().unwrap_or_default();
    let only = items
        .first()
        .filter(|_| items.len() == 1)
        .and_then(|item| item.get("name"))
        .and_then(DocumentNode::scalar);

    for (key, node) in [("name", name), ("id", id)] {
        if let Some(node) = node.filter(|node| node.scalar() != only) {
            reader.add_loss(
                key,
                node,
                format!(
                    "the document's `{key}` is dropped: each dataset \
                 becomes a contract with its own name"
                ),
            );
        }
    }

    if let Some(status) = document
        .node("status")
        .filter(|status| status.text() != Some("active"))
    {
        let written = status.scalar().unwrap_or_default();
        reader.add_loss(
            "status",
            status,
            format!("the status `{written}` is dropped: drafts are managed in git"),
        );
    }
}

fn version(
    reader: &mut DocumentReader,
    document: &mut TrackedObject<'_>,
) -> Option<SemanticVersion> {
    let node = document.node("version")?;
    let written = document.text(reader, "version")?;
    let numbers = written.trim().trim_start_matches('v');
    let missing = 3_usize.saturating_sub(numbers.split('.').count());
    let version = format!("{numbers}{}", ".0".repeat(missing)).parse().ok();
    if version.is_none() {
        reader.add_loss(
            "version",
            node,
            format!("the version `{written}` is dropped: it does not consist of three numbers"),
        );
    }
    version
}

fn owner(reader: &mut DocumentReader, document: &mut TrackedObject<'_>) -> Option<ContractOwner> {
    let contact = contact(reader, document);
    let name = match document.node("team") {
        Some(node) if node.list().is_some() => member(reader, node),
        Some(node) => {
            let mut team = reader.object("team", node)?;
            let name = team.text(reader, "name");
            team.finish(reader);
            name
        }
        None => None,
    };

    match (
        name.map(|name| text::one_line(&name))
            .filter(|name| !name.is_empty()),
        contact,
    ) {
        (Some(name), contact) => Some(ContractOwner { name, contact }),
        (None, Some(contact)) => Some(ContractOwner {
            name: contact.clone(),
            contact: Some(contact),
        }),
        (None, None) => None,
    }
}

/// Before ODCS 3.1, a team was a list of members. This takes the owner, or else the first member.
fn member(reader: &mut DocumentReader, team: &DocumentNode) -> Option<String> {
    let members = team.list().unwrap_or_default();
    let owns = |member: &&DocumentNode| {
        member
            .get("role")
            .and_then(DocumentNode::text)
            .is_some_and(|role| role.eq_ignore_ascii_case("owner"))
    };
    let chosen = members.iter().find(owns).or_else(|| members.first());

    for (i, member) in members.iter().enumerate() {
        let kept = chosen.is_some_and(|chosen| std::ptr::eq(chosen, member))
            && member.entries().is_some_and(|entries| entries.len() <= 2);
        if !kept {
            reader.add_loss(
                &format!("team[{i}]"),
                member,
                "only the name of the team's owner is kept",
            );
        }
    }

    let chosen = chosen?;
    chosen
        .get("username")
        .or_else(|| chosen.get("name"))
        .and_then(DocumentNode::scalar)
}

/// The first support channel. All others are reported as losses.
fn contact(reader: &mut DocumentReader, document: &mut TrackedObject<'_>) -> Option<String> {
    let mut contact = None;
    for mut support in document.objects(reader, "support") {
        if contact.is_some() {
            reader.add_loss(
                &support.at,
                support.node,
                "the channel is dropped: a contract has only one contact",
            );
            continue;
        }

        let url = support
            .text(reader, "url")
            .map(|url| url.trim_start_matches("mailto:").to_owned());
        let channel = support.text(reader, "channel");
        if let (Some(_), Some(channel)) = (&url, &channel) {
            reader.add_loss(
                &support.path("channel"),
                support.node,
                format!("the channel's name `{channel}` is dropped: its address is the contact"),
            );
        }
        support.finish(reader);
        contact = url
            .or(channel)
            .map(|contact| text::one_line(&contact))
            .filter(|contact| !contact.is_empty());
    }

    contact
}

/// Purpose, usage and limitations, as paragraphs.
fn description(reader: &mut DocumentReader, document: &mut TrackedObject<'_>) -> Vec<String> {
    let Some(mut description) = document.object(reader, "description") else {
        return Vec::new();
    };
    let mut prose = Vec::new();
    prose.extend(description.text(reader, "purpose"));
    prose.extend(
        description
            .text(reader, "usage")
            .map(|usage| format!("Usage: {usage}")),
    );
    prose.extend(
        description
            .text(reader, "limitations")
            .map(|limits| format!("Limitations: {limits}")),
    );
    description.finish(reader);
    prose
}

fn ids(schema: &DocumentNode) -> HashMap<String, String> {
    let word = |node: &DocumentNode, key: &str| node.get(key).and_then(DocumentNode::scalar);
    let mut ids = HashMap::new();
    for object in schema.list().unwrap_or_default() {
        let Some(name) = word(object, "name") else {
            continue;
        };
        let id = word(object, "id").unwrap_or_else(|| name.clone());
        for property in object
            .get("properties")
            .and_then(DocumentNode::list)
            .unwrap_or_default()
        {
            let Some(column) = word(property, "name") else {
                continue;
            };
            let property_id = word(property, "id").unwrap_or_else(|| column.clone());
            ids.insert(
                format!("schema/{id}/properties/{property_id}"),
                format!("{name}.{column}"),
            );
        }
    }

    ids
}

/// Reads `retention`, and `latency` or `freshness` of a timestamp. All other service levels are
/// reported as losses.
fn service_level(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    default: Option<&str>,
    contracts: &mut [Contract],
) {
    let name = property.text(reader, "property").unwrap_or_default();
    let element = property
        .text(reader, "element")
        .or_else(|| default.map(str::to_owned));
    let value = property.node("value").and_then(DocumentNode::scalar);
    let unit = property.text(reader, "unit").unwrap_or_default();
    let within = value.as_deref().and_then(|value| duration(value, &unit));

    let target = element
        .as_deref()
        .and_then(|element| match element.split_once('.') {
            Some((dataset, column)) => {
                let name = text::contract_name(dataset, false);
                contracts
                    .iter()
                    .position(|contract| contract.name == name)
                    .map(|i| (i, column))
            }
            None => (contracts.len() == 1).then_some((0, element)),
        });

    if let ("retention", Some(within), false) = (name.as_str(), within, contracts.is_empty()) {
        // Without an element, it applies to the whole document.
        for (n, contract) in contracts.iter_mut().enumerate() {
            if target.as_ref().is_none_or(|(i, _)| *i == n) {
                contract.retention = contract.retention.or(Some(within));
            }
        }
        property.finish(reader);
        return;
    }

    if let ("latency" | "freshness", Some(within), Some((i, column))) =
        (name.as_str(), within, target)
        && let Some(contract) = contracts
            .get_mut(i)
            .filter(|contract| contract.freshness.is_none())
        && contract
            .field(column)
            .is_some_and(|field| matches!(field.ty, DataType::Timestamp { .. }))
    {
        contract.freshness = Some(Freshness {
            within,
            column: column.to_owned(),
        });
        property.finish(reader);
        return;
    }

    let why = match name.as_str() {
        "retention" => "it is not a valid duration",
        "latency" | "freshness" => {
            "its `element` must be a timestamp of the contract, and its unit a duration"
        }
        _ => "contracts have no such service level",
    };
    reader.add_loss(
        &property.at,
        property.node,
        format!("the service level `{name}` is dropped: {why}"),
    );
}

fn duration(value: &str, unit: &str) -> Option<Duration> {
    let unit = match unit.to_ascii_lowercase().as_str() {
        "d" | "day" | "days" => "d",
        "h" | "hr" | "hour" | "hours" => "h",
        "m" | "min" | "minute" | "minutes" => "m",
        "s" | "sec" | "second" | "seconds" => "s",
        "ms" | "millisecond" | "milliseconds" => "ms",
        "y" | "yr" | "year" | "years" => {
            return format!("{}d", value.parse::<u64>().ok()?.checked_mul(365)?)
                .parse()
                .ok();
        }
        "" => return value.parse().ok(),
        _ => return None,
    };
    format!("{value}{unit}").parse().ok()
}
