//! Reads a table of a workbook.
//!
//! ```text
//! workbook, ods   the cells of a sheet, row by row
//! selection       the sheets of a source
//! table           the range, merged cells, and the header
//! value           the text of a cell, for the type of its field
//! detect          the arguments that `runi contract gen` proposes
//! ```
//!
//! The rows become lines of text, so that they are converted, quarantined and replayed like those
//! of CSV. Each row of the sheet is one line, and tabs separate its cells, which have the escapes
//! of JSON.

mod common;
mod detect;
mod general_format;
mod ods;
mod selection;
mod table;
mod value;
mod workbook;

pub use common::DetectedSheet;
pub(crate) use common::is_error;
pub use detect::detect_sheet;

use crate::path_columns;
use crate::text::{
    self, Framing, RecordRejection, RecordSpan, SpecialBytes, TextFile, TextFormat, TextReader,
    text_schema,
};
use crate::typed::guarded;
use arrow::datatypes::{DataType, Schema};
use bytes::Bytes;
use runi_io::StorageError;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::rows::RawCell;
use runi_io::source::drift::{self, ColumnMatch};
use runi_io::source::{
    DataFile, LineConverter, LineReader, NameIndex, OpenSource, ReadDecompressed, ReadOptions,
    SchemaDrift, SourceSpec, contract_schema,
};
use runi_model::diagnostics::run::BAD_INPUT;
use runi_model::diagnostics::shapes::{NO_SHEET, PROTECTED_WORKBOOK, WORKBOOK_TOO_LARGE};
use runi_model::ir::{SheetOptions, ValueNotation};
use selection::SelectedSheet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use workbook::Workbook;

/// The maximum size of a workbook. The compressed file stays in memory for random access.
const MAX_FILE: usize = 512 << 20;

/// The maximum text size of one row, in bytes.
const MAX_ROW: usize = 16 << 20;

/// Why a workbook cannot be read.
#[derive(Debug)]
enum WorkbookError {
    /// A phrase that continues the sentence after the name of the file.
    Foreign(&'static str),
    /// The errors of parsers can quote cells, so they are not shown.
    Damaged,
    Password,
    /// Which limit the workbook exceeds, as a clause.
    TooLarge(&'static str),
    /// The names of the sheets that it has.
    NoSheet(Vec<String>),
    /// The source names no sheet, but another one has the same header as the first.
    SeveralSheets,
}

const LONG_ROW: WorkbookError = WorkbookError::TooLarge("a row has more than 16 MiB of text");

impl WorkbookError {
    fn at(self, source: &str, file: &str, sheet: &SheetOptions) -> StorageError {
        let (code, message) = match self {
            Self::Foreign(message) => (BAD_INPUT, message.to_owned()),
            Self::Damaged => (
                BAD_INPUT,
                "is damaged or truncated; get it again, or open it and save it as `.xlsx`"
                    .to_owned(),
            ),
            Self::Password => (
                PROTECTED_WORKBOOK,
                "is encrypted with a password; save a copy without the password".to_owned(),
            ),
            Self::TooLarge(limit) => (
                WORKBOOK_TOO_LARGE,
                format!("is too large: {limit}; divide it, or export the sheet as CSV"),
            ),
            Self::SeveralSheets => (
                NO_SHEET,
                "has several sheets with the same header; read all of them with `sheet=\"*\"`, \
                 or name one with `sheet=`"
                    .to_owned(),
            ),
            Self::NoSheet(names) => {
                let wanted = sheet.name.as_ref().map_or_else(
                    || "that is not hidden".to_owned(),
                    |name| format!("`{name}`"),
                );
                let known = if names.is_empty() {
                    String::new()
                } else {
                    format!(
                        ": it has `{}`",
                        drift::shortened(&names).replace(", ", "`, `")
                    )
                };
                (
                    NO_SHEET,
                    format!("has no sheet {wanted}{known}; name one of its sheets with `sheet=`"),
                )
            }
        };

        StorageError::BadShape {
            code: code.id,
            source_name: source.to_owned(),
            file: file.to_owned(),
            message,
        }
    }
}

/// Opens the bytes of a workbook and calls `read`. A panic of a parser becomes an error.
fn with_workbook<T>(
    (source, file, sheet): (&str, &str, &SheetOptions),
    bytes: Vec<u8>,
    read: impl FnOnce(&mut Workbook) -> Result<T, WorkbookError>,
) -> Result<T, StorageError> {
    guarded(source, file, || {
        let workbook = if bytes.len() > MAX_FILE {
            Err(WorkbookError::TooLarge("it has more than 512 MiB"))
        } else {
            Workbook::open(Bytes::from(bytes))
        };
        workbook
            .and_then(|mut workbook| read(&mut workbook))
            .map_err(|problem| problem.at(source, file, sheet))
    })
}

/// Reads the header of each workbook, and matches the columns by name.
pub(crate) fn open(
    spec: &SourceSpec<'_>,
    sheet: &SheetOptions,
    mut files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    // Excel creates such a lock file while a workbook is open.
    files.retain(|file| {
        !file
            .name
            .rsplit('/')
            .next()
            .is_some_and(|name| name.starts_with("~$"))
    });

    let (several, mut drifts, mut opened) = (files.len() > 1, Vec::new(), Vec::new());
    let mut schema = spec.contract.map(contract_schema);
    let is_sensitive = spec.has_sensitive_fields();
    for file in files {
        let sheets = with_workbook(
            (spec.name, &file.name, sheet),
            text::read_decompressed(spec.name, &file, MAX_FILE + 1)?,
            |workbook| {
                selection::select(workbook, sheet, spec).map_err(|problem| match problem {
                    // A sheet name can contain personal data.
                    WorkbookError::NoSheet(_) if is_sensitive => WorkbookError::NoSheet(Vec::new()),
                    other => other,
                })
            },
        )?;

        let names = all_columns(&sheets);
        let schema = schema.get_or_insert_with(|| text_schema(&names));
        let matched = match_columns(spec, schema, &names);
        let in_path = path_columns::values(spec, &file, |name| {
            names.iter().any(|column| column == name)
        });

        for selected in &sheets {
            let label = match &selected.options.name {
                Some(name) if sheets.len() > 1 && !is_sensitive => format!("{}#{name}", file.name),
                _ => file.name.to_string(),
            };
            let drift = sheet_drift(spec, schema, &label, selected)?.into_iter();
            let drift = drift.filter(|drift| path_columns::remains(drift, &in_path));
            drifts.extend(drift.map(|drift| drift.in_file(several || sheets.len() > 1, &label)));
        }

        if spec.needs(&in_path) {
            let ty = |field: &Option<usize>| {
                field
                    .and_then(|at| schema.fields().get(at))
                    .map_or(DataType::Utf8View, |f| f.data_type().clone())
            };
            let types: Vec<DataType> = matched.fields.iter().map(ty).collect();
            let sheets = sheets.into_iter();
            let plan = WorkbookPlan {
                sheets: sheets
                    .map(|it| SheetPlan::new(it, &names, &types))
                    .collect(),
                options: sheet.clone(),
                notation: spec.location.notation(),
            };

            let nulls = sheet.nulls.clone();
            let width = schema.fields().len();
            let format = SheetFormat {
                names,
                targets: matched.fields,
                names_are_data: matched.names_are_data,
                nulls,
                width,
            };
            let file = file.with_reading(|reading| reading.converter = Some(Arc::new(plan)));
            opened.push(TextFile {
                file,
                format,
                has_header: false,
                has_one_column: false,
                in_path,
            });
        }
    }

    let schema = schema.unwrap_or_else(|| Arc::new(Schema::empty()));
    let drift = drift::check(spec, drifts)?;
    Ok(TextReader::new(spec.name, schema, opened, Framing::Lines, options).into_source(drift))
}

/// The cells of each line: the columns of the first sheet, those that only later sheets have, and
/// the field for the name of the sheet.
fn all_columns(sheets: &[SelectedSheet]) -> Vec<String> {
    let mut names = Vec::new();
    for sheet in sheets {
        for (position, name) in sheet.column_names().enumerate() {
            let earlier = sheet.column_names().take(position).filter(|it| *it == name);
            if names.iter().filter(|it| *it == name).count() <= earlier.count() {
                names.push(name.clone());
            }
        }
    }

    let name_field = sheets.first().and_then(|it| it.options.name_field.clone());
    if !names.is_empty() {
        names.extend(name_field.filter(|field| !names.contains(field)));
    }
    names
}

/// Compares the header of one sheet with the contract. `label` names the sheet in errors.
fn sheet_drift(
    spec: &SourceSpec<'_>,
    schema: &Schema,
    label: &str,
    sheet: &SelectedSheet,
) -> Result<Vec<SchemaDrift>, StorageError> {
    let names: Vec<String> = sheet.column_names().cloned().collect();
    check_unique_columns(spec, label, &names)?;

    let mut matched = match_columns(spec, schema, &names);
    if spec.contract.is_some() && !names.is_empty() && matched.fields.iter().all(Option::is_none) {
        let message = format!(
            "has no field of the contract in its header, which ends in row {}; say where the \
             table is with `sheet=`, `range=` and `header=`, which `runi contract gen` finds for \
             a file",
            sheet.header.first_row
        );
        return Err(spec.bad_input(label, message));
    }

    let name_field = sheet.options.name_field.as_ref();
    matched.drift.retain(
        |drift| !matches!(drift, SchemaDrift::Missing { field, .. } if Some(field) == name_field),
    );
    Ok(matched.drift)
}

/// Columns that the contract does not read may repeat.
fn check_unique_columns(
    spec: &SourceSpec<'_>,
    label: &str,
    names: &[String],
) -> Result<(), StorageError> {
    let is_read = |name: &&str| {
        spec.contract
            .is_none_or(|contract| contract.field(name).is_some())
    };
    if let Some(name) = names
        .iter()
        .map(String::as_str)
        .filter(is_read)
        .collect::<NameIndex>()
        .duplicate()
    {
        return Err(spec.bad_input(
            label,
            format!("has the column `{name}` twice; if the header has two rows, write `header=2`"),
        ));
    }
    Ok(())
}

fn match_columns(spec: &SourceSpec<'_>, schema: &Schema, names: &[String]) -> ColumnMatch {
    match spec.contract {
        Some(_) if names.is_empty() => ColumnMatch {
            drift: vec![SchemaDrift::NoHeader],
            ..ColumnMatch::default()
        },
        Some(contract) => ColumnMatch::by_name(contract, names),
        None => ColumnMatch {
            fields: names
                .iter()
                .map(|name| schema.index_of(name).ok())
                .collect(),
            ..ColumnMatch::default()
        },
    }
}

/// Which cells of one workbook become lines.
#[derive(Debug)]
pub(crate) struct WorkbookPlan {
    options: SheetOptions,
    notation: ValueNotation,
    sheets: Vec<SheetPlan>,
}

#[derive(Debug)]
struct SheetPlan {
    options: SheetOptions,
    /// The row below the header, from 0.
    first_row: u32,
    /// Where each cell of a line comes from.
    cells: Vec<CellOrigin>,
}

#[derive(Debug)]
enum CellOrigin {
    /// A column of the sheet, with the type of its field.
    Column(u32, DataType),
    /// The same text in all rows. It is empty for a column that only other sheets have.
    Constant(String),
}

impl SheetPlan {
    /// `names` and `types` describe the cells of a line.
    fn new(sheet: SelectedSheet, names: &[String], types: &[DataType]) -> Self {
        let SelectedSheet { options, header } = sheet;
        let mut columns = header.columns;

        let origin = |(name, ty): (&String, &DataType)| match columns
            .iter()
            .position(|(_, own)| own == name)
        {
            Some(position) => CellOrigin::Column(columns.remove(position).0, ty.clone()),
            None if options.name_field.as_ref() == Some(name) => {
                CellOrigin::Constant(options.name.clone().unwrap_or_default())
            }
            None => CellOrigin::Constant(String::new()),
        };
        Self {
            cells: names.iter().zip(types).map(origin).collect(),
            first_row: header.first_row,
            options,
        }
    }
}

/// The lines of one workbook. The parsers cannot be suspended, so they run on a thread, which exits
/// when the receiver is dropped.
pub(crate) struct SheetLines {
    plan: Arc<WorkbookPlan>,
    parts: Option<Receiver<Result<Vec<u8>, StorageError>>>,
}

impl LineConverter for WorkbookPlan {
    fn open(self: Arc<Self>) -> Box<dyn LineReader> {
        Box::new(SheetLines {
            plan: self,
            parts: None,
        })
    }
}

impl LineReader for SheetLines {
    fn append(
        &mut self,
        source: &Arc<str>,
        file: &Arc<str>,
        stored: ReadDecompressed<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, StorageError> {
        if self.parts.is_none() {
            let mut bytes = Vec::new();
            stored(&mut bytes, MAX_FILE + 1)?;
            let (sender, receiver) = sync_channel(4);
            let plan = Arc::clone(&self.plan);
            let (source, name) = (Arc::clone(source), Arc::clone(file));
            let convert = move || {
                let lines = |workbook: &mut Workbook| {
                    let mut send = |part| sender.send(Ok(part)).is_ok();
                    plan.sheets
                        .iter()
                        .try_for_each(|it| table::lines(workbook, it, &plan.notation, &mut send))
                };
                if let Err(error) = with_workbook((&source, &name, &plan.options), bytes, lines) {
                    let _ = sender.send(Err(error));
                }
            };

            std::thread::Builder::new()
                .name("sheet".to_owned())
                .spawn(convert)
                .map_err(StorageError::io("read", &**file))?;
            self.parts = Some(receiver);
        }

        let Some(Ok(part)) = self.parts.as_ref().map(Receiver::recv) else {
            return Ok(false);
        };
        out.extend(part?);
        Ok(true)
    }
}

/// Splits the lines of one workbook.
#[derive(Debug)]
struct SheetFormat {
    names: Vec<String>,
    /// The field of each column.
    targets: Vec<Option<usize>>,
    names_are_data: bool,
    nulls: Vec<String>,
    /// The number of fields in the schema.
    width: usize,
}

impl SheetFormat {
    fn cells<'a>(
        &'a self,
        data: &'a [u8],
        span: RecordSpan,
    ) -> impl Iterator<Item = CellSpan> + 'a {
        let mut start = span.start as usize;
        span.slice(data)
            .split(|byte| *byte == b'\t')
            .map(move |text| {
                let cell = CellSpan::new(
                    if text.contains(&b'\\') {
                        CellKind::Escaped
                    } else {
                        CellKind::Bare
                    },
                    start,
                    start + text.len(),
                );
                start += text.len() + 1;
                if text.is_empty()
                    || self
                        .nulls
                        .iter()
                        .any(|null| null.as_bytes() == &*cell.value(data, b'"'))
                {
                    CellSpan::NULL
                } else {
                    cell
                }
            })
    }
}

impl TextFormat for SheetFormat {
    fn split(
        &self,
        data: &[u8],
        span: RecordSpan,
        _: SpecialBytes,
        cells: &mut Vec<CellSpan>,
    ) -> Result<(), RecordRejection> {
        let base = cells.len();
        cells.resize(base + self.width, CellSpan::NULL);
        for (cell, field) in self.cells(data, span).zip(&self.targets) {
            if let Some(slot) = field.and_then(|field| cells.get_mut(base + field)) {
                *slot = cell;
            }
        }
        Ok(())
    }

    fn raw(&self, record: &[u8]) -> Vec<RawCell> {
        let raw = |(cell, name): (CellSpan, &String)| RawCell {
            column: name.clone(),
            text: cell.text(record, b'"'),
            json: false,
        };
        self.cells(
            record,
            RecordSpan {
                start: 0,
                end: record.len() as u32,
            },
        )
        .zip(&self.names)
        .map(raw)
        .collect()
    }

    fn names_are_data(&self) -> bool {
        self.names_are_data
    }
}
