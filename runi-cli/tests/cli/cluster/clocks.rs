//! Nodes whose clocks are wrong.

use super::placement::team;
use super::sandbox::in_sandbox;
use super::{Cluster, SERVER};
use crate::clocks::{Clocks, MINUTE};

/// In seconds.
pub(super) const DAY: i64 = 24 * 60 * MINUTE;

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
