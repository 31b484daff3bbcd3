//! Checks the dependencies of each crate with `cargo metadata`.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// Each crate, and the crates of the workspace that it may use.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("runi-model", &[]),
    ("runi-state", &[]),
    ("runi-http", &[]),
    ("runi-lang", &["runi-model", "runi-state"]),
    ("runi-diff", &["runi-model", "runi-lang"]),
    ("runi-plugin", &["runi-model", "runi-http"]),
    (
        "runi-io",
        &["runi-model", "runi-http", "runi-state", "runi-plugin"],
    ),
    ("runi-formats", &["runi-model", "runi-plugin", "runi-io"]),
    (
        "runi-connectors",
        &[
            "runi-model",
            "runi-http",
            "runi-state",
            "runi-plugin",
            "runi-io",
            "runi-formats",
        ],
    ),
    (
        "runi-sql",
        &["runi-model", "runi-plugin", "runi-io", "runi-formats"],
    ),
    ("runi-ballista", &["runi-model", "runi-io"]),
    (
        "runi-engine",
        &[
            "runi-model",
            "runi-io",
            "runi-formats",
            "runi-sql",
            "runi-ballista",
            "runi-http",
            "runi-state",
            "runi-plugin",
        ],
    ),
    (
        "runi-embed",
        &[
            "runi-model",
            "runi-io",
            "runi-formats",
            "runi-connectors",
            "runi-plugin",
            "runi-sql",
            "runi-lang",
            "runi-engine",
        ],
    ),
    (
        "runi-interop",
        &[
            "runi-model",
            "runi-io",
            "runi-formats",
            "runi-sql",
            "runi-lang",
            "runi-engine",
        ],
    ),
    (
        "runi-emit",
        &["runi-model", "runi-io", "runi-sql", "runi-engine"],
    ),
    (
        "runi-test",
        &[
            "runi-model",
            "runi-plugin",
            "runi-io",
            "runi-formats",
            "runi-connectors",
            "runi-sql",
            "runi-state",
            "runi-lang",
            "runi-engine",
        ],
    ),
    ("runi-lsp", &["runi-model", "runi-lang"]),
    (
        "runi-package",
        &[
            "runi-model",
            "runi-state",
            "runi-lang",
            "runi-diff",
            "runi-sbom",
        ],
    ),
    (
        "runi-repl",
        &[
            "runi-model",
            "runi-io",
            "runi-formats",
            "runi-connectors",
            "runi-sql",
            "runi-state",
            "runi-lang",
            "runi-engine",
            "runi-interop",
            "runi-test",
        ],
    ),
    (
        "runi-sbom",
        &["runi-model", "runi-http", "runi-state", "runi-lang"],
    ),
    ("runi-telemetry", &["runi-model", "runi-http"]),
    ("runi-docs", &["runi-model"]),
    ("runi-api", &["runi-http"]),
    (
        "runi-catalog",
        &["runi-model", "runi-lang", "runi-api", "runi-telemetry"],
    ),
    (
        "runi-cluster",
        &[
            "runi-model",
            "runi-http",
            "runi-state",
            "runi-lang",
            "runi-sbom",
            "runi-telemetry",
            "runi-api",
            "runi-catalog",
        ],
    ),
    (
        "runi-agent",
        &[
            "runi-model",
            "runi-http",
            "runi-state",
            "runi-sbom",
            "runi-telemetry",
            "runi-api",
        ],
    ),
    (
        "runi-cli",
        &[
            "runi-model",
            "runi-http",
            "runi-io",
            "runi-formats",
            "runi-connectors",
            "runi-sql",
            "runi-state",
            "runi-lang",
            "runi-diff",
            "runi-plugin",
            "runi-engine",
            "runi-interop",
            "runi-embed",
            "runi-emit",
            "runi-test",
            "runi-lsp",
            "runi-repl",
            "runi-package",
            "runi-sbom",
            "runi-telemetry",
            "runi-api",
            "runi-catalog",
            "runi-docs",
            "runi-cluster",
            "runi-agent",
        ],
    ),
];

/// Libraries that only the named crates may use directly.
const HOMES: &[(&str, &[&str])] = &[
    ("datafusion", &["runi-ballista", "runi-engine", "runi-sql"]),
    ("ballista-core", &["runi-ballista"]),
    ("deltalake-core", &["runi-connectors"]),
    ("gix", &["runi-diff"]),
    ("backon", &["runi-http"]),
    ("rustls-native-certs", &["runi-http"]),
    ("salsa", &["runi-lang"]),
    ("rowan", &["runi-lang"]),
    ("clap", &["runi-cli"]),
    ("miette", &["runi-cli"]),
    ("openraft", &["runi-cluster"]),
    ("redb", &["runi-cluster"]),
    ("wasmtime", &["runi-plugin"]),
    ("landlock", &["runi-agent"]),
];

/// Libraries that a crate must not use, not even indirectly: the engine runs on machines without
/// sources and git, the model does no I/O.
const ABSENT: &[(&str, &[&str])] = &[
    (
        "runi-engine",
        &[
            "gix",
            "salsa",
            "rowan",
            "runi-lang",
            "runi-diff",
            "runi-connectors",
        ],
    ),
    ("runi-io", &["datafusion", "datafusion-common"]),
    ("runi-formats", &["datafusion", "datafusion-common"]),
    ("runi-connectors", &["datafusion", "datafusion-common"]),
    ("runi-lang", &["gix", "datafusion", "arrow", "tokio"]),
    ("runi-diff", &["datafusion", "arrow", "tokio"]),
    ("runi-sbom", &["gix", "datafusion", "arrow"]),
    ("runi-cluster", &["gix", "datafusion", "arrow"]),
    ("runi-agent", &["gix", "datafusion", "arrow"]),
    (
        "runi-model",
        &[
            "gix",
            "salsa",
            "rowan",
            "datafusion",
            "arrow",
            "tokio",
            "ignore",
            "tempfile",
        ],
    ),
];

/// The output of a cargo command for the workspace.
fn cargo(arguments: &[&str]) -> String {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    let out = Command::new(env!("CARGO"))
        .args(arguments)
        .args(["--offline", "--manifest-path", manifest])
        .output()
        .unwrap();
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    String::from_utf8(out.stdout).unwrap()
}

/// The target triple of this machine.
fn host() -> String {
    let out = Command::new("rustc").arg("-vV").output().unwrap();
    let text = String::from_utf8(out.stdout).unwrap();
    text.lines()
        .find_map(|line| line.strip_prefix("host: "))
        .unwrap()
        .to_owned()
}

/// The dependencies of each package, without those of its tests.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    // Packages for other platforms may not have been downloaded.
    let metadata: Value = serde_json::from_str(&cargo(&[
        "metadata",
        "--format-version=1",
        "--filter-platform",
        &host(),
    ]))
    .unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let names: BTreeMap<String, String> = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|package| (text(&package["id"]), text(&package["name"])))
        .collect();
    let mut dependencies: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for node in metadata["resolve"]["nodes"].as_array().unwrap() {
        let used = dependencies
            .entry(names[node["id"].as_str().unwrap()].clone())
            .or_default();
        for dependency in node["deps"].as_array().unwrap() {
            if dependency["dep_kinds"]
                .as_array()
                .unwrap()
                .iter()
                .any(|kind| kind["kind"] != "dev")
            {
                used.insert(names[dependency["pkg"].as_str().unwrap()].clone());
            }
        }
    }

    // The resolved graph omits the optional dependencies of disabled features.
    let packages = metadata["packages"].as_array().unwrap();
    for member in packages
        .iter()
        .filter(|package| package["source"].is_null())
    {
        let declared = member["dependencies"].as_array().unwrap().iter();
        let optional = declared.filter(|dependency| dependency["optional"] == true);
        dependencies
            .entry(text(&member["name"]))
            .or_default()
            .extend(optional.map(|dependency| text(&dependency["name"])));
    }
    dependencies
}

#[test]
fn arrows_between_crates_point_down() {
    let dependencies = dependencies();
    let ours: BTreeSet<&str> = dependencies
        .keys()
        .map(String::as_str)
        .filter(|name| name.starts_with("runi-"))
        .collect();
    assert_eq!(
        ours,
        ALLOWED_DEPENDENCIES.iter().map(|(name, _)| *name).collect(),
        "a crate is missing in `ALLOWED_DEPENDENCIES`, or no longer exists"
    );
    for (name, allowed) in ALLOWED_DEPENDENCIES {
        let wrong: Vec<_> = dependencies[*name]
            .iter()
            .filter(|used| ours.contains(used.as_str()) && !allowed.contains(&used.as_str()))
            .collect();
        assert!(wrong.is_empty(), "{name} must not use {wrong:?}");
    }
    for (library, homes) in HOMES {
        let users: Vec<&str> = ours
            .iter()
            .copied()
            .filter(|name| dependencies[*name].contains(*library))
            .collect();
        assert_eq!(&users, homes, "`{library}`");
    }
}

#[test]
fn crates_do_not_use_forbidden_libraries() {
    let dependencies = dependencies();
    for (name, absent) in ABSENT {
        let (mut below, mut open) = (BTreeSet::new(), vec![*name]);
        while let Some(at) = open.pop() {
            open.extend(
                dependencies
                    .get(at)
                    .into_iter()
                    .flatten()
                    .map(String::as_str)
                    .filter(|used| below.insert(*used)),
            );
        }
        let found: Vec<_> = absent
            .iter()
            .filter(|library| below.contains(**library))
            .collect();
        assert!(found.is_empty(), "{name} depends on {found:?}");
    }
}

/// Otherwise `cargo run` and `cargo test` would each compile DataFusion.
#[test]
fn tests_enable_no_feature_that_the_program_lacks() {
    let packages = |edges: &str| -> BTreeSet<String> {
        let tree = cargo(&[
            "tree",
            "--workspace",
            "--prefix=none",
            "--format={p} with {f}",
            "--edges",
            edges,
        ]);
        tree.lines()
            .map(|line| line.trim_end_matches(" (*)").to_owned())
            .collect()
    };
    let (program, tests) = (packages("normal,build"), packages("all"));
    let other: Vec<&String> = program.difference(&tests).collect();
    assert!(
        other.is_empty(),
        "tests build these again, with more features; enable those in `runi-cli/Cargo.toml`: {other:#?}"
    );
}
