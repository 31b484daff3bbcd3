//! The nodes of a cluster, and what happens when they fail.

use super::{Cluster, SCENARIO, errors, runi, trades};
use crate::help::cluster_examples;
use crate::support::Space;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

#[test]
fn earlier_versions_and_backups_bring_everything_back() {
    let space = trades();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    space.replace("features/trades.dsl", "max_invalid=10%", "max_invalid=20%");
    cluster.text(root, &["apply", "--wait"]);
    assert!(
        cluster
            .text(root, &["cluster", "rollback", "--wait"])
            .contains("~ validate-and-enrich-trades")
    );
    assert_eq!(
        cluster
            .text(root, &["cluster", "rollback", "--list"])
            .lines()
            .count(),
        4
    );

    cluster.back_up(root, "backup");
    let before = cluster.text(root, &["runs", "--cluster"]).lines().count();
    cluster.kill("one");
    let restored = cluster.restore(root, "backup", "two");
    assert!(
        restored.status.success()
            && errors(&restored)
                .contains("warning: deployments, accounts, tokens and secrets are as the backup")
    );
    cluster.add("two", root, &["up", "--listen", "127.0.0.1:0"]);
    assert_eq!(
        cluster.text(root, &["runs", "--cluster"]).lines().count(),
        before
    );
    // The secrets can be read, too.
    cluster.text(root, &["runs", "trigger", "--wait"]);
    assert!(!cluster.text(root, &["cluster", "status"]).contains("one "));

    // Servers that join get all of this, although it has never been in the log.
    for name in ["three", "four"] {
        let token = cluster.text(root, &["cluster", "join-token"]);
        cluster.add(
            name,
            root,
            &["up", "--listen", "127.0.0.1:0", "--join", token.trim()],
        );
    }
    let runs = cluster.text(root, &["runs", "--cluster"]).lines().count();
    cluster.kill("two");
    cluster.wait_for_leader(root, "two");
    assert_eq!(
        cluster.text(root, &["runs", "--cluster"]).lines().count(),
        runs
    );
    cluster.text(root, &["runs", "trigger", "--wait"]);
}

#[test]
fn a_server_does_not_start_with_damaged_files() {
    let space = Space::orders().committed();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(
        root,
        &["cluster", "auth", "add", "ada", "--out", "ada.json"],
    );
    // The state reaches the disk at most once a second.
    std::thread::sleep(Duration::from_millis(1200));
    cluster.text(
        root,
        &["cluster", "auth", "add", "bob", "--out", "bob.json"],
    );
    // A write is acknowledged before that sync, but the next one waits for it.
    cluster.text(root, &["cluster", "auth", "add", "cy", "--out", "cy.json"]);
    cluster.kill("one");
    let state = cluster.home.path().join("one");
    let log = std::fs::read_dir(state.join("barn/log"))
        .unwrap()
        .flatten()
        .map(|file| file.path());
    let log = log
        .filter(|path| path.extension().is_some_and(|kind| kind == "wal"))
        .max()
        .unwrap();
    let log = format!("barn/log/{}", log.file_name().unwrap().to_str().unwrap());
    type Damage = fn(&mut Vec<u8>);
    let damages: [(&str, Damage); 8] = [
        (&log, Vec::clear),
        (&log, |bytes| bytes.truncate(bytes.len() / 8)),
        ("barn/state.redb", |bytes| bytes[4096..].fill(7)),
        ("node.json", |bytes| bytes.truncate(9)),
        ("node.json", Vec::clear),
        ("keyring.age", |bytes| *bytes.last_mut().unwrap() ^= 1),
        ("keyring.age", Vec::clear),
        ("node.key", Vec::clear),
    ];
    for (file, damage) in damages {
        let copy = tempfile::tempdir().unwrap();
        assert!(
            Command::new("cp")
                .arg("-r")
                .arg(state.join("."))
                .arg(copy.path())
                .status()
                .unwrap()
                .success()
        );
        let path = copy.path().join(file);
        let mut bytes = std::fs::read(&path).unwrap();
        damage(&mut bytes);
        // An empty one stands for a missing file.
        if bytes.is_empty() {
            std::fs::remove_file(&path).unwrap()
        } else {
            std::fs::write(&path, bytes).unwrap()
        }
        let mut server = cluster.command(
            root,
            &["up", "--listen", "127.0.0.1:0", "--name", "one", "--state"],
        );
        let mut rejected = server
            .arg(copy.path())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let start = Instant::now();
        while rejected.try_wait().unwrap().is_none() && start.elapsed() < Duration::from_secs(20) {
            std::thread::sleep(Duration::from_millis(50));
        }
        let _ = rejected.kill();
        let rejected = rejected.wait_with_output().unwrap();
        let text = errors(&rejected);
        assert!(
            rejected.status.code() == Some(4) && !text.contains("panicked"),
            "{file}: {text}"
        );
    }
    cluster.add("one", root, &["up", "--listen", "127.0.0.1:0"]);
    assert!(
        cluster
            .text(root, &["cluster", "auth", "list"])
            .contains("ada")
    );
}

#[test]
fn three_servers_survive_the_loss_of_any_one() {
    let space = trades();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    let mut used = String::new();
    for name in ["two", "three"] {
        used = cluster.text(root, &["cluster", "join-token"]);
        // The list of processes shows only the name of the file.
        let file = cluster.home.path().join("token");
        std::fs::write(&file, &used).unwrap();
        cluster.add(
            name,
            root,
            &[
                "up",
                "--listen",
                "127.0.0.1:0",
                "--join",
                file.to_str().unwrap(),
            ],
        );
    }
    // A server gets the keys of the cluster, so its token works only once.
    for (name, reason) in [
        ("three", "already has a node"),
        ("seven", "token was already used"),
    ] {
        let rejected = errors(&cluster.attempt(
            root,
            name,
            &["up", "--listen", "127.0.0.1:0", "--join", used.trim()],
        ));
        assert!(rejected.contains(reason), "{rejected}");
    }
    let token = cluster.text(root, &["cluster", "join-token", "--agent", "--herd", "hr"]);
    cluster.add(
        "four",
        root,
        &["cluster", "agent", "--join", token.trim(), "--data", "."],
    );
    // The agent offers its data to all herds, but gets only runs and secrets of this one.
    cluster.wait_for(root, &["cluster", "status"], |status| {
        status
            .lines()
            .any(|line| line.starts_with("four") && line.contains(" hr"))
    });
    cluster.text(root, &["apply", "--wait"]);
    // Nothing starts on a drained node.
    let servers = ["one", "two", "three"];
    servers
        .iter()
        .for_each(|name| drop(cluster.text(root, &["cluster", "drain", name, "--wait"])));
    cluster.text(root, &["runs", "trigger", SCENARIO]);
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains("waiting for a data directory for the herd `finance`")
    });
    servers
        .iter()
        .for_each(|name| drop(cluster.text(root, &["cluster", "drain", name, "--undo"])));
    cluster.wait_for(root, &["runs", "ps"], |text| {
        !text.contains("waiting") && !text.contains("running")
    });
    for round in 0..3 {
        let leader = cluster.leader(root);
        let name = ["one", "two", "three"]
            .into_iter()
            .find(|name| *name == leader)
            .unwrap();
        cluster.kill(name);
        // The first command meets a cluster without a leader.
        cluster.text(root, &["runs", "trigger", SCENARIO, "--wait"]);
        assert_ne!(cluster.leader(root), leader, "round {round}");
        // It comes back with another port.
        cluster.add(name, root, &["up", "--listen", "127.0.0.1:0"]);
    }
    assert_eq!(
        cluster.text(root, &["runs", "--cluster"]).lines().count(),
        1 + 2 + 1 + 3
    );
    // The system still accepts connections for a process that does not go on.
    let leader = cluster.leader(root);
    let signal = |signal: &str| {
        let id = cluster.nodes[leader.as_str()].id().to_string();
        assert!(
            Command::new("kill")
                .args([signal, &id])
                .status()
                .unwrap()
                .success()
        );
    };
    signal("-STOP");
    cluster.text(root, &["runs", "trigger", SCENARIO, "--wait"]);
    signal("-CONT");

    check_rejected_joins_and_removal(&mut cluster, root);
}

fn check_rejected_joins_and_removal(cluster: &mut Cluster, root: &Path) {
    // A join token for agents is not enough to become a server, and nobody can take the place of
    // another node.
    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    let attempt = |name, arguments: &[&str]| errors(&cluster.attempt(root, name, arguments));
    assert!(
        attempt(
            "five",
            &["up", "--listen", "127.0.0.1:0", "--join", token.trim()]
        )
        .contains("the token is for agents")
    );
    assert!(
        attempt("four", &["cluster", "agent", "--join", token.trim()])
            .contains("already has a node")
    );
    cluster.text(root, &["cluster", "remove", "three"]);
    // The certificates of removed nodes are worth nothing.
    cluster.kill("three");
    let mut back = cluster.command(
        root,
        &[
            "up",
            "--listen",
            "127.0.0.1:0",
            "--name",
            "three",
            "--state",
        ],
    );
    let output = back
        .arg(cluster.home.path().join("three"))
        .output()
        .unwrap();
    assert!(
        errors(&output).contains("was removed"),
        "{}",
        errors(&output)
    );
    let rejected = cluster.run(root, &["cluster", "remove", "six"]);
    assert!(
        rejected.status.code() == Some(2) && errors(&rejected).contains("no node"),
        "{}",
        errors(&rejected)
    );
}

#[test]
fn every_example_for_clusters_is_understood() {
    let space = Space::orders().committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    let examples = cluster_examples();
    assert!(examples.len() > 25, "{examples:?}");
    for example in examples {
        space.write("password.txt", "hunter2");
        let (command, input) = example
            .split_once(" < ")
            .unwrap_or((&example, "password.txt"));
        // Each second part is in quotes.
        let parts = command.split(['\'', '"']).enumerate();
        let arguments: Vec<&str> = parts
            .flat_map(|(at, part)| {
                if at % 2 == 0 {
                    part.split_whitespace().collect()
                } else {
                    vec![part]
                }
            })
            .skip(1)
            .collect();
        let input = std::fs::File::open(space.path(input)).unwrap();
        let output = cluster
            .command(root, &arguments)
            .current_dir(root)
            .stdin(input)
            .output()
            .unwrap();
        // Some name things that do not exist here. No example may have a wrong option.
        let text = errors(&output);
        assert!(
            matches!(output.status.code(), Some(0..=4)) && !text.contains("Usage:"),
            "{example}\n{text}"
        );
    }
}

#[test]
fn the_data_of_one_herd_must_lie_apart() {
    let (home, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let own = data.path().join("finance");
    std::fs::create_dir(&own).unwrap();
    let mut command = runi(home.path());
    command
        .args(["up", "--listen", "127.0.0.1:0", "--state"])
        .arg(home.path().join("one"));
    let output = command
        .arg("--data")
        .arg(data.path())
        .arg("--data")
        .arg(format!("finance={}", own.display()))
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(
        errors(&output).contains("which others can use"),
        "{}",
        errors(&output)
    );
}

#[test]
fn without_a_cluster_commands_say_how_to_start_one() {
    let home = tempfile::tempdir().unwrap();
    let output = runi(home.path()).args(["runs", "ps"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(errors(&output).contains("`runi up` to start a local cluster"));
}

#[test]
fn a_revoked_join_token_lets_nobody_join_and_a_new_leader_lists_missing_nodes() {
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    let join = ["cluster", "join", "--agent", token.trim()];
    assert!(cluster.attempt(root, "early", &join).status.success());
    cluster.add_account(root, "ada");
    cluster.expect(
        "ada",
        root,
        &["cluster", "join-token", "--revoke"],
        1,
        "only administrators",
    );
    cluster.text(root, &["cluster", "join-token", "--revoke"]);
    let rejected = cluster.attempt(root, "late", &join);
    assert!(
        !rejected.status.success() && errors(&rejected).contains("was revoked"),
        "{}",
        errors(&rejected)
    );

    cluster.kill("one");
    cluster.add("one", root, &["up", "--listen", "127.0.0.1:0"]);
    let status = cluster.text(root, &["cluster", "status"]);
    assert!(
        status
            .lines()
            .any(|line| line.split_whitespace().take(2).eq(["early", "no"]))
            && !status.contains("late"),
        "{status}"
    );
}
