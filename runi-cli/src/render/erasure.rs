//! Renders the report of `runi privacy erase`.

use super::text::{number, table};
use runi_engine::erase::{ErasureReport, ErasureTargetKind, ErasureTargetReport};
use runi_model::diagnostics::quoted_list;
use std::fmt::Write;

/// A table with the matches in each location, followed by what was not reached or searched.
pub(crate) fn to_text(report: &ErasureReport) -> String {
    let row = |target: &ErasureTargetReport| {
        let kind = match target.kind {
            ErasureTargetKind::Output => "output",
            ErasureTargetKind::Quarantine => "quarantine",
            ErasureTargetKind::Source => "source",
        };
        let counts = [
            target.found.rows,
            target.found.old_rows,
            target.found.shared_rows,
            target.removed,
        ]
        .map(number);
        [target.path.clone(), kind.to_owned()]
            .into_iter()
            .chain(counts)
            .collect()
    };

    let rows: Vec<Vec<String>> = report.locations.iter().map(row).collect();
    let mut text = table(
        &[
            "location",
            "kind",
            "rows",
            "in old versions",
            "shared",
            "removed",
        ],
        &[false, false, true, true, true, true],
        &rows,
    );

    if !report.keys.is_empty() {
        let _ = writeln!(
            text,
            "\nSearched by `{}`, and by the keys {}.",
            report.subject,
            quoted_list(&report.keys)
        );
    }

    let per_target = |lines: fn(&ErasureTargetReport) -> &Vec<String>| -> Vec<String> {
        report
            .locations
            .iter()
            .flat_map(|target| {
                lines(target)
                    .iter()
                    .map(|line| format!("{}: {line}", target.path))
            })
            .collect()
    };
    let sections = [
        (
            "Not reached",
            [
                per_target(|target| &target.problems),
                report.not_reached.clone(),
            ]
            .concat(),
        ),
        ("Notes", per_target(|target| &target.notes)),
        ("Not searched", report.not_searched.clone()),
    ];

    for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
        let _ = writeln!(
            text,
            "\n\x1b[1m{title}\x1b[0m\n  - {}",
            lines.join("\n  - ")
        );
    }
    text
}
