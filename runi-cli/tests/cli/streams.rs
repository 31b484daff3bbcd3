//! Streams through the command line.

mod commands;
mod sqlite;

use crate::support::Space;

const EVENT: &str = "Contract: Event
  id      int64           @required
  who     string          @required
  at      timestamp(UTC)  @required
  amount  int64           @range(min=0, max=100)
";

const EVENTS: &str =
    r#"@source(type=json, path="events/*.jsonl", contract=Event, stream=true) as events"#;
const SINKS: &str = "@sink(type=json, path=\"out/rows\", mode=append)\n@sink(type=json, path=\"out/invalid\", mode=append, on=invalid)";
const INVALID: &str = r#"@sink(type=json, path="out/invalid", mode=append, on=invalid)"#;
const COUNT: &str =
    "@step(name=Count)\n  @do select window_start, count(*) as n from events group by window_start";

/// A workspace with a scenario that has these lines after the source `events`.
fn space(lines: &[&str]) -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"streams\"\nedition = \"2026\"\n",
    );
    space.write("contracts/event.contract", EVENT);
    space.write("events/empty.jsonl", "");
    space.write("others/empty.jsonl", "");
    space.write(
        "features/stream.dsl",
        format!("Feature: Streams\n\n{}", scenario("Stream", lines)),
    );
    space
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

/// The sorted lines of all files that the batches have added to a directory.
fn lines(space: &Space, directory: &str) -> Vec<String> {
    let files = std::fs::read_dir(space.path(directory))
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
fn quarantined(space: &Space, directory: &str) -> Vec<(String, String)> {
    let rows = lines(space, directory)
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
fn counts(space: &Space) -> Vec<u64> {
    lines(space, "out/rows")
        .iter()
        .map(|line| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["n"]
                .as_u64()
                .unwrap()
        })
        .collect()
}

fn arrive(space: &Space, name: &str, seconds: &[u64]) {
    space.write(
        "events/.new",
        seconds
            .iter()
            .map(|second| event(*second, "ann", *second, 1) + "\n")
            .collect::<String>(),
    );
    std::fs::rename(
        space.path("events/.new"),
        space.path(&format!("events/{name}.jsonl")),
    )
    .unwrap();
}
