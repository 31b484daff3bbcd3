//! Tests values that a format or a type does not support, and values that must not change.

use super::support::{Fixture, counts, stage};
use arrow::array::{ArrayRef, Date32Array, ListArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use parquet::arrow::ArrowWriter;
use std::sync::Arc;

const FEATURE: &str = "Feature: V

Scenario: Copy
  @source(type=TYPE, path=\"rows\", contract=V) as rows
  @sink(type=json, path=\"out.jsonl\")
  @sink(type=csv, path=\"out.csv\")
  @sink(type=json, path=\"bad.jsonl\", on=invalid)
";

fn fixture(ty: &str, contract: &str, rows: &str) -> Fixture {
    let contract = format!("Contract: V\n{contract}");
    Fixture::new(&[
        ("contracts/v.contract", &contract),
        ("features/v.dsl", &FEATURE.replace("TYPE", ty)),
        ("rows", rows),
    ])
}

#[test]
fn nan_and_infinity_are_not_written_as_null_in_json() {
    let fixture = fixture(
        "csv",
        "  id int64\n  f float64 @required\n  g float32\n",
        "id,f,g\n1,1e400,1\n2,nan,1\n3,-inf,1\n4,1,1e39\n5,0.5,\n",
    );
    let record = fixture.run(1);
    // Numbers that overflow are invalid. `nan` and `inf` are valid floats, but only CSV supports
    // them, and JSON does not.
    assert_eq!(counts(&record, "rows"), [5, 3, 2, 0]);
    assert_eq!(counts(&record, "sink:out"), [3, 1, 2, 0]);
    assert_eq!(fixture.lines("out.jsonl"), [r#"{"id":5,"f":0.5,"g":null}"#]);
    assert_eq!(fixture.lines("out.csv").len(), 4);
    assert_eq!(
        stage(&record, "sink:out")
            .rules
            .iter()
            .find(|rule| rule.rule == "finite")
            .unwrap()
            .rows,
        2
    );
    let bad = fixture.lines("bad.jsonl").join("\n");
    assert!(
        bad.contains("type:f") && bad.contains("type:g") && bad.matches("finite:f").count() == 2,
        "{bad}"
    );
}

#[test]
fn floats_inside_lists_and_structs_must_be_finite() {
    let contract =
        "  id int64\n  l list<float64>\n  s struct<x: float64>\n  m map<string, float64>\n";
    let rows = r#"{"id":1,"l":[1,1e400],"s":{"x":1},"m":{"k":1}}
{"id":2,"l":[1,null],"s":{"x":1},"m":{"k":1}}
{"id":3,"l":null,"s":{"x":1e400},"m":null}
"#;
    let fixture = fixture("json", contract, rows);
    fixture.run(1);
    assert_eq!(
        fixture.lines("out.jsonl"),
        [r#"{"id":2,"l":[1.0,null],"s":{"x":1.0},"m":{"k":1.0}}"#]
    );
}

#[test]
fn infinite_dates_and_times_are_quarantined_by_text_sinks() {
    let days: ArrayRef = Arc::new(Date32Array::from(vec![0, i32::MAX, 0]));
    let times = [0, 0, i64::MAX].map(|micros| Some([Some(micros)]));
    let times: ArrayRef = Arc::new(ListArray::from_iter_primitive::<
        TimestampMicrosecondType,
        _,
        _,
    >(times));
    let batch = RecordBatch::try_from_iter([("day", days), ("times", times)]).unwrap();

    let fixture = fixture("parquet", "  day date\n  times list<timestamp>\n", "");
    let file = std::fs::File::create(fixture.path("rows")).unwrap();
    let mut writer = ArrowWriter::try_new(file, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    fixture.run(1);

    assert_eq!(
        fixture.lines("out.jsonl"),
        [r#"{"day":"1970-01-01","times":["1970-01-01T00:00:00"]}"#]
    );
    assert_eq!(fixture.lines("out.csv").len(), 2);
    let bad = fixture.lines("bad.jsonl").join("\n");
    assert_eq!(bad.matches("date_range:day").count(), 2, "{bad}");
    assert_eq!(bad.matches("date_range:times").count(), 2, "{bad}");
    assert!(!bad.contains("ERROR"), "{bad}");
}

#[test]
fn map_keys_of_any_type_round_trip_as_strings() {
    let contract = "  m map<int32, string>\n  d list<map<date, int32>>\n";
    let row = r#"{"m":{"1":"a","-2":null},"d":[{"2020-01-01":1},{},null]}"#;
    let from_json = fixture("json", contract, row);
    from_json.run(1);
    assert_eq!(from_json.lines("out.jsonl"), [row]);

    let from_csv = fixture("csv", contract, &from_json.lines("out.csv").join("\n"));
    from_csv.run(1);
    assert_eq!(from_csv.lines("out.jsonl"), [row]);
}

#[test]
fn ranges_of_float32_are_compared_as_float32() {
    let inclusive = fixture(
        "csv",
        "  id int64\n  f float32 @range(min=0.1, max=0.3)\n",
        "id,f\n1,0.1\n2,0.3\n3,0.30001\n4,0.09999\n",
    );
    assert_eq!(counts(&inclusive.run(1), "rows"), [4, 2, 2, 0]);
    let exclusive = fixture(
        "csv",
        "  id int64\n  f float32 @range(min=0.1, max=0.3, exclusive=true)\n",
        "id,f\n1,0.1\n2,0.3\n3,0.2\n4,0.10000001\n",
    );
    // The last value is the next float after 0.1.
    assert_eq!(counts(&exclusive.run(1), "rows"), [4, 2, 2, 0]);
}

#[test]
fn the_quarantine_keeps_json_as_it_was_read() {
    let rows = r#"{"id":5,"n":"7","d":0.10,"t":true,"l":[1, 2],"x":null,"s":"a\"b"}
"#;
    let fixture = fixture("json", "  id int64 @range(max=1)\n  n string\n", rows);
    fixture.run(1);
    let line: serde_json::Value = serde_json::from_str(&fixture.lines("bad.jsonl")[0]).unwrap();
    assert_eq!(
        line["record"],
        r#"{"id":5,"n":"7","d":0.10,"t":true,"l":[1, 2],"x":null,"s":"a\"b"}"#
    );
}

#[test]
fn a_duplicate_key_makes_a_record_malformed() {
    let rows = "{\"id\":1,\"id\":2}\n{\"id\":3,\"other\":1,\"other\":2}\n";
    let fixture = fixture("json", "  id int64\n", rows);
    fixture.run(1);
    assert_eq!(fixture.lines("out.jsonl"), [r#"{"id":3}"#]);
    assert!(fixture.lines("bad.jsonl")[0].contains("has the key `id` twice"));
}

#[test]
fn values_of_a_map_are_found_by_key() {
    let feature = FEATURE.replace("TYPE", "json").replace(
        "  @sink(type=json, path=\"out.jsonl\")\n",
        "  @step(name=Row)\n    @do a = m['k'], b = n[7]\n  @step(name=All)\n    @do select id, a, b, m['j'] as j, n[7] as c from Row\n  @sink(type=json, path=\"out.jsonl\")\n",
    );
    let feature = feature.replace("  @sink(type=csv, path=\"out.csv\")\n", "");
    let contract = "Contract: V\n  id int64\n  m map<string, int64>\n  n map<int32, string>\n";
    let rows =
        "{\"id\":1,\"m\":{\"k\":1,\"j\":2},\"n\":{\"7\":\"x\"}}\n{\"id\":2,\"m\":{},\"n\":{}}\n";
    let fixture = Fixture::new(&[
        ("contracts/v.contract", contract),
        ("features/v.dsl", &feature),
        ("rows", rows),
    ]);
    fixture.run(1);
    let lines = [
        r#"{"id":1,"a":1,"b":"x","j":2,"c":"x"}"#,
        r#"{"id":2,"a":null,"b":null,"j":null,"c":null}"#,
    ];
    assert_eq!(fixture.lines("out.jsonl"), lines);
}

#[test]
fn a_literal_with_a_zone_is_the_same_instant_everywhere() {
    let contract = "  id int64\n  p timestamp(Europe/Paris)\n  u timestamp(UTC)\n  @rule \"paris\": p >= timestamp '2026-01-05T10:00:00Z'\n  @rule \"utc\": u >= timestamp '2026-01-05 12:00:00+02:00'\n";
    let rows = "id,p,u\n1,2026-01-05T11:00:00,2026-01-05T10:00:00Z\n2,2026-01-05T10:59:59,2026-01-05T10:00:00Z\n3,2026-01-05T11:00:00,2026-01-05T09:59:59Z\n";
    let fixture = fixture("csv", contract, rows);
    let record = fixture.run(1);
    assert_eq!(counts(&record, "rows"), [3, 1, 2, 0]);
}

#[test]
fn reasons_name_the_actual_problem_of_a_value() {
    let contract = "  d decimal(10, 2)\n  i int8\n  day date\n  @rule \"a share\": 100 / i > 1\n";
    for (json, reason) in [
        (
            r#"{"d":"1.505"}"#,
            "`1.505` has more than 2 digits after the decimal point",
        ),
        (
            r#"{"d":1.505}"#,
            "`1.505` has more than 2 digits after the decimal point",
        ),
        (
            r#"{"d":"123456789.5"}"#,
            "`123456789.5` is out of the range of decimal(10, 2)",
        ),
        (r#"{"d":"1,5"}"#, "cannot be converted to its type: `1,5`"),
        (r#"{"i":"7"}"#, "is a string, because it is in quotes"),
        (r#"{"i":"300"}"#, "`300` is out of the range of int8"),
        (r#"{"i":1.5}"#, "`1.5` is not written as a whole number"),
        (
            r#"{"day":"20240101"}"#,
            "cannot be converted to its type: `20240101`",
        ),
        (r#"{"i":200}"#, "`200` is out of the range of int8"),
        (r#"{"i":0}"#, "division by zero"),
        (r#"{"i":100}"#, "the condition is not true"),
    ] {
        let fixture = fixture("json", contract, &format!("{json}\n"));
        fixture.run(1);
        let bad: serde_json::Value = serde_json::from_str(&fixture.lines("bad.jsonl")[0]).unwrap();
        let error = bad["errors"][0].as_str().unwrap();
        assert!(error.ends_with(reason), "{json}: {error}");
    }
}

#[test]
fn null_and_the_empty_string_survive_a_single_column_file() {
    for (nulls, file) in [
        ("", "name\n\n\"\"\nx\n\n"),
        (", nulls=\"NA\"", "name\nNA\n\"\"\nx\nNA\n"),
    ] {
        let feature = format!(
            "Feature: V\n\nScenario: Write\n  @source(type=json, path=\"rows\", contract=V) as rows\n  @sink(type=csv, path=\"out.csv\"{nulls})\n"
        );
        let rows = "{\"name\":null}\n{\"name\":\"\"}\n{\"name\":\"x\"}\n{\"name\":null}\n";
        let fixture = fixture("json", "  name string\n", rows);
        fixture.write("features/v.dsl", &feature);
        fixture.run(1);
        assert_eq!(fixture.lines("out.csv").join("\n") + "\n", file);
        fixture.write(
            "features/v.dsl",
            FEATURE
                .replace(
                    "type=TYPE, path=\"rows\"",
                    &format!("type=csv, path=\"out.csv\"{nulls}"),
                )
                .replace("path=\"out.csv\")\n  @sink", "path=\"again.csv\")\n  @sink"),
        );
        fixture.run(1);
        assert_eq!(fixture.lines("out.jsonl").join("\n") + "\n", rows);
    }
}
