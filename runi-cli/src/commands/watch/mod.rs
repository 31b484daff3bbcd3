//! `runi watch`: after each edit, checks the workspace, and tests and runs what the edit touches.

mod changes;
mod edits;
mod events;
mod runs;

use super::run::enforce_shutdown_timeout;
use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::host::check_threads;
use crate::interrupt::interrupt_flag;
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use edits::EditTracker;
use events::WatchReporter;
use runi_engine::run::RunOptions;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_test::runs::RepeatPolicy;
use runi_test::suite::TestSelection;
use runi_test::watch::{RerunTracker, RetestOutcome, RetestTracker, WatchedInputs};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

#[derive(Debug, Args)]
#[command(after_help = "\
Accepts the same selectors as `runi test`. Press Ctrl-C to stop.

Examples:
  runi watch
  runi watch clean-orders+ --run
  runi watch --poll --format json")]
pub(crate) struct WatchArgs {
    /// Scenarios or steps to test and run (default: all)
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Also run affected scenarios and those downstream
    #[arg(long)]
    pub run: bool,
    /// Allow runs to write to any environment and outside the workspace
    #[arg(long, requires = "run")]
    pub yes: bool,
    /// Poll for changes, for example on a network file system
    #[arg(long)]
    pub poll: bool,
    /// Output format; JSON is one line for each event
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

impl WatchArgs {
    fn selectors(&self) -> Vec<String> {
        self.exclusions.apply(&self.names)
    }
}

/// The number of tests per core in one chunk. Results are printed and signals are checked between
/// chunks.
const TESTS_AT_ONCE: usize = 4;

/// Runs until a signal arrives or stdout is closed.
pub(super) fn exec(
    args: &WatchArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    check_threads()?;
    let root = workspace::root(global)?;
    let (workspace, report) = workspace::check(global)?;

    // These errors are fatal only at startup. If an edit causes them later, the next edit can fix
    // them.
    if args.run && !args.yes {
        runs::check_environment(&workspace)?;
    }
    if !report.has_errors() {
        TestSelection::select(&workspace, &args.selectors())?;
    }

    let interrupt = interrupt_flag();
    enforce_shutdown_timeout(Arc::clone(&interrupt));
    let mut watch = WatchSession {
        args,
        global,
        events: WatchReporter {
            shell,
            is_json: args.format == DataFormat::Json,
        },
        workspace,
        // The first round checks again, so no edit is missed.
        edits: EditTracker::new(&root, args.poll),
        inputs: WatchedInputs::default(),
        tests: RetestTracker::new(root.clone()),
        runs: RerunTracker::default(),
        root,
        interrupt: Arc::clone(&interrupt),
    };

    let stops = || interrupt.load(Relaxed) || shell.is_closed();
    let mut next = Some(BTreeSet::new());
    while let Some(changed) = next {
        watch.events.started(&changed);
        watch.runs.note(&changed);
        let is_ok = watch.round().map_err(|error| watch.events.error(&error)) == Ok(true);
        if !stops() {
            watch.events.finished(is_ok);
        }
        next = watch.edits.next(&watch.inputs, &stops);
    }

    watch.events.stopped();
    Ok(Exit::Ok)
}

struct WatchSession<'a> {
    args: &'a WatchArgs,
    global: &'a GlobalArgs,
    events: WatchReporter<'a>,
    root: PathBuf,
    workspace: Workspace,
    edits: EditTracker,
    inputs: WatchedInputs,
    tests: RetestTracker,
    runs: RerunTracker,
    interrupt: Arc<AtomicBool>,
}

/// The scenarios that one round has run.
#[derive(Default)]
struct RunCounts {
    started: usize,
    failed: usize,
}

impl WatchSession<'_> {
    /// Returns whether the workspace is free of errors, and all tests and runs have succeeded.
    fn round(&mut self) -> Result<bool, CommandError> {
        let report = self.workspace.check(workspace::engine)?;
        self.events.checked(&report);

        let start = Instant::now();
        let Some(mut tested) = self.test(&report)? else {
            return Ok(false);
        };
        self.events.tested(&tested, start);

        // What an earlier version of the workspace has read or written no longer counts.
        self.inputs = WatchedInputs::default();
        self.inputs.extend(&self.workspace, self.tests.data());
        let runs = self.run(&report)?;

        // A golden can read an output that a run has just replaced. After an edit, the next round
        // tests it.
        if runs.started > 0 && !self.edits.has_pending_changes(&self.inputs) {
            let start = Instant::now();
            if let Some(retested) = self.test(&report)?.filter(|it| !it.results.is_empty()) {
                self.events.tested(&retested, start);
                tested = retested;
            }
        }
        Ok(runs.failed == 0 && tested.is_ok() && !report.has_errors())
    }

    /// Runs the affected tests. Returns `None` if errors or a signal have prevented this.
    fn test(&mut self, report: &CheckReport) -> Result<Option<RetestOutcome>, CommandError> {
        self.inputs.extend(&self.workspace, std::iter::empty());
        let selection = TestSelection::select(&self.workspace, &self.args.selectors());
        let tested = self.tests.round(
            &self.workspace,
            &*workspace::engine(),
            report,
            selection,
            |suite, tests| {
                let mut results = Vec::new();
                for some in tests
                    .chunks(TESTS_AT_ONCE * rayon::current_num_threads())
                    .take_while(|_| !self.interrupt.load(Relaxed))
                {
                    results.extend(
                        suite
                            .run_all(some, RepeatPolicy::Times(1))
                            .into_iter()
                            .inspect(|result| self.events.test(result)),
                    );
                }
                (results, !self.edits.has_pending_changes(&self.inputs))
            },
        )?;

        Ok(tested.ok().filter(|_| !self.interrupt.load(Relaxed)))
    }

    /// With `--run`, runs the affected scenarios. Those that fail are retried in the next round.
    fn run(&mut self, report: &CheckReport) -> Result<RunCounts, CommandError> {
        if !self.args.run {
            return Ok(RunCounts::default());
        }
        if !self.args.yes {
            runs::check_environment(&self.workspace)?;
        }

        let selection = TestSelection::select(&self.workspace, &self.args.selectors())?;
        let mut pipelines =
            self.runs
                .due(&self.workspace, &*workspace::engine(), report, &selection)?;
        pipelines.retain(|pipeline| {
            let Some(reason) = runs::skip_reason(pipeline, &self.workspace, self.args.yes) else {
                return true;
            };
            self.events.not_run(&pipeline.slug, &reason);
            self.runs.done(&pipeline.slug);
            false
        });

        if pipelines.is_empty() {
            return Ok(RunCounts::default());
        }
        pipelines
            .iter()
            .flat_map(|pipeline| &pipeline.alerts)
            .for_each(|alert| self.inputs.add_output(&self.workspace, &alert.target));

        let options = RunOptions {
            interrupt: Arc::clone(&self.interrupt),
            ..workspace::run_options(self.global, &self.workspace, &self.root, &pipelines)
        };
        let failed = runs::run(&pipelines, &options, &self.events)?;
        pipelines
            .iter()
            .filter(|pipeline| !failed.contains(&pipeline.slug))
            .for_each(|pipeline| self.runs.done(&pipeline.slug));
        Ok(RunCounts {
            started: pipelines.len(),
            failed: failed.len(),
        })
    }
}
