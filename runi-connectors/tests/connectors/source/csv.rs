//! Compares the CSV reader with the `csv` crate, and checks types, malformed records, line
//! numbers and drift.

use super::{contract, csv_at, field, read, required, some, tiny, try_read};
use proptest::prelude::*;
use runi_connectors::file_connectors;
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::contract::{OnFail, RenamedField};
use runi_model::ir::{Compression, CsvDialect, DataLocation, StorageFormat};
use runi_model::scalar::Date;
use runi_model::types::{DataType, TimeUnit};
use std::io::Write;

fn cell() -> impl Strategy<Value = String> {
    prop_oneof![
        4 => "[a-z0-9 ]{0,6}",
        2 => "[a-z\",\n\r']{0,8}",
        1 => Just(String::new()),
        1 => "[é漢\"]{1,20}",
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Both readers return the same cells for any size of the pieces.
    #[test]
    fn cells_match_the_csv_crate(
        rows in prop::collection::vec(prop::collection::vec(cell(), 3), 0..12),
        chunk_bytes in 1_usize..40,
        crlf: bool,
        quote_all: bool,
        bom: bool,
    ) {
        let mut text = if bom { b"\xEF\xBB\xBF".to_vec() } else { vec![] };
        let mut writer = csv::WriterBuilder::new()
            .terminator(if crlf { csv::Terminator::CRLF } else { csv::Terminator::Any(b'\n') })
            .quote_style(if quote_all { csv::QuoteStyle::Always } else { csv::QuoteStyle::Necessary })
            .from_writer(&mut text);
        writer.write_record(["a", "b", "c"]).unwrap();
        for row in &rows {
            writer.write_record(row).unwrap();
        }
        drop(writer);
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("x.csv"), &text).unwrap();
        let location = DataLocation::new("x.csv", StorageFormat::Csv(CsvDialect { nulls: vec![], ..CsvDialect::default() }));
        let ours = read(home.path(), &location, None, tiny(chunk_bytes));
        let theirs: Vec<Vec<Option<String>>> = csv::Reader::from_reader(text.strip_prefix(b"\xEF\xBB\xBF".as_slice()).unwrap_or(&text))
            .records()
            .map(|record| record.unwrap().iter().map(|cell| Some(cell.to_owned())).collect())
            .collect();
        prop_assert_eq!(&ours.rows, &theirs);
        prop_assert_eq!(ours.malformed.len(), 0);
        prop_assert_eq!(&ours.numbers, &(1..=rows.len() as u64).collect::<Vec<_>>());
        let raw: Vec<Vec<Option<String>>> = ours.raw.iter().map(|row| row.iter().map(|(_, text)| text.clone()).collect()).collect();
        prop_assert_eq!(&raw, &theirs);
    }

    /// For any bytes, nothing panics, each record is either a row or malformed, and the size of the
    /// pieces does not change the result.
    #[test]
    fn any_bytes_are_accounted_for(text in prop::collection::vec(prop_oneof![
        Just(b'"'), Just(b','), Just(b'\n'), Just(b'\r'), Just(b'a'), Just(0xFF_u8), Just(0_u8)], 0..120), chunk_bytes in 1_usize..30) {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("x.csv"), [b"a,b\n".as_slice(), &text].concat()).unwrap();
        let small = read(home.path(), &csv_at("x.csv"), None, tiny(chunk_bytes));
        let whole = read(home.path(), &csv_at("x.csv"), None, tiny(1 << 20));
        prop_assert_eq!(&small.rows, &whole.rows);
        prop_assert_eq!(&small.lines, &whole.lines);
        prop_assert_eq!(&small.malformed, &whole.malformed);
    }
}

/// A line with an unclosed quote, or with text after a closing quote. The next quote cannot close
/// the first one, because text follows it.
fn malformed_line() -> impl Strategy<Value = String> {
    prop_oneof![
        "[0-9]{1,3},\"[a-z]{1,5}",
        "\"[a-z]{1,5}\"[a-z ]{1,3},[0-9]{1,3}",
        "[0-9]{1,3},\"[a-z]{1,5}\"\"\"[a-z]{1,3}"
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Malformed lines do not affect the rows around them, even if these have several lines.
    #[test]
    fn rows_between_malformed_lines_are_read(
        lines in prop::collection::vec(
            prop_oneof![
                3 => ("[0-9]{1,3}", "[a-z][a-z\n\", ]{0,8}[a-z]").prop_map(|(id, text)| Ok((id, text))),
                1 => malformed_line().prop_map(Err),
            ],
            0..20,
        ),
        chunk_bytes in 1_usize..60,
    ) {
        let mut text = b"a,b\n".to_vec();
        for line in &lines {
            match line {
                Ok(row) => {
                    let mut writer = csv::WriterBuilder::new().from_writer(&mut text);
                    writer.write_record([&row.0, &row.1]).unwrap();
                }
                Err(line) => text.extend_from_slice(format!("{line}\n").as_bytes()),
            }
        }
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("x.csv"), &text).unwrap();
        let all = read(home.path(), &csv_at("x.csv"), None, tiny(chunk_bytes));
        let rows: Vec<_> = lines.iter().flatten().map(|(id, text)| vec![Some(id.clone()), Some(text.clone())]).collect();
        let malformed: Vec<_> = lines.iter().filter_map(|line| line.as_ref().err()).collect();
        prop_assert_eq!(all.rows, rows);
        prop_assert_eq!(all.malformed.iter().map(|record| &record.raw).collect::<Vec<_>>(), malformed);
    }
}

fn everything() -> Vec<(&'static str, DataType)> {
    vec![
        ("i", DataType::Int32),
        ("u", DataType::UInt8),
        ("f", DataType::Float64),
        (
            "d",
            DataType::Decimal {
                precision: 10,
                scale: 2,
            },
        ),
        ("b", DataType::Boolean),
        ("day", DataType::Date),
        (
            "at",
            DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: Some("UTC".into()),
            },
        ),
        ("clock", DataType::Time),
        ("text", DataType::String),
        ("side", DataType::Enum(vec!["buy".into(), "sell".into()])),
        ("raw", DataType::Binary),
        ("tags", DataType::List(Box::new(DataType::Int64))),
    ]
}

#[test]
fn cells_that_cannot_be_parsed_are_null_and_listed() {
    let home = tempfile::tempdir().unwrap();
    let text = "i,u,f,d,b,day,at,clock,text,side,raw,tags\n\
        -7,255,1.5e3,12.34,true,2026-02-03,2026-02-03T04:05:06.789+01:00,10:11:12,\"a \"\"long\"\" text, quoted\",buy,00ff,\"[1, 2]\"\n\
        ,,,,,,,,,,,\n\
        x,256,one,1.234,maybe,2026-02-30,yesterday,25:00,\"\",none,0g,[1\n";
    std::fs::write(home.path().join("x.csv"), text).unwrap();
    let contract = contract(
        everything()
            .into_iter()
            .map(|(name, ty)| field(name, ty))
            .collect(),
    );
    let all = read(
        home.path(),
        &csv_at("x.csv"),
        Some(&contract),
        ReadOptions::default(),
    );
    assert_eq!(
        all.rows[0],
        some(&[
            "-7",
            "255",
            "1500.0",
            "12.34",
            "true",
            "2026-02-03",
            "2026-02-03T03:05:06.789Z",
            "10:11:12",
            "a \"long\" text, quoted",
            "buy",
            "00ff",
            "[1, 2]"
        ])
    );
    assert_eq!(all.rows[1], vec![None; 12]);
    assert_eq!(all.rows[2][8..10], some(&["", "none"]));
    assert_eq!(
        all.failures,
        [0, 1, 2, 3, 4, 5, 6, 7, 10, 11].map(|column| (2, column))
    );
    assert_eq!(all.raw[2][3], ("d".to_owned(), Some("1.234".to_owned())));
    assert_eq!(
        (all.records, all.lines.as_slice()),
        (3, [Some(2), Some(3), Some(4)].as_slice())
    );
    let digest = format!("blake3:{}", blake3::hash(text.as_bytes()).to_hex());
    assert_eq!(
        (
            all.files[0].path.as_str(),
            all.files[0].bytes,
            all.files[0].digest.as_str()
        ),
        ("x.csv", text.len() as u64, digest.as_str())
    );
}

#[test]
fn malformed_records_do_not_affect_other_records() {
    let home = tempfile::tempdir().unwrap();
    let text = b"a,b\n1,2\n3\n4,5,6\n\xFF,7\n8,\x00\n9,\"open\n10,11\n\n\n";
    std::fs::write(home.path().join("x.csv"), text).unwrap();
    let contract = contract(vec![
        field("a", DataType::Int64),
        field("b", DataType::Int64),
    ]);
    for chunk_bytes in [1, 2, 3, 7, 1000] {
        let all = read(
            home.path(),
            &csv_at("x.csv"),
            Some(&contract),
            tiny(chunk_bytes),
        );
        assert_eq!(all.rows, [some(&["1", "2"]), some(&["10", "11"])]);
        assert_eq!(all.numbers, [1, 7]);
        assert_eq!(all.lines, [Some(2), Some(8)]);
        let told: Vec<_> = all
            .malformed
            .iter()
            .map(|m| (m.number, m.line.unwrap(), m.raw.as_str(), m.error.as_str()))
            .collect();
        assert_eq!(
            told,
            [
                (2, 3, "3", "has 1 cell, expected 2"),
                (3, 4, "4,5,6", "has 3 cells, expected 2"),
                (
                    4,
                    5,
                    "\u{FFFD},7",
                    "is not UTF-8; name its encoding in the source, such as `encoding=\"windows-1252\"`"
                ),
                (5, 6, "8,\0", "contains a NUL byte"),
                (6, 7, "9,\"open", "has an unclosed quote"),
            ]
        );
    }
}

/// Asserts the rows of a file without malformed records, for several sizes of the pieces.
#[track_caller]
fn assert_dialect_reads(dialect: CsvDialect, text: &str, expected: &[[&str; 2]]) {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("x.csv"), text).unwrap();
    let location = DataLocation::new("x.csv", StorageFormat::Csv(dialect));
    let expected: Vec<_> = expected.iter().map(|row| some(row)).collect();

    for chunk_bytes in (1..20).chain([1000]) {
        let all = read(home.path(), &location, None, tiny(chunk_bytes));
        assert_eq!(all.rows, expected, "{chunk_bytes}");
        assert_eq!(all.malformed.len(), 0, "{chunk_bytes}");
    }
}

#[test]
fn quotes_are_text_if_quoting_is_off() {
    assert_dialect_reads(
        CsvDialect {
            delimiter: b'\t',
            quote: None,
            ..CsvDialect::default()
        },
        "\"a\tb\n1\t\"Heroes\n2\t\"\"\n3\tpipe 12\"\n",
        &[["1", "\"Heroes"], ["2", "\"\""], ["3", "pipe 12\""]],
    );
}

#[test]
fn a_backslash_escapes_quotes_and_backslashes_in_quoted_cells() {
    let text = r#""a\"",b
1,"say \"hi\""
"C:\\dir\\","\\\""
3,"p\"
4,q"
"\",","a""b"
"C:\dir",bare\\
"#;
    assert_dialect_reads(
        CsvDialect {
            backslash_escapes: true,
            ..CsvDialect::default()
        },
        text,
        &[
            ["1", r#"say "hi""#],
            [r"C:\dir\", r#"\""#],
            ["3", "p\"\n4,q"],
            ["\",", "a\"b"],
            [r"C:\dir", r"bare\\"],
        ],
    );
}

#[test]
fn null_padding_completes_short_records() {
    assert_dialect_reads(
        CsvDialect {
            null_padding: true,
            ..CsvDialect::default()
        },
        "a,b\n1,x\n2\n\n\"3,\"\n4",
        &[["1", "x"], ["2", "∅"], ["3,", "∅"], ["4", "∅"]],
    );
}

#[test]
fn null_words_are_null_only_without_quotes() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("x.tsv"), "NA\t'NA'\t\n").unwrap();
    let location = DataLocation::new(
        "x.tsv",
        StorageFormat::Csv(CsvDialect {
            delimiter: b'\t',
            header: false,
            quote: Some(b'\''),
            backslash_escapes: false,
            null_padding: false,
            nulls: vec!["NA".into()],
            compression: Compression::None,
        }),
    );
    let contract = contract(vec![
        field("a", DataType::String),
        field("b", DataType::String),
        field("c", DataType::String),
    ]);
    let all = read(
        home.path(),
        &location,
        Some(&contract),
        ReadOptions::default(),
    );
    assert_eq!(all.rows, [some(&["∅", "NA", ""])]);
}

#[test]
fn a_missing_header_does_not_reveal_sensitive_values() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(
        home.path().join("x.csv"),
        "a,ada@example.com\n1,bob@example.com\n",
    )
    .unwrap();
    let mut row = contract(vec![
        field("a", DataType::Int64),
        field("email", DataType::String),
    ]);
    row.fields[1].sensitivity.pii = Some("email".to_owned());
    let failed = try_read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(
        failed.contains("field `email` is missing") && !failed.contains("ada@"),
        "{failed}"
    );
    std::fs::write(
        home.path().join("x.csv"),
        "ada@example.com,ada@example.com\n",
    )
    .unwrap();
    let failed = try_read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(
        failed.contains("field `email` is missing") && !failed.contains("ada@"),
        "{failed}"
    );
}

#[test]
fn columns_match_by_name_and_drift_follows_the_policy() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("x.csv"), "extra,b,old\nx,2,1\n").unwrap();
    let mut row = contract(vec![
        field("a", DataType::Int64),
        field("b", DataType::Int64),
        field("c", DataType::Int64),
    ]);
    let failed = try_read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    for part in [
        "field `a` is missing",
        "field `c` is missing",
        "column `extra` is not in the contract",
        "column `old` is not in",
    ] {
        assert!(failed.contains(part), "{failed}");
    }
    row.drift.missing = OnFail::Warn;
    row.renamed = vec![RenamedField {
        from: "old".into(),
        to: "a".into(),
        until: Some(Date {
            year: 9999,
            month: 1,
            day: 1,
        }),
    }];
    let all = read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(all.rows, [some(&["1", "2", "∅"])]);
    assert_eq!(
        all.drift,
        [
            "column `extra` is not in the contract",
            "column `old` is the old name of field `a`",
            "field `c` is missing",
            "the columns are in the order b, a, expected a, b",
        ]
    );
    row.renamed[0].until = Some(Date {
        year: 2000,
        month: 1,
        day: 1,
    });
    let all = read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(all.rows, [some(&["∅", "2", "∅"])]);
    row.fields[2] = required(row.fields[2].clone());
    let failed = try_read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(failed.contains("required field `c` is missing"), "{failed}");
}

#[test]
fn nested_files_are_listed_in_the_order_of_their_path_components() {
    // As plain text, `a-b/1.csv` and `a.csv` would come before `a/1.csv`.
    let names = [
        "B.csv",
        "a/1.csv",
        "a/z/0.csv",
        "a-b/1.csv",
        "a.csv",
        "b/0.csv",
    ];
    let home = tempfile::tempdir().unwrap();
    for name in names.iter().rev() {
        let path = home.path().join("data").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "id\n1\n").unwrap();
    }

    for pattern in ["data", "data/**/*.csv"] {
        let location = csv_at(pattern);
        let spec = SourceSpec::of("rows", &location, None, home.path());
        let files = runi_io::source::local::list_files(&spec).unwrap();

        let listed: Vec<&str> = files.iter().map(|file| &*file.name).collect();
        assert_eq!(listed, names.map(|name| format!("data/{name}")));
    }
}

#[test]
fn globs_directories_and_compressed_files_are_read_in_order() {
    let home = tempfile::tempdir().unwrap();
    let day = home.path().join("data/day");
    std::fs::create_dir_all(&day).unwrap();
    std::fs::write(day.join("2.csv"), "a,b\n2,x\n").unwrap();
    std::fs::write(day.join("1.csv"), "b,a\ny,1\n").unwrap();
    std::fs::write(day.join("notes.md"), "no").unwrap();
    std::fs::write(day.join("_tmp.csv"), "no").unwrap();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"a,b\n3,z\n").unwrap();
    let packed = gzip.finish().unwrap();
    std::fs::write(day.join("3.csv.gz"), &packed).unwrap();
    std::fs::write(
        day.join("4.csv.zst"),
        zstd::encode_all(b"a,b\n4,w\n".as_slice(), 1).unwrap(),
    )
    .unwrap();
    let row = contract(vec![
        field("a", DataType::Int64),
        field("b", DataType::String),
    ]);
    let all = read(
        home.path(),
        &csv_at("data/day"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        all.rows,
        [
            some(&["1", "y"]),
            some(&["2", "x"]),
            some(&["3", "z"]),
            some(&["4", "w"])
        ]
    );
    assert_eq!(
        all.drift,
        ["in `data/day/1.csv` the columns are in the order b, a, expected a, b"]
    );
    assert_eq!(all.numbers, [1, 1, 1, 1]);
    let all = read(
        home.path(),
        &csv_at("data/**/[12].csv"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        all.files
            .iter()
            .map(|f| f.path.as_str())
            .collect::<Vec<_>>(),
        ["data/day/1.csv", "data/day/2.csv"]
    );

    // A pattern that starts with `_` or `.` explicitly asks for hidden files.
    std::fs::write(day.join("_5.csv"), "a,b\n5,v\n").unwrap();
    let all = read(
        home.path(),
        &csv_at("data/day/_[0-9].csv"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(all.rows, [some(&["5", "v"])]);

    std::fs::write(day.join("3.csv.gz"), &packed[..packed.len() - 9]).unwrap();
    let failed = try_read(
        home.path(),
        &csv_at("data/day"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(
        failed.contains("`data/day/3.csv.gz` is truncated: it ends in the middle of its gzip data"),
        "{failed}"
    );
    let failed = try_read(
        home.path(),
        &csv_at("data/day/1.csw"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(
        failed.contains("no file matches `data/day/1.csw`; did you mean `data/day/1.csv`?"),
        "{failed}"
    );
    let failed = try_read(
        &home.path().join("data"),
        &csv_at("../data/day/1.csv"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(failed.contains("outside of the workspace"), "{failed}");
}

#[test]
fn duplicate_columns_are_rejected() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("x.csv"), "a,b,a\n1,2,3\n").unwrap();
    let failed = try_read(home.path(), &csv_at("x.csv"), None, ReadOptions::default()).unwrap_err();
    assert!(failed.contains("has the column `a` twice"), "{failed}");
}

#[test]
fn only_columns_that_the_contract_reads_must_be_unique() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("x.csv"), "a,b,a,,\n1,2,3,,\n").unwrap();
    let read_column = |name: &str| {
        let row = contract(vec![field(name, DataType::Int64)]);
        try_read(
            home.path(),
            &csv_at("x.csv"),
            Some(&row),
            ReadOptions::default(),
        )
    };

    let found = read_column("b").unwrap();
    assert_eq!(found.rows, [[Some("2".to_owned())]]);
    let names: Vec<&str> = found.raw[0].iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["a", "b", "a#3", "", "#5"]);

    let failed = read_column("a").unwrap_err();
    assert!(failed.contains("has the column `a` twice"), "{failed}");
}

#[test]
fn a_missing_header_is_drift() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(home.path().join("day")).unwrap();
    std::fs::write(home.path().join("day/1.csv"), "a\n1\n").unwrap();
    let mut row = contract(vec![required(field("a", DataType::Int64))]);
    for (nothing, text) in [
        ("zero bytes", ""),
        ("a byte order mark", "\u{feff}"),
        ("an end of line", "\n"),
    ] {
        std::fs::write(home.path().join("day/2.csv"), text).unwrap();
        row.drift.missing = OnFail::Fail;
        let failed = try_read(
            home.path(),
            &csv_at("day"),
            Some(&row),
            ReadOptions::default(),
        )
        .unwrap_err();
        assert!(
            failed.contains("in `day/2.csv` the header is missing: the file is empty"),
            "{nothing}: {failed}"
        );
        row.drift.missing = OnFail::Warn;
        let all = read(
            home.path(),
            &csv_at("day"),
            Some(&row),
            ReadOptions::default(),
        );
        assert_eq!(
            (all.rows, all.drift.len()),
            (vec![some(&["1"])], 1),
            "{nothing}"
        );
        let alone = read(
            home.path(),
            &csv_at("day/2.csv"),
            Some(&row),
            ReadOptions::default(),
        );
        assert_eq!(
            (alone.rows.len(), alone.drift),
            (
                0,
                vec!["the header is missing: the file is empty".to_owned()]
            ),
            "{nothing}"
        );
    }
}

#[test]
fn carriage_returns_are_line_ends_or_malformed() {
    let home = tempfile::tempdir().unwrap();
    let row = contract(vec![
        field("a", DataType::Int64),
        field("b", DataType::String),
    ]);
    std::fs::write(
        home.path().join("x.csv"),
        "1,x1\r\r\n2,\"x\r2\"\r\n3,x\r4,y\n5,\"z\"\r\r\n",
    )
    .unwrap();
    let location = DataLocation::new(
        "x.csv",
        StorageFormat::Csv(CsvDialect {
            header: false,
            ..CsvDialect::default()
        }),
    );
    let all = read(home.path(), &location, Some(&row), ReadOptions::default());
    assert_eq!(
        all.rows,
        [some(&["1", "x1"]), some(&["2", "x\r2"]), some(&["5", "z"])]
    );
    assert_eq!(
        all.malformed[0].error,
        "has a carriage return outside of quotes"
    );
    std::fs::write(home.path().join("x.csv"), "a,b\r1,x\r2,y\r").unwrap();
    let failed = try_read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(failed.contains("carriage return in its header"), "{failed}");
}

#[test]
fn quotes_do_not_hide_a_carriage_return_in_the_header() {
    let home = tempfile::tempdir().unwrap();
    for (text, is_rejected) in [
        ("a,b\r1,\"x\ry\"\r2,z\r", true),
        ("\"a\",\"b\"\r\"1\",\"x\"\r", true),
        ("a,\"b\rc\"\r\n1,x\r\n", false),
    ] {
        std::fs::write(home.path().join("x.csv"), text).unwrap();

        let result = try_read(home.path(), &csv_at("x.csv"), None, ReadOptions::default());

        let has_hint = result.is_err_and(|error| error.contains("carriage return in its header"));
        assert_eq!(has_hint, is_rejected, "{text:?}");
    }
}

#[test]
fn files_of_another_format_are_recognized() {
    let home = tempfile::tempdir().unwrap();
    let utf_16: Vec<u8> = "a,b\n1,x\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let with_mark = [b"\xFF\xFE".as_slice(), &utf_16].concat();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"a,b\n1,x\n").unwrap();
    let packed = gzip.finish().unwrap();
    let row = contract(vec![
        field("a", DataType::Int64),
        field("b", DataType::String),
    ]);
    let fails = |path: &str, format: StorageFormat, content: &[u8], parts: &[&str]| {
        std::fs::write(home.path().join(path), content).unwrap();
        let failed = try_read(
            home.path(),
            &DataLocation::new(path, format),
            Some(&row),
            ReadOptions::default(),
        )
        .unwrap_err();
        assert!(
            parts.iter().all(|part| failed.contains(part)),
            "{parts:?}: {failed}"
        );
    };
    let json = || StorageFormat::Json {
        compression: Compression::Auto,
    };
    for (content, parts) in [
        (with_mark.as_slice(), ["is UTF-16", "`encoding=\"utf-16\"`"]),
        (&utf_16, ["is UTF-16", "`encoding=\"utf-16le\"`"]),
        (&packed, ["is compressed with gzip", "`compression=gzip`"]),
        (
            b"PAR1\x15\x04\x15 \n",
            ["is a Parquet file", "`type=parquet`"],
        ),
        (b"ARROW1\0\0\n", ["is an Arrow file", "`type=arrow`"]),
        (b"PK\x03\x04\x14\0\n", ["is a ZIP archive", "`unzip`"]),
    ] {
        fails(
            "x.csv",
            StorageFormat::Csv(CsvDialect::default()),
            content,
            &parts,
        );
        fails("x.jsonl", json(), content, &parts);
    }
    fails(
        "x.csv",
        StorageFormat::Csv(CsvDialect::default()),
        b"{\"a\":1}\n",
        &["contains JSON", "`type=json`"],
    );
    fails(
        "x.csv",
        StorageFormat::Csv(CsvDialect::default()),
        b"a,b\xE9\n",
        &["header that is not UTF-8", "`encoding="],
    );
    for text in ["a,b\n1,x\n2,y\n3,z\n", "a\n1\n"] {
        fails(
            "x.csv.gz",
            StorageFormat::Csv(CsvDialect::default()),
            text.as_bytes(),
            &["is not valid gzip", "`compression=none`"],
        );
    }
    for format in [StorageFormat::parquet(), StorageFormat::Arrow] {
        fails(
            "x.bin",
            format.clone(),
            b"a,b\n1,x\n",
            &["is a text file", "`type=csv`"],
        );
        fails(
            "x.bin",
            format.clone(),
            b"{\"a\":1}\n",
            &["is a text file", "`type=json`"],
        );
        fails(
            "x.bin",
            format,
            &packed,
            &["is compressed with gzip", "`gunzip`"],
        );
    }
    fails(
        "x.bin",
        StorageFormat::Arrow,
        b"PAR1 and so on",
        &["is a Parquet file"],
    );
}

#[test]
fn a_file_that_changes_while_it_is_read_is_an_error() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("x.csv");
    std::fs::write(&path, "a,b\n1,x\n").unwrap();
    let row = contract(vec![
        field("a", DataType::Int64),
        field("b", DataType::String),
    ]);
    let location = csv_at("x.csv");
    let spec = SourceSpec::of("rows", &location, Some(&row), home.path());
    for replace in [false, true] {
        let reader = file_connectors()
            .read(&spec, &ReadOptions::default())
            .unwrap()
            .reader;
        while reader.next().unwrap().is_some() {}
        assert!(reader.finish().is_ok());
        if replace {
            // Another file of the same size and with the same modification time.
            let modified = path.metadata().unwrap().modified().unwrap();
            let other = home.path().join("y.csv");
            std::fs::write(&other, std::fs::read(&path).unwrap()).unwrap();
            std::fs::File::options()
                .write(true)
                .open(&other)
                .unwrap()
                .set_modified(modified)
                .unwrap();
            std::fs::rename(&other, &path).unwrap();
        } else {
            std::fs::write(&path, "a,b\n1,x\n2,y\n").unwrap();
        }
        assert_eq!(reader.finish().unwrap_err().code(), "E0813", "{replace}");
    }
}

#[test]
fn many_columns_take_linear_time() {
    let home = tempfile::tempdir().unwrap();
    let names: Vec<String> = (0..200_000).map(|column| format!("c{column}")).collect();
    std::fs::write(
        home.path().join("x.csv"),
        format!(
            "{}\n{}\n",
            names.join(","),
            vec!["1"; names.len()].join(",")
        ),
    )
    .unwrap();
    let row = contract(vec![field("c7", DataType::Int64)]);
    let all = read(
        home.path(),
        &csv_at("x.csv"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(all.rows, [some(&["1"])]);
    assert_eq!(
        (all.drift.len(), all.drift[100].as_str()),
        (101, "199899 more columns are not in the contract")
    );
}
