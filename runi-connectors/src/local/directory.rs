//! Partitions on the local disk. They are staged in their directory, so each file is committed by a
//! rename.

use super::LocalStep;
use super::file::FileStep;
use crate::common::confined::confined_path;
use crate::common::partitioned::{PartitionStore, combined_outcome, conflict_outcome};
use rayon::prelude::*;
use runi_io::path::{FileId, relocate, sync_directory};
use runi_io::sink::CommitOutcome;
use runi_io::{StorageError, if_found, temp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(crate) struct LocalDirectory {
    /// The resolved path of the directory.
    pub(crate) path: PathBuf,
    /// A file that this process has created, whose owner is the current user.
    pub(crate) own_file: PathBuf,
}

/// A prepared commit of a partitioned directory.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DirectoryStep {
    #[serde(with = "runi_io::path::exact")]
    pub(crate) directory: PathBuf,
    pub(crate) files: Vec<FileStep>,
    /// The files to remove, by their names in the directory.
    pub(crate) outdated: Vec<(String, FileId)>,
}

impl LocalDirectory {
    /// Checks that a staged file can become the file `target`.
    fn check(&self, target: &Path) -> Result<(), StorageError> {
        for path in target.ancestors().take_while(|path| *path != self.path) {
            let Ok(found) = path.symlink_metadata() else {
                continue;
            };
            // A link could lead out of the workspace, and sources do not follow it.
            if !(if path == target {
                found.is_file()
            } else {
                found.is_dir()
            }) {
                let why = "a partition needs this name, but a link or another kind of file has \
                     it; move that away";
                return Err(StorageError::io("write", path)(io::Error::new(
                    io::ErrorKind::AlreadyExists,
                    why,
                )));
            }
        }
        self.check_rights(target)
    }

    /// Checks that the nearest existing directory of `target` is writable.
    fn check_rights(&self, target: &Path) -> Result<(), StorageError> {
        #[cfg(unix)]
        super::permissions::check_create(
            &self.own_file,
            target
                .ancestors()
                .skip(1)
                .find(|path| path.exists())
                .unwrap_or(&self.path),
        )?;
        Ok(())
    }
}

/// The path of a file to remove. The file itself may be a link, whose target is then kept.
fn outdated_path(directory: &Path, name: &str) -> Result<PathBuf, StorageError> {
    let name = Path::new(name);
    confined_path(directory, name.parent().unwrap_or(name))
        .map_err(|error| error.into_io("write", directory))?;
    Ok(directory.join(name))
}

impl PartitionStore<LocalStep> for LocalDirectory {
    fn prepare(
        &mut self,
        files: &BTreeMap<String, PathBuf>,
        outdated: &[String],
    ) -> Result<LocalStep, StorageError> {
        let mut step = DirectoryStep {
            directory: self.path.clone(),
            files: Vec::new(),
            outdated: Vec::new(),
        };
        for (name, staged) in files {
            let target = self.path.join(name);
            self.check(&target)?;
            step.files
                .push(FileStep::new(staged, &target, &self.own_file)?);
        }

        for name in outdated {
            let path = outdated_path(&self.path, name)?;
            self.check_rights(&path)?;
            step.outdated
                .extend(FileId::of(&path)?.map(|id| (name.clone(), id)));
        }
        Ok(LocalStep::Directory(step))
    }
}

impl DirectoryStep {
    /// As [`FileStep::relocate`].
    pub(crate) fn relocate(&mut self, from: &Path, to: &Path) {
        relocate(&mut self.directory, from, to);
        for file in &mut self.files {
            file.relocate(from, to);
        }
    }

    /// Commits the files that are still staged, then removes the outdated ones unless they have
    /// changed since.
    pub(crate) fn commit(&self) -> Result<CommitOutcome, StorageError> {
        // A row may have moved to another partition since, and would be in both.
        for file in &self.files {
            if file.has_conflict()? {
                return Ok(conflict_outcome());
            }
        }
        let commit = |file: &FileStep| {
            if let Some(partition) = file.target.parent().filter(|_| file.staged.exists()) {
                std::fs::create_dir_all(partition)
                    .map_err(StorageError::io("create", partition))?;
            }
            file.commit()
        };

        let commit_outcome =
            combined_outcome(self.files.iter().map(commit).collect::<Result<_, _>>()?);
        // The old rows stay until all new ones are durable.
        self.sync(self.files.iter().map(|file| file.target.as_path()))?;
        if commit_outcome != CommitOutcome::Committed {
            return Ok(commit_outcome);
        }

        let outdated: Vec<(PathBuf, FileId)> = self
            .outdated
            .iter()
            .map(|(name, id)| outdated_path(&self.directory, name).map(|path| (path, *id)))
            .collect::<Result<_, _>>()?;
        for (path, id) in &outdated {
            if FileId::of(path)? == Some(*id) {
                temp::remove(path)?;
            }
            // This intentionally fails for a directory that is not empty.
            self.partitions_of(path)
                .for_each(|partition| drop(std::fs::remove_dir(partition)));
        }

        self.sync(outdated.iter().map(|(path, _)| path.as_path()))?;
        Ok(commit_outcome)
    }

    /// The directories between a file and the directory of the sink, from the inside out.
    fn partitions_of<'a>(&self, file: &'a Path) -> impl Iterator<Item = &'a Path> {
        file.ancestors()
            .skip(1)
            .take_while(|path| *path != self.directory)
    }

    /// Syncs the directories that contain these files.
    fn sync<'a>(&'a self, files: impl Iterator<Item = &'a Path>) -> Result<(), StorageError> {
        // The directory of the sink may be new, too.
        let directories: BTreeSet<&Path> = files
            .flat_map(|file| {
                self.partitions_of(file)
                    .chain(self.directory.ancestors().take(2))
            })
            .collect();
        let sync = |directory: &Path| {
            if_found(sync_directory(directory))
                .map(drop)
                .map_err(StorageError::io("write", directory))
        };
        directories.into_par_iter().try_for_each(sync)
    }
}
