//! Finds the downstream uses of a column, for `runi lineage --impact`.

use super::{ImpactIndex, sorted};
use crate::finding::ImpactHit;
use runi_model::ir::{ContractBinding, NodeKind, Pipeline, RowRoute, SinkNode};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

impl ImpactIndex<'_> {
    /// The direct and transitive uses of a source or sink column.
    ///
    /// `owner` restricts the search to one contract, source or sink. Returns `None` if no matching
    /// source or sink has the column.
    #[must_use]
    pub fn uses_of(&self, owner: Option<&str>, column: &str) -> Option<Vec<ImpactHit>> {
        let is_named = |name: &str, contract: &Option<Arc<ContractBinding>>| {
            owner.is_none_or(|owner| {
                owner == name
                    || contract
                        .as_ref()
                        .is_some_and(|binding| binding.contract.name == owner)
            })
        };

        let (mut sources, mut exists) = (Vec::new(), false);
        for (at, plan) in self.own_plans() {
            for (index, node) in plan.pipeline.nodes.iter().enumerate() {
                let is_source = matches!(
                    &node.kind,
                    NodeKind::Source(source) if is_named(&node.name, &source.contract)
                );
                sources.extend(
                    (is_source && node.schema.names().any(|name| name == column))
                        .then_some((at, index)),
                );
            }

            for sink in plan
                .pipeline
                .sinks
                .iter()
                .filter(|sink| is_named(&sink.name, &sink.contract))
            {
                if sink.columns.iter().any(|written| written.name == column) {
                    exists = true;
                    sources.extend(self.readers(plan, sink));
                }
            }
        }

        (exists || !sources.is_empty())
            .then(|| self.with_selected_outputs(self.source_hits(sources, &[column.to_owned()])))
    }

    /// Adds the outputs whose rows may be filtered by the column. These hits have a sink but no
    /// output column.
    fn with_selected_outputs(&self, hits: Vec<ImpactHit>) -> Vec<ImpactHit> {
        let plans: BTreeMap<&String, usize> = self
            .own_plans()
            .map(|(at, plan)| (&plan.pipeline.scenario, at))
            .collect();
        let conditions = hits
            .iter()
            .filter(|hit| hit.influence.is_none() && hit.sink.is_none());
        let mut open: VecDeque<_> = conditions
            .filter_map(|hit| Some((*plans.get(&hit.scenario)?, hit.line, hit.distance)))
            .collect();

        // Outputs that contain the column's values are already listed.
        let listed: BTreeSet<_> = hits
            .iter()
            .filter_map(|hit| Some((hit.scenario.clone(), hit.sink.clone()?)))
            .collect();
        let mut hits = BTreeSet::from_iter(hits);
        let mut seen = BTreeSet::new();

        while let Some((at, line, distance)) = open.pop_front() {
            let Some(plan) = self.plans.get(at) else {
                continue;
            };
            for sink in
                sinks_after(plan.pipeline, line).filter(|sink| seen.insert((at, &sink.name)))
            {
                if !listed.contains(&(plan.pipeline.scenario.clone(), sink.name.clone())) {
                    hits.insert(ImpactHit {
                        sink: Some(sink.name.clone()),
                        ..self.hit(plan, &sink.origin, &sink.name, "", distance)
                    });
                }
                let readers = self.readers(plan, sink).into_iter();
                open.extend(readers.filter_map(|reader| {
                    Some((reader.0, self.node(reader)?.1.origin.line, distance + 1))
                }));
            }
        }

        sorted(hits)
    }
}

/// The sinks downstream of the source, step or sink on this line.
fn sinks_after(pipeline: &Pipeline, line: u32) -> impl Iterator<Item = &SinkNode> {
    let checks = pipeline
        .checks
        .iter()
        .filter(|check| check.origin.line == line);
    let mut reached: BTreeSet<_> = checks.map(|check| check.input).collect();
    for node in &pipeline.nodes {
        let reads = match &node.kind {
            NodeKind::Source(_) => false,
            NodeKind::Rows(rows) => reached.contains(&rows.input),
            NodeKind::Query(query) => query.views.iter().any(|(_, view)| reached.contains(view)),
        };
        reached.extend((reads || node.origin.line == line).then_some(node.id));
    }
    pipeline.sinks.iter().filter(move |sink| {
        sink.route != RowRoute::Invalid
            && (sink.origin.line == line || reached.contains(&sink.input))
    })
}
