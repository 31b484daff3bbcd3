//! Decides whether a merge can commit after the commits that have overtaken it.
//!
//! This is Delta's [`WriteSerializable`](https://docs.delta.io/concurrency-control/) level: a commit that has
//! not read the table can be ordered after the merge, although the log has it first.

use super::cache::TableSnapshot;
use super::commit::COMMIT_ID;
use deltalake_core::DeltaResult;
use serde_json::Value;

/// Whether all commits from version `first` on commute with a merge that keeps its removed files.
pub(super) async fn merge_commutes(table: &TableSnapshot, first: u64) -> DeltaResult<bool> {
    for version in first..=table.version() {
        let entry = table.log.read_commit_entry(version).await?;
        if !entry.is_some_and(|entry| is_blind_append_or_compaction(&entry)) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_blind_append_or_compaction(entry: &[u8]) -> bool {
    let actions = serde_json::Deserializer::from_slice(entry).into_iter::<Value>();
    let Ok(actions) = actions.collect::<Result<Vec<_>, _>>() else {
        return false;
    };
    let all = |kind: &'static str| actions.iter().filter_map(move |action| action.get(kind));
    let changes_data = |kind| all(kind).any(|file| file.get("dataChange") != Some(&false.into()));

    // Runi logs a merge that only inserts as an append, and an erasure as a compaction.
    let Some(info) = all("commitInfo").find(|info| info.get(COMMIT_ID).is_none()) else {
        return false;
    };
    let is_blind = match info.get("isBlindAppend").and_then(Value::as_bool) {
        Some(is_blind) => is_blind,
        None => info.pointer("/operationParameters/mode") == Some(&"Append".into()),
    };

    all("metaData").chain(all("protocol")).next().is_none()
        && !changes_data("remove")
        && (is_blind || !changes_data("add"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const APPEND: &str = r#"{"commitInfo":{"operationParameters":{"mode":"Append"}}}"#;
    const ADD: &str = r#"{"add":{"dataChange":true}}"#;

    #[test]
    fn only_commits_that_have_not_read_rows_commute() {
        let compaction = r#"{"add":{"dataChange":false}}{"remove":{"dataChange":false}}"#;
        let own = r#"{"commitInfo":{"runi.commit":"1","operationParameters":{"mode":"Append"}}}"#;
        let after_read =
            r#"{"commitInfo":{"isBlindAppend":false,"operationParameters":{"mode":"Append"}}}"#;

        for (actions, expected) in [
            (vec![APPEND, ADD], true),
            (vec![r#"{"commitInfo":{}}"#, compaction], true),
            (vec![r#"{"commitInfo":{"operation":"MERGE"}}"#, ADD], false),
            (vec![after_read, ADD], false),
            (vec![own, ADD], false),
            (vec![own, compaction], false),
            (vec![APPEND, ADD, r#"{"metaData":{}}"#], false),
            (vec![APPEND, r#"{"remove":{"dataChange":true}}"#], false),
            (vec![ADD], false),
        ] {
            let entry = actions.join("\n");
            assert_eq!(
                is_blind_append_or_compaction(entry.as_bytes()),
                expected,
                "{entry}"
            );
        }
    }
}
