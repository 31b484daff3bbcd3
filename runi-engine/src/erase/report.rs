//! What an erasure has found and done. Nothing here has a value that names the person.

use crate::error::EngineError;
use runi_io::connector::ErasureMatches;
use serde::Serialize;
use std::io::Write;
use std::path::Path;

/// The record of all erasures, in `.runi`.
const LOG: &str = "erasures.jsonl";

#[derive(Debug, Serialize)]
pub struct ErasureReport {
    /// A UUID of version 7.
    pub id: String,
    /// RFC 3339, UTC.
    pub started_at: String,
    /// `Contract.field`.
    pub subject: String,
    pub environment: String,
    /// Whether nothing was changed.
    pub is_preview: bool,
    /// The keys by which further rows were searched, as `Contract.field`.
    pub keys: Vec<String>,
    #[serde(rename = "places")]
    pub targets: Vec<ErasureTargetReport>,
    /// The problems that belong to no single target.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_reached: Vec<String>,
    /// Where else the person may be, as phrases.
    pub not_searched: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureTargetKind {
    Output,
    Quarantine,
    /// No scenario writes it, so it is only searched.
    Source,
}

#[derive(Debug, Serialize)]
pub struct ErasureTargetReport {
    pub kind: ErasureTargetKind,
    /// A `*` stands for all intervals or runs.
    pub path: String,
    pub found: ErasureMatches,
    /// The rows that were removed, including old ones.
    pub removed: u64,
    /// Why something about the person may remain, each with what to do.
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
        self.not_reached.is_empty() && self.targets.iter().all(|target| target.problems.is_empty())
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
