//! Compares two versions of a contract semantically.
//!
//! Fields are matched by name, and a rename counts only if `@renamed_from` declares it. Layout,
//! comments, the order of tags and equivalent rewrites are ignored. Each change contains both
//! values, the affected columns and, if applicable, a query that checks it against current data.

mod bounds;
mod conditions;
mod constraints;
mod fields;
mod governance;
mod keys;
mod pattern;
mod policies;
mod quality;
mod tags;
mod type_text;
mod types;

pub(super) use bounds::compare_numbers;
pub(super) use governance::compare_masks;
pub(super) use tags::{compare_modes, describe_accept};
pub(super) use type_text::find_nested_field;

use super::change::{ChangedItem, FileSpan, ItemChange};
use runi_lang::ast::ItemSpans;
use runi_model::compatibility::rules;
use runi_model::compatibility::{CompatibilityRule, CompatibilityVerdict};
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::probe::ProbeQuery;
use runi_model::sql::SqlEngine;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Creates the engine that checks SQL for equivalence. Called only if the text of two conditions
/// differs.
pub type MakeEngine<'a> = &'a dyn Fn() -> Arc<dyn SqlEngine>;

/// One version of a contract, with the locations of its parts.
#[derive(Debug, Clone, Copy)]
pub struct LocatedContract<'a> {
    pub contract: &'a Contract,
    /// Relative to the workspace, with `/`. Empty if the contract is not in a file.
    pub path: &'a str,
    /// The spans of the contract's parts. If `None`, changes have no locations.
    pub spans: Option<&'a ItemSpans>,
}

impl<'a> LocatedContract<'a> {
    #[must_use]
    pub fn new(contract: &'a Contract, path: &'a str, spans: &'a ItemSpans) -> Self {
        Self {
            contract,
            path,
            spans: Some(spans),
        }
    }

    /// A contract without a file.
    #[must_use]
    pub fn without_locations(contract: &'a Contract) -> Self {
        Self {
            contract,
            path: "",
            spans: None,
        }
    }

    /// The location of a part by its key, such as `field/id/@range`. An empty key gives the
    /// contract's name.
    fn span(&self, key: &str) -> Option<FileSpan> {
        let name = &self.contract.name;
        let key = if key.is_empty() {
            name.clone()
        } else {
            format!("{name}/{key}")
        };
        let range = self.spans?.get(&key)?;
        Some(FileSpan {
            path: self.path.to_owned(),
            range,
        })
    }
}

/// Compares two versions of a contract like [`compare_located`], but without source locations.
#[must_use]
pub fn compare(old: &Contract, new: &Contract, make_engine: MakeEngine<'_>) -> Vec<ItemChange> {
    compare_located(
        &LocatedContract::without_locations(old),
        &LocatedContract::without_locations(new),
        make_engine,
    )
}

/// Compares two versions of a contract.
#[must_use]
pub fn compare_located(
    old: &LocatedContract<'_>,
    new: &LocatedContract<'_>,
    make_engine: MakeEngine<'_>,
) -> Vec<ItemChange> {
    let mut cx = ContractComparison::new(*old, *new, make_engine);
    tags::compare(&mut cx);
    fields::compare(&mut cx);
    keys::compare(&mut cx);
    quality::compare(&mut cx);
    cx.changes
}

/// The change for a contract that only the new version has.
#[must_use]
pub fn added(new: &LocatedContract<'_>) -> ItemChange {
    let item = ChangedItem::contract(&new.contract.name);
    let mut change = ItemChange::new(
        &rules::X004,
        &item,
        "",
        format!("contract `{}` was added", item.name),
    );
    change.after = new.span("");
    change
}

/// The change for a contract that only the old version has.
#[must_use]
pub fn removed(old: &LocatedContract<'_>) -> ItemChange {
    let item = ChangedItem::contract(&old.contract.name);
    let mut change = ItemChange::new(
        &rules::X001,
        &item,
        "",
        format!("contract `{}` was removed", item.name),
    );
    change.before = old.span("");
    change
}

struct ContractComparison<'a> {
    old: LocatedContract<'a>,
    new: LocatedContract<'a>,
    make_engine: MakeEngine<'a>,
    item: ChangedItem,
    /// Declared renames of fields, from old to new names.
    renamed: BTreeMap<String, String>,
    changes: Vec<ItemChange>,
}

impl<'a> ContractComparison<'a> {
    fn new(
        old: LocatedContract<'a>,
        new: LocatedContract<'a>,
        make_engine: MakeEngine<'a>,
    ) -> Self {
        let item = ChangedItem::contract(&new.contract.name);
        let renamed = declared_renames(old.contract, new.contract);
        Self {
            old,
            new,
            make_engine,
            item,
            renamed,
            changes: Vec::new(),
        }
    }

    /// Adds a change. The returned builder sets its optional parts.
    fn report(
        &mut self,
        rule: &'static CompatibilityRule,
        part: impl Into<String>,
        message: impl Into<String>,
    ) -> ChangeBuilder<'_, 'a> {
        self.changes
            .push(ItemChange::new(rule, &self.item, part, message));
        ChangeBuilder { cx: self }
    }

    /// Adds a change of a field's tag. On a side without the tag, its location is the field.
    fn report_tag(
        &mut self,
        rule: &'static CompatibilityRule,
        old: &Field,
        new: &Field,
        tag: &str,
        message: impl Into<String>,
    ) -> ChangeBuilder<'_, 'a> {
        let field = format!("field/{}", new.name);
        self.report(rule, &new.name, message)
            .near(&format!("{field}/@{tag}"), &field)
            .columns([&old.name])
    }

    /// Translates a key to the old version, where a renamed field has its old name.
    fn old_key(&self, key: &str) -> String {
        let Some(path) = key.strip_prefix("field/") else {
            return key.to_owned();
        };
        match path.split_once('/') {
            Some((name, tag)) => format!("field/{}/{tag}", self.old_name(name)),
            None => format!("field/{}", self.old_name(path)),
        }
    }

    /// The new name of a column of the old version.
    fn new_name<'n>(&'n self, column: &'n str) -> &'n str {
        self.renamed.get(column).map_or(column, String::as_str)
    }

    /// The old name of a column of the new version.
    fn old_name<'n>(&'n self, column: &'n str) -> &'n str {
        self.renamed
            .iter()
            .find(|(_, new)| *new == column)
            .map_or(column, |(old, _)| old)
    }
}

/// Sets optional parts of the change that was just added.
struct ChangeBuilder<'c, 'a> {
    cx: &'c mut ContractComparison<'a>,
}

impl ChangeBuilder<'_, '_> {
    fn with(self, set: impl FnOnce(&mut ItemChange)) -> Self {
        if let Some(change) = self.cx.changes.last_mut() {
            set(change);
        }
        self
    }

    /// Sets the old and new spans. Keys are relative to the contract's name.
    fn at(self, before: Option<&str>, after: Option<&str>) -> Self {
        let before = before.and_then(|key| self.cx.old.span(key));
        let after = after.and_then(|key| self.cx.new.span(key));
        self.with(|change| (change.before, change.after) = (before, after))
    }

    /// Sets the spans to a contract tag, or to the contract's name on a side that lacks the tag.
    fn at_tag(self, key: &str) -> Self {
        self.near(key, "")
    }

    /// Sets the spans to `key`, or to `fallback` on a side that lacks `key`.
    fn near(self, key: &str, fallback: &str) -> Self {
        let before = [key, fallback]
            .into_iter()
            .find_map(|key| self.cx.old.span(&self.cx.old_key(key)));
        let after = self.cx.new.span(key).or_else(|| self.cx.new.span(fallback));
        self.with(|change| (change.before, change.after) = (before, after))
    }

    /// Overrides the rule's verdicts.
    fn verdicts(self, consumer: CompatibilityVerdict, producer: CompatibilityVerdict) -> Self {
        self.with(|change| (change.consumer, change.producer) = (consumer, producer))
    }

    /// Applies the policy of an added or tightened rule. A rule that only warns is not breaking.
    fn policy(self, on_fail: Option<OnFail>) -> Self {
        let only_warns = on_fail.unwrap_or(self.cx.new.contract.on_fail) == OnFail::Warn;
        if only_warns {
            self.verdicts(
                CompatibilityVerdict::Compatible,
                CompatibilityVerdict::Compatible,
            )
        } else {
            self
        }
    }

    /// Applies the old policy of a removed or loosened rule. A rule that only warned gave no
    /// guarantee, so the change is not breaking.
    fn old_policy(self, on_fail: Option<OnFail>) -> Self {
        let only_warned = on_fail.unwrap_or(self.cx.old.contract.on_fail) == OnFail::Warn;
        if only_warned {
            self.verdicts(
                CompatibilityVerdict::Compatible,
                CompatibilityVerdict::Compatible,
            )
        } else {
            self
        }
    }

    /// Sets the columns whose consumers are affected.
    fn columns<S: Into<String>>(self, columns: impl IntoIterator<Item = S>) -> Self {
        let columns = columns.into_iter().map(Into::into).collect();
        self.with(|change| change.columns = columns)
    }

    /// Sets the query that checks the change against current data.
    fn probe_query(self, probe_query: impl Into<Option<ProbeQuery>>) -> Self {
        let probe_query = probe_query.into();
        self.with(|change| change.probe_query = probe_query)
    }
}

/// Declared renames from old to new names. One counts only if the old version has just the old
/// name, and the new version just the new one.
fn declared_renames(old: &Contract, new: &Contract) -> BTreeMap<String, String> {
    new.renamed
        .iter()
        .filter(|renamed| {
            let was = old.field(&renamed.from).is_some() && new.field(&renamed.from).is_none();
            was && old.field(&renamed.to).is_none() && new.field(&renamed.to).is_some()
        })
        .map(|renamed| (renamed.from.clone(), renamed.to.clone()))
        .collect()
}
