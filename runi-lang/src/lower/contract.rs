//! Reads contracts and their tags.

use super::args::{TagNode, text};
use super::context::{LowerContext, SeenNames, children, doc, tags, tokens};
use super::field;
use super::sql::one_line;
use crate::ast::ItemSpans;
use crate::syntax::tags::{TagPosition, positions_of};
use crate::syntax::{SyntaxKind, SyntaxNode};
use runi_model::contract::{
    AcceptedChange, Classification, Compatibility, CompatibilityMode, Contract, ContractOwner,
    ContractRule, DuplicatePolicy, ForeignKey, Freshness, OnFail, RenamedField, UniqueKey,
};
use runi_model::scalar::Date;
use rustc_hash::FxHashMap;

/// Tags that may appear more than once in a contract.
const REPEATABLE: &[&str] = &[
    "unique",
    "rule",
    "references",
    "renamed_from",
    "reserved",
    "accept",
];

/// The tags of a contract that were read so far.
#[derive(Default)]
struct SeenTags {
    counts: FxHashMap<String, usize>,
    rules: SeenNames,
    /// Whether `@key` has `duplicates=`.
    has_key_policy: bool,
}

/// Reads a contract whose name is already declared, and records the ranges of its parts in `spans`.
pub(super) fn contract(
    cx: &mut LowerContext<'_>,
    item: &SyntaxNode,
    name: String,
    spans: &mut ItemSpans,
) -> Contract {
    let mut contract = Contract::new(name);
    contract.doc = doc(item);

    let keyword = tokens(item)
        .find(|token| token.kind() == SyntaxKind::ContractKw)
        .map(|token| token.text_range().start());
    let mut seen = SeenTags::default();
    for tag in tags(item) {
        if keyword.is_some_and(|keyword| tag.name_range.start() < keyword) {
            cx.misplaced(&tag, "put it below the name of the contract");
        } else {
            contract_tag(cx, &tag, &mut contract, spans, &mut seen);
        }
    }

    // `duplicates=reject_all` must differ from a key without a policy, which is stricter in sinks.
    for key in contract.keys.iter_mut().filter(|key| key.primary) {
        if seen.has_key_policy && !key.has_explicit_policy() {
            key.on_fail = Some(contract.on_fail);
        }
    }

    let fields: Vec<SyntaxNode> = children(item, SyntaxKind::Field).collect();
    contract.fields.reserve_exact(fields.len());
    // A field has the ranges of its name, its type, and about one tag.
    spans.0.reserve(3 * fields.len());
    for node in &fields {
        contract
            .fields
            .extend(field::field(cx, node, &contract.name, spans));
    }
    for node in children(item, SyntaxKind::NestedField) {
        field::nested_field(cx, &node, &mut contract, spans);
    }

    contract
}

fn contract_tag(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    contract: &mut Contract,
    spans: &mut ItemSpans,
    seen: &mut SeenTags,
) {
    match positions_of(&tag.name) {
        Some(positions) if positions.contains(&TagPosition::Contract) => {}
        Some(positions) if positions.contains(&TagPosition::Field) => {
            return cx.misplaced(tag, "put it on the line of the field");
        }
        Some(_) => return cx.misplaced(tag, "move it to a feature file"),
        None => {
            if let Some(near) = cx.unknown_tag(tag, &[TagPosition::Contract]) {
                contract_tag(cx, &tag.renamed(near), contract, spans, seen);
            }
            return;
        }
    }

    let key = [contract.name.as_str(), "/@", tag.name.as_str()].concat();
    if REPEATABLE.contains(&tag.name.as_str()) {
        let count = seen.counts.entry(tag.name.clone()).or_default();
        *count += 1;
        spans.0.insert(
            if *count == 1 {
                key
            } else {
                format!("{key}#{count}")
            },
            tag.range(),
        );
    } else if !cx.declare_tag(spans, key, tag) {
        return;
    }

    match tag.name.as_str() {
        "version" => {
            if let Some(value) = cx.single(tag, "a version", "@version(1.0.0)") {
                contract.version = cx.parsed(&value, "version").map(|version| version.value);
            }
        }
        "owner" => {
            cx.check_args(tag, 1, &["contact"]);
            if let Some(name) = cx.required(
                tag,
                "a team or person",
                "@owner(team, contact=\"team@example.com\")",
            ) {
                contract.owner = Some(ContractOwner {
                    name: text(&name).value,
                    contact: tag.text("contact").map(|contact| contact.value),
                });
            }
        }
        "classification" => contract.classification = classification(cx, tag),
        "compliance" => {
            cx.check_args(tag, usize::MAX, &[]);
            contract.compliance = cx.required_list(tag, "a regulation", "@compliance(GDPR)");
        }
        "compatibility" => contract.compatibility = compatibility(cx, tag),
        "key" | "unique" => {
            seen.has_key_policy |= tag.name == "key" && tag.args.named("duplicates").is_some();
            contract.keys.extend(unique_key(cx, tag));
        }
        "rule" => rule(cx, tag, contract, spans, &mut seen.rules),
        "references" => contract.references.extend(reference(cx, tag)),
        "freshness" => contract.freshness = freshness(cx, tag),
        "retention" => {
            if let Some(value) = cx.single(tag, "a duration", "@retention(730d)") {
                contract.retention = cx.parsed(&value, "duration").map(|duration| duration.value);
            }
        }
        "deprecated" => contract.deprecated = Some(deprecated(cx, tag)),
        "renamed_from" => contract.renamed.extend(renamed(cx, tag)),
        "reserved" => {
            cx.check_args(tag, usize::MAX, &[]);
            contract
                .reserved
                .extend(cx.required_list(tag, "a name", "@reserved(old_name)"));
        }
        "accept" => contract.accepted.extend(accept(cx, tag)),
        "on_fail" => {
            if let Some(value) = cx.single(tag, "a policy", "@on_fail(quarantine)")
                && let Some(policy) = cx.policy(&value)
            {
                contract.on_fail = policy;
            }
        }
        "drift" => drift(cx, tag, contract),
        _ => {}
    }
}

/// `@classification` of a contract or a field.
pub(super) fn classification(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Classification> {
    let value = cx.single(tag, "a level", "@classification(internal)")?;
    cx.one_of(
        &value,
        "classification",
        &Classification::ALL,
        Classification::as_str,
    )
}

/// The last day of a deprecated contract or field, if it is given.
pub(super) fn deprecated(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Date> {
    cx.check_args(tag, 0, &["until"]);
    until(cx, tag)
}

/// The date in `until=`.
pub(super) fn until(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Date> {
    let value = tag.args.named("until")?;
    cx.parsed(value, "date").map(|date| date.value)
}

fn compatibility(cx: &mut LowerContext<'_>, tag: &TagNode) -> Compatibility {
    cx.check_args(tag, 1, &["history"]);
    let mut result = Compatibility::default();
    let mode = tag.args.positional().next();
    let history = tag.args.named("history");

    match mode {
        Some(mode) => {
            let mode = cx.one_of(
                mode,
                "compatibility mode",
                &CompatibilityMode::ALL,
                CompatibilityMode::as_str,
            );
            result.mode = mode.unwrap_or_default();
        }
        None if history.is_none() => cx.missing_argument(tag, "a mode", "@compatibility(full)"),
        None => {}
    }

    if let Some(value) = history {
        match value.value.as_str().parse() {
            Ok(history) => result.history = history,
            Err(_) => {
                // This reports the value, because it is none of these.
                cx.choice(
                    value,
                    "value for `history`",
                    &["last", "transitive", "since:TAG"],
                );
            }
        }
    }

    result
}

/// The columns and policies of `@key` and `@unique`.
fn unique_key(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<UniqueKey> {
    cx.check_args(tag, usize::MAX, &["duplicates", "order", "on_fail"]);
    let columns = cx.required_list(tag, "a column", &format!("@{}(column)", tag.name));
    let duplicates = duplicates(cx, tag);
    let order = tag.args.named("order").map(text);
    if let Some(order) = order
        .as_ref()
        .filter(|_| duplicates == DuplicatePolicy::RejectAll)
    {
        cx.unexpected(
            order.range,
            "`order=` without `duplicates=`",
            "write `duplicates=keep_last` before it",
        );
    }
    let order = order.map(|order| order.value);
    let key = UniqueKey {
        columns,
        primary: tag.name == "key",
        duplicates,
        order,
        on_fail: cx.on_fail(tag),
    };
    (!key.columns.is_empty()).then_some(key)
}

/// The `duplicates=` of `@key` and `@unique`.
pub(super) fn duplicates(cx: &mut LowerContext<'_>, tag: &TagNode) -> DuplicatePolicy {
    let value = tag.args.named("duplicates");
    value
        .and_then(|value| {
            cx.one_of(
                value,
                "value for `duplicates`",
                &DuplicatePolicy::ALL,
                DuplicatePolicy::as_str,
            )
        })
        .unwrap_or_default()
}

fn rule(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    contract: &mut Contract,
    spans: &mut ItemSpans,
    titles: &mut SeenNames,
) {
    cx.check_args(tag, 0, &["on_fail"]);
    let on_fail = cx.on_fail(tag);
    let Some(body) = tag.body() else { return };
    let range = body.text_range();
    let sql = one_line(&body);
    let title = tag.title();

    let key = format!("{}/rule/{}", contract.name, contract.rules.len());
    spans.0.insert(format!("{key}/sql"), range);
    spans
        .0
        .insert(key, title.as_ref().map_or(range, |title| title.range));

    if let Some(title) = &title
        && let Some(first) = titles.insert(&title.value, title.range)
    {
        cx.duplicate(title.range, &format!("the rule \"{}\"", title.value), first);
    }

    let title = title.map_or_else(|| sql.clone(), |title| title.value);
    contract.rules.push(ContractRule {
        title,
        sql,
        on_fail,
    });
}

fn reference(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<ForeignKey> {
    const EXAMPLE: &str = "@references(column, Contract.column)";
    cx.check_args(tag, 2, &["on_fail"]);
    let on_fail = cx.on_fail(tag);
    let mut parts = tag.args.positional().map(text);
    let (Some(column), Some(target)) = (parts.next(), parts.next()) else {
        cx.missing_argument(tag, "a column and another contract's column", EXAMPLE);
        return None;
    };
    let Some((contract, field)) = target
        .value
        .split_once('.')
        .filter(|(a, b)| !a.is_empty() && !b.is_empty())
    else {
        cx.invalid(&target, "column of a contract", EXAMPLE);
        return None;
    };
    Some(ForeignKey {
        column: column.value,
        contract: contract.to_owned(),
        target: field.to_owned(),
        on_fail,
    })
}

fn freshness(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Freshness> {
    const EXAMPLE: &str = "@freshness(15m, on=column)";
    cx.check_args(tag, 1, &["on"]);
    let within = cx.required(tag, "the maximum age of the newest row", EXAMPLE)?;
    let within = cx.parsed(&within, "duration")?.value;
    let column = cx.required_named(tag, "on", "`on=`, a timestamp column", EXAMPLE)?;
    Some(Freshness {
        within,
        column: text(&column).value,
    })
}

fn renamed(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<RenamedField> {
    const EXAMPLE: &str = "@renamed_from(old, to=new, until=2027-03-31)";
    cx.check_args(tag, 1, &["to", "until"]);
    let from = cx.required(tag, "the old name", EXAMPLE)?;
    let until = until(cx, tag);
    let to = cx.required_named(tag, "to", "`to=`, the current name", EXAMPLE)?;
    Some(RenamedField {
        from: text(&from).value,
        to: text(&to).value,
        until,
    })
}

/// `@accept` of a contract, or above a scenario or step.
pub(super) fn accept(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<AcceptedChange> {
    const EXAMPLE: &str = "@accept(F004, on=field, until=2027-01-31, because=\"why\", by=\"@who\")";
    cx.check_args(tag, 1, &["on", "until", "because", "by"]);
    let rule = cx.required(tag, "the rule to accept", EXAMPLE)?;
    cx.required_named(tag, "until", "`until=`, a date", EXAMPLE)?;
    let because = cx.required_named(tag, "because", "`because=`, a reason", EXAMPLE)?;
    let by = cx.required_named(tag, "by", "`by=`, the responsible person", EXAMPLE)?;
    Some(AcceptedChange {
        rule: text(&rule).value,
        on: tag.text("on").map(|field| field.value),
        until: until(cx, tag)?,
        because: text(&because).value,
        by: text(&by).value,
    })
}

fn drift(cx: &mut LowerContext<'_>, tag: &TagNode, contract: &mut Contract) {
    cx.check_args(tag, 0, &["missing", "extra", "retyped", "reordered"]);
    if tag.args.items.is_empty() {
        cx.missing_argument(tag, "a kind of drift", "@drift(extra=fail)");
    }
    let drift = &mut contract.drift;
    for (name, policy) in [
        ("missing", &mut drift.missing),
        ("extra", &mut drift.extra),
        ("retyped", &mut drift.retyped),
        ("reordered", &mut drift.reordered),
    ] {
        if let Some(value) = tag.args.named(name)
            && let Some(on_fail) = cx.one_of(
                value,
                "drift policy",
                &[OnFail::Fail, OnFail::Warn],
                OnFail::as_str,
            )
        {
            *policy = on_fail;
        }
    }
}
