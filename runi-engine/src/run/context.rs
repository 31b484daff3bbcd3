//! Data that all stages of a run share.

use super::checkpoint::ResumePoint;
use super::datasets::Datasets;
use super::distributed::SourceRecipe;
use super::since::{NewRowFilter, OldRecords};
use super::slices::{RemoteStep, StepSlice};
use super::stream::StreamBatch;
use crate::error::EngineError;
use crate::labels::IncompleteColumn;
use crate::mask::MaskKeys;
use crate::quarantine::{QuarantineBuilder, QuarantineExamples, StageSchemes};
use arrow::datatypes::SchemaRef;
use runi_io::commit::OutputLocks;
use runi_io::connector::Connectors;
use runi_io::dataset::{InputFingerprint, Resolution};
use runi_io::redaction::SourcePrivacy;
use runi_io::source::{ReadBefore, SourceDemand, SourcePins};
use runi_model::ir::{NodeId, SourceNode};
use runi_model::sql::SqlBindings;
use runi_sql::{CompiledExpr, DataFusionEngine, EvaluationContext};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

pub(crate) struct RunContext {
    pub(crate) connectors: Connectors,
    pub(crate) run_id: String,
    pub(crate) scenario: String,
    pub(crate) datasets: Arc<Datasets>,
    /// See [`RunOptions::force`](super::RunOptions::force).
    pub(crate) is_forced: bool,
    /// See [`RunOptions::rewrites`](super::RunOptions::rewrites).
    pub(crate) rewrites: bool,
    pub(crate) resolution: Resolution,
    /// The versions of the inputs, which the datasets record. Set after the sources were opened,
    /// unless the outputs can never be fresh.
    pub(crate) input_versions: OnceLock<InputFingerprint>,
    /// The checkpoint to resume from. `None` unless a source has `since=`.
    pub(crate) start: Option<ResumePoint>,
    /// The stream batch that this run executes, if any.
    pub(crate) stream: Option<Arc<StreamBatch>>,
    pub(crate) pins: SourcePins,
    /// On an executor, what the driver has found out about each source, by name. It takes the place
    /// of `datasets` and `start`.
    pub(super) driver_sources: BTreeMap<String, SourceRecipe>,
    pub(crate) output_locks: OutputLocks,
    /// For each source, the demand for all rows and columns within its scope.
    pub(crate) scopes: BTreeMap<NodeId, SourceDemand>,
    /// See [`SourceSpec::hashes_content`](runi_io::source::SourceSpec::hashes_content).
    pub(crate) hashes_inputs: bool,
    /// See [`RunOptions::pushdown`](super::RunOptions::pushdown). Never set for a stream.
    pub(crate) pushes_down: bool,
    /// Whether the run was given executors, even if all of its trees stay on the driver.
    pub(crate) is_distributed: bool,
    pub(crate) root: PathBuf,
    pub(crate) spool_dir: PathBuf,
    pub(crate) evaluation: EvaluationContext,
    pub(crate) slices: BTreeMap<String, StepSlice>,
    pub(crate) mask_keys: MaskKeys,
    pub(crate) raw_quarantine: bool,
    pub(crate) examples: Arc<QuarantineExamples>,
    /// Whether the run is added to the run log.
    pub(crate) recorded: bool,
    /// Which cells of the source records may be shown.
    pub(crate) privacy: Arc<SourcePrivacy>,
    pub(crate) stage_schemes: Arc<StageSchemes>,
    /// Set by a signal.
    pub(crate) interrupt: Arc<AtomicBool>,
    /// Set by the first worker that fails.
    pub(crate) failed: AtomicBool,
}

impl RunContext {
    /// The files that an incremental source skips.
    pub(crate) fn read_before(&self, source: &SourceNode) -> Option<&ReadBefore> {
        self.start
            .as_ref()
            .filter(|_| source.only_new)
            .map(|start| &start.read)
    }

    /// Drops the rows of a source that earlier runs have delivered. `None` if there are none.
    pub(super) fn new_row_filter(&self, source: &str) -> Option<NewRowFilter> {
        match self.driver_sources.get(source) {
            Some(found) => Some(NewRowFilter::with_old_records(
                source,
                found.old_records.as_ref()?,
            )),
            None => self.start.as_ref()?.filter(source),
        }
    }

    pub(super) fn old_records(&self, source: &str) -> Option<OldRecords> {
        self.start.as_ref()?.old_records(source)
    }

    /// The columns that the older rows of a source's dataset lack.
    pub(super) fn incomplete_columns(&self, source: &str) -> &[IncompleteColumn] {
        match self.driver_sources.get(source) {
            Some(found) => &found.incomplete_columns,
            None => self.datasets.incomplete_columns(source),
        }
    }

    /// The slice of a step. `None` if the step runs in this process.
    pub(crate) fn remote(&self, step: &str) -> Option<RemoteStep> {
        Some(RemoteStep {
            step: step.to_owned(),
            slice: self.slices.get(step)?.clone(),
            evaluation: self.evaluation.clone(),
        })
    }

    pub(crate) fn quarantine(&self) -> QuarantineBuilder {
        QuarantineBuilder::new(&self.run_id, &self.scenario)
            .with_sources(Arc::clone(&self.privacy))
            .with_hash_schemes(Arc::clone(&self.stage_schemes))
            .with_raw_rows(self.raw_quarantine)
            .with_examples(Arc::clone(&self.examples))
    }

    pub(crate) fn compile(
        &self,
        sql: &str,
        schema: &SchemaRef,
        bindings: &SqlBindings,
    ) -> Result<CompiledExpr, EngineError> {
        Ok(DataFusionEngine::shared().compile(sql, schema, bindings, self.evaluation.clone())?)
    }

    /// Returns true if the worker should stop because another one has failed.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`] after a signal.
    pub(crate) fn should_stop(&self) -> Result<bool, EngineError> {
        if self.interrupt.load(Relaxed) {
            return Err(EngineError::Interrupted);
        }
        Ok(self.failed.load(Relaxed))
    }
}
