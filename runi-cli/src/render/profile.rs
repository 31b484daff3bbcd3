//! The profile of a run: a table of its stages, with a tree of operators under each `select`.

use crate::render::text::{bytes, duration, number, plural};
use runi_engine::run::{
    OperatorMetrics, OperatorProfile, ParquetProfile, PruningObstacle, RunProfile, StageProfile,
};
use runi_model::record::StageKind;
use std::fmt::Write;

/// The maximum width of a line, in characters.
const WIDTH: usize = 100;
const COLUMN_GAP: usize = 2;
const METRICS: [&str; 6] = ["ROWS", "ESTIMATE", "TIME", "READ", "PRUNED", "SPILLED"];

/// A stage or an operator.
struct Row {
    /// The branches of the tree before the name.
    branch: String,
    name: String,
    is_stage: bool,
    /// One for each of [`METRICS`]. Empty if there is no value.
    cells: [String; METRICS.len()],
    /// The branches of the tree before each detail.
    detail_branch: String,
    details: Vec<String>,
}

/// Renders a profile between blank lines. Columns without any value are left out.
pub(crate) fn profile_table(profile: &RunProfile) -> String {
    let mut rows = Vec::new();
    let mut previous = None;
    for stage in &profile.stages {
        rows.push(stage_row(stage, previous));
        if let Some(root) = &stage.plan {
            add_operator(root, "└─ ", "   ", &mut rows);
        }
        previous = Some(stage.name.as_str());
    }

    let widths = metric_widths(&rows);
    let available = WIDTH.saturating_sub(widths.iter().sum());
    let branch_width = available / 2;
    let label = |row: &Row| shorten_start(&row.branch, branch_width) + &row.name;
    let longest = rows.iter().map(|row| label(row).chars().count()).max();
    let label_width = longest.unwrap_or(0).max("PLAN".len()).min(available);

    let header = align(&METRICS.map(str::to_owned), &widths);
    let mut out = format!("\n{:label_width$}{header}\n", "PLAN");
    for row in &rows {
        let name = shorten_end(&label(row), label_width);
        let line = format!("{name:label_width$}{}", align(&row.cells, &widths));
        let _ = if row.is_stage {
            writeln!(out, "\x1b[1m{}\x1b[0m", line.trim_end())
        } else {
            writeln!(out, "{}", line.trim_end())
        };

        let branch = shorten_start(&row.detail_branch, branch_width);
        let detail_width = WIDTH.saturating_sub(branch.chars().count() + 2);
        for detail in &row.details {
            let detail = shorten_end(detail, detail_width);
            let _ = writeln!(out, "{branch}  \x1b[2m{detail}\x1b[0m");
        }
    }
    out + "\n"
}

/// `previous` is the name of the stage in the row above.
fn stage_row(stage: &StageProfile, previous: Option<&str>) -> Row {
    let kind = match stage.kind {
        StageKind::Source => "source",
        StageKind::Rows => "step",
        StageKind::Query => "select",
        StageKind::Then => "check",
        StageKind::Contract => "contract",
        StageKind::Sink => "sink",
    };
    let name = stage.name.strip_prefix("sink:").unwrap_or(&stage.name);

    let mut details = Vec::new();
    let mut inputs = stage.inputs.iter();
    if inputs.any(|input| Some(input.as_str()) != previous) {
        details.push(format!("input: {}", stage.inputs.join(", ")));
    }
    for (rows, outcome) in [
        (stage.quarantined, "quarantined"),
        (stage.filtered, "filtered"),
    ] {
        if rows > 0 {
            details.push(format!("{outcome}: {}", plural(rows, "row")));
        }
    }

    let mut metrics = stage.metrics;
    if let Some(parquet) = &stage.parquet {
        details.extend(parquet_details(parquet));
        if parquet.is_scanned {
            // Each scan shows its own bytes.
            metrics.bytes_read = metrics.bytes_read.filter(|read| *read > 0);
        }
    }

    if stage.withholds_counts {
        let note = "the metrics of its operators are withheld: they could reveal sensitive values \
                    or small groups";
        details.push(note.to_owned());
    }
    if stage.kind == StageKind::Query && stage.plan.is_none() {
        details.push("no operators: it did not start, or ran in another process".to_owned());
    }

    Row {
        branch: String::new(),
        name: format!("{kind} {name}"),
        is_stage: true,
        cells: cells(&metrics),
        detail_branch: if stage.plan.is_some() { "│" } else { "" }.to_owned(),
        details,
    }
}

fn parquet_details(parquet: &ParquetProfile) -> Vec<String> {
    let mut details = Vec::new();
    if let Some(rules) = &parquet.rules {
        let (proven, checked) = (number(rules.proven), rules.checked.len());
        let mut line = format!("rules: {proven} proven, {checked} checked");
        if checked > 0 {
            let _ = write!(line, " ({})", rules.checked.join(", "));
        }
        details.push(line);
    }

    if let Some(obstacle) = parquet.not_pruned {
        let reason = match obstacle {
            PruningObstacle::SensitiveColumns => "the source has sensitive columns",
            PruningObstacle::WholeSourceCheck => {
                "@assert, @quality, @freshness, since= or a reference needs all rows"
            }
            PruningObstacle::UnprovenRules => "the checked rules need all rows",
            PruningObstacle::UnfilteredReader => "another step or a sink needs all rows",
        };
        details.push(format!("row groups not pruned: {reason}"));
    }

    if parquet.is_scanned {
        details.push("scanned directly: see SourceScan".to_owned());
    }
    details
}

/// Adds an operator after `branch`, and its inputs after `trunk`. A single input is not indented,
/// so that deep plans fit.
fn add_operator(operator: &OperatorProfile, branch: &str, trunk: &str, rows: &mut Vec<Row>) {
    let metrics = &operator.metrics;
    let mut details = operator.details.clone();
    if let Some((pruned, total)) = metrics.pruned_row_groups.zip(metrics.row_groups) {
        let (pruned, total) = (number(pruned), number(total));
        details.push(format!("row groups: {pruned} of {total} pruned"));
    }

    let stem = if operator.inputs.len() > 1 { "│" } else { "" };
    rows.push(Row {
        branch: branch.to_owned(),
        name: operator.name.clone(),
        is_stage: false,
        cells: cells(metrics),
        detail_branch: format!("{trunk}{stem}"),
        details,
    });

    match operator.inputs.as_slice() {
        [] => {}
        [only] => add_operator(only, trunk, trunk, rows),
        [others @ .., last] => {
            for input in others {
                add_operator(input, &format!("{trunk}├─ "), &format!("{trunk}│  "), rows);
            }
            add_operator(last, &format!("{trunk}└─ "), &format!("{trunk}   "), rows);
        }
    }
}

fn cells(metrics: &OperatorMetrics) -> [String; METRICS.len()] {
    [
        metrics.rows.map(row_count),
        metrics.estimated_rows.map(row_count),
        metrics.time_us.map(time),
        metrics.bytes_read.map(bytes),
        metrics.pruned_rows.map(row_count),
        metrics.spilled_bytes.map(bytes),
    ]
    .map(Option::unwrap_or_default)
}

/// Formats a count in at most 11 characters: `27,004,123`, `1.5e12`.
fn row_count(rows: u64) -> String {
    match rows {
        0..1_000_000_000 => number(rows),
        _ => format!("{:.1e}", rows as f64),
    }
}

fn time(microseconds: u64) -> String {
    match microseconds {
        0..10_000 => format!("{:.1} ms", microseconds as f64 / 1_000.0),
        _ => duration(microseconds / 1_000),
    }
}

/// The width of each metric, including the gap before it. It is 0 if no row has a value.
fn metric_widths(rows: &[Row]) -> [usize; METRICS.len()] {
    let mut widths = [0; METRICS.len()];
    for row in rows {
        for ((width, cell), title) in widths.iter_mut().zip(&row.cells).zip(METRICS) {
            if !cell.is_empty() {
                *width = (*width).max(cell.len().max(title.len()) + COLUMN_GAP);
            }
        }
    }
    widths
}

fn align(cells: &[String], widths: &[usize]) -> String {
    let mut out = String::new();
    for (cell, &width) in cells.iter().zip(widths) {
        if width > 0 {
            let _ = write!(out, "{cell:>width$}");
        }
    }
    out
}

fn shorten_end(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let kept = text.chars().take(width.saturating_sub(1));
    kept.chain(['…']).collect()
}

fn shorten_start(text: &str, width: usize) -> String {
    let excess = text.chars().count().saturating_sub(width);
    if excess == 0 {
        return text.to_owned();
    }
    std::iter::once('…')
        .chain(text.chars().skip(excess + 1))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_engine::run::RuleProfile;

    fn operator(name: &str, rows: u64, inputs: Vec<OperatorProfile>) -> OperatorProfile {
        OperatorProfile {
            name: name.to_owned(),
            details: Vec::new(),
            metrics: OperatorMetrics {
                rows: Some(rows),
                ..OperatorMetrics::default()
            },
            inputs,
        }
    }

    /// The lines of a profile with one `select`, without colors.
    fn render(plan: OperatorProfile) -> Vec<String> {
        let stage = StageProfile {
            name: "Totals".to_owned(),
            kind: StageKind::Query,
            inputs: Vec::new(),
            metrics: plan.metrics,
            quarantined: 0,
            filtered: 0,
            plan: Some(plan),
            withholds_counts: false,
            parquet: None,
        };
        render_stage(stage)
    }

    fn render_stage(stage: StageProfile) -> Vec<String> {
        let text = profile_table(&RunProfile {
            run_id: String::new(),
            stages: vec![stage],
        });

        let plain = anstream::adapter::strip_str(&text).to_string();
        plain.trim().lines().map(str::to_owned).collect()
    }

    #[test]
    fn operators_form_a_tree_with_aligned_metrics() {
        let mut scan = operator("SourceScan", 1_200, Vec::new());
        scan.metrics.bytes_read = Some(2_500_000);
        scan.metrics.row_groups = Some(4);
        scan.metrics.pruned_row_groups = Some(3);
        let filter = operator("Filter", 30, vec![scan]);
        let mut join = operator("HashJoin", 7, vec![filter, operator("Feed", 9, Vec::new())]);
        join.details.push("on: (a = b)".to_owned());

        assert_eq!(
            render(join),
            [
                "PLAN               ROWS    READ",
                "select Totals         7",
                "└─ HashJoin           7",
                "   │  on: (a = b)",
                "   ├─ Filter         30",
                "   │  SourceScan  1,200  2.5 MB",
                "   │    row groups: 3 of 4 pruned",
                "   └─ Feed            9",
            ]
        );
    }

    #[test]
    fn a_parquet_source_explains_how_it_was_read() {
        let source = StageProfile {
            name: "t".to_owned(),
            kind: StageKind::Source,
            inputs: Vec::new(),
            metrics: OperatorMetrics {
                rows: Some(9),
                bytes_read: Some(0),
                ..OperatorMetrics::default()
            },
            quarantined: 0,
            filtered: 0,
            plan: None,
            withholds_counts: false,
            parquet: Some(ParquetProfile {
                is_scanned: true,
                rules: Some(RuleProfile {
                    proven: 3,
                    checked: vec!["key:id".to_owned()],
                }),
                not_pruned: Some(PruningObstacle::UnprovenRules),
            }),
        };

        assert_eq!(
            render_stage(source),
            [
                "PLAN      ROWS",
                "source t     9",
                "  rules: 3 proven, 1 checked (key:id)",
                "  row groups not pruned: the checked rules need all rows",
                "  scanned directly: see SourceScan",
            ]
        );
    }

    #[test]
    fn deep_plans_with_long_details_fit() {
        let mut plan = operator("SourceScan", u64::MAX, Vec::new());
        for _ in 0..60 {
            let inputs = vec![plan, operator("Feed", 999_999_999, Vec::new())];
            plan = operator("HashJoin", 1, inputs);
            plan.details.push("ä".repeat(200));
        }

        let lines = render(plan);
        assert!(lines.iter().all(|line| line.chars().count() <= WIDTH));
        assert!(lines.iter().any(|line| line.contains("SourceScan")));
    }
}
