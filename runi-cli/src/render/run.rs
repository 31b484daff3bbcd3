//! The report of a run: row counts, violated rules, checks and outputs.

use crate::render::status::run_name;
use crate::render::text::{bytes, duration, indent, number, plural, table};
use crate::render::{distribution, drift};
use crate::shell::{StatusTone, status_line};
use runi_model::diagnostics::changes::SLOT_GROWS;
use runi_model::diagnostics::run::INCOMPLETE_COMMIT;
use runi_model::ir::{Pipeline, RowRoute};
use runi_model::record::{
    AlertRecord, DriftRecord, NotWritten, RowChanges, RuleCount, RunRecord, RunStatus, StageKind,
    StageRecord, StreamRecord, VerdictRecord,
};
use std::cmp::Reverse;
use std::fmt::Write;

/// The status note for a run with an undelivered alert.
pub(crate) fn undelivered_alert(record: &RunRecord) -> Option<&'static str> {
    record
        .alerts
        .iter()
        .any(|alert| alert.error.is_some())
        .then_some("an alert could not be sent")
}

/// One line with the outcome of a run of `pipeline`, and what it did to its targets.
pub(crate) fn run_line(pipeline: &Pipeline, record: &RunRecord) -> String {
    let mut total = RowChanges::default();
    let data_sinks = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.route != RowRoute::Invalid);
    for changes in data_sinks.filter_map(|sink| record.changes.get(&sink.name)) {
        total.inserted += changes.inserted;
        total.updated += changes.updated;
        total.deleted += changes.deleted;
    }

    let mut counts: Vec<String> = [
        (total.inserted, "inserted"),
        (total.updated, "updated"),
        (total.deleted, "deleted"),
        (record.rows_quarantined(), "quarantined"),
    ]
    .into_iter()
    .filter(|(count, _)| *count > 0)
    .map(|(count, word)| format!("{} {word}", number(count)))
    .collect();
    if let Some(error) = &record.error
        && error.code == INCOMPLETE_COMMIT.id
    {
        counts.insert(0, "partly published".to_owned());
    }
    let counts = if counts.is_empty() {
        "no changes".to_owned()
    } else {
        counts.join(", ")
    };

    let (tone, word) = match record.status {
        RunStatus::Succeeded => (StatusTone::Good, "Ran"),
        RunStatus::Failed => (StatusTone::Bad, "Failed"),
        RunStatus::Interrupted => (StatusTone::Warn, "Interrupted"),
    };
    let name = run_name(&record.slug, record.interval.as_ref());
    let took = duration(record.duration_ms);
    status_line(tone, word, &format!("{name}: {counts} in {took}"))
}

/// The parts of [`to_text`] that need attention, aligned with the name in [`run_line`].
pub(crate) fn problems(record: &RunRecord) -> String {
    let failed_checks = record.verdicts.iter().filter(|verdict| !verdict.holds);
    let lost_alerts = record.alerts.iter().filter(|alert| alert.error.is_some());

    let mut out = notes(record) + &violated_rules(record);
    out.extend(failed_checks.map(verdict_line));
    out.push_str(&unpublished(record));
    out.extend(lost_alerts.map(alert_line));
    indent(&out, 11)
}

/// The full report of a run.
pub(crate) fn to_text(record: &RunRecord) -> String {
    let mut out = String::new();
    let status = match record.status {
        RunStatus::Succeeded => "\x1b[1;32msucceeded\x1b[0m",
        RunStatus::Failed => "\x1b[1;31mfailed\x1b[0m",
        RunStatus::Interrupted => "\x1b[1;33minterrupted\x1b[0m",
    };
    let interval = record
        .interval
        .iter()
        .map(|interval| format!(" for {interval}"))
        .collect::<String>();
    let took = duration(record.duration_ms);

    let _ = writeln!(
        out,
        "\x1b[1m{}\x1b[0m{interval} {status} in {took}  (run {})",
        record.scenario, record.run_id
    );
    if !record.replayed.is_empty() {
        let _ = writeln!(
            out,
            "  a replay of {} from the quarantine",
            plural(record.replayed.len() as u64, "record")
        );
    }

    out.push_str(&notes(record));
    out.push_str(&stages(record));
    if let Some(executors) = &record.distribution {
        let text = distribution::summary(executors) + &distribution::tables(executors);
        out.push_str(&indent(&text, 2));
    }
    out.push_str(&violated_rules(record));
    out.extend(record.verdicts.iter().map(verdict_line));

    for output in &record.outputs {
        let guarantee = if matches!(
            runi_model::ir::scheme(&output.path),
            Some(runi_model::ir::KAFKA | runi_model::ir::PLUGIN)
        ) {
            ", at least once"
        } else {
            ""
        };
        let _ = writeln!(
            out,
            "  wrote {}: {} ({}){guarantee}",
            output.path,
            plural(output.rows, "row"),
            bytes(output.bytes)
        );
    }

    out.push_str(&unpublished(record));
    out.extend(record.alerts.iter().map(alert_line));
    out
}

fn verdict_line(verdict: &VerdictRecord) -> String {
    let mark = match (verdict.holds, verdict.kind.as_str()) {
        (true, _) => "\x1b[32mok\x1b[0m  ",
        (false, "freshness") => "\x1b[33mWARN\x1b[0m",
        (false, _) => "\x1b[31mFAIL\x1b[0m",
    };
    format!(
        "  {mark} {}: {} ({})\n",
        verdict.kind, verdict.title, verdict.observed
    )
}

fn alert_line(alert: &AlertRecord) -> String {
    let AlertRecord { on, target, error } = alert;
    match error {
        None => format!("  alert on {on} sent to {target}\n"),
        Some(error) => format!("  alert on {on} could not be sent to {target}: {error}\n"),
    }
}

/// Explains the outputs that a run did not write, and the rows that a stream holds back.
fn unpublished(record: &RunRecord) -> String {
    let mut out = String::new();
    for output in record
        .unwritten
        .iter()
        .filter(|output| output.reason == NotWritten::Unchanged)
    {
        let why = unchanged_reason(record);
        let _ = writeln!(out, "  nothing new for {}{why}", output.path);
    }

    if let Some(stream) = &record.stream {
        let _ = writeln!(out, "  stream: {}", backlog(stream));
    }

    let has_sinks = record
        .stages
        .iter()
        .any(|stage| stage.kind == StageKind::Sink);
    if record.status == RunStatus::Failed && record.error.is_none() && has_sinks {
        out.push_str(
            "  no output was published, because a threshold or an assertion failed; earlier \
             outputs are unchanged\n",
        );
    }
    out
}

/// Explains an unchanged output if the run repeated the last one, and is empty otherwise.
fn unchanged_reason(record: &RunRecord) -> &'static str {
    // With `since=`, the last run had other inputs.
    let is_repeated = record.stream.is_none()
        && record.checkpoints.is_empty()
        && record
            .stages
            .iter()
            .all(|stage| stage.kind != StageKind::Source || stage.rows_in > 0);
    if is_repeated {
        ": the last run had the same inputs and the same scenario"
    } else {
        ""
    }
}

/// A line for each notice, each kind of drift, and each note of a CDC stream.
fn notes(record: &RunRecord) -> String {
    let line = |DriftRecord { source, message }: &DriftRecord| match (
        source.strip_suffix("#stream"),
        message.split_once(": "),
    ) {
        (None, _) => format!("  drift at `{source}`: {message}\n"),
        (Some(_), Some((code, text))) if code == SLOT_GROWS.id => {
            format!("  \x1b[1;33mwarning[{code}]\x1b[0m: {text}\n")
        }
        (Some(source), _) => format!("  note on `{source}`: {message}\n"),
    };

    let notices = record
        .notices
        .iter()
        .map(|notice| format!("  note: {notice}\n"));
    let drift = drift::summarize(&record.drift);
    notices.chain(drift.iter().map(line)).collect()
}

/// One line for a batch of a stream. Empty if it has failed.
pub(crate) fn batch_line(record: &RunRecord) -> String {
    let Some(stream) = &record.stream else {
        return String::new();
    };
    let written = plural(record.rows_written(), "row");
    let quarantined = number(record.rows_quarantined());
    let notes = notes(record);
    let slug = &record.slug;
    let took = duration(record.duration_ms);
    format!(
        "\x1b[1m{slug}\x1b[0m batch {} in {took}: wrote {written}, quarantined {quarantined}; {}\n{notes}",
        stream.batches,
        backlog(stream)
    )
}

fn backlog(stream: &StreamRecord) -> String {
    let mut text = format!(
        "{} read so far, {} late, {} held, lag {}",
        number(stream.read),
        number(stream.late),
        number(stream.held),
        number(stream.lag)
    );
    if let Some(retained) = stream.retained_bytes {
        let _ = write!(
            text,
            " bytes, the slot keeps {}",
            runi_model::text::bytes(retained)
        );
    }
    if let Some(watermark) = stream.watermark() {
        let _ = write!(text, ", watermark {watermark}");
    }
    for sink in &stream.at_least_once {
        let _ = write!(text, "; `{sink}` gets its rows at least once");
    }
    text
}

/// The rows that entered and left each stage.
fn stages(record: &RunRecord) -> String {
    if record.stages.is_empty() {
        return String::new();
    }

    let has_pruned = record.stages.iter().any(|stage| stage.pruned > 0);
    let row = |stage: &StageRecord| {
        let balanced = match (stage.adds_up(), stage.kind) {
            (true, StageKind::Query) => "consumed",
            (true, _) => "yes",
            // When the run did not finish, rows may still be inside of a stage.
            (false, _) if record.error.is_some() => "stopped",
            (false, _) => "NO",
        };
        let mut cells = vec![
            stage.name.clone(),
            number(stage.rows_in),
            number(stage.passed),
            number(stage.quarantined),
            number(stage.filtered_rows()),
        ];
        cells.extend(has_pruned.then(|| number(stage.pruned)));
        cells.push(balanced.to_owned());
        cells
    };

    let rows: Vec<Vec<String>> = record.stages.iter().map(row).collect();
    let mut header = vec!["stage", "in", "passed", "quarantined", "filtered"];
    header.extend(has_pruned.then_some("pruned"));
    header.push("balanced");

    let right = [false, true, true, true, true, has_pruned];
    indent(&table(&header, &right, &rows), 2)
}

/// The rules that rows violated, the most frequent first.
fn violated_rules(record: &RunRecord) -> String {
    let rules = record
        .stages
        .iter()
        .flat_map(|stage| stage.rules.iter().map(move |rule| (stage, rule)));
    let mut violated: Vec<(&StageRecord, &RuleCount)> =
        rules.filter(|(_, rule)| rule.rows > 0).collect();
    if violated.is_empty() {
        return String::new();
    }

    violated.sort_by_key(|(_, rule)| Reverse(rule.rows));
    let row = |(stage, rule): &(&StageRecord, &RuleCount)| {
        vec![
            number(rule.rows),
            rule.on_fail.as_str().to_owned(),
            stage.name.clone(),
            rule.title.clone(),
        ]
    };

    let rows: Vec<Vec<String>> = violated.iter().map(row).collect();
    format!(
        "  violated rules:\n{}",
        indent(
            &table(&["rows", "policy", "stage", "rule"], &[true], &rows),
            4
        )
    )
}
