//! The legacy INT96 timestamps that Spark writes to Parquet files.

use crate::support::Space;

/// A file as Spark writes it, with one row in the year 9999, and one in 1970.
fn with_int96() -> Vec<u8> {
    use parquet::data_type::{Int64Type, Int96, Int96Type};
    let schema = parquet::schema::parser::parse_message_type(
        "message m { required int64 id; required int96 until; }",
    )
    .unwrap();
    let mut file = parquet::file::writer::SerializedFileWriter::new(
        Vec::new(),
        schema.into(),
        Default::default(),
    )
    .unwrap();
    let mut group = file.next_row_group().unwrap();
    let mut ids = group.next_column().unwrap().unwrap();
    ids.typed::<Int64Type>()
        .write_batch(&[1, 2], None, None)
        .unwrap();
    ids.close().unwrap();
    let mut times = group.next_column().unwrap().unwrap();
    let days = [5_373_484, 2_440_588].map(|julian_day| Int96::from(vec![0, 0, julian_day]));
    times
        .typed::<Int96Type>()
        .write_batch(&days, None, None)
        .unwrap();
    times.close().unwrap();
    group.close().unwrap();
    file.into_inner().unwrap()
}

#[test]
fn timestamps_of_spark_reach_the_year_9999_also_in_a_file_that_a_merge_writes_again() {
    let space = Space::rows_with(
        "id,until\n1,2000-01-01T00:00:00Z\n2,2000-01-01T00:00:00Z\n",
        &[(
            r#"type=csv, path="out/rows.csv""#,
            r#"type=delta, path="out/rows", contract=Row, mode=merge"#,
        )],
    );
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @key(id)\n  id  int64  @required\n  until  timestamp(UTC)\n",
    );
    space.runi(&["run"]).exits(0);
    let file = space
        .files("out/rows")
        .into_iter()
        .find(|name| name.ends_with(".parquet"))
        .unwrap();
    let file = format!("out/rows/{}", file.trim_start_matches("out/rows/"));
    let sizes = [space.bytes(&file), with_int96()].map(|bytes| format!("\"size\":{}", bytes.len()));
    space.replace(
        "out/rows/_delta_log/00000000000000000000.json",
        &sizes[0],
        &sizes[1],
    );
    space.write(&file, with_int96());
    space.write("data/rows.csv", "id,until\n2,2026-01-01T00:00:00Z\n");
    space.runi(&["run"]).exits(0);
    assert!(format!("{:?}", space.table("out/rows")).contains("9999-12-31"));

    space.write("spark.parquet", with_int96());
    space
        .runi(&["init", "copy", "--from", "spark.parquet"])
        .exits(0);
    space
        .runi(&["-C", "copy", "show", "spark"])
        .exits(0)
        .stdout_has(&["9999-12-31"]);
}
