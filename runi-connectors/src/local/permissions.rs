//! Checks file permissions in phase one, because after the commit decision a run can only roll
//! forward.

use runi_io::StorageError;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// In a directory with this bit, such as `/tmp`, only the owner may replace a file.
const STICKY: u32 = 0o1000;

/// Checks that `target` may be replaced. This process created `staged`, so its owner is the current
/// user.
pub(crate) fn check_replace(staged: &Path, target: &Path) -> Result<(), StorageError> {
    let (Ok(own), Ok(found)) = (staged.metadata(), target.symlink_metadata()) else {
        return Ok(());
    };
    let Some(Ok(directory)) = target.parent().map(Path::metadata) else {
        return Ok(());
    };
    let is_foreign = |file: &Metadata| file.uid() != own.uid();
    if own.uid() != 0
        && directory.mode() & STICKY != 0
        && is_foreign(&found)
        && is_foreign(&directory)
    {
        let why =
            "the file belongs to another user, and only its owner may replace it in this directory";
        return Err(StorageError::io("write", target)(io::Error::new(
            io::ErrorKind::PermissionDenied,
            why,
        )));
    }
    Ok(())
}

/// Checks that new files can be created in `directory`.
pub(crate) fn check_create(staged: &Path, directory: &Path) -> Result<(), StorageError> {
    let (Ok(own), Ok(found)) = (staged.metadata(), directory.metadata()) else {
        return Ok(());
    };
    let needed = match () {
        () if own.uid() == 0 => 0,
        () if own.uid() == found.uid() => 0o200,
        // The process may belong to the group of the directory.
        () => 0o022,
    };
    if needed != 0 && found.mode() & needed == 0 {
        let why = "you may not create files in this directory";
        return Err(StorageError::io("write", directory)(io::Error::new(
            io::ErrorKind::PermissionDenied,
            why,
        )));
    }
    Ok(())
}
