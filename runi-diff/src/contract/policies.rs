//! Compares what happens to rows that violate a rule (`on_fail`), and `@drift`.

use super::ContractComparison;
use runi_model::compatibility::CompatibilityVerdict::{Compatible, Review};
use runi_model::compatibility::rules;
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::probe::{ProbeQuery, RuleName};
use runi_model::types::DataType;

/// The rule whose policies are compared.
pub(super) struct PolicyOwner<'p> {
    /// The changed part of the contract.
    pub(super) part: &'p str,
    /// A noun phrase for the message.
    pub(super) what: &'p str,
    /// The rule's name in the quarantine.
    pub(super) name: Option<RuleName>,
    /// The key of the tag, and a fallback that always exists.
    pub(super) keys: (&'p str, &'p str),
    /// The columns whose consumers are affected.
    pub(super) columns: Vec<String>,
}

/// Compares the policies of a rule that both versions have.
pub(super) fn compare(
    cx: &mut ContractComparison<'_>,
    old: Option<OnFail>,
    new: Option<OnFail>,
    owner: PolicyOwner<'_>,
) {
    // If both versions use the contract's policy, its change is reported once for the whole
    // contract.
    if old.is_none() && new.is_none() {
        return;
    }
    let old = old.unwrap_or(cx.old.contract.on_fail);
    let new = new.unwrap_or(cx.new.contract.on_fail);
    on_fail(cx, old, new, owner);
}

fn on_fail(cx: &mut ContractComparison<'_>, old: OnFail, new: OnFail, owner: PolicyOwner<'_>) {
    let PolicyOwner {
        part,
        what,
        name,
        keys,
        columns,
    } = owner;
    let message = format!(
        "`on_fail` of {what} is now `{}`, was `{}`",
        new.as_str(),
        old.as_str()
    );

    if new > old {
        let probe_query = name.map(|name| ProbeQuery::Broken { rules: vec![name] });
        cx.report(&rules::Q003, part, message)
            .near(keys.0, keys.1)
            .columns(columns)
            .probe_query(probe_query);
    } else if new < old {
        let change = cx
            .report(&rules::Q004, part, message)
            .near(keys.0, keys.1)
            .columns(columns);
        if (old, new) == (OnFail::Fail, OnFail::Quarantine) {
            change.verdicts(Review, Compatible);
        }
    }
}

pub(super) fn field(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    // If only the key requires the field, a change of its policy is reported once, for the key.
    let has_required_tag = old.is_required() || new.is_required();

    // The outer option is `None` if the version lacks the rule, and the inner one if the rule uses
    // the contract's policy. A string has no values that an enum could reject.
    let policies = |contract: &Contract, field: &Field| -> [Option<Option<OnFail>>; 8] {
        let rules = &field.rules;
        [
            contract.required_rule(field).filter(|_| has_required_tag),
            rules.unique.as_ref().map(|key| key.on_fail),
            rules.range.as_ref().map(|range| range.on_fail),
            rules.length.as_ref().map(|range| range.on_fail),
            rules.matches.as_ref().map(|(_, on_fail)| *on_fail),
            rules.format.as_ref().map(|(_, on_fail)| *on_fail),
            (field.ty != DataType::String).then_some(rules.enumeration),
            Some(rules.conversion),
        ]
    };

    let tags = [
        "required",
        "unique",
        "range",
        "length",
        "matches",
        "format",
        "enum_policy",
        "type",
    ];

    let pairs = std::iter::zip(
        policies(cx.old.contract, old),
        policies(cx.new.contract, new),
    );
    for (tag, (before, after)) in tags.into_iter().zip(pairs) {
        let (Some(before), Some(after)) = (before, after) else {
            continue;
        };
        let rule = if tag == "enum_policy" { "enum" } else { tag };
        let field = format!("field/{}", new.name);
        let owner = PolicyOwner {
            part: &new.name,
            what: &format!("`@{tag}` on `{}`", new.name),
            name: Some(RuleName {
                field: new.name.clone(),
                rule: rule.to_owned(),
            }),
            keys: (&format!("{field}/@{tag}"), &field),
            columns: vec![old.name.clone()],
        };
        compare(cx, before, after, owner);
    }
}

/// The contract's own policies: `@on_fail` and `@drift`.
pub(super) fn contract(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let owner = PolicyOwner {
        part: "",
        what: "the contract",
        name: None,
        keys: ("@on_fail", ""),
        columns: Vec::new(),
    };
    on_fail(cx, old.on_fail, new.on_fail, owner);

    for (kind, before, after) in [
        ("missing", old.drift.missing, new.drift.missing),
        ("extra", old.drift.extra, new.drift.extra),
        ("retyped", old.drift.retyped, new.drift.retyped),
        ("reordered", old.drift.reordered, new.drift.reordered),
    ] {
        if before != after {
            let rule = if after > before {
                &rules::Q006
            } else {
                &rules::Q007
            };
            let message = format!(
                "`@drift({kind}=…)` is now `{}`, was `{}`",
                after.as_str(),
                before.as_str()
            );
            cx.report(rule, "", message).at_tag("@drift");
        }
    }
}
