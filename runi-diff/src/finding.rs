//! A judged change: the decision, the affected locations, and what current data shows.

use super::change::ItemChange;
use runi_model::compatibility::{RuleLevel, VersionBump};
use runi_model::probe::{ProbeMethod, ViolationSample};
use runi_model::scalar::Date;
use runi_model::sql::Influence;
use serde::Serialize;

/// The outcome of judging a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase", tag = "outcome")]
pub enum FindingDecision {
    Denied,
    Warned,
    Allowed,
    /// The change would be denied or warned about, but is approved with `@accept`.
    Accepted {
        by: String,
        because: String,
        until: Date,
    },
}

impl FindingDecision {
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Warned => "warned",
            Self::Accepted { .. } => "accepted",
            Self::Allowed => "allowed",
        }
    }
}

/// A location in a plan that a change affects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize)]
pub struct ImpactHit {
    pub scenario: String,
    /// The scenario's file, relative to the compared workspace. Starts with `../` if `package` is
    /// outside it.
    pub path: String,
    /// The line of the step, source or sink, from 1.
    pub line: u32,
    /// The step or sink that reads the column; empty for the source alone.
    pub stage: String,
    /// The column of the changed item that is read.
    pub column: String,
    /// The sink that the column's values reach.
    pub sink: Option<String>,
    /// The contract of that sink.
    pub contract: Option<String>,
    /// The sink column that contains the values.
    pub output: Option<String>,
    /// How the value was derived. `None` if the column is only used to filter rows.
    pub influence: Option<Influence>,
    /// The number of intermediate scenarios; 0 if the scenario reads the changed item directly.
    pub distance: u32,
    /// The name of the scenario's workspace, if it is not the compared one.
    pub package: Option<String>,
}

/// The result of checking a change against current data.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct DataEvidence {
    pub environment: String,
    /// Path or address of the data.
    pub location: String,
    /// Total number of rows.
    pub rows: u64,
    /// Rows that violate the new rule and that the old contract accepts.
    pub violating: u64,
    /// Rows that violate the new rule but that the old contract rejects too.
    pub already_invalid: u64,
    /// Why a run on these rows would fail, as a phrase. `None` if it would succeed.
    pub stops: Option<String>,
    /// `statistics` if file footers were enough, else `scan`.
    pub method: ProbeMethod,
    /// A few of the violating values, masked as the contract requires.
    pub samples: Vec<ViolationSample>,
}

/// A change with its decision, its downstream impact and any evidence from current data.
#[derive(Debug, Clone, PartialEq)]
pub struct DiffFinding {
    pub change: ItemChange,
    pub decision: FindingDecision,
    /// The level that applied.
    pub level: RuleLevel,
    /// The version bump that the change requires.
    pub bump: VersionBump,
    /// A one-sentence suggestion. Empty if no action is needed.
    pub help: String,
    pub impact: Vec<ImpactHit>,
    /// One entry for each data location that was checked.
    pub evidence: Vec<DataEvidence>,
    /// The tag that the change was found against, if that was an earlier version than the base.
    pub against: Option<String>,
}
