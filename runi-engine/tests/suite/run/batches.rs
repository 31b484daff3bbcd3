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
    for (text, rows) in [("id\n3\n", 3), ("id\n1\n2\n", 5)] {
        fixture.write("in.csv", text);
        assert!(run_with(&fixture, false).unwritten.is_empty());
        assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
        assert_eq!(ids(&all).len(), rows, "{text}");
    }

    // An empty batch does not count as the last one.
    for text in ["id\n", "id\n1\n2\n"] {
        fixture.write("in.csv", text);
        assert_eq!(unchanged(&run_with(&fixture, false)), ["all"]);
        assert_eq!(ids(&all).len(), 5, "{text}");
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

/// `One` writes the positive IDs of `in.csv` to `between`, and `Two` appends them to `all`.
struct Chain {
    fixture: Fixture,
    sink: &'static str,
}

impl Chain {
    const SINKS: [&str; 3] = [
        "type=delta, path=\"out/between\"",
        "type=parquet, path=\"out/between.parquet\"",
        "type=parquet, path=\"out/between/\"",
    ];

    fn new(sink: &'static str) -> Self {
        let reader = format!(
            "Feature: Two\n\nScenario: Two\n  @source({sink}, contract=Row) as rows\n  \
             @sink(type=delta, path=\"all\", mode=append)\n"
        );
        let fixture = Fixture::new(&[
            (
                "contracts/r.contract",
                "Contract: Row\n  id int64 @required\n  part string @required\n",
            ),
            ("features/2.dsl", &reader),
            ("in.csv", "id,part\n1,a\n2,a\n"),
        ]);

        let chain = Self { fixture, sink };
        chain.sort("asc");
        chain.run("one");
        chain.run("two");
        chain
    }

    fn sort(&self, order: &str) {
        let partition = if self.sink.ends_with("/\"") {
            ", partition=\"part\""
        } else {
            ""
        };
        self.fixture.write(
            "features/1.dsl",
            format!(
                "Feature: One\n\nScenario: One\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
                 @step(name=Sorted)\n    @do select id, part from rows where id > 0 order by id {order}\n  \
                 @sink({}{partition})\n",
                self.sink
            ),
        );
    }

    fn run(&self, slug: &str) {
        let mut options = RunOptions::new(self.fixture.root(), "test", file_connectors());
        options.force = true;

        let pipelines = self.fixture.pipelines();
        let pipeline = pipelines.iter().find(|it| it.slug == slug).unwrap();
        let error = run(pipeline, &options).error;
        assert_eq!(error.map(|error| error.to_string()), None);
    }

    fn remove(&self, path: &str) {
        std::fs::remove_dir_all(self.fixture.path(path)).unwrap();
    }

    fn assert_appended_once(&self) {
        self.run("two");
        assert_eq!(ids(&self.fixture.path("all")), [1, 2], "{}", self.sink);
    }
}

#[test]
fn the_same_snapshot_from_other_inputs_is_not_appended_again() {
    for chain in Chain::SINKS.map(Chain::new) {
        chain.fixture.write("in.csv", "id,part\n1,a\n2,a\n-1,a\n");
        chain.run("one");
        chain.sort("desc");
        chain.run("one");

        chain.assert_appended_once();
    }
}

#[test]
fn another_machine_recognizes_a_rewritten_batch() {
    for chain in Chain::SINKS.map(Chain::new) {
        chain.sort("desc");
        chain.run("one");
        chain.remove(".runi");

        chain.assert_appended_once();
    }
}

#[test]
fn a_rebuilt_upstream_dataset_is_the_same_batch() {
    for chain in Chain::SINKS.map(Chain::new) {
        chain.remove("out");
        chain.sort("desc");
        chain.run("one");

        chain.assert_appended_once();
    }
}

#[test]
fn an_upstream_file_without_its_state_is_the_same_batch() {
    let chain = Chain::new(Chain::SINKS[1]);
    chain.remove("out/_runi");

    chain.assert_appended_once();
}

#[test]
fn an_edit_does_not_count_the_same_inputs_twice() {
    let scenario = |total: &str| {
        format!(
            "Feature: Total\n\nScenario: Total\n  @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
             @source(type=previous, sink=total, contract=Row) as before\n  @step(name=Sum)\n    \
             @do select {total} as id from (select id from rows union all select id from before)\n  \
             @sink(type=delta, path=\"total\", contract=Row, name=total)\n"
        )
    };
    let fixture = Fixture::new(&[
        ("contracts/r.contract", "Contract: Row\n  id int64\n"),
        ("features/1.dsl", &scenario("sum(id)")),
        ("in.csv", "id\n1\n2\n"),
    ]);
    run_with(&fixture, false);

    fixture.write("features/1.dsl", scenario("coalesce(sum(id), 0)"));
    let edited = run_with(&fixture, false);
    assert_eq!(ids(&fixture.path("total")), [3]);
    assert!(edited.notices.concat().contains("--full-refresh"));

    fixture.write("in.csv", "id\n4\n");
    run_with(&fixture, false);
    assert_eq!(ids(&fixture.path("total")), [7]);
}

#[test]
fn a_reader_is_told_how_to_fill_a_column_that_older_rows_lack() {
    let feature = "Feature: Chain\n\nScenario: up\n  \
                   @source(type=csv, path=\"in/*.csv\", contract=Row, since=last) as rows\n  \
                   @do select id from rows\n  @sink(mode=append)\n\n\
                   Scenario: down\n  @do select * from up\n  @sink\n";
    let fixture = Fixture::new(&[
        ("contracts/r.contract", "Contract: Row\n  id int64\n"),
        ("features/1.dsl", feature),
        ("in/1.csv", "id\n1\n"),
    ]);
    fixture.run_all().succeeds();

    fixture.replace("features/1.dsl", "select id", "select id, 5 as n");
    fixture.write("in/2.csv", "id\n2\n");
    fixture
        .run_all()
        .fails()
        .errors_contain(&["E0805", "`runi run up --full-refresh`"]);

    // A reader that does not use the column is not affected.
    fixture.replace("features/1.dsl", "* from up", "sum(id) as total from up");
    fixture.run_all().succeeds();

    fixture.replace(
        "features/1.dsl",
        "total from up",
        "total from up where n > 0",
    );
    fixture.run_all().fails().errors_contain(&["E0805"]);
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
    let added = added.replace("\"dataChange\":true", "\"dataChange\":false");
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
fn a_quarantine_gets_the_rows_of_a_batch_as_often_as_the_append_does() {
    let feature = r#"Feature: Copy

Scenario: Copy
  @source(type=csv, path="in.csv", contract=Row) as rows
  @sink(type=delta, path="all", mode=append, name=all)
  @sink(type=delta, path="bad", mode=append, on=invalid)
  @quality(max_invalid=90%)
"#;
    let fixture = Fixture::new(&[
        (
            "contracts/r.contract",
            "Contract: Row\n  id int64 @required\n",
        ),
        ("features/c.dsl", feature),
    ]);

    let batch = "id\n1\nx\n";
    for (text, valid, invalid) in [
        (batch, 1, 1),
        ("id\n", 1, 1),
        (batch, 1, 1),
        // This run fails.
        ("id\ny\n", 1, 2),
        (batch, 1, 2),
        ("id\n2\n", 2, 2),
        (batch, 3, 3),
    ] {
        fixture.write("in.csv", text);
        fixture.outcome(1);

        let rows = ["all", "bad"].map(|table| fixture.table(table).len());
        assert_eq!(rows, [valid, invalid], "{text}");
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
