//! A materialized step runs, fails and is skipped on its own, while tests see the whole scenario.

use crate::support::Space;

const FEATURE: &str = r#"Feature: Copies

Scenario: Copy rows
  @source(type=csv, path="data/rows.csv", contract=Row) as rows
  @retry(times=2, backoff=1s)
  @step(name=Large)
    @do   keep where id > 1
    @materialize
    @resources(cpu=4)
  @step(name=Shifted)
    @do   id = id + 10
  @sink(result, type=csv)
  @assert "enough": rows(Shifted) > 0
  @golden(input="golden/in.csv", output="golden/out.csv")
  @synthetic(rows=20)

  Examples: small ids are left out
    Given rows
      | id |
      | 1  |
      | 2  |
    become
    Then result
      | id |
      | 12 |
"#;

const ROWS: &str = "id,name\n1,a\n2,b\n3,c\n";

fn space() -> Space {
    let space = Space::rows(ROWS);
    space.write("features/copy.dsl", FEATURE);
    space.write("golden/in.csv", ROWS);
    space.write("golden/out.csv", "id,name\n12,b\n13,c\n");
    space
}

/// Runs a selection, and returns the slugs of the scenarios that were not skipped.
#[track_caller]
fn run(space: &Space, selector: &str, exit_code: i32) -> Vec<String> {
    let result = space.runi(&["run", selector, "--format", "json"]);
    let runs = result.exits(exit_code).runs();
    let slugs = runs.iter().map(|run| run["slug"].as_str().unwrap());
    slugs.map(str::to_owned).collect()
}

#[test]
fn a_materialized_step_runs_only_if_it_is_stale() {
    let space = space();
    assert_eq!(
        run(&space, "copy-rows", 0),
        ["copy-rows-large", "copy-rows"]
    );

    space.replace("features/copy.dsl", "id + 10", "id + 20");
    assert_eq!(run(&space, "copy-rows", 0), ["copy-rows"]);
    assert_eq!(space.text("out/result.csv"), "id,name\n22,b\n23,c\n");

    space.replace("features/copy.dsl", "id > 1", "id > 2");
    assert_eq!(run(&space, "copy-rows-large", 0), ["copy-rows-large"]);
    assert_eq!(run(&space, "copy-rows", 0), ["copy-rows"]);
    assert_eq!(space.text("out/result.csv"), "id,name\n23,c\n");
}

#[test]
fn only_the_part_that_has_failed_runs_again() {
    let space = space();
    space.replace(
        "features/copy.dsl",
        "rows(Shifted) > 0",
        "rows(Shifted) > 5",
    );

    assert_eq!(
        run(&space, "copy-rows", 1),
        ["copy-rows-large", "copy-rows"]
    );
    assert_eq!(run(&space, "copy-rows", 1), ["copy-rows"]);
}

#[test]
fn tests_and_previews_use_the_scenario_as_it_is_written() {
    let space = space();

    space.runi(&["test"]).exits(0).stdout_has(&["small ids"]);
    space.runi(&["show", "copy-rows.Large"]).exits(0);
    space
        .runi(&["show", "copy-rows.Shifted"])
        .exits(0)
        .stdout_has(&["12", "13"]);
    assert!(!space.exists("out"));

    space.replace("features/copy.dsl", "id > 1", "id > 0");
    space.runi(&["test"]).exits(1);
}

#[test]
fn each_part_compiles_to_a_pipeline() {
    let pipelines = space()
        .runi(&["compile", "--emit", "json"])
        .exits(0)
        .array();

    let [producer, rest] = pipelines.as_slice() else {
        panic!("expected two pipelines: {pipelines:?}");
    };
    assert_eq!(producer["resources"]["cpu_milli"], 4000);
    assert!(rest["resources"].is_null());
    assert_eq!(producer["retry"]["times"], 2);
    assert_eq!(rest["retry"], producer["retry"]);
}

#[test]
fn a_diff_finds_an_edit_of_a_materialized_step() {
    let space = space().committed();
    space.replace("features/copy.dsl", "id > 1", "id > 2");

    space
        .runi(&["diff", "HEAD"])
        .stdout_has(&["Copy rows: Large"]);
}

#[test]
fn the_name_of_a_scenario_covers_the_runs_and_quarantines_of_its_parts() {
    let space = space();
    space.write("data/rows.csv", format!("{ROWS}x,d\n"));
    space.replace(
        "features/copy.dsl",
        "@sink(result, type=csv)",
        "@sink(result, type=csv)\n  @sink(type=json, path=\"dlq/bad.jsonl\", on=invalid)",
    );
    run(&space, "copy-rows", 0);

    for (name, count) in [("copy-rows", 2), ("Copy rows", 2), ("copy-rows-large", 1)] {
        let runs = space.runi(&["runs", name, "--format", "json"]);
        assert_eq!(runs.exits(0).array().len(), count, "{name}");

        let pending = space.runi(&["replay", name, "--format", "json"]);
        assert_eq!(pending.exits(0).json()["waiting"][0]["row"], 4, "{name}");
    }
    space
        .runi(&["replay", "copy-rows", "--unchanged"])
        .exits(1)
        .stderr_has(&["cannot replay records", "`runi run copy-rows`"]);
}
