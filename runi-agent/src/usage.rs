//! Measures a slice's resource usage from its cgroups, falling back to process accounting.

use runi_api::v1::SliceUsage;
use std::path::PathBuf;
use tokio::process::Child;

/// Waits for a process to exit, and returns its CPU time in milliseconds. Call this before reaping
/// it, which discards the accounting.
pub(crate) async fn wait_for_exit(child: &mut Child) -> Option<u64> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Pid, PidfdFlags, pidfd_open};
        let id = child.id()?;
        let process =
            Pid::from_raw(id.cast_signed()).and_then(|id| pidfd_open(id, PidfdFlags::empty()).ok());
        // Nothing is read. The pipe type is only a safe way to poll an arbitrary descriptor.
        if let Some(process) = process.and_then(|process| {
            tokio::net::unix::pipe::Receiver::from_owned_fd_unchecked(process).ok()
        }) && process.readable().await.is_ok()
        {
            return runi_telemetry::process_cpu(id);
        }
    }
    let _ = child.wait().await;
    None
}

/// Reads a slice's usage from its cgroups, which also account for killed processes. `process_cpu`,
/// from [`wait_for_exit`], is the fallback.
pub(crate) fn measure(step: &str, groups: &[PathBuf], process_cpu: Option<u64>) -> SliceUsage {
    // The number in a file, or in the line that begins with a name.
    let number = |file: &str, name: &str| {
        let mut texts = groups
            .iter()
            .filter_map(|group| std::fs::read_to_string(group.join(file)).ok());
        texts.find_map(|text| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok())
        })
    };

    // cgroup v2 counts microseconds, and v1 nanoseconds.
    let milliseconds = |newer: Option<u64>, older: Option<u64>| {
        newer
            .map(|time| time / 1000)
            .or(older.map(|time| time / 1_000_000))
    };

    SliceUsage {
        step: step.to_owned(),
        cpu_ms: milliseconds(
            number("cpu.stat", "usage_usec "),
            number("cpuacct.usage", ""),
        )
        .or(process_cpu)
        .unwrap_or_default(),
        throttled_ms: milliseconds(
            number("cpu.stat", "throttled_usec "),
            number("cpu.stat", "throttled_time "),
        )
        .unwrap_or_default(),
        peak_memory: number("memory.peak", "")
            .or_else(|| number("memory.max_usage_in_bytes", ""))
            .unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROCESS_CPU: u64 = 70;
    const NEWER_CPU: (&str, &str) = (
        "cpu.stat",
        "usage_usec 2500999\nuser_usec 2000000\nsystem_usec 500999\ncore_sched.force_idle_usec 0\nnr_periods 90\nnr_throttled 80\n\
         throttled_usec 6100000\nnr_bursts 0\nburst_usec 0\n",
    );
    const OLDER_CPU: (&str, &str) = (
        "cpu.stat",
        "nr_periods 90\nnr_throttled 80\nthrottled_time 6100000000\n",
    );

    /// The CPU time, the throttled time and the memory from groups with these files.
    fn measured(groups: &[&[(&str, &str)]]) -> [u64; 3] {
        let root = tempfile::tempdir().unwrap();
        let paths: Vec<PathBuf> = (0..groups.len())
            .map(|number| root.path().join(number.to_string()))
            .collect();
        for (path, files) in paths.iter().zip(groups) {
            std::fs::create_dir(path).unwrap();
            files
                .iter()
                .for_each(|(name, text)| std::fs::write(path.join(name), text).unwrap());
        }
        let usage = measure("", &paths, Some(PROCESS_CPU));
        [usage.cpu_ms, usage.throttled_ms, usage.peak_memory]
    }

    #[test]
    fn both_versions_of_control_groups_give_the_same_usage() {
        let newer = [
            NEWER_CPU,
            ("memory.current", "4096\n"),
            ("memory.max", "8589934592\n"),
            ("memory.peak", "5368709120\n"),
        ];
        assert_eq!(measured(&[&newer]), [2500, 6100, 5 << 30]);
        let memory = [
            ("memory.usage_in_bytes", "4096\n"),
            ("memory.max_usage_in_bytes", "5368709120\n"),
        ];
        assert_eq!(
            measured(&[&memory, &[OLDER_CPU, ("cpuacct.usage", "2500999000\n")]]),
            [2500, 6100, 5 << 30]
        );
    }

    #[test]
    fn a_missing_file_leaves_the_other_numbers() {
        // Linux has `memory.peak` since 5.19.
        assert_eq!(
            measured(&[&[NEWER_CPU, ("memory.current", "4096\n")]]),
            [2500, 6100, 0]
        );
        // `cpuacct` can be mounted apart from `cpu`.
        assert_eq!(measured(&[&[OLDER_CPU]]), [PROCESS_CPU, 6100, 0]);
        assert_eq!(measured(&[]), [PROCESS_CPU, 0, 0]);
    }
}
