//! A distributed run has the rows, the quarantine, the counts and the verdicts of a local one.

mod access;
mod alternating;
mod twins;

use super::support::{counts, stage};
use runi_engine::run::{Bottleneck, InputProgress, serial_stages};
use runi_model::record::{RunRecord, RunStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use twins::{FEATURE, Twins, orders, workspace};

const COPY: &str = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @sink(type=csv, path="out/orders.csv")"#;

/// The source of [`COPY`].
const CSV_FILES: &str = r#"type=csv, path="orders/*.csv""#;

const JOIN: &str = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @source(type=csv, path="customers.csv", contract=Customer) as customers
  @step(name=Result)
    @do select c.manager, count(*) as n, sum(o.amount) as total from orders o join customers c on o.customer = c.id group by c.manager
  @sink(type=json, path="out/result.jsonl")"#;

const UPSERT: &str = r#"
  @source(type=csv, path="orders/*.csv", contract=Order, since=last) as orders
  @sink(type=delta, path="out/orders", contract=Order, mode=merge)
  @sink(type=delta, path="out/bad", mode=append, on=invalid)"#;

/// [`JOIN`] with another `select`.
fn query(sql: &str) -> String {
    let (before, rest) = JOIN.split_once("@do ").unwrap();
    let (_, after) = rest.split_once('\n').unwrap();
    format!("{before}@do {sql}\n{after}")
}

fn assert_same_results(queries: &[&str]) {
    let twins = Twins::new("", JOIN);
    for sql in queries {
        twins.set_scenario(&query(sql));
        twins.assert_same();
        assert!(!twins.local.lines("out/result.jsonl").is_empty(), "{sql}");
    }
}

/// The rows of a stage that have violated the rules whose names start with `rule`.
fn violations(record: &RunRecord, name: &str, rule: &str) -> u64 {
    let rules = stage(record, name).rules.iter();
    let matching = rules.filter(|count| count.rule.starts_with(rule));
    matching.map(|count| count.rows).sum()
}

#[test]
fn csv_files_keep_their_order_and_their_line_numbers() {
    let twins = Twins::new("", COPY);
    twins.write("orders/3.csv", orders(3) + "1,too few cells\n");

    let record = twins.assert_same();
    assert_eq!(counts(&record, "orders"), [321, 303, 18, 0]);
    twins.assert_same_text("out/orders.csv");
}

/// Whether executors have assembled the output of a sink from parts.
fn is_assembled(record: &RunRecord, sink: &str) -> bool {
    let stages = &record.distribution.as_ref().unwrap().stages;
    stages.iter().any(|it| it.job == format!("sink:{sink}"))
}

/// Four in five orders are invalid.
const MOSTLY_INVALID: &str = r#"  @rule "round": id % 5 = 0"#;

#[test]
fn executors_write_each_sink_of_a_large_quarantine() {
    let quarantine = r#"
  @sink(type=csv, path="out/bad.csv", on=invalid, name=flat)
  @sink(type=json, path="out/bad.jsonl", on=invalid, name=nested)"#;
    let twins = Twins::new(MOSTLY_INVALID, &format!("{COPY}{quarantine}"));

    let record = twins.assert_same();
    assert!(is_assembled(&record, "flat") && is_assembled(&record, "nested"));
}

#[test]
fn the_default_quarantine_is_only_written_if_it_has_rows() {
    let twins = Twins::new(MOSTLY_INVALID, COPY);
    twins.write(FEATURE, format!("Feature: Load\n\nScenario: Load{COPY}\n"));

    let record = twins.assert_same();
    assert!(is_assembled(&record, "quarantine"));
    let quarantine = record.outputs.last().unwrap();
    let lines = twins.distributed.lines(&quarantine.path);
    assert_eq!(lines.len() as u64, stage(&record, "orders").quarantined);

    for file in 0..3 {
        let valid = "id,customer,amount,state,version,note\n5,1,1,open,1,\n";
        twins.write(&format!("orders/{file}.csv"), valid);
    }
    assert_eq!(twins.assert_same().outputs.len(), 1);
}

#[test]
fn a_failed_run_still_assembles_its_quarantine() {
    let select = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @step(name=Ratios)
    @do select sum(id / (version - version)) as ratio from orders
  @sink(type=csv, path="out/ratios.csv")"#;
    let twins = Twins::new(MOSTLY_INVALID, select);

    let outcome = twins.run_on_executors(&Arc::default());
    assert!(outcome.error.is_some());
    assert!(is_assembled(&outcome.record, "invalid"));
    let lines = twins.distributed.lines("out/bad.jsonl").len() as u64;
    assert_eq!(lines, stage(&outcome.record, "orders").quarantined);
}

#[test]
fn files_are_divided_among_tasks() {
    let twins = Twins::new("", &COPY.replace("*.csv", "0.csv"));
    twins.write("orders/0.csv", orders(0).repeat(5));

    let progress = Arc::new(InputProgress::default());
    twins.assert_same_outcome(&twins.run_locally(), &twins.run_on_executors(&progress));
    assert!(progress.tasks().unwrap().1 > 8, "{:?}", progress.tasks());
}

#[test]
fn sources_of_all_formats_with_a_key() {
    for (location, layout) in [
        (r#"type=json, path="in/orders.jsonl""#, ""),
        (r#"type=csv, path="in/orders.csv.gz""#, ""),
        (r#"type=parquet, path="in/orders""#, ", partition=state"),
        (r#"type=delta, path="in/orders""#, ", partition=state"),
    ] {
        let twins = Twins::new("  @key(id)", &COPY.replace(CSV_FILES, location));
        twins.convert_orders(&format!("{location}{layout}"));

        let record = twins.assert_same();
        assert!(violations(&record, "orders", "key") > 0, "{location}");
        twins.assert_same_text("out/orders.csv");
    }
}

#[test]
fn row_steps_routes_and_verdicts() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @step(name=Share)
    @then "not tiny": share > 2
    @do share = 100 / amount
    @do drop where state = 'held'
  @sink(type=parquet, path="out/open.parquet") when state = 'open'
  @sink(type=json, path="out/others.jsonl") otherwise
  @quality(max_invalid=90%)
  @assert "all read": read(orders) = 240"#;
    let twins = Twins::new("", scenario);
    assert_eq!(twins.assert_same().verdicts.len(), 2);

    twins.set_scenario(&scenario.replace("90%", "1%"));
    let outcome = twins.run_on_executors(&Arc::default());
    twins.assert_same_outcome(&twins.run_locally(), &outcome);
    assert_eq!(outcome.record.status, RunStatus::Failed);
}

/// A rule, and the start of its name.
const KEYS: [(&str, &str); 5] = [
    ("@key(id, duplicates=reject_all)", "key"),
    ("@key(id, duplicates=keep_first)", "key"),
    ("@key(id, duplicates=keep_last)", "key"),
    ("@key(id, duplicates=keep_last, order=version)", "key"),
    ("@unique(note)", "unique"),
];

fn assert_same_duplicates(scenario: &str, stage: &str) {
    for (rule, name) in KEYS {
        let twins = Twins::new(&format!("  {rule}"), scenario);
        assert!(violations(&twins.assert_same(), stage, name) > 0, "{rule}");
        twins.assert_same_text("out/orders.csv");
    }
}

#[test]
fn key_policies_of_a_source() {
    assert_same_duplicates(COPY, "orders");
}

#[test]
fn key_policies_of_a_sink() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Raw) as orders
  @step(name=Known)
    @do keep where customer is not null
  @sink(type=csv, path="out/orders.csv", contract=Order, name=checked)"#;
    assert_same_duplicates(scenario, "sink:checked");
}

#[test]
fn key_policies_after_a_sorted_select() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Raw) as orders
  @step(name=Sorted)
    @do select * from orders order by version desc
  @sink(type=csv, path="out/orders.csv", contract=Order, name=checked)"#;
    assert_same_duplicates(scenario, "sink:checked");
}

#[test]
fn keys_of_a_source_a_step_and_a_sink_in_one_tree() {
    let rules = "  @key(id, duplicates=keep_first)

Contract: Noted
  customer  int64   @required
  version   int64   @required
  note      string
  @unique(note)

Contract: Latest
  customer  int64  @required
  version   int64  @required
  @key(customer, duplicates=keep_last, order=version)";
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @sink(type=csv, path="out/orders.csv")
  @step(name=Narrow)
    @do keep customer, version, note
    @contract(Noted)
  @sink(type=csv, path="out/latest.csv", contract=Latest)"#;

    let record = Twins::new(rules, scenario).assert_same();
    let rules = record.stages.iter().flat_map(|stage| &stage.rules);
    let is_key = |name: &str| name.starts_with("key") || name.starts_with("unique");
    let violated = rules.filter(|count| is_key(&count.rule) && count.rows > 0);
    assert_eq!(violated.count(), 3);
}

#[test]
fn a_key_of_new_files_is_checked_per_file() {
    let twins = Twins::new("  @key(id)", UPSERT);
    assert!(stage(&twins.assert_same(), "orders").filtered_rows() > 0);

    twins.write("orders/3.csv", orders(3));
    assert_eq!(twins.assert_same().rows_read(), 80);
}

#[test]
fn a_key_in_several_new_files_fails_an_append() {
    let scenario = UPSERT.replace("contract=Order, mode=merge", "mode=append");
    Twins::new("  @key(id)", &scenario).assert_both_fail("E0852");
}

#[test]
fn duplicates_from_a_select_fail_the_run() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @step(name=Twice)
    @do select * from orders union all select * from orders
  @sink(type=csv, path="out/orders.csv", contract=Order)"#;
    Twins::new("  @key(id)", scenario).assert_both_fail("E0852");
}

#[test]
fn upserts_retract_the_rows_that_a_filter_drops() {
    let filter = "as orders\n  @step(name=Open)\n    @do keep where state = 'open'";
    let twins = Twins::new("  @key(id)", &UPSERT.replace("as orders", filter));
    twins.assert_same();

    let changed = orders(0).replace("open", "closed").replace("held", "open");
    twins.write("orders/3.csv", changed);
    twins.write("orders/4.csv", orders(1).replace("note ", "new "));
    let changes = twins.assert_same().changes["order"];
    assert!(changes.inserted > 0 && changes.updated > 0 && changes.deleted > 0);
}

const REFERENCE: &str = "  @references(customer, Customer.id)";

#[test]
fn references_between_the_driver_and_executors() {
    // Only the driver reads a database, or a source that references itself.
    let database = r#"type=sqlite, path="in/orders.db", table=orders"#;
    let self_reference = "  @key(id)\n  @references(manager, Customer.id)\n";

    for (source, customer_rules) in [
        (CSV_FILES, "  @key(id)\n"),
        (CSV_FILES, self_reference),
        (database, "  @key(id)\n"),
    ] {
        let twins = Twins::new(REFERENCE, &JOIN.replace(CSV_FILES, source));
        twins.convert_orders(database);
        for fixture in twins.both() {
            fixture.replace("contracts/all.contract", "  @key(id)\n", customer_rules);
        }

        let record = twins.assert_same();
        assert!(violations(&record, "orders", "references") > 0);
    }
}

#[test]
fn a_reference_of_a_sink_after_a_select() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Raw) as orders
  @source(type=csv, path="customers.csv", contract=Customer) as customers
  @step(name=Large)
    @do select * from orders where amount > 10
  @sink(type=csv, path="out/orders.csv", contract=Order, name=checked)"#;

    let record = Twins::new(REFERENCE, scenario).assert_same();
    assert!(violations(&record, "sink:checked", "references") > 0);
}

#[test]
fn freshness_is_that_of_the_newest_row_of_any_task() {
    let rules = "
Contract: Event
  at  timestamp(UTC)  @required
  @freshness(1d, on=at)";
    let scenario = r#"
  @source(type=csv, path="events/*.csv", contract=Event) as events
  @sink(type=csv, path="out/events.csv")"#;
    let twins = Twins::new(rules, scenario);

    let old = format!("at\n{}", "2020-01-01T00:00:00Z\n".repeat(60));
    for file in 0..3 {
        twins.write(&format!("events/{file}.csv"), &old);
    }
    assert!(!twins.assert_same().verdicts[0].holds);

    let now = chrono::Utc::now().format("%Y-%m-%dT%H:%M:%SZ");
    twins.write("events/1.csv", format!("{old}{now}\n"));
    assert!(twins.assert_same().verdicts[0].holds);
}

#[test]
fn masks_use_the_keys_of_the_driver() {
    let rules = "
Contract: Person
  id     int64   @required @range(max=90)
  email  string  @pii(email)
  name   string  @pii(name)

Contract: Masked
  id     int64   @required
  email  string  @pii(email) @mask(hash)
  name   string  @pii(name) @mask(tokenise)";
    let scenario = r#"
  @source(type=csv, path="people.csv", contract=Person) as people
  @sink(type=csv, path="out/people.csv", contract=Masked)"#;
    let twins = Twins::new(rules, scenario);

    let rows = (0..100).map(|id| format!("{id},canary{id}@example.com,canary {id}\n"));
    let rows: String = rows.collect();
    twins.write("people.csv", format!("id,email,name\n{rows}"));

    assert_eq!(counts(&twins.assert_same(), "people"), [100, 91, 9, 0]);
    for path in twins.distributed.files("out") {
        assert!(!twins.distributed.text(&path).contains("canary"), "{path}");
    }
}

#[test]
fn direct_scans_skip_the_rejected_rows() {
    for location in [
        r#"type=parquet, path="in/orders""#,
        r#"type=delta, path="in/orders""#,
    ] {
        let twins = Twins::new("  @key(id)", &JOIN.replace(CSV_FILES, location));
        twins.convert_orders(&format!("{location}, partition=state"));
        assert!(stage(&twins.assert_same(), "orders").quarantined > 0);
    }
}

#[test]
fn outer_joins() {
    assert_same_results(&[
        "select c.id, o.version from customers c left join (select * from orders where amount < 4) o on o.customer = c.id",
        "select c.id, o.version from customers c right join orders o on o.customer + 1 = c.id * 2",
        "select c.id, o.version from customers c full join orders o on o.customer = c.id + 9",
        "select c.id, o.version from customers c full join orders o on o.version < c.id",
    ]);
}

#[test]
fn semi_joins_and_anti_joins() {
    assert_same_results(&[
        "select id from customers c where exists (select 1 from orders o where o.customer = c.id and o.amount > 46)",
        "select id from customers c where not exists (select 1 from orders o where o.version < c.id)",
        "select id from customers where id not in (select customer from orders where amount < 3 and customer is not null)",
        "select count(*) as n from customers where id not in (select customer from orders where amount < 3)",
    ]);
}

#[test]
fn windows_distinct_aggregates_and_subqueries() {
    assert_same_results(&[
        "select version, sum(amount) over (partition by customer order by version) as total, rank() over (order by amount) as place from orders",
        "select state, count(distinct customer) as buyers, sum(distinct amount) as amounts from orders group by state",
        "select version from orders where amount > (select avg(amount) from orders)",
        "select c.id, o.version from customers c cross join (select version from orders order by version limit 3) o",
    ]);
}

#[test]
fn a_sorted_result_keeps_its_order() {
    let sql = "select version, note from orders order by amount desc, version";
    let twins = Twins::new("", &query(sql));
    twins.assert_same();
    twins.assert_same_text("out/result.jsonl");
}

#[test]
fn a_source_with_a_cursor_feeds_executors() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Order, since=id) as orders
  @source(type=csv, path="customers.csv", contract=Customer) as customers
  @step(name=Managed)
    @do select o.id, o.version, c.manager from orders o join customers c on o.customer = c.id
  @sink(type=delta, path="out/managed", mode=append)
  @sink(type=delta, path="out/bad", mode=append, on=invalid)"#;
    let twins = Twins::new("", scenario);
    twins.assert_same();

    twins.write("orders/3.csv", orders(3));
    assert!(twins.assert_same().changes["managed"].inserted > 0);
}

const MIN_GROUP: &str = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @step(name=Groups)
    @do select customer, count(*) as n from orders group by customer
    @min_group(10, of=id)
  @step(name=Sizes)
    @do select n, count(*) as customers from Groups group by n
  @sink(type=json, path="out/sizes.jsonl")"#;

#[test]
fn a_select_on_the_driver_between_two_trees_on_executors() {
    let record = Twins::new("", MIN_GROUP).assert_same();
    assert_eq!(record.distribution.unwrap().driver_stages, ["Groups"]);
}

#[test]
fn a_run_whose_trees_all_stay_on_the_driver_needs_no_executors() {
    let database = r#"type=sqlite, path="in/orders.db", table=orders"#;
    let twins = Twins::new("", &COPY.replace(CSV_FILES, database));
    twins.convert_orders(database);

    let outcome = twins.run_on_executors(&Arc::default());
    twins.assert_same_outcome(&twins.run_locally(), &outcome);
    assert!(!twins.executors.were_needed());
    assert!(outcome.record.distribution.is_none());
}

#[test]
fn partitioned_files_and_tables() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @sink(type=parquet, path="out/files", partition=state)
  @sink(type=csv, path="out/texts", partition=state)
  @sink(type=delta, path="out/table", partition=state)"#;
    let twins = Twins::new("", scenario);
    twins.assert_same();

    // The second run must remove all parts of the first, and a whole partition.
    for file in 0..3 {
        let changed = orders(file).replace("held", "open");
        twins.write(&format!("orders/{file}.csv"), changed);
    }
    twins.assert_same();
}

#[test]
fn all_processes_plan_a_sort_by_unselected_columns_alike() {
    assert_same_results(&[
        "select c.manager from orders o join customers c on o.customer = c.id \
         order by o.version + o.amount + o.customer + c.id + o.id, o.id limit 20",
    ]);
}

#[test]
fn a_fail_rule_of_a_source_fails_the_run() {
    let rule = r#"  @rule(on_fail=fail) "known": id <> 150"#;
    Twins::new(rule, COPY).assert_both_fail("E0805");
}

#[test]
fn a_fail_rule_commits_the_rows_that_were_quarantined_before() {
    let rules = r#"  @rule(on_fail=fail) "known": id <> 999

Contract: Keyed
  id        int64   @required
  customer  int64
  amount    int64
  state     string  @required
  version   int64   @required
  note      string
  @key(id)"#;

    // With a key in the sink, the rule already fails in the search for duplicates.
    let keyed = COPY.replace(r#"out/orders.csv""#, r#"out/orders.csv", contract=Keyed"#);
    for scenario in [COPY, keyed.as_str()] {
        let twins = Twins::new(rules, scenario);
        let last = "id,customer,amount,state,version,note\n999,1,1,open,1,last\n";
        twins.write("orders/3.csv", last);

        let record = twins.assert_same_failure("E0805", &["orders"]);
        assert_eq!(counts(&record, "orders"), [241, 227, 13, 0], "{scenario}");
    }
}

#[test]
fn duplicates_that_fail_the_run_commit_the_quarantine_of_earlier_steps() {
    let scenario = r#"
  @source(type=csv, path="orders/*.csv", contract=Raw) as orders
  @step(name=Twice)
    @do select * from orders union all select * from orders
  @step(name=Large)
    @then "not tiny": id > 2
    @do amount = amount + 1
  @sink(type=csv, path="out/orders.csv", contract=Order)"#;

    let twins = Twins::new("  @key(id)", scenario);
    let record = twins.assert_same_failure("E0852", &["orders", "Large"]);
    assert!(stage(&record, "Large").quarantined > 0);
}

#[test]
fn a_failed_select_commits_the_quarantine_of_its_sources() {
    let twins = Twins::new("", &query("select 100 / amount as share from orders"));
    twins.assert_both_fail("E0806");

    let quarantine = twins.distributed.json_lines("out/bad.jsonl");
    let of_orders = quarantine.iter().filter(|row| row["stage"] == "orders");
    assert_eq!(of_orders.count(), 13);
}

#[test]
fn empty_inputs() {
    let sql = "select count(*) as n, max(o.note) as note from orders o join customers c on o.customer = c.id";
    let twins = Twins::new("  @key(id)", &query(sql));
    for file in 0..3 {
        let header = "id,customer,amount,state,version,note\n";
        twins.write(&format!("orders/{file}.csv"), header);
    }

    assert_eq!(counts(&twins.assert_same(), "orders"), [0; 4]);
    let result = twins.distributed.lines("out/result.jsonl");
    assert_eq!(result, [r#"{"n":0,"note":null}"#]);
}

#[test]
fn an_executor_is_replaced_during_the_run() {
    let mut lost_executors = 0;

    // The early jobs search keys, and the last ones join.
    for completed in [1, 15, 30] {
        let twins = Twins::new("  @key(id, duplicates=keep_first)", JOIN);
        let progress = Arc::new(InputProgress::default());

        let outcome = std::thread::scope(|scope| {
            let run = scope.spawn(|| twins.run_on_executors(&progress));
            while progress.tasks().unwrap_or_default().0 < completed && !run.is_finished() {
                std::thread::sleep(Duration::from_millis(1));
            }
            twins.executors.replace_one();
            run.join().unwrap()
        });
        twins.assert_same_outcome(&twins.run_locally(), &outcome);
        lost_executors += outcome.record.distribution.unwrap().lost_executors;
    }

    assert!(lost_executors > 0, "each run ended before its loss");
}

#[test]
fn a_fixed_width_file_is_split() {
    let source = r#"type=fixed_width, path="orders.txt", widths="4, 3, 3, 5, 4, 4""#;
    let twins = Twins::new("", &COPY.replace(CSV_FILES, source));
    let line = |id: i64| format!("{id:4}{:3}{:3} open{id:4}note\n", id % 7, id % 50 - 1);
    twins.write("orders.txt", (0..300).map(line).collect::<String>());

    let record = twins.assert_same();
    assert_eq!(counts(&record, "orders"), [300, 294, 6, 0]);
    twins.assert_same_text("out/orders.csv");

    assert!(record.distribution.unwrap().total.tasks > 5);
    let serial = serial_stages(&twins.local.pipelines()[0], None).unwrap();
    assert!(serial.iter().all(|it| it.stage != "orders"), "{serial:?}");
}

#[test]
fn serial_stages_are_those_of_the_driver() {
    let serial = |rules: &str, scenario: &str| -> Vec<String> {
        let fixture = workspace(rules, scenario);
        fixture.write("orders.db", "");

        let mut stages = serial_stages(&fixture.pipelines()[0], None).unwrap();
        stages.retain(|it| it.bottleneck == Bottleneck::Driver);
        stages.into_iter().map(|serial| serial.stage).collect()
    };

    assert!(serial("  @key(id)", JOIN).is_empty());
    assert_eq!(serial("", MIN_GROUP), ["Groups"]);

    let self_reference = "  @key(id)\n  @references(customer, Order.id)";
    assert_eq!(serial(self_reference, COPY), ["orders", "sink:orders"]);

    let sample = r#"
  @source(type=csv, path="orders/*.csv", contract=Order) as orders
  @step(name=Sample)
    @do keep where random() < 0.5
  @sink(type=csv, path="out/orders.csv", contract=Order, name=checked)"#;
    assert!(serial("", sample).is_empty());
    assert_eq!(
        serial("  @key(id)", sample),
        ["orders", "Sample", "sink:checked"]
    );

    let database = r#"type=sqlite, path="orders.db", table=orders"#;
    assert_eq!(serial("", &JOIN.replace(CSV_FILES, database)), ["orders"]);
    let sink = r#"type=csv, path="out/orders.csv""#;
    assert_eq!(serial("", &COPY.replace(sink, database)), ["sink:orders"]);
}

#[test]
fn serial_stages_include_the_work_of_single_tasks() {
    let reason = |scenario: &str, staging: Option<&str>, name: &str| {
        let fixture = workspace("", scenario);
        fixture.write("orders/0.csv.gz", "");

        let stages = serial_stages(&fixture.pipelines()[0], staging).unwrap();
        let found = stages.iter().find(|it| it.stage == name);
        found.map_or("parallel", |it| it.reason)
    };

    for (expected, sql) in [
        ("order by", "select id from orders order by id"),
        ("parallel", "select id from orders order by id limit 3"),
        ("limit", "select id from orders limit 50000"),
        (
            "offset",
            "select id from orders order by id limit 3 offset 50000",
        ),
        ("aggregate", "select median(amount) as amount from orders"),
        (
            "parallel",
            "select median(amount) as amount from orders group by state",
        ),
        ("parallel", "select max(id) as id from orders"),
        (
            "window",
            "select rank() over (order by id) as n from orders",
        ),
        (
            "parallel",
            "select rank() over (partition by state order by id) as n from orders",
        ),
        (
            "not in",
            "select id from customers where id not in (select customer from orders)",
        ),
        (
            "equality",
            "select o.id from orders o full join customers c on o.id < c.id",
        ),
        (
            "parallel",
            "select o.id from orders o full join customers c on o.id = c.id",
        ),
    ] {
        let found = reason(&query(sql), None, "Result");
        assert!(found.contains(expected), "{sql}: {found}");
    }

    assert_eq!(reason(COPY, Some("/mnt/staging"), "orders"), "parallel");
    assert!(reason(COPY, Some("s3://lake/staging"), "orders").contains("local"));
    assert!(reason(&COPY.replace("*.csv", "*.csv.gz"), None, "orders").contains("compressed"));
    assert!(reason(COPY, None, "sink:orders").contains("one file"));
}

#[test]
fn stage_counters_move_before_a_job_ends() {
    // The job would produce billions of rows.
    let endless = query("select a.id from orders a, orders b, orders c, orders d");
    let twins = Twins::new("", &endless);
    let (progress, interrupt) = (Arc::new(InputProgress::default()), Arc::default());

    std::thread::scope(|scope| {
        let run = scope.spawn(|| twins.run_until_interrupted(&progress, &interrupt));
        let has_rows = || {
            let mut stages = progress.snapshot().stages.into_iter();
            stages.any(|stage| stage.name == "Result" && stage.passed > 0)
        };

        let start = Instant::now();
        while !has_rows() && !run.is_finished() && start.elapsed() < Duration::from_secs(120) {
            std::thread::sleep(Duration::from_millis(50));
        }
        let has_moved = has_rows();
        interrupt.store(true, Relaxed);
        assert!(has_moved);
        assert_eq!(run.join().unwrap().record.status, RunStatus::Interrupted);
    });
}

#[test]
fn an_oversized_record_keeps_its_row_counts() {
    let twins = Twins::new("", COPY);
    let mut record = twins.run_locally().record;
    record.outputs = std::iter::repeat_n(record.outputs, 1000)
        .flatten()
        .collect();

    let json = record.to_bounded_json(20_000).unwrap();
    let stored: RunRecord = serde_json::from_str(&json).unwrap();
    let totals = |it: &RunRecord| (it.rows_read(), it.rows_quarantined(), it.rows_published());
    assert_eq!(totals(&stored), totals(&record));
    assert!(stored.notices.concat().contains("too large"));
}
