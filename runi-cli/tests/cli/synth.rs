//! `runi synth`. `tests/oracles/synthetic` lets other programs check the rows of the same
//! contracts.

use crate::support::Space;
use runi_lang::workspace::Workspace;
use runi_sql::DataFusionEngine;
use runi_test::synth::{RowGenerator, SynthOptions};
use std::collections::{BTreeSet, HashSet};
use std::fmt::Write;
use std::sync::Arc;

const SHOP: &str = include_str!("../../../tests/oracles/synthetic/shop/contracts/shop.contract");

const LOAD: &str = r#"Feature: Shop

Scenario: Load
  @source(type=csv, path="customers.csv", contract=Customer) as customers
  @source(type=parquet, path="lines.parquet", contract=Line) as lines
  @step(name=Count)
    @do  select count(*) as n from lines join customers on customer = id
  @sink(type=csv, path="out/count.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)
"#;

fn with_contracts(contracts: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/shop.contract", contracts);
    space
}

fn synth(space: &Space, arguments: &str) -> crate::support::CommandResult {
    space.runi(
        &["synth"]
            .into_iter()
            .chain(arguments.split(' '))
            .collect::<Vec<_>>(),
    )
}

fn column(space: &Space, file: &str, name: &str) -> Vec<String> {
    space
        .table(file)
        .iter()
        .filter_map(|row| row[name].clone())
        .collect()
}

#[test]
fn every_type_is_valid_in_every_format() {
    let space = with_contracts(SHOP);
    for file in ["all.csv.gz", "all.jsonl", "all.parquet", "all.arrow"] {
        synth(&space, &format!("Everything --rows 100 --out {file}")).exits(0);
        space
            .runi(&["contract", "validate", "Everything", "--data", file])
            .exits(0)
            .stdout_has(&["0 of 100"]);
    }
}

#[test]
fn separate_files_join_and_have_the_boundary_values() {
    let space = with_contracts(SHOP);
    space.write("features/shop.dsl", LOAD);
    synth(
        &space,
        "Customer --rows 120 --seed 3 --locale de-DE --out customers.csv",
    )
    .exits(0);
    synth(
        &space,
        "Line --rows 900 --seed 3 --locale de-DE --out lines.parquet",
    )
    .exits(0)
    .stderr_has(&["`Customer`", "at least 100 rows"]);
    space.runi(&["run"]).exits(0);
    assert_eq!(column(&space, "out/count.csv", "n"), ["900"]);
    let expected = [
        ("customers.csv", "number", ["1000", "999999"]),
        ("customers.csv", "born", ["1900-01-01", "2010-12-31"]),
        ("customers.csv", "city", ["München", "Köln"]),
        ("lines.parquet", "net", ["-5000.00", "5000.00"]),
    ];
    for (file, name, values) in expected {
        let found = column(&space, file, name);
        assert!(
            values
                .iter()
                .all(|value| found.iter().any(|one| one == value)),
            "{name}: {found:?}"
        );
    }
    assert!(
        column(&space, "customers.csv", "name")
            .iter()
            .any(|name| name.chars().count() == 40)
    );
    assert!(
        column(&space, "lines.parquet", "kind")
            .iter()
            .filter(|kind| *kind == "refund")
            .count()
            > 350
    );
}

#[test]
fn rows_depend_on_the_seed_and_not_on_batches() {
    let space = with_contracts(SHOP);
    let mut workspace = Workspace::open(space.root(), None).unwrap();
    workspace
        .check(|| Arc::<DataFusionEngine>::clone(DataFusionEngine::shared()))
        .unwrap();
    let contracts = workspace.contracts();
    for name in ["Customer", "Line"] {
        let rows = |options: SynthOptions, range| {
            RowGenerator::new(name, &contracts, &options)
                .unwrap()
                .batch(range)
                .unwrap()
        };
        let all = rows(SynthOptions::new(200, 1), 0..200);
        assert_eq!(rows(SynthOptions::new(200, 1), 150..157), all.slice(150, 7));
        assert_ne!(rows(SynthOptions::new(200, 2), 150..157), all.slice(150, 7));
    }
}

#[test]
fn a_violating_row_is_quarantined_for_its_rule_alone() {
    let space = with_contracts(SHOP);
    space.write("features/shop.dsl", LOAD);
    let mut expected = BTreeSet::new();
    for (arguments, source) in [
        ("Customer --rows 150 --out customers.csv", "customers"),
        ("Line --rows 90 --out lines.parquet", "lines"),
    ] {
        let result = synth(&space, &format!("{arguments} --violations"))
            .exits(0)
            .json();
        assert_eq!(result["unbroken"], serde_json::json!([]));
        let entry = |one: &serde_json::Value| format!("{source} {} {}", one["row"], one["rule"]);
        expected.extend(result["violations"].as_array().unwrap().iter().map(entry));
    }
    space.runi(&["run"]).exits(0);
    let found = space.json_lines("out/bad.jsonl").into_iter().map(|row| {
        let rules: Vec<String> = row["rules"]
            .as_array()
            .unwrap()
            .iter()
            .map(ToString::to_string)
            .collect();
        format!(
            "{} {} {}",
            row["source"].as_str().unwrap(),
            row["row"],
            rules.join(" ")
        )
    });
    assert_eq!(found.collect::<BTreeSet<_>>(), expected);
}

#[test]
fn rules_that_chance_would_not_keep_are_solved() {
    let fields = r#"a int32 @required @range(min=0, max=9000)
  b int32 @required @range(min=0, max=9000)
  x float64 @required
  y float64 @required
  code string @required
  p string @required
  s string @required
  l string @required
  account string @required @format(iban) @matches("^CH.*")
  at timestamp(UTC) @required
  @rule "sum": a + b = 9000
  @rule "near": abs(x - y) < 0.0001
  @rule "listed": code in ('DE-1', 'FR-2')
  @rule "prefix": starts_with(p, 'ORD-')
  @rule "suffix": ends_with(s, '.x')
  @rule "length": length(l) = 50
  @rule "recent": at <= now() and at > now() - interval '30 days'"#;
    let space = with_contracts(&format!("Contract: C\n  {fields}\n"));
    synth(&space, "C --rows 100 --out c.csv").exits(0);
    space
        .runi(&["contract", "validate", "C", "--data", "c.csv"])
        .exits(0);
}

#[test]
fn impossible_contracts_are_explained_at_their_span() {
    let cases: [(&str, &[&str]); 8] = [
        (
            "a int32 @required @range(min=500)\n  @references(a, D.id)\n\nContract: D\n  id int32\n  @key(id)",
            &["E1501", "`--rows-of D=N`"],
        ),
        (
            "id int32\n  lo int32 @required @range(min=50, max=60)\n  @key(id)\n  @rule \"r\": id > lo\n\nContract: D\n  x int32\n  @references(x, C.id)",
            &["E1501", "`D.x` refers to `id`", "never computed"],
        ),
        (
            "a string @required @matches(\".*\") @format(uuid) @length(max=10)",
            &["E1501", "both `@length` of `a` and `@format` of `a`", ":2:"],
        ),
        (
            "a int64 @required @range(max=5)\n  @rule \"big\": a > 9",
            &["E1501", "both `@range` of `a` and the rule \"big\""],
        ),
        (
            "a int8 @required\n  b int8 @required\n  @rule \"up\": a < b\n  @rule \"down\": b < a",
            &["E1501", "both the rule \"up\" and the rule \"down\"", ":4:"],
        ),
        (
            "a string @unique @matches(\"[ab]{2}|a[abc]\")",
            &["E1502", "`--rows ", ":2:"],
        ),
        (
            "a string @matches(\"(a{1000}){300}\")",
            &["E1503", "300000 characters", ":2:"],
        ),
        (
            "a int8 @unique\n  b int8 @unique\n  @references(a, C.b)\n  @references(b, C.a)",
            &["E1504", "`C.a` → `C.b` → `C.a`", ":4:"],
        ),
    ];
    for (fields, parts) in cases {
        let space = with_contracts(&format!("Contract: C\n  {fields}\n"));
        synth(&space, "C --rows 10 --out c.csv")
            .exits(1)
            .stderr_has(parts);
        assert!(!space.exists("c.csv"));
    }
}

#[test]
fn rows_like_real_ones_have_their_distribution_but_no_sensitive_value() {
    let fields = "id int64\n  name string @required @pii(name)\n  salary int64 @required @pii(salary)\n  team string @required\n  \
                  floor int64\n  remark string\n  @key(id)";
    let space = with_contracts(&format!("Contract: Person\n  {fields}\n"));
    // The real names are those that the generator would choose.
    synth(&space, "Person --rows 300 --out plain.csv").exits(0);
    let mut real = "id,name,salary,team,floor,remark\n".to_owned();
    for (row, name) in column(&space, "plain.csv", "name").iter().enumerate() {
        let (salary, team, floor) = if row % 10 == 0 {
            (9000, "board", "9")
        } else {
            (1000, "shop", if row % 2 == 0 { "" } else { "1" })
        };
        writeln!(
            real,
            "{},{name},{},{team},{floor},secret {row}",
            row + 1,
            salary + row * 2
        )
        .unwrap();
    }
    space.write("real.csv", real);
    for files in [
        "real.csv --out real.csv",
        "r*.csv --out new/../real.csv",
        "r*.csv --out rows.csv",
    ] {
        synth(&space, &format!("Person --like {files}"))
            .exits(2)
            .stderr_has(&["real data"]);
    }
    synth(&space, "Person --like real.csv --rows 1000 --out like.csv").exits(0);
    for name in ["id", "name", "salary", "remark"] {
        let (real, generated): (HashSet<String>, _) = (
            column(&space, "real.csv", name).into_iter().collect(),
            column(&space, "like.csv", name),
        );
        assert!(
            generated.len() > 990 && !generated.iter().any(|value| real.contains(value)),
            "{name}"
        );
    }
    let rows = space.table("like.csv");
    let board: Vec<_> = rows
        .iter()
        .filter(|row| row["team"].as_deref() == Some("board"))
        .collect();
    let well_paid = board
        .iter()
        .filter(|row| crate::support::number(row, "salary") > Some(5000.0))
        .count();
    assert!(
        (60..140).contains(&board.len()) && well_paid * 10 > board.len() * 7,
        "{well_paid} of {}",
        board.len()
    );
    assert!((540..660).contains(&column(&space, "like.csv", "floor").len()));
}

#[test]
fn real_texts_are_avoided_inside_of_lists_and_in_any_case() {
    let space = with_contracts(
        "Contract: C\n  names list<string> @required @pii(name)\n  name string @required @pii(name)\n",
    );
    let texts = |file: &str| -> [HashSet<String>; 2] {
        let (rows, text) = (space.json_lines(file), |value: &serde_json::Value| {
            value.as_str().map(str::to_lowercase)
        });
        let items = rows.iter().flat_map(|row| row["names"].as_array().unwrap());
        [
            items.filter_map(text).collect(),
            rows.iter().filter_map(|row| text(&row["name"])).collect(),
        ]
    };
    synth(&space, "C --rows 200 --seed 5 --out plain.jsonl").exits(0);
    let lines: Vec<String> = space
        .json_lines("plain.jsonl")
        .iter()
        .map(|row| serde_json::to_string(row).unwrap().to_lowercase())
        .collect();
    space.write("real.jsonl", lines.join("\n"));
    synth(&space, "C --rows 200 --like real.jsonl --out like.jsonl").exits(0);
    for (real, generated) in texts("real.jsonl").iter().zip(&texts("like.jsonl")) {
        assert!(
            generated.len() > 20 && generated.is_disjoint(real),
            "{generated:?}"
        );
    }
}

#[test]
fn references_unique_fields_and_pay_grades_follow_the_real_rows() {
    let space = with_contracts(
        "Contract: C\n  d int32 @required\n  u int64 @unique\n  pay int64 @required @pii(salary)\n  @references(d, D.id)\n\n\
         Contract: D\n  id int32 @pii(id)\n  @key(id)\n",
    );
    let row = |row: usize| {
        if row.is_multiple_of(2) {
            format!("1,{row},50000\n")
        } else {
            "2,,9000000\n".to_owned()
        }
    };
    space.write(
        "real.csv",
        format!("d,u,pay\n{}", (0..100).map(row).collect::<String>()),
    );
    synth(&space, "C --rows 200 --like real.csv --out c.csv")
        .exits(0)
        .stderr_has(&["`--like D=FILE`"]);
    space
        .runi(&["contract", "validate", "C", "--data", "c.csv"])
        .exits(0);
    assert!(
        column(&space, "c.csv", "d")
            .iter()
            .all(|id| id != "1" && id != "2")
    );
    assert!((70..130).contains(&column(&space, "c.csv", "u").len()));
    let is_near = |pay: &String| matches!(pay.parse::<i64>().unwrap(), 49_500..=50_500 | 8_910_000..=9_090_000);
    // The first rows have the boundary values.
    assert!(column(&space, "c.csv", "pay").iter().skip(3).all(is_near));

    synth(
        &space,
        "C --rows 3 --rows-of D=500 --violations --out c.csv",
    )
    .exits(0)
    .stderr_has(&["at least 3 rows", "more `--rows`"]);
    space.write("real.csv", "d,u,pay\n1\n2\n");
    synth(&space, "C --like real.csv --out c.csv").stderr_has(&["malformed (2)"]);
}

#[test]
fn flags_for_an_unreferenced_contract_are_usage_errors() {
    let space = with_contracts(
        "Contract: C\n  d int32 @required\n  @references(d, D.id)\n\n\
         Contract: D\n  id int32\n  f int32\n  @key(id)\n  @references(id, E.id)\n  @references(f, F.id)\n\n\
         Contract: E\n  id int32\n  @key(id)\n\n\
         Contract: F\n  id int32\n  @key(id)\n",
    );
    space.write("f.csv", "id\n1\n");

    for flag in ["--rows-of C=5", "--rows-of F=5", "--like F=f.csv"] {
        synth(&space, &format!("C --rows 3 --out c.csv {flag}"))
            .exits(2)
            .stderr_has(&["only applies to contracts that `C` references"]);
    }
    synth(&space, "C --rows 3 --out c.csv --rows-of D=5 --rows-of E=9").exits(0);
}
