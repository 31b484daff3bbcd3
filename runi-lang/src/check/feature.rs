//! Checks the scenarios and reusable steps of a feature file, and builds its pipelines.

use super::api::{CheckedFeature, EndpointFacts, ScenarioFacts, WorkspaceLookup};
use super::ctx::CheckContext;
use super::extras::check_extras;
use super::flow::StepFlows;
use super::interval::any_interval_glob;
use super::labeled::{LabeledColumn, columns_of_raw_records, columns_of_sink, columns_of_source};
use super::location::{ResolvedEndpoint, SinkMode};
use super::reusable::check_steps;
use super::scenario::ScenarioChecker;
use super::sinks::{CheckedSink, check_sinks};
use crate::ast::{FeatureFile, SinkRoute, TagArgs};
use runi_model::document::DocumentVersion;
use runi_model::ir::{CsvDialect, Pipeline};
use runi_model::sql::SqlEngine;
use std::collections::BTreeSet;

/// Checks a feature file. From other files, it uses only contracts and signatures.
#[must_use]
pub fn check_feature(
    path: &str,
    file: &FeatureFile,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> CheckedFeature {
    let ctx = CheckContext::new(path, lookup, engine);
    let mut checked = CheckedFeature::default();
    check_steps(&ctx, file);

    for scenario in &file.scenarios {
        let errors_before = ctx.error_count();
        let mut checker = ScenarioChecker::run(&ctx, file, scenario, false, &|_| 0);
        let mut sinks = check_sinks(&mut checker);
        let _ = check_extras(&mut checker, &mut sinks);

        let raw_columns = raw_columns(&checker);
        let denies_inference = checker.herd().is_some_and(|herd| herd.denies_inference);
        let is_cdc_stream = super::cdc::is_cdc_stream(&checker);
        let mut facts = ScenarioFacts {
            denies_inference,
            ..checker.facts
        };

        for (source, endpoint) in scenario.sources.iter().zip(&checker.endpoints) {
            let labeled = ctx
                .contract_of(&source.args)
                .map(|contract| columns_of_source(&contract))
                .unwrap_or_default();
            let facts_of_source = endpoint_facts(&source.args, endpoint, labeled);
            facts
                .sources
                .extend(facts_of_source.map(|facts| EndpointFacts {
                    view: source.view(),
                    ..facts
                }));
        }

        for (sink, checked_sink) in scenario.sinks.iter().zip(sinks.sinks) {
            let raw_columns = raw_columns
                .as_ref()
                .filter(|_| sink.route == SinkRoute::Invalid);
            let mut labeled = raw_columns.cloned().unwrap_or_default();
            if let Some(contract) = ctx.contract_of(&sink.args) {
                labeled.extend(columns_of_sink(&contract, &checked_sink));
            }

            let facts_of_sink = endpoint_facts(&sink.args, &checked_sink.endpoint, labeled);
            let CheckedSink {
                presences,
                rows,
                masked,
                endpoint,
                ..
            } = checked_sink;
            let partition_files = endpoint
                .location
                .and_then(|location| location.partition_files(&endpoint.partition));
            let partition_files = partition_files.as_deref().map(any_interval_glob);
            let has_raw_records = raw_columns.is_some();
            facts.sinks.extend(facts_of_sink.map(|sink| EndpointFacts {
                // The initial snapshot of a CDC stream replaces all rows.
                is_incremental: sink.is_incremental && (rows.is_quarantine || !is_cdc_stream),
                has_raw_records,
                presences,
                rows,
                masked,
                partition_files,
                ..sink
            }));
        }

        facts.contracts.sort();
        facts.contracts.dedup();
        facts.is_valid = ctx.error_count() == errors_before;
        checked.scenarios.push(facts);
        checked.requirements.extend(checker.requirements);
    }

    let written: BTreeSet<&str> = checked
        .scenarios
        .iter()
        .flat_map(ScenarioFacts::outputs)
        .collect();
    checked
        .requirements
        .retain(|requirement| !written.contains(requirement.value.as_str()));

    checked.diagnostics = ctx.finish();
    checked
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
    let names: BTreeSet<&str> = checker
        .scenario
        .sources
        .iter()
        .filter_map(|source| source.args.text("contract"))
        .collect();
    let contracts = names
        .into_iter()
        .filter_map(|name| checker.ctx.lookup.contract(name));
    Some(
        contracts
            .flat_map(|contract| columns_of_raw_records(&contract))
            .collect(),
    )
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
        has_own_nulls: location
            .format
            .nulls()
            .is_some_and(|nulls| nulls != CsvDialect::default().nulls),
        is_incremental: endpoint.mode != SinkMode::Overwrite,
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
    let mut pipelines = Vec::new();
    for scenario in &file.scenarios {
        let ctx = CheckContext::new(path, lookup, engine);
        let mut checker = ScenarioChecker::run(&ctx, file, scenario, true, line_of);
        let mut sinks = check_sinks(&mut checker);
        let extras = check_extras(&mut checker, &mut sinks);

        if ctx.error_count() > 0
            || checker.nodes.is_empty()
            || checker.views.iter().any(|view| view.is_broken)
        {
            continue;
        }

        pipelines.push(Pipeline {
            version: DocumentVersion,
            feature: file
                .name
                .as_ref()
                .map(|name| name.value.clone())
                .unwrap_or_default(),
            scenario: scenario.name.value.clone(),
            origin: checker.origin(scenario.range),
            herd: scenario.herd.as_ref().map(|herd| herd.value.clone()),
            environment: lookup.environment().name.clone(),
            mask_key: sinks.mask_key,
            encryption_key: sinks.encryption_key,
            raw_quarantine: checker.keeps_raw_records(),
            variables: checker.variables,
            interval: scenario.interval.as_ref().map(|interval| interval.value),
            during: None,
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
        });
    }

    pipelines
}
