//! Prepares a new cluster from a backup, or from the state directory of one surviving server.

use super::backup::BackupHeader;
use super::error::NodeError;
use super::leave::lock_stopped;
use super::local_node::{self, LocalNode, STORE_DIRECTORY, store_directory, store_keyring};
use super::node_key::{KeyProtection, NodeKey};
use super::registry::{NEXT_RAFT_ID, NODES, NodeRecord};
use crate::auth::encryption::{decrypt, passphrase_identity};
use crate::auth::keyring::{Keyring, TOKEN_KEY_GRACE};
use crate::auth::vault::KEYRING;
use crate::store::{self, BarnError, format};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The maximum size of a backup's header, in bytes.
const MAX_HEADER: u64 = 16 << 20;

/// Exists until a restore has succeeded. Without it, a server would take the directory for a new one,
/// and bootstrap an empty cluster.
const RESTORE_MARKER: &str = "restoring";
/// Holds the copy of a surviving server's replica.
const SCRATCH_DIRECTORY: &str = "salvage";

/// What a cluster is restored from.
pub enum RestoreSource {
    Backup {
        file: PathBuf,
        key: BackupKey,
    },
    /// The state directory of a stopped server, which stays unchanged.
    StateDirectory(PathBuf),
}

/// What decrypts a backup.
pub enum BackupKey {
    /// A file with age identities, as `age-keygen` writes it.
    IdentityFile(PathBuf),
    Passphrase(Zeroizing<String>),
}

/// What a restored state says about its old cluster.
struct RestoredState {
    next_raft_id: u64,
    /// Encrypted to the old servers.
    keyring: Vec<u8>,
}

/// Prepares `directory` so that the next [`crate::ClusterServer::start`] bootstraps a cluster from
/// `source`. Accounts, secrets and agents stay valid. The keys rotate, so the old servers are shut
/// out, and must rejoin. So must agents and clients that have seen a rotation that `source` lacks.
///
/// # Errors
/// When the directory is in use, or the source cannot be decrypted or read by this version.
pub async fn restore(
    source: &RestoreSource,
    directory: &Path,
    name: &str,
    protection: &KeyProtection,
) -> Result<(), NodeError> {
    let refuse = |reason: &str| {
        let message = format!("`{}` {reason}; use an empty directory", directory.display());
        restore_error(io::Error::other(message))
    };
    let in_directory = |error| in_file(directory, error);
    let _lock = lock_stopped(directory)
        .map_err(in_directory)?
        .ok_or_else(|| refuse("is in use"))?;

    if is_restoring(directory) {
        discard_attempt(directory).map_err(in_directory)?;
    } else if LocalNode::read(directory)?.is_some() || directory.join(STORE_DIRECTORY).exists() {
        return Err(refuse("already contains cluster state"));
    }

    let marker = directory.join(RESTORE_MARKER);
    runi_state::write_file(&marker, &[]).map_err(in_directory)?;
    prepare(source, directory, name, protection).await?;
    std::fs::remove_file(marker).map_err(in_directory)
}

/// Whether a restore into the directory has started, but not finished.
pub(crate) fn is_restoring(directory: &Path) -> bool {
    directory.join(RESTORE_MARKER).exists()
}

/// Removes what an unfinished restore has left.
fn discard_attempt(directory: &Path) -> io::Result<()> {
    let removals = [
        std::fs::remove_file(directory.join(local_node::FILE)),
        std::fs::remove_dir_all(directory.join(STORE_DIRECTORY)),
        std::fs::remove_dir_all(directory.join(SCRATCH_DIRECTORY)),
    ];
    removals.into_iter().try_for_each(|removal| match removal {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    })
}

async fn prepare(
    source: &RestoreSource,
    directory: &Path,
    name: &str,
    protection: &KeyProtection,
) -> Result<(), NodeError> {
    let (state, keyring) = match source {
        RestoreSource::Backup { file, key } => {
            from_backup(file, key, directory).map_err(|error| in_file(file, error))?
        }
        RestoreSource::StateDirectory(old) => {
            let (key, _) = NodeKey::read(old, protection).await?;
            let salvaged = from_replica(old, &key, directory).await;
            salvaged.map_err(|error| in_file(old, error))?
        }
    };

    let key = NodeKey::open_or_create(directory, protection).await?;
    let finish = || {
        store_keyring(directory, &keyring.rotated(TOKEN_KEY_GRACE)?, &key)?;
        LocalNode::bootstrap(name, state.next_raft_id).write(directory)
    };
    finish().map_err(|error| in_file(directory, error))
}

/// Reports a restore error, because the cluster state does not exist yet.
fn restore_error(error: io::Error) -> NodeError {
    match error.into() {
        BarnError::Storage(error) => NodeError::Restore(error),
        error => error.into(),
    }
}

fn in_file(path: &Path, error: io::Error) -> NodeError {
    match restore_error(error) {
        NodeError::Restore(error) => NodeError::Restore(io::Error::other(format!(
            "cannot restore `{}`: {error}",
            path.display()
        ))),
        error => error,
    }
}

fn from_backup(
    file: &Path,
    key: &BackupKey,
    directory: &Path,
) -> io::Result<(RestoredState, Keyring)> {
    let encrypted = BufReader::with_capacity(1 << 20, File::open(file)?);
    let plain = match key {
        BackupKey::Passphrase(passphrase) => {
            decrypt(encrypted, [&passphrase_identity(passphrase) as _])?
        }
        BackupKey::IdentityFile(path) => {
            let identities = File::open(path)
                .and_then(|file| age::IdentityFile::from_buffer(BufReader::new(file)))
                .and_then(|file| file.into_identities().map_err(io::Error::other))
                .map_err(|error| io::Error::other(format!("`{}`: {error}", path.display())))?;
            decrypt(encrypted, identities.iter().map(|it| it.as_ref() as _))?
        }
    };

    let mut reader = BufReader::new(plain);
    let mut line = Zeroizing::new(Vec::new());
    (&mut reader)
        .take(MAX_HEADER)
        .read_until(b'\n', &mut line)?;
    format::check_json(&line, &format!("`{}`", file.display()))?;
    let header: BackupHeader = serde_json::from_slice(&line)
        .map_err(|_| io::Error::other("it is not a cluster backup"))?;

    Ok((restore_snapshot(reader, directory)?, header.keyring))
}

async fn from_replica(
    old: &Path,
    key: &NodeKey,
    directory: &Path,
) -> io::Result<(RestoredState, Keyring)> {
    if LocalNode::read(old)?.is_none_or(|node| node.raft_id.is_none()) {
        return Err(io::Error::other(
            "it is not the state directory of a server",
        ));
    }
    let _lock = lock_stopped(old)?.ok_or_else(|| io::Error::other("stop this server first"))?;

    let scratch = tempfile::Builder::new()
        .prefix(SCRATCH_DIRECTORY)
        .rand_bytes(0)
        .tempdir_in(directory)?;
    let (copy, snapshot) = (
        scratch.path().join("replica"),
        scratch.path().join("snapshot"),
    );
    copy_directory(&old.join(STORE_DIRECTORY), &copy)?;
    store::salvage(&copy, &snapshot).await?;

    let state = restore_snapshot(BufReader::new(File::open(snapshot)?), directory)?;
    let keyring = Keyring::decrypt(&state.keyring, &key.identity)
        .map_err(|_| io::Error::other("this server was removed from its cluster"))?;
    Ok((state, keyring))
}

fn restore_snapshot(snapshot: impl Read, directory: &Path) -> io::Result<RestoredState> {
    let store = store_directory(directory)?;

    let (id_key, keyring_key) = (NEXT_RAFT_ID.to_string(), KEYRING.to_string());
    let mut state = RestoredState {
        next_raft_id: 2,
        keyring: Vec::new(),
    };
    store::restore(snapshot, &store, |key, value| {
        if key == id_key {
            state.next_raft_id = serde_json::from_slice(value).unwrap_or(state.next_raft_id);
        } else if key == keyring_key {
            state.keyring = value.to_vec();
        }

        // Drop the old servers. Agent-only nodes stay registered, and can reconnect.
        !key.starts_with(NODES.prefix())
            || serde_json::from_slice::<NodeRecord>(value).is_ok_and(|node| node.raft_id.is_none())
    })?;
    Ok(state)
}

fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
