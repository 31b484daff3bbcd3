//! A prepared test: a pipeline, its input rows and its expected output.

use crate::capture::{CaptureError, TestInputs, capture};
use crate::error::TestError;
use crate::pipelines::contract_of;
use crate::properties::{self, DeclaredIntent, PropertySettings};
use crate::report::TestOutcome;
use crate::synth::SynthError;
use crate::{example, golden, synthetic};
use runi_lang::ast::ExamplesBlock;
use runi_lang::check::ContractEntry;
use runi_model::ir::{ContractBinding, GoldenNode, Pipeline};
use std::path::PathBuf;
use std::sync::Arc;

/// A test that is ready to run.
#[derive(Debug)]
pub struct TestCase {
    /// The pipeline under test. For an example of a reusable step, a generated scenario that
    /// applies only that step.
    pub pipeline: Pipeline,
    pub inputs: TestInputs,
    pub(crate) expected: TestExpectation,
}

#[derive(Debug)]
pub(crate) enum TestExpectation {
    /// A golden, the workspace root, and the synthetic rows that are meant to be quarantined.
    Golden(GoldenNode, PathBuf, synthetic::ExpectedRejections),
    Rejected(synthetic::ExpectedRejections),
    Tables(ExamplesBlock),
    /// Property tests generate their own inputs.
    Properties(DeclaredIntent, PropertySettings),
}

impl TestCase {
    /// Runs `pipeline` on the inputs and compares its output with the expected output. `pipeline`
    /// is either [`Self::pipeline`] or a variant of it.
    #[must_use]
    pub fn run(&self, pipeline: &Pipeline) -> TestOutcome {
        let captured = || {
            capture(pipeline, &self.inputs).map_err(|error| match error {
                CaptureError::Run { .. } if self.is_synthetic() => TestError::SyntheticRun(error),
                _ => error.into(),
            })
        };

        let outcome = match &self.expected {
            TestExpectation::Golden(golden, root, planned) => captured().and_then(|captured| {
                let mut outcome = golden::judge(golden, &captured, root)?;
                if let TestOutcome::Failed {
                    differences,
                    quarantined,
                } = &mut outcome
                {
                    quarantined.retain(|row| !synthetic::is_planned(planned, row));
                    differences
                        .iter_mut()
                        .for_each(|(_, diff)| diff.is_synthetic = self.is_synthetic());
                }
                Ok(outcome)
            }),
            TestExpectation::Rejected(rows) => {
                captured().and_then(|captured| synthetic::judge(rows, &captured))
            }
            TestExpectation::Tables(example) => {
                captured().and_then(|captured| example::judge(example, &captured))
            }
            TestExpectation::Properties(intent, settings) => {
                properties::check(pipeline, intent, *settings)
            }
        };

        outcome.unwrap_or_else(TestOutcome::from)
    }

    /// Like [`Self::run`], but regenerates synthetic rows and omitted example cells from the
    /// mutant's contracts, as a manual edit would. `contracts` lists the workspace's contracts.
    pub(crate) fn run_mutant(&self, mutant: &Pipeline, contracts: &[ContractEntry]) -> TestOutcome {
        let changed: Vec<&Arc<ContractBinding>> = bindings(mutant)
            .zip(bindings(&self.pipeline))
            .filter(|(new, old)| new != old)
            .map(|(new, _)| new)
            .collect();

        let case = match &self.expected {
            _ if changed.is_empty() => return self.run(mutant),
            TestExpectation::Tables(example) => example::scenario_case(mutant, example),
            TestExpectation::Golden(golden, root, _) => {
                let Some(synthetic) = mutant.synthetic_for(golden) else {
                    return self.run(mutant);
                };
                let mutated = |entry: &ContractEntry| {
                    let binding = changed
                        .iter()
                        .copied()
                        .find(|new| new.contract.name == entry.binding.contract.name);
                    ContractEntry {
                        binding: Arc::clone(binding.unwrap_or(&entry.binding)),
                        path: Arc::clone(&entry.path),
                    }
                };
                match synthetic::generate(
                    mutant,
                    synthetic,
                    &contracts.iter().map(mutated).collect::<Vec<_>>(),
                ) {
                    Ok(generated) => golden::case(mutant, golden, Some(generated), root),
                    Err(SynthError::Engine(error)) => Err(TestError::SyntheticEngine(error)),
                    Err(SynthError::Contract(problem)) => {
                        Err(TestError::SyntheticContract(problem))
                    }
                }
            }
            TestExpectation::Rejected(_) | TestExpectation::Properties(..) => {
                return self.run(mutant);
            }
        };

        case.map_or_else(TestOutcome::from, |case| case.run(mutant))
    }

    fn is_synthetic(&self) -> bool {
        match &self.expected {
            TestExpectation::Golden(golden, ..) => self.pipeline.synthetic_for(golden).is_some(),
            TestExpectation::Rejected(_) | TestExpectation::Properties(..) => true,
            TestExpectation::Tables(_) => false,
        }
    }
}

/// The contracts of the sources, the steps and the sinks.
fn bindings(pipeline: &Pipeline) -> impl Iterator<Item = &Arc<ContractBinding>> {
    pipeline.nodes.iter().filter_map(contract_of).chain(
        pipeline
            .sinks
            .iter()
            .filter_map(|sink| sink.contract.as_ref()),
    )
}
