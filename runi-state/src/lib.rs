//! Local state: a workspace's `.runi` directory, and a per-user key outside all workspaces.
//!
//! A workspace may come from an untrusted author, and its `.runi` with it, because git can commit
//! ignored files. Therefore:
//!
//! - Nothing in `.runi` is read or written through a symbolic link ([`readable_path`],
//!   [`writable_path`], [`create_directory`]), since a committed link could lead out of the
//!   workspace. To put `.runi` on another disk, mount it.
//! - Data that is used without being verified again (the check cache, the journal of an interrupted
//!   commit, a generated key) is sealed with the user's key ([`UserKey`]), which is never stored
//!   in a workspace.
//!
//! [`read_file`] reads any other file of a workspace, and [`write_file`] replaces it atomically.
//!
//! ```
//! let workspace = tempfile::tempdir()?;
//! let root = workspace.path();
//!
//! let path = runi_state::writable_path(root, "cache/index")?;
//! runi_state::write_file(&path, b"42")?;
//!
//! assert_eq!(runi_state::read_file(root, ".runi/cache/index", 1024)?, b"42");
//! assert!(runi_state::read_file(root, "../outside", 1024).is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod exit;

pub use exit::{DeferredExit, defer_exit, prepare_exit};

use std::io::{self, Read, Write};
use std::path::{Component, Path, PathBuf};
use uuid::Uuid;

/// The directory in a workspace for Runi's own files.
pub const DIRECTORY: &str = ".runi";
/// The subdirectory in which erasures record that an input has only lost rows. In a cluster,
/// downstream scenarios in other herds read it too.
pub const REWRITES: &str = "rewrites";

/// A path in `.runi` that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {source}", path.display())]
pub struct StateError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl StateError {
    fn new(path: &Path, source: impl Into<io::Error>) -> Self {
        Self {
            path: path.to_owned(),
            source: source.into(),
        }
    }

    fn link(path: &Path) -> Self {
        let message = "it is a symbolic link, and Runi does not store its files through links; \
             remove it (to use another disk, mount it here)";
        Self::new(
            path,
            io::Error::new(io::ErrorKind::PermissionDenied, message),
        )
    }
}

/// Returns the directory `.runi/RELATIVE` of the workspace, and creates it if it is missing.
///
/// # Errors
/// When a part of the path is a link or not a directory, or cannot be created.
pub fn create_directory(root: &Path, relative: &str) -> Result<PathBuf, StateError> {
    let mut path = root.to_path_buf();
    for part in parts(relative) {
        path.push(part);
        match std::fs::create_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => check_directory(&path)?,
            Err(error) => return Err(StateError::new(&path, error)),
            Ok(()) => {}
        }
    }
    Ok(path)
}

/// The path of `.runi/RELATIVE` for writing. Creates its directory; the file itself need not exist.
///
/// # Errors
/// As [`create_directory`], and when the path exists but is not a regular file.
pub fn writable_path(root: &Path, relative: &str) -> Result<PathBuf, StateError> {
    let (parent, name) = relative.rsplit_once('/').unwrap_or(("", relative));
    let path = create_directory(root, parent)?.join(name);
    check_file(&path)?;
    Ok(path)
}

/// The path of `.runi/RELATIVE` for reading. Creates nothing; the path need not exist.
///
/// # Errors
/// When the path or one of its parents in `.runi` is a link.
pub fn readable_path(root: &Path, relative: &str) -> Result<PathBuf, StateError> {
    let mut path = root.to_path_buf();
    for part in parts(relative) {
        path.push(part);
        if path.is_symlink() {
            return Err(StateError::link(&path));
        }
    }
    Ok(path)
}

/// The parts of the path `.runi/RELATIVE`.
fn parts(relative: &str) -> impl Iterator<Item = &str> {
    std::iter::once(DIRECTORY).chain(relative.split('/').filter(|part| !part.is_empty()))
}

fn check_directory(path: &Path) -> Result<(), StateError> {
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => Err(StateError::link(path)),
        Ok(found) if found.is_dir() => Ok(()),
        Ok(_) => Err(StateError::new(path, io::ErrorKind::NotADirectory)),
        Err(error) => Err(StateError::new(path, error)),
    }
}

/// Accepts a regular file or a missing path.
///
/// # Errors
/// When the path is a link, a directory, a pipe or another special file.
pub fn check_file(path: &Path) -> Result<(), StateError> {
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => Err(StateError::link(path)),
        Ok(found) if found.is_file() => Ok(()),
        Ok(found) if found.is_dir() => Err(StateError::new(path, io::ErrorKind::IsADirectory)),
        Ok(_) => Err(StateError::new(
            path,
            io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"),
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StateError::new(path, error)),
    }
}

/// Reads a file from an untrusted workspace. `relative` is `/`-separated and relative to `root`.
///
/// The path must be a regular file inside `root`, without symbolic links. A link could expose any
/// file on the host, a pipe could block forever, and a device may be endless.
///
/// # Errors
/// When there is no such file, it has more than `max_bytes` bytes, or it cannot be read.
pub fn read_file(root: &Path, relative: &str, max_bytes: usize) -> io::Result<Vec<u8>> {
    let path = path_without_links(root, relative)?;

    let found = path.symlink_metadata()?;
    if found.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if !found.is_file() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "it is not a regular file",
        ));
    }

    read_regular_file(&path, found.len(), max_bytes)
}

/// Reads a file that the caller has just checked as [`read_file`] does. `size` is its expected size
/// in bytes.
///
/// # Errors
/// When it has more than `max_bytes` bytes, or it cannot be read.
pub fn read_regular_file(path: &Path, size: u64, max_bytes: usize) -> io::Result<Vec<u8>> {
    let too_large = || {
        io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it has more than {max_bytes} bytes"),
        )
    };

    let size = usize::try_from(size)
        .ok()
        .filter(|size| *size <= max_bytes)
        .ok_or_else(too_large)?;
    let mut bytes = Vec::with_capacity(size);
    // Files in `/proc` report a size of 0, and any file may grow.
    std::fs::File::open(path)?
        .take(max_bytes as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        Err(too_large())
    } else {
        Ok(bytes)
    }
}

/// The path of a file inside `root`, which need not exist.
///
/// # Errors
/// When the path leaves `root`, or a part of it is a link.
pub fn path_without_links(root: &Path, relative: &str) -> io::Result<PathBuf> {
    let reject = |message| Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    let mut path = root.to_path_buf();
    for part in Path::new(relative).components() {
        match part {
            Component::Normal(part) => path.push(part),
            Component::CurDir => continue,
            Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                return reject("the path leaves the workspace");
            }
        }
        if path.is_symlink() {
            return reject("it is a symbolic link, and links are not followed");
        }
    }
    Ok(path)
}

/// A random per-user key, created on first use and never stored in a workspace.
///
/// Its file is `$XDG_STATE_HOME/runi/key`, else `~/.local/state/runi/key`
/// (`%LOCALAPPDATA%\runi\key` on Windows). Only its owner may read it.
#[derive(Clone)]
pub struct UserKey([u8; 32]);

impl UserKey {
    /// Returns the key for use with the workspace at `root`, and creates it if necessary.
    ///
    /// `None` when there is no home directory, when it is not writable, when others may read the
    /// key, or when the key would be inside the workspace.
    #[must_use]
    pub fn for_workspace(root: &Path) -> Option<Self> {
        match Self::load_or_create(root) {
            Ok(key) => Some(key),
            Err(error) => {
                tracing::debug!(%error, "this user has no key");
                None
            }
        }
    }

    /// Returns the key if this user already has one. Use it only to continue what a key from
    /// [`Self::for_workspace`] has signed.
    #[must_use]
    pub fn existing() -> Option<Self> {
        read_key(&user_state_directory()?.join("key")).ok()
    }

    fn load_or_create(root: &Path) -> io::Result<Self> {
        let directory = user_state_directory()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "there is no home directory"))?;
        create_private_directory(&directory)?;
        if directory.canonicalize()?.starts_with(root.canonicalize()?) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the workspace contains the home directory",
            ));
        }
        let path = directory.join("key");
        match read_key(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_key(&directory, &path)?;
                read_key(&path)
            }
            result => result,
        }
    }

    /// A keyed BLAKE3 MAC of `bytes`. `purpose` provides domain separation.
    #[must_use]
    pub fn seal(&self, purpose: &str, bytes: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher
            .update(&(purpose.len() as u64).to_le_bytes())
            .update(purpose.as_bytes())
            .update(bytes);
        hasher.finalize()
    }
}

impl std::fmt::Debug for UserKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UserKey(…)")
    }
}

/// Creates and returns a private per-user directory, such as `~/.local/state/runi/keys`.
///
/// # Errors
/// When there is no home directory, or when it cannot be written.
pub fn user_directory(name: &str) -> io::Result<PathBuf> {
    let directory = user_state_directory()
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "there is no home directory"))?;
    create_private_directory(&directory)?;
    let path = directory.join(name);
    create_private_directory(&path)?;
    Ok(path)
}

/// Runi's [XDG state directory](https://specifications.freedesktop.org/basedir-spec/latest/).
fn user_state_directory() -> Option<PathBuf> {
    let absolute = |path: PathBuf| path.is_absolute().then_some(path);
    let state = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .and_then(absolute);
    let local = || {
        if cfg!(windows) {
            std::env::var_os("LOCALAPPDATA")
                .map(PathBuf::from)
                .and_then(absolute)
        } else {
            None
        }
    };
    let fallback = || {
        Some(
            std::env::home_dir()
                .and_then(absolute)?
                .join(".local")
                .join("state"),
        )
    };
    Some(state.or_else(local).or_else(fallback)?.join("runi"))
}

/// Creates a directory and its parents, if they are missing. Only their owner may read them.
///
/// # Errors
/// When it cannot be created.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

fn read_key(path: &Path) -> io::Result<UserKey> {
    let mut file = std::fs::File::open(path)?;
    #[cfg(unix)]
    if std::os::unix::fs::PermissionsExt::mode(&file.metadata()?.permissions()) & 0o077 != 0 {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "others may read the key",
        ));
    }
    let mut key = [0; 32];
    file.read_exact(&mut key)?;
    Ok(UserKey(key))
}

/// Creates a random key, unless another process creates one first.
fn create_key(directory: &Path, path: &Path) -> io::Result<()> {
    // Each UUID contains 122 random bits, so a key of 256 bits needs three.
    let random = [Uuid::new_v4(), Uuid::new_v4(), Uuid::new_v4()]
        .map(Uuid::into_bytes)
        .concat();
    match create_private_file(directory, path, blake3::hash(&random).as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Creates the file `path` in `directory`. Only its owner may read it.
///
/// # Errors
/// When the file exists, or when it cannot be written.
pub fn create_private_file(directory: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let _deferred = defer_exit();
    // Only the owner may read a temporary file.
    let mut file = tempfile::Builder::new()
        .prefix("new-")
        .tempfile_in(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)
        .map(|_| ())
        .map_err(|error| error.error)
}

/// Replaces a file atomically and durably, creating its directory if necessary. An existing file
/// keeps its permissions.
///
/// # Errors
/// When the directory or the file cannot be written.
pub fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let _deferred = defer_exit();
    let directory = path.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(directory)?;

    let (temporary, mut file) = open_temporary(directory, path)?;
    let written = file
        .write_all(bytes)
        .and_then(|()| file.sync_all())
        .and_then(|()| match std::fs::metadata(path) {
            Ok(existing) => std::fs::set_permissions(&temporary, existing.permissions()),
            Err(_) => Ok(()),
        });
    if let Err(error) = written.and_then(|()| std::fs::rename(&temporary, path)) {
        let _ = std::fs::remove_file(&temporary);
        return Err(error);
    }

    // Not every system can open or sync a directory. The file itself is complete.
    match std::fs::File::open(directory).and_then(|directory| directory.sync_all()) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            ) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// The name prefix of temporary files.
pub const TEMPORARY: &str = ".runi-tmp-";

/// Creates and locks an empty file next to `path`. Its name is deterministic, so the next write
/// reuses what a killed process left behind.
fn open_temporary(directory: &Path, path: &Path) -> io::Result<(PathBuf, std::fs::File)> {
    let name = blake3::hash(path.file_name().unwrap_or_default().as_encoded_bytes()).to_hex();
    let temporary = directory.join(format!("{TEMPORARY}{}", name.get(..16).unwrap_or_default()));
    loop {
        check_file(&temporary).map_err(|error| error.source)?;
        let file = std::fs::OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&temporary)?;
        // Where locks are unsupported, as on some network file systems, assume a single writer.
        let _ = file.lock();
        // Another process may have renamed the file before it released the lock.
        if is_same_file(&file, &temporary) {
            file.set_len(0)?;
            return Ok((temporary, file));
        }
    }
}

/// Whether `path` still refers to the open `file`.
#[must_use]
pub fn is_same_file(file: &std::fs::File, path: &Path) -> bool {
    let Ok(named) = std::fs::symlink_metadata(path) else {
        return false;
    };
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        file.metadata()
            .is_ok_and(|open| (open.dev(), open.ino()) == (named.dev(), named.ino()))
    }
    #[cfg(not(unix))]
    {
        let _ = file;
        named.is_file()
    }
}
