//! Which cells of a workbook are the rows of a source.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of columns that a sheet can have: the last one is `XFD`.
pub const SHEET_COLUMNS: u32 = 16_384;

/// A table in a workbook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SheetOptions {
    /// The sheet name, or a [pattern](Self::pattern). `None` selects the first visible sheet.
    pub name: Option<String>,
    /// The field that gets the name of the sheet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_field: Option<String>,
    pub range: CellRange,
    /// The number of header rows.
    pub header: u8,
    pub merged: MergedCells,
    /// Whether the first empty row below the header ends the table.
    pub stop_at_empty: bool,
    /// Strings and error values that mean null. An empty cell is always null.
    pub nulls: Vec<String>,
}

impl Default for SheetOptions {
    fn default() -> Self {
        Self {
            name: None,
            name_field: None,
            range: CellRange::ALL,
            header: 1,
            merged: MergedCells::Labels,
            stop_at_empty: false,
            nulls: vec![String::new()],
        }
    }
}

impl SheetOptions {
    /// The name, if it has `*` or `?` and so selects all matching visible sheets. Excel allows
    /// neither character in the name of a sheet.
    #[must_use]
    pub fn pattern(&self) -> Option<&str> {
        self.name.as_deref().filter(|it| it.contains(['*', '?']))
    }
}

/// Which cells of a merged area below the header have its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MergedCells {
    /// The cells of its first column, unless the value is a number: a repeated amount would change
    /// a sum.
    Labels,
    /// All of them.
    Fill,
    /// Only the first one.
    First,
}

/// A rectangle of cells, with 0-based, inclusive bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellRange {
    pub first_row: u32,
    pub first_column: u32,
    pub last_row: Option<u32>,
    pub last_column: Option<u32>,
}

impl CellRange {
    pub const ALL: Self = Self {
        first_row: 0,
        first_column: 0,
        last_row: None,
        last_column: None,
    };

    /// Reads `B3:F20`, `B3:F`, `B:F`, `3:20`, or only the first cell: `B3`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.replace('$', "").to_ascii_uppercase();
        let (first, last) = text
            .split_once(':')
            .map_or((text.as_str(), None), |(first, last)| (first, Some(last)));
        let (column, row) = corner(first)?;
        let (last_column, last_row) = last.map_or(Some((None, None)), corner)?;
        let first_column = column.unwrap_or(0);
        let first_row = row.unwrap_or(0);
        let is_ordered = last_row.is_none_or(|last| last >= first_row)
            && last_column.is_none_or(|last| last >= first_column);
        is_ordered.then_some(Self {
            first_row,
            first_column,
            last_row,
            last_column,
        })
    }

    #[must_use]
    pub fn has_column(self, column: u32) -> bool {
        column >= self.first_column && self.last_column.is_none_or(|last| column <= last)
    }
}

/// The column and row of a reference such as `B3`, `B` or `3`.
fn corner(text: &str) -> Option<(Option<u32>, Option<u32>)> {
    let text = text.trim();
    let (letters, digits) = text.split_at(text.bytes().take_while(u8::is_ascii_uppercase).count());
    if text.is_empty() || letters.len() > 3 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let column = letters.bytes().fold(0, |column, letter| {
        column * 26 + u32::from(letter - b'A') + 1
    });
    let row = if digits.is_empty() {
        None
    } else {
        Some(digits.parse::<u32>().ok()?.checked_sub(1)?)
    };
    (column <= SHEET_COLUMNS).then_some((column.checked_sub(1), row))
}

/// The letters of a column: `A` for 0, and `AA` for 26.
#[must_use]
pub fn column_letters(column: u32) -> String {
    let before = (column / 26)
        .checked_sub(1)
        .map(column_letters)
        .unwrap_or_default();
    format!("{before}{}", char::from(b'A' + (column % 26) as u8))
}

impl fmt::Display for CellRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{}",
            column_letters(self.first_column),
            u64::from(self.first_row) + 1
        )?;
        let column = self.last_column.map(column_letters).unwrap_or_default();
        let row = self
            .last_row
            .map(|row| (u64::from(row) + 1).to_string())
            .unwrap_or_default();
        if column.is_empty() && row.is_empty() {
            Ok(())
        } else {
            write!(f, ":{column}{row}")
        }
    }
}
