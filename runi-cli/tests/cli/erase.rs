//! `runi privacy erase`. `tests/oracles/erasure` checks the same with other readers, PostgreSQL and
//! an object store.

use crate::support::{CommandResult, Space};
use serde_json::{Value, json};

const CONTRACTS: &str = r#"Contract: Customer
  @version(1.0.0)
  @owner(shop)
  @key(id)
  @references(invited_by, Customer.id, on_fail=warn)

  id          int64   @required
  email       string  @pii(email) @access(support)
  age         int64   @range(min=0)
  invited_by  int64

Contract: Readable
  @version(1.0.0)
  @owner(shop)

  id     int64   @required
  email  string  @pii(email) @access(support)

Contract: Hashed
  @version(1.0.0)
  @owner(shop)

  email  string  @pii(email) @mask(hash)

Contract: Secret
  @version(1.0.0)
  @owner(shop)

  email  string  @pii(email) @mask(encrypt)

Contract: Order
  @version(1.0.0)
  @owner(shop)
  @key(order_id)
  @references(customer_id, Customer.id, on_fail=warn)

  order_id     int64  @required
  customer_id  int64  @required
  amount       int64  @range(min=0)

Contract: Line
  @version(1.0.0)
  @owner(shop)

  order_id  int64  @required
  amount    int64
"#;

const FEATURE: &str = r#"Feature: Shop

Scenario: Customers
  @source(type=csv, path="in/customers.csv", contract=Customer) as customers
  @step(name=Clean)
    @do   email = lower(trim(email))
  @sink(type=delta, path="out/customers", contract=Readable)
  @sink(type=csv, path="out/hashed.csv", contract=Hashed)
  @sink(type=json, path="out/secret.jsonl", contract=Secret)
  @step(name=Shifted)
    @do   select id + 1 as id from Clean
  @sink(type=csv, path="out/shifted.csv")

Scenario: Orders
  @source(type=csv, path="in/orders-${start}.csv", contract=Order) as orders
  @interval(day)
  @sink(type=delta, path="out/orders", contract=Order, mode=append)
  @sink(type=json, path="out/invalid-${start}.jsonl", on=invalid)

Scenario: Lines
  @source(type=delta, path="out/orders", contract=Order) as orders
  @sink(type=parquet, path="out/lines.parquet", contract=Line)
  @sink(type=csv, path="out/by-customer", contract=Order, partition=customer_id)
"#;

const ANN: &str = "Customer.email=ann@example.com";

fn shop(more: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/shop.contract", CONTRACTS);
    space.write("features/shop.dsl", format!("{FEATURE}{more}"));
    space.write("in/customers.csv", "id,email,age,invited_by\n6,joann@example.com,30,\n7, Ann@Example.com,40,\n8,zed@example.com,50,\n");
    space.write(
        "in/orders-2026-01-01.csv",
        "order_id,customer_id,amount\n1,7,10\n7,8,20\n3,7,-1\n4,6,-2\n",
    );
    space.write(
        "in/orders-2026-01-02.csv",
        "order_id,customer_id,amount\n5,7,50\n",
    );
    run(&space);
    space
}

fn run(space: &Space) {
    space
        .runi(&["run", "--start", "2026-01-01", "--end", "2026-01-02"])
        .exits(0);
}

fn column(space: &Space, path: &str, name: &str) -> Vec<String> {
    let mut cells: Vec<String> = space
        .table(path)
        .iter()
        .filter_map(|row| row[name].clone())
        .collect();
    cells.sort();
    cells
}

#[track_caller]
fn location(done: &CommandResult, path: &str) -> Value {
    let report = done.json();
    report["locations"]
        .as_array()
        .unwrap()
        .iter()
        .find(|location| location["path"] == path)
        .unwrap_or_else(|| panic!("{path}: {report}"))
        .clone()
}

fn files_with(space: &Space, directory: &str, text: &str) -> Vec<String> {
    let has = |bytes: &[u8]| {
        bytes
            .windows(text.len())
            .any(|window| window == text.as_bytes())
    };
    space
        .contents(directory)
        .into_iter()
        .filter(|(_, bytes)| has(bytes))
        .map(|(name, _)| name)
        .collect()
}

#[test]
fn only_the_data_subject_is_removed_under_masks_and_through_keys() {
    let space = shop("");
    // The table gets an old version.
    space.runi(&["run", "customers", "--force"]).exits(0);
    // Unlike Runi, other writers store statistics of sensitive columns.
    let entry = "out/customers/_delta_log/00000000000000000000.json";
    let with_email = r#"minValues\":{\"email\":\"ann@example.com\","#;
    space.write(
        entry,
        space.text(entry).replace(r#"minValues\":{"#, with_email),
    );
    let before = space.contents("out");
    let preview = space
        .runi(&["privacy", "erase", ANN])
        .exits(1)
        .stdout_has(&[
            "in/customers.csv: Runi does not change sources",
            "out/shifted.csv: it has `id`",
        ]);
    assert!(!preview.stdout.contains("ann@"));
    assert_eq!(space.contents("out"), before);
    assert!(!files_with(&space, "out/customers/_delta_log", "\"ann@").is_empty());

    let done = space
        .runi(&["privacy", "erase", ANN, "--yes", "--format", "json"])
        .exits(1);
    let removed = [
        ("out/customers", 2),
        ("out/hashed.csv", 1),
        ("out/secret.jsonl", 1),
        ("out/orders", 2),
        ("out/lines.parquet", 2),
        ("out/by-customer", 2),
        ("out/invalid-*.jsonl", 1),
    ];
    for (path, rows) in removed {
        let location = location(&done, path);
        assert!(
            location["removed"] == rows && location["problems"] == serde_json::json!([]),
            "{location}"
        );
    }
    assert_eq!(
        column(&space, "out/customers", "email"),
        ["joann@example.com", "zed@example.com"]
    );
    assert_eq!(column(&space, "out/orders", "order_id"), ["7"]);
    assert_eq!(column(&space, "out/lines.parquet", "order_id"), ["7"]);
    assert_eq!(space.bytes("out/shifted.csv"), before["out/shifted.csv"]);
    assert_eq!(
        space
            .files("out/by-customer")
            .into_iter()
            .collect::<Vec<_>>(),
        ["out/by-customer/customer_id=8/part-runi.csv"]
    );
    assert_eq!(
        space.json_lines("out/invalid-2026-01-01.jsonl")[0]["row"],
        4
    );
    let hashes: Vec<String> = String::from_utf8_lossy(&before["out/hashed.csv"])
        .lines()
        .map(str::to_owned)
        .collect();
    assert_eq!(
        space.text("out/hashed.csv"),
        format!("{}\n{}\n{}\n", hashes[0], hashes[1], hashes[3])
    );
    assert_eq!(
        space
            .files("out/customers")
            .iter()
            .filter(|name| name.ends_with(".parquet"))
            .count(),
        1
    );
    assert_eq!(files_with(&space, "out", "\"ann@"), [""; 0]);
    assert_eq!(files_with(&space, ".runi", "ann@"), [""; 0]);
    let records = space.json_lines(".runi/erasures.jsonl");
    let statuses: Vec<_> = records.iter().map(|record| &record["status"]).collect();
    assert_eq!(statuses, ["started", "finished"]);
    assert!(records.iter().all(|it| it["id"] == done.json()["id"]));
    assert_eq!(records[0]["found"]["out/lines.parquet"], 2);
    assert_eq!(space.leftovers(), [""; 0]);

    // Days can still run again, also one that has lost all of its rows.
    space.write(
        "in/orders-2026-01-01.csv",
        "order_id,customer_id,amount\n7,8,21\n",
    );
    space.write(
        "in/orders-2026-01-02.csv",
        "order_id,customer_id,amount\n9,8,90\n",
    );
    space
        .runi(&[
            "run",
            "orders",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-02",
            "--force",
        ])
        .exits(0);
    assert_eq!(column(&space, "out/orders", "amount"), ["21", "90"]);
}

#[test]
fn nothing_is_erased_unless_the_start_is_recorded() {
    let space = shop("");
    std::fs::create_dir(space.path(".runi/erasures.jsonl")).unwrap();
    let before = space.contents("out");

    space
        .runi(&["privacy", "erase", ANN, "--yes"])
        .stderr_has(&["erasures.jsonl"]);
    assert_eq!(space.contents("out"), before);
}

#[test]
fn a_checkpoint_that_a_killed_erasure_has_left_is_deleted_and_later_ones_stay() {
    let space = shop("");
    let checkpoint =
        |version: u64| format!("out/customers/_delta_log/{version:020}.checkpoint.parquet");
    while !space.exists(&checkpoint(9)) {
        space.runi(&["run", "customers", "--force"]).exits(0);
    }
    let with_ann = space.bytes(&checkpoint(9));
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(1);
    space.write(&checkpoint(9), with_ann);
    std::fs::remove_file(
        space
            .root()
            .join("out/customers/_delta_log/00000000000000000000.json"),
    )
    .unwrap();
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(1);
    assert!(!space.exists(&checkpoint(9)));

    space.runi(&["run", "customers", "--force"]).exits(0);
    space.runi(&[
        "privacy",
        "erase",
        "Customer.email=nobody@example.com",
        "--yes",
    ]);
    assert!(space.exists(&checkpoint(10)));
}

#[test]
fn readers_of_a_changed_output_add_no_row_twice() {
    let reader = |name: &str, source: &str| {
        format!(
            "\nScenario: Read {name}\n  @source({source}) as lines\n  @sink(type=delta, path=\"out/{name}\", contract=Line, mode=append)\n"
        )
    };
    let sources = [
        (
            "whole",
            "type=parquet, path=\"out/lines.parquet\", contract=Line",
        ),
        (
            "files",
            "type=parquet, path=\"out/lines.parquet\", contract=Line, since=last",
        ),
        ("table", "type=delta, path=\"out/orders\", contract=Order"),
        (
            "versions",
            "type=delta, path=\"out/orders\", contract=Order, since=last",
        ),
    ];
    let space = shop(&sources.map(|(name, source)| reader(name, source)).concat());
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(1);
    space.runi(&["run", "read-*"]).exits(0);
    for (name, _) in sources {
        assert_eq!(
            column(&space, &format!("out/{name}"), "order_id"),
            ["7"],
            "{name}"
        );
    }

    // A reader still needs the file with the new order, and a second erasure needs the keys.
    space.write(
        "in/orders-2026-01-03.csv",
        "order_id,customer_id,amount\n10,8,1\n11,6,2\n",
    );
    space
        .runi(&[
            "run",
            "orders",
            "--start",
            "2026-01-03",
            "--end",
            "2026-01-03",
        ])
        .exits(0);
    space.write("in/customers.csv", "id,email,age,invited_by\n");
    let zed = [
        "privacy",
        "erase",
        "Customer.email=zed@example.com",
        "--yes",
    ];
    space.runi(&zed).exits(1).stdout_has(&[
        "run `runi run read-versions`",
        "out/customers: its rows stay",
    ]);
    space.runi(&["run", "read-versions"]).exits(0);
    space.runi(&zed).exits(1);
    assert_eq!(column(&space, "out/versions", "order_id"), ["11"]);
    assert_eq!(column(&space, "out/customers", "id"), ["6"]);
}

#[test]
fn rows_that_may_belong_to_other_subjects_stay() {
    let space = shop(
        "\nScenario: All\n  @source(type=csv, path=\"in/customers.csv\", contract=Customer) as customers\n  @sink(type=csv, path=\"out/all.csv\", contract=Customer)\n",
    );
    space.write(
        "in/customers.csv",
        "id,email,age,invited_by\n6,joann@example.com,40,7\n7,ann@example.com,40,\n",
    );
    space.replace(
        "contracts/shop.contract",
        "  customer_id  int64  @required\n",
        "  customer_id  int64  @required\n  receiver     string  @pii(name) @access(support)\n",
    );
    space.runi(&["run", "all"]).exits(0);
    space
        .runi(&["privacy", "erase", "Customer.age=40", "--yes"])
        .exits(1)
        .stderr_has(&["may be several people; nothing was erased"]);

    let done = space
        .runi(&[
            "privacy",
            "erase",
            "Customer.id=007",
            "--yes",
            "--format",
            "json",
        ])
        .exits(1);
    assert_eq!(column(&space, "out/all.csv", "id"), ["6"]);
    assert_eq!(location(&done, "out/all.csv")["found"]["shared_rows"], 1);
    assert!(
        location(&done, "out/orders")["problems"][0]
            .as_str()
            .unwrap()
            .contains("--with Order")
    );
    assert_eq!(column(&space, "out/orders", "order_id"), ["1", "5", "7"]);
    space
        .runi(&[
            "privacy",
            "erase",
            "Customer.id=7",
            "--yes",
            "--with",
            "Order",
        ])
        .exits(1);
    assert_eq!(column(&space, "out/orders", "order_id"), ["7"]);
}

#[test]
fn joins_and_windows_do_not_make_rows_of_others_the_persons() {
    let scenario = |name: &str, select: &str| {
        format!(
            "\nScenario: {name}\n  @source(type=csv, path=\"in/customers.csv\", contract=Customer) as customers\n  \
             @source(type=delta, path=\"out/orders\", contract=Order) as orders\n  @step(name=Chosen)\n    @do  select {select}\n  \
             @sink(type=csv, path=\"out/{name}.csv\", contract=Pair)\n"
        )
    };
    let selects = [
        (
            "bought",
            "o.amount as number, c.email from orders o join customers c on o.customer_id = c.id",
        ),
        (
            "elder",
            "a.age as number, b.email from customers a, customers b where a.age + 10 = b.age",
        ),
        (
            "before",
            "age as number, lag(email) over () as email from customers",
        ),
    ];
    let space = shop("");
    space.write(
        "contracts/pair.contract",
        "Contract: Pair\n  number  int64\n  email   string  @pii(email) @access(support)\n",
    );
    space.write(
        "features/pairs.dsl",
        format!(
            "Feature: Pairs\n{}",
            selects
                .map(|(name, select)| scenario(name, select))
                .concat()
        ),
    );
    run(&space);
    let done = space
        .runi(&["privacy", "erase", ANN, "--yes", "--format", "json"])
        .exits(1);
    assert_eq!(column(&space, "out/bought.csv", "number"), ["20"]);
    assert_eq!(column(&space, "out/elder.csv", "number"), ["30", "40"]);
    assert!(
        location(&done, "out/elder.csv")["problems"][0]
            .as_str()
            .unwrap()
            .contains("--with Customer")
    );
    assert_eq!(
        column(&space, "out/before.csv", "number"),
        ["30", "40", "50"]
    );
    assert_ne!(
        location(&done, "out/before.csv")["problems"],
        serde_json::json!([])
    );
}

#[test]
fn a_missing_key_is_reported_and_no_message_has_the_value() {
    let space = shop("");
    std::fs::remove_dir_all(space.path(".runi/secrets")).unwrap();
    let done = space
        .runi(&["privacy", "erase", ANN, "--yes", "--format", "json"])
        .exits(1);
    for path in ["out/hashed.csv", "out/secret.jsonl"] {
        assert!(
            location(&done, path)["problems"][0]
                .as_str()
                .unwrap()
                .starts_with("E0808")
        );
    }
    assert_eq!(location(&done, "out/customers")["removed"], 1);
    for arguments in [
        ["Customer.email", "4711@x.org"],
        ["Customer.id", "-4711"],
        ["Customer.id:4711=1", "--yes"],
    ] {
        assert!(
            !space
                .runi(&["privacy", "erase", arguments[0], arguments[1]])
                .exits(2)
                .stderr
                .contains("4711"),
            "{arguments:?}"
        );
    }
    for subject in [
        "ann@example.com",
        "Customer.id=ann@example.com",
        "Customer.mail=ann@example.com",
        "Customer.email",
    ] {
        assert!(
            !space
                .runi(&["privacy", "erase", subject])
                .exits(2)
                .stderr
                .replace("Customer.email=ann@example.com`", "")
                .contains("ann@"),
            "{subject}"
        );
    }
}

#[test]
fn an_erasure_is_complete_when_the_source_has_forgotten_the_person() {
    let space = Space::orders();
    space.runi(&["run"]).exits(0);
    let orders = space.text("data/orders.csv");
    let first = orders.lines().nth(1).unwrap();
    let email = first.split(',').nth(2).unwrap();
    space.write(
        "data/orders.csv",
        orders
            .lines()
            .filter(|line| !line.contains(email))
            .collect::<Vec<_>>()
            .join("\n"),
    );
    let sizes = space.table("out/sizes.csv").len();
    let erase = |text: String| {
        space.write("subject", text);
        let subject = std::fs::File::open(space.path("subject")).unwrap();
        CommandResult::new(
            space
                .command(&["privacy", "erase", "Order.email", "--yes"])
                .stdin(subject)
                .output()
                .unwrap(),
            &[],
        )
    };
    erase(format!("{email}\nzed@example.com\n"))
        .exits(2)
        .stderr_has(&["one data subject at a time"]);
    erase(format!("\u{feff}{email}\r\n"))
        .exits(0)
        .stdout_has(&["Order.order_id"]);
    assert!(space.table("out/sizes.csv").len() < sizes);
}

#[test]
fn a_key_shared_with_another_subject_removes_nothing() {
    let space = shop("");
    // Order 1 was Ann's.
    space.write(
        "in/orders-2026-01-01.csv",
        "order_id,customer_id,amount\n1,8,10\n",
    );
    space
        .runi(&[
            "run",
            "orders",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-01",
            "--force",
        ])
        .exits(0);
    space.runi(&["run", "lines"]).exits(0);
    let done = space
        .runi(&["privacy", "erase", ANN, "--yes", "--format", "json"])
        .exits(1);
    for path in ["out/orders", "out/lines.parquet"] {
        assert_eq!(column(&space, path, "order_id"), ["1"], "{path}");
        assert_eq!(location(&done, path)["found"]["shared_rows"], 1, "{path}");
    }
}

#[test]
fn a_key_beside_no_address_may_be_that_of_a_stranger() {
    let space = shop("");
    space.write(
        "in/customers.csv",
        "id,email,age,invited_by\n9,,1,\n9,ann@example.com,1,\n7,ann@example.com,1,\n",
    );
    let before = space.contents("out");
    space
        .runi(&["privacy", "erase", ANN, "--yes"])
        .exits(1)
        .stderr_has(&["or none", "nothing was erased"]);
    assert_eq!(space.contents("out"), before);
    space
        .runi(&["privacy", "erase", ANN, "--yes", "--one-person"])
        .exits(1);
    assert_eq!(column(&space, "out/orders", "order_id"), ["7"]);
}

#[test]
fn a_joined_row_with_the_key_of_another_subject_stays() {
    let space = shop("");
    space.write(
        "contracts/pair.contract",
        "Contract: Pair\n  number  int64\n  email   string  @pii(email) @access(support)\n",
    );
    let scenario = |key: &str| {
        format!(
            "\nScenario: By {key}\n  @source(type=csv, path=\"in/customers.csv\", contract=Customer) as customers\n  \
             @source(type=delta, path=\"out/orders\", contract=Order) as orders\n  @step(name=Chosen)\n    \
             @do  select o.{key} as number, c.email from orders o join customers c on c.id = 7\n  \
             @sink(type=csv, path=\"out/{key}.csv\", contract=Pair)\n"
        )
    };
    space.write(
        "features/pairs.dsl",
        format!(
            "Feature: Pairs\n{}{}",
            scenario("customer_id"),
            scenario("order_id")
        ),
    );
    run(&space);
    let done = space
        .runi(&["privacy", "erase", ANN, "--yes", "--format", "json"])
        .exits(1);
    for (path, left) in [("out/customer_id.csv", "8"), ("out/order_id.csv", "7")] {
        assert_eq!(column(&space, path, "number"), [left]);
        assert_eq!(location(&done, path)["found"]["shared_rows"], 1);
    }
}

#[test]
fn a_hash_of_another_spelling_is_reported() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/shop.contract", CONTRACTS);
    space.write(
        "features/shop.dsl",
        "Feature: Shop\n\nScenario: Hash\n  @source(type=csv, path=\"in/customers.csv\", contract=Readable) as customers\n  \
         @step(name=Trim)\n    @do  email = trim(email)\n  @sink(type=csv, path=\"out/hashed.csv\", contract=Hashed)\n",
    );
    space.write("in/customers.csv", "id,email\n7,Ann@example.com\n");
    space.runi(&["run"]).exits(0);
    space.write("in/customers.csv", "id,email\n");
    let erase = |subject: &str| space.runi(&["privacy", "erase", subject, "--yes"]);
    erase("Readable.email=ann@example.com")
        .exits(1)
        .stdout_has(&["exactly as the source had it"])
        .stderr_has(&["no location has this value"]);
    erase("Readable.email=Ann@example.com").exits(0);
    assert_eq!(space.text("out/hashed.csv"), "email\n");
}

/// A table with Ann, who has left its source.
fn table_of(sink: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/shop.contract", CONTRACTS);
    let source = "@source(type=csv, path=\"in/customers.csv\", contract=Customer) as customers";
    space.write(
        "features/shop.dsl",
        format!("Feature: Shop\n\nScenario: Customers\n  {source}\n  {sink}\n"),
    );
    for rows in [
        "7,ann@example.com,40,\n8,zed@example.com,50,\n",
        "7,ann@example.com,-1,\n",
    ] {
        space.write(
            "in/customers.csv",
            format!("id,email,age,invited_by\n{rows}"),
        );
        space.runi(&["run"]).exits(0);
    }
    space.write(
        "in/customers.csv",
        "id,email,age,invited_by\n9,eve@example.com,50,\n",
    );
    space
}

#[test]
fn rows_from_before_a_change_of_the_scenario_are_removed_or_reported() {
    let sink = "@sink(type=delta, path=\"out/customers\", contract=Readable, mode=append)";
    let readable = "  id     int64   @required\n  email  string  @pii(email) @access(support)\n";
    let erase = |file: &str, old: &str, new: &str| {
        let space = table_of(sink);
        space.replace(file, old, new);
        space.runi(&["privacy", "erase", ANN, "--yes"])
    };
    let space = table_of(sink);
    space.replace(
        "contracts/shop.contract",
        readable,
        "  id  int64  @required\n  email  string  @pii(email) @mask(hash)\n",
    );
    space.runi(&["run", "--adopt"]).exits(0);
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(0);
    assert_eq!(column(&space, "out/customers", "id"), ["8", "9"]);
    for fields in [
        "  id  int64  @required\n",
        "  id  int64  @required\n  email  string  @pii(email) @mask(redact)\n",
    ] {
        erase("contracts/shop.contract", readable, fields)
            .exits(1)
            .stdout_has(&["the person may be in the column `email`"]);
    }
    let constant = "as customers\n  @step(name=Hide)\n    @do email = 'removed'";
    erase("features/shop.dsl", "as customers", constant)
        .exits(1)
        .stdout_has(&["the person may be in the column `email`"]);
    erase("features/shop.dsl", "as customers", "as people")
        .exits(1)
        .stdout_has(&["the person may be in the records of `customers`"]);
}

#[test]
fn the_table_of_a_removed_sink_is_reported_until_it_is_deleted() {
    let copy = "@sink(type=delta, path=\"out/copy\", contract=Readable, mode=append)";
    let table = "@sink(type=delta, path=\"out/customers\", contract=Readable, mode=append)";
    let space = table_of(&format!("{copy}\n  {table}"));
    let erase = || space.runi(&["privacy", "erase", ANN, "--yes"]);

    // A renamed scenario still writes the same paths.
    space.replace("features/shop.dsl", "Scenario: Customers", "Scenario: All");
    let preview = space.runi(&["privacy", "erase", ANN]);
    assert!(!preview.stdout.contains("no sink names now"));
    space.replace("features/shop.dsl", "Scenario: All", "Scenario: Customers");

    space.replace("features/shop.dsl", copy, "");
    erase()
        .exits(1)
        .stdout_has(&["no sink names now", "`out/copy`"]);
    assert_eq!(column(&space, "out/customers", "id"), ["8"]);

    std::fs::remove_dir_all(space.path("out/copy")).unwrap();
    erase().exits(0);
}

#[test]
fn a_table_that_another_variable_value_named_is_reported_until_it_is_erased() {
    let space = table_of("@sink(type=delta, path=\"out/eu\", contract=Readable, mode=append)");
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[vars]\nregion = \"us\"\n",
    );
    space.replace("features/shop.dsl", "out/eu", "out/${region}");

    space
        .runi(&["privacy", "erase", ANN, "--yes"])
        .exits(1)
        .stdout_has(&["no sink names now", "`out/eu`", "`--var`"]);
    assert_eq!(column(&space, "out/eu", "id"), ["7", "8"]);

    space
        .runi(&["privacy", "erase", ANN, "--var", "region=eu", "--yes"])
        .exits(0);
    assert_eq!(column(&space, "out/eu", "id"), ["8"]);
}

#[test]
fn the_database_table_of_a_removed_sink_is_reported_until_it_is_deleted() {
    let sink = |table: &str| {
        format!(
            "@sink(type=sqlite, path=\"shop.db\", table={table}, contract=Readable, mode=append)"
        )
    };
    let space = table_of(&format!("{}\n  {}", sink("customers"), sink("copy")));
    let erase = || space.runi(&["privacy", "erase", ANN, "--yes"]);

    space.replace("features/shop.dsl", &sink("copy"), "");
    erase()
        .exits(1)
        .stdout_has(&["no sink names now", "`sqlite://shop.db/copy`"]);

    std::fs::remove_file(space.path("shop.db")).unwrap();
    erase().exits(0);
}

/// Replaces all scenarios by one that only reads `source`, and erases the owner of `email`.
fn erase_with_source(space: &Space, source: &str, email: &str) -> CommandResult {
    let scenario = format!("Scenario: Shared\n  @source({source}, contract=Readable) as shared");
    let feature = format!("Feature: Shop\n\n{scenario}\n");
    space.write("features/shop.dsl", feature);

    let subject = format!("Readable.email={email}");
    space.runi(&["privacy", "erase", &subject, "--yes"])
}

#[test]
fn the_table_of_a_removed_sink_is_searched_if_a_source_reads_it() {
    let table = "type=sqlite, path=\"shop.db\", table=customers";
    let space = table_of(&format!("@sink({table}, contract=Readable, mode=append)"));

    erase_with_source(&space, table, "eve@example.com").exits(0);
    erase_with_source(&space, table, "ann@example.com")
        .exits(1)
        .stdout_has(&["shop.db"]);
}

#[test]
fn a_source_does_not_hide_the_old_versions_of_a_former_output() {
    let table = "type=delta, path=\"out/customers\"";
    let space = table_of(&format!("@sink({table}, contract=Readable, mode=append)"));
    space.runi(&["run", "--full-refresh", "--yes"]).exits(0);

    erase_with_source(&space, table, "bob@example.com").exits(0);
    erase_with_source(&space, table, "ann@example.com")
        .exits(1)
        .stdout_has(&["earlier versions of the table"]);
}

#[test]
fn a_source_does_not_hide_the_parts_of_a_former_output_that_it_does_not_read() {
    let sink = "@sink(type=delta, path=\"out/customers\", contract=Readable, mode=append)";
    let space = table_of(sink);
    space.write("out/customers/other.csv", "id,email\n");
    let other_files = "type=csv, path=\"out/customers/*.csv\"";
    erase_with_source(&space, other_files, "ann@example.com")
        .exits(1)
        .stdout_has(&["no sink names now", "`out/customers`"]);

    let space = table_of(sink);
    space.replace(
        "features/shop.dsl",
        sink,
        "@sink(type=csv, path=\"out/list.csv\", contract=Readable)",
    );
    space.runi(&["run"]).exits(0);
    std::fs::remove_dir_all(space.path("out/customers")).unwrap();
    let lists = "type=csv, path=\"out/*.csv\"";
    erase_with_source(&space, lists, "ann@example.com").exits(0);

    space.replace("out/list.csv", "email", "mail");
    erase_with_source(&space, lists, "eve@example.com")
        .exits(1)
        .stdout_has(&["is not in the contract"]);
}

#[test]
fn a_damaged_database_of_a_removed_sink_does_not_hide_another_one() {
    let sink = |file: &str| {
        format!("@sink(type=sqlite, path=\"{file}\", table=rows, contract=Readable, mode=append)")
    };
    let space = table_of(&["a.db", "b.db", "kept.db"].map(sink).join("\n  "));
    for file in ["a.db", "b.db"] {
        space.replace("features/shop.dsl", &sink(file), "");
    }
    space.write("a.db", "not a database, but long enough for a header");
    let erase = || space.runi(&["privacy", "erase", ANN, "--yes"]);

    erase()
        .exits(1)
        .stdout_has(&["no sink names now: `sqlite://b.db/rows`"]);

    std::fs::remove_file(space.path("b.db")).unwrap();
    erase()
        .exits(1)
        .stdout_has(&["`sqlite://a.db/rows`", "cannot be checked"]);
}

#[test]
fn only_a_removed_output_that_cannot_be_checked_is_assumed_deleted() {
    let sink = |file: &str| {
        format!("@sink(type=sqlite, path=\"{file}\", table=rows, contract=Readable, mode=append)")
    };
    let space = table_of(&["a.db", "kept.db"].map(sink).join("\n  "));
    space.replace("features/shop.dsl", &sink("a.db"), "");
    let erase = |path| space.runi(&["privacy", "erase", ANN, "--yes", "--assume-deleted", path]);

    erase("sqlite://a.db")
        .exits(1)
        .stdout_has(&["no sink names now: `sqlite://a.db/rows`"]);

    space.write("a.db", "not a database, but long enough for a header");
    for path in ["sqlite://a", "sqlite://"] {
        erase(path).exits(1).stdout_has(&["cannot be checked"]);
    }
    for path in ["sqlite://a.db/", "sqlite://a.db/rows"] {
        erase(path).exits(0).stdout_has(&["`sqlite://a.db/rows`"]);
    }
}

#[test]
fn an_erasure_proceeds_with_a_damaged_run_log_and_reports_it() {
    let log = ".runi/runs/log.jsonl";
    let damage_line = |space: &Space| space.write(log, space.text(log).replacen('{', "?", 1));
    let make_unreadable = |space: &Space| {
        std::fs::remove_file(space.path(log)).unwrap();
        std::fs::create_dir(space.path(log)).unwrap();
    };

    for damage in [&damage_line as &dyn Fn(&Space), &make_unreadable] {
        let space =
            table_of("@sink(type=delta, path=\"out/customers\", contract=Readable, mode=append)");
        damage(&space);

        space
            .runi(&["privacy", "erase", ANN, "--yes"])
            .exits(1)
            .stdout_has(&["may name outputs"]);
        assert_eq!(column(&space, "out/customers", "id"), ["8"]);
    }
}

#[cfg(unix)]
#[test]
fn a_partition_behind_a_link_is_not_reached() {
    for (link, target) in [
        ("out/p/id=7", "../../moved"),
        ("out/p/id=7/part-runi.parquet", "../../../moved"),
    ] {
        let space = table_of(
            "@sink(type=parquet, path=\"out/p\", contract=Readable, mode=replace, partition=id)",
        );
        std::fs::rename(space.path(link), space.path("moved")).unwrap();
        std::os::unix::fs::symlink(target, space.path(link)).unwrap();

        space
            .runi(&["privacy", "erase", ANN, "--yes"])
            .exits(1)
            .stdout_has(&["out/p/id=***/", "is a symbolic link"]);
        assert!(space.path(link).is_symlink());
    }
}

#[test]
fn a_redirected_output_is_not_a_leftover() {
    let space = table_of("@sink(type=delta, path=\"out/copy\", contract=Readable, mode=append)");
    let manifest = space.text("Runi.toml") + "\n[env.ann]\noutputs = \"dev/ann\"\n";
    space.write("Runi.toml", manifest);
    space.runi(&["run", "--env", "ann"]).exits(0);

    space
        .runi(&["privacy", "erase", ANN, "--env", "ann", "--yes"])
        .exits(0);
}

#[test]
fn a_dropped_column_is_searched_in_databases_and_partitions() {
    let readable = "  id     int64   @required\n  email  string  @pii(email) @access(support)\n";
    for location in [
        "type=sqlite, path=\"shop.db\", table=customers, mode=append",
        "type=parquet, path=\"out/customers\", mode=replace, partition=id",
    ] {
        let space = table_of(&format!("@sink({location}, contract=Readable)"));
        space.replace(
            "contracts/shop.contract",
            readable,
            "  id  int64  @required\n  age  int64\n",
        );

        space
            .runi(&["privacy", "erase", ANN, "--yes"])
            .exits(1)
            .stdout_has(&["the person may be in the column `email`"]);
    }
}

#[test]
fn a_key_from_before_its_mask_finds_rows_that_have_the_mask() {
    for mask in ["hash", "tokenise"] {
        let space = Space::empty();
        space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
        let load = |name: &str| {
            let sink =
                format!("@sink(type=delta, path=\"out/{name}\", contract=Kept{name}, mode=append)");
            format!(
                "\nScenario: {name}\n  @source(type=csv, path=\"in/{name}.csv\", contract={name}) as rows\n  {sink}\n"
            )
        };
        space.write(
            "features/shop.dsl",
            format!("Feature: Shop\n{}{}", load("Customer"), load("Order")),
        );
        let contracts = |prefix: &str, tag: &str| {
            format!(
                "Contract: {prefix}Customer\n  @key(id)\n  id  string  @required {tag}\n  email  string  @pii(email) @access(support)\n\n\
                 Contract: {prefix}Order\n  customer_id  string  {tag}\n  amount  int64\n"
            )
        };
        let reference = "Order\n  @references(customer_id, Customer.id, on_fail=warn)\n";
        space.write(
            "contracts/read.contract",
            contracts("", "").replace("Order\n", reference),
        );
        let days = [
            (String::new(), "7,ann@example.com", "7,10"),
            (format!("@mask({mask})"), "8,zed@example.com", "7,20\n8,30"),
        ];
        for (tag, customers, orders) in days {
            space.write("contracts/kept.contract", contracts("Kept", &tag));
            space.write("in/Customer.csv", format!("id,email\n{customers}\n"));
            space.write("in/Order.csv", format!("customer_id,amount\n{orders}\n"));
            space.runi(&["run", "--adopt"]).exits(0);
        }
        space.write("in/Order.csv", "customer_id,amount\n");
        space.runi(&["privacy", "erase", ANN, "--yes"]).exits(0);
        assert_eq!(column(&space, "out/Order", "amount"), ["30"]);
    }
}

#[test]
fn a_damaged_input_of_a_reader_that_overwrites_does_not_stop_an_erasure() {
    let space = table_of(
        "@sink(type=parquet, path=\"out/a.parquet\", contract=Readable, allow_empty=true)",
    );
    space.write(
        "in/customers.csv",
        "id,email,age,invited_by\n7,ann@example.com,40,\n8,zed@example.com,50,\n",
    );
    space.runi(&["run"]).exits(0);
    let source = "@source(type=parquet, path=\"out/*.parquet\", contract=Readable) as rows";
    let sink = "@sink(type=csv, path=\"copy.csv\", contract=Readable)";
    space.write(
        "features/copy.dsl",
        format!("Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n"),
    );
    space.write("out/b.parquet", "damaged");
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(1);
    assert_eq!(column(&space, "out/a.parquet", "id"), ["8"]);
}

#[test]
fn a_partition_of_the_person_is_reported_when_only_the_log_has_it() {
    let space = table_of(
        "@sink(type=delta, path=\"out/customers\", contract=Readable, partition=email, allow_empty=true)",
    );
    space.runi(&["run", "--force"]).exits(0);
    space
        .runi(&["table", "vacuum", "out/customers", "--keep", "0s", "--yes"])
        .exits(0);
    space
        .runi(&["privacy", "erase", ANN, "--yes"])
        .exits(1)
        .stdout_has(&["keeps the name of the person's partition"]);
}

#[test]
fn a_record_that_a_check_of_a_query_has_quarantined_is_removed() {
    let step = "@step(name=Pick)\n    @do select id, age from customers\n    @then age < 45\n  @sink(type=csv, path=\"out/young.csv\", allow_empty=true)";
    let space = table_of(&format!(
        "@sink(type=delta, path=\"out/customers\", contract=Readable, mode=append)\n  {step}"
    ));
    assert_eq!(files_with(&space, ".runi/quarantine", "Pick:then").len(), 1);
    space
        .runi(&[
            "privacy",
            "erase",
            "Customer.email=zed@example.com",
            "--yes",
        ])
        .exits(0);
    assert_eq!(files_with(&space, ".runi/quarantine", "Pick:then"), [""; 0]);
}

#[test]
fn errors_about_partitions_do_not_have_their_values() {
    let space = table_of(
        "@sink(type=csv, path=\"out/customers\", contract=Readable, partition=email, allow_empty=true)",
    );
    space.write("out/customers/email=eve@example.com", "");
    for email in [
        "eve@example.com".to_owned(),
        format!("eve{}@example.com", "e".repeat(300)),
    ] {
        space.write(
            "in/customers.csv",
            format!("id,email,age,invited_by\n9,{email},50,\n"),
        );
        let failed = space.runi(&["run"]);
        assert!(
            failed.stderr.contains("email=") && !failed.stderr.contains("=eve"),
            "{}",
            failed.stderr
        );
    }
}

#[test]
fn an_erased_file_stays_fresh_unless_another_tool_has_changed_it() {
    let space =
        table_of("@sink(type=csv, path=\"out/x.csv\", contract=Readable, allow_empty=true)");
    space.write(
        "in/customers.csv",
        "id,email,age,invited_by\n7,ann@example.com,40,\n8,zed@example.com,50,\n",
    );
    let status = || space.runi(&["ls", "--format", "json"]).exits(0).array()[0]["status"].clone();

    space.runi(&["run"]).exits(0);
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(1);
    assert_eq!(status(), "fresh");
    space.runi(&["run"]).exits(0);
    assert_eq!(column(&space, "out/x.csv", "id"), ["8"]);

    space.runi(&["run", "--force"]).exits(0);
    space.replace("out/x.csv", "zed", "zoey");
    space.runi(&["privacy", "erase", ANN, "--yes"]).exits(1);
    assert_eq!(status(), "stale");
}

#[test]
fn the_end_of_a_chain_adds_no_row_twice() {
    let copy = |name: &str, from: &str, sink: &str| {
        format!(
            "\n\nScenario: {name}\n  @source(type=csv, path=\"out/{from}.csv\", contract=Readable) as rows\n  @sink({sink}, contract=Readable)"
        )
    };
    let (middle, end) = (
        copy("Middle", "x", "type=csv, path=\"out/y.csv\""),
        copy("End", "y", "type=delta, path=\"out/all\", mode=append"),
    );
    let space = table_of(&format!(
        "@sink(type=csv, path=\"out/x.csv\", contract=Readable, allow_empty=true){middle}{end}"
    ));
    space.write(
        "in/customers.csv",
        "id,email,age,invited_by\n1,bo@example.com,1,\n2,cy@example.com,2,\n",
    );
    space.runi(&["run"]).exits(0);
    space
        .runi(&["privacy", "erase", "Customer.email=bo@example.com", "--yes"])
        .exits(1);
    space.runi(&["run", "middle", "end"]).exits(0);
    assert_eq!(column(&space, "out/all", "id"), ["2", "7", "8"]);
}

#[test]
fn a_delta_log_with_absolute_paths_stops_the_erasure() {
    let space = shop("");
    let entry = "out/customers/_delta_log/00000000000000000000.json";
    let original = space.text(entry);
    let absolute = format!("\"path\":\"{}/", space.path("out/customers").display());
    space.write(entry, original.replace("\"path\":\"", &absolute));

    let done = space.runi(&["privacy", "erase", ANN, "--yes"]);
    assert_ne!(done.code, Some(0));
    let output = format!("{}{}", done.stdout, done.stderr);
    assert!(output.contains("absolute or unnormalized"), "{output}");

    space.write(entry, original);
    assert_eq!(column(&space, "out/customers", "id"), ["6", "7", "8"]);
}

#[test]
fn an_erasure_finds_the_delta_table_of_each_interval() {
    let space = shop(
        r#"
Scenario: Daily
  @source(type=csv, path="in/orders-${start}.csv", contract=Order) as orders
  @interval(day)
  @sink(type=delta, path="out/daily-${start}", contract=Order)
"#,
    );
    let customers = || column(&space, "out/daily-2026-01-01", "customer_id");
    assert_eq!(customers(), ["7", "8"]);

    space.runi(&["privacy", "erase", ANN, "--yes"]);

    assert_eq!(customers(), ["8"]);

    // The source still has the erased rows.
    std::fs::remove_dir_all(space.path("out/daily-2026-01-01")).unwrap();
    let day = "2026-01-01";
    space
        .runi(&["run", "daily", "--start", day, "--end", day])
        .exits(1)
        .stderr_has(&["E0841", "rows were erased"]);
}

const HASHED_PEOPLE: &str = r#"Feature: Shop

Scenario: Hash
  @source(type=csv, path="in/people.csv", contract=Person) as people
  @sink(type=csv, path="out/people.csv", contract=HashedPerson)
"#;

const COPIED_HASHES: &str = r#"
Scenario: Copy
  @source(type=csv, path="out/people.csv", contract=Pseudonym) as hashed
  @sink(type=csv, path="out/copy.csv", contract=Pseudonym)
"#;

/// Hashes names with the key in the environment variable `KEY`, and has no outputs yet.
fn people_with_hashes(feature: &str) -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"shop\"\n\n[env.prod]\n\
         secrets = { \"secret://workspace/mask-key\" = { env = \"KEY\" } }\n\n\
         [env.alice]\nbase = \"prod\"\noutputs = \"dev/alice\"\n",
    );

    let contract = |name: &str, rules: &str| {
        format!(
            "Contract: {name}\n  @version(1.0.0)\n  @owner(shop)\n\n  name  string  {rules}\n\n"
        )
    };
    let contracts = [
        contract("Person", "@pii(name)"),
        contract("HashedPerson", "@pii(name) @mask(hash)"),
        contract("Pseudonym", "@required"),
        contract("UniquePseudonym", "@required\n  @key(name)"),
    ];
    space.write("contracts/shop.contract", contracts.concat());
    space.write("features/shop.dsl", feature);
    space.write("in/people.csv", "name\nAda\nBob\n");
    space
}

fn with_key(space: &Space, digit: &str, args: &[&str]) -> CommandResult {
    let mut command = space.command(args);
    command.env("RUNI_ENV", "prod").env("KEY", digit.repeat(64));
    CommandResult::new(command.output().unwrap(), args)
}

/// Removes Ada from the source, and erases her with a key.
fn erase_ada(space: &Space, digit: &str) -> CommandResult {
    space.write("in/people.csv", "name\nBob\n");
    let args = [
        "privacy",
        "erase",
        "Person.name=Ada",
        "--yes",
        "--format",
        "json",
    ];
    with_key(space, digit, &args)
}

#[track_caller]
fn assert_unmatchable(erasure: CommandResult, path: &str) {
    let problems = location(&erasure.exits(1), path)["problems"].to_string();
    assert!(problems.contains("another mask key or mask"), "{problems}");
}

#[test]
fn hashes_of_a_rotated_key_are_reported_and_erased_with_that_key() {
    let space = people_with_hashes(HASHED_PEOPLE);
    with_key(&space, "a", &["run"]).exits(0);

    assert_unmatchable(erase_ada(&space, "b"), "out/people.csv");
    assert_eq!(space.table("out/people.csv").len(), 2);

    erase_ada(&space, "a").exits(0);
    assert_eq!(space.table("out/people.csv").len(), 1);

    // The rewritten file still has Bob's hash.
    assert_unmatchable(erase_ada(&space, "b"), "out/people.csv");
    with_key(&space, "b", &["run"]).exits(0);
    erase_ada(&space, "b").exits(0);
}

#[test]
fn hashes_of_an_earlier_mask_or_category_are_reported() {
    for (old, new) in [("hash", "tokenise"), ("@pii(name)", "@pii(other)")] {
        let space = people_with_hashes(&format!("{HASHED_PEOPLE}{COPIED_HASHES}"));
        with_key(&space, "a", &["run"]).exits(0);

        let contracts = space.text("contracts/shop.contract");
        space.write("contracts/shop.contract", contracts.replace(old, new));

        assert_unmatchable(erase_ada(&space, "a"), "out/people.csv");
        with_key(&space, "a", &["run", "hash"]).exits(0);
        assert_unmatchable(erase_ada(&space, "a"), "out/copy.csv");
    }
}

#[test]
fn a_table_that_adopts_rows_of_a_rotated_key_is_reported_until_it_is_reloaded_and_vacuumed() {
    let sink = r#"type=delta, path="out/people", mode=append"#;
    let feature = HASHED_PEOPLE.replace(r#"type=csv, path="out/people.csv""#, sink);
    let space = people_with_hashes(&feature);
    with_key(&space, "a", &["run"]).exits(0);
    space.write("in/people.csv", "name\nAda\n");
    with_key(&space, "b", &["run", "--adopt"]).exits(0);

    assert_unmatchable(erase_ada(&space, "b"), "out/people");
    assert_eq!(space.table("out/people").len(), 2);

    with_key(&space, "b", &["run", "--full-refresh", "--yes"]).exits(0);
    // Copying the table would reset the modification times of its files.
    for entry in std::fs::read_dir(space.path("out/people")).unwrap() {
        let file = std::fs::File::open(entry.unwrap().path()).unwrap();
        file.set_modified(std::time::SystemTime::now()).unwrap();
    }
    erase_ada(&space, "b")
        .exits(1)
        .stdout_has(&["runi table vacuum out/people --keep 0s"]);

    let vacuum = ["table", "vacuum", "out/people", "--keep", "0s", "--yes"];
    with_key(&space, "b", &vacuum).exits(0);
    erase_ada(&space, "b").exits(0);

    // The version of the reload only has hashes of the new key.
    space.write("in/people.csv", "name\nCy\n");
    with_key(&space, "b", &["run", "--full-refresh", "--yes"]).exits(0);
    erase_ada(&space, "b").exits(0);
}

#[test]
fn intervals_of_a_rotated_key_are_reported_until_the_last_is_reloaded() {
    let feature = format!("{HASHED_PEOPLE}{COPIED_HASHES}")
        .replace("  @sink", "  @interval(day)\n  @sink")
        .replace("out/people.csv", "out/people/${start}.csv")
        .replace("out/copy.csv", "out/copy/${start}.csv");
    let space = people_with_hashes(&feature);
    let run = |digit: &str, day: &str, flags: &[&str]| {
        let args = [&["run", "--start", day, "--end", day], flags].concat();
        with_key(&space, digit, &args).exits(0);
    };
    run("a", "2026-01-01", &[]);
    run("a", "2026-01-02", &[]);

    run("b", "2026-01-02", &["--full-refresh", "--yes"]);
    assert_unmatchable(erase_ada(&space, "b"), "out/people/*.csv");
    assert_unmatchable(erase_ada(&space, "b"), "out/copy/*.csv");

    run("b", "2026-01-01", &[]);
    erase_ada(&space, "b").exits(0);
}

#[test]
fn downstream_hashes_of_a_rotated_key_are_reported() {
    let run_in_prod: &[&[&str]] = &[&["run"]];
    let promote: &[&[&str]] = &[
        &["run", "--env", "alice"],
        &["promote", "--env", "alice", "--yes"],
    ];

    for commands in [run_in_prod, promote] {
        let space = people_with_hashes(&format!("{HASHED_PEOPLE}{COPIED_HASHES}"));
        for command in commands {
            with_key(&space, "a", command).exits(0);
        }

        with_key(&space, "b", &["run", "hash"]).exits(0);
        assert_unmatchable(erase_ada(&space, "b"), "out/copy.csv");

        with_key(&space, "b", &["run"]).exits(0);
        erase_ada(&space, "b").exits(0);
    }
}

#[test]
fn the_key_of_the_base_environment_is_not_reported() {
    let space = people_with_hashes(HASHED_PEOPLE);
    with_key(&space, "a", &["run"]).exits(0);
    space.write("in/people.csv", "name\nBob\n");

    let erase = ["privacy", "erase", "Person.name=Ada", "--env", "alice"];

    with_key(&space, "b", &erase).exits(0);
}

#[test]
fn a_source_with_hashes_of_a_rotated_key_only_excuses_its_own_copies() {
    let other = HASHED_PEOPLE
        .replace("Feature: Shop\n", "")
        .replace("Hash\n", "Other\n")
        .replace("out/people.csv", "out/other.csv");
    let space = people_with_hashes(&format!("{HASHED_PEOPLE}{other}{COPIED_HASHES}"));
    with_key(&space, "a", &["run"]).exits(0);

    // Another workspace now writes `out/people.csv`.
    let copy = COPIED_HASHES
        .replace("Pseudonym) as", "Person) as")
        .replace("Pseudonym", "HashedPerson");
    space.write("features/shop.dsl", format!("Feature: Shop\n{other}{copy}"));
    let erasure = erase_ada(&space, "b");

    assert_eq!(
        location(&erasure, "out/copy.csv")["problems"],
        Value::Array(Vec::new())
    );
    assert_unmatchable(erasure, "out/other.csv");
}

#[test]
fn old_versions_of_the_table_of_each_interval_are_reported_until_they_are_vacuumed() {
    let sink = "@interval(day)\n  @sink(type=delta, path=\"out/${start}\"";
    let feature = HASHED_PEOPLE.replace("@sink(type=csv, path=\"out/people.csv\"", sink);
    let space = people_with_hashes(&feature);
    let days = ["2026-01-01", "2026-01-02"];
    let run = ["run", "--start", days[0], "--end", days[1]];
    with_key(&space, "a", &run).exits(0);
    space.write("in/people.csv", "name\nBob\n");
    with_key(
        &space,
        "b",
        &[&run[..], &["--full-refresh", "--yes"]].concat(),
    )
    .exits(0);

    for day in days {
        let table = format!("out/{day}");
        erase_ada(&space, "b")
            .exits(1)
            .stdout_has(&[&format!("runi table vacuum {table} --keep 0s")]);

        let vacuum = ["table", "vacuum", &table, "--keep", "0s", "--yes"];
        with_key(&space, "b", &vacuum).exits(0);
    }
    erase_ada(&space, "b").exits(0);
}

#[test]
fn hashes_without_a_state_are_reported_and_erased_as_far_as_possible() {
    let space = people_with_hashes(HASHED_PEOPLE);
    with_key(&space, "a", &["run"]).exits(0);
    std::fs::remove_dir_all(space.path("out/_runi")).unwrap();

    erase_ada(&space, "b")
        .exits(1)
        .stdout_has(&["the key of its hashes is unknown"]);

    erase_ada(&space, "a");
    assert_eq!(space.table("out/people.csv").len(), 1);
}

#[test]
fn values_that_were_hashed_twice_are_reported_once_the_scenario_hashes_once() {
    let copy = COPIED_HASHES
        .replace("Pseudonym) as", "Person) as")
        .replace("Pseudonym", "HashedPerson");
    let space = people_with_hashes(&format!("{HASHED_PEOPLE}{copy}"));
    with_key(&space, "a", &["run"]).exits(0);
    with_key(&space, "a", &["privacy", "erase", "Person.name=Cy"]).exits(0);

    let direct = copy.replace("out/people.csv", "in/people.csv");
    space.write("features/shop.dsl", format!("{HASHED_PEOPLE}{direct}"));

    assert_unmatchable(erase_ada(&space, "a"), "out/copy.csv");
}

#[test]
fn a_restored_table_or_a_lost_state_of_an_interval_is_reported() {
    let sink = "@interval(day)\n  @sink(type=delta, path=\"out/${start}\"";
    let feature = HASHED_PEOPLE.replace("@sink(type=csv, path=\"out/people.csv\"", sink);
    let space = people_with_hashes(&feature);
    let run = ["run", "--start", "2026-01-01", "--end", "2026-01-01"];
    with_key(&space, "a", &run).exits(0);
    with_key(
        &space,
        "b",
        &[&run[..], &["--full-refresh", "--yes"]].concat(),
    )
    .exits(0);

    let restore = ["table", "restore", "out/2026-01-01", "--to", "0", "--yes"];
    with_key(&space, "b", &restore).exits(0);
    let vacuum = ["table", "vacuum", "out/2026-01-01", "--keep", "0s", "--yes"];
    with_key(&space, "b", &vacuum).exits(0);
    assert_unmatchable(erase_ada(&space, "b"), "out/*");

    std::fs::remove_dir_all(space.path("out/_runi")).unwrap();
    erase_ada(&space, "b")
        .exits(1)
        .stdout_has(&["the key of its hashes is unknown"]);
}

/// Copies the hashes into a table, but quarantines every row on the way.
const QUARANTINED_HASHES: &str = r#"
Scenario: Copy
  @source(type=csv, path="out/people.csv", contract=Pseudonym) as hashed
  Then the name is short: `length(name) < 5`
  @sink(type=delta, path="out/copy", contract=UniquePseudonym, mode=merge)
"#;

/// Runs with the key `a`, and then reloads everything without Ada and with the key `b`.
fn rotated_after_quarantining(quarantine: &str) -> Space {
    let space = people_with_hashes(&format!("{HASHED_PEOPLE}{QUARANTINED_HASHES}{quarantine}"));
    with_key(&space, "a", &["run"]).exits(0);
    with_key(&space, "a", &["privacy", "erase", "Person.name=Cy"]).exits(0);

    space.write("in/people.csv", "name\nBob\n");
    with_key(&space, "b", &["run", "hash"]).exits(0);
    space
}

#[test]
fn quarantined_hashes_of_a_rotated_key_are_reported_and_erased_with_that_key() {
    let declared = "  @sink(type=delta, path=\"out/invalid\", on=invalid, mode=append)\n";
    let default = ".runi/quarantine/copy/*.jsonl";

    for (quarantine, path) in [("", default), (declared, "out/invalid")] {
        let space = rotated_after_quarantining(quarantine);

        assert_unmatchable(erase_ada(&space, "b"), path);

        let erasure = erase_ada(&space, "a");
        assert_eq!(location(&erasure, path)["removed"], 1);
        assert_eq!(location(&erasure, path)["problems"], json!([]));
    }
}

#[test]
fn a_quarantine_is_no_longer_reported_once_its_old_records_are_deleted() {
    let space = rotated_after_quarantining("");
    std::fs::remove_dir_all(space.path(".runi/quarantine")).unwrap();
    with_key(&space, "b", &["run", "--full-refresh", "--yes"]).exits(0);
    let vacuum = ["table", "vacuum", "out/copy", "--keep", "0s", "--yes"];
    with_key(&space, "b", &vacuum).exits(0);

    erase_ada(&space, "b").exits(0);
}

#[test]
fn a_record_with_a_hash_of_a_rotated_key_is_not_replayed() {
    let space = rotated_after_quarantining("");
    let feature = space.text("features/shop.dsl");
    space.write("features/shop.dsl", feature.replace("< 5", "> 5"));

    with_key(&space, "b", &["replay", "copy", "--unchanged"])
        .exits(1)
        .stderr_has(&["has a hash in `name` from another mask key or mask"]);

    assert_eq!(space.table("out/copy").len(), 0);
}

#[test]
fn a_record_that_a_replay_quarantines_again_keeps_its_hash_schemes() {
    let space = people_with_hashes(&format!("{HASHED_PEOPLE}{QUARANTINED_HASHES}"));
    with_key(&space, "a", &["run"]).exits(0);
    let mut files = std::fs::read_dir(space.path(".runi/quarantine/copy")).unwrap();
    let original = files.next().unwrap().unwrap().path();

    with_key(&space, "a", &["replay", "copy", "--unchanged"]).exits(1);
    std::fs::remove_file(original).unwrap();
    with_key(&space, "b", &["run", "hash"]).exits(0);

    assert_unmatchable(erase_ada(&space, "b"), ".runi/quarantine/copy/*.jsonl");
}

#[test]
fn hashes_in_a_dropped_or_redacted_column_are_reported_until_they_are_reloaded_and_vacuumed() {
    let dropped = "";
    let redacted = "name  string  @pii(name) @mask(redact)";

    for field in [dropped, redacted] {
        let space = people_with_hashes(
            r#"Feature: Shop

Scenario: Hash
  @source(type=csv, path="in/people.csv", contract=Person) as people
  @do   one = 1
  @sink(type=delta, path="out/people", contract=Counted, mode=append)
"#,
        );
        let write_contract = |field: &str| {
            let header = "Contract: Counted\n  @version(1.0.0)\n  @owner(shop)\n";
            let contract = format!("{header}\n  one  int64\n  {field}\n");
            space.write("contracts/counted.contract", contract);
        };
        write_contract("name  string  @pii(name) @mask(hash)");
        with_key(&space, "a", &["run"]).exits(0);

        write_contract(field);
        assert_unmatchable(erase_ada(&space, "a"), "out/people");
        with_key(&space, "a", &["run", "--adopt"]).exits(0);
        assert_unmatchable(erase_ada(&space, "a"), "out/people");

        with_key(&space, "a", &["run", "--full-refresh", "--yes"]).exits(0);
        erase_ada(&space, "a")
            .exits(1)
            .stdout_has(&["runi table vacuum out/people --keep 0s"]);

        let vacuum = ["table", "vacuum", "out/people", "--keep", "0s", "--yes"];
        with_key(&space, "a", &vacuum).exits(0);
        erase_ada(&space, "a").exits(0);
    }
}

#[test]
fn a_redacted_copy_of_a_hash_is_not_reported() {
    let copy = COPIED_HASHES.replace("Pseudonym)\n", "Redacted)\n");
    let space = people_with_hashes(&format!("{HASHED_PEOPLE}{copy}"));
    space.write(
        "contracts/redacted.contract",
        "Contract: Redacted\n  @version(1.0.0)\n  @owner(shop)\n\n  name  string  @pii(name) @mask(redact)\n",
    );
    with_key(&space, "a", &["run"]).exits(0);

    erase_ada(&space, "a").exits(0);
}

/// A workspace whose scenarios fill `who` from the field `FIELD` of the customers.
struct Repurposed {
    space: Space,
    feature: String,
}

impl Repurposed {
    /// `rules` are the type and the mask of `who`. `more` follows the query.
    fn new(rules: &str, more: &str) -> Self {
        let space = Space::empty();
        space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
        space.write("contracts/shop.contract", CONTRACTS);
        space.write(
            "contracts/who.contract",
            format!("Contract: Who\n  who  {rules}\n\nContract: Copied\n  who  int64\n"),
        );

        let feature = format!(
            "Feature: Shop\n\nScenario: Load\n  \
             @source(type=csv, path=\"in/customers.csv\", contract=Customer) as customers\n  \
             @do select FIELD as who from customers\n  {more}\n"
        );
        Self { space, feature }
    }

    fn fill_from(&self, field: &str) {
        let feature = self.feature.replace("FIELD", field);
        self.space.write("features/shop.dsl", feature);
    }

    fn set_customers(&self, rows: &str) {
        let csv = format!("id,email,age,invited_by\n{rows}\n");
        self.space.write("in/customers.csv", csv);
    }

    fn load(&self, field: &str, row: &str, flags: &[&str]) {
        self.fill_from(field);
        self.set_customers(row);
        self.space.runi(&[&["run"], flags].concat()).exits(0);
    }

    /// Loads Ann with the field `before`, and then Zed with the field `after`.
    fn change(&self, before: &str, after: &str) {
        self.load(before, ANN_ROW, &[]);
        self.load(after, ZED_ROW, &[]);
    }

    fn erase(&self, subject: &str) -> CommandResult {
        self.space.runi(&["privacy", "erase", subject, "--yes"])
    }

    /// Like [`Self::erase`], but confirms the lineage of the outputs at or below `path`.
    fn erase_confirmed(&self, subject: &str, path: &str) -> CommandResult {
        let confirmation = ["--assume-same-lineage", path];
        let erase = ["privacy", "erase", subject, "--yes"];
        self.space.runi(&[&erase[..], &confirmation].concat())
    }
}

const APPENDED_WHO: &str = r#"@sink(type=delta, path="out/who", contract=Who, mode=append)"#;
const ANN_ROW: &str = "7,ann@example.com,40,";
const ZED_ROW: &str = "8,zed@example.com,50,";
const OVERWRITTEN_WHO: &str = r#"@sink(type=delta, path="out/who", contract=Who)"#;
const VACUUM_WHO: [&str; 6] = ["table", "vacuum", "out/who", "--keep", "0s", "--yes"];
const READABLE_EMAIL: &str = "string  @pii(email) @access(support)";
const COMPUTED_WHO: &str = "earlier loads computed `who` from `Customer.";
const IN_WHO: &str = "the person may be in the column `who`";

#[test]
fn a_column_that_used_to_have_an_identifier_is_searched_for_it() {
    let encrypted = ("string  @mask(encrypt)", "email", "cast(age as string)");
    let key = ("int64", "id", "age");

    for ((rules, before, after), subject, stranger) in [
        (encrypted, ANN, "Customer.email=eve@example.com"),
        (key, "Customer.id=7", "Customer.id=9"),
    ] {
        let shop = Repurposed::new(rules, APPENDED_WHO);
        shop.change(before, after);

        shop.erase(subject).exits(1).stdout_has(&[IN_WHO]);
        assert_eq!(shop.space.table("out/who").len(), 2);
        shop.erase(stranger).exits(0);
    }
}

#[test]
fn a_column_that_used_to_have_a_hash_of_the_address_is_reported() {
    let shop = Repurposed::new("string  @mask(hash)", APPENDED_WHO);
    shop.load("lower(email)", ANN_ROW, &[]);
    shop.load("cast(age as string)", ZED_ROW, &["--adopt"]);

    shop.erase(ANN)
        .exits(1)
        .stdout_has(&["some values of `who` may have been hashed"]);
}

#[test]
fn a_dropped_column_with_encrypted_addresses_is_reported() {
    let shop = Repurposed::new("string  @mask(encrypt)\n  one  int64", APPENDED_WHO);
    shop.load("1 as one, email", ANN_ROW, &[]);
    shop.set_customers(ZED_ROW);

    shop.space
        .replace("contracts/who.contract", "who  string  @mask(encrypt)", "");

    shop.erase(ANN)
        .exits(1)
        .stdout_has(&["encrypted identifiers in `who`"]);
}

#[test]
fn a_column_that_never_had_an_identifier_is_not_searched_for_it() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.change("age", "age + 1");

    shop.erase("Customer.id=40").exits(0);
}

#[test]
fn rows_from_before_a_column_became_an_identifier_are_not_deleted() {
    // Customer 40 has invited Ann, who is also 40 years old.
    for before in ["age", "invited_by"] {
        let shop = Repurposed::new("int64", APPENDED_WHO);
        shop.load(before, "7,ann@example.com,40,40", &[]);
        shop.load("id", ZED_ROW, &[]);

        shop.erase("Customer.id=40").exits(1).stdout_has(&[
            &format!("from `Customer.{before}`"),
            "`--assume-same-lineage out/who`",
        ]);
        for contract in ["Customer", "Who"] {
            let erase = ["privacy", "erase", "Customer.id=40", "--yes", "--with"];
            shop.space
                .runi(&[&erase[..], &[contract]].concat())
                .exits(1);
        }
        for other in ["out/wh", "out/who/more", "in", "", "/"] {
            shop.erase_confirmed("Customer.id=40", other).exits(1);
        }

        assert_eq!(column(&shop.space, "out/who", "who"), ["40", "8"]);
    }
}

#[test]
fn rows_from_before_a_computed_column_became_a_key_are_not_deleted() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.load("id + 2", ANN_ROW, &[]);
    shop.load("id", ZED_ROW, &[]);

    // Ann's row has the value 9.
    for subject in ["Customer.id=7", "Customer.id=9"] {
        shop.erase(subject).exits(1).stdout_has(&[COMPUTED_WHO]);
    }
    assert_eq!(column(&shop.space, "out/who", "who").len(), 2);
}

#[test]
fn a_computed_key_can_be_confirmed() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.change("abs(id)", "id");
    shop.erase("Customer.id=7").exits(1);

    shop.erase_confirmed("Customer.id=7", "out/who")
        .exits(0)
        .stdout_has(&["`out/who`, which `--assume-same-lineage` names"]);

    assert_eq!(column(&shop.space, "out/who", "who"), ["8"]);
}

#[test]
fn values_that_were_computed_from_the_subject_are_reported_until_reload_and_vacuum() {
    for after in ["lower(email)", "'nobody'"] {
        let shop = Repurposed::new(READABLE_EMAIL, APPENDED_WHO);
        shop.change("md5(email)", after);

        shop.erase(ANN).exits(1).stdout_has(&[COMPUTED_WHO]);

        shop.load(after, ZED_ROW, &["--full-refresh", "--yes"]);
        shop.erase(ANN)
            .exits(1)
            .stdout_has(&["runi table vacuum out/who --keep 0s"]);

        shop.space.runi(&VACUUM_WHO).exits(0);
        shop.erase(ANN).exits(0);
    }
}

const READABLE_NAME: &str = "string  @pii(name) @access(support)";

impl Repurposed {
    /// Turns `email` into a sensitive field that is not an identifier.
    fn with_names(self) -> Self {
        self.space
            .write("contracts/shop.contract", Self::customer(READABLE_NAME));
        self
    }

    /// A `Customer` whose `email` has the given rules. Without any, it lacks that field.
    fn customer(email: &str) -> String {
        let name = if email.is_empty() { "" } else { "email" };
        format!("Contract: Customer\n  @key(id)\n  id  int64  @required\n  {name}  {email}\n")
    }
}

#[test]
fn former_personal_data_without_a_key_is_reported_even_after_its_field_is_removed() {
    for (before, verb) in [("email", "filled"), ("md5(email)", "computed")] {
        for sink in [APPENDED_WHO, OVERWRITTEN_WHO] {
            let shop = Repurposed::new(READABLE_NAME, sink).with_names();
            shop.change(before, "'nobody'");

            let problem = format!("{verb} `who` from `Customer.email`");
            shop.erase("Customer.id=7").exits(1).stdout_has(&[&problem]);

            shop.space
                .write("contracts/shop.contract", Repurposed::customer(""));
            shop.erase("Customer.id=7").exits(1).stdout_has(&[&problem]);
        }
    }
}

#[test]
fn a_removed_field_that_was_not_sensitive_is_not_reported() {
    let shop = Repurposed::new("string", APPENDED_WHO);
    let write = |email| {
        let contract = Repurposed::customer(email);
        shop.space.write("contracts/shop.contract", contract);
    };
    write("string");
    shop.change("md5(email)", "'nobody'");

    write("");

    shop.erase("Customer.id=7").exits(0);
}

#[test]
fn a_sensitive_field_is_only_reported_in_rows_from_before_the_key() {
    let with_key = format!("{READABLE_NAME}\n  id  int64");

    for sink in [APPENDED_WHO, OVERWRITTEN_WHO] {
        for (rules, before, code) in [
            (READABLE_NAME, "email", 1),
            (with_key.as_str(), "id, email", 0),
        ] {
            let shop = Repurposed::new(rules, sink).with_names();
            shop.load(before, ANN_ROW, &[]);
            shop.space
                .replace("contracts/who.contract", rules, &with_key);
            shop.load("id, email", ZED_ROW, &[]);

            shop.erase("Customer.id=7").exits(code);
        }
    }
}

#[test]
fn a_renamed_key_still_identifies_the_stored_rows() {
    let rules = format!("{READABLE_NAME}\n  id  int64");
    let shop = Repurposed::new(&rules, OVERWRITTEN_WHO).with_names();
    shop.load("id, email", ANN_ROW, &[]);

    let renamed = "number  int64\n  @renamed_from(id, to=number, until=2999-01-01)";
    shop.space
        .replace("contracts/who.contract", "id  int64", renamed);
    shop.fill_from("id as number, email");
    shop.erase("Customer.id=9").exits(0);

    shop.load("id as number, email", ZED_ROW, &[]);
    shop.erase("Customer.id=9").exits(0);
}

#[test]
fn a_partly_masked_former_identifier_is_reported_even_after_its_mask_is_removed() {
    for sink in [APPENDED_WHO, OVERWRITTEN_WHO] {
        let mask = "@mask(partial, keep=14)";
        let shop = Repurposed::new(&format!("string  {mask}"), sink);
        shop.load("email", ANN_ROW, &[]);

        shop.space.replace("contracts/who.contract", mask, "");
        shop.load("'nobody'", ZED_ROW, &["--adopt"]);

        shop.erase(ANN).exits(1).stdout_has(&["computed `who`"]);
    }
}

#[test]
fn a_label_that_only_a_keyless_output_has_makes_its_values_personal_data() {
    let shop = Repurposed::new(READABLE_NAME, APPENDED_WHO);
    shop.space
        .write("contracts/shop.contract", Repurposed::customer("string"));
    shop.load("email", ANN_ROW, &[]);
    shop.set_customers(ZED_ROW);
    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&["no column identifies the subject"]);

    shop.load("'nobody'", ZED_ROW, &[]);
    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&["filled `who`"]);
}

#[test]
fn renaming_the_contract_of_other_people_is_not_reported() {
    let scenarios = format!(
        r#"@sink(type=csv, path="out/who.csv", contract=Copied)

Scenario: Staff
  @source(type=csv, path="in/staff.csv", contract=Employee) as staff
  @do select email as who from staff
  {APPENDED_WHO}"#
    );
    let shop = Repurposed::new(READABLE_NAME, &scenarios).with_names();
    let employee = format!("Contract: Employee\n  email  {READABLE_NAME}\n");
    shop.space.write("contracts/staff.contract", employee);
    shop.space.write("in/staff.csv", "email\nEve\n");
    shop.load("id", ANN_ROW, &[]);

    for file in ["contracts/staff.contract", "features/shop.dsl"] {
        shop.space.replace(file, "Employee", "Colleague");
    }

    shop.erase("Customer.id=9").exits(0);
}

#[test]
fn a_label_on_an_intermediate_dataset_stays_with_the_stored_values() {
    let scenarios = format!(
        r#"@sink(type=csv, path="out/people.csv", contract=Person)

Scenario: Copy
  @source(type=csv, path="out/people.csv", contract=Person) as people
  @do select who as who from people
  {APPENDED_WHO}"#
    );
    let shop = Repurposed::new(READABLE_NAME, &scenarios);
    let person = format!("Contract: Person\n  id  int64\n  who  {READABLE_NAME}\n");
    shop.space.write("contracts/person.contract", person);
    shop.space
        .write("contracts/shop.contract", Repurposed::customer("string"));
    shop.load("id, email", ANN_ROW, &[]);

    shop.space
        .replace("features/shop.dsl", "who as who", "'nobody' as who");

    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&["filled `who` from `Customer.email`"]);
}

#[test]
fn a_second_writer_is_reported_if_it_copies_a_sensitive_field_without_the_key() {
    let scenarios = format!(
        r#"{APPENDED_WHO}

Scenario: Second
  @source(type=csv, path="in/customers.csv", contract=Customer) as again
  @do select cast(null as bigint) as id, email as who from again
  {APPENDED_WHO}"#
    );
    let shop = Repurposed::new(&format!("{READABLE_NAME}\n  id  int64"), &scenarios).with_names();
    shop.change("id, email", "id, email");

    shop.erase("Customer.id=7").exits(1);
}

#[test]
fn labeling_a_key_is_not_a_change_of_lineage() {
    let shop = Repurposed::new("int64  @access(support)", APPENDED_WHO).with_names();
    shop.load("id", ANN_ROW, &[]);
    shop.space.replace(
        "contracts/shop.contract",
        "@required",
        "@required @access(support)",
    );
    shop.load("id", ZED_ROW, &[]);

    shop.erase("Customer.id=7").exits(0);

    assert_eq!(column(&shop.space, "out/who", "who"), ["8"]);
}

#[test]
fn a_downstream_table_inherits_that_its_values_were_computed() {
    let scenarios = r#"@sink(type=csv, path="out/who.csv", contract=Who)

Scenario: Copy
  @source(type=csv, path="out/who.csv", contract=Who) as copied
  @sink(type=sqlite, path="shop.db", table=copied, contract=Copied, mode=append)"#;
    let shop = Repurposed::new("int64", scenarios);
    shop.change("id + 2", "id");

    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&[COMPUTED_WHO]);
}

#[test]
fn normalizing_an_address_is_not_a_change_of_lineage() {
    let shop = Repurposed::new(READABLE_EMAIL, APPENDED_WHO);
    shop.change("lower(trim(email))", "email");

    shop.erase(ANN).exits(0);

    assert_eq!(column(&shop.space, "out/who", "who"), ["zed@example.com"]);
}

#[test]
fn a_computed_value_is_deleted_with_a_row_that_has_the_key() {
    let shop = Repurposed::new(&format!("{READABLE_EMAIL}\n  id  int64"), APPENDED_WHO);
    shop.change("id, md5(email)", "id, email");

    shop.erase("Customer.id=7").exits(0);

    assert_eq!(column(&shop.space, "out/who", "id"), ["8"]);
}

#[test]
fn computed_values_in_rows_from_before_the_key_are_reported() {
    let with_key = format!("{READABLE_EMAIL}\n  id  int64");
    let without_key = (READABLE_EMAIL, "md5(email)");
    let null_key = (with_key.as_str(), "cast(null as bigint) as id, md5(email)");

    for ((rules, before), after, flags) in [
        (without_key, "id, email", &[][..]),
        (without_key, "id, md5(email)", &[][..]),
        (without_key, "id, email", &["--adopt"][..]),
        (null_key, "id, md5(email)", &[][..]),
    ] {
        let shop = Repurposed::new(rules, APPENDED_WHO);
        shop.load(before, ANN_ROW, &[]);
        shop.space
            .replace("contracts/who.contract", rules, &with_key);
        shop.load(after, ZED_ROW, flags);

        shop.erase("Customer.id=7")
            .exits(1)
            .stdout_has(&[COMPUTED_WHO]);
    }
}

#[test]
fn computed_values_in_old_versions_are_only_reported_if_those_lack_the_key() {
    let with_key = format!("{READABLE_EMAIL}\n  id  int64");

    for (rules, before, code) in [
        (with_key.as_str(), "id, md5(email)", 0),
        (READABLE_EMAIL, "md5(email)", 1),
    ] {
        let shop = Repurposed::new(rules, OVERWRITTEN_WHO);
        shop.load(before, ANN_ROW, &[]);
        shop.space
            .replace("contracts/who.contract", rules, &with_key);
        shop.load("id, email", ZED_ROW, &[]);

        shop.erase("Customer.id=7").exits(code);
    }
}

#[test]
fn a_second_writer_is_reported_if_it_writes_computed_values_without_the_key() {
    for (fields, code) in [("md5(email)", 1), ("'nobody'", 0)] {
        let scenarios = format!(
            r#"{APPENDED_WHO}

Scenario: Second
  @source(type=csv, path="in/customers.csv", contract=Customer) as again
  @do select cast(null as bigint) as id, {fields} as who from again
  {APPENDED_WHO}"#
        );
        let shop = Repurposed::new(&format!("{READABLE_EMAIL}\n  id  int64"), &scenarios);
        shop.change("id, md5(email)", "id, md5(email)");

        shop.erase("Customer.id=7").exits(code);
    }
}

#[test]
fn a_former_name_in_a_reader_does_not_make_another_column_an_identifier() {
    let scenarios = r#"@sink(type=csv, path="out/who.csv", contract=Who)

Scenario: Copy
  @source(type=csv, path="out/who.csv", contract=Buyer) as buyers
  @sink(type=csv, path="out/buyers.csv", contract=Purchase)

Scenario: Ages
  @source(type=csv, path="in/customers.csv", contract=Customer) as people
  @do select age from people
  @sink(type=csv, path="out/ages.csv")"#;
    let shop = Repurposed::new("int64\n  buyer  int64", scenarios);
    shop.space.write(
        "contracts/buyer.contract",
        "Contract: Buyer\n  @renamed_from(who, to=buyer, until=2999-01-01)\n  buyer  int64\n\n\
         Contract: Purchase\n  @references(buyer, Customer.id, on_fail=warn)\n  buyer  int64\n",
    );
    shop.load("id as buyer, age", ANN_ROW, &[]);

    // Ann is 40 years old.
    shop.erase("Customer.id=40").exits(0);

    assert_eq!(shop.space.text("out/ages.csv"), "age\n40\n");
}

#[test]
fn a_digest_of_an_address_cannot_be_confirmed() {
    let shop = Repurposed::new(READABLE_EMAIL, APPENDED_WHO);
    shop.change("md5(email)", "email");

    shop.erase_confirmed(ANN, "out/who").exits(1);
}

#[test]
fn lineage_follows_a_reader_that_renames_a_column_or_reads_it_by_position() {
    let rename = "@renamed_from(who, to=buyer, until=2999-01-01)";
    for (options, tag) in [("", rename), (", header=false", "")] {
        let scenarios = format!(
            r#"@sink(type=csv, path="out/who.csv", contract=Who{options})

Scenario: Copy
  @source(type=csv, path="out/who.csv", contract=Buyer{options}) as buyers
  @sink(type=delta, path="out/buyers", mode=append)"#
        );
        let shop = Repurposed::new("int64", &scenarios);
        let contract = format!("Contract: Buyer\n  {tag}\n  buyer  int64\n");
        shop.space.write("contracts/buyer.contract", contract);
        shop.change("id", "id");

        shop.erase("Customer.id=7").exits(0);

        assert_eq!(column(&shop.space, "out/buyers", "buyer"), ["8"]);
    }
}

#[test]
fn a_removed_reference_still_links_the_stored_rows() {
    let reference = "@references(who, Customer.id, on_fail=warn)";
    let shop = Repurposed::new(&format!("int64\n  {reference}"), APPENDED_WHO);
    shop.load("age - 33", ANN_ROW, &[]);

    shop.space.replace("contracts/who.contract", reference, "");
    shop.load("age", ZED_ROW, &[]);

    shop.erase("Customer.id=7").exits(1).stdout_has(&[IN_WHO]);
}

#[test]
fn a_row_is_deleted_if_an_unchanged_column_matches_too() {
    let shop = Repurposed::new("int64\n  id  int64", APPENDED_WHO);
    shop.change("id, age", "id, id");
    shop.set_customers("9,eve@example.com,50,");

    shop.erase("Customer.id=8").exits(0);

    assert_eq!(column(&shop.space, "out/who", "id"), ["7"]);
}

#[test]
fn shared_rows_in_old_versions_are_reported_until_they_are_vacuumed() {
    let shop = Repurposed::new("int64\n  id  int64", OVERWRITTEN_WHO);
    shop.load("id, invited_by", "8,zed@example.com,50,7", &[]);
    shop.load("id, invited_by", ZED_ROW, &[]);

    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&["runi table vacuum out/who --keep 0s"]);

    shop.space.runi(&VACUUM_WHO).exits(0);
    shop.erase("Customer.id=7").exits(0);
}

#[test]
fn the_lineage_of_a_version_that_a_restore_has_undone_is_searched() {
    let shop = Repurposed::new("int64", OVERWRITTEN_WHO);
    shop.change("age", "id");
    shop.set_customers(ANN_ROW);

    let restore = ["table", "restore", "out/who", "--to", "0", "--yes"];
    shop.space.runi(&restore).exits(0);
    shop.fill_from("age");

    shop.erase("Customer.id=8").exits(1).stdout_has(&[IN_WHO]);
}

#[test]
fn a_downstream_table_inherits_the_former_lineage_of_an_overwritten_file() {
    let scenarios = r#"@sink(type=csv, path="out/who.csv", contract=Who)

Scenario: Copy
  @source(type=csv, path="out/who.csv", contract=Who) as copied
  @sink(type=sqlite, path="shop.db", table=copied, contract=Copied, mode=append)"#;
    let shop = Repurposed::new("int64", scenarios);
    shop.change("id", "age");

    shop.erase("Customer.id=7").exits(1).stdout_has(&[IN_WHO]);
}

#[test]
fn the_former_lineage_of_a_table_applies_until_its_old_versions_are_vacuumed() {
    let shop = Repurposed::new("int64", OVERWRITTEN_WHO);
    shop.change("id", "age");

    shop.erase("Customer.id=7").exits(1).stdout_has(&[IN_WHO]);

    shop.space.runi(&VACUUM_WHO).exits(0);
    // Zed is 50 years old.
    shop.erase("Customer.id=50").exits(0);
}

#[test]
fn an_output_is_searched_after_its_scenario_has_stopped_reading_the_subject() {
    let file = r#"@sink(type=csv, path="out/who.csv", contract=Who)"#;
    for (sink, state) in [(APPENDED_WHO, STATE_OF_WHO), (file, "out/_runi")] {
        assert_searched_after_switching_sources(sink, state);
    }
}

fn assert_searched_after_switching_sources(sink: &str, state: &str) {
    let shop = Repurposed::new("int64", sink);
    shop.load("id", ANN_ROW, &[]);
    shop.set_customers(ZED_ROW);

    let feature = format!(
        r#"Feature: Shop

Scenario: Customers
  @source(type=csv, path="in/customers.csv", contract=Customer) as customers
  @sink(type=csv, path="out/customers.csv", contract=Readable)

Scenario: Load
  @source(type=csv, path="in/stores.csv", contract=Copied) as stores
  {sink}
"#
    );
    shop.space.write("features/shop.dsl", feature);

    shop.erase("Customer.id=7").exits(1).stdout_has(&[IN_WHO]);

    std::fs::remove_dir_all(shop.space.path(state)).unwrap();
    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&["its state is missing or damaged"]);
}

#[test]
fn a_renamed_field_keeps_its_lineage() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.change("id", "id");

    let rename = "@renamed_from(id, to=number, until=2999-01-01)";
    shop.space.write(
        "contracts/shop.contract",
        format!("Contract: Customer\n  @key(number)\n  {rename}\n  number  int64  @required\n"),
    );
    shop.fill_from("number");

    shop.erase("Customer.number=7").exits(0);
    assert_eq!(column(&shop.space, "out/who", "who"), ["8"]);
}

#[test]
fn the_keys_of_another_contract_must_be_confirmed() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.change("id", "id");
    for file in ["contracts/shop.contract", "features/shop.dsl"] {
        let text = shop.space.text(file).replace("Customer", "Client");
        shop.space.write(file, text);
    }

    shop.erase("Client.id=7").exits(1);
    assert_eq!(column(&shop.space, "out/who", "who"), ["7", "8"]);

    shop.erase_confirmed("Client.id=7", "./out/").exits(0);
    assert_eq!(column(&shop.space, "out/who", "who"), ["8"]);
}

#[test]
fn the_condition_of_an_assignment_is_not_a_former_origin() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    let query = "@do select FIELD as who from customers";
    let steps = "@step(name=Copy)\n    @do who = id\n  @step(name=Again)\n    @when age > 45\n    @do who = id";
    let shop = Repurposed {
        feature: shop.feature.replace(query, steps),
        ..shop
    };
    shop.change("id", "id");

    shop.erase("Customer.id=7").exits(0);

    assert_eq!(column(&shop.space, "out/who", "who"), ["8"]);
}

#[test]
fn a_quarantined_record_is_searched_for_the_former_identifier_of_its_column() {
    let sink = r#"@sink(type=csv, path="out/who.csv", contract=Who)"#;
    let shop = Repurposed::new("int64  @range(min=8)", sink);
    shop.load("id", &format!("{ANN_ROW}\n{ZED_ROW}"), &[]);
    shop.load("age", ZED_ROW, &[]);

    shop.erase("Customer.id=7")
        .exits(1)
        .stdout_has(&[".runi/quarantine/load/*.jsonl"]);
    shop.erase("Customer.id=9").exits(0);
}

#[test]
fn a_quarantined_hash_of_the_address_is_reported_after_its_column_has_changed() {
    let scenarios = r#"@sink(type=csv, path="out/who.csv", contract=Who)

Scenario: Check
  @source(type=csv, path="out/who.csv", contract=Loose) as hashed
  Then it is short: `length(who) < 5`
  @sink(type=csv, path="out/short.csv")"#;
    let shop = Repurposed::new("string  @mask(hash)\n  id  int64", scenarios);
    shop.space.write(
        "contracts/loose.contract",
        "Contract: Loose\n  who  string\n  id  int64\n",
    );
    shop.change("id, email", "id, cast(age as string)");

    let erase = ["privacy", "erase", ANN, "--format", "json"];
    assert_unmatchable(shop.space.runi(&erase), ".runi/quarantine/check/*.jsonl");
}

const STATE_OF_WHO: &str = "out/who/_delta_log/_runi";

#[test]
fn rows_whose_state_was_lost_are_reported_until_they_are_reloaded_and_vacuumed() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.change("id", "age");
    std::fs::remove_dir_all(shop.space.path(STATE_OF_WHO)).unwrap();
    let assert_reported = |problem: &str| {
        shop.erase("Customer.id=7").exits(1).stdout_has(&[problem]);
        shop.erase_confirmed("Customer.id=7", "out/who").exits(0);
    };

    assert_reported("its state is missing or damaged");

    shop.load("age", ZED_ROW, &["--adopt"]);
    assert_reported("some rows predate a lost state");

    shop.load("age", ZED_ROW, &["--full-refresh", "--yes"]);
    assert_reported("earlier versions predate a lost state");

    shop.space.runi(&VACUUM_WHO).exits(0);
    shop.erase("Customer.id=7").exits(0);
}

#[test]
fn an_overwrite_after_a_lost_state_only_leaves_doubts_about_old_versions() {
    let file = r#"@sink(type=csv, path="out/who.csv", contract=Who)"#;

    for (sink, state, code) in [(OVERWRITTEN_WHO, STATE_OF_WHO, 1), (file, "out/_runi", 0)] {
        let shop = Repurposed::new("int64", sink);
        shop.load("id", ANN_ROW, &[]);
        std::fs::remove_dir_all(shop.space.path(state)).unwrap();
        shop.fill_from("age");
        shop.set_customers(ZED_ROW);
        shop.erase("Customer.id=7").exits(1);

        shop.load("age", ZED_ROW, &[]);
        shop.erase("Customer.id=7").exits(code);
    }
}

#[test]
fn a_downstream_table_inherits_that_a_state_was_lost() {
    let scenarios = format!(
        r#"{APPENDED_WHO}

Scenario: Copy
  @source(type=delta, path="out/who", contract=Who) as copied
  @do select who + 1 as who from copied
  @sink(type=sqlite, path="shop.db", table=copied, contract=Copied)"#
    );
    let shop = Repurposed::new("int64", &scenarios);
    shop.load("age", ANN_ROW, &[]);
    std::fs::remove_dir_all(shop.space.path(STATE_OF_WHO)).unwrap();
    shop.load("id", ZED_ROW, &["--adopt"]);

    shop.erase_confirmed("Customer.id=9", "out/who")
        .exits(1)
        .stdout_has(&["some rows predate a lost state"]);
}

#[test]
fn an_output_that_was_never_loaded_needs_no_state() {
    let shop = Repurposed::new("int64", APPENDED_WHO);
    shop.fill_from("id");
    shop.set_customers(ZED_ROW);

    shop.erase("Customer.id=7").exits(0);
}

#[test]
fn the_mask_key_of_adopted_rows_stays_unknown() {
    let shop = Repurposed::new("string  @mask(hash)", APPENDED_WHO);
    shop.load("lower(email)", ANN_ROW, &[]);
    for lost in [".runi", STATE_OF_WHO] {
        std::fs::remove_dir_all(shop.space.path(lost)).unwrap();
    }
    shop.load("lower(email)", ZED_ROW, &["--adopt"]);

    shop.erase_confirmed(ANN, "out/who")
        .exits(1)
        .stdout_has(&["may have been hashed with another mask key"]);
}

#[test]
fn stored_rows_are_not_masked_with_a_second_key() {
    let shop = Repurposed::new("string  @mask(hash)\n  label  string", APPENDED_WHO);
    shop.load("'a' as label, lower(email)", ANN_ROW, &[]);
    std::fs::remove_dir_all(shop.space.path(".runi/secrets")).unwrap();
    shop.space.replace(
        "contracts/who.contract",
        "label  string",
        "label  string  @mask(hash)",
    );

    let masked = shop.space.runi(&["table", "mask", "load", "--yes"]);

    assert_ne!(masked.code, Some(0));
    masked.stderr_has(&["`who` were masked with a different key"]);
    assert_eq!(column(&shop.space, "out/who", "label"), ["a"]);
}
