//! Stages the rows for a database, a topic or a plugin in a workspace file until they are
//! committed.

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use runi_formats::FormatWriter;
use runi_io::rows::DELETED;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, SinkSpec, SinkWriter, StagedOutput,
};
use runi_io::source::local::display_path;
use runi_io::temp::TempDirectory;
use runi_io::{StorageError, if_found};
use runi_model::record::RowChanges;
use std::fmt::{self, Debug};
use std::fs::{File, OpenOptions};
use std::io::{self, Seek};
use std::path::Path;
use std::sync::Arc;

/// The results of [`StagedOutput::prepare`] and of [`StagedOutput::changes`].
type Measured<P> = Result<(P, RowChanges), StorageError>;

/// As [`StagedOutput::prepare`]. It also gets the description of the complete file.
type PrepareCommit<P> = dyn FnMut(&OutputSummary, &BatchIdentity) -> Measured<P> + Send;

/// An uncommitted output. Dropping it removes the staged rows, unless a commit journal needs them.
struct StagedFiles<P> {
    directory: TempDirectory,
    prepare: Box<PrepareCommit<P>>,
}

impl<P> Debug for StagedFiles<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stage")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

/// A sink that writes its rows to a staged file in `directory`. The run log shows `address` instead
/// of this file.
pub(crate) fn sink<P: Debug + 'static>(
    writer: FormatWriter,
    directory: TempDirectory,
    address: String,
    mut prepare: impl FnMut(&OutputSummary, &BatchIdentity) -> Result<P, StorageError> + Send + 'static,
) -> Box<dyn SinkWriter<P>> {
    measuring_sink(writer, directory, address, move |output, batch| {
        let changes = RowChanges {
            inserted: output.rows,
            ..RowChanges::default()
        };
        Ok((prepare(output, batch)?, changes))
    })
}

/// As [`sink`], for a target in which a commit may also update or delete rows.
pub(crate) fn measuring_sink<P: Debug + 'static>(
    writer: FormatWriter,
    directory: TempDirectory,
    address: String,
    prepare: impl FnMut(&OutputSummary, &BatchIdentity) -> Measured<P> + Send + 'static,
) -> Box<dyn SinkWriter<P>> {
    Box::new(OpenRows {
        writer,
        address,
        stage: StagedFiles {
            directory,
            prepare: Box::new(prepare),
        },
    })
}

#[derive(Debug)]
struct OpenRows<P> {
    writer: FormatWriter,
    address: String,
    stage: StagedFiles<P>,
}

impl<P: Debug + 'static> SinkWriter<P> for OpenRows<P> {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.writer.write(batch)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<P>, StorageError> {
        let Self {
            writer,
            address,
            stage,
        } = *self;
        Ok(Box::new(FinishedRows {
            summary: OutputSummary {
                path: address.into(),
                ..writer.finish()?
            },
            changes: RowChanges::default(),
            stage,
        }))
    }
}

#[derive(Debug)]
struct FinishedRows<P> {
    summary: OutputSummary,
    changes: RowChanges,
    stage: StagedFiles<P>,
}

impl<P: Debug + 'static> StagedOutput<P> for FinishedRows<P> {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<P, StorageError> {
        let (prepared, changes) = (self.stage.prepare)(&self.summary, batch)?;
        self.changes = changes;
        Ok(prepared)
    }

    fn changes(&self) -> RowChanges {
        self.changes
    }

    fn keep(&mut self, is_needed: bool) {
        self.stage.directory.keep(is_needed);
    }
}

/// Returns the writer of a new file, its directory, and its path from the workspace `root`. If the
/// mode of the sink deletes rows, the last column is [`DELETED`].
pub(crate) fn create(
    spec: &SinkSpec<'_>,
    root: &Path,
) -> Result<(FormatWriter, TempDirectory, String), StorageError> {
    let deleted = spec
        .mode
        .delete()
        .map(|_| Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    // A delete marker may have nothing but its key.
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

    let spec = SinkSpec {
        schema,
        ..spec.clone()
    };
    create_named(root, "rows", |path, file| {
        FormatWriter::new(&spec, path, file)
    })
}

/// As [`create`], for a file with this name and a custom writer.
pub(crate) fn create_named(
    root: &Path,
    name: &str,
    open: impl FnOnce(&Path, File) -> Result<FormatWriter, StorageError>,
) -> Result<(FormatWriter, TempDirectory, String), StorageError> {
    let root = root
        .canonicalize()
        .map_err(StorageError::io("read", root))?;
    let directory = TempDirectory::create(&root)?;
    let path = directory.path().join(name);
    let file = create_private(&path).map_err(StorageError::io("create", &path))?;
    // Writer errors come from the local disk, so they name the staged file.
    let writer = open(&path, file)?;
    Ok((writer, directory, display_path(&root, &path)))
}

/// Creates a file that only this user can read, because others may have no right to read the table
/// or the topic.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create_new(true).write(true).open(path)
}

/// Opens a file that an earlier run staged. Returns `None` if it is missing or its digest differs:
/// the journal is signed, but the file is not.
pub(crate) fn unchanged(root: &Path, path: &str, digest: &str) -> io::Result<Option<File>> {
    let Some(mut file) = if_found(runi_state::path_without_links(root, path).and_then(File::open))?
    else {
        return Ok(None);
    };
    let found = runi_io::digests::digest(blake3::Hasher::new().update_reader(&file)?.finalize());
    file.rewind()?;
    Ok((found == digest).then_some(file))
}
