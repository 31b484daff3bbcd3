//! Checks the findings of a comparison against current data.

use super::finding::{DataEvidence, DiffFinding};
use super::judge::remove_data_advice;
use super::report::{LiveDrift, WorkspaceDiff};
use runi_model::compatibility::RuleLevel;
use runi_model::contract::Contract;
use runi_model::ir::{DataLocation, Pipeline, RowRoute};
use runi_model::probe::{DataProbe, ProbeQuery, ProbeResult, ProbeTarget};
use std::collections::BTreeSet;
use std::path::Path;

/// A dataset that is read or written under a contract.
struct ContractData<'p> {
    /// The name of the source or sink.
    name: &'p str,
    location: &'p DataLocation,
    /// Whether the data comes from outside the workspace: a scenario reads it, but none writes it.
    is_external: bool,
}

/// Where [`add_evidence`] looks, and what it may show.
#[derive(Debug, Clone, Copy)]
pub struct EvidenceOptions<'a> {
    /// The pipelines of the old version. Only their data is read, because the author of a change can
    /// point a source at any file.
    pub base: &'a [Pipeline],
    /// The pipelines of the new version, whose masks also hide values.
    pub head: &'a [Pipeline],
    pub environment: &'a str,
    pub root: &'a Path,
    /// Skips the queries on sensitive columns, because the counts would leak their values.
    pub denies_inference: bool,
    /// The maximum number of samples for each finding.
    pub samples: usize,
}

/// Runs the probe queries of all findings against the current data. Unreadable data is listed in
/// [`WorkspaceDiff::unchecked`] and is not an error.
pub fn add_evidence(diff: &mut WorkspaceDiff, data: &dyn DataProbe, options: EvidenceOptions<'_>) {
    let EvidenceOptions {
        base,
        head,
        environment,
        root,
        denies_inference,
        samples,
    } = options;
    let mut unchecked = BTreeSet::new();
    for item in &mut diff.items {
        for finding in &mut item.findings {
            remove_data_advice(&mut finding.help);
        }

        let Some(after) = &item.contract_after else {
            continue;
        };
        let before = item.contract_before.as_deref();
        let sensitive = sensitive_columns(before, after);
        for finding in item
            .findings
            .iter_mut()
            .filter(|finding| denies_inference && sensitive.contains(&finding.change.part))
        {
            if finding.change.probe_query.take().is_some() {
                unchecked.insert(format!(
                    "`{}.{}`: it is sensitive, and the workspace denies inference",
                    after.name, finding.change.part
                ));
            }
        }

        let queries: Vec<ProbeQuery> = item
            .findings
            .iter()
            .filter_map(|finding| finding.change.probe_query.clone())
            .collect();
        if queries.is_empty() {
            continue;
        }

        let locations = contract_data(base, &before.unwrap_or(after).name);
        if locations.is_empty() {
            unchecked.insert(format!(
                "no source or sink of the old version uses `{}`",
                after.name
            ));
        }

        let is_revealing = before.is_none_or(|before| after.reveals_more_than(before));
        let samples = if is_revealing { 0 } else { samples };

        for ContractData {
            name,
            location,
            is_external,
        } in locations
        {
            let probe = ProbeTarget {
                name,
                location,
                contract: after,
                before,
                sensitive: &with_masked_columns(&sensitive, base.iter().chain(head), location),
                root,
            };
            let results = match data.run_queries(&probe, &queries) {
                Ok(results) => results,
                Err(error) => {
                    unchecked.insert(format!("`{}`: {error}", after.name));
                    continue;
                }
            };

            let uncastable = if is_external {
                uncastable_fields(data, &probe, &queries)
            } else {
                Vec::new()
            };
            let findings = item
                .findings
                .iter_mut()
                .filter(|finding| finding.change.probe_query.is_some());
            for (finding, result) in findings.zip(results) {
                let Some(result) = result else { continue };
                let stops = stop_reason(finding, &result, &uncastable);
                finding.evidence.push(DataEvidence {
                    environment: environment.to_owned(),
                    location: location.path.clone(),
                    rows: result.rows,
                    violating: result.violating,
                    already_invalid: result.already_invalid,
                    stops,
                    method: result.method,
                    samples: result.samples.into_iter().take(samples).collect(),
                });
            }
        }
    }

    diff.unchecked.extend(unchecked);
}

/// Why a run on this data would fail. `None` if it would succeed.
fn stop_reason(
    finding: &DiffFinding,
    result: &ProbeResult,
    uncastable: &[(String, String)],
) -> Option<String> {
    let is_about_type = matches!(
        finding.change.probe_query,
        Some(ProbeQuery::NotConvertible { .. })
    );
    let uncastable = uncastable
        .iter()
        .find(|(field, _)| is_about_type && *field == finding.change.part);
    match (result.failing, uncastable) {
        (0, None) => None,
        (0, Some((_, difference))) => Some(format!(
            "the run stops regardless of the values (E0804): {difference}"
        )),
        (1, _) => Some("1 row fails the run".to_owned()),
        (rows, _) => Some(format!("{rows} rows fail the run")),
    }
}

/// Fields whose actual type differs and that the new contract does not allow to be cast, with a
/// description of the difference. For these, the run stops even if all values would fit.
fn uncastable_fields(
    data: &dyn DataProbe,
    probe: &ProbeTarget<'_>,
    queries: &[ProbeQuery],
) -> Vec<(String, String)> {
    if !queries
        .iter()
        .any(|probe_query| matches!(probe_query, ProbeQuery::NotConvertible { .. }))
    {
        return Vec::new();
    }
    // An unreadable source was already reported when its rows were checked.
    let differences = data
        .differences(probe)
        .unwrap_or_default()
        .into_iter()
        .filter(|difference| !difference.allowed);
    differences
        .filter_map(|difference| Some((difference.retyped?, difference.message)))
        .collect()
}

/// Compares the declared columns of every source with the actual ones. `level` is the workspace's
/// level for drift.
pub fn add_live_drift(
    diff: &mut WorkspaceDiff,
    data: &dyn DataProbe,
    pipelines: &[Pipeline],
    root: &Path,
    level: RuleLevel,
) {
    let mut unchecked = BTreeSet::new();
    for pipeline in pipelines {
        for (node, source) in pipeline.sources() {
            let Some(binding) = &source.contract else {
                continue;
            };
            let (location, contract) = (&source.location, &binding.contract);
            let probe = ProbeTarget {
                name: &node.name,
                location,
                contract,
                before: None,
                sensitive: &[],
                root,
            };
            match data.differences(&probe) {
                Ok(differences) if differences.is_empty() => {}
                Ok(differences) => diff.drift.push(LiveDrift {
                    contract: contract.name.clone(),
                    scenario: pipeline.scenario.clone(),
                    source: node.name.clone(),
                    location: location.path.clone(),
                    path: node.origin.path.clone(),
                    line: node.origin.line,
                    is_allowed: differences.iter().all(|difference| difference.allowed),
                    level,
                    differences: differences
                        .into_iter()
                        .map(|difference| difference.message)
                        .collect(),
                }),
                Err(error) => {
                    unchecked.insert(error.to_string());
                }
            }
        }
    }

    diff.unchecked.extend(unchecked);
}

/// Adds the columns that the writers of a source's location mask. Stored rows may predate a mask.
fn with_masked_columns<'p>(
    sensitive: &[String],
    pipelines: impl Iterator<Item = &'p Pipeline>,
    location: &DataLocation,
) -> Vec<String> {
    let mut columns = sensitive.to_vec();
    for pipeline in pipelines {
        let sources = pipeline.sources();
        for (node, _) in sources.filter(|(_, source)| source.location == *location) {
            let sinks = pipeline.sinks_read_by(node.id);
            columns.extend(sinks.flat_map(|sink| sink.masked_labels.keys().cloned()));
        }
    }
    columns
}

/// The data of all sources and sinks with this contract, without duplicates.
fn contract_data<'p>(pipelines: &'p [Pipeline], contract: &str) -> Vec<ContractData<'p>> {
    let mut found: Vec<ContractData<'p>> = Vec::new();
    let mut add = |name: &'p str, location: &'p DataLocation, is_source: bool| {
        if !found.iter().any(|data| data.location == location) {
            let is_written = |pipeline: &Pipeline| {
                pipeline
                    .sinks
                    .iter()
                    .any(|sink| sink.location.path == location.path)
            };
            found.push(ContractData {
                name,
                location,
                is_external: is_source && !pipelines.iter().any(is_written),
            });
        }
    };

    for pipeline in pipelines {
        for (node, source) in pipeline.sources() {
            if source
                .contract
                .as_ref()
                .is_some_and(|binding| binding.contract.name == contract)
            {
                add(&node.name, &source.location, true);
            }
        }

        for sink in pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid)
        {
            if sink
                .contract
                .as_ref()
                .is_some_and(|binding| binding.contract.name == contract)
            {
                add(&sink.name, &sink.location, false);
            }
        }
    }

    found
}

/// Columns whose values must not be shown: those that are sensitive in either version, under all
/// their old and new names.
fn sensitive_columns(before: Option<&Contract>, after: &Contract) -> Vec<String> {
    let mut columns: BTreeSet<String> = before
        .into_iter()
        .chain([after])
        .flat_map(Contract::sensitive_fields)
        .collect();
    let aliases: Vec<_> = before
        .into_iter()
        .chain([after])
        .flat_map(|contract| &contract.renamed)
        .collect();
    // Repeat, because a field may have been renamed more than once.
    loop {
        let count = columns.len();
        for alias in &aliases {
            if columns.contains(&alias.from) {
                columns.insert(alias.to.clone());
            }
        }
        if columns.len() == count {
            return columns.into_iter().collect();
        }
    }
}
