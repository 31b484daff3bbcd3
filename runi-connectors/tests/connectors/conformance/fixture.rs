//! An empty location of the connector under test, and the steps of a transaction on it.

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use runi_io::StorageError;
use runi_io::connector::{Connector, StateTarget, contract_of, drain};
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, CommitOutcome, PreparedCommit, SinkSpec};
use runi_io::source::{OpenSource, ReadOptions, SourceSpec};
use runi_model::ir::{DataLocation, WriteMode};
use std::path::Path;
use std::sync::Arc;
use tempfile::{TempDir, tempdir};
use uuid::Uuid;

/// A name that is unique, and valid for a table, a topic or a file.
pub(super) fn unique_name() -> String {
    format!("t{}", Uuid::now_v7().simple())
}

pub(super) struct Fixture {
    pub(super) location: DataLocation,
    pub(super) mode: WriteMode,
    pub(super) connector: Connector,
    partition: Vec<String>,
    connect: Box<dyn Fn(&Path) -> Connector>,
    root: TempDir,
}

impl Fixture {
    /// `connect` creates an instance of the connector for a workspace directory.
    pub(super) fn new(
        location: DataLocation,
        mode: WriteMode,
        connect: impl Fn(&Path) -> Connector + 'static,
    ) -> Self {
        let root = tempdir().unwrap();
        Self {
            location,
            mode,
            connector: connect(root.path()),
            partition: Vec::new(),
            connect: Box::new(connect),
            root,
        }
    }

    pub(super) fn partitioned(mut self) -> Self {
        self.partition = vec!["id".to_owned()];
        self
    }

    pub(super) fn root(&self) -> &Path {
        self.root.path()
    }

    /// An instance that shares no state with `self.connector`, as in another process.
    pub(super) fn reconnect(&self) -> Connector {
        (self.connect)(self.root())
    }

    pub(super) fn target<'a>(&'a self, writer: &'a str) -> StateTarget<'a> {
        StateTarget {
            root: self.root(),
            location: &self.location,
            writer_id: writer,
        }
    }

    /// Writes one row per ID, up to but not including phase one.
    pub(super) fn stage(
        &self,
        connector: &Connector,
        ids: &[i64],
    ) -> Result<BoxedStagedOutput, StorageError> {
        let (rows, run_id) = (rows(ids), Uuid::now_v7().to_string());
        let mut writer = connector.write(&SinkSpec {
            mode: &self.mode,
            partition: &self.partition,
            run_id: &run_id,
            ..crate::sink::support::spec(self.root(), &self.location, rows.schema())
        })?;
        writer.write(&rows)?;
        writer.finish()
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
        assert_eq!(commit(&self.connector, &prepared), CommitOutcome::Published);
        staged.keep(false);
    }

    pub(super) fn open(&self, location: &DataLocation) -> Result<OpenSource, StorageError> {
        let contract = contract_of("Row", &rows(&[]).schema());
        let spec = SourceSpec::of("rows", location, Some(&contract), self.root());
        let source = self.connector.source().unwrap();
        source
            .for_run(&[&self.location])
            .as_deref()
            .unwrap_or(source)
            .read(&spec, &ReadOptions::default())
    }

    /// The sorted IDs that a new run reads. Also checks the other column of each row.
    pub(super) fn ids(&self) -> Vec<i64> {
        let mut ids = Vec::new();
        drain::<StorageError>(self.open(&self.location), &mut |decoded| {
            let found = decoded.rows.batch;
            let values = found.column(0).as_primitive::<Int64Type>().values();
            let texts = cast(found.column(1), &DataType::Utf8).unwrap();
            assert_eq!(&texts, rows(values).column(1));
            ids.extend_from_slice(values);
            Ok(())
        })
        .unwrap();
        ids.sort_unstable();
        ids
    }

    /// The IDs after loading `first` and then `second`.
    pub(super) fn expected(&self, first: &[i64], second: &[i64]) -> Vec<i64> {
        if self.mode.keeps_rows() {
            [first, second].concat()
        } else {
            second.to_vec()
        }
    }
}

/// Runs phase two.
pub(super) fn commit(connector: &Connector, prepared: &PreparedCommit) -> CommitOutcome {
    let mut results = connector.sink().unwrap().commit(vec![prepared.clone()]);
    assert_eq!(results.len(), 1);
    results.remove(0).unwrap()
}

fn rows(ids: &[i64]) -> RecordBatch {
    let text = |id: &i64| [Some(""), Some("it's \"é\",\n\\"), None][*id as usize % 3];
    let texts: ArrayRef = Arc::new(ids.iter().map(text).collect::<StringArray>());
    let ids: ArrayRef = Arc::new(Int64Array::from(ids.to_vec()));
    RecordBatch::try_from_iter_with_nullable([("id", ids, true), ("note", texts, true)]).unwrap()
}
