//! Exports contracts as Markdown documentation.

use super::ExportedText;
use runi_model::contract::{
    CompatibilityHistory, Contract, ContractRule, DriftPolicy, Field, Mask, OnFail, UniqueKey,
    ValueRange,
};
use runi_model::types::DataType;
use std::fmt::Write as _;

/// Writes a page in GitHub's Markdown.
pub(super) fn export(contract: &Contract) -> ExportedText {
    let mut page = format!("# {}\n", escape(&contract.name));
    if !contract.doc.is_empty() {
        let _ = write!(
            page,
            "\n{}\n",
            contract
                .doc
                .lines()
                .map(escape)
                .collect::<Vec<_>>()
                .join("\n")
        );
    }

    let properties = properties(contract);
    if !properties.is_empty() {
        page.push_str("\n| | |\n|---|---|\n");
        for (what, value) in properties {
            let _ = writeln!(page, "| {what} | {} |", value.replace('|', "\\|"));
        }
    }

    page.push_str(
        "\n## Fields\n\n\
         | Field | Type | Constraints | Privacy | Description |\n\
         |---|---|---|---|---|\n",
    );
    let with_nested = contract.fields.iter().flat_map(|field| {
        std::iter::once(field.clone()).chain(field.nested_fields().map(|(_, nested)| nested))
    });
    for field in &with_nested.collect::<Vec<_>>() {
        let row = [
            code(&field.name),
            type_text(&field.ty),
            constraints(contract, field),
            privacy(field),
            description_text(field),
        ];
        let _ = writeln!(page, "| {} |", row.join(" | "));
    }

    add_section(&mut page, "Rules", rules(contract));
    add_section(&mut page, "Changes", changes(contract));
    ExportedText {
        text: page,
        losses: Vec::new(),
    }
}

fn add_section(page: &mut String, title: &str, items: Vec<String>) {
    if !items.is_empty() {
        let _ = write!(page, "\n## {title}\n\n");
        for item in items {
            let _ = writeln!(page, "- {item}");
        }
    }
}

/// Escapes all characters that Markdown could interpret.
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if matches!(
            c,
            '\\' | '`' | '*' | '_' | '[' | ']' | '<' | '>' | '|' | '#' | '~'
        ) {
            out.push('\\');
        }
        out.push(if c.is_control() { ' ' } else { c });
    }
    out
}

/// A code span that also works inside a table.
fn code(text: &str) -> String {
    let text: String = text
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    let longest = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest + 1);
    let space = if text.starts_with('`') || text.ends_with('`') {
        " "
    } else {
        ""
    };
    format!("{fence}{space}{}{space}{fence}", text.replace('|', "\\|"))
}

fn policy(on_fail: Option<OnFail>) -> &'static str {
    match on_fail {
        None => "",
        Some(OnFail::Warn) => " (otherwise a warning)",
        Some(OnFail::Quarantine) => " (otherwise the row is quarantined)",
        Some(OnFail::Fail) => " (otherwise the run fails)",
    }
}

fn properties(contract: &Contract) -> Vec<(&'static str, String)> {
    let mut properties = Vec::new();
    if let Some(version) = contract.version {
        properties.push(("Version", version.to_string()));
    }
    if let Some(owner) = &contract.owner {
        let contact = owner
            .contact
            .as_ref()
            .map(|contact| format!(", {}", escape(contact)))
            .unwrap_or_default();
        properties.push(("Owner", format!("{}{contact}", escape(&owner.name))));
    }
    if let Some(level) = &contract.classification {
        properties.push(("Classification", level.as_str().to_owned()));
    }
    if !contract.compliance.is_empty() {
        properties.push(("Compliance", escape(&contract.compliance.join(", "))));
    }

    let history = match &contract.compatibility.history {
        CompatibilityHistory::Last => String::new(),
        CompatibilityHistory::Transitive => ", with every earlier version".to_owned(),
        CompatibilityHistory::Since(tag) => format!(", with every version since {}", escape(tag)),
    };
    properties.push((
        "Compatibility",
        format!("{}{history}", contract.compatibility.mode.as_str()),
    ));

    for key in &contract.keys {
        properties.push((
            if key.primary { "Key" } else { "Unique" },
            format!("{}{}", columns(&key.columns), policy(key.on_fail)),
        ));
    }
    if let Some(freshness) = &contract.freshness {
        properties.push((
            "Freshness",
            format!("{} by {}", freshness.within, code(&freshness.column)),
        ));
    }
    if let Some(retention) = &contract.retention {
        properties.push(("Retention", retention.to_string()));
    }
    if let Some(until) = &contract.deprecated {
        properties.push((
            "Deprecated",
            until.map_or_else(|| "yes".to_owned(), |until| format!("until {until}")),
        ));
    }
    if contract.on_fail != OnFail::default() {
        properties.push((
            "Rows that break a rule",
            if contract.on_fail == OnFail::Warn {
                "are kept, with a warning"
            } else {
                "fail the run"
            }
            .to_owned(),
        ));
    }

    let drift = &contract.drift;
    if *drift != DriftPolicy::default() {
        let policies = [
            ("missing", drift.missing),
            ("extra", drift.extra),
            ("retyped", drift.retyped),
            ("reordered", drift.reordered),
        ];
        let policies = policies.map(|(what, policy)| {
            format!(
                "{what}: {}",
                if policy == OnFail::Fail {
                    "fails"
                } else {
                    "warns"
                }
            )
        });
        properties.push(("Schema drift", policies.join(", ")));
    }

    properties
}

fn columns(columns: &[String]) -> String {
    columns
        .iter()
        .map(|column| code(column))
        .collect::<Vec<_>>()
        .join(", ")
}

fn type_text(ty: &DataType) -> String {
    match ty {
        DataType::Enum(values) => format!("one of {}", columns(values)),
        other => code(&other.to_string()),
    }
}

fn bounds(range: &ValueRange, what: &str) -> String {
    let (more, less) = if range.exclusive {
        ("above", "below")
    } else {
        ("at least", "at most")
    };
    let min = range
        .min
        .as_ref()
        .map(|min| format!("{more} {}", escape(min)));
    let max = range
        .max
        .as_ref()
        .map(|max| format!("{less} {}", escape(max)));
    let both: Vec<String> = min.into_iter().chain(max).collect();
    format!("{what}{}{}", both.join(", "), policy(range.on_fail))
}

fn constraints(contract: &Contract, field: &Field) -> String {
    let rules = &field.rules;
    let mut out = Vec::new();
    if let Some(on_fail) = rules.required {
        out.push(format!("**required**{}", policy(on_fail)));
    }
    if contract
        .keys
        .iter()
        .any(|key| key.primary && key.columns.contains(&field.name))
    {
        out.push("part of the key".to_owned());
    }
    if let Some(UniqueKey { on_fail, .. }) = &rules.unique {
        out.push(format!("unique{}", policy(*on_fail)));
    }

    out.extend(rules.range.as_ref().map(|range| bounds(range, "")));
    out.extend(rules.length.as_ref().map(|range| bounds(range, "length: ")));
    if let Some((pattern, on_fail)) = &rules.matches {
        out.push(format!("matches {}{}", code(pattern), policy(*on_fail)));
    }
    if let Some((format, on_fail)) = &rules.format {
        out.push(format!("format {}{}", escape(format), policy(*on_fail)));
    }
    if let Some(on_fail) = rules.enumeration {
        out.push(format!("one of the listed values{}", policy(Some(on_fail))));
    }
    if let Some(on_fail) = rules.conversion {
        out.push(format!("convertible to its type{}", policy(Some(on_fail))));
    }

    for reference in contract
        .references
        .iter()
        .filter(|reference| reference.column == field.name)
    {
        let target = format!("{}.{}", reference.contract, reference.target);
        out.push(format!(
            "references {}{}",
            code(&target),
            policy(reference.on_fail)
        ));
    }

    out.join("; ")
}

fn privacy(field: &Field) -> String {
    let sensitivity = &field.sensitivity;
    let mut out = Vec::new();
    out.extend(
        sensitivity
            .pii
            .as_ref()
            .map(|pii| format!("**personal**: {}", escape(pii))),
    );
    out.extend(
        sensitivity
            .classification
            .map(|level| level.as_str().to_owned()),
    );

    if !sensitivity.access.is_empty() {
        out.push(format!(
            "access: {}",
            escape(&sensitivity.access.join(", "))
        ));
    }
    if let Some(mask) = &sensitivity.mask {
        let detail = match mask {
            Mask::Partial { keep } => format!(", keeps the last {keep}"),
            Mask::Generalise { to } => format!(" to {}", escape(to)),
            _ => String::new(),
        };
        out.push(format!("mask: {}{detail}", mask.name()));
    }

    out.join("; ")
}

fn description_text(field: &Field) -> String {
    let mut out = Vec::new();
    if !field.description.is_empty() {
        out.push(escape(&field.description));
    }
    out.extend(
        field
            .unit
            .as_ref()
            .map(|unit| format!("in {}", escape(unit))),
    );
    out.extend(
        field
            .default
            .as_ref()
            .map(|default| format!("default {}", code(default))),
    );

    if let Some(until) = &field.deprecated {
        out.push(until.map_or_else(
            || "**deprecated**".to_owned(),
            |until| format!("**deprecated**, until {until}"),
        ));
    }
    out.join("; ")
}

fn rules(contract: &Contract) -> Vec<String> {
    let line = |rule: &ContractRule| {
        let title = if rule.title == rule.sql {
            String::new()
        } else {
            format!("{}: ", escape(&rule.title))
        };
        format!("{title}{}{}", code(&rule.sql), policy(rule.on_fail))
    };
    contract.rules.iter().map(line).collect()
}

fn changes(contract: &Contract) -> Vec<String> {
    let mut out = Vec::new();
    for renamed in &contract.renamed {
        let until = renamed
            .until
            .map(|until| format!("; the old name is accepted until {until}"))
            .unwrap_or_default();
        out.push(format!(
            "{} was renamed to {}{until}",
            code(&renamed.from),
            code(&renamed.to)
        ));
    }

    if !contract.reserved.is_empty() {
        out.push(format!("reserved names: {}", columns(&contract.reserved)));
    }

    for accept in &contract.accepted {
        let on = accept
            .on
            .as_ref()
            .map(|on| format!(" on {}", code(on)))
            .unwrap_or_default();
        let rule = escape(&accept.rule);
        let because = escape(&accept.because);
        let by = escape(&accept.by);
        out.push(format!(
            "the break of {rule}{on} is accepted until {}: {because} ({by})",
            accept.until
        ));
    }

    out
}
