//! Publishes the counters of active runs: to the agent of a slice, to the metrics file, and to
//! `runi dashboard`. A failure to do so never affects a run.

use crate::telemetry::MetricsFile;
use runi_catalog::local::ActiveRun;
use runi_engine::run::InputProgress;
use runi_model::lock;
use runi_model::slice_report::PROGRESS_PREFIX;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// Shorter runs are never published.
const INTERVAL: Duration = Duration::from_secs(1);
/// The directory in `.runi` with a file for each active run. Runs only use it once a dashboard has
/// created it.
const ACTIVE: &str = "runs/active";
/// A file that is older than this belongs to a run that was killed.
const MAX_AGE: Duration = Duration::from_secs(15);
const MAX_FILE_BYTES: usize = 4 << 20;

#[derive(Clone)]
pub(crate) enum LiveTarget {
    /// The standard output of a slice.
    Agent,
    Workspace {
        root: PathBuf,
        metrics: Option<MetricsFile>,
    },
}

type WatchedRuns = Vec<(ActiveRun, Arc<InputProgress>)>;

/// Publishes from another thread, from the first run until it is dropped.
pub(crate) struct LiveReporter {
    target: LiveTarget,
    runs: Arc<Mutex<WatchedRuns>>,
    /// Dropping the sender stops the thread.
    thread: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl LiveReporter {
    pub(crate) fn new(target: LiveTarget) -> Self {
        Self {
            target,
            runs: Arc::default(),
            thread: None,
        }
    }

    pub(crate) fn started(&mut self, run: ActiveRun, progress: &Arc<InputProgress>) {
        self.finished(&run.slug);
        lock(&self.runs).push((run, Arc::clone(progress)));
        if self.thread.is_some() {
            return;
        }

        let (stop, stopped) = mpsc::channel();
        let (target, runs) = (self.target.clone(), Arc::clone(&self.runs));
        let thread = std::thread::Builder::new()
            .name("live".to_owned())
            .spawn(move || {
                while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    // Publishing can block, so runs must not wait for it to release the lock.
                    let snapshots = snapshots(&mut lock(&runs));
                    target.publish(&snapshots);
                }
            });
        self.thread = thread.ok().map(|thread| (stop, thread));
    }

    pub(crate) fn finished(&self, slug: &str) {
        for (run, _) in lock(&self.runs).extract_if(.., |(run, _)| run.slug == slug) {
            if let LiveTarget::Workspace { root, .. } = &self.target
                && run.progress.elapsed_ms > 0
                && let Some(path) = run_file(root, &run)
            {
                let _ = std::fs::remove_file(path);
            }
        }
    }
}

impl Drop for LiveReporter {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

fn snapshots(runs: &mut WatchedRuns) -> Vec<ActiveRun> {
    let snapshot = |(run, progress): &mut (ActiveRun, Arc<InputProgress>)| {
        run.progress = progress.snapshot();
        run.clone()
    };
    runs.iter_mut().map(snapshot).collect()
}

impl LiveTarget {
    fn publish(&self, runs: &[ActiveRun]) {
        let runs = runs.iter();
        match self {
            Self::Agent => {
                for json in runs.filter_map(|run| serde_json::to_string(&run.progress).ok()) {
                    let _ = writeln!(std::io::stdout().lock(), "{PROGRESS_PREFIX}{json}");
                }
            }
            Self::Workspace { root, metrics } => {
                for run in runs.clone() {
                    write_run_file(root, run);
                }
                if let Some(metrics) = metrics {
                    let _ = metrics.write(&runs.collect::<Vec<_>>());
                }
            }
        }
    }
}

/// `None` unless a dashboard has created the directory.
fn run_file(root: &Path, run: &ActiveRun) -> Option<PathBuf> {
    let path = runi_state::readable_path(root, &format!("{ACTIVE}/{}.json", run.run_id)).ok()?;
    path.parent()?.is_dir().then_some(path)
}

fn write_run_file(root: &Path, run: &ActiveRun) -> Option<()> {
    let path = run_file(root, run)?;
    // The file needs no `fsync`, but readers must not see a part of it.
    let mut file = tempfile::NamedTempFile::new_in(path.parent()?).ok()?;
    file.write_all(&serde_json::to_vec(run).ok()?).ok()?;
    file.persist(path).ok().map(drop)
}

/// The active runs of a workspace. The first call asks runs to publish themselves from now on.
pub(crate) fn active_runs(root: &Path) -> Vec<ActiveRun> {
    let directory = runi_state::create_directory(root, ACTIVE).ok();
    let entries = directory.and_then(|directory| std::fs::read_dir(directory).ok());

    let read = |entry: std::fs::DirEntry| {
        let age = entry.metadata().ok()?.modified().ok()?.elapsed();
        if age.is_ok_and(|age| age > MAX_AGE) {
            let _ = std::fs::remove_file(entry.path());
            return None;
        }

        let name = entry
            .file_name()
            .into_string()
            .ok()
            .filter(|name| name.ends_with(".json"))?;
        let path = format!("{}/{ACTIVE}/{name}", runi_state::DIRECTORY);
        serde_json::from_slice(&runi_state::read_file(root, &path, MAX_FILE_BYTES).ok()?).ok()
    };
    entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(read)
        .collect()
}
