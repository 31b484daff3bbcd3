//! Incremental sinks that update individual rows of a table.

use super::support::Fixture;
use runi_model::record::NotWritten;

const CONTRACTS: &str = "Contract: Customer
  @version(1.0.0)
  @owner(shop)
  @key(id)

  id    int64   @required
  name  string  @required
  city  string

Contract: Change
  @version(1.0.0)
  @owner(shop)
  @key(id)

  id    int64   @required
  name  string  @required
  city  string
  op    string  @required
";

fn feature(sink: &str) -> String {
    format!(
        "Feature: Customers\n\nScenario: Load\n  @source(type=csv, path=\"in/changes.csv\", contract=Change) as changes\n  \
         @sink(type=delta, path=\"out/customers\", contract=Customer, {sink})\n\n\
         Scenario: List\n  @source(type=delta, path=\"out/customers\", contract=Customer) as customers\n  \
         @step(name=Sorted)\n    @do  select * from customers order by id\n  @sink(type=csv, path=\"out/list.csv\")\n"
    )
}

fn fixture(sink: &str) -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write("contracts/customer.contract", CONTRACTS);
    fixture.write("features/customers.dsl", feature(sink));
    fixture
}

#[track_caller]
fn load(fixture: &Fixture, changes: &str) -> String {
    fixture.write("in/changes.csv", format!("id,name,city,op\n{changes}"));
    fixture.run_all().succeeds();
    fixture.text("out/list.csv").replace("id,name,city\n", "")
}

/// The contract decides which of several changes of one row counts.
#[test]
fn the_last_change_of_a_batch_counts() {
    let fixture = fixture("mode=merge, delete=\"op = 'd'\"");
    let key = "@key(id, duplicates=keep_last, order=at)";
    fixture.write(
        "contracts/customer.contract",
        CONTRACTS
            .replace("@key(id)", key)
            .replace("  city  string\n", "  city  string\n  at    int64\n"),
    );
    let changes =
        "1,Ann,Bern,3,u\n1,Ann,Rome,2,u\n2,Bob,Oslo,1,i\n2,Bob,Oslo,2,d\n3,Cem,,5,d\n3,Cem,,6,i\n";
    fixture.write("in/changes.csv", format!("id,name,city,at,op\n{changes}"));
    fixture.run_all().succeeds();
    assert_eq!(
        fixture.text("out/list.csv"),
        "id,name,city,at\n1,Ann,Bern,3\n3,Cem,,6\n"
    );
}

#[test]
fn rows_with_the_same_key_are_replaced() {
    let fixture = fixture("mode=merge, delete=\"op = 'd'\"");
    assert_eq!(
        load(&fixture, "1,Ann,Bern,i\n2,Bob,,i\n3,Cem,Rome,i\n"),
        "1,Ann,Bern\n2,Bob,\n3,Cem,Rome\n"
    );
    assert_eq!(
        load(&fixture, "2,Bob,Oslo,u\n4,Dan,,i\n3,Cem,Rome,d\n"),
        "1,Ann,Bern\n2,Bob,Oslo\n4,Dan,\n"
    );
    let data_files = || {
        let mut files = fixture.contents("out/customers");
        files.retain(|name, _| !name.contains("_delta_log"));
        files
    };
    let before = data_files();
    // The same batch again only records the new version of its file.
    assert_eq!(
        load(&fixture, "2,Bob,Oslo,u\n4,Dan,,i\n3,Cem,Rome,d\n"),
        "1,Ann,Bern\n2,Bob,Oslo\n4,Dan,\n"
    );
    assert_eq!(data_files(), before);
    assert_eq!(load(&fixture, "1,Ann,Bern,d\n2,Bob,Oslo,d\n4,Dan,,d\n"), "");
    assert_eq!(load(&fixture, "1,Eve,,i\n"), "1,Eve,\n");
}

/// Each version of a customer, with the days from which and until which it was valid.
#[test]
fn all_versions_of_a_row_are_kept() {
    let fixture = fixture("mode=history, delete=\"op = 'd'\"");
    let contract = CONTRACTS
        .replace("@key(id)", "@key(id, valid_from)")
        .replacen(
            "  city  string\n",
            "  city  string\n  valid_from  date\n  valid_to    date\n",
            1,
        );
    fixture.write(
        "contracts/customer.contract",
        contract.replace(
            "op    string  @required",
            "op    string  @required\n  valid_from  date  @required",
        ),
    );
    fixture.write(
        "features/customers.dsl",
        feature("mode=history, delete=\"op = 'd'\"")
            .replace("order by id", "order by id, valid_from"),
    );
    let load = |changes: &str| {
        fixture.write(
            "in/changes.csv",
            format!("id,name,city,op,valid_from\n{changes}"),
        );
        fixture.run_all().succeeds();
        fixture
            .text("out/list.csv")
            .replace("id,name,city,valid_from,valid_to\n", "")
    };
    assert_eq!(
        load("1,Ann,Bern,i,2026-01-01\n2,Bob,,i,2026-01-01\n"),
        "1,Ann,Bern,2026-01-01,\n2,Bob,,2026-01-01,\n"
    );
    let moved = "1,Ann,Bern,2026-01-01,2026-01-05\n1,Ann,Rome,2026-01-05,\n";
    assert_eq!(
        load("1,Ann,Rome,u,2026-01-05\n2,Bob,,u,2026-01-05\n"),
        format!("{moved}2,Bob,,2026-01-01,\n")
    );
    // The same values again, and a version that arrives late.
    assert_eq!(
        load("1,Ann,Rome,u,2026-01-09\n2,Bob,Oslo,u,2026-01-03\n2,Bob,,u,2026-01-04\n"),
        format!(
            "{moved}2,Bob,,2026-01-01,2026-01-03\n2,Bob,Oslo,2026-01-03,2026-01-04\n2,Bob,,2026-01-04,\n"
        )
    );
    // A deleted row ends, and may come back.
    assert_eq!(
        load("2,,,d,2026-01-06\n".replace("2,,", "2,Bob,").as_str()),
        format!(
            "{moved}2,Bob,,2026-01-01,2026-01-03\n2,Bob,Oslo,2026-01-03,2026-01-04\n2,Bob,,2026-01-04,2026-01-06\n"
        )
    );
    assert_eq!(
        load("2,Bob,,i,2026-01-08\n3,Cem,,d,2026-01-08\n"),
        format!(
            "{moved}2,Bob,,2026-01-01,2026-01-03\n2,Bob,Oslo,2026-01-03,2026-01-04\n2,Bob,,2026-01-04,2026-01-06\n2,Bob,,2026-01-08,\n"
        )
    );
}

#[test]
fn rows_tell_which_run_has_written_them() {
    let fixture = fixture("mode=merge, metadata=true");
    load(&fixture, "1,Ann,Bern,i\n2,Bob,,i\n");
    load(&fixture, "2,Bob,Oslo,u\n");
    let runs = fixture.records();
    let fields = "  id  int64  @required\n  _runi_run  string\n  _runi_contract  string\n  _runi_loaded_at  timestamp(UTC)\n";
    fixture.write(
        "contracts/loaded.contract",
        format!("Contract: Loaded\n  @version(1.0.0)\n  @owner(shop)\n\n{fields}"),
    );
    let row = "  @source(type=delta, path=\"out/customers\", contract=Loaded) as customers\n";
    let steps = "  @step(name=Runs)\n    @do  select id, _runi_run as run, _runi_contract as contract, _runi_loaded_at < now() as earlier from customers order by id\n";
    fixture.write(
        "features/runs.dsl",
        format!(
            "Feature: R\n\nScenario: Runs\n{row}{steps}  @sink(type=csv, path=\"out/runs.csv\")\n"
        ),
    );
    fixture.run_scenario("runs").succeeds();
    let text = fixture.text("out/runs.csv");
    let written: Vec<Vec<&str>> = text
        .lines()
        .skip(1)
        .map(|line| line.split(',').collect())
        .collect();
    assert!(
        written
            .iter()
            .all(|row| runs.iter().any(|run| run.run_id == row[1])
                && row[2].starts_with("Customer@blake3:")
                && row[3] == "true"),
        "{text}"
    );
    assert_ne!(written[0][1], written[1][1]);
    // The scenario that reads them with the contract of the sink has no drift.
    let report = fixture.run_scenario("list").succeeds();
    assert!(
        report.records[0].drift.is_empty(),
        "{:?}",
        report.records[0].drift
    );
}

/// A day is replaced as a whole, also if some of its rows are gone.
#[test]
fn all_rows_with_the_same_day_are_replaced() {
    let fixture = fixture("mode=replace, by=city");
    fixture.write(
        "contracts/customer.contract",
        CONTRACTS.replace("  city  string\n", "  city  string  @required\n"),
    );
    load(&fixture, "1,Ann,Bern,i\n2,Bob,Bern,i\n3,Cem,Rome,i\n");
    assert_eq!(
        load(&fixture, "2,Bob,Bern,i\n4,Dan,Oslo,i\n"),
        "2,Bob,Bern\n3,Cem,Rome\n4,Dan,Oslo\n"
    );
}

#[test]
fn a_sink_that_cannot_find_its_rows_is_an_error() {
    for (sink, message) in [
        ("mode=replace", "`mode=replace` needs `by=`"),
        ("mode=replace, by=town", "`town`"),
        ("mode=replace, by=city", "`city` may be null"),
        ("mode=merge, by=city", "`by=` needs `mode=replace`"),
        (
            "mode=append, delete=\"op = 'd'\"",
            "`delete=` needs `mode=merge` or `mode=history`",
        ),
        (
            "mode=upsert",
            "the modes are `overwrite`, `append`, `replace`, `merge`, `history`",
        ),
        (
            "mode=history",
            "add the fields `valid_from timestamp` and `valid_to timestamp`, and write `@key(id, valid_from)`",
        ),
        (
            "mode=merge, delete=op",
            "`delete=` must be `boolean`, but this is `string`",
        ),
    ] {
        fixture(sink).assert_rejected(&[message]);
    }
    let fixture = fixture("mode=merge");
    fixture.write(
        "contracts/customer.contract",
        CONTRACTS.replacen("  @key(id)\n", "", 1),
    );
    fixture.assert_rejected(&["`mode=merge` needs a key, but `Customer` has none"]);
}

/// Before the first run, the table does not exist.
#[test]
fn a_step_can_read_what_the_sink_held_before() {
    let fixture = fixture("mode=merge");
    let feature = feature("mode=merge").replace(
        "  @sink(type=delta",
        "  @source(type=previous, sink=customer, contract=Customer) as known\n  @step(name=New)\n    \
         @do  select c.id, c.name, coalesce(k.city, c.city) as city from changes c left join known k on c.id = k.id\n  @sink(type=delta",
    );
    fixture.write("features/customers.dsl", feature);
    assert_eq!(
        load(&fixture, "1,Ann,Bern,i\n2,Bob,,i\n"),
        "1,Ann,Bern\n2,Bob,\n"
    );
    assert_eq!(
        load(&fixture, "1,Ann,Rome,u\n2,Bob,Oslo,u\n3,Cem,,i\n"),
        "1,Ann,Bern\n2,Bob,Oslo\n3,Cem,\n"
    );
    let report = fixture.run_scenario("load").succeeds();
    let unwritten = &report.records[0].unwritten[0];
    assert_eq!(
        (unwritten.path.as_str(), &unwritten.reason),
        ("out/customers", &NotWritten::Unchanged)
    );
}

#[test]
fn partitions_are_directories() {
    for mode in [
        "mode=merge",
        "mode=replace, by=city",
        "mode=append",
        "mode=overwrite",
    ] {
        let sink = format!("{mode}, partition=\"city, id\"");
        let fixture = fixture(&sink);
        fixture.write(
            "contracts/customer.contract",
            CONTRACTS.replace("  city  string\n", "  city  string  @required\n"),
        );
        // Without a key, `append` and `replace` can have several rows with one ID.
        fixture.write(
            "contracts/listed.contract",
            "Contract: Listed\n  @version(1.0.0)\n  @owner(shop)\n\n  id    int64\n  name  string\n  city  string\n",
        );
        fixture.write(
            "features/customers.dsl",
            feature(&sink).replace(
                "path=\"out/customers\", contract=Customer) as",
                "path=\"out/customers\", contract=Listed) as",
            ),
        );
        let rows = load(&fixture, "1,Ann,New York/A,i\n2,Bob,Bern,i\n");
        assert_eq!(rows, "1,Ann,New York/A\n2,Bob,Bern\n", "{mode}");
        assert!(
            fixture.exists("out/customers/city=New York%2FA/id=1"),
            "{mode}"
        );
        let expected = match mode {
            "mode=merge" => "1,Ann,Bern\n2,Bob,Bern\n",
            "mode=replace, by=city" => "1,Ann,Bern\n1,Ann,New York/A\n",
            "mode=append" => "1,Ann,Bern\n1,Ann,New York/A\n2,Bob,Bern\n",
            _ => "1,Ann,Bern\n",
        };
        let rows = load(&fixture, "1,Ann,Bern,u\n");
        let mut sorted: Vec<&str> = rows.lines().collect();
        sorted.sort_unstable();
        assert_eq!(sorted.join("\n") + "\n", expected, "{mode}");
    }
}

/// Without its log, a partitioned Delta table is a Hive-partitioned Parquet directory.
#[test]
fn columns_can_be_in_the_path_of_a_file() {
    let fixture = fixture("mode=append, partition=city");
    load(&fixture, "1,Ann,New York/A,i\n2,Bob,,i\n");
    let source =
        "@source(type=parquet, path=\"out/customers/*/*.parquet\", contract=Customer) as customers";
    let (start, end) = (
        feature("mode=append, partition=city"),
        "@source(type=delta, path=\"out/customers\", contract=Customer) as customers",
    );
    fixture.write("features/customers.dsl", start.replace(end, source));
    std::fs::remove_dir_all(fixture.path("out/customers/_delta_log")).unwrap();
    fixture.run_scenario("list").succeeds();
    assert_eq!(
        fixture.text("out/list.csv"),
        "id,name,city\n1,Ann,New York/A\n2,Bob,\n"
    );
}

/// With `order=`, a change that arrives late does not replace a newer one that the table has
/// already.
#[test]
fn a_late_change_does_not_replace_a_newer_one() {
    let fixture = fixture("mode=merge, delete=\"op = 'd'\"");
    let key = "@key(id, duplicates=keep_last, order=at)";
    fixture.write(
        "contracts/customer.contract",
        CONTRACTS
            .replace("@key(id)", key)
            .replace("  city  string\n", "  city  string\n  at    int64\n"),
    );
    let load = |changes: &str| {
        fixture.write("in/changes.csv", format!("id,name,city,at,op\n{changes}"));
        fixture.run_all().succeeds();
        fixture
            .text("out/list.csv")
            .replace("id,name,city,at\n", "")
    };
    load("1,Ann,Bern,5,u\n2,Bob,Oslo,5,u\n3,Cem,Rome,5,u\n");
    assert_eq!(
        load("1,Ann,Old,4,u\n2,Bob,New,5,u\n3,Cem,Rome,4,d\n4,Dan,,1,i\n"),
        "1,Ann,Bern,5\n2,Bob,New,5\n3,Cem,Rome,5\n4,Dan,,1\n"
    );
}

#[test]
fn values_that_cannot_be_directories_are_reported_before_anything_is_written() {
    let fixture = fixture("mode=append, partition=name");
    for (name, message) in [
        ("\"\"".to_owned(), "nullif(name, '')"),
        ("x".repeat(300), "whose name is too long"),
    ] {
        fixture.write(
            "in/changes.csv",
            format!("id,name,city,op\n1,{name},Bern,i\n"),
        );
        fixture
            .run_scenario("load")
            .fails()
            .errors_contain(&[message]);
    }
    load(&fixture, "1,Ann,Bern,i\n");
}

#[test]
fn a_changed_contract_keeps_the_values_of_a_table() {
    let sink = "mode=history";
    let fixture = fixture(sink);
    let contract = |city: &str| {
        let key = "@version(1.0.0)\n  @owner(shop)\n  @key(id, valid_from)";
        let fields = format!("  id    int64\n  name  string\n{city}  valid_from  date\n");
        format!(
            "Contract: Customer\n  {key}\n\n{fields}  valid_to    date\n\nContract: Change\n  {key}\n\n{fields}  op    string\n"
        )
    };
    fixture.write(
        "features/customers.dsl",
        feature(sink).replace("order by id", "order by id, valid_from"),
    );
    fixture.write("contracts/customer.contract", contract("  city  string\n"));
    fixture
        .write("in/changes.csv", "id,name,city,valid_from,op\n1,Ann,Rome,2025-01-01,i\n1,Ann,Bern,2026-01-01,i\n2,Bob,Oslo,2026-01-01,i\n");
    fixture.run_scenario("load").succeeds();
    fixture.write("contracts/customer.contract", contract(""));
    fixture.write(
        "in/changes.csv",
        "id,name,valid_from,op\n1,Ann,2026-01-02,i\n2,Rob,2026-01-02,i\n",
    );
    fixture.run_scenario("load").succeeds();
    fixture.write("contracts/customer.contract", contract("  city  string\n"));
    fixture.run_scenario("list").succeeds();
    let expected = "id,name,city,valid_from,valid_to\n1,Ann,Rome,2025-01-01,2026-01-01\n1,Ann,Bern,2026-01-01,\n2,Bob,Oslo,2026-01-01,2026-01-02\n2,Rob,,2026-01-02,\n";
    assert_eq!(fixture.text("out/list.csv"), expected);
    // A new name would leave the earlier rows without a value.
    let renamed = contract("  town  string\n").replacen(
        "  valid_to    date\n",
        "  valid_to    date\n\n  @renamed_from(city, to=town)\n",
        1,
    );
    fixture.write("contracts/customer.contract", renamed);
    fixture.write(
        "in/changes.csv",
        "id,name,town,valid_from,op\n1,Ann,Rome,2026-01-03,i\n",
    );
    fixture
        .run_scenario("load")
        .errors_contain(&["`city` is now `town`"]);
}

#[test]
fn a_scenario_writes_a_table_once() {
    let fixture = fixture(
        "mode=append, name=a) when id > 1\n  @sink(type=delta, path=\"out/customers\", contract=Customer, mode=append, name=b) otherwise\n  @sink(type=csv, path=\"out/x.csv\"",
    );
    fixture.assert_rejected(&["E0406"]);
}

/// Each file is added once, also if it arrives late or is changed.
#[test]
fn only_new_files_are_read() {
    let fixture = fixture("mode=append");
    let source = "path=\"in/*.csv\", contract=Change, since=last";
    fixture.write(
        "features/customers.dsl",
        feature("mode=append").replace("path=\"in/changes.csv\", contract=Change", source),
    );
    fixture.write(
        "contracts/customer.contract",
        CONTRACTS.replace("  @key(id)\n", ""),
    );
    let file = |name: &str, rows: &str| {
        fixture.write(
            &format!("in/{name}.csv"),
            format!("id,name,city,op\n{rows}"),
        )
    };
    let run = || {
        fixture
            .request()
            .select("load")
            .select("list")
            .run()
            .succeeds();
        fixture.text("out/list.csv").replace("id,name,city\n", "")
    };
    file("b", "1,Ann,,i\n");
    assert_eq!(run(), "1,Ann,\n");
    assert_eq!(run(), "1,Ann,\n");
    file("a", "2,Bob,,i\n");
    assert_eq!(run(), "1,Ann,\n2,Bob,\n");
    // The same content again is not new, but a further line is.
    file("a", "2,Bob,,i\n");
    assert_eq!(run(), "1,Ann,\n2,Bob,\n");
    file("a", "2,Bob,,i\n2,Rob,,i\n");
    assert_eq!(run(), "1,Ann,\n2,Bob,\n2,Rob,\n");
    // A failed run has read nothing.
    file("c", "3,Cem,,i\n");
    fixture.write(
        "features/more.dsl",
        "Feature: M\n\nScenario: M\n  @source(type=csv, path=\"x.csv\", contract=Change)\n  @sink(type=csv, path=\"m.csv\")\n",
    );
    assert_eq!(run(), "1,Ann,\n2,Bob,\n2,Rob,\n3,Cem,\n");
    std::fs::remove_dir_all(fixture.root().join(".runi")).unwrap();
    file("d", "4,Dan,,i\n");
    assert_eq!(run(), "1,Ann,\n2,Bob,\n2,Rob,\n3,Cem,\n4,Dan,\n");
}

/// What a run adds depends on the rows that the table has, so it does not replace those of the last
/// run.
#[test]
fn rows_that_complement_a_table_replace_none() {
    let fixture = fixture("mode=append");
    let new = |name: &str| {
        feature("mode=append").replace("in/changes.csv", "in/*.csv").replace(
            "  @sink(type=delta",
            &format!(
                "  @source(type=previous, sink=customer, contract=Customer) as known\n  @step(name=New)\n    \
                 @do  select c.id, {name} as name, c.city from changes c left join known k on c.id = k.id where k.id is null\n  @sink(type=delta"
            ),
        )
    };
    fixture.write("features/customers.dsl", new("c.name"));
    load(&fixture, "1,Ann,,i\n");
    fixture.write("in/more.csv", "id,name,city,op\n2,Bob,,i\n");
    assert_eq!(load(&fixture, "1,Ann,,i\n"), "1,Ann,\n2,Bob,\n");
    fixture.write("features/customers.dsl", new("upper(c.name)"));
    assert_eq!(load(&fixture, "1,Ann,,i\n"), "1,Ann,\n2,Bob,\n");
    let other = new("c.name").replace(
        "sink=customer, contract=Customer",
        "sink=customer, contract=Change",
    );
    fixture.write("features/customers.dsl", other);
    fixture.assert_rejected(&[
        "the sink's contract is not `Change`",
        "write `contract=Customer`",
    ]);
}

#[test]
fn new_files_need_a_location_for_their_rows() {
    let fixture = fixture("mode=append");
    fixture.write("in/a.csv", "id,name,city,op\n1,Ann,,i\n");
    let source = "path=\"in/*.csv\", contract=Change, since=last";
    let feature =
        feature("mode=append").replace("path=\"in/changes.csv\", contract=Change", source);
    let quarantine = "mode=append)\n  @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n";
    fixture.write(
        "features/customers.dsl",
        feature.replacen("mode=append)\n", quarantine, 1),
    );
    fixture.assert_rejected(&["E0408"]);
    fixture.write(
        "features/customers.dsl",
        feature.replacen("mode=append)\n", "mode=append)\n  @interval(day)\n", 1),
    );
    fixture.assert_rejected(&["`since=` cannot be combined with `@interval`"]);
    fixture.write("features/customers.dsl", &feature);
    fixture.run_all().succeeds();
    std::fs::remove_dir_all(fixture.root().join("out")).unwrap();
    // The position is gone with the table.
    fixture.run_all().succeeds();
    assert_eq!(fixture.text("out/list.csv"), "id,name,city\n1,Ann,\n");
    // A file that has the size and the time of the one before is still another file.
    let times = std::fs::metadata(fixture.root().join("in/a.csv"))
        .unwrap()
        .modified()
        .unwrap();
    fixture.write("in/a.csv", "id,name,city,op\n2,Bob,,i\n");
    std::fs::File::options()
        .write(true)
        .open(fixture.root().join("in/a.csv"))
        .unwrap()
        .set_modified(times)
        .unwrap();
    fixture.run_all().fails().errors_contain(&["E0848"]);
}

#[test]
fn the_end_of_a_version_is_as_sensitive_as_its_start() {
    let fixture = fixture("mode=history");
    let fields =
        "  id          int64  @required\n  valid_from  date   @required @pii(birth) @access(hr)\n";
    let contract = |end: &str| {
        format!(
            "Contract: Customer\n  @version(1.0.0)\n  @owner(shop)\n  @key(id, valid_from)\n\n{fields}  valid_to    date  {end}\n\nContract: Change\n  @version(1.0.0)\n  @owner(shop)\n\n{fields}"
        )
    };
    fixture.write("in/changes.csv", "id,valid_from\n");
    fixture.write("contracts/customer.contract", contract(""));
    fixture.write(
        "features/customers.dsl",
        feature("mode=history")
            .split("Scenario: List")
            .next()
            .unwrap(),
    );
    fixture.assert_rejected(&["E0501", "`valid_to`"]);
    fixture.write(
        "contracts/customer.contract",
        contract("@pii(birth) @access(hr)"),
    );
    fixture.assert_accepted();
}
