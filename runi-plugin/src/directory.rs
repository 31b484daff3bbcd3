//! The temporary working directory of a plugin process.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Once;
use std::time::Duration;
use tempfile::TempDir;

const PREFIX: &str = "runi-plugin-";
/// The file that is locked while the directory is in use. No file of a plugin begins with a dot.
const LOCK: &str = ".lock";

/// Removed on drop, or by a later run if Runi is killed.
#[derive(Debug)]
pub(crate) struct PluginDirectory {
    _lock: File,
    directory: TempDir,
}

impl PluginDirectory {
    pub(crate) fn create() -> io::Result<Self> {
        static SWEPT: Once = Once::new();
        SWEPT.call_once(sweep);
        let directory = tempfile::Builder::new().prefix(PREFIX).tempdir()?;
        let lock = File::create_new(directory.path().join(LOCK))?;
        lock.lock()?;
        Ok(Self {
            _lock: lock,
            directory,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Writes a file. All are executable, because any of them may be the entry point.
    pub(crate) fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap_or(&path))?;
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o700);
        options
            .create_new(true)
            .write(true)
            .open(path)?
            .write_all(bytes)
    }
}

/// Removes orphaned directories. Recent ones are kept, because they may not be locked yet.
fn sweep() {
    let entries = std::fs::read_dir(std::env::temp_dir())
        .into_iter()
        .flatten()
        .flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let lock = entry.path().join(LOCK);
        let age = lock
            .symlink_metadata()
            .ok()
            .filter(|found| found.is_file())
            .and_then(|found| found.modified().ok()?.elapsed().ok());
        if age > Some(Duration::from_secs(60))
            && File::open(&lock).is_ok_and(|lock| lock.try_lock().is_ok())
        {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
