//! Partitioned directories in environments and goldens, under process limits, and after a kill.

use crate::support::{CommandResult, Space};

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

/// Runs all scenarios with these rows, and returns the rows that the reader received.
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
fn partitions_are_promoted_unless_they_were_modified() {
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
    let partitions = |directory: &str| {
        let files = space.files(directory).into_iter();
        files
            .map(|path| (path.replace("dev/alice/", ""), space.bytes(&path)))
            .collect::<Vec<_>>()
    };
    assert_eq!(partitions("out"), partitions("dev/alice/out"));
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
fn a_killed_publish_keeps_later_external_writes() {
    let last = format!("out/sales/region=r{:04}/part-runi.csv", MANY - 1);
    for (path, is_rejected) in [(OUTDATED, false), (last.as_str(), true)] {
        let space = killed();
        let theirs = "id,day,note\n1000,2026-01-01,theirs\n";
        space.write(path, theirs);
        let done = runi(&space, &["run", "read"]);
        assert_eq!(
            done.stderr.contains("was not written completely"),
            is_rejected,
            "{}",
            done.stderr
        );
        // After a conflict, no further partition is committed, because their rows may be in the
        // changed one by now.
        assert_eq!(
            (space.text(path).as_str(), names(&space).len() == MANY + 1),
            (theirs, !is_rejected)
        );
    }
}

#[test]
fn a_forged_journal_removes_only_files_of_partitions() {
    let space = killed();
    space.write("out/sales/region=old/theirs.csv", "id,day,note\n");
    let journal = space.files(".runi/commits").pop_first().unwrap();
    space.replace(
        &journal,
        "region=old/part-runi.csv",
        "region=old/theirs.csv",
    );
    runi(&space, &["run", "read"])
        .exits(4)
        .stderr_has(&["E0814", "theirs.csv"]);
}
