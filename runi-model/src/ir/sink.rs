//! Sinks, their rows and their columns.

use super::{ContractBinding, DataLocation, NodeId, SourceOrigin, WriteMode};
use crate::contract::Mask;
use crate::scalar::Duration;
use serde::{Deserialize, Serialize};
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
    #[serde(flatten)]
    pub mode: WriteMode,
    pub contract: Option<Arc<ContractBinding>>,
    /// The columns that divide a Delta table or a directory of files into partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partition: Vec<String>,
    /// Whether each row also has the columns [`METADATA`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metadata: bool,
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

/// The columns that `metadata=true` adds to a sink: the run, the contract with its digest, and the
/// time at which the run started. Sources do not report them as drift.
pub const METADATA: [&str; 3] = ["_runi_run", "_runi_contract", "_runi_loaded_at"];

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
    /// The category of sensitive data in the column, such as `email`. Keyed masks use a separate
    /// key per category, so that hashes cannot be compared across categories. `None` if the data is
    /// not sensitive.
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
