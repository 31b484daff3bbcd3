//! Helpers that build and inspect pipeline nodes.

use runi_lang::ast::{ScenarioDef, StepDef, StepUse};
use runi_lang::check::WorkspaceLookup;
use runi_model::contract::Contract;
use runi_model::ir::{
    ContractBinding, CopyPolicy, DataLocation, Lookahead, NodeId, NodeKind, Pipeline, PipelineNode,
    RowRoute, SinkColumn, SinkNode, SourceNode, SourceOrigin, StorageFormat, WriteMode,
};
use runi_model::schema::Schema;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// A file or a table in a directory.
pub(crate) fn location(directory: &Path, name: &str, format: StorageFormat) -> DataLocation {
    DataLocation::new(
        directory.join(name).to_string_lossy().replace('\\', "/"),
        format,
    )
}

/// A source node with ID 0 that reads all rows.
pub(crate) fn source(
    name: &str,
    location: DataLocation,
    contract: Contract,
    origin: SourceOrigin,
) -> PipelineNode {
    let schema = contract.schema();
    let contract = Some(Arc::new(ContractBinding {
        hash: contract.hash(),
        contract,
    }));
    let kind = NodeKind::Source(SourceNode {
        location,
        contract,
        only_new: false,
        copies: CopyPolicy::default(),
        since: None,
        previous: false,
        has_inferred_contract: false,
        disables_pushdown: false,
        is_materialized_step: false,
        is_confined_to_interval: false,
        time_columns: Vec::new(),
        lookahead: Lookahead::None,
    });
    PipelineNode {
        id: NodeId(0),
        name: name.to_owned(),
        schema,
        kind,
        contract: None,
        sensitive: Vec::new(),
        origin,
    }
}

/// A sink that replaces its target with all rows of a node.
pub(crate) fn sink(
    name: &str,
    input: NodeId,
    location: DataLocation,
    columns: Vec<SinkColumn>,
) -> SinkNode {
    SinkNode {
        name: name.to_owned(),
        input,
        route: RowRoute::All,
        location,
        path_template: None,
        mode: WriteMode::OVERWRITE,
        allow_empty: false,
        allow_overlap: false,
        allow_late: false,
        allow_new_writer: false,
        upstream_masks: BTreeMap::new(),
        retractions: Vec::new(),
        duplicates_from: None,
        filter_fields: Vec::new(),
        has_inferred_contract: false,
        partition: Vec::new(),
        deletion_vectors: false,
        time_travel: None,
        metadata: false,
        record_lineage: false,
        inherits_metadata: false,
        contract: None,
        columns,
        origin: SourceOrigin::default(),
    }
}

/// A sink that replaces its target with the quarantined rows.
pub(crate) fn quarantine(name: &str, location: DataLocation) -> SinkNode {
    SinkNode {
        route: RowRoute::Invalid,
        ..sink(name, NodeId(0), location, Vec::new())
    }
}

/// Nullable, unmasked sink columns for a schema.
pub(crate) fn sink_columns(schema: &Schema) -> Vec<SinkColumn> {
    let columns = schema.columns.iter().cloned();
    columns
        .map(|column| SinkColumn {
            name: column.name,
            ty: column.ty,
            nullable: true,
            mask: None,
            category: None,
        })
        .collect()
}

pub(crate) fn contract_of(node: &PipelineNode) -> Option<&Arc<ContractBinding>> {
    if let NodeKind::Source(source) = &node.kind {
        source.contract.as_ref()
    } else {
        node.contract.as_ref()
    }
}

pub(crate) fn contract_of_mut(node: &mut PipelineNode) -> Option<&mut Arc<ContractBinding>> {
    if let NodeKind::Source(source) = &mut node.kind {
        source.contract.as_mut()
    } else {
        node.contract.as_mut()
    }
}

/// The contracts of all sources, steps and sinks. Mutating them does not update their hashes.
pub(crate) fn contracts_mut(pipeline: &mut Pipeline) -> impl Iterator<Item = &mut Contract> {
    let of_sinks = pipeline
        .sinks
        .iter_mut()
        .filter_map(|sink| sink.contract.as_mut());
    pipeline
        .nodes
        .iter_mut()
        .filter_map(contract_of_mut)
        .chain(of_sinks)
        .map(|binding| &mut Arc::make_mut(binding).contract)
}

/// The sources that read what a sink held before the run.
pub(crate) fn readers<'p>(
    pipeline: &'p Pipeline,
    sink: &'p SinkNode,
) -> impl Iterator<Item = &'p PipelineNode> {
    pipeline
        .sources()
        .filter(|(_, source)| source.previous && source.location.path == sink.location.path)
        .map(|(node, _)| node)
}

/// Resolves a reusable step like the compiler: in the named domain, or else in the scenario's file
/// `path`, or else in the scenario's domain. Returns its file and definition.
pub(crate) fn definition(
    lookup: &dyn WorkspaceLookup,
    path: &str,
    scenario: &ScenarioDef,
    step: &StepUse,
) -> Option<(Arc<str>, Arc<StepDef>)> {
    let mut all = lookup.steps(&step.name.value);
    all.retain(|entry| {
        step.version
            .as_ref()
            .is_none_or(|version| entry.key.version == Some(version.value))
    });
    let here = all
        .iter()
        .find(|entry| step.domain.is_none() && *entry.key.path == *path);
    let domain = step
        .domain
        .as_ref()
        .or(scenario.module.domain.as_ref())
        .map(|domain| &domain.value);
    let entry = here.or_else(|| all.iter().find(|entry| entry.key.domain.as_ref() == domain))?;
    Some((Arc::clone(&entry.key.path), lookup.step_body(&entry.key)?))
}
