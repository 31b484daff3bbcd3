//! Explains, without reading any data, which work does not get faster with more executors.

use super::job::Plan;
use super::placement::{driver_reason, single_writer_reason};
use crate::error::EngineError;
use crate::run::connect::missing;
use crate::run::feed::FeedExec;
use crate::run::feed_writer::FeedWriter;
use crate::run::layout::PipelineLayout;
use crate::run::query::{LogicalQuery, QueryPlan};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::Statistics;
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use runi_io::types::to_arrow_schema;
use runi_model::ir::{
    Compression, DataLocation, NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowRoute,
    SinkNode, StorageFormat, WriteMode, is_bucket,
};
use runi_sql::{QuerySession, RunClock, SessionOptions};
use serde::Serialize;
use std::sync::Arc;

/// One task handles the rows of a `limit` up to this size in no noticeable time.
const SMALL_LIMIT: usize = 10_000;

const LOCAL_PATH: &str = "its path is local, but executors only share an object store";

/// A part of a scenario that is not parallel even in a distributed run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SerialStage {
    /// The name of a source or a step, or `sink:` and that of a sink.
    pub stage: String,
    pub bottleneck: Bottleneck,
    /// A clause that continues "because …".
    pub reason: &'static str,
}

/// Where the serial work of a stage runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    Driver,
    SingleTask,
}

/// The serial stages of `pipeline`, in the order of the scenario. `staging` is as in
/// [`PoolOptions`](super::PoolOptions).
///
/// # Errors
/// If a step comes before its input, which is a bug.
pub fn serial_stages(
    pipeline: &Pipeline,
    staging: Option<&str>,
) -> Result<Vec<SerialStage>, EngineError> {
    let layout = PipelineLayout::new(pipeline)?;
    let path_reason = |location: &DataLocation| {
        (staging.is_some_and(is_bucket) && location.scheme().is_none()).then_some(LOCAL_PATH)
    };
    let tree_reason = |node: NodeId| {
        let tree = layout.trees.get(layout.tree(node).ok()?)?;
        let source = pipeline.sources().find(|(node, _)| node.id == tree.root);
        driver_reason(pipeline, tree).or_else(|| path_reason(&source?.1.location))
    };

    let mut stages = Vec::new();
    let mut add = |stage, bottleneck, reason| {
        stages.push(SerialStage {
            stage,
            bottleneck,
            reason,
        });
    };

    for node in &pipeline.nodes {
        if let Some(reason) = tree_reason(node.id) {
            add(node.name.clone(), Bottleneck::Driver, reason);
        } else if let Some(reason) = single_task_reason(pipeline, node) {
            add(node.name.clone(), Bottleneck::SingleTask, reason);
        }
    }

    for sink in &pipeline.sinks {
        let name = format!("sink:{}", sink.name);
        let on_driver = tree_reason(sink.input)
            .filter(|_| sink.route != RowRoute::Invalid)
            .or(sink_reason(sink))
            .or(path_reason(&sink.location));

        if let Some(reason) = on_driver {
            add(name, Bottleneck::Driver, reason);
        } else if sink.partition.is_empty() && sink.location.format != StorageFormat::Delta {
            let reason = "its parts are concatenated into one file";
            add(name, Bottleneck::SingleTask, reason);
        }
    }
    Ok(stages)
}

/// Why the driver handles each row of a sink, although executors have validated and masked it.
fn sink_reason(sink: &SinkNode) -> Option<&'static str> {
    if matches!(sink.mode, WriteMode::History { .. }) {
        return Some("one query computes the versions of all keys");
    }
    // The table of one interval has no tombstones.
    if sink.mode.order().is_some() && sink.path_template.is_none() {
        return Some("its changes are compared with the tombstones of the table in order");
    }

    let retracts = (!sink.retractions.is_empty())
        .then_some("one process compares its keys to find the rows to retract");
    single_writer_reason(&sink.location).or(retracts)
}

fn single_task_reason(pipeline: &Pipeline, node: &PipelineNode) -> Option<&'static str> {
    match &node.kind {
        NodeKind::Source(source) => unsplittable_reason(&source.location),
        NodeKind::Rows(_) => None,
        NodeKind::Query(query) => {
            // The columns of a source without a contract may be unknown until it is opened.
            let plan = plan_without_data(pipeline, &node.name, query).ok()?;
            // A window sorts its input, so a sort is only the cause if nothing else is.
            find_single_task(&plan, operator_reason).or(find_single_task(&plan, sort_reason))
        }
    }
}

fn unsplittable_reason(location: &DataLocation) -> Option<&'static str> {
    let compression = match &location.format {
        StorageFormat::Csv(dialect) => dialect.compression,
        StorageFormat::Json { compression } => *compression,
        StorageFormat::FixedWidth(format) => format.compression,
        _ => return None,
    };
    if compression.resolve(&location.path) != Compression::None {
        return Some("a compressed file cannot be split");
    }

    let shape = &location.shape;
    (shape.encoding.is_some() || shape.skip > 0 || shape.root.is_some())
        .then_some("a file with `encoding=`, `skip=` or `root=` cannot be split")
}

/// The plan that executors would run for views of unknown size.
fn plan_without_data(
    pipeline: &Pipeline,
    stage: &str,
    query: &QueryNode,
) -> Result<Plan, EngineError> {
    let options = SessionOptions {
        target_partitions: 2,
        is_distributed: true,
        ..SessionOptions::default()
    };
    let session = QuerySession::new(RunClock::now(), &options)?;

    let mut schemas: Vec<(String, SchemaRef)> = Vec::new();
    let mut tables: Vec<(String, Arc<dyn TableProvider>)> = Vec::new();
    for (name, view) in &query.views {
        let view = pipeline.nodes.get(view.index());
        let schema = to_arrow_schema(&view.ok_or_else(|| missing("a view"))?.schema);
        let statistics = Arc::new(Statistics::new_unknown(&schema));
        let feed = FeedWriter::new(Arc::clone(&schema));
        let table = feed.table(name, session.partitions(), statistics);

        schemas.push((name.clone(), schema));
        tables.push((name.clone(), Arc::new(table)));
    }

    let mut logical = LogicalQuery::new(&session, stage, query, &schemas)?;
    logical.optimize(&session, None)?;
    let (plan, _) = QueryPlan::new(&session, logical, &tables)?.into_executable();
    Ok(plan)
}

/// The first `reason` of an operator that gets an unlimited number of rows in one partition.
fn find_single_task(
    plan: &Plan,
    reason: fn(&Plan) -> Option<&'static str>,
) -> Option<&'static str> {
    let is_serial = plan.output_partitioning().partition_count() == 1 && grows_with_input(plan);
    let mut inputs = plan.children().into_iter();
    inputs
        .find_map(|input| find_single_task(input, reason))
        .or(reason(plan).filter(|_| is_serial))
}

fn grows_with_input(plan: &Plan) -> bool {
    let aggregate = plan.downcast_ref::<AggregateExec>();
    let is_summary = aggregate.is_some_and(|it| it.group_expr().is_empty() && !keeps_values(it));
    if is_summary || plan.fetch().is_some_and(|rows| rows <= SMALL_LIMIT) {
        return false;
    }
    plan.is::<FeedExec>() || plan.children().into_iter().any(grows_with_input)
}

/// Whether the state of an aggregate is a list of all its values, as for `median`.
fn keeps_values(aggregate: &AggregateExec) -> bool {
    // A run turns distinct values into groups, and the lists of sketches have a fixed size.
    let functions = aggregate.aggr_expr().iter();
    functions
        .filter(|it| !it.is_distinct() && !it.fun().name().starts_with("approx_"))
        .flat_map(|it| it.state_fields().unwrap_or_default())
        .any(|state| matches!(state.data_type(), DataType::List(_)))
}

fn operator_reason(plan: &Plan) -> Option<&'static str> {
    let hash_join = plan.downcast_ref::<HashJoinExec>();
    if plan.is::<WindowAggExec>() || plan.is::<BoundedWindowAggExec>() {
        Some("a window has no `partition by`")
    } else if hash_join.is_some_and(|join| join.null_aware) {
        Some("any null changes the result of `not in`, unlike that of `not exists`")
    } else if plan.is::<NestedLoopJoinExec>() {
        Some("a join has no equality condition")
    } else if plan.downcast_ref().is_some_and(keeps_values) {
        Some("an aggregate without `group by` collects all values")
    } else if plan.fetch().is_some() {
        Some("a large `limit` or `offset` counts all rows in one place")
    } else {
        None
    }
}

fn sort_reason(plan: &Plan) -> Option<&'static str> {
    plan.is::<SortPreservingMergeExec>()
        .then_some("`order by` merges all rows")
}
