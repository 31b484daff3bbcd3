//! Finds sources and sinks of other workspaces that share data with a contract of this one. The
//! other workspaces may use another contract for it, or none.

use super::{DataPath, ImpactIndex, IndexedPlan, PlanPosition};
use runi_model::ir::{NodeKind, RowRoute, SinkNode};

impl<'a> ImpactIndex<'a> {
    /// Sources of other workspaces that read data of this contract: the files of its sources, and
    /// the outputs of its sinks.
    pub(super) fn external_readers(&self, contract: &str) -> Vec<PlanPosition> {
        if self.external_sources.is_empty() {
            return Vec::new();
        }

        let mut paths = self.source_paths(contract);
        for (_, plan) in self.own_plans() {
            let sinks = plan
                .pipeline
                .sinks
                .iter()
                .filter(|sink| sink.route != RowRoute::Invalid);
            let sinks = sinks.filter(|sink| {
                sink.contract
                    .as_ref()
                    .is_some_and(|binding| binding.contract.name == contract)
            });
            paths.extend(
                sinks.filter_map(|sink| DataPath::new(plan.directory, &sink.location.path)),
            );
        }

        let shared = self
            .external_sources
            .iter()
            .filter(|(external, _)| paths.iter().any(|path| path.overlaps(external)));
        shared.map(|(_, source)| *source).collect()
    }

    /// Sinks of other workspaces that write data which this workspace reads under the contract.
    pub(super) fn external_writers(&self, contract: &str) -> Vec<(&IndexedPlan<'a>, &'a SinkNode)> {
        if self.external_sinks.is_empty() {
            return Vec::new();
        }
        let paths = self.source_paths(contract);
        let shared = self
            .external_sinks
            .iter()
            .filter(|(external, _)| paths.iter().any(|path| path.overlaps(external)));
        let sink = |(_, (plan, sink)): &(DataPath, PlanPosition)| {
            let plan = self.plans.get(*plan)?;
            Some((plan, plan.pipeline.sinks.get(*sink)?))
        };
        shared.filter_map(sink).collect()
    }

    /// The data locations of this workspace's sources with the contract.
    fn source_paths(&self, contract: &str) -> Vec<DataPath> {
        let sources = self.by_contract.get(contract).into_iter().flatten();
        let path = |position: &PlanPosition| {
            let (plan, node) = self.node(*position)?;
            let NodeKind::Source(source) = &node.kind else {
                return None;
            };
            DataPath::new(plan.directory, &source.location.path)
        };
        sources.filter_map(path).collect()
    }
}
