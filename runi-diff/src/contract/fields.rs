//! Finds added, removed, renamed and reordered fields, and compares the others one by one.

use super::tags::is_sooner;
use super::{ContractComparison, constraints, governance, policies, types};
use crate::text::{listed, shortened};
use runi_model::compatibility::CompatibilityVerdict::{self, Breaking, Compatible, Review};
use runi_model::compatibility::rules;
use runi_model::contract::{Contract, Field, FieldPath, OnFail};
use runi_model::scalar::Date;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn compare<'a>(cx: &mut ContractComparison<'a>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let by_name = |contract: &'a Contract| {
        contract
            .fields
            .iter()
            .map(|field| (field.name.as_str(), field))
            .collect::<BTreeMap<_, _>>()
    };
    let (in_old, in_new) = (by_name(old), by_name(new));
    let renamed_to: BTreeSet<&str> = cx.renamed.values().map(String::as_str).collect();

    let is_removed = |field: &&Field| {
        !in_new.contains_key(field.name.as_str()) && !cx.renamed.contains_key(&field.name)
    };
    let is_added = |field: &&Field| {
        !in_old.contains_key(field.name.as_str()) && !renamed_to.contains(field.name.as_str())
    };
    let mut removed_fields: Vec<&Field> = old.fields.iter().filter(is_removed).collect();
    let mut added_fields: Vec<&Field> = new.fields.iter().filter(is_added).collect();

    report_undeclared_renames(cx, &mut removed_fields, &mut added_fields);
    for field in removed_fields {
        report_removed(cx, field);
    }
    for field in added_fields {
        report_added(cx, field);
    }

    for field in &old.fields {
        let new_name = cx.new_name(&field.name).to_owned();
        let Some(new_field) = in_new.get(new_name.as_str()) else {
            continue;
        };
        if new_name != field.name {
            report_renamed(cx, &field.name, &new_name);
        }
        compare_field(cx, field, new_field);
    }

    let old_names: Vec<String> = old
        .fields
        .iter()
        .map(|field| cx.new_name(&field.name).to_owned())
        .collect();
    let new_names: Vec<String> = new.fields.iter().map(|field| field.name.clone()).collect();
    if let Some(message) = describe_reordering(&old_names, &new_names) {
        cx.report(
            &rules::F008,
            "",
            format!("the order of the fields changed: {message}"),
        )
        .at(Some(""), Some(""));
    }
}

fn compare_field(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let key = format!("field/{}", new.name);
    let location = types::TypeLocation {
        part: &new.name,
        column: &old.name,
        is_nested: false,
        allows_unlisted_values: [
            constraints::allows_unlisted_values(old, cx.old.contract),
            constraints::allows_unlisted_values(new, cx.new.contract),
        ],
    };

    types::compare(cx, &location, &old.ty, &new.ty);
    constraints::compare(cx, old, new);
    policies::field(cx, old, new);
    governance::field(cx, old, new);
    compare_nested_fields(cx, old, new);
    deprecation(cx, &new.name, &key, old.deprecated, new.deprecated);

    if old.description != new.description {
        let message = description_change(
            &format!("the description of `{}`", new.name),
            &old.description,
            &new.description,
        );
        cx.report(&rules::S003, &new.name, message)
            .at(Some(&format!("field/{}", old.name)), Some(&key));
    }
}

/// Compares the tags of the nested fields that both types have. The others are changes of the type.
fn compare_nested_fields(cx: &mut ContractComparison<'_>, old: &Field, new: &Field) {
    let mut paths = Vec::new();
    for nested in new.rules.nested.iter().chain(&old.rules.nested) {
        if !paths.contains(&&nested.path) {
            paths.push(&nested.path);
        }
    }

    let first = cx.changes.len();
    for path in paths {
        let Some(after) = new.at_path(path) else {
            continue;
        };
        let before = old
            .at_path(path)
            .unwrap_or_else(|| before_it_was_added(old, path, &after));

        constraints::compare(cx, &before, &after);
        policies::field(cx, &before, &after);
        governance::nested_field(cx, (old, new), &before, &after);
    }

    for change in cx.changes.iter_mut().skip(first) {
        change.columns = vec![old.name.clone()];
    }
}

/// The baseline for a nested field that the `old` column lacks. It is null in existing rows, so they
/// can violate only `@required`, and only if they have its parent.
fn before_it_was_added(old: &Field, path: &FieldPath, added: &Field) -> Field {
    let mut before = Field::new(format!("{}{path}", old.name), added.ty.clone());
    before.rules.clone_from(&added.rules);

    let mut parent = path.clone();
    parent.0.pop();
    if old.at_path(&parent).is_some() {
        before.rules.required = None;
    }
    before
}

/// Describes a changed description, which may be empty in one of the versions.
pub(super) fn description_change(what: &str, old: &str, new: &str) -> String {
    let start = |text: &str| shortened(text.split_whitespace().collect::<Vec<_>>().join(" "));
    match (old.is_empty(), new.is_empty()) {
        (true, _) => format!("{what} was added: \"{}\"", start(new)),
        (_, true) => format!("{what} was removed: \"{}\"", start(old)),
        _ => format!("{what} is now \"{}\", was \"{}\"", start(new), start(old)),
    }
}

/// A field's type in a message: "optional `string`".
fn describe(field: &Field) -> String {
    let required = if field.is_required() {
        "required"
    } else {
        "optional"
    };
    format!("{required} `{}`", field.ty)
}

/// The verdict for producers when a field is removed, at any depth, and the end of the message that
/// explains it. They may continue to send the field, unless the contract rejects extra fields.
pub(super) fn removal_for_producers(new: &Contract) -> (CompatibilityVerdict, &'static str) {
    if new.drift.extra == OnFail::Fail {
        let why = "; because of `@drift(extra=fail)`, a source that still sends it stops the run";
        (Breaking, why)
    } else {
        (Compatible, "")
    }
}

/// The verdict for consumers when a field is added, at any depth. Those that still validate rows
/// with the old contract fail if it rejects extra fields.
pub(super) fn addition_for_consumers(old: &Contract) -> CompatibilityVerdict {
    if old.drift.extra == OnFail::Fail {
        Review
    } else {
        Compatible
    }
}

fn report_removed(cx: &mut ContractComparison<'_>, field: &Field) {
    let rule = if field.is_required() && field.default.is_none() {
        &rules::F004
    } else {
        &rules::F003
    };

    let (producer, why) = removal_for_producers(cx.new.contract);
    let consumer = if field.default.is_some() {
        Review
    } else {
        Breaking
    };

    cx.report(
        rule,
        &field.name,
        format!("`{}` was removed ({}){why}", field.name, describe(field)),
    )
    .at(Some(&format!("field/{}", field.name)), None)
    .columns([&field.name])
    .verdicts(consumer, producer);
}

fn report_added(cx: &mut ContractComparison<'_>, field: &Field) {
    let key = format!("field/{}", field.name);
    let old = cx.old.contract;
    if old.reserved.contains(&field.name) {
        let message = format!(
            "the reserved name `{}` is used again, as {}",
            field.name,
            describe(field)
        );
        cx.report(&rules::F005, &field.name, message)
            .at(Some("@reserved"), Some(&key));
        return;
    }

    if let Some(alias) = old
        .renamed
        .iter()
        .find(|renamed| renamed.from == field.name)
    {
        let message = format!(
            "`{}` is now a separate field ({}); it was the old name of `{}`",
            field.name,
            describe(field),
            alias.to
        );
        cx.report(&rules::F005, &field.name, message)
            .at(Some("@renamed_from"), Some(&key))
            .columns([&alias.to]);
        return;
    }

    let (rule, message) = match (field.is_required(), &field.default) {
        (true, None) => (
            &rules::F002,
            format!(
                "`{}` was added: required `{}` without a default",
                field.name, field.ty
            ),
        ),
        (true, Some(default)) => (
            &rules::F002,
            format!(
                "`{}` was added: required `{}` with the default `{default}`",
                field.name, field.ty
            ),
        ),
        (false, _) => (
            &rules::F001,
            format!("`{}` was added: {}", field.name, describe(field)),
        ),
    };

    // Sources without the field continue to work, and no source can have it already, with values
    // that do not fit.
    let is_harmless = !field.is_required()
        && cx.new.contract.drift.missing != OnFail::Fail
        && old.drift.extra == OnFail::Fail;
    let producer = if is_harmless {
        Compatible
    } else {
        rule.producer
    };

    cx.report(rule, &field.name, message)
        .at(None, Some(&key))
        .verdicts(addition_for_consumers(old), producer);
}

fn report_renamed(cx: &mut ContractComparison<'_>, from: &str, to: &str) {
    let until = cx
        .new
        .contract
        .renamed
        .iter()
        .find(|renamed| renamed.from == from && renamed.to == to)
        .and_then(|renamed| renamed.until);
    let window = until.map_or_else(
        || "sources may use the old name".to_owned(),
        |until| format!("sources may use the old name until {until}"),
    );
    cx.report(
        &rules::F007,
        to,
        format!("`{from}` was renamed to `{to}`; {window}"),
    )
    .at(Some(&format!("field/{from}")), Some(&format!("field/{to}")))
    .columns([from]);
}

/// Finds undeclared renames: a removed field and an added one in its place that differ only in
/// their names. Each pair is one change, with the verdicts of both.
fn report_undeclared_renames(
    cx: &mut ContractComparison<'_>,
    removed: &mut Vec<&Field>,
    added: &mut Vec<&Field>,
) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let (old_slots, new_slots) = slots(old, new);

    // Aliases and reserved names are not free for another field.
    let used: BTreeSet<&String> = old
        .reserved
        .iter()
        .chain(old.renamed.iter().map(|renamed| &renamed.from))
        .collect();
    let mut successors: BTreeMap<(usize, String), Vec<&Field>> = BTreeMap::new();
    for field in added.iter().filter(|field| !used.contains(&field.name)) {
        if let Some(slot) = new_slots.get(field.name.as_str()) {
            successors
                .entry((*slot, without_name(field)))
                .or_default()
                .push(field);
        }
    }

    // A reserved name means that the field was removed on purpose.
    let reserved: BTreeSet<&String> = new.reserved.iter().collect();
    let mut taken: BTreeSet<&str> = BTreeSet::new();
    removed.retain(|field| {
        let slot = old_slots
            .get(field.name.as_str())
            .filter(|_| !reserved.contains(&field.name));
        let successor = slot.and_then(|slot| successors.remove(&(*slot, without_name(field))));
        // With several candidates, the successor is ambiguous.
        let Some([other]) = successor.as_deref() else {
            return true;
        };

        taken.insert(&other.name);
        let message = format!(
            "`{}` was replaced by `{}`, which has the same type and rules ({})",
            field.name,
            other.name,
            describe(field)
        );
        cx.report(&rules::F006, &field.name, message)
            .at(
                Some(&format!("field/{}", field.name)),
                Some(&format!("field/{}", other.name)),
            )
            .columns([&field.name]);
        false
    });

    added.retain(|field| !taken.contains(field.name.as_str()));
}

/// The position of each field in the old and in the new version: the number of fields above it that
/// both versions have. Fields below the first of these that moved have no position.
fn slots<'c>(
    old: &'c Contract,
    new: &'c Contract,
) -> (BTreeMap<&'c str, usize>, BTreeMap<&'c str, usize>) {
    let names = |contract: &'c Contract| contract.fields.iter().map(|field| field.name.as_str());
    let in_old: BTreeSet<&str> = names(old).collect();
    let in_new: BTreeSet<&str> = names(new).collect();

    let common_in_old = names(old).filter(|name| in_new.contains(name));
    let common_in_new = names(new).filter(|name| in_old.contains(name));
    let unmoved = common_in_old
        .zip(common_in_new)
        .take_while(|(a, b)| a == b)
        .count();

    let slots = |contract: &'c Contract, other: &BTreeSet<&str>| {
        let mut above = 0;
        let slot = |name: &'c str| {
            let slot = (name, above);
            above += usize::from(other.contains(name));
            slot
        };
        names(contract)
            .map(slot)
            .filter(|(_, above)| *above <= unmoved)
            .collect()
    };

    (slots(old, &in_new), slots(new, &in_old))
}

/// A key that is equal for fields that differ only in name and description.
fn without_name(field: &Field) -> String {
    let mut unnamed = Field {
        name: String::new(),
        description: String::new(),
        ..field.clone()
    };
    if let Some(unique) = &mut unnamed.rules.unique {
        unique.columns.clear();
    }
    format!("{unnamed:?}")
}

/// Describes how the order of the common names changed. `None` if it is the same.
pub(super) fn describe_reordering(old: &[String], new: &[String]) -> Option<String> {
    let in_old: BTreeSet<&String> = old.iter().collect();
    let in_new: BTreeSet<&String> = new.iter().collect();
    let before: Vec<&String> = old.iter().filter(|name| in_new.contains(name)).collect();
    let after: Vec<&String> = new.iter().filter(|name| in_old.contains(name)).collect();
    if before == after {
        return None;
    }

    // Leave out the common start and end.
    let start = before
        .iter()
        .zip(&after)
        .take_while(|(a, b)| a == b)
        .count();
    let end = before
        .iter()
        .rev()
        .zip(after.iter().rev())
        .take_while(|(a, b)| a == b)
        .count();

    let part = |names: &[&String]| {
        listed(
            names
                .get(start..names.len().saturating_sub(end))
                .unwrap_or_default(),
        )
    };
    Some(format!("now {}, was {}", part(&after), part(&before)))
}

/// Compares `@deprecated` of a field, or of the contract if `part` is empty.
pub(super) fn deprecation(
    cx: &mut ContractComparison<'_>,
    part: &str,
    key: &str,
    old: Option<Option<Date>>,
    new: Option<Option<Date>>,
) {
    let what = if part.is_empty() {
        "the contract".to_owned()
    } else {
        format!("`{part}`")
    };
    let format_date =
        |until: Option<Date>| until.map_or_else(|| "unset".to_owned(), |until| until.to_string());

    let (rule, message) = match (old, new) {
        (None, Some(None)) => (
            &rules::F011,
            format!("{what} is now deprecated, without a removal date"),
        ),
        (None, Some(Some(until))) => (
            &rules::F011,
            format!("{what} is now deprecated and may be removed after {until}"),
        ),
        (Some(_), None) => (&rules::F013, format!("{what} is no longer deprecated")),
        (Some(old), Some(new)) if old != new => {
            let rule = if is_sooner(new, old) {
                &rules::F012
            } else {
                &rules::F013
            };
            (
                rule,
                format!(
                    "the removal date of {what} is now {}, was {}",
                    format_date(new),
                    format_date(old)
                ),
            )
        }
        _ => return,
    };

    let tag = if key.is_empty() {
        "@deprecated".to_owned()
    } else {
        format!("{key}/@deprecated")
    };
    let columns: Vec<&str> = if part.is_empty() {
        Vec::new()
    } else {
        vec![part]
    };
    cx.report(rule, part, message)
        .near(&tag, key)
        .columns(columns);
}
