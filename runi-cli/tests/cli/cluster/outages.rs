//! Runs while the cluster has no leader, and runs whose agent is lost.

use super::blocking_server::BlockingServer;
use super::caller::Caller;
use super::placement::team;
use super::processes::{control_groups, entries, eventually, signal};
use super::{Cluster, SERVER};
use runi_api::v1::{ListRunsRequest, SetSecretRequest};
use serde_json::Value;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The first version of the table that the scenario of a gate writes.
const PUBLISHED: &str = "out/rows/_delta_log/00000000000000000000.json";

impl Cluster {
    /// Starts a server without data, so that it gets no runs. It waits this long for a missing
    /// agent.
    pub(super) fn add_server(&mut self, name: &'static str, timeout: Duration, more: &[&str]) {
        let arguments = [SERVER, more].concat();
        let mut command = self.command(self.home.path(), &arguments);
        command.env("RUNI_TEST_AGENT_TIMEOUT", timeout.as_secs().to_string());
        self.start_node(command, name, &arguments);
    }

    pub(super) fn add_agent(&mut self, name: &'static str, data: &Path) {
        let token = self.text(data, &["cluster", "join-token", "--agent"]);
        self.add(
            name,
            data,
            &[
                "cluster",
                "agent",
                "--join",
                token.trim(),
                "--data",
                data.to_str().unwrap(),
            ],
        );
    }
}

#[test]
fn a_run_outlives_a_long_time_without_a_leader() {
    // An agent needs some seconds to find the next leader.
    let timeout = Duration::from_secs(20);
    let gate = BlockingServer::closed();
    let space = gate.space();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_server("one", timeout, &[]);
    let token = cluster.text(root, &["cluster", "join-token"]);
    cluster.add_server("two", timeout, &["--join", token.trim()]);
    cluster.add_agent("agent", root);
    cluster.text(root, &["apply"]);
    gate.wait_for_run();

    // The leader stays alive, so it could count this time against the agent.
    let follower = cluster.process(if cluster.leader(root) == "one" {
        "two"
    } else {
        "one"
    });
    assert!(signal(follower, "STOP"));
    // This is the length of the outage. A longer one must have the same result.
    std::thread::sleep(timeout + Duration::from_secs(4));
    gate.open();
    eventually("the rows", || space.exists(PUBLISHED).then_some(()));
    assert!(signal(follower, "CONT"));

    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert!(run["state"] == "SUCCEEDED" && run["attempt"] == 1, "{run}");
    let record: Value = serde_json::from_str(run["record"].as_str().unwrap()).unwrap();
    assert_eq!(record["status"], "succeeded");
    // What it has printed meanwhile is not lost.
    let log = cluster.text(root, &["runs", "logs", "copy"]);
    assert!(log.contains("wrote out/rows: 2 rows"), "{log}");
    assert_eq!(space.table("out/rows").len(), 2);
}

#[test]
fn the_run_of_a_lost_agent_is_done_again_with_the_result_of_one() {
    let gate = BlockingServer::closed();
    let space = gate.space();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_server("one", Duration::from_secs(3), &[]);
    cluster.add_agent("first", root);
    cluster.text(root, &["apply"]);
    gate.wait_for_run();

    // The first agent is lost in the middle of the run.
    cluster.kill("first");
    cluster.add_agent("second", root);
    // Until then, the slice still needs its outer process.
    gate.wait_for_run();
    let [outer, _] = cluster.slice("second");

    // The second one is lost when the rows are published, but the cluster does not know this. The
    // agent waits for the outer process.
    assert!(signal(outer, "STOP"));
    gate.open();
    eventually("the rows", || space.exists(PUBLISHED).then_some(()));
    cluster.kill("second");
    signal(outer, "KILL");
    cluster.add_agent("third", root);

    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert!(
        run["state"] == "SUCCEEDED" && run["agent"] == "third",
        "{run}"
    );
    let why = cluster.text(root, &["runs", "why", "copy"]);
    assert!(
        why.contains("the agent `first` was lost") && why.contains("the agent `second` was lost"),
        "{why}"
    );
    assert_eq!(space.table("out/rows").len(), 2);
}

#[test]
fn an_agent_does_not_wait_for_a_server_that_stands_still() {
    let space = team(&[("copy", "memory=500MiB")]);
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_server("one", Duration::from_secs(3), &[]);
    cluster.add_agent("agent", root);
    cluster.kill("agent");
    // The system accepts connections here, as for a process that is paused.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [
        silent.local_addr().unwrap().to_string(),
        cluster.own_credentials().address,
    ];
    runi_cluster::store_server_addresses(&cluster.state("agent"), &addresses).unwrap();
    cluster.add(
        "agent",
        root,
        &["cluster", "agent", "--data", root.to_str().unwrap()],
    );
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("succeeded"));
}

#[test]
fn a_lost_agent_is_noticed_while_other_things_change() {
    let gate = BlockingServer::closed();
    let space = gate.space();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_server("one", Duration::from_secs(3), &[]);
    cluster.add_agent("agent", root);
    cluster.text(root, &["apply"]);
    gate.wait_for_run();
    cluster.kill("agent");
    // Commands start too slowly to leave no second without a change.
    let caller = Caller::new(cluster.session(), vec![cluster.own_credentials().address]);
    let secret = SetSecretRequest {
        herd: "team".to_owned(),
        name: "other".to_owned(),
        value: vec![7].into(),
        ..SetSecretRequest::default()
    };
    eventually("the loss of the agent", || {
        caller.call(async |client| client.set_secret(secret.clone()).await);
        let run = caller
            .call(async |client| client.list_runs(ListRunsRequest::default()).await)
            .runs
            .remove(0);
        run.events
            .iter()
            .any(|event| event.message.contains("the agent `agent` was lost"))
            .then_some(())
    });
}

#[test]
fn an_agent_removes_what_it_has_left_when_it_was_killed() {
    let gate = BlockingServer::closed();
    let space = gate.space();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_server("one", Duration::from_secs(60), &[]);
    cluster.add_agent("agent", root);
    cluster.text(root, &["apply"]);
    gate.wait_for_run();
    cluster.kill("agent");
    cluster.add_agent("agent", root);
    gate.open();
    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert_eq!(
        entries(&cluster.state("agent").join("agent/artifacts")),
        Vec::<PathBuf>::new()
    );
    let is_left = |group: &PathBuf| {
        group
            .to_string_lossy()
            .contains(run["id"].as_str().unwrap())
    };
    eventually("the removal of its groups", || {
        (!control_groups().iter().any(is_left)).then_some(())
    });
}
