//! Renders evidence as OSCAL assessment results. Each control gets an observation but no finding,
//! because a finding is a judgment.

use super::{ComplianceControl, EvidenceExhibit, EvidenceReport};
use crate::render::text::indent;
use serde_json::{Value, json};
use uuid::Uuid;

const VERSION: &str = "1.1.2";
/// The namespace of the properties that OSCAL does not define.
const NAMESPACE: &str = "urn:runi:oscal:v1";

fn new_id() -> String {
    Uuid::new_v4().to_string()
}

fn property(name: &str, value: &str) -> Value {
    json!({ "name": name, "ns": NAMESPACE, "value": value })
}

/// Converts a control ID to an OSCAL token, which starts with a letter and has no spaces or
/// brackets: `Art. 5(2)` becomes `art-5-2`.
fn token(control: &ComplianceControl) -> String {
    let id = control
        .id
        .to_lowercase()
        .replace(". ", "-")
        .replace('(', "-")
        .replace(')', "");
    if id.starts_with(|c: char| c.is_ascii_digit()) {
        format!("cfr-{id}")
    } else {
        id
    }
}

pub(crate) fn oscal(report: &EvidenceReport) -> Value {
    let plan = new_id();
    let ids: Vec<String> = report.exhibits.iter().map(|_| new_id()).collect();

    let observation = |control: &ComplianceControl| {
        let evidence = |(at, exhibit): (usize, &EvidenceExhibit)| {
            Some(json!({ "href": format!("#{}", ids.get(at)?), "description": exhibit.summary() }))
        };
        json!({
            "uuid": new_id(),
            "title": control.id,
            "description": format!("Evidence for this control: {}", control.title),
            "props": [property("control-id", &token(control))],
            "methods": ["EXAMINE"],
            "relevant-evidence": report.exhibits_of(control).filter_map(evidence).collect::<Vec<_>>(),
            "collected": report.collected,
            "remarks": format!("Runi cannot see {}.", control.unseen),
        })
    };

    // Descriptions are Markdown. In a block of code, no name can become markup.
    let resource = |(id, exhibit): (&String, &EvidenceExhibit)| {
        json!({
            "uuid": id,
            "title": exhibit.title,
            "description": indent(&exhibit.table(), 4),
            "props": [{ "name": "type", "value": "evidence" }, property("topic", &exhibit.topic)],
            "remarks": exhibit.gaps.join("\n\n"),
        })
    };
    let no_plan = json!({
        "uuid": plan,
        "title": "No assessment plan",
        "description": "No assessor has planned this export.",
    });
    let resources: Vec<Value> = ids
        .iter()
        .zip(&report.exhibits)
        .map(resource)
        .chain([no_plan])
        .collect();

    let controls: Vec<Value> = report
        .controls
        .iter()
        .map(|control| json!({ "control-id": token(control) }))
        .collect();

    json!({
        "assessment-results": {
            "uuid": new_id(),
            "metadata": {
                "title": report.title,
                "last-modified": report.collected,
                "version": report.collected,
                "oscal-version": VERSION,
                "remarks": report.notice,
            },
            "import-ap": { "href": format!("#{plan}") },
            "results": [
                {
                    "uuid": new_id(),
                    "title": report.title,
                    "description": report.scope(),
                    "start": report.start,
                    "end": report.end,
                    "props": [
                        property("audit-hash", &report.audit_hash),
                        property("damaged-records", &report.damaged.to_string()),
                    ],
                    "reviewed-controls": {
                        "control-selections": [{ "include-controls": controls }],
                    },
                    "observations": report.controls.iter().map(observation).collect::<Vec<_>>(),
                },
            ],
            "back-matter": { "resources": resources },
        },
    })
}
