//! The limits of this process: its memory, its stacks and its open files.

use std::path::Path;

/// The stack size in bytes for threads that plan queries. The planner recurses as deeply as
/// expressions nest. Runi limits the nesting, but the default stacks are too small for it. Only the
/// used part of a stack takes memory.
pub const STACK_SIZE: usize = 64 << 20;

/// The least memory for each of the default number of jobs, in bytes.
const MEMORY_PER_JOB: usize = 256 << 20;

/// The default of `--memory` if the system does not report its memory.
const FALLBACK_MEMORY: usize = 1 << 30;

/// The default of `--memory` in bytes: half of the memory of the machine, or of the
/// [cgroup](https://docs.kernel.org/admin-guide/cgroup-v2.html#memory) if that has less. The other
/// half is for readers, writers and the page cache.
#[must_use]
pub fn default_memory_limit() -> usize {
    total_memory(Path::new("/")).map_or(FALLBACK_MEMORY, |bytes| {
        usize::try_from(bytes / 2).unwrap_or(usize::MAX)
    })
}

/// The default of `--jobs`: one for each core, as long as each gets 256 MiB of `memory_limit`.
#[must_use]
pub fn default_jobs(memory_limit: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min(memory_limit / MEMORY_PER_JOB).max(1)
}

/// The lowest memory limit in bytes, according to `/proc` and `/sys` below `root`.
fn total_memory(root: &Path) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let mut limits = Vec::from_iter(physical_memory(&read(Path::new("proc/meminfo"))));

    for line in read(Path::new("proc/self/cgroup")).lines() {
        let fields: Vec<&str> = line.splitn(3, ':').collect();
        let (mount, file, group) = match fields[..] {
            [_, "", group] => ("sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };

        // The limits of all ancestors apply. A container may see only its own cgroup, as the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = read(&Path::new(mount).join(group).join(file));
            limits.extend(limit.trim().parse::<u64>().ok());
        }
    }
    limits.into_iter().min()
}

fn physical_memory(meminfo: &str) -> Option<u64> {
    let total = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = total.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// Raises the soft limit on open files as far as the system allows. Connections, inputs, outputs and
/// spill files need descriptors, and the default is only 1,024 on Linux and 256 on macOS.
pub fn raise_open_file_limit() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

        // Child processes inherit the limit, and some of them iterate over all possible descriptors.
        const MAX_OPEN_FILES: u64 = 1 << 20;

        let limit = getrlimit(Resource::Nofile);
        let mut wanted = limit.maximum.unwrap_or(u64::MAX).min(MAX_OPEN_FILES);

        // macOS reports no hard limit, but can reject values above `kern.maxfilesperproc`.
        while limit.current.is_some_and(|current| current < wanted) {
            let raised = Rlimit {
                current: Some(wanted),
                ..limit
            };
            if setrlimit(Resource::Nofile, raised).is_ok() {
                break;
            }
            wanted /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:    8 kB\nMemFree:     1 kB\n");

    fn memory_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        total_memory(root.path())
    }

    #[test]
    fn the_lowest_memory_limit_applies() {
        assert_eq!(memory_with(&[]), None);
        assert_eq!(memory_with(&[MEMINFO]), Some(8192));

        let parent_in_v2 = [
            MEMINFO,
            ("proc/self/cgroup", "0::/jobs/run\n"),
            ("sys/fs/cgroup/jobs/run/memory.max", "max\n"),
            ("sys/fs/cgroup/jobs/memory.max", "4096\n"),
        ];
        assert_eq!(memory_with(&parent_in_v2), Some(4096));

        for (limit, expected) in [("2048\n", 2048), ("9223372036854771712\n", 8192)] {
            let container_in_v1 = [
                MEMINFO,
                ("proc/self/cgroup", "5:cpu:/a\n4:memory:/docker/abc\n"),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
            ];
            assert_eq!(memory_with(&container_in_v1), Some(expected));
        }
    }
}
