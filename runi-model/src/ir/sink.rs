//! Sinks, their rows and their columns.

use super::{ContractBinding, DataLocation, NodeId, SourceOrigin, WriteMode};
use crate::contract::{Contract, Mask, MaskedLabels, PrivacyLabel};
use crate::scalar::Duration;
use crate::sql::{ColumnRef, quote_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An output of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkNode {
    /// Unique in the scenario: `name=`, else the contract's name in snake case, else the file's
    /// stem. Repeated names get `#2`.
    pub name: String,
    /// The node that it reads. Ignored for the quarantine, which receives the invalid rows of all
    /// stages.
    pub input: NodeId,
    pub route: RowRoute,
    /// The compression `auto` follows the extension of the path.
    pub location: DataLocation,
    /// The path before [`Pipeline::during`](super::Pipeline::during) replaced its `${start}` and
    /// `${end}`. `None` if all intervals share the location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_template: Option<String>,
    #[serde(flatten)]
    pub mode: WriteMode,
    /// Whether a run may delete every row of the table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
    /// Whether an interval may replace rows that other intervals have loaded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_overlap: bool,
    /// Whether a row is applied even if the sink cannot rule out a newer change of its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_late: bool,
    /// Whether an append may start beside a stored writer that could be its earlier name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_new_writer: bool,
    /// The columns of its dataset that are derived from masked columns of other sinks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upstream_masks: BTreeMap<String, MaskedLabels>,
    /// The nodes whose keys are deleted from the target unless the run writes a row for them. In a
    /// history, each delivered version that is not written ends the one before it. If there are any
    /// such nodes, [`SinkNode::mode`] has a `delete` condition, so that it accepts deletes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retractions: Vec<RetractionInput>,
    /// What can produce duplicates of the contract's key, such as ``the join in step `Enrich` ``.
    /// If set, duplicates fail the run. `None` if the key has an explicit policy, or if only the
    /// source can deliver them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicates_from: Option<String>,
    /// The fields of sources that filters, joins and rules read on the way to the sink, so that an
    /// update of them can drop a row. Only set for a merge with `order=`, and for the sources that
    /// may have a change data feed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filter_fields: Vec<ColumnRef>,
    pub contract: Option<Arc<ContractBinding>>,
    /// Whether the compiler has derived the contract from `key=`. It then describes the rows of a
    /// run, but promises nothing about those of earlier code.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_inferred_contract: bool,
    /// The columns that divide a Delta table or a directory of files into partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partition: Vec<String>,
    /// Whether each row also has [metadata columns](SinkNode::metadata_columns).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metadata: bool,
    /// Whether the metadata columns include the row's origin, as with `[lineage] records = true`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub record_lineage: bool,
    /// Whether only the workspace asks for the metadata columns, and the sink has no `metadata=`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherits_metadata: bool,
    /// Whether a Delta table uses deletion vectors instead of rewriting files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletion_vectors: bool,
    /// How long a Delta table retains earlier versions. `None` keeps the table's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_travel: Option<Duration>,
    /// The output columns, in order: the fields of the contract, or the columns of the input.
    pub columns: Vec<SinkColumn>,
    pub origin: SourceOrigin,
}

impl SinkNode {
    /// Sets [`SinkNode::retractions`], and makes the write mode accept deletes.
    pub fn retract_from(&mut self, inputs: Vec<RetractionInput>) {
        if !inputs.is_empty() {
            self.mode.accept_tombstones();
        }
        self.retractions = inputs;
    }

    /// Whether a row for which `delete=` is true needs a value in this column.
    #[must_use]
    pub fn is_needed_by_deletes(&self, column: &str) -> bool {
        let mut contracts = self.contract.iter().map(|binding| &binding.contract);
        self.mode.change_columns().any(|name| name == column)
            || contracts.any(|contract| contract.is_needed_by_deletes(column))
    }

    /// Whether the sink adds tombstones to the state of its table, unless its source is CDC.
    #[must_use]
    pub fn writes_tombstones(&self) -> bool {
        matches!(self.mode, WriteMode::History { .. })
            || self.mode.order().is_some() && self.mode.delete().is_some()
    }

    /// Whether its tombstones would reveal sensitive values, and so must be encrypted.
    #[must_use]
    pub fn has_sensitive_tombstones(&self) -> bool {
        self.columns.iter().any(|column| {
            !self.stored_labels(column).is_empty()
                && self
                    .mode
                    .tombstone_columns()
                    .any(|name| name == column.name)
        })
    }

    /// The location of the whole dataset, before an interval was bound.
    #[must_use]
    pub fn dataset_location(&self) -> DataLocation {
        self.location.with_template(self.path_template.as_deref())
    }

    /// The labels of the values that it stores in a column. The compiler has proved that the
    /// contract's labels cover those of the values, and a mask removes them.
    #[must_use]
    pub fn stored_labels(&self, column: &SinkColumn) -> Vec<PrivacyLabel> {
        self.contract
            .as_ref()
            .filter(|_| column.mask.is_none())
            .and_then(|binding| {
                let contract = &binding.contract;
                Some(contract.labels_of(contract.field(&column.name)?))
            })
            .unwrap_or_default()
    }

    /// The labels that its own masks and upstream masks remove, by column.
    #[must_use]
    pub fn masked_labels(&self) -> BTreeMap<String, MaskedLabels> {
        let contract = self.contract.as_ref().map(|binding| &binding.contract);
        let mut masked = self.upstream_masks.clone();
        masked.extend(contract.into_iter().flat_map(Contract::masked_labels));
        masked
    }

    /// Whether the columns of [`WriteMode::key`] are a key of the contract, and so identify a row.
    #[must_use]
    pub fn has_unique_key(&self) -> bool {
        self.contract
            .iter()
            .flat_map(|binding| &binding.contract.keys)
            .any(|key| key.columns == self.mode.key())
    }
}

/// What the workspace declares about a sink whose output a source reads. The compiler trusts its
/// masks, but rows of earlier code may lack them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpstreamSink {
    /// The slug of its scenario.
    pub scenario: String,
    /// The path of its [`SinkNode::dataset_location`].
    pub path: String,
    /// Where it would write with another `mode=`: a file instead of a Delta table, or the reverse.
    /// Only set for a default location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alternative_path: Option<String>,
    /// Whether its contract has labels or masks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sensitive: bool,
    /// See [`SinkNode::masked_labels`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub masked_labels: BTreeMap<String, MaskedLabels>,
}

/// A node that delivers keys to a sink, before the steps that can filter their rows out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetractionInput {
    /// The name of the node.
    pub node: String,
    /// The node's names for [`WriteMode::change_columns`].
    pub columns: Vec<String>,
    /// If set, only the rows whose value in this column is within `[$start, $end)` count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_column: Option<String>,
}

impl RetractionInput {
    /// The SQL condition for the rows that count, if not all do.
    #[must_use]
    pub fn condition(&self) -> Option<String> {
        let name = quote_name(self.interval_column.as_deref()?);
        Some(format!("{name} >= $start and {name} < $end"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkColumn {
    /// The name in the input and in the output.
    pub name: String,
    /// The type in the output.
    #[serde(rename = "type")]
    pub ty: crate::types::DataType,
    pub nullable: bool,
    /// Applied after the unmasked row was validated.
    pub mask: Option<Mask>,
    /// The category, such as `email`, from which a keyed mask derives its key, so that hashes cannot
    /// be compared across categories. `None` without a keyed mask, even if the data is sensitive;
    /// see [`SinkNode::stored_labels`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub category: Option<String>,
}

/// The rows that a sink receives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowRoute {
    All,
    /// A row goes to the first `When` sink of its node that matches.
    When(String),
    /// The rows that matched no `When` sink.
    Otherwise,
    Invalid,
}
