//! Which results a test actually asserts on. A test that does not compare sink rows would pass
//! despite any bug in a step, so it does not cover steps.

use super::plan::CoverageCounter;
use super::{CoverageItem, CoverageKind};
use crate::capture::INVALID;
use crate::suite::TestDefinition;
use runi_model::ir::{METRICS, Pipeline, RowRoute};

#[derive(Debug, Clone, Copy)]
pub(super) enum TestVisibility {
    /// The rows that the sources quarantine.
    Sources,
    Quarantine,
    Counts,
    Output,
}

impl TestVisibility {
    pub(super) fn of(definition: &TestDefinition<'_>) -> Self {
        match definition {
            TestDefinition::Synthetic(..) => Self::Sources,
            TestDefinition::Golden(pipeline, golden) => {
                match pipeline.sinks.iter().find(|sink| sink.name == golden.sink) {
                    Some(sink) if sink.route == RowRoute::Invalid => Self::Quarantine,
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
        item: &CoverageItem,
        counter: &CoverageCounter,
    ) -> bool {
        let is_source = |name: &String| pipeline.sources().any(|(node, _)| node.name == *name);
        match self {
            Self::Sources => {
                item.kind == CoverageKind::Rule
                    && matches!(counter, CoverageCounter::Rule { stage, .. } if is_source(stage))
            }
            Self::Quarantine => matches!(item.kind, CoverageKind::Rule | CoverageKind::Quarantine),
            Self::Counts => matches!(
                item.kind,
                CoverageKind::Rule
                    | CoverageKind::Quarantine
                    | CoverageKind::Filter
                    | CoverageKind::Route
            ),
            Self::Output => true,
        }
    }

    /// Explains why the test covers less than its rows reach, if it does.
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
