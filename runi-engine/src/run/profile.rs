//! The profile of a run: what each stage and each operator of a `select` has done.
//!
//! A profile never contains row values (`details`). It is only returned to the caller, and is not
//! part of the run record.

mod details;

use super::executor::Executor;
use super::meter::StageMeter;
use super::tree::NodeStage;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use details::Vocabulary;
use runi_model::ir::{NodeId, NodeKind, PipelineNode, QueryNode};
use runi_model::record::StageKind;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The executed plan of one run, with its metrics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RunProfile {
    pub run_id: String,
    /// Each stage comes after its inputs.
    pub stages: Vec<StageProfile>,
}

/// A source, a step, a contract or a sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StageProfile {
    /// The name of the stage in the run record.
    pub name: String,
    pub kind: StageKind,
    /// The names of the stages whose rows it reads.
    pub inputs: Vec<String>,
    #[serde(flatten)]
    pub metrics: OperatorMetrics,
    pub quarantined: u64,
    pub filtered: u64,
    /// The root operator of a `select`. `None` if it did not start, or ran in another process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<OperatorProfile>,
    /// Whether the operators of `plan` have no metrics, because these could reveal
    /// sensitive values or small groups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withholds_counts: bool,
    /// Only for a source whose rows are in Parquet files, unless pushdown is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parquet: Option<ParquetProfile>,
}

/// How a source has read its Parquet files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ParquetProfile {
    /// Whether `select`s scan the files directly. Each scan has its own metrics.
    pub is_scanned: bool,
    /// `None` without a contract, or if it is withheld.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<RuleProfile>,
    /// Why a filter could not prune the source. This does not apply to direct scans.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_pruned: Option<PruningObstacle>,
}

/// Which rules of a source had to read its rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RuleProfile {
    /// The number of rules that types, statistics or the writer of the files have proven.
    pub proven: u64,
    /// The names of the rules that were evaluated, such as `key:id`.
    pub checked: Vec<String>,
}

/// Why a source decodes the rows that a filter drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PruningObstacle {
    /// The number of pruned rows could reveal sensitive values.
    SensitiveColumns,
    /// `@assert`, `@quality`, `@freshness`, `since=` or a reference needs all rows.
    WholeSourceCheck,
    /// The checked rules need all rows.
    UnprovenRules,
    /// Another step or a sink needs all rows.
    UnfilteredReader,
}

impl ParquetProfile {
    /// Leaves out what depends on statistics. A proof can tell that all values are equal.
    fn without_proofs(self) -> Self {
        let is_static = |obstacle: &PruningObstacle| {
            matches!(
                obstacle,
                PruningObstacle::SensitiveColumns | PruningObstacle::WholeSourceCheck
            )
        };
        Self {
            is_scanned: self.is_scanned,
            rules: None,
            not_pruned: self.not_pruned.filter(is_static),
        }
    }
}

/// A physical operator of a `select`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OperatorProfile {
    /// Such as `HashJoin`.
    pub name: String,
    /// Such as `on: (id = customer_id)`. Constants that the query does not spell out are `?`.
    pub details: Vec<String>,
    #[serde(flatten)]
    pub metrics: OperatorMetrics,
    pub inputs: Vec<OperatorProfile>,
}

/// The metrics of a stage or an operator, summed over all workers. `None` means that a value was
/// not measured, or is withheld.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct OperatorMetrics {
    /// Output rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// The optimizer's estimate of `rows`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated_rows: Option<u64>,
    /// The computing time in microseconds, without that of the inputs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_read: Option<u64>,
    /// Rows that were skipped without being decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pruned_rows: Option<u64>,
    /// The Parquet row groups of a scan, including the pruned ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_groups: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pruned_row_groups: Option<u64>,
    /// The number of spill files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spills: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spilled_bytes: Option<u64>,
}

impl OperatorProfile {
    /// The time of this operator and all below it, in microseconds.
    fn total_time_us(&self) -> u64 {
        let inputs: u64 = self.inputs.iter().map(Self::total_time_us).sum();
        self.metrics.time_us.unwrap_or(0) + inputs
    }

    /// This includes the times, because they tell whether an operator has received rows.
    fn clear_metrics(&mut self) {
        self.metrics = OperatorMetrics::default();
        self.inputs.iter_mut().for_each(Self::clear_metrics);
    }
}

/// Reads the metrics of a run that has ended. Call it before [`Executor::take_inputs`].
pub(super) fn collect(executor: &Executor) -> RunProfile {
    let sensitive = sensitive_views(executor);
    let has_min_group = executor.pipeline.nodes.iter().any(|node| match &node.kind {
        NodeKind::Query(query) => query.min_group.is_some(),
        NodeKind::Source(_) | NodeKind::Rows(_) => false,
    });
    let shows_proofs = executor.pipeline.raw_quarantine || (sensitive.is_empty() && !has_min_group);
    let mut stages = Vec::new();

    for node in &executor.pipeline.nodes {
        let Some(stage) = node_stage(executor, node.id) else {
            continue;
        };

        let mut inputs: Vec<String> = inputs_of(node)
            .into_iter()
            .filter_map(|input| output_stage(node_stage(executor, input)?))
            .collect();
        for meter in stage.meters() {
            let mut profile = stage_profile(meter, inputs.clone());
            if profile.kind != StageKind::Sink {
                inputs = vec![profile.name.clone()];
            }

            match (&node.kind, profile.kind) {
                (NodeKind::Source(_), _) if Arc::ptr_eq(meter, &stage.meter) => {
                    profile.metrics.bytes_read = bytes_read(executor, node.id);
                    profile.parquet = executor.parquet_profile(node.id);
                    if !shows_proofs {
                        profile.parquet = profile.parquet.map(ParquetProfile::without_proofs);
                    }
                }
                (NodeKind::Query(query), StageKind::Query) => {
                    let is_private = query.min_group.is_some() || sensitive.contains(&node.id);
                    let withholds_counts = is_private && !executor.pipeline.raw_quarantine;
                    if let Some(plan) = executor.executed_plan(node.id) {
                        add_operators(&mut profile, plan.as_ref(), query, withholds_counts);
                    }
                }
                _ => {}
            }
            stages.push(profile);
        }
    }

    RunProfile {
        run_id: executor.context.run_id.clone(),
        stages,
    }
}

fn node_stage(executor: &Executor, node: NodeId) -> Option<&NodeStage> {
    let mut trees = executor.trees.iter();
    trees.find_map(|tree| tree.stages.get(&node))
}

fn inputs_of(node: &PipelineNode) -> Vec<NodeId> {
    match &node.kind {
        NodeKind::Source(_) => Vec::new(),
        NodeKind::Rows(rows) => vec![rows.input],
        NodeKind::Query(query) => {
            let views: BTreeSet<NodeId> = query.views.iter().map(|(_, view)| *view).collect();
            views.into_iter().collect()
        }
    }
}

/// The name of the stage from which other steps get the rows of a view. The checks of a scenario
/// only apply to the rows of its sinks.
fn output_stage(stage: &NodeStage) -> Option<String> {
    let is_for_sinks = |meter: &Arc<StageMeter>| {
        let checks = stage.checks.iter().map(|checks| &checks.meter);
        let mut meters = checks.chain(stage.sinks.iter().map(|sink| &sink.meter));
        meters.any(|other| Arc::ptr_eq(other, meter))
    };

    let last = stage
        .meters()
        .into_iter()
        .rfind(|meter| !is_for_sinks(meter));
    last.map(|meter| meter.name().to_owned())
}

/// The views that are derived from a source with sensitive columns. Dropping these columns is not
/// enough, because they may have selected the rows.
fn sensitive_views(executor: &Executor) -> BTreeSet<NodeId> {
    let mut sensitive = BTreeSet::new();
    for node in &executor.pipeline.nodes {
        let has_labels = match node.kind {
            // This includes the labels that are stored with a dataset.
            NodeKind::Source(_) => executor.context.privacy.has_sensitive(&node.name),
            NodeKind::Rows(_) | NodeKind::Query(_) => !node.sensitive.is_empty(),
        };
        let inputs = inputs_of(node);
        if has_labels || inputs.iter().any(|input| sensitive.contains(input)) {
            sensitive.insert(node.id);
        }
    }
    sensitive
}

/// `None` if the source has not reported its files, for example because it failed.
fn bytes_read(executor: &Executor, source: NodeId) -> Option<u64> {
    executor.bytes_read(source).or_else(|| {
        let sizes = executor
            .inputs_of(source)
            .into_iter()
            .map(|file| file.bytes);
        sizes.reduce(u64::saturating_add)
    })
}

fn stage_profile(meter: &StageMeter, inputs: Vec<String>) -> StageProfile {
    let record = meter.record();
    let time_us = u64::try_from(meter.busy().as_micros()).unwrap_or(u64::MAX);

    StageProfile {
        kind: record.kind,
        inputs,
        metrics: OperatorMetrics {
            rows: Some(record.passed),
            time_us: (time_us > 0).then_some(time_us),
            pruned_rows: (record.pruned > 0).then_some(record.pruned),
            ..OperatorMetrics::default()
        },
        quarantined: record.quarantined,
        filtered: record.filtered_rows(),
        plan: None,
        withholds_counts: false,
        parquet: None,
        name: record.name,
    }
}

fn add_operators(
    stage: &mut StageProfile,
    plan: &dyn ExecutionPlan,
    query: &QueryNode,
    withholds_counts: bool,
) {
    let profiler = PlanProfiler {
        vocabulary: Vocabulary::new(&query.sql, plan),
        statistics: StatisticsContext::new(),
    };
    let mut root = profiler.operator(plan);

    stage.metrics.time_us = Some(root.total_time_us());
    if withholds_counts {
        root.clear_metrics();
    }
    stage.plan = Some(root);
    stage.withholds_counts = withholds_counts;
}

/// Converts the operators of one executed plan.
struct PlanProfiler {
    vocabulary: Vocabulary,
    statistics: StatisticsContext,
}

impl PlanProfiler {
    fn operator(&self, plan: &dyn ExecutionPlan) -> OperatorProfile {
        if let Some(input) = passed_through(plan) {
            return self.operator(input);
        }

        let name = plan.name();
        let inputs = plan.children().into_iter();
        OperatorProfile {
            name: name.strip_suffix("Exec").unwrap_or(name).to_owned(),
            details: details::describe(plan, &self.vocabulary),
            metrics: self.metrics(plan),
            inputs: inputs.map(|input| self.operator(input.as_ref())).collect(),
        }
    }

    fn metrics(&self, plan: &dyn ExecutionPlan) -> OperatorMetrics {
        let metrics = plan.metrics().unwrap_or_default();
        let time_us = metrics.elapsed_compute().map(|nanos| nanos as u64 / 1_000);

        let counter = |name: &str| Some(metrics.sum_by_name(name)?.as_usize() as u64);
        let unless_zero = |count: Option<usize>| count.filter(|n| *n > 0).map(|n| n as u64);
        let statistics = self.statistics.compute(plan, &StatisticsArgs::new()).ok();

        OperatorMetrics {
            rows: metrics.output_rows().map(|rows| rows as u64),
            estimated_rows: statistics
                .and_then(|statistics| statistics.num_rows.get_value().map(|rows| *rows as u64)),
            time_us,
            bytes_read: counter("bytes_scanned"),
            pruned_rows: counter("rows_pruned").filter(|rows| *rows > 0),
            row_groups: counter("row_groups_total"),
            pruned_row_groups: counter("row_groups_pruned"),
            spills: unless_zero(metrics.spill_count()),
            spilled_bytes: unless_zero(metrics.spilled_bytes()),
        }
    }
}

/// The input of an operator that only passes its rows on, and is therefore not shown.
fn passed_through(plan: &dyn ExecutionPlan) -> Option<&dyn ExecutionPlan> {
    let [input] = <[_; 1]>::try_from(plan.children()).ok()?;
    let is_wrapper = plan.metrics().is_none() && plan.schema() == input.schema();
    let only_merges = plan.is::<CoalescePartitionsExec>() && plan.fetch().is_none();
    (is_wrapper || only_merges).then_some(input.as_ref())
}
