//! Schedules while the leader changes.

use super::clocks::{Clocks, MINUTE};
use super::placement::team;
use super::processes::{eventually, signal};
use super::sandbox::in_sandbox;
use super::usage::sum;
use super::{Cluster, SERVER};
use crate::support::Space;
use prost_types::Timestamp;
use serde_json::Value;
use std::path::Path;
use std::time::SystemTime;

const HOUR: i64 = 60 * MINUTE;
const SERVERS: [&str; 3] = ["one", "two", "three"];

/// `cancels` and `skips`, which have these overlap policies.
fn hourly_scenarios() -> Space {
    let space = team(&[("cancels", "memory=500MiB"), ("skips", "memory=500MiB")]);
    for (name, overlap) in [("cancels", "cancel"), ("skips", "skip")] {
        let title = format!("Scenario: {name}\n");
        space.replace(
            "features/all.dsl",
            &title,
            &format!("{title}  @schedule(\"0 * * * *\", overlap={overlap}, late=1m)\n"),
        );
    }
    space.write(
        "herds/team.herd",
        "name = \"team\"\n[roles]\nreader = [\"@rita\"]\n",
    );
    space
}

#[test]
fn each_time_gets_one_run_while_two_servers_believe_that_they_lead() {
    in_sandbox(
        "each_time_gets_one_run_while_two_servers_believe_that_they_lead",
        || {
            let space = hourly_scenarios();
            let root = space.root();
            let mut cluster = Cluster::new();
            let Some(clocks) = Clocks::new(cluster.home.path()) else {
                return;
            };
            let now = || Timestamp::from(SystemTime::now()).seconds;
            let first = (now() / HOUR + 1) * HOUR;
            let set = |hour: i64| {
                SERVERS
                    .iter()
                    .for_each(|name| clocks.set(name, first + hour * HOUR + 5 * MINUTE - now()))
            };
            set(0);
            for name in SERVERS {
                // The taint keeps the runs waiting.
                let mut command = cluster.command(root, &[SERVER, &["--taint", "idle"]].concat());
                if name != "one" {
                    command.args([
                        "--join",
                        cluster.text(root, &["cluster", "join-token"]).trim(),
                    ]);
                }
                clocks.attach(name, &mut command);
                cluster.start_node(command, name, SERVER);
            }
            cluster.wait_for(root, &["cluster", "status"], |status| {
                !status.contains("server, unreachable")
            });
            let addresses = cluster.addresses(root);
            let others = |not: &str| {
                Vec::from_iter(
                    addresses
                        .iter()
                        .filter(|(name, _)| *name != not)
                        .map(|(_, address)| address.clone()),
                )
            };
            let wait_for_next = |cluster: &Cluster, hour: i64| {
                let next = Timestamp {
                    seconds: first + hour * HOUR,
                    nanos: 0,
                }
                .to_string();
                cluster.wait_for(
                    root,
                    &["runs", "ps", "--schedules", "--format", "json"],
                    |text| text.matches(&next).count() == 2,
                );
            };
            // A time would wait for the runs of `runi apply`.
            cluster.text(root, &["apply"]);
            ["cancels", "skips"]
                .iter()
                .for_each(|name| drop(cluster.text(root, &["runs", "cancel", name])));
            cluster.add_account(root, "rita");
            // An access token would expire when the clocks advance by an hour.
            cluster.narrow("rita", root, "browser", &["--for", "8h"]);
            wait_for_next(&cluster, 1);
            assert!(
                !cluster
                    .page("browser", "")
                    .1
                    .contains("late for its schedule")
            );
            set(1);
            wait_for_next(&cluster, 2);
            let page = cluster.page("browser", "").1;
            assert!(
                page.contains("<b>2</b> Stale") && page.contains("late for its schedule"),
                "{page}"
            );

            // The leader sleeps through an election and a time. When it wakes up, the next time is
            // due for it and for its successor.
            let sleeper = cluster.leader(root);
            cluster.use_addresses(&others(&sleeper));
            assert!(signal(cluster.process(&sleeper), "STOP"));
            set(2);
            cluster.wait_for_leader(root, &sleeper);
            wait_for_next(&cluster, 3);
            set(3);
            assert!(signal(cluster.process(&sleeper), "CONT"));
            wait_for_next(&cluster, 4);

            // The successor dies while a time is due.
            cluster.wait_for(root, &["cluster", "status"], |status| {
                !status.contains("server, unreachable")
            });
            let successor = cluster.leader(root);
            cluster.use_addresses(&others(&successor));
            set(4);
            cluster.kill(&successor);
            cluster.wait_for_leader(root, &successor);
            wait_for_next(&cluster, 5);

            check_each_tick_has_one_run(&cluster, root, first);
        },
    );
}

fn check_each_tick_has_one_run(cluster: &Cluster, root: &Path, first: i64) {
    let scheduled = |scenario: &str| {
        let runs: Vec<Value> = serde_json::from_str(
            &cluster.text(root, &["runs", "--cluster", scenario, "--format", "json"]),
        )
        .unwrap();
        let mut runs = Vec::from_iter(
            runs.into_iter()
                .filter(|run| run["startedBy"] == "its schedule"),
        );
        runs.sort_by(|a, b| a["id"].as_str().cmp(&b["id"].as_str()));
        runs
    };
    let (cancels, skips) = (scheduled("cancels"), scheduled("skips"));
    let each = |runs: &[Value], field: &str| {
        Vec::from_iter(
            runs.iter()
                .map(|run| run[field].as_str().unwrap().to_owned()),
        )
    };
    assert_eq!(
        each(&cancels, "due"),
        [1, 2, 3, 4].map(|hour| Timestamp {
            seconds: first + hour * HOUR,
            nanos: 0
        }
        .to_string())
    );
    assert_eq!(
        each(&cancels, "state"),
        ["CANCELLED", "CANCELLED", "CANCELLED", "WAITING"]
    );
    assert_eq!(
        each(&skips, "state"),
        ["WAITING", "SKIPPED", "SKIPPED", "SKIPPED"]
    );
    // Each end is counted once, also those of the two runs of `runi apply`. The server that answers
    // may be a moment behind.
    eventually("the counts", || {
        let metrics =
            Some(cluster.metrics()).filter(|metrics| metrics.contains("runi_runs_total"))?;
        let count = |state: &str| {
            sum(
                &metrics,
                &["runi_runs_total", &format!("state=\"{state}\"")],
            )
        };
        (["cancelled", "skipped"].map(count) == [5.0, 3.0]).then_some(())
    });
}
