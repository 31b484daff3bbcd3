//! Stores the [`DatasetState`] of a table in its log directory, which no vacuum touches.
//!
//! The only custom value that survives checkpoints and log cleanup is the number of a [transaction
//! identifier]. So each state is a file, which is written before its commit, and the number
//! names the current one. Only an erasure rewrites such a file.
//!
//! [transaction identifier]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#transaction-identifiers

mod integrity;
mod witness;

pub(super) use integrity::{committed_dataset, stored_dataset, was_loaded};
pub(super) use witness::Witness;

use super::log::{earlier_version, wrapped};
use crate::common::state_file::download_state;
use deltalake_core::kernel::Transaction;
use deltalake_core::logstore::LogStoreRef;
use deltalake_core::{DeltaResult, DeltaTable, ObjectStoreError};
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use runi_io::StorageError;
use runi_io::dataset::{DatasetState, StoredDataset};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The directory of the state files, relative to the table.
pub(super) const STATE_FILES: &str = "_delta_log/_runi";

/// Readers of the log ignore names that do not start with a version.
const FILE_PREFIX: &str = "state-";

const APP_ID: &str = "runi:state";

/// The low bits of a [`StateNumber`], which tell apart the writers that race for one version.
const RANDOM_BITS: u32 = 28;

/// Names a state file. The numbers of a table always rise, because Trino's checkpoints keep the
/// greatest number of an application rather than its latest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct StateNumber(i64);

impl StateNumber {
    /// The number in the version that `table` has loaded.
    pub(super) async fn of(table: &DeltaTable) -> DeltaResult<Option<Self>> {
        let log = table.log_store();
        let number = table.snapshot()?.transaction_version(&log, APP_ID).await?;
        Ok(number.map(Self))
    }

    /// The number that a log entry sets, if any.
    pub(super) fn of_entry(entry: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Action {
            txn: Option<Transaction>,
        }

        let actions = serde_json::Deserializer::from_slice(entry).into_iter::<Action>();
        actions
            .map_while(Result::ok)
            .find_map(|action| Self::of_transaction(&action.txn?))
    }

    /// The number that a `txn` action sets, unless it belongs to another application.
    pub(super) fn of_transaction(transaction: &Transaction) -> Option<Self> {
        (transaction.app_id == APP_ID).then_some(Self(transaction.version))
    }

    /// A new number for the commit of `version`.
    fn next(previous: Option<Self>, version: u64) -> Self {
        // A clone of a table can keep its numbers, and restart its versions.
        let lowest = previous.map_or(0, |previous| (previous.0 >> RANDOM_BITS) + 1);
        let sequence = version.cast_signed().max(lowest);
        let random = Uuid::new_v4().as_u64_pair().1 % (1_u64 << RANDOM_BITS);

        Self((sequence.min(i64::MAX >> RANDOM_BITS) << RANDOM_BITS) | random.cast_signed())
    }

    /// The path of the file, relative to the table.
    pub(super) fn file(self) -> String {
        format!("{STATE_FILES}/{FILE_PREFIX}{}", self.0)
    }

    fn of_file(path: &Path) -> Option<Self> {
        let number = path.filename()?.strip_prefix(FILE_PREFIX)?;
        number.parse().ok().map(Self)
    }

    pub(super) fn transaction(self) -> Transaction {
        Transaction::new(APP_ID, self.0)
    }
}

/// Whether a path, relative to the table, is in the directory of the state files.
pub(super) fn is_state_path(path: &str) -> bool {
    std::path::Path::new(path).starts_with(STATE_FILES)
}

/// The state of the version that `table` has loaded. This reads no rows, so it reports a divergence
/// that only their checksum could rule out.
pub(super) async fn state_of(table: &DeltaTable) -> DeltaResult<StoredDataset> {
    let number = StateNumber::of(table).await?;
    stored_dataset(table, number, &|_| Ok(false)).await
}

/// Returns `None` if the file is missing or damaged, or has the content of another one.
async fn read_state(
    log: &LogStoreRef,
    number: StateNumber,
) -> DeltaResult<Option<(DatasetState, Witness)>> {
    let path = Path::from(number.file());
    let bytes = match log.object_store(None).get(&path).await {
        Ok(found) => download_state(found).await?,
        Err(ObjectStoreError::NotFound { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let decoded = DatasetState::decode_unless_damaged(&bytes)
        .map_err(|error| wrapped(StorageError::io("read", number.file())(error)))?;
    let Some(state) = decoded else {
        return Ok(None);
    };

    let witness = Witness::of(&state).filter(|witness| witness.number == number);
    Ok(witness.map(|witness| (state, witness)))
}

/// Rewrites each state that has value ranges without them, because they may be from erased rows.
pub(super) async fn forget_value_ranges(log: &LogStoreRef) -> DeltaResult<()> {
    let store = log.object_store(None);
    let listing = store.list(Some(&Path::from(STATE_FILES)));
    let files: Vec<ObjectMeta> = listing.try_collect().await?;

    for file in files {
        let Some(number) = StateNumber::of_file(&file.location) else {
            continue;
        };
        let Some((stored, _)) = read_state(log, number).await? else {
            continue;
        };

        let mut state = stored.clone();
        state.forget_value_ranges();
        if state != stored {
            store.put(&file.location, state.encode().into()).await?;
        }
    }
    Ok(())
}

/// The state files that no version from `first_kept` on needs.
pub(super) async fn superseded_states(
    table: &DeltaTable,
    first_kept: u64,
) -> DeltaResult<Vec<String>> {
    let Some(oldest) = earlier_version(table, first_kept).await? else {
        return Ok(Vec::new());
    };
    let Some(mut first_needed) = StateNumber::of(&oldest).await? else {
        return Ok(Vec::new());
    };

    // After another tool's restore, an older state is the current one.
    let current = state_of(table).await?;
    if let Some(witness) = current.state.as_ref().and_then(Witness::of) {
        first_needed = first_needed.min(witness.number);
    }

    let listing = table.object_store().list(Some(&Path::from(STATE_FILES)));
    let files: Vec<ObjectMeta> = listing.try_collect().await?;
    Ok(files
        .iter()
        .filter_map(|file| StateNumber::of_file(&file.location))
        .filter(|number| *number < first_needed)
        .map(StateNumber::file)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_rise_even_if_the_versions_restart() {
        let mut previous = None;
        for version in [0, 1, 7, 2, 3, 100] {
            let next = Some(StateNumber::next(previous, version));
            assert!(next > previous, "version {version}");
            previous = next;
        }
    }
}
