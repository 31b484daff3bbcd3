//! `@materialize` changes neither the rows of a sink, nor which rows are quarantined.

use super::support::{Fixture, RunRequest, write_foreign_rows};
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use std::collections::BTreeMap;

const CONTRACTS: &str = "\
Contract: Sale
  id     int64   @required
  day    date    @required
  shop   string  @required
  price  int64   @required @range(max=100)

Contract: Shop
  @key(shop)

  shop  string  @required
  city  string  @required

Contract: RecentSale
  @freshness(1d, on=sold)

  id    int64      @required
  sold  timestamp

  @rule(on_fail=warn) \"early\": id < 5

Contract: CheckedSale
  @references(shop, Shop.shop)

  id    int64   @required
  shop  string  @required
";

const SALES: &str = "\
id,day,shop,price
1,2026-01-01,a,10
2,2026-01-01,a,200
3,2026-01-01,b,0
4,2026-01-03,b,40
5,2026-01-03,c,50
6,2026-01-03,a,7
";

const SOURCE: &str = r#"@source(type=csv, path="data/sales.csv", contract=Sale) as sales"#;
const QUARANTINE: &str = r#"@sink(type=json, path="dlq/sales.jsonl", on=invalid)"#;

fn fixture(body: &str) -> Fixture {
    Fixture::new(&[
        ("contracts/all.contract", CONTRACTS),
        ("data/sales.csv", SALES),
        ("data/shops.csv", "shop,city\na,Rome\nb,Oslo\nd,\n"),
        (
            "features/sales.dsl",
            &format!("Feature: Sales\n\nScenario: Report\n  {body}\n"),
        ),
    ])
}

/// The text of each file in `results`, and the stage and the rules of each quarantined row.
fn outputs(fixture: &Fixture) -> (BTreeMap<String, String>, Vec<String>) {
    let mut results = BTreeMap::new();
    for path in fixture.files("results") {
        results.insert(path.clone(), fixture.text(&path));
    }

    let mut quarantined = Vec::new();
    for path in fixture.files("dlq") {
        let rows = fixture.json_lines(&path).into_iter();
        quarantined.extend(rows.map(|row| format!("{} {}", row["stage"], row["rules"])));
    }
    quarantined.sort();
    (results, quarantined)
}

/// Runs a scenario with and without its `@materialize` tags, compares the outputs, and returns the
/// workspace with the tags.
#[track_caller]
fn assert_same_outputs(body: &str, run: impl Fn(&Fixture)) -> Fixture {
    let (cut, uncut) = (fixture(body), fixture(&body.replace("@materialize", "")));
    run(&cut);
    run(&uncut);

    let parts = body.matches("@materialize").count() + 1;
    assert_eq!(cut.pipelines().len(), parts);
    let (results, quarantined) = outputs(&uncut);
    assert!(!results.is_empty() && !quarantined.is_empty());
    assert_eq!(outputs(&cut), (results, quarantined));
    cut
}

fn run_once(fixture: &Fixture) {
    fixture.run_scenario("report").succeeds();
}

#[test]
fn each_part_of_a_chain_has_its_own_quarantine() {
    let body = format!(
        r#"{SOURCE}
  @quality(min_rows=5)
  @step(name=Paid)
    @then "paid": price > 0
    @materialize
  @step(name=Taxed)
    @do   tax = price * 2
    @then "small": tax < 100
    @materialize
  @step(name=Named)
    @do   rename shop to store
  Then none is tiny: `price > 7`
  @assert "kept": rows(Named) = rows(Taxed)
  @sink(type=csv, path="results/named.csv")
  {QUARANTINE}"#
    );

    let cut = assert_same_outputs(&body, run_once);

    assert_eq!(cut.json_lines("dlq/sales_paid.jsonl").len(), 2);
    assert_eq!(cut.json_lines("dlq/sales_taxed.jsonl").len(), 1);
    assert_eq!(cut.json_lines("dlq/sales.jsonl").len(), 1);
}

#[test]
fn sinks_read_their_own_steps_in_a_diamond() {
    let body = format!(
        r#"{SOURCE}
  @source(type=csv, path="data/shops.csv", contract=Shop) as shops
  @step(name=Paid)
    @then "paid": price > 0
    @materialize
  @step(name=Cheap)
    @do   keep where price < 20
    @materialize
  @sink(type=csv, path="results/cheap.csv")
  @step(name=Dear, from=Paid)
    @do   keep where price >= 45
    @materialize
  @sink(type=csv, path="results/dear.csv")
  @step(name=Both)
    @do   select id, city from (select * from cheap union all select * from input) sold
          left join shops using (shop) order by id
  @sink(type=csv, path="results/both.csv")
  {QUARANTINE}"#
    );

    assert_same_outputs(&body, run_once);
}

#[test]
fn references_and_validations_stay_with_their_rows() {
    let body = format!(
        r#"{SOURCE}
  @source(type=csv, path="data/shops.csv", contract=Shop) as shops
  @step(name=Known)
    @do   keep id, shop
    @contract(CheckedSale)
    @materialize
  @step(name=Audit, from=sales)
    @then "paid": price > 0
  @step(name=Counts)
    @do   select shop, count(*) as sales from Known group by shop order by shop
  @sink(type=csv, path="results/counts.csv")
  {QUARANTINE}"#
    );

    assert_same_outputs(&body, run_once);
}

#[test]
fn duplicates_of_a_materialized_step_still_fail_the_run() {
    let body = format!(
        r#"{SOURCE}
  @step(name=Doubled)
    @do   select shop, shop as city from sales union all select shop, shop from sales
    @materialize
  @sink(type=csv, path="results/shops.csv", contract=Shop)"#
    );

    for body in [body.replace("@materialize", ""), body] {
        fixture(&body).run_all().fails();
    }
}

#[test]
fn the_contract_of_a_materialized_step_is_checked_once() {
    let fixture = fixture(&format!(
        r#"{SOURCE}
  @step(name=Recent)
    @do   select id, cast(day as timestamp) as sold from sales
    @materialize(contract=RecentSale)
  @sink(type=csv, path="results/recent.csv")"#
    ));

    fixture.run_all().succeeds();

    let records = fixture.records();
    let mut warnings = Vec::new();
    for stage in records.iter().flat_map(|record| &record.stages) {
        let violated = stage.rules.iter().filter(|rule| rule.rows > 0);
        let early = violated.filter(|rule| rule.title == "early");
        warnings.extend(early.map(|rule| (stage.name.as_str(), rule.rows)));
    }
    assert_eq!(warnings, [("Recent:contract", 2)]);
    assert!(records.iter().all(|record| record.verdicts.is_empty()));
}

const TOTALS: &str = r#"Feature: Totals

Scenario: Report
  @source(type=csv, path="data/sales.csv", contract=Sale) as sales
  @step(name=Totals)
    @do   select upper(shop) as shop, cast(day as timestamp) as valid_from, sum(price) as total
          from sales group by shop, day
    TAG
  @step(name=Large)
    @do   keep where total > 5
  @sink(type=delta, path="out/totals", MODE)

Scenario: Export
  @source(type=delta, path="out/totals", contract=Total) as stored
  @step(name=Sorted)
    @do   select * from stored order by shop, valid_from
  @sink(type=csv, path="results/totals.csv")
"#;

const TOTAL: &str = "\
Contract: Total
  shop        string
  valid_from  timestamp
  total       int64
";

#[test]
fn upserts_keep_their_rows_when_the_tag_is_added_or_removed() {
    const FEATURE: &str = "features/sales.dsl";
    const TAG: &str = "@materialize";
    let history = [
        ("", "1,2026-01-01,a,10\n2,2026-01-01,b,20\n"),
        (TAG, "1,2026-01-01,a,10\n2,2026-01-01,b,20\n"),
        (TAG, "3,2026-01-02,a,30\n4,2026-01-02,c,40\n"),
        // A correction, and an update that the filter drops.
        (TAG, "3,2026-01-02,a,35\n5,2026-01-03,b,1\n"),
        ("", "6,2026-01-04,a,60\n"),
        // The stored step still has the rows from before the tag was removed.
        (TAG, "6,2026-01-04,a,60\n"),
    ];

    for mode in [
        "key=shop, mode=merge",
        "key=shop, mode=merge, retract=true",
        "mode=replace, by=shop",
        "key=shop, mode=history",
    ] {
        let (cut, uncut) = (fixture(""), fixture(""));
        let feature = |tag: &str| TOTALS.replace("MODE", mode).replace("TAG", tag);
        uncut.write(FEATURE, feature(""));

        for (tag, sales) in history {
            cut.write(FEATURE, feature(tag));
            for fixture in [&cut, &uncut] {
                fixture.write("contracts/total.contract", TOTAL);
                fixture.write("data/sales.csv", format!("id,day,shop,price\n{sales}"));
            }

            // As if a run had crashed between the parts.
            if !tag.is_empty() {
                cut.run_scenario("report-totals").succeeds();
            }
            cut.run_all().succeeds();
            uncut.run_all().succeeds();

            let path = "results/totals.csv";
            assert_eq!(cut.text(path), uncut.text(path), "{mode}: {sales}");
        }
    }
}

const LOAD: &str = "features/load.dsl";
const RESULT: &str = "out/result";
const STEP: &str = "out/Load_doubled";

const CHANGES: &str = "\
Contract: Event
  id       int64  @required
  n        int64  @required @range(min=0)
  version  int64  @required

Contract: Order
  @key(id)

  id       int64  @required
  n        int64  @required @range(min=0)
  version  int64  @required

Contract: Visit
  id   int64  @required
  day  date   @required
";

/// The `id` and `n` of the rows that change between two runs. The last step drops a row whose `n`
/// is 0, and the source rejects a negative one.
const BATCHES: [&[(i64, i64)]; 4] = [
    &[(1, 10), (2, 20)],
    &[(1, 11), (3, 30)],
    &[(1, 0), (2, 21), (4, -1)],
    &[(1, 12), (3, 0)],
];

/// A scenario that loads [`BATCHES`] incrementally.
struct Load {
    source: &'static str,
    tag: &'static str,
    sink: &'static str,
}

const NEW_FILES: &str = r#"type=csv, path="in/*.csv", contract=Event, since=last"#;
const NEW_KEYED_FILES: &str = r#"type=csv, path="in/*.csv", contract=Order, since=last"#;
const NEW_ROWS: &str = r#"type=csv, path="orders.csv", contract=Order, since=version"#;

const APPENDED_FILES: Load = Load {
    source: NEW_FILES,
    tag: "@materialize",
    sink: "mode=append",
};

const CHECKPOINTED_LOADS: [Load; 5] = [
    APPENDED_FILES,
    Load {
        source: NEW_KEYED_FILES,
        tag: "@materialize(key=id, since=version)",
        sink: r#"key=id, mode=merge, delete="n = 22""#,
    },
    Load {
        source: NEW_KEYED_FILES,
        tag: "@materialize(key=id, since=version)",
        sink: "key=id, mode=merge",
    },
    Load {
        source: NEW_ROWS,
        tag: "@materialize",
        sink: "mode=append",
    },
    Load {
        source: NEW_ROWS,
        tag: "@materialize(key=id, since=version)",
        sink: "key=id, mode=merge",
    },
];

impl Load {
    fn feature(&self, tag: &str) -> String {
        let Self { source, sink, .. } = self;
        format!(
            "Feature: Loads

Scenario: Load
  @source({source}) as changes
  @step(name=Doubled)
    @do   select id, n + n as n, version from changes
    {tag}
  @step(name=Positive)
    @do   keep where n > 0
  @sink(result, {sink})
"
        )
    }

    /// The workspaces with and without the tag.
    fn fixtures(&self) -> [Fixture; 2] {
        [self.tag, ""].map(|tag| load_fixture(&self.feature(tag)))
    }
}

fn load_fixture(feature: &str) -> Fixture {
    Fixture::new(&[("contracts/all.contract", CHANGES), (LOAD, feature)])
}

/// Delivers a batch as a new file, and as an update of the table `orders.csv`.
fn deliver(fixture: &Fixture, batch: usize) {
    let (mut file, mut table) = (String::new(), BTreeMap::new());
    for (at, rows) in BATCHES.iter().enumerate().take(batch + 1) {
        file.clear();
        for (position, (id, n)) in rows.iter().enumerate() {
            let line = format!("{id},{n},{}\n", at * 10 + position);
            file.push_str(&line);
            table.insert(*id, line);
        }
    }

    let table: String = table.into_values().collect();
    fixture.write(&format!("in/{batch}.csv"), format!("id,n,version\n{file}"));
    fixture.write("orders.csv", format!("id,n,version\n{table}"));
}

fn result(fixture: &Fixture) -> Vec<BTreeMap<String, Option<String>>> {
    let mut rows = fixture.table(RESULT);
    rows.sort();
    rows
}

#[test]
fn incremental_loads_keep_their_rows_across_crashes_between_the_parts() {
    let histories: [&[usize]; 3] = [&[], &[1], &[0, 1, 2]];

    for load in &CHECKPOINTED_LOADS {
        let uncut = load_fixture(&load.feature(""));
        let mut expected = Vec::new();
        for batch in 0..BATCHES.len() {
            deliver(&uncut, batch);
            uncut.run_all().succeeds();
            expected.push(result(&uncut));
        }

        let feature = load.feature(load.tag);
        for crashes in histories {
            let cut = load_fixture(&feature);
            for (batch, rows) in expected.iter().enumerate() {
                deliver(&cut, batch);
                if crashes.contains(&batch) {
                    cut.run_scenario("load-doubled").succeeds();
                    continue;
                }

                cut.run_all().succeeds();
                assert_eq!(&result(&cut), rows, "{feature}{crashes:?} {batch}");
            }

            cut.request().force().run().succeeds();
            assert_eq!(result(&cut), result(&uncut), "{feature}{crashes:?}");
        }
    }
}

#[test]
fn a_checkpoint_needs_a_full_refresh_when_the_tag_is_added_or_removed() {
    for load in &CHECKPOINTED_LOADS {
        let [cut, uncut] = load.fixtures();
        cut.write(LOAD, load.feature(""));
        for fixture in [&cut, &uncut] {
            deliver(fixture, 0);
            fixture.run_all().succeeds();
        }

        // The second time, the table of the step is left from the first.
        for tag in [load.tag, "", load.tag] {
            cut.write(LOAD, load.feature(tag));
            let stored = cut.contents(RESULT);

            let message = ["E0846", "`@materialize`", "`runi run load --full-refresh`"];
            cut.run_all().fails().errors_contain(&message);
            assert_eq!(cut.contents(RESULT), stored);

            cut.request().select("load").full_refresh().run().succeeds();
            assert_eq!(result(&cut), result(&uncut));
        }
    }
}

#[test]
fn accepting_gaps_continues_an_append_when_the_tag_is_added_or_removed() {
    let load = APPENDED_FILES;
    let [cut, uncut] = load.fixtures();

    for (batch, tag) in ["", load.tag, "", load.tag].into_iter().enumerate() {
        cut.write(LOAD, load.feature(tag));
        if batch > 0 {
            cut.request().accept_gaps().run().succeeds();
        }

        for fixture in [&cut, &uncut] {
            deliver(fixture, batch);
            fixture.run_all().succeeds();
        }
        assert_eq!(result(&cut), result(&uncut), "{batch}");
    }
}

#[test]
fn accepting_gaps_does_not_merge_the_table_of_an_earlier_tag() {
    let load = &CHECKPOINTED_LOADS[2];
    let fixture = load_fixture(&load.feature(load.tag));
    deliver(&fixture, 0);
    fixture.run_all().succeeds();

    fixture.write(LOAD, load.feature(""));
    deliver(&fixture, 1);
    fixture.request().accept_gaps().run().succeeds();
    let updated = result(&fixture);

    // The update is archived before the step can read it.
    fixture.write(LOAD, load.feature(load.tag));
    std::fs::remove_file(fixture.path("in/1.csv")).unwrap();
    let report = fixture.request().accept_gaps().run();

    report.fails().errors_contain(&["E0841", "`@materialize`"]);
    assert_eq!(result(&fixture), updated);
}

#[test]
fn a_merged_step_that_another_tool_has_overwritten_is_not_repaired_by_merging() {
    let [cut, _] = CHECKPOINTED_LOADS[2].fixtures();
    deliver(&cut, 0);
    cut.run_all().succeeds();
    write_foreign_rows(&cut, STEP, "Overwrite");

    deliver(&cut, 1);
    let message = ["E0841", "materialized step of `load`"];
    cut.run_all().fails().errors_contain(&message);
}

#[test]
fn rows_that_another_tool_adds_to_a_stored_step_do_not_reach_the_sinks() {
    let [cut, uncut] = APPENDED_FILES.fixtures();
    for fixture in [&cut, &uncut] {
        deliver(fixture, 0);
        fixture.run_all().succeeds();
    }
    write_foreign_rows(&cut, STEP, "Append");

    let message = ["E0841", "another tool", "`runi run load --full-refresh`"];
    cut.run_all().fails().errors_contain(&message);
    deliver(&cut, 1);
    cut.run_all().fails().errors_contain(&message);
    assert_eq!(result(&cut), result(&uncut));

    cut.request().select("load").full_refresh().run().succeeds();
    deliver(&uncut, 1);
    uncut.run_all().succeeds();
    assert_eq!(result(&cut), result(&uncut));
}

#[test]
fn a_later_part_that_runs_alone_rejects_foreign_rows_in_a_stored_step() {
    let [cut, _] = APPENDED_FILES.fixtures();
    deliver(&cut, 0);
    cut.run_all().succeeds();
    let loaded = result(&cut);
    write_foreign_rows(&cut, STEP, "Append");

    let rest = cut.selected_pipelines(&["load"]).pop().unwrap();
    assert!(!rest.stores_step());
    let options = RunOptions::new(cut.root(), "test", file_connectors());
    let error = run(&rest, &options).error.unwrap();

    assert_eq!(error.code(), "E0841", "{error}");
    assert_eq!(result(&cut), loaded);
}

#[test]
fn equal_commits_to_a_delta_source_are_separate_batches() {
    let fixture = load_fixture(
        r#"Feature: Loads

Scenario: Land
  @source(type=csv, path="in/*.csv", contract=Event, since=last) as events
  @sink(type=delta, path="landed", contract=Event, mode=append)

Scenario: Load
  @source(type=delta, path="landed", contract=Event, since=last) as events
  @sink(result, mode=append)
"#,
    );
    deliver(&fixture, 0);
    fixture.run_all().succeeds();

    for copies in 2..=3 {
        write_foreign_rows(&fixture, "landed", "Append");
        fixture.run_scenario("load").succeeds();
        assert_eq!(result(&fixture).len(), copies * BATCHES[0].len());
    }

    fixture.request().select("load").force().run().succeeds();
    assert_eq!(result(&fixture).len(), 3 * BATCHES[0].len());
}

#[test]
fn adopted_rows_of_a_stored_step_reach_the_sinks_once() {
    let [cut, _] = APPENDED_FILES.fixtures();
    deliver(&cut, 0);
    cut.run_all().succeeds();
    let loaded = result(&cut).len();
    write_foreign_rows(&cut, STEP, "Append");

    cut.request().select("load").adopt().run().succeeds();
    cut.request().force().run().succeeds();

    assert_eq!(result(&cut).len(), 2 * loaded);
}

#[test]
fn a_full_refresh_of_a_stored_step_appends_no_row_again() {
    let [cut, _] = APPENDED_FILES.fixtures();
    deliver(&cut, 0);
    cut.run_all().succeeds();
    let rows = result(&cut);

    let refresh = cut.request().select("load-doubled").full_refresh();
    refresh.run().succeeds();

    assert!(cut.run_all().errors.contains("`--full-refresh`"));
    assert_eq!(result(&cut), rows);
}

#[test]
fn intervals_keep_their_rows_across_backfills_and_edits_of_the_tag() {
    const TAG: &str = "@materialize";
    // The tag, the day whose file gets this batch, and the first day of the run.
    let history = [
        ("", 2, 0, 2),
        (TAG, 3, 1, 3),
        // A backfill, and a correction.
        (TAG, 1, 2, 1),
        (TAG, 2, 3, 1),
        ("", 3, 0, 1),
        (TAG, 1, 1, 1),
    ];

    for sink in ["mode=append", "key=id, mode=merge"] {
        let load = Load {
            source: r#"type=csv, path="days/${start}.csv", contract=Event"#,
            tag: TAG,
            sink,
        };
        let feature = |tag: &str| {
            let feature = load.feature(tag);
            feature.replace("as changes", "as changes\n  @interval(day)")
        };
        let (cut, uncut) = (load_fixture(""), load_fixture(&feature("")));

        let mut last: u8 = 0;
        for (tag, day, batch, first) in history {
            last = last.max(day);
            let (start, end) = (format!("2026-01-0{first}"), format!("2026-01-0{last}"));
            cut.write(LOAD, feature(tag));
            for fixture in [&cut, &uncut] {
                deliver(fixture, batch);
                let rows = fixture.text(&format!("in/{batch}.csv"));
                fixture.write(&format!("days/2026-01-0{day}.csv"), rows);
            }

            // As if a run had crashed between the parts.
            if !tag.is_empty() {
                let request = cut.request().select("load-doubled");
                request.backfill(&start, &start).run().succeeds();
            }
            for fixture in [&cut, &uncut] {
                fixture.request().backfill(&start, &end).run().succeeds();
            }
            assert_eq!(result(&cut), result(&uncut), "{sink}: {day} {batch}");

            if tag.is_empty() && cut.exists(STEP) {
                std::fs::remove_dir_all(cut.path(STEP)).unwrap();
            }
        }
        assert!(cut.exists("out/Load_doubled/2026-01-02.parquet"));
    }
}

#[test]
fn a_purged_source_does_not_empty_a_stored_interval() {
    let feature = r#"Feature: Loads

Scenario: Load
  @source(type=csv, path="visits.csv", contract=Visit) as visits
  @interval(day, lookback=3)
  @step(name=Today)
    @do   keep where day >= $start and day < $end
    @materialize
  @sink(result, mode=append)
"#;
    // Both days stay within the lookback, even if midnight passes.
    let today = chrono::Utc::now().date_naive();
    let [purged, kept] = [2, 1].map(|days| today - chrono::Days::new(days));

    for feature in [feature.replace("@materialize", ""), feature.to_owned()] {
        let fixture = load_fixture(&feature);
        fixture.write("visits.csv", format!("id,day\n1,{purged}\n2,{kept}\n"));
        fixture.run_all().succeeds();

        fixture.write("visits.csv", format!("id,day\n2,{kept}\n"));
        fixture.run_all().fails().errors_contain(&["E0842"]);
        assert_eq!(result(&fixture).len(), 2);

        fixture.replace(LOAD, "mode=append", "mode=append, allow_empty=true");
        fixture.run_all().succeeds();
        assert_eq!(result(&fixture).len(), 1);
    }
}

/// Loads a day of `visits.csv`, whose changes do not make a completed interval stale.
const VISITS: &str = r#"Feature: Loads

Scenario: Load
  @source(type=csv, path="visits.csv", contract=Visit) as visits
  @interval(day)
  @step(name=Doubled)
    @do   select id + id as id, day from visits where day >= $start and day < $end
    @materialize
  @sink(result, mode=append)
"#;

fn backfill(fixture: &Fixture) -> RunRequest<'_> {
    fixture.request().backfill("2026-01-01", "2026-01-01")
}

#[test]
fn the_files_of_an_earlier_tag_do_not_undo_a_correction() {
    let fixture = load_fixture(VISITS);
    fixture.write("visits.csv", "id,day\n1,2026-01-01\n");
    backfill(&fixture).run().succeeds();

    fixture.write(LOAD, VISITS.replace("@materialize", ""));
    fixture.write("visits.csv", "id,day\n2,2026-01-01\n");
    backfill(&fixture).run().succeeds();
    let corrected = result(&fixture);

    fixture.write(LOAD, VISITS);
    for request in [backfill(&fixture), backfill(&fixture).adopt()] {
        let message = ["E0841", "`@materialize`"];
        request.run().fails().errors_contain(&message);
        assert_eq!(result(&fixture), corrected);
    }

    std::fs::remove_dir_all(fixture.path(STEP)).unwrap();
    backfill(&fixture).run().succeeds();
    backfill(&fixture).force().run().succeeds();
    assert_eq!(result(&fixture), corrected);
}

#[test]
fn a_step_that_is_rebuilt_from_a_purged_source_does_not_shrink_an_interval() {
    let remove_file = |fixture: &Fixture| {
        std::fs::remove_file(fixture.path("out/Load_doubled/2026-01-01.parquet")).unwrap();
    };
    let remove_dataset = |fixture: &Fixture| std::fs::remove_dir_all(fixture.path(STEP)).unwrap();
    let losses: [&dyn Fn(&Fixture); 2] = [&remove_file, &remove_dataset];

    for lose_step in losses {
        for (remaining, rows) in [("", 1), ("2,2026-01-01\n", 2)] {
            let fixture = load_fixture(VISITS);
            let visits = |first_day: &str| format!("id,day\n{first_day}3,2026-01-02\n");
            fixture.write("visits.csv", visits("1,2026-01-01\n2,2026-01-01\n"));
            let both_days = fixture.request().backfill("2026-01-01", "2026-01-02");
            both_days.run().succeeds();

            fixture.write("visits.csv", visits(remaining));
            lose_step(&fixture);
            for _ in 0..2 {
                let message = ["E0842", "materialized step"];
                backfill(&fixture).run().fails().errors_contain(&message);
            }

            backfill(&fixture).adopt().run().succeeds();
            backfill(&fixture).run().succeeds();
            assert_eq!(result(&fixture).len(), 3);

            backfill(&fixture).force().run().succeeds();
            assert_eq!(result(&fixture).len(), rows);
        }
    }
}

#[test]
fn a_corrected_file_shrinks_an_interval_through_a_step() {
    let fixture = load_fixture(&VISITS.replace("visits.csv", "in/${start}.csv"));
    fixture.write("in/2026-01-02.csv", "id,day\n3,2026-01-02\n");
    let other_day = fixture.request().backfill("2026-01-02", "2026-01-02");
    other_day.run().succeeds();

    for (visits, rows) in [
        ("id,day\n1,2026-01-01\n2,2026-01-01\n", 3),
        ("id,day\n2,2026-01-01\n", 2),
        ("id,day\n", 1),
    ] {
        fixture.write("in/2026-01-01.csv", visits);
        backfill(&fixture).run().succeeds();
        assert_eq!(result(&fixture).len(), rows);
    }
}
