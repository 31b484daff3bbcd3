//! Tests of how the repository of a workspace is found.

use crate::git::test_repository::{TestRepository, changed, commit_side, scope};
use runi_diff::git::{GitError, GitHead, GitRepository, GitSide};
use runi_lang::workspace::FileTree;
use std::fs;
use std::path::Path;

fn discover_error(path: &Path) -> GitError {
    GitRepository::discover(path).unwrap_err()
}

#[test]
fn a_directory_outside_of_a_repository_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let error = discover_error(dir.path());
    assert_eq!(error.code().id, "E0901");
    assert!(error.diagnostic().help.unwrap().contains("git init"));
    assert_eq!(
        discover_error(&dir.path().join("nowhere")).code().id,
        "E0901"
    );
}

#[test]
fn a_workspace_in_a_subdirectory_has_only_its_own_files() {
    let repo = TestRepository::new();
    repo.write("shop/eu/Runi.toml", "");
    repo.write("shop/eu/contracts/a.contract", "Contract: A\n");
    repo.write("contracts/b.contract", "Contract: B\n");
    let first = repo.commit("first");
    repo.write("shop/eu/contracts/a.contract", "Contract: A2\n");
    repo.write("contracts/b.contract", "Contract: B2\n");
    let workspace = GitRepository::discover(&repo.path("shop/eu")).unwrap();
    assert_eq!(workspace.prefix(), "shop/eu");
    let base = commit_side(&workspace, &first);
    assert_eq!(
        changed(&workspace, &base, &GitSide::WorkingCopy).unwrap(),
        ["M contracts/a.contract"]
    );
    repo.commit("second");
    assert_eq!(
        changed(&workspace, &base, &commit_side(&workspace, "HEAD")).unwrap(),
        ["M contracts/a.contract"]
    );
    assert_eq!(
        changed(&workspace, &base, &GitSide::Index).unwrap(),
        ["M contracts/a.contract"]
    );
}

#[test]
fn all_files_are_new_if_the_old_commit_has_no_workspace() {
    let repo = TestRepository::new();
    repo.write("notes.md", "");
    let first = repo.commit("first");
    repo.write("shop/Runi.toml", "");
    repo.write("shop/contracts/a.contract", "Contract: A\n");
    repo.commit("second");
    let workspace = GitRepository::discover(&repo.path("shop")).unwrap();
    let base = commit_side(&workspace, &first);
    assert_eq!(
        changed(&workspace, &base, &commit_side(&workspace, "HEAD")).unwrap(),
        ["A Runi.toml", "A contracts/a.contract"]
    );
    let GitSide::Commit(commit) = base else {
        panic!("a commit")
    };
    assert!(workspace.tree(&commit).unwrap().stat("Runi.toml").is_none());
}

#[test]
#[cfg(unix)]
fn a_workspace_can_be_opened_through_a_symbolic_link() {
    let repo = TestRepository::with_files(&[("sub/Runi.toml", "")]);
    let elsewhere = tempfile::tempdir().unwrap();
    let link = elsewhere.path().join("link");
    std::os::unix::fs::symlink(repo.path("sub"), &link).unwrap();
    assert_eq!(GitRepository::discover(&link).unwrap().prefix(), "sub");
}

#[test]
fn a_bare_repository_has_commits_but_no_working_copy() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    repo.git(&["clone", "--quiet", "--bare", ".", "bare.git"]);
    let bare = GitRepository::discover(&repo.path("bare.git")).unwrap();
    assert!(bare.is_bare());
    let head = commit_side(&bare, "main");
    assert_eq!(changed(&bare, &head, &head).unwrap(), Vec::<String>::new());
    for side in [GitSide::WorkingCopy, GitSide::Index] {
        assert_eq!(changed(&bare, &head, &side).unwrap_err().code().id, "E0903");
    }
    assert_eq!(
        discover_error(&repo.path("bare.git/refs")).code().id,
        "E0903"
    );
    assert_eq!(discover_error(&repo.path(".git/refs")).code().id, "E0903");
}

#[test]
fn a_linked_worktree_has_its_own_head_and_index() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    repo.git(&["worktree", "add", "--quiet", "-b", "other", "linked"]);
    fs::write(repo.path("linked/contracts/a.contract"), "Contract: B\n").unwrap();
    let linked = GitRepository::discover(&repo.path("linked")).unwrap();
    assert_eq!(linked.prefix(), "");
    let GitHead::Branch { name, .. } = linked.head().unwrap() else {
        panic!("a branch")
    };
    assert_eq!(name, "other");
    assert_eq!(
        changed(
            &linked,
            &commit_side(&linked, "main"),
            &GitSide::WorkingCopy
        )
        .unwrap(),
        ["M contracts/a.contract"]
    );
    assert_eq!(
        changed(&linked, &commit_side(&linked, "main"), &GitSide::Index).unwrap(),
        Vec::<String>::new()
    );
}

#[test]
fn a_submodule_is_a_separate_repository() {
    let inner = TestRepository::with_files(&[("contracts/inner.contract", "Contract: Inner\n")]);
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    let first = repo.git(&["rev-parse", "HEAD"]);
    repo.git(&[
        "submodule",
        "--quiet",
        "add",
        inner.top().to_str().unwrap(),
        "contracts/inner",
    ]);
    repo.commit("second");
    let outer = repo.open();
    assert!(
        repo.path("contracts/inner/contracts/inner.contract")
            .exists()
    );
    for side in [
        commit_side(&outer, "HEAD"),
        GitSide::Index,
        GitSide::WorkingCopy,
    ] {
        assert_eq!(
            changed(&outer, &commit_side(&outer, &first), &side).unwrap(),
            Vec::<String>::new()
        );
    }
    let tree = outer.tree(&outer.head_commit().unwrap()).unwrap();
    assert_eq!(tree.list(&scope()).unwrap().len(), 1);
    assert_eq!(tree.skipped()[0].path, "contracts/inner");
    assert!(
        tree.read("contracts/inner/contracts/inner.contract")
            .is_err()
    );
    let submodule = GitRepository::discover(&repo.path("contracts/inner")).unwrap();
    assert_eq!(submodule.prefix(), "");
    assert_eq!(
        submodule.head_commit().unwrap().id.to_string(),
        inner.git(&["rev-parse", "HEAD"])
    );
}

#[test]
#[cfg(unix)]
fn a_repository_of_another_user_is_not_trusted() {
    let repo = TestRepository::with_files(&[]);
    let chown = test_support::as_root("chown")
        .arg("54321")
        .arg(repo.path(".git"))
        .output();
    if !chown.is_ok_and(|output| output.status.success()) {
        return test_support::skip("only root can change the owner of a directory");
    }

    let error = discover_error(repo.top());
    assert_eq!(error.code().id, "E0902");
    assert!(error.help().contains("safe.directory"), "{}", error.help());
}

#[test]
fn an_invalid_git_configuration_is_reported() {
    let repo = TestRepository::with_files(&[]);
    fs::write(
        repo.path(".git/config"),
        "[core\nrepositoryformatversion = 0\n",
    )
    .unwrap();
    let error = discover_error(repo.top());
    assert_eq!(error.code().id, "E0914", "{error}");
}

#[test]
fn head_is_a_branch_a_commit_or_unborn() {
    let repo = TestRepository::new();
    repo.write("Runi.toml", "");
    let unborn = repo.open();
    assert_eq!(
        unborn.head().unwrap(),
        GitHead::Unborn {
            branch: "main".to_owned()
        }
    );
    assert_eq!(unborn.head_commit().unwrap_err().code().id, "E0904");
    assert_eq!(unborn.resolve("HEAD").unwrap_err().code().id, "E0904");
    assert_eq!(unborn.resolve("HEAD~1").unwrap_err().code().id, "E0904");
    assert_eq!(unborn.default_branch().unwrap_err().code().id, "E0904");
    let first = repo.commit("first");
    let repository = repo.open();
    let GitHead::Branch { name, commit } = repository.head().unwrap() else {
        panic!("a branch")
    };
    assert_eq!(
        (name.as_str(), commit.id.to_string(), commit.author.as_str()),
        ("main", first.clone(), "Ada")
    );
    assert_eq!(
        (commit.summary.as_str(), commit.seconds, commit.offset),
        ("first", 1_750_000_060, 7_200)
    );
    repo.git(&["checkout", "--quiet", "--detach"]);
    let GitHead::Detached(commit) = repo.open().head().unwrap() else {
        panic!("detached")
    };
    assert_eq!(commit.id.to_string(), first);
}
