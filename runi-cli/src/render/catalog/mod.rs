//! The catalog of contracts, with their owners and the scenarios that use them, as text, JSON or HTML.

mod html;

pub(crate) use html::to_html;

use crate::render::text::{indent, table};
use runi_lang::check::{ContractEntry, EndpointFacts};
use runi_lang::workspace::Workspace;
use runi_model::contract::Field;
use serde_json::{Value, json};
use std::fmt::Write as _;

pub(crate) struct CatalogEntry {
    pub contract: ContractEntry,
    /// Slugs of all scenarios that use the contract.
    pub used_by: Vec<String>,
    /// Names of the scenarios with a source that has the contract.
    pub read_by: Vec<String>,
    /// Names of the scenarios with a sink that has the contract.
    pub written_by: Vec<String>,
}

impl CatalogEntry {
    pub(crate) fn new(contract: ContractEntry, workspace: &Workspace) -> Self {
        let mut entry = Self {
            contract,
            used_by: Vec::new(),
            read_by: Vec::new(),
            written_by: Vec::new(),
        };
        let name = &entry.contract.binding.contract.name;
        for (_, scenario) in workspace.scenarios() {
            let has_contract =
                |endpoint: &EndpointFacts| endpoint.contract.as_deref() == Some(name.as_str());
            if scenario.contracts.contains(name) {
                entry.used_by.push(scenario.slug.clone());
            }
            if scenario.sources.iter().any(has_contract) {
                entry.read_by.push(scenario.name.clone());
            }
            if scenario.sinks.iter().any(has_contract) {
                entry.written_by.push(scenario.name.clone());
            }
        }
        entry
    }
}

pub(crate) fn to_text(entries: &[CatalogEntry]) -> String {
    let mut out = String::new();
    for entry in entries {
        let contract = &entry.contract.binding.contract;
        let version = contract
            .version
            .map_or_else(String::new, |version| format!(" {version}"));
        let owner = contract
            .owner
            .as_ref()
            .map_or_else(String::new, |owner| format!(", owned by {}", owner.name));
        let level = contract
            .classification
            .map_or_else(String::new, |level| format!(", {}", level.as_str()));
        let _ = writeln!(
            out,
            "{}{version} ({}{owner}{level})",
            contract.name, entry.contract.path
        );
        if let Some(line) = contract.doc.lines().find(|line| !line.trim().is_empty()) {
            let _ = writeln!(out, "  {}", line.trim());
        }
        let rows: Vec<Vec<String>> = contract.fields.iter().map(row).collect();
        out.push_str(&indent(
            &table(&["field", "type", "notes", "meaning"], &[], &rows),
            2,
        ));
        out.push('\n');
    }
    out
}

fn row(field: &Field) -> Vec<String> {
    let mut notes: Vec<String> = Vec::new();
    notes.extend(field.is_required().then(|| "required".to_owned()));
    notes.extend(
        field
            .sensitivity
            .pii
            .iter()
            .map(|pii| format!("pii: {pii}")),
    );
    notes.extend(
        field
            .sensitivity
            .mask
            .iter()
            .map(|mask| format!("mask: {}", mask.name())),
    );
    notes.extend(field.unit.iter().map(|unit| format!("unit: {unit}")));
    vec![
        field.name.clone(),
        field.ty.to_string(),
        notes.join(", "),
        field.description.clone(),
    ]
}

pub(crate) fn to_json(entries: &[CatalogEntry]) -> Vec<Value> {
    let object = |entry: &CatalogEntry| {
        json!({
            "contract": entry.contract.binding.contract,
            "hash": entry.contract.binding.hash,
            "path": &*entry.contract.path,
            "used_by": entry.used_by,
        })
    };
    entries.iter().map(object).collect()
}
