//! Temporary workspaces, the `runi` binary, and readers for its output.

use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use test_support::TestDirectory;

pub use test_support::{Row, as_root, number, skip};

/// The contract of [`Space::rows`].
pub const ROW: &str = r#"Contract: Row
  """One row."""
  @version(1.0.0)
  @owner(tests, contact="tests@example.com")
  @classification(public)

  id    int64   @required
  name  string
"#;

/// The feature of [`Space::rows`].
pub const COPY: &str = r#"Feature: Copies

Scenario: Copy rows
  Given rows
  @source(type=csv, path="data/rows.csv", contract=Row) as rows

  Then all are written, and no invalid one is lost
  @sink(type=csv, path="out/rows.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)
"#;

/// A temporary workspace.
pub struct Space {
    dir: TestDirectory,
}

impl Deref for Space {
    type Target = TestDirectory;

    fn deref(&self) -> &TestDirectory {
        &self.dir
    }
}

impl Space {
    /// An empty directory.
    pub fn empty() -> Self {
        Self {
            dir: TestDirectory::empty(),
        }
    }

    /// A copy of `fixtures/NAME`.
    pub fn fixture(name: &str) -> Self {
        Self::copy_of(&format!("../fixtures/{name}"))
    }

    /// A copy of the default template of `runi init`.
    pub fn orders() -> Self {
        Self::copy_of("../templates/default")
    }

    /// A copy of this workspace, including its git history.
    pub fn copied(&self) -> Self {
        Self {
            dir: TestDirectory::copy_of(self.root()),
        }
    }

    fn copy_of(folder: &str) -> Self {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        Self {
            dir: TestDirectory::copy_of(&source),
        }
    }

    /// A workspace with one contract, and one scenario that copies `data/rows.csv` to
    /// `out/rows.csv`.
    pub fn rows(data: impl AsRef<[u8]>) -> Self {
        let space = Self::empty();
        space.write("Runi.toml", "[workspace]\nname = \"rows\"\n");
        space.write("contracts/row.contract", ROW);
        space.write("features/copy.dsl", COPY);
        space.write("data/rows.csv", data);
        space
    }

    /// [`Space::rows`] with some text of its feature or contract replaced.
    pub fn rows_with(data: impl AsRef<[u8]>, replacements: &[(&str, &str)]) -> Self {
        let space = Self::rows(data);
        for (from, to) in replacements {
            let path = if COPY.contains(from) {
                "features/copy.dsl"
            } else {
                "contracts/row.contract"
            };
            space.replace(path, from, to);
        }
        space
    }

    /// A command in this workspace, without environment variables that change its output.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_runi"));
        command
            .args(args)
            .current_dir(self.root())
            // Independent scenarios would end in any order.
            .env("RUNI_JOBS", "1")
            .stdin(Stdio::null());
        for name in [
            "RUNI_ENV",
            "NO_COLOR",
            "CLICOLOR",
            "CLICOLOR_FORCE",
            "RUST_LOG",
        ] {
            command.env_remove(name);
        }
        command
    }

    /// Runs `runi ARGS` in this workspace.
    pub fn runi(&self, args: &[&str]) -> CommandResult {
        CommandResult::new(self.command(args).output().unwrap(), args)
    }

    /// The records of the log, oldest first.
    pub fn records(&self) -> Vec<Value> {
        let mut records = self
            .runi(&["runs", "--last", "1000", "--format", "json"])
            .exits(0)
            .array();
        records.reverse();
        records
    }
}

/// A command in `space` for which file permissions apply, even if the tests run as root.
#[cfg(target_os = "linux")]
pub fn unprivileged_command(space: &Space, args: &[&str]) -> Command {
    let mut command = Command::new("setpriv");
    command
        .args(["--inh-caps=-all", "--bounding-set=-all"])
        .arg(env!("CARGO_BIN_EXE_runi"))
        .args(args)
        .current_dir(space.root());
    command
}

/// The result of a command.
pub struct CommandResult {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
    command: String,
}

impl CommandResult {
    /// Fails the test if the command panicked.
    pub fn new(output: Output, args: &[&str]) -> Self {
        let done = Self {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).expect("stdout is UTF-8"),
            stderr: String::from_utf8(output.stderr).expect("stderr is UTF-8"),
            command: format!("runi {}", args.join(" ")),
        };
        assert!(
            !done.stderr.contains("panicked"),
            "{} panicked:\n{}",
            done.command,
            done.stderr
        );
        done
    }

    /// Checks the exit code.
    #[track_caller]
    pub fn exits(self, code: i32) -> Self {
        assert_eq!(
            self.code,
            Some(code),
            "{}\n--- stdout\n{}\n--- stderr\n{}",
            self.command,
            self.stdout,
            self.stderr
        );
        self
    }

    /// Checks that stderr contains each part.
    #[track_caller]
    pub fn stderr_has(self, parts: &[&str]) -> Self {
        for part in parts {
            assert!(
                self.stderr.contains(part),
                "{} does not print {part:?} to stderr\n--- stdout\n{}\n--- stderr\n{}",
                self.command,
                self.stdout,
                self.stderr
            );
        }
        self
    }

    /// Checks that stdout contains each part.
    #[track_caller]
    pub fn stdout_has(self, parts: &[&str]) -> Self {
        for part in parts {
            assert!(
                self.stdout.contains(part),
                "{} does not print {part:?} to stdout\n--- stdout\n{}\n--- stderr\n{}",
                self.command,
                self.stdout,
                self.stderr
            );
        }
        self
    }

    /// Parses stdout as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| {
            panic!(
                "{} does not print JSON: {error}\n{}",
                self.command, self.stdout
            )
        })
    }

    /// The records in the document of `runi run --format json`.
    #[track_caller]
    pub fn runs(&self) -> Vec<Value> {
        self.json()["runs"].as_array().expect("an array").clone()
    }

    /// Parses stdout as a JSON array.
    #[track_caller]
    pub fn array(&self) -> Vec<Value> {
        self.json().as_array().expect("an array").clone()
    }
}

/// The stage of a run record.
#[track_caller]
pub fn stage<'a>(record: &'a Value, name: &str) -> &'a Value {
    let stages = record["stages"].as_array().unwrap();
    stages
        .iter()
        .find(|stage| stage["name"] == name)
        .unwrap_or_else(|| panic!("no stage {name} in {stages:#?}"))
}

/// The rows that broke each rule with this policy, by rule ID.
pub fn broken(stage: &Value, policy: &str) -> BTreeMap<String, u64> {
    let rules = stage["rules"].as_array().into_iter().flatten();
    let broken = rules.filter(|rule| rule["on_fail"] == policy && rule["rows"] != 0);
    broken
        .map(|rule| {
            (
                rule["rule"].as_str().unwrap().to_owned(),
                rule["rows"].as_u64().unwrap(),
            )
        })
        .collect()
}

/// The number of rows of each output, by the name of its sink.
pub fn written(record: &Value) -> BTreeMap<String, u64> {
    let outputs = record["outputs"].as_array().unwrap().iter();
    outputs
        .map(|output| {
            (
                output["name"].as_str().unwrap().to_owned(),
                output["rows"].as_u64().unwrap(),
            )
        })
        .collect()
}

/// The digest of each output, by its path.
pub fn digests(record: &Value) -> BTreeMap<String, String> {
    let outputs = record["outputs"].as_array().unwrap().iter();
    outputs
        .map(|output| {
            (
                output["path"].as_str().unwrap().to_owned(),
                output["digest"].as_str().unwrap().to_owned(),
            )
        })
        .collect()
}

/// Replaces run IDs, durations and sizes, which differ from run to run.
pub fn stable(text: &str) -> String {
    let mut text = text.to_owned();
    for (pattern, name) in [
        ("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "[RUN]"),
        (r"\b[0-9.]+ (ms|s|min)\b", "[TIME]"),
        (r"\b[0-9.]+ (B|kB|MB)\b", "[SIZE]"),
    ] {
        text = regex::Regex::new(pattern)
            .unwrap()
            .replace_all(&text, name)
            .into_owned();
    }
    text
}

/// Runs git in a directory, without the user's configuration and at a fixed time.
#[track_caller]
pub fn git(dir: &Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .args([
            "-c",
            "init.defaultBranch=main",
            "-c",
            "commit.gpgsign=false",
            "-c",
            "protocol.file.allow=always",
        ])
        .args(args)
        .current_dir(dir)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_CONFIG_SYSTEM", "/dev/null")
        .env_remove("GIT_DIR")
        .env_remove("GIT_INDEX_FILE")
        .envs([
            ("GIT_AUTHOR_NAME", "A. Tester"),
            ("GIT_AUTHOR_EMAIL", "a@example.com"),
        ])
        .envs([
            ("GIT_COMMITTER_NAME", "A. Tester"),
            ("GIT_COMMITTER_EMAIL", "a@example.com"),
        ])
        .envs([
            ("GIT_AUTHOR_DATE", "2026-01-02T03:04:05Z"),
            ("GIT_COMMITTER_DATE", "2026-01-02T03:04:05Z"),
        ])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "git {}: {}",
        args.join(" "),
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout)
        .trim_end()
        .to_owned()
}

impl Space {
    /// Makes the workspace a repository with one commit on `main`.
    pub fn committed(self) -> Self {
        git(self.root(), &["init", "-q"]);
        if !self.exists(".gitignore") {
            self.write(".gitignore", ".runi/\nout/\n");
        }
        self.commit("first");
        self
    }

    /// Commits everything. Returns the ID of the commit.
    pub fn commit(&self, message: &str) -> String {
        git(self.root(), &["add", "-A"]);
        git(
            self.root(),
            &["commit", "-q", "--allow-empty", "-m", message],
        );
        git(self.root(), &["rev-parse", "HEAD"])
    }
}
