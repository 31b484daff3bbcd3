//! A build reports E0830 exactly when it lacks the cargo feature that a command needs.

use crate::support::{CommandResult, Space};

const PLUGIN: &str = r#"version = "1.0.0"
license = "MIT"
component = "plugin.wasm"

[functions.same]
takes = ["text string"]
gives = "string"
"#;

const CONNECTIONS: &str = r#"
[env.dev.connections]
db = { url = "mysql://ann@127.0.0.1:1/shop" }
bus = { url = "kafka://127.0.0.1:1" }
"#;

fn assert_needs(feature: &str, is_enabled: bool, result: CommandResult) {
    let output = format!("{}{}", result.stdout, result.stderr);
    assert_eq!(output.contains("E0830"), !is_enabled, "{output}");
    assert!(!output.contains("panicked"), "{output}");
    if !is_enabled {
        assert!(
            output.contains(&format!("--features {feature}`")),
            "{output}"
        );
        result.exits(4);
    }
}

#[test]
fn connectors_need_their_features() {
    const CSV: &str = r#"type=csv, path="out/rows.csv""#;

    for (feature, is_enabled, arguments) in [
        ("kafka", cfg!(feature = "kafka"), "connection=bus, topic=t"),
        ("mysql", cfg!(feature = "mysql"), "connection=db, table=t"),
        (
            "sqlite",
            cfg!(feature = "sqlite"),
            r#"path="a.db", table=t"#,
        ),
    ] {
        let sink = format!("type={feature}, {arguments}");
        let space = Space::rows_with("id,name\n1,a\n", &[(CSV, &sink)]);
        space.write("Runi.toml", space.text("Runi.toml") + CONNECTIONS);

        space.runi(&["check"]).exits(0);
        assert_needs(feature, is_enabled, space.runi(&["run"]));
    }
}

#[cfg(not(feature = "kafka"))]
#[test]
fn a_run_does_not_retry_a_missing_feature() {
    let sink = (
        r#"@sink(type=csv, path="out/rows.csv""#,
        "@retry(times=2, backoff=1ms)\n  @sink(type=kafka, connection=bus, topic=t",
    );
    let space = Space::rows_with("id,name\n1,a\n", &[sink]);
    space.write("Runi.toml", space.text("Runi.toml") + CONNECTIONS);

    assert_needs("kafka", false, space.runi(&["run"]));
    assert_eq!(space.records().len(), 1);
}

#[cfg(not(feature = "kafka"))]
#[test]
fn a_stream_does_not_retry_a_missing_feature() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    const STREAM: &str = r#"Feature: Copy

Scenario: Copy
  @source(type=kafka, connection=bus, topic=rows, contract=Row) as rows
  @sink(type=delta, path="out/rows", mode=append)
"#;

    let space = Space::rows("");
    space.write("Runi.toml", space.text("Runi.toml") + CONNECTIONS);
    space.write("features/copy.dsl", STREAM);

    let mut command = space.command(&["run", "--follow", "--format", "json"]);
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().unwrap();

    // Each attempt prints a line, and a stream that retries would never exit.
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let attempts: Vec<String> = lines.take(2).map(Result::unwrap).collect();
    if attempts.len() > 1 {
        child.kill().unwrap();
    }

    assert_eq!(child.wait().unwrap().code(), Some(4), "{attempts:?}");
    assert!(attempts[0].contains("E0830"), "{attempts:?}");
}

#[test]
fn spreadsheets_need_their_feature() {
    let source = ("@source(type=csv", "@source(type=spreadsheet");
    let space = Space::rows_with("not a workbook", &[source]);
    assert_needs("xlsx", cfg!(feature = "xlsx"), space.runi(&["run"]));
}

#[test]
fn importing_go_needs_its_feature() {
    let space = Space::empty();
    space.write("order.go", "package shop\ntype Order struct { ID int64 }\n");

    let result = space.runi(&["contract", "gen", "order.go", "--out", "-"]);
    assert_needs("import-go", cfg!(feature = "import-go"), result);
}

#[test]
fn a_component_needs_its_feature_to_run_but_not_to_be_checked() {
    let step = "@step(name=Same)\n    @do name = same(name)\n\n  Then all";
    let space = Space::rows_with("id,name\n1,Ada\n", &[("Then all", step)]);
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\n[plugins.echo]\n",
    );
    space.write("plugins/echo/Plugin.toml", PLUGIN);
    space.write(
        "plugins/echo/plugin.wasm",
        wat::parse_str("(component)").unwrap(),
    );

    space.runi(&["check"]).exits(0);
    assert_needs("wasm", cfg!(feature = "wasm"), space.runi(&["run"]));
}

#[cfg(not(feature = "keyless"))]
#[test]
fn keyless_signing_and_verification_need_their_feature() {
    let identity = "https://github.com/acme/orders/.github/workflows/release.yml@refs/heads/main";
    let space = Space::orders();
    space
        .runi(&["artifact", "keys", "trust", "ci", identity])
        .exits(0);
    let space = space.committed();
    space.runi(&["build"]).exits(0);

    assert_needs(
        "keyless",
        false,
        space.runi(&["artifact", "sign", "--key", "ci"]),
    );
    space
        .runi(&["artifact", "verify"])
        .exits(1)
        .stdout_has(&["--features keyless"]);
}

#[test]
fn cluster_nodes_need_their_feature_but_clients_do_not() {
    let space = Space::orders();

    let result = space.runi(&["cluster", "restore", "missing.backup", "--state", "state"]);
    assert_needs("cluster", cfg!(feature = "cluster"), result);

    let plan = space
        .command(&["plan"])
        .env("RUNI_CLUSTER", "missing.json")
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&plan.stderr).contains("`missing.json`, which does not exist"));
}
