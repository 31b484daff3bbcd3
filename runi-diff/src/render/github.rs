//! Renders findings as GitHub Actions annotations. Allowed changes are left out.
//!
//! See the [workflow command
//! reference](https://docs.github.com/en/actions/reference/workflow-commands-for-github-actions).

use super::{FindingLocation, SpanLocator, affected_workspaces, describe_evidence};
use crate::finding::{DiffFinding, FindingDecision};
use crate::report::{ItemDiff, LiveDrift, WorkspaceDiff};
use runi_model::compatibility::CompatibilityRule;
use runi_model::diagnostic::render::{
    self, escape_github_property, escape_github_text, repository_path,
};
use std::fmt::Write as _;

/// Renders one annotation for each finding, each source with drift, and each problem. `prefix` is
/// added to every path: the workspace's directory in its repository with a trailing `/`, or
/// nothing.
#[must_use]
pub fn github(diff: &WorkspaceDiff, prefix: &str) -> String {
    let file = |path: &str| {
        format!(
            "file={}",
            escape_github_property(&repository_path(prefix, path))
        )
    };
    let title = |rule: &CompatibilityRule| {
        format!(
            "title={}",
            escape_github_property(&format!("{} {}", rule.id, rule.name))
        )
    };

    let locator = SpanLocator::new(diff);
    let mut out = String::new();
    for (item, finding) in diff
        .items
        .iter()
        .flat_map(|item| item.findings.iter().map(move |finding| (item, finding)))
    {
        let Some(command) = command(&finding.decision) else {
            continue;
        };
        let properties = match locator.locate(finding) {
            Some(FindingLocation::After(span)) => {
                format!("{},line={},", file(&span.path), span.start.line)
            }
            // GitHub shows the new file, where the old line number means nothing.
            Some(FindingLocation::Before(span)) => format!("{},", file(&span.path)),
            None => {
                item_path(item).map_or_else(String::new, |path| format!("{},line=1,", file(path)))
            }
        };
        let _ = writeln!(
            out,
            "::{command} {properties}{}::{}",
            title(finding.change.rule),
            escape_github_text(&message(finding))
        );
    }

    for drift in &diff.drift {
        let Some(command) = command(&drift.decision()) else {
            continue;
        };
        let rule = LiveDrift::RULE;
        let message = format!(
            "{} (consumers: {}, producers: {})",
            drift.message(),
            rule.consumer,
            rule.producer
        );
        let file = file(&drift.path);
        let line = drift.line.max(1);
        let _ = writeln!(
            out,
            "::{command} {file},line={line},{}::{}",
            title(rule),
            escape_github_text(&message)
        );
    }

    out.push_str(&render::github(
        &diff.all_problems(),
        &diff.sources_after,
        prefix,
    ));
    out
}

/// The workflow command for a decision. `None` for allowed changes.
fn command(decision: &FindingDecision) -> Option<&'static str> {
    match decision {
        FindingDecision::Denied => Some("error"),
        FindingDecision::Warned => Some("warning"),
        FindingDecision::Accepted { .. } => Some("notice"),
        FindingDecision::Allowed => None,
    }
}

fn item_path(item: &ItemDiff) -> Option<&str> {
    item.path_after.as_deref().or(item.path_before.as_deref())
}

fn message(finding: &DiffFinding) -> String {
    let change = &finding.change;
    let mut lines = vec![format!(
        "{} (consumers: {}, producers: {})",
        change.message, change.consumer, change.producer
    )];
    lines.extend(describe_evidence(finding));
    lines.extend(affected_workspaces(finding));
    if let FindingDecision::Accepted { by, because, until } = &finding.decision {
        lines.push(format!("accepted by {by} until {until}: {because}"));
    }
    if !finding.help.is_empty() {
        lines.push(format!("help: {}", finding.help));
    }
    lines.join("\n")
}
