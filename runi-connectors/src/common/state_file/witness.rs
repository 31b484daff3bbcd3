//! The witness of a file or a partitioned directory: which files it had after the last commit.

use super::claim::{Claim, ClaimScope};
use super::listing::{ListedFile, digest, is_in_partition};
use super::{StateDocument, child};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::dataset::{DatasetState, Fingerprint, LoadId, PackedMap, PackedValue, RowIntegrity};
use runi_model::ir::is_partition_file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// The files by their [`key_of`].
#[derive(Debug, Default)]
pub(super) struct Witness(pub(super) PackedMap<Fingerprint, FileEntry>);

/// Identifies a file without its name, which may contain a sensitive partition value.
pub(super) fn key_of(name: &str) -> Fingerprint {
    Fingerprint::of([name])
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileEntry {
    pub(super) bytes: u64,
    /// See [`ListedFile::stamp`].
    pub(super) stamp: Option<Fingerprint>,
    /// `None` if another tool has written the file.
    pub(super) content: Option<FileContent>,
    /// The interval whose rows it has.
    pub(super) load: Option<LoadId>,
    /// Whether a recorded load created it, so that the load is undone without it.
    pub(super) is_loaded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileContent {
    pub(super) digest: Fingerprint,
    pub(super) rows: u64,
}

impl FileEntry {
    /// The number of rows, or 0 if it is unknown.
    pub(super) fn rows(&self) -> u64 {
        self.content.map_or(0, |content| content.rows)
    }

    /// Whether the file, which has this name, may have rows.
    pub(super) fn has_rows(&self, name: &str) -> bool {
        // A directory without partitions has one file that only describes its columns.
        let is_placeholder = is_partition_file(name) && !name.contains('/');
        self.content
            .map_or(!is_placeholder, |content| content.rows > 0)
    }

    pub(super) fn has_same_stamp(&self, file: &ListedFile) -> bool {
        self.bytes == file.bytes && self.stamp.is_some() && self.stamp == file.stamp
    }

    /// Whether the listed file still has the recorded bytes. It is only read if its stamp differs.
    fn describes(
        &self,
        stores: &ObjectStores,
        output: &Path,
        file: &ListedFile,
    ) -> Result<bool, StorageError> {
        if self.bytes != file.bytes {
            return Ok(false);
        }
        if self.has_same_stamp(file) {
            return Ok(true);
        }
        let Some(content) = self.content else {
            return Ok(false);
        };

        let found = if file.name.is_empty() {
            digest(stores, output)?
        } else {
            digest(stores, &child(output, &file.name))?
        };
        Ok(found.is_some_and(|found| Fingerprint::of([found]) == content.digest))
    }
}

impl PackedValue for FileEntry {
    type Words = [u64; 6];

    fn pack(&self) -> Self::Words {
        [
            self.bytes,
            self.stamp.map_or(0, Fingerprint::to_bits),
            self.content.map_or(0, |content| content.digest.to_bits()),
            self.rows(),
            self.load
                .map_or(0, |load| load.0.cast_unsigned().wrapping_add(1)),
            self.is_loaded.into(),
        ]
    }

    fn unpack([bytes, stamp, digest, rows, load, is_loaded]: Self::Words) -> Self {
        Self {
            bytes,
            stamp: Fingerprint::unpack(stamp),
            content: Fingerprint::unpack(digest).map(|digest| FileContent { digest, rows }),
            load: load.checked_sub(1).map(|id| LoadId(id.cast_signed())),
            is_loaded: is_loaded != 0,
        }
    }
}

impl Witness {
    pub(super) fn of(state: Option<&DatasetState>) -> Self {
        let files = state.and_then(|state| state.witness.as_ref()?.parse().ok());
        Self(files.unwrap_or_default())
    }

    pub(super) fn encode(&self) -> Arc<str> {
        self.0.to_string().into()
    }

    pub(super) fn has_foreign_content(&self) -> bool {
        self.0.values().any(|entry| entry.content.is_none())
    }
}

/// What one commit does to a witness. It is a difference, so that concurrent commits commute.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct WitnessChange {
    /// See [`FileDiff::corrections`].
    pub(super) corrections: BTreeMap<Fingerprint, Option<FileEntry>>,
    /// See [`FileDiff::lost_loads`].
    pub(super) lost_loads: LostLoads,
    /// In the order of their names. Their stamps are only known once they are committed.
    pub(super) written: Vec<(Fingerprint, FileEntry)>,
    pub(super) removed: Vec<Fingerprint>,
}

impl WitnessChange {
    pub(super) fn keys(&self) -> BTreeSet<Fingerprint> {
        let written = self.written.iter().map(|(key, _)| key);
        written.chain(&self.removed).copied().collect()
    }

    /// Records what the plan has found. This is only valid if nothing was committed since.
    pub(super) fn correct(&self, witness: &mut Witness) {
        for (key, entry) in &self.corrections {
            match entry {
                Some(entry) => witness.0.insert(*key, *entry),
                None => witness.0.remove(key),
            };
        }
    }

    /// Replaces the files, and returns the loads that lose rows.
    pub(super) fn apply(
        &self,
        witness: &mut Witness,
        stamps: &[Option<Fingerprint>],
    ) -> BTreeSet<LoadId> {
        let replaced_loads = self
            .keys()
            .iter()
            .filter_map(|key| witness.0.remove(key))
            // An interval without rows may have written the file that only describes the columns.
            .filter(|entry| entry.content.is_none_or(|content| content.rows > 0))
            .filter_map(|entry| entry.load)
            .collect();

        for (index, (key, entry)) in self.written.iter().enumerate() {
            let stamp = stamps.get(index).copied().flatten();
            witness.0.insert(*key, FileEntry { stamp, ..*entry });
        }
        replaced_loads
    }
}

/// The files of an output, compared with its witness.
#[derive(Debug, Default)]
pub(super) struct FileDiff {
    /// By [`ListedFile::name`].
    pub(super) files: BTreeMap<String, FileEntry>,
    /// The entries in which the witness is out of date. `None` stands for a missing file.
    pub(super) corrections: BTreeMap<Fingerprint, Option<FileEntry>>,
    /// The partitions with other files than Runi has left there, such as those of a backup.
    pub(super) restored: BTreeSet<String>,
    pub(super) lost_loads: LostLoads,
    /// Whether a commit is in progress or was interrupted, and may have written some of the files.
    pub(super) has_claims: bool,
    pub(super) integrity: RowIntegrity,
    /// When each file of unknown content was last written, as a Unix timestamp in seconds.
    pub(super) written_at: BTreeMap<String, i64>,
    /// Whether the load keeps partitions that may belong to its interval, because their state was lost.
    pub(super) has_unknown_owners: bool,
}

impl FileDiff {
    pub(super) fn of(
        stores: &ObjectStores,
        output: &Path,
        listed: Vec<ListedFile>,
        document: &StateDocument,
    ) -> Result<Self, StorageError> {
        let Witness(witness) = Witness::of(document.state.as_ref());
        let mut missing: BTreeMap<Fingerprint, FileEntry> =
            witness.iter().map(|(key, entry)| (*key, *entry)).collect();
        let claim_of = |key| document.claims.iter().find(|claim| claim.lists(key));
        let mut diff = Self {
            has_claims: !document.claims.is_empty(),
            ..Self::default()
        };
        // `None` stands for a file that belongs to no interval.
        let mut undone: BTreeSet<Option<LoadId>> = BTreeSet::new();
        let mut is_modified = false;

        for file in listed {
            let key = key_of(&file.name);
            let recorded = missing.remove(&key);
            let entry = match recorded {
                Some(entry) if entry.describes(stores, output, &file)? => FileEntry {
                    stamp: file.stamp,
                    ..entry
                },
                _ => {
                    is_modified = true;
                    let claim = claim_of(key);
                    if claim.is_none() && is_restored(&file, recorded) {
                        undone.insert(recorded.and_then(|entry| entry.load));
                        diff.restored.insert(file.name.clone());
                    }
                    changed_entry(&file, recorded, claim)
                }
            };

            if recorded != Some(entry) {
                diff.corrections.insert(key, Some(entry));
            }
            if let Some(time) = file.modified.filter(|_| entry.content.is_none()) {
                diff.written_at.insert(file.name.clone(), time.timestamp());
            }
            diff.files.insert(file.name, entry);
        }

        for (key, entry) in missing {
            is_modified = true;
            diff.corrections.insert(key, None);
            // A load that has claimed a file may also have deleted it.
            if entry.is_loaded && claim_of(key).is_none_or(Claim::only_masks) {
                undone.insert(entry.load);
            }
        }

        if !undone.contains(&None) {
            let remaining = diff.files.values().filter_map(|entry| entry.load);
            diff.lost_loads = LostLoads {
                damaged: remaining
                    .filter(|load| undone.contains(&Some(*load)))
                    .collect(),
                all: undone.iter().flatten().copied().collect(),
            };
        }
        diff.integrity = diff.integrity(document, !undone.is_empty(), is_modified);
        Ok(diff)
    }

    fn integrity(
        &self,
        document: &StateDocument,
        has_undone_load: bool,
        is_modified: bool,
    ) -> RowIntegrity {
        let claims = &document.claims;
        let Some(state) = &document.state else {
            let has_partitions = self
                .files
                .iter()
                .any(|(name, entry)| is_partition_file(name) && entry.has_rows(name));
            // The first load claims its partitions before there is a state.
            return if has_partitions && claims.is_empty() {
                RowIntegrity::Diverged
            } else {
                RowIntegrity::Intact
            };
        };

        // If only known intervals are undone, the state still describes the others.
        let has_unknown_loss = has_undone_load && self.lost_loads.is_empty();
        let is_replaced_file = is_modified && self.files.contains_key("");
        let may_be_unmasked = state.was_masked() && (is_replaced_file || !self.restored.is_empty());
        let is_overwriting = claims.iter().any(|claim| claim.scope == ClaimScope::All);

        if has_undone_load && self.files.is_empty() {
            RowIntegrity::Emptied
        } else if has_unknown_loss || may_be_unmasked || is_overwriting {
            RowIntegrity::Diverged
        } else if is_modified {
            RowIntegrity::Modified
        } else {
            RowIntegrity::Intact
        }
    }

    pub(super) fn has_rows(&self) -> bool {
        self.files.iter().any(|(name, entry)| entry.has_rows(name))
    }
}

/// The intervals whose files were deleted or replaced.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct LostLoads {
    all: BTreeSet<LoadId>,
    /// Those that still have files. Unlike the ones that a retention job has deleted, they are due.
    damaged: BTreeSet<LoadId>,
}

impl LostLoads {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Removes the intervals from all writers, so that they are missing again.
    pub(super) fn forget(&self, state: Option<&mut DatasetState>) {
        let Some(state) = state.filter(|_| !self.is_empty()) else {
            return;
        };

        for (id, writer) in &mut state.writers {
            let (seed, forgotten) = (writer.seed, &mut state.reload_pending);
            writer.intervals.retain(|interval, _| {
                let load = LoadId::of_interval(seed, *interval);
                if self.damaged.contains(&load) {
                    forgotten.entry(id.clone()).or_default().insert(*interval);
                }
                !self.all.contains(&load)
            });
        }
    }
}

/// Whether a file that differs from its `recorded` entry is another version of a partition. Only
/// sinks use its name. Without a digest, a file of the same size is taken for a copy.
fn is_restored(file: &ListedFile, recorded: Option<FileEntry>) -> bool {
    is_in_partition(&file.name)
        && recorded.is_none_or(|entry| entry.content.is_some() || entry.bytes != file.bytes)
}

/// The entry of a file that another tool has written, or an unrecorded load with this `claim`.
fn changed_entry(
    file: &ListedFile,
    recorded: Option<FileEntry>,
    claim: Option<&Claim>,
) -> FileEntry {
    FileEntry {
        bytes: file.bytes,
        stamp: file.stamp,
        content: None,
        load: claim
            .and_then(|claim| claim.load)
            .or(recorded.and_then(|entry| entry.load)),
        is_loaded: recorded.is_some_and(|entry| entry.is_loaded),
    }
}
