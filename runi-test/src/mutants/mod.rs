//! Mutation testing: injects small bugs into compiled pipelines, and reports those that no test
//! catches (ADR 0067).
//!
//! | Module | Purpose |
//! |---|---|
//! | `sites`, `contracts`, `arguments` | find the mutable parts of a pipeline and their spans |
//! | `tokens`, `operators`, `literals`, `groups` | mutate SQL |
//! | `facts`, `values` | derive facts about the rows at each point |
//! | `scopes`, `select`, `keys`, `result` | propagate facts through a query |
//! | `claims`, `clause` | prove that a mutant is equivalent to the original |
//! | `edit` | applies a mutation and type-checks the result |
//!
//! See the [survey of mutation testing by Jia and Harman](https://doi.org/10.1109/TSE.2010.62).

mod arguments;
mod claims;
mod clause;
mod contracts;
mod edit;
mod facts;
mod groups;
mod keys;
mod literals;
mod operators;
mod report;
mod result;
mod scopes;
mod select;
mod sites;
mod tokens;
mod values;

pub(crate) use contracts::without_comments;
pub use report::{MutantCounts, MutationReport, ReportedMutant, UntestedItem};

use crate::case::TestCase;
use crate::error::TestError;
use crate::fingerprint::TestFingerprint;
use crate::parallel;
use crate::partition::TestPartition;
use crate::report::{TestOutcome, TestResult};
use crate::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};
use edit::{PipelineEdit, mutate};
use runi_lang::ast::StepDef;
use runi_lang::check::ContractEntry;
use runi_lang::workspace::manifest::PACKAGES;
use runi_model::diagnostic::render::LineIndex;
use runi_model::diagnostics::run::{ENGINE_FAILED, IO_FAILED};
use runi_model::ir::Pipeline;
use runi_model::sql::SqlEngine;
use sites::{MutationSite, PipelineSource, SiteFinder, SourceMutation};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;

/// A pipeline with its tests: a scenario, or one example of a reusable step.
struct MutationSubject {
    pipeline: Pipeline,
    /// Indices of tests.
    tests: Vec<usize>,
    sites: Vec<MutationSite>,
    is_selected: bool,
}

/// What a mutant does to one subject.
#[derive(Default)]
struct MutationEffect {
    edits: Vec<PipelineEdit>,
    /// Whether any edit is not provably equivalent.
    matters: bool,
}

/// A test that passes without mutants.
struct BaselineTest {
    name: String,
    case: TestCase,
    /// The baseline run time, used to run fast tests first.
    nanos: u128,
}

enum MutantVerdict {
    Caught,
    /// With the indices of the tests that passed.
    Survived(BTreeSet<usize>),
    Untested,
    Equivalent,
    Invalid,
}

/// The mutants of a workspace, ready to run.
pub struct MutantSet<'a> {
    suite: TestSuite<'a>,
    subjects: Vec<MutationSubject>,
    tests: BTreeMap<usize, BaselineTest>,
    /// The effects by the index of the subject.
    mutants: Vec<(SourceMutation, BTreeMap<usize, MutationEffect>)>,
    untested: Vec<UntestedItem>,
}

impl<'a> MutantSet<'a> {
    /// Finds the mutants in the selected scenarios and steps, and in the steps and contracts that
    /// these scenarios use. Each mutant is run against all tests that reach it, including
    /// unselected ones. Parts whose fingerprint is in `known` are skipped.
    ///
    /// # Errors
    ///
    /// Returns the results of the tests that fail without any mutant.
    pub fn find(
        suite: TestSuite<'a>,
        selection: &TestSelection,
        known: &BTreeSet<TestFingerprint>,
    ) -> Result<Self, Vec<TestResult>> {
        let tests = suite.tests(&TestSelection::default());
        let mut cases = BTreeMap::new();
        let mut subjects = subjects(&suite, selection, &tests, &mut cases);
        let span = |site: &MutationSite| (site.path.clone(), site.bytes.start, site.bytes.end);

        let mut wanted = BTreeSet::new();
        for subject in &subjects {
            let is_selected = |site: &&MutationSite| {
                subject.is_selected
                    || site
                        .step
                        .as_ref()
                        .is_some_and(|step| selection.has_step(step))
            };
            wanted.extend(
                subject
                    .sites
                    .iter()
                    .filter(is_selected)
                    .filter(|site| !known.contains(&site.fingerprint))
                    .map(span),
            );
        }
        for subject in &mut subjects {
            subject.sites.retain(|site| wanted.contains(&span(site)));
        }
        subjects.retain(|subject| !subject.sites.is_empty());

        let mut untested = untested_steps(&suite, selection, known, &subjects);
        untested.extend(
            subjects
                .iter()
                .filter(|subject| subject.is_selected && subject.tests.is_empty())
                .map(|subject| {
                    let Pipeline { slug, origin, .. } = &subject.pipeline;
                    UntestedItem {
                        kind: "scenario",
                        name: slug.clone(),
                        path: origin.path.clone(),
                        line: origin.line as usize,
                    }
                }),
        );

        // An example that cannot be prepared has no subject.
        let is_broken = |at: &usize| {
            matches!(
                tests.get(*at),
                Some(SuiteTest { definition: TestDefinition::StepExample(step, _), .. })
                    if selection.has_step(&step.name.value)
            )
        };
        let broken: Vec<usize> = (0..tests.len())
            .filter(|at| is_broken(at) && !cases.contains_key(at))
            .collect();
        let needed = subjects
            .iter()
            .flat_map(|subject| &subject.tests)
            .chain(&broken)
            .filter_map(|at| Some((*at, tests.get(*at)?)));
        let tests = prepare(&suite, needed.collect(), cases)?;

        let sites: Vec<(usize, &MutationSite)> = subjects
            .iter()
            .enumerate()
            .flat_map(|(at, subject)| subject.sites.iter().map(move |site| (at, site)))
            .collect();
        let engine = suite.engine;
        let mut mutants: BTreeMap<SourceMutation, BTreeMap<usize, MutationEffect>> =
            BTreeMap::new();
        for ((subject, _), mut variants) in
            sites.iter().zip(parallel::map(sites.iter(), |(_, site)| {
                site.variants(engine)
            }))
        {
            // Two operators can propose the same text.
            let mut seen = BTreeSet::new();
            variants.retain(|variant| {
                seen.insert(SourceMutation {
                    operator: "",
                    ..variant.change.clone()
                })
            });
            for variant in variants {
                let effect = mutants
                    .entry(variant.change)
                    .or_default()
                    .entry(*subject)
                    .or_default();
                effect.edits.push(variant.edit);
                effect.matters |= !variant.is_equivalent;
            }
        }
        Ok(Self {
            suite,
            subjects,
            tests,
            mutants: mutants.into_iter().collect(),
            untested,
        })
    }

    /// The fingerprints of all parts that have mutants.
    #[must_use]
    pub fn fingerprints(suite: &TestSuite<'_>) -> BTreeSet<TestFingerprint> {
        let all = TestSelection::default();
        let subjects = subjects(suite, &all, &suite.tests(&all), &mut BTreeMap::new());
        let mut found: BTreeSet<TestFingerprint> = subjects
            .iter()
            .flat_map(|subject| &subject.sites)
            .map(|site| site.fingerprint)
            .collect();
        for path in suite
            .workspace
            .paths()
            .filter(|path| path.ends_with(".dsl"))
        {
            let (Some(feature), Some(text)) =
                (suite.workspace.feature(path), suite.workspace.text(path))
            else {
                continue;
            };
            found.extend(feature.steps.iter().flat_map(|step| parts(step, &text)));
        }
        found
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.mutants.len()
    }

    pub fn keep_only(&mut self, partition: TestPartition) {
        self.mutants.retain(|(change, _)| {
            partition.has(&format!(
                "{}:{}:{}",
                change.path, change.start, change.replacement
            ))
        });
        self.untested
            .retain(|untested| partition.has(&untested.name));
    }

    /// Runs the tests against each mutant, and calls `progress` after each mutant.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or written. An I/O error does not count as catching a mutant.
    pub fn run(self, progress: &(dyn Fn() + Sync)) -> Result<MutationReport, TestError> {
        let Self {
            suite,
            subjects,
            tests,
            mutants,
            untested,
        } = self;

        let (engine, contracts) = (suite.engine, suite.workspace.contracts());
        let verdicts = parallel::map(mutants.iter(), |(_, effects)| {
            let verdict = judge(engine, &contracts, &subjects, &tests, effects);
            progress();
            verdict
        });

        let mut report = MutationReport {
            untested,
            ..MutationReport::default()
        };
        for ((change, _), verdict) in mutants.iter().zip(verdicts) {
            let reported = |tests: Vec<String>| {
                ReportedMutant::new(
                    change,
                    &suite.workspace.text(&change.path).unwrap_or_default(),
                    tests,
                )
            };
            match verdict? {
                MutantVerdict::Caught => report.caught.push(reported(Vec::new())),
                MutantVerdict::Untested => report.counts.untested += 1,
                MutantVerdict::Equivalent => report.equivalent.push(reported(Vec::new())),
                MutantVerdict::Invalid => report.invalid.push(reported(Vec::new())),
                MutantVerdict::Survived(passed) => {
                    let names = passed
                        .iter()
                        .filter_map(|at| Some(tests.get(at)?.name.clone()))
                        .collect();
                    report.survivors.push(reported(names));
                }
            }
        }

        let [caught, survived, equivalent, invalid] = [
            &report.caught,
            &report.survivors,
            &report.equivalent,
            &report.invalid,
        ]
        .map(Vec::len);
        report.counts = MutantCounts {
            caught,
            survived,
            equivalent,
            invalid,
            ..report.counts
        };
        Ok(report)
    }
}

/// All scenarios and step examples. Inserts the case of each step example into `cases`, keyed by
/// test index.
fn subjects(
    suite: &TestSuite<'_>,
    selection: &TestSelection,
    tests: &[SuiteTest<'_>],
    cases: &mut BTreeMap<usize, TestCase>,
) -> Vec<MutationSubject> {
    let lookup = suite.workspace.lookup();
    let sites = |pipeline: &Pipeline, source: &PipelineSource<'_>| {
        let mut sites =
            SiteFinder::new(suite.workspace, &lookup, suite.engine, pipeline).find(source);
        sites.retain(|site| !is_in_package(suite, &site.path));
        sites
    };

    let mut subjects = Vec::new();
    let mut of_scenarios: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, test) in tests.iter().enumerate() {
        match &test.definition {
            TestDefinition::Golden(pipeline, _)
            | TestDefinition::ScenarioExample(pipeline, _)
            | TestDefinition::Properties(pipeline, _) => {
                of_scenarios.entry(&pipeline.slug).or_default().push(at)
            }
            // Its expectations derive from the contracts, so it cannot catch a bug in them.
            TestDefinition::Synthetic(..) => {}
            TestDefinition::StepExample(step, _) => {
                let Ok(case) = suite.case(test) else { continue };
                let sites = sites(&case.pipeline, &PipelineSource::Step(&test.path, step));
                subjects.push(MutationSubject {
                    pipeline: case.pipeline.clone(),
                    tests: vec![at],
                    sites,
                    is_selected: false,
                });
                cases.insert(at, case);
            }
        }
    }

    for pipeline in suite.pipelines {
        let Some(feature) = lookup.feature(&pipeline.origin.path) else {
            continue;
        };
        let Some(scenario) = feature
            .scenarios
            .iter()
            .find(|scenario| scenario.name.value == pipeline.scenario)
        else {
            continue;
        };
        subjects.push(MutationSubject {
            pipeline: pipeline.clone(),
            tests: of_scenarios
                .remove(pipeline.slug.as_str())
                .unwrap_or_default(),
            sites: sites(pipeline, &PipelineSource::Scenario(scenario)),
            is_selected: selection.has_scenario(&pipeline.scenario),
        });
    }

    subjects
}

/// Whether a file belongs to a package. Packages are tested by their authors.
fn is_in_package(suite: &TestSuite<'_>, path: &str) -> bool {
    suite
        .workspace
        .manifest()
        .packages
        .keys()
        .any(|name| path.starts_with(&format!("{PACKAGES}/{name}/")))
}

/// The reusable steps without examples that no tested scenario uses.
fn untested_steps(
    suite: &TestSuite<'_>,
    selection: &TestSelection,
    known: &BTreeSet<TestFingerprint>,
    subjects: &[MutationSubject],
) -> Vec<UntestedItem> {
    let (lookup, mut untested) = (suite.workspace.lookup(), Vec::new());
    let tested = subjects
        .iter()
        .filter(|subject| !subject.tests.is_empty())
        .flat_map(|subject| &subject.sites);
    let tested: BTreeSet<(&str, usize)> = tested
        .map(|site| (site.path.as_str(), site.bytes.start))
        .collect();

    for path in suite
        .workspace
        .paths()
        .filter(|path| path.ends_with(".dsl") && !is_in_package(suite, path))
    {
        let (Some(feature), Some(text)) = (lookup.feature(path), suite.workspace.text(path)) else {
            continue;
        };
        for step in feature
            .steps
            .iter()
            .filter(|step| step.examples.is_empty() && selection.has_step(&step.name.value))
        {
            let Range { start, end } = Range::<usize>::from(step.range);
            if parts(step, &text).any(|part| !known.contains(&part))
                && tested.range((path, start)..(path, end)).next().is_none()
            {
                let line = LineIndex::new(&text).position(step.name.range.start()).line;
                untested.push(UntestedItem {
                    kind: "step",
                    name: step.display_name(),
                    path: path.to_owned(),
                    line,
                });
            }
        }
    }

    untested
}

/// The fingerprints of a reusable step's SQL clauses. `text` is the content of its file.
fn parts(step: &StepDef, text: &str) -> impl Iterator<Item = TestFingerprint> {
    step.body
        .sql()
        .map(move |sql| TestFingerprint::of_part(&step.display_name(), text, &sql.range.into()))
}

/// Prepares each test once, and runs it without mutants. Returns the results of those that fail.
fn prepare(
    suite: &TestSuite<'_>,
    tests: BTreeMap<usize, &SuiteTest<'_>>,
    mut cases: BTreeMap<usize, TestCase>,
) -> Result<BTreeMap<usize, BaselineTest>, Vec<TestResult>> {
    let cases: Vec<Option<TestCase>> = tests
        .iter()
        .map(|(at, test)| cases.remove(at).or_else(|| suite.case(test).ok()))
        .collect();
    let times = parallel::map(cases.iter(), |case| {
        let case = case.as_ref()?;
        let start = Instant::now();
        matches!(case.run(&case.pipeline), TestOutcome::Passed).then(|| start.elapsed().as_nanos())
    });

    let (mut prepared, mut failed) = (BTreeMap::new(), Vec::new());
    for (((at, test), case), nanos) in tests.into_iter().zip(cases).zip(times) {
        if let Some((case, nanos)) = case.zip(nanos) {
            prepared.insert(
                at,
                BaselineTest {
                    name: test.name.clone(),
                    case,
                    nanos,
                },
            );
        } else {
            failed.push(suite.run_test(test));
        }
    }

    if failed.is_empty() {
        Ok(prepared)
    } else {
        Err(failed)
    }
}

/// Runs the tests that reach a mutant until one catches it.
fn judge(
    engine: &dyn SqlEngine,
    contracts: &[ContractEntry],
    subjects: &[MutationSubject],
    tests: &BTreeMap<usize, BaselineTest>,
    effects: &BTreeMap<usize, MutationEffect>,
) -> Result<MutantVerdict, TestError> {
    if effects.values().all(|effect| !effect.matters) {
        return Ok(MutantVerdict::Equivalent);
    }

    let mut runs = Vec::new();
    for (subject, effect) in effects
        .iter()
        .filter(|(_, effect)| effect.matters)
        .filter_map(|(at, effect)| Some((subjects.get(*at)?, effect)))
    {
        let Some(pipeline) = mutate(engine, &subject.pipeline, &effect.edits) else {
            return Ok(MutantVerdict::Invalid);
        };
        runs.extend(
            subject
                .tests
                .iter()
                .filter_map(|at| Some((*at, tests.get(at)?, pipeline.clone()))),
        );
    }
    runs.sort_by_key(|(_, test, _)| test.nanos);

    let mut is_invalid = false;
    for (_, test, pipeline) in &runs {
        match test.case.run_mutant(pipeline, contracts) {
            TestOutcome::Passed => {}
            TestOutcome::Broken { message } if message.starts_with(IO_FAILED.id) => {
                return Err(TestError::MutantIo(message));
            }
            // The engine cannot plan it.
            TestOutcome::Broken { message } if message.starts_with(ENGINE_FAILED.id) => {
                is_invalid = true
            }
            _ => return Ok(MutantVerdict::Caught),
        }
    }

    Ok(match (is_invalid, runs.is_empty()) {
        (true, _) => MutantVerdict::Invalid,
        (_, true) => MutantVerdict::Untested,
        _ => MutantVerdict::Survived(runs.iter().map(|(at, ..)| *at).collect()),
    })
}
