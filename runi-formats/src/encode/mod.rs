//! The interface of the output formats.

pub(crate) mod block;
pub(crate) mod cell_text;
pub mod columns;
mod offsets;
pub(crate) mod output;

pub use output::{EncodedFile, HashingOutput};

use arrow::array::ArrayRef;
use arrow::datatypes::FieldRef;
use arrow::error::ArrowError;
use parquet::errors::ParquetError;
use runi_io::display::{OutOfRange, check_range};
use runi_io::{StorageError, library_message};
use std::error::Error;
use std::io;
use std::path::Path;

/// Writes columns to one file.
pub trait FileEncoder: Send {
    /// Whether [`FileEncoder::write`] accepts views for text and binary columns.
    fn accepts_views(&self) -> bool {
        false
    }

    /// Encodes `rows` rows. The columns have the types of the encoder's fields.
    fn write(&mut self, columns: Vec<ArrayRef>, rows: usize) -> Result<(), EncodeError>;

    /// Completes the file and syncs it to the disk.
    fn finish(self: Box<Self>) -> Result<EncodedFile, EncodeError>;
}

/// Prepares columns for a format that writes dates and times as text.
///
/// # Errors
/// When a date or time is out of range.
pub fn text_columns(
    fields: &[FieldRef],
    columns: Vec<ArrayRef>,
) -> Result<Vec<ArrayRef>, EncodeError> {
    let prepare = |(field, column): (&FieldRef, ArrayRef)| -> Result<ArrayRef, EncodeError> {
        check_range(Some(field.name().as_str()), &column)?;
        Ok(offsets::for_text(column)?)
    };
    fields.iter().zip(columns).map(prepare).collect()
}

/// An encoding error. [`EncodeError::at`] adds the name and the path of the sink.
#[derive(Debug)]
pub enum EncodeError {
    Io(io::Error),
    /// The format does not support the rows.
    Unsupported(String),
    /// The encoding cannot represent a character in this column.
    NotEncodable(String),
    Plugin(Box<runi_plugin::PluginError>),
}

impl EncodeError {
    pub fn at(self, sink: &str, path: &Path) -> StorageError {
        match self {
            Self::Io(source) => StorageError::Io {
                action: "write",
                path: path.to_owned(),
                source,
            },
            Self::NotEncodable(column) => StorageError::NotEncodable {
                sink: sink.to_owned(),
                column,
            },
            Self::Plugin(error) => StorageError::Plugin {
                reading: None,
                error,
            },
            Self::Unsupported(message) => StorageError::sink(sink, message),
        }
    }

    /// Libraries box the errors of the operating system. Unbox them, so that a full disk is
    /// reported as an I/O error.
    fn from_source(source: Box<dyn Error + Send + Sync>) -> Self {
        match source.downcast::<io::Error>() {
            Ok(error) => Self::Io(*error),
            Err(other) => Self::Unsupported(library_message(&*other)),
        }
    }
}

impl From<io::Error> for EncodeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<OutOfRange> for EncodeError {
    fn from(error: OutOfRange) -> Self {
        Self::Unsupported(error.to_string())
    }
}

impl From<ArrowError> for EncodeError {
    fn from(error: ArrowError) -> Self {
        match error {
            ArrowError::IoError(_, source) => Self::Io(source),
            ArrowError::ExternalError(source) => Self::from_source(source),
            other => Self::Unsupported(library_message(&other)),
        }
    }
}

impl From<ParquetError> for EncodeError {
    fn from(error: ParquetError) -> Self {
        match error {
            ParquetError::External(source) => Self::from_source(source),
            other => Self::Unsupported(library_message(&other)),
        }
    }
}
