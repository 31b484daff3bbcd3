//! The text format of Prometheus, version 0.0.4.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The name of a metric, and what it means. A name that ends with `_total` is that of a counter, and all others are gauges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Metric(pub &'static str, pub &'static str);

/// What a scrape gets.
#[derive(Debug, Default)]
pub struct Metrics(BTreeMap<Metric, String>);

impl Metrics {
    /// Adds a series. To Prometheus, an empty label is the same as none.
    pub fn add(&mut self, metric: Metric, labels: &[(&str, &str)], value: f64) {
        let escaped = |text: &str| {
            text.replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n")
        };
        let labels = labels
            .iter()
            .filter(|(_, text)| !text.is_empty())
            .map(|(name, text)| format!("{name}=\"{}\"", escaped(text)));
        let labels = labels.collect::<Vec<_>>().join(",");
        let lines = self.0.entry(metric).or_default();
        let _ = if labels.is_empty() {
            writeln!(lines, "{} {value}", metric.0)
        } else {
            writeln!(lines, "{}{{{labels}}} {value}", metric.0)
        };
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(Metric(name, help), lines)| {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            write!(f, "# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}")
        })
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
