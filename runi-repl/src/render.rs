//! Renders rows for a terminal of any width.

use crate::rows::PreviewRows;
use runi_model::types::DataType;
use std::fmt::Write;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The minimum column width. Columns that do not fit are omitted.
const MIN_COLUMN_WIDTH: usize = 12;
const GAP: &str = "  ";

/// Escapes everything that could move the cursor, send a command to the terminal, or reorder the
/// text around it.
#[must_use]
pub fn harmless(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control()
            || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Splits a string after the longest prefix that fits in `width` terminal columns.
fn split_at_width(text: &str, width: usize) -> (&str, &str) {
    let mut used = 0;
    let end = text.char_indices().find(|(_, c)| {
        // This selector makes the character before it wide.
        used += if *c == '\u{fe0f}' {
            1
        } else {
            c.width().unwrap_or(0)
        };
        used > width
    });
    text.split_at(end.map_or(text.len(), |(at, _)| at))
}

/// Truncates a string with `…` if it is wider than `width` terminal columns.
#[must_use]
pub fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        text.to_owned()
    } else {
        format!("{}…", split_at_width(text, width.saturating_sub(1)).0)
    }
}

fn cell(value: Option<&String>, ty: Option<&DataType>) -> String {
    match value {
        None => "null".to_owned(),
        Some(text) if ty == Some(&DataType::Binary) && text != "***" => {
            format!("0x{}", harmless(text))
        }
        Some(text) => harmless(text),
    }
}

/// Renders a table with column names and types. If it is wider than `width`, long cells are
/// truncated and trailing columns are omitted. Returns the lines and the number of omitted columns.
#[must_use]
pub fn table(rows: &PreviewRows, width: Option<usize>) -> (Vec<String>, usize) {
    let mut columns: Vec<Vec<String>> = Vec::new();
    for (at, name) in rows.table.columns.iter().enumerate() {
        let ty = rows.types.get(at);
        // Omit type parameters, which can be wider than the values.
        let kind = ty.map(|ty| {
            ty.to_string()
                .split(['<', '('])
                .next()
                .unwrap_or_default()
                .to_owned()
        });
        let cells = rows
            .table
            .rows
            .iter()
            .map(|row| cell(row.get(at).and_then(Option::as_ref), ty));
        columns.push(
            [harmless(name)]
                .into_iter()
                .chain(kind)
                .chain(cells)
                .collect(),
        );
    }

    let mut widths: Vec<usize> = columns
        .iter()
        .map(|cells| cells.iter().map(|cell| cell.width()).max().unwrap_or(0))
        .collect();
    if let Some(width) = width {
        // A truncated number would be misleading.
        let least = |at: usize, full: usize| {
            if rows.types.get(at).is_some_and(DataType::is_numeric) {
                full
            } else {
                full.min(MIN_COLUMN_WIDTH)
            }
        };
        let capped = |widths: &[usize], cap: usize| -> Vec<usize> {
            widths
                .iter()
                .enumerate()
                .map(|(at, full)| (*full).min(cap).max(least(at, *full)).min(width))
                .collect()
        };
        let fits = |widths: &[usize]| {
            widths.iter().sum::<usize>() + GAP.len() * widths.len().saturating_sub(1) <= width
        };

        let narrow = capped(&widths, 0);
        widths.truncate(
            (1..=narrow.len())
                .take_while(|count| fits(narrow.split_at(*count).0))
                .count()
                .max(1),
        );
        let cap = (0..=width)
            .take_while(|cap| fits(&capped(&widths, *cap)))
            .last()
            .unwrap_or(0);
        widths = capped(&widths, cap);
    }

    let line = |row: usize| {
        let mut line = String::new();
        for (at, (cells, width)) in columns.iter().zip(&widths).enumerate() {
            let text = cut(cells.get(row).map_or("", String::as_str), *width);
            let space = " ".repeat(width.saturating_sub(text.width()));
            let is_number = rows.types.get(at).is_some_and(DataType::is_numeric);
            let _ = if is_number {
                write!(line, "{space}{text}{GAP}")
            } else {
                write!(line, "{text}{space}{GAP}")
            };
        }
        line.trim_end().to_owned()
    };

    (
        (0..columns.first().map_or(0, Vec::len)).map(line).collect(),
        columns.len() - widths.len(),
    )
}

/// Renders the first row with one line per column. Long values wrap.
#[must_use]
pub fn record(rows: &PreviewRows, width: Option<usize>) -> Vec<String> {
    let width = width.unwrap_or(usize::MAX);
    let names: Vec<String> = rows
        .table
        .columns
        .iter()
        .map(|name| cut(&harmless(name), width / 2))
        .collect();
    let indent = names.iter().map(|name| name.width()).max().unwrap_or(0) + GAP.len();

    let mut lines = Vec::new();
    for (at, (name, value)) in names
        .iter()
        .zip(rows.table.rows.first().into_iter().flatten())
        .enumerate()
    {
        let value = cell(value.as_ref(), rows.types.get(at));
        let (mut label, mut rest) = (name.as_str(), value.as_str());
        while !(label.is_empty() && rest.is_empty()) {
            let (part, after) = split_at_width(rest, width.saturating_sub(indent).max(2));
            lines.push(format!(
                "{label}{}{part}",
                " ".repeat(indent - label.width())
            ));
            (label, rest) = ("", after);
        }
    }

    lines
}
