//! Compares keys, unique constraints and references, as sets of columns under their new names.

use super::ContractComparison;
use super::policies::{self, PolicyOwner};
use crate::text::tag_key;
use runi_model::compatibility::CompatibilityVerdict::{Breaking, Compatible, Review};
use runi_model::compatibility::rules;
use runi_model::contract::{Contract, DuplicatePolicy, ForeignKey, UniqueKey};
use runi_model::probe::{ProbeQuery, RuleName};
use std::collections::{BTreeMap, BTreeSet};

type KeyColumnSet = BTreeSet<String>;

pub(super) fn compare(cx: &mut ContractComparison<'_>) {
    primary(cx);
    unique(cx);
    references(cx);
}

fn describe_columns(columns: &[String]) -> String {
    format!("`({})`", columns.join(", "))
}

fn primary(cx: &mut ContractComparison<'_>) {
    let (old, new) = match (cx.old.contract.primary_key(), cx.new.contract.primary_key()) {
        (None, None) => return,
        (None, Some(new)) => {
            cx.report(
                &rules::K001,
                "",
                format!(
                    "the key is now {}, was unset",
                    describe_columns(&new.columns)
                ),
            )
            .at_tag("@key")
            .verdicts(Compatible, Breaking)
            .probe_query(ProbeQuery::Key {
                columns: new.columns.clone(),
            })
            .policy(new.on_fail);
            return;
        }
        (Some(old), None) => {
            cx.report(
                &rules::K001,
                "",
                format!(
                    "the key is now unset, was {}",
                    describe_columns(&old.columns)
                ),
            )
            .at_tag("@key")
            .verdicts(Breaking, Compatible)
            .columns(&old.columns)
            .old_policy(old.on_fail);
            return;
        }
        (Some(old), Some(new)) => (old, new),
    };

    let renamed: Vec<String> = old
        .columns
        .iter()
        .map(|column| cx.new_name(column).to_owned())
        .collect();
    if renamed.iter().collect::<BTreeSet<_>>() != new.columns.iter().collect() {
        // What is unique in some columns is also unique in more, but these must never be null.
        let required: Vec<&str> = (cx.old.contract.fields.iter())
            .filter(|field| field.is_required())
            .map(|field| cx.new_name(&field.name))
            .collect();
        let is_implied = renamed.iter().all(|column| new.columns.contains(column))
            && new
                .columns
                .iter()
                .all(|it| renamed.contains(it) || required.contains(&it.as_str()));

        let change = cx
            .report(
                &rules::K001,
                "",
                format!(
                    "the key is now {}, was {}",
                    describe_columns(&new.columns),
                    describe_columns(&old.columns)
                ),
            )
            .at_tag("@key")
            .columns(&old.columns)
            .probe_query(ProbeQuery::Key {
                columns: new.columns.clone(),
            });
        if is_implied && old.duplicates == DuplicatePolicy::RejectAll {
            change.verdicts(Breaking, Compatible);
        }
    } else if renamed != new.columns {
        cx.report(
            &rules::K002,
            "",
            format!(
                "the key is now {}, was {}",
                describe_columns(&new.columns),
                describe_columns(&renamed)
            ),
        )
        .at_tag("@key");
    }

    duplicates(cx, old, new, "@key", "the key");
    let owner = PolicyOwner {
        part: "",
        what: "the key",
        name: None,
        keys: ("@key", ""),
        columns: old.columns.clone(),
    };
    policies::compare(cx, old.on_fail, new.on_fail, owner);
}

fn duplicates(
    cx: &mut ContractComparison<'_>,
    old: &UniqueKey,
    new: &UniqueKey,
    tag: &str,
    what: &str,
) {
    let word = |key: &UniqueKey| match &key.order {
        Some(order) => format!("{}, order={order}", key.duplicates.as_str()),
        None => key.duplicates.as_str().to_owned(),
    };
    let (before, after) = (word(old), word(new));
    if before == after {
        return;
    }
    let message = format!("`duplicates` of {what} is now `{after}`, was `{before}`");
    let change = cx
        .report(&rules::K004, "", message)
        .at_tag(tag)
        .columns(&old.columns);
    if new.duplicates != DuplicatePolicy::RejectAll {
        change.verdicts(Review, Compatible);
    }
}

/// The unique sets of columns in one version, under their new names.
struct UniqueSets<'c> {
    contract: &'c Contract,
    primary: Option<(KeyColumnSet, &'c UniqueKey)>,
    /// All other unique sets, each with the span key of its tag. `@unique` on a field is a set of
    /// one column.
    others: BTreeMap<KeyColumnSet, (&'c UniqueKey, String)>,
}

impl<'c> UniqueSets<'c> {
    fn new(contract: &'c Contract, new_name: impl Fn(&str) -> String) -> Self {
        let set = |key: &UniqueKey| -> KeyColumnSet {
            key.columns.iter().map(|column| new_name(column)).collect()
        };
        let mut others = BTreeMap::new();
        for field in &contract.fields {
            if let Some(key) = &field.rules.unique {
                others.insert(
                    BTreeSet::from([new_name(&field.name)]),
                    (key, format!("field/{}/@unique", field.name)),
                );
            }
        }
        for (index, key) in contract.keys.iter().filter(|key| !key.primary).enumerate() {
            others
                .entry(set(key))
                .or_insert((key, tag_key("@unique", index)));
        }
        Self {
            contract,
            primary: contract.primary_key().map(|key| (set(key), key)),
            others,
        }
    }

    /// Whether these rules already reject every row that another one rejects. Every superset of a
    /// unique set is unique, but the rules must also have the same effect on duplicates.
    fn implies(&self, columns: &KeyColumnSet, (key, contract): (&UniqueKey, &Contract)) -> bool {
        let policy = |key: &UniqueKey, contract: &Contract| key.on_fail.unwrap_or(contract.on_fail);
        let others = self.others.iter().map(|(set, (key, _))| (set, *key));
        others
            .chain(self.primary.iter().map(|(set, key)| (set, *key)))
            .any(|(set, own)| {
                let rejects_all = own.duplicates == DuplicatePolicy::RejectAll
                    || key.duplicates != DuplicatePolicy::RejectAll;
                set.is_subset(columns)
                    && rejects_all
                    && policy(own, self.contract) >= policy(key, contract)
            })
    }
}

fn unique(cx: &mut ContractComparison<'_>) {
    let old = UniqueSets::new(cx.old.contract, |column| cx.new_name(column).to_owned());
    let new = UniqueSets::new(cx.new.contract, str::to_owned);

    // The part is the column, if there is just one.
    let part = |columns: &KeyColumnSet| {
        columns
            .first()
            .filter(|_| columns.len() == 1)
            .cloned()
            .unwrap_or_default()
    };

    for (columns, (key, tag)) in new
        .others
        .iter()
        .filter(|(columns, _)| !old.others.contains_key(*columns))
    {
        if old.implies(columns, (key, new.contract)) {
            continue;
        }
        let old_names = key
            .columns
            .iter()
            .map(|column| cx.old_name(column).to_owned())
            .collect();
        cx.report(
            &rules::C001,
            part(columns),
            format!("{} must now be unique", describe_columns(&key.columns)),
        )
        .at_tag(tag)
        .columns(&key.columns)
        .probe_query(ProbeQuery::Duplicates { columns: old_names })
        .policy(key.on_fail);
    }

    for (columns, (old_key, old_tag)) in &old.others {
        if let Some((new_key, new_tag)) = new.others.get(columns) {
            let what = format!("`@unique` on {}", describe_columns(&new_key.columns));
            duplicates(cx, old_key, new_key, new_tag, &what);
            // The policy of `@unique` on a field is compared with the field's other rules.
            if !(old_tag.starts_with("field/") && new_tag.starts_with("field/")) {
                let owner = PolicyOwner {
                    part: &part(columns),
                    what: &what,
                    name: None,
                    keys: (new_tag, ""),
                    columns: old_key.columns.clone(),
                };
                policies::compare(cx, old_key.on_fail, new_key.on_fail, owner);
            }
        } else if !new.implies(columns, (old_key, old.contract)) {
            cx.report(
                &rules::C002,
                part(columns),
                format!(
                    "{} no longer has to be unique",
                    describe_columns(&old_key.columns)
                ),
            )
            .at_tag(old_tag)
            .columns(&old_key.columns)
            .old_policy(old_key.on_fail);
        }
    }
}

fn references(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let target = |reference: &ForeignKey| format!("`{}.{}`", reference.contract, reference.target);
    let tag = |index: usize| tag_key("@references", index);
    let rule_name = |reference: &ForeignKey| RuleName {
        field: reference.column.clone(),
        rule: "references".to_owned(),
    };
    let is_same = |old: &ForeignKey, new: &ForeignKey, cx: &ContractComparison<'_>| {
        cx.new_name(&old.column) == new.column
            && (&old.contract, &old.target) == (&new.contract, &new.target)
    };

    let mut removed: Vec<(usize, &ForeignKey)> = Vec::new();
    for (index, reference) in old.references.iter().enumerate() {
        let Some(new) = new
            .references
            .iter()
            .find(|new| is_same(reference, new, cx))
        else {
            removed.push((index, reference));
            continue;
        };
        let owner = PolicyOwner {
            part: &new.column,
            what: &format!("the reference from `{}` to {}", new.column, target(new)),
            name: Some(rule_name(new)),
            keys: ("@references", ""),
            columns: vec![reference.column.clone()],
        };
        policies::compare(cx, reference.on_fail, new.on_fail, owner);
    }

    for (index, reference) in new.references.iter().enumerate() {
        if old.references.iter().any(|old| is_same(old, reference, cx)) {
            continue;
        }
        let column = &reference.column;
        let probe_query = ProbeQuery::Broken {
            rules: vec![rule_name(reference)],
        };

        // A removed and an added reference from the same column are one change.
        let counterpart = removed
            .iter()
            .position(|(_, old)| cx.new_name(&old.column) == column);
        match counterpart.map(|at| removed.remove(at)) {
            Some((old_index, old)) => {
                cx.report(
                    &rules::K003,
                    column,
                    format!(
                        "`{column}` now references {}, previously {}",
                        target(reference),
                        target(old)
                    ),
                )
                .at(Some(&tag(old_index)), Some(&tag(index)))
                .columns([&old.column])
                .probe_query(probe_query);
            }
            None => {
                cx.report(
                    &rules::K003,
                    column,
                    format!("`{column}` now references {}", target(reference)),
                )
                .at(None, Some(&tag(index)))
                .verdicts(Compatible, Breaking)
                .columns([column])
                .probe_query(probe_query)
                .policy(reference.on_fail);
            }
        }
    }

    for (index, reference) in removed {
        let column = &reference.column;
        cx.report(
            &rules::K003,
            cx.new_name(column).to_owned(),
            format!("`{column}` no longer references {}", target(reference)),
        )
        .at(Some(&tag(index)), None)
        .verdicts(Breaking, Compatible)
        .columns([column])
        .old_policy(reference.on_fail);
    }
}
