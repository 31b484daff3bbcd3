//! What a scenario's sinks look like to their readers: location and contract.

use super::api::{ContractEntry, WorkspaceLookup};
use super::ctx::CheckContext;
use super::inferred::{contract_entry, contract_key, contract_of_columns, stored_contract};
use super::interval::any_interval_glob;
use super::location::{EndpointKind, effective_arguments, effective_path, is_storage_argument};
use super::scenario::ScenarioChecker;
use super::sinks::{CheckedSink, check_sinks};
use crate::ast::{FeatureFile, ScenarioDef, SinkRoute, SinkTag};
use crate::workspace::Environment;
use runi_model::interval::IntervalUnit;
use runi_model::location_pattern::LocationPattern;
use runi_model::name::slug;
use runi_model::sql::SqlEngine;
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How a source refers to a sink.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DatasetKey {
    /// `sink`, or `scenario-slug.sink`.
    Name(String),
    /// The [`LocationPattern::key`] of a path or address, with `*` in place of the bounds of an interval.
    Path(String),
}

impl DatasetKey {
    pub(super) fn of_path(path: &str) -> Self {
        Self::Path(LocationPattern::new(&any_interval_glob(path)).key())
    }
}

/// The keys that connect a scenario with others. They follow from its tags, without a check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DatasetLinks {
    /// The keys of the sources that depend on a writer.
    pub reads: Vec<DatasetKey>,
    /// One per sink.
    pub writes: Vec<SinkKeys>,
}

/// The keys by which sources can refer to a sink.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SinkKeys {
    /// Empty for a quarantine.
    pub keys: Vec<DatasetKey>,
    /// Whether it has its own name, rather than that of its contract or its file.
    pub is_named: bool,
}

impl DatasetLinks {
    #[must_use]
    pub fn of(scenario: &ScenarioDef, environment: &Environment) -> Self {
        let (slug, written_slug) = (slug(&scenario.name.value), scenario.written_slug());
        let keys = |(sink, name): (&SinkTag, String)| {
            if sink.route == SinkRoute::Invalid {
                return SinkKeys::default();
            }
            let arguments = effective_arguments(
                environment,
                EndpointKind::Sink,
                &written_slug,
                &name,
                &sink.args,
            );
            let has_interval = scenario.interval.is_some();
            let path = effective_path(&arguments, environment, &environment.vars, has_interval);

            let mut keys = vec![
                DatasetKey::Name(sink.base_name()),
                DatasetKey::Name(format!("{slug}.{name}")),
            ];
            keys.extend(path.as_deref().map(DatasetKey::of_path));
            let is_named = sink.args.named("name").is_some();
            SinkKeys { keys, is_named }
        };

        Self {
            reads: scenario
                .sources
                .iter()
                .filter_map(|source| super::references::key_of(scenario, source, environment))
                .collect(),
            writes: scenario
                .sinks
                .iter()
                .zip(scenario.sink_names())
                .map(keys)
                .collect(),
        }
    }
}

/// A sink: all that the check of a reader may depend on. It has no offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetEntry {
    /// The feature file.
    pub file: Arc<str>,
    /// The slug of the scenario.
    pub scenario: String,
    pub sink: String,
    /// `None` if the arguments of the sink have errors.
    pub(crate) location: Option<DatasetLocation>,
    /// What the stored rows satisfy. `None` if errors leave the columns or their labels unknown.
    pub contract: Option<ContractEntry>,
    /// Whether the sink has a `contract=`.
    pub is_declared: bool,
}

/// Where and how a sink stores its rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatasetLocation {
    /// The arguments of a source that reads it, before variables are replaced.
    pub(super) arguments: BTreeMap<String, String>,
    /// The writer's interval, which `${start}` and `${end}` in the arguments refer to.
    pub(super) interval: Option<IntervalUnit>,
    /// The time zone of that interval.
    pub(super) zone: Zone,
}

impl DatasetEntry {
    /// `scenario-slug.sink`, which is unique in a workspace.
    #[must_use]
    pub fn qualified_name(&self) -> String {
        format!("{}.{}", self.scenario, self.sink)
    }

    /// Whether both sinks add rows of the same kind to one table.
    pub(super) fn is_same_dataset(&self, other: &Self) -> bool {
        let arguments = self.location.as_ref().map(|own| &own.arguments);
        let hash = self.contract.as_ref().map(|own| &own.binding.hash);
        arguments == other.location.as_ref().map(|other| &other.arguments)
            && hash == other.contract.as_ref().map(|other| &other.binding.hash)
    }
}

/// Checks a scenario of the feature file at `path`, and describes each of its sinks. Problems are
/// left to [`super::check_feature`].
pub(crate) fn infer_datasets(
    path: &str,
    file: &FeatureFile,
    scenario: &ScenarioDef,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Vec<DatasetEntry> {
    let ctx = CheckContext::new(path, lookup, engine);
    let mut checker = ScenarioChecker::run(&ctx, file, scenario, false, &|_| 0);
    let checked = check_sinks(&mut checker);

    let entry = |(sink, checked): (&SinkTag, &CheckedSink)| DatasetEntry {
        file: path.into(),
        scenario: checker.facts.slug.clone(),
        sink: checked.name.clone(),
        location: location(&checker, sink, checked),
        contract: written_contract(&ctx, sink, checked)
            .map(|written| stored_contract(written, &checked.endpoint)),
        is_declared: sink.args.named("contract").is_some(),
    };
    scenario
        .sinks
        .iter()
        .zip(&checked.sinks)
        .map(entry)
        .collect()
}

fn location(
    checker: &ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    checked: &CheckedSink,
) -> Option<DatasetLocation> {
    if sink.damaged || checked.endpoint.location.is_none() {
        return None;
    }

    let environment = checker.ctx.lookup.environment();
    let all = effective_arguments(
        environment,
        EndpointKind::Sink,
        &checker.scenario.written_slug(),
        &checked.name,
        &sink.args,
    );
    let ty = checker
        .ctx
        .interpolate(&all.get("type")?.0, &checked.endpoint.span)?;
    let arguments = all
        .iter()
        .filter(|(name, _)| is_storage_argument(environment, &ty, name))
        .map(|(name, (value, _))| ((*name).to_owned(), value.to_string()))
        .collect();

    Some(DatasetLocation {
        arguments,
        interval: checker.scenario.interval.as_ref().map(|unit| unit.value),
        zone: checker.scenario.zone().unwrap_or_default(),
    })
}

/// The contract of the rows that reach a sink: its own, or else one with their columns.
fn written_contract(
    ctx: &CheckContext<'_>,
    sink: &SinkTag,
    checked: &CheckedSink,
) -> Option<ContractEntry> {
    if sink.args.named("contract").is_some() {
        return ctx.contract_of(&sink.args);
    }

    // Sensitive columns need a contract. Without one, a reader would get them without labels.
    let columns = checked.written_columns();
    (!columns.is_empty() && checked.shown.is_empty()).then(|| {
        let key = contract_key(&checked.endpoint);
        let contract = contract_of_columns(sink.base_name(), &columns, &key);
        contract_entry(ctx.path, contract)
    })
}
