//! `runi watch`. The tests wait for its events. To show that something starts no round, they make
//! an edit afterwards, and look at the next round.

use crate::support::Space;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

const MANIFEST: &str = "[workspace]\nname = \"chain\"\n\n[env.prod]\n\n[env.me]\nbase = \"prod\"\noutputs = \"mine\"\n";

const FIRST: &str = r#"Feature: First

Scenario: first
  @source(type=csv, path="in", contract=Row) as rows
  @step(name=Add)
    @do n = n + 1
  @sink(type=csv, path="out/first.csv", contract=Row)
"#;

const OTHERS: &str = r#"Feature: Others

Scenario: second
  @source(type=csv, path="out/first.csv", contract=Row) as rows
  @sink(type=csv, path="out/second.csv", contract=Row)

Scenario: apart
  @source(type=csv, path="apart.csv", contract=Row) as rows
  @sink(type=csv, path="out/apart.csv", contract=Row)
"#;

fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", MANIFEST);
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @version(1.0.0)\n  @owner(tests)\n  @on_fail(fail)\n  n int64\n",
    );
    space.write("features/first.dsl", FIRST);
    space.write("in/a.csv", "n\n1\n");
    space.write("apart.csv", "n\n7\n");
    space
}

/// As many editors do. No round sees a part of such a file.
fn save(space: &Space, path: &str, text: &str) {
    space.write("saved.tmp", text);
    std::fs::create_dir_all(space.path(path).parent().unwrap()).unwrap();
    std::fs::rename(space.path("saved.tmp"), space.path(path)).unwrap();
}

struct Watcher(Child, Receiver<String>);

/// The events from the start of a round to its end.
#[derive(Debug)]
struct Round(Vec<Value>);

impl Watcher {
    fn start(space: &Space, more: &[&str]) -> Self {
        Self::of(&mut space.command(&[&["watch", "--format", "json"], more].concat()))
    }

    fn of(command: &mut std::process::Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let (output, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), channel());
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Self(child, lines)
    }

    /// The time limit only keeps a broken test from waiting forever.
    fn until(&self, event: &str) -> Round {
        let mut seen: Vec<Value> = Vec::new();
        while seen.last().is_none_or(|last| last["event"] != event) {
            let line = self
                .1
                .recv_timeout(Duration::from_secs(120))
                .unwrap_or_else(|_| panic!("no {event} after {seen:?}"));
            seen.push(serde_json::from_str(&line).unwrap());
        }
        Round(seen)
    }

    fn round(&self) -> Round {
        self.until("finished")
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Round {
    /// The values at a JSON pointer in the events of one kind.
    fn all(&self, event: &str, pointer: &str) -> Vec<Value> {
        self.0
            .iter()
            .filter(|found| found["event"] == event)
            .filter_map(|found| found.pointer(pointer).cloned())
            .collect()
    }

    #[track_caller]
    fn is(self, changed: &[&str], runs: &[&str], is_ok: bool) -> Self {
        let found = json!([
            self.all("started", "/changed"),
            self.all("run", "/run/slug"),
            self.all("finished", "/ok")
        ]);
        assert_eq!(found, json!([[changed], runs, [is_ok]]), "{self:?}");
        self
    }
}

#[test]
fn an_edit_runs_what_it_touches_and_what_reads_from_it() {
    let space = space();
    space.write("features/others.dsl", OTHERS);
    let watcher = Watcher::start(&space, &["--run"]);
    watcher.round().is(&[], &["first", "second", "apart"], true);

    for other in [
        "features/.first.dsl.swp",
        "features/first.dsl~",
        "in/4913",
        "in/.a.csv.swp",
        "in/a.csv~",
        ".runi/a.dsl",
        "watch.log",
    ] {
        space.write(other, "");
    }
    save(
        &space,
        "features/first.dsl",
        &format!("# A comment.\n{FIRST}"),
    );
    watcher.round().is(&["features/first.dsl"], &[], true);

    // The second edit comes while the first one is being processed.
    save(&space, "features/first.dsl", &FIRST.replace("+ 1", "+ 2"));
    watcher.until("checked");
    save(&space, "apart.csv", "n\n8\n");
    assert_eq!(watcher.round().all("run", "/run/slug"), ["first", "second"]);
    watcher.round().is(&["apart.csv"], &["apart"], true);
    assert_eq!(
        (space.text("out/second.csv"), space.text("out/apart.csv")),
        ("n\n3\n".to_owned(), "n\n8\n".to_owned())
    );

    // A whole directory arrives at once, while the workspace has an error.
    save(
        &space,
        "features/first.dsl",
        &FIRST.replace("n + 1", "m + 1"),
    );
    let round = watcher.round().is(&["features/first.dsl"], &[], false);
    assert_eq!(round.all("checked", "/diagnostics/0/code"), ["E0102"]);
    space.write("new/b.csv", "n\n10\n");
    space.write("new/c.csv", "n\nwrong\n");
    std::fs::rename(space.path("new"), space.path("in/new")).unwrap();
    watcher
        .round()
        .is(&["in/new/b.csv", "in/new/c.csv"], &[], false);
    save(&space, "features/first.dsl", &FIRST.replace("+ 1", "+ 2"));
    let round = watcher
        .round()
        .is(&["features/first.dsl"], &["first"], false);
    assert_eq!(round.all("not_run", "/slug"), ["second"]);
    std::fs::remove_file(space.path("in/new/c.csv")).unwrap();
    watcher
        .round()
        .is(&["in/new/c.csv"], &["first", "second"], true);
    assert_eq!(space.text("out/second.csv"), "n\n3\n12\n");
}

#[cfg(unix)]
#[test]
fn polling_tests_after_edits_of_goldens_and_settings_until_a_signal() {
    let space = space();
    space.write(
        "features/first.dsl",
        format!("{FIRST}  @golden(input=\"golden/in.csv\", output=\"golden/out.csv\")\n"),
    );
    space.write("golden/in.csv", "n\n1\n");
    space.write("golden/out.csv", "n\n2\n");
    let mut watcher = Watcher::start(&space, &["--poll"]);
    let status = |round: Round| round.all("test", "/test/outcome/status");
    assert_eq!(status(watcher.round().is(&[], &[], true)), ["passed"]);
    save(&space, "golden/out.csv", "n\n3\n");
    assert_eq!(
        status(watcher.round().is(&["golden/out.csv"], &[], false)),
        ["failed"]
    );
    save(&space, "in/a.csv", "n\n5\n");
    assert!(status(watcher.round().is(&["in/a.csv"], &[], false)).is_empty());

    save(&space, "Runi.toml", "[workspace");
    assert!(status(watcher.round().is(&["Runi.toml"], &[], false)).is_empty());
    std::fs::remove_file(space.path("Runi.toml")).unwrap();
    assert_eq!(
        watcher
            .round()
            .is(&["Runi.toml"], &[], false)
            .all("error", "/message")
            .len(),
        1
    );
    std::fs::rename(space.path("features"), space.path(".git")).unwrap();
    watcher.round().is(&["features/first.dsl"], &[], false);
    save(&space, "Runi.toml", MANIFEST);
    watcher.round().is(&["Runi.toml"], &[], true);

    assert!(
        std::process::Command::new("sh")
            .args(["-c", &format!("kill -INT {}", watcher.0.id())])
            .status()
            .unwrap()
            .success()
    );
    watcher.until("stopped");
    assert!(watcher.0.wait().unwrap().success() && !space.exists("out"));
}

#[cfg(unix)]
#[test]
fn its_own_log_is_not_an_edit_but_a_named_backup_is() {
    let space = space();
    space.write(
        "features/others.dsl",
        OTHERS.replace(
            "apart.csv\", contract=Row) as",
            "apart.bak\", contract=Row) as",
        ),
    );
    space.write("apart.bak", "n\n7\n");
    let mut log = std::fs::File::create(space.path("in/watch.log")).unwrap();
    let watcher = Watcher::of(
        space
            .command(&["watch", "--format", "json"])
            .stderr(log.try_clone().unwrap()),
    );
    watcher.round().is(&[], &[], true);
    std::io::Write::write_all(&mut log, b"a line\n").unwrap();
    save(&space, "in/a.csv", "n\n10\n");
    watcher.round().is(&["in/a.csv"], &[], true);
    save(&space, "apart.bak", "n\n70\n");
    watcher.round().is(&["apart.bak"], &[], true);
}

#[test]
fn an_edit_writes_no_shared_location_by_surprise() {
    let space = space();
    let rejected = space
        .command(&["watch", "--run"])
        .env("RUNI_ENV", "prod")
        .output()
        .unwrap();
    assert!(
        rejected.status.code() == Some(2)
            && String::from_utf8_lossy(&rejected.stderr).contains("`--yes`")
    );
    space
        .runi(&["watch", "frist"])
        .exits(2)
        .stderr_has(&["did you mean `first`?"]);

    let watcher = Watcher::start(&space, &["--run", "--env", "me"]);
    watcher.round().is(&[], &["first"], true);
    // As after a switch to another branch.
    save(
        &space,
        "Runi.toml",
        &MANIFEST.replace("outputs = \"mine\"", ""),
    );
    assert_eq!(
        watcher
            .round()
            .is(&["Runi.toml"], &[], false)
            .all("error", "/message")
            .len(),
        1
    );
    assert!(space.exists("mine/out/first.csv") && !space.exists("out"));
    drop(watcher);

    let elsewhere = Space::empty();
    space.write(
        "Runi.toml",
        format!(
            "{MANIFEST}\n[env.dev.sinks.row]\npath = {:?}\n",
            elsewhere.path("rows.csv")
        ),
    );
    assert_eq!(
        Watcher::start(&space, &["--run"])
            .round()
            .is(&[], &[], true)
            .all("not_run", "/slug"),
        ["first"]
    );
    Watcher::start(&space, &["--run", "--yes"])
        .round()
        .is(&[], &["first"], true);
    assert!(elsewhere.exists("rows.csv"));
}

#[test]
fn a_golden_that_reads_an_output_is_tested_again_after_the_run() {
    let space = space();
    space.write(
        "features/second.dsl",
        "Feature: Second\n\nScenario: Second\n  \
         @source(type=csv, path=\"out/first.csv\", contract=Row) as rows\n  \
         @sink(type=csv, path=\"out/second.csv\", contract=Row)\n  \
         @golden(output=\"golden/second.csv\")\n",
    );
    space.write("golden/second.csv", "n\n2\n");
    space.runi(&["run"]).exits(0);
    let watcher = Watcher::start(&space, &["--run"]);
    assert_eq!(watcher.round().all("finished", "/ok"), [true]);

    for (feature, is_ok) in [(&*FIRST.replace("+ 1", "+ 2"), false), (FIRST, true)] {
        save(&space, "features/first.dsl", feature);
        watcher
            .round()
            .is(&["features/first.dsl"], &["first", "second"], is_ok);
    }
}
