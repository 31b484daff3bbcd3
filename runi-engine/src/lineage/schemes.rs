//! The hash schemes that a run's outputs and quarantined records inherit from its sources.

use super::{ColumnId, ValueFlows, quarantined_columns, trace};
use crate::quarantine::StageSchemes;
use runi_io::dataset::{DatasetLayout, HashScheme};
use runi_model::ir::{NodeId, Pipeline, RowRoute, SinkNode};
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
    pub(crate) fn trace(pipeline: &Pipeline, sources: &BTreeMap<NodeId, ColumnSchemes>) -> Self {
        // Tracing plans each query again.
        if sources.values().all(BTreeMap::is_empty) {
            return Self::default();
        }

        let ids: Vec<NodeId> = pipeline.sources().map(|(node, _)| node.id).collect();
        let mut positions = 0..ids.len();
        let traced = trace(pipeline, &mut |_| Vec::from_iter(positions.next()));
        let schemes_of = |(at, name): &ColumnId| sources.get(ids.get(*at)?)?.get(name);

        let inherited = |flows: &ValueFlows| -> ColumnSchemes {
            let copied = flows.iter().filter(|(_, flow)| !flow.is_computed);
            let columns = copied.map(|(name, flow)| {
                let schemes = flow.origins.iter().filter_map(schemes_of).flatten();
                (name.clone(), schemes.copied().collect::<BTreeSet<_>>())
            });
            columns.filter(|(_, schemes)| !schemes.is_empty()).collect()
        };

        let sinks = pipeline.sinks.iter();
        let by_sink = sinks
            .filter(|sink| sink.route != RowRoute::Invalid)
            .filter_map(|sink| {
                Some((
                    sink.name.clone(),
                    inherited(traced.get(sink.input.index())?),
                ))
            })
            .collect();
        let by_stage = quarantined_columns(pipeline, &traced)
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
