//! Which node gets a run, and why.

use super::{Cluster, errors};
use crate::support::Space;

/// A workspace whose scenarios belong to the herd `team`. Each has a name, and the arguments of
/// `@resources`.
pub(super) fn team(scenarios: &[(&str, &str)]) -> Space {
    let space = Space::empty();
    let scenario = |(name, resources): &(&str, &str)| {
        format!(
            "\n@herd(team)\nScenario: {name}\n  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  @resources({resources})\n  \
             @sink(type=csv, path=\"out/{name}.csv\", contract=Row)\n"
        )
    };
    space.write("Runi.toml", "[workspace]\nname = \"team\"\n");
    space.write("contracts/row.contract", "Contract: Row\n  id  int64\n");
    space.write("data/rows.csv", "id\n1\n");
    space.write(
        "features/all.dsl",
        format!(
            "Feature: All\n{}",
            scenarios.iter().map(scenario).collect::<String>()
        ),
    );
    space.write("herds/team.herd", "name = \"team\"\n");
    space
}

#[test]
fn a_taint_keeps_runs_away_until_their_herd_tolerates_it() {
    let space = team(&[("copy", "memory=500MiB")]);
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add(
        "one",
        root,
        &["up", "--listen", "127.0.0.1:0", "--taint", "gpu"],
    );
    cluster.wait_for(root, &["cluster", "status"], |status| {
        status.contains("gpu")
    });
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains("without the taint `gpu`")
    });
    assert!(!space.exists("out/copy.csv"));

    space.write(
        "herds/team.herd",
        "name = \"team\"\n[isolation]\ntolerates = [\"gpu\"]\n",
    );
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("succeeded"));
    // Each decision is explained with the herd as it was then.
    let why = cluster.text(root, &["runs", "why", "copy"]);
    let (before, after) = why.split_once("running on `one`").unwrap();
    assert!(
        before.contains("`one` has the taint `gpu`") && after.contains("`one` fits"),
        "{why}"
    );
}

#[test]
fn decisions_are_repeated_with_what_was_known_then() {
    let space = team(&[
        ("first", "memory=500MiB, priority=high"),
        ("second", "memory=500MiB"),
    ]);
    space.write(
        "herds/team.herd",
        "name = \"team\"\n[quotas]\nslices = 1\n[isolation]\nnodes = { zone = \"eu\" }\n",
    );
    let root = space.root();
    let mut cluster = Cluster::start(root);
    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    cluster.add(
        "two",
        root,
        &[
            "cluster",
            "agent",
            "--join",
            token.trim(),
            "--data",
            root.to_str().unwrap(),
            "--label",
            "zone=eu",
        ],
    );
    cluster.wait_for(root, &["cluster", "status"], |status| {
        status.contains("zone=eu") && status.matches("all herds").count() == 2
    });
    // The second run has to wait only because the first one starts in the same round.
    cluster.text(root, &["apply", "--wait"]);
    let why = |cluster: &Cluster| {
        let output = cluster.run(root, &["runs", "why", "second"]);
        assert!(
            output.status.success() && !errors(&output).contains("this version of Runi decides"),
            "{}",
            errors(&output)
        );
        String::from_utf8(output.stdout).unwrap()
    };
    let before = why(&cluster);
    let (waited, started) = before
        .split_once("is limited to 1 at a time")
        .unwrap()
        .1
        .split_once("running on `two`")
        .unwrap();
    for part in [waited, started] {
        assert!(
            part.contains("`one` lacks the label `zone=eu`") && part.contains("`two` fits"),
            "{before}"
        );
    }

    // Nothing of this is true any more, and the leader has forgotten it.
    cluster.kill("two");
    cluster.text(root, &["cluster", "remove", "two"]);
    cluster.kill("one");
    cluster.add(
        "one",
        root,
        &["up", "--listen", "127.0.0.1:0", "--label", "zone=eu"],
    );
    assert_eq!(why(&cluster), before);
}
