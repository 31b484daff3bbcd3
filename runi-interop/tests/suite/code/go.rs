//! Go structs.

use crate::code::support::{problems, read, shown};
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use std::fs;

const MODELS: &str = include_str!("../sources/models.go");

fn go(text: &str) -> String {
    shown(ImportFormat::Go, &format!("package p\n\n{text}"))
}

/// One struct with these fields.
fn fields(lines: &str) -> String {
    go(&format!("type T struct {{\n{lines}\n}}\n"))
}

#[test]
fn a_file_with_every_tag() {
    test_support::assert_snapshot!(shown(ImportFormat::Go, MODELS));
}

#[test]
fn a_type_is_chosen_by_its_name() {
    let names = |types: &[&str]| -> Vec<String> {
        read(ImportFormat::Go, MODELS, types)
            .unwrap()
            .contracts
            .into_iter()
            .map(|contract| contract.name)
            .collect()
    };
    assert_eq!(names(&["Line"]), ["Line"]);
    assert_eq!(names(&["Shipment", "Address"]), ["Shipment", "Address"]);
    let error = read(ImportFormat::Go, MODELS, &["Ordre", "Helper"]).unwrap_err();
    test_support::assert_snapshot!(problems(MODELS, &error));
}

#[test]
fn invalid_tags_are_reported_with_their_span() {
    test_support::assert_snapshot!(fields(
        "A string `class:\"confidental\"`\n\
         B string `mask:\"hsh\"`\n\
         C int `validate:\"gt=abc\"`\n\
         D string `validate:\"emial\"`\n\
         E string `validate:\"oneof=\"`\n\
         F int `default:\"many\"`\n\
         G string `runi:\"matches=[A-Z\"`\n\
         H string `runi:\"range(min=1)\"`\n\
         I string `runi:\"requird\"`\n\
         J string `runi:\"type=decimal(99, 2)\"`\n\
         K int `enum:\"a,b\"`\n\
         L string `json:\"l\" pii`\n\
         M string `format:\"emial\"`\n\
         N float64 `validate:\"min=1,max=0\"`\n\
         O string `pii:\"\"`\n\
         P int `mask:\"partial,keep=4\"`\n\
         Q []string `runi:\"key,nonsense=3\"`"
    ));
}

#[test]
fn tags_must_fit_the_type() {
    test_support::assert_snapshot!(fields(
        "F int `default:\"many\"`\n\
         G string `runi:\"matches=[A-Z\"`\n\
         H string `runi:\"range(min=1)\"`\n\
         M string `format:\"emial\"`\n\
         N float64 `validate:\"min=1,max=0\"`\n\
         P int `mask:\"partial,keep=4\"`\n\
         Q time.Time `default:\"yesterday\"`\n\
         R []string `validate:\"email\"`"
    ));
    test_support::assert_snapshot!(go(
        "//runi:@rule \"odd\": B > 1\n//runi:freshness(1h, on=A),key(C)\ntype T struct { A int }\n"
    ));
}

#[test]
fn syntax_errors_have_a_position() {
    test_support::assert_snapshot!(
        [
            go("type T struct { A string `json:\"a\" }\n"),
            go("type struct { }"),
            shown(ImportFormat::Go, "<html>"),
            go("func f() {}\n")
        ]
        .join("\n")
    );
}

#[test]
fn all_losses_are_reported() {
    test_support::assert_snapshot!(fields(
        "A any\nB error\nC complex128\nD uintptr\nE interface{ X() }\nF map[string]chan int\nG other.Thing\nH Unknown\n\
         I [4]int\nJ [][]*string\nK **int\nL map[int64][]float32\nM struct{}\nN sql.Null[time.Time]\nO null.String\nP *[]byte\nQ big.Int\n\
         R string `validate:\"url|email\"`\nS string `validate:\"required_if=A 1\"`\nT string `validate:\"is_cool\"`\nU string `validate:\"ne=x\"`\n\
         V int64 `json:\",string\"`\nW string `validate:\"omitempty,email\"`\nX []string `validate:\"min=1\"`\nY time.Time `validate:\"lt\"`"
    ));
}

#[test]
fn embedded_structs_follow_the_rules_of_the_language() {
    test_support::assert_snapshot!(go(
        "type Outer struct {\n\tInner\n\t*Maybe\n\tNamed `json:\"named\"`\n\tID\n\tother.Thing\n\tA int\n}\n\
         type Inner struct { A string; B int; Twice int }\n\
         type Maybe struct { C int; Twice int }\n\
         type Named struct { D int }\n\
         type ID string\n"
    ));
}

#[test]
fn recursive_types_are_rejected() {
    test_support::assert_snapshot!(
        [
            go("type Node struct { Next *Node }\n"),
            go("type A struct { B []B }\ntype B struct { C map[string]C }\ntype C struct { A *A }\n"),
            go("type A B\ntype B A\ntype T struct { X A }\n"),
            go("type T struct { T }\n"),
        ]
        .join("\n")
    );
}

#[test]
fn types_with_marshalers_are_text() {
    test_support::assert_snapshot!(go(
        "type Level int\nfunc (l Level) MarshalText() ([]byte, error) { return nil, nil }\n\
         type T struct { L Level; M *Level `json:\",omitempty\"` }\n"
    ));
}

#[test]
fn types_in_other_files_of_the_package_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    write(
        "order.go",
        "package shop\ntype Order struct { Status Status; To Address; Odd Odd; Broken Broken; Total Money }\ntype Money struct { Units int }\nconst Paid Status = \"paid\"\n",
    );
    write(
        "money.go",
        "package shop\nfunc (m Money) MarshalJSON() ([]byte, error) { return nil, nil }\n",
    );
    write(
        "status.go",
        "package shop\ntype Status string\nconst Open Status = \"open\"\ntype Address struct { City string; In struct{ Floor int } }\n",
    );
    write("odd_test.go", "package shop\ntype Odd int\n");
    write("other.go", "package other\ntype Odd bool\n");
    write("broken.go", "package shop\ntype Broken struct {\n");
    let path = dir.path().join("order.go");
    let options = ImportOptions::default();
    let input = ImportInput {
        name: "order.go",
        bytes: &fs::read(&path).unwrap(),
        path: Some(&path),
        options: &options,
    };
    let imported = import(ImportFormat::Go, &input).unwrap();
    assert_eq!(imported.contracts.len(), 1);
    let losses: Vec<&str> = imported
        .losses
        .iter()
        .map(|loss| loss.at.as_str())
        .collect();
    let types: Vec<String> = imported.contracts[0]
        .fields
        .iter()
        .map(|field| field.ty.to_string())
        .collect();
    assert_eq!(
        types,
        [
            "enum(paid, open)",
            "struct<City: string, In: struct<Floor: int64>>",
            "string",
            "string",
            "string"
        ]
    );
    assert_eq!(losses, ["Order.Broken", "Order.Odd", "Order.Total"]);
}

#[test]
fn structs_with_marshalers_are_not_read_by_their_fields() {
    let money = "type Money struct {\nUnits int64\n}\nfunc (m *Money) MarshalJSON() ([]byte, error) { return nil, nil }\n";
    let text = go(&format!(
        "type Order struct {{\nTotal Money `json:\"total\"`\n}}\n{money}"
    ));
    assert!(
        text.contains("total  string") && text.contains("`Money` has its own marshal method"),
        "{text}"
    );
    let text = go(money);
    assert!(
        text.contains("Units  int64") && text.contains("it has a custom serializer"),
        "{text}"
    );
    // A struct also has the method of a type that it embeds.
    let embedding = "type Due struct {\ntime.Time\nNote string\n}\ntype Price struct {\nMoney\nCurrency string\n}\n";
    let text = go(&format!(
        "type Order struct {{\nDue Due\nPrice Price\n}}\n{embedding}{money}"
    ));
    assert!(
        text.contains("Due    timestamp(UTC)") && text.contains("Price  string"),
        "{text}"
    );
}
