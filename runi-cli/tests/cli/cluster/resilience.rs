//! One node, account or herd must not stop the others, and history must not grow forever.

use super::ownership::{ROWS, Team, copy, put};
use super::{Cluster, SERVER, TIMEOUT};
use crate::faults::SmallDisk;
use crate::support::skip;
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, Instant};

fn ledger() -> Team {
    let team = Team::new(
        "ledger",
        "finance",
        &[copy("pay", "in/rows.csv", "out/pay.csv")],
    );
    team.space.write("in/rows.csv", ROWS);
    team
}

impl Cluster {
    fn add_agent_with(&mut self, name: &'static str, root: &Path, data: &[&str]) {
        let token = self.text(root, &["cluster", "join-token", "--agent"]);
        let arguments = [&["cluster", "agent", "--join", token.trim()], data].concat();
        self.add(name, root, &arguments);
        self.wait_for(root, &["cluster", "status"], |status| status.contains(name));
    }

    /// Oldest first.
    fn all_runs(&self, root: &Path) -> Vec<Value> {
        let list = ["runs", "--cluster", "--last", "1000", "--format", "json"];
        let mut runs: Vec<Value> = serde_json::from_str(&self.text(root, &list)).unwrap();
        runs.sort_by_key(|run| run["id"].as_str().map(str::to_owned));
        runs
    }
}

#[test]
fn an_agent_with_a_full_disk_gets_no_runs_until_it_has_room() {
    let team = ledger();
    let root = team.root();
    let home = tempfile::tempdir().unwrap();
    let disk = home.path().join("agent");
    let Some(_small) = SmallDisk::mount(&disk, "size=100m") else {
        return skip("only root can mount a small file system");
    };

    let mut cluster = Cluster::start(root);
    cluster.keep_state("a1", &disk);
    cluster.add_agent_with("a1", root, &["--data", "."]);
    super::disks::fill(&disk);
    cluster.wait_for(root, &["cluster", "status"], |it| {
        it.contains("unhealthy: cannot write")
    });

    cluster.text(root, &["apply", "--wait"]);
    let run = cluster.all_runs(root).remove(0);
    assert_eq!((&run["agent"], &run["attempt"]), (&"one".into(), &1.into()));

    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["runs", "trigger"]);
    cluster.wait_for(root, &["runs", "ps"], |it| {
        it.contains("waiting for a healthy agent; `a1`")
    });
    super::disks::free(&disk);
    cluster.wait_for(root, &["runs", "ps"], |it| it.contains("succeeded"));
}

#[test]
fn a_run_that_cannot_start_moves_to_another_agent() {
    let team = ledger();
    let root = team.root();
    let elsewhere = tempfile::tempdir().unwrap();
    let input = elsewhere.path().join("rows.csv");
    put(&input, ROWS);
    let source = format!("[env.dev.sources.rows]\npath = {input:?}\n[env.prod]");
    team.space.replace("Runi.toml", "[env.prod]", &source);

    // Only `two` has the directory of the input, and `one` is tried first.
    let mut cluster = Cluster::start(root);
    cluster.rejects(root, &["apply", "--wait"], "cannot use");

    // The failed attempts must not have pinned the herd to the disk of `one`.
    let data = ["--data", elsewhere.path().to_str().unwrap()];
    cluster.add_agent_with("two", root, &data);
    cluster.text(root, &["runs", "trigger", "--wait"]);
    let run = cluster.all_runs(root).remove(1);
    assert_eq!((&run["agent"], &run["attempt"]), (&"two".into(), &2.into()));
}

#[test]
fn a_long_queue_does_not_delay_another_herd() {
    // Each run needs a whole node.
    let cores = std::thread::available_parallelism().unwrap();
    let whole = |scenario: String| {
        scenario.replace("  @sink", &format!("  @resources(cpu={cores})\n  @sink"))
    };
    let scenario = |number| {
        whole(copy(
            &format!("s{number}"),
            "in/rows.csv",
            &format!("out/{number}.csv"),
        ))
    };
    let team = ledger();
    team.write(&Vec::from_iter((0..6).map(scenario)));
    let site = Team::new(
        "site",
        "web",
        &[whole(copy("visits", "in/rows.csv", "web/a.csv"))],
    );

    let data = tempfile::tempdir().unwrap();
    put(&data.path().join("in/rows.csv"), ROWS);
    let mut cluster = Cluster::new();
    let arguments = [SERVER, &["--data", data.path().to_str().unwrap()]].concat();
    cluster.add("one", data.path(), &arguments);

    cluster.text(team.root(), &["cluster", "drain", "one"]);
    cluster.text(team.root(), &["apply"]);
    cluster.text(site.root(), &["apply"]);
    cluster.text(team.root(), &["cluster", "drain", "one", "--undo"]);
    cluster.wait_for(team.root(), &["runs", "ps"], |it| {
        it.matches("succeeded").count() >= 6
    });

    let started = |run: &Value| {
        chrono::DateTime::parse_from_rfc3339(run["started"].as_str().unwrap()).unwrap()
    };
    let single = started(&cluster.all_runs(site.root()).pop().unwrap());
    let earlier = cluster.all_runs(team.root());
    assert_eq!(
        earlier.iter().filter(|run| started(run) < single).count(),
        1
    );
}

#[test]
fn a_hostile_workspace_is_not_compiled_in_the_leader() {
    let team = ledger();
    let root = team.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    for account in ["stranger", "finance-owner"] {
        cluster.add_account(root, account);
    }

    let peak_kib = || -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes["one"].id())).unwrap();
        let line = status
            .lines()
            .find(|line| line.starts_with("VmHWM"))
            .unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let before = peak_kib();

    let terms: Vec<String> = (0..2)
        .map(|it| format!("repeat('x', 1500000{it})"))
        .collect();
    let step = format!(
        "  @step(name=Wide)\n    @do keep where note in ({})\n  @sink",
        terms.join(", ")
    );
    team.space.replace("features/all.dsl", "  @sink", &step);
    cluster.expect("stranger", root, &["plan"], 1, "role");
    cluster.expect("finance-owner", root, &["plan"], 0, "~ pay");

    assert!(
        peak_kib() - before < 100 << 10,
        "{before} KiB, then {}",
        peak_kib()
    );
}

#[test]
fn old_runs_and_logs_are_deleted_and_old_audit_records_are_archived() {
    let team = ledger();
    let root = team.root();
    let mut cluster = Cluster::new();
    let retention = [
        "--keep-runs",
        "12",
        "--keep-logs",
        "1",
        "--audit-archive",
        "archive",
        "--keep-audit-records",
        "5",
    ];
    cluster.add("one", root, &[SERVER, &retention].concat());
    cluster.text(root, &["apply", "--wait"]);
    for _ in 0..20 {
        cluster.text(root, &["runs", "trigger", "--wait"]);
    }

    // Any change counts toward the next collection.
    let start = Instant::now();
    while cluster.all_runs(root).len() > 12 {
        assert!(start.elapsed() < TIMEOUT);
        cluster.store_secret(root, "finance/filler");
        std::thread::sleep(Duration::from_millis(20));
    }
    let log = |run: &Value| cluster.text(root, &["runs", "logs", run["id"].as_str().unwrap()]);
    let runs = cluster.all_runs(root);
    assert_eq!(
        runs.iter()
            .filter(|run| log(run).contains("artifact"))
            .count(),
        10
    );

    let report: Value =
        serde_json::from_str(&cluster.text(root, &["cluster", "audit", "--format", "json"]))
            .unwrap();
    assert!(
        report["damaged"].as_u64().unwrap_or_default() == 0
            && report["records"].as_array().unwrap().len() < 25
    );
    cluster.kill("one");

    // The archive has an unbroken chain from the first record.
    let files = std::fs::read_dir(root.join("archive")).unwrap();
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    let text: String = files
        .iter()
        .map(|file| std::fs::read_to_string(file).unwrap())
        .collect();

    let mut hash = blake3::Hash::from([0; 32]);
    for (line, number) in text.lines().zip(1..) {
        let record = line
            .split_once("\"record\":")
            .unwrap()
            .1
            .strip_suffix('}')
            .unwrap();
        hash = blake3::hash(&[hash.as_bytes(), record.as_bytes()].concat());
        let parsed: Value = serde_json::from_str(line).unwrap();
        assert_eq!(
            (&parsed["number"], &parsed["hash"]),
            (&number.into(), &hash.to_string().into())
        );
    }
    assert!(text.lines().count() >= 15 && text.contains("applied sha256:"));
}
