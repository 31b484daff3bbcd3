//! Renders a comparison for the terminal.

mod excerpts;
mod short;

use crate::render::text::plural;
use runi_diff::render::{DecisionCounts, headline};
use runi_diff::{Decision, Diff, SideInfo};

/// Renders a comparison, so that it fits a screen. With `all`, it has every finding, with excerpts of both versions.
pub(crate) fn to_text(diff: &Diff, color: bool, all: bool) -> String {
    if all {
        excerpts::to_text(diff, color)
    } else {
        short::to_text(diff)
    }
}

fn mark(decision: &Decision) -> &'static str {
    match decision {
        Decision::Denied => "×",
        Decision::Warned => "!",
        Decision::Accepted { .. } | Decision::Allowed => "✓",
    }
}

/// The order of decisions. The greatest one matters most.
fn importance(decision: &Decision) -> u8 {
    match decision {
        Decision::Denied => 3,
        Decision::Warned => 2,
        Decision::Accepted { .. } => 1,
        Decision::Allowed => 0,
    }
}

/// Such as `merge-base with main (1a2b3c4d5e6f) → working copy: 2 denied, 1 to review, 3 allowed`.
pub(crate) fn summary(diff: &Diff) -> String {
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
    let changes = if parts.is_empty() {
        headline(diff).text
    } else {
        parts.join(", ")
    };
    format!("{} → {}: {changes}", side(&diff.base), side(&diff.head))
}

/// Such as `2 denied` and `1 to review`.
fn by_decision(decisions: impl Iterator<Item = Decision>) -> Vec<String> {
    let decisions: Vec<Decision> = decisions.collect();
    let count = |is_wanted: fn(&Decision) -> bool, name: &str| {
        let count = decisions
            .iter()
            .filter(|decision| is_wanted(decision))
            .count();
        (count > 0).then(|| format!("{count} {name}"))
    };
    [
        count(|decision| matches!(decision, Decision::Denied), "denied"),
        count(|decision| matches!(decision, Decision::Warned), "to review"),
        count(
            |decision| matches!(decision, Decision::Accepted { .. }),
            "accepted",
        ),
        count(|decision| matches!(decision, Decision::Allowed), "allowed"),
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
