//! `runi contract gen` and `export`.

use crate::support::{CommandResult, Space};
use std::io::Write;
use std::process::Stdio;

const GO: &str = include_str!("../../../runi-interop/tests/suite/sources/models.go");
const RUST: &str = include_str!("../../../runi-interop/tests/suite/sources/models.rs");

/// A contract that the sources refer to.
const PRODUCT: &str = "Contract: Product\n  @version(1.0.0)\n  @owner(shop)\n\n  sku  string  @required\n\n  @key(sku)\n";

const ORDER: &str = "package shop\n\n// Order is what a customer bought.\ntype Order struct {\n\tID int64 `json:\"id\" runi:\"key\"`\n\tEmail string `json:\"email\" pii:\"email\"`\n\tTotal float64 `json:\"total\" validate:\"gte=0\"`\n}\n";

fn workspace(files: &[(&str, &str)]) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"gen\"\n");
    for (path, text) in files {
        space.write(path, text);
    }
    space
}

fn piped(space: &Space, args: &[&str], stdin: &str) -> CommandResult {
    let mut child = space
        .command(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(stdin.as_bytes())
        .unwrap();
    CommandResult::new(child.wait_with_output().unwrap(), args)
}

#[test]
fn the_empty_file_of_a_redirection_is_no_conflict() {
    let path = "contracts/order.contract";
    for out in [&[][..], &["--out", "-"]] {
        let space = workspace(&[("order.csv", "id\n1\n"), (path, "")]);
        let args = [&["contract", "gen", "order.csv", "--name=Order"][..], out].concat();

        let stdout = std::fs::File::create(space.path(path)).unwrap();
        let output = space.command(&args).stdout(stdout).output().unwrap();

        CommandResult::new(output, &args).exits(0);
        assert!(space.text(path).contains("Contract: Order\n"), "{args:?}");
    }
}

#[test]
fn generated_contracts_pass_check_and_are_stable() {
    let space = workspace(&[
        ("models.go", GO),
        ("models.rs", RUST),
        ("contracts/product.contract", PRODUCT),
    ]);
    space
        .runi(&["contract", "gen", "models.go"])
        .exits(0)
        .stderr_has(&[
            "Generated contracts/order.contract",
            "not imported: models.go:101",
            "it is a channel",
        ]);
    space
        .runi(&["contract", "import", "models.rs", "--type", "Order"])
        .exits(0)
        .stderr_has(&["Generated contracts/shop_order.contract"]);
    space.runi(&["check"]).exits(0);
    space.runi(&["fmt", "--check"]).exits(0);
    for args in [
        &["contract", "gen", "models.go", "--check"][..],
        &["contract", "gen", "models.rs", "--type", "Order", "--check"],
    ] {
        space
            .runi(args)
            .exits(0)
            .stderr_has(&["Checked contracts/"]);
    }
    let before = space.contents("contracts");
    space
        .runi(&["contract", "gen", "models.go"])
        .exits(0)
        .stderr_has(&["Unchanged contracts/order.contract"]);
    assert_eq!(space.contents("contracts"), before);
}

#[test]
fn manual_parts_are_kept_when_the_source_changes() {
    let space = workspace(&[("order.go", ORDER)]);
    space.runi(&["contract", "gen", "order.go"]).exits(0);
    let path = "contracts/order.contract";
    space.replace(
        path,
        "\n  id ",
        "  @version(1.2.0)\n  @owner(shop)\n\n  # the shop's own number\n  id ",
    );
    space.replace(
        path,
        "@pii(email)",
        "@pii(email) @mask(hash)  # agreed with the privacy office",
    );
    space.replace(
        path,
        "@key(id)",
        "@key(id)\n  @rule \"round\": total = floor(total)",
    );
    space.runi(&["fmt"]).exits(0);
    space.runi(&["check"]).exits(0);
    space
        .runi(&["contract", "gen", "order.go", "--check"])
        .exits(0);

    space.replace(
        "order.go",
        "\tTotal float64",
        "\tPaid bool `json:\"paid\"`\n\tTotal *float64",
    );
    let before = space.text(path);
    space
        .runi(&["contract", "gen", "order.go"])
        .exits(1)
        .stderr_has(&["contracts/order.contract` would change", "--force"]);
    space
        .runi(&["contract", "gen", "order.go", "--check"])
        .exits(3)
        .stderr_has(&["drift P001: contracts/order.contract does not match order.go"])
        .stdout_has(&["+  paid ", "@@"]);
    assert_eq!(
        space.text(path),
        before,
        "nothing is written without being asked for"
    );
    space.runi(&["contract", "gen", "order.go", "--force"]).exits(0).stderr_has(&[
        "Changed contracts/order.contract",
        "Kept parts that order.go does not contain: @version; @owner; @rule \"round\"; email: @mask",
    ]);
    test_support::assert_snapshot!(space.text(path));
    space.runi(&["check"]).exits(0);
    space
        .runi(&["contract", "gen", "order.go", "--check"])
        .exits(0);

    space.replace("order.go", "\tPaid bool `json:\"paid\"`\n", "");
    space
        .runi(&["contract", "gen", "order.go", "--force"])
        .exits(0)
        .stderr_has(&["Removed paid: no longer in order.go"]);
    assert!(
        !space.text(path).contains("paid")
            && space
                .text(path)
                .contains("# agreed with the privacy office")
    );
}

#[test]
fn contracts_are_updated_in_their_file() {
    let space = workspace(&[
        ("order.go", ORDER),
        (
            "contracts/all.contract",
            &format!("{PRODUCT}\nContract: Order\n  @owner(shop)\n\n  id  int64\n"),
        ),
    ]);
    space
        .runi(&["contract", "gen", "order.go", "--force"])
        .exits(0)
        .stderr_has(&["Changed contracts/all.contract"]);
    assert!(space.text("contracts/all.contract").starts_with(PRODUCT));
    assert!(!space.exists("contracts/order.contract"));
    space
        .runi(&["contract", "gen", "order.go", "--out", "made"])
        .exits(0)
        .stderr_has(&["Generated made/order.contract"]);
    assert!(!space.text("made/order.contract").contains("@owner"));
}

#[test]
fn contracts_can_be_generated_without_a_workspace() {
    let space = Space::empty();
    space.write("order.go", ORDER);
    let printed = space
        .runi(&["contract", "gen", "order.go", "--out", "-"])
        .exits(0)
        .stdout_has(&["Contract: Order", "@key(id)"]);
    assert!(!space.exists("contracts"));
    let again = piped(
        &space,
        &["contract", "gen", "-", "--from", "go", "--out", "-"],
        ORDER,
    )
    .exits(0);
    assert_eq!(again.stdout, printed.stdout);
    space
        .runi(&["contract", "gen", "order.go", "--name", "Sale"])
        .exits(0)
        .stderr_has(&["Generated contracts/sale.contract"]);
    assert!(
        space
            .text("contracts/sale.contract")
            .starts_with("Contract: Sale\n")
    );
}

#[test]
fn a_contract_with_errors_is_left_alone() {
    let space = workspace(&[
        ("order.go", ORDER),
        (
            "contracts/order.contract",
            "Contract: Order\n  @owner(team\n\n  id  int64\n",
        ),
    ]);
    let before = space.contents("contracts");
    space
        .runi(&["contract", "gen", "order.go", "--force"])
        .exits(1)
        .stderr_has(&[
            "contracts/order.contract: the existing file has errors",
            "`runi check` shows the errors",
        ]);
    assert_eq!(space.contents("contracts"), before);
}

#[test]
fn json_contains_states_losses_and_diffs() {
    let space = workspace(&[("models.go", GO)]);
    let first = space
        .runi(&[
            "contract",
            "gen",
            "models.go",
            "--check",
            "--format",
            "json",
        ])
        .exits(3)
        .json();
    assert_eq!(first["contracts"][0]["state"], "new");
    assert_eq!(first["contracts"][0]["path"], "contracts/order.contract");
    let loss = first["losses"]
        .as_array()
        .unwrap()
        .iter()
        .find(|loss| loss["at"] == "Order.Done")
        .unwrap();
    assert_eq!(
        (loss["line"].as_u64(), loss["source"].as_str()),
        (Some(101), Some("models.go"))
    );
    space
        .runi(&["contract", "gen", "models.go", "--format", "json"])
        .exits(0);
    space.replace("contracts/shipment.contract", "@required", "");
    let then = space
        .runi(&[
            "contract",
            "gen",
            "models.go",
            "--check",
            "--format",
            "json",
        ])
        .exits(3)
        .json();
    let states: Vec<&str> = then["contracts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["state"].as_str().unwrap())
        .collect();
    assert_eq!(states, ["same", "changed"]);
    assert!(
        then["contracts"][1]["diff"]
            .as_str()
            .unwrap()
            .contains("+  id     int64   @required")
    );
}

#[test]
fn invalid_sources_are_reported_and_nothing_is_written() {
    let space = workspace(&[
        ("order.go", ORDER),
        (
            "bad.go",
            "package p\ntype T struct {\n\tA string `class:\"secrte\"`\n}\n",
        ),
        ("odd.xyz", "?"),
        ("list.json", "[1]"),
    ]);
    let gen_ = |args: &[&str]| space.runi(&[&["contract", "gen"], args].concat());
    gen_(&["bad.go"]).exits(1).stderr_has(&[
        "E1003",
        "`secrte` is not a valid classification",
        "bad.go:3",
        "`public`, `internal`",
    ]);
    let all = [
        "E1003",
        "E1001",
        "`list.json`: ",
        "2 of 3 sources could not be read; nothing was written",
    ];
    gen_(&["list.json", "order.go", "bad.go"])
        .exits(1)
        .stderr_has(&all);
    gen_(&["order.go", "--type", "Ordr"])
        .exits(1)
        .stderr_has(&["E1004", "did you mean `Order`?"]);
    gen_(&["order.go", "--from", "rust"])
        .exits(1)
        .stderr_has(&["E1001"]);
    gen_(&["odd.xyz"])
        .exits(2)
        .stderr_has(&["the format of `odd.xyz` cannot be detected", "--from"]);
    gen_(&["none.go"])
        .exits(4)
        .stderr_has(&["cannot read `none.go`"]);
    gen_(&["order.go", "order.go"])
        .exits(2)
        .stderr_has(&["`Order` (order.go, order.go)", "--type"]);
    gen_(&["order.go", "--from", "rsut"])
        .exits(2)
        .stderr_has(&["did you mean `rust`?"]);
    gen_(&["order.go", "--name", "two words"])
        .exits(1)
        .stderr_has(&["E1006"]);
    gen_(&[]).exits(2);
    space.write("models.go", GO);
    gen_(&["models.go", "--name", "X"])
        .exits(2)
        .stderr_has(&["`--name` applies to a single contract, but there are 2: Order, Shipment"]);
    assert!(!space.exists("contracts"));
}

#[test]
fn files_without_messages_are_skipped() {
    let text = "syntax = \"proto3\";\nmessage Text { string s = 1; }\n";
    let space = workspace(&[
        ("text.proto", text),
        (
            "kinds.proto",
            "syntax = \"proto3\";\nenum Kind { KIND_UNSPECIFIED = 0; A = 1; }\n",
        ),
    ]);
    space
        .runi(&["contract", "gen", "kinds.proto"])
        .exits(1)
        .stderr_has(&["E1001", "no message with fields"]);
    space
        .runi(&["contract", "gen", "text.proto", "kinds.proto"])
        .exits(0)
        .stderr_has(&[
            "Generated contracts/text.contract",
            "not imported: kinds.proto: the file: the source has no message with fields",
            "the file is skipped",
        ]);
    space.write(
        "more.proto",
        "syntax = \"proto3\";\nenum Other { OTHER_UNSPECIFIED = 0; A = 1; }\n",
    );
    space
        .runi(&["contract", "gen", "kinds.proto", "more.proto"])
        .exits(1)
        .stderr_has(&["the sources contain nothing that can become a contract"]);
    // The contract stays when another message starts to use its message.
    space.write(
        "text.proto",
        format!("{text}message Page {{ Text title = 1; }}\n")
            .replace("string s = 1;", "string s = 1; string t = 2;"),
    );
    space
        .runi(&["contract", "gen", "text.proto", "--check"])
        .exits(3)
        .stderr_has(&[
            "contracts/text.contract does not match text.proto",
            "`Page` of text.proto has no contract",
        ]);
    space
        .runi(&["contract", "gen", "text.proto", "--force"])
        .exits(0)
        .stderr_has(&[
            "Changed contracts/text.contract",
            "Generated contracts/page.contract",
        ]);
    assert!(
        space
            .text("contracts/text.contract")
            .contains("  t  string")
    );
}

#[test]
fn references_to_unknown_tables_are_losses() {
    let orders =
        "create table orders (id int primary key, customer int references customers (id));\n";
    let space = workspace(&[
        ("orders.sql", orders),
        (
            "customers.sql",
            "create table customers (id int primary key);\n",
        ),
    ]);
    let lost = "`@references(customer, Customers.id)` is dropped: the workspace has no contract `Customers`";
    space
        .runi(&["contract", "gen", "orders.sql"])
        .exits(0)
        .stderr_has(&[lost]);
    space.runi(&["check"]).exits(0);
    space
        .runi(&["contract", "gen", "orders.sql", "customers.sql", "--force"])
        .exits(0);
    assert!(
        space
            .text("contracts/orders.contract")
            .contains("@references(customer, Customers.id)")
    );
    space.runi(&["check"]).exits(0);
}

#[test]
fn rules_that_the_source_dropped_are_dropped() {
    let schema = |rules: &str, closed: &str| {
        format!(
            "{{\"title\": \"Order\", \"type\": \"object\", \"properties\": {{\"id\": {{\"type\": \"string\"{rules}}}}}{closed}}}"
        )
    };
    let strict = schema(
        ", \"maxLength\": 5, \"format\": \"uuid\"",
        ", \"additionalProperties\": false",
    );
    let space = workspace(&[("order.schema.json", &strict)]);
    space
        .runi(&["contract", "gen", "order.schema.json"])
        .exits(0);
    space.replace(
        "contracts/order.contract",
        "@length(max=5)",
        "@length(max=5) @pii(name)",
    );
    let space = space.committed();
    space.write("order.schema.json", schema("", ""));
    space
        .runi(&["contract", "gen", "order.schema.json", "--check"])
        .exits(3);
    space
        .runi(&["contract", "gen", "order.schema.json", "--force"])
        .exits(0);
    let text = space.text("contracts/order.contract");
    assert!(
        ["@length", "@format", "@drift"]
            .iter()
            .all(|tag| !text.contains(tag))
            && text.contains("@pii(name)"),
        "{text}"
    );
}

#[test]
fn rules_that_a_referenced_schema_dropped_are_dropped() {
    // The name of the file does not reveal its format.
    let order = r#"{"title": "Order", "type": "object", "properties": {"id": {"$ref": "../shared/id.json"}}}"#;
    let space = workspace(&[
        ("schemas/order.json", order),
        ("shared/id.json", r#"{"type": "string", "maxLength": 5}"#),
    ]);
    let generate =
        |space: &Space, flag| space.runi(&["contract", "gen", "schemas/order.json", flag]);
    generate(&space, "--force").exits(0);
    let space = space.committed();

    space.write("shared/id.json", r#"{"type": "string"}"#);

    generate(&space, "--check").exits(3);
    generate(&space, "--force").exits(0);
    assert!(!space.text("contracts/order.contract").contains("@length"));
}

#[test]
fn rules_that_a_source_with_imports_dropped_are_dropped() {
    let order = |fields: &str| {
        format!("syntax = \"proto3\"; import \"money.proto\"; message Order {{ {fields} }}")
    };
    let space = workspace(&[
        (
            "order.proto",
            &order("oneof o { int32 a = 1; int32 b = 2; }"),
        ),
        (
            "money.proto",
            "syntax = \"proto3\"; message Money { int32 cents = 1; }",
        ),
    ]);
    space.runi(&["contract", "gen", "order.proto"]).exits(0);
    let space = space.committed();

    space.write(
        "order.proto",
        order("optional int32 a = 1; optional int32 b = 2;"),
    );
    space
        .runi(&["contract", "gen", "order.proto", "--force"])
        .exits(0);

    assert!(!space.text("contracts/order.contract").contains("@rule"));
}

#[test]
fn an_unreadable_earlier_source_is_a_warning() {
    let schema = r#"{"title": "Order", "type": "object", "properties": {"id": {"type": "string", "maxLength": 5}}}"#;
    let space = workspace(&[("order.json", schema)]);
    space.runi(&["contract", "gen", "order.json"]).exits(0);
    space.write("order.json", "{");
    let space = space.committed();

    space.write("order.json", schema.replace(", \"maxLength\": 5", ""));

    space
        .runi(&["contract", "gen", "order.json", "--check"])
        .stderr_has(&["`Order` may keep attributes that were removed from `order.json`"]);
}

#[test]
fn generated_contracts_pass_the_check_if_types_span_tables_or_files() {
    let space = Space::rows("id,name\n");
    space.write(
        "t.sql",
        "create table u (id bigint primary key); create table r (u int references u (id));",
    );
    space.write("side.avsc", r#"{"type": "record", "name": "Quote", "fields": [{"name": "side", "type": {"type": "enum", "name": "Side", "symbols": ["BUY"]}}]}"#);
    space.write(
        "trade.avsc",
        r#"{"type": "record", "name": "Trade", "fields": [{"name": "side", "type": "Side"}]}"#,
    );

    space
        .runi(&["contract", "gen", "t.sql"])
        .exits(0)
        .stderr_has(&["needs equal types"]);
    space
        .runi(&["contract", "gen", "side.avsc", "trade.avsc"])
        .exits(0);

    assert!(space.text("contracts/trade.contract").contains("BUY"));
    space.runi(&["check"]).exits(0);
}

#[test]
fn a_check_names_what_it_does_not_compare() {
    let table = "create table t (id int, at timestamp default now());";
    let space = workspace(&[("t.sql", table)]);
    space.runi(&["contract", "gen", "t.sql"]).exits(0);

    space
        .runi(&["contract", "gen", "t.sql", "--check"])
        .exits(0)
        .stderr_has(&["not compared: t.sql: t.at: the default `now()` is dropped"]);
}
