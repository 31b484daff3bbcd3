//! Writes an [SPDX 2.3](https://spdx.github.io/spdx-spec/v2.3/) SBOM.
//!
//! Repeated elements are structs that borrow their strings, which is several times faster than a
//! tree of JSON values.

use super::{ComponentKind, SbomComponent, SbomInventory};
use runi_model::name::slug;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use uuid::Uuid;

const DOCUMENT: &str = "SPDXRef-DOCUMENT";
const UNKNOWN: &str = "NOASSERTION";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpdxDocument<'i> {
    spdx_version: &'static str,
    data_license: &'static str,
    #[serde(rename = "SPDXID")]
    id: &'static str,
    name: &'i str,
    document_namespace: String,
    creation_info: Value,
    packages: Vec<SpdxPackage<'i>>,
    relationships: Vec<SpdxRelationship>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpdxPackage<'i> {
    #[serde(rename = "SPDXID")]
    id: String,
    name: &'i str,
    version_info: &'i str,
    supplier: String,
    primary_package_purpose: &'static str,
    download_location: &'static str,
    files_analyzed: bool,
    license_concluded: &'static str,
    license_declared: &'i str,
    copyright_text: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksums: Option<[SpdxChecksum<'i>; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    external_refs: Option<[ExternalRef; 1]>,
    #[serde(skip_serializing_if = "String::is_empty")]
    comment: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpdxChecksum<'i> {
    algorithm: &'static str,
    checksum_value: &'i str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ExternalRef {
    reference_category: &'static str,
    reference_type: &'static str,
    reference_locator: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpdxRelationship {
    spdx_element_id: String,
    relationship_type: &'static str,
    related_spdx_element: String,
}

pub(crate) fn document(inventory: &SbomInventory, uuid: Uuid) -> impl Serialize {
    let components: Vec<&SbomComponent> = [&inventory.workspace]
        .into_iter()
        .chain(&inventory.components)
        .collect();
    // Ids may only contain letters, digits, `.` and `-`, so different names could become equal.
    let ids: HashMap<&str, String> = components
        .iter()
        .enumerate()
        .map(|(at, component)| (component.id.as_str(), format!("SPDXRef-{at}")))
        .collect();
    let id = |component: &str| ids.get(component).cloned().unwrap_or_default();

    let relationship = |from, kind, to| SpdxRelationship {
        spdx_element_id: from,
        relationship_type: kind,
        related_spdx_element: to,
    };
    let mut relationships = vec![relationship(
        DOCUMENT.to_owned(),
        "DESCRIBES",
        id(&inventory.workspace.id),
    )];
    for (from, all) in &inventory.dependencies {
        relationships.extend(
            all.iter()
                .map(|to| relationship(id(from), "DEPENDS_ON", id(to))),
        );
    }

    SpdxDocument {
        spdx_version: "SPDX-2.3",
        data_license: "CC0-1.0",
        id: DOCUMENT,
        name: &inventory.workspace.name,
        document_namespace: format!(
            "https://spdx.org/spdxdocs/{}-{uuid}",
            slug(&inventory.workspace.name)
        ),
        creation_info: json!({
            "created": inventory.created,
            "creators": [concat!("Tool: runi-", env!("CARGO_PKG_VERSION"))],
        }),
        packages: components
            .iter()
            .map(|component| package(component, id(&component.id)))
            .collect(),
        relationships,
    }
}

fn package(component: &SbomComponent, id: String) -> SpdxPackage<'_> {
    let supplier = match component.kind {
        ComponentKind::Crate => "crates.io",
        ComponentKind::Engine | ComponentKind::Connector => "Runi",
        ComponentKind::Workspace
        | ComponentKind::Package
        | ComponentKind::Plugin
        | ComponentKind::Contract
        | ComponentKind::Dataset => component
            .owner
            .as_ref()
            .map_or("unknown", |owner| &owner.name),
    };
    let purpose = match component.kind {
        ComponentKind::Workspace | ComponentKind::Engine => "APPLICATION",
        ComponentKind::Crate
        | ComponentKind::Connector
        | ComponentKind::Package
        | ComponentKind::Plugin => "LIBRARY",
        ComponentKind::Contract | ComponentKind::Dataset => "OTHER",
    };
    let reference = |purl| {
        [ExternalRef {
            reference_category: "PACKAGE-MANAGER",
            reference_type: "purl",
            reference_locator: purl,
        }]
    };

    let mut notes: Vec<String> = component
        .properties
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    notes.extend(
        component
            .classification
            .map(|level| format!("classification={}", level.as_str())),
    );
    notes.extend(
        component
            .sensitive
            .iter()
            .map(|field| format!("sensitive={field}")),
    );

    SpdxPackage {
        id,
        name: &component.name,
        // A dataset has no version of its own. Its rows are those of the latest run.
        version_info: if component.version.is_empty() {
            "latest"
        } else {
            &component.version
        },
        supplier: format!("Organization: {supplier}"),
        primary_package_purpose: purpose,
        download_location: UNKNOWN,
        files_analyzed: false,
        license_concluded: UNKNOWN,
        license_declared: if component.license.is_empty() {
            UNKNOWN
        } else {
            &component.license
        },
        copyright_text: UNKNOWN,
        checksums: (!component.sha256.is_empty()).then_some([SpdxChecksum {
            algorithm: "SHA256",
            checksum_value: &component.sha256,
        }]),
        external_refs: component.purl().map(reference),
        comment: notes.join("\n"),
    }
}
