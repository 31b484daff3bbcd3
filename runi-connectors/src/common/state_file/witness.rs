//! The witness of a file or a partitioned directory: which files it had after the last commit.

use super::claim::{Claim, ClaimScope};
use super::listing::{ListedFile, digest};
use super::{StateDocument, child};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::dataset::{DatasetState, Fingerprint, LoadId, RowIntegrity};
use runi_model::ir::is_partition_file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The files by their [`key_of`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Witness(pub(super) BTreeMap<Fingerprint, FileEntry>);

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
        if self.stamp.is_some() && self.stamp == file.stamp {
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

impl Witness {
    pub(super) fn of(state: Option<&DatasetState>) -> Self {
        state
            .and_then(|state| serde_json::from_str(state.witness.as_deref()?).ok())
            .unwrap_or_default()
    }

    pub(super) fn encode(&self) -> String {
        // Serializing fails only for map keys that are not strings.
        serde_json::to_string(self).unwrap_or_default()
    }

    pub(super) fn has_foreign_content(&self) -> bool {
        self.0.values().any(|entry| entry.content.is_none())
    }
}

/// What one commit does to a witness. It is a difference, so that concurrent commits commute.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct WitnessChange {
    /// See [`Survey::corrections`].
    pub(super) corrections: BTreeMap<Fingerprint, Option<FileEntry>>,
    /// See [`Survey::lost_loads`].
    pub(super) lost_loads: BTreeSet<LoadId>,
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
pub(super) struct Survey {
    /// By [`ListedFile::name`].
    pub(super) files: BTreeMap<String, FileEntry>,
    /// The entries in which the witness is out of date. `None` stands for a missing file.
    pub(super) corrections: BTreeMap<Fingerprint, Option<FileEntry>>,
    /// The intervals whose files are all gone, as after a retention job.
    pub(super) lost_loads: BTreeSet<LoadId>,
    pub(super) integrity: RowIntegrity,
}

impl Survey {
    pub(super) fn of(
        stores: &ObjectStores,
        output: &Path,
        listed: Vec<ListedFile>,
        document: &StateDocument,
    ) -> Result<Self, StorageError> {
        let mut missing = Witness::of(document.state.as_ref());
        let claim_of = |key| document.claims.iter().find(|claim| claim.lists(key));
        let mut survey = Self::default();
        let mut is_modified = false;

        for file in listed {
            let key = key_of(&file.name);
            let recorded = missing.0.remove(&key);
            let entry = match recorded {
                Some(entry) if entry.describes(stores, output, &file)? => FileEntry {
                    stamp: file.stamp,
                    ..entry
                },
                _ => {
                    is_modified = true;
                    changed_entry(&file, recorded, claim_of(key))
                }
            };

            if recorded != Some(entry) {
                survey.corrections.insert(key, Some(entry));
            }
            survey.files.insert(file.name, entry);
        }

        // A load that has claimed a file may also have deleted it.
        let lost: BTreeSet<Option<LoadId>> = missing
            .0
            .iter()
            .filter(|(key, entry)| entry.is_loaded && claim_of(**key).is_none())
            .map(|(_, entry)| entry.load)
            .collect();
        let is_partial = |entry: &FileEntry| entry.load.is_some() && lost.contains(&entry.load);
        if !lost.contains(&None) && !survey.files.values().any(is_partial) {
            survey.lost_loads = lost.iter().flatten().copied().collect();
        }
        is_modified |= !missing.0.is_empty();
        survey
            .corrections
            .extend(missing.0.into_keys().map(|key| (key, None)));

        survey.integrity = survey.judge(document, !lost.is_empty(), is_modified);
        Ok(survey)
    }

    fn judge(
        &self,
        document: &StateDocument,
        has_lost_load: bool,
        is_modified: bool,
    ) -> RowIntegrity {
        let claims = &document.claims;
        if document.state.is_none() {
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
        }

        // If only whole intervals are gone, the state still describes the others.
        let has_unknown_loss = has_lost_load && self.lost_loads.is_empty();
        if has_lost_load && self.files.is_empty() {
            RowIntegrity::Emptied
        } else if has_unknown_loss || claims.iter().any(|claim| claim.scope == ClaimScope::All) {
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

/// Removes the intervals with these IDs from all writers, so that they are missing again.
pub(super) fn forget_loads(state: Option<&mut DatasetState>, loads: &BTreeSet<LoadId>) {
    let Some(state) = state.filter(|_| !loads.is_empty()) else {
        return;
    };

    for writer in state.writers.values_mut() {
        let seed = writer.seed;
        let intervals = &mut writer.intervals.0;
        intervals.retain(|interval, _| !loads.contains(&LoadId::of_interval(seed, *interval)));
    }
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
