//! Tests of `P005`: sinks that append and add their last rows again.

use super::support::{CONTRACTS, diff, fixture, messages};

const CONTRACT: (&str, &str) = ("contracts/all.contract", CONTRACTS);

const FEATURE: &str = r#"Feature: Trades

Scenario: Raw trades
  @source(type=csv, path="data/trades.csv", contract=TradeBrief) as raw
  @sink(type=parquet, path="out/raw.parquet", contract=TradeBrief, name=raw)

Scenario: All trades
  @source(type=parquet, path="out/raw.parquet", contract=TradeBrief) as trades
  @sink(type=delta, path="out/all", contract=TradeBrief, mode=append, name=all)
"#;

/// The reasons for which rows are added again after some edits of the feature and of `Runi.toml`.
fn reasons(edits: &[(&str, &str)], manifests: [&str; 2]) -> Vec<String> {
    let new = edits.iter().fold(FEATURE.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "{from}");
        text.replace(from, to)
    });
    let files = |feature, manifest| {
        [
            CONTRACT,
            ("features/trades.dsl", feature),
            ("Runi.toml", manifest),
        ]
    };
    let found = messages(
        &diff(&files(FEATURE, manifests[0]), &files(&new, manifests[1])),
        "P005",
    );
    found
        .iter()
        .map(|message| message.split_once("already added: ").unwrap().1.to_owned())
        .collect()
}

#[test]
fn each_part_of_the_batch_identity_is_compared() {
    let manifest = "[workspace]\nname = \"shop\"\n[env.prod]\n";
    for (from, to, wanted) in [
        (
            "name=all",
            "name=every",
            "the sink is now `every`, was `all`",
        ),
        (
            "Scenario: All trades",
            "Scenario: Every trade",
            "the scenario is now `every-trade`, was `all-trades`",
        ),
        (
            "data/trades.csv",
            "data/archive.csv",
            "its rows now come from `data/archive.csv` instead of `data/trades.csv`",
        ),
    ] {
        assert_eq!(reasons(&[(from, to)], [manifest; 2]), [wanted]);
    }
    let renamed = manifest.replace("shop", "store");
    assert_eq!(
        reasons(&[], [manifest, &renamed]),
        ["the workspace is now `store`, was `shop`, in the environments `dev` and `prod`"]
    );
    let renamed = manifest.replace("env.prod", "env.production");
    assert_eq!(
        reasons(&[], [manifest, &renamed]),
        ["the environment is now `production`, was `prod`, in the environment `production`"]
    );
}

#[test]
fn other_changes_keep_appends_idempotent() {
    let manifest = "[workspace]\nname = \"shop\"\n";
    for edits in [
        // The last batch is replaced.
        &[(
            "  @sink(type=delta",
            "  @step(name=Some)\n    @do keep where id <> 'x'\n  @sink(type=delta",
        )][..],
        &[(") as trades", ") as deals")],
        &[("name=raw", "name=copy")],
    ] {
        assert_eq!(
            reasons(edits, [manifest; 2]),
            Vec::<String>::new(),
            "{edits:?}"
        );
    }
    // A sink that replaces its data cannot have rows twice.
    let [old, new] = [FEATURE, &FEATURE.replace("name=all", "name=every")]
        .map(|text| text.replace("mode=append", "mode=overwrite"));
    let found = diff(
        &[CONTRACT, ("features/trades.dsl", &old)],
        &[CONTRACT, ("features/trades.dsl", &new)],
    );
    assert_eq!(messages(&found, "P005"), Vec::<String>::new());
}

#[test]
fn the_fixture_shows_a_renamed_sink() {
    let [before, after] = ["before", "after"].map(|side| fixture("P005", side));
    let found = diff(
        &[CONTRACT, ("features/trades.dsl", &before)],
        &[CONTRACT, ("features/trades.dsl", &after)],
    );
    let wanted = "the next run can add rows to `out/trades` that the sink `clean` has already added: the sink is now `clean`, was `tidy`";
    assert_eq!(messages(&found, "P005"), [wanted]);
}

#[test]
fn a_changed_write_mode_is_reported() {
    for (mode, wanted) in [
        (
            "",
            "the sink `all` now replaces its target instead of appending to it",
        ),
        (
            ", mode=merge",
            "the mode of the sink `all` is now `merge`, was `append`",
        ),
    ] {
        let new = FEATURE.replace(", mode=append", mode);
        let found = diff(
            &[CONTRACT, ("features/trades.dsl", FEATURE)],
            &[CONTRACT, ("features/trades.dsl", &new)],
        );
        assert_eq!(messages(&found, "R007"), [wanted]);
    }
}
