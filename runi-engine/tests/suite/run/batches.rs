//! Tests that a run adds the rows of a batch to a table once.

use super::support::Fixture;
use crate::sink::tables::ids;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_io::dataset::Resolution;
use runi_model::record::{NotWritten, RunRecord, RunStatus};

fn fixture() -> Fixture {
    let contract = "Contract: Row\n  id int64 @required\n";
    let feature = "Feature: Copy\n\nScenario: Copy\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
                   @sink(type=delta, path=\"all\", mode=append, name=all)\n  @sink(type=csv, path=\"last.csv\", name=last)\n";
    Fixture::new(&[
        ("contracts/r.contract", contract),
        ("features/c.dsl", feature),
        ("in.csv", "id\n1\n2\n"),
    ])
}

fn run_with(fixture: &Fixture, force: bool) -> RunRecord {
    let pipeline = &fixture.pipelines()[0];
    let outcome = run(
        pipeline,
        &RunOptions {
            force,
            ..RunOptions::new(fixture.root(), "test", file_connectors())
        },
    );
    assert_eq!(
        (
            outcome.record.status,
            outcome.error.map(|error| error.to_string())
        ),
        (RunStatus::Succeeded, None)
    );
    outcome.record
}

/// The outputs that the run has not written.
fn unchanged(record: &RunRecord) -> Vec<&str> {
    record
        .unwritten
        .iter()
        .filter(|output| output.reason == NotWritten::Unchanged)
        .map(|output| output.path.as_str())
        .collect()
}

#[test]
fn rows_are_added_once() {
    let fixture = fixture();
    let all = fixture.root().join("all");
    assert!(run_with(&fixture, false).unwritten.is_empty());
    let record = run_with(&fixture, false);
    assert_eq!((unchanged(&record), record.outputs.len()), (vec!["all"], 1));
    assert_eq!(ids(&all), [1, 2]);
    assert!(run_with(&fixture, true).unwritten.is_empty());
    assert_eq!(ids(&all), [1, 2]);
    assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
    // Only the last batch is compared.
    for (text, rows) in [
        ("id\n3\n", 3),
        ("id\n1\n2\n", 5),
        ("id\n", 5),
        ("id\n1\n2\n", 7),
    ] {
        fixture.write("in.csv", text);
        assert!(run_with(&fixture, false).unwritten.is_empty());
        assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
        assert_eq!(ids(&all).len(), rows, "{text}");
    }
}

#[test]
fn a_changed_scenario_replaces_the_rows_of_the_last_batch() {
    let fixture = fixture();
    let all = fixture.root().join("all");
    run_with(&fixture, false);
    fixture.write("in.csv", "id\n3\n4\n");
    run_with(&fixture, false);
    // The position of a scenario does not matter.
    let text = fixture.lines("features/c.dsl").join("\n");
    fixture.write(
        "features/c.dsl",
        text.replace("Scenario: Copy", "# A comment.\n\nScenario: Copy"),
    );
    assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
    fixture.write(
        "features/c.dsl",
        text.replace(
            " as rows",
            " as rows\n  @step(name=Some)\n    @do   keep where id > 3",
        ),
    );
    assert!(run_with(&fixture, false).unwritten.is_empty());
    assert_eq!(ids(&all), [1, 2, 4]);
    assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
    // No row is left, and then there are some again.
    fixture.write(
        "features/c.dsl",
        text.replace(
            " as rows",
            " as rows\n  @step(name=None)\n    @do   keep where id > 100",
        ),
    );
    run_with(&fixture, false);
    assert_eq!(ids(&all), [1, 2]);
    fixture.write("features/c.dsl", &text);
    run_with(&fixture, false);
    assert_eq!(ids(&all), [1, 2, 3, 4]);
}

#[test]
fn forcing_a_range_does_not_duplicate_the_rows_of_other_scenarios() {
    let feature = r#"Feature: Loads

Scenario: Daily
  @source(type=csv, path="${start}.csv", contract=Row) as rows
  @interval(day)
  @sink(type=delta, path="days", mode=append, name=all)

Scenario: Other
  @source(type=csv, path="in.csv", contract=Row) as rows
  @sink(type=delta, path="other", mode=append, name=all)
"#;
    let fixture = Fixture::new(&[
        (
            "contracts/r.contract",
            "Contract: Row\n  id int64 @required\n",
        ),
        ("features/l.dsl", feature),
        ("2026-01-05.csv", "id\n1\n"),
        ("in.csv", "id\n7\n"),
    ]);
    let day = || fixture.request().backfill("2026-01-05", "2026-01-05");
    day().run().succeeds();
    fixture.write("2026-01-05.csv", "id\n2\n");

    day().force().run().succeeds();
    assert_eq!(ids(&fixture.root().join("days")), [2]);
    assert_eq!(ids(&fixture.root().join("other")), [7]);
}

#[test]
fn an_upstream_rerun_does_not_duplicate_rows() {
    let contract = "Contract: Row\n  id int64 @required\n";
    for (format, path) in [("delta", "between"), ("parquet", "between.parquet")] {
        let first = |order: &str| {
            format!(
                "Feature: One\n\nScenario: One\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  @step(name=Sorted)\n    \
                 @do select id from rows order by id {order}\n  @sink(type={format}, path=\"{path}\")\n"
            )
        };
        let second = format!(
            "Feature: Two\n\nScenario: Two\n  @source(type={format}, path=\"{path}\", contract=Row) as rows\n  \
             @sink(type=delta, path=\"all\", mode=append)\n"
        );
        let (one, input) = (first("asc"), "id\n1\n2\n");
        let fixture = Fixture::new(&[
            ("contracts/r.contract", contract),
            ("features/1.dsl", &one),
            ("features/2.dsl", &second),
            ("in.csv", input),
        ]);
        let run_all = || {
            for pipeline in fixture.pipelines() {
                let outcome = run(
                    &pipeline,
                    &RunOptions::new(fixture.root(), "test", file_connectors()),
                );
                assert_eq!(outcome.error.map(|error| error.to_string()), None);
            }
            ids(&fixture.root().join("all"))
        };
        assert_eq!(run_all(), [1, 2]);
        assert_eq!(run_all(), [1, 2], "{format}");
        // Several workers can write the same rows in another order. So can a changed scenario.
        fixture.write("features/1.dsl", first("desc"));
        assert_eq!(run_all(), [1, 2], "{format}");
        fixture.write("in.csv", "id\n3\n");
        assert_eq!(run_all(), [1, 2, 3], "{format}");
    }
}

#[test]
fn externally_moved_rows_are_not_replaced() {
    let fixture = fixture();
    let all = fixture.root().join("all");
    run_with(&fixture, false);
    // A compaction moves the rows to another file.
    let log = std::fs::read_to_string(all.join("_delta_log/00000000000000000000.json")).unwrap();
    let added = log.lines().find(|line| line.contains("\"add\"")).unwrap();
    let name = crate::sink::tables::active_files(&all).remove(0);
    std::fs::copy(all.join(&name), all.join("compact.parquet")).unwrap();
    let removed = format!(
        "{{\"remove\":{{\"path\":\"{name}\",\"dataChange\":false,\"deletionTimestamp\":1}}}}"
    );
    std::fs::write(
        all.join("_delta_log/00000000000000000001.json"),
        format!("{removed}\n{}\n", added.replace(&name, "compact.parquet")),
    )
    .unwrap();
    assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
    let text = fixture.lines("features/c.dsl").join("\n");
    fixture.write(
        "features/c.dsl",
        text.replace(
            " as rows",
            " as rows\n  @step(name=Some)\n    @do   keep where id > 1",
        ),
    );
    let outcome = fixture.outcome(1);
    let error = outcome.error.unwrap().to_string();
    assert!(
        error.contains("another tool has rewritten them") && error.contains("`--adopt`"),
        "{error}"
    );
    assert_eq!(ids(&all), [1, 2]);

    let adopted = RunOptions {
        resolution: Resolution::Adopt,
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };
    assert!(run(&fixture.pipelines()[0], &adopted).error.is_none());
    assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
    assert_eq!(ids(&all), [1, 2]);
}

#[test]
fn two_projects_and_two_sinks_have_their_own_batches() {
    let fixture = fixture();
    let pipeline = &mut fixture.pipelines()[0];
    let run_in = |project: &str| {
        let options = RunOptions::new(fixture.root(), project, file_connectors());
        run(pipeline, &options).error
    };
    assert!(run_in("one").is_none());
    assert_eq!(run_in("two").unwrap().code(), "E0841");

    for sink in &mut pipeline.sinks {
        sink.allow_new_writer = true;
    }
    for (project, rows) in [("one", 2), ("two", 4), ("one", 4), ("two", 4)] {
        let options = RunOptions {
            project: project.to_owned(),
            ..RunOptions::new(fixture.root(), "test", file_connectors())
        };
        assert!(run(pipeline, &options).error.is_none());
        assert_eq!(ids(&fixture.root().join("all")).len(), rows, "{project}");
    }
}

#[test]
fn the_quarantine_of_a_failed_run_is_added_once() {
    let contract = "Contract: Row\n  id int64 @required\n";
    let feature = "Feature: Copy\n\nScenario: Copy\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
                   @sink(type=csv, path=\"out.csv\", name=good)\n  @sink(type=delta, path=\"bad\", mode=append, on=invalid)\n  @quality(max_invalid=10%)\n";
    let fixture = Fixture::new(&[
        ("contracts/r.contract", contract),
        ("features/c.dsl", feature),
        ("in.csv", "id\n1\nx\n"),
    ]);
    let files = || crate::sink::tables::active_files(&fixture.root().join("bad")).len();
    for _ in 0..2 {
        assert_eq!(fixture.outcome(1).record.status, RunStatus::Failed);
        assert_eq!(files(), 1);
    }
    let text = fixture.lines("features/c.dsl").join("\n");
    fixture.write("features/c.dsl", text.replace("10%", "90%"));
    for _ in 0..2 {
        assert_eq!(fixture.outcome(1).record.status, RunStatus::Succeeded);
        assert_eq!(files(), 1);
    }
}
