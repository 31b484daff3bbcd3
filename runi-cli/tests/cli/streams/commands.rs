//! A directory as a stream, through the command line.

use super::{COUNT, SINKS, arrive, counts, event, quarantined, space};
use crate::support::stage;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

const FEATURE: &str = "features/stream.dsl";

#[test]
fn each_run_processes_the_new_files() {
    let space = space(&["@window(1m, on=at, watermark=10s)", COUNT, SINKS]);
    arrive(&space, "b", &[1, 2, 65, 75]);
    space
        .runi(&["run"])
        .exits(0)
        .stdout_has(&["4 read so far, 0 late, 2 held, lag 0, watermark 2020-01-01T00:01:05Z"]);
    let (files, runs) = (space.contents("out"), space.records().len());
    space.runi(&["run"]).exits(0);
    assert_eq!(
        (space.contents("out"), space.records().len()),
        (files, runs)
    );
    // A changed step goes on, also on another machine.
    space.replace(FEATURE, "count(*)", "count(*) * 10");
    std::fs::remove_dir_all(space.path(".runi")).unwrap();
    arrive(&space, "a", &[3, 66]);
    let run = space
        .runi(&["run", "--close", "--format", "json"])
        .exits(0)
        .runs()
        .remove(0);
    let gate = stage(&run, "events#stream");
    assert_eq!(
        [
            &gate["in"],
            &gate["passed"],
            &gate["quarantined"],
            &run["stream"]["held"]
        ],
        [4, 3, 1, 0]
    );
    assert_eq!(
        (counts(&space), quarantined(&space, "out/invalid")),
        (
            vec![2, 30],
            vec![("late".to_owned(), event(3, "ann", 3, 1))]
        )
    );
}

#[test]
fn a_state_that_cannot_be_kept_is_reported() {
    let space = space(&["@window(1m, on=at)", COUNT, SINKS]);
    arrive(&space, "a", &[1, 2, 61]);
    space.runi(&["run"]).exits(0);
    space.replace(FEATURE, "@window(1m", "@window(2m");
    space.runi(&["run"]).exits(1).stderr_has(&[
        "E1802",
        "its window",
        "`runi run stream --accept-gaps`",
    ]);
    space
        .runi(&["run", "stream", "--accept-gaps"])
        .exits(0)
        .stdout_has(&["1 held"]);
    arrive(&space, "a", &[1, 2, 61, 62]);
    space
        .runi(&["run", "--follow"])
        .exits(1)
        .stderr_has(&["E1801", "`events/a.jsonl` has changed"]);
    assert_eq!(counts(&space), [2]);
}

#[cfg(unix)]
#[test]
fn following_prints_each_batch_and_writes_metrics_until_a_signal() {
    let space = space(&["@window(1m, on=at)", COUNT, SINKS]);
    let mut command = space.command(&["run", "--follow", "--format", "json"]);
    let mut child = command
        .env("RUNI_METRICS_FILE", "runi.prom")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut batches = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut seen = Vec::new();
    for (name, seconds) in [("a", [1, 2, 61]), ("b", [62, 63, 121])] {
        arrive(&space, name, &seconds);
        seen.extend(batches.next().map(|line| {
            serde_json::from_str::<serde_json::Value>(&line.unwrap()).unwrap()["stream"]["read"]
                .clone()
        }));
    }
    let metrics = std::fs::read_to_string(space.path("runi.prom")).unwrap_or_default();
    std::process::Command::new("kill")
        .arg(child.id().to_string())
        .status()
        .unwrap();
    assert_eq!(
        (child.wait().unwrap().code(), counts(&space)),
        (Some(0), vec![2, 3])
    );
    assert_eq!(seen, [3, 6]);
    assert!(
        metrics
            .lines()
            .any(|line| line.starts_with("runi_stream_held_rows{") && line.ends_with(" 1.0")),
        "{metrics}"
    );
}

#[cfg(target_os = "linux")]
#[test]
fn following_uses_no_huge_pages() {
    let space = space(&["@window(1m, on=at)", COUNT, SINKS]);
    arrive(&space, "a", &[1, 2, 61]);
    let mut command = space.command(&["run", "--follow", "--format", "json"]);
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().unwrap();

    let mut batches = BufReader::new(child.stdout.take().unwrap()).lines();
    batches.next().unwrap().unwrap();
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();

    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

#[test]
fn a_diff_says_which_changes_stop_a_stream() {
    for (from, to, stops) in [
        ("@window(1m", "@window(2m", true),
        ("events/", "others/", true),
        ("10s", "20s", false),
        ("count(*)", "count(*) * 2", false),
    ] {
        let space = space(&["@window(1m, on=at, watermark=10s)", COUNT, SINKS]);
        arrive(&space, "a", &[1, 2, 75]);
        space.write("others/a.jsonl", event(80, "ann", 80, 1) + "\n");
        let space = space.committed();
        space.runi(&["run"]).exits(0);
        space.replace(FEATURE, from, to);
        let (diff, run) = (space.runi(&["diff", "-v"]), space.runi(&["run"]));
        assert_eq!(
            [diff.stdout.contains("E1802"), run.stderr.contains("E1802")],
            [stops; 2],
            "{to}: {}{}",
            diff.stdout,
            run.stderr
        );
    }
}

#[test]
fn parallel_jobs_without_a_batch_scenario_are_a_usage_error() {
    let space = space(&["@window(1m, on=at, watermark=10s)", COUNT, SINKS]);
    arrive(&space, "a", &[1]);
    space
        .runi(&["run", "--jobs", "2"])
        .exits(2)
        .stderr_has(&["`--jobs` only applies to batch scenarios"]);
}
