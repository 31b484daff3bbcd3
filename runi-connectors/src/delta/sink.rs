//! A sink that writes to a Delta table.

use super::cache::TableCache;
use super::checksum::RowChecksum;
use super::connector::DeltaCommit;
use super::data_file::{NewFile, id_for_load, later_id};
use super::row_writer::{FileSet, RowOptions, RowWriter, table_fields};
use super::tasks::{Part, PartPlan, Receipt, SharedLoad};
use super::{ACCESS, DeltaSinkTable};
use crate::common::new_keys::NewKeys;
use crate::common::parts::PartArea;
use crate::common::staging::StagingArea;
use crate::common::state_file::StateWriter;
use crate::object::ObjectStores;
use arrow::array::RecordBatch;
use runi_io::StorageError;
use runi_io::dataset::{DatasetSpec, LOAD_COLUMN};
use runi_io::digests::{TablePartition, table_digest};
use runi_io::path::remote_address;
use runi_io::runtime::on_own_thread;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, PartMessage, SinkSpec, SinkWriter,
    StagedOutput,
};
use runi_io::temp::remove;
use runi_model::ir::WriteMode;
use runi_model::record::RowChanges;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use uuid::Uuid;

/// Stages data files. Dropping it removes them.
#[derive(Debug)]
struct TableSink {
    rows: RowWriter,
    dataset: DatasetSpec,
    intervals: Option<StateWriter>,
    shared: Option<SharedLoad>,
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
    /// `None` unless executors take part in the load. They then need all of the `keys`.
    pub(super) shared: Option<SharedLoad>,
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

    let load = spec
        .dataset
        .tags_interval_rows()
        .then_some(spec.dataset.load);
    let fields = table_fields(spec, load.is_some())?;
    let mut table = DeltaSinkTable::open(stores, cache, spec, target, &fields)?;
    let intervals = match spec.path_template {
        Some(_) => StateWriter::open(stores, spec, target)?,
        None => None,
    };

    let shared = share(stores, spec, &table)?;
    table.executors = shared.as_ref().and(spec.executors.clone());

    let is_history = matches!(spec.mode, WriteMode::History { .. });
    let options = RowOptions {
        load,
        is_hashed: spec.mode.is_incremental() && !is_history && !spec.dataset.is_per_interval,
        is_distributed: shared.is_some(),
    };
    let rows = RowWriter::new(spec, table, options, staging.directory())?;

    Ok(Box::new(TableSink {
        rows,
        dataset: spec.dataset.clone(),
        intervals,
        shared,
        staging,
    }))
}

/// Lets the executors take part in the load. `None` if there are none, or they cannot reach the
/// table. A history and a merge that keeps columns stay on the driver, because one query combines
/// their new rows with the stored ones.
fn share(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
    table: &DeltaSinkTable,
) -> Result<Option<SharedLoad>, StorageError> {
    let is_history = matches!(spec.mode, WriteMode::History { .. });
    let needs_query = is_history || !table.kept_columns.is_empty();
    let Some(executors) = spec.executors.clone().filter(|_| !needs_query) else {
        return Ok(None);
    };

    let area = PartArea::create(stores, spec.root, &table.path, &*executors)?;
    Ok(area.map(|area| SharedLoad {
        executors,
        area,
        keys: Vec::new(),
    }))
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

/// The digest that a source reports for a table with exactly these files.
fn load_digest(sets: &[FileSet]) -> String {
    let files = sets.iter().flat_map(|set| &set.files);
    let partitions: Vec<TablePartition> = files
        .map(|file| file.partition.0.iter().cloned().collect())
        .collect();

    let digests = sets.iter().flat_map(|set| &set.digests);
    table_digest(digests.map(String::as_str).zip(&partitions))
}

/// Gives each set of files its own ID, and each partition one number. Sources read files in the order
/// of their names, which is then that of the rows.
fn name_files(sets: Vec<FileSet>, first_id: Uuid) -> Vec<NewFile> {
    let all = sets.iter().flat_map(|set| &set.files);
    let partitions: BTreeSet<_> = all.map(|file| file.partition.clone()).collect();
    let partitions = Vec::from_iter(partitions);

    let mut files = Vec::new();
    for (index, set) in sets.into_iter().enumerate() {
        files.extend(set.files.into_iter().map(|file| NewFile {
            id: later_id(first_id, index as u64),
            part: partitions.partition_point(|other| *other < file.partition),
            ..file
        }));
    }
    files
}

impl SinkWriter<DeltaCommit> for TableSink {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.rows.write(batch, &mut self.staging)
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        let Some(shared) = &self.shared else {
            return Ok(None);
        };

        let plan = PartPlan {
            table: self.rows.table.clone(),
            options: self.rows.options,
            area: shared.area.location().clone(),
        };
        PartMessage::new(&plan).map(Some)
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        let unplanned = || StorageError::bug("cannot add a part", "the sink has planned none");
        let shared = self.shared.as_mut().ok_or_else(unplanned)?;

        // The rows that the driver has written so far precede those of the part.
        self.rows.complete_files(&mut self.staging)?;
        shared.export_keys(self.rows.keys.as_mut())?;

        let receipt: Receipt<Part> = part.connector.decode()?;
        let part = receipt.adopt(&mut shared.area, &mut self.staging)?;
        self.rows.complete.extend(part.files);
        shared.keys.extend(part.keys);
        if let Some(checksum) = &mut self.rows.checksum {
            checksum.total.sum = checksum.total.sum.wrapping_add(part.checksum);
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<BoxedStagedOutput<DeltaCommit>, StorageError> {
        self.rows.complete_files(&mut self.staging)?;
        let Self {
            rows: writer,
            dataset,
            intervals,
            shared,
            staging,
        } = *self;

        // All loads of an interval share their ID, so their files could get the same name.
        let first_id = match dataset.interval {
            Some(_) => Uuid::now_v7(),
            None => id_for_load(dataset.load),
        };
        let digest = load_digest(&writer.complete);
        let files = name_files(writer.complete, first_id);
        let rows = files.iter().map(|file| file.rows).sum();
        let bytes = files.iter().map(|file| file.bytes).sum();
        let summary = OutputSummary {
            path: writer.table.path.clone(),
            bytes,
            digest,
            rows,
        };

        Ok(Box::new(StagedTable {
            summary,
            table: writer.table,
            dataset,
            intervals,
            files,
            checksum: writer.checksum.map(|checksum| checksum.total),
            keys: writer.keys,
            changes: RowChanges::default(),
            shared,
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

        // A validation record takes the digest of the load for that of its only file.
        let mut batch = Cow::Borrowed(batch);
        if self.files.len() > 1 && batch.validations.contains_key(&self.table.sink) {
            batch.to_mut().validations.remove(&self.table.sink);
        }

        // The Parquet reader can panic on a damaged file.
        on_own_thread(ACCESS, || self.plan(&batch))?
    }

    fn verify(&self) -> Result<(), StorageError> {
        match &self.shared {
            Some(shared) => shared.area.verify(),
            None => Ok(()),
        }
    }

    fn changes(&self) -> RowChanges {
        self.changes
    }

    fn keep(&mut self, is_needed: bool) {
        self.staging.keep(is_needed);
    }
}
