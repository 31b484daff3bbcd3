//! `@synthetic`, and what the generator does for rules over several fields and for sensitive
//! categories.

use crate::support::Space;
use runi_lang::workspace::Workspace;
use runi_model::ir::{NodeKind, Pipeline};
use runi_sql::DataFusionEngine;
use runi_test::report::TestOutcome;
use runi_test::suite::{TestSelection, TestSuite};
use runi_test::synth::{RowGenerator, SynthOptions};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

const CONTRACTS: &str = r#"Contract: Shop
  code enum(a, b, c)
  @key(code)

Contract: Sale
  id int32
  shop string @required
  note string @pii(name)
  price int32 @required @range(min=1, max=99)
  size int32 @range(min=1, max=5, on_fail=fail)
  @key(id)
  @references(shop, Shop.code)
  @rule "cheap": price < 90

Contract: Other
  x int32
"#;

/// Its sources do not exist.
const FEATURE: &str = r#"Feature: Sales

Scenario: Load
  @source(type=csv, path="shops.csv", contract=Shop) as shops
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=Count)
    @do select count(*) as n from sales join shops on shop = code
  @sink(type=csv, path="out/count.csv")
  @synthetic(rows=20, seed=1)
  @golden(output="golden/count.csv")
"#;

fn space(contracts: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/shop.contract", contracts);
    space
}

fn sales() -> Space {
    let space = space(CONTRACTS);
    space.write("features/sales.dsl", FEATURE);
    space.write("golden/count.csv", "n\n20\n");
    space
}

fn checked(space: &Space) -> (Workspace, Vec<Pipeline>) {
    let mut workspace = Workspace::open(space.root(), None).unwrap();
    workspace
        .check(|| Arc::<DataFusionEngine>::clone(DataFusionEngine::shared()))
        .unwrap();
    let pipelines = workspace
        .pipelines(&**DataFusionEngine::shared(), &[])
        .unwrap();
    (workspace, pipelines)
}

#[test]
fn a_scenario_is_tested_without_input_files() {
    let space = sales();
    space.write(
        "features/sales.dsl",
        format!(
            "{FEATURE}  @golden(output=\"golden/bad.csv\", sink=invalid, columns=\"row, rules\")\n"
        ),
    );
    let result = space.runi(&["test", "--update", "--yes"]).exits(0);
    result.stdout_has(&[
        "ok synthetic load: each violating row is quarantined by its rule (features/sales.dsl:9)",
        "ok golden load → golden/count",
    ]);
    // The 20 valid rows refer to the three shops. No row breaks the rule that would end the run.
    let bad = space.text("golden/bad.csv");
    for rule in [
        ",21\n",
        "required:id",
        "range:price",
        "rule:cheap",
        "key:id",
    ] {
        assert!(bad.contains(rule), "{rule}: {bad}");
    }
    assert!(!bad.contains("size"), "{bad}");
}

#[test]
fn the_test_fails_if_other_rows_are_set_aside_but_catches_no_mutant() {
    let space = sales();
    space.replace(
        "features/sales.dsl",
        "  @golden(output=\"golden/count.csv\")\n",
        "",
    );
    let (workspace, pipelines) = checked(&space);
    let suite = TestSuite {
        workspace: &workspace,
        pipelines: &pipelines,
        engine: &**DataFusionEngine::shared(),
        root: space.root(),
    };
    let case = suite
        .case(&suite.tests(&TestSelection::default())[0])
        .unwrap();
    assert!(matches!(case.run(&case.pipeline), TestOutcome::Passed));
    let mut lenient = case.pipeline.clone();
    let NodeKind::Source(source) = &mut lenient.nodes[1].kind else {
        panic!("not a source")
    };
    Arc::make_mut(source.contract.as_mut().unwrap())
        .contract
        .rules
        .clear();
    let outcome = serde_json::to_string(&case.run(&lenient)).unwrap();
    assert!(
        outcome.contains("failed") && outcome.contains("rule:cheap"),
        "{outcome}"
    );
    space
        .runi(&["test", "--mutants"])
        .stderr_has(&["0 caught, 0 survived"]);
}

#[test]
fn changes_of_the_rows_select_tests_and_are_reviewed() {
    let base = sales().committed();
    let changed = |path: &str, from: &str, to: &str| {
        let space = base.copied();
        space.replace(path, from, to);
        space
    };
    let selected = |space: &Space| {
        space
            .runi(&["test", "--format", "json", "--changed-since", "main"])
            .array()
            .len()
    };
    assert_eq!(
        selected(&changed("contracts/shop.contract", "x int32", "x int64")),
        0
    );
    // A reference decides how its target is generated.
    assert_eq!(
        selected(&changed(
            "contracts/shop.contract",
            "x int32",
            "x int32\n  @references(x, Sale.price)"
        )),
        2
    );
    let space = changed("features/sales.dsl", "seed=1", "seed=2");
    assert_eq!(selected(&space), 2);
    space
        .runi(&["diff", "main", "--format", "json"])
        .stdout_has(&["V020", "is now `@synthetic(rows=20, seed=2)`"]);
}

#[test]
fn mistakes_are_reported_at_their_span() {
    let cases: [(&str, &str, &str, &[&str]); 5] = [
        (
            "features/sales.dsl",
            "rows=20",
            "rows=0",
            &["from 1 to 100000", ":9:"],
        ),
        (
            "features/sales.dsl",
            "seed=1)",
            "sed=1)\n  @synthetic()",
            &["`sed`", "`@synthetic`", ":10:"],
        ),
        (
            "features/sales.dsl",
            "  @step",
            "  @source(type=csv, path=\"golden/count.csv\") as plain\n  @step",
            &["E0301", "`plain`", ":6:"],
        ),
        (
            "features/sales.dsl",
            "count(*)",
            "sum(cast(id as bigint) * 0 + 9000000000000000000)",
            &["overflow", "synthetic rows have"],
        ),
        (
            "contracts/shop.contract",
            "price < 90",
            "price > 100",
            &["E1501: `contracts/shop.contract:9`", "\"cheap\""],
        ),
    ];
    for (path, from, to, parts) in cases {
        let space = sales();
        space.replace(path, from, to);
        let result = space.runi(&["test"]).exits(1);
        let text = result.stdout + &result.stderr;
        assert!(parts.iter().all(|part| text.contains(part)), "{to}: {text}");
    }
}

#[test]
fn realistic_rules_over_several_fields_have_rows() {
    let required = "kind enum(debit, credit); amount decimal(10, 2); signed decimal(10, 2); region enum(EU, US); code string; \
        started timestamp(UTC); ended timestamp(UTC); seconds int64 @range(min=1, max=3600); qty int64; lot int64 @range(min=100, max=999); \
        big int64; tags list<int8>; file string; id int32; ref string @unique; hour timestamp(UTC); clicks int64 @range(min=0); \
        views int64 @range(min=1); rate float64; country string; currency string";
    let rules = [
        "case when kind = 'debit' then signed = -amount else signed = amount end",
        "code like region || '-%'",
        "seconds = to_unixtime(ended) - to_unixtime(started)",
        "qty % lot = 0",
        "big % 10000 = 0 and big > 0",
        "array_length(tags) >= 8",
        "starts_with(file, 'img/') and ends_with(file, '.png') and length(file) = 30",
        "ref = 'ORD-' || id",
        "hour = date_trunc('hour', hour)",
        "clicks <= views and rate * views = clicks",
        "country = 'Gondor' and currency = 'castar' or country = 'Shire' and currency = 'penny'",
        "coalesce(card, iban, cash, coupon) is null",
    ];
    let fields: String = required
        .split("; ")
        .map(|field| format!("  {field} @required\n"))
        .collect();
    let rules: String = rules
        .iter()
        .enumerate()
        .map(|(at, sql)| format!("  @rule \"r{at}\": {sql}\n"))
        .collect();
    let space = space(&format!(
        "Contract: C\n{fields}  card int8\n  iban int8\n  cash int8\n  coupon int8\n  @key(id)\n{rules}"
    ));
    space
        .runi(&["synth", "C", "--rows", "60", "--out", "c.jsonl"])
        .exits(0);
    space
        .runi(&["contract", "validate", "C", "--data", "c.jsonl"])
        .exits(0)
        .stdout_has(&["0 of 60"]);
    for name in ["kind", "currency"] {
        let values: BTreeSet<String> = space.json_lines("c.jsonl")[20..]
            .iter()
            .map(|row| row[name].to_string())
            .collect();
        assert_eq!(values.len(), 2, "{name}");
    }
}

#[test]
fn a_violating_row_does_not_repeat_a_computed_key() {
    let space = space(
        "Contract: C\n  id int32\n  prior int32 @required @unique\n  @key(id)\n  @rule \"next\": prior = id + 10\n",
    );
    space.write("features/c.dsl", "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"c.csv\", contract=C)\n  @sink(type=csv, path=\"o.csv\")\n  @synthetic(rows=30)\n");
    space.runi(&["test"]).exits(0);
}

#[test]
fn a_violating_row_does_not_refer_to_another_one() {
    let space = space(
        "Contract: C\n  id int32\n  parent int32\n  prior int32 @unique\n  kind enum(a, b) @required\n  @key(id)\n  @unique(parent, kind)\n  \
         @references(parent, C.id)\n  @references(prior, C.id)\n",
    );
    let tags =
        "@synthetic(rows=10)\n  @golden(output=\"bad.csv\", sink=invalid, columns=\"row, rules\")";
    space.write(
        "features/c.dsl",
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"c.csv\", contract=C)\n  @sink(type=csv, path=\"o.csv\")\n  {tags}\n"
        ),
    );
    space.runi(&["test", "--update", "--yes"]).exits(0);
    let bad = space.text("bad.csv");
    assert!(
        ["required:kind", "key:id", "references:prior"]
            .iter()
            .all(|rule| bad.contains(rule)),
        "{bad}"
    );
}

#[test]
fn sensitive_categories_and_the_range_of_a_key_change_no_row() {
    let space = space(
        "Contract: C\n  id int64\n  sick boolean @pii(health)\n  faith enum(a, b, c) @pii(religion)\n  floor int32\n  @key(id)\n",
    );
    let like = |first: usize, secrets: &dyn Fn(usize) -> &'static str| {
        let rows: Vec<String> = (0..200)
            .map(|row| format!("{},{},{}\n", first + row, secrets(row), row % 2))
            .collect();
        space.write(
            "real.csv",
            format!("id,sick,faith,floor\n{}", rows.concat()),
        );
        space
            .runi(&[
                "synth", "C", "--like", "real.csv", "--rows", "100", "--out", "c.csv",
            ])
            .exits(0);
        space.text("c.csv")
    };
    // In the first file, the secrets also tell the floor.
    assert_eq!(
        like(5000, &|row| if row % 2 == 0 { "true,a" } else { "false," }),
        like(9_000_000, &|_| ",c")
    );
}

#[test]
fn many_texts_at_a_time_are_the_same_as_few() {
    let space = space(
        "Contract: C\n  name string @pii(name)\n  email string @required @format(email)\n  first_name string @length(max=7)\n",
    );
    let (contracts, options) = (checked(&space).0.contracts(), SynthOptions::new(1100, 3));
    let generator = RowGenerator::new("C", &contracts, &options).unwrap();
    assert_eq!(
        generator.batch(0..1100).unwrap().slice(900, 200),
        generator.batch(900..1100).unwrap()
    );
}

#[test]
fn a_json_schema_rejects_null_in_a_key() {
    let space = space(CONTRACTS);
    let schema = space
        .runi(&["contract", "export", "Sale", "--to", "json-schema"])
        .exits(0)
        .json();
    assert_eq!(
        (&schema["required"], &schema["properties"]["id"]["type"]),
        (&json!(["id", "shop", "price"]), &json!("integer"))
    );
    space.write(
        "sale.schema.json",
        schema.to_string().replace("\"Sale\"", "\"Again\""),
    );
    let result = space.runi(&["contract", "gen", "sale.schema.json"]);
    assert!(
        result.stderr.contains("Generated") && !result.stderr.contains("not imported"),
        "{}",
        result.stderr
    );
}
