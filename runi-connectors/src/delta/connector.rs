//! The connector traits for Delta tables, on the local disk and in object stores.

use super::compact::Compaction;
use super::log::load;
use super::maintenance::ExistingTable;
use super::step::TableStep;
use super::{restore, sink, sink_checkpoint};
use crate::common::staging::{StagingArea, remote_staging};
use crate::local::LocalConnector;
use crate::object::{ObjectStoreConnector, ObjectStores};
use runi_io::StorageError;
use runi_io::connector::{
    CheckpointStore, Connector, DeliveryGuarantee, Eraser, ErasureFilter, ErasureMatches,
    ErasureSpec, MarkerStore, PendingCompaction, StateTarget, TableMaintenance,
};
use runi_io::path::table_directory;
use runi_io::runtime::block_on;
use runi_io::sink::{CommitOutcome, LocalEffect, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::{DataLocation, OBJECT_SCHEMES, StorageFormat};
use runi_model::record::NotWritten;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) const NAME: &str = "delta";

#[derive(Debug)]
pub(crate) struct DeltaConnector {
    pub(crate) stores: ObjectStores,
}

/// A prepared commit to a Delta table.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DeltaCommit {
    Table(Box<TableStep>),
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
        .with_checkpoints(inner.clone())
        .with_markers(inner.clone())
        .with_eraser(inner.clone())
        .with_maintenance(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for DeltaConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        super::read::open(&self.stores, spec, options)
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        super::read::list_files(&self.stores, spec)
    }

    fn version(&self, spec: &SourceSpec<'_>) -> Option<String> {
        let path = table_path(spec.root, spec.location);
        let table = block_on("cannot read a Delta table", load(&self.stores, &path))
            .ok()?
            .ok()??;
        let state = table.snapshot().ok()?;
        Some(format!("{} {}", state.metadata().id(), state.version()))
    }
}

impl TransactionalSink for DeltaConnector {
    type Prepared = DeltaCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter<DeltaCommit>>, StorageError> {
        if spec.location.scheme().is_some() {
            let target = Path::new(&spec.location.path);
            let staging = remote_staging(&self.stores, spec, target)?;
            return sink::open(&self.stores, spec, target, staging);
        }

        let target = table_directory(spec.root, &spec.location.path)?;
        let staging = StagingArea::of(&self.stores, spec, &target, &target)?;
        sink::open(&self.stores, spec, &target, staging)
    }

    fn commit(&self, prepared: Vec<DeltaCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .into_iter()
            .map(|commit| match commit {
                DeltaCommit::Table(step) => step.commit(&self.stores),
                DeltaCommit::Unchanged => Ok(CommitOutcome::NotWritten(NotWritten::Unchanged)),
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
            DeltaCommit::Table(step) => step.relocate(&self.stores, from, to),
            DeltaCommit::Unchanged => Ok(()),
        }
    }

    fn local_effects(&self, prepared: &DeltaCommit) -> Option<Vec<LocalEffect>> {
        Some(match prepared {
            DeltaCommit::Table(step) => vec![step.local_effect()],
            DeltaCommit::Unchanged => Vec::new(),
        })
    }
}

impl CheckpointStore for DeltaConnector {
    fn checkpoint(
        &self,
        target: &StateTarget<'_>,
        sink: &str,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        sink_checkpoint::stored_checkpoint(&self.stores, target, sink)
    }
}

impl MarkerStore for DeltaConnector {
    fn markers(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        self.marker_files(target).markers(target)
    }

    fn add_marker(&self, target: &StateTarget<'_>, marker: &str) -> Result<(), StorageError> {
        self.marker_files(target).add_marker(target, marker)
    }

    fn verify_markers(&self, target: &StateTarget<'_>) -> Result<(), StorageError> {
        restore::check_restores(&self.stores, target)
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
    fn delete_checkpoint(&self, target: &StateTarget<'_>, id: i64) -> Result<(), StorageError> {
        sink_checkpoint::delete_checkpoint(
            &self.stores,
            &table_path(target.root, target.location),
            target.writer_id,
            id,
        )
    }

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
}

impl DeltaConnector {
    /// Markers are empty files in the table's directory, as they are for plain files.
    fn marker_files(&self, target: &StateTarget<'_>) -> Box<dyn MarkerStore> {
        let stores = self.stores.clone();
        match target.location.scheme() {
            Some(_) => Box::new(ObjectStoreConnector { stores }),
            None => Box::new(LocalConnector { stores }),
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

fn table_path(root: &Path, location: &DataLocation) -> PathBuf {
    match location.scheme() {
        Some(_) => PathBuf::from(&location.path),
        None => root.join(&location.path),
    }
}
