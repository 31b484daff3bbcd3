//! Everything on which the compiled pipeline depends, apart from the files of its sources.

use super::placement::TaskLayout;
use crate::error::EngineError;
use crate::labels::IncompleteColumn;
use crate::quarantine::StageSchemes;
use crate::run::context::RunContext;
use crate::run::since::OldRecords;
use chrono::{DateTime, Utc};
use runi_ballista::ipc;
use runi_io::connector::OutputRedirect;
use runi_io::redaction::SourcePrivacy;
use runi_io::secret::{GivenSecret, SecretOrigin, SecretOrigins};
use runi_io::source::{OpenSource, SourceSnapshot};
use runi_io::staging::StagedBlock;
use runi_model::ir::Pipeline;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// The document of a run. It has secrets, so it only travels over mTLS, and is never stored.
#[derive(Serialize, Deserialize)]
pub(super) struct RunRecipe {
    pub(super) pipeline: Pipeline,
    pub(super) run_id: String,
    /// The start of the run, in nanoseconds since 1970.
    pub(super) clock: i64,
    /// The workspace on the driver. Executors only need it for the data files in it.
    pub(super) root: PathBuf,
    pub(super) memory_limit: usize,
    /// See [`ExecutionSettings::workers`](crate::run::execution::ExecutionSettings::workers).
    pub(super) workers: usize,
    pub(super) pushdown: bool,
    pub(super) hashes_inputs: bool,
    pub(super) recorded: bool,
    pub(super) privacy: SourcePrivacy,
    pub(super) stage_schemes: StageSchemes,
    /// The steps that the driver runs in slices.
    pub(super) sliced_steps: Vec<String>,
    /// By name.
    pub(super) sources: BTreeMap<String, SourceRecipe>,
    pub(super) layout: TaskLayout,
    pub(super) staging: String,
    /// An executor that can read this block shares the staging area.
    pub(super) probe: StagedBlock,
    pub(super) stores: BTreeMap<String, String>,
    pub(super) outputs: Option<OutputRedirect>,
    /// By reference. See [`ExecutorAccess`](super::access::ExecutorAccess).
    pub(super) secrets: BTreeMap<String, SecretValue>,
}

impl RunRecipe {
    pub(super) fn clock(&self) -> DateTime<Utc> {
        DateTime::from_timestamp_nanos(self.clock)
    }

    pub(super) fn take_secrets(&mut self) -> SecretOrigins {
        let origin = |value| match value {
            SecretValue::Test => SecretOrigin::Test,
            SecretValue::Bytes(bytes) => {
                SecretOrigin::Given(GivenSecret::new(Zeroizing::new(bytes)))
            }
        };
        let secrets = std::mem::take(&mut self.secrets).into_iter();
        secrets.map(|(name, value)| (name, origin(value))).collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum SecretValue {
    /// See [`SecretOrigin::Test`].
    Test,
    Bytes(Vec<u8>),
}

/// What the driver has found out about a source.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::run) struct SourceRecipe {
    /// As a block of [`ipc`] without batches.
    pub(super) schema: Vec<u8>,
    pub(super) rows: Option<u64>,
    pub(super) bytes: u64,
    /// `None` if its tree runs on the driver, so that executors do not open it.
    pub(in crate::run) snapshot: Option<SourceSnapshot>,
    /// The rules that the writer of its dataset has checked.
    pub(in crate::run) proven_rules: Vec<String>,
    pub(in crate::run) old_records: Option<OldRecords>,
    pub(in crate::run) incomplete_columns: Vec<IncompleteColumn>,
}

impl SourceRecipe {
    /// [`Self::proven_rules`] are only known once the source is connected.
    pub(super) fn new(
        name: &str,
        source: &OpenSource,
        is_on_executors: bool,
        context: &RunContext,
    ) -> Result<Self, EngineError> {
        let schema = ipc::encode(&source.schema, &[]);
        let splits = source.reader.as_splits().filter(|_| is_on_executors);

        Ok(Self {
            schema: schema.map_err(EngineError::context("cannot describe a source"))?,
            rows: source.rows,
            bytes: source.reader.progress().1,
            snapshot: splits.map(|splits| splits.snapshot()),
            proven_rules: Vec::new(),
            old_records: context.old_records(name),
            incomplete_columns: context.incomplete_columns(name).to_vec(),
        })
    }
}
