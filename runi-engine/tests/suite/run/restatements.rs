//! Edits and corrections never lose rows that their sources may no longer have.

use super::support::Fixture;

const CONTRACT: &str = "contracts/item.contract";
const FEATURE: &str = "features/load.dsl";

const CITY: &str = "  city string\n";
const DATED: &str = "Contract: Item\n  @key(id)\n  id int64 @required\n  city string\n  \
    valid_from date @required\n";
const UNDATED: &str = "Contract: Item\n  id int64 @required\n  city string\n";

const SNAPSHOT: &str = r#"@source(type=csv, path="in/a.csv", contract=Item) as src"#;
const DAYS: &str =
    "@source(type=csv, path=\"in/${start}.csv\", contract=Item) as src\n  @interval(day)";
const HISTORY: &str = r#"@sink(type=delta, path="out/dst", name=dst, mode=history, key=id)"#;
const APPEND: &str = r#"@sink(type=delta, path="out/dst", name=dst, mode=append)"#;

const VERSIONS: [&str; 4] = ["id", "city", "valid_from", "valid_to"];

fn fixture(contract: &str, lines: &[&str]) -> Fixture {
    let feature = format!(
        "Feature: Load\n\nScenario: Load\n  {}\n",
        lines.join("\n  ")
    );
    Fixture::new(&[(CONTRACT, contract), (FEATURE, &feature)])
}

/// The sorted rows of the sink, each with the values of these columns.
fn rows(fixture: &Fixture, columns: &[&str]) -> Vec<String> {
    let mut rows = Vec::new();
    for row in fixture.table("out/dst") {
        // A data file lacks the columns that its load did not write.
        let values = columns.iter().map(|name| row.get(*name).cloned().flatten());
        let values: Vec<String> = values.map(Option::unwrap_or_default).collect();
        rows.push(values.join(","));
    }
    rows.sort();
    rows
}

#[test]
fn a_removed_column_keeps_its_values_in_all_versions() {
    let fixture = fixture(DATED, &[SNAPSHOT, HISTORY]);
    for row in ["1,Bern,2026-01-01", "1,Rome,2026-01-02"] {
        fixture.write("in/a.csv", format!("id,city,valid_from\n{row}\n"));
        fixture.run_all().succeeds();
    }

    fixture.replace(CONTRACT, CITY, "");
    fixture.write("in/a.csv", "id,valid_from\n1,2026-01-02\n");
    fixture.run_all().succeeds();

    let expected = ["1,Bern,2026-01-01,2026-01-02", "1,Rome,2026-01-02,"];
    assert_eq!(rows(&fixture, &VERSIONS), expected);
}

#[test]
fn an_edit_does_not_reread_the_source_of_a_history() {
    let source = SNAPSHOT.replace("Item", "Item, since=valid_from");
    let step = "@step(name=Named)\n    @do city = lower(city)";
    let fixture = fixture(DATED, &[&source, step, HISTORY]);
    let text = "id,city,valid_from\n1,Bern,2026-01-01\n2,,2026-03-01\n";
    fixture.write("in/a.csv", text);
    fixture.run_all().succeeds();

    fixture.replace(FEATURE, "lower", "upper");
    let notices = fixture.run_all().succeeds().records[0].notices.join("\n");

    assert_eq!(rows(&fixture, &["id", "city"]), ["1,bern", "2,"]);
    assert!(notices.contains("permanently deletes"), "{notices}");
}

#[test]
fn a_late_upstream_row_does_not_apply_an_earlier_edit_to_a_history() {
    let lines = [
        SNAPSHOT,
        r#"@sink(type=delta, path="out/mid", contract=Item, mode=merge)"#,
        "\nScenario: Track",
        r#"@source(type=delta, path="out/mid", contract=Item, since=valid_from) as mid"#,
        "@step(name=Named)\n    @do city = lower(city)",
        HISTORY,
    ];
    let fixture = fixture(DATED, &lines);
    let text = "id,city,valid_from\n1,Bern,2026-01-01\n2,,2026-03-01\n";
    fixture.write("in/a.csv", text);
    fixture.run_all().succeeds();
    fixture.replace(FEATURE, "lower", "upper");
    fixture.run_all().succeeds();

    fixture.write("in/a.csv", format!("{text}3,Oslo,2025-12-01\n"));
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0842", "1 stored version"]);

    assert_eq!(rows(&fixture, &["id", "city"]), ["1,bern", "2,"]);
}

#[test]
fn an_edit_only_rewrites_versions_if_it_is_forced() {
    let step = "@step(name=Named)\n    @do city = lower(city)";
    let fixture = fixture(DATED, &[SNAPSHOT, step, HISTORY]);
    fixture.write("in/a.csv", "id,city,valid_from\n1,Bern,2026-01-01\n");
    fixture.run_all().succeeds();

    fixture.replace(FEATURE, "lower", "upper");
    let parts = ["E0842", "1 stored version", "`--force`"];
    fixture.run_all().fails().errors_contain(&parts);
    assert_eq!(rows(&fixture, &["city"]), ["bern"]);

    fixture.request().force().run().succeeds();
    assert_eq!(rows(&fixture, &["city"]), ["BERN"]);

    // The source can still correct a version.
    fixture.write("in/a.csv", "id,city,valid_from\n1,Rome,2026-01-01\n");
    fixture.run_all().succeeds();
    assert_eq!(rows(&fixture, &["city"]), ["ROME"]);
}

#[test]
fn a_corrected_day_of_a_history_must_keep_its_keys() {
    let step = "@step(name=Dated)\n    @do valid_from = $start";
    let fixture = fixture(UNDATED, &[DAYS, step, HISTORY]);
    let days = || fixture.request().backfill("2026-01-01", "2026-01-02");
    fixture.write("in/2026-01-01.csv", "id,city\n1,Bern\n");
    fixture.write("in/2026-01-02.csv", "id,city\n1,Atlantis\n");
    days().run().succeeds();

    fixture.write("in/2026-01-02.csv", "id,city\n1,Bern\n2,Rome\n");
    days().run().succeeds();
    let expected = ["1,Bern,2026-01-01,", "2,Rome,2026-01-02,"];
    assert_eq!(rows(&fixture, &VERSIONS), expected);

    fixture.write("in/2026-01-02.csv", "id,city\n1,Oslo\n");
    for request in [days(), days().force()] {
        let parts = ["E0841", "cannot take them back"];
        request.run().fails().errors_contain(&parts);
        assert_eq!(rows(&fixture, &VERSIONS), expected);
    }

    days().full_refresh().run().succeeds();
    let expected = ["1,Bern,2026-01-01,2026-01-02", "1,Oslo,2026-01-02,"];
    assert_eq!(rows(&fixture, &VERSIONS), expected);
}

#[test]
fn an_edit_only_empties_a_purged_day_if_it_is_forced() {
    let step = "@interval(day)\n  @step(name=OfDay)\n    @do keep where valid_from = $start";
    let fixture = fixture(DATED, &[SNAPSHOT, step, APPEND]);
    let days = || fixture.request().backfill("2026-01-01", "2026-01-02");
    let recent = "id,city,valid_from\n2,Rome,2026-01-02\n";
    fixture.write("in/a.csv", format!("{recent}1,Bern,2026-01-01\n"));
    days().run().succeeds();

    fixture.write("in/a.csv", recent);
    fixture.replace(FEATURE, "= $start", "= $start and id > 0");
    let parts = ["E0842", "may have purged", "`--force`"];
    days().run().fails().errors_contain(&parts);
    assert_eq!(rows(&fixture, &["id"]), ["1", "2"]);

    days().force().run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["2"]);
}

/// Loads a day with two rows, of which the source then purges one.
fn partly_purged_day() -> Fixture {
    let contract = format!("{DATED}  seen date @required\n");
    let step = "@interval(day)\n  @step(name=OfDay)\n    @do keep where valid_from = $start";
    let fixture = fixture(&contract, &[SNAPSHOT, step, APPEND]);
    let recent = "id,city,valid_from,seen\n2,Rome,2026-01-01,2026-01-01\n";
    let all = format!("{recent}1,Bern,2026-01-01,2026-01-01\n");

    fixture.write("in/a.csv", all);
    let request = fixture.request().backfill("2026-01-01", "2026-01-01");
    request.run().succeeds();

    fixture.write("in/a.csv", recent);
    fixture
}

#[test]
fn another_time_column_only_shrinks_a_day_if_it_is_forced() {
    let fixture = partly_purged_day();
    let day = || fixture.request().backfill("2026-01-01", "2026-01-01");
    fixture.replace(FEATURE, "valid_from = $start", "seen = $start");

    let parts = ["E0842", "time column changed", "`--adopt`", "`--force`"];
    day().run().fails().errors_contain(&parts);
    assert_eq!(rows(&fixture, &["id"]), ["1", "2"]);

    day().adopt().run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["1", "2"]);

    day().force().run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["2"]);
}

#[test]
fn another_filter_on_the_same_time_column_may_shrink_a_day() {
    let fixture = partly_purged_day();
    fixture.replace(FEATURE, "= $start", "= $start and id > 1");

    let request = fixture.request().backfill("2026-01-01", "2026-01-01");
    request.run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["2"]);
}

#[test]
fn a_corrected_input_empties_its_day_even_after_an_edit() {
    let fixture = fixture(UNDATED, &[DAYS, APPEND]);
    let days = || fixture.request().backfill("2026-01-01", "2026-01-02");
    fixture.write("in/2026-01-01.csv", "id,city\n1,Bern\n");
    fixture.write("in/2026-01-02.csv", "id,city\n2,Rome\n");
    days().run().succeeds();

    fixture.write("in/2026-01-01.csv", "id,city\n");
    fixture.replace(CONTRACT, "@required", "@required @range(min=0)");
    days().run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["2"]);
}

#[test]
fn another_source_only_empties_or_shrinks_a_day_if_it_is_forced() {
    for remaining in ["", "1,Bern\n"] {
        let fixture = fixture(UNDATED, &[DAYS, APPEND]);
        let days = || fixture.request().backfill("2026-01-01", "2026-01-02");
        fixture.write("in/2026-01-01.csv", "id,city\n1,Bern\n2,Oslo\n");
        fixture.write("in/2026-01-02.csv", "id,city\n3,Rome\n");
        days().run().succeeds();

        fixture.write("new/2026-01-01.csv", format!("id,city\n{remaining}"));
        fixture.write("new/2026-01-02.csv", "id,city\n3,Rome\n");
        fixture.replace(FEATURE, "in/", "new/");
        let parts = ["E0842", "2 rows from other sources", "`--force`"];
        days().run().fails().errors_contain(&parts);
        assert_eq!(rows(&fixture, &["id"]), ["1", "2", "3"]);

        days().force().run().succeeds();
        assert_eq!(rows(&fixture, &["id"]).len(), remaining.lines().count() + 1);
    }
}

/// Loads two days from one upstream table, and then points the scenario at another one, which only
/// has the second day.
fn switched_to_recent_table() -> Fixture {
    let lines = [
        r#"@source(type=delta, path="out/all", contract=Item) as mid"#,
        "@interval(day)\n  @step(name=OfDay)\n    @do keep where valid_from = $start",
        APPEND,
        "\nScenario: Archive",
        DAYS,
        r#"@sink(type=delta, path="out/all", contract=Item, mode=append)"#,
        "\nScenario: Recent",
        DAYS,
        r#"@sink(type=delta, path="out/recent", contract=Item, mode=append)"#,
    ];
    let fixture = fixture(&DATED.replace("  @key(id)\n", ""), &lines);
    for (id, day) in [(1, "2026-01-01"), (2, "2026-01-02")] {
        let text = format!("id,city,valid_from\n{id},Bern,{day}\n");
        fixture.write(&format!("in/{day}.csv"), text);
    }

    for (slug, start) in [
        ("archive", "2026-01-01"),
        ("recent", "2026-01-02"),
        ("load", "2026-01-01"),
    ] {
        let request = fixture.request().select(slug);
        request.backfill(start, "2026-01-02").run().succeeds();
    }

    let source = r#"out/all", contract=Item) as"#;
    fixture.replace(FEATURE, source, &source.replace("all", "recent"));
    fixture
}

#[test]
fn days_from_another_source_are_not_reloaded_automatically() {
    let fixture = switched_to_recent_table();

    fixture.run_scenario("load").succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["1", "2"]);
}

#[test]
fn adopted_days_from_another_source_keep_their_rows_and_follow_its_corrections() {
    let fixture = switched_to_recent_table();
    let days = |slug: &str, start: &str| {
        let request = fixture.request().select(slug);
        request.backfill(start, "2026-01-02")
    };

    let parts = ["E0842", "from other sources", "--adopt"];
    let report = days("load", "2026-01-01").run();
    report.fails().errors_contain(&parts);
    days("load", "2026-01-01").adopt().run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["1", "2"]);

    let corrected = "id,city,valid_from\n3,Bern,2026-01-02\n";
    fixture.write("in/2026-01-02.csv", corrected);
    days("recent", "2026-01-02").run().succeeds();
    days("load", "2026-01-01").run().succeeds();
    assert_eq!(rows(&fixture, &["id"]), ["1", "3"]);
}

#[test]
fn a_table_can_lose_a_required_column() {
    let required = "  city string @required\n";
    let fixture = fixture(&UNDATED.replace(CITY, required), &[SNAPSHOT, APPEND]);
    fixture.write("in/a.csv", "id,city\n1,Bern\n");
    fixture.run_all().succeeds();

    fixture.replace(CONTRACT, required, "");
    fixture.write("in/a.csv", "id\n2\n");
    fixture.run_all().succeeds();
    assert_eq!(rows(&fixture, &["id", "city"]), ["1,Bern", "2,"]);
}

#[test]
fn another_mode_only_replaces_a_history_if_it_is_forced() {
    let fixture = fixture(DATED, &[SNAPSHOT, HISTORY]);
    for row in ["1,Bern,2026-01-01", "1,Rome,2026-01-02"] {
        fixture.write("in/a.csv", format!("id,city,valid_from\n{row}\n"));
        fixture.run_all().succeeds();
    }

    let history = "mode=history, key=id";
    for mode in ["mode=overwrite", "mode=merge, key=id", "mode=append"] {
        fixture.replace(FEATURE, history, mode);
        let parts = ["E0842", "`mode=history`", "--full-refresh"];
        fixture.run_all().fails().errors_contain(&parts);
        assert_eq!(rows(&fixture, &["city"]), ["Bern", "Rome"]);
        fixture.replace(FEATURE, mode, history);
    }

    fixture.replace(FEATURE, history, "mode=overwrite");
    fixture.request().force().run().succeeds();
    fixture.write("in/a.csv", "id,city,valid_from\n1,Oslo,2026-01-03\n");
    fixture.run_all().succeeds();
    assert_eq!(rows(&fixture, &["city"]), ["Oslo"]);
}
