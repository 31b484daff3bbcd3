//! Makes commits idempotent with Delta's [transaction
//! identifiers](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#transaction-identifiers),
//! called marks here.
//!
//! A table stores one number per application ID and updates it atomically with a commit. It
//! survives checkpoints and log cleanup. A sink uses such numbers for its last commit, the inputs
//! of the run, and its scenario.

use deltalake_core::kernel::Transaction;
use deltalake_core::{DeltaResult, DeltaTable};
use runi_io::sink::{BatchIdentity, LastBatch};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use uuid::Uuid;

/// The prefix of all of Runi's application IDs.
pub(super) const PREFIX: &str = "runi:";

/// The application ID of commits that do not belong to a sink.
pub(super) const MAINTENANCE: &str = "runi:maintenance";

/// The application ID that stores the fingerprint of the mask key.
pub(super) const MASK_KEY: &str = "runi:mask-key";

/// The number of a sink whose commits were undone, since a mark cannot be removed.
pub(super) const UNDONE: i64 = 0;

/// The marks of one commit.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CommitMarks {
    name: String,
    /// The application ID that earlier versions of Runi used. It depends on the name of the sink.
    #[serde(default)]
    former: Option<String>,
    commit: i64,
    /// The number of files that the commit has added.
    #[serde(default)]
    files: i64,
    /// `None` if the rows have no identity.
    batch: Option<(i64, i64)>,
}

/// An earlier commit of the same sink.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct PreviousCommit {
    pub(super) number: i64,
    /// The number of its files.
    pub(super) files: usize,
}

impl PreviousCommit {
    /// Whether the ID in the name of a data file belongs to this commit.
    pub(super) fn has_file(self, id: Uuid) -> bool {
        commit_number(id) == self.number & !1
    }
}

/// The last commit of each sink of a table, and of each of its intervals.
pub(super) struct LastCommits(HashSet<i64>);

impl LastCommits {
    pub(super) fn of(table: &DeltaTable) -> DeltaResult<Self> {
        Ok(Self(
            super::checkpoint::marks(table)?
                .into_iter()
                .map(|number| number & !1)
                .collect(),
        ))
    }

    pub(super) fn have_file(&self, id: Uuid) -> bool {
        self.0.contains(&commit_number(id))
    }
}

impl CommitMarks {
    pub(super) fn new(batch: &BatchIdentity, sink: &str, id: Uuid, files: usize) -> Self {
        // Rows without an identity have their own writer ID, because the next run compares its
        // inputs with the last successful batch.
        let kind = if batch.identity.is_some() {
            ""
        } else {
            "/other"
        };
        // A scenario has only one sink per table. Omit its name, which can change with the order of
        // the sinks.
        let [name, former] = ["", sink].map(|sink| {
            format!(
                "{PREFIX}{}{kind}",
                blake3::hash(format!("{}\0{sink}", batch.writer_id).as_bytes()).to_hex()
            )
        });

        let numbers = batch
            .identity
            .as_ref()
            .map(|identity| (number(&identity.inputs), number(&identity.scenario)));
        let commit = commit_number(id) | i64::from(files > 0);
        Self {
            name,
            former: Some(former),
            commit,
            files: i64::try_from(files).unwrap_or(i64::MAX),
            batch: numbers,
        }
    }

    /// The marks of a commit that does not belong to a sink.
    pub(super) fn of_maintenance() -> Self {
        Self {
            name: MAINTENANCE.to_owned(),
            former: None,
            commit: commit_number(Uuid::now_v7()),
            files: 0,
            batch: None,
        }
    }

    pub(super) fn transactions(&self) -> Vec<Transaction> {
        let mut all = vec![
            Transaction::new(&self.name, self.commit),
            Transaction::new(format!("{}/files", self.name), self.files),
        ];
        if let Some((inputs, scenario)) = self.batch {
            all.extend([
                Transaction::new(inputs_of(&self.name), inputs),
                Transaction::new(scenario_of(&self.name), scenario),
            ]);
        }
        all
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        [&self.name].into_iter().chain(&self.former)
    }

    /// The name and the number of the last commit of this sink.
    async fn last(&self, table: &DeltaTable) -> DeltaResult<Option<(&str, i64)>> {
        for name in self.names() {
            if let Some(number) = table
                .snapshot()?
                .transaction_version(&table.log_store(), name)
                .await?
                .filter(|number| *number != UNDONE)
            {
                return Ok(Some((name, number)));
            }
        }
        Ok(None)
    }

    /// The number of the last commit of this sink.
    pub(super) async fn last_commit(&self, table: &DeltaTable) -> DeltaResult<Option<i64>> {
        Ok(self.last(table).await?.map(|(_, number)| number))
    }

    /// Whether `commit` is the commit with these marks.
    pub(super) fn are_of(&self, commit: Option<i64>) -> bool {
        commit == Some(self.commit)
    }

    /// Whether an entry of the log is the commit with these marks.
    pub(super) fn are_in(&self, entry: &str) -> bool {
        self.has_commit(entry, self.commit)
    }

    /// Whether an entry of the log is the commit of this sink with this number.
    pub(super) fn has_commit(&self, entry: &str, number: i64) -> bool {
        self.names()
            .any(|name| entry.contains(&format!("\"appId\":\"{name}\",\"version\":{number}")))
    }

    /// The last batch of this sink, and the commit that has added it.
    pub(super) async fn last_batch(
        &self,
        table: &DeltaTable,
    ) -> DeltaResult<Option<(LastBatch, PreviousCommit)>> {
        let Some((name, number)) = self.last(table).await? else {
            return Ok(None);
        };

        let state = table.snapshot()?;
        let log = table.log_store();
        let (inputs, scenario) = self.batch.unzip();
        let last = LastBatch {
            has_same_inputs: state.transaction_version(&log, inputs_of(name)).await? == inputs,
            has_same_scenario: state.transaction_version(&log, scenario_of(name)).await?
                == scenario,
        };

        // Earlier versions added at most one file, and did not count it.
        let files = state
            .transaction_version(&log, format!("{name}/files"))
            .await?
            .unwrap_or(number & 1);
        Ok(Some((
            last,
            PreviousCommit {
                number,
                files: usize::try_from(files).unwrap_or(0),
            },
        )))
    }
}

fn inputs_of(name: &str) -> String {
    format!("{name}/inputs")
}

fn scenario_of(name: &str) -> String {
    format!("{name}/scenario")
}

/// A number of a commit, without the lowest bit, which tells whether the commit has added a file.
fn commit_number(id: Uuid) -> i64 {
    // The lower half of the ID has 62 random bits, below two fixed ones.
    ((id.as_u128() as u64) << 2 >> 1) as i64
}

/// The first 63 bits of a digest. Only two successive batches are compared, so no more bits are
/// necessary.
fn number(digest: &str) -> i64 {
    let hash = blake3::hash(digest.as_bytes());
    let first = hash
        .as_bytes()
        .first_chunk::<8>()
        .copied()
        .unwrap_or_default();
    (u64::from_be_bytes(first) >> 1) as i64
}
