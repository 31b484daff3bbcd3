//! The file in the workspace in which the rows for a database, a topic or a plugin wait until they are published.

use super::{Sink, display_path};
use crate::error::{EngineError, if_found};
use crate::rows::DELETED;
use crate::sink::{Batch, FormatWriter, Published, SinkSpec, Staged, StagedOutput, TempDirectory};
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek};
use std::path::Path;
use std::sync::Arc;

/// As [`StagedOutput::prepare`]. It also gets the description of the complete file.
type Prepare = dyn FnMut(&Published, &Batch) -> Result<serde_json::Value, EngineError> + Send;

/// An output until it is published. Dropping it removes the staged rows, unless a publish journal needs them.
struct Stage {
    directory: TempDirectory,
    prepare: Box<Prepare>,
}

impl fmt::Debug for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stage")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

/// A sink that writes its rows to a staged file in `directory`. The run log shows `address` instead of this file.
pub(crate) fn sink(
    writer: FormatWriter,
    directory: TempDirectory,
    address: String,
    prepare: impl FnMut(&Published, &Batch) -> Result<serde_json::Value, EngineError> + Send + 'static,
) -> Box<dyn Sink> {
    Box::new(OpenRows {
        writer,
        address,
        stage: Stage {
            directory,
            prepare: Box::new(prepare),
        },
    })
}

#[derive(Debug)]
struct OpenRows {
    writer: FormatWriter,
    address: String,
    stage: Stage,
}

impl Sink for OpenRows {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        self.writer.write(batch)
    }

    fn finish(self: Box<Self>) -> Result<Staged, EngineError> {
        let Self {
            writer,
            address,
            stage,
        } = *self;
        Ok(Box::new(FinishedRows {
            published: Published {
                path: address.into(),
                ..writer.finish()?
            },
            stage,
        }))
    }
}

#[derive(Debug)]
struct FinishedRows {
    published: Published,
    stage: Stage,
}

impl StagedOutput for FinishedRows {
    fn published(&self) -> Published {
        self.published.clone()
    }

    fn prepare(&mut self, batch: &Batch) -> Result<serde_json::Value, EngineError> {
        (self.stage.prepare)(&self.published, batch)
    }

    fn keep(&mut self, is_needed: bool) {
        self.stage.directory.keep(is_needed);
    }
}

/// Returns the writer of a new file, its directory, and its path from the workspace `root`. If the mode of the sink deletes rows, the last
/// column is [`DELETED`].
pub(crate) fn create(
    spec: &SinkSpec<'_>,
    root: &Path,
) -> Result<(FormatWriter, TempDirectory, String), EngineError> {
    let deleted = spec
        .mode
        .delete()
        .map(|_| Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    // A row that only removes others may have nothing but its key.
    let field = |field: &FieldRef| {
        Arc::new(
            field
                .as_ref()
                .clone()
                .with_nullable(field.is_nullable() || spec.mode.delete().is_some()),
        )
    };
    let schema = Arc::new(Schema::new(
        spec.schema
            .fields()
            .iter()
            .map(field)
            .chain(deleted)
            .collect::<Vec<_>>(),
    ));
    create_named(
        &SinkSpec {
            schema,
            ..spec.clone()
        },
        root,
        "rows",
    )
}

/// As [`create`], for a file with this name and exactly the columns of `spec`.
pub(super) fn create_named(
    spec: &SinkSpec<'_>,
    root: &Path,
    name: &str,
) -> Result<(FormatWriter, TempDirectory, String), EngineError> {
    let root = root.canonicalize().map_err(EngineError::io("read", root))?;
    let directory = TempDirectory::create(&root)?;
    let path = directory.path().join(name);
    let file = create_private(&path).map_err(EngineError::io("create", &path))?;
    // An error of the writer is one of the disk, so it names the file.
    let writer = FormatWriter::new(spec, &path, file)?;
    Ok((writer, directory, display_path(&root, &path)))
}

/// Creates a file that only this user can read, because others may have no right to read the table or the topic.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create_new(true).write(true).open(path)
}

/// Opens the file of an earlier run. `None` if it is gone or was changed. The journal is sealed, but the file is not.
pub(crate) fn unchanged(root: &Path, path: &str, digest: &str) -> io::Result<Option<File>> {
    let Some(mut file) = if_found(runi_state::path_without_links(root, path).and_then(File::open))?
    else {
        return Ok(None);
    };
    let found = crate::digest(blake3::Hasher::new().update_reader(&file)?.finalize());
    file.rewind()?;
    Ok((found == digest).then_some(file))
}
