//! Tests of `P001` to `P003`: sinks that no longer match an unchanged contract, or the contracts of
//! their consumers.

use super::support::{CONTRACTS, diff, fixture};
use runi_diff::{DiffFinding, FindingDecision, WorkspaceDiff};

fn findings<'d>(diff: &'d WorkspaceDiff, rule: &str) -> Vec<&'d DiffFinding> {
    diff.findings()
        .filter(|finding| finding.change.rule.id == rule)
        .collect()
}

const PATH: &str = "features/trades.dsl";

#[test]
fn drift_is_reported_at_the_sink() {
    let (before, after) = (fixture("P001", "before"), fixture("P001", "after"));
    let contracts = ("contracts/all.contract", CONTRACTS);
    let diff = diff(
        &[contracts, (PATH, before.as_str())],
        &[contracts, (PATH, after.as_str())],
    );
    let found = findings(&diff, "P001");
    assert_eq!(found.len(), 1, "{found:#?}");
    let (finding, change) = (found[0], &found[0].change);
    assert_eq!(
        (change.item.name.as_str(), change.part.as_str()),
        ("Clean trades", "trade_out")
    );
    assert_eq!(
        change.message,
        "the sink `trade_out` does not match its contract: `TradeOut` needs `worth`, but the rows at this sink do not have it"
    );
    assert_eq!(
        (change.consumer.as_str(), change.producer.as_str()),
        ("drift", "drift")
    );
    assert_eq!(
        (&finding.decision, finding.bump),
        (
            &FindingDecision::Denied,
            runi_model::compatibility::VersionBump::None
        )
    );
    assert!(finding.help.contains("`worth`"), "{}", finding.help);
    for (span, text) in [(&change.before, &before), (&change.after, &after)] {
        let span = span.as_ref().unwrap();
        assert_eq!(span.path, PATH);
        assert!(text[usize::from(span.range.start())..].starts_with("@sink("));
    }
    assert!(
        diff.is_denied() && diff.problems.is_empty(),
        "{:#?}",
        diff.problems
    );
}

#[test]
fn drift_affects_the_consumers_of_the_sink() {
    let contracts = ("contracts/all.contract", CONTRACTS);
    let reader = "Feature: Reports\n\nScenario: Report\n  @source(type=parquet, path=\"out/trades.parquet\", contract=TradeOut) as trades\n  @sink(type=csv, path=\"out/report.csv\", contract=TradeBrief)\n";
    let (before, after) = (fixture("P001", "before"), fixture("P001", "after"));
    let reader = ("features/reports.dsl", reader);
    let diff = diff(
        &[contracts, reader, (PATH, before.as_str())],
        &[contracts, reader, (PATH, after.as_str())],
    );
    let found = findings(&diff, "P001");
    let affected: Vec<(&str, u32)> = found[0]
        .impact
        .iter()
        .map(|hit| (hit.scenario.as_str(), hit.distance))
        .collect();
    assert!(affected.contains(&("Report", 1)), "{affected:?}");
}

#[test]
fn an_existing_mismatch_is_not_drift() {
    let contracts = ("contracts/all.contract", CONTRACTS);
    let before = fixture("P001", "after");
    let after = before.replace("no debt", "never negative");
    let diff = diff(
        &[contracts, (PATH, before.as_str())],
        &[contracts, (PATH, after.as_str())],
    );
    assert!(findings(&diff, "P001").is_empty());
}

#[test]
fn a_changed_field_is_reported_for_the_contract_and_not_as_drift() {
    let feature = fixture("P001", "before");
    let wider = CONTRACTS.replace("  worth  float64\n", "  worth  float64\n  fee    float64\n");
    let (old, new) = (
        ("contracts/all.contract", CONTRACTS),
        ("contracts/all.contract", wider.as_str()),
    );
    let diff1 = diff(
        &[old, (PATH, feature.as_str())],
        &[new, (PATH, feature.as_str())],
    );
    assert!(
        findings(&diff1, "P001").is_empty()
            && diff1
                .findings()
                .any(|finding| finding.change.rule.id == "F001")
    );
    // Other fields of the same contract can still cause drift.
    let after = fixture("P001", "after");
    let both = diff(
        &[old, (PATH, feature.as_str())],
        &[new, (PATH, after.as_str())],
    );
    let columns: Vec<&[String]> = findings(&both, "P001")
        .iter()
        .map(|finding| finding.change.columns.as_slice())
        .collect();
    assert_eq!(columns, [["worth".to_owned()]]);
}

#[test]
fn steps_and_contracts_in_other_files_can_cause_drift() {
    let feature = "Feature: Trades\n\nScenario: Copy\n  @source(type=csv, path=\"data/trades.csv\", contract=Trade) as trades\n  @step(name=Tax)\n  @contract(Taxed)\n  @sink(type=csv, path=\"out/trades.csv\", contract=TradeBrief)\n";
    let step = "Feature: Steps\n\nStep: Tax() needs price float64 gives tax float64\n  @do tax = price * 0.1\n";
    let contracts = ("contracts/all.contract", CONTRACTS);
    let before = [
        contracts,
        ("features/copy.dsl", feature),
        ("features/steps.dsl", step),
    ];
    // A reusable step in another file changes.
    let other = step.replace("tax", "duty");
    let diff1 = diff(
        &before,
        &[
            contracts,
            ("features/copy.dsl", feature),
            ("features/steps.dsl", other.as_str()),
        ],
    );
    let found = findings(&diff1, "P001");
    assert_eq!(
        found.len(),
        1,
        "{:#?}",
        diff1
            .findings()
            .map(|finding| &finding.change.message)
            .collect::<Vec<_>>()
    );
    assert_eq!(found[0].change.part, "Tax");
    assert!(
        found[0]
            .change
            .message
            .starts_with("the step `Tax` does not match its contract: `Taxed` needs `tax`"),
        "{}",
        found[0].change.message
    );
    assert!(
        diff1.sources_after.contains_key("features/copy.dsl")
            && diff1.sources_before.contains_key("features/copy.dsl")
    );
    // The contract of the source changes: a required column becomes optional.
    let optional = CONTRACTS.replacen("  id         string  @required", "  id         string", 1);
    let plain = "Feature: Plain\n\nScenario: Plain\n  @source(type=csv, path=\"data/trades.csv\", contract=Trade) as trades\n  @sink(type=csv, path=\"out/plain.csv\", contract=TradeBrief)\n";
    let plain = ("features/plain.dsl", plain);
    let diff2 = diff(
        &[contracts, plain],
        &[("contracts/all.contract", optional.as_str()), plain],
    );
    let parts: Vec<&str> = findings(&diff2, "P001")
        .iter()
        .map(|finding| finding.change.part.as_str())
        .collect();
    assert_eq!(parts, ["trade_brief"]);
    assert!(
        diff2
            .findings()
            .any(|finding| finding.change.rule.id == "N002")
    );
}

#[test]
fn the_level_of_drift_can_be_configured() {
    let (before, after) = (fixture("P001", "before"), fixture("P001", "after"));
    let contracts = ("contracts/all.contract", CONTRACTS);
    let manifest = ("Runi.toml", "[compatibility.rules]\nP001 = \"warn\"\n");
    let diff = diff(
        &[contracts, manifest, (PATH, before.as_str())],
        &[contracts, manifest, (PATH, after.as_str())],
    );
    assert_eq!(findings(&diff, "P001")[0].decision, FindingDecision::Warned);
    assert!(!diff.is_denied());
}

/// Compares the fixtures of a rule, with these contracts.
fn fixture_diff(rule: &str, contracts: &str) -> WorkspaceDiff {
    let contracts = ("contracts/all.contract", contracts);
    diff(
        &[contracts, (PATH, &fixture(rule, "before"))],
        &[contracts, (PATH, &fixture(rule, "after"))],
    )
}

#[test]
fn removing_or_retyping_a_needed_output_column_is_denied() {
    let lost = fixture_diff("P002", CONTRACTS);
    let found = findings(&lost, "P002");
    assert_eq!(found.len(), 1, "{found:#?}");
    assert_eq!(
        (
            found[0].change.item.name.as_str(),
            found[0].change.part.as_str()
        ),
        ("Clean trades", "trades.quantity")
    );
    assert_eq!(
        found[0].change.message,
        "the sink `trades` no longer writes `quantity`, which the source `trades` of \"Brief\" (BySymbol) reads"
    );
    assert_eq!(found[0].decision, FindingDecision::Denied);
    assert!(
        found[0]
            .impact
            .iter()
            .any(|hit| hit.scenario == "Brief" && hit.distance == 1),
        "{:?}",
        found[0].impact
    );
    assert!(found[0].change.before.is_some() && found[0].change.after.is_some());
    assert!(lost.problems.is_empty(), "{:#?}", lost.problems);

    let retyped = fixture_diff("P003", CONTRACTS);
    let found = findings(&retyped, "P003");
    assert_eq!(found.len(), 1, "{found:#?}");
    assert_eq!(
        found[0].change.message,
        "the sink `trades` now writes `quantity` as `float64`, was `int64`, but the source `trades` of \"Brief\" (BySymbol) expects `int64`"
    );
    assert_eq!(found[0].decision, FindingDecision::Denied);
}

#[test]
fn a_lost_column_needs_only_a_review_if_the_consumer_allows_drift() {
    let tolerant = CONTRACTS.replace(
        "Contract: BySymbol\n",
        "Contract: BySymbol\n  @drift(missing=warn, retyped=warn)\n",
    );
    for rule in ["P002", "P003"] {
        let diff = fixture_diff(rule, &tolerant);
        assert_eq!(
            findings(&diff, rule)
                .iter()
                .map(|finding| &finding.decision)
                .collect::<Vec<_>>(),
            [&FindingDecision::Warned],
            "{rule}"
        );
        assert!(!diff.is_denied());
    }
    // A required field must exist, whatever the policy is.
    let strict = tolerant.replace(
        "  symbol    string\n  quantity  int64\n",
        "  symbol    string\n  quantity  int64  @required\n",
    );
    let diff = fixture_diff("P002", &strict);
    assert_eq!(findings(&diff, "P002")[0].decision, FindingDecision::Denied);
    assert!(
        findings(&diff, "P002")[0]
            .change
            .message
            .ends_with("requires"),
        "{}",
        findings(&diff, "P002")[0].change.message
    );
}

#[test]
fn an_output_column_without_consumers_can_be_removed() {
    let other = CONTRACTS.replace(
        "Contract: BySymbol\n\n  symbol    string\n  quantity  int64\n",
        "Contract: BySymbol\n\n  symbol    string\n",
    );
    for rule in ["P002", "P003"] {
        assert!(
            findings(&fixture_diff(rule, &other), rule).is_empty(),
            "{rule}"
        );
    }
    let wider = CONTRACTS.replace(
        "  quantity  int64\n\nContract: Taxed",
        "  quantity  float64\n\nContract: Taxed",
    );
    assert!(findings(&fixture_diff("P003", &wider), "P003").is_empty());
}
