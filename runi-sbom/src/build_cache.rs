//! The build cache: records an artifact's inputs, so that an unchanged workspace is not rebuilt.
//!
//! The record is sealed with the user's key. Otherwise a repository could contain an artifact that
//! was built from something else.

use crate::artifact::Artifact;
use crate::contents::BuildOrigin;
use crate::reference::ArtifactReference;
use rayon::prelude::*;
use runi_lang::workspace::files::WorkspaceScope;
use runi_lang::workspace::{FileTree, build_key, manifest};
use runi_model::scalar::Date;
use runi_state::{StateError, UserKey};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

/// The record, below `.runi`.
const FILE: &str = "artifact.json";
const MAX_BYTES: usize = 64 << 20;

/// Hex-encoded BLAKE3 file hashes, by path. `None` for a missing file.
pub type FileHashes = BTreeMap<String, Option<String>>;

#[derive(Serialize, Deserialize)]
struct BuildCacheRecord {
    /// The files that were read, and those that were missing.
    files: BTreeSet<String>,
    seal: String,
}

/// The inputs of a build other than the workspace's file contents.
#[derive(Debug)]
pub struct BuildInputs<'i> {
    pub root: &'i Path,
    pub tree: &'i dyn FileTree,
    pub origin: &'i BuildOrigin,
    /// The current date, because a privacy release may have expired since the last build.
    pub today: Date,
}

impl BuildInputs<'_> {
    /// The artifact in `layout`, if nothing has changed since it was built.
    #[must_use]
    pub fn cached_artifact(&self, layout: &Path) -> Option<Artifact> {
        let record = runi_state::readable_path(self.root, "").ok()?;
        let record: BuildCacheRecord =
            serde_json::from_slice(&runi_state::read_file(&record, FILE, MAX_BYTES).ok()?).ok()?;
        let artifact = Artifact::open(&ArtifactReference::newest(layout)).ok()?;
        let mut files = record.files;
        files.extend(self.listed()?);
        let hash = |path: String| match runi_state::read_file(self.root, &path, MAX_BYTES) {
            Ok(bytes) => Some((path, Some(blake3::hash(&bytes).to_string()))),
            Err(error) => (error.kind() == ErrorKind::NotFound).then_some((path, None)),
        };
        let files: FileHashes = files.into_par_iter().map(hash).collect::<Option<_>>()?;
        let is_same =
            self.seal(&files, &artifact)? == record.seal && artifact.check_contents().is_ok();
        is_same.then_some(artifact)
    }

    /// Records that an artifact was built from these inputs and `files`. The files are not reread,
    /// because they may have changed since.
    ///
    /// # Errors
    /// When the record cannot be written.
    pub fn record_build(&self, files: FileHashes, artifact: &Artifact) -> Result<(), StateError> {
        let Some(seal) = self.seal(&files, artifact) else {
            return Ok(());
        };
        let path = runi_state::writable_path(self.root, FILE)?;
        let text = serde_json::to_vec(&BuildCacheRecord {
            files: files.into_keys().collect(),
            seal,
        })
        .unwrap_or_default();
        runi_state::write_file(&path, &text).map_err(|source| StateError { path, source })
    }

    /// The current workspace files. `None` if the listing has problems, which a build might reject.
    fn listed(&self) -> Option<impl Iterator<Item = String>> {
        let text = self.tree.read(manifest::FILE).ok()?;
        let manifest = manifest::read(manifest::FILE, &String::from_utf8_lossy(&text)).manifest;
        let entries = self.tree.list(&WorkspaceScope::of(&manifest)).ok()?;
        self.tree
            .problems()
            .is_empty()
            .then(|| entries.into_iter().map(|entry| entry.path.to_string()))
    }

    /// Authenticates the inputs with the user's key. `None` if there is no key.
    fn seal(&self, files: &FileHashes, artifact: &Artifact) -> Option<String> {
        let mut hasher = blake3::Hasher::new();
        let mut add = |bytes: &[u8]| {
            hasher
                .update(&(bytes.len() as u64).to_le_bytes())
                .update(bytes);
        };

        add(&build_key());
        add(artifact.digest().hex().as_bytes());
        add(self.today.to_string().as_bytes());
        add(&self.origin.created.to_le_bytes());
        add(self
            .origin
            .commit
            .as_ref()
            .map_or("", |commit| &commit.id)
            .as_bytes());
        for (path, hash) in files {
            add(path.as_bytes());
            add(hash.as_deref().unwrap_or("missing").as_bytes());
        }

        let key = UserKey::for_workspace(self.root)?;
        Some(
            key.seal("artifact", hasher.finalize().as_bytes())
                .to_hex()
                .to_string(),
        )
    }
}
