//! What a run intends to store in a dataset.

use super::{
    DatasetLayout, DeletePolicy, Fingerprint, GeneratedKeys, LoadId, StepDatasets, StoredColumn,
};
use chrono::{DateTime, Utc};
use runi_model::contract::MaskedLabels;
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of a dataset, and who writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetOwner {
    pub name: String,
    pub workspace: String,
    pub herd: Option<String>,
}

/// How the user resolves differences between a scenario and the stored state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// A difference that is not a safe migration is an error.
    #[default]
    Strict,
    /// `--adopt`: keeps the rows, and records that they match the scenario.
    Adopt,
    /// `--full-refresh`: deletes all rows and checkpoints in the same commit.
    FullRefresh,
    /// Only reads the state, as a status report does. No difference is an error, and none is
    /// resolved: a load is planned as with [`Resolution::Strict`].
    Inspect,
}

/// One sink of one run, in the terms of [`DatasetState`](super::DatasetState).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DatasetSpec {
    pub owner: DatasetOwner,
    /// The slug of the scenario, for suggested commands.
    pub scenario: String,
    /// Identifies the workspace, the environment and the scenario.
    pub writer: String,
    /// The stored writer whose loads this one takes over with `--adopt`; see
    /// [`StoredDataset::former_writer`](super::StoredDataset::former_writer).
    pub former_writer: Option<String>,
    /// The IDs of the writers that no longer write to the dataset, as `--adopt` confirms; see
    /// [`DatasetState::removed_writers`](super::DatasetState::removed_writers).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_writers: Vec<String>,
    /// Whether the rows of unknown writers are those of other scenarios: `allow_new_writer=true`.
    pub allows_new_writer: bool,
    /// The slugs of all scenarios in the workspace, if they are known. Only planning needs them.
    #[serde(skip)]
    pub scenarios: Option<Arc<BTreeSet<String>>>,
    /// The digest of the scenario and its contracts, before an interval is bound.
    pub code: Fingerprint,
    /// As [`DatasetSpec::code`], but without the values of variables.
    pub definition: Fingerprint,
    /// The [`WriterState::code_version`](super::WriterState::code_version) of each writer of the datasets that
    /// the scenario reads. Empty if there are none, or they are unknown.
    pub upstream_code: BTreeSet<Fingerprint>,
    /// The materialized steps that the scenario reads incrementally. `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<StepDatasets>,
    /// If the sink stores a materialized step, the slug of the scenario that has the step. Only
    /// planning needs this.
    #[serde(skip)]
    pub step_of: Option<String>,
    pub layout: DatasetLayout,
    /// Only planning needs this.
    #[serde(skip)]
    pub generated_keys: GeneratedKeys,
    /// The labels that the masks of the sink and upstream masks remove, by column.
    pub masked_labels: BTreeMap<String, MaskedLabels>,
    pub mode: WriteMode,
    /// Whether the sink receives the invalid rows of its scenario.
    pub is_quarantine: bool,
    /// A key of the contract, by which the rows of one load are unique. Empty if there is none.
    pub contract_key: Vec<String>,
    /// Identifies the source columns that the key is copied from. Set only if each key that the
    /// source delivers is either written or retracted.
    pub key_origin: Option<Fingerprint>,
    /// The interval that the run loads. `None` for a replay, whose rows replace nothing.
    pub interval: Option<Interval>,
    /// The time zone of the scenario's intervals. `None` is UTC.
    pub zone: Option<Zone>,
    /// Whether each interval has its own file or table, because the location contains `${start}`.
    pub is_per_interval: bool,
    /// Whether reading the sources from the start would give other rows than resuming from the
    /// checkpoint, because the scenario has windows or reads its previous output.
    pub needs_checkpoint: bool,
    /// Identifies the rows of this load. For an interval, use
    /// [`Reconciled::load_id`](super::Reconciled::load_id).
    pub load: LoadId,
    pub deletes: DeletePolicy,
    pub resolution: Resolution,
    /// Whether the run has `--accept-gaps`, which a suggested command must then keep.
    #[serde(skip)]
    pub accepts_gaps: bool,
    /// Whether another sink of the scenario appends valid rows. Flags apply to all sinks, so a
    /// suggested command must not append a batch again.
    #[serde(skip)]
    pub has_other_appends: bool,
    /// Set if the rows are not a load, but the stored rows of this
    /// [`data_version`](super::DatasetState::data_version) with other values in some columns. The
    /// mode is then an overwrite, and the rows bring their own [`LOAD_COLUMN`](super::LOAD_COLUMN).
    pub rewrites: Option<Fingerprint>,
    /// Whether an anonymous sink writes back the rows that an erasure has left. Only planning needs
    /// this.
    #[serde(skip)]
    pub is_erasure: bool,
    /// A time before the load has written its first file.
    #[serde(default)]
    pub started_at: DateTime<Utc>,
}

impl DatasetSpec {
    /// The masked columns of the layout, each with the labels that its mask removes. A column that
    /// is stored under a former name has those of all masks, so that it is never without a label.
    #[must_use]
    pub fn masked_columns(&self) -> Vec<StoredColumn> {
        let with_labels = |column: &StoredColumn| StoredColumn {
            labels: match self.masked_labels.get(&column.name) {
                Some(masked) => masked.labels.clone(),
                None => self
                    .masked_labels
                    .values()
                    .flat_map(|masked| masked.labels.iter().cloned())
                    .collect(),
            },
            ..column.clone()
        };

        let columns = self.layout.columns.iter();
        columns
            .filter(|column| column.mask.is_some())
            .map(with_labels)
            .collect()
    }

    /// A spec for a sink without a scenario, whose layout is unknown.
    #[must_use]
    pub fn anonymous(mode: WriteMode) -> Self {
        Self {
            owner: DatasetOwner::default(),
            scenario: String::new(),
            writer: String::new(),
            former_writer: None,
            retired_writers: Vec::new(),
            allows_new_writer: false,
            scenarios: None,
            code: Fingerprint::default(),
            definition: Fingerprint::default(),
            upstream_code: BTreeSet::new(),
            steps: None,
            step_of: None,
            layout: DatasetLayout::default(),
            generated_keys: GeneratedKeys::default(),
            masked_labels: BTreeMap::new(),
            mode,
            is_quarantine: false,
            contract_key: Vec::new(),
            key_origin: None,
            interval: None,
            zone: None,
            is_per_interval: false,
            needs_checkpoint: false,
            load: LoadId::random(),
            deletes: DeletePolicy::UNRESTRICTED,
            resolution: Resolution::Strict,
            accepts_gaps: false,
            has_other_appends: false,
            rewrites: None,
            is_erasure: false,
            started_at: Utc::now(),
        }
    }

    /// Whether no scenario owns the output. An anonymous file is written without state.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.writer.is_empty()
    }

    /// Whether rows of earlier loads survive this one.
    #[must_use]
    pub fn keeps_rows(&self) -> bool {
        self.is_per_interval
            || self.mode.is_incremental() && self.resolution != Resolution::FullRefresh
    }

    /// Whether a table must store [`DatasetSpec::load`] in the column
    /// [`LOAD_COLUMN`](super::LOAD_COLUMN), so that the rows of an interval can still be found
    /// after other tools have rewritten them.
    #[must_use]
    pub fn tags_interval_rows(&self) -> bool {
        let needs_tags = match &self.mode {
            // Other writers may also append to the table of a single interval.
            WriteMode::Append => true,
            WriteMode::Replace { by, .. } => {
                !by.is_empty() && self.layout.key.is_empty() && !self.is_per_interval
            }
            WriteMode::History { .. } => false,
        };
        needs_tags && self.interval.is_some()
    }

    /// Whether the load must find the earlier rows of its interval even if its writer was renamed.
    #[must_use]
    pub fn owns_interval_rows(&self) -> bool {
        self.tags_interval_rows() && !self.is_quarantine && !self.allows_new_writer
    }

    /// Whether the load upserts by a key, and so keeps each earlier row whose key it lacks.
    #[must_use]
    pub fn upserts_without_interval(&self) -> bool {
        matches!(self.mode, WriteMode::Replace { .. })
            && self.mode.is_incremental()
            && !self.layout.key.is_empty()
            && self.interval.is_none()
    }

    pub(super) fn adopts(&self) -> bool {
        self.resolution == Resolution::Adopt
    }

    /// Whether the workspace has a scenario with this slug. `None` if that is unknown.
    pub(super) fn has_scenario(&self, slug: &str) -> Option<bool> {
        self.scenarios.as_ref().map(|slugs| slugs.contains(slug))
    }

    /// Whether a writer whose loads are in doubt may start over, on top of the stored rows.
    pub(super) fn can_reload(&self) -> bool {
        self.is_idempotent() && !self.needs_checkpoint
    }

    /// Whether the scenario could add or count rows a second time if no state records them.
    pub(super) fn could_duplicate_unknown_rows(&self) -> bool {
        (self.mode == WriteMode::Append || self.needs_checkpoint) && !self.is_anonymous()
    }

    /// Whether the sink appends its rows even if they may duplicate those of earlier loads.
    pub(super) fn tolerates_duplicates(&self) -> bool {
        self.mode == WriteMode::Append && (self.is_quarantine || self.is_anonymous())
    }

    /// The columns by which the writer's rows are unique after this load. Empty if there are none.
    pub(super) fn unique_key(&self) -> &[String] {
        if self.layout.key.is_empty() && !self.mode.is_incremental() {
            &self.contract_key
        } else {
            &self.layout.key
        }
    }

    /// Whether a load replaces the rows with its keys, even if they are newer.
    pub(super) fn last_write_wins(&self) -> bool {
        self.mode.is_unordered_replace() && !self.layout.key.is_empty() && !self.is_per_interval
    }

    /// Whether loading the same input twice leaves the same rows.
    pub(super) fn is_idempotent(&self) -> bool {
        self.mode != WriteMode::Append || self.interval.is_some()
    }
}
