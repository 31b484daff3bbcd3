//! Measures which parts of scenarios, steps and contracts the test rows reach.
//!
//! Each test is rerun on an instrumented copy of its pipeline, with extra nodes that count rows.
//! The counts are read from the run record. The engine is therefore unaware of coverage, and
//! instrumentation cannot affect a test's outcome.

mod branches;
mod contracts;
mod html;
mod plan;
mod real_rows;
mod render;
mod visibility;

use crate::capture::capture;
use crate::case::TestCase;
use crate::error::TestError;
use crate::parallel;
use crate::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};
use plan::{CoveragePlan, ProbeScope};
use runi_lang::workspace::manifest::PACKAGES;
use runi_model::diagnostic::render::LineIndex;
use serde::Serialize;
use std::collections::BTreeMap;
use visibility::TestVisibility;

/// The event that covers an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CoverageKind {
    /// A row reaches a step.
    Step,
    /// A `@when` matches a row, or does not match one.
    Guard,
    /// A `keep where` or a `drop where` keeps a row, or drops one.
    Filter,
    /// A row takes a branch of a `case`.
    Case,
    /// A sink with `when` or `otherwise` receives a row.
    Route,
    /// A row violates a contract rule.
    Rule,
    /// A valid row has a value of an `enum`.
    Enum,
    /// A row violates a `@then`, or the check of a `Then` line.
    Quarantine,
}

impl CoverageKind {
    pub const ALL: [Self; 8] = [
        Self::Step,
        Self::Guard,
        Self::Filter,
        Self::Case,
        Self::Route,
        Self::Rule,
        Self::Enum,
        Self::Quarantine,
    ];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Step => "step",
            Self::Guard => "guard",
            Self::Filter => "filter",
            Self::Case => "case",
            Self::Route => "route",
            Self::Rule => "rule",
            Self::Enum => "enum",
            Self::Quarantine => "quarantine",
        }
    }
}

/// A single coverable item. Items sort by location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct CoverageItem {
    /// The file, relative to the workspace.
    pub path: String,
    pub line: usize,
    /// The byte offset in the file.
    pub offset: u32,
    pub kind: CoverageKind,
    /// The scenario's slug, or the name of the reusable step or the contract.
    pub owner: String,
    /// The name of a step, a sink, a field or a rule, or the SQL of a condition.
    pub subject: String,
    /// `true` or `false` for a guard, `kept` or `dropped` for a filter, the value of an `enum`, or
    /// the title of a rule.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub outcome: String,
    /// The number of rows that cover the item, summed over all tests.
    pub rows: u64,
}

impl CoverageItem {
    fn new(
        path: &str,
        offset: impl Into<u32>,
        kind: CoverageKind,
        owner: &str,
        subject: &str,
        outcome: &str,
    ) -> Self {
        let path = path.to_owned();
        let owner = owner.to_owned();
        let subject = subject.trim().to_owned();
        let outcome = outcome.to_owned();

        Self {
            path,
            line: 0,
            offset: offset.into(),
            kind,
            owner,
            subject,
            outcome,
            rows: 0,
        }
    }
}

/// The number of covered items out of a total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct CoverageRatio {
    pub covered: usize,
    pub total: usize,
}

impl CoverageRatio {
    fn of<'i>(items: impl IntoIterator<Item = &'i CoverageItem>) -> Self {
        let add = |share: Self, item: &CoverageItem| Self {
            covered: share.covered + usize::from(item.rows > 0),
            total: share.total + 1,
        };
        items.into_iter().fold(
            Self {
                covered: 0,
                total: 0,
            },
            add,
        )
    }

    /// The percentage covered, rounded down to one decimal place so that 100 means complete
    /// coverage. Returns 100 if there is nothing to cover.
    #[must_use]
    pub fn percent(self) -> f64 {
        (self.covered * 1000)
            .checked_div(self.total)
            .unwrap_or(1000) as f64
            / 10.0
    }
}

/// A passing test that is fully or partly excluded from coverage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UncountedTest {
    pub test: String,
    pub reason: String,
}

/// The row coverage of a set of tests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct CoverageReport {
    /// All measured items, sorted by location.
    pub items: Vec<CoverageItem>,
    /// Branches whose rows cannot be counted. They are excluded from all ratios.
    pub unmeasured: Vec<CoverageItem>,
    pub uncounted: Vec<UncountedTest>,
    /// Set if some selected tests did not run.
    pub partial: Option<PartialRun>,
}

/// How many of the selected tests ran. The remaining tests may cover more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PartialRun {
    pub ran: usize,
    pub tests: usize,
}

impl CoverageReport {
    /// Measures the coverage of the selected scenarios and steps, including the steps and contracts
    /// that they use.
    #[must_use]
    pub fn measure(
        suite: &TestSuite<'_>,
        selection: &TestSelection,
        tests: &[&SuiteTest<'_>],
    ) -> Self {
        let lookup = suite.workspace.lookup();
        let mut plans = Vec::new();
        for path in suite
            .workspace
            .paths()
            .filter(|path| path.ends_with(".dsl"))
        {
            let Some(feature) = lookup.feature(path) else {
                continue;
            };
            let steps = feature
                .steps
                .iter()
                .filter(|step| selection.has_step(&step.name.value));
            plans.extend(steps.map(|step| CoveragePlan::of_step(suite, path, step, None)));
        }
        let pipelines = suite
            .pipelines
            .iter()
            .filter(|pipeline| selection.has_scenario(&pipeline.slug));
        plans.extend(pipelines.map(|pipeline| CoveragePlan::of_scenario(suite, &lookup, pipeline)));

        let jobs = tests.iter().map(|test| {
            let case = suite.case(test)?;
            if matches!(test.definition, TestDefinition::Golden(..))
                && let Some(source) = real_rows::source(&case, suite.pipelines)
            {
                return Err(TestError::SensitiveInput {
                    name: source.to_string(),
                });
            }
            let mut plan = match &test.definition {
                TestDefinition::StepExample(step, _) => {
                    CoveragePlan::of_step(suite, &test.path, step, Some(&case.pipeline))
                }
                _ => CoveragePlan::of_scenario(suite, &lookup, &case.pipeline),
            };
            plan.counters.retain(|(item, counter)| {
                TestVisibility::of(&test.definition).covers(&case.pipeline, item, counter)
            });
            Ok((case, plan))
        });
        let counted = parallel::map(jobs, |job: Result<(TestCase, CoveragePlan), TestError>| {
            job.and_then(|(case, plan)| count(&case, plan))
        });

        let mut found: BTreeMap<CoverageItem, ItemTally> = plans
            .into_iter()
            .flat_map(|plan| plan.counters)
            .map(|(item, _)| (item, ItemTally::default()))
            .collect();
        let mut coverage = Self::default();
        for (test, counted) in tests.iter().zip(counted) {
            match counted {
                Err(error) => coverage.uncounted.push(UncountedTest {
                    test: test.name.clone(),
                    reason: error.to_string(),
                }),
                Ok(counts) => {
                    for (item, rows) in counts {
                        found.entry(item).or_default().add(rows);
                    }
                    coverage
                        .uncounted
                        .extend(TestVisibility::of(&test.definition).limit().map(|reason| {
                            UncountedTest {
                                test: test.name.clone(),
                                reason,
                            }
                        }));
                }
            }
        }
        // Packages are tested by their authors.
        found.retain(|item, _| !item.path.starts_with(&format!("{PACKAGES}/")));

        let found: Vec<(CoverageItem, ItemTally)> = found.into_iter().collect();
        for file in found.chunk_by(|a, b| a.0.path == b.0.path) {
            let text = file
                .first()
                .and_then(|(item, _)| suite.workspace.text(&item.path))
                .unwrap_or_default();
            let lines = LineIndex::new(&text);
            for (item, tally) in file {
                let item = CoverageItem {
                    line: lines.position(item.offset.into()).line,
                    rows: tally.rows.unwrap_or(0),
                    ..item.clone()
                };
                if tally.has_failed && tally.rows.is_none() {
                    coverage.unmeasured.push(item)
                } else {
                    coverage.items.push(item)
                }
            }
        }
        coverage
    }

    /// The items that no row reached.
    pub fn uncovered(&self) -> impl Iterator<Item = &CoverageItem> {
        self.items.iter().filter(|item| item.rows == 0)
    }

    /// The coverage ratio of one kind, or of all items if `kind` is `None`.
    #[must_use]
    pub fn share(&self, kind: Option<CoverageKind>) -> CoverageRatio {
        CoverageRatio::of(
            self.items
                .iter()
                .filter(|item| kind.is_none_or(|kind| item.kind == kind)),
        )
    }

    /// The kinds that have items.
    fn kinds(&self) -> impl Iterator<Item = (CoverageKind, CoverageRatio)> {
        CoverageKind::ALL
            .into_iter()
            .map(|kind| (kind, self.share(Some(kind))))
            .filter(|(_, share)| share.total > 0)
    }

    /// The items of each file.
    fn files(&self) -> impl Iterator<Item = (&str, &[CoverageItem])> {
        self.items
            .chunk_by(|a, b| a.path == b.path)
            .filter_map(|items| Some((items.first()?.path.as_str(), items)))
    }
}

/// The row count of one item, accumulated over all tests and all uses of its step.
#[derive(Default)]
struct ItemTally {
    /// `None` if no test counted the item.
    rows: Option<u64>,
    /// Whether counting failed in any test.
    has_failed: bool,
}

impl ItemTally {
    fn add(&mut self, rows: Option<u64>) {
        match rows {
            Some(rows) => *self.rows.get_or_insert(0) += rows,
            None => self.has_failed = true,
        }
    }
}

/// Counts the rows of one test for each item.
fn count(
    case: &TestCase,
    plan: CoveragePlan,
) -> Result<Vec<(CoverageItem, Option<u64>)>, TestError> {
    // A probe of a `select` may fail by evaluating a condition on rows that the original skips.
    let captured = capture(
        &plan.instrumented(&case.pipeline, ProbeScope::All),
        &case.inputs,
    )
    .or_else(|_| {
        capture(
            &plan.instrumented(&case.pipeline, ProbeScope::RowLevel),
            &case.inputs,
        )
    });
    let captured = captured?;
    let counters = plan
        .counters
        .into_iter()
        .filter(|(_, counter)| !counter.is_unreached(&captured));
    Ok(counters
        .map(|(item, counter)| (item, counter.read(&captured)))
        .collect())
}
