//! The file with the checkpoint of an output that is not a table.
//!
//! Its name, and those of the data files, contain the ID of the stream. The file says which writer
//! has that ID, so the ID survives a rename.

use super::batch::StagedOutputs;
use crate::error::EngineError;
use crate::labels::load_source_states;
use crate::mask::MaskKeys;
use crate::quarantine::default_sink;
use crate::run::RunOptions;
use crate::run::checkpoint::{RunCheckpoint, checkpoint_error};
use crate::run::context::RunContext;
use crate::run::datasets::{dataset_spec, layout_with_keys, rejects_new_writer};
use arrow::array::{ArrayRef, RecordBatch, StringViewArray};
use base64::prelude::{BASE64_STANDARD, Engine};
use runi_io::StorageError;
use runi_io::connector::STATE_DIRECTORY;
use runi_io::dataset::{
    DatasetLayout, DatasetSpec, Fingerprint, KnownWriter, Resolution, StateConflict,
    StoredCheckpoint,
};
use runi_io::path::{sync_directory, table_directory};
use runi_io::sink::{BoxedStagedOutput, NO_CHECKPOINT, SinkSpec};
use runi_model::ir::{DataLocation, Pipeline, RowRoute, SinkNode, StorageFormat};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How the name of a checkpoint file begins.
const PREFIX: &str = "checkpoint-";

/// How the name of a data file begins. The ID of its stream and the number of its batch follow.
const DATA_PREFIX: &str = "part-";

/// The number of hex digits in the ID of a stream.
const ID_LENGTH: usize = 12;

#[derive(Clone)]
pub(super) struct CheckpointFile {
    pub(super) sink: String,
    /// The checkpoint ID that the stream last saw in the file.
    pub(super) id: i64,
    /// Whether the scenario had another name when it stored the checkpoint.
    pub(super) is_renamed: bool,
    /// The differences from the stored layout that `--adopt` has accepted.
    pub(super) adopted: Vec<StateConflict>,
    /// Distinguishes the files of this stream from those of others in the same directory.
    stream_id: String,
    owner: StreamOwner,
    location: DataLocation,
    /// The resolved path on disk.
    path: PathBuf,
    /// The directory that gets a data file with each batch, if the sink has one.
    directory: Option<String>,
    /// The layout of the data files, including those that this stream is going to write.
    layout: DatasetLayout,
}

/// The writer of a checkpoint file.
#[derive(Clone, Default, Serialize, Deserialize)]
struct StreamOwner {
    /// See [`DatasetSpec::writer`].
    writer: String,
    /// The slug of the stream's scenario.
    scenario: String,
    code: Fingerprint,
    /// Identifies the location of the sink, if the checkpoint is in the workspace instead.
    output: Option<Fingerprint>,
}

impl StreamOwner {
    fn as_writer(&self) -> KnownWriter<'_> {
        KnownWriter {
            id: &self.writer,
            scenario: &self.scenario,
            code: self.code,
        }
    }
}

#[derive(Default)]
struct FileContent {
    owner: StreamOwner,
    checkpoint: RunCheckpoint,
    layout: DatasetLayout,
}

impl CheckpointFile {
    /// Reads the checkpoint of a sink, and compares the sink with the files in its directory.
    ///
    /// # Errors
    /// If the file is damaged or lost, if it may have another name, or if a mask or its key has
    /// changed.
    pub(super) fn open(
        pipeline: &Pipeline,
        sink: &SinkNode,
        options: &RunOptions,
        keys: &MaskKeys,
    ) -> Result<(Self, RunCheckpoint), EngineError> {
        let spec = dataset_spec(pipeline, sink, options);
        let rejected = |conflict: StateConflict| conflict.into_error(&sink.name, &spec);

        let first_id = hashed_id(&spec.writer);
        let written = options
            .connectors
            .written(&checkpoint_location(sink, &first_id));
        if written.scheme().is_some() {
            return Err(EngineError::sink(
                &sink.name,
                "a stream can only add files to a local directory; write `type=delta`",
            ));
        }

        let first_path = options.root.join(&written.path);
        let target = options.connectors.written(&sink.location).path;
        let output = (!sink.adds_files()).then(|| Fingerprint::of([&target]));
        let streams = StoredStreams::read(first_path.parent().unwrap_or(&first_path))?;

        let stream_id = match streams
            .find(pipeline, sink, &spec, output)
            .map_err(rejected)?
        {
            Some(stream_id) => stream_id,
            None if sink.adds_files() => {
                let batches = last_batches(&options.root.join(&target))?;
                streams.new_id(sink, &spec, &batches).map_err(rejected)?
            }
            None => streams
                .new_id(sink, &spec, &BTreeMap::new())
                .map_err(rejected)?,
        };

        let mut file = Self {
            sink: sink.name.clone(),
            id: NO_CHECKPOINT,
            is_renamed: false,
            adopted: Vec::new(),
            owner: StreamOwner {
                writer: spec.writer.clone(),
                scenario: spec.scenario.clone(),
                code: spec.code,
                output,
            },
            location: checkpoint_location(sink, &stream_id),
            path: first_path.with_file_name(format!("{PREFIX}{stream_id}")),
            stream_id,
            directory: sink.adds_files().then_some(target),
            layout: DatasetLayout::default(),
        };
        let stored = match options.resolution {
            Resolution::FullRefresh => FileContent::default(),
            Resolution::Strict | Resolution::Adopt | Resolution::Inspect => file.read()?,
        };
        file.id = stored.checkpoint.id;
        file.is_renamed = file.id != NO_CHECKPOINT
            && sink.route != RowRoute::Invalid
            && stored.owner.scenario != spec.scenario;

        if sink.adds_files() {
            let mut planned = layout_with_keys(sink, keys);
            // The run reports the errors of its sources later.
            if let Ok(sources) = load_source_states(pipeline, options) {
                sources.add_lineage(sink, &mut planned);
            }

            if options.resolution == Resolution::Strict {
                stored.layout.check_compatible(&planned).map_err(rejected)?;
            }
            file.layout = if options.resolution == Resolution::Adopt {
                file.adopted = stored.layout.conflicts(&planned);
                stored.layout.adopted(&planned)
            } else {
                stored.layout.merged(&planned)
            };
        }
        Ok((file, stored.checkpoint))
    }

    /// The checkpoint in the file, even if a full refresh ignores it.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub(super) fn stored_checkpoint(&self) -> Result<RunCheckpoint, EngineError> {
        Ok(self.read()?.checkpoint)
    }

    /// The name of the data file of a batch.
    pub(super) fn data_file(&self, number: u64, extension: &str) -> String {
        format!("{DATA_PREFIX}{}-{number:010}.{extension}", self.stream_id)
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
        let owner = serde_json::to_string(&self.owner).map_err(EngineError::context(CONTEXT))?;
        let cell = |text: String| -> ArrayRef { Arc::new(StringViewArray::from(vec![text])) };
        let row = RecordBatch::try_from_iter([
            ("checkpoint", cell(BASE64_STANDARD.encode(&next.bytes))),
            ("layout", cell(layout)),
            ("owner", cell(owner)),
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

    /// Whether any stream has added files to the directory.
    pub(super) fn has_data_files(&self, root: &Path) -> Result<bool, EngineError> {
        let Some(directory) = &self.directory else {
            return Ok(false);
        };
        let directory = table_directory(root, directory)?;
        Ok(!files_with_prefix(&directory, DATA_PREFIX)?.is_empty())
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
        let data = files_with_prefix(&directory, DATA_PREFIX)?;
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
                self.owner.scenario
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
            owner: String,
        }

        let row: Row = serde_json::from_slice(text).ok()?;
        let bytes = BASE64_STANDARD.decode(row.checkpoint).ok()?;
        Some(Self {
            owner: serde_json::from_str(&row.owner).ok()?,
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
    let streams = StoredStreams::read(&directory.join(STATE_DIRECTORY))?;
    let contents = streams.0.into_values().flatten();
    Ok(contents
        .map(|content| (content.owner.scenario, content.layout))
        .collect())
}

/// The checkpoint files in a directory, by the IDs of their streams. A damaged one has no content.
struct StoredStreams(BTreeMap<String, Option<FileContent>>);

impl StoredStreams {
    fn read(directory: &Path) -> Result<Self, StorageError> {
        let mut streams = BTreeMap::new();
        for path in files_with_prefix(directory, PREFIX)? {
            let text = match std::fs::read(&path) {
                Err(error) if is_missing(&error) => continue,
                text => text.map_err(StorageError::io("read", &path))?,
            };
            if let Some(id) = name_after(&path, PREFIX) {
                streams.insert(id.to_owned(), FileContent::decode(&text));
            }
        }
        Ok(Self(streams))
    }

    fn owners(&self) -> impl Iterator<Item = (&String, &StreamOwner)> {
        let streams = self.0.iter();
        streams.filter_map(|(id, content)| Some((id, &content.as_ref()?.owner)))
    }

    fn id_of(&self, writer: &str) -> Option<String> {
        let found = self.owners().find(|(_, owner)| owner.writer == writer);
        found.map(|(id, _)| id.clone())
    }

    /// The ID of the stream that a sink continues, by the rules for the writers of a table. `output`
    /// is as in [`StreamOwner::output`].
    fn find(
        &self,
        pipeline: &Pipeline,
        sink: &SinkNode,
        spec: &DatasetSpec,
        output: Option<Fingerprint>,
    ) -> Result<Option<String>, StateConflict> {
        if let Some(id) = self.id_of(&spec.writer) {
            return Ok(Some(id));
        }
        // A damaged file is most likely that of the writer after which it is named.
        let first_id = hashed_id(&spec.writer);
        if self.0.get(&first_id).is_some_and(Option::is_none) {
            return Ok(Some(first_id));
        }
        if spec.resolution == Resolution::FullRefresh {
            return Ok(None);
        }

        let writers = || {
            let owners = self.owners().map(|(_, owner)| owner);
            owners
                .filter(move |owner| owner.output == output)
                .map(StreamOwner::as_writer)
        };
        if let Some(former) = writers().find(|writer| spec.is_renamed_from(*writer)) {
            return Ok(self.id_of(former.id));
        }

        // The other sinks follow one that appends, so that they keep a checkpoint in common.
        if !pipeline.sinks.iter().any(rejects_new_writer) {
            return Ok(None);
        }
        match spec.former_writer_among(writers()) {
            Ok(former) => Ok(former.and_then(|former| self.id_of(&former))),
            Err(conflict) if rejects_new_writer(sink) => Err(conflict),
            Err(_) => Ok(None),
        }
    }

    /// The ID for a stream without a checkpoint. `batches` is the result of [`last_batches`].
    ///
    /// # Errors
    /// If there are data files without a checkpoint, whose rows the stream may add again.
    fn new_id(
        &self,
        sink: &SinkNode,
        spec: &DatasetSpec,
        batches: &BTreeMap<String, u64>,
    ) -> Result<String, StateConflict> {
        let has_checkpoint = |id: &str| self.0.get(id).is_some_and(Option::is_some);

        // A first batch may have been killed before its checkpoint. Its file is then replaced.
        let mut id = hashed_id(&spec.writer);
        while has_checkpoint(&id) || batches.get(&id).is_some_and(|last| *last > 1) {
            id = hashed_id(&id);
        }

        let mut streams = batches.keys();
        let has_orphans = streams.any(|other| *other != id && !has_checkpoint(other));
        if has_orphans && rejects_new_writer(sink) && spec.resolution == Resolution::Strict {
            return Err(StateConflict::StateLost);
        }
        Ok(id)
    }
}

fn hashed_id(text: &str) -> String {
    let hash = blake3::hash(text.as_bytes()).to_hex();
    hash.chars().take(ID_LENGTH).collect()
}

/// The number of the last data file of each stream in a directory, by the ID of the stream.
fn last_batches(directory: &Path) -> Result<BTreeMap<String, u64>, StorageError> {
    let parse = |path: &Path| -> Option<(String, u64)> {
        let (id, rest) = name_after(path, DATA_PREFIX)?.split_once('-')?;
        let number = rest.split_once('.')?.0.parse().ok()?;
        (id.len() == ID_LENGTH).then(|| (id.to_owned(), number))
    };

    let mut batches: BTreeMap<String, u64> = BTreeMap::new();
    for path in files_with_prefix(directory, DATA_PREFIX)? {
        if let Some((id, number)) = parse(&path) {
            let last = batches.entry(id).or_default();
            *last = number.max(*last);
        }
    }
    Ok(batches)
}

fn name_after<'p>(path: &'p Path, prefix: &str) -> Option<&'p str> {
    path.file_name()?.to_str()?.strip_prefix(prefix)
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
