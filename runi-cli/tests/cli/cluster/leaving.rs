//! Nodes that join and leave.

use super::runs::endless;
use super::{Cluster, SERVER, TIMEOUT, errors};
use crate::support::Space;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

impl Cluster {
    /// A command on a node where nobody has credentials.
    fn on(&self, name: &str, directory: &Path, arguments: &[&str]) -> Command {
        let mut command = self.command(directory, arguments);
        command
            .arg("--state")
            .arg(self.state(name))
            .env("XDG_STATE_HOME", self.home.path().join("nobody"));
        command
    }

    /// Waits until the process of a node has ended without an error.
    pub(super) fn wait_for_end(&mut self, name: &str) {
        let start = Instant::now();
        while self
            .nodes
            .get_mut(name)
            .unwrap()
            .try_wait()
            .unwrap()
            .is_none()
        {
            assert!(start.elapsed() < TIMEOUT, "`{name}` goes on");
            std::thread::sleep(Duration::from_millis(50));
        }
        assert!(
            self.nodes.remove(name).unwrap().wait().unwrap().success(),
            "{name}"
        );
    }
}

#[test]
fn the_leader_leaves_without_its_keys_and_can_join_again() {
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.store_secret(root, "team/before");
    let leader = cluster.leader(root);
    let name = ["one", "two", "three"]
        .into_iter()
        .find(|name| *name == leader)
        .unwrap();
    let left = cluster
        .on(name, root, &["cluster", "leave"])
        .output()
        .unwrap();
    assert!(left.status.success(), "{}", errors(&left));
    cluster.wait_for_end(name);
    assert!(!cluster.addresses(root).contains_key(name));
    cluster.store_secret(root, "team/after");
    for file in ["secrets.key", "ca.key", "barn"] {
        assert!(!cluster.state(name).join(file).exists(), "{file}");
    }
    // A service that starts it again must not found a cluster of its own.
    let rejected = cluster.on(name, root, SERVER).output().unwrap();
    assert!(
        errors(&rejected).contains("has left"),
        "{}",
        errors(&rejected)
    );

    let token = cluster.text(root, &["cluster", "join-token"]);
    let join = |cluster: &Cluster| {
        cluster
            .on(
                name,
                root,
                &["cluster", "join", token.trim(), "--name", name],
            )
            .output()
            .unwrap()
    };
    let joined = join(&cluster);
    assert!(joined.status.success(), "{}", errors(&joined));
    assert!(errors(&join(&cluster)).contains("runi cluster leave"));
    cluster.add(name, root, SERVER);
    assert_eq!(cluster.addresses(root).len(), 3);
}

#[test]
fn a_server_stays_while_the_others_need_it() {
    let space = Space::empty();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.kill("three");
    // The leader has not noticed this yet.
    let rejected = cluster
        .on("two", root, &["cluster", "leave"])
        .output()
        .unwrap();
    assert!(
        errors(&rejected).contains("would lose the quorum"),
        "{}",
        errors(&rejected)
    );
    assert!(
        !cluster
            .text(root, &["cluster", "status"])
            .contains("drained")
    );

    cluster.text(root, &["cluster", "remove", "three"]);
    let left = cluster
        .on("two", root, &["cluster", "leave"])
        .output()
        .unwrap();
    assert!(left.status.success(), "{}", errors(&left));
    let rejected = cluster
        .on("one", root, &["cluster", "leave"])
        .output()
        .unwrap();
    assert!(
        errors(&rejected).contains("the only server"),
        "{}",
        errors(&rejected)
    );
    cluster.store_secret(root, "team/after");
}

#[test]
fn an_agent_leaves_after_its_runs() {
    let space = endless();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["cluster", "drain", "one"]);
    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    assert!(
        cluster
            .on(
                "two",
                root,
                &["cluster", "join", "--agent", token.trim(), "--name", "two"]
            )
            .output()
            .unwrap()
            .status
            .success()
    );
    let impostor = cluster
        .on(
            "evil",
            root,
            &["cluster", "join", "--agent", token.trim(), "--name", "two"],
        )
        .output()
        .unwrap();
    assert!(
        errors(&impostor).contains("already has a node `two`"),
        "{}",
        errors(&impostor)
    );
    cluster.add(
        "two",
        root,
        &["cluster", "agent", "--data", root.to_str().unwrap()],
    );
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("running"));
    let mut leave = cluster
        .on("two", root, &["cluster", "leave"])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(leave.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.any(|line| line.contains("1 run")));
    assert!(cluster.text(root, &["runs", "ps"]).contains("running"));
    cluster.text(root, &["runs", "cancel", "copy-rows"]);
    assert!(leave.wait().unwrap().success());
    cluster.wait_for_end("two");
    assert!(
        cluster
            .text(root, &["cluster", "audit"])
            .contains("`two` removed the node `two`")
    );
}

#[test]
fn a_removed_server_stops_without_hearing_from_the_cluster() {
    let space = Space::empty();
    let mut cluster = Cluster::new();
    cluster.add_three(space.root());

    std::fs::write(cluster.state("three").join("leaving"), "removed").unwrap();

    cluster.wait_for_end("three");
}
