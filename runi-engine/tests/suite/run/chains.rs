//! A cursor on a dataset that Runi writes notices the rows that are written below its mark.

use super::support::{Fixture, counts};

const FEATURE: &str = "features/chain.dsl";

/// How `up` reads its files, and the mode of its sink.
type Upstream = (&'static str, &'static str);

const MERGES_NEW_FILES: Upstream = (", since=last", ", mode=merge");
const OVERWRITES: Upstream = ("", "");

/// A cursor of each type. They all have an overlap of less than two days, or of one value.
const CURSORS: [&str; 3] = ["since=at", "since=day", "since=id, lookback=1"];

fn chain((since, upstream_mode): Upstream, cursor: &str, mode: &str) -> Fixture {
    let contract = "Contract: Item\n  @key(id)\n  id int64 @required\n  \
                    at timestamp(UTC) @required\n  day date @required\n  v int64 @required\n";
    let feature = format!(
        r#"Feature: Chain

Scenario: Up
  @source(type=csv, path="in/*.csv", contract=Item{since}) as src
  @step(name=Scale)
    @do  v = v * 1
  @sink(type=delta, path="out/staged", contract=Item{upstream_mode})

Scenario: Down
  @source(type=delta, path="out/staged", contract=Item, {cursor}) as staged
  @sink(type=delta, path="out/mart", contract=Item, mode={mode})
"#
    );
    Fixture::new(&[("contracts/item.contract", contract), (FEATURE, &feature)])
}

/// Adds a file with the row of this day in January, whose ID and value are the day.
fn deliver(fixture: &Fixture, day: u32) {
    let date = format!("2026-01-{day:02}");
    let rows = format!("id,at,day,v\n{day},{date}T12:00:00Z,{date},{day}\n");
    fixture.write(&format!("in/{day}.csv"), rows);
}

#[track_caller]
fn load(fixture: &Fixture, days: &[u32]) {
    for day in days {
        deliver(fixture, *day);
        fixture.run_all().succeeds();
    }
}

/// The sorted values in the table of the reader.
fn values(fixture: &Fixture) -> Vec<i64> {
    let rows = fixture.table("out/mart");
    let mut values: Vec<i64> = rows
        .iter()
        .map(|row| row["v"].as_ref().unwrap().parse().unwrap())
        .collect();
    values.sort_unstable();
    values
}

/// How many rows the cursor has delivered in its last run.
fn delivered(fixture: &Fixture) -> u64 {
    let records = fixture.records();
    let record = records.iter().rfind(|record| record.slug == "down");
    counts(record.unwrap(), "staged#since")[1]
}

#[test]
fn a_merge_goes_back_only_as_far_as_the_late_rows() {
    for cursor in CURSORS {
        let fixture = chain(MERGES_NEW_FILES, cursor, "merge");
        load(&fixture, &[1, 20]);
        assert_eq!(delivered(&fixture), 1, "{cursor}");

        // The reader also misses the commit after the late one.
        deliver(&fixture, 10);
        fixture.run_scenario("up").succeeds();
        load(&fixture, &[24]);
        assert_eq!(values(&fixture), [1, 10, 20, 24], "{cursor}");
        assert_eq!(delivered(&fixture), 3, "{cursor}");

        load(&fixture, &[28]);
        assert_eq!(delivered(&fixture), 1, "{cursor}");
    }
}

#[test]
fn a_merge_follows_a_full_refresh_that_changes_only_old_rows() {
    let fixture = chain(MERGES_NEW_FILES, "since=at", "merge");
    load(&fixture, &[1, 20]);

    fixture.replace(FEATURE, "v * 1", "greatest(v, 5)");
    fixture
        .request()
        .select("up")
        .full_refresh()
        .run()
        .succeeds();
    fixture.run_scenario("down").succeeds();
    assert_eq!(values(&fixture), [5, 20]);
}

#[test]
fn an_append_fails_only_if_the_rows_below_its_mark_have_changed() {
    for upstream in [MERGES_NEW_FILES, OVERWRITES] {
        let fixture = chain(upstream, "since=at", "append");
        load(&fixture, &[1, 15, 20]);
        assert_eq!(values(&fixture), [1, 15, 20]);

        deliver(&fixture, 10);
        fixture
            .run_all()
            .fails()
            .errors_contain(&["E0847", "runi run down --full-refresh"]);
        assert_eq!(values(&fixture), [1, 15, 20]);

        fixture
            .request()
            .select("down")
            .full_refresh()
            .run()
            .succeeds();
        load(&fixture, &[24]);
        assert_eq!(values(&fixture), [1, 10, 15, 20, 24]);
    }
}

#[test]
fn an_append_notices_that_an_old_row_has_another_value() {
    let fixture = chain(OVERWRITES, "since=at", "append");
    load(&fixture, &[1, 20]);

    fixture.replace(FEATURE, "v * 1", "greatest(v, 5)");
    fixture.run_all().fails().errors_contain(&["E0847"]);

    fixture
        .request()
        .select("down")
        .accept_gaps()
        .run()
        .succeeds();
    load(&fixture, &[24]);
    assert_eq!(values(&fixture), [1, 20, 24]);
}
