//! The type `json` and its functions. `tests/oracles/sql/test_json.py` compares them with DuckDB,
//! and has the tests with other programs.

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

fn step(body: &str) -> Space {
    events(
        "value json",
        &[SOURCE, "@step(name=Parts)", &format!("  @do {body}"), SINKS],
    )
}

fn output(space: &Space) -> String {
    space.runi(&["run"]).exits(0);
    space.text("out/rows.jsonl")
}

fn errors(space: &Space) -> Vec<String> {
    space
        .json_lines("out/bad.jsonl")
        .iter()
        .map(|row| format!("{} {}", row["row"], row["errors"][0].as_str().unwrap()))
        .collect()
}

#[test]
#[cfg_attr(not(feature = "sqlite"), ignore = "needs the sqlite feature")]
fn every_format_keeps_the_values() {
    let places = [
        r#"type=csv, path="out/a.csv""#,
        r#"type=parquet, path="out/a.parquet""#,
        r#"type=arrow, path="out/a.arrow""#,
        r#"type=delta, path="out/a""#,
        r#"type=sqlite, path="out/a.db", table=events"#,
    ];
    let sinks = places
        .iter()
        .enumerate()
        .map(|(at, place)| format!("@sink({place}, contract=Event, name=sink{at})"));
    let space = events(
        "value json; parts list<struct<m: map<string, json>>>",
        &[SOURCE, &sinks.collect::<Vec<_>>().join("\n")],
    );
    let rows = ROWS.replace(
        "}\n",
        ",\"parts\":[null,{\"m\":{\"k\":1.10,\"l\":\"1\",\"n\":{\"o\":[]}}}]}\n",
    );
    space.write("in.jsonl", rows.replace(':', " :\t"));
    let reader = |(at, place)| {
        format!(
            "\nScenario: Read {at}\n  @source({place}, contract=Event) as events\n  @sink(type=json, path=\"out/{at}.jsonl\")\n"
        )
    };
    space.write(
        "features/read.dsl",
        format!(
            "Feature: Read\n{}",
            places.iter().enumerate().map(reader).collect::<String>()
        ),
    );
    space.runi(&["run"]).exits(0);
    for (at, place) in places.iter().enumerate() {
        assert_eq!(space.text(&format!("out/{at}.jsonl")), rows, "{place}");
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
fn invalid_and_deep_texts_are_quarantined() {
    let space = events(
        "value json",
        &[
            r#"@source(type=csv, path="in.csv", contract=Event) as events"#,
            SINKS,
        ],
    );
    let deep = "[".repeat(200_000);
    space.write(
        "in.csv",
        format!("id,value\n1,\"{{\n \"\"a\"\": 1 }}\"\n2,abc\n3,\n4,\"[1,]\"\n5,{deep}\n6,1 2\n"),
    );
    assert_eq!(
        output(&space),
        "{\"id\":1,\"value\":{\"a\":1}}\n{\"id\":3,\"value\":null}\n"
    );
    assert_eq!(
        errors(&space)
            .iter()
            .map(|error| &error[..1])
            .collect::<String>(),
        "2456"
    );

    // A typed file has the same check, also inside of a list.
    let space = events(
        "value string; parts list<string>",
        &[SOURCE, r#"@sink(type=parquet, path="texts.parquet")"#],
    );
    space.write(
        "in.jsonl",
        "{\"id\":1,\"value\":\"[ 1 ]\",\"parts\":[\"1\"]}\n{\"id\":2,\"value\":\"x\"}\n{\"id\":3,\"parts\":[\"1\",\"x\"]}\n",
    );
    space.runi(&["run"]).exits(0);
    let reader = events(
        "value json; parts list<json>",
        &[
            r#"@source(type=parquet, path="texts.parquet", contract=Event) as events"#,
            SINKS,
        ],
    );
    reader.write("texts.parquet", space.bytes("texts.parquet"));
    assert_eq!(output(&reader), "{\"id\":1,\"value\":[1],\"parts\":[1]}\n");
    assert_eq!(errors(&reader).len(), 2);
}

#[test]
fn functions_take_values_apart() {
    let cases = [
        ("value -> 'a'", "123456789012345678901234567890.10"),
        ("value -> 'b' -> -1 ->> 'c' = 'x y'", "true"),
        ("value['b'][2]", r#"{"c":"x y"}"#),
        ("json_extract_string(value, '$.b[#-1].\"c\"')", r#""x y""#),
        ("json_type(value, '/b/1')", r#""NULL""#),
        ("value -> '$.b[1]' is null", "false"),
        ("value ->> '$.b[1]' is null", "true"),
        ("json_exists(value, 'z')", "false"),
        ("json_keys(value)", r#"["b","a"]"#),
        ("json_array_length(value, 'b')", "3"),
        ("json_array_elements(value, 'b')", r#"[1,null,{"c":"x y"}]"#),
        ("cast(value -> '$.b[0]' as int64) + 1", "2"),
        ("cast(value -> '$.b[2].c' as string)", r#""\"x y\"""#),
        ("coalesce(value -> 'z', json('[ ]'))", "[]"),
        (
            "case when id = 1 then to_json(named_struct('v', value -> 'a', 'n', id)) end",
            r#"{"v":123456789012345678901234567890.10,"n":1}"#,
        ),
        (
            "try_cast('{' || cast(id as string) as json) is null",
            "true",
        ),
        // A struct with the inner shape of a `json` cannot add keys to the record.
        ("named_struct('runi.json', '1,\"id\":0')", r#""1,\"id\":0""#),
    ];
    let columns: Vec<String> = cases
        .iter()
        .enumerate()
        .map(|(at, (sql, _))| format!("{sql} as c{at}"))
        .collect();
    let values: Vec<String> = cases
        .iter()
        .enumerate()
        .map(|(at, (_, value))| format!("\"c{at}\":{value}"))
        .collect();
    assert_eq!(
        output(&step(&format!(
            "select {} from events where id = 1",
            columns.join(", ")
        ))),
        format!("{{{}}}\n", values.join(","))
    );

    let items = "select unnest(json_array_elements(value, 'b')) as item from events";
    let space = step(&format!(
        "select item, count(*) as n from ({items} union all {items}) group by item order by cast(item as string)"
    ));
    assert_eq!(
        output(&space),
        "{\"item\":1,\"n\":2}\n{\"item\":null,\"n\":2}\n{\"item\":{\"c\":\"x y\"},\"n\":2}\n"
    );
}

#[test]
fn a_row_with_an_invalid_text_or_path_is_quarantined() {
    let space = step("value = json(value ->> '$')");
    assert_eq!(
        output(&space).lines().nth(1),
        Some(r#"{"id":2,"value":300}"#)
    );
    assert!(
        matches!(errors(&space).as_slice(), [error] if error.starts_with('4') && error.contains("not valid JSON"))
    );
    let space = step("value = value -> (case when id = 3 then '$secret' else '$' end)");
    assert_eq!(output(&space).lines().count(), 5);
    assert!(matches!(errors(&space).as_slice(), [error] if error.contains("invalid JSON path")));
}

#[test]
fn check_refuses_what_cannot_work() {
    for (body, message) in [
        ("part = value -> '$.a['", "`$.a[` is not a valid JSON path"),
        (
            "keep where json_extract(value, '$.a[*]') is null",
            "json_array_elements",
        ),
        (
            "select json_type(id) as kind from events",
            "`json_type` cannot be called with (int64)",
        ),
        (
            "part = upper(value)",
            "`upper` cannot be called with (json)",
        ),
        ("keep where value = 'a'", "json and string"),
        ("select value.a from events", "for a part of a `json`"),
        (
            "select unnest(value) from events",
            "unnest(json_array_elements(",
        ),
        (
            "select unnest(value -> 'b') as item from events",
            "unnest(json_array_elements(",
        ),
        ("part = json('{')", "not valid JSON"),
    ] {
        step(body).runi(&["check"]).exits(1).stderr_has(&[message]);
    }
    for (fields, message) in [
        ("a json; @key(a)", "`@key` cannot be used on `a`"),
        ("a list<json> @unique", "`@unique` cannot be used on `a`"),
        ("a json @pii(other) @mask(hash)", "returns text"),
        ("a json @default(\"{\")", "expected JSON"),
        ("a map<json, json>", "the keys of a map cannot be"),
    ] {
        events(fields, &[SOURCE, SINKS])
            .runi(&["check"])
            .exits(1)
            .stderr_has(&[message]);
    }
    for target in [
        &["sql", "--dialect", "duckdb"][..],
        &["rust", "--out", "made"],
    ] {
        events("value json", &[SOURCE, SINKS])
            .runi(&[&["compile", "--emit"], target].concat())
            .exits(1)
            .stderr_has(&["the type `json`"]);
    }
}

#[test]
fn parts_of_a_sensitive_value_are_sensitive() {
    let field = "value json @pii(other) @access(support)";
    for part in [
        "value ->> 'a'",
        "json_keys(value)",
        "cast(value as string)",
        "to_json(value)",
    ] {
        let select = format!("  @do select {part} as part from events");
        events(field, &[SOURCE, "@step(name=Parts)", &select, SINKS])
            .runi(&["check"])
            .exits(1)
            .stderr_has(&["E05", "`part`"]);
    }
    let space = events(
        &format!("{field} @mask(redact)"),
        &[
            SOURCE,
            r#"@sink(type=json, path="out/rows.jsonl", contract=Event)"#,
        ],
    );
    assert!(output(&space).ends_with("{\"id\":5,\"value\":\"***\"}\n{\"id\":6,\"value\":null}\n"));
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
