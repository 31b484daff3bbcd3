//! Renders a comparison for the terminal.

mod data;
mod excerpts;
mod short;

pub(crate) use data::{data_summary, dataset_text};

use crate::render::text::plural;
use crate::shell::Shell;
use runi_diff::render::{DecisionCounts, headline};
use runi_diff::{FindingDecision, SideInfo, WorkspaceDiff};

/// Renders a comparison, so that it fits a screen. With `all`, it has every finding, with excerpts
/// of both versions. `shell` completes the command that shows those.
pub(crate) fn to_text(diff: &WorkspaceDiff, shell: &Shell, all: bool) -> String {
    let findings = if all {
        excerpts::to_text(diff, shell.colors_stdout())
    } else {
        short::to_text(diff, shell)
    };
    findings + &diff.data.as_ref().map(data::to_text).unwrap_or_default()
}

fn mark(decision: &FindingDecision) -> &'static str {
    match decision {
        FindingDecision::Denied => "×",
        FindingDecision::Warned => "!",
        FindingDecision::Accepted { .. } | FindingDecision::Allowed => "✓",
    }
}

/// The order of decisions. The greatest one matters most.
fn importance(decision: &FindingDecision) -> u8 {
    match decision {
        FindingDecision::Denied => 3,
        FindingDecision::Warned => 2,
        FindingDecision::Accepted { .. } => 1,
        FindingDecision::Allowed => 0,
    }
}

/// Such as `merge-base with main (1a2b3c4d5e6f) → working copy: 2 denied, 1 to review, 3 allowed`.
pub(crate) fn summary(diff: &WorkspaceDiff) -> String {
    let counts = DecisionCounts::new(diff);
    let mut parts = by_decision(diff.decisions());
    if counts.errors > 0 {
        parts.insert(
            0,
            format!("errors in {}", plural(counts.errors as u64, "file")),
        );
    }
    if counts.uncompared > 0 {
        parts.push(format!(
            "{} could not be compared",
            plural(counts.uncompared as u64, "file")
        ));
    }
    parts.extend(diff.data.as_ref().map(data_summary));
    let changes = if parts.is_empty() {
        headline(diff).text
    } else {
        parts.join(", ")
    };
    format!("{} → {}: {changes}", side(&diff.base), side(&diff.head))
}

/// Such as `2 denied` and `1 to review`.
fn by_decision(decisions: impl Iterator<Item = FindingDecision>) -> Vec<String> {
    let decisions: Vec<FindingDecision> = decisions.collect();
    let count = |is_wanted: fn(&FindingDecision) -> bool, name: &str| {
        let count = decisions
            .iter()
            .filter(|decision| is_wanted(decision))
            .count();
        (count > 0).then(|| format!("{count} {name}"))
    };
    [
        count(
            |decision| matches!(decision, FindingDecision::Denied),
            "denied",
        ),
        count(
            |decision| matches!(decision, FindingDecision::Warned),
            "to review",
        ),
        count(
            |decision| matches!(decision, FindingDecision::Accepted { .. }),
            "accepted",
        ),
        count(
            |decision| matches!(decision, FindingDecision::Allowed),
            "allowed",
        ),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn side(info: &SideInfo) -> String {
    match info.commit.as_deref().and_then(|commit| commit.get(..12)) {
        Some(short) if !info.name.starts_with(short) => format!("{} ({short})", info.name),
        _ => info.name.clone(),
    }
}
