//! Files in a directory for each partition: sinks with `partition=`, and sources that read them.

use crate::support::{CommandResult, Space, stage};
use std::collections::BTreeSet;

const MANIFEST: &str = r#"[workspace]
name = "shop"

[env.prod.secrets]
"secret://shop/files" = { env = "FILES_KEY" }

[env.alice]
base = "prod"
outputs = "dev/alice"
"#;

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
fn space(format: &str, sink: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", MANIFEST);
    space.write("contracts/sale.contract", CONTRACT);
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
    space.write("features/sales.dsl", feature);
    space.write("in.csv", format!("{HEADER}{ROWS}"));
    space
}

fn edit(space: &Space, from: &str, to: &str) {
    space.replace("features/sales.dsl", from, to);
}

fn runi(space: &Space, args: &[&str]) -> CommandResult {
    CommandResult::new(
        space
            .command(args)
            .env("FILES_KEY", "0f".repeat(16))
            .output()
            .unwrap(),
        args,
    )
}

/// Runs all scenarios with these rows, and returns those that the reader has got.
fn load(space: &Space, rows: &str) -> String {
    space.write("in.csv", format!("{HEADER}{rows}"));
    runi(space, &["run", "--env", "prod"]).exits(0);
    assert_eq!(space.leftovers(), Vec::<String>::new());
    space.text("back.csv").replace(HEADER, "")
}

fn names(space: &Space) -> Vec<String> {
    space
        .files("out/sales")
        .iter()
        .filter(|path| !path.contains("/_runi/"))
        .map(|path| path.replace("out/sales/", ""))
        .collect()
}

/// Rows in this number of regions, which take turns.
fn regions(count: usize, rows: usize, note: &str) -> String {
    (0..rows)
        .map(|id| format!("r{:04},{id},2026-01-05,{note}\n", id % count))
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
        let space = space(format, BY_BOTH);
        assert_eq!(load(&space, ROWS), ROWS, "{format}");
        let directories = [
            "__HIVE_DEFAULT_PARTITION__/day=2026-01-05",
            "a%2Fb%3Dc%25%C3%A9/day=2026-01-05",
            "eu/day=2026-01-05",
            "eu/day=2026-01-06",
        ];
        assert_eq!(
            names(&space),
            directories.map(|directory| format!("region={directory}/part-runi.{extension}"))
        );
        let file = space.bytes(&format!(
            "out/sales/region=eu/day=2026-01-05/part-runi.{extension}"
        ));
        assert_eq!(file.ends_with(b"PARE"), format == encrypted);
        assert_eq!(file == b"id,note\n1,a\n5,e\n", format == "csv");
    }
}

#[test]
fn overwrite_removes_only_its_own_outdated_files() {
    let space = space("csv", BY_BOTH);
    load(&space, ROWS);
    let foreign = [
        "README.md",
        "backup/part-runi.csv",
        "region=eu/day=2026-01-06/part-0.csv",
    ];
    foreign
        .iter()
        .for_each(|name| space.write(&format!("out/sales/{name}"), HEADER));
    assert_eq!(load(&space, "us,9,2026-01-07,z\n"), "us,9,2026-01-07,z\n");
    assert_eq!(
        names(&space),
        [&foreign[..], &["region=us/day=2026-01-07/part-runi.csv"]].concat()
    );
    assert!(
        !space.exists("out/sales/region=eu/day=2026-01-05"),
        "empty directories are removed"
    );
    edit(&space, BY_BOTH, "partition=day, compression=zstd");
    assert_eq!(load(&space, ROWS), ROWS);
}

#[test]
fn replace_keeps_the_partitions_without_new_rows() {
    let space = space("json", "partition=region, mode=replace");
    load(&space, ROWS);
    edit(&space, "mode=replace", "mode=replace, compression=gzip");
    let expected = "a/b=c%é,3,2026-01-05,c\n,8,2026-01-07,y\neu,9,2026-01-07,z\n";
    assert_eq!(
        load(&space, ",8,2026-01-07,y\neu,9,2026-01-07,z\n"),
        expected
    );
    assert_eq!(load(&space, ""), expected);
    edit(&space, "partition=region", "partition=day");
    runi(&space, &["run"]).stderr_has(&["is partitioned by `region`"]);
}

#[test]
fn each_interval_replaces_its_own_partition() {
    let space = space("parquet", "partition=day");
    edit(
        &space,
        " as sales\n",
        " as sales\n  @interval(day)\n  @step(name=Day)\n    @do   keep where day = $start\n",
    );
    runi(&space, &["check"])
        .exits(1)
        .stderr_has(&["would replace the rows of the day before"]);
    edit(&space, "partition=day", "partition=day, mode=replace");
    runi(
        &space,
        &["run", "--start", "2026-01-04", "--end", "2026-01-07"],
    )
    .exits(0);
    assert_eq!(space.text("back.csv"), format!("{HEADER}{ROWS}"));
    assert_eq!(
        names(&space),
        [
            "day=2026-01-05/part-runi.parquet",
            "day=2026-01-06/part-runi.parquet"
        ]
    );
}

#[test]
fn a_table_replaces_the_same_partitions_as_files() {
    let space = space("parquet", "partition=day, mode=replace");
    space.write(
        "Runi.toml",
        format!(
            "{MANIFEST}\n[env.prod.sinks.\"write.sale\"]\ntype = \"delta\"\npath = \"out/table\"\n"
        ),
    );
    edit(
        &space,
        "type=parquet, path=\"out/sales\"",
        "type=delta, path=\"out/table\"",
    );
    for rows in [ROWS, "eu,6,2026-01-05,f\n"] {
        space.write("in.csv", format!("{HEADER}{rows}"));
        runi(&space, &["run", "write", "--env", "prod"]).exits(0);
    }
    assert_eq!(space.table("out/table").len(), 2);
}

#[test]
fn a_directory_without_rows_can_be_read() {
    let space = space("parquet", BY_BOTH);
    load(&space, ROWS);
    assert_eq!(load(&space, ""), "");
    assert_eq!(names(&space), ["part-runi.parquet"]);
    assert_eq!(load(&space, ROWS), ROWS);
    assert_eq!(names(&space).len(), 4);
}

#[test]
fn readers_of_some_partitions_run_after_the_writer() {
    for path in [
        "out",
        "out/**/*.csv",
        "out/sales/region=eu",
        "out/sales/region=eu/day=*/*.csv",
    ] {
        let space = space("csv", BY_BOTH);
        edit(
            &space,
            "path=\"out/sales\", contract=Sale) as",
            &format!("path=\"{path}\", contract=Sale) as"),
        );
        assert_eq!(
            load(&space, "eu,1,2026-01-05,a\n"),
            "eu,1,2026-01-05,a\n",
            "{path}"
        );
    }
}

#[test]
fn text_sources_leave_out_partitions_that_are_not_needed() {
    for format in ["csv", "json"] {
        let space = space(format, BY_BOTH);
        edit(
            &space,
            "select * from stored order by id",
            "keep where region = 'eu' and day < date '2026-01-06'",
        );
        assert_eq!(load(&space, ROWS), "eu,1,2026-01-05,a\neu,5,2026-01-05,e\n");
        assert_eq!(stage(&space.records()[1], "stored")["in"], 2, "{format}");
    }
}

#[test]
fn a_column_of_a_text_file_counts_more_than_its_path() {
    let files = [
        ("csv", "region,id,note\nus,1,a\n"),
        ("json", "{\"region\": \"us\", \"id\": 1, \"note\": \"a\"}\n"),
    ];
    for (format, text) in files {
        let space = space(format, BY_BOTH);
        // The rows of the second file are quarantined.
        for day in ["2026-01-05", "soon"] {
            space.write(
                &format!("out/sales/region=eu/day={day}/theirs.{format}"),
                text,
            );
        }
        runi(&space, &["run", "read"]).exits(0);
        assert_eq!(
            space.text("back.csv"),
            format!("{HEADER}us,1,2026-01-05,a\n")
        );
    }
}

#[cfg(unix)]
#[test]
fn many_partitions_need_few_file_handles() {
    for format in ["csv".to_owned(), format!("parquet, {KEY}")] {
        let space = space(&format, "partition=region");
        let rows = regions(1_200, 20_000, "x");
        space.write("in.csv", format!("{HEADER}{rows}"));
        let mut shell = std::process::Command::new("sh");
        shell
            .args([
                "-c",
                "ulimit -n 100 && exec \"$0\" run --env prod",
                env!("CARGO_BIN_EXE_runi"),
            ])
            .current_dir(space.root());
        CommandResult::new(
            shell.env("FILES_KEY", "0f".repeat(16)).output().unwrap(),
            &["run"],
        )
        .exits(0);
        assert!(
            space.text("back.csv") == format!("{HEADER}{rows}"),
            "{format}"
        );
        assert_eq!(names(&space).len(), 1_200);
    }
}

#[test]
fn previous_rows_and_goldens_have_the_columns_of_partitions() {
    let space = space("csv", BY_BOTH);
    let previous = "  @source(type=previous, sink=sale, contract=Sale) as before\n";
    edit(
        &space,
        " as sales\n",
        &format!(
            " as sales\n{previous}  @step(name=All)\n    @do   select * from sales union select * from before\n"
        ),
    );
    edit(
        &space,
        "day\")\n",
        "day\")\n  @golden(input=\"golden/sales.csv\", output=\"golden/expected.csv\")\n",
    );
    space.write("golden/sales.csv", format!("{HEADER}{ROWS}"));
    space.write("golden/expected.csv", format!("{HEADER}{ROWS}"));
    load(&space, ROWS);
    assert_eq!(
        load(&space, "us,9,2026-01-07,z\n"),
        format!("{ROWS}us,9,2026-01-07,z\n")
    );
    runi(&space, &["test"]).exits(0);
}

#[test]
fn partitions_are_promoted_unless_somebody_has_changed_them() {
    let space = space("csv", BY_BOTH);
    load(&space, "us,9,2026-01-07,z\n");
    space.write("in.csv", format!("{HEADER}{ROWS}"));
    runi(&space, &["run", "write", "--env", "alice"]).exits(0);
    assert_eq!(names(&space).len(), 1);
    let (written, renamed) = (
        space.path("dev/alice/out/sales/region=eu"),
        space.path("dev/alice/out/sales/region=uk"),
    );
    std::fs::rename(&written, &renamed).unwrap();
    runi(&space, &["promote", "--env", "alice", "--yes"]).stderr_has(&["has changed since run"]);
    std::fs::rename(&renamed, &written).unwrap();
    runi(&space, &["promote", "--env", "alice", "--yes"]).exits(0);
    let own = space
        .contents("dev/alice/out")
        .into_iter()
        .map(|(path, bytes)| (path.replace("dev/alice/", ""), bytes));
    assert_eq!(space.contents("out"), own.collect());
}

/// The bytes of encrypted files differ in each run.
#[test]
fn a_pipeline_that_runs_again_adds_no_rows() {
    let space = space(&format!("parquet, {KEY}"), BY_BOTH);
    edit(
        &space,
        "  @sink(type=csv",
        "  @sink(type=delta, path=\"table\", mode=append)\n  @sink(type=csv",
    );
    load(&space, ROWS);
    load(&space, ROWS);
    assert_eq!(space.table("table").len(), 5);
}

#[test]
fn check_refuses_what_files_cannot_do() {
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
        runi(&space("csv", sink), &["check"])
            .exits(1)
            .stderr_has(&[message]);
    }
}

#[test]
fn values_that_would_become_null_fail_the_run() {
    for region in ["\"\"", "__HIVE_DEFAULT_PARTITION__"] {
        let space = space("csv", BY_BOTH);
        space.write("in.csv", format!("{HEADER}{ROWS}{region},9,2026-01-07,z\n"));
        runi(&space, &["run"]).stderr_has(&["cannot tell from null", "nullif"]);
        assert_eq!(space.files("out"), BTreeSet::new());
    }
}

#[cfg(unix)]
#[test]
fn a_link_does_not_lead_a_partition_elsewhere() {
    let (space, elsewhere) = (space("csv", BY_BOTH), Space::empty());
    load(&space, "us,9,2026-01-07,z\n");
    std::os::unix::fs::symlink(elsewhere.root(), space.path("out/sales/region=eu")).unwrap();
    space.write("in.csv", format!("{HEADER}{ROWS}"));
    runi(&space, &["run"])
        .exits(4)
        .stderr_has(&["E0801", "a link"]);
    assert_eq!(elsewhere.files(""), BTreeSet::new());
    assert_eq!(
        space.text("out/sales/region=us/day=2026-01-07/part-runi.csv"),
        "id,note\n9,z\n"
    );
}

/// The number of partitions in [`killed`]: enough to kill a run between the first and the last
/// rename.
const MANY: usize = 200;
const OUTDATED: &str = "out/sales/region=old/part-runi.csv";

/// A workspace whose run was killed after it has published some of its partitions.
fn killed() -> Space {
    for _ in 0..50 {
        let space = space("csv", "partition=region");
        load(&space, "old,9,2026-01-07,z\n");
        space.write("in.csv", format!("{HEADER}{}", regions(MANY, MANY, "new")));
        let null = std::process::Stdio::null;
        let mut child = space
            .command(&["run", "write"])
            .stdout(null())
            .stderr(null())
            .spawn()
            .unwrap();
        let first = space.path("out/sales/region=r0000/part-runi.csv");
        while !first.exists() && child.try_wait().unwrap().is_none() {
            std::hint::spin_loop();
        }
        // The run may be over already.
        let _ = child.kill();
        child.wait().unwrap();
        if first.exists() && !space.exists(&format!("out/sales/region=r{:04}", MANY - 1)) {
            return space;
        }
    }
    panic!("no run could be killed between two renames");
}

#[test]
fn a_killed_publish_is_completed_before_anybody_reads() {
    let space = killed();
    assert!(
        space.exists(OUTDATED),
        "old rows stay until the new ones are there"
    );
    runi(&space, &["run", "read"])
        .exits(0)
        .stderr_has(&["Completed"]);
    assert_eq!(
        space.text("back.csv"),
        format!("{HEADER}{}", regions(MANY, MANY, "new"))
    );
    assert_eq!((names(&space).len(), space.leftovers()), (MANY, Vec::new()));
    runi(&space, &["runs", "--verify"]).exits(0);
}

#[test]
fn a_killed_publish_keeps_what_somebody_has_written_since() {
    let last = format!("out/sales/region=r{:04}/part-runi.csv", MANY - 1);
    for (path, is_refused) in [(OUTDATED, false), (last.as_str(), true)] {
        let space = killed();
        let theirs = "id,day,note\n1000,2026-01-01,theirs\n";
        space.write(path, theirs);
        let done = runi(&space, &["run", "read"]);
        assert_eq!(
            done.stderr.contains("was not written completely"),
            is_refused,
            "{}",
            done.stderr
        );
        // After a refusal, no further partition is published, because their rows may be in the
        // changed one by now.
        assert_eq!(
            (space.text(path).as_str(), names(&space).len() == MANY + 1),
            (theirs, !is_refused)
        );
    }
}

#[test]
fn a_forged_journal_removes_only_files_of_partitions() {
    let space = killed();
    space.write("out/sales/region=old/theirs.csv", "id,day,note\n");
    let journal = space.files(".runi/publish").pop_first().unwrap();
    space.replace(
        &journal,
        "region=old/part-runi.csv",
        "region=old/theirs.csv",
    );
    runi(&space, &["run", "read"])
        .exits(4)
        .stderr_has(&["E0814", "theirs.csv"]);
}

#[test]
fn a_directory_does_not_leave_out_the_files_of_hive() {
    let space = Space::rows_with("id,name\n1,Ann\n", &[("data/rows.csv", "data")]);
    space.write("data/README", "Rows.\n");
    space.write("data/20260105_DONE", "");
    space.runi(&["run"]).exits(0);
    space.write("data/000000_0", "id,name\n2,Bob\n");
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["`000000_0`", "`path=\"data/**/*\"`"]);
    let space = Space::rows_with("id,name\n1,Ann\n", &[("data/rows.csv", "data/**/*")]);
    space.write("data/000000_0", "id,name\n2,Bob\n");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/rows.csv"), "id,name\n2,Bob\n1,Ann\n");
}
