//! Changes each argument of sources, sinks and scenarios, in the feature and in an environment.

use super::support::{diff_of_edit, diff_of_loads, load, messages, rule_ids};

const CSV: &str = "t, type=csv, path=\"out/t.csv\"";
const APPEND: &str = "t, type=delta, path=\"out/t\", contract=Row, mode=append";
const MERGE: &str = "t, type=delta, path=\"out/t\", contract=Row, mode=merge";
const REPLACE: &str = "t, type=delta, path=\"out/t\", mode=replace";
const REPLACE_BY_ID: &str = "t, type=delta, path=\"out/t\", mode=replace, by=id";
const DAILY: &str = "@interval(day)\n  @do keep where at >= $start and at < $end";

/// The name of an argument, its old and new values, and the rule that must report the change. The
/// values are valid both in a feature and in TOML.
type Argument<'a> = (&'a str, [&'a str; 2], &'a str);

const FLAG: [&str; 2] = ["false", "true"];

/// Changes an argument first in the feature, and then in the table `[env.prod.TABLE]`.
fn assert_reported(feature: impl Fn(&str) -> String, table: &str, argument: Argument<'_>) {
    let (name, values, rule) = argument;

    let [old, new] = values.map(|value| feature(&format!(", {name}={value}")));
    let found = rule_ids(&diff_of_loads([&old, &new], ["", ""]));
    assert!(found.contains(&rule), "`{name}` in a feature: {found:?}");

    let [before, after] = values.map(|value| format!("[env.prod.{table}]\n{name} = {value}\n"));
    let found = rule_ids(&diff_of_loads([&old, &old], [&before, &after]));
    assert!(found.contains(&rule), "`{name}` in `prod`: {found:?}");
}

#[test]
fn every_argument_of_a_sink_is_compared() {
    let delta = "t, type=delta, path=\"out/t\"";
    let merge = "t, type=delta, path=\"out/t\", mode=merge";
    let cases: [(&str, Argument<'_>); 17] = [
        ("t, type=csv", ("path", ["\"a.csv\"", "\"b.csv\""], "R003")),
        (delta, ("mode", ["\"overwrite\"", "\"append\""], "R007")),
        (CSV, ("delimiter", ["\",\"", "\";\""], "R008")),
        (CSV, ("header", FLAG, "R008")),
        (CSV, ("nulls", ["\"-\"", "\"NA\""], "R008")),
        (CSV, ("compression", ["\"none\"", "\"gzip\""], "R008")),
        (CSV, ("metadata", FLAG, "R008")),
        (MERGE, ("partition", ["\"grp\"", "\"amt\""], "P008")),
        (MERGE, ("deletion_vectors", FLAG, "R008")),
        (MERGE, ("time_travel", ["\"7d\"", "\"30d\""], "R008")),
        (merge, ("key", ["\"id\"", "\"id, grp\""], "K001")),
        (REPLACE, ("by", ["\"id\"", "\"grp\""], "R011")),
        (MERGE, ("delete", ["\"amt < 0\"", "\"amt > 0\""], "R011")),
        (MERGE, ("allow_empty", FLAG, "R011")),
        (MERGE, ("allow_late", FLAG, "R011")),
        (REPLACE_BY_ID, ("allow_overlap", FLAG, "R011")),
        (APPEND, ("allow_new_writer", FLAG, "R011")),
    ];
    for (sink, argument) in cases {
        let feature = |more: &str| load("", "", &format!("{sink}{more}"));
        assert_reported(feature, "sinks.t", argument);
    }

    // An override of `type` drops the path, so the default location changes with it.
    let feature = load("", "", "t");
    let [json, csv] = ["json", "csv"].map(|ty| format!("[env.prod.sinks.t]\ntype = \"{ty}\"\n"));
    let found = diff_of_loads([&feature, &feature], [&json, &csv]);
    assert_eq!(rule_ids(&found), ["R003"]);

    let filter = "@do keep where amt <> 11";
    let feature = |more: &str| load(", since=at", filter, &format!("{MERGE}{more}"));
    assert_reported(feature, "sinks.t", ("retract", FLAG, "R011"));
}

#[test]
fn every_argument_of_a_source_is_compared() {
    let cases: [(&str, Argument<'_>); 10] = [
        (", since=last", ("copies", ["\"skip\"", "\"load\""], "W010")),
        ("", ("since", ["\"at\"", "\"made\""], "W010")),
        ("", ("since", ["\"at\"", "\"last\""], "W010")),
        (", since=at", ("lookback", ["\"3d\"", "\"1h\""], "W010")),
        ("", ("delimiter", ["\",\"", "\";\""], "W010")),
        ("", ("header", FLAG, "W010")),
        ("", ("nulls", ["\"-\"", "\"NA\""], "W010")),
        ("", ("compression", ["\"none\"", "\"gzip\""], "W010")),
        ("", ("skip", ["1", "2"], "W010")),
        ("", ("encoding", ["\"utf-8\"", "\"latin1\""], "W010")),
    ];
    for (source, argument) in cases {
        let feature = |more: &str| load(&format!("{source}{more}"), "", APPEND);
        assert_reported(feature, "sources.rows", argument);
    }

    let parquet = |more: &str| load(more, "", APPEND).replacen("type=csv", "type=parquet", 1);
    assert_reported(parquet, "sources.rows", ("pushdown", FLAG, "W010"));
}

#[test]
fn every_setting_of_a_scenario_is_compared() {
    let daily = load("", DAILY, APPEND);
    let found = diff_of_edit(&daily, "(day)", "(day, lookback=3)");
    assert_eq!(rule_ids(&found), ["W014"]);
    assert_eq!(
        messages(&found, "W014"),
        ["the lookback of the interval is now `3`, was `0`"]
    );

    for to in ["(month)", "(day, zone=\"Europe/Paris\")"] {
        let found = diff_of_edit(&daily, "(day)", to);
        assert_eq!(rule_ids(&found), ["P008", "W014"], "{to}");
    }

    for (from, to, rule) in [
        ("@retry(times=3)", "@retry(times=2)", "W021"),
        ("@retry(times=3)", "@retry(times=3, backoff=1s)", "W021"),
        ("@timeout(1h)", "@timeout(1m)", "W021"),
        ("@resources(cpu=2)", "@resources(cpu=1)", "W021"),
        ("@resources(memory=2GiB)", "@resources(memory=1GiB)", "W021"),
        (
            "@resources(cpu=2)",
            "@resources(cpu=2, priority=low)",
            "W021",
        ),
        (
            "@schedule(\"0 6 * * *\")",
            "@schedule(\"0 7 * * *\")",
            "W020",
        ),
    ] {
        let found = diff_of_edit(&load("", from, CSV), from, to);
        assert_eq!(rule_ids(&found), [rule], "{to}");
    }
}

#[test]
fn other_spellings_are_not_a_change() {
    let cursor = load(", since=at, lookback=1d", "", MERGE);
    let keyed = load("", "", "t, mode=merge, key=\"id, grp\"");
    let daily = load("", DAILY, APPEND);
    let reader = format!(
        "{}\nScenario: read\n  @source(type=parquet, path=\"out/t.parquet\") as t\n  @sink\n",
        load("", "", "t")
    );

    for (feature, from, to) in [
        (&cursor, "1d", "24h"),
        (&keyed, "id, grp", "id,grp"),
        (&daily, "(day)", "(day, zone=\"Etc/UTC\")"),
        (
            &daily,
            "at >= $start and at < $end",
            "at < $end and at >= $start",
        ),
        (&reader, "type=parquet, path=\"out/t.parquet\"", "t"),
    ] {
        let found = rule_ids(&diff_of_edit(feature, from, to));
        assert!(found.is_empty(), "{to}: {found:?}");
    }
}

#[test]
fn a_condition_on_the_bounds_is_compared_for_all_intervals() {
    let tags = format!("{DAILY} and extract(year from $start) < 3000");
    let found = diff_of_edit(&load("", &tags, APPEND), "3000", "3001");
    assert_eq!(rule_ids(&found), ["W008"]);
}
