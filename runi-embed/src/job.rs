//! Runs compiled scenarios.

use crate::Error;
use crate::limits::{STACK_SIZE, default_jobs};
use runi_engine::run::{RunOptions, RunOutcome, follow_all};
use runi_engine::runner::{IntervalRange, Runner, RunnerEvent, RunnerRequest, RunnerSummary};
use runi_io::commit::{RecoveredCommits, sweep};
use runi_io::dataset::Resolution;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// What [`Job::run`] should do. The default is that of `runi run` without flags.
#[derive(Debug, Clone, Default)]
pub struct RunRequest {
    /// The first interval to backfill. The default is the last complete one.
    pub start: Option<Interval>,
    /// The last interval to backfill, inclusive. The default is the last complete one.
    pub end: Option<Interval>,
    /// Whether fresh scenarios run too. Intervals and repeated batches replace their own rows.
    pub force: bool,
    /// Whether a failure stops only its downstream scenarios.
    pub keep_going: bool,
    /// How to resolve differences between a scenario and its stored state.
    /// [`Resolution::FullRefresh`] deletes the stored rows without asking.
    pub resolution: Resolution,
    /// Whether to continue despite lost records or an incompatible checkpoint. With a `start`, a new
    /// interval without input is loaded as empty.
    pub accept_gaps: bool,
}

type RecoveryCallback = Box<dyn Fn(&RecoveredCommits) + Send + Sync>;

/// The scenarios that [`Project::compile`](crate::Project::compile) has selected. A job can run any
/// number of times.
#[must_use]
pub struct Job {
    pipelines: Vec<Pipeline>,
    options: RunOptions,
    on_recovery: Option<RecoveryCallback>,
}

impl Job {
    pub(crate) fn new(pipelines: Vec<Pipeline>, options: RunOptions) -> Self {
        Self {
            pipelines,
            options,
            on_recovery: None,
        }
    }

    /// Sets the bytes that joins, sorts and aggregates may use before they spill to disk, like
    /// `--memory`. The default is half of the memory of the machine or the container.
    pub fn memory_limit(mut self, bytes: usize) -> Self {
        self.options.memory_limit = bytes;
        self.options.jobs = default_jobs(bytes);
        self
    }

    /// Sets a callback for the result of recovering killed runs, which precedes each
    /// [`run`](Self::run) and [`follow`](Self::follow).
    pub fn on_recovery(
        mut self,
        callback: impl Fn(&RecoveredCommits) + Send + Sync + 'static,
    ) -> Self {
        self.on_recovery = Some(Box::new(callback));
        self
    }

    /// A flag that stops the job when it is set, for example by a signal handler. An interrupted run
    /// publishes nothing. Clear the flag before you run the job again.
    #[must_use]
    pub fn interrupt_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.options.interrupt)
    }

    /// Runs the scenarios that are not fresh, in dependency order, and retries them as their `@retry`
    /// says. A stream processes the records that are available, and then stops.
    ///
    /// # Errors
    /// [`Error::Failed`] if a scenario fails or is interrupted, and [`Error::Backfill`] if the
    /// intervals are invalid. The recovery of an earlier, killed run can fail too.
    pub fn run(
        &self,
        request: &RunRequest,
        mut on_event: impl FnMut(RunnerEvent<'_>) + Send,
    ) -> Result<RunnerSummary, Error> {
        let mut options = RunOptions {
            force: request.force,
            resolution: request.resolution,
            accepts_missing_inputs: request.accept_gaps && request.start.is_some(),
            ..self.options.clone()
        };
        options.stream.accepts_gaps = request.accept_gaps;

        let never_skipped = self
            .pipelines
            .iter()
            .filter(|pipeline| request.accept_gaps && pipeline.has_checkpoints())
            .map(|pipeline| pipeline.slug.clone())
            .collect();
        let request = RunnerRequest {
            range: IntervalRange {
                start: request.start,
                end: request.end,
            },
            keep_going: request.keep_going,
            never_skipped,
            names_inputs: false,
            ..RunnerRequest::default()
        };

        let (recovered, summary) = with_large_stack(|| {
            let recovered = self.recover()?;
            let summary = Runner::new(&self.pipelines, &options, &request)?.run(&mut on_event);
            Ok((recovered, summary))
        })?;

        match summary.category() {
            None if recovered.has_lost_outputs() => Err(unpublished_outputs(recovered)),
            None => Ok(summary),
            Some(category) => Err(Error::Failed {
                category,
                summary: Box::new(summary),
            }),
        }
    }

    /// Runs the job's streams until the [interrupt flag](Self::interrupt_flag) is set, and ignores its
    /// batch scenarios. Transient failures are retried with exponential backoff. `on_batch` receives
    /// the outcome of each batch, with the delay if it will be retried.
    ///
    /// # Errors
    /// [`Error::Failed`] if a stream fails permanently, which stops the others too, and
    /// [`Error::NoStream`] if there is none. The recovery of an earlier, killed run can fail too.
    pub fn follow(
        &self,
        mut on_batch: impl FnMut(RunOutcome, Option<Duration>) + Send,
    ) -> Result<(), Error> {
        if self.pipelines.iter().all(|it| it.stream.is_none()) {
            return Err(Error::NoStream);
        }

        let (recovered, failure) = with_large_stack(|| {
            let recovered = self.recover()?;
            let failure = follow_all(&self.pipelines, &self.options, &mut on_batch);
            Ok((recovered, failure))
        })?;

        match failure {
            None if recovered.has_lost_outputs() => Err(unpublished_outputs(recovered)),
            None => Ok(()),
            Some(category) => Err(Error::Failed {
                category,
                summary: Box::default(),
            }),
        }
    }

    /// Completes the commits of killed runs, and removes their temporary files.
    fn recover(&self) -> Result<RecoveredCommits, Error> {
        let recovered = sweep(&self.options.root, &self.options.connectors)?.commits;
        if let Some(callback) = &self.on_recovery {
            callback(&recovered);
        }

        if recovered.blocks_runs() {
            return Err(unpublished_outputs(recovered));
        }
        Ok(recovered)
    }
}

fn unpublished_outputs(recovered: RecoveredCommits) -> Error {
    let conflicts = recovered.conflicts.into_iter();
    Error::UnpublishedOutputs {
        paths: conflicts.map(|(_, output)| output.path).collect(),
    }
}

/// Runs `work` on a thread whose stack is large enough for the planner.
fn with_large_stack<T: Send>(work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .name("runi".to_owned())
            .stack_size(STACK_SIZE)
            .spawn_scoped(scope, work)
            .map_err(Error::Thread)?;

        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
