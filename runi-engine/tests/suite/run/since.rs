//! Sources with `since=`: each run reads only what is new.

use super::support::Fixture;
use runi_connectors::delta::MaintenanceTask;

fn fixture(source: &str, sink: &str) -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write(
        "contracts/order.contract",
        "Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n  @key(id)\n\n  id  int64  @required\n  at  timestamp\n  amount  int64\n",
    );
    fixture.write(
        "features/orders.dsl",
        format!(
            "Feature: Orders\n\nScenario: Load\n  @source({source}, contract=Order) as orders\n  \
             @sink(type=delta, path=\"out/orders\", contract=Order, {sink})\n\n\
             Scenario: List\n  @source(type=delta, path=\"out/orders\", contract=Order) as orders\n  \
             @step(name=Sorted)\n    @do  select id, amount from orders order by id, amount\n  @sink(type=csv, path=\"out/list.csv\")\n"
        ),
    );
    fixture
}

#[track_caller]
fn load(fixture: &Fixture, rows: &str) -> String {
    fixture.write("in/orders.csv", format!("id,at,amount\n{rows}"));
    fixture.run_all().succeeds();
    fixture.text("out/list.csv").replace("id,amount\n", "")
}

const FIRST: &str = "1,2026-01-01T10:00:00,10\n2,2026-01-02T10:00:00,20\n";

#[test]
fn a_column_tells_which_rows_are_new() {
    let fixture = fixture("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&fixture, FIRST), "1,10\n2,20\n");
    // The first row has changed, but its time has not.
    let grown = FIRST.replace(",10\n", ",11\n") + "3,2026-01-02T10:00:01,30\n";
    assert_eq!(load(&fixture, &grown), "1,10\n2,20\n3,30\n");
    assert_eq!(load(&fixture, &grown), "1,10\n2,20\n3,30\n");
    let records = fixture.records();
    let last = records
        .iter()
        .rev()
        .find(|record| record.slug == "load")
        .unwrap();
    assert_eq!(last.checkpoints["orders.at"], "2026-01-02T10:00:01");
    // Another scenario would replace its last batch, but it has only new rows.
    fixture.replace(
        "features/orders.dsl",
        "contract=Order, mode=append",
        "contract=Order, mode=append, metadata=false",
    );
    fixture.replace(
        "features/orders.dsl",
        "as orders\n  @sink",
        "as orders\n  @step(name=Doubled)\n    @do amount = amount * 2\n  @sink",
    );
    assert_eq!(load(&fixture, &grown), "1,10\n2,20\n3,30\n");
    assert_eq!(
        load(&fixture, &(grown + "4,2026-01-03T10:00:00,40\n")),
        "1,10\n2,20\n3,30\n4,80\n"
    );
}

#[test]
fn rows_without_a_value_are_read_once() {
    let fixture = fixture("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&fixture, "1,,10\n"), "1,10\n");
    assert_eq!(
        load(&fixture, "1,,10\n2,2026-01-02T10:00:00,20\n"),
        "1,10\n2,20\n"
    );
    assert_eq!(
        load(&fixture, "1,,10\n2,2026-01-02T10:00:00,20\n3,,30\n"),
        "1,10\n2,20\n3,30\n"
    );
}

/// The checkpoint of one column says nothing about another one.
#[test]
fn another_column_or_source_does_not_add_rows_again() {
    let fixture = fixture("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&fixture, FIRST), "1,10\n2,20\n");
    for (from, to) in [
        ("since=at", "since=id"),
        (
            "orders.csv\", since=at, contract=Order) as orders",
            "*.csv\", since=at, contract=Order) as rows",
        ),
    ] {
        fixture.replace("features/orders.dsl", from, to);
        fixture.run_scenario("load").fails().errors_contain(&[
            "E0846",
            "another `since=`",
            "--full-refresh",
        ]);
        fixture.replace("features/orders.dsl", to, from);
    }
    assert_eq!(load(&fixture, FIRST), "1,10\n2,20\n");
}

#[test]
fn a_renamed_source_keeps_its_checkpoint() {
    let fixture = fixture("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    assert_eq!(load(&fixture, FIRST), "1,10\n2,20\n");

    fixture.replace(
        "features/orders.dsl",
        "since=at, contract=Order) as orders",
        "since=at, contract=Order) as rows",
    );
    assert_eq!(load(&fixture, FIRST), "1,10\n2,20\n");

    let more = format!("{FIRST}3,2026-01-03T10:00:00,30\n");
    assert_eq!(load(&fixture, &more), "1,10\n2,20\n3,30\n");
}

#[test]
fn late_rows_are_found_by_looking_back() {
    let fixture = fixture(
        "type=csv, path=\"in/orders.csv\", since=at, lookback=1d",
        "mode=merge",
    );
    assert_eq!(load(&fixture, FIRST), "1,10\n2,20\n");
    // If no row stayed the same, the source would count as refilled, and be read from the start.
    let late = "1,2026-01-01T10:00:00,99\n2,2026-01-02T10:00:00,20\n3,2026-01-01T12:00:00,30\n4,2026-01-01T09:00:00,40\n";
    assert_eq!(load(&fixture, late), "1,99\n2,20\n3,30\n");
    fixture
        .request()
        .select("load")
        .full_refresh()
        .run()
        .succeeds();
    fixture.run_scenario("list").succeeds();
    assert_eq!(
        fixture.text("out/list.csv"),
        "id,amount\n1,99\n2,20\n3,30\n4,40\n"
    );
}

#[test]
fn a_row_from_the_future_does_not_hide_later_ones() {
    let fixture = fixture("type=csv, path=\"in/orders.csv\", since=at", "mode=append");
    let rows = format!("{FIRST}3,9999-01-01T00:00:00,30\n");
    assert_eq!(load(&fixture, &rows), "1,10\n2,20\n3,30\n");
    assert_eq!(
        load(&fixture, &(rows + "4,2026-01-03T10:00:00,40\n")),
        "1,10\n2,20\n3,30\n4,40\n"
    );
}

#[test]
fn new_versions_of_a_table_are_read() {
    let fixture = fixture("type=delta, path=\"in/table\", since=last", "mode=append");
    let fill = "Feature: Fill\n\nScenario: Fill\n  @source(type=csv, path=\"in/day.csv\", contract=Order) as day\n  \
                @sink(type=delta, path=\"in/table\", contract=Order, mode=append)\n";
    fixture.write("features/fill.dsl", fill);
    let load = |rows: &str| {
        fixture.write("in/day.csv", format!("id,at,amount\n{rows}"));
        fixture.run_all().succeeds();
        fixture.text("out/list.csv").replace("id,amount\n", "")
    };
    assert_eq!(load("1,,10\n"), "1,10\n");
    assert_eq!(load("2,,20\n"), "1,10\n2,20\n");
    assert_eq!(load("2,,20\n"), "1,10\n2,20\n");
    // A compaction adds a file, but no rows.
    fixture.maintain("in/table", MaintenanceTask::Compact);
    assert_eq!(load("3,,30\n"), "1,10\n2,20\n3,30\n");
    fixture.maintain("in/table", MaintenanceTask::Restore(0));
    fixture
        .run_scenario("load")
        .fails()
        .errors_contain(&["has changed or deleted rows in version"]);
    // A new table has other rows, even if it has as many versions.
    std::fs::remove_dir_all(fixture.path("in/table")).unwrap();
    for id in 4..10 {
        fixture.write("in/day.csv", format!("id,at,amount\n{id},,{id}0\n"));
        fixture.request().select("fill").run().succeeds();
    }
    fixture
        .run_scenario("load")
        .fails()
        .errors_contain(&["E0846", "is not the table"]);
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
            "the new rows of a run would replace all earlier rows",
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
            "`lookback=` has no unit",
        ),
    ] {
        let fixture = fixture(&format!("type=csv, path=\"in/orders.csv\", {source}"), sink);
        fixture.write("in/orders.csv", "id,at,amount\n");
        fixture.assert_rejected(&[expected]);
    }
}
