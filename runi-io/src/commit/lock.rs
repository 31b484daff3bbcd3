//! Locks outputs, so that only one run writes to each of them.
//!
//! The lock is held on a file next to the output, so it is visible to every workspace that writes
//! to the same location, on one machine or on a shared disk. The operating system releases the lock
//! when a process exits, so an unlocked file belongs to a killed run. If that run was committing,
//! the lock file names the workspace with its journal, and the next run completes that commit
//! first. Anyone who can write to the output's directory can forge a lock file, so another
//! workspace is only recovered if the lock file is signed with the user's key.

use super::journal;
use crate::connector::Connectors;
use crate::error::{StorageError, if_found};
use crate::temp::{
    DIRECTORY, MAX_ATTEMPTS, TempList, create_in, create_or_open, decode_path, open_to_lock,
    remove, remove_if_empty,
};
use runi_model::lock;
use runi_state as state;
use runi_state::UserKey;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use uuid::Uuid;

const PREFIX: &str = "lock-";

/// A sweep may hold a lock for a moment.
const WAIT: Duration = Duration::from_millis(10);
const WAITS: usize = 5;

/// Exclusive write access to an output, held until the lock file is removed.
#[derive(Debug)]
pub struct OutputLock {
    pub path: PathBuf,
    /// The name prefix of all staged files of this output.
    output: String,
    file: File,
    /// Whether the workspace has been written to the lock file.
    is_named: AtomicBool,
    /// Whether a commit journal needs the file.
    is_needed: AtomicBool,
}

/// Locks shared by runs that commit sequentially, so that they can stage to the same table
/// concurrently.
#[derive(Debug, Clone, Default)]
pub struct OutputLocks(Arc<Mutex<BTreeMap<PathBuf, SharedLock>>>);

/// A lock, and the number of sinks that use it.
type SharedLock = (Arc<OutputLock>, usize);

impl OutputLocks {
    /// Locks `target` for a run of the workspace `root`, or shares the lock if one of these runs
    /// holds it. The lock file is in the temporary directory of `target_dir`. Call
    /// [`OutputLocks::release`] once for each result.
    ///
    /// # Errors
    /// [`StorageError::Busy`] if another run holds the lock.
    pub fn take(
        &self,
        root: &Path,
        target: &Path,
        target_dir: &Path,
        list: &mut TempList,
        recovery: &Connectors,
    ) -> Result<Arc<OutputLock>, StorageError> {
        let mut output_locks = lock(&self.0);
        if let Some((output_lock, users)) = output_locks.get_mut(target) {
            list.add(&output_lock.path)?;
            *users += 1;
            return Ok(Arc::clone(output_lock));
        }
        let output_lock = Arc::new(OutputLock::take(root, target, target_dir, list, recovery)?);
        output_locks.insert(target.to_owned(), (Arc::clone(&output_lock), 1));
        Ok(output_lock)
    }

    /// Releases a lock, keeping its file if a commit journal needs it. Returns `false` if the file
    /// could not be removed.
    pub fn release(&self, target: &Path, is_needed: bool) -> bool {
        let mut output_locks = lock(&self.0);
        let Some((output_lock, users)) = output_locks.get_mut(target) else {
            return true;
        };
        output_lock.is_needed.fetch_or(is_needed, Relaxed);
        *users -= 1;
        if *users > 0 {
            return true;
        }
        // Remove the file before unlocking it, because afterwards it may belong to the next run.
        let is_done = output_lock.is_needed.load(Relaxed)
            || remove(&output_lock.path).is_ok() && remove_if_empty(&output_lock.path).is_ok();
        output_locks.remove(target);
        is_done
    }
}

impl OutputLock {
    fn new(path: PathBuf, output: String, file: File) -> Self {
        Self {
            path,
            output,
            file,
            is_named: AtomicBool::new(false),
            is_needed: AtomicBool::new(false),
        }
    }

    /// Locks `target`, which must be a resolved path, for a run of the workspace `root`. The lock
    /// file is in the temporary directory of `target_dir`. If a killed run held the lock, its commit
    /// is completed first.
    ///
    /// # Errors
    /// [`StorageError::Busy`] if another run has the lock.
    fn take(
        root: &Path,
        target: &Path,
        target_dir: &Path,
        list: &mut TempList,
        recovery: &Connectors,
    ) -> Result<Self, StorageError> {
        // Files for all object stores are staged in one directory, so hash the whole URL.
        let name = if crate::path::remote_address(target).is_some() {
            target.as_os_str()
        } else {
            target.file_name().unwrap_or_default()
        };
        let name = blake3::hash(name.as_encoded_bytes()).to_hex();
        let output = name.get(..16).unwrap_or_default().to_owned();
        let path = target_dir.join(DIRECTORY).join(format!("{PREFIX}{output}"));
        list.add(&path)?;

        let (mut waits, mut attempts) = (0, 0);
        while waits < WAITS && attempts < MAX_ATTEMPTS {
            let (mut file, is_new) = create_in(target_dir, |_| create_or_open(&path))
                .map_err(StorageError::io("write", target))?;
            match file.try_lock() {
                Ok(()) if !state::is_same_file(&file, &path) => attempts += 1,
                Ok(()) if is_new => return Ok(Self::new(path, output, file)),
                Ok(()) => {
                    recover_stale_lock(root, target, &path, &mut file, &output, recovery)?;
                    attempts += 1;
                }
                Err(TryLockError::WouldBlock) => {
                    waits += 1;
                    std::thread::sleep(WAIT);
                }
                Err(TryLockError::Error(error)) => {
                    // Some network file systems have no locks. The commit still detects a
                    // concurrent change of the target.
                    tracing::warn!(
                        path = %target.display(),
                        %error,
                        "cannot lock an output, so another run may write to it too"
                    );
                    return Ok(Self::new(path, output, file));
                }
            }
        }

        Err(StorageError::Busy {
            path: target.to_owned(),
        })
    }

    /// Writes the workspace of the run into the lock file. Call this before the run can have a
    /// journal.
    pub fn name_workspace(&self, root: &Path) -> Result<(), StorageError> {
        if self.is_named.load(Relaxed) {
            return Ok(());
        }
        // Inside of the workspace, its path is relative, so that it stays valid when the workspace
        // is moved.
        let inside = self
            .path
            .parent()
            .and_then(|directory| directory.strip_prefix(root).ok());
        let home = inside.map_or_else(
            || root.to_owned(),
            |inside| inside.components().map(|_| "..").collect(),
        );
        let mut text = home.as_os_str().as_encoded_bytes().to_vec();
        if let Some(seal) = seal(root, &text) {
            text.push(b'\0');
            text.extend(seal.to_hex().bytes());
        }
        (&self.file)
            .write_all(&text)
            .map_err(StorageError::io("write", &self.path))?;
        self.is_named.store(true, Relaxed);
        Ok(())
    }

    /// A unique path for a staged file of the output.
    pub fn staged_path(&self) -> PathBuf {
        self.path
            .with_file_name(format!("{}-{}", self.output, Uuid::now_v7().simple()))
    }
}

/// Completes the commit of a killed run, or removes its staged files if it cannot be completed.
/// Then removes the lock file, which the caller must have locked.
fn recover_stale_lock(
    root: &Path,
    target: &Path,
    path: &Path,
    output_lock: &mut File,
    output: &str,
    recovery: &Connectors,
) -> Result<(), StorageError> {
    let is_abandoned =
        match LockOwner::read(root, path, output_lock).map_err(StorageError::io("read", path))? {
            Some(home) if home.is_here || home.path == root => {
                journal::recover_abandoned(root, &home.path, target, recovery)? && home.is_here
            }
            // Its staged files are kept. When that workspace recovers, it detects that the output
            // has changed, and does not overwrite it.
            Some(home) => {
                if journal::is_committing(&home.path, "").unwrap_or(true) {
                    tracing::warn!(
                        workspace = %home.path.display(),
                        "cannot complete the commit of a killed run in another workspace, because \
                         its lock file is not signed with your key"
                    );
                }
                false
            }
            None => true,
        };

    if is_abandoned {
        // The list of these files may be gone, together with the state of the workspace.
        let directory = path.parent().unwrap_or(path);
        for entry in std::fs::read_dir(directory).map_err(StorageError::io("read", directory))? {
            let entry = entry.map_err(StorageError::io("read", directory))?;
            if entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(output.as_bytes())
            {
                remove(&entry.path())?;
            }
        }
    }

    remove(path).map(drop)
}

/// The workspace in a lock file.
struct LockOwner {
    path: PathBuf,
    /// Whether this user wrote the lock file on this machine, and the workspace still exists. On a
    /// shared disk, other machines can have another workspace with the same path.
    is_here: bool,
}

impl LockOwner {
    /// Reads the owner. `None` if the run never got as far as writing a journal.
    fn read(root: &Path, path: &Path, output_lock: &mut File) -> io::Result<Option<Self>> {
        let mut text = Vec::new();
        output_lock.read_to_end(&mut text)?;
        let mut parts = text.split(|byte| *byte == b'\0');
        let name = parts.next().unwrap_or_default();
        let given = parts.next().unwrap_or_default();
        let Some(home) = decode_path(name).filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let home = path.parent().unwrap_or(path).join(home);
        let path = home.canonicalize().unwrap_or(home);
        let is_sealed =
            blake3::Hash::from_hex(given).is_ok_and(|given| seal(root, name) == Some(given));
        Ok(Some(Self {
            is_here: is_sealed && path.is_dir(),
            path,
        }))
    }
}

/// Proves that this user has written a lock file on this machine.
fn seal(root: &Path, home: &[u8]) -> Option<blake3::Hash> {
    Some(UserKey::for_workspace(root)?.seal("lock", home))
}

/// Whether a temporary file is a lock file.
pub(crate) fn is_lock_file(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()))
}

/// Removes a lock file, if it belongs to a killed run of the workspace `root`, which must be a
/// resolved path.
pub(crate) fn remove_dead(root: &Path, path: &Path) -> Result<(), StorageError> {
    state::check_file(path)?;
    let Some(mut output_lock) =
        if_found(open_to_lock(path)).map_err(StorageError::io("read", path))?
    else {
        return Ok(());
    };
    let is_dead = output_lock.try_lock().is_ok() && state::is_same_file(&output_lock, path);
    let is_ours = LockOwner::read(root, path, &mut output_lock)
        .is_ok_and(|home| home.is_none_or(|home| home.path == root));
    if is_dead && is_ours {
        remove(path).map(drop)
    } else {
        Ok(())
    }
}
