//! Incremental reads with `since=`: the inputs that earlier successful runs have consumed.

use super::file::DataFile;
use crate::digests::digest;
use crate::error::StorageError;
use crate::redaction::SourcePrivacy;
use crate::rewrites::InputRewrites;
use runi_model::lock;
use runi_model::record::FileRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// What one or more runs have read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReadInputs {
    /// Files and Delta tables by path, each as the last run has read it.
    pub files: BTreeMap<String, ReadStamp>,
    /// See [`RunRecord::checkpoints`](runi_model::record::RunRecord::checkpoints).
    pub values: BTreeMap<String, String>,
}

/// The state in which an input was read. `at` is in milliseconds since 1970.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadStamp {
    /// The file had this content at this time, or later.
    File { bytes: u64, digest: String, at: u64 },
    /// The table had this version at this time, or earlier.
    Table { version: u64, at: u64 },
}

impl ReadInputs {
    /// Adds what later runs have read.
    pub fn extend(&mut self, later: Self) {
        self.files.extend(later.files);
        self.values.extend(later.values);
    }
}

/// What earlier runs have read.
#[derive(Debug, Default)]
pub struct ReadBefore {
    pub read: ReadInputs,
    privacy: SourcePrivacy,
    /// The workspace.
    root: PathBuf,
    /// The files that looked newer than the run that read them, but whose content is unchanged.
    confirmed: Mutex<BTreeSet<String>>,
    /// The files of the batch that the run replaces. A file is removed from here when the run finds
    /// that it still has its rows.
    replaced: Mutex<BTreeMap<String, ReadStamp>>,
}

impl ReadBefore {
    pub fn new(
        read: ReadInputs,
        replaced: BTreeMap<String, ReadStamp>,
        privacy: SourcePrivacy,
        root: &Path,
    ) -> Self {
        Self {
            read,
            privacy,
            root: root.to_owned(),
            confirmed: Mutex::default(),
            replaced: Mutex::new(replaced),
        }
    }

    /// Whether a file of the replaced batch has lost rows since.
    pub fn has_lost_rows(&self, name: &str) -> bool {
        // A hidden name changes with the content.
        !name.starts_with("blake3:")
            && matches!(lock(&self.replaced).get(name), Some(ReadStamp::File { .. }))
    }

    /// The newest version of a Delta table that a run has read, and when this run ended.
    pub fn version(&self, table: &str) -> Option<(u64, SystemTime)> {
        match self.read.files.get(table)? {
            ReadStamp::Table { version, at } => Some((*version, time(*at))),
            ReadStamp::File { .. } => None,
        }
    }

    /// Filters out the files that an earlier run has read. `source` is the view name.
    pub fn new_files(
        &self,
        source: &str,
        files: Vec<DataFile>,
    ) -> Result<Vec<DataFile>, StorageError> {
        // Load the rewrites after listing, because an erasure may have just changed one of the
        // files.
        let rewrites = InputRewrites::load(&self.root)?;
        let mut new = Vec::new();
        for file in files {
            let earlier = lock(&self.replaced).get(&*file.name).cloned();
            if let Some(ReadStamp::File { bytes, digest, .. }) = earlier
                && still_has(&file, bytes, &digest, &rewrites)?
            {
                lock(&self.replaced).remove(&*file.name);
            }
            if !self.was_read(source, &file, &rewrites)? {
                new.push(file);
            }
        }
        Ok(new)
    }

    /// The inputs read so far, with confirmed files restamped to `now`, so that later runs need not
    /// compare their content again.
    pub fn confirmed_at(&self, now: u64) -> ReadInputs {
        let mut read = self.read.clone();
        for name in lock(&self.confirmed).iter() {
            if let Some(ReadStamp::File { at, .. }) = read.files.get_mut(name) {
                *at = now;
            }
        }
        read
    }

    /// The name of a file in [`ReadInputs::files`].
    pub fn name(&self, file: &FileRecord) -> String {
        if self.is_hidden(&file.name, &file.path) {
            hidden_name(&file.path, &file.digest)
        } else {
            file.path.clone()
        }
    }

    /// Whether the path has a sensitive value, as in `name=Ann/part-0.parquet`.
    fn is_hidden(&self, source: &str, path: &str) -> bool {
        self.privacy.shown_path(source, path) != path
    }

    /// Whether a run has read the file's current content. Only files with a newer timestamp are
    /// hashed.
    fn was_read(
        &self,
        source: &str,
        file: &DataFile,
        rewrites: &InputRewrites,
    ) -> Result<bool, StorageError> {
        if self.is_hidden(source, &file.name) {
            return Ok(rewrites.history(&content_digest(file)?).any(|content| {
                self.read
                    .files
                    .contains_key(&hidden_name(&file.name, content))
            }));
        }

        let Some(ReadStamp::File { bytes, digest, at }) = self.read.files.get(&*file.name) else {
            return Ok(false);
        };
        if *bytes != file.bytes {
            return Ok(rewrites.has_changed(digest)
                && rewrites
                    .history(&content_digest(file)?)
                    .any(|content| content == digest));
        }
        if file.changed_at().is_some_and(|changed| changed < time(*at)) {
            return Ok(true);
        }

        let is_same = rewrites
            .history(&content_digest(file)?)
            .any(|content| content == digest);
        if is_same {
            lock(&self.confirmed).insert(file.name.to_string());
        }
        Ok(is_same)
    }
}

/// Hashes a sensitive path together with its content. Anyone who can read a table can read its
/// checkpoint, and could brute-force a hash of the path alone.
fn hidden_name(path: &str, content: &str) -> String {
    digest(blake3::hash(format!("{path}\0{content}").as_bytes()))
}

/// Whether a file still contains the rows that it had at this size and digest. It may have grown,
/// or been rewritten by an erasure.
pub fn still_has(
    file: &DataFile,
    bytes: u64,
    digest: &str,
    rewrites: &InputRewrites,
) -> Result<bool, StorageError> {
    Ok(prefix_digest(file, bytes)? == digest
        || rewrites
            .history(&content_digest(file)?)
            .any(|content| content == digest))
}

/// The digest of a file.
pub fn content_digest(file: &DataFile) -> Result<String, StorageError> {
    prefix_digest(file, u64::MAX)
}

fn prefix_digest(file: &DataFile, bytes: u64) -> Result<String, StorageError> {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update_reader(file.open()?.reader().take(bytes))
        .map_err(StorageError::io("read", &*file.name))?;
    Ok(digest(hasher.finalize()))
}

fn time(at: u64) -> SystemTime {
    UNIX_EPOCH
        .checked_add(Duration::from_millis(at))
        .unwrap_or(UNIX_EPOCH)
}
