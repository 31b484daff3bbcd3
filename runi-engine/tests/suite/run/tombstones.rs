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

/// A workspace that loads a log of files in `in`. `steps` precede the sink with these `arguments`.
fn log_fixture(key: &str, steps: &str, arguments: &str) -> Fixture {
    let contracts = CONTRACTS.replacen("Change\n", &format!("Change\n  @key({key})\n"), 1);
    let feature = format!(
        r#"Feature: Changes

Scenario: Load
  @source(type=csv, path="in/*.csv", contract=Change, since=last) as changes
  @step(name=Known)
    {steps}
  @sink(type=delta, path="out/rows", {arguments})
"#
    );

    let fixture = Fixture::new(&[
        ("contracts/changes.contract", &contracts),
        ("features/changes.dsl", &feature),
    ]);
    append(&fixture, 0, "");
    fixture
}

fn append(fixture: &Fixture, file: usize, rows: &str) {
    let text = format!("id,city,valid_from,gone\n{rows}");
    fixture.write(&format!("in/{file}.csv"), text);
}

/// The sorted rows of `out/rows`, each with the values of these columns.
fn rows(fixture: &Fixture, columns: &[&str]) -> Vec<String> {
    let mut rows = Vec::new();
    for row in fixture.table("out/rows") {
        let values = columns.iter().map(|name| row[*name].clone());
        let values: Vec<String> = values.map(Option::unwrap_or_default).collect();
        rows.push(values.join(","));
    }
    rows.sort();
    rows
}

const KNOWN: &str = "@do keep where city <> 'Atlantis'";
const PERIODS: [&str; 3] = ["city", "valid_from", "valid_to"];

#[test]
fn a_filtered_update_ends_its_version_in_any_order() {
    let changes = [
        "1,Bern,2026-01-01,false\n",
        "1,Atlantis,2026-01-02,false\n",
        "1,Bern,2026-01-03,false\n",
    ];
    let splits: [&[&[usize]]; 3] = [&[&[0, 1, 2]], &[&[0], &[1], &[2]], &[&[1], &[2], &[0]]];

    for runs in splits {
        let fixture = log_fixture("id, valid_from", KNOWN, "mode=history, key=id");
        for (file, run) in runs.iter().enumerate() {
            let text: String = run.iter().map(|index| changes[*index]).collect();
            append(&fixture, file, &text);
            fixture.run_all().succeeds();
        }

        let expected = ["Bern,2026-01-01,2026-01-02", "Bern,2026-01-03,"];
        assert_eq!(rows(&fixture, &PERIODS), expected, "{runs:?}");
    }
}

#[test]
fn a_history_needs_the_start_of_a_version_before_its_filter() {
    let steps = format!(
        "{KNOWN}\n  @step(name=Dated)\n    @do valid_from = coalesce(valid_from, date '2026-01-01')"
    );
    log_fixture("id", &steps, "contract=Version, mode=history").assert_rejected(&["E0421"]);

    log_fixture("id", "@do drop valid_from", "mode=history, key=id")
        .assert_rejected(&["`@do rename updated_at to valid_from`"]);
}

#[test]
fn a_retraction_in_the_future_does_not_silently_hide_its_correction() {
    let steps = "@do drop gone\n    @then valid_from < date '2900-01-01'";
    let key = "id, duplicates=keep_last, order=valid_from";
    let fixture = log_fixture(key, steps, "contract=Latest, mode=merge");
    let first = "1,Bern,2026-01-01,false\n2,Rome,2999-01-01,false\n";
    append(&fixture, 0, first);
    fixture.run_all().succeeds();

    append(&fixture, 1, "2,Rome,2026-01-02,false\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0853", "dated in the future", "--adopt"]);

    fixture.request().adopt().run().succeeds();
    append(&fixture, 2, "2,Oslo,2026-01-03,false\n");
    fixture.run_all().succeeds();
    assert_eq!(rows(&fixture, &["id", "city"]), ["1,Bern", "2,Oslo"]);
}

#[test]
fn a_change_before_an_expired_start_must_not_alter_its_version() {
    let fixture = fixture();
    let (load_only, _) = FEATURE.split_once("\nScenario: List latest").unwrap();
    let lines = load_only.split_inclusive('\n');
    let history: String = lines.filter(|line| !line.contains("mode=merge")).collect();
    fixture.write("features/changes.dsl", history);
    let others = (2..100_002).map(|id| format!("{id},,2026-01-05,false\n"));
    let first = "1,Bern,2026-01-01,false\n1,Bern,2026-01-03,false\n";
    load(&fixture, &(first.to_owned() + &others.collect::<String>()));

    // A snapshot repeats its old rows, and may have old rows with new keys.
    load(
        &fixture,
        "1,Bern,2026-01-01,false\n0,Oslo,2026-01-01,false\n",
    );

    // It would have to end on the third, which is forgotten.
    deliver(&fixture, "1,Rome,2026-01-02,false\n");
    fixture
        .run_scenario("load")
        .fails()
        .errors_contain(&["E0853", "could undo one"]);
}

#[test]
fn the_order_of_key_columns_is_not_a_change() {
    let (fixture, path) = (fixture(), "contracts/changes.contract");
    let contracts = CONTRACTS.replace("string", "string  @required");
    fixture.write(path, contracts.replace("@key(id, ", "@key(id, city, "));
    load(&fixture, "1,Bern,2026-01-03,true\n");

    fixture.write(path, contracts.replace("@key(id, ", "@key(city, id, "));
    deliver(&fixture, "1,Bern,2026-01-01,false\n");
    let report = fixture.run_scenario("load").succeeds();

    let notices = report.records[0].notices.concat();
    assert!(!notices.contains("earlier version"), "{notices}");
    assert_eq!(tables(&fixture), ["", "1,Bern,2026-01-01,2026-01-03\n"]);
}
