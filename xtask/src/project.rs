//! The workspace's layout, and the environment in which commands run.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

pub(crate) struct Project {
    pub(crate) root: PathBuf,
    /// Where tools and the Python environment are installed, inside the target directory.
    pub(crate) tools: PathBuf,
    /// The Cargo features of `runi-cli`.
    pub(crate) features: Vec<String>,
    pub(crate) target: PathBuf,
    search_path: OsString,
}

impl Project {
    pub(crate) fn load() -> Result<Self> {
        let output = Command::new("cargo")
            .args(["metadata", "--no-deps", "--format-version=1"])
            .stderr(Stdio::inherit())
            .output()?;
        let metadata: Value =
            serde_json::from_slice(&output.stdout).context("`cargo metadata` failed")?;

        let directory = |key: &str| {
            let path = metadata[key].as_str().map(PathBuf::from);
            path.with_context(|| format!("`cargo metadata` has no `{key}`"))
        };
        let features = metadata["packages"]
            .as_array()
            .and_then(|packages| {
                packages
                    .iter()
                    .find(|package| package["name"] == "runi-cli")
            })
            .and_then(|package| package["features"].as_object())
            .context("the workspace has no `runi-cli`")?;

        let target = directory("target_directory")?;
        let tools = target.join("tools");
        let mut search_path = env::var_os("PATH").unwrap_or_default();
        search_path.push(":/usr/sbin:");
        search_path.push(tools.join("bin"));

        Ok(Self {
            root: directory("workspace_root")?,
            features: features.keys().cloned().collect(),
            tools,
            target,
            search_path,
        })
    }

    /// A command that runs in the workspace root. `line` is split at whitespace.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().unwrap_or_default());
        command
            .args(words)
            .current_dir(&self.root)
            .env("PATH", &self.search_path)
            .env("CARGO_TARGET_DIR", &self.target)
            .env("RUNI_SKIP_LOG", self.skip_log());

        // `cargo run` sets these for xtask itself. The build script of `ring` watches them, so
        // passing them on would rebuild most dependencies after each plain `cargo build`.
        for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
                command.env_remove(name);
            }
        }
        command
    }

    /// The file to which skipped tests append `NAME<tab>REASON`.
    pub(crate) fn skip_log(&self) -> PathBuf {
        self.target.join("skipped-tests.tsv")
    }

    pub(crate) fn has_program(&self, name: &str) -> bool {
        env::split_paths(&self.search_path).any(|directory| directory.join(name).is_file())
    }
}

pub(crate) trait RunCommand {
    /// Prints the command and runs it. A non-zero exit code is an error.
    fn run(&mut self) -> Result<()>;

    /// Runs the command silently.
    fn succeeds(&mut self) -> bool;
}

impl RunCommand for Command {
    fn run(&mut self) -> Result<()> {
        let words = [self.get_program()].into_iter().chain(self.get_args());
        let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
        let line = words.join(" ");
        eprintln!("$ {line}");

        let status = self
            .status()
            .with_context(|| format!("cannot run `{line}`"))?;
        ensure!(status.success(), "`{line}` failed ({status})");
        Ok(())
    }

    fn succeeds(&mut self) -> bool {
        self.output().is_ok_and(|output| output.status.success())
    }
}

pub(crate) fn is_ci() -> bool {
    env::var_os("CI").is_some()
}

pub(crate) fn is_root() -> bool {
    let output = Command::new("id").arg("-u").output();
    output.is_ok_and(|output| output.stdout == b"0\n")
}

/// Whether commands can run as root unattended. Outside CI, `sudo` is never used unasked.
pub(crate) fn is_privileged() -> bool {
    is_root() || (is_ci() && Command::new("sudo").args(["-n", "true"]).succeeds())
}
