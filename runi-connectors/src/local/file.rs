//! Commits a file by replacing its target with the staged file.

use super::permissions::check_replace;
use crate::common::state_file::local_stamp;
use runi_io::StorageError;
use runi_io::dataset::Fingerprint;
use runi_io::path::{FileId, exists, relocate, stat};
use runi_io::sink::CommitOutcome;
use runi_model::record::NotWritten;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The rename of a staged file to its target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FileStep {
    #[serde(with = "runi_io::path::exact")]
    pub(crate) staged: PathBuf,
    #[serde(with = "runi_io::path::exact")]
    pub(crate) target: PathBuf,
    /// The staged file. A rename does not change this.
    new: FileId,
    /// The file that it replaces. `None` if there was none.
    before: Option<FileId>,
}

impl FileStep {
    pub(crate) fn new(staged: &Path, target: &Path) -> Result<Self, StorageError> {
        let gone = || StorageError::io("write", target)(std::io::ErrorKind::NotFound.into());
        let new = FileId::of(staged)?.ok_or_else(gone)?;
        #[cfg(unix)]
        check_replace(staged, target)?;
        Ok(Self {
            staged: staged.to_owned(),
            target: target.to_owned(),
            new,
            before: FileId::of(target)?,
        })
    }

    /// Updates the paths after the workspace was moved.
    pub(crate) fn relocate(&mut self, from: &Path, to: &Path) {
        relocate(&mut self.staged, from, to);
        relocate(&mut self.target, from, to);
    }

    /// Identifies the committed file in the witness of its dataset. `None` if it has been replaced.
    pub(crate) fn stamp(&self) -> Result<Option<Fingerprint>, StorageError> {
        // The rename has updated the change time, so it is not known before the commit.
        let committed = stat(&self.target)?.filter(|found| FileId::from(found) == self.new);
        Ok(committed.as_ref().map(local_stamp))
    }

    /// Whether another writer has changed the target while the staged file is still pending.
    pub(crate) fn has_conflict(&self) -> Result<bool, StorageError> {
        Ok(FileId::of(&self.target)? != self.before && exists(&self.staged)?)
    }

    /// Replaces the target, unless this has already been done, or the target was changed since
    /// [`FileStep::new`]. The caller syncs the directory.
    pub(crate) fn commit(&self) -> Result<CommitOutcome, StorageError> {
        let now = FileId::of(&self.target)?;
        if FileId::of(&self.staged)?.is_none() {
            // A commit moves the staged file, but keeps its directory until the run is logged. If
            // the directory exists, the output was committed, and may have been moved since.
            let was_committed = now == Some(self.new)
                || now != self.before
                || self.before.is_none() && self.staged.parent().is_some_and(Path::exists);
            return Ok(if was_committed {
                CommitOutcome::Committed
            } else {
                CommitOutcome::NotWritten(NotWritten::Deleted)
            });
        }
        if now != self.before {
            return Ok(CommitOutcome::conflict(
                "was not written: another writer changed it while the run published",
            ));
        }
        replace(&self.staged, &self.target).map_err(StorageError::io("rename", &self.target))?;
        Ok(CommitOutcome::Committed)
    }
}

/// Replaces `target` with `staged`. The new file gets the permissions of the previous one.
fn replace(staged: &Path, target: &Path) -> std::io::Result<()> {
    if let Ok(previous) = std::fs::metadata(target) {
        std::fs::set_permissions(staged, previous.permissions())?;
    }
    std::fs::rename(staged, target)
}
