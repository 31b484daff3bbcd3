//! A step with `executors=` runs on several agents.

use super::Cluster;
use super::processes::{children_of, control_groups, entries, eventually, signal};
use crate::support::Space;
use runi_api::v1::agents_client::AgentsClient;
use runi_api::v1::{GetExecutorRequest, Peer};
use serde_json::{Value, json};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const AGENTS: [&str; 2] = ["two", "three"];

/// Compares each two rows of the same name. That is quick for a few rows, and takes hours for many.
fn pairs() -> Space {
    let step = "@resources(cpu=0.5, memory=500MiB)\n  When they are compared\n  @step(name=Pairs)\n    @do select sum(a.id * b.id) as id, a.name from rows a join rows b \
                on a.name = b.name and md5(concat(a.id, b.id)) <> '' group by a.name order by a.name\n    \
                @resources(executors=2, cpu=0.25, memory=600MiB)\n\n  Then all are written";
    Space::rows_with(rows(100), &[("Then all are written", step)]).committed()
}

fn rows(count: usize) -> String {
    format!(
        "id,name\n{}",
        (0..count)
            .map(|id| format!("{id},n{}\n", id % 16))
            .collect::<String>()
    )
}

/// Waits until the executor of a machine has got a task. The run has read all of its rows by then.
fn busy_executor(cluster: &Cluster, machine: &str) -> u32 {
    let is_step = |thread: &std::path::PathBuf| {
        std::fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "step\n")
    };
    let is_busy = |process: &u32| {
        entries(Path::new(&format!("/proc/{process}/task")))
            .iter()
            .any(is_step)
    };
    eventually("a busy executor", || {
        children_of(cluster.process(machine))
            .into_iter()
            .flat_map(children_of)
            .find(is_busy)
    })
}

fn ended(cluster: &Cluster, root: &Path) -> Value {
    eventually("the end of the run", || cluster.ended_run(root))
}

fn has_nothing_left(cluster: &Cluster, machine: &str) -> bool {
    let directory = cluster.state(machine).join("agent");
    let has_no_files = entries(&directory).iter().all(|path| path.is_dir())
        && entries(&directory.join("artifacts")).is_empty();
    has_no_files && children_of(cluster.process(machine)).is_empty()
}

/// While a run has executors on `two` and `three`, both try to get at the one on `two` without the agent of the run.
async fn intrude(cluster: &Cluster, root: &Path) {
    let listed: Value =
        serde_json::from_str(&cluster.text(root, &["ps", "--format", "json"])).unwrap();
    let run = &listed[0]["lastRun"];
    let id = run["id"].as_str().unwrap();
    let number = run["executors"]
        .as_array()
        .unwrap()
        .iter()
        .position(|executor| executor["agent"] == "two")
        .unwrap() as u32;
    let serial = |name| {
        let machine: Value = serde_json::from_slice(
            &std::fs::read(cluster.state(name).join("machine.json")).unwrap(),
        )
        .unwrap();
        machine["serial"].as_str().unwrap().to_owned()
    };
    let identity = async |name| {
        runi_cluster::join_as_agent(&cluster.state(name), name, None)
            .await
            .unwrap()
    };
    for (host, asker, attempt, is_allowed) in [
        ("two", "one", 1, true),
        ("two", "three", 1, false),
        ("three", "one", 1, false),
        ("two", "one", 2, false),
    ] {
        let (identity, members) = identity(host).await;
        let request = GetExecutorRequest {
            run: id.to_owned(),
            attempt,
            executor: number,
            asked_by: serial(asker),
        };
        let answer = AgentsClient::new(identity.channel(&members[0]).unwrap())
            .get_executor(request)
            .await;
        assert_eq!(
            answer.err().map(|status| status.code()),
            (!is_allowed).then_some(tonic::Code::FailedPrecondition),
            "{host}, {asker}"
        );
    }
    let address = eventually("the address", || {
        let log = std::fs::read_to_string(cluster.home.path().join("two.log"))
            .ok()
            .filter(|log| log.contains("Ready"))?;
        Some(
            log.split_once("executors of other machines at ")?
                .1
                .split_whitespace()
                .next()?
                .to_owned(),
        )
    });
    let executor = json!({ "run": id, "attempt": 1, "number": number });
    for hello in [
        json!({ "Rows": { "executor": executor } }),
        json!({ "Hold": { "executor": executor, "version": "" } }),
    ] {
        let mut link = identity("three")
            .await
            .0
            .call_agent(&Peer {
                address: address.clone(),
                serial: serial("two"),
            })
            .await
            .unwrap();
        let (hello, mut answer) = (hello.to_string(), Vec::new());
        // An executor would answer the empty task with an error, and its agent would object to the version.
        link.write_all(
            &[
                &(hello.len() as u16).to_be_bytes(),
                hello.as_bytes(),
                &[0; 8],
            ]
            .concat(),
        )
        .await
        .unwrap();
        link.flush().await.unwrap();
        let _ = link.read_to_end(&mut answer).await;
        assert_eq!(String::from_utf8_lossy(&answer), "", "{hello}");
    }
}

#[test]
fn several_agents_give_the_rows_of_one_machine_also_if_one_is_lost() {
    let space = pairs();
    let root = space.root();
    space.runi(&["run"]).exits(0);
    let expected = space.text("out/rows.csv");
    assert_eq!(expected.lines().count(), 1 + 16);
    let remove_output = || std::fs::remove_file(root.join("out/rows.csv")).unwrap();
    remove_output();

    // One machine needs no address.
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    assert_eq!(space.text("out/rows.csv"), expected);
    assert!(
        cluster
            .text(root, &["why", "copy-rows"])
            .contains("runs on `one`, with executors on `one`\n")
    );
    remove_output();

    // The other agents have none of the files.
    let empty = tempfile::tempdir().unwrap();
    let agent = [
        "agent",
        "--data",
        empty.path().to_str().unwrap(),
        "--executors",
        "127.0.0.1:0",
    ];
    for name in AGENTS {
        let token = cluster.text(root, &["cluster", "token", "--agent"]);
        cluster.add(
            name,
            root,
            &[&agent[..], &["--join", token.trim()]].concat(),
        );
    }
    let wait_for_all = |cluster: &Cluster| {
        cluster.wait_for(root, &["cluster", "status"], |status| {
            status.matches("all herds").count() == 3
        })
    };
    wait_for_all(&cluster);
    cluster.text(root, &["trigger", "--wait"]);
    assert_eq!(space.text("out/rows.csv"), expected);
    assert!(
        cluster
            .text(root, &["why", "copy-rows"])
            .contains("runs on `one`, with executors on `three`, `two`\n")
    );
    let run = ended(&cluster, root);
    assert_eq!(
        run["usage"][0]["slices"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|slice| slice["step"] == "Pairs")
            .count(),
        2,
        "{run}"
    );
    remove_output();

    // A killed executor is a failure of the step.
    space.write("data/rows.csv", rows(60_000));
    cluster.text(root, &["trigger"]);
    let [killed, _] = AGENTS.map(|name| busy_executor(&cluster, name));
    assert!(
        cluster
            .text(root, &["ps"])
            .contains("with executors on `three`, `two`")
    );
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(intrude(&cluster, root));
    assert!(signal(killed, "KILL"));
    let run = ended(&cluster, root);
    assert_eq!(
        run["reason"],
        "an executor of its step `Pairs` has failed on `two`: the signal SIGKILL has killed it"
    );
    assert!(!space.exists("out/rows.csv"));
    for name in ["one", "two", "three"] {
        eventually("the end of all slices", || {
            has_nothing_left(&cluster, name).then_some(())
        });
    }

    // After a killed agent, the run starts again on the others.
    cluster.text(root, &["trigger"]);
    let [_, orphan] = AGENTS.map(|name| busy_executor(&cluster, name));
    space.write("data/rows.csv", rows(100));
    cluster.kill("three");
    let run = ended(&cluster, root);
    assert_eq!(run["lostAgents"], json!(["three"]));
    assert!(
        run["state"] == "SUCCEEDED"
            && run["executors"]
                .as_array()
                .unwrap()
                .iter()
                .all(|executor| executor["agent"] == "two"),
        "{run}"
    );
    assert_eq!(space.text("out/rows.csv"), expected);
    assert!(
        cluster
            .text(root, &["why", "copy-rows"])
            .contains("the agent `three` with an executor of its step `Pairs` is lost")
    );
    eventually("the end of the executor", || {
        entries(Path::new(&format!("/proc/{orphan}/task")))
            .get(1)
            .is_none()
            .then_some(())
    });
    cluster.add("three", root, &agent);
    let is_of_run = |group: &std::path::PathBuf| {
        group
            .to_string_lossy()
            .contains(run["id"].as_str().unwrap())
    };
    eventually("the removal of the control groups", || {
        (!control_groups().iter().any(is_of_run)).then_some(())
    });
    assert!(has_nothing_left(&cluster, "three"));

    // A removed machine loses its executor, even if it does not end it.
    wait_for_all(&cluster);
    space.write("data/rows.csv", rows(60_000));
    cluster.text(root, &["trigger"]);
    let [first, _] = AGENTS.map(|name| busy_executor(&cluster, name));
    assert!(signal(cluster.process("three"), "STOP"));
    cluster.text(root, &["cluster", "remove", "three"]);
    cluster.wait_for(root, &["why", "copy-rows"], |why| {
        why.contains("the machine `three` with an executor was removed")
    });
    cluster.kill("three");
    eventually("the end of the first attempt", || {
        entries(Path::new(&format!("/proc/{first}/task")))
            .get(1)
            .is_none()
            .then_some(())
    });

    // Executors end with the agent of their run.
    busy_executor(&cluster, "two");
    cluster.kill("one");
    eventually("the end of the executors", || {
        has_nothing_left(&cluster, "two").then_some(())
    });
}
