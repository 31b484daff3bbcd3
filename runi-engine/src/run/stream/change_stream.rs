//! Change data capture (CDC): a stream whose source is a table. The first batch is a snapshot, and
//! each later one holds the changes of whole transactions.
//!
//! No rows are buffered. When the changes do not determine the rows, such as after `truncate`, a
//! new snapshot replaces them.

use super::StreamMode;
use super::batch::{SourceBatch, StreamBatch};
use super::state::{SourceState, StreamState};
use super::{HEARTBEAT, OpenStream};
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::run::datasets::writer_id;
use crate::run::demand::scope;
use crate::run::identity::scenario_digest;
use runi_io::dataset::Resolution;
use runi_io::source::{
    ChangeBatch, ChangeFeed, Comparator, FeedCursor, FeedLimits, FeedUpdate, OpenSource,
    ReadOptions, SourceSpec, TargetKey,
};
use runi_io::{ErrorCategory, StorageError};
use runi_model::contract::Contract;
use runi_model::diagnostics::changes::SLOT_LOST;
use runi_model::ir::{
    ContractBinding, DataLocation, NodeId, Pipeline, PipelineNode, RowRoute, SinkNode, WriteMode,
};
use runi_model::record::{StageKind, StageRecord};
use runi_sql::{EvaluationContext, RunClock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

/// If only other tables change, the stream commits after this many bytes of WAL, so that the server
/// can recycle them.
const SEGMENT: u64 = 16 << 20;
/// Less WAL than this is not worth a commit. Otherwise, a stream that writes to the same server
/// would keep triggering itself.
const NOISE: u64 = 1 << 20;

/// The checkpoint of a CDC stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ChangeStreamCheckpoint {
    cursor: FeedCursor,
    /// The digest of the scenario that wrote the rows. After a change, a before-image would no
    /// longer retract the rows it produced.
    scenario: String,
}

pub(super) struct ChangeStream {
    node: NodeId,
    name: String,
    /// Identifies the source in the checkpoint.
    declared_path: String,
    /// The table that is followed, which may be the environment's own copy.
    location: DataLocation,
    binding: Arc<ContractBinding>,
    scenario: String,
    feed: Box<dyn ChangeFeed>,
    /// The cursor after the last batch. `None` if the next batch must be a snapshot.
    cursor: Option<FeedCursor>,
    /// The cursor that was stored when the stream started.
    stored: Option<FeedCursor>,
    /// Whether the outputs had diverged at the start, so that the replication slot may be ahead of
    /// `stored`.
    is_ahead: bool,
    /// Why this snapshot replaces earlier rows, as a complete clause.
    reload: Option<String>,
    /// The end of the WAL at the last poll.
    end: u64,
    /// The WAL offset read so far, which may not be committed yet.
    read: u64,
    /// The server decodes part of its WAL again for each batch, so the stream pauses for as long as
    /// that took, unless it is lagging.
    paused_until: Instant,
    /// The bytes of WAL that the server retained for this stream at the last poll.
    pub(super) retained: Option<u64>,
}

impl ChangeStream {
    /// Opens the change feed. Returns `None` if the scenario has no CDC source. `is_ahead` is
    /// whether some outputs have committed a batch after `state`.
    pub(super) fn open(
        pipeline: &Pipeline,
        state: &StreamState,
        is_ahead: bool,
        options: &RunOptions,
    ) -> Result<Option<Self>, EngineError> {
        let Some((node, source)) = pipeline.cdc_source() else {
            return Ok(None);
        };
        let binding = source.contract.clone().ok_or_else(|| {
            EngineError::bug("cannot stream changes from a table", "it has no contract")
        })?;

        let declared = SourceSpec::of(
            &node.name,
            &source.location,
            Some(&binding.contract),
            &options.root,
        );
        let connector = options.connectors.get(&source.location)?;
        let location = options.connectors.locate_stream(&declared, |spec| {
            let tables = connector.source();
            tables.map_or(Ok(()), |tables| tables.status(spec, None).map(drop))
        })?;
        let spec = SourceSpec {
            location: &location,
            ..declared
        };

        let keys = target_keys(pipeline, node, &binding.contract, options);
        let feed = connector
            .changes()
            .ok_or_else(|| StorageError::no_connector(&source.location))?
            .open_feed(&spec, &writer_id(&options.project, pipeline), keys)?;

        let scenario = scenario_digest(pipeline);
        let stored = state
            .sources
            .first()
            .and_then(|source| source.followed.as_ref());
        let reload = match stored {
            // The next batch could be longer, and then lack the rows that were added and removed in
            // it.
            _ if is_ahead => Some("only some outputs have the last batch".to_owned()),
            Some(stored) if stored.scenario != scenario => {
                Some("the scenario or a contract has changed".to_owned())
            }
            _ => None,
        };

        Ok(Some(Self {
            node: node.id,
            name: node.name.clone(),
            declared_path: source.location.path.clone(),
            location,
            cursor: stored
                .filter(|_| reload.is_none())
                .map(|stored| stored.cursor.clone()),
            stored: stored.map(|stored| stored.cursor.clone()),
            is_ahead,
            end: feed.end()?,
            read: 0,
            paused_until: Instant::now(),
            retained: None,
            binding,
            scenario,
            feed,
            reload,
        }))
    }

    pub(super) fn is_behind(&self) -> bool {
        self.read < self.end
    }

    /// The lag in bytes of WAL.
    pub(super) fn lag(&self) -> u64 {
        self.end.saturating_sub(self.read)
    }

    /// Advances the replication slot. Call this once all outputs have committed the last batch.
    pub(super) fn committed(&self, mode: StreamMode) {
        let Some(cursor) = &self.cursor else { return };
        // The server only releases WAL after decoding it again, so confirm twice if no batch
        // follows.
        let times = if mode.is_continuous() || self.is_behind() {
            1
        } else {
            2
        };
        // The next batch retries, and reports the error.
        if let Err(error) = (0..times).try_for_each(|_| self.feed.confirm(cursor)) {
            tracing::warn!(source = self.name, %error, "cannot move a replication slot");
        }
    }

    /// The next rows, and whether they are a snapshot.
    fn next(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
    ) -> Result<(ChangeBatch, bool), EngineError> {
        let spec = SourceSpec::of(
            &self.name,
            &self.location,
            Some(&self.binding.contract),
            &options.root,
        );

        let lost = |why: String| {
            let (address, slug) = (&self.location.path, &pipeline.slug);
            let next = format!(
                "replace the rows of the outputs by those that the table has now: \
                 `runi run {slug} --accept-gaps`"
            );
            EngineError::Storage(StorageError::External {
                category: ErrorCategory::Data,
                code: SLOT_LOST.id,
                message: format!("cannot stream changes from `{address}`: {why}; {next}"),
            })
        };

        if let Some(cursor) = &self.cursor {
            let changes = options.stream.batch_records.clamp(1, i32::MAX as usize);
            let bounds = FeedLimits {
                end: self.end,
                changes,
                bytes: (options.memory_limit / 4).min(1 << 29),
            };
            self.reload = Some(match self.feed.changes(&spec, cursor, bounds)? {
                FeedUpdate::Changes(changes) => return Ok((*changes, false)),
                FeedUpdate::Lost(why) if !options.stream.accepts_gaps => return Err(lost(why)),
                FeedUpdate::Reload(why) | FeedUpdate::Lost(why) => why,
            });
        } else if !self.is_ahead
            && !options.stream.accepts_gaps
            && options.resolution != Resolution::FullRefresh
            && let Some(why) = self.feed.has_other_outputs(self.stored.as_ref())?
        {
            return Err(lost(why));
        }

        Ok((self.feed.snapshot(&spec, &options.interrupt)?, true))
    }

    fn batch(&mut self, rows: OpenSource, count: u64, warnings: Vec<String>) -> SourceBatch {
        let stage = StageRecord {
            name: format!("{}#stream", self.name),
            kind: StageKind::Rows,
            rows_in: count,
            passed: count,
            quarantined: 0,
            filtered: Vec::new(),
            consumed: 0,
            pruned: 0,
            held: 0,
            rules: Vec::new(),
            busy_ms: 0,
        };
        let reload = self
            .reload
            .take()
            .map(|why| format!("the whole table is read again, because {why}"));

        SourceBatch {
            node: self.node,
            name: self.name.clone(),
            source: Some(OpenSource {
                rows: Some(count),
                ..rows
            })
            .into(),
            repeated: None,
            rejected: Vec::new(),
            notes: reload.into_iter().chain(warnings).collect(),
            stage,
            read: count,
            late: 0,
        }
    }
}

/// The columns of the source table from which each target's key is computed. A column that the
/// first filter fixes to one value counts as part of each key.
fn target_keys(
    pipeline: &Pipeline,
    source: &PipelineNode,
    contract: &Contract,
    options: &RunOptions,
) -> Vec<TargetKey> {
    let evaluation = EvaluationContext::new(RunClock::now(), options.memory_limit);
    let fixed: Vec<String> = scope(pipeline, source, &evaluation, None)
        .into_iter()
        .filter(|comparison| comparison.operator == Comparator::Equal)
        .map(|comparison| comparison.column)
        .collect();

    let key_of = |sink: &SinkNode| {
        let mut lineages = pipeline.lineage.iter();
        let lineage = lineages.find(|lineage| lineage.sink == sink.name)?;
        let mut columns: BTreeSet<String> = lineage
            .columns
            .iter()
            .filter(|column| sink.mode.key().contains(&column.column))
            .flat_map(|column| &column.from)
            .filter(|(origin, _)| origin.view == source.name)
            .map(|(origin, _)| origin.column.clone())
            .chain(fixed.iter().cloned())
            .collect();

        // The table may still have the former name of a field.
        for renamed in &contract.renamed {
            if columns.contains(&renamed.to) {
                columns.insert(renamed.from.clone());
            }
        }
        Some(TargetKey {
            sink: sink.name.clone(),
            columns: columns.into_iter().collect(),
        })
    };

    let sinks = pipeline.sinks.iter();
    sinks
        .filter(|sink| sink.route != RowRoute::Invalid && !sink.mode.key().is_empty())
        .filter_map(key_of)
        .collect()
}

impl OpenStream<'_> {
    /// Prepares the next CDC batch, if one is due. `is_quiet` is whether a batch was logged
    /// recently.
    pub(super) fn next_cdc_batch(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
        mode: StreamMode,
        is_quiet: bool,
    ) -> Result<Option<(Pipeline, Arc<StreamBatch>)>, EngineError> {
        let Some(table) = &mut self.change_stream else {
            return Ok(None);
        };
        if mode.is_continuous() && !table.is_behind() {
            table.end = table.feed.end()?;
            if !table.is_behind() || Instant::now() < table.paused_until {
                table.end = table.read;
                return Ok(None);
            }
        }

        let started = Instant::now();
        let (
            ChangeBatch {
                rows,
                count,
                cursor,
                retained,
                warnings,
            },
            is_snapshot,
        ) = table.next(pipeline, options)?;
        (table.read, table.retained) = (cursor.offset, Some(retained));
        table.paused_until = if is_snapshot {
            started
        } else {
            Instant::now() + started.elapsed()
        };

        let passed = cursor
            .offset
            .saturating_sub(table.cursor.as_ref().map_or(0, |before| before.offset));
        let is_due = passed >= SEGMENT
            || passed >= NOISE
                && (!mode.is_continuous() || self.committed_at.elapsed() >= HEARTBEAT);
        let commits = is_snapshot || count > 0 || table.is_behind() || is_due || self.must_commit;
        if !commits && mode.is_continuous() {
            return Ok(None);
        }

        let followed = Some(ChangeStreamCheckpoint {
            cursor: cursor.clone(),
            scenario: table.scenario.clone(),
        });
        let source = SourceState {
            name: table.name.clone(),
            path: table.declared_path.clone(),
            followed,
            ..SourceState::default()
        };
        let after = StreamState {
            batches: self.committed.batches + u64::from(commits),
            refreshes: self.committed.refreshes,
            read: self.committed.read + count,
            shape: pipeline
                .stream
                .as_ref()
                .map(runi_model::ir::StreamSpec::shape)
                .unwrap_or_default(),
            sources: vec![source],
            ..StreamState::default()
        };

        let mut pipeline = pipeline.clone();
        for sink in pipeline
            .sinks
            .iter_mut()
            .filter(|sink| is_snapshot && sink.route != RowRoute::Invalid)
        {
            // A new database table gets its primary key from `mode=merge`.
            if !matches!(sink.mode, WriteMode::History { .. }) && !is_missing(sink, options) {
                sink.mode = WriteMode::OVERWRITE;
                // The source table may have been truncated.
                sink.allow_empty = true;
            }
        }
        let files = self
            .outputs
            .name_files(&mut pipeline, self.committed.batches + 1);

        let source = table.batch(rows, count, warnings);
        let snapshot_time = is_snapshot.then_some(cursor.time);
        let is_logged = commits && (!mode.is_continuous() || !is_quiet || is_snapshot);
        let states =
            commits.then(|| (std::mem::replace(&mut self.committed, after.clone()), after));
        if commits {
            (table.cursor, self.must_commit, self.committed_at) =
                (Some(cursor), false, Instant::now());
        }

        let record = self.progress(&pipeline, &self.committed);
        let mut batch = StreamBatch::new(
            vec![source],
            Vec::new(),
            record,
            &self.outputs,
            self.outputs.change(states)?,
            files,
        );
        (batch.is_logged, batch.snapshot_time) = (is_logged, snapshot_time);
        Ok(Some((pipeline, Arc::new(batch))))
    }
}

/// Whether the table of a sink does not exist yet.
fn is_missing(sink: &SinkNode, options: &RunOptions) -> bool {
    let location = options.connectors.written(&sink.location);
    let spec = SourceSpec::of(&sink.name, &location, None, &options.root);
    let opened = options
        .connectors
        .get(&location)
        .and_then(|connector| connector.read(&spec, &ReadOptions::default()));
    matches!(opened, Err(StorageError::NoInput { .. }))
}
