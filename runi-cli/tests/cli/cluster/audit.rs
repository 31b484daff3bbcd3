//! Each herd has its own part of the audit log.

use super::Cluster;
use super::placement::team;

#[test]
fn a_herd_reads_its_own_records_and_no_others() {
    let space = team(&[("ours", "memory=500MiB"), ("theirs", "memory=500MiB")]);
    let root = space.root();
    space.replace(
        "features/all.dsl",
        "@herd(team)\nScenario: theirs",
        "@herd(other)\nScenario: theirs",
    );
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  id  string  @pii(email) @mask(hash)\n",
    );
    for (herd, owner) in [("team", "ada"), ("other", "eve")] {
        let roles = format!(
            "[roles]\nsupport = [\"@bob\"]\nowner = {{ members = [\"@{owner}\"], can = [\"approve\"] }}\n"
        );
        space.write(
            &format!("herds/{herd}.herd"),
            format!("name = \"{herd}\"\n{roles}[masking]\nkey = \"secret://{herd}/key\"\n"),
        );
    }
    let cluster = Cluster::start(root);
    ["ada", "bob", "eve"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    cluster.store_secret(root, "team/spare");
    cluster.text(root, &["cluster", "secret", "remove", "team/spare"]);
    cluster.text(root, &["apply", "--wait"]);
    cluster.text(root, &["cluster", "drain", "one"]);
    // One call starts scenarios of both herds.
    cluster.text(root, &["runs", "trigger"]);
    cluster.text(root, &["runs", "cancel", "ours"]);
    assert_eq!(
        cluster.run_as("bob", root, &["runs", "trigger", "ours"]).0,
        1
    );

    // To read runs is not enough, and a role in one herd opens nothing else.
    for (name, arguments) in [
        ("bob", &["cluster", "audit", "--herd", "team"][..]),
        ("eve", &["cluster", "audit", "--herd", "team"]),
        ("ada", &["cluster", "audit"]),
    ] {
        let (code, text) = cluster.run_as(name, root, arguments);
        assert!(code == 1 && !text.contains("applied"), "{name}: {text}");
    }
    cluster.store_secret(root, "other/late");

    let (code, ours) = cluster.run_as("ada", root, &["cluster", "audit", "--herd", "team"]);
    assert_eq!(code, 0, "{ours}");
    for record in [
        "stored the secret `team/spare`",
        "removed the secret `team/spare`",
        "applied sha256:",
        "`one` received `secret://team/key`",
        "started ours of `team`",
        "cancelled the run",
        "`bob` was denied permission to start runs in the herd `team`",
        "`eve` was denied permission to read the audit log in the herd `team`",
    ] {
        assert!(ours.contains(record), "{record}: {ours}");
    }
    for foreign in ["other", "theirs", "account", "bootstrapped", "drained"] {
        assert!(!ours.contains(foreign), "{foreign}: {ours}");
    }
    let (_, theirs) = cluster.run_as("eve", root, &["cluster", "audit", "--herd", "other"]);
    assert!(
        theirs.contains("started theirs of")
            && !theirs.contains("ours")
            && !theirs.contains("team/"),
        "{theirs}"
    );
    // Later records of others do not count for the limit.
    let last = cluster.text(root, &["cluster", "audit", "--herd", "team", "--last", "1"]);
    assert!(
        last.lines().count() == 1 && last.contains("`eve` was denied"),
        "{last}"
    );
    assert!(
        cluster
            .text(root, &["cluster", "audit"])
            .contains("started ours, theirs of `team`")
    );
}
