//! Links and special files in a table or dataset must not give access to anything outside of it.

use crate::sink::support::{delta, rows, schema, spec, write};
use crate::sink::tables::active_files;
use runi_connectors::delta::{ExistingTable, MaintenanceTask};
use runi_connectors::{describe_content, file_connectors};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_io::{ErrorCategory, StorageError};
use runi_model::scalar::Duration;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::SystemTime;
use tempfile::tempdir;

fn create_table(root: &Path) -> PathBuf {
    write(&spec(root, &delta("t"), schema()), &[rows(0, 3)]);
    root.join("t")
}

/// Opens a table by its absolute path, which is not confined to the workspace.
fn open_source(root: &Path, table: &Path) -> Result<(), StorageError> {
    let location = delta(table.to_str().unwrap());
    let spec = SourceSpec::of("rows", &location, None, root);
    file_connectors()
        .read(&spec, &ReadOptions::default())
        .map(drop)
}

#[track_caller]
fn assert_unverifiable(path: &Path) {
    let error = describe_content(&Default::default(), path, None).unwrap_err();
    assert_eq!(error.category(), ErrorCategory::Data, "{error}");
}

#[test]
fn a_vacuum_does_not_follow_links() {
    let (root, outside) = (tempdir().unwrap(), tempdir().unwrap());
    let table = create_table(root.path());
    let (victim, orphan) = (outside.path().join("a.parquet"), table.join("b.parquet"));
    for path in [&victim, &orphan] {
        let file = File::create(path).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    symlink(outside.path(), table.join("linked")).unwrap();

    let existing = ExistingTable::open(&Default::default(), root.path(), &table, Arc::default());
    let vacuum = MaintenanceTask::Vacuum(Some(Duration { ms: 0 }));
    existing.unwrap().execute(vacuum).unwrap();

    assert!(victim.exists());
    assert!(!orphan.exists());
}

#[test]
fn only_the_directory_of_a_table_may_be_a_link() {
    let root = tempdir().unwrap();
    let table = create_table(root.path());
    let (link, moved) = (root.path().join("link"), root.path().join("moved"));
    symlink(&table, &link).unwrap();

    for path in [
        table.join(&active_files(&table)[0]),
        table.join("_delta_log/00000000000000000000.json"),
        table.join("_delta_log"),
    ] {
        open_source(root.path(), &link).unwrap();
        describe_content(&Default::default(), &link, None).unwrap();

        fs::rename(&path, &moved).unwrap();
        symlink(&moved, &path).unwrap();
        let error = open_source(root.path(), &link).unwrap_err();
        assert_eq!(error.code(), "E0803", "{error}");
        assert_unverifiable(&table);

        fs::remove_file(&path).unwrap();
        fs::rename(&moved, &path).unwrap();
    }
}

#[test]
fn a_pipe_is_not_a_data_file() {
    let root = tempdir().unwrap();
    let table = create_table(root.path());
    let file = table.join(&active_files(&table)[0]);
    fs::remove_file(&file).unwrap();
    let created = Command::new("mkfifo").arg(&file).status();
    assert!(created.unwrap().success());

    let error = open_source(root.path(), &table).unwrap_err();
    assert_eq!(error.code(), "E0803", "{error}");
}

#[test]
fn a_directory_with_a_linked_partition_cannot_be_verified() {
    for partition in ["name=z", "_name=z"] {
        let root = tempdir().unwrap();
        for name in ["name=a", ".hidden"] {
            fs::create_dir(root.path().join(name)).unwrap();
            fs::write(root.path().join(name).join("a.csv"), "id\n1\n").unwrap();
        }
        symlink(".hidden", root.path().join("_ignored")).unwrap();
        describe_content(&Default::default(), root.path(), None).unwrap();

        symlink(".hidden", root.path().join(partition)).unwrap();
        assert_unverifiable(root.path());
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_directory_with_a_name_that_is_not_utf8_cannot_be_verified() {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    for name in [&b"name=a/\xff.csv"[..], &b"name=\xff/a.csv"[..]] {
        let root = tempdir().unwrap();
        let added = root.path().join(OsStr::from_bytes(name));

        // The lossy spelling of the name is an ordinary file, which must not stand in for it.
        let lossy = PathBuf::from(added.to_string_lossy().into_owned());
        fs::create_dir_all(lossy.parent().unwrap()).unwrap();
        fs::write(&lossy, "id\n1\n").unwrap();
        describe_content(&Default::default(), root.path(), None).unwrap();

        fs::create_dir_all(added.parent().unwrap()).unwrap();
        fs::write(&added, "id\n2\n").unwrap();
        assert_unverifiable(root.path());
    }
}
