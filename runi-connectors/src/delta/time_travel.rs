//! Commit times, and the versions that a source selects by them.

use super::expire::oldest_version;
use super::log::{actions, earlier_version, entry_name};
use deltalake_core::logstore::LogStoreRef;
use deltalake_core::{DeltaResult, DeltaTable, DeltaTableError};
use object_store::ObjectStoreExt;
use runi_model::ir::TimeTravel;
use serde_json::Value;

/// The key of an [in-commit
/// timestamp](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#in-commit-timestamps).
const TIMESTAMP: &str = "inCommitTimestamp";

/// The selected version of a table. `None` if the log does not have it.
pub(super) async fn load(table: &DeltaTable, as_of: TimeTravel) -> DeltaResult<Option<DeltaTable>> {
    let latest = table.snapshot()?.version();
    let version = match as_of {
        TimeTravel::Version(version) => Some(version).filter(|version| *version <= latest),
        TimeTravel::Timestamp(time) => version_at(table, time).await?,
    };

    match version {
        Some(version) => earlier_version(table, version).await,
        None => Ok(None),
    }
}

/// The last version that was committed at or before `time`.
async fn version_at(table: &DeltaTable, time: i64) -> DeltaResult<Option<u64>> {
    let oldest = oldest_version(table).await?;
    let (mut start, mut end) = (oldest, table.snapshot()?.version() + 1);
    while start < end {
        let middle = u64::midpoint(start, end);
        if commit_time(&table.log_store(), middle).await? <= time {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    Ok(start.checked_sub(1).filter(|version| *version >= oldest))
}

/// The in-commit timestamp of a version, or else the modification time of its log entry, in
/// milliseconds since 1970.
async fn commit_time(log: &LogStoreRef, version: u64) -> DeltaResult<i64> {
    let entry = log
        .object_store(None)
        .get(&entry_name(version).into())
        .await?;
    let modified = entry.meta.last_modified.timestamp_millis();

    let actions = actions(&entry.bytes().await?, version)?;
    let mut infos = actions.iter().filter_map(|action| action.get("commitInfo"));
    let recorded = infos.find_map(|info| info.get(TIMESTAMP)?.as_i64());
    Ok(recorded.unwrap_or(modified))
}

/// Adds an in-commit timestamp to the `entry` that follows the version `previous`. It is later than
/// that of this version, whatever the clock says.
pub(super) async fn with_commit_timestamp(
    entry: &[u8],
    log: &LogStoreRef,
    previous: u64,
) -> DeltaResult<Vec<u8>> {
    let earliest = commit_time(log, previous).await?.saturating_add(1);
    let time = chrono::Utc::now().timestamp_millis().max(earliest);

    // Readers expect it in the first action.
    let mut actions = actions(entry, previous + 1)?;
    actions.sort_by_key(|action| action.get("commitInfo").is_none());
    let info = actions
        .first_mut()
        .and_then(|it| it.get_mut("commitInfo")?.as_object_mut());
    let info = info.ok_or_else(|| DeltaTableError::generic("a commit has no `commitInfo`"))?;
    info.insert(TIMESTAMP.to_owned(), time.into());

    let lines: Vec<String> = actions.iter().map(Value::to_string).collect();
    Ok(lines.join("\n").into_bytes())
}
