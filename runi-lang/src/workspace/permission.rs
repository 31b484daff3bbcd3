//! The RBAC permissions of herd roles, each a verb and a resource.

use runi_model::diagnostics::nearest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// An unknown permission name. It displays the expected names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownPermission {
    /// Similar names, in backticks.
    suggestions: Vec<String>,
}

impl fmt::Display for UnknownPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.suggestions.as_slice() {
            [only] => f.write_str(only),
            several => write!(f, "one of {}", several.join(", ")),
        }
    }
}

impl std::error::Error for UnknownPermission {}

/// An action that a herd's role may allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Permission {
    /// Also covers scenarios, their releases and plans.
    #[serde(rename = "read:runs")]
    ReadRuns,
    #[serde(rename = "read:logs")]
    ReadLogs,
    /// Covers only secret names. Values can never be read.
    #[serde(rename = "read:secrets")]
    ReadSecrets,
    #[serde(rename = "read:catalog")]
    ReadCatalog,
    #[serde(rename = "read:metrics")]
    ReadMetrics,
    #[serde(rename = "read:cost")]
    ReadCost,
    #[serde(rename = "read:audit")]
    ReadAudit,
    #[serde(rename = "start:runs")]
    StartRuns,
    #[serde(rename = "cancel:runs")]
    CancelRuns,
    #[serde(rename = "apply:scenarios")]
    ApplyScenarios,
    #[serde(rename = "apply:herd")]
    ApplyHerd,
    #[serde(rename = "write:secrets")]
    WriteSecrets,
    #[serde(rename = "write:annotations")]
    WriteAnnotations,
    /// Quarantined rows, without their sensitive cells.
    #[serde(rename = "read:rows")]
    ReadRows,
    /// Also covers overrides.
    #[serde(rename = "approve:plans")]
    ApprovePlans,
    /// Also covers resuming.
    #[serde(rename = "pause:schedules")]
    PauseSchedules,
    /// Also covers locating the rows of a data subject.
    #[serde(rename = "erase:rows")]
    EraseRows,
    #[serde(rename = "replay:rows")]
    ReplayRows,
}

/// Named groups of permissions. Each permission belongs to exactly one.
const GROUPS: [(&str, &[Permission]); 4] = [
    ("read", Permission::READ),
    (
        "run",
        &[
            Permission::StartRuns,
            Permission::CancelRuns,
            Permission::PauseSchedules,
        ],
    ),
    (
        "approve",
        &[
            Permission::ApplyScenarios,
            Permission::ApplyHerd,
            Permission::ApprovePlans,
            Permission::ReadAudit,
            Permission::WriteAnnotations,
            Permission::ReadRows,
            Permission::ReplayRows,
            Permission::EraseRows,
        ],
    ),
    ("secrets", &[Permission::WriteSecrets]),
];

impl Permission {
    /// The permissions that every role has, unless it uses `only`.
    pub const READ: &[Self] = &[
        Self::ReadRuns,
        Self::ReadLogs,
        Self::ReadSecrets,
        Self::ReadCatalog,
        Self::ReadMetrics,
        Self::ReadCost,
    ];

    /// Every permission.
    pub fn all() -> impl Iterator<Item = Self> {
        GROUPS.into_iter().flat_map(|(_, group)| group).copied()
    }

    /// The permissions that a word such as `run` or `cancel:runs` stands for.
    ///
    /// # Errors
    /// When the name is unknown.
    pub fn named(word: &str) -> Result<&'static [Self], UnknownPermission> {
        let single = GROUPS
            .iter()
            .flat_map(|(_, group)| *group)
            .map(|one| (one.as_str(), std::slice::from_ref(one)));
        let known: Vec<(&str, &[Self])> = GROUPS.into_iter().chain(single).collect();
        if let Some((_, permissions)) = known.iter().find(|(name, _)| *name == word) {
            return Ok(permissions);
        }

        let names = || known.iter().map(|(name, _)| *name);
        let (verb, kind) = word.split_once(':').unwrap_or((word, word));
        let with = |is_like: &dyn Fn((&str, &str)) -> bool| {
            names()
                .filter(|name| name.split_once(':').is_some_and(is_like))
                .collect()
        };
        let choices: [Vec<&str>; 4] = [
            with(&|known| known.0 == verb),
            with(&|known| known.1 == kind),
            nearest(word, names()).into_iter().collect(),
            names().collect(),
        ];

        let choices = choices.iter().find(|choices| !choices.is_empty());
        let quoted: Vec<String> = choices
            .into_iter()
            .flatten()
            .map(|name| format!("`{name}`"))
            .collect();
        Err(UnknownPermission {
            suggestions: quoted,
        })
    }

    /// Whether `given` grants this permission. Any permission that acts on runs implies
    /// `read:runs`.
    #[must_use]
    pub fn is_granted_by(self, given: &BTreeSet<Self>) -> bool {
        let with_runs = [
            Self::ReadLogs,
            Self::StartRuns,
            Self::CancelRuns,
            Self::PauseSchedules,
            Self::ApplyScenarios,
            Self::ApplyHerd,
            Self::ApprovePlans,
            Self::EraseRows,
            Self::ReplayRows,
        ];
        given.contains(&self)
            || (self == Self::ReadRuns && with_runs.iter().any(|other| given.contains(other)))
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.name_and_phrase().0
    }

    /// The permission as a verb phrase for messages, such as `start runs`.
    #[must_use]
    pub fn phrase(self) -> &'static str {
        self.name_and_phrase().1
    }

    fn name_and_phrase(self) -> (&'static str, &'static str) {
        match self {
            Self::ReadRuns => ("read:runs", "see runs"),
            Self::ReadLogs => ("read:logs", "read logs"),
            Self::ReadSecrets => ("read:secrets", "list secrets"),
            Self::ReadCatalog => ("read:catalog", "read the catalog"),
            Self::ReadMetrics => ("read:metrics", "read metrics"),
            Self::ReadCost => ("read:cost", "read the cost"),
            Self::ReadAudit => ("read:audit", "read the audit log"),
            Self::StartRuns => ("start:runs", "start runs"),
            Self::CancelRuns => ("cancel:runs", "cancel runs"),
            Self::PauseSchedules => ("pause:schedules", "pause and resume schedules"),
            Self::ApplyScenarios => ("apply:scenarios", "apply scenarios"),
            Self::ApplyHerd => ("apply:herd", "change the settings"),
            Self::ApprovePlans => ("approve:plans", "approve changes"),
            Self::WriteSecrets => ("write:secrets", "change secrets"),
            Self::WriteAnnotations => ("write:annotations", "annotate datasets"),
            Self::ReadRows => ("read:rows", "see quarantined rows"),
            Self::EraseRows => ("erase:rows", "erase a data subject"),
            Self::ReplayRows => ("replay:rows", "replay quarantined rows"),
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
