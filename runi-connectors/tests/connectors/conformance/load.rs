//! A load of a scenario, which commits a state with its rows.

use super::fixture::{Fixture, commit, rows, stage_rows};
use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use arrow::datatypes::{Field, Schema};
use runi_io::StorageError;
use runi_io::connector::StateTarget;
use runi_io::dataset::{
    DatasetLayout, DatasetOwner, DatasetSpec, DeletePolicy, Fingerprint, LOAD_COLUMN, LoadId,
    StoredColumn, StoredDataset, WriterState,
};
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, CommitOutcome, PreparedCommit, SinkSpec};
use runi_model::ir::{DataLocation, WriteMode};
use runi_model::record::{BatchRecord, RowChanges};
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

const WRITER: &str = "shop/dev/load";

/// Appended to the path of a fixture if each interval has its own output.
const PER_INTERVAL: &str = "_${start}";

#[derive(Clone)]
pub(super) struct Load<'a> {
    fixture: &'a Fixture,
    ids: Vec<i64>,
    pub(super) dataset: DatasetSpec,
    pub(super) batch: BatchIdentity,
    /// The value of `_runi_load`, if the rows have this column.
    pub(super) tag: Option<i64>,
}

impl Fixture {
    /// A load of one row per ID. Loads with the same `inputs` are the same batch.
    pub(super) fn load_of(&self, inputs: &str, ids: &[i64]) -> Load<'_> {
        let column = |name: &str, ty| StoredColumn {
            name: name.to_owned(),
            former_names: Vec::new(),
            ty,
            labels: BTreeSet::new(),
            mask: None,
            mask_key: None,
            upstream_masks: None,
            schemes: BTreeSet::new(),
            origins: BTreeSet::new(),
        };
        let dataset = DatasetSpec {
            owner: DatasetOwner {
                name: "out".to_owned(),
                workspace: "shop".to_owned(),
                herd: None,
            },
            scenario: "load".to_owned(),
            writer: WRITER.to_owned(),
            layout: DatasetLayout {
                columns: vec![
                    column("id", DataType::Int64),
                    column("note", DataType::String),
                ],
                partition: self.partition.clone(),
                ..DatasetLayout::default()
            },
            deletes: DeletePolicy {
                allows_empty: false,
                allows_overlap: false,
                protects_intervals: false,
            },
            ..DatasetSpec::anonymous(self.mode.clone())
        };
        let batch = BatchIdentity {
            identity: Some(BatchRecord {
                inputs: inputs.to_owned(),
                contents: inputs.to_owned(),
                scenario: String::new(),
            }),
            input_versions: Some(Fingerprint::of([inputs]).into()),
            ..BatchIdentity::default()
        };

        let load = Load {
            fixture: self,
            ids: ids.to_vec(),
            dataset,
            batch,
            tag: None,
        };
        load.with_code("first")
    }

    /// What a new process finds.
    pub(super) fn stored(&self) -> StoredDataset {
        self.stored_at(&self.location)
    }

    /// As [`Fixture::stored`], for loads with [`Load::with_own_output`].
    pub(super) fn stored_intervals(&self) -> StoredDataset {
        self.stored_at(&self.sibling(PER_INTERVAL))
    }

    pub(super) fn count_rows(&self) -> u64 {
        let target = StateTarget {
            root: self.root(),
            location: &self.location,
        };
        self.connector.state().unwrap().count_rows(&target).unwrap()
    }

    fn stored_at(&self, location: &DataLocation) -> StoredDataset {
        let target = StateTarget {
            root: self.root(),
            location,
        };
        self.reconnect().state().unwrap().load(&target).unwrap()
    }
}

impl Load<'_> {
    pub(super) fn with_code(mut self, code: &str) -> Self {
        self.dataset.code = Fingerprint::of([code]);
        self.batch.identity.as_mut().unwrap().scenario = code.to_owned();
        self
    }

    pub(super) fn during(mut self, interval: &str) -> Self {
        self.dataset.interval = Some(interval.parse().unwrap());
        self
    }

    /// Gives the interval its own file or table.
    pub(super) fn with_own_output(mut self) -> Self {
        self.dataset.is_per_interval = true;
        self
    }

    pub(super) fn with_mode(mut self, mode: WriteMode) -> Self {
        self.dataset.mode = mode;
        self
    }

    /// Upserts the rows by this column.
    pub(super) fn with_key(mut self, column: &str) -> Self {
        self.dataset.layout.key = vec![column.to_owned()];
        self.with_mode(replace_by(column))
    }

    /// Where the rows go.
    pub(super) fn location(&self) -> DataLocation {
        let mut location = self.dataset_location();
        if let Some(interval) = self.dataset.interval {
            location.path = interval.in_path(&location.path);
        }
        location
    }

    /// Writes the rows, up to but not including phase one. All loads of a fixture share their
    /// locks, as the intervals of one backfill do.
    pub(super) fn stage(&self) -> Result<BoxedStagedOutput, StorageError> {
        let fixture = self.fixture;
        let mut dataset = DatasetSpec {
            load: LoadId::random(),
            ..self.dataset.clone()
        };
        // The connector must report a conflict by itself, because the state may have changed since.
        let template = self.dataset_location();
        if let Ok(reconciled) = fixture.stored_at(&template).reconcile(&dataset) {
            dataset.load = reconciled.load_id(&dataset);
        }

        let (location, rows, run_id) = (self.location(), self.rows(), Uuid::now_v7().to_string());
        let spec = SinkSpec {
            mode: &self.dataset.mode,
            key_is_unique: !dataset.layout.key.is_empty(),
            path_template: dataset.is_per_interval.then_some(template.path),
            dataset,
            output_locks: fixture.output_locks.clone(),
            ..fixture.sink_spec(&location, &run_id, &rows)
        };
        stage_rows(&fixture.connector, &spec, &rows)
    }

    /// Runs phase one, and decides to commit. Returns the journal entry as recovery reads it.
    pub(super) fn prepare(&self) -> Result<(BoxedStagedOutput, PreparedCommit), StorageError> {
        let mut staged = self.stage()?;
        let journal = serde_json::to_string(&staged.prepare(&self.batch)?).unwrap();
        staged.keep(true);
        Ok((staged, serde_json::from_str(&journal).unwrap()))
    }

    /// Runs phase one, and leaves only what survives a crash.
    pub(super) fn prepare_and_crash(&self) -> PreparedCommit {
        self.prepare().unwrap().1
    }

    /// Runs a whole transaction, whatever its outcome.
    pub(super) fn try_run(&self) -> Result<(CommitOutcome, RowChanges), StorageError> {
        let (mut staged, prepared) = self.prepare()?;
        let changes = staged.changes();
        let outcome = commit(&self.fixture.connector, &prepared);
        staged.keep(false);
        Ok((outcome, changes))
    }

    /// Runs a transaction that must commit, and returns the rows inserted, updated and deleted.
    #[track_caller]
    pub(super) fn run(&self) -> [u64; 3] {
        let (outcome, changes) = self.try_run().unwrap();
        assert_eq!(outcome, CommitOutcome::Committed);
        [changes.inserted, changes.updated, changes.deleted]
    }

    /// Asserts that the load fails without a change, and returns the code of its error.
    #[track_caller]
    pub(super) fn rejection(&self) -> &'static str {
        let fixture = self.fixture;
        let before = (fixture.ids(), fixture.stored().state);
        let error = self.try_run().unwrap_err();
        assert_eq!((fixture.ids(), fixture.stored().state), before, "{error}");
        error.code()
    }

    fn dataset_location(&self) -> DataLocation {
        if self.dataset.is_per_interval {
            self.fixture.sibling(PER_INTERVAL)
        } else {
            self.fixture.location.clone()
        }
    }

    fn rows(&self) -> RecordBatch {
        let rows = rows(&self.ids);
        if let Some(tag) = self.tag {
            let tags: ArrayRef = Arc::new(Int64Array::from_value(tag, self.ids.len()));
            let columns = [
                ("id", Arc::clone(rows.column(0))),
                ("note", Arc::clone(rows.column(1))),
                (LOAD_COLUMN, tags),
            ];
            return RecordBatch::try_from_iter(columns).unwrap();
        }
        if self.dataset.layout.key.is_empty() {
            return rows;
        }

        // A key must not be null.
        let schema = rows.schema();
        let fields: Vec<Field> = vec![
            schema.field(0).clone().with_nullable(false),
            schema.field(1).clone(),
        ];
        RecordBatch::try_new(Arc::new(Schema::new(fields)), rows.columns().to_vec()).unwrap()
    }
}

/// Replaces the rows that have the value of a new row in this column.
pub(super) fn replace_by(column: &str) -> WriteMode {
    WriteMode::Replace {
        by: vec![column.to_owned()],
        delete: None,
        order: None,
    }
}

/// What the loads of [`Fixture::load_of`] have recorded.
#[track_caller]
pub(super) fn writer(stored: StoredDataset) -> WriterState {
    stored.state.unwrap().writers.remove(WRITER).unwrap()
}

/// The recorded intervals, in order.
#[track_caller]
pub(super) fn intervals(stored: StoredDataset) -> Vec<String> {
    let loads = writer(stored).intervals;
    loads.keys().map(ToString::to_string).collect()
}
