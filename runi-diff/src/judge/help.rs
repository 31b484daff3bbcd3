//! Help texts for denied changes and warnings.

use crate::change::{ItemChange, ItemKind};
use crate::inferred::is_about_inferred_contract;
use runi_model::compatibility::CompatibilityVerdict::Compatible;
use runi_model::contract::{Contract, OnFail};

// Endings of help texts that recommend `--with-data`.
const CHECK_VALUES: &str = ", or run `runi diff --with-data` to check that all values fit";
const COUNT_NULLS: &str = "; `runi diff --with-data` counts the rows without it";
const COUNT_VIOLATIONS: &str = ", or run `runi diff --with-data` to count violating rows";

/// Removes the advice to check the data, for a comparison that has done so.
pub(crate) fn remove_data_advice(help: &mut String) {
    for advice in [CHECK_VALUES, COUNT_NULLS, COUNT_VIOLATIONS] {
        if help.ends_with(advice) {
            help.truncate(help.len() - advice.len());
        }
    }
}

/// Help for a new field, which existing consumers may reject and existing sources may lack.
pub(super) fn new_field(change: &ItemChange, after: Option<&Contract>) -> String {
    let for_consumers = format!(
        "update the consumers first: with `@drift(extra=fail)`, the old contract rejects `{}`",
        change.part
    );
    let for_producers = new_field_for_producers(change, after);

    match (change.consumer, change.producer) {
        (Compatible, _) => for_producers,
        (_, Compatible) => for_consumers,
        _ => format!("{for_consumers}; {for_producers}"),
    }
}

fn new_field_for_producers(change: &ItemChange, after: Option<&Contract>) -> String {
    let field = &change.part;
    let is_nested = field.contains('.');
    match after {
        Some(contract) if !is_nested && contract.drift.missing == OnFail::Fail => {
            format!(
                "sources without `{field}` stop the run; add `@drift(missing=warn)` to the \
                 contract to allow them"
            )
        }
        _ => format!(
            "check the sources that already send `{field}`: its values are now read, and those \
             that do not fit break their rows"
        ),
    }
}

/// Help for a change that is denied or needs a review.
pub(super) fn help(change: &ItemChange) -> String {
    let part = &change.part;
    if is_about_inferred_contract(change) {
        return inferred_contract_help(change);
    }
    if let Some(specific) = rule_help(change) {
        return specific;
    }

    match change.item.kind {
        ItemKind::Workspace => format!(
            "undo it, or ask an owner to approve it in `Runi.toml`: `[[compatibility.accept]]` \
             with `rule = \"{}\"`, `on = \"{part}\"`, `until`, `because` and `by`",
            change.rule.id
        ),
        ItemKind::Contract => format!(
            "undo it, or ask an owner to approve it with {}",
            accept_tag(change)
        ),
        ItemKind::Scenario => format!(
            "ask the affected consumers, then add {} above the `Scenario:`",
            accept_tag(change)
        ),
        ItemKind::Step => format!(
            "ask the affected consumers, then add {} above the `Step:`",
            accept_tag(change)
        ),
    }
}

/// Help for a sink without a contract, which has no tags to deprecate or rename a field.
fn inferred_contract_help(change: &ItemChange) -> String {
    let action = if change.producer.breaks() {
        "plan a reload of the stored rows with `runi run --full-refresh`"
    } else {
        "check the scenarios that read the sink"
    };
    format!(
        "{action}, then add {} above the `Scenario:`",
        accept_tag(change)
    )
}

/// The help text specific to the change's rule, if any.
fn rule_help(change: &ItemChange) -> Option<String> {
    let part = &change.part;
    let column = change.columns.first().map_or("the column", String::as_str);

    Some(match change.rule.id {
        "F002" => format!(
            "make `{part}` optional until all producers send it, and add \
             `@drift(missing=warn)`"
        ),
        "F003" | "F004" => {
            format!(
                "keep `{part}` and mark it `@deprecated(until=…)`; if it was renamed, add \
                 `@renamed_from({part}, to=…)`"
            )
        }
        "F005" => format!(
            "choose another name: `{part}` is reserved, or was the name of another \
             field"
        ),
        "F006" => format!(
            "if the field was renamed, add `@renamed_from({part}, to=…, until=…)`; \
             otherwise keep `{part}`"
        ),
        "F007" | "F009" => "keep the old name until consumers and producers have switched to the \
             new one"
            .to_owned(),
        "F014" => format!(
            "check that the values of `{part}` in existing sources have the \
             meaning and the type of `{column}`"
        ),
        "F008" => "keep the order of the existing fields, or make sure that consumers read \
             fields by name"
            .to_owned(),
        "T004" => format!("keep the wider type of `{part}`{CHECK_VALUES}"),
        "T001" | "T002" | "T003" | "T005" | "T006" | "T007" | "T008" | "T009" => {
            format!("add a field with the new type, and deprecate `{part}`")
        }
        "N001" => format!("fill `{part}` in all rows first{COUNT_NULLS}"),
        "N002" => format!("keep `{part}` required, or add an optional field beside it"),
        "E001" => "tell consumers about the new value first; only enums with \
             `@enum_policy(on_fail=warn)` may gain values"
            .to_owned(),
        "E003" | "E004" => "keep the old value until no row contains it".to_owned(),
        "C001" | "Q001" | "Q003" => {
            format!("start with `on_fail=warn` and watch the counts{COUNT_VIOLATIONS}")
        }
        "C002" | "Q002" | "Q004" => "ask the affected consumers whether they rely on it".to_owned(),
        "K001" => "publish rows with a different key under a new contract".to_owned(),
        "G001" => format!("protect `{part}` with `@mask(…)` or `@access(…)`"),
        "G002" | "G004" | "G005" | "G007" => {
            format!("ask an owner to approve it with {}", accept_tag(change))
        }
        "S001" | "S002" => format!(
            "add a field with the new meaning: consumers cannot notice \
             that the meaning of `{part}` changed"
        ),
        "L001" | "L002" => "agree on it with the affected consumers".to_owned(),
        "P001" => format!(
            "fix `{column}` in an earlier step, or change the contract so that \
             consumers learn about it"
        ),
        "P002" | "P003" => {
            format!("write `{column}` as before, or change the contract of the consumer")
        }
        "P005" | "P008" => "undo it, or take this step in each environment that has loaded the \
             sink; `@accept` does not affect the run"
            .to_owned(),
        "P006" => format!(
            "give the sink `{part}` a contract, which sets the order of its \
             columns, or write a header"
        ),
        "P007" => "change the contract of the reader in the same pull request, or write its \
             columns as before"
            .to_owned(),
        "X001" => {
            "mark the contract `@deprecated(until=…)` and remove it after that date".to_owned()
        }
        "X005" | "X006" => "run `runi contract bump`".to_owned(),
        _ => return None,
    })
}

/// The tag that approves a change.
fn accept_tag(change: &ItemChange) -> String {
    let needs_no_quotes = |part: &str| {
        part.chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'))
    };
    let on = match change.part.as_str() {
        "" => String::new(),
        part if needs_no_quotes(part) => format!(", on={part}"),
        part => format!(", on=\"{part}\""),
    };
    format!(
        "`@accept({}{on}, until=…, because=\"…\", by=\"@…\")`",
        change.rule.id
    )
}
