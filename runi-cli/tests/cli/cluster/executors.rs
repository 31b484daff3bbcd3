//! The executors of a scenario with `@resources(executors=N)` run in slices.

use super::placement::team;
use super::processes::{children_of, entries, eventually, signal};
use super::runs::endless;
use super::{Cluster, SERVER, errors};
use crate::support::Space;
use serde_json::Value;
use std::path::Path;

const RESOURCES: &str = "as rows\n  @resources(executors=2, cpu=0.3, memory=600MiB)\n";

/// Sums rows by name, and quarantines one.
fn totals() -> Space {
    let rows: String = (0..500)
        .map(|id| format!("{id},name {}\n", id % 7))
        .collect();
    let step = "When they are added up\n  @step(name=Sum)\n    \
        @do select sum(id) as id, name from rows group by name order by name\n\n  \
        Then all are written";

    Space::rows_with(
        format!("id,name\nx,invalid\n{rows}"),
        &[("as rows\n", RESOURCES), ("Then all are written", step)],
    )
}

/// The server `one` and the agent `two`, which share `root` and can reach each other.
fn two_nodes(root: &Path) -> Cluster {
    server_and_agent(root, "two", &[])
}

/// Makes nodes unreachable for each other, so that a run which spans them waits for its executors.
const WRONG_ADDRESS: &[&str] = &["--executor-address", "127.0.0.1:1"];

/// The server `one` and an agent, which share `root`. The driver of a run is placed on the node whose
/// name sorts first.
fn server_and_agent(root: &Path, name: &'static str, options: &[&str]) -> Cluster {
    let mut node = vec![
        "--data",
        root.to_str().unwrap(),
        "--executor-listen",
        "127.0.0.1:0",
    ];
    node.extend(options);
    let mut cluster = Cluster::new();

    let arguments = [SERVER, node.as_slice()].concat();
    let mut command = cluster.command(root, &arguments);
    command.env("RUNI_TEST_AGENT_TIMEOUT", "2");
    cluster.start_node(command, "one", &arguments);

    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    let agent = ["cluster", "agent", "--join", token.trim()];
    cluster.add(name, root, &[agent.as_slice(), node.as_slice()].concat());
    cluster.wait_for(root, &["cluster", "status"], |status| {
        status.matches("all herds").count() == 2
    });
    cluster
}

/// Waits for an executor's slice on a node, and returns the process inside.
fn executor(cluster: &Cluster, node: &str) -> u32 {
    let is_executor = |process: &u32| {
        std::fs::read_to_string(format!("/proc/{process}/mountinfo"))
            .is_ok_and(|mounts| mounts.contains(" /spills ") && !mounts.contains(" /proc "))
    };
    eventually("an executor", || {
        let outer = children_of(cluster.process(node));
        outer.into_iter().flat_map(children_of).find(is_executor)
    })
}

/// Whether a task is running below `directory`. Its shuffle file is empty until it has a result.
fn has_running_task(directory: &Path) -> bool {
    entries(directory).iter().any(|path| {
        let is_shuffle_file = path.extension().is_some_and(|it| it == "arrow");
        let is_empty = path.metadata().is_ok_and(|file| file.len() == 0);
        (is_shuffle_file && is_empty) || has_running_task(path)
    })
}

/// Fails unless the outputs are those of a local run of [`totals`].
fn assert_equals_local_run(space: &Space) {
    let local = totals();
    local.runi(&["run"]).exits(0);
    assert!(local.records()[0]["distribution"].is_null());

    assert_eq!(space.text("out/rows.csv"), local.text("out/rows.csv"));
    assert_eq!(space.json_lines("out/bad.jsonl").len(), 1);
}

/// Waits until a node has neither slices nor files of executors.
fn wait_until_clean(cluster: &Cluster, node: &str) {
    let directory = cluster.state(node).join("agent");
    eventually("the end of all slices", || {
        let is_clean = children_of(cluster.process(node)).is_empty()
            && entries(&directory).iter().all(|path| path.is_dir())
            && entries(&directory.join("executors")).is_empty();
        is_clean.then_some(())
    });
}

#[test]
fn a_run_on_two_agents_equals_a_local_run() {
    let space = totals().committed();
    let root = space.root();
    let cluster = two_nodes(root);
    cluster.text(root, &["apply", "--wait"]);
    assert_equals_local_run(&space);

    let why = cluster.text(root, &["runs", "why", "copy-rows"]);
    assert!(why.contains("with executors on `one`, `two`"), "{why}");

    let run = cluster.ended_run(root).unwrap();
    let record: Value = serde_json::from_str(run["record"].as_str().unwrap()).unwrap();
    assert_eq!(record["distribution"]["executor_count"], 2, "{record}");
    let slices = run["usage"][0]["slices"].as_array().unwrap();
    let names: Vec<_> = slices.iter().map(|slice| slice["step"].as_str()).collect();
    assert_eq!(names, [None, Some("(executor 1)"), Some("(executor 2)")]);

    wait_until_clean(&cluster, "one");
    wait_until_clean(&cluster, "two");
}

#[test]
fn a_killed_executor_and_one_on_a_lost_node_are_replaced() {
    let space = totals().committed();
    let root = space.root();
    let mut cluster = server_and_agent(root, "two", WRONG_ADDRESS);
    cluster.text(root, &["apply"]);

    assert!(signal(executor(&cluster, "one"), "KILL"));
    cluster.wait_for(root, &["runs", "why", "copy-rows"], |why| {
        why.contains("on `one` failed: killed by signal SIGKILL; restarting it")
    });
    cluster.kill("two");

    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert!(
        run["attempt"] == 1 && run["usage"][0]["cause"] == "success",
        "{run}"
    );
    let why = cluster.text(root, &["runs", "why", "copy-rows"]);
    assert!(why.contains("`two` was lost; moving executor"), "{why}");
    let audit = cluster.text(root, &["cluster", "audit"]);
    assert!(audit.contains("with moved executors"), "{audit}");
    assert_equals_local_run(&space);
}

#[test]
fn an_executor_that_keeps_failing_moves_to_another_node() {
    let space = totals().committed();
    let root = space.root();
    let cluster = two_nodes(root);

    // `two` cannot create the work directory for its executor.
    std::fs::write(cluster.state("two").join("agent/executors"), "").unwrap();
    cluster.text(root, &["apply", "--wait"]);

    let why = cluster.text(root, &["runs", "why", "copy-rows"]);
    assert!(
        why.contains("on `two` failed: cannot create")
            && why.contains("`two` has given up; moving executor 1 to `one`"),
        "{why}"
    );
    let run = cluster.ended_run(root).unwrap();
    let slices = run["usage"][0]["slices"].as_array().unwrap();
    let moved = slices.iter().filter(|it| it["step"] == "(executor 1)");
    assert!(run["attempt"] == 1 && moved.count() == 2, "{run}");
    assert_equals_local_run(&space);
}

/// The number of rows that the commits of a Delta table have added.
fn appended_rows(table: &Path) -> u64 {
    let mut rows = 0;
    for commit in entries(&table.join("_delta_log")) {
        if commit.extension().is_none_or(|it| it != "json") {
            continue;
        }
        for line in std::fs::read_to_string(commit).unwrap().lines() {
            let action: Value = serde_json::from_str(line).unwrap();
            if let Some(statistics) = action["add"]["stats"].as_str() {
                let statistics: Value = serde_json::from_str(statistics).unwrap();
                rows += statistics["numRecords"].as_u64().unwrap();
            }
        }
    }
    rows
}

#[test]
fn a_run_whose_driver_is_lost_starts_again_without_its_old_executors() {
    let space = totals();
    let sink = "type=delta, path=\"out/rows\", mode=append";
    space.replace("features/copy.dsl", "type=csv, path=\"out/rows.csv\"", sink);
    let space = space.committed();
    let root = space.root();
    let mut cluster = server_and_agent(root, "driver", WRONG_ADDRESS);
    cluster.text(root, &["apply"]);

    // This executor would keep trying to join its lost driver.
    executor(&cluster, "one");
    executor(&cluster, "driver");
    cluster.kill("driver");

    let run = eventually("the end of the run", || cluster.ended_run(root));
    let usages = run["usage"].as_array().unwrap();
    let attempts: Vec<_> = usages
        .iter()
        .map(|usage| [&usage["agent"], &usage["cause"]].map(|it| it.as_str().unwrap()))
        .collect();
    assert_eq!(attempts, [["driver", "lost"], ["one", "success"]], "{run}");
    assert_eq!(appended_rows(&root.join("out/rows")), 7);
    wait_until_clean(&cluster, "one");
}

#[test]
fn an_executor_that_is_killed_or_frozen_during_a_task_is_restarted() {
    let space = endless();
    let root = space.root();
    let resources = RESOURCES.replace("executors=2", "executors=1");
    space.replace("features/copy.dsl", "as rows\n", &resources);

    let mut cluster = Cluster::new();
    let mut command = cluster.command(root, SERVER);
    command.env("RUNI_TEST_EXECUTOR_SILENCE", "5");
    cluster.start_node(command, "one", SERVER);
    cluster.text(root, &["apply"]);

    // The query never ends, so the replacement only has a task if the driver repeats one.
    let directory = cluster.state("one").join("agent/executors");
    let mut process = executor(&cluster, "one");
    for (name, reason) in [
        ("KILL", "killed by signal SIGKILL; restarting it"),
        ("STOP", "it has stopped responding; restarting it"),
    ] {
        eventually("a task", || has_running_task(&directory).then_some(()));
        assert!(signal(process, name));

        cluster.wait_for(root, &["runs", "why", "copy-rows"], |why| {
            why.contains(reason)
        });
        process = eventually("a new executor", || {
            Some(executor(&cluster, "one")).filter(|new| *new != process)
        });
    }

    cluster.text(root, &["runs", "cancel", "copy-rows"]);
    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert_eq!(run["attempt"], 1, "{run}");
    wait_until_clean(&cluster, "one");
}

#[test]
fn cancelling_a_run_ends_all_of_its_executors() {
    let space = endless();
    let root = space.root();
    space.replace("features/copy.dsl", "as rows\n", RESOURCES);
    let cluster = two_nodes(root);
    cluster.text(root, &["apply"]);

    // Even an executor that does not respond to its driver must end.
    executor(&cluster, "one");
    assert!(signal(executor(&cluster, "two"), "STOP"));
    let listed = cluster.text(root, &["runs", "ps"]);
    assert!(listed.contains("with executors on"), "{listed}");

    cluster.text(root, &["runs", "cancel", "copy-rows"]);
    let run = eventually("the end of the run", || cluster.ended_run(root));
    assert_eq!(run["usage"][0]["cause"], "cancelled", "{run}");
    wait_until_clean(&cluster, "one");
    wait_until_clean(&cluster, "two");
}

#[test]
fn executors_count_toward_the_quota_of_their_herd() {
    let space = team(&[
        (
            "first",
            "executors=1, cpu=0.5, memory=500MiB, priority=high",
        ),
        ("second", "executors=1, cpu=0.5, memory=500MiB"),
    ]);
    let root = space.root();
    // These slices share the network of their node, unlike those of the other tests.
    let set_quota = |memory: &str| {
        let herd = "name = \"team\"\n[isolation]\nnetwork = true\n[quotas]\n";
        space.write("herds/team.herd", format!("{herd}memory = \"{memory}\"\n"));
    };

    set_quota("999MiB");
    let cluster = Cluster::start(root);
    let rejected = cluster.run(root, &["apply"]);
    assert!(errors(&rejected).contains("E0123"), "{rejected:?}");

    // Two drivers would fit, but not with their executors.
    set_quota("1500MiB");
    cluster.text(root, &["apply", "--wait"]);
    let why = cluster.text(root, &["runs", "why", "second"]);
    assert!(why.contains("would exceed its quota"), "{why}");
    assert_eq!(space.text("out/second.csv"), "id\n1\n");
}
