//! Decides which trees run on executors, and into how many tasks their work is divided.

use super::{ExecutorInfo, SegmentWriter};
use crate::error::EngineError;
use crate::run::context::RunContext;
use crate::run::layout::{PipelineLayout, TreeLayout, source_with_contract};
use crate::status::{contract_sql, row_sql};
use runi_io::source::{OpenSource, ReadOptions, SnapshotFile};
use runi_io::staging::SharedStaging;
use runi_model::contract::Contract;
use runi_model::ir::{
    ContractBinding, DataLocation, NodeId, NodeKind, Pipeline, PipelineNode, RowRoute, SinkNode,
    SourceNode, StorageFormat, is_bucket, plugins_in, scheme,
};
use runi_sql::{DataFusionEngine, QuerySession, SessionOptions};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The stored bytes of all sources for each partition of a shuffle, if that makes more partitions
/// than there are slots.
const BYTES_PER_PARTITION: u64 = 512 << 20;

/// Each task of a shuffle has a buffer for each partition.
const MAX_PARTITIONS: usize = 2048;

/// With several tasks for each slot, a slow or lost executor delays a job less.
const TASKS_PER_SLOT: u64 = 4;

const TASK_BYTES: RangeInclusive<u64> = 8 << 20..=128 << 20;

/// The roots of the trees that run on executors.
pub(super) fn executor_roots(
    pipeline: &Pipeline,
    context: &RunContext,
    sources: &BTreeMap<NodeId, OpenSource>,
    staging: Option<&str>,
) -> Result<BTreeSet<NodeId>, EngineError> {
    let is_distributed = |tree: &&TreeLayout| {
        let source = sources.get(&tree.root);
        let has_slice = |node: &NodeId| context.slices.contains_key(pipeline.node_name(*node));

        source.is_none_or(|source| is_shared(source, staging))
            && !tree.nodes.iter().any(has_slice)
            && driver_reason(pipeline, tree).is_none()
    };

    let trees = PipelineLayout::new(pipeline)?.trees;
    let roots = trees.iter().filter(is_distributed).map(|tree| tree.root);
    Ok(roots.collect())
}

/// Whether executors can read a source. If they stage in an object store, they share no disk with the
/// driver.
fn is_shared(source: &OpenSource, staging: Option<&str>) -> bool {
    let Some(splits) = source.reader.as_splits() else {
        return false;
    };

    // The environment can redirect a source, so only its files tell where it is.
    let is_remote = |file: &SnapshotFile| scheme(&file.name).is_some();
    !staging.is_some_and(is_bucket) || splits.snapshot().files.first().is_some_and(is_remote)
}

/// Why a tree must run on the driver.
pub(super) fn driver_reason(pipeline: &Pipeline, tree: &TreeLayout) -> Option<&'static str> {
    if pipeline.stream.is_some() {
        return Some("a stream runs on one machine");
    }

    let nodes = tree.nodes.iter();
    let mut nodes = nodes.filter_map(|node| pipeline.nodes.get(node.index()));
    nodes.find_map(|node| node_reason(pipeline, tree.root, node))
}

fn node_reason(pipeline: &Pipeline, root: NodeId, node: &PipelineNode) -> Option<&'static str> {
    let sinks: Vec<&SinkNode> = data_sinks(pipeline, node.id).collect();
    let bindings = match &node.kind {
        NodeKind::Source(source) => match source_reason(source) {
            Some(reason) => return Some(reason),
            None => None,
        },
        NodeKind::Query(query) if query.min_group.is_some() => {
            return Some("`@min_group` counts the suppressed groups in one process");
        }
        NodeKind::Query(query) => Some(&query.bindings),
        NodeKind::Rows(rows) => Some(&rows.bindings),
    };

    // Checks and routes are bound to the variables of the scenario.
    let variables = (!sinks.is_empty()).then_some(&pipeline.variables);
    if bindings
        .into_iter()
        .chain(variables)
        .flat_map(plugins_in)
        .next()
        .is_some()
    {
        return Some("plugins are only installed and permitted on the driver");
    }

    let of_sinks = sinks.iter().flat_map(|sink| &sink.contract);
    let contracts: Vec<&Contract> = own_contracts(node)
        .chain(of_sinks)
        .map(|it| &it.contract)
        .collect();

    let mut references = contracts.iter().flat_map(|contract| &contract.references);
    if references.any(|it| source_with_contract(pipeline, &it.contract) == Some(root)) {
        return Some("a contract references the source that it checks");
    }

    let has_keys = contracts
        .iter()
        .any(|it| it.unique_columns().next().is_some());
    (has_keys && has_random_rows(pipeline, node))
        .then_some("a key is checked after a random function, whose rows cannot be read twice")
}

fn source_reason(source: &SourceNode) -> Option<&'static str> {
    match &source.location.format {
        _ if source.since.is_some() => Some("`since=COLUMN` compares all rows with one checkpoint"),
        _ if source.location.is_http_api() => Some("each page of an API leads to the next"),
        StorageFormat::Csv(_)
        | StorageFormat::FixedWidth(_)
        | StorageFormat::Json { .. }
        | StorageFormat::Parquet { .. }
        | StorageFormat::Delta => None,
        StorageFormat::Database { .. } | StorageFormat::Postgres { .. } => {
            Some("a database is read in one snapshot")
        }
        StorageFormat::Spreadsheet(_)
        | StorageFormat::Arrow
        | StorageFormat::Avro
        | StorageFormat::Kafka(_)
        | StorageFormat::Plugin(_) => Some("its source cannot be split"),
    }
}

/// Why executors cannot write parts of an output at `location`.
pub(super) fn single_writer_reason(location: &DataLocation) -> Option<&'static str> {
    match &location.format {
        _ if location.encryption_key().is_some() => Some("an encrypted file has one writer"),
        _ if matches!(location.scheme(), Some("http" | "https")) => {
            Some("a file on a web server has one writer")
        }
        StorageFormat::Csv(_)
        | StorageFormat::Json { .. }
        | StorageFormat::Parquet { .. }
        | StorageFormat::Delta => None,
        StorageFormat::Database { .. } | StorageFormat::Postgres { .. } => {
            Some("a database is written in one transaction")
        }
        _ => Some("its format has one writer"),
    }
}

fn data_sinks(pipeline: &Pipeline, node: NodeId) -> impl Iterator<Item = &SinkNode> {
    let sinks = pipeline.sinks.iter();
    sinks.filter(move |sink| sink.input == node && sink.route != RowRoute::Invalid)
}

fn own_contracts(node: &PipelineNode) -> impl Iterator<Item = &Arc<ContractBinding>> {
    let of_source = match &node.kind {
        NodeKind::Source(source) => source.contract.as_ref(),
        NodeKind::Rows(_) | NodeKind::Query(_) => None,
    };
    node.contract.iter().chain(of_source)
}

/// Whether a second pass over the input of its tree could bring other rows to the contracts of
/// `node` or its sinks. The result of a `select` is staged, so it is the same in each pass.
fn has_random_rows(pipeline: &Pipeline, node: &PipelineNode) -> bool {
    let mut all_sql: Vec<&str> = Vec::new();
    for sink in data_sinks(pipeline, node.id) {
        all_sql.extend(sink.contract.iter().flat_map(|it| contract_sql(it)));
        all_sql.extend(sink.mode.delete());
        if let RowRoute::When(sql) = &sink.route {
            all_sql.push(sql);
        }
    }
    let checks = pipeline
        .checks
        .iter()
        .filter(|check| check.input == node.id);
    all_sql.extend(checks.map(|check| check.condition.sql.as_str()));

    let upstream = std::iter::successors(Some(node), |node| match &node.kind {
        NodeKind::Rows(rows) => pipeline.nodes.get(rows.input.index()),
        NodeKind::Source(_) | NodeKind::Query(_) => None,
    });
    for node in upstream {
        all_sql.extend(own_contracts(node).flat_map(|it| contract_sql(it)));
        all_sql.extend(row_sql(&node.kind));
    }

    let engine = DataFusionEngine::shared();
    all_sql.into_iter().any(|sql| engine.is_random(sql))
}

/// The decisions of the driver on which the plans of a run depend.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TaskLayout {
    /// The roots of the trees that run on executors.
    pub(super) roots: BTreeSet<NodeId>,
    /// The number of tasks that could run at the same time when the run started.
    pub(super) slots: usize,
    /// The number of partitions of a shuffle.
    pub(super) partitions: usize,
    /// The least memory of any slot, in bytes.
    task_memory: usize,
    /// See [`PoolOptions::split_bytes`](super::PoolOptions::split_bytes).
    pub(super) split_bytes: Option<u64>,
}

impl TaskLayout {
    /// `partitions` and `split_bytes` are the choices of the user, if any.
    pub(super) fn new(
        roots: BTreeSet<NodeId>,
        sources: &BTreeMap<NodeId, OpenSource>,
        executors: &[ExecutorInfo],
        partitions: Option<usize>,
        split_bytes: Option<u64>,
    ) -> Self {
        // The size is rounded, because the order of rows depends on it and must not reveal the
        // length of a sensitive value.
        let bytes: u64 = sources.values().map(|it| it.reader.progress().1).sum();
        let bytes = bytes.checked_next_power_of_two().unwrap_or(bytes);
        let slots = executors.iter().map(|it| it.slots).sum::<usize>().max(1);
        let needed = usize::try_from(bytes / BYTES_PER_PARTITION).unwrap_or(usize::MAX);
        let default_partitions = needed.clamp(1, MAX_PARTITIONS).next_multiple_of(slots);

        Self {
            roots,
            slots,
            partitions: partitions
                .unwrap_or(default_partitions)
                .clamp(1, MAX_PARTITIONS),
            task_memory: executors.iter().map(|it| it.task_memory).min().unwrap_or(0),
            split_bytes,
        }
    }

    /// The stored bytes that each task reads of an input with `total` bytes.
    pub(super) fn task_bytes(&self, total: u64) -> u64 {
        let even = total.div_ceil(self.slots as u64 * TASKS_PER_SLOT);
        let default = even.clamp(*TASK_BYTES.start(), *TASK_BYTES.end());
        self.split_bytes.unwrap_or(default).max(1)
    }
}

/// Where the trees of a distributed run execute. The driver and each executor have an equal one.
pub(in crate::run) struct Placement {
    pub(super) layout: TaskLayout,
    /// Plans the `select`s that run on executors.
    pub(in crate::run) session: QuerySession,
    pub(in crate::run) staging: SharedStaging,
}

impl Placement {
    pub(super) fn new(
        layout: TaskLayout,
        context: &RunContext,
        staging: SharedStaging,
    ) -> Result<Self, EngineError> {
        let options = SessionOptions {
            target_partitions: layout.partitions,
            batch_size: ReadOptions::default().batch_rows,
            memory_limit: Some(layout.task_memory),
            spill_directory: Some(context.spool_dir.clone()),
            reorder_joins: true,
            is_distributed: true,
        };

        Ok(Self {
            session: QuerySession::for_run(&context.evaluation, &options)?,
            layout,
            staging,
        })
    }

    /// Whether the tree with this root runs on executors.
    pub(in crate::run) fn is_on_executors(&self, root: NodeId) -> bool {
        self.layout.roots.contains(&root)
    }

    pub(in crate::run) fn segment_writer(&self) -> SegmentWriter {
        SegmentWriter::new(&self.staging, self.layout.split_bytes)
    }
}
