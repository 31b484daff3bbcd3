//! A database only leaves out unused rows and columns if no row violates the contract.

use super::{Everything, contract, field, read_spec, required, some};
use arrow::array::Int64Array;
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_io::source::{ColumnComparison, Comparator, ReadOptions, SourceDemand, SourceSpec};
use runi_model::ir::{DataLocation, DatabaseSystem};
use runi_model::types::DataType;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// A table with three valid rows, after `change`.
fn database(change: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    rusqlite::Connection::open(directory.path().join("shop.db"))
        .unwrap()
        .execute_batch(&format!(
            "create table orders (id int, note text, day date, paid boolean, small int, extra);
             insert into orders values
                (1, 'é', '2024-02-29', 0, -128, null),
                (2, '', null, null, null, null),
                (3, 'c', '2026-01-01', 1, 127, null);
             {change}"
        ))
        .unwrap();
    directory
}

/// Uses only the column `id`, and only the rows with `id > 1`.
fn demand() -> SourceDemand {
    SourceDemand {
        unused_fields: ["note", "day", "paid", "small"].map(String::from).into(),
        predicates: vec![ColumnComparison {
            column: "id".to_owned(),
            operator: Comparator::Greater,
            value: Arc::new(Int64Array::from(vec![1])),
            or_null: false,
        }],
        ..SourceDemand::default()
    }
}

fn read(root: &Path, demand: Option<&SourceDemand>) -> Everything {
    let contract = contract(vec![
        field("id", DataType::Int64),
        required(field("note", DataType::String)),
        field("day", DataType::Date),
        field("paid", DataType::Boolean),
        field("small", DataType::Int8),
    ]);
    let location = DataLocation::in_file(DatabaseSystem::Sqlite, "shop.db", "orders").unwrap();
    let spec = SourceSpec {
        demand,
        ..SourceSpec::of("orders", &location, Some(&contract), root)
    };

    let connectors = all_connectors(&ConnectorSettings::new(root.to_owned()));
    read_spec(&connectors, &spec, ReadOptions::default()).unwrap()
}

#[test]
fn unused_rows_and_columns_of_a_valid_table_are_not_read() {
    let directory = database("");

    let narrow = read(directory.path(), Some(&demand()));

    assert_eq!(
        narrow.rows,
        [
            some(&["2", "∅", "∅", "∅", "∅"]),
            some(&["3", "∅", "∅", "∅", "∅"])
        ]
    );
    assert_eq!(narrow.omitted, ["note", "day", "paid", "small"]);
    assert_eq!(narrow.drift.len(), 1);
    assert_eq!(narrow.drift, read(directory.path(), None).drift);
}

#[test]
fn a_table_with_an_invalid_value_is_read_completely() {
    let assignments = [
        "id = 0.5",
        "note = null",
        "note = cast(x'ff' as text)",
        "note = x'ff'",
        "day = '2023-02-29'",
        "day = 'now'",
        "day = 20240101",
        "paid = 2",
        "small = 128",
        "small = 'many'",
    ];

    // The predicate rejects the first row, and accepts the last one.
    for (assignment, id) in assignments.iter().flat_map(|it| [(it, 1), (it, 3)]) {
        let change = format!("update orders set {assignment} where id = {id}");
        let directory = database(&change);

        let narrow = read(directory.path(), Some(&demand()));
        let full = read(directory.path(), None);

        assert!(narrow.omitted.is_empty(), "{change}");
        assert_eq!(narrow.raw, full.raw, "{change}");
        assert_eq!(narrow.failures, full.failures, "{change}");
        assert_eq!(narrow.files, full.files, "{change}");
    }
}
