//! The rules that a comparison may report, as data: one module per family.
//!
//! A test in `runi-diff/tests/suite/page.rs` generates `docs/reference/compatibility.md` from them and from
//! one pair of files per rule in `fixtures/rules`.

use crate::compatibility::{
    CompatibilityRule, CompatibilityVerdict, RuleCase, RuleGroup, RuleLevel, RuleScope, VersionBump,
};

/// A group of related rules whose ids start with the same letter.
#[derive(Debug, Clone, Copy)]
pub struct RuleFamily {
    /// The first letter of its ids.
    pub letter: char,
    pub title: &'static str,
    /// Sorted by id.
    pub rules: &'static [&'static CompatibilityRule],
}

/// Defines a family: its letter, its title, and the group and scope of its rules. Then, for each
/// rule:
///
/// ```text
/// /// The explanation, in Markdown.
/// ID "name": consumer verdict, producer verdict, "what changed",
///     group: …, scope: …, bump: …, level: …,           // only if they differ from the defaults
///     when "a special case": consumer verdict, producer verdict,
///     other_tools: "how other tools grade it";
/// ```
macro_rules! family {
    (
        $letter:literal $title:literal, group: $group:ident, scope: $scope:ident;
        $(
            $(#[doc = $explanation:literal])+
            $id:ident $name:literal: $consumer:ident, $producer:ident, $summary:literal
            $(, group: $own_group:ident)? $(, scope: $own_scope:ident)?
            $(, bump: $bump:ident)? $(, level: $level:ident)?
            $(, when $case:literal: $case_consumer:ident, $case_producer:ident)*
            $(, other_tools: $other_tools:literal)?;
        )+
    ) => {
        use super::*;

        pub(super) const FAMILY: RuleFamily = RuleFamily { letter: $letter, title: $title, rules: &[$(&$id),+] };

        $(
            $(#[doc = $explanation])+
            pub static $id: CompatibilityRule = CompatibilityRule {
                id: stringify!($id),
                name: $name,
                group: first!($(RuleGroup::$own_group,)? RuleGroup::$group),
                summary: $summary,
                explanation: concat!($($explanation),+).trim_ascii_start(),
                consumer: CompatibilityVerdict::$consumer,
                producer: CompatibilityVerdict::$producer,
                cases: &[$(RuleCase {
                    when: $case,
                    consumer: CompatibilityVerdict::$case_consumer,
                    producer: CompatibilityVerdict::$case_producer,
                }),*],
                bump: first!(
                    $(VersionBump::$bump,)?
                    default_bump(CompatibilityVerdict::$consumer, CompatibilityVerdict::$producer)
                ),
                level: first!(
                    $(RuleLevel::$level,)?
                    default_level(CompatibilityVerdict::$consumer, CompatibilityVerdict::$producer)
                ),
                scope: first!($(RuleScope::$own_scope,)? RuleScope::$scope),
                other_tools: first!($($other_tools,)? "None compares it."),
            };
        )+
    };
}

macro_rules! first {
    ($first:expr $(, $rest:expr)*) => {
        $first
    };
}

/// A break requires a major version, anything else a minor one.
const fn default_bump(
    consumer: CompatibilityVerdict,
    producer: CompatibilityVerdict,
) -> VersionBump {
    if consumer.breaks() || producer.breaks() {
        VersionBump::Major
    } else {
        VersionBump::Minor
    }
}

const fn default_level(
    consumer: CompatibilityVerdict,
    producer: CompatibilityVerdict,
) -> RuleLevel {
    match (consumer, producer) {
        (CompatibilityVerdict::Compatible, CompatibilityVerdict::Compatible) => RuleLevel::Allow,
        _ if consumer.breaks() || producer.breaks() => RuleLevel::Deny,
        _ => RuleLevel::Warn,
    }
}

mod constraints;
mod defaults;
mod delivery;
mod drift;
mod enums;
mod fields;
mod governance;
mod interface;
mod keys;
mod logic;
mod nullability;
mod ownership;
mod privacy;
mod quality;
mod semantics;
mod service;
mod types;
mod verification;
mod whole;

pub use self::{
    constraints::*, defaults::*, delivery::*, drift::*, enums::*, fields::*, governance::*,
    interface::*, keys::*, logic::*, nullability::*, ownership::*, privacy::*, quality::*,
    semantics::*, service::*, types::*, verification::*, whole::*,
};

/// Every family, in the order of `docs/reference/compatibility.md`.
pub const FAMILIES: &[RuleFamily] = &[
    fields::FAMILY,
    types::FAMILY,
    nullability::FAMILY,
    enums::FAMILY,
    constraints::FAMILY,
    defaults::FAMILY,
    keys::FAMILY,
    semantics::FAMILY,
    quality::FAMILY,
    governance::FAMILY,
    service::FAMILY,
    ownership::FAMILY,
    whole::FAMILY,
    logic::FAMILY,
    interface::FAMILY,
    verification::FAMILY,
    privacy::FAMILY,
    delivery::FAMILY,
    drift::FAMILY,
];

pub fn all() -> impl Iterator<Item = &'static CompatibilityRule> {
    FAMILIES.iter().flat_map(|family| family.rules).copied()
}

const REFERENCE: &str = include_str!("../../../../docs/reference/compatibility.md");

/// The section about a rule in `docs/reference/compatibility.md`.
#[must_use]
pub fn page(rule: &CompatibilityRule) -> &'static str {
    let start = REFERENCE
        .find(&format!("\n### {} `", rule.id))
        .map_or(REFERENCE.len(), |at| at + 1);
    let section = REFERENCE.get(start..).unwrap_or_default();
    let end = ["\n<a id=", "\n## "]
        .iter()
        .filter_map(|next| section.find(next))
        .min()
        .unwrap_or(section.len());
    section.get(..end).unwrap_or_default()
}

/// Finds a rule by its name, or by its id in upper or lower case.
#[must_use]
pub fn find(id: &str) -> Option<&'static CompatibilityRule> {
    all().find(|rule| rule.id.eq_ignore_ascii_case(id) || rule.name == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compatibility::{CompatibilityVerdict, VersionBump};

    #[test]
    fn ids_and_names_are_unique_and_well_formed() {
        let mut seen = std::collections::BTreeSet::new();
        for family in FAMILIES {
            for rule in family.rules {
                assert!(
                    seen.insert(rule.id) && seen.insert(rule.name),
                    "`{}` or `{}` is used twice",
                    rule.id,
                    rule.name
                );

                let (letter, digits) = rule.id.split_at(1);
                assert!(
                    letter == family.letter.to_string()
                        && digits.len() == 3
                        && digits.parse::<u16>().is_ok(),
                    "{}",
                    rule.id
                );
                assert!(
                    rule.name
                        .bytes()
                        .all(|b| b.is_ascii_lowercase() || b == b'-'),
                    "{}",
                    rule.name
                );

                assert!(
                    rule.explanation.len() > 120 && rule.explanation.ends_with('.'),
                    "{}",
                    rule.explanation
                );
                assert!(!rule.summary.ends_with('.'), "{}", rule.id);
            }
        }
    }

    #[test]
    fn only_breaking_rules_require_a_major_version() {
        for rule in all() {
            let breaks = |verdict: CompatibilityVerdict| {
                verdict.breaks() && verdict != CompatibilityVerdict::Drift
            };
            assert_eq!(
                breaks(rule.consumer) || breaks(rule.producer),
                rule.bump == VersionBump::Major,
                "{}",
                rule.id
            );

            for case in rule.cases {
                assert!(
                    (case.consumer, case.producer) != (rule.consumer, rule.producer),
                    "{}: {} repeats the rule",
                    rule.id,
                    case.when
                );
            }
        }

        assert_eq!(
            find("f004").map(|rule| rule.name),
            Some("required-field-removed")
        );
        assert_eq!(
            find("required-field-removed").map(|rule| rule.consumer),
            Some(CompatibilityVerdict::Breaking)
        );
        assert_eq!(find("F999"), None);
    }
}
