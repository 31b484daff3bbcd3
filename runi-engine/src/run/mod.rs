//! Executes one pipeline.
//!
//! [`run`] compares the sinks with their stored state (`datasets`), compiles the pipeline (`build`),
//! finds what it needs of its sources (`demand`), opens and connects them (`open`, `connect`),
//! runs its trees (`execution`), checks the row counts of all stages, evaluates thresholds and
//! assertions (`verdict`), commits the outputs with a two-phase commit (`finish`), and appends a
//! record to the run log.
//!
//! A failed run leaves the previous outputs unchanged, but still commits a non-empty quarantine,
//! which explains the failure. An interrupted run commits nothing.

mod backlog;
mod buffer;
mod build;
mod checkpoint;
mod connect;
mod context;
mod contract_stage;
pub(crate) mod datasets;
mod delivery;
mod demand;
mod distributed;
mod dropped_columns;
mod evidence;
mod execution;
mod feed;
mod feed_writer;
mod finish;
mod identity;
mod key_origin;
mod key_versions;
mod keys_first;
mod later_files;
mod layout;
mod listings;
mod meter;
mod open;
mod ordered_feeds;
mod output;
mod parquet_plan;
mod profile;
mod progress;
mod promote;
mod quarantine_writer;
mod query;
mod receipt;
mod redact;
mod remask;
mod retraction;
pub(crate) mod rewrites;
mod row_metadata;
mod row_times;
mod scan;
mod since;
mod sink_stage;
mod sink_writer;
mod slices;
mod spans;
mod spool;
mod stale_sources;
mod step_stage;
mod stream;
mod timeout;
mod tombstones;
mod tree;
mod tree_exec;
mod turn;
mod unordered_rows;
mod unstorable;
mod validation;
mod value_ranges;
mod verdict;

pub(crate) use build::written_schema;
pub use datasets::full_refresh_warning;
pub use distributed::{
    Bottleneck, DriverOptions, ExecutorInfo, ExecutorOptions, ExecutorPool, ExecutorStorage,
    JoinObserver, JoinToken, PoolOptions, SerialStage, serial_stages, serve_executor,
};
pub use identity::scenario_digest;
pub use profile::{
    OperatorMetrics, OperatorProfile, ParquetProfile, PruningObstacle, RuleProfile, RunProfile,
    StageProfile,
};
pub use progress::InputProgress;
pub(crate) use promote::PromotedOutputs;
pub use promote::{Promotion, StaleInputs};
pub use remask::{MaskedDataset, MaskingMode, mask_stored_rows};
pub(crate) use scan::ZonePruner;
pub use since::Redelivery;
pub use slices::{SliceConnection, StepSlice, serve_step};
pub(crate) use stream::drive::{BatchEvent, catch_up};
pub use stream::drive::{follow, follow_all, follow_watched};
pub(crate) use stream::stream_layouts;
pub use stream::{StreamMode, StreamOptions, StreamRunner};
pub(crate) use timeout::with_timeout;
pub use turn::CommitTurn;

use crate::error::EngineError;
use crate::lineage::ColumnSchemes;
use crate::mask::MaskKeys;
use crate::quarantine::{QuarantineExample, QuarantineExamples};
use crate::status::InputVersions;
use build::CompiledStages;
use checkpoint::{PartialBatch, RereadReason, ResumePoint};
use connect::CompiledPipeline;
use context::RunContext;
use datasets::Datasets;
use distributed::DistributedRun;
use execution::{Execution, ExecutionSettings, OutputSenders, TreeInput};
use quarantine_writer::QuarantineWriter;
use runi_io::commit::{CommitJournal, OutputLocks};
use runi_io::connector::Connectors;
use runi_io::dataset::Resolution;
use runi_io::redaction::SourcePrivacy;
use runi_io::run_log::RunLog;
use runi_io::secret::SecretOrigins;
use runi_io::source::{OpenSource, ReadOptions, SourceDemand, SourcePins, contract_schema};
use runi_io::{StorageError, UnfinishedCommit, alerts};
use runi_model::document::DocumentVersion;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{NodeId, NodeKind, Pipeline, RecordFormat};
use runi_model::record::{DriftRecord, ReplayedRecord, RunError, RunRecord, RunStatus};
use runi_sql::plugin::PluginCalls;
use runi_sql::{EvaluationContext, QuerySession, RunClock, SessionOptions};
use sink_writer::SinkThread;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use stream::StreamBatch;
use tokio::sync::Notify;

/// The environment and limits of a run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// The workspace root, against which relative paths are resolved.
    pub root: PathBuf,
    /// The workspace name. It is part of the writer ID that tables store, so a run with another
    /// name does not find the checkpoints and committed batches of earlier runs.
    pub project: String,
    /// The slugs of all scenarios in the workspace, including those that do not run. If they are
    /// known, an append notices that it may be a renamed and edited scenario.
    pub scenarios: Option<Arc<BTreeSet<String>>>,
    /// The digest of the artifact that runs, for the run log.
    pub artifact: Option<String>,
    /// Whether an interval or a repeated batch replaces its own rows, even if nothing has changed.
    /// It never duplicates rows, and never ignores checkpoints. It also lifts the guards against
    /// losing rows, so only a user may set it.
    pub force: bool,
    /// Whether a new interval is loaded as empty if its `${start}` input does not exist. This never
    /// replaces stored rows.
    pub accepts_missing_inputs: bool,
    /// Whether an interval replaces its own rows even if nothing has changed, with all guards.
    pub rewrites: bool,
    /// How to resolve differences between the scenario and the state of its datasets. A stream
    /// applies it to its first batch only.
    pub resolution: Resolution,
    /// Whether the run log gets the hash of every input, even if no decision depends on it. This
    /// can take another read of each file.
    pub hashes_inputs: bool,
    /// The records that a [replay](crate::replay) reads in place of a source. They are written
    /// regardless of what earlier runs have read.
    pub replayed: Vec<ReplayedRecord>,
    /// The hash schemes of the source that the `replayed` records stand in for.
    pub replayed_schemes: BTreeMap<NodeId, ColumnSchemes>,
    pub stream: StreamOptions,
    /// The connectors for sources and sinks.
    pub connectors: Connectors,
    /// The number of workers per source. `None` means one per core, or a single one for small
    /// inputs. With a single worker, the outputs have a fixed order even after joins and
    /// aggregates. With [`Self::executors`], it is the number of partitions of a shuffle.
    pub workers: Option<usize>,
    /// The processes that do the work of a distributed run. Streams and replays do not use them.
    pub executors: Option<Arc<ExecutorPool>>,
    /// The memory in bytes that joins, sorts and aggregates can use before they spill to disk. It
    /// also limits the results of functions: a single value to 1/64 of it (1 to 16 MiB), and all
    /// values of a batch to 1/4 of it (16 to 256 MiB).
    pub memory_limit: usize,
    /// A keyed source is buffered in memory for duplicate detection. If it exceeds this many bytes,
    /// or twice as many once decoded, its keys are read in a separate pass instead.
    pub buffer_bytes: u64,
    /// Whether to skip the columns, rows and rules that cannot affect the result. The outputs, the
    /// quarantine and the verdicts are the same without it, unless a file has wrong statistics.
    pub pushdown: bool,
    /// The steps that run in other processes, by node name.
    pub slices: BTreeMap<String, StepSlice>,
    /// Where to resolve each secret reference.
    pub secrets: SecretOrigins,
    /// The references of the generated keys that only a cluster has. A recorded run cannot use them,
    /// and a status takes their versions from the cluster's run log.
    pub cluster_keys: BTreeSet<String>,
    /// What `now()` returns. `None` means the start of the run.
    pub clock: Option<RunClock>,
    /// Set this to true to stop the run.
    pub interrupt: Arc<AtomicBool>,
    /// Updated during the run.
    pub progress: Arc<InputProgress>,
    /// Whether to write the run log, send alerts and recover from killed runs. Tests use `false`.
    pub recorded: bool,
    /// Whether to collect [`RunOutcome::profile`].
    pub profile: bool,
    /// Whether a [`Runner`](crate::runner::Runner) waits while another run writes the same outputs.
    pub waits: bool,
    /// The maximum number of runs that a [`Runner`](crate::runner::Runner) executes concurrently.
    /// They share [`Self::memory_limit`].
    pub jobs: usize,
    /// Delays the commit until earlier intervals have finished. `None` commits immediately.
    pub turn: Option<Arc<CommitTurn>>,
    /// The outputs that runs with these options are writing.
    pub output_locks: OutputLocks,
}

impl RunOptions {
    /// The default options: 1 GiB of memory, one job, and a recorded run. `project` is the
    /// workspace name; see [`Self::project`].
    #[must_use]
    pub fn new(root: impl Into<PathBuf>, project: &str, connectors: Connectors) -> Self {
        Self {
            root: root.into(),
            project: project.to_owned(),
            scenarios: None,
            artifact: None,
            force: false,
            accepts_missing_inputs: false,
            rewrites: false,
            resolution: Resolution::Strict,
            hashes_inputs: false,
            replayed: Vec::new(),
            replayed_schemes: BTreeMap::new(),
            stream: StreamOptions::default(),
            connectors,
            workers: None,
            executors: None,
            memory_limit: 1 << 30,
            buffer_bytes: 64 << 20,
            pushdown: true,
            slices: BTreeMap::new(),
            secrets: SecretOrigins::new(),
            cluster_keys: BTreeSet::new(),
            clock: None,
            interrupt: Arc::new(AtomicBool::new(false)),
            progress: Arc::new(InputProgress::default()),
            recorded: true,
            profile: false,
            waits: false,
            jobs: 1,
            turn: None,
            output_locks: OutputLocks::default(),
        }
    }
}

/// The result of [`run`], whether it succeeded or not.
#[derive(Debug)]
pub struct RunOutcome {
    /// The record for the run log.
    pub record: RunRecord,
    /// `None` if the run succeeded, or only failed a threshold or an assertion.
    pub error: Option<EngineError>,
    /// An error of the run log. It does not affect the status of the run.
    pub log_error: Option<EngineError>,
    /// Some of the quarantined rows, with different reasons.
    pub quarantined: Vec<QuarantineExample>,
    /// `None` without [`RunOptions::profile`], or if the run ended before it executed its plan.
    pub profile: Option<RunProfile>,
}

/// The parts of a [`RunOutcome`] that the run log does not keep.
#[derive(Default)]
struct RunDetails {
    examples: Arc<QuarantineExamples>,
    profile: Option<RunProfile>,
}

/// A single worker is used if the inputs are not larger than this in total.
const SMALL_BYTES: u64 = 4 << 20;

/// Runs a pipeline. All errors are reported in the outcome.
///
/// A stream processes the currently available records, and returns the outcome of its last batch.
/// Without [`RunOptions::recorded`], it runs as one batch over all records.
#[must_use]
pub fn run(pipeline: &Pipeline, options: &RunOptions) -> RunOutcome {
    if pipeline.stream.is_some() && options.recorded {
        return catch_up(pipeline, options, &mut |_| {});
    }
    run_batch(pipeline, options, Ok(None), None)
}

/// As [`run`], for a batch scenario whose `inputs` the caller has just observed. It saves listing
/// the files of each source once more.
pub(crate) fn run_observed(
    pipeline: &Pipeline,
    options: &RunOptions,
    inputs: InputVersions,
) -> RunOutcome {
    run_batch(pipeline, options, Ok(None), Some(inputs))
}

/// Records a run that failed with `error` before it could start, and sends its alerts.
pub(crate) fn fail_run(
    pipeline: &Pipeline,
    options: &RunOptions,
    error: EngineError,
) -> RunOutcome {
    run_batch(pipeline, options, Err(error), None)
}

/// Executes one batch. `stream` holds the rows released by a stream, or the error from reading
/// them, which the run only records. Only the first attempt uses the `observed` inputs.
fn run_batch(
    pipeline: &Pipeline,
    options: &RunOptions,
    stream: Result<Option<Arc<StreamBatch>>, EngineError>,
    mut observed: Option<InputVersions>,
) -> RunOutcome {
    let is_quiet = matches!(&stream, Ok(Some(stream)) if !stream.is_logged);
    let started = Instant::now();
    options.progress.start(started);
    let clock = options.clock.unwrap_or_else(RunClock::now);
    let mut record = new_record(pipeline, options, clock);
    let span = spans::run(&record);
    let _inside = span.enter();

    let (mut journal, mut details) = (None, RunDetails::default());
    let mut privacy = SourcePrivacy::new(pipeline);
    let result = with_timeout(pipeline.timeout, options, |options| {
        let stream = stream?;
        let mut retry = RetryPlan::default();
        loop {
            // Recover before any source is read, because it may be an output of the killed run.
            recover(pipeline, options)?;
            let versions = observe_inputs(pipeline, options, observed.take(), &mut record);

            let start = RunStart::find(pipeline, options, versions, stream.clone(), &retry, clock);
            let result = start.and_then(|start| {
                privacy = start.datasets.source_privacy(pipeline);
                let (details, record, journal) = (&mut details, &mut record, &mut journal);
                attempt(pipeline, options, start, clock, details, record, journal)
            });
            match &result {
                Err(error) if stream.is_none() && retry.adjust(error, options) => {}
                _ => return result,
            }
        }
    });

    record.status = match &result {
        Ok(()) if !record.has_failed_checks() => RunStatus::Succeeded,
        Err(EngineError::Interrupted) => RunStatus::Interrupted,
        Ok(()) | Err(_) => RunStatus::Failed,
    };
    let error = result
        .err()
        .map(|error| redact::error(redact::locate(error, pipeline), &privacy));
    redact::record(&mut record, &privacy);
    record.error = error.as_ref().map(|error| RunError {
        code: error.code().to_owned(),
        message: error.to_string(),
    });
    // The notices would offer `--adopt`, or report its effect, but it cannot resolve these errors.
    if matches!(
        error,
        Some(
            EngineError::RowsAmbiguous { .. }
                | EngineError::RowsUnrecognized { .. }
                | EngineError::SourceReplaced { .. }
        )
    ) {
        record.notices.clear();
    }
    if suggests_full_refresh(&record) {
        record.notices.extend(full_refresh_warning(pipeline));
    }

    record.finished_at = runi_io::run_log::rfc3339(RunClock::now().0);
    record.duration_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    spans::record_outcome(&span, &record);

    // A run that will wait for the lock has not failed, so it is not logged.
    let is_waiting =
        options.waits && matches!(error, Some(EngineError::Storage(StorageError::Busy { .. })));
    let is_skipped = is_quiet
        && record.status == RunStatus::Succeeded
        && record.rows_quarantined() == 0
        && record.notices.is_empty();
    let is_recorded = options.recorded
        && !is_skipped
        && !is_waiting
        && options.turn.as_ref().is_none_or(|turn| turn.is_taken());
    let log_error = if is_recorded {
        log_and_alert(pipeline, options, &mut record, journal.as_ref()).err()
    } else {
        None
    };

    // If logging failed, keep the journal: the next run completes the log and sends the missing
    // alerts.
    if let Some(journal) = journal.filter(|_| log_error.is_none()) {
        journal.remove();
    }
    RunOutcome {
        record,
        error,
        log_error,
        quarantined: details.examples.take(),
        profile: details.profile,
    }
}

/// Looks at the text, because most errors that suggest it do not know the sinks of the scenario.
fn suggests_full_refresh(record: &RunRecord) -> bool {
    let errors = record.error.iter().map(|error| &error.message);
    let mut messages = record.notices.iter().chain(errors);
    messages.any(|message| message.contains("--full-refresh"))
}

/// The versions that the datasets record with this run. A stream or a replay has none.
fn observe_inputs(
    pipeline: &Pipeline,
    options: &RunOptions,
    observed: Option<InputVersions>,
    record: &mut RunRecord,
) -> Option<InputVersions> {
    let is_batch = options.recorded && pipeline.stream.is_none() && options.replayed.is_empty();
    if !is_batch {
        return None;
    }

    let versions = observed.unwrap_or_else(|| InputVersions::observe(pipeline, options));
    versions.wait_until_stable();
    record.input_versions = versions.by_name();
    Some(versions)
}

fn contracts(pipeline: &Pipeline) -> BTreeMap<String, String> {
    let sources = pipeline.nodes.iter().filter_map(|node| match &node.kind {
        NodeKind::Source(source) => source.contract.as_ref(),
        NodeKind::Rows(_) | NodeKind::Query(_) => None,
    });
    let steps = pipeline
        .nodes
        .iter()
        .filter_map(|node| node.contract.as_ref());
    let sinks = pipeline
        .sinks
        .iter()
        .filter_map(|sink| sink.contract.as_ref());
    sources
        .chain(steps)
        .chain(sinks)
        .map(|binding| (binding.contract.name.clone(), binding.hash.clone()))
        .collect()
}

/// What earlier attempts of a run have found out. Only at its end does an attempt know whether it
/// has redone a batch, and whether a cursor has recognized its rows.
#[derive(Default)]
struct RetryPlan {
    skips_partial_batch: bool,
    /// Whether a validation record has turned out not to cover the files of its dataset.
    checks_all_rules: bool,
    /// By source.
    redeliveries: BTreeMap<String, Redelivery>,
}

impl RetryPlan {
    /// Returns whether another attempt can avoid `error`.
    fn adjust(&mut self, error: &EngineError, options: &RunOptions) -> bool {
        match error {
            EngineError::RecordsGone { .. } if options.stream.accepts_gaps => {
                !std::mem::replace(&mut self.skips_partial_batch, true)
            }
            EngineError::ValidationVoid { .. } => {
                !std::mem::replace(&mut self.checks_all_rules, true)
            }
            EngineError::RowsUnrecognized {
                source_name,
                redelivery,
            } => self.redeliveries.insert(source_name.clone(), *redelivery) != Some(*redelivery),
            _ => false,
        }
    }

    fn partial_batch(&self) -> PartialBatch {
        if self.skips_partial_batch {
            PartialBatch::Skip
        } else {
            PartialBatch::Redo
        }
    }
}

/// What an attempt knows before it reads any source.
struct RunStart {
    input_versions: Option<InputVersions>,
    mask_keys: MaskKeys,
    datasets: Arc<Datasets>,
    checkpoint: Option<ResumePoint>,
    stream: Option<Arc<StreamBatch>>,
}

impl RunStart {
    /// Reconciles the sinks and finds the checkpoint, unless a `stream` has already done so.
    fn find(
        pipeline: &Pipeline,
        options: &RunOptions,
        input_versions: Option<InputVersions>,
        stream: Option<Arc<StreamBatch>>,
        retry: &RetryPlan,
        clock: RunClock,
    ) -> Result<Self, EngineError> {
        let mask_keys = crate::mask::keys::mask_keys(pipeline, options)?;
        let (datasets, checkpoint) = match &stream {
            Some(stream) => {
                let datasets = stream.datasets.with_current_sources(pipeline, options)?;
                (Arc::new(datasets), None)
            }
            None => {
                let mut datasets = Datasets::reconcile(pipeline, options, &mask_keys)?;
                if retry.checks_all_rules {
                    datasets.ignore_validations();
                }

                let mut checkpoint =
                    ResumePoint::find(pipeline, options, &datasets, retry.partial_batch())?;
                if let Some(start) = &mut checkpoint {
                    let redeliveries = &retry.redeliveries;
                    start.check_sources(
                        pipeline,
                        options,
                        &datasets,
                        &mask_keys,
                        clock.0,
                        redeliveries,
                    )?;
                }
                (Arc::new(datasets), checkpoint)
            }
        };

        Ok(Self {
            input_versions,
            mask_keys,
            datasets,
            checkpoint,
            stream,
        })
    }

    /// See [`listings::pin_incremental_sources`].
    fn pin_files(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
    ) -> Result<SourcePins, StorageError> {
        let Some(start) = &self.checkpoint else {
            return Ok(SourcePins::default());
        };

        let observed = self.input_versions.as_mut();
        let observed = observed.map(InputVersions::take_listings);
        listings::pin_incremental_sources(pipeline, options, start, observed.unwrap_or_default())
    }

    /// Records how the stored state differs from the scenario.
    fn report(&self, record: &mut RunRecord) {
        let reread = match &self.stream {
            Some(stream) => stream.reread,
            None => self
                .checkpoint
                .as_ref()
                .and_then(ResumePoint::reread_reason),
        };

        record.notices = self.datasets.notices(reread.is_some());
        record.notices.extend(reread.map(RereadReason::notice));
        record.is_first_load = self.datasets.is_first_load();
    }
}

fn attempt(
    pipeline: &Pipeline,
    options: &RunOptions,
    mut start: RunStart,
    clock: RunClock,
    details: &mut RunDetails,
    record: &mut RunRecord,
    journal: &mut Option<CommitJournal>,
) -> Result<(), EngineError> {
    start.report(record);

    let spools = runi_io::temp::TempDirectory::create(&options.root)?;
    let privacy = Arc::new(start.datasets.source_privacy(pipeline));
    let sources = pipeline.sources().map(|(_, source)| &source.location);
    let connectors = options.connectors.for_run(sources);
    let plugins = PluginCalls::new(!privacy.has_any_sensitive());
    let evaluation = EvaluationContext::new(clock, options.memory_limit).with_plugins(plugins);
    let pins = start.pin_files(pipeline, options)?;
    let resumed = start.checkpoint.as_ref();
    let scopes = demand::scopes(pipeline, &evaluation, resumed, !options.pushdown);

    let is_batch = pipeline.stream.is_none() && options.replayed.is_empty();
    let pool = options.executors.as_ref().filter(|_| is_batch);

    let context = Arc::new(RunContext {
        hashes_inputs: identity::hashes_inputs(pipeline, options, &start.datasets),
        scopes,
        connectors: if options.recorded {
            connectors
        } else {
            connectors.without_sink_redirect()
        },
        run_id: record.run_id.clone(),
        scenario: pipeline.scenario.clone(),
        stage_schemes: Arc::new(start.datasets.stage_schemes()),
        datasets: start.datasets,
        is_forced: options.force,
        rewrites: options.rewrites,
        resolution: options.resolution,
        input_versions: OnceLock::new(),
        start: start.checkpoint,
        stream: start.stream,
        pins,
        driver_sources: BTreeMap::new(),
        is_distributed: pool.is_some(),
        output_locks: options.output_locks.clone(),
        pushes_down: options.pushdown && pipeline.stream.is_none(),
        root: options.root.clone(),
        spool_dir: spools.path().to_path_buf(),
        evaluation,
        slices: options.slices.clone(),
        mask_keys: start.mask_keys,
        raw_quarantine: pipeline.raw_quarantine,
        examples: Arc::clone(&details.examples),
        recorded: options.recorded,
        privacy,
        interrupt: Arc::clone(&options.interrupt),
        failed: AtomicBool::new(false),
    });

    let observed = start.input_versions;
    let promotable = observed
        .as_ref()
        .filter(|_| promote::is_promotable(pipeline, options))
        .map(|inputs| {
            (
                inputs,
                promote::SourceVersions::of(pipeline, inputs, options),
            )
        });

    let (compiled, settings, distributed) = prepare(pipeline, options, &context, pool, record)?;
    record.promotion_key =
        promotable.map(|(inputs, sources)| sources.confirm(pipeline, inputs, options));
    if let Some(versions) = observed.and_then(|it| it.confirm(pipeline, options)) {
        context.input_versions.get_or_init(|| versions);
    }

    let workers = settings.workers;
    let mut writers = finish::open_sinks(pipeline, &context, &compiled, distributed.as_ref())?;
    let mut quarantine = QuarantineWriter::start(pipeline, &context, distributed.as_ref())?;
    if let Some(stream) = &context.stream {
        stream.quarantine(pipeline, &context, &quarantine)?;
    }

    let senders = OutputSenders {
        sinks: writers.iter().map(SinkThread::sender).collect(),
        part_plans: writers.iter_mut().map(|it| it.part_plan.take()).collect(),
        quarantine: Some(quarantine.sender()),
        quarantine_plans: std::mem::take(&mut quarantine.part_plans),
    };
    let (mut execution, inputs) = Execution::new(compiled, senders, settings);
    execution.distributed = distributed;
    let execution = Arc::new(execution);

    let result = execute(&execution, inputs, workers)?;
    details.profile = options.profile.then(|| profile::collect(&execution));
    let written = finish::FinishedOutputs::new(writers, quarantine);
    if let Some(turn) = &options.turn {
        turn.wait()?;
        // Earlier runs may have left an unfinished commit.
        recover(pipeline, options)?;
    }

    // The journal of the commit keeps a copy of the record, and sinks run more jobs as they prepare.
    record.distribution = execution.distribution();
    let result = finish::finish(
        pipeline, &context, &execution, result, written, record, journal,
    );
    record.distribution = execution.distribution();
    result
}

/// Runs all trees. The outer error means that they could not start.
fn execute(
    execution: &Arc<Execution>,
    inputs: Vec<TreeInput>,
    workers: usize,
) -> Result<Result<(), EngineError>, EngineError> {
    let context = &execution.context;

    // Use separate threads even for a single worker, so that this thread can abandon them after a
    // signal.
    let runtime = start_workers(workers)?;
    let (overdue, is_done) = watch_signals(&context.interrupt)?;
    let result = runtime.block_on(async {
        tokio::select! {
            result = execution.run(inputs) => result,
            () = overdue.notified() => Err(EngineError::Interrupted),
        }
    });
    is_done.store(true, Relaxed);

    // The optimizer ignores the errors of constants.
    let result = result.and_then(|()| Ok(context.evaluation.check_plugins()?));
    match result {
        // A worker inside of a long join does not notice the signal in time. Abandon it, because
        // nothing is committed anyway.
        Err(EngineError::Interrupted) => {
            execution.abandon();
            runtime.shutdown_background();
        }
        _ => drop(runtime),
    }

    Ok(result)
}

/// The stages of a pipeline, and the sources that they read.
struct OpenedPipeline {
    stages: CompiledStages,
    demands: demand::Demands,
    sources: BTreeMap<NodeId, OpenSource>,
}

impl OpenedPipeline {
    /// Compiles a pipeline. `open` opens all sources for what is needed of each.
    fn new(
        pipeline: &Pipeline,
        context: &RunContext,
        memory_limit: usize,
        open: impl Fn(
            BTreeMap<NodeId, SourceDemand>,
        ) -> Result<BTreeMap<NodeId, OpenSource>, EngineError>,
    ) -> Result<Self, EngineError> {
        // A database can leave out columns and rows if it knows the demand when it is opened. But
        // the digest of such a read does not identify its input, and some schemas come from the
        // sources.
        let declared: Option<BTreeMap<NodeId, _>> = pipeline
            .sources()
            .map(|(node, it)| Some((node.id, contract_schema(&it.contract.as_ref()?.contract))))
            .collect();
        let (schemas, opened) = match declared {
            Some(schemas) if context.pushes_down && !context.hashes_inputs => (schemas, None),
            _ => {
                let sources = open(context.scopes.clone())?;
                let schemas = sources.iter().map(|(id, it)| (*id, Arc::clone(&it.schema)));
                (schemas.collect(), Some(sources))
            }
        };

        let planner = query_session(context, memory_limit, 1)?;
        let mut stages = build::build(pipeline, context, &planner, schemas)?;
        let demands = demand::analyze(pipeline, &mut stages, &planner, context.pushes_down)?;
        let sources = match opened {
            Some(sources) => sources,
            None => open(demand::for_connectors(
                pipeline,
                &stages,
                &demands,
                &context.scopes,
                &context.privacy,
            ))?,
        };

        Ok(Self {
            stages,
            demands,
            sources,
        })
    }
}

/// Compiles the pipeline, opens its sources, and hands it to the executors of `pool`, if any.
fn prepare(
    pipeline: &Pipeline,
    options: &RunOptions,
    context: &Arc<RunContext>,
    pool: Option<&Arc<ExecutorPool>>,
    record: &mut RunRecord,
) -> Result<
    (
        CompiledPipeline,
        ExecutionSettings,
        Option<Arc<DistributedRun>>,
    ),
    EngineError,
> {
    let read = ReadOptions::default();
    let open = |demands| open::open_sources(pipeline, options, context, &read, &demands);
    let opened = OpenedPipeline::new(pipeline, context, options.memory_limit, open)?;
    // The sources have chosen their versions, so this covers every commit that they read.
    stale_sources::reject_modified_steps(pipeline, options)?;

    record.drift = finish::drift_records(pipeline, &opened.sources);
    record.drift.extend(gap_record(pipeline, context));

    let place = |pool| DistributedRun::place(pool, pipeline, options, context, &opened.sources);
    let placed = pool.map(place).transpose()?.flatten();
    let default_workers = workers_for(&opened.sources);
    let workers = match (options.workers, pool) {
        (Some(partitions), Some(_)) => partitions.min(default_workers),
        (workers, _) => workers.unwrap_or(default_workers),
    };

    let settings = ExecutionSettings {
        pipeline: Arc::new(pipeline.clone()),
        context: Arc::clone(context),
        read,
        workers,
        buffer_bytes: options.buffer_bytes,
        progress: Arc::clone(&options.progress),
        is_profiled: options.profile,
        placement: placed.as_ref().map(|placed| Arc::clone(&placed.placement)),
    };
    let session = query_session(context, options.memory_limit, workers)?;
    let compiled = connect::connect(opened, &session, &settings)?;

    let distributed = placed.map(|placed| placed.start(options, &compiled, &settings));
    let distributed = distributed.transpose()?;
    Ok((compiled, settings, distributed))
}

fn start_workers(threads: usize) -> Result<tokio::runtime::Runtime, EngineError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.max(1))
        // Nested expressions are evaluated recursively.
        .thread_stack_size(16 << 20)
        .enable_all()
        .build()
        .map_err(EngineError::context("cannot start the workers"))
}

/// Completes the commits of killed runs. Fails if the pipeline uses an output that is still
/// missing.
fn recover(pipeline: &Pipeline, options: &RunOptions) -> Result<(), EngineError> {
    // Tests must not change the workspace.
    if !options.recorded {
        return Ok(());
    }

    let commits = runi_io::commit::recover(&options.root, &options.connectors)?;
    let mut unfinished = commits.unfinished.into_iter();
    if let Some(commit) = unfinished.find(|it| concerns(it, pipeline, &options.connectors)) {
        return Err(EngineError::Storage(StorageError::Unfinished(commit)));
    }

    rewrites::recover(&pipeline.environment, options)
}

/// Whether a pipeline reads or writes an output of an unfinished commit.
fn concerns(unfinished: &UnfinishedCommit, pipeline: &Pipeline, connectors: &Connectors) -> bool {
    let written = pipeline.sinks.iter().map(|sink| {
        (
            sink.location.path.as_str(),
            sink.location.format.record_format(),
        )
    });
    let used: Vec<(&str, RecordFormat)> = pipeline.inputs().chain(written).collect();
    let outputs = unfinished
        .outputs
        .iter()
        .map(|path| connectors.declared_path(path))
        .collect();
    !ScenarioGraph::new([(used, Vec::new()), (Vec::new(), outputs)])
        .upstream(0)
        .is_empty()
}

/// The time that workers have to notice a signal.
const GRACE: Duration = Duration::from_secs(2);

/// Returns a notification that fires if the workers miss the grace period after a signal, and a
/// flag to set once they have finished.
///
/// This needs its own thread, because Tokio timers do not fire while all runtime threads are busy.
fn watch_signals(
    interrupt: &Arc<AtomicBool>,
) -> Result<(Arc<Notify>, Arc<AtomicBool>), EngineError> {
    let (overdue, is_done) = (Arc::new(Notify::new()), Arc::new(AtomicBool::new(false)));

    let watch = {
        let interrupt = Arc::clone(interrupt);
        let overdue = Arc::clone(&overdue);
        let is_done = Arc::clone(&is_done);
        move || {
            let mut since: Option<Instant> = None;
            while !is_done.load(Relaxed) {
                std::thread::sleep(Duration::from_millis(20));
                if interrupt.load(Relaxed)
                    && since.get_or_insert_with(Instant::now).elapsed() > GRACE
                {
                    overdue.notify_one();
                    return;
                }
            }
        }
    };

    std::thread::Builder::new()
        .name("signals".to_owned())
        .spawn(watch)
        .map_err(EngineError::context("cannot start a thread"))?;
    Ok((overdue, is_done))
}

fn workers_for(sources: &BTreeMap<NodeId, OpenSource>) -> usize {
    let bytes: u64 = sources
        .values()
        .map(|source| source.reader.progress().1)
        .sum();
    if bytes <= SMALL_BYTES {
        1
    } else {
        std::thread::available_parallelism().map_or(1, usize::from)
    }
}

/// The record of a run that has just started.
fn new_record(pipeline: &Pipeline, options: &RunOptions, clock: RunClock) -> RunRecord {
    RunRecord {
        version: DocumentVersion,
        run_id: options
            .progress
            .run_id()
            .unwrap_or_else(uuid::Uuid::now_v7)
            .to_string(),
        engine: env!("CARGO_PKG_VERSION").to_owned(),
        feature: pipeline.feature.clone(),
        scenario: pipeline.scenario.clone(),
        slug: pipeline.slug.clone(),
        part_of: pipeline.part_of.clone(),
        environment: pipeline.environment.clone(),
        interval: pipeline.during.clone(),
        status: RunStatus::Failed,
        error: None,
        started_at: runi_io::run_log::rfc3339(clock.0),
        finished_at: String::new(),
        duration_ms: 0,
        stages: Vec::new(),
        timeline: Vec::new(),
        distribution: None,
        drift: Vec::new(),
        verdicts: Vec::new(),
        alerts: Vec::new(),
        contracts: contracts(pipeline),
        lineage: pipeline.lineage.clone(),
        inputs: Vec::new(),
        input_versions: BTreeMap::new(),
        promotion_key: None,
        checkpoints: BTreeMap::new(),
        stream: None,
        batch: None,
        outputs: Vec::new(),
        changes: BTreeMap::new(),
        unwritten: Vec::new(),
        notices: Vec::new(),
        skipped_rules: BTreeMap::new(),
        is_first_load: false,
        is_full_refresh: options.resolution == Resolution::FullRefresh,
        artifact: options.artifact.clone(),
        promoted: None,
        replayed: options.replayed.clone(),
        completed_at: None,
    }
}

/// Appends the run to the log and sends its alerts. Alerts are sent even if logging fails.
fn log_and_alert(
    pipeline: &Pipeline,
    options: &RunOptions,
    record: &mut RunRecord,
    journal: Option<&CommitJournal>,
) -> Result<(), EngineError> {
    let log = RunLog::at(&options.root);
    let (done, next) = match journal {
        Some(_) => (
            "the outputs of the run are published",
            "solve this problem, and the next run adds this one to the log",
        ),
        None => ("the run has ended", "`runi runs` does not show it"),
    };
    let not_logged = |done, next| {
        move |error| {
            EngineError::Storage(StorageError::NotLogged {
                done,
                what: "the run log",
                next,
                error: Box::new(error),
            })
        }
    };

    let appended = log.append(record);
    record.alerts = alerts::send_all(&pipeline.alerts, record, &options.root);
    appended.map_err(not_logged(done, next))?;

    if !record.alerts.is_empty() {
        log.append_alerts(&record.run_id, &record.alerts)
            .map_err(not_logged(
                "the run is complete and its alerts are sent",
                "`runi runs` does not show the alerts",
            ))?;
    }
    Ok(())
}

/// Reports rows that an incremental source skips because the user accepted a gap.
fn gap_record(pipeline: &Pipeline, context: &RunContext) -> Option<DriftRecord> {
    let gap = context
        .start
        .as_ref()
        .and_then(|start| start.gap(pipeline))
        .zip(
            pipeline
                .sources()
                .find(|(_, source)| source.reads_only_new()),
        );
    gap.map(|(message, (node, _))| DriftRecord {
        source: node.name.clone(),
        message,
    })
}

fn query_session(
    context: &RunContext,
    memory_limit: usize,
    workers: usize,
) -> Result<QuerySession, EngineError> {
    let limits = SessionOptions {
        target_partitions: workers,
        batch_size: ReadOptions::default().batch_rows,
        memory_limit: Some(memory_limit),
        spill_directory: Some(context.spool_dir.clone()),
        reorder_joins: true,
        is_distributed: false,
    };
    Ok(QuerySession::for_run(&context.evaluation, &limits)?)
}
