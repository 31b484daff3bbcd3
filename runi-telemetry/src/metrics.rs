//! A snapshot of metrics in the [Prometheus text format], which scrapers, the Pushgateway and the
//! textfile collector all accept.
//!
//! [Prometheus text format]: https://prometheus.io/docs/instrumenting/exposition_formats/

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub use prometheus_text::CONTENT_TYPE;

/// A metric's name and help text. Names that end in `_total` are counters, and the rest are gauges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Metric(pub &'static str, pub &'static str);

/// The samples of one scrape. `Display` renders them, sorted by metric name.
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<BTreeMap<Metric, Vec<MetricSample>>>);

#[derive(Debug, Clone)]
struct MetricSample {
    labels: Vec<(String, String)>,
    value: f64,
}

impl Metrics {
    /// Adds a sample. Empty labels are dropped, because Prometheus treats them as absent.
    pub fn add(&mut self, metric: Metric, labels: &[(&str, &str)], value: f64) {
        let labels = labels
            .iter()
            .filter(|(_, text)| !text.is_empty())
            .map(|&(name, text)| (name.to_owned(), text.to_owned()))
            .collect();
        Arc::make_mut(&mut self.0)
            .entry(metric)
            .or_default()
            .push(MetricSample { labels, value });
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (Metric(name, help), samples) in self.0.iter() {
            // The encoder appends the suffix of a counter itself.
            let (name, kind) = match name.strip_suffix("_total") {
                Some(stem) => (stem, MetricType::Counter),
                None => (*name, MetricType::Gauge),
            };

            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for sample in samples {
                let series = family.encode_family(&sample.labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(sample.value).encode(series)?,
                    _ => ConstGauge::new(sample.value).encode(series)?,
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self.clone()));
        prometheus_text::encode(f, &registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_a_series() {
        let mut metrics = Metrics::default();
        metrics.add(
            Metric("a_total", "Help."),
            &[("stage", "\\\"} 1\nb{"), ("domain", "")],
            0.5,
        );
        assert_eq!(
            metrics.to_string(),
            "# HELP a_total Help.\n# TYPE a_total counter\na_total{stage=\"\\\\\\\"} 1\\nb{\"} 0.5\n"
        );
    }
}
