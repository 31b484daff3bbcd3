//! Creates files that are removed again if the command fails, so that they do not block a retry.

use runi_state::DeferredExit;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The files and directories that a command has created. Dropping it removes them, unless
/// [`NewFiles::keep`] is called. It never changes or removes anything that existed before.
#[derive(Debug, Default)]
pub(crate) struct NewFiles {
    files: Vec<PathBuf>,
    /// Parents come first.
    directories: Vec<PathBuf>,
    /// From the first change on, a signal waits until everything is kept or removed.
    deferred_exit: Option<DeferredExit>,
}

impl NewFiles {
    /// Writes a new file, and creates its missing parent directories.
    pub(crate) fn write(&mut self, path: &Path, text: &str) -> io::Result<()> {
        self.defer_exit();
        if let Some(parent) = path.parent() {
            self.create_directories(parent)?;
        }
        self.create_file(path, text, 0o666)
    }

    /// Writes a new file in an existing directory. Only its owner may read it.
    pub(crate) fn write_private(&mut self, path: &Path, text: &str) -> io::Result<()> {
        self.defer_exit();
        self.create_file(path, text, 0o600)
    }

    pub(crate) fn keep(mut self) {
        self.files.clear();
        self.directories.clear();
    }

    fn defer_exit(&mut self) {
        if self.deferred_exit.is_none() {
            self.deferred_exit = Some(runi_state::defer_exit());
        }
    }

    fn create_directories(&mut self, path: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = path
            .ancestors()
            .take_while(|directory| !directory.as_os_str().is_empty() && !directory.is_dir())
            .collect();

        for directory in missing.into_iter().rev() {
            match fs::create_dir(directory) {
                Ok(()) => self.directories.push(directory.to_owned()),
                // Another process has created it, or the path ends with `..`.
                Err(_) if directory.is_dir() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn create_file(&mut self, path: &Path, text: &str, mode: u32) -> io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(path)?;
        self.files.push(path.to_owned());

        file.write_all(text.as_bytes())?;
        // Some file systems only report a full disk now.
        file.sync_all()
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for file in &self.files {
            let _ = fs::remove_file(file);
        }
        // A directory stays if another process has put something in it.
        for directory in self.directories.iter().rev() {
            let _ = fs::remove_dir(directory);
        }
    }
}
