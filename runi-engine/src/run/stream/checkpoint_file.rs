//! The file with the checkpoint of an output that is not a table.

use super::batch::StagedOutputs;
use crate::error::EngineError;
use crate::mask::MaskKeys;
use crate::quarantine::default_sink;
use crate::run::RunOptions;
use crate::run::checkpoint::{RunCheckpoint, checkpoint_error};
use crate::run::context::RunContext;
use crate::run::datasets::{dataset_spec, layout_with_keys};
use arrow::array::{ArrayRef, RecordBatch, StringViewArray};
use base64::prelude::{BASE64_STANDARD, Engine};
use runi_io::StorageError;
use runi_io::connector::STATE_DIRECTORY;
use runi_io::dataset::{DatasetLayout, Resolution, StoredCheckpoint};
use runi_io::path::{sync_directory, table_directory};
use runi_io::sink::{BoxedStagedOutput, NO_CHECKPOINT, SinkSpec};
use runi_model::ir::{DataLocation, Pipeline, SinkNode, StorageFormat};
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How the name of a checkpoint file begins.
const PREFIX: &str = "checkpoint-";

#[derive(Clone)]
pub(super) struct CheckpointFile {
    pub(super) sink: String,
    /// The checkpoint ID that the stream last saw in the file.
    pub(super) id: i64,
    scenario: String,
    location: DataLocation,
    /// The resolved path on disk.
    path: PathBuf,
    /// The directory that gets a data file with each batch, if the sink has one.
    directory: Option<String>,
    /// The layout of the data files, including those that this stream is going to write.
    layout: DatasetLayout,
}

#[derive(Default)]
struct FileContent {
    /// The slug of the stream's scenario.
    scenario: String,
    checkpoint: RunCheckpoint,
    layout: DatasetLayout,
}

impl CheckpointFile {
    /// Reads the checkpoint of a sink, and compares the sink with the files in its directory.
    ///
    /// # Errors
    /// If the file is damaged, or a mask or its key has changed.
    pub(super) fn open(
        pipeline: &Pipeline,
        sink: &SinkNode,
        stream_id: &str,
        options: &RunOptions,
        keys: &MaskKeys,
    ) -> Result<(Self, RunCheckpoint), EngineError> {
        let location = checkpoint_location(sink, stream_id);
        let written = options.connectors.written(&location);
        if written.scheme().is_some() {
            return Err(EngineError::sink(
                &sink.name,
                "a stream can only add files to a local directory; write `type=delta`",
            ));
        }

        let mut file = Self {
            sink: sink.name.clone(),
            id: NO_CHECKPOINT,
            scenario: pipeline.slug.clone(),
            location,
            path: options.root.join(&written.path),
            directory: sink
                .adds_files()
                .then(|| options.connectors.written(&sink.location).path),
            layout: DatasetLayout::default(),
        };
        let stored = match options.resolution {
            Resolution::FullRefresh => FileContent::default(),
            Resolution::Strict | Resolution::Adopt => file.read()?,
        };
        file.id = stored.checkpoint.id;

        if sink.adds_files() {
            let planned = layout_with_keys(sink, keys);
            if options.resolution == Resolution::Strict {
                stored
                    .layout
                    .check_compatible(&planned)
                    .map_err(|conflict| {
                        conflict.into_error(&sink.name, &dataset_spec(pipeline, sink, options))
                    })?;
            }
            file.layout = if options.resolution == Resolution::Adopt {
                stored.layout.adopted(&planned)
            } else {
                stored.layout.merged(&planned)
            };
        }
        Ok((file, stored.checkpoint))
    }

    /// Stages the next checkpoint.
    ///
    /// # Errors
    /// If another run has changed the file since this stream last saw it.
    pub(super) fn stage(
        &self,
        next: &StoredCheckpoint,
        context: &RunContext,
    ) -> Result<BoxedStagedOutput, EngineError> {
        const CONTEXT: &str = "cannot store what the run has read";

        let layout = serde_json::to_string(&self.layout).map_err(EngineError::context(CONTEXT))?;
        let cell = |text: String| -> ArrayRef { Arc::new(StringViewArray::from(vec![text])) };
        let row = RecordBatch::try_from_iter([
            ("checkpoint", cell(BASE64_STANDARD.encode(&next.bytes))),
            ("layout", cell(layout)),
            ("scenario", cell(self.scenario.clone())),
        ])
        .map_err(EngineError::context(CONTEXT))?;

        let sink = SinkNode {
            name: self.sink.clone(),
            ..default_sink(self.location.clone())
        };
        let mut output = context.connectors.write(&SinkSpec::of(
            &sink,
            row.schema(),
            &context.root,
            &context.run_id,
            &context.interrupt,
        ))?;

        // The file is now locked until this run has committed.
        if context.resolution != Resolution::FullRefresh && self.read()?.checkpoint.id != self.id {
            return Err(StorageError::ConcurrentRun { sink: sink.name }.into());
        }
        output.write(&row)?;
        Ok(output.finish()?)
    }

    /// For a full refresh, deletes the data files and the checkpoints of all streams in the
    /// directory, except the files that `outputs` replace.
    ///
    /// A commit cannot delete files, so this comes just before it. The checkpoint files are emptied
    /// first: if the commit never happens, they count as damaged, and no run continues from them.
    pub(super) fn clear_directory(
        &self,
        root: &Path,
        outputs: &StagedOutputs,
    ) -> Result<(), EngineError> {
        let Some(directory) = &self.directory else {
            return Ok(());
        };
        let directory = table_directory(root, directory)?;
        let state = directory.join(STATE_DIRECTORY);

        let checkpoints = files_with_prefix(&state, PREFIX)?;
        for path in &checkpoints {
            std::fs::File::create(path)
                .and_then(|file| file.sync_all())
                .map_err(EngineError::io("write", path))?;
        }

        let is_replaced = |path: &&PathBuf| {
            outputs
                .iter()
                .any(|(_, output)| output.summary().path == **path)
        };
        let data = files_with_prefix(&directory, "part-")?;
        for path in data.iter().filter(|path| !is_replaced(path)) {
            std::fs::remove_file(path).map_err(EngineError::io("remove", path))?;
        }
        sync_directory(&directory).map_err(EngineError::io("write", &directory))?;

        let is_own = |path: &&PathBuf| path.file_name() == self.path.file_name();
        for path in checkpoints.iter().filter(|path| !is_own(path)) {
            std::fs::remove_file(path).map_err(EngineError::io("remove", path))?;
        }
        Ok(())
    }

    fn read(&self) -> Result<FileContent, EngineError> {
        // A pipe or a device would never end.
        let text = self.path.symlink_metadata().and_then(|found| {
            if found.is_file() {
                std::fs::read(&self.path)
            } else {
                Ok(Vec::new())
            }
        });
        let text = match text {
            Err(error) if is_missing(&error) => return Ok(FileContent::default()),
            text => text.map_err(EngineError::io("read", &self.path))?,
        };

        FileContent::decode(&text).ok_or_else(|| {
            let why = format!(
                "its checkpoint `{}` is damaged; restore it, or reload the outputs with \
                 `runi run {} --full-refresh`",
                self.path.display(),
                self.scenario
            );
            checkpoint_error(&self.sink, &why)
        })
    }
}

impl FileContent {
    fn decode(text: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Row {
            checkpoint: String,
            layout: String,
            scenario: String,
        }

        let row: Row = serde_json::from_slice(text).ok()?;
        let bytes = BASE64_STANDARD.decode(row.checkpoint).ok()?;
        Some(Self {
            scenario: row.scenario,
            checkpoint: RunCheckpoint::decode(&bytes).ok()?,
            layout: serde_json::from_str(&row.layout).ok()?,
        })
    }
}

/// The layouts of the files that streams have added to `directory`, each with the slug of its
/// scenario. A damaged checkpoint has none.
///
/// # Errors
/// If a checkpoint cannot be read.
pub(crate) fn stream_layouts(
    directory: &Path,
) -> Result<Vec<(String, DatasetLayout)>, StorageError> {
    let mut layouts = Vec::new();
    for path in files_with_prefix(&directory.join(STATE_DIRECTORY), PREFIX)? {
        let text = match std::fs::read(&path) {
            Err(error) if is_missing(&error) => continue,
            text => text.map_err(StorageError::io("read", &path))?,
        };
        let content = FileContent::decode(&text);
        layouts.extend(content.map(|content| (content.scenario, content.layout)));
    }
    Ok(layouts)
}

fn is_missing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// The regular files in a directory whose names begin with `prefix`.
fn files_with_prefix(directory: &Path, prefix: &str) -> Result<Vec<PathBuf>, StorageError> {
    let list = || -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let has_prefix = entry.file_name().to_string_lossy().starts_with(prefix);
            if has_prefix && entry.file_type()?.is_file() {
                paths.push(entry.path());
            }
        }
        Ok(paths)
    };

    match list() {
        Err(error) if is_missing(&error) => Ok(Vec::new()),
        paths => paths.map_err(StorageError::io("read", directory)),
    }
}

fn checkpoint_location(sink: &SinkNode, stream_id: &str) -> DataLocation {
    let directory = if sink.adds_files() {
        format!(
            "{}/{STATE_DIRECTORY}",
            sink.location.path.trim_end_matches('/')
        )
    } else {
        format!("{}/streams", runi_state::DIRECTORY)
    };
    DataLocation::new(
        format!("{directory}/{PREFIX}{stream_id}"),
        StorageFormat::json(),
    )
}
