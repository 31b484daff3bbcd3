//! Finds what a change affects, depending on the kind of the change.

use super::{ColumnsToTrace, ImpactIndex, TraceMode, sorted, whole_columns};
use crate::change::{ItemChange, ItemKind};
use crate::finding::ImpactHit;
use crate::inferred::is_about_inferred_contract;
use crate::text::base_name;
use runi_model::compatibility::rules::{P001, P002, P003, P004, R005, X005, X006};
use runi_model::compatibility::{CompatibilityVerdict, RuleGroup};
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, SinkNode};
use std::collections::BTreeSet;

/// Whether a change can affect consumers or producers.
pub(crate) fn has_impact(change: &ItemChange) -> bool {
    // A wrong version number does not affect the data.
    let is_about_version = [X005.id, X006.id].contains(&change.rule.id);
    !is_about_version
        && (change.consumer, change.producer)
            != (
                CompatibilityVerdict::Compatible,
                CompatibilityVerdict::Compatible,
            )
}

impl ImpactIndex<'_> {
    /// The locations that a change affects. Empty for compatible changes.
    ///
    /// Use the plans of the old version for changed and removed items, and those of the new version
    /// for added ones.
    #[must_use]
    pub fn change_hits(&self, change: &ItemChange) -> Vec<ImpactHit> {
        if !has_impact(change) {
            return Vec::new();
        }

        let name = &change.item.name;
        // The part of a change is a sink or a column of a sink, such as `trades.quantity`.
        let sink = || change.part.split('.').next().unwrap_or_default();

        match change.item.kind {
            ItemKind::Workspace => Vec::new(),
            // The change affects only producers: sinks that write the data, and sources that check
            // it.
            ItemKind::Contract if change.consumer == CompatibilityVerdict::Compatible => {
                let sources = self
                    .by_contract
                    .get(name.as_str())
                    .cloned()
                    .unwrap_or_default();
                let hits = self
                    .writer_hits(name, &change.columns)
                    .into_iter()
                    .chain(self.source_hits(sources, &[]));
                sorted(hits.collect())
            }
            // Sinks with this contract now write different values, for example under a new mask.
            ItemKind::Contract if change.rule.group == RuleGroup::Governance => {
                let hits = self
                    .contract_hits(name, &change.columns)
                    .into_iter()
                    .chain(self.writer_hits(name, &change.columns));
                sorted(hits.collect())
            }
            ItemKind::Contract => self.contract_hits(name, &change.columns),
            ItemKind::Step => self.step_hits(name, &[]),
            // Drift affects consumers of the sink, or of the columns that the step computes.
            ItemKind::Scenario if change.rule.id == P001.id => {
                let hits = self
                    .sink_hits(name, &change.part)
                    .into_iter()
                    .chain(self.stage_hits(name, &change.part));
                sorted(hits.collect())
            }
            // A lost output column affects the sources that read the file.
            ItemKind::Scenario if [P002.id, P003.id].contains(&change.rule.id) => {
                self.sink_hits(name, sink())
            }
            ItemKind::Scenario if is_about_inferred_contract(change) => {
                self.sink_hits(name, sink())
            }
            ItemKind::Scenario if change.rule.id == R005.id => self.switch_hits(name, sink()),
            ItemKind::Scenario if change.rule.id == P004.id => self.row_hits(name, &change.part),
            ItemKind::Scenario => match change.rule.group {
                RuleGroup::Delivery | RuleGroup::Governance => {
                    let hits = self
                        .sink_hits(name, sink())
                        .into_iter()
                        .chain(self.own_sink_hits(name, sink()));
                    sorted(hits.collect())
                }
                // Only the values of some columns changed.
                _ if !change.columns.is_empty() => {
                    self.column_hits(name, &change.part, &change.columns)
                }
                _ => self.row_hits(name, &change.part),
            },
        }
    }

    /// The consumers of a sink's output. An empty name includes all sinks of the scenario.
    #[must_use]
    pub fn sink_hits(&self, scenario: &str, sink: &str) -> Vec<ImpactHit> {
        self.hits_of_sinks(scenario, |_, node| {
            sink.is_empty() || base_name(&node.name) == base_name(sink)
        })
    }

    /// Hits for the changed sink itself. An empty name includes all sinks of the scenario.
    fn own_sink_hits(&self, scenario: &str, name: &str) -> Vec<ImpactHit> {
        let plans = self
            .own_plans()
            .filter(|(_, plan)| plan.pipeline.scenario == scenario);
        let sinks =
            plans.flat_map(|(_, plan)| plan.pipeline.sinks.iter().map(move |sink| (plan, sink)));
        let wanted =
            sinks.filter(|(_, sink)| name.is_empty() || base_name(&sink.name) == base_name(name));
        wanted
            .map(|(plan, sink)| self.hit(plan, &sink.origin, base_name(&sink.name), "", 0))
            .collect()
    }

    /// The consumers of a sink, and of the later sinks that receive the rows its condition does not
    /// match.
    fn switch_hits(&self, scenario: &str, sink: &str) -> Vec<ImpactHit> {
        self.hits_of_sinks(scenario, |pipeline, node| {
            let Some(at) = pipeline
                .sinks
                .iter()
                .position(|other| base_name(&other.name) == base_name(sink))
            else {
                return false;
            };
            let is_later = pipeline
                .sinks
                .iter()
                .skip(at)
                .any(|other| std::ptr::eq(other, node))
                && matches!(node.route, RowRoute::When(_));
            let has_same_input = pipeline
                .sinks
                .get(at)
                .is_some_and(|sink| sink.input == node.input);
            base_name(&node.name) == base_name(sink)
                || (has_same_input && (is_later || node.route == RowRoute::Otherwise))
        })
    }

    /// The downstream consumers of a source, step or sink. An empty name includes the whole
    /// scenario.
    fn row_hits(&self, scenario: &str, part: &str) -> Vec<ImpactHit> {
        let mut hits: BTreeSet<ImpactHit> = BTreeSet::new();
        for (_, plan) in self
            .own_plans()
            .filter(|(_, plan)| plan.pipeline.scenario == scenario)
        {
            let node = plan.pipeline.nodes.iter().find(|node| node.name == part);
            hits.extend(
                node.map(|node| self.hit(plan, &node.origin, base_name(&node.name), "", 0)),
            );
        }
        hits.extend(self.hits_of_sinks(scenario, |pipeline, sink| {
            part.is_empty()
                || base_name(&sink.name) == part
                || sink.route == RowRoute::Invalid
                || reads_from(pipeline, sink.input, part)
        }));
        sorted(hits)
    }

    /// The consumers of the outputs of some sinks.
    fn hits_of_sinks(
        &self,
        scenario: &str,
        is_wanted: impl Fn(&Pipeline, &SinkNode) -> bool,
    ) -> Vec<ImpactHit> {
        let mut hits = BTreeSet::new();
        let mut start = ColumnsToTrace::new();
        for (_, plan) in self
            .own_plans()
            .filter(|(_, plan)| plan.pipeline.scenario == scenario)
        {
            for sink in plan
                .pipeline
                .sinks
                .iter()
                .filter(|sink| is_wanted(plan.pipeline, sink))
            {
                for (reader, source) in self.readers(plan, sink) {
                    let columns =
                        whole_columns(sink.columns.iter().map(|column| column.name.as_str()));
                    start.entry(reader).or_default().insert(source, columns);
                }
            }
        }

        self.trace(start, TraceMode::WholeRows, 1, &mut hits);
        sorted(hits)
    }

    /// The locations that use the columns which a step computes.
    #[must_use]
    pub fn stage_hits(&self, scenario: &str, name: &str) -> Vec<ImpactHit> {
        self.column_hits(scenario, name, &[])
    }

    /// The locations that use some of the columns which a step computes, or all if `columns` is
    /// empty.
    fn column_hits(&self, scenario: &str, name: &str, columns: &[String]) -> Vec<ImpactHit> {
        let mut nodes = Vec::new();
        for (plan_index, plan) in self
            .own_plans()
            .filter(|(_, plan)| plan.pipeline.scenario == scenario)
        {
            let named = plan
                .pipeline
                .nodes
                .iter()
                .enumerate()
                .filter(|(_, node)| node.name == name);
            nodes.extend(named.map(|(index, _)| (plan_index, index)));
        }
        self.node_hits(nodes.into_iter(), columns)
    }
}

/// Whether a node is the named node or downstream of it.
fn reads_from(pipeline: &Pipeline, id: NodeId, name: &str) -> bool {
    let Some(node) = pipeline.nodes.get(id.index()) else {
        return false;
    };
    // Inputs have smaller IDs than their node, so the recursion terminates.
    node.name == name
        || match &node.kind {
            NodeKind::Source(_) => false,
            NodeKind::Rows(rows) => reads_from(pipeline, rows.input, name),
            NodeKind::Query(query) => query
                .views
                .iter()
                .any(|(_, view)| reads_from(pipeline, *view, name)),
        }
}
