//! Drives the trees of a run: starts the [`Job`]s of each tree once its inputs are ready, and closes
//! its outputs afterwards.

use super::backlog::SourceBacklog;
use super::build::ReferenceSets;
use super::connect::{CompiledPipeline, DirectScan, ParquetSource, QueryInputs};
use super::context::RunContext;
use super::distributed::{DistributedRun, Placement, TreeJobs};
use super::feed_writer::FeedWriter;
use super::layout::PipelineLayout;
use super::meter::{Counter, StageMeter};
use super::profile::ParquetProfile;
use super::progress::InputProgress;
use super::quarantine_writer::QuarantinedRows;
use super::query::{QueryBatches, QueryPlan, with_batch_size};
use super::receipt::Ledger;
use super::sink_writer::ToSink;
use super::slices::RemoteQuery;
use super::tree::{NodeStage, StageTree};
use super::tree_exec::{Job, JobInput, SourcePass};
use crate::error::EngineError;
use arrow::datatypes::SchemaRef;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::ExecutionPlan;
use futures::FutureExt;
use runi_io::sink::PartMessage;
use runi_io::source::{InputFile, ReadOptions, SchemaDrift, SourceReader};
use runi_model::ir::{NodeId, NodeKind, Pipeline};
use runi_model::lock;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::{Instrument, Span};

type StartedQuery = (JobInput, Arc<TaskContext>);

/// Data that all tasks share.
pub(crate) struct Execution {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) context: Arc<RunContext>,
    pub(crate) trees: Vec<StageTree>,
    pub(crate) layout: PipelineLayout,
    pub(crate) feeds: BTreeMap<NodeId, FeedWriter>,
    parquet: BTreeMap<NodeId, ParquetSource>,
    pub(super) query_inputs: BTreeMap<NodeId, QueryInputs>,
    /// The readers of the sources that `select`s may still be scanning, with their trees.
    scanned_readers: Mutex<Vec<(usize, Arc<dyn SourceReader>)>>,
    /// The plans that have started. `None` unless the run is profiled.
    plans: Option<Mutex<BTreeMap<NodeId, Arc<dyn ExecutionPlan>>>>,
    pub(super) reference_sets: ReferenceSets,
    pub(super) ledger: Ledger,
    /// For the jobs that have no query plan.
    task_context: Arc<TaskContext>,
    pub(crate) read: ReadOptions,
    pub(crate) workers: usize,
    pub(super) buffer_bytes: u64,
    pub(crate) progress: Arc<InputProgress>,
    /// The index in the pipeline, and the schema, of each data sink.
    pub(super) data_sinks: Vec<(usize, SchemaRef)>,
    /// See [`OutputSenders::part_plans`].
    pub(super) part_plans: Vec<Option<PartMessage>>,
    pub(super) quarantine_plans: Vec<PartMessage>,
    /// Set on the driver of a distributed run.
    pub(super) distributed: Option<Arc<DistributedRun>>,
    /// The sender for each sink. Removed when its tree ends.
    pub(super) sinks: Vec<Mutex<Option<mpsc::Sender<ToSink>>>>,
    /// The tree of each sink.
    pub(super) sink_trees: Vec<usize>,
    pub(super) quarantine: Mutex<Option<mpsc::Sender<QuarantinedRows>>>,
    inputs: Mutex<Vec<(NodeId, Vec<InputFile>)>>,
    done: Vec<watch::Sender<bool>>,
    /// The rows that wait for outputs, by tree.
    pub(super) backlogs: Vec<Arc<SourceBacklog>>,
    late_drift: Mutex<Vec<(NodeId, SchemaDrift)>>,
}

pub(crate) struct ExecutionSettings {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) context: Arc<RunContext>,
    pub(crate) read: ReadOptions,
    pub(crate) workers: usize,
    /// See [`super::RunOptions::buffer_bytes`].
    pub(crate) buffer_bytes: u64,
    pub(crate) progress: Arc<InputProgress>,
    pub(crate) is_profiled: bool,
    /// Set in all processes of a distributed run.
    pub(super) placement: Option<Arc<Placement>>,
}

/// The senders to the threads that write the outputs. An executor has none.
#[derive(Default)]
pub(crate) struct OutputSenders {
    pub(crate) sinks: Vec<mpsc::Sender<ToSink>>,
    /// For each of `sinks`, how executors can write its rows.
    pub(crate) part_plans: Vec<Option<PartMessage>>,
    pub(crate) quarantine: Option<mpsc::Sender<QuarantinedRows>>,
    /// How executors can write each sink of the quarantine. Empty if they cannot.
    pub(crate) quarantine_plans: Vec<PartMessage>,
}

impl Execution {
    /// Creates the execution, and returns it with the input of each tree.
    pub(crate) fn new(
        compiled: CompiledPipeline,
        senders: OutputSenders,
        settings: ExecutionSettings,
    ) -> (Self, Vec<TreeInput>) {
        let ExecutionSettings {
            pipeline,
            context,
            read,
            workers,
            buffer_bytes,
            progress,
            is_profiled,
            ..
        } = settings;
        let CompiledPipeline {
            layout,
            trees,
            inputs,
            feeds,
            parquet,
            query_inputs,
            reference_sets,
            data_sinks,
            sink_trees,
            ..
        } = compiled;

        let stages = trees.iter().flat_map(|tree| tree.stages.values());
        let meters = stages.flat_map(NodeStage::meters).cloned().collect();

        let execution = Self {
            ledger: Ledger::new(meters),
            task_context: Arc::default(),
            done: trees.iter().map(|_| watch::channel(false).0).collect(),
            backlogs: trees.iter().map(|_| Arc::default()).collect(),
            late_drift: Mutex::default(),
            pipeline,
            context,
            trees,
            layout,
            feeds,
            parquet,
            query_inputs,
            scanned_readers: Mutex::default(),
            plans: is_profiled.then(Mutex::default),
            reference_sets,
            read,
            workers,
            buffer_bytes,
            progress,
            data_sinks: data_sinks
                .into_iter()
                .map(|(index, schema, _)| (index, schema))
                .collect(),
            part_plans: senders.part_plans,
            quarantine_plans: senders.quarantine_plans,
            distributed: None,
            sinks: senders
                .sinks
                .into_iter()
                .map(|sender| Mutex::new(Some(sender)))
                .collect(),
            sink_trees,
            quarantine: Mutex::new(senders.quarantine),
            inputs: Mutex::new(Vec::new()),
        };
        (execution, inputs)
    }

    /// The meter of each stage in the order of the pipeline, with that of its tree's root.
    pub(super) fn meters(&self) -> Vec<(&Arc<StageMeter>, &Arc<StageMeter>)> {
        let mut nodes = Vec::new();
        for (index, tree) in self.trees.iter().enumerate() {
            let root = self.root_meter(index);
            nodes.extend(tree.stages.values().filter_map(|node| Some((node, root?))));
        }
        nodes.sort_by_key(|(node, _)| node.id);

        let nodes = nodes.into_iter();
        nodes
            .flat_map(|(node, root)| node.meters().into_iter().map(move |meter| (meter, root)))
            .collect()
    }

    /// The meter of the source or `select` of `tree`.
    fn root_meter(&self, tree: usize) -> Option<&Arc<StageMeter>> {
        let tree = self.trees.get(tree)?;
        Some(&tree.stages.get(&tree.root)?.meter)
    }

    fn begin(&self, tree: usize) {
        if let Some(meter) = self.root_meter(tree) {
            meter.begin();
        }
    }

    /// Runs all trees. The first error stops the others.
    pub(crate) async fn run(self: &Arc<Self>, inputs: Vec<TreeInput>) -> Result<(), EngineError> {
        for (stage, root) in self.meters() {
            self.progress.observe_stage(stage, root);
        }

        let mut tasks = JoinSet::new();
        for (tree, input) in inputs.into_iter().enumerate() {
            let execution = Arc::clone(self);
            let span = self.span(tree);
            let work = async move {
                // Even after a panic, the other trees must be notified that this one has ended.
                // Otherwise, they would wait forever.
                let result = AssertUnwindSafe(execution.run_tree(tree, input))
                    .catch_unwind()
                    .await
                    .unwrap_or_else(|_| Err(aborted("a worker panicked")));
                let result = execution.record_failure(result);
                execution.end(tree, result)
            };
            tasks.spawn(work.instrument(span));
        }
        let result = join(tasks).await;
        lock(&self.quarantine).take();
        self.finish_scans(result).await
    }

    /// Makes the other trees stop after an error. Their jobs on executors then end as if interrupted,
    /// which must not hide the cause.
    fn record_failure(&self, result: Result<(), EngineError>) -> Result<(), EngineError> {
        let had_failed = result.is_err() && self.context.failed.swap(true, Relaxed);
        let is_canceled = had_failed && !self.context.interrupt.load(Relaxed);
        match result {
            Err(EngineError::Interrupted) if is_canceled && self.distributed.is_some() => Ok(()),
            other => other,
        }
    }

    /// Finishes the sources that were scanned directly, once all trees have ended with `result`.
    async fn finish_scans(
        self: &Arc<Self>,
        result: Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut sources = self.parquet.values();
        let failure = sources.find_map(|source| source.scanned.as_ref()?.take_failure());
        let result = failure.map_or(result, Err).and_then(|()| {
            // Dynamic filters have only now shown which statistics the scans rely on.
            let mut scanned = self.parquet.values().flat_map(|source| &source.scanned);
            Ok(scanned.try_for_each(|source| source.catalog.check_statistics())?)
        });
        if matches!(result, Err(EngineError::Interrupted)) {
            return result;
        }

        let mut tasks = JoinSet::new();
        for (tree, reader) in std::mem::take(&mut *lock(&self.scanned_readers)) {
            let (execution, has_failed) = (Arc::clone(self), result.is_err());
            tasks.spawn(async move {
                // An error may mean that a file is being replaced, which is the better explanation.
                if has_failed {
                    return Ok(reader.check_unchanged()?);
                }
                execution.finish_source(tree, &*reader)
            });
        }
        join(tasks).await.and(result)
    }

    /// The plan of a `select` with its metrics. `None` if it has not started in this process.
    pub(crate) fn executed_plan(&self, node: NodeId) -> Option<Arc<dyn ExecutionPlan>> {
        lock(self.plans.as_ref()?).get(&node).cloned()
    }

    /// The bytes that the tree of a Parquet source has read in this process, not counting direct
    /// scans. `None` if it ran on executors.
    pub(crate) fn bytes_read(&self, node: NodeId) -> Option<u64> {
        if self.executors_of(node).is_some() {
            return None;
        }
        Some(self.parquet.get(&node)?.bytes_read.load(Relaxed))
    }

    /// How a source is read. `None` unless it is a Parquet source with pushdown.
    pub(super) fn parquet_profile(&self, node: NodeId) -> Option<ParquetProfile> {
        Some(self.parquet.get(&node)?.profile.clone())
    }

    /// Disconnects all outputs, even if workers are still running.
    pub(crate) fn abandon(&self) {
        self.context.failed.store(true, Relaxed);
        for sender in &self.sinks {
            lock(sender).take();
        }
        lock(&self.quarantine).take();
    }

    /// The files that one source has read, until [`Self::take_inputs`].
    pub(crate) fn inputs_of(&self, source: NodeId) -> Vec<InputFile> {
        let inputs = lock(&self.inputs);
        let found = inputs.iter().find(|(node, _)| *node == source);
        found.map(|(_, files)| files.clone()).unwrap_or_default()
    }

    /// The files that were read, by source.
    pub(crate) fn take_inputs(&self) -> Vec<(NodeId, Vec<InputFile>)> {
        std::mem::take(&mut *lock(&self.inputs))
    }

    /// The allowed drift that was found while the sources were read.
    pub(crate) fn take_late_drift(&self) -> Vec<(NodeId, SchemaDrift)> {
        std::mem::take(&mut *lock(&self.late_drift))
    }

    /// Closes the outputs and feeds of a tree after success or failure, and notifies the trees that
    /// wait for it.
    fn end(&self, tree: usize, mut result: Result<(), EngineError>) -> Result<(), EngineError> {
        if let Some(meter) = self.root_meter(tree) {
            meter.end();
        }

        for (slot, owner) in self.sink_trees.iter().enumerate() {
            if *owner == tree
                && let Some(sender) = self.sinks.get(slot)
            {
                lock(sender).take();
            }
        }

        for (node, feed) in &self.feeds {
            if self.layout.tree_of.get(node.index()) == Some(&tree) {
                result = result.and(feed.close());
            }
        }

        for view in self
            .root(tree)
            .map(|root| self.fed_views(root))
            .unwrap_or_default()
        {
            if let Some(feed) = self.feeds.get(&view) {
                feed.stop_reading();
            }
        }

        if let Some(done) = self.done.get(tree) {
            done.send_replace(true);
        }
        result
    }

    async fn run_tree(self: &Arc<Self>, tree: usize, input: TreeInput) -> Result<(), EngineError> {
        for other in self
            .layout
            .trees
            .get(tree)
            .into_iter()
            .flat_map(|tree| &tree.waits_for)
        {
            self.wait(*other).await;
        }

        let executors = self.executors_of(self.root(tree)?);
        if let Some(run) = &self.distributed {
            // The results of the trees that this one has waited for may be missing.
            if self.context.should_stop()? {
                return Ok(());
            }
            if executors.is_none() {
                run.load_references(self, tree)?;
            }
        }

        match input {
            TreeInput::Source(reader) => self.run_source(tree, reader).await,
            TreeInput::Query(plan) if let Some(run) = executors => {
                self.run_distributed_query(tree, run, *plan).await
            }
            TreeInput::Query(plan) => {
                let suppressed_groups = Arc::clone(&plan.suppressed_groups);
                self.run_query(tree, &suppressed_groups, |root, _, row_bytes| {
                    let stage = self.pipeline.node_name(root);
                    let plan = plan.into_executable();
                    let (plan, context) =
                        with_batch_size(stage, plan, row_bytes, self.read.batch_rows)?;
                    self.keep_plan(root, &plan);
                    Ok((JobInput::Query(plan), context))
                })
                .await
            }
            TreeInput::RemoteQuery(query) => {
                let suppressed_groups = query.suppressed_groups();
                self.run_query(tree, &suppressed_groups, |root, job, row_bytes| {
                    let (schema, views) = (query.schema(), self.open_views(root)?);
                    let result =
                        query.execute(views, self.workers, row_bytes, self.read.batch_rows)?;
                    Ok((
                        job.remote_input(schema, result)?,
                        Arc::clone(&self.task_context),
                    ))
                })
                .await
            }
        }
    }

    /// The executors that run the tree with this root. `None` if it runs in this process.
    fn executors_of(&self, root: NodeId) -> Option<&DistributedRun> {
        self.distributed
            .as_deref()
            .filter(|run| run.is_on_executors(root))
    }

    fn keep_plan(&self, root: NodeId, plan: &Arc<dyn ExecutionPlan>) {
        if let Some(plans) = &self.plans {
            lock(plans).insert(root, Arc::clone(plan));
        }
    }

    async fn wait(&self, tree: usize) {
        if let Some(done) = self.done.get(tree) {
            let mut done = done.subscribe();
            // The sender lives as long as `self`.
            let _ = done.wait_for(|done| *done).await;
        }
    }

    async fn run_source(
        self: &Arc<Self>,
        tree: usize,
        reader: Box<dyn SourceReader>,
    ) -> Result<(), EngineError> {
        let root = self.root(tree)?;
        self.begin(tree);
        let reader: Arc<dyn SourceReader> = reader.into();
        let result = self.read_all(tree, root, Arc::clone(&reader)).await;
        // An error may mean that the file is being replaced. `check_unchanged` then returns a
        // better one.
        if result
            .as_ref()
            .is_err_and(|error| !matches!(error, EngineError::Interrupted))
        {
            reader.check_unchanged()?;
        }

        let reader = result?;
        let is_scanned = self
            .parquet
            .get(&root)
            .is_some_and(|it| it.scanned.is_some());
        if is_scanned {
            lock(&self.scanned_readers).push((tree, Arc::clone(&reader)));
        }
        if self.context.should_stop()? {
            return Ok(());
        }
        if !is_scanned {
            self.finish_source(tree, &*reader)?;
        }

        // Executors have staged the referenced values instead.
        if self.executors_of(root).is_none() {
            self.flush(tree).await?;
            self.publish_references(tree);
        }
        Ok(())
    }

    /// Records the files of a source, and checks that they have not changed.
    fn finish_source(&self, tree: usize, reader: &dyn SourceReader) -> Result<(), EngineError> {
        let root = self.root(tree)?;
        let files = reader.finish()?;
        lock(&self.late_drift).extend(reader.late_drift().into_iter().map(|drift| (root, drift)));
        super::spans::record_bytes(&self.span(tree), files.iter().map(|file| file.bytes).sum());
        lock(&self.inputs).push((root, files));
        Ok(())
    }

    /// Checks and processes all rows of a source. Returns the reader that it has used.
    async fn read_all(
        self: &Arc<Self>,
        tree: usize,
        root: NodeId,
        reader: Arc<dyn SourceReader>,
    ) -> Result<Arc<dyn SourceReader>, EngineError> {
        if let Some(run) = self.executors_of(root) {
            TreeJobs::new(self, run, tree)?.run_source(&*reader).await?;
            return Ok(reader);
        }

        let reader = self.find_duplicate_keys(tree, root, reader).await?;
        if !self.count_from_footers(tree) {
            self.run_pass(tree, &reader, SourcePass::Rows).await?;
        }
        Ok(reader)
    }

    /// Counts the rows of a Parquet source if all are valid and its tree does not need them. Returns
    /// `false` if it has to be read. Call it when its duplicate keys are known.
    pub(super) fn count_from_footers(&self, tree: usize) -> bool {
        let stage = self
            .trees
            .get(tree)
            .and_then(|tree| tree.stages.get(&tree.root));
        let stage = stage.filter(|stage| !stage.needs_rows());
        let Some((stage, source)) = stage.and_then(|it| Some((it, self.parquet.get(&it.id)?)))
        else {
            return false;
        };

        let rows = source.rows - stage.meter.get(Counter::Pruned);
        stage.meter.add_through(Counter::Passed, rows);
        stage.meter.add(Counter::Output, rows);
        true
    }

    /// Processes the remaining splits of the source of `tree`.
    pub(super) async fn run_pass(
        self: &Arc<Self>,
        tree: usize,
        reader: &Arc<dyn SourceReader>,
        pass: SourcePass,
    ) -> Result<(), EngineError> {
        let input = JobInput::Source(Arc::clone(reader), pass);
        let context = Arc::clone(&self.task_context);
        Job::new(self, tree).run(input, context).await
    }

    /// Makes the referenced values of `tree` available to other contracts. Call it when all rows
    /// have left its source.
    pub(super) fn publish_references(&self, tree: usize) {
        for ((owner, column), (set, root)) in &self.reference_sets {
            let open = *owner == tree && set.get().is_none();
            let collected = self
                .trees
                .get(*owner)
                .filter(|_| open)
                .and_then(|tree| tree.collected(*root, column));
            if let Some(values) = collected {
                let _ = set.set(values);
            }
        }
    }

    /// The span of the source or `select` of `tree`. Its workers use the same span.
    pub(super) fn span(&self, tree: usize) -> Span {
        let root = self.root_meter(tree);
        root.map_or_else(Span::none, |meter| meter.span().clone())
    }

    pub(super) fn stages(&self, tree: usize) -> Result<&StageTree, EngineError> {
        self.trees
            .get(tree)
            .ok_or_else(|| aborted("a tree is missing"))
    }

    pub(super) fn root(&self, tree: usize) -> Result<NodeId, EngineError> {
        Ok(self.stages(tree)?.root)
    }

    /// Runs a tree whose root is a `select`. `start` receives the root, the job and the average
    /// input row size in bytes.
    async fn run_query(
        self: &Arc<Self>,
        tree: usize,
        suppressed_groups: &AtomicU64,
        start: impl FnOnce(NodeId, &Arc<Job>, usize) -> Result<StartedQuery, EngineError>,
    ) -> Result<(), EngineError> {
        let root = self.root(tree)?;
        let row_bytes = self.wait_for_views(root).await;
        if self.context.should_stop()? {
            return Ok(());
        }

        self.begin(tree);
        let job = Job::new(self, tree);
        let (input, context) = start(root, &job, row_bytes)?;
        job.run(input, context).await?;

        self.count_query(tree, suppressed_groups.load(Relaxed));
        self.flush(tree).await
    }

    async fn run_distributed_query(
        &self,
        tree: usize,
        run: &DistributedRun,
        plan: QueryPlan,
    ) -> Result<(), EngineError> {
        let root = self.root(tree)?;
        let row_bytes = self.wait_for_views(root).await;
        if self.context.should_stop()? {
            return Ok(());
        }

        self.begin(tree);
        let (plan, _) = plan.into_executable();
        self.keep_plan(root, &plan);
        TreeJobs::new(self, run, tree)?
            .run_query(&plan, row_bytes)
            .await?;

        self.count_query(tree, 0);
        Ok(())
    }

    /// Waits until the `select` at `node` can read its views, and returns the average size of their
    /// widest rows in bytes. Operators use smaller batches for wide rows.
    async fn wait_for_views(&self, node: NodeId) -> usize {
        for view in self.fed_views(node) {
            if self.feeds.get(&view).is_some_and(FeedWriter::is_spooled)
                && let Some(producer) = self.layout.tree_of.get(view.index())
            {
                self.wait(*producer).await;
            }
        }

        let scans = self.direct_scans(node).iter();
        let mut row_bytes = scans.map(|scan| scan.row_bytes).max().unwrap_or(0);
        for view in self.fed_views(node) {
            if let Some(feed) = self.feeds.get(&view) {
                row_bytes = feed.row_bytes().await.max(row_bytes);
            }
        }
        row_bytes
    }

    fn direct_scans(&self, node: NodeId) -> &[DirectScan] {
        self.query_inputs
            .get(&node)
            .map_or(&[], |inputs| &inputs.scans)
    }

    /// Accounts for the direct scans and the suppressed groups of a `select` that has ended.
    fn count_query(&self, tree: usize, suppressed_groups: u64) {
        let Some(stage) = self
            .trees
            .get(tree)
            .and_then(|tree| tree.stages.get(&tree.root))
        else {
            return;
        };

        stage.meter.add(Counter::Filtered(0), suppressed_groups);
        for scan in self.direct_scans(stage.id) {
            self.count_scan(stage.id, scan, &stage.meter);
        }
    }

    /// Accounts for the rows of a view that the `select` at `node` has scanned.
    fn count_scan(&self, node: NodeId, scan: &DirectScan, meter: &StageMeter) {
        let (read, pruned) = scan.table.read_and_pruned();

        let kind = self.pipeline.nodes.get(node.index()).map(|node| &node.kind);
        let hides_groups =
            matches!(kind, Some(NodeKind::Query(query)) if query.min_group.is_some());

        // Filters and joins decide what is pruned, so the number would tell about sensitive values
        // and small groups.
        if hides_groups || self.context.privacy.has_any_sensitive() {
            meter.add_through(Counter::Consumed, read + pruned);
        } else {
            meter.add_through(Counter::Consumed, read);
            meter.add_through(Counter::Pruned, pruned);
        }
    }

    /// The schema and the rows of each view of a `select`.
    fn open_views(
        &self,
        node: NodeId,
    ) -> Result<BTreeMap<NodeId, (SchemaRef, QueryBatches)>, EngineError> {
        let views = self.fed_views(node);
        let feeds = self.feeds.iter().filter(|(id, _)| views.contains(id));
        feeds
            .map(|(id, feed)| Ok((*id, (Arc::clone(&feed.schema), feed.read_all()?))))
            .collect()
    }

    /// The views that a `select` reads from feeds.
    fn fed_views(&self, node: NodeId) -> Vec<NodeId> {
        let inputs = self.query_inputs.get(&node).into_iter();
        inputs.flat_map(|inputs| &inputs.feeds).copied().collect()
    }
}

pub(crate) enum TreeInput {
    Source(Box<dyn SourceReader>),
    /// A `select`.
    Query(Box<QueryPlan>),
    /// A `select` in a slice of its own.
    RemoteQuery(Box<RemoteQuery>),
}

/// Waits for all tasks. Returns the first error.
async fn join(mut workers: JoinSet<Result<(), EngineError>>) -> Result<(), EngineError> {
    let mut first = Ok(());
    while let Some(ended) = workers.join_next().await {
        let result = ended.unwrap_or_else(|error| Err(aborted(error)));
        if first.is_ok() {
            first = result;
        }
    }
    first
}

/// The error for a closed writer channel. The writer's own error, which has the cause, supersedes
/// it.
pub(super) fn stopped() -> EngineError {
    EngineError::Other {
        context: "cannot write an output".to_owned(),
        message: "its writer stopped".to_owned(),
    }
}

pub(super) fn aborted(reason: impl std::fmt::Display) -> EngineError {
    EngineError::bug("cannot complete the run", reason)
}

#[cfg(test)]
mod tests;
