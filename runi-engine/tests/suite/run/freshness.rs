//! A run skips what is fresh, and repeats what a change affects.

use super::support::Fixture;
use runi_connectors::{ConnectorSettings, all_connectors, file_connectors};
use runi_engine::replay::QuarantineReplay;
use runi_engine::run::RunOptions;
use runi_engine::runner::{
    BackfillNotice, IntervalRange, Requester, Runner, RunnerEvent, RunnerRequest, stale_intervals,
};
use runi_io::StorageError;
use runi_io::connector::{Connector, Connectors};
use runi_io::dataset::Resolution;
use runi_io::source::{OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::interval::Interval;
use runi_model::ir::DataLocation;
use serde_json::json;
use std::sync::Arc;

const ITEM: &str = "Contract: Item\n  day  date   @required\n  v    int64  @required\n";
const FEATURE: &str = "features/all.dsl";
const NOTHING: [&str; 0] = [];

fn workspace(scenarios: &str) -> Fixture {
    let fixture = Fixture::new(&[("contracts/item.contract", ITEM)]);
    fixture.write(FEATURE, format!("Feature: All\n{scenarios}"));
    for day in 1..=4 {
        deliver(&fixture, day, 1);
    }
    fixture
}

fn january(day: u32) -> Interval {
    format!("2026-01-{day:02}").parse().unwrap()
}

/// Writes the file of a day, which has one row.
fn deliver(fixture: &Fixture, day: u32, value: u32) {
    let day = january(day);
    fixture.write(&format!("in/{day}.csv"), format!("day,v\n{day},{value}\n"));
}

/// A `runi run` on 5 January.
struct Command<'a> {
    fixture: &'a Fixture,
    only: Option<&'a str>,
    options: RunOptions,
    request: RunnerRequest,
}

impl<'a> Command<'a> {
    fn new(fixture: &'a Fixture) -> Self {
        Self {
            fixture,
            only: None,
            options: RunOptions::new(fixture.root(), "test", file_connectors()),
            request: RunnerRequest {
                now: january(5).start(),
                ..RunnerRequest::default()
            },
        }
    }

    fn only(mut self, slug: &'a str) -> Self {
        self.only = Some(slug);
        self
    }

    fn days(mut self, first: u32, last: u32) -> Self {
        self.request.range = IntervalRange {
            start: Some(january(first)),
            end: Some(january(last)),
        };
        self
    }

    fn full_refresh(mut self) -> Self {
        self.options.resolution = Resolution::FullRefresh;
        self
    }

    fn with_databases(mut self) -> Self {
        let settings = ConnectorSettings::new(self.fixture.root().to_owned());
        self.options.connectors = all_connectors(&settings);
        self
    }

    /// As a cluster runs an interval that an upstream scenario has published.
    fn automatic(mut self, slug: &'a str) -> Self {
        self.request.requester = Requester::Automatic;
        self.request.never_skipped.insert(slug.to_owned());
        self.only(slug)
    }

    fn with_runner<T>(&self, work: impl FnOnce(Runner<'_>) -> T) -> T {
        let mut pipelines = self.fixture.pipelines();
        pipelines.retain(|pipeline| self.only.is_none_or(|slug| pipeline.slug == slug));
        work(Runner::new(&pipelines, &self.options, &self.request).unwrap())
    }

    /// Returns the runs, such as `load 02`, and the notices.
    #[track_caller]
    fn run_with_notices(&self) -> (Vec<String>, Vec<String>) {
        let mut notices = Vec::new();
        let summary = self.with_runner(|runner| {
            runner.run(&mut |event| {
                if let RunnerEvent::Notice { notice, .. } = event {
                    notices.push(describe(notice));
                }
            })
        });
        assert_eq!(summary.category(), None, "{:#?}", summary.runs);

        let runs = summary.runs.iter().map(|run| match &run.record.interval {
            Some(day) => format!("{} {}", run.record.slug, &day[8..]),
            None => run.record.slug.clone(),
        });
        (runs.collect(), notices)
    }

    #[track_caller]
    fn run(&self) -> Vec<String> {
        self.run_with_notices().0
    }

    /// Why each run is due.
    fn reasons(&self) -> Vec<String> {
        self.with_runner(|runner| {
            let mut reasons = Vec::new();
            for (pipeline, plan) in runner.preview() {
                for run in plan.due() {
                    let reason = run.status.as_ref().unwrap().reason().unwrap();
                    reasons.push(format!("{}: {reason}", pipeline.slug));
                }
            }
            reasons
        })
    }
}

fn describe(notice: &BackfillNotice) -> String {
    match notice {
        BackfillNotice::Gaps(gaps) => format!("missing {} to {}", gaps[0].0, gaps[0].1),
        BackfillNotice::UpstreamGaps { scenario, gaps } => {
            format!("{scenario} lacks {} to {}", gaps[0].0, gaps[0].1)
        }
        BackfillNotice::OlderCode { count, .. } => format!("{count} of older code"),
        BackfillNotice::Adopted { count, .. } => format!("{count} adopted"),
        BackfillNotice::Discarded(days) => format!("discards {} to {}", days[0].0, days[0].1),
        BackfillNotice::NotReloaded { interval } => format!("{interval} is not reloaded"),
        BackfillNotice::Overwritten { first, last } => format!("overwritten {first} to {last}"),
        BackfillNotice::PossiblyStale { first, last, .. } => format!("stale {first} to {last}"),
        BackfillNotice::WaitsForUpstream { interval } => format!("{interval} waits"),
        BackfillNotice::LoadedEarly { first, last } => format!("early {first} to {last}"),
        other => format!("{other:?}"),
    }
}

/// The values of a column, ordered by day.
fn values(fixture: &Fixture, table: &str, column: &str) -> Vec<String> {
    let mut rows = fixture.table(table);
    rows.sort_by_key(|row| row["day"].clone());
    rows.iter()
        .map(|row| row[column].clone().unwrap())
        .collect()
}

#[test]
fn a_day_is_stale_after_a_restore_has_undone_its_forced_reload() {
    let fixture = workspace(
        r#"
Scenario: Load
  @source(type=csv, path="in/2026-01-01.csv", contract=Item) as items
  @interval(day)
  @step(name=Date)
    @do  select $start as day, v from items
  @sink(type=delta, path="out/days", mode=append)
"#,
    );
    let first_day = Command::new(&fixture).days(1, 1);
    assert_eq!(first_day.run(), ["load 01"]);

    deliver(&fixture, 1, 2);
    assert_eq!(first_day.run(), NOTHING);
    let mut forced = Command::new(&fixture).days(1, 1);
    forced.options.force = true;
    assert_eq!(forced.run(), ["load 01"]);

    let entry = |version: u64| format!("out/days/_delta_log/{version:020}.json");
    let added = |version: u64| {
        let actions = fixture.json_lines(&entry(version));
        actions
            .iter()
            .find_map(|it| it.get("add").cloned())
            .unwrap()
    };
    let actions = [
        json!({"commitInfo": {"operation": "RESTORE", "operationParameters": {"version": "0"}}}),
        json!({"remove": {"path": added(1)["path"], "dataChange": true}}),
        json!({"add": added(0)}),
    ];
    fixture.write(&entry(2), actions.map(|it| it.to_string()).join("\n"));

    // A plain run keeps the restored rows, and its commit does not hide them.
    let (runs, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(runs, ["load 04"]);
    assert!(notices.contains(&"stale 2026-01-01 to 2026-01-01".to_owned()));
    assert_eq!(values(&fixture, "out/days", "v"), ["1", "2"]);

    assert_eq!(first_day.run(), ["load 01"]);
    assert_eq!(values(&fixture, "out/days", "v"), ["2", "2"]);
    assert_eq!(first_day.run(), NOTHING);
}

/// Calls a function after a run has observed the versions of its inputs, and before it opens them.
struct BeforeOpen(Box<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for BeforeOpen {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("BeforeOpen")
    }
}

impl Source for BeforeOpen {
    fn read(&self, _: &SourceSpec<'_>, _: &ReadOptions) -> Result<OpenSource, StorageError> {
        unreachable!("it handles no location")
    }

    fn for_run(&self, _: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        (self.0)();
        None
    }
}

/// The connectors of a run during which `change` happens.
fn before_open(
    fixture: &Arc<Fixture>,
    change: impl Fn(&Fixture) + Send + Sync + 'static,
) -> Connectors {
    let fixture = Arc::clone(fixture);
    let hook = BeforeOpen(Box::new(move || change(&fixture)));
    file_connectors().with(Connector::new("race", |_| false).with_source(Arc::new(hook)))
}

#[test]
fn a_batch_that_arrives_as_a_triggered_run_starts_is_appended_once() {
    let load = |path: &str| {
        format!(
            r#"
Scenario: Load
  @source(type=csv, path="{path}", contract=Item) as items
  @sink(type=delta, path="out/all", mode=append)
"#
        )
    };
    let first = CHAIN.split("\nScenario: Second").next().unwrap();

    for (scenarios, has_upstream) in [
        (load("in/2026-01-01.csv"), false),
        (format!("{first}{}", load("out/first.csv")), true),
    ] {
        let fixture = Arc::new(workspace(&scenarios));
        Command::new(&fixture).run();

        let mut racing = Command::new(&fixture).automatic("load");
        racing.options.connectors = before_open(&fixture, move |fixture| {
            deliver(fixture, 1, 2);
            if has_upstream {
                Command::new(fixture).only("first").run();
            }
        });
        racing.run();
        Command::new(&fixture).run();

        let mut appended = values(&fixture, "out/all", "v");
        appended.sort();
        assert_eq!(appended, ["1", "2"], "{scenarios}");
        assert_eq!(Command::new(&fixture).run(), NOTHING);
    }
}

#[test]
fn files_that_change_after_their_listing_are_appended_once() {
    fn rename(fixture: &Fixture, day: u32) {
        let path = fixture.root().join(format!("in/{}.csv", january(day)));
        std::fs::rename(&path, path.with_extension("old.csv")).unwrap();
    }

    // Day 5 is new, with the value 5. Each case has the values after this run, and after the next.
    type Change = fn(&Fixture);
    let cases: [(&str, Change, &str, &str); 5] = [
        ("another new file", |it| deliver(it, 6, 6), "5", "56"),
        ("new file replaced", |it| deliver(it, 5, 6), "6", "6"),
        ("new file renamed", |it| rename(it, 5), "5", "5"),
        (
            "old file grown",
            |it| it.write("in/2026-01-01.csv", "day,v\n2026-01-01,1\n2026-01-01,6\n"),
            "5",
            "56",
        ),
        (
            "old file rotated",
            |it| {
                rename(it, 1);
                deliver(it, 1, 6);
            },
            "5",
            "56",
        ),
    ];

    let scenario = r#"
Scenario: Load
  @source(type=csv, path="in", contract=Item, since=last) as items
  @sink(type=delta, path="out/all", mode=append)
"#;
    let fixtures = cases.map(|_| Arc::new(workspace(scenario)));
    // A timestamp only proves that a file is older than a run if they are a second apart.
    std::thread::sleep(std::time::Duration::from_millis(1100));

    for ((case, change, after_race, at_last), fixture) in cases.into_iter().zip(fixtures) {
        let added = || {
            let mut values = values(&fixture, "out/all", "v");
            values.sort();
            values.concat().strip_prefix("1111").unwrap().to_owned()
        };
        Command::new(&fixture).run();
        deliver(&fixture, 5, 5);

        let mut racing = Command::new(&fixture);
        racing.options.connectors = before_open(&fixture, change);
        racing.run();
        assert_eq!(added(), after_race, "{case}");

        Command::new(&fixture).run();
        assert_eq!(added(), at_last, "{case}");
    }
}

#[test]
fn a_concurrent_backfill_of_other_days_leaves_a_day_fresh() {
    let fixture = Arc::new(workspace(
        r#"
Scenario: Up
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @sink(type=delta, path="out/up", contract=Item, mode=append)

Scenario: Down
  @source(type=delta, path="out/up", contract=Item) as items
  @interval(day)
  @step(name=Today)
    @do  keep where day >= $start and day < $end
  @sink(type=delta, path="out/down", contract=Item, mode=append)
"#,
    ));
    Command::new(&fixture).only("up").days(1, 1).run();

    let down = || Command::new(&fixture).only("down").days(1, 1);
    let mut racing = down();
    racing.options.connectors = before_open(&fixture, |fixture| {
        Command::new(fixture).only("up").days(2, 4).run();
    });
    assert_eq!(racing.run(), ["down 01"]);
    assert_eq!(down().run(), NOTHING);
}

#[test]
fn a_run_that_races_an_upstream_commit_is_stale_after_the_commit_is_reverted() {
    let snapshot = r#"@source(type=csv, path="in/2026-01-01.csv", contract=Item) as items"#;
    let daily = "@source(type=csv, path=\"in/${start}.csv\", contract=Item) as items\n  \
         @interval(day)";
    for (source, middle, reads, mode) in [
        (snapshot, r#"csv, path="out/mid.csv""#, ")", ""),
        (snapshot, r#"delta, path="out/mid""#, ")", ""),
        (
            snapshot,
            r#"csv, path="out/mid.csv""#,
            ", since=last)",
            ", mode=merge, key=day",
        ),
        (
            daily,
            r#"csv, path="out/${start}.csv""#,
            ")\n  @interval(day)",
            ", mode=append",
        ),
    ] {
        let fixture = Arc::new(workspace(&format!(
            r#"
Scenario: Up
  {source}
  @sink(type={middle}, contract=Item)

Scenario: Down
  @source(type={middle}, contract=Item{reads}
  @sink(type=delta, path="out/down"{mode})
"#
        )));
        let run = move |fixture: &Fixture, slug: &str, connectors: Connectors| {
            let mut command = Command::new(fixture).only(slug);
            if source == daily {
                command = command.days(1, 1);
            }
            command.options.connectors = connectors;
            command.run()
        };
        let publish = move |fixture: &Fixture, value: u32| {
            deliver(fixture, 1, value);
            assert_eq!(run(fixture, "up", file_connectors()).len(), 1);
        };
        publish(&fixture, 1);

        let racing = before_open(&fixture, move |fixture| publish(fixture, 2));
        run(&fixture, "down", racing);
        assert_eq!(values(&fixture, "out/down", "v"), ["2"], "{middle}{reads}");

        publish(&fixture, 1);
        run(&fixture, "down", file_connectors());
        assert_eq!(values(&fixture, "out/down", "v"), ["1"], "{middle}{reads}");
        assert_eq!(run(&fixture, "down", file_connectors()), NOTHING);

        // If the revert comes just as early, the run cannot tell whether it has opened the commit.
        publish(&fixture, 3);
        let racing = before_open(&fixture, move |fixture| {
            publish(fixture, 4);
            publish(fixture, 3);
        });
        run(&fixture, "down", racing);
        assert_eq!(run(&fixture, "down", file_connectors()).len(), 1);
        assert_eq!(run(&fixture, "down", file_connectors()), NOTHING);
        assert_eq!(values(&fixture, "out/down", "v"), ["3"], "{middle}{reads}");
    }
}

const CHAIN: &str = r#"
Scenario: First
  @source(type=csv, path="in/2026-01-01.csv", contract=Item) as items
  @step(name=Cap)
    @do  v = least(v, 10)
  @sink(type=csv, path="out/first.csv", contract=Item)

Scenario: Second
  @source(type=csv, path="out/first.csv", contract=Item) as capped
  @source(type=csv, path="in/2026-01-02.csv", contract=Item) as more
  @step(name=Both)
    @do  select * from capped union all select * from more
  @sink(type=delta, path="out/second", contract=Item)

Scenario: Third
  @source(type=delta, path="out/second", contract=Item) as items
  @step(name=Add)
    @do  v = v + 1
  @sink(type=parquet, path="out/third.parquet", contract=Item)
"#;

#[test]
fn only_what_a_change_affects_runs_again() {
    let fixture = workspace(CHAIN);
    let command = Command::new(&fixture);
    assert_eq!(command.run(), ["first", "second", "third"]);
    assert_eq!(command.run(), NOTHING);
    assert_eq!(fixture.records().len(), 3);

    fixture.replace(FEATURE, "v + 1", "v + 2");
    assert_eq!(command.reasons(), ["third: its code changed"]);
    assert_eq!(command.run(), ["third"]);

    // The file keeps its size.
    deliver(&fixture, 2, 7);
    assert_eq!(
        command.reasons(),
        [
            "second: source `more` changed",
            "third: `second` may change its inputs"
        ]
    );
    assert_eq!(command.run(), ["second", "third"]);
    assert_eq!(values(&fixture, "out/third.parquet", "v"), ["3", "9"]);

    // The outputs know that they are fresh.
    std::fs::remove_dir_all(fixture.path(".runi")).unwrap();
    assert_eq!(command.run(), NOTHING);
}

#[test]
fn an_unchanged_output_makes_no_downstream_work() {
    let fixture = workspace(CHAIN);
    deliver(&fixture, 1, 20);
    let command = Command::new(&fixture);
    command.run();

    deliver(&fixture, 1, 30);
    assert_eq!(command.run(), ["first"]);
    std::fs::remove_file(fixture.path("out/first.csv")).unwrap();
    assert_eq!(command.run(), ["first"]);
}

#[test]
fn a_modified_output_is_written_again() {
    let fixture = workspace(CHAIN);
    let command = Command::new(&fixture).only("first");
    command.run();

    fixture.write("out/first.csv", "day,v\n2026-01-01,1000\n");
    assert_eq!(command.run(), ["first"]);
    assert_eq!(values(&fixture, "out/first.csv", "v"), ["1"]);
}

#[cfg(unix)]
#[test]
fn an_edit_that_keeps_the_size_and_the_modification_time_is_detected() {
    let fixture = workspace(CHAIN);
    let command = Command::new(&fixture).only("first");
    command.run();
    assert_eq!(command.run(), NOTHING);

    let path = fixture.root().join("out/first.csv");
    let modified = path.metadata().unwrap().modified().unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace(",1", ",7")).unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.set_modified(modified).unwrap();

    assert_eq!(command.run(), ["first"]);
    assert_eq!(values(&fixture, "out/first.csv", "v"), ["1"]);
}

#[test]
fn what_depends_on_the_clock_is_never_fresh() {
    for (path, from, to, reason) in [
        (
            FEATURE,
            "least(v, 10)",
            "case when random() < 2 then v else 0 end",
            "random",
        ),
        (FEATURE, "v = least(v, 10)", "day = current_date", "clock"),
        (
            "contracts/item.contract",
            "int64  @required\n",
            "int64  @required\n  @rule \"past\": day < current_date\n",
            "clock",
        ),
    ] {
        let fixture = workspace(CHAIN);
        fixture.replace(path, from, to);
        let command = Command::new(&fixture).only("first");
        command.run();
        assert!(command.reasons()[0].contains(reason), "{to}");
        assert_eq!(command.run(), ["first"], "{to}");
    }
}

#[test]
fn a_new_threshold_is_checked_and_a_failure_is_repeated() {
    let fixture = workspace(CHAIN);
    let command = Command::new(&fixture).only("first");
    command.run();

    let threshold = "  @quality(min_rows=2)\n  @step(name=Cap)";
    fixture.replace(FEATURE, "  @step(name=Cap)", threshold);
    assert_eq!(command.reasons(), ["first: its settings changed"]);
    fixture.run_scenario("first").fails();

    fixture.replace(FEATURE, threshold, "  @step(name=Cap)");
    assert_eq!(command.reasons(), ["first: its last run failed"]);
    assert_eq!(command.run(), ["first"]);
    assert_eq!(command.run(), NOTHING);
}

const LOAD: &str = r#"
Scenario: Load
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @sink(type=delta, path="out/mid", contract=Item, mode=append)
"#;

const TOTALS: &str = r#"
Scenario: Totals
  @source(type=delta, path="out/mid", contract=Item) as mid
  @interval(day)
  @step(name=Total)
    @do  select $start as day, sum(v) as total from mid where day <= $start
  @sink(type=delta, path="out/totals", mode=append)
"#;

#[test]
fn a_corrected_day_updates_the_later_running_totals() {
    let per_day_files = |text: String| {
        text.replace(
            r#"delta, path="out/mid", contract=Item, mode=append"#,
            r#"csv, path="out/mid/${start}.csv", contract=Item"#,
        )
        .replace(r#"delta, path="out/mid""#, r#"csv, path="out/mid""#)
    };

    let scenarios = format!("{LOAD}{TOTALS}");
    for scenarios in [scenarios.clone(), per_day_files(scenarios)] {
        let fixture = workspace(&scenarios);
        Command::new(&fixture).days(1, 4).run();
        assert_eq!(Command::new(&fixture).run(), NOTHING);

        deliver(&fixture, 3, 100);
        let backfill = Command::new(&fixture).only("load").days(1, 4);
        assert_eq!(backfill.run(), ["load 03"]);

        let totals = Command::new(&fixture).only("totals");
        assert_eq!(totals.run(), ["totals 03", "totals 04"]);
        assert_eq!(
            values(&fixture, "out/totals", "total"),
            ["1", "2", "102", "103"]
        );
        assert_eq!(totals.run(), NOTHING);
    }
}

#[test]
fn a_confined_reader_repeats_only_the_corrected_day() {
    let totals = TOTALS.replace("day <= $start", "day >= $start and day < $end");
    let fixture = workspace(&format!("{LOAD}{totals}"));
    Command::new(&fixture).days(1, 4).run();

    deliver(&fixture, 2, 100);
    let backfill = Command::new(&fixture).days(1, 4);
    assert_eq!(backfill.run(), ["load 02", "totals 02"]);
}

#[test]
fn an_interval_that_reads_the_next_day_follows_it() {
    let window = "day >= $start and day < $end + interval '1 day'";
    let fixture = workspace(&format!(
        "{LOAD}{}",
        TOTALS.replace("day <= $start", window)
    ));
    Command::new(&fixture).days(1, 3).run();

    let daily = Command::new(&fixture);
    assert_eq!(daily.run(), ["load 04", "totals 03", "totals 04"]);
    assert_eq!(daily.run(), NOTHING);

    deliver(&fixture, 2, 10);
    Command::new(&fixture).days(1, 4).run();
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["11", "11", "2", "1"]
    );
}

#[test]
fn an_interval_without_an_upper_bound_follows_all_later_days() {
    let totals = TOTALS.replace("day <= $start", "day >= $start");
    let fixture = workspace(&format!("{LOAD}{totals}"));
    Command::new(&fixture).days(1, 3).run();

    let daily = Command::new(&fixture);
    daily.run();
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["4", "3", "2", "1"]
    );
    assert_eq!(daily.run(), NOTHING);
}

#[test]
fn a_month_names_the_upstream_days_that_it_lacks() {
    let totals = TOTALS
        .replace("day <= $start", "day >= $start and day < $end")
        .replace("@interval(day)", "@interval(month)");
    let fixture = workspace(&format!("{LOAD}{totals}"));
    Command::new(&fixture).only("load").days(1, 4).run();

    let mut monthly = Command::new(&fixture).only("totals");
    monthly.request.now = january(31).next().start();
    // The warning stays while the month is fresh.
    for expected_runs in [1, 0] {
        let summary = monthly.with_runner(|runner| {
            let mut notices = Vec::new();
            let summary = runner.run(&mut |event| {
                if let RunnerEvent::Notice { notice, .. } = event {
                    notices.push(describe(notice));
                }
            });
            assert_eq!(notices, ["load lacks 2026-01-05 to 2026-01-31"]);
            summary
        });
        assert_eq!(summary.runs.len(), expected_runs);
    }
}

const PARTITION_READER: &str = r#"
Scenario: Load
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @sink(type=parquet, path="out/mid/", contract=Item, partition=day, mode=replace)

Scenario: Totals
  @source(type=parquet, path="out/mid/day=${start}/*.parquet", contract=Amount) as mid
  @interval(day)
  @step(name=Total)
    @do  select $start as day, sum(v) as total from mid
  @sink(type=delta, path="out/totals", mode=append)
"#;

#[test]
fn a_corrected_day_repeats_the_reader_of_its_partition() {
    let fixture = workspace(PARTITION_READER);
    fixture.write(
        "contracts/amount.contract",
        "Contract: Amount\n  v  int64  @required\n",
    );
    Command::new(&fixture).days(1, 4).run();
    assert_eq!(Command::new(&fixture).run(), NOTHING);

    deliver(&fixture, 2, 100);
    Command::new(&fixture).only("load").days(2, 2).run();

    assert_eq!(Command::new(&fixture).run(), ["totals 02"]);
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "100", "1", "1"]
    );
    assert_eq!(Command::new(&fixture).run(), NOTHING);
}

#[test]
fn an_emptied_partition_is_read_again_but_an_archived_one_is_not() {
    let scenarios = PARTITION_READER.replace("sum(v) as total", "count(*) as total");
    let fixture = workspace(&scenarios);
    fixture.write(
        "contracts/amount.contract",
        "Contract: Amount\n  v  int64  @required\n",
    );
    Command::new(&fixture).days(1, 4).run();

    fixture.write("in/2026-01-02.csv", "day,v\n");
    Command::new(&fixture).only("load").days(2, 2).run();
    std::fs::remove_dir_all(fixture.path("out/mid/day=2026-01-01")).unwrap();

    assert_eq!(Command::new(&fixture).run(), ["totals 02"]);
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "0", "1", "1"]
    );
    assert_eq!(Command::new(&fixture).run(), NOTHING);

    let refresh = Command::new(&fixture).only("totals").days(2, 4);
    refresh.full_refresh().run();
    assert_eq!(values(&fixture, "out/totals", "total"), ["0", "1", "1"]);
}

#[test]
fn a_table_that_lacks_a_data_file_is_overwritten_again() {
    let fixture = workspace(
        r#"
Scenario: Copy
  @source(type=csv, path="in/2026-01-01.csv", contract=Item) as items
  @sink(type=delta, path="out/copy", contract=Item)
"#,
    );
    let command = Command::new(&fixture);
    command.run();

    for entry in std::fs::read_dir(fixture.path("out/copy")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "parquet") {
            std::fs::remove_file(path).unwrap();
        }
    }

    assert_eq!(command.run(), ["copy"]);
    assert_eq!(values(&fixture, "out/copy", "v"), ["1"]);
    assert_eq!(command.run(), NOTHING);
}

#[test]
fn the_lookback_finds_late_rows_in_a_later_upstream_day() {
    let totals = TOTALS
        .replace("day <= $start", "day >= $start and day < $end")
        .replace("@interval(day)", "@interval(day, lookback=1)");
    let fixture = workspace(&format!("{LOAD}{totals}"));
    Command::new(&fixture).days(3, 3).run();

    fixture.write("in/2026-01-04.csv", "day,v\n2026-01-03,5\n2026-01-04,1\n");
    Command::new(&fixture).run();
    assert_eq!(values(&fixture, "out/totals", "total"), ["6", "1"]);
}

/// A workspace in which `totals` sums each day of the rows that `load` has written.
fn daily_totals(load: &str) -> Fixture {
    let totals = TOTALS.replace("day <= $start", "day >= $start and day < $end");
    workspace(&format!("{load}{totals}"))
}

#[test]
fn late_rows_repeat_their_day_until_they_are_removed() {
    let fixture = daily_totals(LOAD);
    Command::new(&fixture).days(1, 3).run();

    let daily = Command::new(&fixture);
    fixture.write("in/2026-01-04.csv", "day,v\n2026-01-02,5\n2026-01-04,1\n");
    let (runs, notices) = daily.run_with_notices();
    assert_eq!(runs, ["load 04", "totals 02", "totals 04"]);
    assert_eq!(notices, NOTHING);
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "6", "1", "1"]
    );
    assert_eq!(daily.run(), NOTHING);

    deliver(&fixture, 4, 1);
    daily.run();
    assert_eq!(values(&fixture, "out/totals", "total"), ["1"; 4]);
}

/// [`LOAD`] with `since=last` instead of an interval.
fn load_of_new_files() -> String {
    LOAD.replace("${start}.csv\"", "*.csv\", since=last")
        .replace("  @interval(day)\n", "")
}

#[test]
fn a_replay_repeats_the_days_of_its_rows() {
    let fixture = daily_totals(&load_of_new_files());
    fixture.write("in/2026-01-02.csv", "day,v\n2026-01-02,1\n2026-01-02,x\n");
    Command::new(&fixture).days(1, 4).run();

    let (daily, load) = (Command::new(&fixture), fixture.pipelines().remove(0));
    let replay = QuarantineReplay::open(&load, &daily.options).unwrap();
    let corrected = replay.pending.iter().map(|record| {
        let cells = [("day", "2026-01-02"), ("v", "5")];
        let cells = cells.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        (record.id.clone(), cells.to_vec())
    });
    assert_eq!(replay.run(&corrected.collect()).unwrap().runs.len(), 1);

    assert_eq!(daily.run(), ["totals 02"]);
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "6", "1", "1"]
    );
}

#[test]
fn a_load_without_an_interval_repeats_the_days_of_its_rows() {
    let fixture = daily_totals(&load_of_new_files());
    Command::new(&fixture).days(1, 4).run();

    fixture.write("in/late.csv", "day,v\n2026-01-02,5\n");
    assert_eq!(Command::new(&fixture).run(), ["load", "totals 02"]);
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "6", "1", "1"]
    );
}

#[test]
fn the_days_from_which_an_upsert_may_have_moved_rows_are_repeated() {
    let fixture = daily_totals(&LOAD.replace("mode=append", "mode=merge"));
    fixture.replace("contracts/item.contract", "Item\n", "Item\n  @key(v)\n");
    fixture.write("in/2026-01-03.csv", "day,v\n2026-01-03,1\n2026-01-03,2\n");
    Command::new(&fixture).days(3, 3).run();

    let (runs, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(runs, ["load 04", "totals 03", "totals 04"]);
    assert_eq!(notices, NOTHING);
    assert_eq!(values(&fixture, "out/totals", "total"), ["2", "1"]);
    assert_eq!(Command::new(&fixture).run(), NOTHING);
}

#[test]
fn late_rows_that_span_months_repeat_their_days() {
    let fixture = daily_totals(LOAD);
    Command::new(&fixture).days(1, 3).run();

    let rows = "day,v\n2025-06-01,5\n2026-01-02,5\n2026-01-04,1\n";
    fixture.write("in/2026-01-04.csv", rows);
    Command::new(&fixture).only("load").run();

    let (command, totals) = (Command::new(&fixture), fixture.pipelines().remove(1));
    let stale = || stale_intervals(&totals, &command.options).unwrap();
    assert!(stale().contains(&january(2)));

    assert_eq!(command.run_with_notices().1, NOTHING);
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "6", "1", "1"]
    );
    assert!(stale().is_empty());
}

#[test]
fn a_change_by_another_tool_outlasts_the_next_upstream_load() {
    let load = LOAD.replace(
        r#"delta, path="out/mid", contract=Item, mode=append"#,
        r#"parquet, path="out/mid", contract=Item, partition=day, mode=replace"#,
    );
    let fixture = daily_totals(&load);
    fixture.replace(
        FEATURE,
        r#"delta, path="out/mid""#,
        r#"parquet, path="out/mid""#,
    );
    Command::new(&fixture).days(1, 3).run();

    let is_second_day = |path: &String| path.contains("2026-01-02");
    let files = fixture.files("out/mid");
    let file = files.into_iter().find(is_second_day).unwrap();
    std::fs::copy(
        fixture.path(&file),
        fixture.path("out/mid/day=2026-01-02/copy.parquet"),
    )
    .unwrap();
    Command::new(&fixture).only("load").run();

    let (_, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(notices, ["stale 2026-01-01 to 2026-01-03"]);
    Command::new(&fixture).only("totals").days(1, 4).run();
    assert_eq!(
        values(&fixture, "out/totals", "total"),
        ["1", "2", "1", "1"]
    );
}

#[test]
fn an_edited_file_of_an_upstream_day_makes_that_day_stale() {
    let load = LOAD.replace(
        r#"delta, path="out/mid", contract=Item, mode=append"#,
        r#"csv, path="out/mid/${start}.csv", contract=Item"#,
    );

    for path in ["out/mid/${start}.csv", "out/mid"] {
        let fixture = daily_totals(&load);
        let source = format!(r#"csv, path="{path}""#);
        fixture.replace(FEATURE, r#"delta, path="out/mid""#, &source);
        let backfill = Command::new(&fixture).days(1, 4);
        backfill.run();

        fixture.write("out/mid/2026-01-02.csv", "day,v\n2026-01-02,70\n");
        let plans = Command::new(&fixture).with_runner(|runner| {
            let plans = runner.preview().into_iter();
            plans.map(|(_, plan)| plan).collect::<Vec<_>>()
        });
        let notices: Vec<String> = plans[1].notices.iter().map(describe).collect();
        assert_eq!(notices, ["stale 2026-01-02 to 2026-01-02"], "{path}");

        assert_eq!(backfill.run(), ["totals 02"], "{path}");
        assert_eq!(values(&fixture, "out/totals", "total")[1], "70", "{path}");
    }
}

#[test]
fn a_day_waits_until_it_has_ended_in_the_zone_of_its_upstream() {
    let tag = r#"@interval(day, zone="America/New_York")"#;
    let fixture = daily_totals(&LOAD.replace("@interval(day)", tag));

    let (runs, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(runs, ["load 03", "totals 03"]);
    assert_eq!(notices, ["2026-01-04 waits"]);
    assert_eq!(Command::new(&fixture).only("totals").run(), NOTHING);

    let mut later = Command::new(&fixture);
    later.request.now += 5 * 3600;
    assert_eq!(later.run(), ["load 04", "totals 04"]);
}

#[test]
fn gaps_and_older_code_are_named_but_only_a_range_loads_them() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 1).run();
    fixture.replace(
        FEATURE,
        "  @sink",
        "  @step(name=Add)\n    @do  v = v + 1\n  @sink",
    );

    let (runs, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(runs, ["load 04"]);
    assert_eq!(
        notices,
        ["missing 2026-01-02 to 2026-01-03", "1 of older code"]
    );

    let backfill = Command::new(&fixture).days(1, 4);
    assert_eq!(backfill.run(), ["load 01", "load 02", "load 03"]);
    assert_eq!(values(&fixture, "out/mid", "v"), ["2"; 4]);
}

#[test]
fn a_run_warns_about_a_corrected_file_of_an_earlier_day() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 4).run();
    deliver(&fixture, 2, 70);

    let (runs, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(runs, NOTHING);
    assert_eq!(notices, ["stale 2026-01-02 to 2026-01-02"]);
    assert_eq!(Command::new(&fixture).days(1, 4).run(), ["load 02"]);
}

#[test]
fn an_upsert_into_a_database_repeats_all_days_unless_rows_were_purged() {
    const TABLE: &str = r#"sqlite, path="mid.db", table=mid"#;

    for (load, is_purged) in [
        (load_of_new_files(), false),
        (load_of_new_files(), true),
        (LOAD.to_owned(), false),
        (LOAD.to_owned(), true),
    ] {
        let fixture = daily_totals(&load.replace("mode=append", "mode=merge"));
        let feature = std::fs::read_to_string(fixture.path(FEATURE)).unwrap();
        fixture.write(FEATURE, feature.replace(r#"delta, path="out/mid""#, TABLE));
        fixture.replace("contracts/item.contract", "Item\n", "Item\n  @key(v)\n");
        for day in 1..=3 {
            deliver(&fixture, day, day);
        }
        std::fs::remove_file(fixture.path("in/2026-01-04.csv")).unwrap();
        Command::new(&fixture).with_databases().days(1, 3).run();

        if is_purged {
            let database = rusqlite::Connection::open(fixture.path("mid.db")).unwrap();
            database
                .execute_batch("delete from mid where v = 1")
                .unwrap();
        }
        // The row of the third day moves to the fourth.
        fixture.write("in/2026-01-04.csv", "day,v\n2026-01-04,3\n");
        let (runs, notices) = Command::new(&fixture).with_databases().run_with_notices();

        assert_eq!(runs.contains(&"totals 01".to_owned()), !is_purged, "{load}");
        let warning = "stale 2026-01-01 to 2026-01-03".to_owned();
        assert_eq!(notices.contains(&warning), is_purged, "{load}");
        let totals = fixture.table("out/totals");
        assert!(
            totals
                .iter()
                .any(|row| row["total"].as_deref() == Some("1"))
        );
    }
}

#[test]
fn an_upsert_is_not_reloaded_before_a_day_that_was_archived() {
    let fixture = workspace(
        r#"
Scenario: Load
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @sink(type=csv, path="out/mid/${start}.csv", contract=Item)

Scenario: Latest
  @source(type=csv, path="out/mid/${start}.csv", contract=Item) as mid
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @step(name=Known)
    @do  select * from mid where v in (select v from items)
  @sink(type=delta, path="out/latest", mode=merge, key=v)
"#,
    );
    deliver(&fixture, 3, 3);
    deliver(&fixture, 4, 4);
    Command::new(&fixture).days(1, 4).run();

    std::fs::remove_file(fixture.path("in/2026-01-02.csv")).unwrap();
    fixture.write("in/2026-01-01.csv", "day,v\n2026-01-01,1\n2026-01-01,9\n");
    Command::new(&fixture).only("load").days(1, 1).run();

    let local = Command::new(&fixture).only("latest");
    let stale = stale_intervals(&fixture.pipelines().remove(1), &local.options);
    assert!(stale.unwrap().is_empty());
    for command in [local, Command::new(&fixture).automatic("latest").days(1, 1)] {
        let (runs, notices) = command.run_with_notices();
        assert_eq!(runs, NOTHING);
        assert_eq!(notices, ["stale 2026-01-01 to 2026-01-01"]);
    }
    assert_eq!(values(&fixture, "out/latest", "day")[0], "2026-01-02");
}

#[test]
fn a_failed_reload_does_not_stop_the_requested_day() {
    let fixture = daily_totals(LOAD);
    fixture.replace(FEATURE, "sum(v)", "sum(10 / v)");
    Command::new(&fixture).days(1, 3).run();

    fixture.write("in/2026-01-04.csv", "day,v\n2026-01-02,0\n2026-01-04,1\n");
    let summary = Command::new(&fixture).with_runner(|runner| runner.run(&mut |_| {}));

    assert!(summary.category().is_some());
    assert!(summary.not_run.is_empty());
    assert_eq!(fixture.table("out/totals").len(), 4);
}

#[test]
fn a_failed_reload_of_an_unordered_merge_stops_its_readers() {
    let fixture = workspace(
        r#"
Scenario: raw
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @sink(mode=append)

Scenario: latest
  @interval(day)
  @do  select 1 as id, 100 / v as v from raw where day >= $start and day < $end
  @sink(mode=merge, key=id)

Scenario: Export
  @do  select id, v from latest
  @sink(type=csv, path="published.csv")
"#,
    );
    Command::new(&fixture).days(1, 4).run();
    let published = std::fs::read(fixture.path("published.csv")).unwrap();

    // The first day now overwrites the row of the last one, and the second day fails.
    deliver(&fixture, 1, 50);
    deliver(&fixture, 2, 0);
    Command::new(&fixture).only("raw").days(1, 2).run();
    let summary = Command::new(&fixture).with_runner(|runner| runner.run(&mut |_| {}));

    assert!(summary.runs.iter().all(|run| run.record.slug != "export"));
    assert_eq!(
        std::fs::read(fixture.path("published.csv")).unwrap(),
        published
    );
}

#[test]
fn an_automatic_run_keeps_the_versions_that_other_code_has_loaded() {
    let fixture = workspace(
        r#"
Scenario: Load
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @step(name=Version)
    @do  select 1 as id, v + 1 as v, day as valid_from from items
  @sink(type=delta, path="out/versions", mode=history, key=id)
"#,
    );
    Command::new(&fixture).days(1, 1).run();
    fixture.replace(FEATURE, "v + 1", "v + 2");

    let command = Command::new(&fixture).automatic("load").days(1, 1);
    let summary = command.with_runner(|runner| runner.run(&mut |_| {}));
    assert_eq!(summary.runs[0].error.as_ref().unwrap().code(), "E0842");
}

#[test]
fn the_partition_of_a_day_that_is_not_loaded_is_not_empty() {
    let fixture = workspace(&PARTITION_READER.replace("day=${start}", "day=${end}"));
    fixture.write(
        "contracts/amount.contract",
        "Contract: Amount\n  v  int64  @required\n",
    );
    Command::new(&fixture).only("load").days(1, 4).run();

    let command = Command::new(&fixture).only("totals");
    let summary = command.with_runner(|runner| runner.run(&mut |_| {}));
    assert_eq!(summary.runs[0].error.as_ref().unwrap().code(), "E0802");
}

#[test]
fn a_partly_purged_day_keeps_its_rows_and_its_readers_are_not_fresh() {
    let fixture = daily_totals(&LOAD.replace("${start}.csv", "${start}.*csv"));
    fixture.write("in/2026-01-02.more.csv", "day,v\n2026-01-02,5\n");
    Command::new(&fixture).days(1, 4).run();
    std::fs::remove_file(fixture.path("in/2026-01-02.more.csv")).unwrap();

    let command = Command::new(&fixture);
    assert_eq!(command.reasons(), ["totals: `load` may change its inputs"]);
    let (runs, notices) = command.run_with_notices();
    assert_eq!(runs, NOTHING);
    assert_eq!(notices, ["stale 2026-01-02 to 2026-01-02"]);
    assert_eq!(values(&fixture, "out/totals", "total")[1], "6");
}

#[test]
fn a_missing_input_names_its_writer() {
    let fixture = workspace(CHAIN);
    let command = Command::new(&fixture).only("second");
    let summary = command.with_runner(|runner| runner.run(&mut |_| {}));

    let error = summary.runs[0].error.as_ref().unwrap();
    assert_eq!(error.code(), "E0802");
    assert!(error.to_string().contains("first run `first`"), "{error}");
}

#[test]
fn adopted_days_keep_their_rows_and_only_missing_ones_are_loaded() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 3).run();
    let step = "  @step(name=Add)\n    @do  v = v + 1\n  @sink";
    fixture.replace(FEATURE, "  @sink", step);

    let mut adopt = Command::new(&fixture).days(1, 3);
    adopt.options.resolution = Resolution::Adopt;
    assert_eq!(adopt.run_with_notices().1, ["3 adopted"]);
    assert_eq!(values(&fixture, "out/mid", "v"), ["1"; 3]);

    assert_eq!(Command::new(&fixture).days(1, 4).run(), ["load 04"]);
}

#[test]
fn a_full_refresh_of_a_range_names_the_days_that_it_discards() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 4).run();

    let refresh = Command::new(&fixture).days(3, 4).full_refresh();
    let (_, notices) = refresh.run_with_notices();
    assert_eq!(notices, ["discards 2026-01-01 to 2026-01-02"]);
}

#[test]
fn days_that_were_loaded_before_their_end_are_reported() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 4).run();

    let mut corrected = Command::new(&fixture);
    corrected.request.now = january(3).start();
    let (runs, notices) = corrected.run_with_notices();
    assert_eq!(runs, NOTHING);
    assert_eq!(notices, ["early 2026-01-03 to 2026-01-04"]);
}

#[cfg(unix)]
#[test]
fn a_day_whose_file_cannot_be_read_is_not_archived() {
    let fixture = workspace(LOAD);
    let backfill = Command::new(&fixture).days(1, 2);
    backfill.run();

    // Unlike missing permissions, a link to itself also stops the superuser.
    let path = fixture.path("in/2026-01-01.csv");
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();

    let reasons = backfill.reasons();
    assert_eq!(reasons.len(), 1, "{reasons:?}");
    assert!(reasons[0].ends_with("is not available"), "{reasons:?}");
}

#[test]
fn a_day_stays_done_after_its_file_is_archived() {
    let fixture = workspace(LOAD);
    let backfill = Command::new(&fixture).days(1, 2);
    backfill.run();

    std::fs::remove_file(fixture.path("in/2026-01-01.csv")).unwrap();
    assert_eq!(backfill.run(), NOTHING);
}

#[test]
fn only_the_lookback_follows_an_input_that_all_days_share() {
    let fixture = workspace(
        r#"
Scenario: Load
  @source(type=csv, path="in/*.csv", contract=Item) as items
  @interval(day, lookback=1)
  @step(name=OfTheDay)
    @do  keep where day >= $start and day < $end
  @sink(type=delta, path="out/mid", contract=Item, mode=append)
"#,
    );
    let (daily, backfill) = (Command::new(&fixture), Command::new(&fixture).days(1, 4));
    assert_eq!(daily.run(), ["load 03", "load 04"]);
    assert_eq!(backfill.run(), ["load 01", "load 02"]);
    assert_eq!(daily.run(), NOTHING);

    deliver(&fixture, 2, 5);
    deliver(&fixture, 3, 5);
    assert_eq!(daily.run(), ["load 03", "load 04"]);
    assert_eq!(backfill.run(), NOTHING);
    assert_eq!(values(&fixture, "out/mid", "v"), ["1", "1", "5", "1"]);
}

#[test]
fn a_lookback_only_empties_a_day_on_request_and_reports_fewer_rows() {
    let fixture = workspace(
        r#"
Scenario: Load
  @source(type=csv, path="in/*.csv", contract=Item) as items
  @interval(day, lookback=1)
  @step(name=OfTheDay)
    @do  keep where day >= $start and day < $end
  @sink(type=delta, path="out/mid", contract=Item, mode=append)
"#,
    );
    let run = || Command::new(&fixture).with_runner(|runner| runner.run(&mut |_| {}));
    fixture.write("in/late.csv", "day,v\n2026-01-03,2\n");
    assert_eq!(run().category(), None);

    fixture.write("in/late.csv", "day,v\n");
    let notices = run().runs[0].record.notices.concat();
    assert!(notices.contains("instead of 2"), "{notices}");

    fixture.write("in/2026-01-03.csv", "day,v\n");
    assert_eq!(run().runs[0].error.as_ref().unwrap().code(), "E0842");
    assert_eq!(values(&fixture, "out/mid", "v"), ["1", "1"]);

    fixture.replace(FEATURE, "mode=append", "mode=append, allow_empty=true");
    assert_eq!(run().category(), None);
    assert_eq!(values(&fixture, "out/mid", "v"), ["1"]);
}

#[test]
fn a_lookback_must_be_a_small_number() {
    for lookback in ["1d", "367"] {
        let tag = format!("@interval(day, lookback={lookback})");
        workspace(&LOAD.replace("@interval(day)", &tag)).assert_rejected(&["from 0 to 366"]);
    }
}

#[test]
fn later_days_of_an_upsert_win_again_after_a_correction() {
    let fixture = workspace(&LOAD.replace("mode=append", "mode=merge"));
    fixture.replace("contracts/item.contract", "Item\n", "Item\n  @key(v)\n");
    let backfill = Command::new(&fixture).days(1, 3);
    backfill.run();

    fixture.write("in/2026-01-02.csv", "day,v\n2026-01-02,1\n2026-01-02,2\n");
    assert_eq!(backfill.run(), ["load 02", "load 03"]);
    assert_eq!(
        values(&fixture, "out/mid", "day"),
        ["2026-01-02", "2026-01-03"]
    );
}

#[test]
fn later_days_of_an_upsert_are_repeated_by_the_next_run() {
    let fixture = workspace(&LOAD.replace("mode=append", "mode=merge"));
    fixture.replace("contracts/item.contract", "Item\n", "Item\n  @key(v)\n");
    Command::new(&fixture).days(1, 4).run();

    fixture.write("in/2026-01-02.csv", "day,v\n2026-01-02,1\n2026-01-02,2\n");
    assert_eq!(Command::new(&fixture).days(2, 2).run(), ["load 02"]);

    let daily = Command::new(&fixture);
    assert_eq!(daily.run(), ["load 03", "load 04"]);
    assert_eq!(daily.run_with_notices(), (Vec::new(), Vec::new()));
    assert_eq!(
        values(&fixture, "out/mid", "day"),
        ["2026-01-02", "2026-01-04"]
    );
}

const RUNNING_TOTAL: &str = r#"
Scenario: Total
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @source(type=previous, sink=total, contract=Item) as before
  @interval(day)
  @step(name=Add)
    @do  select $start as day, coalesce(sum(v), 0) as v from (select v from items union all select v from before where day + interval '1 day' = $start)
  @sink(type=delta, path="out/total", name=total, contract=Item, mode=replace, by=day)
"#;

#[test]
fn later_days_of_a_running_total_stay_stale_after_a_correction() {
    let fixture = workspace(RUNNING_TOTAL);
    Command::new(&fixture).days(1, 4).run();

    deliver(&fixture, 2, 10);
    let mut correction = Command::new(&fixture).days(2, 2);
    correction.options.force = true;
    correction.run();
    let (runs, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(runs, NOTHING);
    assert!(notices.contains(&"overwritten 2026-01-03 to 2026-01-04".to_owned()));

    Command::new(&fixture).full_refresh().run();
    assert_eq!(values(&fixture, "out/total", "v"), ["1", "11", "12", "13"]);
    assert_eq!(Command::new(&fixture).run_with_notices().1, NOTHING);
}

#[test]
fn a_running_total_does_not_build_on_an_outdated_day() {
    let fixture = workspace(RUNNING_TOTAL);
    Command::new(&fixture).days(1, 3).run();

    deliver(&fixture, 2, 10);
    let mut correction = Command::new(&fixture).days(2, 2);
    correction.options.force = true;
    correction.run();

    let summary = Command::new(&fixture).with_runner(|runner| runner.run(&mut |_| {}));
    assert_eq!(summary.runs[0].error.as_ref().unwrap().code(), "E0841");
    assert_eq!(values(&fixture, "out/total", "v"), ["1", "11", "3"]);
}

#[test]
fn a_running_total_does_not_skip_a_day() {
    let fixture = workspace(RUNNING_TOTAL);
    Command::new(&fixture).days(1, 2).run();

    let summary = Command::new(&fixture).with_runner(|runner| runner.run(&mut |_| {}));
    assert!(summary.category().is_some());
    assert_eq!(values(&fixture, "out/total", "v"), ["1", "2"]);

    Command::new(&fixture).days(3, 4).run();
    assert_eq!(values(&fixture, "out/total", "v"), ["1", "2", "3", "4"]);
}

#[test]
fn the_days_that_a_full_refresh_has_not_reached_are_named() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 4).run();
    Command::new(&fixture).days(3, 3).full_refresh().run();

    let (_, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(notices, ["missing 2026-01-01 to 2026-01-02"]);
}

#[test]
fn a_full_refresh_loads_all_days_that_the_table_has() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 1).run();
    Command::new(&fixture).days(3, 3).run();

    deliver(&fixture, 1, 5);
    let mut refresh = Command::new(&fixture).full_refresh();
    refresh.options.jobs = 4;
    assert_eq!(refresh.run(), ["load 01", "load 03"]);
    assert_eq!(values(&fixture, "out/mid", "v"), ["5", "1"]);
}

#[test]
fn a_full_refresh_loads_the_days_that_an_earlier_one_has_not_reached() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 2).run();
    Command::new(&fixture).days(1, 1).full_refresh().run();

    let refresh = Command::new(&fixture).full_refresh();
    assert_eq!(refresh.run(), ["load 01", "load 02"]);
}

#[test]
fn a_full_refresh_needs_the_inputs_of_all_days() {
    let fixture = workspace(LOAD);
    Command::new(&fixture).days(1, 3).run();
    std::fs::remove_file(fixture.path("in/2026-01-02.csv")).unwrap();

    // A cluster deletes the rows in a run of only the first day.
    let pipelines = fixture.pipelines();
    for command in [Command::new(&fixture), Command::new(&fixture).days(1, 1)] {
        let refresh = command.full_refresh();
        let error = Runner::new(&pipelines, &refresh.options, &refresh.request).unwrap_err();
        assert!(error.to_string().contains("`in/2026-01-02.csv`"), "{error}");
    }

    let mut refresh = Command::new(&fixture).days(1, 1).full_refresh();
    refresh.options.stream.accepts_gaps = true;
    assert_eq!(refresh.run(), ["load 01"]);
}

#[test]
fn a_full_refresh_does_not_need_the_inputs_that_it_writes() {
    let split = r#"
Scenario: Split
  @source(type=csv, path="in/${start}.csv", contract=Item) as items
  @interval(day)
  @sink(type=csv, path="days/${start}.csv", contract=Item)
"#;
    let fixture = workspace(&format!("{split}{}", LOAD.replace("in/", "days/")));
    Command::new(&fixture).days(1, 2).full_refresh().run();
    assert_eq!(values(&fixture, "out/mid", "v"), ["1", "1"]);
}

#[test]
fn a_full_refresh_deletes_the_rows_of_a_shared_table_once() {
    let other = LOAD
        .replace("Scenario: Load", "Scenario: Other")
        .replace("in/${start}.csv", "other/${start}.csv");
    let fixture = workspace(&format!("{LOAD}{other}"));
    fixture.write("other/2026-01-02.csv", "day,v\n2026-01-02,9\n");
    Command::new(&fixture).only("load").days(1, 1).run();
    Command::new(&fixture).only("other").days(2, 2).run();

    let refresh = Command::new(&fixture).full_refresh();
    assert_eq!(refresh.run(), ["load 01", "other 02"]);
    assert_eq!(values(&fixture, "out/mid", "v"), ["1", "9"]);
}
