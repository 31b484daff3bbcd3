//! `runi replay`.

use crate::support::Space;
use serde_json::Value;

const CONTRACT: &str = "Contract: Order
  @version(1.0.0)
  @owner(shop)
  @key(id)

  id      int64   @required
  email   string  @pii(email) @access(support)
  amount  int64   @range(min=0, max=100)
";

const NEW_FILES: &str = r#"Feature: Shop

Scenario: Load
  @source(type=csv, path="in/*.csv", contract=Order, since=last) as orders
  @step(name=Lower)
    @do   email = lower(email)
  @sink(type=delta, path="out/orders", contract=Order, mode=append)
  @sink(type=delta, path="out/invalid", on=invalid, mode=append)
"#;

fn shop(feature: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/order.contract", CONTRACT);
    space.write("features/shop.dsl", feature);
    space.write("in/2026-01-01.csv", "id,email,amount\n1,a@x.org,1\n2,\"B,\"\"b@x.org\",two\n3,,300\n4,d@x.org,4\n4,e@x.org,5\n6,f\n");
    space
}

fn orders(space: &Space) -> Vec<String> {
    let line = |row: &crate::support::Row| {
        ["id", "email", "amount"]
            .map(|name| row[name].clone().unwrap_or_default())
            .join(" ")
    };
    let mut lines: Vec<String> = space.table("out/orders").iter().map(line).collect();
    lines.sort();
    lines
}

fn waiting(space: &Space) -> Vec<Value> {
    space
        .runi(&["replay", "load", "--format", "json"])
        .exits(0)
        .json()["waiting"]
        .as_array()
        .unwrap()
        .clone()
}

#[test]
fn rows_that_are_quarantined_after_a_select_are_counted() {
    let step = "  @step(name=Totals)\n    @then \"is small\": total < 2\n    \
        @do select name, sum(id) as total from rows group by name\n\n  Then all";
    let space = Space::rows_with("id,name\n1,a\n2,b\nx,c\n", &[("  Then all", step)]);

    for _ in 0..2 {
        space.runi(&["run", "--force"]).exits(0);
        space.runi(&["replay", "copy-rows"]).exits(0).stderr_has(&[
            "1 record in the quarantine",
            "1 more quarantined row cannot be replayed",
        ]);
    }
}

#[test]
fn mended_records_arrive_once_with_their_hidden_cells() {
    let space = shop(NEW_FILES);
    space.runi(&["run"]).exits(0);
    space
        .runi(&["replay", "load", "--export", "corrected.jsonl"])
        .exits(0);
    assert!(!space.text("corrected.jsonl").contains("x.org"));
    space
        .runi(&["replay", "load", "--export", "corrected.jsonl"])
        .exits(2);
    space.replace("corrected.jsonl", "\"amount\":\"two\"", "\"amount\":2");
    space.replace(
        "corrected.jsonl",
        "\"amount\":\"300\"",
        "\"amount\":\"301\"",
    );
    let replay = ["replay", "load", "--from", "corrected.jsonl"];
    space
        .runi(&replay)
        .exits(1)
        .stdout_has(&["replay"])
        .stderr_has(&[
            "has the key of another record",
            "could not be split into cells",
        ]);
    assert_eq!(orders(&space), ["1 a@x.org 1", "2 b,\"b@x.org 2"]);
    space
        .runi(&["runs"])
        .exits(0)
        .stdout_has(&["succeeded (replay)"]);
    assert_eq!(
        space.records().last().unwrap()["replayed"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    let left = waiting(&space);
    assert_eq!(left.len(), 4);
    assert!(
        left[0]["errors"][0].as_str().unwrap().contains("301")
            && left[0]["file"] == "in/2026-01-01.csv"
            && left[0]["row"] == 3,
        "{left:?}"
    );

    space
        .runi(&replay)
        .exits(1)
        .stderr_has(&["1 record already replayed"]);
    space.replace("contracts/order.contract", "max=100", "max=1000");
    space.runi(&["replay", "load", "--unchanged"]).exits(1);
    space.runi(&["replay", "load", "--unchanged"]).exits(1);
    space.write("in/2026-01-02.csv", "id,email,amount\n7,g@x.org,7\n");
    space.runi(&["run"]).exits(0);
    assert_eq!(
        orders(&space),
        ["1 a@x.org 1", "2 b,\"b@x.org 2", "3  301", "7 g@x.org 7"]
    );
}

#[test]
fn only_the_cluster_replays_its_records() {
    let space = shop(NEW_FILES);
    space.runi(&["run"]).exits(0);
    space.move_to_cluster("load");
    space.replace("contracts/order.contract", "max=100", "max=1000");
    // The cluster would not know of this replay, and add the records again.
    space
        .runi(&["replay", "load", "--unchanged"])
        .exits(1)
        .stderr_has(&["with `--cluster`"]);
    assert_eq!(orders(&space), ["1 a@x.org 1"]);
}

#[test]
fn no_other_key_than_that_of_the_cluster_masks_or_finds_rows() {
    let space = shop(NEW_FILES);
    space.replace(
        "contracts/order.contract",
        "@access(support)",
        "@mask(hash)",
    );
    space.runi(&["run"]).exits(0);
    space.move_to_cluster("load");
    space.replace("contracts/order.contract", "max=100", "max=1000");
    for command in [
        &["replay", "load", "--unchanged"][..],
        &["privacy", "erase", "Order.email=a@x.org", "--yes"],
    ] {
        let output = space.command(command).output().unwrap();
        let text = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        assert!(
            !output.status.success()
                && text.contains("`--cluster` if a cluster has")
                && !space.exists(".runi/secrets"),
            "{text}"
        );
    }
}

impl Space {
    /// Moves the state to where an agent keeps it.
    fn move_to_cluster(&self, scenario: &str) {
        std::fs::rename(self.path(".runi"), self.path("state")).unwrap();
        std::fs::create_dir_all(self.path(".runi/cluster/shop/dev")).unwrap();
        std::fs::rename(
            self.path("state"),
            self.path(&format!(".runi/cluster/shop/dev/{scenario}")),
        )
        .unwrap();
    }
}

#[test]
fn a_hidden_cell_is_not_taken_from_a_changed_source() {
    let space = shop(NEW_FILES);
    space.runi(&["run"]).exits(0);
    space
        .runi(&["replay", "load", "--export", "all.jsonl"])
        .exits(0);
    space.write(
        "one.jsonl",
        space
            .text("all.jsonl")
            .lines()
            .next()
            .unwrap()
            .replace("\"amount\":\"two\"", "\"amount\":2"),
    );
    space.replace("in/2026-01-01.csv", "B,", "C,");
    let replay = ["replay", "load", "--from", "one.jsonl"];
    space
        .runi(&replay)
        .exits(1)
        .stderr_has(&["has `***` in `email`"]);
    assert_eq!(orders(&space).len(), 1);
    space.replace("one.jsonl", "\"***\"", "\"b@x.org\"");
    space.runi(&replay).exits(0);
    assert_eq!(orders(&space), ["1 a@x.org 1", "2 b@x.org 2"]);
    space.write("one.jsonl", "\n{\"id\":\"abc\",\"record\":{}}\n");
    space.runi(&replay).exits(1).stderr_has(&["line 2"]);
}

#[test]
fn a_new_field_gets_the_cell_whose_name_was_hidden() {
    let space = shop(&NEW_FILES.replace(
        "type=csv, path=\"in/*.csv\"",
        "type=json, path=\"in/*.jsonl\"",
    ));
    space.write(
        "in/a.jsonl",
        "{\"id\":1,\"email\":null,\"amount\":300,\"country\":\"NL\"}\n",
    );
    space.runi(&["run"]).exits(0);
    space.replace(
        "contracts/order.contract",
        "max=100)",
        "max=1000)\n  country  string",
    );
    space.runi(&["replay", "load", "--unchanged"]).exits(0);
    assert_eq!(
        space.table("out/orders")[0]["country"].as_deref(),
        Some("NL")
    );
}

#[test]
fn a_day_stays_done_and_keeps_its_quarantine() {
    let by_day = "Feature: Shop\n\nScenario: Load\n  @source(type=csv, path=\"in/${start}.csv\", contract=Order) as orders\n  @interval(day)\n  \
                  @sink(type=delta, path=\"out/orders\", contract=Order, mode=merge)\n  @sink(type=csv, path=\"out/invalid-${start}.csv\", on=invalid)\n";
    let space = shop(by_day);
    let day = [
        "run",
        "--start",
        "2026-01-01",
        "--end",
        "2026-01-01",
        "--format",
        "json",
    ];
    space.runi(&day).exits(0);
    let quarantine = space.text("out/invalid-2026-01-01.csv");
    space.replace("contracts/order.contract", "max=100", "max=1000");
    space.runi(&["replay", "load", "--unchanged"]).exits(1);
    assert_eq!(orders(&space), ["1 a@x.org 1", "3  300"]);
    assert_eq!(
        (
            space.text("out/invalid-2026-01-01.csv"),
            waiting(&space).len()
        ),
        (quarantine, 4)
    );

    // The changed contract makes the day stale, but the replay does not.
    space.replace("contracts/order.contract", "max=1000", "max=100");
    assert!(space.runi(&day).exits(0).runs().is_empty());

    space.replace("features/shop.dsl", "mode=merge", "mode=append");
    space
        .runi(&["replay", "load", "--unchanged"])
        .exits(1)
        .stderr_has(&["would get them twice", "--force"]);
}

#[test]
fn overwritten_sinks_and_aggregates_are_rejected() {
    let space = Space::orders();
    space.runi(&["run"]).exits(0);
    let before = space.contents("out");
    space
        .runi(&["replay", "clean-orders", "--unchanged"])
        .exits(1)
        .stderr_has(&["would replace the other rows", "`runi run clean-orders`"]);
    assert_eq!(space.contents("out"), before);

    let space = shop(&NEW_FILES.replace(
        "email = lower(email)",
        "select id, email, sum(amount) as amount from orders group by id, email",
    ));
    space
        .runi(&["replay", "load", "--unchanged"])
        .exits(1)
        .stderr_has(&["`Lower` is a `select`"]);
}

#[test]
fn a_hidden_value_in_a_path_has_to_be_written_into_the_record() {
    let space = shop(&NEW_FILES.replace("in/*.csv", "parts/*/*.csv"));
    space.write("parts/email=ann@x.org/a.csv", "id,amount\n1,1\n2,300\n");
    space.runi(&["run"]).exits(0);
    space.replace("contracts/order.contract", "max=100", "max=1000");
    space
        .runi(&["replay", "load", "--unchanged"])
        .exits(1)
        .stderr_has(&["has `***` in `email`"]);
    let record = serde_json::json!({ "id": waiting(&space)[0]["id"], "record": { "id": 2, "email": "ann@x.org", "amount": 300 } });
    space.write("one.jsonl", record.to_string());
    space
        .runi(&["replay", "load", "--from", "one.jsonl"])
        .exits(0);
    assert_eq!(orders(&space), ["1 ann@x.org 1", "2 ann@x.org 300"]);
}

#[test]
fn a_record_whose_file_was_read_again_is_rejected() {
    let space = shop(NEW_FILES);
    space.write("in/2026-01-01.csv", "id,email,amount\n1,,300\n");
    space.write("in/2026-01-02.csv", "id,email,amount\n2,,300\n");
    space.runi(&["run"]).exits(0);
    space.replace("in/2026-01-02.csv", "300\n", "300\n3,,30\n");
    space.runi(&["run"]).exits(0);
    space.replace("contracts/order.contract", "max=100", "max=1000");
    space
        .runi(&["replay", "load", "--unchanged"])
        .exits(1)
        .stderr_has(&["has read `in/2026-01-02.csv` again"]);
    assert_eq!(orders(&space), ["1  300", "3  30"]);
}

#[test]
fn a_deleted_row_does_not_come_back() {
    let space = shop(&NEW_FILES.replace(
        "contract=Order, mode=append",
        "contract=Order, mode=merge, delete=\"amount = 0\"",
    ));
    space.write("in/2026-01-01.csv", "id,email,amount\n1,,1\n2,,300\n");
    space.replace(
        "contracts/order.contract",
        "@key(id)",
        "@key(id, duplicates=keep_last, order=amount)",
    );
    space.replace("contracts/order.contract", "@range", "@required @range");
    space.runi(&["run"]).exits(0);
    space.write("in/2026-01-02.csv", "id,email,amount\n2,,0\n");
    space.runi(&["run"]).exits(0);
    space.replace("contracts/order.contract", "max=100", "max=1000");
    space
        .runi(&["replay", "load", "--unchanged"])
        .exits(1)
        .stderr_has(&["could bring back a deleted one"]);
    assert_eq!(orders(&space), ["1  1"]);
}

#[cfg(unix)]
#[test]
fn a_failed_export_leaves_no_file() {
    let space = shop(NEW_FILES);
    space.runi(&["run"]).exits(0);
    let args = ["replay", "load", "--export", "edit.jsonl"];

    crate::faults::run_with_file_limit(&space, 0, &args)
        .exits(4)
        .stderr_has(&["edit.jsonl"]);

    assert!(!space.exists("edit.jsonl"));
    space.runi(&args).exits(0);
}
