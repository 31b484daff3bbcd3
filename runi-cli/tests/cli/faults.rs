//! Signals, killed and concurrent runs, and full disks keep the earlier outputs.

#![cfg(unix)]

use crate::support::{CommandResult, Space, as_root, skip};
use std::fmt::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Enough rows that a run takes longer than the test needs to interrupt it.
const MANY: usize = 300_000;

const EARLIER: &str = "id,name\n0,earlier\n";

/// A workspace whose run takes a while, with an output of an earlier run.
fn slow() -> Space {
    let mut data = String::with_capacity(MANY * 24);
    data.push_str("id,name\n");
    for id in 0..MANY {
        let _ = writeln!(data, "{id},name of {}", id * 7919 % 1_000_003);
    }
    let steps = "  @step(name=Trim)\n    @then \"trimmed\": name = trim(name)\n    @do   name = lower(trim(name))\n\n  Then all";
    let space = Space::rows_with(data, &[("  Then all", steps)]);
    space.write("out/rows.csv", EARLIER);
    space
}

fn start(space: &Space, args: &[&str]) -> Child {
    space
        .command(args)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Waits until the temporary file of the output contains rows.
fn wait_until_writing(space: &Space, child: &mut Child) {
    let end = Instant::now() + Duration::from_secs(60);
    // Lock files are smaller.
    let is_writing = || {
        let entries = std::fs::read_dir(space.path("out/.runi-tmp"))
            .into_iter()
            .flatten()
            .flatten();
        entries
            .into_iter()
            .any(|entry| entry.metadata().is_ok_and(|found| found.len() > 4096))
    };
    while !is_writing() {
        assert!(
            child.try_wait().unwrap().is_none(),
            "the run ended too early"
        );
        assert!(Instant::now() < end, "the run never began to write");
        std::thread::sleep(Duration::from_millis(2));
    }
}

pub fn signal(child: &Child, name: &str) {
    assert!(
        Command::new("kill")
            .args([name, &child.id().to_string()])
            .status()
            .unwrap()
            .success()
    );
}

/// The CPU time of a process, modulo one minute.
fn cpu_seconds(child: &Child) -> f64 {
    let output = Command::new("ps")
        .args(["-o", "time=", "-p", &child.id().to_string()])
        .output()
        .unwrap();
    let time = String::from_utf8(output.stdout).unwrap();
    time.trim()
        .rsplit(':')
        .next()
        .and_then(|seconds| seconds.parse().ok())
        .unwrap_or_else(|| panic!("ps: {time:?}"))
}

fn finish(child: Child) -> CommandResult {
    CommandResult::new(child.wait_with_output().unwrap(), &["run"])
}

fn assert_complete(space: &Space) {
    assert_eq!(space.table("out/rows.csv").len(), MANY);
    assert_eq!(space.leftovers(), Vec::<String>::new());
    space.runi(&["runs", "--verify"]).exits(0);
}

#[test]
fn an_interrupted_run_exits_with_130_and_is_logged() {
    for name in ["-INT", "-TERM"] {
        let space = slow();
        let mut child = start(&space, &["run"]);
        wait_until_writing(&space, &mut child);
        signal(&child, name);
        finish(child)
            .exits(130)
            .stderr_has(&["E0810", "nothing was published"])
            .stdout_has(&["Interrupted copy-rows"]);
        assert_eq!(space.text("out/rows.csv"), EARLIER);
        assert_eq!(
            space.files("out").into_iter().collect::<Vec<_>>(),
            ["out/rows.csv"],
            "{name}"
        );
        assert_eq!(space.leftovers(), Vec::<String>::new());
        let records = space.records();
        assert_eq!(
            (records.len(), records[0]["status"].as_str()),
            (1, Some("interrupted"))
        );
        assert_eq!(records[0]["outputs"].as_array().unwrap().len(), 0);
    }
}

#[test]
fn a_long_join_does_not_delay_an_interruption() {
    let steps = "  @step(name=Endless)\n    @do select cast(sum(a.id % 7 * b.id % 5 + c.id % 3 + d.id) as bigint) as id, max(a.name) as name from rows a, rows b, rows c, rows d\n\n  Then all";
    let mut data = String::from("id,name\n");
    (0..3_000).for_each(|id| {
        let _ = writeln!(data, "{id},name");
    });
    let space = Space::rows_with(data, &[("  Then all", steps)]);
    space.write("out/rows.csv", EARLIER);
    let mut child = start(&space, &["run"]);
    // Nothing else in the run needs so much CPU time.
    while cpu_seconds(&child) < 4.0 {
        assert!(
            child.try_wait().unwrap().is_none(),
            "the run ended too early"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
    signal(&child, "-INT");
    finish(child).exits(130).stderr_has(&["E0810"]);
    assert_eq!(space.text("out/rows.csv"), EARLIER);
    assert_eq!(space.leftovers(), Vec::<String>::new());
    assert_eq!(space.records()[0]["status"].as_str(), Some("interrupted"));
}

#[test]
fn the_next_run_removes_files_of_a_killed_run() {
    let space = slow();
    let mut child = start(&space, &["run"]);
    wait_until_writing(&space, &mut child);
    signal(&child, "-KILL");
    assert_eq!(child.wait().unwrap().code(), None);
    assert_eq!(space.text("out/rows.csv"), EARLIER);
    assert!(
        !space.leftovers().is_empty(),
        "a killed run cannot remove its files"
    );
    // A glob source ignores unfinished files.
    space
        .runi(&["contract", "validate", "Row", "--data", "out/*.csv"])
        .exits(0)
        .stdout_has(&["data    1       1            0"]);
    space.runi(&["run"]).exits(0).stderr_has(&["Removed"]);
    assert_complete(&space);
}

/// The number of sinks in [`killed_between_renames`]: enough to kill a run between the first and
/// the last rename.
const SINKS: usize = 96;

/// A workspace whose run was killed after it published some of its outputs.
fn killed_between_renames() -> Space {
    killed_with("id,name\n1,a\n2,b\n", "")
}

/// [`killed_between_renames`], with other rows and more text in the scenario.
fn killed_with(rows: &str, more: &str) -> Space {
    let sinks: String = (0..SINKS)
        .map(|n| format!("  @sink(type=csv, path=\"many/{n:03}.csv\", name=s{n:03})\n"))
        .collect();
    let sinks = sinks + more;
    let all = format!("{sinks}  @sink(type=json");
    for _ in 0..50 {
        let space = Space::rows_with(rows, &[("  @sink(type=json", all.as_str())]);
        let mut child = start(&space, &["run"]);
        let first = space.path("many/000.csv");
        while !first.exists() && child.try_wait().unwrap().is_none() {
            std::hint::spin_loop();
        }
        // This is faster than [`signal`]. The run may be over already.
        let _ = child.kill();
        let _ = child.wait().unwrap();
        let there = (0..SINKS)
            .filter(|n| space.exists(&format!("many/{n:03}.csv")))
            .count();
        let noted = std::fs::read_dir(space.path(".runi/commits"))
            .is_ok_and(|mut entries| entries.next().is_some());
        if noted && there > 0 && there < SINKS {
            return space;
        }
    }
    panic!("no run could be killed between two renames");
}

#[test]
fn a_recovered_run_is_counted_in_the_metrics() {
    let space = killed_between_renames();

    let arguments = ["run", "--force"];
    let mut command = space.command(&arguments);
    let output = command.env("RUNI_METRICS_FILE", "runi.prom").output();
    CommandResult::new(output.unwrap(), &arguments).exits(0);

    let metrics = space.text("runi.prom");
    assert!(metrics.contains("state=\"succeeded\"} 2.0\n"), "{metrics}");
}

#[test]
fn the_gauges_of_a_killed_run_stay_until_its_scenario_runs_again() {
    // The query of `Join` does not end by itself.
    let endless = "Feature: More\n\nScenario: Join\n  \
                   @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  \
                   @do select a.id from rows a, rows b, rows c where a.id + b.id * c.id < 0\n  \
                   @sink(type=csv, path=\"out/joined.csv\")\n";
    let rows: String = (0..3000).map(|id| format!("{id},a\n")).collect();
    let space = Space::rows(format!("id,name\n{rows}"));
    space.write("features/join.dsl", endless);
    let command = |scenario: &str| {
        let mut command = space.command(&["run", scenario]);
        command.env("RUNI_METRICS_FILE", "runi.prom");
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    let has_heartbeat = || {
        let metrics = std::fs::read_to_string(space.path("runi.prom"));
        metrics.is_ok_and(|text| text.contains("runi_active_heartbeat_timestamp_seconds{"))
    };

    let mut child = command("join").spawn().unwrap();
    let started = Instant::now();
    while !has_heartbeat() && started.elapsed() < Duration::from_secs(120) {
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill().unwrap();
    child.wait().unwrap();

    assert!(command("copy-rows").status().unwrap().success());
    assert!(has_heartbeat());

    space.write("data/rows.csv", "id,name\n1,a\n");
    space.replace("features/join.dsl", "< 0", "> 0");
    assert!(command("join").status().unwrap().success());
    assert!(!has_heartbeat());
}

#[test]
fn a_recovered_publish_is_logged() {
    let space = killed_between_renames();
    assert!(
        space.text(".runi/runs/log.jsonl").is_empty(),
        "a killed run writes no record"
    );
    space
        .runi(&["run", "--force"])
        .exits(0)
        .stderr_has(&["Completed", "a run that ended while it published"]);
    let records = space.records();
    assert_eq!(records.len(), 2);
    let (killed, next) = (&records[0], &records[1]);
    assert_eq!(killed["status"].as_str(), Some("succeeded"));
    assert!(killed["completed_at"].as_str().unwrap() >= killed["finished_at"].as_str().unwrap());
    assert_eq!(killed["outputs"].as_array().unwrap().len(), SINKS + 2);
    assert_eq!(
        killed["outputs"], next["outputs"],
        "the same rows give the same files"
    );
    assert!(next.get("completed_at").is_none() && killed["run_id"] != next["run_id"]);
    space
        .runi(&["runs"])
        .exits(0)
        .stdout_has(&["succeeded (completed later)"]);
    space
        .runi(&["runs", "--format", "json"])
        .exits(0)
        .stdout_has(&["\"completed_at\""]);
    space.runi(&["runs", "--verify"]).exits(0);
    assert_eq!(space.leftovers(), Vec::<String>::new());
    assert!((0..SINKS).all(|n| space.text(&format!("many/{n:03}.csv")) == "id,name\n1,a\n2,b\n"));
}

#[test]
fn a_published_output_that_was_moved_before_the_recovery_is_logged() {
    let space = killed_between_renames();
    std::fs::rename(space.path("many/000.csv"), space.path("moved.csv")).unwrap();
    space.write("features/copy.dsl", "Feature: Empty\n");
    space.runi(&["run"]).stderr_has(&["Completed"]);
    assert!(
        !space.exists("many/000.csv")
            && (1..SINKS).all(|n| space.exists(&format!("many/{n:03}.csv")))
    );
    let records = space.records();
    assert_eq!(
        (
            records.len(),
            records[0]["outputs"].as_array().unwrap().len()
        ),
        (1, SINKS + 2)
    );
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

#[test]
fn a_missing_source_does_not_delay_the_recovery() {
    let space = killed_between_renames();
    std::fs::remove_file(space.path("data/rows.csv")).unwrap();
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["Completed", "E0608"]);
    assert!((0..SINKS).all(|n| space.exists(&format!("many/{n:03}.csv"))));
}

#[test]
fn alerts_of_a_killed_run_are_sent_once() {
    let space = killed_with(
        "id,name\n1,a\nx,b\n",
        "  @alert(on=invalid, to=\"alerts.jsonl\")\n",
    );
    assert!(!space.exists("alerts.jsonl"));
    let killed = || {
        space
            .json_lines("alerts.jsonl")
            .iter()
            .filter(|alert| alert["run_id"] == space.records()[0]["run_id"])
            .count()
    };
    for _ in 0..2 {
        space.runi(&["run"]).exits(0);
        assert_eq!(killed(), 1);
    }
}

/// Somebody who repeats the command of a killed run wants its rows once.
#[test]
fn a_repeated_command_adds_the_rows_of_its_killed_run_once() {
    let space = killed_with(
        "id,name\n1,a\n2,b\n",
        "  @sink(type=delta, path=\"out/table\", mode=append, name=table)\n",
    );
    space
        .runi(&["run", "--force"])
        .exits(0)
        .stderr_has(&["Completed"]);
    assert_eq!(space.table("out/table").len(), 2);
}

#[test]
fn a_publish_that_cannot_be_completed_stops_only_the_scenarios_that_use_its_outputs() {
    let space = killed_between_renames();
    std::fs::rename(space.path("many"), space.path("aside")).unwrap();
    space.write("many", "no directory");
    let scenario = |name: &str, from: &str| {
        let (title, from) = (
            format!("Feature: {name}\n\nScenario: {name}\n"),
            format!("  @source(type=csv, path=\"{from}\", contract=Row)\n"),
        );
        space.write(
            &format!("features/{name}.dsl"),
            title + &from + &format!("  @sink(type=csv, path=\"{name}.csv\")\n"),
        );
    };
    scenario("other", "data/rows.csv");
    scenario("reader", "out/rows.csv");
    space
        .runi(&["run", "other"])
        .exits(0)
        .stderr_has(&["has not published all"]);
    for blocked in ["reader", "copy-rows"] {
        space
            .runi(&["run", blocked])
            .exits(4)
            .stderr_has(&["E0812", "`many/095.csv`"]);
    }
    std::fs::remove_file(space.path("many")).unwrap();
    std::fs::rename(space.path("aside"), space.path("many")).unwrap();
    space
        .runi(&["run", "reader"])
        .exits(0)
        .stderr_has(&["Completed"]);
    assert!((0..SINKS).all(|n| space.exists(&format!("many/{n:03}.csv"))));
}

#[test]
fn a_failed_run_without_invalid_rows_keeps_the_last_quarantine() {
    let space = Space::rows_with(
        "id,name\nx,a\n1,b\n",
        &[("on=invalid)\n", "on=invalid)\n\n  @quality(min_rows=1)\n")],
    );
    space.runi(&["run"]).exits(0);
    let quarantine = space.text("out/bad.jsonl");
    assert_eq!(quarantine.lines().count(), 1);
    space.write("data/rows.csv", "id,name\n");
    space.runi(&["run"]).exits(1);
    assert_eq!(space.text("out/bad.jsonl"), quarantine);
}

#[test]
fn two_runs_cannot_write_one_output() {
    let space = slow();
    let mut first = start(&space, &["run"]);
    wait_until_writing(&space, &mut first);
    space.runi(&["run"]).exits(4).stderr_has(&[
        "E0809",
        "out/rows.csv",
        "is being written by another run",
    ]);
    assert_eq!(space.text("out/rows.csv"), EARLIER);
    // Somebody else can wait for it.
    let second = start(&space, &["run", "--wait"]);
    finish(first).exits(0);
    finish(second).exits(0).stderr_has(&["E0809", "Retry"]);
    assert_complete(&space);
}

#[test]
fn a_timeout_ends_the_wait_for_a_frozen_run() {
    let space = slow();
    let mut first = start(&space, &["run"]);
    wait_until_writing(&space, &mut first);
    let signal = |name: &str| {
        let sent = Command::new("kill")
            .args([name, &first.id().to_string()])
            .status();
        assert!(sent.unwrap().success());
    };
    signal("-STOP");

    space.replace(
        "features/copy.dsl",
        " as rows\n",
        " as rows\n  @timeout(2s)\n",
    );
    let second = space.runi(&["run", "--wait"]);
    signal("-CONT");

    assert_ne!(second.code, Some(0));
    second.stderr_has(&["E0809", "2s"]);
    finish(first).exits(0);
    assert_complete(&space);
}

#[test]
fn a_timeout_ends_the_wait_for_the_lock_of_a_state_file() {
    let space = Space::rows_with(EARLIER, &[(" as rows\n", " as rows\n  @timeout(2s)\n")]);
    space.write("out/_runi/lock", "");
    let lock = std::fs::File::open(space.path("out/_runi/lock")).unwrap();
    lock.lock().unwrap();

    let run = space.runi(&["run"]);
    assert_ne!(run.code, Some(0));
    run.stderr_has(&["@timeout"]);
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn concurrent_runs_succeed_or_report_the_lock() {
    let space = Space::rows("id,name\n1,a\n");
    let children: Vec<Child> = (0..6).map(|_| start(&space, &["run", "--force"])).collect();
    let mut succeeded = 0;
    for child in children {
        let done = finish(child);
        match done.code {
            Some(0) => succeeded += 1,
            _ => drop(done.exits(4).stderr_has(&["E0809"])),
        }
    }
    assert!(succeeded >= 1);
    assert_eq!(space.text("out/rows.csv"), "id,name\n1,a\n");
    assert_eq!(space.leftovers(), Vec::<String>::new());
    // All runs are in the log, including the rejected ones.
    assert_eq!(space.records().len(), 6);
    space.runi(&["runs", "--verify"]).exits(0);
}

#[test]
fn a_removed_output_directory_exits_with_4() {
    let space = slow();
    let mut child = start(&space, &["run"]);
    wait_until_writing(&space, &mut child);
    std::fs::remove_dir_all(space.path("out")).unwrap();
    finish(child).exits(4).stderr_has(&["E0801", "out/"]);
    assert_eq!(space.leftovers(), Vec::<String>::new());
    space.runi(&["run"]).exits(0);
    assert_complete(&space);
}

/// A small file system. It is unmounted at the end of the test.
pub struct SmallDisk<'a>(&'a Path);

impl<'a> SmallDisk<'a> {
    pub fn mount(at: &'a Path, limit: &str) -> Option<Self> {
        std::fs::create_dir_all(at).unwrap();
        let options = format!("mode=777,{limit}");
        let mounted = as_root("mount")
            .args(["-t", "tmpfs", "-o", &options, "tmpfs"])
            .arg(at)
            .stderr(Stdio::null())
            .status();
        mounted
            .is_ok_and(|status| status.success())
            .then_some(Self(at))
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let _ = as_root("umount").arg(self.0).status();
    }
}

#[test]
fn a_full_disk_exits_with_4_and_keeps_the_output() {
    let space = slow();
    let out = space.path("out");
    let Some(_small) = SmallDisk::mount(&out, "size=256k") else {
        return skip("only root can mount a small file system");
    };
    space.write("out/rows.csv", EARLIER);
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0801", "out/rows.csv", "No space left"]);
    assert_eq!(space.text("out/rows.csv"), EARLIER);
    assert_eq!(space.leftovers(), Vec::<String>::new());
    let records = space.records();
    assert_eq!(
        (
            records[0]["status"].as_str(),
            records[0]["error"]["code"].as_str()
        ),
        (Some("failed"), Some("E0801"))
    );
}

#[test]
fn a_full_disk_leaves_no_half_line_in_the_log() {
    let space = Space::rows("id,name\n1,a\n");
    let log = space.path(".runi/runs");
    // Enough for the first record, and for a part of the second one.
    let Some(_small) = SmallDisk::mount(&log, "size=4k") else {
        return skip("only root can mount a small file system");
    };
    let mut codes = (0..4).map(|_| space.runi(&["run", "--force"]).code);
    assert!(codes.any(|code| code == Some(4)), "the disk is not full");
    space.runi(&["runs", "--verify"]).exits(0);
    assert_eq!(
        space.records().len(),
        space.text(".runi/runs/log.jsonl").lines().count()
    );
}

#[test]
fn a_run_without_a_log_publishes_nothing() {
    let space = Space::rows("id,name\n1,a\n");
    space.write(".runi/runs", "a file, not a directory");
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0801", ".runi/runs"]);
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn a_full_disk_at_a_table_commit_exits_with_4() {
    let table = [(
        "@sink(type=csv, path=\"out/rows.csv\")",
        "@sink(type=delta, path=\"out/table\")",
    )];
    for inodes in 4..=5 {
        let space = Space::rows_with("id,name\n1,a\n", &table);
        let out = space.path("out");
        // Enough for the table and the file with its rows, but not for its log or the commit.
        let Some(_small) = SmallDisk::mount(&out, &format!("nr_inodes={inodes}")) else {
            return skip("only root can mount a small file system");
        };
        space.replace("features/copy.dsl", "out/bad.jsonl", "bad.jsonl");
        space
            .runi(&["run"])
            .exits(4)
            .stderr_has(&["E0801", "out/table", "No space left"]);
        assert_eq!(space.leftovers(), Vec::<String>::new());
    }
}

#[test]
fn a_run_killed_during_an_alert_is_logged() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let alert = format!(
        "  @alert(on=invalid, to=\"http://{}/\")\n  @sink(type=json",
        listener.local_addr().unwrap()
    );
    let space = Space::rows_with(
        "id,name\n1,a\nx,b\n",
        &[("  @sink(type=json", alert.as_str())],
    );
    let mut child = start(&space, &["run"]);
    // The alert gets no response.
    let (_stream, _) = listener.accept().unwrap();
    signal(&child, "-KILL");
    assert_eq!(child.wait().unwrap().code(), None);
    let records = space.records();
    assert_eq!(
        (records.len(), records[0]["status"].as_str()),
        (1, Some("succeeded"))
    );
    assert_eq!(space.text("out/rows.csv"), "id,name\n1,a\n");
    drop(listener);
    space.runi(&["run", "--force"]).exits(0);
    let records = space.records();
    let alerts = |run: usize| records[run]["alerts"].as_array().unwrap().len();
    assert_eq!((records.len(), alerts(0), alerts(1)), (2, 1, 1));
    assert!(records[0].get("completed_at").is_none());
    space.runi(&["runs", "--verify"]).exits(0);
}

#[test]
fn a_low_soft_limit_on_open_files_is_raised() {
    let space = Space::rows("id,name\n1,a\n");
    let done = Command::new("sh")
        .args(["-c", "ulimit -Sn 8 && exec \"$0\" run"])
        .arg(env!("CARGO_BIN_EXE_runi"))
        .current_dir(space.path(""))
        .output()
        .unwrap();
    assert!(done.status.success(), "{done:?}");
}

/// Libraries panic if they cannot open a file.
#[test]
#[cfg(target_os = "linux")]
fn too_many_open_files_are_an_environment_error() {
    let space = Space::rows("id,name\n1,a\n");
    for limit in 8..24 {
        let script = format!(
            "ulimit -n {limit}; exec {:?} run --force",
            env!("CARGO_BIN_EXE_runi")
        );
        let done = std::process::Command::new("sh")
            .args(["-c", &script])
            .current_dir(space.path(""))
            .output()
            .unwrap();
        assert!(
            matches!(done.status.code(), Some(0 | 4)),
            "{limit}: {done:?}"
        );
    }
}

/// The standard library aborts if it gets no memory, and libraries panic if they get no thread.
#[test]
#[cfg(target_os = "linux")]
fn too_little_memory_is_an_environment_error() {
    let space = slow();
    // A debug build with all features needs 500 MB of address space before `main` starts.
    for kilobytes in (650_000..1_400_000).step_by(150_000) {
        let script = format!(
            "ulimit -v {kilobytes}; exec {:?} run --force",
            env!("CARGO_BIN_EXE_runi")
        );
        let done = std::process::Command::new("sh")
            .args(["-c", &script])
            .current_dir(space.path(""))
            .output()
            .unwrap();
        assert!(
            matches!(done.status.code(), Some(0 | 4)),
            "{kilobytes}: {done:?}"
        );
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_unwritable_file_is_an_environment_error() {
    let rows: String = (0..1000).map(|id| format!("{id},a\n")).collect();
    let space = Space::rows(format!("id,name\n{rows}"));
    let script = format!("ulimit -f 1; exec {:?} run", env!("CARGO_BIN_EXE_runi"));
    let done = std::process::Command::new("bash")
        .args(["-c", &script])
        .current_dir(space.path(""))
        .output()
        .unwrap();
    assert_eq!(done.status.code(), Some(4), "{done:?}");
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn an_externally_modified_output_is_not_overwritten() {
    let space = killed_between_renames();
    // The run was killed before it replaced this output.
    let last = (0..SINKS)
        .map(|n| format!("many/{n:03}.csv"))
        .find(|path| !space.exists(path))
        .unwrap();
    space.write(&last, "newer");
    let done = space.runi(&["run"]);
    assert!(!done.stderr.contains("Completed"), "{}", done.stderr);
    done.exits(5).stderr_has(&[
        "error[E0816]",
        &format!("`{last}` was not written: another writer changed it"),
        "`runi run copy-rows --env dev` writes it again",
    ]);
    assert_eq!(space.text(&last), "newer");
    let records = space.records();
    assert_eq!(
        (
            records.len(),
            records[0]["error"]["code"].as_str(),
            records[0]["unwritten"][0]["reason"].as_str()
        ),
        (1, Some("E0816"), Some("conflict"))
    );
    assert_eq!(space.leftovers(), Vec::<String>::new());
    // Whoever runs it again wants to replace the change.
    space.runi(&["run", "-q"]).exits(0);
    assert_ne!(space.text(&last), "newer");
}

#[test]
fn a_conflict_of_a_killed_run_stops_a_promotion() {
    let space = killed_between_renames();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\n[env.prod]\n\n[env.alice]\nbase = \"prod\"\noutputs = \"dev/alice\"\n",
    );
    let changed = (0..SINKS)
        .map(|n| format!("many/{n:03}.csv"))
        .find(|path| !space.exists(path))
        .unwrap();
    space.write(&changed, "newer");

    space
        .runi(&["promote", "--env", "alice", "--yes"])
        .exits(5)
        .stderr_has(&["error[E0816]", "review them"]);
    assert_eq!(space.text(&changed), "newer");
}

#[test]
fn deleted_outputs_do_not_stop_the_next_run() {
    let space = killed_between_renames();
    std::fs::remove_dir_all(space.path("many")).unwrap();
    space
        .runi(&["run"])
        .exits(5)
        .stderr_has(&["its rows are gone"]);
    assert!((0..SINKS).all(|n| space.exists(&format!("many/{n:03}.csv"))));
}

#[test]
#[cfg(unix)]
fn an_output_that_is_a_link_to_its_source_is_rejected() {
    let space = Space::rows("id,name\n1,a\n");
    std::fs::create_dir_all(space.path("out")).unwrap();
    std::os::unix::fs::symlink("../data/rows.csv", space.path("out/rows.csv")).unwrap();
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["a link leads to `data/rows.csv`"]);
    assert_eq!(space.text("data/rows.csv"), "id,name\n1,a\n");
}

#[test]
#[cfg(unix)]
fn an_output_that_is_a_link_to_its_source_table_is_rejected() {
    let space = Space::rows_with(
        "id,name\n1,a\n",
        &[(
            "type=csv, path=\"out/rows.csv\"",
            "type=delta, path=\"out/table\"",
        )],
    );
    space.runi(&["run"]).exits(0);
    std::os::unix::fs::symlink("table", space.path("out/link")).unwrap();
    let source = (
        "type=csv, path=\"data/rows.csv\"",
        "type=delta, path=\"out/table\"",
    );
    space.replace("features/copy.dsl", "out/table", "out/link");
    space.replace("features/copy.dsl", source.0, source.1);
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["a link leads to `out/table`"]);
    assert_eq!(space.table("out/table").len(), 1);
}

#[test]
fn a_failed_run_adds_its_quarantine_once() {
    let changes = [(
        "@sink(type=csv, path=\"out/rows.csv\")",
        "@sink(type=csv, path=\"out/rows.csv\")\n  @sink(type=delta, path=\"out/invalid\", mode=append, on=invalid)\n  @quality(max_invalid=1%)",
    )];
    let space = Space::rows_with("id,name\n1,a\nx,b\n", &changes);
    for _ in 0..3 {
        space.runi(&["run"]).exits(1);
        assert_eq!(space.table("out/invalid").len(), 1);
    }
}

#[test]
fn a_run_that_is_tried_again_adds_no_rows() {
    let table = [(
        "@sink(type=csv, path=\"out/rows.csv\")",
        "@sink(type=delta, path=\"out/table\", mode=append)",
    )];
    let space = Space::rows_with("id,name\n1,a\n", &table);
    for command in [&["run"][..], &["run"], &["run", "--force"]] {
        space.touch("data/rows.csv");
        space.runi(command).exits(0);
        assert_eq!(space.table("out/table").len(), 1, "{command:?}");
    }
}

#[test]
fn the_same_rows_from_a_renamed_source_are_not_added_again() {
    let table = [(
        "@sink(type=csv, path=\"out/rows.csv\")",
        "@sink(type=delta, path=\"out/table\", mode=append)",
    )];
    let space = Space::rows_with("id,name\n1,a\n", &table);
    space.runi(&["run"]).exits(0);
    space.replace(
        "features/copy.dsl",
        "contract=Row) as rows",
        "contract=Row) as lines",
    );
    space.runi(&["run"]).exits(0);
    assert_eq!(space.table("out/table").len(), 1);
}

/// Runs a command whose writes fail as on a full disk once a file has `blocks` blocks.
pub fn run_with_file_limit(space: &Space, blocks: u32, args: &[&str]) -> CommandResult {
    let script = format!("trap '' XFSZ; ulimit -f {blocks}; exec \"$@\"");
    let output = Command::new("sh")
        .args(["-c", &script, "sh", env!("CARGO_BIN_EXE_runi")])
        .args(args)
        .current_dir(space.root())
        .env_remove("RUNI_ENV")
        .output()
        .unwrap();
    CommandResult::new(output, args)
}

#[test]
fn a_failed_init_removes_only_what_it_created() {
    let space = Space::empty();
    space.write("shop/data/mine.csv", "id\n");

    for directory in ["shop", "new/shop"] {
        run_with_file_limit(&space, 0, &["init", directory]).exits(4);
    }

    assert_eq!(std::fs::read_dir(space.path("shop")).unwrap().count(), 1);
    assert_eq!(space.text("shop/data/mine.csv"), "id\n");
    assert!(!space.exists("new"));
    space.runi(&["init", "shop"]).exits(0);
}

#[test]
fn a_failed_plugin_new_can_be_retried() {
    // The manifest is written last, and only it exceeds the higher limit.
    let space = Space::orders();
    let manifest = space.text("Runi.toml") + &"# padding\n".repeat(20_000);
    space.write("Runi.toml", &manifest);
    let args = ["plugin", "new", "scores"];

    for blocks in [0, 128] {
        run_with_file_limit(&space, blocks, &args).exits(4);

        assert!(!space.exists("plugins") && !space.exists("features/scores.dsl"));
        assert_eq!(space.text("Runi.toml"), manifest);
    }
    space.runi(&args).exits(0);
}
