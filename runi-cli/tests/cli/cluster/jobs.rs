//! `runi privacy erase --cluster` and `runi replay --cluster`.

use super::caller::Caller;
use super::overrides::in_seconds;
use super::processes::eventually;
use super::{Cluster, errors};
use crate::support::Space;
use runi_api::v1::{Erasure, GetRunRequest, Replay, StartJobRequest, replay::Action};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

const ANN: &str = "ann-7b3e91d04c@example.com";

const CONTRACTS: &str = "Contract: Customer
  @version(1.0.0)
  @owner(shop)
  @key(id)

  id     int64   @required
  email  string  @pii(email) @access(support)
  age    int64   @range(min=0)

Contract: Hashed
  @version(1.0.0)
  @owner(shop)

  id     int64   @required
  email  string  @pii(email) @mask(hash)
";

/// Replaces the start of the roles.
const READERS: &str = "[readers]\nother = [\"*\"]\n[roles]";
const ROLES: &str = r#"name = "team"
[roles]
owner = { members = ["@ola"], can = ["approve"] }
runner = { members = ["@ron"], can = ["run", "read:rows"] }
"#;

fn shop(scenarios: &str, rows: &str) -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"shop\"\n[vars]\nfile = \"declared\"\n",
    );
    space.write("contracts/all.contract", CONTRACTS);
    space.write("herds/team.herd", ROLES);
    space.write("features/all.dsl", format!("Feature: Shop\n\n{scenarios}"));
    space.write("in/a.csv", format!("id,email,age\n{rows}"));
    space
}

fn start(root: &Path) -> Cluster {
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    ["ola", "ron"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    cluster
}

fn assert_nowhere(path: &Path, value: &str) {
    if path.is_dir() {
        std::fs::read_dir(path)
            .unwrap()
            .for_each(|entry| assert_nowhere(&entry.unwrap().path(), value));
    } else if let Ok(bytes) = std::fs::read(path) {
        assert!(
            !regex::bytes::Regex::new(value).unwrap().is_match(&bytes),
            "{} has `{value}`",
            path.display()
        );
    }
}

#[test]
fn an_erasure_finds_hashes_with_the_key_of_the_cluster_and_keeps_no_trace() {
    let scenarios = r#"@herd(team)
Scenario: load
  @source(type=csv, path="in/a.csv", contract=Customer) as customers
  @step(name=Clean)
    @do   email = lower(trim(email))
  @sink(type=csv, path="out/hashed.csv", contract=Hashed)
  @sink(type=csv, path="out/${file}.csv", contract=Hashed)

@herd(other)
Scenario: copy
  @source(type=csv, path="out/hashed.csv", contract=Hashed) as hashed
  @step(name=Keys)
    @do   select id from hashed
  @sink(type=delta, path="copies/all", mode=append)
"#;
    let space = shop(
        scenarios,
        &format!("1,{ANN},30\n2,bob@example.com,40\n3,cy@example.com,-4711\n"),
    );
    space.write("herds/other.herd", "name = \"other\"\n");
    space.replace("herds/team.herd", "[roles]", READERS);
    let root = space.root();
    let cluster = start(root);
    cluster.text(
        root,
        &[
            "cluster",
            "config",
            "set",
            "file",
            "spare",
            "--until",
            &in_seconds(3600),
        ],
    );
    cluster.text(root, &["runs", "trigger", "load", "--wait"]);
    let page = latest_run_page(&cluster, root);
    assert!(
        cluster
            .page("ola", &page)
            .1
            .contains("Examples of quarantined rows")
    );
    // The override has changed its writer, so this run replaces its rows. After the erasure,
    // nothing is new to it.
    cluster.text(root, &["runs", "trigger", "copy", "--wait"]);
    space.replace("in/a.csv", &format!("1,{ANN},30\n"), "");
    let subject = format!("Customer.email={ANN}");
    let erase = [
        "privacy",
        "erase",
        &subject,
        "--cluster",
        "--herd",
        "team",
        "--yes",
    ];
    let rows = || {
        ["out/hashed.csv", "out/declared.csv", "out/spare.csv"]
            .map(|file| space.text(file).lines().count() - 1)
    };

    cluster.expect("ola", root, &erase[..4], 2, "are in `other`, `team`");
    cluster.expect("ron", root, &erase[..6], 1, "that can `erase:rows`");
    cluster.expect(
        "ola",
        root,
        &[
            "privacy",
            "erase",
            &format!("Customer.mail={ANN}"),
            "--cluster",
            "--herd",
            "team",
        ],
        2,
        "did you mean `email`?",
    );
    cluster.expect("ola", root, &erase[..6], 0, "add `--yes`");
    assert_eq!(rows(), [2, 2, 2]);

    erase_while_a_later_run_waits(&cluster, root, &erase);
    assert_eq!(rows(), [1, 1, 1]);
    cluster.wait_for(root, &["runs", "ps"], |scenarios| {
        scenarios.matches("succeeded").count() == 2
    });
    cluster.expect("ola", root, &["runs", "--cluster"], 0, "removed 3 rows");
    assert!(
        cluster
            .text(root, &["runs", "why", "copy"])
            .contains("waiting for the erasure")
    );
    assert_eq!(
        space.table("copies/all").len(),
        2,
        "the other herd has taken the file for a new one"
    );

    assert!(
        !cluster
            .page("ola", &page)
            .1
            .contains("Examples of quarantined rows")
    );
    check_erasure_records(&cluster, root);
}

fn latest_run_page(cluster: &Cluster, root: &Path) -> String {
    let runs: Value =
        serde_json::from_str(&cluster.text(root, &["runs", "--cluster", "--format", "json"]))
            .unwrap();
    format!("run-{}.html", runs[0]["id"].as_str().unwrap())
}

fn erase_while_a_later_run_waits(cluster: &Cluster, root: &Path, erase: &[&str]) {
    // While the erasure waits for the node, a later run must not come first.
    cluster.text(root, &["cluster", "drain", "one"]);
    let mut command = cluster.command(root, erase);
    let erasure = command
        .env("RUNI_CLUSTER", cluster.account("ola"))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    cluster.wait_for(root, &["runs", "--cluster"], |runs| {
        runs.contains("waiting")
    });
    cluster.text(root, &["runs", "trigger", "copy"]);
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    let output = erasure.wait_with_output().unwrap();
    assert!(
        output.status.success() && errors(&output).contains("Erased 3 rows"),
        "{}",
        errors(&output)
    );
    assert!(String::from_utf8_lossy(&output.stdout).contains("other herds: `other`"));
}

fn check_erasure_records(cluster: &Cluster, root: &Path) {
    cluster.expect(
        "ola",
        root,
        &["cluster", "audit", "--herd", "team"],
        0,
        "removed 3 rows by `Customer.email`",
    );
    let evidence = cluster.text(root, &["cluster", "evidence", "--framework", "gdpr"]);
    assert!(
        evidence.contains("Art. 17") && evidence.matches("finished the erasure").count() == 2,
        "{evidence}"
    );
    [root, cluster.home.path()]
        .iter()
        .for_each(|directory| assert_nowhere(directory, "ann-7b3e91d04c"));
}

#[test]
fn a_mended_record_arrives_once() {
    let scenario = r#"@herd(team)
Scenario: load
  @source(type=csv, path="in/*/*.csv", contract=Customer, since=last) as customers
  @sink(type=delta, path="out/all", contract=Hashed, mode=append)
"#;
    let space = shop(
        scenario,
        "1,bob@example.com,30\n2,bob@example.com,-1\n3,cy@example.com,-2\n",
    );
    space.write(
        "herds/team.herd",
        format!("{ROLES}[permissions]\nraw_quarantine = true\n"),
    );
    let file = space.files("in").into_iter().next().unwrap();
    space.write("in/owner=dee@example.com/a.csv", space.bytes(&file));
    std::fs::remove_file(space.path(&file)).unwrap();
    let root = space.root();
    let cluster = start(root);
    let command = "replay load --cluster --workspace shop --env dev";
    assert!(cluster.page("ola", "quarantine.html").1.contains(command));
    let with = |options: &[&'static str]| {
        command
            .split(' ')
            .chain(options.iter().copied())
            .collect::<Vec<_>>()
    };

    cluster.expect(
        "ron",
        root,
        &with(&["--export", "corrected.jsonl"]),
        0,
        "Exported 2 records",
    );
    assert!(!space.text("corrected.jsonl").contains("example.com"));
    space.replace("corrected.jsonl", "\"age\":\"-1\"", "\"age\":1");
    space.replace(
        "corrected.jsonl",
        "\"email\":\"***\",\"age\":\"-2\"",
        &format!("\"email\":\"{ANN}\",\"age\":2"),
    );
    let replay = with(&["--from", "corrected.jsonl"]);
    cluster.expect("ron", root, &replay, 1, "that can `replay:rows`");
    cluster.expect("ola", root, &replay, 0, "replay");
    cluster.expect("ola", root, &replay, 0, "Skipped 2 records");
    let mut rows = space.table("out/all");
    rows.sort_by_key(|row| row["id"].clone());
    assert!(
        rows.len() == 3
            && rows[0]["email"] == rows[1]["email"]
            && rows[1]["email"] != rows[2]["email"],
        "{rows:?}"
    );

    cluster.expect("ola", root, &["runs", "--cluster"], 0, "load (replay)");
    cluster.expect(
        "ola",
        root,
        &["cluster", "catalog", "out/all"],
        0,
        "succeeded (replay)",
    );
    assert!(cluster.page("ola", "runs.html").1.contains("(replay)"));
    cluster.expect(
        "ola",
        root,
        &["cluster", "audit", "--herd", "team"],
        0,
        "replayed 2 records",
    );
    std::fs::remove_file(space.path("corrected.jsonl")).unwrap();
    [root, cluster.home.path()]
        .iter()
        .for_each(|directory| assert_nowhere(directory, "ann-7b3e91d04c"));
}

const LOAD: &str = r#"@herd(team)
Scenario: load
  @source(type=csv, path="in/*.csv", contract=Customer, since=last) as customers
  @step(name=Clean)
    @do   email = lower(trim(email))
  @sink(type=delta, path="out/all", contract=Hashed, mode=append)
"#;

impl Cluster {
    fn caller(&self) -> Caller {
        Caller::new(self.session(), vec![self.own_credentials().address])
    }

    /// Returns the id of its run at once.
    fn start_job(&self, job: StartJobRequest) -> String {
        let job = StartJobRequest {
            workspace: "shop".to_owned(),
            environment: "dev".to_owned(),
            ..job
        };
        let key = format!("{:?}", std::time::Instant::now());
        let request = || {
            let mut request = tonic::Request::new(job.clone());
            request
                .metadata_mut()
                .insert("idempotency-key", key.parse().unwrap());
            request
        };
        self.caller()
            .call(async |client| client.start_job(request()).await)
            .id
    }

    fn start_erasure(&self, value: &str) -> String {
        let (contract, field) = ("Customer".to_owned(), "email".to_owned());
        let erasure = Erasure {
            contract,
            field,
            value: value.to_owned(),
            one_person: true,
            yes: true,
            ..Erasure::default()
        };
        self.start_job(StartJobRequest {
            erasure: Some(erasure),
            ..StartJobRequest::default()
        })
    }

    /// Waits for the exit code of a job, and for all that it prints.
    fn end_of_job(&self, id: &str) -> (u32, String) {
        let (caller, request) = (self.caller(), GetRunRequest { id: id.to_owned() });
        let output = eventually("the end of the job", || {
            caller
                .call(async |client| client.get_job(request.clone()).await)
                .output
        });
        (output.exit_code, output.stdout + &output.stderr)
    }
}

#[test]
fn an_erasure_comes_after_older_replays_and_only_those_who_may_erase_cancel_it() {
    let space = shop(LOAD, "1,bob@example.com,30\n2,,-1\n");
    let root = space.root();
    let cluster = start(root);
    let (code, text) = cluster.end_of_job(&cluster.start_erasure(" "));
    assert!(code == 2 && text.contains("has no value"), "{text}");
    cluster.text(
        root,
        &["replay", "load", "--cluster", "--export", "corrected.jsonl"],
    );
    let mut record: Value = serde_json::from_str(&space.text("corrected.jsonl")).unwrap();
    record["record"] = serde_json::json!({ "id": 2, "email": ANN, "age": 1 });

    cluster.text(root, &["cluster", "drain", "one"]);
    let cancelled = cluster.start_erasure(ANN);
    cluster.expect(
        "ron",
        root,
        &["runs", "cancel", &cancelled],
        1,
        "that can `erase:rows`",
    );
    cluster.run_as("ola", root, &["runs", "cancel", &cancelled]);
    let evidence = cluster.text(root, &["cluster", "evidence", "--framework", "gdpr"]);
    assert!(
        evidence.contains(&format!("finished the erasure {cancelled}")),
        "{evidence}"
    );

    let replay = Replay {
        scenario: "load".to_owned(),
        action: Action::Corrected.into(),
        records: record.to_string(),
        ..Replay::default()
    };
    cluster.start_job(StartJobRequest {
        replay: Some(replay),
        ..StartJobRequest::default()
    });
    let erasure = cluster.start_erasure(ANN);
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    let (_, text) = cluster.end_of_job(&erasure);
    cluster.expect(
        "ola",
        root,
        &["cluster", "audit", "--herd", "team"],
        0,
        "replayed 1 record",
    );
    assert!(
        cluster
            .text(root, &["runs", "logs", &erasure])
            .contains("out/all"),
        "{text}"
    );
    assert!(
        space.table("out/all").len() == 1 && !text.contains("no location has this value"),
        "{text}"
    );
}

#[test]
fn an_erasure_removes_the_files_of_killed_runs_and_waits_for_the_disk_of_its_herd() {
    let huge = "\n@herd(team)\nScenario: huge\n  @source(type=csv, path=\"in/a.csv\", contract=Customer) as customers\n  @resources(memory=900GiB)\n  @step(name=Clean)\n    @do   email = lower(trim(email))\n  @sink(type=csv, path=\"out/huge.csv\", contract=Hashed)\n";
    let space = shop(
        &format!("{LOAD}{huge}"),
        "1,bob@example.com,30\n2,cy@example.com,-1\n",
    );
    let root = space.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    cluster.add_account(root, "ola");
    cluster.wait_for(root, &["runs", "ps"], |scenarios| {
        scenarios.contains("succeeded")
    });

    // This is what a killed run leaves. No agent is large enough for `huge`, which must not keep
    // the erasure from starting.
    let state = ".runi/cluster/shop/dev/load";
    space.write("out/.runi-tmp/staged", ANN);
    space.write(&format!("{state}/tmp/.runi-tmp/spills/rows"), ANN);
    space.write(
        &format!("{state}/tmp/list"),
        "out/.runi-tmp/staged\0.runi/tmp/.runi-tmp/spills\0",
    );
    let (code, text) = cluster.end_of_job(&cluster.start_erasure(ANN));
    assert_eq!(code, 0, "{text}");
    assert_nowhere(root, ANN);

    let other = Space::empty();
    other.write("in/a.csv", "id,email,age\n");
    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    cluster.add(
        "two",
        other.root(),
        &[
            "cluster",
            "agent",
            "--join",
            token.trim(),
            "--data",
            other.root().to_str().unwrap(),
        ],
    );
    cluster.text(root, &["cluster", "drain", "one"]);
    let erasure = cluster.start_erasure(ANN);
    cluster.wait_for(root, &["runs", "why", &erasure], |text| {
        text.contains("storage forget ")
    });

    // The server stays, but its disk is replaced.
    let why = cluster.text(root, &["runs", "why", &erasure]);
    let (_, advice) = why.split_once("storage forget ").unwrap();
    let (id, _) = advice.split_once('`').unwrap();
    std::fs::remove_dir_all(root.join(".runi/directories")).unwrap();
    cluster.wait_for(root, &["cluster", "storage", "list"], |text| {
        text.contains("none (was on one)")
    });
    cluster.text(root, &["cluster", "storage", "forget", id, "--yes"]);
    let (code, text) = cluster.end_of_job(&erasure);
    assert_eq!(code, 0, "{text}");
    cluster.expect(
        "ola",
        root,
        &["replay", "load", "--cluster"],
        0,
        "0 records",
    );
}

#[test]
fn the_intervals_of_another_herd_are_no_change_of_lineage() {
    let scenarios = r#"@herd(team)
Scenario: load
  @source(type=csv, path="in/a.csv", contract=Customer) as customers
  @interval(day)
  @sink(type=parquet, path="out/keys-${start}.parquet", contract=Hashed)

@herd(other)
Scenario: copy
  @source(type=parquet, path="out/keys-${start}.parquet", contract=Hashed) as keys
  @interval(day)
  @sink(type=delta, path="copies/all", contract=Key, mode=append)
"#;
    let space = shop(scenarios, &format!("1,{ANN},30\n2,bob@example.com,40\n"));
    space.write("contracts/key.contract", "Contract: Key\n  id  int64\n");
    space.write("herds/other.herd", "name = \"other\"\n");
    space.replace("herds/team.herd", "[roles]", READERS);
    let root = space.root();
    let cluster = start(root);
    for scenario in ["load", "copy"] {
        let day = ["--start", "2026-01-01", "--end", "2026-01-01", "--wait"];
        cluster.text(root, &[&["runs", "trigger", scenario], &day[..]].concat());
    }

    let erase = ["privacy", "erase", "Key.id=1", "--yes"];
    let erase = [&erase[..], &["--cluster", "--herd", "other"]].concat();
    let output = cluster.command(root, &erase).output().unwrap();

    // The report also lists the source, which only its own herd can change.
    let report = String::from_utf8_lossy(&output.stdout);
    let rows = space.table("copies/all");
    let ids = BTreeSet::from_iter(rows.iter().map(|row| row["id"].as_deref()));
    assert_eq!(ids, BTreeSet::from([Some("2")]), "{report}");
}
