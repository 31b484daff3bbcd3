//! The type `json` and its functions. `tests/oracles/sql/test_json.py` compares them with DuckDB,
//! and has the tests with other programs.

use super::support::Fixture;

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
fn events(fields: &str, lines: &[&str]) -> Fixture {
    let fixture = Fixture::new(&[]);
    let fields = fields.replace("; ", "\n  ");
    fixture.write(
        "contracts/event.contract",
        format!("Contract: Event\n  @version(1.0.0)\n  @owner(tests)\n\n  id int64 @required\n  {fields}\n"),
    );
    fixture.write(
        "features/load.dsl",
        format!(
            "Feature: Events\n\nScenario: Load\n  {}\n",
            lines.join("\n").replace('\n', "\n  ")
        ),
    );
    fixture.write("in.jsonl", ROWS);
    fixture
}

fn step(body: &str) -> Fixture {
    events(
        "value json",
        &[SOURCE, "@step(name=Parts)", &format!("  @do {body}"), SINKS],
    )
}

fn output(fixture: &Fixture) -> String {
    fixture.run_all().succeeds();
    fixture.text("out/rows.jsonl")
}

fn errors(fixture: &Fixture) -> Vec<String> {
    fixture
        .json_lines("out/bad.jsonl")
        .iter()
        .map(|row| format!("{} {}", row["row"], row["errors"][0].as_str().unwrap()))
        .collect()
}

#[test]
fn invalid_and_deep_texts_are_quarantined() {
    let fixture = events(
        "value json",
        &[
            r#"@source(type=csv, path="in.csv", contract=Event) as events"#,
            SINKS,
        ],
    );
    let deep = "[".repeat(200_000);
    fixture.write(
        "in.csv",
        format!("id,value\n1,\"{{\n \"\"a\"\": 1 }}\"\n2,abc\n3,\n4,\"[1,]\"\n5,{deep}\n6,1 2\n"),
    );
    assert_eq!(
        output(&fixture),
        "{\"id\":1,\"value\":{\"a\":1}}\n{\"id\":3,\"value\":null}\n"
    );
    assert_eq!(
        errors(&fixture)
            .iter()
            .map(|error| &error[..1])
            .collect::<String>(),
        "2456"
    );

    // A typed file has the same check, also inside of a list.
    let fixture = events(
        "value string; parts list<string>",
        &[SOURCE, r#"@sink(type=parquet, path="texts.parquet")"#],
    );
    fixture.write(
        "in.jsonl",
        "{\"id\":1,\"value\":\"[ 1 ]\",\"parts\":[\"1\"]}\n{\"id\":2,\"value\":\"x\"}\n{\"id\":3,\"parts\":[\"1\",\"x\"]}\n",
    );
    fixture.run_all().succeeds();
    let reader = events(
        "value json; parts list<json>",
        &[
            r#"@source(type=parquet, path="texts.parquet", contract=Event) as events"#,
            SINKS,
        ],
    );
    reader.write("texts.parquet", fixture.bytes("texts.parquet"));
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
        ("json_values(value, 'b')", r#"[1,null,{"c":"x y"}]"#),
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
    let fixture = step(&format!(
        "select item, count(*) as n from ({items} union all {items}) group by item order by cast(item as string)"
    ));
    assert_eq!(
        output(&fixture),
        "{\"item\":1,\"n\":2}\n{\"item\":null,\"n\":2}\n{\"item\":{\"c\":\"x y\"},\"n\":2}\n"
    );
}

#[test]
fn a_row_with_an_invalid_text_or_path_is_quarantined() {
    let fixture = step("value = json(value ->> '$')");
    assert_eq!(
        output(&fixture).lines().nth(1),
        Some(r#"{"id":2,"value":300}"#)
    );
    assert!(
        matches!(errors(&fixture).as_slice(), [error] if error.starts_with('4') && error.contains("not valid JSON"))
    );
    let fixture = step("value = value -> (case when id = 3 then '$secret' else '$' end)");
    assert_eq!(output(&fixture).lines().count(), 5);
    assert!(matches!(errors(&fixture).as_slice(), [error] if error.contains("invalid JSON path")));
}

#[test]
fn check_rejects_what_cannot_work() {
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
        step(body).assert_rejected(&[message]);
    }
    for (fields, message) in [
        ("a json; @key(a)", "`@key` cannot be used on `a`"),
        ("a list<json> @unique", "`@unique` cannot be used on `a`"),
        ("a json @pii(other) @mask(hash)", "returns text"),
        ("a json @default(\"{\")", "expected JSON"),
        ("a map<json, json>", "the keys of a map cannot be"),
    ] {
        events(fields, &[SOURCE, SINKS]).assert_rejected(&[message]);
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
            .assert_rejected(&["E05", "`part`"]);
    }
    let fixture = events(
        &format!("{field} @mask(redact)"),
        &[
            SOURCE,
            r#"@sink(type=json, path="out/rows.jsonl", contract=Event)"#,
        ],
    );
    assert!(
        output(&fixture).ends_with("{\"id\":5,\"value\":\"***\"}\n{\"id\":6,\"value\":null}\n")
    );
}
