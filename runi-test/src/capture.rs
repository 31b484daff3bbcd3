//! Runs a pipeline and captures the output of its sinks.

use crate::golden::{InitialRows, key_of};
use crate::limits::{read_output, run_limited};
use crate::pipelines;
use crate::report::QuarantinedRow;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{DataType, SchemaRef};
use runi_connectors::file_connectors;
use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_io::secret::SecretOrigin;
use runi_model::ir::{
    DataLocation, NodeId, NodeKind, Pipeline, RowRoute, StorageFormat, WriteMode,
};
use runi_model::record::RunRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The name of the quarantine in [`CapturedRun::sinks`].
pub const INVALID: &str = "invalid";

/// The input files of a test.
#[derive(Debug)]
pub struct TestInputs {
    /// The directory that contains all input files.
    pub root: PathBuf,
    /// Location overrides, by source name.
    pub locations: BTreeMap<String, DataLocation>,
    /// The initial rows of the sink's table. If set, [`CapturedRun::sinks`] contains the whole
    /// table after the run.
    pub(crate) before: Option<InitialRows>,
    /// Deletes `root` on drop, if it is a temporary directory.
    _temporary: Option<TempDir>,
}

impl TestInputs {
    /// Inputs that read the workspace's own files.
    #[must_use]
    pub fn in_workspace(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            locations: BTreeMap::new(),
            before: None,
            _temporary: None,
        }
    }

    /// Creates an empty temporary directory for generated files.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created.
    pub fn temporary() -> Result<Self, EngineError> {
        let directory =
            tempfile::tempdir().map_err(EngineError::io("create", std::env::temp_dir()))?;
        Ok(Self {
            root: directory.path().to_owned(),
            locations: BTreeMap::new(),
            before: None,
            _temporary: Some(directory),
        })
    }
}

/// The output of a run.
#[derive(Debug)]
pub struct CapturedRun {
    /// The output rows, by sink name. Each name in `quarantines` maps to the quarantined rows.
    pub sinks: BTreeMap<String, (SchemaRef, Vec<RecordBatch>)>,
    /// [`INVALID`], and the names of sinks with `on=invalid`.
    pub quarantines: BTreeSet<String>,
    /// The key columns of each sink's contract. Empty for a sink without a key.
    pub keys: BTreeMap<String, Vec<String>>,
    pub record: RunRecord,
}

impl CapturedRun {
    /// The quarantined rows, in order.
    #[must_use]
    pub fn quarantined(&self) -> Vec<QuarantinedRow> {
        let batches = self
            .sinks
            .get(INVALID)
            .map(|(_, batches)| batches.as_slice())
            .unwrap_or_default();
        let read = |batch: &RecordBatch, row: usize| {
            let text = |name: &str| cell_strings(batch, name, row).into_iter().next();
            QuarantinedRow {
                stage: text("stage").unwrap_or_default(),
                source: text("source"),
                row: text("row").and_then(|row| row.parse().ok()),
                rules: cell_strings(batch, "rules", row),
                errors: cell_strings(batch, "errors", row),
            }
        };
        batches
            .iter()
            .flat_map(|batch| (0..batch.num_rows()).map(move |row| read(batch, row)))
            .collect()
    }
}

/// The strings in a quarantine cell: the items of a list, a single string, or none for null.
pub(crate) fn cell_strings(batch: &RecordBatch, name: &str, row: usize) -> Vec<String> {
    let Some(column) = batch
        .column_by_name(name)
        .filter(|column| !column.is_null(row))
    else {
        return Vec::new();
    };
    let values = match column.data_type() {
        DataType::List(_) => column.as_list::<i32>().value(row),
        _ => column.slice(row, 1),
    };
    crate::table::texts(&values)
        .unwrap_or_default()
        .into_iter()
        .flatten()
        .collect()
}

/// Why a test has no output.
#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    #[error("{}: {source}", source.code())]
    Run {
        #[from]
        source: EngineError,
    },
    #[error(
        "tests read only the workspace, but the source `{source_name}` reads `{path}`; name a \
         file for it: `@golden({source_name}=\"…\", …)`"
    )]
    Outside { source_name: String, path: String },
    #[error(
        "tests open no databases, but the source `{source_name}` reads one; name a file for it: \
         `@golden({source_name}=\"…\", …)`"
    )]
    Database { source_name: String },
    #[error(
        "tests have no secrets, but the source `{source_name}` is encrypted; name a file for it: \
         `@golden({source_name}=\"…\", …)`"
    )]
    Encrypted { source_name: String },
    #[error("the output is too large to be compared; use fewer rows")]
    TooLarge,
    #[error("the test took more than {seconds} s; use fewer rows")]
    TooSlow { seconds: u64 },
}

/// A path that never exists.
const NO_ROWS: &str = ".runi/no-rows";

/// Runs `pipeline` and captures its sinks in memory.
///
/// All sources must be inside the root of `inputs`, because the workspace may be untrusted and a
/// test prints the rows that it reads. Thresholds, assertions and alerts are removed, because they
/// are meant for production data. Keyed masks use a fixed, public key, so that goldens are
/// reproducible.
///
/// # Errors
///
/// If a source is not allowed in tests, the run fails or exceeds a limit, or its output cannot be
/// read.
pub fn capture(pipeline: &Pipeline, inputs: &TestInputs) -> Result<CapturedRun, CaptureError> {
    let root = inputs.root.as_path();
    let readers = inputs
        .before
        .iter()
        .flat_map(|before| pipelines::readers(pipeline, &before.sink));
    let previous: Vec<NodeId> = readers
        .filter(|node| !inputs.locations.contains_key(&node.name))
        .map(|node| node.id)
        .collect();

    let mut pipeline = pipeline.clone();
    redirect_sources(&mut pipeline, inputs)?;

    let invalid = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.route == RowRoute::Invalid)
        .map(|sink| sink.name.clone());
    let quarantines: BTreeSet<String> = invalid.chain([INVALID.to_owned()]).collect();
    pipeline
        .sinks
        .retain(|sink| sink.route != RowRoute::Invalid);
    let nowhere = DataLocation::new("", StorageFormat::Arrow);
    pipeline.sinks.push(pipelines::quarantine(INVALID, nowhere));

    let dir = tempfile::tempdir().map_err(EngineError::io("create", std::env::temp_dir()))?;
    for (number, sink) in pipeline.sinks.iter_mut().enumerate() {
        sink.location =
            pipelines::location(dir.path(), &format!("{number}.arrow"), StorageFormat::Arrow);
        sink.path_template = None;
        sink.metadata = false;
        sink.partition.clear();
        sink.mode = WriteMode::Replace {
            by: Vec::new(),
            delete: sink.mode.delete().map(str::to_owned),
            order: None,
        };
    }
    if let Some(before) = &inputs.before {
        before.prepare(&mut pipeline, &previous, dir.path())?;
    }

    pipeline.quality.clear();
    pipeline.asserts.clear();
    pipeline.alerts.clear();

    let mut options = RunOptions::new(root, "test", file_connectors());
    options.workers = Some(1);
    options.recorded = false;
    options.secrets = pipeline
        .secrets()
        .map(|reference| (reference.clone(), SecretOrigin::Test))
        .collect();
    let record = run_limited(&pipeline, &options, dir.path())?;

    let mut sinks = BTreeMap::new();
    for sink in &pipeline.sinks {
        let rows = match inputs
            .before
            .as_ref()
            .filter(|_| sink.location.format.is_table())
        {
            Some(before) => before.rows_after(&sink.location, dir.path())?,
            None => read_output(Path::new(&sink.location.path))?,
        };
        if sink.route == RowRoute::Invalid {
            sinks.extend(quarantines.iter().map(|name| (name.clone(), rows.clone())));
        } else {
            sinks.insert(sink.name.clone(), rows);
        }
    }

    let keys = pipeline
        .sinks
        .iter()
        .map(|sink| (sink.name.clone(), key_of(sink)))
        .collect();
    Ok(CapturedRun {
        sinks,
        quarantines,
        keys,
        record,
    })
}

/// Points the sources at the test's inputs, and rejects those that would read outside the
/// workspace.
fn redirect_sources(pipeline: &mut Pipeline, inputs: &TestInputs) -> Result<(), CaptureError> {
    let root = inputs.root.as_path();
    for node in &mut pipeline.nodes {
        let NodeKind::Source(source) = &mut node.kind else {
            continue;
        };
        if let Some(location) = inputs.locations.get(&node.name) {
            source.location = location.clone();
        } else if source.previous {
            // Tests must not depend on the output of earlier runs.
            source.location = DataLocation::new(NO_ROWS, StorageFormat::parquet());
        } else if source.location.encryption_key().is_some() {
            return Err(CaptureError::Encrypted {
                source_name: node.name.clone(),
            });
        }

        if source.location.database_file().is_some() {
            return Err(CaptureError::Database {
                source_name: node.name.clone(),
            });
        }

        // The engine confines relative paths to the root, but an environment can set absolute ones.
        let path = Path::new(&source.location.path);
        let relative = path
            .strip_prefix(root)
            .unwrap_or(path)
            .to_string_lossy()
            .replace('\\', "/");
        if source.location.scheme().is_some() || Path::new(&relative).has_root() {
            return Err(CaptureError::Outside {
                source_name: node.name.clone(),
                path: relative,
            });
        }
        source.location.path = relative;
    }
    Ok(())
}
