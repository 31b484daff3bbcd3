//! Measures what a slice has used: with its control groups, and otherwise by its process.

use crate::limits::Groups;
use runi_api::v1::SliceUsage;
use tokio::process::Child;

/// Waits until a process has ended, and returns its CPU time in milliseconds. The system forgets this when somebody takes the exit code.
pub(crate) async fn ended(child: &mut Child) -> Option<u64> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Pid, PidfdFlags, pidfd_open};
        let id = child.id()?;
        let process = Pid::from_raw(id.cast_signed()).and_then(|id| pidfd_open(id, PidfdFlags::empty()).ok());
        // Nothing is read. A pipe is the safe way to wait for any descriptor.
        if let Some(process) = process.and_then(|process| tokio::net::unix::pipe::Receiver::from_owned_fd_unchecked(process).ok())
            && process.readable().await.is_ok()
        {
            return runi_telemetry::process_cpu(id);
        }
    }
    let _ = child.wait().await;
    None
}

/// `process_cpu` is what [`ended`] has returned. The groups know more, because they also count processes that were killed.
pub(crate) fn measure(step: &str, groups: &Groups, process_cpu: Option<u64>) -> SliceUsage {
    // The number in a file, or in the line that begins with a name.
    let number = |file: &str, name: &str| {
        let mut texts = groups.paths.iter().filter_map(|group| std::fs::read_to_string(group.join(file)).ok());
        texts.find_map(|text| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()))
    };
    // The newer version counts microseconds, and the older one nanoseconds.
    let milliseconds = |newer: Option<u64>, older: Option<u64>| newer.map(|time| time / 1000).or(older.map(|time| time / 1_000_000));
    SliceUsage {
        step: step.to_owned(),
        cpu_ms: milliseconds(number("cpu.stat", "usage_usec "), number("cpuacct.usage", "")).or(process_cpu).unwrap_or_default(),
        throttled_ms: milliseconds(number("cpu.stat", "throttled_usec "), number("cpu.stat", "throttled_time ")).unwrap_or_default(),
        peak_memory: number("memory.peak", "").or_else(|| number("memory.max_usage_in_bytes", "")).unwrap_or_default(),
    }
}
