//! Reads rows in the binary format of PostgreSQL's `copy`: the number of values, and the length and
//! the bytes of each.
//!
//! Most values are sent as text, as in CSV. Some types are sent in binary, which is faster for both
//! sides ([`CopyEncoding`]).

use super::value::CopyEncoding;
use crate::path_columns::PathValues;
use crate::text::{
    Framing, RecordRejection, RecordSpan, SpecialBytes, TextFile, TextFormat, TextReader,
    text_schema,
};
use arrow::datatypes::{DataType, SchemaRef};
use runi_io::StorageError;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::rows::RawCell;
use runi_io::source::drift::{self, ColumnMatch};
use runi_io::source::{
    DataFile, OpenSource, ReadOptions, SchemaDrift, SourceSpec, contract_schema,
};
use runi_model::contract::{Contract, Field};
use std::ops::Range;

/// The columns of a table, compared with the contract.
#[derive(Clone)]
pub struct CopyColumns {
    names: Vec<String>,
    schema: SchemaRef,
    /// The field of each column. `None` if the column is not read.
    targets: Vec<Option<usize>>,
    drift: Vec<SchemaDrift>,
    names_are_data: bool,
    omitted_fields: Vec<String>,
    /// Whether the database enforces all unique keys of the contract.
    pub has_unique_keys: bool,
    /// Whether the query leaves out rows or columns that the scenario does not use. The digest of
    /// its result then changes with the scenario, and so does not identify the table's content.
    pub is_narrowed: bool,
}

impl CopyColumns {
    /// Matches the column names with the contract.
    ///
    /// # Errors
    /// When the contract does not allow the drift.
    pub fn new(spec: &SourceSpec<'_>, names: Vec<String>) -> Result<Self, StorageError> {
        let Some(contract) = spec.contract else {
            let schema = text_schema(&names);
            let targets = (0..names.len()).map(Some).collect();
            return Ok(Self {
                names,
                schema,
                targets,
                drift: Vec::new(),
                names_are_data: false,
                omitted_fields: Vec::new(),
                has_unique_keys: false,
                is_narrowed: false,
            });
        };
        let matched = ColumnMatch::by_name(contract, &names);
        Ok(Self {
            names,
            schema: contract_schema(contract),
            targets: matched.read_fields(contract),
            drift: drift::check(spec, matched.drift)?,
            names_are_data: matched.names_are_data,
            omitted_fields: Vec::new(),
            has_unique_keys: false,
            is_narrowed: false,
        })
    }

    /// The target type of each column. `None` if the column is not read.
    pub fn types(&self) -> impl Iterator<Item = Option<&DataType>> {
        self.targets.iter().map(|target| {
            self.schema
                .fields()
                .get((*target)?)
                .map(|field| field.data_type())
        })
    }

    /// The field of each column in the source's `contract`. `None` if the column is not read.
    pub fn fields<'c>(&self, contract: &'c Contract) -> Vec<Option<&'c Field>> {
        self.targets
            .iter()
            .map(|target| contract.fields.get((*target)?))
            .collect()
    }

    /// Stops reading these fields, which become the reader's
    /// [omitted fields](runi_io::source::SourceReader::omitted_fields).
    pub fn omit(&mut self, fields: &[String]) {
        for target in &mut self.targets {
            target.take_if(|field| fields.contains(self.schema.field(*field).name()));
        }
        self.omitted_fields = fields.to_vec();
    }

    /// Reads rows whose values have these encodings.
    pub fn open(
        self,
        spec: &SourceSpec<'_>,
        encodings: Vec<CopyEncoding>,
        file: DataFile,
        options: &ReadOptions,
    ) -> OpenSource {
        let columns = self.names.into_iter().zip(encodings).zip(self.targets);
        let columns = columns
            .map(|((name, encoding), target)| CopyColumn {
                name,
                encoding,
                target,
            })
            .collect();

        let format = TableRows {
            columns,
            names_are_data: self.names_are_data,
            width: self.schema.fields().len(),
        };
        let file = TextFile {
            file,
            format,
            has_header: false,
            has_one_column: false,
            in_path: PathValues::new(),
        };

        let mut reader = TextReader::new(
            spec.name,
            self.schema,
            vec![file],
            Framing::Lengths,
            options,
        );
        reader.has_unique_keys = self.has_unique_keys;
        reader.omitted_fields = self.omitted_fields;
        reader.is_narrowed = self.is_narrowed;
        reader.into_source(self.drift)
    }
}

#[derive(Debug)]
struct CopyColumn {
    name: String,
    encoding: CopyEncoding,
    target: Option<usize>,
}

#[derive(Debug)]
struct TableRows {
    columns: Vec<CopyColumn>,
    names_are_data: bool,
    /// The number of fields in the schema.
    width: usize,
}

/// The length of the next value, which is negative for null.
#[inline]
fn length(data: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(*data.get(at..)?.first_chunk()?))
}

/// The end of the row that starts at `at`. `None` if it is not complete.
#[inline]
#[must_use]
pub fn row_end(data: &[u8], mut at: usize) -> Option<usize> {
    let values = i16::from_be_bytes(*data.get(at..)?.first_chunk()?);
    at += 2;
    for _ in 0..values {
        at += 4 + usize::try_from(length(data, at)?).unwrap_or(0);
    }
    (at <= data.len()).then_some(at)
}

/// The positions of the values of a row. `None` is null.
fn values(data: &[u8], span: RecordSpan) -> impl Iterator<Item = Option<Range<usize>>> {
    let mut at = span.start as usize + 2;
    let data = data.get(..span.end as usize).unwrap_or(data);
    std::iter::from_fn(move || {
        let start = at + 4;
        let length = usize::try_from(length(data, at)?).ok();
        at = start + length.unwrap_or(0);
        Some(length.map(|length| start..start + length))
    })
}

impl TextFormat for TableRows {
    fn split(
        &self,
        data: &[u8],
        span: RecordSpan,
        _: SpecialBytes,
        cells: &mut Vec<CellSpan>,
    ) -> Result<(), RecordRejection> {
        let base = cells.len();
        cells.resize(base + self.width, CellSpan::NULL);
        let row = cells.get_mut(base..).unwrap_or_default();

        for (value, column) in values(data, span).zip(&self.columns) {
            let Some(value) = value else { continue };
            let is_text = column.encoding == CopyEncoding::Text;
            // A database without an encoding can contain any bytes.
            if is_text && std::str::from_utf8(data.get(value.clone()).unwrap_or_default()).is_err()
            {
                return Err("is not UTF-8".to_owned().into());
            }
            if let Some(slot) = column.target.and_then(|target| row.get_mut(target)) {
                *slot = CellSpan::new(
                    if is_text {
                        CellKind::Quoted
                    } else {
                        CellKind::Binary
                    },
                    value.start,
                    value.end,
                );
            }
        }

        Ok(())
    }

    fn raw(&self, record: &[u8]) -> Vec<RawCell> {
        let values = values(
            record,
            RecordSpan {
                start: 0,
                end: record.len() as u32,
            },
        );
        let cell = |(value, column): (Option<Range<usize>>, &CopyColumn)| {
            let text =
                value.map(|value| column.encoding.text(record.get(value).unwrap_or_default()));
            RawCell {
                column: column.name.clone(),
                text,
                json: false,
            }
        };
        values.zip(&self.columns).map(cell).collect()
    }

    fn is_binary(&self) -> bool {
        true
    }

    fn names_are_data(&self) -> bool {
        self.names_are_data
    }
}
