//! Renders the diff as one JSON object. Its schema is `docs/schemas/diff-v1.json`.

use super::{DecisionCounts, FindingLocation, LineSpan, SpanLocator, headline};
use crate::finding::{DiffFinding, FindingDecision};
use crate::report::{ItemDiff, LiveDrift, WorkspaceDiff};
use runi_model::diagnostic::render;
use serde_json::{Value, json};

/// The value of `$schema` in the output.
const SCHEMA_ID: &str = "urn:runi:schema:diff:v1";

/// Renders indented JSON with a trailing line break.
#[must_use]
pub fn json(diff: &WorkspaceDiff) -> String {
    let mut out = serde_json::to_string_pretty(&diff_value(diff)).unwrap_or_default();
    out.push('\n');
    out
}

fn diff_value(diff: &WorkspaceDiff) -> Value {
    let locator = SpanLocator::new(diff);
    let DecisionCounts {
        denied,
        warned,
        accepted,
        allowed,
        errors,
        uncompared,
    } = DecisionCounts::new(diff);

    let mut value = json!({
        "$schema": SCHEMA_ID,
        "version": 1,
        "base": diff.base,
        "head": diff.head,
        "summary": {
            "denied": denied,
            "warned": warned,
            "accepted": accepted,
            "allowed": allowed,
            "bump": diff.items.iter().map(|item| item.bump).max().unwrap_or_default(),
            "errors": errors,
            "uncompared": uncompared,
            "headline": headline(diff).text,
        },
        "items": diff.items.iter().map(|item| item_value(item, &locator)).collect::<Vec<_>>(),
        "drift": diff.drift.iter().map(drift_value).collect::<Vec<_>>(),
        "unchecked": diff.unchecked,
        "problems": render::json_value(&diff.all_problems(), &diff.sources_after),
    });

    if let (Some(object), Some(data)) = (value.as_object_mut(), &diff.data) {
        object.insert("data".to_owned(), json!(data));
    }
    value
}

fn item_value(item: &ItemDiff, locator: &SpanLocator<'_>) -> Value {
    json!({
        "kind": item.item.kind,
        "name": item.item.name,
        "status": item.status,
        "path": item.path_after.as_ref().or(item.path_before.as_ref()),
        "path_before": item.path_before,
        "version": { "before": item.version_before, "after": item.version_after },
        "bump": item.bump,
        "findings": item.findings.iter().map(|finding| finding_value(finding, locator)).collect::<Vec<_>>(),
    })
}

fn finding_value(finding: &DiffFinding, locator: &SpanLocator<'_>) -> Value {
    let change = &finding.change;
    let location = locator.locate(finding);
    let span = location.as_ref().map(FindingLocation::span);
    let accepted = match &finding.decision {
        FindingDecision::Accepted { by, because, until } => {
            Some(json!({ "by": by, "because": because, "until": until }))
        }
        FindingDecision::Denied | FindingDecision::Warned | FindingDecision::Allowed => None,
    };
    let is_accepted = accepted.is_some();

    let mut value = json!({
        "rule": change.rule.id,
        "name": change.rule.name,
        "group": change.rule.group,
        "part": change.part,
        "message": change.message,
        "consumer": change.consumer,
        "producer": change.producer,
        "bump": finding.bump,
        "level": finding.level,
        "decision": finding.decision.as_str(),
        "accepted": accepted,
        "help": finding.help,
        "file": span.map(|span| &span.path),
        "line": span.map(|span| span.start.line),
        "before": locator.before(finding).map(span_value),
        "after": locator.after(finding).map(span_value),
        "columns": change.columns,
        "impact": finding.impact,
        "evidence": finding.evidence,
        "against": finding.against,
    });

    // The schema does not allow `null` here.
    if let Some(object) = value.as_object_mut().filter(|_| !is_accepted) {
        object.shift_remove("accepted");
    }
    value
}

fn drift_value(drift: &LiveDrift) -> Value {
    json!({
        "rule": LiveDrift::RULE.id,
        "name": LiveDrift::RULE.name,
        "message": drift.message(),
        "consumer": LiveDrift::RULE.consumer,
        "producer": LiveDrift::RULE.producer,
        "level": drift.level,
        "decision": drift.decision().as_str(),
        "contract": drift.contract,
        "scenario": drift.scenario,
        "source": drift.source,
        "location": drift.location,
        "path": drift.path,
        "line": drift.line,
        "differences": drift.differences,
        "allowed": drift.is_allowed,
    })
}

fn span_value(span: LineSpan) -> Value {
    json!({
        "path": span.path,
        "start": { "line": span.start.line, "column": span.start.column },
        "end": { "line": span.end.line, "column": span.end.column },
    })
}
