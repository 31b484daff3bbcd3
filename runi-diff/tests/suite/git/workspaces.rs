//! Tests of how the workspaces of a repository are found, in commits, the index and the working
//! copy.

use crate::git::test_repository::{TestRepository, commit_side};
use runi_diff::git::{GitRepository, GitSide, GitTree};
use runi_lang::workspace::FileTree;
use std::collections::BTreeSet;
use std::fs;

fn head_tree(repository: &GitRepository) -> GitTree {
    let GitSide::Commit(commit) = commit_side(repository, "HEAD") else {
        panic!("a commit")
    };
    repository.tree(&commit).unwrap()
}

fn set(directories: &[&str]) -> BTreeSet<String> {
    directories
        .iter()
        .map(|directory| (*directory).to_owned())
        .collect()
}

#[test]
fn workspaces_are_directories_with_a_manifest() {
    let repo = TestRepository::with_files(&[
        ("teams/a/Runi.toml", ""),
        ("teams/a/deep/er/Runi.toml", ""),
        ("teams/b/runi.toml", ""),
        ("teams/c/Runi.toml/file", ""),
        ("odd name [x]/Runi.toml", ""),
        (".hidden/Runi.toml", ""),
        ("out/Runi.toml", ""),
        ("some/Runi.toml", ""),
        ("some/.gitignore", "Runi.toml\n"),
        (".gitignore", "/out/\n"),
    ]);
    repo.git(&["add", "--force", "out", "some"]);
    #[cfg(unix)]
    {
        use std::os::unix::fs::symlink;
        fs::create_dir_all(repo.path("linked")).unwrap();
        symlink("../Runi.toml", repo.path("linked/Runi.toml")).unwrap();
        symlink("teams", repo.path("all")).unwrap();
        repo.write("back\\slash/Runi.toml", "");
        repo.write("line\nbreak/Runi.toml", "");
    }
    repo.commit("more");
    let found = set(&["", "odd name [x]", "teams/a", "teams/a/deep/er"]);
    for root in ["", "teams/a", "teams/a/deep/er"] {
        let repository = GitRepository::discover(&repo.path(root)).unwrap();
        assert_eq!(repository.top().unwrap(), repo.top());
        for (what, workspaces) in [
            ("the commit", head_tree(&repository).workspaces()),
            ("the index", repository.index_tree().unwrap().workspaces()),
            ("the working copy", repository.workspaces()),
        ] {
            assert_eq!(
                (&workspaces.directories, workspaces.is_partial),
                (&found, false),
                "{what} from `{root}`"
            );
        }
    }
    // The working copy and the commit may have different workspaces.
    repo.write("new/Runi.toml", "");
    fs::remove_dir_all(repo.path("teams")).unwrap();
    let repository = repo.open();
    assert_eq!(
        repository.workspaces().directories,
        set(&["", "new", "odd name [x]"])
    );
    assert_eq!(head_tree(&repository).workspaces().directories, found);
    repo.git(&["add", "new"]);
    assert!(
        repo.open()
            .index_tree()
            .unwrap()
            .workspaces()
            .directories
            .contains("new")
    );
}

#[test]
fn a_tree_gives_access_to_other_workspaces() {
    let repo = TestRepository::with_files(&[
        ("a/Runi.toml", "[workspace]\nname = \"a\"\n"),
        ("b/Runi.toml", "[workspace]\nname = \"b\"\n"),
    ]);
    let repository = GitRepository::discover(&repo.path("a")).unwrap();
    let workspace = head_tree(&repository);
    assert_eq!(
        workspace.read("Runi.toml").unwrap(),
        b"[workspace]\nname = \"a\"\n"
    );
    assert_eq!(
        workspace.other_workspace("b").read("Runi.toml").unwrap(),
        b"[workspace]\nname = \"b\"\n"
    );
    assert!(workspace.other_workspace("c").read("Runi.toml").is_err());
}

#[test]
fn workspaces_of_nested_repositories_are_skipped() {
    let repo = TestRepository::with_files(&[("a/Runi.toml", "")]);
    let inner = TestRepository::with_files(&[("deep/Runi.toml", "")]);
    repo.git(&["clone", "--quiet", inner.top().to_str().unwrap(), "inner"]);
    assert_eq!(repo.open().workspaces().directories, set(&["", "a"]));
    repo.git(&[
        "submodule",
        "--quiet",
        "add",
        inner.top().to_str().unwrap(),
        "module",
    ]);
    repo.commit("a submodule");
    let repository = repo.open();
    assert_eq!(repository.workspaces().directories, set(&["", "a"]));
    assert_eq!(
        head_tree(&repository).workspaces().directories,
        set(&["", "a"])
    );
    assert_eq!(
        repository.index_tree().unwrap().workspaces().directories,
        set(&["", "a"])
    );
}

#[test]
fn a_missing_directory_hides_only_its_own_workspaces() {
    let repo = TestRepository::with_files(&[("a/Runi.toml", ""), ("b/Runi.toml", "[workspace]\n")]);
    let missing = repo.git(&["rev-parse", "HEAD:b"]);
    repo.remove(&format!(".git/objects/{}/{}", &missing[..2], &missing[2..]));
    let workspaces = head_tree(&repo.open()).workspaces();
    assert_eq!(
        (workspaces.directories, workspaces.is_partial),
        (set(&["", "a"]), true)
    );
}

#[test]
fn the_search_for_workspaces_has_limits() {
    let repo = TestRepository::with_files(&[]);
    let deep = vec!["d"; 80].join("/");
    repo.write(&format!("{deep}/Runi.toml"), "");
    repo.commit("deep");
    let repository = repo.open();
    let workspaces = head_tree(&repository).workspaces();
    assert_eq!(
        (workspaces.directories, workspaces.is_partial),
        (set(&[""]), true)
    );
    assert_eq!(repository.workspaces().directories, set(&[""]));

    // A few objects can describe billions of directories.
    let mut id = repo.git_with_input(&["mktree"], b"");
    for _ in 0..8 {
        let entries: String = (0..20)
            .map(|at| format!("040000 tree {id}\td{at:02}\n"))
            .collect();
        id = repo.git_with_input(&["mktree"], entries.as_bytes());
    }
    let commit = repo.git(&["commit-tree", "-m", "many", &id]);
    let GitSide::Commit(commit) = commit_side(&repository, &commit) else {
        panic!("a commit")
    };
    assert!(repository.tree(&commit).unwrap().workspaces().is_partial);
}
