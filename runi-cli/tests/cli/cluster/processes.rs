//! The processes of nodes and slices, as Linux shows them.

use super::{Cluster, TIMEOUT};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Waits for something that is certain to come.
pub(super) fn eventually<T>(what: &str, find: impl FnMut() -> Option<T>) -> T {
    within(TIMEOUT, what, find)
}

pub(super) fn within<T>(limit: Duration, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(start.elapsed() < limit, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// `false` if the process has ended.
pub(super) fn signal(process: u32, name: &str) -> bool {
    Command::new("kill")
        .args([format!("-{name}"), process.to_string()])
        .stderr(Stdio::null())
        .status()
        .unwrap()
        .success()
}

pub(super) fn children_of(parent: u32) -> Vec<u32> {
    let line = format!("\nPPid:\t{parent}\n");
    let processes = std::fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    processes
        .filter(|process| {
            std::fs::read_to_string(format!("/proc/{process}/status"))
                .is_ok_and(|status| status.contains(&line))
        })
        .collect()
}

/// Nothing if the directory is gone.
pub(super) fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect()
}

/// All those of this computer.
pub(super) fn control_groups() -> Vec<PathBuf> {
    let (mut found, mut next) = (Vec::new(), vec![PathBuf::from("/sys/fs/cgroup")]);
    while let Some(group) = next.pop() {
        next.extend(
            entries(&group)
                .into_iter()
                .filter(|path| path.symlink_metadata().is_ok_and(|kind| kind.is_dir())),
        );
        found.push(group);
    }
    found
}

impl Cluster {
    pub(super) fn process(&self, node: &str) -> u32 {
        self.nodes[node].id()
    }

    /// Waits until a node has a slice. Returns the process that the agent has started, and the one
    /// inside.
    pub(super) fn slice(&self, node: &str) -> [u32; 2] {
        eventually("a slice", || {
            let outer = *children_of(self.process(node)).first()?;
            Some([outer, *children_of(outer).first()?])
        })
    }

    /// The last run of the only scenario, if it has ended. `None` also while the cluster has no
    /// leader.
    pub(super) fn ended_run(&self, directory: &Path) -> Option<Value> {
        let listed: Value = serde_json::from_slice(
            &self
                .run(directory, &["runs", "ps", "--format", "json"])
                .stdout,
        )
        .ok()?;
        Some(listed[0]["lastRun"].clone()).filter(|run| run["ended"].is_string())
    }
}
