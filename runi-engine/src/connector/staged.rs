//! The file in the workspace in which the rows for a database or a plugin wait until they are published.

use super::display_path;
use crate::error::EngineError;
use crate::rows::DELETED;
use crate::sink::{FormatWriter, SinkSpec, TempDirectory};
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Seek};
use std::path::Path;
use std::sync::Arc;

/// Returns the writer of a new file, its directory, and its path from the workspace `root`. If the mode of the sink deletes rows, the last
/// column is [`DELETED`].
pub(crate) fn create(spec: &SinkSpec<'_>, root: &Path) -> Result<(FormatWriter, TempDirectory, String), EngineError> {
    let root = root.canonicalize().map_err(EngineError::io("read", root))?;
    let directory = TempDirectory::create(&root)?;
    let path = directory.path().join("rows");
    let file = create_private(&path).map_err(EngineError::io("create", &path))?;
    let deleted = spec.mode.delete().map(|_| Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    // A row that only removes others may have nothing but its key.
    let field = |field: &FieldRef| Arc::new(field.as_ref().clone().with_nullable(field.is_nullable() || spec.mode.delete().is_some()));
    let schema = Arc::new(Schema::new(spec.schema.fields().iter().map(field).chain(deleted).collect::<Vec<_>>()));
    // An error of the writer is one of the disk, so it names the file.
    let writer = FormatWriter::new(&SinkSpec { schema, ..spec.clone() }, &path, file)?;
    Ok((writer, directory, display_path(&root, &path)))
}

/// Creates a file that only this user can read, because others may have no right to read the table.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create_new(true).write(true).open(path)
}

/// Opens the file of an earlier run. `None` if it is gone or was changed. The journal is sealed, but the file is not.
pub(crate) fn unchanged(root: &Path, path: &str, digest: &str) -> io::Result<Option<File>> {
    let mut file = match runi_state::path_without_links(root, path).and_then(File::open) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let found = crate::digest(blake3::Hasher::new().update_reader(&file)?.finalize());
    file.rewind()?;
    Ok((found == digest).then_some(file))
}
