//! The executor's side: compiles the driver's pipeline again, and plans the tasks of its jobs.

use super::failure::{FailureReport, query_failure};
use super::job::{JobSpec, SharedInputs, Work};
use super::recipe::RunRecipe;
use super::{ExecutorOptions, Placement, SourceRecipe};
use crate::error::EngineError;
use crate::mask::keys::available_mask_keys;
use crate::run::connect::{connect, missing};
use crate::run::context::RunContext;
use crate::run::execution::{Execution, ExecutionSettings, OutputSenders, TreeInput};
use crate::run::keys_first::keys_only;
use crate::run::query::{QueryPlan, with_batch_size};
use crate::run::receipt::Tally;
use crate::run::redact;
use crate::run::tree::NodeStage;
use crate::run::{InputProgress, OpenedPipeline, StepSlice, demand, query_session};
use datafusion::common::DataFusionError;
use runi_ballista::{HostedJob, HostedRun, RunHost, TaskFailure, TaskPlan, ipc};
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::dataset::Resolution;
use runi_io::redaction::SourcePrivacy;
use runi_io::sealed::RunKey;
use runi_io::secret::SecretOrigins;
use runi_io::source::{
    InputFile, OpenSource, ReadOptions, SourceDemand, SourcePiece, SourceReader, SourceSpec,
    SplitReader,
};
use runi_io::staging::SharedStaging;
use runi_model::ir::{NodeId, NodeKind, Pipeline};
use runi_model::lock;
use runi_sql::{EvaluationContext, RunClock};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

const READING: &str = "cannot read the driver's request";

/// What an executor needs to create the connectors of a run.
#[derive(Debug, Clone)]
pub struct ExecutorStorage {
    /// The workspace on the driver.
    pub root: PathBuf,
    /// Those of [`PoolOptions::stores`](super::PoolOptions::stores) that the run's tasks need.
    pub stores: BTreeMap<String, String>,
    /// The secrets of these settings, and the keys that the tasks need.
    pub secrets: SecretOrigins,
}

/// Works for a driver until it has finished. `connect` creates the connectors for files and Delta
/// tables, once for each run.
///
/// # Errors
/// If the driver cannot be reached, rejects this executor or is lost, and after an interrupt.
pub fn serve_executor(
    options: ExecutorOptions,
    connect: impl Fn(ExecutorStorage) -> Connectors + Send + Sync + 'static,
) -> Result<(), EngineError> {
    let host = Host {
        connect: Box::new(connect),
        work_directory: options.work_directory.clone(),
        task_memory: options.task_memory,
    };
    Ok(runi_ballista::serve(options, Arc::new(host))?)
}

struct Host {
    connect: Box<dyn Fn(ExecutorStorage) -> Connectors + Send + Sync>,
    work_directory: PathBuf,
    task_memory: usize,
}

impl RunHost for Host {
    fn open_run(&self, document: &[u8], key: &RunKey) -> Result<Arc<dyn HostedRun>, TaskFailure> {
        let Ok(recipe) = serde_json::from_slice::<RunRecipe>(document) else {
            let error = EngineError::bug(READING, "it has an unexpected format");
            return Err(FailureReport::of_redacted(&error).into());
        };

        let privacy = recipe.privacy.clone();
        match self.replicate(recipe, key) {
            Ok(replica) => Ok(Arc::new(replica)),
            Err(error) => Err(FailureReport::new(error, &privacy).into()),
        }
    }
}

impl Host {
    fn replicate(&self, mut recipe: RunRecipe, key: &RunKey) -> Result<Replica, EngineError> {
        let context = Arc::new(self.context(&mut recipe)?);
        let staging = SharedStaging::open(&context.connectors, &recipe.staging, key.clone())?;
        let probed = staging.get(&recipe.probe);
        probed
            .map_err(|error| not_shared("the staging area".to_owned(), error, &context.privacy))?;

        let pipeline = Arc::new(recipe.pipeline);
        let open = |demands| open_sources(&pipeline, &context, &demands);
        let opened = OpenedPipeline::new(&pipeline, &context, recipe.memory_limit, open)?;

        let placement = Arc::new(Placement::new(recipe.layout, &context, staging)?);
        let settings = ExecutionSettings {
            pipeline: Arc::clone(&pipeline),
            context: Arc::clone(&context),
            read: ReadOptions::default(),
            workers: recipe.workers,
            buffer_bytes: 0,
            progress: Arc::new(InputProgress::default()),
            is_profiled: false,
            placement: Some(Arc::clone(&placement)),
        };
        let session = query_session(&context, recipe.memory_limit, recipe.workers)?;
        let compiled = connect(opened, &session, &settings)?;
        let (execution, inputs) = Execution::new(compiled, OutputSenders::default(), settings);

        Ok(Replica {
            execution,
            inputs: inputs.into_iter().map(ReplicaInput::from).collect(),
            placement,
            key_readers: Mutex::default(),
            total: Arc::default(),
            task_memory: self.task_memory,
        })
    }

    fn context(&self, recipe: &mut RunRecipe) -> Result<RunContext, EngineError> {
        let secrets = recipe.take_secrets();
        let pipeline = &recipe.pipeline;
        let mask_keys = available_mask_keys(pipeline, &secrets, &recipe.root)?;

        let mut connectors = (self.connect)(ExecutorStorage {
            root: recipe.root.clone(),
            stores: recipe.stores.clone(),
            secrets,
        });
        if let Some(outputs) = recipe.outputs.clone() {
            connectors = connectors.with_outputs(outputs);
        }
        if !recipe.recorded {
            connectors = connectors.without_sink_redirect();
        }

        let evaluation = EvaluationContext::new(RunClock(recipe.clock()), recipe.memory_limit);
        let slices = recipe.sliced_steps.iter();
        Ok(RunContext {
            connectors,
            run_id: recipe.run_id.clone(),
            scenario: pipeline.scenario.clone(),
            datasets: Arc::default(),
            is_forced: false,
            rewrites: false,
            resolution: Resolution::Strict,
            input_versions: OnceLock::new(),
            start: None,
            stream: None,
            pins: Default::default(),
            driver_sources: std::mem::take(&mut recipe.sources),
            output_locks: Default::default(),
            scopes: demand::scopes(pipeline, &evaluation, None, !recipe.pushdown),
            hashes_inputs: recipe.hashes_inputs,
            pushes_down: recipe.pushdown,
            is_distributed: true,
            root: recipe.root.clone(),
            spool_dir: self.work_directory.clone(),
            evaluation,
            slices: slices
                .map(|it| (it.clone(), StepSlice::unreachable()))
                .collect(),
            mask_keys,
            raw_quarantine: pipeline.raw_quarantine,
            examples: Arc::default(),
            recorded: recipe.recorded,
            privacy: Arc::new(recipe.privacy.clone()),
            stage_schemes: Arc::new(recipe.stage_schemes.clone()),
            interrupt: Arc::default(),
            failed: AtomicBool::new(false),
        })
    }
}

/// The error for something that the driver could open.
fn not_shared(what: String, error: StorageError, privacy: &SourcePrivacy) -> EngineError {
    let reason = match error {
        StorageError::Changed { .. } => {
            "one of its files is missing, has changed, or is only a copy of the driver's".to_owned()
        }
        error => FailureReport::new(error.into(), privacy).to_string(),
    };
    EngineError::NotShared { what, reason }
}

fn open_sources(
    pipeline: &Pipeline,
    context: &RunContext,
    demands: &BTreeMap<NodeId, SourceDemand>,
) -> Result<BTreeMap<NodeId, OpenSource>, EngineError> {
    let mut opened = BTreeMap::new();
    for (node, source) in pipeline.sources() {
        let recipe = context.driver_sources.get(&node.name);
        let recipe = recipe.ok_or_else(|| missing("a source"))?;
        if recipe.snapshot.is_none() {
            opened.insert(node.id, DriverSource::open(recipe)?);
            continue;
        }

        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let spec = SourceSpec {
            snapshot: recipe.snapshot.as_ref(),
            demand: demands.get(&node.id),
            hashes_content: context.hashes_inputs,
            skips_dangling_links: source.skips_dangling_links(),
            is_previous_output: source.previous,
            interrupt: &context.interrupt,
            ..SourceSpec::of(&node.name, &source.location, contract, &context.root)
        };
        let source = context.connectors.read(&spec, &ReadOptions::default());
        let what = || format!("source `{}`", node.name);
        opened.insert(
            node.id,
            source.map_err(|error| not_shared(what(), error, &context.privacy))?,
        );
    }
    Ok(opened)
}

/// Stands for a source that only the driver reads. Its size affects the plans.
struct DriverSource {
    bytes: u64,
}

impl DriverSource {
    fn open(recipe: &SourceRecipe) -> Result<OpenSource, EngineError> {
        let block = ipc::decode(recipe.schema.clone()).map_err(EngineError::context(READING))?;
        Ok(OpenSource {
            schema: block.schema(),
            drift: Vec::new(),
            rows: recipe.rows,
            reader: Box::new(Self {
                bytes: recipe.bytes,
            }),
        })
    }
}

impl SourceReader for DriverSource {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        Err(StorageError::bug(
            "cannot read a source",
            "only the driver can",
        ))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        Ok(Vec::new())
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn progress(&self) -> (u64, u64) {
        (0, self.bytes)
    }
}

/// The pipeline of a run on an executor. All tasks and attempts share it, so their rows and counts
/// must go to their own [`Task`](super::task::Task) instead.
pub(super) struct Replica {
    pub(super) execution: Execution,
    pub(super) placement: Arc<Placement>,
    /// By tree.
    inputs: Vec<ReplicaInput>,
    /// The readers that only decode the keys of a source, by tree.
    key_readers: Mutex<BTreeMap<usize, Arc<dyn SourceReader>>>,
    /// The sum over the tasks that process rows, for the driver's progress.
    pub(super) total: Arc<Tally>,
    task_memory: usize,
}

enum ReplicaInput {
    Source(Arc<dyn SourceReader>),
    Query(Box<QueryPlan>),
    /// A `select` that the driver runs in a slice.
    Slice,
}

impl From<TreeInput> for ReplicaInput {
    fn from(input: TreeInput) -> Self {
        match input {
            TreeInput::Source(reader) => Self::Source(reader.into()),
            TreeInput::Query(plan) => Self::Query(plan),
            TreeInput::RemoteQuery(_) => Self::Slice,
        }
    }
}

pub(super) fn splits_of(reader: &dyn SourceReader) -> Result<&dyn SplitReader, EngineError> {
    reader
        .as_splits()
        .ok_or_else(|| missing("the splits of a source"))
}

impl Replica {
    pub(super) fn reader(&self, tree: usize) -> Result<Arc<dyn SourceReader>, EngineError> {
        match self.inputs.get(tree) {
            Some(ReplicaInput::Source(reader)) => Ok(Arc::clone(reader)),
            _ => Err(missing("a source")),
        }
    }

    /// A reader for the same splits as [`Self::reader`], which only decodes the columns of keys.
    pub(super) fn key_reader(&self, tree: usize) -> Result<Arc<dyn SourceReader>, EngineError> {
        let mut readers = lock(&self.key_readers);
        if let Some(reader) = readers.get(&tree) {
            return Ok(Arc::clone(reader));
        }

        let root = self.execution.root(tree)?;
        let node = self.execution.pipeline.nodes.get(root.index());
        let Some(NodeKind::Source(source)) = node.map(|node| &node.kind) else {
            return Err(missing("a source"));
        };
        let binding = source
            .contract
            .as_ref()
            .ok_or_else(|| missing("a contract"))?;

        let reader = self
            .execution
            .reopen(root, source, &keys_only(&binding.contract), false)?;
        readers.insert(tree, Arc::clone(&reader));
        Ok(reader)
    }

    pub(super) fn failure(&self, error: EngineError) -> FailureReport {
        let error = redact::locate(error, &self.execution.pipeline);
        FailureReport::new(error, &self.execution.context.privacy)
    }

    /// Makes the results of earlier jobs available.
    fn load(&self, inputs: SharedInputs) -> Result<(), EngineError> {
        let (execution, staging) = (&self.execution, &self.placement.staging);
        for (view, segments) in inputs.feeds {
            let feed = execution.feeds.get(&view).and_then(|feed| feed.staged());
            feed.ok_or_else(|| missing("a feed"))?.replace(segments);
        }
        for (source, segments) in &inputs.rejected {
            execution.load_rejected_rows(*source, staging, segments)?;
        }
        for (column, segments) in &inputs.references {
            execution.load_references(column, staging, segments)?;
        }
        Ok(())
    }
}

impl HostedRun for Replica {
    fn open_job(self: Arc<Self>, document: &[u8]) -> Result<Arc<dyn HostedJob>, TaskFailure> {
        let Ok(JobSpec { work, inputs }) = serde_json::from_slice(document) else {
            let error = EngineError::bug(READING, "it has an unexpected format");
            return Err(self.failure(error).into());
        };

        let row_bytes = inputs.row_bytes;
        self.load(inputs).map_err(|error| self.failure(error))?;
        Ok(Arc::new(ReplicaJob {
            replica: self,
            work,
            row_bytes,
            is_canceled: Arc::default(),
        }))
    }

    fn records(&self) -> u64 {
        self.execution.progress.records()
    }

    fn counters(&self) -> Vec<u8> {
        let trees = self.execution.trees.iter();
        let stages = trees.flat_map(|tree| tree.stages.values());
        let counts = self.total.live_counts(stages.flat_map(NodeStage::meters));
        serde_json::to_vec(&counts).unwrap_or_default()
    }

    fn cancel(&self) {
        self.execution.context.interrupt.store(true, Relaxed);
    }
}

/// A job on an executor.
pub(super) struct ReplicaJob {
    pub(super) replica: Arc<Replica>,
    pub(super) work: Work,
    row_bytes: usize,
    /// Set once the driver no longer needs its tasks.
    pub(super) is_canceled: Arc<AtomicBool>,
}

impl ReplicaJob {
    /// The name of the `select` whose operators the job executes, if any.
    pub(super) fn query_name(&self) -> &str {
        let execution = &self.replica.execution;
        let root = self.work.query().and_then(|tree| execution.root(tree).ok());
        root.map_or("", |root| execution.pipeline.node_name(root))
    }

    fn plan_task(self: &Arc<Self>) -> Result<TaskPlan, EngineError> {
        let replica = &self.replica;
        let execution = &replica.execution;

        // Each task has a memory pool of its own, so that what it spills, and thus the order of its
        // rows, does not depend on its neighbors.
        let mut context = query_session(&execution.context, replica.task_memory, 1)?.context();

        let mut query = None;
        if let Some(tree) = self.work.query() {
            let Some(ReplicaInput::Query(planned)) = replica.inputs.get(tree) else {
                return Err(missing("a plan"));
            };
            let plan = planned.plan_again(&replica.placement.session)?;
            let (stage, max_rows) = (self.query_name(), execution.read.batch_rows);

            let sized = with_batch_size(stage, (plan, context), self.row_bytes, max_rows)?;
            (query, context) = (Some(sized.0), sized.1);
        }

        let plan = self.work.plan(query, Some(Arc::clone(self)))?;
        Ok(TaskPlan { plan, context })
    }
}

impl HostedJob for ReplicaJob {
    fn plan(self: Arc<Self>) -> Result<TaskPlan, TaskFailure> {
        Ok(self
            .plan_task()
            .map_err(|error| self.replica.failure(error))?)
    }

    fn failure(&self, error: &DataFusionError) -> TaskFailure {
        let report = FailureReport::find(error).cloned();
        let convert = || {
            self.replica
                .failure(query_failure(self.query_name(), error))
        };
        report.unwrap_or_else(convert).into()
    }

    fn cancel(&self) {
        self.is_canceled.store(true, Relaxed);
    }
}
