//! Tells the receivers that the environment names about the runs of `runi run`, and says what they have missed.

use crate::render::text::plural;
use crate::shell::{Shell, Tone};
use crate::workspace;
use runi_engine::run::Progress;
use runi_lang::workspace::Workspace;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_model::record::RunRecord;
use runi_telemetry::metrics::Metrics;
use runi_telemetry::{Attempt, Cause, Delivery, OwnPlace, Places, Run, Scenario, Settings, Slice, Telemetry, Totals, TraceParent, Work};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The directory in the state of the workspace with the totals of each scenario.
const TOTALS: &str = "metrics";
/// The greatest size of such a file, in bytes.
const MAX_TOTALS: usize = 1 << 20;
/// How often a member says that messages were dropped.
const REPORT: Duration = Duration::from_secs(60);

/// Reads the environment variables, and names the wrong ones.
pub(crate) fn settings(shell: &Shell) -> Settings {
    let settings = Settings::from_environment();
    settings.problems.iter().for_each(|problem| shell.status(Tone::Warn, "Telemetry", problem));
    settings
}

fn report(delivery: &Delivery, shell: &Shell) {
    let Delivery { signal, receiver, dropped, reason, .. } = delivery;
    shell.status(Tone::Warn, "Telemetry", &format!("`{receiver}` has missed {} ({signal}): {reason}", plural(*dropped, "message")));
}

/// Waits a short time for the receivers.
pub(crate) fn close(telemetry: &Telemetry, shell: &Shell) {
    telemetry.close();
    telemetry.deliveries().iter().filter(|delivery| delivery.dropped > 0).for_each(|delivery| report(delivery, shell));
}

/// Says from time to time that more messages were dropped. Never ends.
pub(crate) async fn report_drops(telemetry: &Telemetry, shell: &Shell) {
    let mut known = telemetry.deliveries();
    loop {
        tokio::time::sleep(REPORT).await;
        let now = telemetry.deliveries();
        now.iter().zip(&known).filter(|(now, known)| now.dropped > known.dropped).for_each(|(now, _)| report(now, shell));
        known = now;
    }
}

/// The telemetry of one command. It ends when this is dropped.
pub(crate) struct Exports<'a> {
    telemetry: Telemetry,
    shell: &'a Shell,
    /// Those for all intervals.
    pipelines: &'a [Pipeline],
    workspace: String,
    places: Places,
    parent: Option<TraceParent>,
    metrics_file: Option<PathBuf>,
    /// Those that have changed. `None` if nobody wants metrics.
    totals: Option<BTreeMap<Scenario, Totals>>,
    /// The run that has started, and the CPU time of this process then.
    running: Option<(Run, &'a Pipeline, Option<u64>)>,
}

impl<'a> Exports<'a> {
    pub(crate) fn new(workspace: &Workspace, root: &Path, pipelines: &'a [Pipeline], shell: &'a Shell) -> Self {
        let settings = settings(shell);
        let own = workspace::own_place(workspace).map(|own| OwnPlace { path: own.path, environment: own.environment });
        Self {
            shell,
            pipelines,
            workspace: workspace.manifest().name.clone(),
            places: Places { root: std::path::absolute(root).unwrap_or_else(|_| root.to_owned()), own },
            parent: settings.parent,
            metrics_file: settings.metrics_file.clone(),
            totals: settings.wants_metrics().then(BTreeMap::new),
            running: None,
            telemetry: Telemetry::new(settings),
        }
    }

    pub(crate) fn started(&mut self, pipeline: &Pipeline, progress: &Progress) {
        self.begin(&pipeline.slug, progress.run_id().unwrap_or_default());
    }

    pub(crate) fn finished(&mut self, record: &RunRecord) {
        self.end(Some(record));
    }

    /// Tells of a run that fails before it starts, because a file or a secret is missing.
    pub(crate) fn not_started(&mut self, pipeline: &Pipeline) {
        self.begin(&pipeline.slug, Uuid::now_v7());
        self.end(None);
    }

    fn begin(&mut self, name: &str, id: Uuid) {
        let is_wanted = self.telemetry.has_receivers() || self.totals.is_some();
        let Some(pipeline) = self.pipelines.iter().find(|pipeline| is_wanted && pipeline.slug == name) else { return };
        let scenario = Scenario {
            herd: pipeline.herd.clone().unwrap_or_else(|| slug(&self.workspace)),
            workspace: self.workspace.clone(),
            environment: pipeline.environment.clone(),
            name: name.to_owned(),
        };
        let (created, work) = (SystemTime::now(), Work::of(pipeline, &self.places, None));
        let run = Run { id, scenario, created, parent: self.parent, decisions: Vec::new(), attempts: Vec::new(), work };
        self.telemetry.started(&run, created);
        self.running = Some((run, pipeline, own_cpu()));
    }

    fn end(&mut self, record: Option<&RunRecord>) {
        let Some((mut run, pipeline, cpu_before)) = self.running.take() else { return };
        let (cause, now) = (record.map_or(Cause::Error, Cause::of), SystemTime::now());
        // With `--jobs`, a run has begun before it was its turn.
        let duration = Duration::from_millis(record.map_or(0, |record| record.duration_ms));
        run.created = run.created.min(now.checked_sub(duration).unwrap_or(now));
        let slice = own_cpu().zip(cpu_before).map(|(after, before)| Slice {
            cpu_ms: after.saturating_sub(before),
            peak_memory: own_peak_memory().unwrap_or_default(),
            ..Slice::default()
        });
        let duration = now.duration_since(run.created).unwrap_or_default();
        let attempt = Attempt { agent: String::new(), started: run.created, duration, cause, slices: slice.into_iter().collect() };
        run.work = Work::of(pipeline, &self.places, record);
        if let Some(totals) = &mut self.totals {
            let stored = || read_totals(&self.places.root, &totals_file(&run.scenario)).filter(|(known, _)| *known == run.scenario);
            let totals = totals.entry(run.scenario.clone()).or_insert_with(|| stored().map(|(_, totals)| totals).unwrap_or_default());
            totals.add_attempt(&attempt, &run.work);
            totals.add_run(cause, now);
            self.telemetry.push(&run.scenario, totals);
        }
        run.attempts.push(attempt);
        self.telemetry.ended(&run, cause, now);
    }

    /// Stores the totals for the next command, and writes those of all scenarios for Prometheus.
    fn store_totals(&self) -> io::Result<()> {
        let root = &self.places.root;
        let Some(changed) = self.totals.as_ref().filter(|changed| !changed.is_empty()) else { return Ok(()) };
        let failed = |path: &Path, error| io::Error::other(format!("cannot write `{}`: {error}", path.display()));
        for known in changed {
            let path = runi_state::writable_path(root, &totals_file(known.0)).map_err(io::Error::other)?;
            runi_state::write_file(&path, &serde_json::to_vec(&known)?).map_err(|error| failed(&path, error))?;
        }
        let Some(path) = &self.metrics_file else { return Ok(()) };
        let files = std::fs::read_dir(runi_state::readable_path(root, TOTALS).map_err(io::Error::other)?)?.flatten();
        let all = files.filter_map(|file| read_totals(root, &format!("{TOTALS}/{}", file.file_name().to_str()?)));
        let mut metrics = Metrics::default();
        all.collect::<BTreeMap<_, _>>().iter().for_each(|(scenario, totals)| totals.describe(scenario, &mut metrics));
        runi_state::write_file(&std::path::absolute(path)?, metrics.to_string().as_bytes()).map_err(|error| failed(path, error))
    }
}

impl Drop for Exports<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.store_totals() {
            self.shell.status(Tone::Warn, "Telemetry", &format!("the metrics are not stored: {error}"));
        }
        close(&self.telemetry, self.shell);
    }
}

fn totals_file(scenario: &Scenario) -> String {
    format!("{TOTALS}/{}.{}.json", slug(&scenario.environment), scenario.name)
}

/// After a damaged file, counters begin anew. Prometheus expects this of them.
fn read_totals(root: &Path, file: &str) -> Option<(Scenario, Totals)> {
    serde_json::from_slice(&runi_state::read_file(root, &format!("{}/{file}", runi_state::DIRECTORY), MAX_TOTALS).ok()?).ok()
}

fn own_cpu() -> Option<u64> {
    runi_telemetry::process_cpu(std::process::id())
}

/// In bytes, since this process has started. Only Linux tells it.
fn own_peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024))
}
