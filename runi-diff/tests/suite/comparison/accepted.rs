//! Tests of `@accept` on scenarios and reusable steps.

use super::support::{CONTRACTS, diff};
use runi_diff::{DiffFinding, FindingDecision, WorkspaceDiff};

const BEFORE: &str = r#"Feature: Trades

@module(domain=finance)
Scenario: Move trades
  @source(type=csv, path="data/trades.csv", contract=Trade) as trades
  @sink(type=csv, path="out/a.csv", contract=TradeBrief, name=moved)
  @sink(type=csv, path="out/b.csv", contract=TradeBrief, name=other)

Step: Trim(column: column<string>)
  @do $column = trim($column)
"#;

/// The new version: both sinks have another path, and the step has another action. Adds these tags
/// to the scenario and to the step.
fn after(scenario_tags: &str, step_tags: &str) -> String {
    let changed = BEFORE
        .replace("out/a.csv", "out/c.csv")
        .replace("out/b.csv", "out/d.csv")
        .replace("trim($column)", "lower($column)");
    let changed = changed.replace("@module", &format!("{scenario_tags}@module"));
    changed.replace("Step: Trim", &format!("{step_tags}Step: Trim"))
}

fn diff_with(after: &str) -> WorkspaceDiff {
    let contracts = ("contracts/all.contract", CONTRACTS);
    diff(
        &[contracts, ("features/trades.dsl", BEFORE)],
        &[contracts, ("features/trades.dsl", after)],
    )
}

/// The rule, item, part and decision of each finding, sorted.
fn to_text(diff: &WorkspaceDiff) -> Vec<String> {
    let finding = |finding: &DiffFinding| {
        let decision = match &finding.decision {
            FindingDecision::Accepted { by, .. } => format!("accepted by {by}"),
            decision => decision.as_str().to_owned(),
        };
        format!(
            "{} {} [{}] {decision}",
            finding.change.rule.id, finding.change.item.name, finding.change.part
        )
    };
    let mut lines: Vec<String> = diff.findings().map(finding).collect();
    lines.sort();
    lines
}

#[test]
fn changes_without_an_accept_tag_are_not_accepted() {
    let findings = to_text(&diff_with(&after("", "")));
    assert_eq!(
        findings,
        [
            "R003 Move trades [moved] warned",
            "R003 Move trades [other] warned",
            "W006 Trim [] warned"
        ]
    );
}

#[test]
fn a_scenario_can_accept_changes_of_one_sink_or_of_all() {
    let one = "@accept(R003, on=moved, until=2026-11-22, because=\"moved\", by=\"@desk\")\n";
    let diff = diff_with(&after(one, ""));
    let found = to_text(&diff);
    assert!(
        found.contains(&"R003 Move trades [moved] accepted by @desk".to_owned()),
        "{found:?}"
    );
    assert!(
        found.contains(&"R003 Move trades [other] warned".to_owned()),
        "{found:?}"
    );
    // The tag itself is a change, located at the tag.
    let tag_change = diff
        .findings()
        .find(|finding| finding.change.rule.id == "X007")
        .unwrap();
    assert_eq!(
        tag_change.change.message,
        "now accepts `R003` on `moved` until 2026-11-22, by @desk (\"moved\")"
    );
    let span = tag_change.change.after.as_ref().unwrap();
    assert_eq!(
        (span.path.as_str(), tag_change.change.item.name.as_str()),
        ("features/trades.dsl", "Move trades")
    );
    assert!(
        diff.sources_after["features/trades.dsl"][usize::from(span.range.start())..]
            .starts_with("@accept(R003")
    );

    let both = "@accept(sink-moved, until=2027-01-01, because=\"moved\", by=\"@desk\")\n";
    let found = to_text(&diff_with(&after(both, "")));
    assert_eq!(
        found
            .iter()
            .filter(|line| line.starts_with("R003") && line.ends_with("accepted by @desk"))
            .count(),
        2,
        "{found:?}"
    );
}

#[test]
fn an_accept_tag_on_a_step_covers_only_the_step() {
    let accept = "@accept(W006, until=2027-01-01, because=\"as agreed\", by=\"@desk\")\n@accept(R003, until=2027-01-01, because=\"no\", by=\"@desk\")\n";
    let found = to_text(&diff_with(&after("", accept)));
    assert!(
        found.contains(&"W006 Trim [] accepted by @desk".to_owned()),
        "{found:?}"
    );
    assert!(
        found.contains(&"R003 Move trades [moved] warned".to_owned()),
        "{found:?}"
    );
    assert_eq!(
        found
            .iter()
            .filter(|line| line.starts_with("X007 Trim"))
            .count(),
        2,
        "{found:?}"
    );
}

#[test]
fn expired_and_unknown_accept_tags_are_reported() {
    for (accept, code) in [
        (
            "@accept(R003, until=2026-11-21, because=\"moved\", by=\"@desk\")\n",
            "W0922",
        ),
        (
            "@accept(R999, until=2027-01-01, because=\"moved\", by=\"@desk\")\n",
            "W0921",
        ),
    ] {
        let diff = diff_with(&after(accept, ""));
        assert!(
            to_text(&diff).contains(&"R003 Move trades [moved] warned".to_owned()),
            "{:?}",
            to_text(&diff)
        );
        let problem = diff
            .problems
            .iter()
            .find(|problem| problem.code == code)
            .unwrap();
        assert!(
            problem.message.contains("`Move trades`"),
            "{}",
            problem.message
        );
        assert!(problem.span.text_range().is_some_and(|range| {
            diff.sources_after["features/trades.dsl"][usize::from(range.start())..]
                .starts_with("@accept(")
        }));
    }
}

#[test]
fn drift_can_be_accepted() {
    let drift = BEFORE.replace(
        "  @sink(type=csv, path=\"out/a",
        "  @step(name=Short)\n    @do drop id\n\n  @sink(type=csv, path=\"out/a",
    );
    let accept =
        "@accept(P001, on=moved, until=2027-01-01, because=\"for a week\", by=\"@desk\")\n@module";
    let diff = diff_with(&drift.replacen("@module", accept, 1));
    let found = to_text(&diff);
    assert!(
        found.contains(&"P001 Move trades [moved] accepted by @desk".to_owned()),
        "{found:?}"
    );
    assert!(
        found.contains(&"P001 Move trades [other] denied".to_owned()),
        "{found:?}"
    );
    // A step can be removed without an error.
    let without_step = BEFORE.split("Step:").next().unwrap();
    let removed = to_text(&diff_with(without_step));
    assert!(
        removed
            .iter()
            .any(|line| line.starts_with("I") && line.contains("Trim")),
        "{removed:?}"
    );
}
