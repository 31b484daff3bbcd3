//! `[lineage] records = true`, and `runi lineage --row`.

use crate::support::Space;
use serde_json::{Value, json};

/// `clean` keeps the rows of its source, `named` renames their key, and `total` aggregates them.
fn shop() -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"shop\"\n\n[lineage]\nrecords = true\n",
    );
    space.write(
        "contracts/order.contract",
        "Contract: Order\n  @version(1.2.0)\n\n  id      int64\n  email   string  @pii(email) @access(support)\n  amount  int64   @range(min=0)\n  @key(id)\n",
    );
    space.write("data/a.csv", "id,email,amount\n1,ann@example.com,5\n");
    space.write(
        "data/b.csv",
        "id,email,amount\n2,bob@example.com,-1\n3,cy@example.com,0\n4,di@example.com,7\n",
    );
    space.write(
        "features/shop.dsl",
        r#"Feature: Shop

Scenario: clean
  @source(type=csv, path="data/*.csv", contract=Order) as orders
  @step(name=Paid)
    @do keep where amount > 0
  @sink(type=delta, path="out/clean", contract=Order)
  @sink(type=json, path="out/bad.jsonl", on=invalid)

Scenario: named
  @source(type=delta, path="out/clean", contract=Order) as orders
  @do select id as order_id, amount from orders order by id
  @sink(type=csv, path="out/named.csv")

Scenario: total
  @source(named) as orders
  @do select sum(amount) as amount from orders
  @sink(type=parquet, path="out/total.parquet")
"#,
    );
    space
}

fn trace(space: &Space, dataset: &str, key: &str) -> Vec<Value> {
    let args = ["lineage", dataset, "--row", key, "--format", "json"];
    space.runi(&args).exits(0).array()
}

#[test]
fn a_row_is_traced_to_its_position_in_the_source() {
    let space = shop();
    let runs = space.runi(&["run", "--format", "json"]).exits(0).runs();

    let [named, clean] = trace(&space, "named", "order_id=4").try_into().unwrap();
    let origin = |step: &Value| {
        let columns = ["run", "stage", "contract_version", "source", "source_row"];
        json!(columns.map(|column| &step["rows"][0][format!("_runi_{column}")]))
    };
    assert_eq!(
        origin(&clean),
        json!([runs[0]["run_id"], "Paid", "1.2.0", "data/b.csv", 3])
    );
    assert_eq!(
        (&clean["location"], &clean["key"]),
        (&json!("out/clean"), &json!(["id"]))
    );

    // The rows of a `select` have no position.
    assert_eq!(origin(&named)[0], runs[1]["run_id"]);
    assert!(origin(&named)[4].is_null());

    let [total] = trace(&space, "out/total.parquet", "amount=12")
        .try_into()
        .unwrap();
    assert_eq!(total["untraced"], json!(["out/named.csv"]));
    assert!(!space.text("out/bad.jsonl").contains("_runi_"));
}

#[test]
fn a_metadata_column_can_be_passed_on_but_not_assigned() {
    let space = shop();
    space.write(
        "contracts/loaded.contract",
        "Contract: Loaded\n  id int64\n  _runi_run string\n",
    );
    let check = |action: &str| {
        let source = r#"@source(type=delta, path="out/clean", contract=Loaded) as loaded"#;
        let sink = r#"@sink(type=csv, path="out/copy.csv")"#;
        space.write(
            "features/copy.dsl",
            format!("Feature: Copy\n\nScenario: copy\n  {source}\n  @do {action}\n  {sink}\n"),
        );
        space.runi(&["check"])
    };

    check("select * from loaded order by id").exits(0);
    for action in [
        "_runi_run = 'forged'",
        "_runi_run = upper(_runi_run)",
        "_runi_source = _runi_run",
        "select id, 'forged' as _runi_stage from loaded order by id",
    ] {
        let done = check(action).exits(1);
        let text = format!("{}{}", done.stdout, done.stderr);
        assert!(text.contains("is reserved"), "{action}: {text}");
    }
}

#[test]
fn a_materialized_step_changes_with_a_column_that_is_named_like_metadata() {
    let space = shop();
    space.write("contracts/id.contract", "Contract: Id\n  id int64\n");
    space.write(
        "features/latest.dsl",
        r#"Feature: Latest

Scenario: latest
  @source(type=csv, path="ids.csv", contract=Id) as ids
  @step(name=Last)
    @do select id > 0 as is_positive, max(id) as _runi_source_row from ids group by 1
  @materialize
  @step(name=Named)
    @do select _runi_source_row as id from Last
  @sink(type=csv, path="out/latest.csv", metadata=false)
"#,
    );

    // Several workers group the rows in any order, so the step is compared by the hash of its rows.
    for ids in ["id\n1\n", "id\n20\n"] {
        space.write("ids.csv", ids);
        space.runi(&["run", "latest", "--workers", "2"]).exits(0);
        assert_eq!(space.text("out/latest.csv"), ids);
    }
}

#[test]
fn a_trace_shows_no_sensitive_value() {
    let space = shop();
    space.runi(&["run"]).exits(0);

    let traced = space
        .runi(&["lineage", "named", "--row", "order_id=1"])
        .exits(0);
    assert!(!traced.stdout.contains("ann@"), "{}", traced.stdout);
    traced.stdout_has(&["data/a.csv", "email  "]);
    space
        .runi(&["lineage", "named", "--row", "order_id=2"])
        .exits(1)
        .stdout_has(&["no row has this key"]);
    space
        .runi(&["lineage", "nmed", "--row", "order_id=1"])
        .exits(2)
        .stderr_has(&["did you mean `named`"]);
}

#[test]
fn a_trace_follows_the_keys_of_equality_joins() {
    let space = shop();
    space.write("data/fees/all.csv", "id,fee\n4,111\n");
    space.write(
        "contracts/fee.contract",
        "Contract: Fee\n  id   int64\n  fee  int64\n",
    );

    for (join, is_followed) in [
        ("join fees f using (id)", true),
        ("natural join fees f", true),
        ("left join fees f on o.id = f.id", true),
        ("join fees f on o.id = f.id - 3", false),
    ] {
        space.write(
            "features/fees.dsl",
            format!(
                "Feature: Fees\n\nScenario: fees\n  \
                 @source(type=csv, path=\"data/fees/all.csv\", contract=Fee) as raw\n  \
                 @sink(type=parquet, path=\"out/fees.parquet\", contract=Fee)\n\n\
                 Scenario: joined\n  \
                 @source(type=delta, path=\"out/clean\", contract=Order) as orders\n  \
                 @source(type=parquet, path=\"out/fees.parquet\", contract=Fee) as fees\n  \
                 @do select o.id as order_id, f.fee from orders o {join}\n  \
                 @sink(type=parquet, path=\"out/joined.parquet\")\n"
            ),
        );
        space.runi(&["run"]).exits(0);

        let key = if is_followed {
            "order_id=4"
        } else {
            "order_id=1"
        };
        let steps = trace(&space, "joined", key);
        let has_fees = steps.iter().any(|it| it["location"] == "out/fees.parquet");
        assert_eq!(has_fees, is_followed, "{join}");
        assert_eq!(steps[0]["untraced"] == json!([]), is_followed, "{join}");
    }
}

#[test]
fn upstream_matches_are_not_presented_as_the_origin() {
    let space = shop();
    space.runi(&["run"]).exits(0);

    let [named, clean] = trace(&space, "named", "order_id=4").try_into().unwrap();
    assert_eq!(named["may_not_have_contributed"], false);
    assert_eq!(clean["may_not_have_contributed"], true);
    space
        .runi(&["lineage", "named", "--row", "order_id=4"])
        .exits(0)
        .stdout_has(&["they may not have contributed"]);
}

#[test]
fn a_missing_row_suggests_where_to_look() {
    let space = shop();
    space.runi(&["run"]).exits(0);

    space
        .runi(&["lineage", "out/clean", "--row", "id=2"])
        .exits(1)
        .stderr_has(&["quarantine `out/bad.jsonl`", "`runi replay clean`"]);
    space
        .runi(&["lineage", "out/clean", "--row", "_runi_stage=Paid,id=4"])
        .exits(1)
        .stderr_has(&["repeat `--row`"]);
}

#[test]
fn a_masked_key_is_not_reported_as_absent() {
    let space = shop();
    space.replace(
        "contracts/order.contract",
        "@access(support)",
        "@mask(redact)",
    );
    space.runi(&["run", "clean"]).exits(0);

    space
        .runi(&["lineage", "clean", "--row", "email=ann@example.com"])
        .exits(1)
        .stderr_has(&["`email` is masked"]);
}

#[test]
fn the_source_column_hides_a_sensitive_file_name() {
    let space = shop();
    space.replace(
        "contracts/order.contract",
        "  @key(id)",
        "  file    string  @pii(name) @access(support)\n  @key(id)",
    );
    space.replace(
        "features/shop.dsl",
        "*.csv\", contract=Order",
        "*.csv\", filename=file, contract=Order",
    );
    space.write(
        "data/ann-smith.csv",
        "id,email,amount\n9,ann@example.com,5\n",
    );
    space.runi(&["run", "clean"]).exits(0);

    let [clean] = trace(&space, "out/clean", "id=9").try_into().unwrap();
    assert!(!clean.to_string().contains("smith"), "{clean}");
    assert_eq!(clean["rows"][0]["_runi_source_row"], 1);
}

#[test]
fn the_same_rows_from_another_run_are_no_new_batch() {
    let space = shop();
    let log = "\nScenario: log\n  @source(named) as orders\n  @sink(type=delta, path=\"out/log\", mode=append)\n\n\
               Scenario: count\n  @source(log) as orders\n  @do select count(*) as n from orders\n  \
               @sink(type=csv, path=\"out/count.csv\", metadata=false)\n";
    space.write("features/log.dsl", format!("Feature: Log\n{log}"));
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/count.csv"), "n\n2\n");

    // The step `Paid` drops this row.
    space.write("data/c.csv", "id,email,amount\n5,ed@example.com,0\n");
    space.runi(&["run"]).exits(0);
    space.runi(&["run", "--force"]).exits(0);
    assert_eq!(space.text("out/count.csv"), "n\n2\n");

    for (from, to) in [("true", "false"), ("false", "true")] {
        space.replace("Runi.toml", from, to);
        space.runi(&["run"]).exits(0);
        assert_eq!(space.text("out/count.csv"), "n\n2\n");
    }

    space.write("data/c.csv", "id,email,amount\n5,ed@example.com,1\n");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/count.csv"), "n\n5\n");
}

#[test]
fn a_trace_says_when_it_follows_only_a_part_of_the_key() {
    let space = shop();
    space.replace(
        "features/shop.dsl",
        "order_id, amount from",
        "order_id, 2 * amount as amount from",
    );
    space.runi(&["run"]).exits(0);

    let key = ["--row", "order_id=4", "--row", "amount=14"];
    let traced = space.runi(&[&["lineage", "named"], &key[..]].concat());
    traced.exits(0).stdout_has(&["only a part of the key"]);
}

#[test]
fn a_missing_upstream_dataset_does_not_hide_the_rest_of_a_trace() {
    let space = shop();
    space.runi(&["run"]).exits(0);
    std::fs::remove_dir_all(space.path("out/clean")).unwrap();

    space
        .runi(&["lineage", "named", "--row", "order_id=4"])
        .exits(4)
        .stdout_has(&["out/named.csv"])
        .stderr_has(&["`out/clean` is missing from the trace"]);
}

/// A scenario with this `body` has loaded one row. Then `records` is switched on, and another row
/// replaces it in the source.
fn switched_on(body: &str) -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"shop\"\n\n[lineage]\nrecords = false\n",
    );
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  id          int64  @required\n  valid_from  date   @required\n",
    );
    space.write(
        "features/copy.dsl",
        format!("Feature: Copy\n\nScenario: copy\n  {body}\n"),
    );
    space.write("data/a.csv", "id,valid_from\n1,2026-01-01\n");
    space.runi(&["run"]).exits(0);

    space.replace("Runi.toml", "false", "true");
    std::fs::remove_file(space.path("data/a.csv")).unwrap();
    space.write("data/b.csv", "id,valid_from\n2,2026-01-02\n");
    space
}

#[test]
fn a_switch_does_not_mix_the_columns_of_partitions() {
    let space = switched_on(
        "@source(type=csv, path=\"data/*.csv\", contract=Row) as rows\n  \
         @sink(type=csv, path=\"out/rows\", partition=id, mode=replace)",
    );
    space.runi(&["run"]).exits(1).stderr_has(&["E0840"]);
    assert!(!space.exists("out/rows/id=2"));

    space.runi(&["run", "copy", "--adopt"]).exits(0);
    space.runi(&["run", "--force"]).exits(0);
    assert!(space.exists("out/rows/id=1") && space.exists("out/rows/id=2"));

    space.replace("Runi.toml", "true", "false");
    space.runi(&["run"]).exits(1).stderr_has(&["E0840"]);
    space
        .runi(&["run", "copy", "--full-refresh", "--yes"])
        .exits(0);
    space.runi(&["run", "--force"]).exits(0);
}

#[test]
fn a_switch_suggests_to_keep_a_history() {
    let space = switched_on(
        "@source(type=csv, path=\"data/*.csv\", contract=Row, since=last) as rows\n  \
         @sink(type=delta, path=\"out/rows\", mode=history, key=id)",
    );
    space
        .runi(&["run"])
        .exits(0)
        .stdout_has(&["has loaded; accept it with `--adopt`, or give up its history"]);
}
