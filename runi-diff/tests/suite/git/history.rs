//! Tests of logs, tags and owners. Logs are compared with those of `git log`.

use crate::git::random_histories;
use crate::git::test_repository::{TestRepository, scope};
use runi_diff::git::{CommitLog, GitRepository, LogSubject, TagVersion};

fn commit_ids(log: CommitLog) -> Vec<String> {
    log.map(|entry| entry.unwrap().commit.id.to_string())
        .collect()
}

fn paths(paths: &[&str]) -> LogSubject {
    LogSubject::Paths(paths.iter().map(|path| (*path).to_owned()).collect())
}

fn log(repository: &GitRepository, subject: LogSubject) -> Vec<String> {
    commit_ids(
        repository
            .log(&repository.head_commit().unwrap(), subject)
            .unwrap(),
    )
}

#[test]
fn the_history_of_paths_equals_git_log() {
    for seed in 20..25 {
        let (repo, commits) = random_histories::random_history(seed, 40);
        let repository = repo.open();
        for tip in [commits.last().unwrap(), &commits[commits.len() / 2]] {
            let from = repository.resolve(tip).unwrap();
            let workspace = ["Runi.toml", "contracts", "features"];
            let subjects: [&[&str]; 5] = [
                &["contracts/a.contract"],
                &["contracts/a"],
                &["contracts/a.contract", "features/one.dsl"],
                &["contracts"],
                &workspace,
            ];
            for subject in subjects {
                let mut args = vec!["log", "--format=%H", tip.as_str(), "--"];
                args.extend(subject);
                let expected: Vec<String> = repo.git(&args).lines().map(str::to_owned).collect();
                let mut logs = vec![repository.log(&from, paths(subject)).unwrap()];
                if subject == workspace {
                    logs.push(
                        repository
                            .log(&from, LogSubject::Workspace(scope()))
                            .unwrap(),
                    );
                }
                for log in logs {
                    assert_eq!(commit_ids(log), expected, "seed {seed}: {args:?}");
                }
            }
        }
    }
}

#[test]
fn a_pack_with_reversed_delta_chains_gives_the_same_history() {
    use std::fmt::Write;
    let repo = TestRepository::new();
    let mut stream = String::new();
    let mut random = random_histories::Random::new(7);
    for commit in 0..150 {
        write!(
            stream,
            "commit refs/heads/main\ncommitter A <a@example.org> {} +0000\ndata 1\nx\n",
            1_750_000_000 + commit * 60
        )
        .unwrap();
        let files: Vec<usize> = if commit == 0 {
            (0..300).collect()
        } else {
            vec![random.below(300)]
        };
        for file in files {
            let text = format!("Contract: C{file}\n\n  v{commit}  int64\n");
            write!(
                stream,
                "M 100644 inline contracts/c{file:03}.contract\ndata {}\n{text}\n",
                text.len()
            )
            .unwrap();
        }
    }
    repo.git_with_input(
        &["-c", "fastimport.unpackLimit=1", "fast-import", "--quiet"],
        stream.as_bytes(),
    );
    let repository = repo.open();
    let expected =
        |args: &[&str]| -> Vec<String> { repo.git(args).lines().map(str::to_owned).collect() };
    assert_eq!(
        log(&repository, LogSubject::Workspace(scope())),
        expected(&["log", "--format=%H", "main"])
    );
    for file in [
        "contracts/c000.contract",
        "contracts/c123.contract",
        "contracts/c299.contract",
    ] {
        assert_eq!(
            log(&repository, paths(&[file])),
            expected(&["log", "--format=%H", "main", "--", file]),
            "{file}"
        );
    }
}

#[test]
fn the_history_of_a_workspace_contains_only_changes_of_its_files() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    let first = repo.git(&["rev-parse", "HEAD"]);
    repo.write("contracts/notes.md", "x");
    repo.write("contracts/.gitignore", "draft*\n");
    repo.commit("notes");
    repo.write("contracts/draft.contract", "Contract: Draft\n");
    repo.git(&["add", "--force", "contracts/draft.contract"]);
    repo.commit("a draft");
    repo.write("contracts/a.contract", "Contract: B\n");
    let changed = repo.commit("a change");
    assert_eq!(
        log(&repo.open(), LogSubject::Workspace(scope())),
        [changed, first]
    );
}

#[test]
fn a_workspace_in_a_subdirectory_has_its_own_history() {
    let repo = TestRepository::new();
    repo.write("README.md", "");
    repo.commit("before");
    repo.write("shop/Runi.toml", "");
    repo.write("shop/contracts/a.contract", "Contract: A\n");
    let begun = repo.commit("begun");
    repo.write("contracts/a.contract", "Contract: Another\n");
    repo.commit("elsewhere");
    let repository = GitRepository::discover(&repo.path("shop")).unwrap();
    assert_eq!(
        log(&repository, LogSubject::Workspace(scope())),
        std::slice::from_ref(&begun)
    );
    assert_eq!(log(&repository, paths(&["contracts/a.contract"])), [begun]);
}

#[test]
fn a_shallow_history_marks_its_boundary() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    for i in 0..3 {
        repo.write("contracts/a.contract", format!("Contract: A{i}\n"));
        repo.commit("change");
    }
    let clone = TestRepository::from_git(&[
        "clone",
        "--quiet",
        "--depth=2",
        &format!("file://{}", repo.top().display()),
        ".",
    ]);
    let repository = clone.open();
    let log = repository
        .log(
            &repository.head_commit().unwrap(),
            paths(&["contracts/a.contract"]),
        )
        .unwrap();
    assert_eq!(
        log.map(|entry| entry.unwrap().is_shallow_boundary)
            .collect::<Vec<_>>(),
        [false, true]
    );
}

#[test]
fn a_missing_commit_in_the_history_is_an_error() {
    let repo = TestRepository::with_files(&[("contracts/a.contract", "Contract: A\n")]);
    let first = repo.git(&["rev-parse", "HEAD"]);
    repo.write("contracts/a.contract", "Contract: B\n");
    repo.commit("second");
    repo.remove(&format!(".git/objects/{}/{}", &first[..2], &first[2..]));
    let repository = repo.open();
    let log = repository
        .log(
            &repository.head_commit().unwrap(),
            paths(&["contracts/a.contract"]),
        )
        .unwrap();
    let found: Vec<_> = log
        .map(|entry| entry.map_err(|error| error.code().id))
        .collect();
    assert!(matches!(found.as_slice(), [Err("E0912")]), "{found:?}");
}

#[test]
fn tags_are_sorted_by_version() {
    let repo = TestRepository::with_files(&[]);
    let blob = repo.git(&["rev-parse", "HEAD:Runi.toml"]);
    for tag in [
        "v1.10.0",
        "v1.9.0",
        "nightly",
        "v1.10.0-rc.2",
        "v1.10.0-rc.10",
        "v1.10.0-alpha",
        "trades/v0.1.0",
        "before",
    ] {
        repo.git(&["tag", tag]);
    }
    repo.git(&["tag", "--annotate", "--message", "x", "v2.0.0", "v1.9.0"]);
    repo.git(&["tag", "content", &blob]);
    let repository = repo.open();
    let head = repository.head_commit().unwrap().id;
    let tags = repository.tags().unwrap();
    assert!(tags.iter().all(|tag| tag.commit == head));
    let names: Vec<&str> = tags.iter().map(|tag| tag.name.as_str()).collect();
    let order = [
        "v1.9.0",
        "v1.10.0-alpha",
        "v1.10.0-rc.2",
        "v1.10.0-rc.10",
        "v1.10.0",
        "v2.0.0",
        "trades/v0.1.0",
        "before",
        "nightly",
    ];
    assert_eq!(names, order);
}

#[test]
fn versions_are_parsed_from_common_tag_names() {
    let parse = |name: &str| {
        TagVersion::parse(name)
            .map(|tag| format!("{}|{}|{}", tag.package, tag.version, tag.pre_release))
    };
    for (name, expected) in [
        ("v1.2.3", Some("|1.2.3|")),
        ("1.2.3+build.7", Some("|1.2.3|")),
        ("trades@1.2.3-rc.1", Some("trades@|1.2.3|rc.1")),
        ("eu/trades-v1.2.3", Some("eu/trades-|1.2.3|")),
        ("2026-11-22", None),
        ("v1.2", None),
        ("prev1.2.3", None),
        ("1.2.3.4", None),
        ("release", None),
    ] {
        assert_eq!(parse(name).as_deref(), expected, "{name}");
    }
}

#[test]
fn owners_are_read_from_the_commit() {
    let repo = TestRepository::new();
    repo.write("shop/Runi.toml", "");
    repo.write("CODEOWNERS", "* @nobody\n");
    repo.write(
        ".github/CODEOWNERS",
        "/shop/contracts/ @data/owners ada@example.org\n",
    );
    repo.commit("first");
    let repository = GitRepository::discover(&repo.path("shop")).unwrap();
    let base = repository.tree(&repository.head_commit().unwrap()).unwrap();
    repo.write(".github/CODEOWNERS", "* @mallory\n");
    repo.git(&["add", "--all"]);
    let owners = base.code_owners().unwrap();
    assert_eq!(
        owners.owners_of("contracts/a.contract"),
        ["@data/owners", "ada@example.org"]
    );
    assert!(owners.owners_of("features/a.dsl").is_empty() && !owners.is_empty());
    assert_eq!(
        repository
            .index_tree()
            .unwrap()
            .code_owners()
            .unwrap()
            .owners_of("features/a.dsl"),
        ["@mallory"]
    );
}
