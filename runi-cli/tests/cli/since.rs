//! Incremental loads: the warnings that commands print, and schema changes across connectors.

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
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn a_new_field_reaches_the_table_on_a_day_without_rows() {
    let table = "type=delta, path=\"out/orders\"";
    for (since, mode, location) in [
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
            &format!("{location}, contract=Kept"),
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
        assert_eq!(load(&space, FIRST), "1,10\n2,20\n", "{since} {location}");
        space
            .runi(&["run", "load", "--force"])
            .exits(0)
            .stdout_has(&["nothing new"]);
        assert_eq!(
            load(&space, &format!("{FIRST}3,2026-01-03T10:00:00,30\n")),
            "1,10\n2,20\n3,30\n"
        );
    }
}

#[test]
fn a_sum_of_the_new_rows_is_rejected_and_a_lookback_can_have_a_quarantine() {
    let space = space(
        "type=csv, path=\"in/orders.csv\", since=at, lookback=1d",
        "mode=merge)\n  @sink(type=delta, path=\"out/bad\", on=invalid, mode=append",
    );
    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
    space.runi(&["check", "--deny-warnings"]).exits(0);
    let sum = "as orders\n  @step(name=Sum)\n    @do select 0 as id, max(at) as at, sum(amount) as amount from orders\n  @sink";
    space.replace("features/orders.dsl", "as orders\n  @sink", sum);
    space
        .runi(&["check", "--format", "concise"])
        .exits(1)
        .stdout_has(&["E0420", "would see only the new rows of each run"]);
    space.runi(&["run"]).exits(1).stderr_has(&["E0420"]);
}

#[test]
fn the_plan_shows_what_incremental_runs_cannot_see() {
    let space = space("type=csv, path=\"in/orders.csv\", since=at", "mode=merge");
    space.replace(
        "features/orders.dsl",
        "as orders\n  @sink",
        "as orders\n  @source(type=csv, path=\"in/known.csv\", contract=Order) as known\n  \
         @step(name=Known)\n    @do select o.* from orders o join known k on k.id = o.id\n  @sink",
    );
    space.write("in/orders.csv", "id,at,amount\n");
    space.write("in/known.csv", "id,at,amount\n");

    space
        .runi(&["compile", "--emit", "plan"])
        .exits(0)
        .stdout_has(&[
            "note `since=at` cannot see hard deletes",
            "note read as of load time",
            "retract the keys of orders that do not reach it",
        ]);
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
        .stderr_has(&["`runi run load --start 2026-01-02 --end 2026-01-02 --force`"]);
    run("2026-01-02", &["--force"]);
    assert_eq!(space.text("out/list.csv"), "id,amount\n1,20\n");
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn a_database_delivers_rows_at_the_boundary_and_without_a_value() {
    let table = "type=sqlite, path=\"shop.db\", table=orders";
    let space = space(&format!("{table}, since=at"), "mode=append");
    space.write(
        "features/fill.dsl",
        format!(
            "Feature: Fill\n\nScenario: Fill\n  \
             @source(type=csv, path=\"in/orders.csv\", contract=Order) as given\n  \
             @sink({table}, contract=Order, mode=merge, name=shop)\n"
        ),
    );

    assert_eq!(load(&space, FIRST), "1,10\n2,20\n");
    assert_eq!(
        load(&space, "3,2026-01-02T10:00:00,30\n4,,40\n"),
        "1,10\n2,20\n3,30\n4,40\n"
    );
    assert_eq!(load(&space, "5,,50\n"), "1,10\n2,20\n3,30\n4,40\n5,50\n");
}
