//! A run that executes speculatively while earlier runs are still in progress.

use crate::run::{CommitTurn, InputProgress, RunOptions, RunOutcome, run};
use runi_model::ir::Pipeline;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

/// Matches the main thread's stack size, because nested expressions are compiled recursively.
const STACK: usize = 64 << 20;

/// A speculative run. Dropping it cancels the run, which then leaves no trace.
pub(super) struct SpeculativeRun<'scope> {
    pub(super) progress: Arc<InputProgress>,
    turn: Arc<CommitTurn>,
    interrupt: Arc<AtomicBool>,
    thread: Option<ScopedJoinHandle<'scope, RunOutcome>>,
}

impl<'scope> SpeculativeRun<'scope> {
    /// Starts the run. Returns `None` if no thread can be spawned.
    pub(super) fn start(
        scope: &'scope Scope<'scope, '_>,
        pipeline: &'scope Pipeline,
        options: &RunOptions,
    ) -> Option<Self> {
        let progress = Arc::new(InputProgress::for_new_run());
        let turn = Arc::default();
        let interrupt = Arc::default();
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

    /// Lets the run commit, and waits for it. Returns `None` if it failed before reaching the
    /// commit: an unfinished earlier run may have been the cause, so it must be restarted.
    pub(super) fn finish(mut self, signal: &AtomicBool) -> Option<RunOutcome> {
        let thread = self.thread.take()?;
        self.turn.grant();
        while !thread.is_finished() {
            self.interrupt.fetch_or(signal.load(Relaxed), Relaxed);
            std::thread::sleep(Duration::from_millis(1));
        }
        thread.join().ok().filter(|_| self.turn.is_taken())
    }
}

impl Drop for SpeculativeRun<'_> {
    fn drop(&mut self) {
        self.interrupt.store(true, Relaxed);
        self.turn.deny();
    }
}
