//! The place where the tasks of a distributed run store the files of one output.
//!
//! ```text
//! driver      PartArea::create, and PartArea::location for the plan
//! executors   PartStore::open, FileFactory::create, write the file, PartStore::publish
//! driver      PartArea::adopt, PartArea::verify, and then the usual commit
//! ```
//!
//! The area is a hidden directory next to the output, so its files can be renamed or copied in the
//! store. Each file has a random name, and is only found through a receipt. [`StagingLease`] removes
//! the files of all attempts, also after a killed driver.
//!
//! A receipt also has the [version](version_of) of each file. So the driver notices any later change
//! without reading the file.

use super::staging::{FileFactory, StagingArea};
#[cfg(unix)]
use crate::local::permissions;
use crate::local::set_mode;
use crate::object::{ObjectAreas, ObjectStores, for_all, table_file};
use crate::registration::file_connectors_with;
use runi_io::path::{FileId, remote_address};
use runi_io::sink::SinkExecutors;
use runi_io::source::{DataFile, content_digest};
use runi_io::staging::StagingLease;
use runi_io::temp::{self, TempDirectory};
use runi_io::{StorageError, if_found};
use runi_model::diagnostics::run::PART_CHANGED;
use runi_model::ir::{Compression, is_bucket};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use uuid::Uuid;

/// The absolute path or the URL of a [`PartArea`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartLocation(String);

/// A complete file in a [`PartArea`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartFile {
    name: String,
    pub(crate) bytes: u64,
    /// See [`version_of`].
    version: String,
}

/// Owns the parts of one output on the driver. Dropping it removes them.
#[derive(Debug)]
pub(crate) struct PartArea {
    stores: ObjectStores,
    location: PartLocation,
    /// Where the driver encodes its own files before it uploads them.
    scratch: TempDirectory,
    /// The version of each adopted file, by its staged path.
    adopted: BTreeMap<PathBuf, String>,
    lease: StagingLease,
}

/// Reads and writes the files of a [`PartArea`] in one attempt of a task.
#[derive(Debug)]
pub(crate) struct PartStore {
    stores: ObjectStores,
    location: PartLocation,
    /// Holds the files for an object store until they are uploaded.
    scratch: Option<TempDir>,
}

impl PartLocation {
    pub(crate) fn is_remote(&self) -> bool {
        is_bucket(&self.0)
    }

    /// The absolute path or the URL of a file.
    fn path_of(&self, file: &PartFile) -> PathBuf {
        format!("{}/{}", self.0, file.name).into()
    }
}

impl PartArea {
    /// Creates the area in `directory`, which is the resolved path of an existing directory or the
    /// URL of a prefix. `root` is the workspace.
    ///
    /// Returns `None` if the executors may be unable to write there: a run that stages in an object
    /// store does not require them to share a disk with the driver.
    pub(crate) fn create(
        stores: &ObjectStores,
        root: &Path,
        directory: &Path,
        executors: &dyn SinkExecutors,
    ) -> Result<Option<Self>, StorageError> {
        let is_shared = match remote_address(directory) {
            Some(address) => is_bucket(address),
            None => !executors.staging().is_remote() && directory.to_str().is_some(),
        };
        if !is_shared {
            return Ok(None);
        }

        let lease = StagingLease::for_parts(&file_connectors_with(stores), root, directory)?;
        let location = PartLocation(lease.location());
        #[cfg(unix)]
        if !location.is_remote() {
            permissions::restrict_to_writers(Path::new(&location.0));
        }

        Ok(Some(Self {
            stores: stores.clone(),
            location,
            scratch: TempDirectory::create(root)?,
            adopted: BTreeMap::new(),
            lease,
        }))
    }

    pub(crate) fn location(&self) -> &PartLocation {
        &self.location
    }

    /// As [`PartStore::open`], on the driver.
    pub(crate) fn store(&self) -> Result<PartStore, StorageError> {
        PartStore::open(&self.stores, &self.location, self.scratch.path())
    }

    /// Makes a part a staged file of the output, which [`PartArea::verify`] checks from now on.
    ///
    /// In an object store, it stays in the area and the result is its URL. On a disk, it moves into
    /// `staging`, and gets the mode of the `target` that it will replace, or else that of a new file.
    pub(crate) fn adopt(
        &mut self,
        file: &PartFile,
        target: Option<&Path>,
        staging: &mut StagingArea,
    ) -> Result<PathBuf, StorageError> {
        if self.location.is_remote() {
            return Ok(self.adopt_object(file));
        }

        let path = self.location.path_of(file);
        check_version(&self.stores, &path, &file.version)?;

        let (staged, empty) = staging.create()?;
        let template = match target.map(Path::metadata) {
            Some(Ok(existing)) => existing,
            _ => empty
                .metadata()
                .map_err(StorageError::io("read", &staged))?,
        };

        let version = match set_mode(&path, template.permissions()) {
            Ok(()) => {
                drop(empty);
                std::fs::rename(&path, &staged).map_err(StorageError::io("rename", &path))?;
                #[cfg(unix)]
                permissions::check_replace(staging.lock_file(), &staged)?;
                file.version.clone()
            }
            // The executor runs as another user, and only the owner of a file can change its mode.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                copy_synced(&path, empty, template.permissions())
                    .map_err(StorageError::io("copy", &path))?;
                check_version(&self.stores, &path, &file.version)?;
                version_of(&self.stores, &staged)?
            }
            Err(error) => return Err(StorageError::io("write", path)(error)),
        };

        self.adopted.insert(staged.clone(), version);
        Ok(staged)
    }

    /// As [`PartArea::adopt`], for an area in an object store.
    pub(crate) fn adopt_object(&mut self, file: &PartFile) -> PathBuf {
        let url = self.location.path_of(file);
        self.adopted.insert(url.clone(), file.version.clone());
        url
    }

    /// As [`StagedOutput::verify`](runi_io::sink::StagedOutput::verify), for all adopted files.
    pub(crate) fn verify(&self) -> Result<(), StorageError> {
        let files = Vec::from_iter(&self.adopted);
        for_all(&files, |(path, version)| {
            check_version(&self.stores, path, version)
        })
        .map(drop)
    }

    /// Checks a staged file for the last time, once its rows were written to another one. This does
    /// nothing for a file that was not adopted.
    pub(crate) fn release(&mut self, staged: &Path) -> Result<(), StorageError> {
        match self.adopted.remove(staged) {
            Some(version) => check_version(&self.stores, staged, &version),
            None => Ok(()),
        }
    }

    /// Sets whether a commit journal may refer to a file in the area, which then outlives this
    /// value.
    pub(crate) fn keep(&mut self, is_needed: bool) {
        self.lease.keep(is_needed && self.location.is_remote());
    }
}

impl PartStore {
    /// `work_directory` is an existing directory on the disk of this machine.
    pub(crate) fn open(
        stores: &ObjectStores,
        location: &PartLocation,
        work_directory: &Path,
    ) -> Result<Self, StorageError> {
        let scratch = location
            .is_remote()
            .then(|| tempfile::tempdir_in(work_directory))
            .transpose()
            .map_err(StorageError::io("create a directory in", work_directory))?;

        Ok(Self {
            stores: stores.clone(),
            location: location.clone(),
            scratch,
        })
    }

    /// Moves a synced and closed file into the area, where other machines can read it. The file
    /// comes from [`FileFactory::create`] of this store or of the output's [`StagingArea`].
    pub(crate) fn publish(&self, path: &Path) -> Result<PartFile, StorageError> {
        if self.location.is_remote() {
            let file = File::open(path).map_err(StorageError::io("read", path))?;
            let part = self.upload(file)?;
            temp::remove(path)?;
            return Ok(part);
        }

        let found = path.metadata().map_err(StorageError::io("read", path))?;
        let part = PartFile {
            name: new_name(),
            bytes: found.len(),
            version: version_of(&self.stores, path)?,
        };

        let published = self.location.path_of(&part);
        std::fs::rename(path, &published).map_err(StorageError::io("rename", path))?;
        #[cfg(unix)]
        permissions::share_with_group(&published).map_err(StorageError::io("write", &published))?;
        Ok(part)
    }

    /// Copies a file, which must be positioned at its start, to an area in an object store.
    pub(crate) fn upload(&self, file: File) -> Result<PartFile, StorageError> {
        let area = self.location.0.as_str();
        let found = file
            .metadata()
            .map_err(StorageError::io("write to", area))?;

        let name = new_name();
        ObjectAreas(self.stores.clone()).upload(area, &name, file)?;
        Ok(PartFile {
            version: version_of(&self.stores, Path::new(&format!("{area}/{name}")))?,
            name,
            bytes: found.len(),
        })
    }

    /// Opens a file that any task or the driver has published. Call [`check_digest`] after reading
    /// it.
    pub(crate) fn read(&self, file: &PartFile) -> Result<DataFile, StorageError> {
        let path = self.location.path_of(file);
        check_version(&self.stores, &path, &file.version)?;

        let found = if self.location.is_remote() {
            table_file(&self.stores, &self.location.0, &file.name, file.bytes)?
        } else {
            DataFile::at(&path, Compression::None)?
        };
        Ok(found.hashed_while_read())
    }
}

impl FileFactory for PartStore {
    /// This never creates the area, so an abandoned attempt fails once the driver has removed it.
    fn create(&mut self) -> Result<(PathBuf, File), StorageError> {
        let directory = match &self.scratch {
            Some(scratch) => scratch.path(),
            None => Path::new(&self.location.0),
        };

        let path = directory.join(new_name());
        let file = File::create_new(&path).map_err(StorageError::io("write to", directory))?;
        Ok((path, file))
    }
}

/// Checks that the bytes from [`PartStore::read`] were those that had this digest when they were
/// written.
pub(crate) fn check_digest(part: &DataFile, digest: &str) -> Result<(), StorageError> {
    if content_digest(part)? != digest {
        return Err(changed(part.path()));
    }
    Ok(())
}

fn check_version(stores: &ObjectStores, path: &Path, version: &str) -> Result<(), StorageError> {
    if version_of(stores, path)? != version {
        return Err(changed(path));
    }
    Ok(())
}

/// The size of a part, with its `ETag` or its modification time. All machines see the same version,
/// and neither a rename nor another mode changes it.
fn version_of(stores: &ObjectStores, path: &Path) -> Result<String, StorageError> {
    let version = match remote_address(path) {
        Some(url) => ObjectAreas(stores.clone()).version(url)?,
        // An NFS client only refreshes its cached attributes for certain when the file is opened.
        None => if_found(File::open(path).and_then(|file| file.metadata()))
            .map_err(StorageError::io("read", path))?
            .map(|found| FileId::from(&found))
            .map(|id| format!("{} {}", id.bytes, id.modified)),
    };
    version.ok_or_else(|| changed(path))
}

fn changed(part: &Path) -> StorageError {
    let message = format!(
        "the part `{}` was changed or deleted after it was written, so nothing was published; keep \
         other programs away from its directory, and run again",
        part.display()
    );
    StorageError::environment(PART_CHANGED.id, message)
}

fn copy_synced(from: &Path, mut to: File, mode: Permissions) -> io::Result<()> {
    to.set_permissions(mode)?;
    io::copy(&mut File::open(from)?, &mut to)?;
    to.sync_all()
}

fn new_name() -> String {
    Uuid::now_v7().to_string()
}
