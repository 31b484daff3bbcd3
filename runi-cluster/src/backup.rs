//! Copies the state of a cluster to a file, and founds a new cluster with it.
//!
//! The file begins with the keys of the cluster, as JSON in one line. The rest is a copy of the state. So whoever has it can read all secrets.

use crate::audit::record;
use crate::barn::{self, BarnError, Transaction};
use crate::cluster::Cluster;
use crate::format::{self, FORMAT};
use crate::identity::Authority;
use crate::machines::{KnownMachine, Machine};
use crate::records::MACHINES;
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
struct Header {
    version: DocumentVersion<FORMAT>,
    authority: String,
    authority_key: String,
    secrets_key: Vec<u8>,
    /// The id of the member that will found the new cluster.
    next_member: u64,
}

impl Cluster {
    /// The parts of the file.
    pub(crate) async fn backup(
        &self,
        by: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, Status>> + Send + 'static, BarnError> {
        self.barn
            .commit(record(
                Transaction::default(),
                by,
                "copied the state of the cluster, with all secrets",
            )?)
            .await?;
        // The copy must know that this id is taken.
        let next_member = self.next_member().await?;
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("state");
        self.barn.copy_to(path.clone()).await?;
        let header = Header {
            version: DocumentVersion,
            authority: self.authority.certificate.clone(),
            authority_key: self.authority.key.clone(),
            secrets_key: self.vault.root_key().to_vec(),
            next_member,
        };
        let mut first = serde_json::to_vec(&header).map_err(io::Error::other)?;
        first.push(b'\n');
        let parts = barn::parts(File::open(&path)?).map(move |part| {
            // The directory exists until the last part is read.
            let _ = &directory;
            part.map_err(Status::from)
        });
        Ok(futures::stream::iter([Ok(first.into())]).chain(parts))
    }
}

/// Prepares a directory so that the next [`crate::Server::start`] founds a new cluster with the state in `file`. All accounts, secrets and agents
/// stay valid. Other members have to join again.
///
/// # Errors
/// When the directory is in use, or the file is not a backup that this version can read.
pub fn restore(file: &Path, directory: &Path, name: &str) -> Result<(), BarnError> {
    prepare(file, directory, name).map_err(|error| match error.into() {
        // This error would blame the state of the cluster, which does not exist yet.
        BarnError::Storage(error) => BarnError::Refused(error.to_string()),
        error => error,
    })
}

fn prepare(file: &Path, directory: &Path, name: &str) -> io::Result<()> {
    if Machine::read(directory)?.is_some() {
        return Err(io::Error::other(format!(
            "`{}` already has the state of a cluster; use an empty directory",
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
    let header: Header = serde_json::from_slice(&line).map_err(|_| {
        io::Error::other(format!("`{}` is not a backup of a cluster", file.display()))
    })?;
    // The old members are gone. Their agents are machines of the new cluster as soon as they join again.
    let is_kept = |key: &str, value: &[u8]| {
        !key.starts_with(MACHINES)
            || serde_json::from_slice::<KnownMachine>(value)
                .is_ok_and(|machine| machine.member.is_none())
    };
    barn::restore(&mut reader, &crate::state(directory)?, is_kept)?;
    Authority {
        certificate: header.authority,
        key: header.authority_key,
    }
    .write(directory)?;
    create_private_file(
        directory,
        &directory.join(crate::vault::FILE),
        &header.secrets_key,
    )?;
    Machine::founder(name, header.next_member).write(directory)
}
