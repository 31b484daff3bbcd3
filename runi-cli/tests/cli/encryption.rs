//! `@mask(encrypt)` from the source to `runi privacy decrypt`.

use crate::support::Space;
use serde_json::{Value, json};

const CONTRACTS: &str = r#"Contract: CustomerRaw
  @version(1.0.0)
  @owner(crm)

  id      int64          @required
  email   string         @pii(email) @access(support)
  salary  decimal(10,2)  @access(support)

Contract: Customer
  @version(1.0.0)
  @owner(crm)

  id      int64   @required
  email   string  @mask(encrypt)
  salary  string  @mask(encrypt)
"#;

const MANIFEST: &str = r#"[workspace]
name = "crm"

[env.prod]
encryption_key = "secret://crm/key-2026"

[env.prod.secrets]
"secret://crm/key-2026" = { env = "KEY_2026" }
"secret://crm/key-2025" = { env = "KEY_2025" }
"#;

const KEYS: [(&str, &str); 2] = [
    ("KEY_2026", "0123456789abcdef0123456789abcdef"),
    ("KEY_2025", "fedcba9876543210fedcba9876543210"),
];

/// A workspace that encrypts two fields for `sink`.
fn customers(kind: &str, path: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", MANIFEST);
    space.write("contracts/customer.contract", CONTRACTS);
    let feature = format!(
        "Feature: Customers

Scenario: Export customers
  @source(type=csv, path=\"data/customers.csv\", contract=CustomerRaw) as customers
  @step(name=Yearly)
    @do   salary = cast(salary * 12 as string)
  @sink(type={kind}, path=\"{path}\", contract=Customer)
"
    );
    space.write("features/customers.dsl", feature);
    space.write(
        "data/customers.csv",
        "id,email,salary\n1,ada@example.com,100.50\n2,,\n3,ada@example.com,7\n",
    );
    space
}

fn run(space: &Space, args: &[&str]) -> crate::support::CommandResult {
    crate::support::CommandResult::new(space.command(args).envs(KEYS).output().unwrap(), args)
}

fn plain() -> Vec<Value> {
    vec![
        json!({ "id": 1, "email": "ada@example.com", "salary": "1206.00" }),
        json!({ "id": 2, "email": null, "salary": null }),
        json!({ "id": 3, "email": "ada@example.com", "salary": "84.00" }),
    ]
}

fn lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn every_format_is_decrypted_again() {
    for (kind, path) in [
        ("csv", "out/c.csv"),
        ("json", "out/c.jsonl"),
        ("parquet", "out/c.parquet"),
        ("arrow", "out/c.arrow"),
        ("delta", "out/c"),
    ] {
        let space = customers(kind, path);
        run(&space, &["run", "--env", "prod"]).exits(0);
        for (file, bytes) in space.contents("out") {
            assert!(!String::from_utf8_lossy(&bytes).contains("ada@"), "{file}");
        }
        let done = run(
            &space,
            &[
                "privacy",
                "decrypt",
                path,
                "--contract",
                "Customer",
                "--env",
                "prod",
            ],
        )
        .exits(0);
        assert_eq!(lines(&done.stdout), plain(), "{kind}");
        assert_eq!(done.stderr, "", "{kind}");
    }
}

#[test]
fn an_earlier_key_is_named() {
    let space = customers("csv", "out/c.csv");
    space.replace(
        "Runi.toml",
        "encryption_key = \"secret://crm/key-2026\"",
        "encryption_key = \"secret://crm/key-2025\"",
    );
    run(&space, &["run", "--env", "prod"]).exits(0);
    space.write("Runi.toml", MANIFEST);
    let decrypt = [
        "privacy",
        "decrypt",
        "out/c.csv",
        "--contract",
        "Customer",
        "--env",
        "prod",
    ];
    let id = space
        .text("out/c.csv")
        .split('.')
        .nth(1)
        .unwrap()
        .to_owned();
    run(&space, &decrypt).exits(1).stderr_has(&[
        "E0818",
        "out/c.csv",
        "record 1",
        "`email`",
        &format!("needs the key `{id}`"),
        "--key",
    ]);
    let done = run(
        &space,
        &[&decrypt[..], &["--key", "secret://crm/key-2025"]].concat(),
    )
    .exits(0);
    assert_eq!(lines(&done.stdout), plain());
    run(
        &space,
        &[&decrypt[..], &["--key", "secret://crm/other"]].concat(),
    )
    .exits(4)
    .stderr_has(&["E0808", "secret://crm/other"]);
}

#[test]
fn changed_and_moved_values_are_reported() {
    let space = customers("csv", "out/c.csv");
    run(&space, &["run", "--env", "prod"]).exits(0);
    let decrypt = [
        "privacy",
        "decrypt",
        "out/c.csv",
        "--contract",
        "Customer",
        "--env",
        "prod",
    ];
    let text = space.text("out/c.csv");
    let cells: Vec<&str> = text.lines().nth(1).unwrap().split(',').collect();
    space.write(
        "out/c.csv",
        format!("id,email,salary\n1,{},{}\n", cells[2], cells[1]),
    );
    run(&space, &decrypt).exits(1).stderr_has(&[
        "E0818",
        "record 1",
        "`email`",
        "moved here from another field",
    ]);
    space.write("out/c.csv", "id,email,salary\n1,ada@example.com,\n");
    run(&space, &decrypt)
        .exits(1)
        .stderr_has(&["E0818", "is not an encrypted value"]);
    run(
        &space,
        &[
            "privacy",
            "decrypt",
            "out/c.csv",
            "--contract",
            "CustomerRaw",
        ],
    )
    .exits(2)
    .stderr_has(&["no field with `@mask(encrypt)`"]);
}

#[test]
fn plain_text_stays_out_of_the_workspace() {
    let space = customers("csv", "out/c.csv");
    run(&space, &["run", "--env", "prod"]).exits(0);
    let decrypt = [
        "privacy",
        "decrypt",
        "out/c.csv",
        "--contract",
        "Customer",
        "--env",
        "prod",
        "--out",
    ];
    for inside in ["data/plain.jsonl", ".runi/plain.jsonl"] {
        run(&space, &[&decrypt[..], &[inside]].concat())
            .exits(2)
            .stderr_has(&["outside"]);
        assert!(!space.exists(inside));
    }
    let elsewhere = tempfile::tempdir().unwrap();
    let file = elsewhere.path().join("plain.jsonl");
    let done = run(&space, &[&decrypt[..], &[file.to_str().unwrap()]].concat()).exits(0);
    assert_eq!(
        (
            done.stdout.as_str(),
            lines(&std::fs::read_to_string(&file).unwrap())
        ),
        ("", plain())
    );
    #[cfg(unix)]
    assert_eq!(
        std::os::unix::fs::PermissionsExt::mode(&file.metadata().unwrap().permissions()) & 0o777,
        0o600
    );
}

#[test]
fn goldens_of_encrypted_values_are_stable() {
    let space = customers("json", "out/c.jsonl");
    let feature = space.text("features/customers.dsl");
    space.write(
        "features/customers.dsl",
        feature + "  @golden(input=\"golden/in.csv\", output=\"golden/out.jsonl\")\n",
    );
    space.write(
        "golden/in.csv",
        "id,email,salary\n1,made-up@example.com,1\n",
    );
    space.write("golden/out.jsonl", "");
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 updated"]);
    assert!(space.text("golden/out.jsonl").contains("enc1."));
    space.runi(&["test"]).exits(0).stderr_has(&["1 passed"]);
}

#[test]
fn a_run_needs_a_key_that_is_not_that_of_hashes() {
    let space = customers("csv", "out/c.csv");
    space.runi(&["run", "--env", "prod"]).exits(4).stderr_has(&[
        "E0808",
        "secret://crm/key-2026",
        "KEY_2026",
    ]);
    assert!(!space.exists("out/c.csv"));
    space.replace(
        "contracts/customer.contract",
        "email   string  @mask(encrypt)",
        "email   string  @mask(hash)",
    );
    let both = "mask_key = \"secret://crm/key-2025\"\nencryption_key";
    space.replace("Runi.toml", "encryption_key", both);
    run(&space, &["run", "--env", "prod"]).exits(0);
    space.replace("Runi.toml", "KEY_2025", "KEY_2026");
    run(&space, &["run", "--env", "prod"])
        .exits(4)
        .stderr_has(&["E0808", "also the key for hashes"]);
}
