//! `@materialize` changes neither the rows of a sink, nor which rows are quarantined.

use super::support::Fixture;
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
