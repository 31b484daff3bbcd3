//! Tests on generated rows must not claim more than they have checked.

use crate::support::Space;

const CONTRACT: &str = "contracts/r.contract";
const FEATURE: &str = "features/f.dsl";
const STEP: &str =
    "  @step(name=Size)\n    @do size = case when v >= 50 then 'large' else 'small' end\n";
const SIZE: &str = "case when v >= 50 then 'large' else 'small' end";
const OUTPUT: &str = "  @golden(output=\"o.csv\")\n";
const QUARANTINE: &str = "  @golden(output=\"q.jsonl\", sink=invalid, columns=\"row, rules\")\n";
const UPDATE: [&str; 3] = ["test", "--update", "--yes"];

fn space(step: &str, tests: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"m\"\n");
    space.write(
        CONTRACT,
        "Contract: R\n  v int32 @required @range(min=0, max=1000)\n  @rule \"small\": v <= 500\n",
    );
    let (source, sink) = (
        "@source(type=csv, path=\"r.csv\", contract=R) as r",
        "@sink(type=csv, path=\"out/r.csv\", name=o)",
    );
    space.write(
        FEATURE,
        format!(
            "Feature: F\n\nScenario: S\n  {source}\n{step}  {sink}\n  @synthetic(rows=20)\n{tests}"
        ),
    );
    space
}

#[test]
fn a_mutant_is_caught_only_if_the_same_edit_fails() {
    let space = space("", QUARANTINE);
    space.runi(&UPDATE).exits(0);
    let report = space
        .runi(&["test", "--mutants", "--format", "json"])
        .exits(1)
        .json();
    assert!(report["counts"]["caught"].as_u64().unwrap() > 0, "{report}");
    for edit in ["v < 500", "v <= 501"] {
        assert!(
            report["survivors"].to_string().contains(edit),
            "{edit}: {report}"
        );
        let edited = space.copied();
        edited.replace(CONTRACT, "v <= 500", edit);
        edited.runi(&["test"]).exits(0);
    }
}

#[test]
fn a_test_that_does_not_compare_a_sink_covers_no_step() {
    let space = space(STEP, QUARANTINE);
    space.runi(&UPDATE).exits(0);
    let result = space
        .runi(&["test", "--coverage", "--fail-under", "100"])
        .exits(1);
    result.stdout_has(&[
        "no row reaches the step `Size`",
        "covers only the rules of sources",
        "covers only rules and checks",
    ]);
    space
        .runi(&["test", "--write-examples", "--rows", "8", "--yes"])
        .exits(0);
    space.replace(FEATURE, "v >= 50", "v < 50");
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["FAILED example"]);
}

#[test]
fn a_step_that_fails_for_each_row_gets_a_note() {
    let space = space(&STEP.replace(SIZE, "1 / (v - v)"), "");
    space.runi(&["test"]).exits(0).stdout_has(&[
        "note: `Size` quarantined all of its rows",
        "no synthetic row has reached `o`",
    ]);
}

#[test]
fn coverage_says_that_tests_were_left_out_and_a_contract_selects_properties() {
    let space = space(STEP, "").committed();
    let result = space
        .runi(&[
            "test",
            "--coverage",
            "--changed-since",
            "main",
            "--format",
            "markdown",
        ])
        .exits(0);
    assert!(
        result.stdout.contains("partial: 0 of 1 test") && !result.stdout.contains("uncovered"),
        "{}",
        result.stdout
    );
    space.replace(CONTRACT, "v <= 500", "v > 5000");
    let result = space
        .runi(&[
            "test",
            "--properties",
            "--changed-since",
            "main",
            "--format",
            "json",
        ])
        .exits(1)
        .array();
    let properties = result
        .iter()
        .find(|test| test["kind"] == "properties")
        .unwrap()
        .to_string();
    assert!(
        properties.contains("E1501: `contracts/r.contract:"),
        "{properties}"
    );
}

#[test]
fn a_difference_names_its_row_and_hides_the_planned_violations() {
    let space = space(
        STEP,
        &format!("{OUTPUT}  @golden(output=\"q.jsonl\", sink=invalid)\n"),
    );
    space.runi(&UPDATE).exits(0);
    space.replace(CONTRACT, "v <= 500", "v <= 400");
    let result = space.runi(&["test"]).exits(1);
    assert!(
        result.stdout.contains("FAILED golden s → o.csv")
            && !result.stdout.contains("quarantined:"),
        "{}",
        result.stdout
    );
    result.stdout_has(&["the input comes from `@synthetic`", "row=`21`"]);
}

#[test]
fn a_golden_that_can_never_pass_is_not_written() {
    let space = space(&STEP.replace(SIZE, "random()"), OUTPUT);
    space
        .runi(&UPDATE)
        .exits(1)
        .stdout_has(&["a rerun gives different output", "ignore="]);
    assert!(!space.root().join("o.csv").exists());
}

#[test]
fn a_generated_example_shows_the_reference_that_it_is_about() {
    let space = space("", "");
    space.write(
        CONTRACT,
        "Contract: P\n  id int32\n  @key(id)\n\nContract: R\n  v int32 @range(min=0, max=9)\n  p int32 @required\n  @references(p, P.id)\n",
    );
    space.replace(
        FEATURE,
        "  @source",
        "  @source(type=csv, path=\"p.csv\", contract=P) as parents\n  @source",
    );
    space.replace(
        FEATURE,
        "  @sink",
        "  @step(name=All)\n    @do select v from r join parents on p = id\n  @sink",
    );
    let text = space
        .runi(&["test", "--write-examples", "--rows", "12"])
        .exits(3)
        .stdout;
    let broken = text
        .split("generated rows that break rules")
        .nth(1)
        .unwrap();
    assert!(
        broken.contains("| p ")
            && !broken.contains("; references")
            && !broken.contains("references:p;"),
        "{text}"
    );
}

#[test]
fn a_seed_without_properties_points_to_the_tag() {
    let space = space("", "");
    space
        .runi(&["test", "--seed", "5"])
        .exits(2)
        .stderr_has(&["@synthetic(rows=200, seed=7)"]);
    space
        .runi(&["test", "--mutants", "--seed", "3"])
        .exits(2)
        .stderr_has(&["cannot be used with"]);
}
