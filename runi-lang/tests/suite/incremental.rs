//! An edit re-runs only the checks that it affects. The tests count queries and do not measure
//! time.

use crate::support::{codes, contract, copy, engine};
use runi_lang::workspace::{CheckStats, MemoryTree, Workspace};
use std::sync::Arc;

const CONTRACTS: usize = 100;
const FEATURES: usize = 9_899;

/// 10,000 files: 100 contracts, a library of steps, and features that use one contract each.
fn ten_thousand() -> (Arc<MemoryTree>, Workspace) {
    let mut files = vec![
        ("Runi.toml".to_owned(), String::new()),
        ("data/in.csv".to_owned(), "a\nx\n".to_owned()),
        ("features/steps.dsl".to_owned(), steps("lower($column)", "")),
    ];
    for i in 0..CONTRACTS {
        files.push((
            format!("contracts/c{i}.contract"),
            contract(&format!("C{i}"), "a"),
        ));
    }
    for i in 0..FEATURES {
        files.push((format!("features/f{i}.dsl"), feature(i, "out")));
    }
    let tree = Arc::new(MemoryTree::new(files));
    let workspace = Workspace::with_tree(tree.clone(), None).unwrap();
    (tree, workspace)
}

/// Feature `i` uses contract `i % 100`; every hundredth also uses the step `Fold`.
fn feature(i: usize, out: &str) -> String {
    let text = copy(
        &format!("Copy {i}"),
        &format!("C{}", i % CONTRACTS),
        "data/in.csv",
        &format!("{out}/{i}.csv"),
    );
    if i.is_multiple_of(100) {
        text.replace("  Then", "  @step(name=Fold, column=a)\n\n  Then")
    } else {
        text
    }
}

fn steps(body: &str, more: &str) -> String {
    format!(
        "Feature: Steps\n\nStep: Fold(column: column<string>{more})\n  @do $column = {body}\n\nStep: Other(column: column<string>)\n  @do $column = trim($column)\n"
    )
}

fn ran(stats: CheckStats) -> (usize, usize, usize) {
    (stats.parsed, stats.summarised, stats.checked)
}

#[test]
fn an_edit_re_runs_only_the_checks_that_it_affects() {
    let (tree, mut workspace) = ten_thousand();
    let cold = workspace.check(engine).unwrap();
    assert_eq!(ran(cold.stats), (10_000, 10_000, 10_000));

    let warm = workspace.check(engine).unwrap();
    assert_eq!((ran(warm.stats), warm.stats.cached), ((0, 0, 0), 10_000));
    assert_eq!(warm.diagnostics, cold.diagnostics);

    tree.write("features/f7.dsl", feature(7, "elsewhere"));
    assert_eq!(
        ran(workspace.check(engine).unwrap().stats),
        (1, 1, 1),
        "a body of a scenario"
    );

    tree.write("features/steps.dsl", steps("upper($column)", ""));
    assert_eq!(
        ran(workspace.check(engine).unwrap().stats),
        (1, 1, 1),
        "a body of a step that 99 files use"
    );

    tree.write(
        "contracts/c3.contract",
        format!("\n\n# moved down\n{}", contract("C3", "a")),
    );
    assert_eq!(
        ran(workspace.check(engine).unwrap().stats),
        (1, 1, 1),
        "the layout of a contract"
    );

    tree.write("contracts/c3.contract", contract("C3", "b"));
    let users = (0..FEATURES).filter(|i| i % CONTRACTS == 3).count();
    assert_eq!(
        ran(workspace.check(engine).unwrap().stats),
        (1, 1, 1 + users),
        "a field of a contract"
    );

    tree.write(
        "features/steps.dsl",
        steps("upper($column)", ", n: int64 = 1"),
    );
    let users = (0..FEATURES).filter(|i| i % 100 == 0).count();
    assert_eq!(
        ran(workspace.check(engine).unwrap().stats),
        (1, 1, 1 + users),
        "a signature of a step"
    );

    tree.write("features/f7.dsl", feature(7, "elsewhere"));
    assert_eq!(
        ran(workspace.check(engine).unwrap().stats),
        (0, 0, 0),
        "the same bytes with a new time"
    );

    tree.remove("features/f8.dsl");
    let removed = workspace.check(engine).unwrap().stats;
    assert_eq!(
        (ran(removed), removed.files),
        ((0, 0, 0), 9_999),
        "an unused file is removed"
    );
}

/// A feature whose scenario writes the result of a query to the dataset `name`.
fn model(name: &str, query: &str) -> String {
    format!("Feature: {name}\n\nScenario: {name}\n  @do {query}\n  @sink\n")
}

#[test]
fn readers_are_checked_again_only_if_their_datasets_change() {
    let load = copy("Load", "Raw", "data/in.csv", "out/raw.csv");
    let tree = Arc::new(MemoryTree::new([
        ("Runi.toml", String::new()),
        ("data/in.csv", String::new()),
        ("contracts/raw.contract", contract("Raw", "a")),
        ("features/load.dsl", load),
        ("features/x.dsl", model("x", "select a from raw")),
        ("features/y.dsl", model("y", "select a from x")),
        ("features/z.dsl", model("z", "select a from y")),
    ]));
    let mut workspace = Workspace::with_tree(tree.clone(), None).unwrap();
    assert_eq!(workspace.check(engine).unwrap().diagnostics, []);

    for (query, checked, why) in [
        ("select a from raw where a <> ''", 1, "the same columns"),
        ("select a, 1 as b from raw", 2, "`y` does not pass it on"),
        ("select length(a) as a from raw", 3, "another type"),
    ] {
        tree.write("features/x.dsl", model("x", query));
        let report = workspace.check(engine).unwrap();
        assert_eq!(report.diagnostics, [], "{why}");
        assert_eq!(ran(report.stats), (1, 1, checked), "{why}");
    }

    tree.remove("features/x.dsl");
    let report = workspace.check(engine).unwrap();
    assert_eq!(codes(&report), ["features/y.dsl:E0130"]);
}

#[test]
fn editing_a_step_changes_only_the_digests_of_the_features_that_use_it() {
    let library = |domain: &str, body: &str| {
        steps(body, "").replace("Step:", &format!("@module(domain={domain})\nStep:"))
    };
    let tree = Arc::new(MemoryTree::new([
        ("Runi.toml".to_owned(), String::new()),
        ("data/in.csv".to_owned(), "a\nx\n".to_owned()),
        ("contracts/c0.contract".to_owned(), contract("C0", "a")),
    ]));
    for (i, domain) in [(0, "north"), (100, "south")] {
        let user = feature(i, "out").replace("name=Fold", &format!("name=Fold, domain={domain}"));
        tree.write(format!("features/{domain}.dsl"), user);
        tree.write(
            format!("features/{domain}-steps.dsl"),
            library(domain, "lower($column)"),
        );
    }

    let mut workspace = Workspace::with_tree(tree.clone(), None).unwrap();
    let mut digests = || {
        let report = workspace.check(engine).unwrap();
        assert!(!report.has_errors(), "{:?}", report.diagnostics);
        let digests = workspace.feature_digests();
        ["features/north.dsl", "features/south.dsl"].map(|path| digests[path])
    };

    let [north, south] = digests();
    tree.write(
        "features/north-steps.dsl",
        library("north", "upper($column)"),
    );
    let [new_north, new_south] = digests();
    assert_ne!(new_north, north);
    assert_eq!(new_south, south);
}
