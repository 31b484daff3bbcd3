//! Reads files that differ from the default: CSV or JSON lines in UTF-8, with values as in ISO 8601
//! and SQL.
//!
//! ```text
//! stored bytes → decompress → encoding → skip → items → records → cells → notation → values
//!                           → sheet ──────────────────↗
//! ```
//!
//! A `LineConversion` turns such a file into UTF-8 lines as it is read, and the text readers do the
//! rest. Plain files have no `FileReadOptions` and bypass these steps.

mod encoding;
mod items;
pub mod notation;

pub use encoding::{DetectedText, detect_text};
pub use notation::notation_hint;

use crate::path_columns::PathValues;
use chrono::{DateTime, SecondsFormat, Utc};
use encoding::Transcoder;
use items::JsonItemSplitter;
use runi_io::StorageError;
use runi_io::redaction::HIDDEN;
use runi_io::rows::RawCell;
use runi_io::source::{DataFile, FileReadOptions, LineConverter, LineReader, ReadDecompressed};
use runi_model::diagnostics::shapes::BAD_DOCUMENT;
use runi_model::ir::FileOptions;
use std::sync::Arc;

/// The number of stored bytes that are converted at a time.
const STEP: usize = 1 << 16;

/// The values of `filename=` and `file_modified=`.
pub(crate) fn file_values(shape: &FileOptions, file: &DataFile) -> PathValues {
    let path = |field: &String| {
        // The value of a partition may be sensitive, and would lose its label in this field.
        let (directories, name) = file
            .name
            .split_at(file.name.rfind('/').map_or(0, |end| end + 1));
        let shown = |directory: &str| {
            directory.split_once('=').map_or_else(
                || directory.to_owned(),
                |(key, _)| format!("{key}={HIDDEN}/"),
            )
        };
        (
            field.clone(),
            Some(
                directories
                    .split_inclusive('/')
                    .map(shown)
                    .chain([name.to_owned()])
                    .collect(),
            ),
        )
    };

    let time = |field: &String| {
        (
            field.clone(),
            file.modified_at()
                .map(|time: DateTime<Utc>| time.to_rfc3339_opts(SecondsFormat::Secs, true)),
        )
    };

    shape
        .filename
        .iter()
        .map(path)
        .chain(shape.file_modified.iter().map(time))
        .collect()
}

/// The entries of `values` that come from [`file_values`]. They are stored with a quarantined
/// record, because the file may be gone at replay.
pub(crate) fn file_cells(file: &DataFile, values: &PathValues) -> Vec<RawCell> {
    let found = file
        .shape()
        .into_iter()
        .flat_map(FileOptions::file_fields)
        .filter_map(|name| values.get_key_value(name));
    found
        .map(|(name, text)| RawCell {
            column: name.clone(),
            text: text.clone(),
            json: false,
        })
        .collect()
}

/// Converts one file to lines of UTF-8.
pub(crate) struct LineConversion {
    source: Arc<str>,
    file: Arc<str>,
    lines: Option<Box<dyn LineReader>>,
    transcoder: Option<Transcoder>,
    /// The number of lines that remain to be skipped.
    skip: u32,
    items: Option<JsonItemSplitter>,
    /// Converted bytes that were not taken yet.
    ready: Vec<u8>,
    is_done: bool,
}

impl LineConversion {
    /// The conversion for a file, or `None` if it needs none.
    pub(crate) fn of(source: &Arc<str>, file: &DataFile) -> Option<Box<Self>> {
        let FileReadOptions { shape, converter } = file.reading.as_deref()?;
        (converter.is_some() || shape.encoding.is_some() || shape.skip > 0 || shape.root.is_some())
            .then(|| {
                Box::new(Self {
                    source: Arc::clone(source),
                    file: Arc::clone(&file.name),
                    lines: converter.clone().map(LineConverter::open),
                    transcoder: shape.encoding.as_deref().map(Transcoder::new),
                    skip: shape.skip,
                    items: shape.root.clone().map(JsonItemSplitter::new),
                    ready: Vec::new(),
                    is_done: false,
                })
            })
    }

    /// Appends up to `n` converted bytes. Fewer mean the end of the file.
    pub(crate) fn append(
        &mut self,
        stored: ReadDecompressed<'_>,
        buffer: &mut Vec<u8>,
        n: usize,
    ) -> Result<usize, StorageError> {
        while self.ready.len() < n && !self.is_done {
            self.is_done = match &mut self.lines {
                Some(lines) => !lines.append(&self.source, &self.file, stored, &mut self.ready)?,
                None => self.convert_text(stored)?,
            };
        }
        let (taken, _) = self.ready.split_at(n.min(self.ready.len()));
        buffer.extend_from_slice(taken);
        Ok(self.ready.drain(..taken.len()).len())
    }

    /// Converts the next part of the file. Returns whether it was the last one.
    fn convert_text(&mut self, stored: ReadDecompressed<'_>) -> Result<bool, StorageError> {
        let mut bytes = Vec::with_capacity(STEP);
        let is_last = stored(&mut bytes, STEP)? < STEP;
        if let Some(transcoder) = &mut self.transcoder {
            bytes = transcoder.decode(&bytes, is_last);
        }

        let mut text = bytes.as_slice();
        while self.skip > 0 && !text.is_empty() {
            let end = memchr::memchr(b'\n', text);
            self.skip -= u32::from(end.is_some());
            text = end.and_then(|end| text.get(end + 1..)).unwrap_or_default();
        }

        match &mut self.items {
            None => self.ready.extend_from_slice(text),
            Some(items) => items
                .convert(text, is_last, &mut self.ready)
                .map_err(|error| StorageError::BadShape {
                    code: BAD_DOCUMENT.id,
                    source_name: self.source.to_string(),
                    file: self.file.to_string(),
                    message: error.to_string(),
                })?,
        }
        Ok(is_last)
    }
}
