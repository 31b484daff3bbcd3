//! Renders findings as SARIF 2.1.0 for code scanning. Allowed changes are left out.
//!
//! See the [SARIF 2.1.0
//! specification](https://docs.oasis-open.org/sarif/sarif/v2.1.0/sarif-v2.1.0.html).

use super::{
    FindingLocation, LineSpan, SpanLocator, affected_workspaces, describe_evidence, subject,
};
use crate::finding::{DiffFinding, FindingDecision, ImpactHit};
use crate::report::{ItemDiff, LiveDrift, WorkspaceDiff};
use runi_lang::workspace::manifest;
use runi_model::compatibility::{CompatibilityRule, RuleLevel};
use runi_model::diagnostic::render::{artifact_location, sarif_log};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The index of each rule in the log, by id.
type RuleIndexes<'r> = BTreeMap<&'r str, usize>;

/// Renders one run with its rules and a result for each finding. Accepted changes are suppressed
/// results. `prefix` is added to every path, because code scanning expects paths relative to the
/// repository: the workspace's directory with a trailing `/`, or nothing.
#[must_use]
pub fn sarif(diff: &WorkspaceDiff, prefix: &str) -> String {
    let locator = SpanLocator::new(diff);
    let rules = diff
        .findings()
        .map(|finding| finding.change.rule)
        .chain(diff.drift.iter().map(|_| LiveDrift::RULE));
    let rules: BTreeMap<&str, &CompatibilityRule> = rules.map(|rule| (rule.id, rule)).collect();
    let indexes: RuleIndexes<'_> = rules
        .keys()
        .enumerate()
        .map(|(index, id)| (*id, index))
        .collect();

    let findings = diff
        .items
        .iter()
        .flat_map(|item| item.findings.iter().map(move |finding| (item, finding)));
    let mut results: Vec<Value> = findings
        .filter_map(|(item, finding)| finding_result(item, finding, &indexes, &locator))
        .collect();
    results.extend(
        diff.drift
            .iter()
            .filter_map(|drift| drift_result(drift, &indexes)),
    );

    sarif_log(
        "runi diff",
        rules.values().map(|rule| rule_value(rule)).collect(),
        results,
        prefix,
    )
}

fn rule_value(rule: &CompatibilityRule) -> Value {
    let level = match rule.level {
        RuleLevel::Deny => "error",
        RuleLevel::Warn => "warning",
        RuleLevel::Allow => "note",
    };
    json!({
        "id": rule.id,
        "name": rule.name,
        "shortDescription": { "text": rule.summary },
        "fullDescription": { "text": rule.explanation },
        "help": { "text": rule.explanation, "markdown": rule.explanation },
        "defaultConfiguration": { "level": level },
        "properties": { "consumer": rule.consumer, "producer": rule.producer, "bump": rule.bump, "tags": [rule.group] },
    })
}

/// The SARIF level for a decision. `None` for allowed changes.
fn level(decision: &FindingDecision) -> Option<&'static str> {
    match decision {
        FindingDecision::Denied | FindingDecision::Accepted { .. } => Some("error"),
        FindingDecision::Warned => Some("warning"),
        FindingDecision::Allowed => None,
    }
}

fn finding_result(
    item: &ItemDiff,
    finding: &DiffFinding,
    indexes: &RuleIndexes<'_>,
    locator: &SpanLocator<'_>,
) -> Option<Value> {
    let level = level(&finding.decision)?;
    let change = &finding.change;
    let mut message = vec![format!(
        "{} (consumers: {}, producers: {})",
        change.message, change.consumer, change.producer
    )];
    message.extend(describe_evidence(finding));
    message.extend(affected_workspaces(finding));
    message.extend(Some(finding.help.clone()).filter(|help| !help.is_empty()));

    let location = match locator.locate(finding) {
        Some(FindingLocation::After(span)) => {
            json!({ "artifactLocation": artifact_location(&span.path), "region": region(&span) })
        }
        // Code scanning sees only the new version of the file, so a location in the old version has
        // no region.
        Some(FindingLocation::Before(span)) => {
            json!({ "artifactLocation": artifact_location(&span.path) })
        }
        // Code scanning rejects the whole log if one result has no location.
        None => {
            let path = item
                .path_after
                .as_deref()
                .or(item.path_before.as_deref())
                .unwrap_or(manifest::FILE);
            json!({ "artifactLocation": artifact_location(path), "region": { "startLine": 1 } })
        }
    };

    let mut result = json!({
        "ruleId": change.rule.id,
        "ruleIndex": indexes.get(change.rule.id),
        "level": level,
        "message": { "text": message.join("\n") },
        "locations": [{ "physicalLocation": location }],
    });

    if !finding.impact.is_empty() {
        let hits = finding.impact.iter().enumerate();
        result["relatedLocations"] = hits
            .map(|(index, hit)| related_location(index + 1, hit))
            .collect();
    }

    // Contains no line number, so that unrelated edits do not create a new alert.
    result["partialFingerprints"] =
        json!({ "runiDiff/v1": format!("{}:{}", change.rule.id, subject(finding)) });
    if let FindingDecision::Accepted { by, because, until } = &finding.decision {
        let justification = format!("accepted by {by} until {until}: {because}");
        result["suppressions"] =
            json!([{ "kind": "inSource", "status": "accepted", "justification": justification }]);
    }

    Some(result)
}

/// An affected location.
fn related_location(id: usize, hit: &ImpactHit) -> Value {
    let package = hit
        .package
        .as_ref()
        .map_or(String::new(), |package| format!(" in `{package}`"));
    let column = if hit.column.is_empty() {
        "rows".to_owned()
    } else {
        format!("`{}`", hit.column)
    };
    json!({
        "id": id,
        "physicalLocation": { "artifactLocation": artifact_location(&hit.path), "region": { "startLine": hit.line } },
        "message": { "text": format!("`{}`{package} reads {column}", hit.scenario) },
    })
}

/// The location of source drift is the `@source` in the scenario.
fn drift_result(drift: &LiveDrift, indexes: &RuleIndexes<'_>) -> Option<Value> {
    let level = level(&drift.decision())?;
    let rule = LiveDrift::RULE;
    let message = format!(
        "{} (consumers: {}, producers: {})",
        drift.message(),
        rule.consumer,
        rule.producer
    );
    let location = json!({
        "artifactLocation": artifact_location(&drift.path),
        "region": { "startLine": drift.line.max(1) },
    });
    Some(json!({
        "ruleId": rule.id,
        "ruleIndex": indexes.get(rule.id),
        "level": level,
        "message": { "text": message },
        "locations": [{ "physicalLocation": location }],
        "partialFingerprints": {
            "runiDiff/v1": format!("{}:{} › {}", rule.id, drift.scenario, drift.source),
        },
    }))
}

fn region(LineSpan { start, end, .. }: &LineSpan) -> Value {
    json!({ "startLine": start.line, "startColumn": start.column, "endLine": end.line, "endColumn": end.column })
}
