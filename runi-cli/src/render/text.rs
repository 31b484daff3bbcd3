//! Borderless tables, which are easy to copy, and human-readable numbers and durations.

use std::time::Instant;

pub(crate) use runi_model::text::{bytes, duration, number, plural, shell_word};

/// Renders a table. `right` marks the right-aligned columns; missing values mean left.
pub(crate) fn table(header: &[&str], right: &[bool], rows: &[Vec<String>]) -> String {
    let header: Vec<String> = header.iter().map(|title| title.to_uppercase()).collect();
    data_table(&header, right, rows)
}

/// Like [`table`], with the exact names of columns.
pub(crate) fn data_table(
    header: &[impl AsRef<str>],
    right: &[bool],
    rows: &[Vec<String>],
) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(header.iter().map(AsRef::as_ref));
    for row in rows {
        table.add_row(row);
    }
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((if index == 0 { 0 } else { 1 }, 1));
        if right.get(index) == Some(&true) {
            column.set_cell_alignment(comfy_table::CellAlignment::Right);
        }
    }
    let text = table.to_string();
    text.lines()
        .map(str::trim_end)
        .collect::<Vec<_>>()
        .join("\n")
        + "\n"
}

/// Puts `spaces` before each line.
pub(crate) fn indent(text: &str, spaces: usize) -> String {
    text.lines()
        .map(|line| format!("{:spaces$}{line}\n", ""))
        .collect()
}

/// The [`duration`] since `start`.
pub(crate) fn elapsed(start: Instant) -> String {
    duration(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_quoted_only_if_necessary() {
        assert_eq!(shell_word("+layer:silver"), "+layer:silver");
        assert_eq!(shell_word("*-orders"), "'*-orders'");
        assert_eq!(shell_word("a=it's $x"), r"'a=it'\''s $x'");
    }

    #[test]
    fn numbers_and_durations_are_readable() {
        assert_eq!(
            [number(0), number(999), number(1_000), number(27_004_123)],
            ["0", "999", "1,000", "27,004,123"]
        );
        assert_eq!(
            [plural(0, "row"), plural(1, "row"), plural(1_024, "row")],
            ["0 rows", "1 row", "1,024 rows"]
        );
        assert_eq!(
            [duration(7), duration(12_340), duration(245_000)],
            ["7 ms", "12.3 s", "4m 05s"]
        );
    }
}
