//! Tests of sinks whose contract is inferred.

use super::support::{ROWS, diff, diff_of_edit, load, messages, rule_ids};
use runi_diff::{DiffFinding, WorkspaceDiff};

const SELECT: &str = "@do select id, grp, amt, at from rows";

fn with_reader(sink: &str) -> String {
    let writer = load("", SELECT, sink);
    format!("{writer}\nScenario: read\n  @do select * from t\n  @sink\n")
}

fn finding<'d>(diff: &'d WorkspaceDiff, rule: &str) -> &'d DiffFinding {
    let found = diff.findings().find(|found| found.change.rule.id == rule);
    found.unwrap_or_else(|| panic!("no {rule} in {:?}", rule_ids(diff)))
}

#[test]
fn columns_follow_the_rules_of_declared_contracts() {
    for (sink, to, rule) in [
        ("t", "grp, at", "F004"),
        ("t", "grp, cast(amt as bigint) as amt, at", "T001"),
        ("t", "nullif(grp, 'a') as grp, amt, at", "N002"),
        ("t, mode=append", "grp, amt, at, made", "F002"),
    ] {
        let diff = diff_of_edit(&with_reader(sink), "grp, amt, at", to);
        assert!(diff.is_denied(), "{to}");

        let impact = &finding(&diff, rule).impact;
        assert!(impact.iter().any(|hit| hit.scenario == "read"), "{to}");
        // The reader only passes the change on.
        assert_eq!(messages(&diff, rule).len(), 1, "{to}");
    }
}

#[test]
fn a_new_column_breaks_only_the_readers_of_rows_that_lack_it() {
    let feature = with_reader("t");
    assert!(!diff_of_edit(&feature, "at from", "at, made from").is_denied());

    let chain = feature.replace("  @sink\n", "  @sink(log, mode=append)\n")
        + "\nScenario: last\n  @do select * from log\n  @sink\n";
    let diff = diff_of_edit(&chain, "at from", "at, made from");
    let found = diff
        .findings()
        .find(|found| found.change.part == "log.made");
    let impact = &found.unwrap().impact;
    assert!(diff.is_denied());
    assert!(impact.iter().any(|hit| hit.scenario == "last"));
}

#[test]
fn columns_without_readers_may_change() {
    let diff = diff_of_edit(&load("", SELECT, "t"), "amt, at", "at");
    assert_eq!(rule_ids(&diff), ["W009"]);
}

#[test]
fn a_read_grant_counts_as_a_reader() {
    let old = load("", SELECT, "t");
    let new = old.replace("amt, at", "amt as amount, at");

    for (grant, is_denied) in [("*", true), ("out", true), ("out/other.parquet", false)] {
        let herd = format!("name = \"fin\"\n[readers]\nweb = [\"{grant}\"]\n");
        let [before, after] = [&old, &new].map(|feature| {
            [
                ("contracts/row.contract", ROWS),
                ("features/f.dsl", feature.as_str()),
                ("herds/fin.herd", herd.as_str()),
                ("Runi.toml", ""),
            ]
        });
        assert_eq!(diff(&before, &after).is_denied(), is_denied, "{grant}");
    }
}

#[test]
fn a_reader_can_require_a_value() {
    let writer = load("", "@do select id, grp, amt, at, made from rows", "t");
    let feature = format!("{writer}\nScenario: read\n  @source(t, contract=Row)\n  @sink\n");

    let diff = diff_of_edit(&feature, "grp,", "nullif(grp, 'a') as grp,");
    assert_eq!(finding(&diff, "N002").change.part, "t.grp");
    assert!(diff.is_denied());
}

#[test]
fn the_key_of_a_sink_is_compared_like_that_of_a_contract() {
    let feature = load("", "", "t, mode=merge, key=\"id, grp\"");

    let narrower = diff_of_edit(&feature, "id, grp", "id");
    assert_eq!(rule_ids(&narrower), ["K001", "P008"]);
    assert_eq!(
        messages(&narrower, "K001"),
        ["in the sink `t`, the key is now `(id)`, was `(id, grp)`"]
    );
    assert!(narrower.is_denied());

    let wider = diff_of_edit(&feature, "id, grp", "id, grp, amt");
    assert_eq!(rule_ids(&wider), ["K001"]);
    let reordered = diff_of_edit(&feature, "id, grp", "grp, id");
    assert_eq!(rule_ids(&reordered), ["K002"]);
}
