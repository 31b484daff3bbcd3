//! Reads the limits that Linux puts on new threads.
//!
//! See [proc_pid_limits(5)](https://man7.org/linux/man-pages/man5/proc_pid_limits.5.html) and the
//! [PID controller](https://docs.kernel.org/admin-guide/cgroup-v2.html#pid).

use std::fs::read_to_string;
use std::path::Path;

/// Whether all limits are known and leave room for `threads` more threads. `root` is the directory
/// that contains `proc` and `sys`.
pub(super) fn allow(root: &Path, threads: usize) -> bool {
    process_allows(root, threads) == Some(true) && cgroup_allows(root, threads) == Some(true)
}

fn process_allows(root: &Path, threads: usize) -> Option<bool> {
    let limits = read_to_string(root.join("proc/self/limits")).ok()?;
    let soft_limit = |name: &str| {
        let values = limits.lines().find_map(|line| line.strip_prefix(name))?;
        parse_limit(values.split_whitespace().next()?)
    };

    // The threads of the whole system are an upper bound for those of the user.
    let load = read_to_string(root.join("proc/loadavg")).ok()?;
    let (_, running) = load.split_whitespace().nth(3)?.split_once('/')?;
    let running: usize = running.parse().ok()?;

    // The stacks count toward both memory limits.
    Some(
        soft_limit("Max processes")?.saturating_sub(running) >= threads
            && soft_limit("Max address space")? == usize::MAX
            && soft_limit("Max data size")? == usize::MAX,
    )
}

fn cgroup_allows(root: &Path, threads: usize) -> Option<bool> {
    let memberships = read_to_string(root.join("proc/self/cgroup")).ok()?;
    let group_after = |marker: &str| {
        let mut lines = memberships.lines();
        lines.find_map(|line| Some(Path::new(line.split_once(marker)?.1)))
    };
    let (mount, own) = match group_after(":pids:/") {
        Some(own) => (root.join("sys/fs/cgroup/pids"), own),
        None => (root.join("sys/fs/cgroup"), group_after("0::/")?),
    };

    // A container cannot see the limits above its own group. The real root lacks these files.
    let is_nested = mount.join("pids.max").exists() || mount.join("cgroup.type").exists();
    if is_nested || !mount.join(own).join("cgroup.procs").exists() {
        return None;
    }

    for group in own.ancestors() {
        let read = |name: &str| read_to_string(mount.join(group).join(name)).ok();
        // Without the file, the controller is not enabled for this group.
        let Some(max) = read("pids.max") else {
            continue;
        };

        let running: usize = read("pids.current")?.trim().parse().ok()?;
        if parse_limit(max.trim())?.saturating_sub(running) < threads {
            return Some(false);
        }
    }
    Some(true)
}

fn parse_limit(text: &str) -> Option<usize> {
    match text {
        "max" | "unlimited" => Some(usize::MAX),
        number => number.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::allow;

    fn limits(processes: &str, address_space: &str) -> String {
        format!(
            "Max data size  unlimited  unlimited  bytes\n\
             Max processes  {processes}  unlimited  processes\n\
             Max address space  {address_space}  unlimited  bytes\n"
        )
    }

    /// Whether a system with 200 threads allows 32 more after these changes to its files.
    fn allows_with(changes: &[(&str, &str)]) -> bool {
        let root = tempfile::tempdir().unwrap();
        let limits = limits("232", "unlimited");
        let files = [
            ("proc/self/limits", limits.as_str()),
            ("proc/loadavg", "0.10 0.20 0.30 1/200 4711\n"),
            ("proc/self/cgroup", "0::/user/session\n"),
            ("sys/fs/cgroup/user/pids.max", "132\n"),
            ("sys/fs/cgroup/user/pids.current", "100\n"),
            ("sys/fs/cgroup/user/session/cgroup.procs", ""),
        ];

        for (path, text) in files.iter().chain(changes) {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        allow(root.path(), 32)
    }

    #[test]
    fn threads_are_allowed_only_if_every_limit_is_known_to_have_room() {
        assert!(allows_with(&[]));

        let few_processes = limits("231", "unlimited");
        let little_memory = limits("unlimited", "1000000");
        for change in [
            ("proc/self/limits", few_processes.as_str()),
            ("proc/self/limits", little_memory.as_str()),
            ("proc/self/limits", ""),
            ("proc/self/cgroup", "8:pids:/unmounted\n0::/user/session\n"),
            ("sys/fs/cgroup/user/pids.current", "101\n"),
            ("sys/fs/cgroup/pids.max", "max\n"),
        ] {
            assert!(!allows_with(&[change]), "{change:?}");
        }
    }
}
