//! What `runi run` tells receivers of telemetry. `tests/oracles/telemetry` lets other programs read
//! the same.

use crate::support::{CommandResult, Space};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

pub const TRACE: u128 = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c;
pub const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
/// A value of a row.
const CANARY: &str = "canary-7f3a";

/// The first line and the headers of each request, and its body.
type Requests = Mutex<Vec<(String, Vec<u8>)>>;

/// How a receiver answers the first request for a path that contains a text: the status, headers
/// and the body.
type FirstAnswers = &'static [(&'static str, &'static str)];

/// A web server that accepts everything.
pub struct Receiver {
    address: String,
    requests: Arc<Requests>,
}

impl Receiver {
    pub fn start() -> Self {
        Self::answering(&[])
    }

    fn answering(first: FirstAnswers) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let receiver = Self {
            address: format!("http://{}", listener.local_addr().unwrap()),
            requests: Arc::default(),
        };
        let requests = Arc::clone(&receiver.requests);
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| _ = answer(&stream, &requests, first))
        });
        receiver
    }

    pub fn variables(&self) -> Vec<(&'static str, &str)> {
        let names = [
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            "OPENLINEAGE_URL",
            "RUNI_PUSHGATEWAY_URL",
        ];
        names
            .map(|name| (name, self.address.as_str()))
            .into_iter()
            .chain([("RUNI_TELEMETRY_WAIT", "120")])
            .collect()
    }

    /// The bodies of the requests whose path or headers contain a text, in a row.
    pub fn bodies(&self, part: &str) -> Vec<u8> {
        self.requests
            .lock()
            .unwrap()
            .iter()
            .filter(|(head, _)| head.contains(part))
            .flat_map(|(_, body)| body.clone())
            .collect()
    }

    pub fn has(&self, path: &str, part: impl AsRef<[u8]>) -> bool {
        self.bodies(path)
            .windows(part.as_ref().len())
            .any(|window| window == part.as_ref())
    }

    /// The events of OpenLineage.
    pub fn events(&self) -> Vec<Value> {
        let bodies = self.bodies("/api/v1/lineage");
        let mut events: Vec<Value> = serde_json::Deserializer::from_slice(&bodies)
            .into_iter()
            .map(Result::unwrap)
            .collect();
        // After a late answer, an event comes again.
        events.dedup();
        events
    }
}

fn answer(mut stream: &TcpStream, requests: &Requests, first: FirstAnswers) -> Option<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head).ok()? > 2 {}
    let mut body = vec![
        0;
        head.lines()
            .find_map(|line| line.strip_prefix("content-length: "))?
            .parse()
            .ok()?
    ];
    reader.read_exact(&mut body).ok()?;
    let mut requests = requests.lock().unwrap();
    let special = first.iter().find(|(path, _)| {
        head.contains(path) && !requests.iter().any(|(head, _)| head.contains(path))
    });
    requests.push((head, body));
    let (status, body) = special
        .and_then(|(_, answer)| answer.split_once("\n\n"))
        .unwrap_or(("200 OK", ""));
    stream
        .write_all(
            format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .as_bytes(),
        )
        .ok()
}

fn run(space: &Space, variables: &[(&str, &str)]) -> CommandResult {
    let arguments = ["run", "--force", "--format", "json"];
    CommandResult::new(
        space
            .command(&arguments)
            .envs(variables.iter().copied())
            .output()
            .unwrap(),
        &arguments,
    )
}

fn kinds(events: &[Value]) -> Vec<&str> {
    events
        .iter()
        .map(|event| event["eventType"].as_str().unwrap())
        .collect()
}

#[test]
fn one_id_ties_lineage_traces_and_logs_together() {
    let (space, receiver) = (
        Space::rows(format!("id,name\n1,a\n{CANARY},b\n")),
        Receiver::start(),
    );
    let second = "\nScenario: Count\n  @source(type=csv, path=\"out/rows.csv\", contract=Row) as rows\n  @step(name=Sum)\n    \
                  @do select sum(id) as total from rows\n  @sink(type=csv, path=\"out/total.csv\")\n";
    space.write(
        "features/copy.dsl",
        space.text("features/copy.dsl") + second,
    );
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[env.dev]\noutputs = \"own\"\n",
    );
    let more = [
        ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b"),
        ("OPENLINEAGE_API_KEY", "c"),
    ];
    let records = run(&space, &[&receiver.variables()[..], &more].concat())
        .exits(0)
        .runs();
    let events = receiver.events();
    assert_eq!(kinds(&events), ["START", "COMPLETE", "START", "COMPLETE"]);
    assert!(
        events[..2]
            .iter()
            .all(|event| event["run"]["runId"] == records[0]["run_id"]),
        "{events:?}"
    );
    let id: uuid::Uuid = records[0]["run_id"].as_str().unwrap().parse().unwrap();
    assert!(
        receiver.has("/v1/traces", id)
            && receiver.has("/v1/logs", id)
            && receiver.has("/v1/traces", "stage rows")
    );
    assert!(
        receiver.has("api-key: a b", id) && receiver.has("authorization: Bearer c", id.to_string())
    );
    assert!(space.text("own/out/bad.jsonl").contains(CANARY) && !receiver.has("", CANARY));

    let (read, written) = (&events[1]["inputs"][0], &events[1]["outputs"][0]);
    assert!(
        written["namespace"] == "file"
            && written["name"]
                .as_str()
                .unwrap()
                .ends_with("/own/out/rows.csv"),
        "{written}"
    );
    assert_eq!(
        [
            &read["inputFacets"]["inputStatistics"]["rowCount"],
            &written["outputFacets"]["outputStatistics"]["rowCount"]
        ],
        [2, 1]
    );
    let assertions = read["inputFacets"]["dataQualityAssertions"]["assertions"]
        .as_array()
        .unwrap();
    let broken: Vec<Value> = assertions
        .iter()
        .filter(|one| one["success"] == false)
        .map(|one| json!([one["column"], one["actual"]]))
        .collect();
    assert_eq!(broken, [json!(["id", "1"])]);
    let from =
        &events[3]["outputs"][0]["facets"]["columnLineage"]["fields"]["total"]["inputFields"][0];
    assert_eq!(
        json!([
            from["name"],
            from["field"],
            from["transformations"][0]["subtype"]
        ]),
        json!([written["name"], "id", "AGGREGATION"])
    );
}

#[test]
fn a_failure_is_told_without_its_message_and_counters_go_on() {
    let (space, receiver) = (
        Space::rows_with("", &[("data/rows.csv", "data/*/rows.csv.gz")]),
        Receiver::start(),
    );
    let partition = format!("data/{CANARY}/rows.csv.gz");
    space.write(&partition, "not compressed");
    let variables = [
        &receiver.variables()[..],
        &[
            ("TRACEPARENT", TRACEPARENT),
            ("RUNI_METRICS_FILE", "runi.prom"),
        ],
    ]
    .concat();
    run(&space, &variables).exits(1).stderr_has(&[CANARY]);
    assert!(
        receiver.has("/v1/traces", TRACE.to_be_bytes())
            && receiver.has("/v1/logs", TRACE.to_be_bytes())
            && !receiver.has("", CANARY)
    );

    // This one fails before it has a record.
    std::fs::remove_dir_all(space.path("data")).unwrap();
    space.command(&["run"]).envs(variables).output().unwrap();
    let events = receiver.events();
    assert_eq!(kinds(&events), ["START", "FAIL", "START", "FAIL"]);
    assert_eq!(
        events[1]["run"]["facets"]["errorMessage"]["message"],
        "the run has failed with an error: E0803 (bad-input)"
    );
    let twice = "scenario=\"copy-rows\",state=\"failed\"} 2.0\n";
    assert!(
        space.text("runi.prom").contains(twice) && receiver.has("PUT /metrics/job/runi/", twice),
        "{}",
        space.text("runi.prom")
    );
}

#[test]
fn a_run_with_several_attempts_ends_once() {
    let slow = "@step(name=Slow)\n    @do  select a.id, a.name from rows a, rows b, rows c, rows d where a.id + b.id + c.id + d.id < 0\n  \
                @timeout(300ms)\n  @retry(times=1, backoff=10ms)\n  @sink(type=csv, path=\"out/rows.csv\")";
    let rows: String = (0..2000).map(|id| format!("{id},a\n")).collect();
    let space = Space::rows_with(
        format!("id,name\n{rows}"),
        &[("@sink(type=csv, path=\"out/rows.csv\")", slow)],
    );
    let receiver = Receiver::start();
    run(
        &space,
        &[
            &receiver.variables()[..],
            &[("RUNI_METRICS_FILE", "runi.prom")],
        ]
        .concat(),
    )
    .exits(4);
    assert_eq!(kinds(&receiver.events()), ["START", "FAIL"]);
    let metrics = space.text("runi.prom");
    assert!(
        metrics.contains("state=\"failed\"} 1.0\n") && metrics.contains("cause=\"timeout\"} 2.0\n"),
        "{metrics}"
    );
    assert!(
        receiver.has("/v1/logs", "will start again")
            && receiver.has("PUT /metrics/", "state=\"failed\"} 0.0\n")
    );
}

#[test]
fn the_file_with_metrics_has_the_scenarios_that_exist() {
    let space = Space::rows("id,name\n1,a\nx,b\n");
    let other = "Feature: More\n\nScenario: Other\n  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  \
                 @sink(type=csv, path=\"out/other.csv\")\n";
    space.write("features/other.dsl", other);
    let after = |arguments: &[&str]| {
        CommandResult::new(
            space
                .command(arguments)
                .env("RUNI_METRICS_FILE", "runi.prom")
                .output()
                .unwrap(),
            arguments,
        )
        .exits(0);
        space.text("runi.prom")
    };
    let first = after(&["run"]);
    assert!(
        first
            .lines()
            .any(|line| line.starts_with("runi_last_run_quarantined_ratio{")
                && line.ends_with(" 0.5")),
        "{first}"
    );
    assert!(after(&["run", "copy-rows", "--force"]).contains("scenario=\"other\""));
    std::fs::remove_file(space.path("features/other.dsl")).unwrap();
    assert!(!after(&["run", "--force"]).contains("scenario=\"other\""));
}

#[test]
fn a_command_that_runs_nothing_removes_the_gauges_of_a_killed_run() {
    let space = Space::rows("id,name\n1,a\n");
    space.runi(&["run"]).exits(0);
    space.write("runi.prom", "runi_active_read_rows 1\n");

    let mut command = space.command(&["run"]);
    let output = command.env("RUNI_METRICS_FILE", "runi.prom").output();
    CommandResult::new(output.unwrap(), &["run"]).exits(0);
    assert_eq!(space.records().len(), 1);
    assert!(!space.text("runi.prom").contains("runi_active_"));
}

#[test]
fn counters_go_on_after_a_damaged_file() {
    let space = Space::rows("id,name\n1,a\n");
    let has_counted = |runs: u32| {
        run(&space, &[("RUNI_METRICS_FILE", "runi.prom")]).exits(0);
        assert!(
            space
                .text("runi.prom")
                .contains(&format!("state=\"succeeded\"}} {runs}.0\n")),
            "{}",
            space.text("runi.prom")
        );
    };
    // Both are longer than what replaces them, and the second one is too large to be read.
    for length in [100_000, 2_000_000] {
        space.write(".runi/metrics/dev.copy-rows.json", "x".repeat(length));
        has_counted(1);
    }
    has_counted(2);
}

#[test]
fn the_last_messages_are_sent_again_if_the_receiver_allows_it() {
    let space = Space::rows("id,name\n1,a\n");
    let receiver = Receiver::answering(&[
        ("/metrics/", "503 Service Unavailable\r\nretry-after: 1\n\n"),
        ("/v1/traces", "500 Internal Server Error\n\n"),
        // A partial success with three rejected records.
        ("/v1/logs", "200 OK\n\n\x0a\x02\x08\x03"),
    ]);
    let done = run(
        &space,
        &[
            &receiver.variables()[..],
            &[("OTEL_EXPORTER_OTLP_TIMEOUT", "120000")],
        ]
        .concat(),
    );
    done.exits(0).stderr_has(&[
        "1 message (traces): the response status is 500",
        "(logs): the receiver has rejected 3",
    ]);
    let pushed = String::from_utf8(receiver.bodies("PUT /metrics/")).unwrap();
    assert!(
        pushed.matches("state=\"succeeded\"} 1.0\n").count() >= 2,
        "{pushed}"
    );
}

#[test]
fn a_run_succeeds_whatever_its_receivers_do() {
    let space = Space::rows("id,name\n1,a\n");
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://ann:hunter2@{}", silent.local_addr().unwrap());
    let variables = [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", address.as_str()),
        // The test would not end if the run waited for an answer.
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "4000000000"),
        ("RUNI_FLUENT_ADDRESS", "127.0.0.1:1"),
        ("OPENLINEAGE_URL", "marquez"),
        ("RUNI_METRICS_FILE", "data/rows.csv/runi.prom"),
    ];
    let said = [
        &format!(
            "`http://{}/` has missed 1 message (traces): the receiver did not respond in time",
            silent.local_addr().unwrap()
        ),
        "`127.0.0.1:1` has missed 2 messages (fluent)",
        "`OPENLINEAGE_URL` is ignored, because it must be an address",
        "the metrics are not stored",
    ];
    run(&space, &variables).exits(0).stderr_has(&said);
    assert!(space.exists("out/rows.csv"));
}
