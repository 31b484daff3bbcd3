//! Herds that demand approvals, the plan in a pull request, and the evidence of all this.

use super::Cluster;
use super::tokens::two_herds;
use serde_json::Value;
use std::path::Path;

const ROLES: &str = r#"
owner = { members = ["@olga", "@bob", "@cy"], can = ["approve"] }
developer = { members = ["@dev"], can = ["apply:scenarios"] }
[approvals]
required = 1
"#;

/// The id in a message that asks for approvals.
pub(super) fn id(message: &str) -> String {
    message
        .split("`runi cluster approve ")
        .nth(1)
        .unwrap_or_else(|| panic!("{message}"))[..40]
        .to_owned()
}

#[test]
fn a_change_needs_approval_from_another_account() {
    let space = two_herds(ROLES).committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    ["olga", "bob", "cy", "dev", "ada"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    let propose = |arguments: &[&str]| {
        let (code, text) = cluster.run_as("olga", root, arguments);
        assert!(
            code == 1 && text.contains("the herd `team` has 0 of 1"),
            "{text}"
        );
        id(&text)
    };

    // The rule that counts is not that of the change.
    space.replace("herds/team.herd", "required = 1", "required = 0");
    space.replace("features/all.dsl", "out/ours.csv", "out/new.csv");
    let first = propose(&["apply"]);
    cluster.says(root, &["apply"], 1, &first);
    check_who_may_approve(&cluster, root, &first);

    space.replace("herds/team.herd", "required = 0", "required = 1");
    let second = propose(&["apply"]);
    assert_ne!(first, second);
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve", &second],
        0,
        "herd `team`: changes `ours`",
    );
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve", &second, "--undo"],
        0,
        "has 0 of 1",
    );
    cluster.expect(
        "cy",
        root,
        &["cluster", "approve", &second],
        0,
        "has 1 of 1",
    );
    cluster.text(root, &["cluster", "auth", "remove", "cy"]);
    assert_eq!(propose(&["apply"]), second);

    cluster.says(root, &["ci", "--plan"], 0, "plan: 1 action in dev");
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("~ ours  (changed, herd `team`)")
            && comment.contains("`team` requires 1 approval"),
        "{comment}"
    );

    cluster.expect("bob", root, &["cluster", "approve", &second], 0, "");
    cluster.expect("olga", root, &["apply", "--wait"], 0, "Succeeded");
    cluster.expect("bob", root, &["cluster", "approve"], 0, "0 changes");
    propose(&["cluster", "rollback"]);
    let until = super::overrides::in_seconds(3600);
    let set = [
        "cluster",
        "config",
        "set",
        "ours.memory",
        "600MiB",
        "--until",
        &until,
        "--reason",
        "x\", approved by cy",
    ];
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve", &propose(&set)],
        0,
        "`ours.memory` = `600MiB`",
    );
    cluster.expect("olga", root, &set, 0, "Set");
    cluster.expect(
        "bob",
        root,
        &["cluster", "audit", "--herd", "team"],
        0,
        "of `team` in `dev`, approved by bob",
    );
    let record = format!(
        "approved by bob: `ours.memory` = `600MiB` until {until}, with the reason \"x\\\", approved by cy\""
    );
    cluster.says(root, &["cluster", "audit"], 0, &record);

    check_evidence(&cluster, root, &second);
    let last = propose(&["cluster", "rollback"]);
    cluster.text(root, &["cluster", "auth", "remove", "olga"]);
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve", &last],
        2,
        "no pending change",
    );
    check_who_may_export_evidence(&cluster, root);
}

fn check_evidence(cluster: &Cluster, root: &Path, second: &str) {
    let export = |options: &[&str]| -> Value {
        serde_json::from_str(
            &cluster.text(
                root,
                &[
                    &[
                        "cluster",
                        "evidence",
                        "--framework",
                        "soc2",
                        "--format",
                        "json",
                    ],
                    options,
                ]
                .concat(),
            ),
        )
        .unwrap()
    };
    let rows = |report: &Value, topic: &str| {
        report["exhibits"]
            .as_array()
            .unwrap()
            .iter()
            .find(|exhibit| exhibit["topic"] == topic)
            .unwrap()["rows"]
            .to_string()
    };
    let (all, earlier) = (export(&[]), export(&["--until", "2020-01-01"]));
    for (topic, part) in [
        ("releases", "\"olga\",\"bob for team\""),
        ("releases", "\"claimed: "),
        (
            "approvals",
            &format!("\"bob\",\"approved the change {second}"),
        ),
        ("denials", "another account must approve it"),
        ("tests", "0 passed"),
        ("quality", "\"ours\",\"the run succeeds\",\"2\",\"0\""),
        ("audit", "removed the account `cy`"),
    ] {
        assert!(
            rows(&all, topic).contains(part),
            "{topic}: {}",
            rows(&all, topic)
        );
        assert_eq!(rows(&earlier, topic), "[]");
    }
    assert!(
        rows(&all, "accounts").contains("\"dev\"") && rows(&all, "roles").contains("approve:plans")
    );
    cluster.says(
        root,
        &["cluster", "audit"],
        0,
        all["audit_hash"].as_str().unwrap(),
    );
}

fn check_who_may_export_evidence(cluster: &Cluster, root: &Path) {
    cluster.expect(
        "bob",
        root,
        &["cluster", "evidence", "--framework", "soc2"],
        1,
        "only administrators",
    );
    cluster.expect(
        "dev",
        root,
        &[
            "cluster",
            "evidence",
            "--framework",
            "soc2",
            "--herd",
            "team",
        ],
        1,
        "`read:audit`",
    );
    let (code, own) = cluster.run_as(
        "bob",
        root,
        &[
            "cluster",
            "evidence",
            "--framework",
            "hipaa",
            "--herd",
            "team",
        ],
    );
    assert!(
        code == 0
            && own.contains("ours")
            && !own.contains("theirs")
            && !own
                .split(|c: char| !c.is_alphanumeric())
                .any(|word| word == "ada"),
        "{own}"
    );
}

fn check_who_may_approve(cluster: &Cluster, root: &Path, first: &str) {
    cluster.expect(
        "olga",
        root,
        &["cluster", "approve", first],
        1,
        "another account must approve it",
    );
    cluster.expect(
        "dev",
        root,
        &["cluster", "approve", first],
        1,
        "that can `approve:plans`",
    );
    cluster.expect(
        "ada",
        root,
        &["cluster", "approve", first],
        2,
        "no pending change",
    );
    cluster.expect("ada", root, &["cluster", "approve"], 0, "0 changes");
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve", first],
        0,
        "has 1 of 1 approval, by bob",
    );
}

#[test]
fn each_herd_of_a_change_has_its_own_approvals() {
    let space = two_herds(ROLES);
    space.write(
        "herds/other.herd",
        format!(
            "name = \"other\"\n[roles]\n{}",
            ROLES.replace("required = 1", "required = 2")
        ),
    );
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    ["bob", "cy"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    let narrow = cluster.account("narrow");
    cluster.expect(
        "bob",
        root,
        &[
            "cluster",
            "auth",
            "token",
            "--herd",
            "team",
            "--can",
            "approve:plans",
            "--out",
            narrow.to_str().unwrap(),
        ],
        0,
        "",
    );

    space.replace("features/all.dsl", "@herd(other)", "@herd(team)");
    let id = id(&cluster.says(
        root,
        &["apply"],
        1,
        "the herd `other` has 0 of 2, the herd `team` has 0 of 1",
    ));
    let (code, text) = cluster.run_as("narrow", root, &["cluster", "approve", &id]);
    assert!(code == 0 && !text.contains("`other`"), "{text}");
    for _ in 0..2 {
        cluster.expect(
            "cy",
            root,
            &["cluster", "approve", &id],
            0,
            "moves `theirs` to another herd",
        );
    }
    cluster.says(
        root,
        &["apply"],
        1,
        "approvals: the herd `other` has 1 of 2;",
    );
    cluster.expect("bob", root, &["cluster", "approve", &id], 0, "");
    cluster.says(root, &["apply"], 0, "Started");

    let sink = "@sink(type=csv, path=\"out/ours.csv\"";
    space.replace(
        "features/all.dsl",
        sink,
        &format!("@schedule(\"0 6 * * *\")\n  {sink}"),
    );
    cluster.says(root, &["apply"], 1, "the herd `team` has 0 of 1");
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve"],
        0,
        "changes the schedule of `ours`",
    );
}

#[test]
fn a_pull_request_without_a_cluster_has_its_diff() {
    let space = two_herds(ROLES).committed();
    space.replace("features/all.dsl", "memory=500MiB", "memory=600MiB");
    Cluster::new().says(
        space.root(),
        &["ci", "--plan"],
        0,
        "plan: none, because you have no credentials for a cluster",
    );
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("- diff: 0 denied") && comment.contains("- plan: none"),
        "{comment}"
    );
}

#[test]
fn evidence_for_the_gdpr_has_the_personal_fields() {
    let space = super::trades();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    let text = cluster.text(root, &["cluster", "evidence", "--framework", "gdpr"]);
    let has = |parts: &[&str]| {
        text.lines()
            .any(|line| parts.iter().all(|part| line.contains(part)))
    };
    assert!(
        has(&[".email", "@pii(email)", "the mask `hash`"]) && has(&["quality: "]),
        "{text}"
    );
    assert!(
        has(&["does not say that a control is met"]) && has(&["Runi cannot see its legal basis"]),
        "{text}"
    );
}
