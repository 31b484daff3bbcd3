//! Temporary files, and cleanup after killed runs.
//!
//! A temporary file lives in a `.runi-tmp` directory next to its target, so that it can be renamed
//! into place. Its name has no extension, so that patterns such as `out/*.csv` do not match it.
//!
//! Each process lists its temporary files in `.runi/tmp` and locks its lists. An unlocked list
//! therefore belongs to a killed process, and its files can be removed. Locks are more reliable
//! than process IDs, which are reused, and the lists avoid a search of the whole workspace.

use crate::commit::lock::{is_lock_file, remove_dead};
use crate::connector::Connectors;
use crate::error::{StorageError, if_found};
use crate::staging::remove_listed_area;
use runi_state as state;
use std::ffi::OsStr;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use uuid::Uuid;

/// The name of directories for temporary files. Sources skip them, because the name starts with a
/// dot. `.runi` is not used, because it can be on another file system than the target.
pub const DIRECTORY: &str = ".runi-tmp";

/// The number of attempts when another process removes the directory or locks the file
/// concurrently.
pub const MAX_ATTEMPTS: usize = 32;

/// See [`set_fallback_root`].
static FALLBACK_ROOT: OnceLock<PathBuf> = OnceLock::new();

/// Makes this process keep its temporary files and commit journals in `directory` if the workspace
/// is read-only. The caller must make the directory private, and remove it.
///
/// No other run recovers or sweeps these files, so the process must not publish any outputs.
pub fn set_fallback_root(directory: &Path) {
    FALLBACK_ROOT.get_or_init(|| directory.to_owned());
}

/// Creates `.runi/NAME` for files that only exist during a run. See [`set_fallback_root`] for a
/// read-only workspace.
pub(crate) fn work_directory(root: &Path, name: &str) -> Result<PathBuf, StorageError> {
    let created = state::create_directory(root, name);
    let Some(fallback) = FALLBACK_ROOT.get() else {
        return Ok(created?);
    };

    let is_denied = |error: &io::Error| {
        matches!(
            error.kind(),
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
        )
    };
    let is_read_only = match &created {
        // The directory may be left from a time when the workspace was writable.
        Ok(path) => tempfile::tempfile_in(path).is_err_and(|error| is_denied(&error)),
        // A rejected symbolic link has the same kind, but is not an error of the operating system.
        Err(error) => is_denied(&error.source) && error.source.raw_os_error().is_some(),
    };

    if is_read_only {
        Ok(state::create_directory(fallback, name)?)
    } else {
        Ok(created?)
    }
}

/// Returns the directory for the temporary files of `target_dir`, and creates it if necessary.
pub(crate) fn directory(target_dir: &Path) -> io::Result<PathBuf> {
    let path = target_dir.join(DIRECTORY);
    create_shared(&path).map(|()| path)
}

/// Creates a directory with the permissions of its parent, unless it exists.
pub fn create_shared(path: &Path) -> io::Result<()> {
    match std::fs::create_dir(path) {
        Ok(()) => {
            // Anyone who may write to the parent must be able to write here, and to clean up after
            // a killed run.
            if let Some(Ok(found)) = path.parent().map(std::fs::metadata) {
                let _ = std::fs::set_permissions(path, found.permissions());
            }
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            match std::fs::symlink_metadata(path) {
                Ok(found) if !found.is_dir() => {
                    let name = path.file_name().unwrap_or_default().display();
                    Err(io::Error::new(
                        io::ErrorKind::NotADirectory,
                        format!("`{name}` is not a directory"),
                    ))
                }
                _ => Ok(()),
            }
        }
        Err(error) => Err(error),
    }
}

/// Calls `create` with the temporary directory of `target_dir`. Retries if another process has just
/// removed the directory because it was empty.
pub fn create_in<T>(target_dir: &Path, create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match create(&directory(target_dir)?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && attempts < MAX_ATTEMPTS => {}
            result => return result,
        }
    }
}

/// Whether `path` can be a temporary file. The directory must not be a symbolic link, which could
/// point anywhere.
pub(crate) fn is_temporary(path: &Path) -> bool {
    let Some(directory) = path.parent() else {
        return false;
    };
    path.is_absolute()
        && path.file_name().is_some()
        && directory.file_name() == Some(OsStr::new(DIRECTORY))
        && !directory.is_symlink()
}

/// Creates and locks a file in `directory`. Names sort by time. `lock` is [`File::try_lock`],
/// except in tests.
///
/// # Errors
/// When the file cannot be created, or the file system does not support locks, like some network
/// file systems.
pub(crate) fn create_locked(
    directory: &Path,
    lock: impl Fn(&File) -> Result<(), TryLockError>,
) -> Result<(PathBuf, File), StorageError> {
    // An attempt only fails if a sweep locks the new file first.
    for _ in 0..MAX_ATTEMPTS {
        let path = directory.join(Uuid::now_v7().simple().to_string());
        let file = OpenOptions::new()
            .create_new(true)
            .write(true)
            .open(&path)
            .map_err(StorageError::io("create", &path))?;

        match lock(&file) {
            Ok(()) if path.exists() => return Ok((path, file)),
            // A sweep has the lock and removes the file.
            Ok(()) | Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => {
                let _ = std::fs::remove_file(&path);
                return Err(StorageError::io("lock", path)(error));
            }
        }
        let _ = std::fs::remove_file(&path);
    }

    Err(StorageError::io("lock", directory)(io::Error::new(
        io::ErrorKind::WouldBlock,
        "another process locks each new file",
    )))
}

/// Opens a lock file without following a link, and returns whether it was newly created.
pub fn create_or_open(path: &Path) -> io::Result<(File, bool)> {
    match OpenOptions::new().create_new(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            state::check_file(path).map_err(|error| error.source)?;
            Ok((open_to_lock(path)?, false))
        }
        created => Ok((created?, true)),
    }
}

/// Opens a file to lock and read it. Some network file systems only lock files that are open for
/// writing.
pub(crate) fn open_to_lock(path: &Path) -> io::Result<File> {
    match OpenOptions::new().read(true).write(true).open(path) {
        // The file may belong to another user and be read-only for us.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => File::open(path),
        opened => opened,
    }
}

/// A locked list of temporary files of this process. Dropping it removes it.
#[derive(Debug)]
pub struct TempList {
    /// The workspace. The paths of its files are relative, so that they stay valid when it is
    /// moved.
    root: PathBuf,
    path: PathBuf,
    file: File,
    /// Whether to keep the list, because some of its files still exist. The next run removes them.
    pub is_needed: bool,
}

impl TempList {
    /// `root` must be resolved, like the paths of the files.
    pub fn create(root: &Path) -> Result<Self, StorageError> {
        let (path, file) = create_locked(&work_directory(root, "tmp")?, File::try_lock)?;
        Ok(Self {
            root: root.to_owned(),
            path,
            file,
            is_needed: false,
        })
    }

    /// Adds a temporary file, or the URL of a staging area. Call this before it is created.
    pub fn add(&mut self, path: &Path) -> Result<(), StorageError> {
        let line = [
            path.strip_prefix(&self.root)
                .unwrap_or(path)
                .as_os_str()
                .as_encoded_bytes(),
            b"\0",
        ]
        .concat();
        self.file
            .write_all(&line)
            .map_err(StorageError::io("write", &self.path))
    }
}

impl Drop for TempList {
    fn drop(&mut self) {
        if !self.is_needed {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// A directory for data that does not fit into memory. Dropping it removes the directory with its
/// content.
///
/// It is inside the workspace, because `/tmp` is often small or in memory.
#[derive(Debug)]
pub struct TempDirectory {
    path: PathBuf,
    list: TempList,
}

impl TempDirectory {
    /// # Errors
    /// [`StorageError::Io`] when the directory cannot be created.
    pub fn create(root: &Path) -> Result<Self, StorageError> {
        let root = root
            .canonicalize()
            .map_err(StorageError::io("read", root))?;
        let mut list = TempList::create(&root)?;
        let target_dir = work_directory(&root, "tmp")?;
        let path = target_dir
            .join(DIRECTORY)
            .join(Uuid::now_v7().simple().to_string());
        list.add(&path)?;
        create_in(&target_dir, |_| std::fs::create_dir(&path))
            .map_err(StorageError::io("create", &path))?;
        Ok(Self { path, list })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Sets whether a commit journal refers to the content. If so, the directory is kept until a
    /// sweep finds no journal.
    pub fn keep(&mut self, is_needed: bool) {
        self.list.is_needed = is_needed;
    }
}

impl Drop for TempDirectory {
    fn drop(&mut self) {
        if self.list.is_needed {
            return;
        }
        let _ = std::fs::remove_dir_all(&self.path);
        self.list.is_needed = self.path.exists() || remove_if_empty(&self.path).is_err();
    }
}

/// Removes the directory of a temporary file, unless it contains others.
pub(crate) fn remove_if_empty(temporary: &Path) -> io::Result<()> {
    match temporary.parent().map(std::fs::remove_dir) {
        Some(Err(error))
            if !matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::DirectoryNotEmpty
            ) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// Removes the temporary files of killed runs. Returns the number of removed files. A file that
/// cannot be removed stays in its list.
pub(crate) fn sweep(root: &Path, connectors: &Connectors) -> Result<usize, StorageError> {
    sweep_below(root, "", connectors).map(|(removed, _)| removed)
}

/// Removes the temporary files of killed runs whose state is in the subdirectory `below` of
/// `.runi`. Returns the number of removed files and the number of remaining lists. `connectors` are
/// needed for staging areas in object stores.
pub fn sweep_below(
    root: &Path,
    below: &str,
    connectors: &Connectors,
) -> Result<(usize, usize), StorageError> {
    let directory = state::readable_path(root, &format!("{below}/tmp"))?;
    let Some(entries) =
        if_found(std::fs::read_dir(&directory)).map_err(StorageError::io("read", &directory))?
    else {
        return Ok((0, 0));
    };

    let (mut removed, mut left) = (0, 0);
    for entry in entries {
        let path = entry.map_err(StorageError::io("read", &directory))?.path();
        // Skip the spill directory, whose content is listed too.
        if !std::fs::symlink_metadata(&path).is_ok_and(|found| found.is_file()) {
            continue;
        }
        // Its process may have just ended.
        let Some(mut list) =
            if_found(open_to_lock(&path)).map_err(StorageError::io("read", &path))?
        else {
            continue;
        };

        left += 1;
        match list.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => continue,
            Err(TryLockError::Error(error)) => return Err(StorageError::io("lock", path)(error)),
        }
        // The run may have decided to commit these files shortly before it was killed. Check this
        // only after the lock is free.
        if crate::commit::is_committing(root, below)? {
            continue;
        }

        let mut names = Vec::new();
        list.read_to_end(&mut names)
            .map_err(StorageError::io("read", &path))?;
        let root = root
            .canonicalize()
            .map_err(StorageError::io("read", root))?;
        let listed = remove_listed(&root, below, &names, connectors);
        match listed.and_then(|count| remove(&path).map(|_| count)) {
            Ok(count) => (removed, left) = (removed + count, left - 1),
            Err(error) => {
                tracing::warn!(%error, "cannot remove a temporary file; the next run tries again")
            }
        }
    }

    Ok((removed, left))
}

fn remove_listed(
    root: &Path,
    below: &str,
    names: &[u8],
    connectors: &Connectors,
) -> Result<usize, StorageError> {
    let mut removed = names
        .split(|byte| *byte == b'\0')
        .filter_map(|name| std::str::from_utf8(name).ok())
        .filter(|url| remove_listed_area(connectors, url))
        .count();

    // The list may be truncated, or may not be a list at all. So only remove files with the path of
    // a temporary file.
    let paths = names
        .split(|byte| *byte == b'\0')
        .filter_map(decode_path)
        .map(Path::new)
        .map(|name| match name.strip_prefix(runi_state::DIRECTORY) {
            // The run saw its state directory as `.runi`.
            Ok(rest) => root.join(runi_state::DIRECTORY).join(below).join(rest),
            Err(_) => root.join(name),
        });

    // The root can itself be a temporary directory, and the empty name at the end resolves to it.
    for path in paths.filter(|path| is_temporary(path) && !root.starts_with(path)) {
        removed += match std::fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => std::fs::remove_dir_all(&path)
                .map(|()| 1)
                .map_err(StorageError::io("remove", &path))?,
            _ if is_lock_file(&path) => remove_dead(root, &path).map(|()| 0)?,
            _ => usize::from(remove(&path)?),
        };
        remove_if_empty(&path).map_err(StorageError::io("remove", &path))?;
    }
    Ok(removed)
}

/// Reads a path from a list or a lock file.
#[cfg(unix)]
pub(crate) fn decode_path(bytes: &[u8]) -> Option<&OsStr> {
    Some(std::os::unix::ffi::OsStrExt::from_bytes(bytes))
}

/// Reads a path from a list or a lock file. Ignores paths that are not UTF-8, because they cannot
/// be restored safely on this system.
#[cfg(not(unix))]
pub(crate) fn decode_path(bytes: &[u8]) -> Option<&OsStr> {
    std::str::from_utf8(bytes).ok().map(OsStr::new)
}

/// Removes a file. Returns whether it existed.
pub fn remove(path: &Path) -> Result<bool, StorageError> {
    Ok(if_found(std::fs::remove_file(path))
        .map_err(StorageError::io("remove", path))?
        .is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn names(directory: &Path) -> usize {
        std::fs::read_dir(directory).unwrap().count()
    }

    #[test]
    fn a_sweep_keeps_a_root_that_is_itself_temporary() {
        let workspace = tempfile::tempdir().unwrap();
        let root = TempDirectory::create(workspace.path()).unwrap();
        let live = TempDirectory::create(root.path()).unwrap();
        let mut killed = TempDirectory::create(root.path()).unwrap();
        let abandoned = killed.path().to_owned();
        killed.keep(true);
        drop(killed);

        let removed = sweep(root.path(), &Connectors::default()).unwrap();

        assert_eq!(removed, 1);
        assert!(!abandoned.exists());
        assert!(live.path().exists());
    }

    #[test]
    fn a_file_system_without_locks_is_an_error_and_leaves_no_files() {
        // ENOLCK, ENOSYS and EOPNOTSUPP of Linux.
        for number in [37, 38, 95] {
            let dir = tempfile::tempdir().unwrap();
            let asked = Cell::new(0);
            let reject = |_: &File| {
                asked.set(asked.get() + 1);
                Err(TryLockError::Error(io::Error::from_raw_os_error(number)))
            };
            let error = create_locked(dir.path(), reject).unwrap_err();
            assert!(
                matches!(
                    &error,
                    StorageError::Io { action: "lock", source, .. }
                        if source.raw_os_error() == Some(number)
                ),
                "{error}"
            );
            assert_eq!((asked.get(), names(dir.path())), (1, 0));
        }
    }

    #[test]
    fn a_file_that_a_sweep_has_locked_is_replaced_by_another() {
        let dir = tempfile::tempdir().unwrap();
        let asked = Cell::new(0);
        let swept = |file: &File| {
            asked.set(asked.get() + 1);
            if asked.get() < 4 {
                Err(TryLockError::WouldBlock)
            } else {
                file.try_lock()
            }
        };
        let (path, _file) = create_locked(dir.path(), swept).unwrap();
        assert!(path.exists());
        assert_eq!((asked.get(), names(dir.path())), (4, 1));
        assert!(
            create_locked(dir.path(), |_| Err(TryLockError::WouldBlock)).is_err(),
            "the number of attempts is limited"
        );
        assert_eq!(names(dir.path()), 1);
    }
}
