//! The connector traits for Delta tables, on the local disk and in object stores.

use super::cache::TableCache;
use super::compact::Compaction;
use super::log::{io_error, message};
use super::maintenance::ExistingTable;
use super::old_files::list;
use super::step::TableStep;
use super::{ACCESS, content, sink, tasks};
use crate::common::staging::{StagingArea, remote_staging};
use crate::common::state_file::{self, StateCommit, count_interval_rows, load_intervals, locate};
use crate::object::ObjectStores;
use chrono::{DateTime, Utc};
use deltalake_core::DeltaTableError;
use runi_io::StorageError;
use runi_io::connector::{
    ColumnRewrite, Connector, ContentDescriber, DeliveryGuarantee, Eraser, ErasureFilter,
    ErasureMatches, ErasureSpec, PendingCompaction, PublishedContent, RunOutput, StateStore,
    StateTarget, TableMaintenance,
};
use runi_io::dataset::{DatasetSpec, LOAD_COLUMN, RowIntegrity, StoredDataset};
use runi_io::path::{is_directory, table_directory};
use runi_io::payload::Payload;
use runi_io::redaction::without_partition_values;
use runi_io::runtime::block_on;
use runi_io::sink::{
    CommitOutcome, LocalEffect, PartWriter, SinkSpec, SinkWriter, TaskResources, TransactionalSink,
};
use runi_io::source::{
    CursorColumn, DataFile, OpenSource, ReadOptions, Source, SourceSpec, SourceStatus,
};
use runi_model::content::ContentManifest;
use runi_model::interval::Interval;
use runi_model::ir::{
    DataLocation, MetadataColumn, OBJECT_SCHEMES, StorageFormat, is_interval_template,
};
use runi_model::record::NotWritten;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) const NAME: &str = "delta";

#[derive(Debug)]
pub(crate) struct DeltaConnector {
    stores: ObjectStores,
    cache: TableCache,
}

/// A prepared commit to a Delta table.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DeltaCommit {
    Table(Box<TableStep>),
    /// The load of an interval that has its own table.
    Interval {
        state: Box<StateCommit>,
        /// `None` if only the state changes.
        table: Option<Box<TableStep>>,
    },
    /// The table already has these rows.
    Unchanged,
}

impl From<DeltaConnector> for Connector {
    fn from(inner: DeltaConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new(NAME, |location| {
            location.format == StorageFormat::Delta
                && location
                    .scheme()
                    .is_none_or(|scheme| OBJECT_SCHEMES.contains(&scheme))
        })
        .with_source(inner.clone())
        .with_state(inner.clone())
        .with_eraser(inner.clone())
        .with_maintenance(inner.clone())
        .with_describer(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for DeltaConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        super::read::open(&self.stores, &self.cache, spec, options)
    }

    fn status(
        &self,
        spec: &SourceSpec<'_>,
        _: Option<CursorColumn<'_>>,
    ) -> Result<SourceStatus, StorageError> {
        super::read::status(&self.stores, &self.cache, spec)
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        super::read::list_files(&self.stores, &self.cache, spec)
    }

    fn version(&self, spec: &SourceSpec<'_>) -> Result<Option<String>, StorageError> {
        let target = StateTarget {
            root: spec.root,
            location: spec.location,
        };
        let Some(path) = existing_path(&target)? else {
            return Ok(None);
        };

        let found = block_on(ACCESS, self.cache.load(&self.stores, &path))?;
        let found = found.map_err(|error| read_error(&target, &path, &error))?;
        Ok(found.map(|table| format!("{} {}", table.config().metadata().id(), table.version())))
    }
}

impl TransactionalSink for DeltaConnector {
    type Prepared = DeltaCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<DeltaCommit>>, StorageError> {
        if spec.location.scheme().is_some() {
            let target = Path::new(&spec.location.path);
            let staging = remote_staging(&self.stores, spec, target)?;
            return sink::open(&self.stores, &self.cache, spec, target, staging);
        }

        let target = table_directory(spec.root, &spec.location.path)?;
        let staging = StagingArea::of(&self.stores, spec, &target, &target)?;
        sink::open(&self.stores, &self.cache, spec, &target, staging)
    }

    fn begin_part(
        &self,
        spec: &SinkSpec<'_>,
        plan: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Box<dyn PartWriter>, StorageError> {
        tasks::begin_part(&self.stores, spec, plan, resources)
    }

    fn run_task(
        &self,
        spec: &SinkSpec<'_>,
        task: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Payload, StorageError> {
        tasks::run_task(&self.stores, spec, task, resources)
    }

    fn commit(&self, prepared: Vec<DeltaCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .into_iter()
            .map(|commit| match commit {
                DeltaCommit::Table(step) => self.commit_table(Some(step)),
                DeltaCommit::Interval { state, table } => {
                    state.commit(&self.stores, || self.commit_table(table))
                }
                DeltaCommit::Unchanged => self.commit_table(None),
            })
            .collect()
    }

    fn relocate(
        &self,
        prepared: &mut DeltaCommit,
        from: &Path,
        to: &Path,
    ) -> Result<(), StorageError> {
        match prepared {
            DeltaCommit::Table(step) => step.relocate(from, to),
            DeltaCommit::Interval { state, table } => {
                state.relocate(from, to);
                if let Some(step) = table {
                    step.relocate(from, to);
                }
            }
            DeltaCommit::Unchanged => {}
        }
        Ok(())
    }

    fn local_effects(&self, prepared: &DeltaCommit) -> Option<Vec<LocalEffect>> {
        Some(match prepared {
            DeltaCommit::Table(step) => vec![step.local_effect()],
            DeltaCommit::Interval { state, table } => {
                let mut effects = state.local_effects();
                effects.extend(table.as_deref().map(TableStep::local_effect));
                effects
            }
            DeltaCommit::Unchanged => Vec::new(),
        })
    }
}

impl StateStore for DeltaConnector {
    fn load(&self, target: &StateTarget<'_>) -> Result<StoredDataset, StorageError> {
        if is_interval_template(&target.location.path) {
            return load_intervals(&self.stores, target);
        }
        let Some(path) = existing_path(target)? else {
            return Ok(StoredDataset::default());
        };

        match block_on(ACCESS, self.cache.load_with_state(&self.stores, &path))? {
            Ok((_, stored)) => Ok(stored),
            Err(error) => Err(read_error(target, &path, &error)),
        }
    }

    fn load_for(
        &self,
        target: &StateTarget<'_>,
        intervals: &[Interval],
    ) -> Result<StoredDataset, StorageError> {
        if is_interval_template(&target.location.path) {
            return state_file::load_for(&self.stores, target, intervals);
        }
        self.load(target)
    }

    fn verify_rows(
        &self,
        target: &StateTarget<'_>,
        interval: Option<Interval>,
    ) -> Result<RowIntegrity, StorageError> {
        let path = interval.map(|interval| interval.in_path(&target.location.path));
        let location = target.location.with_template(path.as_deref());
        let own = StateTarget {
            root: target.root,
            location: &location,
        };
        let Some(path) = existing_path(&own)? else {
            return Ok(RowIntegrity::Emptied);
        };

        let checked = block_on(ACCESS, async {
            match self.cache.load(&self.stores, &path).await? {
                Some(found) => found.has_missing_files(&self.stores).await.map(Some),
                None => Ok(None),
            }
        })?;
        let has_missing_files = checked.map_err(|error| read_error(&own, &path, &error))?;

        Ok(match has_missing_files {
            Some(false) => RowIntegrity::Intact,
            Some(true) => RowIntegrity::Modified,
            None => RowIntegrity::Emptied,
        })
    }

    fn record_erasure(&self, target: &StateTarget<'_>) -> Result<(), StorageError> {
        state_file::record_erasure(&self.stores, target)
    }

    fn count_rows(&self, target: &StateTarget<'_>) -> Result<u64, StorageError> {
        if is_interval_template(&target.location.path) {
            return count_interval_rows(&self.stores, target);
        }
        let Some(path) = existing_path(target)? else {
            return Ok(0);
        };
        let Some(existing) =
            ExistingTable::try_open(&self.stores, target.root, &path, Arc::default())?
        else {
            return Ok(0);
        };

        let table = &existing.table;
        let found = table.wait(existing.load())?;
        let state = found.snapshot().map_err(|error| table.failed(error))?;
        table.count_rows(list(state))
    }

    fn replaced_columns(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        if is_interval_template(&target.location.path) {
            return Ok(Vec::new());
        }
        let Some(path) = existing_path(target)? else {
            return Ok(Vec::new());
        };

        let found = block_on(ACCESS, self.cache.load(&self.stores, &path))?;
        let Some(table) = found.map_err(|error| read_error(target, &path, &error))? else {
            return Ok(Vec::new());
        };

        let schema = table.config().logical_schema();
        let mut names: Vec<String> = schema.fields().map(|it| it.name().clone()).collect();
        names.retain(|name| name != LOAD_COLUMN && !MetadataColumn::is_reserved(name));
        Ok(names)
    }
}

impl Eraser for DeltaConnector {
    fn search(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        match self.find_table(spec)? {
            Some(table) => table.search(filter),
            None => Ok(ErasureMatches::default()),
        }
    }

    fn oldest_data_file(
        &self,
        spec: &ErasureSpec<'_>,
    ) -> Result<Option<DateTime<Utc>>, StorageError> {
        match self.find_table(spec)? {
            Some(table) => table.oldest_data_file(),
            None => Ok(None),
        }
    }

    fn erase(
        &self,
        spec: &ErasureSpec<'_>,
        filter: &mut dyn ErasureFilter,
    ) -> Result<ErasureMatches, StorageError> {
        match self.find_table(spec)? {
            Some(table) => table.erase(filter, spec.before_purge),
            None => Ok(ErasureMatches::default()),
        }
    }
}

impl TableMaintenance for DeltaConnector {
    fn start_compaction(
        &self,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<Box<dyn PendingCompaction>, StorageError> {
        Ok(Box::new(Compaction::start(
            self.open_table(target, interrupt)?,
        )?))
    }

    fn expire_versions(
        &self,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError> {
        self.open_table(target, interrupt)?.expire()
    }

    fn rewrite_columns(
        &self,
        target: &StateTarget<'_>,
        dataset: &DatasetSpec,
        columns: &[ColumnRewrite],
        interrupt: &Arc<AtomicBool>,
    ) -> Result<(), StorageError> {
        let table = self.open_table(target, interrupt)?;
        let rewritten = table.rewrite_columns(dataset, columns);
        rewritten.map_err(|error| table.failed(error))
    }
}

impl ContentDescriber for DeltaConnector {
    fn describe(&self, output: &RunOutput<'_>) -> Result<PublishedContent, StorageError> {
        let path = locate(output.root, &output.location.path);
        let version = block_on(ACCESS, async {
            match self.cache.load(&self.stores, &path).await? {
                Some(latest) => content::version_of_run(&latest, output).await,
                None => Ok(None),
            }
        })?;

        let table = match version.map_err(|error| content::log_error(&path, &error))? {
            Some(version) => content::describe(&self.stores, &path, Some(version))?,
            None => None,
        };
        Ok(match table {
            Some(table) => PublishedContent::Found(ContentManifest::Table(table)),
            None if output.digest.is_none() => PublishedContent::Untouched,
            None => PublishedContent::Changed,
        })
    }
}

impl DeltaConnector {
    pub(crate) fn new(stores: ObjectStores) -> Self {
        Self {
            stores,
            cache: TableCache::default(),
        }
    }

    fn commit_table(&self, step: Option<Box<TableStep>>) -> Result<CommitOutcome, StorageError> {
        match step {
            Some(step) => step.commit(&self.stores, &self.cache),
            None => Ok(CommitOutcome::NotWritten(NotWritten::Unchanged)),
        }
    }

    fn find_table(&self, spec: &ErasureSpec<'_>) -> Result<Option<ExistingTable>, StorageError> {
        let path = table_path(spec.root, spec.location);
        ExistingTable::find(&self.stores, spec.root, &path, Arc::clone(spec.interrupt))
    }

    fn open_table(
        &self,
        target: &StateTarget<'_>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<ExistingTable, StorageError> {
        let path = table_path(target.root, target.location);
        ExistingTable::open(&self.stores, target.root, &path, Arc::clone(interrupt))
    }
}

fn read_error(target: &StateTarget<'_>, path: &Path, error: &DeltaTableError) -> StorageError {
    if let Some(source) = io_error(error) {
        return StorageError::io("read", path)(source);
    }

    // The code is that of a sink's target, but sources and listings also read the state.
    let (table, why) = (&target.location.path, message(error));
    let rejected = StorageError::sink(table, why.clone());
    StorageError::External {
        code: rejected.code(),
        category: rejected.category(),
        message: without_partition_values(&format!("cannot read the table `{table}`: {why}")),
    }
}

/// The resolved directory or the URL of a table. `None` if there is no such directory.
fn existing_path(target: &StateTarget<'_>) -> Result<Option<PathBuf>, StorageError> {
    let path = table_path(target.root, target.location);
    if target.location.scheme().is_some() {
        return Ok(Some(path));
    }
    if !is_directory(&path)? {
        return Ok(None);
    }

    let resolved = path.canonicalize();
    resolved.map(Some).map_err(StorageError::io("read", &path))
}

fn table_path(root: &Path, location: &DataLocation) -> PathBuf {
    match location.scheme() {
        Some(_) => PathBuf::from(&location.path),
        None => root.join(&location.path),
    }
}
