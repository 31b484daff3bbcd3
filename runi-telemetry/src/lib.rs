//! Exports runs as OpenTelemetry traces and logs, Prometheus metrics, Fluentd records and
//! OpenLineage events.
//!
//! A run sends nothing itself. [`WorkSummary`] extracts names and numbers from its record, never
//! row values, and all signals are derived from that. [`Telemetry`] queues them for the receivers
//! in [`TelemetrySettings`]. A slow receiver loses messages instead of delaying runs.
//!
//! ```
//! use runi_telemetry::metrics::{Metric, Metrics};
//!
//! const RUNS: Metric = Metric("runs_total", "Finished runs.");
//!
//! let mut metrics = Metrics::default();
//! metrics.add(RUNS, &[("state", "failed")], 2.0);
//! assert!(metrics.to_string().contains(r#"runs_total{state="failed"} 2"#));
//! ```

mod distribution;
mod fluent;
mod grpc;
mod lineage;
mod live;
mod log;
pub mod metrics;
mod names;
mod otlp;
mod queue;
mod run;
mod settings;
mod totals;
mod trace;
mod transport;
mod work;

pub use live::{describe_active_runs, describe_heartbeat};
pub use names::{DatasetNamer, EnvironmentOutputs};
pub use queue::DeliveryStats;
pub use run::{
    AttemptTelemetry, EndCause, RunTelemetry, ScenarioLabels, SliceTelemetry, process_cpu,
};
pub use settings::TelemetrySettings;
pub use totals::ScenarioTotals;
pub use trace::{InvalidTraceParent, TraceParent};
pub use work::{DatasetTelemetry, WorkSummary};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use log::{LogSeverity, RunLogRecord};
use metrics::Metrics;
use queue::ExportQueue;
use serde_json::Value;
use settings::TelemetrySignal;
use std::collections::BTreeMap;
use std::time::{Instant, SystemTime};
use transport::ExportMessage;

/// The attributes of a span or a log record.
type Attributes = Vec<(&'static str, Value)>;

/// Exports to all configured receivers in the background. Only [`Self::close`] blocks.
#[derive(Debug)]
pub struct Telemetry {
    settings: TelemetrySettings,
    queues: BTreeMap<TelemetrySignal, ExportQueue>,
}

impl Telemetry {
    /// Starts a worker thread for each configured receiver.
    #[must_use]
    pub fn new(mut settings: TelemetrySettings) -> Self {
        let receivers = std::mem::take(&mut settings.receivers);
        let queues = receivers
            .into_iter()
            .map(|(signal, transport)| (signal, ExportQueue::start(signal, transport)))
            .collect();
        Self { settings, queues }
    }

    /// Whether any receiver is configured.
    #[must_use]
    pub fn has_receivers(&self) -> bool {
        !self.queues.is_empty()
    }

    fn send(&self, signal: TelemetrySignal, message: impl FnOnce() -> ExportMessage) {
        if let Some(queue) = self.queues.get(&signal) {
            queue.push(message());
        }
    }

    fn log(&self, records: &[RunLogRecord]) {
        self.send(TelemetrySignal::Logs, || {
            otlp::logs(&self.settings.resource, records).into()
        });
        self.send(TelemetrySignal::Fluent, || fluent::message(records));
    }

    /// Reports the start of a run. [`Self::run_ended`] must follow.
    pub fn run_started(&self, run: &RunTelemetry, time: SystemTime) {
        self.send(TelemetrySignal::Lineage, || {
            lineage::event(&self.settings.lineage, run, None, time).into()
        });
        self.log(&[RunLogRecord::of(
            run,
            time,
            LogSeverity::Info,
            "the run has started",
        )]);
    }

    /// Reports that an attempt ended and the run will be retried.
    pub fn run_retried(&self, run: &RunTelemetry, time: SystemTime) {
        self.log(&[log::retried(run, time)]);
    }

    /// Reports the end of a run.
    pub fn run_ended(&self, run: &RunTelemetry, cause: EndCause, time: SystemTime) {
        self.send(TelemetrySignal::Lineage, || {
            lineage::event(&self.settings.lineage, run, Some(cause), time).into()
        });
        if run.parent.is_none_or(TraceParent::is_sampled) {
            self.send(TelemetrySignal::Traces, || {
                otlp::traces(&self.settings.resource, run, trace::spans(run, cause, time)).into()
            });
        }
        self.log(&log::ended(run, cause, time));
    }

    /// Forwards what a run has printed, with a log record for each line. This is opt-in, because an
    /// error message can quote a value that is not sensitive.
    pub fn run_printed(&self, run: &RunTelemetry, text: &str) {
        if self.settings.forwards_run_logs {
            self.log(&log::printed(run, text, SystemTime::now()));
        }
    }

    /// Logs an event on a cluster node.
    pub fn log_node_event(&self, node: &str, message: &str) {
        let attributes = vec![("runi.node", node.into())];
        self.log(&[RunLogRecord {
            time: SystemTime::now(),
            level: LogSeverity::Info,
            message: message.to_owned(),
            attributes,
            span: None,
        }]);
    }

    /// Replaces the metrics of a scenario in the Pushgateway.
    pub fn push(&self, scenario: &ScenarioLabels, totals: &ScenarioTotals) {
        self.send(TelemetrySignal::Metrics, || {
            let mut metrics = Metrics::default();
            totals.describe(scenario, &mut metrics);
            let group = [
                ("workspace", &scenario.workspace),
                ("environment", &scenario.environment),
                ("scenario", &scenario.name),
            ];
            let key = group
                .iter()
                .map(|(label, value)| format!("/{label}@base64/{}", URL_SAFE.encode(value)))
                .collect();
            ExportMessage {
                key,
                body: metrics.to_string().into_bytes(),
            }
        });
    }

    /// The delivery statistics of each receiver.
    #[must_use]
    pub fn deliveries(&self) -> Vec<DeliveryStats> {
        self.queues.values().map(ExportQueue::delivery).collect()
    }

    /// Flushes the queues for up to `RUNI_TELEMETRY_WAIT` seconds, and drops what remains.
    pub fn close(&self) {
        let end = Instant::now() + self.settings.wait;
        self.queues
            .values()
            .for_each(|queue| queue.set_deadline(end));
        self.queues.values().for_each(|queue| queue.finish(end));
    }
}
