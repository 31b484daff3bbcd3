//! Reads files that differ from the default: CSV or JSON lines in UTF-8, with values as in ISO 8601 and SQL.
//!
//! ```text
//! stored bytes → decompress → encoding → skip → items → records → cells → notation → values
//!                           → sheet ──────────────────↗
//! ```
//!
//! A `Conversion` turns such a file into lines of UTF-8 while it is read, so the readers of text do all the rest. Other files have no
//! `Reading`, and pass none of these steps.

mod encoding;
pub(super) mod fixed;
mod items;
pub mod notation;

pub use encoding::{DetectedText, detect_text};

use super::SourceSpec;
use super::path_columns::PathValues;
use super::sheet::{self, SheetLines};
use crate::connector::DataFile;
use crate::error::EngineError;
use crate::quarantine::HIDDEN;
use crate::rows::RawCell;
use chrono::{DateTime, SecondsFormat, Utc};
use encoding::Transcoder;
use items::Items;
use runi_model::diagnostics::shapes::BAD_DOCUMENT;
use runi_model::ir::{Notation, Shape};
use std::sync::Arc;

/// The number of stored bytes that are converted at a time.
const STEP: usize = 1 << 16;

/// How one file is read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reading {
    pub(super) shape: Shape,
    pub(super) sheet: Option<Arc<sheet::Plan>>,
}

impl DataFile {
    pub(super) fn with_shape(self, spec: &SourceSpec<'_>) -> Self {
        self.with_reading(|reading| {
            reading.shape = Shape {
                notation: spec.location.notation(),
                ..(*spec.location.shape).clone()
            }
        })
    }

    pub(super) fn with_reading(mut self, change: impl FnOnce(&mut Reading)) -> Self {
        change(Arc::make_mut(self.reading.get_or_insert_default()));
        self
    }

    pub(super) fn shape(&self) -> Option<&Shape> {
        self.reading.as_ref().map(|reading| &reading.shape)
    }

    /// `None` for the usual one.
    pub(super) fn notation(&self) -> Option<&Notation> {
        self.shape()
            .map(|shape| &shape.notation)
            .filter(|notation| **notation != Notation::default())
    }

    /// Whether the records are the items of a JSON document. Then they have no lines.
    pub(super) fn is_document(&self) -> bool {
        self.shape().is_some_and(|shape| shape.root.is_some())
    }

    /// Why a record of the converted file is not UTF-8, as a phrase that continues "the record …".
    pub(super) fn invalid_text(&self) -> String {
        match self.shape().and_then(|shape| shape.encoding.as_ref()) {
            Some(encoding) => format!("has bytes that are not valid in the encoding `{encoding}`"),
            None => {
                "is not UTF-8; name its encoding in the source, such as `encoding=\"windows-1252\"`"
                    .to_owned()
            }
        }
    }
}

/// The values of `filename=` and `file_modified=`.
pub(super) fn file_values(shape: &Shape, file: &DataFile) -> PathValues {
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

/// Those of `values` that come from [`file_values`]. They belong to a quarantined record, because a replay cannot ask the file any more.
pub(super) fn file_cells(file: &DataFile, values: &PathValues) -> Vec<RawCell> {
    let found = file
        .shape()
        .into_iter()
        .flat_map(Shape::file_fields)
        .filter_map(|name| values.get_key_value(name));
    found
        .map(|(name, text)| RawCell {
            column: name.clone(),
            text: text.clone(),
            json: false,
        })
        .collect()
}

/// Appends up to this number of decompressed bytes. Fewer mean the end of the file.
pub(super) type Stored<'a> = &'a mut dyn FnMut(&mut Vec<u8>, usize) -> Result<usize, EngineError>;

/// Converts one file to lines of UTF-8.
pub(super) struct Conversion {
    source: Arc<str>,
    file: Arc<str>,
    sheet: Option<SheetLines>,
    transcoder: Option<Transcoder>,
    /// The number of lines that are still to be left out.
    skip: u32,
    items: Option<Items>,
    /// Converted bytes that were not taken yet.
    ready: Vec<u8>,
    is_done: bool,
}

impl Conversion {
    /// `None` if the file needs none.
    pub(super) fn of(source: &Arc<str>, file: &DataFile) -> Option<Box<Self>> {
        let Reading { shape, sheet } = file.reading.as_deref()?;
        (sheet.is_some() || shape.encoding.is_some() || shape.skip > 0 || shape.root.is_some())
            .then(|| {
                Box::new(Self {
                    source: Arc::clone(source),
                    file: Arc::clone(&file.name),
                    sheet: sheet.clone().map(SheetLines::new),
                    transcoder: shape.encoding.as_deref().map(Transcoder::new),
                    skip: shape.skip,
                    items: shape.root.clone().map(Items::new),
                    ready: Vec::new(),
                    is_done: false,
                })
            })
    }

    /// Appends up to `n` converted bytes. Fewer mean the end of the file.
    pub(super) fn append(
        &mut self,
        stored: Stored<'_>,
        buffer: &mut Vec<u8>,
        n: usize,
    ) -> Result<usize, EngineError> {
        while self.ready.len() < n && !self.is_done {
            self.is_done = match &mut self.sheet {
                Some(sheet) => !sheet.append(&self.source, &self.file, stored, &mut self.ready)?,
                None => self.convert_text(stored)?,
            };
        }
        let (taken, _) = self.ready.split_at(n.min(self.ready.len()));
        buffer.extend_from_slice(taken);
        Ok(self.ready.drain(..taken.len()).len())
    }

    /// Converts the next part of the file. Returns whether it was the last one.
    fn convert_text(&mut self, stored: Stored<'_>) -> Result<bool, EngineError> {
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
                .map_err(|message| EngineError::BadShape {
                    code: BAD_DOCUMENT.id,
                    source_name: self.source.to_string(),
                    file: self.file.to_string(),
                    message,
                })?,
        }
        Ok(is_last)
    }
}
