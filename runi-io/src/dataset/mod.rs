//! The state of a dataset: what its stored rows are, and which loads produced them.
//!
//! A [`DatasetState`] is committed atomically with the rows, so every node sees the same state.
//! Connectors only store it. All decisions are made here:
//!
//! ```text
//! StateStore::load ─► StoredDataset::reconcile   compare the plan with the stored state
//!                  ─► StoredDataset::plan        skip, write, or replace an earlier load
//!   (the connector changes the rows)
//!                  ─► StateUpdate::apply         check the deletes, and compute the next state
//! ```
//!
//! A run reconciles before it reads any source. Each connector then plans in phase one of the
//! commit, while it holds its lock.

mod conflict;
mod guard;
mod layout;
mod plan;
mod provenance;
mod spec;
#[cfg(test)]
mod tests;
mod tombstones;
mod update;

pub use conflict::{StateConflict, StateNotice};
pub use guard::{DeletePolicy, TargetChanges};
pub use layout::{DatasetLayout, OutdatedIntervals, StoredColumn};
pub use plan::{LoadAction, LoadPlan, Reconciled, ReplacedRows, RowIntegrity, StoredDataset};
pub use provenance::{
    Fingerprint, IntervalLoads, LOAD_COLUMN, LoadId, LoadRecord, StoredCheckpoint, WriterState,
};
pub use spec::{DatasetOwner, DatasetSpec, Resolution};
pub use tombstones::{StoredTombstones, TombstoneChange};
pub use update::{StateUpdate, UpdateError};

use runi_model::document::DocumentVersion;
use runi_model::interval::Interval;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Everything that Runi knows about the rows of one dataset. It holds no sensitive value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetState {
    version: DocumentVersion<1>,
    /// Stays the same until the dataset is dropped.
    pub id: Uuid,
    pub owner: DatasetOwner,
    /// Increases by one with each commit.
    pub revision: u64,
    /// Changes whenever the rows may have changed. An overwrite with the same bytes keeps it.
    pub data_version: Fingerprint,
    pub layout: DatasetLayout,
    #[serde(default, skip_serializing_if = "OutdatedIntervals::is_empty")]
    pub outdated: OutdatedIntervals,
    /// The columns that are null in some rows, because they were added after those were loaded.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    incomplete_columns: BTreeSet<String>,
    /// The intervals whose own file or table dates from before the last full refresh.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unrefreshed: BTreeSet<Interval>,
    /// The intervals that a full refresh, a restore or a truncation has undone, and that have not
    /// been loaded since, by writer ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub forgotten: BTreeMap<String, BTreeSet<Interval>>,
    /// By writer ID; see [`DatasetSpec::writer`].
    pub writers: BTreeMap<String, WriterState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstones: Option<StoredTombstones>,
    /// Whether there may be rows that no recorded load accounts for.
    pub has_untracked_rows: bool,
    /// The connector's description of the target after the last commit, from which it derives the
    /// [`RowIntegrity`].
    pub witness: Option<String>,
    /// The latest commits, oldest first, so that recovery can tell whether one has happened.
    recent_commits: Vec<Uuid>,
}

/// Stored state that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DamagedState {
    #[error("its checksum does not match")]
    Checksum,
    #[error("it has an unknown format: {0}")]
    Format(#[from] serde_json::Error),
}

impl DatasetState {
    /// Encodes the state as two lines: the BLAKE3 hash of the second one, and a JSON document.
    #[must_use]
    pub fn encode(&self) -> String {
        // Serializing fails only for map keys that are not strings.
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{}\n{json}", blake3::hash(json.as_bytes()).to_hex())
    }

    /// The inverse of [`DatasetState::encode`].
    ///
    /// # Errors
    /// If the bytes were changed, or a later version of Runi wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, DamagedState> {
        let (checksum, json) = str::from_utf8(bytes)
            .ok()
            .and_then(|text| text.split_once('\n'))
            .ok_or(DamagedState::Checksum)?;
        if blake3::hash(json.as_bytes()).to_hex().as_str() != checksum {
            return Err(DamagedState::Checksum);
        }

        Ok(serde_json::from_str(json)?)
    }
}
