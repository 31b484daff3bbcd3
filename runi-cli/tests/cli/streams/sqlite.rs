//! Streams that write to SQLite beside other sinks.

use super::{COUNT, INVALID, arrive, quarantined, space};
use crate::support::{Space, number};

const WINDOW: &str = "@window(1m, on=at, idle=0s, late=update, lateness=2m)";
const TABLE: &str = r#"@sink(type=delta, path="out/table", mode=replace, by=window_start)"#;

const SHOW: &str = r#"Feature: Show

Scenario: Show
  @source(type=sqlite, path="out/shop.db", table=counts, contract=Count) as counts
  @sink(type=csv, path="out/shown.csv")
"#;

/// The column `n`, in the order of the windows.
fn counts(space: &Space, table: &str) -> Vec<u64> {
    let mut rows = space.table(table);
    rows.sort_by_key(|row| row["window_start"].clone());
    rows.iter()
        .map(|row| number(row, "n").unwrap() as u64)
        .collect()
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn late_rows_replace_their_windows_until_these_are_final() {
    let database = r#"@sink(type=sqlite, path="out/shop.db", table=counts, contract=Count, mode=replace, by=window_start)"#;
    let space = space(&[
        WINDOW,
        &format!("{COUNT} having count(*) <> 3"),
        TABLE,
        database,
        INVALID,
    ]);
    space.write(
        "contracts/count.contract",
        "Contract: Count\n  @key(window_start)\n  window_start  timestamp(UTC)  @required\n  n  int64  @required\n",
    );
    space.replace(
        "contracts/event.contract",
        "Contract: Event\n",
        "Contract: Event\n  @key(id, at, duplicates=keep_first)\n",
    );
    space.write("features/show.dsl", SHOW);
    // The seconds of the new events, then the counts and the number of quarantined rows.
    let steps: [(&[u64], &[u64], usize); 5] = [
        (&[1, 61, 121], &[1, 1], 0),
        (&[1, 2], &[2, 1], 0),
        (&[3, 62], &[2], 0),
        (&[4, 181], &[4, 2, 1], 1),
        (&[5, 63], &[4, 1], 2),
    ];
    let mut runs = Vec::new();
    for (at, (seconds, expected, invalid)) in steps.into_iter().enumerate() {
        arrive(&space, &at.to_string(), seconds);
        runs.extend(space.runi(&["run", "--format", "json"]).exits(0).runs());
        assert_eq!(
            [counts(&space, "out/table"), counts(&space, "out/shown.csv")],
            [expected, expected],
            "step {at}"
        );
        assert_eq!(
            quarantined(&space, "out/invalid").len(),
            invalid,
            "step {at}"
        );
    }
    let files = space.contents("out/table");
    space.runi(&["run", "stream"]).exits(0);
    assert_eq!(space.contents("out/table"), files);

    let feature = space.text("features/stream.dsl");
    space.replace("features/stream.dsl", ", late=update, lateness=2m", "");
    space
        .runi(&["run", "stream"])
        .exits(1)
        .stderr_has(&["E1802", "`late=update`"]);
    space.write("features/stream.dsl", feature);

    runs.extend(
        space
            .runi(&["run", "stream", "--close", "--format", "json"])
            .exits(0)
            .runs(),
    );
    assert_eq!(counts(&space, "out/table"), [4, 1, 1]);
    let stages = runs
        .iter()
        .flat_map(|run| run["stages"].as_array().unwrap())
        .filter(|stage| stage["name"] == "events");
    let sum = |count: &str| {
        stages
            .clone()
            .map(|stage| stage[count].as_u64().unwrap())
            .sum::<u64>()
    };
    assert_eq!((sum("in"), sum("quarantined")), (10, 1));
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn a_renamed_stream_does_not_add_its_rows_again() {
    for sink in [
        r#"@sink(type=delta, path="out/table", mode=append)"#,
        r#"@sink(type=json, path="out/table", mode=append)"#,
        r#"@sink(type=sqlite, path="out/a.db", table=t, mode=append)"#,
    ] {
        let space = space(&[sink]);
        arrive(&space, "a", &[1, 2]);
        space.runi(&["run"]).exits(0);
        space.replace("features/stream.dsl", "Scenario: Stream", "Scenario: Other");
        // With other code, an output cannot be sure that it is the same stream.
        space.replace("features/stream.dsl", " as events", " as renamed");
        let expected = ["E0841", "`runi run other --adopt`"];
        space.runi(&["run"]).exits(1).stderr_has(&expected);
        std::fs::remove_dir_all(space.path("out")).unwrap();
        space.runi(&["run"]).exits(0);
    }
}
