//! `runi run --executors` and `runi executor`, as real processes on this machine.
//! `tests/oracles/distributed` has the slower faults.

#![cfg(unix)]

use crate::support::{CommandResult, Space, stage};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const FEW: usize = 2_000;

/// Enough rows that a run takes longer than the test needs to disturb it.
const MANY: usize = 60_000;

const NAMES: usize = 7;

const TOKEN_VARIABLE: &str = "RUNI_EXECUTOR_TOKEN";
const TOKEN: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

/// A scenario that aggregates `rows` valid rows, and quarantines one.
fn workspace(rows: usize) -> Space {
    let mut data = "id,name\nx,invalid\n".to_owned();
    for id in 0..rows {
        let _ = writeln!(data, "{id},name {}", id % NAMES);
    }

    let step = "  @step(name=Totals)\n    \
        @do  select name, sum(id) as total from rows group by name\n\n  Then all";
    Space::rows_with(data, &[("  Then all", step)])
}

#[track_caller]
fn assert_complete(space: &Space, rows: usize) {
    let mut totals = BTreeMap::<usize, usize>::new();
    for id in 0..rows {
        *totals.entry(id % NAMES).or_default() += id;
    }
    let expected: Vec<String> = totals
        .iter()
        .map(|(name, total)| format!("name {name},{total}"))
        .collect();

    let text = space.text("out/rows.csv");
    let mut written: Vec<&str> = text.lines().skip(1).collect();
    written.sort_unstable();

    assert_eq!(written, expected);
    assert_eq!(space.json_lines("out/bad.jsonl").len(), 1);
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

/// A process in its own group, like a job of a shell. It is killed if the test fails.
struct Job(Option<Child>);

impl Job {
    fn start(mut command: Command) -> Self {
        command
            .process_group(0)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Self(Some(command.spawn().unwrap()))
    }

    fn with_local_executors(space: &Space, count: &str) -> Self {
        Self::start(space.command(&["run", "--executors", count, "--split-size", "64kB"]))
    }

    fn child(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }

    fn has_exited(&mut self) -> bool {
        self.child().try_wait().unwrap().is_some()
    }

    fn children(&mut self) -> Vec<String> {
        let parent = self.child().id().to_string();
        let table = ps(&["-A", "-o", "pid=", "-o", "ppid="]);
        let rows = table.lines().filter_map(|line| line.trim().split_once(' '));
        rows.filter(|(_, other)| other.trim() == parent)
            .map(|(id, _)| id.to_owned())
            .collect()
    }

    /// Waits until a local executor has written a shuffle file, and returns all of them.
    fn busy_executors(&mut self, space: &Space) -> Vec<String> {
        wait_until("a task has started", || {
            assert!(!self.has_exited(), "the run ended too early");
            has_shuffle_file(&space.path(".runi/tmp"))
        });
        self.children()
    }

    /// Waits for the first line on stderr, and returns the address in it.
    fn address(&mut self) -> String {
        let mut line = String::new();
        let stderr = self.child().stderr.as_mut().unwrap();
        // A larger buffer could swallow later lines.
        let mut reader = BufReader::with_capacity(1, stderr);
        reader.read_line(&mut line).unwrap();

        let address = line.split(' ').find(|word| word.starts_with("127.0.0.1:"));
        address.unwrap_or_else(|| panic!("{line}")).to_owned()
    }

    fn finish(mut self) -> CommandResult {
        let output = self.0.take().unwrap().wait_with_output().unwrap();
        CommandResult::new(output, &[])
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn ps(args: &[&str]) -> String {
    let output = Command::new("ps").args(args).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// An orphan stays a zombie in a container without an init process.
fn is_running(id: &str) -> bool {
    let state = ps(&["-o", "stat=", "-p", id]);
    state.trim().starts_with(|letter: char| letter != 'Z')
}

/// A negative `target` is a process group. It may have ended already.
fn signal(name: &str, target: &str) {
    let mut kill = Command::new("kill");
    kill.args(["-s", name, "--", target]).output().unwrap();
}

#[track_caller]
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(100);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out before {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Files can disappear during the search.
fn has_shuffle_file(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|it| has_shuffle_file(&it.path())),
        Err(_) => path.extension().is_some_and(|it| it == "arrow"),
    }
}

#[test]
fn local_executors_give_the_result_of_a_local_run() {
    let (local, distributed) = (workspace(FEW), workspace(FEW));
    let run = ["run", "--format=json"];
    let expected = local.runi(&run).exits(0).runs();

    let args = [&run[..], &["--executors=2", "--split-size=8kB", "-v"]].concat();
    let done = distributed.runi(&args).exits(0);

    assert_complete(&distributed, FEW);
    assert_eq!(done.stderr.matches("an executor has joined").count(), 2);
    assert!(!done.stderr.contains("WARN"), "{}", done.stderr);
    for name in ["rows", "Totals", "sink:rows"] {
        for count in ["in", "passed", "quarantined"] {
            assert_eq!(
                stage(&done.runs()[0], name)[count],
                stage(&expected[0], name)[count],
                "{name} {count}"
            );
        }
    }

    let fresh = distributed.runi(&args).exits(0);
    assert!(fresh.runs().is_empty());
    assert!(!fresh.stderr.contains("joined"), "{}", fresh.stderr);
}

#[test]
fn a_killed_executor_is_replaced() {
    let space = workspace(MANY);
    let mut driver = Job::with_local_executors(&space, "1");

    signal("KILL", &driver.busy_executors(&space)[0]);

    driver.finish().exits(0).stderr_has(&[
        "warning: an executor was lost",
        "warning: replacing a local executor",
    ]);
    assert_complete(&space, MANY);
}

#[test]
fn executors_that_keep_exiting_fail_the_run_without_a_wait() {
    let space = workspace(MANY);
    let mut driver = Job::start(space.command(&["run", "--executors=1", "--join-timeout=1h"]));

    let mut killed = BTreeSet::new();
    wait_until("the run has failed", || {
        for id in driver.children() {
            signal("KILL", &id);
            killed.insert(id);
        }
        driver.has_exited()
    });

    driver
        .finish()
        .exits(4)
        .stderr_has(&["E0880", "has failed 11 times in a row"]);
    assert_eq!(killed.len(), 11);
    assert!(!space.exists("out/rows.csv"));
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

#[test]
fn a_run_waits_for_a_replacement_although_another_executor_was_given_up() {
    let space = workspace(MANY);
    let mut driver = Job::start(space.command(&[
        "run",
        "--executors=2",
        "--split-size=64kB",
        "--heartbeat-timeout=10m",
    ]));

    // The frozen executor keeps the run from ending while the other one uses up its restarts.
    let frozen = driver.busy_executors(&space).remove(0);
    signal("STOP", &frozen);
    let mut killed = BTreeSet::new();
    wait_until("the other executor is given up", || {
        for id in driver.children().into_iter().filter(|id| *id != frozen) {
            signal("KILL", &id);
            killed.insert(id);
        }
        killed.len() == 11 && driver.children().len() == 1
    });
    signal("KILL", &frozen);

    driver
        .finish()
        .exits(0)
        .stderr_has(&["is not replaced again"]);
    assert_complete(&space, MANY);
}

#[test]
fn an_interrupt_leaves_no_process_and_no_file() {
    let space = workspace(MANY);
    let mut driver = Job::with_local_executors(&space, "2");
    let executors = driver.busy_executors(&space);
    assert_eq!(executors.len(), 2);

    // A terminal sends Ctrl-C to the whole group.
    signal("INT", &format!("-{}", driver.child().id()));

    let done = driver.finish().exits(130).stderr_has(&["E0810"]);
    assert_eq!(done.stderr.matches("error").count(), 1, "{}", done.stderr);
    assert!(!done.stderr.contains("warning"), "{}", done.stderr);
    assert!(!executors.iter().any(|id| is_running(id)));
    assert!(!space.exists("out/rows.csv"));
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

#[test]
fn executors_end_with_a_killed_driver_and_the_next_run_removes_their_files() {
    let space = workspace(MANY);
    let mut driver = Job::with_local_executors(&space, "2");
    let executors = driver.busy_executors(&space);

    drop(driver);

    wait_until("the executors have exited", || {
        !executors.iter().any(|id| is_running(id))
    });
    assert_ne!(space.leftovers(), Vec::<String>::new());
    space.runi(&["run"]).exits(0);
    assert_complete(&space, MANY);
}

#[test]
fn only_an_executor_with_the_token_can_join() {
    let (space, machine) = (workspace(FEW), Space::empty());
    let listen = ["run", "--executors=1", "--listen=127.0.0.1:0"];
    let mut driver = Job::start(space.command(&[&listen[..], &["--token-file=token"]].concat()));
    let address = driver.address();

    let token = space.path("token");
    let mode = token.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let join = ["executor", "--join", address.as_str(), "--work-dir=work"];
    let mut stranger = machine.command(&join);
    stranger.env(TOKEN_VARIABLE, TOKEN);
    Job::start(stranger)
        .finish()
        .exits(4)
        .stderr_has(&["E0880", "another join token"]);

    let with_token = [&join[..], &["--token-file", token.to_str().unwrap()]].concat();
    machine.runi(&with_token).exits(0);
    driver.finish().exits(0);

    assert_complete(&space, FEW);
    assert!(!token.exists());
    assert_eq!(machine.files("work"), BTreeSet::new());
}

#[test]
fn a_driver_without_work_dismisses_the_executors_that_join_later() {
    let (space, machine) = (workspace(1), Space::empty());
    space.runi(&["run"]).exits(0);

    let mut listen = space.command(&["run", "--executors=1", "--listen=127.0.0.1:0"]);
    listen.env(TOKEN_VARIABLE, TOKEN);
    let mut driver = Job::start(listen);
    let address = driver.address();

    // Kubernetes mounts a secret as a link.
    machine.write("data/token", TOKEN);
    std::os::unix::fs::symlink("data/token", machine.path("token")).unwrap();
    let join = ["executor", "--join", address.as_str(), "--token-file=token"];
    let limits = ["--work-dir=work", "--cores=2", "--memory=256MB"];
    machine.runi(&[join.as_slice(), &limits].concat()).exits(0);

    driver.finish().exits(0).stderr_has(&[
        &format!("`runi executor --join {address}`"),
        "executor-1 from 127.0.0.1 with 2 cores and 256",
        "(1 of 1)",
    ]);
}

#[test]
fn a_passphrase_is_not_a_join_token() {
    let machine = Space::empty();
    machine.write(
        "token",
        "it was the best of times, it was the worst of times",
    );

    let join = ["executor", "--join=127.0.0.1:1", "--token-file=token"];
    let done = machine.runi(&[join.as_slice(), &["--join-timeout=0s"]].concat());
    done.stderr_has(&["64 random hexadecimal digits", "openssl rand -hex 32"]);
}

#[test]
fn credentials_in_a_staging_url_are_rejected_and_not_shown() {
    let space = workspace(FEW);
    for url in [
        "s3://key:canary@bucket/staging",
        "s3://bucket/staging?signature=canary",
        "https://ann:canary@host/staging",
    ] {
        let mut command = space.command(&["run", "--executors=1", "--staging", url]);
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);

        assert_eq!(output.status.code(), Some(2), "{errors}");
        assert!(errors.contains("without credentials"), "{errors}");
        assert!(!errors.contains("canary"), "{errors}");
    }
}

#[test]
fn a_run_fails_if_no_executor_joins() {
    let space = workspace(FEW);
    let args = [
        "run",
        "--executors=2",
        "--listen=127.0.0.1:0",
        "--join-timeout=1s",
    ];

    let mut without_token = space.command(&args);
    without_token.env_remove(TOKEN_VARIABLE);
    let done = Job::start(without_token).finish();
    done.exits(2).stderr_has(&[TOKEN_VARIABLE]);

    let mut with_token = space.command(&args);
    with_token.env(TOKEN_VARIABLE, TOKEN);
    let done = Job::start(with_token).finish();
    done.exits(4).stderr_has(&["E0880", "0 of 2 executors"]);

    assert!(!space.exists("out/rows.csv"));
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

#[test]
fn an_executor_without_a_driver_exits_and_sweeps_the_files_of_a_killed_one() {
    let machine = Space::empty();
    machine.write("token", TOKEN);
    let join = [
        "executor",
        "--join=127.0.0.1:1",
        "--token-file=token",
        "--work-dir=work",
    ];
    let waiting = || {
        let mut executor = Job::start(machine.command(&join));
        assert_eq!(executor.address().trim(), "127.0.0.1:1");
        executor
    };

    drop(waiting());
    assert_ne!(machine.files("work"), BTreeSet::new());

    let mut interrupted = waiting();
    signal("TERM", &interrupted.child().id().to_string());
    interrupted.finish().exits(130);
    assert_eq!(machine.files("work"), BTreeSet::new());

    machine
        .runi(&[&join[..], &["--join-timeout=0s"]].concat())
        .exits(4)
        .stderr_has(&["E0880", "cannot join the driver at `127.0.0.1:1`"]);
}

#[test]
fn too_many_local_executors_are_rejected() {
    // A fresh scenario starts no executors, so a failure of this test cannot overload the machine.
    let space = workspace(1);
    space.runi(&["run"]).exits(0);

    space.runi(&["run", "--executors=16"]).exits(0);
    space
        .runi(&["run", "--executors=65535"])
        .exits(2)
        .stderr_has(&["cannot start 65535 executors", "`--listen HOST:PORT`"]);
}

#[test]
fn an_executor_without_its_token_file_says_how_to_get_it() {
    let machine = Space::empty();
    let join = [
        "executor",
        "--join=127.0.0.1:1",
        "--token-file=token",
        "--join-timeout=0s",
    ];

    machine
        .runi(&join)
        .exits(4)
        .stderr_has(&["cannot find the token file", "copy the driver's token file"]);
}

#[test]
fn compile_shows_the_stages_that_stay_on_the_driver() {
    let space = workspace(1);
    let file = r#"type=csv, path="out/rows.csv""#;
    let database = r#"type=sqlite, path="out/rows.db", table=rows"#;
    space.replace("features/copy.dsl", file, database);

    let plain = space.runi(&["compile"]).exits(0);
    assert!(!plain.stdout.contains("driver"), "{}", plain.stdout);

    space
        .runi(&["compile", "--distributed"])
        .exits(0)
        .stdout_has(&["sink:rows on the driver, because a database is written in one transaction"]);

    let json = space.runi(&["compile", "--distributed", "--emit=json"]);
    let pipelines = json.exits(0).array();
    assert_eq!(pipelines[0]["slug"], "copy-rows");
    assert_eq!(
        pipelines[0]["serial_stages"][0],
        serde_json::json!({ "stage": "sink:rows", "bottleneck": "driver", "reason": "a database is written in one transaction" })
    );
}

#[test]
fn a_stream_says_that_it_uses_no_executors() {
    let space = Space::rows_with(
        "id,name\n1,a\n",
        &[
            ("path=\"data/rows.csv\"", "path=\"data/*.csv\", stream=true"),
            (
                "type=csv, path=\"out/rows.csv\"",
                "type=delta, path=\"out/rows\", mode=append",
            ),
            ("path=\"out/bad.jsonl\"", "path=\"out/bad\", mode=append"),
        ],
    );

    space
        .runi(&["run", "--executors=2"])
        .exits(0)
        .stderr_has(&["`copy-rows` is a stream, so it uses no executors"]);
}
