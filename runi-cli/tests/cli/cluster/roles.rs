//! Roles that are limited to some verbs and kinds.

use super::Cluster;
use super::tokens::two_herds;

const ROLES: &str = r#"
reader = ["@rita"]
viewer = { members = ["@vic"], only = ["read:runs"] }
auditor = { members = ["@aud"], only = ["read:audit"] }
guard = { members = ["@gus"], only = ["cancel:runs", "read:secrets"] }
developer = { members = ["@dev"], can = ["apply:scenarios", "start:runs"] }
keeper = { members = ["@kim"], only = ["apply:herd"] }
"#;

#[test]
fn a_role_permits_only_its_verbs_and_kinds() {
    let space = two_herds(ROLES);
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.store_secret(root, "team/spare");
    let names = ["rita", "vic", "aud", "gus", "dev", "kim"];
    names
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    // Runs wait from now on, so there is one to cancel.
    cluster.text(root, &["cluster", "drain", "one"]);
    let who = |arguments: &[&str], part: &str| {
        let succeeds = |name: &&str| matches!(cluster.run_as(name, root, arguments), (0, text) if text.contains(part));
        names
            .into_iter()
            .filter(succeeds)
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(who(&["runs", "ps"], "ours"), "rita vic gus dev kim");
    assert_eq!(who(&["runs", "ps"], "theirs"), "");
    assert_eq!(who(&["runs", "logs", "ours"], ""), "rita dev");
    assert_eq!(who(&["cluster", "secret", "list"], "spare"), "rita gus dev");
    assert_eq!(who(&["cluster", "secret", "remove", "team/spare"], ""), "");
    assert_eq!(
        who(
            &["cluster", "audit", "--herd", "team"],
            "denied permission to read logs"
        ),
        "aud"
    );
    assert_eq!(who(&["runs", "trigger", "ours"], ""), "dev");
    // A scenario of another herd looks like one that does not exist.
    for command in [["runs", "trigger"], ["replay", "--cluster"]] {
        let answer = |name: &str| {
            let (code, text) = cluster.run_as("dev", root, &[command[0], command[1], name]);
            (code, text.replace(name, "NAME"))
        };
        assert_eq!(answer("theirs"), answer("theirz"), "{command:?}");
    }
    cluster.expect(
        "dev",
        root,
        &["runs", "cancel", "ours"],
        1,
        "that can `cancel:runs` in `dev`, only `developer`",
    );
    cluster.expect("gus", root, &["runs", "cancel", "ours"], 0, "");

    space.replace("features/all.dsl", "out/ours.csv", "out/new.csv");
    cluster.expect("kim", root, &["apply"], 1, "`apply:scenarios`");
    cluster.expect("dev", root, &["apply"], 0, "ours");
    space.replace("herds/team.herd", "\"start:runs\"", "\"run\"");
    cluster.expect("dev", root, &["apply"], 1, "`apply:herd`");
    cluster.expect(
        "dev",
        root,
        &["cluster", "auth", "can-i", "run", "team"],
        1,
        "no: `dev` has no role in the herd `team` that can `cancel:runs`",
    );
    cluster.expect("kim", root, &["apply"], 0, "herd team");
    cluster.expect(
        "dev",
        root,
        &["cluster", "auth", "can-i", "run", "team"],
        0,
        "yes: `dev` has the role `developer`",
    );
    cluster.expect(
        "dev",
        root,
        &["cluster", "auth", "can-i", "cancel", "team"],
        2,
        "expected `cancel:runs`",
    );
}

#[test]
fn the_compiler_names_the_verbs_and_kinds() {
    for (keys, help) in [
        (
            r#"can = ["apply:roles"]"#,
            "write one of `apply:scenarios`, `apply:herd`",
        ),
        (r#"only = ["see:logs"]"#, "write `read:logs`"),
        (r#"can = ["aprove"]"#, "write `approve`"),
        (
            r#"can = ["everything"]"#,
            "write one of `read`, `run`, `approve`, `secrets`, `read:runs`",
        ),
        (
            r#"can = ["run"], only = ["read:runs"]"#,
            "either `can`, which adds to `read`, or `only`",
        ),
    ] {
        let space = two_herds(&format!("some = {{ members = [\"@ada\"], {keys} }}"));
        let done = space.runi(&["check"]).exits(1);
        let text = format!("{}{}", done.stdout, done.stderr);
        assert!(
            text.contains("E0603") && text.contains(help),
            "{keys}: {text}"
        );
    }
}
