//! A cluster that follows a branch.

use super::placement::team;
use super::remote::{PASSWORD, serve, serve_with};
use super::{Cluster, SERVER, TIMEOUT, errors};
use crate::support::{Space, git};
use std::io::Read;
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc;

const FEATURE: &str = "features/all.dsl";

impl Cluster {
    /// Runs a command of the administrator that must end with this code, and print this text.
    #[track_caller]
    pub(super) fn says(&self, root: &Path, arguments: &[&str], code: i32, part: &str) -> String {
        let output = self.run(root, arguments);
        let text = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            errors(&output)
        );
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "{arguments:?}: {} {text}",
            output.status
        );
        text
    }

    fn releases(&self, root: &Path) -> usize {
        self.text(root, &["cluster", "rollback", "--list"])
            .matches("sha256:")
            .count()
    }

    /// Follows the repository of a workspace, and waits until its commit is applied.
    fn follow(&self, space: &Space, options: &[&str]) {
        let root = space.root();
        self.store_secret(root, "team/git");
        let account: &[&str] = if options.contains(&"--as") {
            &[]
        } else {
            &["--as", "one"]
        };
        self.text(
            root,
            &[
                &[
                    "cluster",
                    "gitops",
                    "add",
                    &serve(root),
                    "--secret",
                    "team/git",
                ],
                options,
                account,
            ]
            .concat(),
        );
        self.says(root, &["cluster", "gitops", "sync"], 0, "Applied");
    }
}

#[test]
fn only_good_commits_of_a_branch_are_applied() {
    let space = team(&[("ours", "memory=500MiB"), ("spare", "memory=500MiB")]);
    space.replace(
        FEATURE,
        "out/ours.csv\", contract=Row)",
        "out/ours.csv\", contract=Row)\n  @golden(input=\"golden/in.csv\", output=\"golden/out.csv\")",
    );
    ["golden/in.csv", "golden/out.csv"]
        .iter()
        .for_each(|path| space.write(path, "id\n7\n"));
    let space = space.committed();
    let (root, first) = (space.root(), git(space.root(), &["rev-parse", "HEAD"]));
    let cluster = Cluster::start(root);
    let sync =
        |code: i32, part: &str| cluster.says(root, &["cluster", "gitops", "sync"], code, part);

    follow_beside_a_stalled_remote(&cluster, &space);

    space.replace(
        FEATURE,
        "out/ours.csv\", contract=Row",
        "out/ours.csv\", contract=Missing",
    );
    space.commit("an error");
    sync(1, "features/all.dsl:");
    let metrics = cluster.metrics();
    assert_eq!(
        super::usage::sum(&metrics, &["runi_gitops_state", "state=\"failed\""]),
        1.0
    );
    assert!(
        metrics.contains("runi_gitops_poll_age_seconds{"),
        "{metrics}"
    );
    git(root, &["reset", "-q", "--hard", &first]);
    space.write("golden/out.csv", "id\n8\n");
    space.commit("a test fails");
    sync(1, "1 test failed");
    #[cfg(unix)]
    {
        // The link leads to the rows that the test wants.
        let outside = Space::empty();
        outside.write("rows.csv", "id\n7\n");
        std::fs::remove_file(space.path("golden/out.csv")).unwrap();
        std::os::unix::fs::symlink(outside.path("rows.csv"), space.path("golden/out.csv")).unwrap();
        space.commit("a link");
        sync(1, "golden/out.csv");
    }
    assert!(
        cluster
            .text(root, &["cluster", "gitops", "list"])
            .contains(&format!("failed  {}", &first[..12]))
    );

    git(root, &["reset", "-q", "--hard", &first]);
    space.replace(FEATURE, "Scenario: spare", "Scenario: fresh");
    git(root, &["commit", "-q", "-a", "--amend", "-m", "rewritten"]);
    let head = &git(root, &["rev-parse", "HEAD"])[..12];
    sync(1, &format!("--force {head}`"));
    cluster.says(
        root,
        &["cluster", "gitops", "sync", "--force", &first],
        1,
        head,
    );
    cluster.says(
        root,
        &["cluster", "gitops", "sync", "--force", head],
        1,
        &format!("--remove {head}`: the commit removes `spare`"),
    );
    assert_eq!(cluster.releases(root), 1);
    cluster.says(
        root,
        &["cluster", "gitops", "sync", "--remove", head],
        0,
        head,
    );
    let scenarios = cluster.text(root, &["runs", "ps"]);
    assert!(
        scenarios.contains("fresh") && !scenarios.contains("spare"),
        "{scenarios}"
    );

    let told = [
        cluster.text(root, &["cluster", "audit"]),
        cluster.text(root, &["cluster", "gitops", "list", "--format", "json"]),
    ]
    .concat();
    assert!(
        told.contains(&format!("from the commit {head}")) && !told.contains(PASSWORD),
        "{told}"
    );
    cluster.text(root, &["cluster", "secret", "remove", "team/git"]);
    sync(4, "the repository's secret was removed");

    check_unsafe_settings_are_rejected(&cluster, root);
}

fn follow_beside_a_stalled_remote(cluster: &Cluster, space: &Space) {
    let root = space.root();

    // This server never answers, and everything below happens meanwhile.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.text(
        root,
        &[
            "cluster",
            "gitops",
            "add",
            "--as=one",
            &format!("http://{}/a.git", silent.local_addr().unwrap()),
            "--workspace",
            "silent",
        ],
    );
    let (mut waiting, _) = silent.accept().unwrap();
    cluster.follow(space, &["--every", "1h"]);
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.matches("succeeded").count() == 2
    });
    cluster.text(
        root,
        &["cluster", "gitops", "remove", "--workspace", "silent"],
    );
    // The connection ends with git.
    let _ = waiting.read_to_end(&mut Vec::new());
}

fn check_unsafe_settings_are_rejected(cluster: &Cluster, root: &Path) {
    for (url, option, part) in [
        (
            "ext::sh -c id",
            "--branch=main",
            "expected a repository URL",
        ),
        (
            "--upload-pack=id",
            "--branch=main",
            "expected a repository URL",
        ),
        (
            root.to_str().unwrap(),
            "--branch=main",
            "expected a repository URL",
        ),
        ("file:///etc", "--branch=main", "expected a repository URL"),
        (
            "http://example.com/a.git",
            "--branch=main",
            "expected a repository URL",
        ),
        (
            "https://ada:hunter2@example.com/a.git",
            "--branch=main",
            "must not contain credentials",
        ),
        (
            "https://example.com\\@localhost/a.git",
            "--branch=main",
            "write the URL as",
        ),
        (
            "https://example.com/a.git",
            "--branch=--upload-pack=id",
            "not a valid branch name",
        ),
        (
            "https://example.com/a.git",
            "--subdirectory=../other",
            "not a directory in the repository",
        ),
        (
            "https://example.com/a.git",
            "--secret=hunter2",
            "no secret with this name",
        ),
    ] {
        assert!(
            !cluster
                .says(
                    root,
                    &[
                        "cluster",
                        "gitops",
                        "add",
                        "--as=one",
                        "--workspace",
                        "other",
                        option,
                        "--",
                        url
                    ],
                    2,
                    part
                )
                .contains(PASSWORD)
        );
    }
}

#[test]
fn a_branch_has_the_permissions_of_its_account_and_waits_for_approvals() {
    let space = team(&[("ours", "memory=500MiB")]);
    // Git says that `a@example.com` writes the commits.
    let roles = "bot = { members = [\"@bot\"], can = [\"apply:scenarios\"] }\nowner = { members = [\"@a\", \"@bob\"], can = [\"approve\"] }";
    space.write(
        "herds/team.herd",
        format!("name = \"team\"\n[approvals]\nrequired = 1\n[roles]\n{roles}\n"),
    );
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @version(1.0.0)\n  id  int64\n  name  string\n",
    );
    let space = space.committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    ["bot", "a", "bob", "eve"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    cluster.expect(
        "bob",
        root,
        &[
            "cluster",
            "gitops",
            "add",
            "--as=one",
            "https://example.com/a.git",
        ],
        1,
        "only administrators",
    );
    cluster.follow(&space, &["--as", "bot", "--every", "1h"]);
    assert!(
        !cluster
            .run_as("eve", root, &["cluster", "gitops", "list"])
            .1
            .contains("team")
    );
    cluster.expect(
        "eve",
        root,
        &["cluster", "gitops", "sync"],
        2,
        "does not follow a branch",
    );

    check_commits_cannot_bypass_the_policy(&cluster, &space);

    space.replace(FEATURE, "out/ours.csv", "out/new.csv");
    let head = space.commit("another output");
    let id = super::approvals::id(&cluster.says(
        root,
        &["cluster", "gitops", "sync"],
        1,
        "the herd `team` has 0 of 1",
    ));
    cluster.expect(
        "a",
        root,
        &["cluster", "approve", &id],
        1,
        "another account must approve it",
    );
    cluster.expect("bob", root, &["cluster", "approve", &id], 0, &head);
    cluster.wait_for(root, &["cluster", "gitops", "list"], |text| {
        text.contains(&format!("applied  {}", &head[..12]))
    });
    assert_eq!(cluster.releases(root), 2);
    let evidence = cluster.says(
        root,
        &[
            "cluster",
            "evidence",
            "--framework",
            "soc2",
            "--format",
            "json",
        ],
        0,
        "the branch, as bot",
    );
    assert!(
        evidence.contains(&format!("\"{head} of http://")),
        "{evidence}"
    );

    check_approvals_after_a_rollback(&cluster, &space);
}

fn check_commits_cannot_bypass_the_policy(cluster: &Cluster, space: &Space) {
    let root = space.root();

    // This commit has an empty plan, and its policy counts nevertheless.
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"team\"\n[policy]\nrequire = [\"changes\"]\n",
    );
    space.write("CODEOWNERS", "* @bob\n");
    space.commit("a policy");
    cluster.says(root, &["cluster", "gitops", "sync"], 0, "Applied");
    space.replace("herds/team.herd", "required = 1", "required = 0");
    space.commit("no approvals");
    cluster.says(
        root,
        &["cluster", "gitops", "sync"],
        1,
        "`bot` has no role in the herd `team` that can `apply:herd`",
    );
    git(root, &["reset", "-q", "--hard", "HEAD~"]);
    space.write("Runi.toml", "[workspace]\nname = \"team\"\n");
    space.replace("contracts/row.contract", "  name  string\n", "");
    space.commit("no policy, and a field less");
    cluster.says(
        root,
        &["cluster", "gitops", "sync"],
        1,
        "a change since the version that runs is denied",
    );
    space.replace(
        "contracts/row.contract",
        "  id ",
        "  @accept(F003, until=2999-01-01, because=\"unused\", by=\"@eve\")\n  id ",
    );
    space.commit("accepted by somebody who is not an owner");
    cluster.says(
        root,
        &["cluster", "gitops", "sync"],
        1,
        "`@eve` does not own",
    );
    git(root, &["reset", "-q", "--hard", "HEAD~2"]);
}

fn check_approvals_after_a_rollback(cluster: &Cluster, space: &Space) {
    let root = space.root();

    // After a rollback, the commit has its author again.
    let rollback =
        || super::approvals::id(&cluster.run_as("bot", root, &["cluster", "rollback"]).1);
    cluster.expect("bob", root, &["cluster", "approve", &rollback()], 0, "");
    cluster.expect("bot", root, &["cluster", "rollback"], 0, "");
    let id =
        super::approvals::id(&cluster.says(root, &["cluster", "gitops", "sync"], 1, "has 0 of 1"));
    cluster.expect(
        "a",
        root,
        &["cluster", "approve", &id],
        1,
        "another account must approve it",
    );

    // The branch and its account do not replace each other's proposals.
    space.replace(FEATURE, "out/new.csv", "out/newer.csv");
    git(
        root,
        &[
            "commit",
            "-q",
            "-a",
            "-m",
            "from GitHub",
            "--author",
            "Bob <123+bob@users.noreply.github.com>",
        ],
    );
    let own = rollback();
    let id =
        super::approvals::id(&cluster.says(root, &["cluster", "gitops", "sync"], 1, "has 0 of 1"));
    cluster.expect(
        "bob",
        root,
        &["cluster", "approve", &id],
        1,
        "another account must approve it",
    );
    cluster.expect("bob", root, &["cluster", "approve", &own], 0, "has 1 of 1");
}

#[test]
fn a_merge_has_an_author_if_it_has_changes_of_its_own_and_data_is_not_a_herd() {
    let space = team(&[("ours", "memory=500MiB")]);
    let roles = "bot = { members = [\"@bot\"], can = [\"apply:scenarios\"] }\nowner = { members = [\"@bob\", \"@eve\"], can = [\"approve\"] }";
    space.write(
        "herds/team.herd",
        format!("name = \"team\"\n[approvals]\nrequired = 1\n[roles]\n{roles}\n"),
    );
    space.write(
        "contracts/note.contract",
        "Contract: Note\n  note  string\n",
    );
    let notes = "@source(type=csv, path=\"tests/team.herd\", contract=Note, header=false) as notes\n  @sink(type=csv, path=\"out/notes.csv\")";
    space.write(
        "features/notes.dsl",
        format!("Feature: Notes\n\n@herd(team)\nScenario: Notes\n  {notes}\n  @golden(output=\"tests/notes.csv\")\n"),
    );
    space.write("tests/team.herd", "name = 'team'\n");
    space.write("tests/notes.csv", "note\nname = 'team'\n");
    let space = space.committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    ["bot", "bob", "eve"]
        .iter()
        .for_each(|name| cluster.add_account(root, name));
    cluster.follow(&space, &["--as", "bot", "--every", "1h"]);
    for (author, output) in [("bob", "out/ours.csv"), ("eve", "out/new.csv")] {
        git(root, &["checkout", "-q", "-b", author]);
        space.write(&format!("{author}.md"), author);
        space.commit("a note");
        git(root, &["checkout", "-q", "main"]);
        git(root, &["merge", "-q", "--no-ff", "--no-commit", author]);
        space.replace(FEATURE, "out/ours.csv", output);
        git(
            root,
            &[
                "commit",
                "-q",
                "-a",
                "-m",
                "a merge",
                "--author",
                &format!("Somebody <{author}@example.com>"),
            ],
        );
    }
    let id =
        super::approvals::id(&cluster.says(root, &["cluster", "gitops", "sync"], 1, "has 0 of 1"));
    cluster.expect(
        "eve",
        root,
        &["cluster", "approve", &id],
        1,
        "another account must approve it",
    );
    cluster.expect("bob", root, &["cluster", "approve", &id], 0, "has 1 of 1");
}

#[test]
fn a_new_leader_follows_by_itself_and_applies_nothing_twice() {
    let inner = team(&[("ours", "memory=500MiB")]);
    let space = Space::empty();
    for path in [
        "Runi.toml",
        FEATURE,
        "contracts/row.contract",
        "herds/team.herd",
        "data/rows.csv",
    ] {
        space.write(&format!("teams/one/{path}"), inner.bytes(path));
    }
    let (space, root) = (space.committed(), inner.root());
    let mut cluster = Cluster::new();
    cluster.add_three(root);
    cluster.store_secret(root, "team/git");
    cluster.text(
        root,
        &[
            "cluster",
            "gitops",
            "add",
            "--as=one",
            &serve(space.root()),
            "--secret",
            "team/git",
            "--subdirectory",
            "teams/one",
            "--every",
            "1s",
        ],
    );
    cluster.says(root, &["cluster", "gitops", "sync"], 0, "Applied");

    space.replace("teams/one/features/all.dsl", "out/ours.csv", "out/new.csv");
    let head = space.commit("another output");
    let leader = cluster.leader(root);
    cluster.kill(&leader);
    cluster.wait_for_leader(root, &leader);
    cluster.wait_for(root, &["cluster", "gitops", "list"], |text| {
        text.contains(&format!("applied  {}", &head[..12]))
    });
    cluster.says(root, &["cluster", "gitops", "sync"], 0, "Applied");
    assert_eq!(cluster.releases(root), 2);

    cluster.text(root, &["cluster", "rollback"]);
    cluster.wait_for(root, &["cluster", "gitops", "list"], |text| {
        text.contains("another version was applied")
    });
    assert_eq!(cluster.releases(root), 3);
}

#[test]
fn a_rollback_during_a_build_lasts() {
    let space = team(&[("ours", "memory=500MiB")]);
    let root = space.root().to_owned();
    let mut cluster = Cluster::new();
    // The taint keeps the runs from starting.
    cluster.add("one", &root, &[SERVER, &["--taint", "idle"]].concat());
    cluster.text(&root, &["apply"]);
    space.replace(FEATURE, "out/ours.csv", "out/second.csv");
    cluster.text(&root, &["apply"]);
    space.replace(FEATURE, "out/second.csv", "out/third.csv");
    let _space = space.committed();

    // The cluster notes which version runs before it fetches the commit, and the server holds it
    // there.
    let ((arrive, arrived), (release, released)) = (mpsc::channel(), mpsc::channel::<()>());
    let address = serve_with(&root, move || {
        let _ = (arrive.send(()), released.recv());
    });
    cluster.store_secret(&root, "team/git");
    cluster.text(
        &root,
        &[
            "cluster", "gitops", "add", "--as=one", &address, "--secret", "team/git", "--every",
            "1h",
        ],
    );
    arrived.recv_timeout(TIMEOUT).unwrap();
    cluster.text(&root, &["cluster", "rollback"]);
    drop(release);
    cluster.wait_for(&root, &["cluster", "gitops", "list"], |text| {
        text.contains("another version was applied")
    });
    assert_eq!(cluster.releases(&root), 3);
    cluster.says(&root, &["cluster", "catalog"], 0, "out/ours.csv");

    cluster.says(&root, &["cluster", "gitops", "sync"], 0, "Applied");
    cluster.says(&root, &["cluster", "catalog"], 0, "out/third.csv");
}
