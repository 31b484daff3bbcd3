//! Finds existing data that a changed contract would reject.
//!
//! A probe reads one source with the *new* contract and counts the rows that violate its rules. It
//! writes nothing and ignores failure policies. Rows that the *old* contract already rejects are
//! counted separately. Queries are answered from Parquet footers where possible
//! ([`ProbeMethod::Statistics`]); the remaining ones share a single scan.

mod scan;
mod statistics;

use crate::error::EngineError;
use crate::labels::sensitive_columns;
use crate::run::RunOptions;
use runi_io::connector::Connectors;
use runi_io::redaction::SourcePrivacy;
use runi_io::source::{OpenSource, ReadOptions, SchemaDrift, SourceSpec, WARN_ABOUT_DRIFT};
use runi_model::contract::Contract;
use runi_model::probe::{
    DataProbe, ProbeError, ProbeQuery, ProbeResult, ProbeTarget, SchemaDifference,
};
use statistics::ParquetFooters;

/// A [`DataProbe`] that reads sources through these connectors.
#[derive(Debug)]
pub struct SourceProbe(pub Connectors);

impl DataProbe for SourceProbe {
    fn run_queries(
        &self,
        probe: &ProbeTarget<'_>,
        queries: &[ProbeQuery],
    ) -> Result<Vec<Option<ProbeResult>>, ProbeError> {
        let sensitive =
            hidden_columns(&self.0, probe).map_err(|error| probe_error(probe, &error))?;
        let probe = &ProbeTarget {
            sensitive: &sensitive,
            ..*probe
        };
        ask(&self.0, probe, queries).map_err(|error| probe_error(probe, &error))
    }

    fn differences(&self, probe: &ProbeTarget<'_>) -> Result<Vec<SchemaDifference>, ProbeError> {
        differences(&self.0, probe).map_err(|error| probe_error(probe, &error))
    }
}

/// The columns that the contracts label, and those whose stored values have labels.
fn hidden_columns(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
) -> Result<Vec<String>, EngineError> {
    // The name of the workspace only matters to a writer.
    let options = RunOptions::new(probe.root, "", connectors.clone());
    let mut columns = sensitive_columns(probe.location, &[], &[], Some(probe.contract), &options)?;

    columns.extend(probe.sensitive.iter().cloned());
    Ok(columns.into_iter().collect())
}

fn probe_error(probe: &ProbeTarget<'_>, error: &EngineError) -> ProbeError {
    ProbeError {
        code: error.code(),
        message: redact_paths(probe, &error.to_string()),
    }
}

/// Redacts sensitive partition values from the paths in `text`.
fn redact_paths(probe: &ProbeTarget<'_>, text: &str) -> String {
    let mut privacy = SourcePrivacy::default();
    let sensitive: Vec<String> = probe
        .contract
        .sensitive_fields()
        .into_iter()
        .chain(probe.sensitive.iter().cloned())
        .collect();
    privacy.add(probe.name, Some(probe.contract), &sensitive);
    privacy.add_location(probe.name, probe.location);
    privacy.shown_message(probe.name, text)
}

/// Opens the source of a probe with a contract, and allows all drift. Reads only the metadata or
/// the first rows.
///
/// # Errors
/// When there is no file, or a file has another format.
fn open(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
    contract: &Contract,
) -> Result<OpenSource, EngineError> {
    let mut contract = contract.clone();
    contract.drift = WARN_ABOUT_DRIFT;
    // A missing required field would still be an error. Without these rules, it is null in every
    // row.
    contract.keys.clear();
    for field in &mut contract.fields {
        field.rules.required = None;
    }
    Ok(connectors.read(
        &SourceSpec::of(probe.name, probe.location, Some(&contract), probe.root),
        &ReadOptions::default(),
    )?)
}

/// Compares the new contract with the actual columns of the source.
fn differences(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
) -> Result<Vec<SchemaDifference>, EngineError> {
    let difference = |drift: SchemaDrift| {
        let drift = drift.for_contract(probe.contract);
        let column = if let SchemaDrift::InFile { drift, .. } = &drift {
            drift
        } else {
            &drift
        };
        let retyped = if let SchemaDrift::Retyped { field, .. } = column {
            Some(field.clone())
        } else {
            None
        };
        SchemaDifference {
            message: redact_paths(probe, &drift.to_string()),
            retyped,
            allowed: drift.is_allowed(probe.contract),
        }
    };

    Ok(open(connectors, probe, probe.contract)?
        .drift
        .into_iter()
        .map(difference)
        .collect())
}

/// Evaluates queries against one source, in order. A result is `None` if the new contract does not
/// have the rule.
///
/// # Errors
///
/// If there is no file, a file cannot be read, or a rule cannot be compiled.
fn ask(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
    queries: &[ProbeQuery],
) -> Result<Vec<Option<ProbeResult>>, EngineError> {
    let footers = ParquetFooters::open(connectors, probe)?;
    let from_footers = |query: &ProbeQuery| {
        let footers = footers.as_ref()?;
        let result = footers.evaluate(probe.contract, query)?;
        // Footers cannot identify the rows that the old contract already rejects, so they suffice
        // only if it rejects none.
        let is_enough = result.violating == 0
            || probe
                .before
                .is_none_or(|before| footers.rejects_nothing(before));
        is_enough.then_some(result)
    };

    let mut results: Vec<Option<ProbeResult>> = queries.iter().map(from_footers).collect();
    let unresolved = queries
        .iter()
        .zip(&results)
        .filter(|(_, result)| result.is_none());
    let rules: Vec<Vec<String>> = unresolved.map(|(query, _)| rule_names(query)).collect();

    if !rules.is_empty() {
        let scanned = scan::scan(connectors, probe, &rules)?;
        for (result, scanned) in results
            .iter_mut()
            .filter(|result| result.is_none())
            .zip(scanned)
        {
            *result = scanned;
        }
    }
    Ok(results)
}

/// The names of a query's rules, as they appear in the quarantine.
fn rule_names(query: &ProbeQuery) -> Vec<String> {
    match query {
        ProbeQuery::Nulls { column } => vec![format!("required:{column}")],
        ProbeQuery::NotConvertible { column, .. } => {
            vec![format!("type:{column}"), format!("enum:{column}")]
        }
        ProbeQuery::Broken { rules } => rules
            .iter()
            .map(|name| {
                if name.field.is_empty() {
                    format!("rule:{}", name.rule)
                } else {
                    format!("{}:{}", name.rule, name.field)
                }
            })
            .collect(),
        // The columns of a key are also required.
        ProbeQuery::Key { columns } => {
            let parts = columns.iter().map(|column| format!("required:{column}"));
            std::iter::once(format!("key:{}", columns.join(",")))
                .chain(parts)
                .collect()
        }
        ProbeQuery::Duplicates { columns } => {
            let columns = columns.join(",");
            vec![format!("key:{columns}"), format!("unique:{columns}")]
        }
    }
}
