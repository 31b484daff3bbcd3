//! The tombstones of a dataset, which keep a late change from undoing a newer delete.

use super::provenance::base64_bytes;
use super::{Fingerprint, StateConflict};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The encoded tombstones of a table, shared by all of its writers. Only the engine interprets the
/// bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoredTombstones(#[serde(with = "base64_bytes")] pub Arc<[u8]>);

impl StoredTombstones {
    /// The value for [`TombstoneChange::found`].
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of([&self.0])
    }
}

/// How a load depends on the stored tombstones, and changes them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TombstoneChange {
    /// The tombstones that the rows were checked against. The commit fails if they have changed.
    pub found: Option<Fingerprint>,
    /// `None` if they stay as they are.
    pub next: Option<StoredTombstones>,
    /// Why the rows might undo a delete, or would falsify a history.
    #[serde(skip)]
    pub conflict: Option<StateConflict>,
    /// Identifies the rows before the tombstones have added markers to them. It replaces the digest
    /// of the output, which differs when a load is repeated and finds its own tombstones.
    #[serde(skip)]
    pub original_rows: Option<Fingerprint>,
}
