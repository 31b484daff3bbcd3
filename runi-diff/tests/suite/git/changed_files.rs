//! Tests of the differences between commits, the index and the working copy.

use crate::git::test_repository::{TestRepository, changed, commit_side, scope};
use runi_diff::git::{GitRepository, GitSide};
use runi_lang::workspace::WorkspaceManifest;
use runi_lang::workspace::files::WorkspaceScope;
use std::fs;

const NOTHING: [&str; 0] = [];

/// The changes in the working copy since `HEAD`.
fn working_copy(repo: &TestRepository) -> Vec<String> {
    let repository = repo.open();
    changed(
        &repository,
        &commit_side(&repository, "HEAD"),
        &GitSide::WorkingCopy,
    )
    .unwrap()
}

/// The changes in the index since `HEAD`.
fn staged(repository: &GitRepository) -> Vec<String> {
    changed(
        repository,
        &commit_side(repository, "HEAD"),
        &GitSide::Index,
    )
    .unwrap()
}

#[test]
fn added_changed_and_removed_files_are_listed() {
    let repo = TestRepository::with_files(&[
        ("contracts/a.contract", "Contract: A\n"),
        ("contracts/deep/b.contract", "Contract: B\n"),
        ("features/f.dsl", "Feature: F\n"),
        ("contracts/notes.md", "x"),
        ("src/x.contract", "Contract: X\n"),
    ]);
    assert_eq!(working_copy(&repo), NOTHING);
    repo.write("contracts/a.contract", "Contract: A2\n");
    repo.remove("contracts/deep/b.contract");
    repo.write("contracts/new.contract", "Contract: New\n");
    repo.write("contracts/notes.md", "y");
    repo.write("src/x.contract", "Contract: X2\n");
    repo.write("Runi.toml", "[workspace]\nname = \"x\"\n");
    let all = [
        "M Runi.toml",
        "M contracts/a.contract",
        "D contracts/deep/b.contract",
        "A contracts/new.contract",
    ];
    assert_eq!(working_copy(&repo), all);
    let repository = repo.open();
    assert_eq!(staged(&repository), NOTHING);
    repo.git(&["add", "contracts/a.contract"]);
    assert_eq!(staged(&repo.open()), ["M contracts/a.contract"]);
    let base = commit_side(&repository, "HEAD");
    repo.commit("second");
    assert_eq!(
        changed(&repository, &base, &commit_side(&repository, "HEAD")).unwrap(),
        all
    );
    assert_eq!(
        changed(&repository, &GitSide::Index, &GitSide::WorkingCopy).unwrap(),
        NOTHING
    );
    let backwards = [
        "M Runi.toml",
        "M contracts/a.contract",
        "A contracts/deep/b.contract",
        "D contracts/new.contract",
    ];
    assert_eq!(
        changed(&repository, &GitSide::WorkingCopy, &base).unwrap(),
        backwards
    );
}

#[test]
fn a_file_on_disk_has_the_blob_id_that_git_would_give_it() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    repo.write("contracts/a.contract", "Contract: Another\n");
    let repository = repo.open();
    let scope = scope();
    let found = repository
        .changed_files(
            &commit_side(&repository, "HEAD"),
            &GitSide::WorkingCopy,
            [&scope, &scope],
        )
        .unwrap();
    assert_eq!(
        found[0].before.unwrap().to_string(),
        repo.git(&["rev-parse", "HEAD:contracts/a.contract"])
    );
    assert_eq!(
        found[0].after.unwrap().to_string(),
        repo.git(&["hash-object", "contracts/a.contract"])
    );
    assert_eq!(found.len(), 1);
}

#[test]
fn a_change_within_a_second_of_the_commit_is_found() {
    // The file keeps its size and its time in seconds, so it must be read.
    for _ in 0..5 {
        let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
        repo.write("contracts/a.contract", "Contract: B\n");
        assert_eq!(working_copy(&repo), ["M contracts/a.contract"]);
    }
}

#[test]
#[cfg(unix)]
fn an_unchanged_file_is_not_read() {
    use std::os::unix::fs::MetadataExt;
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    let file = repo.path("contracts/a.contract");
    let long_ago = std::time::SystemTime::now() - std::time::Duration::from_secs(3_600);
    fs::File::options()
        .write(true)
        .open(&file)
        .unwrap()
        .set_modified(long_ago)
        .unwrap();
    repo.git(&["update-index", "--refresh"]);
    // The first read after a change updates the access time, even with the mount option `relatime`.
    let before = fs::metadata(&file).unwrap();
    assert_eq!(working_copy(&repo), NOTHING);
    let after = fs::metadata(&file).unwrap();
    assert_eq!(
        (before.atime(), before.atime_nsec()),
        (after.atime(), after.atime_nsec())
    );
    // A file with a new modification time is read, and has the same content.
    fs::File::options()
        .write(true)
        .open(&file)
        .unwrap()
        .set_modified(long_ago - std::time::Duration::from_secs(9))
        .unwrap();
    assert_eq!(working_copy(&repo), NOTHING);
}

#[test]
fn ignored_files_belong_to_no_side() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    repo.write("contracts/.gitignore", "draft*\n!draft-kept.contract\n");
    repo.write("contracts/draft.contract", "Contract: Draft\n");
    repo.write("contracts/draft-kept.contract", "Contract: Kept\n");
    repo.write("contracts/.hidden.contract", "Contract: Hidden\n");
    repo.write("contracts/drafts/x.contract", "Contract: X\n");
    assert_eq!(working_copy(&repo), ["A contracts/draft-kept.contract"]);
    // The compiler does not read ignored files, even if they are committed.
    repo.git(&["add", "--force", "contracts"]);
    repo.commit("forced");
    assert_eq!(working_copy(&repo), NOTHING);
    let repository = repo.open();
    assert_eq!(
        changed(
            &repository,
            &commit_side(&repository, "HEAD~1"),
            &commit_side(&repository, "HEAD")
        )
        .unwrap(),
        ["A contracts/draft-kept.contract"]
    );
    // The same applies to the rules in `.git/info/exclude`.
    repo.write(".git/info/exclude", "draft-kept.contract\n");
    assert_eq!(working_copy(&repo), NOTHING);
    repo.remove(".git/info/exclude");
    // Different ignore rules change which files belong to the workspace.
    repo.write("contracts/.gitignore", "a.contract\n");
    repo.commit("other rules");
    let all = [
        "D contracts/a.contract",
        "A contracts/draft.contract",
        "A contracts/drafts/x.contract",
    ];
    assert_eq!(
        changed(
            &repository,
            &commit_side(&repository, "HEAD~1"),
            &commit_side(&repository, "HEAD")
        )
        .unwrap(),
        all
    );
    assert_eq!(working_copy(&repo), NOTHING);
}

#[test]
fn different_line_endings_are_not_a_change() {
    let repo =
        TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n\n  id  int64\n")]);
    repo.write("contracts/a.contract", "Contract: A\r\n\r\n  id  int64\r\n");
    assert_eq!(working_copy(&repo), NOTHING);
    repo.write("contracts/a.contract", "Contract: A\r\n\r\n  id  int32\r\n");
    assert_eq!(working_copy(&repo), ["M contracts/a.contract"]);
}

#[test]
fn a_file_can_be_renamed_by_case_alone() {
    let repo = TestRepository::with_files(&[("contracts/trade.contract", "Contract: Trade\n")]);
    repo.git(&[
        "mv",
        "--force",
        "contracts/trade.contract",
        "contracts/Trade.contract",
    ]);
    let repository = repo.open();
    let both = ["A contracts/Trade.contract", "D contracts/trade.contract"];
    assert_eq!(staged(&repository), both);
    assert_eq!(working_copy(&repo), both);
    let scope = scope();
    let found = repository
        .changed_files(
            &commit_side(&repository, "HEAD"),
            &GitSide::Index,
            [&scope, &scope],
        )
        .unwrap();
    assert_eq!(found[0].after, found[1].before);
}

#[test]
fn unmerged_files_have_no_staged_version() {
    let repo = TestRepository::with_files(&[
        ("contracts/a.contract", "Contract: A\n"),
        ("notes.md", "1\n"),
    ]);
    repo.git(&["checkout", "--quiet", "-b", "other"]);
    repo.write("contracts/a.contract", "Contract: Other\n");
    repo.write("notes.md", "2\n");
    repo.commit("other");
    repo.git(&["checkout", "--quiet", "main"]);
    repo.write("contracts/a.contract", "Contract: Main\n");
    repo.write("notes.md", "3\n");
    repo.commit("main");
    assert!(!repo.try_git(&["merge", "other"]).status.success());
    let repository = repo.open();
    let error = changed(
        &repository,
        &commit_side(&repository, "HEAD"),
        &GitSide::Index,
    )
    .unwrap_err();
    assert_eq!(error.code().id, "E0911");
    assert_eq!(
        error.to_string(),
        "one file in the index is unmerged: `contracts/a.contract`"
    );
    assert!(repository.index_tree().is_err());
    // The working copy contains the file with conflict markers.
    assert_eq!(working_copy(&repo), ["M contracts/a.contract"]);
    // A conflict in a file outside of the workspace does not matter.
    repo.write("contracts/a.contract", "Contract: Both\n");
    repo.git(&["add", "contracts/a.contract"]);
    assert_eq!(staged(&repo.open()), ["M contracts/a.contract"]);
}

#[test]
fn files_with_intent_to_add_are_not_staged() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    repo.write("contracts/b.contract", "Contract: B\n");
    repo.git(&["add", "--intent-to-add", "contracts/b.contract"]);
    assert_eq!(staged(&repo.open()), NOTHING);
    assert_eq!(working_copy(&repo), ["A contracts/b.contract"]);
    let unborn = TestRepository::new();
    unborn.write("contracts/a.contract", "Contract: A\n");
    let repository = unborn.open();
    assert_eq!(
        changed(&repository, &GitSide::Index, &GitSide::WorkingCopy).unwrap(),
        ["A contracts/a.contract"]
    );
}

#[test]
fn files_outside_of_a_sparse_checkout_do_not_count_as_removed() {
    let repo = TestRepository::with_files(&[
        ("contracts/eu/a.contract", "Contract: A\n"),
        ("contracts/us/b.contract", "Contract: B\n"),
    ]);
    for sparse_index in ["false", "true"] {
        repo.git(&["config", "index.sparse", sparse_index]);
        repo.git(&["sparse-checkout", "set", "--cone", "contracts/eu"]);
        assert!(!repo.path("contracts/us/b.contract").exists());
        assert_eq!(staged(&repo.open()), NOTHING, "{sparse_index}");
        if sparse_index == "false" {
            assert_eq!(working_copy(&repo), NOTHING);
        }
    }
}

#[test]
fn each_side_has_its_own_scope() {
    let repo = TestRepository::with_files(&[
        ("contracts/a.contract", "Contract: A\n"),
        ("schemas/b.contract", "Contract: B\n"),
    ]);
    let repository = repo.open();
    let head = commit_side(&repository, "HEAD");
    let other = WorkspaceScope::of(&WorkspaceManifest {
        contracts: vec!["schemas".to_owned()],
        ..WorkspaceManifest::default()
    });
    let found = repository
        .changed_files(&head, &head, [&scope(), &other])
        .unwrap();
    let paths: Vec<(&str, bool, bool)> = found
        .iter()
        .map(|file| (&*file.path, file.before.is_some(), file.after.is_some()))
        .collect();
    assert_eq!(
        paths,
        [
            ("contracts/a.contract", true, false),
            ("schemas/b.contract", false, true)
        ]
    );
    let found = repository
        .changed_files(
            &GitSide::WorkingCopy,
            &GitSide::WorkingCopy,
            [&scope(), &other],
        )
        .unwrap();
    assert_eq!(found.len(), 2);
}
