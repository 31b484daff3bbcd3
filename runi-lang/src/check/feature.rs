//! Checks the scenarios and reusable steps of a feature file, and builds its pipelines.

use super::api::{CheckedFeature, ContractEntry, EndpointFacts, ScenarioFacts, WorkspaceLookup};
use super::ctx::CheckContext;
use super::extras::check_extras;
use super::flow::StepFlows;
use super::interval::any_interval_glob;
use super::labeled::{LabeledColumn, columns_of_raw_records, columns_of_sink, columns_of_source};
use super::location::{ResolvedEndpoint, SinkMode, alternative_path};
use super::materialized::{check_parts, complete_part};
use super::reusable::check_steps;
use super::scenario::ScenarioChecker;
use super::shared_keys::HerdKey;
use super::sinks::{CheckedSink, CheckedSinks, check_sinks};
use crate::ast::{FeatureFile, ScenarioDef, SinkRoute, SinkTag, SourceTag, TagArgs};
use runi_model::document::DocumentVersion;
use runi_model::ir::{CsvDialect, Pipeline};
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};

/// Checks a feature file. From other files, it uses only contracts, signatures and datasets.
#[must_use]
pub fn check_feature(
    path: &str,
    file: &FeatureFile,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> CheckedFeature {
    let ctx = CheckContext::new(path, lookup, engine);
    let mut checked = CheckedFeature::default();
    // The facts are large and stay in memory, so their vectors get no spare capacity.
    checked.scenarios.reserve_exact(file.units().count());
    check_steps(&ctx, file);

    let mut used_steps = BTreeSet::new();
    for scenario in &file.scenarios {
        let errors_before = ctx.error_count();
        let mut whole = CheckedScenario::new(&ctx, file, scenario);
        checked.requirements.append(&mut whole.checker.requirements);
        used_steps.append(&mut whole.checker.used_steps);

        let mut units = check_parts(&whole, errors_before, &mut checked.requirements);
        let facts = whole.into_facts();
        match units.last_mut() {
            Some(rest) => rest.set_uncut(facts),
            None => units.push(facts),
        }

        for mut unit in units {
            unit.is_valid = ctx.error_count() == errors_before;
            checked.scenarios.push(unit);
        }
    }

    let written: BTreeSet<&str> = checked
        .scenarios
        .iter()
        .flat_map(ScenarioFacts::outputs)
        .collect();
    checked
        .requirements
        .retain(|requirement| !written.contains(requirement.value.as_str()));

    checked.used_steps = used_steps.into_iter().collect();
    checked.diagnostics = ctx.finish();
    checked
}

/// A scenario whose problems have been reported.
pub(super) struct CheckedScenario<'w, 'a> {
    pub(super) checker: ScenarioChecker<'w, 'a>,
    pub(super) sinks: CheckedSinks,
}

impl<'w, 'a> CheckedScenario<'w, 'a> {
    pub(super) fn new(
        ctx: &'w CheckContext<'a>,
        file: &'w FeatureFile,
        scenario: &'w ScenarioDef,
    ) -> Self {
        let mut checker = ScenarioChecker::run(ctx, file, scenario, false, &|_| 0);
        let mut sinks = check_sinks(&mut checker);
        let _ = check_extras(&mut checker, &mut sinks);
        Self { checker, sinks }
    }

    pub(super) fn into_facts(self) -> ScenarioFacts {
        let Self { checker, sinks } = self;
        let (ctx, scenario) = (checker.ctx, checker.scenario);

        let raw_columns = raw_columns(&checker);
        let denies_inference = checker.herd().is_some_and(|herd| herd.denies_inference);
        let mask_key = sinks.mask_key.as_deref();
        let herd_key = mask_key.and_then(|reference| HerdKey::of(&checker, reference));
        let is_cdc_stream = super::cdc::is_cdc_stream(&checker);
        let mut sources = Vec::with_capacity(scenario.sources.len());
        for (source, endpoint) in scenario.sources.iter().zip(&checker.endpoints) {
            sources.extend(source_facts(&checker, source, endpoint));
        }
        let mut facts = ScenarioFacts {
            denies_inference,
            herd_key,
            sources,
            sinks: Vec::with_capacity(scenario.sinks.len()),
            ..checker.facts
        };

        for (sink, checked_sink) in scenario.sinks.iter().zip(sinks.sinks) {
            let raw_columns = raw_columns
                .as_ref()
                .filter(|_| sink.route == SinkRoute::Invalid);
            let mut labeled = raw_columns.cloned().unwrap_or_default();
            let (mut columns, mut masked_labels) = (Vec::new(), BTreeMap::new());
            match ctx.contract_of(&sink.args) {
                Some(contract) => {
                    labeled.extend(columns_of_sink(&contract, &checked_sink));
                    masked_labels = contract.binding.contract.masked_labels();
                }
                None => {
                    let written = checked_sink.written_columns().into_iter();
                    columns.extend(written.map(|column| (column.name, column.ty)));
                }
            }

            let facts_of_sink = endpoint_facts(&sink.args, &checked_sink.endpoint, labeled);
            let node = checked_sink.node.as_ref();
            let retracts = node.is_some_and(|node| !node.retractions.is_empty());
            let CheckedSink {
                name,
                presences,
                rows,
                masked,
                endpoint,
                origins,
                ..
            } = checked_sink;
            let alternative_path = endpoint
                .location
                .as_ref()
                .filter(|_| sink.has_default_location())
                .filter(|_| sink.args.named(SinkTag::LOCATION_SUFFIX).is_none())
                .filter(|_| sink.args.named(SinkTag::PER_INTERVAL).is_none())
                .and_then(|location| alternative_path(location, ctx.lookup.environment()));
            let partition_files = endpoint
                .location
                .and_then(|location| location.partition_files(&endpoint.partition));
            let partition_files = partition_files.as_deref().map(any_interval_glob);
            facts.sinks.extend(facts_of_sink.map(|sink| EndpointFacts {
                // The initial snapshot of a CDC stream replaces all rows.
                is_incremental: sink.is_incremental && (rows.is_quarantine || !is_cdc_stream),
                view: name,
                retracts,
                has_raw_records: raw_columns.is_some(),
                origins,
                columns,
                presences,
                rows,
                masked,
                masked_labels,
                partition_files,
                alternative_path,
                ..sink
            }));
        }

        facts.contracts.sort();
        facts.contracts.dedup();
        facts
    }
}

/// How the outputs of the reusable steps in a feature file depend on what they read, in the order
/// of the steps.
#[must_use]
pub fn step_flows(
    path: &str,
    file: &FeatureFile,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Vec<StepFlows> {
    let ctx = CheckContext::new(path, lookup, engine);
    file.steps
        .iter()
        .map(|def| StepFlows::of(&ctx, def))
        .collect()
}

/// The labeled fields of the raw records in the scenario's quarantine. `None` if it contains none.
fn raw_columns(checker: &ScenarioChecker<'_, '_>) -> Option<Vec<LabeledColumn>> {
    if !checker.keeps_raw_records() {
        return None;
    }
    let contracts: BTreeMap<(String, String), ContractEntry> = checker
        .scenario
        .sources
        .iter()
        .filter_map(|source| checker.contract_of_source(source))
        .map(|entry| {
            let binding = &entry.binding;
            let key = (binding.contract.name.clone(), binding.hash.clone());
            (key, entry)
        })
        .collect();
    Some(
        contracts
            .values()
            .flat_map(columns_of_raw_records)
            .collect(),
    )
}

/// The facts of a source. `None` if its location has errors.
fn source_facts(
    checker: &ScenarioChecker<'_, '_>,
    source: &SourceTag,
    endpoint: &ResolvedEndpoint,
) -> Option<EndpointFacts> {
    let labeled = checker
        .contract_of_source(source)
        .map(|contract| columns_of_source(&contract))
        .unwrap_or_default();
    let mut facts = endpoint_facts(&source.args, endpoint, labeled)?;

    facts.view = source.view();
    let file_fields = endpoint.location.as_ref()?.shape.file_fields();
    facts.file_fields = file_fields.cloned().collect();
    for argument in ["filename", "sheetname"] {
        let field = source.args.text(argument);
        facts
            .name_fields
            .extend(field.map(|field| (argument.to_owned(), field.to_owned())));
    }
    if let Some(name) = checker.inferred_contract_name(source) {
        (facts.contract, facts.is_inferred) = (Some(name), true);
    }
    Some(facts)
}

/// The facts that sources and sinks have in common. `None` for an endpoint with errors.
fn endpoint_facts(
    args: &TagArgs,
    endpoint: &ResolvedEndpoint,
    labeled: Vec<LabeledColumn>,
) -> Option<EndpointFacts> {
    let location = endpoint.location.as_ref()?;
    let path = any_interval_glob(&location.path);
    Some(EndpointFacts {
        all_days_glob: endpoint.all_days_glob.clone(),
        unrelated_paths: endpoint.unrelated_paths.clone(),
        template: (path != location.path).then(|| location.path.clone()),
        has_own_nulls: location
            .format
            .nulls()
            .is_some_and(|nulls| nulls != CsvDialect::default().nulls),
        is_incremental: endpoint.mode != SinkMode::Overwrite,
        rejects_metadata: args.text("metadata") == Some("false"),
        contract: args.text("contract").map(str::to_owned),
        labeled,
        table: endpoint.table.clone(),
        previous: endpoint.previous,
        ..EndpointFacts::new(path, location.record_format(), endpoint.span.at.clone())
    })
}

/// Builds a pipeline for each scenario without errors. Reusable steps are inlined.
///
/// `line_of` returns the line (from 1) of an offset in this file.
#[must_use]
pub fn build_pipelines(
    path: &str,
    file: &FeatureFile,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
    line_of: &dyn Fn(u32) -> u32,
) -> Vec<Pipeline> {
    build_checked_pipelines(path, file, &[], ScenarioForm::Cut, lookup, engine, line_of)
}

/// Which pipelines are built for a scenario that `@materialize` cuts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScenarioForm {
    /// One for each part.
    Cut,
    /// One for the scenario as it is written.
    Uncut,
}

/// Like [`build_pipelines`], but does not verify again that the `select`s of valid scenarios can
/// run. `checked` has the facts that [`check_feature`] returned for this file.
pub(crate) fn build_checked_pipelines(
    path: &str,
    file: &FeatureFile,
    checked: &[ScenarioFacts],
    form: ScenarioForm,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
    line_of: &dyn Fn(u32) -> u32,
) -> Vec<Pipeline> {
    let mut pipelines = Vec::new();
    let mut first_unit = 0;
    for scenario in &file.scenarios {
        let is_valid = checked.get(first_unit).is_some_and(|facts| facts.is_valid);
        first_unit += scenario.units().len();

        let build = |scenario: &ScenarioDef| {
            let mut ctx = CheckContext::new(path, lookup, engine);
            ctx.has_verified_queries = is_valid;
            build_pipeline(&ctx, file, scenario, line_of)
        };
        let Some(whole) = build(scenario) else {
            continue;
        };

        if scenario.parts.is_empty() || form == ScenarioForm::Uncut {
            pipelines.push(whole);
            continue;
        }
        for mut part in scenario.parts.iter().filter_map(build) {
            complete_part(&mut part, &whole);
            pipelines.push(part);
        }
    }

    pipelines
}

/// `None` if the scenario has errors, or nothing to run.
fn build_pipeline(
    ctx: &CheckContext<'_>,
    file: &FeatureFile,
    scenario: &ScenarioDef,
    line_of: &dyn Fn(u32) -> u32,
) -> Option<Pipeline> {
    let mut checker = ScenarioChecker::run(ctx, file, scenario, true, line_of);
    let mut sinks = check_sinks(&mut checker);
    let extras = check_extras(&mut checker, &mut sinks);

    if ctx.error_count() > 0
        || checker.nodes.is_empty()
        || checker.views.iter().any(|view| view.is_broken)
    {
        return None;
    }

    Some(Pipeline {
        version: DocumentVersion,
        feature: file
            .name
            .as_ref()
            .map(|name| name.value.clone())
            .unwrap_or_default(),
        scenario: scenario.name.value.clone(),
        origin: checker.origin(scenario.range),
        herd: scenario.herd.as_ref().map(|herd| herd.value.clone()),
        environment: ctx.lookup.environment().name.clone(),
        mask_key: sinks.mask_key,
        encryption_key: sinks.encryption_key,
        raw_quarantine: checker.keeps_raw_records(),
        variables: checker.variables,
        interval: scenario.interval.as_ref().map(|interval| interval.value),
        interval_zone: scenario.zone(),
        lookback: std::num::NonZeroU16::new(scenario.lookback),
        upstream_paths: Vec::new(),
        upstream_sinks: Vec::new(),
        has_incremental_readers: false,
        during: None,
        unbound_locations: Vec::new(),
        stream: checker.streaming.map(|streaming| streaming.stream),
        schedule: scenario
            .schedule
            .as_ref()
            .map(|schedule| schedule.value.clone()),
        retry: scenario.retry.as_ref().map(|retry| retry.value),
        timeout: scenario.timeout.as_ref().map(|timeout| timeout.value),
        resources: scenario.resources.as_ref().map(|resources| resources.value),
        step_resources: scenario
            .steps
            .iter()
            .filter_map(|step| Some((step.view().to_owned(), step.resources.as_ref()?.value)))
            .collect(),
        slug: checker.facts.slug,
        part_of: checker.facts.part_of,
        layer: checker.facts.layer,
        domain: checker.facts.domain,
        labels: checker.facts.labels,
        nodes: checker.nodes,
        sinks: sinks
            .sinks
            .into_iter()
            .filter_map(|sink| sink.node)
            .collect(),
        checks: sinks.checks,
        lineage: sinks.lineage,
        quality: extras.quality,
        asserts: extras.asserts,
        alerts: extras.alerts,
        goldens: extras.goldens,
        synthetic: extras.synthetic,
    })
}
