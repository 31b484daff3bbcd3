//! A source that changes while a run starts loses no rows, and duplicates none. Each test makes its
//! change after every listing and every open in turn.

use super::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, RunOutcome, run};
use runi_io::StorageError;
use runi_io::connector::Connector;
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering::SeqCst};
use std::time::Duration;

const ITEM: &str = "Contract: Item\n  id int64 @required\n";

/// Reads the locations below `in`, and changes the workspace after a number of calls.
struct RacingSource {
    fixture: Arc<Fixture>,
    change: fn(&Fixture),
    calls_left: AtomicIsize,
}

impl std::fmt::Debug for RacingSource {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("RacingSource")
    }
}

impl RacingSource {
    fn call<T>(
        &self,
        spec: &SourceSpec<'_>,
        action: impl FnOnce(&dyn Source) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let result = action(file_connectors().get(spec.location)?.source().unwrap());
        if self.calls_left.fetch_sub(1, SeqCst) == 1 {
            (self.change)(&self.fixture);
        }
        result
    }
}

impl Source for RacingSource {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        self.call(spec, |source| source.read(spec, options))
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        self.call(spec, |source| source.files(spec))
    }
}

/// Runs the last scenario once for each point at which `change` can happen, in a new workspace.
fn race(setup: fn() -> Fixture, change: fn(&Fixture), check: impl Fn(&Fixture, RunOutcome)) {
    for calls in 1.. {
        let fixture = Arc::new(setup());
        let source = Arc::new(RacingSource {
            fixture: Arc::clone(&fixture),
            change,
            calls_left: AtomicIsize::new(calls),
        });
        let racing = Connector::new("racing", |location| location.path.starts_with("in"));
        let connectors = file_connectors().with(racing.with_source(source.clone()));
        let mut options = RunOptions::new(fixture.root(), "test", connectors);
        // A source with a key is then read twice.
        options.buffer_bytes = 0;

        let outcome = run(fixture.pipelines().last().unwrap(), &options);

        if source.calls_left.load(SeqCst) > 0 {
            assert!(calls > 1, "the run has not used the source");
            return;
        }
        check(&fixture, outcome);
    }
}

fn workspace(contract: &str, scenarios: &str) -> Fixture {
    Fixture::new(&[
        ("contracts/item.contract", contract),
        ("features/load.dsl", &format!("Feature: Load\n{scenarios}")),
    ])
}

fn ids(fixture: &Fixture, table: &str) -> Vec<i64> {
    let rows = fixture.table(table).into_iter();
    let mut ids: Vec<i64> = rows
        .map(|row| row["id"].as_ref().unwrap().parse().unwrap())
        .collect();
    ids.sort_unstable();
    ids
}

/// A timestamp only proves that a file is older than a run if they are a second apart.
fn load_as_old_files(fixture: &Fixture) {
    std::thread::sleep(Duration::from_millis(1100));
    fixture.run(1);
}

#[test]
fn the_duplicate_keys_of_a_directory_are_those_of_the_files_that_are_read() {
    let setup = || {
        let fixture = workspace(
            &format!("{ITEM}  @key(id)\n"),
            r#"
Scenario: Load
  @source(type=csv, path="in", contract=Item) as items
  @sink(type=delta, path="out/items")
"#,
        );
        fixture.write("in/b.csv", "id\n1\n2\n3\n3\n");
        fixture
    };

    race(
        setup,
        |fixture| fixture.write("in/a.csv", "id\n7\n7\n"),
        |fixture, outcome| {
            assert!(outcome.error.is_none(), "{:?}", outcome.error);
            assert_eq!(ids(fixture, "out/items"), [1, 2]);
        },
    );
}

#[test]
fn the_duplicate_keys_of_a_table_are_those_of_the_version_that_is_read() {
    let setup = || {
        let fixture = workspace(
            &format!("{ITEM}\nContract: Keyed\n  id int64 @required\n  @key(id)\n"),
            r#"
Scenario: Fill
  @source(type=csv, path="rows.csv", contract=Item) as rows
  @sink(type=delta, path="in/table")

Scenario: Load
  @source(type=delta, path="in/table", contract=Keyed) as items
  @sink(type=delta, path="out/items")
"#,
        );
        fixture.write("rows.csv", "id\n1\n2\n3\n3\n");
        fixture.run_scenario("fill").succeeds();
        fixture
    };
    let overwrite = |fixture: &Fixture| {
        fixture.write("rows.csv", "id\n7\n7\n1\n2\n");
        fixture.run_scenario("fill").succeeds();
    };

    race(setup, overwrite, |fixture, outcome| {
        assert!(outcome.error.is_none(), "{:?}", outcome.error);
        assert_eq!(ids(fixture, "out/items"), [1, 2]);
    });
}

fn overlapping_sources() -> Fixture {
    let fixture = workspace(
        ITEM,
        r#"
Scenario: Load
  @source(type=csv, path="in/a*.csv", contract=Item, since=last) as some_items
  @source(type=csv, path="in/*.csv", contract=Item, since=last) as all_items
  @step(name=Few, from=some_items)
    @do  keep where id > 0
  @sink(type=delta, path="out/some", mode=append)
  @step(name=Every, from=all_items)
    @do  keep where id > 0
  @sink(type=delta, path="out/all", mode=append)
"#,
    );
    fixture.write("in/a1.csv", "id\n1\n");
    load_as_old_files(&fixture);
    fixture.write("in/b.csv", "id\n9\n");
    fixture
}

#[test]
fn overlapping_sources_both_read_the_rows_that_arrive() {
    let changes: [fn(&Fixture); 2] = [
        |fixture| fixture.write("in/a2.csv", "id\n2\n"),
        |fixture| fixture.write("in/a1.csv", "id\n1\n2\n"),
    ];

    for change in changes {
        race(overlapping_sources, change, |fixture, outcome| {
            let error = outcome.error;
            assert!(error.iter().all(|it| it.code() == "E0813"), "{error:?}");

            fixture.run(1);
            assert_eq!(ids(fixture, "out/some"), [1, 2]);
            assert_eq!(ids(fixture, "out/all"), [1, 2, 9]);
        });
    }
}

#[test]
fn a_recent_file_that_grows_is_not_taken_for_a_rewritten_one() {
    let setup = || {
        let fixture = workspace(
            ITEM,
            r#"
Scenario: Load
  @source(type=csv, path="in", contract=Item, since=last) as items
  @sink(type=delta, path="out/items", mode=append)
"#,
        );
        fixture.write("in/a.csv", "id\n1\n");
        fixture.run(1);
        // The timestamp no longer proves that the file is unchanged.
        fixture.write("in/a.csv", "id\n1\n");
        fixture
    };

    race(
        setup,
        |fixture| fixture.write("in/a.csv", "id\n1\n2\n"),
        |fixture, outcome| {
            let error = outcome.error;
            assert!(error.iter().all(|it| it.code() == "E0813"), "{error:?}");

            fixture.run(1);
            assert_eq!(ids(fixture, "out/items"), [1, 2]);
        },
    );
}

#[test]
fn a_copy_is_recognized_although_its_original_is_rotated() {
    let setup = || {
        let fixture = workspace(
            &format!("{ITEM}  @key(id)\n"),
            r#"
Scenario: Load
  @source(type=csv, path="in", contract=Item, since=last, copies=skip) as items
  @sink(type=delta, path="out/items", mode=append)
"#,
        );
        fixture.write("in/log.csv", "id\n1\n2\n3\n4\n");
        load_as_old_files(&fixture);
        fixture.write("in/copy.csv", "id\n1\n2\n3\n");
        fixture
    };
    let rotate = |fixture: &Fixture| {
        let log = fixture.root().join("in/log.csv");
        std::fs::rename(&log, log.with_extension("1.csv")).unwrap();
        fixture.write("in/log.csv", "id\n6\n7\n8\n9\n");
    };

    race(setup, rotate, |fixture, outcome| {
        let error = outcome.error;
        assert!(error.iter().all(|it| it.code() == "E0813"), "{error:?}");

        fixture.run(1);
        assert_eq!(ids(fixture, "out/items"), [1, 2, 3, 4, 6, 7, 8, 9]);
    });
}
