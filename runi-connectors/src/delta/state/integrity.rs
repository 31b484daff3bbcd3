//! Finds out from the log what other tools have done to a table since its state was committed.

use super::witness::{TableContents, Witness, file_digest};
use super::{StateNumber, read_state};
use crate::delta::commit::COMMIT_ID;
use crate::delta::log::{actions, earlier_version};
use deltalake_core::kernel::Remove;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::dataset::{DatasetState, Fingerprint, RowIntegrity, StoredDataset};
use serde::Deserialize;
use serde_json::Value;

/// The number of log entries that are fetched at the same time.
const CONCURRENCY: usize = 16;

/// The state of the version that `table` has loaded, whose transaction identifier is `number`. After
/// another tool's restore, this is the state of the restored version.
pub(in crate::delta) async fn stored_dataset(
    table: &DeltaTable,
    number: Option<StateNumber>,
) -> DeltaResult<StoredDataset> {
    let snapshot = table.snapshot()?;
    let contents = TableContents::of(snapshot);
    let stored = |state: Option<DatasetState>, integrity: RowIntegrity| StoredDataset {
        state,
        integrity,
        has_rows: contents.rows > 0,
    };

    let Some(number) = number else {
        return Ok(stored(None, RowIntegrity::Intact));
    };
    let Some((mut state, mut witness)) = read_state(table, number).await? else {
        return Ok(stored(None, RowIntegrity::Diverged));
    };

    let mut later = LaterCommits::default();
    let mut version = snapshot.version();
    let mut last_restore = None;
    let is_diverged = loop {
        if contents.digest == witness.contents.digest {
            later = LaterCommits::default();
            break false;
        }

        let (restore, target) = match later.scan(table, witness.version, version).await? {
            ScanEnd::State => break false,
            ScanEnd::Expired => {
                later.add_foreign_change(snapshot.version());
                break may_be_rolled_back(snapshot, contents, &witness);
            }
            ScanEnd::Replaced => break true,
            ScanEnd::Restore { version, target } => (version, target),
        };

        version = target;
        if target >= witness.version {
            continue;
        }
        let Some(restored) = earlier_version(table, target).await? else {
            break true;
        };
        let Some(number) = StateNumber::of(&restored).await? else {
            return Ok(stored(None, RowIntegrity::Intact));
        };
        let Some(earlier) = read_state(table, number).await? else {
            break true;
        };
        (state, witness) = earlier;
        mark_restored(&mut state, *last_restore.get_or_insert(restore));
    };

    let is_emptied = contents.rows == 0 && witness.contents.rows > 0;
    let (integrity, changed_in) = if is_emptied && (is_diverged || later.has_foreign_change) {
        (RowIntegrity::Emptied, Some(snapshot.version()))
    } else if is_diverged {
        (RowIntegrity::Diverged, Some(snapshot.version()))
    } else if later.has_foreign_change {
        (RowIntegrity::Modified, later.last_change)
    } else if later.last_change.is_some() {
        (RowIntegrity::Erased, later.last_change)
    } else {
        (RowIntegrity::Intact, None)
    };

    if let Some(version) = changed_in {
        state.data_version = Fingerprint::of([state.data_version.to_string(), version.to_string()]);
    }
    Ok(stored(Some(state), integrity))
}

/// Gives a state that `version` has restored a revision above those of all earlier versions, so
/// that no update that was planned for them applies to it.
pub(in crate::delta) fn mark_restored(state: &mut DatasetState, version: u64) {
    state.revision = state.revision.max(version).saturating_add(1);
}

/// Judges a table whose log has expired since its state was committed. A compaction writes new
/// files and keeps all rows, whereas a restore only brings back old files.
fn may_be_rolled_back(
    snapshot: &DeltaTableState,
    contents: TableContents,
    witness: &Witness,
) -> bool {
    let files = snapshot.log_data();
    let has_new_file = files
        .iter()
        .any(|file| file.modification_time() > witness.committed_at);
    !has_new_file || contents.rows < witness.contents.rows
}

/// The commits that the rows reflect, but the state does not.
#[derive(Default)]
struct LaterCommits {
    /// The newest version that has changed rows.
    last_change: Option<u64>,
    /// Whether one of the changes is not an erasure. Erased rows must not be loaded again, even if
    /// they were the only ones.
    has_foreign_change: bool,
}

/// Why [`LaterCommits::scan`] has stopped.
enum ScanEnd {
    /// It has reached the commit of the state.
    State,
    /// The log no longer has an entry.
    Expired,
    /// All rows were replaced, or an unknown version was restored.
    Replaced,
    /// `version` has restored `target`.
    Restore { version: u64, target: u64 },
}

impl LaterCommits {
    fn add_foreign_change(&mut self, version: u64) {
        self.last_change.get_or_insert(version);
        self.has_foreign_change = true;
    }

    /// Reads the log backwards, from version `newest` to the one after `committed`.
    async fn scan(
        &mut self,
        table: &DeltaTable,
        committed: u64,
        newest: u64,
    ) -> DeltaResult<ScanEnd> {
        let versions = (committed.saturating_add(1)..=newest).rev();
        let mut entries = stream::iter(versions)
            .map(|version: u64| LogEntry::read(table, version))
            .buffered(CONCURRENCY);

        while let Some(entry) = entries.try_next().await? {
            let Some(entry) = entry else {
                return Ok(ScanEnd::Expired);
            };

            let version = entry.version;
            if entry.operation() == "RESTORE" {
                return Ok(match entry.restored_version(table).await? {
                    Some(target) => ScanEnd::Restore { version, target },
                    None => ScanEnd::Replaced,
                });
            }
            if entry.replaces_table() {
                return Ok(ScanEnd::Replaced);
            }

            if entry.is_erasure() {
                self.last_change.get_or_insert(version);
            } else if entry.changes_data {
                self.add_foreign_change(version);
            }
        }

        Ok(ScanEnd::State)
    }
}

/// What one version has done.
#[derive(Default)]
struct LogEntry {
    version: u64,
    /// The `commitInfo` action, or null.
    info: Value,
    changes_data: bool,
    /// What the entry adds to [`TableContents::digest`].
    digest_change: u64,
}

impl LogEntry {
    /// Returns `None` if the log no longer has this version.
    async fn read(table: &DeltaTable, version: u64) -> DeltaResult<Option<Self>> {
        let Some(text) = table.log_store().read_commit_entry(version).await? else {
            return Ok(None);
        };

        let mut entry = Self {
            version,
            ..Self::default()
        };
        for action in actions(&text, version)? {
            let named = |name: &str| action.get(name).filter(|value| value.is_object());
            if let Some(info) = named("commitInfo") {
                entry.info = info.clone();
            }
            let Some(file) = named("add").or(named("remove")) else {
                continue;
            };

            // An `add` action has all the required fields of a `remove` action.
            let file = Remove::deserialize(file)?;
            let digest = file_digest(&file.path, file.deletion_vector.as_ref());
            entry.changes_data |= file.data_change;
            entry.digest_change = match named("add") {
                Some(_) => entry.digest_change.wrapping_add(digest),
                None => entry.digest_change.wrapping_sub(digest),
            };
        }
        Ok(Some(entry))
    }

    fn operation(&self) -> &str {
        let operation = self.info.get("operation");
        operation.and_then(Value::as_str).unwrap_or_default()
    }

    fn parameter(&self, name: &str) -> Option<&Value> {
        let value = self.info.get("operationParameters")?.get(name);
        value.filter(|value| !value.is_null())
    }

    fn is_erasure(&self) -> bool {
        self.operation() == "DELETE" && self.info.get(COMMIT_ID).is_some()
    }

    /// Whether the entry is an unconditional overwrite, or a `create or replace table`.
    fn replaces_table(&self) -> bool {
        let is_overwrite = self.parameter("mode").and_then(Value::as_str) == Some("Overwrite")
            && self.parameter("predicate").is_none();
        self.changes_data && (is_overwrite || self.operation().contains("REPLACE TABLE"))
    }

    /// The version to which this restore goes back. For a restore to a point in time, it is the
    /// newest earlier version with the same files.
    async fn restored_version(&self, table: &DeltaTable) -> DeltaResult<Option<u64>> {
        let named = self
            .parameter("version")
            .and_then(|version| version.as_u64().or_else(|| version.as_str()?.parse().ok()));
        if let Some(target) = named {
            return Ok((target < self.version).then_some(target));
        }

        let mut difference = self.digest_change;
        for version in (0..self.version).rev() {
            if difference == 0 {
                return Ok(Some(version));
            }
            let Some(undone) = Self::read(table, version).await? else {
                break;
            };
            difference = difference.wrapping_add(undone.digest_change);
        }
        Ok(None)
    }
}
