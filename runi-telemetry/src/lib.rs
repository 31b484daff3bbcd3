//! Tells other systems about runs: metrics, traces, logs and lineage.
//!
//! ```text
//! run        a run, its attempts, and why they have ended
//! work       what a run reads, computes and writes, as names and numbers
//! names      the names of datasets
//! metrics    the text format of Prometheus
//! totals     the metrics of a scenario
//! trace      the spans of a run
//! log        the log records of a run
//! otlp       spans and log records for OpenTelemetry
//! fluent     log records for Fluentd and Fluent Bit
//! lineage    the events of OpenLineage
//! settings   the environment variables
//! queue      lets nobody wait for a receiver
//! transport  sends one message
//! ```

mod fluent;
mod lineage;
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

pub use names::{OwnPlace, Places};
pub use queue::Delivery;
pub use run::{Attempt, Cause, Run, Scenario, Slice, process_cpu};
pub use settings::Settings;
pub use totals::Totals;
pub use trace::TraceParent;
pub use work::{Dataset, Work};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use log::{Level, Record};
use metrics::Metrics;
use queue::Queue;
use serde_json::Value;
use settings::Signal;
use std::collections::BTreeMap;
use std::time::{Instant, SystemTime};
use transport::Message;

/// The names and values that describe a span or a log record.
type Attributes = Vec<(&'static str, Value)>;

/// Sends to all receivers that the settings name. Only [`Self::close`] waits for them.
#[derive(Debug)]
pub struct Telemetry {
    settings: Settings,
    queues: BTreeMap<Signal, Queue>,
}

impl Telemetry {
    #[must_use]
    pub fn new(mut settings: Settings) -> Self {
        let receivers = std::mem::take(&mut settings.receivers);
        let queues = receivers
            .into_iter()
            .map(|(signal, transport)| (signal, Queue::start(signal, transport)))
            .collect();
        Self { settings, queues }
    }

    /// Whether anybody listens.
    #[must_use]
    pub fn has_receivers(&self) -> bool {
        !self.queues.is_empty()
    }

    fn send(&self, signal: Signal, message: impl FnOnce() -> Message) {
        if let Some(queue) = self.queues.get(&signal) {
            queue.push(message());
        }
    }

    fn log(&self, records: &[Record]) {
        self.send(Signal::Logs, || {
            otlp::logs(&self.settings.resource, records).into()
        });
        self.send(Signal::Fluent, || fluent::message(records));
    }

    /// Says that a run has started. [`Self::ended`] has to follow.
    pub fn started(&self, run: &Run, time: SystemTime) {
        self.send(Signal::Lineage, || {
            lineage::event(&self.settings.lineage, run, None, time).into()
        });
        self.log(&[Record::of(run, time, Level::Info, "the run has started")]);
    }

    /// Says that the last attempt of a run has ended, and that another one will follow.
    pub fn repeated(&self, run: &Run, time: SystemTime) {
        self.log(&[log::repeated(run, time)]);
    }

    pub fn ended(&self, run: &Run, cause: Cause, time: SystemTime) {
        self.send(Signal::Lineage, || {
            lineage::event(&self.settings.lineage, run, Some(cause), time).into()
        });
        if run.parent.is_none_or(TraceParent::is_sampled) {
            self.send(Signal::Traces, || {
                otlp::traces(&self.settings.resource, run, trace::spans(run, cause, time)).into()
            });
        }
        self.log(&log::ended(run, cause, time));
    }

    /// Logs what has happened to a machine of the cluster.
    pub fn note(&self, machine: &str, message: &str) {
        let attributes = vec![("runi.node", machine.into())];
        self.log(&[Record {
            time: SystemTime::now(),
            level: Level::Info,
            message: message.to_owned(),
            attributes,
            span: None,
        }]);
    }

    /// Replaces the metrics of a scenario in the Pushgateway.
    pub fn push(&self, scenario: &Scenario, totals: &Totals) {
        self.send(Signal::Metrics, || {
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
            Message {
                key,
                body: metrics.to_string().into_bytes(),
            }
        });
    }

    /// What each receiver has got so far.
    #[must_use]
    pub fn deliveries(&self) -> Vec<Delivery> {
        self.queues.values().map(Queue::delivery).collect()
    }

    /// Gives the receivers a short time for the last messages. What remains is dropped.
    pub fn close(&self) {
        let end = Instant::now() + self.settings.wait;
        self.queues.values().for_each(|queue| queue.hurry(end));
        self.queues.values().for_each(|queue| queue.finish(end));
    }
}
