//! Tracks inputs that an erasure has rewritten.
//!
//! An appending scenario compares the digests of its inputs with those of earlier runs. It would
//! mistake a rewritten file for a new one and append its rows again, so `.runi` stores the previous
//! digest of each rewritten input.

use crate::error::StorageError;
use runi_model::ir::{NodeId, Pipeline};
use runi_state::REWRITES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::path::Path;

/// In [`REWRITES`].
const FILE: &str = "digests.json";
const LOCK: &str = "lock";

/// File digests, keyed by the digest of the path, because a path can identify a data subject.
pub type FileDigests = BTreeMap<String, String>;

/// The digest history of rewritten inputs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct InputRewrites {
    /// Maps the digest of a rewritten input to its previous digest.
    pub earlier: BTreeMap<String, String>,
    /// The files that downstream sources would have read before a rewrite that is still in
    /// progress.
    pub pending: Vec<(DownstreamSource, FileDigests)>,
}

impl InputRewrites {
    /// Loads the rewrites of a workspace. Blocks while an output is being rewritten.
    pub fn load(root: &Path) -> Result<Self, StorageError> {
        let lock_file = runi_state::readable_path(root, &format!("{REWRITES}/{LOCK}"))?;
        if !crate::path::exists(&lock_file)? {
            return Ok(Self::default());
        }
        let _lock = lock(root, "")?;
        Self::read(root, "")
    }

    /// A digest followed by the input's earlier digests, newest first.
    pub fn history<'a>(&'a self, digest: &'a String) -> impl Iterator<Item = &'a String> {
        std::iter::successors(Some(digest), |digest| self.earlier.get(*digest))
            .take(self.earlier.len() + 1)
    }

    /// Whether an input with this digest has since been rewritten.
    pub(crate) fn has_changed(&self, digest: &str) -> bool {
        self.earlier.values().any(|earlier| earlier == digest)
    }

    pub fn read(root: &Path, state: &str) -> Result<Self, StorageError> {
        let path = runi_state::readable_path(root, &format!("{state}/{REWRITES}/{FILE}"))?;
        match std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            read => read.map_err(StorageError::io("read", &path)),
        }
    }

    pub fn write(&self, root: &Path, state: &str) -> Result<(), StorageError> {
        let path = runi_state::writable_path(root, &format!("{state}/{REWRITES}/{FILE}"))?;
        let bytes = serde_json::to_vec(self).map_err(std::io::Error::from);
        bytes
            .and_then(|bytes| runi_state::write_file(&path, &bytes))
            .map_err(StorageError::io("write", &path))
    }
}

/// Locks the rewrites until the returned file is dropped. `state` is a subdirectory of `.runi`, or
/// empty.
pub fn lock(root: &Path, state: &str) -> Result<File, StorageError> {
    let path = runi_state::writable_path(root, &format!("{state}/{REWRITES}/{LOCK}"))?;
    let file = OpenOptions::new().create(true).append(true).open(&path);
    file.and_then(|file| file.lock().map(|()| file))
        .map_err(StorageError::io("lock", &path))
}

/// A source that reads an output.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DownstreamSource {
    pub pipeline: Pipeline,
    pub source: NodeId,
}
