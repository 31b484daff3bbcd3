//! An empty location of the connector under test, and the steps of a transaction on it.

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use runi_io::StorageError;
use runi_io::commit::OutputLocks;
use runi_io::connector::{Connector, contract_of, drain};
use runi_io::dataset::DatasetSpec;
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, CommitOutcome, PreparedCommit, SinkSpec};
use runi_io::source::{OpenSource, ReadOptions, SourceSpec};
use runi_model::contract::Contract;
use runi_model::ir::{DataLocation, WriteMode};
use std::path::Path;
use std::sync::Arc;
use tempfile::{TempDir, tempdir};
use uuid::Uuid;

/// A name that is unique, and valid for a table, a topic or a file.
pub(super) fn unique_name() -> String {
    format!("t{}", Uuid::now_v7().simple())
}

/// The traits that a connector may have besides `Source` and `TransactionalSink`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OptionalTrait {
    State,
    Log,
    Changes,
    Eraser,
    Maintenance,
    Discovery,
}

pub(super) struct Fixture {
    pub(super) location: DataLocation,
    pub(super) mode: WriteMode,
    pub(super) connector: Connector,
    /// The optional traits that the connector must have.
    pub(super) traits: &'static [OptionalTrait],
    /// The error for a location that does not exist.
    pub(super) is_missing: fn(&StorageError) -> bool,
    /// Deletes all rows with another tool. `None` if there is no such tool.
    pub(super) delete_rows: Option<fn(&Fixture)>,
    pub(super) partition: Vec<String>,
    /// For loads that may be staged at the same time.
    pub(super) output_locks: OutputLocks,
    contract: Contract,
    connect: Box<dyn Fn(&Path) -> Connector>,
    root: TempDir,
}

impl Fixture {
    /// `connect` creates an instance of the connector for a workspace directory.
    pub(super) fn new(
        location: DataLocation,
        mode: WriteMode,
        traits: &'static [OptionalTrait],
        connect: impl Fn(&Path) -> Connector + 'static,
    ) -> Self {
        let root = tempdir().unwrap();
        Self {
            location,
            mode,
            connector: connect(root.path()),
            traits,
            is_missing: |error| matches!(error, StorageError::NoInput { .. }),
            contract: contract_of("Row", &rows(&[]).schema()),
            delete_rows: None,
            partition: Vec::new(),
            output_locks: OutputLocks::default(),
            connect: Box::new(connect),
            root,
        }
    }

    pub(super) fn partitioned(mut self) -> Self {
        self.partition = vec!["id".to_owned()];
        self
    }

    pub(super) fn emptied_by(mut self, delete_rows: fn(&Self)) -> Self {
        self.delete_rows = Some(delete_rows);
        self
    }

    pub(super) fn root(&self) -> &Path {
        self.root.path()
    }

    /// An instance that shares no state with `self.connector`, as in another process.
    pub(super) fn reconnect(&self) -> Connector {
        (self.connect)(self.root())
    }

    /// Writes one row per ID, up to but not including phase one.
    pub(super) fn stage(
        &self,
        connector: &Connector,
        ids: &[i64],
    ) -> Result<BoxedStagedOutput, StorageError> {
        let (rows, run_id) = (rows(ids), Uuid::now_v7().to_string());
        let spec = self.sink_spec(&self.location, &run_id, &rows);
        stage_rows(connector, &spec, &rows)
    }

    pub(super) fn sink_spec<'a>(
        &'a self,
        location: &'a DataLocation,
        run_id: &'a str,
        rows: &RecordBatch,
    ) -> SinkSpec<'a> {
        SinkSpec {
            mode: &self.mode,
            dataset: DatasetSpec::anonymous(self.mode.clone()),
            partition: &self.partition,
            run_id,
            ..crate::sink::support::spec(self.root(), location, rows.schema())
        }
    }

    /// The fixture's location, with a suffix appended to its name.
    pub(super) fn sibling(&self, suffix: &str) -> DataLocation {
        let mut location = self.location.clone();
        location.path.push_str(suffix);
        location
    }

    /// Runs phase one. Dropping the staged output aborts the transaction.
    pub(super) fn prepare(
        &self,
        ids: &[i64],
        batch: &BatchIdentity,
    ) -> (BoxedStagedOutput, PreparedCommit) {
        let mut staged = self.stage(&self.connector, ids).unwrap();
        let prepared = staged.prepare(batch).unwrap();
        (staged, prepared)
    }

    /// Runs phase one, and leaves only what survives a crash: staged files and the journal entry.
    pub(super) fn prepare_and_crash(&self, ids: &[i64], batch: &BatchIdentity) -> PreparedCommit {
        let (mut staged, prepared) = self.prepare(ids, batch);
        staged.keep(true);
        serde_json::from_str(&serde_json::to_string(&prepared).unwrap()).unwrap()
    }

    /// Runs a whole transaction.
    pub(super) fn load(&self, ids: &[i64]) {
        let (mut staged, prepared) = self.prepare(ids, &BatchIdentity::default());
        staged.keep(true);
        assert_eq!(commit(&self.connector, &prepared), CommitOutcome::Committed);
        staged.keep(false);
    }

    pub(super) fn open(&self, location: &DataLocation) -> Result<OpenSource, StorageError> {
        let source = self.connector.source().unwrap();
        source
            .for_run(&[location])
            .as_deref()
            .unwrap_or(source)
            .read(&self.source_spec(location), &ReadOptions::default())
    }

    pub(super) fn source_spec<'a>(&'a self, location: &'a DataLocation) -> SourceSpec<'a> {
        SourceSpec::of("rows", location, Some(&self.contract), self.root())
    }

    /// The sorted IDs that a new run reads.
    pub(super) fn ids(&self) -> Vec<i64> {
        read_ids(self.open(&self.location))
    }

    /// The IDs after loading `first` and then `second`.
    pub(super) fn expected(&self, first: &[i64], second: &[i64]) -> Vec<i64> {
        if self.mode.is_incremental() {
            [first, second].concat()
        } else {
            second.to_vec()
        }
    }
}

/// Writes rows, up to but not including phase one.
pub(super) fn stage_rows(
    connector: &Connector,
    spec: &SinkSpec<'_>,
    rows: &RecordBatch,
) -> Result<BoxedStagedOutput, StorageError> {
    let mut writer = connector.write(spec)?;
    writer.write(rows)?;
    writer.finish()
}

/// The ID and the note of each row, sorted.
pub(super) fn read_rows(source: Result<OpenSource, StorageError>) -> Vec<(i64, Option<String>)> {
    let mut rows = Vec::new();
    drain::<StorageError>(source, &mut |decoded| {
        let batch = decoded.rows.batch;
        let ids = batch.column(0).as_primitive::<Int64Type>().values();
        let notes = cast(batch.column(1), &DataType::Utf8).unwrap();
        let notes = notes
            .as_string::<i32>()
            .iter()
            .map(|note| note.map(str::to_owned));
        rows.extend(ids.iter().copied().zip(notes));
        Ok(())
    })
    .unwrap();
    rows.sort_unstable();
    rows
}

/// The sorted IDs of rows that [`rows`] has created. Also checks their notes.
pub(super) fn read_ids(source: Result<OpenSource, StorageError>) -> Vec<i64> {
    let mut ids = Vec::new();
    for (id, note) in read_rows(source) {
        assert_eq!(note.as_deref(), note_of(id));
        ids.push(id);
    }
    ids
}

/// Runs phase two.
pub(super) fn commit(connector: &Connector, prepared: &PreparedCommit) -> CommitOutcome {
    let mut results = connector.sink().unwrap().commit(vec![prepared.clone()]);
    assert_eq!(results.len(), 1);
    results.remove(0).unwrap()
}

fn note_of(id: i64) -> Option<&'static str> {
    [Some(""), Some("it's \"é\",\n\\"), None][id as usize % 3]
}

pub(super) fn rows(ids: &[i64]) -> RecordBatch {
    let texts: ArrayRef = Arc::new(ids.iter().copied().map(note_of).collect::<StringArray>());
    let ids: ArrayRef = Arc::new(Int64Array::from(ids.to_vec()));
    RecordBatch::try_from_iter_with_nullable([("id", ids, true), ("note", texts, true)]).unwrap()
}
