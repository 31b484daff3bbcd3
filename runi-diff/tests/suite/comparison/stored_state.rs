//! Tests of `P005` and `P008`: changes after which a run no longer fits the stored state.

use super::support::{
    CONTRACTS, diff, diff_of_edit, diff_of_loads, fixture, load, messages, rule_ids,
};
use runi_diff::{ItemStatus, WorkspaceDiff};

const DAILY: &str = "@interval(day)\n  @do keep where at >= $start and at < $end";
const MANIFEST: &str = "[workspace]\nname = \"shop\"\n[env.prod]\n";

fn table(arguments: &str) -> String {
    format!("t, type=delta, path=\"out/t\", {arguments}")
}

fn assert_fails(diff: &WorkspaceDiff, code: &str, step: &str) {
    let found = messages(diff, "P008");
    assert!(
        matches!(&found[..], [message] if message.contains(code) && message.contains(step)),
        "{code}, {step}: {found:?}"
    );
}

#[test]
fn a_conflict_names_the_error_and_the_command() {
    let append = load(", since=at", "", &table("contract=Row, mode=append"));
    let daily = load("", DAILY, &table("mode=append"));
    let typed = load("", "@do select id, amt from rows", &table("mode=append"));
    let rename = "@do rename at to valid_from";
    let history = load("", rename, &table("mode=history, key=id"));

    for (feature, from, to, code) in [
        (&append, ", since=at", "", "E0841"),
        (&append, "since=at", "since=made", "E0846"),
        (&append, "append", "merge", "E0840"),
        (&daily, "(day)", "(day, zone=\"Europe/Paris\")", "E0841"),
        (&daily, DAILY, "", "E0841"),
        (&typed, "amt", "cast(amt as bigint) as amt", "E0822"),
        (&history, "history, key=id", "overwrite", "E0842"),
    ] {
        let found = diff_of_edit(feature, from, to);
        assert_fails(&found, code, "`runi run load --full-refresh`");
    }
}

#[test]
fn another_mask_or_mask_key_is_a_conflict() {
    let feature = "Feature: F\n\nScenario: load\n  @source(type=csv, path=\"data/trades.csv\", contract=Trade) as trades\n  @sink(type=delta, path=\"out/t\", contract=TradeHashed, mode=append, name=t)\n";
    let manifest = "[env.prod]\nmask_key = \"secret://a/k\"\n[env.prod.secrets]\n\"secret://a/k\" = { env = \"K1\" }\n";
    let unmasked = feature.replace("TradeHashed", "TradeSupport");
    let rotated = manifest.replace("K1", "K2");
    let files = |feature, manifest| {
        [
            ("contracts/all.contract", CONTRACTS),
            ("features/f.dsl", feature),
            ("Runi.toml", manifest),
        ]
    };

    let found = diff(&files(unmasked.as_str(), ""), &files(feature, ""));
    assert_fails(&found, "E0840", "`runi table mask load`");
    let found = diff(&files(feature, manifest), &files(feature, rotated.as_str()));
    assert_fails(&found, "E0840", "in the environment `prod`");
}

#[test]
fn a_renamed_workspace_or_environment_needs_adopt() {
    let adopt = "`runi run load --adopt`";
    for (from, to) in [("shop", "store"), ("env.prod", "env.production")] {
        let renamed = MANIFEST.replace(from, to);
        let found = |tags: &str, sink: &str| {
            let feature = load("", tags, &table(sink));
            diff_of_loads([&feature, &feature], [MANIFEST, &renamed])
        };

        assert_fails(&found("", "mode=append"), "E0841", adopt);
        assert_fails(&found(DAILY, "mode=replace, by=id"), "E0841", adopt);

        let merged = found(DAILY, "contract=Row, mode=merge");
        assert!(messages(&merged, "P008").is_empty());
        assert!(messages(&merged, "P005")[0].contains(adopt));
    }
}

#[test]
fn a_renamed_scenario_continues_unless_it_was_also_edited() {
    let feature = load(", since=at", "@do amt = amt", &table("mode=append"));

    let found = diff_of_edit(&feature, "Scenario: load", "Scenario: fill");
    assert_eq!(rule_ids(&found), ["W018"]);
    assert_eq!(found.items[0].status, ItemStatus::Changed);

    let edited = feature
        .replace("Scenario: load", "Scenario: fill")
        .replace("= amt", "= 1");
    let found = diff_of_loads([&feature, &edited], ["", ""]);
    assert_eq!(rule_ids(&found), ["P008", "W006", "W018"]);
    assert_fails(&found, "E0841", "`runi run fill --adopt`");
}

#[test]
fn a_removed_scenario_names_the_tables_that_it_leaves_behind() {
    let feature = load("", "", "mode=append");
    let found = diff_of_edit(&feature, "Scenario: load", "Scenario: fill");
    assert_eq!(
        messages(&found, "W002"),
        ["the scenario \"load\" was removed; its rows stay behind in `out/load`"]
    );
}

#[test]
fn other_changes_keep_the_stored_state() {
    let append = load(", since=at", "", &table("mode=append"));
    let merge = load(", since=at", "", &table("contract=Row, mode=merge"));
    let overwrite = load("", "", &table("contract=Row, mode=overwrite"));

    for (feature, from, to, rule) in [
        (&append, "(t,", "(u,", "R010"),
        (&append, "as rows", "as raw", "W018"),
        (&append, "trades.csv", "*.csv", "W010"),
        (&merge, "since=at", "since=made", "W010"),
        (&overwrite, "overwrite", "merge", "R007"),
    ] {
        assert_eq!(rule_ids(&diff_of_edit(feature, from, to)), [rule], "{to}");
    }
}

#[test]
fn the_fixtures_show_their_rules() {
    for (rule, wanted) in [
        (
            "P005",
            "the next run can append the rows of `out/trades` again, because `trades` now reads `data/archive.csv` instead of `data/trades.csv`; if these are the same rows, reload it with `runi run clean-trades --full-refresh`",
        ),
        (
            "P008",
            "the next run fails with E0841 if `out/trades` has rows, because `since=` was added or removed; reload it with `runi run clean-trades --full-refresh`",
        ),
    ] {
        let [before, after] = ["before", "after"].map(|side| fixture(rule, side));
        let contracts = ("contracts/all.contract", CONTRACTS);
        let found = diff(
            &[contracts, ("features/trades.dsl", &before)],
            &[contracts, ("features/trades.dsl", &after)],
        );
        assert_eq!(messages(&found, rule), [wanted]);
    }
}

#[test]
fn a_changed_write_mode_is_reported() {
    let feature = load("", "", &table("contract=Row, mode=append"));
    for (mode, wanted) in [
        (
            "",
            "the sink `t` now replaces its target instead of appending to it",
        ),
        (
            ", mode=merge",
            "the mode of the sink `t` is now `merge`, was `append`",
        ),
    ] {
        let found = diff_of_edit(&feature, ", mode=append", mode);
        assert_eq!(messages(&found, "R007"), [wanted]);
    }
}
