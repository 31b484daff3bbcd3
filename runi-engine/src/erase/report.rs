//! The result of an erasure. Reports never contain values that identify the subject.

use crate::error::EngineError;
use runi_io::connector::ErasureMatches;
use serde::Serialize;
use std::io::Write;
use std::path::Path;

/// The erasure audit log, in `.runi`.
const LOG: &str = "erasures.jsonl";

/// The audit record of one erasure.
#[derive(Debug, Serialize)]
pub struct ErasureReport {
    /// A UUIDv7.
    pub id: String,
    /// RFC 3339, UTC.
    pub started_at: String,
    /// `Contract.field`.
    pub subject: String,
    pub environment: String,
    /// Whether this was a dry run.
    pub is_preview: bool,
    /// The keys that were followed to find related rows, as `Contract.field`.
    pub keys: Vec<String>,
    pub locations: Vec<ErasureTargetReport>,
    /// Problems that are not specific to one target.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_reached: Vec<String>,
    /// Descriptions of other locations that may hold the subject's data.
    pub not_searched: Vec<String>,
}

/// The role of a searched location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureTargetKind {
    Output,
    Quarantine,
    /// No scenario writes it, so it is only searched.
    Source,
}

/// What an erasure found and deleted in one location.
#[derive(Debug, Serialize)]
pub struct ErasureTargetReport {
    pub kind: ErasureTargetKind,
    /// A `*` stands for all intervals or runs.
    pub path: String,
    pub found: ErasureMatches,
    /// The rows that were removed, including old ones.
    pub removed: u64,
    /// Reasons why some of the subject's data may remain, each with a remedy.
    pub problems: Vec<String>,
    pub notes: Vec<String>,
}

impl ErasureTargetReport {
    pub(super) fn new(kind: ErasureTargetKind, path: &str) -> Self {
        Self {
            kind,
            path: path.to_owned(),
            found: ErasureMatches::default(),
            removed: 0,
            problems: Vec::new(),
            notes: Vec::new(),
        }
    }
}

impl ErasureReport {
    /// Whether every target was reached.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.not_reached.is_empty()
            && self
                .locations
                .iter()
                .all(|target| target.problems.is_empty())
    }

    /// Adds the report to `.runi/erasures.jsonl`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn record(&self, root: &Path) -> Result<(), EngineError> {
        let path = runi_state::writable_path(root, LOG)?;
        let line = serde_json::to_string(self)
            .map_err(EngineError::context("cannot record the erasure"))?
            + "\n";
        let file = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path);
        file.and_then(|mut file| {
            file.write_all(line.as_bytes())
                .and_then(|()| file.sync_data())
        })
        .map_err(EngineError::io("write", &path))
    }
}
