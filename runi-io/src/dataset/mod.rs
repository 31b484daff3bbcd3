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
//!
//! The modules `reconcile` and `decision` begin with tables of their rules. `baseline` selects the
//! parts of a state that still apply, and `update` computes the next state.

mod baseline;
mod cache;
mod conflict;
mod decision;
mod evidence;
mod guard;
mod layout;
mod load_id;
mod packed;
mod plan;
mod provenance;
mod reconcile;
mod renames;
mod restore;
mod spec;
mod steps;
#[cfg(test)]
mod tests;
mod times;
mod tombstones;
mod update;
mod validation;
mod write_order;

pub use conflict::{StateConflict, StateNotice};
pub use evidence::{BatchEvidence, Measurement, OutputMeasure};
pub use guard::{DeletePolicy, TargetChanges};
pub use layout::{
    DatasetLayout, GeneratedKeys, HashScheme, LabelPendingIntervals, NO_ORIGIN, StoredColumn,
    UNKNOWN_ORIGIN,
};
pub use load_id::{LOAD_COLUMN, LoadId, LoadSeries};
pub use packed::{InvalidPage, PackedKey, PackedMap, PackedValue};
pub use plan::{IntervalSearch, LoadAction, LoadPlan, ReplacedRows};
pub use provenance::{
    Fingerprint, InputFingerprint, IntervalLoads, LoadRecord, StoredCheckpoint, UnorderedRows,
    WriterState,
};
pub use reconcile::{Reconciled, RowIntegrity, StoredDataset};
pub use renames::KnownWriter;
pub use spec::{DatasetOwner, DatasetSpec, Resolution};
pub use steps::StepDatasets;
pub use times::{ColumnChanges, RowTimes, TimeChange, TimeIndex, calendar_of};
pub use tombstones::{StoredTombstones, TombstoneChange};
pub use update::{StateUpdate, UpdateError};
pub use validation::ValidationRecord;
pub use write_order::{UNKNOWN_VALUE, ValueRange, ValueRanges, WritePosition};

use chrono::{DateTime, Utc};
use restore::Erasure;
use runi_model::contract::PrivacyLabel;
use runi_model::document::DocumentVersion;
use runi_model::interval::{Interval, Period};
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use uuid::Uuid;
use write_order::WriteOrder;

/// The version of the format of a [`DatasetState`].
const FORMAT_VERSION: u32 = 1;

/// Everything that Runi knows about the rows of one dataset. It holds no sensitive value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetState {
    version: DocumentVersion<FORMAT_VERSION>,
    /// Stays the same until the dataset is dropped.
    pub id: Uuid,
    pub owner: DatasetOwner,
    /// Increases by one with each commit.
    pub revision: u64,
    /// Changes whenever the rows may have changed. An overwrite with the same snapshot keeps it.
    pub data_version: Fingerprint,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<VersionOrigin>,
    pub layout: DatasetLayout,
    /// The labels that each masked column had before its mask, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    masked_labels: BTreeMap<String, BTreeSet<PrivacyLabel>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    erasure: Option<Erasure>,
    /// When an erasure last removed rows. It increases with each one and survives overwrites and
    /// restores, so that a reader can tell whether rows were erased since it has read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased_at: Option<DateTime<Utc>>,
    #[serde(default, skip_serializing_if = "LabelPendingIntervals::is_empty")]
    pub label_pending: LabelPendingIntervals,
    /// The columns that are null in some rows, because they were added after those were loaded.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete_columns: BTreeSet<String>,
    /// The number of rows, unless they are versions in a history or each interval has its own table.
    /// It is too high if rows were deleted without notice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_count: Option<u64>,
    /// Whether the rows are the versions of `mode=history`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_history: bool,
    /// The intervals whose own file or table dates from before the last full refresh.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    refresh_pending: BTreeSet<Interval>,
    /// The intervals that a full refresh, a restore or a truncation has undone, and that have not
    /// been loaded since, by writer ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reload_pending: BTreeMap<String, BTreeSet<Interval>>,
    /// By writer ID; see [`DatasetSpec::writer`].
    pub writers: BTreeMap<String, WriterState>,
    /// The IDs of the writers with a checkpoint whose rows were all deleted, as by the full refresh
    /// of another writer, and that have not committed since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    cleared_writers: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstones: Option<StoredTombstones>,
    /// The rules that all stored rows satisfy, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validation: Option<ValidationRecord>,
    #[serde(default, skip_serializing_if = "TimeIndex::is_empty")]
    pub times: TimeIndex,
    #[serde(default)]
    write_order: WriteOrder,
    /// Whether there may be rows that no recorded load accounts for.
    pub has_untracked_rows: bool,
    /// Whether another tool has changed loaded rows since the dataset last started over. The
    /// [`RowIntegrity`] shows this only until the next commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_foreign_changes: bool,
    /// Set if the state was created for existing rows, which any writer may have loaded. Has the IDs
    /// of the writers that have accepted these rows, even if a restore has since undone their loads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    adopters: Option<BTreeSet<String>>,
    /// Whether the connector could not add [`LOAD_COLUMN`], and so cannot find the rows of a load.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_load_column: bool,
    /// The connector's description of the target after the last commit, from which it derives the
    /// [`RowIntegrity`].
    pub witness: Option<Arc<str>>,
    /// The latest commits, oldest first, so that recovery can tell whether one has happened.
    recent_commits: Vec<Uuid>,
}

/// The [`DatasetState::origin`] of one data version. A connector that detects the changes of another
/// tool replaces the data version, which invalidates this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct VersionOrigin {
    data_version: Fingerprint,
    origin: Fingerprint,
}

/// Stored state that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DamagedState {
    #[error("its checksum does not match")]
    Checksum,
    #[error("it has an unknown format: {0}")]
    Format(#[from] serde_json::Error),
    #[error("its state has format {0}, so a newer version of Runi wrote it; upgrade Runi")]
    Newer(u32),
}

/// The part of a state that all formats have.
#[derive(Deserialize)]
struct StateHeader {
    version: u32,
}

impl DatasetState {
    /// Encodes the state as two lines: the BLAKE3 hash of the second one, and a JSON document.
    #[must_use]
    pub fn encode(&self) -> String {
        if let Some(document) = cache::find_document(self) {
            return document;
        }

        // Serializing fails only for map keys that are not strings.
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("{}\n{json}", blake3::hash(json.as_bytes()).to_hex())
    }

    /// The inverse of [`DatasetState::encode`].
    ///
    /// # Errors
    /// If the bytes were changed, or a later version of Runi wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, DamagedState> {
        if let Some(state) = cache::find_state(bytes) {
            return Ok(state);
        }

        let document = str::from_utf8(bytes).map_err(|_| DamagedState::Checksum)?;
        let (checksum, json) = document.split_once('\n').ok_or(DamagedState::Checksum)?;
        // Git may have converted the line ending.
        if blake3::hash(json.as_bytes()).to_hex().as_str() != checksum.trim_end_matches('\r') {
            return Err(DamagedState::Checksum);
        }

        let state =
            serde_json::from_str(json).map_err(|error| match serde_json::from_str(json) {
                Ok(StateHeader { version }) if version > FORMAT_VERSION => {
                    DamagedState::Newer(version)
                }
                _ => DamagedState::Format(error),
            })?;
        cache::insert(document, &state);
        Ok(state)
    }

    /// As [`DatasetState::decode`], but returns `None` for a damaged state, which a run may replace.
    ///
    /// # Errors
    /// If a later version of Runi wrote it. Such a state is intact, and must not be replaced.
    pub fn decode_unless_damaged(bytes: &[u8]) -> io::Result<Option<Self>> {
        match Self::decode(bytes) {
            Ok(state) => Ok(Some(state)),
            Err(DamagedState::Checksum | DamagedState::Format(_)) => Ok(None),
            Err(newer @ DamagedState::Newer(_)) => {
                Err(io::Error::new(io::ErrorKind::Unsupported, newer))
            }
        }
    }

    /// Identifies the set of batches in the dataset, for readers that load all of it as one batch.
    /// Unlike the data version, it survives a retry, an edit, a mask and an erasure, as well as a
    /// rebuild from the same batches.
    #[must_use]
    pub fn origin(&self) -> Fingerprint {
        match self.origin {
            Some(stored) if stored.data_version == self.data_version => stored.origin,
            _ => self.data_version,
        }
    }

    fn set_version(&mut self, data_version: Fingerprint, origin: Fingerprint) {
        self.data_version = data_version;
        self.origin = Some(VersionOrigin {
            data_version,
            origin,
        });
    }

    /// Whether the sink that has written this dataset has since loaded other inputs into `other`,
    /// which is at another location.
    #[must_use]
    pub fn has_moved_to(&self, other: &Self) -> bool {
        let has_same_inputs = |own: &WriterState, later: &WriterState| {
            let loads = own.load_of(None).zip(later.load_of(None));
            loads.is_some_and(|(own, later)| {
                own.has_same_inputs(later)
                    || own.input_versions.is_some() && own.input_versions == later.input_versions
            })
        };
        let has_moved = other.writers.iter().any(|(id, later)| {
            let own = self.writers.get(id);
            own.is_some_and(|own| !has_same_inputs(own, later))
        });

        // The ID of a commit begins with its time.
        has_moved
            && self.owner.name == other.owner.name
            && self.recent_commits.last() < other.recent_commits.last()
    }

    /// The period from the first to the last recorded interval of all writers, in UTC.
    fn loaded_period(&self) -> Option<Period> {
        let bounds = self.writers.values().flat_map(|writer| {
            let intervals = &writer.intervals;
            [intervals.keys().next(), intervals.keys().next_back()]
        });
        bounds
            .flatten()
            .map(|interval| interval.period(Zone::UTC))
            .reduce(Period::hull)
    }
}
