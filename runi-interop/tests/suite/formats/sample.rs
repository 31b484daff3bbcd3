//! Contracts guessed from rows.

use crate::formats::support::{shown, text};
use arrow::array::{ArrayRef, Decimal256Array, Int64Array, IntervalDayTimeArray, RecordBatch};
use arrow::datatypes::{Field as ArrowField, Schema as ArrowSchema};
use runi_interop::import::{self, ImportFormat, ImportInput, ImportOptions};
use runi_interop::{ImportError, ImportedContracts};
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures")
}

fn infer_with(
    path: &Path,
    format: ImportFormat,
    options: &ImportOptions,
) -> Result<ImportedContracts, ImportError> {
    let name = path.file_name().unwrap().to_string_lossy().into_owned();
    import::import(
        format,
        &ImportInput {
            name: &name,
            bytes: b"",
            path: Some(path),
            options,
        },
    )
}

fn infer(content: &str, extension: &str) -> ImportedContracts {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(format!("sample_rows.{extension}"));
    std::fs::write(&path, content).unwrap();
    infer_with(
        &path,
        ImportFormat::from_path(&path.to_string_lossy()).unwrap(),
        &ImportOptions {
            values: true,
            ..ImportOptions::default()
        },
    )
    .unwrap()
}

fn notes(imported: &ImportedContracts) -> String {
    imported
        .notes
        .iter()
        .map(|note| format!("{}: {}\n", note.at, note.message))
        .collect()
}

fn all(imported: &ImportedContracts) -> String {
    format!(
        "{}\n{}{}",
        text(&imported.contracts),
        notes(imported),
        shown(&imported.losses)
    )
}

#[test]
fn real_data() {
    for (name, snapshot) in [
        ("flights_2013_01", "sample_flights_2013_01"),
        ("planes", "sample_planes"),
        ("airports", "sample_airports"),
        ("airlines", "sample_airlines"),
        ("weather_2013_01", "sample_weather_2013_01"),
    ] {
        let options = ImportOptions {
            values: true,
            ..ImportOptions::default()
        };
        let imported = infer_with(
            &fixtures().join(format!("flights/data/{name}.csv")),
            ImportFormat::Csv,
            &options,
        )
        .unwrap();
        test_support::assert_snapshot!(snapshot, all(&imported));
    }
}

#[test]
fn lines_of_json() {
    let imported = infer_with(
        &fixtures().join("trades/data/trades.jsonl"),
        ImportFormat::Json,
        &ImportOptions {
            values: true,
            ..ImportOptions::default()
        },
    )
    .unwrap();
    test_support::assert_snapshot!("sample_trades", all(&imported));
}

#[test]
fn ambiguous_values_are_not_converted() {
    let mut rows = "zip;when;stamp;mixed;amount;flag;contact_email;uuid;measure\n".to_owned();
    for n in 0..300 {
        let mixed = if n == 250 {
            "n.a.!".to_owned()
        } else {
            n.to_string()
        };
        rows += &format!(
            "{:05};2024-01-{:02};2024-01-01T00:00:{:02}+02:00;{mixed};{}.50;{};user{n}@example.com;{n:08x}-0000-4000-8000-000000000000;{}.{n}\n",
            n,
            n % 28 + 1,
            n % 60,
            n,
            n % 2 == 0,
            n % 7,
        );
    }
    test_support::assert_snapshot!("sample_careful", all(&infer(&rows, "csv")));
}

#[test]
fn values_are_only_shown_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("visits.csv");
    let rows: String = (0..400)
        .map(|n| format!("{n},{},{}\n", ["Ann Moe", "Bo Li"][n % 2], 26842 + n % 3))
        .collect();
    std::fs::write(&path, format!("visit,doctor,fee\n{rows}")).unwrap();
    let text = |values, sensitive: &[&str]| {
        let sensitive = sensitive.iter().map(|name| (*name).to_owned()).collect();
        all(&infer_with(
            &path,
            ImportFormat::Csv,
            &ImportOptions {
                values,
                sensitive,
                ..ImportOptions::default()
            },
        )
        .unwrap())
    };
    for (shown, sensitive, expected) in [
        (false, &[][..], [false; 2]),
        (true, &["doctor"], [false, true]),
        (true, &[], [true; 2]),
    ] {
        let text = text(shown, sensitive);
        assert_eq!(
            [text.contains("Bo Li"), text.contains("26842")],
            expected,
            "{text}"
        );
    }
    // Without a header, the first row would become the names of the fields.
    for row in [
        "1,Ann Moe\n2,Bo Li\n",
        "Ann Moe,ann@example.com\nBo Li,bo@example.com\n",
    ] {
        std::fs::write(&path, row).unwrap();
        let error = infer_with(&path, ImportFormat::Csv, &ImportOptions::default())
            .map(|imported| all(&imported))
            .unwrap_err();
        assert!(
            error.to_string().contains("looks like a row") && !error.to_string().contains("Ann"),
            "{error}"
        );
    }
    std::fs::write(&path, "country,2019,2020\nNL,1,2\n").unwrap();
    infer_with(&path, ImportFormat::Csv, &ImportOptions::default()).unwrap();
}

#[test]
fn few_rows_prove_no_rules() {
    let imported = infer("id,state\n1,open\n2,open\n3,open\n", "csv");
    let contract = &imported.contracts[0];
    assert_eq!(contract.name, "SampleRows");
    assert!(contract.keys.is_empty() && contract.fields.iter().all(|field| !field.is_required()));
    assert_eq!(contract.fields[1].ty.to_string(), "string");
    assert!(
        notes(&imported).contains("too few rows"),
        "{}",
        notes(&imported)
    );
}

#[test]
fn the_first_rows_prove_no_rules() {
    let path = fixtures().join("flights/data/planes.csv");
    let imported = infer_with(
        &path,
        ImportFormat::Csv,
        &ImportOptions {
            rows: Some(1000),
            ..ImportOptions::default()
        },
    )
    .unwrap();
    assert!(
        imported.contracts[0].keys.is_empty()
            && imported.contracts[0]
                .fields
                .iter()
                .all(|field| !field.is_required())
    );
    assert!(
        imported.notes[0].message.contains("the first 1000 rows"),
        "{}",
        notes(&imported)
    );
}

#[test]
fn json_of_every_kind() {
    let mut lines = String::new();
    for n in 0..30 {
        lines += &format!(
            r#"{{"id": {n}, "code": "00{n}", "price": {n}.25, "ok": true, "at": "2024-01-01T00:00:00Z", "who": {{"name": "x", "age": {}}}, "tags": ["a", null], "mixed": {}}}"#,
            if n % 2 == 0 { "1" } else { "null" },
            if n == 0 { "\"text\"" } else { "7" },
        );
        lines += if n == 20 { "\nnot json\n" } else { "\n" };
    }
    lines += "{\"late\": 1}\n";
    test_support::assert_snapshot!("sample_json", all(&infer(&lines, "jsonl")));
}

#[test]
fn columns_with_empty_or_repeated_names_are_skipped() {
    let imported = infer("a,b,a,,\nx,2,y,,\n", "csv");

    let fields = &imported.contracts[0].fields;
    let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
    assert_eq!(names, ["b"]);
    assert!(notes(&imported).contains("are skipped: 1, 3, 4, 5"));
}

#[test]
fn invalid_samples_have_a_code() {
    let dir = tempfile::tempdir().unwrap();
    let cases: [(&str, &[u8], ImportFormat, &str); 9] = [
        ("a.csv", b"", ImportFormat::Csv, "E1001"),
        ("b.csv", b"a,a\n1,2\n", ImportFormat::Csv, "E0803"),
        ("c.csv", b"\xff\xfe\0\0\n\0\0\0", ImportFormat::Csv, "E0803"),
        ("d.jsonl", b"", ImportFormat::Json, "E1001"),
        ("e.jsonl", b"[1, 2]\n", ImportFormat::Json, "E1001"),
        ("f.jsonl", b"\x1f\x8b\x08", ImportFormat::Json, "E1001"),
        ("g.parquet", b"PAR1 garbage", ImportFormat::Parquet, "E1001"),
        ("h.arrow", b"garbage", ImportFormat::Arrow, "E1001"),
        (
            "i.feather",
            b"FEA1 of the first version",
            ImportFormat::Arrow,
            "E1001",
        ),
    ];
    for (name, bytes, format, code) in cases {
        let path = dir.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let error = infer_with(&path, format, &ImportOptions::default())
            .map(|imported| all(&imported))
            .unwrap_err();
        assert_eq!(error.code(), code, "{name}: {error}");
    }
    let error = infer_with(
        &dir.path().join("nowhere.csv"),
        ImportFormat::Csv,
        &ImportOptions::default(),
    )
    .unwrap_err();
    assert_eq!(error.code(), "E0801", "{error}");
}

/// Guesses a contract from a Parquet file with these columns.
fn infer_parquet(columns: Vec<(&str, ArrayRef)>) -> Result<ImportedContracts, ImportError> {
    let fields: Vec<ArrowField> = columns
        .iter()
        .map(|(name, array)| ArrowField::new(*name, array.data_type().clone(), true))
        .collect();
    let schema = Arc::new(ArrowSchema::new(fields));
    let batch = RecordBatch::try_new(
        Arc::clone(&schema),
        columns.into_iter().map(|(_, array)| array).collect(),
    )
    .unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("rows.parquet");
    let mut writer =
        parquet::arrow::ArrowWriter::try_new(std::fs::File::create(&path).unwrap(), schema, None)
            .unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    infer_with(&path, ImportFormat::Parquet, &ImportOptions::default())
}

#[test]
fn columns_of_unsupported_types_are_losses() {
    let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(0..3));
    let wide = Decimal256Array::from_iter_values((0..3).map(arrow::datatypes::i256::from))
        .with_precision_and_scale(50, 4)
        .unwrap();
    let spans = IntervalDayTimeArray::from_iter_values(
        (0..3).map(|n| arrow::datatypes::IntervalDayTime::new(n, 5)),
    );
    let imported = infer_parquet(vec![
        ("id", Arc::clone(&ids)),
        ("wide", Arc::new(wide)),
        ("span", Arc::new(spans)),
    ])
    .unwrap();
    let fields: Vec<&str> = imported.contracts[0]
        .fields
        .iter()
        .map(|field| field.name.as_str())
        .collect();
    assert_eq!(fields, ["id"]);
    let lost = shown(&imported.losses);
    assert!(
        lost.contains("wide: the type `Decimal256(50, 4)` is not supported"),
        "{lost}"
    );
    assert!(lost.contains("span: the type"), "{lost}");
    // Duplicate names are ambiguous.
    let twice = infer_parquet(vec![("id", Arc::clone(&ids)), ("id", ids)]).unwrap_err();
    assert_eq!(
        (twice.code(), twice.to_string().contains("twice")),
        ("E0803", true),
        "{twice}"
    );
}

#[test]
fn an_object_that_is_always_empty_is_a_map() {
    let imported = infer(
        &"{\"id\": 1, \"meta\": {}, \"deep\": {\"more\": {}}}\n".repeat(30),
        "jsonl",
    );
    let made = text(&imported.contracts);
    assert!(
        made.contains("map<string, string>") && made.contains("struct<more: map<string, string>>"),
        "{made}"
    );
}

#[test]
fn nested_types_hold_all_values() {
    let lines = [
        r#"{"v":{"n":[1,18446744073709551615],"big":9223372036854775808,"mixed":1,"deep":[{"a":1},{"b":[]}],"none":{}}}"#,
        r#"{"v":{"n":[-1],"big":1,"mixed":"x","deep":[{"a":0.5}],"none":null,"late":true}}"#,
    ];
    let imported = infer(&lines.join("\n"), "jsonl");
    assert_eq!(
        imported.contracts[0].fields[0].ty.to_string(),
        "struct<n: list<decimal(20, 0)>, big: uint64, mixed: json, deep: list<struct<a: float64, b: list<string>>>, none: map<string, string>, \
         late: boolean>"
    );
}

#[test]
fn many_different_nested_keys_take_linear_time() {
    let lines: String = (0..60_000)
        .map(|n| format!("{{\"by_id\":{{\"u{n}\":{{\"n\":{n}}}}}}}\n"))
        .collect();
    let imported = infer(&lines, "jsonl");
    assert_eq!(imported.contracts[0].fields.len(), 1);
}
