//! Which rows an erasure finds through queries and sources, and how it stops when interrupted.

use super::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::erase::{ErasureReport, ErasureRequest, ErasureStatus, erase};
use runi_engine::run::RunOptions;
use runi_io::secret::SecretOrigin;
use runi_model::ir::Pipeline;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const CONTRACTS: &str = "Contract: Customer
  @key(id)
  id     int64   @required
  email  string  @pii(email) @access(support)
  city   string
  boss   int64

Contract: Hashed
  email  string  @pii(email) @mask(hash)
  city   string

Contract: Contact
  city   string
  email  string  @pii(email) @access(support)

Contract: Tagged
  id     int64
  email  string  @pii(email) @access(support)
  x      string

Contract: Pseudonymous
  id     int64
  email  string  @pii(phone) @mask(hash)

Contract: Resident
  id    int64  @required
  city  string
";

const HEADER: &str = "id,email,city,boss\n";
const ANN: &str = "7,Ann@example.com,Rome,\n";
/// Ann is Zed's boss.
const ZED: &str = "8,zed@example.com,Oslo,7\n";

const CUSTOMERS: &str = r#"@source(type=csv, path="in.csv", contract=Customer) as customers"#;

fn request(contract: &str, field: &str, value: &str) -> ErasureRequest {
    ErasureRequest {
        id: None,
        contract: contract.to_owned(),
        field: field.to_owned(),
        value: value.to_owned(),
        with: BTreeSet::new(),
        is_one_person: false,
        keeps_going: false,
        assumed_deleted: Vec::new(),
        assumed_same_lineage: Vec::new(),
        is_preview: false,
        other_readers: Vec::new(),
    }
}

fn shop(scenarios: &str) -> Fixture {
    Fixture::new(&[
        ("contracts/shop.contract", CONTRACTS),
        ("features/shop.dsl", &format!("Feature: Shop\n{scenarios}")),
        ("in.csv", &[HEADER, ANN, ZED].concat()),
    ])
}

fn erase_ann(fixture: &Fixture) -> ErasureReport {
    let pipelines = fixture.pipelines();
    let keys = pipelines.iter().flat_map(Pipeline::secrets);
    let options = RunOptions {
        secrets: keys
            .map(|it| (it.clone(), SecretOrigin::Generated))
            .collect(),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };

    let request = request("Customer", "email", "ann@example.com");
    erase(&pipelines, &request, &options).unwrap()
}

/// Runs a query, and erases Ann after she has left the source. Returns the number of removed rows,
/// and whether the erasure is complete.
fn erase_from_query(sql: &str, contract: &str) -> (u64, bool) {
    let fixture = shop(&format!(
        "Scenario: Query\n  {CUSTOMERS}\n  @do   {sql}\n  \
         @sink(type=csv, path=\"out.csv\", contract={contract})\n"
    ));
    fixture.run_all().succeeds();
    fixture.write("in.csv", [HEADER, ZED].concat());

    let report = erase_ann(&fixture);
    let removed = report.locations.iter().map(|target| target.removed);
    (removed.sum(), report.is_complete())
}

#[test]
fn a_row_of_a_self_join_is_kept_however_the_query_is_written() {
    for sql in [
        "select e.city, b.email from customers e join customers b on e.boss = b.id",
        "select e.city, b.email from customers e, customers b where e.boss = b.id",
        "with c as (select * from customers) select e.city, b.email from c e join c b on e.boss = b.id",
        "select e.city, b.email from customers e, customers b where e.boss = b.id \
         union all select city, email from customers where id < 0",
        "select (select max(e.city) from customers e where e.boss = b.id) as city, b.email \
         from customers b",
    ] {
        assert_eq!(erase_from_query(sql, "Contact"), (0, false), "{sql}");
    }
}

#[test]
fn a_row_without_cells_of_other_rows_is_removed_however_the_query_is_written() {
    for sql in [
        "select city, email from customers where city <> 'customers'",
        "with c as (select * from customers) select city, email from c",
        "select city, email from customers where id in (select boss from customers)",
        "select city, email from customers where id = 7 \
         union all select city, email from customers where id = 8",
        "select replace(city, 'o', '0') as city, lower(email) as email from customers",
    ] {
        assert_eq!(erase_from_query(sql, "Contact"), (1, true), "{sql}");
    }
}

#[test]
fn only_a_column_s_own_case_conversion_makes_its_hashes_comparable() {
    let (removed, reported) = ((1, true), (0, false));

    for (columns, expected) in [
        ("lower(trim(email)) as email, city", removed),
        (
            "trim(upper(email)) as email, replace(city, 'o', '0') as city",
            removed,
        ),
        ("initcap(lower(email)) as email, city", removed),
        ("trim(email) as email, city", reported),
        ("trim(email) as email, lower(city) as city", reported),
        ("coalesce(email, lower(email)) as email, city", reported),
    ] {
        let sql = format!("select {columns} from customers");
        assert_eq!(erase_from_query(&sql, "Hashed"), expected, "{sql}");
    }
}

#[test]
fn a_join_with_generated_rows_has_no_other_person() {
    for sql in [
        "select id, email, x from customers, unnest([city]) as u(x)",
        "select id, email, x from customers, (values ('a')) as v(x)",
        "select id, email, (select 'a') as x from customers",
    ] {
        assert_eq!(erase_from_query(sql, "Tagged"), (1, true), "{sql}");
    }
}

#[test]
fn a_hashed_constant_is_not_reported() {
    let sql = "select id, cast(null as string) as email from customers";
    let fixture = shop(&format!(
        "Scenario: Query\n  {CUSTOMERS}\n  @do   {sql}\n  \
         @sink(type=csv, path=\"out.csv\", contract=Pseudonymous)\n"
    ));
    fixture.run_all().succeeds();

    let report = erase_ann(&fixture);

    let output = report.locations.iter().find(|it| it.path == "out.csv");
    let output = output.unwrap();
    assert_eq!(
        (output.removed, output.problems.len()),
        (1, 0),
        "{output:?}"
    );
}

#[test]
fn a_source_is_searched_with_the_contracts_of_all_scenarios() {
    let residents = r#"
Scenario: Residents
  @source(type=csv, path="in.csv", contract=Resident) as residents
  @sink(type=csv, path="residents.csv", contract=Resident)
"#;
    let cities = format!(
        "\nScenario: Cities\n  {CUSTOMERS}\n  @do   select id, city from customers\n  \
         @sink(type=csv, path=\"cities.csv\")\n"
    );

    for scenarios in [[residents, &cities], [&cities, residents]] {
        let fixture = shop(&scenarios.concat());
        fixture.run_all().succeeds();

        assert!(!erase_ann(&fixture).is_complete());
        for path in ["residents.csv", "cities.csv"] {
            assert_eq!(fixture.lines(path), ["id,city", "8,Oslo"], "{path}");
        }
    }
}

#[test]
fn the_other_files_of_a_glob_that_matches_an_output_are_searched() {
    let scenarios = format!(
        r#"
Scenario: Own
  {CUSTOMERS}
  @sink(type=csv, path="all/own.csv", contract=Customer)

Scenario: All
  @source(type=csv, path="all/*.csv", contract=Customer) as all_customers
  @sink(type=csv, path="contacts.csv", contract=Contact)
"#
    );

    for (own, foreign) in [(ZED, ANN), (ANN, ZED)] {
        let fixture = shop(&scenarios);
        fixture.write("in.csv", [HEADER, own].concat());
        fixture.write("all/foreign.csv", [HEADER, foreign].concat());
        fixture.run_all().succeeds();
        fixture.write("in.csv", HEADER);

        assert_eq!(erase_ann(&fixture).is_complete(), foreign == ZED);
        assert!(!fixture.text("contacts.csv").contains("Rome"));
    }
}

#[test]
fn lineage_continues_through_the_previous_output() {
    let fixture = shop(&format!(
        r#"
Scenario: Snapshot
  {CUSTOMERS}
  @source(type=previous, sink=snapshot, contract=Customer) as known
  @step(name=Current, from=customers)
    @do   keep where id > 0
  @sink(name=snapshot, type=csv, path="snapshot.csv", contract=Customer)
  @step(name=Earlier)
    @do   select id, city from known
  @sink(type=csv, path="earlier.csv", allow_empty=true)
"#
    ));
    fixture.run_all().succeeds();
    fixture.write("in.csv", [HEADER, ANN].concat());
    fixture.run_all().succeeds();
    assert!(fixture.text("earlier.csv").contains("Rome"));
    fixture.write("in.csv", HEADER);

    assert!(erase_ann(&fixture).is_complete());
    assert_eq!(fixture.lines("earlier.csv"), ["id,city", "8,Oslo"]);
}

#[test]
fn an_interrupted_erasure_returns_a_partial_report() {
    let second_sink = (
        r#"type=json, path="out/bad.jsonl", on=invalid"#,
        r#"type=csv, path="out/copy.csv""#,
    );
    let fixture = Fixture::rows_with("id,name\n1,ann\n2,bob\n", &[second_sink]);
    fixture.run_all().succeeds();
    let options = RunOptions::new(fixture.root(), "test", file_connectors());
    let request = ErasureRequest {
        is_one_person: true,
        ..request("Row", "name", "ann")
    };

    // Deletions wait for this lock, so the signal arrives between the start record and them.
    let lock = runi_io::rewrites::lock(fixture.root(), "").unwrap();
    let log = fixture.path(".runi/erasures.jsonl");
    let interrupt = Arc::clone(&options.interrupt);
    let signal = std::thread::spawn(move || {
        while !log.exists() {
            std::thread::sleep(Duration::from_millis(2));
        }
        interrupt.store(true, SeqCst);
        drop(lock);
    });
    let report = erase(&fixture.pipelines(), &request, &options).unwrap();
    signal.join().unwrap();

    assert_eq!(report.status, ErasureStatus::Interrupted);
    assert!(fixture.text(".runi/erasures.jsonl").contains(&report.id));
    for path in ["out/rows.csv", "out/copy.csv"] {
        let target = report.locations.iter().find(|target| target.path == path);
        let target = target.unwrap();
        assert_eq!((target.found.rows, target.removed), (1, 0), "{path}");
        assert!(!target.problems.is_empty(), "{path}");
        assert!(fixture.text(path).contains("ann"), "{path}");
    }
}
