//! Commits a file by replacing its target with the staged file.

use super::permissions::check_replace;
use crate::common::state_file::local_stamp;
use runi_io::StorageError;
use runi_io::dataset::Fingerprint;
use runi_io::path::{FileId, exists, relocate, stat};
use runi_io::sink::CommitOutcome;
use runi_model::record::NotWritten;
use serde::{Deserialize, Serialize};
use std::fs::Permissions;
use std::io;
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
    /// Gives the staged file the mode of its target. `own` is a file that this process has created.
    pub(crate) fn new(staged: &Path, target: &Path, own: &Path) -> Result<Self, StorageError> {
        let gone = || StorageError::io("write", target)(io::ErrorKind::NotFound.into());
        let new = FileId::of(staged)?.ok_or_else(gone)?;
        #[cfg(unix)]
        check_replace(own, target)?;
        inherit_mode(staged, target).map_err(StorageError::io("write", target))?;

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

        // This only has an effect if the mode was changed since phase one. It must not fail a commit
        // that is already decided.
        let _ = inherit_mode(&self.staged, &self.target);
        std::fs::rename(&self.staged, &self.target)
            .map_err(StorageError::io("rename", &self.target))?;
        Ok(CommitOutcome::Committed)
    }
}

/// Gives `staged` the mode of `target`, if that exists.
pub(super) fn inherit_mode(staged: &Path, target: &Path) -> io::Result<()> {
    match target.metadata() {
        Ok(previous) => set_mode(staged, previous.permissions()),
        Err(_) => Ok(()),
    }
}

/// Also succeeds for a file of another user, if it already has this mode.
pub(crate) fn set_mode(path: &Path, mode: Permissions) -> io::Result<()> {
    if path.metadata()?.permissions() == mode {
        return Ok(());
    }
    std::fs::set_permissions(path, mode)
}
