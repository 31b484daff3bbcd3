//! A cluster: `runi up`, and everything that people do with it.

mod access_matrix;
mod alerts;
mod approvals;
mod audit;
#[cfg(target_os = "linux")]
mod autoscaler;
#[cfg(target_os = "linux")]
mod blocking_server;
mod caller;
mod catalog;
#[cfg(target_os = "linux")]
mod clocks;
mod dashboard;
mod disks;
mod drift;
#[cfg(target_os = "linux")]
mod ends;
mod environments;
#[cfg(target_os = "linux")]
mod executors;
mod gitops;
mod health;
#[cfg(target_os = "linux")]
mod jobs;
#[cfg(target_os = "linux")]
mod keys;
#[cfg(target_os = "linux")]
mod leaders;
mod leaving;
#[cfg(target_os = "linux")]
mod linearizable;
#[cfg(target_os = "linux")]
mod materialize;
mod outages;
mod overrides;
mod ownership;
mod placement;
#[cfg(target_os = "linux")]
mod processes;
mod readme;
mod remote;
#[cfg(target_os = "linux")]
mod resilience;
mod roles;
mod runs;
#[cfg(target_os = "linux")]
mod sandbox;
#[cfg(target_os = "linux")]
mod schedules;
#[cfg(target_os = "linux")]
mod secrets;
mod servers;
#[cfg(target_os = "linux")]
mod steps;
#[cfg(target_os = "linux")]
mod streams;
mod tokens;
mod upgrades;
#[cfg(target_os = "linux")]
mod usage;

use crate::support::Space;
use runi_api::Credentials;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_runi");
const SCENARIO: &str = "notional-by-symbol";
/// Starts a server.
const SERVER: &[&str] = &["up", "--listen", "127.0.0.1:0"];
/// How long a test waits for something that is certain to come.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A running cluster with a user of its own.
pub struct Cluster {
    home: TempDir,
    nodes: BTreeMap<&'static str, Child>,
    /// The directories of nodes that are not in `home`.
    states: BTreeMap<&'static str, PathBuf>,
    /// For the next commands and nodes.
    program: PathBuf,
}

impl Cluster {
    /// Waits for the agent, and returns whether it can limit the memory of runs.
    pub(crate) fn limits_memory(&self, root: &Path) -> bool {
        self.wait_for(root, &["cluster", "status"], |status| {
            status.contains("all herds")
        });
        !self
            .text(root, &["cluster", "status", "--format", "json"])
            .contains("`memory` is not enforced")
    }

    /// A cluster with the node `one`.
    fn start(data: &Path) -> Self {
        Self::at("127.0.0.1:0", data)
    }

    pub fn new() -> Self {
        Self {
            home: tempfile::tempdir().unwrap(),
            nodes: BTreeMap::new(),
            states: BTreeMap::new(),
            program: PROGRAM.into(),
        }
    }

    pub fn at(address: &str, data: &Path) -> Self {
        let mut cluster = Self::new();
        cluster.add("one", data, &["up", "--listen", address]);
        cluster
    }

    fn credentials(&self) -> PathBuf {
        self.home.path().join("runi/clusters/local.json")
    }

    /// The credentials of its user.
    pub fn login(&self) -> Value {
        serde_json::from_slice(&std::fs::read(self.credentials()).unwrap()).unwrap()
    }

    /// For a client that calls the first address.
    fn own_credentials(&self) -> Credentials {
        let login = self.login();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        Credentials {
            address: text(&login["addresses"][0]),
            ca_certificate: text(&login["ca_certificate"]),
            token: text(&login["token"]),
        }
    }

    /// Lets its user call these addresses.
    #[cfg(target_os = "linux")]
    fn use_addresses(&self, addresses: &[String]) {
        let mut login = self.login();
        login["addresses"] = addresses.into();
        std::fs::write(self.credentials(), login.to_string()).unwrap();
    }

    /// Starts a node, and returns when it is ready.
    pub fn add(&mut self, name: &'static str, data: &Path, arguments: &[&str]) {
        self.start_node(self.command(data, arguments), name, arguments);
    }

    /// Starts the servers `one`, `two` and `three`.
    fn add_three(&mut self, data: &Path) {
        self.add("one", data, SERVER);
        for name in ["two", "three"] {
            let token = self.text(data, &["cluster", "join-token"]);
            self.add(name, data, &[SERVER, &["--join", token.trim()]].concat());
        }
        self.wait_for(data, &["cluster", "status"], |status| {
            !status.contains("server, unreachable")
        });
    }

    fn keep_state(&mut self, name: &'static str, directory: &Path) {
        self.states.insert(name, directory.to_owned());
    }

    fn state(&self, name: &str) -> PathBuf {
        self.states
            .get(name)
            .cloned()
            .unwrap_or_else(|| self.home.path().join(name))
    }

    fn start_node(&mut self, mut command: Command, name: &'static str, arguments: &[&str]) {
        command
            .args(["--name", name, "--state"])
            .arg(self.state(name))
            .stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let mut printed = String::new();
        let mut log = std::fs::File::create(self.home.path().join(format!("{name}.log"))).unwrap();
        while !printed.contains("Ready") {
            let line = lines
                .next()
                .unwrap_or_else(|| panic!("{arguments:?} has ended: {printed}"))
                .unwrap();
            printed.push_str(&line);
        }
        // It must be able to go on printing.
        let lines = std::iter::once(printed).chain(lines.map_while(Result::ok));
        std::thread::spawn(move || lines.for_each(|line| drop(writeln!(log, "{line}"))));
        self.nodes.insert(name, process);
    }

    /// Starts a node that is refused.
    fn attempt(&self, data: &Path, name: &str, arguments: &[&str]) -> Output {
        let state = tempfile::tempdir().unwrap();
        self.command(data, arguments)
            .args(["--name", name, "--state"])
            .arg(state.path())
            .output()
            .unwrap()
    }

    /// Kills a node without a warning.
    pub fn kill(&mut self, name: &str) {
        let mut process = self.nodes.remove(name).unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Repeats a command until its output is as expected.
    fn wait_for(&self, directory: &Path, arguments: &[&str], expected: impl Fn(&str) -> bool) {
        let start = Instant::now();
        loop {
            let text = self.text(directory, arguments);
            if expected(&text) {
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "{arguments:?}: {text}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until another server than this one leads.
    fn wait_for_leader(&self, directory: &Path, not: &str) {
        let start = Instant::now();
        let leads = |line: &str| line.contains(" leader") && !line.starts_with(not);
        loop {
            let status = self.run(directory, &["cluster", "status"]);
            if String::from_utf8_lossy(&status.stdout).lines().any(leads) {
                return;
            }
            assert!(
                start.elapsed() < TIMEOUT,
                "no server has succeeded `{not}`: {status:?}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// The addresses of the servers by name.
    fn addresses(&self, directory: &Path) -> BTreeMap<String, String> {
        let status = self.text(directory, &["cluster", "status"]);
        let server = |line: &str| {
            Some((
                line.split_whitespace().next()?.to_owned(),
                line.split_whitespace().last()?.to_owned(),
            ))
        };
        status
            .lines()
            .filter(|line| line.contains("127.0.0.1:"))
            .filter_map(server)
            .collect()
    }

    fn set_secret(&self, directory: &Path, name: &str) -> Output {
        let value = self.home.path().join("value");
        std::fs::write(&value, "hunter2").unwrap();
        self.command(directory, &["cluster", "secret", "set", name])
            .stdin(std::fs::File::open(value).unwrap())
            .output()
            .unwrap()
    }

    /// Writes a backup, which [`Self::restore`] can decrypt.
    fn back_up(&self, directory: &Path, file: &str) {
        let passphrase = self.passphrase_file();
        let arguments = ["cluster", "backup", file, "--passphrase-file", &passphrase];
        self.text(directory, &arguments);
    }

    /// Restores a backup as the node `name`.
    fn restore(&self, directory: &Path, file: &str, name: &str) -> Output {
        let (passphrase, state) = (self.passphrase_file(), self.state(name));
        self.command(directory, &["cluster", "restore", file, "--name", name])
            .args(["--passphrase-file", &passphrase, "--state"])
            .arg(state)
            .output()
            .unwrap()
    }

    fn passphrase_file(&self) -> String {
        let path = self.home.path().join("passphrase");
        std::fs::write(&path, "correct horse\n").unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn store_secret(&self, directory: &Path, name: &str) {
        let output = self.set_secret(directory, name);
        assert!(output.status.success(), "{name}: {}", errors(&output));
    }

    pub fn leader(&self, directory: &Path) -> String {
        let status = self.text(directory, &["cluster", "status"]);
        let leader = status
            .lines()
            .find(|line| line.contains(" leader "))
            .unwrap_or_else(|| panic!("{status}"));
        leader.split_whitespace().next().unwrap().to_owned()
    }

    pub fn command(&self, directory: &Path, arguments: &[&str]) -> Command {
        let mut command = program(&self.program, self.home.path());
        command.current_dir(directory).args(arguments);
        command
    }

    fn run(&self, directory: &Path, arguments: &[&str]) -> Output {
        self.command(directory, arguments).output().unwrap()
    }

    /// Runs a command for an account of [`Self::add_account`]. Returns the exit code, and all that
    /// it prints.
    fn run_as(&self, account: &str, directory: &Path, arguments: &[&str]) -> (i32, String) {
        let output = self
            .command(directory, arguments)
            .env("RUNI_CLUSTER", self.account(account))
            .output()
            .unwrap();
        (
            output.status.code().unwrap(),
            format!(
                "{}{}",
                String::from_utf8_lossy(&output.stdout),
                errors(&output)
            ),
        )
    }

    fn add_account(&self, directory: &Path, name: &str) {
        self.add_account_with(directory, name, &[]);
    }

    fn add_admin(&self, directory: &Path, name: &str) {
        self.add_account_with(directory, name, &["--admin"]);
    }

    fn add_account_with(&self, directory: &Path, name: &str, flags: &[&str]) {
        let file = self.account(name);
        let add = [
            "cluster",
            "auth",
            "add",
            name,
            "--out",
            file.to_str().unwrap(),
        ];
        self.text(directory, &[&add, flags].concat());
    }

    /// The file with the credentials of an account.
    fn account(&self, name: &str) -> PathBuf {
        self.home.path().join(format!("{name}.json"))
    }

    /// Runs a command that must succeed, and returns what it prints.
    pub fn text(&self, directory: &Path, arguments: &[&str]) -> String {
        let output = self.run(directory, arguments);
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            errors(&output)
        );
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (name, process) in &mut self.nodes {
            if std::thread::panicking() {
                let log = std::fs::read_to_string(self.home.path().join(format!("{name}.log")));
                let exit = process.try_wait();
                eprintln!("node `{name}`, exit {exit:?}:\n{}", log.unwrap_or_default());
            }

            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

fn runi(home: &Path) -> Command {
    program(Path::new(PROGRAM), home)
}

fn program(path: &Path, home: &Path) -> Command {
    let mut command = Command::new(path);
    command
        .env("XDG_STATE_HOME", home)
        .env_remove("RUNI_CLUSTER")
        // It names the first administrator, and could collide with the accounts of a test.
        .env_remove("USER")
        .env("RUNI_KEY_PASSPHRASE", "correct horse")
        .env("NO_COLOR", "1");
    command
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn trades() -> Space {
    let space = Space::fixture("trades");
    space.committed()
}
