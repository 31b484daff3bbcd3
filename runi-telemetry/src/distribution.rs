//! The metrics and spans of distributed runs.
//!
//! No label names an executor, because each replacement has a new name. Spans do.

use crate::Attributes;
use crate::metrics::Metric;
use crate::totals::{MAX_PARTS, seconds};
use crate::trace::within;
use crate::work::DistributionTelemetry;
use runi_model::record::TaskSummary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::SystemTime;

const ATTEMPTS: Metric = Metric(
    "runi_distributed_task_attempts_total",
    "Task attempts that executors have reported.",
);
const BUSY: Metric = Metric(
    "runi_distributed_busy_seconds_total",
    "How long the tasks of a job took, summed over all executors.",
);
const SHUFFLED: Metric = Metric(
    "runi_distributed_shuffle_bytes_total",
    "Bytes that tasks have read from and written to shuffles.",
);
const LOST: Metric = Metric(
    "runi_distributed_lost_executors_total",
    "Executors that were lost during a run.",
);
const RESTARTS: Metric = Metric(
    "runi_distributed_job_restarts_total",
    "Jobs that had to start again from their first stage.",
);
const EXECUTORS: Metric = Metric(
    "runi_distributed_last_run_executors",
    "The executors of the last distributed run.",
);
const BUSIEST: Metric = Metric(
    "runi_distributed_last_run_busiest_executor_ratio",
    "The share of the busiest executor in the task time of the last distributed run.",
);

/// The counters and gauges of a scenario that has run on executors.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DistributionTotals {
    succeeded: f64,
    failed: f64,
    repeated: f64,
    /// `None` if the last run has withheld its bytes.
    shuffle_read: Option<f64>,
    shuffle_written: Option<f64>,
    lost: f64,
    restarts: f64,
    /// Seconds by job.
    busy: BTreeMap<String, f64>,
    last_executors: f64,
    /// A ratio between 0 and 1.
    last_busiest: f64,
}

impl DistributionTotals {
    /// Adds a run, and drops the jobs that it did not have.
    pub(crate) fn add(&mut self, run: &DistributionTelemetry) {
        let total = &run.total;
        self.succeeded += total.tasks as f64;
        self.failed += total.failed_attempts as f64;
        self.repeated += total.repeated_attempts as f64;
        self.lost += run.lost_executors as f64;
        self.restarts += run.restarted_jobs as f64;

        for (sum, bytes) in [
            (&mut self.shuffle_read, total.shuffle_bytes_read),
            (&mut self.shuffle_written, total.shuffle_bytes_written),
        ] {
            let before = sum.unwrap_or(0.0);
            *sum = bytes.map(|bytes| before + bytes as f64);
        }

        let before = std::mem::take(&mut self.busy);
        for stage in run.stages.iter().take(MAX_PARTS) {
            let earlier = before.get(&stage.job).copied().unwrap_or(0.0);
            *self.busy.entry(stage.job.clone()).or_insert(earlier) += seconds(stage.tasks.busy_ms);
        }

        let busiest = run.executors.iter().map(|it| it.tasks.busy_ms).max();
        self.last_executors = run.executor_count as f64;
        self.last_busiest = busiest.unwrap_or(0) as f64 / total.busy_ms.max(1) as f64;
    }

    /// Calls `add` with the metric, the labels and the value of each series.
    pub(crate) fn describe(&self, mut add: impl FnMut(Metric, &[(&str, &str)], f64)) {
        for (outcome, attempts) in [
            ("succeeded", self.succeeded),
            ("failed", self.failed),
            ("repeated", self.repeated),
        ] {
            add(ATTEMPTS, &[("outcome", outcome)], attempts);
        }
        for (direction, bytes) in [
            ("read", self.shuffle_read),
            ("written", self.shuffle_written),
        ] {
            if let Some(bytes) = bytes {
                add(SHUFFLED, &[("direction", direction)], bytes);
            }
        }

        // Prometheus reserves the label `job`.
        for (job, busy) in &self.busy {
            add(BUSY, &[("job_name", job.as_str())], *busy);
        }
        add(LOST, &[], self.lost);
        add(RESTARTS, &[], self.restarts);
        add(EXECUTORS, &[], self.last_executors);
        add(BUSIEST, &[], self.last_busiest);
    }
}

/// The span of a job's stage or of an executor.
pub(crate) struct TaskSpan {
    pub name: String,
    /// From the start of its first task to the end of its last.
    pub period: (SystemTime, SystemTime),
    pub attributes: Attributes,
}

/// The spans of a run whose engine ran from `start` to `end`.
pub(crate) fn spans(
    run: &DistributionTelemetry,
    period: (SystemTime, SystemTime),
) -> Vec<TaskSpan> {
    let span = |name: String, tasks: &TaskSummary, own: Attributes| TaskSpan {
        name,
        period: within(period, (tasks.start_ms, tasks.duration_ms)),
        attributes: [own, task_attributes(tasks)].concat(),
    };

    let mut spans = Vec::new();
    for stage in &run.stages {
        let mut name = format!("job {}", stage.job);
        let mut own: Attributes = vec![("runi.job", stage.job.as_str().into())];
        if let Some(number) = stage.stage {
            name = format!("{name}, stage {number}");
            own.push(("runi.job.stage", number.into()));
        }
        spans.push(span(name, &stage.tasks, own));
    }

    for executor in &run.executors {
        let own: Attributes = vec![
            ("runi.executor", executor.name.as_str().into()),
            ("runi.executor.slots", executor.slots.into()),
            ("runi.executor.lost", executor.is_lost.into()),
        ];
        spans.push(span(executor.name.clone(), &executor.tasks, own));
    }
    spans
}

fn task_attributes(tasks: &TaskSummary) -> Attributes {
    let numbers = [
        ("runi.tasks.succeeded", Some(tasks.tasks)),
        ("runi.tasks.failed", Some(tasks.failed_attempts)),
        ("runi.tasks.repeated", Some(tasks.repeated_attempts)),
        ("runi.busy_ms", Some(tasks.busy_ms)),
        ("runi.shuffle.bytes.read", tasks.shuffle_bytes_read),
        ("runi.shuffle.bytes.written", tasks.shuffle_bytes_written),
    ];
    numbers
        .into_iter()
        .filter_map(|(name, number)| Some((name, number?.into())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use runi_model::record::{DistributionRecord, ExecutorRecord, JobStageRecord};
    use std::time::Duration;

    fn run(shuffled: Option<u64>) -> DistributionTelemetry {
        let summary = TaskSummary {
            tasks: 4,
            busy_ms: 500,
            shuffle_bytes_written: shuffled,
            start_ms: 100,
            duration_ms: 300,
            ..TaskSummary::default()
        };
        let stage = |number: u64| JobStageRecord {
            job: "Totals: select".to_owned(),
            stage: Some(number),
            summary,
        };

        DistributionTelemetry::of(&DistributionRecord {
            total: TaskSummary {
                busy_ms: 1_000,
                ..summary
            },
            executors: vec![ExecutorRecord {
                name: "executor-1".to_owned(),
                summary,
                ..ExecutorRecord::default()
            }],
            stages: vec![stage(1), stage(2)],
            ..DistributionRecord::default()
        })
    }

    /// The value of each series after these runs.
    fn series(runs: &[DistributionTelemetry]) -> BTreeMap<String, f64> {
        let mut totals = DistributionTotals::default();
        runs.iter().for_each(|run| totals.add(run));
        let mut metrics = Metrics::default();
        totals.describe(|metric, labels, value| metrics.add(metric, labels, value));

        let text = metrics.to_string();
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        samples
            .filter_map(|line| line.rsplit_once(' '))
            .map(|(name, value)| (name.replace("{}", ""), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn metrics_add_up_and_are_documented() {
        let series = series(&[run(Some(10)), run(Some(5))]);

        for (name, value) in [
            (r#"task_attempts_total{outcome="succeeded"}"#, 8.0),
            (r#"busy_seconds_total{job_name="Totals: select"}"#, 2.0),
            (r#"shuffle_bytes_total{direction="written"}"#, 15.0),
            ("last_run_busiest_executor_ratio", 0.5),
        ] {
            assert_eq!(series[&format!("runi_distributed_{name}")], value);
        }

        let documented = include_str!("../../docs/guides/telemetry.md");
        for name in series.keys() {
            assert!(documented.contains(name.split('{').next().unwrap()));
            assert!(!name.contains("executor-1"));
        }
    }

    #[test]
    fn withheld_bytes_are_not_exported_as_zero() {
        let period = (SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH);
        let spans = spans(&run(None), period);

        let mut attributes = spans.iter().flat_map(|span| &span.attributes);
        assert!(!attributes.any(|(name, _)| name.contains("bytes")));
        assert!(!series(&[run(None)]).keys().any(|it| it.contains("bytes")));
    }

    #[test]
    fn spans_have_the_times_of_their_tasks_within_the_run() {
        let time = |ms: u64| SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        let spans = spans(&run(Some(10)), (time(1_000), time(1_350)));

        let names: Vec<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(
            names,
            [
                "job Totals: select, stage 1",
                "job Totals: select, stage 2",
                "executor-1"
            ]
        );
        assert_eq!(spans[0].period, (time(1_100), time(1_350)));
    }
}
