//! Searches for the cheapest join tree without cross joins.
//!
//! Small graphs use dynamic programming over subsets (DPsub in [Moerkotte and Neumann, 2006]), and
//! large ones greedy operator ordering ([Fegaras, 1998]).
//!
//! [Moerkotte and Neumann, 2006]: https://dl.acm.org/doi/10.5555/1182635.1164207
//! [Fegaras, 1998]: https://doi.org/10.1007/BFb0054528

use super::cardinality::JoinGraph;

/// The most relations for the exhaustive search, which takes up to 3ⁿ steps.
const EXHAUSTIVE_LIMIT: usize = 12;
/// Estimates are rough, so another order must cost less than this fraction of the written one.
const REQUIRED_COST_RATIO: f64 = 0.9;

/// A bit for each relation of a region.
pub(super) type RelationSet = u128;

pub(super) fn singleton(relation: usize) -> RelationSet {
    1 << relation
}

/// The indices of the relations in a set, in ascending order.
pub(super) fn members(mut set: RelationSet) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = (set != 0).then_some(set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(first)
    })
}

/// An order of joins. It does not say which input is the build side.
#[derive(Debug, Clone)]
pub(super) enum JoinTree {
    Relation(usize),
    Join(Box<JoinTree>, Box<JoinTree>),
}

impl JoinTree {
    pub(super) fn join(left: Self, right: Self) -> Self {
        Self::Join(Box::new(left), Box::new(right))
    }

    pub(super) fn relations(&self) -> RelationSet {
        match self {
            Self::Relation(index) => singleton(*index),
            Self::Join(left, right) => left.relations() | right.relations(),
        }
    }

    fn cost(&self, graph: &JoinGraph) -> f64 {
        let Self::Join(left, right) = self else {
            return 0.0;
        };
        let rows = |tree: &Self| graph.rows(tree.relations());
        left.cost(graph) + right.cost(graph) + join_cost(rows(left), rows(right), rows(self))
    }
}

/// The cost of a hash join with these row counts. Inserting a row costs twice as much as probing.
fn join_cost(left: f64, right: f64, output: f64) -> f64 {
    2.0 * left.min(right) + left.max(right) + output
}

pub(super) fn choose_order(graph: &JoinGraph, written: JoinTree) -> JoinTree {
    let best = if graph.relation_count() <= EXHAUSTIVE_LIMIT {
        search_exhaustively(graph)
    } else {
        search_greedily(graph)
    };

    match best {
        Some(best) if best.cost(graph) < REQUIRED_COST_RATIO * written.cost(graph) => best,
        _ => written,
    }
}

/// The cheapest way to join a set of relations.
#[derive(Clone, Copy)]
struct Subplan {
    rows: f64,
    cost: f64,
    /// The relations of one input.
    left: usize,
}

fn search_exhaustively(graph: &JoinGraph) -> Option<JoinTree> {
    // The index is a set of relations. Sets that need a cross join have no plan.
    let mut best: Vec<Option<Subplan>> = vec![None; 1 << graph.relation_count()];
    for relation in 0..graph.relation_count() {
        best[1 << relation] = Some(Subplan {
            rows: graph.rows(singleton(relation)),
            cost: 0.0,
            left: 0,
        });
    }

    for set in 1..best.len() {
        // The lowest relation is always on the left, so that each split is visited once.
        let others = set & (set - 1);
        let mut right = others;
        while right != 0 {
            let left = set ^ right;
            if let (Some(a), Some(b)) = (best[left], best[right])
                && graph.can_join(left as RelationSet, right as RelationSet)
            {
                let known = best[set];
                let rows = known.map_or_else(|| graph.rows(set as RelationSet), |plan| plan.rows);
                let cost = a.cost + b.cost + join_cost(a.rows, b.rows, rows);
                if known.is_none_or(|plan| cost < plan.cost) {
                    best[set] = Some(Subplan { rows, cost, left });
                }
            }
            right = (right - 1) & others;
        }
    }

    best_tree(&best, best.len() - 1)
}

fn best_tree(best: &[Option<Subplan>], set: usize) -> Option<JoinTree> {
    if set.is_power_of_two() {
        return Some(JoinTree::Relation(set.trailing_zeros() as usize));
    }
    let left = best[set]?.left;
    Some(JoinTree::join(
        best_tree(best, left)?,
        best_tree(best, set ^ left)?,
    ))
}

/// Repeatedly joins the two trees with the smallest result.
fn search_greedily(graph: &JoinGraph) -> Option<JoinTree> {
    let mut forest = Forest::default();
    for relation in 0..graph.relation_count() {
        forest.add(JoinTree::Relation(relation), graph);
    }

    while forest.trees.len() > 1 {
        let candidates = forest.candidates.iter();
        let &Candidate { left, right, .. } = candidates.min_by(|a, b| a.rows.total_cmp(&b.rows))?;
        let tree = JoinTree::join(forest.remove(left)?, forest.remove(right)?);
        forest.add(tree, graph);
    }
    forest.trees.pop().map(|(_, tree)| tree)
}

/// The trees of the greedy search, and all possible joins of two of them.
#[derive(Default)]
struct Forest {
    trees: Vec<(RelationSet, JoinTree)>,
    candidates: Vec<Candidate>,
}

struct Candidate {
    left: RelationSet,
    right: RelationSet,
    rows: f64,
}

impl Forest {
    fn add(&mut self, tree: JoinTree, graph: &JoinGraph) {
        let right = tree.relations();
        for &(left, _) in &self.trees {
            if graph.can_join(left, right) {
                let rows = graph.rows(left | right);
                self.candidates.push(Candidate { left, right, rows });
            }
        }
        self.trees.push((right, tree));
    }

    fn remove(&mut self, relations: RelationSet) -> Option<JoinTree> {
        self.candidates
            .retain(|join| join.left != relations && join.right != relations);
        let index = self.trees.iter().position(|(set, _)| *set == relations)?;
        Some(self.trees.remove(index).1)
    }
}
