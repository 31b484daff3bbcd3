//! Streams: a loop of ordinary runs of the same plan.
//!
//! ```text
//! source   what one source has read, and what is new
//! input    reads the records of a log or a directory
//! window_buffer     holds them until their windows are complete, and finds those that are late
//! spill    keeps those that do not fit into the memory in temporary files
//! clock    decides when a window is complete: the watermark
//! updates  with `late=update`, the windows that are written before they are final
//! replace  removes the earlier rows of these windows from the sinks
//! release  hands the rows to a run, as if they were its source
//! batch    what else this run has to know
//! outputs  the position in tables and directories, and the file of each batch
//! state    what this position contains
//! change stream the batches of a stream whose source is a table
//! drive    the loops: until the present, or until a signal
//! ```
//!
//! Only a commit changes the stored state. After any error, the state in memory is dropped and read
//! again, as after a kill.

mod batch;
mod change_stream;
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
pub(super) use state::StreamState;

use super::{RunOptions, RunOutcome, recover, run_batch};
use crate::error::EngineError;
use change_stream::ChangeStream;
use clock::{UNTIMED, WallTime, closed_by, micros};
use outputs::StreamOutputs;
use runi_model::ir::{NodeKind, Pipeline, StreamWindow, WindowKind};
use runi_model::record::{RunStatus, StreamRecord};
use runi_model::types::{DataType, TimeUnit};
use source::StreamSourceState;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use updates::{WindowRanges, WindowUpdater};
use window_buffer::{BatchCut, BufferLimits};

#[derive(Debug, Clone)]
pub struct StreamOptions {
    /// Whether all windows are closed after the records that are there now.
    pub closes: bool,
    /// Whether a stream goes on although records are gone, or its state does not fit its scenario.
    pub accepts_gaps: bool,
    /// The most records that a source reads for one batch. A file is never split.
    pub batch_records: usize,
    /// The most memory for held rows, in bytes. Further rows wait in temporary files.
    pub cache_bytes: usize,
    /// After this many batches, the small files of a Delta table are combined, and its old versions
    /// are deleted.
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

/// A stream that follows commits what it has read at least this often. It adds an uneventful batch
/// to the run log at most this often.
const HEARTBEAT: Duration = Duration::from_secs(60);

/// A stream that can make one batch after another. [`follow`] and [`run`](super::run) are loops
/// around it.
pub struct StreamRunner<'p> {
    pipeline: &'p Pipeline,
    options: RunOptions,
    follows: bool,
    /// `None` before the first step, and after an error.
    open: Option<OpenStream<'p>>,
    logged: Option<Instant>,
}

struct OpenStream<'p> {
    window: Option<&'p StreamWindow>,
    outputs: StreamOutputs,
    /// Empty if it has a `change_stream`.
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
    /// When it began to follow, in microseconds. No partition can have been idle before.
    since: i64,
}

/// The windows of a batch.
#[derive(Clone, Copy)]
enum WrittenWindows<'w> {
    /// Those that are final now. `before` is where the windows were closed until this step.
    Final {
        before: Option<i64>,
    },
    Provisional(&'w WindowRanges),
}

impl<'p> StreamRunner<'p> {
    /// If it `follows`, each step looks for new records. Otherwise it only reads those that its
    /// first step finds.
    #[must_use]
    pub fn new(pipeline: &'p Pipeline, options: RunOptions, follows: bool) -> Self {
        Self {
            pipeline,
            options,
            follows,
            open: None,
            logged: None,
        }
    }

    /// Whether it knows of records that it has not read yet, or of windows that it has to write
    /// again.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|open| open.is_behind() || open.stale().is_some())
    }

    /// Reads some records, and runs a batch if rows are ready. `starts` is called before, and can
    /// change the options of this run. `wait` is how long a log may wait for new records.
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
                return Some(run_batch(self.pipeline, &options, Err(error)));
            }
        };

        let mut outcome = run_batch(&pipeline, &options, Ok(Some(Arc::clone(&batch))));
        if batch.is_provisional {
            outcome.quarantined.clear();
        }
        if batch.is_logged {
            self.logged = Some(Instant::now());
        }

        self.open
            .take_if(|_| outcome.record.status != RunStatus::Succeeded);
        if let Some(open) = &mut self.open {
            open.outputs
                .committed(&batch, self.pipeline, &self.options, self.follows);
            open.change_stream
                .iter()
                .for_each(|change_stream| change_stream.committed(self.follows));
            // The user has not accepted gaps that appear later.
            self.options.stream.accepts_gaps = false;
        }
        Some(outcome)
    }

    fn prepare(
        &mut self,
        wait: Duration,
    ) -> Result<Option<(Pipeline, Arc<StreamBatch>)>, EngineError> {
        let (pipeline, options, follows) = (self.pipeline, &self.options, self.follows);
        if options.interrupt.load(Relaxed) {
            return Err(EngineError::Interrupted);
        }

        let is_new = self.open.is_none();
        let open = match &mut self.open {
            Some(open) => open,
            none => none.insert(OpenStream::new(pipeline, options, follows)?),
        };
        if open.change_stream.is_some() {
            return open.follow_table(
                pipeline,
                options,
                follows,
                self.logged
                    .is_some_and(|logged| logged.elapsed() < HEARTBEAT),
            );
        }

        // The last batch was for final windows. If new records came first, they could keep the
        // other windows waiting for ever.
        if !is_new && let Some(stale) = open.stale() {
            return open
                .provisional(pipeline, options, &stale)
                .map(|batch| Some(self.with_logging(batch, true)));
        }

        if follows && !is_new {
            let mut wait = if open.is_behind() {
                Duration::ZERO
            } else {
                wait
            };
            open.sources
                .iter_mut()
                .try_for_each(|source| source.look(std::mem::take(&mut wait), options))?;
        }

        let now = WallTime::new();
        open.read(now)?;
        let is_last = !follows && !open.is_behind();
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
            && (!self.follows
                || self
                    .logged
                    .is_none_or(|logged| logged.elapsed() >= HEARTBEAT));
        (pipeline, Arc::new(batch))
    }
}

impl<'p> OpenStream<'p> {
    /// Asks the outputs where the stream stands, and reads the held records again.
    fn new(
        pipeline: &'p Pipeline,
        options: &RunOptions,
        follows: bool,
    ) -> Result<Self, EngineError> {
        match Self::start(pipeline, options, follows, true) {
            Err(EngineError::RecordsGone { .. }) if options.stream.accepts_gaps => {
                Self::start(pipeline, options, follows, false)
            }
            open => open,
        }
    }

    /// Without `repeats`, the outputs that have the last batch keep it, and the others go on
    /// without it.
    fn start(
        pipeline: &'p Pipeline,
        options: &RunOptions,
        follows: bool,
        repeats: bool,
    ) -> Result<Self, EngineError> {
        let stream = pipeline
            .stream
            .as_ref()
            .ok_or_else(|| EngineError::bug("cannot follow a scenario", "it is not a stream"))?;

        recover(pipeline, options)?;
        let (mut outputs, committed) = StreamOutputs::find(pipeline, options, repeats)?;
        let mut gap = outputs.gap(pipeline);
        if !follows {
            // As with other scenarios, a restore can go back to each run.
            outputs.recent.clear();
        }
        if !outputs.is_later() && !outputs.is_ahead && !options.stream.accepts_gaps {
            outputs::check_not_renamed(pipeline, options)?;
        }

        let (state, is_changed) = committed.clone().fitted(
            pipeline,
            stream,
            outputs.is_later(),
            options.stream.accepts_gaps,
        )?;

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
            outputs
                .attempts
                .first()
                .map_or(Ok(()), |attempt| source.check_repeatable(attempt))?;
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
            must_commit: is_changed || outputs.is_ahead,
            outputs,
            sources,
            change_stream,
            committed,
            committed_at: Instant::now(),
            closed: state.closed,
            watermark,
            since: if follows { WallTime::new().0 } else { i64::MIN },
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

    /// The numbers that users see. The totals are those of `state`.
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

    fn is_crowded(&self) -> bool {
        self.sources
            .iter()
            .any(|source| source.window_buffer.is_crowded())
    }

    fn read(&mut self, now: WallTime) -> Result<(), EngineError> {
        // If many rows wait, only the partitions that they wait for go on.
        let behind = self
            .sources
            .iter()
            .flat_map(StreamSourceState::clocks)
            .filter(|(_, is_behind)| *is_behind);
        let slowest = behind
            .map(|(clock, _)| clock.newest)
            .min()
            .filter(|_| self.is_crowded());
        self.sources
            .iter_mut()
            .try_for_each(|source| source.read(slowest, self.closed, now))?;
        self.updates
            .iter_mut()
            .for_each(|updates| updates.note(&mut self.sources));
        Ok(())
    }

    /// Moves the watermark. Returns the rows that this releases, for each source.
    fn advance(&mut self, now: WallTime, closes_all: bool) -> Vec<BatchCut> {
        let Some(window) = self.window else {
            return self.sources.iter().map(|_| BatchCut::NOTHING).collect();
        };

        let is_crowded = self.is_crowded();
        // Files are not ordered by time, so a later one may have the first rows.
        let waits = !is_crowded && self.sources.iter().any(StreamSourceState::has_unread_files);
        let idle = if is_crowded && self.is_behind() {
            0
        } else {
            micros(window.idle)
        };
        let present = clock::present(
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
        let watermark = present.map(|present| {
            present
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
            |window| matches!(window.kind, WindowKind::Fixed { length, every } if length != every),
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
        replaced
            .iter()
            .for_each(|replaced| replaced.prepare(&mut pipeline));

        let states =
            commits.then(|| (std::mem::replace(&mut self.committed, after.clone()), after));
        (self.must_commit, self.committed_at) = (false, Instant::now());
        let mut batch = StreamBatch::new(
            sources,
            unchanged,
            record,
            self.outputs.change(states)?,
            files,
        );
        (batch.is_provisional, batch.replaced) = (is_provisional, replaced);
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

/// Lets a sliding window return only the windows that end after the first time of a pair, and not
/// after the second. Its rows are also in other windows.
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
