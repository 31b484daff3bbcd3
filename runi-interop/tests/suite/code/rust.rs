//! Rust structs.

use crate::code::support::{problems, read, shown};
use runi_interop::import::ImportFormat;

const MODELS: &str = include_str!("../sources/models.rs");

fn rust(text: &str) -> String {
    shown(ImportFormat::Rust, text)
}

/// One struct with these fields.
fn fields(lines: &str) -> String {
    rust(&format!("struct T {{\n{lines}\n}}\n"))
}

#[test]
fn a_file_with_every_attribute() {
    test_support::assert_snapshot!(rust(MODELS));
}

#[test]
fn a_type_is_chosen_by_its_name() {
    let names = |types: &[&str]| -> Vec<String> {
        read(ImportFormat::Rust, MODELS, types)
            .unwrap()
            .contracts
            .into_iter()
            .map(|contract| contract.name)
            .collect()
    };
    assert_eq!(names(&["Line"]), ["Line"]);
    assert_eq!(
        names(&["Parcel", "Address", "Order"]),
        ["Parcel", "Address", "ShopOrder"]
    );
    test_support::assert_snapshot!(problems(
        MODELS,
        &read(ImportFormat::Rust, MODELS, &["Lines", "Page"]).unwrap_err()
    ));
}

#[test]
fn invalid_attributes_are_reported_with_their_span() {
    test_support::assert_snapshot!(
        [
            fields(
                "#[runi(class = \"confidental\")] a: String,\n\
                 #[runi(mask(hsh))] b: String,\n\
                 #[runi(range(min = \"x\"))] c: i64,\n\
                 #[runi(default = \"many\")] d: i64,\n\
                 #[runi(matches = \"[A-Z\")] e: String,\n\
                 #[runi(range(min = 1))] f: String,\n\
                 #[runi(requird)] g: String,\n\
                 #[runi(type = \"decimal(99, 2)\")] h: String,\n\
                 #[runi(range(mni = 1))] i: i64,\n\
                 #[runi(\"odd\")] j: i64,\n\
                 #[runi(references = \"Product\")] k: i64,\n\
                 #[runi(desc)] m: i64,"
            ),
            rust("#[serde(rename_all = \"camelcase\")]\n#[runi(version = \"1\", ownr = \"x\", rule = \"b > 1\")]\nstruct T { a: i64 }\n"),
            rust("#[runi(name = \"two words\")]\nstruct T { a: i64 }\n"),
        ]
        .join("\n")
    );
}

#[test]
fn attributes_must_fit_the_type() {
    test_support::assert_snapshot!(fields(
        "#[runi(range(min = \"x\"))] c: i64,\n\
         #[runi(default = \"many\")] d: i64,\n\
         #[runi(matches = \"[A-Z\")] e: String,\n\
         #[runi(range(min = 1))] f: String,\n\
         #[runi(default(sql = \"now()\"))] g: DateTime<Utc>,\n\
         #[runi(name = \"a \\\" b\")] l: i64,"
    ));
}

#[test]
fn syntax_errors_have_a_position() {
    test_support::assert_snapshot!(
        [
            rust("struct T { a: Vec<, }"),
            rust("struct T { a: i64"),
            rust("struct { }"),
            rust("fn f() {}"),
            rust("<html>&")
        ]
        .join("\n")
    );
}

#[test]
fn all_losses_are_reported() {
    test_support::assert_snapshot!(fields(
        "a: serde_json::Value,\nb: Box<dyn Fn()>,\nc: fn(i64) -> i64,\nd: *const u8,\ne: (),\nf: u128,\ng: char,\nh: other::Thing,\n\
         i: Option<Option<i8>>,\nj: HashMap<String, Vec<Option<f32>>>,\nk: Cow<'static, str>,\nl: Foo<Bar>,\nm: [[u8; 4]; 2],\n\
         #[serde(default = \"now\")] n: i64,\n#[serde(serialize_with = \"odd\")] o: i64,\np: impl Fn(),\nq: Arc<Mutex<i64>>,\nr: SystemTime,"
    ));
}

#[test]
fn recursive_types_are_rejected() {
    test_support::assert_snapshot!(
        [
            rust("struct Node { next: Option<Box<Node>> }"),
            rust("struct A { b: Vec<B> }\nstruct B { a: Option<Box<A>> }"),
            rust("type A = B;\ntype B = A;\nstruct T { x: A }"),
            rust("struct T { #[serde(flatten)] t: Box<T> }"),
        ]
        .join("\n")
    );
}

#[test]
fn types_that_are_converted_are_read_as_their_target() {
    let text = rust(
        "#[serde(into = \"String\")]\nstruct Sku { prefix: String, number: i64 }\nstruct Item { sku: Sku, count: i64 }",
    );
    assert!(
        text.contains("sku    string") && !text.contains("prefix"),
        "{text}"
    );
    let money =
        "struct Money { units: i64 }\nimpl serde::Serialize for crate::Money { fn f() {} }\n";
    let text = rust(&format!(
        "struct Item {{ price: Money, color: Color }}\n{money}#[derive(SerializeDisplay)]\nstruct Color {{ red: u8 }}"
    ));
    assert!(
        text.contains("price  string")
            && text.contains("color  string")
            && text.contains("`impl Serialize`"),
        "{text}"
    );
}
