//! The result of a test as Markdown, for a pull request. Names and cells may come from an untrusted
//! author, so all of them are escaped.

use super::{
    MAX_SHOWN, TestOutcome, TestResult, cell_text, changed_columns, changed_texts, headline,
    hidden_rows, notes,
};
use crate::diff::{RowSide, TableDiff};
use crate::table::TestRow;
use runi_model::markdown::{code, text};

/// The maximum number of columns that stays readable in a comment.
const MAX_COLUMNS: usize = 8;

impl TestResult {
    /// A line with the result, then a table of the differences. Ends with a line break.
    #[must_use]
    pub fn to_markdown(&self) -> String {
        let mark = if self.is_ok() { "✅" } else { "❌" };
        let mut parts = vec![format!(
            "{mark} **{}** {} ({})",
            self.kind,
            code(&self.name),
            code(&self.location)
        )];

        match &self.outcome {
            TestOutcome::Failed {
                differences,
                quarantined,
            } => {
                differences
                    .iter()
                    .for_each(|(sink, diff)| add_diff(&mut parts, sink, diff));
                if !quarantined.is_empty() {
                    let rows: Vec<String> = quarantined
                        .iter()
                        .take(MAX_SHOWN)
                        .map(|row| format!("- {}", prose(&row.to_string())))
                        .collect();
                    parts.extend([
                        format!("Quarantined: {}", quarantined.len()),
                        rows.join("\n"),
                    ]);
                }
            }
            TestOutcome::Broken { message } => {
                parts.push(format!("It cannot run: {}", prose(message)))
            }
            TestOutcome::Violated { findings, .. } => {
                for finding in findings {
                    let location = code(&finding.location);
                    let message = prose(&finding.message);
                    let help = prose(&finding.help);
                    parts.push(format!(
                        "**{}** {location}: {message}. Help: {help}; {}",
                        finding.code,
                        finding.about_example()
                    ));
                    // An indented code block cannot be terminated by a cell's content.
                    parts.push(
                        finding
                            .example
                            .lines()
                            .take(4 * MAX_SHOWN)
                            .map(|line| format!("    {line:.500}"))
                            .collect::<Vec<_>>()
                            .join("\n"),
                    );
                }
            }
            TestOutcome::Passed | TestOutcome::Updated | TestOutcome::Held { .. } => {}
        }

        parts.join("\n\n") + "\n"
    }
}

/// Escapes a message that contains cells or names. URLs are defused, because a stray backtick could
/// move one out of its code span and turn it into a link.
fn prose(message: &str) -> String {
    text(&format!("{message:.500}"))
        .replace("://", ":\u{200b}//")
        .replace("www.", "www\u{200b}.")
}

fn add_diff(parts: &mut Vec<String>, sink: &str, diff: &TableDiff) {
    if let Some(problem) = &diff.problem {
        parts.push(format!(
            "**{}** {}: {}. Help: {}.",
            problem.code,
            code(&problem.location()),
            prose(&problem.message),
            text(problem.help)
        ));
    }

    parts.push(format!("{}: {}", code(sink), prose(&headline(diff))));
    let notes: Vec<String> = notes(diff, MAX_SHOWN)
        .iter()
        .take(2 * MAX_SHOWN)
        .map(|note| format!("- {}", prose(note)))
        .collect();
    let hidden = hidden_rows(diff, MAX_SHOWN);
    let more = if hidden > 0 {
        format!("… and {hidden} more")
    } else {
        String::new()
    };
    let columns = changed_columns(diff)
        .map(|columns| format!("Changed columns: {}", prose(&columns)))
        .unwrap_or_default();

    parts.extend(
        [notes.join("\n"), table(diff), more, columns]
            .into_iter()
            .filter(|part| !part.is_empty()),
    );
}

fn cell(value: Option<&str>) -> String {
    match value {
        None => "*null*".to_owned(),
        Some("") => "*empty*".to_owned(),
        Some(value) => code(&cell_text(value, 0)),
    }
}

/// Renders the differing rows as a table. Empty if no row differs.
fn table(diff: &TableDiff) -> String {
    // Key and changed columns take priority.
    let is_changed = |name: &String| diff.by_column.iter().any(|changed| changed.column == *name);

    let mut shown: Vec<usize> = (0..diff.columns.len()).collect();
    shown.sort_by_key(|at| {
        (
            !diff.key.contains(&diff.columns[*at]),
            !is_changed(&diff.columns[*at]),
        )
    });
    shown.truncate(MAX_COLUMNS);
    shown.sort_unstable();

    let line = |change: &str, row: String, cells: Vec<String>| {
        format!("| {change} | {row} | {} |", cells.join(" | "))
    };
    let plain = |row: &TestRow, side: RowSide| -> Vec<String> {
        shown
            .iter()
            .map(|at| {
                if diff.has_cell(&diff.columns[*at], side) {
                    cell(row[*at].as_deref())
                } else {
                    String::new()
                }
            })
            .collect()
    };

    let mut lines = Vec::new();
    for changed in diff.changed.iter().take(MAX_SHOWN) {
        let one = |at: &usize| match changed
            .cells
            .iter()
            .find(|cell| cell.column == diff.columns[*at])
        {
            Some(found) => {
                let [old, new] = changed_texts(found).map(|value| cell(value.as_deref()));
                format!("{old} → **{new}**")
            }
            None => cell(changed.actual[*at].as_deref()),
        };
        lines.push(line(
            "changed",
            changed.row.to_string(),
            shown.iter().map(one).collect(),
        ));
    }

    lines.extend(
        diff.missing
            .iter()
            .take(MAX_SHOWN)
            .map(|(row, cells)| line("removed", row.to_string(), plain(cells, RowSide::Expected))),
    );

    let row_number = |at: usize| {
        diff.extra_at
            .get(at)
            .map(usize::to_string)
            .unwrap_or_default()
    };
    lines.extend(
        diff.extra
            .iter()
            .enumerate()
            .take(MAX_SHOWN)
            .map(|(at, cells)| line("added", row_number(at), plain(cells, RowSide::Actual))),
    );

    lines.extend(diff.moved.iter().take(MAX_SHOWN).map(|moved| {
        line(
            "moved",
            format!("{} → {}", moved.row, moved.to),
            plain(&moved.cells, RowSide::Actual),
        )
    }));

    if lines.is_empty() || shown.is_empty() {
        return String::new();
    }

    let header = line(
        "",
        "row".to_owned(),
        shown
            .iter()
            .map(|at| cell(Some(diff.columns[*at].as_str())))
            .collect(),
    );
    let rest = diff.columns.len() - shown.len();
    let rest = if rest > 0 {
        format!("\n\nColumns that are not shown: {rest}")
    } else {
        String::new()
    };
    format!(
        "{header}\n|{}\n{}{rest}",
        "---|".repeat(shown.len() + 2),
        lines.join("\n")
    )
}
