//! Finds out from the log what other tools have done to a table since its state was committed.
//!
//! Commits are judged by their files. Their operation only matters where the same files can mean
//! two things: a restore looks like a delete, and updating every file looks like an overwrite.
//! If they have expired from the log, the table itself must prove that no load was undone.

use super::witness::{TableContents, Witness, file_digest};
use super::{StateNumber, read_state};
use crate::delta::checksum::RowChecksum;
use crate::delta::commit::{COMMIT_ID, RUN_ID};
use crate::delta::data_file::file_id;
use crate::delta::log::{actions, earlier_version};
use deltalake_core::kernel::Remove;
use deltalake_core::logstore::LogStoreRef;
use deltalake_core::table::state::DeltaTableState;
use deltalake_core::{DeltaResult, DeltaTable};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::dataset::{DatasetState, Fingerprint, LOAD_COLUMN, RowIntegrity, StoredDataset};
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashSet;

/// The number of log entries that are fetched at the same time.
const CONCURRENCY: usize = 16;

/// The state with this `number`, if `version` has committed it. No other tool can have changed the
/// table since, so its files are not needed.
pub(in crate::delta) async fn committed_dataset(
    log: &LogStoreRef,
    version: u64,
    number: StateNumber,
) -> DeltaResult<Option<StoredDataset>> {
    let found = read_state(log, number).await?;
    let Some((state, witness)) = found.filter(|(_, witness)| witness.version == version) else {
        return Ok(None);
    };

    Ok(Some(StoredDataset {
        state: Some(state),
        integrity: witness.integrity(),
        has_rows: witness.contents.rows > 0,
    }))
}

/// The state of the version that `table` has loaded, whose transaction identifier is `number`. After
/// another tool's restore, this is the state of the restored version.
///
/// `has_checksum` reads the rows, and is only called if the log has expired.
pub(in crate::delta) async fn stored_dataset(
    table: &DeltaTable,
    number: Option<StateNumber>,
    has_checksum: &(dyn Fn(&RowChecksum) -> DeltaResult<bool> + Sync),
) -> DeltaResult<StoredDataset> {
    let snapshot = table.snapshot()?;
    let log = table.log_store();
    let found = match number {
        Some(number) => read_state(&log, number).await?,
        None => None,
    };
    let contents = found
        .as_ref()
        .and_then(|(_, witness)| witness.contents_at(snapshot.version()))
        .unwrap_or_else(|| TableContents::without(snapshot, &HashSet::new()));
    let stored = |state: Option<DatasetState>, integrity: RowIntegrity| StoredDataset {
        state,
        integrity,
        has_rows: contents.rows > 0,
    };

    let Some((mut state, mut witness)) = found else {
        let integrity = match number {
            Some(_) => RowIntegrity::Diverged,
            // A table that was recreated from a copy has no trace of its loads.
            None if contents.rows > 0 => RowIntegrity::Modified,
            None => RowIntegrity::Intact,
        };
        return Ok(stored(None, integrity));
    };

    let mut later = LaterCommits::default();
    let mut version = snapshot.version();
    let mut last_restore = None;
    let is_diverged = loop {
        if contents.digest == witness.contents.digest {
            later.last_change = None;
            break false;
        }

        let (restore, target) = match later.scan(table, &witness, version).await? {
            ScanEnd::State => break false,
            ScanEnd::Expired => {
                let has_same_rows = contents.rows == witness.contents.rows
                    && witness.checksum.as_ref().map_or(Ok(false), has_checksum)?;
                if has_same_rows {
                    later.last_change = None;
                    break false;
                }

                later.last_change.get_or_insert(snapshot.version());
                break !has_added_file(snapshot, &witness);
            }
            ScanEnd::Replaced => break true,
            ScanEnd::LoadWithoutState => return Ok(stored(None, RowIntegrity::Diverged)),
            ScanEnd::Restore { version, target } => (version, target),
        };

        version = target;
        if target >= witness.version {
            continue;
        }
        let Some(restored) = earlier_version(table, target).await? else {
            break true;
        };
        let restore = *last_restore.get_or_insert(restore);

        let Some(number) = StateNumber::of(&restored).await? else {
            if was_loaded(&restored).await? {
                break true;
            }
            let mut initial = state.without_loads();
            initial.mark_restored(restore);
            mark_changed(&mut initial, snapshot.version());
            Witness::discard_checksum(&mut initial);
            return Ok(stored(Some(initial), RowIntegrity::Modified));
        };
        let Some((mut earlier, earlier_witness)) = read_state(&log, number).await? else {
            break true;
        };
        earlier.restore_over(&state);
        earlier.mark_restored(restore);
        (state, witness) = (earlier, earlier_witness);
    };

    let changed_in = is_diverged
        .then(|| snapshot.version())
        .or(later.last_change);
    if let Some(version) = changed_in {
        mark_changed(&mut state, version);
        Witness::discard_checksum(&mut state);
    }

    let is_emptied = changed_in.is_some() && contents.rows == 0 && witness.contents.rows > 0;
    let integrity = match witness.integrity() {
        _ if is_emptied => RowIntegrity::Emptied,
        _ if is_diverged => RowIntegrity::Diverged,
        RowIntegrity::Intact if changed_in.is_some() => RowIntegrity::Modified,
        integrity => integrity,
    };
    Ok(stored(Some(state), integrity))
}

fn mark_changed(state: &mut DatasetState, version: u64) {
    state.data_version = Fingerprint::of([state.data_version.to_string(), version.to_string()]);
}

/// Whether Runi has loaded rows into a table that has no [`StateNumber`], or into the table that it
/// was copied from. This can read the whole log.
pub(in crate::delta) async fn was_loaded(table: &DeltaTable) -> DeltaResult<bool> {
    let snapshot = table.snapshot()?;
    if snapshot.schema().field(LOAD_COLUMN).is_some() {
        return Ok(true);
    }

    let mut entries = stream::iter((0..=snapshot.version()).rev())
        .map(|version: u64| LogEntry::read(table, version))
        .buffered(CONCURRENCY);
    let mut maintained_files: HashSet<String> = HashSet::new();
    while let Some(Some(entry)) = entries.try_next().await? {
        if entry.info.get(RUN_ID).is_some() {
            return Ok(true);
        }
        if entry.info.get(COMMIT_ID).is_some() {
            maintained_files.extend(entry.added);
        }
    }

    // The log has expired or was not copied. Other writers have random UUIDs in such file names.
    let is_loaded = |path: &str| {
        file_id(path).is_some_and(|id| id.get_version_num() == 7)
            && !maintained_files.contains(path)
    };
    let files = snapshot.log_data();
    let has_loaded_file = files.iter().any(|file| is_loaded(&file.path()));
    Ok(has_loaded_file)
}

/// Whether the table still has a file of its latest change, which a rollback or an overwrite would
/// have removed.
fn has_added_file(snapshot: &DeltaTableState, witness: &Witness) -> bool {
    let files = snapshot.log_data();
    files.iter().any(|file| {
        let vector = file.deletion_vector_descriptor();
        Some(file_digest(&file.path(), vector.as_ref())) == witness.added_file
    })
}

/// The commits that the rows reflect, but the state does not.
#[derive(Default)]
struct LaterCommits {
    /// The newest version that has changed rows.
    last_change: Option<u64>,
    /// The number of files in the version that the scan has reached. `None` before it starts.
    files: Option<usize>,
}

/// Why [`LaterCommits::scan`] has stopped.
enum ScanEnd {
    /// It has reached the commit of the state.
    State,
    /// The log no longer has an entry.
    Expired,
    /// All rows were replaced, or an unknown version was restored.
    Replaced,
    /// A later load does not name its state, so its log entry is damaged.
    LoadWithoutState,
    /// `version` has restored `target`.
    Restore { version: u64, target: u64 },
}

impl LaterCommits {
    /// Reads the log backwards, from version `newest` to the one after the commit of `witness`.
    async fn scan(
        &mut self,
        table: &DeltaTable,
        witness: &Witness,
        newest: u64,
    ) -> DeltaResult<ScanEnd> {
        let mut files = match self.files {
            Some(files) => files,
            None => table.snapshot()?.log_data().iter().count(),
        };
        let versions = (witness.version.saturating_add(1)..=newest).rev();
        let mut entries = stream::iter(versions)
            .map(|version: u64| LogEntry::read(table, version))
            .buffered(CONCURRENCY);

        while let Some(entry) = entries.try_next().await? {
            let Some(entry) = entry else {
                return Ok(ScanEnd::Expired);
            };

            let version = entry.version;
            if entry.operation() == "RESTORE" {
                self.files = Some(files);
                return Ok(match entry.restored_version(table).await? {
                    Some(target) => ScanEnd::Restore { version, target },
                    None => ScanEnd::Replaced,
                });
            }
            if entry.changes_data && entry.info.get(RUN_ID).is_some() && !entry.has_transaction {
                return Ok(ScanEnd::LoadWithoutState);
            }
            if witness.contents.rows > 0 && entry.replaces_table(files) {
                return Ok(ScanEnd::Replaced);
            }

            if entry.changes_data {
                self.last_change.get_or_insert(version);
            }
            files = entry.files_before(files);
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
    /// Whether it has a `txn` action.
    has_transaction: bool,
    /// The paths of the files. One that gets a deletion vector is both added and removed.
    added: HashSet<String>,
    removed: HashSet<String>,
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
            entry.has_transaction |= named("txn").is_some();
            let Some(file) = named("add").or(named("remove")) else {
                continue;
            };

            // An `add` action has all the required fields of a `remove` action.
            let file = Remove::deserialize(file)?;
            let digest = file_digest(&file.path, file.deletion_vector.as_ref());
            entry.changes_data |= file.data_change;
            if named("add").is_some() {
                entry.digest_change = entry.digest_change.wrapping_add(digest);
                entry.added.insert(file.path);
            } else {
                entry.digest_change = entry.digest_change.wrapping_sub(digest);
                entry.removed.insert(file.path);
            }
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

    /// The number of files in the version before, if this one has `files`.
    fn files_before(&self, files: usize) -> usize {
        // Such an entry adds existing files again, with new statistics.
        if self.removed.is_empty() && !self.changes_data {
            return files;
        }
        (files + self.removed.len()).saturating_sub(self.added.len())
    }

    /// Whether no earlier row may have survived this version, which has this number of `files`.
    fn replaces_table(&self, files: usize) -> bool {
        let keeps_files = files > self.added.difference(&self.removed).count();
        let changes_single_rows = self.parameter("predicate").is_some()
            || matches!(self.operation(), "DELETE" | "UPDATE" | "MERGE");
        let copies_rows = changes_single_rows && !self.added.is_empty();

        self.changes_data && !self.removed.is_empty() && !keeps_files && !copies_rows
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
