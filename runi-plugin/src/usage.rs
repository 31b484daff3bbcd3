//! What a program and its children have used so far. Only Linux tells this, so other systems have only the limit of time.

use std::time::Duration;

/// The unit of times in `/proc`. It is the same on all processors.
const TICK: Duration = Duration::from_millis(10);
/// The maximum number of processes that are counted.
const MAX_PROCESSES: usize = 1000;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) processor: Duration,
    /// The resident memory in bytes.
    pub(crate) memory: u64,
}

impl Usage {
    pub(crate) fn of(process: u32) -> Self {
        let (mut usage, mut open) = (Self::default(), vec![process]);
        for _ in 0..MAX_PROCESSES {
            let Some(process) = open.pop() else { break };
            let read = |file: &str| {
                std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default()
            };
            // The name of the program comes before the fields, and can contain blanks. See `man 5 proc_pid_stat`.
            let stat = read("stat");
            let fields = stat
                .rsplit_once(')')
                .map_or("", |(_, fields)| fields)
                .split_whitespace();
            usage.processor += fields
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
