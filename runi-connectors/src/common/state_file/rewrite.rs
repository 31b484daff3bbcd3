//! Records an erasure in the state of a file or a partitioned directory.
//!
//! An erasure rewrites the files without being a load. Unless the witness follows, they would count
//! as modified or restored, and their rows would be loaded again.

use super::claim::{Claim, ClaimScope};
use super::witness::{FileDiff, FileEntry, Witness, key_of};
use super::{NewFile, StateDocument, StateFile};
use crate::object::ObjectStores;
use runi_io::StorageError;
use runi_io::dataset::Fingerprint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// A prepared change of a witness. It is stored in the commit journal.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RewriteCommit {
    pub(super) file: StateFile,
    /// `None` for a single file.
    claim: Option<Claim>,
    files: Vec<RewrittenFile>,
}

#[derive(Debug, Serialize, Deserialize)]
struct RewrittenFile {
    key: Fingerprint,
    /// Its position among the written files. Removed files come after them.
    position: usize,
    /// Its entry in the witness when the erasure was planned.
    before: Option<FileEntry>,
    /// `None` if it is removed.
    after: Option<FileEntry>,
}

impl RewriteCommit {
    /// `written` must be sorted by name.
    pub(super) fn new(
        file: StateFile,
        witness: &Witness,
        diff: &FileDiff,
        written: &[NewFile],
        removed: &[String],
    ) -> Self {
        let written = written.iter().map(|file| (&file.name, Some(file)));
        let removed = removed.iter().map(|name| (name, None));

        let mut files = Vec::new();
        for (position, (name, file)) in written.chain(removed).enumerate() {
            // The next run must still notice that this file was restored.
            if diff.restored.contains(name) {
                continue;
            }

            let key = key_of(name);
            let before = witness.0.get(&key).copied();
            files.push(RewrittenFile {
                key,
                position,
                before,
                after: file.map(|file| file.entry(before.and_then(|entry| entry.load))),
            });
        }

        Self {
            file,
            claim: None,
            files,
        }
    }

    /// Makes [`Self::begin`] claim the files.
    pub(super) fn plan_claim(&mut self) {
        let keys: BTreeSet<Fingerprint> = self.files.iter().map(|file| file.key).collect();
        self.claim = Some(Claim {
            commit: Uuid::now_v7(),
            writer: String::new(),
            interval: None,
            load: None,
            scope: ClaimScope::Files(keys),
        });
    }

    /// Claims the files before they change.
    pub(super) fn begin(&self, stores: &ObjectStores) -> Result<(), StorageError> {
        let Some(claim) = &self.claim else {
            return Ok(());
        };

        self.file.update(stores, |document| {
            if !document.claims.contains(claim) {
                document.claims.push(claim.clone());
            }
        })
    }

    /// Replaces the claim with the entries of the committed files, which have these `stamps`.
    pub(super) fn end(
        &self,
        stores: &ObjectStores,
        stamps: &[Option<Fingerprint>],
    ) -> Result<(), StorageError> {
        self.file
            .update(stores, |document| self.record(document, stamps))
    }

    fn record(&self, document: &mut StateDocument, stamps: &[Option<Fingerprint>]) {
        let own = self.claim.as_ref();
        document.claims.retain(|claim| Some(claim) != own);
        let Some(state) = &mut document.state else {
            return;
        };

        let version = |entry: &FileEntry| (entry.bytes, entry.content);
        let mut witness = Witness::of(Some(&*state));
        for file in &self.files {
            // Recovery may repeat this after a later load has replaced the file.
            if witness.0.get(&file.key).map(version) != file.before.as_ref().map(version) {
                continue;
            }

            let stamp = stamps.get(file.position).copied().flatten();
            match file.after {
                Some(entry) => witness.0.insert(file.key, FileEntry { stamp, ..entry }),
                None => witness.0.remove(&file.key),
            };
        }

        let witness = Some(witness.encode());
        if state.witness != witness {
            state.witness = witness;
            state.record_erasure();
        }
    }
}
