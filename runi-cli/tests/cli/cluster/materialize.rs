//! The name of a scenario with `@materialize` covers all of its parts.

use super::Cluster;
use crate::support::Space;
use serde_json::Value;

const FEATURE: &str = r#"Feature: Copies

Scenario: Copy rows
  @source(type=csv, path="data/rows.csv", contract=Row) as rows
  @schedule("0 6 29 2 *")
  @step(name=Large)
    @do   keep where id > 1
    @materialize
  @step(name=Shifted)
    @do   id = id + 10
  @sink(type=csv, path="out/result.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)
"#;

const PARTS: [&str; 2] = ["copy-rows", "copy-rows-large"];

/// The sorted scenario names of a list of runs.
fn scenarios(runs: &Value) -> Vec<&str> {
    let runs = runs.as_array().unwrap().iter();
    let mut names: Vec<&str> = runs.map(|run| run["scenario"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

#[test]
fn the_name_of_a_scenario_covers_its_parts() {
    let space = Space::rows("id,name\n1,a\n2,b\n");
    space.write("features/copy.dsl", FEATURE);
    let root = space.root();
    let cluster = Cluster::start(root);
    let json = |arguments: &[&str]| -> Value {
        let arguments = [arguments, &["--format", "json"]].concat();
        serde_json::from_str(&cluster.text(root, &arguments)).unwrap()
    };
    cluster.text(root, &["apply", "--wait"]);
    assert_eq!(scenarios(&json(&["runs", "copy-rows", "--cluster"])), PARTS);

    space.write("data/rows.csv", "id,name\n3,c\nx,d\n");
    let runs = json(&["runs", "trigger", "copy-rows", "--wait"]);
    assert_eq!(scenarios(&runs), PARTS);
    assert_eq!(runs[0]["state"], "SUCCEEDED");
    assert_eq!(space.text("out/result.csv"), "id,name\n13,c\n");

    let pending = json(&["replay", "copy-rows", "--cluster"]);
    assert_eq!(pending["waiting"][0]["row"], 2);

    for verb in ["pause", "resume"] {
        cluster.says(root, &["runs", verb, "copy-rows"], 0, "`copy-rows-large`");
    }

    let runs = json(&["runs", "trigger", "copy-rows-large"]);
    assert_eq!(scenarios(&runs), ["copy-rows-large"]);
}
