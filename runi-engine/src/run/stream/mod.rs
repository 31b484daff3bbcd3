//! Micro-batch streaming: a loop of ordinary runs of the same plan.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `source` | Tracks what one source has read, and discovers new records |
//! | `input` | Reads records from a log or a directory |
//! | `window_buffer` | Buffers rows until their windows are complete |
//! | `spill` | Spills buffered rows to temporary files |
//! | `clock` | Event time and the watermark |
//! | `updates` | Provisional window results for `late=update` |
//! | `replace` | Retracts earlier window results from the sinks |
//! | `release` | Serves released rows as the source of a run |
//! | `batch` | The rest of a run's stream context |
//! | `outputs` | Checkpoints in tables and directories, and per-batch files |
//! | `checkpoint_file` | The checkpoint of an output that is not a table |
//! | `state` | The contents of a checkpoint |
//! | `change_stream` | Change data capture (CDC) from a table |
//! | `drive` | The driver loops: catch up once, or run until a signal |
//!
//! Only a commit changes the stored state. After any error, the in-memory state is discarded and
//! restored from the checkpoint, as after a crash.

mod batch;
mod change_stream;
mod checkpoint_file;
mod clock;
pub(super) mod drive;
mod input;
mod outputs;
mod release;
mod replace;
mod source;
mod spill;
mod state;
mod updates;
mod window_buffer;

pub(super) use batch::{CHECKPOINT, RepeatedRows, StreamBatch};
pub(crate) use checkpoint_file::stream_layouts;
pub(super) use state::StreamState;

use super::checkpoint::PartialBatch;
use super::{RunOptions, RunOutcome, recover, run_batch};
use crate::error::EngineError;
use change_stream::ChangeStream;
use clock::{UNTIMED, WallTime, closed_by, micros};
use outputs::StreamOutputs;
use runi_io::dataset::Resolution;
use runi_model::ir::{NodeKind, Pipeline, StreamWindow, WindowKind};
use runi_model::record::{RunStatus, StreamRecord};
use runi_model::types::{DataType, TimeUnit};
use source::StreamSourceState;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use updates::{WindowRanges, WindowUpdater};
use window_buffer::{BatchCut, BufferLimits};

/// Options that only apply to streams.
#[derive(Debug, Clone)]
pub struct StreamOptions {
    /// Whether to close all windows once the available records are processed.
    pub closes: bool,
    /// Whether to continue even if records were lost, or the stored state does not match the
    /// scenario.
    pub accepts_gaps: bool,
    /// The maximum number of records per source and batch. A file is never split.
    pub batch_records: usize,
    /// The memory limit for buffered rows, in bytes. Further rows spill to temporary files.
    pub cache_bytes: usize,
    /// The number of batches between compactions of a Delta table, which also expire old versions.
    pub maintenance_interval: u64,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self {
            closes: false,
            accepts_gaps: false,
            batch_records: 500_000,
            cache_bytes: usize::MAX,
            maintenance_interval: 100,
        }
    }
}

/// How long a [`StreamRunner`] keeps reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamMode {
    /// Reads only the records that are available at the first step.
    CatchUp,
    /// Polls for new records at every step.
    Continuous,
}

impl StreamMode {
    fn is_continuous(self) -> bool {
        self == Self::Continuous
    }
}

/// A continuous stream commits its progress at least this often, and logs an uneventful batch at
/// most this often.
const HEARTBEAT: Duration = Duration::from_secs(60);

/// Executes a stream one batch at a time. [`follow`](super::follow) and [`run`](super::run) are
/// loops around it.
pub struct StreamRunner<'p> {
    pipeline: &'p Pipeline,
    options: RunOptions,
    mode: StreamMode,
    /// `None` before the first step, and after an error.
    open: Option<OpenStream<'p>>,
    logged: Option<Instant>,
}

struct OpenStream<'p> {
    window: Option<&'p StreamWindow>,
    outputs: StreamOutputs,
    /// Empty for a CDC stream.
    sources: Vec<StreamSourceState>,
    change_stream: Option<ChangeStream>,
    committed: StreamState,
    committed_at: Instant,
    /// All windows that end at this time or before are final. In microseconds.
    closed: Option<i64>,
    watermark: Option<i64>,
    updates: Option<WindowUpdater<'p>>,
    /// Whether the stored state must be replaced, even without new rows.
    must_commit: bool,
    /// When continuous streaming began, in microseconds. Partition idle time is measured from here.
    since: i64,
}

/// The windows of a batch.
#[derive(Clone, Copy)]
enum WrittenWindows<'w> {
    /// The windows that have just become final. `before` is the previous value of `closed`.
    Final {
        before: Option<i64>,
    },
    Provisional(&'w WindowRanges),
}

impl<'p> StreamRunner<'p> {
    /// Creates a runner. Nothing is opened until the first [`Self::step`].
    #[must_use]
    pub fn new(pipeline: &'p Pipeline, options: RunOptions, mode: StreamMode) -> Self {
        Self {
            pipeline,
            options,
            mode,
            open: None,
            logged: None,
        }
    }

    /// Whether there are unread records, or windows that must be rewritten.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|open| open.is_behind() || open.stale().is_some())
    }

    /// Reads some records, and runs a batch if any rows are ready. `wait` is the poll timeout for a
    /// log. `starts` is called before the batch, and may change its options.
    pub fn step(
        &mut self,
        wait: Duration,
        starts: &mut dyn FnMut(&mut RunOptions),
    ) -> Option<RunOutcome> {
        let prepared = self.prepare(wait).transpose()?;
        let mut options = self.options.clone();
        starts(&mut options);

        let (pipeline, batch) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                self.open = None;
                return Some(run_batch(self.pipeline, &options, Err(error), None));
            }
        };

        let mut outcome = run_batch(&pipeline, &options, Ok(Some(Arc::clone(&batch))), None);
        if batch.is_provisional {
            outcome.quarantined.clear();
        }
        if batch.is_logged {
            self.logged = Some(Instant::now());
        }

        if outcome.record.status != RunStatus::Succeeded {
            self.open = None;
        }
        if let Some(open) = &mut self.open {
            let run_id = &outcome.record.run_id;
            open.outputs
                .committed(&batch, run_id, self.pipeline, &self.options, self.mode);
            if let Some(change_stream) = &open.change_stream {
                change_stream.committed(self.mode);
            }
            // The user has not accepted gaps or differences that appear later.
            self.options.stream.accepts_gaps = false;
            self.options.resolution = Resolution::Strict;
        }
        Some(outcome)
    }

    fn prepare(
        &mut self,
        wait: Duration,
    ) -> Result<Option<(Pipeline, Arc<StreamBatch>)>, EngineError> {
        let (pipeline, options, mode) = (self.pipeline, &self.options, self.mode);
        if options.interrupt.load(Relaxed) {
            return Err(EngineError::Interrupted);
        }

        let is_new = self.open.is_none();
        let open = match &mut self.open {
            Some(open) => open,
            none => none.insert(OpenStream::new(pipeline, options, mode)?),
        };
        if open.change_stream.is_some() {
            return open.next_cdc_batch(
                pipeline,
                options,
                mode,
                self.logged
                    .is_some_and(|logged| logged.elapsed() < HEARTBEAT),
            );
        }

        // The last batch wrote final windows. Reading new records first could starve the
        // provisional ones.
        if !is_new && let Some(stale) = open.stale() {
            return open
                .provisional(pipeline, options, &stale)
                .map(|batch| Some(self.with_logging(batch, true)));
        }

        if mode.is_continuous() && !is_new {
            let mut wait = if open.is_behind() {
                Duration::ZERO
            } else {
                wait
            };
            open.sources
                .iter_mut()
                .try_for_each(|source| source.poll(std::mem::take(&mut wait), options))?;
        }

        let now = WallTime::new();
        open.read(now)?;
        let is_last = !mode.is_continuous() && !open.is_behind();
        let before = open.closed;
        let cuts = open.advance(now, is_last && options.stream.closes);

        let has_read = open.sources.iter().any(StreamSourceState::has_read);
        let is_due = open.must_commit
            || open
                .sources
                .iter()
                .zip(&cuts)
                .any(|(source, cut)| source.is_due(cut));
        let is_due = is_due
            || open
                .updates
                .as_ref()
                .is_some_and(|updates| updates.has_final(open.closed));
        if !is_due && let Some(stale) = open.stale() {
            return open
                .provisional(pipeline, options, &stale)
                .map(|batch| Some(self.with_logging(batch, true)));
        }

        let commits = is_due || has_read && (is_last || open.committed_at.elapsed() >= HEARTBEAT);
        if !commits && !is_last {
            return Ok(None);
        }
        let batch = open.release(
            pipeline,
            options,
            &cuts,
            WrittenWindows::Final { before },
            commits,
        )?;
        Ok(Some(self.with_logging(batch, commits)))
    }

    fn with_logging(
        &self,
        (pipeline, mut batch): (Pipeline, StreamBatch),
        commits: bool,
    ) -> (Pipeline, Arc<StreamBatch>) {
        batch.is_logged = commits
            && (!self.mode.is_continuous()
                || self
                    .logged
                    .is_none_or(|logged| logged.elapsed() >= HEARTBEAT));
        (pipeline, Arc::new(batch))
    }
}

impl<'p> OpenStream<'p> {
    /// Restores the stream from its outputs' checkpoints, and rereads the buffered records.
    fn new(
        pipeline: &'p Pipeline,
        options: &RunOptions,
        mode: StreamMode,
    ) -> Result<Self, EngineError> {
        match Self::start(pipeline, options, mode, PartialBatch::Redo) {
            Err(EngineError::RecordsGone { .. }) if options.stream.accepts_gaps => {
                Self::start(pipeline, options, mode, PartialBatch::Skip)
            }
            open => open,
        }
    }

    /// Makes one attempt to open the stream.
    fn start(
        pipeline: &'p Pipeline,
        options: &RunOptions,
        mode: StreamMode,
        partial: PartialBatch,
    ) -> Result<Self, EngineError> {
        let stream = pipeline
            .stream
            .as_ref()
            .ok_or_else(|| EngineError::bug("cannot follow a scenario", "it is not a stream"))?;

        recover(pipeline, options)?;
        let keys = crate::mask::keys::mask_keys(pipeline, options)?;
        let (outputs, committed) = StreamOutputs::find(pipeline, options, &keys, partial)?;
        let mut gap = outputs.gap(pipeline);
        let is_resolving = options.resolution != Resolution::Strict || outputs.abandoned.is_some();

        let (mut state, is_changed) = committed.clone().adapt_to(
            pipeline,
            stream,
            outputs.has_checkpoint(),
            options.stream.accepts_gaps,
        )?;

        // A replication slot is named after its scenario, so a renamed one needs a new snapshot.
        for source in state.sources.iter_mut().filter(|_| outputs.is_renamed()) {
            source.followed = None;
        }

        let limits = BufferLimits::new(options, stream.sources.len());
        let change_stream = ChangeStream::open(pipeline, &state, outputs.is_ahead, options)?;
        let mut sources = Vec::new();
        for (source, stored) in stream
            .sources
            .iter()
            .zip(state.sources)
            .filter(|_| change_stream.is_none())
        {
            let mut source = StreamSourceState::open(
                pipeline,
                source,
                stream.window.as_ref(),
                stored,
                limits,
                options,
            )?;
            if let Some(attempt) = outputs.attempts.first() {
                source.check_repeatable(attempt)?;
            }
            if let Some(abandoned) = &outputs.abandoned {
                source.check_repeatable(&abandoned.with_gone_files())?;
            }
            if !options.stream.accepts_gaps {
                for discarded in &outputs.discarded {
                    source.check_refresh(discarded)?;
                }
            }
            source.record_gap(gap.take());
            sources.push(source);
        }

        let watermark = state.closed.max(
            state
                .provisional
                .as_ref()
                .and_then(|provisional| provisional.watermark),
        );
        Ok(Self {
            window: stream.window.as_ref(),
            updates: WindowUpdater::new(stream, state.provisional, &outputs.attempts, &mut sources),
            must_commit: is_changed || is_resolving || outputs.is_ahead,
            outputs,
            sources,
            change_stream,
            committed,
            committed_at: Instant::now(),
            closed: state.closed,
            watermark,
            since: if mode.is_continuous() {
                WallTime::new().0
            } else {
                i64::MIN
            },
        })
    }

    fn is_behind(&self) -> bool {
        self.sources.iter().any(|source| source.lag() > 0)
            || self
                .change_stream
                .as_ref()
                .is_some_and(ChangeStream::is_behind)
    }

    /// The windows that the watermark has passed, and that have new rows, but are not final.
    fn stale(&self) -> Option<WindowRanges> {
        self.updates.as_ref()?.stale(self.watermark?)
    }

    /// The stream's metrics, with the totals from `state`.
    fn progress(&self, pipeline: &Pipeline, state: &StreamState) -> StreamRecord {
        StreamRecord {
            batches: state.batches,
            read: state.read,
            late: state.late,
            held: self
                .sources
                .iter()
                .map(|source| source.window_buffer.len() as u64)
                .sum(),
            lag: self
                .sources
                .iter()
                .map(StreamSourceState::lag)
                .chain(self.change_stream.as_ref().map(ChangeStream::lag))
                .sum(),
            retained_bytes: self
                .change_stream
                .as_ref()
                .and_then(|change_stream| change_stream.retained),
            watermark_ms: self.watermark.map(|watermark| watermark.div_euclid(1_000)),
            at_least_once: outputs::at_least_once(pipeline)
                .map(|sink| sink.name.clone())
                .collect(),
        }
    }

    fn is_nearly_full(&self) -> bool {
        self.sources
            .iter()
            .any(|source| source.window_buffer.is_nearly_full())
    }

    fn read(&mut self, now: WallTime) -> Result<(), EngineError> {
        // Backpressure: when the buffer fills up, only read the partitions that hold back the
        // watermark.
        let behind = self
            .sources
            .iter()
            .flat_map(StreamSourceState::clocks)
            .filter(|(_, is_behind)| *is_behind);
        let slowest = behind
            .map(|(clock, _)| clock.newest)
            .min()
            .filter(|_| self.is_nearly_full());
        self.sources
            .iter_mut()
            .try_for_each(|source| source.read(slowest, self.closed, now))?;
        if let Some(updates) = &mut self.updates {
            updates.track_new_rows(&mut self.sources);
        }
        Ok(())
    }

    /// Moves the watermark. Returns the rows that this releases, for each source.
    fn advance(&mut self, now: WallTime, closes_all: bool) -> Vec<BatchCut> {
        let Some(window) = self.window else {
            return self.sources.iter().map(|_| BatchCut::NOTHING).collect();
        };

        let is_nearly_full = self.is_nearly_full();
        // Files are not ordered by time, so a later one may have the first rows.
        let waits = !is_nearly_full && self.sources.iter().any(StreamSourceState::has_unread_files);
        let idle = if is_nearly_full && self.is_behind() {
            0
        } else {
            micros(window.idle)
        };
        let slowest_time = clock::slowest_time(
            self.sources.iter().flat_map(StreamSourceState::clocks),
            idle,
            self.since,
            now,
        )
        .filter(|_| !waits);

        // A row also waits for the later rows that it can be joined with.
        let ahead = self
            .sources
            .iter()
            .map(|source| source.reach().1)
            .fold(0, i64::max);
        let watermark = slowest_time.map(|slowest_time| {
            slowest_time
                .saturating_sub(micros(window.watermark))
                .saturating_sub(ahead)
        });

        let mut after_all = None;
        if closes_all {
            let last = self
                .sources
                .iter()
                .filter_map(|source| {
                    Some(
                        source
                            .window_buffer
                            .latest()?
                            .saturating_sub(source.reach().0),
                    )
                })
                .max();
            after_all = last
                .map(|last| clock::after_windows_of(last, &window.kind))
                .max(self.updates.as_ref().and_then(WindowUpdater::last_end));
        }

        self.watermark = self.watermark.max(watermark).max(after_all);
        let lateness = window
            .updates
            .as_ref()
            .map_or(0, |updates| micros(updates.lateness));
        let bound = self
            .watermark
            .map(|watermark| watermark.saturating_sub(lateness).max(UNTIMED / 2))
            .max(after_all);
        let closed = bound
            .map(|bound| closed_by(bound, &window.kind))
            .filter(|closed| Some(*closed) > self.closed);
        self.closed = self.closed.max(closed);

        self.sources
            .iter()
            .map(|source| {
                closed.map_or(BatchCut::NOTHING, |closed| {
                    source
                        .window_buffer
                        .cut(closed, &window.kind, source.reach())
                })
            })
            .collect()
    }

    /// Takes the rows of windows that are not final.
    fn provisional(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
        windows: &WindowRanges,
    ) -> Result<(Pipeline, StreamBatch), EngineError> {
        let cuts: Vec<BatchCut> = self
            .updates
            .iter()
            .flat_map(|updates| updates.cuts(windows, &self.sources))
            .collect();
        self.release(
            pipeline,
            options,
            &cuts,
            WrittenWindows::Provisional(windows),
            true,
        )
    }

    /// Takes the rows of a batch.
    fn release(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
        cuts: &[BatchCut],
        written: WrittenWindows<'_>,
        commits: bool,
    ) -> Result<(Pipeline, StreamBatch), EngineError> {
        let is_provisional = matches!(written, WrittenWindows::Provisional(_));
        let (before, ends, replaced) = match written {
            WrittenWindows::Final { before } => {
                let replaced = self
                    .updates
                    .as_mut()
                    .and_then(|updates| updates.write_final(self.closed));
                (
                    before,
                    self.closed
                        .map(|closed| (before, closed))
                        .into_iter()
                        .collect(),
                    replaced,
                )
            }
            WrittenWindows::Provisional(windows) => {
                let ends: Vec<_> = self
                    .updates
                    .iter()
                    .flat_map(|updates| updates.ends(windows))
                    .collect();
                (
                    None,
                    ends,
                    self.updates
                        .as_mut()
                        .and_then(|updates| updates.write_provisional(windows)),
                )
            }
        };

        let slides = self.window.filter(
            |window| matches!(window.kind, WindowKind::Fixed { length, every, .. } if length != every),
        );
        let repeats = before.filter(|_| {
            self.window
                .is_some_and(|window| matches!(window.kind, WindowKind::Fixed { .. }))
        });
        let sources = self
            .sources
            .iter_mut()
            .zip(cuts)
            .map(|(source, cut)| source.release(cut, repeats))
            .collect::<Result<Vec<_>, _>>()?;

        let after = StreamState {
            batches: self.committed.batches + u64::from(commits),
            refreshes: self.committed.refreshes,
            read: self.committed.read + sources.iter().map(|source| source.read).sum::<u64>(),
            late: self.committed.late + sources.iter().map(|source| source.late).sum::<u64>(),
            shape: pipeline
                .stream
                .as_ref()
                .map(runi_model::ir::StreamSpec::shape)
                .unwrap_or_default(),
            closed: self.closed,
            sources: self.sources.iter().map(StreamSourceState::state).collect(),
            // If a table changes before the batch reads it, the next batch quarantines its invalid
            // rows.
            tables: if is_provisional {
                self.committed.tables.clone()
            } else {
                state::tables(pipeline, &options.connectors, &options.root)
            },
            provisional: self
                .updates
                .as_ref()
                .map(|updates| updates.state(self.watermark)),
        };

        let unchanged = self.unchanged_tables(pipeline, &after).collect();
        let record = self.progress(pipeline, &after);

        let mut pipeline = pipeline.clone();
        let files = self
            .outputs
            .name_files(&mut pipeline, self.committed.batches + 1);
        if let Some(window) = slides.filter(|_| !ends.is_empty()) {
            keep_windows(&mut pipeline, &window.node, &ends);
        }
        if let Some(replaced) = &replaced {
            replaced.prepare(&mut pipeline);
        }

        let states =
            commits.then(|| (std::mem::replace(&mut self.committed, after.clone()), after));
        (self.must_commit, self.committed_at) = (false, Instant::now());
        let mut batch = StreamBatch::new(
            sources,
            unchanged,
            record,
            &self.outputs,
            self.outputs.change(states)?,
            files,
        );
        batch.is_provisional = is_provisional;
        batch.replaced = replaced;
        Ok((pipeline, batch))
    }

    /// The tables whose version in `after` is the one that the last batch read.
    fn unchanged_tables(
        &self,
        pipeline: &Pipeline,
        after: &StreamState,
    ) -> impl Iterator<Item = runi_model::ir::NodeId> {
        let is_unchanged = move |name: &String| {
            after
                .tables
                .get(name)
                .is_some_and(|version| self.committed.tables.get(name) == Some(version))
        };
        pipeline
            .nodes
            .iter()
            .filter(move |node| is_unchanged(&node.name))
            .map(|node| node.id)
    }
}

/// Restricts a sliding window to the windows that end in one of the half-open ranges `(after,
/// until]`. The batch's rows also belong to other windows, which must not be emitted.
fn keep_windows(pipeline: &mut Pipeline, name: &str, ends: &[(Option<i64>, i64)]) {
    let Some(node) = pipeline.nodes.iter_mut().find(|node| node.name == name) else {
        return;
    };
    let (NodeKind::Query(query), Some(DataType::Timestamp { unit, .. })) = (
        &mut node.kind,
        node.schema.get("window_end").map(|end| &end.ty),
    ) else {
        return;
    };

    let ticks = |micros: i64| match unit {
        TimeUnit::Second => micros.div_euclid(1_000_000),
        TimeUnit::Millisecond => micros.div_euclid(1_000),
        TimeUnit::Microsecond => micros,
        TimeUnit::Nanosecond => micros.saturating_mul(1_000),
    };
    let end = "arrow_cast(window_end, 'Int64')";
    let within = |(before, last): &(Option<i64>, i64)| {
        let after = before
            .map(|before| format!(" and {end} > {}", ticks(before)))
            .unwrap_or_default();
        format!("({end} <= {}{after})", ticks(*last))
    };

    query.sql = format!(
        "select * from ({}) as \"#all\" where {}",
        query.sql,
        ends.iter().map(within).collect::<Vec<_>>().join(" or ")
    );
}
