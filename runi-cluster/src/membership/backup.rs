//! Backup and restore.
//!
//! A backup is one JSON line with the cluster's keys, followed by a snapshot. Anyone who has the
//! file can decrypt all secrets.

use super::error::NodeError;
use super::local_node::{LocalNode, store_directory};
use super::registry::{NODES, NodeRecord, NodeRegistry};
use crate::auth::audit::record;
use crate::store::format::{self, FORMAT};
use crate::store::tls::CertificateAuthority;
use crate::store::{self, BarnError, Transaction};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use runi_model::document::DocumentVersion;
use runi_state::create_private_file;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use tonic::Status;

#[derive(Serialize, Deserialize)]
struct BackupHeader {
    version: DocumentVersion<FORMAT>,
    ca_certificate: String,
    ca_key: String,
    secrets_key: Vec<u8>,
    /// The Raft id for the bootstrap node of the restored cluster.
    next_raft_id: u64,
}

impl NodeRegistry {
    /// Streams a backup in chunks.
    pub(crate) async fn backup(
        &self,
        by: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, Status>> + Send + 'static, BarnError> {
        self.barn
            .commit(record(
                Transaction::default(),
                by,
                "backed up the cluster state, including all secrets",
            )?)
            .await?;

        // Reserve the id before the snapshot is taken.
        let next_raft_id = self.next_raft_id().await?;
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("state");
        self.barn.copy_to(path.clone()).await?;

        let header = BackupHeader {
            version: DocumentVersion,
            ca_certificate: self.ca.certificate.clone(),
            ca_key: self.ca.key.clone(),
            secrets_key: self.vault.root_key().to_vec(),
            next_raft_id,
        };
        let mut first = serde_json::to_vec(&header).map_err(io::Error::other)?;
        first.push(b'\n');

        let parts = store::parts(File::open(&path)?).map(move |part| {
            // The directory exists until the last part is read.
            let _ = &directory;
            part.map_err(Status::from)
        });
        Ok(futures::stream::iter([Ok(first.into())]).chain(parts))
    }
}

/// Prepares a directory so that the next [`crate::ClusterServer::start`] bootstraps a cluster from
/// the backup in `file`. Accounts, secrets and agents stay valid; other servers must rejoin.
///
/// # Errors
/// When the directory is in use, or the file is not a backup that this version can read.
pub fn restore(file: &Path, directory: &Path, name: &str) -> Result<(), NodeError> {
    prepare(file, directory, name).map_err(|error| match error.into() {
        // Report a restore error, because the cluster state does not exist yet.
        BarnError::Storage(error) => NodeError::Restore(error),
        error => error.into(),
    })
}

fn prepare(file: &Path, directory: &Path, name: &str) -> io::Result<()> {
    if LocalNode::read(directory)?.is_some() {
        return Err(io::Error::other(format!(
            "`{}` already contains cluster state; use an empty directory",
            directory.display()
        )));
    }

    let mut reader = BufReader::with_capacity(
        1 << 20,
        File::open(file)
            .map_err(|error| io::Error::other(format!("`{}`: {error}", file.display())))?,
    );
    let mut line = Vec::new();
    (&mut reader).take(1 << 20).read_until(b'\n', &mut line)?;
    format::check_json(&line, &format!("`{}`", file.display()))?;
    let header: BackupHeader = serde_json::from_slice(&line)
        .map_err(|_| io::Error::other(format!("`{}` is not a cluster backup", file.display())))?;

    // Drop the old servers. Agent-only nodes stay registered, and can reconnect to the new cluster.
    let is_kept = |key: &str, value: &[u8]| {
        !key.starts_with(NODES.prefix())
            || serde_json::from_slice::<NodeRecord>(value).is_ok_and(|node| node.raft_id.is_none())
    };
    store::restore(&mut reader, &store_directory(directory)?, is_kept)?;

    CertificateAuthority {
        certificate: header.ca_certificate,
        key: header.ca_key,
    }
    .write(directory)?;
    create_private_file(
        directory,
        &directory.join(crate::auth::vault::FILE),
        &header.secrets_key,
    )?;
    LocalNode::bootstrap(name, header.next_raft_id).write(directory)
}
