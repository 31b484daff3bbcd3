//! Control groups: directories of Linux that limit what processes use together.
//!
//! Each slice gets a group of its own. There are two versions of the interface. A system can have both, and then each limit belongs to one.

use runi_api::v1::Resources;
use std::io;
use std::path::{Path, PathBuf};

const MOUNT: &str = "/sys/fs/cgroup";
/// The group of the machine for all slices.
const SLICES: &str = "runi";
/// More than a run needs, even on a machine with many cores.
const MAX_THREADS: u64 = 4096;
/// In microseconds.
const PERIOD: u64 = 100_000;
/// Linux accepts no shorter time in a period.
const MIN_QUOTA: u64 = 1_000;

/// A limit, and the files in which the two versions have it.
struct Limit {
    controller: &'static str,
    unified: &'static str,
    separate: &'static str,
}

const MEMORY: Limit = Limit {
    controller: "memory",
    unified: "memory.max",
    separate: "memory.limit_in_bytes",
};
const CPU: Limit = Limit {
    controller: "cpu",
    unified: "cpu.max",
    separate: "cpu.cfs_quota_us",
};
/// Only some herds limit this, and not every system lets an agent do it.
const IO: Limit = Limit {
    controller: "blkio",
    unified: "io.max",
    separate: "blkio.throttle.read_bps_device",
};
const THREADS: Limit = Limit {
    controller: "pids",
    unified: "pids.max",
    separate: "pids.max",
};

/// Where the groups of slices are.
#[derive(Debug)]
pub(crate) struct Limits {
    /// The directory for all slices, and whether it has the newer version.
    parents: Vec<(&'static str, PathBuf, bool)>,
    /// The same for reading and writing disks, or why this is not possible here.
    io: Result<(PathBuf, bool), String>,
    /// Which limits are not enforced here, and why.
    pub unenforced: Vec<String>,
}

impl Limits {
    pub(crate) fn detect() -> Self {
        let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let io = parent(&IO, &own).map_err(|error| error.to_string());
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

    /// The groups of all slices on this machine.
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

    /// Creates the groups of a slice.
    pub(crate) fn create(&self, slice: &str, resources: &Resources) -> io::Result<Groups> {
        let mut groups = Groups {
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
                    // Not every kernel counts swap.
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
            let refused = |reason: &str| {
                io::Error::other(format!(
                    "this system does not limit how fast disks are used: {reason}"
                ))
            };
            let (parent, is_unified) = self.io.as_ref().map_err(|error| refused(error))?;
            let path = parent.join(slice);
            std::fs::create_dir_all(&path)?;
            groups.add(path.clone());
            limit_disks(&path, *is_unified, resources.io)?;
        }
        Ok(groups)
    }
}

/// `limit` is in bytes per second.
fn limit_disks(group: &Path, is_unified: bool, limit: u64) -> io::Result<()> {
    for disk in std::fs::read_dir("/sys/block")?.flatten() {
        let name = disk.file_name();
        // These are in memory, or lead to files on other disks.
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

/// Lets this process open as many files as the system permits. Each connection needs one.
pub fn allow_many_files() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: limit.maximum,
                ..limit
            },
        );
    }
}

/// Creates the group for all slices, below the one of this process.
fn parent(limit: &Limit, own: &str) -> io::Result<(PathBuf, bool)> {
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
    // A group with processes cannot limit groups below it, so this process moves to one of its own.
    if group != "/" {
        let agent = own.join("runi-agent");
        std::fs::create_dir_all(&agent)?;
        std::fs::write(agent.join("cgroup.procs"), "0")?;
    }
    let path = own.join(SLICES);
    std::fs::create_dir_all(&path)?;
    // The newer version has another name for `blkio`, with which its files begin.
    let controller = limit.unified.split('.').next().unwrap_or_default();
    for parent in [&own, &path] {
        std::fs::write(
            parent.join("cgroup.subtree_control"),
            format!("+{controller}"),
        )?;
    }
    Ok((path, true))
}

/// The groups of a slice. They are removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Groups {
    pub paths: Vec<PathBuf>,
    /// The file that counts kills for lack of memory.
    memory: Option<PathBuf>,
    /// The group that limits threads.
    threads: Option<PathBuf>,
}

impl Groups {
    fn add(&mut self, path: PathBuf) {
        if !self.paths.contains(&path) {
            self.paths.push(path);
        }
    }

    /// Whether the system has killed a process because it needed more memory than it may use.
    pub(crate) fn ran_out_of_memory(&self) -> bool {
        self.memory
            .as_ref()
            .is_some_and(|counters| has_counted(counters, "oom_kill"))
    }

    /// The limit for threads, if the system has refused one.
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

/// Whether an event has happened. The file has a line with a name and a number for each kind.
fn has_counted(counters: &Path, event: &str) -> bool {
    let text = std::fs::read_to_string(counters).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .any(|(name, count)| name == event && count != "0")
}

impl Drop for Groups {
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
        let limits = Limits::detect();
        let resources = Resources {
            cpu_milli: 1000,
            memory: 64 << 20,
            io: 1 << 20,
        };
        let created = limits.create("test-of-disks", &resources);
        match &limits.io {
            Err(_) => assert!(created.unwrap_err().to_string().contains("does not limit")),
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
