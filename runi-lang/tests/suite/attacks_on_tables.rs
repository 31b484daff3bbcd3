//! Attacks on the privacy proof through incremental tables, their partitions, and files of
//! tests.

use crate::support::{check, codes};

const CONTRACTS: &str = "
Contract: Pay
  id      int64  @required
  salary  int64  @required @pii(salary) @access(hr)
  day     date   @required
  @key(id)

Contract: PayHistory
  id          int64  @required
  salary      int64  @pii(salary) @access(hr)
  valid_from  timestamp  @required
  valid_to    timestamp
  @key(id, valid_from)

Contract: Sealed
  id          int64  @required
  name        string  @mask(encrypt)
  valid_from  timestamp  @required
  valid_to    timestamp
  @key(id, valid_from)

Contract: Names
  text  string  @required

Contract: Person
  id    int64   @required
  name  string  @required @pii(name) @access(hr)

Contract: Ids
  id  int64
  @drift(extra=warn)
";

const PAY: &str = "  @source(type=csv, path=\"p.csv\", contract=Pay) as p\n";

#[track_caller]
fn found(scenarios: &str, inference: &str) -> Vec<String> {
    let feature = format!("Feature: F\n{scenarios}");
    let manifest = format!("[privacy]\ninference = \"{inference}\"\n");
    let files = [
        ("Runi.toml", manifest.as_str()),
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", &feature),
        ("p.csv", ""),
    ];
    codes(&check(&files).1)
}

/// Whether a reader of only the IDs of this table learns something about the salaries.
fn shows_salaries(sink: &str) -> bool {
    let versions = if sink.contains("History") {
        "  @step(name=V)\n    @do valid_from = cast(day as timestamp)\n"
    } else {
        ""
    };
    let writer =
        format!("\nScenario: W\n{PAY}{versions}  @sink(type=delta, path=\"out/t\", {sink})\n");
    let reader = "\nScenario: R\n  @source(type=delta, path=\"out/t\", contract=Ids) as t\n  @sink(type=json, path=\"out/ids.jsonl\")\n";
    let codes = found(&format!("{writer}{reader}"), "deny");
    assert!(
        codes
            .iter()
            .all(|code| code.ends_with("E0501") || code.contains(":W")),
        "{sink}: {codes:?}"
    );
    codes.iter().any(|code| code.ends_with("E0501"))
}

#[test]
fn the_rows_of_a_table_can_show_values() {
    assert!(!shows_salaries("contract=Pay"));
    assert!(!shows_salaries("contract=Pay, mode=merge"));
    assert!(!shows_salaries(
        "contract=Pay, mode=replace, by=day, partition=day"
    ));
    assert!(shows_salaries("contract=Pay, mode=replace, by=salary"));
    assert!(shows_salaries("contract=Pay, partition=salary"));
    assert!(shows_salaries("contract=PayHistory, mode=history"));
}

#[test]
fn partitions_of_files_show_values_through_every_path() {
    for path in [
        "out/t",
        "out",
        "out/**/*.csv",
        "out/*/salary=7*/*.csv",
        "out/t/salary=7",
        "out/t/salary=7/part-runi.csv",
    ] {
        let shows_salaries = |partition: &str| {
            let writer = format!(
                "\nScenario: W\n{PAY}  @sink(type=csv, path=\"out/t\", contract=Pay, partition={partition})\n"
            );
            let reader = format!(
                "\nScenario: R\n  @source(type=csv, path=\"{path}\", contract=Ids) as t\n  @sink(type=json, path=\"ids.jsonl\")\n"
            );
            found(&format!("{writer}{reader}"), "deny")
                .iter()
                .any(|code| code.ends_with("E0501"))
        };
        assert_eq!(
            (shows_salaries("salary"), shows_salaries("day")),
            (true, false),
            "{path}"
        );
    }
}

#[test]
fn a_path_can_select_rows_by_a_value() {
    let scenario = |path: &str| {
        format!(
            "\nScenario: S\n  @source(type=parquet, path=\"{path}\", contract=Pay) as p\n  @step(name=K)\n    @do keep id\n  \
             @sink(type=json, path=\"o.jsonl\")\n"
        )
    };
    assert!(
        found(&scenario("in/salary=7*/*.parquet"), "deny")
            .iter()
            .any(|code| code.ends_with("E0501"))
    );
    assert!(
        !found(&scenario("in/salary=*/*.parquet"), "deny")
            .iter()
            .any(|code| code.ends_with("E0501"))
    );
    assert!(
        !found(&scenario("in/day=2026-01-05/*.parquet"), "deny")
            .iter()
            .any(|code| code.ends_with("E0501"))
    );
}

#[test]
fn a_correlated_subquery_compares_values() {
    let scenario = "\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @source(type=csv, path=\"p.csv\", contract=Names) as \
                    g\n  @step(name=K)\n    @do select g.text, (select max(id) from p where p.name = g.text) as x from g\n  @sink(type=json, \
                    path=\"o.jsonl\")\n";
    assert!(
        found(scenario, "warn")
            .iter()
            .any(|code| code.ends_with("E0501"))
    );
}

#[test]
fn encrypted_values_have_no_history() {
    let scenario = format!(
        "\nScenario: S\n{PAY}  @step(name=V)\n    @do valid_from = cast(day as timestamp), name = 'x'\n  @sink(type=delta, path=\"out/t\", contract=Sealed, mode=history)\n"
    );
    assert!(
        found(&scenario, "warn")
            .iter()
            .any(|code| code.ends_with("E0112")),
        "{:?}",
        found(&scenario, "warn")
    );
}

#[test]
fn a_golden_does_not_replace_data() {
    let scenario = |golden: &str| {
        format!(
            "\nScenario: S\n{PAY}  @golden(input=\"golden/in.csv\", output=\"{golden}\")\n  @sink(type=csv, path=\"out/p.csv\", contract=Pay)\n"
        )
    };
    assert!(
        found(&scenario("p.csv"), "warn")
            .iter()
            .any(|code| code.ends_with("E0406")),
        "{:?}",
        found(&scenario("p.csv"), "warn")
    );
    assert!(
        !found(&scenario("golden/p.csv"), "warn")
            .iter()
            .any(|code| code.ends_with("E0406"))
    );
}
