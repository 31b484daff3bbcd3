//! Compares row rules. They are matched by title first, then by condition. Those that remain are
//! judged against all rules of the other version, so splitting or merging rules is compatible.

use super::ContractComparison;
use super::conditions::ConditionCache;
use super::policies::{self, PolicyOwner};
use runi_model::compatibility;
use runi_model::compatibility::CompatibilityVerdict::Compatible;
use runi_model::compatibility::rules;
use runi_model::contract::ContractRule;
use runi_model::probe::{ProbeQuery, RuleName};
use runi_model::sql::SqlEquivalence;

/// A row rule and its index in the contract.
type IndexedRule<'r> = (usize, &'r ContractRule);

pub(super) fn compare(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let conditions = ConditionCache::new(old, new, &cx.renamed, cx.make_engine);

    let mut added: Vec<IndexedRule<'_>> = new.rules.iter().enumerate().collect();
    let mut unmatched: Vec<IndexedRule<'_>> = Vec::new();
    for (index, rule) in old.rules.iter().enumerate() {
        match added
            .iter()
            .position(|(_, other)| other.title == rule.title)
        {
            Some(found) => compare_rule(cx, &conditions, (index, rule), added.remove(found)),
            None => unmatched.push((index, rule)),
        }
    }

    let mut removed: Vec<IndexedRule<'_>> = Vec::new();
    for (index, rule) in unmatched {
        // The text is compared first, because that needs no engine.
        let same_text = added
            .iter()
            .position(|(other, _)| conditions.is_same_text(index, *other));
        match same_text.or_else(|| {
            added
                .iter()
                .position(|(other, _)| conditions.relate(index, *other) == SqlEquivalence::Same)
        }) {
            Some(found) => {
                let (new_index, new_rule) = added.remove(found);
                if is_titled(rule) || is_titled(new_rule) {
                    let message = format!(
                        "the rule \"{}\" was renamed to \"{}\"",
                        rule.title, new_rule.title
                    );
                    cx.report(&rules::Q008, &new_rule.title, message).at(
                        Some(&format!("rule/{index}")),
                        Some(&format!("rule/{new_index}")),
                    );
                }
                compare_rule(cx, &conditions, (index, rule), (new_index, new_rule));
            }
            None => removed.push((index, rule)),
        }
    }

    for old_rule in removed {
        let is_successor = |new_rule: &IndexedRule<'_>| is_edit(&conditions, old_rule, *new_rule);
        match added.iter().position(is_successor) {
            Some(found) => compare_rule(cx, &conditions, old_rule, added.remove(found)),
            None => report_removed(cx, &conditions, old_rule),
        }
    }
    for new_rule in added {
        report_added(cx, &conditions, new_rule);
    }
}

/// Whether an untitled rule was tightened or loosened to become another one. One part of a rule that
/// was split is looser than the whole, but the other parts make up for it.
fn is_edit(
    conditions: &ConditionCache<'_>,
    (old_index, old): IndexedRule<'_>,
    (new_index, new): IndexedRule<'_>,
) -> bool {
    if is_titled(old) || is_titled(new) {
        return false;
    }
    match conditions.relate(old_index, new_index) {
        SqlEquivalence::Looser => !conditions.is_implied_by_new_rules(old_index),
        SqlEquivalence::Tighter => !conditions.is_implied_by_old_rules(new_index),
        _ => false,
    }
}

fn report_removed(
    cx: &mut ContractComparison<'_>,
    conditions: &ConditionCache<'_>,
    (index, rule): IndexedRule<'_>,
) {
    let is_implied = conditions.is_implied_by_new_rules(index);
    let mut message = format!("the rule \"{}\" was removed: `{}`", rule.title, rule.sql);
    if is_implied {
        message.push_str("; the new rules imply it");
    }

    let change = cx
        .report(&rules::Q002, &rule.title, message)
        .at(Some(&format!("rule/{index}")), None)
        .old_policy(rule.on_fail);
    if is_implied {
        change.verdicts(Compatible, Compatible);
    }
}

fn report_added(
    cx: &mut ContractComparison<'_>,
    conditions: &ConditionCache<'_>,
    (index, rule): IndexedRule<'_>,
) {
    let is_implied = conditions.is_implied_by_old_rules(index);
    let mut message = format!("the rule \"{}\" was added: `{}`", rule.title, rule.sql);
    if is_implied {
        message.push_str("; the old rules imply it");
    }

    let change = cx
        .report(&rules::Q001, &rule.title, message)
        .at(None, Some(&format!("rule/{index}")))
        .probe_query(violations(rule))
        .policy(rule.on_fail);
    if is_implied || conditions.accepts_all_old_rows(index) {
        change.verdicts(Compatible, Compatible);
    }
}

/// The title of an untitled rule is its SQL.
fn is_titled(rule: &ContractRule) -> bool {
    rule.title != rule.sql
}

/// The rule's name in the quarantine.
fn rule_name(rule: &ContractRule) -> RuleName {
    RuleName {
        field: String::new(),
        rule: rule.title.clone(),
    }
}

/// A query that counts the rows violating the rule.
fn violations(rule: &ContractRule) -> ProbeQuery {
    ProbeQuery::Broken {
        rules: vec![rule_name(rule)],
    }
}

fn compare_rule(
    cx: &mut ContractComparison<'_>,
    conditions: &ConditionCache<'_>,
    (old_index, old): IndexedRule<'_>,
    (new_index, new): IndexedRule<'_>,
) {
    let relation = conditions.relate(old_index, new_index);
    let how = match relation {
        SqlEquivalence::Reordered => "is now evaluated in another order, and part of it can fail:",
        _ => "is now",
    };
    let message = format!(
        "the rule \"{}\" {how} `{}`, was `{}`",
        new.title, new.sql, old.sql
    );

    // For example, adding a member to a Protobuf `oneof` changes the rule in this way. This proves
    // nothing for consumers, who also get rows with values in the new fields.
    let is_same_for_old_rows =
        relation != SqlEquivalence::Same && conditions.is_same_for_old_rows(old_index, new_index);

    for rule in broken_rules(relation) {
        let probe_query = (rule.id != rules::Q002.id).then(|| violations(new));
        let change = cx
            .report(rule, &new.title, message.clone())
            .at(
                Some(&format!("rule/{old_index}/sql")),
                Some(&format!("rule/{new_index}/sql")),
            )
            .probe_query(probe_query);
        if rule.id == rules::Q002.id {
            change.old_policy(old.on_fail);
        } else if is_same_for_old_rows {
            change.verdicts(rule.consumer, Compatible);
        } else if rule.id == rules::Q001.id {
            change.policy(new.on_fail);
        }
    }

    let owner = PolicyOwner {
        part: &new.title,
        what: &format!("the rule \"{}\"", new.title),
        name: Some(rule_name(new)),
        keys: (&format!("rule/{new_index}"), ""),
        columns: Vec::new(),
    };
    policies::compare(cx, old.on_fail, new.on_fail, owner);
}

/// The compatibility rules for a changed condition.
fn broken_rules(relation: SqlEquivalence) -> Vec<&'static compatibility::CompatibilityRule> {
    match relation {
        SqlEquivalence::Same => Vec::new(),
        SqlEquivalence::Tighter => vec![&rules::Q001],
        SqlEquivalence::Looser => vec![&rules::Q002],
        SqlEquivalence::Mixed => vec![&rules::Q001, &rules::Q002],
        SqlEquivalence::Reordered | SqlEquivalence::Different => vec![&rules::Q005],
    }
}
