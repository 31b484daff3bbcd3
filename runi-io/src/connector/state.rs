//! State that is stored beside the rows of a sink: checkpoints and interval markers.

use crate::error::StorageError;
use runi_model::interval::Interval;
use runi_model::ir::DataLocation;
use std::fmt::Debug;
use std::path::Path;

/// The directory for checkpoints and markers. Readers of tables skip names that start with `_`.
pub const SINK_STATE_DIRECTORY: &str = "_runi";

/// A location to which a scenario writes.
#[derive(Debug, Clone, Copy)]
pub struct StateTarget<'a> {
    /// The workspace.
    pub root: &'a Path,
    pub location: &'a DataLocation,
    /// See [`BatchIdentity::writer_id`](crate::sink::BatchIdentity::writer_id).
    pub writer_id: &'a str,
}

impl StateTarget<'_> {
    /// The path or URL of the marker directory. Each marker is the name of an empty file, so one
    /// listing reads them all.
    pub fn marker_directory(&self) -> String {
        let writer_id = blake3::hash(self.writer_id.as_bytes()).to_hex();
        format!(
            "{}/{SINK_STATE_DIRECTORY}/intervals-{}",
            self.location.path.trim_end_matches('/'),
            writer_id.get(..16).unwrap_or_default()
        )
    }
}

/// The run that has processed an interval.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IntervalCompletion {
    /// The ID of the run, which sorts by time.
    pub run_id: String,
    /// A prefix of the digest of the scenario and its contracts.
    pub code: String,
}

/// Parses an interval marker of the form `INTERVAL_RUNID_CODE`.
pub fn parse_marker(marker: &str) -> Option<(Interval, IntervalCompletion)> {
    let (interval, rest) = marker.split_once('_')?;
    let (run_id, code) = rest.split_once('_')?;
    let is_plain = rest
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_plain.then_some((
        interval.parse().ok()?,
        IntervalCompletion {
            run_id: run_id.to_owned(),
            code: code.to_owned(),
        },
    ))
}

/// Reads the checkpoints that a sink commits atomically with its rows.
pub trait CheckpointStore: Debug + Send + Sync {
    /// Returns the bytes of the last [`NewCheckpoint`](crate::sink::NewCheckpoint) that this writer
    /// committed, or `None` if the table or the checkpoint does not exist. `sink` is a name for
    /// error messages.
    ///
    /// # Errors
    /// When the table exists but cannot be read.
    fn checkpoint(
        &self,
        target: &StateTarget<'_>,
        sink: &str,
    ) -> Result<Option<Vec<u8>>, StorageError>;
}

/// Records which intervals a target contains. Markers must disappear when the target is dropped.
pub trait MarkerStore: Debug + Send + Sync {
    /// Returns all markers of this writer, in any order.
    ///
    /// # Errors
    /// When the target exists but cannot be read.
    fn markers(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError>;

    /// Stores a marker, which is a short string that is valid as a file name.
    ///
    /// # Errors
    /// When the target cannot be written.
    fn add_marker(&self, target: &StateTarget<'_>, marker: &str) -> Result<(), StorageError>;

    /// Checks that the markers still describe the rows.
    ///
    /// # Errors
    /// When another tool has rolled back the rows but not the markers.
    fn verify_markers(&self, _target: &StateTarget<'_>) -> Result<(), StorageError> {
        Ok(())
    }
}
