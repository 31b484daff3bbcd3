//! CycloneDX 1.6. Contracts and datasets are components of the type `data`, with owner and classification.
//!
//! What a document has many of is a struct that borrows its texts, because a tree of JSON values is several times slower.

use super::{Component, Inventory, Kind};
use runi_model::contract::Owner;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use uuid::Uuid;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Document<'i> {
    #[serde(rename = "$schema")]
    schema: &'static str,
    bom_format: &'static str,
    spec_version: &'static str,
    serial_number: String,
    version: u32,
    metadata: Value,
    components: Vec<Entry<'i>>,
    dependencies: Vec<Dependencies<'i>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Dependencies<'i> {
    r#ref: &'i str,
    depends_on: &'i BTreeSet<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Entry<'i> {
    r#type: &'static str,
    bom_ref: &'i str,
    name: &'i str,
    #[serde(skip_serializing_if = "str::is_empty")]
    version: &'i str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'i str,
    #[serde(skip_serializing_if = "Option::is_none")]
    hashes: Option<[Hash<'i>; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    licenses: Option<[Licence<'i>; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    purl: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    properties: Vec<Property<'i>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<[Data<'i>; 1]>,
}

#[derive(Serialize)]
struct Hash<'i> {
    alg: &'static str,
    content: &'i str,
}

#[derive(Serialize)]
struct Licence<'i> {
    expression: &'i str,
}

#[derive(Serialize)]
struct Property<'i> {
    name: &'static str,
    value: &'i str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Data<'i> {
    r#type: &'static str,
    name: &'i str,
    #[serde(skip_serializing_if = "Option::is_none")]
    classification: Option<&'static str>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    sensitive_data: &'i [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    governance: Option<Governance<'i>>,
}

#[derive(Serialize)]
struct Governance<'i> {
    owners: [Party<'i>; 1],
}

#[derive(Serialize)]
struct Party<'i> {
    organization: Organization<'i>,
}

#[derive(Serialize)]
struct Organization<'i> {
    name: &'i str,
    #[serde(skip_serializing_if = "Option::is_none")]
    contact: Option<[Contact<'i>; 1]>,
}

#[derive(Serialize)]
struct Contact<'i> {
    name: &'i str,
}

pub(crate) fn document(inventory: &Inventory, uuid: Uuid) -> impl Serialize {
    static NO_DEPENDENCIES: BTreeSet<String> = BTreeSet::new();
    // An empty list would say that a crate needs no other one, which is not known here.
    let known = inventory
        .components
        .iter()
        .filter(|component| component.kind != Kind::Crate);
    let ids = known
        .chain([&inventory.workspace])
        .map(|component| &component.id);
    let dependencies = ids.map(|id| Dependencies {
        r#ref: id,
        depends_on: inventory.dependencies.get(id).unwrap_or(&NO_DEPENDENCIES),
    });
    Document {
        schema: "http://cyclonedx.org/schema/bom-1.6.schema.json",
        bom_format: "CycloneDX",
        spec_version: "1.6",
        serial_number: format!("urn:uuid:{uuid}"),
        version: 1,
        metadata: json!({
            "timestamp": inventory.created,
            "tools": { "components": [{ "type": "application", "name": "runi", "version": env!("CARGO_PKG_VERSION") }] },
            "component": entry(&inventory.workspace),
        }),
        components: inventory.components.iter().map(entry).collect(),
        dependencies: dependencies.collect(),
    }
}

fn entry(component: &Component) -> Entry<'_> {
    let kind = match component.kind {
        Kind::Workspace | Kind::Engine => "application",
        Kind::Crate | Kind::Connector | Kind::Package | Kind::Plugin => "library",
        Kind::Contract | Kind::Dataset => "data",
    };
    Entry {
        r#type: kind,
        bom_ref: &component.id,
        name: &component.name,
        version: &component.version,
        description: &component.description,
        hashes: (!component.sha256.is_empty()).then_some([Hash {
            alg: "SHA-256",
            content: &component.sha256,
        }]),
        licenses: (!component.licence.is_empty()).then_some([Licence {
            expression: &component.licence,
        }]),
        purl: component.purl(),
        properties: component
            .properties
            .iter()
            .map(|(name, value)| Property { name, value })
            .collect(),
        data: (kind == "data").then(|| [data(component)]),
    }
}

fn data(component: &Component) -> Data<'_> {
    Data {
        r#type: if component.kind == Kind::Contract {
            "definition"
        } else {
            "dataset"
        },
        name: &component.name,
        classification: component.classification.map(|level| level.as_str()),
        sensitive_data: &component.sensitive,
        governance: component.owner.as_ref().map(|owner| Governance {
            owners: [Party {
                organization: organization(owner),
            }],
        }),
    }
}

fn organization(owner: &Owner) -> Organization<'_> {
    Organization {
        name: &owner.name,
        contact: owner.contact.as_deref().map(|name| [Contact { name }]),
    }
}
