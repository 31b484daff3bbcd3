//! An interval that computes its rows while earlier intervals are still in progress.

use super::scheduler::Job;
use crate::run::{CommitTurn, InputProgress, RunOptions, RunOutcome, run};
use runi_model::ir::Pipeline;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

/// Matches the main thread's stack size, because nested expressions are compiled recursively.
pub(super) const STACK_SIZE: usize = 64 << 20;

/// A speculative run. Dropping it cancels the run, which then leaves no trace.
pub(super) struct SpeculativeRun<'scope> {
    pub(super) progress: Arc<InputProgress>,
    turn: Arc<CommitTurn>,
    interrupt: Arc<AtomicBool>,
    thread: Option<ScopedJoinHandle<'scope, RunOutcome>>,
    _job: Option<Job<'scope>>,
}

impl<'scope> SpeculativeRun<'scope> {
    /// Starts the run. Returns `None` if no thread can be spawned.
    pub(super) fn start(
        scope: &'scope Scope<'scope, '_>,
        pipeline: Pipeline,
        options: RunOptions,
        job: Job<'scope>,
    ) -> Option<Self> {
        let progress = Arc::new(InputProgress::for_new_run());
        let turn = Arc::default();
        let interrupt = Arc::default();
        let options = RunOptions {
            progress: Arc::clone(&progress),
            turn: Some(Arc::clone(&turn)),
            interrupt: Arc::clone(&interrupt),
            ..options
        };

        let thread = std::thread::Builder::new()
            .stack_size(STACK_SIZE)
            .spawn_scoped(scope, move || run(&pipeline, &options))
            .ok()?;
        Some(Self {
            progress,
            turn,
            interrupt,
            thread: Some(thread),
            _job: Some(job),
        })
    }

    /// Frees its job, once the earlier intervals have ended and it continues on theirs.
    pub(super) fn without_job(mut self) -> Self {
        self._job = None;
        self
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
