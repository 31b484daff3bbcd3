//! If the first step only keeps some rows, partitions without such rows are not read.

use super::support::{Fixture, stage};
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_model::record::RunStatus;

/// Writes five rows to a table with the partitions 2026-01-01 (1 row), 2026-01-02 (3 rows) and null
/// (1 row). Then reads it with a first step and other tags, and returns the number of rows that
/// were read, and the IDs of those that were kept.
fn read(contract: &str, step: &str, tags: &str) -> (u64, Vec<String>) {
    let fields = "  id int64 @required\n  day date\n  amount int64\n";
    let contracts = format!(
        "Contract: Sale\n{fields}\nContract: Read\n{contract}{fields}\nContract: Id\n  id int64\n"
    );
    let feature = format!(
        "Feature: Sales\n\nScenario: Write\n  @source(type=csv, path=\"sales.csv\", contract=Sale) as sales\n  \
         @sink(type=delta, path=\"table\", contract=Sale, partition=day)\n\nScenario: Read\n  \
         @source(type=delta, path=\"table\", contract=Read) as read\n{tags}  @step(name=Needed)\n    {step}\n  \
         @sink(type=csv, path=\"out.csv\", contract=Id, header=false)\n"
    );
    let rows =
        "id,day,amount\n1,2026-01-01,5\n2,2026-01-02,6\n3,2026-01-02,7\n4,2026-01-02,8\n5,,9\n";
    let files = [
        ("contracts/s.contract", contracts.as_str()),
        ("features/s.dsl", feature.as_str()),
        ("sales.csv", rows),
    ];
    let fixture = Fixture::new(&files);
    let mut last = None;
    for pipeline in fixture.pipelines() {
        let outcome = run(
            &pipeline,
            &RunOptions::new(fixture.root(), "test", file_connectors()),
        );
        assert_eq!(
            (
                outcome.error.map(|error| error.to_string()),
                outcome.record.status
            ),
            (None, RunStatus::Succeeded)
        );
        last = Some(outcome.record);
    }
    (
        stage(&last.unwrap(), "read").rows_in,
        fixture.lines("out.csv"),
    )
}

#[test]
fn only_needed_partitions_are_read() {
    for (step, rows, ids) in [
        ("@do keep where day = date '2026-01-01'", 1, &["1"][..]),
        (
            "@do keep where date '2026-01-01' < day and amount > 6",
            3,
            &["3", "4"],
        ),
        (
            "@do keep where day >= '2026-01-01' and day < '2026-01-02'",
            1,
            &["1"],
        ),
        // The rest of the condition can fail.
        (
            "@do keep where day = date '2026-01-01' and 10 / amount > 0",
            1,
            &["1"],
        ),
        // These may also keep rows of other days.
        (
            "@do keep where day = date '2026-01-01' or amount = 9",
            5,
            &["1", "5"],
        ),
        ("@do keep where day is null", 5, &["5"]),
        (
            "@when amount > 5\n    @do keep where day = date '2026-01-02'",
            5,
            &["1", "2", "3", "4"],
        ),
    ] {
        let (read, mut kept) = read("", step, "");
        kept.sort();
        assert_eq!(
            (read, kept),
            (rows, ids.iter().map(|id| (*id).to_owned()).collect()),
            "{step}"
        );
    }
}

#[test]
fn all_rows_are_read_if_they_matter() {
    let step = "@do keep where day = date '2026-01-01'";
    // The same ID in another partition would be a duplicate.
    assert_eq!(read("  @key(id)\n", step, "").0, 5);
    assert_eq!(read("  @unique(id, day)\n", step, "").0, 1);
    assert_eq!(read("", step, "  @quality(min_rows=5)\n").0, 5);
}
