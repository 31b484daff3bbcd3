//! Encodings, JSON documents, fixed widths, and the notation of values.

use super::support::Fixture;
use std::time::{Duration, SystemTime};

// CSV files with one row, as `iconv` encodes them.
const WINDOWS_1252: &[u8] = b"id,name\n1,Zo\xEB \x80\n";
const UTF_16: &[u8] = b"\xFF\xFEi\x00d\x00,\x00n\x00a\x00m\x00e\x00\n\x001\x00,\x00Z\x00o\x00\xEB\x00 \x00=\xD8\x00\xDE\n\x00";
const UTF_16BE: &[u8] = b"\x00i\x00d\x00,\x00n\x00a\x00m\x00e\x00\n\x001\x00,\x00Z\x00o\x00\xEB\x00 \xD8=\xDE\x00\x00\n";
const SHIFT_JIS: &[u8] = b"id,name\n1,\"\x95\\,\x83\\\"\n";

/// A workspace that copies the file `data/NAME` to `out/rows.csv`. `source` has the arguments, and
/// `fields` those of the contract.
fn copy(name: &str, data: impl AsRef<[u8]>, source: &str, fields: &str) -> Fixture {
    let fixture = Fixture::rows_with(
        "",
        &[("path=\"data/rows.csv\"", &format!("path=\"data/{name}\""))],
    );
    fixture.replace(
        "features/copy.dsl",
        "@source(type=csv",
        &format!("@source({source}"),
    );
    if !fields.is_empty() {
        fixture.replace(
            "contracts/row.contract",
            "  id    int64   @required\n  name  string\n",
            &format!("  {}\n", fields.replace("; ", "\n  ")),
        );
    }
    fixture.write(&format!("data/{name}"), data);
    fixture
}

/// Runs the scenario. Returns its output without the header, and the line and the errors of each
/// quarantined record.
fn run(fixture: &Fixture) -> (String, Vec<String>) {
    fixture.run_all().succeeds();
    let errors = |row: &serde_json::Map<String, serde_json::Value>| {
        let errors: Vec<&str> = row["errors"]
            .as_array()
            .unwrap()
            .iter()
            .map(|error| error.as_str().unwrap())
            .collect();
        format!(
            "{}: {}",
            row["line"],
            errors
                .join(" & ")
                .replace(" cannot be converted to its type", "")
        )
    };
    (
        fixture
            .text("out/rows.csv")
            .split_once('\n')
            .unwrap()
            .1
            .to_owned(),
        fixture
            .json_lines("out/bad.jsonl")
            .iter()
            .map(errors)
            .collect(),
    )
}

#[test]
fn encodings_are_read_and_written_as_iconv_does() {
    for (encoding, data, name) in [
        ("windows-1252", WINDOWS_1252, "Zoë €"),
        ("utf-16", UTF_16, "Zoë 😀"),
        ("utf-16be", UTF_16BE, "Zoë 😀"),
        ("shift_jis", SHIFT_JIS, "表,ソ"),
    ] {
        let fixture = copy(
            "a.csv",
            data,
            &format!("type=csv, encoding=\"{encoding}\""),
            "",
        );
        let sink = format!(
            "@sink(type=csv, path=\"out/same.csv\", encoding=\"{encoding}\")\n  @sink(type=csv"
        );
        fixture.replace("features/copy.dsl", "@sink(type=csv", &sink);
        fixture.run_all().succeeds();
        assert_eq!(
            (
                fixture.table("out/rows.csv")[0]["name"].as_deref(),
                fixture.bytes("out/same.csv")
            ),
            (Some(name), data.to_vec()),
            "{encoding}"
        );
    }
}

#[test]
fn invalid_bytes_are_never_replaced() {
    // Without a byte order mark, and long enough to be converted in several parts.
    let good = "1,😀😀\n".repeat(9000);
    let units = format!("id,name\n{good}2,")
        .encode_utf16()
        .chain([0xD800])
        .chain("\n3,ü".encode_utf16())
        .collect::<Vec<_>>();
    let fixture = copy(
        "a.csv",
        units
            .into_iter()
            .flat_map(u16::to_be_bytes)
            .collect::<Vec<_>>(),
        "type=csv, encoding=\"UTF-16\"",
        "",
    );
    assert_eq!(
        run(&fixture),
        (
            format!("{good}3,ü\n"),
            vec!["9002: has bytes that are not valid in the encoding `utf-16`".to_owned()]
        )
    );
    fixture.replace(
        "features/copy.dsl",
        "out/rows.csv\"",
        "out/rows.csv\", encoding=\"latin-1\"",
    );
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E2105", "column `name`"]);
    assert!(
        run(&copy("a.csv", WINDOWS_1252, "type=csv", "")).1[0]
            .contains("`encoding=\"windows-1252\"`")
    );
}

#[test]
fn records_are_found_in_documents() {
    let long = format!(
        "[{}{{\"id\":2}}]",
        "{\"id\":1,\"name\":\"]\\\"\"},".repeat(5000)
    );
    for (root, document, rows, malformed) in [
        (
            "",
            "\u{feff}[\n  {\n    \"id\": 1,\n    \"name\": \"a  }\\\\\"\n  },\r\n  7,\n  {\"id\": 2}\n]\n",
            "1,a  }\\\n2,\n",
            1,
        ),
        (
            "",
            &long,
            &format!("{}2,\n", "1,\"]\"\"\"\n".repeat(5000)),
            0,
        ),
        ("", "[]", "", 0),
        ("$", "{\n \"id\": 1\n}\n{\n \"id\": 2\n}", "1,\n2,\n", 0),
        (
            "$.data.items[*]",
            r#"{"items":[{"id":9}],"data":{"n":1,"x":{"items":[{"id":8}]},"it\u0065ms":[{"id":1}],"z":"["}}"#,
            "1,\n",
            0,
        ),
        (
            "/a.b",
            "[{\"a.b\":[{\"id\":1}]},{\"a.b\":null},{\"a.b\":[{\"id\":2}]}]",
            "1,\n2,\n",
            0,
        ),
    ] {
        let source = if root.is_empty() {
            "type=json".to_owned()
        } else {
            format!("type=json, root=\"{root}\"")
        };
        let (found, errors) = run(&copy("a.json", document, &source, ""));
        assert_eq!((found.as_str(), errors.len()), (rows, malformed), "{root}");
    }
    for (document, part) in [
        ("{\"data\":[{\"id\":1},", "is truncated"),
        ("{\"date\":[]}", "nothing at `data`"),
        ("{\"data\":[{}\n{}]}", "line 2"),
    ] {
        copy("a.json", document, "type=json, root=\"data\"", "")
            .run_all()
            .fails()
            .errors_contain(&["E2102", part]);
    }
}

#[test]
fn cells_have_fixed_positions() {
    let data = "ID NAME  SUM\n  1Zoë     12\n  2\n  3Ann    4\n  4Bo       5x\n";
    let (rows, errors) = run(&copy(
        "a.txt",
        data,
        "type=fixed_width, widths=\"3, 6, 4\", skip=1",
        "id int64; name string; sum int64",
    ));
    assert_eq!(rows, "1,Zoë,12\n2,,\n");
    assert_eq!(
        errors,
        [
            "4: has 11 characters, and ends in the middle of a cell",
            "5: has 14 characters, expected 13"
        ]
    );
    assert_eq!(
        run(&copy(
            "a.txt",
            data,
            "type=fixed_width, columns=\"name 4-5, id 3\", skip=1",
            ""
        ))
        .0,
        "1,Zo\n2,\n3,An\n4,Bo\n"
    );
}

#[test]
fn numbers_and_dates_have_the_stated_notation() {
    let data = "sum;day\n-1.234,5;31.12.26\n1.5;01.01.26\n0.500;01.01.26\n7;2026-01-02\n1,234;\n";
    let source = r#"type=csv, delimiter=";", decimal_separator=",", thousands=".", dateformat="%d.%m.%Y|%d.%m.%y""#;
    let fixture = copy("a.csv", data, source, "sum decimal(8, 2); day date");
    fixture.replace(
        "features/copy.dsl",
        "out/rows.csv\"",
        "out/rows.csv\", decimal_separator=\",\", encoding=\"utf-8-sig\"",
    );
    let (rows, errors) = run(&fixture);
    assert_eq!(
        (rows.as_str(), errors.len()),
        ("\"-1234,50\",2026-12-31\n\"7,00\",2026-01-02\n", 3)
    );
    assert!(fixture.text("out/rows.csv").starts_with("\u{feff}sum"));
}

#[test]
fn local_times_that_occur_twice_or_never_need_a_policy() {
    let times = |policy: &str| {
        let source = format!("type=csv, timestampformat=\"%d.%m.%Y %H:%M\"{policy}");
        run(&copy(
            "a.csv",
            "at\n25.10.2026 02:30\n29.03.2026 02:30\n",
            &source,
            "at timestamp(Europe/Berlin)",
        ))
    };
    assert_eq!(times("").1.len(), 2);
    assert_eq!(
        times(", ambiguous=earlier").0,
        "2026-10-25T02:30:00+02:00\n"
    );
    assert_eq!(
        times(", ambiguous=later, nonexistent=shift_forward").0,
        "2026-10-25T02:30:00+01:00\n2026-03-29T03:00:00+02:00\n"
    );
}

#[test]
fn the_name_and_the_time_of_a_file_are_columns() {
    let fixture = copy(
        "who=Ann/a.csv",
        "1\n",
        "type=csv, header=false, filename=origin, file_modified=at",
        "id int64; origin string; at timestamp",
    );
    let file = std::fs::File::options()
        .write(true)
        .open(fixture.path("data/who=Ann/a.csv"))
        .unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_millis(86_400_500))
        .unwrap();
    assert_eq!(
        run(&fixture).0.replace('Z', ""),
        "1,data/who=***/a.csv,1970-01-02T00:00:00\n"
    );
}
