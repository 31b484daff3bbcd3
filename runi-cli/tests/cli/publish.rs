//! What `runi publish` sends, and what `runi artifact sign` adds for it.

use crate::artifact_policies::bump;
use crate::artifacts::{User, text, workspace};
use crate::support::{CommandResult, Space};

/// A dry run must give the same result as a real one.
pub fn dry_runs_tell_the_truth(user: &User, space: &Space, registry: &str) {
    let publish =
        |more: &[&str]| user.runi(space, &[&["publish", "--to", registry], more].concat());
    publish(&["--dry-run"])
        .exits(0)
        .stderr_has(&["Would copy"])
        .stdout_has(&["workspace.tar", "signature", "slsa.dev/provenance"]);
    publish(&[]).exits(0).stderr_has(&["Published"]);
    let again = publish(&["--dry-run", "--format", "json"])
        .exits(0)
        .stderr_has(&["Unchanged"])
        .json();
    assert_eq!(again["missing"], serde_json::json!([]));
    space.replace("features/orders.dsl", "Feature:", "# new\nFeature:");
    space.commit("the same version");
    user.runi(space, &["artifact", "sign"]).exits(0);
    publish(&["--dry-run"]).exits(1).stderr_has(&["E1105"]);
}

#[test]
fn a_dry_run_says_what_a_directory_would_get() {
    let user = User::new();
    let (space, registry) = (workspace(&user), Space::empty());
    user.runi(&space, &["artifact", "sign"]).exits(0);
    dry_runs_tell_the_truth(&user, &space, text(registry.root()));
}

#[test]
fn the_checks_and_the_changes_are_signed_unasked() {
    let user = User::new();
    let space = workspace(&user);
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[publish]\nregistry = \"registry\"\n",
    );
    space.commit("a registry");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish"]).exits(0);
    bump(&space, "1.0.0", "1.0.1");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish"]).exits(0);
    space.write(
        "policy.toml",
        space.text("Runi.toml") + "[policy]\nrequire = [\"changes\"]\n",
    );
    user.runi(
        &space,
        &[
            "artifact",
            "verify",
            "registry/orders",
            "--policy",
            "policy.toml",
        ],
    )
    .exits(0)
    .stdout_has(&["no change since 1.0.0"]);
    let payload = |bytes: Vec<u8>| {
        let bundle: serde_json::Value = serde_json::from_slice(&bytes).ok()?;
        base64::Engine::decode(
            &base64::prelude::BASE64_STANDARD,
            bundle["dsseEnvelope"]["payload"].as_str()?,
        )
        .ok()
    };
    let mut statements = space
        .contents(".runi/artifact/blobs")
        .into_values()
        .filter_map(payload);
    assert!(
        statements.any(|statement| String::from_utf8_lossy(&statement).contains("check workspace"))
    );
}

#[cfg(unix)]
#[test]
fn a_full_disk_has_a_code_and_publishes_nothing() {
    let user = User::new();
    let (space, registry) = (workspace(&user), Space::empty());
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let args = ["publish", "--to", text(registry.root())];
    // A limit for the size of files makes a write fail as a full disk does, and needs no mount.
    let mut shell = std::process::Command::new("sh");
    shell
        .args([
            "-c",
            "trap '' XFSZ; ulimit -f 64; exec \"$@\"",
            "sh",
            env!("CARGO_BIN_EXE_runi"),
        ])
        .args(args)
        .current_dir(space.root());
    shell.envs(
        user.command(&space, &[])
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    CommandResult::new(shell.output().unwrap(), &args)
        .exits(4)
        .stderr_has(&["E1108"]);
    assert!(!registry.exists("orders/index.json"));
    user.runi(&space, &args).exits(0).stderr_has(&["Published"]);
}
