//! Turns changes into decisions, based on `@compatibility`, rule levels, `@accept`, expired
//! deprecations and versions.
//!
//! A change is denied when its rule has the level `deny` and it breaks a side (consumers or
//! producers) that the *old* contract protects. Loosening `@compatibility` or the levels in
//! `Runi.toml` therefore only takes effect for later changes. An `@accept` in the new contract
//! allows a breaking change until its expiry date, if an owner of the file approved it. The caller
//! passes today's date; this module never reads the clock.

mod accept;
mod expiry;
mod help;

pub(crate) use help::remove_data_advice;

use super::change::{ChangedItem, ItemChange, ItemKind};
use super::contract::{LocatedContract, MakeEngine, compare_located};
use super::finding::{DiffFinding, FindingDecision};
use runi_model::compatibility::rules::{F001, X006};
use runi_model::compatibility::{
    CompatibilitySettings, CompatibilityVerdict, RuleLevel, RuleScope, VersionBump,
};
use runi_model::contract::{AcceptedChange, Compatibility, CompatibilityMode, Contract};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::scalar::{Date, SemanticVersion};
use std::collections::BTreeSet;

/// Decides whether changes are allowed, warned about or denied.
pub struct CompatibilityJudge<'a> {
    /// The settings of the old `Runi.toml`, so that a change cannot loosen the rules that apply to
    /// it.
    pub settings: &'a CompatibilitySettings,
    pub today: Date,
    /// Used to compare SQL rules with those of earlier versions.
    pub make_engine: MakeEngine<'a>,
    /// The owners of a file according to `CODEOWNERS`.
    pub owners: &'a dyn Fn(&str) -> Vec<String>,
}

impl std::fmt::Debug for CompatibilityJudge<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Judge")
            .field("settings", self.settings)
            .field("today", &self.today)
            .finish_non_exhaustive()
    }
}

/// An item and its changes.
#[derive(Debug)]
pub struct ItemChanges<'a> {
    pub item: &'a ChangedItem,
    /// The old and the new contract, if the item is a contract.
    pub contracts: [Option<&'a Contract>; 2],
    /// Whether the old and the new contract have an explicit `@compatibility` tag.
    pub has_compatibility: [bool; 2],
    /// The `@accept` tags of a scenario or step. A contract stores its own.
    pub accepted: &'a [(AcceptedChange, DiagnosticSpan)],
    /// The file in the new version, or in the old one if the item was removed.
    pub path: &'a str,
    pub changes: Vec<ItemChange>,
}

impl ItemChanges<'_> {
    /// The compatibility that the old contract guarantees, or the new one if there is no old one.
    /// `None` for other items.
    pub(super) fn compatibility(&self, settings: &CompatibilitySettings) -> Option<Compatibility> {
        let mut contracts = self.contracts.into_iter().zip(self.has_compatibility);
        contracts.find_map(|(contract, has_compatibility)| {
            Some(settings.compatibility(contract?, has_compatibility))
        })
    }
}

/// A version of a contract that is older than the base.
#[derive(Debug, Clone, Copy)]
pub struct EarlierVersion<'a> {
    /// The name of the git tag.
    pub name: &'a str,
    pub contract: LocatedContract<'a>,
}

/// The result of judging the changes of one item.
#[derive(Debug, Default)]
pub struct CompatibilityJudgement {
    /// Sorted by decision, denied ones first.
    pub findings: Vec<DiffFinding>,
    /// The largest version bump that a finding requires.
    pub bump: VersionBump,
    /// Invalid `@accept` tags.
    pub problems: Vec<Diagnostic>,
}

/// State shared by all changes of one item.
#[derive(Clone, Copy)]
struct ItemContext<'a> {
    /// The mode of `@compatibility`.
    mode: CompatibilityMode,
    before: Option<&'a Contract>,
    after: Option<&'a Contract>,
    accepts: &'a [&'a AcceptedChange],
}

impl CompatibilityJudge<'_> {
    /// Judges the changes of one item, and also compares a contract with earlier versions than the
    /// base.
    ///
    /// The caller selects `earlier` according to `@compatibility(…, history=…)`: all tagged
    /// versions, or those since a tag. A finding that exists only against an earlier version has
    /// [`DiffFinding::against`] set to it.
    #[must_use]
    pub fn judge(
        &self,
        changes: ItemChanges<'_>,
        earlier: &[EarlierVersion<'_>],
    ) -> CompatibilityJudgement {
        let mode = changes
            .compatibility(self.settings)
            .map(|compatibility| compatibility.mode)
            .unwrap_or_default();
        let ItemChanges {
            item,
            contracts: [before, after],
            accepted,
            path,
            changes,
            ..
        } = changes;

        let mut judgement = CompatibilityJudgement::default();
        // The removal of a contract can only be accepted in its old version.
        let mut accepts = after
            .or(before)
            .map(|contract| accept::of_contract(contract, path))
            .unwrap_or_default();
        accepts.extend(accepted.iter().map(|(accept, span)| (accept, span.clone())));
        let accepts = self.valid_accepts(item, accepts, path, &mut judgement.problems);
        let context = ItemContext {
            mode,
            before,
            after,
            accepts: &accepts,
        };

        judgement.findings.extend(
            changes
                .into_iter()
                .map(|change| self.finding(change, &context)),
        );
        judgement.bump = judgement
            .findings
            .iter()
            .map(|finding| finding.bump)
            .max()
            .unwrap_or_default();

        let mut reported: BTreeSet<(&str, String)> = judgement
            .findings
            .iter()
            .map(|finding| (finding.change.rule.id, finding.change.part.clone()))
            .collect();
        // A contract with `@compatibility(none)` does not have to raise its version.
        if mode != CompatibilityMode::None
            && let Some(change) = too_low_version(item, before, after, judgement.bump)
        {
            judgement.findings.push(self.finding(change, &context));
        }

        for version in earlier {
            for finding in self.compare_earlier(version, &context) {
                // Several earlier versions may have the same difference.
                if reported.insert((finding.change.rule.id, finding.change.part.clone())) {
                    judgement.findings.push(finding);
                }
            }
        }

        judgement
            .findings
            .sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        judgement
    }

    /// The breaking changes between an earlier version and the new one.
    fn compare_earlier(
        &self,
        version: &EarlierVersion<'_>,
        context: &ItemContext<'_>,
    ) -> Vec<DiffFinding> {
        let Some(new) = context.after else {
            return Vec::new();
        };

        let context = ItemContext {
            before: Some(version.contract.contract),
            ..*context
        };
        let changes = compare_located(
            &version.contract,
            &LocatedContract::without_locations(new),
            self.make_engine,
        );

        // Only changes to the data itself are checked against older versions, not version,
        // ownership or policy tags.
        let is_about_data = |change: &ItemChange| !change.rule.id.starts_with(['X', 'O']);
        let findings = changes
            .into_iter()
            .filter(is_about_data)
            .map(|change| self.finding(change, &context));
        let is_breaking = |finding: &DiffFinding| {
            (finding.change.consumer.breaks() || finding.change.producer.breaks())
                && finding.decision != FindingDecision::Allowed
        };

        findings
            .filter(is_breaking)
            .map(|finding| DiffFinding {
                against: Some(version.name.to_owned()),
                ..finding
            })
            .collect()
    }

    fn finding(&self, mut change: ItemChange, context: &ItemContext<'_>) -> DiffFinding {
        let rule = change.rule;
        self.apply_expired_aliases(&mut change, context);
        let explicit_level = self.settings.levels.get(rule.id).copied();
        let level = explicit_level.unwrap_or(rule.level);

        let worst = match (rule.scope, context.mode) {
            (RuleScope::Policy, _) | (RuleScope::Compatibility, CompatibilityMode::Full) => {
                change.consumer.max(change.producer)
            }
            (RuleScope::Compatibility, CompatibilityMode::Consumer) => change.consumer,
            (RuleScope::Compatibility, CompatibilityMode::Producer) => change.producer,
            (RuleScope::Compatibility, CompatibilityMode::None) => CompatibilityVerdict::Compatible,
        };

        // An explicit level also applies to compatible changes, but never to a side that is not
        // protected.
        let is_compatible = change.consumer.max(change.producer)
            == CompatibilityVerdict::Compatible
            && context.mode != CompatibilityMode::None;
        // Deny privacy leaks outright, because a review would come too late.
        let is_leak = rule.id.starts_with('M')
            && level == RuleLevel::Deny
            && worst == CompatibilityVerdict::Review;
        let is_strict = is_leak
            || explicit_level.is_some() && (worst == CompatibilityVerdict::Review || is_compatible);
        let is_expired = context
            .before
            .is_some_and(|contract| self.is_deprecation_over(contract, &change));

        let decision = match (worst.breaks(), level) {
            _ if is_expired => FindingDecision::Allowed,
            (true, RuleLevel::Deny) => FindingDecision::Denied,
            (true, RuleLevel::Warn) => FindingDecision::Warned,
            (false, RuleLevel::Deny) if is_strict => FindingDecision::Denied,
            (false, RuleLevel::Warn) if is_strict => FindingDecision::Warned,
            (false, RuleLevel::Deny | RuleLevel::Warn) if worst == CompatibilityVerdict::Review => {
                FindingDecision::Warned
            }
            _ => FindingDecision::Allowed,
        };
        let decision = match decision {
            FindingDecision::Denied | FindingDecision::Warned => {
                accept::accepted(context.accepts, &change).unwrap_or(decision)
            }
            FindingDecision::Accepted { .. } | FindingDecision::Allowed => decision,
        };

        let help = match decision {
            FindingDecision::Denied | FindingDecision::Warned if rule.id == F001.id => {
                help::new_field(&change, context.after)
            }
            FindingDecision::Denied | FindingDecision::Warned => help::help(&change),
            FindingDecision::Accepted { .. } | FindingDecision::Allowed => String::new(),
        };
        let bump = required_bump(&change);

        DiffFinding {
            change,
            decision,
            level,
            bump,
            help,
            impact: Vec::new(),
            evidence: Vec::new(),
            against: None,
        }
    }
}

/// The version bump that a change requires. Smaller than the rule's bump if this change breaks
/// nothing.
#[must_use]
pub fn required_bump(change: &ItemChange) -> VersionBump {
    // Changes to signing keys or the trust policy do not affect the workspace's consumers.
    if change.item.kind == ItemKind::Workspace && change.part == crate::settings::TRUST {
        return VersionBump::Patch;
    }
    let worst = change.consumer.max(change.producer);
    match (worst.breaks(), change.rule.bump) {
        // The contract did not change, so its version need not change either.
        _ if worst == CompatibilityVerdict::Drift => VersionBump::None,
        (true, _) => VersionBump::Major,
        (false, VersionBump::Major) if worst == CompatibilityVerdict::Compatible => {
            VersionBump::Patch
        }
        (false, bump) => bump.min(VersionBump::Minor),
    }
}

/// The change for an `@version` that is too low for the other changes. The comparison of contracts
/// reports a decreased version.
fn too_low_version(
    item: &ChangedItem,
    before: Option<&Contract>,
    after: Option<&Contract>,
    bump: VersionBump,
) -> Option<ItemChange> {
    let (old, new) = (before?.version?, after?.version?);
    let required = next_version(old, bump);
    let message = if old == new {
        format!("the version is still {new}, but a {bump} change needs {required}")
    } else {
        format!("the version is {new}, but a {bump} change since {old} needs {required}")
    };
    (old <= new && new < required).then(|| ItemChange::new(&X006, item, "", message))
}

/// The next version after a bump. Below 1.0.0 a breaking change raises only the minor version, as
/// in semantic versioning.
#[must_use]
pub fn next_version(version: SemanticVersion, bump: VersionBump) -> SemanticVersion {
    let SemanticVersion {
        major,
        minor,
        patch,
    } = version;

    match bump {
        VersionBump::None => version,
        VersionBump::Major if major > 0 => SemanticVersion {
            major: major.saturating_add(1),
            minor: 0,
            patch: 0,
        },
        VersionBump::Minor if major > 0 => SemanticVersion {
            major,
            minor: minor.saturating_add(1),
            patch: 0,
        },
        VersionBump::Major => SemanticVersion {
            major,
            minor: minor.saturating_add(1),
            patch: 0,
        },
        VersionBump::Minor | VersionBump::Patch => SemanticVersion {
            major,
            minor,
            patch: patch.saturating_add(1),
        },
    }
}

/// Findings are sorted by decision, then by part, rule and message.
fn sort_key(finding: &DiffFinding) -> (u8, &str, &str, &str) {
    let decision = match finding.decision {
        FindingDecision::Denied => 0,
        FindingDecision::Warned => 1,
        FindingDecision::Accepted { .. } => 2,
        FindingDecision::Allowed => 3,
    };
    (
        decision,
        &finding.change.part,
        finding.change.rule.id,
        &finding.change.message,
    )
}
