//! Conditions that reveal a sensitive value by matching it against a list of guesses.

use crate::attacks::{codes_of_steps, rejected};
use crate::support::{check, codes};

#[test]
fn conditions_on_aggregates_do_not_choose_equal_values() {
    for condition in [
        "bool_or(w.amount = p.salary)",
        "count(*) filter (where w.amount = p.salary) > 0",
        "max(case when w.amount = p.salary then 1 end) = 1",
        "min(abs(w.amount - p.salary)) < 1",
        "count(nullif(w.amount, p.salary)) < count(*)",
    ] {
        let steps = format!(
            "  @step(name=A)\n    @do select p.id, w.amount from p, w group by p.id, w.amount having {condition}\n"
        );
        rejected(&steps, "", false, "E0501");
    }
}

#[test]
fn a_limit_of_several_columns_does_not_choose_equal_values() {
    for condition in [
        "(w.amount - p.salary) * (w.amount - p.salary) < 1",
        "greatest(w.amount, p.salary) - least(w.amount, p.salary) < 1",
        "w.amount * w.amount + p.salary * p.salary <= 2 * w.amount * p.salary",
        "w.amount * 1.0 / p.salary between 0.999999 and 1.000001",
        "(w.amount & p.salary) >= (w.amount | p.salary)",
    ] {
        let steps = format!(
            "  @step(name=A)\n    @do select p.id, w.amount from p join w on {condition}\n"
        );
        rejected(&steps, "", false, "E0501");
    }
}

#[test]
fn aggregates_of_other_columns_are_not_affected() {
    for select in [
        "select w.word, count(*) as n from p join w on w.word = 'x' group by w.word having count(*) > 5",
        "select w.word, sum(w.amount * p.id) as n from p join w on w.amount > p.id group by w.word",
    ] {
        let found = codes_of_steps(&format!("  @step(name=A)\n    @do {select}\n"), "", false);
        assert!(
            !found.iter().any(|code| code.ends_with("E0501")),
            "{select}: {found:?}"
        );
    }
}

/// An environment can have its outputs beside those of another one.
#[test]
fn the_outputs_of_an_environment_keep_their_labels() {
    let contracts = "Contract: Person\n  id    int64   @required\n  name  string  @pii(name) @access(hr)\n\nContract: Plain\n  id    int64   @required\n  name  string\n";
    for path in ["dev/alice/out/full.csv", "dev/*/out/f*.csv"] {
        let feature = format!(
            "Feature: F\n\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @sink(type=csv, path=\"out/full.csv\", contract=Person)\n\n\
             Scenario: B\n  @source(type=csv, path=\"{path}\", contract=Plain) as o\n  @sink(type=csv, path=\"out/b.csv\", contract=Plain)\n"
        );
        let manifest = "[workspace]\nname = \"w\"\n\n[env.alice]\noutputs = \"dev/alice\"\n";
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", contracts),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
            ("dev/alice/out/full.csv", ""),
        ];
        let found = codes(&check(&files).1);
        assert!(
            found.iter().any(|code| code.ends_with("E0504")),
            "{path}: {found:?}"
        );
    }
}
