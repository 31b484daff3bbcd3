//! Files in a directory for each partition: sinks with `partition=`, and sources that read them.

use super::support::{Fixture, stage};
use std::collections::BTreeSet;

/// It allows no drift, so the columns of paths must cause none.
const CONTRACT: &str = "Contract: Sale
  @version(1.0.0)
  @owner(shop)
  @drift(missing=fail, extra=fail, retyped=fail, reordered=fail)

  region  string
  id      int64  @required
  day     date   @required
  note    string
";

const HEADER: &str = "region,id,day,note\n";
const ROWS: &str = "eu,1,2026-01-05,a\neu,2,2026-01-06,\na/b=c%é,3,2026-01-05,c\n,4,2026-01-05,d\neu,5,2026-01-05,e\n";
const BY_BOTH: &str = "partition=\"region, day\"";
const KEY: &str = "encryption_key=\"secret://shop/files\"";

/// A workspace that writes `out/sales`, and copies it to `back.csv`. The reader comes first, so
/// only its dependency puts it after the writer.
fn fixture(format: &str, sink: &str) -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write("contracts/sale.contract", CONTRACT);
    let feature = format!(
        "Feature: Sales

Scenario: Read
  @source(type={format}, path=\"out/sales\", contract=Sale) as stored
  @step(name=Sorted)
    @do   select * from stored order by id
  @sink(type=csv, path=\"back.csv\", contract=Sale)

Scenario: Write
  @source(type=csv, path=\"in.csv\", contract=Sale) as sales
  @sink(path=\"out/sales\", contract=Sale, type={format}, {sink})
"
    );
    fixture.write("features/sales.dsl", feature);
    fixture.write("in.csv", format!("{HEADER}{ROWS}"));
    fixture
}

fn edit(fixture: &Fixture, from: &str, to: &str) {
    fixture.replace("features/sales.dsl", from, to);
}

/// Runs all scenarios with these rows, and returns the rows that the reader received.
fn load(fixture: &Fixture, rows: &str) -> String {
    fixture.write("in.csv", format!("{HEADER}{rows}"));
    fixture.run_all().succeeds();
    assert_eq!(fixture.leftovers(), Vec::<String>::new());
    fixture.text("back.csv").replace(HEADER, "")
}

fn names(fixture: &Fixture) -> Vec<String> {
    fixture
        .files("out/sales")
        .iter()
        .map(|path| path.replace("out/sales/", ""))
        .collect()
}

#[test]
fn each_format_gets_its_rows_back() {
    let encrypted = format!("parquet, {KEY}");
    let formats = [
        ("parquet", "parquet"),
        (&encrypted, "parquet"),
        ("arrow", "arrow"),
        ("json, compression=gzip", "jsonl.gz"),
        ("csv", "csv"),
    ];
    for (format, extension) in formats {
        let fixture = fixture(format, BY_BOTH);
        assert_eq!(load(&fixture, ROWS), ROWS, "{format}");
        let directories = [
            "__HIVE_DEFAULT_PARTITION__/day=2026-01-05",
            "a%2Fb%3Dc%25%C3%A9/day=2026-01-05",
            "eu/day=2026-01-05",
            "eu/day=2026-01-06",
        ];
        assert_eq!(
            names(&fixture),
            directories.map(|directory| format!("region={directory}/part-runi.{extension}"))
        );
        let file = fixture.bytes(&format!(
            "out/sales/region=eu/day=2026-01-05/part-runi.{extension}"
        ));
        assert_eq!(file.ends_with(b"PARE"), format == encrypted);
        assert_eq!(file == b"id,note\n1,a\n5,e\n", format == "csv");
    }
}

#[test]
fn overwrite_removes_only_its_own_outdated_files() {
    let fixture = fixture("csv", BY_BOTH);
    load(&fixture, ROWS);
    let foreign = [
        "README.md",
        "backup/part-runi.csv",
        "region=eu/day=2026-01-06/part-0.csv",
    ];
    foreign
        .iter()
        .for_each(|name| fixture.write(&format!("out/sales/{name}"), HEADER));
    assert_eq!(load(&fixture, "us,9,2026-01-07,z\n"), "us,9,2026-01-07,z\n");
    assert_eq!(
        names(&fixture),
        [&foreign[..], &["region=us/day=2026-01-07/part-runi.csv"]].concat()
    );
    assert!(
        !fixture.exists("out/sales/region=eu/day=2026-01-05"),
        "empty directories are removed"
    );
    edit(&fixture, BY_BOTH, "partition=day, compression=zstd");
    assert_eq!(load(&fixture, ROWS), ROWS);
}

#[test]
fn replace_keeps_the_partitions_without_new_rows() {
    let fixture = fixture("json", "partition=region, mode=replace");
    load(&fixture, ROWS);
    edit(&fixture, "mode=replace", "mode=replace, compression=gzip");
    let expected = "a/b=c%é,3,2026-01-05,c\n,8,2026-01-07,y\neu,9,2026-01-07,z\n";
    assert_eq!(
        load(&fixture, ",8,2026-01-07,y\neu,9,2026-01-07,z\n"),
        expected
    );
    assert_eq!(load(&fixture, ""), expected);
    edit(&fixture, "partition=region", "partition=day");
    fixture
        .run_all()
        .errors_contain(&["is partitioned by `region`"]);
}

#[test]
fn each_interval_replaces_its_own_partition() {
    let fixture = fixture("parquet", "partition=day");
    edit(
        &fixture,
        " as sales\n",
        " as sales\n  @interval(day)\n  @step(name=Day)\n    @do   keep where day = $start\n",
    );
    fixture.assert_rejected(&["would replace the rows of the day before"]);
    edit(&fixture, "partition=day", "partition=day, mode=replace");
    fixture
        .request()
        .backfill("2026-01-04", "2026-01-07")
        .run()
        .succeeds();
    assert_eq!(fixture.text("back.csv"), format!("{HEADER}{ROWS}"));
    assert_eq!(
        names(&fixture),
        [
            "day=2026-01-05/part-runi.parquet",
            "day=2026-01-06/part-runi.parquet"
        ]
    );
}

#[test]
fn a_directory_without_rows_can_be_read() {
    let fixture = fixture("parquet", BY_BOTH);
    load(&fixture, ROWS);
    fixture.write("in.csv", HEADER);
    fixture
        .run_all()
        .errors_contain(&["empty by deleting 5 rows", "`allow_empty=true`"]);

    edit(&fixture, BY_BOTH, &format!("{BY_BOTH}, allow_empty=true"));
    assert_eq!(load(&fixture, ""), "");
    assert_eq!(names(&fixture), ["part-runi.parquet"]);
    assert_eq!(load(&fixture, ROWS), ROWS);
    assert_eq!(names(&fixture).len(), 4);
}

#[test]
fn readers_of_some_partitions_run_after_the_writer() {
    for path in [
        "out",
        "out/**/*.csv",
        "out/sales/region=eu",
        "out/sales/region=eu/day=*/*.csv",
    ] {
        let fixture = fixture("csv", BY_BOTH);
        edit(
            &fixture,
            "path=\"out/sales\", contract=Sale) as",
            &format!("path=\"{path}\", contract=Sale) as"),
        );
        assert_eq!(
            load(&fixture, "eu,1,2026-01-05,a\n"),
            "eu,1,2026-01-05,a\n",
            "{path}"
        );
    }
}

#[test]
fn text_sources_leave_out_partitions_that_are_not_needed() {
    for format in ["csv", "json"] {
        let fixture = fixture(format, BY_BOTH);
        edit(
            &fixture,
            "select * from stored order by id",
            "keep where region = 'eu' and day < date '2026-01-06'",
        );
        assert_eq!(
            load(&fixture, ROWS),
            "eu,1,2026-01-05,a\neu,5,2026-01-05,e\n"
        );
        assert_eq!(
            stage(&fixture.records()[1], "stored").rows_in,
            2,
            "{format}"
        );
    }
}

#[test]
fn a_column_of_a_text_file_counts_more_than_its_path() {
    let files = [
        ("csv", "region,id,note\nus,1,a\n"),
        ("json", "{\"region\": \"us\", \"id\": 1, \"note\": \"a\"}\n"),
    ];
    for (format, text) in files {
        let fixture = fixture(format, BY_BOTH);
        // The rows of the second file are quarantined.
        for day in ["2026-01-05", "soon"] {
            fixture.write(
                &format!("out/sales/region=eu/day={day}/theirs.{format}"),
                text,
            );
        }
        fixture.run_scenario("read").succeeds();
        assert_eq!(
            fixture.text("back.csv"),
            format!("{HEADER}us,1,2026-01-05,a\n")
        );
    }
}

/// The bytes of encrypted files differ in each run.
#[test]
fn a_pipeline_that_runs_again_adds_no_rows() {
    let fixture = fixture(&format!("parquet, {KEY}"), BY_BOTH);
    edit(
        &fixture,
        "  @sink(type=csv",
        "  @sink(type=delta, path=\"table\", mode=append)\n  @sink(type=csv",
    );
    load(&fixture, ROWS);
    load(&fixture, ROWS);
    assert_eq!(fixture.table("table").len(), 5);
}

#[test]
fn check_rejects_what_files_cannot_do() {
    for (sink, message) in [
        (
            "partition=day, mode=append",
            "write `type=delta`, which has partitions too",
        ),
        ("partition=day, mode=merge", "`mode=merge` needs a table"),
        ("mode=replace, by=day", "replace whole partitions of files"),
        ("partition=day, mode=replace, by=id", "not by `by=`"),
        ("partition=day, header=false", "needs a header"),
        (
            "partition=\"region, id, day, note\"",
            "the files would have none",
        ),
        ("partition=week", "`week`"),
        (
            "partition=day)\n  @sink(type=json, path=\"bad\", on=invalid, partition=day",
            "the quarantine has no partitions",
        ),
        (
            "partition=day)\n  @step(name=S)\n    @do   _day = day\n  @sink(type=json, path=\"other\", partition=_day",
            "are hidden",
        ),
    ] {
        fixture("csv", sink).assert_rejected(&[message]);
    }
}

#[test]
fn values_that_would_become_null_fail_the_run() {
    for region in ["\"\"", "__HIVE_DEFAULT_PARTITION__"] {
        let fixture = fixture("csv", BY_BOTH);
        fixture.write("in.csv", format!("{HEADER}{ROWS}{region},9,2026-01-07,z\n"));
        fixture
            .run_all()
            .errors_contain(&["cannot tell from null", "nullif"]);
        assert_eq!(fixture.files("out"), BTreeSet::new());
    }
}

#[cfg(unix)]
#[test]
fn a_link_does_not_lead_a_partition_elsewhere() {
    let (fixture, elsewhere) = (
        fixture("csv", BY_BOTH),
        test_support::TestDirectory::empty(),
    );
    load(&fixture, "us,9,2026-01-07,z\n");
    std::os::unix::fs::symlink(elsewhere.root(), fixture.path("out/sales/region=eu")).unwrap();
    fixture.write("in.csv", format!("{HEADER}{ROWS}"));
    fixture
        .run_all()
        .fails_with(runi_io::ErrorCategory::Environment)
        .errors_contain(&["E0801", "a link"]);
    assert_eq!(elsewhere.files(""), BTreeSet::new());
    assert_eq!(
        fixture.text("out/sales/region=us/day=2026-01-07/part-runi.csv"),
        "id,note\n9,z\n"
    );
}

#[test]
fn a_directory_does_not_leave_out_the_files_of_hive() {
    let fixture = Fixture::rows_with("id,name\n1,Ann\n", &[("data/rows.csv", "data")]);
    fixture.write("data/README", "Rows.\n");
    fixture.write("data/20260105_DONE", "");
    fixture.run_all().succeeds();
    fixture.write("data/000000_0", "id,name\n2,Bob\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["`000000_0`", "`path=\"data/**/*\"`"]);
    let fixture = Fixture::rows_with("id,name\n1,Ann\n", &[("data/rows.csv", "data/**/*")]);
    fixture.write("data/000000_0", "id,name\n2,Bob\n");
    fixture.run_all().succeeds();
    assert_eq!(fixture.text("out/rows.csv"), "id,name\n2,Bob\n1,Ann\n");
}

#[test]
fn replace_removes_a_partition_whose_rows_are_all_filtered_out() {
    let fixture = fixture("parquet", "partition=region, mode=replace");
    let step = " as sales\n  @step(name=Kept)\n    @do   keep where id < 100\n";
    edit(&fixture, " as sales\n", step);
    load(&fixture, ROWS);

    // An unknown partition is no error, and null names a partition, too.
    let rows = "eu,101,2026-01-07,z\n,104,2026-01-07,y\nus,105,2026-01-07,x\n";
    assert_eq!(load(&fixture, rows), "a/b=c%é,3,2026-01-05,c\n");
    assert_eq!(load(&fixture, "a/b=c%é,103,2026-01-07,c\n"), "");
    assert_eq!(names(&fixture), ["part-runi.parquet"]);
}
