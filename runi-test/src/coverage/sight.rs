//! What a test looks at. A test that does not compare the rows of a sink would pass with any mistake in a step, so it does not cover one.

use super::plan::CoverageCounter;
use super::{Item, Kind};
use crate::capture::INVALID;
use crate::suite::Definition;
use runi_model::ir::{METRICS, Pipeline, Route};

#[derive(Debug, Clone, Copy)]
pub(super) enum TestVisibility {
    /// The rows that the sources quarantine.
    Sources,
    Quarantine,
    Counts,
    Output,
}

impl TestVisibility {
    pub(super) fn of(definition: &Definition<'_>) -> Self {
        match definition {
            Definition::Synthetic(..) => Self::Sources,
            Definition::Golden(pipeline, golden) => {
                match pipeline.sinks.iter().find(|sink| sink.name == golden.sink) {
                    Some(sink) if sink.route == Route::Invalid => Self::Quarantine,
                    None if golden.sink == INVALID => Self::Quarantine,
                    None if golden.sink == METRICS => Self::Counts,
                    _ => Self::Output,
                }
            }
            _ => Self::Output,
        }
    }

    pub(super) fn covers(
        self,
        pipeline: &Pipeline,
        item: &Item,
        counter: &CoverageCounter,
    ) -> bool {
        let is_source = |name: &String| pipeline.sources().any(|(node, _)| node.name == *name);
        match self {
            Self::Sources => {
                item.kind == Kind::Rule
                    && matches!(counter, CoverageCounter::Rule { stage, .. } if is_source(stage))
            }
            Self::Quarantine => matches!(item.kind, Kind::Rule | Kind::Quarantine),
            Self::Counts => matches!(
                item.kind,
                Kind::Rule | Kind::Quarantine | Kind::Filter | Kind::Route
            ),
            Self::Output => true,
        }
    }

    /// Tells the user why the test covers less than its rows reach.
    pub(super) fn limit(self) -> Option<String> {
        let covered = match self {
            Self::Sources => "the rules of sources",
            Self::Quarantine => "rules and checks",
            Self::Counts => "rules, checks, filters and routes",
            Self::Output => return None,
        };
        Some(format!(
            "it does not compare the rows of a sink, so it covers only {covered}"
        ))
    }
}
