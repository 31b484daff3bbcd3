//! Delta tables that mark removed rows, and do not write their files again.

use super::support::Fixture;
use runi_connectors::delta::MaintenanceTask;
use runi_model::scalar;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

const NO_RETENTION: Option<scalar::Duration> = Some(scalar::Duration { ms: 0 });

const CONTRACT: &str = "Contract: Stock
  @version(1.0.0)
  @owner(shop)
  @key(id, duplicates=keep_last, order=at)

  id  int64  @required
  at  int64  @required
  amount  int64  @required
";

const FEATURE: &str = r#"Feature: Stock

Scenario: Load
  @source(type=csv, path="in.csv", contract=Stock) as stock
  @sink(type=delta, path="out/stock", contract=Stock, mode=merge, delete="amount < 0", deletion_vectors=true)

Scenario: Sum
  @source(type=delta, path="out/stock", contract=Stock) as stock
  @step(name=Total)
    @do  select count(*) as kinds, sum(amount) as amount from stock
  @sink(type=csv, path="out/sum.csv")
"#;

/// A table with the rows 0 to 99, each from the time 5 and with the amount 1.
fn fixture(feature: &str) -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write("contracts/stock.contract", CONTRACT);
    fixture.write("features/stock.dsl", feature);
    assert_eq!(
        load(
            &fixture,
            &(0..100).map(|id| format!("{id},5,1\n")).collect::<String>()
        ),
        "100,100"
    );
    fixture
}

/// Merges these rows, and returns the number of rows in the table and their sum.
#[track_caller]
fn load(fixture: &Fixture, rows: &str) -> String {
    fixture.write("in.csv", format!("id,at,amount\n{rows}"));
    fixture.run_scenario("load").succeeds();
    sum(fixture)
}

#[track_caller]
fn sum(fixture: &Fixture) -> String {
    fixture.run_scenario("sum").succeeds();
    fixture
        .text("out/sum.csv")
        .lines()
        .last()
        .unwrap()
        .to_owned()
}

fn files(fixture: &Fixture, extension: &str) -> BTreeSet<String> {
    fixture
        .files("out/stock")
        .into_iter()
        .filter(|name| name.ends_with(extension) && !name.contains("_delta_log"))
        .collect()
}

#[test]
fn a_file_stays_until_it_has_lost_a_quarter_of_its_rows() {
    let fixture = fixture(FEATURE);
    let removed =
        |ids: std::ops::Range<i32>| ids.map(|id| format!("{id},6,-1\n")).collect::<String>();
    assert_eq!(load(&fixture, &removed(0..20)), "80,80");
    assert_eq!(load(&fixture, &removed(10..25)), "75,75");
    assert_eq!(
        (
            files(&fixture, ".parquet").len(),
            files(&fixture, ".bin").len()
        ),
        (1, 2)
    );
    assert_eq!(load(&fixture, &removed(99..100)), "74,74");
    assert_eq!(
        (
            files(&fixture, ".parquet").len(),
            files(&fixture, ".bin").len()
        ),
        (2, 2)
    );
}

#[test]
fn only_a_sink_that_asks_for_them_enables_vectors() {
    let fixture = fixture(&FEATURE.replace(", deletion_vectors=true", ""));
    assert_eq!(load(&fixture, "0,6,2\n"), "100,101");
    assert_eq!(files(&fixture, ".bin").len(), 0);
    fixture.write("features/stock.dsl", FEATURE);
    assert_eq!(load(&fixture, "1,6,2\n"), "100,102");
    assert_eq!(files(&fixture, ".bin").len(), 1);
    // From now on, the table itself asks for them.
    fixture.replace("features/stock.dsl", ", deletion_vectors=true", "");
    assert_eq!(load(&fixture, "2,6,2\n"), "100,103");
    assert_eq!(files(&fixture, ".bin").len(), 2);
}

#[test]
fn a_deleted_row_only_returns_with_a_newer_version() {
    let fixture = fixture(FEATURE);
    assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
    assert_eq!(load(&fixture, "0,1,10\n1,1,10\n"), "99,99");
    assert_eq!(load(&fixture, "0,7,10\n1,1,10\n"), "100,109");
}

#[test]
fn a_reader_notices_that_rows_were_deleted() {
    let fixture = fixture(&FEATURE.replace(
        "type=csv, path=\"out/sum.csv\"",
        "type=csv, path=\"out/sum.csv\")\n  @sink(type=delta, path=\"out/sums\", mode=append",
    ));
    assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
    assert_eq!(fixture.table("out/sums").len(), 2);
    // Without the run log, only the digest of the table shows a change, as when another program
    // writes it.
    for (row, expected) in [("1,6,-1", "98,98"), ("2,6,-1", "97,97")] {
        fixture.write("in.csv", format!("id,at,amount\n{row}\n"));
        fixture.run_scenario("load").succeeds();
        std::fs::remove_dir_all(fixture.path(".runi")).unwrap();
        assert_eq!(sum(&fixture), expected);
    }
    assert_eq!(fixture.table("out/sums").len(), 4);
}

#[test]
fn deleted_rows_are_restored_and_removed_for_good() {
    let fixture = fixture(FEATURE);
    assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
    assert_eq!(load(&fixture, "1,6,-1\n"), "98,98");
    for (version, expected) in [(0, "100,100"), (1, "99,99")] {
        fixture.maintain("out/stock", MaintenanceTask::Restore(version));
        assert_eq!(sum(&fixture), expected);
    }
    fixture.maintain("out/stock", MaintenanceTask::Vacuum(NO_RETENTION));
    assert_eq!(
        (sum(&fixture).as_str(), files(&fixture, ".bin").len()),
        ("99,99", 1)
    );
    fixture.assert_maintenance_fails(
        "out/stock",
        MaintenanceTask::Restore(2),
        &["deletion_vector_", "perhaps because of a vacuum"],
    );
    fixture.maintain("out/stock", MaintenanceTask::Compact);
    fixture.maintain("out/stock", MaintenanceTask::Vacuum(NO_RETENTION));
    assert_eq!(
        (
            sum(&fixture).as_str(),
            files(&fixture, ".bin").len(),
            files(&fixture, ".parquet").len()
        ),
        ("99,99", 0, 1)
    );
    assert_eq!(fixture.table("out/stock").len(), 99);
}

/// The file got its vector a month ago, but was part of the table until today.
#[test]
fn a_vacuum_keeps_what_was_needed_a_moment_ago() {
    let fixture = fixture(FEATURE);
    assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
    let long_ago = SystemTime::now() - Duration::from_secs(30 * 24 * 60 * 60);
    let millis = long_ago
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64;
    let entry = "out/stock/_delta_log/00000000000000000001.json";
    let aged = fixture
        .text(entry)
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .fold(String::new(), |text, mut action: serde_json::Value| {
            for time in ["/remove/deletionTimestamp", "/commitInfo/timestamp"] {
                action
                    .pointer_mut(time)
                    .into_iter()
                    .for_each(|time| *time = millis.into());
            }
            format!("{text}{action}\n")
        });
    fixture.write(entry, aged);
    for name in files(&fixture, "") {
        std::fs::File::open(
            fixture
                .path("out/stock")
                .join(name.trim_start_matches("out/stock/")),
        )
        .unwrap()
        .set_modified(long_ago)
        .unwrap();
    }
    fixture.maintain("out/stock", MaintenanceTask::Compact);
    fixture.maintain("out/stock", MaintenanceTask::Vacuum(None));
    fixture.maintain("out/stock", MaintenanceTask::Restore(1));
    assert_eq!(sum(&fixture), "99,99");
}

#[test]
fn a_damaged_vector_is_an_error() {
    let fixture = fixture(FEATURE);
    assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
    let name = files(&fixture, ".bin").pop_first().unwrap();
    let name = format!("out/stock/{}", name.trim_start_matches("out/stock/"));
    let intact = fixture.bytes(&name);
    let mut flipped = intact.clone();
    flipped[intact.len() - 6] ^= 1;
    fixture.write("in.csv", "id,at,amount\n1,6,2\n");
    for bytes in [&flipped, &intact[..intact.len() - 1], &[]] {
        fixture.write(&name, bytes);
        for scenario in ["load", "sum"] {
            fixture
                .run_scenario(scenario)
                .errors_contain(&["deletion vector", "is damaged"]);
        }
    }
}

/// The newer version of the row would stay, beside the one that is loaded again.
#[test]
fn a_day_with_a_changed_row_cannot_run_again() {
    let fixture = fixture(FEATURE);
    let days = "\nScenario: Days\n  @source(type=csv, path=\"days/${start}.csv\", contract=Stock) as stock\n  @interval(day)\n  \
                @sink(type=delta, path=\"out/stock\", contract=Stock, mode=append)\n";
    fixture.write("features/stock.dsl", format!("{FEATURE}{days}"));
    let day = |day: i32, amount: i32| {
        let name = format!("2026-01-0{day}");
        let rows: String = (0..10)
            .map(|id| format!("{},5,{amount}\n", day * 100 + id))
            .collect();
        fixture.write(&format!("days/{name}.csv"), format!("id,at,amount\n{rows}"));
        fixture
            .request()
            .select("days")
            .backfill(&name, &name)
            .force()
            .run()
    };
    for number in 1..=3 {
        day(number, 1).succeeds();
    }
    assert_eq!(load(&fixture, "100,6,2\n"), "130,131");
    day(1, 3).errors_contain(&["E0841", "has rewritten them"]);
    fixture.maintain("out/stock", MaintenanceTask::Compact);
    day(1, 3).errors_contain(&["E0841", "has rewritten them"]);
    assert_eq!(load(&fixture, "200,6,2\n"), "130,132");
    day(2, 3).errors_contain(&["E0841", "has rewritten them"]);
    day(3, 3).succeeds();
    assert_eq!(sum(&fixture), "130,152");
}

#[test]
fn only_delta_sinks_that_remove_rows_can_have_vectors() {
    let fixture = fixture(FEATURE);
    fixture.replace(
        "features/stock.dsl",
        "mode=merge, delete=\"amount < 0\"",
        "mode=append",
    );
    fixture.replace(
        "features/stock.dsl",
        "sum.csv\"",
        "sum.csv\", deletion_vectors=true",
    );
    fixture.assert_rejected(&[
        "`deletion_vectors=` needs `mode=merge`",
        "`csv` has no argument `deletion_vectors=`",
    ]);
}

const FIRST_ENTRY: &str = "out/stock/_delta_log/00000000000000000000.json";

#[test]
fn a_file_is_removed_as_its_writer_has_spelled_it() {
    for feature in [
        FEATURE.to_owned(),
        FEATURE.replace(", deletion_vectors=true", ""),
    ] {
        let fixture = fixture(&feature);
        fixture.replace(FIRST_ENTRY, "\"path\":\"part-", "\"path\":\"p%61rt-");
        assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
        fixture.maintain("out/stock", MaintenanceTask::Restore(0));
        assert_eq!(sum(&fixture), "100,100");
    }
}

#[test]
fn statistics_keep_their_digits() {
    let fixture = fixture(FEATURE);
    let exact = r#"\"amount\":1.000000000000000000001"#;
    fixture.replace(FIRST_ENTRY, r#"\"amount\":1"#, exact);
    assert_eq!(load(&fixture, "0,6,-1\n"), "99,99");
    let entry = fixture.text("out/stock/_delta_log/00000000000000000001.json");
    assert!(
        entry.contains(exact) && entry.contains(r#"\"tightBounds\":false"#),
        "{entry}"
    );
}

#[test]
fn an_invariant_of_a_nested_field_is_rejected() {
    let fixture = fixture(FEATURE);
    let field =
        r#"{"name":"x","type":"long","nullable":true,"metadata":{"delta.invariants":"{}"}}"#;
    let column = format!(
        r#""fields":[{{"name":"s","type":{{"type":"struct","fields":[{field}]}},"nullable":true,"metadata":{{}}}},"#
    );
    fixture.replace(FIRST_ENTRY, r#"\"fields\":["#, &column.replace('"', "\\\""));
    fixture.write("in.csv", "id,at,amount\n1,6,2\n");
    fixture
        .run_scenario("load")
        .fails()
        .errors_contain(&["column `s` of the table has `delta.invariants`"]);
}

#[test]
fn a_record_number_counts_the_deleted_rows_of_its_file() {
    let copy = r#"
Scenario: Copy
  @source(type=delta, path="out/stock", contract=Stock) as stock
  @sink(type=csv, path="out/copy.csv")
"#;
    let fixture = fixture(&format!("{FEATURE}{copy}"));
    assert_eq!(load(&fixture, "0,6,-1\n1,6,-1\n50,6,-1\n"), "97,97");

    fixture.write(
        "Runi.toml",
        "[workspace]\nname = \"test\"\nedition = \"2026\"\n\n[lineage]\nrecords = true\n",
    );
    fixture.run_scenario("copy").succeeds();

    let copied = fixture.text("out/copy.csv");
    assert_eq!(copied.lines().count(), 98);
    for line in copied.lines().skip(1) {
        let id: u64 = line.split(',').next().unwrap().parse().unwrap();
        assert!(line.ends_with(&format!(",{}", id + 1)), "{line}");
    }
}
