//! The unpublished files of an output.

use super::SinkSpec;
use super::claim::{Claim, Claims};
use super::delta::{self, Placed};
use super::temp::{TempList, create_in, remove};
use crate::error::EngineError;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The claim of an output, and its files that no reader sees yet. Dropping it removes them, unless a publish journal needs them.
#[derive(Debug)]
pub(super) struct Staging {
    /// The workspace of the run.
    root: PathBuf,
    target: PathBuf,
    place: PathBuf,
    files: Vec<PathBuf>,
    /// Whether a publish journal needs the files.
    is_needed: bool,
    /// The address of a table in an object store, and the files that it got before the run has decided to publish.
    uploads: Option<(PathBuf, Vec<Placed>)>,
    claim: Arc<Claim>,
    claims: Claims,
    list: TempList,
    interrupt: Arc<AtomicBool>,
}

impl Staging {
    /// As [`Staging::open`], for a sink.
    pub(super) fn of(
        spec: &SinkSpec<'_>,
        target: &Path,
        place: &Path,
    ) -> Result<Self, EngineError> {
        Self::open(
            spec.root,
            Arc::clone(&spec.interrupt),
            spec.claims.clone(),
            target,
            place,
        )
    }

    /// Claims `target` for a run. The files will be beside those in `place`.
    ///
    /// # Errors
    /// As [`Claims::take`].
    pub(super) fn open(
        root: &Path,
        interrupt: Arc<AtomicBool>,
        claims: Claims,
        target: &Path,
        place: &Path,
    ) -> Result<Self, EngineError> {
        let root = root.canonicalize().map_err(EngineError::io("read", root))?;
        let mut list = TempList::create(&root)?;
        let claim = claims.take(&root, target, place, &mut list)?;
        let (target, place) = (target.to_owned(), place.to_owned());
        Ok(Self {
            root,
            target,
            place,
            files: Vec::new(),
            is_needed: false,
            uploads: None,
            claim,
            claims,
            list,
            interrupt,
        })
    }

    /// Call this before the run decides to publish.
    pub(super) fn prepare(&mut self) -> Result<(), EngineError> {
        self.claim.name_workspace(&self.root)
    }

    /// Whether a publish journal needs the files from now on.
    pub(super) fn keep(&mut self, is_needed: bool) {
        self.is_needed = is_needed;
        // The table has accepted these files, or has refused them, or will do so when somebody completes the publish.
        self.uploads = None;
    }

    /// Remembers files that are uploaded to an object store, so that they are deleted if the run does not publish.
    pub(super) fn uploaded(&mut self, table: &Path, files: &[Placed]) {
        if crate::delta::address(table).is_some() {
            self.uploads = Some((table.to_owned(), files.to_vec()));
        }
    }

    /// Where the files are.
    pub(super) fn directory(&self) -> &Path {
        self.claim.path.parent().unwrap_or(&self.place)
    }

    /// Creates an empty file.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`] after a signal: a table can have thousands of partitions, each with a file of its own.
    pub(super) fn create(&mut self) -> Result<(PathBuf, File), EngineError> {
        if self.interrupt.load(Relaxed) {
            return Err(EngineError::Interrupted);
        }
        let path = self.claim.staged_path();
        self.list.add(&path)?;
        let file = create_in(&self.place, |_| {
            OpenOptions::new().create_new(true).write(true).open(&path)
        })
        .map_err(EngineError::io("create", &self.target))?;
        self.files.push(path.clone());
        Ok((path, file))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Some((table, files)) = self.uploads.take()
            && let Err(error) = delta::withdraw(&table, &files)
        {
            tracing::warn!(table = %table.display(), %error, "cannot remove temporary objects");
        }
        let is_left = self.is_needed
            || self
                .files
                .iter()
                .filter(|path| remove(path).is_err())
                .count()
                > 0;
        let is_released = self.claims.release(&self.target, self.is_needed);
        self.list.is_needed = is_left || !is_released;
    }
}
