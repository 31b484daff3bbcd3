//! Run summaries. They are bounded in size, so that a scenario can keep a long history.

use runi_api::v1::{BrokenRule, CheckResult, Run, RunSummary};
use runi_model::record::{RunRecord, RunStatus, StageKind, StageRecord};
use std::cmp::Reverse;

/// The maximum number of checks and of violated rules, and the maximum string length.
const MAX_ITEMS: usize = 20;
const MAX_TEXT: usize = 300;
/// The maximum number of sinks.
const MAX_SINKS: usize = 200;

pub(crate) fn truncate(text: &str) -> String {
    text.char_indices()
        .nth(MAX_TEXT)
        .and_then(|(end, _)| text.get(..end))
        .map_or_else(|| text.to_owned(), |start| format!("{start}…"))
}

/// Strips user info and query strings, which can hold credentials, from the HTTP URLs in a message.
pub(crate) fn without_credentials(text: &str) -> String {
    let redact = |word: &str| {
        let Some((scheme, rest)) = word
            .split_once("://")
            .filter(|(scheme, _)| scheme.ends_with("http") || scheme.ends_with("https"))
        else {
            return word.to_owned();
        };
        let end: String = word
            .chars()
            .next_back()
            .filter(|last| is_separator(*last) && rest.contains('?'))
            .into_iter()
            .collect();
        let rest = rest.split_once('?').map_or(rest, |(address, _)| address);
        let host = rest
            .split('/')
            .next()
            .and_then(|authority| authority.rfind('@'))
            .map_or(0, |at| at + 1);
        format!("{scheme}://{}{end}", rest.get(host..).unwrap_or_default())
    };
    text.split_inclusive(is_separator).map(redact).collect()
}

fn is_separator(c: char) -> bool {
    c == '`' || c.is_whitespace()
}

/// A saturating sum, because the numbers come from an untrusted agent.
pub(crate) fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

/// The violated rules, most frequent first.
pub(crate) fn broken_rules(stages: &[StageRecord]) -> Vec<BrokenRule> {
    let mut broken = Vec::new();
    for stage in stages {
        broken.extend(
            stage
                .rules
                .iter()
                .filter(|rule| rule.rows > 0)
                .map(|rule| BrokenRule {
                    stage: truncate(&stage.name),
                    title: truncate(&rule.title),
                    policy: rule.on_fail.as_str().to_owned(),
                    rows: rule.rows,
                }),
        );
    }
    broken.sort_by_key(|rule| Reverse(rule.rows));
    broken
}

/// The check results, failures first.
pub(crate) fn checks(record: &RunRecord) -> Vec<CheckResult> {
    let checks = record.verdicts.iter().map(|verdict| CheckResult {
        kind: truncate(&verdict.kind),
        title: truncate(&verdict.title),
        holds: verdict.holds,
        observed: truncate(&verdict.observed),
    });
    let mut checks: Vec<CheckResult> = checks.collect();
    checks.sort_by_key(|check| check.holds);
    checks
}

/// Summarizes a run. Row counts are zero if it has no record.
#[must_use]
pub fn summarize(run: &Run) -> RunSummary {
    let record = serde_json::from_str::<RunRecord>(&run.record).ok();
    summarize_with(run, record.as_ref())
}

/// As [`summarize`], with a record that is already parsed.
pub(crate) fn summarize_with(run: &Run, record: Option<&RunRecord>) -> RunSummary {
    let mut summary = RunSummary {
        id: run.id.clone(),
        workspace: run.workspace.clone(),
        environment: run.environment.clone(),
        herd: run.herd.clone(),
        scenario: run.scenario.clone(),
        state: run.state,
        job: run.job,
        upstream_failed: run.upstream_failed,
        reason: truncate(&without_credentials(&run.reason)),
        interval: truncate(&run.interval),
        time: run.ended.or(run.started).or(run.created),
        ..RunSummary::default()
    };

    let Some(record) = record else {
        return summary;
    };
    for file in &record.outputs {
        let has_room = summary.rows_written.len() < MAX_SINKS;
        if has_room || summary.rows_written.contains_key(&file.name) {
            let rows = summary
                .rows_written
                .entry(truncate(&file.name))
                .or_default();
            *rows = rows.saturating_add(file.rows);
        }
    }

    let sources = record
        .stages
        .iter()
        .filter(|it| it.kind == StageKind::Source);
    let rows_read = sum(sources.map(|stage| stage.rows_in));
    // An empty batch is not written either, but it is news.
    let is_repeated = !record.unwritten.is_empty() && rows_read > 0;

    RunSummary {
        duration_ms: record.duration_ms,
        interval: truncate(record.interval.as_deref().unwrap_or(&run.interval)),
        rows_published: record.rows_published(),
        is_comparable: record.status == RunStatus::Succeeded
            && record.stream.is_none()
            && record.replayed.is_empty()
            && !is_repeated,
        rows_read,
        rows_quarantined: sum(record.stages.iter().map(|stage| stage.quarantined)),
        checks: checks(record).into_iter().take(MAX_ITEMS).collect(),
        broken_rules: broken_rules(&record.stages)
            .into_iter()
            .take(MAX_ITEMS)
            .collect(),
        ..summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_lose_passwords_and_queries() {
        let text = "cannot read `https://ann:secret@example.com/a@b.csv?sig=secret`: (http://example.com?secret ) is s3://bucket/?.csv";
        assert_eq!(
            without_credentials(text),
            "cannot read `https://example.com/a@b.csv`: (http://example.com ) is s3://bucket/?.csv"
        );
    }
}
