//! A stream whose source is a table. Its first batch is a snapshot, and each later one has the
//! changes of whole transactions.
//!
//! No row waits, so such a stream needs no window buffer. Where the changes do not tell the rows,
//! such as after `truncate`, a new snapshot replaces them.

use super::batch::{SourceBatch, StreamBatch};
use super::state::{SourceState, StreamState};
use super::{HEARTBEAT, OpenStream};
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::run::identity::{scenario_digest, writer_id};
use runi_io::source::{
    ChangeBatch, ChangeFeed, FeedCursor, FeedLimits, FeedUpdate, OpenSource, ReadOptions,
    SourceSpec,
};
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::changes::SLOT_LOST;
use runi_model::ir::{
    ContractBinding, DataLocation, NodeId, Pipeline, RowRoute, SinkNode, WriteMode,
};
use runi_model::record::{StageKind, StageRecord};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Instant;

/// If only other tables change, the stream commits after this many bytes of the log, so that the
/// server can remove them.
const SEGMENT: u64 = 16 << 20;
/// Fewer bytes are not worth a commit. Otherwise the commits of a change stream on the same server
/// would cause each other.
const NOISE: u64 = 1 << 20;

/// What the outputs store.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ChangeStreamCheckpoint {
    cursor: FeedCursor,
    /// The digest of the scenario that has written the rows. With other steps, an old row would not
    /// remove what it has added.
    scenario: String,
}

pub(super) struct ChangeStream {
    node: NodeId,
    name: String,
    location: DataLocation,
    binding: Arc<ContractBinding>,
    scenario: String,
    feed: Box<dyn ChangeFeed>,
    /// Where the outputs are after the last batch. `None` if the next batch must be a snapshot.
    cursor: Option<FeedCursor>,
    /// Where the outputs were when the stream began.
    stored: Option<FeedCursor>,
    /// Whether the outputs differed then, so that the slot may be ahead of `stored`.
    is_ahead: bool,
    /// Why this snapshot replaces earlier rows, as a main clause.
    reload: Option<String>,
    /// Where the log ended when the stream last looked.
    end: u64,
    /// Up to where it has read, which may not be committed yet.
    read: u64,
    /// The server decodes a part of its log again for each batch. So the stream pauses as long as
    /// this took, unless it is behind.
    rests_until: Instant,
    /// The bytes of its log that the server kept for this stream when it was last asked.
    pub(super) retained: Option<u64>,
}

impl ChangeStream {
    /// `None` if the scenario does not follow a table. `is_ahead` is whether some outputs have a
    /// batch after `state`.
    pub(super) fn open(
        pipeline: &Pipeline,
        state: &StreamState,
        is_ahead: bool,
        options: &RunOptions,
    ) -> Result<Option<Self>, EngineError> {
        let Some((node, source)) = pipeline.followed_table() else {
            return Ok(None);
        };
        let binding = source
            .contract
            .clone()
            .ok_or_else(|| EngineError::bug("cannot follow a table", "it has no contract"))?;

        let spec = SourceSpec::of(
            &node.name,
            &source.location,
            Some(&binding.contract),
            &options.root,
        );
        let feed = options
            .connectors
            .get(&source.location)?
            .changes()
            .ok_or_else(|| StorageError::no_connector(&source.location))?
            .open_feed(&spec, &writer_id(&options.project, pipeline))?;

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
            location: source.location.clone(),
            cursor: stored
                .filter(|_| reload.is_none())
                .map(|stored| stored.cursor.clone()),
            stored: stored.map(|stored| stored.cursor.clone()),
            is_ahead,
            end: feed.end()?,
            read: 0,
            rests_until: Instant::now(),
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

    /// In bytes of the log.
    pub(super) fn lag(&self) -> u64 {
        self.end.saturating_sub(self.read)
    }

    /// Call it when all outputs have the last batch.
    pub(super) fn committed(&self, follows: bool) {
        let Some(cursor) = &self.cursor else { return };
        // The server only finds out that it can remove a part of its log when it decodes this part
        // again. The next batch would do this, too.
        let times = if follows || self.is_behind() { 1 } else { 2 };
        // The next batch tries it again, and reports an error.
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
                message: format!("cannot follow `{address}`: {why}; {next}"),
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

impl OpenStream<'_> {
    /// The next batch of a stream that follows a table, if one is due. `is_quiet` is whether the
    /// run log has got a batch recently.
    pub(super) fn follow_table(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
        follows: bool,
        is_quiet: bool,
    ) -> Result<Option<(Pipeline, Arc<StreamBatch>)>, EngineError> {
        let Some(table) = &mut self.change_stream else {
            return Ok(None);
        };
        if follows && !table.is_behind() {
            table.end = table.feed.end()?;
            if !table.is_behind() || Instant::now() < table.rests_until {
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
        table.rests_until = if is_snapshot {
            started
        } else {
            Instant::now() + started.elapsed()
        };

        let passed = cursor
            .offset
            .saturating_sub(table.cursor.as_ref().map_or(0, |before| before.offset));
        let is_due = passed >= SEGMENT
            || passed >= NOISE && (!follows || self.committed_at.elapsed() >= HEARTBEAT);
        let commits = is_snapshot || count > 0 || table.is_behind() || is_due || self.must_commit;
        if !commits && follows {
            return Ok(None);
        }

        let followed = Some(ChangeStreamCheckpoint {
            cursor: cursor.clone(),
            scenario: table.scenario.clone(),
        });
        let source = SourceState {
            name: table.name.clone(),
            path: table.location.path.clone(),
            followed,
            ..SourceState::default()
        };
        let after = StreamState {
            batches: self.committed.batches + u64::from(commits),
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
            // A new table of a database gets its primary key from `mode=merge`.
            if !is_missing(sink, options) {
                sink.mode = WriteMode::OVERWRITE;
            }
        }
        let files = self
            .outputs
            .name_files(&mut pipeline, self.committed.batches + 1);

        let source = table.batch(rows, count, warnings);
        let is_logged = commits && (!follows || !is_quiet || is_snapshot);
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
            self.outputs.change(states)?,
            files,
        );
        batch.is_logged = is_logged;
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
