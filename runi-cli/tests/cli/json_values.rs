//! The type `json` in commands, and across all formats.

use crate::support::Space;

/// As a JSON sink writes them.
const ROWS: &str = r#"{"id":1,"value":{"b":[1,null,{"c":"x y"}],"a":123456789012345678901234567890.10}}
{"id":2,"value":"300"}
{"id":3,"value":300}
{"id":4,"value":"a \"b\"\n\u00e9"}
{"id":5,"value":[]}
{"id":6,"value":null}
"#;

const SOURCE: &str = r#"@source(type=json, path="in.jsonl", contract=Event) as events"#;
const SINKS: &str = "@sink(type=json, path=\"out/rows.jsonl\")\n@sink(type=json, path=\"out/bad.jsonl\", on=invalid)";

/// `fields` follow `id` in the contract `Event`, and `lines` are those of the scenario.
fn events(fields: &str, lines: &[&str]) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"events\"\n");
    let fields = fields.replace("; ", "\n  ");
    space.write(
        "contracts/event.contract",
        format!("Contract: Event\n  @version(1.0.0)\n  @owner(tests)\n\n  id int64 @required\n  {fields}\n"),
    );
    space.write(
        "features/load.dsl",
        format!(
            "Feature: Events\n\nScenario: Load\n  {}\n",
            lines.join("\n").replace('\n', "\n  ")
        ),
    );
    space.write("in.jsonl", ROWS);
    space
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn every_format_keeps_the_values() {
    let locations = [
        r#"type=csv, path="out/a.csv""#,
        r#"type=parquet, path="out/a.parquet""#,
        r#"type=arrow, path="out/a.arrow""#,
        r#"type=delta, path="out/a""#,
        r#"type=sqlite, path="out/a.db", table=events"#,
    ];
    let sinks = locations
        .iter()
        .enumerate()
        .map(|(at, location)| format!("@sink({location}, contract=Event, name=sink{at})"));
    let space = events(
        "value json; parts list<struct<m: map<string, json>>>",
        &[SOURCE, &sinks.collect::<Vec<_>>().join("\n")],
    );
    let rows = ROWS.replace(
        "}\n",
        ",\"parts\":[null,{\"m\":{\"k\":1.10,\"l\":\"1\",\"n\":{\"o\":[]}}}]}\n",
    );
    space.write("in.jsonl", rows.replace(':', " :\t"));
    let reader = |(at, location)| {
        format!(
            "\nScenario: Read {at}\n  @source({location}, contract=Event) as events\n  @sink(type=json, path=\"out/{at}.jsonl\")\n"
        )
    };
    space.write(
        "features/read.dsl",
        format!(
            "Feature: Read\n{}",
            locations.iter().enumerate().map(reader).collect::<String>()
        ),
    );
    space.runi(&["run"]).exits(0);
    for (at, location) in locations.iter().enumerate() {
        assert_eq!(space.text(&format!("out/{at}.jsonl")), rows, "{location}");
    }
    for file in ["out/a.parquet", "out/a.arrow"] {
        space
            .runi(&["contract", "gen", file, "--out", "-"])
            .exits(0)
            .stdout_has(&["value  json", "map<string, json>"]);
    }
}

#[test]
fn generated_contracts_have_json_unless_they_had_a_string() {
    let space = events("value json", &[SOURCE, SINKS]);
    space
        .runi(&["contract", "gen", "in.jsonl", "--out", "-"])
        .exits(0)
        .stdout_has(&["value  json"]);
    space.write("tables.sql", "create table doc (body jsonb);");
    space.runi(&["contract", "gen", "tables.sql"]).exits(0);
    space.replace(
        "contracts/doc.contract",
        "body  json",
        "body  string  @format(json)",
    );
    space
        .runi(&["contract", "gen", "tables.sql", "--check"])
        .exits(0);
}

#[test]
fn goldens_and_examples_compare_values() {
    let golden = r#"@golden(input="in.jsonl", output="golden.jsonl")"#;
    let examples = "Examples: the order of keys does not count\n  Given events\n  | id | value |\n  | 1 | {\"a\": 1, \"b\": \"1\"} |\n  become\n  \
        Then rows\n  | value |\n  | {\"b\": \"1\", \"a\": 1} |";
    let space = events(
        "value json",
        &[
            SOURCE,
            r#"@sink(type=parquet, path="out/a.parquet", contract=Event, name=rows)"#,
            golden,
            examples,
        ],
    );
    space.runi(&["test", "--update", "--yes"]).exits(0);
    space.runi(&["test"]).exits(0);
    let written = space.text("golden.jsonl");
    for (from, to) in [("\"300\"", "300"), ("890.10", "891.10")] {
        space.write("golden.jsonl", written.replace(from, to));
        space.runi(&["test"]).exits(1);
    }
    space
        .runi(&["show", "events", "--format", "json"])
        .exits(0)
        .stdout_has(&["\"value\": \"300\"", "\"value\": 300", "890.10}"]);
}

#[test]
fn goldens_compare_all_digits_inside_of_lists() {
    let sink = r#"@sink(type=parquet, path="out/a.parquet", contract=Event)"#;
    let space = events(
        "parts list<json>",
        &[
            SOURCE,
            sink,
            r#"@golden(input="in.jsonl", output="golden.jsonl")"#,
        ],
    );
    let row = "{\"id\":1,\"parts\":[123456789012345678901234567890]}\n";
    space.write("in.jsonl", row);
    for (golden, code) in [(row.to_owned(), 0), (row.replace("0]", "1]"), 1)] {
        space.write("golden.jsonl", golden);
        space.runi(&["test"]).exits(code);
    }
}

#[test]
fn floats_beside_json_keep_their_short_form() {
    let space = events("value json; size float64", &[SOURCE, SINKS]);
    space.write(
        "in.jsonl",
        "{\"id\":1,\"value\":0.0000001,\"size\":0.0000001}\n",
    );
    space
        .runi(&["show", "events", "--format", "json"])
        .exits(0)
        .stdout_has(&["\"value\": 0.0000001, \"size\": 1e-7"]);
}

#[test]
fn a_replay_keeps_strings_and_numbers_apart() {
    let sink = r#"@sink(type=delta, path="out/events", contract=Event, mode=append)"#;
    let source = r#"@source(type=json, path="in*.jsonl", contract=Event, since=last) as events"#;
    let space = events(
        "value json; size int64",
        &[
            source,
            sink,
            r#"@sink(type=delta, path="out/bad", on=invalid, mode=append)"#,
        ],
    );
    space.write("in.jsonl", "{\"id\":1,\"value\":\"300\",\"size\":\"big\"}\n{\"id\":2,\"value\":300,\"size\":\"big\"}\n");
    space.runi(&["run"]).exits(0);
    space
        .runi(&["replay", "load", "--export", "corrected.jsonl"])
        .exits(0);
    space.write(
        "corrected.jsonl",
        space
            .text("corrected.jsonl")
            .replace("\"size\":\"big\"", "\"size\":1"),
    );
    space
        .runi(&["replay", "load", "--from", "corrected.jsonl"])
        .exits(0);
    let values: Vec<String> = space
        .table("out/events")
        .iter()
        .filter_map(|row| row["value"].clone())
        .collect();
    assert_eq!(values, ["\"300\"", "300"]);
}

#[test]
fn json_cannot_be_emitted_as_sql() {
    events("value json", &[SOURCE, SINKS])
        .runi(&["compile", "--emit", "sql", "--dialect", "duckdb"])
        .exits(1)
        .stderr_has(&["the type `json`"]);
}
