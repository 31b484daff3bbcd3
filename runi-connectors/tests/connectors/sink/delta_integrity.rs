//! Schema changes and maintenance must leave a Delta table readable and complete.

use crate::sink::support::{delta, rows, schema, spec, write};
use crate::sink::tables::{active_files, ids};
use crate::source::read;
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use runi_connectors::delta::{ExistingTable, MaintenanceTask};
use runi_io::sink::SinkSpec;
use runi_io::source::ReadOptions;
use runi_model::ir::WriteMode;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::tempdir;

fn log_entry(table: &Path, version: u64) -> PathBuf {
    table.join(format!("_delta_log/{version:020}.json"))
}

#[test]
fn a_new_local_timestamp_upgrades_the_protocol_at_any_depth() {
    let at = Field::new("at", DataType::Timestamp(TimeUnit::Microsecond, None), true);
    let key = Field::new("key", DataType::Utf8, false);
    let nested = Field::new_struct("x", vec![at.clone()], true);
    let columns = [
        Field::new(
            "x",
            DataType::new_list(nested.data_type().clone(), true),
            true,
        ),
        Field::new_map(
            "x",
            "entries",
            key,
            at.clone().with_name("value"),
            false,
            true,
        ),
        nested,
        at.with_name("x"),
    ];

    for column in columns {
        for (mode, deletion_vectors, count) in [
            (WriteMode::Append, false, 5),
            (WriteMode::Append, true, 5),
            (WriteMode::OVERWRITE, false, 2),
        ] {
            let (root, location) = (tempdir().unwrap(), delta("t"));
            let narrow = SinkSpec {
                mode: &mode,
                ..spec(root.path(), &location, schema())
            };
            write(&narrow, &[rows(0, 3)]);

            let mut fields = schema().fields().to_vec();
            fields.push(Arc::new(column.clone()));
            let wide = SinkSpec {
                schema: Arc::new(Schema::new(fields)),
                deletion_vectors,
                ..narrow.clone()
            };
            write(&wide, &[]);
            let entry = fs::read_to_string(log_entry(&root.path().join("t"), 1)).unwrap();
            assert!(entry.contains("timestampNtz"), "{entry}");

            write(&narrow, &[rows(3, 5)]);
            let found = read(root.path(), &location, None, ReadOptions::default());
            assert_eq!(found.rows.len(), count, "{column}");
            assert!(ids(&root.path().join("t")).ends_with(&[3, 4]));
        }
    }
}

/// Edits the `add` action of the first commit, as if another engine had written it.
fn edit_first_add(table: &Path, edit: impl Fn(&mut Value)) {
    let mut edited = Vec::new();
    for line in fs::read_to_string(log_entry(table, 0)).unwrap().lines() {
        let mut action: Value = serde_json::from_str(line).unwrap();
        if let Some(add) = action.get_mut("add") {
            edit(add);
        }
        edited.push(action.to_string());
    }
    fs::write(log_entry(table, 0), edited.join("\n")).unwrap();
}

/// Asserts that a vacuum deletes an orphan, but not the equally old file `needed`.
fn assert_vacuum_keeps(root: &Path, needed: &str, context: &str) {
    let table = root.join("t");
    let ten_days_ago = SystemTime::now() - Duration::from_secs(10 * 86_400);
    for name in [needed, "orphan.parquet"] {
        let file = File::options()
            .create(true)
            .append(true)
            .open(table.join(name));
        file.unwrap().set_modified(ten_days_ago).unwrap();
    }

    let existing = ExistingTable::open(&Default::default(), root, &table, Arc::default()).unwrap();
    existing.execute(MaintenanceTask::Vacuum(None)).unwrap();

    assert!(table.join(needed).exists(), "{context}");
    assert!(!table.join("orphan.parquet").exists(), "{context}");
}

#[test]
fn vacuum_keeps_files_however_the_log_spells_their_paths() {
    for prefix in [
        "file://ROOT/t/",
        "file:ROOT/t/",
        "file://ROOT/link/",
        "ROOT/t/",
        "./",
        "../t/",
        "",
    ] {
        let (directory, location) = (tempdir().unwrap(), delta("t"));
        let (root, table) = (directory.path(), directory.path().join("t"));
        let sink = SinkSpec {
            deletion_vectors: true,
            ..spec(root, &location, schema())
        };
        write(&sink, &[rows(0, 3)]);
        std::os::unix::fs::symlink(&table, root.join("link")).unwrap();
        fs::rename(
            table.join(&active_files(&table)[0]),
            table.join("a b.parquet"),
        )
        .unwrap();

        let prefix = prefix.replace("ROOT", root.to_str().unwrap());
        edit_first_add(&table, |add| {
            add["path"] = format!("{prefix}a%20b.parquet").into();
            add["deletionVector"] = json!({
                "storageType": "p",
                "pathOrInlineDv": format!("file://{}/link/a%20b.bin", root.display()),
                "offset": 1,
                "sizeInBytes": 34,
                "cardinality": 1,
            });
        });
        assert_vacuum_keeps(root, "a b.parquet", &prefix);
        assert_vacuum_keeps(root, "a b.bin", &prefix);

        // Time travel still needs the files that an overwrite has just removed.
        write(&sink, &[rows(3, 5)]);
        assert_vacuum_keeps(root, "a b.parquet", &prefix);
        assert_vacuum_keeps(root, "a b.bin", &prefix);
    }
}
