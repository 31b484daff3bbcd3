//! Compares the tags of the contract itself: description, version, owner, service levels and
//! compatibility.

use super::fields::{deprecation, description_change};
use super::{ContractComparison, governance, policies};
use crate::change::{ChangedItem, ItemChange};
use crate::text::tag_key;
use runi_model::compatibility::CompatibilityVerdict::{Breaking, Compatible, Review};
use runi_model::compatibility::rules;
use runi_model::contract::{
    AcceptedChange, Compatibility, CompatibilityHistory, CompatibilityMode, ContractOwner,
    Freshness, OnFail,
};
use runi_model::scalar::{Date, Duration};

pub(super) fn compare(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    if old.doc != new.doc {
        cx.report(
            &rules::S003,
            "",
            description_change("the description of the contract", &old.doc, &new.doc),
        )
        .at(Some(""), Some(""));
    }
    version(cx);
    owner(cx);
    deprecation(cx, "", "", old.deprecated, new.deprecated);
    compatibility(cx);
    governance::contract(cx);
    policies::contract(cx);
    freshness(cx);
    retention(cx);
    reserved(cx);
    aliases(cx);
    new_aliases(cx);
    accepts(cx);
}

/// Reports a version that was removed or decreased.
fn version(cx: &mut ContractComparison<'_>) {
    let message = match (cx.old.contract.version, cx.new.contract.version) {
        (Some(old), None) => format!("the version is now unset, was {old}"),
        (Some(old), Some(new)) if new < old => format!("the version is now {new}, was {old}"),
        _ => return,
    };
    cx.report(&rules::X005, "", message).at_tag("@version");
}

fn owner(cx: &mut ContractComparison<'_>) {
    let (old, new) = (&cx.old.contract.owner, &cx.new.contract.owner);
    if old == new {
        return;
    }
    let describe = |owner: &Option<ContractOwner>| match owner {
        None => "unset".to_owned(),
        Some(ContractOwner {
            name,
            contact: None,
        }) => format!("`{name}`"),
        Some(ContractOwner {
            name,
            contact: Some(contact),
        }) => format!("`{name}` ({contact})"),
    };
    let message = format!("the owner is now {}, was {}", describe(new), describe(old));
    cx.report(&rules::O001, "", message).at_tag("@owner");
}

fn compatibility(cx: &mut ContractComparison<'_>) {
    let Some(change) = compare_modes(
        &cx.old.contract.compatibility,
        &cx.new.contract.compatibility,
        &cx.item,
    ) else {
        return;
    };
    cx.report(change.rule, "", change.message)
        .at_tag("@compatibility")
        .verdicts(change.consumer, change.producer);
}

/// Compares two `@compatibility` settings, or two defaults for it.
pub(crate) fn compare_modes(
    old: &Compatibility,
    new: &Compatibility,
    item: &ChangedItem,
) -> Option<ItemChange> {
    if old == new {
        return None;
    }
    let describe = |compatibility: &Compatibility| {
        format!(
            "`{}, history={}`",
            compatibility.mode.as_str(),
            compatibility.history
        )
    };

    // A side is no longer protected if only the old mode covers it.
    let loses = |side: CompatibilityMode| {
        let protects = |compatibility: &Compatibility| {
            compatibility.mode == CompatibilityMode::Full || compatibility.mode == side
        };
        protects(old) && !protects(new)
    };
    // The history has no effect if the mode is `none`.
    let is_shorter = new.mode != CompatibilityMode::None
        && match (&old.history, &new.history) {
            (
                CompatibilityHistory::Transitive,
                CompatibilityHistory::Last | CompatibilityHistory::Since(_),
            )
            | (CompatibilityHistory::Since(_), CompatibilityHistory::Last) => true,
            (CompatibilityHistory::Since(a), CompatibilityHistory::Since(b)) => a != b,
            _ => false,
        };

    let (rule, consumer, producer) = match (
        loses(CompatibilityMode::Consumer),
        loses(CompatibilityMode::Producer),
    ) {
        (true, true) => (&rules::X002, Breaking, Breaking),
        (true, false) => (&rules::X002, Breaking, Compatible),
        (false, true) => (&rules::X002, Compatible, Breaking),
        (false, false) if is_shorter => (&rules::X002, Review, Review),
        (false, false) => (&rules::X003, Compatible, Compatible),
    };

    let message = format!(
        "compatibility is now {}, was {}",
        describe(new),
        describe(old)
    );
    Some(ItemChange {
        consumer,
        producer,
        ..ItemChange::new(rule, item, "", message)
    })
}

fn freshness(cx: &mut ContractComparison<'_>) {
    let (old, new) = (&cx.old.contract.freshness, &cx.new.contract.freshness);
    let (consumer, producer) = match (old, new) {
        (None, None) => return,
        (None, Some(_)) => (Compatible, Review),
        (Some(_), None) => (Breaking, Compatible),
        (Some(old), Some(new)) if cx.new_name(&old.column) != new.column => (Breaking, Review),
        (Some(old), Some(new)) if new.within < old.within => (Compatible, Review),
        (Some(old), Some(new)) if new.within > old.within => (Breaking, Compatible),
        _ => return,
    };
    let describe = |freshness: &Option<Freshness>| {
        freshness.as_ref().map_or_else(
            || "unset".to_owned(),
            |freshness| format!("{} on `{}`", freshness.within, freshness.column),
        )
    };
    let message = format!("freshness is now {}, was {}", describe(new), describe(old));
    cx.report(&rules::L001, "", message)
        .at_tag("@freshness")
        .verdicts(consumer, producer);
}

fn retention(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract.retention, cx.new.contract.retention);
    if old == new {
        return;
    }
    let describe = |retention: Option<Duration>| {
        retention.map_or_else(|| "unlimited".to_owned(), |retention| retention.to_string())
    };
    let rule = if is_sooner(new, old) {
        &rules::L002
    } else {
        &rules::L003
    };
    cx.report(
        rule,
        "",
        format!("retention is now {}, was {}", describe(new), describe(old)),
    )
    .at_tag("@retention");
}

/// Reports names that are no longer reserved. Names that a field now uses are covered by `F005`.
fn reserved(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    for name in old
        .reserved
        .iter()
        .filter(|name| !new.reserved.contains(name) && new.field(name).is_none())
    {
        cx.report(
            &rules::F010,
            name,
            format!("`{name}` is no longer reserved"),
        )
        .at_tag("@reserved");
    }
}

/// Reports aliases that were removed or that expire earlier.
fn aliases(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let describe = |until: Option<Date>| {
        until.map_or_else(
            || "indefinitely".to_owned(),
            |until| format!("until {until}"),
        )
    };

    for (index, alias) in old.renamed.iter().enumerate() {
        let from = &alias.from;
        let field = cx.new_name(&alias.to).to_owned();
        // If the field was removed or has its old name again, another change covers it.
        if new.field(&field).is_none() || new.field(from).is_some() {
            continue;
        }

        let tag = tag_key("@renamed_from", index);
        match new
            .renamed
            .iter()
            .find(|other| other.from == *from && other.to == field)
        {
            None => {
                let message = format!(
                    "`{from}` is no longer accepted as a name for `{field}`, was accepted {}",
                    describe(alias.until)
                );
                cx.report(&rules::F009, from, message)
                    .at(Some(&tag), Some(""));
            }
            Some(other) if is_sooner(other.until, alias.until) => {
                let message = format!(
                    "`{from}` is accepted as a name for `{field}` {}, previously {}",
                    describe(other.until),
                    describe(alias.until)
                );
                cx.report(&rules::F009, from, message)
                    .at(Some(&tag), Some(""))
                    .verdicts(Compatible, Review);
            }
            Some(_) => {}
        }
    }
}

/// Reports existing fields that sources may now also provide under another name, or for longer.
fn new_aliases(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    for (index, alias) in new.renamed.iter().enumerate() {
        let (from, to) = (&alias.from, &alias.to);
        // Added and renamed fields are reported separately.
        if old.field(to).is_none() || new.field(to).is_none() || new.field(from).is_some() {
            continue;
        }

        let until =
            |until: Option<Date>| until.map_or_else(String::new, |until| format!(" until {until}"));
        let before = match old
            .renamed
            .iter()
            .find(|other| other.from == *from && other.to == *to)
        {
            None => String::new(),
            Some(other) if is_sooner(other.until, alias.until) => {
                format!(", previously{}", until(other.until))
            }
            Some(_) => continue,
        };

        // If extra columns failed the run, no existing row has such a column.
        let is_harmless = old.drift.extra == OnFail::Fail && old.field(from).is_none();
        let change = cx
            .report(
                &rules::F014,
                from,
                format!(
                    "`{to}` is now also read from `{from}`{}{before}",
                    until(alias.until)
                ),
            )
            .at(
                Some(&format!("field/{to}")),
                Some(&tag_key("@renamed_from", index)),
            )
            .columns([to]);
        if is_harmless {
            change.verdicts(Compatible, Compatible);
        }
    }
}

/// Whether a period now ends sooner. `None` means that it has no end.
pub(super) fn is_sooner<T: PartialOrd>(new: Option<T>, old: Option<T>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

/// An `@accept` tag in a message.
pub(crate) fn describe_accept(accept: &AcceptedChange) -> String {
    let on = accept
        .on
        .as_ref()
        .map(|on| format!(" on `{on}`"))
        .unwrap_or_default();
    format!(
        "`{}`{on} until {}, by {} (\"{}\")",
        accept.rule, accept.until, accept.by, accept.because
    )
}

fn accepts(cx: &mut ContractComparison<'_>) {
    let (old, new) = (cx.old.contract, cx.new.contract);
    let part = |accept: &AcceptedChange| accept.on.clone().unwrap_or_default();
    for (index, accept) in new
        .accepted
        .iter()
        .enumerate()
        .filter(|(_, accept)| !old.accepted.contains(accept))
    {
        let message = format!("now accepts {}", describe_accept(accept));
        cx.report(&rules::X007, part(accept), message)
            .at(None, Some(&tag_key("@accept", index)));
    }
    for (index, accept) in old
        .accepted
        .iter()
        .enumerate()
        .filter(|(_, accept)| !new.accepted.contains(accept))
    {
        let message = format!("no longer accepts {}", describe_accept(accept));
        cx.report(&rules::X007, part(accept), message)
            .at(Some(&tag_key("@accept", index)), None);
    }
}
