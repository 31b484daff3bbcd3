//! Which mutants `runi test --mutants` proves to be equivalent, and which similar ones it must
//! still report.

use crate::support::Space;
use serde_json::Value;

const CONTRACT: &str = "Contract: Sale
  @version(1.0.0)
  @owner(tests)
  @classification(public)
  id      int64           @required
  amount  int64           @required @range(min=1)
  price   decimal(10, 2)  @required
  note    string
  @key(id)
";

/// Steps in which a mutant has no effect, the mutant, and a replacement after which it has one.
#[rustfmt::skip]
const PAIRS: &[(&str, &str, (&str, &str))] = &[
    ("@do with t as (select amount as a from input) select abs(a) as x from t", "function", ("amount as", "id as")),
    ("@do with input as (select amount from sales) select abs(amount) as x from input", "function", ("select amount", "select id as amount")),
    ("@do select distinct k from (select id as k from input) t", "distinct", ("id as", "amount as")),
    ("@do select x from (select id as x, lower(note) as y from input) t", "function", ("select x", "select *")),
    ("@do select note from input group by note having count(*) > 0", "boundary", ("count(*)", "count(note)")),
    ("@do select coalesce(sum(amount), id) as x from input group by id", "coalesce coalesce", (", id) as x from input group by id", ", 0) as x from input")),
    ("@do select sum(amount) as x from input group by id", "aggregate", ("by id", "by note")),
    ("@do select sum(b.id) as x from input a join sales b on a.amount = b.id group by a.id", "aggregate", ("a.amount = b.id", "a.id = b.amount")),
    ("@do select amount from input qualify row_number() over (partition by amount) = 1; @step(name=B) @do select distinct amount from input", "distinct", ("row_number", "rank")),
    ("@do select id from input qualify rank() over (order by amount) = 1", "window", ("= 1", "= 2")),
    ("@do x = case when id > amount then id else amount end", "boundary", ("else amount", "else -amount")),
    ("@when id > amount @do id = amount", "boundary", ("id = amount", "id = -amount")),
    ("@do x = amount * amount; @step(name=B) @do rename x to y; @step(name=C) @do z = abs(y)", "function", ("* amount", "* id")),
    ("@do x = case when id < amount then note when id >= amount then note else 'never' end", "string-literal", (">=", ">")),
    ("@do select round(sum(price), 2) as x from input group by note", "function", ("sum", "avg")),
    ("@do x = coalesce(price, 0.01)", "coalesce coalesce", ("0.01", "0.001")),
    ("@do select 1 as x from (select amount from input) a join (select id from input) b on amount > 0 cross join sales c", "boundary", ("select amount", "select id as amount")),
    ("@do select b.amount from input a cross join (select id as amount from sales) b qualify a.amount > 0 and count(*) over () = id", "boundary", ("a.amount", "amount")),
    ("@do keep where id > 0 and id > 5 and 10 / id = 1", "drop-condition id > 0", ("id > 5 and 10 / id = 1", "10 / id = 1 and id > 5")),
    ("@when id > 0 @when id > 5 @when 10 / id = 1 @do x = note", "drop-guard @when id > 0", ("id > 5 @when 10 / id = 1", "10 / id = 1 @when id > 5")),
    ("@do select count(*) as n from (select coalesce(null, id) as m from input) t", "coalesce coalesce", ("id)", "median(id))")),
];

/// A workspace whose contract is committed, so that `--changed-since` skips its mutants.
fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"proofs\"\n");
    space.write("contracts/sale.contract", CONTRACT);
    space.write("sales.csv", "id,amount,price,note\n");
    space.write("features/a.dsl", scenario("a", "@do x = note"));
    space.committed()
}

/// A feature with one scenario. It has no tests, so no mutant runs.
fn scenario(name: &str, steps: &str) -> String {
    let steps = steps
        .replace("@do", "\n    @do")
        .replace("@when", "\n    @when")
        .replace("; ", "\n  ");
    format!(
        r#"Feature: F{name}

Scenario: S{name}
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=First) {steps}
  @sink(type=csv, path="out/{name}.csv")
  @sink(type=json, path="out/{name}.jsonl", on=invalid)
"#
    )
}

fn report(space: &Space) -> Value {
    space
        .runi(&[
            "test",
            "--mutants",
            "--format",
            "json",
            "--changed-since",
            "HEAD",
        ])
        .exits(1)
        .json()
}

#[test]
fn each_proof_hides_its_mutant_and_not_a_similar_one() {
    let pairs = PAIRS.iter().flat_map(|(steps, mutant, (old, new))| {
        [
            ((*steps).to_owned(), *mutant),
            (steps.replace(old, new), *mutant),
        ]
    });
    let (cases, space) = (pairs.collect::<Vec<_>>(), space());
    for (at, (steps, _)) in cases.iter().enumerate() {
        space.write(
            &format!("features/{at}.dsl"),
            scenario(&at.to_string(), steps),
        );
    }
    let report = report(&space);
    let is_proved = |at: usize, mutant: &str| {
        report["equivalent"]
            .as_array()
            .unwrap()
            .iter()
            .any(|found| {
                let [path, operator, original] =
                    ["path", "operator", "original"].map(|key| found[key].as_str().unwrap());
                path == format!("features/{at}.dsl")
                    && format!("{operator} {original}").starts_with(mutant)
            })
    };
    let wrong: Vec<_> = cases
        .iter()
        .enumerate()
        .filter(|(at, (_, mutant))| is_proved(*at, mutant) != (at % 2 == 0))
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_name_that_becomes_a_text_is_a_change() {
    let space = space();
    space.write("features/a.dsl", scenario("a", "@do x = 'note'"));
    assert_eq!(report(&space)["counts"]["untested"], 2);
}
