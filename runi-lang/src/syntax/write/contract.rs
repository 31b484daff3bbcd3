//! Writes one contract. The destructuring patterns are exhaustive, so that the compiler reports
//! every new part of the model.

use super::UnwritablePart;
use super::text::{data_type, docstring, is_ident, name, quoted, value, value_with};
use runi_model::contract::{
    AcceptedChange, Compatibility, CompatibilityHistory, Contract, ContractOwner, ContractRule,
    DriftPolicy, DuplicatePolicy, Field, FieldRules, ForeignKey, Freshness, Mask, OnFail,
    PathSegment, RenamedField, Sensitivity, UniqueKey, ValueRange,
};
use std::fmt::Write as _;

/// Appends a contract; the formatter lays it out later.
pub(super) fn write(out: &mut String, contract: &Contract) -> Result<(), UnwritablePart> {
    let Contract {
        name,
        doc,
        version,
        owner,
        classification,
        compliance,
        compatibility,
        fields,
        keys,
        rules,
        references,
        freshness,
        retention,
        deprecated,
        on_fail,
        drift,
        renamed,
        reserved,
        accepted,
    } = contract;
    let at = name.as_str();
    if !is_ident(at) {
        return Err(UnwritablePart::new(
            at,
            "a contract's name is one word of letters, digits and `_`",
        ));
    }
    let mut head: Vec<String> = Vec::new();
    if !doc.is_empty() {
        head.push(docstring(at, doc)?);
    }
    head.extend(version.map(|version| format!("@version({version})")));
    if let Some(ContractOwner { name, contact }) = owner {
        let at = format!("{at} @owner");
        let contact = contact
            .as_ref()
            .map(|contact| Ok(format!("contact={}", quoted(&at, contact)?)))
            .transpose()?;
        head.push(tag("owner", [Some(value(&at, name)?), contact]));
    }
    if let Some(level) = classification {
        head.push(tag("classification", [Some(level.as_str().to_owned())]));
    }
    if !compliance.is_empty() {
        head.push(tag("compliance", list(at, compliance)?));
    }
    head.extend(compatibility_tag(at, compatibility)?);
    head.extend(retention.map(|retention| tag("retention", [Some(retention.to_string())])));
    head.extend(
        deprecated.map(|until| tag("deprecated", [until.map(|until| format!("until={until}"))])),
    );
    if *on_fail != OnFail::default() {
        head.push(format!("@on_fail({})", on_fail.as_str()));
    }
    head.extend(drift_tag(drift));

    let mut tail = constraint_tags(at, keys, rules, references, freshness.as_ref())?;
    tail.extend(evolution_tags(at, renamed, reserved, accepted)?);

    // Writing into a string cannot fail.
    let _ = writeln!(out, "Contract: {name}");
    for line in &head {
        let _ = writeln!(out, "  {line}");
    }
    if !fields.is_empty() {
        out.push('\n');
    }
    for field in fields {
        for line in field_lines(at, field)? {
            let _ = writeln!(out, "  {line}");
        }
    }
    if !tail.is_empty() {
        out.push('\n');
    }
    for line in &tail {
        let _ = writeln!(out, "  {line}");
    }
    out.push('\n');
    Ok(())
}

/// The tags below the fields that constrain rows.
fn constraint_tags(
    at: &str,
    keys: &[UniqueKey],
    rules: &[ContractRule],
    references: &[ForeignKey],
    freshness: Option<&Freshness>,
) -> Result<Vec<String>, UnwritablePart> {
    let mut tags: Vec<String> = Vec::new();
    for key in keys {
        let mut args = list(at, &key.columns)?;
        args.extend(key_args(at, key)?);
        tags.push(tag(if key.primary { "key" } else { "unique" }, args));
    }

    for rule in rules {
        tags.push(rule_tag(at, rule)?);
    }

    for ForeignKey {
        column,
        contract,
        target,
        on_fail,
    } in references
    {
        let there = value(at, &format!("{contract}.{target}"))?;
        tags.push(tag(
            "references",
            [Some(value(at, column)?), Some(there), on_fail_arg(*on_fail)],
        ));
    }

    if let Some(Freshness { within, column }) = freshness {
        tags.push(tag(
            "freshness",
            [
                Some(within.to_string()),
                Some(format!("on={}", value(at, column)?)),
            ],
        ));
    }

    Ok(tags)
}

/// The tags below the fields that describe how the contract has evolved.
fn evolution_tags(
    at: &str,
    renamed: &[RenamedField],
    reserved: &[String],
    accepted: &[AcceptedChange],
) -> Result<Vec<String>, UnwritablePart> {
    let mut tags = Vec::new();
    for RenamedField { from, to, until } in renamed {
        let to = format!("to={}", value(at, to)?);
        tags.push(tag(
            "renamed_from",
            [
                Some(value(at, from)?),
                Some(to),
                until.map(|until| format!("until={until}")),
            ],
        ));
    }

    if !reserved.is_empty() {
        tags.push(tag("reserved", list(at, reserved)?));
    }

    for AcceptedChange {
        rule,
        on,
        until,
        because,
        by,
    } in accepted
    {
        let on = on
            .as_ref()
            .map(|on| Ok(format!("on={}", value(at, on)?)))
            .transpose()?;
        let because = format!("because={}", quoted(at, because)?);
        let by = format!("by={}", quoted(at, by)?);
        tags.push(tag(
            "accept",
            [
                Some(value(at, rule)?),
                on,
                Some(format!("until={until}")),
                Some(because),
                Some(by),
            ],
        ));
    }

    Ok(tags)
}

/// `@name`, or `@name(a, b)`.
fn tag(name: &str, args: impl IntoIterator<Item = Option<String>>) -> String {
    let args: Vec<String> = args.into_iter().flatten().collect();
    if args.is_empty() {
        format!("@{name}")
    } else {
        format!("@{name}({})", args.join(", "))
    }
}

fn list(at: &str, words: &[String]) -> Result<Vec<Option<String>>, UnwritablePart> {
    words.iter().map(|word| value(at, word).map(Some)).collect()
}

fn on_fail_arg(on_fail: Option<OnFail>) -> Option<String> {
    on_fail.map(|on_fail| format!("on_fail={}", on_fail.as_str()))
}

/// The arguments of a key after its columns.
fn key_args(
    at: &str,
    UniqueKey {
        columns: _,
        primary: _,
        duplicates,
        order,
        on_fail,
    }: &UniqueKey,
) -> Result<[Option<String>; 3], UnwritablePart> {
    let duplicates = (*duplicates != DuplicatePolicy::default())
        .then(|| format!("duplicates={}", duplicates.as_str()));
    let order = order
        .as_ref()
        .map(|order| Ok(format!("order={}", value(at, order)?)))
        .transpose()?;
    Ok([duplicates, order, on_fail_arg(*on_fail)])
}

fn compatibility_tag(
    at: &str,
    compatibility: &Compatibility,
) -> Result<Option<String>, UnwritablePart> {
    if *compatibility == Compatibility::default() {
        return Ok(None);
    }
    let Compatibility { mode, history } = compatibility;
    let history = match history {
        CompatibilityHistory::Last => None,
        CompatibilityHistory::Transitive | CompatibilityHistory::Since(_) => Some(format!(
            "history={}",
            value_with(at, &history.to_string(), &[':', '/'])?
        )),
    };
    Ok(Some(tag(
        "compatibility",
        [Some(mode.as_str().to_owned()), history],
    )))
}

fn drift_tag(drift: &DriftPolicy) -> Option<String> {
    let default = DriftPolicy::default();
    if *drift == default {
        return None;
    }
    let DriftPolicy {
        missing,
        extra,
        retyped,
        reordered,
    } = *drift;
    let arg = |name: &str, on_fail: OnFail, default: OnFail| {
        (on_fail != default).then(|| format!("{name}={}", on_fail.as_str()))
    };
    let args = [
        arg("missing", missing, default.missing),
        arg("extra", extra, default.extra),
        arg("retyped", retyped, default.retyped),
        arg("reordered", reordered, default.reordered),
    ];
    Some(tag("drift", args))
}

fn rule_tag(at: &str, rule: &ContractRule) -> Result<String, UnwritablePart> {
    let ContractRule {
        title,
        sql,
        on_fail,
    } = rule;
    if sql.contains(['\n', '\r', '\0']) {
        return Err(UnwritablePart::new(
            format!("{at} @rule"),
            "the expression contains a line break or a zero byte",
        ));
    }
    let head = tag("rule", [on_fail_arg(*on_fail)]);
    // A rule without a title uses its expression as the title.
    if title == sql {
        Ok(format!("{head} {sql}"))
    } else {
        Ok(format!("{head} {}: {sql}", quoted(at, title)?))
    }
}

/// The line of a field, followed by those of its nested fields.
fn field_lines(contract: &str, field: &Field) -> Result<Vec<String>, UnwritablePart> {
    let at = format!("{contract}.{}", field.name);
    let column = name(&at, &field.name)?;
    let declaration = format!("{column}  {}", data_type(&at, &field.ty)?);
    let mut lines = vec![field_line(contract, declaration, field)?];

    for (path, nested) in field.nested_fields() {
        let mut declaration = column.clone();
        for segment in &path.0 {
            declaration += &match segment {
                PathSegment::Member(member) => format!(".{}", name(&at, member)?),
                PathSegment::Elements => segment.to_string(),
            };
        }
        lines.push(field_line(contract, declaration, &nested)?);
    }
    Ok(lines)
}

/// The `declaration` of a field, followed by its tags and description.
fn field_line(
    contract: &str,
    declaration: String,
    field: &Field,
) -> Result<String, UnwritablePart> {
    let Field {
        name: column,
        ty: _,
        rules,
        sensitivity,
        unit,
        default,
        deprecated,
        description,
    } = field;

    let at = format!("{contract}.{column}");
    let mut parts = vec![declaration];

    let FieldRules {
        required,
        unique,
        range,
        length,
        matches,
        format,
        enumeration,
        conversion,
        nested: _,
    } = rules;
    parts.extend(required.map(|on_fail| tag("required", [on_fail_arg(on_fail)])));
    if let Some(key) = unique {
        parts.push(tag("unique", key_args(&at, key)?));
    }

    for (word, bounds) in [("range", range), ("length", length)] {
        if let Some(ValueRange {
            min,
            max,
            exclusive,
            on_fail,
        }) = bounds
        {
            let bound =
                |side: &str, text: &Option<String>| -> Result<Option<String>, UnwritablePart> {
                    text.as_ref()
                        .map(|text| Ok(format!("{side}={}", value(&at, text)?)))
                        .transpose()
                };
            let exclusive = exclusive.then(|| "exclusive=true".to_owned());
            parts.push(tag(
                word,
                [
                    bound("min", min)?,
                    bound("max", max)?,
                    exclusive,
                    on_fail_arg(*on_fail),
                ],
            ));
        }
    }

    if let Some((pattern, on_fail)) = matches {
        parts.push(tag(
            "matches",
            [Some(quoted(&at, pattern)?), on_fail_arg(*on_fail)],
        ));
    }
    if let Some((format, on_fail)) = format {
        parts.push(tag(
            "format",
            [Some(value(&at, format)?), on_fail_arg(*on_fail)],
        ));
    }
    parts.extend(enumeration.map(|on_fail| tag("enum_policy", [on_fail_arg(Some(on_fail))])));
    parts.extend(conversion.map(|on_fail| tag("type", [on_fail_arg(Some(on_fail))])));

    if let Some(unit) = unit {
        parts.push(tag("unit", [Some(value(&at, unit)?)]));
    }
    if let Some(default) = default {
        parts.push(tag("default", [Some(default_value(&at, default)?)]));
    }
    parts.extend(
        deprecated.map(|until| tag("deprecated", [until.map(|until| format!("until={until}"))])),
    );

    let Sensitivity {
        pii,
        access,
        classification,
        mask,
    } = sensitivity;
    if let Some(pii) = pii {
        parts.push(tag("pii", [Some(value(&at, pii)?)]));
    }
    if !access.is_empty() {
        parts.push(tag("access", list(&at, access)?));
    }
    if let Some(level) = classification {
        parts.push(tag("classification", [Some(level.as_str().to_owned())]));
    }
    if let Some(mask) = mask {
        parts.push(mask_tag(&at, mask)?);
    }

    if !description.is_empty() {
        parts.push(quoted(&at, description)?);
    }
    Ok(parts.join("  "))
}

fn mask_tag(at: &str, mask: &Mask) -> Result<String, UnwritablePart> {
    let detail = match mask {
        Mask::Null | Mask::Redact | Mask::Hash | Mask::Tokenise | Mask::Encrypt => None,
        Mask::Partial { keep } => Some(format!("keep={keep}")),
        Mask::Generalise { to } => Some(format!("to={}", value(at, to)?)),
    };
    Ok(tag("mask", [Some(mask.name().to_owned()), detail]))
}

/// Writes a default: an SQL string in double quotes, and other SQL unchanged.
fn default_value(at: &str, sql: &str) -> Result<String, UnwritablePart> {
    if let Some(inner) = sql
        .strip_prefix('\'')
        .and_then(|rest| rest.strip_suffix('\''))
    {
        let text = inner.replace("''", "'");
        if text.replace('\'', "''") == inner {
            return quoted(at, &text);
        }
    }
    if sql.contains(['\n', '\r', '\0']) {
        return Err(UnwritablePart::new(
            at,
            "the default contains a line break or a zero byte",
        ));
    }
    Ok(sql.to_owned())
}
