//! All help texts, and the examples in them.

use crate::documents::assert_current;
use crate::support::{Space, git};
use std::path::Path;
use std::process::{Command, Stdio};

/// The name and the help text of each command, in the order of the help.
pub fn helps() -> Vec<(Vec<String>, String)> {
    let space = Space::empty();
    let mut found = Vec::new();
    let mut names: Vec<Vec<String>> = vec![vec![]];
    while let Some(name) = names.pop() {
        let mut args: Vec<&str> = name.iter().map(String::as_str).collect();
        args.push("-h");
        let help = space.runi(&args).exits(0).stdout;
        let is_list = |block: &&str| {
            block.starts_with("Commands:\n") || name.is_empty() && !block.starts_with("Options:")
        };
        let below = help
            .split("\n\n")
            .filter(is_list)
            .flat_map(str::lines)
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let below = below.filter(|command| !command.is_empty());
        let below: Vec<Vec<String>> = below
            .map(|command| name.iter().cloned().chain([command.to_owned()]).collect())
            .collect();
        names.extend(below.into_iter().rev());
        found.push((name, help));
    }
    found
}

/// The commands that need a cluster, or start one.
const CLUSTER_COMMANDS: &[&str] = &[
    "up",
    "plan",
    "apply",
    "cluster",
    "login",
    "dashboard",
    "runs ps",
    "runs trigger",
    "runs cancel",
    "runs logs",
    "runs why",
    "runs pause",
    "runs resume",
];

pub fn needs_cluster(example: &str) -> bool {
    let is_used = |command| format!("{example} ").starts_with(&format!("runi {command} "));
    CLUSTER_COMMANDS.iter().any(is_used) && !example.starts_with("runi dashboard --out")
        || example.contains("--cluster")
}

/// The examples for a cluster that runs already.
#[cfg(feature = "cluster")]
pub fn cluster_examples() -> Vec<String> {
    let is_wanted = |example: &String| {
        let starts = [
            "runi up",
            "runi cluster agent",
            "runi dashboard",
            "runi cluster restore",
            "runi cluster join",
        ]
        .iter()
        .any(|start| example.starts_with(start));
        needs_cluster(example) && !starts
    };
    let of = |(_, help): (Vec<String>, String)| {
        examples(&help)
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    helps().into_iter().flat_map(of).filter(is_wanted).collect()
}

#[test]
fn the_reference_of_commands_is_current() {
    let mut page = "# Commands\n\nThis is what `runi COMMAND -h` prints. The options of `runi` itself are global. A flag that a command would ignore, such as `--env` for `runi build`, is a usage error.\n".to_owned();
    for (name, help) in helps() {
        let blocks: Vec<&str> = help
            .split("\n\n")
            .filter(|block| !block.starts_with("Global options:"))
            .collect();
        let help = blocks.join("\n\n");
        let is_shared = |line: &&str| {
            !name.is_empty()
                && (line.starts_with("  -h, --help") || line.starts_with("  -V, --version"))
        };
        let lines: Vec<&str> = help
            .lines()
            .map(str::trim_end)
            .filter(|line| !is_shared(line))
            .collect();
        let command = ["runi"]
            .into_iter()
            .chain(name.iter().map(String::as_str))
            .collect::<Vec<_>>()
            .join(" ");
        let text = lines.join("\n").replace("Options:\n\n", "");
        page += &format!(
            "\n#{} {command}\n\n```text\n{}\n```\n",
            "#".repeat(name.len().max(1)),
            text.trim_end_matches("Options:").trim_end()
        );
    }
    assert_current("docs/reference/commands.md", &page);
}

/// The examples of a help text.
pub fn examples(help: &str) -> Vec<&str> {
    let listed = help
        .split("\nExamples:\n")
        .nth(1)
        .unwrap_or_default()
        .lines()
        .take_while(|line| line.starts_with("  "));
    listed
        .map(str::trim)
        .chain(
            help.lines()
                .filter_map(|line| line.strip_prefix("Start with: ")),
        )
        .collect()
}

#[test]
fn every_command_has_an_example() {
    for (name, help) in helps() {
        let groups = name.is_empty() || help.contains("\nCommands:\n");
        let is_own = |example: &&str| example.starts_with(&format!("runi {}", name.join(" ")));
        assert!(
            groups || examples(&help).iter().any(is_own),
            "runi {}",
            name.join(" ")
        );
    }
}

/// The public key of a colleague.
const ALICE: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEW7ZKJFs3iYn9HX+DcRwY2U3Px38U
b1xhJ5b6GxGXMO7JMUUr1SN5kpPmTTrQejsDthr8fF9Loc6XtmfvlIi4Tg==
-----END PUBLIC KEY-----
";

/// The workspace of `runi init` with versions in git, an environment, sources of contracts, and a
/// run.
fn workspace_with_history() -> Space {
    let space = Space::orders();
    let contracts = space.text("contracts/orders.contract");
    let manifest = space.text("Runi.toml");
    let key = "{ file = \"home/key\" }";
    let secrets = format!(
        "[env.dev.secrets]\n\"secret://workspace/encryption-key\" = {key}\n\"secret://crm/key-2025\" = {key}\n"
    );
    space.write(
        "Runi.toml",
        manifest
            + "\n[env.prod.sources.orders]\npath = \"data/*.csv\"\n\n[env.alice]\nbase = \"prod\"\noutputs = \"dev/alice\"\n"
            + &secrets,
    );
    space.write("home/key", "a key for tests, not a secret");
    space.write("alice.pem", ALICE);
    space.write(
        "advisories/a.json",
        r#"{"id":"RUSTSEC-2026-0001","modified":"2026-01-02T00:00:00Z","affected":[]}"#,
    );
    space.write("judged.openvex.json", r#"{"statements":[]}"#);
    space.write(
        "contracts/customer.contract",
        "Contract: Customer\n  id     int64\n  email  string  @mask(encrypt)\n",
    );
    space.write("customers.csv", "id,email\n1,\n");
    let table = "@source(type=csv, path=\"customers.csv\", contract=Customer) as customers\n  @step(name=Ids)\n    @do  keep id\n  @sink(type=delta, path=\"out/orders\")";
    space.write(
        "features/table.dsl",
        format!("Feature: Table\n\nScenario: Write a table\n  {table}\n"),
    );
    for (of, name) in [("go", "models/order.go"), ("rs", "src/models.rs")] {
        let source = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../runi-interop/tests/suite/sources/models")
            .with_extension(of);
        space.write(name, std::fs::read(source).unwrap());
    }
    for folder in ["old", "new"] {
        space.write(
            &format!("{folder}/orders.contract"),
            contracts.replace("@unit(EUR)", &format!("@unit({folder})")),
        );
    }
    space.runi(&["run"]).exits(0);
    space.write(".gitignore", ".runi/\nout/\nhome/\nregistry/\n");
    let space = space.committed();
    for version in ["1.0.0", "1.1.0", "1.2.0"] {
        space.write(
            "contracts/orders.contract",
            contracts.replace("@version(1.0.0)", &format!("@version({version})")),
        );
        space.commit(version);
        git(space.root(), &["tag", &format!("v{version}")]);
    }
    git(
        space.root(),
        &["update-ref", "refs/remotes/origin/main", "main"],
    );
    space.replace(
        "contracts/orders.contract",
        "@range(min=0)",
        "@range(min=0, max=100)",
    );
    space
}

/// The examples need a shell, because some of them contain redirections.
#[cfg(unix)]
#[test]
fn every_example_runs() {
    let made = workspace_with_history();
    let commit = git(made.root(), &["rev-parse", "--short=7", "HEAD~1"]);
    let binary = Path::new(env!("CARGO_BIN_EXE_runi"))
        .parent()
        .unwrap()
        .to_owned();
    let paths = std::env::join_paths(
        [binary]
            .into_iter()
            .chain(std::env::split_paths(&std::env::var_os("PATH").unwrap())),
    )
    .unwrap();
    let helps = helps();
    let all: Vec<&str> = helps.iter().flat_map(|(_, help)| examples(help)).collect();
    assert!(all.len() > 40, "{all:?}");
    // `tests/oracles/databases` and `tests/oracles/artifacts` run those that need a server, and the
    // tests of clusters those that need a cluster. `executors` covers those that need each other.
    let needs_server = |example: &&str| {
        example.contains("postgres://")
            || example.contains("kafka://")
            || example.contains("--connection")
            || example.contains("oci://")
            || example.starts_with("runi executor")
            || example.contains("--executors") && example.contains("--listen")
            || needs_cluster(example)
    };
    // `runi watch` does not end by itself.
    for example in all
        .into_iter()
        .filter(|example| !needs_server(example) && !example.starts_with("runi watch"))
        .filter(|example| cfg!(feature = "import-go") || !example.contains(".go"))
    {
        // `runi init` needs a directory without a workspace.
        let space = if example.starts_with("runi init") {
            Space::empty()
        } else {
            made.copied()
        };
        if example.starts_with("runi import dbt") {
            space.write("jaffle_shop/dbt_project.yml", "name: jaffle_shop\n");
            space.write("jaffle_shop/target/manifest.json", DBT_MANIFEST);
        }
        if example.contains("--runi-source") {
            space.write("vendor/runi/runi-embed/Cargo.toml", "");
        }
        if example.contains("--from data/") {
            space.write("data/orders.csv", made.bytes("data/orders.csv"));
        }
        // The keys of a user who has not run any other example.
        let user = Space::empty();
        let signer = [
            ("XDG_STATE_HOME", user.root().as_os_str()),
            ("RUNI_KEY_PASSPHRASE", "correct horse".as_ref()),
        ];
        prepare_example(example, &space, signer);
        std::fs::create_dir_all(space.path("home/.local/share/bash-completion/completions"))
            .unwrap();
        // The example's commit does not exist, and Graphviz may be missing.
        let line = example
            .replace("3f2a91c", &commit)
            .replace("| dot -Tsvg >", ">");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &line])
            .current_dir(space.root())
            .env("PATH", &paths)
            .env("HOME", space.path("home"))
            .envs(signer)
            .stdin(Stdio::null());
        for name in [
            "RUNI_ENV",
            "NO_COLOR",
            "GITHUB_ACTIONS",
            "GIT_DIR",
            "GIT_INDEX_FILE",
        ] {
            shell.env_remove(name);
        }
        let done = shell.output().unwrap();
        let stderr = String::from_utf8_lossy(&done.stderr);
        // Findings are allowed; usage errors and missing files are not.
        assert!(
            matches!(done.status.code(), Some(0 | 1 | 3)) && !stderr.contains("panicked"),
            "{example}\n{stderr}"
        );
    }
}

/// Creates the keys, artifacts and outputs that an example expects.
#[cfg(unix)]
fn prepare_example(example: &str, space: &Space, signer: [(&str, &std::ffi::OsStr); 2]) {
    let runi = |args: &[&str]| {
        let done = space.command(args).envs(signer).output().unwrap();
        assert!(
            done.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
    };
    let needs_key = [
        "runi artifact sign",
        "runi publish",
        "runi artifact keys rotate",
        "runi artifact keys revoke",
        "runi artifact verify",
    ]
    .iter()
    .any(|start| example.starts_with(start));
    if needs_key || example.contains(" registry") {
        space.replace(
            "Runi.toml",
            "name = \"my-workspace\"\nversion = \"0.1.0\"",
            "name = \"orders\"\nversion = \"1.0.0\"",
        );
        runi(&["artifact", "keys", "generate", "release"]);
        space.commit("a key");
        runi(&["artifact", "sign"]);
    }
    if example.starts_with("runi artifact inspect")
        || example.starts_with("runi artifact verify")
        || example.starts_with("runi artifact secure")
        || example.starts_with("runi artifact sbom")
    {
        runi(&["build"]);
    }
    let needs_signed_output = example == "runi artifact verify out/orders.parquet";
    if needs_signed_output || example.contains(" --row ") {
        // The uncommitted change excludes too many rows.
        git(
            space.root(),
            &["checkout", "-q", "v1.2.0", "--", "contracts"],
        );
        runi(if needs_signed_output {
            &["run", "--sign"]
        } else {
            &["run"]
        });
    }
    if example.contains(" registry") {
        runi(&["publish", "--to", "registry"]);
    }
    if example.starts_with("runi artifact sign --against") {
        space.replace("Runi.toml", "version = \"1.0.0\"", "version = \"1.0.1\"");
    }
    if example.starts_with("runi show") && example.contains("--output") {
        git(
            space.root(),
            &["checkout", "-q", "v1.2.0", "--", "contracts"],
        );
        runi(&["run"]);
    }
    if example.starts_with("runi table") {
        space.runi(&["run", "write-a-table"]).exits(0);
    }
}

/// A compiled dbt project with one model.
const DBT_MANIFEST: &str = r#"{
    "metadata": {"dbt_schema_version": "/manifest/v12.json", "adapter_type": "duckdb"},
    "nodes": {"m": {"resource_type": "model", "name": "m", "compiled_code": "select 1 as id"}}
}"#;
