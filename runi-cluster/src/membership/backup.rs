//! Backups. Each is an [age](https://age-encryption.org/v1) file that contains one JSON line with the
//! keyring, followed by a snapshot.

use super::registry::NodeRegistry;
use crate::auth::audit::record;
use crate::auth::encryption::Recipients;
use crate::auth::keyring::Keyring;
use crate::store::format::FORMAT;
use crate::store::{self, BarnError, Transaction};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use runi_model::document::DocumentVersion;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufWriter, Read};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::NamedTempFile;
use tonic::Status;
use zeroize::Zeroizing;

/// The longest time between two checks of whether a scheduled backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(super) struct BackupHeader {
    version: DocumentVersion<FORMAT>,
    pub keyring: Keyring,
}

/// Where and how often a server backs up its replica.
#[derive(Debug, Clone)]
pub struct BackupSchedule {
    pub directory: PathBuf,
    /// The age recipients, such as `age1…`.
    pub recipients: Vec<String>,
    pub interval: Duration,
    /// How many of this server's backups are retained.
    pub keep: NonZeroUsize,
}

impl NodeRegistry {
    /// Streams a backup in chunks.
    pub(crate) async fn backup(
        &self,
        recipients: Recipients,
        by: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, Status>> + Send + 'static, BarnError> {
        let action = "backed up the cluster state, including all secrets";
        self.barn
            .commit(record(Transaction::default(), by, action)?)
            .await?;

        let backup = self
            .write_backup(Arc::new(recipients), &std::env::temp_dir())
            .await?;
        Ok(store::parts(backup.reopen()?).map(move |part| {
            // The file exists until the last part is read.
            let _ = &backup;
            part.map_err(Status::from)
        }))
    }

    /// Backs up the local replica to a temporary file in `directory`.
    async fn write_backup(
        &self,
        recipients: Arc<Recipients>,
        directory: &Path,
    ) -> Result<NamedTempFile, BarnError> {
        let snapshot = self.barn.temporary_snapshot().await?;
        // Read the keyring second, so that it has every generation that the snapshot uses.
        let header = BackupHeader {
            version: DocumentVersion,
            keyring: Keyring::clone(&*self.vault.keyring()?),
        };
        let backup = NamedTempFile::new_in(directory)?;

        let encrypt = move || -> io::Result<NamedTempFile> {
            let header = Zeroizing::new(serde_json::to_vec(&header)?);
            let plain = header.as_slice().chain(&b"\n"[..]);
            let plain = plain.chain(File::open(&snapshot)?);
            recipients.encrypt(plain, BufWriter::new(backup.as_file()))?;
            backup.as_file().sync_all()?;
            Ok(backup)
        };
        let encrypted = tokio::task::spawn_blocking(encrypt).await;
        Ok(encrypted.map_err(io::Error::other)??)
    }

    /// Writes the scheduled backups of the server `name`. Never returns.
    pub(crate) async fn back_up_regularly(
        self,
        name: String,
        schedule: BackupSchedule,
        recipients: Recipients,
    ) {
        let recipients = Arc::new(recipients);
        let mut generation = None;
        loop {
            // Copies of a replica that is cut off would displace backups without adding anything.
            if self.barn.has_leader()
                && let Err(error) = self
                    .back_up_if_due(&name, &schedule, &recipients, &mut generation)
                    .await
            {
                let directory = schedule.directory.display();
                tracing::warn!(target: "runi::waiting", "cannot back up to `{directory}`: {error}");
            }
            tokio::time::sleep(schedule.interval.min(CHECK_INTERVAL)).await;
        }
    }

    /// A rotation makes a backup due, because nodes would not trust a cluster that is restored with
    /// older keys. `generation` is that of the last check.
    async fn back_up_if_due(
        &self,
        name: &str,
        schedule: &BackupSchedule,
        recipients: &Arc<Recipients>,
        generation: &mut Option<u32>,
    ) -> Result<(), BarnError> {
        let current = self.vault.keyring()?.current.number;
        let has_rotated = *generation.get_or_insert(current) != current;

        let directory = &schedule.directory;
        std::fs::create_dir_all(directory)?;
        let earlier = backups_of(name, directory)?;
        if let Some(newest) = earlier.last().filter(|_| !has_rotated) {
            let age = newest.metadata()?.modified()?.elapsed();
            if age.is_ok_and(|age| age < schedule.interval) {
                return Ok(());
            }
        }

        let time = chrono::Utc::now().format("%Y%m%dT%H%M%SZ");
        let path = directory.join(format!("{name}.{time}.backup"));
        let backup = self.write_backup(Arc::clone(recipients), directory).await?;
        backup.persist(&path).map_err(io::Error::from)?;
        *generation = Some(current);

        let expired = earlier.iter().filter(|old| **old != path).rev();
        for old in expired.skip(schedule.keep.get() - 1) {
            std::fs::remove_file(old)?;
        }
        Ok(())
    }
}

/// The scheduled backups of one server, oldest first. Servers can share a directory.
fn backups_of(name: &str, directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut backups = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        let time = file
            .strip_prefix(&format!("{name}."))
            .and_then(|rest| rest.strip_suffix("Z.backup"));
        if time.is_some_and(|time| time.chars().all(|c| c.is_ascii_digit() || c == 'T')) {
            backups.push(entry.path());
        }
    }
    backups.sort();
    Ok(backups)
}
