//! Confines access to the directory of a local table or dataset.
//!
//! Whoever can write to that directory chooses its entries, and the names in its log. A symbolic
//! link would let them read or delete files with the rights of another user, and opening a pipe
//! would block forever. The directory itself may be reached through links.

use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::BAD_INPUT;
use std::io;
use std::path::{Component, Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfinementError {
    #[error("`{}` is outside of the table or dataset", .0.display())]
    Outside(PathBuf),
    #[error("`{}` is a symbolic link, which is not followed in a table or dataset", .0.display())]
    Link(PathBuf),
    #[error("`{}` is not a regular file", .0.display())]
    Irregular(PathBuf),
    #[error("the name of `{}` is not valid UTF-8", .0.display())]
    NotUtf8(PathBuf),
    #[error("cannot read `{}`", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl ConfinementError {
    /// The error of an operation on `directory` that can succeed once the entry is moved away.
    pub(crate) fn into_io(self, action: &'static str, directory: &Path) -> StorageError {
        self.into_storage(|why| {
            let source = io::Error::new(io::ErrorKind::PermissionDenied, why);
            StorageError::io(action, directory)(source)
        })
    }

    /// The error for content that cannot be signed or verified.
    pub(crate) fn into_invalid_content(self) -> StorageError {
        self.into_storage(|message| StorageError::External {
            code: BAD_INPUT.id,
            category: ErrorCategory::Data,
            message,
        })
    }

    /// Keeps an error of the operating system, and passes the reason for any other to `rejected`.
    pub(crate) fn into_storage(
        self,
        rejected: impl FnOnce(String) -> StorageError,
    ) -> StorageError {
        match self {
            Self::Io { path, source } => StorageError::io("read", path)(source),
            other => rejected(other.to_string()),
        }
    }
}

/// Joins `name` to `directory`, if it leads there through subdirectories only, and is a regular
/// file, a directory or missing. This takes one `lstat` for each part of `name`.
pub(crate) fn confined_path(directory: &Path, name: &Path) -> Result<PathBuf, ConfinementError> {
    inspect(directory, name).map(|_| directory.join(name))
}

/// As [`confined_path`], but also rejects a directory.
pub(crate) fn confined_file(directory: &Path, name: &str) -> Result<PathBuf, ConfinementError> {
    let path = directory.join(name);
    match inspect(directory, Path::new(name))? {
        Entry::Directory => Err(ConfinementError::Irregular(path)),
        Entry::File | Entry::Missing => Ok(path),
    }
}

enum Entry {
    File,
    Directory,
    Missing,
}

fn inspect(directory: &Path, name: &Path) -> Result<Entry, ConfinementError> {
    use io::ErrorKind::{InvalidFilename, NotADirectory, NotFound};

    let parts = name.components().filter(|part| *part != Component::CurDir);
    let is_name = |part: Component<'_>| matches!(part, Component::Normal(_));
    if !parts.clone().all(is_name) {
        return Err(ConfinementError::Outside(name.to_owned()));
    }

    let (mut path, mut entry) = (directory.to_owned(), Entry::Directory);
    for part in parts {
        path.push(part);
        entry = match path.symlink_metadata() {
            Ok(found) if found.is_file() => Entry::File,
            Ok(found) if found.is_dir() => Entry::Directory,
            Ok(found) if found.is_symlink() => return Err(link_error(path)),
            Ok(_) => return Err(ConfinementError::Irregular(path)),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidFilename) => {
                return Ok(Entry::Missing);
            }
            Err(source) => return Err(ConfinementError::Io { path, source }),
        };
    }
    Ok(entry)
}

/// A broken link is an I/O error, as it is everywhere else.
pub(crate) fn link_error(path: PathBuf) -> ConfinementError {
    match path.metadata() {
        Ok(_) => ConfinementError::Link(path),
        Err(source) => ConfinementError::Io { path, source },
    }
}
