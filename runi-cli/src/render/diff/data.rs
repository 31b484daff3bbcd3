//! Renders the differences in rows.

use crate::render::text::plural;
use runi_diff::render::{data_problem, dataset_details};
use runi_model::data_diff::{DataDiff, DatasetDiff, DatasetStatus};
use std::fmt::Write as _;

pub(super) fn to_text(data: &DataDiff) -> String {
    if data.datasets.is_empty() && data.uncompared.is_empty() {
        return String::new();
    }

    let mut out = format!("\nData in `{}`\n", data.environment);
    for dataset in &data.datasets {
        let mark = match (data.exceeds_threshold(dataset), dataset.table.differs()) {
            (true, _) => "×",
            (false, true) => "!",
            (false, false) => "✓",
        };
        let title = match dataset.status {
            DatasetStatus::Changed => format!("{mark} {}", dataset.name),
            status => format!("{mark} {} ({})", dataset.name, status.as_str()),
        };
        out.push_str(&dataset_text(&title, dataset));
    }

    for (dataset, names) in data.uncompared_by_cause() {
        let mark = if data.fails_check(dataset) { "×" } else { "!" };
        let status = if dataset.is_regression {
            ""
        } else {
            "not compared: "
        };
        let (names, reason) = (names.join(", "), &dataset.reason);
        let _ = writeln!(out, "  {mark} {names}: {status}{reason}");
    }
    out
}

/// A line with the row counts of a table, and below it its changed columns and sample rows.
pub(crate) fn dataset_text(title: &str, dataset: &DatasetDiff) -> String {
    let table = &dataset.table;
    let mut out = format!("  {title}: {}\n", table.summary());
    let samples = table.samples.iter().map(ToString::to_string);

    for line in dataset_details(dataset).into_iter().chain(samples) {
        let _ = writeln!(out, "      {line}");
    }
    out
}

/// Such as `differences in 2 datasets`.
pub(crate) fn data_summary(data: &DataDiff) -> String {
    data_problem(data).unwrap_or_else(|| match data.changed().count() {
        0 => "no dataset differs".to_owned(),
        count => format!("differences in {}", plural(count as u64, "dataset")),
    })
}
