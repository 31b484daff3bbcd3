//! Policies that must not fail open, and earlier versions that must not be trusted blindly.

use crate::artifacts::{User, production, published, text, workspace};
use crate::support::{CommandResult, Space, skip};
use runi_sbom::{Artifact, ArtifactReference, ArtifactSigner, AttestedChanges, SigningKey};
use serde_json::Value;

/// Commits another version.
pub fn bump(space: &Space, from: &str, to: &str) {
    space.replace(
        "Runi.toml",
        &format!("version = \"{from}\""),
        &format!("version = \"{to}\""),
    );
    space.commit(to);
}

fn break_contract(space: &Space) {
    space.replace(
        "contracts/orders.contract",
        "@range(min=0)",
        "@range(min=0, max=1000000)",
    );
}

fn change_index(space: &Space, layout: &str, change: impl FnOnce(&mut Vec<Value>)) {
    let path = format!("{layout}/index.json");
    let mut index: Value = serde_json::from_slice(&space.bytes(&path)).unwrap();
    change(index["manifests"].as_array_mut().unwrap());
    space.write(&path, index.to_string());
}

/// Copies the unsigned artifact of a workspace into a registry.
fn plant(user: &User, space: &Space, registry: &Space) {
    user.runi(space, &["build"]).exits(0);
    let artifact =
        Artifact::open(&ArtifactReference::newest(space.path(".runi/artifact"))).unwrap();
    runi_sbom::ArtifactLocation::Directory(registry.path("orders"))
        .publish(&artifact)
        .unwrap();
}

#[test]
fn changes_need_an_earlier_version_and_any_denial_wins() {
    let user = User::new();
    let space = workspace(&user);
    bump(&space, "1.0.0", "2.0.0");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(
        &space,
        &["artifact", "sign", "--against", ".runi/artifact:2.0.0"],
    )
    .exits(2)
    .stderr_has(&["is not an earlier version"]);

    let artifact =
        Artifact::open(&ArtifactReference::newest(space.path(".runi/artifact"))).unwrap();
    let mut policy = "[policy]\nrequire = [\"changes\"]\n".to_owned();
    let mut sign = |name: &str, since: &str, denied: bool| {
        let key = SigningKey::generate();
        policy += &format!("[keys.{name}]\npublic = \"{}\"\n", key.public().to_base64());
        space.write("policy.toml", &policy);
        let changes = AttestedChanges {
            since: since.to_owned(),
            digest: String::new(),
            required_version: String::new(),
            denied,
            changelog: String::new(),
        };
        artifact
            .attach(
                &changes.statement(&artifact).unwrap(),
                &ArtifactSigner::Key(key),
            )
            .unwrap();
    };
    let verify = |code: i32| {
        user.runi(&space, &["artifact", "verify", "--policy", "policy.toml"])
            .exits(code)
    };
    sign("ann", "2.0.0", false);
    verify(1).stdout_has(&["since an earlier version"]);
    sign("bob", "1.0.0", false);
    verify(0);
    sign("eve", "1.0.0", true);
    for _ in 0..2 {
        verify(1).stdout_has(&["a change since 1.0.0 is denied"]);
        change_index(&space, ".runi/artifact", |manifests| manifests.reverse());
    }
}

#[test]
fn a_key_for_outputs_does_not_sign_artifacts() {
    let (user, machine) = (User::new(), User::new());
    let space = workspace(&user);
    machine
        .runi(
            &space,
            &["artifact", "keys", "generate", "runs", "--signs", "outputs"],
        )
        .exits(0);
    machine
        .runi(&space, &["artifact", "keys", "rotate", "runs"])
        .exits(0);
    space.commit("a key for outputs");
    machine.runi(&space, &["run", "--sign"]).exits(0);
    user.runi(&space, &["artifact", "verify", "out/sizes.csv"])
        .exits(0)
        .stderr_has(&["signed by `runs`"]);
    machine
        .runi(&space, &["artifact", "sign", "--key", "runs"])
        .exits(4)
        .stderr_has(&["E1104", "may not sign artifacts"]);
    // Whoever has the key can change their own copy of the policy.
    let trusted = space.text("Runi.toml");
    space.write("policy.toml", &trusted);
    space.write(
        "Runi.toml",
        trusted.replace("[\"outputs\"]", "[\"artifacts\"]"),
    );
    space.commit("evil");
    machine
        .runi(&space, &["artifact", "sign", "--key", "runs"])
        .exits(0);
    user.runi(&space, &["artifact", "verify", "--policy", "policy.toml"])
        .exits(1)
        .stdout_has(&["`runs` may not sign artifacts"]);
    user.runi(&space, &["artifact", "verify", "out/sizes.csv"])
        .exits(1)
        .stderr_has(&["`runs` may not sign outputs"]);
}

#[test]
fn an_unsigned_earlier_version_does_not_decide_the_next_one() {
    let user = User::new();
    let (space, registry) = published(&user);
    let location = format!("{}/orders", text(registry.root()));
    break_contract(&space);
    bump(&space, "1.0.0", "1.0.1");
    plant(&user, &space, &registry);
    bump(&space, "1.0.1", "1.0.2");
    user.runi(&space, &["artifact", "sign", "--against", &location])
        .exits(1)
        .stderr_has(&["E1103", "1.0.1` is not verified"]);
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let publish = |more: &[&str]| {
        user.runi(
            &space,
            &[&["publish", "--to", text(registry.root())], more].concat(),
        )
    };
    publish(&[])
        .exits(1)
        .stderr_has(&["E1103", "1.0.1` is not verified: nobody has signed it"]);
    publish(&["--against", &format!("{location}:1.0.0")])
        .exits(1)
        .stderr_has(&["E1106", "2.0.0"]);
}

#[test]
fn an_earlier_version_whose_key_has_ended_can_be_named_or_signed_again() {
    let user = User::new();
    let (space, registry) = published(&user);
    let digest = user.runi(&space, &["build", "--format", "json"]).json()["digest"]
        .as_str()
        .unwrap()
        .to_owned();
    space.replace("Runi.toml", "public = ", "until = 2026-01-01\npublic = ");
    user.runi(&space, &["artifact", "keys", "generate", "new"])
        .exits(0);
    bump(&space, "1.0.0", "1.0.1");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let publish = |more: &[&str]| {
        user.runi(
            &space,
            &[&["publish", "--to", text(registry.root())], more].concat(),
        )
    };
    let location = format!("{}/orders", text(registry.root()));
    publish(&[]).exits(1).stderr_has(&["expired", &digest]);
    publish(&["--dry-run", "--against", &format!("{location}@{digest}")]).exits(0);
    user.runi(&space, &["artifact", "sign", &format!("{location}:1.0.0")])
        .exits(0);
    publish(&[]).exits(0);
}

#[test]
fn an_unsigned_artifact_with_the_same_files_is_not_the_same() {
    let user = User::new();
    let (space, registry) = (workspace(&user), Space::empty());
    plant(&user, &space, &registry);
    space.write("NOTES.md", "new");
    space.commit("notes");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(1)
        .stderr_has(&["E1105", "nobody has signed it"]);
}

#[test]
fn a_clock_before_the_artifact_is_rejected() {
    let user = User::new();
    let space = workspace(&user);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for (hours, code, line) in [(12, 0, "ok      clock"), (72, 1, "FAILED  clock")] {
        let done = user
            .command(&space, &["artifact", "sign"])
            .env("SOURCE_DATE_EPOCH", (now + hours * 3_600).to_string())
            .output()
            .unwrap();
        CommandResult::new(done, &["artifact", "sign"]).exits(0);
        user.runi(&space, &["artifact", "verify"])
            .exits(code)
            .stdout_has(&[line]);
    }
}

#[test]
fn the_strictest_entry_of_a_policy_counts() {
    let user = User::new();
    let space = workspace(&user);
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let trusted = space.text("Runi.toml");
    let public = trusted
        .lines()
        .find(|line| line.starts_with("public"))
        .unwrap();
    let verify = |policy: String| {
        space.write("policy.toml", policy);
        user.runi(&space, &["artifact", "verify", "--policy", "policy.toml"])
            .exits(1)
    };
    for (name, entry, reason) in [
        ("a", "until = 2026-01-01", "expired"),
        ("z", "until = 2026-01-01", "expired"),
        (
            "z",
            "revoked = 2026-01-01\nsigns = [\"packages\"]",
            "was revoked",
        ),
        ("z", "signs = [\"outputs\"]", "may not sign artifacts"),
    ] {
        verify(format!("{trusted}\n[keys.{name}]\n{public}\n{entry}\n")).stdout_has(&[reason]);
    }
    verify(trusted.replace("name = \"orders\"", "name = \"workspace\""))
        .stdout_has(&["not of `workspace`"]);
    // Somebody removes the results of the tests.
    change_index(&space, ".runi/artifact", |manifests| {
        manifests.retain(|manifest| !manifest.to_string().contains("test-result"))
    });
    verify(trusted).stdout_has(&["ok      provenance", "FAILED  tests"]);
}

#[test]
fn no_command_goes_back_unless_the_version_is_named() {
    let user = User::new();
    let (space, registry) = published(&user);
    let hidden = registry.copied();
    bump(&space, "1.0.0", "2.0.0");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(0);
    let production = production(&space);
    let runi = |args: &[&str]| user.runi(&production, args);
    runi(&["artifact", "pull", text(&registry.path("orders"))]).exits(0);
    runi(&["run", "--artifact", "orders", "--policy", "trusted.toml"]).exits(0);
    let (before, old) = (
        production.contents("orders"),
        format!("{}/orders", text(hidden.root())),
    );
    runi(&["artifact", "pull", &old])
        .exits(1)
        .stderr_has(&["E1103", "2.0.0 was pulled before"]);
    assert!(production.contents("orders") == before);
    runi(&["artifact", "verify", &old, "--policy", "trusted.toml"])
        .exits(1)
        .stdout_has(&["FAILED  version", "2.0.0 ran here before"]);
    runi(&["test", "--artifact", &old, "--policy", "trusted.toml"])
        .exits(1)
        .stderr_has(&["2.0.0 ran here before"]);
    space.replace("Runi.toml", "version = \"2.0.0\"\n", "");
    space.commit("no version");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let unnumbered = space.path(".runi/artifact");
    runi(&["artifact", "pull", text(&unnumbered)])
        .exits(1)
        .stderr_has(&["without a version", "2.0.0 was pulled before"]);
    runi(&[
        "artifact",
        "verify",
        text(&unnumbered),
        "--policy",
        "trusted.toml",
    ])
    .exits(1)
    .stdout_has(&["2.0.0 ran here before"]);
    let named = format!("{old}:1.0.0");
    runi(&["artifact", "verify", &named, "--policy", "trusted.toml"]).exits(0);
    runi(&["artifact", "pull", &named]).exits(0);
}

#[test]
fn two_manifests_with_one_version_are_rejected() {
    let user = User::new();
    let (space, registry) = published(&user);
    break_contract(&space);
    space.commit("the same version");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    for (path, bytes) in space.contents(".runi/artifact/blobs") {
        registry.write(&path.replace(".runi/artifact", "orders"), bytes);
    }
    change_index(&space, ".runi/artifact", |other| {
        change_index(&registry, "orders", |manifests| {
            manifests.extend(other.clone())
        })
    });
    for version in ["", ":1.0.0"] {
        let artifact = format!("{}/orders{version}", text(registry.root()));
        user.runi(&space, &["artifact", "verify", &artifact])
            .exits(1)
            .stderr_has(&["E1101", "several artifacts have this version"]);
    }
}

#[test]
fn an_artifact_is_read_once_to_verify_it() {
    const SIZE: usize = 4 << 20;
    if !std::path::Path::new("/proc/self/io").exists() {
        return skip("this system does not count the bytes that a process reads");
    }
    let space = Space::orders();
    space.write("golden/sizes.jsonl", vec![b'\n'; SIZE]);
    space.runi(&["build"]).exits(0);
    // The counters of a shell include its children.
    let mut shell = std::process::Command::new("sh");
    shell
        .args([
            "-c",
            "\"$0\" artifact verify; cat /proc/$$/io",
            env!("CARGO_BIN_EXE_runi"),
        ])
        .current_dir(space.root());
    let done = CommandResult::new(shell.output().unwrap(), &["artifact", "verify"])
        .stdout_has(&["ok      contents"]);
    let read: usize = done
        .stdout
        .lines()
        .find_map(|line| line.strip_prefix("rchar: "))
        .unwrap()
        .parse()
        .unwrap();
    assert!((SIZE..2 * SIZE).contains(&read), "{read}");
}

#[test]
fn uncommitted_files_are_rejected_whatever_is_required() {
    let user = User::new();
    let space = workspace(&user);
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[policy]\nrequire = [\"tests\"]\n",
    );
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["artifact", "verify"])
        .exits(1)
        .stdout_has(&["were not committed"]);
    space.commit("policy");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["artifact", "verify"]).exits(0);
}

#[test]
fn a_comparison_with_an_older_version_does_not_hide_a_denied_change() {
    let user = User::new();
    let (space, registry) = published(&user);
    let publish = || user.runi(&space, &["publish", "--to", text(registry.root())]);
    space.write(
        "contracts/more.contract",
        "Contract: More\n  @version(1.0.0)\n  @owner(shop)\n\n  id  int64  @required\n",
    );
    bump(&space, "1.0.0", "1.1.0");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    publish().exits(0);
    std::fs::remove_file(space.path("contracts/more.contract")).unwrap();
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[policy]\nrequire = [\"changes\"]\n",
    );
    bump(&space, "1.1.0", "2.0.0");
    user.runi(
        &space,
        &[
            "artifact",
            "sign",
            "--against",
            &format!("{}/orders:1.0.0", text(registry.root())),
        ],
    )
    .exits(0);
    publish()
        .exits(1)
        .stderr_has(&["a change since 1.1.0 is denied"]);
}
