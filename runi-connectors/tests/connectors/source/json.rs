//! Compares the JSON reader with `serde_json`, and checks malformed lines.

use super::{contract, field, json_at, read, required, some, tiny, try_read};
use proptest::prelude::*;
use runi_io::source::ReadOptions;
use runi_model::contract::{OnFail, RenamedField};
use runi_model::types::{DataType, TimeUnit};
use serde_json::{Value, json};

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        (-1e9..1e9).prop_map(Value::from),
        "[a-z\"\\\\\né漢\u{1F600}]{0,20}".prop_map(Value::from),
        prop::collection::vec(any::<i64>(), 0..3).prop_map(Value::from),
    ]
}

fn string_of(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Every value is a text. Values of any other JSON type than that of the field are failures
    /// otherwise.
    #[test]
    fn values_match_serde_json(
        rows in prop::collection::vec((value(), value(), value(), value()), 1..12), chunk_bytes in 1_usize..60) {
        let home = tempfile::tempdir().unwrap();
        let lines: String = rows
            .iter()
            .map(|(a, b, c, d)| format!("{}\n", json!({ "text": a, "skipped": {"x": [d, {"y": b}]}, "int": b, "list": c })))
            .collect();
        std::fs::write(home.path().join("x.jsonl"), lines).unwrap();
        let row = contract(vec![
            field("int", DataType::Int64),
            field("text", DataType::String),
            field("list", DataType::List(Box::new(DataType::Int64))),
        ]);
        let all = read(home.path(), &json_at("x.jsonl"), Some(&row), tiny(chunk_bytes));
        prop_assert_eq!(all.malformed.len(), 0);
        prop_assert_eq!(all.rows.len(), rows.len());
        let mut failures = vec![];
        for (index, ((a, b, c, _), got)) in rows.iter().zip(&all.rows).enumerate() {
            let int = b.as_i64().map(|b| b.to_string());
            let list = c.as_array().map(|items| format!("[{}]", items.iter().map(Value::to_string).collect::<Vec<_>>().join(", ")));
            failures.extend((int.is_none() && !b.is_null()).then_some((index, 0)));
            failures.extend((list.is_none() && !c.is_null()).then_some((index, 2)));
            prop_assert_eq!(got, &vec![int, string_of(a), list]);
            let raw = &all.raw[index];
            prop_assert_eq!(&raw[0], &("text".to_owned(), string_of(a)));
            prop_assert_eq!(&raw[2], &("int".to_owned(), string_of(b)));
        }
        prop_assert_eq!(&all.failures, &failures);
    }
}

#[test]
fn malformed_lines_keep_their_text() {
    let home = tempfile::tempdir().unwrap();
    let text = b"{\"a\":1}\n{\"a\":2\n[3]\n\n\"x\"\n{\"a\":\"\xFF\"}\n{\"a\":4} {}\n  \n{\"a\":5}"
        .as_slice();
    std::fs::write(home.path().join("x.jsonl"), text).unwrap();
    let row = contract(vec![field("a", DataType::Int64)]);
    for chunk_bytes in [1, 5, 1000] {
        let all = read(
            home.path(),
            &json_at("x.jsonl"),
            Some(&row),
            tiny(chunk_bytes),
        );
        assert_eq!(all.rows, [some(&["1"]), some(&["5"])]);
        assert_eq!(
            (all.numbers.as_slice(), all.records),
            ([1, 8].as_slice(), 8)
        );
        let told: Vec<_> = all
            .malformed
            .iter()
            .map(|m| (m.number, m.line.unwrap(), m.raw.as_str(), m.error.as_str()))
            .collect();
        assert_eq!(
            told,
            [
                (
                    2,
                    2,
                    "{\"a\":2",
                    "is not valid JSON: expected `,` or `}` at the end"
                ),
                (3, 3, "[3]", "is JSON, but not an object"),
                (4, 5, "\"x\"", "is JSON, but not an object"),
                (
                    5,
                    6,
                    "{\"a\":\"\u{FFFD}\"}",
                    "is not UTF-8; name its encoding in the source, such as `encoding=\"windows-1252\"`"
                ),
                (
                    6,
                    7,
                    "{\"a\":4} {}",
                    "is not valid JSON: expected the end of the line at byte 9, found `{`"
                ),
                (7, 8, "  ", "is blank"),
            ]
        );
    }
}

#[test]
fn nested_values_and_exact_decimals() {
    let home = tempfile::tempdir().unwrap();
    let lines = [
        r#"{"price": 123456789012345678.123456, "at": "2026-01-01T00:00:00Z", "legs": [{"id": "a\"b", "n": "1.50", "x": 0}, null], "m": {"k": 1}}"#,
        r#"{"price": "0.5", "at": 17, "legs": [{"id": 7}], "m": {"k": "one"}}"#,
        r#"{"legs": {}, "m": null}"#,
    ];
    std::fs::write(home.path().join("x.json"), lines.join("\n")).unwrap();
    let leg = DataType::Struct(vec![
        ("id".into(), DataType::String),
        (
            "n".into(),
            DataType::Decimal {
                precision: 18,
                scale: 2,
            },
        ),
    ]);
    let row = contract(vec![
        field(
            "price",
            DataType::Decimal {
                precision: 38,
                scale: 6,
            },
        ),
        field(
            "at",
            DataType::Timestamp {
                unit: TimeUnit::Millisecond,
                zone: Some("UTC".into()),
            },
        ),
        field("legs", DataType::List(Box::new(leg))),
        field(
            "m",
            DataType::Map(Box::new(DataType::String), Box::new(DataType::Int32)),
        ),
    ]);
    let all = read(
        home.path(),
        &json_at("x.json"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        all.rows[0],
        some(&[
            "123456789012345678.123456",
            "2026-01-01T00:00:00Z",
            "[{id: a\"b, n: 1.50}, ]",
            "{k: 1}"
        ])
    );
    assert_eq!(all.rows[1], some(&["0.500000", "∅", "[{id: 7, n: }]", "∅"]));
    assert_eq!(all.rows[2], some(&["∅", "∅", "∅", "∅"]));
    assert_eq!(all.failures, [(1, 1), (1, 3), (2, 2)]);
}

#[test]
fn the_first_records_determine_the_drift() {
    let home = tempfile::tempdir().unwrap();
    let line = |i: usize| {
        if i == 7 {
            "{\"new\":1,\"b\":2,\"old\":3}\n"
        } else {
            "{\"old\":1}\n"
        }
    };
    std::fs::write(
        home.path().join("x.jsonl"),
        (0..120).map(line).collect::<String>(),
    )
    .unwrap();
    let mut row = contract(vec![
        field("new", DataType::Int64),
        required(field("c", DataType::Int64)),
    ]);
    row.renamed = vec![RenamedField {
        from: "old".into(),
        to: "new".into(),
        until: None,
    }];
    let failed = try_read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(failed.contains("required field `c` is missing"), "{failed}");
    row.fields.truncate(1);
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        all.drift,
        [
            "column `old` is the old name of field `new`",
            "column `b` is not in the contract"
        ]
    );
    assert!(all.rows.iter().all(|row| row[0].as_deref() == Some("1")));
    row.drift.extra = OnFail::Fail;
    assert!(
        try_read(
            home.path(),
            &json_at("x.jsonl"),
            Some(&row),
            ReadOptions::default()
        )
        .is_err()
    );
}

#[test]
fn unknown_keys_are_hidden_if_the_contract_has_sensitive_fields() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(
        home.path().join("x.jsonl"),
        "{\"a\":1,\"email\":\"x\",\"ada@example.com\":2}\n{\"bob@example.com\":3}\n",
    )
    .unwrap();
    let mut row = contract(vec![
        field("a", DataType::Int64),
        field("email", DataType::String),
    ]);
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        all.drift,
        [
            "column `ada@example.com` is not in the contract",
            "column `bob@example.com` is not in the contract"
        ]
    );
    row.fields[1].sensitivity.pii = Some("email".to_owned());
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(all.drift, ["column `***` is not in the contract"]);
    row.drift.extra = OnFail::Fail;
    let failed = try_read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    )
    .unwrap_err();
    assert!(!failed.contains("example.com"), "{failed}");
}

#[test]
fn without_a_contract_types_come_from_the_values() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(
        home.path().join("x.jsonl"),
        "{\"a\":1,\"b\":\"x\",\"c\":null}\n{\"a\":1.5,\"b\":[1],\"d\":true}\n",
    )
    .unwrap();
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        None,
        ReadOptions::default(),
    );
    assert_eq!(
        all.rows,
        [
            some(&["1.0", "x", "∅", "∅"]),
            some(&["1.5", "[1]", "∅", "true"])
        ]
    );
    std::fs::write(home.path().join("x.jsonl"), "[{\"a\":1},\n{\"a\":2}]\n").unwrap();
    assert_eq!(
        read(
            home.path(),
            &json_at("x.jsonl"),
            None,
            ReadOptions::default()
        )
        .rows,
        [some(&["1"]), some(&["2"])]
    );
}

#[test]
fn unknown_keys_are_found_in_all_records() {
    let home = tempfile::tempdir().unwrap();
    let lines = format!(
        "{}{{\"a\":1,\"b\":2}}\n{{\"b\":3\n{{\"c\":3,\"a\":4}}",
        "{\"a\":1}\n".repeat(150)
    );
    std::fs::write(home.path().join("x.jsonl"), lines).unwrap();
    let mut row = contract(vec![field("a", DataType::Int64)]);
    let all = read(home.path(), &json_at("x.jsonl"), Some(&row), tiny(100));
    assert_eq!(
        all.drift,
        [
            "column `b` is not in the contract",
            "column `c` is not in the contract"
        ]
    );
    assert_eq!((all.rows.len(), all.malformed.len()), (152, 1));
    row.fields.push(field("b", DataType::Int64));
    row.drift.extra = OnFail::Fail;
    let failed = try_read(home.path(), &json_at("x.jsonl"), Some(&row), tiny(100)).unwrap_err();
    assert!(
        failed.contains("in line 153 of `x.jsonl`, column `c` is not in the contract"),
        "{failed}"
    );
    row.fields[0].sensitivity.pii = Some("email".to_owned());
    let failed = try_read(home.path(), &json_at("x.jsonl"), Some(&row), tiny(100)).unwrap_err();
    assert!(
        failed.contains("column `***` is not in the contract"),
        "{failed}"
    );
}

#[test]
fn duplicate_keys_of_nested_objects_are_invalid() {
    let home = tempfile::tempdir().unwrap();
    let lines = [
        "{\"s\":{\"x\":1,\"y\":2,\"y\":2}}",
        "{\"s\":{\"x\":1,\"x\":2}}",
        "{\"m\":{\"k\":1,\"\\u006b\":2}}",
        "{\"m\":{\"k\":1}}",
    ];
    std::fs::write(home.path().join("x.jsonl"), lines.join("\n")).unwrap();
    let row = contract(vec![
        field("s", DataType::Struct(vec![("x".into(), DataType::Int64)])),
        field(
            "m",
            DataType::Map(Box::new(DataType::String), Box::new(DataType::Int64)),
        ),
    ]);
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        all.rows,
        [
            some(&["{x: 1}", "∅"]),
            some(&["∅", "∅"]),
            some(&["∅", "∅"]),
            some(&["∅", "{k: 1}"])
        ]
    );
    assert_eq!(all.failures, [(1, 0), (2, 1)]);
}

#[test]
fn many_keys_take_linear_time() {
    let home = tempfile::tempdir().unwrap();
    let entries = |keys: &mut dyn Iterator<Item = usize>| {
        keys.map(|key| format!("\"k{key}\":{key}"))
            .collect::<Vec<_>>()
            .join(",")
    };
    let line = format!("{{{}}}\n", entries(&mut (0..50_000).rev()));
    std::fs::write(home.path().join("x.jsonl"), line.repeat(2)).unwrap();
    let row = contract(
        (0..1000)
            .map(|key| field(&format!("k{key}"), DataType::Int64))
            .collect(),
    );
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&row),
        ReadOptions::default(),
    );
    assert_eq!(
        (all.rows[1][999].as_deref(), all.raw[1].len()),
        (Some("999"), 50_000)
    );
}

#[test]
fn deeply_nested_values_are_read() {
    let home = tempfile::tempdir().unwrap();
    let lines = [
        r#"{"v":[[[[["a]\"[",null],[]]],[]]]}"#,
        r#"{"v":[[[[["b\\"]]]]]}"#,
        r#"{"v":[[[["c"]]]]}"#,
        r#"{"v":null}"#,
    ];
    std::fs::write(home.path().join("x.jsonl"), lines.join("\n")).unwrap();
    let nested = (0..5).fold(DataType::String, |item, _| DataType::List(Box::new(item)));
    let all = read(
        home.path(),
        &json_at("x.jsonl"),
        Some(&contract(vec![field("v", nested)])),
        ReadOptions::default(),
    );
    assert_eq!(
        all.rows,
        [
            some(&["[[[[[a]\"[, ], []]], []]]"]),
            some(&["[[[[[b\\]]]]]"]),
            some(&["∅"]),
            some(&["∅"])
        ]
    );
    assert_eq!(all.failures, [(2, 0)]);
}

#[test]
fn the_fields_of_structs_have_drift() {
    let home = tempfile::tempdir().unwrap();
    let price = DataType::Struct(vec![("amount".into(), DataType::Int64)]);
    let mut row = contract(vec![field("price", price)]);
    let mut failure = |lines: &str, missing: OnFail, extra: OnFail| {
        std::fs::write(home.path().join("x.jsonl"), lines).unwrap();
        (row.drift.missing, row.drift.extra) = (missing, extra);
        try_read(home.path(), &json_at("x.jsonl"), Some(&row), tiny(100))
            .err()
            .unwrap_or_default()
    };

    let renamed = "{\"price\":{\"value\":5}}\n";
    let missing = "field `price.amount` is missing";
    let extra = "column `price.value` is not in the contract";
    assert!(failure(renamed, OnFail::Fail, OnFail::Warn).contains(missing));
    assert!(failure(renamed, OnFail::Warn, OnFail::Fail).contains(extra));
    assert_eq!(failure(renamed, OnFail::Warn, OnFail::Warn), "");
    assert_eq!(failure("{\"price\":{}}\n", OnFail::Fail, OnFail::Fail), "");

    let late = "{\"price\":{\"amount\":5}}\n".repeat(150) + renamed;
    assert!(failure(&late, OnFail::Warn, OnFail::Fail).contains(extra));
}
