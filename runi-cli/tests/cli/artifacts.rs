//! Artifacts: built, signed, published, verified and run elsewhere. `tests/oracles/artifacts`
//! compares them with other programs.

use crate::support::{CommandResult, Space, git};
use std::fs;
use std::path::Path;

/// The keys of one user, who has the passphrase in a variable.
pub struct User(Space);

impl User {
    pub fn new() -> Self {
        Self(Space::empty())
    }

    pub fn runi(&self, space: &Space, args: &[&str]) -> CommandResult {
        CommandResult::new(self.command(space, args).output().unwrap(), args)
    }

    pub fn command(&self, space: &Space, args: &[&str]) -> std::process::Command {
        let mut command = space.command(args);
        command
            .env("XDG_STATE_HOME", self.0.root())
            .env("RUNI_KEY_PASSPHRASE", "correct horse");
        for name in [
            "RUNI_SIGNING_KEY",
            "SOURCE_DATE_EPOCH",
            "GITHUB_SERVER_URL",
            "GITHUB_WORKFLOW_REF",
        ] {
            command.env_remove(name);
        }
        command
    }
}

/// The default template with a version and a key, committed.
pub fn workspace(user: &User) -> Space {
    let space = Space::orders();
    space.replace(
        "Runi.toml",
        "name = \"my-workspace\"\nversion = \"0.1.0\"\n",
        "name = \"orders\"\nversion = \"1.0.0\"\n",
    );
    user.runi(&space, &["artifact", "keys", "generate", "release"])
        .exits(0);
    space.committed()
}

/// A registry with the signed artifact of [`workspace`].
pub fn published(user: &User) -> (Space, Space) {
    let (space, registry) = (workspace(user), Space::empty());
    user.runi(&space, &["artifact", "sign"])
        .exits(0)
        .stderr_has(&["Built orders 1.0.0", "Signed orders 1.0.0", "`release`"]);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(0)
        .stderr_has(&["Fresh", "Published"]);
    (space, registry)
}

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A directory with the data of the template and the keys that count, but without a workspace.
pub fn production(space: &Space) -> Space {
    let production = Space::empty();
    production.write("data/orders.csv", space.bytes("data/orders.csv"));
    production.write("trusted.toml", space.bytes("Runi.toml"));
    production
}

#[test]
fn what_was_signed_runs_elsewhere() {
    let user = User::new();
    let (space, registry) = published(&user);
    let production = production(&space);
    let artifact = format!("{}/orders:1.0.0", text(registry.root()));
    let pulled = user
        .runi(&production, &["artifact", "pull", &artifact])
        .exits(0);
    pulled.stderr_has(&["Pulled orders 1.0.0", "orders`"]);
    user.runi(
        &production,
        &["run", "--artifact", "orders", "--policy", "trusted.toml"],
    )
    .exits(0)
    .stdout_has(&["Ran clean-orders"]);
    user.runi(&space, &["run"]).exits(0);
    assert_eq!(
        production.text("out/sizes.csv"),
        space.text("out/sizes.csv")
    );
    let digest = user
        .runi(&space, &["build", "--format", "json"])
        .exits(0)
        .json()["digest"]
        .clone();
    assert!(
        production
            .records()
            .iter()
            .all(|record| record["artifact"] == digest)
    );
    assert!(
        space
            .records()
            .iter()
            .all(|record| record["artifact"].is_null())
    );
    user.runi(
        &production,
        &["test", "--artifact", "orders", "--policy", "trusted.toml"],
    )
    .exits(0)
    .stderr_has(&["passed, 0 failed"]);
}

#[test]
fn environments_that_cannot_run_are_reported() {
    let user = User::new();
    let space = workspace(&user);
    let manifest = space.text("Runi.toml");
    space.write("Runi.toml", format!("{manifest}\n[env.prod]\n"));
    user.runi(&space, &["build"])
        .exits(0)
        .stderr_has(&["only a cluster can run it", "in the environment `prod`"]);
}

#[test]
fn equal_workspaces_give_equal_bytes() {
    let user = User::new();
    let one = workspace(&user);
    let other = one.copied();
    let build = |space: &Space, zone: &str, language: &str| {
        let mut command = space.command(&["build"]);
        command
            .env("TZ", zone)
            .env("LANG", language)
            .env("LC_ALL", language)
            .env("XDG_STATE_HOME", space.path("../no-such-home"));
        CommandResult::new(command.output().unwrap(), &["build"]).exits(0);
        space.contents(".runi/artifact")
    };
    let first = build(&one, "Asia/Kolkata", "tr_TR.UTF-8");
    assert!(first.len() > 8, "{:?}", first.keys());
    assert!(first == build(&other, "America/New_York", "C"));
    for space in [&one, &other] {
        user.runi(space, &["artifact", "sign"]).exits(0);
    }
    assert!(one.contents(".runi/artifact") == other.contents(".runi/artifact"));
}

#[test]
fn the_check_cache_does_not_change_the_artifact() {
    let space = Space::orders();
    space.write(
        "contracts/marked.contract",
        "\u{feff}Contract: Marked\r\n  id  int64\r\n",
    );
    let build = || {
        space.runi(&["build"]).exits(0).stderr_has(&["Built"]);
        space.contents(".runi/artifact")
    };
    let first = build();
    std::fs::remove_dir_all(space.path(".runi/artifact")).unwrap();
    assert!(first == build());
}

#[test]
fn only_a_changed_workspace_is_built_again() {
    let user = User::new();
    let space = workspace(&user);
    user.runi(&space, &["build"])
        .exits(0)
        .stderr_has(&["Built"]);
    user.runi(&space, &["build"])
        .exits(0)
        .stderr_has(&["Fresh"]);
    for (path, from, to) in [
        ("features/orders.dsl", "Feature:", "# a comment\nFeature:"),
        ("golden/sizes.jsonl", "{", " {"),
        ("Runi.toml", "1.0.0", "1.0.1"),
    ] {
        space.replace(path, from, to);
        user.runi(&space, &["build"])
            .exits(0)
            .stderr_has(&["Built"]);
        user.runi(&space, &["build"])
            .exits(0)
            .stderr_has(&["Fresh"]);
    }
    space.write("contracts/new.contract", "Contract: New\n  id  int64\n");
    user.runi(&space, &["build"])
        .exits(0)
        .stderr_has(&["Built"]);
    // Another user may have committed an artifact that was built from something else.
    User::new()
        .runi(&space, &["build"])
        .exits(0)
        .stderr_has(&["Built"]);
}

#[test]
fn a_workspace_with_errors_in_any_environment_is_not_built() {
    let user = User::new();
    let space = workspace(&user);
    let manifest = space.text("Runi.toml");
    space.write(
        "Runi.toml",
        format!("{manifest}\n[env.prod.sources.orders]\ntype = \"kafka\"\n"),
    );
    user.runi(&space, &["build"])
        .exits(1)
        .stderr_has(&["`prod`"]);
    assert!(!space.exists(".runi/artifact/index.json"));
}

#[test]
fn an_environment_with_an_unused_override_is_neither_built_nor_run() {
    let user = User::new();
    let space = Space::rows("id,name\n1,a\n");
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n[env.prod.sources.\"load.rows\"]\npath = \"prod.csv\"\n",
    );

    for command in [&["build"][..], &["run", "--env", "prod"]] {
        user.runi(&space, command)
            .exits(1)
            .stderr_has(&["W0612", "`load.rows`"]);
    }
    assert!(!space.exists(".runi/artifact/index.json") && !space.exists("out"));
}

#[test]
fn without_git_an_artifact_has_only_the_data_that_goldens_name() {
    let (user, feature, named) = (
        User::new(),
        "features/trades.dsl",
        "instruments=\"golden/instruments.csv\"",
    );
    let build = |space: &Space| {
        let built = user.runi(space, &["build"]).exits(0);
        let artifact = runi_sbom::Artifact::open(&runi_sbom::ArtifactReference::newest(
            space.path(".runi/artifact"),
        ))
        .unwrap();
        assert!(
            artifact
                .files()
                .unwrap()
                .keys()
                .all(|path| !path.starts_with("data/"))
        );
        built
    };
    let space = Space::fixture("trades");
    user.runi(&space, &["artifact", "keys", "generate", "release"])
        .exits(0);
    // Like `runi apply`, this tests the files of the artifact.
    user.runi(&space, &["artifact", "sign"]).exits(0);
    space.replace(feature, &format!("{named}, "), "");
    build(&space).stderr_has(&["cannot be tested", "data/instruments.csv", named]);
    build(&space).stderr_has(&["Fresh"]);
    assert!(
        !build(&Space::fixture("flights"))
            .stderr
            .contains("cannot be tested")
    );
}

/// Changes each file of an artifact in turn.
#[test]
fn a_changed_byte_anywhere_is_rejected() {
    let user = User::new();
    let (space, registry) = published(&user);
    let production = production(&space);
    let files = registry.files("orders");
    assert!(files.len() > 12, "{files:?}");
    for path in files {
        let original = registry.bytes(&path);
        let mut middle = original.clone();
        middle[original.len() / 2] ^= 1;
        for changed in [middle, original[..original.len() - 1].to_vec(), Vec::new()] {
            registry.write(&path, changed);
            let artifact = format!("{}/orders", text(registry.root()));
            let done = user.runi(
                &production,
                &["run", "--artifact", &artifact, "--policy", "trusted.toml"],
            );
            // Nothing depends on the version of the layout or on the formatting of the index, as
            // long as everything is found.
            let is_unsigned = path.ends_with("oci-layout") || path.ends_with("index.json");
            assert!(
                is_unsigned || done.code != Some(0),
                "{path}\n{}",
                done.stderr
            );
            assert!(done.code == Some(0) || !production.exists("out"), "{path}");
            if done.code == Some(0) {
                fs::remove_dir_all(production.path("out")).unwrap();
            }
        }
        registry.write(&path, original);
    }
}

#[test]
fn signatures_count_only_if_the_caller_trusts_them() {
    let (user, attacker) = (User::new(), User::new());
    let (space, registry) = published(&user);
    let production = production(&space);
    let artifact = format!("{}/orders", text(registry.root()));
    let verify = |code: i32| {
        user.runi(
            &production,
            &["artifact", "verify", &artifact, "--policy", "trusted.toml"],
        )
        .exits(code)
    };
    verify(0).stdout_has(&[
        "ok      contents",
        "ok      signature   by `release`",
        "ok      provenance  commit",
        "ok      tests",
    ]);
    // Without a policy of the caller, nothing is trusted, although the artifact contains one.
    user.runi(&production, &["artifact", "verify", &artifact])
        .exits(2)
        .stderr_has(&["--policy"]);

    let trusted = production.text("trusted.toml");
    let (before, after) = trusted.split_once("public = \"").unwrap();
    let public = after.split('"').next().unwrap();
    for (change, reason) in [
        ("revoked = \"2026-01-01\"", "was revoked on 2026-01-01"),
        ("until = \"2026-01-01\"", "expired on 2026-01-01"),
    ] {
        production.write(
            "trusted.toml",
            format!("{before}public = \"{public}\"\n{change}\n"),
        );
        verify(1).stdout_has(&[
            "FAILED  signature",
            reason,
            "FAILED  provenance",
            "FAILED  tests",
        ]);
    }
    // The same names, but the keys of somebody else.
    let other = workspace(&attacker);
    production.write("trusted.toml", other.bytes("Runi.toml"));
    verify(1).stdout_has(&["FAILED  signature", "not trusted"]);
    production.write("trusted.toml", "");
    verify(1).stdout_has(&["`[keys]` is empty"]);
    production.write(
        "trusted.toml",
        format!("{trusted}\n[policy]\nrequire = [\"luck\"]\n"),
    );
    verify(1).stderr_has(&["`provenance`, `tests` or `changes`"]);
}

/// The signatures of one artifact are moved to another one.
#[test]
fn signatures_of_another_artifact_do_not_count() {
    let user = User::new();
    let (space, _) = published(&user);
    let signed = space.copied();
    user.runi(&signed, &["artifact", "sign"]).exits(0);
    space.replace(
        "contracts/orders.contract",
        "@range(min=0)",
        "@range(min=1)",
    );
    space.commit("another range");
    user.runi(&space, &["build"]).exits(0);
    user.runi(&space, &["artifact", "verify"])
        .exits(1)
        .stdout_has(&["ok      contents", "nobody has signed it"]);

    // The index claims that the signatures belong to the new artifact.
    let index = |space: &Space| -> serde_json::Value {
        serde_json::from_slice(&space.bytes(".runi/artifact/index.json")).unwrap()
    };
    let (mut new, old) = (index(&space), index(&signed));
    let artifact = new["manifests"][0].clone();
    for referrer in &old["manifests"].as_array().unwrap()[1..] {
        let blob = |digest: &serde_json::Value| {
            format!(
                ".runi/artifact/blobs/sha256/{}",
                digest.as_str().unwrap().trim_start_matches("sha256:")
            )
        };
        let mut manifest: serde_json::Value =
            serde_json::from_slice(&signed.bytes(&blob(&referrer["digest"]))).unwrap();
        let layer = blob(&manifest["layers"][0]["digest"]);
        space.write(&layer, signed.bytes(&layer));
        for key in ["digest", "size"] {
            manifest["subject"][key] = artifact[key].clone();
        }
        let bytes = serde_json::to_vec(&manifest).unwrap();
        let digest = format!("sha256:{}", sha256(&bytes));
        let mut referrer = referrer.clone();
        referrer["digest"] = digest.into();
        referrer["size"] = bytes.len().into();
        space.write(&blob(&referrer["digest"]), bytes);
        new["manifests"].as_array_mut().unwrap().push(referrer);
    }
    space.write(".runi/artifact/index.json", new.to_string());
    user.runi(&space, &["artifact", "verify"])
        .exits(1)
        .stdout_has(&["FAILED  signature   a signature is about another artifact"]);
}

pub fn sha256(bytes: &[u8]) -> String {
    use sha2::Digest;
    hex::encode(sha2::Sha256::digest(bytes))
}

#[test]
fn failed_tests_and_uncommitted_files_are_not_published() {
    let user = User::new();
    let space = workspace(&user);
    let registry = Space::empty();
    space.replace("golden/sizes.jsonl", "{", "{\"size\":\"none\"}\n{");
    user.runi(&space, &["artifact", "sign"])
        .exits(1)
        .stderr_has(&["without a signature", "1 test failed"]);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(1)
        .stderr_has(&["E1103", "nobody has signed it"]);
    git(space.root(), &["checkout", "golden"]);
    space.replace(
        "features/orders.dsl",
        "Feature:",
        "# not committed\nFeature:",
    );
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(1)
        .stderr_has(&["E1103", "not committed"]);
    assert!(registry.files("").is_empty());
    let manifest = space.text("Runi.toml");
    space.write(
        "Runi.toml",
        format!("{manifest}\n[policy]\nallow_uncommitted = true\n"),
    );
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(0);
}

#[test]
fn a_published_version_never_changes() {
    let user = User::new();
    let (space, registry) = published(&user);
    let publish = |code: i32| {
        user.runi(&space, &["publish", "--to", text(registry.root())])
            .exits(code)
    };
    publish(0).stderr_has(&["Unchanged"]);
    let contents = registry.contents("");

    let change = |from: &str, to: &str, version: &str| {
        space.replace("contracts/orders.contract", from, to);
        let manifest = space.text("Runi.toml");
        let old = manifest
            .lines()
            .find(|line| line.starts_with("version"))
            .unwrap();
        space.write(
            "Runi.toml",
            manifest.replace(old, &format!("version = \"{version}\"")),
        );
        space.commit(version);
        user.runi(&space, &["artifact", "sign"]).exits(0);
    };
    // A killed process has left its place in another registry.
    let left = Space::empty();
    left.write("orders/.runi-tmp-0123456789abcdef", "");
    user.runi(&space, &["publish", "--to", text(left.root())])
        .exits(0)
        .stderr_has(&["Published"]);
    // Only other files have changed.
    space.write("NOTES.md", "new");
    space.commit("notes");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    publish(0).stderr_has(&["have not changed since", "Unchanged"]);
    let arguments = ["publish", "--to", text(registry.root()), "--format", "json"];
    let reported = user.runi(&space, &arguments).exits(0).json();
    let digest = reported["digest"].as_str().unwrap();
    assert!(registry.text("orders/index.json").contains(digest));
    assert!(registry.contents("") == contents);
    change("@range(min=0)", "@range(min=0, max=1000000)", "1.0.0");
    publish(1).stderr_has(&["E1105", "1.0.0 was already published", "a new `version`"]);
    change("max=1000000", "max=1000001", "1.0.1");
    publish(1).stderr_has(&["E1106", "version = \"2.0.0\""]);
    assert!(registry.contents("") == contents);
    change("max=1000001", "max=1000002", "2.0.0");
    publish(0).stderr_has(&["Published orders 2.0.0"]);

    let found = user
        .runi(
            &registry,
            &[
                "artifact", "search", "amount", "--in", ".", "--format", "json",
            ],
        )
        .exits(0)
        .array();
    assert_eq!(
        found
            .iter()
            .map(|found| &found["version"])
            .collect::<Vec<_>>(),
        vec!["2.0.0"; found.len()]
    );
    assert!(
        found
            .iter()
            .any(|found| found["contract"] == "OrderRaw" && found["fields"][0] == "amount"),
        "{found:?}"
    );
    // The changes can be signed, too.
    let artifact = format!("{}/orders", text(registry.root()));
    let policy = "\n[policy]\nrequire = [\"changes\"]\n";
    space.write("policy.toml", space.text("Runi.toml") + policy);
    let verify = || {
        user.runi(
            &space,
            &["artifact", "verify", &artifact, "--policy", "policy.toml"],
        )
    };
    verify()
        .exits(1)
        .stdout_has(&["runi artifact sign --against"]);
    user.runi(
        &space,
        &["artifact", "sign", &artifact, "--against", &artifact],
    )
    .exits(0);
    verify()
        .exits(1)
        .stdout_has(&["a change since 1.0.0 is denied"]);

    assert_downgrades_must_be_explicit(&user, &space, &artifact);

    let inspect = |args: &[&str]| user.runi(&registry, &[&["artifact", "inspect"], args].concat());
    inspect(&["orders"])
        .exits(0)
        .stdout_has(&["orders 2.0.0", "  contracts/orders.contract"]);
    inspect(&["orders:1.0.0"])
        .exits(0)
        .stdout_has(&["orders 1.0.0"]);
    inspect(&["orders:1.0.0", "orders:2.0.0"])
        .exits(3)
        .stdout_has(&["OrderRaw.amount"]);
    inspect(&["orders:3.0.0"])
        .exits(4)
        .stderr_has(&["E1102", "1.0.0, 2.0.0"]);
}

fn assert_downgrades_must_be_explicit(user: &User, space: &Space, artifact: &str) {
    // Somebody hides the newest version.
    let production = production(space);
    let run = |reference: &str| {
        user.runi(
            &production,
            &["run", "--artifact", reference, "--policy", "trusted.toml"],
        )
    };
    run(artifact).exits(0);
    let old = Space::empty();
    user.runi(
        &old,
        &[
            "artifact",
            "pull",
            &format!("{artifact}:1.0.0"),
            "--out",
            "orders",
        ],
    )
    .exits(0);
    let hidden = old.path("orders");
    // A preview of the older version is not a rollback.
    let pinned = format!("{}:1.0.0", text(&hidden));
    for preview in ["--dry-run", "--full-refresh"] {
        let args = [
            "run",
            "--artifact",
            &pinned,
            "--policy",
            "trusted.toml",
            preview,
        ];
        user.runi(&production, &args).exits(0);
    }
    run(text(&hidden))
        .exits(1)
        .stderr_has(&["2.0.0 ran here before"]);
    run(&pinned).exits(0);
    run(text(&hidden)).exits(0);
}

#[test]
fn a_replaced_key_stays_valid_for_some_time() {
    let user = User::new();
    let (space, registry) = published(&user);
    let artifact = format!("{}/orders", text(registry.root()));
    user.runi(&space, &["artifact", "keys", "rotate", "release"])
        .exits(0)
        .stderr_has(&["Rotated"]);
    let listed = user
        .runi(&space, &["artifact", "keys", "list"])
        .exits(0)
        .stdout;
    assert_eq!(listed.lines().count(), 3, "{listed}");
    user.runi(&space, &["artifact", "verify", &artifact])
        .exits(0)
        .stdout_has(&["by `release-until-"]);
    user.runi(&space, &["artifact", "sign", "--key", "release"])
        .exits(0);
    let old = listed
        .lines()
        .find_map(|line| {
            line.split_whitespace()
                .next()
                .filter(|name| name.starts_with("release-until"))
        })
        .unwrap();
    user.runi(&space, &["artifact", "keys", "revoke", old])
        .exits(0);
    user.runi(&space, &["artifact", "verify", &artifact])
        .exits(1)
        .stdout_has(&["was revoked"]);
    // A wrong passphrase, and a user without the key.
    let mut command = space.command(&["artifact", "sign", "--key", "release"]);
    command
        .env("XDG_STATE_HOME", user.0.root())
        .env("RUNI_KEY_PASSPHRASE", "wrong horse");
    CommandResult::new(command.output().unwrap(), &["artifact", "sign"])
        .exits(4)
        .stderr_has(&["E1104", "passphrase"]);
    User::new()
        .runi(&space, &["artifact", "sign"])
        .exits(4)
        .stderr_has(&["E1104", "runi artifact keys generate"]);
}

#[test]
fn the_bill_of_materials_has_code_and_data() {
    let user = User::new();
    let space = workspace(&user);
    let cyclonedx = user
        .runi(&space, &["artifact", "sbom", "export"])
        .exits(0)
        .json();
    let components = cyclonedx["components"].as_array().unwrap();
    let find = |name: &str| {
        components
            .iter()
            .find(|component| component["name"] == name)
            .unwrap_or_else(|| panic!("{name}"))
    };
    assert_eq!(
        find("datafusion")["licenses"][0]["expression"],
        "Apache-2.0"
    );
    assert!(
        find("datafusion")["hashes"][0]["content"]
            .as_str()
            .unwrap()
            .len()
            == 64
    );
    assert_eq!(
        find("OrderRaw")["data"][0]["governance"]["owners"][0]["organization"]["name"],
        "shop"
    );
    assert_eq!(
        find("data/orders.csv")["data"][0]["sensitiveData"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    let quarantine = &find("out/quarantine/orders.jsonl")["data"][0];
    assert_eq!(
        quarantine["governance"]["owners"][0]["organization"]["name"],
        "shop"
    );
    assert!(
        quarantine["sensitiveData"].to_string().contains("email"),
        "{quarantine}"
    );
    for connector in ["csv", "parquet", "file"] {
        assert_eq!(
            find(&format!("runi-connector-{connector}"))["type"],
            "library"
        );
    }
    let spdx = user
        .runi(&space, &["artifact", "sbom", "export", "--format", "spdx"])
        .exits(0)
        .json();
    assert_eq!(
        spdx["packages"].as_array().unwrap().len(),
        components.len() + 1
    );
}

#[test]
fn an_artifact_fits_into_one_file() {
    let user = User::new();
    let (space, registry) = published(&user);
    let production = production(&space);
    let artifact = format!("{}/orders", text(registry.root()));
    user.runi(&production, &["artifact", "pack", &artifact])
        .exits(0)
        .stderr_has(&["orders-1.0.0.tar"]);
    user.runi(&space, &["artifact", "pack", "--out", "orders.tar"])
        .exits(0);
    assert!(space.bytes("orders.tar") == production.bytes("orders-1.0.0.tar"));
    user.runi(
        &production,
        &[
            "run",
            "--artifact",
            "orders-1.0.0.tar",
            "--policy",
            "trusted.toml",
        ],
    )
    .exits(0);
    let mut packed = production.bytes("orders-1.0.0.tar");
    let middle = packed.len() / 2;
    packed[middle] ^= 1;
    production.write("changed.tar", packed);
    user.runi(
        &production,
        &[
            "artifact",
            "verify",
            "changed.tar",
            "--policy",
            "trusted.toml",
        ],
    )
    .exits(1);
}

#[test]
fn outputs_can_be_signed() {
    let user = User::new();
    let space = workspace(&user);
    user.runi(&space, &["run", "--sign"])
        .exits(0)
        .stderr_has(&["Signed", ".sigstore.json"]);
    user.runi(&space, &["artifact", "verify", "out/sizes.csv"])
        .exits(0)
        .stderr_has(&[
            "written to `out/sizes.csv` by `clean-orders`",
            "signed by `release`",
        ]);
    let sizes = space.bytes("out/sizes.csv");
    space.write("out/sizes.csv", space.bytes("out/orders.parquet"));
    user.runi(&space, &["artifact", "verify", "out/sizes.csv"])
        .exits(1)
        .stderr_has(&["the signed content of `out/orders.parquet`"]);
    space.write("out/sizes.csv", sizes);
    // Somebody else gets the file, the signature and the public key.
    let other = Space::empty();
    let signature = space
        .files(".runi/runs")
        .into_iter()
        .find(|path| path.ends_with(".sigstore.json"))
        .unwrap();
    for (from, to) in [
        ("out/sizes.csv", "sizes.csv"),
        (signature.as_str(), "sizes.sigstore.json"),
        ("Runi.toml", "trusted.toml"),
    ] {
        other.write(to, space.bytes(from));
    }
    let args = [
        "artifact",
        "verify",
        "sizes.csv",
        "--bundle",
        "sizes.sigstore.json",
        "--policy",
        "trusted.toml",
        "--format",
        "json",
    ];
    assert_eq!(
        user.runi(&other, &args).exits(0).json()["run"]["scenario"],
        "clean-orders"
    );
    other.replace("sizes.csv", "\n", " \n");
    user.runi(&other, &args)
        .exits(1)
        .stderr_has(&["E1103", "no signature here is about this file"]);
}
