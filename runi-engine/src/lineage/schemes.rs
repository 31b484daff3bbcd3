//! The hash schemes that a run's outputs and quarantined records inherit from its sources.

use super::{ColumnId, RunFlows, ValueFlows};
use crate::quarantine::StageSchemes;
use runi_io::dataset::{DatasetLayout, HashScheme};
use runi_model::ir::{NodeId, Pipeline, SinkNode};
use std::collections::{BTreeMap, BTreeSet};

/// Hash schemes by column name.
pub type ColumnSchemes = BTreeMap<String, BTreeSet<HashScheme>>;

/// The hash schemes that the columns of each sink and stage get from the sources of a run.
#[derive(Debug, Clone, Default)]
pub(crate) struct InheritedSchemes {
    by_sink: BTreeMap<String, ColumnSchemes>,
    by_stage: BTreeMap<String, ColumnSchemes>,
}

impl InheritedSchemes {
    /// Follows the columns of the `sources` to the columns that copy their values.
    pub(crate) fn new(
        pipeline: &Pipeline,
        run: &RunFlows,
        sources: &BTreeMap<NodeId, ColumnSchemes>,
    ) -> Self {
        if sources.values().all(BTreeMap::is_empty) {
            return Self::default();
        }

        let schemes_of = |input: &ColumnId| RunFlows::source_column(sources, input);
        let inherited = |flows: &ValueFlows| -> ColumnSchemes {
            let copied = flows.iter().filter(|(_, flow)| !flow.is_computed);
            let columns = copied.map(|(name, flow)| {
                let schemes = flow.origins.iter().filter_map(schemes_of).flatten();
                (name.clone(), schemes.copied().collect::<BTreeSet<_>>())
            });
            columns.filter(|(_, schemes)| !schemes.is_empty()).collect()
        };

        let by_sink = run
            .sinks(pipeline)
            .map(|(sink, flows)| (sink.name.clone(), inherited(flows)))
            .collect();
        let by_stage = run
            .stages(pipeline)
            .into_iter()
            .map(|(stage, flows)| (stage, inherited(&flows)))
            .collect();
        Self { by_sink, by_stage }
    }

    /// The schemes of the records that a source or a stage quarantines.
    pub(crate) fn of_stage(&self, name: &str) -> ColumnSchemes {
        self.by_stage.get(name).cloned().unwrap_or_default()
    }

    pub(crate) fn by_stage(&self) -> StageSchemes {
        StageSchemes::new(&self.by_stage)
    }

    /// Records the schemes of `sink` in the `layout` that it is about to write.
    pub(crate) fn add_to(&self, sink: &SinkNode, layout: &mut DatasetLayout) {
        let Some(columns) = self.by_sink.get(&sink.name) else {
            return;
        };

        for column in &mut layout.columns {
            if let Some(schemes) = columns.get(&column.name) {
                column.set_input_schemes(schemes);
            }
        }
    }
}
