//! Downstream scenarios depend on the rows of a dataset, and not on where it was computed.

use super::super::support::{Executors, Fixture};
use std::fmt::Write as _;

const ROWS: usize = 600;
const SPLIT_BYTES: u64 = 2 << 10;
const INPUT: &str = "in/items.csv";

const CONTRACT: &str = "Contract: Item
  @version(1.0.0)
  @owner(tests)

  id     int64   @required
  shelf  int64   @required
  note   string
";

const APPEND: &str = r#"type=delta, path="out/log", mode=append"#;
const COPY: &str = r#"type=csv, path="out/copy.csv""#;

/// One scenario applies `step` and writes to `location`. Another copies that to `target`.
fn chain(step: &str, location: &str, layout: &str, target: &str) -> Fixture {
    let feature = format!(
        r#"Feature: Items

Scenario: Up
  @source(type=csv, path="{INPUT}", contract=Item) as items
  @step(name=Prepare)
    @do {step}
  @sink({location}{layout})

Scenario: Down
  @source({location}, contract=Item) as items
  @sink({target})
"#
    );
    Fixture::new(&[
        ("contracts/item.contract", CONTRACT),
        ("features/items.dsl", feature.as_str()),
    ])
}

fn items(rows: usize, note: &str) -> String {
    let mut text = "id,shelf,note\n".to_owned();
    for id in 0..rows {
        writeln!(text, "{id},{},{note}", id % 3).unwrap();
    }
    text
}

fn assert_snapshots_are_appended_once(location: &str, layout: &str) {
    let executors = Executors::start(2, SPLIT_BYTES);
    let fixture = chain("note = 'same'", location, layout, APPEND);

    fixture.write(INPUT, items(ROWS, "a"));
    fixture.run_all().succeeds();
    fixture.write(INPUT, items(ROWS, "b"));
    fixture.request().on(&executors).run().succeeds();
    assert_eq!(fixture.table("out/log").len(), ROWS);

    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), ROWS);

    fixture.write(INPUT, items(ROWS + 1, "b"));
    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), 2 * ROWS + 1);
}

#[test]
fn the_same_rows_in_a_file_are_appended_once() {
    assert_snapshots_are_appended_once(r#"type=parquet, path="out/items.parquet""#, "");
}

#[test]
fn the_same_rows_in_a_table_are_appended_once() {
    for layout in ["", ", partition=shelf"] {
        assert_snapshots_are_appended_once(r#"type=delta, path="out/items""#, layout);
    }
}

#[test]
fn the_same_rows_in_a_merged_table_are_appended_once() {
    let location = r#"type=delta, path="out/items""#;
    assert_snapshots_are_appended_once(location, ", key=id, mode=merge");
}

#[test]
fn an_edit_that_tells_two_inputs_apart_keeps_the_batch_of_the_first() {
    for (location, layout) in [
        (r#"type=csv, path="out/items.csv""#, ""),
        (r#"type=delta, path="out/items""#, ""),
        (r#"type=delta, path="out/items""#, ", key=id, mode=merge"),
    ] {
        let fixture = chain("shelf = least(shelf, 10)", location, layout, APPEND);
        for shelf in [10, 20] {
            fixture.write(INPUT, format!("id,shelf,note\n1,{shelf},a\n"));
            fixture.run_all().succeeds();
        }
        assert_eq!(fixture.table("out/log").len(), 1, "{location}{layout}");

        // The second edit only corrects the batch that the first one has added.
        for (before, after) in [("10)", "15)"), ("15)", "99)")] {
            fixture.replace("features/items.dsl", before, after);
            fixture.run_all().succeeds();
            assert_eq!(fixture.table("out/log").len(), 2, "{location}{layout}");
        }
    }
}

#[test]
fn an_edit_that_lets_a_filtered_input_through_adds_a_batch() {
    for layout in [", mode=append", ", key=id, mode=merge"] {
        let location = r#"type=delta, path="out/items""#;
        let fixture = chain("keep where shelf < 15", location, layout, APPEND);
        for row in ["1,10,a", "2,20,a"] {
            fixture.write(INPUT, format!("id,shelf,note\n{row}\n"));
            fixture.run_all().succeeds();
        }
        assert_eq!(fixture.table("out/log").len(), 1, "{layout}");

        // The first snapshot has one row, and the second has both.
        for (before, after) in [("< 15", "< 25"), ("< 25", "< 99")] {
            fixture.replace("features/items.dsl", before, after);
            fixture.run_all().succeeds();
            assert_eq!(fixture.table("out/log").len(), 3, "{layout}");
        }
    }
}

#[test]
fn a_table_with_other_partition_values_is_a_new_batch() {
    let location = r#"type=delta, path="out/items""#;
    let fixture = chain("note = 'same'", location, ", partition=shelf", APPEND);

    for shelf in [1, 2] {
        fixture.write(INPUT, format!("id,shelf,note\n1,{shelf},a\n"));
        fixture.run_all().succeeds();
        assert_eq!(fixture.table("out/log").len(), shelf);
    }
}

#[test]
fn a_stable_order_of_rows_is_part_of_their_version() {
    let executors = Executors::start(2, SPLIT_BYTES);
    let step = "keep where now() > timestamp '2000-01-01 00:00:00'";
    let fixture = chain(step, r#"type=csv, path="out/items.csv""#, "", COPY);
    let version = || {
        // The first line is a checksum.
        let lines = fixture.lines("out/_runi/items.csv.state");
        let state: serde_json::Value = serde_json::from_str(&lines[1]).unwrap();
        state["data_version"].as_str().unwrap().to_owned()
    };

    let mut versions = Vec::new();
    for rows in ["1,1,a\n2,1,a\n", "2,1,a\n1,1,a\n"] {
        fixture.write(INPUT, format!("id,shelf,note\n{rows}"));
        fixture
            .request()
            .select("up")
            .on(&executors)
            .run()
            .succeeds();
        versions.push(version());
    }
    assert_ne!(versions[0], versions[1]);
}

/// A workspace with the lines of the scenarios `up` and `down`. `Unique` keeps the last row per ID.
fn scenarios(up: &[&str], down: &[&str]) -> Fixture {
    let unique = CONTRACT
        .replace("Item", "Unique")
        .replace("(tests)\n", "(tests)\n  @key(id, duplicates=keep_last)\n");
    let feature = format!(
        "Feature: Items\n\nScenario: Up\n  {}\n\nScenario: Down\n  {}\n",
        up.join("\n  "),
        down.join("\n  ")
    );

    Fixture::new(&[
        ("contracts/item.contract", CONTRACT),
        ("contracts/unique.contract", unique.as_str()),
        ("features/items.dsl", feature.as_str()),
    ])
}

const READ_INPUT: &str = r#"@source(type=csv, path="in/items.csv", contract=Item) as items"#;
const READ_TABLE: &str = r#"@source(type=delta, path="out/items", contract=Item) as items"#;
const WRITE_LOG: &str = r#"@sink(type=delta, path="out/log", mode=append)"#;

#[test]
fn another_stable_order_of_rows_is_a_new_batch() {
    let up = [READ_INPUT, r#"@sink(type=csv, path="out/items.csv")"#];
    let read = r#"@source(type=csv, path="out/items.csv", contract=Unique) as items"#;
    let fixture = scenarios(&up, &[read, WRITE_LOG]);

    for (rows, batches) in [("1,1,a\n1,1,b\n", 1), ("1,1,b\n1,1,a\n", 2)] {
        fixture.write(INPUT, format!("id,shelf,note\n{rows}"));
        fixture.run_all().succeeds();
        assert_eq!(fixture.table("out/log").len(), batches);
    }
}

/// Loads two batches with `sink`, and retries the second one. The table then has `rows` rows.
fn assert_retries_are_appended_once(sink: &str, rows: usize) {
    let executors = Executors::start(2, SPLIT_BYTES);
    let fixture = scenarios(&[READ_INPUT, sink], &[READ_TABLE, WRITE_LOG]);

    fixture.write(INPUT, items(1, "a"));
    fixture.run_scenario("up").succeeds();
    fixture.write(INPUT, items(ROWS, "b"));
    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), rows);

    fixture.request().force().on(&executors).run().succeeds();
    assert_eq!(fixture.table("out/log").len(), rows);

    fixture.request().select("up").force().run().succeeds();
    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), rows);

    // A retry must not hide the new batch before it.
    fixture.write(INPUT, items(ROWS, "c"));
    fixture.run_scenario("up").succeeds();
    fixture.request().force().on(&executors).run().succeeds();
    let added = fixture.table("out/items").len();
    assert_eq!(fixture.table("out/log").len(), rows + added);
}

#[test]
fn a_retried_merge_is_appended_once() {
    assert_retries_are_appended_once(MERGE_TABLE, ROWS);
}

#[test]
fn a_retried_append_is_appended_once() {
    let sink = r#"@sink(type=delta, path="out/items", mode=append)"#;
    assert_retries_are_appended_once(sink, ROWS + 1);
}

#[test]
fn a_retried_interval_is_appended_once() {
    let executors = Executors::start(2, SPLIT_BYTES);
    let up = [
        "@interval(day)",
        r#"@source(type=csv, path="in/${start}.csv", contract=Item) as items"#,
        r#"@sink(type=delta, path="out/items", mode=append)"#,
    ];
    let fixture = scenarios(&up, &[READ_TABLE, WRITE_LOG]);
    let (first, last) = ("2024-01-01", "2024-01-02");
    for day in [first, last] {
        fixture.write(&format!("in/{day}.csv"), items(ROWS, day));
    }

    let backfill = || fixture.request().select("up").backfill(first, last);
    backfill().run().succeeds();
    fixture.run_scenario("down").succeeds();

    backfill().force().on(&executors).run().succeeds();
    fixture.run_scenario("down").succeeds();
    assert_eq!(fixture.table("out/log").len(), 2 * ROWS);
}

const MERGE_TABLE: &str = r#"@sink(type=delta, path="out/items", key=id, mode=merge)"#;
const KEEP_ALL: &str = "@step(name=Filter)\n    @do keep where id >= 0";

#[test]
fn an_edit_of_an_incremental_dataset_replaces_the_last_batch() {
    let directory = r#"type=parquet, path="out/items/""#;
    let table = r#"type=delta, path="out/items""#;

    for (location, mode) in [
        (table, "mode=append"),
        (directory, "partition=shelf, mode=replace"),
    ] {
        let sink = format!("@sink({location}, {mode})");
        let source = format!("@source({location}, contract=Item) as items");
        let fixture = scenarios(&[READ_INPUT, KEEP_ALL, &sink], &[&source, WRITE_LOG]);

        // This row stays in the dataset, so that no load has written all of its files.
        fixture.write(INPUT, "id,shelf,note\n1000,7,a\n");
        fixture.run_scenario("up").succeeds();
        fixture.write(INPUT, items(6, "b"));
        fixture.run_all().succeeds();
        assert_eq!(fixture.table("out/log").len(), 7, "{mode}");

        fixture.replace("features/items.dsl", "id >= 0", "id >= 1");
        fixture.run_all().succeeds();
        assert_eq!(fixture.table("out/log").len(), 6, "{mode}");

        fixture.write(INPUT, items(6, "c"));
        fixture.run_scenario("up").succeeds();
        fixture.run_scenario("down").succeeds();
        let added = if location == table { 11 } else { 6 };
        assert_eq!(fixture.table("out/log").len(), 6 + added, "{mode}");
    }
}

#[test]
fn a_rebuilt_table_is_appended_once() {
    let executors = Executors::start(2, SPLIT_BYTES);
    let fixture = scenarios(&[READ_INPUT, MERGE_TABLE], &[READ_TABLE, WRITE_LOG]);
    fixture.write(INPUT, items(ROWS, "a"));
    fixture.run_all().succeeds();

    std::fs::remove_dir_all(fixture.path("out/items")).unwrap();
    fixture.request().on(&executors).run().succeeds();
    assert_eq!(fixture.table("out/log").len(), ROWS);
}

#[test]
fn an_edit_passes_through_an_overwrite() {
    let up = [
        READ_INPUT,
        KEEP_ALL,
        r#"@sink(type=delta, path="out/items", mode=append)"#,
    ];
    let down = [
        READ_TABLE,
        r#"@sink(type=csv, path="out/copy.csv")"#,
        "\nScenario: Archive",
        r#"@source(type=csv, path="out/copy.csv", contract=Item) as items"#,
        WRITE_LOG,
    ];
    let fixture = scenarios(&up, &down);

    fixture.write(INPUT, "id,shelf,note\n1000,7,a\n");
    fixture.run_scenario("up").succeeds();
    fixture.write(INPUT, items(6, "b"));
    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), 7);

    fixture.replace("features/items.dsl", "id >= 0", "id >= 1");
    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), 6);
}

#[test]
fn a_batch_that_only_differs_in_its_deletes_is_new() {
    let directory = r#"type=parquet, path="out/items/""#;
    let table = r#"type=delta, path="out/items""#;
    let keep = "@step(name=Filter)\n    @do keep where note <> 'gone'";

    for (location, step, mode) in [
        (
            table,
            KEEP_ALL,
            r#"key=id, mode=merge, delete="note = 'gone'""#,
        ),
        (directory, keep, "partition=shelf, mode=replace"),
    ] {
        let sink = format!("@sink({location}, {mode})");
        let source = format!("@source({location}, contract=Item) as items");
        let fixture = scenarios(&[READ_INPUT, step, &sink], &[&source, WRITE_LOG]);

        for (rows, total) in [
            ("1,1,a\n2,2,a\n3,3,a\n", 3),
            ("1,1,a\n2,2,gone\n", 5),
            ("1,1,a\n3,3,gone\n", 6),
        ] {
            fixture.write(INPUT, format!("id,shelf,note\n{rows}"));
            fixture.run_all().succeeds();
            assert_eq!(fixture.table("out/log").len(), total, "{mode}");
        }
    }
}

#[test]
fn a_running_total_with_earlier_inputs_is_a_new_batch() {
    let up = [
        READ_INPUT,
        "@source(type=previous, sink=total, contract=Item) as earlier",
        "@step(name=Add)\n    @do select * from items union all select * from earlier",
        r#"@sink(total, type=delta, path="out/items", contract=Item)"#,
    ];
    let fixture = scenarios(&up, &[READ_TABLE, WRITE_LOG]);

    fixture.write(INPUT, items(3, "a"));
    fixture.run_all().succeeds();
    fixture.write(INPUT, items(1, "b"));
    fixture.run_scenario("up").succeeds();

    fixture.write(INPUT, items(3, "a"));
    fixture.run_all().succeeds();
    assert_eq!(fixture.table("out/log").len(), 3 + 7);
}

#[test]
fn an_edit_of_intervals_in_hive_directories_replaces_the_last_batch() {
    let up = [
        "@interval(day)",
        r#"@source(type=csv, path="in/${start}.csv", contract=Item) as items"#,
        KEEP_ALL,
        r#"@sink(type=parquet, path="out/items/day=${start}/items.parquet")"#,
    ];
    let read = r#"@source(type=parquet, path="out/items/*/*.parquet", contract=Item) as items"#;
    let fixture = scenarios(&up, &[read, WRITE_LOG]);
    let (first, last) = ("2024-01-01", "2024-01-02");
    for day in [first, last] {
        fixture.write(&format!("in/{day}.csv"), items(3, day));
    }
    let load = || {
        let backfill = fixture.request().select("up").backfill(first, last);
        backfill.force().run().succeeds();
        fixture.run_scenario("down").succeeds();
        fixture.table("out/log").len()
    };
    assert_eq!(load(), 6);

    fixture.replace("features/items.dsl", "id >= 0", "id >= 1");
    assert_eq!(load(), 4);

    fixture.write(&format!("in/{last}.csv"), items(3, "corrected"));
    assert_eq!(load(), 8);
}
