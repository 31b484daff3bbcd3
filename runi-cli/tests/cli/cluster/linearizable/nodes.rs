//! Three servers and three agents, each with its own network namespace and clock. Servers have
//! small disks. This needs a sandbox.

use super::eventually;
use crate::cluster::clocks::Clocks;
use crate::cluster::processes::{children_of, control_groups, entries};
use crate::cluster::{Cluster, errors};
use crate::faults::SmallDisk;
use runi_api::v1::Run;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const SERVERS: [&str; 3] = ["one", "two", "three"];
pub(super) const AGENTS: [&str; 3] = ["four", "five", "six"];
/// How long the servers wait for a missing agent, in seconds.
const TIMEOUT: &str = "2";

pub(super) fn all() -> impl Iterator<Item = &'static str> {
    SERVERS.into_iter().chain(AGENTS)
}

fn host(name: &str) -> String {
    format!(
        "10.0.0.{}",
        all().position(|other| other == name).unwrap() + 1
    )
}

pub(super) fn addresses() -> Vec<String> {
    SERVERS.map(|name| format!("{}:7411", host(name))).into()
}

fn ip(arguments: &str) {
    let output = Command::new("ip")
        .args(arguments.split(' '))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "ip {arguments}: {}",
        errors(&output)
    );
}

/// Loses all packets between two nodes, without an error. Clients still reach both.
pub(super) fn cut(one: &str, other: &str) {
    for (from, to) in [(one, other), (other, one)] {
        // No node has this hardware address.
        ip(&format!(
            "-n {from} neigh replace {} lladdr 02:00:00:00:00:01 dev eth0 nud permanent",
            host(to)
        ));
    }
}

pub(super) fn connect_all() {
    all().for_each(|name| ip(&format!("-n {name} neigh flush dev eth0 nud permanent")));
}

pub(super) struct Nodes {
    pub cluster: Cluster,
    pub clocks: Option<Clocks>,
    /// The agents share it. Servers have no data, so they get no runs.
    data: PathBuf,
}

impl Nodes {
    /// `disk` is the size of the disk of each server.
    pub(super) fn start(data: &Path, disk: &str) -> Self {
        let cluster = Cluster::new();
        let mut nodes = Self {
            clocks: Clocks::new(cluster.home.path()),
            cluster,
            data: data.to_owned(),
        };
        ip("link add switch up type bridge");
        ip("addr add 10.0.0.254/24 dev switch");
        for name in all() {
            ip(&format!("netns add {name}"));
            ip(&format!(
                "link add to-{name} up master switch type veth peer name eth0 netns {name}"
            ));
            ip(&format!("-n {name} addr add {}/24 dev eth0", host(name)));
            ip(&format!("-n {name} link set eth0 up"));
            ip(&format!("-n {name} link set lo up"));
        }
        for name in SERVERS {
            // It ends with the sandbox.
            std::mem::forget(
                SmallDisk::mount(&nodes.cluster.state(name), &format!("size={disk}")).unwrap(),
            );
        }
        nodes.boot(SERVERS[0], &[]);
        // The test is another node than the first server.
        nodes.cluster.use_addresses(&addresses());
        for name in all().skip(1) {
            let token = nodes.insist(if AGENTS.contains(&name) {
                &["cluster", "join-token", "--agent"]
            } else {
                &["cluster", "join-token"]
            });
            nodes.boot(name, &["--join", token.trim()]);
        }
        nodes
    }

    /// Repeats a command until it succeeds. On a busy computer, servers elect a leader without any
    /// fault.
    pub(super) fn insist(&self, arguments: &[&str]) -> String {
        eventually(&arguments.join(" "), || {
            let output = self.cluster.run(&self.data, arguments);
            if !output.status.success() {
                eprintln!("{}", errors(&output));
            }
            output
                .status
                .success()
                .then(|| String::from_utf8(output.stdout).unwrap())
        })
    }

    pub(super) fn boot(&mut self, name: &'static str, more: &[&str]) {
        let host = host(name);
        let (server, agent) = (
            ["up", "--listen", "0.0.0.0:7411", "--address", &host],
            ["cluster", "agent", "--data", self.data.to_str().unwrap()],
        );
        let arguments = [
            if SERVERS.contains(&name) {
                &server[..]
            } else {
                &agent[..]
            },
            more,
        ]
        .concat();
        let own = self.cluster.command(self.cluster.home.path(), &arguments);
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{name}"))
            .arg(own.get_program())
            .args(own.get_args());
        command
            .envs(
                own.get_envs()
                    .filter_map(|(name, value)| Some((name, value?))),
            )
            .env_remove("RUNI_CLUSTER");
        // In the group of the test, a paused node would get SIGHUP when the shell ends that has
        // started the test.
        command
            .process_group(0)
            .env("RUNI_TEST_AGENT_TIMEOUT", TIMEOUT);
        self.clocks
            .iter()
            .for_each(|clocks| clocks.attach(name, &mut command));
        self.cluster.start_node(command, name, &arguments);
    }

    /// Waits until an agent has a slice.
    pub(super) fn busy_agent(&self) -> &'static str {
        eventually("a slice", || {
            AGENTS
                .into_iter()
                .find(|name| !children_of(self.cluster.process(name)).is_empty())
        })
    }

    /// The processes, control groups and files that runs still have. The namespaces of a slice end
    /// with its processes.
    pub(super) fn leftovers(&self, runs: &[Run]) -> Vec<PathBuf> {
        let is_slice = |process: &PathBuf| {
            std::fs::read_to_string(process.join("cmdline"))
                .is_ok_and(|line| line.contains("\0slice\0"))
        };
        let slices = entries(Path::new("/proc")).into_iter().filter(is_slice);
        let files = AGENTS
            .iter()
            .flat_map(|name| entries(&self.cluster.state(name).join("agent/artifacts")));
        let groups = control_groups().into_iter().filter(|group| {
            runs.iter()
                .any(|run| group.to_string_lossy().contains(&run.id))
        });
        slices.chain(files).chain(groups).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for name in all().filter(|_| std::thread::panicking()) {
            let log = std::fs::read_to_string(self.cluster.home.path().join(format!("{name}.log")))
                .unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "`{name}` has printed:\n{}",
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}
