//! SARIF 2.1.0, for code scanning tools.
//!
//! See the [SARIF 2.1.0
//! specification](https://docs.oasis-open.org/sarif/sarif/v2.1.0/sarif-v2.1.0.html).

use super::{LineIndexCache, SourceTexts, repository_path};
use crate::diagnostic::{Diagnostic, DiagnosticSpan, Fix};
use crate::diagnostics::find;
use serde_json::{Value, json as value};
use std::collections::BTreeSet;

const SCHEMA: &str = "https://json.schemastore.org/sarif-2.1.0.json";

/// One run, with a result per diagnostic and a rule per code. `prefix` is put before every path,
/// because code scanning expects paths relative to the repository: the workspace's directory with a
/// trailing `/`, or an empty string.
#[must_use]
pub fn sarif(diagnostics: &[Diagnostic], sources: &SourceTexts, prefix: &str) -> String {
    let mut positions = LineIndexCache::new(sources);
    let ids: Vec<&str> = diagnostics
        .iter()
        .map(|d| d.code.as_str())
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    let rules: Vec<Value> = ids.iter().map(|id| rule(id)).collect();
    let results: Vec<Value> = diagnostics
        .iter()
        .map(|diagnostic| result(diagnostic, &ids, &mut positions))
        .collect();
    sarif_log("runi", rules, results, prefix)
}

/// A log with one run of `tool`. `prefix` is put before the path of every artifact.
pub fn sarif_log(tool: &str, rules: Vec<Value>, results: Vec<Value>, prefix: &str) -> String {
    let mut driver = value!({
        "name": tool,
        "semanticVersion": env!("CARGO_PKG_VERSION"),
        "rules": rules,
    });
    if let Some(url) = crate::release::repository_url() {
        driver["informationUri"] = url.into();
    }

    let run = value!({
        "tool": { "driver": driver },
        "columnKind": "unicodeCodePoints",
        "originalUriBaseIds": { "WORKSPACE": { "description": { "text": "the directory of Runi.toml" } } },
        "results": results,
    });
    let mut log = value!({ "$schema": SCHEMA, "version": "2.1.0", "runs": [run] });
    add_prefix(&mut log, &uri(prefix));
    let mut out = serde_json::to_string_pretty(&log).unwrap_or_default();
    out.push('\n');
    out
}

fn rule(id: &str) -> Value {
    let Some(code) = find(id) else {
        return value!({ "id": id });
    };
    let mut lines = code.page.lines();
    let title = lines
        .next()
        .and_then(|line| line.split_once(": "))
        .map_or(code.name, |(_, title)| title);
    let meaning = lines
        .map(str::trim)
        .find(|line| !line.is_empty())
        .unwrap_or(title);
    value!({
        "id": code.id,
        "name": code.name,
        "shortDescription": { "text": title },
        "fullDescription": { "text": meaning },
        "help": { "text": code.page, "markdown": code.page },
        "defaultConfiguration": { "level": code.severity },
    })
}

/// `rule_ids` are the ids of all rules of the log, in order.
fn result(diagnostic: &Diagnostic, rule_ids: &[&str], positions: &mut LineIndexCache<'_>) -> Value {
    let mut text = diagnostic.message.clone();
    for more in diagnostic.notes.iter().chain(&diagnostic.help) {
        text.push('\n');
        text.push_str(more);
    }

    let mut result = value!({
        "ruleId": diagnostic.code,
        "ruleIndex": rule_ids.iter().position(|id| *id == diagnostic.code),
        "level": diagnostic.severity,
        "message": { "text": text },
    });

    if !diagnostic.span.path.is_empty() {
        result["locations"] = value!([location(
            &diagnostic.span,
            &diagnostic.label,
            None,
            positions
        )]);
    }
    if !diagnostic.labels.is_empty() {
        let labels = diagnostic.labels.iter().enumerate();
        result["relatedLocations"] = labels
            .map(|(at, label)| location(&label.span, &label.message, Some(at + 1), positions))
            .collect();
    }
    if !diagnostic.fixes.is_empty() {
        result["fixes"] = diagnostic
            .fixes
            .iter()
            .map(|fix| fix_object(fix, positions))
            .collect();
    }

    result
}

fn location(
    span: &DiagnosticSpan,
    message: &str,
    id: Option<usize>,
    positions: &mut LineIndexCache<'_>,
) -> Value {
    let mut location = value!({});
    if let Some(id) = id {
        location["id"] = value!(id);
    }
    location["physicalLocation"] = value!({ "artifactLocation": artifact_location(&span.path) });
    if let Some(region) = region(span, positions) {
        location["physicalLocation"]["region"] = region;
    }
    if !message.is_empty() {
        location["message"] = value!({ "text": message });
    }
    location
}

fn region(span: &DiagnosticSpan, positions: &mut LineIndexCache<'_>) -> Option<Value> {
    let (start, end) = positions.resolve(span)?;
    Some(
        value!({ "startLine": start.line, "startColumn": start.column, "endLine": end.line, "endColumn": end.column }),
    )
}

/// The location of a file in the workspace.
pub fn artifact_location(path: &str) -> Value {
    value!({ "uri": uri(path), "uriBaseId": "WORKSPACE" })
}

/// Puts a directory before the path of every artifact of a log.
fn add_prefix(log: &mut Value, prefix: &str) {
    match log {
        Value::Object(object) => {
            if object.contains_key("uriBaseId")
                && let Some(Value::String(uri)) = object.get_mut("uri")
            {
                *uri = repository_path(prefix, uri);
            }
            object
                .values_mut()
                .for_each(|value| add_prefix(value, prefix));
        }
        Value::Array(values) => values
            .iter_mut()
            .for_each(|value| add_prefix(value, prefix)),
        _ => {}
    }
}

/// Percent-encodes a path for a relative URI.
pub fn uri(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'/' | b'.' | b'-' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

fn fix_object(fix: &Fix, positions: &mut LineIndexCache<'_>) -> Value {
    let changes: Vec<Value> = fix
        .edits
        .iter()
        .map(|edit| {
            let deleted = region(
                &DiagnosticSpan::range(edit.path.clone(), edit.range),
                positions,
            );
            let replacement = value!({
                "deletedRegion": deleted,
                "insertedContent": { "text": edit.text },
            });
            value!({
                "artifactLocation": artifact_location(&edit.path),
                "replacements": [replacement],
            })
        })
        .collect();
    value!({ "description": { "text": fix.title }, "artifactChanges": changes })
}

#[cfg(test)]
mod tests {
    use super::super::samples::samples;
    use super::*;

    #[test]
    fn results_refer_to_their_rules_and_locations() {
        let (diagnostics, sources) = samples();
        let log: Value = serde_json::from_str(&sarif(&diagnostics, &sources, "a b/")).unwrap();
        let run = &log["runs"][0];
        let result = &run["results"][0];

        assert_eq!(log["version"], "2.1.0");
        assert_eq!(
            run["tool"]["driver"]["rules"][result["ruleIndex"].as_u64().unwrap() as usize]["id"],
            "E0602"
        );

        let region = &result["locations"][0]["physicalLocation"]["region"];
        assert_eq!(
            region,
            &value!({ "startLine": 2, "startColumn": 10, "endLine": 2, "endColumn": 14 })
        );
        assert_eq!(
            result["fixes"][0]["artifactChanges"][0]["replacements"][0]["insertedContent"]["text"],
            "name"
        );
        assert_eq!(
            run["results"][1]["locations"][0]["physicalLocation"].get("region"),
            None
        );

        assert_eq!(
            result["locations"][0]["physicalLocation"]["artifactLocation"]["uri"],
            "a%20b/Runi.toml"
        );
        assert_eq!(
            result["fixes"][0]["artifactChanges"][0]["artifactLocation"]["uri"],
            "a%20b/Runi.toml"
        );
        assert_eq!(uri("features/a b%.dsl"), "features/a%20b%25.dsl");
    }
}
