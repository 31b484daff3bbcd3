//! Nodes whose clocks are wrong.

use super::placement::team;
use super::sandbox::in_sandbox;
use super::{Cluster, SERVER};
use crate::support::skip;
use std::path::{Path, PathBuf};
use std::process::Command;

/// In seconds.
pub(super) const MINUTE: i64 = 60;
pub(super) const DAY: i64 = 24 * 60 * MINUTE;

/// The wall clocks of nodes, which libfaketime changes. Monotonic clocks stay as they are, and so
/// do the clocks in slices. A killed process leaves files in `/dev/shm`, so this needs a sandbox.
pub(super) struct Clocks {
    library: String,
    directory: PathBuf,
}

impl Clocks {
    /// Without the program `faketime`, this says that the test is skipped.
    pub(super) fn new(directory: &Path) -> Option<Self> {
        let Ok(output) = Command::new("faketime")
            .args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
            .output()
        else {
            skip("clocks can only jump with the program `faketime`");
            return None;
        };
        assert!(output.status.success(), "{output:?}");
        Some(Self {
            library: String::from_utf8(output.stdout).unwrap().trim().to_owned(),
            directory: directory.to_owned(),
        })
    }

    fn file(&self, node: &str) -> PathBuf {
        self.directory.join(format!("{node}.clock"))
    }

    /// From now on, the clock of a node is this number of seconds ahead.
    pub(super) fn set(&self, node: &str, seconds: i64) {
        let next = self.directory.join("next.clock");
        std::fs::write(&next, format!("{seconds:+}\n")).unwrap();
        std::fs::rename(next, self.file(node)).unwrap();
    }

    /// Lets a command use the clock of a node.
    pub(super) fn attach(&self, node: &str, command: &mut Command) {
        if !self.file(node).exists() {
            self.set(node, 0);
        }
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", self.file(node));
        command.envs(
            [
                "FAKETIME_NO_CACHE",
                "FAKETIME_DONT_FAKE_MONOTONIC",
                "NO_FAKE_STAT",
            ]
            .map(|name| (name, "1")),
        );
    }
}

impl Cluster {
    /// Starts the server `one` without data. Its clock is this number of seconds ahead.
    fn add_with_clock(&mut self, clocks: &Clocks, seconds: i64) {
        let mut command = self.command(self.home.path(), SERVER);
        clocks.set("one", seconds);
        clocks.attach("one", &mut command);
        self.start_node(command, "one", SERVER);
    }
}

#[test]
fn certificates_count_although_clocks_differ_by_days() {
    in_sandbox("certificates_count_although_clocks_differ_by_days", || {
        let space = team(&[("copy", "memory=500MiB")]);
        let root = space.root();
        let mut cluster = Cluster::new();
        let Some(clocks) = Clocks::new(cluster.home.path()) else {
            return;
        };
        cluster.add_with_clock(&clocks, 5 * DAY);
        let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
        cluster.add(
            "agent",
            root,
            &[
                "cluster",
                "agent",
                "--join",
                token.trim(),
                "--data",
                root.to_str().unwrap(),
            ],
        );
        cluster.text(root, &["apply", "--wait"]);
        // The agent still has the certificate from the future.
        clocks.set("one", -5 * DAY);
        cluster.kill("agent");
        cluster.add(
            "agent",
            root,
            &["cluster", "agent", "--data", root.to_str().unwrap()],
        );
        cluster.text(root, &["runs", "trigger"]);
        cluster.wait_for(root, &["runs", "ps"], |text| text.contains("succeeded"));
    });
}

#[test]
fn versions_keep_their_order_when_the_clock_is_set_back() {
    in_sandbox(
        "versions_keep_their_order_when_the_clock_is_set_back",
        || {
            let space = team(&[("copy", "memory=500MiB")]);
            let root = space.root();
            let mut cluster = Cluster::new();
            let Some(clocks) = Clocks::new(cluster.home.path()) else {
                return;
            };
            // No node has data yet, so the runs of both versions wait.
            cluster.add_with_clock(&clocks, 30 * MINUTE);
            cluster.text(root, &["apply"]);
            cluster.kill("one");
            cluster.add_with_clock(&clocks, 0);
            space.replace("features/all.dsl", "out/copy.csv", "out/second.csv");
            cluster.text(root, &["apply"]);

            let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
            cluster.add(
                "agent",
                root,
                &[
                    "cluster",
                    "agent",
                    "--join",
                    token.trim(),
                    "--data",
                    root.to_str().unwrap(),
                ],
            );
            cluster.wait_for(root, &["runs", "--cluster"], |text| {
                text.contains("succeeded")
            });
            assert!(space.exists("out/second.csv") && !space.exists("out/copy.csv"));
            cluster.text(root, &["cluster", "rollback", "--wait"]);
            assert!(space.exists("out/copy.csv"));
        },
    );
}

#[test]
fn a_token_is_valid_again_after_a_short_jump_ahead() {
    in_sandbox("a_token_is_valid_again_after_a_short_jump_ahead", || {
        let mut cluster = Cluster::new();
        let home = cluster.home.path().to_owned();
        let Some(clocks) = Clocks::new(&home) else {
            return;
        };
        cluster.add_with_clock(&clocks, 0);
        cluster.text(
            &home,
            &[
                "cluster",
                "auth",
                "token",
                "--for",
                "1h",
                "--out",
                cluster.account("script").to_str().unwrap(),
            ],
        );
        clocks.set("one", 2 * DAY);
        cluster.expect("script", &home, &["runs", "ps"], 4, "expired");
        // The leader looks for expired leases each second.
        std::thread::sleep(std::time::Duration::from_secs(3));
        clocks.set("one", 0);
        cluster.expect("script", &home, &["runs", "ps"], 0, "");
    });
}
