//! Resolves the paths of outputs: follows symbolic links, creates parent directories, and rejects
//! relative paths that leave the workspace.

use crate::connector::STATE_DIRECTORY;
use crate::error::{StorageError, if_found};
use runi_model::ir::scheme;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;

/// More links than this are probably a loop.
const MAX_LINKS: usize = 40;

/// The metadata of `path`, following links. `None` if it does not exist.
///
/// # Errors
/// When the operating system cannot tell. [`Path::exists`] and its relatives return `false` then,
/// so they must not decide which rows exist.
pub fn stat(path: &Path) -> Result<Option<std::fs::Metadata>, StorageError> {
    use io::ErrorKind::{InvalidFilename, NotADirectory, NotFound};

    match std::fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidFilename) => {
            Ok(None)
        }
        Err(error) => Err(StorageError::io("read", path)(error)),
    }
}

/// Like [`Path::exists`], but with the errors of [`stat`].
pub fn exists(path: &Path) -> Result<bool, StorageError> {
    Ok(stat(path)?.is_some())
}

/// Like [`Path::is_dir`], but with the errors of [`stat`].
pub fn is_directory(path: &Path) -> Result<bool, StorageError> {
    Ok(stat(path)?.is_some_and(|found| found.is_dir()))
}

/// Resolves the path of an output file and creates its parent directory.
///
/// # Errors
/// When the path is relative and leaves the workspace, when a link leads to a hidden file of the
/// workspace, or when the path exists and is not a writable file.
pub fn output_file(root: &Path, path: &str) -> Result<PathBuf, StorageError> {
    let target = resolve(root, path)?;
    match std::fs::metadata(&target) {
        Ok(found) if found.is_dir() => Err(reject(
            &target,
            io::ErrorKind::IsADirectory,
            "a directory has this name",
        )),
        Ok(found) if !found.is_file() => Err(reject(
            &target,
            io::ErrorKind::InvalidInput,
            "it is not a regular file",
        )),
        Ok(found) if found.permissions().readonly() => Err(reject(
            &target,
            io::ErrorKind::PermissionDenied,
            "the file is read-only",
        )),
        Ok(_) => Ok(target),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(target),
        Err(error) => Err(StorageError::io("write", target)(error)),
    }
}

/// Resolves the path of a table or a partitioned dataset, and creates its directory.
pub fn table_directory(root: &Path, path: &str) -> Result<PathBuf, StorageError> {
    let target = resolve(root, path)?;
    if let Some(link) = linked_log(&target) {
        return Err(reject(
            &link,
            io::ErrorKind::PermissionDenied,
            "the log of a Delta table must not be a symbolic link",
        ));
    }
    // Checking for existence first would race with another run that creates it.
    match std::fs::create_dir(&target) {
        Ok(()) => Ok(target),
        Err(_) if target.is_dir() => Ok(target),
        Err(_) if target.exists() => Err(reject(
            &target,
            io::ErrorKind::NotADirectory,
            "a file has this name",
        )),
        Err(error) => Err(StorageError::io("create", target)(error)),
    }
}

/// The table's log or checkpoint directory, if it is a symbolic link.
pub(crate) fn linked_log(table: &Path) -> Option<PathBuf> {
    ["_delta_log", STATE_DIRECTORY]
        .into_iter()
        .map(|name| table.join(name))
        .find(|path| path.is_symlink())
}

/// Resolves the [`STATE_DIRECTORY`] in `directory`, which is empty or ends with `/`.
///
/// # Errors
/// As [`output_file`], and when it is a symbolic link.
pub fn state_directory(root: &Path, directory: &str) -> Result<PathBuf, StorageError> {
    let path = format!("{directory}{STATE_DIRECTORY}");
    if root.join(&path).is_symlink() {
        return Err(reject(
            &root.join(&path),
            io::ErrorKind::PermissionDenied,
            "it must not be a symbolic link",
        ));
    }
    resolve(root, &path)
}

fn resolve(root: &Path, path: &str) -> Result<PathBuf, StorageError> {
    let root = root
        .canonicalize()
        .map_err(StorageError::io("read", root))?;
    let confined = Path::new(path).is_relative();
    let mut target = root.join(path);

    for _ in 0..MAX_LINKS {
        let name = match target.components().next_back() {
            Some(Component::Normal(name)) => name.to_owned(),
            _ => {
                return Err(reject(
                    &target,
                    io::ErrorKind::InvalidInput,
                    "the path has no file name",
                ));
            }
        };

        let parent = parent(&root, &target, confined)?;
        let real = parent.join(OsStr::new(&name));
        match std::fs::read_link(&real) {
            Ok(link) => target = parent.join(link),
            // This is either not a link or does not exist, so the path is resolved.
            Err(_)
                if confined
                    && !is_openly_hidden(path)
                    && real.strip_prefix(&root).is_ok_and(is_hidden) =>
            {
                return Err(reject(
                    &target,
                    io::ErrorKind::PermissionDenied,
                    "a link must not lead to a hidden file of the workspace",
                ));
            }
            Err(_) => return Ok(real),
        }
    }

    Err(reject(
        &target,
        io::ErrorKind::InvalidInput,
        "too many symbolic links",
    ))
}

/// Whether the path itself is hidden, without a link. The compiler has already checked such paths.
fn is_openly_hidden(path: &str) -> bool {
    is_hidden(Path::new(path.trim_start_matches("./")))
}

/// Whether a path, relative to the workspace, is inside a directory such as `.git` or `.runi`.
pub(crate) fn is_hidden(relative: &Path) -> bool {
    relative
        .components()
        .next()
        .is_some_and(|first| first.as_os_str().as_encoded_bytes().starts_with(b"."))
}

/// Resolves the parent directory of `target`. Creates missing directories, but only inside the
/// workspace.
fn parent(root: &Path, target: &Path, confined: bool) -> Result<PathBuf, StorageError> {
    let wanted = target.parent().unwrap_or(root);
    let existing = wanted
        .ancestors()
        .find(|ancestor| ancestor.exists())
        .unwrap_or(root);
    let real = existing
        .canonicalize()
        .map_err(StorageError::io("read", existing))?;

    let inside = real.starts_with(root);
    if confined && !inside {
        return Err(reject(
            target,
            io::ErrorKind::PermissionDenied,
            "the path is outside of the workspace; use an absolute path",
        ));
    }

    if existing == wanted {
        return Ok(real);
    }

    let rest = wanted.strip_prefix(existing).unwrap_or(Path::new(""));
    if !rest
        .components()
        .all(|part| matches!(part, Component::Normal(_)))
    {
        return Err(reject(
            target,
            io::ErrorKind::NotFound,
            "the parent directory does not exist",
        ));
    }

    let created = real.join(rest);
    if !inside {
        return Err(StorageError::io("write", target)(io::Error::new(
            io::ErrorKind::NotFound,
            "the directory does not exist; create it, because Runi only creates directories \
             inside the workspace",
        )));
    }

    std::fs::create_dir_all(&created).map_err(StorageError::io("create", &created))?;
    Ok(created)
}

fn reject(path: &Path, kind: io::ErrorKind, why: &'static str) -> StorageError {
    StorageError::io("write", path)(io::Error::new(kind, why))
}

/// Syncs the parent directory, so that a new or renamed file survives a crash of the system.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), sync_directory)
}

/// Syncs the entries of a directory to disk.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    // Windows cannot sync directories, and does not need it.
    if cfg!(unix) {
        std::fs::File::open(path)?.sync_all()
    } else {
        Ok(())
    }
}

/// Identifies a version of a file from its metadata, without reading it. It omits the inode, so
/// that it survives a move to another disk, or a restore from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    pub bytes: u64,
    /// In nanoseconds since 1970.
    pub modified: i64,
}

impl FileId {
    /// The identity of the file at `path`, or `None` if it does not exist.
    pub fn of(path: &Path) -> Result<Option<Self>, StorageError> {
        let found = if_found(std::fs::metadata(path)).map_err(StorageError::io("read", path))?;
        Ok(found.as_ref().map(Self::from))
    }
}

impl From<&std::fs::Metadata> for FileId {
    fn from(file: &std::fs::Metadata) -> Self {
        let modified = file
            .modified()
            .map_or(0, |at| match at.duration_since(UNIX_EPOCH) {
                Ok(after) => after.as_nanos() as i64,
                Err(before) => -(before.duration().as_nanos() as i64),
            });
        Self {
            bytes: file.len(),
            modified,
        }
    }
}

/// Changes a path below `from` to the same path below `to`.
pub fn relocate(path: &mut PathBuf, from: &Path, to: &Path) {
    if let Ok(inside) = path.strip_prefix(from) {
        *path = to.join(inside);
    }
}

/// Serializes paths losslessly, even if they are not UTF-8. For use with `#[serde(with)]`.
pub mod exact {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::path::{Path, PathBuf};

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Text {
        Utf8(PathBuf),
        /// Only on Unix.
        Bytes(Vec<u8>),
    }

    pub fn serialize<S: Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
        let text = if path.to_str().is_some() {
            Text::Utf8(path.to_owned())
        } else {
            Text::Bytes(path.as_os_str().as_encoded_bytes().to_vec())
        };
        text.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<PathBuf, D::Error> {
        match Text::deserialize(from)? {
            Text::Utf8(path) => Ok(path),
            #[cfg(unix)]
            Text::Bytes(bytes) => {
                Ok(<std::ffi::OsString as std::os::unix::ffi::OsStringExt>::from_vec(bytes).into())
            }
            #[cfg(not(unix))]
            Text::Bytes(_) => Err(serde::de::Error::custom("the path is not UTF-8")),
        }
    }
}

/// The URL of a table, unless it is on the local disk.
pub fn remote_address(table: &Path) -> Option<&str> {
    table.to_str().filter(|text| scheme(text).is_some())
}
