//! Gauges for runs that have not ended. The counters of a scenario only change when an attempt ends,
//! so that they count each row once.

use crate::metrics::{Metric, Metrics};
use crate::run::ScenarioLabels;
use crate::totals::{MAX_PARTS, seconds};
use runi_model::record::{RunProgress, StageRecord};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

const ROWS: Metric = Metric(
    "runi_active_read_rows",
    "Rows that active runs have read so far.",
);
const BYTES: Metric = Metric(
    "runi_active_read_bytes",
    "Bytes that active runs have read so far.",
);
const TASKS: Metric = Metric("runi_active_tasks", "The tasks of active distributed runs.");
const STAGE_ROWS: Metric = Metric(
    "runi_active_stage_rows",
    "Rows that have left a stage in active runs.",
);
const STAGE_SECONDS: Metric = Metric(
    "runi_active_stage_busy_seconds",
    "How long all workers have computed a stage in active runs.",
);
const HEARTBEAT: Metric = Metric(
    "runi_active_heartbeat_timestamp_seconds",
    "When an active run last updated its gauges.",
);

/// Adds the time when the gauges of an active run were `updated`. A file keeps them after their
/// process is killed, and only this time shows that they are no longer live.
pub fn describe_heartbeat(scenario: &ScenarioLabels, updated: SystemTime, metrics: &mut Metrics) {
    let time = updated.duration_since(UNIX_EPOCH).unwrap_or_default();
    metrics.add(HEARTBEAT, &scenario.labels(), time.as_secs() as f64);
}

/// Adds the sums over the active `runs` of one scenario. Without runs, it has no such series.
pub fn describe_active_runs(
    scenario: &ScenarioLabels,
    runs: &[RunProgress],
    metrics: &mut Metrics,
) {
    if runs.is_empty() {
        return;
    }

    let own = scenario.labels();
    let mut add = |metric, labels: &[(&str, &str)], value| {
        metrics.add(metric, &[&own[..], labels].concat(), value);
    };
    add(ROWS, &[], runs.iter().map(|run| run.rows_read as f64).sum());
    add(
        BYTES,
        &[],
        runs.iter().map(|run| run.bytes_read as f64).sum(),
    );

    let tasks = runs.iter().filter_map(|run| run.tasks);
    let tasks = tasks.map(|(done, all)| (done as f64, all.saturating_sub(done) as f64));
    if let Some((done, pending)) = tasks.reduce(|a, b| (a.0 + b.0, a.1 + b.1)) {
        add(TASKS, &[("state", "completed")], done);
        add(TASKS, &[("state", "pending")], pending);
    }

    let mut stages: BTreeMap<&str, Vec<&StageRecord>> = BTreeMap::new();
    for stage in runs.iter().flat_map(|run| &run.stages) {
        stages.entry(&stage.name).or_default().push(stage);
    }
    for (name, stages) in stages.into_iter().take(MAX_PARTS) {
        let sum = |measure: fn(&StageRecord) -> f64| stages.iter().map(|it| measure(it)).sum();
        let name = ("stage", name);

        add(STAGE_SECONDS, &[name], sum(|it| seconds(it.busy_ms)));
        for (outcome, rows) in [
            ("passed", sum(|it| it.passed as f64)),
            ("quarantined", sum(|it| it.quarantined as f64)),
            (
                "filtered",
                sum(|it| {
                    it.filtered
                        .iter()
                        .fold(0.0, |sum, clause| sum + clause.rows as f64)
                }),
            ),
        ] {
            add(STAGE_ROWS, &[name, ("outcome", outcome)], rows);
        }
    }
}
