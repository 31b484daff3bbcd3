//! A run skips what is fresh, and repeats what a change affects.

use super::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::run::RunOptions;
use runi_engine::runner::{BackfillNotice, IntervalRange, Runner, RunnerEvent, RunnerRequest};
use runi_io::dataset::Resolution;
use runi_model::interval::Interval;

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
        BackfillNotice::OlderCode { count, .. } => format!("{count} of older code"),
        BackfillNotice::NotReloaded { interval } => format!("{interval} is not reloaded"),
        BackfillNotice::Overwritten { first, last } => format!("overwritten {first} to {last}"),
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
fn later_days_of_an_upsert_stay_stale_until_they_are_repeated() {
    let fixture = workspace(&LOAD.replace("mode=append", "mode=merge"));
    fixture.replace("contracts/item.contract", "Item\n", "Item\n  @key(v)\n");
    Command::new(&fixture).days(1, 4).run();

    fixture.write("in/2026-01-02.csv", "day,v\n2026-01-02,1\n2026-01-02,2\n");
    assert_eq!(Command::new(&fixture).days(2, 2).run(), ["load 02"]);
    let (_, notices) = Command::new(&fixture).run_with_notices();
    assert_eq!(notices, ["overwritten 2026-01-03 to 2026-01-04"]);

    let backfill = Command::new(&fixture).days(3, 4);
    assert_eq!(backfill.run(), ["load 03", "load 04"]);
    assert_eq!(backfill.run(), NOTHING);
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
