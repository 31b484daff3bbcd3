//! A test that is ready to run: a pipeline, the rows that it reads, and what it must write.

use crate::capture::{CaptureError, Inputs, capture};
use crate::properties::{self, Intent, Settings};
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
    /// The properties make their own inputs.
    Properties(Intent, Settings),
}

impl Case {
    /// Runs `pipeline` on the inputs, and compares its outputs with the expected ones. It is the pipeline of the case, or a variant of it.
    #[must_use]
    pub fn run(&self, pipeline: &Pipeline) -> Outcome {
        let captured = || {
            capture(pipeline, &self.inputs).map_err(|error| match error {
                CaptureError::Run { .. } if self.is_synthetic() => format!("{error} ({})", synthetic::HELP),
                _ => error.to_string(),
            })
        };
        let outcome = match &self.expected {
            Expected::Golden(golden, root) => captured().and_then(|captured| golden::judge(golden, &captured, root)),
            Expected::Rejected(rows) => captured().and_then(|captured| synthetic::judge(rows, &captured)),
            Expected::Tables(example) => captured().and_then(|captured| example::judge(example, &captured)),
            Expected::Properties(intent, settings) => properties::check(pipeline, intent, *settings),
        };
        outcome.unwrap_or_else(|message| Outcome::Broken { message })
    }

    fn is_synthetic(&self) -> bool {
        match &self.expected {
            Expected::Golden(golden, _) => self.pipeline.synthetic_for(golden).is_some(),
            Expected::Rejected(_) | Expected::Properties(..) => true,
            Expected::Tables(_) => false,
        }
    }
}
