//! The results of tests, and their output as text.

mod markdown;

use crate::diff::{ChangedCell, ChangedRow, InvalidCell, RowSide, TableDiff};
use crate::properties::PropertyFinding;
use crate::table::TestRow;
use runi_model::diagnostics::goldens::UNREADABLE;
use runi_model::diagnostics::quoted_list;
use runi_model::text::{number, plural};
use serde::Serialize;
use std::fmt;

/// How many differences of each kind are shown.
const MAX_SHOWN: usize = 10;
/// How many characters of a cell are shown.
const CELL_LENGTH: usize = 120;
/// How many of them come before the first difference in a longer cell.
const CONTEXT: usize = 30;

/// The outcome of one test, with its name and location.
#[derive(Debug, Serialize)]
pub struct TestResult {
    /// `golden`, `example`, `synthetic` or `properties`.
    pub kind: &'static str,
    /// The scenario's slug or the step's name, then the golden's file or the example's title.
    pub name: String,
    /// The test's location as `path:line`.
    pub location: String,
    pub outcome: TestOutcome,
}

/// Whether a test passed, failed or could not run.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase", tag = "status")]
pub enum TestOutcome {
    Passed,
    /// The golden was overwritten.
    Updated,
    /// The actual output differs from the expected one.
    Failed {
        differences: Vec<(String, TableDiff)>,
        /// Quarantined rows, if expected rows are missing: often these are the missing ones.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        quarantined: Vec<QuarantinedRow>,
    },
    /// All properties of a scenario hold, or the `@synthetic` test passes. The notes list what was
    /// accepted or skipped.
    #[serde(rename = "passed")]
    Held {
        notes: Vec<String>,
    },
    #[serde(rename = "failed")]
    Violated {
        findings: Vec<PropertyFinding>,
        notes: Vec<String>,
    },
    /// The test could not run.
    Broken {
        message: String,
    },
}

/// A row that a test run quarantined, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QuarantinedRow {
    /// The source, step or sink whose rule the row violates.
    pub stage: String,
    /// The source of the row. `None` after a `select`.
    pub source: Option<String>,
    /// The row number in that source, from 1.
    pub row: Option<u64>,
    /// The names of the violated rules, such as `range:price`.
    pub rules: Vec<String>,
    /// One message per rule, without sensitive values.
    pub errors: Vec<String>,
}

impl TestResult {
    #[must_use]
    pub fn is_ok(&self) -> bool {
        matches!(
            self.outcome,
            TestOutcome::Passed | TestOutcome::Updated | TestOutcome::Held { .. }
        )
    }

    /// Whether this is a failed golden that `--update` would overwrite.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.kind == "golden" && matches!(self.outcome, TestOutcome::Failed { .. })
    }

    /// Renders a status line followed by the first differences.
    #[must_use]
    pub fn to_text(&self) -> String {
        self.text(MAX_SHOWN)
    }

    /// Renders a status line followed by all differences.
    #[must_use]
    pub fn to_full_text(&self) -> String {
        self.text(usize::MAX)
    }

    fn text(&self, shown: usize) -> String {
        let status = match self.outcome {
            TestOutcome::Passed | TestOutcome::Held { .. } => "ok",
            TestOutcome::Updated => "updated",
            TestOutcome::Failed { .. } | TestOutcome::Violated { .. } => "FAILED",
            TestOutcome::Broken { .. } => "BROKEN",
        };

        let mut out = format!(
            "{status:>8} {} {} ({})\n",
            self.kind, self.name, self.location
        );
        match &self.outcome {
            TestOutcome::Passed | TestOutcome::Updated => {}
            TestOutcome::Held { notes } => write_findings(&mut out, &[], notes),
            TestOutcome::Violated { findings, notes } => write_findings(&mut out, findings, notes),
            TestOutcome::Broken { message } => line(&mut out, format_args!("         {message}")),
            TestOutcome::Failed {
                differences,
                quarantined,
            } => {
                differences.iter().for_each(|(sink, diff)| {
                    write_diff(&mut out, sink, diff, self.kind == "golden", shown)
                });
                write_quarantined(&mut out, quarantined);
            }
        }
        out
    }
}

/// Writes findings and notes. Examples keep their scenario indentation so that they can be pasted.
fn write_findings(out: &mut String, findings: &[PropertyFinding], notes: &[String]) {
    for finding in findings {
        line(
            out,
            format_args!(
                "         error[{}]: {}: {}",
                finding.code, finding.location, finding.message
            ),
        );
        line(out, format_args!("           help: {}", finding.help));
        line(out, format_args!("           {}", finding.about_example()));
        out.extend(["\n", finding.example.as_str(), "\n"]);
    }
    notes
        .iter()
        .for_each(|note| line(out, format_args!("         note: {note}")));
}

/// Writes the diff of one sink. Goldens show cells as old → new, and examples as expected and
/// actual.
fn write_diff(out: &mut String, sink: &str, diff: &TableDiff, is_golden: bool, shown: usize) {
    if let Some(problem) = &diff.problem {
        line(
            out,
            format_args!(
                "         error[{}]: {}: {}",
                problem.code,
                problem.location(),
                problem.message
            ),
        );
        line(out, format_args!("           help: {}", problem.help));
    }

    line(out, format_args!("         {sink}: {}", headline(diff)));
    for note in notes(diff, shown) {
        line(out, format_args!("           {note}"));
    }

    let format_row = |cells: &TestRow, side: RowSide| {
        row_text(
            diff.columns
                .iter()
                .zip(cells)
                .filter(|(column, _)| diff.has_cell(column, side)),
        )
    };

    for change in diff.changed.iter().take(shown) {
        write_changed_row(out, diff, change, is_golden);
    }
    for (row, cells) in diff.missing.iter().take(shown) {
        line(
            out,
            format_args!(
                "           - row {row}: {}",
                format_row(cells, RowSide::Expected)
            ),
        );
    }
    for (at, cells) in diff.extra.iter().enumerate().take(shown) {
        let prefix = diff
            .extra_at
            .get(at)
            .map(|row| format!("row {row}: "))
            .unwrap_or_default();
        line(
            out,
            format_args!(
                "           + {prefix}{}",
                format_row(cells, RowSide::Actual)
            ),
        );
    }
    for moved in diff.moved.iter().take(shown) {
        line(
            out,
            format_args!(
                "           > row {} is now row {}: {}",
                moved.row,
                moved.to,
                format_row(&moved.cells, RowSide::Actual)
            ),
        );
    }

    let hidden = hidden_rows(diff, shown);
    if hidden > 0 {
        line(out, format_args!("           … and {hidden} more"));
    }
    if let Some(columns) = changed_columns(diff) {
        line(out, format_args!("           changed columns: {columns}"));
    }
}

fn write_changed_row(out: &mut String, diff: &TableDiff, change: &ChangedRow, is_golden: bool) {
    let texts = change.cells.iter().map(|cell| {
        (
            &cell.column,
            changed_texts(cell).map(|text| quoted(text.as_deref())),
        )
    });

    if is_golden {
        // Without a key, identify the row by its first unchanged cells.
        let names_row = |name: &String| {
            diff.key.contains(name)
                || diff.key.is_empty() && change.cells.iter().all(|cell| cell.column != *name)
        };
        let name = diff
            .columns
            .iter()
            .zip(&change.actual)
            .filter(|(column, _)| names_row(column));
        let name = row_text(
            name.filter(|(_, cell)| cell.is_some() || !diff.key.is_empty())
                .take(diff.key.len().max(2)),
        );
        let name = if name.is_empty() {
            name
        } else {
            format!(" ({name})")
        };

        let cells: Vec<String> = texts
            .map(|(column, [old, new])| format!("{column} {old} → {new}"))
            .collect();
        line(
            out,
            format_args!(
                "           ~ row {}{name}: {}",
                change.row,
                cells.join(", ")
            ),
        );
    } else {
        for (column, [old, new]) in texts {
            line(
                out,
                format_args!(
                    "           row {}, `{column}`: expected {old}, got {new}",
                    change.row
                ),
            );
        }
    }
}

/// `2 changed, 1 added, 40 unchanged`, and the key.
fn headline(diff: &TableDiff) -> String {
    if diff
        .problem
        .as_ref()
        .is_some_and(|problem| problem.code == UNREADABLE.id)
    {
        return format!(
            "an update replaces the whole file with {}",
            plural(diff.extra.len() as u64, "row")
        );
    }

    let counts = [
        (diff.changed.len(), "changed"),
        (diff.missing.len(), "removed"),
        (diff.extra.len(), "added"),
        (diff.moved.len(), "moved"),
        (diff.unchanged, "unchanged"),
    ];
    let mut counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let Some((count, what)) = counts.next() else {
        return "no rows".to_owned();
    };

    let others: String = counts
        .map(|(count, what)| format!(", {} {what}", number(count as u64)))
        .collect();
    let key = if diff.key.is_empty() {
        String::new()
    } else {
        format!(" (by {})", quoted_list(&diff.key))
    };
    format!("{} {what}{others}{key}", plural(count as u64, "row"))
}

/// The differences of columns and types, and where the input comes from.
fn notes(diff: &TableDiff, shown: usize) -> Vec<String> {
    let missing = diff
        .missing_columns
        .iter()
        .map(|column| format!("missing column `{column}`"));
    let extra = diff
        .extra_columns
        .iter()
        .zip(&diff.samples)
        .map(|(column, values)| {
            let values: Vec<String> = values
                .iter()
                .map(|value| quoted(value.as_deref()))
                .collect();
            let start = if values.is_empty() {
                ""
            } else {
                ", which starts with "
            };
            format!("unexpected column `{column}`{start}{}", values.join(", "))
        });

    let invalid = |InvalidCell {
                       row,
                       column,
                       text,
                       ty,
                   }: &InvalidCell| {
        format!(
            "row {row}, `{column}`: expected {}, which is not a valid {ty}",
            quoted(Some(text.as_str()))
        )
    };
    let input = (diff.is_synthetic && diff.problem.is_none())
        .then(|| "the input comes from `@synthetic`, so it changes with the contracts".to_owned());

    missing
        .chain(extra)
        .chain(diff.unreadable.iter().take(shown).map(invalid))
        .chain(input)
        .collect()
}

fn hidden_rows(diff: &TableDiff, shown: usize) -> usize {
    [
        diff.changed.len(),
        diff.missing.len(),
        diff.extra.len(),
        diff.moved.len(),
    ]
    .into_iter()
    .map(|count| count.saturating_sub(shown))
    .sum()
}

/// Summarizes the changes by column, if more than one row changed.
fn changed_columns(diff: &TableDiff) -> Option<String> {
    let columns = diff.by_column.iter().map(|changed| {
        format!(
            "`{}` in {}",
            changed.column,
            plural(changed.rows as u64, "row")
        )
    });
    (diff.changed.len() > 1).then(|| columns.collect::<Vec<_>>().join(", "))
}

impl fmt::Display for QuarantinedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = match (&self.source, self.row) {
            (Some(source), Some(number)) => format!("row {number} of `{source}`"),
            _ => "a row".to_owned(),
        };
        let stage = if self.source.as_ref() == Some(&self.stage) {
            String::new()
        } else {
            format!(" at `{}`", self.stage)
        };
        let reasons = self
            .rules
            .iter()
            .zip(&self.errors)
            .map(|(rule, error)| format!("{rule} ({error})"));
        write!(
            f,
            "{origin}{stage}: {}",
            reasons.collect::<Vec<_>>().join(", ")
        )
    }
}

fn write_quarantined(out: &mut String, rows: &[QuarantinedRow]) {
    if rows.is_empty() {
        return;
    }
    line(out, format_args!("         quarantined:"));
    for row in rows.iter().take(MAX_SHOWN) {
        line(out, format_args!("           {row}"));
    }
    if rows.len() > MAX_SHOWN {
        line(
            out,
            format_args!("           … and {} more", rows.len() - MAX_SHOWN),
        );
    }
}

/// Writes one line with line breaks escaped, so that data cannot inject CI workflow commands.
fn line(out: &mut String, text: fmt::Arguments<'_>) {
    out.extend([
        text.to_string()
            .replace('\r', "\\r")
            .replace('\n', "\\n")
            .as_str(),
        "\n",
    ]);
}

/// A cell without its first `skipped` characters, and without its end if it is long.
fn cell_text(text: &str, skipped: usize) -> String {
    let start = if skipped > 0 { "…" } else { "" };
    let rest: String = start.chars().chain(text.chars().skip(skipped)).collect();
    if rest.chars().count() > CELL_LENGTH {
        format!("{rest:.CELL_LENGTH$}…")
    } else {
        rest
    }
}

/// The old and new values. Long values are trimmed to start shortly before their first difference.
fn changed_texts(cell: &ChangedCell) -> [Option<String>; 2] {
    let [old, new] = [&cell.old, &cell.new].map(|text| text.as_deref().unwrap_or_default().chars());
    let is_long = old.clone().count().max(new.clone().count()) > CELL_LENGTH;
    let skipped = if is_long {
        old.zip(new)
            .take_while(|(old, new)| old == new)
            .count()
            .saturating_sub(CONTEXT)
    } else {
        0
    };
    [&cell.old, &cell.new].map(|text| text.as_deref().map(|text| cell_text(text, skipped)))
}

fn quoted(cell: Option<&str>) -> String {
    cell.map_or_else(
        || "null".to_owned(),
        |text| format!("`{}`", cell_text(text, 0)),
    )
}

/// Cells with the names of their columns.
pub(crate) fn row_text<'a>(
    cells: impl Iterator<Item = (&'a String, &'a Option<String>)>,
) -> String {
    cells
        .map(|(column, value)| format!("{column}={}", quoted(value.as_deref())))
        .collect::<Vec<_>>()
        .join(", ")
}
