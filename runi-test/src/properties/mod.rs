//! Property tests: invariants that every scenario must satisfy on any valid input.
//!
//! | Module | Purpose |
//! |---|---|
//! | `samples`, `sql`, `source` | generate valid inputs that hit the scenario's constants and joins
//! |
//! | `checks`, `intent`, `output` | check the properties |
//! | `shrink`, `example` | minimize a failing input and render it as an `Examples:` block |
//! | `propose` | reuses the inputs to propose examples for uncovered items |
//!
//! See the [QuickCheck paper by Claessen and Hughes](https://doi.org/10.1145/351240.351266).

mod checks;
mod example;
mod intent;
mod output;
mod propose;
mod samples;
mod shrink;
mod source;
mod sql;

pub(crate) use intent::DeclaredIntent;
pub use propose::{ExampleProposal, ExampleProposals, UnreadableFile};

use crate::capture::CaptureError;
use crate::error::TestError;
use crate::report::TestOutcome;
use crate::table::TestTable;
use checks::{PipelineProperty, PropertyChecker, PropertyResult, PropertyViolation};
use example::GeneratedExample;
use runi_model::contract::AcceptedChange;
use runi_model::diagnostics::properties as codes;
use runi_model::ir::{NodeKind, Pipeline};
use runi_model::record::{RunRecord, StageKind};
use samples::{InputSample, samples};
use serde::Serialize;
use source::{SyntheticSource, size};
use std::collections::BTreeSet;

/// How many findings of a scenario are shrunk and shown.
const MAX_FINDINGS: usize = 8;
/// The number of samples used for properties that are expensive or barely depend on the values.
const FIRST_SAMPLES: usize = 2;

/// The sample size and seed of property tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PropertySettings {
    /// The number of rows per source in each sample.
    pub rows: u64,
    pub seed: u64,
}

/// A property that does not hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PropertyFinding {
    pub code: &'static str,
    /// `path:line` of the step, the sink or the assertion.
    pub location: String,
    pub message: String,
    pub help: String,
    /// An `Examples:` block with the rows, indented for its scenario.
    pub example: String,
    /// Whether the example fails. An example cannot evaluate an assertion, or run twice.
    pub example_fails: bool,
}

impl PropertyFinding {
    /// The sentence that introduces the example in a report.
    #[must_use]
    pub fn about_example(&self) -> &'static str {
        match self.code {
            _ if !self.example_fails => {
                "these rows cause it, but an example cannot show the failure:"
            }
            code if code == codes::DEPENDS_ON_ORDER.id => {
                "this example fails; it expects the result of the other order:"
            }
            code if code == codes::DEPENDS_ON_SENSITIVE.id => {
                "this example fails; it expects the result of the other values:"
            }
            _ => "this example fails:",
        }
    }
}

/// Checks all properties of a scenario.
pub(crate) fn check(
    pipeline: &Pipeline,
    intent: &DeclaredIntent,
    settings: PropertySettings,
) -> Result<TestOutcome, TestError> {
    let sources = SyntheticSource::all(pipeline)?;
    let samples = samples(pipeline, &sources, settings)?;
    let others = samples
        .get(1)
        .map(|sample| sample.tables.as_slice())
        .unwrap_or_default();
    let checker = PropertyChecker::new(pipeline, intent, &sources, others);

    let mut found = Vec::new();
    let mut notes = BTreeSet::new();
    let mut reached = BTreeSet::new();
    let has_select = pipeline
        .nodes
        .iter()
        .any(|node| matches!(node.kind, NodeKind::Query(_)));

    for (number, sample) in samples.iter().enumerate() {
        let mut results: Vec<(PipelineProperty, PropertyResult)> = Vec::new();
        match checker.run(&sample.tables) {
            Err(error) => match checker.failure(error) {
                // Do not pass if nothing was checked. After a timeout, further samples would be as
                // slow.
                Err(error) if number == 0 || matches!(error, CaptureError::TooSlow { .. }) => {
                    return Err(error.into());
                }
                result => results.push((PipelineProperty::Rules, result)),
            },
            Ok(first) => {
                let sinks = first.record.stages.iter().filter(|stage| stage.rows_in > 0);
                reached.extend(
                    sinks.filter_map(|stage| stage.name.strip_prefix("sink:").map(str::to_owned)),
                );
                let is_valid = sample.is_valid && is_valid(&first.record);
                let applies = |property: &PipelineProperty| match property {
                    PipelineProperty::Rules => true,
                    PipelineProperty::Asserts => is_valid,
                    PipelineProperty::Repeated | PipelineProperty::Tables => {
                        is_valid && number < FIRST_SAMPLES
                    }
                    PipelineProperty::Reversed | PipelineProperty::SmallBatches => {
                        is_valid
                            && (has_select || number == 0)
                            && sample.tables.iter().any(|table| table.rows.len() > 1)
                    }
                    PipelineProperty::Sensitive(..) => is_valid && size(&sample.tables) > 0,
                };
                for property in checker.properties().into_iter().filter(applies) {
                    results.push((property, checker.check(property, &sample.tables, &first)));
                }
            }
        }

        for (property, result) in results {
            let violations = result.unwrap_or_else(|error| {
                notes.insert(format!("a check was skipped: {error}"));
                Vec::new()
            });
            // An invalid row that only causes a warning may break later rules, but must not make
            // the run fail.
            for violation in violations
                .into_iter()
                .filter(|violation| sample.is_valid || violation.code.id == codes::FAILS.id)
            {
                add_violation(&mut found, violation, property, sample);
            }
        }
    }

    let mut findings = Vec::new();
    for (violation, property, sample) in &found {
        let covers = |accept: &&AcceptedChange| {
            accept.rule == violation.code.id
                && accept.on.as_ref().is_none_or(|on| *on == violation.on)
        };
        if let Some(accept) = intent.accepted.iter().find(covers) {
            notes.insert(format!(
                "{} is accepted until {}: {}",
                violation.code.id, accept.until, violation.message
            ));
        } else if findings.len() < MAX_FINDINGS {
            findings.push(finding(
                pipeline, &checker, &sources, violation, *property, sample,
            ));
        } else {
            notes.insert(format!("also {}: {}", violation.code.id, violation.message));
        }
    }

    let unreached = checker
        .sinks()
        .filter(|sink| findings.is_empty() && !reached.contains(&sink.name));
    notes.extend(unreached.map(|sink| {
        format!(
            "no synthetic row has reached `{}`, so it was not checked",
            sink.name
        )
    }));

    let notes = notes.into_iter().collect();
    Ok(if findings.is_empty() {
        TestOutcome::Held { notes }
    } else {
        TestOutcome::Violated { findings, notes }
    })
}

/// Records a violation unless a known one explains it. Of two alike, the smaller sample is kept.
fn add_violation<'s>(
    found: &mut Vec<(PropertyViolation, PipelineProperty, &'s InputSample)>,
    violation: PropertyViolation,
    property: PipelineProperty,
    sample: &'s InputSample,
) {
    // If no two runs agree, every comparison of this sink fails.
    let is_explained = |(known, cause, _): &(PropertyViolation, PipelineProperty, &InputSample)| {
        known.is_like(&violation)
            || *cause == PipelineProperty::Repeated
                && known.on == violation.on
                && violation.expected.is_some()
    };

    match found.iter_mut().find(|known| is_explained(known)) {
        None => found.push((violation, property, sample)),
        // Smaller samples shrink faster.
        Some(known)
            if known.0.is_like(&violation)
                && sample.is_valid
                && size(&sample.tables) < size(&known.2.tables) =>
        {
            *known = (violation, property, sample);
        }
        Some(_) => {}
    }
}

/// Whether all rows satisfied the rules of their sources.
fn is_valid(record: &RunRecord) -> bool {
    record
        .stages
        .iter()
        .filter(|stage| stage.kind == StageKind::Source)
        .all(|stage| stage.rules.iter().all(|count| count.rows == 0))
}

fn finding(
    pipeline: &Pipeline,
    checker: &PropertyChecker<'_>,
    sources: &[SyntheticSource],
    violation: &PropertyViolation,
    property: PipelineProperty,
    sample: &InputSample,
) -> PropertyFinding {
    let mut last = violation.clone();
    let tables = shrink::shrink(
        sources,
        &sample.tables,
        sample.is_valid,
        &sql::names(pipeline, &violation.on),
        |tables: &[TestTable]| {
            let Some(tables) = shrink::filled(sources, tables) else {
                return false;
            };
            let violations = match checker.run(&tables) {
                Ok(first) if sample.is_valid && !is_valid(&first.record) => return false,
                Ok(first) => checker.check(property, &tables, &first),
                Err(error) => checker.failure(error).map(|found| {
                    let is_valid = !sample.is_valid
                        || checker.read(&tables).is_ok_and(|record| is_valid(&record));
                    if is_valid { found } else { Vec::new() }
                }),
            };
            violations
                .unwrap_or_default()
                .into_iter()
                .find(|other| other.is_like(violation))
                .map(|other| last = other)
                .is_some()
        },
    );

    let mut example = GeneratedExample::new(sources, &tables);
    let expected = last.expected.as_ref().map(output::printable);
    if let Some(expected) = expected.filter(|table| !table.columns.is_empty()) {
        example.then = vec![(last.on.clone(), expected)];
    }
    let on = if last.on.is_empty() {
        String::new()
    } else {
        format!(" on={},", runi_lang::syntax::text::quote(&last.on))
    };
    let until = (chrono::Utc::now() + chrono::Months::new(12)).format("%Y-12-31");
    let code = last.code.id;

    PropertyFinding {
        code,
        location: format!("{}:{}", last.origin.path, last.origin.line),
        help: format!(
            "{}; or write `@accept({code},{on} until={until}, because=\"…\", by=\"@who\")` above \
             the scenario",
            advice(code)
        ),
        example: example.to_text(&format!("{code} {} {}", last.on, last.rule)),
        example_fails: last.code.id != codes::UNACCOUNTED.id && !example.passes(pipeline),
        message: last.message,
    }
}

fn advice(code: &str) -> &'static str {
    let advice = [
        (
            codes::FAILS.id,
            "handle these values, or exclude them in the contract of the source",
        ),
        (
            codes::UNACCOUNTED.id,
            "look for a join or a filter that repeats or loses rows",
        ),
        (
            codes::BROKEN_PROMISE.id,
            "correct the step, or exclude these values in the contract of the source",
        ),
        (
            codes::BROKEN_CONTRACT.id,
            "correct the steps, or make the contracts agree",
        ),
        (
            codes::DEPENDS_ON_ORDER.id,
            "add columns to `order by` until there are no ties",
        ),
        (
            codes::SECOND_RUN_DIFFERS.id,
            "compute values only from the input, and do not add what the table has already",
        ),
    ];

    advice.into_iter().find(|(known, _)| *known == code).map_or(
        "do not choose or count rows by this field",
        |(_, advice)| advice,
    )
}
