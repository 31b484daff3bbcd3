//! The record of processing activities.
//!
//! See the [text of the GDPR](https://eur-lex.europa.eu/eli/reg/2016/679/oj).

use super::flow::{FieldExposure, FieldOutput, FieldReport};
use crate::workspace::{Herd, ProcessingDetails, Workspace};
use runi_model::contract::{Contract, Mask};
use runi_model::ir::Pipeline;
use serde::Serialize;
use std::collections::BTreeSet;

/// A processing activity, with everything that GDPR Article 30(1) lists.
#[derive(Debug, Serialize)]
pub struct ProcessingActivity {
    /// The herd, or the workspace.
    pub name: String,
    /// The description of the herd.
    pub description: String,
    /// The manually maintained details.
    #[serde(flatten)]
    pub processing: ProcessingDetails,
    /// The required keys of `processing` that are not set.
    pub missing: Vec<&'static str>,
    /// The file of the herd, or `Runi.toml`.
    pub path: String,
    pub scenarios: Vec<String>,
    /// The categories of sensitive data. Empty if no field is labeled.
    pub categories: BTreeSet<String>,
    /// The roles that may read sensitive fields.
    pub readers: BTreeSet<ReaderRole>,
    pub retention: Vec<DatasetRetention>,
    /// The masks that protect the outputs.
    pub masks: BTreeSet<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ReaderRole {
    pub role: String,
    pub members: Vec<String>,
}

/// How long a dataset is kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct DatasetRetention {
    pub contract: String,
    pub days: Option<u64>,
}

pub(super) fn activities(
    workspace: &Workspace,
    pipelines: &[Pipeline],
    fields: &[FieldReport],
) -> Vec<ProcessingActivity> {
    let herds: BTreeSet<Option<&str>> = pipelines
        .iter()
        .map(|pipeline| pipeline.herd.as_deref())
        .collect();
    let activity = |herd: Option<&str>| {
        let slugs = pipelines
            .iter()
            .filter(|pipeline| pipeline.herd.as_deref() == herd)
            .map(|pipeline| pipeline.slug.as_str())
            .collect();
        let herd = herd.and_then(|name| {
            Some((
                workspace.herds().get(name)?.as_ref(),
                workspace.herd_path(name)?,
            ))
        });
        ProcessingActivity::new(workspace, herd, &slugs, fields)
    };

    herds.into_iter().map(activity).collect()
}

impl ProcessingActivity {
    /// Builds the activity of a herd, which is given with its file. `slugs` are its scenarios.
    fn new(
        workspace: &Workspace,
        herd: Option<(&Herd, &str)>,
        slugs: &BTreeSet<&str>,
        fields: &[FieldReport],
    ) -> Self {
        let common = &workspace.manifest().processing;
        let processing =
            herd.map_or_else(|| common.clone(), |(herd, _)| herd.processing.or(common));

        let is_own = |field: &&FieldReport| {
            field
                .scenarios
                .iter()
                .any(|slug| slugs.contains(slug.as_str()))
        };
        let own: Vec<&FieldReport> = fields.iter().filter(is_own).collect();
        let outputs = || {
            own.iter()
                .flat_map(|field| &field.outputs)
                .filter(|output| slugs.contains(output.scenario.as_str()))
        };

        Self {
            name: herd.map_or_else(
                || workspace.manifest().name.clone(),
                |(herd, _)| herd.name.clone(),
            ),
            description: herd.map_or_else(String::new, |(herd, _)| herd.doc.clone()),
            missing: processing.missing(),
            processing,
            path: herd.map_or("Runi.toml", |(_, path)| path).to_owned(),
            scenarios: slugs.iter().map(|slug| (*slug).to_owned()).collect(),
            categories: own
                .iter()
                .flat_map(|field| field.categories.clone())
                .collect(),
            readers: readers(workspace, outputs()),
            retention: retention(workspace, slugs),
            masks: outputs().filter_map(mask).collect(),
        }
    }
}

fn readers<'o>(
    workspace: &Workspace,
    outputs: impl Iterator<Item = &'o FieldOutput>,
) -> BTreeSet<ReaderRole> {
    let roles = outputs.filter_map(|output| match &output.exposure {
        FieldExposure::Readable { roles, .. } => Some(roles),
        _ => None,
    });
    let members = |role: &str| -> Vec<String> {
        let all = workspace
            .herds()
            .values()
            .filter_map(|herd| herd.roles.get(role))
            .flat_map(|role| role.members.iter().cloned());
        all.collect::<BTreeSet<_>>().into_iter().collect()
    };
    roles
        .flatten()
        .map(|role| ReaderRole {
            role: role.clone(),
            members: members(role),
        })
        .collect()
}

fn mask(output: &FieldOutput) -> Option<&'static str> {
    match &output.exposure {
        FieldExposure::Masked { mask } => Some(mask.name()),
        FieldExposure::Quarantine { raw: false } => Some(Mask::Redact.name()),
        _ => None,
    }
}

/// The limits of all contracts with sensitive fields that these scenarios use.
fn retention(workspace: &Workspace, slugs: &BTreeSet<&str>) -> Vec<DatasetRetention> {
    let facts: Vec<_> = workspace
        .scenarios()
        .map(|(_, facts)| facts)
        .filter(|facts| slugs.contains(facts.slug.as_str()))
        .collect();

    let is_sensitive = |contract: &Contract| {
        contract
            .fields
            .iter()
            .any(|field| !contract.labels_of(field).is_empty())
    };

    let contracts = workspace.contracts();
    let used = contracts
        .iter()
        .map(|entry| &entry.binding.contract)
        .filter(|contract| {
            is_sensitive(contract)
                && facts
                    .iter()
                    .any(|facts| facts.contracts.contains(&contract.name))
        });

    used.map(|contract| DatasetRetention {
        contract: contract.name.clone(),
        days: contract.retention.map(|limit| limit.ms / 86_400_000),
    })
    .collect()
}
