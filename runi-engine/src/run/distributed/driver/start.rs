//! Starts a distributed run. The trees are placed before they are connected, because their plans
//! depend on the executors, and the recipe is published afterwards.

use super::DistributedRun;
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::run::connect::{CompiledPipeline, missing};
use crate::run::context::RunContext;
use crate::run::distributed::ExecutorPool;
use crate::run::distributed::access::ExecutorAccess;
use crate::run::distributed::placement::{Placement, TaskLayout, executor_roots};
use crate::run::distributed::recipe::{RunRecipe, SourceRecipe};
use crate::run::execution::ExecutionSettings;
use runi_io::source::OpenSource;
use runi_io::staging::{SharedStaging, StagingLease};
use runi_model::ir::{NodeId, Pipeline};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

/// A distributed run whose sources are open, but not connected yet.
pub(in crate::run) struct PlacedRun {
    pool: Arc<ExecutorPool>,
    pub(in crate::run) placement: Arc<Placement>,
    lease: StagingLease,
    sources: BTreeMap<String, SourceRecipe>,
}

impl DistributedRun {
    /// Decides which trees run on the executors of `pool`, and waits for these. Returns `None` if
    /// all trees stay on the driver, so that the run is a local one.
    pub(in crate::run) fn place(
        pool: &Arc<ExecutorPool>,
        pipeline: &Pipeline,
        options: &RunOptions,
        context: &RunContext,
        sources: &BTreeMap<NodeId, OpenSource>,
    ) -> Result<Option<PlacedRun>, EngineError> {
        let parent = pool.options.staging.as_deref();
        let roots = executor_roots(pipeline, context, sources, parent)?;
        if roots.is_empty() {
            return Ok(None);
        }

        let lease = StagingLease::create(&context.connectors, &context.root, parent)?;
        let key = pool.driver.key().clone();
        let staging = SharedStaging::open(&context.connectors, &lease.location(), key)?;

        let executors = pool.wait_for_executors(&context.interrupt)?;
        let (partitions, split_bytes) = (options.workers, pool.options.split_bytes);
        let layout = TaskLayout::new(roots, sources, &executors, partitions, split_bytes);
        let placement = Arc::new(Placement::new(layout, context, staging)?);

        let mut recipes = BTreeMap::new();
        for (node, source) in sources {
            let name = pipeline.node_name(*node);
            let recipe =
                SourceRecipe::new(name, source, placement.is_on_executors(*node), context)?;
            recipes.insert(name.to_owned(), recipe);
        }

        Ok(Some(PlacedRun {
            pool: Arc::clone(pool),
            placement,
            lease,
            sources: recipes,
        }))
    }
}

impl PlacedRun {
    /// Publishes the recipe of the run.
    pub(in crate::run) fn start(
        mut self,
        options: &RunOptions,
        compiled: &CompiledPipeline,
        settings: &ExecutionSettings,
    ) -> Result<Arc<DistributedRun>, EngineError> {
        let (pipeline, context) = (&settings.pipeline, &settings.context);
        for tree in &compiled.trees {
            let source = self.sources.get_mut(pipeline.node_name(tree.root));
            if let Some((source, proven)) =
                source.zip(tree.root_contract().and_then(|it| it.proven()))
            {
                source.proven_rules.clone_from(&proven.names);
            }
        }

        let (staging, roots) = (self.lease.location(), &self.placement.layout.roots);
        let access = ExecutorAccess::new(pipeline, roots, &context.connectors, &staging)?;

        // Files are named relative to the root as it is written, so links are not resolved.
        let root = std::path::absolute(context.root.join("."));
        let clock = context.evaluation.clock.0.timestamp_nanos_opt();
        let recipe = RunRecipe {
            pipeline: Pipeline::clone(pipeline),
            run_id: context.run_id.clone(),
            clock: clock.ok_or_else(|| missing("the time"))?,
            root: root.map_err(EngineError::io("read", &context.root))?,
            memory_limit: options.memory_limit,
            workers: settings.workers,
            pushdown: context.pushes_down,
            hashes_inputs: context.hashes_inputs,
            recorded: context.recorded,
            privacy: (*context.privacy).clone(),
            stage_schemes: (*context.stage_schemes).clone(),
            sliced_steps: context.slices.keys().cloned().collect(),
            sources: self.sources,
            layout: self.placement.layout.clone(),
            staging,
            probe: self.placement.staging.put(Vec::new())?,
            stores: access.store_settings(&self.pool.options),
            outputs: context.connectors.outputs().cloned(),
            secrets: access.secrets(options, &self.pool.options),
        };
        let document =
            serde_json::to_vec(&recipe).map_err(EngineError::context("cannot describe the run"))?;

        Ok(Arc::new(DistributedRun {
            run: self.pool.driver.start_run(document),
            placement: self.placement,
            context: Arc::clone(context),
            progress: Arc::clone(&settings.progress),
            reported_records: AtomicU64::new(0),
            rejected: Mutex::default(),
            references: Mutex::default(),
            is_broken: AtomicBool::new(false),
            _lease: self.lease,
        }))
    }
}
