//! Scenarios that run by themselves, and backfills.

use super::clocks::{Clocks, DAY};
use super::sandbox::in_sandbox;
use super::{Cluster, SERVER, errors};
use crate::support::Space;
use runi_model::interval::{Interval, IntervalUnit};
use serde_json::Value;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const HOUR: i64 = 3600;

/// `load` adds the rows of a day to a table. `copy` follows it by day, and `total` follows `copy`.
/// `by-hand` has no schedule.
const FEATURE: &str = r#"Feature: Days

@herd(team)
Scenario: load
  @source(type=csv, path="data/${start}.csv", contract=Row) as rows
  @interval(day)
  @schedule("0 6 * * *", late=30m)
  @sink(type=delta, path="out/loaded", contract=Row, mode=append)

@herd(team)
Scenario: copy
  @source(type=delta, path="out/loaded", contract=Row) as rows
  @interval(day)
  @schedule(after=inputs)
  @step(name=OfTheDay)
    @do   keep where day = $start
  @sink(type=delta, path="out/copied", contract=Row, mode=append)

@herd(team)
Scenario: total
  @source(type=delta, path="out/copied", contract=Row) as rows
  @schedule(after=inputs)
  @sink(type=csv, path="out/total.csv", contract=Row)

@herd(team)
Scenario: by hand
  @source(type=delta, path="out/loaded", contract=Row) as rows
  @interval(day)
  @step(name=OfTheDay)
    @do   keep where day = $start
  @sink(type=csv, path="out/days/${start}.csv", contract=Row)
"#;

fn now() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs() as i64
}

/// The workspace has a row for each day from the given one until tomorrow.
fn days(feature: &str, first: Interval) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"team\"\n");
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  day  date\n  id   int64\n",
    );
    space.write(
        "herds/team.herd",
        "name = \"team\"\n[roles]\nreader = [\"@rita\"]\nguard = { members = [\"@gus\"], only = [\"pause:schedules\"] }\n",
    );
    space.write("features/days.dsl", feature);
    for day in std::iter::successors(Some(first), |day| Some(day.next()))
        .take_while(|day| day.start() < now() + DAY)
    {
        space.write(&format!("data/{day}.csv"), format!("day,id\n{day},1\n"));
    }
    space
}

fn list(text: &str) -> Vec<Value> {
    serde_json::from_str(text).unwrap()
}

impl Cluster {
    /// The intervals and states of the runs that the schedule of a scenario has started, oldest
    /// first.
    fn scheduled(&self, root: &Path, scenario: &str) -> Vec<String> {
        let runs = list(&self.text(
            root,
            &[
                "runs",
                "--cluster",
                scenario,
                "--last",
                "100",
                "--format",
                "json",
            ],
        ));
        let mut runs: Vec<&Value> = runs
            .iter()
            .filter(|run| run["startedBy"] == "its schedule")
            .collect();
        runs.sort_by_key(|run| run["id"].as_str());
        runs.iter()
            .map(|run| {
                format!(
                    "{} {}",
                    run["interval"].as_str().unwrap_or("all"),
                    run["state"].as_str().unwrap()
                )
            })
            .collect()
    }

    /// Waits until no run is left, and `total` has published a row.
    fn wait_for_row(&self, space: &Space, row: &str) {
        self.wait_for(
            space.root(),
            &["runs", "--cluster", "--last", "100"],
            |runs| {
                !runs.contains("waiting")
                    && !runs.contains("running")
                    && space.text("out/total.csv").contains(row)
            },
        );
    }

    /// Waits until a schedule has this time next.
    fn wait_for_next(&self, root: &Path, time: &str) {
        self.wait_for(
            root,
            &["runs", "ps", "--schedules", "--format", "json"],
            |text| list(text).iter().any(|schedule| schedule["next"] == time),
        );
    }
}

#[test]
fn a_laptop_catches_up_and_runs_each_day_once() {
    in_sandbox("a_laptop_catches_up_and_runs_each_day_once", || {
        // Runs have the real clock, and refuse days of the future.
        let first = now() - 10 * DAY;
        let day: Vec<Interval> = (0..7)
            .map(|number| IntervalUnit::Day.containing(first + number * DAY))
            .collect();
        let space = days(FEATURE, day[0]);
        let root = space.root();
        let mut cluster = Cluster::new();
        let Some(clocks) = Clocks::new(cluster.home.path()) else {
            return;
        };
        let set =
            |number: usize, hour: i64| clocks.set("one", day[number].start() + hour * HOUR - now());
        let start = |cluster: &mut Cluster| {
            let mut command = cluster.command(root, SERVER);
            clocks.attach("one", &mut command);
            cluster.start_node(command, "one", SERVER);
        };
        let succeeded = |last: usize| {
            (0..=last)
                .map(|number| format!("{} SUCCEEDED", day[number]))
                .collect::<Vec<_>>()
        };
        set(1, 1);
        start(&mut cluster);
        cluster.text(root, &["apply", "--wait"]);
        cluster.wait_for_next(root, &format!("{}T06:00:00Z", day[1]));
        set(1, 6);
        cluster.wait_for_row(&space, &day[0].to_string());

        // The clock is set back, and the same time comes again after a restart. Then the laptop
        // sleeps for two days.
        cluster.kill("one");
        set(1, 5);
        start(&mut cluster);
        set(1, 6);
        cluster.wait_for_next(root, &format!("{}T06:00:00Z", day[2]));
        set(3, 6);
        cluster.wait_for_row(&space, &day[2].to_string());
        assert_eq!(
            [
                cluster.scheduled(root, "load"),
                cluster.scheduled(root, "copy")
            ],
            [succeeded(2), succeeded(2)]
        );

        check_a_missing_day_is_late(&cluster, &space, &day, set);

        // Another time alone runs nothing, and a pause stays.
        cluster.text(root, &["runs", "pause", "load"]);
        space.replace("features/days.dsl", "0 6 * * *", "0 7 * * *");
        let applied = cluster.run(root, &["apply"]);
        assert_eq!(
            String::from_utf8_lossy(&applied.stdout).trim(),
            "~ load  (new schedule, does not run, herd `team`)"
        );
        assert!(
            errors(&applied).contains("0 runs")
                && cluster
                    .text(root, &["runs", "ps", "--schedules"])
                    .contains("paused by"),
            "{}",
            errors(&applied)
        );
        cluster.wait_for_next(root, &format!("{}T07:00:00Z", day[5]));
        set(5, 12);
        cluster.text(root, &["runs", "resume", "load"]);
        set(6, 7);
        cluster.wait_for_row(&space, &day[5].to_string());
        let total = space.text("out/total.csv");
        assert!(
            day[..6]
                .iter()
                .all(|day| total.matches(&day.to_string()).count() == 1),
            "{total}"
        );
    });
}

fn check_a_missing_day_is_late(
    cluster: &Cluster,
    space: &Space,
    day: &[Interval],
    set: impl Fn(usize, i64),
) {
    let root = space.root();

    // A day without data is late, but has not drifted.
    let file = format!("data/{}.csv", day[3]);
    let rows = space.text(&file);
    std::fs::remove_file(space.path(&file)).unwrap();
    set(4, 9);
    cluster.wait_for(root, &["runs", "--cluster"], |runs| runs.contains("failed"));
    cluster.wait_for(
        root,
        &["runs", "ps", "--schedules", "--format", "json"],
        |text| text.matches("lateSeconds").count() == 1,
    );
    let late = cluster.run(root, &["runs", "ps", "--late", "--format", "json"]);
    let (code, late) = (
        late.status.code(),
        list(&String::from_utf8_lossy(&late.stdout)),
    );
    assert!(
        code == Some(1)
            && late.len() == 1
            && late[0]["lateSeconds"].as_i64().unwrap() >= 2 * HOUR + 1790,
        "{late:?}"
    );
    assert!(
        late[0]["reason"].as_str().unwrap().contains(&file),
        "{late:?}"
    );
    assert_eq!(cluster.text(root, &["plan"]).trim(), "");
    space.write(&file, rows);
    cluster.text(
        root,
        &[
            "runs",
            "trigger",
            "load",
            "--start",
            &day[3].to_string(),
            "--wait",
        ],
    );
    cluster.wait_for(
        root,
        &["runs", "ps", "--schedules", "--format", "json"],
        |text| !text.contains("lateSeconds"),
    );
}

#[test]
fn a_backfill_has_a_run_for_each_day_and_readers_follow() {
    let first = IntervalUnit::Day.containing(now() - 5 * DAY);
    let (one, two) = (first.to_string(), first.next().to_string());
    let space = days(
        &FEATURE.replace("  @schedule(\"0 6 * * *\", late=30m)\n", ""),
        first,
    );
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    let backfill = |more: &[&str]| {
        cluster.text(
            root,
            &[
                &["runs", "trigger", "--start", &one, "--end", &two, "--wait"],
                more,
            ]
            .concat(),
        )
    };
    backfill(&["load"]);
    cluster.wait_for_row(&space, &two);
    let both = [format!("{one} SUCCEEDED"), format!("{two} SUCCEEDED")];
    // If `runi apply` has run at midnight, the reader has also followed yesterday.
    let followed = || {
        Vec::from_iter(
            cluster
                .scheduled(root, "copy")
                .into_iter()
                .filter(|run| run.starts_with(&one) || run.starts_with(&two)),
        )
    };
    assert_eq!(followed(), both);
    assert!(!space.exists(&format!("out/days/{one}.csv")));

    // The days are done, so only the reader without a schedule has something to do.
    backfill(&["load"]);
    backfill(&["by-hand"]);
    space.write(&format!("data/{one}.csv"), format!("day,id\n{one},7\n"));
    cluster.text(
        root,
        &[
            "runs", "trigger", "load+", "--start", &one, "--end", &one, "--force", "--wait",
        ],
    );
    let (day, total) = (
        space.text(&format!("out/days/{one}.csv")),
        space.text("out/total.csv"),
    );
    assert!(
        day.contains(",7") && total.contains(",7") && total.matches(&one).count() == 1,
        "{day} {total}"
    );
    assert_eq!(followed(), both);

    check_invalid_backfills(&cluster, root, &one, &two);

    check_a_waiting_backfill(&cluster, &space, &one, &two);

    // A first schedule runs nothing. A day that is done does not show that a new version works.
    cluster.wait_for_row(&space, &two);
    space.replace(
        "features/days.dsl",
        "Scenario: by hand\n",
        "Scenario: by hand\n  @schedule(after=inputs)\n",
    );
    assert!(
        cluster
            .text(root, &["plan"])
            .contains("~ by-hand  (new schedule")
    );
    space.replace(
        "features/days.dsl",
        "Scenario: by hand\n",
        "Scenario: by hand\n  @timeout(1h)\n",
    );
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["apply"]);
    cluster.text(root, &["runs", "cancel", "by-hand"]);
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    backfill(&["by-hand"]);
    assert!(cluster.text(root, &["plan"]).contains("! by-hand"));

    ["rita", "gus", "eve"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    check_who_may_pause(&cluster, root);
    let audit = cluster.text(root, &["cluster", "audit", "--herd", "team"]);
    assert!(
        audit.contains("paused copy of `team`")
            && audit.contains(&format!("from {one} to {one} again")),
        "{audit}"
    );
}

/// A cluster that has applied [`FEATURE`] without its cron schedule, and two earlier days.
fn cluster_with_days() -> (Space, Cluster, [String; 2]) {
    let first = IntervalUnit::Day.containing(now() - 5 * DAY);
    let feature = FEATURE.replace("  @schedule(\"0 6 * * *\", late=30m)\n", "");
    let space = days(&feature, first);

    let cluster = Cluster::start(space.root());
    cluster.text(space.root(), &["apply", "--wait"]);
    (
        space,
        cluster,
        [first, first.next()].map(|day| day.to_string()),
    )
}

fn load_day(cluster: &Cluster, root: &Path, day: &str) {
    let arguments = [
        "runs", "trigger", "load", "--start", day, "--end", day, "--wait",
    ];
    cluster.text(root, &arguments);
}

#[test]
fn late_rows_reach_the_earlier_day_of_a_reader() {
    let (space, cluster, [one, two]) = cluster_with_days();
    load_day(&cluster, space.root(), &one);
    cluster.wait_for_row(&space, &one);

    space.write(
        &format!("data/{two}.csv"),
        format!("day,id\n{one},7\n{two},1\n"),
    );
    load_day(&cluster, space.root(), &two);
    cluster.wait_for_row(&space, &format!("{one},7"));
}

#[test]
fn a_restored_cluster_brings_its_readers_up_to_date() {
    let (space, mut cluster, [one, _]) = cluster_with_days();
    let root = space.root();
    cluster.back_up(root, "backup");

    // The backup knows nothing of what `copy` publishes now.
    cluster.text(root, &["runs", "pause", "total"]);
    load_day(&cluster, root, &one);
    let followed = format!("{one} SUCCEEDED");
    cluster.wait_for(root, &["runs", "ps"], |_| {
        cluster.scheduled(root, "copy").contains(&followed)
    });
    cluster.kill("one");
    assert!(!space.text("out/total.csv").contains(&one));

    assert!(cluster.restore(root, "backup", "two").status.success());
    cluster.add("two", root, SERVER);
    cluster.wait_for_row(&space, &one);
}

fn check_invalid_backfills(cluster: &Cluster, root: &Path, one: &str, two: &str) {
    for (arguments, message) in [
        (
            &["total", "--start", one][..],
            "no selected scenario has an `@interval`",
        ),
        (&["load", "--start", "2999-01-01"], "is not complete yet"),
        (&["load", "--start", two, "--end", one], "is after `--end`"),
        (&["load", "--start", "1990-01-01"], "more than 1000 runs"),
    ] {
        let rejected = cluster.run(root, &[&["runs", "trigger"], arguments].concat());
        assert!(
            rejected.status.code() == Some(2) && errors(&rejected).contains(message),
            "{}",
            errors(&rejected)
        );
    }
}

fn check_a_waiting_backfill(cluster: &Cluster, space: &Space, one: &str, two: &str) {
    let root = space.root();

    // A backfill that waits survives a new version, and can be cancelled as a whole.
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(
        root,
        &["runs", "trigger", "by-hand", "--start", one, "--end", two],
    );
    space.replace("features/days.dsl", "out/days/", "out/new/");
    cluster.text(root, &["apply"]);
    cluster.text(
        root,
        &[
            "runs",
            "trigger",
            "load",
            "--start",
            "2020-01-01",
            "--end",
            "2020-01-03",
        ],
    );
    assert!(errors(&cluster.run(root, &["runs", "cancel", "load", "--all"])).contains("3 runs"));
    cluster.text(root, &["cluster", "drain", "one", "--undo"]);
    cluster.wait_for(root, &["runs", "ps"], |_| {
        space.exists(&format!("out/new/{one}.csv")) && space.exists(&format!("out/new/{two}.csv"))
    });
}

fn check_who_may_pause(cluster: &Cluster, root: &Path) {
    cluster.expect(
        "rita",
        root,
        &["runs", "pause", "copy"],
        1,
        "that can `pause:schedules`",
    );
    cluster.expect(
        "gus",
        root,
        &["runs", "pause", "cpoy"],
        2,
        "did you mean `copy`?",
    );
    cluster.expect("gus", root, &["runs", "pause", "copy"], 0, "");
    cluster.expect(
        "rita",
        root,
        &["runs", "ps", "--schedules"],
        0,
        "paused by gus",
    );
    cluster.expect(
        "eve",
        root,
        &["runs", "ps", "--schedules"],
        0,
        "no scenario visible to you",
    );
    cluster.expect(
        "eve",
        root,
        &["runs", "resume", "copy"],
        2,
        "`runi runs ps --schedules` lists them",
    );
}
