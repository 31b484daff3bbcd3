//! The resource usage of a process tree, from
//! [`/proc`](https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html). On other systems, only
//! the timeout applies.

use std::time::Duration;

/// The unit of times in `/proc`. It is the same on all processors.
const TICK: Duration = Duration::from_millis(10);
/// The maximum number of processes that are counted.
const MAX_PROCESSES: usize = 1000;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProcessTreeUsage {
    pub(crate) cpu_time: Duration,
    /// The resident memory in bytes.
    pub(crate) memory: u64,
}

impl ProcessTreeUsage {
    pub(crate) fn of(process: u32) -> Self {
        let mut usage = Self::default();
        let mut open = vec![process];
        for _ in 0..MAX_PROCESSES {
            let Some(process) = open.pop() else { break };
            let read = |file: &str| {
                std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default()
            };

            // The command name precedes the fields, and can contain spaces.
            let stat = read("stat");
            let fields = stat
                .rsplit_once(')')
                .map_or("", |(_, fields)| fields)
                .split_whitespace();
            usage.cpu_time += fields
                .skip(11)
                .take(4)
                .filter_map(|ticks| ticks.parse::<u32>().ok())
                .map(|ticks| TICK * ticks)
                .sum::<Duration>();

            let status = read("status");
            let resident = status.lines().find_map(|line| {
                line.strip_prefix("VmRSS:")?
                    .split_whitespace()
                    .next()?
                    .parse::<u64>()
                    .ok()
            });
            usage.memory += resident.unwrap_or(0) << 10;

            for thread in std::fs::read_dir(format!("/proc/{process}/task"))
                .into_iter()
                .flatten()
                .flatten()
            {
                let children =
                    std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
                open.extend(
                    children
                        .split_whitespace()
                        .filter_map(|child| child.parse::<u32>().ok()),
                );
            }
        }
        usage
    }
}
