//! Packages: contracts and reusable steps of other workspaces.

use crate::support::{Space, git};

const STEPS: &str = "Feature: Common steps

@module(domain=common)
Step: Trim(column: column<string>)
  @do  $column = trim($column)

Scenario: Only for the package
  @source(type=csv, path=\"data/none.csv\", contract=Person) as none
  @sink(type=csv, path=\"out/none.csv\")
";

/// A repository with a package, with the tag `v1`.
fn base(directory: &str) -> Space {
    let space = Space::empty();
    space.write(
        &format!("{directory}Runi.toml"),
        "[workspace]\nname = \"base\"\nversion = \"1.2.0\"\nlicense = \"MIT\"\n",
    );
    space.write(
        &format!("{directory}contracts/person.contract"),
        "Contract: Person\n  id    int64   @required\n  name  string  @length(max=3)\n",
    );
    space.write(&format!("{directory}features/steps.dsl"), STEPS);
    let space = space.committed();
    git(space.root(), &["tag", "v1"]);
    space
}

/// A workspace that uses the package.
fn user() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"user\"\n");
    space.write(
        "contracts/raw.contract",
        "Contract: PersonRaw\n  id    int64   @required\n  name  string\n",
    );
    space.write("data/people.csv", "id,name\n1, Ada \n2,Grace\n");
    space.write(
        "features/people.dsl",
        "Feature: People

Scenario: Copy people
  @source(type=csv, path=\"data/people.csv\", contract=PersonRaw) as people
  @step(name=Trim, domain=common, column=name)
  @sink(type=csv, path=\"out/people.csv\", contract=Person)
",
    );
    space
}

#[test]
fn contracts_and_steps_of_a_package_are_usable() {
    let (base, user) = (base("teams/base/"), user());
    user.runi(&["check"]).exits(1);
    let address = base.root().to_str().unwrap();
    user.runi(&[
        "add",
        "base",
        "--git",
        address,
        "--tag",
        "v1",
        "--subdirectory",
        "teams/base",
    ])
    .exits(0)
    .stderr_has(&["2 files"]);
    user.runi(&["check"]).exits(0);
    let runs = user.runi(&["run", "--format", "json"]).exits(0).runs();
    assert_eq!(
        runs.len(),
        1,
        "the scenario of the package does not run here"
    );
    // The contract's rule sets the longer name aside.
    assert_eq!(user.text("out/people.csv"), "id,name\n1,Ada\n");
    let sbom = user.runi(&["artifact", "sbom", "export"]).exits(0).json();
    let package = sbom["components"]
        .as_array()
        .unwrap()
        .iter()
        .find(|component| component["bom-ref"] == "package:base")
        .unwrap()
        .clone();
    assert_eq!(
        (&package["version"], &package["licenses"][0]["expression"]),
        (&"1.2.0".into(), &"MIT".into())
    );
    user.runi(&["add", "base", "--git", address])
        .exits(2)
        .stderr_has(&["runi update base"]);
}

#[test]
fn packages_are_locked_by_their_content() {
    let (base, user) = (base(""), user());
    user.runi(&[
        "add",
        "base",
        "--git",
        base.root().to_str().unwrap(),
        "--branch",
        "main",
    ])
    .exits(0);
    let before = (user.text("Runi.lock"), user.contents("packages"));
    user.replace("packages/base/contracts/person.contract", "max=3", "max=9");
    user.runi(&["check"])
        .exits(1)
        .stderr_has(&["E0616", "runi update --locked base"]);
    user.runi(&["update"])
        .exits(1)
        .stderr_has(&["were changed"]);
    let lock = user.text("Runi.lock");
    std::fs::remove_file(user.path("Runi.lock")).unwrap();
    user.runi(&["run"]).exits(1).stderr_has(&["E0616"]);
    user.write("Runi.lock", lock);
    user.write("packages/base/notes.md", "mine");
    user.runi(&["update", "--locked", "--offline"])
        .exits(0)
        .stderr_has(&["Unchanged"]);
    assert_eq!(user.text("packages/base/notes.md"), "mine");
    std::fs::remove_file(user.path("packages/base/notes.md")).unwrap();
    assert!(before == (user.text("Runi.lock"), user.contents("packages")));
    user.runi(&["check"]).exits(0);

    // The branch moves on.
    base.replace("contracts/person.contract", "max=3", "max=5");
    base.commit("longer names");
    user.runi(&["update", "--locked"]).exits(0);
    assert!(before == (user.text("Runi.lock"), user.contents("packages")));
    let user = user.committed();
    user.runi(&["update"])
        .exits(0)
        .stderr_has(&["Updated", "→"]);
    user.runi(&["check"]).exits(0);
    user.runi(&["diff", "--against", "HEAD"])
        .stdout_has(&["Person.name"]);

    // Somebody replaces the history, or the lock is edited.
    let lock = user.text("Runi.lock");
    let content = lock
        .lines()
        .find(|line| line.starts_with("content"))
        .unwrap();
    user.write(
        "Runi.lock",
        lock.replace(content, &format!("content = \"blake3:{}\"", "0".repeat(64))),
    );
    user.runi(&["update", "--locked"])
        .exits(3)
        .stderr_has(&["Rejected `base`"]);
}

#[test]
fn an_interrupted_change_is_completed() {
    let (base, user) = (base(""), user());
    let add = [
        "add",
        "base",
        "--git",
        base.root().to_str().unwrap(),
        "--tag",
        "v1",
    ];
    user.runi(&add).exits(0);
    let complete = user.contents("packages");
    // Killed before the manifest was written
    let manifest = user.text("Runi.toml");
    user.write("Runi.toml", "[workspace]\nname = \"user\"\n");
    user.runi(&add).exits(0);
    assert_eq!(user.text("Runi.toml"), manifest);
    // Killed while the files were written
    user.write(".runi/packages/base", "");
    user.write("packages/base/contracts/person.contract", "Contract: Half");
    user.runi(&["update", "base"]).exits(0);
    assert!(user.contents("packages") == complete && !user.exists(".runi/packages/base"));
    // The lock is lost.
    std::fs::remove_file(user.path("Runi.lock")).unwrap();
    user.runi(&["update"]).exits(0);
    user.runi(&["check"]).exits(0);
}

#[test]
fn what_cannot_be_fetched_changes_nothing() {
    let (base, user) = (base(""), user());
    let before = user.contents("");
    let address = base.root().to_str().unwrap();
    user.runi(&["add", "base", "--git", address, "--tag", "v9"])
        .exits(4)
        .stderr_has(&["E0928", "v9"]);
    user.runi(&["add", "base", "--git", "/no/such/repository"])
        .exits(4)
        .stderr_has(&["E0928"]);
    user.runi(&["add", "base", "--git", "ext::touch stolen"])
        .exits(4)
        .stderr_has(&["E0928"]);
    user.runi(&["add", "../base", "--git", address]).exits(2);
    assert!(before == user.contents(""));
    let commit = git(base.root(), &["rev-parse", "--short", "HEAD"]);
    user.runi(&["add", "base", "--git", address, "--rev", &commit])
        .exits(0);
    user.write("Runi.toml", "[workspace]\nname = \"user\"\n[packages]\nbase = { git = \"https://example.com/base.git\" }\n");
    user.runi(&["update", "--offline"])
        .exits(2)
        .stderr_has(&["--offline"]);
}

#[test]
fn names_of_a_repository_are_not_confused() {
    let (base, user) = (base(""), user());
    let address = base.root().to_str().unwrap();
    let first = git(base.root(), &["rev-parse", "HEAD"]);
    base.replace("contracts/person.contract", "max=3", "max=4");
    base.commit("second");
    // A branch, and a tag with the same name on another commit. And a tag that looks like a
    // revision.
    git(base.root(), &["branch", "release", &first]);
    git(base.root(), &["tag", "release"]);
    git(base.root(), &["tag", &first[..8]]);
    let revision = |name: &str, args: &[&str]| {
        user.runi(&[&["add", name, "--git", address], args].concat())
            .exits(0);
        let lock = user.text("Runi.lock");
        std::fs::remove_file(user.path("Runi.lock")).unwrap();
        std::fs::remove_dir_all(user.path("packages")).unwrap();
        lock.contains(&first)
    };
    assert!(revision("branch", &["--branch", "release"]));
    assert!(!revision("tag", &["--tag", "release"]));
    user.runi(&["add", "rev", "--git", address, "--rev", &first[..8]])
        .exits(4)
        .stderr_has(&["not a revision"]);
    user.runi(&[
        "add",
        "rev",
        "--git",
        "https://bob:secret@example.com/a.git",
    ])
    .exits(2)
    .stderr_has(&["without a password"]);
    user.write(
        "packages/own/mine.contract",
        "Contract: Mine\n  id  int64\n",
    );
    user.runi(&["add", "own", "--git", address])
        .exits(1)
        .stderr_has(&["not from this package"]);
    assert!(user.exists("packages/own/mine.contract"));
}

#[test]
fn an_artifact_is_a_package_too() {
    let (base, user) = (base(""), user());
    base.runi(&["build"]).exits(0);
    let artifact = base.path(".runi/artifact");
    user.runi(&["add", "base", "--artifact", artifact.to_str().unwrap()])
        .exits(0)
        .stderr_has(&["is not verified", "Added"]);
    user.runi(&["run"]).exits(0);
    assert!(user.text("Runi.lock").contains("revision = \"sha256:"));
    user.runi(&["artifact", "secure"])
        .exits(0)
        .stderr_has(&["W1208", "runi update base"]);
}

#[test]
fn a_moved_tag_is_rejected() {
    let (base, user) = (Space::orders().committed(), Space::empty());
    user.write("Runi.toml", "[workspace]\nname = \"user\"\n");
    git(base.root(), &["tag", "v1"]);
    user.runi(&[
        "add",
        "base",
        "--git",
        base.root().to_str().unwrap(),
        "--tag",
        "v1",
    ])
    .exits(0);
    base.replace(
        "contracts/orders.contract",
        "@range(min=0)",
        "@range(min=1)",
    );
    base.commit("another range");
    git(base.root(), &["tag", "--force", "v1"]);
    user.runi(&["update"])
        .exits(1)
        .stderr_has(&["E1109", "other contents"]);
}
