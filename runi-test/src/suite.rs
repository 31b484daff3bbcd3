//! Runs the tests of a workspace: the examples of its steps and scenarios, and its goldens.

use crate::capture::TestInputs;
use crate::case::{TestCase, TestExpectation};
use crate::error::TestError;
use crate::properties::{DeclaredIntent, PropertySettings};
use crate::report::{TestOutcome, TestResult};
use crate::runs::RepeatPolicy;
use crate::{example, golden, synthetic};
use runi_lang::ast::{ExamplesBlock, StepDef};
use runi_lang::check::{ScenarioFacts, WorkspaceLookup};
use runi_lang::select::{EXCLUDE, SelectError, select};
use runi_lang::workspace::Workspace;
use runi_model::diagnostic::render::LineIndex;
use runi_model::diagnostics::nearest;
use runi_model::ir::{GoldenNode, Pipeline, SyntheticNode};
use runi_model::name::slug;
use runi_model::sql::SqlEngine;
use std::collections::BTreeSet;
use std::path::Path;

/// The tests to run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TestSelection {
    /// The scenarios and steps whose tests run. `None` for all.
    selected: Option<SelectedSlugs>,
    excluded: SelectedSlugs,
    /// `None` if the properties of the scenarios are not checked.
    properties: Option<PropertySettings>,
}

/// The slugs of the selected scenarios and steps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct SelectedSlugs {
    scenarios: BTreeSet<String>,
    steps: BTreeSet<String>,
}

impl SelectedSlugs {
    fn matching(workspace: &Workspace, names: &[String]) -> Result<Self, SelectError> {
        if names.is_empty() {
            return Ok(Self::default());
        }

        let scenarios: Vec<&ScenarioFacts> = workspace
            .scenarios()
            .map(|(_, scenario)| scenario)
            .collect();
        let steps: Vec<String> = workspace.lookup().step_names();

        let mut selected = Self::default();
        for name in names {
            let matching_steps: Vec<String> = steps
                .iter()
                .filter(|step| *step == name || slug(step) == *name)
                .map(|step| slug(step))
                .collect();
            match select(&scenarios, std::slice::from_ref(name)) {
                Ok(found) => selected.scenarios.extend(
                    found
                        .into_iter()
                        .filter_map(|at| Some(scenarios.get(at)?.slug.clone())),
                ),
                Err(SelectError::NoMatch { .. }) if !matching_steps.is_empty() => {}
                Err(SelectError::NoMatch {
                    selector,
                    near: None,
                }) => {
                    let near = nearest(name, steps.iter().map(String::as_str)).map(str::to_owned);
                    return Err(SelectError::NoMatch { selector, near });
                }
                Err(error) => return Err(error),
            }
            selected.steps.extend(matching_steps);
        }

        Ok(selected)
    }
}

impl TestSelection {
    /// Selects the tests of steps with these names (or slugs), and of scenarios that match them as
    /// selectors. Without names, selects all. A name with the prefix [`EXCLUDE`] removes its tests.
    ///
    /// # Errors
    /// A name matches neither a step nor a scenario.
    pub fn select(workspace: &Workspace, names: &[String]) -> Result<Self, SelectError> {
        let (mut included, mut excluded) = (Vec::new(), Vec::new());
        for name in names {
            match name.strip_prefix(EXCLUDE) {
                Some(rest) => excluded.push(rest.to_owned()),
                None => included.push(name.clone()),
            }
        }

        let selected = SelectedSlugs::matching(workspace, &included)?;
        Ok(Self {
            selected: (!included.is_empty()).then_some(selected),
            excluded: SelectedSlugs::matching(workspace, &excluded)?,
            properties: None,
        })
    }

    pub(crate) fn of_scenario(slug: &str) -> Self {
        Self {
            selected: Some(SelectedSlugs {
                scenarios: BTreeSet::from([slug.to_owned()]),
                steps: BTreeSet::new(),
            }),
            ..Self::default()
        }
    }

    /// Adds a property test for each selected scenario, if `properties` is set.
    #[must_use]
    pub fn with_properties(self, properties: Option<PropertySettings>) -> Self {
        Self { properties, ..self }
    }

    #[must_use]
    pub fn has_step(&self, name: &str) -> bool {
        self.selected
            .as_ref()
            .is_none_or(|selected| selected.steps.contains(&slug(name)))
            && !self.excluded.steps.contains(&slug(name))
    }

    #[must_use]
    pub fn has_scenario(&self, name: &str) -> bool {
        self.selected
            .as_ref()
            .is_none_or(|selected| selected.scenarios.contains(&slug(name)))
            && !self.excluded.scenarios.contains(&slug(name))
    }
}

/// A golden, an example, the test of `@synthetic`, or the properties of a scenario.
#[derive(Debug, Clone)]
pub struct SuiteTest<'a> {
    /// The scenario's slug or the step's name, then the golden's file or the example's title.
    pub name: String,
    /// The feature file, relative to the workspace.
    pub path: String,
    pub line: usize,
    pub definition: TestDefinition<'a>,
}

impl SuiteTest<'_> {
    pub(crate) fn location(&self) -> String {
        format!("{}:{}", self.path, self.line)
    }

    pub(crate) fn result(&self, outcome: TestOutcome) -> TestResult {
        TestResult {
            kind: match self.definition {
                TestDefinition::Golden(..) => "golden",
                TestDefinition::Synthetic(..) => "synthetic",
                TestDefinition::ScenarioExample(..) | TestDefinition::StepExample(..) => "example",
                TestDefinition::Properties(..) => "properties",
            },
            name: self.name.clone(),
            location: self.location(),
            outcome,
        }
    }
}

/// The kind of a test, with the declaration that it comes from.
#[derive(Debug, Clone)]
pub enum TestDefinition<'a> {
    Golden(&'a Pipeline, &'a GoldenNode),
    Synthetic(&'a Pipeline, &'a SyntheticNode),
    ScenarioExample(&'a Pipeline, ExamplesBlock),
    StepExample(Box<StepDef>, ExamplesBlock),
    Properties(&'a Pipeline, PropertySettings),
}

/// The tests of a checked workspace.
#[derive(Clone, Copy)]
pub struct TestSuite<'a> {
    pub workspace: &'a Workspace,
    /// The pipelines of all its scenarios, as [`Workspace::uncut`] returns them.
    pub pipelines: &'a [Pipeline],
    pub engine: &'a dyn SqlEngine,
    pub root: &'a Path,
}

impl<'a> TestSuite<'a> {
    /// The selected tests, in the order of their files.
    #[must_use]
    pub fn tests(&self, selection: &TestSelection) -> Vec<SuiteTest<'a>> {
        self.tests_in(selection, self.workspace.paths())
    }

    /// The selected tests of some files. The suite needs only the pipelines of these files.
    #[must_use]
    pub fn tests_in<'p>(
        &self,
        selection: &TestSelection,
        paths: impl Iterator<Item = &'p str>,
    ) -> Vec<SuiteTest<'a>> {
        let mut tests = Vec::new();
        let lookup = self.workspace.lookup();
        for path in paths.filter(|path| path.ends_with(".dsl")) {
            let (Some(feature), Some(text)) = (lookup.feature(path), self.workspace.text(path))
            else {
                continue;
            };

            let lines = LineIndex::new(&text);
            let example_test = |owner: &str, example: &ExamplesBlock, definition| SuiteTest {
                name: format!("{owner}: {}", example.title.value),
                path: path.to_owned(),
                line: lines.position(example.range.start()).line,
                definition,
            };

            for step in feature
                .steps
                .iter()
                .filter(|step| selection.has_step(&step.name.value))
            {
                for example in &step.examples {
                    tests.push(example_test(
                        &step.name.value,
                        example,
                        TestDefinition::StepExample(Box::new(step.clone()), example.clone()),
                    ));
                }
            }

            for scenario in feature
                .scenarios
                .iter()
                .filter(|scenario| selection.has_scenario(&scenario.name.value))
            {
                let slug = slug(&scenario.name.value);
                let Some(pipeline) = self.pipelines.iter().find(|pipeline| pipeline.slug == slug)
                else {
                    continue;
                };
                for example in &scenario.examples {
                    tests.push(example_test(
                        &slug,
                        example,
                        TestDefinition::ScenarioExample(pipeline, example.clone()),
                    ));
                }
                tests.extend(pipeline.synthetic.iter().map(|synthetic| SuiteTest {
                    name: format!("{slug}: each violating row is quarantined by its rule"),
                    path: synthetic.origin.path.clone(),
                    line: synthetic.origin.line as usize,
                    definition: TestDefinition::Synthetic(pipeline, synthetic),
                }));
                tests.extend(pipeline.goldens.iter().map(|golden| SuiteTest {
                    name: format!("{slug} → {}", golden.output),
                    path: golden.origin.path.clone(),
                    line: golden.origin.line as usize,
                    definition: TestDefinition::Golden(pipeline, golden),
                }));
                tests.extend(selection.properties.map(|settings| SuiteTest {
                    name: slug.clone(),
                    path: path.to_owned(),
                    line: pipeline.origin.line as usize,
                    definition: TestDefinition::Properties(pipeline, settings),
                }));
            }
        }

        tests
    }

    /// Prepares the pipeline and the inputs of a test.
    ///
    /// # Errors
    ///
    /// If the test is invalid, or its inputs cannot be generated or written.
    pub fn case(&self, test: &SuiteTest<'_>) -> Result<TestCase, TestError> {
        match &test.definition {
            TestDefinition::Golden(pipeline, golden) => {
                let generated = pipeline
                    .synthetic_for(golden)
                    .map(|synthetic| synthetic::inputs(pipeline, synthetic, self.workspace));
                golden::case(pipeline, golden, generated.transpose()?, self.root)
            }
            TestDefinition::Synthetic(pipeline, synthetic) => {
                let (inputs, rejected) = synthetic::inputs(pipeline, synthetic, self.workspace)?;
                Ok(TestCase {
                    pipeline: (*pipeline).clone(),
                    inputs,
                    expected: TestExpectation::Rejected(rejected),
                })
            }
            TestDefinition::ScenarioExample(pipeline, example) => {
                example::scenario_case(pipeline, example)
            }
            TestDefinition::StepExample(step, example) => example::step_case(
                &test.path,
                step,
                example,
                &self.workspace.lookup(),
                self.engine,
            ),
            TestDefinition::Properties(pipeline, settings) => Ok(TestCase {
                pipeline: (*pipeline).clone(),
                inputs: TestInputs::temporary()?,
                expected: TestExpectation::Properties(
                    DeclaredIntent::of(self, pipeline),
                    *settings,
                ),
            }),
        }
    }

    #[must_use]
    pub fn run_test(&self, test: &SuiteTest<'_>) -> TestResult {
        test.result(
            self.case(test)
                .map_or_else(TestOutcome::from, |case| case.run(&case.pipeline)),
        )
    }

    /// Runs the selected tests, each once.
    #[must_use]
    pub fn run(&self, selection: &TestSelection) -> Vec<TestResult> {
        self.run_all(&self.tests(selection), RepeatPolicy::Times(1))
            .into_iter()
            .map(|runs| runs.result)
            .collect()
    }
}
