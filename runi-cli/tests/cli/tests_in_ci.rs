//! The formats of `runi test`, the selection of tests, flakes, and the tests of `runi watch`.

use crate::support::Space;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

const GOLDEN: &str = "golden copy-rows → golden/rows.csv";
const EXAMPLE: &str = "example Double: twice";

const STEP: &str = "Feature: Steps

Step: Double(column: column<int64>)
  @do   $column = $column * 2

  Examples: twice
    | n |
    | 2 |
    become
    | n |
    | 4 |
";

/// A golden whose source is a glob, and the example of a step.
fn space() -> Space {
    let space = Space::rows_with("id,name\n1,a\n", &[("data/rows.csv", "data/*.csv")]);
    space.write(
        "features/copy.dsl",
        space.text("features/copy.dsl") + "  @golden(output=\"golden/rows.csv\")\n",
    );
    space.write("golden/rows.csv", "id,name\n1,a\n");
    space.write("features/steps.dsl", STEP);
    space
}

fn names(space: &Space, args: &[&str]) -> Vec<String> {
    let tests = space
        .runi(&[&["test", "--format", "json"][..], args].concat())
        .array();
    tests
        .iter()
        .map(|test| {
            format!(
                "{} {}",
                test["kind"].as_str().unwrap(),
                test["name"].as_str().unwrap()
            )
        })
        .collect()
}

#[test]
fn formats_escape_what_the_workspace_contains() {
    let space = space();
    space.write(
        "golden/rows.csv",
        "id,name\n1,\"</failure>&\u{1}```\n::warning::\"\n",
    );
    let junit = space
        .runi(&["test", "--format", "junit"])
        .exits(1)
        .stdout_has(&[
            r#"<testsuites name="runi test" tests="2" skipped="0" failures="1" errors="0""#,
            r#"<testcase name="example Double: twice" classname="features/steps.dsl""#,
            r#"file="features/steps.dsl" line="6""#,
            "&lt;/failure&gt;&amp;",
        ]);
    assert!(junit.stdout.matches("</failure>").count() == 1 && !junit.stdout.contains('\u{1}'));
    let github = space.runi(&["test", "--format", "github"]).exits(1).stdout;
    assert!(
        github.starts_with("::error file=features/copy.dsl,line=10,title=")
            && github.lines().count() == 1,
        "{github}"
    );
    space
        .runi(&["test", "--format", "markdown"])
        .exits(1)
        .stdout_has(&["❌ 1 passed, 1 failed", "| ````</failure>"]);

    space.replace("features/steps.dsl", "* 2", "* two");
    space
        .runi(&["test", "--format", "junit"])
        .exits(1)
        .stdout_has(&[r#"errors="1""#, r#"file="features/steps.dsl" line="4""#]);
}

#[test]
fn each_test_is_in_one_partition() {
    let space = space();
    assert_eq!(names(&space, &[]), [GOLDEN, EXAMPLE]);
    let parts = ["1/3", "2/3", "3/3"].map(|part| names(&space, &["--partition", part]));
    let mut all = parts.concat();
    all.sort();
    assert_eq!(all, [EXAMPLE, GOLDEN]);
    space.runi(&["test", "--partition", "0/3"]).exits(2);
}

#[test]
fn only_tests_that_a_change_touches_are_selected() {
    let base = space().committed();
    let cases: [(&str, &str, &str, &[&str]); 7] = [
        ("features/copy.dsl", "Scenario:", "\n\nScenario:", &[]),
        ("features/steps.dsl", "* 2", "+ 2", &[EXAMPLE]),
        ("features/steps.dsl", "| 4 |", "| 5 |", &[EXAMPLE]),
        (
            "contracts/row.contract",
            "name  string",
            "name  string  @required",
            &[GOLDEN],
        ),
        ("golden/rows.csv", "1,a", "1,b", &[GOLDEN]),
        ("data/rows.csv", "1,a", "1,b", &[GOLDEN]),
        ("Runi.toml", "\"rows\"", "\"other\"", &[GOLDEN, EXAMPLE]),
    ];
    for (path, from, to, expected) in cases {
        let space = base.copied();
        space.replace(path, from, to);
        assert_eq!(
            names(&space, &["--changed-since", "main"]),
            expected,
            "{path}: {to}"
        );
    }
    base.write("data/more.csv", "id,name\n");
    base.commit("more");
    assert_eq!(names(&base, &["--changed-since", "HEAD~1"]), [GOLDEN]);
    base.runi(&["test", "--changed-since", "nowhere", "--format", "junit"])
        .exits(2)
        .stdout_has(&[r#"errors="1""#, "nowhere"]);
}

#[cfg(unix)]
#[test]
fn a_test_whose_link_dangles_is_selected() {
    let space = space();
    space.write("real/more.csv", "id,name\n");
    std::os::unix::fs::symlink("../real/more.csv", space.path("data/more.csv")).unwrap();
    let space = space.committed();
    std::fs::remove_file(space.path("real/more.csv")).unwrap();
    assert_eq!(names(&space, &["--changed-since", "main"]), [GOLDEN]);
}

#[test]
fn a_test_that_fails_only_sometimes_is_a_flake() {
    let space = space();
    space.replace("features/steps.dsl", "* 2", "* 3");
    let tests = space.runi(&["test", "--format", "json"]).exits(1).array();
    assert_eq!(
        [&tests[0]["runs"], &tests[1]["runs"], &tests[1]["failures"]],
        [1, 3, 3]
    );
    assert_eq!(tests[1]["flaky"], false);
    // All runs have the same outcome once in 2^39 times.
    space.replace(
        "features/steps.dsl",
        "* 3",
        "* (2 + cast(floor(random() * 2) as bigint))",
    );
    let done = space.runi(&["test", "Double", "--repeat", "40"]).exits(1);
    done.stdout_has(&["FLAKY example Double: twice", " of 40 runs"])
        .stderr_has(&["0 passed, 0 failed, 1 flaky"]);
}

/// A running `runi watch`, with the lines of both of its streams in their order.
struct Watcher(Child, Receiver<String>);

impl Watcher {
    fn start(space: &Space, more: &[&str]) -> Self {
        let (output, input) = std::io::pipe().unwrap();
        let child = space
            .command(&[&["watch"][..], more].concat())
            .stdout(Stdio::from(input.try_clone().unwrap()))
            .stderr(input)
            .spawn()
            .unwrap();
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Self(child, lines)
    }

    /// The output up to a line with this text. The time limit only keeps a broken test from waiting
    /// forever.
    fn until(&self, text: &str) -> String {
        let mut seen = String::new();
        while !seen.contains(text) {
            seen += &self
                .1
                .recv_timeout(Duration::from_secs(300))
                .unwrap_or_else(|_| panic!("no {text:?} in:\n{seen}"));
            seen.push('\n');
        }
        seen
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn watching_runs_what_an_edit_touches() {
    let space = space();
    // As many editors do. No round sees a part of such a file.
    let save = |path: &str, text: &str| {
        space.write("saved.tmp", text);
        std::fs::create_dir_all(space.path(path).parent().unwrap()).unwrap();
        std::fs::rename(space.path("saved.tmp"), space.path(path)).unwrap();
    };
    let watcher = Watcher::start(&space, &[]);
    watcher.until("2 passed, 0 failed");

    save("features/steps.dsl", &STEP.replace("* 2", "* 3"));
    let mut seen = watcher.until(&format!("FAILED {EXAMPLE}"));
    save(
        "features/steps.dsl",
        STEP.split("* 2")
            .next()
            .unwrap()
            .replace("= $column", "= (")
            .as_str(),
    );
    seen += &watcher.until("1 error");
    save("features/steps.dsl", STEP);
    seen += &watcher.until(&format!("ok {EXAMPLE}"));
    for title in ["first", "second"] {
        save(
            "features/new/more.dsl",
            &STEP.replace("Double", "Twice").replace("twice", title),
        );
        seen += &watcher.until(&format!("ok example Twice: {title}"));
    }
    seen += &watcher.until("Tested");
    std::fs::remove_file(space.path("features/new/more.dsl")).unwrap();
    seen += &watcher.until("Tested 0 passed");
    assert!(!seen.contains(GOLDEN), "{seen}");

    std::fs::rename(space.path("Runi.toml"), space.path("Runi.toml~")).unwrap();
    watcher.until("Runi.toml");
    std::fs::rename(space.path("Runi.toml~"), space.path("Runi.toml")).unwrap();
    save("golden/rows.csv", "id,name\n1,b\n");
    let seen = watcher.until(&format!("FAILED {GOLDEN}"));
    assert!(!seen.contains(EXAMPLE), "{seen}");
}

#[test]
fn polling_follows_an_edit_into_the_features_that_use_the_file() {
    let space = Space::empty();
    let contract = "Contract: Row\n  @version(1.0.0)\n  @owner(tests)\n  n int64 @range(max=10)\n";
    let step = "Feature: Steps\n\nStep: Add needs n int64 gives n int64\n  @do n = n + 1\n";
    let feature = r#"Feature: Sums

Scenario: Sums
  @source(type=csv, path="rows.csv", contract=Row) as rows
  @step(name=Add)
  @sink(type=csv, path="out/rows.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)
  @golden(output="expected.csv")
"#;
    let files = [
        ("contracts/row.contract", contract),
        ("features/step.dsl", step),
        ("rows.csv", "n\n5\n"),
    ];
    let others = [
        ("Runi.toml", "[workspace]\nname = \"sums\"\n"),
        ("features/sums.dsl", feature),
        ("expected.csv", "n\n6\n"),
    ];
    let save = |path: &str, text: &str| {
        space.write("saved.tmp", text);
        // A young file is in doubt, so it would hide whether a round notices other changes.
        let time = std::time::SystemTime::now() - Duration::from_secs(60);
        std::fs::File::options()
            .write(true)
            .open(space.path("saved.tmp"))
            .unwrap()
            .set_modified(time)
            .unwrap();
        std::fs::create_dir_all(space.path(path).parent().unwrap()).unwrap();
        std::fs::rename(space.path("saved.tmp"), space.path(path)).unwrap();
    };
    files
        .iter()
        .chain(&others)
        .for_each(|(path, text)| save(path, text));
    let watcher = Watcher::start(&space, &["--poll"]);
    watcher.until("1 passed, 0 failed");
    for ((path, text), (old, new)) in
        files
            .into_iter()
            .zip([("max=10", "max=4"), ("+ 1", "+ 20"), ("5", "10")])
    {
        save(path, &text.replace(old, new));
        watcher.until("FAILED");
        save(path, text);
        watcher.until("1 passed, 0 failed");
    }
}
