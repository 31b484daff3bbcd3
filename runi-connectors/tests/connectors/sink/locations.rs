//! Tests the paths and the locks of outputs.

use crate::sink::support::{
    commit_outputs, csv, delta, leftovers, open, opened, parquet, read_parquet, rows, schema, spec,
    sweep, write,
};
use runi_io::StorageError;
use runi_model::ir::WriteMode;
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt, symlink};
use tempfile::tempdir;

fn kind(error: &StorageError) -> Option<ErrorKind> {
    match error {
        StorageError::Io { source, .. } => Some(source.kind()),
        _ => None,
    }
}

#[test]
fn missing_directories_are_only_created_inside_the_workspace() {
    let root = tempdir().unwrap();
    let other = tempdir().unwrap();
    let summary = write(
        &spec(root.path(), &csv("a/b/c/t.csv"), schema()),
        &[rows(0, 3)],
    );
    assert!(summary.path.ends_with("a/b/c/t.csv"));
    let outside = other.path().join("missing/t.csv");
    assert_eq!(
        kind(&opened(root.path(), &csv(outside.to_str().unwrap())).unwrap_err()),
        Some(ErrorKind::NotFound)
    );
    assert!(!other.path().join("missing").exists());
    let absolute = other.path().join("t.csv");
    write(
        &spec(root.path(), &csv(absolute.to_str().unwrap()), schema()),
        &[rows(0, 3)],
    );
    assert!(absolute.exists());
}

#[test]
fn a_relative_path_never_leaves_the_workspace() {
    let outer = tempdir().unwrap();
    let root = outer.path().join("workspace");
    std::fs::create_dir(&root).unwrap();
    assert_eq!(
        kind(&opened(&root, &csv("../t.csv")).unwrap_err()),
        Some(ErrorKind::PermissionDenied)
    );
    symlink(outer.path(), root.join("door")).unwrap();
    assert_eq!(
        kind(&opened(&root, &csv("door/t.csv")).unwrap_err()),
        Some(ErrorKind::PermissionDenied)
    );
    symlink(outer.path().join("t.csv"), root.join("link.csv")).unwrap();
    assert_eq!(
        kind(&opened(&root, &csv("link.csv")).unwrap_err()),
        Some(ErrorKind::PermissionDenied)
    );
    assert!(!outer.path().join("t.csv").exists());
}

#[test]
fn a_link_must_not_lead_to_a_hidden_file() {
    let root = tempdir().unwrap();
    std::fs::create_dir_all(root.path().join(".git/hooks")).unwrap();
    symlink(".git/hooks", root.path().join("door")).unwrap();
    symlink(".git/config", root.path().join("out.csv")).unwrap();
    for path in ["door/t.csv", "./door/t.csv", "out.csv"] {
        assert_eq!(
            kind(&opened(root.path(), &csv(path)).unwrap_err()),
            Some(ErrorKind::PermissionDenied),
            "{path}"
        );
    }
    assert_eq!(
        kind(&opened(root.path(), &delta("door/t")).unwrap_err()),
        Some(ErrorKind::PermissionDenied)
    );
    // The default path of the quarantine.
    write(
        &spec(root.path(), &csv(".runi/quarantine/s/1.csv"), schema()),
        &[rows(0, 3)],
    );
}

#[test]
fn a_link_is_not_replaced() {
    let root = tempdir().unwrap();
    std::fs::create_dir(root.path().join("real")).unwrap();
    symlink("real/t.csv", root.path().join("link.csv")).unwrap();
    for rows_to in [2, 4] {
        write(
            &spec(root.path(), &csv("link.csv"), schema()),
            &[rows(0, rows_to)],
        );
        assert!(root.path().join("link.csv").is_symlink());
        assert!(root.path().join("real/t.csv").is_file());
    }
    symlink("b", root.path().join("a")).unwrap();
    symlink("a", root.path().join("b")).unwrap();
    assert_eq!(
        kind(&opened(root.path(), &csv("a")).unwrap_err()),
        Some(ErrorKind::InvalidInput)
    );
}

#[test]
fn directories_and_special_files_are_rejected() {
    let root = tempdir().unwrap();
    std::fs::create_dir(root.path().join("t.csv")).unwrap();
    let error = opened(root.path(), &csv("t.csv")).unwrap_err();
    assert_eq!(kind(&error), Some(ErrorKind::IsADirectory));
    assert!(error.to_string().contains("t.csv"));
    std::fs::write(root.path().join("table"), "").unwrap();
    assert_eq!(
        kind(&opened(root.path(), &delta("table")).unwrap_err()),
        Some(ErrorKind::NotADirectory)
    );
    assert_eq!(
        kind(&opened(root.path(), &csv("table/t.csv")).unwrap_err()),
        Some(ErrorKind::NotADirectory)
    );
    std::fs::write(root.path().join("kept.csv"), "").unwrap();
    std::fs::set_permissions(
        root.path().join("kept.csv"),
        std::fs::Permissions::from_mode(0o444),
    )
    .unwrap();
    assert_eq!(
        kind(&opened(root.path(), &csv("kept.csv")).unwrap_err()),
        Some(ErrorKind::PermissionDenied)
    );
}

#[test]
fn the_permissions_of_the_previous_file_are_kept() {
    let root = tempdir().unwrap();
    let path = root.path().join("t.csv");
    std::fs::write(&path, "old").unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    write(&spec(root.path(), &csv("t.csv"), schema()), &[rows(0, 3)]);
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[test]
fn one_writer_per_output() {
    let root = tempdir().unwrap();
    symlink("t.parquet", root.path().join("same.parquet")).unwrap();
    let first = opened(root.path(), &parquet("t.parquet")).unwrap();
    for path in ["t.parquet", "./t.parquet", "same.parquet"] {
        assert!(
            matches!(
                opened(root.path(), &parquet(path)),
                Err(StorageError::Busy { .. })
            ),
            "{path}"
        );
    }
    opened(root.path(), &parquet("other.parquet")).unwrap();
    let mut staged = { first };
    staged.write(&rows(0, 10)).unwrap();
    let staged = staged.finish().unwrap();
    assert!(
        matches!(
            opened(root.path(), &parquet("t.parquet")),
            Err(StorageError::Busy { .. })
        ),
        "a staged output keeps its lock"
    );
    drop(staged);
    opened(root.path(), &parquet("t.parquet")).unwrap();
}

#[test]
fn an_output_is_invisible_until_committed_and_removed_if_dropped() {
    let root = tempdir().unwrap();
    let location = parquet("t.parquet");
    write(&spec(root.path(), &location, schema()), &[rows(0, 10)]);
    let before = std::fs::read(root.path().join("t.parquet")).unwrap();
    let mut sink = opened(root.path(), &location).unwrap();
    sink.write(&rows(0, 100_000)).unwrap();
    assert_eq!(
        sweep(root.path()).files,
        0,
        "the files of an active run are not removed"
    );
    assert_eq!(leftovers(root.path()).len(), 1);
    drop(sink);
    let mut sink = opened(root.path(), &location).unwrap();
    sink.write(&rows(0, 100_000)).unwrap();
    drop(sink.finish().unwrap());
    assert_eq!(
        std::fs::read(root.path().join("t.parquet")).unwrap(),
        before
    );
    assert!(leftovers(root.path()).is_empty());
    assert_eq!(
        std::fs::read_dir(root.path().join(".runi/tmp"))
            .unwrap()
            .count(),
        0
    );
    assert_eq!(read_parquet(&root.path().join("t.parquet")), rows(0, 10));
}

#[test]
fn only_tables_support_append() {
    let root = tempdir().unwrap();
    let location = csv("t.csv");
    let mut spec = spec(root.path(), &location, schema());
    spec.mode = &WriteMode::Append;
    let error = open(&spec).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("only a Delta table can keep its rows"),
        "{error}"
    );
}

#[test]
fn a_missing_directory_is_an_error() {
    let root = tempdir().unwrap();
    let mut sink = opened(root.path(), &csv("gone/t.csv")).unwrap();
    sink.write(&rows(0, 10)).unwrap();
    std::fs::remove_dir_all(root.path().join("gone")).unwrap();
    let error = commit_outputs(root.path(), vec![sink.finish().unwrap()]).unwrap_err();
    assert_eq!(kind(&error), Some(ErrorKind::NotFound));
}

#[test]
fn two_workspaces_cannot_write_one_output() {
    let (one, two, directory) = (tempdir().unwrap(), tempdir().unwrap(), tempdir().unwrap());
    for location in [
        csv(directory.path().join("t.csv").to_str().unwrap()),
        delta(directory.path().join("table").to_str().unwrap()),
    ] {
        let first = opened(one.path(), &location).unwrap();
        assert!(matches!(
            opened(two.path(), &location),
            Err(StorageError::Busy { .. })
        ));
        drop(first);
        opened(two.path(), &location).unwrap();
    }
    assert!(
        !directory.path().join(".runi-tmp").exists(),
        "nothing is left"
    );
}

#[test]
fn staged_files_match_no_pattern_of_a_reader() {
    let root = tempdir().unwrap();
    let mut sink = opened(root.path(), &csv("out/t.csv")).unwrap();
    sink.write(&rows(0, 100_000)).unwrap();
    let _staged = sink.finish().unwrap();
    let names = std::fs::read_dir(root.path().join("out"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.collect::<Vec<_>>(), [".runi-tmp"]);
    assert!(
        leftovers(&root.path().join("out"))
            .iter()
            .all(|name| !name.contains('.'))
    );
}

#[test]
fn a_linked_lock_file_is_not_written() {
    let (root, other) = (tempdir().unwrap(), tempdir().unwrap());
    let victim = other.path().join("victim");
    std::fs::write(&victim, "mine").unwrap();
    drop(opened(root.path(), &csv("t.csv")).unwrap());
    let sink = opened(root.path(), &csv("t.csv")).unwrap();
    let directory = root.path().join(".runi-tmp");
    let mut names = std::fs::read_dir(&directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let output_lock = names.find(|name| name.starts_with("lock-")).unwrap();
    drop(sink);
    std::fs::create_dir(&directory).unwrap();
    symlink(&victim, directory.join(output_lock)).unwrap();
    assert_eq!(
        kind(&opened(root.path(), &csv("t.csv")).unwrap_err()),
        Some(ErrorKind::PermissionDenied)
    );
    std::fs::remove_dir_all(&directory).unwrap();
    symlink(other.path(), &directory).unwrap();
    assert_eq!(
        kind(&opened(root.path(), &csv("t.csv")).unwrap_err()),
        Some(ErrorKind::NotADirectory)
    );
    assert_eq!(std::fs::read_to_string(&victim).unwrap(), "mine");
    assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 1);
}
