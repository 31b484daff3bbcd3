//! Protobuf; `protox` checks the exported files.

use crate::contracts;
use crate::formats::support::{
    any_contract, assert_losses, engine, one, read, read_with, shown, text, write,
};
use proptest::prelude::*;
use runi_interop::export;
use runi_interop::import::{self, ImportFormat, ImportInput, ImportOptions};

#[test]
fn a_contract_becomes_a_message() {
    let shop = contracts(
        r#"
Contract: Trade
  """Trades,
  line by line."""

  id        int64           @required "The venue's identifier"
  side      enum(buy, sell) @required
  price     decimal(18, 6)
  traded_at timestamp(UTC, ns)
  day       date
  legs      list<struct<id: string, parts: list<list<int32>>>>
  rates     map<string, float64>
  by_day    map<date, float64>
  old       string          @deprecated
  "odd name" uint8

  @key(id)
  @reserved(legacy_id)
"#,
    );
    let exported = write(export::ExportFormat::Protobuf, &shop);
    test_support::assert_snapshot!(
        "protobuf_text",
        format!(
            "{}\n/* lost:\n{}*/\n",
            one(&exported),
            shown(&exported.losses)
        )
    );
}

const ORDERS: &str = r#"
syntax = "proto3";
package shop.v1;
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
import "google/protobuf/struct.proto";
import "google/protobuf/duration.proto";

// An order.
//   Written once.
message Order {
  reserved 2, 15 to 20;
  reserved "old_total", "legacy";
  // The order's number
  int64 id = 1;
  optional string note = 3;
  Status status = 4;
  repeated Item items = 5;
  map<string, int32> counts = 6;
  google.protobuf.Timestamp placed = 7;
  google.protobuf.StringValue coupon = 8;
  google.protobuf.Struct extra = 9;
  google.protobuf.Duration took = 10;
  oneof payment {
    Card card = 11;
    string iban = 12 [deprecated = true];
  }
  Order parent = 13;
  bytes blob = 14 [json_name = "blobby"];
  enum Status { STATUS_UNSPECIFIED = 0; OPEN = 1; PAID = 2; }
  message Item { string sku = 1; uint32 quantity = 2; double weight = 3; }
}
message Card { string number = 1; }
service Orders { rpc Get(Card) returns (Order); }
"#;

#[test]
fn losses_are_reported() {
    let imported = read(ImportFormat::Protobuf, ORDERS.as_bytes()).unwrap();
    test_support::assert_snapshot!(
        "protobuf_import",
        format!("{}\n{}", text(&imported.contracts), shown(&imported.losses))
    );
    let card = ImportOptions {
        types: vec!["Card".to_owned()],
        ..ImportOptions::default()
    };
    assert_eq!(
        read_with(ImportFormat::Protobuf, ORDERS.as_bytes(), &card)
            .unwrap()
            .contracts[0]
            .name,
        "Card"
    );
    let error = read_with(
        ImportFormat::Protobuf,
        ORDERS.as_bytes(),
        &ImportOptions {
            types: vec!["Ordr".to_owned()],
            ..ImportOptions::default()
        },
    )
    .unwrap_err();
    assert!(
        error.to_string().contains("did you mean `Order`?"),
        "{error}"
    );
}

#[test]
fn proto3_fields_default_to_zero() {
    let source = |more: &str| {
        format!(
            "syntax = \"proto3\"; message M {{ int64 id = 1; {more} }} enum Kind {{ FIRST = 0; SECOND = 1; }} enum Open {{ OPEN_UNSPECIFIED = 0; A = 1; }}"
        )
    };
    let more = "string s = 2; bytes b = 3; bool t = 4; double d = 5; Kind k = 6; Open o = 7; optional int32 i = 8; repeated int32 r = 9;";
    let (old, new) = (
        read(ImportFormat::Protobuf, source("").as_bytes()).unwrap(),
        read(ImportFormat::Protobuf, source(more).as_bytes()).unwrap(),
    );
    let found: Vec<(bool, Option<&str>)> = new.contracts[0]
        .fields
        .iter()
        .map(|field| (field.is_required(), field.default.as_deref()))
        .collect();
    assert_eq!(
        found,
        [
            (false, Some("0")),
            (false, Some("''")),
            (false, Some("''")),
            (false, Some("false")),
            (false, Some("0")),
            (false, Some("'FIRST'")),
            (false, None),
            (false, None),
            (false, None)
        ]
    );
    // Messages of the old schema lack these fields, so they are optional.
    let changes = runi_diff::contract::compare(&old.contracts[0], &new.contracts[0], &engine);
    let rules: Vec<&str> = changes.iter().map(|change| change.rule.id).collect();
    assert_eq!(rules, ["F001"; 8]);
    // Only a default of zero survives a round trip.
    let exported = write(export::ExportFormat::Protobuf, &new.contracts[..1]);
    assert_eq!(
        read(ImportFormat::Protobuf, one(&exported).as_bytes())
            .unwrap()
            .contracts[0]
            .fields[0],
        new.contracts[0].fields[0]
    );
    let seven =
        contracts("Contract: M\n\n  a  int32  @required @default(7)\n  b  int32  @required\n");
    let exported = write(export::ExportFormat::Protobuf, &seven);
    assert_eq!(
        shown(&exported.losses),
        "M.b: Protobuf cannot require a value; a missing one is read as `0`\nM.a: Protobuf changes `@default` from `\"7\"` to `\"0\"`\nM.a: Protobuf cannot express `@required`\n"
    );
}

#[test]
fn what_may_grow_in_protobuf_may_grow_in_the_contract() {
    let source = |values: &str, lock: &str| {
        format!(
            "syntax = \"proto3\"; message M {{ int64 id = 1; Kind kind = 2; repeated Kind kinds = 3; Part part = 4; Opt opt = 5; oneof one {{ Opt a = 6; string b = 7; }} }} \
             message Part {{ Kind kind = 1; Opt opt = 2; string s = 3; }} message Opt {{ {lock} }} enum Kind {{ FIRST = 0; SECOND = 1; {values} }}"
        )
    };
    let import = |text: String| read(ImportFormat::Protobuf, text.as_bytes()).unwrap();
    let old = import(source("", ""));
    let names: Vec<&str> = old.contracts[0]
        .fields
        .iter()
        .map(|field| field.name.as_str())
        .collect();
    assert_eq!(
        (names, old.contracts[0].rules.len()),
        (vec!["id", "kind", "kinds", "part", "b"], 1)
    );
    let new = import(source("THIRD = 2;", "int32 lock = 1;"));
    let changes = runi_diff::contract::compare(&old.contracts[0], &new.contracts[0], &engine);
    let breaking: Vec<&str> = changes
        .iter()
        .filter(|change| change.consumer.breaks() || change.producer.breaks())
        .map(|change| change.message.as_str())
        .collect();
    assert_eq!((changes.is_empty(), breaking), (false, Vec::new()));
}

#[test]
fn existing_contracts_are_not_inlined() {
    let source = "syntax = \"proto3\"; message Text { string s = 1; } message Page { Text title = 1; message Inner { string s = 1; } Inner i = 2; }";
    let names = |known: &[&str]| {
        let known = known.iter().map(|name| (*name).to_owned()).collect();
        let imported = read_with(
            ImportFormat::Protobuf,
            source.as_bytes(),
            &ImportOptions {
                existing_contracts: known,
                ..ImportOptions::default()
            },
        )
        .unwrap();
        imported
            .contracts
            .into_iter()
            .map(|contract| contract.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(names(&[]), ["Page"]);
    assert_eq!(names(&["Text", "Inner"]), ["Text", "Page"]);
}

#[test]
fn proto2_has_defaults_and_required_fields() {
    let source = r#"
syntax = "proto2";
message M {
  required int32 a = 1;
  optional string s = 2 [default = "it's"];
  optional bool b = 3 [default = true];
  optional Kind k = 4 [default = SECOND];
  optional double d = 5 [default = inf];
  enum Kind { FIRST = 0; SECOND = 1; }
  extensions 100 to 200;
}"#;
    let imported = read(ImportFormat::Protobuf, source.as_bytes()).unwrap();
    let fields = &imported.contracts[0].fields;
    assert!(fields[0].is_required() && !fields[1].is_required());
    let defaults: Vec<Option<&str>> = fields
        .iter()
        .map(|field| field.default.as_deref())
        .collect();
    assert_eq!(
        defaults,
        [None, Some("'it''s'"), Some("true"), Some("'SECOND'"), None]
    );
    assert_eq!(
        shown(&imported.losses),
        "M: extensions are dropped\nM.d: the default `inf` is dropped\n"
    );
}

#[test]
fn imports_are_only_read_from_the_same_directory() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("repo/a/b")).unwrap();
    std::fs::write(
        dir.path().join("outside.proto"),
        "syntax = \"proto3\"; message Secret { string s = 1; }",
    )
    .unwrap();
    std::fs::write(
        dir.path().join("repo/a/common.proto"),
        "syntax = \"proto3\"; message Money { int64 units = 1; }",
    )
    .unwrap();
    let source = |import: &str, ty: &str| {
        format!("syntax = \"proto3\"; import \"{import}\"; message T {{ {ty} x = 1; }}")
    };
    let path = dir.path().join("repo/a/b/t.proto");
    let options = ImportOptions::default();
    let read = |text: &str| {
        import::import(
            ImportFormat::Protobuf,
            &ImportInput {
                name: "a/b/t.proto",
                bytes: text.as_bytes(),
                path: Some(&path),
                options: &options,
            },
        )
    };
    let imported = read(&source("common.proto", "Money")).unwrap();
    assert_eq!(
        imported.contracts[0].fields[0].ty.to_string(),
        "struct<units: int64>"
    );
    for outside in ["outside.proto", "../../outside.proto", "/etc/passwd"] {
        let error = read(&source(outside, "Secret")).unwrap_err();
        assert_eq!(error.code(), "E1001", "{error}");
    }
}

#[test]
fn invalid_files_have_a_code() {
    let deep = format!(
        "syntax = \"proto3\";{}{}",
        "message A {".repeat(3000),
        "}".repeat(3000)
    );
    let hidden = format!(
        "syntax = \"proto3\";{}{}",
        "message A { /*}*/ ".repeat(3000),
        "}".repeat(3000)
    );
    let mut bomb = "syntax = \"proto3\"; message M0 { int32 x = 1; }".to_owned();
    for n in 1..40 {
        bomb += &format!("message M{n} {{ M{0} a = 1; M{0} b = 2; }}", n - 1);
    }
    let cases: [(&[u8], &str); 8] = [
        (b"", "E1001"),
        (b"\xff\xfe", "E1001"),
        (b"syntax = \"proto3\"; message M {", "E1001"),
        (
            b"syntax = \"proto3\"; message M { Nowhere n = 1; }",
            "E1001",
        ),
        (
            b"syntax = \"proto3\"; message M { int32 a = 1; int32 b = 1; }",
            "E1001",
        ),
        (deep.as_bytes(), "E1002"),
        (hidden.as_bytes(), "E1002"),
        (bomb.as_bytes(), "E1002"),
    ];
    for (bytes, code) in cases {
        let error = read(ImportFormat::Protobuf, bytes).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
    }
    let error = read(
        ImportFormat::Protobuf,
        b"syntax = \"proto3\";\n\nmessage M {\n  Nowhere n = 1;\n}\n",
    )
    .unwrap_err();
    test_support::assert_snapshot!("protobuf_error", error.to_string());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn every_difference_is_a_loss(contract in any_contract()) {
        let exported = write(export::ExportFormat::Protobuf, std::slice::from_ref(&contract));
        let back = read(ImportFormat::Protobuf, one(&exported).as_bytes()).unwrap_or_else(|error| panic!("{error}\n{}", one(&exported)));
        assert_losses(&contract, &back.contracts[0], &exported.losses);
    }

    #[test]
    fn random_text_never_panics(text in "(syntax = \"proto3\"; message M \\{[a-z0-9 =;{}<>,]{0,60}\\}|.{0,80})") {
        let _ = read(ImportFormat::Protobuf, text.as_bytes());
    }
}
