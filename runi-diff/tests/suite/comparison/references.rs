//! Comparisons of scenarios that read each other by name.

use super::support::diff;
use runi_diff::WorkspaceDiff;

const FIRST: &str = "Feature: First

Scenario: Load rows
  @source(type=csv, path=\"data/trades.csv\", contract=Row) as rows
  @do   select id, n from rows
  @sink
";
const SECOND: &str = "Feature: Second

Scenario: copied
  @source(load_rows)
  @sink
";
const THIRD: &str = "Feature: Third

Scenario: total
  @do   select sum(n) as total from copied
  @sink
";

/// Compares the chain of three features with a version in which `old` is replaced by `new`.
fn after_replacing(old: &str, new: &str) -> WorkspaceDiff {
    let before = [
        (
            "contracts/row.contract",
            "Contract: Row\n  id  int64\n  n  int64\n",
        ),
        ("features/first.dsl", FIRST),
        ("features/second.dsl", SECOND),
        ("features/third.dsl", THIRD),
    ];
    let texts = before.map(|(path, text)| (path, text.replace(old, new)));
    let after = texts.each_ref().map(|(path, text)| (*path, text.as_str()));
    diff(&before, &after)
}

#[test]
fn a_change_that_breaks_an_indirect_reader_is_reported() {
    let found = after_replacing("select id, n", "select id");
    let errors: Vec<(&str, &str)> = found
        .errors
        .iter()
        .map(|error| (error.span.path.as_str(), error.code.as_str()))
        .collect();
    assert_eq!(errors, [("features/third.dsl", "E0102")]);
}

#[test]
fn a_changed_reader_is_compiled_with_its_writers() {
    let found = after_replacing("sum(n)", "max(n)");
    assert_eq!(found.errors, []);
    assert_eq!(found.problems, []);
    assert!(found.findings().next().is_some());
}

#[test]
fn naming_the_default_location_is_not_a_change() {
    let found = after_replacing(
        "from copied\n  @sink",
        "from copied\n  @sink(total, type=parquet, path=\"out/total.parquet\")",
    );
    assert_eq!(found.findings().count(), 0);
}
