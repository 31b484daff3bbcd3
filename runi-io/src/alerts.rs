//! Sends alerts: appends one JSON object to a file, or posts it to a URL.

use runi_http::{WebhookError, post_webhook};
use runi_model::diagnostics::run::DRIFTED;
use runi_model::ir::{AlertEvent, AlertNode, Pipeline};
use runi_model::record::{AlertPayload, AlertRecord, RunRecord, RunStatus};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

/// Why an alert was not delivered.
#[derive(Debug, thiserror::Error)]
enum AlertError {
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error(transparent)]
    Webhook(#[from] WebhookError),
    #[error(transparent)]
    File(#[from] io::Error),
}

/// Sends the failure alerts of a pipeline that could not start, with the reasons.
///
/// These alerts are not in the run log, because there was no run. The returned records show which
/// deliveries failed.
#[must_use]
pub fn send_not_started(pipeline: &Pipeline, reasons: &[String], root: &Path) -> Vec<AlertRecord> {
    let at = crate::run_log::rfc3339(chrono::Utc::now());
    let run_id = uuid::Uuid::now_v7().to_string();
    let payload = AlertPayload {
        run_id: &run_id,
        scenario: &pipeline.scenario,
        environment: &pipeline.environment,
        on: AlertEvent::Failure.as_str(),
        at: &at,
        messages: reasons,
    };
    pipeline
        .alerts
        .iter()
        .filter(|alert| matches!(alert.on, AlertEvent::Failure | AlertEvent::Any))
        .map(|alert| send(alert, &payload, root))
        .collect()
}

/// Sends the alerts that apply to this run.
pub fn send_all(alerts: &[AlertNode], record: &RunRecord, root: &Path) -> Vec<AlertRecord> {
    let missed = |kind: &str| -> Vec<String> {
        let missed = record
            .verdicts
            .iter()
            .filter(|verdict| verdict.kind == kind && !verdict.holds);
        missed
            .map(|verdict| format!("{}: {}", verdict.title, verdict.observed))
            .collect()
    };
    let quarantined = || -> Vec<String> {
        let stages = record.stages.iter().filter(|stage| stage.quarantined > 0);
        stages
            .map(|stage| {
                format!(
                    "{} rows were quarantined at `{}`",
                    stage.quarantined, stage.name
                )
            })
            .collect()
    };
    // Drift has its own alert event, so keep such an error apart from others.
    let (mut drift_error, mut other_error) = (Vec::new(), Vec::new());
    if let Some(error) = &record.error {
        let message = format!("{}: {}", error.code, error.message);
        if error.code == DRIFTED.id {
            drift_error.push(message);
        } else {
            other_error.push(message);
        }
    }

    let reasons: [(AlertEvent, Vec<String>); 5] = [
        (
            AlertEvent::Quality,
            [missed("quality"), missed("freshness")].concat(),
        ),
        (AlertEvent::Assert, missed("assert")),
        (AlertEvent::Invalid, quarantined()),
        (
            AlertEvent::Drift,
            [
                record
                    .drift
                    .iter()
                    .map(|drift| drift.message.clone())
                    .collect(),
                drift_error.clone(),
            ]
            .concat(),
        ),
        (
            AlertEvent::Failure,
            if record.error.is_some() {
                [drift_error.clone(), other_error].concat()
            } else {
                [missed("quality"), missed("assert")].concat()
            },
        ),
    ];

    if record.status == RunStatus::Interrupted {
        return Vec::new();
    }

    let mut sent = Vec::new();
    for alert in alerts {
        for (on, messages) in &reasons {
            // `any` reports each reason once, so skip `failure` if another alert already contains
            // its reason.
            let is_reported =
                *on == AlertEvent::Failure && (record.error.is_none() || !drift_error.is_empty());
            if messages.is_empty()
                || !(alert.on == *on || (alert.on == AlertEvent::Any && !is_reported))
            {
                continue;
            }

            let payload = AlertPayload {
                run_id: &record.run_id,
                scenario: &record.scenario,
                environment: &record.environment,
                on: on.as_str(),
                at: &record.finished_at,
                messages,
            };
            sent.push(send(alert, &payload, root));
        }
    }

    sent
}

/// Delivers one alert. A delivery failure is recorded in the result and does not fail the run.
fn send(alert: &AlertNode, payload: &AlertPayload<'_>, root: &Path) -> AlertRecord {
    let is_webhook = alert.is_webhook();
    let result = if is_webhook {
        post(&alert.target, payload)
    } else {
        append(root, &alert.target, payload)
    };
    // The user, the path and the query of a webhook often contain a token.
    let origin = || {
        url::Url::parse(&alert.target)
            .map(|url| url.origin().ascii_serialization())
            .unwrap_or_default()
    };
    AlertRecord {
        on: payload.on.to_owned(),
        target: if is_webhook {
            origin()
        } else {
            alert.target.clone()
        },
        error: result.err().map(|error| error.to_string()),
    }
}

fn post(url: &str, payload: &AlertPayload<'_>) -> Result<(), AlertError> {
    Ok(post_webhook(url, &serde_json::to_string(payload)?)?)
}

fn append(root: &Path, path: &str, payload: &AlertPayload<'_>) -> Result<(), AlertError> {
    // The same rules apply as for sinks: a relative path must not leave the workspace, not even
    // through a link.
    let path = crate::path::output_file(root, path).map_err(io::Error::other)?;
    let mut line = serde_json::to_vec(payload)?;
    line.push(b'\n');
    let mut file = OpenOptions::new().create(true).append(true).open(path)?;
    Ok(file.write_all(&line)?)
}
