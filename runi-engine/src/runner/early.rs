//! A run that computes its rows while the runs before it have not ended.

use crate::run::{CommitTurn, InputProgress, RunOptions, RunOutcome, run};
use runi_model::ir::Pipeline;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

/// Nested expressions are compiled recursively. This is the size that the main thread has.
const STACK: usize = 64 << 20;

/// Dropping it stops the run, which then leaves no trace.
pub(super) struct EarlyRun<'scope> {
    pub(super) progress: Arc<InputProgress>,
    turn: Arc<CommitTurn>,
    interrupt: Arc<AtomicBool>,
    thread: Option<ScopedJoinHandle<'scope, RunOutcome>>,
}

impl<'scope> EarlyRun<'scope> {
    /// `None` if the system has no thread for it.
    pub(super) fn start(
        scope: &'scope Scope<'scope, '_>,
        pipeline: &'scope Pipeline,
        options: &RunOptions,
    ) -> Option<Self> {
        let (progress, turn, interrupt) = (
            Arc::new(InputProgress::of_new_run()),
            Arc::default(),
            Arc::default(),
        );
        let options = RunOptions {
            progress: Arc::clone(&progress),
            turn: Some(Arc::clone(&turn)),
            interrupt: Arc::clone(&interrupt),
            ..options.clone()
        };

        let thread = std::thread::Builder::new()
            .stack_size(STACK)
            .spawn_scoped(scope, move || run(pipeline, &options))
            .ok()?;
        Some(Self {
            progress,
            turn,
            interrupt,
            thread: Some(thread),
        })
    }

    /// Lets the run publish, and waits for its end. `None` if it could not even start to read. The
    /// runs before it may have been the reason, so it has to start again.
    pub(super) fn finish(mut self, signal: &AtomicBool) -> Option<RunOutcome> {
        let thread = self.thread.take()?;
        self.turn.decide(true);
        while !thread.is_finished() {
            self.interrupt.fetch_or(signal.load(Relaxed), Relaxed);
            std::thread::sleep(Duration::from_millis(1));
        }
        thread.join().ok().filter(|_| self.turn.is_taken())
    }
}

impl Drop for EarlyRun<'_> {
    fn drop(&mut self) {
        self.interrupt.store(true, Relaxed);
        self.turn.decide(false);
    }
}
