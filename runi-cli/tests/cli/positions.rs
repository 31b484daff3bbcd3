//! Tables store what `since=` has read, so a run needs nothing from the machine of the run before
//! it.

use crate::support::Space;
use proptest::prelude::*;

const FEATURE: &str = r#"Feature: Orders

Scenario: Load
  @source(type=csv, path="in/**/*.csv", contract=Order, since=last) as orders
  @sink(type=delta, path="out/one", contract=Order, mode=append, name=one)
  @sink(type=delta, path="out/two", contract=Order, mode=append, name=two)
  @sink(type=delta, path="out/bad", on=invalid, mode=append, name=bad)
"#;

const TABLES: [&str; 3] = ["one", "two", "bad"];

fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/order.contract", "Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n\n  id  int64  @required @range(min=0)\n");
    space.write("features/orders.dsl", FEATURE);
    space
}

/// A file with a valid row and an invalid one.
fn arrive(space: &Space, id: usize) {
    space.write(&format!("in/{id}.csv"), format!("id\n{id}\n-1\n"));
}

/// Runs on a machine that has never run before.
#[track_caller]
fn run(space: &Space) {
    space.runi(&["run"]).exits(0);
    std::fs::remove_dir_all(space.path(".runi")).unwrap();
}

/// Leaves a table as if its machine was lost just before the last commit.
fn lose_commit(space: &Space, table: &str) {
    let log = format!("out/{table}/_delta_log");
    let last = std::fs::read_dir(space.path(&log))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .max()
        .unwrap();
    std::fs::remove_file(last).unwrap();
}

fn sizes(space: &Space) -> [usize; 3] {
    TABLES.map(|table| space.table(&format!("out/{table}")).len())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    /// In each round, a file may arrive, and some tables may not get their commit.
    #[test]
    fn each_file_arrives_once_in_each_table(rounds in prop::collection::vec((any::<bool>(), any::<[bool; 3]>()), 1..6)) {
        let space = space();
        arrive(&space, 0);
        run(&space);
        let mut files = 1;
        for (has_file, is_lost) in rounds {
            if has_file {
                arrive(&space, files);
                files += 1;
            }
            let logs = || TABLES.map(|table| space.files(&format!("out/{table}/_delta_log")).len());
            let before = logs();
            run(&space);
            prop_assert_eq!(sizes(&space), [files; 3]);
            for (((table, is_lost), before), after) in TABLES.iter().zip(is_lost).zip(before).zip(logs()) {
                if is_lost && after > before {
                    lose_commit(&space, table);
                }
            }
        }
        run(&space);
        prop_assert_eq!(sizes(&space), [files; 3]);
    }
}

#[test]
fn a_batch_whose_files_are_gone_is_not_replaced() {
    let space = space();
    for id in 0..2 {
        arrive(&space, id);
        run(&space);
    }
    lose_commit(&space, "two");
    std::fs::remove_file(space.path("in/1.csv")).unwrap();
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["the rows from `in/1.csv` are gone"]);
    assert_eq!(sizes(&space), [2, 1, 2]);
    arrive(&space, 1);
    run(&space);
    assert_eq!(sizes(&space), [2; 3]);
}

#[test]
fn a_new_table_would_lack_rows_but_a_new_quarantine_does_not() {
    let space = space();
    for id in 0..2 {
        arrive(&space, id);
        run(&space);
    }
    std::fs::remove_dir_all(space.path("out/bad")).unwrap();
    arrive(&space, 2);
    run(&space);
    assert_eq!(sizes(&space), [3, 3, 1]);
    std::fs::remove_dir_all(space.path("out/two")).unwrap();
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["`two`", "its table is new", "--rerun"]);
}

#[test]
fn upkeep_keeps_the_position_with_the_rows() {
    let space = space();
    space.write(
        "features/orders.dsl",
        FEATURE
            .split("  @sink(type=delta, path=\"out/two\"")
            .next()
            .unwrap(),
    );
    for id in 0..3 {
        arrive(&space, id);
        run(&space);
    }
    space
        .runi(&["table", "restore", "out/one", "--to", "0", "--yes"])
        .exits(0);
    run(&space);
    assert_eq!(
        (
            space.table("out/one").len(),
            space.files("out/one/_runi").len()
        ),
        (3, 4)
    );
    space
        .runi(&["table", "vacuum", "out/one", "--keep", "0s", "--yes"])
        .exits(0);
    run(&space);
    run(&space);
    // A run without a new file writes nothing.
    assert_eq!(
        (
            space.table("out/one").len(),
            space.files("out/one/_runi").len()
        ),
        (3, 1)
    );
    for position in std::fs::read_dir(space.path("out/one/_runi")).unwrap() {
        std::fs::write(position.unwrap().path(), "damaged").unwrap();
    }
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["the checkpoint in its table cannot be read"]);
}

#[test]
fn a_scenario_can_get_since_later() {
    let space = space();
    space.write("features/orders.dsl", FEATURE.replace(", since=last", ""));
    arrive(&space, 0);
    run(&space);
    space.write("features/orders.dsl", FEATURE);
    arrive(&space, 1);
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["earlier runs without `since=`"]);
    std::fs::remove_file(space.path("in/1.csv")).unwrap();
    run(&space);
    arrive(&space, 1);
    run(&space);
    assert_eq!(sizes(&space), [2; 3]);
}

#[test]
fn a_first_run_that_failed_has_read_nothing() {
    let space = space();
    space.write(
        "features/orders.dsl",
        format!("{FEATURE}  @quality(max_invalid=60%)\n"),
    );
    space.write("in/0.csv", "id\n-1\n");
    space.runi(&["run"]).exits(1).stdout_has(&["out/bad"]);
    arrive(&space, 0);
    run(&space);
    assert_eq!(sizes(&space), [1, 1, 2]);
}

#[test]
fn a_position_has_no_sensitive_path() {
    let space = space();
    space.replace(
        "contracts/order.contract",
        "@range(min=0)\n",
        "@range(min=0)\n  name  string  @pii(name) @mask(redact)\n",
    );
    for (id, name) in ["Annabel", "Boris"].iter().enumerate() {
        space.write(
            &format!("in/name={name}/a.csv"),
            format!("id,name\n{id},{name}\n"),
        );
        run(&space);
    }
    assert_eq!(space.table("out/one").len(), 2);
    for position in space.contents("out/one/_runi").values() {
        let text = String::from_utf8(zstd::decode_all(&position[..]).unwrap()).unwrap();
        assert!(
            text.contains("digest") && !text.contains("Annabel") && !text.contains("Boris"),
            "{text}"
        );
    }
}

#[test]
fn a_file_cannot_store_a_position() {
    let space = space();
    let source = FEATURE.split("  @sink").next().unwrap();
    let rest = "  @source(type=previous, sink=all, contract=Order) as known\n  @step(name=All)\n    \
                @do  select id from orders union select id from known\n  @sink(type=csv, path=\"out/all.csv\", contract=Order, name=all)\n";
    space.write("features/orders.dsl", format!("{source}{rest}"));
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["only a table can store what has been read"]);
    space.replace(
        "features/orders.dsl",
        "type=csv, path=\"out/all.csv\"",
        "type=delta, path=\"out/all\"",
    );
    for id in 0..3 {
        arrive(&space, id);
        let record = space
            .runi(&["run", "--format", "json"])
            .exits(0)
            .runs()
            .remove(0);
        assert_eq!(
            (
                record["inputs"].as_array().unwrap().len(),
                space.table("out/all").len()
            ),
            (1, id + 1)
        );
    }
}

#[test]
fn files_can_be_moved_away_when_they_are_read() {
    let space = space();
    std::fs::create_dir(space.path("in")).unwrap();
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["no file matches"]);
    arrive(&space, 0);
    run(&space);
    std::fs::remove_file(space.path("in/0.csv")).unwrap();
    run(&space);
    assert_eq!(sizes(&space), [1; 3]);
}

#[test]
fn hashed_keys_need_the_same_mask_key() {
    let space = space();
    space.replace(
        "contracts/order.contract",
        "  id  int64  @required @range(min=0)\n",
        "  @key(id)\n  id  string  @required @mask(hash)\n",
    );
    let sink = "  @sink(type=delta, path=\"out/one\", contract=Order, mode=merge)\n";
    space.write(
        "features/orders.dsl",
        format!("{}{sink}", FEATURE.split("  @sink").next().unwrap()),
    );
    for name in ["in/a.csv", "in/b.csv"] {
        space.write(name, "id\nann\n");
        space.runi(&["run"]).exits(0);
    }
    std::fs::remove_dir_all(space.path(".runi")).unwrap();
    space.write("in/c.csv", "id\nann\n");
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["hashed with another `mask_key`"]);
    assert_eq!(space.table("out/one").len(), 1);
}

#[test]
fn a_total_counts_the_same_inputs_once() {
    for (kind, path) in [("csv", "out/total.csv"), ("delta", "out/total")] {
        let space = space();
        let rest = format!(
            "  @source(type=previous, sink=total, contract=Order) as known\n  @step(name=Sum)\n    \
             @do  select coalesce(sum(id), 0) as id from (select id from orders union all select id from known)\n  \
             @sink(type={kind}, path=\"{path}\", contract=Order, name=total)\n"
        );
        space.write(
            "features/orders.dsl",
            FEATURE
                .split("  @sink")
                .next()
                .unwrap()
                .replace(", since=last", "")
                + &rest,
        );
        let total = |id: usize, more: &[&str]| {
            space.write("in/a.csv", format!("id\n{id}\n"));
            space.runi(&[&["run"], more].concat()).exits(0);
            crate::support::number(&space.table(path)[0], "id").unwrap()
        };
        assert_eq!(
            [
                total(3, &[]),
                total(3, &[]),
                total(3, &[]),
                total(4, &[]),
                total(4, &["--rerun"])
            ],
            [3.0, 3.0, 3.0, 7.0, 11.0],
            "{kind}"
        );
    }
}

#[test]
fn no_change_of_a_scenario_or_a_command_adds_rows_twice() {
    let space = space();
    for id in 0..2 {
        arrive(&space, id);
        run(&space);
    }
    space
        .runi(&["run", "--rerun"])
        .exits(1)
        .stderr_has(&["would get its rows a second time"]);
    space.runi(&["run", "--rerun=one"]).exits(0);
    space.replace("features/orders.dsl", "name=two", "name=second");
    arrive(&space, 2);
    run(&space);
    assert_eq!(sizes(&space), [3; 3]);
}

#[test]
fn rows_by_column_are_not_read_again_as_files_or_dropped() {
    let space = space();
    space.replace("features/orders.dsl", "since=last", "since=id");
    for id in 0..2 {
        space.write(&format!("in/{id}.csv"), format!("id\n{id}\n"));
        run(&space);
    }
    space.replace("features/orders.dsl", "since=id", "since=last");
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["was read differently"]);
    space.replace("features/orders.dsl", "since=last", "since=id");
    lose_commit(&space, "two");
    std::fs::rename(space.path("in/1.csv"), space.path("in/2.csv")).unwrap();
    space.write("in/2.csv", "id\n2\n");
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["the rows from `in/1.csv` are gone"]);
}

#[test]
fn a_first_commit_can_be_lost_and_a_restore_leaves_the_quarantine() {
    let space = space();
    arrive(&space, 0);
    run(&space);
    lose_commit(&space, "two");
    for id in 1..4 {
        arrive(&space, id);
        run(&space);
    }
    assert_eq!(sizes(&space), [4; 3]);
    for (table, version) in [("out/one", "1"), ("out/two", "0")] {
        space
            .runi(&["table", "restore", table, "--to", version, "--yes"])
            .exits(0);
    }
    run(&space);
    assert_eq!(sizes(&space), [4, 4, 6]);
}

#[test]
fn a_vacuum_keeps_the_positions_of_recent_versions() {
    let space = space();
    for id in 0..3 {
        arrive(&space, id);
        run(&space);
    }
    for table in TABLES.map(|table| format!("out/{table}")) {
        space.runi(&["table", "vacuum", &table, "--yes"]).exits(0);
        space
            .runi(&["table", "restore", &table, "--to", "0", "--yes"])
            .exits(0);
    }
    run(&space);
    assert_eq!(sizes(&space), [3; 3]);
}

/// The table still says that it has read the second file.
#[test]
fn a_restore_without_the_position_is_noticed() {
    let space = space();
    for id in 0..2 {
        arrive(&space, id);
        run(&space);
    }
    let last = space.json_lines("out/one/_delta_log/00000000000000000001.json");
    let path = &last.iter().find_map(|action| action.get("add")).unwrap()["path"];
    let info = serde_json::json!({ "commitInfo": { "timestamp": 0, "operation": "RESTORE", "operationParameters": { "version": "0" } } });
    let removal = serde_json::json!({ "remove": { "path": path, "dataChange": true, "deletionTimestamp": 0 } });
    space.write(
        "out/one/_delta_log/00000000000000000002.json",
        format!("{info}\n{removal}\n"),
    );
    arrive(&space, 2);
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["but not its position", "runi table restore"]);
    assert_eq!(sizes(&space), [1, 2, 2]);
}

#[test]
fn a_batch_whose_rows_have_changed_is_not_replaced() {
    for new in ["since=last", "since=id", "stream=true"] {
        let space = space();
        space.replace("features/orders.dsl", "since=last", new);
        arrive(&space, 0);
        run(&space);
        space.write("in/1.csv", "id\n1\n2\n");
        run(&space);
        lose_commit(&space, "two");
        space.write("in/1.csv", "id\n3\n4\n");
        space
            .runi(&["run"])
            .exits(1)
            .stderr_has(&["`runi run load --accept-gaps`"]);
        space
            .runi(&["run", "load", "--accept-gaps"])
            .exits(0)
            .stdout_has(&["left out of `two`"]);
        arrive(&space, 5);
        run(&space);
        // A stream does not read a changed file again.
        let read_again = if new == "stream=true" { 0 } else { 2 };
        assert_eq!(
            sizes(&space)[..2],
            [4 + read_again, 2 + read_again],
            "{new}"
        );
    }
}

#[test]
fn a_late_row_does_not_hide_one_that_is_gone() {
    for (rows, code, size) in [("7\n9", 1, 3), ("5\n7\n9", 0, 4)] {
        let space = space();
        space.replace("features/orders.dsl", "since=last", "since=id");
        arrive(&space, 0);
        run(&space);
        space.write("in/1.csv", "id\n5\n9\n");
        run(&space);
        lose_commit(&space, "two");
        space.write("in/1.csv", format!("id\n{rows}\n"));
        space.runi(&["run"]).exits(code);
        assert_eq!(space.table("out/one").len(), size);
    }
}

#[test]
fn the_position_of_a_column_never_goes_back() {
    let space = space();
    space.replace("features/orders.dsl", "since=last", "since=id");
    for id in [100, 50, 100] {
        space.write("in/export.csv", format!("id\n{id}\n"));
        run(&space);
    }
    assert_eq!(sizes(&space), [1, 1, 0]);
}

#[test]
fn the_position_of_a_column_is_not_used_for_another_table() {
    let space = space();
    arrive(&space, 7);
    run(&space);
    let source = r#"@source(type=delta, path="out/one", contract=Order, since=id) as orders"#;
    let sink = r#"@sink(type=delta, path="out/copy", contract=Order, mode=append)"#;
    space.write(
        "features/copy.dsl",
        format!("Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n"),
    );
    run(&space);
    space.replace("features/orders.dsl", "out/two", "other/one");
    std::fs::create_dir(space.path("other")).unwrap();
    std::fs::rename(space.path("out/two"), space.path("other/one")).unwrap();
    space.replace("features/copy.dsl", "out/one", "other/one");
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["is a different table"]);
    space.runi(&["run", "copy", "--accept-gaps"]).exits(0);
    run(&space);
    assert_eq!(space.table("out/copy").len(), 1);
}

#[test]
fn a_reader_is_told_that_a_vacuum_has_deleted_its_new_files() {
    let space = space();
    let source = r#"@source(type=delta, path="out/one", contract=Order, since=last) as orders"#;
    let sink = r#"@sink(type=delta, path="out/copy", contract=Order, mode=append)"#;
    space.write(
        "features/copy.dsl",
        format!("Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n"),
    );
    arrive(&space, 0);
    run(&space);
    arrive(&space, 1);
    space.runi(&["run", "load"]).exits(0);
    space
        .runi(&["table", "compact", "out/one", "--yes"])
        .exits(0);
    space
        .runi(&["table", "vacuum", "out/one", "--keep", "0s", "--yes"])
        .exits(0);
    space
        .runi(&["run", "copy"])
        .exits(1)
        .stderr_has(&["a vacuum has deleted them"]);
}

#[test]
fn a_gap_is_only_left_if_a_table_cannot_catch_up() {
    for new in ["since=last", "since=id", "stream=true"] {
        let space = space();
        space.replace("features/orders.dsl", "since=last", new);
        for id in 0..2 {
            arrive(&space, id);
            run(&space);
        }
        lose_commit(&space, "two");
        space.write("in/1.csv", "id\n1\n-1\n2\n");
        space.runi(&["run", "--accept-gaps"]).exits(0);
        assert_eq!(sizes(&space)[..2], [3, 3], "{new}");
        for id in 3..5 {
            arrive(&space, id);
            run(&space);
        }
        (0..2).for_each(|_| lose_commit(&space, "two"));
        space
            .runi(&["run"])
            .exits(1)
            .stderr_has(&["has other batches"]);
        arrive(&space, 5);
        space.runi(&["run", "--accept-gaps"]).exits(0);
        run(&space);
        assert_eq!(sizes(&space)[..2], [6, 4], "{new}");
    }
}

#[test]
fn a_stream_notices_a_file_that_is_replaced_within_the_same_second() {
    let space = space();
    space.replace("features/orders.dsl", "since=last", "stream=true");
    arrive(&space, 1);
    run(&space);
    space.write("in/1.csv", "id\n2\n-1\n");
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["`in/1.csv` has changed"]);
}

#[test]
fn a_table_is_not_read_as_files() {
    let space = space();
    arrive(&space, 1);
    run(&space);
    space.replace(
        "features/orders.dsl",
        r#"type=csv, path="in/**/*.csv""#,
        r#"type=parquet, path="in/table""#,
    );
    std::fs::rename(space.path("out/one"), space.path("in/table")).unwrap();
    std::fs::remove_dir_all(space.path("out")).unwrap();
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["write `type=delta`"]);
}
