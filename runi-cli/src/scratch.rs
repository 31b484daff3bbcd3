//! The scratch directory: one private directory in `TMPDIR` for the temporary files of the process.
//!
//! A signal runs no destructors, so the handler removes this directory instead. The process locks
//! it. An unlocked one therefore belongs to a killed process, and the next command removes it. The
//! lock also stops `systemd-tmpfiles` from removing the directory of a long-running command.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use uuid::Uuid;

/// The number of attempts when another process or thread interferes.
const MAX_ATTEMPTS: usize = 32;

/// The directory, and the handle that holds its lock.
static SCRATCH: OnceLock<(PathBuf, File)> = OnceLock::new();

/// Creates the directory, and makes it the default location of the `tempfile` crate.
///
/// A failure is ignored, because most commands need no temporary files. The others report it when
/// they create one.
pub(crate) fn create() {
    let Ok(parent) = std::path::absolute(std::env::temp_dir()) else {
        return;
    };
    let prefix = name_prefix();
    sweep(&parent, &prefix);

    if let Ok(created) = create_locked(&parent, &prefix) {
        let (path, _) = SCRATCH.get_or_init(|| created);
        let _ = tempfile::env::override_temp_dir(path);
    }
}

/// The directory, if [`create`] has succeeded.
pub(crate) fn path() -> Option<&'static Path> {
    SCRATCH.get().map(|(path, _)| path.as_path())
}

/// Removes the directory with its content. Call this just before the process exits.
pub(crate) fn remove() {
    let Some((path, _)) = SCRATCH.get() else {
        return;
    };

    // Other threads may still be creating files in it.
    for _ in 0..MAX_ATTEMPTS {
        if std::fs::remove_dir_all(path).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return;
        }
    }
}

/// Identifies the host, because other hosts do not see a directory's lock on a network file system.
fn name_prefix() -> String {
    let host = blake3::hash(rustix::system::uname().nodename().to_bytes()).to_hex();
    format!("runi-scratch-{}-", host.get(..8).unwrap_or_default())
}

fn create_locked(parent: &Path, prefix: &str) -> io::Result<(PathBuf, File)> {
    // An attempt only fails if a sweep finds the new directory before it is locked.
    for _ in 0..MAX_ATTEMPTS {
        let path = parent.join(format!("{prefix}{}", Uuid::new_v4().simple()));
        DirBuilder::new().mode(0o700).create(&path)?;

        // Where locks are unsupported, a sweep cannot take one either.
        if let Ok(handle) = File::open(&path)
            && !matches!(handle.try_lock(), Err(TryLockError::WouldBlock))
            && runi_state::is_same_file(&handle, &path)
        {
            return Ok((path, handle));
        }
        let _ = std::fs::remove_dir(&path);
    }
    Err(ErrorKind::WouldBlock.into())
}

/// Removes the scratch directories of this user's killed processes.
fn sweep(parent: &Path, prefix: &str) {
    let user = rustix::process::geteuid().as_raw();
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let id = name.to_str().and_then(|name| name.strip_prefix(prefix));

        // The metadata of an entry does not follow a symbolic link.
        if id.is_some_and(|id| Uuid::try_parse(id).is_ok())
            && let Ok(found) = entry.metadata()
            && found.is_dir()
            && found.uid() == user
            && let Ok(handle) = File::open(entry.path())
            && handle.try_lock().is_ok()
        {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
