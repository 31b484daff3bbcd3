//! Erases the `Prepared` type of a sink, so that one journal can hold the outputs of all
//! connectors.

use super::SinkSpec;
use super::batch::BatchIdentity;
use super::parts::{PartMessage, PartWriter, TaskResources};
use super::transactional::{
    BoxedStagedOutput, CommitOutcome, LocalEffect, OutputSummary, SinkWriter, StagedOutput,
    TransactionalSink,
};
use crate::error::StorageError;
use crate::payload::Payload;
use arrow::array::RecordBatch;
use runi_model::record::RowChanges;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;

/// A [`TransactionalSink`] whose prepared state is serialized.
pub type DynSink = dyn TransactionalSink<Prepared = PreparedCommit>;

/// The result of phase one, as it is stored in the commit journal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PreparedCommit {
    /// The name of the connector that commits it.
    pub connector: String,
    /// Whether the output is a table. Runs resume from the checkpoints of tables.
    #[serde(default)]
    pub(crate) is_table: bool,
    plan: Value,
}

fn encode(prepared: &impl Serialize) -> Result<Value, StorageError> {
    serde_json::to_value(prepared)
        .map_err(StorageError::context("cannot serialize a prepared commit"))
}

impl PreparedCommit {
    fn decode<P: DeserializeOwned>(&self) -> Result<P, StorageError> {
        P::deserialize(&self.plan).map_err(StorageError::context("cannot read a prepared commit"))
    }
}

/// Erases the type of a table change that was staged without [`TransactionalSink::begin`], such as a
/// compaction. `P` must be the `Prepared` type of the connector with this name.
pub fn journaled<P: Serialize + 'static>(
    connector: &'static str,
    inner: BoxedStagedOutput<P>,
) -> BoxedStagedOutput {
    Box::new(JournaledOutput {
        connector,
        is_table: true,
        inner,
    })
}

/// Adapts a writer or a staged output to [`PreparedCommit`].
#[derive(Debug)]
struct JournaledOutput<T> {
    connector: &'static str,
    is_table: bool,
    inner: T,
}

/// Adapts a sink to [`PreparedCommit`].
#[derive(Debug)]
pub(crate) struct Journaled<T> {
    pub(crate) connector: &'static str,
    pub(crate) inner: T,
}

impl<S: TransactionalSink> TransactionalSink for Journaled<Arc<S>> {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        Ok(Box::new(JournaledOutput {
            connector: self.connector,
            is_table: spec.location.format.is_table(),
            inner: self.inner.begin(spec)?,
        }))
    }

    fn begin_part(
        &self,
        spec: &SinkSpec<'_>,
        plan: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Box<dyn PartWriter>, StorageError> {
        self.inner.begin_part(spec, plan, resources)
    }

    fn run_task(
        &self,
        spec: &SinkSpec<'_>,
        task: &Payload,
        resources: TaskResources<'_>,
    ) -> Result<Payload, StorageError> {
        self.inner.run_task(spec, task, resources)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        match prepared.iter().map(PreparedCommit::decode).collect() {
            Ok(decoded) => self.inner.commit(decoded),
            // The outputs may share a transaction, so none is committed without the others.
            Err(error) => vec![Err(error)],
        }
    }

    fn relocate(
        &self,
        prepared: &mut PreparedCommit,
        from: &Path,
        to: &Path,
    ) -> Result<(), StorageError> {
        let mut decoded = prepared.decode()?;
        self.inner.relocate(&mut decoded, from, to)?;
        prepared.plan = encode(&decoded)?;
        Ok(())
    }

    fn local_effects(&self, prepared: &PreparedCommit) -> Option<Vec<LocalEffect>> {
        self.inner.local_effects(&prepared.decode().ok()?)
    }
}

impl<P: Serialize + 'static> SinkWriter for JournaledOutput<Box<dyn SinkWriter<P>>> {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.inner.write(batch)
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        self.inner.plan_parts()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        self.inner.add_part(part)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        Ok(Box::new(JournaledOutput {
            connector: self.connector,
            is_table: self.is_table,
            inner: self.inner.finish()?,
        }))
    }
}

impl<P: Serialize> StagedOutput for JournaledOutput<BoxedStagedOutput<P>> {
    fn summary(&self) -> OutputSummary {
        self.inner.summary()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<PreparedCommit, StorageError> {
        Ok(PreparedCommit {
            connector: self.connector.to_owned(),
            is_table: self.is_table,
            plan: encode(&self.inner.prepare(batch)?)?,
        })
    }

    fn changes(&self) -> RowChanges {
        self.inner.changes()
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.inner.verify()
    }

    fn keep(&mut self, is_needed: bool) {
        self.inner.keep(is_needed);
    }
}
