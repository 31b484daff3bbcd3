//! A reader of Delta tables that shares no code with the sinks.

use crate::sink::support::read_parquet;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use std::path::Path;

/// The files that are added by a commit and not removed by a later one.
pub(crate) fn active_files(table: &Path) -> Vec<String> {
    let mut active = Vec::new();
    for version in 0.. {
        let Ok(log) = std::fs::read_to_string(table.join(format!("_delta_log/{version:020}.json")))
        else {
            break;
        };
        for action in log
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
        {
            active.extend(action["add"]["path"].as_str().map(str::to_owned));
            if let Some(gone) = action["remove"]["path"].as_str() {
                assert!(
                    active.iter().any(|path| path == gone),
                    "{gone} was not there"
                );
                active.retain(|path| path != gone);
            }
        }
    }
    active
}

/// The values of the first column, sorted.
pub(crate) fn ids(table: &Path) -> Vec<i64> {
    let values = |file: &String| {
        read_parquet(&table.join(file))
            .column(0)
            .as_primitive::<Int64Type>()
            .values()
            .to_vec()
    };
    let mut ids: Vec<i64> = active_files(table).iter().flat_map(values).collect();
    ids.sort_unstable();
    ids
}
