//! The result of an erasure. Reports never contain values that identify the subject.

use crate::error::EngineError;
use chrono::{DateTime, Utc};
use runi_io::connector::ErasureMatches;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

/// The erasure audit log, in `.runi`.
const LOG: &str = "erasures.jsonl";

/// How far an erasure had come when a record was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureStatus {
    Started,
    Interrupted,
    /// Every target was tried. [`ErasureReport::is_complete`] tells whether data may remain.
    Finished,
}

/// The audit record that precedes the first deletion, so that a killed erasure leaves a trace.
#[derive(Serialize)]
pub(super) struct ErasureStart<'a> {
    pub id: &'a str,
    pub status: ErasureStatus,
    pub started_at: &'a str,
    pub subject: &'a str,
    pub environment: &'a str,
    /// The number of the subject's rows in each output and quarantine, including old ones.
    pub found: BTreeMap<&'a str, u64>,
}

/// The audit record of one erasure.
#[derive(Debug, Serialize)]
pub struct ErasureReport {
    /// A UUIDv7.
    pub id: String,
    pub status: ErasureStatus,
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
        append_record(root, self)
    }
}

/// When the last erasure in the log ended. For a killed one, when it began to delete.
/// Its environment does not matter, because environments share inputs and declared locations.
///
/// # Errors
/// When the log exists, but cannot be read.
pub(crate) fn last_logged_erasure(root: &Path) -> Result<Option<DateTime<Utc>>, EngineError> {
    #[derive(Deserialize)]
    struct Record {
        recorded_at: DateTime<Utc>,
    }

    let path = runi_state::readable_path(root, LOG)?;
    let log = match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        log => log.map_err(EngineError::io("read", &path))?,
    };

    // A full disk can leave half a line.
    let lines = log.split(|byte| *byte == b'\n');
    let records = lines.filter_map(|line| serde_json::from_slice::<Record>(line).ok());
    Ok(records.map(|record| record.recorded_at).max())
}

/// Durably adds a record to `.runi/erasures.jsonl`.
pub(super) fn append_record(root: &Path, record: &impl Serialize) -> Result<(), EngineError> {
    #[derive(Serialize)]
    struct Line<T> {
        #[serde(flatten)]
        record: T,
        recorded_at: String,
    }

    let path = runi_state::writable_path(root, LOG)?;
    let line = Line {
        record,
        recorded_at: runi_io::run_log::rfc3339(Utc::now()),
    };
    let line =
        serde_json::to_string(&line).map_err(EngineError::context("cannot record the erasure"))?;
    append_line(&path, line).map_err(EngineError::io("write", &path))
}

fn append_line(path: &Path, mut line: String) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .create(true)
        .read(true)
        .append(true)
        .open(path)?;

    // A full disk can leave half a line, which must not swallow this one.
    if file.metadata()?.len() > 0 {
        let mut last = [0_u8];
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
        if last != *b"\n" {
            line.insert(0, '\n');
        }
    }

    line.push('\n');
    file.write_all(line.as_bytes())?;
    file.sync_data()?;
    path.parent().map_or(Ok(()), runi_io::path::sync_directory)
}
