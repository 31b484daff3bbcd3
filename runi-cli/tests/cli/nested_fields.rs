//! Rules and labels of the values inside structs, lists and maps.

use crate::support::{Space, broken, stage};
use std::collections::BTreeMap;

const COLUMNS: &str = "  id  int64
  address  struct<zip: string, email: string, geo: struct<lat: float64>>
  items  list<struct<sku: string, quantity: int32>>
  scores  map<string, int64>
";

const RULES: &str = "  address.zip @required @matches(\"[0-9]{5}\")
  address.email @format(email)
  address.geo.lat @required @range(min=-90, max=90)
  items[] @required
  items[].sku @length(min=2, max=4)
  items[].quantity @range(min=1, max=9)
  scores[] @range(min=0)
";

/// Each row after the first three violates one rule.
const ROWS: &str = r#"{"id":1}
{"id":2,"address":{"zip":"12345"},"items":[],"scores":{"a":null}}
{"id":3,"address":{"zip":"12345","geo":{"lat":1}},"items":[{"sku":"ab","quantity":1},{}]}
{"id":4,"address":{}}
{"id":5,"address":{"zip":"123"}}
{"id":6,"address":{"zip":"12345","email":"nobody"}}
{"id":7,"address":{"zip":"12345","geo":{}}}
{"id":8,"address":{"zip":"12345","geo":{"lat":91}}}
{"id":9,"items":[{"sku":"ab"},null]}
{"id":10,"items":[{"sku":"ab"},{"sku":"abcde"}]}
{"id":11,"items":[{"quantity":1},{"quantity":0},{"quantity":10}]}
{"id":12,"scores":{"a":1,"b":-1}}
"#;

const RULE_NAMES: [&str; 9] = [
    "required:address.zip",
    "matches:address.zip",
    "format:address.email",
    "required:address.geo.lat",
    "range:address.geo.lat",
    "required:items[]",
    "length:items[].sku",
    "range:items[].quantity",
    "range:scores[]",
];

fn write_contract(space: &Space, nested: &str) {
    space.write(
        "contracts/order.contract",
        format!("Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n{COLUMNS}{nested}"),
    );
}

fn write_scenario(space: &Space, source: &str, query: &str) {
    space.write(
        "features/f.dsl",
        format!(
            "Feature: F\n\nScenario: first\n  @source({source}, contract=Order) as orders\n  \
             @do {query}\n  @sink(type=csv, path=\"out.csv\")\n"
        ),
    );
}

fn space(nested: &str, query: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("orders.jsonl", ROWS);
    write_contract(&space, nested);
    write_scenario(&space, "type=json, path=\"orders.jsonl\"", query);
    space
}

/// The number of quarantined rows for each rule.
fn run(space: &Space) -> BTreeMap<String, u64> {
    let records = space.runi(&["run", "--format", "json"]).exits(0).runs();
    broken(stage(&records[0], "orders"), "quarantine")
}

fn one_row_for_each_rule() -> BTreeMap<String, u64> {
    RULE_NAMES.map(|name| (name.to_owned(), 1)).into()
}

#[test]
fn a_row_violates_a_rule_if_any_of_its_values_does() {
    let space = space(RULES, "select id from orders order by id");

    assert_eq!(run(&space), one_row_for_each_rule());
    assert_eq!(space.text("out.csv"), "id\n1\n2\n3\n");
}

#[test]
fn the_rules_of_a_parquet_column_are_checked_even_if_no_query_reads_it() {
    let space = space("", "select * from orders");
    let scenario = space.text("features/f.dsl");
    let to_parquet = scenario.replace("csv, path=\"out.csv", "parquet, path=\"orders.parquet");
    space.write("features/f.dsl", to_parquet);
    space.runi(&["run"]).exits(0);

    write_contract(&space, RULES);
    let source = "type=parquet, path=\"orders.parquet\"";
    write_scenario(&space, source, "select count(*) as n from orders");

    assert_eq!(run(&space), one_row_for_each_rule());
    assert_eq!(space.text("out.csv"), "n\n3\n");
}

#[test]
fn the_quarantine_names_the_value_unless_the_column_is_sensitive() {
    for (label, explanation) in [
        ("", "`items[].quantity` is `0`"),
        (
            "  items[].sku @pii(other)\n",
            "invalid value in `items[].quantity`",
        ),
    ] {
        let nested = format!("  items[].quantity @range(min=1)\n{label}");
        let space = space(&nested, "select id from orders");
        run(&space);

        let directory = space.path(".runi/quarantine/first");
        let file = std::fs::read_dir(directory).unwrap().next().unwrap();
        let quarantine = std::fs::read_to_string(file.unwrap().path()).unwrap();
        assert!(quarantine.contains(explanation), "{quarantine}");
    }
}

#[test]
fn a_column_has_the_labels_of_all_of_its_nested_fields() {
    let labels = "  address.zip @pii(address)\n  address.email @pii(email)\n";
    let space = space(labels, "select address.email as email from orders");
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["`Order.address` is `@pii("]);

    // A sink must declare every category.
    let scenario = "Feature: F\n\nScenario: first\n  \
        @source(type=json, path=\"orders.jsonl\", contract=Order) as orders\n  \
        @sink(type=json, path=\"out.jsonl\", contract=Kept)\n";
    space.write("features/f.dsl", scenario);
    for (nested, code) in [(labels, 0), ("  address.zip @pii(address)\n", 1)] {
        space.write(
            "contracts/kept.contract",
            format!("Contract: Kept\n{COLUMNS}{nested}  address.geo @access(support)\n"),
        );
        space.runi(&["check"]).exits(code);
    }
}

#[test]
fn a_nested_field_does_not_lower_the_classification_of_its_column() {
    let tags = "  address.zip @classification(public)\n  @classification(restricted)\n";

    space(tags, "select address.email as email from orders")
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["restricted"]);
}

#[test]
fn mistakes_have_a_code_and_a_next_step() {
    for (line, parts) in [
        ("items.sku @required", ["E0317", "`items[].sku`"]),
        ("address.city @required", ["E0317", "`zip`"]),
        ("id[] @required", ["E0317", "`id` is `int64`"]),
        ("adress.zip @required", ["E0102", "`address`"]),
        ("address.zip @range(min=1)", ["E0302", "`address.zip`"]),
        ("address.zip @mask(hash)", ["@mask", "whole columns"]),
        ("address.zip string", ["unexpected text", "its column"]),
        (
            "address.zip @access(a)\n  address.email @access(b)",
            ["E0317", "no role may read all of `address`"],
        ),
    ] {
        space(&format!("  {line}\n"), "select id from orders")
            .runi(&["check"])
            .exits(1)
            .stderr_has(&parts);
    }
}

#[test]
fn a_new_rule_is_a_breaking_change_that_is_checked_against_the_data() {
    let space = space("", "select id from orders").committed();
    write_contract(&space, "  address.zip @required\n");

    space.runi(&["diff", "HEAD", "--with-data"]).stdout_has(&[
        "N001",
        "`address.zip` is now required",
        "1 of 12 current rows",
    ]);
}

#[test]
fn synthetic_rows_satisfy_the_rules_or_violate_one_each() {
    let space = space(RULES, "select id from orders");
    let synth = ["synth", "Order", "--rows", "200", "--out", "orders.jsonl"];

    std::fs::remove_file(space.path("orders.jsonl")).unwrap();
    space.runi(&synth).exits(0);
    assert_eq!(run(&space), BTreeMap::new());

    std::fs::remove_file(space.path("orders.jsonl")).unwrap();
    space
        .runi(&[&synth[..], &["--violations"]].concat())
        .exits(0);
    let violated: Vec<String> = run(&space).into_keys().collect();
    assert_eq!(
        violated,
        Vec::from_iter(one_row_for_each_rule().into_keys())
    );
}

#[test]
fn emitted_code_does_not_ignore_the_rules() {
    let space = space("  address.zip @required\n", "select id from orders");
    space.replace("contracts/order.contract", "map<string, int64>", "string");

    space
        .runi(&["compile", "--emit", "sql", "--dialect", "duckdb"])
        .exits(1)
        .stderr_has(&["a rule on a nested field"]);
}

#[test]
fn every_category_of_a_column_is_reported_and_compared() {
    let labels = |zip: &str, email: &str| {
        format!("  address.zip @pii({zip})\n  address.email @pii({email})\n")
    };
    let space = space(&labels("address", "health"), "select id from orders").committed();
    space.runi(&["privacy"]).stdout_has(&["address, health"]);

    write_contract(
        &space,
        "  address.email @pii(health)\n  address.zip @pii(address)\n",
    );
    space.runi(&["diff", "HEAD"]).exits(0);

    write_contract(&space, &labels("name", "phone"));
    space.runi(&["diff", "HEAD"]).stdout_has(&[
        "`address.zip` is now `name`, was `address`",
        "`address.email` is now `phone`, was `health`",
    ]);

    write_contract(
        &space,
        "  address.zip @pii(address) @classification(restricted)\n",
    );
    space
        .runi(&["diff", "HEAD"])
        .stdout_has(&["`address.email` is no longer marked"]);
}

#[test]
fn a_diff_shows_no_member_that_the_old_version_leaves_out() {
    let space = space(
        "  @drift(extra=warn)\n",
        "select id, address.zip as zip from orders",
    );
    space.write(
        "orders.jsonl",
        "{\"id\":1,\"address\":{\"zip\":\"1\",\"email\":null,\"geo\":null,\"pin\":\"hunter2\"}}\n",
    );
    let space = space.committed();

    write_contract(
        &space,
        "  @drift(extra=warn)\n  address.pin @length(max=1, on_fail=warn)\n",
    );
    space.replace(
        "contracts/order.contract",
        "zip: string,",
        "zip: string, pin: string,",
    );
    space.replace("features/f.dsl", "address.zip", "address.pin");
    let result = space.runi(&["diff", "HEAD", "--with-data", "--format", "json"]);

    assert!(result.stdout.contains("no samples"), "{}", result.stdout);
    assert!(!result.stdout.contains("hunter2"), "{}", result.stdout);
}

#[test]
fn property_tests_try_the_bounds_of_nested_fields() {
    for query in [
        "select 10 // (items[1].quantity - 77777) as v from orders",
        "select 10 // (map_values(scores)[1] - 77777) as v from orders",
    ] {
        let rules = "  items[].quantity @range(min=77777, max=99999999)\n  scores[] @range(min=77777, max=99999999)\n";
        let result = space(rules, query).runi(&["test", "--properties"]).exits(1);
        assert!(
            (result.stdout + &result.stderr).contains("E1601"),
            "{query}"
        );
    }
}
