//! Streams: their rows equal those of a batch, whatever happens in between.

mod equal;
mod log;
mod maintenance;
mod rejected;
mod tables;
mod updates;
mod watermarks;

use crate::run::support::Fixture;
use log::Topic;
use runi_connectors::file_connectors;
use runi_engine::run::RunOptions;
use runi_model::ir::{NodeKind, Pipeline};

const EVENT: &str = "Contract: Event
  id      int64           @required
  who     string          @required
  at      timestamp(UTC)  @required
  amount  int64           @range(min=0, max=100)
";

const EVENTS: &str =
    r#"@source(type=json, path="events/*.jsonl", contract=Event, stream=true) as events"#;
const OTHERS: &str =
    r#"@source(type=json, path="others/*.jsonl", contract=Event, stream=true) as others"#;
const SINKS: &str = "@sink(type=json, path=\"out/rows\", mode=append)\n@sink(type=json, path=\"out/invalid\", mode=append, on=invalid)";
const INVALID: &str = r#"@sink(type=json, path="out/invalid", mode=append, on=invalid)"#;
const COUNT: &str =
    "@step(name=Count)\n  @do select window_start, count(*) as n from events group by window_start";

/// A workspace with a scenario that has these lines after the source `events`.
fn fixture(lines: &[&str]) -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write("contracts/event.contract", EVENT);
    fixture.write("events/empty.jsonl", "");
    fixture.write("others/empty.jsonl", "");
    fixture.write(
        "features/stream.dsl",
        format!("Feature: Streams\n\n{}", scenario("Stream", lines)),
    );
    fixture
}

fn scenario(name: &str, lines: &[&str]) -> String {
    let body: String = [&[EVENTS], lines]
        .concat()
        .join("\n")
        .lines()
        .map(|line| format!("  {line}\n"))
        .collect();
    format!("Scenario: {name}\n{body}")
}

/// An event at this second of the first hour of 2020.
fn event(id: u64, who: &str, second: u64, amount: i64) -> String {
    format!(
        r#"{{"id":{id},"who":"{who}","at":"2020-01-01T00:{:02}:{:02}Z","amount":{amount}}}"#,
        second / 60,
        second % 60
    )
}

fn arrive(fixture: &Fixture, name: &str, seconds: &[u64]) {
    fixture.write(
        "events/.new",
        seconds
            .iter()
            .map(|second| event(*second, "ann", *second, 1) + "\n")
            .collect::<String>(),
    );
    std::fs::rename(
        fixture.path("events/.new"),
        fixture.path(&format!("events/{name}.jsonl")),
    )
    .unwrap();
}

fn pipeline(fixture: &Fixture) -> Pipeline {
    fixture.pipelines().remove(0)
}

/// The pipeline, with a log instead of each directory. Its scheme is the name of the source.
fn with_logs(fixture: &Fixture) -> Pipeline {
    let mut pipeline = pipeline(fixture);
    for node in &mut pipeline.nodes {
        if let NodeKind::Source(source) = &mut node.kind
            && source.only_new
        {
            source.location.path = format!("{}://topic", node.name);
        }
    }
    pipeline
}

fn options(fixture: &Fixture, events: &Topic, others: &Topic) -> RunOptions {
    let connectors = file_connectors()
        .with(events.connector("events", |location| location.scheme() == Some("events")))
        .with(others.connector("others", |location| location.scheme() == Some("others")));
    RunOptions {
        connectors,
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    }
}

/// The sorted lines of all files that the batches have added to a directory.
fn lines(fixture: &Fixture, directory: &str) -> Vec<String> {
    let files = std::fs::read_dir(fixture.path(directory))
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    let texts: Vec<String> = files
        .filter(|path| path.is_file())
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect();
    let mut lines: Vec<String> = texts
        .iter()
        .flat_map(|text| text.lines())
        .map(str::to_owned)
        .collect();
    lines.sort();
    lines
}

/// The first rule and the record of each quarantined row, sorted.
fn quarantined(fixture: &Fixture, directory: &str) -> Vec<(String, String)> {
    let rows = lines(fixture, directory)
        .into_iter()
        .map(|line| serde_json::from_str::<serde_json::Value>(&line).unwrap());
    let mut rows: Vec<_> = rows
        .map(|row| {
            (
                row["rules"][0].as_str().unwrap().to_owned(),
                row["record"].as_str().unwrap().to_owned(),
            )
        })
        .collect();
    rows.sort();
    rows
}

/// The column `n` of `out/rows`, in the order of the windows.
fn counts(fixture: &Fixture) -> Vec<u64> {
    lines(fixture, "out/rows")
        .iter()
        .map(|line| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["n"]
                .as_u64()
                .unwrap()
        })
        .collect()
}
