//! The end of a run: checks the row counts, thresholds and assertions, and commits the outputs.

use super::checkpoint::ResumePoint;
use super::connect::CompiledPipeline;
use super::context::RunContext;
use super::distributed::{DistributedRun, SinkSlot};
use super::execution::Execution;
use super::identity::{ad_hoc_batch, batch, input_path, unknown_batch};
use super::meter::{Counter, StageMeter};
use super::ordered_feeds::is_feed_replica;
use super::quarantine_writer::QuarantineWriter;
use super::redact;
use super::row_times;
use super::sink_writer::SinkThread;
use super::stream::StreamBatch;
use super::tombstones;
use super::tree::NodeStage;
use super::unordered_rows;
use super::validation;
use super::verdict::{NodeCounts, verdicts};
use crate::error::EngineError;
use runi_io::StorageError;
use runi_io::commit::{CommitJournal, PendingRunRecord};
use runi_io::dataset::Resolution;
use runi_io::run_log::RunLog;
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, SinkSpec};
use runi_io::source::local::display_path;
use runi_io::source::{OpenSource, SchemaDrift};
use runi_model::ir::{NodeId, NodeKind, Pipeline, PipelineNode, RowRoute, SinkNode, WriteMode};
use runi_model::record::{
    DriftRecord, FileRecord, NotWritten, RunError, RunRecord, RunStatus, UnwrittenRecord,
    VerdictRecord,
};
use runi_sql::DataFusionSinkQueries;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// The drift that the contracts of the sources allow.
pub(crate) fn drift_records(
    pipeline: &Pipeline,
    sources: &BTreeMap<NodeId, OpenSource>,
) -> Vec<DriftRecord> {
    let drift = sources
        .iter()
        .flat_map(|(id, source)| source.drift.iter().map(|drift| (*id, drift)));
    drift
        .map(|(id, drift)| drift_record(pipeline, id, drift))
        .collect()
}

fn drift_record(pipeline: &Pipeline, source: NodeId, drift: &SchemaDrift) -> DriftRecord {
    DriftRecord {
        source: pipeline.node_name(source).to_owned(),
        message: drift.to_string(),
    }
}

/// Opens all data sinks before the first row is read, so that an invalid path fails early.
pub(crate) fn open_sinks(
    pipeline: &Pipeline,
    context: &RunContext,
    compiled: &CompiledPipeline,
    distributed: Option<&Arc<DistributedRun>>,
) -> Result<Vec<SinkThread>, EngineError> {
    let mut open = Vec::new();
    for (slot, (index, schema, span)) in compiled.data_sinks.iter().enumerate() {
        let Some(sink) = pipeline.sinks.get(*index) else {
            continue;
        };

        let mode = if is_feed_replica(pipeline, sink, context) {
            sink.mode.without_order()
        } else {
            sink.mode.clone()
        };

        let spec = SinkSpec::of(
            sink,
            Arc::clone(schema),
            &context.root,
            &context.run_id,
            &context.interrupt,
        )
        .with_query_engine(Arc::new(DataFusionSinkQueries));
        let spec = SinkSpec {
            mode: &mode,
            dataset: context.datasets.spec(sink, &context.mask_keys),
            output_locks: context.output_locks.clone(),
            executors: distributed.map(|run| run.for_sink(SinkSlot::Data(slot), &sink.name)),
            ..spec
        };

        let output = span.in_scope(|| context.connectors.write(&spec))?;
        let output = row_times::wrap(sink, &spec, output);
        let output = unordered_rows::wrap(pipeline, sink, &spec, context, compiled, output);
        let mut output = tombstones::wrap(pipeline, sink, schema, context, output)?;
        if let Some(replaced) = context
            .stream
            .as_ref()
            .and_then(|stream| stream.replaced.as_ref())
        {
            output = replaced.wrap(sink, schema, output);
        }
        if let Some(retractions) = compiled.retractions.get(index) {
            let staging = spec.executors.as_ref().map(|it| it.staging().clone());
            output = retractions.wrap(schema, output, staging);
        }

        let root = compiled
            .trees
            .get(compiled.layout.tree(sink.input)?)
            .map(|tree| tree.root);
        let part_plan = match distributed.zip(root) {
            Some((run, root)) if run.is_on_executors(root) => output.plan_parts()?,
            _ => None,
        };
        open.push((&sink.name, output, part_plan, span));
    }

    open.into_iter()
        .map(|(name, sink, plan, span)| SinkThread::start(name, sink, plan, span.clone()))
        .collect()
}

/// The complete outputs of a run, with the names of their sinks.
pub(crate) struct FinishedOutputs {
    staged: Result<Vec<(String, BoxedStagedOutput)>, EngineError>,
    quarantined: Result<Vec<(String, BoxedStagedOutput)>, EngineError>,
}

impl FinishedOutputs {
    /// Waits for the last rows.
    pub(crate) fn new(writers: Vec<SinkThread>, quarantine: QuarantineWriter) -> Self {
        Self {
            staged: writers.into_iter().map(SinkThread::finish).collect(),
            quarantined: quarantine.finish(),
        }
    }
}

/// Validates a run and commits its outputs. The caller must remove `journal` after writing the run
/// log.
pub(crate) fn finish(
    pipeline: &Pipeline,
    context: &RunContext,
    execution: &Execution,
    result: Result<(), EngineError>,
    FinishedOutputs {
        staged,
        quarantined,
    }: FinishedOutputs,
    record: &mut RunRecord,
    journal: &mut Option<CommitJournal>,
) -> Result<(), EngineError> {
    let meters = execution.meters().into_iter();
    record.stages = meters.map(|(meter, _)| meter.record()).collect();
    record.timeline = execution.progress.timeline();
    if let Some(stream) = &context.stream {
        stream.add_stages(record);
    }
    let skipped_rules = validation::confirm(execution);
    let has_previous;
    (record.inputs, has_previous) = inputs(pipeline, execution);
    let late_drift = execution.take_late_drift();
    record.drift.extend(
        late_drift
            .iter()
            .map(|(id, drift)| drift_record(pipeline, *id, drift)),
    );

    // If a writer fails, the workers also fail, but only the error of the writer contains the
    // reason.
    let (staged, quarantined) = match (result, staged, quarantined) {
        (Err(EngineError::Interrupted), _, _) => return Err(EngineError::Interrupted),
        // A writer gives up its tasks on executors once the run has failed.
        (Err(error), Ok(_) | Err(EngineError::Interrupted), Ok(quarantined)) => {
            return fail(pipeline, error, quarantined, context, record, journal);
        }
        // Without executors, the parts of the quarantine cannot be assembled.
        (Err(error), Ok(_) | Err(EngineError::Interrupted), Err(EngineError::Interrupted)) => {
            return fail(pipeline, error, Vec::new(), context, record, journal);
        }
        (_, Err(error), _) | (_, _, Err(error)) => return Err(error),
        (Ok(()), Ok(staged), Ok(quarantined)) => (staged, quarantined),
    };

    record.skipped_rules = skipped_rules?;
    check_row_counts(record)?;
    record.verdicts = verdicts(pipeline, &node_counts(pipeline, execution))?;
    record
        .verdicts
        .extend(freshness(pipeline, context, execution));
    context.should_stop()?;

    if let Some(stream) = &context.stream {
        let outputs = staged.into_iter().chain(quarantined).collect();
        let mut batch = unknown_batch(pipeline, context);
        if stream.replaces_all_rows(context) {
            batch.all_quarantined = all_quarantined(pipeline, execution);
        }
        stream.count_once(record);
        let decided = stream.decide(outputs, batch, context)?;
        return commit_stream_batch(pipeline, stream, decided, context, record, journal);
    }

    if context.recorded {
        RunLog::at(&context.root).check_writable()?;
    }

    let holds = !record.has_failed_checks();
    let mut batch = if record.replayed.is_empty() {
        batch(pipeline, context, &record.inputs)?
    } else {
        ad_hoc_batch()
    };
    if !holds {
        return commit_run(
            pipeline,
            with_rows(quarantined),
            RunStatus::Failed,
            &failed_batch(pipeline, context, batch),
            context,
            record,
            journal,
        );
    }

    let has_rows = staged
        .iter()
        .chain(&quarantined)
        .any(|(_, output)| output.summary().rows > 0);
    if let Some(start) = &context.start {
        let identity = batch.identity.as_ref();
        batch.checkpoint = Some(start.change(pipeline, context, record, identity, has_rows)?);
    }
    batch.lacks_valid_rows = !has_rows || lacks_valid_rows(pipeline, &staged);
    batch.all_quarantined = all_quarantined(pipeline, execution);
    batch.input_versions = context.input_versions.get().copied();
    batch.validations = validation::sign(pipeline, &staged, context);
    record.batch.clone_from(&batch.identity);
    if has_rows {
        let notices = context.datasets.repeated_input_notices(&batch);
        record.notices.extend(notices);
    }

    let mut outputs: Vec<_> = staged.into_iter().chain(quarantined).collect();
    let is_counted = (batch.identity.iter()).any(|batch| context.datasets.has_counted(batch));
    if has_previous && is_counted && !(context.is_forced && pipeline.during.is_some()) {
        outputs = without_repeated(outputs, pipeline, context, record)?;
    }
    commit_run(
        pipeline,
        outputs,
        RunStatus::Succeeded,
        &batch,
        context,
        record,
        journal,
    )
}

/// The batch of a run that has failed a threshold or an assertion. It keeps its identity, so that a
/// retry does not quarantine the same rows again, unless committing it would complete an interval
/// or a full refresh.
fn failed_batch(pipeline: &Pipeline, context: &RunContext, batch: BatchIdentity) -> BatchIdentity {
    let has_data_sink = pipeline
        .sinks
        .iter()
        .any(|sink| sink.route != RowRoute::Invalid);
    let completes_interval = pipeline.during.is_some() && !has_data_sink;

    if completes_interval || context.resolution == Resolution::FullRefresh {
        ad_hoc_batch()
    } else {
        BatchIdentity {
            lacks_valid_rows: true,
            ..batch
        }
    }
}

/// Whether there are `staged` outputs of valid rows, and all are empty. If some of them append, only
/// those count.
fn lacks_valid_rows(pipeline: &Pipeline, staged: &[(String, BoxedStagedOutput)]) -> bool {
    let appends = |name: &str| {
        let mut sinks = pipeline.sinks.iter();
        sinks.any(|sink| sink.name == name && sink.mode == WriteMode::Append)
    };
    let has_append = staged.iter().any(|(name, _)| appends(name));

    !staged.is_empty()
        && staged
            .iter()
            .filter(|(name, _)| !has_append || appends(name))
            .all(|(_, output)| output.summary().rows == 0)
}

/// See [`BatchIdentity::all_quarantined`]. Empty for a run that is not recorded, such as a test.
fn all_quarantined(pipeline: &Pipeline, execution: &Execution) -> BTreeSet<String> {
    let mut sinks = BTreeSet::new();
    if !execution.context.recorded {
        return sinks;
    }

    let allows_empty = |sink: &SinkNode| match &execution.context.stream {
        Some(stream) => stream.allows_empty(&sink.name),
        None => sink.allow_empty,
    };

    let mut views: BTreeSet<NodeId> = BTreeSet::new();
    for node in &pipeline.nodes {
        let mut trees = execution.trees.iter();
        let Some(stage) = trees.find_map(|tree| tree.stages.get(&node.id)) else {
            continue;
        };

        let is_input_affected = match &node.kind {
            NodeKind::Source(_) => false,
            NodeKind::Rows(rows) => views.contains(&rows.input),
            NodeKind::Query(query) => query.views.iter().any(|(_, view)| views.contains(view)),
        };
        if is_input_affected || stage.view_meters().any(|it| it.has_quarantined_all()) {
            views.insert(node.id);
        }

        let checks = stage.checks.as_ref().map(|checks| &*checks.meter);
        let is_affected =
            views.contains(&node.id) || checks.is_some_and(StageMeter::has_quarantined_all);
        let names = stage
            .sinks
            .iter()
            .filter(|sink| is_affected || sink.meter.has_quarantined_all())
            .filter_map(|sink| pipeline.sinks.get(execution.data_sinks.get(sink.slot)?.0))
            .filter(|sink| !allows_empty(sink))
            .map(|sink| sink.name.clone());
        sinks.extend(names);
    }
    sinks
}

/// Drops the empty quarantines of a failed run, which would only overwrite those of an earlier run.
fn with_rows(quarantined: Vec<(String, BoxedStagedOutput)>) -> Vec<(String, BoxedStagedOutput)> {
    quarantined
        .into_iter()
        .filter(|(_, staged)| staged.summary().rows > 0)
        .collect()
}

/// Commits the outputs and adds them to `record`. `status` is the final status of the run, if
/// nothing fails from now on.
fn commit_run(
    pipeline: &Pipeline,
    outputs: Vec<(String, BoxedStagedOutput)>,
    status: RunStatus,
    batch: &BatchIdentity,
    context: &RunContext,
    record: &mut RunRecord,
    journal: &mut Option<CommitJournal>,
) -> Result<(), EngineError> {
    if outputs.is_empty() {
        return Ok(());
    }

    reject_inputs(&outputs, pipeline, &record.inputs, context)?;
    reject_same_table(&outputs, pipeline, context)?;

    let now = chrono::Utc::now();
    let planned = || {
        let duration_ms =
            u64::try_from((now - context.evaluation.clock.0).num_milliseconds()).unwrap_or(0);
        let mut planned = RunRecord {
            status,
            finished_at: runi_io::run_log::rfc3339(now),
            duration_ms,
            ..record.clone()
        };
        redact::record(&mut planned, &context.privacy);
        planned
    };
    let pending = context.recorded.then(|| PendingRunRecord {
        record: planned(),
        alerts: pipeline.alerts.clone(),
    });

    let fewer_rows: Vec<String> = outputs
        .iter()
        .filter_map(|(sink, output)| {
            let rows = output.summary().rows;
            context.datasets.fewer_rows_notice(sink, rows)
        })
        .collect();

    let (outcome, written) = runi_io::commit::commit_outputs(
        &context.root,
        &context.connectors,
        outputs,
        batch,
        pending,
    )?;
    *journal = Some(written);

    let rejection = outcome.error(record).map(EngineError::from);
    record.outputs = outcome.written;
    record.changes = outcome.changes;
    let reread = context.start.as_ref().and_then(ResumePoint::reread_reason);
    context.datasets.withdraw_notices(record, reread.is_some());
    if rejection.is_none() {
        record.notices.extend(fewer_rows);
    }
    record.unwritten.extend(outcome.unwritten);
    rejection.map_or(Ok(()), Err)
}

/// Rejects an output that resolves, through a symlink, to one of the run's inputs. The compiler
/// only compares paths.
fn reject_inputs(
    outputs: &[(String, BoxedStagedOutput)],
    pipeline: &Pipeline,
    inputs: &[FileRecord],
    context: &RunContext,
) -> Result<(), EngineError> {
    let real = |path: &str| context.root.join(path).canonicalize().ok();
    let read: BTreeMap<PathBuf, &str> = inputs
        .iter()
        .map(|input| input_path(pipeline, input))
        .filter_map(|path| Some((real(path)?, path)))
        .collect();
    for (sink, output) in outputs {
        if let Some(input) = read.get(&output.summary().path) {
            return Err(EngineError::sink(
                sink,
                format!("a link leads to `{input}`, which the scenario reads; remove the link"),
            ));
        }
    }
    Ok(())
}

/// Rejects two sinks that resolve, through a symlink, to the same table. The table would mistake
/// the second commit for a retry of the first.
fn reject_same_table(
    outputs: &[(String, BoxedStagedOutput)],
    pipeline: &Pipeline,
    context: &RunContext,
) -> Result<(), EngineError> {
    let mut tables = BTreeMap::new();
    for (name, output) in outputs {
        let Some(sink) = pipeline
            .sinks
            .iter()
            .find(|sink| sink.name == *name && sink.location.format.is_table())
        else {
            continue;
        };

        let location = context.connectors.written(&sink.location);
        let in_file = location.database_file().and_then(|file| {
            let path = context.root.join(file);
            // A new file may not exist yet.
            let real = path
                .canonicalize()
                .ok()
                .or_else(|| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?)))?;
            Some(real.join(location.path.rsplit_once('/')?.1))
        });

        if let Some(other) = tables.insert(in_file.unwrap_or_else(|| output.summary().path), name) {
            return Err(EngineError::sink(
                name,
                format!("a link leads to the table of the sink `{other}`; write to another table"),
            ));
        }
    }
    Ok(())
}

/// The run's inputs, and whether it read any previous output of its own sinks.
fn inputs(pipeline: &Pipeline, execution: &Execution) -> (Vec<FileRecord>, bool) {
    // The earlier rows of a sink change with each run. They do not count as inputs, so that a
    // repeated run is still the same batch.
    let is_previous = |node: &NodeId| {
        matches!(
            pipeline.nodes.get(node.index()).map(|node| &node.kind),
            Some(NodeKind::Source(source)) if source.previous
        )
    };
    let mut read = execution.take_inputs();
    let has_previous = read
        .iter()
        .any(|(node, files)| is_previous(node) && !files.is_empty());
    read.retain(|(node, _)| !is_previous(node));
    read.sort_by_key(|(node, _)| *node);
    let files = read.into_iter().flat_map(|(node, files)| {
        files.into_iter().map(move |file| FileRecord {
            name: pipeline.node_name(node).to_owned(),
            path: file.path,
            bytes: file.bytes,
            digest: file.digest,
            rows: file.records,
        })
    });
    (files.collect(), has_previous)
}

/// Skips outputs without a state, such as topics, for a batch that the previous output of the
/// scenario already includes. All other outputs recognize the batch themselves.
fn without_repeated(
    outputs: Vec<(String, BoxedStagedOutput)>,
    pipeline: &Pipeline,
    context: &RunContext,
    record: &mut RunRecord,
) -> Result<Vec<(String, BoxedStagedOutput)>, EngineError> {
    let root = context
        .root
        .canonicalize()
        .map_err(EngineError::io("read", &context.root))?;

    let mut rest = Vec::new();
    for (name, output) in outputs {
        let path = display_path(&root, &output.summary().path);
        let is_stateless = pipeline.sinks.iter().any(|sink| {
            let location = context.connectors.written(&sink.location);
            let connector = context.connectors.get(&location);
            sink.name == name && connector.is_ok_and(|connector| connector.state().is_none())
        });
        if is_stateless {
            record.unwritten.push(UnwrittenRecord {
                name,
                path,
                reason: NotWritten::Unchanged,
            });
        } else {
            rest.push((name, output));
        }
    }

    Ok(rest)
}

/// The row counts of all nodes, in the order of the pipeline.
fn node_counts(pipeline: &Pipeline, execution: &Execution) -> Vec<NodeCounts> {
    let counts = |node: &PipelineNode| {
        let tree = execution
            .trees
            .get(*execution.layout.tree_of.get(node.id.index())?)?;
        let stage = tree.stages.get(&node.id)?;
        let pruned = stage.meter.pruned_output();
        Some(NodeCounts {
            read: stage.meter.get(Counter::Input),
            valid: stage.meter.get(Counter::Passed) + pruned,
            invalid: stage.meter.invalid(),
            rows: stage.meter.get(Counter::Output) + pruned,
            quarantined: tree
                .stages
                .values()
                .flat_map(NodeStage::meters)
                .map(|meter| meter.invalid())
                .sum(),
        })
    };
    pipeline.nodes.iter().filter_map(counts).collect()
}

/// Checks the freshness of all sources with `@freshness`. Old rows are valid, so this does not fail
/// the run.
fn freshness(
    pipeline: &Pipeline,
    context: &RunContext,
    execution: &Execution,
) -> Vec<VerdictRecord> {
    let stages = execution
        .trees
        .iter()
        .filter_map(|tree| tree.stages.get(&tree.root));
    stages
        .filter_map(|stage| {
            let contract = &stage.contract.as_ref()?.stage;
            // All rows of a stream may still wait for their windows.
            let is_stream = context
                .stream
                .as_ref()
                .is_some_and(|stream| stream.has_source(stage.id));

            let age = contract
                .age(context)
                .filter(|age| !is_stream || age.observed_ms.is_some())?;
            let column = contract
                .binding
                .contract
                .freshness
                .as_ref()
                .map(|freshness| freshness.column.as_str());
            let is_sensitive = pipeline.nodes.iter().any(|node| {
                node.id == stage.id && node.sensitive.iter().any(|name| Some(&**name) == column)
            });

            let observed = match age.observed_ms {
                // The age would show the newest value.
                Some(_) if is_sensitive => {
                    if age.holds() { "it is" } else { "it is older" }.to_owned()
                }
                Some(ms) => format!(
                    "{} old",
                    runi_model::scalar::Duration {
                        ms: u64::try_from(ms).unwrap_or(0) / 1000 * 1000
                    }
                ),
                None => "no row has a value".to_owned(),
            };

            Some(VerdictRecord {
                kind: "freshness".to_owned(),
                title: format!(
                    "the newest row of `{}` is at most {} old",
                    pipeline.node_name(stage.id),
                    age.allowed
                ),
                holds: age.holds(),
                observed,
            })
        })
        .collect()
}

/// Records `error`, commits the quarantined rows that explain it, and returns the error.
fn fail(
    pipeline: &Pipeline,
    error: EngineError,
    quarantined: Vec<(String, BoxedStagedOutput)>,
    context: &RunContext,
    record: &mut RunRecord,
    journal: &mut Option<CommitJournal>,
) -> Result<(), EngineError> {
    let error = redact::error(error, &context.privacy);
    record.error = Some(RunError {
        code: error.code().to_owned(),
        message: error.to_string(),
    });

    // If a source has changed, its rows may be incomplete. A stream reads the same records again.
    let reasons = if matches!(error, EngineError::Storage(StorageError::Changed { .. }))
        || context.stream.is_some()
    {
        Vec::new()
    } else {
        with_rows(quarantined)
    };

    match commit_run(
        pipeline,
        reasons,
        RunStatus::Failed,
        &ad_hoc_batch(),
        context,
        record,
        journal,
    ) {
        Err(unfinished @ EngineError::Storage(StorageError::Incomplete { .. })) => Err(unfinished),
        // The first error has caused the failure of the run.
        _ => Err(error),
    }
}

/// Checks that every row that entered a stage is accounted for.
fn check_row_counts(record: &RunRecord) -> Result<(), EngineError> {
    if let Some(stage) = record.stages.iter().find(|stage| !stage.adds_up()) {
        let message = format!(
            "{} rows came in, but {} passed, {} were quarantined, {} were filtered, {} were \
             consumed and {} were pruned",
            stage.rows_in,
            stage.passed,
            stage.quarantined,
            stage.filtered_rows(),
            stage.consumed,
            stage.pruned
        );
        return Err(EngineError::RowsLost {
            stage: stage.name.clone(),
            message,
        });
    }
    Ok(())
}

/// Commits one batch of a stream together with its checkpoint.
fn commit_stream_batch(
    pipeline: &Pipeline,
    stream: &StreamBatch,
    (outputs, batch): (Vec<(String, BoxedStagedOutput)>, BatchIdentity),
    context: &RunContext,
    record: &mut RunRecord,
    journal: &mut Option<CommitJournal>,
) -> Result<(), EngineError> {
    (record.batch, record.stream) = (batch.identity.clone(), Some(stream.record.clone()));

    let committed = commit_run(
        pipeline,
        outputs,
        RunStatus::Succeeded,
        &batch,
        context,
        record,
        journal,
    );

    record
        .outputs
        .retain(|output| output.name != super::stream::CHECKPOINT);
    record.changes.remove(super::stream::CHECKPOINT);
    if committed.is_err() {
        record.stream = None;
    }
    committed
}
