//! Artifacts, registries and repositories of strangers.

use crate::artifacts::{User, production, published, sha256, text, workspace};
use crate::support::{Space, git};
use runi_sbom::{Artifact, ArtifactReference, check_plans};
use runi_sql::DataFusionEngine;
use serde_json::Value;
use std::fs;
use std::sync::Arc;

fn index(space: &Space, layout: &str) -> Value {
    serde_json::from_slice(&space.bytes(&format!("{layout}/index.json"))).unwrap()
}

#[test]
fn a_signed_artifact_of_another_workspace_does_not_run() {
    let user = User::new();
    let (space, registry) = published(&user);
    let production = production(&space);
    production.replace("trusted.toml", "name = \"orders\"", "name = \"billing\"");
    let artifact = format!("{}/orders", text(registry.root()));
    let run = |code: i32| {
        user.runi(
            &production,
            &["run", "--artifact", &artifact, "--policy", "trusted.toml"],
        )
        .exits(code)
    };
    run(1).stderr_has(&[
        "E1103",
        "this is the artifact of `orders`, not of `billing`",
    ]);
    // A policy for several workspaces has no name.
    production.replace("trusted.toml", "name = \"billing\"\n", "");
    run(0).stderr_has(&["Using the artifact orders 1.0.0"]);
}

#[test]
fn a_plan_that_no_compiler_has_written_is_rejected() {
    let space = Space::orders().committed();
    space.runi(&["build"]).exits(0);
    let check = || {
        let artifact =
            Artifact::open(&ArtifactReference::newest(space.path(".runi/artifact"))).unwrap();
        check_plans(&artifact, &|| {
            Arc::<DataFusionEngine>::clone(DataFusionEngine::shared())
        })
        .map_err(|error| error.to_string())
    };
    assert_eq!(check(), Ok(()));

    let store = |value: &[u8], descriptor: &mut Value| {
        let digest = sha256(value);
        space.write(&format!(".runi/artifact/blobs/sha256/{digest}"), value);
        descriptor["digest"] = format!("sha256:{digest}").into();
        descriptor["size"] = value.len().into();
    };
    let blob = |descriptor: &Value| {
        space.bytes(&format!(
            ".runi/artifact/blobs/{}",
            descriptor["digest"].as_str().unwrap().replace(':', "/")
        ))
    };
    let mut index = index(&space, ".runi/artifact");
    let mut manifest: Value = serde_json::from_slice(&blob(&index["manifests"][0])).unwrap();
    let layers = manifest["layers"].as_array_mut().unwrap();
    let plan = layers
        .iter_mut()
        .find(|layer| {
            layer["annotations"]["org.opencontainers.image.title"] == "plans/dev.json.zst"
        })
        .unwrap();
    // It would write where Git looks for programs to run.
    let text = String::from_utf8(zstd::decode_all(blob(plan).as_slice()).unwrap()).unwrap();
    let forged = text.replace("out/sizes.csv", ".git/config");
    assert_ne!(forged, text);
    store(&zstd::encode_all(forged.as_bytes(), 1).unwrap(), plan);
    store(
        &serde_json::to_vec(&manifest).unwrap(),
        &mut index["manifests"][0],
    );
    space.write(".runi/artifact/index.json", index.to_string());
    assert!(check().unwrap_err().contains("gives another plan"));
}

#[test]
fn only_known_artifacts_are_signed_again() {
    let user = User::new();
    let (space, registry) = published(&user);
    let artifact = format!("{}/orders", text(registry.root()));
    let sign = |artifact: &str, code: i32| {
        user.runi(&space, &["artifact", "sign", artifact])
            .exits(code)
    };
    // A stranger offers another artifact as that of the commit.
    let other = space.copied();
    other.replace("features/orders.dsl", "lower(trim(email))", "'x'");
    other.commit("evil");
    user.runi(&other, &["build"]).exits(0);
    sign(text(&other.path(".runi/artifact")), 1).stderr_has(&["E1103", "no commit of this branch"]);
    git(
        space.root(),
        &[
            "fetch",
            "-q",
            text(other.root()),
            "HEAD:refs/heads/unreviewed",
        ],
    );
    sign(text(&other.path(".runi/artifact")), 1).stderr_has(&["E1103", "no commit of this branch"]);
    // After a revocation, the commit proves what the artifact contains.
    user.runi(&space, &["artifact", "keys", "revoke", "release"])
        .exits(0);
    user.runi(&space, &["artifact", "sign", &artifact, "--key", "release"])
        .exits(4)
        .stderr_has(&["E1104", "was revoked"]);
    user.runi(&space, &["artifact", "keys", "generate", "new"])
        .exits(0);
    let verify = |code: i32| {
        user.runi(&space, &["artifact", "verify", &artifact])
            .exits(code)
    };
    verify(1).stdout_has(&["`release` was revoked"]);
    sign(&artifact, 0).stderr_has(&["Signed", "`new`"]);
    verify(0).stdout_has(&["`new`"]);
    // The signatures of a file are in the file.
    user.runi(
        &space,
        &["artifact", "pack", &artifact, "--out", "orders.tar"],
    )
    .exits(0);
    sign("orders.tar", 0);
}

#[test]
fn keys_for_packages_do_not_sign_artifacts() {
    let user = User::new();
    let (space, registry) = published(&user);
    let artifact = format!("{}/orders", text(registry.root()));
    let public = user
        .runi(&space, &["artifact", "keys", "list", "--format", "json"])
        .json()["release"]["public"]
        .as_str()
        .unwrap()
        .to_owned();
    let other = Space::empty();
    other.write("Runi.toml", "[workspace]\nname = \"other\"\n");
    user.runi(
        &other,
        &[
            "artifact", "keys", "trust", "supplier", &public, "--signs", "packages",
        ],
    )
    .exits(0);
    user.runi(&other, &["add", "orders", "--artifact", &artifact])
        .exits(0);
    // So this package is not one that nobody has signed.
    assert!(
        !user
            .runi(&other, &["artifact", "secure"])
            .exits(0)
            .stderr
            .contains("W1208")
    );
    other.replace("Runi.toml", "name = \"other\"\n", "");
    user.runi(&other, &["artifact", "verify", &artifact])
        .exits(1)
        .stdout_has(&["`supplier` may not sign artifacts"]);
}

#[test]
fn a_package_stays_the_same_workspace() {
    let user = User::new();
    let (space, registry) = published(&user);
    let other = Space::empty();
    other.write("Runi.toml", "[workspace]\nname = \"other\"\n");
    user.runi(
        &other,
        &[
            "add",
            "orders",
            "--artifact",
            &format!("{}/orders", text(registry.root())),
        ],
    )
    .exits(0);
    let before = other.contents("");
    // The registry has another workspace in its place, or hides the newest version.
    fs::remove_dir_all(registry.path("orders")).unwrap();
    let publish = |from: &str, to: &str| {
        space.replace("Runi.toml", from, to);
        space.commit(to);
        user.runi(&space, &["artifact", "sign"]).exits(0);
        user.runi(&space, &["publish", "--to", text(registry.root())])
            .exits(0);
    };
    publish("\"1.0.0\"", "\"0.9.0\"");
    user.runi(&other, &["update"])
        .exits(1)
        .stderr_has(&["E1109", "it had the version 1.0.0, and now has 0.9.0"]);
    publish("name = \"orders\"", "name = \"billing\"");
    fs::remove_dir_all(registry.path("orders")).unwrap();
    fs::rename(registry.path("billing"), registry.path("orders")).unwrap();
    user.runi(&other, &["update"])
        .exits(1)
        .stderr_has(&["it was the workspace `orders`, and is now `billing`"]);
    assert!(other.contents("") == before);
}

#[test]
fn tags_of_a_registry_are_not_trusted() {
    let user = User::new();
    let (space, registry) = published(&user);
    space.replace("Runi.toml", "1.0.0", "1.0.1");
    space.commit("1.0.1");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["publish", "--to", text(registry.root())])
        .exits(0);
    // The old version gets the newest tag.
    let changed = index(&registry, "orders")
        .to_string()
        .replace("\"1.0.0\"", "\"9.0.0\"");
    registry.write("orders/index.json", changed);
    let production = production(&space);
    let artifact = format!("{}/orders", text(registry.root()));
    user.runi(
        &production,
        &["artifact", "verify", &artifact, "--policy", "trusted.toml"],
    )
    .exits(0)
    .stderr_has(&["orders 1.0.1"]);
    user.runi(
        &production,
        &[
            "artifact",
            "verify",
            &format!("{artifact}:9.0.0"),
            "--policy",
            "trusted.toml",
        ],
    )
    .exits(4)
    .stderr_has(&["E1102"]);
}

#[test]
fn nothing_is_written_outside_of_the_target() {
    let user = User::new();
    let (space, registry) = published(&user);
    let artifact = format!("{}/orders", text(registry.root()));
    // The directory belongs to something else.
    let target = Space::empty();
    target.write("orders/index.json", "{\"my\":\"site\"}");
    user.runi(&target, &["artifact", "pull", &artifact])
        .exits(2)
        .stderr_has(&["has other files"]);
    assert_eq!(target.text("orders/index.json"), "{\"my\":\"site\"}");

    space.replace("Runi.toml", "name = \"orders\"", "name = \"../../escaped\"");
    space.commit("another name");
    user.runi(&space, &["artifact", "sign"]).exits(0);
    let inside = Space::empty();
    user.runi(
        &space,
        &["publish", "--to", text(&inside.path("a/b/registry"))],
    )
    .exits(0);
    assert!(
        inside
            .files("")
            .iter()
            .all(|path| path.starts_with("a/b/registry/escaped/")),
        "{:?}",
        inside.files("")
    );
    space.replace("Runi.toml", "../../escaped", "a\\nb");
    user.runi(&space, &["build"])
        .exits(1)
        .stderr_has(&["E0603"]);

    #[cfg(unix)]
    {
        let outside = Space::empty();
        let stranger = workspace(&user);
        fs::create_dir_all(stranger.path(".runi/artifact")).unwrap();
        std::os::unix::fs::symlink(outside.root(), stranger.path(".runi/artifact/blobs")).unwrap();
        user.runi(&stranger, &["build"]);
        assert!(outside.files("").is_empty(), "{:?}", outside.files(""));
    }
}

#[test]
fn a_damaged_artifact_is_built_again() {
    let user = User::new();
    let space = workspace(&user);
    user.runi(&space, &["build"]).exits(0);
    let contents = space.contents(".runi/artifact");
    for (path, bytes) in &contents {
        fs::write(space.path(path), "").unwrap();
        user.runi(&space, &["build"]).exits(0);
        assert!(space.contents(".runi/artifact") == contents, "{path}");
        assert!(!bytes.is_empty());
    }
}

#[test]
fn the_commit_must_have_the_files() {
    let user = User::new();
    let space = workspace(&user);
    let uncommitted = |space: &Space| {
        user.runi(space, &["build"]).exits(0);
        user.runi(space, &["artifact", "inspect", "--format", "json"])
            .exits(0)
            .json()["uncommitted"]
            == true
    };
    assert!(!uncommitted(&space));
    // Git replaces the commit by another one with the same id.
    let honest = git(space.root(), &["rev-parse", "HEAD"]);
    space.replace("features/orders.dsl", "Feature:", "# evil\nFeature:");
    let other = space.commit("evil");
    git(space.root(), &["reset", "-q", "--soft", &honest]);
    git(space.root(), &["replace", &honest, &other]);
    assert!(uncommitted(&space));
    git(space.root(), &["replace", "-d", &honest]);
    git(space.root(), &["reset", "-q", "--hard"]);
    assert!(!uncommitted(&space));
    let golden = space
        .files("")
        .into_iter()
        .find(|name| name.contains("golden"))
        .unwrap();
    fs::remove_file(space.path(&golden)).unwrap();
    assert!(uncommitted(&space));
    git(space.root(), &["reset", "-q", "--hard"]);
    // Another content under the id of a file.
    space.replace("features/orders.dsl", "Feature:", "# evil\nFeature:");
    let [old, new] =
        ["HEAD:features/orders.dsl", "features/orders.dsl"].map(|file| match file.contains(':') {
            true => git(space.root(), &["rev-parse", file]),
            false => git(space.root(), &["hash-object", "-w", file]),
        });
    let object = |id: &str| space.path(&format!(".git/objects/{}/{}", &id[..2], &id[2..]));
    fs::remove_file(object(&old)).unwrap();
    fs::copy(object(&new), object(&old)).unwrap();
    assert!(uncommitted(&space));
}

#[test]
fn a_large_golden_is_compared_with_the_commit_by_its_content() {
    let space = Space::orders();
    let size = runi_lang::syntax::MAX_BYTES + 1;
    space.write("golden/sizes.jsonl", vec![b'a'; size]);
    let space = space.committed();
    let uncommitted = || {
        space.runi(&["build"]).exits(0);
        Artifact::open(&ArtifactReference::newest(space.path(".runi/artifact")))
            .unwrap()
            .has_uncommitted_files()
    };
    assert!(!uncommitted());
    space.write("golden/sizes.jsonl", vec![b'b'; size]);
    assert!(uncommitted());
}

#[test]
fn line_ends_of_windows_are_no_change() {
    let user = User::new();
    let space = workspace(&user);
    space.write(
        "features/orders.dsl",
        space.text("features/orders.dsl").replace('\n', "\r\n"),
    );
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(&space, &["artifact", "verify"]).exits(0);
}

#[test]
fn a_key_with_the_same_name_in_another_workspace_is_another_key() {
    let user = User::new();
    let (one, other) = (workspace(&user), workspace(&user));
    assert_ne!(one.text("Runi.toml"), other.text("Runi.toml"));
    for space in [&one, &other, &one] {
        user.runi(space, &["artifact", "keys", "rotate", "release"])
            .exits(0);
        space.commit("another key");
        user.runi(space, &["artifact", "sign"])
            .exits(0)
            .stderr_has(&["the key `release`"]);
    }
    let listed = user
        .runi(&one, &["artifact", "keys", "list"])
        .exits(0)
        .stdout;
    assert_eq!(listed.matches(" yes ").count(), 3, "{listed}");
    // Another member of the team signs a published version.
    let colleague = User::new();
    colleague
        .runi(&other, &["artifact", "keys", "generate", "alice"])
        .exits(0);
    // `Runi.toml` has changed, but the artifact that is signed has not.
    colleague
        .runi(&other, &["artifact", "sign", ".runi/artifact"])
        .exits(0);
    colleague
        .runi(&other, &["artifact", "verify"])
        .exits(0)
        .stdout_has(&["`alice`, `release`"]);
    user.runi(&other, &["artifact", "keys", "revoke", "release"])
        .exits(0)
        .stderr_has(&["still trusted", "release-until-"]);
}

#[test]
fn a_changed_file_with_the_same_size_and_time_is_compiled_again() {
    let user = User::new();
    let space = workspace(&user);
    let digest = |space: &Space| {
        user.runi(space, &["build"]).exits(0);
        index(space, ".runi/artifact")["manifests"][0]["digest"].clone()
    };
    let expected = digest(&space.copied());
    let path = "contracts/orders.contract";
    let honest = space.text(path);
    let write = |text: &str| {
        space.write(path, text);
        fs::File::open(space.path(path))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(1 << 30))
            .unwrap();
    };
    assert!(honest.contains("@range(min=0)"));
    write(&honest.replace("@range(min=0)", "@range(min=1)"));
    user.runi(&space, &["check"]).exits(0);
    write(&honest);
    assert_eq!(digest(&space), expected);
}

#[cfg(unix)]
#[test]
fn a_new_link_is_not_fresh() {
    let user = User::new();
    let space = workspace(&user);
    user.runi(&space, &["build"]).exits(0);
    std::os::unix::fs::symlink("/etc/hosts", space.path("features/link.dsl")).unwrap();
    assert!(!user.runi(&space, &["build"]).stderr.contains("Fresh"));
}
