//! Avro; `apache-avro` checks the exported schemas.

use crate::contracts;
use crate::formats::support::{
    any_contract, assert_losses, differences, engine, one, read, shown, text, write,
};
use apache_avro::Schema;
use proptest::prelude::*;
use runi_interop::export;
use runi_interop::import::ImportFormat;

const TRADE: &str = r#"
Contract: Trade
  """Trades, as the venue sends them."""
  @version(1.2.0)
  @owner(markets, contact="markets@example.com")

  id         string         @required @format(uuid) "The venue's identifier"
  price      decimal(18, 6) @required @range(min=0, exclusive=true) @unit(USD)
  quantity   uint64         @default(1)
  side       enum(buy, sell) @required @default("buy")
  mood       enum("so so", good)
  traded_at  timestamp(UTC) @required
  settled    timestamp(Europe/Paris, s)
  email      string         @pii(email) @mask(hash) @access(support)
  legs       list<struct<id: string, notional: decimal(18, 2)>>
  rates      map<date, float64>

  @key(id)
  @renamed_from(trade_time, to=traded_at, until=2027-03-31)
  @reserved(legacy_id)
"#;

#[test]
fn exported_schemas_are_valid() {
    let exported = write(export::ExportFormat::Avro, &contracts(TRADE));
    test_support::assert_snapshot!("avro_schema", one(&exported));
    // `uint64` becomes a decimal, whose default would be bytes in Avro.
    assert_eq!(
        shown(&exported.losses),
        "Trade.quantity: Avro cannot express the default `1`; it is written to `runi:default`, which other readers ignore\n"
    );
    assert_eq!(exported.files[0].name, "trade.avsc");
    let Schema::Record(record) = Schema::parse_str(one(&exported)).unwrap() else {
        panic!("a record")
    };
    assert!(matches!(record.fields[1].schema, Schema::Decimal(_)));
}

#[test]
fn losses_are_reported() {
    let schema = r#"{
      "type": "record", "name": "Payment", "namespace": "com.bank", "doc": "A payment.", "aliases": ["Pay"], "connect.name": "x",
      "fields": [
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}, "order": "ascending"},
        {"name": "amount", "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}], "default": null, "aliases": ["sum"]},
        {"name": "big", "type": {"type": "bytes", "logicalType": "decimal", "precision": 60, "scale": 2}},
        {"name": "kind", "type": {"type": "enum", "name": "Kind", "symbols": ["CARD", "CASH"], "default": "CARD"}, "default": "CASH"},
        {"name": "other", "type": ["null", "Kind", "string"]},
        {"name": "again", "type": ["null", "com.bank.Kind"], "default": null},
        {"name": "hash", "type": {"type": "fixed", "name": "Md5", "size": 16}},
        {"name": "tags", "type": {"type": "array", "items": "string"}, "default": []},
        {"name": "attrs", "type": {"type": "map", "values": ["null", "long"]}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "local", "type": {"type": "long", "logicalType": "local-timestamp-micros"}, "doc": "Wall\n  clock"},
        {"name": "clock", "type": {"type": "int", "logicalType": "time-millis"}},
        {"name": "odd", "type": {"type": "string", "logicalType": "iso8601"}},
        {"name": "next", "type": ["null", "Payment"], "default": null},
        {"name": "who", "type": {"type": "record", "name": "Person", "fields": [
           {"name": "name", "type": "string", "doc": "Full"}, {"name": "age", "type": ["null", "int"], "default": null}]}}
      ]}"#;
    let imported = read(ImportFormat::Avro, schema.as_bytes()).unwrap();
    test_support::assert_snapshot!(
        "avro_import",
        format!("{}\n{}", text(&imported.contracts), shown(&imported.losses))
    );
}

#[test]
fn defaults_of_all_types_are_imported() {
    let schema = |more: &str| {
        format!(
            r#"{{"type": "record", "name": "T", "fields": [{{"name": "id", "type": "long"}}{more}]}}"#
        )
    };
    let more = r#",
        {"name": "tags", "type": {"type": "array", "items": "string"}, "default": []},
        {"name": "words", "type": {"type": "array", "items": "string"}, "default": ["it's", "b"]},
        {"name": "custom", "type": {"type": "map", "values": "int"}, "default": {}},
        {"name": "on", "type": {"type": "int", "logicalType": "date"}, "default": 19722},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}, "default": -1},
        {"name": "local", "type": {"type": "long", "logicalType": "local-timestamp-micros"}, "default": 0},
        {"name": "raw", "type": "bytes", "default": "\u00ff\u0000"},
        {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 8, "scale": 2}, "default": "\u00ff\u0085"},
        {"name": "who", "type": {"type": "record", "name": "Who", "fields": [{"name": "n", "type": "string"}, {"name": "d", "type": {"type": "int", "logicalType": "date"}}]},
         "default": {"n": "x", "d": 1}}"#;
    let (old, new) = (
        read(ImportFormat::Avro, schema("").as_bytes()).unwrap(),
        read(ImportFormat::Avro, schema(more).as_bytes()).unwrap(),
    );
    let defaults: Vec<&str> = new.contracts[0].fields[1..]
        .iter()
        .map(|field| field.default.as_deref().unwrap_or("-"))
        .collect();
    assert_eq!(
        defaults,
        [
            "'[]'",
            r#"'["it''s","b"]'"#,
            "'{}'",
            "'2023-12-31'",
            "'1969-12-31T23:59:59.999Z'",
            "'1970-01-01T00:00:00'",
            "'ff00'",
            "-1.23",
            r#"'{"n":"x","d":"1970-01-02"}'"#
        ],
        "{}",
        shown(&new.losses)
    );
    assert!(
        new.losses
            .iter()
            .all(|loss| !loss.message.contains("default")),
        "{}",
        shown(&new.losses)
    );
    // Rows of the old schema lack these fields, so they are optional.
    let changes = runi_diff::contract::compare(&old.contracts[0], &new.contracts[0], &engine);
    assert!(
        changes.len() == 9 && changes.iter().all(|change| change.rule.id == "F001"),
        "{changes:?}"
    );
    // The default of an empty list or map is an Avro default, others become `runi:default`.
    let exported = write(export::ExportFormat::Avro, &new.contracts);
    let back = read(ImportFormat::Avro, one(&exported).as_bytes()).unwrap();
    assert_eq!(
        differences(&new.contracts[0], &back.contracts[0]),
        Vec::<String>::new()
    );
    let json: serde_json::Value = serde_json::from_str(one(&exported)).unwrap();
    let field = |name: &str| {
        json["fields"]
            .as_array()
            .unwrap()
            .iter()
            .find(|field| field["name"] == name)
            .unwrap()
            .clone()
    };
    assert_eq!(
        (&field("tags")["default"], &field("custom")["default"]),
        (&serde_json::json!([]), &serde_json::json!({}))
    );
    assert_eq!(field("words")["runi:default"], r#"'["it''s","b"]'"#);
    assert!(Schema::parse_str(one(&exported)).is_ok());
}

#[test]
fn a_new_nested_field_needs_a_default() {
    let with_members = |more: &str| {
        let schema = format!(
            r#"{{"type": "record", "name": "T", "fields": [{{"name": "v", "type":
                {{"type": "record", "name": "V", "fields": [{{"name": "a", "type": "long"}}{more}]}}}}]}}"#
        );
        let mut imported = read(ImportFormat::Avro, schema.as_bytes()).unwrap();
        imported.contracts.remove(0)
    };

    for (member, breaks) in [
        (r#", {"name": "b", "type": "int"}"#, true),
        (r#", {"name": "b", "type": "int", "default": 0}"#, false),
    ] {
        let changes =
            runi_diff::contract::compare(&with_members(""), &with_members(member), &engine);
        let is_required = changes.iter().any(|change| change.rule.id == "N001");
        assert_eq!(is_required, breaks, "{member}: {changes:?}");
    }
}

#[test]
fn contradicting_attributes_are_ignored() {
    let schema = r#"{"type": "record", "name": "T", "fields": [{"name": "a", "type": "string", "runi:type": "int8", "runi:range": 7, "runi:pii": "email"}]}"#;
    let imported = read(ImportFormat::Avro, schema.as_bytes()).unwrap();
    let field = &imported.contracts[0].fields[0];
    assert_eq!(
        (field.ty.to_string(), field.sensitivity.pii.as_deref()),
        ("string".to_owned(), Some("email"))
    );
    assert_eq!(imported.losses.len(), 2, "{}", shown(&imported.losses));
}

#[test]
fn invalid_schemas_have_a_code() {
    let deep = format!(
        "{}\"int\"{}",
        r#"{"type":"array","items":"#.repeat(5000),
        "}".repeat(5000)
    );
    // Each record contains the previous one twice, so there would be 2^40 fields.
    let mut fields = r#"{"name": "a", "type": {"type": "record", "name": "R0", "fields": [{"name": "x", "type": "int"}]}}"#.to_owned();
    for n in 1..40 {
        fields += &format!(
            r#", {{"name": "f{n}", "type": {{"type": "record", "name": "R{n}", "fields": [{{"name": "x", "type": "R{0}"}}, {{"name": "y", "type": "R{0}"}}]}}}}"#,
            n - 1
        );
    }
    let bomb = format!(r#"{{"type": "record", "name": "B", "fields": [{fields}]}}"#);
    let cases: [(&[u8], &str); 9] = [
        (b"", "E1001"),
        (b"\xff\xfe\x00", "E1001"),
        (b"{", "E1001"),
        (b"\"int\"", "E1001"),
        (br#"{"type": "record", "name": "A", "fields": [{"name": "x", "type": "Nowhere"}]}"#, "E1001"),
        (br#"{"type": "record", "name": "A"}"#, "E1001"),
        (br#"{"type": "record", "name": "A", "fields": [{"name": "x", "type": ["int", "int"]}]}"#, "E1001"),
        (deep.as_bytes(), "E1001"),
        (bomb.as_bytes(), "E1002"),
    ];
    for (bytes, code) in cases {
        let error = read(ImportFormat::Avro, bytes).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn contracts_survive_a_round_trip(contract in any_contract()) {
        let exported = write(export::ExportFormat::Avro, std::slice::from_ref(&contract));
        prop_assert!(Schema::parse_str(one(&exported)).is_ok(), "{}", one(&exported));
        let back = read(ImportFormat::Avro, one(&exported).as_bytes()).unwrap();
        prop_assert_eq!(differences(&contract, &back.contracts[0]), Vec::<String>::new(), "{}", one(&exported));
        assert_losses(&contract, &back.contracts[0], &exported.losses);
    }

    #[test]
    fn random_text_never_panics(text in ".{0,200}") {
        let _ = read(ImportFormat::Avro, text.as_bytes());
    }
}

#[test]
fn the_types_of_a_protocol_are_read() {
    let protocol = r#"{"protocol": "Mail", "namespace": "org.example", "types": [
        {"type": "enum", "name": "Kind", "symbols": ["A", "B"]},
        {"type": "record", "name": "Message", "fields": [{"name": "to", "type": "string"}, {"name": "kind", "type": "Kind"}]},
        {"type": "error", "name": "Curse", "fields": [{"name": "about", "type": "org.example.Message"}]}],
        "messages": {"send": {"request": [{"name": "message", "type": "Message"}], "response": "string", "errors": ["Curse"]}}}"#;
    let read = read(ImportFormat::Avro, protocol.as_bytes()).unwrap();
    let made: Vec<(&str, usize)> = read
        .contracts
        .iter()
        .map(|contract| (contract.name.as_str(), contract.fields.len()))
        .collect();
    assert_eq!(made, [("Message", 2), ("Curse", 1)]);
}
