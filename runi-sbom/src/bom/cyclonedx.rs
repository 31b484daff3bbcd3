//! Writes a [CycloneDX 1.6](https://cyclonedx.org/docs/1.6/json/) SBOM. Contracts and datasets are
//! `data` components with an owner and a classification.

use super::{ComponentKind, SbomComponent, SbomInventory};
use cyclonedx_bom::errors::JsonWriteError;
use cyclonedx_bom::models::component::Classification;
use cyclonedx_bom::models::dependency::{Dependencies, Dependency};
use cyclonedx_bom::models::hash::{Hash, HashAlgorithm, HashValue, Hashes};
use cyclonedx_bom::models::license::{LicenseChoice, Licenses};
use cyclonedx_bom::models::property::{Properties, Property};
use cyclonedx_bom::models::tool::Tools;
use cyclonedx_bom::prelude::{self as cdx, NormalizedString, SpecVersion};
use serde_json::{Value, json};
use uuid::Uuid;

pub(crate) fn document(inventory: &SbomInventory, uuid: Uuid) -> Result<Vec<u8>, JsonWriteError> {
    let mut document = to_json(bom(inventory, uuid))?;

    let entries = document["components"].as_array_mut().into_iter().flatten();
    for (entry, component) in entries.zip(&inventory.components) {
        if let Some(data) = data(component) {
            entry["data"] = data;
        }
    }

    Ok(serde_json::to_vec(&document)?)
}

fn to_json(bom: cdx::Bom) -> Result<Value, JsonWriteError> {
    let mut json = Vec::new();
    bom.output_as_json(&mut json, SpecVersion::V1_6)?;
    Ok(serde_json::from_slice(&json)?)
}

fn bom(inventory: &SbomInventory, uuid: Uuid) -> cdx::Bom {
    let version = env!("CARGO_PKG_VERSION");
    let runi = cdx::Component::new(Classification::Application, "runi", version, None);
    let metadata = cdx::Metadata {
        timestamp: inventory.created.clone().try_into().ok(),
        tools: Some(Tools::Object {
            services: None,
            components: Some(cdx::Components(vec![runi])),
        }),
        component: Some(entry(&inventory.workspace)),
        ..Default::default()
    };

    // Dependencies between crates are unknown, and an empty list would claim that there are none.
    let dependencies = inventory
        .components
        .iter()
        .filter(|component| component.kind != ComponentKind::Crate)
        .chain([&inventory.workspace])
        .map(|component| {
            let ids = inventory.dependencies.get(&component.id);
            Dependency {
                dependency_ref: component.id.clone(),
                dependencies: ids.into_iter().flatten().cloned().collect(),
                provides: Vec::new(),
            }
        });

    cdx::Bom {
        spec_version: SpecVersion::V1_6,
        serial_number: Some(uuid.into()),
        metadata: Some(metadata),
        components: Some(cdx::Components(
            inventory.components.iter().map(entry).collect(),
        )),
        dependencies: Some(Dependencies(dependencies.collect())),
        ..Default::default()
    }
}

fn entry(component: &SbomComponent) -> cdx::Component {
    let classification = match component.kind {
        ComponentKind::Workspace | ComponentKind::Engine => Classification::Application,
        ComponentKind::Crate
        | ComponentKind::Connector
        | ComponentKind::Package
        | ComponentKind::Plugin => Classification::Library,
        ComponentKind::Contract | ComponentKind::Dataset => Classification::Data,
    };
    let hash = non_empty(&component.sha256).map(|digest| Hash {
        alg: HashAlgorithm::SHA_256,
        content: HashValue(digest.to_owned()),
    });
    let license = non_empty(&component.license).map(LicenseChoice::expression);
    let properties: Vec<Property> = component
        .properties
        .iter()
        .map(|(name, value)| Property::new(name, value))
        .collect();

    cdx::Component {
        bom_ref: Some(component.id.clone()),
        version: non_empty(&component.version).map(NormalizedString::new),
        description: non_empty(&component.description).map(NormalizedString::new),
        hashes: hash.map(|hash| Hashes(vec![hash])),
        licenses: license.map(|license| Licenses(vec![license])),
        purl: component.purl().and_then(|purl| purl.parse().ok()),
        properties: (!properties.is_empty()).then_some(Properties(properties)),
        ..cdx::Component::new(classification, &component.name, "", None)
    }
}

/// The `data` property of a contract or dataset.
///
/// `cyclonedx-bom` 0.9 cannot write it as the schema requires: it models the arrays `data` and
/// `sensitiveData` as single values, and capitalizes the key `organization`.
fn data(component: &SbomComponent) -> Option<Value> {
    let data_type = match component.kind {
        ComponentKind::Contract => "definition",
        ComponentKind::Dataset => "dataset",
        _ => return None,
    };

    let mut data = json!({ "type": data_type, "name": component.name });
    if let Some(level) = component.classification {
        data["classification"] = level.as_str().into();
    }
    if !component.sensitive.is_empty() {
        data["sensitiveData"] = json!(component.sensitive);
    }
    if let Some(owner) = &component.owner {
        let mut organization = json!({ "name": owner.name });
        if let Some(contact) = &owner.contact {
            organization["contact"] = json!([{ "name": contact }]);
        }
        data["governance"] = json!({ "owners": [{ "organization": organization }] });
    }
    Some(Value::Array(vec![data]))
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_components_have_the_arrays_that_the_schema_requires() {
        let mut contract =
            SbomComponent::new(ComponentKind::Contract, "contract:User".to_owned(), "User");
        contract.sensitive = vec!["email".to_owned(), "phone".to_owned()];
        let inventory = SbomInventory {
            workspace: SbomComponent::default(),
            created: "2026-01-01T00:00:00Z".to_owned(),
            components: vec![contract],
            dependencies: Default::default(),
        };

        let bytes = document(&inventory, Uuid::nil()).unwrap();
        let mut document: Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(document["metadata"]["timestamp"], inventory.created);
        assert_eq!(
            document["components"][0]["data"],
            json!([{"type": "definition", "name": "User", "sensitiveData": ["email", "phone"]}])
        );

        // Once the library accepts this property, it can write it too, and `data` can go.
        assert!(cdx::Bom::parse_json_value(document.clone()).is_err());
        document["components"][0]["data"].take();
        assert!(cdx::Bom::parse_json_value(document).is_ok());
    }
}
