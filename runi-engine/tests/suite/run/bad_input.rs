//! Malformed files cause a coded error or quarantined rows, never a panic.

use super::support::{Fixture, stage};
use runi_model::diagnostics::workspace::UNREADABLE_FILE;
use std::io::Write;

/// Runs a workspace whose CSV file is `data`. Returns the written rows and the broken rules.
fn csv(data: impl AsRef<[u8]>) -> (Vec<String>, Vec<String>) {
    let fixture = Fixture::rows(data);
    fixture.run_all().succeeds();
    outcome(&fixture)
}

fn outcome(fixture: &Fixture) -> (Vec<String>, Vec<String>) {
    let written = fixture
        .table("out/rows.csv")
        .iter()
        .map(|row| {
            format!(
                "{}={}",
                row["id"].clone().unwrap(),
                row["name"].clone().unwrap_or("null".to_owned())
            )
        })
        .collect();
    let bad = fixture
        .json_lines("out/bad.jsonl")
        .iter()
        .map(|row| format!("{}@{}", row["rules"][0].as_str().unwrap(), row["line"]))
        .collect();
    let record = fixture.records().pop().unwrap();
    let source = stage(&record, "rows");
    assert_eq!(source.rows_in, source.passed + source.quarantined);
    (written, bad)
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

#[test]
fn rows_with_missing_or_extra_cells_are_quarantined() {
    let (written, bad) = csv("id,name\n1,a\n2\n3,c,more\n4,d\n");
    assert_eq!(written, strings(&["1=a", "4=d"]));
    assert_eq!(bad, strings(&["malformed@3", "malformed@4"]));
}

#[test]
fn an_empty_cell_that_is_not_null_is_explained() {
    let fixture = Fixture::rows_with(
        "id,name\n1,a\n,b\n",
        &[("contract=Row)", "contract=Row, nulls=\"NA\")")],
    );
    fixture.run_all().succeeds();
    let bad = fixture.json_lines("out/bad.jsonl");
    assert_eq!(
        bad[0]["errors"][0],
        "`id` cannot be converted to its type: the string is empty, but not null"
    );
}

#[test]
fn byte_order_marks_line_ends_and_quotes_are_parsed() {
    assert_eq!(
        csv("\u{feff}id,name\n1,a\n"),
        (strings(&["1=a"]), vec![]),
        "a byte order mark"
    );
    assert_eq!(
        csv("id,name\r\n1,a\r\n2,b\r\n"),
        (strings(&["1=a", "2=b"]), vec![]),
        "CRLF"
    );
    assert_eq!(
        csv("id,name\n1,a"),
        (strings(&["1=a"]), vec![]),
        "no line end after the last row"
    );
    assert_eq!(
        csv("id,name\n1,\"two\nlines, \"\"quoted\"\"\"\n2,b\nx,c\n"),
        (
            strings(&["1=two\nlines, \"quoted\"", "2=b"]),
            strings(&["type:id@5"])
        ),
        "lines of quoted cells count"
    );
    assert_eq!(
        csv("id,name\n1,\n"),
        (strings(&["1=null"]), vec![]),
        "an empty cell"
    );
}

#[test]
fn an_unclosed_quote_affects_only_its_line() {
    let (written, bad) = csv("id,name\n1,a\n2,\"open\n3,c\n");
    assert_eq!(written, strings(&["1=a", "3=c"]));
    assert_eq!(bad, strings(&["malformed@3"]));
}

#[test]
fn text_after_a_closing_quote_affects_only_its_line() {
    let (written, bad) = csv("id,name\n1,\"open\n2,b\n3,\"c\"\n4,d\n5,\"e\" f\n6,\"g\nh\"\n");
    assert_eq!(written, strings(&["2=b", "3=c", "4=d", "6=g\nh"]));
    assert_eq!(bad, strings(&["malformed@2", "malformed@6"]));
}

#[test]
fn a_csv_with_only_a_header_is_empty_but_an_empty_file_is_drift() {
    assert_eq!(csv("id,name\n"), (vec![], vec![]));
    // An empty file is probably truncated.
    let fixture = Fixture::rows("");
    fixture.write("out/rows.csv", "id,name\n0,earlier\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0804", "the header is missing: the file is empty"]);
    assert_eq!(fixture.text("out/rows.csv"), "id,name\n0,earlier\n");
    let fixture = Fixture::rows_with(
        "id,name\n",
        &[("on=invalid)\n", "on=invalid)\n\n  @quality(min_rows=1)\n")],
    );
    let report = fixture.run_all().fails();
    let verdict = report.records[0]
        .verdicts
        .iter()
        .find(|verdict| !verdict.holds)
        .unwrap();
    assert_eq!(
        [
            verdict.kind.as_str(),
            verdict.title.as_str(),
            verdict.observed.as_str()
        ],
        ["quality", "`rows` has at least 1 valid rows", "0"]
    );
}

#[test]
fn invalid_bytes_are_quarantined() {
    let noise: Vec<u8> = (0..4096_u32)
        .map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect();
    Fixture::rows(&noise).run_all().fails();
    // Invalid bytes are quarantined with their position.
    let mut data = b"id,name\n1,a\n2,".to_vec();
    data.extend([0xff, 0xfe, b'\n']);
    data.extend(b"3,c\n");
    let (written, bad) = csv(data);
    assert_eq!(written, strings(&["1=a", "3=c"]));
    assert_eq!(bad, strings(&["malformed@3"]));
    let (written, bad) = csv(b"id,name\n1,a\0b\n2,c\n");
    assert_eq!(written.len() + bad.len(), 2);
}

fn json(data: impl AsRef<[u8]>) -> Fixture {
    let fixture = Fixture::rows_with(
        "",
        &[(
            "type=csv, path=\"data/rows.csv\"",
            "type=json, path=\"data/rows.jsonl\"",
        )],
    );
    fixture.write("data/rows.jsonl", data);
    fixture
}

#[test]
fn json_lines_that_cannot_be_read_are_quarantined() {
    let deep = format!(
        "{{\"id\":5,\"name\":{}1{}}}",
        "[".repeat(10_000),
        "]".repeat(10_000)
    );
    let data = format!(
        "{{\"id\":1,\"name\":\"a\"}}\n{{\"id\":2,\n[1]\n\"text\"\nnull\n\n{{\"id\":{{}},\"name\":\"x\"}}\n{deep}\n{{\"id\":6,\"name\":\"\\ud800\"}}\n{{\"id\":1e400}}\n{{\"id\":7,\"name\":\"g\"}}"
    );
    let fixture = json(data);
    fixture.run_all().succeeds();
    let (written, bad) = outcome(&fixture);
    assert_eq!(written.first().map(String::as_str), Some("1=a"));
    assert_eq!(written.last().map(String::as_str), Some("7=g"));
    for line in [2, 3, 4, 5, 7, 8, 10] {
        assert!(
            bad.iter().any(|entry| entry.ends_with(&format!("@{line}"))),
            "line {line}: {bad:?}"
        );
    }
}

#[test]
fn a_number_in_quotes_is_explained() {
    let fixture = json("{\"id\":\"7\",\"name\":300}\n{\"id\":\"x\"}\n");
    fixture.run_all().succeeds();
    let errors: Vec<_> = fixture
        .json_lines("out/bad.jsonl")
        .iter()
        .map(|row| row["errors"][0].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(
        errors,
        [
            "`id` cannot be converted to its type: `\"7\"` is a string, because it is in quotes",
            "`id` cannot be converted to its type: `x`"
        ]
    );
}

#[test]
fn drift_is_found_in_the_last_record() {
    let fixture = json(format!(
        "{}{{\"id\":2,\"nmae\":\"x\"}}\n",
        "{\"id\":1}\n".repeat(200)
    ));
    fixture.run_all().succeeds();
    assert_eq!(
        fixture.records()[0].drift[0].message,
        "column `nmae` is not in the contract"
    );
    fixture.replace(
        "contracts/row.contract",
        "  id ",
        "  @drift(extra=fail)\n  id ",
    );
    fixture.run_all().fails().errors_contain(&[
        "E0804",
        "in line 201 of `data/rows.jsonl`, column `nmae` is not in the contract",
    ]);
}

#[test]
fn a_json_file_that_is_empty_is_an_empty_table() {
    let fixture = json("");
    fixture.run_all().succeeds();
    assert_eq!(outcome(&fixture), (vec![], vec![]));
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_truncated_archive_fails_and_keeps_the_output() {
    let fixture = Fixture::rows_with("", &[("data/rows.csv", "data/rows.csv.gz")]);
    let rows: String = (0..5000)
        .map(|id| format!("{id},name {}\n", id * 7919 % 10_007))
        .collect();
    let whole = gzip(format!("id,name\n{rows}").as_bytes());
    fixture.write("data/rows.csv.gz", &whole);
    fixture.run_all().succeeds();
    let before = fixture.bytes("out/rows.csv");
    for length in [whole.len() / 2, whole.len() - 4, 12] {
        fixture.write("data/rows.csv.gz", &whole[..length]);
        fixture
            .run_all()
            .fails()
            .errors_contain(&["E0803", "data/rows.csv.gz"]);
        assert_eq!(fixture.bytes("out/rows.csv"), before);
    }
    fixture.write("data/rows.csv.gz", "id,name\n1,a\n");
    fixture.run_all().fails().errors_contain(&["E0803"]);
}

#[test]
fn files_with_a_wrong_extension_are_coded_errors() {
    for (kind, name) in [
        ("parquet", "rows.parquet"),
        ("arrow", "rows.arrow"),
        ("delta", "rows"),
    ] {
        let path = format!("data/{name}");
        for content in [
            &b""[..],
            b"PAR1",
            b"id,name\n1,a\n",
            &[0; 512],
            b"ARROW1\0\0",
        ] {
            let fixture = Fixture::rows_with(
                "",
                &[(
                    "type=csv, path=\"data/rows.csv\"",
                    &format!("type={kind}, path={path:?}"),
                )],
            );
            let file = if kind == "delta" {
                format!("{path}/_delta_log/00000000000000000000.json")
            } else {
                path.clone()
            };
            fixture.write(&file, content);
            fixture.run_all().fails().errors_contain(&["error[E08"]);
            assert!(!fixture.exists("out/rows.csv"));
        }
    }
}

#[test]
fn another_schema_is_drift_and_a_truncated_parquet_is_an_error() {
    let fixture = Fixture::copy_of("flights");
    fixture.run_scenario("ingest-weather").succeeds();
    let weather = fixture.bytes("out/bronze/weather.parquet");
    fixture.write("out/bronze/flights.parquet", &weather);
    fixture
        .run_scenario("clean-departures")
        .fails()
        .errors_contain(&["E0804", "contract `Flight`"]);
    fixture.write("out/bronze/flights.parquet", &weather[..weather.len() / 2]);
    fixture
        .run_scenario("clean-departures")
        .fails()
        .errors_contain(&["E0803"]);
    assert!(!fixture.exists("out/silver/flown.parquet"));
}

#[test]
fn truncating_a_feature_anywhere_never_panics() {
    let fixture = Fixture::copy_of("trades");
    let whole = fixture.bytes("features/trades.dsl");
    for length in (0..whole.len()).step_by(151) {
        fixture.write("features/trades.dsl", &whole[..length]);
        let codes = fixture.codes();
        assert!(
            codes.iter().all(|code| code != UNREADABLE_FILE.id),
            "{length}: {codes:?}"
        );
    }
}

#[test]
fn a_column_for_which_a_format_has_no_type_is_an_error_before_the_run() {
    let step = "  @step(name=Add)\n    @do select id, interval '90 seconds' as length, cast('10:00:00' as time) as at from rows\n";
    let with_sink = |sink: &str, more: &str| {
        let sinks = format!("{step}{more}  @sink({sink})");
        Fixture::rows_with(
            "id,name\n1,a\n",
            &[("  @sink(type=csv, path=\"out/rows.csv\")", &sinks)],
        )
    };
    with_sink("type=delta, path=\"out/table\"", "").assert_rejected(&[
        "`length` is `interval`",
        "`at` is `time`",
        "E0402",
    ]);
    let parquet = "type=parquet, path=\"out/rows.parquet\"";
    with_sink(parquet, "").assert_rejected(&[
        "Parquet has no type for it",
        "@do length = extract(epoch from length)",
    ]);
    // The help works when it is pasted.
    with_sink(
        parquet,
        "  @step(name=Convert)\n    @do length = extract(epoch from length)\n",
    )
    .assert_accepted();
}

#[test]
fn data_that_looks_like_a_system_error_is_a_data_error() {
    let fixture = Fixture::rows("id,x (os error 2),x (os error 2)\n1,a,b\n");
    fixture.replace("contracts/row.contract", "name ", "\"x (os error 2)\" ");

    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0803", "(os error 2)"]);
}
