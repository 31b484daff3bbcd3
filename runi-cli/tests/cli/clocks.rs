//! Runs commands with a wrong wall clock.

use crate::support::skip;
use std::path::{Path, PathBuf};
use std::process::Command;

/// In seconds.
pub const MINUTE: i64 = 60;

/// The wall clocks of nodes, which libfaketime changes. Monotonic clocks stay as they are, and so
/// do the clocks in slices. A killed process leaves files in `/dev/shm`, so this needs a sandbox.
pub struct Clocks {
    library: String,
    directory: PathBuf,
}

impl Clocks {
    /// Without the program `faketime`, this says that the test is skipped.
    pub fn new(directory: &Path) -> Option<Self> {
        let Ok(output) = Command::new("faketime")
            .args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
            .output()
        else {
            skip("clocks can only jump with the program `faketime`");
            return None;
        };
        assert!(output.status.success(), "{output:?}");
        Some(Self {
            library: String::from_utf8(output.stdout).unwrap().trim().to_owned(),
            directory: directory.to_owned(),
        })
    }

    fn file(&self, node: &str) -> PathBuf {
        self.directory.join(format!("{node}.clock"))
    }

    /// From now on, the clock of a node is this number of seconds ahead.
    pub fn set(&self, node: &str, seconds: i64) {
        let next = self.directory.join("next.clock");
        std::fs::write(&next, format!("{seconds:+}\n")).unwrap();
        std::fs::rename(next, self.file(node)).unwrap();
    }

    /// Lets a command use the clock of a node.
    pub fn attach(&self, node: &str, command: &mut Command) {
        if !self.file(node).exists() {
            self.set(node, 0);
        }
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", self.file(node));
        command.envs(
            [
                "FAKETIME_NO_CACHE",
                "FAKETIME_DONT_FAKE_MONOTONIC",
                "NO_FAKE_STAT",
            ]
            .map(|name| (name, "1")),
        );
    }
}
