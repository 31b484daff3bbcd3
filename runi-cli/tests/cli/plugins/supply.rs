//! Plugins in packages, artifacts and reviews.

use super::{CODE, FEATURE, FUNCTION, component, with_steps};
use crate::artifacts::{User, text};
use crate::support::Space;
use sha2::{Digest, Sha256};

#[test]
fn a_package_pins_its_plugins() {
    let (base, user) = (with_steps(FUNCTION), with_steps(FUNCTION));
    std::fs::remove_dir_all(base.path("contracts")).unwrap();
    let base = base.committed();
    std::fs::remove_dir_all(user.path("plugins")).unwrap();
    user.write("Runi.toml", "[workspace]\nname = \"user\"\n");
    let setting = "path = \"packages/base/plugins/echo\"";
    user.runi(&["add", "base", "--git", base.root().to_str().unwrap()])
        .exits(0)
        .stderr_has(&[setting, "[plugins.echo]"]);
    // A package cannot switch on its own code.
    user.runi(&["check"])
        .exits(1)
        .stderr_has(&["unknown function `same`"]);
    user.write(
        "Runi.toml",
        format!("{}\n[plugins.echo]\n{setting}\n", user.text("Runi.toml")),
    );
    user.runi(&["run"]).exits(0);
    let copy = format!("packages/base/{CODE}");
    user.write(&copy, component("nop", &[]));
    user.runi(&["run"]).exits(1).stderr_has(&["E0616"]);
    user.runi(&["update", "--locked", "base"]).exits(0);
    assert_eq!(user.bytes(&copy), base.bytes(CODE));
    base.write(CODE, component("nop nop", &[]));
    base.commit("other code");
    user.runi(&["update"]).exits(0);
    assert_eq!(user.bytes(&copy), base.bytes(CODE));
    let sbom = user.runi(&["artifact", "sbom", "export"]).exits(0).json();
    let package = sbom["dependencies"]
        .as_array()
        .unwrap()
        .iter()
        .find(|entry| entry["ref"] == "package:base")
        .unwrap();
    assert_eq!(package["dependsOn"], serde_json::json!(["plugin:echo"]));
}

#[test]
fn an_artifact_has_its_plugins_and_lists_them() {
    let (space, user) = (with_steps(FUNCTION), User::new());
    space.replace(
        "Runi.toml",
        "name = \"rows\"",
        "name = \"rows\"\nversion = \"1.0.0\"",
    );
    user.runi(&space, &["artifact", "keys", "generate", "release"])
        .exits(0);
    let space = space.committed();
    let sbom = space.runi(&["artifact", "sbom", "export"]).exits(0).json();
    let plugin = sbom["components"]
        .as_array()
        .unwrap()
        .iter()
        .find(|component| component["bom-ref"] == "plugin:echo")
        .unwrap();
    let sha256: String = hex::encode(Sha256::digest(space.bytes(CODE)));
    assert_eq!(
        [
            &plugin["version"],
            &plugin["licenses"][0]["expression"],
            &plugin["hashes"][0]["content"]
        ],
        ["1.2.0", "MIT", &sha256]
    );
    let elsewhere = Space::empty();
    user.runi(&space, &["artifact", "sign"]).exits(0);
    user.runi(
        &space,
        &["publish", "--to", text(&elsewhere.path("registry"))],
    )
    .exits(0);
    elsewhere.write("trusted.toml", space.bytes("Runi.toml"));
    elsewhere.write("data/rows.csv", "id,name\n1,a\n");
    // The directory in which an artifact runs has no say about its code.
    elsewhere.write(CODE, component("unreachable", &[]));
    user.runi(
        &elsewhere,
        &[
            "run",
            "--artifact",
            "registry/rows:1.0.0",
            "--policy",
            "trusted.toml",
        ],
    )
    .exits(0);
    assert_eq!(elsewhere.text("out/rows.csv"), "id,name\n1,a\n");
}

#[test]
fn a_review_shows_who_uses_a_changed_plugin() {
    let space = with_steps(&format!(
        "{FUNCTION}\n  @step(name=Other)\n    @do id = id + 1"
    ))
    .committed();
    let diff = || {
        space
            .runi(&["diff", "--against", "HEAD", "--format", "json"])
            .json()
            .to_string()
    };
    space.replace(FEATURE, "same(name)", "name");
    assert!(diff().contains("W006") && !diff().contains("P004"));
    space.replace(FEATURE, "name = name", "name = same(name)");
    space.write("Runi.toml", space.text("Runi.toml") + "memory = \"1GiB\"\n");
    assert!(!diff().contains("P004"));
    space.replace("Runi.toml", "1GiB", "1MiB");
    assert!(diff().contains("the settings of the plugin `echo` changed: `memory`"));
    space.replace("Runi.toml", "1MiB", "1GiB");
    space.write(CODE, component("nop", &[]));
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "hosts = [\"https://example.com\"]\n",
    );
    let found = diff();
    assert!(
        [
            "the code of the plugin `echo` changed",
            "can now reach `https://example.com`",
            "Copy rows"
        ]
        .iter()
        .all(|part| found.contains(part)),
        "{found}"
    );
    assert!(!found.contains("runs differently, although"), "{found}");
    space.runi(&["run", "--changed=HEAD"]).exits(0);
    assert!(space.exists("out/rows.csv"));
}
