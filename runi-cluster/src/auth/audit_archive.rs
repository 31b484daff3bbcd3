//! Moves old audit records out of the replicated state, into files on the leader.
//!
//! Each line of a file is `{"number":N,"hash":"HEX","record":{…}}`. The hash is the BLAKE3 of the previous
//! hash followed by the bytes of `record`, so the chain continues from the files into the cluster.

use super::audit::{AUDIT_LOG, record};
use crate::store::table::Key;
use crate::store::{Barn, BarnError, Transaction, audit_hash};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

pub(super) const ARCHIVED: Key<ChainPosition> = Key::new("audit-archived");

/// The maximum number of records in a file, which are deleted in one transaction.
const RECORDS_PER_FILE: usize = 1000;

/// The number and the hash of a record. The default is the start of the chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ChainPosition {
    pub number: u64,
    pub hash: [u8; 32],
}

/// Where old audit records go.
#[derive(Debug, Clone)]
pub struct AuditArchive {
    pub directory: PathBuf,
    /// The number of records that stay in the cluster.
    pub keep: u64,
}

impl AuditArchive {
    /// Records are deleted only after their file is durable, and only if their chain is intact.
    pub(crate) async fn move_old_records(&self, barn: &Barn) -> Result<(), BarnError> {
        let (total, _) = barn.audited()?;
        // Moving records adds one, which must not cause the next move.
        let batch = usize::try_from(self.keep)
            .unwrap_or(usize::MAX)
            .clamp(2, RECORDS_PER_FILE);

        loop {
            let (mut position, revision) = ARCHIVED.get(barn)?.unwrap_or_default();
            if total.saturating_sub(position.number) < self.keep.saturating_add(batch as u64) {
                return Ok(());
            }

            let first = position.number + 1;
            let mut transaction = Transaction::default().require(&ARCHIVED, revision);
            let mut lines = Vec::new();
            for row in AUDIT_LOG.rows_after(barn, "", batch)? {
                let chained = row.bytes.split_first_chunk::<32>();
                let (hash, text) = chained
                    .filter(|(hash, text)| audit_hash(&position.hash, text) == **hash)
                    .ok_or_else(|| {
                        io::Error::other("the audit log is damaged, so it is not archived")
                    })?;

                position = ChainPosition {
                    number: position.number + 1,
                    hash: *hash,
                };
                let (number, hash) = (position.number, blake3::Hash::from(*hash));
                let head = format!(r#"{{"number":{number},"hash":"{hash}","record":"#);
                lines.extend([head.as_bytes(), text, b"}\n"].concat());
                transaction = transaction.remove(&row.key);
            }
            if position.number < first {
                return Ok(());
            }

            // After a restore from a backup, the numbers repeat with other records.
            let hash = blake3::Hash::from(position.hash).to_hex();
            let file = self
                .directory
                .join(format!("audit-{first:020}-{hash:.16}.jsonl"));
            let (directory, path) = (self.directory.clone(), file.clone());
            let write = tokio::task::spawn_blocking(move || {
                runi_state::create_private_directory(&directory)?;
                runi_state::write_file(&path, &lines)
            });
            write.await.map_err(io::Error::other)??;

            let last = position.number;
            let action = format!(
                "archived the audit records {first} to {last} in `{}`",
                file.display()
            );
            let transaction = record(
                transaction.try_put(&ARCHIVED, &position)?,
                "the cluster",
                action,
            )?;
            barn.commit(transaction).await?;
        }
    }
}
