//! Delta tables in which other writers have deleted rows.

use super::typed::{delta_field, log, trades, write_parquet};
use super::{Everything, tiny, try_read};
use runi_model::ir::{DataLocation, StorageFormat};
use serde_json::{Value, json};

/// A vector that Spark has written, from the tests of delta-kernel-rs.
pub(super) const INLINE: &str = "^Bg9^0rr910000000000iXQKl0rr91000f55c8Xg0@@D72lkbi5=-{L";
const DELETED: [i64; 6] = [3, 4, 7, 11, 18, 29];

/// Reads a table with one file, which has row groups of this size.
fn read(rows: i64, group: usize, vector: &Value) -> Result<Everything, String> {
    let home = tempfile::tempdir().unwrap();
    let schema = json!({"type": "struct", "fields": [delta_field("id", "long"), delta_field("name", "string")]});
    let features = json!(["deletionVectors"]);
    let actions = [
        json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": features, "writerFeatures": features}}),
        json!({"metaData": {"id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9", "format": {"provider": "parquet", "options": {}},
        "schemaString": schema.to_string(), "partitionColumns": [], "configuration": {}, "createdTime": 0}}),
        json!({"add": {"path": "x.parquet", "partitionValues": {}, "size": 1, "modificationTime": 0, "dataChange": true,
        "deletionVector": vector}}),
    ];
    log(home.path(), 0, &actions);
    write_parquet(&home.path().join("table/x.parquet"), &trades(rows), group);
    try_read(
        home.path(),
        &DataLocation::new("table", StorageFormat::Delta),
        None,
        tiny(1),
    )
}

pub(super) fn vector(storage: &str, text: &str, cardinality: i64) -> Value {
    json!({"storageType": storage, "pathOrInlineDv": text, "sizeInBytes": 44, "cardinality": cardinality})
}

#[test]
fn deleted_rows_are_left_out() {
    let expected: Vec<String> = (0..30)
        .filter(|id| !DELETED.contains(id))
        .map(|id| id.to_string())
        .collect();
    for group in [1, 2, 7, 30] {
        let all = read(30, group, &vector("i", INLINE, 6)).unwrap();
        assert_eq!(
            all.rows
                .iter()
                .map(|row| row[0].clone().unwrap())
                .collect::<Vec<_>>(),
            expected
        );
        assert!(all.rows.iter().all(|row| {
            row[1]
                .as_ref()
                .is_none_or(|name| name.rsplit(' ').next() == row[0].as_deref())
        }));
        assert_eq!(all.counted, Some(24));
    }
}

#[test]
fn a_wrong_vector_is_an_error() {
    for (rows, vector, expected) in [
        (29, vector("i", INLINE, 6), "is damaged"),
        (30, vector("i", INLINE, 5), "is damaged"),
        (30, vector("i", &INLINE[..30], 6), "is damaged"),
        (30, vector("i", "", 0), "is damaged"),
        (30, vector("u", "../^-aqEH.-t@S}K{vb[*k^", 6), "is damaged"),
        (30, vector("u", "äääääääääää.", 6), "is damaged"),
        (
            30,
            vector("u", "ab^-aqEH.-t@S}K{vb[*k^", 6),
            "ab/deletion_vector_d2c639aa-8816-431a-aaf6-d3fe2512ff61.bin",
        ),
        (
            30,
            vector("p", "file:///etc/passwd", 6),
            "is outside of the table",
        ),
    ] {
        let failed = read(rows, 10, &vector).unwrap_err();
        assert!(failed.contains(expected), "{vector}: {failed}");
    }
}
