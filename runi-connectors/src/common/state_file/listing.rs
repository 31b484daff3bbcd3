//! Lists the files of an output, on the local disk or in an object store.

use crate::common::confined::{ConfinementError, confined_path};
use crate::object::{ObjectStores, wait};
use chrono::{DateTime, Utc};
use futures::TryStreamExt;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_io::dataset::Fingerprint;
use runi_io::path::{FileId, remote_address, stat};
use runi_io::source::local::display_path;
use runi_io::{StorageError, if_found};
use runi_model::ir::is_partition_file;
use std::collections::BTreeSet;
use std::fs::{DirEntry, File, Metadata};
use std::future::ready;
use std::io;
use std::path::Path;

/// One file of an output.
#[derive(Debug)]
pub(crate) struct ListedFile {
    /// Relative to the output, with `/`. Empty if the output is this file.
    pub(crate) name: String,
    pub(super) bytes: u64,
    /// Changes with every write, and possibly with a copy. `None` if the storage has no such value.
    pub(super) stamp: Option<Fingerprint>,
    /// `None` if the file system has no modification times.
    pub(super) modified: Option<DateTime<Utc>>,
}

impl ListedFile {
    fn local(name: String, metadata: &Metadata) -> Self {
        Self {
            name,
            bytes: metadata.len(),
            stamp: Some(local_stamp(metadata)),
            modified: metadata.modified().ok().map(DateTime::from),
        }
    }

    fn object(name: String, meta: &ObjectMeta) -> Self {
        Self {
            name,
            bytes: meta.size,
            stamp: meta.e_tag.as_deref().map(object_stamp),
            modified: Some(meta.last_modified),
        }
    }
}

/// The stamp of a local file in a witness. Tools such as `cp -p` can set the modification time, but
/// not the inode and its change time.
pub(crate) fn local_stamp(metadata: &Metadata) -> Fingerprint {
    #[cfg(unix)]
    use std::os::unix::fs::MetadataExt;

    Fingerprint::of([
        FileId::from(metadata).modified.to_be_bytes(),
        #[cfg(unix)]
        metadata.ino().to_be_bytes(),
        #[cfg(unix)]
        metadata.ctime().to_be_bytes(),
        #[cfg(unix)]
        metadata.ctime_nsec().to_be_bytes(),
    ])
}

/// The stamp of an object in a witness.
pub(crate) fn object_stamp(e_tag: &str) -> Fingerprint {
    // In listings, Azure omits the quotes.
    Fingerprint::of([e_tag.trim_matches('"')])
}

/// Describes an output that is a single file, if it exists.
pub(super) fn find_file(
    stores: &ObjectStores,
    file: &Path,
) -> Result<Option<ListedFile>, StorageError> {
    let Some(address) = remote_address(file) else {
        let found = stat(file)?.filter(Metadata::is_file);
        return Ok(found.map(|found| ListedFile::local(String::new(), &found)));
    };

    let (store, path) = stores.get(address)?;
    let found = if_found(wait(async move { store.head(&path).await }))
        .map_err(StorageError::io("read", address))?;
    Ok(found.map(|meta| ListedFile::object(String::new(), &meta)))
}

/// Lists the files below a directory that a source would see, or that a sink has written.
///
/// # Errors
/// When it cannot be read. A missing directory is empty.
pub(crate) fn list_directory(
    stores: &ObjectStores,
    directory: &Path,
) -> Result<Vec<ListedFile>, StorageError> {
    let mut files = match remote_address(directory) {
        Some(address) => list_objects(stores, address)?,
        None => list_local(directory, |_| Ok(()))?,
    };

    files.retain(is_visible);
    Ok(files)
}

/// As [`list_directory`], but fails for a link, a special file, or a path that the listing cannot
/// represent. Other readers would find rows there that are not in the listing.
pub(crate) fn list_confined_directory(
    stores: &ObjectStores,
    directory: &Path,
) -> Result<Vec<ListedFile>, StorageError> {
    if remote_address(directory).is_some() {
        return list_directory(stores, directory);
    }

    let is_ignored = |part: &str| part.starts_with('_') && !part.contains('=');
    let mut files = list_local(directory, |path| {
        if display_path(directory, path).split('/').any(is_ignored) {
            return Ok(());
        }

        let name = path.strip_prefix(directory).unwrap_or(path);
        if name.to_str().is_none() {
            return Err(ConfinementError::NotUtf8(path.to_owned()).into_invalid_content());
        }
        confined_path(directory, name).map_err(ConfinementError::into_invalid_content)?;

        // Otherwise, a path that is too long would count as missing.
        if_found(path.symlink_metadata()).map_err(StorageError::io("read", path))?;
        Ok(())
    })?;

    files.retain(is_visible);
    Ok(files)
}

fn is_visible(file: &ListedFile) -> bool {
    let mut parts = file.name.split('/');
    !parts.any(|part| part.starts_with(['.', '_'])) || is_partition_file(&file.name)
}

fn list_objects(stores: &ObjectStores, address: &str) -> Result<Vec<ListedFile>, StorageError> {
    let (store, prefix) = stores.get(address.trim_end_matches('/'))?;
    let listed = prefix.clone();
    let found: Vec<ObjectMeta> = wait(async move { store.list(Some(&listed)).try_collect().await })
        .map_err(StorageError::io("read", address))?;

    // Some stores list a directory as an empty object.
    let is_file = |meta: &&ObjectMeta| meta.size > 0 || meta.location.extension().is_some();
    let files = found.iter().filter(is_file);
    Ok(files.filter_map(|meta| describe(&prefix, meta)).collect())
}

fn describe(prefix: &ObjectPath, meta: &ObjectMeta) -> Option<ListedFile> {
    let name = meta.location.as_ref().strip_prefix(prefix.as_ref())?;
    Some(ListedFile::object(
        name.trim_start_matches('/').to_owned(),
        meta,
    ))
}

/// Finds the file of any one partition, without listing the others.
///
/// # Errors
/// As [`list_directory`].
pub(crate) fn find_partition(
    stores: &ObjectStores,
    directory: &Path,
) -> Result<Option<ListedFile>, StorageError> {
    let Some(address) = remote_address(directory) else {
        return find_local_partition(directory, directory);
    };

    let (store, prefix) = stores.get(address.trim_end_matches('/'))?;
    let listed = prefix.clone();
    let partition = move |meta: ObjectMeta| {
        let file = describe(&prefix, &meta);
        ready(Ok(file.filter(|file| is_in_partition(&file.name))))
    };
    wait(async move {
        let mut files = store.list(Some(&listed)).try_filter_map(partition);
        files.try_next().await
    })
    .map_err(StorageError::io("read", address))
}

fn find_local_partition(
    output: &Path,
    directory: &Path,
) -> Result<Option<ListedFile>, StorageError> {
    use io::ErrorKind::{NotADirectory, NotFound};

    let entries = match std::fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(None),
        entries => entries.map_err(StorageError::io("read", directory))?,
    };

    for entry in entries {
        let entry = entry.map_err(StorageError::io("read", directory))?;
        let path = entry.path();
        let Some(found) = stat(&path)? else {
            continue;
        };

        let name = display_path(output, &path);
        if found.is_file() && is_in_partition(&name) {
            return Ok(Some(ListedFile::local(name, &found)));
        }
        let is_partition = entry.file_name().as_encoded_bytes().contains(&b'=');
        if is_partition
            && found.is_dir()
            && !path.is_symlink()
            && let Some(file) = find_local_partition(output, &path)?
        {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// Whether a sink has written the file with this name, other than to describe an empty directory.
pub(super) fn is_in_partition(name: &str) -> bool {
    is_partition_file(name) && name.contains('/')
}

/// Tolerates entries that disappear, because the caller may not hold the lock of the output.
/// `check` can reject the path of an entry.
fn list_local(
    directory: &Path,
    check: impl Fn(&Path) -> Result<(), StorageError>,
) -> Result<Vec<ListedFile>, StorageError> {
    let mut files = Vec::new();
    let mut pending = vec![directory.to_owned()];

    while let Some(next) = pending.pop() {
        for entry in entries(&next)? {
            let path = entry.path();
            check(&path)?;
            let Some(found) = stat(&path)? else {
                continue;
            };

            if found.is_file() {
                let name = display_path(directory, &path);
                files.push(ListedFile::local(name, &found));
            } else if found.is_dir() && !path.is_symlink() {
                pending.push(path);
            }
        }
    }
    Ok(files)
}

/// The entries of a local directory, without temporary files and others whose names start with `.`.
fn entries(directory: &Path) -> Result<Vec<DirEntry>, StorageError> {
    use io::ErrorKind::{NotADirectory, NotFound};

    let mut found: Vec<DirEntry> = match std::fs::read_dir(directory).and_then(Iterator::collect) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Vec::new(),
        found => found.map_err(StorageError::io("read", directory))?,
    };
    found.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    Ok(found)
}

/// Tells which outputs exist below a directory, from one listing of it.
pub(super) struct OutputIndex<'a> {
    directory: &'a Path,
    /// In a store, its objects and prefixes. On a disk, only its files.
    names: BTreeSet<String>,
}

impl<'a> OutputIndex<'a> {
    pub(super) fn of(stores: &ObjectStores, directory: &'a Path) -> Result<Self, StorageError> {
        let Some(address) = remote_address(directory) else {
            let names = entries(directory)?
                .into_iter()
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))
                .filter_map(|entry| entry.file_name().into_string().ok())
                .collect();
            return Ok(Self { directory, names });
        };

        let (store, prefix) = stores.get(address)?;
        let found = wait(async move { store.list_with_delimiter(Some(&prefix)).await })
            .map_err(StorageError::io("read", address))?;
        let objects = found.objects.iter().map(|meta| &meta.location);
        let names = objects
            .chain(&found.common_prefixes)
            .filter_map(|path| path.filename().map(str::to_owned))
            .collect();
        Ok(Self { directory, names })
    }

    /// Whether the file or directory at this relative path exists. In a store, only the first part
    /// of the path is checked.
    pub(super) fn contains(&self, relative: &str) -> Result<bool, StorageError> {
        if remote_address(self.directory).is_some() {
            let first = relative.split('/').next().unwrap_or(relative);
            return Ok(self.names.contains(first));
        }
        if self.names.contains(relative) {
            return Ok(true);
        }

        // A sink creates its directory before it commits, so an empty one does not count.
        let path = self.directory.join(relative);
        Ok(stat(&path)?.is_some_and(|found| found.is_file()) || !entries(&path)?.is_empty())
    }
}

/// Reads a whole file, and returns the digest that its sink would report. `None` if it is missing.
pub(super) fn digest(stores: &ObjectStores, file: &Path) -> Result<Option<String>, StorageError> {
    let hash = match remote_address(file) {
        Some(address) => {
            let (store, path) = stores.get(address)?;
            wait(async move {
                let mut parts = store.get(&path).await?.into_stream();
                let mut hasher = blake3::Hasher::new();
                while let Some(part) = parts.try_next().await? {
                    hasher.update(&part);
                }
                Ok(hasher.finalize())
            })
        }
        None => File::open(file)
            .and_then(|opened| Ok(blake3::Hasher::new().update_reader(opened)?.finalize())),
    };

    let hash = if_found(hash).map_err(StorageError::io("read", file))?;
    Ok(hash.map(runi_io::digests::digest))
}
