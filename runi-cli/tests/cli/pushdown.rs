//! `runi run --no-pushdown` ignores the statistics of Parquet files.

use crate::support::{Space, stage};
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use parquet::arrow::ArrowWriter;
use parquet::file::metadata::ParquetMetaDataWriter;
use parquet::file::statistics::Statistics;
use std::sync::Arc;

/// A file with the IDs 1, null and 900, whose footer claims IDs from 1 to 3 and no null.
fn file_with_wrong_statistics() -> Vec<u8> {
    let ids: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, Some(900)]));
    let names: ArrayRef = Arc::new(StringArray::from(vec!["a", "b", "c"]));
    let batch = RecordBatch::try_from_iter([("id", ids), ("name", names)]).unwrap();

    let mut file = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut file, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    let mut metadata = writer.close().unwrap().into_builder();

    let mut groups = metadata.take_row_groups();
    let column = &mut groups[0].columns_mut()[0];
    let wrong = Statistics::int64(Some(1), Some(3), None, Some(0), false);
    let changed = column.clone().into_builder().set_statistics(wrong);
    *column = changed.build().unwrap();
    let metadata = metadata
        .set_row_groups(groups)
        .set_column_index(None)
        .set_offset_index(None)
        .build();

    let end = file.len() - 8;
    let length = u32::from_le_bytes(file[end..end + 4].try_into().unwrap());
    file.truncate(end - length as usize);
    ParquetMetaDataWriter::new(&mut file, &metadata)
        .finish()
        .unwrap();
    file
}

fn workspace(select: &str) -> Space {
    let source = "type=csv, path=\"data/rows.csv\"";
    let parquet = "type=parquet, path=\"data/rows.parquet\"";
    let step = format!("  @step(name=Chosen)\n    @do {select}\n\n  Then all");

    let space = Space::rows_with("", &[(source, parquet), ("  Then all", step.as_str())]);
    space.write("data/rows.parquet", file_with_wrong_statistics());
    space
}

#[test]
fn without_pushdown_wrong_statistics_hide_no_row_and_no_violation() {
    let space = workspace("select id, name from rows where id > 100");

    space.runi(&["run"]).exits(0);
    assert!(space.table("out/rows.csv").is_empty());

    space
        .runi(&["run", "--no-pushdown"])
        .exits(0)
        .stderr_has(&["not checked again", "`--force`"]);

    let run = space.runi(&["run", "--force", "--no-pushdown", "--format", "json"]);
    let record = run.exits(0).runs().remove(0);
    assert_eq!(space.bytes("out/rows.csv"), b"id,name\n900,c\n");
    assert_eq!(stage(&record, "rows")["quarantined"], 1);
}

#[test]
fn the_error_for_wrong_statistics_suggests_a_flag_that_works() {
    let space = workspace("select id, name from rows");

    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["E0803", "pushdown=false", "--no-pushdown"]);

    space.runi(&["run", "--no-pushdown"]).exits(0);
    assert_eq!(space.table("out/rows.csv").len(), 2);
}

#[test]
fn an_explicit_validation_does_not_trust_statistics() {
    let space = workspace("select id, name from rows");

    let data = ["contract", "validate", "Row", "--data", "data/rows.parquet"];
    space.runi(&data).exits(1).stdout_has(&["1 of 3"]);
}
