//! Projection and predicate pushdown: finds the columns and rows of each view that can affect the
//! outputs, from the sinks back to the sources.
//!
//! A connector gets the result as one [`SourceDemand`]. Its [`scope`] is part of the meaning of a
//! scenario, so it also applies to streams, and to runs without pushdown.

use super::build::CompiledStages;
use super::checkpoint::ResumePoint;
use super::tree::{NodeStage, StageTree};
use crate::error::EngineError;
use crate::steps::{Demand, Predicate};
use arrow::datatypes::Schema;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, Literal};
use runi_io::redaction::SourcePrivacy;
use runi_io::source::{ColumnComparison, Comparator, SourceDemand, contract_schema};
use runi_model::contract::Contract;
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, RowAction, RowRoute, RowsNode, SourceNode,
};
use runi_sql::{DataFusionEngine, EvaluationContext, QuerySession};
use std::collections::{BTreeMap, BTreeSet};

/// What the consumers of a view need, one entry for each of them.
#[derive(Debug, Default)]
pub(super) struct ViewDemand {
    /// The stages of its own tree, and `select`s in other processes.
    pub(super) stages: Vec<Demand>,
    /// The scans of `select`s in this process.
    pub(super) scans: Vec<Demand>,
    /// What it takes to recognize the rows that `since=` has delivered before.
    pub(super) cursor: Option<Demand>,
    pub(super) is_read_remotely: bool,
    pub(super) cleared_filters: ClearedFilters,
}

/// Which consumers of a source have lost their predicates, because it needs all of its rows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClearedFilters {
    pub(super) of_stages: bool,
    pub(super) of_scans: bool,
}

/// Whether any of the `demands` has a predicate.
pub(super) fn has_filter(demands: &[Demand]) -> bool {
    demands.iter().any(|demand| !demand.predicates.is_empty())
}

impl ViewDemand {
    pub(super) fn total(&self) -> Demand {
        Demand::union(self.stages.iter().chain(&self.scans).chain(&self.cursor))
    }

    /// The columns whose values reach a step or an output.
    pub(super) fn used_columns(&self) -> BTreeSet<usize> {
        Demand::union(self.stages.iter().chain(&self.scans)).columns
    }

    fn need_all_rows(&mut self) {
        self.cleared_filters = ClearedFilters {
            of_stages: has_filter(&self.stages),
            of_scans: has_filter(&self.scans),
        };

        let demands = self.stages.iter_mut().chain(&mut self.scans);
        demands.for_each(|demand| demand.predicates.clear());
    }
}

/// The demand of every node.
pub(super) type Demands = BTreeMap<NodeId, ViewDemand>;

/// Optimizes the `select`s, and returns the demands. With `narrows_queries`, a `select` does not
/// compute the columns that nothing reads.
///
/// # Errors
///
/// If a `select` cannot be optimized.
pub(super) fn analyze(
    pipeline: &Pipeline,
    compiled: &mut CompiledStages,
    session: &QuerySession,
    narrows_queries: bool,
) -> Result<Demands, EngineError> {
    let mut demands = Demands::new();
    let width = |node: &NodeId| {
        let schema = compiled.schemas.get(node);
        schema.map_or(0, |schema| schema.fields().len())
    };

    // Consumers come after their inputs.
    for node in pipeline.nodes.iter().rev() {
        let tree = compiled.layout.tree_of.get(node.id.index());
        let tree = tree.and_then(|tree| compiled.trees.get(*tree));
        let Some((tree, stage)) = tree.and_then(|tree| Some((tree, tree.stages.get(&node.id)?)))
        else {
            continue;
        };

        let demand = demands.entry(node.id).or_default();
        if let Some(schema) = compiled.schemas.get(&node.id) {
            add_own_demand(pipeline, node, stage, schema, demand);
        }
        let mut input = demand.total();

        let input_width = match &node.kind {
            NodeKind::Rows(rows) => width(&rows.input),
            NodeKind::Source(_) | NodeKind::Query(_) => width(&node.id),
        };
        if let Some(step) = &stage.step {
            // Without a source record, the quarantine shows the current values.
            input = if step.step.can_reject() && !keeps_records(pipeline, tree, node) {
                Demand::all(input_width)
            } else {
                step.step.input_demand(input)
            };
        }

        match &node.kind {
            NodeKind::Source(_) => {}
            NodeKind::Rows(rows) => demands.entry(rows.input).or_default().stages.push(input),
            NodeKind::Query(query) => {
                let Some(planned) = compiled.queries.get_mut(&node.id) else {
                    continue;
                };

                let is_remote = planned.remote.is_some();
                let needed = (narrows_queries && !is_remote).then_some(&input.columns);
                let scans = planned.query.optimize(session, needed)?;

                for (name, view) in &query.views {
                    let demand = demands.entry(*view).or_default();
                    if is_remote {
                        demand.stages.push(Demand::all(width(view)));
                        demand.is_read_remotely = true;
                        continue;
                    }

                    let scans = scans.iter().filter(|scan| scan.view == *name);
                    demand.scans.extend(scans.map(|scan| Demand {
                        columns: scan.columns.iter().copied().collect(),
                        // The number of pruned rows would tell something about small groups.
                        predicates: match query.min_group {
                            Some(_) => Vec::new(),
                            None => scan.predicates.clone(),
                        },
                    }));
                }
            }
        }
    }
    Ok(demands)
}

/// Adds what a node needs of its own output, apart from the contract of a source.
fn add_own_demand(
    pipeline: &Pipeline,
    node: &PipelineNode,
    stage: &NodeStage,
    schema: &Schema,
    demand: &mut ViewDemand,
) {
    let width = schema.fields().len();
    if !stage.sinks.is_empty() || node.contract.is_some() {
        demand.stages.push(Demand::all(width));
    }
    if stage.new_rows.is_some() {
        demand.cursor = Some(Demand::all(width));
    }

    for delivery in &stage.deliveries {
        demand.stages.push(Demand {
            columns: delivery.columns(schema).collect(),
            predicates: Vec::new(),
        });
    }
    for collector in &stage.collectors {
        demand.stages.push(Demand {
            columns: [collector.index()].into(),
            predicates: Vec::new(),
        });
    }

    if let NodeKind::Source(source) = &node.kind {
        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        // The number of pruned rows would tell something about sensitive values.
        let is_sensitive = !node.sensitive.is_empty();
        if is_sensitive || source.reads_only_new() || checks_all_rows(pipeline, contract) {
            demand.need_all_rows();
        }
    }
}

/// Whether the rows that reach a `node` of this `tree` still know their source records.
fn keeps_records(pipeline: &Pipeline, tree: &StageTree, node: &PipelineNode) -> bool {
    let mut current = node;
    while let NodeKind::Rows(rows) = &current.kind
        && let Some(input) = pipeline.nodes.get(rows.input.index())
    {
        // Rows that wait for the contract of a step may be spooled.
        if input.contract.is_some() {
            return false;
        }
        current = input;
    }
    current.id == tree.root && matches!(current.kind, NodeKind::Source(_))
}

/// The demand of each source before the stages are compiled, which is only its [`scope`].
pub(super) fn scopes(
    pipeline: &Pipeline,
    evaluation: &EvaluationContext,
    start: Option<&ResumePoint>,
    verifies_statistics: bool,
) -> BTreeMap<NodeId, SourceDemand> {
    let demand = |node, source: &SourceNode| SourceDemand {
        verifies_statistics: verifies_statistics || source.disables_pushdown,
        ..SourceDemand::within(scope(pipeline, node, evaluation, start))
    };
    let sources = pipeline.sources();
    sources
        .map(|(node, source)| (node.id, demand(node, source)))
        .collect()
}

/// The [scope](SourceDemand::scope) of a source: the low-water mark of `since=COLUMN`, or the
/// comparisons of a first `keep where`. Empty if all rows matter, for example because they are
/// counted.
pub(super) fn scope(
    pipeline: &Pipeline,
    node: &PipelineNode,
    evaluation: &EvaluationContext,
    start: Option<&ResumePoint>,
) -> Vec<ColumnComparison> {
    let NodeKind::Source(source) = &node.kind else {
        return Vec::new();
    };
    let contract = source.contract.as_ref().map(|binding| &binding.contract);
    let Some(contract) = contract.filter(|_| !checks_all_rows(pipeline, contract)) else {
        return Vec::new();
    };

    // A cursor must see the rows that a filter drops, because they may have passed it before.
    if source.since.is_some() {
        return Vec::from_iter(start.and_then(|start| start.pushdown(&node.name)));
    }

    let Some(step) = only_step(pipeline, node.id).filter(|step| step.when.is_empty()) else {
        return Vec::new();
    };
    let Some(RowAction::KeepWhere(condition)) = step.actions.first() else {
        return Vec::new();
    };

    let schema = contract_schema(contract);
    let engine = DataFusionEngine::shared();
    let conjuncts = engine.conjuncts(condition, &schema, &step.bindings, evaluation);
    let comparisons = conjuncts.iter().filter_map(|it| comparison(it, &schema));
    let mut comparisons: Vec<ColumnComparison> = comparisons.collect();

    // A sink retracts the keys of the rows that the filter drops.
    let retractions = pipeline.sinks.iter().flat_map(|sink| &sink.retractions);
    for input in retractions.filter(|input| input.node == node.name) {
        comparisons.retain(|found| input.interval_column.as_ref() == Some(&found.column));
    }
    comparisons
}

/// Whether a threshold, an assertion or a reference needs all rows of the source with `contract`.
pub(super) fn checks_all_rows<'p>(pipeline: &'p Pipeline, contract: Option<&Contract>) -> bool {
    let contracts = |node: &'p PipelineNode| {
        let of_source = if let NodeKind::Source(source) = &node.kind {
            source.contract.as_ref()
        } else {
            None
        };
        node.contract.iter().chain(of_source)
    };

    let is_measured = contract.is_some_and(|contract| contract.freshness.is_some())
        || !pipeline.quality.is_empty()
        || !pipeline.asserts.is_empty();
    let bindings = pipeline.nodes.iter().flat_map(contracts).chain(
        pipeline
            .sinks
            .iter()
            .filter_map(|sink| sink.contract.as_ref()),
    );
    let is_referenced = bindings
        .flat_map(|binding| &binding.contract.references)
        .any(|reference| contract.is_some_and(|contract| reference.contract == contract.name));

    is_measured || is_referenced
}

/// The step that reads a source, if no other step, check or sink does.
fn only_step(pipeline: &Pipeline, id: NodeId) -> Option<&RowsNode> {
    let is_written = pipeline
        .sinks
        .iter()
        .any(|sink| sink.input == id && sink.route != RowRoute::Invalid);
    let is_checked = pipeline.checks.iter().any(|check| check.input == id);
    if is_written || is_checked {
        return None;
    }

    let mut readers = pipeline.nodes.iter().filter(|node| match &node.kind {
        NodeKind::Source(_) => false,
        NodeKind::Rows(rows) => rows.input == id,
        NodeKind::Query(query) => query.views.iter().any(|(_, view)| *view == id),
    });
    match (readers.next().map(|node| &node.kind), readers.next()) {
        (Some(NodeKind::Rows(step)), None) => Some(step),
        _ => None,
    }
}

/// Narrows the [`scopes`] of the sources to their `demands`.
pub(super) fn for_connectors(
    pipeline: &Pipeline,
    compiled: &CompiledStages,
    demands: &Demands,
    scopes: &BTreeMap<NodeId, SourceDemand>,
    privacy: &SourcePrivacy,
) -> BTreeMap<NodeId, SourceDemand> {
    let of_tree = |tree: &StageTree| {
        let node = pipeline.nodes.get(tree.root.index())?;
        let NodeKind::Source(source) = &node.kind else {
            return None;
        };

        // The digest of a read has no key. If it covered only a few cells, it would confirm a guess.
        if privacy.has_sensitive(&node.name) {
            return None;
        }

        let root = tree.stages.get(&tree.root)?;
        if source.disables_pushdown || source.reads_only_new() || !root.collectors.is_empty() {
            return None;
        }

        let schema = compiled.schemas.get(&tree.root)?;
        let mut demand = demands.get(&tree.root)?.total();
        let contract = &root.contract.as_ref()?.stage;
        demand.columns.extend(contract.columns_of_row_rules(schema));

        let fields = schema.fields().iter().enumerate();
        let unused = fields.filter(|(index, _)| !demand.columns.contains(index));
        let scoped = scopes.get(&tree.root)?;
        let predicates = demand.predicates.iter();
        let predicates = predicates.filter_map(|it| comparison(it, schema));
        Some((
            tree.root,
            SourceDemand {
                unused_fields: unused.map(|(_, field)| field.name().clone()).collect(),
                needs_whole_records: tree.can_reject_after_root(),
                predicates: predicates.filter(|it| !scoped.scope.contains(it)).collect(),
                ..scoped.clone()
            },
        ))
    };

    let mut narrowed = scopes.clone();
    narrowed.extend(compiled.trees.iter().filter_map(of_tree));
    narrowed
}

fn comparison(predicate: &Predicate, schema: &Schema) -> Option<ColumnComparison> {
    let binary = predicate.downcast_ref::<BinaryExpr>()?;
    let operator = match binary.op() {
        Operator::Eq => Comparator::Equal,
        Operator::Lt => Comparator::Less,
        Operator::LtEq => Comparator::LessOrEqual,
        Operator::Gt => Comparator::Greater,
        Operator::GtEq => Comparator::GreaterOrEqual,
        _ => return None,
    };

    let (column, value, operator) = match binary.left().downcast_ref::<Column>() {
        Some(column) => (column, binary.right(), operator),
        None => (
            binary.right().downcast_ref::<Column>()?,
            binary.left(),
            operator.swapped(),
        ),
    };
    let value = value.downcast_ref::<Literal>()?.value();
    let field = schema.fields().get(column.index())?;

    let is_comparable = !value.is_null() && value.data_type() == *field.data_type();
    Some(ColumnComparison {
        column: field.name().clone(),
        operator,
        value: value.to_array().ok().filter(|_| is_comparable)?,
        or_null: false,
    })
}
