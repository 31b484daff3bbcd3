//! The catalog as an HTML page, which also works without JavaScript.

use super::CatalogEntry;
use crate::render::html::{escape, page, tag};
use runi_model::contract::{Classification, Field};
use std::fmt::Write as _;

const SCRIPT: &str = "
const find = document.getElementById('find');
const all = [...document.querySelectorAll('details')];
find.hidden = false;
find.addEventListener('input', () => {
  const words = find.value.toLowerCase().split(/\\s+/).filter(Boolean);
  let shown = 0;
  for (const item of all) {
    const fits = words.every((word) => item.textContent.toLowerCase().includes(word));
    item.classList.toggle('gone', !fits);
    shown += fits ? 1 : 0;
  }
  document.getElementById('count').textContent = shown + ' of ' + all.length;
});
const open = () => { const item = document.getElementById(decodeURIComponent(location.hash.slice(1))); if (item) item.open = true; };
addEventListener('hashchange', open);
open();
";

pub(crate) fn to_html(workspace: &str, entries: &[CatalogEntry]) -> String {
    let mut out = format!(
        "<input id=\"find\" type=\"search\" placeholder=\"Find a contract, a column, an owner\" aria-label=\"Find\" hidden>\n\
         <p id=\"count\">{} contracts</p>\n",
        entries.len()
    );
    for entry in entries {
        write_contract(&mut out, entry);
    }
    let _ = writeln!(out, "<script>{SCRIPT}</script>");
    page(&format!("{workspace}: contracts"), &out)
}

fn write_contract(out: &mut String, entry: &CatalogEntry) {
    let contract = &entry.contract.binding.contract;
    let name = escape(&contract.name);
    let version = contract
        .version
        .map_or_else(String::new, |version| format!(" <small>{version}</small>"));
    let owner = contract.owner.as_ref().map_or_else(String::new, |owner| {
        format!(" <small>{}</small>", escape(&owner.name))
    });
    let level = contract.classification.map_or_else(String::new, |level| {
        format!(
            " {}",
            tag(level.as_str(), level == Classification::Restricted)
        )
    });
    let _ = write!(
        out,
        "<details id=\"{name}\">\n<summary><h2>{name}</h2>{version}{owner}{level}</summary>\n"
    );
    if !contract.doc.is_empty() {
        let _ = writeln!(out, "<p>{}</p>", escape(&contract.doc));
    }
    out.push_str("<table>\n<tr><th>Field</th><th>Type</th><th>Rules</th><th>Meaning</th></tr>\n");
    for field in &contract.fields {
        let _ = writeln!(
            out,
            "<tr><td><code>{}</code></td><td><code>{}</code></td><td>{}</td><td>{}</td></tr>",
            escape(&field.name),
            escape(&field.ty.to_string()),
            rules(field),
            escape(&field.description)
        );
    }
    out.push_str("</table>\n<dl>\n");
    for (term, text) in facts(entry) {
        let _ = writeln!(out, "<dt>{term}</dt><dd>{text}</dd>");
    }
    out.push_str("</dl>\n</details>\n");
}

fn rules(field: &Field) -> String {
    let mut tags = Vec::new();
    let rules = &field.rules;
    tags.extend(field.is_required().then(|| tag("required", false)));
    tags.extend(rules.unique.as_ref().map(|_| tag("unique", false)));
    for (word, range) in [("range", &rules.range), ("length", &rules.length)] {
        tags.extend(range.as_ref().map(|range| {
            let (min, max) = (
                range.min.as_deref().unwrap_or("…"),
                range.max.as_deref().unwrap_or("…"),
            );
            tag(&format!("{word} {min} – {max}"), false)
        }));
    }
    tags.extend(
        rules
            .matches
            .as_ref()
            .map(|(pattern, _)| tag(&format!("matches {pattern}"), false)),
    );
    tags.extend(rules.format.as_ref().map(|(format, _)| tag(format, false)));
    tags.extend(field.unit.as_ref().map(|unit| tag(unit, false)));
    let labels = &field.sensitivity;
    tags.extend(
        labels
            .pii
            .as_ref()
            .map(|pii| tag(&format!("pii: {pii}"), true)),
    );
    tags.extend(
        labels
            .mask
            .as_ref()
            .map(|mask| tag(&format!("mask: {}", mask.name()), true)),
    );
    tags.extend(
        (!labels.access.is_empty())
            .then(|| tag(&format!("access: {}", labels.access.join(", ")), true)),
    );
    tags.extend(field.deprecated.map(|until| {
        tag(
            &until.map_or_else(
                || "deprecated".to_owned(),
                |day| format!("deprecated until {day}"),
            ),
            true,
        )
    }));
    tags.join(" ")
}

/// Pairs of a term and its HTML.
fn facts(entry: &CatalogEntry) -> Vec<(&'static str, String)> {
    let contract = &entry.contract.binding.contract;
    let mut facts = vec![(
        "File",
        format!("<code>{}</code>", escape(&entry.contract.path)),
    )];
    facts.extend(
        contract
            .owner
            .as_ref()
            .and_then(|owner| Some(("Contact", escape(owner.contact.as_ref()?)))),
    );
    facts.extend(
        (!contract.compliance.is_empty())
            .then(|| ("Compliance", escape(&contract.compliance.join(", ")))),
    );
    facts.extend(contract.keys.iter().map(|key| {
        (
            if key.primary { "Key" } else { "Unique" },
            format!("<code>{}</code>", escape(&key.columns.join(", "))),
        )
    }));
    facts.extend(contract.rules.iter().map(|rule| {
        (
            "Rule",
            format!("{} <code>{}</code>", escape(&rule.title), escape(&rule.sql)),
        )
    }));
    facts.extend(contract.references.iter().map(|reference| {
        let target = escape(&reference.contract);
        let text = format!(
            "<code>{}</code> refers to <a href=\"#{target}\">{target}</a>.{}",
            escape(&reference.column),
            escape(&reference.target)
        );
        ("References", text)
    }));
    facts.extend(contract.freshness.as_ref().map(|freshness| {
        (
            "Freshness",
            format!(
                "{} on <code>{}</code>",
                freshness.within,
                escape(&freshness.column)
            ),
        )
    }));
    facts.push((
        "Compatibility",
        contract.compatibility.mode.as_str().to_owned(),
    ));
    facts.extend(
        (!entry.written_by.is_empty())
            .then(|| ("Written by", escape(&entry.written_by.join(", ")))),
    );
    facts.extend(
        (!entry.read_by.is_empty()).then(|| ("Read by", escape(&entry.read_by.join(", ")))),
    );
    facts.push((
        "Hash",
        format!("<code>{}</code>", escape(&entry.contract.binding.hash)),
    ));
    facts
}
