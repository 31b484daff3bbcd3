//! An I/O error is an environment error, and is never taken for a missing file.

use crate::sink::support::{csv, delta, opened, rows, schema, spec, write};
use crate::sink::tables::active_files;
use runi_connectors::delta::{ExistingTable, MaintenanceTask};
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::ir::DataLocation;
use runi_model::scalar::Duration;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use tempfile::tempdir;

/// Makes every access to `path` fail, even for root.
fn link_to_itself(path: &Path) {
    symlink(path, path).unwrap();
}

fn open_source(root: &Path, location: &DataLocation) -> Result<(), StorageError> {
    let spec = SourceSpec::of("rows", location, None, root);
    file_connectors()
        .read(&spec, &ReadOptions::default())
        .map(drop)
}

#[track_caller]
fn assert_io_error<T>(result: Result<T, StorageError>) {
    let error = result.map(drop).unwrap_err();
    assert_eq!(error.code(), "E0801", "{error}");
}

#[test]
fn an_unreadable_log_fails_sources_sinks_and_vacuums() {
    const LAST_ENTRY: &str = "00000000000000000001.json";
    type Fault = fn(&Path);
    let faults: [(&str, Fault); 4] = [
        (LAST_ENTRY, |path| fs::create_dir(path).unwrap()),
        (LAST_ENTRY, |path| symlink("missing", path).unwrap()),
        (LAST_ENTRY, link_to_itself),
        ("_last_checkpoint", link_to_itself),
    ];

    for (name, inject) in faults {
        let (directory, location) = (tempdir().unwrap(), delta("t"));
        let (root, table) = (directory.path(), directory.path().join("t"));
        write(&spec(root, &location, schema()), &[rows(0, 3)]);
        write(&spec(root, &location, schema()), &[rows(3, 5)]);
        let current = table.join(&active_files(&table)[0]);
        let existing =
            ExistingTable::open(&Default::default(), root, &table, Arc::default()).unwrap();

        let path = table.join("_delta_log").join(name);
        runi_io::if_found(fs::remove_file(&path)).unwrap();
        inject(&path);

        assert_io_error(open_source(root, &location));
        assert_io_error(opened(root, &location));
        assert_io_error(existing.execute(MaintenanceTask::Vacuum(Some(Duration { ms: 0 }))));
        assert!(current.exists());
    }
}

#[test]
fn a_source_fails_if_one_of_its_files_cannot_be_inspected() {
    let directory = tempdir().unwrap();
    let root = directory.path();
    fs::create_dir(root.join("in")).unwrap();
    fs::write(root.join("in/a.csv"), "id\n1\n").unwrap();
    link_to_itself(&root.join("in/b.csv"));

    for path in ["in", "in/*.csv", "in/b.csv"] {
        assert_io_error(open_source(root, &csv(path)));
    }
    open_source(root, &csv("in/a*.csv")).unwrap();
}
