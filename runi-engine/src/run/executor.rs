//! Runs the trees: workers read and decode rows, push them through a tree, and send the outputs to
//! sinks and feeds.

use super::backlog::SourceBacklog;
use super::build::{CompiledPipeline, ReferenceSets};
use super::context::RunContext;
use super::feed_writer::FeedWriter;
use super::layout::PipelineLayout;
use super::progress::InputProgress;
use super::quarantine_writer::QuarantinedRows;
use super::query::{QueryBatches, QueryPlan};
use super::sink_writer::ToSink;
use super::slices::RemoteQuery;
use super::tree::StageTree;
use crate::error::EngineError;
use crate::rules::keys::BatchPosition;
use arrow::datatypes::SchemaRef;
use futures::{FutureExt, StreamExt};
use runi_io::batches::divide;
use runi_io::rows::RowBatch;
use runi_io::source::{DecodedBatch, InputFile, ReadOptions, SchemaDrift, SourceReader};
use runi_model::ir::{NodeId, NodeKind, Pipeline};
use runi_model::lock;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::{Instrument, Span};

/// Data that all tasks share.
pub(crate) struct Executor {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) context: Arc<RunContext>,
    pub(crate) trees: Vec<StageTree>,
    pub(crate) layout: PipelineLayout,
    pub(crate) feeds: BTreeMap<NodeId, FeedWriter>,
    reference_sets: ReferenceSets,
    pub(crate) read: ReadOptions,
    pub(crate) workers: usize,
    pub(super) buffer_bytes: u64,
    pub(crate) progress: Arc<InputProgress>,
    /// The sender for each sink. Removed when its tree ends.
    pub(super) sinks: Vec<Mutex<Option<mpsc::Sender<ToSink>>>>,
    /// The tree of each sink.
    pub(super) slot_tree: Vec<usize>,
    pub(super) quarantine: Mutex<Option<mpsc::Sender<QuarantinedRows>>>,
    inputs: Mutex<Vec<(NodeId, Vec<InputFile>)>>,
    done: Vec<watch::Sender<bool>>,
    /// The rows that wait for outputs, by tree.
    pub(super) backlogs: Vec<Arc<SourceBacklog>>,
    late_drift: Mutex<Vec<(NodeId, SchemaDrift)>>,
}

pub(crate) struct ExecutorSettings {
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) context: Arc<RunContext>,
    pub(crate) read: ReadOptions,
    pub(crate) workers: usize,
    /// See [`super::RunOptions::buffer_bytes`].
    pub(crate) buffer_bytes: u64,
    pub(crate) progress: Arc<InputProgress>,
}

/// The senders to the threads that write the outputs.
pub(crate) struct OutputSenders {
    pub(crate) sinks: Vec<mpsc::Sender<ToSink>>,
    pub(crate) quarantine: mpsc::Sender<QuarantinedRows>,
}

impl Executor {
    /// Creates the executor, and returns it with the input of each tree.
    pub(crate) fn new(
        compiled: CompiledPipeline,
        senders: OutputSenders,
        settings: ExecutorSettings,
    ) -> (Self, Vec<TreeInput>) {
        let ExecutorSettings {
            pipeline,
            context,
            read,
            workers,
            buffer_bytes,
            progress,
        } = settings;
        let CompiledPipeline {
            layout,
            trees,
            inputs,
            feeds,
            reference_sets,
            data_sinks,
            ..
        } = compiled;

        let slot_tree = data_sinks
            .iter()
            .map(|(index, ..)| {
                pipeline
                    .sinks
                    .get(*index)
                    .and_then(|sink| layout.tree_of.get(sink.input.index()))
                    .copied()
                    .unwrap_or(0)
            })
            .collect();

        let executor = Self {
            done: trees.iter().map(|_| watch::channel(false).0).collect(),
            backlogs: trees.iter().map(|_| Arc::default()).collect(),
            late_drift: Mutex::default(),
            pipeline,
            context,
            trees,
            layout,
            feeds,
            reference_sets,
            read,
            workers,
            buffer_bytes,
            progress,
            sinks: senders
                .sinks
                .into_iter()
                .map(|sender| Mutex::new(Some(sender)))
                .collect(),
            slot_tree,
            quarantine: Mutex::new(Some(senders.quarantine)),
            inputs: Mutex::new(Vec::new()),
        };
        (executor, inputs)
    }

    /// Runs all trees. The first error stops the others.
    pub(crate) async fn run(self: &Arc<Self>, inputs: Vec<TreeInput>) -> Result<(), EngineError> {
        let mut tasks = JoinSet::new();
        for (tree, input) in inputs.into_iter().enumerate() {
            let executor = Arc::clone(self);
            let span = self.span(tree);
            let work = async move {
                // Even after a panic, the other trees must be notified that this one has ended.
                // Otherwise, they would wait forever.
                let result = AssertUnwindSafe(executor.run_tree(tree, input))
                    .catch_unwind()
                    .await
                    .unwrap_or_else(|_| Err(aborted("a worker panicked")));
                if result.is_err() {
                    executor.context.failed.store(true, Relaxed);
                }
                executor.end(tree, result)
            };
            tasks.spawn(work.instrument(span));
        }
        let result = join(tasks).await;
        lock(&self.quarantine).take();
        result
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
        for (slot, owner) in self.slot_tree.iter().enumerate() {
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

        for (_, view) in self
            .root(tree)
            .map(|root| self.views(root))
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

        match input {
            TreeInput::Source(reader) => self.run_source(tree, reader).await,
            TreeInput::Query(plan) => {
                let root = self.root(tree)?;
                let left_out = Arc::clone(&plan.left_out);
                self.run_query(tree, &left_out, |row_bytes| {
                    plan.execute(
                        self.pipeline.node_name(root),
                        row_bytes,
                        self.read.batch_rows,
                    )
                })
                .await
            }
            TreeInput::RemoteQuery(query) => {
                let root = self.root(tree)?;
                let left_out = query.left_out();
                self.run_query(tree, &left_out, |row_bytes| {
                    query.execute(
                        self.open_views(root)?,
                        self.workers,
                        row_bytes,
                        self.read.batch_rows,
                    )
                })
                .await
            }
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
        if self.context.should_stop()? {
            return Ok(());
        }

        let files = reader.finish()?;
        lock(&self.late_drift).extend(reader.late_drift().into_iter().map(|drift| (root, drift)));
        super::spans::record_bytes(&self.span(tree), files.iter().map(|file| file.bytes).sum());
        lock(&self.inputs).push((root, files));

        self.flush(tree).await?;
        self.publish_references(tree);
        Ok(())
    }

    /// Reads all rows with several workers. Returns the reader that they have used.
    async fn read_all(
        self: &Arc<Self>,
        tree: usize,
        root: NodeId,
        reader: Arc<dyn SourceReader>,
    ) -> Result<Arc<dyn SourceReader>, EngineError> {
        let reader = self.find_duplicate_keys(tree, root, reader).await?;
        let mut workers = JoinSet::new();
        for worker in 0..self.workers {
            let (executor, reader) = (Arc::clone(self), Arc::clone(&reader));
            let work = async move {
                let result = executor.read(tree, worker, &*reader).await;
                if result.is_err() {
                    executor.context.failed.store(true, Relaxed);
                }
                result
            };
            workers.spawn(work.instrument(self.span(tree)));
        }
        join(workers).await?;
        Ok(reader)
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
        let root = self
            .trees
            .get(tree)
            .and_then(|tree| tree.stages.get(&tree.root));
        root.map_or_else(Span::none, |stage| stage.meter.span().clone())
    }

    fn root(&self, tree: usize) -> Result<NodeId, EngineError> {
        self.trees
            .get(tree)
            .map(|tree| tree.root)
            .ok_or_else(|| aborted("a tree is missing"))
    }

    async fn read(
        &self,
        tree: usize,
        worker: usize,
        reader: &dyn SourceReader,
    ) -> Result<(), EngineError> {
        let Some(compiled) = self.trees.get(tree) else {
            return Ok(());
        };
        let Some(backlog) = self.backlogs.get(tree) else {
            return Ok(());
        };

        while !self.context.should_stop()? {
            let Some(mut piece) = reader.next()? else {
                break;
            };
            let seq = piece.seq();
            let started = backlog.start(seq);
            let mut first = 0;
            while let Some(DecodedBatch {
                rows,
                failures,
                malformed,
                records,
            }) = piece.next_batch()?
            {
                let mut out = self.output();
                compiled.push_source(
                    &rows,
                    &failures,
                    &malformed,
                    BatchPosition::new(seq, first),
                    &self.context,
                    &mut out,
                )?;

                first += rows.len();
                self.progress.advance(records, reader.progress());
                self.deliver(tree, worker, Some(seq), seq, out).await?;
                started.wait().await;
                tokio::task::yield_now().await;
                if self.context.should_stop()? {
                    return Ok(());
                }
            }

            for sender in self.sinks_of(tree) {
                sender
                    .send(ToSink::EndOfPiece(seq))
                    .await
                    .map_err(|_| stopped())?;
            }
        }
        Ok(())
    }

    /// Runs a tree whose root is a `select`. `start` receives the average input row size in bytes.
    async fn run_query(
        self: &Arc<Self>,
        tree: usize,
        left_out: &AtomicU64,
        start: impl FnOnce(usize) -> Result<Vec<QueryBatches>, EngineError>,
    ) -> Result<(), EngineError> {
        let root = self.root(tree)?;
        for (_, view) in self.views(root) {
            if self.feeds.get(&view).is_some_and(FeedWriter::is_spooled)
                && let Some(producer) = self.layout.tree_of.get(view.index())
            {
                self.wait(*producer).await;
            }
        }

        // Operators use smaller batches for wide rows.
        let mut row_bytes = 0;
        for (_, view) in self.views(root) {
            if let Some(feed) = self.feeds.get(&view).filter(|feed| feed.reads > 0) {
                row_bytes = feed.row_bytes().await.max(row_bytes);
            }
        }
        if self.context.should_stop()? {
            return Ok(());
        }

        let streams = start(row_bytes)?;
        let arrival = Arc::new(AtomicU64::new(0));
        let mut workers = JoinSet::new();
        for (partition, mut stream) in streams.into_iter().enumerate() {
            let (executor, arrival) = (Arc::clone(self), Arc::clone(&arrival));
            let work = async move {
                let Some(compiled) = executor.trees.get(tree) else {
                    return Ok(());
                };
                while let Some(batch) = stream.next().await {
                    if executor.context.should_stop()? {
                        break;
                    }
                    let batch = batch?;
                    if let Some(stage) = compiled.stages.get(&root) {
                        stage.meter.add_passed(batch.num_rows());
                    }
                    for batch in divide(&batch, executor.read.batch_rows) {
                        let seq = arrival.fetch_add(1, Relaxed);
                        let mut out = executor.output();
                        compiled.push(
                            root,
                            &RowBatch {
                                batch,
                                origin: None,
                            },
                            BatchPosition::new(seq, 0),
                            &executor.context,
                            &mut out,
                        )?;
                        executor.deliver(tree, partition, None, seq, out).await?;
                    }
                }
                Ok(())
            };
            workers.spawn(work.instrument(self.span(tree)));
        }

        join(workers).await?;
        if let Some(stage) = self
            .trees
            .get(tree)
            .and_then(|compiled| compiled.stages.get(&root))
        {
            stage.meter.add_filtered(0, left_out.load(Relaxed));
        }
        self.flush(tree).await
    }

    /// The schema and the rows of each view of a `select`.
    fn open_views(
        &self,
        node: NodeId,
    ) -> Result<BTreeMap<NodeId, (SchemaRef, QueryBatches)>, EngineError> {
        let views = self.views(node);
        let feeds = self
            .feeds
            .iter()
            .filter(|(id, _)| views.iter().any(|(_, view)| view == *id));
        feeds
            .map(|(id, feed)| {
                Ok((
                    *id,
                    (Arc::clone(&feed.schema), feed.read_all(self.workers)?),
                ))
            })
            .collect()
    }

    fn views(&self, node: NodeId) -> Vec<(String, NodeId)> {
        match self.pipeline.nodes.get(node.index()).map(|node| &node.kind) {
            Some(NodeKind::Query(query)) => query.views.clone(),
            _ => Vec::new(),
        }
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
pub(crate) async fn join(mut workers: JoinSet<Result<(), EngineError>>) -> Result<(), EngineError> {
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
