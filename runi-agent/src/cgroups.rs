//! Resource limits with Linux [cgroups](https://docs.kernel.org/admin-guide/cgroup-v2.html).
//!
//! Each slice gets its own cgroup. Both v1 and v2 are supported; on a hybrid system, each
//! controller belongs to one of them.

use runi_api::v1::Resources;
use std::io;
use std::path::{Path, PathBuf};

const MOUNT: &str = "/sys/fs/cgroup";
/// The parent cgroup of all slices.
const SLICES: &str = "runi";
/// The thread limit per slice, generous even for a node with many cores.
const MAX_THREADS: u64 = 4096;
/// The CFS period, in microseconds.
const PERIOD: u64 = 100_000;
/// The smallest CFS quota that Linux accepts, in microseconds.
const MIN_QUOTA: u64 = 1_000;

/// A controller and its limit file in cgroup v2 (`unified`) and v1 (`separate`).
struct CgroupController {
    controller: &'static str,
    unified: &'static str,
    separate: &'static str,
}

const MEMORY: CgroupController = CgroupController {
    controller: "memory",
    unified: "memory.max",
    separate: "memory.limit_in_bytes",
};
const CPU: CgroupController = CgroupController {
    controller: "cpu",
    unified: "cpu.max",
    separate: "cpu.cfs_quota_us",
};
/// The I/O controller is optional: only some herds use it, and not every host supports it.
const IO: CgroupController = CgroupController {
    controller: "blkio",
    unified: "io.max",
    separate: "blkio.throttle.read_bps_device",
};
const THREADS: CgroupController = CgroupController {
    controller: "pids",
    unified: "pids.max",
    separate: "pids.max",
};

/// The cgroup hierarchies in which slices are created.
#[derive(Debug)]
pub(crate) struct CgroupHierarchy {
    /// Each controller with its parent cgroup, and whether it uses v2.
    parents: Vec<(&'static str, PathBuf, bool)>,
    /// The parent cgroup for disk I/O, or why I/O cannot be limited.
    io: io::Result<(PathBuf, bool)>,
    /// The limits that this host cannot enforce, with reasons.
    pub unenforced: Vec<String>,
}

impl CgroupHierarchy {
    pub(crate) fn detect() -> Self {
        let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let io = parent(&IO, &own);
        let mut limits = Self {
            parents: Vec::new(),
            io,
            unenforced: Vec::new(),
        };
        for limit in [&MEMORY, &CPU, &THREADS] {
            match parent(limit, &own) {
                Ok((path, is_unified)) => limits.parents.push((limit.controller, path, is_unified)),
                Err(error) => limits.unenforced.push(format!(
                    "the limit for `{}` is not enforced: {error}",
                    limit.controller
                )),
            }
        }
        limits
    }

    /// The cgroups of all slices on this node.
    pub(crate) fn groups(&self) -> Vec<PathBuf> {
        let parents = self
            .parents
            .iter()
            .map(|(_, parent, _)| parent)
            .chain(self.io.iter().map(|(parent, _)| parent));
        let entries =
            parents.flat_map(|parent| std::fs::read_dir(parent).into_iter().flatten().flatten());
        entries
            .map(|entry| entry.path())
            .filter(|path| path.is_dir())
            .collect()
    }

    /// Creates a slice's cgroups.
    pub(crate) fn create(&self, slice: &str, resources: &Resources) -> io::Result<SliceCgroups> {
        let mut groups = SliceCgroups {
            paths: Vec::new(),
            memory: None,
            threads: None,
        };

        for (controller, parent, is_unified) in &self.parents {
            let path = parent.join(slice);
            std::fs::create_dir_all(&path)?;
            groups.add(path.clone());

            let write = |file: &str, value: String| std::fs::write(path.join(file), value);
            match *controller {
                "memory" => {
                    write(
                        if *is_unified {
                            MEMORY.unified
                        } else {
                            MEMORY.separate
                        },
                        resources.memory.to_string(),
                    )?;
                    // Not every kernel has swap accounting.
                    let _ = if *is_unified {
                        write("memory.swap.max", "0".to_owned())
                    } else {
                        write("memory.swappiness", "0".to_owned())
                    };
                    groups.memory = Some(path.join(if *is_unified {
                        "memory.events"
                    } else {
                        "memory.oom_control"
                    }));
                }
                "cpu" => {
                    let quota = (resources.cpu_milli.saturating_mul(PERIOD) / 1000).max(MIN_QUOTA);
                    if *is_unified {
                        write(CPU.unified, format!("{quota} {PERIOD}"))?
                    } else {
                        write(CPU.separate, quota.to_string())?
                    }
                }
                _ => {
                    write(THREADS.unified, MAX_THREADS.to_string())?;
                    groups.threads = Some(path.clone());
                }
            }
        }

        if resources.io > 0 {
            let unsupported = |reason: &io::Error| {
                io::Error::other(format!(
                    "disk I/O limits are not enforced on this system: {reason}"
                ))
            };
            let (parent, is_unified) = self.io.as_ref().map_err(unsupported)?;
            let path = parent.join(slice);
            std::fs::create_dir_all(&path)?;
            groups.add(path.clone());
            limit_disks(&path, *is_unified, resources.io)?;
        }
        Ok(groups)
    }
}

/// Limits the bandwidth of every disk to `limit` bytes per second.
fn limit_disks(group: &Path, is_unified: bool, limit: u64) -> io::Result<()> {
    for disk in std::fs::read_dir("/sys/block")?.flatten() {
        let name = disk.file_name();
        // These devices are backed by memory or by files on other disks.
        if ["loop", "ram", "zram"]
            .iter()
            .any(|kind| name.to_string_lossy().starts_with(kind))
        {
            continue;
        }

        let number = std::fs::read_to_string(disk.path().join("dev"))?;
        let number = number.trim();
        if is_unified {
            std::fs::write(
                group.join(IO.unified),
                format!("{number} rbps={limit} wbps={limit}"),
            )?;
        } else {
            for file in [IO.separate, "blkio.throttle.write_bps_device"] {
                std::fs::write(group.join(file), format!("{number} {limit}"))?;
            }
        }
    }
    Ok(())
}

/// Creates the parent cgroup for slices below this process's cgroup, and returns whether it uses
/// v2.
fn parent(limit: &CgroupController, own: &str) -> io::Result<(PathBuf, bool)> {
    let below = |group: &str| Path::new(group.trim_start_matches('/')).join(SLICES);
    for line in own.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else {
            continue;
        };
        if controllers
            .split(',')
            .any(|controller| controller == limit.controller)
        {
            let path = Path::new(MOUNT).join(limit.controller).join(below(group));
            std::fs::create_dir_all(&path)?;
            // The cgroup may be left over from an agent that ran as root.
            #[cfg(unix)]
            rustix::fs::access(&path, rustix::fs::Access::WRITE_OK)?;

            return if path.join(limit.separate).exists() {
                Ok((path, false))
            } else {
                Err(io::ErrorKind::NotFound.into())
            };
        }
    }

    let group = own
        .lines()
        .find_map(|line| line.strip_prefix("0::"))
        .ok_or(io::ErrorKind::NotFound)?;
    let own = Path::new(MOUNT).join(group.trim_start_matches('/'));

    // A v2 cgroup with processes cannot delegate controllers, so move this process to a leaf. Only the
    // host's root has no type; in a cgroup namespace, `/` is an ordinary cgroup.
    if own.join("cgroup.type").exists() {
        let agent = own.join("runi-agent");
        std::fs::create_dir_all(&agent)?;
        std::fs::write(agent.join("cgroup.procs"), "0")?;
    }

    let path = own.join(SLICES);
    std::fs::create_dir_all(&path)?;
    // In v2, `blkio` is called `io`.
    let controller = limit.unified.split('.').next().unwrap_or_default();
    for parent in [&own, &path] {
        std::fs::write(
            parent.join("cgroup.subtree_control"),
            format!("+{controller}"),
        )?;
    }
    Ok((path, true))
}

/// A slice's cgroups, which are removed on drop.
#[derive(Debug)]
pub(crate) struct SliceCgroups {
    pub paths: Vec<PathBuf>,
    /// The file that counts OOM kills.
    memory: Option<PathBuf>,
    /// The cgroup that limits threads.
    threads: Option<PathBuf>,
}

impl SliceCgroups {
    fn add(&mut self, path: PathBuf) {
        if !self.paths.contains(&path) {
            self.paths.push(path);
        }
    }

    /// Whether the OOM killer has killed a process in the slice.
    pub(crate) fn ran_out_of_memory(&self) -> bool {
        self.memory
            .as_ref()
            .is_some_and(|counters| has_counted(counters, "oom_kill"))
    }

    /// The thread limit, if the slice has hit it.
    pub(crate) fn ran_out_of_threads(&self) -> Option<u64> {
        let group = self
            .threads
            .as_ref()
            .filter(|group| has_counted(&group.join("pids.events"), "max"))?;
        std::fs::read_to_string(group.join(THREADS.unified))
            .ok()?
            .trim()
            .parse()
            .ok()
    }
}

/// Whether an event counter is nonzero. Each line of the file has a name and a count.
fn has_counted(counters: &Path, event: &str) -> bool {
    let text = std::fs::read_to_string(counters).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .any(|(name, count)| name == event && count != "0")
}

impl Drop for SliceCgroups {
    fn drop(&mut self) {
        for path in &self.paths {
            if let Err(error) = std::fs::remove_dir(path) {
                tracing::warn!(%error, "cannot remove `{}`", path.display());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_are_limited_where_the_system_allows_it() {
        let limits = CgroupHierarchy::detect();
        let resources = Resources {
            cpu_milli: 1000,
            memory: 64 << 20,
            io: 1 << 20,
        };
        let created = limits.create("test-of-disks", &resources);
        match &limits.io {
            Err(_) => assert!(
                created
                    .unwrap_err()
                    .to_string()
                    .contains("are not enforced")
            ),
            Ok((parent, is_unified)) => {
                let file = if *is_unified { IO.unified } else { IO.separate };
                let read = || std::fs::read_to_string(parent.join("test-of-disks").join(file));
                let groups = created.unwrap();
                assert!(read().unwrap().contains("1048576"));
                drop(groups);
                assert!(read().is_err(), "the group is still there");
            }
        }
    }
}
