//! Run summaries. They are bounded in size, so that a scenario can keep a long history.

use runi_api::v1::{BrokenRule, CheckResult, Run, RunSummary};
use runi_model::record::{RunRecord, StageKind};
use std::cmp::Reverse;

/// The maximum number of checks, of broken rules, and of characters in a text.
const MAX_ITEMS: usize = 20;
const MAX_TEXT: usize = 300;
/// The maximum number of sinks.
const MAX_SINKS: usize = 200;

fn short(text: &str) -> String {
    text.char_indices()
        .nth(MAX_TEXT)
        .and_then(|(end, _)| text.get(..end))
        .map_or_else(|| text.to_owned(), |start| format!("{start}…"))
}

/// A web address can have a password before its host, and a signature in its query.
pub(crate) fn without_credentials(text: &str) -> String {
    let shown = |word: &str| {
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
    text.split_inclusive(is_separator).map(shown).collect()
}

fn is_separator(c: char) -> bool {
    c == '`' || c.is_whitespace()
}

/// The numbers come from an agent, so their sum may be too large.
pub(crate) fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

/// The rules that rows have broken, the most frequent first.
pub(crate) fn broken_rules(record: &RunRecord) -> Vec<BrokenRule> {
    let mut broken = Vec::new();
    for stage in &record.stages {
        broken.extend(
            stage
                .rules
                .iter()
                .filter(|rule| rule.rows > 0)
                .map(|rule| BrokenRule {
                    stage: short(&stage.name),
                    title: short(&rule.title),
                    policy: rule.on_fail.as_str().to_owned(),
                    rows: rule.rows,
                }),
        );
    }
    broken.sort_by_key(|rule| Reverse(rule.rows));
    broken
}

/// Those that do not hold are first.
pub(crate) fn checks(record: &RunRecord) -> Vec<CheckResult> {
    let checks = record.verdicts.iter().map(|verdict| CheckResult {
        kind: short(&verdict.kind),
        title: short(&verdict.title),
        holds: verdict.holds,
        observed: short(&verdict.observed),
    });
    let mut checks: Vec<CheckResult> = checks.collect();
    checks.sort_by_key(|check| check.holds);
    checks
}

/// A run without a record has no counts.
#[must_use]
pub fn summarize(run: &Run) -> RunSummary {
    let mut summary = RunSummary {
        id: run.id.clone(),
        workspace: run.workspace.clone(),
        environment: run.environment.clone(),
        herd: run.herd.clone(),
        scenario: run.scenario.clone(),
        state: run.state,
        job: run.job,
        reason: short(&without_credentials(&run.reason)),
        time: run.ended.or(run.started).or(run.created),
        ..RunSummary::default()
    };

    let Ok(record) = serde_json::from_str::<RunRecord>(&run.record) else {
        return summary;
    };
    for file in &record.outputs {
        let has_room = summary.rows_written.len() < MAX_SINKS;
        if has_room || summary.rows_written.contains_key(&file.name) {
            let rows = summary.rows_written.entry(short(&file.name)).or_default();
            *rows = rows.saturating_add(file.rows);
        }
    }

    RunSummary {
        duration_ms: record.duration_ms,
        interval: short(record.interval.as_deref().unwrap_or_default()),
        rows_read: sum(record
            .stages
            .iter()
            .filter(|stage| stage.kind == StageKind::Source)
            .map(|stage| stage.rows_in)),
        rows_quarantined: sum(record.stages.iter().map(|stage| stage.quarantined)),
        checks: checks(&record).into_iter().take(MAX_ITEMS).collect(),
        broken_rules: broken_rules(&record).into_iter().take(MAX_ITEMS).collect(),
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
