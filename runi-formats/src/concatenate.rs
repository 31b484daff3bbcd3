//! Joins the parts of a file, which were encoded separately, without decoding them.
//!
//! Compressed text can be joined too: a gzip file is a series of members
//! ([RFC 1952](https://www.rfc-editor.org/rfc/rfc1952#section-2.2)), and a Zstandard file is a
//! series of frames ([RFC 8878](https://www.rfc-editor.org/rfc/rfc8878#section-3.1)).

use crate::FileEncoding;
use crate::csv::write::{CsvEncoder, has_preamble};
use crate::encode::output::CompressedOutput;
use crate::encode::{EncodeError, EncodedFile, HashingOutput};
use arrow::datatypes::FieldRef;
use runi_io::source::{DataFile, OpenFile};
use runi_model::ir::StorageFormat;
use std::io::{self, BufReader};

/// The size of the reads from a part, in bytes.
pub(crate) const BUFFER: usize = 512 << 10;

impl FileEncoding {
    /// Whether [`FileEncoding::concatenate`] supports this encoding.
    #[must_use]
    pub fn can_concatenate(&self) -> bool {
        self.key.is_none()
            && matches!(
                self.location.format,
                StorageFormat::Csv(_) | StorageFormat::Json { .. } | StorageFormat::Parquet { .. }
            )
    }

    /// Whether a file starts with a header line or a byte order mark, which must not be repeated.
    #[must_use]
    pub fn has_preamble(&self) -> bool {
        match &self.location.format {
            StorageFormat::Csv(dialect) => has_preamble(dialect, &self.location.shape),
            _ => false,
        }
    }

    /// Writes one file with the rows of `parts`, of which there must be at least one.
    ///
    /// The parts are encoded [without a preamble](FileEncoding::without_preamble). The first one may
    /// have it; otherwise `needs_preamble` must be set, and it is written for the columns `fields`.
    ///
    /// # Errors
    /// When a part cannot be read or is truncated, or the output cannot be written.
    pub fn concatenate(
        &self,
        fields: &[FieldRef],
        parts: &[DataFile],
        needs_preamble: bool,
        mut output: HashingOutput,
    ) -> Result<EncodedFile, EncodeError> {
        match &self.location.format {
            StorageFormat::Parquet { .. } => {
                return crate::parquet::concatenate(parts.iter().map(open), output);
            }
            StorageFormat::Csv(dialect) if needs_preamble => {
                let compression = dialect.compression.resolve(&self.location.path);
                let compressed = CompressedOutput::new(output, compression)?;
                let shape = &self.location.shape;
                let mut encoder = CsvEncoder::new(compressed, dialect.clone(), shape, fields)?;
                encoder.write_preamble()?;
                output = encoder.into_output()?;
            }
            _ => {}
        }

        for part in parts {
            let mut bytes = BufReader::with_capacity(BUFFER, open(part)?.reader());
            if io::copy(&mut bytes, &mut output)? != part.bytes {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(output.finish()?)
    }
}

/// A small object then takes one request, even if its footer is read first.
fn open(part: &DataFile) -> io::Result<OpenFile> {
    part.open_range(0..part.bytes, part.bytes)
        .map_err(|error| io::Error::other(error.to_string()))
}
