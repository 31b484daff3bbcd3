//! Tests that all outputs of a run are committed, or none.

use crate::sink::support::{commit_outputs, csv, delta, json, leftovers, opened, parquet, rows};
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::sink::{BatchIdentity, BoxedStagedOutput};
use runi_model::ir::DataLocation;
use std::path::Path;
use tempfile::tempdir;

fn staged(root: &Path, location: &DataLocation, to: i64) -> BoxedStagedOutput {
    let mut sink = opened(root, location).unwrap();
    sink.write(&rows(0, to)).unwrap();
    sink.finish().unwrap()
}

#[test]
fn outputs_have_the_order_of_the_sinks() {
    let root = tempdir().unwrap();
    let locations = [delta("table"), csv("a.csv"), parquet("b.parquet")];
    let outputs = locations
        .iter()
        .zip(1..)
        .map(|(location, to)| staged(root.path(), location, to))
        .collect();
    let written = commit_outputs(root.path(), outputs).unwrap().written;
    assert_eq!(
        written
            .iter()
            .map(|output| (output.path.as_str(), output.rows))
            .collect::<Vec<_>>(),
        [("table", 1), ("a.csv", 2), ("b.parquet", 3)]
    );
    assert!(
        !root.path().join(".runi-tmp").exists() && !root.path().join("table/.runi-tmp").exists()
    );
    assert_eq!(
        std::fs::read_dir(root.path().join(".runi/tmp"))
            .unwrap()
            .count(),
        0
    );
}

#[test]
fn no_other_run_writes_to_an_output_until_the_run_is_logged() {
    let (root, other) = (tempdir().unwrap(), tempdir().unwrap());
    let outputs = vec![("a".to_owned(), staged(root.path(), &csv("a.csv"), 5))];
    let (_, journal) = runi_io::commit::commit_outputs(
        root.path(),
        &file_connectors(),
        outputs,
        &BatchIdentity::default(),
        None,
    )
    .unwrap();
    let path = csv(root.path().join("a.csv").to_str().unwrap());
    assert!(matches!(
        opened(other.path(), &path),
        Err(StorageError::Busy { .. })
    ));
    journal.remove();
    opened(other.path(), &path).unwrap();
}

#[test]
fn an_output_that_cannot_be_written_leaves_all_others() {
    let root = tempdir().unwrap();
    std::fs::write(root.path().join("a.csv"), "previous").unwrap();
    let outputs = || {
        vec![
            staged(root.path(), &csv("a.csv"), 5),
            staged(root.path(), &json("new.jsonl"), 5),
            staged(root.path(), &delta("table"), 5),
        ]
    };
    // No commit can be written to this log.
    let blocked = outputs();
    std::fs::write(root.path().join("table/_delta_log"), "").unwrap();
    commit_outputs(root.path(), blocked).unwrap_err();
    std::fs::remove_file(root.path().join("table/_delta_log")).unwrap();
    // The rows of an output are gone.
    let blocked = outputs();
    std::fs::remove_dir_all(root.path().join("table")).unwrap();
    commit_outputs(root.path(), blocked).unwrap_err();
    assert_eq!(
        std::fs::read_to_string(root.path().join("a.csv")).unwrap(),
        "previous"
    );
    assert!(!root.path().join("new.jsonl").exists());
    assert!(leftovers(root.path()).is_empty());
    assert!(
        !root.path().join(".runi/commits").exists(),
        "nothing was decided"
    );
}
