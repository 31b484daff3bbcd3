//! Environments as a security boundary, and the policies that decide what they accept.

use super::ownership::{ROWS, Team, copy};
use super::{Cluster, errors};
use std::io::Write;
use std::path::Path;
use std::process::{Output, Stdio};

/// `dev` has its own outputs.
fn ledger() -> Team {
    let team = Team::new(
        "ledger",
        "finance",
        &[copy("pay", "in/rows.csv", "out/pay.csv")],
    );
    team.space.write("in/rows.csv", ROWS);
    team.space.write(".gitignore", "out\ndev\nregistry\n");
    let environments = "[env.dev]\noutputs = \"dev\"\n\n[env.prod]";
    team.space.replace("Runi.toml", "[env.prod]", environments);
    team
}

impl Cluster {
    fn pipe(&self, root: &Path, arguments: &[&str], input: &str) -> Output {
        let mut command = self.command(root, arguments);
        let command = command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        process
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        process.wait_with_output().unwrap()
    }

    /// Runs a command of the administrator that must fail with this text.
    pub(super) fn rejects(&self, root: &Path, arguments: &[&str], part: &str) {
        let output = self.run(root, arguments);
        assert!(
            !output.status.success() && errors(&output).contains(part),
            "{arguments:?}: {}",
            errors(&output)
        );
    }
}

#[test]
fn a_plan_warns_about_surprising_locations() {
    let team = ledger();
    let cluster = Cluster::start(team.root());
    // Only a connected agent offers its directory.
    cluster.text(team.root(), &["apply", "--wait"]);
    let plan = |team: &Team| {
        let output = cluster.run(team.root(), &["plan", "--env", "prod"]);
        assert!(output.status.success(), "{}", errors(&output));
        errors(&output)
    };

    let messages = plan(&team);
    assert!(messages.contains("for relative paths"), "{messages}");
    assert!(!messages.contains("warning"), "{messages}");

    team.space.replace("Runi.toml", "outputs = \"dev\"", "");
    let messages = plan(&team);
    let shared = "`prod` and `dev` both write `out/pay.csv`";
    assert!(messages.contains(shared), "{messages}");

    let load = copy("load", "http://localhost:1/rows.csv", "out/load.csv");
    let other_copy = Team::new("ledger", "finance", &[load]);
    let messages = plan(&other_copy);
    for part in ["against another directory", "cannot reach `localhost:1`"] {
        assert!(messages.contains(part), "{messages}");
    }
    assert!(!messages.contains("both write"), "{messages}");
}

#[test]
fn relative_paths_do_not_resolve_in_another_workspace() {
    let team = ledger();
    let cluster = Cluster::start(team.root());
    // Only a connected agent offers its directory.
    cluster.text(team.root(), &["apply", "--wait"]);

    let site = Team::new("site", "web", &[copy("visits", "in/rows.csv", "a.csv")]);
    for command in ["plan", "apply"] {
        cluster.rejects(site.root(), &[command], "runi explain E1303");
    }
    assert!(!team.space.exists("a.csv"));

    site.write(&[copy("visits", "s3://web/in.csv", "s3://web/a.csv")]);
    cluster.text(site.root(), &["plan"]);
}

#[test]
fn a_dataset_has_one_owner_in_all_spellings() {
    let write = |workspace, herd, location| {
        Team::new(workspace, herd, &[copy(herd, "s3://in/a.csv", location)])
    };
    let team = write("ledger", "finance", "s3://lake/a.csv");
    let cluster = Cluster::start(team.root());
    cluster.text(team.root(), &["cluster", "drain", "one"]);
    cluster.text(team.root(), &["apply"]);

    let site = write("site", "web", "s3a://lake/a.csv");
    cluster.rejects(site.root(), &["plan"], "which belongs to the herd");
}

#[test]
fn a_secret_belongs_to_one_environment_and_has_versions() {
    let team = ledger();
    let root = team.root();
    team.space
        .replace("contracts/row.contract", "string", "string @mask(hash)");
    let key = "mask_key = \"secret://finance/key\"";
    team.space.replace(
        "Runi.toml",
        "[env.prod]",
        &format!("{key}\n[env.prod]\n{key}"),
    );

    let cluster = Cluster::start(root);
    let set = |environment, value: &str| {
        let arguments = [
            "cluster",
            "secret",
            "set",
            "finance/key",
            "--env",
            environment,
        ];
        let output = cluster.pipe(root, &arguments, &value.repeat(32));
        assert!(output.status.success(), "{}", errors(&output));
    };
    let hashes = || {
        cluster.text(
            root,
            &["runs", "trigger", "--env", "prod", "--force", "--wait"],
        );
        team.space.text("out/pay.csv")
    };

    set("prod", "a");
    cluster.text(root, &["apply", "--env", "prod", "--wait"]);
    let first = hashes();
    assert!(
        !cluster
            .text(root, &["cluster", "secret", "list", "--env", "dev"])
            .contains("key")
    );

    set("dev", "b");
    assert_eq!(hashes(), first);

    set("prod", "c");
    assert_ne!(hashes(), first);

    let restore = [
        "cluster",
        "secret",
        "restore",
        "finance/key",
        "1",
        "--env",
        "prod",
    ];
    cluster.text(root, &restore);
    assert_eq!(hashes(), first);
}

#[test]
fn no_deployment_or_rollback_restores_revoked_access() {
    let team = ledger();
    let root = team.root();
    let author = "author = { members = [\"@ada\"], can = [\"run\"] }";
    team.declare(author);

    let cluster = Cluster::start(root);
    cluster.add_account(root, "ada");
    cluster.text(root, &["apply", "--env", "prod", "--wait"]);
    let trigger = ["runs", "trigger", "--env", "prod"];
    cluster.expect("ada", root, &trigger, 0, "");

    team.declare("");
    cluster.text(root, &["apply", "--env", "prod"]);

    team.declare(author);
    for stale in [&["apply"][..], &["cluster", "rollback", "--env", "prod"]] {
        cluster.text(root, stale);
        assert_ne!(cluster.run_as("ada", root, &trigger).0, 0, "{stale:?}");
    }
    cluster.expect("ada", root, &["runs", "trigger"], 0, "");

    let restore = [
        "cluster", "auth", "restore", "@ada", "finance", "--env", "prod",
    ];
    cluster.expect("ada", root, &restore, 1, "");
    cluster.text(root, &restore);
    cluster.expect("ada", root, &trigger, 0, "");
}

#[test]
fn a_herd_without_a_file_is_reserved_and_gitops_needs_an_account() {
    let shop = ledger();
    std::fs::remove_file(shop.root().join("herds/own.herd")).unwrap();
    shop.space
        .replace("features/all.dsl", "@herd(finance)\n", "");
    let cluster = Cluster::start(shop.root());
    cluster.text(shop.root(), &["apply", "--env", "prod"]);

    let site = Team::new("site", "ledger", &[copy("steal", "a.csv", "b.csv")]);
    for environment in ["prod", "dev"] {
        let apply = ["apply", "--env", environment];
        cluster.rejects(site.root(), &apply, "belongs to the workspace `ledger`");
    }

    let add = ["cluster", "gitops", "add", "https://example.com/site.git"];
    cluster.rejects(site.root(), &add, "--as");
}

#[test]
fn an_environment_accepts_only_what_its_policy_trusts() {
    let team = ledger();
    let (space, root) = (&team.space, team.root());
    let cluster = Cluster::start(root);
    cluster.add_account(root, "finance-owner");

    cluster.text(root, &["artifact", "keys", "generate", "release"]);
    crate::support::git(root, &["init", "-q"]);
    let release = |message: &str| {
        space.commit(message);
        cluster.text(root, &["artifact", "sign"]);
        cluster.text(root, &["publish", "--to", "registry"]);
    };
    let deploy = |reference, environment| {
        [
            "apply",
            "--artifact",
            reference,
            "--env",
            environment,
            "--wait",
        ]
    };
    let (first, second) = ("registry/ledger:1.0.0", "registry/ledger:2.0.0");

    release("first");
    cluster.rejects(root, &deploy(first, "prod"), "runi cluster policy set");
    let set_policy = |environment| {
        [
            "cluster",
            "policy",
            "set",
            "Runi.toml",
            "--env",
            environment,
        ]
    };
    cluster.expect(
        "finance-owner",
        root,
        &set_policy("prod"),
        1,
        "administrator",
    );

    // The same digest moves from one environment to the next.
    let mut digests = Vec::new();
    for environment in ["dev", "prod"] {
        cluster.text(root, &set_policy(environment));
        cluster.text(root, &deploy(first, environment));
        let releases = cluster.text(
            root,
            &["cluster", "rollback", "--list", "--env", environment],
        );
        let digest = releases
            .split_whitespace()
            .find(|it| it.starts_with("sha256:"));
        digests.push(digest.unwrap().to_owned());
    }
    assert_eq!(digests[0], digests[1]);

    // A team's policy gives another workspace nothing.
    let site = Team::new("site", "web", &[copy("visits", "a.csv", "b.csv")]);
    cluster.rejects(
        site.root(),
        &["apply", "--env", "prod"],
        "verification failed",
    );

    // Not even an administrator can deploy a working copy.
    space.replace("features/all.dsl", "out/pay.csv", "out/new.csv");
    cluster.rejects(root, &["apply", "--env", "prod"], "verification failed");
    assert!(!root.join("out/new.csv").exists());

    space.replace("Runi.toml", "1.0.0", "2.0.0");
    release("second");
    cluster.expect("finance-owner", root, &deploy(second, "prod"), 0, "");
    cluster.rejects(root, &deploy(first, "prod"), "already runs version 2.0.0");
    cluster.text(root, &["cluster", "rollback", "--env", "prod", "--wait"]);

    // A rollback cannot bring back what a revoked key has signed.
    cluster.text(root, &["artifact", "keys", "generate", "next"]);
    cluster.text(root, &["artifact", "keys", "revoke", "release"]);
    cluster.text(root, &set_policy("prod"));
    cluster.rejects(
        root,
        &["cluster", "rollback", "--env", "prod"],
        "verification failed",
    );
    cluster.rejects(root, &deploy(second, "prod"), "verification failed");

    let audit = cluster.text(root, &["cluster", "audit"]);
    assert!(
        audit.contains("already runs version") && audit.contains("verification failed"),
        "{audit}"
    );
}

#[test]
fn a_bad_path_is_reported_before_the_cluster_changes() {
    let team = ledger();
    let root = team.root();
    let cluster = Cluster::start(root);

    let add = ["cluster", "auth", "add", "mallory", "--out", "missing/file"];
    cluster.rejects(root, &add, "cannot write");
    let accounts = cluster.text(root, &["cluster", "auth", "list"]);
    assert!(!accounts.contains("mallory"), "{accounts}");

    cluster.rejects(root, &["cluster", "restore", "missing"], "cannot read");
}

#[test]
fn a_misspelled_environment_of_an_artifact_is_named_before_its_signature_is_checked() {
    let team = ledger();
    let cluster = Cluster::start(team.root());
    team.space.runi(&["build"]).exits(0);

    let plan = ["plan", "--artifact", ".runi/artifact", "--env", "deev"];
    cluster.rejects(team.root(), &plan, "did you mean `dev`?");
}
