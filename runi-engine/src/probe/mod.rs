//! Finds existing data that a changed contract would reject.
//!
//! A probe reads one source with the *new* contract and counts the rows that violate its rules. It
//! writes nothing and ignores the policies. If there is an *old* contract, rows that it already
//! rejects, by any of its rules, are counted separately. If the footers of Parquet and Delta files
//! can answer a question, no rows are read ([`ProbeMethod::Statistics`]). Otherwise, all remaining
//! questions share one scan.

mod scan;
mod statistics;

use crate::error::EngineError;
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
    fn ask(
        &self,
        probe: &ProbeTarget<'_>,
        questions: &[ProbeQuery],
    ) -> Result<Vec<Option<ProbeResult>>, ProbeError> {
        ask(&self.0, probe, questions).map_err(|error| reason(probe, &error))
    }

    fn differences(&self, probe: &ProbeTarget<'_>) -> Result<Vec<SchemaDifference>, ProbeError> {
        differences(&self.0, probe).map_err(|error| reason(probe, &error))
    }
}

fn reason(probe: &ProbeTarget<'_>, error: &EngineError) -> ProbeError {
    ProbeError {
        code: error.code(),
        message: shown(probe, &error.to_string()),
    }
}

/// A text without the sensitive values in paths.
fn shown(probe: &ProbeTarget<'_>, text: &str) -> String {
    let mut privacy = SourcePrivacy::default();
    let sensitive: Vec<String> = probe
        .contract
        .sensitive_fields()
        .into_iter()
        .chain(probe.sensitive.iter().cloned())
        .collect();
    privacy.add(probe.name, Some(probe.contract), &sensitive);
    privacy.shown_path(probe.name, text).into_owned()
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
            message: shown(probe, &drift.to_string()),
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

/// Answers questions about one source, in their order. An answer is `None` if the new contract does
/// not have the rule.
///
/// # Errors
/// When there is no file, a file cannot be read, or a rule cannot be compiled.
fn ask(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
    questions: &[ProbeQuery],
) -> Result<Vec<Option<ProbeResult>>, EngineError> {
    let footers = ParquetFooters::open(connectors, probe)?;
    let from_footers = |question: &ProbeQuery| {
        let footers = footers.as_ref()?;
        let answer = footers.answer(probe.contract, question)?;
        // Footers cannot tell which rows the old contract already rejects. So they are only enough
        // if it rejects no rows at all.
        let is_enough = answer.violating == 0
            || probe
                .before
                .is_none_or(|before| footers.rejects_nothing(before));
        is_enough.then_some(answer)
    };

    let mut answers: Vec<Option<ProbeResult>> = questions.iter().map(from_footers).collect();
    let unanswered = questions
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| answer.is_none());
    let rules: Vec<Vec<String>> = unanswered
        .map(|(question, _)| rule_names(question))
        .collect();

    if !rules.is_empty() {
        let scanned = scan::scan(connectors, probe, &rules)?;
        for (answer, scanned) in answers
            .iter_mut()
            .filter(|answer| answer.is_none())
            .zip(scanned)
        {
            *answer = scanned;
        }
    }
    Ok(answers)
}

/// The names of the rules of a question, as in the quarantine.
fn rule_names(question: &ProbeQuery) -> Vec<String> {
    match question {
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
