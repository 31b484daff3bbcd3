//! The part of a file that other files can see: names, signatures and contracts, without bodies and
//! offsets.
//!
//! An edit that does not change the summary does not re-run the checks of other files.

use crate::ast::{ContractFile, FeatureFile, ScenarioDef, SourceTag};
use crate::check::{StepEntry, step_entry};
use runi_model::contract::Contract;
use runi_model::ir::ContractBinding;
use runi_model::name::slug;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FileSummary {
    pub contracts: Vec<Arc<ContractBinding>>,
    /// The signatures of the reusable steps.
    pub steps: Vec<Arc<StepEntry>>,
    pub scenarios: Vec<ScenarioHead>,
    /// Whether a source depends on the scenario that writes its data.
    pub has_references: bool,
}

/// The part of a scenario that the rest of the workspace can see.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScenarioHead {
    pub name: String,
    pub slug: String,
    /// See [`ScenarioDef::written_slug`].
    pub written_slug: String,
    /// The names of the sources that an environment can override: all except references and
    /// `type=previous`, which follow their sinks.
    pub sources: Vec<String>,
    /// The names of its references, in which an environment can override only `pushdown=`.
    pub references: Vec<String>,
    /// The names of its sinks, in order.
    pub sinks: Vec<String>,
}

impl FileSummary {
    #[must_use]
    pub fn of_contracts(file: &ContractFile) -> Self {
        let binding = |contract: &Contract| {
            Arc::new(ContractBinding {
                contract: contract.clone(),
                hash: contract.hash(),
            })
        };
        Self {
            contracts: file.contracts.iter().map(binding).collect(),
            ..Self::default()
        }
    }

    /// Summarizes the feature file at `path`.
    #[must_use]
    pub fn of_feature(path: &str, file: &FeatureFile) -> Self {
        Self {
            contracts: Vec::new(),
            steps: file
                .steps
                .iter()
                .map(|step| Arc::new(step_entry(path, step)))
                .collect(),
            scenarios: file.units().map(head).collect(),
            has_references: file
                .units()
                .flat_map(|scenario| &scenario.sources)
                .any(SourceTag::needs_writer),
        }
    }
}

fn head(scenario: &ScenarioDef) -> ScenarioHead {
    ScenarioHead {
        name: scenario.name.value.clone(),
        slug: slug(&scenario.name.value),
        written_slug: scenario.written_slug(),
        sources: scenario
            .sources
            .iter()
            .filter(|source| source.dataset.is_none())
            .filter(|source| source.args.text("type") != Some("previous"))
            .map(SourceTag::view)
            .collect(),
        references: scenario
            .sources
            .iter()
            .filter(|source| source.dataset.is_some())
            .map(SourceTag::view)
            .collect(),
        sinks: scenario.sink_names(),
    }
}
