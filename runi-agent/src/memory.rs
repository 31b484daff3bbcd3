//! Keeps secrets in memory out of core dumps and away from other processes of the same user.

use std::io;

/// Disables core dumps for this process and its children. On Linux, it also prevents non-root
/// processes from reading this process's memory.
///
/// # Errors
/// When the system rejects this.
pub fn protect_memory() -> io::Result<()> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, setrlimit};
        setrlimit(
            Resource::Core,
            Rlimit {
                current: Some(0),
                maximum: Some(0),
            },
        )?;
    }
    // Linux ignores the limit when core dumps are piped to a handler.
    #[cfg(target_os = "linux")]
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
    Ok(())
}
