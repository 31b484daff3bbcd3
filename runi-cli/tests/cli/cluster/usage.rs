//! What runs have used: metrics, telemetry, cost and budgets.

use super::processes::{eventually, signal};
use super::runs::endless;
use super::tokens::two_herds;
use super::{Cluster, SERVER};
use crate::support::Space;
use crate::telemetry::{Receiver, TRACE, TRACEPARENT};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

impl Cluster {
    fn start_with(&mut self, receiver: &Receiver, root: &Path) {
        let mut command = self.command(root, SERVER);
        command.envs(receiver.variables());
        self.start_node(command, "one", SERVER);
    }

    /// The status and the text of `/metrics`.
    fn scrape(&self, token: &str) -> (u16, String) {
        self.scrape_at(&self.own_credentials().address, token)
    }

    pub(super) fn scrape_at(&self, address: &str, token: &str) -> (u16, String) {
        let credentials = self.own_credentials();
        let roots =
            [ureq::tls::Certificate::from_pem(credentials.ca_certificate.as_bytes()).unwrap()];
        let tls = ureq::tls::TlsConfig::builder()
            .root_certs(roots.into())
            .build();
        let agent = ureq::Agent::config_builder()
            .tls_config(tls)
            .proxy(None)
            .http_status_as_error(false)
            .build()
            .new_agent();
        let request = agent.get(format!("https://{address}/metrics"));
        let mut answer = request
            .header("authorization", format!("Bearer {token}"))
            .call()
            .unwrap();
        (
            answer.status().as_u16(),
            answer.body_mut().read_to_string().unwrap(),
        )
    }

    pub(super) fn metrics(&self) -> String {
        self.scrape(&self.own_credentials().token).1
    }

    pub(super) fn json(&self, root: &Path, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.text(root, &[arguments, &["--format", "json"]].concat()))
            .unwrap()
    }
}

/// The sum of the series that contain all of these texts.
pub(super) fn sum(metrics: &str, parts: &[&str]) -> f64 {
    let series = metrics
        .lines()
        .filter(|line| !line.starts_with('#') && parts.iter().all(|part| line.contains(part)));
    series
        .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
        .reduce(|a, b| a + b)
        .unwrap_or_else(|| panic!("{parts:?}: {metrics}"))
}

fn total(report: &Value, field: &str) -> f64 {
    report["lines"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|line| line[field].as_f64())
        .sum()
}

/// Waits for these events of a scenario.
fn expect_events(receiver: &Receiver, scenario: &str, kinds: &[&str]) -> Vec<Value> {
    let own = || {
        receiver
            .events()
            .into_iter()
            .filter(|event| event["job"]["name"].as_str().unwrap().ends_with(scenario))
            .collect::<Vec<_>>()
    };
    let events = eventually("events", || {
        Some(own()).filter(|events| events.len() >= kinds.len())
    });
    assert_eq!(
        events
            .iter()
            .map(|event| event["eventType"].as_str().unwrap())
            .collect::<Vec<_>>(),
        kinds
    );
    events
}

fn every_shipped_metric_exists(metrics: &str) {
    let known: BTreeSet<&str> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    let name = regex::Regex::new(r"\bruni_[a-z_]+").unwrap();
    for file in [
        "packaging/monitoring/alerts.yml",
        "packaging/monitoring/dashboard.json",
        "docs/guides/telemetry.md",
    ] {
        let text =
            std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file))
                .unwrap();
        // This cluster has no streams, executors, branches, intervals or active runs. Their tests
        // check these names.
        let used: BTreeSet<&str> = name
            .find_iter(&text)
            .map(|found| found.as_str())
            .filter(|name| !name.starts_with("runi_stream_"))
            .filter(|name| !name.starts_with("runi_distributed_"))
            .filter(|name| !name.starts_with("runi_gitops_"))
            .filter(|name| !name.starts_with("runi_active_") || *name == "runi_active_runs")
            .filter(|name| *name != "runi_dataset_missing_intervals")
            // An external label.
            .filter(|name| *name != "runi_url")
            .collect();
        assert!(
            used.len() > 5 && used.is_subset(&known),
            "{file}: {:?}",
            used.difference(&known)
        );
        assert!(
            !file.starts_with("docs") || used == known,
            "{file} lacks {:?}",
            known.difference(&used)
        );
    }
}

#[test]
fn a_herd_sees_what_it_has_used_and_stays_within_its_budget() {
    let roles = "meter = { members = [\"@bob\"], only = [\"read:metrics\"] }\nclerk = { members = [\"@cy\"], only = [\"read:cost\"] }";
    let space = two_herds(&format!("{roles}\n[budget]\nwarn = 1\nstop = 1_000"));
    let root = space.root();
    add_domain_and_schedule(&space);
    let (mut cluster, receiver) = (Cluster::new(), Receiver::start());
    cluster.start_with(&receiver, root);
    assert!(
        cluster
            .command(root, &["apply", "--wait"])
            .env("TRACEPARENT", TRACEPARENT)
            .output()
            .unwrap()
            .status
            .success()
    );
    let run = cluster.json(root, &["runs", "ps"])[0]["lastRun"].clone();
    let cpu = run["usage"][0]["slices"][0]["cpuMs"]
        .as_f64()
        .unwrap_or_else(|| panic!("{run}"))
        / 1000.0;
    assert!(
        run["scenario"] == "ours" && run["usage"][0]["cause"] == "success",
        "{run}"
    );
    check_exported_telemetry(&receiver, &run);

    check_usage_visibility(&cluster, root, cpu);

    // Each run reads 5 bytes. Midnight may pass meanwhile, so the period has no limits.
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
    let report = |by: &str| {
        cluster.json(
            root,
            &[
                "cluster",
                "cost",
                "--herd",
                "team",
                "--from",
                "2020-01-01",
                "--by",
                by,
            ],
        )
    };
    set_price("1000000000");
    for report in ["herd", "scenario", "dataset"].map(report) {
        assert_eq!(
            ["cpuSeconds", "bytesRead", "bytesWritten", "cost"].map(|field| total(&report, field)),
            [cpu, 5.0, 5.0, 5.0],
            "{report}"
        );
        assert!(total(&report, "memoryGbSeconds") > 0.0, "{report}");
    }
    check_price_rules_and_focus_export(&cluster, root);

    // A budget begins anew with each month, so the test repeats this if one has ended meanwhile.
    let month = || report("herd")["budgets"][0]["month"].clone();
    loop {
        let first = month();
        set_price("1000000000");
        (0..2).for_each(|_| drop(cluster.text(root, &["runs", "trigger", "ours", "--wait"])));
        let why = cluster.text(root, &["runs", "why", "ours"]);
        set_price("1000000000000");
        let ratio = sum(&cluster.metrics(), &["runi_budget_used_ratio", "stop"]);
        cluster.text(root, &["runs", "trigger", "ours"]);
        cluster.wait_for(root, &["runs", "ps"], |listed| {
            listed.contains("the herd `team` has used up its budget") || month() != first
        });
        cluster.text(root, &["runs", "trigger", "theirs", "--wait"]);
        let waiting = sum(&cluster.metrics(), &["runi_active_runs", "team", "waiting"]);
        if month() == first {
            assert!(
                why.contains("has reached the `warn` threshold of its budget")
                    && ratio >= 10.0
                    && waiting == 1.0,
                "{why} {ratio} {waiting}"
            );
            break;
        }
    }
    space.replace("herds/team.herd", "stop = 1_000", "stop = 1_000_000");
    cluster.text(root, &["apply"]);
    cluster.wait_for(root, &["runs", "ps"], |listed| {
        listed.matches("succeeded").count() == 2
    });
}

fn add_domain_and_schedule(space: &Space) {
    space.replace(
        "features/all.dsl",
        "@herd(team)\nScenario: ours",
        "@module(domain=shop)\n@herd(team)\nScenario: ours",
    );
    // Only a schedule can be late. This one is due once in four years.
    space.replace(
        "features/all.dsl",
        "Scenario: theirs\n",
        "Scenario: theirs\n  @schedule(\"0 0 29 2 *\")\n",
    );
}

fn check_usage_visibility(cluster: &Cluster, root: &Path, cpu: f64) {
    // Each account sees only its herd, and only with the permission.
    ["bob", "cy"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    every_shipped_metric_exists(&cluster.metrics());
    assert_eq!(cluster.scrape("wrong").0, 401);
    let [bob, cy] = ["bob", "cy"].map(|name| cluster.scrape(&cluster.token_of(name)).1);
    assert!(
        cluster.metrics().contains("theirs")
            && !bob.contains("theirs")
            && !bob.contains("\"other\"")
            && !cy.contains("herd=\""),
        "{bob}{cy}"
    );
    assert_eq!(
        sum(
            &bob,
            &[
                "runi_stage_rows_total",
                "domain=\"shop\"",
                "stage=\"rows\",contract=\"Row\",outcome=\"passed\""
            ]
        ),
        1.0
    );
    assert_eq!(sum(&bob, &["runi_slice_cpu_seconds_total"]), cpu);
    let (_, seen) = cluster.run_as(
        "cy",
        root,
        &["cluster", "cost", "--by", "dataset", "--from", "2020-01-01"],
    );
    assert!(
        seen.contains("out/ours.csv") && seen.contains("has no prices") && !seen.contains("theirs"),
        "{seen}"
    );
    cluster.expect(
        "cy",
        root,
        &["cluster", "cost", "--herd", "other"],
        1,
        "`read:cost`",
    );
    cluster.expect(
        "bob",
        root,
        &["cluster", "cost", "--from", "2020-01-01"],
        0,
        "no run has ended",
    );
    cluster.expect(
        "cy",
        root,
        &["cluster", "cost", "--format", "focus"],
        1,
        "runi cluster cost set-prices",
    );
    cluster.expect(
        "cy",
        root,
        &["cluster", "cost", "set-prices", "--currency", "EUR"],
        1,
        "only administrators",
    );
}

fn check_price_rules_and_focus_export(cluster: &Cluster, root: &Path) {
    assert!(cluster.json(root, &["cluster", "cost", "--until", "2020-01-31"])["lines"].is_null());
    assert!(
        !cluster
            .run(
                root,
                &["cluster", "cost", "set-prices", "--currency", "USD"]
            )
            .status
            .success()
    );
    assert!(
        cluster
            .text(root, &["cluster", "audit"])
            .contains("set the prices from 2020-01-01 on")
    );
    let focus = cluster.text(
        root,
        &[
            "cluster",
            "cost",
            "--herd",
            "team",
            "--from",
            "2020-01-01",
            "--format",
            "focus",
        ],
    );
    let mut rows = csv::Reader::from_reader(focus.as_bytes());
    assert_eq!(&rows.headers().unwrap()[0], "BilledCost");
    assert_eq!(
        rows.records()
            .map(|row| row.unwrap()[0].parse::<f64>().unwrap().round())
            .collect::<Vec<_>>(),
        [0.0, 0.0, 5.0, 0.0]
    );
}

fn check_exported_telemetry(receiver: &Receiver, run: &Value) {
    let events = expect_events(receiver, "ours", &["START", "COMPLETE"]);
    assert!(
        events[1]["run"]["runId"] == run["id"]
            && events[1]["outputs"][0]["facets"]["columnLineage"].is_object(),
        "{events:?}"
    );
    eventually("the trace", || {
        (receiver.has("/v1/traces", TRACE.to_be_bytes())
            && receiver.has("/v1/traces", "running on `one`"))
        .then_some(())
    });
}

#[test]
fn runs_that_end_without_a_record_are_counted_and_told() {
    let space = endless();
    let root = space.root();
    let (mut cluster, receiver) = (Cluster::new(), Receiver::start());
    cluster.start_with(&receiver, root);
    cluster.text(root, &["apply"]);
    let [_, inner] = cluster.slice("one");
    cluster.wait_for(root, &["runs", "logs", "copy-rows"], |log| !log.is_empty());
    eventually("some CPU time", || {
        runi_telemetry::process_cpu(inner).filter(|time| *time >= 100)
    });
    assert!(signal(inner, "KILL"));
    let events = expect_events(&receiver, "copy-rows", &["START", "FAIL"]);
    assert_eq!(
        events[1]["run"]["facets"]["errorMessage"]["message"],
        "a signal has ended the run"
    );
    assert!(
        events[1]["inputs"][0]["name"]
            .as_str()
            .unwrap()
            .ends_with("/data/rows.csv"),
        "{}",
        events[1]
    );
    assert!(
        total(
            &cluster.json(root, &["cluster", "cost", "--from", "2020-01-01"]),
            "cpuSeconds"
        ) >= 0.1
    );

    // The second run loses its agent, and is cancelled while it waits. The counters survive the
    // restart.
    cluster.text(root, &["runs", "trigger"]);
    expect_events(&receiver, "copy-rows", &["START", "FAIL", "START"]);
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.kill("one");
    cluster.start_with(&receiver, root);
    cluster.wait_for(root, &["runs", "ps"], |listed| listed.contains("waiting"));
    cluster.text(root, &["runs", "cancel", "copy-rows"]);
    expect_events(&receiver, "copy-rows", &["START", "FAIL", "START", "ABORT"]);
    let metrics = cluster.metrics();
    let counted = [
        "cause=\"signal\"",
        "cause=\"lost\"",
        "runi_attempts_total",
        "state=\"failed\"",
        "state=\"cancelled\"",
        "runi_last_run_failed{",
    ];
    assert_eq!(
        counted.map(|part| sum(&metrics, &[part])),
        [1.0, 1.0, 2.0, 1.0, 1.0, 1.0]
    );
}
