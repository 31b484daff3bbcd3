//! Opens a workbook by its content, and reads the cells of a sheet row by row.

use super::value::{NO_VALUE, SheetValue, TRUNCATED};
use super::{LONG_ROW, MAX_ROW, WorkbookError, general_format, ods};
use bytes::Bytes;
use calamine::{
    Data, Dimensions, Reader, SheetType, SheetVisible, Xls, XlsError, XlsOptions, Xlsx, XlsxError,
};
use memchr::memmem;
use runi_model::ir::SHEET_COLUMNS;
use std::collections::HashMap;
use std::io::{Cursor, Read};
use zip::ZipArchive;

/// The maximum number of rows in a sheet, as in LibreOffice's very large spreadsheets.
const SHEET_ROWS: u32 = 1 << 24;

/// The bytes that one `String` record of an `.xls` file has for its characters; see [MS-XLS] 2.4.268.
///
/// [MS-XLS]: https://learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls/
const STRING_RECORD_BYTES: usize = 8221;

pub(super) type WorkbookArchive = ZipArchive<Cursor<Bytes>>;

/// Receives the non-empty cells of a row. Returns whether to continue.
pub(super) type SheetRowCallback<'a> =
    &'a mut dyn FnMut(u32, &[SheetCell]) -> Result<bool, WorkbookError>;

#[derive(Debug, Clone)]
pub(super) struct SheetCell {
    pub(super) column: u32,
    pub(super) value: SheetValue,
    /// The end of the merged area that the cell starts, or its own position.
    pub(super) last_row: u32,
    pub(super) last_column: u32,
}

pub(super) enum Workbook {
    Xlsx(Box<Xlsx<Cursor<Bytes>>>, ArchiveSurvey),
    Xls(Box<Xls<Cursor<Bytes>>>),
    Ods(WorkbookArchive),
}

/// What the parts of an archive contain.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ArchiveSurvey {
    has_merged_cells: bool,
    /// Whether the workbook asks to be calculated when it is opened. XlsxWriter then stores 0 for
    /// each formula.
    is_not_calculated: bool,
    is_encrypted: bool,
}

impl Workbook {
    pub(super) fn open(bytes: Bytes) -> Result<Self, WorkbookError> {
        if bytes.starts_with(b"\xD0\xCF\x11\xE0") {
            return Self::open_compound(bytes);
        }
        if !bytes.starts_with(b"PK") {
            return Err(WorkbookError::Foreign(
                match bytes
                    .strip_prefix(b"\xEF\xBB\xBF")
                    .unwrap_or(&bytes)
                    .trim_ascii_start()
                    .first()
                {
                    None => "is empty; get the whole workbook again",
                    Some(b'<') => {
                        "is HTML or XML, and not a workbook; open it, and save it as `.xlsx`"
                    }
                    Some(_) => "is not a workbook; if it is text, read it with `type=csv`",
                },
            ));
        }

        let mut archive =
            ZipArchive::new(Cursor::new(bytes.clone())).map_err(|_| WorkbookError::Damaged)?;
        let survey = survey(&mut archive, bytes.len() as u64)?;
        let has = |part: &str| archive.index_for_name(part).is_some();
        match () {
            () if survey.is_encrypted => Err(WorkbookError::Password),
            () if has("content.xml") => Ok(Self::Ods(archive)),
            () if has("xl/workbook.bin") => Err(WorkbookError::Foreign(
                "is a binary workbook; open it, and save it as `.xlsx`",
            )),
            () if !has("[Content_Types].xml") => Err(WorkbookError::Foreign(
                "is a ZIP archive, and not a workbook; unpack it with `unzip`",
            )),
            () => Ok(Self::Xlsx(
                Box::new(Xlsx::new(Cursor::new(bytes)).map_err(|_| WorkbookError::Damaged)?),
                survey,
            )),
        }
    }

    /// The container of `.xls`, and of an encrypted `.xlsx`.
    fn open_compound(bytes: Bytes) -> Result<Self, WorkbookError> {
        // calamine reports a file that cannot be read.
        let normalized = general_format::normalized_xls(&bytes).ok().flatten();
        let bytes = normalized.unwrap_or(bytes);

        let mut options = XlsOptions::default();
        options.max_cells = 10_000_000;
        match Xls::new_with_options(Cursor::new(bytes.clone()), options) {
            Ok(workbook) => Ok(Self::Xls(Box::new(workbook))),
            Err(XlsError::Password) => Err(WorkbookError::Password),
            Err(XlsError::CellLimitExceeded { .. }) => Err(WorkbookError::TooLarge(
                "its sheets span more than 10 million cells",
            )),
            Err(_) if matches!(Xlsx::new(Cursor::new(bytes)), Err(XlsxError::Password)) => {
                Err(WorkbookError::Password)
            }
            Err(_) => Err(WorkbookError::Damaged),
        }
    }

    pub(super) fn is_1904(&self) -> bool {
        match self {
            Self::Xlsx(workbook, _) => workbook.has_1904_epoch(),
            Self::Xls(workbook) => workbook.has_1904_epoch(),
            Self::Ods(_) => false,
        }
    }

    /// The names of the sheets with cells, and whether they are visible.
    fn sheets(&mut self) -> Result<Vec<(String, bool)>, WorkbookError> {
        let sheets = match self {
            Self::Xlsx(workbook, _) => workbook.sheets_metadata(),
            Self::Xls(workbook) => workbook.sheets_metadata(),
            Self::Ods(archive) => return ods::sheets(archive),
        };
        let with_cells = sheets
            .iter()
            .filter(|sheet| sheet.typ == SheetType::WorkSheet);
        Ok(with_cells
            .map(|sheet| (sheet.name.clone(), sheet.visible == SheetVisible::Visible))
            .collect())
    }

    pub(super) fn visible_sheets(&mut self) -> Result<Vec<String>, WorkbookError> {
        Ok(self
            .sheets()?
            .into_iter()
            .filter_map(|(name, is_visible)| is_visible.then_some(name))
            .collect())
    }

    /// The exact name of a sheet, or of the first visible one.
    pub(super) fn find_sheet(&mut self, name: Option<&str>) -> Result<String, WorkbookError> {
        let sheets = self.sheets()?;
        let is_wanted = |(own, is_visible): &&(String, bool)| {
            name.map_or(*is_visible, |name| {
                name.trim().to_lowercase() == own.trim().to_lowercase()
            })
        };
        let Some((name, _)) = sheets
            .iter()
            .find(|(own, _)| Some(own.as_str()) == name)
            .or_else(|| sheets.iter().find(is_wanted))
        else {
            return Err(WorkbookError::NoSheet(
                sheets.into_iter().map(|(name, _)| name).collect(),
            ));
        };
        Ok(name.clone())
    }

    /// Calls `each` with the rows of a sheet. Without a name, reads the first visible sheet.
    pub(super) fn rows(
        &mut self,
        name: Option<&str>,
        each: SheetRowCallback<'_>,
    ) -> Result<(), WorkbookError> {
        let name = &self.find_sheet(name)?;

        let mut rows = SheetRowCollector {
            each,
            number: 0,
            cells: Vec::new(),
            size: 0,
        };
        let has_ended = match self {
            Self::Xlsx(workbook, survey) => xlsx_cells(workbook, *survey, name, &mut rows)?,
            Self::Xls(workbook) => xls_cells(workbook, name, &mut rows)?,
            Self::Ods(archive) => ods::cells(archive, name, &mut rows)?,
        };

        if has_ended {
            rows.flush().map(drop)
        } else {
            Ok(())
        }
    }
}

/// Decompresses and discards every entry, because the sizes that an archive declares cannot be
/// trusted.
fn survey(archive: &mut WorkbookArchive, stored: u64) -> Result<ArchiveSurvey, WorkbookError> {
    const STEP: u64 = 1 << 18;
    /// Longer than the words that are searched, which may cross the end of a step.
    const OVERLAP: usize = 32;

    let (mut survey, mut total) = (ArchiveSurvey::default(), 0);
    for at in 0..archive.len() {
        if archive.by_index_raw(at).is_ok_and(|part| part.encrypted()) {
            return Err(WorkbookError::Password);
        }

        let mut part = archive.by_index(at).map_err(|_| WorkbookError::Damaged)?;
        let name = String::from_utf8_lossy(part.name_raw()).to_ascii_lowercase();
        let (mut bytes, mut size) = (Vec::new(), 0);
        loop {
            let read = part
                .by_ref()
                .take(STEP)
                .read_to_end(&mut bytes)
                .map_err(|_| WorkbookError::Damaged)? as u64;
            (total, size) = (total + read, size + read);
            if total > (32 << 20) + 100 * stored {
                return Err(WorkbookError::TooLarge(
                    "it unpacks to more than 100 times its size",
                ));
            }
            if size > 512 << 20
                && (name.ends_with("sharedstrings.xml") || name.ends_with("styles.xml"))
            {
                return Err(WorkbookError::TooLarge(
                    "its strings or its styles have more than 512 MiB",
                ));
            }

            let has = |word: &str| memmem::find(&bytes, word.as_bytes()).is_some();
            survey.has_merged_cells |= has("mergeCell");
            survey.is_not_calculated |=
                name.ends_with("workbook.xml") && has("fullCalcOnLoad=\"1\"");
            survey.is_encrypted |= name == "meta-inf/manifest.xml" && has("encryption-data");
            if read < STEP {
                break;
            }
            bytes.drain(..bytes.len() - OVERLAP);
        }
    }

    Ok(survey)
}

/// Groups the cells of a sheet into rows.
pub(super) struct SheetRowCollector<'a> {
    each: SheetRowCallback<'a>,
    number: u32,
    cells: Vec<SheetCell>,
    size: usize,
}

impl SheetRowCollector<'_> {
    /// Adds the next cell. Returns whether more are wanted.
    pub(super) fn push(&mut self, row: u32, cell: SheetCell) -> Result<bool, WorkbookError> {
        if row >= SHEET_ROWS || cell.column.max(cell.last_column) >= SHEET_COLUMNS {
            return Err(WorkbookError::TooLarge(
                "a cell is beyond column XFD or row 16,777,216",
            ));
        }
        if row < self.number {
            return Err(WorkbookError::Damaged);
        }
        if row > self.number && !self.flush()? {
            return Ok(false);
        }
        self.number = row;
        self.size += cell.value.size();
        self.cells.push(cell);
        if self.size > MAX_ROW {
            Err(LONG_ROW)
        } else {
            Ok(true)
        }
    }

    fn flush(&mut self) -> Result<bool, WorkbookError> {
        let proceed = self.cells.is_empty() || (self.each)(self.number, &self.cells)?;
        self.cells.clear();
        self.size = 0;
        Ok(proceed)
    }
}

/// The ends of the merged areas, by their first cells.
struct MergedAreas(HashMap<(u32, u32), (u32, u32)>);

impl MergedAreas {
    fn new(areas: Vec<Dimensions>) -> Self {
        Self(
            areas
                .into_iter()
                .map(|area| (area.start, area.end))
                .collect(),
        )
    }

    fn cell(&self, position: (u32, u32), value: SheetValue) -> SheetCell {
        let (last_row, last_column) = self.0.get(&position).copied().unwrap_or(position);
        SheetCell {
            column: position.1,
            value,
            last_row,
            last_column,
        }
    }
}

fn value(data: Data) -> Option<SheetValue> {
    Some(match data {
        Data::String(text) if text.is_empty() => return None,
        Data::String(text) | Data::DurationIso(text) => SheetValue::Text(text),
        Data::Int(number) => SheetValue::Number(number as f64),
        Data::Float(number) => SheetValue::Number(number),
        Data::Bool(value) => SheetValue::Boolean(value),
        Data::DateTime(days) if days.is_duration() => SheetValue::Duration(days.as_f64()),
        Data::DateTime(days) => SheetValue::Serial(days.as_f64()),
        Data::DateTimeIso(text) => SheetValue::Iso(text),
        Data::Error(error) => SheetValue::Error(error.to_string()),
        Data::Empty => return None,
    })
}

/// Feeds the cells of a sheet to `rows`. Returns whether the end of the sheet was reached.
fn xlsx_cells(
    workbook: &mut Xlsx<Cursor<Bytes>>,
    survey: ArchiveSurvey,
    name: &str,
    rows: &mut SheetRowCollector<'_>,
) -> Result<bool, WorkbookError> {
    let areas = if survey.has_merged_cells {
        workbook
            .merge_cells_by_sheet_name(name)
            .map_err(|_| WorkbookError::Damaged)?
    } else {
        Vec::new()
    };
    let areas = MergedAreas::new(areas);
    let general =
        general_format::xlsx_positions(workbook, name).map_err(|_| WorkbookError::Damaged)?;
    let mut cells = workbook
        .worksheet_cells_reader(name)
        .map_err(|_| WorkbookError::Damaged)?;

    while let Some(cell) = cells
        .next_cell_with_formula_metadata()
        .map_err(|_| WorkbookError::Damaged)?
    {
        let data = match Data::from(cell.value) {
            Data::DateTime(days) if general.contains(&cell.pos) => Data::Float(days.as_f64()),
            data => data,
        };
        let is_zero = matches!(&data, Data::Float(number) if *number == 0.0)
            || matches!(&data, Data::DateTime(days) if days.as_f64() == 0.0);
        let has_no_value =
            cell.formula.is_some() && (data == Data::Empty || is_zero && survey.is_not_calculated);
        let value = if has_no_value {
            Some(SheetValue::Error(NO_VALUE.to_owned()))
        } else {
            value(data)
        };

        if let Some(value) = value
            && !rows.push(cell.pos.0, areas.cell(cell.pos, value))?
        {
            return Ok(false);
        }
    }

    Ok(true)
}

/// Whether the cached string of a formula fills its record, with one or two bytes per character.
/// calamine ignores the `Continue` records that hold the rest.
fn fills_string_record(text: &str) -> bool {
    [STRING_RECORD_BYTES, STRING_RECORD_BYTES / 2].contains(&text.encode_utf16().count())
}

/// Feeds the cells of a sheet to `rows`. Returns whether the end of the sheet was reached.
fn xls_cells(
    workbook: &mut Xls<Cursor<Bytes>>,
    name: &str,
    rows: &mut SheetRowCollector<'_>,
) -> Result<bool, WorkbookError> {
    let areas = MergedAreas::new(
        workbook
            .merge_cells_by_sheet_name(name)
            .map_err(|_| WorkbookError::Damaged)?,
    );
    let cells = workbook
        .worksheet_range(name)
        .map_err(|_| WorkbookError::Damaged)?;
    let formulas = workbook
        .worksheet_formula(name)
        .map_err(|_| WorkbookError::Damaged)?;

    let (top, left) = cells.start().unwrap_or_default();
    let cells = || {
        cells
            .used_cells()
            .map(|(row, column, data)| ((top + row as u32, left + column as u32), data))
    };
    let formula = |position| {
        formulas
            .get_value(position)
            .filter(|formula| !formula.is_empty())
    };
    let is_empty = |data: &Data| matches!(data, Data::String(text) if text.is_empty());

    // This format requires a cached value, so writers that do not evaluate formulas store an empty
    // string.
    let is_calculated =
        cells().any(|(position, data)| formula(position).is_some() && !is_empty(data));

    for (position, data) in cells() {
        let has_no_value = !is_calculated
            && is_empty(data)
            && formula(position).is_some_and(|formula| !formula.contains("\"\""));
        let is_truncated = formula(position).is_some()
            && matches!(data, Data::String(text) if fills_string_record(text));

        let value = if has_no_value {
            Some(SheetValue::Error(NO_VALUE.to_owned()))
        } else if is_truncated {
            Some(SheetValue::Error(TRUNCATED.to_owned()))
        } else {
            value(data.clone())
        };
        if let Some(value) = value
            && !rows.push(position.0, areas.cell(position, value))?
        {
            return Ok(false);
        }
    }

    Ok(true)
}
