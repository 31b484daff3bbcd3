//! Exports the telemetry of `runi run` to the receivers configured in environment variables, and
//! reports dropped messages.

use crate::render::text::plural;
use crate::shell::Shell;
use runi_catalog::local::ActiveRun;
use runi_engine::run::InputProgress;
use runi_lang::workspace::Workspace;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_model::record::{RunProgress, RunRecord};
use runi_telemetry::metrics::Metrics;
use runi_telemetry::{
    AttemptTelemetry, DatasetNamer, DeliveryStats, EndCause, EnvironmentOutputs, RunTelemetry,
    ScenarioLabels, ScenarioTotals, SliceTelemetry, Telemetry, TelemetrySettings, TraceParent,
    WorkSummary, describe_active_runs, describe_heartbeat,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The directory in `.runi` with the metric totals of each scenario.
const TOTALS: &str = "metrics";
/// The directory in `.runi` with the gauges of each scenario whose run is active or was killed.
const GAUGES: &str = "metrics/active";
/// The maximum size of a totals file, in bytes.
const MAX_TOTALS: usize = 1 << 20;
/// How often a server reports dropped messages.
#[cfg(feature = "cluster")]
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Reads the settings from environment variables, and warns about invalid ones.
pub(crate) fn settings(shell: &Shell) -> TelemetrySettings {
    let settings = TelemetrySettings::from_environment();
    settings
        .problems
        .iter()
        .for_each(|problem| shell.warn(&format!("telemetry: {problem}")));
    settings
}

fn report(delivery: &DeliveryStats, shell: &Shell) {
    let DeliveryStats {
        signal,
        receiver,
        dropped,
        reason,
        ..
    } = delivery;
    shell.warn(&format!(
        "telemetry: `{receiver}` has missed {} ({signal}): {reason}",
        plural(*dropped, "message")
    ));
}

/// Flushes pending messages with a short timeout, and reports any that were dropped.
pub(crate) fn close(telemetry: &Telemetry, shell: &Shell) {
    telemetry.close();
    telemetry
        .deliveries()
        .iter()
        .filter(|delivery| delivery.dropped > 0)
        .for_each(|delivery| report(delivery, shell));
}

/// Periodically reports newly dropped messages. Never returns.
#[cfg(feature = "cluster")]
pub(crate) async fn report_drops(telemetry: &Telemetry, shell: &Shell) {
    let mut known = telemetry.deliveries();
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let now = telemetry.deliveries();
        now.iter()
            .zip(&known)
            .filter(|(now, known)| now.dropped > known.dropped)
            .for_each(|(now, _)| report(now, shell));
        known = now;
    }
}

/// Exports the telemetry of one command, and flushes it when dropped.
pub(crate) struct TelemetryExporter<'a> {
    telemetry: Telemetry,
    shell: &'a Shell,
    /// The selected pipelines, before they are expanded to intervals.
    pipelines: &'a [Pipeline],
    workspace: String,
    datasets: DatasetNamer,
    parent: Option<TraceParent>,
    pub metrics_file: Option<MetricsFile>,
    wants_metrics: bool,
    /// The first failure to store the totals.
    store_error: Option<io::Error>,
    /// By scenario slug.
    open: BTreeMap<String, OpenRun<'a>>,
}

/// A run whose end has not been exported yet, because a retry may still follow.
struct OpenRun<'a> {
    run: RunTelemetry,
    pipeline: &'a Pipeline,
    /// The start time of the current attempt, and the process's CPU time in milliseconds at that
    /// point. `None` between attempts.
    attempt: Option<(SystemTime, Option<u64>)>,
}

impl<'a> TelemetryExporter<'a> {
    pub(crate) fn new(
        workspace: &Workspace,
        root: &Path,
        pipelines: &'a [Pipeline],
        shell: &'a Shell,
    ) -> Self {
        let settings = settings(shell);
        let own = runi_embed::output_redirect(workspace).map(|own| EnvironmentOutputs {
            path: own.path,
            environment: own.environment,
        });

        let root = std::path::absolute(root).unwrap_or_else(|_| root.to_owned());
        let name = &workspace.manifest().name;
        let metrics_file = settings.metrics_file.clone().map(|path| MetricsFile {
            path,
            root: root.clone(),
            declared: workspace
                .scenarios()
                .map(|(_, facts)| facts.slug.clone())
                .collect(),
            selected: pipelines
                .iter()
                .map(|pipeline| labels(pipeline, name))
                .collect(),
        });

        Self {
            shell,
            pipelines,
            workspace: workspace.manifest().name.clone(),
            datasets: DatasetNamer { root, own },
            parent: settings.parent,
            metrics_file,
            wants_metrics: settings.wants_metrics(),
            store_error: None,
            open: BTreeMap::new(),
            telemetry: Telemetry::new(settings),
        }
    }

    pub(crate) fn started(&mut self, pipeline: &Pipeline, progress: &InputProgress) {
        match self.open.get_mut(&pipeline.slug) {
            Some(OpenRun {
                attempt: attempt @ None,
                ..
            }) => *attempt = Some((SystemTime::now(), own_cpu())),
            _ => self.begin(&pipeline.slug, progress.run_id().unwrap_or_default()),
        }
    }

    /// Exports the end of an attempt, and of its run unless it `is_retried`.
    pub(crate) fn finished(&mut self, record: &RunRecord, is_retried: bool) {
        self.end_attempt(&record.slug, Some(record));
        if is_retried {
            self.retrying(&record.slug);
        } else {
            self.end(&record.slug);
        }
    }

    /// Records that the attempt that just finished will be retried, so the run has not failed.
    fn retrying(&mut self, slug: &str) {
        let Some(open) = self.open.remove(slug) else {
            return;
        };
        self.count(&open.run.scenario, |totals| {
            open.run
                .attempts
                .last()
                .into_iter()
                .for_each(|last| totals.add_attempt(last, &open.run.work))
        });
        self.telemetry.run_retried(&open.run, SystemTime::now());
        let waiting = OpenRun {
            attempt: None,
            ..open
        };
        self.open.insert(slug.to_owned(), waiting);
    }

    /// Exports the end of a scenario's open run. One that is waiting for a retry counts as cancelled.
    fn end(&mut self, slug: &str) {
        let Some(OpenRun { run, attempt, .. }) = self.open.remove(slug) else {
            return;
        };
        let last = attempt.and(run.attempts.last());
        let cause = last.map_or(EndCause::Cancelled, |last| last.cause);
        let now = SystemTime::now();
        // Send first, so that the export overlaps with storing the totals.
        self.telemetry.run_ended(&run, cause, now);
        self.count(&run.scenario, |totals| {
            last.into_iter()
                .for_each(|last| totals.add_attempt(last, &run.work));
            totals.add_run(cause, now);
        });
    }

    /// Exports a finished micro-batch. Streams run indefinitely, so this also writes the metrics
    /// file.
    pub(crate) fn batch(&mut self, record: &RunRecord) {
        self.begin(&record.slug, record.run_id.parse().unwrap_or_default());
        self.finished(record, false);
        // `drop` retries this, and reports the error.
        let _ = self.write_metrics();
    }

    /// Counts the killed runs that recovery has completed.
    pub(crate) fn count_recovered(&mut self, records: &[RunRecord]) {
        for record in records {
            if let Some(scenario) = self.labels_of(record) {
                self.count(&scenario, |totals| {
                    totals.add_run(EndCause::of(record), SystemTime::now());
                });
            }
        }
    }

    /// A record has no herd, so the labels of a scenario that is not selected come from its totals.
    fn labels_of(&self, record: &RunRecord) -> Option<ScenarioLabels> {
        let is_recorded =
            |it: &&Pipeline| it.slug == record.slug && it.environment == record.environment;
        if let Some(pipeline) = self.pipelines.iter().find(is_recorded) {
            return Some(labels(pipeline, &self.workspace));
        }

        let file = scenario_file(TOTALS, &record.environment, &record.slug);
        read_stored::<ScenarioTotals>(&self.datasets.root, &file).map(|(scenario, _)| scenario)
    }

    /// Exports a run that failed before it started, because a file or a secret is missing.
    pub(crate) fn not_started(&mut self, pipeline: &Pipeline) {
        self.begin(&pipeline.slug, Uuid::now_v7());
        self.end_attempt(&pipeline.slug, None);
        self.end(&pipeline.slug);
    }

    fn begin(&mut self, name: &str, id: Uuid) {
        self.end(name);
        let is_wanted = self.telemetry.has_receivers() || self.wants_metrics;
        let Some(pipeline) = self
            .pipelines
            .iter()
            .find(|pipeline| is_wanted && pipeline.slug == name)
        else {
            return;
        };

        let scenario = labels(pipeline, &self.workspace);
        let created = SystemTime::now();
        let work = WorkSummary::of(pipeline, &self.datasets, None);
        let run = RunTelemetry {
            id,
            scenario,
            created,
            parent: self.parent,
            decisions: Vec::new(),
            attempts: Vec::new(),
            work,
        };

        self.telemetry.run_started(&run, created);
        let open = OpenRun {
            run,
            pipeline,
            attempt: Some((created, own_cpu())),
        };
        self.open.insert(name.to_owned(), open);
    }

    fn end_attempt(&mut self, slug: &str, record: Option<&RunRecord>) {
        let Some(OpenRun {
            run,
            pipeline,
            attempt: Some((started, cpu_before)),
        }) = self.open.get_mut(slug)
        else {
            return;
        };

        let cause = record.map_or(EndCause::Error, EndCause::of);
        let now = SystemTime::now();
        // With `--jobs`, a run may have started before its `Started` event.
        let duration = Duration::from_millis(record.map_or(0, |record| record.duration_ms));
        let started = now.checked_sub(duration).unwrap_or(now).min(*started);
        run.created = run.created.min(started);

        let slice = own_cpu()
            .zip(*cpu_before)
            .map(|(after, before)| SliceTelemetry {
                cpu_ms: after.saturating_sub(before),
                peak_memory: own_peak_memory().unwrap_or_default(),
                ..SliceTelemetry::default()
            });
        let duration = now.duration_since(started).unwrap_or_default();

        run.attempts.push(AttemptTelemetry {
            agent: String::new(),
            started,
            duration,
            cause,
            slices: slice.into_iter().collect(),
        });
        run.work = WorkSummary::of(pipeline, &self.datasets, record);
    }

    /// Updates a scenario's totals. They are stored before they are pushed, so that counters never
    /// decrease between commands.
    fn count(&mut self, scenario: &ScenarioLabels, add: impl FnOnce(&mut ScenarioTotals)) {
        if !self.wants_metrics {
            return;
        }
        let root = &self.datasets.root;
        let file = scenario_file(TOTALS, &scenario.environment, &scenario.name);
        let _lock = lock_totals(root);
        let mut totals = read_stored::<ScenarioTotals>(root, &file)
            .filter(|(known, _)| known == scenario)
            .map(|(_, totals)| totals)
            .unwrap_or_default();
        add(&mut totals);
        let path = runi_state::writable_path(root, &file).map_err(io::Error::other);
        let stored = path.and_then(|path| {
            overwrite(&path, serde_json::to_vec(&(scenario, &totals))?).map_err(cannot_write(&path))
        });
        self.store_error = self.store_error.take().or(stored.err());
        self.telemetry.push(scenario, &totals);
    }

    fn write_metrics(&self) -> io::Result<()> {
        self.metrics_file
            .as_ref()
            .map_or(Ok(()), |file| file.write(&[]))
    }
}

fn labels(pipeline: &Pipeline, workspace: &str) -> ScenarioLabels {
    ScenarioLabels {
        herd: pipeline.herd_in(workspace),
        workspace: workspace.to_owned(),
        environment: pipeline.environment.clone(),
        name: pipeline.slug.clone(),
    }
}

/// The file for the textfile collector of Prometheus.
#[derive(Clone)]
pub(crate) struct MetricsFile {
    path: PathBuf,
    /// The workspace.
    root: PathBuf,
    /// The workspace's current scenarios. Only these get metric series.
    declared: BTreeSet<String>,
    /// The scenarios of this command.
    selected: Vec<ScenarioLabels>,
}

/// The last progress of a run. It is stored, so that other commands keep the series of a killed run.
#[derive(Serialize, Deserialize)]
struct RunGauges {
    progress: RunProgress,
    updated: SystemTime,
}

impl MetricsFile {
    /// Writes the totals and the gauges of all scenarios. `active` has the runs of this command.
    pub(crate) fn write(&self, active: &[&ActiveRun]) -> io::Result<()> {
        let _lock = lock_totals(&self.root);
        for scenario in &self.selected {
            let run = active.iter().find(|run| run.slug == scenario.name);
            self.store_gauges(scenario, run.copied())?;
        }

        let mut metrics = Metrics::default();
        for (scenario, totals) in self.read_declared::<ScenarioTotals>(TOTALS)? {
            totals.describe(&scenario, &mut metrics);
        }
        for (scenario, gauges) in self.read_declared::<RunGauges>(GAUGES)? {
            describe_active_runs(&scenario, &[gauges.progress], &mut metrics);
            describe_heartbeat(&scenario, gauges.updated, &mut metrics);
        }

        let path = &self.path;
        runi_state::write_file(&std::path::absolute(path)?, metrics.to_string().as_bytes())
            .map_err(cannot_write(path))
    }

    /// Stores the gauges of a scenario, or removes them if it has no active `run`.
    fn store_gauges(&self, scenario: &ScenarioLabels, run: Option<&ActiveRun>) -> io::Result<()> {
        let file = scenario_file(GAUGES, &scenario.environment, &scenario.name);
        let Some(run) = run else {
            let path = runi_state::readable_path(&self.root, &file).map_err(io::Error::other)?;
            return runi_io::if_found(std::fs::remove_file(path)).map(drop);
        };

        let gauges = RunGauges {
            progress: run.progress.clone(),
            updated: SystemTime::now(),
        };
        let path = runi_state::writable_path(&self.root, &file).map_err(io::Error::other)?;
        overwrite(&path, serde_json::to_vec(&(scenario, &gauges))?)
    }

    /// Reads the files of the workspace's current scenarios in a directory of `.runi`.
    fn read_declared<T: DeserializeOwned>(
        &self,
        directory: &str,
    ) -> io::Result<BTreeMap<ScenarioLabels, T>> {
        let path = runi_state::readable_path(&self.root, directory).map_err(io::Error::other)?;
        let files = runi_io::if_found(std::fs::read_dir(path))?;

        let all = files.into_iter().flatten().flatten().filter_map(|file| {
            let name = format!("{directory}/{}", file.file_name().to_str()?);
            read_stored::<T>(&self.root, &name)
        });
        Ok(all
            .filter(|(scenario, _)| self.declared.contains(&scenario.name))
            .collect())
    }
}

impl Drop for TelemetryExporter<'_> {
    fn drop(&mut self) {
        while let Some(slug) = self.open.keys().next().cloned() {
            self.end(&slug);
        }

        // Even if nothing has run, this removes the gauges of killed runs of these scenarios.
        let stored = self.store_error.take().map_or(Ok(()), Err);
        if let Err(error) = stored.and_then(|()| self.write_metrics()) {
            self.shell
                .warn(&format!("telemetry: the metrics are not stored: {error}"));
        }
        close(&self.telemetry, self.shell);
    }
}

/// Locks the totals until the returned file is closed. On a file system without locks, concurrent
/// commands can lose updates.
fn lock_totals(root: &Path) -> Option<File> {
    let file =
        File::create(runi_state::writable_path(root, &format!("{TOTALS}/lock")).ok()?).ok()?;
    file.lock().ok().map(|()| file)
}

/// Overwrites a file in place without `fsync`, which would take longer than all other telemetry.
/// Renaming is no alternative, since ext4 then syncs too. Readers hold the lock, so they never see
/// a partial write.
fn overwrite(path: &Path, mut json: Vec<u8>) -> io::Result<()> {
    let mut file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)?;
    let before = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    if before > MAX_TOTALS {
        file.set_len(0)?;
    } else if before > json.len() {
        // Pad with spaces in the same write, so that a crash cannot leave the old tail behind.
        json.resize(before, b' ');
    }
    file.write_all(&json)
}

fn cannot_write(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot write `{}`: {error}", path.display()))
}

fn scenario_file(directory: &str, environment: &str, scenario: &str) -> String {
    format!("{directory}/{}.{scenario}.json", slug(environment))
}

/// Reads a scenario's file. If it is corrupt, the counters reset, which Prometheus tolerates.
fn read_stored<T: DeserializeOwned>(root: &Path, file: &str) -> Option<(ScenarioLabels, T)> {
    serde_json::from_slice(
        &runi_state::read_file(
            root,
            &format!("{}/{file}", runi_state::DIRECTORY),
            MAX_TOTALS,
        )
        .ok()?,
    )
    .ok()
}

fn own_cpu() -> Option<u64> {
    runi_telemetry::process_cpu(std::process::id())
}

/// The peak resident memory of this process, in bytes. Only available on Linux.
fn own_peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| {
        Some(
            line.strip_prefix("VmHWM:")?
                .trim()
                .strip_suffix(" kB")?
                .parse::<u64>()
                .ok()?
                * 1024,
        )
    })
}
