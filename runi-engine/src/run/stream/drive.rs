//! The driver loops of a stream.

use super::StreamMode;
use super::StreamRunner;
use crate::error::EngineError;
use crate::run::progress::InputProgress;
use crate::run::{RunOptions, RunOutcome};
use runi_http::RetryPolicy;
use runi_io::ErrorCategory;
use runi_model::ir::Pipeline;
use runi_model::record::{RunStatus, StreamRecord};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The polling interval of a stream that has caught up. Records that arrive within it share a
/// commit.
const TICK: Duration = Duration::from_millis(250);
const BATCH_RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_millis(500)).max_delay(Duration::from_secs(60));

/// The progress of [`catch_up`].
pub(crate) enum BatchEvent {
    Started(Arc<InputProgress>),
    /// The started batch has ended, and another one follows.
    Committed(Box<RunOutcome>),
}

/// Processes the currently available records, and returns the outcome of the last batch.
pub(crate) fn catch_up(
    pipeline: &Pipeline,
    options: &RunOptions,
    on_event: &mut dyn FnMut(BatchEvent),
) -> RunOutcome {
    let mut stream = StreamRunner::new(pipeline, options.clone(), StreamMode::CatchUp);
    loop {
        let mut starts = |options: &mut RunOptions| {
            options.progress = Arc::new(InputProgress::for_new_run());
            on_event(BatchEvent::Started(Arc::clone(&options.progress)));
        };

        let Some(outcome) = stream.step(Duration::ZERO, &mut starts) else {
            continue;
        };
        if !stream.is_behind() {
            return outcome;
        }
        on_event(BatchEvent::Committed(Box::new(outcome)));
    }
}

/// Runs a stream continuously, until `options.interrupt` is set or a batch fails permanently.
/// Returns the error category in the latter case.
///
/// Transient failures are retried with exponential backoff. `on_batch` receives each outcome, with
/// the retry delay if there is one.
pub fn follow(
    pipeline: &Pipeline,
    options: &RunOptions,
    on_batch: &mut dyn FnMut(RunOutcome, Option<Duration>),
) -> Option<ErrorCategory> {
    follow_watched(pipeline, options, on_batch, &mut |_| {})
}

/// Follows each stream among `pipelines` on a thread of its own, and calls `on_batch` on this one. If
/// a stream fails permanently, all of them stop, so that the failure is noticed. Returns the category
/// of the first failure.
pub fn follow_all(
    pipelines: &[Pipeline],
    options: &RunOptions,
    on_batch: &mut dyn FnMut(RunOutcome, Option<Duration>),
) -> Option<ErrorCategory> {
    let (sender, batches) = std::sync::mpsc::sync_channel(1);

    std::thread::scope(|scope| {
        let mut streams = Vec::new();
        for pipeline in pipelines.iter().filter(|it| it.stream.is_some()) {
            let sender = sender.clone();
            streams.push(scope.spawn(move || {
                let _stop_others = InterruptOnDrop(options);

                // The receiver outlives all streams.
                follow(pipeline, options, &mut |outcome, wait| {
                    _ = sender.send((outcome, wait));
                })
            }));
        }
        drop(sender);

        for (outcome, wait) in batches {
            on_batch(outcome, wait);
        }

        // A thread that has panicked has printed its message.
        let results = streams.into_iter().map(|stream| stream.join());
        results.fold(None, |first, result| {
            first.or(result.unwrap_or(Some(ErrorCategory::Data)))
        })
    })
}

/// Stops all streams when one ends, even with a panic.
struct InterruptOnDrop<'a>(&'a RunOptions);

impl Drop for InterruptOnDrop<'_> {
    fn drop(&mut self) {
        self.0.interrupt.store(true, Relaxed);
    }
}

/// Like [`follow`], but also calls `on_step` with the stream's metrics after every successful step,
/// including idle ones.
pub fn follow_watched(
    pipeline: &Pipeline,
    options: &RunOptions,
    on_batch: &mut dyn FnMut(RunOutcome, Option<Duration>),
    on_step: &mut dyn FnMut(StreamRecord),
) -> Option<ErrorCategory> {
    let mut stream = StreamRunner::new(pipeline, options.clone(), StreamMode::Continuous);
    let mut backoff = BATCH_RETRY.backoff();

    while !options.interrupt.load(Relaxed) {
        let started = Instant::now();
        let mut until = started + TICK;
        match stream.step(TICK, &mut |_| {}) {
            Some(outcome) if outcome.record.status == RunStatus::Interrupted => break,
            Some(outcome) if outcome.record.status == RunStatus::Failed => {
                let error = outcome.error.as_ref();
                if error.is_none_or(EngineError::is_permanent) {
                    let category = error.map_or(ErrorCategory::Data, EngineError::category);
                    on_batch(outcome, None);
                    return Some(category);
                }
                let delay = backoff.next_delay();
                until = Instant::now() + delay;
                on_batch(outcome, Some(delay));
            }
            Some(outcome) => {
                backoff = BATCH_RETRY.backoff();
                on_batch(outcome, None);
            }
            None => {}
        }

        if let Some(open) = &stream.open {
            on_step(open.progress(pipeline, &open.committed));
        }
        while !stream.is_behind() && Instant::now() < until && !options.interrupt.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    None
}
