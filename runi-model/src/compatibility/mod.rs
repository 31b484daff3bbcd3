//! The rules for comparing two versions of a workspace, and the [`CompatibilitySettings`] in
//! `Runi.toml` that change their levels.
//!
//! See the [meaning of version bumps in SemVer](https://semver.org/spec/v2.0.0.html).

pub mod rules;
mod settings;

pub use settings::CompatibilitySettings;

use serde::{Deserialize, Serialize};
use std::fmt;

/// The effect of a change on consumers or on producers.
///
/// A change is compatible for consumers if they can read data that follows the new contract. It is
/// compatible for producers if they, and existing data, satisfy the new contract.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompatibilityVerdict {
    Compatible,
    /// Runi cannot tell whether it breaks anything, so it needs manual review.
    Review,
    /// Safe only for consumers that promote types, such as Avro and Parquet readers. It breaks all
    /// others.
    Widening,
    Breaking,
    /// The output of a pipeline, or existing data, no longer satisfies a contract that did not
    /// change.
    Drift,
}

impl CompatibilityVerdict {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Compatible => "compatible",
            Self::Review => "review",
            Self::Widening => "widening",
            Self::Breaking => "breaking",
            Self::Drift => "drift",
        }
    }

    #[must_use]
    pub const fn breaks(self) -> bool {
        matches!(self, Self::Widening | Self::Breaking | Self::Drift)
    }
}

impl fmt::Display for CompatibilityVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The smallest version bump that a change requires according to semantic versioning.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum VersionBump {
    #[default]
    None,
    Patch,
    Minor,
    Major,
}

impl fmt::Display for VersionBump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Patch => "patch",
            Self::Minor => "minor",
            Self::Major => "major",
        })
    }
}

/// How a break of a rule is reported. Only `Deny` makes `runi diff` fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleLevel {
    Allow,
    Warn,
    Deny,
}

impl RuleLevel {
    /// The name in `Runi.toml`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Warn => "warn",
            Self::Deny => "deny",
        }
    }
}

/// The part of a contract or scenario that a rule is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleGroup {
    /// Fields, types, nullability, enums, defaults.
    Schema,
    Semantics,
    /// Constraints, keys, references, rules, thresholds.
    Quality,
    /// Sensitivity, masks, access, owners.
    Governance,
    Service,
    Logic,
    /// Where rows come from and go to.
    Delivery,
}

/// Whether the `@compatibility` mode of a contract can switch a rule off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleScope {
    /// A break counts only if the mode protects the side that breaks.
    Compatibility,
    /// A break counts under every mode.
    Policy,
}

/// One case of a rule whose verdict depends on more than the kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleCase {
    /// The condition, such as `the field has a default`.
    pub when: &'static str,
    pub consumer: CompatibilityVerdict,
    pub producer: CompatibilityVerdict,
}

/// A kind of change that `runi diff` detects, with its verdicts and default level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompatibilityRule {
    /// A letter for the family and three digits, such as `F002`. An id is never reused.
    pub id: &'static str,
    /// For example `required-field-added`.
    pub name: &'static str,
    pub group: RuleGroup,
    /// What changed, in one line without a final period.
    pub summary: &'static str,
    /// Who is affected, why, and what to do instead. This is Markdown.
    pub explanation: &'static str,
    pub consumer: CompatibilityVerdict,
    pub producer: CompatibilityVerdict,
    /// Special cases with other verdicts.
    pub cases: &'static [RuleCase],
    /// The version bump that it requires.
    pub bump: VersionBump,
    /// The level, unless `Runi.toml` sets another one.
    pub level: RuleLevel,
    pub scope: RuleScope,
    /// How other tools grade the change, such as `buf: FIELD_NO_DELETE`.
    pub other_tools: &'static str,
}
