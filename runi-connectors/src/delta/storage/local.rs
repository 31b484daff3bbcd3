//! Tables on the local disk. A commit is a hard link, so that two writers cannot make the same one.

use super::{EntryId, ExpectedFiles, FilePlacement, TableStorage, not_empty};
use crate::common::confined::confined_file;
use crate::delta::data_file::file_id;
use crate::delta::state::STATE_FILES;
use runi_io::path::{FileId, exists, stat, sync_directory, sync_parent};
use runi_io::source::DataFile;
use runi_io::temp::{self, DIRECTORY};
use runi_io::{StorageError, if_found};
use runi_model::ir::Compression;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct LocalTableStorage<'a>(pub(super) &'a Path);

impl LocalTableStorage<'_> {
    fn log(&self) -> PathBuf {
        self.0.join("_delta_log")
    }

    fn log_entry(&self, version: u64) -> PathBuf {
        self.log().join(format!("{version:020}.json"))
    }

    /// Whether the log directory exists, and has at most the states of unfinished commits.
    fn has_empty_log(&self) -> bool {
        let states = self.0.join(STATE_FILES);
        std::fs::read_dir(self.log()).is_ok_and(|mut entries| {
            entries.all(|entry| entry.is_ok_and(|entry| entry.path() == states))
        })
    }

    /// The path of a file that a commit moves. Names come from the commit journal, so this rejects
    /// any that could lead out of the table.
    fn confined_path(&self, name: &str) -> Result<PathBuf, StorageError> {
        confined_file(self.0, name).map_err(|error| error.into_io("write", self.0))
    }
}

impl TableStorage for LocalTableStorage<'_> {
    fn check_empty(&self) -> Result<(), StorageError> {
        for entry in std::fs::read_dir(self.0).map_err(StorageError::io("read", self.0))? {
            let name = entry.map_err(StorageError::io("read", self.0))?.file_name();
            let name = name.to_string_lossy();
            // A first run creates an empty log, and then moves its files here. It may have been
            // killed before its commit.
            let is_own = name == "_delta_log" || file_id(&name).is_some() || name.contains('=');
            let ignored = name == DIRECTORY || is_own && self.has_empty_log();
            if !ignored {
                return Err(not_empty(self.0, &name));
            }
        }
        Ok(())
    }

    fn is_new(&self) -> Result<bool, StorageError> {
        Ok(self.has_empty_log())
    }

    fn entry(&self, version: u64) -> Result<Option<EntryId>, StorageError> {
        Ok(FileId::of(&self.log_entry(version))?.map(EntryId::File))
    }

    fn create_log(&self) -> Result<(), StorageError> {
        std::fs::create_dir_all(self.log()).map_err(StorageError::io("create", self.log()))
    }

    fn prepare(&self, entry: &Path, files: &[FilePlacement]) -> Result<(), StorageError> {
        for (_, name) in files {
            self.confined_path(name)?;
        }

        self.create_log()?;
        #[cfg(unix)]
        for directory in [self.log(), self.0.join(STATE_FILES)] {
            crate::local::permissions::check_create(entry, &directory)?;
        }
        Ok(())
    }

    fn open(&self, name: &str, _: u64) -> Result<DataFile, StorageError> {
        let path = confined_file(self.0, name).map_err(|error| error.into_io("read", self.0))?;
        DataFile::at(&path, Compression::None)
    }

    fn has(&self, name: &str) -> Result<bool, StorageError> {
        exists(&self.0.join(name))
    }

    fn has_all(&self, files: &ExpectedFiles) -> Result<bool, StorageError> {
        for (name, bytes) in files {
            let found = stat(&self.0.join(name))?;
            if !found.is_some_and(|found| bytes.is_none_or(|bytes| bytes == found.len())) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn place_files(&self, files: &[FilePlacement]) -> Result<bool, StorageError> {
        for (staged, name) in files {
            let data_file = self.confined_path(name)?;
            let directory = data_file.parent().unwrap_or(&data_file);
            std::fs::create_dir_all(directory).map_err(StorageError::io("create", directory))?;
            match std::fs::rename(staged, &data_file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(StorageError::io("rename", data_file)(error));
                }
                Err(_) if !exists(&data_file)? => return Ok(false),
                _ => {}
            }
        }
        Ok(true)
    }

    fn withdraw(&self, files: &[FilePlacement]) -> Result<(), StorageError> {
        for (staged, name) in files {
            if_found(std::fs::rename(self.confined_path(name)?, staged))
                .map_err(StorageError::io("rename", staged))?;
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        temp::remove(&self.confined_path(name)?).map(drop)
    }

    fn commit(
        &self,
        version: u64,
        entry: &Path,
        files: &[FilePlacement],
    ) -> Result<bool, StorageError> {
        let mut directories: BTreeSet<PathBuf> = BTreeSet::from([self.0.to_owned()]);
        for (_, name) in files {
            directories.extend(
                self.confined_path(name)?
                    .ancestors()
                    .skip(1)
                    .take_while(|path| *path != self.0)
                    .map(Path::to_owned),
            );
        }
        directories
            .iter()
            .try_for_each(|path| sync_directory(path))
            .map_err(StorageError::io("write", self.0))?;

        let target = self.log_entry(version);
        match std::fs::hard_link(entry, &target) {
            Ok(()) => Ok(true),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::AlreadyExists | io::ErrorKind::NotFound
                ) =>
            {
                Ok(false)
            }
            Err(error) => Err(StorageError::io("write", target)(error)),
        }
    }

    fn sync(&self, version: u64) -> Result<(), StorageError> {
        let log = self.log();
        // The directories of a new table are new too.
        let created = if version == 0 {
            vec![log.clone(), self.0.to_owned()]
        } else {
            Vec::new()
        };
        let synced = sync_directory(&log)
            .and_then(|()| created.iter().try_for_each(|path| sync_parent(path)));
        synced.map_err(StorageError::io("write", &log))
    }

    /// The library writes a file `x` as `x#1` first, or with the next number that is free.
    fn remove_parts(&self, version: u64) -> Result<(), StorageError> {
        for name in [
            format!("{version:020}.checkpoint.parquet"),
            "_last_checkpoint".to_owned(),
        ] {
            let parts = (1..).map(|number: u32| self.log().join(format!("{name}#{number}")));
            parts
                .take_while(|part| part.exists())
                .try_for_each(|part| temp::remove(&part).map(drop))?;
        }
        Ok(())
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn names_that_leave_the_table_are_rejected() {
        let root = tempfile::tempdir().unwrap();
        let [table, staged, outside] =
            ["table", "staged", "outside"].map(|name| root.path().join(name));
        std::fs::create_dir(&table).unwrap();
        std::fs::write(&staged, "staged").unwrap();
        std::fs::write(&outside, "outside").unwrap();
        std::os::unix::fs::symlink(root.path(), table.join("day=1")).unwrap();

        let storage = LocalTableStorage(&table);
        for name in [outside.to_str().unwrap(), "../outside", "day=1/outside", ""] {
            let files = [(staged.clone(), name.to_owned())];
            storage.prepare(&staged, &files).unwrap_err();
            storage.place_files(&files).unwrap_err();
            storage.withdraw(&files).unwrap_err();
            storage.remove(name).unwrap_err();
            assert_eq!(std::fs::read_to_string(&outside).unwrap(), "outside");
        }
    }
}
