//! Sinks with `encryption_key=`, and everything that reads their files again.

use crate::support::{CommandResult, Space};

const MANIFEST: &str = r#"[workspace]
name = "crm"

[env.prod.secrets]
"secret://crm/files" = { env = "FILES_KEY" }
"secret://crm/other" = { env = "OTHER_KEY" }

[env.alice]
base = "prod"
outputs = "dev/alice"
"#;

const CONTRACT: &str = "Contract: Customer
  @version(1.0.0)
  @owner(crm)
  @key(id)

  id     int64   @required
  email  string
";

const FEATURE: &str = r#"Feature: Customers

Scenario: Import customers
  @source(type=csv, path="data/customers.csv", contract=Customer) as customers
  @sink(type=parquet, path="out/customers.parquet", contract=Customer, encryption_key="secret://crm/files")

Scenario: Count customers
  @source(type=parquet, path="out/customers.parquet", contract=Customer, encryption_key="secret://crm/files") as imported
  @source(type=previous, sink=seen, contract=Customer) as before
  @step(name=All)
    @do   select id, email from imported union select id, email from before order by id
  @sink(type=parquet, path="out/seen.parquet", contract=Customer, encryption_key="secret://crm/files", name=seen)
  @sink(type=csv, path="out/seen.csv", contract=Customer, name=text)
"#;

const KEY: &str = "8c1f0e5d7a3b49268c1f0e5d7a3b49261122334455667788990011223344aabb";
const KEYS: [(&str, &str); 2] = [
    ("FILES_KEY", KEY),
    ("OTHER_KEY", "00000000000000000000000000000000"),
];

fn customers() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", MANIFEST);
    space.write("contracts/customer.contract", CONTRACT);
    space.write("features/customers.dsl", FEATURE);
    space.write("data/customers.csv", "id,email\n1,ada@example.com\n2,\n");
    space
}

fn run(space: &Space, args: &[&str]) -> CommandResult {
    CommandResult::new(space.command(args).envs(KEYS).output().unwrap(), args)
}

#[test]
fn everything_that_reads_a_file_again_uses_its_key() {
    let space = customers();
    run(&space, &["run", "--env", "prod"]).exits(0);
    space.write("data/customers.csv", "id,email\n3,eve@example.com\n");
    let second = run(&space, &["run", "--env", "prod", "--format", "json"]).exits(0);
    assert_eq!(
        space.text("out/seen.csv"),
        "id,email\n1,ada@example.com\n2,\n3,eve@example.com\n"
    );
    run(&space, &["show", "imported", "--env", "prod"])
        .exits(0)
        .stdout_has(&["eve@example.com"]);
    run(&space, &["show", "before", "--env", "prod"])
        .exits(0)
        .stdout_has(&["ada@example.com"]);
    let validate = [
        "contract",
        "validate",
        "Customer",
        "--data",
        "out/seen.parquet",
        "--env",
        "prod",
    ];
    run(&space, &validate)
        .exits(1)
        .stderr_has(&["E0803", "encrypted"]);
    run(
        &space,
        &[&validate[..], &["--file-key", "secret://crm/files"]].concat(),
    )
    .exits(0)
    .stdout_has(&["3"]);
    // The key is in no output, log or plan.
    let plan = run(&space, &["compile", "--emit", "json", "--env", "prod"]).exits(0);
    let key = KEY.as_bytes();
    let bytes = hex::decode(KEY).unwrap();
    for text in [&second.stdout, &second.stderr, &plan.stdout] {
        assert!(!text.contains(KEY));
    }
    assert!(plan.stdout.contains("secret://crm/files"));
    for (file, content) in space
        .contents(".runi")
        .into_iter()
        .chain(space.contents("out"))
    {
        assert!(
            !content
                .windows(32)
                .any(|part| part == &key[..32] || part == bytes),
            "{file}"
        );
        assert!(
            !file.ends_with(".parquet") || !String::from_utf8_lossy(&content).contains("ada@"),
            "{file}"
        );
    }
}

#[test]
fn a_missing_or_wrong_key_is_named() {
    let space = customers();
    space.runi(&["run", "--env", "prod"]).exits(4).stderr_has(&[
        "E0808",
        "secret://crm/files",
        "FILES_KEY",
    ]);
    assert!(!space.exists("out/customers.parquet"));
    run(&space, &["run", "import-customers", "--env", "prod"]).exits(0);
    space.write(
        "features/customers.dsl",
        FEATURE.replace(
            "contract=Customer, encryption_key=\"secret://crm/files\") as",
            "contract=Customer) as",
        ),
    );
    run(&space, &["run", "count-customers", "--env", "prod"])
        .exits(1)
        .stderr_has(&["E0803", "out/customers.parquet", "encryption_key="]);
    space.replace(
        "features/customers.dsl",
        "contract=Customer) as imported",
        "contract=Customer, encryption_key=\"secret://crm/other\") as imported",
    );
    run(&space, &["run", "count-customers", "--env", "prod"])
        .exits(1)
        .stderr_has(&["E0803", "cannot be decrypted with `secret://crm/other`"]);
    space.replace(
        "features/customers.dsl",
        "secret://crm/other",
        "secret://crm/unknown",
    );
    space
        .runi(&["check", "--env", "prod"])
        .exits(1)
        .stderr_has(&["secret://crm/unknown", "[env.prod.secrets]"]);
    space.replace("features/customers.dsl", "secret://crm/unknown", KEY);
    space
        .runi(&["check", "--env", "prod"])
        .exits(1)
        .stderr_has(&["E0617"]);
}

#[test]
fn an_output_keeps_its_key_when_it_is_promoted() {
    let space = customers();
    run(&space, &["run", "import-customers", "--env", "alice"]).exits(0);
    assert!(
        space.exists("dev/alice/out/customers.parquet") && !space.exists("out/customers.parquet")
    );
    run(&space, &["promote", "--env", "alice", "--yes"]).exits(0);
    run(&space, &["show", "imported", "--env", "prod"])
        .exits(0)
        .stdout_has(&["ada@example.com"]);
    assert_eq!(space.bytes("out/customers.parquet")[..4], *b"PARE");
}

#[test]
fn dev_generates_the_key_and_tests_need_plain_files() {
    let space = customers();
    space.runi(&["run"]).exits(0);
    assert_eq!(
        space.text("out/seen.csv"),
        "id,email\n1,ada@example.com\n2,\n"
    );
    let golden = "  @golden(before=\"data/customers.csv\", output=\"golden/out.csv\", sink=text)\n";
    space.write("features/customers.dsl", format!("{FEATURE}{golden}"));
    space.write("golden/out.csv", "id,email\n1,ada@example.com\n2,\n");
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["the source `imported` is encrypted", "@golden(imported="]);
    space.replace(
        "features/customers.dsl",
        "@golden(before",
        "@golden(imported=\"data/customers.csv\", before",
    );
    space.runi(&["test"]).exits(0);
}
