//! `runi artifact secure`: vulnerabilities, secrets, licences, packages and keys.

use crate::artifacts::{User, workspace};
use crate::support::{CommandResult, Space};
use serde_json::{Value, json};

fn codes(done: &CommandResult) -> Vec<String> {
    done.json()["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .map(|found| found["code"].as_str().unwrap().to_owned())
        .collect()
}

/// An advisory about the crate `blake3`.
fn advisory(modified: &str, fixed: &str) -> String {
    let events = json!([{ "introduced": "0" }, { "fixed": fixed }]);
    let affected = json!([{ "package": { "ecosystem": "crates.io", "name": "blake3" }, "ranges": [{ "type": "SEMVER", "events": events }] }]);
    json!({ "id": "RUSTSEC-2026-9999", "aliases": ["CVE-2026-9999"], "summary": "made up", "modified": modified, "affected": affected })
        .to_string()
}

fn today() -> String {
    let space = Space::rows("id,name\n1,a\n");
    space.runi(&["run"]).exits(0);
    space.records()[0]["started_at"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[test]
fn known_vulnerabilities_fail_until_they_are_triaged() {
    let user = User::new();
    let space = workspace(&user);
    let secure = |args: &[&str]| {
        user.runi(
            &space,
            &[
                &[
                    "artifact",
                    "secure",
                    "--db",
                    "advisories",
                    "--format",
                    "json",
                ],
                args,
            ]
            .concat(),
        )
    };
    space.write("advisories/crates.io/one.json", advisory(&today(), "1.0.0"));
    assert_eq!(codes(&secure(&[]).exits(0)), Vec::<String>::new());
    space.write(
        "advisories/crates.io/one.json",
        advisory(&today(), "99.0.0"),
    );
    let found = secure(&[]).exits(1).stderr_has(&["1 advisory", "blake3:"]);
    assert_eq!(codes(&found), ["E1201"]);
    let database = found.json()["database"].clone();
    assert!(
        database["digest"].as_str().unwrap().starts_with("blake3:")
            && database["newest"].is_string(),
        "{database}"
    );
    let sarif = user
        .runi(
            &space,
            &[
                "artifact",
                "secure",
                "--db",
                "advisories",
                "--format",
                "sarif",
            ],
        )
        .exits(1)
        .json();
    assert_eq!(sarif["runs"][0]["properties"]["database"], database);
    found.stdout_has(&["RUSTSEC-2026-9999", "made up", "99.0.0"]);
    let vex = |product: &str, status: &str| {
        json!({ "statements": [{ "vulnerability": { "name": "CVE-2026-9999" }, "products": [{ "@id": product }], "status": status, "justification": "component_not_present" }] })
            .to_string()
    };
    for (product, status, code) in [
        ("pkg:cargo/blake3", "not_affected", 0),
        ("pkg:cargo/blake3", "under_investigation", 1),
        ("pkg:cargo/other", "not_affected", 1),
    ] {
        space.write("judged.json", vex(product, status));
        secure(&["--vex", "judged.json"]).exits(code);
    }
    space.write(
        "advisories/crates.io/one.json",
        advisory("2020-01-01T00:00:00Z", "1.0.0"),
    );
    assert_eq!(codes(&secure(&[]).exits(1)), ["E1202"]);
    secure(&["--max-age", "9999"]).exits(0);
    space.write("advisories/crates.io/two.json", "{}");
    secure(&[]).exits(1).stderr_has(&["E1101", "two.json"]);
}

#[test]
fn secrets_licences_packages_and_keys_are_reported() {
    let user = User::new();
    let space = workspace(&user);
    let secure = |code: i32| {
        codes(
            &user
                .runi(&space, &["artifact", "secure", "--format", "json"])
                .exits(code),
        )
    };
    assert_eq!(secure(0), ["W1207"]);
    let secret = ["AKIA", "IOSFODNN7EXAMPLE"].concat();
    space.replace(
        "features/orders.dsl",
        "Feature:",
        &format!("# {secret}\nFeature:"),
    );
    let manifest = space.text("Runi.toml");
    let key = manifest
        .lines()
        .find(|line| line.starts_with("public"))
        .unwrap();
    space.write(
        "Runi.toml",
        manifest.replace(key, &format!("{key}\nuntil = 2026-01-01"))
            + "\n[policy]\nlicenses = [\"MIT\", \"Apache-2.0\", \"ISC\"]\n",
    );
    let found = secure(1);
    assert!(
        found.iter().any(|code| code == "E1204")
            && found.contains(&"E1203".to_owned())
            && found.contains(&"W1206".to_owned()),
        "{found:?}"
    );
    let human = user
        .runi(&space, &["artifact", "secure"])
        .exits(1)
        .stderr_has(&["features/orders.dsl:1", "AWS", "****"]);
    assert!(
        !human.stderr.contains(&secret) && !human.stdout.contains(&secret),
        "{}",
        human.stderr
    );
    let sarif: Value = user
        .runi(&space, &["artifact", "secure", "--format", "sarif"])
        .exits(1)
        .json();
    assert_eq!(sarif["version"], "2.1.0");
}

#[test]
fn outputs_that_reveal_personal_data_are_reported() {
    let user = User::new();
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"people\"\n");
    space.write(
        "contracts/all.contract",
        "Contract: Person\n  id     int64   @required\n  email  string  @required @pii(email) @access(support)\n\n\
         Contract: Out\n  id  int64  @required\n",
    );
    space.write("data/people.csv", "id,email\n1,ada@example.com\n");
    space.write(
        "features/people.dsl",
        "Feature: People\n\nScenario: Write people\n  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n  \
         @step(name=Ours)\n    @do keep where email like '%@example.com'\n    @do drop email\n  \
         @sink(type=json, path=\"out/people.jsonl\", contract=Out)\n",
    );
    user.runi(&space, &["artifact", "secure"])
        .exits(0)
        .stderr_has(&["W0501", "features/people.dsl"]);
}

#[test]
fn assigned_secrets_and_unknown_licences_are_found_without_a_workspace() {
    let (space, base, elsewhere) = (Space::orders(), Space::empty(), Space::empty());
    base.write("Runi.toml", "[workspace]\nname = \"base\"\n");
    base.write("contracts/base.contract", "Contract: Base\n  id  int64\n");
    let base = base.committed();
    space
        .runi(&["add", "base", "--git", base.root().to_str().unwrap()])
        .exits(0);
    let comments = "# password=hunter2\n# aws_secret_access_key = made/up+value\n# password = \"secret://a/b\", password=${NAME}\n";
    space.write("Runi.toml", space.text("Runi.toml") + comments);
    space.runi(&["build"]).exits(0);
    elsewhere.write("policy.toml", "[policy]\nlicenses = [\"MIT\"]\n");
    let artifact = space.path(".runi/artifact");
    let secure = |format: &str| {
        elsewhere
            .runi(&[
                "artifact",
                "secure",
                artifact.to_str().unwrap(),
                "--policy",
                "policy.toml",
                "--format",
                format,
            ])
            .exits(1)
    };
    assert_eq!(
        codes(&secure("json"))
            .iter()
            .filter(|code| *code == "E1203")
            .count(),
        2
    );
    let human = secure("human").stderr_has(&["is not known", "`base`"]);
    assert!(
        !human.stderr.contains("hunter2") && !human.stderr.contains("made/up"),
        "{}",
        human.stderr
    );
}
