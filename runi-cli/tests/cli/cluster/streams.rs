//! Streams that a cluster keeps running. `tests/oracles/kafka` does the same with a topic.

use super::processes::{entries, eventually, signal};
use super::usage::sum;
use super::{Cluster, SERVER, errors};
use crate::support::Space;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const FEATURE: &str = r#"Feature: All

@herd(team)
Scenario: clicks
  @source(type=json, path="inbox/*.jsonl", contract=Click, stream=true) as clicks
  @source(type=csv, path="names.csv", contract=Name) as names
  @window(1m, on=at)
  @resources(cpu=0.5, memory=500MiB)
  @step(name=Named)
    @do select id, name, 1 as version from clicks cross join names
  @sink(type=json, path="out/rows", mode=append)
"#;

const READER: &str = r#"
@herd(team)
Scenario: reader
  @source(type=json, path="out/rows/*.jsonl", contract=Name) as rows
  @resources(cpu=0.5, memory=500MiB)
  @sink(type=csv, path="out/copy.csv")
"#;

/// It has the clicks 0 and 1.
fn clicks() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"team\"\n");
    let contracts = "Contract: Click\n  id  int64\n  at  timestamp(UTC)  @required\n\nContract: Name\n  name  string\n";
    space.write("contracts/all.contract", contracts);
    space.write(
        "herds/team.herd",
        "name = \"team\"\n[roles]\nreader = [\"@rita\"]\n",
    );
    space.write("features/all.dsl", FEATURE);
    space.write("names.csv", "name\nold\n");
    (0..2).for_each(|id| click(&space, id));
    space
}

fn arrive(space: &Space, path: &str, text: &str) {
    space.write(".new", text);
    std::fs::create_dir_all(space.path("inbox")).unwrap();
    std::fs::rename(space.path(".new"), space.path(path)).unwrap();
}

/// Each click has a window of its own, which the next one closes.
fn click(space: &Space, id: u64) {
    arrive(
        space,
        &format!("inbox/{id}.jsonl"),
        &format!("{{\"id\":{id},\"at\":\"2020-01-01T00:{id:02}:00Z\"}}\n"),
    );
}

/// Waits for this click, and returns its row. Each click until it must be there once.
fn written(space: &Space, id: u64) -> String {
    let rows = eventually("a row", || {
        let names = entries(&space.path("out/rows"))
            .into_iter()
            .filter_map(|path| path.file_name()?.to_str().map(str::to_owned));
        let mut rows = Vec::from_iter(
            names
                .filter(|name| name.starts_with("part-"))
                .flat_map(|name| space.json_lines(&format!("out/rows/{name}"))),
        );
        rows.sort_by_key(|row| row["id"].as_u64());
        Some(rows).filter(|rows| rows.last().is_some_and(|row| row["id"] == id))
    });
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| row["id"].as_u64().unwrap())),
        Vec::from_iter(0..=id)
    );
    rows.last()
        .map(|row| format!("{} {}", row["name"].as_str().unwrap(), row["version"]))
        .unwrap()
}

impl Cluster {
    /// Waits until the newest run of the stream is as expected.
    fn stream(&self, root: &Path, what: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let listed: Value =
                serde_json::from_slice(&self.run(root, &["runs", "ps", "--format", "json"]).stdout)
                    .ok()?;
            Some(listed[0]["lastRun"].clone()).filter(&is_expected)
        })
    }

    /// Waits until another run than this one follows.
    fn next_run(&self, root: &Path, before: &Value) -> Value {
        self.stream(root, "the next run", |run| {
            run["id"] != before["id"] && follows(run)
        })
    }
}

fn follows(run: &Value) -> bool {
    run["state"] == "RUNNING" && run["following"]["reported"].is_string()
}

#[test]
fn a_stream_follows_through_versions_pauses_and_failures() {
    let space = clicks();
    space.write("features/all.dsl", format!("{FEATURE}{READER}"));
    let root = space.root();
    let cluster = Cluster::start(root);
    // The reader waits until the stream has caught up, and so does the command.
    cluster.text(root, &["apply", "--wait"]);
    assert_eq!(space.text("out/copy.csv"), "name\nold\n");
    space.write("features/all.dsl", FEATURE);
    cluster.text(root, &["apply", "--remove"]);
    click(&space, 2);
    assert_eq!(written(&space, 1), "old 1");
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains("lag 0, 1 held, 0 late, watermark 2020-01-01T00:02:00Z")
    });
    let first = cluster.stream(root, "the sum of the batches", |run| {
        run["following"]["backlog"]["read"] == 3
    });
    let record: Value = serde_json::from_str(first["record"].as_str().unwrap()).unwrap();
    assert!(
        record["outputs"]
            .as_array()
            .unwrap()
            .iter()
            .any(|output| output["rows"] == 2),
        "{record}"
    );

    check_stream_metrics(&cluster);
    cluster.add_account(root, "rita");
    assert!(!cluster.page("rita", "").1.contains("<b>1</b> No run yet"));
    assert!(
        errors(&cluster.run(root, &["runs", "cancel", "clicks"]))
            .contains("`runi runs pause clicks` stops it")
    );

    // A slice would go on reading the file that it has found at its start.
    arrive(&space, "names.csv", "name\nnew\n");
    let second = cluster.next_run(root, &first);
    let time = |value: &Value| {
        value
            .as_str()
            .unwrap()
            .parse::<prost_types::Timestamp>()
            .unwrap()
            .seconds
    };
    assert!(
        time(&second["created"]) >= time(&first["started"]) + 5,
        "{first} {second}"
    );
    click(&space, 3);
    assert_eq!(written(&space, 2), "new 1");
    check_stream_usage(&cluster, root);

    space.replace("features/all.dsl", "1 as version", "2 as version");
    cluster.text(root, &["apply", "--wait"]);
    click(&space, 4);
    assert_eq!(written(&space, 3), "new 2");
    assert!(
        cluster
            .text(root, &["runs", "why", second["id"].as_str().unwrap()])
            .contains("stopping: superseded by a newer run")
    );

    cluster.text(root, &["runs", "pause", "clicks"]);
    cluster.wait_for(root, &["runs", "ps"], |text| text.contains("paused by"));
    space.replace("features/all.dsl", "@window(1m", "@window(30s");
    assert!(errors(&cluster.run(root, &["apply", "--wait"])).contains("Started 0 runs"));
    cluster.text(root, &["runs", "resume", "clicks"]);
    // The state does not fit the new window.
    let failed = cluster.stream(root, "failures", |run| {
        run["state"] == "FAILED" && run["following"]["failures"].as_u64() >= Some(1)
    });
    assert!(
        failed["following"]["lastError"]
            .as_str()
            .unwrap()
            .contains("`runi runs trigger clicks --accept-gaps --env dev`"),
        "{failed}"
    );
    assert!(
        time(&failed["created"]) > time(&failed["following"]["lastFailed"]),
        "{failed}"
    );
    let page = cluster
        .page(
            "rita",
            &format!("run-{}.html", failed["id"].as_str().unwrap()),
        )
        .1;
    assert!(
        page.contains("Watermark") && page.contains("The last error was"),
        "{page}"
    );
    assert_eq!(sum(&cluster.metrics(), &["runi_stream_following"]), 0.0);
    cluster.text(
        root,
        &["runs", "trigger", "clicks", "--accept-gaps", "--wait"],
    );
    click(&space, 5);
    assert_eq!(written(&space, 4), "new 2");
    assert_eq!(
        sum(&cluster.metrics(), &["runi_last_run_failed{", "clicks"]),
        0.0
    );

    check_a_scheduled_stream_ends(&cluster, &space);
}

fn check_stream_metrics(cluster: &Cluster) {
    let metrics = cluster.metrics();
    let documented = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/telemetry.md"),
    )
    .unwrap();
    let names = regex::Regex::new(r"\bruni_stream_[a-z_]+").unwrap();
    // Only a stream that follows a PostgreSQL table retains bytes.
    let names = names
        .find_iter(&documented)
        .map(|name| name.as_str())
        .filter(|name| *name != "runi_stream_retained_bytes");
    let values = Vec::from_iter(names.map(|name| sum(&metrics, &[name])));
    assert_eq!(values, [0.0, 1.0, 0.0, 1_577_836_920.0, 1.0]);
}

fn check_a_scheduled_stream_ends(cluster: &Cluster, space: &Space) {
    let root = space.root();

    // With a schedule, a run ends by itself, and no other one follows.
    space.replace(
        "features/all.dsl",
        "Scenario: clicks\n",
        "Scenario: clicks\n  @schedule(\"0 0 29 2 *\")\n",
    );
    cluster.text(root, &["apply"]);
    cluster.stream(root, "its end", |run| run["ended"].is_string());
    click(space, 6);
    cluster.text(root, &["runs", "trigger", "--wait"]);
    assert_eq!(written(space, 5), "new 2");
    assert!(
        cluster
            .ended_run(root)
            .is_some_and(|run| run["following"].is_null())
    );
}

fn check_stream_usage(cluster: &Cluster, root: &Path) {
    assert!(
        sum(
            &cluster.metrics(),
            &["runi_slice_cpu_seconds_total", "clicks"]
        ) > 0.0
    );
    assert!(
        cluster
            .text(root, &["cluster", "cost", "--by", "scenario"])
            .contains("clicks")
    );
}

#[test]
fn an_alert_of_a_later_batch_that_could_not_be_sent_is_shown() {
    let space = clicks();
    let tags = "  @sink(type=json, path=\"out/invalid\", on=invalid, mode=append)\n  @alert(on=invalid, to=\"http://127.0.0.1:9/\")\n";
    space.write("features/all.dsl", format!("{FEATURE}{tags}"));
    let cluster = Cluster::start(space.root());
    cluster.text(space.root(), &["apply", "--wait"]);
    arrive(&space, "inbox/2.jsonl", "{\"id\":2}\n");
    cluster.wait_for(space.root(), &["runs", "ps"], |text| {
        text.contains("an alert could not be sent")
    });
}

#[test]
fn a_renamed_stream_does_not_add_its_rows_again() {
    let space = clicks();
    let cluster = Cluster::start(space.root());
    cluster.text(space.root(), &["apply", "--wait"]);
    space.replace("features/all.dsl", "Scenario: clicks", "Scenario: taps");
    let rejected = super::errors(&cluster.run(space.root(), &["apply", "--remove"]));
    assert!(
        rejected.contains("the new stream `taps` would start from its oldest records"),
        "{rejected}"
    );
}

#[test]
fn a_stream_moves_when_its_agent_is_drained_or_lost() {
    let space = clicks();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add_server("one", Duration::ZERO, &[]);
    cluster.add_agent("two", root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_agent("three", root);
    cluster.text(root, &["cluster", "drain", "two"]);
    cluster.stream(root, "the move", |run| {
        run["agent"] == "three" && follows(run)
    });
    click(&space, 2);
    written(&space, 1);

    // The agent is cut off, but its slice goes on, and competes with its successor.
    cluster.text(root, &["cluster", "drain", "two", "--undo"]);
    assert!(signal(cluster.process("three"), "STOP"));
    cluster.stream(root, "the move back", |run| {
        run["agent"] == "two" && follows(run)
    });
    for id in 3..6 {
        click(&space, id);
        written(&space, id - 1);
    }
    cluster.kill("three");
    click(&space, 6);
    written(&space, 5);
}

#[test]
fn a_run_that_waits_for_a_stream_says_so_and_gets_its_turn() {
    let space = clicks();
    space.write("herds/team.herd", "name = \"team\"\n[quotas]\nslices = 1\n");
    space.write("features/all.dsl", format!("{FEATURE}{READER}"));
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains("the stream `clicks` holds its capacity")
    });
    assert!(
        !errors(&cluster.run(root, &["runs", "why", "reader"]))
            .contains("this version of Runi decides")
    );

    // The leader dies, and comes back with shorter runs.
    cluster.kill("one");
    let mut command = cluster.command(root, SERVER);
    command.env("RUNI_TEST_TERM", "0");
    cluster.start_node(command, "one", SERVER);
    eventually("the reader", || space.exists("out/copy.csv").then_some(()));
    click(&space, 2);
    written(&space, 1);

    space.write("features/all.dsl", format!("Feature: All\n{READER}"));
    cluster.text(root, &["apply", "--remove"]);
    cluster.wait_for(root, &["runs", "--cluster"], |text| {
        !text.contains("running") && !text.contains("waiting")
    });
}

#[test]
fn a_stream_stops_until_its_herd_has_a_budget_again() {
    let space = clicks();
    space.write("herds/team.herd", "name = \"team\"\n[budget]\nstop = 1\n");
    let root = space.root();
    let cluster = Cluster::start(root);
    let set_price = |read: &str| {
        cluster.text(
            root,
            &[
                "cluster",
                "cost",
                "set-prices",
                "--currency",
                "EUR",
                "--read",
                read,
                "--from",
                "2020-01-01",
            ],
        )
    };
    let month = || {
        cluster.json(root, &["cluster", "cost", "--herd", "team"])["budgets"][0]["month"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    cluster.text(root, &["apply", "--wait"]);
    set_price("1");
    let first = month();
    // Cost is counted when a run ends.
    cluster.text(root, &["runs", "trigger", "clicks", "--wait"]);
    set_price("1000000000000");
    // A budget begins anew with each month.
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains("waiting because the herd `team` has used up its budget") || month() != first
    });
    click(&space, 2);
    space.write("herds/team.herd", "name = \"team\"\n");
    cluster.text(root, &["apply"]);
    written(&space, 1);
}
