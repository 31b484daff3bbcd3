//! Tables store the checkpoints of `since=`, so a run needs no local state from the previous one.

use super::support::{Fixture, RunRequest};
use proptest::prelude::*;
use runi_connectors::delta::MaintenanceTask;
use runi_io::ErrorCategory;
use runi_model::scalar::Duration;
use test_support::number;

const FEATURE: &str = r#"Feature: Orders

Scenario: Load
  @source(type=csv, path="in/**/*.csv", contract=Order, since=last) as orders
  @sink(type=delta, path="out/one", contract=Order, mode=append, name=one)
  @sink(type=delta, path="out/two", contract=Order, mode=append, name=two)
  @sink(type=delta, path="out/bad", on=invalid, mode=append, name=bad)
"#;

const TABLES: [&str; 3] = ["one", "two", "bad"];

fn fixture() -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write("contracts/order.contract", "Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n\n  id  int64  @required @range(min=0)\n");
    fixture.write("features/orders.dsl", FEATURE);
    fixture
}

/// A file with a valid row and an invalid one.
fn arrive(fixture: &Fixture, id: usize) {
    fixture.write(&format!("in/{id}.csv"), format!("id\n{id}\n-1\n"));
}

/// Runs on a machine that has never run before.
#[track_caller]
fn run(fixture: &Fixture) {
    fixture.run_all().succeeds();
    std::fs::remove_dir_all(fixture.path(".runi")).unwrap();
}

/// Leaves a table as if its machine was lost just before the last commit.
fn lose_commit(fixture: &Fixture, table: &str) {
    let log = format!("out/{table}/_delta_log");
    let last = std::fs::read_dir(fixture.path(&log))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .max()
        .unwrap();
    std::fs::remove_file(last).unwrap();
}

fn sizes(fixture: &Fixture) -> [usize; 3] {
    TABLES.map(|table| fixture.table(&format!("out/{table}")).len())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    /// In each round, a file may arrive, and some tables may not get their commit.
    #[test]
    fn each_file_arrives_once_in_each_table(rounds in prop::collection::vec((any::<bool>(), any::<[bool; 3]>()), 1..6)) {
        let fixture = fixture();
        arrive(&fixture, 0);
        run(&fixture);
        let mut files = 1;
        for (has_file, is_lost) in rounds {
            if has_file {
                arrive(&fixture, files);
                files += 1;
            }
            let logs = || TABLES.map(|table| fixture.files(&format!("out/{table}/_delta_log")).len());
            let before = logs();
            run(&fixture);
            prop_assert_eq!(sizes(&fixture), [files; 3]);
            for (((table, is_lost), before), after) in TABLES.iter().zip(is_lost).zip(before).zip(logs()) {
                if is_lost && after > before {
                    lose_commit(&fixture, table);
                }
            }
        }
        run(&fixture);
        prop_assert_eq!(sizes(&fixture), [files; 3]);
    }
}

#[test]
fn a_batch_whose_files_are_gone_is_not_replaced() {
    let fixture = fixture();
    for id in 0..2 {
        arrive(&fixture, id);
        run(&fixture);
    }
    lose_commit(&fixture, "two");
    std::fs::remove_file(fixture.path("in/1.csv")).unwrap();
    fixture
        .run_all()
        .fails()
        .errors_contain(&["the rows from `in/1.csv` are gone"]);
    assert_eq!(sizes(&fixture), [2, 1, 2]);
    arrive(&fixture, 1);
    run(&fixture);
    assert_eq!(sizes(&fixture), [2; 3]);
}

#[test]
fn a_new_table_would_lack_rows_but_a_new_quarantine_does_not() {
    let fixture = fixture();
    for id in 0..2 {
        arrive(&fixture, id);
        run(&fixture);
    }
    std::fs::remove_dir_all(fixture.path("out/bad")).unwrap();
    arrive(&fixture, 2);
    run(&fixture);
    assert_eq!(sizes(&fixture), [3, 3, 1]);
    std::fs::remove_dir_all(fixture.path("out/two")).unwrap();
    fixture
        .run_all()
        .fails()
        .errors_contain(&["`two`", "its table is new", "--full-refresh"]);
}

#[test]
fn maintenance_keeps_the_checkpoint_with_the_rows() {
    let fixture = fixture();
    fixture.write(
        "features/orders.dsl",
        FEATURE
            .split("  @sink(type=delta, path=\"out/two\"")
            .next()
            .unwrap(),
    );
    for id in 0..3 {
        arrive(&fixture, id);
        run(&fixture);
    }
    fixture.maintain("out/one", MaintenanceTask::Restore(0));
    run(&fixture);
    assert_eq!(
        (
            fixture.table("out/one").len(),
            fixture.files("out/one/_delta_log/_runi").len()
        ),
        (3, 5)
    );
    fixture.maintain("out/one", MaintenanceTask::Vacuum(Some(Duration { ms: 0 })));
    run(&fixture);
    run(&fixture);
    // A run without a new file writes nothing.
    assert_eq!(
        (
            fixture.table("out/one").len(),
            fixture.files("out/one/_delta_log/_runi").len()
        ),
        (3, 1)
    );
    for checkpoint in std::fs::read_dir(fixture.path("out/one/_delta_log/_runi")).unwrap() {
        std::fs::write(checkpoint.unwrap().path(), "damaged").unwrap();
    }
    fixture
        .run_all()
        .fails()
        .errors_contain(&["its state is missing or damaged"]);
}

#[test]
fn a_scenario_can_get_since_later() {
    let fixture = fixture();
    fixture.write("features/orders.dsl", FEATURE.replace(", since=last", ""));
    arrive(&fixture, 0);
    run(&fixture);
    fixture.write("features/orders.dsl", FEATURE);
    arrive(&fixture, 1);
    fixture
        .run_all()
        .fails()
        .errors_contain(&["loaded without `since=`"]);
    std::fs::remove_file(fixture.path("in/1.csv")).unwrap();
    run(&fixture);
    arrive(&fixture, 1);
    run(&fixture);
    assert_eq!(sizes(&fixture), [2; 3]);
}

#[test]
fn a_first_run_that_failed_has_read_nothing() {
    let fixture = fixture();
    fixture.write(
        "features/orders.dsl",
        format!("{FEATURE}  @quality(max_invalid=60%)\n"),
    );
    fixture.write("in/0.csv", "id\n-1\n");
    let report = fixture.run_all().fails();
    assert!(
        report.records[0]
            .outputs
            .iter()
            .any(|output| output.path == "out/bad")
    );
    arrive(&fixture, 0);
    run(&fixture);
    assert_eq!(sizes(&fixture), [1, 1, 2]);
}

#[test]
fn a_checkpoint_has_no_sensitive_path() {
    let fixture = fixture();
    fixture.replace(
        "contracts/order.contract",
        "@range(min=0)\n",
        "@range(min=0)\n  name  string  @pii(name) @mask(redact)\n",
    );
    for (id, name) in ["Annabel", "Boris"].iter().enumerate() {
        fixture.write(
            &format!("in/name={name}/a.csv"),
            format!("id,name\n{id},{name}\n"),
        );
        run(&fixture);
    }
    assert_eq!(fixture.table("out/one").len(), 2);
    let states = fixture.contents("out/one/_delta_log/_runi");
    assert_eq!(states.len(), 2);
    for bytes in states.values() {
        let state = runi_io::dataset::DatasetState::decode(bytes).unwrap();
        let writer = state.writers.into_values().next().unwrap();
        let checkpoint = writer.checkpoint.unwrap().bytes;
        let text = super::cursors::checkpoint_text(&checkpoint) + &*String::from_utf8_lossy(bytes);
        assert!(
            text.contains("digest") && !text.contains("Annabel") && !text.contains("Boris"),
            "{text}"
        );
    }
}

#[test]
fn a_file_cannot_store_a_checkpoint() {
    let fixture = fixture();
    let source = FEATURE.split("  @sink").next().unwrap();
    let rest = "  @source(type=previous, sink=all, contract=Order) as known\n  @step(name=All)\n    \
                @do  select id from orders union select id from known\n  @sink(type=csv, path=\"out/all.csv\", contract=Order, name=all)\n";
    fixture.write("features/orders.dsl", format!("{source}{rest}"));
    fixture.assert_rejected(&["only a table can store the checkpoint"]);
    fixture.replace(
        "features/orders.dsl",
        "type=csv, path=\"out/all.csv\"",
        "type=delta, path=\"out/all\"",
    );
    for id in 0..3 {
        arrive(&fixture, id);
        let record = fixture.run_all().succeeds().records.remove(0);
        assert_eq!(
            (record.inputs.len(), fixture.table("out/all").len()),
            (1, id + 1)
        );
    }
}

#[test]
fn files_can_be_moved_away_when_they_are_read() {
    let fixture = fixture();
    std::fs::create_dir(fixture.path("in")).unwrap();
    fixture
        .run_all()
        .fails_with(ErrorCategory::Environment)
        .errors_contain(&["no file matches"]);
    arrive(&fixture, 0);
    run(&fixture);
    std::fs::remove_file(fixture.path("in/0.csv")).unwrap();
    run(&fixture);
    assert_eq!(sizes(&fixture), [1; 3]);
}

#[cfg(unix)]
#[test]
fn a_linked_file_can_arrive_late_and_be_purged_after_it_is_read() {
    for mode in ["since=last", "stream=true"] {
        let fixture = fixture();
        fixture.replace("features/orders.dsl", "since=last", mode);
        arrive(&fixture, 0);
        std::os::unix::fs::symlink("../store.csv", fixture.path("in/1.csv")).unwrap();
        run(&fixture);
        assert_eq!(sizes(&fixture), [1; 3]);

        fixture.write("store.csv", "id\n1\n-1\n");
        run(&fixture);
        assert_eq!(sizes(&fixture), [2; 3]);

        std::fs::remove_file(fixture.path("store.csv")).unwrap();
        arrive(&fixture, 2);
        run(&fixture);
        assert_eq!(sizes(&fixture), [3; 3]);
    }
}

#[test]
fn hashed_keys_need_the_same_mask_key() {
    let fixture = fixture();
    fixture.replace(
        "contracts/order.contract",
        "  id  int64  @required @range(min=0)\n",
        "  @key(id)\n  id  string  @required @mask(hash)\n",
    );
    let sink = "  @sink(type=delta, path=\"out/one\", contract=Order, mode=merge)\n";
    fixture.write(
        "features/orders.dsl",
        format!("{}{sink}", FEATURE.split("  @sink").next().unwrap()),
    );
    for name in ["in/a.csv", "in/b.csv"] {
        fixture.write(name, "id\nann\n");
        fixture.run_all().succeeds();
    }
    std::fs::remove_dir_all(fixture.path(".runi")).unwrap();
    fixture.write("in/c.csv", "id\nann\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["masked with a different key"]);
    assert_eq!(fixture.table("out/one").len(), 1);
}

#[test]
fn a_total_counts_the_same_inputs_once() {
    for (kind, path) in [("csv", "out/total.csv"), ("delta", "out/total")] {
        let fixture = fixture();
        let rest = format!(
            "  @source(type=previous, sink=total, contract=Order) as known\n  @step(name=Sum)\n    \
             @do  select coalesce(sum(id), 0) as id from (select id from orders union all select id from known)\n  \
             @sink(type={kind}, path=\"{path}\", contract=Order, name=total)\n"
        );
        fixture.write(
            "features/orders.dsl",
            FEATURE
                .split("  @sink")
                .next()
                .unwrap()
                .replace(", since=last", "")
                + &rest,
        );
        let total = |id: usize, request: RunRequest<'_>| {
            fixture.write("in/a.csv", format!("id\n{id}\n"));
            request.run().succeeds();
            number(&fixture.table(path)[0], "id").unwrap()
        };
        assert_eq!(
            [
                total(3, fixture.request()),
                total(3, fixture.request()),
                total(3, fixture.request()),
                total(4, fixture.request()),
                total(4, fixture.request().force()),
                total(4, fixture.request().full_refresh())
            ],
            [3.0, 3.0, 3.0, 7.0, 7.0, 4.0],
            "{kind}"
        );
    }
}

#[test]
fn no_change_of_a_scenario_or_a_command_adds_rows_twice() {
    let fixture = fixture();
    for id in 0..2 {
        arrive(&fixture, id);
        run(&fixture);
    }
    fixture.request().force().run().succeeds();
    fixture.request().full_refresh().run().succeeds();
    fixture.replace("features/orders.dsl", "name=two", "name=second");
    arrive(&fixture, 2);
    run(&fixture);
    assert_eq!(sizes(&fixture), [3; 3]);
}

#[test]
fn rows_by_column_are_not_read_again_as_files_or_dropped() {
    let fixture = fixture();
    fixture.replace("features/orders.dsl", "since=last", "since=id");
    for id in 0..2 {
        fixture.write(&format!("in/{id}.csv"), format!("id\n{id}\n"));
        run(&fixture);
    }
    fixture.replace("features/orders.dsl", "since=id", "since=last");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0846", "another `since=`"]);
    fixture.replace("features/orders.dsl", "since=last", "since=id");
    lose_commit(&fixture, "two");
    std::fs::rename(fixture.path("in/1.csv"), fixture.path("in/2.csv")).unwrap();
    fixture.write("in/2.csv", "id\n2\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E1801", "some rows are gone"]);
}

#[test]
fn a_first_commit_can_be_lost_and_a_restore_leaves_the_quarantine() {
    let fixture = fixture();
    arrive(&fixture, 0);
    run(&fixture);
    lose_commit(&fixture, "two");
    for id in 1..4 {
        arrive(&fixture, id);
        run(&fixture);
    }
    assert_eq!(sizes(&fixture), [4; 3]);
    for (table, version) in [("out/one", 1), ("out/two", 0)] {
        fixture.maintain(table, MaintenanceTask::Restore(version));
    }
    run(&fixture);
    assert_eq!(sizes(&fixture), [4, 4, 6]);
}

#[test]
fn a_vacuum_keeps_the_checkpoints_of_recent_versions() {
    let fixture = fixture();
    for id in 0..3 {
        arrive(&fixture, id);
        run(&fixture);
    }
    for table in TABLES.map(|table| format!("out/{table}")) {
        fixture.maintain(&table, MaintenanceTask::Vacuum(None));
        fixture.maintain(&table, MaintenanceTask::Restore(0));
    }
    run(&fixture);
    assert_eq!(sizes(&fixture), [3; 3]);
}

#[test]
fn a_foreign_restore_rewinds_the_checkpoint() {
    let fixture = fixture();
    for id in 0..2 {
        arrive(&fixture, id);
        run(&fixture);
    }
    let last = fixture.json_lines("out/one/_delta_log/00000000000000000001.json");
    let path = &last.iter().find_map(|action| action.get("add")).unwrap()["path"];
    let info = serde_json::json!({ "commitInfo": { "timestamp": 0, "operation": "RESTORE", "operationParameters": { "version": "0" } } });
    let removal = serde_json::json!({ "remove": { "path": path, "dataChange": true, "deletionTimestamp": 0 } });
    fixture.write(
        "out/one/_delta_log/00000000000000000002.json",
        format!("{info}\n{removal}\n"),
    );
    arrive(&fixture, 2);
    run(&fixture);
    assert_eq!(sizes(&fixture), [3; 3]);
}

#[test]
fn a_batch_whose_rows_have_changed_is_not_replaced() {
    for new in ["since=last", "since=id", "stream=true"] {
        let fixture = fixture();
        fixture.replace("features/orders.dsl", "since=last", new);
        arrive(&fixture, 0);
        run(&fixture);
        fixture.write("in/1.csv", "id\n1\n2\n");
        run(&fixture);
        lose_commit(&fixture, "two");
        fixture.write("in/1.csv", "id\n3\n4\n");
        fixture
            .run_all()
            .fails()
            .errors_contain(&["`runi run load --accept-gaps`"]);
        let report = fixture
            .request()
            .select("load")
            .accept_gaps()
            .run()
            .succeeds();
        let mut notes = report.records.iter().flat_map(|record| &record.drift);
        assert!(
            notes.any(|note| note.message.contains("left out of `two`")),
            "{new}"
        );
        arrive(&fixture, 5);
        run(&fixture);
        // Only a cursor can tell which rows of a rewritten file are new.
        let read_again = if new == "since=id" { 2 } else { 0 };
        assert_eq!(
            sizes(&fixture)[..2],
            [4 + read_again, 2 + read_again],
            "{new}"
        );
    }
}

/// Two merges, of which `two` has missed the batch with the IDs 2 and 3.
fn merges_after_a_lost_commit(since: &str) -> Fixture {
    let fixture = fixture();
    fixture.write(
        "contracts/order.contract",
        "Contract: Order\n  @key(id)\n  id int64 @required\n  n int64 @required\n",
    );
    let feature = FEATURE
        .replace("since=last", since)
        .replace("Order, mode=append", "Order, mode=merge");
    fixture.write("features/orders.dsl", feature);

    for rows in ["1,1\n", "1,1\n2,2\n3,3\n"] {
        fixture.write("in/a.csv", format!("id,n\n{rows}"));
        run(&fixture);
    }
    lose_commit(&fixture, "two");
    fixture
}

#[test]
fn a_merge_does_not_skip_a_batch_whose_rows_are_gone() {
    for since in ["since=last", "since=id", "since=n"] {
        let fixture = merges_after_a_lost_commit(since);
        fixture.write("in/a.csv", "id,n\n1,1\n3,3\n4,4\n");
        fixture.run_all().fails().errors_contain(&["E1801"]);
        assert_eq!(sizes(&fixture)[..2], [3, 1], "{since}");

        fixture.request().accept_gaps().run().succeeds();
        assert_eq!(sizes(&fixture)[..2], [4, 3], "{since}");
    }
}

#[test]
fn a_merge_catches_up_with_newer_versions_of_a_missed_batch() {
    let fixture = merges_after_a_lost_commit("since=n");
    fixture.write("in/a.csv", "id,n\n1,1\n2,4\n3,3\n");
    run(&fixture);
    assert_eq!(sizes(&fixture)[..2], [3, 3]);
}

#[test]
fn a_late_row_does_not_hide_one_that_is_gone() {
    for (rows, failure, size) in [("7\n9", Some(ErrorCategory::Data), 3), ("5\n7\n9", None, 4)] {
        let fixture = fixture();
        fixture.replace("features/orders.dsl", "since=last", "since=id");
        arrive(&fixture, 0);
        run(&fixture);
        fixture.write("in/1.csv", "id\n5\n9\n");
        run(&fixture);
        lose_commit(&fixture, "two");
        fixture.write("in/1.csv", format!("id\n{rows}\n"));
        assert_eq!(fixture.run_all().failure, failure);
        assert_eq!(fixture.table("out/one").len(), size);
    }
}

#[test]
fn a_row_that_returns_is_not_added_again() {
    let fixture = fixture();
    fixture.replace("features/orders.dsl", "since=last", "since=id");
    for id in [100, 50, 100] {
        fixture.write("in/export.csv", format!("id\n{id}\n"));
        run(&fixture);
    }
    assert_eq!(sizes(&fixture), [2, 2, 0]);
}

#[test]
fn the_checkpoint_of_a_column_is_not_used_for_another_table() {
    let fixture = fixture();
    arrive(&fixture, 7);
    run(&fixture);
    let source = r#"@source(type=delta, path="out/one", contract=Order, since=id) as orders"#;
    let sink = r#"@sink(type=delta, path="out/copy", contract=Order, mode=append)"#;
    fixture.write(
        "features/copy.dsl",
        format!("Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n"),
    );
    run(&fixture);
    fixture.replace("features/orders.dsl", "out/two", "other/one");
    std::fs::create_dir(fixture.path("other")).unwrap();
    std::fs::rename(fixture.path("out/two"), fixture.path("other/one")).unwrap();
    fixture.replace("features/copy.dsl", "out/one", "other/one");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0846", "is not the table"]);
    fixture
        .request()
        .select("copy")
        .accept_gaps()
        .run()
        .succeeds();
    run(&fixture);
    assert_eq!(fixture.table("out/copy").len(), 1);
}

#[test]
fn a_reader_is_told_that_a_vacuum_has_deleted_its_new_files() {
    let fixture = fixture();
    let source = r#"@source(type=delta, path="out/one", contract=Order, since=last) as orders"#;
    let sink = r#"@sink(type=delta, path="out/copy", contract=Order, mode=append)"#;
    fixture.write(
        "features/copy.dsl",
        format!("Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n"),
    );
    arrive(&fixture, 0);
    run(&fixture);
    arrive(&fixture, 1);
    fixture.run_scenario("load").succeeds();
    fixture.maintain("out/one", MaintenanceTask::Compact);
    fixture.maintain("out/one", MaintenanceTask::Vacuum(Some(Duration { ms: 0 })));
    fixture
        .run_scenario("copy")
        .fails()
        .errors_contain(&["a vacuum has deleted them", "before that reload"]);
}

#[test]
fn a_gap_is_only_left_if_a_table_cannot_catch_up() {
    for new in ["since=last", "since=id", "stream=true"] {
        let fixture = fixture();
        fixture.replace("features/orders.dsl", "since=last", new);
        for id in 0..2 {
            arrive(&fixture, id);
            run(&fixture);
        }
        lose_commit(&fixture, "two");
        fixture.write("in/1.csv", "id\n1\n-1\n2\n");
        fixture.request().accept_gaps().run().succeeds();
        assert_eq!(sizes(&fixture)[..2], [3, 3], "{new}");
        for id in 3..5 {
            arrive(&fixture, id);
            run(&fixture);
        }
        (0..2).for_each(|_| lose_commit(&fixture, "two"));
        fixture
            .run_all()
            .fails()
            .errors_contain(&["has other batches"]);
        arrive(&fixture, 5);
        fixture.request().accept_gaps().run().succeeds();
        run(&fixture);
        assert_eq!(sizes(&fixture)[..2], [6, 4], "{new}");
    }
}

#[test]
fn a_gap_after_a_partial_full_refresh_adds_no_row_twice() {
    for new in ["since=last", "since=id", "stream=true"] {
        let fixture = fixture();
        fixture.replace("features/orders.dsl", "since=last", new);
        for id in 0..3 {
            arrive(&fixture, id);
            run(&fixture);
        }

        arrive(&fixture, 3);
        fixture.request().full_refresh().run().succeeds();
        lose_commit(&fixture, "two");

        arrive(&fixture, 4);
        fixture.request().accept_gaps().run().succeeds();
        assert_eq!(sizes(&fixture)[..2], [5, 4], "{new}");
    }
}

#[test]
fn a_stream_notices_a_file_that_is_replaced_within_the_same_second() {
    let fixture = fixture();
    fixture.replace("features/orders.dsl", "since=last", "stream=true");
    arrive(&fixture, 1);
    run(&fixture);
    fixture.write("in/1.csv", "id\n2\n-1\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["`in/1.csv` has changed"]);
}

#[test]
fn a_table_is_not_read_as_files() {
    let fixture = fixture();
    arrive(&fixture, 1);
    run(&fixture);
    fixture.replace(
        "features/orders.dsl",
        r#"type=csv, path="in/**/*.csv""#,
        r#"type=parquet, path="in/table""#,
    );
    std::fs::rename(fixture.path("out/one"), fixture.path("in/table")).unwrap();
    std::fs::remove_dir_all(fixture.path("out")).unwrap();
    fixture
        .run_all()
        .fails()
        .errors_contain(&["write `type=delta`"]);
}
