//! Writes CSV and other delimited text. Cells are only quoted if necessary, for example because
//! readers would take them for null.
//!
//! In a single-column file, null is an empty line, as in PostgreSQL and DuckDB, so an empty string
//! is always quoted.

use super::charset::Charset;
use crate::encode::cell_text::{ColumnFormatter, PLAIN};
use crate::encode::output::CompressedOutput;
use crate::encode::{EncodeError, EncodedFile, FileEncoder, HashingOutput, text_columns};
use arrow::array::{Array, ArrayRef};
use arrow::datatypes::FieldRef;
use arrow::util::display::FormatOptions;
use runi_model::ir::{CsvDialect, FileOptions};
use std::io::Write as _;

/// The size at which the buffer is written to the output.
const CHUNK: usize = 256 * 1024;

/// Lines end with a line feed on all systems.
pub(crate) struct CsvEncoder {
    output: CompressedOutput,
    dialect: CsvDialect,
    quote: u8,
    null: String,
    /// Whether a cell with this byte is quoted.
    is_special: [bool; 256],
    /// Whether numbers, booleans, dates and times never need quotes.
    plain_is_bare: bool,
    /// `None` for UTF-8.
    charset: Option<Charset>,
    decimal_comma: bool,
    fields: Vec<FieldRef>,
    buffer: Vec<u8>,
}

/// Whether [`CsvEncoder::write_preamble`] writes anything.
pub(crate) fn has_preamble(dialect: &CsvDialect, shape: &FileOptions) -> bool {
    let charset = shape.encoding.as_deref().map(Charset::new);
    dialect.header || charset.is_some_and(|charset| charset.has_mark)
}

impl CsvEncoder {
    pub(crate) fn new(
        output: CompressedOutput,
        dialect: CsvDialect,
        shape: &FileOptions,
        fields: &[FieldRef],
    ) -> Result<Self, EncodeError> {
        let quote = dialect.standard_quote().ok_or_else(|| {
            EncodeError::Unsupported(
                "Runi only reads CSV with `quote=none` or `escape=`".to_owned(),
            )
        })?;

        let charset = shape.encoding.as_deref().map(Charset::new);
        let decimal_comma = shape.notation.decimal_comma;
        let null = dialect.nulls.first().cloned().unwrap_or_default();
        let special = [dialect.delimiter, quote, b'\n', b'\r'];
        let is_special =
            std::array::from_fn(|byte| special.iter().any(|special| usize::from(*special) == byte));
        let plain_is_bare = !decimal_comma
            && dialect.nulls.iter().all(String::is_empty)
            && !special.iter().any(|special| PLAIN.contains(special));

        let buffer = Vec::with_capacity(CHUNK * 2);
        Ok(Self {
            output,
            dialect,
            quote,
            null,
            is_special,
            plain_is_bare,
            charset,
            decimal_comma,
            fields: fields.to_vec(),
            buffer,
        })
    }

    /// Writes the byte order mark and the header line, if the file has them.
    pub(crate) fn write_preamble(&mut self) -> Result<(), EncodeError> {
        if self.charset.is_some_and(|charset| charset.has_mark) {
            self.buffer.extend_from_slice("\u{feff}".as_bytes());
        }

        if self.dialect.header {
            let fields = self.fields.clone();
            for (i, field) in fields.iter().enumerate() {
                self.write_delimiter(i);
                self.check(i, field.name().as_bytes())?;
                self.write_cell(field.name().as_bytes());
            }
            self.buffer.push(b'\n');
        }
        Ok(())
    }

    /// Ends the text, but not the file.
    pub(crate) fn into_output(mut self) -> Result<HashingOutput, EncodeError> {
        self.flush()?;
        Ok(self.output.into_inner()?)
    }

    /// Fails if the encoding cannot represent the string.
    fn check(&self, column: usize, text: &[u8]) -> Result<(), EncodeError> {
        match self.charset {
            Some(charset) if !text.is_ascii() && charset.encode(text).is_none() => {
                Err(EncodeError::NotEncodable(
                    self.fields
                        .get(column)
                        .map(|field| field.name().clone())
                        .unwrap_or_default(),
                ))
            }
            _ => Ok(()),
        }
    }

    fn write_delimiter(&mut self, column: usize) {
        if column > 0 {
            self.buffer.push(self.dialect.delimiter);
        }
    }

    fn write_cell(&mut self, text: &[u8]) {
        let quote = self.quote;
        let is_empty_line = text.is_empty() && self.fields.len() == 1;
        let reads_as_null = is_empty_line
            || text == self.null.as_bytes()
            || self
                .dialect
                .nulls
                .iter()
                .any(|null| null.as_bytes() == text);

        if reads_as_null
            || text.iter().any(|byte| {
                self.is_special
                    .get(usize::from(*byte))
                    .is_some_and(|special| *special)
            })
        {
            self.buffer.push(quote);
            for byte in text {
                if *byte == quote {
                    self.buffer.push(quote);
                }
                self.buffer.push(*byte);
            }
            self.buffer.push(quote);
        } else {
            self.buffer.extend_from_slice(text);
        }
    }

    fn flush(&mut self) -> Result<(), EncodeError> {
        match self.charset.map(|charset| charset.encode(&self.buffer)) {
            None => self.output.write_all(&self.buffer)?,
            Some(Some(bytes)) => self.output.write_all(&bytes)?,
            Some(None) => {
                return Err(EncodeError::Unsupported(
                    "its encoding cannot write the text in `nulls=`".to_owned(),
                ));
            }
        }
        self.buffer.clear();
        Ok(())
    }
}

impl FileEncoder for CsvEncoder {
    fn write(&mut self, columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError> {
        let format_options = FormatOptions::new().with_display_error(false);
        let json = runi_io::json::encoder_options();
        let fields = self.fields.clone();
        let columns = text_columns(&fields, columns)?;

        let mut cells = fields
            .iter()
            .zip(&columns)
            .map(|(field, column)| ColumnFormatter::new(field, column, &format_options, &json))
            .collect::<Result<Vec<_>, _>>()?;
        let nulls: Vec<_> = columns
            .iter()
            .map(|column| column.logical_nulls())
            .collect();

        let mut text = Vec::new();
        for row in 0..rows {
            for (i, (cells, nulls)) in cells.iter_mut().zip(&nulls).enumerate() {
                self.write_delimiter(i);
                if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                    self.buffer.extend_from_slice(self.null.as_bytes());
                    continue;
                }

                let is_bare = self.plain_is_bare && cells.are_plain();
                text.clear();
                if !cells.write(row, if is_bare { &mut self.buffer } else { &mut text }) {
                    return Err(unprintable(fields.get(i)));
                }
                if !is_bare {
                    if self.decimal_comma
                        && fields
                            .get(i)
                            .is_some_and(|field| field.data_type().is_numeric())
                    {
                        text.iter_mut()
                            .filter(|byte| **byte == b'.')
                            .for_each(|point| *point = b',');
                    }
                    self.check(i, &text)?;
                    self.write_cell(&text);
                }
            }

            self.buffer.push(b'\n');
            if self.buffer.len() >= CHUNK {
                self.flush()?;
            }
        }

        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<EncodedFile, EncodeError> {
        self.flush()?;
        Ok(self.output.finish()?)
    }
}

fn unprintable(field: Option<&FieldRef>) -> EncodeError {
    EncodeError::Unsupported(format!(
        "column `{}` contains a value that cannot be written as text",
        field.map_or("?", |field| field.name())
    ))
}
