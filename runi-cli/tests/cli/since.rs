//! Sources with `since=`: each run reads only what is new.

use crate::support::Space;

fn space(source: &str, sink: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/order.contract",
        "Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n  @key(id)\n\n  id  int64  @required\n  at  timestamp\n  amount  int64\n",
    );
    space.write(
        "features/orders.dsl",
        format!(
            "Feature: Orders\n\nScenario: Load\n  @source({source}, contract=Order) as orders\n  \
             @sink(type=delta, path=\"out/orders\", contract=Order, {sink})\n\n\
             Scenario: List\n  @source(type=delta, path=\"out/orders\", contract=Order) as orders\n  \
             @step(name=Sorted)\n    @do  select id, amount from orders order by id, amount\n  @sink(type=csv, path=\"out/list.csv\")\n"
        ),
    );
    space
}

#[track_caller]
fn load(space: &Space, rows: &str) -> String {
    space.write("in/orders.csv", format!("id,at,amount\n{rows}"));
    space.runi(&["run"]).exits(0);
    space.text("out/list.csv").replace("id,amount\n", "")
}

const FIRST: &str = "1,2026-01-01T10:00:00,10\n2,2026-01-02T10:00:00,20\n";

#[test]
fn a_column_tells_which_rows_are_new() {
    let space = space("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
    // The first row has changed, but its time has not.
    let grown = FIRST.replace(",10\n", ",11\n") + "3,2026-01-02T10:00:01,30\n";
    assert_eq!(load(&space, &grown), "1,10\n2,20\n3,30\n");
    assert_eq!(load(&space, &grown), "1,10\n2,20\n3,30\n");
    let records = space.records();
    let last = records
        .iter()
        .rev()
        .find(|record| record["slug"] == "load")
        .unwrap();
    assert_eq!(last["positions"]["orders.at"], "2026-01-02T10:00:01");
    // Another scenario would replace its last batch, but it has only new rows.
    space.replace(
        "features/orders.dsl",
        "contract=Order, mode=append",
        "contract=Order, mode=append, metadata=false",
    );
    space.replace(
        "features/orders.dsl",
        "as orders\n  @sink",
        "as orders\n  @step(name=Doubled)\n    @do amount = amount * 2\n  @sink",
    );
    assert_eq!(load(&space, &grown), "1,10\n2,20\n3,30\n");
    assert_eq!(
        load(&space, &(grown + "4,2026-01-03T10:00:00,40\n")),
        "1,10\n2,20\n3,30\n4,80\n"
    );
}

/// Rows without a value are read by the first run only.
#[test]
fn rows_without_a_value_are_read_once() {
    let space = space("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&space, "1,,10\n"), "1,10\n");
    assert_eq!(
        load(&space, "1,,10\n2,2026-01-02T10:00:00,20\n"),
        "1,10\n2,20\n"
    );
    assert_eq!(
        load(&space, "1,,10\n2,2026-01-02T10:00:00,20\n3,,30\n"),
        "1,10\n2,20\n"
    );
}

/// The position of one column says nothing about another one.
#[test]
fn another_column_or_name_does_not_add_rows_again() {
    let space = space("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
    for (from, to) in [
        ("since=at", "since=id"),
        (
            "contract=Order) as orders\n  @sink(type=delta",
            "contract=Order) as rows\n  @sink(type=delta",
        ),
    ] {
        space.replace("features/orders.dsl", from, to);
        space
            .runi(&["run", "load"])
            .exits(1)
            .stderr_has(&["was read differently by earlier runs", "--rerun"]);
        space.replace("features/orders.dsl", to, from);
    }
    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
}

#[test]
fn late_rows_are_found_by_looking_back() {
    let space = space(
        "type=csv, path=\"in/orders.csv\", since=at, lookback=1d",
        "mode=merge",
    );
    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
    let late = "1,2026-01-01T10:00:00,99\n2,2026-01-02T10:00:00,25\n3,2026-01-01T12:00:00,30\n4,2026-01-01T09:00:00,40\n";
    assert_eq!(load(&space, late), "1,10\n2,25\n3,30\n");
    space.runi(&["run", "load", "--rerun"]).exits(0);
    space.runi(&["run", "list"]).exits(0);
    assert_eq!(
        space.text("out/list.csv"),
        "id,amount\n1,99\n2,25\n3,30\n4,40\n"
    );
}

#[test]
fn a_row_from_the_future_does_not_hide_later_ones() {
    let space = space("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    space.write(
        "in/orders.csv",
        format!("id,at,amount\n{FIRST}3,9999-01-01T00:00:00,30\n"),
    );
    space
        .runi(&["run", "load"])
        .exits(1)
        .stderr_has(&["has a row from the future: 9999-01-01T00:00:00"]);
    space.replace(
        "contracts/order.contract",
        "at  timestamp",
        "at  timestamp  @range(max=2100-01-01)",
    );
    assert_eq!(
        load(&space, &format!("{FIRST}3,9999-01-01T00:00:00,30\n")),
        "1,10\n2,20\n"
    );
}

#[test]
fn new_versions_of_a_table_are_read() {
    let space = space("type=delta, path=\"in/table\", since=last", "mode=append");
    let fill = "Feature: Fill\n\nScenario: Fill\n  @source(type=csv, path=\"in/day.csv\", contract=Order) as day\n  \
                @sink(type=delta, path=\"in/table\", contract=Order, mode=append)\n";
    space.write("features/fill.dsl", fill);
    let load = |rows: &str| {
        space.write("in/day.csv", format!("id,at,amount\n{rows}"));
        space.runi(&["run"]).exits(0);
        space.text("out/list.csv").replace("id,amount\n", "")
    };
    assert_eq!(load("1,,10\n"), "1,10\n");
    assert_eq!(load("2,,20\n"), "1,10\n2,20\n");
    assert_eq!(load("2,,20\n"), "1,10\n2,20\n");
    // A compaction adds a file, but no rows.
    space
        .runi(&["table", "compact", "in/table", "--yes"])
        .exits(0);
    assert_eq!(load("3,,30\n"), "1,10\n2,20\n3,30\n");
    space
        .runi(&["table", "restore", "in/table", "--to", "0", "--yes"])
        .exits(0);
    space
        .runi(&["run", "load"])
        .exits(1)
        .stderr_has(&["has changed or deleted rows in version"]);
    // A new table has other rows, even if it has as many versions.
    std::fs::remove_dir_all(space.path("in/table")).unwrap();
    for id in 4..10 {
        space.write("in/day.csv", format!("id,at,amount\n{id},,{id}0\n"));
        space.runi(&["run", "fill", "--rerun"]).exits(0);
    }
    space
        .runi(&["run", "load"])
        .exits(1)
        .stderr_has(&["was created again after an earlier run has read it"]);
}

#[test]
fn mistakes_have_a_way_out() {
    for (source, sink, expected) in [
        (
            "since=at",
            "mode=overwrite",
            "each run would replace the rows of earlier ones",
        ),
        (
            "since=at",
            "mode=replace, by=at",
            "each run would replace the rows of earlier ones",
        ),
        (
            "since=at, lookback=1d",
            "mode=append",
            "this sink would add them twice",
        ),
        (
            "lookback=1d",
            "mode=append",
            "`lookback=` needs `since=` with a column",
        ),
        ("since=when", "mode=append", "`when`"),
        (
            "since=id, lookback=1d",
            "mode=merge",
            "`lookback=` is a time, but `id` is `int64`",
        ),
        (
            "since=at, lookback=1",
            "mode=merge",
            "a duration is a whole number and a unit",
        ),
    ] {
        let space = space(&format!("type=csv, path=\"in/orders.csv\", {source}"), sink);
        space.write("in/orders.csv", "id,at,amount\n");
        let checked = space.runi(&["check"]).exits(1);
        assert!(
            checked.stdout.contains(expected) || checked.stderr.contains(expected),
            "{source}: {}{}",
            checked.stdout,
            checked.stderr
        );
    }
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn a_new_field_reaches_the_table_on_a_day_without_rows() {
    let table = "type=delta, path=\"out/orders\"";
    for (since, mode, place) in [
        ("last", "merge", table),
        ("at", "append", table),
        (
            "last",
            "append",
            "type=sqlite, path=\"orders.db\", table=orders",
        ),
    ] {
        let space = space(
            &format!("type=csv, path=\"in/orders.csv\", since={since}"),
            &format!("mode={mode}"),
        );
        let contract = space
            .text("contracts/order.contract")
            .replace("Order", "Kept");
        space.write("contracts/kept.contract", &contract);
        let feature = space.text("features/orders.dsl").replace(
            &format!("{table}, contract=Order"),
            &format!("{place}, contract=Kept"),
        );
        space.write("features/orders.dsl", &feature);
        assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
        space.write("contracts/kept.contract", contract + "  large  boolean\n");
        space.write(
            "features/orders.dsl",
            feature.replacen(
                "  @sink",
                "  @step(name=Large)\n    @do large = amount > 25\n  @sink",
                1,
            ),
        );
        assert_eq!(load(&space, FIRST), "1,10\n2,20\n", "{since} {place}");
        space
            .runi(&["run", "load"])
            .exits(0)
            .stdout_has(&["nothing new"]);
        assert_eq!(
            load(&space, "3,2026-01-03T10:00:00,30\n"),
            "1,10\n2,20\n3,30\n"
        );
    }
}

#[test]
fn a_sum_of_the_new_rows_gets_a_warning_and_a_lookback_can_have_a_quarantine() {
    let space = space(
        "type=csv, path=\"in/orders.csv\", since=at, lookback=1d",
        "mode=merge)\n  @sink(type=delta, path=\"out/bad\", on=invalid, mode=append",
    );
    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
    space.runi(&["check", "--deny-warnings"]).exits(0);
    let sum = "as orders\n  @step(name=Sum)\n    @do select id, max(at) as at, sum(amount) as amount from orders group by id\n  @sink";
    space.replace("features/orders.dsl", "as orders\n  @sink", sum);
    space
        .runi(&["check", "--format", "concise"])
        .exits(0)
        .stdout_has(&["W0409", "`at` is computed from only the new rows"]);
    space.runi(&["run"]).exits(0).stderr_has(&["W0409"]);
}

#[test]
fn intervals_that_replace_the_rows_of_each_other_get_a_warning() {
    let step = "as orders\n  @step(name=Times)\n    @do keep where at is not null\n    @do day = cast(at as date)\n    \
                @do text = cast(at as string)\n    @do dt = id\n  @sink";
    let cases = [
        ("hour", "day", 1),
        ("day", "id", 1),
        ("day", "day", 0),
        ("hour", "at", 0),
        ("hour", "\"id, text\"", 0),
    ];
    // The name of a column can tell that it has the day.
    for (unit, by, warnings) in cases
        .into_iter()
        .chain([("day", "dt", 0), ("hour", "dt", 1)])
    {
        let space = space(
            "type=csv, path=\"in/orders.csv\"",
            &format!("mode=replace, by={by})\n  @interval({unit}"),
        );
        space.write("in/orders.csv", "id,at,amount\n");
        space.replace("features/orders.dsl", "as orders\n  @sink", step);
        space.replace("features/orders.dsl", "contract=Order, mode", "mode");
        let checked = space.runi(&["check", "--format", "concise"]).exits(0);
        assert_eq!(
            checked.stdout.matches("W0409").count(),
            warnings,
            "{unit} by {by}: {}",
            checked.stdout
        );
    }
}

#[test]
fn an_earlier_day_that_is_merged_after_a_later_one_says_how_to_correct_it() {
    let space = space(
        "type=csv, path=\"in/${start}.csv\"",
        "mode=merge)\n  @interval(day",
    );
    space.write("in/2026-01-01.csv", "id,at,amount\n1,,10\n");
    space.write("in/2026-01-02.csv", "id,at,amount\n1,,20\n");
    let run = |day: &str, more: &[&str]| {
        space
            .runi(&[&["run", "--start", day, "--end", day], more].concat())
            .exits(0)
    };
    assert!(!run("2026-01-02", &[]).stderr.contains("warning:"));
    run("2026-01-01", &[])
        .stderr_has(&["`runi run load --start 2026-01-02 --end 2026-01-02 --rerun`"]);
    run("2026-01-02", &["--rerun"]);
    assert_eq!(space.text("out/list.csv"), "id,amount\n1,20\n");
}
