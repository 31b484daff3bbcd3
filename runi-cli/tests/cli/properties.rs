//! `runi test --properties` and `--write-examples`.

use crate::support::Space;
use serde_json::Value;

const CONTRACTS: &str = include_str!("properties/shop.contract.txt");
/// `«wrong¦right»` is a planted bug and its correction.
const FEATURE: &str = include_str!("properties/shop.dsl.txt");
const PATH: &str = "features/shop.dsl";

/// The scenario, the code of its bug, and whether an example can show it.
const BUGS: &[(&str, &str, bool)] = &[
    ("Unit price", "E1601", true),
    ("Size", "E1603", true),
    ("Locate", "E1604", true),
    ("Convert", "E1602", false),
    ("Latest", "E1605", true),
    ("Totals", "E1606", false),
    ("Mailing", "E1607", true),
];

fn feature(has_bugs: bool) -> String {
    let parts = FEATURE.split(['«', '¦', '»']).enumerate();
    parts
        .filter(|(at, _)| at % 3 != if has_bugs { 2 } else { 1 })
        .map(|(_, part)| part)
        .collect()
}

fn shop(has_bugs: bool) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/shop.contract", CONTRACTS);
    space.write(PATH, feature(has_bugs));
    space
}

/// Pastes a block at the end of a scenario.
fn paste(feature: &mut String, scenario: &str, block: &str) {
    let start = feature.find(&format!("Scenario: {scenario}\n")).unwrap();
    let end = start + feature[start..].find("\nScenario: ").unwrap();
    feature.insert_str(end, &format!("\n{block}"));
}

#[test]
fn planted_bugs_are_found_and_their_examples_fail_when_pasted() {
    let space = shop(true);
    let tests = space
        .runi(&["test", "--properties", "--rows", "16", "--format", "json"])
        .exits(1)
        .array();
    let (mut wrong, mut right) = (feature(true), feature(false));
    for ((scenario, code, fails), test) in BUGS.iter().zip(&tests) {
        let findings = test["outcome"]["findings"]
            .as_array()
            .unwrap_or_else(|| panic!("{test}"));
        assert_eq!(
            findings
                .iter()
                .map(|finding| &finding["code"])
                .collect::<Vec<_>>(),
            [code],
            "{test}"
        );
        let example = findings[0]["example"].as_str().unwrap();
        assert!(example.lines().count() <= 12, "{example}");
        assert_eq!(findings[0]["example_fails"], *fails, "{test}");
        paste(&mut wrong, scenario, example);
        // These examples expect one of two results, and a correction may choose the other.
        if !["E1605", "E1607"].contains(code) {
            paste(&mut right, scenario, example);
        }
    }
    space.write(PATH, wrong);
    space.runi(&["fmt", "--check"]).exits(0);
    let pasted = space
        .runi(&["test", "--repeat", "1", "--format", "json"])
        .exits(1)
        .array();
    assert_eq!(pasted.len(), BUGS.len());
    for ((scenario, _, fails), test) in BUGS.iter().zip(&pasted) {
        let outcome = &test["outcome"];
        if *scenario == "Locate" {
            // A join that repeats a key stops the run, so there are no rows to compare.
            let message = outcome["message"].as_str().unwrap();
            assert!(message.starts_with("E0852"), "{test}");
        } else {
            assert_eq!(outcome["status"] == "failed", *fails, "{test}");
        }
    }

    space.write(PATH, right);
    space.runi(&["test"]).exits(0);
}

#[test]
fn correct_scenarios_and_checks_of_the_data_are_quiet() {
    let space = shop(false);
    let tests = space
        .runi(&["test", "--properties", "--rows", "16", "--format", "json"])
        .exits(0)
        .array();
    assert_eq!(tests.len(), BUGS.len() + 2);
    assert!(
        tests
            .iter()
            .all(|test| test["outcome"]["notes"] == Value::Array(Vec::new())),
        "{tests:?}"
    );
    assert!(!space.exists("out"));
}

#[test]
fn a_finding_is_accepted_until_its_date_and_only_a_change_runs_it_again() {
    let space = shop(true).committed();
    let args = [
        "test",
        "--properties",
        "--rows",
        "8",
        "--changed-since",
        "HEAD",
        "--format",
        "markdown",
    ];
    space.runi(&args).exits(0).stderr_has(&["0 of 9 tests"]);
    space.replace(PATH, "Scenario: Unit", "@accept(E1601, on=Price, until=2999-12-31, because=\"rare\", by=\"@shop\")\nScenario: Unit");
    space.runi(&args).exits(0).stderr_has(&["1 of 9 tests"]);
    space.replace(PATH, "2999", "2001");
    space
        .runi(&[
            "test",
            "unit-price",
            "--properties",
            "--rows",
            "8",
            "--format",
            "markdown",
        ])
        .exits(1)
        .stdout_has(&["**E1601**", "| quantity |"]);
}

#[test]
fn only_the_definition_that_a_step_uses_can_make_it_lenient() {
    let definition = |domain: &str, on_fail: &str| {
        format!(
            "@module(domain={domain})\nStep: Size needs amount decimal(10, 2) gives size string\n  \
             @then \"has a size\": size is not null\n  \
             @do   size = case when amount < 250 then 'small' end\n{on_fail}\n"
        )
    };

    for (domain, exit_code) in [("strict", 1), ("lenient", 0)] {
        let space = shop(false);
        let feature = format!(
            "Feature: Shop\n\n{}{}Scenario: Size\n  \
             @source(type=csv, path=\"data/orders.csv\", contract=Order) as orders\n  \
             @step(name=Size, domain={domain})\n  \
             @sink(type=csv, path=\"out/size.csv\")\n",
            definition("strict", ""),
            definition("lenient", "  @on_fail(quarantine)\n"),
        );
        space.write(PATH, feature);

        let run = space.runi(&["test", "--properties", "--rows", "8"]);
        let findings: &[&str] = if exit_code == 0 { &[] } else { &["E1603"] };
        run.exits(exit_code).stdout_has(findings);
    }
}

/// The findings are accepted, so no time is spent on shrinking them.
#[test]
fn products_and_a_key_with_the_clock_are_tried() {
    let space = shop(false);
    space.write(PATH, include_str!("properties/rare.dsl.txt"));
    let notes = [
        "after `Tier`",
        "`Cents` cannot compute",
        "`now()` has changed",
    ];
    space
        .runi(&["test", "--properties", "--rows", "40"])
        .exits(0)
        .stdout_has(&notes);
}

#[test]
fn written_examples_pass_and_cover_more() {
    let space = shop(false);
    // Examples of the rules would take most of the time.
    space.write(
        "contracts/shop.contract",
        CONTRACTS.replace("@owner(shop)", "@owner(shop)\n  @on_fail(fail)"),
    );
    space.replace(PATH, "@do   size =", "@do   seen = now(), size =");
    let (args, before) = (
        ["test", "size", "--write-examples", "--rows", "8", "--yes"],
        space.text(PATH),
    );
    space
        .runi(&["test", "size", "--write-examples", "--rows", "1"])
        .exits(3)
        .stderr_has(&["--yes"]);
    assert_eq!(space.text(PATH), before);
    space
        .runi(&args)
        .exits(0)
        .stdout_has(&["covers case `when amount < 250`"])
        .stderr_has(&["quarantine `size is not null`"]);
    assert!(
        space.text(PATH).contains("| large |") && !space.text(PATH).contains("| seen"),
        "{}",
        space.text(PATH)
    );
    space.runi(&["fmt", "--check", PATH]).exits(0);
    space
        .runi(&[
            "test",
            "size",
            "--coverage",
            "--fail-under",
            "case=100",
            "--fail-under",
            "enum=100",
        ])
        .exits(0);
}
