//! `runi show`: the rows of one step.

use crate::support::Space;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use serde_json::json;

fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/order.contract",
        "Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n\n  id      int64   @required\n  amount  int64   @required @range(min=0)\n  email   string  @pii(email) @access(support)\n",
    );
    let scenario = |name: &str| {
        format!(
            "Scenario: {name}\n  @source(type=csv, path=\"orders.csv\", contract=Order) as orders\n  @step(name=Large)\n    @do  keep where amount > 5\n  @step(name=Sum)\n    @do  select sum(amount) as total from Large\n  @sink(type=csv, path=\"out/{name}.csv\")\n"
        )
    };
    space.write(
        "features/shop.dsl",
        format!(
            "Feature: Shop\n\n{}\n{}",
            scenario("a"),
            scenario("b").replace("Sum", "Total")
        ),
    );
    space.write(
        "orders.csv",
        "id,amount,email\n1,7,a@b.co\n2,3,\n3,9,\n4,-1,c@d.ee\n",
    );
    space
}

#[test]
fn a_step_shows_its_rows_without_sensitive_values() {
    let space = space();
    let done = space.runi(&["show", "a.Large", "--format", "json"]);
    assert_eq!(done.code, Some(0), "{}", done.stderr);
    assert_eq!(
        done.json(),
        json!([{ "id": 1, "amount": 7, "email": "***" }, { "id": 3, "amount": 9, "email": "***" }])
    );
    let done = space.runi(&["show", "a.orders", "--limit", "1"]);
    assert_eq!(
        (
            done.stdout.lines().count(),
            done.stderr.contains("the output ends after 1 row;")
        ),
        (2, true),
        "{}{}",
        done.stdout,
        done.stderr
    );
    assert_eq!(
        space.runi(&["show", "Sum", "--format", "json"]).json(),
        json!([{ "total": 16 }])
    );
    assert!(!space.exists("out") && !space.exists(".runi/runs"));
}

#[test]
fn an_output_is_read_with_its_types_and_without_sensitive_values() {
    let space = space();
    let sinks = "@sink(type=csv, path=\"out/all.csv\", contract=Order)\n  @sink(type=json, path=\"out/bad.jsonl\", on=invalid, name=bad)";
    let source = "@source(type=csv, path=\"orders.csv\", contract=Order)";
    space.write(
        "features/shop.dsl",
        format!("Feature: Shop\n\nScenario: a\n  {source}\n  {sinks}\n"),
    );
    space.write("out/all.csv", "id,amount,email\n1,1,a@b.co\n");
    space
        .runi(&["show", "order", "--output"])
        .exits(1)
        .stderr_has(&["E0868"]);

    space.runi(&["run"]).exits(0);
    space.write(
        "out/all.csv",
        (0..30).fold("id,amount,email\n".to_owned(), |rows, id| {
            format!("{rows}{id},1,a@b.co\n")
        }),
    );
    let done = space
        .command(&["show", "order", "--output", "--all", "--format", "arrow"])
        .output()
        .unwrap();
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    let rows = arrow::ipc::reader::FileReader::try_new(std::io::Cursor::new(done.stdout), None)
        .unwrap()
        .next()
        .unwrap()
        .unwrap();
    assert_eq!(
        rows["id"].as_primitive::<Int64Type>().values().to_vec(),
        (0..30).collect::<Vec<i64>>()
    );
    assert!(
        rows["email"]
            .as_string::<i32>()
            .iter()
            .all(|email| email == Some("***"))
    );
    space.runi(&["show", "order"]).exits(0);
    space
        .runi(&["show", "bad", "--output"])
        .exits(2)
        .stderr_has(&["is a quarantine"]);
    space
        .runi(&["show", "bad"])
        .exits(2)
        .stderr_has(&["is a quarantine"]);
    space.write("out/all.csv", "id,amount,email\n1,1,a@b.co,more\n2,1,\n");
    space
        .runi(&["show", "order", "--output"])
        .exits(1)
        .stderr_has(&["has malformed records"]);
    space.write("out/all.csv", "1,a@b.co,a@b.co\n");
    let done = space.runi(&["show", "order", "--output"]).exits(1);
    assert!(!done.stderr.contains("a@b.co"), "{}", done.stderr);
}

#[test]
fn a_sink_that_names_a_sensitive_source_does_not_reveal_it() {
    let space = space();
    space.write(
        "contracts/open.contract",
        "Contract: Open\n  @version(1.0.0)\n  @owner(shop)\n  id string\n  email string\n",
    );
    space.write("open.csv", "id,email\n");
    let shown = |arguments: &str| {
        let source = "@source(type=csv, path=\"open.csv\", contract=Open)";
        let sinks = format!(
            "@sink(type=csv, path=\"out/open.csv\")\n  @sink(type=csv, path=\"orders.csv\", name=peek{arguments})"
        );
        space.write(
            "features/peek.dsl",
            format!("Feature: Peek\n\nScenario: peek\n  {source}\n  {sinks}\n"),
        );
        space
            .runi(&["show", "peek.peek", "--output", "--format", "json"])
            .exits(0)
            .array()
            .swap_remove(0)
    };
    assert_eq!(shown(""), json!({ "id": "1", "email": "***" }));
    // In another layout, any column can get the addresses.
    space.write("orders.csv", "id;email\na@b.co;1\n");
    assert_eq!(
        shown(", delimiter=\";\""),
        json!({ "id": "***", "email": "***" })
    );
}

#[test]
fn an_unclear_name_is_a_usage_error() {
    let space = space();
    for (step, message) in [
        ("Large", "write `a.Large` or `b.Large`"),
        ("Lagre", "did you mean `Large`?"),
    ] {
        let done = space.runi(&["show", step]);
        assert_eq!(done.code, Some(2));
        assert!(done.stderr.contains(message), "{}", done.stderr);
    }
}

#[test]
fn invalid_rows_are_not_left_in_the_workspace() {
    let space = space();

    space.runi(&["show", "a.Large"]).exits(0);

    assert!(!space.exists(".runi/quarantine"));
}

#[test]
fn an_output_is_shown_without_a_column_that_was_added_since_its_run() {
    let space = space();
    let feature = space.text("features/shop.dsl");
    let feature = feature.replace(
        "@sink(type=csv, path=\"out/a",
        "@sink(name=sums, type=csv, path=\"out/a",
    );
    space.write("features/shop.dsl", &feature);
    space.runi(&["run", "a"]).exits(0);

    let widened = feature.replace("as total", "as total, count(*) as n");
    space.write("features/shop.dsl", widened);

    let shown = space.runi(&["show", "sums", "--output", "--format", "json"]);
    assert_eq!(shown.exits(0).json(), json!([{ "total": 16 }]));
}
