//! The health of datasets without a cluster, in `runi ls` and on the dashboard.

use crate::support::Space;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::zone::Zone;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The date that is this many days before yesterday. Yesterday does not change during a test.
pub fn day(before: u16) -> String {
    thread_local! {
        static YESTERDAY: Interval = IntervalUnit::Day.last_complete(safe_now(), Zone::default());
    }
    YESTERDAY.with(|yesterday| yesterday.earlier_by(before).to_string())
}

/// The Unix time, after waiting for midnight if a test that starts now could run past it.
fn safe_now() -> i64 {
    const DAY_SECONDS: u64 = 86_400;
    const TEST_SECONDS: u64 = 300;
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();

    let until_midnight = DAY_SECONDS - now() % DAY_SECONDS;
    if until_midnight < TEST_SECONDS {
        std::thread::sleep(Duration::from_secs(until_midnight));
    }
    now().cast_signed()
}

/// The daily chain `load` → `clean` → `daily`, and `report`, which has no intervals. Of the last three
/// days, the one in the middle fails.
pub fn chain() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"chain\"\n");
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  day  date\n  n    int64\n",
    );
    for (before, n) in [(2, 1), (1, 0), (0, 1)] {
        write_day(&space, before, n, 1);
    }

    let copy = |name: &str, from: &str| {
        format!(
            "Scenario: {name}\n  @interval(day)\n  @source(type=delta, path=\"out/{from}\", contract=Row) as rows\n  \
             @do select day, n from rows where day >= $start and day < $end\n  \
             @sink(type=delta, path=\"out/{name}\", mode=append)\n\n"
        )
    };
    let load = "Scenario: load\n  Given the file of the day\n  @interval(day)\n  \
                @source(type=csv, path=\"data/${start}.csv\", contract=Row) as rows\n  \
                @do select day, 100 // n as n from rows\n  @sink(type=delta, path=\"out/load\", mode=append)\n\n";
    let report = "Scenario: report\n  @source(type=delta, path=\"out/daily\", contract=Row) as rows\n  \
                  @do select count(*) as days from rows\n  @sink(type=csv, path=\"out/report.csv\")\n";
    let scenarios = [
        load,
        &copy("clean", "load"),
        &copy("daily", "clean"),
        report,
    ]
    .concat();
    space.write(
        "features/chain.dsl",
        format!("Feature: Chain\n\n{scenarios}"),
    );
    space
}

pub fn write_day(space: &Space, before: u16, n: u32, rows: usize) {
    let day = day(before);
    let rows = format!("{day},{n}\n").repeat(rows);
    space.write(&format!("data/{day}.csv"), format!("day,n\n{rows}"));
}

/// Returns whether the command has succeeded.
fn run_days(space: &Space, selector: &str, first: u16, last: u16) -> bool {
    let args = ["run", selector, "--start", &day(first), "--end", &day(last)];
    space.command(&args).output().unwrap().status.success()
}

/// The `health` of each listed dataset.
fn health(space: &Space, selectors: &[&str]) -> Vec<Value> {
    let args = [&["ls", "--format", "json"], selectors].concat();
    let listed = space.runi(&args).exits(0).array();
    listed.iter().map(|it| it["health"].clone()).collect()
}

fn statuses(health: &[Value]) -> Vec<&str> {
    health
        .iter()
        .map(|it| it["status"].as_str().unwrap())
        .collect()
}

#[test]
fn a_failed_day_is_the_root_cause_downstream_until_it_is_backfilled() {
    let space = chain();
    let succeeded = [2, 1, 0].map(|before| run_days(&space, "load+", before, before));
    assert_eq!(succeeded, [true, false, true]);

    let all = health(&space, &[]);
    assert_eq!(
        statuses(&all),
        ["failed", "upstream", "upstream", "upstream"]
    );
    assert!(
        all[0]["reason"].as_str().unwrap().contains(&day(1)),
        "{all:?}"
    );
    assert_eq!(all[3]["root_cause"], "out/load");
    assert_eq!(health(&space, &["report"]), all[3..]);

    let metrics = space
        .runi(&["ls", "--format", "prometheus"])
        .exits(0)
        .stdout;
    assert_eq!(
        metrics.matches("root_cause=\"out/load\"").count(),
        3,
        "{metrics}"
    );

    space.runi(&["dashboard", "--out", "site"]).exits(0);
    let index = space.text("site/index.html");
    assert!(
        index.contains("<b>1</b> Failed") && !index.contains("Good"),
        "{index}"
    );
    assert!(
        space
            .text("site/intervals.html")
            .contains(&format!("{}: Failed", day(1)))
    );

    // The root cause moves to the first dataset that still lacks the day.
    write_day(&space, 1, 1, 1);
    assert!(run_days(&space, "load", 1, 1));
    let all = health(&space, &[]);
    assert_eq!(statuses(&all), ["good", "missing", "upstream", "upstream"]);
    assert_eq!(all[3]["root_cause"], "out/clean");

    assert!(run_days(&space, "clean+", 1, 1));
    assert_eq!(statuses(&health(&space, &[])), ["good"; 4]);

    space.replace("features/chain.dsl", "100 // n", "200 // n");
    assert_eq!(statuses(&health(&space, &[]))[..2], ["stale", "upstream"]);
}

#[test]
fn an_unusual_row_count_is_a_warning() {
    let space = chain();
    for before in 0..10 {
        write_day(
            &space,
            before,
            1,
            if before == 0 {
                3
            } else {
                100 + usize::from(before)
            },
        );
    }

    assert!(run_days(&space, "load", 9, 1));
    assert_eq!(statuses(&health(&space, &["load"])), ["good"]);

    assert!(run_days(&space, "load", 0, 0));
    let reason = "the last run read 3 rows, and the median is 105";
    assert_eq!(
        health(&space, &["load"]),
        [json!({"status": "warning", "reason": reason, "root_cause": null})]
    );
}

#[test]
fn a_deleted_table_lacks_its_days_until_a_backfill_or_a_full_refresh() {
    let space = chain();
    write_day(&space, 1, 1, 1);
    assert!(run_days(&space, "load+", 2, 0));

    std::fs::remove_dir_all(space.path("out/daily")).unwrap();
    assert_eq!(statuses(&health(&space, &[]))[2..], ["missing", "upstream"]);
    assert!(run_days(&space, "daily", 0, 0));
    let reason = format!("it lacks 2 days: {} to {}", day(2), day(1));
    assert_eq!(health(&space, &["daily"])[0]["reason"], reason);

    space
        .runi(&[
            "run",
            "daily",
            "--full-refresh",
            "--yes",
            "--start",
            &day(1),
        ])
        .exits(0);
    assert_eq!(statuses(&health(&space, &["daily"])), ["good"]);
}

#[test]
fn an_empty_delivery_is_a_warning() {
    let space = chain();
    for before in 0..10 {
        write_day(&space, before, 1, if before == 0 { 0 } else { 100 });
    }

    assert!(run_days(&space, "load", 9, 0));
    let reason = "the last run read 0 rows, and the median is 100";
    assert_eq!(health(&space, &["load"])[0]["reason"], reason);
}

#[test]
fn a_failure_upstream_does_not_explain_that_of_another_day() {
    let space = chain();
    space.replace(
        "features/chain.dsl",
        "n from rows where day >= $start and day < $end\n  @sink(type=delta, path=\"out/clean",
        "1 // (n - 50) as n from rows where day >= $start and day < $end\n  @sink(type=delta, path=\"out/clean",
    );
    write_day(&space, 0, 2, 1);
    let succeeded = [2, 1, 0].map(|before| run_days(&space, "load+", before, before));
    assert_eq!(succeeded, [true, false, false]);

    let all = health(&space, &[]);
    assert_eq!(statuses(&all)[..3], ["failed", "failed", "upstream"]);
    assert!(all[1]["root_cause"].is_null(), "{all:?}");
}

#[test]
fn a_shared_table_has_the_health_of_its_worst_writer() {
    let space = chain();
    let writer = |name: &str, before: u16| {
        format!(
            "Scenario: {name}\n  @source(type=csv, path=\"data/{}.csv\", contract=Row) as rows\n  \
             @do select day, 100 // n as n from rows\n  @sink(type=delta, path=\"out/all\", mode=append)\n\n",
            day(before)
        )
    };
    let scenarios = [writer("first", 0), writer("second", 1), writer("third", 2)];
    space.write(
        "features/chain.dsl",
        format!("Feature: Shared\n\n{}", scenarios.concat()),
    );

    space.runi(&["run", "--keep-going"]).exits(1);
    assert_eq!(statuses(&health(&space, &[])), ["failed"; 3]);
}

#[test]
fn the_code_on_a_page_has_no_webhook_token() {
    let space = chain();
    let alert = "  @alert(on=failure, to=\"https://hooks.example.com/services/T0KEN\")\n";
    space.replace(
        "features/chain.dsl",
        "of the day\n",
        &format!("of the day\n{alert}"),
    );
    space.runi(&["dashboard", "--out", "site"]).exits(0);

    let files = std::fs::read_dir(space.path("site")).unwrap();
    let site: String = files
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    assert!(site.contains("https://hooks.example.com/***") && !site.contains("T0KEN"));
}

/// A process that ends with the test.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Repeats `find` until it succeeds.
pub fn eventually<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(
            start.elapsed() < Duration::from_secs(120),
            "timed out waiting for {what}"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn the_dashboard_follows_local_runs_and_edits() {
    let rows: String = (0..3000).map(|id| format!("{id},x\n")).collect();
    let space = Space::rows(format!("id,name\n{rows}"));
    let mut server = space.command(&["dashboard", "--local"]);
    let mut server = Background(
        server
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let address = BufReader::new(server.0.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();

    let browser = ureq::Agent::config_builder()
        .proxy(None)
        .build()
        .new_agent();
    let wait_for = |name: &str, part: &str| {
        eventually(part, || {
            let mut response = browser.get(format!("{address}{name}")).call().unwrap();
            Some(response.body_mut().read_to_string().unwrap()).filter(|page| page.contains(part))
        })
    };

    wait_for("", "<b>1</b> No run yet");
    space.runi(&["run"]).exits(0);
    wait_for("", "<b>1</b> Good");

    // This query does not end by itself.
    let query = "When every three rows are compared\n  @step(name=Compare)\n    @do select a.id, a.name from \
                 rows a, rows b, rows c where a.id + b.id * c.id < 0\n\n  Then all are written";
    space.replace("features/copy.dsl", "Then all are written", query);
    let mut run = space.command(&["run"]);
    run.env("RUNI_METRICS_FILE", space.path("runi.prom"));
    let _run = Background(
        run.stderr(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );

    let list = wait_for("runs.html?state=running", "href=\"run-");
    let page = list
        .split("href=\"")
        .find(|link| link.starts_with("run-"))
        .unwrap();
    wait_for(
        page.split('"').next().unwrap(),
        "<dt>Rows read</dt><dd>3,000",
    );
    eventually("the live metrics", || {
        let metrics = std::fs::read_to_string(space.path("runi.prom")).ok()?;
        let mut series = metrics
            .lines()
            .filter(|line| line.starts_with("runi_active_read_rows"));
        series.any(|line| line.contains(" 3000")).then_some(())
    });
    let metrics = space.text("runi.prom");
    assert!(metrics.contains("runi_active_heartbeat_timestamp_seconds{"));
    wait_for("", "its code changed");
}

#[test]
fn a_table_with_a_damaged_log_is_listed_with_the_name_of_the_entry() {
    let space = Space::rows("id,name\n1,a\n");
    let scenario = "Feature: More\n\nScenario: Load\n  \
                    @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  \
                    @sink(type=delta, path=\"out/table\")\n";
    space.write("features/load.dsl", scenario);
    space.runi(&["run", "load"]).exits(0);

    let entry = "_delta_log/00000000000000000000.json";
    let path = format!("out/table/{entry}");
    space.write(&path, &space.text(&path)[..50]);

    let listed = space.runi(&["ls", "load", "--format", "json"]).exits(1);
    listed.stdout_has(&["\"out/table\"", entry]);
}

#[test]
fn a_skipped_day_before_the_first_loaded_one_is_missing() {
    let space = chain();
    assert!(!run_days(&space, "load+", 1, 1));
    assert!(run_days(&space, "load+", 0, 0));

    write_day(&space, 1, 1, 1);
    assert!(run_days(&space, "load", 1, 1));
    let reason = format!("it lacks 1 day: {}", day(1));
    assert_eq!(health(&space, &["clean"])[0]["reason"], reason);

    assert!(run_days(&space, "clean+", 1, 1));
    assert_eq!(statuses(&health(&space, &[])), ["good"; 4]);
    space.runi(&["runs", "--verify"]).exits(0);
}

#[test]
fn the_rows_of_a_modified_file_are_counted() {
    let space = chain();
    assert!(run_days(&space, "load+", 0, 0));
    space.write("out/report.csv", "days\n1\n2\n");

    let rows = || {
        let listed = space.runi(&["ls", "report", "--format", "json"]).exits(0);
        listed.array()[0]["rows"].clone()
    };
    assert_eq!(rows(), 2);

    space.write("out/report.csv", b"\xff\xfe\x00");
    assert_eq!(rows(), Value::Null);
}

#[test]
fn changed_code_makes_a_dataset_stale_without_a_run_log() {
    let space = chain();
    assert!(run_days(&space, "load+", 0, 0));
    std::fs::remove_dir_all(space.path(".runi/runs")).unwrap();

    space.replace("features/chain.dsl", "count(*) as", "count(*) + 1 as");
    assert_eq!(statuses(&health(&space, &["report"])), ["stale"]);
}

#[test]
fn a_source_of_another_flow_blocks_a_dataset_without_being_upstream() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/row.contract", "Contract: Row\n  id  int64\n");
    space.write(
        "features/shop.dsl",
        r#"Feature: Shop

Scenario: load
  @source(type=csv, path="a.csv", contract=Row) as rows
  @sink(type=csv, path="out/a.csv", name=loaded)

Scenario: both
  @source(loaded) as a
  @source(type=csv, path="b.csv", contract=Row) as b
  @step(name=FromA)
    @do select id from a
  @sink(type=csv, path="out/from-a.csv")
  @step(name=FromB)
    @do select id from b
  @sink(type=csv, path="out/from-b.csv")
"#,
    );
    space.write("a.csv", "id\n1\n");
    space.write("b.csv", "id\n2\n");
    space.runi(&["run"]).exits(0);

    space.runi(&["dashboard", "--out", "site"]).exits(0);
    let pages = std::fs::read_dir(space.path("site")).unwrap();
    let input = pages
        .map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap())
        .find(|page| page.contains("<h1>b.csv</h1>") && page.contains("No scenario of this"))
        .unwrap();
    assert!(input.contains("out/from-b.csv") && !input.contains("out/from-a.csv"));

    std::fs::remove_file(space.path("a.csv")).unwrap();
    space.runi(&["run", "--keep-going"]).exits(4);
    let blocked = health(&space, &["both"]);
    assert_eq!(statuses(&blocked), ["upstream"; 2]);
    assert!(blocked.iter().all(|it| it["root_cause"] == "out/a.csv"));
}

#[test]
fn a_source_that_only_serves_references_is_upstream() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/shop.contract",
        "Contract: Customer\n  id  int64\n  @key(id)\n\n\
         Contract: Row\n  customer  int64\n\n\
         Contract: Order\n  customer  int64\n  @references(customer, Customer.id)\n",
    );
    space.write(
        "features/shop.dsl",
        r#"Feature: Shop

Scenario: customers
  @source(type=csv, path="customers.csv", contract=Customer) as customers
  @sink(type=parquet, path="out/customers.parquet", contract=Customer, name=customers)

Scenario: orders
  @source(customers) as keys
  @source(type=csv, path="orders.csv", contract=Row) as rows
  @do select customer from rows
  @sink(type=parquet, path="out/orders.parquet", contract=Order)
"#,
    );
    space.write("customers.csv", "id\n1\n");
    space.write("orders.csv", "customer\n1\n");
    space.runi(&["run"]).exits(0);

    std::fs::remove_file(space.path("customers.csv")).unwrap();
    space.runi(&["run", "--keep-going"]).exits(4);
    assert_eq!(statuses(&health(&space, &[])), ["failed", "upstream"]);

    space
        .runi(&["lineage", "--impact", "Customer.id"])
        .exits(0)
        .stdout_has(&["features/shop.dsl:11"]);
}

#[test]
fn a_shared_table_has_the_column_lineage_of_all_writers() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/row.contract", "Contract: Row\n  id  int64\n");
    let load = |name: &str| {
        format!(
            "Feature: {name}\n\nScenario: Load {name}\n  \
             @source(type=csv, path=\"{name}.csv\", contract=Row) as rows\n  \
             @sink(type=delta, path=\"shared\", mode=append)\n"
        )
    };
    space.write("features/east.dsl", load("east"));
    space.write("features/west.dsl", load("west"));

    space.runi(&["dashboard", "--out", "site"]).exits(0);
    let pages = std::fs::read_dir(space.path("site")).unwrap();
    let columns = pages
        .map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap())
        .find(|page| page.contains("<h1>Columns of shared</h1>"))
        .unwrap();
    assert!(columns.contains("east.csv") && columns.contains("west.csv"));
}
