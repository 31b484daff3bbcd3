//! Runs a test as root with its own network, mounts, processes and temporary files. Linux removes
//! all of them when the test ends, in any way.

use crate::support::as_root;
use crate::support::skip;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Set for the process in the sandbox.
const INSIDE: &str = "RUNI_TEST_SANDBOX";
/// The shell stays, because the first process has to collect those whose parents were killed.
const SCRIPT: &str = r#"set -e
exec 2>&1
mkdir -p /run/netns
mount -t tmpfs tmpfs /run/netns
mount -t tmpfs tmpfs /dev/shm
ip link set lo up
TMPDIR=/dev/shm "$@"
exit"#;

fn sandbox() -> Command {
    let mut command = as_root("unshare");
    command.args([
        "--net",
        "--mount",
        "--pid",
        "--kill-child",
        "--mount-proc",
        "sh",
        "-c",
        SCRIPT,
        "sh",
    ]);
    command
}

/// Starts the test with this name again, in a sandbox. There, it calls `test`.
pub(super) fn in_sandbox(name: &str, test: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return test();
    }
    if !sandbox()
        .args(["ip", "link", "add", "type", "veth"])
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return skip("only root can create networks, with the programs `unshare` and `ip`");
    }
    // `sudo` removes variables.
    let variables = std::env::vars()
        .filter(|(name, _)| name.starts_with("RUNI_"))
        .map(|(name, value)| format!("{name}={value}"));
    let mut command = sandbox();
    command
        .arg("env")
        .args(variables)
        .arg(format!("{INSIDE}=true"))
        .arg(std::env::current_exe().unwrap());
    let mut process = command
        .args([name, "--nocapture", "--color=never"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut has_run = false;
    for line in BufReader::new(process.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok)
    {
        has_run |= line.contains(" 1 passed");
        eprintln!("  {line}");
    }
    assert!(
        process.wait().unwrap().success() && has_run,
        "`{name}` has failed in its sandbox"
    );
}
