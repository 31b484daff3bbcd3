//! Incremental runs write the rows of one run over everything, or the scenario does not compile.

use super::support::{Fixture, counts};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_model::ir::Pipeline;
use runi_model::record::StageRecord;
use serde_json::json;

const FIELDS: &str = "
  id      int64   @required
  at      int64   @required
  state   string  @required
  amount  int64   @required
  tags    list<string>
  day     date
";

const OTHER_CONTRACTS: &str = "
Contract: State
  @key(state)
  state  string  @required
  label  string

Contract: Total
  @key(id)
  id      int64  @required
  amount  int64

Contract: Pair
  @key(id, state)
  id     int64   @required
  state  string  @required
";

/// Each row is the current version of an order.
const ORDERS: &str = r#"@source(type=json, path="in/*.jsonl", contract=Order, since=last) as src"#;
/// The same rows as a log without a key.
const EVENTS: &str = r#"@source(type=json, path="in/*.jsonl", contract=Event, since=last) as src"#;
const DAYS: &str = r#"@source(type=json, path="in/*.jsonl", contract=Event) as src
  @interval(day)"#;
const STATES: &str = r#"@source(type=csv, path="states.csv", contract=State) as states"#;
const PREVIOUS: &str = "@source(type=previous, sink=rows, contract=Total) as before";

const MERGE: &str = "contract=Order, mode=merge";
const MERGE_TOTALS: &str = "contract=Total, mode=merge";
/// `Total` lacks the ordering column, which does not matter while the changes arrive in order.
const TOTALS_IN_ORDER: &str = "contract=Total, mode=merge, allow_late=true";
const APPEND: &str = "mode=append";
const OPEN: &str = "@do keep where state = 'open'";
const LATEST: &str =
    "@do select * from src qualify row_number() over (partition by id order by at desc) = 1";
const SUMS: &str = "@do select id, sum(amount) as amount from src group by id";
const TAGS: &str = "@do select id, unnest(tags) as tag from src";

/// A workspace whose scenario writes to the table `out/rows`. `sink` has its other arguments,
/// and may end with ` when CONDITION`.
fn workspace(sources: &[&str], steps: &[&str], sink: &str) -> Fixture {
    let contracts = format!(
        "Contract: Order\n  @key(id, duplicates=keep_last, order=at){FIELDS}\n\
         Contract: Event{FIELDS}{OTHER_CONTRACTS}"
    );

    let mut lines: Vec<String> = sources.iter().map(|&source| source.to_owned()).collect();
    for (number, step) in steps.iter().enumerate() {
        lines.push(format!("@step(name=Step{number})\n    {step}"));
    }
    let table = r#"@sink(type=delta, path="out/rows", name=rows"#;
    match sink.split_once(" when ") {
        Some((arguments, condition)) => lines.extend([
            format!("{table}, {arguments}) when {condition}"),
            r#"@sink(type=delta, path="out/others", mode=append) otherwise"#.to_owned(),
        ]),
        None => lines.push(format!("{table}, {sink})")),
    }
    let feature = format!(
        "Feature: Load\n\nScenario: Load\n  {}\n",
        lines.join("\n  ")
    );

    let fixture = Fixture::new(&[
        ("contracts/order.contract", &contracts),
        ("features/load.dsl", &feature),
        ("states.csv", "state,label\nopen,Open\nheld,Held\n"),
    ]);
    arrive(&fixture, 0, &[FIRST]);
    fixture
}

#[derive(Debug, Clone, Copy)]
struct Change {
    id: i64,
    state: &'static str,
    amount: i64,
    tags: usize,
}

/// Every scenario writes this row, so that no table becomes empty.
const FIRST: Change = open(0);

const fn open(id: i64) -> Change {
    Change {
        id,
        state: "open",
        amount: 5,
        tags: 2,
    }
}

const fn closed(id: i64) -> Change {
    Change {
        state: "closed",
        ..open(id)
    }
}

/// Writes the file with this number. Later changes have a greater `at`.
fn arrive(fixture: &Fixture, file: usize, changes: &[Change]) {
    let line = |(row, change): (usize, &Change)| {
        let tags: Vec<&str> = ["a", "b"].into_iter().take(change.tags).collect();
        let record = json!({
            "id": change.id,
            "at": file * 100 + row,
            "state": change.state,
            "amount": change.amount,
            "tags": tags,
            "day": format!("2026-01-{:02}", file + 1),
        });
        record.to_string()
    };
    let lines: Vec<String> = changes.iter().enumerate().map(line).collect();
    fixture.write(&format!("in/{file}.jsonl"), lines.join("\n") + "\n");
}

/// The sorted values of a column of the table.
fn column(fixture: &Fixture, name: &str) -> Vec<String> {
    let rows = fixture.table("out/rows");
    let mut values: Vec<String> = rows.iter().map(|row| row[name].clone().unwrap()).collect();
    values.sort();
    values
}

/// Runs the scenario with a new file, and returns the IDs in the table.
#[track_caller]
fn load(fixture: &Fixture, file: usize, changes: &[Change]) -> Vec<String> {
    arrive(fixture, file, changes);
    fixture.run(1);
    column(fixture, "id")
}

/// Runs a pipeline in another directory than the one in which it was compiled.
fn run_in(fixture: &Fixture, pipeline: &Pipeline) {
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.workers = Some(1);

    let outcome = run(pipeline, &options);
    assert!(outcome.error.is_none(), "{:?}", outcome.error);
    assert!(outcome.record.stages.iter().all(StageRecord::adds_up));
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let states = prop::sample::select(vec!["open", "held", "closed"]);
    let change = (1..4_i64, states, 0..10_i64, 0..3_usize);
    let change = change.prop_map(|(id, state, amount, tags)| Change {
        id,
        state,
        amount,
        tags,
    });
    prop::collection::vec(change, 2..6)
}

/// Compares one run for each file with one run for all files, for random changes.
fn assert_incremental_equals_full(sources: &[&str], steps: &[&str], sink: &str) {
    let pipeline = workspace(sources, steps, sink).pipelines().remove(0);
    let config = ProptestConfig {
        cases: 3,
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    };

    let batches = prop::collection::vec(changes(), 2..4);
    let result = TestRunner::new(config).run(&batches, |batches| {
        let [incremental, full] = [(); 2].map(|()| workspace(sources, steps, sink));
        for (at, batch) in batches.iter().enumerate() {
            arrive(&full, at + 1, batch);
            arrive(&incremental, at + 1, batch);
            run_in(&incremental, &pipeline);
        }
        run_in(&full, &pipeline);

        let [incremental, full] = [incremental, full].map(|fixture| {
            let mut rows = fixture.table("out/rows");
            rows.sort();
            rows
        });
        prop_assert_eq!(incremental, full);
        Ok(())
    });
    assert!(result.is_ok(), "{steps:?} into {sink}: {result:?}");
}

#[test]
fn updates_that_are_filtered_out_equal_a_full_run() {
    assert_incremental_equals_full(&[ORDERS], &[OPEN], MERGE);
    assert_incremental_equals_full(&[ORDERS], &[], "contract=Order, mode=merge when amount > 4");
    assert_incremental_equals_full(
        &[ORDERS],
        &["@do amount = amount + 1\n    @then amount < 8"],
        MERGE,
    );
}

#[test]
fn lookup_joins_equal_a_full_run() {
    let inner = "@do select o.* from src o join states s on s.state = o.state";
    assert_incremental_equals_full(&[ORDERS, STATES], &[inner], MERGE);
    let left = "@do select o.id, o.at, s.label from src o left join states s on s.state = o.state";
    assert_incremental_equals_full(&[EVENTS, STATES], &[left], APPEND);
}

#[test]
fn an_update_that_a_lateral_join_drops_deletes_the_old_version() {
    for lateral in [
        "select 1 as one where o.state = 'open'",
        "select label from states s where s.state = o.state order by label limit 1",
    ] {
        let step = format!("@do select o.* from src o, lateral ({lateral}) q");
        let fixture = workspace(&[ORDERS, STATES], &[&step], MERGE);
        assert_eq!(load(&fixture, 1, &[open(1), open(2)]), ["0", "1", "2"]);
        assert_eq!(load(&fixture, 2, &[closed(2)]), ["0", "1"]);
    }
}

#[test]
fn a_key_that_an_update_changes_through_a_lateral_join_is_rejected() {
    for lateral in [
        "lateral (select o.state as k) q",
        "lateral (values (o.state)) q(k)",
        "unnest(o.tags) q(k)",
    ] {
        let step = format!("@do select o.id, o.at, coalesce(q.k, '') as k from src o, {lateral}");
        workspace(&[ORDERS], &[&step], "mode=merge, key=\"id, k\"").assert_rejected(&["E0421"]);
    }
}

#[test]
fn a_filter_on_a_table_whose_key_only_warns_needs_a_decision() {
    let with_warning_key = |source: &str, steps: &[&str], sink: &str| {
        let fixture = workspace(&[&source.replace("=Order", "=Watched")], steps, sink);
        let contract = format!("Contract: Watched\n  @key(id, on_fail=warn){FIELDS}");
        fixture.write("contracts/watched.contract", contract);
        fixture
    };

    for since in ["last", "at"] {
        let table = format!(
            r#"@source(type=delta, path="s3://shop/orders", contract=Order, since={since}) as src"#
        );
        with_warning_key(&table, &[OPEN], MERGE).assert_rejected(&["E0421", "only warns"]);
        with_warning_key(&table, &[], MERGE).assert_accepted();
        for retract in [true, false] {
            let sink = format!("{MERGE}, retract={retract}");
            with_warning_key(&table, &[OPEN], &sink).assert_accepted();
        }
    }

    // A full run over files also keeps the earlier row.
    with_warning_key(ORDERS, &[OPEN], MERGE).assert_accepted();
}

#[test]
fn whole_groups_equal_a_full_run() {
    assert_incremental_equals_full(&[ORDERS], &[TAGS], "mode=replace, by=id, allow_late=true");
    let count = "@do select id, count(*) as amount from Step0 group by id";
    assert_incremental_equals_full(&[ORDERS], &[TAGS, count], TOTALS_IN_ORDER);
}

#[test]
fn logs_equal_a_full_run() {
    let union = "@do select id, amount from src where state = 'open' \
                 union all select id, -amount as amount from src where amount > 4";
    assert_incremental_equals_full(&[EVENTS], &[union], APPEND);
    let distinct = "@do select distinct id, state from src";
    assert_incremental_equals_full(&[EVENTS], &[distinct], "contract=Pair, mode=merge");
}

#[test]
fn the_latest_rows_equal_a_full_run() {
    assert_incremental_equals_full(&[EVENTS], &[LATEST], MERGE);
    assert_incremental_equals_full(&[EVENTS], &[LATEST, OPEN], MERGE);
}

#[test]
fn totals_that_continue_the_previous_output_equal_a_full_run() {
    let totals = "@do select id, sum(amount) as amount from \
                  (select id, amount from src union all select id, amount from before) t group by id";
    assert_incremental_equals_full(&[EVENTS, PREVIOUS], &[totals], "contract=Total");
}

#[test]
fn operators_that_need_earlier_rows_are_rejected() {
    let payments = EVENTS.replace("as src", "as payments");
    let join = "@do select o.id from src o join payments p on p.id = o.id";
    workspace(&[EVENTS, &payments], &[join], APPEND).assert_rejected(&[
        "E0420",
        "both sides of this join have only new rows",
        "load each source into its own table",
    ]);

    let unmatched = "@do select s.state, o.id from states s left join src o on s.state = o.state";
    workspace(&[EVENTS, STATES], &[unmatched], APPEND).assert_rejected(&[
        "E0420",
        "`left join` with the source with `since=` on the left",
    ]);

    for (step, sink, reason) in [
        (SUMS, APPEND, "this aggregate"),
        (SUMS, MERGE_TOTALS, "this aggregate"),
        ("@do select distinct id from src", APPEND, "distinct rows"),
        (
            "@do select * from src order by at limit 3",
            APPEND,
            "`limit`",
        ),
        (
            "@do select id, sum(amount) over (order by at) as total from src",
            APPEND,
            "this window function",
        ),
        (
            "@do select id from src where amount > (select avg(amount) from src)",
            APPEND,
            "only the new rows",
        ),
        (LATEST, APPEND, "write `mode=merge`"),
        (
            OPEN,
            "mode=replace, by=state",
            "would replace all earlier rows",
        ),
    ] {
        workspace(&[EVENTS], &[step], sink).assert_rejected(&["E0420", reason]);
    }
}

#[test]
fn a_sink_can_describe_each_batch() {
    let audit = "@do select count(*) as id from src";
    workspace(&[EVENTS], &[audit], APPEND).assert_rejected(&["E0420", "`per_batch=true`"]);

    let fixture = workspace(&[EVENTS], &[audit], "mode=append, per_batch=true");
    assert_eq!(load(&fixture, 1, &[open(1), open(2)]), ["3"]);
    assert_eq!(load(&fixture, 2, &[open(1)]), ["1", "3"]);
}

#[test]
fn a_filtered_update_deletes_the_old_version() {
    let source = ORDERS.replace("since=last", "since=at");
    let fixture = workspace(&[&source], &[OPEN], MERGE);
    assert_eq!(load(&fixture, 1, &[open(1), open(2)]), ["0", "1", "2"]);

    arrive(&fixture, 2, &[closed(2), closed(3)]);
    let record = fixture.run(1);
    assert_eq!(column(&fixture, "id"), ["0", "1"]);
    assert_eq!(counts(&record, "Step0"), [2, 0, 0, 2]);
    assert_eq!(counts(&record, "sink:rows"), [0, 0, 0, 0]);
    assert_eq!(record.changes["rows"].deleted, 1);

    assert_eq!(load(&fixture, 3, &[open(2)]), ["0", "1", "2"]);
}

#[test]
fn a_retraction_does_not_hide_the_correction_of_a_snapshot() {
    let source = ORDERS.replace(", since=last", "");
    let fixture = workspace(&[&source], &["@do keep where at < 900"], MERGE);
    assert_eq!(load(&fixture, 9, &[open(1)]), ["0"]);

    std::fs::remove_file(fixture.path("in/9.jsonl")).unwrap();
    assert_eq!(load(&fixture, 1, &[open(1)]), ["0", "1"]);
}

#[test]
fn a_changed_filter_deletes_the_rows_that_it_now_drops() {
    // Only a cursor column makes a changed scenario read everything again.
    let source = ORDERS.replace("since=last", "since=at");
    let fixture = workspace(&[&source], &["@do keep where amount > 0"], MERGE);
    assert_eq!(load(&fixture, 1, &[open(1), closed(2)]), ["0", "1", "2"]);

    fixture.replace("features/load.dsl", "@do keep where amount > 0", OPEN);
    fixture.run(1);
    assert_eq!(column(&fixture, "id"), ["0", "1"]);
}

#[test]
fn a_source_can_retract_the_last_row() {
    let fixture = workspace(&[ORDERS], &[OPEN], MERGE);
    assert_eq!(load(&fixture, 1, &[open(1)]), ["0", "1"]);
    assert!(load(&fixture, 2, &[closed(0), closed(1)]).is_empty());
    assert_eq!(load(&fixture, 3, &[open(1)]), ["1"]);
}

#[test]
fn an_edit_does_not_empty_a_table_by_accident() {
    let source = ORDERS.replace("since=last", "since=at");
    let fixture = workspace(&[&source], &[OPEN], MERGE);
    assert_eq!(load(&fixture, 1, &[open(1)]), ["0", "1"]);

    fixture.replace("features/load.dsl", "'open'", "'opne'");
    fixture.run_all().fails().errors_contain(&["E0842"]);
    assert_eq!(column(&fixture, "id"), ["0", "1"]);
}

#[test]
fn a_merge_follows_the_order_of_its_source_key() {
    let fixture = workspace(&[ORDERS], &[OPEN], "mode=merge, key=id");
    assert_eq!(load(&fixture, 5, &[open(1), closed(2)]), ["0", "1"]);

    // These changes are older, and arrive later.
    assert_eq!(load(&fixture, 3, &[closed(1), open(2)]), ["0", "1"]);
    assert_eq!(column(&fixture, "at"), ["0", "500"]);
}

#[test]
fn a_row_without_an_ordering_value_is_older_than_any_change() {
    let fixture = workspace(&[ORDERS], &[OPEN], "mode=merge, key=id");
    let contract = "contracts/order.contract";
    fixture.replace(contract, "at      int64   @required", "at      int64");
    assert_eq!(load(&fixture, 5, &[open(1), closed(2)]), ["0", "1"]);

    let unordered = [1, 2].map(|id| {
        let row = json!({
            "id": id, "at": null, "state": "open", "amount": 9, "tags": [], "day": null,
        });
        row.to_string()
    });
    fixture.write("in/6.jsonl", unordered.join("\n") + "\n");
    fixture.run(1);
    assert_eq!(column(&fixture, "at"), ["0", "500"]);
}

#[test]
fn a_sink_that_cannot_order_late_rows_is_rejected() {
    workspace(&[ORDERS], &[], MERGE_TOTALS).assert_rejected(&[
        "E0436",
        "`at` of the source `src`",
        "write that column",
    ]);
    workspace(&[EVENTS], &[LATEST], MERGE_TOTALS).assert_rejected(&["E0436", "`row_number()`"]);
    workspace(&[ORDERS], &[TAGS], "mode=replace, by=id")
        .assert_rejected(&["E0436", "merge the source into a table"]);

    let files = r#"@source(type=json, path="in/${start}.jsonl", contract=Order) as src"#;
    let days = [files, "@interval(day)"];
    workspace(&days, &[], MERGE_TOTALS).assert_rejected(&["E0436"]);
    workspace(&days, &[], TOTALS_IN_ORDER).assert_accepted();
}

#[test]
fn a_source_with_current_versions_needs_no_order() {
    let snapshot = ORDERS.replace(", since=last", "");
    workspace(&[&snapshot], &[], MERGE_TOTALS).assert_accepted();

    let days = DAYS.replace("Event", "Order");
    workspace(&[&days], &["@do keep where day = $start"], MERGE_TOTALS).assert_accepted();

    // An ordering column would only hide the correction of its value.
    let table = r#"@source(type=delta, path="s3://shop/orders", contract=Order, since=at) as src"#;
    for sink in [MERGE_TOTALS, "mode=merge, key=id"] {
        let pipeline = workspace(&[table], &[], sink).pipelines().remove(0);
        assert_eq!(pipeline.sinks[0].mode.order(), None, "{sink}");
    }
}

#[test]
fn a_table_with_another_cursor_may_have_late_rows_or_corrections() {
    let table =
        r#"@source(type=delta, path="s3://shop/orders", contract=Order, since=amount) as src"#;
    let by_id = "mode=merge, key=id";
    for sink in [by_id, MERGE_TOTALS] {
        workspace(&[table], &[], sink).assert_rejected(&["E0436", "one row for each key"]);
    }

    let is_ordered = |fixture: Fixture| fixture.pipelines()[0].sinks[0].mode.order().is_some();
    assert!(is_ordered(workspace(&[table], &[], MERGE)));

    let in_order = "mode=merge, key=id, allow_late=true";
    assert!(!is_ordered(workspace(&[table], &[], in_order)));

    let unique = workspace(&[table], &[], by_id);
    let policy = ", duplicates=keep_last, order=at";
    unique.replace("contracts/order.contract", policy, "");
    assert!(!is_ordered(unique));
}

#[test]
fn a_sink_cannot_order_by_another_column_than_its_source() {
    let by_amount = |sink: &str| {
        let fixture = workspace(&[ORDERS], &[], sink);
        fixture.replace(
            "contracts/order.contract",
            "@key(id)\n  id      int64  @required\n  amount  int64",
            "@key(id, duplicates=keep_last, order=amount)\n  id  int64  @required\n  \
             amount  int64  @required",
        );
        fixture
    };

    by_amount(MERGE_TOTALS).assert_rejected(&["E0436", "the sink orders by `amount`"]);
    by_amount(TOTALS_IN_ORDER).assert_accepted();
}

#[test]
fn a_filtered_event_of_a_log_deletes_nothing() {
    for (source, sink, expected) in [
        (EVENTS, MERGE, ["0", "1"].as_slice()),
        (
            EVENTS,
            "contract=Order, mode=merge, retract=true",
            ["0"].as_slice(),
        ),
        (
            ORDERS,
            "contract=Order, mode=merge, retract=false",
            ["0", "1"].as_slice(),
        ),
    ] {
        let fixture = workspace(&[source], &[OPEN], sink);
        load(&fixture, 1, &[open(1)]);
        assert_eq!(load(&fixture, 2, &[closed(1)]), expected, "{sink}");
    }
}

#[test]
fn an_update_that_its_source_rejects_leaves_the_old_version() {
    let fixture = workspace(&[ORDERS], &[OPEN], MERGE);
    load(&fixture, 1, &[open(1)]);

    fixture.write(
        "in/2.jsonl",
        r#"{"id":1,"at":200,"state":null,"amount":1,"tags":[],"day":null}"#.to_owned() + "\n",
    );
    assert_eq!(fixture.run(1).rows_quarantined(), 1);
    assert_eq!(column(&fixture, "id"), ["0", "1"]);
}

#[test]
fn ordered_versions_in_several_files_are_not_quarantined() {
    let version = |at: i64| {
        let record = json!({
            "id": 1, "at": at, "state": "open", "amount": at, "tags": [], "day": null,
        });
        record.to_string() + "\n"
    };

    for source in [ORDERS, EVENTS] {
        let fixture = workspace(&[source], &[], MERGE);
        fixture.write("in/1.jsonl", version(10));
        fixture.write("in/2.jsonl", version(30) + &version(25));
        fixture.write("in/3.jsonl", version(20));

        // Separate runs would also quarantine the duplicate within the second file.
        assert_eq!(fixture.run(1).rows_quarantined(), 1, "{source}");
        assert_eq!(column(&fixture, "amount"), ["30", "5"], "{source}");
    }
}

#[test]
fn a_group_that_loses_all_rows_is_deleted() {
    let source = r#"@source(type=json, path="in/1.jsonl", contract=Event) as src"#;
    let fixture = workspace(&[source], &[TAGS], "mode=replace, by=id");
    assert_eq!(load(&fixture, 1, &[open(1), open(2)]), ["1", "1", "2", "2"]);

    let with_tags = |id, tags| Change { tags, ..open(id) };
    assert_eq!(
        load(&fixture, 1, &[with_tags(1, 1), with_tags(2, 0)]),
        ["1"]
    );
}

#[test]
fn a_masked_key_is_retracted() {
    let steps = ["@do id = cast(id as string)", OPEN];
    let sink = "contract=Hashed, mode=merge, retract=true, allow_late=true";
    let fixture = workspace(&[ORDERS], &steps, sink);
    fixture.write(
        "contracts/hashed.contract",
        "Contract: Hashed\n  @key(id)\n  id  string  @required @mask(hash)\n  amount  int64\n",
    );
    let run_with = |file, changes: &[Change]| {
        arrive(&fixture, file, changes);
        fixture.run_all().succeeds();
        fixture.table("out/rows").len()
    };

    assert_eq!(run_with(1, &[open(1), open(2)]), 3);
    assert_eq!(run_with(2, &[closed(1)]), 2);
}

#[test]
fn a_key_that_cannot_be_retracted_is_rejected() {
    let fixture = workspace(&[ORDERS], &[OPEN, "@do id = id + 1"], MERGE_TOTALS);
    fixture.assert_rejected(&["E0421", "before the first filter"]);

    let fixture = workspace(
        &[ORDERS],
        &["@do id = id + 1", OPEN],
        "contract=Total, mode=merge, retract=true, allow_late=true",
    );
    assert_eq!(load(&fixture, 1, &[open(1)]), ["1", "2"]);
    assert_eq!(load(&fixture, 2, &[closed(1)]), ["1"]);
}

#[test]
fn an_interval_retracts_only_its_own_keys() {
    let days = DAYS.replace("Event", "Order");
    let fixture = workspace(
        &[&days],
        &["@do keep where day = $start and state = 'open'"],
        MERGE,
    );
    arrive(&fixture, 1, &[open(1), open(2)]);
    let backfill = |first: &str| {
        let request = fixture.request().backfill(first, "2026-01-03");
        request.force().run().succeeds();
    };
    backfill("2026-01-01");

    arrive(&fixture, 2, &[closed(2)]);
    backfill("2026-01-03");
    assert_eq!(column(&fixture, "id"), ["0", "1"]);
}

#[test]
fn intervals_that_overwrite_each_other_are_rejected() {
    let of_day = "@do keep where day = $start";
    let month = "@do month = cast(date_trunc('month', day) as date)";
    let known = "@do keep where month is not null";
    workspace(&[DAYS], &[of_day, month, known], "mode=replace, by=month")
        .assert_rejected(&["E0408", "each day would replace the rows of other days"]);

    let sums = SUMS.replace("src", "Step0");
    workspace(&[DAYS], &[of_day, &sums], MERGE_TOTALS).assert_rejected(&["E0420"]);

    // Each interval owns the rows that it appends, and the engine detects other overlaps.
    workspace(&[DAYS], &[of_day, &sums], APPEND).assert_accepted();
    workspace(&[DAYS], &[of_day], "mode=replace, by=id").assert_accepted();
}

#[test]
fn a_source_is_confined_by_a_filter_before_any_set_level_step() {
    for (step, is_confined) in [
        ("@do keep where day = $start", true),
        (
            "@do select id from src where day >= $start and day < $end",
            true,
        ),
        (
            "@do select id, count(*) as n from src where day = $start group by id",
            true,
        ),
        ("@do keep where day < $end", false),
        ("@do keep where day = $start or amount > 3", false),
        (
            "@do select * from (select day, sum(amount) over (order by day) as total from src) t \
             where day = $start",
            false,
        ),
    ] {
        let pipeline = workspace(&[DAYS], &[step], APPEND).pipelines().remove(0);
        let (_, source) = pipeline.sources().next().unwrap();
        assert_eq!(source.is_confined_to_interval, is_confined, "{step}");
        if is_confined {
            assert_eq!(source.time_columns, ["day"], "{step}");
        }
    }
}

#[test]
fn the_lookahead_of_a_source_follows_from_its_upper_bounds() {
    use runi_model::ir::Lookahead::{Intervals, None, Unbounded};

    for (query, lookahead) in [
        ("select * from src where day = $start", None),
        ("select * from src where day < $end", None),
        (
            "select * from src where day <= $start - interval '1 day'",
            None,
        ),
        (
            "select * from src where day < $end + interval '2 days'",
            Intervals(2),
        ),
        (
            "select a.id from src a left join src b on a.id = b.id and b.day = $end \
             where a.day = $start",
            Intervals(1),
        ),
        (
            "select * from (select day, count(*) as n from src group by day) t where day = $start",
            None,
        ),
        ("select * from src where day >= $start", Unbounded),
        (
            "select * from src where day = $start or amount > 3",
            Unbounded,
        ),
        (
            "select * from (select day, lead(amount) over (order by day) as later from src) t \
             where day = $start",
            Unbounded,
        ),
    ] {
        let step = format!("@do {query}");
        let pipeline = workspace(&[DAYS], &[&step], APPEND).pipelines().remove(0);
        let (_, source) = pipeline.sources().next().unwrap();
        assert_eq!(source.lookahead, lookahead, "{query}");
    }
}

#[test]
fn a_condition_that_includes_the_end_causes_a_warning() {
    for (condition, warns) in [
        ("day between $start and $end", true),
        ("day >= $start and $end >= day", true),
        ("day between $start and $end - interval '1 day'", false),
        ("day >= $start and day < $end", false),
    ] {
        let step = format!("@do keep where {condition}");
        let codes = workspace(&[DAYS], &[&step], APPEND).codes();
        assert_eq!(
            codes.iter().any(|code| code.contains("W0414")),
            warns,
            "{condition}"
        );
    }
}

#[test]
fn duplicates_from_a_join_fail_the_run_unless_the_key_has_a_policy() {
    let source = ORDERS.replace(", since=last", "");
    let join = "@do select a.id, a.amount from src a join src b on b.id <= a.id";
    let fixture = workspace(&[&source], &[join], "contract=Total");
    arrive(&fixture, 1, &[open(1), open(2)]);
    fixture.run_all().fails().errors_contain(&[
        "E0852",
        "the key (id) has duplicates for 2 of its values",
        "the join in step `Step0`",
    ]);

    let key = "Contract: Total\n  @key(id";
    let with_policy = format!("{key}, duplicates=reject_all");
    fixture.replace("contracts/order.contract", key, &with_policy);
    assert_eq!(fixture.run(1).rows_quarantined(), 5);
    assert_eq!(column(&fixture, "id"), ["0"]);
}

#[test]
fn a_computed_or_replaced_key_that_collides_fails_the_run() {
    let computed = "the expression for `id`";
    for (source, step, sink, cause) in [
        (EVENTS, "@do id = id * 0", "contract=Total", computed),
        (EVENTS, "@do id = amount", "contract=Total", computed),
        (
            ORDERS,
            "@do select state from src",
            "key=state",
            "the `@key` of the source `src`",
        ),
    ] {
        let source = source.replace(", since=last", "");
        let fixture = workspace(&[&source], &[step], sink);
        arrive(&fixture, 1, &[open(1)]);
        fixture.run_all().fails().errors_contain(&["E0852", cause]);
    }
}

#[test]
fn a_row_level_step_that_changes_the_key_fails_the_run() {
    let computed = "the expression for `id`";
    for (source, steps, sink, cause) in [
        (
            EVENTS,
            ["@do id = 0", OPEN].as_slice(),
            "contract=Total",
            computed,
        ),
        (
            EVENTS,
            &["@do drop id\n    @do rename amount to id"],
            "key=id",
            computed,
        ),
        (ORDERS, &[OPEN], "key=state", "the `@key` of the source"),
    ] {
        let source = source.replace(", since=last", "");
        let fixture = workspace(&[&source], steps, sink);
        arrive(&fixture, 1, &[open(1)]);
        fixture.run_all().fails().errors_contain(&["E0852", cause]);
    }

    let source = EVENTS.replace(", since=last", "");
    let fixture = workspace(
        &[&source, "@step(name=Reset)"],
        &["@then id is not null"],
        "key=id",
    );
    fixture.write(
        "features/reset.dsl",
        "Feature: Reset\n\nStep: Reset needs id int64 gives id int64\n  @do id = 0\n",
    );
    arrive(&fixture, 1, &[open(1)]);
    let report = fixture.run_all().fails();
    report.errors_contain(&["E0852", computed]);
}

#[test]
fn a_key_that_an_update_can_change_is_rejected() {
    let pairs = "@do select id, state from src";
    for sink in [
        "contract=Pair, mode=merge",
        "mode=replace, by=\"id, state\"",
    ] {
        workspace(&[ORDERS], &[pairs], sink).assert_rejected(&["E0421", "by=\"id\""]);
    }
    let by_id = "contract=Pair, mode=replace, by=id, allow_late=true";
    assert_incremental_equals_full(&[ORDERS], &[pairs], by_id);

    let constant = "@do select id, 'shop' as state from src";
    workspace(
        &[ORDERS],
        &[constant],
        "contract=Pair, mode=merge, allow_late=true",
    )
    .assert_accepted();
    workspace(
        &[ORDERS],
        &[pairs],
        "contract=Pair, mode=merge, retract=false, allow_late=true",
    )
    .assert_accepted();

    let by_cursor = ORDERS.replace("since=last", "since=at");
    workspace(&[&by_cursor], &[], "mode=merge, key=\"id, at\"").assert_accepted();
}

#[test]
fn a_merge_by_another_key_than_that_of_its_source_is_rejected() {
    let files = r#"@source(type=json, path="in/${start}.jsonl", contract=Order) as src"#;
    let days = [files, "@interval(day)"];
    for sources in [[ORDERS].as_slice(), days.as_slice()] {
        workspace(sources, &[], "mode=merge, key=state")
            .assert_rejected(&["E0421", "use the `@key` of `src`"]);
        workspace(sources, &[], "mode=merge, key=state, retract=false").assert_accepted();
    }

    let latest = LATEST.replace("partition by id", "partition by state");
    workspace(&[ORDERS], &[&latest], "mode=merge, key=state").assert_accepted();
    workspace(&days, &[], "mode=merge, key=\"id, state\"").assert_rejected(&["E0421"]);
}

#[test]
fn a_source_that_keeps_its_first_rows_is_not_merged() {
    let keeping_first = |sink: &str| {
        let fixture = workspace(&[ORDERS], &[], sink);
        let contract = "contracts/order.contract";
        fixture.replace(contract, "keep_last, order=at", "keep_first");
        fixture
    };

    keeping_first(MERGE_TOTALS).assert_rejected(&["E0420", "keeps the first row"]);
    keeping_first(MERGE).assert_rejected(&["E0420", "keeps the first row"]);
    keeping_first(TOTALS_IN_ORDER).assert_accepted();
}

#[test]
fn duplicates_from_a_source_are_quarantined() {
    let source = EVENTS.replace(", since=last", "");
    let fixture = workspace(&[&source], &[OPEN], "contract=Total");
    assert_eq!(load(&fixture, 1, &[open(1), open(1)]), ["0"]);
}

#[test]
fn a_delete_needs_only_its_key() {
    let source = r#"@source(type=csv, path="changes.csv", contract=Change) as src"#;
    let fixture = workspace(
        &[source],
        &[],
        "contract=Item, mode=merge, delete=\"op = 'd'\"",
    );
    fixture.write(
        "contracts/item.contract",
        "Contract: Change\n  id  int64  @required\n  name  string\n  op  string  @required\n\n\
         Contract: Item\n  @key(id)\n  id  int64  @required\n  \
         name  string  @required @length(min=2)\n\n  @rule \"has a name\": name is not null\n",
    );
    let load_changes = |rows: &str| {
        fixture.write("changes.csv", format!("id,name,op\n{rows}"));
        (
            fixture.run(1).rows_quarantined(),
            column(&fixture, "id").concat(),
        )
    };

    assert_eq!(
        load_changes("1,Ann,c\n2,Bob,c\n3,Cem,c\n"),
        (0, "123".to_owned())
    );
    assert_eq!(load_changes("1,,d\n2,B,d\n"), (0, "3".to_owned()));
    // Other rows must still satisfy the contract.
    assert_eq!(load_changes("4,,c\n"), (1, "3".to_owned()));
}
