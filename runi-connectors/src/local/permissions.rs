//! Checks file permissions in phase one, because after the commit decision a run can only roll
//! forward. Also sets those of the parts of a distributed run.

use super::set_mode;
use runi_io::StorageError;
use std::fs::{Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// In a directory with this bit, such as `/tmp`, only the owner may replace a file.
const STICKY: u32 = 0o1000;

const GROUP_READ: u32 = 0o040;
const GROUP_WRITE: u32 = 0o020;

/// Checks that `target` may be replaced or renamed. This process created `own`, so its owner is the
/// current user.
pub(crate) fn check_replace(own: &Path, target: &Path) -> Result<(), StorageError> {
    let (Ok(own), Ok(found)) = (own.metadata(), target.symlink_metadata()) else {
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

/// Checks that new files can be created in `directory`. `own` is as for [`check_replace`].
pub(crate) fn check_create(own: &Path, directory: &Path) -> Result<(), StorageError> {
    let (Ok(own), Ok(found)) = (own.metadata(), directory.metadata()) else {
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

/// Closes a directory to everyone but its owner, and its group if that may write to it. This does
/// nothing on a file system that cannot change modes.
pub(crate) fn restrict_to_writers(directory: &Path) {
    if let Ok(found) = directory.metadata() {
        let is_shared = found.mode() & GROUP_WRITE != 0;
        let denied = if is_shared { 0o007 } else { 0o077 };
        let _ = set_mode(directory, Permissions::from_mode(found.mode() & !denied));
    }
}

/// Lets the group read a file of the current user, if it may read the file's directory.
pub(crate) fn share_with_group(file: &Path) -> io::Result<()> {
    let directory = file.parent().unwrap_or(file).metadata()?;
    let mode = file.metadata()?.mode() | (directory.mode() & GROUP_READ);
    set_mode(file, Permissions::from_mode(mode))
}
