//! Finds the header and the rows of a table among the cells of a sheet.

use super::value::{CellFormatter, SheetValue};
use super::workbook::{SheetCell, Workbook};
use super::{CellOrigin, LONG_ROW, MAX_ROW, SheetPlan, WorkbookError};
use arrow::datatypes::DataType;
use runi_io::source::SourceSpec;
use runi_model::ir::{MergedCells, SHEET_COLUMNS, SheetOptions, ValueNotation};
use std::collections::BTreeMap;

/// The size at which lines are passed on.
const PART: usize = 1 << 18;

/// A cell of a row.
pub(super) struct FoundCell<'a> {
    pub(super) value: &'a SheetValue,
    /// Whether the value is that of another cell of a merged area.
    pub(super) is_copy: bool,
    /// The last row that the cell covers.
    last_row: u32,
}

pub(super) type SheetRow<'a> = BTreeMap<u32, FoundCell<'a>>;

/// Calls `each` with the cells in the range of each row that has any, until it returns `false`.
pub(super) fn walk(
    workbook: &mut Workbook,
    sheet: &SheetOptions,
    merged: MergedCells,
    each: &mut dyn FnMut(u32, &SheetRow<'_>) -> Result<bool, WorkbookError>,
) -> Result<(), WorkbookError> {
    let mut areas: Vec<SheetCell> = Vec::new();
    workbook.rows(sheet.name.as_deref(), &mut |number, cells| {
        if sheet.range.last_row.is_some_and(|last| number > last) {
            return Ok(false);
        }

        areas.retain(|area| area.last_row >= number);
        let is_area = |cell: &&SheetCell| cell.last_row > number || cell.last_column > cell.column;
        let width = |area: &SheetCell| u64::from(area.last_column.saturating_sub(area.column)) + 1;
        // Areas cannot overlap.
        if areas
            .iter()
            .chain(cells.iter().filter(is_area))
            .map(width)
            .sum::<u64>()
            > SHEET_COLUMNS.into()
        {
            return Err(WorkbookError::Damaged);
        }

        let mut row: SheetRow<'_> = cells
            .iter()
            .map(|cell| {
                (
                    cell.column,
                    FoundCell {
                        value: &cell.value,
                        is_copy: false,
                        last_row: cell.last_row,
                    },
                )
            })
            .collect();

        for (area, is_new) in areas
            .iter()
            .map(|area| (area, false))
            .chain(cells.iter().filter(is_area).map(|area| (area, true)))
        {
            for column in area.column + u32::from(is_new)..=area.last_column {
                let is_label = column == area.column
                    && !matches!(area.value, SheetValue::Number(_) | SheetValue::Duration(_));
                // A covered cell can hold an invisible value.
                match merged == MergedCells::Fill || merged == MergedCells::Labels && is_label {
                    true => row.insert(
                        column,
                        FoundCell {
                            value: &area.value,
                            is_copy: true,
                            last_row: area.last_row,
                        },
                    ),
                    false => row.remove(&column),
                };
            }
        }

        row.retain(|column, _| sheet.range.has_column(*column));
        let proceed = number < sheet.range.first_row
            || row
                .values()
                .all(|found| found.is_copy || found.value.is_blank())
            || each(number, &row)?;

        areas.extend(cells.iter().filter(|cell| cell.last_row > number).cloned());
        if areas.iter().map(|area| area.value.size()).sum::<usize>() > MAX_ROW {
            Err(LONG_ROW)
        } else {
            Ok(proceed)
        }
    })
}

pub(super) struct SheetHeader {
    /// The columns of the sheet that have a name.
    pub(super) columns: Vec<(u32, String)>,
    /// The row below the header, from 0.
    pub(super) first_row: u32,
}

/// The header starts at the first row of the range that is not empty. The names in its rows are
/// joined with spaces.
pub(super) fn header(
    workbook: &mut Workbook,
    sheet: &SheetOptions,
    spec: &SourceSpec<'_>,
) -> Result<SheetHeader, WorkbookError> {
    let formatter = CellFormatter {
        notation: &ValueNotation::default(),
        nulls: &[],
        is_1904: workbook.is_1904(),
    };
    let (mut end, mut size) = (None, 0);
    // The words of each column, and whether it has a cell of its own.
    let mut names: BTreeMap<u32, (Vec<String>, bool)> = BTreeMap::new();

    walk(workbook, sheet, MergedCells::Fill, &mut |number, row| {
        if number >= *end.get_or_insert(number + u32::from(sheet.header.max(1))) {
            return Ok(false);
        }
        for (column, found) in row.iter().filter(|(_, found)| !found.value.is_blank()) {
            size += found.value.size();
            if size > MAX_ROW {
                return Err(LONG_ROW);
            }
            let (words, is_own) = names.entry(*column).or_default();
            words.push(
                formatter
                    .format(found.value, &DataType::Utf8View, (number, *column))
                    .split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" "),
            );
            words.dedup();
            *is_own |= !found.is_copy;
        }
        Ok(true)
    })?;

    if sheet.header == 0 {
        let first = sheet.range.first_column;
        let fields: Vec<String> = match spec.contract {
            Some(contract) => contract
                .fields
                .iter()
                .map(|field| field.name.clone())
                .collect(),
            None => (first..=names.keys().next_back().copied().unwrap_or(first))
                .map(|at| format!("column_{}", at - first + 1))
                .collect(),
        };
        let fields = fields
            .into_iter()
            .filter(|name| spec.location.shape.file_fields().all(|own| own != name));
        return Ok(SheetHeader {
            columns: (first..)
                .take_while(|at| sheet.range.has_column(*at))
                .zip(fields)
                .collect(),
            first_row: 0,
        });
    }

    // A name that is merged over several columns belongs to the first one.
    let columns = names
        .into_iter()
        .filter(|(_, (_, is_own))| *is_own)
        .map(|(column, (words, _))| (column, words.join(" ")));
    Ok(SheetHeader {
        columns: columns.collect(),
        first_row: end.unwrap_or(u32::MAX),
    })
}

/// Passes the lines of the table to `send`, until it returns `false`. Other rows are empty lines,
/// so a line has the number of its row.
pub(super) fn lines(
    workbook: &mut Workbook,
    plan: &SheetPlan,
    notation: &ValueNotation,
    send: &mut dyn FnMut(Vec<u8>) -> bool,
) -> Result<(), WorkbookError> {
    let SheetPlan {
        options: sheet,
        first_row,
        cells,
    } = plan;
    let formatter = CellFormatter {
        notation,
        nulls: &sheet.nulls,
        is_1904: workbook.is_1904(),
    };

    let (mut part, mut lines, mut last_row) = (Vec::new(), 0_u32, 0_u32);
    walk(workbook, sheet, sheet.merged, &mut |number, row| {
        let has_value = |origin: &CellOrigin| match origin {
            CellOrigin::Column(column, _) => row
                .get(column)
                .is_some_and(|found| !found.is_copy && !found.value.is_blank()),
            CellOrigin::Constant(_) => false,
        };
        if number < *first_row || !cells.iter().any(has_value) {
            return Ok(true);
        }
        if sheet.stop_at_empty && lines > 0 && number - 1 > last_row {
            return Ok(false);
        }

        last_row = row
            .values()
            .map(|found| found.last_row)
            .fold(number, u32::max);
        part.resize(part.len() + (number - lines) as usize, b'\n');
        lines = number + 1;

        let start = part.len();
        for (at, origin) in cells.iter().enumerate() {
            part.extend((at > 0).then_some(b'\t'));
            let text = match origin {
                CellOrigin::Column(column, ty) => row
                    .get(column)
                    .map(|found| formatter.format(found.value, ty, (number, *column)))
                    .unwrap_or_default(),
                CellOrigin::Constant(text) => text.into(),
            };
            if text.bytes().all(|byte| byte >= b' ' && byte != b'\\') {
                part.extend_from_slice(text.as_bytes());
            } else {
                let quoted = serde_json::Value::from(text).to_string();
                part.extend_from_slice(
                    quoted
                        .as_bytes()
                        .get(1..quoted.len() - 1)
                        .unwrap_or_default(),
                );
            }
            if part.len() - start > MAX_ROW {
                return Err(LONG_ROW);
            }
        }

        part.push(b'\n');
        Ok(part.len() < PART || send(std::mem::take(&mut part)))
    })?;

    send(part);
    Ok(())
}
