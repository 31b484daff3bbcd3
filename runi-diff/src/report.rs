//! The result of a comparison.

use super::change::ChangedItem;
use super::finding::{DiffFinding, FindingDecision};
use runi_model::compatibility::rules::P001;
use runi_model::compatibility::{CompatibilityRule, RuleLevel, VersionBump};
use runi_model::contract::Contract;
use runi_model::data_diff::DataDiff;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::history::OLD_VERSION_BROKEN;
use runi_model::scalar::SemanticVersion;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Describes one of the two sides.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct SideInfo {
    /// The display name: `merge-base with main`, `v1.2.0`, `working copy`, `index`, or a path.
    pub name: String,
    /// The full commit id, if the side is a commit.
    pub commit: Option<String>,
}

/// How an item differs between the two versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ItemStatus {
    Added,
    Removed,
    Changed,
    /// Only the path of its file changed.
    Moved,
}

/// A changed contract, scenario or step.
#[derive(Debug, Clone, PartialEq)]
pub struct ItemDiff {
    pub item: ChangedItem,
    pub status: ItemStatus,
    pub path_before: Option<String>,
    pub path_after: Option<String>,
    /// The old `@version`, if the item is a contract that has one.
    pub version_before: Option<SemanticVersion>,
    pub version_after: Option<SemanticVersion>,
    pub contract_before: Option<Arc<Contract>>,
    pub contract_after: Option<Arc<Contract>>,
    /// The version bump that the findings require.
    pub bump: VersionBump,
    /// Sorted by decision, denied ones first.
    pub findings: Vec<DiffFinding>,
}

/// Differences between a source's actual columns and its contract. Reported under the rule `P001`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveDrift {
    pub contract: String,
    pub scenario: String,
    pub source: String,
    /// Path or address of the data.
    pub location: String,
    /// The file of the scenario.
    pub path: String,
    /// The line of the source, from 1.
    pub line: u32,
    /// One phrase for each difference.
    pub differences: Vec<String>,
    /// Whether the contract's `@drift` policy allows all of them.
    pub is_allowed: bool,
    /// The level of the rule in this workspace.
    pub level: RuleLevel,
}

impl LiveDrift {
    pub const RULE: &'static CompatibilityRule = &P001;

    /// The decision for this drift: allowed if the contract's `@drift` policy permits it, and
    /// otherwise set by the rule's level.
    #[must_use]
    pub fn decision(&self) -> FindingDecision {
        match self.level {
            _ if self.is_allowed => FindingDecision::Allowed,
            RuleLevel::Allow => FindingDecision::Allowed,
            RuleLevel::Warn => FindingDecision::Warned,
            RuleLevel::Deny => FindingDecision::Denied,
        }
    }

    /// Describes the drift in one sentence without a full stop.
    #[must_use]
    pub fn message(&self) -> String {
        let differences = self.differences.join("; ");
        format!(
            "the source `{}` (`{}`) does not match `{}`: {differences}",
            self.source, self.location, self.contract
        )
    }
}

/// The difference between two versions of a workspace.
#[derive(Debug, Clone, Default)]
pub struct WorkspaceDiff {
    pub base: SideInfo,
    pub head: SideInfo,
    /// Sorted by kind, then by name.
    pub items: Vec<ItemDiff>,
    /// Schema drift of sources, populated by [`add_live_drift`](crate::add_live_drift).
    pub drift: Vec<LiveDrift>,
    /// The differences in rows, if both versions were run.
    pub data: Option<DataDiff>,
    /// Data that could not be checked, one sentence each: a source without data, an unreadable
    /// file.
    pub unchecked: Vec<String>,
    /// Files that could not be compared because they do not compile, and warnings about the
    /// comparison itself.
    pub problems: Vec<Diagnostic>,
    /// Errors that only the new version has, in files that were compared. At most one per file.
    pub errors: Vec<Diagnostic>,
    /// The old texts of all files that findings and problems refer to, by path.
    pub sources_before: BTreeMap<String, Arc<str>>,
    pub sources_after: BTreeMap<String, Arc<str>>,
}

impl WorkspaceDiff {
    pub fn findings(&self) -> impl Iterator<Item = &DiffFinding> {
        self.items.iter().flat_map(|item| &item.findings)
    }

    /// The decisions on all findings and all drift.
    pub fn decisions(&self) -> impl Iterator<Item = FindingDecision> {
        self.findings()
            .map(|finding| finding.decision.clone())
            .chain(self.drift.iter().map(LiveDrift::decision))
    }

    /// Whether the command fails: a change or source drift is denied, too many rows differ, or the new
    /// side does not compile.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        let has_errors = !self.errors.is_empty() || self.problems.iter().any(Diagnostic::is_error);
        has_errors
            || self.data.as_ref().is_some_and(DataDiff::is_denied)
            || self
                .decisions()
                .any(|decision| decision == FindingDecision::Denied)
    }

    /// The errors, and then everything that could not be compared.
    #[must_use]
    pub fn all_problems(&self) -> Vec<Diagnostic> {
        self.errors.iter().chain(&self.problems).cloned().collect()
    }

    /// The files that could not be compared because one of the versions has an error in them.
    #[must_use]
    pub fn uncompared(&self) -> BTreeSet<&str> {
        let problems = self
            .problems
            .iter()
            .filter(|problem| problem.is_error() || problem.code == OLD_VERSION_BROKEN.id);
        problems.map(|problem| problem.span.path.as_str()).collect()
    }

    /// Whether there is any semantic change. Moved and reformatted files do not count.
    #[must_use]
    pub fn differs(&self) -> bool {
        self.findings().next().is_some() || !self.drift.is_empty()
    }
}
