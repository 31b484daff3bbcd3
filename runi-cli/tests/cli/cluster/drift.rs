//! A cluster that is not as the workspace declares it, although the workspace has not changed.

use super::placement::team;
use super::{Cluster, SCENARIO, errors, trades};

#[test]
fn a_version_that_has_never_succeeded_is_shown_and_runs_again() {
    let space = trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    let (input, away) = (
        space.path("data/instruments.csv"),
        cluster.home.path().join("instruments.csv"),
    );
    // The artifact stays the same, because the file is only missing while the runs go on.
    let fail = |start: &[&str]| {
        cluster.text(root, &["cluster", "drain", "one"]);
        cluster.text(root, start);
        // What waits can still succeed.
        assert_eq!(cluster.text(root, &["plan"]).trim(), "");
        std::fs::copy(&input, &away).unwrap();
        std::fs::remove_file(&input).unwrap();
        cluster.text(root, &["cluster", "drain", "one", "--undo"]);
        cluster.wait_for(root, &["runs", "ps"], |text| {
            text.contains("failed") && text.contains("skipped")
        });
        std::fs::copy(&away, &input).unwrap();
    };
    fail(&["apply"]);
    let plan = cluster.text(root, &["plan"]);
    assert!(
        plan.contains("! validate-and-enrich-trades") && plan.contains(&format!("! {SCENARIO}")),
        "{plan}"
    );
    assert!(errors(&cluster.run(root, &["apply", "--keep-drift"])).contains("Started 0 runs"));
    assert!(!space.exists("out/gold/notional_by_symbol.csv"));

    cluster.text(root, &["apply", "--wait"]);
    assert!(space.exists("out/gold/notional_by_symbol.csv"));
    assert_eq!(cluster.text(root, &["plan"]).trim(), "");
    // After a later failure, the outputs are still those of this version.
    fail(&["runs", "trigger"]);
    assert_eq!(cluster.text(root, &["plan"]).trim(), "");
}

#[test]
fn a_herd_changes_only_in_the_environment_that_is_deployed() {
    let space = team(&[("copy", "memory=500MiB")]);
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"team\"\n\n[env.prod]\noutputs = \"prod\"\n",
    );
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(
        root,
        &[
            "cluster",
            "auth",
            "add",
            "eve",
            "--out",
            cluster.home.path().join("eve").to_str().unwrap(),
        ],
    );
    let eve_can_read = |environment| {
        let output = cluster
            .command(root, &["cluster", "auth", "can-i", "read", "team"])
            .args(["--env", environment])
            .env("RUNI_CLUSTER", cluster.home.path().join("eve"))
            .output();
        output.unwrap().stdout.starts_with(b"yes")
    };
    cluster.text(root, &["apply", "--env", "prod"]);
    let branch = space.copied();
    branch.write(
        "herds/team.herd",
        "name = \"team\"\n[roles]\nguest = [\"@eve\"]\n",
    );
    cluster.text(branch.root(), &["apply"]);
    assert!(eve_can_read("dev") && !eve_can_read("prod"));
    assert!(
        !cluster
            .text(root, &["plan", "--env", "prod"])
            .contains("herd team")
    );
    assert!(cluster.text(root, &["plan"]).contains("~ herd team"));
}

#[test]
fn nothing_remains_of_a_scenario_and_a_herd_that_are_removed() {
    let space = team(&[("copy", "memory=500MiB"), ("gone", "memory=500MiB")]);
    space.replace(
        "features/all.dsl",
        "@herd(team)\nScenario: gone",
        "@herd(old)\nScenario: gone",
    );
    space.write(
        "herds/old.herd",
        "name = \"old\"\n[roles]\nguest = [\"@eve\"]\n",
    );
    let root = space.root();
    let cluster = Cluster::start(root);
    let eve = cluster.home.path().join("eve");
    cluster.text(
        root,
        &[
            "cluster",
            "auth",
            "add",
            "eve",
            "--out",
            eve.to_str().unwrap(),
        ],
    );
    let eve_can_read = || {
        cluster
            .command(root, &["cluster", "auth", "can-i", "read", "old"])
            .env("RUNI_CLUSTER", &eve)
            .output()
            .unwrap()
            .stdout
            .starts_with(b"yes")
    };
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["apply"]);
    assert!(eve_can_read());

    let other = space.copied();
    let text = space.text("features/all.dsl");
    space.write(
        "features/all.dsl",
        &text[..text.find("@herd(old)").unwrap()],
    );
    std::fs::remove_file(space.path("herds/old.herd")).unwrap();
    let rejected = cluster.run(root, &["apply"]);
    assert!(
        errors(&rejected).contains("removes 1 scenario and 1 herd"),
        "{}",
        errors(&rejected)
    );
    assert!(
        cluster
            .text(root, &["apply", "--remove"])
            .contains("- herd old")
    );
    assert!(!eve_can_read());
    assert_eq!(cluster.text(root, &["plan"]).trim(), "");
    // Its run has waited all the time, and must not start now.
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    cluster.wait_for(root, &["runs", "--cluster"], |text| {
        text.contains("succeeded") && text.contains("no longer deployed")
    });
    assert!(!space.exists("out/gone.csv"));
    // Nobody else gets the secrets of the herd.
    other.write("Runi.toml", "[workspace]\nname = \"other\"\n");
    assert!(
        errors(&cluster.run(other.root(), &["plan"]))
            .contains("the herd `old` belongs to the workspace `team`")
    );
}

#[test]
fn a_plan_does_not_show_the_workspace_of_others() {
    let space = team(&[("copy", "memory=500MiB")]);
    let cluster = Cluster::start(space.root());
    let eve = cluster.home.path().join("eve");
    cluster.text(
        space.root(),
        &[
            "cluster",
            "auth",
            "add",
            "eve",
            "--out",
            eve.to_str().unwrap(),
        ],
    );
    cluster.text(space.root(), &["cluster", "drain", "one"]);
    cluster.text(space.root(), &["apply"]);
    let own = crate::support::Space::empty();
    own.write("Runi.toml", "[workspace]\nname = \"own\"\n");
    own.write(
        "herds/own.herd",
        "name = \"own\"\n[roles]\nowner = { members = [\"@eve\"], can = [\"run\", \"approve\"] }\n",
    );
    cluster.text(own.root(), &["apply"]);
    std::fs::remove_file(own.path("herds/own.herd")).unwrap();
    own.write("Runi.toml", "[workspace]\nname = \"team\"\n");
    let plan = cluster
        .command(own.root(), &["plan"])
        .env("RUNI_CLUSTER", &eve)
        .output()
        .unwrap();
    assert!(
        plan.stdout.is_empty()
            && errors(&plan).contains("no role in a herd of the workspace `team`"),
        "{}",
        errors(&plan)
    );
}

#[test]
fn any_run_of_a_version_proves_it() {
    let space = team(&[("copy", "memory=500MiB")]);
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["apply"]);
    cluster.text(root, &["runs", "cancel", "copy"]);
    for command in ["trigger", "trigger", "cancel"] {
        cluster.text(root, &["runs", command, "copy"]);
    }
    assert_eq!(cluster.text(root, &["plan"]).trim(), "");
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    cluster.wait_for(root, &["runs", "--cluster"], |text| {
        text.contains("succeeded")
    });
    assert_eq!(cluster.text(root, &["plan"]).trim(), "");
}
