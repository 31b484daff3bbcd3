//! Tests of commits as file trees: they behave like the working copy, and malicious ones are
//! rejected.

use crate::git::test_repository::{TestRepository, changed, commit_side, scope};
use crate::support::{contract, copy, engine, repository_path};
use runi_diff::git::{GitTree, SkipReason};
use runi_lang::workspace::files::FileStat;
use runi_lang::workspace::{FileTree, WorkingCopy, Workspace};
use runi_model::diagnostic::render::concise;
use std::fs;
use std::path::Path;
use std::sync::Arc;

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to)
        } else {
            fs::copy(entry.path(), to).map(|_| ()).unwrap()
        }
    }
}

/// The diagnostics and the pipelines of a workspace, as text.
fn compile(tree: Arc<dyn FileTree>) -> (String, String) {
    let mut workspace = Workspace::with_tree(tree, None).unwrap();
    let report = workspace.check(engine).unwrap();
    let pipelines = workspace.pipelines(&*engine(), &[]).unwrap();
    (
        concise(&report.diagnostics, &report.sources),
        format!("{pipelines:#?}"),
    )
}

fn head(repo: &TestRepository) -> GitTree {
    let repository = repo.open();
    repository.tree(&repository.head_commit().unwrap()).unwrap()
}

#[test]
fn a_commit_compiles_like_the_working_copy() {
    for name in ["flights", "trades"] {
        let repo = TestRepository::new();
        copy_dir(&repository_path("fixtures").join(name), repo.top());
        let _ = fs::remove_dir_all(repo.path(".runi"));
        repo.commit("all");
        let on_disk = compile(Arc::new(WorkingCopy::new(repo.top())));
        assert_eq!(compile(Arc::new(head(&repo))), on_disk, "{name}");
        assert_eq!(
            compile(Arc::new(repo.open().index_tree().unwrap())),
            on_disk,
            "{name}"
        );
        assert!(on_disk.1.contains("Pipeline"), "{name}: {}", on_disk.0);
    }
}

#[test]
fn data_that_is_not_committed_is_not_reported_as_missing() {
    let feature = copy("Copy", "Trade", "data/trades.csv", "out/a.csv");
    let globbed = copy("Globbed", "Trade", "data/*.csv", "out/b.csv");
    let outside = copy("Outside", "Trade", "../elsewhere.csv", "out/c.csv");
    let trade = contract("Trade", "id");
    let repo = TestRepository::with_files(&[
        (".gitignore", "data/\n"),
        ("contracts/t.contract", &trade),
        ("features/a.dsl", &feature),
        ("features/b.dsl", &globbed),
        ("features/c.dsl", &outside),
    ]);
    let (diagnostics, _) = compile(Arc::new(head(&repo)));
    assert_eq!(diagnostics.lines().count(), 1, "{diagnostics}");
    assert!(
        diagnostics.contains("features/c.dsl") && diagnostics.contains("E0615"),
        "{diagnostics}"
    );
}

#[test]
fn a_tree_returns_the_same_metadata_as_the_disk() {
    let repo = TestRepository::with_files(&[
        ("data/in/a.csv", "1,2\n"),
        ("data/b.csv", ""),
        ("features/f.dsl", "Feature: F\n"),
    ]);
    let (tree, disk) = (head(&repo), WorkingCopy::new(repo.top()));
    for dir in [
        "data",
        "data/in",
        "data/",
        "features",
        "nowhere",
        "data/b.csv",
    ] {
        assert_eq!(tree.names(dir), disk.names(dir), "{dir}");
    }
    for path in [
        "data",
        "data/in/a.csv",
        "data/b.csv",
        "nowhere",
        "data/b.csv/x",
        "features/f.dsl",
        "Runi.lock",
    ] {
        let size = |stat: Option<FileStat>| {
            stat.map(|stat| (stat.is_dir, if stat.is_dir { 0 } else { stat.size }))
        };
        assert_eq!(size(tree.stat(path)), size(disk.stat(path)), "{path}");
    }
    assert_eq!(tree.read("data/in/a.csv").unwrap(), b"1,2\n");
    for path in [
        "../etc/passwd",
        "data/../Runi.toml",
        "/etc/passwd",
        "data",
        "nowhere",
    ] {
        assert!(tree.read(path).is_err(), "{path}");
    }
    assert!(tree.disk_root().is_none() && tree.is_partial());
}

/// A repository with these entries in `contracts/`: mode, name and content. Git itself would not
/// create some of them.
fn with_raw_entries(entries: &[(&str, &[u8], &[u8])]) -> TestRepository {
    let repo = TestRepository::with_files(&[]);
    let mut raw = Vec::new();
    for (mode, name, content) in entries {
        let id = if *mode == "160000" {
            "1".repeat(40)
        } else {
            repo.git_with_input(&["hash-object", "-w", "--stdin"], content)
        };
        raw.extend_from_slice(format!("{mode} ").as_bytes());
        raw.extend_from_slice(name);
        raw.push(0);
        raw.extend(hex::decode(&id[..40]).unwrap());
    }
    let contracts = repo.git_with_input(
        &["hash-object", "-w", "-t", "tree", "--literally", "--stdin"],
        &raw,
    );
    let manifest = repo.git(&["rev-parse", "HEAD:Runi.toml"]);
    let top = repo.git_with_input(
        &["mktree"],
        format!("100644 blob {manifest}\tRuni.toml\n040000 tree {contracts}\tcontracts\n")
            .as_bytes(),
    );
    let commit = repo.git(&["commit-tree", &top, "-p", "HEAD", "-m", "hostile"]);
    repo.git(&["update-ref", "refs/heads/main", &commit]);
    repo
}

#[test]
fn invalid_names_links_and_submodules_are_skipped_and_reported() {
    let text = b"Contract: X\n";
    let repo = with_raw_entries(&[
        ("100644", b"..", text),
        ("100644", b"..\\up.contract", text),
        ("100644", b"a\x1b[31m.contract", text),
        ("100644", b"b\xff.contract", text),
        ("100644", b"c/../../d.contract", text),
        ("100644", b"good.contract", text),
        ("120000", b"link.contract", b"/etc/passwd"),
        ("120000", b"out", b"../../.."),
        ("160000", b"sub", b""),
    ]);
    let tree = head(&repo);
    let listed: Vec<String> = tree
        .list(&scope())
        .unwrap()
        .iter()
        .map(|entry| entry.path.to_string())
        .collect();
    assert_eq!(listed, ["contracts/good.contract"]);
    let skipped: Vec<(String, SkipReason)> = tree
        .skipped()
        .into_iter()
        .map(|entry| (entry.path, entry.reason))
        .collect();
    let expected = [
        ("contracts/..\\\\up.contract", SkipReason::Name),
        ("contracts/a\\u{1b}[31m.contract", SkipReason::Name),
        ("contracts/b\u{fffd}.contract", SkipReason::Name),
        ("contracts/c/../../d.contract", SkipReason::Name),
        ("contracts/link.contract", SkipReason::Link),
        ("contracts/sub", SkipReason::Submodule),
    ];
    let readable = |path: &str| path.replace("\\u{fffd}", "\u{fffd}");
    assert_eq!(
        skipped
            .iter()
            .map(|(path, reason)| (readable(path), *reason))
            .collect::<Vec<_>>(),
        expected.map(|(path, reason)| (path.to_owned(), reason))
    );
    assert!(
        tree.skipped()
            .iter()
            .all(|entry| entry.diagnostic().code == "W0915")
    );
    for path in [
        "contracts/link.contract",
        "contracts/out/etc/passwd",
        "contracts/..",
        "contracts/sub/x",
    ] {
        assert!(
            tree.read(path).is_err() && tree.stat(path).is_none_or(|stat| stat.is_dir),
            "{path}"
        );
    }
    let repository = repo.open();
    assert_eq!(
        changed(
            &repository,
            &commit_side(&repository, "HEAD~1"),
            &commit_side(&repository, "HEAD")
        )
        .unwrap(),
        ["A contracts/good.contract"]
    );
    let (diagnostics, _) = compile(Arc::new(head(&repo)));
    assert!(
        diagnostics.contains(
            "contracts/link.contract: warning[W0915] `contracts/link.contract` is not read"
        ),
        "{diagnostics}"
    );
}

#[test]
fn a_directory_with_duplicate_names_is_rejected() {
    let repo = with_raw_entries(&[
        ("100644", b"a.contract", b"Contract: A\n"),
        ("100644", b"a.contract", b"Contract: B\n"),
    ]);
    let repository = repo.open();
    let error = changed(
        &repository,
        &commit_side(&repository, "HEAD~1"),
        &commit_side(&repository, "HEAD"),
    )
    .unwrap_err();
    assert_eq!(error.code().id, "E0913");
    assert!(head(&repo).list(&scope()).is_err());
}

#[test]
fn large_blobs_and_lfs_pointers_are_not_read() {
    let repo = TestRepository::with_files(&[]);
    repo.write(
        "contracts/huge.contract",
        vec![b'x'; runi_lang::syntax::MAX_BYTES + 1],
    );
    repo.write(
        "contracts/lfs.contract",
        "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 12\n",
    );
    repo.commit("huge");
    let tree = head(&repo);
    assert_eq!(
        tree.read("contracts/huge.contract").unwrap_err().kind(),
        std::io::ErrorKind::FileTooLarge
    );
    assert!(
        tree.read("contracts/lfs.contract")
            .unwrap_err()
            .to_string()
            .contains("LFS")
    );
    let (diagnostics, _) = compile(Arc::new(head(&repo)));
    assert!(
        diagnostics.contains("contracts/huge.contract") && diagnostics.contains("E0003"),
        "{diagnostics}"
    );
    assert!(
        diagnostics.contains("contracts/lfs.contract") && diagnostics.contains("E0610"),
        "{diagnostics}"
    );
}

#[test]
fn a_commit_compares_file_contents_by_blob_id() {
    const POINTER: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 12\n";
    for format in ["--object-format=sha1", "--object-format=sha256"] {
        let repo =
            TestRepository::from_git(&["init", "--quiet", format, "--initial-branch=main", "."]);
        repo.write("Runi.toml", "");
        repo.write("contracts/a.contract", "Contract: A\n");
        repo.write("contracts/lfs.contract", POINTER);
        repo.commit("first");
        let tree = head(&repo);
        assert_eq!(
            tree.paths(&scope()).unwrap(),
            ["contracts/a.contract", "contracts/lfs.contract"].map(Arc::from)
        );
        for (path, text, expected) in [
            ("contracts/a.contract", "Contract: A\n", true),
            ("contracts/a.contract", "Contract: B\n", false),
            ("contracts/a.contract", "Contract: A\r\n", false),
            ("contracts/b.contract", "Contract: A\n", false),
            ("contracts/lfs.contract", POINTER, false),
            ("contracts", "", false),
        ] {
            assert_eq!(
                tree.has_content(path, text.as_bytes()),
                expected,
                "{format} {path} {text:?}"
            );
        }
    }
}

#[test]
fn a_tree_that_describes_billions_of_files_is_an_error() {
    let repo = TestRepository::with_files(&[]);
    let blob = repo.git_with_input(&["hash-object", "-w", "--stdin"], b"Contract: X\n");
    let mut tree: String = (0..40)
        .map(|i| format!("100644 blob {blob}\tf{i:02}.contract\n"))
        .collect();
    for _ in 0..9 {
        let id = repo.git_with_input(&["mktree"], tree.as_bytes());
        tree = (0..40)
            .map(|i| format!("040000 tree {id}\td{i:02}\n"))
            .collect();
    }
    let contracts = repo.git_with_input(&["mktree"], tree.as_bytes());
    let manifest = repo.git(&["rev-parse", "HEAD:Runi.toml"]);
    let top = repo.git_with_input(
        &["mktree"],
        format!("100644 blob {manifest}\tRuni.toml\n040000 tree {contracts}\tcontracts\n")
            .as_bytes(),
    );
    let commit = repo.git(&["commit-tree", &top, "-p", "HEAD", "-m", "bomb"]);
    let repository = repo.open();
    let error = changed(
        &repository,
        &commit_side(&repository, "HEAD"),
        &commit_side(&repository, &commit),
    )
    .unwrap_err();
    assert_eq!(error.code().id, "E0913", "{error}");
}

#[test]
fn a_partial_clone_reports_missing_blobs() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    repo.git(&["config", "uploadpack.allowFilter", "true"]);
    let clone = TestRepository::from_git(&[
        "clone",
        "--quiet",
        "--bare",
        "--filter=blob:none",
        &format!("file://{}", repo.top().display()),
        ".",
    ]);
    let error = head(&clone).read("contracts/a.contract").unwrap_err();
    let error = error
        .get_ref()
        .unwrap()
        .downcast_ref::<runi_diff::git::GitError>()
        .unwrap();
    assert_eq!(error.code().id, "E0912");
    assert!(error.help().contains("partial clone"), "{}", error.help());
}
