//! A build reports E0830 exactly when it lacks the cargo feature that a command needs.

use crate::support::{CommandResult, Space};

const PLUGIN: &str = r#"version = "1.0.0"
license = "MIT"
component = "plugin.wasm"

[functions.same]
takes = ["text string"]
gives = "string"
"#;

fn assert_needs(feature: &str, is_enabled: bool, result: CommandResult) {
    let output = format!("{}{}", result.stdout, result.stderr);
    assert_eq!(output.contains("E0830"), !is_enabled, "{output}");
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
    const CONNECTIONS: &str = r#"
[env.dev.connections]
db = { url = "mysql://ann@127.0.0.1:1/shop" }
bus = { url = "kafka://127.0.0.1:1" }
"#;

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
