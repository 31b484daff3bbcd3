//! Tests of the files of goldens, which are data.

use super::support::{CONTRACTS, diff, messages};

const FEATURE: &str = r#"Feature: Trades

Scenario: Brief
  @source(type=csv, path="data/trades.csv", contract=TradeBrief) as trades
  @sink(type=json, path="out/brief.jsonl", contract=TradeBrief, name=brief)
  @golden(input="golden/trades.csv", output="golden/brief.jsonl", sink=brief)
"#;

#[test]
fn changed_golden_rows_are_reported() {
    let rows = "{\"id\":\"1\"}\n";
    let files = |golden: Option<&'static str>| {
        let files = [
            ("contracts/all.contract", CONTRACTS),
            ("features/trades.dsl", FEATURE),
            ("golden/trades.csv", "id\n1\n"),
        ];
        files
            .into_iter()
            .chain(golden.map(|text| ("golden/brief.jsonl", text)))
            .collect::<Vec<_>>()
    };
    for (golden, rule, wanted) in [
        (
            None,
            "V019",
            "the file of the golden `golden/brief.jsonl` was removed",
        ),
        (
            Some(""),
            "V019",
            "the file of the golden `golden/brief.jsonl` is now empty",
        ),
        (
            Some("{\"id\":\"2\"}\n"),
            "V020",
            "the golden `golden/brief.jsonl` has different rows",
        ),
    ] {
        assert_eq!(
            messages(&diff(&files(Some(rows)), &files(golden)), rule),
            [wanted]
        );
    }
    assert!(!diff(&files(Some(rows)), &files(Some("{\"id\":\"1\"}\r\n"))).differs());
}
