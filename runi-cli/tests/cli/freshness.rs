//! What `runi run` and `runi ls` say about fresh and stale outputs, and the flags that override it.

use crate::support::{COPY, Space, stable};
use serde_json::json;

/// `copy-rows` appends to a table, which `reader` copies to a file.
fn space() -> Space {
    let table = "type=delta, path=\"out/rows\"";
    let sink = format!("{table}, mode=append");
    let space = Space::rows_with(
        "id,name\n1,a\n2,b\nx,c\n",
        &[("type=csv, path=\"out/rows.csv\"", &sink)],
    );

    let reader = COPY
        .replace("Copies", "Readers")
        .replace("Copy rows", "Reader")
        .replace("out/", "read/")
        .replace("type=csv, path=\"data/rows.csv\"", table);
    space.write("features/reader.dsl", reader);
    space
}

/// The lines that a successful command prints, without their indentation and their times.
#[track_caller]
fn lines(space: &Space, args: &[&str]) -> Vec<String> {
    let text = stable(&space.runi(args).exits(0).stdout);
    text.lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn each_scenario_has_one_line_and_its_problems() {
    let space = space();
    let first = lines(&space, &["run"]);
    assert_eq!(
        first[..2],
        [
            "Ran copy-rows: 2 inserted, 1 quarantined in [TIME]",
            "violated rules:"
        ]
    );
    assert_eq!(
        first[4..],
        [
            "Ran reader: 2 inserted in [TIME]",
            "Finished 2 ran in [TIME]"
        ]
    );

    assert_eq!(
        lines(&space, &["run"]),
        [
            "Fresh copy-rows",
            "Fresh reader",
            "Finished 0 ran, 2 fresh in [TIME]"
        ]
    );
    assert_eq!(space.records().len(), 2);
    assert_eq!(lines(&space, &["run", "--force", "-q"]), [""; 0]);
    assert_eq!(
        (space.records().len(), space.table("out/rows").len()),
        (4, 2)
    );
}

#[test]
fn verbose_output_has_the_reason_and_the_stages() {
    space().runi(&["run", "-v"]).exits(0).stdout_has(&[
        "Running copy-rows: it has not been loaded",
        "BALANCED",
        "wrote read/rows.csv: 2 rows",
    ]);
}

#[test]
fn json_lists_the_fresh_scenarios() {
    let space = space();
    space.runi(&["run", "--exclude", "reader"]).exits(0);

    let done = space.runi(&["run", "--format", "json"]).exits(0);
    assert_eq!(done.runs()[0]["slug"], "reader");
    assert_eq!(
        done.json()["fresh"],
        json!([{ "scenario": "Copy rows", "slug": "copy-rows" }])
    );
}

#[test]
fn a_dry_run_says_why_and_changes_nothing() {
    let space = space();
    assert_eq!(
        lines(&space, &["run", "--dry-run"]),
        ["Missing copy-rows", "Missing reader"]
    );
    assert!(!space.exists("out"));

    space.runi(&["run"]).exits(0);
    space.write("data/rows.csv", "id,name\n3,c\n");
    assert_eq!(
        lines(&space, &["run", "--dry-run"]),
        [
            "Stale copy-rows: source `rows` changed",
            "Stale reader: `copy-rows` may change its inputs"
        ]
    );
    assert_eq!(space.records().len(), 2);
}

#[test]
fn a_full_refresh_counts_the_rows_before_it_deletes_them() {
    let space = space();
    space.runi(&["run"]).exits(0);
    space.write("data/rows.csv", "id,name\n3,c\n");

    space
        .runi(&["run", "copy-*", "--full-refresh"])
        .exits(0)
        .stdout_has(&["Would delete 2 rows of out/rows"])
        .stderr_has(&["`runi run 'copy-*' --full-refresh --yes`"]);
    assert_eq!(space.table("out/rows").len(), 2);

    space
        .runi(&["run", "copy-*", "--full-refresh", "--yes"])
        .exits(0)
        .stdout_has(&["1 inserted, 2 deleted"]);
    assert_eq!(space.table("out/rows").len(), 1);
    space.runi(&["run", "--yes"]).exits(2);
}

#[test]
fn a_full_refresh_does_not_warn_about_the_columns_of_a_quarantine() {
    let file = "type=json, path=\"out/bad.jsonl\"";
    let table = "type=delta, path=\"out/bad\", mode=append";
    let space = Space::rows_with("id,name\n1,a\nx,c\n", &[(file, table)]);
    space.runi(&["run"]).exits(0);

    let preview = space.runi(&["run", "--full-refresh"]);
    let stderr = &preview.exits(0).stderr;
    assert!(!stderr.contains("drop the columns"), "{stderr}");
}

#[test]
fn datasets_are_listed_with_their_status() {
    let space = space();
    space.runi(&["run", "copy-rows"]).exits(0);

    let listed = space.runi(&["ls", "--format", "json"]).exits(0).array();
    let summary = |location: &str| {
        let found = listed.iter().find(|found| found["location"] == location);
        let found = found.unwrap_or_else(|| panic!("{listed:#?}"));
        json!([found["writer"], found["status"], found["rows"]])
    };
    assert_eq!(summary("out/rows"), json!(["copy-rows", "fresh", 2]));
    assert_eq!(summary("read/rows.csv"), json!(["reader", "missing", 0]));

    let shown = space
        .runi(&["ls", "--exclude", "copy-rows"])
        .exits(0)
        .stdout;
    assert!(
        shown.contains("it has not been loaded") && !shown.contains("copy-rows"),
        "{shown}"
    );
}

#[test]
fn other_commands_exclude_scenarios_too() {
    let space = space();
    let compiled = space
        .runi(&["compile", "--emit", "json", "--exclude", "reader"])
        .exits(0)
        .array();
    assert_eq!(
        (compiled.len(), &compiled[0]["slug"]),
        (1, &json!("copy-rows"))
    );
    space
        .runi(&["lineage", "--exclude", "raeder"])
        .exits(2)
        .stderr_has(&["did you mean `reader`?"]);

    let orders = Space::orders();
    let count = |args: &[&str]| orders.runi(args).exits(0).array().len();
    assert!(
        count(&["test", "--format", "json", "--exclude", "clean-orders"])
            < count(&["test", "--format", "json"])
    );
}
