//! A sink that writes to a Delta table.

use super::cache::TableCache;
use super::checksum::{RowChecksum, RunningChecksum};
use super::connector::DeltaCommit;
use super::data_file::{NewFile, id_for_load};
use super::{ACCESS, DeltaSinkTable};
use crate::common::data_files::{DataFiles, WrittenFile};
use crate::common::new_keys::{NewKeys, without_deleted};
use crate::common::staging::StagingArea;
use crate::common::state_file::StateWriter;
use crate::object::ObjectStores;
use arrow::array::{Int64Array, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use runi_formats::FileEncoding;
use runi_formats::encode::columns;
use runi_io::StorageError;
use runi_io::dataset::{DatasetSpec, LOAD_COLUMN, LoadId};
use runi_io::digests::digest;
use runi_io::path::remote_address;
use runi_io::rows::DELETED;
use runi_io::runtime::on_own_thread;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, SinkSpec, SinkWriter, StagedOutput,
};
use runi_io::temp::remove;
use runi_model::ir::{StorageFormat, WriteMode};
use runi_model::record::RowChanges;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// Stages data files. Dropping it removes them.
#[derive(Debug)]
struct TableSink {
    table: DeltaSinkTable,
    dataset: DatasetSpec,
    intervals: Option<StateWriter>,
    files: DataFiles,
    /// `None` if the table gets other rows than these, or has no checksum.
    checksum: Option<RunningChecksum>,
    /// Whether the last column of a batch marks deletes, which are not written.
    drops_deleted: bool,
    keys: Option<NewKeys>,
    staging: StagingArea,
}

#[derive(Debug)]
pub(super) struct StagedTable {
    pub(super) summary: OutputSummary,
    pub(super) table: DeltaSinkTable,
    pub(super) dataset: DatasetSpec,
    /// The state of the dataset, if each interval has its own table.
    pub(super) intervals: Option<StateWriter>,
    pub(super) files: Vec<NewFile>,
    /// The checksum of the rows in the summary, if it was computed while they were encoded.
    pub(super) checksum: Option<RowChecksum>,
    /// The keys of the new rows. `None` unless the sink upserts.
    pub(super) keys: Option<NewKeys>,
    pub(super) changes: RowChanges,
    pub(super) staging: StagingArea,
}

/// Locks a table. `target` is its directory.
pub(super) fn open(
    stores: &ObjectStores,
    cache: &TableCache,
    spec: &SinkSpec<'_>,
    target: &Path,
    mut staging: StagingArea,
) -> Result<Box<dyn SinkWriter<DeltaCommit>>, StorageError> {
    if remote_address(target).is_none() {
        check_links(target, &mut staging)?;
    }
    if spec.schema.column_with_name(LOAD_COLUMN).is_some() {
        let why = format!("the column name `{LOAD_COLUMN}` is reserved; rename or drop the column");
        return Err(StorageError::sink(spec.name, why));
    }

    let mut fields = columns::delta_fields(&spec.schema)
        .map_err(|why| StorageError::sink(spec.name, why.to_string()))?;
    fields.extend(spec.dataset.tags_interval_rows().then(load_field));
    let table = DeltaSinkTable::open(stores, cache, spec, target, &fields)?;
    let keys = NewKeys::new(spec, &fields, staging.directory())?;
    let intervals = match spec.path_template {
        Some(_) => StateWriter::open(stores, spec, target)?,
        None => None,
    };

    // In history mode, a delete ends a version, so it is staged with the other rows.
    let is_history = matches!(spec.mode, WriteMode::History { .. });
    let ends: Option<FieldRef> = (is_history && spec.mode.delete().is_some())
        .then(|| Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    let drops_deleted = spec.mode.delete().is_some() && ends.is_none();
    let partitioned_by = if is_history { &[] } else { spec.partition };
    if ends.is_some() {
        // A delete may have nothing but its key and its time.
        for field in &mut fields {
            *field = Arc::new(field.as_ref().clone().with_nullable(true));
        }
    }

    let is_hashed = spec.mode.is_incremental() && !is_history && !spec.dataset.is_per_interval;
    let checksum = is_hashed.then(|| RunningChecksum::new(&table, fields.clone()));
    let files = DataFiles::new(
        spec.name,
        target,
        fields.into_iter().chain(ends).collect(),
        partitioned_by,
        FileEncoding::plain(StorageFormat::parquet()),
    );

    Ok(Box::new(TableSink {
        table,
        dataset: spec.dataset.clone(),
        intervals,
        files,
        checksum,
        drops_deleted,
        keys,
        staging,
    }))
}

/// The column [`LOAD_COLUMN`].
pub(super) fn load_field() -> FieldRef {
    Arc::new(Field::new(LOAD_COLUMN, DataType::Int64, true))
}

fn with_load_column(batch: &RecordBatch, load: LoadId) -> Result<RecordBatch, StorageError> {
    let mut fields = batch.schema_ref().fields().to_vec();
    let mut columns = batch.columns().to_vec();
    fields.push(load_field());
    columns.push(Arc::new(Int64Array::from_value(load.0, batch.num_rows())));

    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
        .map_err(StorageError::context("cannot add the load ID to the rows"))
}

/// Checks that the file system supports hard links, which make commits atomic. Otherwise the
/// failure would only show after other outputs were committed.
fn check_links(target: &Path, staging: &mut StagingArea) -> Result<(), StorageError> {
    let ((file, _), (link, _)) = (staging.create()?, staging.create()?);
    remove(&link)?;
    std::fs::hard_link(&file, &link).map_err(StorageError::io(
        "create a hard link, which a Delta table needs, in",
        target,
    ))?;
    remove(&link)?;
    remove(&file)?;
    Ok(())
}

/// Numbers the files that a sink has written at once.
pub(super) fn new_files(files: Vec<WrittenFile>, id: Uuid) -> Vec<NewFile> {
    files
        .into_iter()
        .enumerate()
        .map(|(part, file)| {
            NewFile::new(
                (id, part),
                file.partition,
                file.rows,
                file.bytes,
                file.staged,
            )
        })
        .collect()
}

impl SinkWriter<DeltaCommit> for TableSink {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        if let Some(keys) = &mut self.keys {
            keys.add(batch)?;
        }

        let mut rows = if self.drops_deleted {
            without_deleted(batch)?
        } else {
            batch.clone()
        };
        if self.dataset.tags_interval_rows() {
            rows = with_load_column(&rows, self.dataset.load)?;
        }

        self.files.write(&rows, &mut self.staging)?;
        match &mut self.checksum {
            Some(checksum) => checksum.add(&self.table, &rows),
            None => Ok(()),
        }
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<DeltaCommit>, StorageError> {
        let Self {
            table,
            dataset,
            intervals,
            files,
            checksum,
            keys,
            mut staging,
            ..
        } = *self;
        let files = files.finish(&mut staging)?;
        let digest = match files
            .iter()
            .map(|file| file.digest.as_str())
            .collect::<Vec<_>>()
            .as_slice()
        {
            [one] => (*one).to_owned(),
            several => digest(blake3::hash(several.join("\n").as_bytes())),
        };

        // All loads of an interval share their ID, so their files could get the same name.
        let id = match dataset.interval {
            Some(_) => Uuid::now_v7(),
            None => id_for_load(dataset.load),
        };
        let files = new_files(files, id);
        let rows = files.iter().map(|file| file.rows).sum();
        let bytes = files.iter().map(|file| file.bytes).sum();
        let summary = OutputSummary {
            path: table.path.clone(),
            bytes,
            digest,
            rows,
        };

        Ok(Box::new(StagedTable {
            summary,
            table,
            dataset,
            intervals,
            files,
            checksum: checksum.map(|checksum| checksum.total),
            keys,
            changes: RowChanges::default(),
            staging,
        }))
    }
}

impl StagedOutput<DeltaCommit> for StagedTable {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<DeltaCommit, StorageError> {
        self.staging.prepare()?;
        // The Parquet reader can panic on a damaged file.
        on_own_thread(ACCESS, || self.plan(batch))?
    }

    fn changes(&self) -> RowChanges {
        self.changes
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
