//! Guesses the header and range of a table in a sheet, and reports uncertain guesses. Runs never
//! use this.

use super::table::{SheetRow, walk};
use super::value::SheetValue;
use super::{DetectedSheet, MAX_FILE, with_workbook};
use crate::text;
use runi_io::StorageError;
use runi_io::source::DataFile;
use runi_model::ir::{CellRange, Compression, MergedCells, SheetOptions, column_letters};
use std::collections::BTreeSet;
use std::path::Path;

/// The number of rows in which the header is searched.
const ROWS: usize = 50;

/// How the last row of a report starts if it is not a record.
const TOTALS: [&str; 6] = ["total", "totals", "grand total", "sum", "summe", "gesamt"];

/// A row that is not empty.
struct SampledRow {
    number: u32,
    /// The number of cells with a value, excluding copies from merged areas.
    own: usize,
    /// The columns with a value, also those that merged areas cover.
    columns: BTreeSet<u32>,
    is_text: bool,
}

impl SampledRow {
    fn of(number: u32, row: &SheetRow<'_>) -> Self {
        let cells = || row.iter().filter(|(_, found)| !found.value.is_blank());
        Self {
            number,
            own: cells().filter(|(_, found)| !found.is_copy).count(),
            columns: cells().map(|(column, _)| *column).collect(),
            is_text: cells().all(|(_, found)| matches!(found.value, SheetValue::Text(_))),
        }
    }

    fn follows(&self, above: &Self) -> bool {
        self.number == above.number + 1
    }
}

/// The first rows of a sheet.
struct SheetSample {
    rows: Vec<SampledRow>,
    /// The most cells in one row.
    width: usize,
}

impl SheetSample {
    fn row_matches(&self, at: usize, test: impl FnOnce(&SampledRow) -> bool) -> bool {
        self.rows.get(at).is_some_and(test)
    }

    fn is_wide(&self, row: &SampledRow) -> bool {
        row.own >= self.width.min(2) && row.columns.len() * 3 > self.width * 2
    }

    /// Whether a row of strings is followed by two rows with numbers or dates, or by a final one.
    fn is_above_values(&self, at: usize) -> bool {
        self.row_matches(at, |row| row.is_text)
            && self.row_matches(at + 1, |row| !row.is_text)
            && !self.row_matches(at + 2, |row| row.is_text)
    }

    /// Whether a row may have names for the next one. A title is one cell on the left.
    fn has_names(&self, at: usize) -> bool {
        let Some([top, below]) = self.rows.get(at..at + 2) else {
            return false;
        };
        top.is_text
            && below.follows(top)
            && (top.own > 1 || top.columns.first() > below.columns.first())
    }

    /// Whether a header has this row and the next one: it has merged names, or each row fills the
    /// gaps of the other.
    fn is_pair(&self, at: usize) -> bool {
        let Some([top, below]) = self.rows.get(at..at + 2) else {
            return false;
        };
        let fill_gaps = !top.columns.is_subset(&below.columns)
            && !below.columns.is_subset(&top.columns)
            && self.is_above_values(at + 1);
        let is_merged =
            top.columns.len() > top.own && (below.own < self.width || self.is_above_values(at + 1));
        self.has_names(at) && below.is_text && (fill_gaps || is_merged)
    }

    /// The index of the first row of the header, and the number of its rows.
    fn header(&self) -> Option<(usize, u8)> {
        let (mut at, first) = self
            .rows
            .iter()
            .enumerate()
            .find(|(_, row)| self.is_wide(row))?;
        // A wide remark is narrower than the header, or has a date or a number, or an empty row
        // ends it.
        let is_better = |&later: &usize| {
            let Some([above, row]) = self.rows.get(later - 1..=later) else {
                return false;
            };
            self.is_above_values(later)
                && row.own == self.width
                && (row.own > first.own || !first.is_text || !row.follows(above))
        };

        if !self.is_above_values(at) {
            at = (at + 1..self.rows.len() / 2 + 2)
                .find(is_better)
                .unwrap_or(at);
        }
        // A header is narrow if some columns have no name, such as a pandas index.
        if at > 0
            && self.row_matches(at, |row| !row.is_text)
            && self.has_names(at - 1)
            && self.row_matches(at - 1, |row| row.own * 2 >= self.width)
        {
            at -= 1;
        }

        Some(match at.checked_sub(1) {
            _ if self.is_pair(at) => (at, 2),
            Some(above) if self.is_pair(above) => (above, 2),
            _ => (at, 1),
        })
    }

    fn remarks(&self, at: usize, count: u8) -> Vec<String> {
        let below = at + usize::from(count);
        let (Some(header @ [first, ..]), Some(records)) =
            (self.rows.get(at..below), self.rows.get(below..))
        else {
            return Vec::new();
        };

        let (row, mut remarks) = (first.number + 1, Vec::new());
        if count > 1 {
            remarks.push(format!(
                "the header seems to be in rows {row} and {}; if not, change \
                 `range=` and `header=`",
                row + 1
            ));
        } else if at > 0 || self.is_above_values(below) {
            remarks.push(format!(
                "the header seems to be in row {row}; if not, change `range=`"
            ));
        }

        let used: BTreeSet<u32> = records
            .iter()
            .flat_map(|record| &record.columns)
            .copied()
            .collect();
        let unnamed: Vec<String> = used
            .into_iter()
            .filter(|column| header.iter().all(|names| !names.columns.contains(column)))
            .map(column_letters)
            .collect();
        if !unnamed.is_empty() {
            remarks.push(format!(
                "columns without a name are not read: {}",
                unnamed.join(", ")
            ));
        }
        remarks
    }
}

/// Finds the header below titles and remarks. Without a `name`, it chooses the first sheet that is
/// not hidden.
///
/// # Errors
/// When the workbook cannot be read, or does not have the sheet.
pub fn detect_sheet(path: &Path, name: Option<&str>) -> Result<DetectedSheet, StorageError> {
    let file = DataFile::at(path, Compression::Auto)?;
    let sheet = SheetOptions {
        name: name.map(str::to_owned),
        ..SheetOptions::default()
    };

    with_workbook(
        ("sample", &file.name, &sheet),
        text::read_decompressed("sample", &file, MAX_FILE + 1)?,
        |workbook| {
            let (mut rows, mut total) = (Vec::new(), None);
            walk(workbook, &sheet, MergedCells::Fill, &mut |number, row| {
                let is_total = |text: &str| {
                    TOTALS
                        .iter()
                        .any(|word| text.trim().trim_end_matches(':').eq_ignore_ascii_case(word))
                };
                if row.values().next().is_some_and(
                    |found| matches!(found.value, SheetValue::Text(text) if is_total(text)),
                ) {
                    total = Some(number);
                }
                if rows.len() < ROWS {
                    rows.push(SampledRow::of(number, row));
                }
                Ok(true)
            })?;

            let start = SheetSample {
                width: rows.iter().map(|row| row.own).max().unwrap_or(0),
                rows,
            };
            let (at, count) = start.header().unwrap_or((0, 1));
            let first_row = start.rows.get(at).map_or(0, |row| row.number);
            let mut remarks = start.remarks(at, count);
            remarks.extend(total.filter(|row| *row >= first_row + u32::from(count)).map(|row| {
            format!("row {} looks like a total, but it is read as a record; end the table with \
                 `range=` or `stop_at_empty=true`", row + 1)
        }));
            let mut others = workbook.visible_sheets()?;

            // The order of several sheets changes more easily than their names.
            let name = sheet
                .name
                .clone()
                .or_else(|| others.first().filter(|_| others.len() > 1).cloned());
            others.retain(|other| {
                name.as_ref()
                    .is_some_and(|name| name.to_lowercase() != other.to_lowercase())
            });

            let range = CellRange {
                first_row: if at > 0 { first_row } else { 0 },
                ..CellRange::ALL
            };
            Ok(DetectedSheet {
                sheet: SheetOptions {
                    name,
                    range,
                    header: count,
                    ..SheetOptions::default()
                },
                others,
                remarks,
            })
        },
    )
}
