//! A test that is ready to run: a pipeline, the rows that it reads, and what it must write.

use crate::capture::{CaptureError, Inputs, capture};
use crate::report::Outcome;
use crate::{example, golden, synthetic};
use runi_lang::ast::Examples;
use runi_model::ir::{GoldenNode, Pipeline};
use std::path::PathBuf;

#[derive(Debug)]
pub struct Case {
    /// For the example of a reusable step, this is a scenario that only applies the step.
    pub pipeline: Pipeline,
    pub inputs: Inputs,
    pub(crate) expected: Expected,
}

#[derive(Debug)]
pub(crate) enum Expected {
    /// With the root of the workspace.
    Golden(GoldenNode, PathBuf),
    Rejected(synthetic::Rejected),
    Tables(Examples),
}

impl Case {
    /// Runs `pipeline` on the inputs, and compares its outputs with the expected ones. It is the pipeline of the case, or a variant of it.
    #[must_use]
    pub fn run(&self, pipeline: &Pipeline) -> Outcome {
        let captured = capture(pipeline, &self.inputs).map_err(|error| match error {
            CaptureError::Run { .. } if self.is_synthetic() => format!("{error} ({})", synthetic::HELP),
            _ => error.to_string(),
        });
        let outcome = captured.and_then(|captured| match &self.expected {
            Expected::Golden(golden, root) => golden::judge(golden, &captured, root),
            Expected::Rejected(rows) => synthetic::judge(rows, &captured),
            Expected::Tables(example) => example::judge(example, &captured),
        });
        outcome.unwrap_or_else(|message| Outcome::Broken { message })
    }

    fn is_synthetic(&self) -> bool {
        match &self.expected {
            Expected::Golden(golden, _) => self.pipeline.synthetic_for(golden).is_some(),
            Expected::Rejected(_) => true,
            Expected::Tables(_) => false,
        }
    }
}
