//! The uncommitted files of an output.

use crate::object::ObjectStores;
use crate::registration::file_connectors_with;
use runi_io::StorageError;
use runi_io::commit::{OutputLock, OutputLocks};
use runi_io::sink::SinkSpec;
use runi_io::temp::{TempList, create_in, remove};
use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The lock of an output, and its staged files. Dropping it removes them, unless a commit journal
/// needs them.
#[derive(Debug)]
pub(crate) struct StagingArea {
    /// The workspace of the run.
    root: PathBuf,
    target: PathBuf,
    target_dir: PathBuf,
    files: Vec<PathBuf>,
    /// Whether a commit journal needs the files.
    is_needed: bool,
    uploads: Option<Box<dyn StagedUploads>>,
    output_lock: Arc<OutputLock>,
    output_locks: OutputLocks,
    list: TempList,
    interrupt: Arc<AtomicBool>,
}

/// Creates the local files to which the rows of an output are encoded.
pub(crate) trait FileFactory {
    /// Creates an empty file with a unique name.
    fn create(&mut self) -> Result<(PathBuf, File), StorageError>;
}

/// Objects that were uploaded before the decision to commit.
pub(crate) trait StagedUploads: Debug + Send + Sync {
    /// Deletes the objects.
    fn withdraw(&self) -> Result<(), StorageError>;
}

impl StagingArea {
    /// As [`StagingArea::open`], for a sink.
    pub(crate) fn of(
        stores: &ObjectStores,
        spec: &SinkSpec<'_>,
        target: &Path,
        target_dir: &Path,
    ) -> Result<Self, StorageError> {
        Self::open(
            stores,
            spec.root,
            Arc::clone(&spec.interrupt),
            spec.output_locks.clone(),
            target,
            target_dir,
        )
    }

    /// Locks `target` for a run. Files are staged in the temporary directory of `target_dir`.
    /// `stores` is needed to complete the commit of a killed run that held the lock.
    ///
    /// # Errors
    /// As [`OutputLocks::take`].
    pub(crate) fn open(
        stores: &ObjectStores,
        root: &Path,
        interrupt: Arc<AtomicBool>,
        output_locks: OutputLocks,
        target: &Path,
        target_dir: &Path,
    ) -> Result<Self, StorageError> {
        let root = root
            .canonicalize()
            .map_err(StorageError::io("read", root))?;
        let mut list = TempList::create(&root)?;
        // A killed run may belong to another workspace, whose database connections are unknown.
        let recovery = file_connectors_with(stores);
        let output_lock = output_locks.take(&root, target, target_dir, &mut list, &recovery)?;

        let (target, target_dir) = (target.to_owned(), target_dir.to_owned());
        Ok(Self {
            root,
            target,
            target_dir,
            files: Vec::new(),
            is_needed: false,
            uploads: None,
            output_lock,
            output_locks,
            list,
            interrupt,
        })
    }

    /// Call this before the run decides to commit.
    pub(crate) fn prepare(&mut self) -> Result<(), StorageError> {
        self.output_lock.name_workspace(&self.root)
    }

    /// Whether a commit journal needs the files from now on.
    pub(crate) fn keep(&mut self, is_needed: bool) {
        self.is_needed = is_needed;
        // The commit, or its recovery, is now responsible for the uploads.
        self.uploads = None;
    }

    /// Registers uploads that are deleted if the run does not commit.
    pub(crate) fn uploaded(&mut self, uploads: Box<dyn StagedUploads>) {
        self.uploads = Some(uploads);
    }

    /// The directory of the staged files.
    pub(crate) fn directory(&self) -> &Path {
        self.output_lock.path.parent().unwrap_or(&self.target_dir)
    }

    /// Unlike a staged file, which may be an executor's, this one belongs to the current user.
    pub(crate) fn lock_file(&self) -> &Path {
        &self.output_lock.path
    }

    /// Creates an empty file.
    ///
    /// # Errors
    /// [`StorageError::Interrupted`] after a signal, because a table can have thousands of
    /// partitions with one file each.
    pub(crate) fn create(&mut self) -> Result<(PathBuf, File), StorageError> {
        if self.interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }
        let path = self.output_lock.staged_path();
        self.list.add(&path)?;
        let file = create_in(&self.target_dir, |_| {
            OpenOptions::new().create_new(true).write(true).open(&path)
        })
        .map_err(StorageError::io("create", &self.target))?;
        self.files.push(path.clone());
        Ok((path, file))
    }
}

impl FileFactory for StagingArea {
    fn create(&mut self) -> Result<(PathBuf, File), StorageError> {
        StagingArea::create(self)
    }
}

impl Drop for StagingArea {
    fn drop(&mut self) {
        if let Some(uploads) = self.uploads.take()
            && let Err(error) = uploads.withdraw()
        {
            tracing::warn!(table = %self.target.display(), %error, "cannot remove temporary objects");
        }
        let is_left = self.is_needed
            || self
                .files
                .iter()
                .filter(|path| remove(path).is_err())
                .count()
                > 0;
        let is_released = self.output_locks.release(&self.target, self.is_needed);
        self.list.is_needed = is_left || !is_released;
    }
}

/// The files for an object store are staged in the workspace.
pub(crate) fn remote_staging(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    target: &Path,
) -> Result<StagingArea, StorageError> {
    let target_dir = spec
        .root
        .canonicalize()
        .map_err(StorageError::io("read", spec.root))?;
    StagingArea::of(stores, spec, target, &target_dir)
}
