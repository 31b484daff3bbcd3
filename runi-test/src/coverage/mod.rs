//! Finds out which parts of scenarios, steps and contracts the rows of the tests reach.
//!
//! Each test runs once more, as a variant of its pipeline with additional nodes that count rows.
//! The record of this run has all numbers. So the engine knows nothing about coverage, and the
//! outcome of a test cannot depend on it.

mod branches;
mod contracts;
mod html;
mod plan;
mod real_rows;
mod render;
mod sight;

use crate::capture::capture;
use crate::case::TestCase;
use crate::error::TestError;
use crate::parallel;
use crate::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};
use plan::CoveragePlan;
use runi_lang::workspace::manifest::PACKAGES;
use runi_model::diagnostic::render::LineIndex;
use serde::Serialize;
use sight::TestVisibility;
use std::collections::BTreeMap;

/// What has to happen so that an item is covered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CoverageKind {
    /// A row reaches a step.
    Step,
    /// A `@when` is true, or it is not.
    Guard,
    /// A `keep where` or a `drop where` keeps a row, or drops one.
    Filter,
    /// A row takes a branch of a `case`.
    Case,
    /// A sink with `when` or `otherwise` gets a row.
    Route,
    /// A row breaks a rule of a contract.
    Rule,
    /// A valid row has a value of an `enum`.
    Enum,
    /// A row breaks a `@then`, or the check of a `Then` line.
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

/// One thing that a test can cover. Items sort by their location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct CoverageItem {
    /// Relative to the workspace.
    pub path: String,
    pub line: usize,
    /// In bytes.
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
    /// The number of rows in all tests.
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
        let (path, owner, subject, outcome) = (
            path.to_owned(),
            owner.to_owned(),
            subject.trim().to_owned(),
            outcome.to_owned(),
        );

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

    /// Rounded down to one decimal place, so that 100 means all. It is 100 if there is nothing to
    /// cover.
    #[must_use]
    pub fn percent(self) -> f64 {
        (self.covered * 1000)
            .checked_div(self.total)
            .unwrap_or(1000) as f64
            / 10.0
    }
}

/// A test that has passed, but does not count, or only for some kinds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UncountedTest {
    pub test: String,
    pub reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct CoverageReport {
    /// Sorted.
    pub items: Vec<CoverageItem>,
    /// Branches whose rows cannot be counted. They are no part of any share.
    pub unmeasured: Vec<CoverageItem>,
    pub uncounted: Vec<UncountedTest>,
    /// `None` if all selected tests have run.
    pub partial: Option<PartialRun>,
}

/// How many of the selected tests have run. The others may cover more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PartialRun {
    pub ran: usize,
    pub tests: usize,
}

impl CoverageReport {
    /// Measures what `tests` cover of the selected scenarios and steps, and of the steps and
    /// contracts that these use.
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
                    counts
                        .into_iter()
                        .for_each(|(item, rows)| found.entry(item).or_default().add(rows));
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
        // The authors of a package test it.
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

    /// The items that no row has reached.
    pub fn uncovered(&self) -> impl Iterator<Item = &CoverageItem> {
        self.items.iter().filter(|item| item.rows == 0)
    }

    /// The share of one kind, or of all items.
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

/// What all tests and all uses of a step have found for one item.
#[derive(Default)]
struct ItemTally {
    /// `None` if no test has counted them.
    rows: Option<u64>,
    /// Whether they could not be counted somewhere.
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

/// The rows of one test for each item.
fn count(
    case: &TestCase,
    plan: CoveragePlan,
) -> Result<Vec<(CoverageItem, Option<u64>)>, TestError> {
    // The copy of a `select` may evaluate a condition for rows that the original skips, and fail.
    let captured = capture(&plan.variant(&case.pipeline, true), &case.inputs)
        .or_else(|_| capture(&plan.variant(&case.pipeline, false), &case.inputs));
    let captured = captured?;
    let counters = plan
        .counters
        .into_iter()
        .filter(|(_, counter)| !counter.is_out_of_reach(&captured));
    Ok(counters
        .map(|(item, counter)| (item, counter.read(&captured)))
        .collect())
}
