//! Scenarios that run on a cluster, and who may do what with them.

use super::placement::team;
use super::{Cluster, SCENARIO, errors, trades};
use crate::support::Space;
use runi_api::connect;
use runi_api::v1::run::State;
use runi_api::v1::{ListRunsRequest, StartRunsRequest, StartRunsResponse, WatchRunsRequest};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use tonic::Request;

#[test]
fn a_workspace_runs_on_a_cluster() {
    let space = trades();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    let applied = cluster.run(root, &["apply", "--wait"]);
    assert!(applied.status.success(), "{}", errors(&applied));
    assert!(String::from_utf8_lossy(&applied.stdout).contains("+ notional-by-symbol"));
    // The second scenario reads what the first one writes. The result has no masked columns, so it
    // is the same as without a cluster.
    let gold = space.text("out/gold/notional_by_symbol.csv");
    let local = trades();
    local.runi(&["run"]).exits(0);
    assert_eq!(local.text("out/gold/notional_by_symbol.csv"), gold);

    let listed: Value =
        serde_json::from_str(&cluster.text(root, &["runs", "ps", "--format", "json"])).unwrap();
    let states: Vec<&str> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|scenario| scenario["lastRun"]["state"].as_str().unwrap())
        .collect();
    assert_eq!(states, ["SUCCEEDED", "SUCCEEDED"]);
    let record: Value =
        serde_json::from_str(listed[0]["lastRun"]["record"].as_str().unwrap()).unwrap();
    assert_eq!(
        (record["slug"].as_str(), record["status"].as_str()),
        (Some(SCENARIO), Some("succeeded"))
    );
    assert!(
        cluster
            .text(root, &["runs", "logs", SCENARIO])
            .contains("the artifact")
    );
    assert!(
        cluster
            .text(root, &["runs", "why", SCENARIO])
            .contains("waiting for `validate-and-enrich-trades`")
    );

    // Without a change, nothing runs again, not even after a crash.
    cluster.kill("one");
    cluster.add("one", root, &["up", "--listen", "127.0.0.1:0"]);
    assert!(errors(&cluster.run(root, &["apply"])).contains("Started 0 runs"));
    assert!(
        cluster
            .text(root, &["runs", "trigger", SCENARIO, "--wait"])
            .is_empty()
    );
    assert_eq!(
        cluster.text(root, &["runs", "--cluster"]).lines().count(),
        4
    );
}

#[test]
fn a_plan_names_changes_and_is_rejected_when_it_is_stale() {
    let space = trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    // Prose changes nothing. A threshold changes one scenario, and what reads from it runs again.
    space.replace("features/trades.dsl", "max_invalid=10%", "max_invalid=20%");
    space.replace(
        "features/trades.dsl",
        "Then risk sees one line",
        "Then everybody sees one line",
    );
    let plan = cluster.text(root, &["plan", "--out", "change.plan"]);
    assert!(
        plan.contains("~ validate-and-enrich-trades") && plan.contains("> notional-by-symbol"),
        "{plan}"
    );
    space.replace("features/trades.dsl", "max_invalid=20%", "max_invalid=30%");
    cluster.text(root, &["apply", "--wait"]);
    let stale = cluster.run(root, &["apply", "change.plan"]);
    assert!(
        stale.status.code() == Some(1) && errors(&stale).contains("create a new plan"),
        "{}",
        errors(&stale)
    );

    // Whatever is not declared any more is removed, but only on request.
    let text = space.text("features/trades.dsl");
    space.write(
        "features/trades.dsl",
        &text[..text.find("@module(layer=gold").unwrap()],
    );
    let rejected = cluster.run(root, &["apply"]);
    assert!(
        rejected.status.code() == Some(1) && errors(&rejected).contains("--remove"),
        "{}",
        errors(&rejected)
    );
    cluster.text(root, &["apply", "--remove", "--wait"]);
    assert!(!cluster.text(root, &["runs", "ps"]).contains(SCENARIO));
}

#[test]
fn local_runs_and_a_cluster_in_their_workspace_share_the_keys_of_dev() {
    let local: &[&str] = &["run", "--force"];
    let deploy: &[&str] = &["apply", "--wait"];

    for (first, second) in [(local, deploy), (deploy, local)] {
        let space = trades();
        let root = space.root();
        let cluster = Cluster::start(root);

        cluster.text(root, first);
        cluster.text(root, second);
        cluster.text(root, &["runs", "trigger", "--force", "--wait"]);
        cluster.text(root, local);
    }
}

#[test]
fn only_the_cluster_runs_a_scenario_whose_key_it_has_generated() {
    let space = Space::empty();
    let root = space.root();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"shop\"\n\n[env.prod]\noutputs = \"prod\"\n\
         secrets = { \"secret://workspace/mask-key\" = { generate = true } }\n",
    );
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  email  string  @pii(email) @mask(hash)\n  city  string\n",
    );
    space.write(
        "features/load.dsl",
        "Feature: F\n\nScenario: load\n  \
         @source(type=csv, path=\"rows.csv\", contract=Row) as rows\n  \
         @sink(type=csv, path=\"out/rows.csv\", contract=Row)\n",
    );
    space.write("rows.csv", "email,city\nann@example.com,Rome\n");
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--env", "prod", "--wait"]);
    let deployed = space.text("prod/out/rows.csv");
    let status = || cluster.json(root, &["ls", "--env", "prod"])[0]["status"].clone();

    for flags in [
        &[][..],
        &["--force"],
        &["--adopt"],
        &["--full-refresh", "--yes"],
    ] {
        let output = cluster.run(root, &[&["run", "--env", "prod"], flags].concat());
        let message = errors(&output);
        assert_eq!(output.status.code(), Some(1), "{message}");
        assert!(message.contains("E1304") && message.contains("runi runs trigger load --env prod"));
    }
    assert_eq!(space.text("prod/out/rows.csv"), deployed);
    assert_eq!(status(), "fresh");

    space.write("rows.csv", "email,city\nzed@example.com,Oslo\n");
    assert_eq!(status(), "stale");

    // Neither another name nor another command gets a key.
    space.replace("features/load.dsl", "Scenario: load", "Scenario: renamed");
    space.replace(
        "contracts/row.contract",
        "city  string",
        "city  string  @mask(hash)",
    );
    for (command, code) in [
        (&["run", "--full-refresh"][..], "E1304"),
        (&["table", "mask", "renamed"], "E0808"),
        (&["privacy", "erase", "Row.email=ann@example.com"], "E0808"),
    ] {
        let output = cluster.run(root, &[command, &["--env", "prod", "--yes"]].concat());
        let text = errors(&output) + &String::from_utf8_lossy(&output.stdout);
        assert!(!output.status.success() && text.contains(code), "{text}");
    }
    assert_eq!(space.text("prod/out/rows.csv"), deployed);

    // In `dev`, the key is shared.
    cluster.text(root, &["apply", "--wait"]);
    let hashes = space.text("out/rows.csv");
    cluster.text(root, &["run", "--force"]);
    assert_eq!(space.text("out/rows.csv"), hashes);

    space.write("rows.csv", "email,city\n");
    let erase = ["privacy", "erase", "Row.email=zed@example.com", "--yes"];
    cluster.text(root, &erase);
    assert_eq!(space.text("out/rows.csv"), "email,city\n");
}

#[test]
fn a_generated_key_is_replaced_or_removed_only_with_force() {
    let space = trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    let list = || cluster.text(root, &["cluster", "secret", "list", "--format", "json"]);
    let change = |arguments: &[&str]| {
        let value = std::fs::File::open(space.path("Runi.toml")).unwrap();
        cluster
            .command(root, arguments)
            .stdin(value)
            .output()
            .unwrap()
    };
    let generated = list();

    for verb in ["set", "rotate", "remove"] {
        let output = change(&["cluster", "secret", verb, "finance/mask-key"]);
        assert_eq!(output.status.code(), Some(1), "{verb}");
        assert!(errors(&output).contains(" a generated key"), "{verb}");
        assert_eq!(list(), generated, "{verb}");
    }

    let forced = change(&["cluster", "secret", "set", "finance/mask-key", "--force"]);
    assert!(errors(&forced).contains("version 2"), "{}", errors(&forced));
}

#[test]
fn secrets_come_from_the_cluster_and_stay_in_memory() {
    const CANARY: &str = "canary-5d1f0c2e9a";
    let space = trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    let mut set = cluster
        .command(root, &["cluster", "secret", "set", "finance/mask-key"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    set.stdin
        .take()
        .unwrap()
        .write_all(format!("{CANARY}\n").as_bytes())
        .unwrap();
    assert!(set.wait().unwrap().success());
    cluster.text(root, &["apply", "--wait"]);
    assert!(
        cluster
            .text(root, &["runs", "why", "validate-and-enrich-trades"])
            .contains("sending `secret://finance/mask-key`")
    );
    assert!(
        cluster
            .text(root, &["cluster", "secret", "list"])
            .contains("mask-key")
    );
    let rotated = cluster.run(root, &["cluster", "secret", "rotate", "finance/mask-key"]);
    assert!(
        rotated.status.code() == Some(1)
            && errors(&rotated).contains("runi cluster secret set finance/mask-key"),
        "{}",
        errors(&rotated)
    );
    let state = Command::new("grep")
        .args(["-rl", CANARY])
        .args([cluster.home.path(), root])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&state.stdout), "");

    // Another herd cannot use it.
    space.replace(
        "herds/finance.herd",
        "name = \"finance\"",
        "name = \"sales\"",
    );
    space.replace("features/trades.dsl", "@herd(finance)", "@herd(sales)");
    let rejected = cluster.run(root, &["apply", "--wait"]);
    assert!(
        errors(&rejected).contains("belongs to another herd"),
        "{}",
        errors(&rejected)
    );
}

#[test]
fn a_failed_run_stops_those_that_read_its_output() {
    let space = trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    std::fs::remove_file(space.path("data/instruments.csv")).unwrap();
    let failed = cluster.run(root, &["runs", "trigger", "--wait"]);
    let text = errors(&failed);
    assert!(
        failed.status.code() == Some(1)
            && text.contains("instruments.csv")
            && text.contains("Skipped"),
        "{text}"
    );
    assert!(
        errors(&cluster.run(root, &["runs", "cancel", SCENARIO])).contains("had already skipped")
    );
}

#[test]
fn a_run_survives_a_restart_of_its_node_and_is_cancelled() {
    let space = endless();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("running"));
    let mut node = cluster.nodes.remove("one").unwrap();
    assert!(
        Command::new("kill")
            .arg(node.id().to_string())
            .status()
            .unwrap()
            .success()
    );
    assert!(node.wait().unwrap().success());
    cluster.add("one", root, &["up", "--listen", "127.0.0.1:0"]);
    cluster.wait_for(root, &["runs", "why", "copy-rows"], |text| {
        text.contains("; retrying")
    });
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("running"));
    cluster.text(root, &["runs", "cancel", "copy-rows"]);
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("cancelled"));
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn roles_decide_who_may_do_what() {
    let space = trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    // `ada` may run and approve, members of `support-desk` may read, and `eve` may do nothing.
    let accounts = tempfile::tempdir().unwrap();
    for (name, group) in [("ada", "x"), ("bob", "support-desk"), ("eve", "x")] {
        let file = accounts.path().join(name);
        let options = ["--group", group, "--out", file.to_str().unwrap()];
        cluster.text(root, &[["cluster", "auth", "add", name], options].concat());
    }
    let run_as = |name: &str, arguments: &[&str]| {
        let output = cluster
            .command(root, arguments)
            .env("RUNI_CLUSTER", accounts.path().join(name))
            .output()
            .unwrap();
        (
            output.status.code().unwrap(),
            format!(
                "{}{}",
                String::from_utf8_lossy(&output.stdout),
                errors(&output)
            ),
        )
    };
    assert_eq!(run_as("ada", &["runs", "trigger", SCENARIO, "--wait"]).0, 0);
    assert_eq!(run_as("bob", &["runs", "trigger", SCENARIO]).0, 1);
    // The scenario has no checkpoint, so the flag would be ignored.
    assert_eq!(
        run_as("ada", &["runs", "trigger", SCENARIO, "--accept-gaps"]).0,
        2
    );
    assert!(
        run_as("bob", &["runs", "ps"]).1.contains(SCENARIO)
            && !run_as("eve", &["runs", "ps"]).1.contains(SCENARIO)
    );
    assert!(
        run_as("bob", &["runs", "logs", SCENARIO]).0 == 0
            && run_as("eve", &["runs", "logs", SCENARIO]).0 == 2
    );
    assert!(
        run_as("eve", &["cluster", "auth", "can-i", "read", "finance"])
            .1
            .starts_with("no: `eve` has no role")
    );
    for hidden in [
        &["plan"][..],
        &["apply"],
        &["cluster", "rollback", "--list"],
    ] {
        let (code, text) = run_as("eve", hidden);
        assert!(code == 1 && text.contains("no role"), "{hidden:?}: {text}");
    }
    for forbidden in [
        &["cluster", "auth", "list"][..],
        &["cluster", "audit"],
        &["cluster", "join-token"],
        &["cluster", "remove", "one"],
        &["cluster", "secret", "remove", "finance/x"],
    ] {
        let (code, text) = run_as("ada", forbidden);
        assert!(
            code == 1 && (text.contains("only administrators") || text.contains("no role")),
            "{forbidden:?}: {text}"
        );
    }
    // Whoever may approve can apply a change, signed with the own key.
    space.replace("features/trades.dsl", "max_invalid=10%", "max_invalid=20%");
    assert_eq!(run_as("bob", &["apply"]).0, 1);
    let (code, text) = run_as("ada", &["apply", "--wait"]);
    assert_eq!(code, 0, "{text}");

    cluster.text(root, &["cluster", "auth", "remove", "ada"]);
    assert_eq!(run_as("ada", &["runs", "ps"]).0, 4);
    // Somebody else with the same name does not bring the token back.
    cluster.text(
        root,
        &[
            "cluster",
            "auth",
            "add",
            "ada",
            "--out",
            accounts.path().join("new").to_str().unwrap(),
        ],
    );
    assert_eq!(run_as("ada", &["runs", "ps"]).0, 4);
    let log = cluster.run(root, &["cluster", "audit"]);
    let text = String::from_utf8_lossy(&log.stdout);
    assert!(
        log.status.success()
            && text.contains("`ada` applied")
            && text.contains("`bob` was denied permission to start runs in the herd `finance`"),
        "{text}"
    );
}

#[test]
fn a_herd_reaches_only_the_hosts_that_it_lists() {
    let server = |content: &'static str| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let read = stream.read(&mut [0; 4096]).unwrap_or(0);
                let head = format!(
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                    content.len()
                );
                let _ = stream
                    .write_all(format!("{head}{}", if read > 0 { content } else { "" }).as_bytes());
            }
        });
        port
    };
    let (listed, other) = (server("id,name\n7,web\n"), server("id,name\n8,secret\n"));
    let source = |port: u16| format!("path=\"http://localhost:{port}/rows.csv\"");
    let space = Space::rows_with(
        "id,name\n",
        &[
            ("path=\"data/rows.csv\"", &source(listed)),
            ("Scenario: Copy", "@herd(web)\nScenario: Copy"),
        ],
    );
    // Addresses must not get in the way of names.
    let hosts = ["localhost", "127.0.1.1", "10.9.8.7"].map(|host| format!("{host}:{listed}"));
    space.write(
        "herds/web.herd",
        format!("name = \"web\"\n[isolation]\nnetwork = {hosts:?}\n"),
    );
    let space = space.committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    assert_eq!(space.text("out/rows.csv"), "id,name\n7,web\n");
    space.replace("features/copy.dsl", &source(listed), &source(other));
    let rejected = cluster.run(root, &["apply", "--wait"]);
    assert_eq!(rejected.status.code(), Some(1), "{}", errors(&rejected));
    assert_eq!(space.text("out/rows.csv"), "id,name\n7,web\n");
}

#[test]
fn a_run_that_needs_too_much_memory_says_so() {
    let space = trades();
    let root = space.root();
    space.replace(
        "herds/finance.herd",
        "memory = \"2GiB\"",
        "memory = \"8MiB\"",
    );
    let cluster = Cluster::start(root);
    if !cluster.limits_memory(root) {
        return test_support::skip("this user cannot limit memory");
    }

    let failed = cluster.run(root, &["apply", "--wait"]);
    assert!(
        errors(&failed).contains("exceeded the limit of 8 MiB"),
        "{}",
        errors(&failed)
    );
}

#[test]
fn important_runs_start_first_and_do_not_wait_for_what_does_not_fit() {
    let space = team(&[
        ("first", "priority=low"),
        ("large", "memory=600MiB"),
        ("urgent", "priority=high"),
    ]);
    let root = space.root();
    space.write("herds/team.herd", "name = \"team\"\n[quotas]\nslices = 1\n");
    let cluster = Cluster::start(root);
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["apply"]);
    // The second one was created with a limit that does not fit any more.
    space.write(
        "herds/team.herd",
        "name = \"team\"\n[quotas]\nslices = 1\nmemory = \"500MiB\"\n",
    );
    space.replace("features/all.dsl", "memory=600MiB", "memory=500MiB");
    cluster.text(root, &["apply"]);
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.matches("succeeded").count() == 3
    });
    let listed: Value =
        serde_json::from_str(&cluster.text(root, &["runs", "ps", "--format", "json"])).unwrap();
    let mut runs: Vec<(&str, &str)> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|one| {
            (
                one["lastRun"]["started"].as_str().unwrap(),
                one["name"].as_str().unwrap(),
            )
        })
        .collect();
    runs.sort_unstable();
    assert_eq!(
        runs.iter().map(|(_, name)| *name).collect::<Vec<_>>(),
        ["urgent", "large", "first"]
    );
}

/// A scenario whose run does not end by itself.
pub(super) fn endless() -> Space {
    let rows: String = (0..3000).map(|id| format!("{id},x\n")).collect();
    let query = "When every three rows are compared\n  @step(name=Compare)\n    @do select a.id, a.name from rows a, rows b, rows c \
                 where a.id + b.id * c.id < 0\n\n  Then all are written";
    Space::rows_with(
        format!("id,name\n{rows}"),
        &[("Then all are written", query)],
    )
    .committed()
}

#[test]
fn whoever_was_removed_hears_nothing_more() {
    let space = endless();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    cluster.add_admin(root, "ada");
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("running"));
    let mut follow = cluster.command(root, &["runs", "logs", "copy-rows", "--follow"]);
    let mut follow = follow
        .env("RUNI_CLUSTER", cluster.account("ada"))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    follow
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0])
        .unwrap();
    cluster.text(root, &["cluster", "auth", "remove", "ada"]);
    let ended = follow.wait_with_output().unwrap();
    assert!(
        !ended.status.success() && errors(&ended).contains("was revoked"),
        "{}",
        errors(&ended)
    );
    cluster.text(root, &["runs", "cancel", "copy-rows"]);
}

#[test]
fn a_repeated_request_starts_nothing_twice() {
    let space = Space::orders().committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    let start = |environment: &str| {
        let environment = environment.to_owned();
        let mut request = Request::new(StartRunsRequest {
            workspace: "my-workspace".to_owned(),
            environment,
            ..StartRunsRequest::default()
        });
        request
            .metadata_mut()
            .insert("idempotency-key", "once".parse().unwrap());
        request
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut client = connect(&cluster.own_credentials()).unwrap();
        let first = client.start_runs(start("dev")).await.unwrap().into_inner();
        let second = client.start_runs(start("dev")).await.unwrap().into_inner();
        let ids = |started: &StartRunsResponse| {
            started
                .runs
                .iter()
                .map(|run| run.id.clone())
                .collect::<Vec<_>>()
        };
        assert!(!first.runs.is_empty() && ids(&first) == ids(&second));
        assert!(
            client
                .start_runs(start("prod"))
                .await
                .unwrap_err()
                .message()
                .contains("a different request")
        );
    });
}

#[test]
fn changes_of_runs_can_be_watched_and_continued() {
    let space = Space::orders().committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let states = runtime.block_on(async {
        let mut client = connect(&cluster.own_credentials()).unwrap();
        let before = client
            .list_runs(ListRunsRequest::default())
            .await
            .unwrap()
            .into_inner()
            .revision;
        cluster.text(root, &["apply", "--wait"]);
        // All changes come, although they are older than the call.
        let request = WatchRunsRequest {
            revision: before,
            ..WatchRunsRequest::default()
        };
        let mut changes = client.watch_runs(request).await.unwrap().into_inner();
        let mut states = Vec::new();
        while states.last() != Some(&State::Succeeded) {
            let change = changes.message().await.unwrap().unwrap();
            states.push(change.run.unwrap().state());
        }
        states
    });
    assert_eq!(states, [State::Waiting, State::Running, State::Succeeded]);
}

#[test]
fn an_artifact_that_was_changed_after_apply_does_not_run() {
    use redb::ReadableTable;
    let space = trades();
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    // Unlike a crash, this writes the whole state to the disk.
    let mut node = cluster.nodes.remove("one").unwrap();
    Command::new("sh")
        .args(["-c", &format!("kill {}", node.id())])
        .status()
        .unwrap();
    node.wait().unwrap();

    let database = redb::Database::open(cluster.home.path().join("one/barn/state.redb")).unwrap();
    let change = database.begin_write().unwrap();
    let mut values = change
        .open_table(redb::TableDefinition::<&str, &[u8]>::new("values"))
        .unwrap();
    // The agent does not read the bill of materials, so only the slice can notice this.
    let changed = |(key, value): (redb::AccessGuard<'_, &str>, redb::AccessGuard<'_, &[u8]>)| {
        let mut bytes = value.value().to_vec();
        let at = bytes.windows(9).position(|part| part == b"CycloneDX")?;
        bytes[at] ^= 1;
        Some((key.value().to_owned(), bytes))
    };
    let (key, bytes) = values
        .range("blobs/".."blobs0")
        .unwrap()
        .map(Result::unwrap)
        .find_map(changed)
        .unwrap();
    values.insert(key.as_str(), bytes.as_slice()).unwrap();
    drop(values);
    change.commit().unwrap();
    drop(database);

    let output = "out/gold/notional_by_symbol.csv";
    std::fs::remove_file(space.path(output)).unwrap();
    cluster.add("one", root, &["up", "--listen", "127.0.0.1:0"]);
    assert!(
        !cluster
            .run(root, &["runs", "trigger", SCENARIO, "--wait"])
            .status
            .success()
    );
    let log = cluster.text(root, &["runs", "logs", SCENARIO]);
    assert!(
        log.contains("E1103") && log.contains("sbom.cdx.json") && !space.exists(output),
        "{log}"
    );
}

#[test]
fn each_list_is_also_json() {
    let space = crate::support::Space::rows("id,name\n1,a\n");
    let cluster = Cluster::start(space.root());
    let json = |command: &str| -> serde_json::Value {
        let arguments: Vec<&str> = command.split(' ').chain(["--format", "json"]).collect();
        serde_json::from_str(&cluster.text(space.root(), &arguments)).unwrap()
    };
    assert_eq!(json("plan")["actions"][0]["scenario"], "copy-rows");
    cluster.text(space.root(), &["apply", "--wait"]);
    cluster.store_secret(space.root(), "rows/key");
    assert_eq!(json("runs why copy-rows")["run"]["scenario"], "copy-rows");
    assert_eq!(json("cluster secret list")[0]["name"], "key");
    assert_eq!(json("cluster status")["servers"][0]["leader"], true);
    assert_eq!(
        json("cluster auth list")[0]["name"],
        json("cluster auth tokens")[0]["account"]
    );
}

#[test]
fn a_reader_adds_no_rows_again_when_its_writer_has_read_the_same() {
    let space = Space::rows("id,name\n1,a\n2,b\n3,c\n");
    let scenarios = |condition: &str| {
        let load = format!(
            "@step(name=Some)\n    @do keep where {condition}\n  @sink(type=csv, path=\"out/loaded.csv\", contract=Row)"
        );
        let add = "@sink(type=delta, path=\"out/all\", contract=Row, mode=append)";
        let source =
            |path: &str| format!("@source(type=csv, path=\"{path}\", contract=Row) as rows");
        let (data, loaded) = (source("data/rows.csv"), source("out/loaded.csv"));
        space.write(
            "features/copy.dsl",
            format!("Feature: F\n\nScenario: load\n  {data}\n  {load}\n\nScenario: add\n  {loaded}\n  {add}\n"),
        );
    };
    let cluster = Cluster::start(space.root());
    for (condition, rows) in [("id > 0", 3), ("id > 1", 2)] {
        scenarios(condition);
        cluster.text(space.root(), &["apply", "--wait"]);
        assert_eq!(space.table("out/all").len(), rows);
    }
    // Without its writer, the file is still the same.
    let feature = space.text("features/copy.dsl");
    space.write(
        "features/copy.dsl",
        format!(
            "Feature: F\n\n{}",
            &feature[feature.find("Scenario: add").unwrap()..]
        ),
    );
    cluster.text(space.root(), &["apply", "--remove", "--wait"]);
    cluster.text(space.root(), &["runs", "trigger", "--wait"]);
    assert_eq!(space.table("out/all").len(), 2);
}
