//! Cleans up the artifacts and cgroups that a killed agent left behind.

use crate::cgroups::CgroupHierarchy;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long an orphaned slice may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(600);
const INTERVAL: Duration = Duration::from_millis(500);
/// How long another agent's new cgroup may remain empty.
const STARTUP_GRACE: Duration = Duration::from_secs(60);

/// Removes leftovers. Call this before the first run. An attempt's file in `artifacts` outlives its
/// cgroups, and so identifies them.
pub(crate) fn remove(artifacts: &Path, limits: &CgroupHierarchy) -> io::Result<()> {
    let mut attempts = Vec::new();
    for entry in std::fs::read_dir(artifacts)? {
        let path = entry?.path();
        attempts.extend(
            path.file_stem()
                .and_then(|name| name.to_str())
                .map(str::to_owned),
        );
        std::fs::remove_file(path)?;
    }

    let is_own = |group: &PathBuf| {
        let name = group.file_name().unwrap_or_default().to_string_lossy();
        attempts.iter().any(|attempt| name.starts_with(attempt))
    };
    let (mut own, others): (Vec<PathBuf>, Vec<PathBuf>) =
        limits.groups().into_iter().partition(is_own);

    // The kernel does not remove a cgroup that still has processes.
    let stays = |group: &PathBuf| std::fs::remove_dir(group).is_err() && group.exists();
    own.retain(stays);

    std::thread::Builder::new().spawn(move || {
        let start = std::time::Instant::now();
        while !own.is_empty() && start.elapsed() < EXIT_TIMEOUT {
            std::thread::sleep(INTERVAL);
            own.retain(stays);
        }

        // These may belong to an agent that never returns. Their timestamps are unreliable, because
        // the clock can jump.
        std::thread::sleep(STARTUP_GRACE);
        for group in others {
            let _ = std::fs::remove_dir(group);
        }
    })?;
    Ok(())
}
