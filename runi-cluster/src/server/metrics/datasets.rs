//! The status of each dataset as metrics.

use crate::scheduling::status::rate;
use crate::server::cluster::Cluster;
use crate::store::BarnError;
use runi_catalog::{Allows, DatasetRow, RatedCatalog};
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

pub(super) fn add_metrics(
    cluster: &Cluster,
    allows: Allows<'_>,
    metrics: &mut Metrics,
) -> Result<(), BarnError> {
    let is_readable = |row: &DatasetRow<'_>| row.allows(allows, Permission::ReadMetrics);
    let rated = rate(&cluster.barn, &cluster.catalogs.latest())?;

    for row in rated
        .iter()
        .flat_map(RatedCatalog::rows)
        .filter(is_readable)
    {
        let DatasetRow {
            catalog,
            dataset,
            outcome,
            status,
            ..
        } = row;
        let Some(writer) = row.writer.filter(|it| !it.is_quarantine) else {
            continue;
        };
        let own = [
            ("herd", dataset.herd.as_str()),
            ("workspace", &catalog.workspace),
            ("environment", &catalog.environment),
            ("scenario", &writer.scenario),
            ("dataset", &dataset.location),
            ("dataset_id", &dataset.id),
        ];

        let root_cause = match row.root_cause() {
            Some(root) if is_readable(&root) => &root.dataset.location,
            Some(_) => "(another herd)",
            None => "",
        };
        let health = [
            ("status", status.health.as_str()),
            ("root_cause", root_cause),
        ];
        metrics.add(STATUS, &[&own[..], &health].concat(), 1.0);

        let anomalies = outcome.last.as_ref().map_or(0, |run| run.anomalies.len());
        metrics.add(ANOMALIES, &own, anomalies as f64);
        if row.scenario().is_some_and(|it| it.interval.is_some()) {
            metrics.add(MISSING, &own, outcome.intervals.count_absent() as f64);
        }
    }
    Ok(())
}
