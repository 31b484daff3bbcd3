//! Changes give the same table in whatever order they arrive.

use super::support::Fixture;

const CONTRACTS: &str = "Contract: Change
  id          int64  @required
  city        string
  valid_from  date   @required
  gone        boolean

Contract: Latest
  @key(id, duplicates=keep_last, order=valid_from)
  id          int64  @required
  city        string
  valid_from  date   @required

Contract: Version
  @key(id, valid_from)
  id          int64  @required
  city        string
  valid_from  date   @required
  valid_to    date
";

const FEATURE: &str = r#"Feature: Changes

Scenario: Load
  @source(type=csv, path="in/changes.csv", contract=Change) as changes
  @sink(type=delta, path="out/latest", contract=Latest, mode=merge, delete="gone")
  @sink(type=delta, path="out/versions", contract=Version, mode=history, delete="gone")

Scenario: List latest
  @source(type=delta, path="out/latest", contract=Latest) as latest
  @step(name=Sorted)
    @do  select * from latest order by id
  @sink(type=csv, path="out/latest.csv")

Scenario: List versions
  @source(type=delta, path="out/versions", contract=Version) as versions
  @step(name=Sorted)
    @do  select * from versions order by id, valid_from
  @sink(type=csv, path="out/versions.csv")
"#;

fn fixture() -> Fixture {
    let fixture = Fixture::new(&[]);
    fixture.write("contracts/changes.contract", CONTRACTS);
    fixture.write("features/changes.dsl", FEATURE);
    fixture
}

fn deliver(fixture: &Fixture, rows: &str) {
    fixture.write("in/changes.csv", format!("id,city,valid_from,gone\n{rows}"));
}

#[track_caller]
fn load(fixture: &Fixture, rows: &str) {
    deliver(fixture, rows);
    fixture.run_scenario("load").succeeds();
}

/// The rows of the upserted table, and those of the history.
fn tables(fixture: &Fixture) -> [String; 2] {
    fixture.run_all().succeeds();
    ["out/latest.csv", "out/versions.csv"].map(|path| {
        let text = fixture.text(path);
        text.split_once('\n').unwrap().1.to_owned()
    })
}

/// Each key gets the same four changes, but in other runs. So four runs cover all permutations, and
/// all ways to split them.
#[track_caller]
fn assert_order_is_irrelevant(changes: [&str; 4], latest: &[&str], versions: &[&str]) {
    let keys = 0..4_usize.pow(4);
    let fixture = fixture();
    for run in 0..4_usize {
        let mut rows = Vec::new();
        for key in keys.clone() {
            let due = (0..4_usize).filter(|index| (key >> (2 * index)) % 4 == run);
            rows.extend(due.map(|index| format!("{key},{}\n", changes[index])));
        }
        load(&fixture, &rows.concat());
    }

    let expected = [latest, versions].map(|rows| {
        let of_key = |key: usize| rows.iter().map(move |row| format!("{key},{row}\n"));
        keys.clone().flat_map(of_key).collect::<String>()
    });
    assert_eq!(tables(&fixture), expected);
}

#[test]
fn a_deleted_row_stays_deleted() {
    assert_order_is_irrelevant(
        [
            "Bern,2026-01-01,false",
            "Bern,2026-01-02,true",
            "Rome,2026-01-03,false",
            "Rome,2026-01-04,true",
        ],
        &[],
        &["Bern,2026-01-01,2026-01-02", "Rome,2026-01-03,2026-01-04"],
    );
}

#[test]
fn a_row_can_return_to_its_earlier_values() {
    assert_order_is_irrelevant(
        [
            "Bern,2026-01-01,false",
            "Rome,2026-01-02,false",
            "Rome,2026-01-03,true",
            "Bern,2026-01-04,false",
        ],
        &["Bern,2026-01-04"],
        &[
            "Bern,2026-01-01,2026-01-02",
            "Rome,2026-01-02,2026-01-03",
            "Bern,2026-01-04,",
        ],
    );
}

#[test]
fn an_empty_table_remembers_its_deletes_until_a_full_refresh() {
    let fixture = fixture();
    load(&fixture, "1,Bern,2026-01-03,true\n");
    load(&fixture, "1,Bern,2026-01-01,false\n");
    assert_eq!(tables(&fixture), ["", "1,Bern,2026-01-01,2026-01-03\n"]);

    let refresh = fixture.request().select("load").full_refresh();
    refresh.run().succeeds();
    load(&fixture, "1,Rome,2026-01-02,false\n");
    assert_eq!(tables(&fixture)[0], "1,Rome,2026-01-02\n");
}

#[test]
fn a_row_that_is_older_than_the_tombstones_fails_the_run() {
    let fixture = fixture();
    let history = "  @sink(type=delta, path=\"out/versions\"";
    let (upsert, _) = FEATURE.split_once(history).unwrap();
    fixture.write("features/changes.dsl", upsert);
    let deletes: Vec<String> = (0..=100_000)
        .map(|id| format!("{id},,2026-01-03,true\n"))
        .collect();
    load(&fixture, &deletes.concat());
    load(&fixture, "1,Bern,2026-01-04,false\n");

    deliver(&fixture, "2,Bern,2026-01-02,false\n");
    fixture
        .run_scenario("load")
        .fails()
        .errors_contain(&["could undo one", "`allow_late=true`"]);

    let allowed = upsert.replace("mode=merge", "mode=merge, allow_late=true");
    fixture.write("features/changes.dsl", allowed);
    fixture.run_scenario("load").succeeds();
}
