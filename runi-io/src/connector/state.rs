//! State that is stored beside the rows of a sink: checkpoints and interval markers.

use crate::error::StorageError;
use runi_model::interval::Interval;
use runi_model::ir::Location;
use std::fmt::Debug;
use std::path::Path;

/// The directory for positions and notes. Readers of tables skip names that start with `_`.
pub const NOTES: &str = "_runi";

/// A place to which a scenario writes.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// The workspace.
    pub root: &'a Path,
    pub location: &'a Location,
    /// See [`Batch::series`](crate::sink::Batch::series).
    pub series: &'a str,
}

impl Target<'_> {
    /// The path or the address of the directory with the notes. Each of them is the name of an empty file, so one listing reads them all.
    pub fn notes(&self) -> String {
        let series = blake3::hash(self.series.as_bytes()).to_hex();
        format!(
            "{}/{NOTES}/intervals-{}",
            self.location.path.trim_end_matches('/'),
            series.get(..16).unwrap_or_default()
        )
    }
}

/// The run that has processed an interval.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Done {
    /// It sorts by time.
    pub run_id: String,
    /// A prefix of the digest of the scenario and its contracts.
    pub code: String,
}

pub fn parse(note: &str) -> Option<(Interval, Done)> {
    let (interval, rest) = note.split_once('_')?;
    let (run_id, code) = rest.split_once('_')?;
    let is_plain = rest
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_plain.then_some((
        interval.parse().ok()?,
        Done {
            run_id: run_id.to_owned(),
            code: code.to_owned(),
        },
    ))
}

/// Reads the checkpoints that a sink commits atomically with its rows.
pub trait CheckpointStore: Debug + Send + Sync {
    /// Returns the bytes of the last [`NewPosition`](crate::sink::NewPosition) that this writer
    /// committed, or `None` if the table or the checkpoint does not exist. `sink` is a name for
    /// error messages.
    ///
    /// # Errors
    /// When the table exists but cannot be read.
    fn checkpoint(&self, target: &Target<'_>, sink: &str) -> Result<Option<Vec<u8>>, StorageError>;
}

/// Records which intervals a target contains. Markers must disappear when the target is dropped.
pub trait MarkerStore: Debug + Send + Sync {
    /// Returns all markers of this writer, in any order.
    ///
    /// # Errors
    /// When the target exists but cannot be read.
    fn markers(&self, target: &Target<'_>) -> Result<Vec<String>, StorageError>;

    /// Stores a marker, which is a short string that is valid as a file name.
    ///
    /// # Errors
    /// When the target cannot be written.
    fn add_marker(&self, target: &Target<'_>, marker: &str) -> Result<(), StorageError>;

    /// Checks that the markers still describe the rows.
    ///
    /// # Errors
    /// When another program has rolled back the rows but not the markers.
    fn verify_markers(&self, _target: &Target<'_>) -> Result<(), StorageError> {
        Ok(())
    }
}
