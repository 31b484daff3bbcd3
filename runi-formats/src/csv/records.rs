//! Splits a CSV record into cells.

use crate::text::{
    Quoting, RecordRejection, RecordSpan, SpecialBytes, SplittableFormat, TextFormat,
};
use memchr::{memchr, memchr_iter};
use runi_io::cell::{CellKind, CellSpan};
use runi_io::rows::RawCell;
use runi_model::ir::CsvDialect;

/// Other readers treat a bare carriage return as a line end.
const RETURN: &str = "has a carriage return outside of quotes";

/// The format and the columns of one CSV file.
#[derive(Debug, Clone)]
pub(crate) struct CsvFormat {
    delimiter: u8,
    /// `None` if cells are never quoted.
    quoting: Option<Quoting>,
    /// Whether an empty cell without quotes is null.
    empty_is_null: bool,
    /// The other null markers. They only apply to unquoted cells.
    nulls: Vec<Vec<u8>>,
    /// Whether a record may omit its last cells.
    null_padding: bool,
    columns: Vec<String>,
    /// The field of each column. `None` for unknown columns.
    targets: Vec<Option<usize>>,
    /// Whether the names of unknown columns may be data.
    names_are_data: bool,
    /// The number of fields in the schema.
    width: usize,
}

impl CsvFormat {
    /// The columns and the width are added later.
    pub(crate) fn new(dialect: &CsvDialect, quoting: Option<Quoting>) -> Self {
        let nulls = &dialect.nulls;

        Self {
            delimiter: dialect.delimiter,
            quoting,
            null_padding: dialect.null_padding,
            empty_is_null: nulls.iter().any(String::is_empty),
            nulls: nulls
                .iter()
                .filter(|null| !null.is_empty())
                .map(|null| null.clone().into_bytes())
                .collect(),
            columns: Vec::new(),
            targets: Vec::new(),
            names_are_data: false,
            width: 0,
        }
    }

    pub(crate) fn with_columns(
        self,
        columns: Vec<String>,
        targets: Vec<Option<usize>>,
        names_are_data: bool,
        width: usize,
    ) -> Self {
        Self {
            columns,
            targets,
            names_are_data,
            width,
            ..self
        }
    }

    /// The values of all cells, without quotes.
    pub(crate) fn cell_values(&self, record: &[u8]) -> Vec<Vec<u8>> {
        let mut cell_values = Vec::new();
        self.split_quoted(record, 0, record.len(), |_, cell| {
            cell_values.push(cell.value(record, self.quote()).into_owned())
        });
        cell_values
    }

    /// Whether a record, which may be malformed, has a carriage return outside of quotes.
    pub(crate) fn has_unquoted_return(&self, record: &[u8]) -> bool {
        let returns = |bytes: &[u8]| memchr_iter(b'\r', bytes).count();

        let mut quoted = 0;
        self.split_quoted(record, 0, record.len(), |_, cell| {
            if cell.kind() != CellKind::Bare {
                quoted += returns(cell.bytes(record));
            }
        });
        returns(record) > quoted
    }

    #[inline]
    fn bare_cell(&self, data: &[u8], start: usize, end: usize) -> CellSpan {
        let null = if start == end {
            self.empty_is_null
        } else {
            !self.nulls.is_empty()
                && self
                    .nulls
                    .iter()
                    .any(|null| Some(null.as_slice()) == data.get(start..end))
        };
        if null {
            CellSpan::NULL
        } else {
            CellSpan::new(CellKind::Bare, start, end)
        }
    }

    /// Splits a record that may contain quotes. Returns the number of cells.
    ///
    /// After a closing quote, the next byte is a delimiter: the framer has found all other records
    /// to be malformed.
    fn split_quoted(
        &self,
        data: &[u8],
        start: usize,
        end: usize,
        mut each: impl FnMut(usize, CellSpan),
    ) -> usize {
        let record = data.get(..end).unwrap_or(data);
        let (mut at, mut column) = (start, 0);
        loop {
            let cell_end = if let Some(quoting) = self.quoting
                && record.get(at) == Some(&quoting.quote)
            {
                let (close, has_escapes) = quoting
                    .find_close(record, at + 1)
                    .unwrap_or((record.len(), false));
                let cell_end = (close + 1).min(end);
                let cell = if !has_escapes {
                    CellSpan::new(CellKind::Quoted, at + 1, close)
                } else if quoting.escape == quoting.quote {
                    CellSpan::new(CellKind::Doubled, at, cell_end)
                } else {
                    CellSpan::new(CellKind::Backslashed, at, cell_end)
                };
                each(column, cell);
                cell_end
            } else {
                let cell_end = memchr(self.delimiter, record.get(at..).unwrap_or_default())
                    .map_or(end, |hit| at + hit);
                each(column, self.bare_cell(data, at, cell_end));
                cell_end
            };

            column += 1;
            if cell_end >= end {
                return column;
            }
            at = cell_end + 1;
        }
    }
}

impl SplittableFormat for CsvFormat {
    fn for_split(&self) -> Self {
        self.clone()
    }
}

impl TextFormat for CsvFormat {
    fn split(
        &self,
        data: &[u8],
        span: RecordSpan,
        marks: SpecialBytes,
        cells: &mut Vec<CellSpan>,
    ) -> Result<(), RecordRejection> {
        let base = cells.len();
        cells.resize(base + self.width, CellSpan::NULL);
        let row = cells.get_mut(base..).unwrap_or_default();
        let (start, end) = (span.start as usize, span.end as usize);

        let has_return = marks.returns && memchr(b'\r', span.slice(data)).is_some();
        let mut bare_return = false;
        let mut put = |column: usize, cell: CellSpan| {
            bare_return |= has_return
                && cell.kind() == CellKind::Bare
                && memchr(b'\r', cell.bytes(data)).is_some();
            if let Some(Some(target)) = self.targets.get(column)
                && let Some(slot) = row.get_mut(*target)
            {
                *slot = cell;
            }
        };

        let found = if marks.quotes && memchr(self.quote(), span.slice(data)).is_some() {
            self.split_quoted(data, start, end, put)
        } else {
            let (mut at, mut column) = (start, 0);
            for hit in memchr_iter(self.delimiter, span.slice(data)) {
                put(column, self.bare_cell(data, at, start + hit));
                at = start + hit + 1;
                column += 1;
            }
            put(column, self.bare_cell(data, at, end));
            column + 1
        };

        if bare_return {
            return Err(RETURN.to_owned().into());
        }
        if found == self.columns.len() || self.null_padding && found < self.columns.len() {
            return Ok(());
        }
        let cells = if found == 1 { "cell" } else { "cells" };
        Err(format!("has {found} {cells}, expected {}", self.columns.len()).into())
    }

    fn names_are_data(&self) -> bool {
        self.names_are_data
    }

    fn quote(&self) -> u8 {
        self.quoting.map_or(b'"', |quoting| quoting.quote)
    }

    fn raw(&self, record: &[u8]) -> Vec<RawCell> {
        let mut cells = Vec::with_capacity(self.columns.len());
        self.split_quoted(record, 0, record.len(), |column, cell| {
            let text = cell.text(record, self.quote());
            cells.push(RawCell {
                column: self.columns.get(column).cloned().unwrap_or_default(),
                text,
                json: false,
            });
        });

        if self.null_padding {
            let omitted = self.columns.iter().skip(cells.len());
            cells.extend(omitted.map(|column| RawCell {
                column: column.clone(),
                text: None,
                json: false,
            }));
        }
        cells
    }
}
