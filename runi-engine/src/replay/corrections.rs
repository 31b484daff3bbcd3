//! Parses exported quarantine records after a user has corrected them.

use super::QuarantineReplay;
use runi_formats::plain::{JsonRecord, json_records};
use std::collections::HashMap;

/// An invalid line in a file of corrected records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct CorrectionError {
    /// The line number, starting at 1.
    pub line: usize,
    pub kind: CorrectionErrorKind,
}

/// Why a corrected record is invalid. The messages never contain cell values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CorrectionErrorKind {
    #[error("this is not a JSON object")]
    NotAnObject,
    #[error("the object needs an `id` and a `record`")]
    MissingKey,
    #[error("the quarantine has no record with this `id`")]
    UnknownId,
    #[error("an earlier line has the same `id`")]
    DuplicateId,
}

impl QuarantineReplay<'_> {
    /// Parses corrected records into the cells of each record ID, as [`Self::run`] expects them.
    ///
    /// `text` is [JSON Lines](https://jsonlines.org) with one `{"id": …, "record": {…}}` object
    /// per line. Other keys, blank lines and a byte order mark are ignored.
    ///
    /// # Errors
    /// At the first line that is malformed, repeats an ID, or has an ID that is neither pending
    /// nor already replayed.
    pub fn parse_corrections(
        &self,
        text: &str,
    ) -> Result<HashMap<String, JsonRecord>, CorrectionError> {
        let mut corrections = HashMap::new();
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            if line.trim().is_empty() {
                continue;
            }
            let error = |kind| CorrectionError {
                line: index + 1,
                kind,
            };

            let (id, cells) = parse_line(line).map_err(error)?;
            let is_pending = self.pending.iter().any(|record| record.id == id);
            if !is_pending && !self.has_replayed(&id) {
                return Err(error(CorrectionErrorKind::UnknownId));
            }
            if corrections.insert(id, cells).is_some() {
                return Err(error(CorrectionErrorKind::DuplicateId));
            }
        }
        Ok(corrections)
    }
}

/// Returns the record's ID and its cells.
fn parse_line(line: &str) -> Result<(String, JsonRecord), CorrectionErrorKind> {
    let entries = parse_object(line).ok_or(CorrectionErrorKind::NotAnObject)?;
    let value = |key: &str| entries.iter().find(|(name, _)| name == key)?.1.clone();

    let cells = value("record").and_then(|record| parse_object(&record));
    value("id")
        .zip(cells)
        .ok_or(CorrectionErrorKind::MissingKey)
}

fn parse_object(text: &str) -> Option<JsonRecord> {
    json_records(text).ok()?.into_iter().next()
}
