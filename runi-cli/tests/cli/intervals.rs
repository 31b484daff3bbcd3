//! `@interval`: a scenario that works day by day.

use crate::support::Space;
use runi_model::interval::IntervalUnit;
use std::time::UNIX_EPOCH;

const FEATURE: &str = r#"Feature: Sales

Scenario: Load sales
  @source(type=csv, path="in/${start}.csv", contract=Sale) as sales
  @interval(day)
  @step(name=Day)
    @do  keep where day >= $start and day < $end
  @sink(type=delta, path="out/sales", contract=Sale, mode=append)
  @sink(type=csv, path="out/${start}.csv", contract=Sale)

Scenario: Total
  @source(type=delta, path="out/sales", contract=Sale) as sales
  @step(name=Sum)
    @do  select day, sum(amount) as amount from sales group by day order by day
  @sink(type=csv, path="out/total.csv")
"#;

fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/sale.contract",
        "Contract: Sale\n  @version(1.0.0)\n  @owner(shop)\n\n  id      int64  @required\n  day     date   @required\n  amount  int64  @required\n",
    );
    space.write("features/sales.dsl", FEATURE);
    for day in 1..=4 {
        let next = day + 1;
        space.write(
            &format!("in/2026-01-0{day}.csv"),
            format!("id,day,amount\n{day},2026-01-0{day},{day}0\n9,2026-01-0{next},1\n"),
        );
    }
    space
}

#[track_caller]
fn run(space: &Space, args: &[&str]) -> String {
    let done = space.runi(&[&["run"], args].concat());
    assert_eq!(done.code, Some(0), "{}\n{}", done.stdout, done.stderr);
    done.stdout + &done.stderr
}

#[test]
fn days_are_filled_in_and_corrected() {
    let space = space();
    run(&space, &["--start", "2026-01-01", "--end", "2026-01-02"]);
    assert_eq!(
        space.text("out/2026-01-02.csv"),
        "id,day,amount\n2,2026-01-02,20\n"
    );
    run(&space, &["--start", "2026-01-04", "--end", "2026-01-04"]);
    assert_eq!(
        space.text("out/total.csv"),
        "day,amount\n2026-01-01,10\n2026-01-02,20\n2026-01-04,40\n"
    );
    let runs = space.runi(&["runs"]);
    assert!(
        runs.stderr.contains("`load-sales` is missing 2026-01-03; `runi run load-sales --start 2026-01-03 --end 2026-01-03`"),
        "{}",
        runs.stderr
    );
    let shown = run(&space, &["--start", "2026-01-01", "--end", "2026-01-04"]);
    assert!(shown.contains("Fresh load-sales: 3 days"), "{shown}");
    // A corrected day replaces its rows, and no others.
    space.write("in/2026-01-02.csv", "id,day,amount\n2,2026-01-02,25\n");
    run(
        &space,
        &["--start", "2026-01-02", "--end", "2026-01-02", "--force"],
    );
    run(
        &space,
        &["--start", "2026-01-01", "--end", "2026-01-01", "--force"],
    );
    assert_eq!(
        space.text("out/total.csv"),
        "day,amount\n2026-01-01,10\n2026-01-02,25\n2026-01-03,30\n2026-01-04,40\n"
    );
}

#[test]
fn a_daily_run_names_the_days_that_were_left_out() {
    let space = space();
    let yesterday = IntervalUnit::Day
        .containing(UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed())
        .previous();
    // Midnight may pass during the test.
    for day in [yesterday.earlier_by(2), yesterday, yesterday.next()] {
        space.write(
            &format!("in/{day}.csv"),
            format!("id,day,amount\n1,{day},1\n"),
        );
    }

    let first = yesterday.earlier_by(2).to_string();
    run(&space, &["--start", &first, "--end", &first]);
    let shown = run(&space, &[]);
    let command = format!(
        "`runi run load-sales --start {} --end",
        yesterday.previous()
    );
    assert!(shown.contains(&command), "{shown}");
}

#[test]
fn wrong_intervals_are_usage_errors() {
    let space = space();
    for (args, message) in [
        (
            &["--start", "2026-01-05", "--end", "2026-01-04"][..],
            "`--start` (2026-01-05) is after the last day (2026-01-04)",
        ),
        (
            &["--start", "2026-01-05", "--end", "9000-01-01"],
            "`9000-01-01` has not ended yet",
        ),
        (
            &["--start", "0206-01-05"],
            "`--start` (0206-01-05) is more than 50000 days before",
        ),
        (
            &["--start", "yesterday"],
            "expected a month, a day or an hour",
        ),
        (
            &["total", "--start", "2026-01-01"],
            "no selected scenario has an `@interval`",
        ),
    ] {
        let done = space.runi(&[&["run"], args].concat());
        assert_eq!(done.code, Some(2), "{args:?}");
        assert!(done.stderr.contains(message), "{args:?}: {}", done.stderr);
    }
    // Without data for a day, the run fails, and the day remains missing.
    let done = space.runi(&["run", "--start", "2026-01-04", "--end", "2026-01-05"]);
    assert_eq!(done.code, Some(4), "{}", done.stderr);
    assert!(done.stderr.contains("in/2026-01-05.csv"), "{}", done.stderr);
}

/// A scenario that reads a table by day follows when the day was loaded again.
#[test]
fn a_corrected_day_makes_later_results_outdated() {
    let space = space();
    let total = FEATURE.split("Scenario: Total").next().unwrap();
    let by_day = "Scenario: Count\n  @source(type=delta, path=\"out/sales\", contract=Sale) as sales\n  @interval(day)\n  @step(name=N)\n    \
                  @do  select count(*) as n from sales where day = $start\n  @sink(type=csv, path=\"out/n-${start}.csv\")\n";
    space.write("features/sales.dsl", format!("{total}{by_day}"));
    let days = ["--start", "2026-01-01", "--end", "2026-01-02"];
    run(&space, &days);
    space.write(
        "in/2026-01-01.csv",
        "id,day,amount\n1,2026-01-01,10\n2,2026-01-01,10\n",
    );
    run(
        &space,
        &[
            "load-sales",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-01",
            "--force",
        ],
    );
    let shown = run(&space, &days);
    assert!(
        shown.contains("Ran count 2026-01-01") && shown.contains("Fresh load-sales: 2 days"),
        "{shown}"
    );
    assert_eq!(space.text("out/n-2026-01-01.csv"), "n\n2\n");
}

/// Somebody may have deleted the table, or the rows of a day.
#[test]
fn a_day_can_be_added_again_after_its_rows_are_gone() {
    let space = space();
    let day = ["load-sales", "--start", "2026-01-01", "--end", "2026-01-01"];
    run(&space, &day);
    std::fs::remove_dir_all(space.path("out/sales")).unwrap();
    run(&space, &[&day[..], &["--force"]].concat());
    assert_eq!(space.table("out/sales").len(), 1);
    run(&space, &[&day[..], &["--force"]].concat());
    assert_eq!(space.table("out/sales").len(), 1);
}

#[test]
fn a_day_runs_again_after_a_failed_attempt() {
    let space = space();
    let day = ["load-sales", "--start", "2026-01-01", "--end", "2026-01-01"];
    run(&space, &day);
    // Renaming the directory leaves the version of the file the same.
    std::fs::rename(space.path("in"), space.path("away")).unwrap();
    space.write("in/2026-01-02.csv", "id,day,amount\n");
    assert_eq!(
        space
            .runi(&[&["run"], &day[..], &["--force"]].concat())
            .code,
        Some(4)
    );
    std::fs::remove_dir_all(space.path("in")).unwrap();
    std::fs::rename(space.path("away"), space.path("in")).unwrap();
    assert!(run(&space, &day).contains("Ran load-sales 2026-01-01"));
}

/// A job in a container starts without `.runi` each time.
#[test]
fn the_outputs_know_their_days() {
    let space = space();
    let day = |day: &str| run(&space, &["load-sales", "--start", day, "--end", day]);
    let forget = || std::fs::remove_dir_all(space.path(".runi")).unwrap();
    day("2026-01-01");
    day("2026-01-02");
    forget();
    space.replace(
        "features/sales.dsl",
        "day < $end",
        "day < $end and amount > 0",
    );
    day("2026-01-04");
    forget();
    let spans = space
        .runi(&["runs", "--intervals", "--format", "json"])
        .exits(0)
        .array();
    let shown = spans.iter().map(|span| {
        format!(
            "{} {} {} {}",
            span["first"],
            span["last"],
            span["code"].is_null(),
            span["is_current"]
        )
    });
    let expected = [
        r#""2026-01-01" "2026-01-02" false false"#,
        r#""2026-01-03" "2026-01-03" true false"#,
        r#""2026-01-04" "2026-01-04" false true"#,
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    space.runi(&["runs", "--intervals"]).exits(0).stdout_has(&[
        "2026-01-01 to 2026-01-02",
        "done with other code",
        "missing",
    ]);
    space
        .runi(&["ls", "load-sales"])
        .exits(0)
        .stdout_has(&["2026-01-01 to 2026-01-04, 1 gap", "has rows of older code"])
        .stderr_has(&["`runi run load-sales --start 2026-01-01 --end 2026-01-02`"]);
    let all = [
        "run",
        "load-sales",
        "--start",
        "2026-01-01",
        "--end",
        "2026-01-04",
        "--format",
        "json",
    ];
    let ran = || {
        space
            .runi(&all)
            .exits(0)
            .runs()
            .iter()
            .map(|run| run["interval"].to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        ran(),
        [r#""2026-01-01""#, r#""2026-01-02""#, r#""2026-01-03""#]
    );
    // The days of a deleted table are missing, whatever the log says.
    std::fs::remove_dir_all(space.path("out/sales")).unwrap();
    assert_eq!(
        (ran().len(), ran().len(), space.table("out/sales").len()),
        (4, 0, 4)
    );
}

#[test]
fn a_day_is_missing_for_a_new_output() {
    let space = space();
    let day = [
        "run",
        "load-sales",
        "--start",
        "2026-01-01",
        "--end",
        "2026-01-01",
        "--format",
        "json",
    ];
    let runs = || space.runi(&day).exits(0).runs().len();
    assert_eq!((runs(), runs()), (1, 0));
    space.replace(
        "features/sales.dsl",
        "out/${start}.csv",
        "out/${start}-copy.csv",
    );
    assert_eq!((runs(), runs(), space.table("out/sales").len()), (1, 0, 1));
}

#[test]
fn the_days_that_a_restore_undoes_are_missing() {
    let space = space();
    let days = ["load-sales", "--start", "2026-01-01", "--end", "2026-01-04"];
    run(&space, &days);
    space
        .runi(&["table", "restore", "out/sales", "--to", "0", "--yes"])
        .exits(0);
    assert!(run(&space, &days).contains("Fresh load-sales 2026-01-01"));
    assert_eq!(space.table("out/sales").len(), 4);
}

#[test]
fn a_missing_day_only_stops_the_same_day_of_its_readers() {
    let space = space();
    space.replace(
        "features/sales.dsl",
        "  @step(name=Sum)",
        "  @interval(day)\n  @step(name=Sum)",
    );
    space.replace(
        "features/sales.dsl",
        "out/total.csv",
        "out/total/${start}.csv",
    );
    std::fs::remove_file(space.path("in/2026-01-02.csv")).unwrap();
    let done = space
        .runi(&[
            "run",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-03",
            "--keep-going",
        ])
        .exits(4);
    assert!(
        done.stderr
            .contains("`total 2026-01-02`: it depends on `load-sales 2026-01-02`")
            && !done.stderr.contains("did you mean")
    );
    assert_eq!(
        [1, 2, 3].map(|day| space.exists(&format!("out/total/2026-01-0{day}.csv"))),
        [true, false, true]
    );
}

#[test]
fn a_day_that_runs_again_offers_its_readers() {
    let space = space();
    run(&space, &["--start", "2026-01-01", "--end", "2026-01-01"]);
    space.write("in/2026-01-01.csv", "id,day,amount\n1,2026-01-01,15\n");
    let shown = run(
        &space,
        &[
            "load-sales",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-01",
            "--force",
        ],
    );
    let command = shown
        .split("`runi run ")
        .nth(1)
        .and_then(|rest| rest.split('`').next())
        .unwrap_or_else(|| panic!("{shown}"));
    run(&space, &command.split(' ').collect::<Vec<_>>());
    assert_eq!(space.text("out/total.csv"), "day,amount\n2026-01-01,15\n");
}

#[test]
fn days_are_promoted() {
    let space = space();
    let feature = FEATURE.split("\nScenario: Total").next().unwrap();
    space.write(
        "features/sales.dsl",
        feature.replace(
            "  @sink(type=delta, path=\"out/sales\", contract=Sale, mode=append)\n",
            "",
        ),
    );
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n[env.prod]\n[env.alice]\nbase = \"prod\"\noutputs = \"dev\"\n");
    run(
        &space,
        &[
            "--env",
            "alice",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-02",
        ],
    );
    space.runi(&["promote", "--env", "alice", "--yes"]).exits(0);
    assert_eq!(
        space.text("out/2026-01-01.csv"),
        "id,day,amount\n1,2026-01-01,10\n"
    );
    let shown = run(
        &space,
        &[
            "--env",
            "prod",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-03",
        ],
    );
    assert!(shown.contains("Fresh load-sales: 2 days"), "{shown}");
}

/// Tests use the first interval of 2026.
#[test]
fn goldens_and_examples_have_an_interval() {
    let space = space();
    let golden = "  @golden(input=\"in/${start}.csv\", output=\"golden/${start}.csv\", sink=sale#2)\n\nScenario: Total";
    space.write(
        "features/sales.dsl",
        FEATURE.replace("\nScenario: Total", golden),
    );
    space.write("golden/2026-01-01.csv", "id,day,amount\n1,2026-01-01,10\n");
    let done = space.runi(&["test"]);
    assert_eq!(done.code, Some(0), "{}{}", done.stdout, done.stderr);
    assert!(done.stdout.contains("golden"), "{}", done.stdout);
}
