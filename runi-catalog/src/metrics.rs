//! The status of each dataset as Prometheus metrics.

use crate::status::{Allows, DatasetRow};
use runi_lang::workspace::Permission;
use runi_telemetry::metrics::{Metric, Metrics};

const STATUS: Metric = Metric(
    "runi_dataset_status",
    "Always 1. The labels have the health of a dataset, and the upstream root cause of a problem.",
);
const MISSING: Metric = Metric(
    "runi_dataset_missing_intervals",
    "Intervals without rows that have failed, were skipped, or lie between loaded ones.",
);
const ANOMALIES: Metric = Metric(
    "runi_dataset_anomalies",
    "The row counts and quarantine rates of the last run that are unusual for the dataset.",
);

impl DatasetRow<'_> {
    /// Adds the series of an output whose metrics the viewer may read. Inputs and quarantines have
    /// none.
    pub fn add_metrics(&self, allows: Allows<'_>, metrics: &mut Metrics) {
        let is_readable = |row: &DatasetRow<'_>| row.allows(allows, Permission::ReadMetrics);
        let Some(writer) = self
            .writer
            .filter(|it| !it.is_quarantine && is_readable(self))
        else {
            return;
        };
        let own = [
            ("herd", self.dataset.herd.as_str()),
            ("workspace", &self.catalog.workspace),
            ("environment", &self.catalog.environment),
            ("scenario", &writer.scenario),
            ("dataset", &self.dataset.location),
            ("dataset_id", &self.dataset.id),
        ];

        let root_cause = match self.root_cause() {
            Some(root) if is_readable(&root) => &root.dataset.location,
            Some(_) => "(another herd)",
            None => "",
        };
        let health = [
            ("status", self.status.health.as_str()),
            ("root_cause", root_cause),
        ];
        metrics.add(STATUS, &[&own[..], &health].concat(), 1.0);

        let anomalies = self
            .outcome
            .last
            .as_ref()
            .map_or(0, |run| run.anomalies.len());
        metrics.add(ANOMALIES, &own, anomalies as f64);
        if self.scenario().is_some_and(|it| it.interval.is_some()) {
            metrics.add(MISSING, &own, self.outcome.intervals.count_absent() as f64);
        }
    }
}
