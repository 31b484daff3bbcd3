//! `runi cluster config`: other values for variables and limits.

use super::Cluster;
use super::tokens::two_herds;
use crate::support::Space;
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, SystemTime};

pub(super) fn in_seconds(seconds: u64) -> String {
    prost_types::Timestamp {
        nanos: 0,
        ..(SystemTime::now() + Duration::from_secs(seconds)).into()
    }
    .to_string()
}

#[test]
fn an_override_reaches_the_runs_until_it_ends() {
    let space = two_herds(
        "developer = { members = [\"@dev\"], can = [\"apply:scenarios\"] }\nreader = [\"@rita\"]\n[quotas]\nmemory = \"1GiB\"",
    );
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"team\"\n[vars]\nleast = 1\nplace = \"data\"\nresult = \"theirs\"\n",
    );
    let source = "Scenario: ours\n  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  @resources(memory=500MiB)";
    let step = "\n  @step(name=Large)\n    @do   keep where id >= $least";
    space.replace(
        "features/all.dsl",
        source,
        &(source.replace("data/", "${place}/") + step),
    );
    space.replace("features/all.dsl", "out/theirs.csv", "out/${result}.csv");
    space.write("spare/rows.csv", "id\n5\n6\n");
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    ["dev", "rita", "ada"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    let until = in_seconds(3600);
    let set = |who, name, value, code, part| {
        cluster.expect(
            who,
            root,
            &["cluster", "config", "set", name, value, "--until", &until],
            code,
            part,
        )
    };
    let rows = || {
        cluster.text(root, &["runs", "trigger", "ours", "--wait"]);
        space.text("out/ours.csv")
    };

    set(
        "dev",
        "lest",
        "2",
        2,
        "visible only to accounts with a role in all of its herds",
    );
    set("rita", "lest", "2", 1, "`apply:scenarios`");
    set("dev", "least", "1", 1, "does not affect any scenario");
    set("dev", "ours.memory", "2GiB", 1, "more than the 1024 MiB");
    set("dev", "ours.memory", "1", 2, "at least `64MiB`");
    set("dev", "ours.disk", "1", 2, "`ours.cpu` or `ours.memory`");
    set("dev", "theirs.cpu", "1", 2, "there is no scenario");
    set("dev", "result", "mine", 1, "no role in the herd `other`");
    set("rita", "least", "6", 1, "`apply:scenarios`");
    check_invalid_overrides(&cluster, root, &until);

    set("dev", "place", "spare", 0, "Set");
    set("dev", "least", "6", 0, "Set");
    set("dev", "ours.memory", "700MiB", 0, "Set");
    assert_eq!(rows(), "id\n6\n");
    check_overrides_are_reported(&cluster, root, &until);

    space.replace("features/all.dsl", "${place}/rows.csv", "data/rows.csv");
    cluster.says(
        root,
        &["apply"],
        1,
        "a scenario changes only while the override is active",
    );
    space.replace("Runi.toml", "least = 1", "most = 1");
    space.replace("features/all.dsl", "$least", "$most");
    cluster.says(
        root,
        &["apply"],
        1,
        "an override is incompatible with this version: there is no variable `least`",
    );

    end_overrides(&cluster, root);
    assert_eq!(rows(), "id\n1\n");
}

fn check_invalid_overrides(cluster: &Cluster, root: &Path, until: &str) {
    cluster.says(
        root,
        &[
            "cluster", "config", "set", "least", "many", "--until", until,
        ],
        2,
        "which has the type `int64`",
    );
    cluster.says(
        root,
        &["cluster", "config", "set", "lest", "2", "--until", until],
        2,
        "the workspace has `least`, `place`, `result`",
    );
    cluster.says(
        root,
        &[
            "cluster",
            "config",
            "set",
            "least",
            "6",
            "--until",
            "2020-01-01",
        ],
        2,
        "in the future",
    );
}

fn check_overrides_are_reported(cluster: &Cluster, root: &Path, until: &str) {
    cluster.says(
        root,
        &["runs", "why", "ours"],
        0,
        "using the override `least` = `6` until",
    );
    cluster.says(
        root,
        &["runs", "--cluster", "--format", "json"],
        0,
        &(700 << 20).to_string(),
    );
    cluster.says(
        root,
        &["plan"],
        0,
        &format!("* `place` = `spare` until {until}  (set by `dev`)"),
    );
    cluster.says(
        root,
        &["cluster", "audit"],
        0,
        "`dev` set an override for `team` in `dev`: `least` = `6` until",
    );
    assert!(
        !cluster
            .run_as("ada", root, &["cluster", "config", "list"])
            .1
            .contains("least")
    );
}

fn end_overrides(cluster: &Cluster, root: &Path) {
    cluster.expect(
        "rita",
        root,
        &["cluster", "config", "unset", "least"],
        1,
        "`apply:scenarios`",
    );
    cluster.expect(
        "dev",
        root,
        &["cluster", "config", "unset", "least"],
        0,
        "Removed the override",
    );
    // On a slow node, a near end can be over before the cluster gets it.
    let ends_in = |seconds: u64| {
        cluster
            .run(
                root,
                &[
                    "cluster",
                    "config",
                    "set",
                    "place",
                    "spare",
                    "--until",
                    &in_seconds(seconds),
                ],
            )
            .status
            .success()
    };
    assert!([2, 10, 60].into_iter().any(ends_in));
    cluster.wait_for(root, &["cluster", "config", "list"], |text| {
        !text.contains("place")
    });
}

#[test]
fn a_backfill_gets_overrides_and_each_part_of_them_is_checked() {
    let space = super::placement::team(&[("writer", "memory=500MiB")]);
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"team\"\n[vars]\na = \"one\"\nb = \"one\"\n",
    );
    space.replace("features/all.dsl", "out/writer.csv", "out/${a}/${b}.csv");
    let more = r#"Feature: More

@herd(team)
Scenario: reader
  @source(type=csv, path="out/one/two.csv", contract=Row) as rows
  @sink(type=csv, path="out/read.csv", contract=Row)

@herd(team)
Scenario: daily
  @source(type=csv, path="data/${start}.csv", contract=Row) as rows
  @interval(day)
  @sink(type=csv, path="out/days-${a}/${start}.csv", contract=Row)
"#;
    space.write("features/more.dsl", more);
    [
        "out/one/two.csv",
        "data/2020-01-01.csv",
        "data/2020-01-02.csv",
    ]
    .iter()
    .for_each(|path| space.write(path, "id\n7\n"));
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    let (until, later) = (in_seconds(3600), in_seconds(7200));
    cluster.text(
        root,
        &["cluster", "config", "set", "a", "two", "--until", &until],
    );
    cluster.text(
        root,
        &[
            "runs",
            "trigger",
            "daily",
            "--start",
            "2020-01-01",
            "--end",
            "2020-01-02",
            "--wait",
        ],
    );
    assert_eq!(space.text("out/days-two/2020-01-01.csv"), "id\n7\n");

    // With `b` alone, `reader` would read from `writer`.
    cluster.says(
        root,
        &["cluster", "config", "set", "b", "two", "--until", &later],
        1,
        "a run could receive only `b`",
    );
    cluster.text(
        root,
        &["cluster", "config", "set", "b", "two", "--until", &until],
    );
    cluster.says(
        root,
        &["cluster", "config", "unset", "a"],
        1,
        "a run could receive only `b`",
    );
    ["b", "a"]
        .iter()
        .for_each(|name| drop(cluster.text(root, &["cluster", "config", "unset", name])));
}

#[test]
fn the_catalog_credits_a_run_to_the_locations_that_it_used() {
    let space = two_herds("reader = [\"@rita\"]");
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"team\"\n[vars]\nfrom = \"data\"\nto = \"ours\"\n",
    );
    let source = "Scenario: ours\n  @source(type=csv, path=\"";
    space.replace(
        "features/all.dsl",
        &format!("{source}data"),
        &format!("{source}${{from}}"),
    );
    space.replace("features/all.dsl", "out/ours.csv", "out/${to}.csv");
    space.write("spare/rows.csv", "id\n5\n6\n");
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "rita");
    let json = |arguments: &[&str]| -> Value {
        serde_json::from_str(&cluster.text(root, &[arguments, &["--format", "json"]].concat()))
            .unwrap()
    };
    let listed = || {
        let dataset = &json(&["cluster", "catalog", "--herd", "team"])[0];
        format!(
            "{} {}",
            dataset["location"].as_str().unwrap(),
            dataset["lastSuccess"]["rows"]
        )
    };
    let runs = |dataset: &str| {
        json(&["cluster", "catalog", dataset])["runs"]
            .as_array()
            .unwrap()
            .len()
    };
    let input = |location: &str| {
        json(&["cluster", "catalog", location])["details"]["upstream"][0]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let until = in_seconds(3600);

    // The output stays where it is, so both runs count for it.
    cluster.text(
        root,
        &[
            "cluster", "config", "set", "from", "spare", "--until", &until,
        ],
    );
    cluster.text(root, &["runs", "trigger", "ours", "--wait"]);
    assert_eq!(
        (
            listed().as_str(),
            runs("out/ours.csv"),
            runs(&input("out/ours.csv"))
        ),
        ("out/ours.csv 2", 2, 1)
    );

    cluster.text(
        root,
        &["cluster", "config", "set", "to", "moved", "--until", &until],
    );
    assert_eq!(listed(), "out/moved.csv null");
    space.write("spare/rows.csv", "id\n5\n6\n7\n");
    cluster.text(root, &["runs", "trigger", "ours", "--wait"]);
    assert_eq!(
        (
            listed().as_str(),
            runs("out/moved.csv"),
            runs(&input("out/moved.csv"))
        ),
        ("out/moved.csv 3", 1, 2)
    );
    check_dashboard_follows_overrides(&cluster, &space);

    // The declared locations know nothing of the runs that went elsewhere.
    ["to", "from"]
        .iter()
        .for_each(|name| drop(cluster.text(root, &["cluster", "config", "unset", name])));
    assert_eq!(
        (
            listed().as_str(),
            runs("out/ours.csv"),
            runs(&input("out/ours.csv"))
        ),
        ("out/ours.csv 2", 2, 1)
    );
    assert!(cluster.page("rita", "").1.contains("<b>1</b> Good"));
}

fn check_dashboard_follows_overrides(cluster: &Cluster, space: &Space) {
    let root = space.root();

    let page = cluster.page("rita", "").1;
    assert!(
        ["out/moved.csv", "spare/rows.csv", "<b>1</b> Good"]
            .iter()
            .all(|part| page.contains(part)),
        "{page}"
    );
    assert!(
        ["out/ours.csv", "data/rows.csv", "theirs"]
            .iter()
            .all(|part| !page.contains(part)),
        "{page}"
    );
    std::fs::remove_file(space.path("spare/rows.csv")).unwrap();
    assert!(
        !cluster
            .run(root, &["runs", "trigger", "ours", "--wait"])
            .status
            .success()
    );
    assert!(cluster.page("rita", "").1.contains("<b>1</b> Failed"));
}

#[test]
fn an_input_that_an_override_drops_gets_no_run_and_idle_runs_change_only_a_failure() {
    let space = two_herds("reader = [\"@rita\"]");
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"team\"\n[vars]\nfrom = \"data\"\n",
    );
    let scenario = "Scenario: load\n  @source(type=csv, path=\"${from}/*.csv\", contract=Row, since=last) as rows\n  \
                    @sink(type=delta, path=\"out/all\", contract=Row, mode=append)\n  @quality(max_invalid=50%, of=rows)\n\n\
                    @herd(team)\nScenario: pair\n  @source(type=csv, path=\"${from}/rows.csv\", contract=Row) as first\n  \
                    @source(type=csv, path=\"spare/rows.csv\", contract=Row) as second\n  \
                    @sink(type=csv, path=\"out/first.csv\", contract=Row)\n";
    space.write(
        "features/all.dsl",
        format!("Feature: All\n\n@herd(team)\n{scenario}"),
    );
    space.write("data/more.csv", "id\n2\nthree\n");
    space.write("spare/rows.csv", "id\n");
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "rita");
    let json = |dataset: &str| -> Value {
        serde_json::from_str(
            &cluster.text(root, &["cluster", "catalog", dataset, "--format", "json"]),
        )
        .unwrap()
    };
    let input = json("out/first.csv")["details"]["upstream"][0]
        .as_str()
        .unwrap()
        .to_owned();

    cluster.text(
        root,
        &[
            "cluster",
            "config",
            "set",
            "from",
            "spare",
            "--until",
            &in_seconds(3600),
        ],
    );
    cluster.text(root, &["runs", "trigger", "--wait"]);
    assert!(
        cluster
            .page("rita", "quarantine.html")
            .1
            .contains("runi replay load")
    );
    space.write("spare/bad.csv", "id\nfour\n");
    assert!(
        !cluster
            .run(root, &["runs", "trigger", "load", "--wait"])
            .status
            .success()
    );
    cluster.text(root, &["cluster", "config", "unset", "from"]);
    assert_eq!(json(&input)["runs"].as_array().unwrap().len(), 1);
    assert!(cluster.page("rita", "").1.contains("<b>1</b> Failed"));
    cluster.text(root, &["runs", "trigger", "load", "--wait"]);
    assert!(!cluster.page("rita", "").1.contains("<b>1</b> Failed"));
}
