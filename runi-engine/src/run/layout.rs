//! Groups the nodes of a pipeline into trees.
//!
//! A *tree* is a source or a `select` with all row-level steps that follow it, up to the next
//! `select`. Batches are pushed through all stages of a tree. Feeds send them from one tree to
//! another, unless a `select` scans the files of a source itself.

use super::connect::missing;
use crate::error::EngineError;
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, SourceNode};

/// The trees of a pipeline, in topological order of their roots.
#[derive(Debug)]
pub(crate) struct PipelineLayout {
    pub(crate) trees: Vec<TreeLayout>,
    /// The tree of each node.
    pub(crate) tree_of: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct TreeLayout {
    /// A source or a `select`.
    pub(crate) root: NodeId,
    /// All nodes, with parents before their children.
    pub(crate) nodes: Vec<NodeId>,
    /// The trees that must end first: those of the sources that contracts of this tree refer to,
    /// and of the sources that its `select` scans once they are checked.
    pub(crate) waits_for: Vec<usize>,
}

impl PipelineLayout {
    /// # Errors
    ///
    /// If a step comes before its input, which is a bug.
    pub(crate) fn new(pipeline: &Pipeline) -> Result<Self, EngineError> {
        let mut trees: Vec<TreeLayout> = Vec::new();
        let mut tree_of: Vec<usize> = Vec::with_capacity(pipeline.nodes.len());
        for node in &pipeline.nodes {
            let tree = match &node.kind {
                NodeKind::Rows(rows) => {
                    let tree = tree_of.get(rows.input.index()).copied();
                    tree.ok_or_else(|| missing("the input of a step"))?
                }
                NodeKind::Source(_) | NodeKind::Query(_) => {
                    trees.push(TreeLayout {
                        root: node.id,
                        nodes: Vec::new(),
                        waits_for: Vec::new(),
                    });
                    trees.len() - 1
                }
            };
            tree_of.push(tree);
            if let Some(tree) = trees.get_mut(tree) {
                tree.nodes.push(node.id);
            }
        }

        let mut layout = Self { trees, tree_of };
        for tree in 0..layout.trees.len() {
            let waits_for = layout
                .references(pipeline, tree)
                .into_iter()
                .filter(|other| *other != tree)
                .collect();
            if let Some(tree) = layout.trees.get_mut(tree) {
                tree.waits_for = waits_for;
            }
        }
        Ok(layout)
    }

    /// The index of the tree that has `node`.
    pub(crate) fn tree(&self, node: NodeId) -> Result<usize, EngineError> {
        let tree = self.tree_of.get(node.index()).copied();
        tree.ok_or_else(|| missing("a tree"))
    }

    /// The trees of the sources that contracts of `tree` refer to.
    fn references(&self, pipeline: &Pipeline, tree: usize) -> Vec<usize> {
        let Some(layout) = self.trees.get(tree) else {
            return Vec::new();
        };

        let mut contracts = Vec::new();
        for id in &layout.nodes {
            let Some(node) = pipeline.nodes.get(id.index()) else {
                continue;
            };
            contracts.extend(node.contract.iter());
            if let NodeKind::Source(source) = &node.kind {
                contracts.extend(source.contract.iter());
            }
            contracts.extend(
                pipeline
                    .sinks
                    .iter()
                    .filter(|s| s.input == *id && s.route != RowRoute::Invalid)
                    .filter_map(|s| s.contract.as_ref()),
            );
        }

        let mut trees: Vec<usize> = contracts
            .iter()
            .flat_map(|binding| &binding.contract.references)
            .filter_map(|reference| source_with_contract(pipeline, &reference.contract))
            .filter_map(|id| self.tree_of.get(id.index()).copied())
            .collect();
        trees.sort_unstable();
        trees.dedup();
        trees
    }
}

/// The first source with this contract.
pub(crate) fn source_with_contract(pipeline: &Pipeline, contract: &str) -> Option<NodeId> {
    let has_contract = |source: &SourceNode| {
        source
            .contract
            .as_ref()
            .is_some_and(|binding| binding.contract.name == contract)
    };
    pipeline
        .sources()
        .find(|(_, source)| has_contract(source))
        .map(|(node, _)| node.id)
}

/// The row-level steps that read `node`.
pub(crate) fn children(pipeline: &Pipeline, node: NodeId) -> Vec<NodeId> {
    pipeline
        .nodes
        .iter()
        .filter(|other| matches!(&other.kind, NodeKind::Rows(rows) if rows.input == node))
        .map(|other| other.id)
        .collect()
}
